//! Compares the indexes of aborted transactions with the batches and markers.
//!
//! An entry that is missing shows aborted records to consumers, and one that is wrong hides others. Kafka's compaction
//! may remove the records of a transaction while its entry remains, and may put the entry into the index of another
//! segment.

use std::collections::BTreeMap;
use std::io;
use std::path::{Path, PathBuf};

use dohle_model::{Offset, ProducerId};
use dohle_protocol::record_batch::BatchHeader;
use dohle_protocol::transactions::TransactionMarker;
use dohle_seams::Disk;

use super::Finding;
use crate::producers;
use crate::segment::transaction_index::{AbortedTransaction, ENTRY_BYTES};

const REBUILT: &str = "consumers of committed records may see aborted ones, or miss others. Replace the file by an empty line \
                       (`echo >FILE`) while the node is shut down: the next start then rebuilds it";

/// An entry, or a transaction that needs one, by its producer and the offset of its marker.
type MarkerKey<T> = BTreeMap<(ProducerId, Offset), T>;

/// The transactions in the segments read so far.
#[derive(Clone, Default)]
pub(super) struct Transactions {
    /// The first offset of each open transaction.
    open: BTreeMap<ProducerId, Offset>,
    /// The aborted transactions with a marker in the current segment.
    aborted: Vec<AbortedTransaction>,
    /// Markers of aborted transactions whose records are unknown.
    without_records: MarkerKey<()>,
    /// Aborted transactions that the index of their segment lacks, and the path of that index.
    missing: MarkerKey<(AbortedTransaction, PathBuf)>,
    /// Entries without an aborted transaction in the same segment, and their place.
    surplus: MarkerKey<(AbortedTransaction, PathBuf, u64)>,
    /// Whether damaged batches may have begun or ended transactions.
    is_uncertain: bool,
}

impl Transactions {
    /// Begins with the transactions that are open at the start of the log, if a snapshot lists them.
    pub(super) fn new(disk: &dyn Disk, folder: &Path, start: Offset) -> Self {
        let snapshot = disk.read_to_end(&folder.join(format!("{:020}.snapshot", start.0)));
        let states = snapshot
            .ok()
            .and_then(|bytes| producers::snapshot::decode(&bytes))
            .unwrap_or_default();
        let open = states
            .open_transactions()
            .map(|(offset, producer)| (producer, offset))
            .collect();

        Self {
            open,
            ..Self::default()
        }
    }

    /// Notes a damaged place.
    pub(super) fn forget(&mut self) {
        self.is_uncertain = true;
    }

    /// Notes a valid batch, and its marker if it has one.
    pub(super) fn note(&mut self, header: &BatchHeader, marker: Option<TransactionMarker>) {
        if !header.is_transactional() {
            return;
        }

        let producer_id = ProducerId(header.producer_id);
        let offset = Offset(header.base_offset);

        if !header.is_control() {
            self.open.entry(producer_id).or_insert(offset);
            return;
        }

        let Some(marker) = marker else { return };

        match self.open.remove(&producer_id) {
            _ if marker.is_commit => {}
            None => {
                self.without_records.insert((producer_id, offset), ());
            }
            Some(first_offset) => {
                let last_stable_offset =
                    self.open.values().min().copied().unwrap_or(offset.plus(1));
                self.aborted.push(AbortedTransaction {
                    producer_id,
                    first_offset,
                    last_offset: offset,
                    last_stable_offset,
                });
            }
        }
    }

    /// Compares the index of the segment whose `.log` file is at `path` with the transactions that were aborted in it.
    pub(super) fn leave_segment(
        &mut self,
        disk: &dyn Disk,
        path: &Path,
        report: &mut dyn FnMut(Finding),
    ) -> io::Result<()> {
        let path = path.with_extension("txnindex");
        let bytes = match disk.read_to_end(&path) {
            Err(error) if error.kind() == io::ErrorKind::NotFound => Vec::new(),
            other => other?,
        };

        let mut expected: MarkerKey<AbortedTransaction> = self
            .aborted
            .drain(..)
            .map(|entry| ((entry.producer_id, entry.last_offset), entry))
            .collect();

        let mut last = None;
        for (at, entry) in bytes.chunks(ENTRY_BYTES).enumerate() {
            let position = (at * ENTRY_BYTES) as u64;
            let damaged = |problem: &str| Finding::new(&path, problem, REBUILT).at(position);

            if entry.len() < ENTRY_BYTES {
                report(damaged("the last entry is incomplete"));
                break;
            }

            let Ok(entry) = AbortedTransaction::decode(entry) else {
                report(damaged("the entry has an unknown version"));
                break;
            };

            if entry.first_offset > entry.last_offset
                || last.is_some_and(|last| last >= entry.last_offset)
            {
                report(damaged("the entries are not in order"));
                break;
            }

            last = Some(entry.last_offset);

            let key = (entry.producer_id, entry.last_offset);
            match expected.remove(&key) {
                Some(own) if !is_covered(&own, &entry) && !self.is_uncertain => {
                    report(
                        damaged("the entry does not match its transaction")
                            .starting_at(own.first_offset),
                    );
                }
                Some(_) => {}
                None => {
                    self.surplus.insert(key, (entry, path.clone(), position));
                }
            }
        }

        if !self.is_uncertain {
            self.missing.extend(
                expected
                    .into_iter()
                    .map(|(key, entry)| (key, (entry, path.clone()))),
            );
        }

        Ok(())
    }

    /// Reports what no index contains, and entries without a transaction unless the log `is_compacted`.
    pub(super) fn finish(mut self, is_compacted: bool, report: &mut dyn FnMut(Finding)) {
        for (key, (own, path)) in self.missing {
            match self.surplus.remove(&key) {
                Some((entry, ..)) if is_covered(&own, &entry) => {}
                _ => report(
                    Finding::new(path, "an aborted transaction has no entry", REBUILT)
                        .starting_at(own.first_offset),
                ),
            }
        }

        if is_compacted || self.is_uncertain {
            return;
        }

        for (key, (entry, path, position)) in self.surplus {
            if !self.without_records.contains_key(&key) {
                let finding =
                    Finding::new(path, "the entry belongs to no aborted transaction", REBUILT);
                report(finding.at(position).starting_at(entry.first_offset));
            }
        }
    }
}

/// Whether an entry hides all records of a transaction, and does not end a search too early. Compaction may have
/// removed the first records of it, or of another one that was open at the same time.
fn is_covered(own: &AbortedTransaction, entry: &AbortedTransaction) -> bool {
    entry.first_offset <= own.first_offset && entry.last_stable_offset <= own.last_stable_offset
}
