//! `dohle dev`: what a test gets from it, and that nothing outlives it.

mod failures;
mod listeners;
mod reset;

use std::fs;
use std::net::TcpListener;
use std::path::Path;
use std::process::Command;

use anyhow::{Context, Result, ensure};
use dohle_integration_tests::broker::binary;
use dohle_integration_tests::observer::Observer;
use dohle_integration_tests::process::{Finished, Running};
use dohle_integration_tests::waiting::{PATIENCE, wait_for};
use libtest_mimic::{Completion, Trial};
use rdkafka::ClientConfig;
use rustix::process::Signal;
use serde_json::{Value, json};
use tempfile::TempDir;

use crate::schema_registry::api::Api;
use crate::stage::trial_with_brokers;

/// A test, which gets an empty folder, which is the `TMPDIR` of its commands.
type Test = fn(&Path) -> Result<()>;

pub(crate) fn trials() -> Vec<Trial> {
    let tests: [(&str, Test); 8] = [
        (
            "topics_are_ready_and_variables_are_ignored",
            topics_are_ready_and_variables_are_ignored,
        ),
        ("exit_status_is_passed_on", exit_status_is_passed_on),
        (
            "records_survive_killed_and_frozen_nodes",
            records_survive_killed_and_frozen_nodes,
        ),
        ("nothing_outlives_a_kill", nothing_outlives_a_kill),
        ("named_folder_is_kept", named_folder_is_kept),
        ("mistakes_are_named", mistakes_are_named),
        (
            "ambiguous_schema_gets_a_warning",
            ambiguous_schema_gets_a_warning,
        ),
        (
            "fallbacks_for_other_systems_serve_records",
            fallbacks_for_other_systems_serve_records,
        ),
    ];

    let trial = |(name, test): (&str, Test)| {
        trial_with_brokers(format!("dev::{name}"), move || {
            test(TempDir::with_prefix("dohle-test-")?.path()).map(|()| Completion::Completed)
        })
    };

    let all = tests
        .iter()
        .chain(&failures::TESTS)
        .chain(&listeners::TESTS)
        .chain(&reset::TESTS);
    all.copied().map(trial).collect()
}

/// A shell with the command line `line`, in which `$0` is the binary.
fn shell(folder: &Path, line: &str) -> Result<Command> {
    // The suite may run under `nohup`, where `dohle dev` outlasts the processes above its parent.
    let mut command = Command::new("env");
    command
        .args(["--default-signal=HUP", "sh", "-c", line])
        .arg(binary()?)
        .env("TMPDIR", folder)
        .current_dir(folder);

    Ok(command)
}

fn run(folder: &Path, arguments: &str) -> Result<Finished> {
    Running::start(
        "dohle dev",
        shell(folder, &format!("exec \"$0\" dev {arguments}"))?,
    )?
    .finish(PATIENCE)
}

/// A cluster that is ready.
struct Dev {
    process: Running,
    addresses: Value,
}

impl Dev {
    fn start(folder: &Path, arguments: &str) -> Result<Self> {
        Self::start_with(shell(
            folder,
            &format!("exec \"$0\" dev --port 0 --json {arguments}"),
        )?)
    }

    fn start_with(command: Command) -> Result<Self> {
        let process = Running::start("dohle dev", command)?;
        let line = process.wait_for("the addresses", PATIENCE, |lines| lines.first().cloned())?;
        Ok(Self {
            addresses: serde_json::from_str(&line)?,
            process,
        })
    }

    fn text(&self, name: &str) -> Result<&str> {
        self.addresses[name]
            .as_str()
            .with_context(|| format!("no {name} in {}", self.addresses))
    }

    fn observer(&self) -> Result<Observer> {
        Observer::new(self.text("bootstrap_servers")?)
    }

    fn control(&self, action: &str, node: i32) -> Result<()> {
        self.act(&format!("{action} {node}")).map(drop)
    }

    /// Runs an action that has to succeed, and returns what it has printed.
    fn act(&self, action: &str) -> Result<String> {
        let finished = self.try_action(action)?;
        ensure!(finished.status.success(), "{action}: {}", finished.text());
        Ok(finished.output.concat())
    }

    fn try_action(&self, action: &str) -> Result<Finished> {
        run(
            Path::new("/"),
            &format!("{action} --control {}", self.text("control")?),
        )
    }

    /// The settings that the cluster gives out for librdkafka.
    fn client_settings(&self) -> Result<ClientConfig> {
        let given = self.addresses["client_settings"]["librdkafka"].as_object();

        let mut settings = ClientConfig::new();
        for (name, value) in given.context("no client settings")? {
            settings.set(name, value.as_str().context("a setting is no string")?);
        }

        settings
            .set("reconnect.backoff.ms", "10")
            .set("retry.backoff.ms", "10");
        Ok(settings)
    }

    fn stop(self) -> Result<Finished> {
        self.process.terminate();
        self.process.succeed(PATIENCE)
    }
}

fn is_empty(folder: &Path) -> bool {
    fs::read_dir(folder).is_ok_and(|mut entries| entries.next().is_none())
}

fn topics_are_ready_and_variables_are_ignored(folder: &Path) -> Result<()> {
    let line = "KAFKA_COMPRESSION_TYPE=none KAFKA_NUM_PARTITIONS=7 exec \"$0\" dev --port 0 --json --topic orders:3:3 \
                --topic users:cleanup.policy=compact --override log.retention.ms=12345678";
    let dev = Dev::start_with(shell(folder, line)?)?;
    let observer = dev.observer()?;
    let topics = observer.topics()?;
    for (name, partitions) in [("orders", 3), ("users", 1)] {
        ensure!(topics.get(name) == Some(&partitions), "{topics:?}");
    }

    for name in [
        "__consumer_offsets",
        "__transaction_state",
        "__share_group_state",
        "orders",
    ] {
        ensure!(
            observer.leaders(name)?.iter().all(|leader| *leader == 1),
            "{name} lacks a leader"
        );
    }

    ensure!(observer.topic_config("users", "cleanup.policy")? == "compact");
    ensure!(observer.topic_config("users", "retention.ms")? == "12345678");

    // As an application does that is written for production.
    observer.create_replicated_topic("own", 1, 3, &[("min.insync.replicas", "2")])?;
    observer.send_numbered("own", 0, "order", 1)?;

    let said = dev.stop()?.text();
    for name in ["orders", "own"] {
        ensure!(
            said.contains(&format!("the topic {name} asks for 3 replicas and gets 1")),
            "{said}"
        );
    }

    ensure!(is_empty(folder), "the temporary folder is left");

    Ok(())
}

fn exit_status_is_passed_on(folder: &Path) -> Result<()> {
    let lists = "-- sh -c '\"$0\" kafka-topics --bootstrap-server $KAFKA_BOOTSTRAP_SERVERS --list --exclude-internal' \"$0\"";
    let listed = run(folder, &format!("--topic orders {lists}"))?;
    ensure!(
        listed.status.success() && listed.output == ["orders"],
        "{}",
        listed.text()
    );

    for (command, expected) in [
        ("sh -c 'exit 42'", 42),
        ("sh -c 'kill -9 $$'", 137),
        ("./missing", 127),
    ] {
        let finished = run(folder, &format!("-- {command}"))?;
        ensure!(
            finished.status.code() == Some(expected),
            "{command}: {}\n{}",
            finished.status,
            finished.text()
        );
    }

    let dev = Dev::start(
        folder,
        "-- sh -c 'trap \"exit 3\" TERM; echo waiting; while :; do sleep 0.1; done'",
    )?;
    dev.process.wait_for_line("waiting", PATIENCE)?;
    dev.process.terminate();

    ensure!(
        dev.process.finish(PATIENCE)?.status.code() == Some(3),
        "the command has not received SIGTERM"
    );
    ensure!(is_empty(folder), "a temporary folder is left");

    Ok(())
}

fn records_survive_killed_and_frozen_nodes(folder: &Path) -> Result<()> {
    let dev = Dev::start(
        folder,
        "--nodes 3 --topic orders --override broker.session.timeout.ms=4000",
    )?;
    let observer = dev.observer()?;
    observer.send_numbered("orders", 0, "before", 1)?;

    for action in ["kill", "freeze"] {
        let leader = observer.leaders("orders")?[0];
        dev.control(action, leader)?;

        let others = dev.addresses["nodes"]
            .as_array()
            .context("no nodes")?
            .iter()
            .filter(|node| node["id"] != leader);
        let witness = Observer::new(
            &others
                .filter_map(|node| node["address"].as_str())
                .collect::<Vec<_>>()
                .join(","),
        )?;

        wait_for("another leader", PATIENCE, || {
            witness
                .leaders("orders")
                .ok()
                .filter(|it| ![leader, -1].contains(&it[0]))
        })?;

        witness.send_numbered("orders", 0, action, 1)?;
        dev.control("start", leader)?;
    }

    ensure!(
        observer.records("orders")?.len() == 3,
        "three records were acknowledged"
    );

    for action in ["kill", "start"] {
        (1..=3).try_for_each(|node| dev.control(action, node))?;
    }

    let address = dev.addresses["bootstrap_servers"]
        .as_str()
        .context("no address")?;
    let mut describe = Command::new(binary()?);
    describe.args([
        "kafka-topics",
        "--describe",
        "--under-replicated-partitions",
        "--bootstrap-server",
        address,
    ]);

    let short = Running::start("kafka-topics", describe)?
        .succeed(PATIENCE)?
        .output;
    ensure!(
        short.is_empty(),
        "the last start has returned too early: {short:?}"
    );
    ensure!(
        dev.control("kill", 4)
            .is_err_and(|error| error.to_string().contains("there is no node 4"))
    );

    dev.stop().map(drop)
}

fn nothing_outlives_a_kill(folder: &Path) -> Result<()> {
    // The first kills `dohle dev` itself, and the others the test runner that has started it.
    for line in [
        "exec \"$0\" dev --port 0 --json --nodes 2",
        "\"$0\" dev --port 0 --json --nodes 2; :",
        "sh -c '\"$0\" dev --port 0 --json --nodes 2; :' \"$0\"; :",
        "setsid sh -c '\"$0\" dev --port 0 --json --nodes 2; :' \"$0\"; :",
        "DOHLE_PORTABLE=1 sh -c '\"$0\" dev --port 0 --json --nodes 2; :' \"$0\"; :",
    ] {
        let dev = Dev::start_with(shell(folder, line)?)?;
        dev.control("freeze", 2)?;
        dev.process.signal(Signal::KILL);

        for node in dev.addresses["nodes"].as_array().context("no nodes")? {
            // A process that nobody has waited for has no command line any more.
            let has_ended = || {
                fs::read(format!("/proc/{}/cmdline", node["pid"]))
                    .unwrap_or_default()
                    .is_empty()
            };
            wait_for(&format!("the end of {node}"), PATIENCE, || {
                has_ended().then_some(())
            })?;
        }

        wait_for("the removal of the folder", PATIENCE, || {
            is_empty(folder).then_some(())
        })?;
    }

    Ok(())
}

fn named_folder_is_kept(folder: &Path) -> Result<()> {
    fs::write(folder.join("notes"), "mine")?;

    let dev = Dev::start(folder, "--data . --nodes 3 --topic orders")?;
    dev.observer()?.send_numbered("orders", 0, "order", 2)?;
    ensure!(
        run(folder, "--data . -- true")?
            .text()
            .contains("another dohle dev uses")
    );

    dev.stop()?;
    ensure!(
        run(folder, "--data . --nodes 1 -- true")?
            .text()
            .contains("was made with --nodes 3")
    );

    // All ports are different now.
    let dev = Dev::start(folder, "--data . --topic orders")?;
    ensure!(
        dev.observer()?.records("orders")?.len() == 2,
        "two records were acknowledged"
    );

    dev.stop()?;
    fs::remove_dir_all(folder.join("node-2"))?;
    ensure!(
        run(folder, "--data . -- true")?
            .text()
            .contains("node-2 is missing")
    );

    fs::create_dir(folder.join("node-2"))?;
    ensure!(
        run(folder, "--data . -- true")?
            .text()
            .contains("node-2 is missing, or has lost its files")
    );
    ensure!(fs::read(folder.join("notes"))? == b"mine");

    Ok(())
}

fn mistakes_are_named(folder: &Path) -> Result<()> {
    let busy = TcpListener::bind("127.0.0.1:0")?;
    for (arguments, expected) in [
        (
            &*format!("--port {}", busy.local_addr()?.port()),
            "is in use",
        ),
        ("--topic 'a b'", "--topic a b: "),
        ("--topic a:retention=1", "retention"),
        ("--override num.partitions=many", "num.partitions"),
        ("--override log.dirs=/", "see --data"),
        (
            "--override authorizer.class.name=org.apache.kafka.metadata.authorizer.StandardAuthorizer",
            "super.users",
        ),
        ("true", "put '--' before a command"),
        ("--user alice", "NAME:PASSWORD"),
        ("--user a:b --user a:c", "named twice"),
        ("--nodes 3 --advertise proxy:8666", "for each node"),
        ("--override sasl.enabled.mechanisms=PLAIN", "see --user"),
        (
            "--tls --failures --override ssl.client.auth=required",
            "no effect",
        ),
    ] {
        let finished = run(folder, &format!("{arguments} -- echo started"))?;
        let is_refused = finished.status.code() == Some(1) && finished.output.is_empty();
        ensure!(
            is_refused && finished.text().contains(expected),
            "{arguments}: {}",
            finished.text()
        );
    }

    ensure!(is_empty(folder), "a temporary folder is left");

    Ok(())
}

/// `make test-portable` runs the whole short suite in this way.
fn fallbacks_for_other_systems_serve_records(folder: &Path) -> Result<()> {
    let dev = Dev::start_with(shell(
        folder,
        "DOHLE_PORTABLE=1 exec \"$0\" dev --port 0 --json --nodes 2 --topic orders",
    )?)?;
    let observer = dev.observer()?;

    // Linux would send so many from the file.
    observer.send_numbered("orders", 0, &"x".repeat(10_000), 100)?;
    ensure!(observer.records("orders")?.len() == 100);

    dev.control("freeze", 2)?;
    dev.process.signal(Signal::KILL);
    wait_for(
        "the removal of the folder, after all nodes",
        PATIENCE,
        || is_empty(folder).then_some(()),
    )
}

fn ambiguous_schema_gets_a_warning(folder: &Path) -> Result<()> {
    let dev = Dev::start(folder, "")?;
    let registry = Api {
        url: dev.text("schema_registry_url")?.to_owned(),
    };

    let text = "syntax = 'proto3'; message M { map<bool, bool> tags = 1; message Paid {} }";
    let body = json!({"schemaType": "PROTOBUF", "schema": text});
    ensure!(registry.ask("POST /subjects/a/versions", &body)?.body["id"] == 1);

    let errors = dev.stop()?.errors.join("\n");
    ensure!(errors.contains("nested after the map tags"), "{errors}");
    Ok(())
}
