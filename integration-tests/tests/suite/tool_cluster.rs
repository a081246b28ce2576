//! A cluster of Dohle or of Apache Kafka for the tests of tools, and calls of the tools in the binary.
//!
//! Each node has both roles, a rack and two log directories. Only the first one votes at the start.

use std::fs;
use std::process::Command;

use anyhow::{Context, Result};
use dohle_integration_tests::broker::{binary, wait_until_listening};
use dohle_integration_tests::java::java;
use dohle_integration_tests::kafka_tools::kafka_jars;
use dohle_integration_tests::ports::free_port;
use dohle_integration_tests::process::{Running, run_to_end};
use dohle_integration_tests::waiting::{PATIENCE, wait_for};
use tempfile::TempDir;

use crate::command_line::CLUSTER;

/// The program of the nodes.
#[derive(Clone, Copy)]
pub(crate) enum Server {
    Dohle,
    Kafka,
}

impl Server {
    fn command(self, class: &str) -> Result<Command> {
        let mut command = match self {
            Self::Dohle => Command::new(binary()?),
            Self::Kafka => java(&[kafka_jars()?.join("*")]),
        };
        command.args(matches!(self, Self::Dohle).then_some("kafka-run-class")).arg(class);
        Ok(command)
    }
}

pub(crate) struct ToolCluster {
    /// Dropped before the folder with their data.
    nodes: Vec<Running>,
    /// For each node: clients, controller, clients with TLS and SASL.
    pub(crate) ports: Vec<[u16; 3]>,
    pub(crate) folder: TempDir,
}

impl ToolCluster {
    /// Starts nodes with further `settings`. The word `secured` among them opens the third port, for `secure.properties`.
    pub(crate) fn start(server: Server, count: usize, settings: &[&str]) -> Result<Self> {
        let ports = (0..count).map(|_| [free_port(), free_port(), free_port()]).collect();
        let mut cluster = Self { nodes: Vec::new(), ports, folder: TempDir::with_prefix("dohle-test-")? };
        let (folder, first) = (cluster.folder.path().display().to_string(), cluster.ports[0][1]);
        let mut more = settings.join("\n");
        if settings.contains(&"secured") {
            more = more.replace("secured", &secure(&folder)?);
        }
        for (id, [port, controller, secure]) in (1..).zip(&cluster.ports) {
            let secure =
                if settings.contains(&"secured") { format!(",SASL_SSL://127.0.0.1:{secure}") } else { String::new() };
            let file = format!("{folder}/{id}.properties");
            let text = format!(
                "node.id={id}\nprocess.roles=broker,controller\ncontroller.listener.names=CONTROLLER\nbroker.rack=rack{id}\n\
                 listeners=PLAINTEXT://127.0.0.1:{port},CONTROLLER://127.0.0.1:{controller}{secure}\nmonitoring.listener=\n\
                 listener.security.protocol.map=PLAINTEXT:PLAINTEXT,CONTROLLER:PLAINTEXT,SASL_SSL:SASL_SSL\n\
                 controller.quorum.bootstrap.servers=127.0.0.1:{first}\nlog.dirs={folder}/{id}a,{folder}/{id}b\n\
                 offsets.topic.num.partitions=1\noffsets.topic.replication.factor=1\ngroup.initial.rebalance.delay.ms=0\n\
                 transaction.state.log.num.partitions=1\ntransaction.state.log.replication.factor=1\n\
                 transaction.state.log.min.isr=1\nauto.leader.rebalance.enable=false\nlog.cleaner.dedupe.buffer.size=2097152\n\
                 authorizer.class.name=org.apache.kafka.metadata.authorizer.StandardAuthorizer\n\
                 super.users=User:ANONYMOUS;User:admin\n{}\n",
                more.replace("FOLDER", &folder)
            );
            fs::write(&file, text)?;
            let mut format = server.command("kafka.tools.StorageTool")?;
            format.args([
                "format",
                "-t",
                CLUSTER,
                "-c",
                &file,
                if id == 1 { "--standalone" } else { "--no-initial-controllers" },
            ]);
            run_to_end(format)?;
            let mut start = server.command("kafka.Kafka")?;
            start.arg(file);
            let mut node = Running::start(format!("node {id}"), start)?;
            wait_until_listening(&mut node, *port)?;
            cluster.nodes.push(node);
        }
        until(&format!("kafka-cluster list-endpoints -b {}", cluster.address()), |lines| lines.len() > count)?;
        Ok(cluster)
    }

    /// The address of the first node.
    pub(crate) fn address(&self) -> String {
        format!("127.0.0.1:{}", self.ports[0][0])
    }

    pub(crate) fn kill(&mut self, id: usize) {
        self.nodes[id - 1].kill();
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
