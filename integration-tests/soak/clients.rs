//! The client programs: Kafka's own tools, Kafka Streams, and the drivers of librdkafka and franz-go.

use std::fs;
use std::path::Path;
use std::rc::Rc;

use anyhow::{Context, Result, bail, ensure};
use dohle_integration_tests::access::{PASSWORD, USER};
use dohle_integration_tests::events::Event;
use dohle_integration_tests::families::{Family, Play, families};
use dohle_integration_tests::java::java;
use dohle_integration_tests::kafka_tools::{KafkaTools, kafka_jars};
use dohle_integration_tests::process::Running;
use dohle_integration_tests::streams_copier;
use serde_json::Value;

use crate::audit::{Audit, word};
use crate::cluster::Cluster;
use crate::ledger::Claim;
use crate::logs::append;
use crate::topics::{OF_FRANZ_GO, OF_KAFKA, OF_STREAMS, PLAIN, SINGLE, TIERED};

const PRODUCER: &str = "verifiable-producer";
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

type Start = Box<dyn Fn() -> Result<Running>>;

struct Client {
    name: &'static str,
    /// The group for which it reports deliveries, and their topic.
    group: Option<(&'static str, &'static str)>,
    start: Start,
    process: Running,
}

/// The running programs. They are killed when this is dropped.
pub(crate) struct Clients(Vec<Client>);

impl Clients {
    /// Starts all programs. All but Kafka's copier use TLS and log in.
    pub(crate) fn start(programs: Programs, cluster: &Cluster, audit: &mut Audit) -> Result<Self> {
        cluster.tool(&format!(
            "kafka-configs --alter --group {SHARE_GROUP} --add-config share.auto.offset.reset=earliest"
        ))?;

        let Programs {
            tools,
            librdkafka,
            franz_go,
        } = programs;
        let tools = Rc::new(tools);
        let bootstrap = cluster.secured_bootstrap();
        let plain = PLAIN.name;
        let login = format!("{}\n{JAVA_SETTINGS}", cluster.login(PASSWORD));
        let file = cluster.nodes.folder().join("java-client.properties");
        fs::write(&file, format!("{login}\n{PRODUCER_SETTINGS}"))?;

        let secured = format!(
            "--bootstrap-server {bootstrap} --command-config {} --topic {plain}",
            file.display()
        );
        let tool = |name: &'static str, line: String| -> Start {
            let tools = Rc::clone(&tools);
            Box::new(move || tools.start(name, &line.split_whitespace().collect::<Vec<_>>()))
        };

        let driver = |family: &Family,
                      scenario: &'static str,
                      (group, topic),
                      more: &[(&'static str, &str)]|
         -> Start {
            let mut parameters = vec![
                ("tls", cluster.certificates().path(USER)),
                ("login", format!("{USER}:{PASSWORD}")),
            ];
            parameters.extend(
                more.iter()
                    .map(|(name, value)| (*name, (*value).to_owned())),
            );

            let family = family.clone();
            let bootstrap = bootstrap.clone();
            Box::new(move || {
                family.start(&Play {
                    scenario,
                    bootstrap: &bootstrap,
                    topic,
                    group,
                    parameters: &parameters,
                })
            })
        };

        let mut clients = Vec::new();
        let mut add =
            |name, group: Option<(&'static str, &'static str)>, start: Start| -> Result<()> {
                if let Some((group, topic)) = group {
                    // A group that never receives anything has to be missed.
                    audit.group(group, topic);
                }

                clients.push(Client {
                    name,
                    group,
                    process: start()?,
                    start,
                });

                Ok(())
            };

        add(
            PRODUCER,
            None,
            tool(
                "kafka-verifiable-producer",
                format!("{secured} --throughput 20 --repeating-keys 24"),
            ),
        )?;

        let line = format!(
            "{secured} --group-id verifiable --group-protocol classic --session-timeout 10000 --verbose"
        );
        add(
            "verifiable-consumer",
            Some(("verifiable", plain)),
            tool("kafka-verifiable-consumer", line),
        )?;

        let line = format!(
            "--broker-list {} --input-topic {plain} --input-partition 0 --output-topic {} --consumer-group {COPIER} \
             --transactional-id {COPIER} --transaction-size 100 --enable-random-aborts --group-mode --use-group-metadata",
            cluster.nodes.bootstrap(),
            OF_KAFKA.name
        );

        add(
            COPIER,
            None,
            tool("kafka-transactional-message-copier", line),
        )?;

        let state = cluster.nodes.folder().join("streams");
        let mut arguments = [&bootstrap, "streams", plain, OF_STREAMS.name, "3"]
            .map(str::to_owned)
            .to_vec();
        arguments.push(state.display().to_string());

        arguments.extend(
            login
                .lines()
                .chain(STREAMS_SETTINGS.lines())
                .map(str::to_owned),
        );

        let streams = move || {
            let mut command = streams_copier::command()?;
            command.args(&arguments);
            Running::start("Kafka Streams", command)
        };
        add("streams", None, Box::new(streams))?;

        let endless = [("output", OF_FRANZ_GO.name), ("records", "2000000000")];
        add(
            "franz-go-copier",
            None,
            driver(
                &franz_go,
                "transactions",
                ("franz-go-copier", SINGLE.name),
                &endless,
            ),
        )?;

        let group = ("consumer-group", plain);
        for name in ["franz-go-member-1", "franz-go-member-2"] {
            add(
                name,
                Some(group),
                driver(
                    &franz_go,
                    "group-member",
                    group,
                    &[("protocol", "consumer")],
                ),
            )?;
        }

        let group = (SHARE_GROUP, plain);
        let quick = [("holds", "false"), ("work_ms", "0")];
        for name in ["franz-go-worker-1", "franz-go-worker-2"] {
            add(
                name,
                Some(group),
                driver(&franz_go, "share-worker", group, &quick),
            )?;
        }

        let group = ("classic-group", TIERED.name);

        // A login times out at a node that is cut off. One that a node refuses is found in its log.
        let cooperative = [
            ("session_ms", "10000"),
            ("heartbeat_ms", "1000"),
            ("assignor", "cooperative-sticky"),
            ("logins", "retry"),
        ];

        for name in ["librdkafka-member-1", "librdkafka-member-2"] {
            add(
                name,
                Some(group),
                driver(&librdkafka, "group-member", group, &cooperative),
            )?;
        }

        Ok(Self(clients))
    }

    /// Passes the new reports of all clients to the audit, and writes their logs into `out`.
    ///
    /// # Errors
    /// A report is a violation, or a client has ended that should not.
    pub(crate) fn collect(&mut self, audit: &mut Audit, out: &Path) -> Result<()> {
        for client in &mut self.0 {
            let is_running = client.process.is_running();
            client.collect(audit, out)?;
            ensure!(
                is_running || client.name == COPIER,
                "{} has ended, and its log says why",
                client.name
            );
        }

        Ok(())
    }

    /// Starts Kafka's copier again if it has ended. It does so at the end of its input, and after many errors.
    pub(crate) fn keep_copying(&mut self, audit: &mut Audit, out: &Path) -> Result<()> {
        if self.named(COPIER)?.process.is_running() {
            Ok(())
        } else {
            self.restart(COPIER, audit, out)
        }
    }

    /// Kills a client, and starts it again.
    pub(crate) fn restart(&mut self, name: &str, audit: &mut Audit, out: &Path) -> Result<()> {
        let client = self.named(name)?;
        client.process.kill();
        client.process.wait_for_end_of_output();
        client.collect(audit, out)?;
        client.process = (client.start)()?;
        Ok(())
    }

    fn named(&mut self, name: &str) -> Result<&mut Client> {
        self.0
            .iter_mut()
            .find(|client| client.name == name)
            .context("unknown client")
    }
}

impl Client {
    fn collect(&self, audit: &mut Audit, out: &Path) -> Result<()> {
        append(out, self.name, &self.process.take_errors())?;
        self.process
            .take_output()
            .iter()
            .try_for_each(|line| self.note(line, audit))
            .context(self.name)
    }

    fn note(&self, line: &str, audit: &mut Audit) -> Result<()> {
        // Kafka's tools print JSON, and drivers print events.
        let report: Value = serde_json::from_str(line).unwrap_or_default();

        let place = |it: &Value| -> Result<(i32, i64)> {
            let (partition, offset) = it["partition"]
                .as_i64()
                .zip(it["offset"].as_i64())
                .context(line.to_owned())?;
            Ok((partition.try_into()?, offset))
        };

        let claim = |(partition, offset), value: Option<&str>| -> Result<Claim> {
            Ok(Claim {
                partition,
                offset,
                number: word(value.map(str::as_bytes), 0)?,
            })
        };

        let Some((group, topic)) = self.group else {
            match report["name"].as_str() {
                Some("producer_send_success") => audit.acknowledge(
                    PLAIN.name,
                    claim(place(&report)?, report["value"].as_str())?,
                ),
                Some("producer_send_error") => bail!("an error reached the application: {line}"),
                _ => {}
            }

            return Ok(());
        };

        let group = audit.group(group, topic);

        match (report["name"].as_str(), Event::parse(line)?) {
            (Some("record_data"), _) => {
                group.receive(claim(place(&report)?, report["value"].as_str())?)
            }
            (Some("offsets_committed"), _) if report["success"] == true => {
                let mut offsets = report["offsets"].as_array().into_iter().flatten();
                offsets.try_for_each(|it| {
                    place(it).map(|(partition, offset)| group.commit(partition, offset))
                })
            }
            (_, Some(Event::Received(it))) => {
                group.receive(claim((it.partition, it.offset), Some(&it.value))?)
            }
            // Of the members of groups, only share workers print this.
            (_, Some(Event::Committed(partition, offset))) => group.accept(partition, offset),
            _ => Ok(()),
        }
    }
}
