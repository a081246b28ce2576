//! After a power cut has taken the transaction log, `dohle status` prints the commands that let consumers go on.

use std::fs;

use anyhow::{Context, Result, ensure};
use dohle_integration_tests::broker::{Broker, BrokerOptions};
use dohle_integration_tests::observer::Observer;
use dohle_integration_tests::waiting::{PATIENCE, wait_for};
use libtest_mimic::{Completion, Trial};
use rdkafka::consumer::{BaseConsumer, Consumer};
use rdkafka::producer::{BaseProducer, BaseRecord, Producer};
use rdkafka::{ClientConfig, Offset, TopicPartitionList};
use serde_json::Value;

use crate::mirror_command::run;
use crate::stage::trial_with_brokers;
use crate::tool_cluster::{call, start};

const TOPIC: &str = "payments";
const GROUP: &str = "billing";

pub(crate) fn trials() -> Vec<Trial> {
    vec![trial_with_brokers(
        "hanging_transactions::commands_of_status_let_consumers_go_on",
        || abort_after_power_cut().map(|()| Completion::Completed),
    )]
}

fn abort_after_power_cut() -> Result<()> {
    let mut broker = Broker::start(BrokerOptions::with(&[
        "transaction.state.log.num.partitions=3",
    ]))?;
    let address = broker.bootstrap();
    {
        let observer = Observer::new(&address)?;
        observer.create_topic(TOPIC, 1, &[])?;
        observer.send_numbered(TOPIC, 0, "before", 1)?;
        observer.commit(GROUP, TOPIC, &[(0, 0, "")])?;
        leave_transaction_open(&address)?;
        observer.send_numbered(TOPIC, 0, "after", 1)?;
    }

    // Its coordinator knows the transaction, so it does not hang yet.
    let report = run(&broker, "status", 0, "")?;
    ensure!(!report.contains("hanging"), "{report}");

    broker.kill();
    lose_transaction_log(&broker)?;
    broker.start_again()?;
    wait_for("the finding", PATIENCE, || {
        run(&broker, "status", 1, "2 hanging transactions").ok()
    })?;

    let commands = printed_commands(&format!("status -b {address}"))?;
    ensure!(
        commands.len() == 2
            && commands == printed_commands(&format!("status transactions -b {address}"))?
    );

    for subject in ["", "transactions"] {
        let output = start(&format!("status {subject} -b {address} --json"))?
            .finish(PATIENCE)?
            .output;
        let json: Value = serde_json::from_str(&output.join("\n"))?;
        let hanging = json["hanging_transactions"]
            .as_array()
            .with_context(|| format!("{json:#}"))?;
        ensure!(
            hanging.iter().map(|it| &it["command"]).eq(&commands),
            "{json:#}"
        );
    }

    let observer = Observer::new(&address)?;
    ensure!(
        observer.watermarks(TOPIC, 0)? == (0, 1),
        "consumers can pass the open transaction"
    );

    for command in &commands {
        call(
            command
                .strip_prefix("dohle ")
                .context("the command calls another program")?,
        )?;
    }

    let offsets = Vec::from_iter(observer.records(TOPIC)?.iter().map(|record| record.offset));
    ensure!(offsets == [0, 2], "consumers read the offsets {offsets:?}");

    let committed = observer.committed(GROUP, TOPIC)?;
    ensure!(
        committed.get(&0).is_some_and(|(offset, _)| *offset == 0),
        "the group has {committed:?}"
    );

    run(&broker, "status transactions", 0, "no transaction is open")?;
    run(&broker, "status", 0, "no problems").map(drop)
}

/// Writes a record and an offset of the group in a transaction that outlasts the test.
fn leave_transaction_open(address: &str) -> Result<()> {
    let mut settings = ClientConfig::new();
    settings.set("bootstrap.servers", address);

    let consumer: BaseConsumer = settings.clone().set("group.id", GROUP).create()?;
    let producer: BaseProducer = settings
        .set("transactional.id", "cashier")
        .set("transaction.timeout.ms", "900000")
        .create()?;
    producer.init_transactions(PATIENCE)?;
    producer.begin_transaction()?;

    producer
        .send(BaseRecord::<(), str>::to(TOPIC).payload("unfinished"))
        .map_err(|(error, _)| error)?;
    producer.flush(PATIENCE)?;

    let mut offsets = TopicPartitionList::new();
    offsets.add_partition_offset(TOPIC, 0, Offset::Offset(1))?;

    let group = consumer
        .group_metadata()
        .context("the consumer has no group")?;
    Ok(producer.send_offsets_to_transaction(&offsets, &group, PATIENCE)?)
}

/// Nothing has synced these segments, so a power cut may leave them empty.
fn lose_transaction_log(broker: &Broker) -> Result<()> {
    for index in 0..3 {
        let segment = broker
            .data()
            .join(format!("__transaction_state-{index}/{:020}.log", 0));
        if segment.exists() {
            fs::write(segment, [])?;
        }
    }

    Ok(())
}

fn printed_commands(line: &str) -> Result<Vec<String>> {
    let output = start(line)?.finish(PATIENCE)?.output;
    let commands = output
        .iter()
        .map(|line| line.trim())
        .filter(|line| line.starts_with("dohle kafka-transactions "));
    Ok(commands.map(str::to_owned).collect())
}
