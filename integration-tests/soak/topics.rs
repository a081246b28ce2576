//! The topics under load.

use std::time::Duration;

use anyhow::{Context, Result};
use dohle_integration_tests::harness::Behind;
use dohle_integration_tests::harness::clocks::JUMP_MAX;
use dohle_integration_tests::harness::cluster::Cluster;
use dohle_integration_tests::harness::record::Moment;
use dohle_integration_tests::harness::topic::{Cleanup, Topic};

/// The usual number of partitions, of which each node leads one.
const PARTITIONS: i32 = 4;
/// No reader may be further behind, so this is longer than a fault and the recovery from it.
const RETENTION: Duration = Duration::from_secs(120);
/// Each record stays at least this long, even if the clock of its leader jumps ahead.
pub(crate) const KEPT: Duration = RETENTION.saturating_sub(Duration::from_secs(JUMP_MAX));

/// Most records of such a topic are only in the bucket.
pub(crate) const TIERING: &[(&str, &str)] = &[
    ("remote.storage.enable", "true"),
    ("local.retention.ms", "10000"),
    ("segment.ms", "10000"),
];

/// Kafka's `VerifiableProducer` writes it. Kafka's copier is up to two rounds behind in it.
pub(crate) const PLAIN: Topic = Topic {
    cleanup: Cleanup::Delete(Duration::from_secs(180)),
    is_mirrored: true,
    ..Topic::new("plain", PARTITIONS)
};
/// librdkafka writes it.
pub(crate) const TIERED: Topic = Topic {
    cleanup: Cleanup::Delete(RETENTION),
    is_mirrored: true,
    settings: TIERING,
    ..Topic::new("tiered", PARTITIONS)
};
/// The output of Kafka's `TransactionalMessageCopier`.
pub(crate) const OF_KAFKA: Topic = Topic {
    name: "copies-of-kafka",
    original: Some(PLAIN.name),
    ..TIERED
};
/// librdkafka writes it for the copier of franz-go, which knows only one partition.
pub(crate) const SINGLE: Topic = Topic {
    cleanup: Cleanup::Delete(RETENTION),
    ..Topic::new("single", 1)
};
/// The output of that copier.
pub(crate) const OF_FRANZ_GO: Topic = Topic {
    name: "copies-of-franz-go",
    original: Some(SINGLE.name),
    ..SINGLE
};
/// The output of Kafka Streams.
pub(crate) const OF_STREAMS: Topic = Topic {
    cleanup: Cleanup::Delete(RETENTION),
    original: Some(PLAIN.name),
    is_counted: true,
    ..Topic::new("copies-of-streams", PARTITIONS)
};
/// librdkafka writes it. A node that is away misses some of its tombstones.
pub(crate) const COMPACTED: Topic = Topic {
    cleanup: Cleanup::Compact(Duration::from_secs(5)),
    settings: &[("segment.ms", "3000")],
    ..Topic::new("compacted", PARTITIONS)
};

/// All of them.
pub(crate) const TOPICS: [Topic; 7] = [
    PLAIN,
    TIERED,
    SINGLE,
    OF_KAFKA,
    OF_FRANZ_GO,
    OF_STREAMS,
    COMPACTED,
];

/// A partition that still has records which should have expired, or that should have left the disks for the bucket.
pub(crate) fn overdue(cluster: &Cluster) -> Result<Behind> {
    /// A segment may span `log.roll.ms`, and a jump of the clock.
    const SEGMENT_SPAN_MAX: Duration = Duration::from_secs(20 + JUMP_MAX);

    for topic in &TOPICS {
        let Cleanup::Delete(retention) = topic.cleanup else {
            continue;
        };

        let offsets = |time: &str| -> Result<Vec<i64>> {
            let lines = cluster.tool(&format!(
                "kafka-get-offsets --topic {} --time {time}",
                topic.name
            ))?;
            let offset = |line: &str| line.rsplit(':').next()?.parse().ok();

            lines
                .lines()
                .map(|line| offset(line).with_context(|| format!("no offset in {line}")))
                .collect()
        };

        let expired_ms = Moment::now().timestamp_ms()
            - i64::try_from((retention + SEGMENT_SPAN_MAX).as_millis())?;

        // The start is read last, because it may move meanwhile.
        let young = offsets(&expired_ms.to_string())?;
        let earliest = offsets("earliest")?;
        if young
            .iter()
            .zip(&earliest)
            .any(|(young, start)| young > start)
        {
            return Ok(Some(format!(
                "{} starts at {earliest:?}, but should at {young:?}",
                topic.name
            )));
        }

        if topic.settings == TIERING
            && offsets("earliest-local")?
                .iter()
                .zip(&earliest)
                .any(|(local, start)| local <= start)
        {
            return Ok(Some(format!(
                "a partition of {} has no records that are only in the bucket",
                topic.name
            )));
        }
    }

    Ok(None)
}
