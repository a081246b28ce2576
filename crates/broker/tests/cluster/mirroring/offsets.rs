//! The offsets of groups follow the records, and never run ahead of them.

use dohle_protocol::messages::{CutOverMirrorRequest, DeleteGroupsRequest};

use super::{EVENTS, TOPIC, catch_up, mirror};
use crate::finding::Role;
use crate::site::{Layout, ONE, Partition, THREE, simulate, until, wait_for};

const GROUP: &str = "readers";
const OUTPUT: Partition = (TOPIC, 1);

#[test]
fn offset_and_log_start_wait_for_lagging_output() {
    simulate(
        1,
        [
            ONE,
            Layout {
                properties: "min.insync.replicas=2\n",
                ..THREE
            },
        ],
        async |east, west| {
            east.create_topic(TOPIC, 2, &[]).await;
            east.write(EVENTS, &["a", "b"]).await;
            east.write(OUTPUT, &["from a"]).await;
            until(async || east.commit(GROUP, EVENTS, 1).await).await;
            catch_up(east, west).await;

            wait_for(
                async || west.offset(GROUP, EVENTS).await,
                |offset| *offset == 1,
            )
            .await;

            west.place(OUTPUT, &[2, 3]).await;
            west.kill(3);
            east.write(OUTPUT, &["from b"]).await;
            east.commit(GROUP, EVENTS, 2).await.unwrap();
            east.delete_records(EVENTS, 2).await.unwrap();
            west.wait_for_mirror(|mirror| mirror.offsets_age_ms > 8000)
                .await;
            east.kill(1);
            assert_eq!(west.read(OUTPUT).await.values(), ["from a"]);

            tokio::join!(west.fail_over(), west.start(3));
            assert_eq!(west.offset(GROUP, EVENTS).await, 1);
            assert_eq!(west.read(EVENTS).await.values(), ["a", "b"]);
        },
    );
}

#[test]
fn offset_follows_a_reset_and_a_deletion_but_not_beyond_the_records() {
    simulate(2, [ONE, ONE], async |east, west| {
        mirror(east, west, &[], &["a", "b", "c"]).await;

        for offset in [2, 1] {
            until(async || east.commit(GROUP, EVENTS, offset).await).await;
            wait_for(
                async || west.offset(GROUP, EVENTS).await,
                |copy| *copy == offset,
            )
            .await;
        }

        east.commit(GROUP, EVENTS, 100).await.unwrap();
        west.wait_for_offsets().await;
        assert!(west.offset(GROUP, EVENTS).await <= 3);

        west.commit("own", EVENTS, 1).await.unwrap();

        east.call_any(
            2,
            &DeleteGroupsRequest {
                groups_names: vec![GROUP.to_owned()],
            },
        )
        .await;

        wait_for(
            async || west.offset(GROUP, EVENTS).await,
            |copy| *copy == -1,
        )
        .await;
        assert_eq!(west.offset("own", EVENTS).await, 1);
    });
}

#[test]
fn group_that_is_ahead_here_outlasts_its_deletion_at_the_source() {
    simulate(2, [ONE, ONE], async |east, west| {
        east.create_topic(TOPIC, 2, &[]).await;

        for partition in [EVENTS, OUTPUT] {
            east.write(partition, &["a", "b"]).await;
            until(async || east.commit(GROUP, partition, 1).await).await;
        }

        catch_up(east, west).await;
        west.wait_for_offsets().await;
        west.commit(GROUP, EVENTS, 2).await.unwrap();
        west.wait_for_offsets().await;

        east.call_any(
            2,
            &DeleteGroupsRequest {
                groups_names: vec![GROUP.to_owned()],
            },
        )
        .await;

        west.wait_for_offsets().await;

        assert_eq!(
            (
                west.offset(GROUP, EVENTS).await,
                west.offset(GROUP, OUTPUT).await
            ),
            (2, 1)
        );
    });
}

#[test]
fn start_offset_of_a_share_group_follows() {
    simulate(3, [ONE, ONE], async |east, west| {
        mirror(east, west, &[], &["a", "b", "c"]).await;

        let role = Role::GroupCoordinator(GROUP);
        for offset in [1, 2] {
            until(async || {
                east.ask(role, async |it| {
                    it.alter_share_offset(GROUP, TOPIC, offset).await
                })
                .await
            })
            .await;

            let lag = async || {
                west.ask(role, async |client| client.share_lag(GROUP, TOPIC, 0).await)
                    .await
                    .ok()
            };
            wait_for(lag, |lag| *lag == Some(3 - offset)).await;
        }
    });
}

#[test]
fn start_of_a_share_group_that_has_only_waited_follows() {
    simulate(3, [ONE, ONE], async |east, west| {
        mirror(east, west, &[], &["a", "b", "c"]).await;

        let role = Role::GroupCoordinator(GROUP);
        let heartbeat = async |epoch| {
            let member = ("worker", epoch);
            let sent = east.ask(role, async |it| {
                it.share_heartbeat(GROUP, member, TOPIC).await
            });
            sent.await.ok()?.assignment
        };
        wait_for(
            async || heartbeat(0).await,
            |assigned| assigned.iter().any(|it| !it.topic_partitions.is_empty()),
        )
        .await;
        heartbeat(-1).await;

        let lag = async || {
            west.ask(role, async |client| client.share_lag(GROUP, TOPIC, 0).await)
                .await
                .ok()
        };
        wait_for(lag, |lag| *lag == Some(0)).await;
    });
}

#[test]
fn group_that_is_ahead_here_keeps_its_offset_until_the_operator_chooses() {
    for (kept, copied, expected) in [(GROUP, "", 3), ("", GROUP, 1)] {
        simulate(4, [ONE, ONE], async |east, west| {
            mirror(east, west, &[], &["a", "b", "c"]).await;
            until(async || east.commit(GROUP, EVENTS, 1).await).await;
            wait_for(async || west.offset(GROUP, EVENTS).await, |copy| *copy == 1).await;
            west.commit(GROUP, EVENTS, 3).await.unwrap();
            west.kill(1);
            west.start(1).await;

            let refusal = wait_for(
                async || west.try_to_cut_over().await,
                |it| it.as_ref().is_ok_and(|it| it.needs_choice),
            );
            assert!(refusal.await.unwrap().obstacles[0].contains(GROUP));
            assert_eq!(west.offset(GROUP, EVENTS).await, 3);

            let choice = CutOverMirrorRequest {
                kept_groups: kept.into(),
                copied_groups: copied.into(),
                ..Default::default()
            };
            assert_eq!(
                west.try_to_cut_over_with(choice)
                    .await
                    .unwrap()
                    .stopping_topics,
                [TOPIC]
            );
            assert_eq!(west.offset(GROUP, EVENTS).await, expected);
        });
    }
}

#[test]
fn trial_reader_does_not_make_a_group_skip_that_goes_on_at_the_source() {
    simulate(5, [ONE, ONE], async |east, west| {
        mirror(east, west, &[], &["a", "b", "c"]).await;
        until(async || east.commit(GROUP, EVENTS, 1).await).await;
        wait_for(async || west.offset(GROUP, EVENTS).await, |copy| *copy == 1).await;
        west.commit(GROUP, EVENTS, 3).await.unwrap();
        west.wait_for_offsets().await;
        east.commit(GROUP, EVENTS, 2).await.unwrap();
        west.cut_over().await;
        assert_eq!(west.offset(GROUP, EVENTS).await, 2);
    });
}

#[test]
fn offset_that_exists_only_here_needs_a_choice_and_is_named_without_the_source() {
    simulate(5, [ONE, ONE], async |east, west| {
        east.create_topic(TOPIC, 2, &[]).await;
        east.write(OUTPUT, &["a"]).await;
        until(async || east.commit(GROUP, EVENTS, 0).await).await;
        catch_up(east, west).await;
        until(async || west.commit(GROUP, OUTPUT, 1).await).await;
        east.kill(1);
        west.kill(1);
        west.start(1).await;

        west.wait_for_mirror(|it| {
            it.findings
                .iter()
                .any(|it| it.group.as_deref() == Some(GROUP))
        })
        .await;

        east.start(1).await;
        wait_for(
            async || west.try_to_cut_over().await,
            |it| it.as_ref().is_ok_and(|it| it.needs_choice),
        )
        .await
        .unwrap();

        let choice = CutOverMirrorRequest {
            copied_groups: GROUP.into(),
            ..Default::default()
        };
        assert_eq!(
            west.try_to_cut_over_with(choice)
                .await
                .unwrap()
                .stopping_topics,
            [TOPIC]
        );
        assert_eq!(
            (
                west.offset(GROUP, EVENTS).await,
                west.offset(GROUP, OUTPUT).await
            ),
            (0, -1)
        );
    });
}

#[test]
fn share_group_that_has_read_a_topic_only_here_needs_a_choice() {
    simulate(5, [ONE, ONE], async |east, west| {
        let role = Role::GroupCoordinator(GROUP);
        let lag = async |topic| {
            west.ask(role, async |client| client.share_lag(GROUP, topic, 0).await)
                .await
                .ok()
        };

        for topic in [TOPIC, "tried"] {
            east.create_topic(topic, 1, &[]).await;
            east.write((topic, 0), &["a", "b"]).await;
        }

        until(async || {
            east.ask(role, async |it| {
                it.alter_share_offset(GROUP, TOPIC, 1).await
            })
            .await
        })
        .await;

        catch_up(east, west).await;
        wait_for(async || lag(TOPIC).await, |lag| *lag == Some(1)).await;

        until(async || {
            west.ask(role, async |it| {
                it.alter_share_offset(GROUP, "tried", 1).await
            })
            .await
        })
        .await;

        let refusal = wait_for(
            async || west.try_to_cut_over().await,
            |it| it.as_ref().is_ok_and(|it| it.needs_choice),
        );
        assert!(refusal.await.unwrap().obstacles[0].contains(GROUP));

        let choice = CutOverMirrorRequest {
            copied_groups: GROUP.into(),
            ..Default::default()
        };
        assert_eq!(
            west.try_to_cut_over_with(choice)
                .await
                .unwrap()
                .stopping_topics
                .len(),
            2
        );
        assert_eq!([lag(TOPIC).await, lag("tried").await], [Some(1), Some(-1)]);
    });
}

#[test]
fn check_names_what_stays_behind() {
    simulate(
        6,
        [
            ONE,
            Layout {
                properties: "default.replication.factor=3\noffsets.retention.minutes=60\n",
                ..THREE
            },
        ],
        async |east, west| {
            for topic in [TOPIC, "__own"] {
                east.create_topic(topic, 1, &[]).await;
            }

            until(async || east.commit(GROUP, EVENTS, 0).await).await;

            let settings = [
                ("groups.include", "reader"),
                ("topics.exclude", "__.*,private-*"),
            ];
            let findings = west.check_mirror(east, &settings, false).await.findings;
            for expected in [
                "stay behind: readers.",
                "stay behind: __own.",
                "match no topic: private-*.",
                "which is 3: events.",
                "offsets.retention.minutes is 60 here",
            ] {
                assert!(
                    findings.iter().any(|it| it.message.contains(expected)),
                    "{expected}: {findings:#?}"
                );
            }
        },
    );
}
