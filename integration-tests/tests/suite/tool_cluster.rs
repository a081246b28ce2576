//! A cluster of Dohle or of Apache Kafka for the tests of tools, and calls of the tools in the binary.
//!
//! Each node has both roles, a rack and two log directories. Only the first one votes at the start. With ZooKeeper, the
//! last one is the controller, so that tools have to find it.

use std::fs;
use std::process::Command;

use anyhow::{Context, Result, bail};
use dohle_integration_tests::broker::{binary, wait_until_listening};
use dohle_integration_tests::certificates::Certificates;
use dohle_integration_tests::java::java;
use dohle_integration_tests::kafka_tools::earlier_kafka_jars;
use dohle_integration_tests::nodes::{
    Builder, Listener, Nodes, Program, Purpose, Quorum, Roles, dohle, earlier_kafka, kafka,
    with_roles,
};
use dohle_integration_tests::ports::free_port;
use dohle_integration_tests::process::Running;
use dohle_integration_tests::waiting::{PATIENCE, wait_for};

const SETTINGS: &str =
    "offsets.topic.num.partitions=1\noffsets.topic.replication.factor=1\ngroup.initial.rebalance.delay.ms=0
transaction.state.log.num.partitions=1\ntransaction.state.log.replication.factor=1\ntransaction.state.log.min.isr=1
share.coordinator.state.topic.num.partitions=1\nshare.coordinator.state.topic.replication.factor=1
share.coordinator.state.topic.min.isr=1\nauto.leader.rebalance.enable=false\nlog.cleaner.dedupe.buffer.size=2097152\nsuper.users=User:ANONYMOUS;User:admin
authorizer.class.name=org.apache.kafka.metadata.authorizer.StandardAuthorizer
listener.security.protocol.map=PLAINTEXT:PLAINTEXT,CONTROLLER:PLAINTEXT,SASL_SSL:SASL_SSL";

/// The program of the nodes.
#[derive(Clone, Copy)]
pub(crate) enum Server<'a> {
    Dohle,
    Kafka,
    /// Apache Kafka in this version before 4.0, with KRaft.
    EarlierKafka(&'a str),
    /// The same with ZooKeeper.
    KafkaWithZooKeeper(&'a str),
}

impl<'a> Server<'a> {
    /// Reads `dohle`, `kafka`, `kafka-VERSION` or `zookeeper-VERSION`.
    pub(crate) fn named(name: &'a str) -> Result<Self> {
        Ok(match name.split_once('-').unwrap_or((name, "")) {
            ("dohle", "") => Self::Dohle,
            ("kafka", "") => Self::Kafka,
            ("kafka", version) => Self::EarlierKafka(version),
            ("zookeeper", version) => Self::KafkaWithZooKeeper(version),
            _ => bail!("{name} is not dohle, kafka, kafka-VERSION or zookeeper-VERSION"),
        })
    }

    fn program(self) -> Result<Program> {
        match self {
            Self::Dohle => dohle(),
            Self::Kafka => kafka(),
            Self::EarlierKafka(version) | Self::KafkaWithZooKeeper(version) => {
                earlier_kafka(version)
            }
        }
    }

    fn roles(self, id: i32) -> Roles {
        match self {
            Self::KafkaWithZooKeeper(_) => Roles::Broker,
            Self::EarlierKafka(_) if id > 1 => Roles::Broker,
            _ => Roles::Combined,
        }
    }
}

pub(crate) struct ToolCluster {
    _zookeeper: Option<Running>,
    pub(crate) nodes: Nodes,
}

impl ToolCluster {
    /// Starts nodes with further `settings`. The word `secured` among them adds a listener for `secure.properties`.
    pub(crate) fn start(server: Server<'_>, count: i32, settings: &[&str]) -> Result<Self> {
        let builder = with_roles((1..=count).map(|id| (id, server.roles(id))))?.settings(SETTINGS);
        let program = server.program()?;
        let folder = builder.folder().display().to_string();
        let mut builder = builder.each(|node| {
            node.program = program.clone();
            node.log_directories = ["a", "b"]
                .map(|disk| format!("{folder}/{}{disk}", node.id).into())
                .into();
            node.set(&format!("broker.rack=rack{}", node.id));
        });

        let mut ids: Vec<i32> = (1..=count).collect();
        let mut zookeeper = None;
        builder = match server {
            Server::Dohle | Server::Kafka => builder.quorum(Quorum::Standalone),
            Server::EarlierKafka(_) => builder,
            Server::KafkaWithZooKeeper(version) => {
                let port = free_port();
                zookeeper = Some(start_zookeeper(version, &folder, port)?);
                ids.reverse();
                let authorizer = "authorizer.class.name=kafka.security.authorizer.AclAuthorizer";
                builder.quorum(Quorum::ZooKeeper(port)).settings(authorizer)
            }
        };

        for setting in settings {
            builder = match *setting {
                "secured" => secure(builder)?,
                _ => builder.settings(&setting.replace("FOLDER", &folder)),
            };
        }

        let mut cluster = Self {
            _zookeeper: zookeeper,
            nodes: builder.format()?,
        };
        ids.iter().try_for_each(|id| cluster.nodes.start(*id))?;

        until(
            &format!("kafka-cluster list-endpoints -b {}", cluster.address()),
            |lines| lines.len() > ids.len(),
        )?;

        Ok(cluster)
    }

    /// The address of the first node.
    pub(crate) fn address(&self) -> String {
        self.nodes[1].address()
    }

    /// The address of one of its listeners. Nothing listens there if it has no such listener.
    pub(crate) fn address_of(&self, listener: &str) -> String {
        self.nodes[1]
            .listener(listener)
            .map_or_else(|_| "127.0.0.1:0".to_owned(), Listener::address)
    }
}

/// Starts the ZooKeeper that comes with this version of Kafka.
pub(crate) fn start_zookeeper(version: &str, folder: &str, port: u16) -> Result<Running> {
    let file = format!("{folder}/zookeeper.properties");
    fs::write(
        &file,
        format!("clientPortAddress=127.0.0.1\nclientPort={port}\ndataDir={folder}/zookeeper\n"),
    )?;

    let mut command = java(&[earlier_kafka_jars(version)?.join("*")]);
    command.args([
        "-Dzookeeper.admin.enableServer=false",
        "-Dzookeeper.forceSync=no",
    ]);
    command.args(["org.apache.zookeeper.server.ZooKeeperServerMain", &file]);

    let mut zookeeper = Running::start("ZooKeeper", command)?;
    wait_until_listening(&mut zookeeper, port)?;
    Ok(zookeeper)
}

/// Adds a listener with TLS and SASL, and writes the files of two clients: a super user, and a guest without rights.
fn secure(builder: Builder) -> Result<Builder> {
    let certificates = Certificates::make(builder.folder(), &[], "admin")?;
    let login = "sasl.jaas.config=org.apache.kafka.common.security.plain.PlainLoginModule required";
    for (file, user) in [("secure", "admin"), ("guest", "guest")] {
        let account = format!(
            "security.protocol=SASL_SSL\nsasl.mechanism=PLAIN\n{login} username=\"{user}\" password=\"secret\";\n"
        );
        fs::write(
            builder.folder().join(format!("{file}.properties")),
            account + &certificates.trust_settings()?,
        )?;
    }

    let users = format!(
        "listener.name.sasl_ssl.plain.{login} user_admin=\"secret\" user_guest=\"secret\";"
    );
    let settings = format!(
        "sasl.enabled.mechanisms=PLAIN\n{users}\n{}",
        certificates.node_settings()?
    );

    Ok(builder
        .listener("SASL_SSL", "SASL_SSL", Purpose::Clients)
        .settings(&settings))
}

/// Starts the binary with the words of a line.
pub(crate) fn start(line: &str) -> Result<Running> {
    let mut command = Command::new(binary()?);
    command.args(line.split_whitespace());
    Running::start(line, command)
}

/// Returns the output of a call that must succeed.
pub(crate) fn call(line: &str) -> Result<Vec<String>> {
    Ok(start(line)?.succeed(PATIENCE)?.output)
}

/// Repeats a call until its output is as expected.
pub(crate) fn until(line: &str, is_expected: impl Fn(&[String]) -> bool) -> Result<()> {
    let waited = wait_for(line, PATIENCE, || {
        call(line)
            .is_ok_and(|lines| is_expected(&lines))
            .then_some(())
    });
    waited.with_context(|| format!("the last result: {:?}", call(line)))
}
