//! Shows the files about producers: snapshots of their state, and the index of aborted transactions.

use std::io::Write;

use bytes::Buf;

use crate::tool::{Failure, Output};
use crate::{files, java};

const ABORTED_BYTES: usize = 34;
const PRODUCER_BYTES: usize = 46;
/// The version, the checksum and the number of producers.
const SNAPSHOT_HEADER_BYTES: usize = 10;

pub(super) fn dump_aborted(path: &str, out: &mut dyn Write) -> Result<(), Failure> {
    for mut entry in files::bytes(path)?.chunks_exact(ABORTED_BYTES) {
        write!(out, "version: {}", entry.get_i16())?;

        for name in [
            "producerId",
            "firstOffset",
            "lastOffset",
            "lastStableOffset",
        ] {
            write!(out, " {name}: {}", entry.get_i64())?;
        }

        writeln!(out)?;
    }

    Ok(())
}

pub(super) fn dump_snapshot(path: &str, output: &mut Output<'_>) -> Result<(), Failure> {
    let bytes = files::bytes(path)?;
    let mut rest = bytes.as_slice();
    if rest.len() < SNAPSHOT_HEADER_BYTES
        || rest.get_i16() != 1
        || rest.get_u32() != crc32c::crc32c(rest)
    {
        return Ok(writeln!(
            output.err,
            "Snapshot is corrupt: {path} has a wrong size, version or checksum"
        )?);
    }

    let out = &mut *output.out;
    for mut entry in bytes[SNAPSHOT_HEADER_BYTES..].chunks_exact(PRODUCER_BYTES) {
        write!(
            out,
            "producerId: {} producerEpoch: {}",
            entry.get_i64(),
            entry.get_i16()
        )?;

        let sequence = entry.get_i32();
        let offset = entry.get_i64();
        let delta = entry.get_i32();
        let time = entry.get_i64();
        write!(out, " coordinatorEpoch: {}", entry.get_i32())?;

        let open = java::optional(
            "OptionalLong",
            Some(entry.get_i64()).filter(|first| *first >= 0),
        );
        write!(out, " currentTxnFirstOffset: {open} lastTimestamp: {time}")?;

        if offset >= 0 {
            write!(
                out,
                " firstSequence: {} lastSequence: {sequence}",
                sequence.wrapping_sub(delta) & i32::MAX
            )?;
            write!(
                out,
                " lastOffset: {offset} offsetDelta: {delta} timestamp: {time}"
            )?;
        }

        writeln!(out)?;
    }

    Ok(())
}
