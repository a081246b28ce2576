//! The topics under load. The value of each record begins with a number, which rises within its partition.

use std::time::Duration;

use anyhow::{Context, Result};
use dohle_integration_tests::observer::Observer;

use crate::audit::Behind;
use crate::clocks::JUMP_MAX;
use crate::cluster::Cluster;
use crate::now_ms;

/// The usual number of partitions, of which each node leads one.
pub(crate) const PARTITIONS: i32 = 4;

/// A topic that retention shortens.
pub(crate) struct Topic {
    pub(crate) name: &'static str,
    /// The topic that a client copies into this one, partition by partition, in transactions.
    pub(crate) original: Option<&'static str>,
    pub(crate) partitions: i32,
    /// No reader may be further behind, so this is longer than a fault and the recovery from it.
    pub(crate) retention: Duration,
    pub(crate) is_tiered: bool,
    pub(crate) is_mirrored: bool,
}

const USUAL: Topic = Topic {
    name: "",
    original: Some(PLAIN.name),
    partitions: PARTITIONS,
    retention: Duration::from_secs(120),
    is_tiered: false,
    is_mirrored: true,
};

/// Each record stays at least this long, even if the clock of its leader jumps ahead.
pub(crate) const KEPT: Duration = USUAL
    .retention
    .saturating_sub(Duration::from_secs(JUMP_MAX));

/// Kafka's `VerifiableProducer` writes it. Kafka's copier is up to two rounds behind in it.
pub(crate) const PLAIN: Topic = Topic {
    name: "plain",
    original: None,
    partitions: PARTITIONS,
    retention: Duration::from_secs(180),
    is_tiered: false,
    is_mirrored: true,
};
/// librdkafka writes it.
pub(crate) const TIERED: Topic = Topic {
    name: "tiered",
    original: None,
    is_tiered: true,
    ..USUAL
};
/// The output of Kafka's `TransactionalMessageCopier`.
pub(crate) const OF_KAFKA: Topic = Topic {
    name: "copies-of-kafka",
    is_tiered: true,
    ..USUAL
};
/// librdkafka writes it for the copier of franz-go, which knows only one partition.
pub(crate) const SINGLE: Topic = Topic {
    name: "single",
    original: None,
    partitions: 1,
    is_mirrored: false,
    ..USUAL
};
/// The output of that copier.
pub(crate) const OF_FRANZ_GO: Topic = Topic {
    name: "copies-of-franz-go",
    original: Some(SINGLE.name),
    ..SINGLE
};
/// The output of Kafka Streams.
pub(crate) const OF_STREAMS: Topic = Topic {
    name: "copies-of-streams",
    is_mirrored: false,
    ..USUAL
};

/// All of them, with each original before its copies.
pub(crate) const TOPICS: [Topic; 6] = [PLAIN, TIERED, SINGLE, OF_KAFKA, OF_FRANZ_GO, OF_STREAMS];

/// The compacted topic, which librdkafka writes.
pub(crate) const COMPACTED: &str = "compacted";
/// How long its tombstones stay. A node that is away misses some.
pub(crate) const DELETE_RETENTION: Duration = Duration::from_secs(5);

/// Most records of such a topic are only in the bucket.
pub(crate) const TIERING: [(&str, &str); 3] = [
    ("remote.storage.enable", "true"),
    ("local.retention.ms", "10000"),
    ("segment.ms", "10000"),
];

/// Creates all topics.
pub(crate) fn create(observer: &Observer) -> Result<()> {
    for topic in &TOPICS {
        let retention = topic.retention.as_millis().to_string();
        let mut settings = vec![("retention.ms", retention.as_str())];

        // Kafka Streams passes on the time of its input, by which its output would expire early.
        settings.extend(
            topic
                .original
                .map(|_| ("message.timestamp.type", "LogAppendTime")),
        );
        if topic.is_tiered {
            settings.extend(TIERING);
        }

        observer.create_topic(topic.name, topic.partitions, &settings)?;
    }

    let retention = DELETE_RETENTION.as_millis().to_string();
    let settings = [
        ("cleanup.policy", "compact"),
        ("segment.ms", "3000"),
        ("delete.retention.ms", &retention),
    ];
    observer.create_topic(COMPACTED, PARTITIONS, &settings)
}

/// A partition that still has records which should have expired, or that should have left the disks for the bucket.
pub(crate) fn overdue(cluster: &Cluster) -> Result<Behind> {
    /// A segment may span `log.roll.ms`, and a jump of the clock.
    const SEGMENT_SPAN_MAX: Duration = Duration::from_secs(20 + JUMP_MAX);

    for topic in &TOPICS {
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

        let expired_ms =
            now_ms() - i64::try_from((topic.retention + SEGMENT_SPAN_MAX).as_millis())?;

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

        if topic.is_tiered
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
