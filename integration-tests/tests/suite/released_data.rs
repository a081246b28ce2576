//! Every build opens the data directories of released states, after a clean shutdown and after `kill -9`.
//!
//! Each folder of `released` contains the archives that the build of a commit left, of one node or of three. A new
//! release gets folders of its own, with these files:
//!
//! - `contents.json` is what a client must read. Without it, the test prints what it finds.
//! - `tools.txt` has calls of tools after `$ `, each with its output, for what librdkafka cannot read. It is optional.
//!
//! Write both with the released broker as `DOHLE_BIN`.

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
use dohle_integration_tests::waiting::{PATIENCE, wait_for};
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

impl Contents {
    /// What is final at once. One topic has an open transaction, and a cluster does not list the groups of a
    /// coordinator that is being elected.
    fn settled(&self, node_count: usize) -> impl PartialEq {
        let topics = Vec::from_iter(
            self.topics
                .iter()
                .filter(|(name, _)| *name != "transactions"),
        );
        (topics, (node_count == 1).then_some(&self.groups))
    }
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

/// The ports in the settings of the archives.
const PORTS: [u16; 8] = [19092, 19093, 19100, 19101, 19200, 19201, 19300, 19301];
/// The archives get older, so nothing in them may expire, except for their open transaction. Some topics have a
/// retention of their own, so it is never checked.
const SETTINGS: &str = "log.retention.ms=-1\nlog.initial.task.delay.ms=86400000
offsets.retention.minutes=5256000
transaction.abort.timed.out.transaction.cleanup.interval.ms=200\nmonitoring.listener=
listener.security.protocol.map=PLAINTEXT:PLAINTEXT,CONTROLLER:PLAINTEXT,SASL:SASL_PLAINTEXT
sasl.enabled.mechanisms=SCRAM-SHA-256,SCRAM-SHA-512";

/// An unpacked node, whose settings have free ports.
struct Node {
    folder: PathBuf,
    port: u16,
    /// The port of a second listener, for the stored users.
    sasl_port: u16,
}

pub(crate) fn trials() -> Result<Vec<Trial>> {
    let mut trials = Vec::new();
    let folder = package_folder().join("released");
    for state in fs::read_dir(&folder).with_context(|| format!("read {}", folder.display()))? {
        let state = state?.path();
        let name = state
            .file_name()
            .unwrap_or_default()
            .to_string_lossy()
            .into_owned();
        let ends: &[&str] = if name.ends_with("-three") {
            &["stopped"]
        } else {
            &["stopped", "crashed"]
        };

        for end in ends {
            let state = state.clone();
            let test = move || opens(&state, end).map(|()| Completion::Completed);
            trials.push(trial_with_brokers(
                format!("released_data::{name}_{end}"),
                test,
            ));
        }
    }

    Ok(trials)
}

fn opens(state: &Path, end: &str) -> Result<()> {
    let folder = TempDir::with_prefix("dohle-test-")?;
    let ports = PORTS.map(|_| free_port());
    let nodes = unpack(state, end, folder.path())?
        .into_iter()
        .map(|node| Node::configure(node, ports));
    let nodes = nodes.collect::<Result<Vec<_>>>()?;

    // The first start may migrate the data, and the second one reads the result.
    for start in ["first", "second"] {
        let mut servers = nodes.iter().map(Node::start).collect::<Result<Vec<_>>>()?;
        for (server, node) in servers.iter_mut().zip(&nodes) {
            wait_until_listening(server, node.port)?;
        }

        let checked = await_contents(state, &nodes).and_then(|()| check_tools(state, &nodes[0]));
        checked.with_context(|| format!("{start} start\n{}", servers[0].last_words()))?;
        servers.iter().for_each(Running::terminate);

        for mut server in servers {
            ensure!(
                server.wait(PATIENCE)?.success(),
                "{start} start: no clean shutdown\n{}",
                server.last_words()
            );
        }
    }

    Ok(())
}

/// The first answer must be right in all that is [settled](Contents::settled). The rest may take some time.
fn await_contents(state: &Path, nodes: &[Node]) -> Result<()> {
    let expected = expected(&state.join("contents.json"))?;
    let observer = Observer::new(&format!("127.0.0.1:{}", nodes[0].port))?;
    let mut last = None;
    let waited = wait_for("the recorded contents", PATIENCE, || {
        match contents(&observer) {
            Ok(found) => {
                let found = &*last.insert(found);
                let is_final = |it: &Contents| {
                    it == found || it.settled(nodes.len()) != found.settled(nodes.len())
                };
                expected.as_ref().is_some_and(is_final).then_some(Ok(()))
            }
            Err(error) => Some(Err(error)),
        }
    });

    // After a timeout, the contents say more than its error.
    waited.unwrap_or(Ok(()))?;
    ensure!(
        last == expected,
        "the contents differ; found {}",
        serde_json::to_string_pretty(&last)?
    );

    Ok(())
}

/// Repeats the calls in `tools.txt`. A call that begins with `USER:PASSWORD:MECHANISM` logs in.
fn check_tools(state: &Path, node: &Node) -> Result<()> {
    let file = state.join("tools.txt");
    if !file.exists() {
        return Ok(());
    }

    for call in fs::read_to_string(file)?.split("$ ").skip(1) {
        let (line, expected) = call.split_once('\n').context("a call has no output")?;
        let words: Vec<&str> = line.split(' ').collect();
        let mut command = Command::new(binary()?);
        let port = if let [user, password, mechanism] = words[0].split(':').collect::<Vec<_>>()[..]
        {
            let login = node.folder.join("login.properties");
            let module = "org.apache.kafka.common.security.scram.ScramLoginModule";
            let jaas = format!(
                "sasl.jaas.config={module} required username=\"{user}\" password=\"{password}\";"
            );
            fs::write(
                &login,
                format!("security.protocol=SASL_PLAINTEXT\nsasl.mechanism={mechanism}\n{jaas}\n"),
            )?;
            command.args(&words[1..]).arg("--command-config").arg(login);

            node.sasl_port
        } else {
            command.args(&words);
            node.port
        };

        command.args(["--bootstrap-server", &format!("127.0.0.1:{port}")]);

        let found = Running::start(line, command)?
            .succeed(PATIENCE)?
            .output
            .join("\n");
        ensure!(
            found.split_whitespace().eq(expected.split_whitespace()),
            "{line} prints:\n{found}"
        );
    }

    Ok(())
}

/// Unpacks an archive into `folder`. Returns the folders of its nodes, each of which contains the node's settings.
pub(crate) fn unpack(state: &Path, end: &str, folder: &Path) -> Result<Vec<PathBuf>> {
    let archive = state.join(format!("{end}.tar.zst"));

    // Not every tar can read Zstandard.
    let unpacked = folder.join("data.tar");
    zstd::stream::copy_decode(File::open(&archive)?, File::create(&unpacked)?)?;

    let status = Command::new("tar")
        .arg("-xf")
        .arg(&unpacked)
        .arg("-C")
        .arg(folder)
        .status()?;

    ensure!(status.success(), "cannot unpack {}", archive.display());

    let names = ["node", "node-1", "node-2", "node-3"];
    let nodes: Vec<PathBuf> = names
        .iter()
        .map(|name| folder.join(name))
        .filter(|node| node.exists())
        .collect();
    ensure!(!nodes.is_empty(), "{} contains no node", archive.display());

    Ok(nodes)
}

pub(crate) fn expected(file: &Path) -> Result<Option<Contents>> {
    if !file.exists() {
        return Ok(None);
    }
    serde_json::from_slice(&fs::read(file)?)
        .with_context(|| format!("{}", file.display()))
        .map(Some)
}

impl Node {
    /// Rewrites the settings in `folder`, with `free_ports` in the place of [`PORTS`].
    fn configure(folder: PathBuf, free_ports: [u16; PORTS.len()]) -> Result<Self> {
        let file = folder.join("server.properties");
        let with_free_port = |part: &str| {
            let mut pairs = PORTS.into_iter().zip(free_ports);
            let found = pairs
                .find_map(|(stored, free)| Some((free, part.strip_prefix(&stored.to_string())?)));
            found.map_or_else(|| part.to_owned(), |(free, rest)| format!("{free}{rest}"))
        };

        let settings =
            Vec::from_iter(fs::read_to_string(&file)?.split(':').map(with_free_port)).join(":");
        let listeners = settings
            .lines()
            .find(|line| line.starts_with("listeners="))
            .context("no listeners")?;
        let port = listeners
            .split([':', ','])
            .nth(2)
            .context("no port")?
            .parse()?;

        let sasl_port = free_port();
        let with_sasl = format!("{listeners},SASL://127.0.0.1:{sasl_port}");
        fs::write(
            file,
            format!("{}\n{SETTINGS}\n", settings.replace(listeners, &with_sasl)),
        )?;

        Ok(Self {
            folder,
            port,
            sasl_port,
        })
    }

    fn start(&self) -> Result<Running> {
        let mut command = Command::new(binary()?);
        command
            .current_dir(&self.folder)
            .args(["server", "--config", "server.properties"]);
        Running::start("server with released data", command)
    }
}

pub(crate) fn contents(observer: &Observer) -> Result<Contents> {
    let mut contents = Contents {
        topics: BTreeMap::new(),
        groups: BTreeMap::new(),
    };
    let topics = observer.topics()?;
    for (name, partitions) in &topics {
        let settings = observer.topic_overrides(name)?;
        let is_compacted = settings
            .get("cleanup.policy")
            .is_some_and(|policy| policy.contains("compact"));
        let records = observer.read(name, |message| {
            Ok((message.partition(), ReadRecord::new(message)))
        })?;
        let partitions = (0..i32::try_from(*partitions)?).map(|partition| {
            let own = records
                .iter()
                .filter(|(of, _)| *of == partition)
                .map(|(_, record)| record);
            let (first_offset, end_offset) = observer.watermarks(name, partition)?;

            let kept: BTreeMap<i64, &ReadRecord> = if is_compacted {
                let by_key: BTreeMap<_, _> = own.map(|record| (&record.key, record)).collect();
                by_key
                    .into_values()
                    .filter(|record| record.has_value)
                    .map(|record| (record.offset, record))
                    .collect()
            } else {
                own.map(|record| (record.offset, record)).collect()
            };

            let checksum = kept
                .values()
                .fold(0, |sum, record| crc32c::crc32c_append(sum, &record.bytes));
            let first_offset = (!is_compacted).then_some(first_offset);

            Ok(Partition {
                first_offset,
                end_offset,
                records: kept.len(),
                checksum,
            })
        });

        let partitions = partitions.collect::<Result<_>>()?;
        contents.topics.insert(
            name.clone(),
            Topic {
                settings,
                partitions,
            },
        );
    }

    for group in observer.groups()?.into_keys() {
        let mut offsets = BTreeMap::new();
        for topic in topics.keys() {
            let committed = observer.committed(&group, topic)?;
            offsets.extend(
                committed
                    .into_iter()
                    .map(|(partition, offset)| (format!("{topic}-{partition}"), offset)),
            );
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
            bytes.extend(
                content
                    .map_or(-1, |content| content.len() as i64)
                    .to_be_bytes(),
            );
            bytes.extend(content.unwrap_or_default());
        };

        field(message.key());
        field(message.payload());

        for header in message.headers().into_iter().flat_map(Headers::iter) {
            field(Some(header.key.as_bytes()));
            field(header.value);
        }

        let key = message.key().map(<[u8]>::to_vec);
        Self {
            offset: message.offset(),
            key,
            has_value: message.payload().is_some(),
            bytes,
        }
    }
}
