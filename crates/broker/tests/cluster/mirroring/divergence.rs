//! A source that loses records does not take them from the mirror, and its new ones are not appended after them.

use std::path::Path;

use dohle_protocol::mirrors::MirrorFailureCause::{Diverged, Replaced, TopicDeleted};
use dohle_protocol::mirrors::MirrorOperation::Recover;

use super::{EVENTS, TOPIC, mirror, unnoticed};
use crate::finding::Role;
use crate::site::operator::{Settings, UNCLEAN};
use crate::site::{ONE, Site, THREE, simulate, until, wait_for};
use crate::slow_disks::FolderCopy;

const JOBS: Role<'_> = Role::GroupCoordinator("jobs");

/// Mirrors two records that node 3 of the source lacks.
async fn leave_replica_behind(east: &Site<'_>, west: &Site<'_>, settings: Settings<'_>) {
    east.create_topic(TOPIC, 1, &[]).await;
    east.place(EVENTS, &[2, 3]).await;
    east.write(EVENTS, &["kept"]).await;
    east.kill(3);
    east.write(EVENTS, &["lost", "gone"]).await;
    west.create_mirror(east, settings).await;
    west.wait_for_copy(east, EVENTS).await;
}

async fn elect_uncleanly(east: &Site<'_>, records: &[&str]) {
    east.kill(2);
    east.start(3).await;
    east.make_leader(EVENTS, 3, UNCLEAN).await;
    east.write(EVENTS, records).await;
}

#[test]
fn unclean_election_fails_the_partition_until_it_is_recovered() {
    // The new log is shorter than the mirror's, or longer.
    for (pauses, records) in [(false, &[][..]), (true, &["x", "y", "z"])] {
        simulate(1, [THREE, THREE], async |east, west| {
            leave_replica_behind(east, west, &[]).await;
            west.place(EVENTS, &[1, 2, 3]).await;
            unnoticed(east, west, pauses, elect_uncleanly(east, records)).await;
            assert_eq!(west.wait_for_failure(Diverged).await.recovery_offset, 1);
            assert_eq!(west.read(EVENTS).await.values(), ["kept", "lost", "gone"]);

            west.kill(3);
            west.try_to(Recover).await.unwrap();
            west.start(3).await;
            west.wait_for_copy(east, EVENTS).await;
            west.place(EVENTS, &[3, 2, 1]).await;
            east.write(EVENTS, &["next"]).await;
            west.wait_for_copy(east, EVENTS).await;
        });
    }
}

#[test]
fn groups_move_back_to_the_cut_although_their_coordinator_was_down() {
    simulate(6, [THREE, THREE], async |east, west| {
        let share_lag = async || {
            west.ask(JOBS, async |client| {
                client.share_lag("jobs", TOPIC, 0).await
            })
            .await
            .ok()
        };

        let move_groups_to = async |offset| {
            until(async || west.commit("readers", EVENTS, offset).await).await;

            until(async || {
                west.ask(JOBS, async |it| {
                    it.alter_share_offset("jobs", TOPIC, offset).await
                })
                .await
            })
            .await;
        };

        leave_replica_behind(east, west, &[]).await;
        move_groups_to(3).await;
        west.place(EVENTS, &[1, 2]).await;
        west.place(("__consumer_offsets", 0), &[3]).await;
        west.place(("__share_group_state", 0), &[3]).await;
        elect_uncleanly(east, &["x", "y", "z"]).await;
        west.wait_for_failure(Diverged).await;
        west.kill(3);
        until(async || west.try_to(Recover).await).await;
        west.wait_for_copy(east, EVENTS).await;
        west.fail_over().await;
        west.start(3).await;
        assert_eq!(west.offset("readers", EVENTS).await, 1);
        assert_eq!(wait_for(share_lag, Option::is_some).await, Some(3));

        move_groups_to(3).await;
        west.kill(3);
        west.start(3).await;
        assert_eq!(west.offset("readers", EVENTS).await, 3);
        assert_eq!(wait_for(share_lag, Option::is_some).await, Some(1));
    });
}

#[test]
fn mirror_follows_an_unclean_election_if_that_is_enabled() {
    simulate(2, [THREE, ONE], async |east, west| {
        leave_replica_behind(
            east,
            west,
            &[("mirror.unclean.leader.election.enable", "true")],
        )
        .await;

        elect_uncleanly(east, &["x", "y"]).await;
        assert_eq!(
            west.wait_for_copy(east, EVENTS).await.values(),
            ["kept", "x", "y"]
        );
    });
}

async fn restore(east: &Site<'_>, backup: &FolderCopy, records: &[&str]) {
    east.kill(1);
    backup.restore(east.world().disk(east.machine(1)));
    east.start(1).await;
    east.write(EVENTS, records).await;
}

#[test]
fn source_that_returns_from_a_backup_fails_the_partition() {
    for (pauses, reuses_epoch) in [(false, false), (true, false), (false, true), (true, true)] {
        simulate(3, [ONE, ONE], async |east, west| {
            mirror(east, west, &[], &["kept"]).await;

            let backup = FolderCopy::new(east.world().disk(east.machine(1)), Path::new("/data"));

            if reuses_epoch {
                restore(east, &backup, &[]).await;
            }

            east.write(EVENTS, &["lost"]).await;

            let before = west.wait_for_copy(east, EVENTS).await;
            unnoticed(east, west, pauses, restore(east, &backup, &["x", "y"])).await;
            assert_eq!(
                east.read(EVENTS).await.entries[&1].epoch == before.entries[&1].epoch,
                reuses_epoch
            );

            west.wait_for_failure(if reuses_epoch { Replaced } else { Diverged })
                .await;
            assert_eq!(west.read(EVENTS).await, before);
            assert_eq!(west.try_to(Recover).await.is_err(), reuses_epoch);

            if reuses_epoch {
                west.delete_topic(TOPIC).await;
            }

            assert_eq!(
                west.wait_for_copy(east, EVENTS).await.values(),
                ["kept", "x", "y"]
            );
        });
    }
}

#[test]
fn topic_that_is_created_again_is_copied_only_after_the_old_copy_is_deleted() {
    for pauses in [false, true] {
        simulate(4, [ONE, ONE], async |east, west| {
            mirror(east, west, &[], &["old"]).await;

            let replace = async {
                east.delete_topic(TOPIC).await;
                east.create_topic(TOPIC, 1, &[]).await;
                east.write(EVENTS, &["x", "y", "z"]).await;
                east.delete_records(EVENTS, 1).await.unwrap();
            };

            unnoticed(east, west, pauses, replace).await;

            let causes = [Replaced.code(), TopicDeleted.code()];
            west.wait_for_topics(|topic| {
                topic
                    .partitions
                    .iter()
                    .any(|it| causes.contains(&it.failure_cause))
            })
            .await;

            west.wait_for_offsets().await;
            assert_eq!(west.read(EVENTS).await.values(), ["old"]);

            west.delete_topic(TOPIC).await;
            assert_eq!(west.wait_for_copy(east, EVENTS).await.values(), ["y", "z"]);
        });
    }
}

#[test]
fn topic_that_the_source_deletes_can_be_kept() {
    simulate(5, [ONE, ONE], async |east, west| {
        mirror(east, west, &[], &["old"]).await;
        east.delete_topic(TOPIC).await;
        west.wait_for_failure(TopicDeleted).await;
        west.fail_over().await;
        west.write(EVENTS, &["new"]).await;
        assert_eq!(west.read(EVENTS).await.values(), ["old", "new"]);
    });
}
