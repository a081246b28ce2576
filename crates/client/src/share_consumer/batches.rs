//! Finds the acquired records in the batches of a response, which also hold records of other consumers.

use std::collections::VecDeque;

use bytes::Bytes;
use dohle_protocol::ErrorCode;
use dohle_protocol::messages::share_fetch_response::{AcquiredRecords, PartitionData};
use dohle_protocol::record_batch::{BatchHeader, crc_is_right, records};

use super::acknowledgements::OffsetRange;
use crate::errors::ClientError;
use crate::fetcher::{ConsumerRecord, CorruptBatch, PartitionName, known_epoch};

/// The content of a response for one partition. Acquired offsets after an error appear nowhere, and so are released
/// later.
#[derive(Debug, Default)]
pub(super) struct Unpacked {
    /// The records, each with its delivery count.
    pub(super) records: Vec<(ConsumerRecord, i16)>,
    /// The acquired offsets without a record.
    pub(super) gaps: Vec<OffsetRange>,
    /// The acquired offsets of a batch with a wrong checksum.
    pub(super) damaged: Vec<OffsetRange>,
    pub(super) error: Option<ClientError>,
}

/// The acquired offsets that have not been found yet, in ascending order.
struct Remaining(VecDeque<AcquiredRecords>);

impl Remaining {
    fn first(&self) -> Option<i64> {
        self.0.front().map(|range| range.first_offset)
    }

    /// Moves the offsets up to and including `last` to `taken`.
    fn take_through(&mut self, last: i64, taken: &mut Vec<OffsetRange>) {
        while let Some(range) = self
            .0
            .front_mut()
            .filter(|range| range.first_offset <= last)
        {
            taken.push(range.first_offset..=range.last_offset.min(last));

            if range.last_offset > last {
                range.first_offset = last + 1;
            } else {
                self.0.pop_front();
            }
        }
    }

    /// Removes the first offset if it is this one, and returns its delivery count.
    fn take_offset(&mut self, offset: i64) -> Option<i16> {
        let range = self
            .0
            .front_mut()
            .filter(|range| range.first_offset == offset)?;
        let delivery_count = range.delivery_count;

        if range.last_offset > offset {
            range.first_offset += 1;
        } else {
            self.0.pop_front();
        }

        Some(delivery_count)
    }
}

impl Unpacked {
    pub(super) fn of(partition: &PartitionName, data: PartitionData, checks_crcs: bool) -> Self {
        let mut acquired = data.acquired_records;
        acquired.sort_by_key(|range| range.first_offset);

        let mut unpacked = Self::default();
        let mut remaining = Remaining(acquired.into());
        if let Err(cause) = unpacked.add_batches(
            partition,
            data.records.unwrap_or_default(),
            &mut remaining,
            checks_crcs,
        ) {
            let offset = unpacked
                .damaged
                .first()
                .map(|offsets| *offsets.start())
                .or(remaining.first());

            let (topic, index) = partition;
            let offset = offset.unwrap_or_default();
            let rejected = unpacked.damaged.last().map_or_else(String::new, |last| {
                format!(
                    ". Its records from offset {offset} to {} are rejected",
                    last.end()
                )
            });
            let text = format!(
                "Record batch for partition {topic}-{index} at offset {offset} is invalid, cause: {cause}{rejected}"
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
        mut rest: Bytes,
        remaining: &mut Remaining,
        checks_crcs: bool,
    ) -> Result<(), CorruptBatch> {
        while !rest.is_empty()
            && let Some(first) = remaining.first()
        {
            // Brokers acquire records of whole batches only. Calling those of a cut one a gap would discard them.
            let header = BatchHeader::decode_complete(&rest)?;
            let header = header.ok_or(CorruptBatch::Truncated)?;
            let batch = rest.split_to(header.size_bytes());
            let is_intact = !checks_crcs || crc_is_right(&batch);
            if is_intact && (header.is_control() || header.last_offset() < first) {
                continue;
            }

            remaining.take_through(header.base_offset.saturating_sub(1), &mut self.gaps);

            if !is_intact {
                remaining.take_through(header.last_offset(), &mut self.damaged);
                return Err(CorruptBatch::Crc(header.crc));
            }

            for record in records(&batch)? {
                remaining.take_through(record.offset.saturating_sub(1), &mut self.gaps);

                let Some(delivery_count) = remaining.take_offset(record.offset) else {
                    continue;
                };

                let record = ConsumerRecord {
                    partition: partition.clone(),
                    offset: record.offset,
                    leader_epoch: known_epoch(header.partition_leader_epoch),
                    timestamp_ms: record.timestamp,
                    is_log_append_time: header.is_log_append_time(),
                    key: record.key,
                    value: record.value,
                    headers: record.headers,
                };

                self.records.push((record, delivery_count));
            }
        }

        remaining.take_through(i64::MAX, &mut self.gaps);
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use dohle_protocol::compression::Compression;
    use dohle_protocol::record_batch::BatchBuilder;

    use super::*;

    fn batch(base_offset: i64, count: usize) -> Vec<u8> {
        let mut builder = BatchBuilder::new(Compression::None);
        (0..count).for_each(|_| builder.record(7, None, Some(b"pay 100"), &[]));
        let mut bytes = builder.build().to_vec();
        bytes[..8].copy_from_slice(&base_offset.to_be_bytes());
        bytes
    }

    /// Returns the offsets and delivery counts of the records, too.
    fn unpack(
        batches: &[Vec<u8>],
        acquired: &[(i64, i64, i16)],
        checks_crcs: bool,
    ) -> (Vec<(i64, i16)>, Unpacked) {
        let range = |&(first_offset, last_offset, delivery_count)| AcquiredRecords {
            first_offset,
            last_offset,
            delivery_count,
        };
        let data = PartitionData {
            records: Some(batches.concat().into()),
            acquired_records: acquired.iter().map(range).collect(),
            ..Default::default()
        };
        let unpacked = Unpacked::of(&("t".to_owned(), 0), data, checks_crcs);

        (
            unpacked
                .records
                .iter()
                .map(|(record, count)| (record.offset, *count))
                .collect(),
            unpacked,
        )
    }

    #[test]
    fn only_acquired_records_are_returned_and_offsets_without_one_are_gaps() {
        let (records, unpacked) = unpack(
            &[batch(0, 4), batch(6, 2)],
            &[(3, 6, 1), (1, 1, 2), (8, 9, 1)],
            true,
        );
        assert_eq!(records, [(1, 2), (3, 1), (6, 1)]);
        assert_eq!(unpacked.gaps, [4..=5, 8..=9]);
        assert!(unpacked.error.is_none());
    }

    #[test]
    fn records_end_before_a_damaged_batch_whose_acquired_offsets_are_named() {
        let mut damaged = batch(1, 3);
        let digit = damaged.len() - 4;
        damaged[digit] = b'9';

        let batches = [batch(0, 1), damaged, batch(4, 1)];
        let (records, unpacked) = unpack(&batches, &[(0, 0, 1), (2, 4, 1)], true);
        assert_eq!(
            (records, unpacked.gaps, unpacked.damaged),
            (vec![(0, 1)], vec![], vec![2..=3])
        );
        assert!(
            unpacked
                .error
                .unwrap()
                .message()
                .contains("t-0 at offset 2 is invalid, cause: Record is corrupt")
        );
        assert_eq!(unpack(&batches, &[(0, 4, 1)], false).0.len(), 5);
    }

    #[test]
    fn acquired_records_of_a_cut_batch_are_an_error_and_no_gap() {
        let batches = [batch(0, 1), batch(1, 1)[..65].to_vec()];
        assert!(unpack(&batches, &[(0, 0, 1)], true).1.error.is_none());

        let (records, unpacked) = unpack(&batches, &[(0, 1, 1)], true);
        assert_eq!(
            (records.len(), unpacked.gaps.len(), unpacked.damaged.len()),
            (1, 0, 0)
        );
        assert!(
            unpacked
                .error
                .unwrap()
                .message()
                .contains("t-0 at offset 1 is invalid")
        );
    }
}
