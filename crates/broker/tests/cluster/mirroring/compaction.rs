//! Gaps in the log of a source are harmless, unless they hide a tombstone or a marker that the mirror needs.

use dohle_protocol::mirrors::{MirrorFailureCause, MirrorOperation};

use super::{COMPACTED, EVENTS, TOPIC, catch_up, mirror, unnoticed};
use crate::site::records::Content;
use crate::site::{Layout, ONE, Site, THREE, simulate, until, wait_for};
use crate::transactional::Versions;

#[test]
fn compacted_log_is_copied_to_all_replicas() {
    simulate(1, [ONE, THREE], async |east, west| {
        east.create_topic(TOPIC, 1, COMPACTED).await;
        east.write(
            EVENTS,
            &["a=1", "a=2", "b=3", "a=4", "c=5", "c=", "a=6", "last"],
        )
        .await;

        wait_for(
            async || east.read(EVENTS).await,
            |log| log.values() == ["3", "6", "last"],
        )
        .await;
        catch_up(east, west).await;

        for (replicas, record) in [([2, 3, 1], "x"), ([3, 1, 2], "y")] {
            west.place(EVENTS, &replicas).await;
            east.write(EVENTS, &[record]).await;
            west.wait_for_copy(east, EVENTS).await;
        }
    });
}

#[test]
fn short_pause_is_harmless_although_the_last_batch_of_the_mirror_is_compacted_away() {
    simulate(2, [ONE, ONE], async |east, west| {
        mirror(east, west, COMPACTED, &["a=1"]).await;

        let compact = async {
            east.write(EVENTS, &["a=2", "a=3", "last"]).await;
            wait_for(
                async || east.read(EVENTS).await,
                |log| log.values() == ["3", "last"],
            )
            .await;
        };

        unnoticed(east, west, true, compact).await;
        wait_for(
            async || west.read(EVENTS).await,
            |log| log.values().ends_with(&["3", "last"]),
        )
        .await;
    });
}

#[test]
fn archive_with_an_empty_policy_continues_although_its_last_batch_is_compacted_away() {
    simulate(2, [ONE, ONE], async |east, west| {
        east.create_topic(TOPIC, 1, COMPACTED).await;
        east.write(EVENTS, &["a=1"]).await;

        west.create_mirror(
            east,
            &[(
                "mirror.topic.properties.exclude",
                "retention.ms,retention.bytes",
            )],
        )
        .await;

        west.wait_for_topics(|topic| topic.has_caught_up).await;
        west.wait_for_copy(east, EVENTS).await;
        east.configure(TOPIC, &[("cleanup.policy", "delete")]).await;
        west.wait_for_mirror(|it| {
            it.findings
                .iter()
                .any(|it| it.message.contains("does not take"))
        })
        .await;

        let compact = async {
            east.configure(TOPIC, COMPACTED).await;
            east.write(EVENTS, &["a=2", "a=3", "last"]).await;
            wait_for(
                async || east.read(EVENTS).await,
                |log| log.values() == ["3", "last"],
            )
            .await;
        };

        unnoticed(east, west, true, compact).await;
        wait_for(
            async || west.read(EVENTS).await,
            |log| log.values() == ["1", "3", "last"],
        )
        .await;
    });
}

async fn compact_away(site: &Site<'_>, content: &Content) {
    let churn = async || {
        site.write(EVENTS, &["filler"]).await;
        site.read(EVENTS).await
    };
    wait_for(churn, |log| !log.has(content)).await;
}

#[test]
fn partition_that_has_missed_a_tombstone_or_an_abort_is_copied_anew() {
    for missed in [Content::Data("a".to_owned(), None), Content::Abort] {
        simulate(3, [ONE, THREE], async |east, west| {
            mirror(
                east,
                west,
                &[COMPACTED, &[("delete.retention.ms", "4000")]].concat(),
                &["first"],
            )
            .await;

            let mut producer = east
                .transactional_producer("writer", Versions::LIBRDKAFKA)
                .await;

            if missed == Content::Abort {
                east.send_in_transaction(&mut producer, EVENTS, &["a=doomed"])
                    .await
                    .unwrap();
            } else {
                east.write(EVENTS, &["a=doomed"]).await;
            }

            let before = west.wait_for_copy(east, EVENTS).await;

            let forget = async {
                if missed == Content::Abort {
                    east.end_transaction(&mut producer, false).await.unwrap();
                } else {
                    east.write(EVENTS, &["a="]).await;
                }

                until(async || {
                    east.send_in_transaction(&mut producer, EVENTS, &["committed"])
                        .await
                })
                .await;
                east.end_transaction(&mut producer, true).await.unwrap();
                compact_away(east, &missed).await;
            };

            unnoticed(east, west, true, forget).await;
            west.wait_for_failure(MirrorFailureCause::Compacted).await;
            assert_eq!(west.read(EVENTS).await, before);

            west.try_to(MirrorOperation::Recover).await.unwrap();

            let end = east.read(EVENTS).await.end;
            assert_eq!(
                west.read_committed(EVENTS, end).await[..2],
                ["first", "committed"]
            );

            for node in west.nodes() {
                let stored =
                    wait_for(async || west.stored(node, EVENTS, 0), |log| log.end == end).await;
                assert_eq!(stored.values()[..2], ["first", "committed"], "node {node}");
            }
        });
    }
}

#[test]
fn replica_that_returns_during_a_new_copy_drops_the_deleted_key() {
    for replicas in [[1, 2], [2, 1]] {
        // A follower that truncates records which it has compacted copies the partition again in any case.
        simulate(
            4,
            [
                ONE,
                Layout {
                    properties: "log.cleaner.backoff.ms=3600000\n",
                    ..THREE
                },
            ],
            async |east, west| {
                east.create_topic(
                    TOPIC,
                    1,
                    &[COMPACTED, &[("delete.retention.ms", "4000")]].concat(),
                )
                .await;

                east.write(EVENTS, &["a=doomed", "b", "c", "d", "e", "f"])
                    .await;
                west.create_mirror(east, &[("mirror.replication.throttled.rate", "100")])
                    .await;
                west.place(EVENTS, &[1, 2]).await;
                west.wait_for_copy(east, EVENTS).await;
                west.kill(2);
                west.pause_mirror().await;
                east.write(EVENTS, &["a="]).await;
                compact_away(east, &Content::Data("a".to_owned(), None)).await;
                west.resume().await;
                west.wait_for_failure(MirrorFailureCause::Compacted).await;

                east.configure(TOPIC, &[("delete.retention.ms", "3600000")])
                    .await;
                west.try_to(MirrorOperation::Recover).await.unwrap();
                wait_for(
                    async || west.stored(1, EVENTS, 0),
                    |log| log.values().first() == Some(&"b"),
                )
                .await;

                west.pause_mirror().await;
                west.start(2).await;
                west.place(EVENTS, &replicas).await;
                assert!(
                    west.read(EVENTS).await.end <= 6,
                    "the copy has yet to reach the place of the tombstone"
                );

                west.resume().await;

                if replicas[0] == 2 {
                    // As a leader, it has nobody but the source to copy from.
                    west.wait_for_failure(MirrorFailureCause::Compacted).await;
                    west.try_to(MirrorOperation::Recover).await.unwrap();
                }

                let is_right =
                    |values: Vec<&str>| values.starts_with(&["b", "c", "d", "e", "f", "filler"]);
                wait_for(
                    async || (replicas, west.stored(2, EVENTS, 0)),
                    |(_, log)| is_right(log.values()),
                )
                .await;
            },
        );
    }
}
