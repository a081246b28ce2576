use serde_json::json;

use super::{Registry, record};

#[test]
fn equal_schemas_share_an_id_within_a_context() {
    let mut registry = Registry::default();
    assert_eq!(registry.register("a", &record(&[])), Ok((1, 1)));
    assert_eq!(registry.register("a", &record(&["x"])), Ok((2, 2)));
    assert_eq!(
        registry.register("a", &record(&[]).replace(',', " , ")),
        Ok((1, 1))
    );
    assert_eq!(registry.register("b", &record(&["x"])), Ok((2, 1)));
    assert_eq!(
        registry.register(":.staging:c", &record(&["x"])),
        Ok((3, 1))
    );
    assert_eq!(
        registry.call("GET /schemas/ids/2/subjects"),
        Ok(json!(["a", "b"]))
    );
    assert_eq!(
        registry.call("GET /subjects"),
        Ok(json!([":.staging:c", "a", "b"]))
    );
    assert_eq!(
        registry.call("GET /subjects?subjectPrefix=:.:&offset=1"),
        Ok(json!(["b"]))
    );
    assert_eq!(
        registry.call("GET /schemas/ids/1/schema?subject="),
        Ok(json!(record(&[])))
    );

    for line in [
        "GET /schemas/ids/3/schema?subject=c",
        "GET /contexts/.staging/schemas/ids/3/schema",
    ] {
        assert_eq!(registry.call(line), Ok(json!(record(&["x"]))), "{line}");
    }
}

/// Karapace #435 and Apicurio #1081 had too many members, and Apicurio #1660 too few. Karapace #916 refused new ones.
#[test]
fn answers_have_exactly_the_members_that_are_not_empty() {
    let mut registry = Registry::default();
    let body = json!({"schema": "\"int\"", "references": null, "ruleSet": {"domainRules": []}, "id": -1, "later": 1});
    registry
        .send("POST /subjects/a/versions?normalize=False", &body)
        .unwrap();

    let guid = "ef524ea1-b91e-7317-3d93-8ade36c1db32";
    let expected =
        json!({"subject": "a", "version": 1, "id": 1, "guid": guid, "schema": "\"int\""});
    assert_eq!(
        registry.call(&format!("GET /schemas/guids/{guid}")),
        Ok(expected)
    );

    registry
        .send(
            "POST /subjects/b/versions",
            &json!({"schema": "{}", "schemaType": "JSON"}),
        )
        .unwrap();

    let references = json!([{"name": "b.json", "subject": "b", "version": 1}]);
    let body =
        json!({"schema": r#"{"$ref":"b.json"}"#, "schemaType": "JSON", "references": references});
    registry.send("POST /subjects/c/versions", &body).unwrap();

    let answer = registry.call("GET /schemas/ids/3").unwrap();
    assert_eq!(
        (&answer["schemaType"], &answer["references"]),
        (&json!("JSON"), &references)
    );
}

#[test]
fn levels_say_which_versions_count_and_in_which_direction() {
    let required = r#"{"type":"record","name":"Order","fields":[{"name":"x","type":"int"}]}"#;
    for (versions, accepting) in [
        (
            vec![record(&[]), required.to_owned()],
            "NONE FORWARD FORWARD_TRANSITIVE",
        ),
        (
            vec![required.to_owned(), record(&[])],
            "NONE BACKWARD BACKWARD_TRANSITIVE",
        ),
        (
            vec![record(&[]), record(&["x"]), required.to_owned()],
            "NONE BACKWARD FORWARD FORWARD_TRANSITIVE FULL",
        ),
    ] {
        let accepts = |level: &&str| {
            let mut registry = Registry::default();
            registry
                .send("PUT /config", &json!({"compatibility": level}))
                .unwrap();

            versions
                .iter()
                .all(|schema| registry.register("a", schema).is_ok())
        };

        let levels = super::super::compatibility::Level::NAMES
            .into_iter()
            .filter(accepts);
        assert_eq!(levels.collect::<Vec<_>>().join(" "), accepting);
    }
}

#[test]
fn refusal_names_the_field_the_version_and_the_cure() {
    let mut registry = Registry::default();
    registry.register("a", &record(&[])).unwrap();

    let body = json!({"schema": r#"{"type":"record","name":"Order","fields":[{"name":"price","type":"int"}]}"#});
    let message = registry
        .decide("POST /subjects/a/versions", &body)
        .unwrap_err()
        .message;
    assert!(
        ["Order.price", "version 1", "default"]
            .iter()
            .all(|part| message.contains(part)),
        "{message}"
    );

    let tested = registry
        .send(
            "POST /compatibility/subjects/a/versions/latest?verbose=true",
            &body,
        )
        .unwrap();

    assert!(
        tested["is_compatible"] == false
            && message.contains(tested["messages"][0].as_str().unwrap())
    );
    assert_eq!(
        registry.send("POST /compatibility/subjects/b/versions/latest", &body),
        Ok(json!({"is_compatible": true}))
    );
}

#[test]
fn version_inherits_metadata_and_is_found_without_it() {
    let mut registry = Registry::default();
    let metadata = json!({"properties": {"owner": "sales"}});
    registry
        .send(
            "POST /subjects/a/versions",
            &json!({"schema": record(&[]), "metadata": metadata}),
        )
        .unwrap();

    assert_eq!(registry.register("a", &record(&[])), Ok((1, 1)));
    assert_eq!(registry.register("a", &record(&["x"])), Ok((2, 2)));

    registry
        .send(
            "POST /subjects/a/versions",
            &json!({"metadata": {"properties": {"owner": "billing"}}}),
        )
        .unwrap();

    assert_eq!(
        registry
            .call("GET /subjects/a/metadata?key=owner&value=sales")
            .unwrap()["version"],
        2
    );
    assert_eq!(
        registry.call("GET /subjects/a/versions/-1").unwrap()["id"],
        3
    );
}

#[test]
fn normalizing_is_a_parameter_and_a_setting() {
    let mut registry = Registry::default();
    let body = json!({"schema": r#"{"type":"object","title":"a"}"#, "schemaType": "JSON"});
    let sorted = r#"{"title":"a","type":"object"}"#;
    assert_ne!(
        registry.send("POST /subjects/a/versions", &body).unwrap()["schema"],
        sorted
    );
    assert_eq!(
        registry
            .send("POST /subjects/b/versions?normalize=true", &body)
            .unwrap()["schema"],
        sorted
    );

    registry
        .send("PUT /config", &json!({"normalize": true}))
        .unwrap();
    assert_eq!(
        registry.send("POST /subjects/c/versions", &body).unwrap()["id"],
        2
    );
    assert_eq!(
        registry
            .send(
                "POST /subjects/a",
                &json!({"schema": sorted, "schemaType": "JSON"})
            )
            .unwrap()["id"],
        1
    );
}

#[test]
fn import_chooses_ids_but_never_gives_one_a_second_meaning() {
    let mut registry = Registry::default();
    let body = |id, version, schema: &str| json!({"id": id, "version": version, "schema": schema});
    assert_eq!(
        registry.send("POST /subjects/a/versions", &body(7, 3, "\"int\"")),
        Err(42205)
    );

    registry
        .send("PUT /mode", &json!({"mode": "IMPORT"}))
        .unwrap();
    assert_eq!(registry.register("a", "\"int\""), Err(42205));

    for (id, version, schema) in [(7, 3, "\"int\""), (5, 1, "\"string\""), (7, 3, "\"int\"")] {
        assert_eq!(
            registry
                .send("POST /subjects/a/versions", &body(id, version, schema))
                .unwrap()["id"],
            id
        );
    }

    assert_eq!(
        registry.send("POST /subjects/b/versions", &body(7, 1, "\"long\"")),
        Err(42205)
    );
    assert_eq!(
        registry.send("POST /subjects/a/versions", &body(8, 3, "\"long\"")),
        Err(42207)
    );

    registry.call("DELETE /mode").unwrap();
    assert_eq!(registry.register("a", "\"long\""), Ok((8, 4)));
}

#[test]
fn imported_descriptor_is_served_as_text() {
    let mut registry = Registry::default();
    let mut body =
        json!({"schemaType": "PROTOBUF", "schema": r#"syntax = "proto3"; message M {}"#});
    let text = registry.send("POST /subjects/a/versions", &body).unwrap()["schema"].clone();
    body["schema"] = registry
        .call("GET /schemas/ids/1/schema?format=serialized")
        .unwrap();

    body["id"] = json!(7);
    registry
        .send("PUT /mode/b", &json!({"mode": "IMPORT"}))
        .unwrap();
    registry.send("POST /subjects/b/versions", &body).unwrap();
    assert_eq!(registry.call("GET /schemas/ids/7/schema"), Ok(text));
}

#[test]
fn read_only_mode_still_answers_known_schemas() {
    let mut registry = Registry::default();
    registry.register("a", "\"int\"").unwrap();
    registry
        .send("PUT /mode/b", &json!({"mode": "READWRITE"}))
        .unwrap();

    registry
        .send("PUT /mode", &json!({"mode": "READONLY"}))
        .unwrap();
    assert_eq!(registry.register("a", "\"int\""), Ok((1, 1)));
    assert_eq!(registry.register("a", "\"long\""), Err(42205));
    assert_eq!(registry.call("DELETE /subjects/a"), Err(42205));
    assert!(registry.register("b", "\"int\"").is_ok());

    registry
        .send("PUT /mode", &json!({"mode": "READONLY_OVERRIDE"}))
        .unwrap();
    assert_eq!(registry.register("b", "\"long\""), Err(42205));
}
