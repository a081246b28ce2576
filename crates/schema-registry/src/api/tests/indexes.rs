//! No consumer decodes a record of a new Protobuf version as another message.

use serde_json::{Value, json};

use super::Registry;
use super::confluent::{MAP_LAST, WITH_MAP, descriptor, model, protobuf};

const REGISTER: &str = "POST /subjects/a/versions";
const GO: &str = "Go-http-client/1.1";
const JAVASCRIPT: &str = "axios/1.7.3";

fn strict() -> Registry {
    Registry {
        refuses_ambiguous_indexes: true,
        ..Registry::default()
    }
}

#[test]
fn text_with_a_message_after_a_map_is_refused_unless_it_is_stored_or_imported() {
    let mut registry = strict();
    let body = protobuf(WITH_MAP);
    let message = registry.decide(REGISTER, &body).unwrap_err().message;
    assert!(
        message.contains("M.Paid is nested after the map a"),
        "{message}"
    );

    let test = "POST /compatibility/subjects/a/versions";
    assert_eq!(registry.send(test, &body).unwrap()["is_compatible"], false);
    assert!(
        registry
            .send("POST /subjects/m.proto/versions", &body)
            .is_ok()
    );

    registry.refuses_ambiguous_indexes = false;
    let change = registry.decide(REGISTER, &body).unwrap().change.unwrap();
    assert_eq!(change.warning, Some(message));
    registry.send(REGISTER, &body).unwrap();

    registry.refuses_ambiguous_indexes = true;
    assert_eq!(registry.send(REGISTER, &body).unwrap()["version"], 1);
    assert_eq!(registry.send(test, &body).unwrap()["is_compatible"], true);
}

#[test]
fn file_of_javascript_is_stored_with_its_messages_first_and_found_again() {
    let file = "syntax = 'proto3'; message M {
        map<bool, bool> b = 2; message Placed {} map<bool, bool> a = 1; message Paid {} }";

    for query in ["", "?normalize=true"] {
        let mut registry = strict();
        for line in [REGISTER, REGISTER, "POST /subjects/a"] {
            let line = format!("{line}{query}");
            let answer = registry
                .send_as(JAVASCRIPT, &line, &descriptor(file))
                .unwrap();
            assert_eq!(answer["version"], 1, "{line}");

            let stored = model(answer["schema"].as_str().unwrap());
            assert!(!stored.has_ambiguous_index(), "{answer}");
            assert_eq!(stored.indexes_of("M.Paid"), Some(vec![0, 1]));
        }
    }
}

#[test]
fn go_gets_a_version_whose_messages_were_moved_only_once_the_file_is_mended() {
    let mut registry = strict();
    registry
        .send_as(JAVASCRIPT, REGISTER, &descriptor(WITH_MAP))
        .unwrap();
    assert_eq!(
        registry.send_as(GO, REGISTER, &protobuf(WITH_MAP)),
        Err(42201)
    );

    let listed = |registry: &mut Registry| {
        registry.call("GET /dohle/status").unwrap()["ambiguous_indexes"] != json!([])
    };
    assert!(listed(&mut registry));

    registry.send(REGISTER, &protobuf(MAP_LAST)).unwrap();
    registry.compact();
    assert!(!listed(&mut registry));

    let answer = registry.send_as(GO, REGISTER, &protobuf(WITH_MAP));
    assert_eq!(answer.unwrap()["version"], 1);
}

#[test]
fn form_of_javascript_does_not_become_the_latest_version_until_the_file_has_it() {
    let mut registry = strict();
    let latest = |registry: &mut Registry| {
        registry.call("GET /subjects/a/versions/latest").unwrap()["version"].clone()
    };

    registry.send(REGISTER, &descriptor(WITH_MAP)).unwrap();
    registry
        .send_as(JAVASCRIPT, REGISTER, &descriptor(WITH_MAP))
        .unwrap();
    assert_eq!(latest(&mut registry), 1);

    registry.send(REGISTER, &protobuf(MAP_LAST)).unwrap();
    assert_eq!(latest(&mut registry), 2);
}

#[test]
fn javascript_gets_placeholders_only_if_the_records_are_known_to_count_entries() {
    let mut registry = strict();
    registry.send(REGISTER, &descriptor(WITH_MAP)).unwrap();

    let mut imported = descriptor(WITH_MAP);
    imported["id"] = json!(7);
    registry
        .send("PUT /mode/b", &json!({"mode": "IMPORT"}))
        .unwrap();
    registry
        .send("POST /subjects/b/versions", &imported)
        .unwrap();

    for (agent, id, has_placeholder) in [
        (JAVASCRIPT, 1, true),
        (JAVASCRIPT, 7, false),
        ("", 1, false),
    ] {
        let line = format!("GET /schemas/ids/{id}?format=serialized");
        let answer = registry.send_as(agent, &line, &Value::Null).unwrap();

        let read = model(answer["schema"].as_str().unwrap());
        let placeholder = read.message_named("M.AEntry_placeholder");
        assert_eq!(placeholder.is_some(), has_placeholder, "{agent} {id}");
    }
}
