//! A bucket that refuses an operation is reported, and one that is silent holds up no partition beyond its limit.

use std::time::Duration;

use dohle_bucket::simulated::{Faults, Operation};
use dohle_protocol::messages::DescribeRemoteStorageResponse;
use tokio::select;
use tokio::time::Instant;

use crate::archive::ARCHIVE;
use crate::bucket_guards::{VALUES, create, wait_for_upload};
use crate::site::records::LATEST;
use crate::site::{Layout, ONE, simulate_with_bucket, until, wait_for};
use crate::tiering::{PARTITION, wait_for_local_start};

/// All problems in a response, each of which `dohle status` makes a finding.
fn problems(status: DescribeRemoteStorageResponse) -> Vec<String> {
    let of_bucket = [
        status.problem,
        status.backup_problem,
        status.deletion_problem,
        status.token_problem,
    ];
    let of_topics = status.entries.into_iter().map(|entry| entry.problem);
    of_topics.chain(of_bucket).flatten().collect()
}

#[test]
fn each_operation_that_keeps_failing_is_reported_until_it_works() {
    for refusal in [
        (Operation::Write, ".log"),
        (Operation::Write, "/manifest"),
        (Operation::Write, "/token"),
        (Operation::Write, "/tails/"),
        (Operation::Read, ".log"),
        (Operation::Read, "/token"),
        (Operation::List, "/topics/"),
        (Operation::List, "/tails"),
        (Operation::Delete, "/topics/"),
        (Operation::Delete, "/tails/"),
    ] {
        let layout = Layout {
            properties: "remote.log.copy.max.age.ms=2000\n",
            ..ONE
        };

        simulate_with_bucket(1, layout, async |site| {
            let bucket = &site.objects().bucket;
            create(site).await;
            site.write(PARTITION, &VALUES).await;
            wait_for_upload(site, 9).await;
            wait_for_local_start(site, 1, 9).await;

            let work = async {
                loop {
                    site.write(PARTITION, &["more"]).await;
                    if refusal == (Operation::Delete, "/topics/") {
                        site.delete_records(PARTITION, 6).await.unwrap();
                    }

                    for _ in 0..3 {
                        let _ = site.read_from(PARTITION, 6).await;
                        site.pause(2000).await;
                    }
                }
            };

            let watch = async {
                let problems = async || (refusal, problems(site.bucket_status(1, None).await));
                let deadline = Instant::now() + Duration::from_mins(10);

                bucket.set_refusal(Some(refusal));
                while !problems()
                    .await
                    .1
                    .iter()
                    .any(|it| it.contains("denies the access"))
                {
                    assert!(Instant::now() < deadline, "{:?}", problems().await);
                    site.pause(2000).await;
                }

                bucket.set_refusal(None);
                while !problems().await.1.is_empty() {
                    assert!(
                        Instant::now() < deadline,
                        "it stays: {:?}",
                        problems().await
                    );
                    site.pause(2000).await;
                }
            };

            select! {
                biased;
                () = watch => {}
                () = work => {}
            }
        });
    }
}

#[test]
fn partitions_that_wait_for_a_silent_bucket_are_named_and_lead_together_at_the_limit() {
    const PARTITIONS: i32 = 40;
    let layout = Layout {
        properties: "remote.log.election.wait.ms=5000\n",
        ..ONE
    };

    simulate_with_bucket(1, layout, async |site| {
        site.create_topic(ARCHIVE, PARTITIONS, &[("remote.storage.enable", "true")])
            .await;
        for index in 0..PARTITIONS {
            site.write((ARCHIVE, index), &["a"]).await;
        }

        site.objects().bucket.set_faults(Faults {
            stalls: 100,
            ..Faults::default()
        });
        site.kill(1);
        site.start(1).await;
        let started = Instant::now();

        let waiting = async || site.bucket_status(1, None).await.entries;
        wait_for(waiting, |entries| {
            entries
                .iter()
                .any(|it| it.waiting_partitions.len() == PARTITIONS as usize)
        })
        .await;

        for index in 0..PARTITIONS {
            until(async || site.list_offset((ARCHIVE, index), LATEST).await).await;
        }
        assert!(
            started.elapsed() < Duration::from_secs(12),
            "{:?}",
            started.elapsed()
        );
    });
}
