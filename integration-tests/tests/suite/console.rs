//! The web console in Chromium. This file starts the clusters, and the tests themselves are in `console/`.

use std::process::Command;
use std::time::Duration;

use anyhow::{Context, Result};
use dohle_integration_tests::broker::binary;
use dohle_integration_tests::checkout::package_folder;
use dohle_integration_tests::java::{self, JvmPermits};
use dohle_integration_tests::node_js;
use dohle_integration_tests::nodes::{
    Builder, Nodes, Program, Roles, dohle, folder_in_memory, kafka,
};
use dohle_integration_tests::ports::free_port;
use dohle_integration_tests::process::Running;
use dohle_integration_tests::requirement::{Missing, program, skip};
use dohle_integration_tests::waiting::PATIENCE;
use libtest_mimic::{Completion, Trial};

use crate::stage::trial_with_brokers;

const NEEDED_BY: &str = "the tests of the console";
/// The names of Chromium in Debian and in other systems. The first one has no windows, and loads a page in half the
/// time.
const BROWSERS: [&str; 4] = [
    "chromium-headless-shell",
    "chromium",
    "chromium-browser",
    "google-chrome",
];
/// The time for all tests against one cluster. They take less than a minute on an idle machine.
const TIME_MAX: Duration = Duration::from_secs(900);

/// Small internal topics that one broker can hold, and groups that settle at once.
const SETTINGS: &str = "offsets.topic.replication.factor=1
offsets.topic.num.partitions=1
transaction.state.log.replication.factor=1
transaction.state.log.min.isr=1
transaction.state.log.num.partitions=1
share.coordinator.state.topic.replication.factor=1
share.coordinator.state.topic.min.isr=1
share.coordinator.state.topic.num.partitions=1
group.initial.rebalance.delay.ms=0
group.min.session.timeout.ms=1000
group.share.min.heartbeat.interval.ms=500
group.share.heartbeat.interval.ms=500
authorizer.class.name=org.apache.kafka.metadata.authorizer.StandardAuthorizer
super.users=User:ANONYMOUS;User:admin";
const OF_DOHLE: &str = "monitoring.listener=\nconsole.listener=127.0.0.1:0";
/// The account that `console/cluster.mjs` uses. The node has it, too.
const ADMINISTRATOR: &str = "SCRAM-SHA-512=[name=admin,password=admin-secret]";
const SCRAM: &str = "sasl.enabled.mechanisms=SCRAM-SHA-512
sasl.mechanism.inter.broker.protocol=SCRAM-SHA-512
listener.name.plaintext.scram-sha-512.sasl.jaas.config=org.apache.kafka.common.security.scram.ScramLoginModule required \
username=\"admin\" password=\"admin-secret\";";

pub(crate) fn trials() -> Vec<Trial> {
    vec![
        trial_with_brokers("console::open", || run("open", open)),
        trial_with_brokers("console::secured", || run("secured", secured)),
        trial_with_brokers("console::balance", || run("balance", two_brokers)),
        trial_with_brokers("console::dead_letters", || run("dead-letters", one_node)),
        trial_with_brokers("console::schemas", || run("schemas", with_registry)),
        trial_with_brokers("console::outage", || run("outage", three_controllers)),
        trial_with_brokers("console::apache_kafka", || {
            match java::check_toolchain(NEEDED_BY) {
                Ok(()) => run("apache-kafka", apache_kafka),
                Err(missing) => skip(&missing),
            }
        }),
    ]
}

/// A cluster for the tests of one file.
struct Cluster {
    nodes: Nodes,
    _jvm: Option<JvmPermits>,
}

fn describe(program: &Program, nodes: &[(i32, Roles)]) -> Result<Builder> {
    Ok(Builder::new(folder_in_memory()?, program, nodes.iter().copied()).settings(SETTINGS))
}

/// Node 1, and broker 2, which is down, so that the console has something to explain.
fn open() -> Result<Cluster> {
    let mut cluster = two_brokers()?;
    cluster.nodes[2].stop()?;
    Ok(cluster)
}

fn two_brokers() -> Result<Cluster> {
    let nodes = describe(&dohle()?, &[(1, Roles::Combined), (2, Roles::Broker)])?
        .settings(OF_DOHLE)
        .start()?;
    console_of(&nodes, 2)?;
    Ok(Cluster { nodes, _jvm: None })
}

fn one_node() -> Result<Cluster> {
    Ok(Cluster {
        nodes: describe(&dohle()?, &[(1, Roles::Combined)])?
            .settings(OF_DOHLE)
            .start()?,
        _jvm: None,
    })
}

fn with_registry() -> Result<Cluster> {
    let nodes = describe(&dohle()?, &[(1, Roles::Combined)])?
        .settings(OF_DOHLE)
        .settings("registry.listener=127.0.0.1:0\nregistry.anonymous.access=write")
        .start()?;
    Ok(Cluster { nodes, _jvm: None })
}

fn three_controllers() -> Result<Cluster> {
    let nodes = describe(&dohle()?, &[1, 2, 3].map(|id| (id, Roles::Combined)))?
        .settings(OF_DOHLE)
        .start()?;
    Ok(Cluster { nodes, _jvm: None })
}

fn secured() -> Result<Cluster> {
    let builder =
        describe(&dohle()?, &[(1, Roles::Combined)])?.protocol("PLAINTEXT", "SASL_PLAINTEXT");
    let nodes = builder
        .format_options(&["--add-scram", ADMINISTRATOR])
        .settings(OF_DOHLE)
        .settings(SCRAM)
        .start()?;
    Ok(Cluster { nodes, _jvm: None })
}

fn apache_kafka() -> Result<Cluster> {
    let builder = describe(&kafka()?, &[(1, Roles::Combined)])?
        .settings("log.cleaner.dedupe.buffer.size=4194304");
    let permit = JvmPermits::acquire(1);
    Ok(Cluster {
        nodes: builder.start()?,
        _jvm: Some(permit),
    })
}

/// The address that a node logs once it is ready.
fn console_of(nodes: &Nodes, id: i32) -> Result<String> {
    let line = nodes[id].wait_for_log(&["the console is at"])?;
    let url = line
        .split_whitespace()
        .find(|word| word.starts_with("http://"));
    url.map(str::to_owned)
        .with_context(|| format!("no address in: {line}"))
}

fn browser() -> Result<&'static str, Missing> {
    node_js::check_toolchain(NEEDED_BY)?;
    let found = BROWSERS
        .into_iter()
        .find(|name| program(name, "--version", NEEDED_BY).is_ok());
    found.ok_or_else(|| Missing(format!("chromium, needed by {NEEDED_BY}")))
}

/// Runs `console/NAME.test.mjs`. `console/environment.mjs` explains the variables.
fn run(name: &str, start: fn() -> Result<Cluster>) -> Result<Completion> {
    let browser = match browser() {
        Ok(browser) => browser,
        Err(missing) => return skip(&missing),
    };
    let file =
        node_js::installed(&package_folder().join("console"))?.join(format!("{name}.test.mjs"));
    let cluster = start()?;
    let nodes = &cluster.nodes;

    let mut command = Command::new("node");
    command
        .arg("--test-reporter=spec")
        .arg(file)
        .current_dir(nodes.folder());

    command
        .env("DOHLE_BIN", binary()?)
        .env("CHROMIUM", browser)
        .env("BOOTSTRAP_SERVER", nodes[1].address());
    command
        .env("SPARE_PORT", free_port().to_string())
        .env("CHECKOUT", package_folder().join(".."));

    let others = nodes
        .iter()
        .skip(1)
        .filter_map(|node| Some(node.process().ok()?.id().to_string()));
    command.env("OTHER_NODES", Vec::from_iter(others).join(","));

    if matches!(nodes[1].program, Program::Dohle(_)) {
        command.env("CONSOLE_URL", console_of(nodes, 1)?);
    }

    let mut tests = Running::start(format!("console/{name}.test.mjs"), command)?;
    if tests.wait(TIME_MAX).is_err() {
        // Unlike SIGKILL, this lets it end its browser and its consoles.
        tests.terminate();
    }

    tests
        .succeed(PATIENCE)
        .with_context(|| format!("the logs end with:\n{}", nodes.last_words()))?;
    Ok(Completion::Completed)
}
