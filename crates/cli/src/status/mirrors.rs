//! The section of the report about mirrors. `dohle mirror describe` has their details.

use dohle_client::admin::mirrors::{MirrorDescription, MirrorState, Mirrors};
use dohle_client::admin::{named, rounded_time};

use super::output::Output;
use super::text::amount;

/// The section about mirrors. It is empty without mirrors and read-only topics.
pub(super) fn section(mirrors: &Mirrors) -> String {
    let mut output = Output::default();
    output.table(
        ["MIRROR", "STATE", "TOPICS", "LAG", "BEHIND", "OFFSETS AGE"],
        mirrors.by_name.values().map(row),
    );

    if !mirrors.read_only_topics.is_empty() {
        let topics = named("topic", &Vec::from_iter(&mirrors.read_only_topics));
        output.line(format_args!("read-only for a cut-over: {topics}"));
    }

    output.into_section()
}

fn row(mirror: &MirrorDescription) -> [String; 6] {
    let mut topics = vec![mirror.topics.len().to_string()];
    for state in [
        MirrorState::Mirroring,
        MirrorState::Paused,
        MirrorState::Stopping,
        MirrorState::Stopped,
    ] {
        let count = mirror
            .topics
            .values()
            .filter(|it| it.state == Some(state) && it.state != mirror.state)
            .count();
        if count > 0 {
            topics.push(format!("{count} {}", state.name()));
        }
    }

    let lag = mirror.lag();
    let absent = || "-".to_owned();
    [
        mirror.name.clone(),
        if mirror.is_catching_up() {
            "catching up"
        } else {
            mirror.state_name()
        }
        .to_owned(),
        topics.join(", "),
        lag.map_or_else(absent, |lag| amount(lag.records, false)),
        lag.map_or_else(absent, |lag| amount(lag.time.map(rounded_time), false)),
        if mirror.is_active() {
            amount(mirror.offsets_age.map(rounded_time), false)
        } else {
            absent()
        },
    ]
}

#[cfg(test)]
pub(super) mod tests {
    use std::collections::BTreeMap;

    use dohle_client::admin::ClusterHealth;
    use dohle_client::admin::mirrors::MirrorFailureCause;
    use dohle_protocol::messages::DescribeMirrorsResponse;
    use dohle_protocol::messages::describe_mirrors_response::{
        DescribedFinding, DescribedMirror, DescribedPartition, DescribedTopic,
    };

    use super::*;
    use crate::status::report::report;
    use crate::status::report::tests::healthy;

    type Change = fn(&mut DescribedMirror, &mut DescribedTopic);

    /// A cluster with a mirror that is healthy before the change.
    pub(in crate::status) fn mirroring(change: Change) -> ClusterHealth {
        let name = "main".to_owned();
        let state = MirrorState::Mirroring.code();

        let led = |partition_index| DescribedPartition {
            partition_index,
            leader_epoch: 1,
            mirrored_end: 7,
            source_end: 10,
            lag_ms: 2000,
            contact_age_ms: 0,
            ..Default::default()
        };

        let mut topic = DescribedTopic {
            name: "orders".to_owned(),
            mirror_name: name.clone(),
            state,
            has_caught_up: true,
            partition_count: 2,
            partitions: vec![led(0), led(1)],
            ..Default::default()
        };

        let mut mirror = DescribedMirror {
            name,
            state,
            is_coordinator: true,
            offsets_age_ms: 4000,
            coordinating_ms: 600_000,
            ..Default::default()
        };

        change(&mut mirror, &mut topic);

        let response = DescribeMirrorsResponse {
            mirrors: vec![mirror],
            topics: vec![topic],
            ..Default::default()
        };

        ClusterHealth {
            mirrors: Mirrors::merge([response]),
            ..healthy()
        }
    }

    fn check(change: Change, problems: usize, expected: &str) {
        let (text, is_healthy) = report(&mirroring(change), &BTreeMap::new(), &[]);
        assert_eq!(
            (text.matches("\n- ").count(), is_healthy),
            (problems, problems == 0),
            "{text}"
        );
        assert!(
            Vec::from_iter(text.split_whitespace())
                .join(" ")
                .contains(expected),
            "{text}"
        );
    }

    #[test]
    fn values_are_unknown_without_their_leader_or_coordinator() {
        check(|_, _| (), 0, "main mirroring 1 6 2 s 4 s");
        check(
            |_, topic| topic.partitions.truncate(1),
            0,
            "main mirroring 1 unknown unknown 4 s",
        );

        check(
            |it, _| (it.is_coordinator, it.offsets_age_ms, it.coordinating_ms) = (false, -1, -1),
            0,
            "2 s unknown note: mirror main has a coordinator that has not answered",
        );

        check(
            |_, topic| topic.partitions[0].contact_age_ms = 31_000,
            1,
            "main mirroring 1 unknown",
        );
    }

    #[test]
    fn every_trouble_fails_the_command() {
        check(
            |it, _| it.offsets_age_ms = -1,
            1,
            "offsets of at least the last 10 min",
        );

        check(
            |it, _| it.offsets_age_ms = 360_000,
            1,
            "offsets of at least the last 6 min",
        );

        check(
            |it, _| it.coordinating_ms = 960_000,
            1,
            "and ACLs for at least 16 min",
        );

        check(
            |it, _| {
                it.findings.push(DescribedFinding {
                    severity: 3,
                    ..Default::default()
                })
            },
            1,
            "has an error",
        );

        check(
            |_, topic| topic.partitions[1].lag_ms = 360_000,
            1,
            "is 6 min behind in topic orders",
        );

        check(
            |_, topic| topic.state = MirrorState::Stopping.code(),
            1,
            "has not finished the stop of topic orders",
        );

        check(
            |_, it| (it.state, it.uncopied_records) = (MirrorState::Stopped.code(), 3),
            1,
            "up to 3 more records",
        );
    }

    #[test]
    fn each_cause_of_a_failure_has_its_remedy() {
        for cause in [MirrorFailureCause::Diverged, MirrorFailureCause::Overtaken] {
            check(
                |_, it| {
                    (
                        it.partitions[0].failure_cause,
                        it.partitions[1].failure_cause,
                    ) = (1, 2)
                },
                2,
                cause.remedy(),
            );
        }
    }

    fn lose_source(mirror: &mut DescribedMirror, topic: &mut DescribedTopic) {
        mirror.source_problem = Some("\u{1b}[2J".to_owned());
        mirror.offsets_age_ms = 360_000;
        topic.partitions[0].contact_age_ms = 360_000;
        topic.partitions[0].lag_ms = 360_000;
    }

    #[test]
    fn lost_source_is_one_problem_until_the_failover() {
        check(
            lose_source,
            1,
            "- mirror main cannot use its source: \\u{1b}[2J",
        );

        let fail_over: Change = |mirror, topic| {
            lose_source(mirror, topic);
            mirror.state = MirrorState::Stopped.code();
            topic.state = MirrorState::Stopped.code();
        };
        check(fail_over, 0, "main stopped 1 - - -");
    }

    #[test]
    fn first_copy_pause_and_recent_stop_are_no_problems() {
        let first_copy: Change = |mirror, topic| {
            mirror.offsets_age_ms = -1;
            topic.has_caught_up = false;
            topic.partitions[0].lag_ms = 600_000;
        };
        check(first_copy, 0, "main catching up 1 6 10 min unknown");

        check(
            |_, it| {
                it.state = MirrorState::Paused.code();
                it.partitions[0].contact_age_ms = 600_000;
            },
            0,
            "1 paused unknown",
        );

        check(
            |_, it| (it.state, it.changed_at_ms) = (MirrorState::Stopping.code(), 99_000),
            0,
            "1 stopping",
        );
    }
}
