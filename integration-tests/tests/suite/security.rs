//! Nodes with the settings of a secured Kafka: TLS, SASL and access rules, with Kafka's own tools as clients.

use std::fs;
use std::path::PathBuf;
use std::process::Command;

use anyhow::{Context, Result, ensure};
use dohle_integration_tests::broker::{binary, wait_until_listening};
use dohle_integration_tests::kafka_tools::KafkaTools;
use dohle_integration_tests::ports::free_port;
use dohle_integration_tests::process::{Running, said};
use libtest_mimic::Trial;
use tempfile::TempDir;

use crate::stage::{trial_with_brokers, with_tools};

pub(crate) const CLUSTER_ID: &str = "MkU3OEVBNTcwNTJENDM2Qg";
const ADMIN: &str = "SCRAM-SHA-512=[name=admin,password=admin-secret]";
const BOB: &str = "SCRAM-SHA-512=[name=bob,password=bob-secret]";

pub(crate) fn trials() -> Vec<Trial> {
    vec![
        trial_with_brokers("security::users_may_do_what_rules_allow", || with_tools(users_may_do_what_rules_allow)),
        trial_with_brokers("security::cluster_renews_its_sessions", || with_tools(cluster_renews_its_sessions)),
    ]
}

/// Nodes with certificates from `dohle certificates`.
struct Secured {
    /// Dropped before the folder with their data.
    nodes: Vec<Running>,
    folder: TempDir,
}

impl Secured {
    fn new() -> Result<Self> {
        let folder = TempDir::with_prefix("dohle-test-").context("create a folder for the nodes")?;
        let certificates = folder.path().join("certificates").display().to_string();
        let program = binary()?.display().to_string();
        said(&program, &["certificates", "--out", &certificates, "--node", "localhost,127.0.0.1", "--user", "carol"])?;
        Ok(Self { nodes: Vec::new(), folder })
    }

    fn path(&self, name: &str) -> PathBuf {
        self.folder.path().join(name)
    }

    /// The lines that begin with `ssl.` in a generated file.
    fn stores(&self, file: &str) -> Result<String> {
        let path = self.path("certificates").join(file);
        let text = fs::read_to_string(&path).with_context(|| format!("read {}", path.display()))?;
        Ok(text.lines().filter(|line| line.starts_with("ssl.")).map(|line| format!("{line}\n")).collect())
    }

    /// Formats and starts a node. `settings` has its own listeners; the rest is the same for all.
    fn start(&mut self, id: usize, port: u16, settings: &str) -> Result<()> {
        let login = |listener: &str, mechanism: &str, module: &str, more: &str| {
            format!(
                "listener.name.{listener}.{mechanism}.sasl.jaas.config=org.apache.kafka.common.security.{module} required \
                 username=\"admin\" password=\"admin-secret\"{more};\n"
            )
        };
        let scram = "scram.ScramLoginModule";
        let text = format!(
            "node.id={id}\nprocess.roles=broker,controller\ncontroller.listener.names=CONTROLLER\n\
             inter.broker.listener.name=CLIENTS\nlog.dirs={}\nmonitoring.listener=\ngroup.initial.rebalance.delay.ms=0\n\
             sasl.mechanism.inter.broker.protocol=SCRAM-SHA-512\nsasl.mechanism.controller.protocol=SCRAM-SHA-512\n\
             sasl.enabled.mechanisms=SCRAM-SHA-512,PLAIN\nlistener.name.controller.sasl.enabled.mechanisms=SCRAM-SHA-512\n\
             authorizer.class.name=org.apache.kafka.metadata.authorizer.StandardAuthorizer\nsuper.users=User:admin\n\
             {}{}{}{}{settings}",
            self.path(&format!("data{id}")).display(),
            self.stores("localhost/tls.properties")?,
            login("clients", "scram-sha-512", scram, ""),
            login("controller", "scram-sha-512", scram, ""),
            login("clients", "plain", "plain.PlainLoginModule", " user_bob=\"bob-secret\""),
        );
        let file = self.path(&format!("{id}.properties"));
        fs::write(&file, text)?;
        let (program, file) = (binary()?, file.display().to_string());
        let mut format =
            vec!["storage", "format", "-c", &file, "-t", CLUSTER_ID, "--add-scram", ADMIN, "--add-scram", BOB];
        if !settings.contains("quorum.voters") {
            format.push("--standalone");
        }
        said(&program.display().to_string(), &format)?;
        let mut command = Command::new(&program);
        command.args(["server", &file]);
        let mut node = Running::start(format!("node {id}"), command)?;
        // Other nodes must be there before this one serves clients.
        if settings.contains("quorum.voters") {
            self.nodes.push(node);
            return Ok(());
        }
        wait_until_listening(&mut node, port)?;
        self.nodes.push(node);
        Ok(())
    }

    /// Writes the settings of a client that logs in with a password.
    fn client(&self, user: &str, password: &str, protocol: &str, mechanism: &str, module: &str) -> Result<String> {
        let text = format!(
            "security.protocol={protocol}\nsasl.mechanism={mechanism}\nsasl.jaas.config=org.apache.kafka.common.security.{module} \
             required username=\"{user}\" password=\"{password}\";\n{}",
            self.stores("carol/client.properties")?
        );
        let file = self.path(&format!("{user}-{password}.properties"));
        fs::write(&file, text)?;
        Ok(file.display().to_string())
    }
}

fn users_may_do_what_rules_allow(tools: &KafkaTools) -> Result<()> {
    let (port, tls_port, controller) = (free_port(), free_port(), free_port());
    let mut secured = Secured::new()?;
    let settings = format!(
        "listeners=CLIENTS://localhost:{port},TLS://localhost:{tls_port},CONTROLLER://localhost:{controller}\n\
         listener.security.protocol.map=CLIENTS:SASL_SSL,TLS:SSL,CONTROLLER:SASL_SSL\nlistener.name.tls.ssl.client.auth=required\n\
         controller.quorum.bootstrap.servers=localhost:{controller}\noffsets.topic.replication.factor=1\n\
         ssl.principal.mapping.rules=RULE:^CN=([^,]+).*$/$1/,DEFAULT\n"
    );
    secured.start(1, port, &settings)?;
    let scram = |user: &str, password: &str| {
        secured.client(user, password, "SASL_SSL", "SCRAM-SHA-512", "scram.ScramLoginModule")
    };
    let (admin, alice, wrong) =
        (scram("admin", "admin-secret")?, scram("alice", "alice-secret")?, scram("alice", "guess")?);
    let bob = secured.client("bob", "bob-secret", "SASL_SSL", "PLAIN", "plain.PlainLoginModule")?;
    let carol = secured.path("certificates/carol/client.properties").display().to_string();
    let bootstrap = format!("localhost:{port}");
    let call = |tool: &str, client: &str, arguments: &[&str], input: &str| {
        let to = ["--bootstrap-server", &bootstrap, "--command-config", client];
        tools.run(tool, &[&to, arguments].concat(), input)
    };
    let done = |tool: &str, arguments: &[&str]| {
        let finished = call(tool, &admin, arguments, "")?;
        ensure!(finished.status.success(), "{tool} {arguments:?}: {finished:?}");
        anyhow::Ok(())
    };
    done("kafka-topics", &["--create", "--topic", "orders", "--partitions", "1"])?;
    let user = ["--entity-type", "users", "--entity-name", "alice"];
    done(
        "kafka-configs",
        &[&["--alter", "--add-config", "SCRAM-SHA-512=[password=alice-secret]"], &user[..]].concat(),
    )?;

    let refused = |client: &str, words: &str| {
        let finished = call("kafka-topics", client, &["--describe", "--topic", "orders"], "")?;
        ensure!(!finished.status.success() && finished.text().contains(words), "no {words:?} in {finished:?}");
        anyhow::Ok(())
    };
    refused(&wrong, "Authentication failed during authentication due to invalid credentials")?;
    refused(&alice, "Topic 'orders' does not exist as expected")?;
    refused(&bob, "Topic 'orders' does not exist as expected")?;
    done("kafka-acls", &["--add", "--allow-principal", "User:alice", "--producer", "--topic", "orders"])?;
    done(
        "kafka-acls",
        &["--add", "--allow-principal", "User:alice", "--consumer", "--topic", "orders", "--group", "g"],
    )?;
    let sent = call("kafka-console-producer", &alice, &["--topic", "orders"], "hello\n")?;
    ensure!(sent.status.success() && !sent.text().contains("ERROR"), "{sent:?}");
    let reading = ["--topic", "orders", "--from-beginning", "--group", "g", "--max-messages", "1"];
    let read = call("kafka-console-consumer", &alice, &reading, "")?;
    ensure!(read.output.iter().any(|line| line == "hello"), "{read:?}");

    // The same user by certificate, on a listener without passwords.
    let prefix = ["--topic", "ord", "--resource-pattern-type", "prefixed", "--operation", "Describe"];
    done("kafka-acls", &[&["--add", "--allow-principal", "User:carol"], &prefix[..]].concat())?;
    let to = format!("localhost:{tls_port}");
    let listed = tools.run("kafka-topics", &["--bootstrap-server", &to, "--command-config", &carol, "--list"], "")?;
    ensure!(listed.output.iter().any(|line| line == "orders"), "{listed:?}");
    Ok(())
}

fn cluster_renews_its_sessions(tools: &KafkaTools) -> Result<()> {
    let ports: Vec<(u16, u16)> = (0..3).map(|_| (free_port(), free_port())).collect();
    let mut secured = Secured::new()?;
    let voters: Vec<String> =
        ports.iter().zip(1..).map(|((_, controller), id)| format!("{id}@localhost:{controller}")).collect();
    for ((port, controller), id) in ports.iter().zip(1..) {
        let settings = format!(
            "listeners=CLIENTS://localhost:{port},CONTROLLER://localhost:{controller}\n\
             listener.security.protocol.map=CLIENTS:SASL_PLAINTEXT,CONTROLLER:SASL_SSL\nconnections.max.reauth.ms=4000\n\
             controller.quorum.voters={}\ndefault.replication.factor=3\nmin.insync.replicas=2\n",
            voters.join(",")
        );
        secured.start(id, *port, &settings)?;
    }
    for ((port, _), node) in ports.iter().zip(&mut secured.nodes) {
        wait_until_listening(node, *port)?;
    }
    let admin = secured.client("admin", "admin-secret", "SASL_PLAINTEXT", "SCRAM-SHA-512", "scram.ScramLoginModule")?;
    let to = format!("localhost:{},localhost:{}", ports[0].0, ports[1].0);
    let to = ["--bootstrap-server", &to, "--command-config", &admin];
    tools.succeed("kafka-topics", &[&to[..], &["--create", "--topic", "orders", "--partitions", "3"]].concat(), "")?;
    // Each session is renewed at least twice.
    let load = ["--topic", "orders", "--num-records", "20000", "--record-size", "100", "--throughput", "2000"];
    let load = tools.succeed("kafka-producer-perf-test", &[&load[..], &to].concat(), "")?;
    let sent = load.output.iter().any(|line| line.starts_with("20000 records sent"));
    ensure!(sent && !load.text().contains("Exception"), "{load:?}");
    let described =
        tools.succeed("kafka-topics", &[&to[..], &["--describe", "--under-replicated-partitions"]].concat(), "")?;
    ensure!(described.output.iter().all(String::is_empty), "{described:?}");
    for node in &secured.nodes {
        let log = [node.output(), node.errors()].concat();
        let lost = log.iter().find(|line| line.contains("cannot renew") || line.contains("session has ended"));
        ensure!(lost.is_none(), "{lost:?}");
    }
    Ok(())
}
