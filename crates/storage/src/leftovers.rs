//! Appends the tombstones that Apache Kafka needs to the partitions of `__consumer_offsets`: see [`StaleRecords`].

use std::collections::BTreeMap;
use std::io::Write;
use std::sync::Arc;

use anyhow::{Context, ensure};
use bytes::Bytes;
use dohle_config::{ServerConfig, TopicConfig};
use dohle_group_coordinator::{RawRecord, StaleRecords};
use dohle_log::{LogDirectory, LogReader, OpenFiles, OpenOptions, PartitionLog, Waiting};
use dohle_model::{Offset, TopicPartition};
use dohle_protocol::record_batch::{BatchBuilder, BatchHeader, records};
use dohle_protocol::transactions::TransactionCheck;
use dohle_protocol::validation::ValidatedBatch;
use dohle_seams::live::LiveClock;
use dohle_seams::{Disk, WallClock as _};

const READ_BYTES: usize = 4 * 1024 * 1024;

/// Repairs the partitions in a log directory that was closed cleanly, and names the groups.
///
/// # Errors
/// If a log cannot be read or written. After a failed write, the directory counts as not closed cleanly.
pub(crate) fn remove(
    disk: &Arc<dyn Disk>,
    config: &ServerConfig,
    directory: &LogDirectory,
    out: &mut dyn Write,
) -> anyhow::Result<()> {
    let Some(broker_epoch) = directory.clean_broker_epoch() else { return Ok(()) };
    for partition in directory.partitions()?.iter().filter(|it| it.topic.as_str() == "__consumer_offsets") {
        let mut log = open(disk, config, directory, partition).with_context(|| format!("cannot open {partition}"))?;
        let stale_records = find(&log.reader()).with_context(|| format!("cannot read {partition}"))?;
        let repairs: Vec<_> = stale_records.repairs().collect();
        // A write that is interrupted must lead to a recovery.
        if !repairs.is_empty() {
            directory.forget_clean_shutdown()?;
        }
        for (group_id, repair) in &repairs {
            append(&mut log, repair).with_context(|| format!("cannot append to {partition}"))?;
            writeln!(out, "Removed the records of an earlier group {group_id} from {partition}.")?;
        }
        log.close().with_context(|| format!("cannot close {partition}"))?;
        if !repairs.is_empty() {
            directory.mark_clean_shutdown(broker_epoch)?;
        }
    }
    Ok(())
}

fn open(
    disk: &Arc<dyn Disk>,
    config: &ServerConfig,
    directory: &LogDirectory,
    partition: &TopicPartition,
) -> anyhow::Result<PartitionLog> {
    let overrides = BTreeMap::from([("cleanup.policy".to_owned(), "compact".to_owned())]);
    Ok(PartitionLog::open(OpenOptions {
        disk: Arc::clone(disk),
        open_files: OpenFiles::of(&**disk),
        directory: directory.partition_path(partition),
        topic_partition: partition.clone(),
        topic_id: directory.partition_metadata(partition)?.context("partition.metadata is missing")?.topic_id,
        config: Arc::new(TopicConfig::resolve(&config.topic_defaults, &overrides)),
        recovery_point: directory.recovery_point(partition),
        log_start_offset: directory.log_start_offset(partition),
        cleaned_end: directory.cleaned_end(partition),
        clean_shutdown: true,
        producer_id_expiration_ms: i64::from(config.producer_id_expiration_ms),
        now_ms: LiveClock.now_ms(),
    })?)
}

fn find(log: &LogReader) -> anyhow::Result<StaleRecords> {
    let mut stale_records = StaleRecords::default();
    let mut next = log.log_start_offset();
    loop {
        let slice = log.read(next, READ_BYTES, log.log_end_offset(), true, Waiting::ForDisk)?;
        if slice.size_bytes == 0 {
            return Ok(stale_records);
        }
        let (start, mut bytes) = (next, Bytes::from(slice.file.read_region(slice.position, slice.size_bytes)?));
        while let Some(header) = BatchHeader::decode_complete(&bytes)? {
            let batch = bytes.split_to(header.size_bytes());
            next = Offset(header.last_offset() + 1);
            // Transactions contain only offsets.
            if !header.is_transactional() {
                for record in records(&batch)? {
                    stale_records.note(&record.key.unwrap_or_default(), record.value.as_ref());
                }
            }
        }
        ensure!(next > start, "there is no complete batch at offset {start}");
    }
}

/// One batch, so that the group is never without its records.
fn append(log: &mut PartitionLog, repair: &[RawRecord]) -> anyhow::Result<()> {
    let (mut batch, now_ms) = (BatchBuilder::default(), LiveClock.now_ms());
    for (key, value) in repair {
        batch.record(now_ms, Some(key), value.as_deref(), &[]);
    }
    let batch = ValidatedBatch::own(batch.build(), TransactionCheck::Nothing)?;
    let leader_epoch = log.reader().latest_epoch().unwrap_or_default();
    log.append_as_leader(&[&batch], leader_epoch, now_ms).remove(0)?;
    Ok(())
}
