//! Security that changes while a cluster runs: other key stores, and another listener for the controllers.

use std::fs;
use std::process::Command;

use anyhow::{Result, ensure};
use dohle_integration_tests::broker::{binary, wait_until_listening};
use dohle_integration_tests::ports::free_port;
use dohle_integration_tests::process::{Running, said};
use dohle_integration_tests::waiting::PATIENCE;
use libtest_mimic::{Completion, Trial};
use tempfile::TempDir;

use crate::security::CLUSTER_ID;
use crate::stage::trial_with_brokers;

const PROVIDER: &str = "config.providers=file\n\
                        config.providers.file.class=org.apache.kafka.common.config.provider.FileConfigProvider\n";

pub(crate) fn trials() -> Vec<Trial> {
    let trial = |name: &str, body: fn() -> Result<()>| {
        trial_with_brokers(format!("security::{name}"), move || body().map(|()| Completion::Completed))
    };
    vec![
        trial("key_store_changes_with_a_dynamic_setting", key_store_changes_with_a_dynamic_setting),
        trial("controllers_found_a_cluster_with_an_account_each", || {
            Quorum::start(Voters::Static, &["NEW"])?.create_topic(0)
        }),
        trial("static_voters_change_their_listener_one_by_one", || change_listener(Voters::Static)),
        trial("dynamic_voters_change_their_listener_one_by_one", || change_listener(Voters::Dynamic)),
    ]
}

/// Runs a command whose arguments have no blanks.
fn dohle(arguments: &str) -> Result<String> {
    said(&binary()?.display().to_string(), &arguments.split_whitespace().collect::<Vec<_>>())
}

fn start(file: &str) -> Result<Running> {
    let mut command = Command::new(binary()?);
    command.args(["server", file]);
    Running::start(file, command)
}

fn restart(node: &mut Running, file: &str, port: u16) -> Result<()> {
    node.terminate();
    node.wait(PATIENCE)?;
    *node = start(file)?;
    wait_until_listening(node, port)
}

fn refused(outcome: Result<String>, words: &str) -> Result<()> {
    ensure!(outcome.as_ref().is_err_and(|error| error.to_string().contains(words)), "no {words:?} in {outcome:?}");
    Ok(())
}

fn key_store_changes_with_a_dynamic_setting() -> Result<()> {
    let folder = TempDir::with_prefix("dohle-test-")?;
    let root = folder.path().display();
    for authority in ["old", "new"] {
        dohle(&format!("certificates --out {root}/{authority} --node localhost"))?;
        let from = |name: &str| format!("{name}=${{file:{root}/{authority}/trust/client.properties:{name}}}\n");
        let client = ["security.protocol", "ssl.truststore.location", "ssl.truststore.password"].map(from).concat();
        fs::write(format!("{root}/{authority}.properties"), format!("{PROVIDER}{client}"))?;
    }
    let (nodes, clients, controller) = (free_port(), free_port(), free_port());
    let file = format!("{root}/server.properties");
    let settings = format!(
        "{}node.id=1\nprocess.roles=broker,controller\ncontroller.listener.names=CONTROLLER\nlog.dirs={root}/data\n\
         listeners=SSL://localhost:{nodes},CLIENTS://localhost:{clients},CONTROLLER://localhost:{controller}\n\
         advertised.listeners=SSL://localhost:{nodes},CLIENTS://localhost:{clients}\nmonitoring.listener=\n\
         listener.security.protocol.map=SSL:SSL,CLIENTS:SSL,CONTROLLER:PLAINTEXT\nssl.client.auth=none\n\
         controller.quorum.voters=1@localhost:{controller}\n{PROVIDER}config.providers.file.param.allowed.paths={root}/new\n",
        fs::read_to_string(format!("{root}/old/localhost/tls.properties"))?
    );
    fs::write(&file, settings)?;
    dohle(&format!("storage format -c {file} -t {CLUSTER_ID}"))?;
    let mut node = start(&file)?;
    wait_until_listening(&mut node, clients)?;
    let configs = |port: u16, client: &str, arguments: &str| {
        let to = format!("--bootstrap-server localhost:{port} --command-config {root}/{client}.properties");
        dohle(&format!("kafka-configs {to} --entity-type brokers --entity-name 1 {arguments}"))
    };
    let change = |listener: &str, password: &str| {
        let store = format!("listener.name.{listener}.ssl.keystore");
        let settings = format!("{store}.location={root}/new/localhost/node.p12,{store}.password={password}");
        configs(nodes, "old", &format!("--alter --add-config {settings}"))
    };
    let password = |of: &str| format!("${{file:{root}/{of}/localhost/tls.properties:ssl.keystore.password}}");

    refused(change("clients", "guess"), "listener CLIENTS cannot use")?;
    refused(change("clients", &password("old")), "not within allowed.paths")?;
    refused(change("ssl", &password("new")), "would refuse each other")?;
    refused(configs(clients, "new", "--describe"), "SSL handshake failed")?;
    change("clients", &password("new"))?;
    refused(configs(clients, "old", "--describe"), "SSL handshake failed")?;
    restart(&mut node, &file, clients)?;
    let described = configs(clients, "new", "--describe")?;
    ensure!(described.contains("clients.ssl.keystore.password=null"), "{described}");

    fs::remove_dir_all(format!("{root}/new/trust"))?;
    refused(configs(clients, "new", "--describe"), "security.protocol: cannot read")
}

/// The place where a quorum keeps its voters.
#[derive(Clone, Copy)]
enum Voters {
    Static,
    Dynamic,
}

/// Three nodes with both roles. Their listener `OLD` for controllers is open; on `NEW`, each logs in with an account of its own.
struct Quorum {
    nodes: Vec<Running>,
    folder: TempDir,
    voters: Voters,
    /// Of each node: for clients, `OLD` and `NEW`.
    ports: [[u16; 3]; 3],
    topics: usize,
}

impl Quorum {
    fn start(voters: Voters, listeners: &[&str]) -> Result<Self> {
        let ports = [[(); 3]; 3].map(|node| node.map(|()| free_port()));
        let folder = TempDir::with_prefix("dohle-test-")?;
        let mut quorum = Self { nodes: Vec::new(), folder, voters, ports, topics: 0 };
        let account = |id| format!(" --add-scram SCRAM-SHA-256=[name=node{id},password=secret{id}]");
        let mut options = [0, 1, 2].map(account).concat();
        if let Voters::Dynamic = voters {
            let founder = |id| format!("{id}@{}:{id}kU3OEVBNTcwNTJENDM2Qg", quorum.address(id, listeners[0]));
            options += &format!(" --initial-controllers {}", [0, 1, 2].map(founder).join(","));
        }
        for id in 0..3 {
            let file = quorum.configure(id, listeners)?;
            dohle(&format!("storage format -c {file} -t {CLUSTER_ID} {options}"))?;
            quorum.nodes.push(start(&file)?);
        }
        for (node, [port, ..]) in quorum.nodes.iter_mut().zip(ports) {
            wait_until_listening(node, port)?;
        }
        Ok(quorum)
    }

    fn address(&self, id: usize, listener: &str) -> String {
        format!("127.0.0.1:{}", self.ports[id][if listener == "OLD" { 1 } else { 2 }])
    }

    /// Writes the settings of a node, which reaches the others through the first of `listeners`. Returns the file.
    fn configure(&self, id: usize, listeners: &[&str]) -> Result<String> {
        let address = |id| self.address(id, listeners[0]);
        let others = match self.voters {
            Voters::Static => format!("voters={}", [0, 1, 2].map(|id| format!("{id}@{}", address(id))).join(",")),
            Voters::Dynamic => format!("bootstrap.servers={}", [0, 1, 2].map(address).join(",")),
        };
        let own: String = listeners.iter().map(|name| format!(",{name}://{}", self.address(id, name))).collect();
        let (root, names, port) = (self.folder.path().display(), listeners.join(","), self.ports[id][0]);
        let settings = format!(
            "node.id={id}\nprocess.roles=broker,controller\nlog.dirs={root}/{id}\nmonitoring.listener=\n\
             controller.listener.names={names}\ncontroller.quorum.{others}\nlisteners=PLAINTEXT://127.0.0.1:{port}{own}\n\
             listener.security.protocol.map=PLAINTEXT:PLAINTEXT,OLD:PLAINTEXT,NEW:SASL_PLAINTEXT\n\
             broker.heartbeat.interval.ms=100\nsasl.enabled.mechanisms=SCRAM-SHA-256\nsasl.mechanism.controller.protocol=SCRAM-SHA-256\n\
             listener.name.new.scram-sha-256.sasl.jaas.config=org.apache.kafka.common.security.scram.ScramLoginModule required \
             username=\"node{id}\" password=\"secret{id}\";\n"
        );
        let file = format!("{root}/{id}.properties");
        fs::write(&file, settings)?;
        Ok(file)
    }

    /// Needs an active controller that this node can reach.
    fn create_topic(&mut self, id: usize) -> Result<()> {
        self.topics += 1;
        let (port, topic) = (self.ports[id][0], self.topics);
        dohle(&format!("kafka-topics --bootstrap-server 127.0.0.1:{port} --create --topic t{topic}")).map(drop)
    }
}

fn change_listener(voters: Voters) -> Result<()> {
    let mut quorum = Quorum::start(voters, &["OLD"])?;
    for listeners in [&["OLD", "NEW"][..], &["NEW", "OLD"], &["NEW"]] {
        for id in 0..3 {
            let file = quorum.configure(id, listeners)?;
            restart(&mut quorum.nodes[id], &file, quorum.ports[id][0])?;
            (0..3).try_for_each(|id| quorum.create_topic(id))?;
        }
    }
    Ok(())
}
