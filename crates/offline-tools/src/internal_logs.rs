//! Reads the partitions of the coordinators' topics while their node is stopped.

use std::collections::BTreeMap;
use std::sync::Arc;

use anyhow::{Context, ensure};
use bytes::Bytes;
use dohle_config::{ServerConfig, TopicConfig};
use dohle_log::{LogDirectory, LogReader, OpenFiles, OpenOptions, PartitionLog, Waiting};
use dohle_model::{Offset, TopicPartition};
use dohle_protocol::record_batch::{BatchHeader, records};
use dohle_seams::live::LiveClock;
use dohle_seams::{Disk, WallClock as _};

const READ_BYTES: usize = 4 * 1024 * 1024;

/// Opens a log in a directory that was closed cleanly. Gaps between its offsets are accepted, as in a compacted log.
pub(crate) fn open(
    disk: &Arc<dyn Disk>,
    config: &ServerConfig,
    directory: &LogDirectory,
    partition: &TopicPartition,
) -> anyhow::Result<PartitionLog> {
    let overrides = BTreeMap::from([("cleanup.policy".to_owned(), "compact".to_owned())]);
    let metadata = directory.partition_metadata(partition)?;
    let opened = PartitionLog::open(OpenOptions {
        disk: Arc::clone(disk),
        open_files: OpenFiles::of(&**disk),
        directory: directory.partition_path(partition),
        topic_partition: partition.clone(),
        topic_id: metadata
            .with_context(|| format!("partition.metadata of {partition} is missing"))?
            .topic_id,
        config: Arc::new(TopicConfig::resolve(&config.topic_defaults, &overrides)),
        recovery_point: directory.recovery_point(partition),
        log_start_offset: directory.log_start_offset(partition),
        cleaned_end: directory.cleaned_end(partition),
        clean_shutdown: true,
        producer_id_expiration_ms: i64::from(config.producer_id_expiration_ms),
        has_current_segments: false,
        has_other_replicas: false,
        leader_epoch: None,
        producer_budget: None,
        now_ms: LiveClock.now_ms(),
    });

    opened.with_context(|| format!("cannot open {partition}"))
}

/// Passes the key and the value of each record to `visit`, in order. Records of transactions are left out: they contain
/// only offsets.
pub(crate) fn replay(
    log: &LogReader,
    mut visit: impl FnMut(&Bytes, Option<&Bytes>) -> anyhow::Result<()>,
) -> anyhow::Result<()> {
    let mut next = log.log_start_offset();
    loop {
        let slice = log.read(
            next,
            READ_BYTES,
            log.log_end_offset(),
            true,
            Waiting::ForDisk,
        )?;

        if slice.size_bytes == 0 {
            return Ok(());
        }

        let start = next;
        let mut bytes = Bytes::from(slice.file.read_region(slice.position, slice.size_bytes)?);
        while let Some(header) = BatchHeader::decode_complete(&bytes)? {
            let batch = bytes.split_to(header.size_bytes());
            next = Offset(header.last_offset() + 1);

            if !header.is_transactional() {
                for record in records(&batch)? {
                    visit(&record.key.unwrap_or_default(), record.value.as_ref())?;
                }
            }
        }

        ensure!(next > start, "there is no complete batch at offset {start}");
    }
}
