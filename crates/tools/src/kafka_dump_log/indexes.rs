//! Shows the offset and time indexes, and compares them with their segment.

use std::io::Write;
use std::path::Path;

use bytes::Buf;
use dohle_protocol::record_batch::BatchHeader;

use super::{Findings, base_offset};
use crate::files;
use crate::options::Options;
use crate::segment_file::SegmentFile;
use crate::tool::Failure;

#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Depth {
    Sanity,
    Comparison,
    Entries,
}

impl Depth {
    pub(super) fn of(options: &Options) -> Self {
        match (
            options.has("index-sanity-check"),
            options.has("verify-index-only"),
        ) {
            (true, _) => Self::Sanity,
            (_, true) => Self::Comparison,
            _ => Self::Entries,
        }
    }
}

struct Index {
    /// Each offset with its position or time.
    entries: Vec<(i64, i64)>,
    is_sane: bool,
}

impl Index {
    fn of_offsets(path: &str) -> Result<Self, Failure> {
        Self::read(path, 8, |mut entry| {
            (entry.get_i32(), entry.get_u32().into())
        })
    }

    fn of_times(path: &str) -> Result<Self, Failure> {
        Self::read(path, 12, |mut entry| {
            let timestamp = entry.get_i64();
            (entry.get_i32(), timestamp)
        })
    }

    fn read(
        path: &str,
        entry_bytes: usize,
        decode: fn(&[u8]) -> (i32, i64),
    ) -> Result<Self, Failure> {
        let base = base_offset(path)?;
        let bytes = files::bytes(path)?;

        // Kafka fills the index of the active segment with zeros.
        let used = bytes
            .chunks_exact(entry_bytes)
            .map(decode)
            .enumerate()
            .take_while(|(at, entry)| *at == 0 || entry.0 != 0);
        let entries: Vec<_> = used
            .map(|(_, (relative, value))| (base.wrapping_add(relative.into()), value))
            .collect();
        let is_sane = bytes.len() % entry_bytes == 0
            && entries
                .last()
                .is_none_or(|last| last.0 >= base && last.1 >= entries[0].1);
        Ok(Self { entries, is_sane })
    }

    fn check(&self, path: &str, out: &mut dyn Write) -> Result<(), Failure> {
        if !self.is_sane {
            return Err(Failure::Unreadable(format!(
                "Corrupt index found: {path} ends with an incomplete or misplaced entry. Delete it while the broker is shut down."
            )));
        }

        Ok(writeln!(out, "{path} passed sanity check.")?)
    }
}

fn sibling(path: &str, extension: &str) -> String {
    Path::new(path)
        .with_extension(extension)
        .display()
        .to_string()
}

pub(super) fn dump_offsets(
    path: &str,
    depth: Depth,
    findings: &mut Findings,
    out: &mut dyn Write,
) -> Result<(), Failure> {
    let index = Index::of_offsets(path)?;
    let mut segment = SegmentFile::open(&sibling(path, "log"))?;

    if index.entries.is_empty() {
        return Ok(writeln!(out, "{path} is empty.")?);
    }
    if depth == Depth::Sanity {
        return index.check(path, out);
    }

    for (offset, position) in index.entries {
        segment.position = position.unsigned_abs();

        let found = segment
            .next_batch()?
            .map_or(-1, |(header, _)| header.last_offset());
        if found != offset {
            findings.add(
                "Mismatches in :",
                path,
                format!("  Index offset: {offset}, log offset: {found}"),
            );
        }

        if depth == Depth::Entries {
            writeln!(out, "offset: {offset} position: {position}")?;
        }
    }

    Ok(())
}

pub(super) fn dump_times(
    path: &str,
    depth: Depth,
    findings: &mut Findings,
    out: &mut dyn Write,
) -> Result<(), Failure> {
    let index = Index::of_times(path)?;
    let mut segment = SegmentFile::open(&sibling(path, "log"))?;

    if depth == Depth::Sanity {
        return index.check(path, out);
    }

    let offsets = Index::of_offsets(&sibling(path, "index"))?;
    let mut previous = -1;
    for (offset, time) in index.entries {
        match batch_with(offset, &offsets, &mut segment)? {
            Some(batch) if batch.last_offset() == offset => {
                if batch.max_timestamp != time {
                    let line = format!(
                        "  Index timestamp: {time}, log timestamp: {}",
                        batch.max_timestamp
                    );
                    findings.add("Found timestamp mismatch in :", path, line);
                }

                if previous >= time {
                    let line = format!(
                        "  Index timestamp: {time}, Previously indexed timestamp: {previous}"
                    );
                    findings.add("Found out of order timestamp in :", path, line);
                }
            }
            other => {
                let line = format!(
                    "Indexed offset: {offset}, found log offset: {}",
                    other.map_or(-1, |it| it.last_offset())
                );
                findings.add(
                    "The following indexed offsets are not found in :",
                    path,
                    line,
                );
            }
        }

        if depth == Depth::Entries {
            writeln!(out, "timestamp: {time} offset: {offset}")?;
        }

        previous = time;
    }

    Ok(())
}

/// The first batch that reaches an offset.
fn batch_with(
    offset: i64,
    offsets: &Index,
    segment: &mut SegmentFile,
) -> Result<Option<BatchHeader>, Failure> {
    let earlier = &offsets.entries[..offsets.entries.partition_point(|entry| entry.0 <= offset)];
    segment.position = earlier
        .last()
        .map_or(0, |(_, position)| position.unsigned_abs());

    while let Some((header, _)) = segment.next_batch()? {
        if header.last_offset() >= offset {
            return Ok(Some(header));
        }
    }

    Ok(None)
}
