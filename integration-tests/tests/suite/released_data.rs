//! Every build opens the data directories of released states, after a clean shutdown and after `kill -9`.
//!
//! `released/COMMIT` contains the data directories that the build of that commit left, and what a client must read from
//! them. A new released state gets a folder of its own; without `contents.json`, the test prints what it finds.

use std::collections::BTreeMap;
use std::fs::{self, File};
use std::path::{Path, PathBuf};
use std::process::Command;

use anyhow::{Context, Result, ensure};
use dohle_integration_tests::broker::{binary, wait_until_listening};
use dohle_integration_tests::checkout::package_folder;
use dohle_integration_tests::observer::Observer;
use dohle_integration_tests::ports::free_port;
use dohle_integration_tests::process::Running;
use dohle_integration_tests::waiting::PATIENCE;
use libtest_mimic::{Completion, Trial};
use rdkafka::Message;
use rdkafka::message::{BorrowedMessage, Headers, Timestamp};
use serde::{Deserialize, Serialize};
use tempfile::TempDir;

use crate::stage::trial_with_brokers;

/// Everything that clients can read from a broker.
#[derive(Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Contents {
    topics: BTreeMap<String, Topic>,
    /// Committed offsets with their metadata, by group and partition.
    groups: BTreeMap<String, BTreeMap<String, (i64, String)>>,
}

#[derive(Debug, PartialEq, Eq, Serialize, Deserialize)]
struct Topic {
    settings: BTreeMap<String, String>,
    partitions: Vec<Partition>,
}

/// Compaction may remove all but the last record of a key, so only that one counts in a compacted topic.
#[derive(Debug, PartialEq, Eq, Serialize, Deserialize)]
struct Partition {
    /// `None` in a compacted topic.
    first_offset: Option<i64>,
    end_offset: i64,
    records: usize,
    /// CRC-32C of offsets, timestamps, keys, values and headers.
    checksum: u32,
}

pub(crate) fn trials() -> Result<Vec<Trial>> {
    let mut trials = Vec::new();
    let folder = package_folder().join("released");
    for state in fs::read_dir(&folder).with_context(|| format!("read {}", folder.display()))? {
        let state = state?.path();
        let commit = state.file_name().unwrap_or_default().to_string_lossy().into_owned();
        for end in ["stopped", "crashed"] {
            let state = state.clone();
            let test = move || opens(&state, end).map(|()| Completion::Completed);
            trials.push(trial_with_brokers(format!("released_data::{commit}_{end}"), test));
        }
    }
    Ok(trials)
}

fn opens(state: &Path, end: &str) -> Result<()> {
    let folder = TempDir::with_prefix("dohle-test-")?;
    let node = unpack(state, end, folder.path())?;

    let expected = expected(&state.join("contents.json"))?;
    // The first start may migrate the data, and the second one reads the result.
    for start in ["first", "second"] {
        let (mut server, port) = start_in(&node)?;
        let found = contents(&Observer::new(&format!("localhost:{port}"))?).with_context(|| server.last_words())?;
        ensure!(
            expected.as_ref() == Some(&found),
            "{start} start: the contents differ; found {}",
            serde_json::to_string_pretty(&found)?
        );
        server.terminate();
        ensure!(server.wait(PATIENCE)?.success(), "{start} start: no clean shutdown\n{}", server.last_words());
    }
    Ok(())
}

/// Unpacks the data directories of a node into `folder`. Returns the node's folder, which contains its settings.
pub(crate) fn unpack(state: &Path, end: &str, folder: &Path) -> Result<PathBuf> {
    let archive = state.join(format!("{end}.tar.zst"));
    // Not every tar can read Zstandard.
    let unpacked = folder.join("data.tar");
    zstd::stream::copy_decode(File::open(&archive)?, File::create(&unpacked)?)?;
    let status = Command::new("tar").arg("-xf").arg(&unpacked).arg("-C").arg(folder).status()?;
    ensure!(status.success(), "cannot unpack {}", archive.display());
    Ok(folder.join("node"))
}

pub(crate) fn expected(file: &Path) -> Result<Option<Contents>> {
    if !file.exists() {
        return Ok(None);
    }
    serde_json::from_slice(&fs::read(file)?).with_context(|| format!("{}", file.display())).map(Some)
}

/// Starts the node with its own settings, on free ports.
fn start_in(node: &Path) -> Result<(Running, u16)> {
    let (port, controller) = (free_port(), free_port());
    let mut command = Command::new(binary()?);
    command.current_dir(node).args(["server", "--config", "server.properties"]);
    for setting in [
        format!("listeners=PLAINTEXT://localhost:{port},CONTROLLER://localhost:{controller}"),
        format!("controller.quorum.bootstrap.servers=localhost:{controller}"),
    ] {
        command.args(["--override", &setting]);
    }
    let mut server = Running::start("server with released data", command)?;
    wait_until_listening(&mut server, port)?;
    Ok((server, port))
}

pub(crate) fn contents(observer: &Observer) -> Result<Contents> {
    let mut contents = Contents { topics: BTreeMap::new(), groups: BTreeMap::new() };
    let topics = observer.topics()?;
    for (name, partitions) in &topics {
        let settings = observer.topic_overrides(name)?;
        let is_compacted = settings.get("cleanup.policy").is_some_and(|policy| policy.contains("compact"));
        let records = observer.read(name, |message| Ok((message.partition(), ReadRecord::new(message))))?;
        let partitions = (0..i32::try_from(*partitions)?).map(|partition| {
            let own = records.iter().filter(|(of, _)| *of == partition).map(|(_, record)| record);
            let (first_offset, end_offset) = observer.watermarks(name, partition)?;
            let kept: BTreeMap<i64, &ReadRecord> = if is_compacted {
                let by_key: BTreeMap<_, _> = own.map(|record| (&record.key, record)).collect();
                by_key.into_values().filter(|record| record.has_value).map(|record| (record.offset, record)).collect()
            } else {
                own.map(|record| (record.offset, record)).collect()
            };
            let checksum = kept.values().fold(0, |sum, record| crc32c::crc32c_append(sum, &record.bytes));
            let first_offset = (!is_compacted).then_some(first_offset);
            Ok(Partition { first_offset, end_offset, records: kept.len(), checksum })
        });
        let partitions = partitions.collect::<Result<_>>()?;
        contents.topics.insert(name.clone(), Topic { settings, partitions });
    }
    for group in observer.groups()?.into_keys() {
        let mut offsets = BTreeMap::new();
        for topic in topics.keys() {
            let committed = observer.committed(&group, topic)?;
            offsets.extend(committed.into_iter().map(|(partition, offset)| (format!("{topic}-{partition}"), offset)));
        }
        contents.groups.insert(group, offsets);
    }
    Ok(contents)
}

struct ReadRecord {
    offset: i64,
    key: Option<Vec<u8>>,
    has_value: bool,
    /// All fields, each with its length, so that no two records have the same bytes.
    bytes: Vec<u8>,
}

impl ReadRecord {
    fn new(message: &BorrowedMessage<'_>) -> Self {
        let mut bytes = message.offset().to_be_bytes().to_vec();
        let (kind, time) = match message.timestamp() {
            Timestamp::NotAvailable => (0, 0),
            Timestamp::CreateTime(time) => (1, time),
            Timestamp::LogAppendTime(time) => (2, time),
        };
        bytes.push(kind);
        bytes.extend(time.to_be_bytes());
        let mut field = |content: Option<&[u8]>| {
            bytes.extend(content.map_or(-1, |content| content.len() as i64).to_be_bytes());
            bytes.extend(content.unwrap_or_default());
        };
        field(message.key());
        field(message.payload());
        for header in message.headers().into_iter().flat_map(Headers::iter) {
            field(Some(header.key.as_bytes()));
            field(header.value);
        }
        let key = message.key().map(<[u8]>::to_vec);
        Self { offset: message.offset(), key, has_value: message.payload().is_some(), bytes }
    }
}
