//! Callers log in at brokers that are cut off, down, or slow to refuse.

use std::fs;
use std::process::Command;
use std::time::Duration;

use anyhow::{Result, ensure};
use dohle_integration_tests::broker::binary;
use dohle_integration_tests::nodes::{Builder, Node, Nodes, Purpose, combined, separate};
use dohle_integration_tests::observer::Observer;
use dohle_integration_tests::process::{run_to_end, said};
use dohle_integration_tests::waiting::{PATIENCE, wait_for};
use dohle_nodes::Relay;
use serde_json::json;

use super::api::{Answer, CONTENT_TYPE, TIMED_OUT, schema};
use super::servers::Instance;

const SCRAM: &str = "org.apache.kafka.common.security.scram.ScramLoginModule required";
const CONTROLLER: i32 = 1;
const HEALTHY: i32 = 2;
const CUT_OFF: i32 = 3;

/// The broker that leads the topic, and that is the registry's only bootstrap server, loses the controller.
pub(super) fn cut_off_broker() -> Result<()> {
    let sessions = "broker.session.timeout.ms=4000\nbroker.heartbeat.interval.ms=500";
    let mut nodes = secured(separate(1, 2)?).settings(sessions).build();
    let relay = Relay::start(
        nodes[CONTROLLER].listener("CONTROLLER")?.address(),
        Duration::ZERO,
    );
    nodes[CUT_OFF].set(&format!(
        "controller.quorum.voters={CONTROLLER}@{}",
        relay.address()
    ));
    nodes.iter().try_for_each(|node| nodes.format(node.id))?;
    nodes.start_all()?;

    let observer = Observer::new(&nodes[HEALTHY].address())?;
    wait_for("both brokers", PATIENCE, || {
        observer.brokers().ok().filter(|count| *count == 2)
    })?;

    let topic = format!(
        "--topic _schemas --replica-assignment {CUT_OFF}:{HEALTHY} --config cleanup.policy=compact"
    );
    tool(&nodes[HEALTHY], &format!("kafka-topics --create {topic}"))?;

    let instance = instance_at(&nodes, CUT_OFF)?;
    wait_for_status(200, || register(&instance, "alice", "first"))?;

    // The connections through the relay end with the controller.
    drop(relay);
    nodes[CONTROLLER].kill();
    nodes.start(CONTROLLER)?;
    nodes[CONTROLLER].wait_for_log(&["its session has expired", &format!("broker={CUT_OFF}")])?;
    tool(
        &nodes[HEALTHY],
        "kafka-configs --alter --user alice --delete-config SCRAM-SHA-512",
    )?;

    let other = instance_at(&nodes, HEALTHY)?;
    wait_for_status(200, || register(&other, "registry", "second"))?;
    wait_for_status(401, || {
        send(&other, "alice", "/dohle/take-over", &["--request", "POST"])
    })?;

    wait_for_status(200, || {
        send(&instance, "registry", "/subjects/second/versions/1", &[])
    })?;

    let answer = settled(|| register(&instance, "alice", "third"))?;
    ensure!(
        answer.status == 401,
        "a deleted user is not refused: {answer:?}"
    );

    nodes[CUT_OFF].kill();
    wait_for_status(200, || send(&instance, "bob", "/subjects", &[]))
}

/// The bootstrap address is a load balancer, which may lead each connection to another broker, also to a cut-off one.
pub(super) fn load_balancer() -> Result<()> {
    let nodes = secured(combined(1)?)
        .settings("transaction.state.log.replication.factor=1")
        .start()?;
    let balancer = Relay::start(nodes[1].listener("USERS")?.address(), Duration::ZERO);
    let instance = instance_with(&nodes, "balanced", balancer.address())?;
    let mut number = 0;

    wait_for(
        "a change whose rights are not checked through the load balancer",
        PATIENCE,
        || {
            number += 1;
            let before = balancer.connection_count();
            let answer = register(&instance, "alice", &format!("subject{number}")).ok()?;
            (answer.status == 200 && balancer.connection_count() == before).then_some(())
        },
    )
}

/// The registry tries its own mechanism first, which the brokers refuse for this user later than it waits for a broker.
pub(super) fn delayed_refusal() -> Result<()> {
    let nodes = secured(combined(1)?)
        .settings("connection.failed.authentication.delay.ms=3500")
        .start()?;
    let instance = instance_at(&nodes, 1)?;
    wait_for_status(200, || send(&instance, "bob", "/subjects", &[]))
}

/// Adds the listener `USERS`. The password of each user is `secret`.
fn secured(mut builder: Builder) -> Builder {
    for (user, bits) in [("registry", 512), ("alice", 512), ("bob", 256)] {
        builder = builder.format_options(&[
            "--add-scram",
            &format!("SCRAM-SHA-{bits}=[name={user},password=secret]"),
        ]);
    }

    let settings = format!(
        "transaction.state.log.num.partitions=1\n\
         transaction.state.log.min.isr=1\n\
         transaction.state.log.replication.factor=2\n\
         listener.name.users.sasl.enabled.mechanisms=SCRAM-SHA-256,SCRAM-SHA-512\n\
         listener.name.users.scram-sha-256.sasl.jaas.config={SCRAM};\n\
         listener.name.users.scram-sha-512.sasl.jaas.config={SCRAM};"
    );

    builder
        .listener("USERS", "SASL_PLAINTEXT", Purpose::Clients)
        .settings(&settings)
}

fn instance_at(nodes: &Nodes, id: i32) -> Result<Instance> {
    instance_with(
        nodes,
        &id.to_string(),
        &nodes[id].listener("USERS")?.address(),
    )
}

fn instance_with(nodes: &Nodes, name: &str, bootstrap_server: &str) -> Result<Instance> {
    let file = nodes.folder().join(format!("registry-{name}.properties"));
    let login = format!("sasl.jaas.config={SCRAM} username=\"registry\" password=\"secret\";");
    fs::write(
        &file,
        format!("security.protocol=SASL_PLAINTEXT\nsasl.mechanism=SCRAM-SHA-512\n{login}\n"),
    )?;

    Instance::with_options(
        bootstrap_server,
        &["--command-config", &file.to_string_lossy()],
    )
}

fn tool(node: &Node, line: &str) -> Result<()> {
    let mut command = Command::new(binary()?);
    command
        .args(line.split(' '))
        .args(["--bootstrap-server", &node.address()]);
    run_to_end(command)
}

fn send(instance: &Instance, user: &str, path: &str, options: &[&str]) -> Result<Answer> {
    let account = format!("{user}:secret");
    let url = format!("{}{path}", instance.api.url);
    let seconds = PATIENCE.as_secs().to_string();

    let mut arguments = vec![
        "--disable",
        "--silent",
        "--show-error",
        "--include",
        "--noproxy",
        "*",
    ];

    arguments.extend(["--max-time", &seconds, "--user", &account, &url]);
    arguments.extend(options);
    Answer::parse(&said("curl", &arguments)?)
}

fn register(instance: &Instance, user: &str, name: &str) -> Result<Answer> {
    let body = json!({"schema": schema(name)}).to_string();
    send(
        instance,
        user,
        &format!("/subjects/{name}/versions"),
        &["--header", CONTENT_TYPE, "--data", &body],
    )
}

/// Repeats a request while the registry asks for that.
fn settled(request: impl Fn() -> Result<Answer>) -> Result<Answer> {
    wait_for("an answer", PATIENCE, || {
        request().ok().filter(|answer| !answer.has_code(TIMED_OUT))
    })
}

fn wait_for_status(status: u16, request: impl Fn() -> Result<Answer>) -> Result<()> {
    let mut last = None;
    let waited = wait_for(&format!("the status {status}"), PATIENCE, || {
        last.insert(request())
            .as_ref()
            .is_ok_and(|answer| answer.status == status)
            .then_some(())
    });

    waited.map_err(|error| error.context(format!("the last answer is {last:?}")))
}
