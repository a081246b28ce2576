//! Rules, as librdkafka meets them.

use std::path::Path;

use anyhow::{Context, Result, ensure};
use dohle_integration_tests::waiting::{PATIENCE, wait_for};
use rdkafka::consumer::{BaseConsumer, CommitMode, Consumer};
use rdkafka::error::RDKafkaErrorCode;
use rdkafka::producer::{BaseProducer, BaseRecord, Producer};
use rdkafka::{Offset, TopicPartitionList};

use super::{Dev, Test};

pub(super) const TESTS: [(&str, Test); 5] = [
    ("error_hits_only_its_topic", error_hits_only_its_topic),
    (
        "lost_response_doubles_a_record_unless_the_producer_is_idempotent",
        lost_response_doubles_a_record_unless_the_producer_is_idempotent,
    ),
    (
        "commits_and_transactions_fail_on_demand",
        commits_and_transactions_fail_on_demand,
    ),
    (
        "delay_holds_back_the_response_until_its_rule_is_removed",
        delay_holds_back_the_response_until_its_rule_is_removed,
    ),
    ("wrong_rules_are_refused", wrong_rules_are_refused),
];

fn record(value: &str) -> [(Option<String>, String); 1] {
    [(None, value.to_owned())]
}

fn values(dev: &Dev, topic: &str) -> Result<Vec<String>> {
    let records = dev.observer()?.records(topic)?;
    Ok(records.into_iter().map(|record| record.value).collect())
}

fn ensure_fired(dev: &Dev, rule: &str, expected: &str) -> Result<()> {
    let fired = dev.act(&format!("fired {rule}"))?;
    ensure!(fired == expected, "rule {rule} has fired {fired} times");
    Ok(())
}

fn error_hits_only_its_topic(folder: &Path) -> Result<()> {
    let dev = Dev::start(folder, "--failures --topic orders --topic other")?;
    let observer = dev.observer()?;

    let transient = dev.act("fail Produce NOT_ENOUGH_REPLICAS --topic orders --times 3")?;
    observer.send("other", 0, record("a"), &[])?;
    ensure_fired(&dev, &transient, "0")?;

    observer.send("orders", 0, record("retried"), &[])?;
    ensure_fired(&dev, &transient, "3")?;

    dev.act("fail Produce TOPIC_AUTHORIZATION_FAILED --topic orders")?;
    ensure!(observer.send("orders", 0, record("refused"), &[]).is_err());

    let of_fetch = dev.act("fail Fetch NOT_LEADER_OR_FOLLOWER --topic orders --times 1")?;
    ensure!(values(&dev, "orders")? == ["retried"]);
    ensure_fired(&dev, &of_fetch, "1")
}

fn lost_response_doubles_a_record_unless_the_producer_is_idempotent(folder: &Path) -> Result<()> {
    let dev = Dev::start(folder, "--failures --topic orders")?;

    for is_idempotent in ["false", "true"] {
        dev.act("lose-response Produce --times 1")?;
        dev.observer()?.send(
            "orders",
            0,
            record(is_idempotent),
            &[("enable.idempotence", is_idempotent)],
        )?;
    }

    let values = values(&dev, "orders")?;
    ensure!(values == ["false", "false", "true"], "{values:?}");
    Ok(())
}

fn commits_and_transactions_fail_on_demand(folder: &Path) -> Result<()> {
    let dev = Dev::start(folder, "--failures --topic orders")?;
    let observer = dev.observer()?;
    observer.commit("billing", "orders", &[(0, 1, "")])?;
    dev.act("fail OffsetCommit REBALANCE_IN_PROGRESS --group billing")?;

    let consumer: BaseConsumer = dev.client_settings()?.set("group.id", "billing").create()?;
    let mut offsets = TopicPartitionList::new();
    offsets.add_partition_offset("orders", 0, Offset::Offset(2))?;
    let error = consumer
        .commit(&offsets, CommitMode::Sync)
        .err()
        .context("the commit has succeeded")?;

    ensure!(
        error.rdkafka_error_code() == Some(RDKafkaErrorCode::RebalanceInProgress),
        "{error}"
    );
    ensure!(observer.committed("billing", "orders")?[&0].0 == 1);
    observer.commit("shipping", "orders", &[(0, 2, "")])?;

    let producer: BaseProducer = dev
        .client_settings()?
        .set("transactional.id", "billing")
        .create()?;
    producer.init_transactions(PATIENCE)?;
    producer.begin_transaction()?;
    producer
        .send(BaseRecord::<(), str>::to("orders").payload("a"))
        .map_err(|(error, _)| error)?;
    dev.act("fail EndTxn PRODUCER_FENCED")?;

    let error = producer
        .commit_transaction(PATIENCE)
        .err()
        .context("the transaction is committed")?;
    ensure!(error.to_string().contains("fenced"), "{error}");
    Ok(())
}

fn delay_holds_back_the_response_until_its_rule_is_removed(folder: &Path) -> Result<()> {
    let dev = Dev::start(folder, "--failures --topic orders")?;
    let rule = dev.act("delay Produce 3600000 --times 1")?;

    let producer: BaseProducer = dev.client_settings()?.create()?;
    producer
        .send(BaseRecord::<(), str>::to("orders").payload("a"))
        .map_err(|(error, _)| error)?;

    wait_for("the record", PATIENCE, || {
        values(&dev, "orders")
            .ok()
            .filter(|values| values == &["a"])
    })?;
    ensure!(
        producer.flush(std::time::Duration::ZERO).is_err(),
        "the producer has its response"
    );

    dev.act(&format!("remove {rule}"))?;
    producer.flush(PATIENCE)?;
    ensure_fired(&dev, &rule, "1")
}

fn wrong_rules_are_refused(folder: &Path) -> Result<()> {
    let dev = Dev::start(folder, "")?;

    for (action, expected) in [
        ("fail Produce NOT_ENOUGH_REPLICAS", "--failures"),
        ("fail Send NOT_ENOUGH_REPLICAS", "\"Send\" is no API"),
        ("fail Produce BOOM", "\"BOOM\" is no error"),
        ("fail Fetch NOT_ENOUGH_REPLICAS", "OFFSET_OUT_OF_RANGE"),
        ("delay Produce 1 --topic a,b", "--topic"),
    ] {
        let finished = dev.try_action(action)?;
        let is_refused = !finished.status.success() && finished.output.is_empty();
        ensure!(
            is_refused && finished.text().contains(expected),
            "{action}: {}",
            finished.text()
        );
    }

    Ok(())
}
