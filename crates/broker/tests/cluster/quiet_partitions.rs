//! Partitions with a trickle of records share their uploads, and lose nothing by that.

use std::time::Duration;

use bytes::Bytes;
use dohle_model::{LeaderEpoch, Offset};
use dohle_seams::Disk;
use dohle_tiering::{RemoteSegment, SegmentId, Tail};
use futures_util::future::join_all;
use tokio::time::{Instant, sleep};

use crate::archive::ARCHIVE;
use crate::site::{
    Layout, ONE, Site, simulate_with_bucket, simulate_with_unguarded_bucket, until, wait_for,
};
use crate::tiering::{LAYOUT, PARTITION};
use crate::transactional::Versions;

/// A second stands for 15 minutes.
const PROPERTIES: &str = "remote.log.copy.max.age.ms=1000\n";
const DAY: Duration = Duration::from_secs(96);
const QUICK: Layout = Layout {
    properties: PROPERTIES,
    ..LAYOUT
};
const VALUES: [&str; 6] = ["a", "b", "c", "d", "e", "f"];

async fn create(site: &Site<'_>) {
    site.create_topic(
        ARCHIVE,
        1,
        &[
            ("remote.storage.enable", "true"),
            ("min.insync.replicas", "1"),
        ],
    )
    .await;

    site.place(PARTITION, &[2, 3]).await;
}

async fn trickle(site: &Site<'_>, values: &[&str]) {
    for value in values {
        site.write(PARTITION, &[value]).await;
        site.wait_until_uploaded(PARTITION).await;
    }
}

fn tail_keys(site: &Site<'_>) -> Vec<String> {
    site.objects()
        .bucket
        .keys()
        .into_iter()
        .filter(|key| key.contains("/tails/"))
        .collect()
}

fn tails(site: &Site<'_>) -> Vec<Tail> {
    let objects = tail_keys(site)
        .into_iter()
        .filter_map(|key| site.objects().bucket.content(&key));
    objects
        .flat_map(|object| Tail::decode_all(&object).unwrap())
        .collect()
}

#[test]
fn age_limit_rolls_no_segment_below_the_level_of_the_guards() {
    simulate_with_unguarded_bucket(
        1,
        Layout {
            properties: PROPERTIES,
            ..ONE
        },
        async |site| {
            site.create_topic(ARCHIVE, 1, &[("remote.storage.enable", "true")])
                .await;
            trickle(site, &VALUES).await;
            assert_eq!(site.segment_offsets(1, PARTITION), [0]);
            assert_eq!(site.manifest(PARTITION).await.segments.len(), VALUES.len());
            assert_eq!(tail_keys(site), [""; 0]);
        },
    );
}

#[test]
fn empty_leader_gets_the_tails_without_deleted_aborted_or_undecided_records() {
    simulate_with_bucket(1, QUICK, async |site| {
        let mut producer = site
            .transactional_producer("writer", Versions::NEWEST)
            .await;
        site.place(("__transaction_state", 0), &[1]).await;
        create(site).await;

        // These transactions have timestamps from the future, for which local retention takes the time of the file.
        site.configure(ARCHIVE, &[("retention.ms", "-1")]).await;
        until(async || site.send(PARTITION, None, &["deleted", "a"]).await).await;
        site.wait_until_uploaded(PARTITION).await;
        site.delete_records(PARTITION, 1).await.unwrap();

        for (value, outcome) in [
            ("b", Some(true)),
            ("aborted", Some(false)),
            ("c", Some(true)),
            ("open", None),
        ] {
            until(async || {
                site.send_in_transaction(&mut producer, PARTITION, &[value])
                    .await
            })
            .await;

            if let Some(commits) = outcome {
                until(async || site.end_transaction(&mut producer, commits).await).await;
            }

            site.wait_until_uploaded(PARTITION).await;
        }

        assert_eq!(site.manifest(PARTITION).await.offsets, Offset(1)..Offset(1));

        site.replace_disks(PARTITION, &[3, 2]).await;
        assert_eq!(site.read_committed(PARTITION, 10).await, ["a", "b", "c"]);
        assert_eq!(site.log_start(PARTITION).await, Ok(1));
    });
}

#[test]
fn stale_leader_appends_the_tails_that_it_lacks() {
    simulate_with_bucket(1, QUICK, async |site| {
        create(site).await;
        site.write(PARTITION, &VALUES[..2]).await;
        site.stop(3).await;
        trickle(site, &VALUES[2..]).await;
        site.kill(2);
        site.elect_after_outage(PARTITION, 3).await;
        assert_eq!(site.read(PARTITION).await.values(), VALUES);
    });
}

#[test]
fn tails_permit_no_local_deletion_and_go_once_their_records_are_listed() {
    simulate_with_bucket(1, QUICK, async |site| {
        create(site).await;
        trickle(site, &VALUES[..3]).await;
        site.place(PARTITION, &[3, 2]).await;
        site.kill(2);
        trickle(site, &VALUES[3..]).await;
        sleep(DAY / 2).await;
        assert_eq!(site.manifest(PARTITION).await.segments, []);
        assert!(tails(site).len() >= VALUES.len());

        sleep(DAY / 2).await;
        wait_for(async || tail_keys(site), Vec::is_empty).await;
        assert_eq!(site.manifest(PARTITION).await.offsets.end, Offset(6));
        assert_eq!(site.segment_offsets(3, PARTITION), [0]);
    });
}

#[test]
fn partition_that_stands_still_keeps_no_records_of_a_deleted_topic() {
    simulate_with_bucket(
        1,
        Layout {
            properties: PROPERTIES,
            ..ONE
        },
        async |site| {
            for topic in [ARCHIVE, "doomed"] {
                site.create_topic(topic, 1, &[("remote.storage.enable", "true")])
                    .await;
                site.wait_until_uploaded((topic, 0)).await;
            }

            site.write(("doomed", 0), &["secret"]).await;
            trickle(site, &["a"]).await;
            site.configure(ARCHIVE, &[("remote.log.copy.disable", "true")])
                .await;
            assert_eq!((tail_keys(site).len(), tails(site).len()), (1, 2));

            site.delete_topic("doomed").await;
            sleep(DAY).await;

            let remaining = wait_for(async || tails(site), |tails| tails.len() == 1).await;
            assert_eq!(remaining[0].partition.0.0, site.topic_id(ARCHIVE).await);
        },
    );
}

#[test]
fn vanished_tails_are_uploaded_again() {
    simulate_with_bucket(1, QUICK, async |site| {
        create(site).await;
        trickle(site, &VALUES).await;
        site.objects().bucket.remove(&tail_keys(site)[2]);

        wait_for(
            async || tails(site),
            |tails| {
                tails
                    .iter()
                    .any(|tail| tail.offsets == (Offset(0)..Offset(6)))
            },
        )
        .await;

        site.replace_disks(PARTITION, &[3, 2]).await;
        assert_eq!(site.read(PARTITION).await.values(), VALUES);
    });
}

#[test]
fn damaged_object_with_tails_is_replaced_and_then_deleted() {
    simulate_with_bucket(1, QUICK, async |site| {
        create(site).await;
        trickle(site, &VALUES).await;

        let key = tail_keys(site).swap_remove(2);
        site.objects().bucket.damage(&key);
        sleep(2 * DAY).await;
        assert!(!tail_keys(site).contains(&key));

        site.replace_disks(PARTITION, &[3, 2]).await;
        assert_eq!(site.read(PARTITION).await.values(), VALUES);
    });
}

/// Lets the partitions of a stopped node continue after the segments of a year, of which one expires each day.
fn make_up_a_year(site: &Site<'_>, partition_count: i32, topic_id: dohle_model::Uuid) {
    let objects = site.objects();
    let day_ms = i64::try_from(DAY.as_millis()).unwrap();
    let no_producers = [&[0, 1][..], &crc32c::crc32c(&[0; 4]).to_be_bytes(), &[0; 4]].concat();
    objects.exempt.set(Some(topic_id));

    for index in 0..partition_count {
        let key = objects.manifest_key(topic_id, index).unwrap();
        let mut manifest = objects.manifest(topic_id, index);

        let segment = |day: i64| RemoteSegment {
            id: SegmentId {
                base_offset: Offset(day),
                leader_epoch: LeaderEpoch(0),
                attempt: 1,
            },
            stored_end: Offset(day + 1),
            offsets: Offset(day)..Offset(day + 1),
            newest_ms: site.now_ms() - (364 - day) * day_ms,
            stored_bytes: 100,
        };

        manifest.segments = (0..365).map(segment).collect();
        manifest.offsets.end = Offset(365);
        manifest.epochs = vec![(LeaderEpoch(0), Offset(0))];

        let snapshot_key = key.replace("manifest", &format!("{}/snapshot", segment(364).id));
        objects
            .bucket
            .insert(&snapshot_key, Bytes::from(no_producers.clone()));
        objects.bucket.insert(&key, manifest.encode());
        #[expect(clippy::disallowed_methods, reason = "the folder is lost")]
        site.world()
            .disk(1)
            .remove_directory_all(format!("/data/{ARCHIVE}-{index}").as_ref())
            .unwrap();
    }
}

/// `docs/tiered-storage.md` derives the bill from these counts.
#[test]
fn quiet_partition_costs_a_few_requests_a_day() {
    const PARTITION_COUNT: i32 = 20;
    const DAY_COUNT: u32 = 3;

    simulate_with_bucket(
        1,
        Layout {
            properties: PROPERTIES,
            ..ONE
        },
        async |site| {
            let year_ms = (365 * DAY.as_millis()).to_string();
            site.create_topic(
                ARCHIVE,
                PARTITION_COUNT,
                &[
                    ("remote.storage.enable", "true"),
                    ("retention.ms", &year_ms),
                ],
            )
            .await;

            let partitions = (0..PARTITION_COUNT).map(|index| (ARCHIVE, index));
            join_all(
                partitions
                    .clone()
                    .map(|partition| site.wait_until_uploaded(partition)),
            )
            .await;

            let topic_id = site.topic_id(ARCHIVE).await;
            site.stop(1).await;
            make_up_a_year(site, PARTITION_COUNT, topic_id);
            site.start(1).await;

            let write_for = async |time: Duration| {
                let started = Instant::now();
                while started.elapsed() < time {
                    join_all(
                        partitions
                            .clone()
                            .map(|partition| site.write(partition, &["21.5"])),
                    )
                    .await;

                    let entry = site.bucket_status(1, None).await.entries.remove(0);
                    assert!(
                        entry.overdue_partitions == 0 || started.elapsed() < DAY / 4,
                        "{entry:?}"
                    );

                    sleep(Duration::from_millis(300)).await;
                }
            };

            // The listings after the election, and the first segments.
            write_for(DAY * 3 / 2).await;

            let counts =
                || ["topics", "tails"].map(|folder| site.objects().bucket.counts_in(folder));
            let before = counts();
            write_for(DAY_COUNT * DAY).await;

            let after = counts();

            let paid = |at: usize| {
                (after[at].writes + after[at].lists - before[at].writes - before[at].lists) as f64
            };
            let partition_days = f64::from(PARTITION_COUNT) * f64::from(DAY_COUNT);
            let of_partition = paid(0) / partition_days;
            let of_broker = paid(1) / f64::from(DAY_COUNT);
            let downloads = (after[0].reads - before[0].reads) as f64 / partition_days;

            assert!(
                (4.0..=6.5).contains(&of_partition),
                "{of_partition} requests a day for each partition"
            );
            assert!(
                (96.0..=260.0).contains(&of_broker),
                "{of_broker} requests a day for each broker"
            );
            assert!(
                downloads < 0.1,
                "{downloads} downloads a day for each partition"
            );
            assert_eq!(site.segment_offsets(1, PARTITION), [365]);
            assert!((364..=366).contains(&site.manifest(PARTITION).await.segments.len()));
        },
    );
}
