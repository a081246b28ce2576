//! A mirror begins where its source begins.

use dohle_protocol::mirrors::{MirrorFailureCause, MirrorOperation};

use super::{COMPACTED, EVENTS, TOPIC, catch_up, mirror, unnoticed};
use crate::site::damage::Wound;
use crate::site::{ONE, Partition, Site, THREE, simulate, until, wait_for};
use crate::transactional::Versions;

#[test]
fn first_copy_begins_within_a_batch_or_at_the_end_of_an_empty_log() {
    for start in [2, 4] {
        simulate(1, [ONE, THREE], async |east, west| {
            east.create_topic(TOPIC, 1, &[]).await;
            east.write(EVENTS, &["a"]).await;
            east.send(EVENTS, None, &["b", "c", "d"]).await.unwrap();
            east.delete_records(EVENTS, start).await.unwrap();
            catch_up(east, west).await;

            for replicas in [[2, 3, 1], [3, 1, 2]] {
                west.place(EVENTS, &replicas).await;
                east.write(EVENTS, &["next"]).await;
                assert_eq!(west.wait_for_copy(east, EVENTS).await.start, start);
            }
        });
    }
}

#[test]
fn log_start_of_an_idle_partition_follows_through_changes_of_leaders() {
    simulate(2, [THREE, THREE], async |east, west| {
        mirror(east, west, &[], &["a", "b", "c"]).await;

        for (start, replicas) in [(1, [2, 3, 1]), (2, [3, 1, 2]), (3, [1, 2, 3])] {
            until(async || east.delete_records(EVENTS, start).await).await;

            if start > 1 {
                east.place(EVENTS, &replicas).await;
                west.place(EVENTS, &replicas).await;
            }

            assert_eq!(west.wait_for_copy(east, EVENTS).await.start, start);
        }

        east.write(EVENTS, &["d"]).await;
        assert_eq!(west.wait_for_copy(east, EVENTS).await.values(), ["d"]);
    });
}

#[test]
fn mirror_that_retention_has_overtaken_keeps_its_records_until_it_is_recovered() {
    simulate(3, [ONE, THREE], async |east, west| {
        mirror(
            east,
            west,
            &[("retention.bytes", "100"), ("segment.ms", "1")],
            &["old"],
        )
        .await;

        let overtake = async {
            east.write(EVENTS, &["missed", "x", "y"]).await;
            wait_for(async || east.read(EVENTS).await, |log| log.start == 2).await;
        };
        unnoticed(east, west, true, overtake).await;

        assert_eq!(
            west.wait_for_failure(MirrorFailureCause::Overtaken)
                .await
                .recovery_offset,
            2
        );

        west.wait_for_offsets().await;
        assert_eq!(west.read(EVENTS).await.values(), ["old"]);

        west.try_to(MirrorOperation::Recover).await.unwrap();
        assert_eq!(west.wait_for_copy(east, EVENTS).await.values(), ["x", "y"]);
    });
}

#[test]
fn copied_retention_applies_only_after_the_stop() {
    simulate(4, [ONE, ONE], async |east, west| {
        mirror(east, west, &[("retention.ms", "8000")], &["old"]).await;
        east.kill(1);

        // Once the record of this topic has expired, the older one would have, too.
        west.create_topic("own", 1, &[("retention.ms", "8000")])
            .await;
        west.write(("own", 0), &["younger"]).await;
        wait_for(async || west.read(("own", 0)).await, |log| log.start == 1).await;
        assert_eq!(west.read(EVENTS).await.values(), ["old"]);

        west.fail_over().await;
        wait_for(async || west.read(EVENTS).await, |log| log.start > 0).await;
    });
}

#[test]
fn archive_continues_after_a_gap_with_its_records() {
    // The source begins within a batch, or is empty.
    for (start, expected) in [(5, &["old", "x", "y", "next"][..]), (6, &["old", "next"])] {
        simulate(5, [ONE, THREE], async |east, west| {
            east.create_topic(TOPIC, 1, &[]).await;
            east.write(EVENTS, &["old"]).await;

            let mut producer = east
                .transactional_producer("writer", Versions::NEWEST)
                .await;
            east.send_in_transaction(&mut producer, EVENTS, &["undecided"])
                .await
                .unwrap();
            west.create_mirror(east, &[("mirror.topic.properties.exclude", "retention.ms")])
                .await;
            west.wait_for_copy(east, EVENTS).await;

            let overtake = async {
                east.end_transaction(&mut producer, false).await.unwrap();
                east.read_committed(EVENTS, 3).await;
                east.write(EVENTS, &["missed"]).await;
                east.send(EVENTS, None, &["x", "y"]).await.unwrap();
                east.delete_records(EVENTS, start).await.unwrap();
            };

            unnoticed(east, west, true, overtake).await;
            assert!(
                west.wait_for_failure(MirrorFailureCause::Overtaken)
                    .await
                    .keeps_records
            );

            west.try_to(MirrorOperation::Recover).await.unwrap();
            wait_for(async || west.read(EVENTS).await.end, |end| *end == 6).await;
            west.place(EVENTS, &[2, 3, 1]).await;
            east.write(EVENTS, &["next"]).await;
            assert_eq!(west.read_committed(EVENTS, 7).await, expected);

            let log = west.read(EVENTS).await;
            let (offset, first) = log
                .entries
                .range(2..)
                .find(|(_, entry)| entry.value().is_some())
                .unwrap();
            assert_eq!(
                until(async || west.list_offset(EVENTS, first.timestamp).await).await,
                *offset
            );
        });
    }
}

/// A value whose batch the source sends as Kafka does, without judging it, while that is in memory from its append.
fn unjudged() -> String {
    "x".repeat(140_000)
}

#[test]
fn damaged_batch_fails_its_partition_until_a_recovery_skips_it() {
    // A byte of the records, of the offset, and of the leader epoch. The source notices a wrong length by itself.
    for position in [65, 6, 12] {
        simulate(6, [ONE, THREE], async |east, west| {
            east.create_topic(TOPIC, 1, &[]).await;
            east.write(EVENTS, &["a"]).await;
            catch_up(east, west).await;

            let damage = async {
                east.write(EVENTS, &["b", &unjudged(), "d"]).await;
                east.wound_at(1, EVENTS, 2, Wound::Flip(position));
            };
            unnoticed(east, west, true, damage).await;

            assert_eq!(
                west.wait_for_failure(MirrorFailureCause::Damaged)
                    .await
                    .recovery_offset,
                3
            );

            west.wait_for_offsets().await;
            west.try_to(MirrorOperation::Recover).await.unwrap();
            wait_for(
                async || west.read(EVENTS).await,
                |log| log.values() == ["a", "b", "d"],
            )
            .await;
        });
    }
}

#[test]
fn last_batch_of_a_segment_is_not_copied_to_a_damaged_offset() {
    for policy in ["delete", "compact"] {
        simulate(6, [ONE, ONE], async |east, west| {
            mirror(
                east,
                west,
                &[
                    ("segment.ms", "1"),
                    ("cleanup.policy", policy),
                    ("min.compaction.lag.ms", "3600000"),
                ],
                &["a", "b"],
            )
            .await;

            let damage = async {
                east.write(EVENTS, &[&unjudged(), "d", "e"]).await;
                // The offset 2 becomes 3.
                east.wound_at(1, EVENTS, 2, Wound::Flip(7));
            };
            unnoticed(east, west, true, damage).await;

            assert_eq!(
                west.wait_for_failure(MirrorFailureCause::Damaged)
                    .await
                    .recovery_offset,
                3
            );

            west.try_to(MirrorOperation::Recover).await.unwrap();
            wait_for(
                async || west.read(EVENTS).await,
                |log| log.values() == ["a", "b", "d", "e"],
            )
            .await;
        });
    }
}

#[test]
fn gap_of_a_topic_that_is_no_longer_compacted_is_copied() {
    simulate(6, [ONE, ONE], async |east, west| {
        east.create_topic(TOPIC, 1, COMPACTED).await;
        east.write(EVENTS, &["a=1", "b=2", "a=3", "a=4", "c=5"])
            .await;
        wait_for(
            async || east.read(EVENTS).await,
            |log| log.values() == ["2", "4", "5"],
        )
        .await;

        east.configure(TOPIC, &[("cleanup.policy", "delete")]).await;
        catch_up(east, west).await;
        assert_eq!(west.read(EVENTS).await.values(), ["2", "4", "5"]);
    });
}

/// Makes the source pass over a batch without an error, as Kafka does at once.
async fn hide_batch(east: &Site<'_>, partition: Partition, offset: i64) {
    east.wound_at(1, partition, offset, Wound::Flip(65));
    east.check_now(1, TOPIC).await;
    east.accept_loss(1, &east.wait_for_loss(1).await, false)
        .await
        .unwrap();
}

#[test]
fn first_copy_names_a_gap_and_a_later_one_needs_a_waiver_for_its_topic() {
    simulate(6, [ONE, ONE], async |east, west| {
        east.create_topic(TOPIC, 1, &[]).await;
        east.write(EVENTS, &["a", "b", "c"]).await;
        hide_batch(east, EVENTS, 1).await;
        catch_up(east, west).await;

        let named = west.describe().await.topics.remove(0).partitions.remove(0);
        assert_eq!(
            (named.gap_count, named.first_gap_start, named.first_gap_end),
            (1, 1, 2)
        );

        let hide = async {
            east.write(EVENTS, &["d", "e", "f"]).await;
            hide_batch(east, EVENTS, 4).await;
        };
        west.alter_mirror(&[("mirror.delete.retention.check.exclude", "other")])
            .await;
        unnoticed(east, west, true, hide).await;
        west.wait_for_failure(MirrorFailureCause::Damaged).await;

        west.alter_mirror(&[("mirror.delete.retention.check.exclude", TOPIC)])
            .await;
        west.resume().await;
        wait_for(
            async || west.read(EVENTS).await,
            |log| log.values() == ["a", "c", "d", "f"],
        )
        .await;
    });
}

#[test]
fn later_gap_fails_its_partition_after_a_restart_although_another_has_never_caught_up() {
    const STUCK: Partition = (TOPIC, 1);

    simulate(6, [ONE, ONE], async |east, west| {
        east.create_topic(TOPIC, 2, &[]).await;
        east.write(EVENTS, &["a"]).await;

        // Not even a first copy takes a gap within a transaction.
        let mut producer = east
            .transactional_producer("writer", Versions::NEWEST)
            .await;
        east.send_in_transaction(&mut producer, STUCK, &["a"])
            .await
            .unwrap();
        east.write(STUCK, &["b", "c"]).await;
        hide_batch(east, STUCK, 1).await;

        west.create_mirror(east, &[]).await;
        west.wait_for_copy(east, EVENTS).await;

        // The coordinator notes the progress of all topics together.
        east.create_topic("later", 1, &[]).await;
        let topics = async || west.describe().await.topics;
        wait_for(topics, |all| all.iter().any(|it| it.has_caught_up)).await;

        west.stop(1).await;
        east.write(EVENTS, &["b", "c", "d"]).await;
        hide_batch(east, EVENTS, 2).await;
        west.start(1).await;

        let failures = async || {
            let topics = west.describe().await.topics.into_iter();
            let own = topics.filter(|it| it.name == TOPIC);
            Vec::from_iter(own.flat_map(|it| it.partitions).map(|it| it.failure_cause))
        };
        wait_for(failures, |it| {
            *it == [MirrorFailureCause::Damaged.code(); 2]
        })
        .await;
        assert_eq!(west.read(EVENTS).await.values(), ["a", "b"]);
    });
}

#[test]
fn gap_of_a_topic_that_was_never_compacted_fails_its_partition() {
    for has_open_transaction in [false, true] {
        simulate(6, [ONE, ONE], async |east, west| {
            mirror(east, west, &[("delete.retention.ms", "1")], &["a"]).await;

            let hide = async {
                if has_open_transaction {
                    let mut producer = east
                        .transactional_producer("writer", Versions::NEWEST)
                        .await;
                    east.send_in_transaction(&mut producer, EVENTS, &["b"])
                        .await
                        .unwrap();
                } else {
                    east.write(EVENTS, &["b"]).await;
                }

                east.write(EVENTS, &["c", "d"]).await;
                hide_batch(east, EVENTS, 2).await;
            };

            unnoticed(east, west, true, hide).await;

            let failed = west.wait_for_failure(MirrorFailureCause::Damaged).await;
            assert_eq!(
                failed.recovery_offset,
                if has_open_transaction { 2 } else { 3 }
            );

            if !has_open_transaction {
                west.try_to(MirrorOperation::Recover).await.unwrap();
                wait_for(
                    async || west.read(EVENTS).await,
                    |log| log.values() == ["a", "b", "d"],
                )
                .await;
            }
        });
    }
}

#[test]
fn copying_continues_after_a_pause_behind_a_skipped_batch() {
    simulate(7, [ONE, ONE], async |east, west| {
        mirror(east, west, &[], &["a"]).await;

        let damage = async {
            east.write(EVENTS, &[&unjudged()]).await;
            east.wound_at(1, EVENTS, 1, Wound::Flip(65));
        };
        unnoticed(east, west, true, damage).await;
        west.wait_for_failure(MirrorFailureCause::Damaged).await;
        west.try_to(MirrorOperation::Recover).await.unwrap();
        wait_for(async || west.read(EVENTS).await, |log| log.end == 2).await;
        unnoticed(east, west, true, east.write(EVENTS, &["c"])).await;

        wait_for(
            async || west.read(EVENTS).await,
            |log| log.values() == ["a", "c"],
        )
        .await;
    });
}
