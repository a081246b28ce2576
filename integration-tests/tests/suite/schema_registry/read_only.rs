//! A registry gives out no ids while somebody else may do so: another registry, or that of a mirror's source.

use anyhow::{Result, ensure};
use dohle_integration_tests::observer::Observer;
use dohle_integration_tests::waiting::{PATIENCE, wait_for};
use serde_json::{Value, json};

use super::api::{Api, registration, schema};
use super::servers::{Instance, broker};
use crate::mirror_command::run;

pub(super) fn foreign_record() -> Result<()> {
    let broker = broker()?;
    let observer = Observer::new(&broker.bootstrap())?;
    let instance = Instance::start(&broker.bootstrap())?;
    let api = &instance.api;
    let own_id = api.register("own")?;
    ensure!(api.get("/dohle/status")?["needs_take_over"] == false);

    for (name, id) in [("foreign", 40), ("later", 80)] {
        register_as_confluent(&observer, name, id)?;

        let started_later = Instance::start(&broker.bootstrap())?;
        let new_name = format!("after_{name}");
        for api in [api, &started_later.api] {
            wait_for_id(api, id, name)?;
            api.check_refused(&new_name, "take-over")?;
            ensure!(api.get("/dohle/status")?["needs_take_over"] == true);
            // Applications whose schemas are registered work as before.
            ensure!(api.register("own")? == own_id && api.register(name)? == id);
        }

        started_later
            .api
            .call("POST /dohle/take-over", &Value::Null)?;

        let new_id = api.register(&new_name)?;
        ensure!(new_id > id, "the id {new_id} follows {id}");
        ensure!(api.get("/dohle/status")?["needs_take_over"] == false);
    }

    Ok(())
}

fn register_as_confluent(observer: &Observer, name: &str, id: i64) -> Result<()> {
    let key = format!(r#"{{"keytype":"SCHEMA","subject":"{name}","version":1,"magic":1}}"#);
    let value =
        json!({"subject": name, "version": 1, "id": id, "schema": schema(name), "deleted": false});
    observer
        .send("_schemas", 0, [(Some(key), value.to_string())], &[])
        .map(drop)
}

pub(super) fn mirrored_topic() -> Result<()> {
    let source = broker()?;
    let copy = broker()?;
    let of_source = Instance::start(&source.bootstrap())?;
    let first_id = of_source.api.register("first")?;

    run(
        &copy,
        &format!(
            "mirror create --mirror main --source {}",
            source.bootstrap()
        ),
        0,
        "It copies 2 topics.",
    )?;

    let of_copy = Instance::start(&copy.bootstrap())?;
    wait_for_id(&of_copy.api, first_id, "first")?;
    of_copy.api.check_refused("own", "mirror")?;
    ensure!(of_copy.api.register("first")? == first_id);

    let second_id = of_source.api.register("second")?;
    wait_for_id(&of_copy.api, second_id, "second")?;

    drop(of_source);
    run(&copy, "mirror stop --mirror main --quiet-time 0", 0, "")?;

    let (request, body) = registration("own");
    wait_for("the end of the mirror", PATIENCE, || {
        of_copy
            .api
            .send(&request, &body)
            .ok()
            .filter(|answer| answer.status == 200)
    })?;

    let own_id = of_copy.api.register("own")?;
    ensure!(own_id > second_id, "the id {own_id} follows {second_id}");

    Ok(())
}

fn wait_for_id(api: &Api, id: i64, name: &str) -> Result<()> {
    wait_for(&format!("the id {id} of {name}"), PATIENCE, || {
        api.check_id(id, name).ok()
    })
}
