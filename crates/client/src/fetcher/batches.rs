//! Turns the batches of a response into the records that a consumer may see.

use std::cmp::Reverse;
use std::collections::BTreeSet;

use dohle_protocol::ErrorCode;
use dohle_protocol::messages::fetch_response::{AbortedTransaction, PartitionData};
use dohle_protocol::record_batch::{BatchError, BatchHeader, crc_is_right, records};

use super::{ConsumerRecord, PartitionName, Position, known_epoch};
use crate::errors::ClientError;

/// Why a batch of a response cannot be read.
#[derive(Debug, thiserror::Error)]
pub(crate) enum CorruptBatch {
    #[error(transparent)]
    Undecodable(#[from] BatchError),
    #[error("Record is corrupt (stored crc = {0})")]
    Crc(u32),
    #[error("Record is corrupt (its batch claims to begin at offset {0})")]
    BaseOffset(i64),
    #[error(
        "Record is corrupt (the {size_bytes} bytes of the response hold no whole batch with it)"
    )]
    NoWholeBatch { size_bytes: usize },
    #[error("Record is corrupt (the response ends within its batch)")]
    Truncated,
}

/// The aborted transactions that a response lists for one partition.
pub(super) struct AbortedTransactions<'a> {
    /// The transactions that begin after the batches seen so far, the last one first.
    later: Vec<&'a AbortedTransaction>,
    /// The producers whose open transaction will be aborted.
    aborting: BTreeSet<i64>,
}

impl<'a> AbortedTransactions<'a> {
    pub(super) fn of(data: &'a PartitionData) -> Self {
        let mut later: Vec<&AbortedTransaction> =
            data.aborted_transactions.iter().flatten().collect();
        later.sort_by_key(|transaction| Reverse(transaction.first_offset));
        Self {
            later,
            aborting: BTreeSet::new(),
        }
    }

    /// Whether a batch holds aborted records. Must be called for all batches of the response in order, also for the
    /// markers.
    pub(super) fn includes(&mut self, header: &BatchHeader) -> bool {
        while let Some(transaction) = self
            .later
            .pop_if(|transaction| transaction.first_offset <= header.last_offset())
        {
            self.aborting.insert(transaction.producer_id);
        }

        if header.is_control() {
            self.aborting.remove(&header.producer_id);
        }

        header.is_transactional() && self.aborting.contains(&header.producer_id)
    }
}

/// The content of a response for one partition.
pub(super) struct Unpacked {
    /// The records, without those of aborted transactions.
    pub(super) records: Vec<ConsumerRecord>,
    /// The position after the last batch that is whole and intact.
    pub(super) next: Position,
    /// The reason why the partition cannot be read from there on.
    pub(super) error: Option<ClientError>,
}

impl Unpacked {
    /// Takes the records from a position on.
    pub(super) fn of(
        partition: &PartitionName,
        data: &PartitionData,
        position: Position,
        checks_crcs: bool,
    ) -> Self {
        let error = ClientError::check_topic(data.error_code, &partition.0).err();
        let mut unpacked = Self {
            records: Vec::new(),
            next: position,
            error,
        };

        if unpacked.error.is_none()
            && let Err(cause) = unpacked.add_batches(partition, data, checks_crcs)
        {
            let (topic, index) = partition;
            let offset = unpacked.next.offset;
            let text = format!(
                "Record batch for partition {topic}-{index} at offset {offset} is invalid, cause: {cause}"
            );
            unpacked.error = Some(ClientError::refused(
                ErrorCode::CorruptMessage.code(),
                Some(&text),
            ));
        }

        unpacked
    }

    fn add_batches(
        &mut self,
        partition: &PartitionName,
        data: &PartitionData,
        checks_crcs: bool,
    ) -> Result<(), CorruptBatch> {
        let mut aborted = AbortedTransactions::of(data);
        let mut rest = data.records.clone().unwrap_or_default();
        let first_offset = self.next.offset;
        let size_bytes = rest.len();

        // A response may end within a batch. The next one begins with it.
        while let Some(header) = BatchHeader::decode_complete(&rest)? {
            // The checksum covers neither the length nor the base offset.
            if self.next.offset > first_offset && header.base_offset < self.next.offset {
                return Err(CorruptBatch::BaseOffset(header.base_offset));
            }

            let batch = rest.split_to(header.size_bytes());
            if checks_crcs && !crc_is_right(&batch) {
                return Err(CorruptBatch::Crc(header.crc));
            }

            let leader_epoch = known_epoch(header.partition_leader_epoch);

            if !aborted.includes(&header) && !header.is_control() {
                for record in records(&batch)? {
                    if record.offset >= self.next.offset {
                        self.records.push(ConsumerRecord {
                            partition: partition.clone(),
                            offset: record.offset,
                            leader_epoch,
                            timestamp_ms: record.timestamp,
                            is_log_append_time: header.is_log_append_time(),
                            key: record.key,
                            value: record.value,
                            headers: record.headers,
                        });
                    }
                }
            }

            if header.last_offset() >= self.next.offset {
                self.next = Position {
                    offset: header.last_offset() + 1,
                    leader_epoch,
                };
            }
        }

        // Brokers send the first batch in full or not at all (KIP-74), so every later response would be the same.
        if size_bytes > 0 && self.next.offset == first_offset {
            return Err(CorruptBatch::NoWholeBatch { size_bytes });
        }

        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use dohle_protocol::compression::Compression;
    use dohle_protocol::record_batch::BatchBuilder;

    use super::*;

    fn batch(producer: i64, base_offset: i64, values: &[&str]) -> Vec<u8> {
        let mut builder = BatchBuilder::new(Compression::None)
            .producer(producer, 0, 0)
            .transactional();
        values
            .iter()
            .for_each(|value| builder.record(7, None, Some(value.as_bytes()), &[]));

        let mut bytes = builder.build().to_vec();
        bytes[..8].copy_from_slice(&base_offset.to_be_bytes());
        bytes
    }

    #[test]
    fn records_of_aborted_transactions_and_cut_batches_are_left_out() {
        let mut bytes = [
            batch(1, 0, &["a", "b"]),
            batch(2, 2, &["c"]),
            batch(1, 3, &["d"]),
        ]
        .concat();

        bytes.extend(&batch(2, 4, &["e"])[..65]);

        let data = PartitionData {
            records: Some(bytes.into()),
            aborted_transactions: Some(vec![AbortedTransaction {
                producer_id: 2,
                first_offset: 2,
            }]),
            ..Default::default()
        };

        let Unpacked { records, next, .. } =
            Unpacked::of(&("t".to_owned(), 0), &data, 1.into(), true);
        let values: Vec<_> = records
            .iter()
            .map(|record| (record.offset, record.value.as_deref().unwrap()))
            .collect();
        assert_eq!(
            (values, next.offset),
            (vec![(1, &b"b"[..]), (3, &b"d"[..])], 4)
        );
    }

    #[test]
    fn damage_that_the_checksum_does_not_cover_is_an_error() {
        let error = |bytes: &[Vec<u8>], offset: i64| {
            let data = PartitionData {
                records: Some(bytes.concat().into()),
                ..Default::default()
            };

            Unpacked::of(&("t".to_owned(), 0), &data, offset.into(), true)
                .error
                .map(|error| error.message())
        };

        let mut too_long = batch(1, 1, &["b"]);
        too_long[9] = 1;
        assert_eq!(
            error(&[batch(1, 0, &["a"]), too_long.clone()], 0),
            None,
            "the response may have been cut"
        );
        assert!(
            error(&[too_long], 1)
                .unwrap()
                .contains("t-0 at offset 1 is invalid")
        );
        assert!(
            error(&[batch(1, 7, &["a"]), batch(1, 0, &["b"])], 7)
                .unwrap()
                .contains("begin at offset 0")
        );
        assert_eq!(error(&[], 1), None);
    }

    #[test]
    fn records_end_before_a_damaged_batch() {
        let mut damaged = batch(1, 1, &["pay 200"]);
        let digit = damaged.len() - 4;
        damaged[digit] = b'9';

        let bytes = [batch(1, 0, &["a"]), damaged, batch(1, 2, &["c"])].concat();
        let data = PartitionData {
            records: Some(bytes.into()),
            ..Default::default()
        };
        let Unpacked {
            records,
            next,
            error,
        } = Unpacked::of(&("t".to_owned(), 0), &data, 0.into(), true);
        assert_eq!((records.len(), next.offset), (1, 1));
        assert!(
            error
                .unwrap()
                .message()
                .contains("t-0 at offset 1 is invalid, cause: Record is corrupt")
        );
        assert_eq!(
            Unpacked::of(&("t".to_owned(), 0), &data, 0.into(), false)
                .records
                .len(),
            3
        );
    }
}
