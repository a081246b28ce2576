//! The codec of `.snapshot` files, in Kafka's format: the state of a partition's producers at an offset.

use std::io::{self, IoSlice};
use std::sync::Arc;

use bytes::{Buf, BufMut, Bytes, BytesMut};
use dohle_model::{Offset, ProducerEpoch, ProducerId};
use dohle_seams::{DiskFile, OpenMode};

use crate::folder::Folder;
use crate::producers::state::{BatchMetadata, ProducerEntry, ProducerStates};

const VERSION: i16 = 1;
/// The position at which the data covered by the CRC starts.
const CRC_END: usize = 6;
const ENTRY_BYTES: usize = 46;

/// Writes a snapshot, and returns the file to be synced. `None` if it is there already: an existing file is only
/// replaced as a whole, because a compacted log does not have the batches to do without it.
pub(crate) fn write(
    folder: &Folder,
    offset: Offset,
    states: &ProducerStates,
) -> io::Result<Option<Arc<dyn DiskFile>>> {
    let path = folder.file(offset, "snapshot");
    let bytes = encode(states);

    match folder.disk.open(&path, OpenMode::CreateNew) {
        Ok(file) => {
            file.write_vectored_at(&[IoSlice::new(&bytes)], 0)?;
            Ok(Some(file))
        }
        Err(error) if error.kind() == io::ErrorKind::AlreadyExists => {
            if folder.disk.read_to_end(&path)? != bytes {
                folder.disk.replace_file(&path, &bytes)?;
            }
            Ok(None)
        }
        Err(error) => Err(error),
    }
}

/// Encodes a snapshot. The format stores only the last batch of each producer.
pub(crate) fn encode(states: &ProducerStates) -> Bytes {
    let entries = states.entries();
    let mut bytes = BytesMut::with_capacity(CRC_END + 4 + entries.len() * ENTRY_BYTES);
    bytes.put_i16(VERSION);
    bytes.put_u32(0);
    bytes.put_i32(i32::try_from(entries.len()).expect("producers fit in memory"));

    for (producer_id, entry) in entries {
        let last = entry.last();
        bytes.put_i64(producer_id.0);
        bytes.put_i16(entry.epoch.0);
        bytes.put_i32(last.map_or(-1, |batch| batch.last_sequence));
        bytes.put_i64(last.map_or(-1, |batch| batch.last_offset.0));
        bytes.put_i32(last.map_or(0, |batch| batch.offset_delta));
        bytes.put_i64(entry.last_timestamp);
        bytes.put_i32(entry.coordinator_epoch);
        bytes.put_i64(entry.transaction_start.map_or(-1, |start| start.0));
    }

    let crc = crc32c::crc32c(&bytes[CRC_END..]);
    bytes[2..CRC_END].copy_from_slice(&crc.to_be_bytes());
    bytes.freeze()
}

/// Decodes a snapshot. Returns `None` if it is damaged.
pub(crate) fn decode(mut bytes: &[u8]) -> Option<ProducerStates> {
    if bytes.len() < CRC_END + 4 || bytes.get_i16() != VERSION {
        return None;
    }
    if bytes.get_u32() != crc32c::crc32c(bytes) {
        return None;
    }

    let count = usize::try_from(bytes.get_i32()).ok()?;
    if bytes.len() != count.checked_mul(ENTRY_BYTES)? {
        return None;
    }

    let mut states = ProducerStates::default();
    for _ in 0..count {
        let producer_id = ProducerId(bytes.get_i64());
        let epoch = ProducerEpoch(bytes.get_i16());
        let last_sequence = bytes.get_i32();
        let last_offset = Offset(bytes.get_i64());
        let offset_delta = bytes.get_i32();
        let timestamp = bytes.get_i64();
        let mut entry = ProducerEntry::new(epoch, timestamp);
        entry.coordinator_epoch = bytes.get_i32();
        entry.transaction_start = Some(Offset(bytes.get_i64())).filter(|start| start.0 >= 0);

        if last_offset.0 >= 0 {
            entry.push(BatchMetadata {
                last_sequence,
                last_offset,
                offset_delta,
                timestamp,
            });
        }

        states.set(producer_id, Some(entry));
    }

    Some(states)
}

#[cfg(test)]
mod tests {
    use dohle_protocol::record_batch::{BatchBuilder, BatchHeader};

    use super::*;

    #[test]
    fn snapshots_are_read_back_and_damage_is_detected() {
        let mut states = ProducerStates::default();
        for (producer_id, builder) in [
            (7, BatchBuilder::default()),
            (8, BatchBuilder::default().transactional()),
        ] {
            let mut builder = builder.producer(producer_id, 1, 5);
            builder.record(3, None, Some(b"v"), &[]);

            let header = BatchHeader::decode(&builder.build()).unwrap();
            states.update(
                &BatchHeader {
                    base_offset: 40 + producer_id,
                    ..header
                },
                None,
            );
        }

        assert_eq!(states.first_open_transaction(), Some(Offset(48)));

        let bytes = encode(&states);
        assert_eq!(decode(&bytes), Some(states));

        for position in 0..bytes.len() {
            let mut damaged = bytes.to_vec();
            damaged[position] ^= 1;
            assert_eq!(decode(&damaged), None, "byte {position}");
        }
    }
}
