//! One of the two brokers: its process, a connection to it, and its values for symbols.

use std::collections::BTreeMap;
use std::io::{ErrorKind, Read, Write};
use std::net::TcpStream;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::Duration;

use anyhow::{Context, Result, ensure};
use dohle_integration_tests::broker::{binary, wait_until_listening};
use dohle_integration_tests::java::java;
use dohle_integration_tests::kafka_tools::kafka_jars;
use dohle_integration_tests::ports::free_port;
use dohle_integration_tests::process::Running;
use tempfile::TempDir;

use crate::schema::{Schema, Versions};
use crate::value::{Value, decode, encode};

/// The timeout for answers. No request of the corpus asks the broker to wait longer.
const ANSWER_LIMIT: Duration = Duration::from_secs(15);

/// Every broker answers version 0 of ApiVersions.
const API_VERSIONS: i16 = 18;
/// Produce has no answer if no acknowledgement is requested.
const PRODUCE: i16 = 0;

/// The result of a request.
#[derive(Debug, Clone, PartialEq)]
pub(crate) enum Outcome {
    /// An answer.
    Answer(Value),
    /// The connection was closed.
    Closed,
    /// No answer came in time.
    Silence,
    /// A Produce request without acknowledgement: no answer is expected, and the connection stays usable.
    Unanswered,
    /// The answer does not match the schema.
    Garbled(String),
}

/// The configuration of both brokers, without addresses and folders.
const PROPERTIES: &str = "process.roles=broker,controller
node.id=1
controller.listener.names=CONTROLLER
listener.security.protocol.map=PLAINTEXT:PLAINTEXT,CONTROLLER:PLAINTEXT
offsets.topic.replication.factor=1
offsets.topic.num.partitions=5
transaction.state.log.replication.factor=1
transaction.state.log.min.isr=1
transaction.state.log.num.partitions=1
group.initial.rebalance.delay.ms=0
group.consumer.assignment.interval.ms=0
group.consumer.session.timeout.ms=7200000
group.consumer.max.session.timeout.ms=7200000
broker.rack=rack-1
log.retention.check.interval.ms=3600000
";

/// Lets everyone do everything until there are rules.
const AUTHORIZER: &str = "authorizer.class.name=org.apache.kafka.metadata.authorizer.StandardAuthorizer
allow.everyone.if.no.acl.found=true
";

/// The cluster id of both brokers.
const CLUSTER_ID: &str = "RGlmZmVyZW50aWFsLWNoaw";

/// The initial levels of the optional features, the same for both brokers.
const FEATURES: [(&str, u8); 5] = [
    ("eligible.leader.replicas.version", 1),
    ("group.version", 1),
    ("share.version", 0),
    ("streams.version", 0),
    ("transaction.version", 2),
];

fn feature_arguments() -> impl Iterator<Item = String> {
    FEATURES.iter().flat_map(|(name, level)| ["--feature".to_owned(), format!("{name}={level}")])
}

/// A running broker.
pub(crate) struct Peer {
    pub(crate) name: &'static str,
    port: u16,
    controller_port: u16,
    process: Running,
    folder: TempDir,
    connection: Option<TcpStream>,
    correlation: i32,
    symbols: BTreeMap<String, Value>,
}

impl Peer {
    /// Starts Dohle.
    ///
    /// # Errors
    /// It cannot be formatted or started.
    pub(crate) fn dohle(has_authorizer: bool) -> Result<Self> {
        let program = binary()?;
        Self::start("dohle", has_authorizer, |config| {
            let mut format = Command::new(&program);
            format.args(["storage", "format", "--cluster-id", CLUSTER_ID, "--config"]).arg(config);
            format.args(feature_arguments());
            let mut server = Command::new(&program);
            server.args(["server", "--config"]).arg(config);
            (format, server)
        })
    }

    /// Starts Apache Kafka 4.3.1 with the same feature levels as Dohle.
    ///
    /// # Errors
    /// Its jars cannot be fetched, or it cannot be formatted or started.
    pub(crate) fn kafka(has_authorizer: bool) -> Result<Self> {
        let jars = kafka_jars()?;
        Self::start("kafka", has_authorizer, |config| {
            let mut format = java(&[jars.join("*")]);
            format.args(["kafka.tools.StorageTool", "format", "--cluster-id", CLUSTER_ID, "--config"]).arg(config);
            format.args(feature_arguments());
            let mut server = Command::new("java");
            server.args(["-Xmx512m", "-XX:+UseSerialGC", "-Dorg.slf4j.simpleLogger.defaultLogLevel=warn", "-cp"]);
            server.arg(jars.join("*")).arg("kafka.Kafka").arg(config);
            (format, server)
        })
    }

    fn start(
        name: &'static str,
        has_authorizer: bool,
        commands: impl FnOnce(&Path) -> (Command, Command),
    ) -> Result<Self> {
        // Uses memory if possible, because creating topics mostly waits for the disk.
        let prefix = format!("differential-{name}-");
        let folder = TempDir::with_prefix_in(&prefix, "/dev/shm").or_else(|_| TempDir::with_prefix(&prefix))?;
        let (port, controller) = (free_port(), free_port());
        let config = folder.path().join("server.properties");
        let own = format!(
            "listeners=PLAINTEXT://127.0.0.1:{port},CONTROLLER://127.0.0.1:{controller}\n\
             advertised.listeners=PLAINTEXT://127.0.0.1:{port}\ncontroller.quorum.voters=1@127.0.0.1:{controller}\n\
             log.dirs={}\n",
            folder.path().join("data").display()
        );
        std::fs::write(&config, format!("{PROPERTIES}{}{own}", if has_authorizer { AUTHORIZER } else { "" }))
            .context("write server.properties")?;
        let (mut format, server) = commands(&config);
        let formatted = format.output().with_context(|| format!("{name}: format"))?;
        let said = [formatted.stdout, formatted.stderr].concat();
        ensure!(formatted.status.success(), "{name}: format: {}", String::from_utf8_lossy(&said));
        let mut process = Running::start(name, server)?;
        wait_until_listening(&mut process, port)?;
        let (connection, symbols) = (None, BTreeMap::new());
        Ok(Self { name, port, controller_port: controller, process, folder, connection, correlation: 0, symbols })
    }

    /// Its log directory, which answers may contain.
    pub(crate) fn data(&self) -> PathBuf {
        self.folder.path().join("data")
    }

    /// Its ports by name, which answers may contain.
    pub(crate) fn ports(&self) -> impl Iterator<Item = (&'static str, u16)> {
        [("port", self.port), ("controller's port", self.controller_port)].into_iter()
    }

    /// The end of its output, for error messages.
    pub(crate) fn last_words(&self) -> String {
        self.process.last_words()
    }

    /// Sets the value of a symbol for this broker.
    pub(crate) fn know(&mut self, symbol: String, value: Value) {
        self.symbols.insert(symbol, value);
    }

    /// The value of a symbol for this broker.
    pub(crate) fn meaning(&self, symbol: &str) -> Option<&Value> {
        self.symbols.get(symbol)
    }

    /// All symbols with their values.
    pub(crate) fn symbols(&self) -> impl Iterator<Item = (&str, &Value)> {
        self.symbols.iter().map(|(symbol, value)| (symbol.as_str(), value))
    }

    /// Removes the symbols for which `gone` returns true.
    pub(crate) fn forget(&mut self, gone: impl Fn(&str) -> bool) {
        self.symbols.retain(|symbol, _| !gone(symbol));
    }

    /// Closes the connection; the next request opens a new one.
    pub(crate) fn disconnect(&mut self) {
        self.connection = None;
    }

    /// The APIs that it advertises.
    ///
    /// # Errors
    /// It does not answer.
    pub(crate) fn advertised(&mut self, schema: &Schema) -> Result<BTreeMap<i16, Versions>> {
        let Outcome::Answer(answer) = self.ask(schema, API_VERSIONS, 0, &Value::Struct(Vec::new()))? else {
            anyhow::bail!("{} does not answer ApiVersions\n{}", self.name, self.last_words());
        };
        let Some(Value::Array(keys)) = answer.field("ApiKeys") else { anyhow::bail!("no API keys in {answer}") };
        let number = |value: &Value, name: &str| match value.field(name) {
            Some(Value::Int(number)) => i16::try_from(*number).context("number out of range"),
            _ => anyhow::bail!("no {name} in {value}"),
        };
        let range = |entry| {
            Ok((
                number(entry, "ApiKey")?,
                Versions { min: number(entry, "MinVersion")?, max: number(entry, "MaxVersion")? },
            ))
        };
        keys.iter().map(range).collect()
    }

    /// Sends a request and waits for its result.
    ///
    /// # Errors
    /// The request cannot be encoded, or the broker cannot be reached.
    pub(crate) fn ask(&mut self, schema: &Schema, key: i16, version: i16, request: &Value) -> Result<Outcome> {
        let outcome = self.exchange(schema, key, version, request);
        if !matches!(outcome, Ok(Outcome::Answer(_) | Outcome::Unanswered)) {
            // Anything else that arrives on this connection would be taken for the next answer.
            self.disconnect();
        }
        outcome.with_context(|| format!("{} on port {}", self.name, self.port))
    }

    fn exchange(&mut self, schema: &Schema, key: i16, version: i16, request: &Value) -> Result<Outcome> {
        let message = schema.requests.get(&key).context("unknown API")?;
        let body = encode(message, request, version, &|symbol| self.symbols.get(symbol).cloned())
            .with_context(|| format!("{} {version}", message.name))?;
        if self.send(key, version, message.flexible.contains(version), &body)?.is_none() {
            return Ok(Outcome::Closed);
        }
        let is_answered = key != PRODUCE || request.field("Acks") != Some(&Value::Int(0));
        if !is_answered && self.send(API_VERSIONS, 0, false, &[])?.is_none() {
            return Ok(Outcome::Closed);
        }
        let Some(answer) = self.receive()? else { return Ok(Outcome::Closed) };
        let Ok(answer) = answer else { return Ok(Outcome::Silence) };
        let (correlation, rest) = answer.split_first_chunk::<4>().context("answer without a header")?;
        ensure!(i32::from_be_bytes(*correlation) == self.correlation, "unexpected correlation id");
        if !is_answered {
            return Ok(Outcome::Unanswered);
        }
        let message = schema.responses.get(&key).context("unknown API")?;
        // An unsupported version of ApiVersions is answered in version 0.
        let unknown = key == API_VERSIONS && rest.starts_with(&[0, 35]);
        let version = if unknown { 0 } else { version };
        let rest = match message.flexible.contains(version) && key != API_VERSIONS {
            true => match rest.split_first() {
                Some((0, rest)) => rest,
                _ => return Ok(Outcome::Garbled("tagged fields in the header".to_owned())),
            },
            false => rest,
        };
        Ok(match decode(message, rest, version) {
            Ok(value) => Outcome::Answer(value),
            Err(error) => Outcome::Garbled(format!("{error:#}")),
        })
    }

    /// Returns `None` if the connection was closed while writing.
    fn send(&mut self, key: i16, version: i16, flexible: bool, body: &[u8]) -> Result<Option<()>> {
        self.correlation += 1;
        let mut frame = vec![0; 4];
        frame.extend(key.to_be_bytes());
        frame.extend(version.to_be_bytes());
        frame.extend(self.correlation.to_be_bytes());
        frame.extend(12_i16.to_be_bytes());
        frame.extend(b"differential");
        if flexible {
            frame.push(0);
        }
        frame.extend(body);
        let size = i32::try_from(frame.len() - 4)?;
        frame[..4].copy_from_slice(&size.to_be_bytes());
        if self.connection.is_none() {
            let stream = TcpStream::connect(("127.0.0.1", self.port))
                .with_context(|| format!("connect\n{}", self.process.last_words()))?;
            stream.set_nodelay(true)?;
            stream.set_read_timeout(Some(ANSWER_LIMIT))?;
            self.connection = Some(stream);
        }
        let connection = self.connection.as_mut().context("not connected")?;
        Ok(connection.write_all(&frame).ok())
    }

    /// Returns `None` if the connection was closed, and an inner error after a timeout.
    fn receive(&mut self) -> Result<Option<Result<Vec<u8>, ()>>> {
        let connection = self.connection.as_mut().context("not connected")?;
        let mut read = |bytes: &mut [u8]| match connection.read_exact(bytes) {
            Ok(()) => Some(Ok(())),
            Err(error) if matches!(error.kind(), ErrorKind::WouldBlock | ErrorKind::TimedOut) => Some(Err(())),
            Err(_) => None,
        };
        let mut size = [0; 4];
        match read(&mut size) {
            Some(Ok(())) => {}
            Some(Err(())) => return Ok(Some(Err(()))),
            None => return Ok(None),
        }
        let mut answer = vec![0; usize::try_from(i32::from_be_bytes(size)).context("negative size of an answer")?];
        Ok(read(&mut answer).map(|read| read.map(|()| answer)))
    }
}
