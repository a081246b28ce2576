//! Shows batches and their records.

use std::io::Write;

use bytes::Bytes;
use dohle_protocol::record_batch::{BatchHeader, Record, crc_is_right, records};

use super::decoders::{self, Decoder};
use super::{Findings, base_offset, file_name};
use crate::java;
use crate::options::Options;
use crate::segment_file::SegmentFile;
use crate::tool::Failure;

/// The parts of a segment that are shown.
pub(super) struct View {
    shows_records: bool,
    shows_record_metadata: bool,
    /// The decoder for keys and values. `None` if keys and values are left out.
    decoder: Option<Decoder>,
    size_bytes_max: Option<u64>,
}

impl View {
    pub(super) fn of(options: &Options) -> Result<Self, Failure> {
        let decoder = Decoder::of(options)?;
        Ok(Self {
            shows_records: decoder.is_some() || options.has("deep-iteration"),
            shows_record_metadata: !options.has("skip-record-metadata"),
            decoder,
            size_bytes_max: options.number("max-bytes")?,
        })
    }

    pub(super) fn dump(
        &self,
        path: &str,
        findings: &mut Findings,
        out: &mut dyn Write,
    ) -> Result<(), Failure> {
        writeln!(out, "{}", title(path)?)?;

        let mut file = SegmentFile::open(path)?;
        file.size_bytes = file.size_bytes.min(self.size_bytes_max.unwrap_or(u64::MAX));

        let mut previous: i64 = -1;
        while let Some((header, batch)) = file.next_batch()? {
            let position = file.position - batch.len() as u64;
            write_batch(&header, &batch, position, out)?;

            if !self.shows_records {
                continue;
            }

            for record in records(&batch).map_err(|error| {
                Failure::Unreadable(format!("{path}, position {position}: {error}"))
            })? {
                if record.offset != previous.wrapping_add(1) {
                    findings.add(
                        "Non-consecutive offsets in ",
                        path,
                        format!("  {previous} is followed by {}", record.offset),
                    );
                }

                previous = record.offset;
                self.write_record(&header, &record, out)?;
            }
        }

        if file.position < file.size_bytes && self.size_bytes_max.is_none() {
            writeln!(
                out,
                "Found {} invalid bytes at the end of {}",
                file.size_bytes - file.position,
                file_name(path)
            )?;
        }

        Ok(())
    }

    fn write_record(
        &self,
        header: &BatchHeader,
        record: &Record,
        out: &mut dyn Write,
    ) -> Result<(), Failure> {
        let mut parts = Vec::new();

        if self.shows_record_metadata {
            let size = |bytes: &Option<Bytes>| {
                bytes.as_ref().map_or(-1, |bytes| bytes.len().cast_signed())
            };
            let sequence = match i64::from(header.base_sequence) {
                -1 => -1,
                base => {
                    (base + record.offset.wrapping_sub(header.base_offset)) & i64::from(i32::MAX)
                }
            };

            let names = java::joined(record.headers.iter().map(|(name, _)| name), ",");
            parts.push(format!(
                "offset: {} {}: {}",
                record.offset,
                time_kind(header),
                record.timestamp
            ));

            parts.push(format!(
                "keySize: {} valueSize: {}",
                size(&record.key),
                size(&record.value)
            ));
            parts.push(format!("sequence: {sequence} headerKeys: [{names}]"));
            if header.is_control() {
                parts.push(decoders::control(record));
            }
        }

        if !header.is_control()
            && let Some(decoder) = &self.decoder
        {
            let (key, value) = decoder.decode(record)?;
            parts.extend(key.map(|key| format!("key: {key}")));
            parts.extend(value.map(|value| format!("payload: {value}")));
        }

        Ok(writeln!(
            out,
            "{}{}",
            if parts.is_empty() { "" } else { "| " },
            parts.join(" ")
        )?)
    }
}

fn title(path: &str) -> Result<String, Failure> {
    match file_name(path).strip_suffix(".checkpoint") {
        None => Ok(format!("Log starting offset: {}", base_offset(path)?)),
        Some("bootstrap") => Ok("KRaft bootstrap snapshot".to_owned()),
        Some(stem) => match stem
            .split_once('-')
            .map(|(offset, epoch)| (offset.parse::<i64>(), epoch.parse::<i32>()))
        {
            Some((Ok(offset), Ok(epoch))) => {
                Ok(format!("Snapshot end offset: {offset}, epoch: {epoch}"))
            }
            _ => Err(Failure::Unreadable(format!(
                "{path}: the name of a snapshot is OFFSET-EPOCH.checkpoint"
            ))),
        },
    }
}

fn time_kind(header: &BatchHeader) -> &'static str {
    if header.is_log_append_time() {
        "LogAppendTime"
    } else {
        "CreateTime"
    }
}

fn write_batch(
    header: &BatchHeader,
    batch: &[u8],
    position: u64,
    out: &mut dyn Write,
) -> std::io::Result<()> {
    let last_sequence = if header.base_sequence == -1 {
        -1
    } else {
        header.last_sequence()
    };
    let codec = header.compression().map_or_else(
        |_| "unknown".to_owned(),
        |codec| format!("{codec:?}").to_lowercase(),
    );

    write!(
        out,
        "baseOffset: {} lastOffset: {} count: {} ",
        header.base_offset,
        header.last_offset(),
        header.record_count
    )?;

    write!(
        out,
        "baseSequence: {} lastSequence: {last_sequence} ",
        header.base_sequence
    )?;

    write!(
        out,
        "producerId: {} producerEpoch: {} ",
        header.producer_id, header.producer_epoch
    )?;

    write!(
        out,
        "partitionLeaderEpoch: {} ",
        header.partition_leader_epoch
    )?;

    write!(
        out,
        "isTransactional: {} isControl: {} ",
        header.is_transactional(),
        header.is_control()
    )?;

    write!(
        out,
        "deleteHorizonMs: {} ",
        java::optional("OptionalLong", header.delete_horizon_ms())
    )?;

    write!(
        out,
        "position: {position} {}: {} size: {} ",
        time_kind(header),
        header.max_timestamp,
        batch.len()
    )?;

    writeln!(
        out,
        "magic: {} compresscodec: {codec} crc: {} isvalid: {}",
        header.magic,
        header.crc,
        crc_is_right(batch)
    )
}
