//! The metrics of partitions, topics and log directories.

use std::sync::Arc;

use dohle_log::LogReader;
use dohle_metadata::{Image, PartitionImage};
use dohle_model::BrokerId;
use dohle_replication::{HostedDirectory, Partition, ReplicaManager, TopicCount};

use super::*;

/// A partition as its leader sees it.
struct LeaderPartition {
    leader: BrokerId,
    is_preferred: bool,
    replicas: usize,
    in_sync: usize,
    min_in_sync: usize,
    is_reassigning: bool,
}

impl LeaderPartition {
    fn new(partition: &PartitionImage, min_insync_replicas: i32) -> Self {
        // While a partition is moved, its new replicas do not count until they are in sync.
        let replicas = partition.replicas.len() - partition.adding_replicas.len();
        Self {
            leader: partition.leader.unwrap_or(BrokerId(-1)),
            is_preferred: partition.leader.as_ref() == partition.replicas.first(),
            replicas,
            in_sync: partition.isr.len(),
            min_in_sync: usize::try_from(min_insync_replicas)
                .unwrap_or(0)
                .min(partition.replicas.len()),
            is_reassigning: !partition.adding_replicas.is_empty()
                || !partition.removing_replicas.is_empty(),
        }
    }

    fn is_under_replicated(&self) -> bool {
        self.in_sync < self.replicas
    }

    fn is_under_min_isr(&self) -> bool {
        self.in_sync < self.min_in_sync
    }

    fn is_at_min_isr(&self) -> bool {
        self.in_sync == self.min_in_sync
    }
}

/// Adds the metrics of partitions. Only an active controller changes an ISR. So unless the broker `has_controller`,
/// what rests on the ISRs is left out.
pub(super) fn partitions(
    values: &mut Values,
    image: &Image,
    replicas: &ReplicaManager,
    has_controller: bool,
) {
    let own = replicas.node_id();
    let mut led = Vec::new();
    let mut logs = Vec::new();
    let mut topics = Vec::new();
    for topic in image.topics() {
        let first_leader = topic
            .partitions()
            .find_map(|(_, partition)| partition.leader);
        if first_leader == Some(own) {
            topics.push((topic.name.to_string(), topic.partitions().count()));
        }

        let Some(hosted) = replicas.topic_by_id(topic.id) else {
            continue;
        };

        for partition in hosted.partitions() {
            let labels: Arc<[String]> =
                [topic.name.to_string(), partition.index().to_string()].into();
            logs.push((Arc::clone(&labels), Arc::clone(partition)));

            if let Some(placed) = topic
                .partition(partition.index())
                .filter(|placed| placed.leader == Some(own))
            {
                led.push((
                    labels,
                    LeaderPartition::new(placed, partition.config().min_insync_replicas),
                    Arc::clone(partition),
                ));
            }
        }
    }

    let count = |is_counted: fn(&LeaderPartition) -> bool| {
        led.iter()
            .filter(|(_, partition, _)| is_counted(partition))
            .count()
    };
    values.set(&LEADERS, led.len());
    values.set(&PARTITIONS, logs.len());

    if has_controller {
        values.set(
            &UNDER_REPLICATED,
            count(LeaderPartition::is_under_replicated),
        );
        values.set(&UNDER_MIN_ISR, count(LeaderPartition::is_under_min_isr));
        values.set(&AT_MIN_ISR, count(LeaderPartition::is_at_min_isr));
    }

    values.set(&REASSIGNING, count(|partition| partition.is_reassigning));

    let mut by_leader = |definition, value: fn(&LeaderPartition, &Partition) -> f64| {
        values.all(
            definition,
            led.iter()
                .map(|(labels, led, partition)| (Arc::clone(labels), value(led, partition))),
        );
    };

    if has_controller {
        by_leader(&PARTITION_UNDER_REPLICATED, |led, _| {
            led.is_under_replicated().number()
        });
        by_leader(&PARTITION_UNDER_MIN_ISR, |led, _| {
            led.is_under_min_isr().number()
        });

        by_leader(&PARTITION_AT_MIN_ISR, |led, _| led.is_at_min_isr().number());
        by_leader(&PARTITION_IN_SYNC, |led, _| led.in_sync.number());
        by_leader(&TOPIC_IN_SYNC, |led, _| led.in_sync.number());
        by_leader(&TOPIC_UNDER_REPLICATED, |led, _| {
            led.is_under_replicated().number()
        });
    }

    by_leader(&PARTITION_REPLICAS, |led, _| led.replicas.number());

    by_leader(&TOPIC_REPLICAS, |led, _| led.replicas.number());
    by_leader(&TOPIC_LEADER, |led, _| led.leader.0.number());
    by_leader(&TOPIC_LEADER_PREFERRED, |led, _| led.is_preferred.number());
    by_leader(&TOPIC_OFFSET, |_, partition| {
        partition.high_watermark().0.number()
    });

    by_leader(&TOPIC_OLDEST_OFFSET, |_, partition| {
        partition.reader().log_start_offset().0.number()
    });
    values.by_label(&TOPIC_PARTITIONS, topics);

    let mut by_log = |definition, value: fn(&LogReader) -> f64| {
        values.all(
            definition,
            logs.iter()
                .map(|(labels, partition)| (Arc::clone(labels), value(partition.reader()))),
        );
    };

    by_log(&LOG_SIZE, |log| log.size_bytes().number());
    by_log(&LOG_START, |log| log.log_start_offset().0.number());
    by_log(&LOG_END, |log| log.log_end_offset().0.number());
}

/// Adds what producers, consumers and followers have transferred.
pub(super) fn traffic(values: &mut Values, replicas: &ReplicaManager) {
    const COUNTERS: [(&Definition, TopicCount); 7] = [
        (&BYTES_IN, TopicCount::BytesIn),
        (&RECORDS_IN, TopicCount::RecordsIn),
        (&BYTES_OUT, TopicCount::BytesOut),
        (&PRODUCE_REQUESTS, TopicCount::ProduceRequests),
        (&FAILED_PRODUCE_REQUESTS, TopicCount::FailedProduceRequests),
        (&FETCH_REQUESTS, TopicCount::FetchRequests),
        (&FAILED_FETCH_REQUESTS, TopicCount::FailedFetchRequests),
    ];

    let (topics, sum) = replicas.traffic_totals();
    for (definition, count) in COUNTERS {
        let by_topic = topics
            .iter()
            .map(|(topic, totals)| (vec![topic.to_string()], totals.get(count)));
        values.all(
            definition,
            std::iter::once((Vec::new(), sum.get(count))).chain(by_topic),
        );
    }

    values.set(
        &REPLICATION_BYTES_IN,
        sum.get(TopicCount::ReplicationBytesIn),
    );
    values.set(
        &REPLICATION_BYTES_OUT,
        sum.get(TopicCount::ReplicationBytesOut),
    );
}

pub(super) fn directories(values: &mut Values, replicas: &ReplicaManager) {
    let opened = replicas
        .directories()
        .iter()
        .map(|it| (it.path().display().to_string(), it.failure().is_some()));
    let unopened = replicas
        .unopened_directories()
        .iter()
        .map(|it| (it.path.display().to_string(), true));
    let offline: Vec<_> = opened.chain(unopened).collect();
    values.set(
        &OFFLINE_DIRECTORIES,
        offline.iter().filter(|(_, is_offline)| *is_offline).count(),
    );

    values.by_label(&DIRECTORY_OFFLINE, offline);
    values.set(&CORDONED_DIRECTORIES, replicas.cordoned_directories().len());
    values.set(&DIRECTORY_MOVES_LAG, replicas.directory_moves_lag());

    let online = || {
        replicas
            .directories()
            .iter()
            .filter(|directory| directory.failure().is_none())
    };

    let path = |directory: &HostedDirectory| directory.path().display().to_string();
    values.by_label(
        &DIRECTORY_FREE,
        online().map(|it| (path(it), it.recent_space().usable_bytes)),
    );

    values.by_label(
        &DIRECTORY_FULL,
        online().map(|it| (path(it), it.is_almost_full())),
    );
    values.by_label(
        &DIRECTORY_TRUNCATED,
        online().map(|it| (path(it), it.set_aside_bytes())),
    );

    let check_age =
        |it: &Arc<HostedDirectory>| Some((path(it), replicas.unchecked_time(it)?.as_secs()));
    values.by_label(&DIRECTORY_CHECK_AGE, online().filter_map(check_age));

    let damage = replicas.damage();
    values.set(
        &DAMAGED_REPLICAS,
        damage
            .chunk_by(|a, b| a.topic_partition == b.topic_partition)
            .count(),
    );

    let lost = damage.iter().filter(|report| report.prospect.is_final());
    values.set(
        &LOST_OFFSETS,
        lost.map(|report| report.offsets.end.0.abs_diff(report.offsets.start.0))
            .sum::<u64>(),
    );

    values.set(&REPAIRED_SEGMENTS, replicas.repaired_segments());
    values.set(
        &CLOCK_LEAD,
        replicas.clock_lead().map_or(0, |lead| lead.as_secs()),
    );
    values.set(
        &CLOCK_LAG,
        replicas.clock_lag().map_or(0, |lag| lag.as_secs()),
    );

    let offline = replicas
        .partitions()
        .iter()
        .filter(|it| it.directory().failure().is_some() || it.restoring_epoch().is_some())
        .count();
    values.set(&OFFLINE_REPLICAS, offline);
}

pub(super) fn compaction(values: &mut Values, replicas: &ReplicaManager) {
    let figures = replicas.compaction_figures();
    values.set(&COMPACTION_RECOPIED, figures.recopy_percent);
    values.set(&COMPACTION_BUFFER, figures.buffer_percent);
    values.set(&COMPACTION_SECONDS, figures.seconds);
    values.set(&COMPACTION_DELAY, figures.delay_seconds);
    values.set(&COMPACTION_DIRTY, figures.dirty_percent);
    values.set(&COMPACTION_CHECKED, figures.since_last_check_ms);

    let path = |path: &std::path::Path| path.display().to_string();
    values.by_label(
        &UNCLEANABLE,
        figures
            .uncleanable
            .iter()
            .map(|(directory, count, _)| (path(directory), *count)),
    );

    values.by_label(
        &UNCLEANABLE_BYTES,
        figures
            .uncleanable
            .iter()
            .map(|(directory, _, bytes)| (path(directory), *bytes)),
    );
}
