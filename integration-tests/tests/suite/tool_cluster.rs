//! A cluster of Dohle or of Apache Kafka for the tests of tools, and calls of the tools in the binary.
//!
//! Each node has both roles, a rack and two log directories. Only the first one votes at the start. With ZooKeeper, the
//! last one is the controller, so that tools have to find it.

use std::collections::BTreeMap;
use std::fs;
use std::process::Command;

use anyhow::{Context, Result, bail};
use dohle_integration_tests::broker::{binary, wait_until_listening};
use dohle_integration_tests::java::java;
use dohle_integration_tests::kafka_tools::{earlier_kafka_jars, kafka_jars};
use dohle_integration_tests::ports::free_port;
use dohle_integration_tests::process::{Running, run_to_end};
use dohle_integration_tests::waiting::{PATIENCE, wait_for};
use tempfile::TempDir;

use crate::command_line::CLUSTER;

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

    fn command(self, class: &str) -> Result<Command> {
        let mut command = match self {
            Self::Dohle => Command::new(binary()?),
            Self::Kafka => java(&[kafka_jars()?.join("*")]),
            Self::EarlierKafka(version) | Self::KafkaWithZooKeeper(version) => {
                let mut command = java(&[earlier_kafka_jars(version)?.join("*")]);
                command.args(["-Dzookeeper.admin.enableServer=false", "-Dzookeeper.forceSync=no"]);
                command
            }
        };
        command.args(matches!(self, Self::Dohle).then_some("kafka-run-class")).arg(class);
        Ok(command)
    }

    /// The settings with which node `id` takes part in the cluster. `first` is the port of the first controller or of ZooKeeper.
    /// Returns them with the node's listener for controllers, if it has one, after a comma.
    fn membership(self, id: usize, first: u16, own: u16) -> (String, String) {
        const KRAFT: &str = "controller.listener.names=CONTROLLER\n\
                             authorizer.class.name=org.apache.kafka.metadata.authorizer.StandardAuthorizer";
        let (roles, voters) = match self {
            Self::KafkaWithZooKeeper(_) => {
                let authorizer = "authorizer.class.name=kafka.security.authorizer.AclAuthorizer";
                return (format!("broker.id={id}\nzookeeper.connect=127.0.0.1:{first}\n{authorizer}"), String::new());
            }
            Self::EarlierKafka(_) if id > 1 => ("broker", "voters=1@"),
            Self::EarlierKafka(_) => ("broker,controller", "voters=1@"),
            Self::Dohle | Self::Kafka => ("broker,controller", "bootstrap.servers="),
        };
        let listener = if roles == "broker" { String::new() } else { format!(",CONTROLLER://127.0.0.1:{own}") };
        (format!("node.id={id}\nprocess.roles={roles}\ncontroller.quorum.{voters}127.0.0.1:{first}\n{KRAFT}"), listener)
    }

    fn format(self, id: usize, file: &str) -> Result<()> {
        let voting = match self {
            Self::KafkaWithZooKeeper(_) => return Ok(()),
            Self::EarlierKafka(_) => None,
            Self::Dohle | Self::Kafka => Some(if id == 1 { "--standalone" } else { "--no-initial-controllers" }),
        };
        let mut format = self.command("kafka.tools.StorageTool")?;
        format.args(["format", "-t", CLUSTER, "-c", file]).args(voting);
        run_to_end(format)
    }
}

pub(crate) struct ToolCluster {
    /// Dropped before the folder with their data.
    nodes: BTreeMap<usize, Running>,
    zookeeper: Option<Running>,
    /// For each node: clients, controller, clients with TLS and SASL.
    pub(crate) ports: Vec<[u16; 3]>,
    pub(crate) folder: TempDir,
}

impl ToolCluster {
    /// Starts nodes with further `settings`. The word `secured` among them opens the third port, for `secure.properties`.
    pub(crate) fn start(server: Server<'_>, count: usize, settings: &[&str]) -> Result<Self> {
        let ports = (0..count).map(|_| [free_port(), free_port(), free_port()]).collect();
        let mut cluster =
            Self { nodes: BTreeMap::new(), zookeeper: None, ports, folder: TempDir::with_prefix("dohle-test-")? };
        let (folder, first) = (cluster.folder.path().display().to_string(), cluster.ports[0][1]);
        let mut more = settings.join("\n");
        if settings.contains(&"secured") {
            more = more.replace("secured", &secure(&folder)?);
        }
        let mut ids: Vec<usize> = (1..=count).collect();
        if let Server::KafkaWithZooKeeper(_) = server {
            let mut start = server.command("org.apache.zookeeper.server.ZooKeeperServerMain")?;
            let file = format!("{folder}/zookeeper.properties");
            fs::write(&file, format!("clientPortAddress=127.0.0.1\nclientPort={first}\ndataDir={folder}/zookeeper\n"))?;
            start.arg(file);
            wait_until_listening(cluster.zookeeper.insert(Running::start("ZooKeeper", start)?), first)?;
            ids.reverse();
        }
        for id in ids {
            let [port, controller, secure] = cluster.ports[id - 1];
            let (membership, controller) = server.membership(id, first, controller);
            let secure =
                if settings.contains(&"secured") { format!(",SASL_SSL://127.0.0.1:{secure}") } else { String::new() };
            let file = format!("{folder}/{id}.properties");
            let text = format!(
                "{membership}\nbroker.rack=rack{id}\nlisteners=PLAINTEXT://127.0.0.1:{port}{controller}{secure}\nmonitoring.listener=\n\
                 listener.security.protocol.map=PLAINTEXT:PLAINTEXT,CONTROLLER:PLAINTEXT,SASL_SSL:SASL_SSL\n\
                 log.dirs={folder}/{id}a,{folder}/{id}b\n\
                 offsets.topic.num.partitions=1\noffsets.topic.replication.factor=1\ngroup.initial.rebalance.delay.ms=0\n\
                 transaction.state.log.num.partitions=1\ntransaction.state.log.replication.factor=1\n\
                 transaction.state.log.min.isr=1\nauto.leader.rebalance.enable=false\nlog.cleaner.dedupe.buffer.size=2097152\n\
                 super.users=User:ANONYMOUS;User:admin\n{}\n",
                more.replace("FOLDER", &folder)
            );
            fs::write(&file, text)?;
            server.format(id, &file)?;
            let mut start = server.command("kafka.Kafka")?;
            start.arg(file);
            let mut node = Running::start(format!("node {id}"), start)?;
            wait_until_listening(&mut node, port)?;
            cluster.nodes.insert(id, node);
        }
        until(&format!("kafka-cluster list-endpoints -b {}", cluster.address()), |lines| lines.len() > count)?;
        Ok(cluster)
    }

    /// The address of the first node.
    pub(crate) fn address(&self) -> String {
        format!("127.0.0.1:{}", self.ports[0][0])
    }

    pub(crate) fn kill(&mut self, id: usize) {
        // Dropping the process kills it.
        self.nodes.remove(&id);
    }
}

/// Writes certificates, and the files of two clients: a super user, and a guest without rights. Returns the settings of the nodes.
fn secure(folder: &str) -> Result<String> {
    call(&format!("certificates --out {folder}/certificates --node localhost,127.0.0.1 --user admin"))?;
    let stores = |file: &str| -> Result<String> {
        let text = fs::read_to_string(format!("{folder}/certificates/{file}"))?;
        Ok(text.split_inclusive('\n').filter(|line| line.starts_with("ssl.")).collect())
    };
    let login = "sasl.jaas.config=org.apache.kafka.common.security.plain.PlainLoginModule required";
    for (file, user) in [("secure", "admin"), ("guest", "guest")] {
        let account = format!(
            "security.protocol=SASL_SSL\nsasl.mechanism=PLAIN\n{login} username=\"{user}\" password=\"secret\";\n"
        );
        fs::write(format!("{folder}/{file}.properties"), account + &stores("admin/client.properties")?)?;
    }
    let users = format!("listener.name.sasl_ssl.plain.{login} user_admin=\"secret\" user_guest=\"secret\";");
    Ok(format!("sasl.enabled.mechanisms=PLAIN\n{users}\n{}", stores("localhost/tls.properties")?))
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
    let waited = wait_for(line, PATIENCE, || call(line).is_ok_and(|lines| is_expected(&lines)).then_some(()));
    waited.with_context(|| format!("the last result: {:?}", call(line)))
}
