//! The metrics of mirrors. Leaders report sums for each topic, and the mirror coordinator reports the rest.

use std::time::Duration;

use dohle_protocol::messages::DescribeMirrorsResponse;
use dohle_protocol::messages::describe_mirrors_response::{
    DescribedMirror, DescribedPartition, DescribedTopic,
};
use dohle_protocol::mirrors::{CONTACT_AGE_MAX, MirrorSeverity, MirrorState};

use super::*;

/// Adds the metrics of mirrors, or nothing in a cluster without mirrors.
pub(super) fn mirrors(values: &mut Values, described: &DescribeMirrorsResponse) {
    if !described.mirrors.is_empty() {
        of_leader(values, &described.topics);
        of_coordinator(values, described);
    }
}

fn of_leader(values: &mut Values, topics: &[DescribedTopic]) {
    let mut failed = Vec::new();
    let mut stalled = Vec::new();
    let mut records = Vec::new();
    let mut times = Vec::new();
    for topic in topics
        .iter()
        .filter(|it| MirrorState::from_code(it.state).is_some_and(MirrorState::follows_source))
    {
        let led = || topic.partitions.iter().filter(|it| it.leader_epoch >= 0);
        if led().next().is_none() {
            continue;
        }

        failed.push((
            labels(topic),
            led().filter(|it| it.failure_cause != 0).count(),
        ));

        if topic.state == MirrorState::Mirroring.code() {
            let working = || led().filter(|it| it.failure_cause == 0);
            stalled.push((
                labels(topic),
                working().filter(|it| lag_records(it).is_none()).count(),
            ));

            records.extend(
                led()
                    .map(lag_records)
                    .sum::<Option<f64>>()
                    .map(|sum| (labels(topic), sum)),
            );

            times.extend(
                working()
                    .filter_map(|it| time(it.lag_ms))
                    .max()
                    .map(|max| (labels(topic), max)),
            );
        }
    }

    values.all(&MIRROR_FAILED, failed);
    values.all(&MIRROR_STALLED, stalled);
    values.all(&MIRROR_LAG, records);
    values.all(&MIRROR_LAG_SECONDS, times);
}

fn lag_records(partition: &DescribedPartition) -> Option<f64> {
    let is_known = partition.failure_cause == 0
        && partition.problem.is_none()
        && time(partition.contact_age_ms).is_some_and(|age| age <= CONTACT_AGE_MAX)
        && partition.source_end.min(partition.mirrored_end) >= 0;

    is_known.then(|| {
        (partition.source_end - partition.mirrored_end)
            .max(0)
            .number()
    })
}

fn of_coordinator(values: &mut Values, described: &DescribeMirrorsResponse) {
    let mut counts = Vec::new();
    let mut active = Vec::new();
    for mirror in described.mirrors.iter().filter(|it| it.is_coordinator) {
        let count = |state: MirrorState| {
            described
                .topics
                .iter()
                .filter(|it| it.state == state.code() && it.mirror_name == mirror.name)
                .count()
        };

        let states = [
            MirrorState::Mirroring,
            MirrorState::Paused,
            MirrorState::Stopping,
            MirrorState::Stopped,
        ];

        counts.extend(
            states.map(|state| ([mirror.name.clone(), state.name().to_owned()], count(state))),
        );

        // After a failover, the source is expected to be gone.
        if mirror.state == MirrorState::Mirroring.code() || count(MirrorState::Mirroring) > 0 {
            active.push(mirror);
        }
    }

    values.all(&MIRROR_TOPICS, counts);

    let mut by_mirror = |definition, value: fn(&DescribedMirror) -> Option<f64>| {
        values.by_label(
            definition,
            active
                .iter()
                .filter_map(|it| Some((it.name.as_str(), value(it)?))),
        );
    };

    by_mirror(&MIRROR_SOURCE_FAILING, |it| {
        Some(it.source_problem.is_some().number())
    });
    by_mirror(&MIRROR_OFFSETS_AGE, |it| {
        time(it.offsets_age_ms)
            .or(time(it.coordinating_ms))
            .map(Number::number)
    });

    by_mirror(&MIRROR_METADATA_AGE, |it| {
        time(it.metadata_age_ms)
            .or(time(it.coordinating_ms))
            .map(Number::number)
    });

    by_mirror(&MIRROR_ERRORS, |it| {
        Some(
            it.findings
                .iter()
                .filter(|it| it.severity == MirrorSeverity::Error.code())
                .count()
                .number(),
        )
    });

    let watched = described
        .topics
        .iter()
        .filter(|it| it.uncopied_records >= 0);
    values.all(
        &MIRROR_UNCOPIED,
        watched.map(|it| (labels(it), it.uncopied_records)),
    );
}

fn labels(topic: &DescribedTopic) -> [String; 2] {
    [topic.mirror_name.clone(), topic.name.clone()]
}

fn time(milliseconds: i64) -> Option<Duration> {
    u64::try_from(milliseconds).ok().map(Duration::from_millis)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn led() -> DescribedPartition {
        let mirrored_end = 7;
        let source_end = 10;
        DescribedPartition {
            leader_epoch: 1,
            mirrored_end,
            source_end,
            lag_ms: 2000,
            contact_age_ms: 0,
            ..Default::default()
        }
    }

    fn described(
        state: MirrorState,
        partitions: Vec<DescribedPartition>,
    ) -> DescribeMirrorsResponse {
        let state = state.code();
        DescribeMirrorsResponse {
            mirrors: vec![DescribedMirror {
                state,
                is_coordinator: true,
                coordinating_ms: 9000,
                ..Default::default()
            }],
            topics: vec![DescribedTopic {
                state,
                partitions,
                ..Default::default()
            }],
            ..Default::default()
        }
    }

    fn value(described: &DescribeMirrorsResponse, definition: &Definition) -> Option<f64> {
        let mut values = Values::default();
        mirrors(&mut values, described);

        match values
            .0
            .iter()
            .find(|it| it.definition.name == definition.name)?
            .samples
            .first()?
            .value
        {
            Value::Number(number) => Some(number),
            Value::Histogram { .. } => None,
        }
    }

    #[test]
    fn lag_in_records_is_missing_unless_all_led_partitions_know_it() {
        for (other, lag, stalled, failed) in [
            (led(), Some(6.0), 0.0, 0.0),
            (
                DescribedPartition {
                    failure_cause: 1,
                    ..Default::default()
                },
                Some(3.0),
                0.0,
                0.0,
            ),
            (
                DescribedPartition {
                    failure_cause: 1,
                    ..led()
                },
                None,
                0.0,
                1.0,
            ),
            (
                DescribedPartition {
                    leader_epoch: 1,
                    ..Default::default()
                },
                None,
                1.0,
                0.0,
            ),
            (
                DescribedPartition {
                    contact_age_ms: 31_000,
                    ..led()
                },
                None,
                1.0,
                0.0,
            ),
        ] {
            let described = described(MirrorState::Mirroring, vec![led(), other]);
            let found = [
                &MIRROR_LAG,
                &MIRROR_STALLED,
                &MIRROR_FAILED,
                &MIRROR_LAG_SECONDS,
            ]
            .map(|it| value(&described, it));

            assert_eq!(
                found,
                [lag, Some(stalled), Some(failed), Some(2.0)],
                "{described:?}"
            );
        }
    }

    #[test]
    fn offsets_that_were_never_copied_are_as_old_as_the_coordinator() {
        let mut described = described(MirrorState::Mirroring, Vec::new());
        assert_eq!(value(&described, &MIRROR_OFFSETS_AGE), Some(9.0));
        described.mirrors[0].offsets_age_ms = 1000;
        assert_eq!(value(&described, &MIRROR_OFFSETS_AGE), Some(1.0));
        described.mirrors[0].is_coordinator = false;
        assert_eq!(value(&described, &MIRROR_OFFSETS_AGE), None);
    }

    #[test]
    fn paused_or_stopped_mirror_needs_no_source() {
        for state in [MirrorState::Paused, MirrorState::Stopped] {
            for definition in [
                &MIRROR_SOURCE_FAILING,
                &MIRROR_OFFSETS_AGE,
                &MIRROR_STALLED,
                &MIRROR_LAG_SECONDS,
            ] {
                assert_eq!(
                    value(&described(state, vec![led()]), definition),
                    None,
                    "{}",
                    definition.name
                );
            }
        }
    }
}
