//! Delegation tokens in a cluster whose controller is a process of its own, with our tools and with Kafka's.

use std::fs;
use std::process::Command;

use anyhow::{Context, Result, ensure};
use dohle_integration_tests::broker::binary;
use dohle_integration_tests::kafka_tools::KafkaTools;
use dohle_integration_tests::nodes::{Nodes, separate};
use dohle_integration_tests::process::{Finished, Running};
use dohle_integration_tests::waiting::PATIENCE;
use libtest_mimic::Trial;

use crate::stage::{trial_with_brokers, with_tools};

const TOOL: &str = "kafka-delegation-tokens";
const PLAIN: &str = "org.apache.kafka.common.security.plain.PlainLoginModule required";
const SCRAM: &str = "org.apache.kafka.common.security.scram.ScramLoginModule required";

pub(crate) fn trials() -> Vec<Trial> {
    vec![trial_with_brokers(
        "delegation_tokens::tools_manage_a_token_and_log_in_with_it",
        || with_tools(run),
    )]
}

fn run(tools: &KafkaTools) -> Result<()> {
    let builder = separate(1, 1)?.node(2, |broker| broker.listeners[0].name = "CLIENTS");
    let settings = format!(
        "delegation.token.secret.key=secret\nsasl.enabled.mechanisms=PLAIN,SCRAM-SHA-512\n\
         sasl.mechanism.inter.broker.protocol=PLAIN\n\
         listener.name.clients.plain.sasl.jaas.config={PLAIN} username=alice password=a user_alice=a user_bob=b;\n"
    );
    let nodes = builder
        .protocol("CLIENTS", "SASL_PLAINTEXT")
        .settings(&settings)
        .start()?;
    play(tools, &nodes).with_context(|| nodes.last_words())
}

/// The options with which a tool logs in.
fn login(nodes: &Nodes, name: &str, mechanism: &str, module: &str) -> Result<String> {
    let file = nodes.folder().join(name);
    fs::write(
        &file,
        format!(
            "security.protocol=SASL_PLAINTEXT\nsasl.mechanism={mechanism}\nsasl.jaas.config={module};"
        ),
    )?;

    Ok(format!(
        "--bootstrap-server {} --command-config {}",
        nodes[2].address(),
        file.display()
    ))
}

fn words(line: &str) -> Vec<&str> {
    line.split_whitespace().collect()
}

fn ours(line: &str) -> Result<Finished> {
    let mut command = Command::new(binary()?);
    command.args(words(line));
    Running::start(line, command)?.finish(PATIENCE)
}

fn expect(line: &str, succeeds: bool, expected: &str) -> Result<String> {
    let finished = ours(line)?;
    let text = finished.text();
    ensure!(
        finished.status.success() == succeeds && text.contains(expected),
        "{line}: {text}"
    );

    Ok(text)
}

fn play(tools: &KafkaTools, nodes: &Nodes) -> Result<()> {
    let alice = login(
        nodes,
        "alice",
        "PLAIN",
        &format!("{PLAIN} username=alice password=a"),
    )?;

    let bob = login(
        nodes,
        "bob",
        "PLAIN",
        &format!("{PLAIN} username=bob password=b"),
    )?;

    let create = "--create --max-life-time-period -1 --renewer-principal User:carol --renewer-principal User:dave";
    let created = expect(
        &format!("{TOOL} {alice} {create}"),
        true,
        "Created delegation token",
    )?;
    let row = words(
        created
            .lines()
            .find(|line| line.contains("User:alice"))
            .context("no row")?,
    );

    let id = row[0];
    let hmac = row[1];

    let describe = format!("{alice} --describe --owner-principal User:carol");
    let of_kafka = tools.succeed(TOOL, &words(&describe), "")?.output;
    let own = ours(&format!("{TOOL} {describe}"))?.output;

    // Java prints local times.
    let without_dates = |lines: &[String]| -> Vec<String> {
        lines
            .iter()
            .filter_map(|line| line.split(" 20").next().map(str::to_owned))
            .collect()
    };

    ensure!(
        without_dates(&own) == without_dates(&of_kafka) && own.concat().contains(hmac),
        "{own:?}, {of_kafka:?}"
    );

    expect(&format!("{TOOL} {alice} --describe"), true, id)?;

    let module = format!("{SCRAM} username=\"{id}\" password=\"{hmac}\" tokenauth=true");
    let holder = login(nodes, "holder", "SCRAM-SHA-512", &module)?;
    tools.succeed(
        "kafka-topics",
        &words(&format!("{holder} --create --topic of-the-job")),
        "",
    )?;

    expect(&format!("kafka-topics {holder} --list"), true, "of-the-job")?;
    expect(
        &format!("{TOOL} {holder} {create}"),
        false,
        "UnsupportedByAuthenticationException",
    )?;

    let renew = format!("--renew --renew-time-period -1 --hmac {hmac}");
    expect(
        &format!("{TOOL} {bob} {renew}"),
        false,
        "DelegationTokenOwnerMismatchException",
    )?;

    expect(
        &format!("{TOOL} {alice} {renew}"),
        true,
        "Completed renew operation. New expiry date : 20",
    )?;

    expect(
        &format!("{TOOL} {alice} --expire --expiry-time-period -1 --hmac {hmac}"),
        true,
        "Completed expire",
    )?;

    expect(
        &format!("kafka-topics {holder} --list"),
        false,
        "invalid credentials",
    )?;

    ensure!(
        !nodes
            .iter()
            .flat_map(|node| node.whole_log())
            .any(|line| line.contains(hmac)),
        "a password is logged"
    );

    Ok(())
}
