//! One of the two brokers: its process, a connection to it, and its values for symbols.

use std::collections::BTreeMap;
use std::io::{ErrorKind, Read, Write};
use std::net::TcpStream;
use std::path::PathBuf;
use std::time::Duration;

use anyhow::{Context, Result, ensure};
use dohle_integration_tests::kafka_tools::kafka_jars;
use dohle_integration_tests::nodes::{Builder, Nodes, Program, Roles, dohle, folder_in_memory};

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
const PROPERTIES: &str = "offsets.topic.replication.factor=1
offsets.topic.num.partitions=5
transaction.state.log.replication.factor=1
transaction.state.log.min.isr=1
transaction.state.log.num.partitions=1
group.initial.rebalance.delay.ms=0
group.consumer.assignment.interval.ms=0
group.consumer.session.timeout.ms=7200000
group.consumer.max.session.timeout.ms=7200000
group.share.assignment.interval.ms=0
group.share.session.timeout.ms=7200000
group.share.max.session.timeout.ms=7200000
group.streams.assignment.interval.ms=0
group.streams.initial.rebalance.delay.ms=0
group.streams.session.timeout.ms=7200000
group.streams.max.session.timeout.ms=7200000
share.coordinator.state.topic.replication.factor=1
share.coordinator.state.topic.min.isr=1
share.coordinator.state.topic.num.partitions=2
broker.rack=rack-1
log.retention.check.interval.ms=3600000
log.initial.task.delay.ms=3600000
";

/// Lets everyone do everything until there are rules.
const AUTHORIZER: &str =
    "authorizer.class.name=org.apache.kafka.metadata.authorizer.StandardAuthorizer
allow.everyone.if.no.acl.found=true
";

/// A running broker.
pub(crate) struct Peer {
    pub(crate) name: &'static str,
    nodes: Nodes,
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
        Self::start("dohle", &dohle()?, has_authorizer)
    }

    /// Starts an Apache Kafka with the same properties as Dohle.
    ///
    /// # Errors
    /// Its jars cannot be fetched, or it cannot be formatted or started.
    pub(crate) fn kafka(has_authorizer: bool) -> Result<Self> {
        let options = [
            "-Xmx512m",
            "-XX:+UseSerialGC",
            "-Dorg.slf4j.simpleLogger.defaultLogLevel=warn",
        ];
        let kafka = Program::Kafka {
            jars: kafka_jars()?,
            jvm_options: options.map(Into::into).into(),
        };
        Self::start("kafka", &kafka, has_authorizer)
    }

    fn start(name: &'static str, program: &Program, has_authorizer: bool) -> Result<Self> {
        let nodes = Builder::new(folder_in_memory()?, program, [(1, Roles::Combined)])
            .each(|node| {
                node.set(&format!(
                    "advertised.listeners=PLAINTEXT://{}",
                    node.address()
                ))
            })
            .settings(PROPERTIES)
            .settings(if has_authorizer { AUTHORIZER } else { "" })
            .start()
            .context(name)?;

        Ok(Self {
            name,
            nodes,
            connection: None,
            correlation: 0,
            symbols: BTreeMap::new(),
        })
    }

    /// The broker's log directory, which answers may contain.
    pub(crate) fn data(&self) -> PathBuf {
        self.nodes[1].data()
    }

    /// The broker's ports by name, which answers may contain.
    pub(crate) fn ports(&self) -> impl Iterator<Item = (&'static str, u16)> {
        ["port", "controller's port"]
            .into_iter()
            .zip(self.nodes[1].listeners.iter().map(|listener| listener.port))
    }

    /// The end of its output, for error messages.
    pub(crate) fn last_words(&self) -> String {
        self.nodes.last_words()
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
        self.symbols
            .iter()
            .map(|(symbol, value)| (symbol.as_str(), value))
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
        let Outcome::Answer(answer) =
            self.ask(schema, API_VERSIONS, 0, &Value::Struct(Vec::new()))?
        else {
            anyhow::bail!(
                "{} does not answer ApiVersions\n{}",
                self.name,
                self.last_words()
            );
        };

        let Some(Value::Array(keys)) = answer.field("ApiKeys") else {
            anyhow::bail!("no API keys in {answer}")
        };

        let number = |value: &Value, name: &str| match value.field(name) {
            Some(Value::Int(number)) => i16::try_from(*number).context("number out of range"),
            _ => anyhow::bail!("no {name} in {value}"),
        };
        let range = |entry| {
            Ok((
                number(entry, "ApiKey")?,
                Versions {
                    min: number(entry, "MinVersion")?,
                    max: number(entry, "MaxVersion")?,
                },
            ))
        };

        keys.iter().map(range).collect()
    }

    /// Sends a request and waits for its result.
    ///
    /// # Errors
    /// The request cannot be encoded, or the broker cannot be reached.
    pub(crate) fn ask(
        &mut self,
        schema: &Schema,
        key: i16,
        version: i16,
        request: &Value,
    ) -> Result<Outcome> {
        let outcome = self.exchange(schema, key, version, request);
        if !matches!(outcome, Ok(Outcome::Answer(_) | Outcome::Unanswered)) {
            // Anything else that arrives on this connection would be taken for the next answer.
            self.disconnect();
        }

        outcome.with_context(|| format!("{} at {}", self.name, self.nodes.bootstrap()))
    }

    fn exchange(
        &mut self,
        schema: &Schema,
        key: i16,
        version: i16,
        request: &Value,
    ) -> Result<Outcome> {
        let message = schema.requests.get(&key).context("unknown API")?;
        let body = encode(message, request, version, &|symbol| {
            self.symbols.get(symbol).cloned()
        })
        .with_context(|| format!("{} {version}", message.name))?;
        if self
            .send(key, version, message.flexible.contains(version), &body)?
            .is_none()
        {
            return Ok(Outcome::Closed);
        }

        let is_answered = key != PRODUCE || request.field("Acks") != Some(&Value::Int(0));
        if !is_answered && self.send(API_VERSIONS, 0, false, &[])?.is_none() {
            return Ok(Outcome::Closed);
        }

        let Some(answer) = self.receive()? else {
            return Ok(Outcome::Closed);
        };
        let Ok(answer) = answer else {
            return Ok(Outcome::Silence);
        };

        let (correlation, rest) = answer
            .split_first_chunk::<4>()
            .context("answer without a header")?;
        ensure!(
            i32::from_be_bytes(*correlation) == self.correlation,
            "unexpected correlation id"
        );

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
            let stream = TcpStream::connect(self.nodes.bootstrap())
                .with_context(|| format!("connect\n{}", self.last_words()))?;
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
            Err(error) if matches!(error.kind(), ErrorKind::WouldBlock | ErrorKind::TimedOut) => {
                Some(Err(()))
            }
            Err(_) => None,
        };

        let mut size = [0; 4];
        match read(&mut size) {
            Some(Ok(())) => {}
            Some(Err(())) => return Ok(Some(Err(()))),
            None => return Ok(None),
        }

        let mut answer = vec![
            0;
            usize::try_from(i32::from_be_bytes(size))
                .context("negative size of an answer")?
        ];
        Ok(read(&mut answer).map(|read| read.map(|()| answer)))
    }
}
