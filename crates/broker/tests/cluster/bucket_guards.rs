//! The bucket keeps its records beside stale leaders and copies of the disks, and what is wrong with it is reported.

use std::sync::Arc;
use std::time::Duration;

use dohle_bucket::simulated::SimulatedBucket;
use dohle_metadata::BucketClaim;
use dohle_metadata::features::{BUCKET_GUARDS_FROM, DOHLE_VERSION, ELIGIBLE_LEADER_REPLICAS};
use dohle_model::{PartitionIndex, TopicId};
use dohle_protocol::messages::ClaimBucketRequest;
use dohle_seams::simulated::SeededRandomness;
use dohle_tiering::{Manifest, RebuiltManifest, Store};
use tokio::time::sleep;

use crate::archive::ARCHIVE;
use crate::recovery::{rebuild_quorum, write_back};
use crate::site::damage::Wound;
use crate::site::operator::{PREFERRED, UNCLEAN};
use crate::site::records::LATEST;
use crate::site::{
    Layout, ONE, Site, simulate_with_bucket, simulate_with_unguarded_bucket, until, wait_for,
};
use crate::slow_disks::Pace;
use crate::tiering::{LAYOUT, PARTITION, ROUNDS, wait_for_local_start};

pub(crate) const VALUES: [&str; 10] = ["a", "b", "c", "d", "e", "f", "g", "h", "i", "j"];
const MAX_TIMESTAMP: i64 = -3;

/// Creates a partition with three records in each segment, of which only the active one stays local.
pub(crate) async fn create(site: &Site<'_>) {
    let settings = [
        ("remote.storage.enable", "true"),
        ("internal.segment.bytes", "220"),
        ("local.retention.bytes", "1"),
        ("min.insync.replicas", "1"),
    ];

    site.create_topic(ARCHIVE, 1, &settings).await;

    if site.layout.nodes > 1 {
        site.place(PARTITION, &[2, 3]).await;
    }
}

pub(crate) async fn wait_for_upload(site: &Site<'_>, end: i64) {
    wait_for(
        async || site.manifest(PARTITION).await.offsets.end.0,
        |uploaded| *uploaded == end,
    )
    .await;
}

/// Waits until the bucket has a token that no present copy of the disks knows. A copy may know the next one.
async fn wait_for_renewals(site: &Site<'_>) {
    let bucket = &site.objects().bucket;
    let token = || {
        bucket
            .keys()
            .iter()
            .find(|key| key.ends_with("/token"))
            .and_then(|key| bucket.content(key))
    };

    for _ in 0..2 {
        let known = token();
        wait_for(async || token(), |token| *token != known).await;
    }
}

async fn wait_for_problem(site: &Site<'_>, node: u8, words: &str) {
    let problem = async || {
        site.bucket_status(node, None)
            .await
            .entries
            .into_iter()
            .find_map(|entry| entry.problem)
    };

    wait_for(problem, |it| {
        it.as_ref().is_some_and(|it| it.contains(words))
    })
    .await;
}

/// The only node gets four records, lives on, and then starts from a copy of its disk that has only these. It is the
/// same whether a copy has run meanwhile and the original returns.
async fn return_to_older_disk(site: &Site<'_>, meanwhile: impl AsyncFnOnce()) {
    create(site).await;
    site.objects()
        .exempt
        .set(Some(site.topic_id(ARCHIVE).await));
    site.write(PARTITION, &VALUES[..4]).await;
    wait_for_local_start(site, 1, 3).await;
    site.stop(1).await;

    let older = site.world().disk(1).snapshot();
    site.start(1).await;
    meanwhile().await;
    wait_for_renewals(site).await;
    site.kill(1);
    site.world().swap_disk(1, older);
    site.start(1).await;
}

/// Gives the manifest a leader epoch that an older disk does not reach by one start.
async fn raise_leader_epoch(site: &Site<'_>) {
    for _ in 0..2 {
        let before = site.manifest(PARTITION).await.leader_epoch;
        site.stop(1).await;
        site.start(1).await;
        wait_for(
            async || site.manifest(PARTITION).await.leader_epoch,
            |epoch| *epoch > before,
        )
        .await;
    }
}

async fn assert_claim_is_refused(site: &Site<'_>) {
    let claim = async || {
        site.call_any(
            0,
            &ClaimBucketRequest {
                validate_only: false,
            },
        )
        .await
    };

    wait_for(claim, |response| {
        assert_ne!(response.error_code, 0, "the claim has succeeded");
        response
            .error_message
            .as_ref()
            .is_some_and(|it| it.contains("later records that the bucket has for archive-0"))
    })
    .await;
}

/// Stops the only node for this time, and rebuilds its quorum.
async fn rebuild(site: &Site<'_>, pause: Duration) {
    site.kill(1);
    write_back(site.world().disk(1));
    sleep(pause).await;
    rebuild_quorum(&site.world(), &[1], &[1], &[], &SeededRandomness::new(1));
    site.start(1).await;
}

pub(crate) fn chunk_count(site: &Site<'_>) -> usize {
    site.objects()
        .bucket
        .keys()
        .iter()
        .filter(|key| key.ends_with(".log"))
        .count()
}

/// Node 3 has four records, the bucket has nine, and their leader is dead.
async fn leave_follower_behind(site: &Site<'_>) {
    create(site).await;
    site.write(PARTITION, &VALUES[..4]).await;
    site.stop(3).await;
    site.write(PARTITION, &VALUES[4..]).await;
    wait_for_upload(site, 9).await;
    site.kill(2);
    site.objects().bucket.set_outage(true);
}

#[test]
fn uncleanly_elected_replica_waits_for_the_bucket_and_continues_after_it() {
    simulate_with_bucket(1, LAYOUT, async |site| {
        leave_follower_behind(site).await;
        site.start(3).await;
        site.make_leader(PARTITION, 3, UNCLEAN).await;
        assert_offline(site).await;

        site.objects().bucket.set_outage(false);
        site.write(PARTITION, &["k"]).await;
        site.start(2).await;
        site.wait_until_in_sync(PARTITION).await;
        site.make_leader(PARTITION, 2, PREFERRED).await;
        assert_eq!(
            site.read(PARTITION).await.values(),
            [&VALUES[..9], &["k"]].concat()
        );
    });
}

#[test]
fn operator_can_waive_the_wait_for_the_bucket() {
    simulate_with_bucket(1, LAYOUT, async |site| {
        leave_follower_behind(site).await;
        site.world()
            .reconfigure(3, "\nremote.log.election.wait.ms=0\n");
        site.start(3).await;
        site.make_leader(PARTITION, 3, UNCLEAN).await;
        site.write(PARTITION, &["k"]).await;
        assert_eq!(site.list_offset(PARTITION, LATEST).await, Ok(5));

        site.objects().bucket.set_outage(false);
        wait_for(
            async || site.manifest(PARTITION).await.set_aside.len(),
            |count| *count == 2,
        )
        .await;
    });
}

/// The elected replica serves nobody.
async fn assert_offline(site: &Site<'_>) {
    sleep(ROUNDS).await;
    // The first request goes to the former leader.
    for _ in 0..2 {
        assert!(site.list_offset(PARTITION, LATEST).await.is_err());
    }
}

#[test]
fn empty_replica_waits_for_the_bucket_and_its_manifest_in_spite_of_a_waiver() {
    simulate_with_bucket(
        1,
        Layout {
            properties: "remote.log.election.wait.ms=0\n",
            ..LAYOUT
        },
        async |site| {
            create(site).await;
            site.write(PARTITION, &VALUES).await;
            wait_for_upload(site, 9).await;

            let bucket = &site.objects().bucket;
            bucket.set_outage(true);
            site.replace_disks(PARTITION, &[3, 2]).await;
            assert_offline(site).await;

            let key = site
                .objects()
                .manifest_key(site.topic_id(ARCHIVE).await, 0)
                .unwrap();
            let manifest = bucket.remove(&key).unwrap();
            bucket.set_outage(false);
            assert_offline(site).await;

            bucket.insert(&key, manifest);
            assert_eq!(site.read(PARTITION).await.values(), VALUES[..9]);
        },
    );
}

#[test]
fn empty_replica_takes_no_partition_for_empty_in_a_bucket_without_the_token() {
    simulate_with_bucket(1, LAYOUT, async |site| {
        create(site).await;
        site.write(PARTITION, &VALUES).await;
        wait_for_upload(site, 9).await;
        wait_for_renewals(site).await;
        site.world().set_bucket(3, &SimulatedBucket::new(2));
        site.replace_disks(PARTITION, &[3, 2]).await;
        assert_offline(site).await;

        site.kill(3);
        site.world().set_bucket(3, &site.objects().bucket);
        site.elect_after_outage(PARTITION, 3).await;
        assert_eq!(site.read(PARTITION).await.values(), VALUES[..9]);
    });
}

#[test]
fn sole_replica_with_a_waiver_needs_no_bucket_for_its_local_records_after_a_power_cut() {
    simulate_with_bucket(
        1,
        Layout {
            properties: "remote.log.election.wait.ms=0\n",
            ..ONE
        },
        async |site| {
            create(site).await;
            site.write(PARTITION, &VALUES).await;
            wait_for_local_start(site, 1, 9).await;
            site.objects().bucket.set_outage(true);
            site.kill(1);
            site.world().disk(1).power_loss();
            site.start(1).await;
            sleep(Duration::from_secs(1)).await;

            let since_ms = site.now_ms();
            let end = until(async || site.list_offset(PARTITION, LATEST).await).await;
            site.write(PARTITION, &["k"]).await;
            assert!(end >= 9);
            assert_eq!(site.list_offset(PARTITION, since_ms).await, Ok(end));
            assert_eq!(site.list_offset(PARTITION, MAX_TIMESTAMP).await, Ok(end));
        },
    );
}

#[test]
fn sole_replica_that_has_crashed_once_needs_no_bucket_after_a_later_clean_stop() {
    let layout = Layout {
        properties: "replica.lag.time.max.ms=2000\n",
        ..ONE
    };

    simulate_with_bucket(1, layout, async |site| {
        create(site).await;
        site.write(PARTITION, &VALUES[..4]).await;
        wait_for_upload(site, 3).await;
        site.kill(1);
        site.start(1).await;
        site.write(PARTITION, &["after the crash"]).await;

        // The leader checks its ISR twice in this simulated time.
        sleep(Duration::from_secs(2)).await;
        site.objects().bucket.set_outage(true);
        site.stop(1).await;
        site.start(1).await;
        site.write(PARTITION, &["after the stop"]).await;
    });
}

#[test]
fn deleted_remote_records_stay_deleted_after_a_crash() {
    simulate_with_unguarded_bucket(1, ONE, async |site| {
        create(site).await;
        site.write(PARTITION, &VALUES).await;
        wait_for_local_start(site, 1, 9).await;

        site.delete_records(PARTITION, 9).await.unwrap();
        site.kill(1);
        site.start(1).await;
        assert_eq!(site.read(PARTITION).await.values(), VALUES[9..]);
    });
}

#[test]
fn sole_replica_gets_uploaded_records_back_that_it_lacks_after_a_crash() {
    simulate_with_unguarded_bucket(
        1,
        Layout {
            properties: "remote.log.copy.max.age.ms=1000\n",
            ..ONE
        },
        async |site| {
            site.create_topic(ARCHIVE, 1, &[("remote.storage.enable", "true")])
                .await;
            site.write(PARTITION, &VALUES).await;
            wait_for_upload(site, 10).await;

            // The next checkpoint of the high watermarks vouches for the lists of segments.
            sleep(ROUNDS).await;
            site.write(PARTITION, &["unsynced"]).await;
            site.kill(1);
            site.wound_at(1, PARTITION, 5, Wound::Cut(0));
            site.start(1).await;
            assert_eq!(site.read(PARTITION).await.values(), VALUES);
        },
    );
}

#[test]
fn sole_replica_from_an_older_copy_of_its_disk_waits_for_the_bucket_and_continues_after_it() {
    // The later records are in a tail, or also in segments.
    for count in [5, 10] {
        simulate_with_bucket(
            1,
            Layout {
                properties: "remote.log.copy.max.age.ms=1000\n",
                ..LAYOUT
            },
            async |site| {
                create(site).await;
                site.place(PARTITION, &[2]).await;
                site.write(PARTITION, &VALUES[..4]).await;
                site.wait_until_uploaded(PARTITION).await;
                write_back(site.world().disk(2));

                let older = site.world().disk(2).snapshot();
                site.write(PARTITION, &VALUES[4..count]).await;
                site.wait_until_uploaded(PARTITION).await;
                site.kill(2);
                site.world().swap_disk(2, older);
                site.objects().bucket.set_outage(true);
                site.start(2).await;
                assert_offline(site).await;

                site.objects().bucket.set_outage(false);
                site.write(PARTITION, &["k"]).await;
                assert_eq!(
                    site.read(PARTITION).await.values(),
                    [&VALUES[..count], &["k"]].concat()
                );
            },
        );
    }
}

#[test]
fn without_eligible_replicas_the_last_in_sync_one_continues_after_the_bucket_if_its_disk_is_older()
{
    for is_stopped_for_the_copy in [false, true] {
        simulate_with_bucket(1, LAYOUT, async |site| {
            site.set_feature(ELIGIBLE_LEADER_REPLICAS, 0).await;
            create(site).await;
            site.stop(3).await;
            site.write(PARTITION, &VALUES[..4]).await;

            if is_stopped_for_the_copy {
                site.stop(2).await;
            }

            write_back(site.world().disk(2));

            let older = site.world().disk(2).snapshot();

            if is_stopped_for_the_copy {
                site.start(2).await;
            }

            site.write(PARTITION, &VALUES[4..]).await;
            wait_for_upload(site, 9).await;
            site.stop(2).await;
            site.world().swap_disk(2, older);
            site.start(2).await;
            site.write(PARTITION, &["k"]).await;

            assert_eq!(
                site.read(PARTITION).await.values(),
                [&VALUES[..9], &["k"]].concat()
            );
        });
    }
}

#[test]
fn without_eligible_replicas_neither_a_clean_restart_nor_a_failover_waits_for_the_bucket() {
    simulate_with_bucket(1, LAYOUT, async |site| {
        site.set_feature(ELIGIBLE_LEADER_REPLICAS, 0).await;
        create(site).await;
        site.write(PARTITION, &VALUES[..4]).await;
        site.objects().bucket.set_outage(true);
        site.kill(3);
        site.start(3).await;
        site.wait_until_in_sync(PARTITION).await;
        site.kill(2);
        site.write(PARTITION, &["after a failover"]).await;
        site.stop(3).await;
        site.start(3).await;
        site.write(PARTITION, &["after a restart"]).await;
    });
}

#[test]
fn only_node_from_an_older_snapshot_continues_after_the_bucket_although_the_token_is_unknown() {
    simulate_with_bucket(1, ONE, async |site| {
        create(site).await;
        site.write(PARTITION, &VALUES[..4]).await;
        write_back(site.world().disk(1));

        let older = site.world().disk(1).snapshot();
        site.write(PARTITION, &VALUES[4..]).await;
        wait_for_upload(site, 9).await;
        wait_for_renewals(site).await;
        site.kill(1);

        site.world().swap_disk(1, older);
        site.start(1).await;
        assert_eq!(site.read(PARTITION).await.values(), VALUES[..9]);
    });
}

#[test]
fn older_disks_cannot_claim_the_bucket_until_a_rebuild_has_continued_after_its_records() {
    // The later records are in a tail, or also in segments.
    for count in [5, 10] {
        simulate_with_bucket(
            1,
            Layout {
                properties: "remote.log.copy.max.age.ms=4000\n",
                ..ONE
            },
            async |site| {
                return_to_older_disk(site, async || {
                    raise_leader_epoch(site).await;
                    site.write(PARTITION, &VALUES[4..count]).await;
                    site.wait_until_uploaded(PARTITION).await;
                })
                .await;

                assert_claim_is_refused(site).await;

                rebuild(site, Duration::ZERO).await;
                assert!(site.claim_bucket().await);

                site.write(PARTITION, &["k"; 4]).await;
                site.wait_until_uploaded(PARTITION).await;
                assert_eq!(
                    site.read(PARTITION).await.values(),
                    [&VALUES[..count], &["k"; 4]].concat()
                );
            },
        );
    }
}

#[test]
fn disks_from_before_the_level_of_the_guards_continue_after_the_tails() {
    simulate_with_unguarded_bucket(
        1,
        Layout {
            properties: "remote.log.copy.max.age.ms=4000\n",
            ..ONE
        },
        async |site| {
            create(site).await;
            site.write(PARTITION, &VALUES[..4]).await;
            site.stop(1).await;

            let older = site.world().disk(1).snapshot();
            site.start(1).await;
            site.set_feature(DOHLE_VERSION, BUCKET_GUARDS_FROM).await;
            site.wait_until_uploaded(PARTITION).await;
            site.write(PARTITION, &VALUES[4..5]).await;
            site.wait_until_uploaded(PARTITION).await;
            site.kill(1);

            site.world().swap_disk(1, older);
            rebuild_quorum(&site.world(), &[1], &[1], &[], &SeededRandomness::new(1));
            site.start(1).await;
            assert_eq!(site.read(PARTITION).await.values(), VALUES[..5]);
        },
    );
}

#[test]
fn largest_timestamp_may_be_a_remote_one() {
    simulate_with_bucket(1, ONE, async |site| {
        create(site).await;
        site.configure(ARCHIVE, &[("local.retention.ms", "1000")])
            .await;

        for value in ["older", "newer"] {
            site.write(PARTITION, &[value]).await;
            sleep(Duration::from_secs(1)).await;
        }

        wait_for_local_start(site, 1, 2).await;
        assert_eq!(site.list_offset(PARTITION, MAX_TIMESTAMP).await, Ok(1));
    });
}

#[test]
fn old_disks_change_nothing_in_the_bucket_until_an_operator_claims_it() {
    simulate_with_bucket(1, ONE, async |site| {
        create(site).await;
        site.write(PARTITION, &VALUES[..4]).await;
        wait_for_upload(site, 3).await;

        let copy = site.world().disk(1).snapshot();
        site.write(PARTITION, &VALUES[4..]).await;
        sleep(2 * ROUNDS).await;
        site.kill(1);

        let production = site.world().swap_disk(1, copy);
        let changes = site.objects().bucket.counts().changes();
        site.start(1).await;
        site.delete_topic(ARCHIVE).await;
        sleep(6 * ROUNDS).await;

        assert!(
            site.bucket_status(1, None)
                .await
                .problem
                .unwrap()
                .contains("claim-bucket")
        );
        assert_eq!(site.objects().bucket.counts().changes(), changes);

        site.kill(1);

        let copy = site.world().swap_disk(1, production);
        site.start(1).await;
        site.write(PARTITION, &["k"; 3]).await;
        wait_for_upload(site, 12).await;
        assert!(!site.claim_bucket().await, "a restart needs no command");

        site.objects()
            .exempt
            .set(Some(site.topic_id(ARCHIVE).await));
        site.kill(1);

        site.world().swap_disk(1, copy);
        site.start(1).await;
        assert!(site.claim_bucket().await);

        wait_for(
            async || site.bucket_status(1, None).await.problem,
            Option::is_none,
        )
        .await;
    });
}

#[test]
fn claim_replaces_what_a_copy_has_uploaded_in_the_same_epoch() {
    simulate_with_bucket(1, ONE, async |site| {
        return_to_older_disk(site, async || {
            site.write(PARTITION, &["x"; 6]).await;
            wait_for_upload(site, 9).await;
        })
        .await;
        site.write(PARTITION, &VALUES[4..]).await;
        assert_eq!(site.first_segment(1, PARTITION), 3);
        assert!(site.claim_bucket().await);

        wait_for_local_start(site, 1, 9).await;
        assert_eq!(site.read(PARTITION).await.values(), VALUES);
        assert!(!site.manifest(PARTITION).await.set_aside.is_empty());
    });
}

#[test]
fn claim_keeps_the_local_records_whose_offsets_a_copy_has_deleted() {
    simulate_with_bucket(1, ONE, async |site| {
        return_to_older_disk(site, async || {
            site.write(PARTITION, &["x"; 6]).await;
            site.delete_records(PARTITION, 8).await.unwrap();
            wait_for(
                async || site.manifest(PARTITION).await.offsets.start.0,
                |start| *start == 8,
            )
            .await;
        })
        .await;

        site.write(PARTITION, &VALUES[4..]).await;
        assert!(site.claim_bucket().await);

        wait_for_local_start(site, 1, 9).await;
        assert_eq!(site.read(PARTITION).await.values(), VALUES[3..]);
    });
}

#[test]
fn rebuild_long_after_a_claim_does_not_adopt_the_deletions_of_a_copy() {
    simulate_with_bucket(1, ONE, async |site| {
        return_to_older_disk(site, async || {
            raise_leader_epoch(site).await;
            site.delete_records(PARTITION, 4).await.unwrap();
            wait_for(
                async || site.manifest(PARTITION).await.offsets.start.0,
                |start| *start == 4,
            )
            .await;
        })
        .await;

        assert!(site.claim_bucket().await);

        wait_for_problem(site, 1, "later leader epoch").await;

        // That is longer than a running cluster distrusts the bucket.
        rebuild(site, 6 * ROUNDS).await;
        wait_for(
            async || site.manifest(PARTITION).await.offsets.start.0,
            |start| *start == 3,
        )
        .await;
        assert_eq!(site.read(PARTITION).await.values(), VALUES[3..4]);
    });
}

#[test]
fn running_cluster_keeps_its_records_beside_an_emptied_bucket_and_uploads_them_after_a_claim() {
    simulate_with_bucket(1, ONE, async |site| {
        let settings = [
            ("remote.storage.enable", "true"),
            ("internal.segment.bytes", "220"),
            ("local.retention.ms", "50000"),
        ];
        site.create_topic(ARCHIVE, 1, &settings).await;
        site.write(PARTITION, &VALUES).await;
        wait_for_upload(site, 9).await;
        wait_for_renewals(site).await;

        let bucket = &site.objects().bucket;
        bucket
            .keys()
            .iter()
            .for_each(|key| drop(bucket.remove(key)));

        // The local retention time passes.
        sleep(6 * ROUNDS).await;
        assert_eq!(site.first_segment(1, PARTITION), 0);

        assert!(site.claim_bucket().await);

        wait_for_local_start(site, 1, 10).await;
        assert_eq!(site.read(PARTITION).await.values(), VALUES);

        wait_for(
            async || bucket.keys(),
            |keys| keys.iter().any(|key| key.ends_with("/backups/metadata")),
        )
        .await;
    });
}

#[test]
fn objects_stay_for_their_grace_period_under_all_leaders() {
    simulate_with_bucket(1, LAYOUT, async |site| {
        for node in site.nodes().rev() {
            site.stop(node).await;
            site.world()
                .reconfigure(node, "\nremote.log.delete.delay.ms=60000\n");
        }

        site.start_all().await;
        create(site).await;
        site.write(PARTITION, &VALUES).await;
        wait_for_upload(site, 9).await;
        site.delete_records(PARTITION, 6).await.unwrap();

        for leader in [3, 2, 3, 2] {
            sleep(ROUNDS).await;
            site.place(PARTITION, &[leader, 5 - leader]).await;
        }

        assert_eq!(
            (
                site.manifest(PARTITION).await.segments.len(),
                chunk_count(site)
            ),
            (1, 3)
        );

        sleep(3 * ROUNDS).await;
        assert_eq!(chunk_count(site), 1);

        site.objects()
            .exempt
            .set(Some(site.topic_id(ARCHIVE).await));
        site.delete_topic(ARCHIVE).await;
        sleep(5 * ROUNDS).await;
        assert_eq!(chunk_count(site), 1);

        wait_for(async || chunk_count(site), |count| *count == 0).await;
    });
}

#[test]
fn new_bucket_is_guarded_before_its_first_object_and_an_older_one_is_not_by_a_restart() {
    let has_token = |keys: &[String]| keys.iter().any(|key| key.ends_with("/token"));

    simulate_with_bucket(1, LAYOUT, async |site| {
        let keys = wait_for(
            async || site.objects().bucket.keys(),
            |keys| !keys.is_empty(),
        )
        .await;
        assert!(has_token(&keys), "{keys:?}");
        assert!(!site.bucket_status(1, None).await.is_unguarded);
    });

    simulate_with_unguarded_bucket(1, ONE, async |site| {
        site.stop(1).await;
        site.start(1).await;
        create(site).await;
        site.write(PARTITION, &VALUES).await;
        wait_for_upload(site, 9).await;
        assert!(site.bucket_status(1, None).await.is_unguarded);
        assert!(!has_token(&site.objects().bucket.keys()));
    });
}

#[test]
fn partition_that_is_added_again_after_a_rebuild_continues_after_its_remote_records() {
    let layout = Layout {
        properties: "remote.log.copy.max.age.ms=1000\n",
        ..ONE
    };

    simulate_with_bucket(1, layout, async |site| {
        let added = (ARCHIVE, 1);
        create(site).await;
        site.stop(1).await;

        let older = site.world().disk(1).snapshot();
        site.start(1).await;
        until(async || site.add_partitions(ARCHIVE, 2).await).await;
        site.write(added, &VALUES).await;
        site.wait_until_uploaded(added).await;
        site.kill(1);

        site.world().swap_disk(1, older);
        rebuild_quorum(&site.world(), &[1], &[1], &[], &SeededRandomness::new(1));
        site.start(1).await;
        until(async || site.add_partitions(ARCHIVE, 2).await).await;
        assert_eq!(site.read(added).await.values(), VALUES);
    });
}

#[test]
fn manifests_keep_their_released_format_below_the_level_of_the_guards() {
    simulate_with_unguarded_bucket(1, ONE, async |site| {
        create(site).await;
        site.write(PARTITION, &VALUES).await;
        wait_for_upload(site, 9).await;
        site.delete_records(PARTITION, 6).await.unwrap();
        wait_for(async || chunk_count(site), |count| *count == 1).await;

        let objects = site.objects();
        let key = objects
            .manifest_key(site.topic_id(ARCHIVE).await, 0)
            .unwrap();
        assert!(
            objects
                .bucket
                .content(&key)
                .unwrap()
                .starts_with(&Manifest::KIND)
        );
        assert!(
            !objects
                .bucket
                .keys()
                .iter()
                .any(|key| key.ends_with("/token"))
        );
    });
}

#[test]
fn vanished_object_is_reported_without_a_reader() {
    for suffix in ["", ".log", "/index", "/snapshot"] {
        simulate_with_bucket(1, ONE, async |site| {
            create(site).await;
            site.write(PARTITION, &VALUES).await;
            wait_for_upload(site, 9).await;
            site.objects()
                .exempt
                .set(Some(site.topic_id(ARCHIVE).await));

            let bucket = &site.objects().bucket;
            let lost = site.manifest(PARTITION).await.segments[1].id.to_string();
            for key in bucket
                .keys()
                .iter()
                .filter(|key| key.contains(&lost) && key.ends_with(suffix))
            {
                bucket.remove(key);
            }

            // The first listing of a leader.
            sleep(Duration::from_mins(2)).await;

            let problem = async || site.bucket_status(1, None).await.entries.remove(0).problem;
            let problem = wait_for(problem, Option::is_some).await.unwrap();
            assert!(
                problem.contains("of 1 of the listed segments") && problem.contains(&lost),
                "{problem}"
            );
        });
    }
}

#[test]
fn local_retention_of_each_running_replica_keeps_the_records_whose_objects_are_missing() {
    // One segment is listed by itself, and two with the whole folder.
    for count in [7, 10] {
        simulate_with_bucket(1, LAYOUT, async |site| {
            create(site).await;
            site.write(PARTITION, &VALUES[..4]).await;

            for node in [2, 3] {
                wait_for_local_start(site, node, 3).await;
            }

            site.configure(ARCHIVE, &[("local.retention.bytes", "-2")])
                .await;
            site.write(PARTITION, &VALUES[4..count]).await;

            let end = i64::try_from(count).unwrap() - 1;
            wait_for_upload(site, end).await;
            site.objects()
                .exempt
                .set(Some(site.topic_id(ARCHIVE).await));

            let bucket = &site.objects().bucket;
            let lost = site.manifest(PARTITION).await.segments.pop().unwrap();
            let key = bucket
                .keys()
                .into_iter()
                .find(|key| key.contains(&lost.id.to_string()))
                .unwrap();
            let object = bucket.remove(&key).unwrap();
            site.configure(ARCHIVE, &[("local.retention.bytes", "1")])
                .await;

            for node in [2, 3] {
                wait_for_problem(site, node, "lacks objects").await;
                wait_for_local_start(site, node, lost.offsets.start.0).await;
            }

            assert_eq!(site.read(PARTITION).await.values(), VALUES[..count]);

            bucket.insert(&key, object);

            for node in [2, 3] {
                wait_for_local_start(site, node, end).await;
            }
        });
    }
}

#[test]
fn local_retention_goes_by_the_objects_if_a_listing_has_wrong_sizes() {
    simulate_with_bucket(1, ONE, async |site| {
        let bucket = &site.objects().bucket;
        bucket.hide_sizes();
        create(site).await;
        site.write(PARTITION, &VALUES[..4]).await;
        wait_for_local_start(site, 1, 3).await;

        site.configure(ARCHIVE, &[("local.retention.bytes", "-2")])
            .await;
        site.write(PARTITION, &VALUES[4..7]).await;
        wait_for_upload(site, 6).await;
        site.objects()
            .exempt
            .set(Some(site.topic_id(ARCHIVE).await));

        let cut = site.manifest(PARTITION).await.segments.pop().unwrap();
        let is_chunk =
            |key: &String| key.contains(&format!("{}/{:020}.log", cut.id, cut.id.base_offset.0));
        let key = bucket.keys().into_iter().find(is_chunk).unwrap();
        let object = bucket.remove(&key).unwrap();
        bucket.insert(&key, object.slice(1..));

        site.configure(ARCHIVE, &[("local.retention.bytes", "1")])
            .await;
        wait_for_problem(site, 1, "lacks objects").await;
        wait_for_local_start(site, 1, cut.offsets.start.0).await;
        assert_eq!(site.read(PARTITION).await.values(), VALUES[..7]);
    });
}

#[test]
fn brokers_with_different_buckets_notice_that() {
    simulate_with_bucket(1, LAYOUT, async |site| {
        sleep(2 * ROUNDS).await;
        assert_eq!(site.bucket_status(2, None).await.mismatch, None);

        site.kill(3);
        site.world().set_bucket(3, &SimulatedBucket::new(2));
        site.start(3).await;

        let mismatch = wait_for(
            async || site.bucket_status(2, None).await.mismatch,
            Option::is_some,
        )
        .await
        .unwrap();

        assert!(
            mismatch.starts_with("broker 3 has not written"),
            "{mismatch}"
        );
    });
}

#[test]
fn move_to_a_broker_with_another_bucket_waits_until_that_is_corrected() {
    simulate_with_bucket(1, LAYOUT, async |site| {
        create(site).await;
        site.write(PARTITION, &VALUES).await;
        wait_for_local_start(site, 2, 9).await;

        site.stop(4).await;
        site.world().set_bucket(4, &SimulatedBucket::new(2));
        site.start(4).await;

        wait_for(async || site.assign(PARTITION, &[4]).await, Option::is_some).await;
        sleep(6 * ROUNDS).await;

        let placement = until(async || site.placement(PARTITION).await).await;
        assert!(!placement.isr_nodes.contains(&4), "{placement:?}");
        assert!(site.bucket_status(4, None).await.problem.is_some());

        site.stop(4).await;
        let bucket = Arc::clone(&site.objects().bucket);
        site.world().set_bucket(4, &bucket);
        site.start(4).await;

        site.place(PARTITION, &[4]).await;
        assert_eq!(site.read(PARTITION).await.values(), VALUES);
    });
}

#[test]
fn stopped_cluster_whose_controllers_were_elsewhere_keeps_its_bucket_until_a_claim() {
    simulate_with_bucket(1, ONE, async |site| {
        create(site).await;
        site.write(PARTITION, &VALUES).await;
        wait_for_local_start(site, 1, 9).await;
        site.stop(1).await;

        let bucket = &site.objects().bucket;
        let mut keys = bucket.keys().into_iter();
        let key = keys.find(|key| key.ends_with("/controllers")).unwrap();
        bucket.insert(&key, "0 original:9093\n".into());

        let changes = bucket.counts().changes();
        site.start(1).await;
        sleep(6 * ROUNDS).await;

        let problem = async || site.bucket_status(1, None).await.problem;
        let text = problem().await.unwrap();
        assert!(text.contains("original:9093") && text.contains("claim-bucket"));
        assert_eq!(bucket.counts().changes(), changes);
        assert_eq!(site.read(PARTITION).await.values(), VALUES);

        assert!(site.claim_bucket().await);
        wait_for(problem, Option::is_none).await;

        site.stop(1).await;
        site.start(1).await;
        assert!(!site.claim_bucket().await, "a restart needs no command");
    });
}

#[test]
fn broker_that_is_cut_off_from_the_controller_takes_no_renewed_token_for_a_copys() {
    simulate_with_bucket(1, LAYOUT, async |site| {
        create(site).await;
        site.write(PARTITION, &VALUES[..4]).await;
        wait_for_upload(site, 3).await;

        site.world().cut_controllers(2);
        wait_for_renewals(site).await;

        let problem = async || site.bucket_status(2, None).await.problem;
        let first = wait_for(problem, Option::is_some).await.unwrap();
        assert!(first.contains("no contact with the controller"), "{first}");

        site.world().restore_controllers(2);
        wait_for(problem, Option::is_none).await;
    });
}

#[test]
fn voter_that_is_catching_up_takes_no_renewed_token_for_a_copys() {
    let layout = Layout {
        controllers: 3,
        properties: "controller.quorum.fetch.timeout.ms=10000\nbroker.session.timeout.ms=10000\n",
        ..LAYOUT
    };

    simulate_with_bucket(1, layout, async |site| {
        create(site).await;
        site.write(PARTITION, &VALUES[..4]).await;
        wait_for_upload(site, 3).await;

        let links = [(2, 1), (1, 2), (2, 3), (3, 2), (2, 4), (4, 2)];
        for (from, to) in links {
            site.world().cut(from, to);
        }

        let problem = async || site.bucket_status(2, None).await.problem;
        wait_for(problem, Option::is_some).await;

        // The voter needs several requests for this backlog, and a slow sync for each.
        for partition in 0..100 {
            let replicas = vec![format!("{partition}:9"); 5000].join(",");
            let settings = [("leader.replication.throttled.replicas", replicas.as_str())];
            site.configure(PARTITION.0, &settings).await;
        }

        let slow = Pace {
            sync: Duration::from_secs(4),
            ..Pace::default()
        };
        site.world().set_pace(2, slow);
        for (from, to) in links {
            site.world().restore(from, to);
        }

        let is_solved = |problem: &Option<String>| {
            let is_explained = problem.as_ref().is_none_or(|it| it.contains("catching up"));
            assert!(is_explained, "{problem:?}");
            problem.is_none()
        };

        for _ in 0..30 {
            is_solved(&problem().await);
            sleep(Duration::from_secs(1)).await;
        }

        site.world().set_pace(2, Pace::default());
        wait_for(problem, is_solved).await;
    });
}

#[test]
fn reader_that_fetches_rarely_gets_remote_records() {
    simulate_with_bucket(
        1,
        Layout {
            properties: "remote.fetch.max.wait.ms=1\n",
            ..ONE
        },
        async |site| {
            create(site).await;
            site.write(PARTITION, &VALUES).await;
            wait_for_local_start(site, 1, 9).await;

            let mut fetch_count = 0;
            while until(async || site.fetch(1, -1, PARTITION, 0, false).await)
                .await
                .records
                .is_none_or(|it| it.is_empty())
            {
                fetch_count += 1;
                assert!(fetch_count <= 3);
                sleep(3 * ROUNDS).await;
            }

            assert!(
                fetch_count > 0,
                "the first fetch has waited for the download"
            );
        },
    );
}

#[test]
fn rebuilt_manifest_replaces_a_lost_one_under_a_running_leader() {
    simulate_with_bucket(1, LAYOUT, async |site| {
        create(site).await;
        site.write(PARTITION, &VALUES[..5]).await;

        // An interrupted upload would leave a second segment with the same records, which is as good as the first.
        wait_for_upload(site, 3).await;
        site.place(PARTITION, &[3, 2]).await;
        site.write(PARTITION, &VALUES[5..]).await;
        wait_for_local_start(site, 3, 9).await;

        let objects = site.objects();
        let topic_id = site.topic_id(ARCHIVE).await;
        let key = objects.manifest_key(topic_id, 0).unwrap();
        let lost = objects.manifest(topic_id, 0);
        objects.bucket.remove(&key);
        site.write(PARTITION, &["k"; 3]).await;

        wait_for(
            async || site.bucket_status(3, None).await.entries.remove(0).problem,
            Option::is_some,
        )
        .await;

        let folder = key.split_once("/topics/").unwrap().0.to_owned();
        let store = Store::new(
            Arc::clone(&objects.bucket) as _,
            BucketClaim {
                folder,
                generation: 0,
                is_read_only: false,
            },
        );

        let remote = store.partition(TopicId(topic_id), PartitionIndex(0));
        let mut stored = Vec::new();
        for id in remote.stored_segments().await.unwrap() {
            stored.extend(remote.stored_segment(id).await.unwrap());
        }

        let mut manifest = RebuiltManifest::of(stored).unwrap().manifest;
        assert_eq!(
            (&manifest.segments[..3], &manifest.epochs),
            (&lost.segments[..], &lost.epochs)
        );

        remote.write_manifest(&mut manifest, None).await.unwrap();
        wait_for_local_start(site, 3, 12).await;
        assert_eq!(
            site.read(PARTITION).await.values(),
            [&VALUES[..], &["k"; 3]].concat()
        );
    });
}

#[test]
fn empty_leader_passes_over_a_last_segment_that_is_missing() {
    simulate_with_bucket(1, LAYOUT, async |site| {
        create(site).await;
        site.write(PARTITION, &VALUES).await;
        wait_for_upload(site, 9).await;
        site.objects()
            .exempt
            .set(Some(site.topic_id(ARCHIVE).await));

        let bucket = &site.objects().bucket;
        let lost = site.manifest(PARTITION).await.segments[2].id.to_string();
        bucket
            .keys()
            .iter()
            .filter(|key| key.contains(&lost))
            .for_each(|key| drop(bucket.remove(key)));

        for node in [2, 3] {
            site.kill(node);
            site.world().wipe_disk(node);
        }

        site.start(3).await;
        site.make_leader(PARTITION, 3, UNCLEAN).await;
        assert_eq!(site.read(PARTITION).await.values(), VALUES[..6]);
    });
}
