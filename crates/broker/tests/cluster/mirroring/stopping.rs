//! Who may write to a mirror, and when.

use dohle_protocol::ErrorCode;
use dohle_protocol::messages::{CutOverMirrorRequest, DeleteGroupsRequest};
use dohle_protocol::mirrors::{MirrorOperation, MirrorState};
use dohle_seams::Disk;

use super::{COMPACTED, EVENTS, TOPIC, catch_up, mirror};
use crate::site::operator::{Settings, UNCLEAN};
use crate::site::records::Content;
use crate::site::{Layout, ONE, STEP, Site, THREE, simulate, until, wait_for};
use crate::transactional::Versions;

/// Mirrors the first batches of two producers, and returns their ids.
async fn mirror_producers(east: &Site<'_>, west: &Site<'_>, settings: Settings<'_>) -> [i64; 2] {
    east.create_topic(TOPIC, 1, settings).await;

    let ids = [east.producer_id().await, east.producer_id().await];
    for (id, record) in ids.into_iter().zip(["a", "b"]) {
        until(async || east.send(EVENTS, Some((id, 0)), &[record]).await).await;
    }

    catch_up(east, west).await;
    ids
}

/// A first batch with a mirrored id is stored, and only its repetition counts as a duplicate.
async fn assert_is_new(west: &Site<'_>, id: i64, value: &str) {
    let offset = until(async || west.send(EVENTS, Some((id, 0)), &[value]).await).await;
    assert_eq!(
        west.read(EVENTS).await.entries[&offset].value(),
        Some(value)
    );
    assert_eq!(west.send(EVENTS, Some((id, 0)), &[value]).await, Ok(offset));
}

#[test]
fn mirrored_producer_ids_are_forgotten_before_and_after_a_kill() {
    simulate(1, [ONE, ONE], async |east, west| {
        let [first, second] = mirror_producers(east, west, &[]).await;
        east.kill(1);
        west.fail_over().await;
        assert_is_new(west, first, "before").await;

        west.kill(1);
        west.start(1).await;
        assert_is_new(west, second, "after").await;
        assert_is_new(west, first, "before").await;
        assert_eq!(
            west.read(EVENTS).await.values(),
            ["a", "b", "before", "after"]
        );
        assert!(west.producer_id().await > i64::from(u32::MAX));
    });
}

#[test]
fn mirrored_producer_ids_stay_forgotten_when_a_compacted_log_is_replayed() {
    simulate(2, [ONE, THREE], async |east, west| {
        let [first, second] = mirror_producers(east, west, COMPACTED).await;
        west.place(EVENTS, &[2]).await;
        west.fail_over().await;
        west.configure(TOPIC, &[("delete.retention.ms", "0")]).await;

        // The first pass would mark a control batch, and a later one remove it.
        for _ in 0..3 {
            west.write(EVENTS, &["c=stale", "c=fresh", "last"]).await;
            wait_for(
                async || west.read(EVENTS).await,
                |log| !log.values().contains(&"stale"),
            )
            .await;
        }

        west.kill(2);
        let disk = west.world().disk(west.machine(2)).clone();
        let folder = std::path::Path::new("/data/events-0");
        for file in disk
            .list(folder)
            .unwrap()
            .iter()
            .filter(|file| file.name.ends_with(".snapshot"))
        {
            disk.remove_file(&folder.join(&file.name)).unwrap();
        }

        west.start(2).await;
        assert_is_new(west, first, "recovered").await;

        west.place(EVENTS, &[3]).await;
        assert_is_new(west, second, "moved").await;
    });
}

#[test]
fn unclean_leader_that_lacks_the_reset_writes_its_own() {
    simulate(3, [ONE, THREE], async |east, west| {
        let [id, _] = mirror_producers(east, west, &[]).await;
        let mut open = east
            .transactional_producer("writer", Versions::NEWEST)
            .await;
        east.send_in_transaction(&mut open, EVENTS, &["undecided"])
            .await
            .unwrap();

        west.place(EVENTS, &[2, 3]).await;
        west.wait_for_copy(east, EVENTS).await;
        west.kill(3);
        west.fail_over().await;
        west.try_to(MirrorOperation::Delete).await.unwrap();
        west.kill(2);
        assert!(!west.stored(3, EVENTS, 0).has(&Content::Reset));

        west.start(3).await;
        west.make_leader(EVENTS, 3, UNCLEAN).await;
        assert_is_new(west, id, "new").await;
        assert_eq!(
            west.read_committed(EVENTS, west.read(EVENTS).await.end)
                .await,
            ["a", "b", "new"]
        );
    });
}

#[test]
fn unclean_leader_that_has_only_the_markers_writes_the_reset() {
    simulate(3, [ONE, THREE], async |east, west| {
        let [id, _] = mirror_producers(east, west, &[]).await;
        let mut open = east
            .transactional_producer("writer", Versions::NEWEST)
            .await;
        east.send_in_transaction(&mut open, EVENTS, &["undecided"])
            .await
            .unwrap();

        west.place(EVENTS, &[2, 3]).await;
        west.wait_for_copy(east, EVENTS).await;
        west.fail_over().await;
        west.kill(3);
        wait_for(
            async || until(async || west.placement(EVENTS).await).await,
            |it| it.isr_nodes == [2],
        )
        .await;
        west.kill(2);
        west.lose_last_batch(3, EVENTS);

        let stored = west.stored(3, EVENTS, 0);
        assert!(stored.has(&Content::Abort) && !stored.has(&Content::Reset));

        west.start(3).await;
        west.make_leader(EVENTS, 3, UNCLEAN).await;
        assert_is_new(west, id, "new").await;
    });
}

#[test]
fn producers_wait_until_the_reset_is_committed() {
    simulate(
        4,
        [
            ONE,
            Layout {
                properties: "min.insync.replicas=2\n",
                ..THREE
            },
        ],
        async |east, west| {
            mirror_producers(east, west, &[]).await;
            west.place(EVENTS, &[3, 2]).await;
            west.world().cut(west.machine(2), west.machine(3));
            west.try_to(MirrorOperation::ForceStop).await.unwrap();
            wait_for(
                async || west.stored(3, EVENTS, 0),
                |log| log.has(&Content::Reset),
            )
            .await;

            let began_ms = west.now_ms();
            // The follower is in the ISR at first, and then the ISR is too small.
            let attempt = async || {
                let answer = west.send(EVENTS, None, &["early"]).await;
                assert!(
                    matches!(
                        answer,
                        Err(ErrorCode::NotEnoughReplicas | ErrorCode::RequestTimedOut)
                    ),
                    "{answer:?}"
                );
                assert_eq!(west.stored(3, EVENTS, 0).values(), ["a", "b"]);

                west.now_ms() - began_ms
            };

            wait_for(attempt, |passed_ms| *passed_ms > 6000).await;
            assert_eq!(
                west.describe().await.topics[0].state,
                MirrorState::Stopping.code()
            );

            west.world().network.heal();
            west.write(EVENTS, &["c"]).await;
            assert_eq!(west.read(EVENTS).await.values(), ["a", "b", "c"]);
        },
    );
}

#[test]
fn log_without_producers_ends_with_its_last_record_under_all_leaders() {
    simulate(4, [ONE, THREE], async |east, west| {
        mirror(east, west, &[], &["a"]).await;
        west.cut_over().await;

        for replicas in [[2, 3, 1], [3, 1, 2]] {
            west.place(EVENTS, &replicas).await;
            assert_eq!(
                (west.read(EVENTS).await.end, west.stop_offset(EVENTS).await),
                (1, 1)
            );
        }
    });
}

#[test]
fn stopped_topic_stays_deleted_and_can_be_created_again() {
    simulate(4, [ONE, ONE], async |east, west| {
        east.create_topic("later", 1, &[]).await;
        mirror(east, west, &[], &["a"]).await;

        let only = CutOverMirrorRequest {
            topics: Some(vec![TOPIC.to_owned()]),
            ..Default::default()
        };
        assert_eq!(
            west.try_to_cut_over_with(only)
                .await
                .unwrap()
                .stopping_topics,
            [TOPIC]
        );

        west.write(EVENTS, &["moved"]).await;
        west.delete_topic(TOPIC).await;

        west.wait_for_mirror(|mirror| {
            mirror
                .findings
                .iter()
                .any(|it| it.message.contains("not copied again"))
        })
        .await;

        west.create_topic(TOPIC, 1, &[]).await;
        west.write(EVENTS, &["afresh"]).await;
        west.cut_over().await;
        assert_eq!(west.read(EVENTS).await.values(), ["afresh"]);
    });
}

#[test]
fn group_outlasts_its_deletion_at_the_source_once_a_topic_has_stopped() {
    simulate(4, [ONE, ONE], async |east, west| {
        east.create_topic("first", 1, &[]).await;
        mirror(east, west, &[], &["a", "b"]).await;
        until(async || east.commit("moved", EVENTS, 1).await).await;

        let only = CutOverMirrorRequest {
            topics: Some(vec!["first".to_owned()]),
            ..Default::default()
        };
        assert_eq!(
            west.try_to_cut_over_with(only)
                .await
                .unwrap()
                .stopping_topics,
            ["first"]
        );

        west.wait_for_offsets().await;

        east.call_any(
            2,
            &DeleteGroupsRequest {
                groups_names: vec!["moved".to_owned()],
            },
        )
        .await;

        west.wait_for_offsets().await;
        assert_eq!(west.offset("moved", EVENTS).await, 1);
    });
}

#[test]
fn cut_over_names_a_group_that_has_read_on_in_a_stopped_topic() {
    simulate(4, [ONE, ONE], async |east, west| {
        east.create_topic("first", 1, &[]).await;
        mirror(east, west, &[], &["a"]).await;

        let only = CutOverMirrorRequest {
            topics: Some(vec!["first".to_owned()]),
            ..Default::default()
        };
        assert_eq!(
            west.try_to_cut_over_with(only)
                .await
                .unwrap()
                .stopping_topics,
            ["first"]
        );

        east.write(("first", 0), &["b"]).await;

        for partition in [EVENTS, ("first", 0)] {
            until(async || east.commit("both", partition, 1).await).await;
        }

        let response = wait_for(
            async || west.try_to_cut_over().await.unwrap(),
            |it| it.obstacles.is_empty(),
        )
        .await;
        assert!(
            response
                .warnings
                .iter()
                .any(|it| it.contains("both also has offsets in first")),
            "{response:?}"
        );
    });
}

#[test]
fn cut_over_of_an_output_topic_copies_the_offsets_in_its_input_or_says_that_they_are_old() {
    for is_held_back in [false, true] {
        simulate(4, [ONE, ONE], async |east, west| {
            east.create_topic("output", 1, &[]).await;
            mirror(east, west, &[], &["a", "b"]).await;
            until(async || east.commit("job", EVENTS, 1).await).await;
            west.wait_for_offsets().await;

            if is_held_back {
                let mut producer = east.transactional_producer("other", Versions::NEWEST).await;
                east.send_in_transaction(&mut producer, EVENTS, &["open"])
                    .await
                    .unwrap();
            }

            east.commit("job", EVENTS, 2).await.unwrap();

            let only = CutOverMirrorRequest {
                topics: Some(vec!["output".to_owned()]),
                ..Default::default()
            };
            let response = west.try_to_cut_over_with(only).await.unwrap();
            assert_eq!(response.stopping_topics, ["output"], "{response:?}");
            assert_eq!(
                response
                    .warnings
                    .iter()
                    .any(|it| it.contains("open transaction")),
                is_held_back
            );
            assert_eq!(
                west.offset("job", EVENTS).await,
                if is_held_back { 1 } else { 2 }
            );
        });
    }
}

#[test]
fn running_or_paused_mirror_refuses_changes() {
    simulate(5, [ONE, ONE], async |east, west| {
        mirror(east, west, &[], &["a"]).await;

        for versions in [Versions::NEWEST, Versions::LIBRDKAFKA] {
            let mut producer = west.transactional_producer("writer", versions).await;
            let answers = [
                west.send(EVENTS, None, &["b"]).await.map(drop),
                west.send_in_transaction(&mut producer, EVENTS, &["b"])
                    .await
                    .map(drop),
                west.delete_records(EVENTS, 1).await,
                west.add_partitions(TOPIC, 2).await,
            ];

            assert_eq!(answers, [Err(ErrorCode::PolicyViolation); 4]);

            // The abort has to end without a marker in the log.
            west.transactional_producer("writer", versions).await;
            west.pause_mirror().await;
        }

        assert_eq!(west.read(EVENTS).await, east.read(EVENTS).await);
        assert!(west.try_to(MirrorOperation::Delete).await.is_err());
    });
}

#[test]
fn cut_over_waits_for_a_transaction_that_ends_in_a_read_only_topic() {
    simulate(6, [ONE, ONE], async |east, west| {
        mirror(east, west, &[], &["a"]).await;

        let mut producer = east
            .transactional_producer("writer", Versions::NEWEST)
            .await;
        east.send_in_transaction(&mut producer, EVENTS, &["b"])
            .await
            .unwrap();

        east.make_read_only(&[TOPIC]).await;
        assert_eq!(
            east.send(EVENTS, None, &["late"]).await,
            Err(ErrorCode::PolicyViolation)
        );

        let attempt = west.try_to_cut_over().await.unwrap();
        assert!(
            attempt
                .obstacles
                .iter()
                .any(|it| it.contains("transaction")),
            "{attempt:?}"
        );
        assert_eq!(
            west.describe().await.topics[0].state,
            MirrorState::Mirroring.code()
        );

        east.end_transaction(&mut producer, true).await.unwrap();
        until(async || east.commit("readers", EVENTS, 2).await).await;
        west.cut_over().await;
        assert_eq!(west.read_committed(EVENTS, 3).await, ["a", "b"]);
        assert_eq!(west.offset("readers", EVENTS).await, 2);
    });
}

#[test]
fn cut_over_does_not_trust_a_source_broker_that_is_cut_off_from_its_controller() {
    for (stale, other) in [(2, 3), (3, 2)] {
        simulate(7, [THREE, ONE], async |east, west| {
            east.create_topic(TOPIC, 1, &[]).await;
            east.place(EVENTS, &[stale.into(), other.into()]).await;
            east.write(EVENTS, &["a"]).await;
            west.create_mirror(east, &[("bootstrap.servers", &east.address(stale))])
                .await;

            west.wait_for_copy(east, EVENTS).await;
            east.world().cut_controllers(east.machine(stale));
            wait_for(
                async || east.placement(EVENTS).await.unwrap(),
                |it| it.leader_id == i32::from(other),
            )
            .await;

            // The former leader must not get this record, because its log would then be longer than the mirror's.
            let send = async || {
                east.ask_node(other, 20 * STEP, async |it| {
                    it.produce(TOPIC, 0, &["b".into()]).await
                })
                .await
            };

            assert_eq!(
                wait_for(send, |answer| matches!(answer, Ok(Ok(_)))).await,
                Ok(Ok(1))
            );

            west.cut_over().await;
            assert_eq!(west.read(EVENTS).await.values(), ["a", "b"]);
        });
    }
}

#[test]
fn dry_run_finds_the_obstacles_of_a_cut_over_and_stops_nothing() {
    simulate(20, [ONE, ONE], async |east, west| {
        mirror(east, west, &[], &["a"]).await;

        let request = || CutOverMirrorRequest {
            timeout_ms: -15_000,
            ..Default::default()
        };
        let dry_run = async || west.try_to_cut_over_with(request()).await.unwrap();

        let mut producer = east
            .transactional_producer("writer", Versions::NEWEST)
            .await;
        east.send_in_transaction(&mut producer, EVENTS, &["b"])
            .await
            .unwrap();

        wait_for(dry_run, |it| {
            it.obstacles
                .iter()
                .any(|it| it.contains("open transaction"))
        })
        .await;

        east.end_transaction(&mut producer, true).await.unwrap();
        wait_for(dry_run, |it| it.stopping_topics == [TOPIC]).await;
        east.write(EVENTS, &["c"]).await;
        assert_eq!(
            west.wait_for_copy(east, EVENTS).await.values(),
            ["a", "b", "c"]
        );
    });
}
