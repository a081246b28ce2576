//! The former source gives up what it has beyond the failover, and follows the former mirror.

use dohle_protocol::mirrors::{MirrorFailureCause, MirrorOperation};

use super::{EVENTS, TOPIC, catch_up, mirror};
use crate::site::operator::UNCLEAN;
use crate::site::{ONE, Site, THREE, simulate, until, wait_for};
use crate::transactional::Versions;

async fn split(east: &Site<'_>, west: &Site<'_>) {
    mirror(east, west, &[], &["shared"]).await;
    west.fail_over().await;
    east.write(EVENTS, &["x", "y", "z"]).await;
    west.write(EVENTS, &["new"]).await;
}

#[test]
fn replica_that_misses_the_truncation_leads_afterwards() {
    for is_clean in [true, false] {
        simulate(1, [THREE, ONE], async |east, west| {
            split(east, west).await;
            east.place(EVENTS, &[2, 3]).await;
            east.kill(3);
            east.reverse(west, 1, true).await;
            east.wait_for_topics(|topic| topic.has_caught_up).await;

            if is_clean {
                east.start(3).await;
                east.place(EVENTS, &[3, 2]).await;
            } else {
                east.kill(2);
                east.start(3).await;
                east.make_leader(EVENTS, 3, UNCLEAN).await;
                east.wait_for_failure(MirrorFailureCause::Diverged).await;
                east.try_to(MirrorOperation::Recover).await.unwrap();
                east.start(2).await;
            }

            east.wait_for_copy(west, EVENTS).await;
            west.make_read_only(&[TOPIC]).await;
            east.cut_over().await;
            east.write(EVENTS, &["home"]).await;
            assert_eq!(east.read(EVENTS).await.values(), ["shared", "new", "home"]);

            // The standby follows again, and has nothing to give up.
            west.reverse(east, 1, false).await;
            west.wait_for_copy(east, EVENTS).await;
        });
    }
}

#[test]
fn reversal_truncates_nothing_without_a_confirmation() {
    simulate(2, [ONE, ONE], async |east, west| {
        split(east, west).await;
        east.reverse(west, 1, false).await;
        assert_eq!(
            east.wait_for_failure(MirrorFailureCause::Diverged)
                .await
                .recovery_offset,
            1
        );
        assert_eq!(east.read(EVENTS).await.values(), ["shared", "x", "y", "z"]);
    });
}

#[test]
fn former_source_that_starts_behind_the_failover_gets_all_new_records() {
    for start in [3, 4] {
        simulate(3, [THREE, ONE], async |east, west| {
            split(east, west).await;
            west.write(EVENTS, &["newer", "newest"]).await;
            until(async || east.delete_records(EVENTS, start).await).await;
            east.reverse(west, 1, true).await;

            for replicas in [[2, 3, 1], [3, 1, 2]] {
                wait_for(
                    async || east.read(EVENTS).await,
                    |it| it.values().ends_with(&["new", "newer", "newest"]),
                )
                .await;
                east.place(EVENTS, &replicas).await;
            }
        });
    }
}

#[test]
fn offset_among_the_truncated_records_does_not_skip_the_new_ones() {
    simulate(4, [ONE, ONE], async |east, west| {
        split(east, west).await;
        until(async || east.commit("readers", EVENTS, 4).await).await;
        east.commit("only-here", EVENTS, 4).await.unwrap();
        until(async || west.commit("readers", EVENTS, 2).await).await;
        east.reverse(west, 1, true).await;
        west.make_read_only(&[TOPIC]).await;
        east.cut_over().await;
        assert_eq!(east.offset("readers", EVENTS).await, 2);
        assert_eq!(east.offset("only-here", EVENTS).await, 1);
    });
}

#[test]
fn former_source_keeps_its_older_records_and_its_retention() {
    simulate(5, [ONE, ONE], async |east, west| {
        mirror(
            east,
            west,
            &[("retention.ms", "-1")],
            &["history", "shared"],
        )
        .await;

        west.fail_over().await;
        west.configure(TOPIC, &[("retention.ms", "86400000")]).await;
        west.write(EVENTS, &["new"]).await;
        until(async || west.delete_records(EVENTS, 1).await).await;

        let findings = east.check_mirror(west, &[], true).await.findings;
        assert!(
            findings
                .iter()
                .any(|it| it.message.contains("shorter retention")),
            "{findings:?}"
        );

        east.reverse(west, 1, false).await;

        for _ in 0..4 {
            east.wait_for_offsets().await;
        }

        assert_eq!(
            east.read(EVENTS).await.values(),
            ["history", "shared", "new"]
        );

        east.configure(TOPIC, &[("retention.ms", "-1")]).await;
    });
}

#[test]
fn former_source_follows_a_longer_retention() {
    simulate(5, [ONE, ONE], async |east, west| {
        let findings = async || {
            east.wait_for_mirror(|it| {
                it.findings
                    .iter()
                    .any(|it| it.message.contains("keeps its"))
            })
            .await
        };

        mirror(east, west, &[("retention.ms", "86400000")], &["shared"]).await;
        west.fail_over().await;
        west.configure(TOPIC, &[("retention.ms", "-1")]).await;
        east.reverse(west, 1, false).await;
        east.wait_for_mirror(|mirror| mirror.metadata_age_ms >= 0)
            .await;

        // The former source reports this only if it has taken the limit in between.
        west.configure(TOPIC, &[("retention.ms", "86400000")]).await;
        findings().await;
    });
}

#[test]
fn former_source_fetches_nothing_before_it_has_the_longer_retention() {
    simulate(5, [THREE, ONE], async |east, west| {
        east.create_topic(TOPIC, 1, &[("retention.ms", "1")]).await;
        catch_up(east, west).await;
        west.fail_over().await;
        west.configure(TOPIC, &[("retention.ms", "-1")]).await;
        west.write(EVENTS, &["new"]).await;

        let findings = east.check_mirror(west, &[], true).await.findings;
        assert!(
            findings
                .iter()
                .any(|it| it.message.contains("keep more records")),
            "{findings:?}"
        );

        // The broker that has been registered longest coordinates, and cannot read the settings.
        for node in [2, 3] {
            east.kill(node);
            east.start(node).await;
        }

        east.place(EVENTS, &[2, 3]).await;
        east.set_reachable(1, west, false);
        east.reverse(west, 1, false).await;

        let waits = |problem: &String| problem.contains("longer retention");
        east.wait_for_topics(|topic| {
            topic
                .partitions
                .iter()
                .any(|it| it.problem.as_ref().is_some_and(waits))
        })
        .await;

        east.set_reachable(1, west, true);
        wait_for(
            async || east.read(EVENTS).await,
            |log| log.values() == ["new"],
        )
        .await;
    });
}

#[test]
fn check_says_that_a_topic_which_was_deleted_during_the_failover_is_copied_anew() {
    simulate(5, [ONE, ONE], async |east, west| {
        east.create_topic("deleted", 1, &[]).await;
        mirror(east, west, &[], &["shared"]).await;
        west.fail_over().await;
        west.delete_topic("deleted").await;
        east.reverse(west, 1, false).await;
        east.fail_over().await;

        let findings = west.check_mirror(east, &[], true).await.findings;
        let notes: Vec<_> = findings
            .iter()
            .filter(|it| it.message.contains("copied again"))
            .collect();
        assert!(
            notes.len() == 1 && notes[0].message.contains("are copied again: deleted"),
            "{findings:?}"
        );
    });
}

#[test]
fn check_names_the_aborted_transaction_and_a_recovery_keeps_to_its_plan() {
    simulate(6, [ONE, ONE], async |east, west| {
        mirror(east, west, &[], &["earlier"]).await;

        let mut producer = east.transactional_producer("bank", Versions::NEWEST).await;
        east.send_in_transaction(&mut producer, EVENTS, &["paid"])
            .await
            .unwrap();
        west.wait_for_copy(east, EVENTS).await;
        west.fail_over().await;
        east.end_transaction(&mut producer, true).await.unwrap();
        east.read_committed(EVENTS, 3).await;

        let plan = east
            .reverse(west, 1, false)
            .await
            .remove(0)
            .partitions
            .remove(0);

        assert_eq!((plan.mirrored_end, plan.aborted_from), (2, 1));

        let message = east
            .wait_for_failure(MirrorFailureCause::Diverged)
            .await
            .problem
            .unwrap();
        assert!(
            message.contains("transactions from offset 1 on"),
            "{message}"
        );
        assert!(east.try_to_recover_at(TOPIC, 0, 3).await.is_err());

        east.try_to_recover_at(TOPIC, 0, 2).await.unwrap();
        east.wait_for_copy(west, EVENTS).await;
    });
}
