//! Appends the tombstones that Apache Kafka needs to the partitions of `__consumer_offsets`: see [`StaleRecords`].

use std::io::Write;
use std::sync::Arc;

use anyhow::Context;
use bytes::Bytes;
use dohle_config::ServerConfig;
use dohle_group_coordinator::{RawRecord, StaleRecords};
use dohle_log::{LogDirectory, PartitionLog};
use dohle_protocol::record_batch::BatchBuilder;
use dohle_protocol::transactions::TransactionCheck;
use dohle_protocol::validation::ValidatedBatch;
use dohle_seams::live::LiveClock;
use dohle_seams::{Disk, WallClock as _};

use crate::internal_logs;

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
    let Some(broker_epoch) = directory.clean_broker_epoch() else {
        return Ok(());
    };

    for partition in directory
        .partitions()?
        .iter()
        .filter(|it| it.topic.as_str() == "__consumer_offsets")
    {
        let mut log = internal_logs::open(disk, config, directory, partition)?;
        let mut stale_records = StaleRecords::default();
        let note = |key: &Bytes, value: Option<&Bytes>| {
            stale_records.note(key, value);
            Ok(())
        };
        internal_logs::replay(&log.reader(), note)
            .with_context(|| format!("cannot read {partition}"))?;

        let repairs: Vec<_> = stale_records.repairs().collect();
        // A write that is interrupted must lead to a recovery.
        if !repairs.is_empty() {
            directory.forget_clean_shutdown()?;
        }

        for (group_id, repair) in &repairs {
            append(&mut log, repair).with_context(|| format!("cannot append to {partition}"))?;
            writeln!(
                out,
                "Removed the records of an earlier group {group_id} from {partition}."
            )?;
        }

        log.close()
            .with_context(|| format!("cannot close {partition}"))?;

        if !repairs.is_empty() {
            directory.mark_clean_shutdown(broker_epoch)?;
        }
    }

    Ok(())
}

/// Appends a repair as one batch, so that the group is never without its records.
fn append(log: &mut PartitionLog, repair: &[RawRecord]) -> anyhow::Result<()> {
    let mut batch = BatchBuilder::default();
    let now_ms = LiveClock.now_ms();
    for (key, value) in repair {
        batch.record(now_ms, Some(key), value.as_deref(), &[]);
    }

    let batch = ValidatedBatch::own(batch.build(), TransactionCheck::Nothing)?;
    let leader_epoch = log.reader().latest_epoch().unwrap_or_default();
    log.append_as_leader(&[&batch], leader_epoch, now_ms)
        .remove(0)?;

    Ok(())
}
