//! Checks what is already stored in a log: the records of a batch, and whether bytes are a message of an older format.

use std::ops::ControlFlow;

use crate::record_batch::{BatchError, BatchHeader, walk};

/// The offset and the size, which precede a message of format 0 or 1.
const OLD_PREFIX_BYTES: usize = 12;
/// The fixed fields of format 0.
const OLD_MESSAGE_BYTES_MIN: i32 = 14;
/// The largest size that is accepted. It is far above the default of `message.max.bytes`, so that damaged sizes are
/// noticed early.
const OLD_MESSAGE_BYTES_MAX: i32 = 64 * 1024 * 1024;

/// Checks that a whole batch contains exactly the declared number of valid records, with ascending offsets up to the
/// last one in the header. Compaction may have removed some or all. Decompresses the records, but does not build them.
/// Does not check the CRC.
///
/// # Errors
/// The first problem.
pub fn check_records(batch: &[u8]) -> Result<(), BatchError> {
    let header = BatchHeader::decode(batch)?;
    if header.record_count == 0 && batch.len() == BatchHeader::SIZE_BYTES {
        return Ok(());
    }

    let mut next_delta = 0;
    let mut in_order = true;

    // The records are not kept, so their size does not matter.
    walk(&header, batch, usize::MAX, |outline| {
        in_order = (next_delta..=header.last_offset_delta).contains(&outline.offset_delta);
        next_delta = outline.offset_delta.saturating_add(1);

        if in_order {
            ControlFlow::Continue(())
        } else {
            ControlFlow::Break(())
        }
    })?;

    if in_order {
        Ok(())
    } else {
        Err(BatchError::Record(
            "the offsets of the records are not in order".to_owned(),
        ))
    }
}

/// Returns the size in bytes of a message in format 0 or 1, given its first bytes. `None` if it cannot be one.
#[must_use]
pub fn old_message_size(bytes: &[u8]) -> Option<usize> {
    let size = i32::from_be_bytes(*bytes.get(8..)?.first_chunk()?);
    let is_valid = (OLD_MESSAGE_BYTES_MIN..=OLD_MESSAGE_BYTES_MAX).contains(&size)
        && matches!(bytes.get(16)?, 0 | 1);
    is_valid.then(|| {
        usize::try_from(size)
            .ok()
            .map(|size| OLD_PREFIX_BYTES + size)
    })?
}

/// Whether a whole message in format 0 or 1 has the right CRC.
#[must_use]
pub fn is_old_message(message: &[u8]) -> bool {
    let Some((before, covered)) = message.split_at_checked(16) else {
        return false;
    };
    crc_fast::checksum(crc_fast::CrcAlgorithm::Crc32IsoHdlc, covered).to_be_bytes()[4..]
        == before[12..]
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::compression::Compression;
    use crate::record_batch::BatchBuilder;
    use crate::record_filter::without_records;

    #[test]
    fn records_must_match_their_header() {
        for codec in [Compression::None, Compression::Lz4, Compression::Zstd] {
            let mut builder = BatchBuilder::new(codec);
            for value in [&b"first"[..], b"second", b"third"] {
                builder.record(1000, None, Some(value), &[]);
            }

            let batch = builder.build();
            assert_eq!(check_records(&batch), Ok(()), "{codec:?}");
            assert_eq!(
                check_records(&without_records(&BatchHeader::decode(&batch).unwrap())),
                Ok(())
            );

            let mut fewer = batch.to_vec();
            // The last offset delta, and the number of records.
            fewer[26] = 1;
            assert!(
                matches!(check_records(&fewer), Err(BatchError::Record(_))),
                "{codec:?}: beyond the last offset"
            );

            fewer[60] = 2;
            assert!(
                matches!(check_records(&fewer), Err(BatchError::Record(_))),
                "{codec:?}: too many records"
            );
        }
    }
}
