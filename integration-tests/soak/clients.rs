//! The clients: Kafka's own tools, Kafka Streams, the drivers of librdkafka and franz-go, and a producer of librdkafka
//! in this process.

use std::fs;
use std::path::Path;
use std::rc::Rc;
use std::time::Duration;

use anyhow::{Context, Result, bail};
use dohle_integration_tests::access::{PASSWORD, USER};
use dohle_integration_tests::events::Event;
use dohle_integration_tests::families::{Family, Play, families};
use dohle_integration_tests::harness::cluster::Cluster;
use dohle_integration_tests::harness::journal::Reports;
use dohle_integration_tests::harness::librdkafka::Writer;
use dohle_integration_tests::harness::load::{Client, Load, Start};
use dohle_integration_tests::harness::record::{Claim, Moment};
use dohle_integration_tests::harness::topic::Topic;
use dohle_integration_tests::java::java;
use dohle_integration_tests::kafka_tools::{KafkaTools, kafka_jars};
use dohle_integration_tests::observer::reaching;
use dohle_integration_tests::process::Running;
use dohle_integration_tests::streams_copier;
use serde_json::Value;

use crate::cluster::{SECURED, certificates, login};
use crate::topics::{COMPACTED, OF_FRANZ_GO, OF_KAFKA, OF_STREAMS, PLAIN, SINGLE, TIERED};

const COPIER: &str = "transactional-copier";
const SHARE_GROUP: &str = "share-group";

/// The clients that continue where they were if they are killed.
pub(crate) const RESTARTABLE: [&str; 7] = [
    "verifiable-consumer",
    COPIER,
    "streams",
    "franz-go-copier",
    "franz-go-member-1",
    "franz-go-worker-1",
    "librdkafka-member-1",
];

/// With the default, a client would wait half a minute for a node that is cut off.
const JAVA_SETTINGS: &str = "request.timeout.ms=10000";
/// `VerifiableProducer` does not retry by default.
const PRODUCER_SETTINGS: &str =
    "enable.idempotence=true\nretries=2147483647\ndelivery.timeout.ms=300000";
const STREAMS_SETTINGS: &str = "group.protocol=streams\ncommit.interval.ms=500";

/// The programs, fetched and built.
pub(crate) struct Programs {
    tools: KafkaTools,
    librdkafka: Family,
    franz_go: Family,
}

impl Programs {
    /// Fetches and builds what is not in the cache.
    pub(crate) fn prepare() -> Result<Self> {
        let tools = KafkaTools::prepare()?.context("missing")?;

        // This also makes the archives with which the JVMs start.
        let _ = java(&[kafka_jars()?.join("*")]);
        streams_copier::command()?;

        let all = families(&std::env::current_exe()?.with_file_name("librdkafka-driver"));
        let family = |name: &str| -> Result<Family> {
            let family = all
                .iter()
                .find(|family| family.name() == name)
                .context("unknown client family")?;
            family.prepare()?.context("missing")?;

            Ok(family.clone())
        };

        Ok(Self {
            tools,
            librdkafka: family("librdkafka")?,
            franz_go: family("franz-go")?,
        })
    }
}

/// Starts all clients, with their logs in `out`. All but Kafka's copier use TLS and log in. That one has no option for
/// a login, so it uses the open listener, as the audit does.
pub(crate) fn start(programs: Programs, cluster: &Cluster, out: &Path) -> Result<Load> {
    cluster.tool(&format!(
        "kafka-configs --alter --group {SHARE_GROUP} --add-config share.auto.offset.reset=earliest"
    ))?;

    let mut starter = Starter {
        load: Load::new(reaching(&cluster.nodes.bootstrap())),
        bootstrap: cluster.nodes.addresses(SECURED),
        login: format!("{}\n{JAVA_SETTINGS}", login(cluster, PASSWORD)),
        cluster,
        out,
    };
    starter.start_tools(&Rc::new(programs.tools))?;
    starter.start_streams()?;
    starter.start_drivers(&programs.franz_go, &programs.librdkafka)?;
    starter.start_writer();

    Ok(starter.load)
}

/// Starts Kafka's copier again if it has ended. It does so at the end of its input, and after many errors.
pub(crate) fn keep_copying(load: &mut Load) -> Result<()> {
    if load.is_running(COPIER) {
        return Ok(());
    }

    load.restart(COPIER)
}

/// The name of a group, and the topic that it reads.
type Group = (&'static str, Topic);

struct Starter<'a> {
    load: Load,
    /// The addresses of the secured listener.
    bootstrap: String,
    /// The properties of a Java client there.
    login: String,
    cluster: &'a Cluster,
    out: &'a Path,
}

impl Starter<'_> {
    fn start_tools(&mut self, tools: &Rc<KafkaTools>) -> Result<()> {
        let tool = |name: &'static str, line: String| -> Start {
            let tools = Rc::clone(tools);
            Box::new(move || tools.start(name, &line.split_whitespace().collect::<Vec<_>>()))
        };

        let file = self.cluster.nodes.folder().join("java-client.properties");
        fs::write(&file, format!("{}\n{PRODUCER_SETTINGS}", self.login))?;

        let plain = PLAIN.name;
        let secured = format!(
            "--bootstrap-server {} --command-config {} --topic {plain}",
            self.bootstrap,
            file.display()
        );

        let line = format!("{secured} --throughput 20 --repeating-keys 24");
        self.load.run(Client {
            note: Box::new(note_sending),
            ..self.client(
                "verifiable-producer",
                tool("kafka-verifiable-producer", line),
            )
        })?;

        let line = format!(
            "{secured} --group-id verifiable --group-protocol classic --session-timeout 10000 --verbose"
        );
        let start = tool("kafka-verifiable-consumer", line);
        self.start_member("verifiable-consumer", ("verifiable", PLAIN), start)?;

        let line = format!(
            "--broker-list {} --input-topic {plain} --input-partition 0 --output-topic {} --consumer-group {COPIER} \
             --transactional-id {COPIER} --transaction-size 100 --enable-random-aborts --group-mode --use-group-metadata",
            self.cluster.nodes.bootstrap(),
            OF_KAFKA.name
        );
        self.load.run(Client {
            may_end: true,
            ..self.client(COPIER, tool("kafka-transactional-message-copier", line))
        })
    }

    fn start_streams(&mut self) -> Result<()> {
        let state = self.cluster.nodes.folder().join("streams");
        let state = state.display().to_string();
        let arguments = [
            &self.bootstrap,
            "streams",
            PLAIN.name,
            OF_STREAMS.name,
            "3",
            &state,
        ];
        let settings = self.login.lines().chain(STREAMS_SETTINGS.lines());
        let arguments: Vec<String> = arguments
            .into_iter()
            .chain(settings)
            .map(str::to_owned)
            .collect();

        let start = move || {
            let mut command = streams_copier::command()?;
            command.args(&arguments);
            Running::start("Kafka Streams", command)
        };
        self.load.run(self.client("streams", Box::new(start)))
    }

    fn start_drivers(&mut self, franz_go: &Family, librdkafka: &Family) -> Result<()> {
        let name = "franz-go-copier";
        let endless = [("output", OF_FRANZ_GO.name), ("records", "2000000000")];
        let start = self.driver(franz_go, "transactions", (name, SINGLE), &endless);
        self.load.run(self.client(name, start))?;

        let group = ("consumer-group", PLAIN);
        for name in ["franz-go-member-1", "franz-go-member-2"] {
            let start = self.driver(franz_go, "group-member", group, &[("protocol", "consumer")]);
            self.start_member(name, group, start)?;
        }

        let group = (SHARE_GROUP, PLAIN);
        let quick = [("holds", "false"), ("work_ms", "0")];
        for name in ["franz-go-worker-1", "franz-go-worker-2"] {
            let start = self.driver(franz_go, "share-worker", group, &quick);
            self.start_member(name, group, start)?;
        }

        // A login times out at a node that is cut off. One that a node refuses is found in its log.
        let cooperative = [
            ("session_ms", "10000"),
            ("heartbeat_ms", "1000"),
            ("assignor", "cooperative-sticky"),
            ("logins", "retry"),
        ];
        let group = ("classic-group", TIERED);
        for name in ["librdkafka-member-1", "librdkafka-member-2"] {
            let start = self.driver(librdkafka, "group-member", group, &cooperative);
            self.start_member(name, group, start)?;
        }

        Ok(())
    }

    fn start_writer(&mut self) {
        let authority = certificates(self.cluster).path("trust/ca.pem");
        let settings = [
            ("bootstrap.servers", self.bootstrap.as_str()),
            ("security.protocol", "sasl_ssl"),
            ("ssl.ca.location", &authority),
            ("sasl.mechanism", "SCRAM-SHA-512"),
            ("sasl.username", USER),
            ("sasl.password", PASSWORD),
            // Longer than any fault. If a login is renewed and times out, librdkafka fails the records that wait for
            // it.
            ("socket.timeout.ms", "60000"),
            ("reconnect.backoff.max.ms", "1000"),
        ];

        let writer = Writer {
            name: "librdkafka",
            topics: vec![TIERED, COMPACTED, SINGLE],
            interval: Duration::from_millis(200),
            value_bytes: 1000,
        };
        self.load.produce(writer, &settings);
    }

    fn start_member(&mut self, name: &'static str, group: Group, start: Start) -> Result<()> {
        // A group that never receives anything has to be missed.
        self.load.journal.lock().ledger.group(group.0, &group.1);

        self.load.run(Client {
            note: Box::new(move |line, reports| note_reading(line, &group, reports)),
            ..self.client(name, start)
        })
    }

    fn client(&self, name: &'static str, start: Start) -> Client {
        Client::new(name, self.out.to_owned(), start)
    }

    fn driver(
        &self,
        family: &Family,
        scenario: &'static str,
        (group, topic): Group,
        more: &[(&'static str, &str)],
    ) -> Start {
        let mut parameters = vec![
            ("tls", certificates(self.cluster).path(USER)),
            ("login", format!("{USER}:{PASSWORD}")),
        ];
        parameters.extend(
            more.iter()
                .map(|(name, value)| (*name, (*value).to_owned())),
        );

        let family = family.clone();
        let bootstrap = self.bootstrap.clone();
        Box::new(move || {
            family.start(&Play {
                scenario,
                bootstrap: &bootstrap,
                topic: topic.name,
                group,
                parameters: &parameters,
            })
        })
    }
}

/// Notes a report of Kafka's `VerifiableProducer`.
fn note_sending(line: &str, reports: &mut Reports) -> Result<()> {
    let report: Value = serde_json::from_str(line).unwrap_or_default();
    match report["name"].as_str() {
        Some("producer_send_success") => {
            reports.acknowledged(&PLAIN, claim(&report)?, Moment::now())
        }
        Some("producer_send_error") => bail!("an error reached the application: {line}"),
        _ => {}
    }

    Ok(())
}

/// Notes a report of a member of a group. Kafka's tools print JSON, and drivers print events.
fn note_reading(line: &str, (group, topic): &Group, reports: &mut Reports) -> Result<()> {
    let report: Value = serde_json::from_str(line).unwrap_or_default();
    match (report["name"].as_str(), Event::parse(line)?) {
        (Some("record_data"), _) => reports.received(group, topic, claim(&report)?, Moment::now()),
        (Some("offsets_committed"), _) if report["success"] == true => {
            for committed in report["offsets"].as_array().into_iter().flatten() {
                let (partition, offset) = place(committed)?;
                reports.ledger.group(group, topic).commit(partition, offset);
            }

            Ok(())
        }
        (_, Some(Event::Received(record))) => {
            let claim = Claim::parse(record.partition, record.offset, &record.value)?;
            reports.received(group, topic, claim, Moment::now())
        }
        // Of the members of groups, only share workers print this.
        (_, Some(Event::Committed(partition, offset))) => {
            reports.ledger.group(group, topic).accept(partition, offset)
        }
        _ => Ok(()),
    }
}

fn claim(report: &Value) -> Result<Claim> {
    let (partition, offset) = place(report)?;
    Claim::parse(
        partition,
        offset,
        report["value"].as_str().unwrap_or_default(),
    )
}

fn place(report: &Value) -> Result<(i32, i64)> {
    let place = report["partition"].as_i64().zip(report["offset"].as_i64());
    let (partition, offset) = place.with_context(|| report.to_string())?;
    Ok((partition.try_into()?, offset))
}
