//! What one test leaves for the next: resets, clean shutdowns, and old records.

use std::path::Path;

use anyhow::{Result, ensure};
use dohle_integration_tests::waiting::PATIENCE;
use rdkafka::producer::{BaseProducer, BaseRecord, Producer};
use serde_json::{Value, json};

use super::{Dev, Test};
use crate::schema_registry::api::Api;

pub(super) const TESTS: [(&str, Test); 5] = [
    (
        "cached_id_is_served_after_many_resets",
        cached_id_is_served_after_many_resets,
    ),
    (
        "reset_is_refused_if_acls_could_hide_a_topic",
        reset_is_refused_if_acls_could_hide_a_topic,
    ),
    (
        "reset_leaves_only_the_empty_topics",
        reset_leaves_only_the_empty_topics,
    ),
    (
        "reset_starts_nodes_that_were_shut_down_or_frozen",
        reset_starts_nodes_that_were_shut_down_or_frozen,
    ),
    (
        "records_expire_only_on_request",
        records_expire_only_on_request,
    ),
];

fn send(producer: &BaseProducer, value: &str) -> Result<()> {
    let record = BaseRecord::<(), str>::to("orders")
        .partition(0)
        .payload(value);
    producer.send(record).map_err(|(error, _)| error)?;
    Ok(producer.flush(PATIENCE)?)
}

fn reset_leaves_only_the_empty_topics(folder: &Path) -> Result<()> {
    let dev = Dev::start(folder, "--failures --topic orders:2:retention.ms=7000000")?;
    let registry = Api {
        url: dev.text("schema_registry_url")?.to_owned(),
    };
    let register = |schema: &str| {
        let body = json!({ "schema": json!(schema).to_string() });
        anyhow::Ok(registry.ask("POST /subjects/a/versions", &body)?.body["id"].clone())
    };

    let survivor: BaseProducer = dev
        .client_settings()?
        .set("enable.idempotence", "true")
        .create()?;
    send(&survivor, "old")?;

    let open: BaseProducer = dev
        .client_settings()?
        .set("transactional.id", "a")
        .create()?;
    open.init_transactions(PATIENCE)?;
    open.begin_transaction()?;
    send(&open, "uncommitted")?;

    let before = dev.observer()?;
    before.create_topic("other", 1, &[])?;
    before.commit("billing", "orders", &[(0, 1, "")])?;
    let old_id = register("int")?;
    dev.act("fail Produce INVALID_RECORD")?;
    drop(before);

    dev.act("reset")?;

    let after = dev.observer()?;
    let mut topics = after.topics()?;
    topics.retain(|name, _| !name.starts_with("__"));
    ensure!(topics == [("orders".to_owned(), 2)].into(), "{topics:?}");
    ensure!(after.topic_config("orders", "retention.ms")? == "7000000");
    ensure!(after.watermarks("orders", 0)? == (0, 0));
    ensure!(after.committed("billing", "orders")?.is_empty());
    ensure!(!after.groups()?.contains_key("billing"));

    ensure!(registry.ask("GET /subjects", &Value::Null)?.body == json!([]));
    let new_id = register("string")?;
    ensure!(new_id.is_number() && new_id != old_id, "{new_id}");

    // With the survivor's producer id, the new producer would make one of the two records look like a retry.
    after.send_numbered("orders", 0, "new", 2)?;
    send(&survivor, "survivor")?;

    let values: Vec<_> = after
        .records("orders")?
        .into_iter()
        .map(|record| record.value)
        .collect();
    ensure!(values == ["new-0", "new-1", "survivor"], "{values:?}");
    Ok(())
}

fn reset_starts_nodes_that_were_shut_down_or_frozen(folder: &Path) -> Result<()> {
    let dev = Dev::start(folder, "--nodes 3 --topic orders --data kept")?;
    dev.observer()?.send_numbered("orders", 0, "old", 1)?;

    dev.control("shutdown", 3)?;
    ensure!(
        folder.join("kept/node-3/.kafka_cleanshutdown").exists(),
        "the shutdown was not clean"
    );
    ensure!(
        dev.try_action("shutdown 3")?
            .text()
            .contains("down already")
    );

    dev.control("freeze", 2)?;
    dev.act("reset")?;

    let observer = dev.observer()?;
    ensure!(observer.brokers()? == 3);
    ensure!(observer.watermarks("orders", 0)? == (0, 0));
    Ok(())
}

fn cached_id_is_served_after_many_resets(folder: &Path) -> Result<()> {
    let dev = Dev::start(folder, "")?;
    let registry = Api {
        url: dev.text("schema_registry_url")?.to_owned(),
    };

    for size in 1..=10 {
        let schema = json!({ "type": "fixed", "name": "A", "size": size });
        let registered = registry.ask(
            "POST /subjects/a/versions",
            &json!({ "schema": schema.to_string() }),
        )?;
        ensure!(registered.body["id"] == size, "{registered:?}");

        dev.act("reset")?;
    }

    let first = registry.ask("GET /schemas/ids/1", &Value::Null)?;
    ensure!(
        first.body["schema"]
            .as_str()
            .is_some_and(|text| text.contains(r#""size":1}"#)),
        "{first:?}"
    );
    Ok(())
}

fn reset_is_refused_if_acls_could_hide_a_topic(folder: &Path) -> Result<()> {
    let dev = Dev::start(
        folder,
        "--override authorizer.class.name=org.apache.kafka.metadata.authorizer.StandardAuthorizer \
         --override allow.everyone.if.no.acl.found=true",
    )?;

    let finished = dev.try_action("reset")?;
    ensure!(
        !finished.status.success() && finished.text().contains("super.users"),
        "{}",
        finished.text()
    );
    Ok(())
}

fn records_expire_only_on_request(folder: &Path) -> Result<()> {
    for (options, expected) in [
        ("", "-1"),
        ("--override log.retention.hours=1", "3600000"),
        ("--override log.retention.minutes=1", "60000"),
    ] {
        let dev = Dev::start(folder, &format!("--topic orders {options}"))?;
        let retention = dev.observer()?.topic_config("orders", "retention.ms")?;
        ensure!(retention == expected, "{options}: {retention}");
    }

    Ok(())
}
