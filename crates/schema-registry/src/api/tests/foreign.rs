use serde_json::{Value, json};

use super::{Registry, record};
use crate::state::Origin;

fn value(version: i32, id: i32, schema: &str) -> Option<Value> {
    Some(
        json!({"subject": "a", "version": version, "id": id, "schema": schema, "deleted": false, "ts": 5}),
    )
}

const FIRST: &str = r#"{"keytype":"SCHEMA","subject":"a","version":1,"magic":1}"#;

#[test]
fn foreign_write_makes_the_registry_read_only_until_a_take_over() {
    let mut registry = Registry::default();
    registry.append_foreign(FIRST, value(1, 7, r#"{"type": "int"}"#));

    for round in ["b", "c"] {
        registry.compact();
        assert_eq!(registry.register("a", "\"int\""), Ok((7, 1)));
        assert_eq!(registry.register(round, &record(&[round])), Err(42205));

        registry.call("POST /dohle/take-over").unwrap();
        registry.compact();
        assert!(registry.register(round, &record(&[round])).unwrap().0 > 7);

        registry.append_foreign(r#"{"keytype":"NOOP","magic":0}"#, Some(json!({})));
    }
}

#[test]
fn id_that_another_registry_has_deleted_stays_used() {
    let mut registry = Registry::default();
    registry.append_foreign(FIRST, value(1, 7, "\"int\""));
    registry.append_foreign(FIRST, None);
    registry.call("POST /dohle/take-over").unwrap();
    registry.compact();
    assert_eq!(registry.register("b", "\"string\""), Ok((8, 1)));
}

#[test]
fn copy_of_a_take_over_counts_for_nothing() {
    let mut registry = Registry::default();
    registry.append_foreign(
        r#"{"keytype":"NOOP","magic":0,"dohle":"take-over"}"#,
        Some(json!({"offset": 100})),
    );
    assert_eq!(registry.register("a", "\"int\""), Err(42205));
}

#[test]
fn id_of_an_aborted_record_is_skipped() {
    let mut registry = Registry::default();
    let decision = registry
        .decide("POST /subjects/a/versions", &json!({"schema": "\"int\""}))
        .unwrap();
    decision
        .change
        .unwrap()
        .records
        .into_iter()
        .for_each(|record| registry.append(record, Origin::Aborted));

    assert_eq!(registry.register("a", "\"string\""), Ok((2, 1)));
}

#[test]
fn redpandas_record_counts_only_at_its_offset() {
    let mut registry = Registry::default();
    let key = r#"{"keytype":"SCHEMA","subject":"a","version":1,"magic":1,"seq":0,"node":0}"#;
    registry.append_foreign(key, value(1, 1, "\"int\""));
    registry.append_foreign(
        &key.replace(r#""node":0"#, r#""node":1"#),
        value(1, 1, "\"string\""),
    );

    assert_eq!(
        registry.call("GET /schemas/ids/1/schema"),
        Ok(json!("\"int\""))
    );
    assert_eq!(
        registry.call("GET /dohle/status").unwrap()["skipped_records"],
        1
    );
}

/// Confluent #4420.
#[test]
fn permanent_deletion_covers_every_spelling_of_a_key() {
    let mut registry = Registry::default();
    registry.append_foreign(
        r#"{"subject":"a","version":1,"magic":0,"keytype":"SCHEMA"}"#,
        value(1, 1, "\"int\""),
    );
    registry.call("POST /dohle/take-over").unwrap();
    registry.call("DELETE /subjects/a/versions/1").unwrap();

    let (_, rewritten, _) = registry.log.last().unwrap();
    assert_eq!(rewritten.key, FIRST);
    assert_eq!(
        serde_json::from_slice::<Value>(rewritten.value.as_ref().unwrap()).unwrap()["ts"],
        5
    );

    registry
        .call("DELETE /subjects/a/versions/1?permanent=true")
        .unwrap();
    registry.compact();
    assert_eq!(registry.call("GET /subjects?deleted=true"), Ok(json!([])));
}

#[test]
fn unreadable_schema_is_served_and_an_unknown_setting_is_not_passed_over() {
    let mut registry = Registry::default();
    registry.append_foreign(FIRST, value(1, 1, "{"));

    let settings = json!({"compatibilityLevel": "FULL", "compatibilityGroup": "major"});
    registry.append_foreign(
        r#"{"keytype":"CONFIG","subject":null,"magic":0}"#,
        Some(settings.clone()),
    );
    registry.call("POST /dohle/take-over").unwrap();
    assert_eq!(registry.call("GET /schemas/ids/1/schema"), Ok(json!("{")));
    assert_eq!(registry.call("GET /config"), Ok(settings));
    assert_eq!(registry.register("b", "\"int\""), Err(422));

    registry.call("DELETE /config").unwrap();
    registry.compact();
    assert_eq!(registry.register("b", "\"int\""), Ok((2, 1)));
    assert_eq!(registry.register("a", "\"int\""), Err(409));
}

#[test]
fn redpandas_deletion_of_a_subject_names_no_version() {
    let mut registry = Registry::default();
    registry.append_foreign(FIRST, value(1, 1, "\"int\""));
    let key = r#"{"keytype":"DELETE_SUBJECT","subject":"a","magic":0,"seq":1,"node":0}"#;
    registry.append_foreign(key, Some(json!({"subject": "a"})));
    assert_eq!(registry.call("GET /subjects"), Ok(json!([])));
}

#[test]
fn json_schema_that_karapace_has_sorted_is_found() {
    let mut registry = Registry::default();
    let stored =
        json!({"id": 4, "schemaType": "JSON", "schema": r#"{"properties":{},"type":"object"}"#});
    registry.append_foreign(FIRST, Some(stored));

    let sent = json!({"schemaType": "JSON", "schema": r#"{"type":"object","properties":{}}"#});
    assert_eq!(
        registry.send("POST /subjects/a/versions", &sent).unwrap()["id"],
        4
    );
}

#[test]
fn id_with_two_schemas_is_named() {
    let mut registry = Registry::default();
    registry.append_foreign(FIRST, value(1, 8, "\"int\""));
    registry.append_foreign(&FIRST.replace("\"a\"", "\"b\""), value(1, 8, "\"long\""));
    assert_eq!(
        registry.call("GET /dohle/status").unwrap()["ambiguous_ids"],
        json!([{"context": ".", "id": 8}])
    );
}

/// Confluent #858 and Karapace #876.
#[test]
fn id_with_two_schemas_means_that_of_the_deserializers_subject() {
    let mut registry = Registry::default();
    registry.append_foreign(FIRST, value(1, 8, "\"int\""));
    registry.append_foreign(&FIRST.replace("\"a\"", "\"b\""), value(1, 8, "\"long\""));
    registry.call("POST /dohle/take-over").unwrap();

    for subject in ["a", "b"] {
        assert_eq!(
            registry.call("GET /schemas/ids/8/schema?subject=a"),
            Ok(json!("\"int\""))
        );
        assert_eq!(
            registry.call("GET /schemas/ids/8/schema?subject=b"),
            Ok(json!("\"long\""))
        );

        registry
            .call(&format!("DELETE /subjects/{subject}/versions/1"))
            .unwrap();
    }
}

#[test]
fn emptied_topic_of_another_registry_is_not_written_unasked() {
    let mut registry = Registry::default();
    registry.append_foreign(FIRST, value(1, 8, "\"int\""));
    assert!(!registry.state.successor(0).successor(0).is_own());
    registry.call("POST /dohle/take-over").unwrap();
    assert!(registry.state.successor(0).is_own());
}

#[test]
fn ambiguity_depends_on_what_a_schema_says() {
    let plain = json!({"id": 8, "schema": r#"["null","Order"]"#});
    let using = |version| {
        let mut value = plain.clone();
        value["references"] = json!([{"name": "Order", "subject": "order", "version": version}]);
        value
    };

    let of = |schema: &str| json!({"id": 8, "schema": schema});
    for (first, second, count) in [
        (
            of(&record(&["x"])),
            of(&record(&["x"]).replace(',', " ,\n")),
            0,
        ),
        (of("\"int\""), of(r#"{"type": "int"}"#), 0),
        (of("{"), of("{"), 0),
        (using(1), using(1), 0),
        (using(1), using(2), 1),
        (of("\"int\""), of("\"long\""), 1),
        (of("{"), of("["), 1),
    ] {
        // The second record is another version, or overwrites the first one.
        for key in [&FIRST.replace("\"a\"", "\"b\""), FIRST] {
            let mut registry = Registry::default();
            registry.register("order", &record(&[])).unwrap();
            registry.register("order", &record(&["x"])).unwrap();
            registry.append_foreign(FIRST, Some(first.clone()));
            registry.append_foreign(key, Some(second.clone()));

            assert_eq!(
                registry.state.ambiguous_ids().len(),
                count,
                "{first} and {second} with {key}"
            );
        }
    }
}

#[test]
fn new_version_does_not_inherit_the_number_in_confluents_metadata() {
    let mut registry = Registry::default();
    let stored = json!({"id": 1, "schema": record(&[]), "metadata": {"properties": {"confluent:version": "1"}}});
    registry.append_foreign(FIRST, Some(stored));
    registry.call("POST /dohle/take-over").unwrap();
    registry.register("a", &record(&["b"])).unwrap();

    for number in [1, 2] {
        let found = registry.call(&format!(
            "GET /subjects/a/metadata?key=confluent:version&value={number}"
        ));
        assert_eq!(found.unwrap()["version"], number);
    }
}
