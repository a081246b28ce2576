//! `kafka-dump-log`: shows the files of a partition, and snapshots of the metadata.
//!
//! It reads the formats itself instead of opening a log, because it must show damaged files as they are.

mod batches;
mod decoders;
mod indexes;
mod producers;

use std::collections::BTreeMap;
use std::path::Path;
use std::process::ExitCode;

use crate::options::{Options, Spec, Takes};
use crate::tool::{Ended, Failure, Output};

const PURPOSE: &str = "Shows the content of log segments, their indexes, and snapshots.";
pub(crate) const OPTIONS: [Spec; 15] = [
    (
        "files",
        Takes::Value("FILE,..."),
        "Files that end in .log, .index, .timeindex, .txnindex, .snapshot or .checkpoint",
    ),
    (
        "deep-iteration",
        Takes::Nothing,
        "Show each record, not only each batch",
    ),
    (
        "print-data-log",
        Takes::Nothing,
        "Show the keys and values, too; every decoder implies it",
    ),
    (
        "skip-record-metadata",
        Takes::Nothing,
        "Leave out the offset, time and sizes of each record",
    ),
    (
        "max-bytes",
        Takes::Value("BYTES"),
        "Read only the beginning of each segment",
    ),
    (
        "max-message-size",
        Takes::Value("BYTES"),
        "No effect: batches may have any size",
    ),
    (
        "verify-index-only",
        Takes::Nothing,
        "Compare indexes with their segments, without showing the entries",
    ),
    (
        "index-sanity-check",
        Takes::Nothing,
        "Only check the size and the last entry of indexes",
    ),
    (
        "offsets-decoder",
        Takes::Nothing,
        "The records are those of __consumer_offsets",
    ),
    (
        "transaction-log-decoder",
        Takes::Nothing,
        "The records are those of __transaction_state",
    ),
    (
        "cluster-metadata-decoder",
        Takes::Nothing,
        "The records are those of __cluster_metadata",
    ),
    (
        "remote-log-metadata-decoder",
        Takes::Nothing,
        "Not supported",
    ),
    (
        "share-group-state-decoder",
        Takes::Nothing,
        "The records are those of __share_group_state",
    ),
    (
        "key-decoder-class",
        Takes::MaybeValue("CLASS"),
        "Kafka's StringDecoder [default], IntegerDecoder or LongDecoder",
    ),
    (
        "value-decoder-class",
        Takes::MaybeValue("CLASS"),
        "The same for values",
    ),
];

/// Inconsistencies, which follow the content of all files: lines below headings.
#[derive(Default)]
struct Findings(BTreeMap<String, Vec<String>>);

impl Findings {
    fn add(&mut self, heading: &str, path: &str, line: String) {
        let path = std::path::absolute(path).unwrap_or_else(|_| path.into());
        self.0
            .entry(format!("{heading}{}", path.display()))
            .or_default()
            .push(line);
    }
}

pub(crate) fn run(arguments: &[String], output: &mut Output<'_>) -> Ended {
    let options = Options::parse(PURPOSE, &OPTIONS, arguments)?;
    options.require(&["files"])?;
    options.number::<i32>("max-message-size")?;

    let view = batches::View::of(&options)?;
    let depth = indexes::Depth::of(&options);
    let mut findings = Findings::default();
    for path in &options.list("files") {
        writeln!(output.out, "Dumping {path}")?;
        output.out.flush()?;

        match Path::new(path).extension().and_then(|it| it.to_str()) {
            Some("log" | "checkpoint") => view.dump(path, &mut findings, output.out)?,
            Some("index") => indexes::dump_offsets(path, depth, &mut findings, output.out)?,
            Some("timeindex") => indexes::dump_times(path, depth, &mut findings, output.out)?,
            Some("txnindex") => producers::dump_aborted(path, output.out)?,
            Some("snapshot") => producers::dump_snapshot(path, output)?,
            _ => writeln!(output.err, "Ignoring unknown file {path}")?,
        }
    }

    output.out.flush()?;

    for (heading, lines) in findings.0 {
        writeln!(output.err, "{heading}\n{}", lines.join("\n"))?;
    }

    Ok(ExitCode::SUCCESS)
}

fn file_name(path: &str) -> &str {
    path.rsplit('/').next().unwrap_or(path)
}

/// The first offset of a segment, which is in the names of its files.
fn base_offset(path: &str) -> Result<i64, Failure> {
    let offset = file_name(path)
        .split('.')
        .next()
        .and_then(|stem| stem.parse().ok());

    offset.ok_or_else(|| {
        Failure::Unreadable(format!(
            "{path}: the name must be the segment's first offset, such as {:020}",
            0
        ))
    })
}
