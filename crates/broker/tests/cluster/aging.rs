//! Gives a cluster the past that it has after years, before the faults of a scenario begin.
//!
//! Its disks first get offsets and epochs just below their limits, and logs with long gaps. Then one node is away for
//! three months, which is longer than every retention and expiry, while the others delete keys and end transactions.

use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use dohle_log::batch_headers;
use dohle_protocol::record_batch::{BatchBuilder, BatchHeader, records};
use dohle_protocol::record_filter::without_records;
use dohle_protocol::records::metadata::MetadataRecord;
use dohle_protocol::{Reader, Writer};
use dohle_quorum::{Change, FileStore, METADATA_FOLDER, MetadataLogStore};
use dohle_seams::Disk;
use dohle_seams::simulated::{SimulatedDisk, world};

use crate::ledger::{LEDGER, Ledger};
use crate::scenario::Scenario;
use crate::transactional::START_MS;
use crate::workload::TOPIC;
use crate::world::{Cluster, connect};

/// The end of the old logs. A few more records overflow both the index of the last segment and the lower 32 bits of an
/// offset.
pub(crate) const LOG_END: i64 = (4 << 32) - 30;
const LAST_SEGMENT: i64 = LOG_END + 15 - (1 << 31);
/// The base offset of each segment, and the offsets of its batches.
const SEGMENTS: [(i64, &[i64]); 4] = [
    (0, &[0, 2_000_000_000]),
    // A follower begins a segment at the first batch that the index cannot reach.
    (2_500_000_000, &[2_500_000_000, 3_000_000_000]),
    // A follower of an earlier release did not if the previous segment was full.
    (3_000_000_001, &[9_000_000_000]),
    (LAST_SEGMENT, &[LAST_SEGMENT, LOG_END - 1]),
];
/// Sequence numbers and producer epochs wrap around during a run. Leader and partition epochs cannot, neither in Kafka.
pub(crate) const FIRST_SEQUENCE: i32 = i32::MAX - 30;
const PRODUCER_EPOCH: i16 = i16::MAX - 20;
const PARTITION_EPOCHS: i32 = i32::MAX - 1000;
/// A mirror, a rebuild and a restore let the epochs jump, and refuse to if that leaves too little room.
const EPOCHS_BEFORE_JUMPS: i32 = 500_000_000;

const MONTH_MS: i64 = 30 * 24 * 3_600_000;
/// The simulated time in which the producers and the housekeeping of a month do their work.
const MONTHLY_WORK: Duration = Duration::from_millis(1500);

/// Lets the housekeeping notice within [`MONTHLY_WORK`] that time has passed.
pub(crate) const PROPERTIES: &str = "log.cleaner.backoff.ms=200\nlog.initial.task.delay.ms=0\n\
    log.retention.check.interval.ms=700\nproducer.id.expiration.check.interval.ms=400\n\
    offsets.retention.check.interval.ms=700\ntransaction.remove.expired.transaction.cleanup.interval.ms=700\n";
/// The metadata is aged in its log, so there must be no snapshot before.
pub(crate) const WITHOUT_SNAPSHOTS: &str = "metadata.log.max.record.bytes.between.snapshots=20971520\nmetadata.log.max.snapshot.interval.ms=3600000\n";

/// The offsets of the records in an old log.
pub(crate) fn old_offsets() -> impl Iterator<Item = i64> {
    SEGMENTS
        .into_iter()
        .flat_map(|(_, offsets)| offsets.iter().copied())
}

/// Ages a running cluster that has its topics. The node `absent` has just returned afterwards.
pub(crate) fn age(cluster: &mut Cluster, scenario: &Scenario, ledgers: &[Arc<Ledger>], absent: u8) {
    let nodes: Vec<u8> = (1..=scenario.nodes).collect();
    let network = Arc::clone(&cluster.network);
    let registering = ledgers.to_vec();
    cluster.run(async move {
        // This creates the topic of the group coordinator.
        let _ = connect(&network, 1)
            .await
            .unwrap()
            .find_coordinator("any")
            .await
            .unwrap();

        for ledger in registering {
            ledger.register().await;
        }
    });

    cluster.run_for(Duration::from_millis(200));

    for &node in &nodes {
        cluster.kill(node);
        cluster.reconfigure(node, &format!("\n{}", scenario.property_lines()));
    }

    let has_jumps = scenario.mirror.is_some() || !scenario.acts.is_empty();
    let epochs = if has_jumps {
        EPOCHS_BEFORE_JUMPS
    } else {
        PARTITION_EPOCHS
    };

    for &node in &nodes {
        let disk = Arc::clone(cluster.disk(node));
        age_logs(&disk, ledgers);
        if node <= scenario.controllers {
            cluster.run(async move { age_metadata(&disk, epochs) });
        }
    }

    let set_clocks = |cluster: &mut Cluster, ago_ms: i64| {
        nodes
            .iter()
            .for_each(|node| cluster.set_clock_error(*node, -ago_ms))
    };
    set_clocks(cluster, 3 * MONTH_MS);
    cluster.start(&nodes);

    for months_ago in [3, 2, 1] {
        set_clocks(cluster, months_ago * MONTH_MS);

        for ledger in ledgers {
            cluster.spawn(ledger.produce(months_ago * MONTH_MS));
        }

        cluster.wait_until("producers have their ids", |_| {
            ledgers.iter().all(|ledger| ledger.has_begun())
        });

        if cluster.is_alive(absent) {
            cluster.run_for(MONTHLY_WORK);
            cluster.wait_until("a transaction is open", |_| {
                ledgers.first().is_none_or(|it| it.is_about_to_abort())
            });
            cluster.kill(absent);
        }

        cluster.run_for(MONTHLY_WORK);
        ledgers.iter().for_each(|ledger| ledger.end());
        cluster.wait_until("the last transactions end", |_| {
            ledgers.iter().all(|ledger| ledger.has_ended())
        });
    }

    set_clocks(cluster, 0);
    cluster.set_round_trip(scenario.round_trip);
    cluster.start(&[absent]);
}

fn batch_at(offset: i64, key: &[u8], value: &[u8]) -> Bytes {
    let mut batch = BatchBuilder::default();
    batch.record(START_MS, Some(key), Some(value), &[]);

    let batch = batch.build();
    let prefix = BatchHeader::decode(&batch)
        .unwrap()
        .patched_prefix(offset, 0);
    [&prefix[..], &batch[prefix.len()..]].concat().into()
}

/// Replaces the logs with [`SEGMENTS`]. Of the internal topics, compaction has left only empty batches.
fn age_logs(disk: &SimulatedDisk, ledgers: &[Arc<Ledger>]) {
    for entry in disk.list(Path::new("/data")).unwrap() {
        let Some((topic @ (TOPIC | LEDGER | "__consumer_offsets" | "__transaction_state"), index)) =
            entry.name.rsplit_once('-')
        else {
            continue;
        };

        let ledger = if topic == LEDGER {
            ledgers.get(index.parse::<usize>().unwrap())
        } else {
            None
        };
        let batch = |offset: &i64| match ledger {
            Some(ledger) => {
                let (key, value) = ledger.old_record(*offset);
                batch_at(*offset, key.as_bytes(), value.as_bytes())
            }
            None if topic == TOPIC => batch_at(*offset, b"", offset.to_string().as_bytes()),
            None => without_records(&BatchHeader::decode(&batch_at(*offset, b"", b"")).unwrap()),
        };

        let folder = Path::new("/data").join(&entry.name);
        let mut stored = Vec::new();
        for file in disk
            .list(&folder)
            .unwrap()
            .iter()
            .filter(|file| file.name != "partition.metadata")
        {
            if file.name.ends_with(".log") {
                stored.extend(disk.read_to_end(&folder.join(&file.name)).unwrap());
            }
            disk.remove_file(&folder.join(&file.name)).unwrap();
        }

        for (base, offsets) in SEGMENTS {
            let mut batches: Vec<Bytes> = offsets.iter().map(batch).collect();

            if base == LAST_SEGMENT {
                batches.extend(aged_transactional_ids(stored.clone().into()));
            }

            disk.replace_file(&folder.join(format!("{base:020}.log")), &batches.concat())
                .unwrap();
        }
    }
}

/// Moves the records of `__transaction_state`, which is the only topic with any, to the end of the old log, and raises
/// their epochs.
fn aged_transactional_ids(mut stored: Bytes) -> Vec<Bytes> {
    /// The position of the epoch, which follows the version and the producer id.
    const EPOCH_AT: usize = 10;

    let sizes: Vec<usize> = batch_headers(&stored)
        .map(|header| header.size_bytes())
        .collect();
    let all = sizes
        .into_iter()
        .flat_map(|size| records(&stored.split_to(size)).unwrap());

    all.map(|record| {
        let mut value = record.value.unwrap().to_vec();
        value[EPOCH_AT..EPOCH_AT + 2].copy_from_slice(&PRODUCER_EPOCH.to_be_bytes());
        batch_at(LOG_END + record.offset, &record.key.unwrap(), &value)
    })
    .collect()
}

/// Lets all partitions begin with these leader and partition epochs.
fn age_metadata(disk: &Arc<SimulatedDisk>, epochs: i32) {
    /// The version of the frame, and the type and version of a PartitionRecord.
    const FRAME_START: [u8; 3] = [1, 3, 2];

    let offload = world(0, Arc::clone(disk)).offload;
    let store = FileStore::open(
        &**disk,
        offload,
        &Path::new("/data").join(METADATA_FOLDER).join("quorum"),
    )
    .unwrap();

    let mut change = Change {
        removed: Some(0..u64::MAX),
        ..Change::default()
    };
    let mut partitions = 0;
    for (index, entry) in (0..).zip(store.entries(0..u64::MAX, usize::MAX).unwrap()) {
        let mut aged = entry.to_vec();
        for at in (0..entry.len()).filter(|at| entry[*at..].starts_with(&FRAME_START)) {
            let decoded = MetadataRecord::decode_frame(&mut Reader::new(&entry.slice(at..)));
            let Ok(MetadataRecord::Partition(mut record)) = decoded else {
                continue;
            };

            record.leader_epoch = epochs;
            record.partition_epoch = epochs;

            let mut writer = Writer::new();
            MetadataRecord::Partition(record).encode_frame(&mut writer);

            let frame = writer.into_bytes();
            aged[at..at + frame.len()].copy_from_slice(&frame);
            partitions += 1;
        }

        change.appended.push((index, aged.into()));
    }

    assert!(partitions > 0, "the metadata log has no partitions");

    store.write(change).unwrap();
}
