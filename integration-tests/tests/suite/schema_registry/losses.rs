//! The registry's topic is deleted while records still have its ids.

use anyhow::{Result, ensure};
use dohle_integration_tests::observer::Observer;
use dohle_integration_tests::waiting::{PATIENCE, wait_for};
use serde_json::json;

use super::api::schema;
use super::servers::{Instance, broker};

pub(super) fn deleted_topic() -> Result<()> {
    let broker = broker()?;
    let observer = Observer::new(&broker.bootstrap())?;
    let survivor = Instance::start(&broker.bootstrap())?;
    let id = survivor.api.register("first")?;
    let has_topic = || {
        observer
            .topics()
            .map(|topics| topics.contains_key("_schemas"))
    };

    observer.delete_topic("_schemas")?;
    wait_for("the deletion", PATIENCE, || {
        has_topic().ok().filter(|exists| !exists)
    })?;

    // An instance can miss a deletion if the topic is back before its next fetch. The manual warns of that.
    wait_for("no subjects", PATIENCE, || {
        let subjects = survivor.api.get("/subjects").ok()?;
        (subjects == json!([])).then_some(())
    })?;

    let fresh = Instance::start(&broker.bootstrap())?;
    fresh.api.check_refused("second", "/dohle/next-id")?;
    ensure!(fresh.api.get("/dohle/status")?["needs_next_id"] == true);
    ensure!(
        !has_topic()?,
        "a refusal has created the topic, which is in the way of a restore"
    );

    fresh.api.call("PUT /dohle/next-id", &json!({"id": 100}))?;
    let ids = [
        fresh.api.register("second")?,
        survivor.api.register("third")?,
    ];
    ensure!(ids == [100, 101], "the new ids are {ids:?}");

    survivor.api.check_id(id, "first")?;

    // Only the survivor can know that this import is wrong.
    fresh
        .api
        .call("PUT /mode/other", &json!({"mode": "IMPORT"}))?;
    fresh.api.call(
        "POST /subjects/other/versions",
        &json!({"id": id, "schema": schema("other")}),
    )?;

    let status = survivor.api.get("/dohle/status")?;
    ensure!(
        status["ambiguous_ids"] == json!([{"context": ".", "id": id}]),
        "{status}"
    );

    Ok(())
}

/// An operator deletes the topic again after a restore that has gone wrong.
pub(super) fn second_deletion() -> Result<()> {
    let broker = broker()?;
    let observer = Observer::new(&broker.bootstrap())?;
    let survivor = Instance::start(&broker.bootstrap())?;
    let mut ids = Vec::new();
    for (name, next_id) in [("first", 100), ("second", 200)] {
        ids.push((survivor.api.register(name)?, name));
        observer.delete_topic("_schemas")?;

        wait_for("no subjects", PATIENCE, || {
            survivor
                .api
                .get("/subjects")
                .ok()
                .filter(|it| *it == json!([]))
        })?;

        survivor
            .api
            .call("PUT /dohle/next-id", &json!({"id": next_id}))?;
    }

    ids.iter()
        .try_for_each(|(id, name)| survivor.api.check_id(*id, name))
}
