//! What the clients of a journey have done and seen, and whether that adds up.

use std::collections::BTreeMap;
use std::sync::{Mutex, MutexGuard, PoisonError};
use std::time::{Duration, Instant};

use anyhow::{Result, bail, ensure};
use rdkafka::Offset;

use super::copier::COPIERS;
use crate::stage::same;

/// The number of partitions of the topics `orders` and `copies`.
pub(super) const PARTITIONS: usize = 4;

/// For each partition, records in the order of their offsets.
pub(super) type ByPartition = [Vec<Entry>; PARTITIONS];

/// A record.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct Entry {
    pub(super) offset: i64,
    pub(super) value: String,
}

/// The longest waits of clients.
#[derive(Debug, Clone, Copy, Default)]
pub(super) struct Pauses {
    /// From sending a record to its acknowledgement.
    pub(super) records: Duration,
    /// Between two changes of the metadata that a client could see.
    pub(super) metadata: Duration,
}

/// The state that the clients share with the test.
#[derive(Default)]
pub(super) struct Ledger {
    pub(super) is_producer_stopped: bool,
    pub(super) is_over: bool,
    /// Whether the copiers begin each transaction at once, with or without records.
    pub(super) is_hurried: bool,
    /// How many transactions each copier has committed.
    pub(super) commit_counts: [usize; COPIERS],
    pub(super) sent_count: usize,
    pub(super) acknowledged: ByPartition,
    /// What the consumer group has read.
    pub(super) orders: ByPartition,
    pub(super) copies: ByPartition,
    pub(super) abort_count: usize,
    /// How often the member of the consumer group has lost partitions.
    pub(super) revocation_count: usize,
    pub(super) last_metadata_change: Option<Instant>,
    pub(super) pauses: Pauses,
    /// What each copier is doing.
    pub(super) activities: BTreeMap<usize, &'static str>,
    /// Errors that a client has passed on to its application.
    pub(super) failures: Vec<String>,
}

impl Ledger {
    pub(super) fn of(shared: &Mutex<Self>) -> MutexGuard<'_, Self> {
        shared.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Fails if a client has failed.
    pub(super) fn check_clients(&self) -> Result<()> {
        if let Some(first) = self.failures.first() {
            bail!(
                "{} failures of clients, the first: {first}",
                self.failures.len()
            );
        }

        Ok(())
    }

    /// How far each partition has come, for messages.
    pub(super) fn progress(&self) -> String {
        let [acknowledged, orders, copies] =
            [&self.acknowledged, &self.orders, &self.copies].map(counts);
        let sent = self.sent_count;
        let aborts = self.abort_count;

        format!(
            "{sent} sent, {acknowledged:?} acknowledged, {orders:?} read, {copies:?} copied, {aborts} aborts, copiers: {:?}",
            self.activities
        )
    }

    /// Checks that the group has read each acknowledged record once at its offset, and one committed copy of it.
    pub(super) fn check_exactly_once(&self) -> Result<()> {
        ensure!(
            counts(&self.acknowledged).iter().sum::<usize>() == self.sent_count,
            "{}",
            self.progress()
        );

        let values = |entries: &[Entry]| {
            entries
                .iter()
                .map(|entry| entry.value.clone())
                .collect::<Vec<_>>()
        };

        for (partition, acknowledged) in self.acknowledged.iter().enumerate() {
            // If only the response for a later batch arrives, librdkafka acknowledges a record without an offset.
            let mut expected = acknowledged.clone();
            for (entry, read) in expected.iter_mut().zip(&self.orders[partition]) {
                if Offset::from_raw(entry.offset) == Offset::Invalid {
                    entry.offset = read.offset;
                }
            }

            same(
                &format!("orders-{partition}"),
                &expected,
                &self.orders[partition],
            )?;

            same(
                &format!("copies-{partition}"),
                &values(acknowledged),
                &values(&self.copies[partition]),
            )?;
        }

        Ok(())
    }
}

pub(super) fn counts(entries: &ByPartition) -> [usize; PARTITIONS] {
    entries.each_ref().map(Vec::len)
}
