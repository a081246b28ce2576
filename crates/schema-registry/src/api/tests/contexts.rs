//! Deserializers without a context read the schemas of contexts.

use serde_json::{Value, json};

use super::{Registry, record};

const PRICE: &str = r#"["null","Money"]"#;

fn price() -> Value {
    json!({"schema": PRICE, "references": [{"name": "Money", "subject": "money", "version": 1}]})
}

/// Imports a schema, because a registration never takes the id of another context.
fn import(registry: &mut Registry, subject: &str, id: i32, mut body: Value) -> Value {
    let mode = format!("PUT /mode/{subject}");
    registry.send(&mode, &json!({"mode": "IMPORT"})).unwrap();

    body["id"] = json!(id);
    let answer = registry.send(&format!("POST /subjects/{subject}/versions"), &body);

    registry.call(&format!("DELETE /mode/{subject}")).unwrap();
    answer.unwrap()
}

/// Stores a `money` of this size in the context as id 1, and a schema with it as id 2. Returns the GUID of that.
fn register_price(registry: &mut Registry, context: &str, subject: &str, size: u32) -> String {
    let money = json!({"type": "fixed", "name": "Money", "size": size}).to_string();
    import(
        registry,
        &format!(":{context}:money"),
        1,
        json!({"schema": money}),
    );

    let answer = import(registry, &format!(":{context}:{subject}"), 2, price());
    answer["guid"].as_str().unwrap().to_owned()
}

#[test]
fn deserializer_finds_references_and_versions_in_the_context_of_its_schema() {
    let mut registry = Registry::default();
    let reference = "GET /subjects/money/versions/1?deleted=true";
    for context in [".a", ".b"] {
        register_price(&mut registry, context, "prices", 8);
        assert_eq!(registry.call(reference).unwrap()["subject"], ":.a:money");
        assert_eq!(
            registry
                .send("POST /subjects/prices?deleted=true", &price())
                .unwrap()["version"],
            1
        );
    }

    assert_eq!(
        registry.call("GET /contexts/.c/subjects/money/versions/1?deleted=true"),
        Err(40401)
    );

    register_price(&mut registry, ".c", "prices", 4);
    assert_eq!(registry.call(reference), Err(40401));
}

/// The subject of the first reference in the answer.
fn reference_in(registry: &mut Registry, path: &str) -> Result<Value, u16> {
    registry
        .call(&format!("GET {path}"))
        .map(|answer| answer["references"][0]["subject"].clone())
}

#[test]
fn references_name_their_context_unless_it_is_that_of_the_url() {
    let mut registry = Registry::default();
    register_price(&mut registry, ".", "offers", 4);

    let guid = register_price(&mut registry, ".a", "prices", 8);
    for (path, reference) in [
        ("/schemas/ids/2?subject=prices", ":.a:money"),
        (
            format!("/schemas/guids/{guid}?subject=prices").as_str(),
            ":.a:money",
        ),
        (
            format!("/contexts/.b/schemas/guids/{guid}?subject=:.a:").as_str(),
            ":.a:money",
        ),
        ("/subjects/:.a:prices/versions/latest", ":.a:money"),
        ("/contexts/.a/subjects/:.:offers/versions/1", ":.:money"),
        ("/contexts/.a/schemas/ids/2?subject=prices", "money"),
        (
            "/contexts/.a/schemas/ids/2?referenceFormat=qualified",
            ":.a:money",
        ),
        ("/schemas/ids/2?subject=offers", "money"),
        ("/schemas/ids/2?referenceFormat=qualified", "money"),
    ] {
        assert_eq!(
            reference_in(&mut registry, path),
            Ok(json!(reference)),
            "{path}"
        );
    }

    assert_eq!(
        reference_in(&mut registry, "/schemas/ids/2?referenceFormat=short"),
        Err(422)
    );

    for (query, reference) in [("", "money"), ("&referenceFormat=qualified", ":.a:money")] {
        let listed = registry
            .call(&format!("GET /schemas?subjectPrefix=:.a:prices{query}"))
            .unwrap();
        assert_eq!(listed[0]["references"][0]["subject"], reference);
    }
}

#[test]
fn schema_is_found_with_the_references_that_it_was_served_with() {
    let mut registry = Registry::default();
    register_price(&mut registry, ".a", "prices", 8);

    let served = registry.call("GET /schemas/ids/2?subject=prices").unwrap();
    let body = json!({"schema": served["schema"], "references": served["references"]});
    for path in ["prices?deleted=true", ":.a:prices", ":.a:prices/versions"] {
        assert_eq!(
            registry
                .send(&format!("POST /subjects/{path}"), &body)
                .unwrap()["version"],
            1,
            "{path}"
        );
    }
}

#[test]
fn request_without_a_context_is_refused_if_the_contexts_that_fit_it_differ() {
    let mut registry = Registry::default();
    let by_id = "/schemas/ids/2?subject=prices";
    let by_version = "/subjects/prices/versions/1?deleted=true";

    for context in [".a", ".b"] {
        register_price(&mut registry, context, "prices", 8);
        assert_eq!(reference_in(&mut registry, by_id), Ok(json!(":.a:money")));
    }

    register_price(&mut registry, ".c", "prices", 4);
    assert_eq!(reference_in(&mut registry, by_id), Err(40403));
    assert_eq!(reference_in(&mut registry, by_version), Err(40401));

    register_price(&mut registry, ".", "prices", 2);
    assert_eq!(reference_in(&mut registry, by_id), Ok(json!("money")));
}

#[test]
fn id_is_taken_from_the_context_to_which_an_alias_leads() {
    let mut registry = Registry::default();
    registry.register("other", "\"int\"").unwrap();
    import(
        &mut registry,
        ":.a:orders",
        1,
        json!({"schema": "\"string\""}),
    );

    let key = r#"{"keytype":"CONFIG","subject":"copy-value","magic":0}"#;
    registry.append_foreign(key, Some(json!({"alias": ":.a:orders"})));
    assert_eq!(
        registry.call("GET /schemas/ids/1/schema?subject=copy-value"),
        Ok(json!("\"string\""))
    );
    assert_eq!(
        registry.call("GET /subjects/copy-value/versions/latest"),
        Err(422)
    );
}

#[test]
fn serializer_gets_no_id_of_another_context() {
    let mut registry = Registry::default();
    register_price(&mut registry, ".a", "prices", 8);
    assert_eq!(
        registry.call("GET /subjects/prices/versions/latest"),
        Err(40401)
    );
    assert_eq!(
        registry.send("POST /subjects/prices?deleted=false", &price()),
        Err(40401)
    );
}

#[test]
fn guid_with_different_references_is_served_only_if_the_request_tells_them_apart() {
    let mut registry = Registry::default();
    let guid = register_price(&mut registry, ".a", "prices", 8);
    let found = |registry: &mut Registry, context: &str, query: &str| {
        registry
            .call(&format!("GET {context}/schemas/guids/{guid}{query}"))
            .map(|answer| answer["subject"].clone())
    };
    register_price(&mut registry, ".b", "prices", 8);
    assert_eq!(found(&mut registry, "", ""), Ok(json!(":.a:prices")));

    register_price(&mut registry, ".c", "offers", 4);
    assert_eq!(found(&mut registry, "", ""), Err(40403));
    assert_eq!(
        found(&mut registry, "", "?subject=offers"),
        Ok(json!(":.c:offers"))
    );
    assert_eq!(
        found(&mut registry, "/contexts/.c", "?subject=prices"),
        Ok(json!(":.c:offers"))
    );

    register_price(&mut registry, ".d", "prices", 4);
    assert_eq!(found(&mut registry, "", "?subject=prices"), Err(40403));

    register_price(&mut registry, ".", "prices", 2);
    assert_eq!(
        found(&mut registry, "", "?subject=prices"),
        Ok(json!("prices"))
    );
}

#[test]
fn settings_of_the_global_context_hold_in_all_contexts() {
    let mut registry = Registry::default();
    registry
        .send("PUT /config/:.__GLOBAL:", &json!({"compatibility": "NONE"}))
        .unwrap();

    for subject in ["a", ":.b:a"] {
        registry.register(subject, "\"int\"").unwrap();
        assert!(
            registry.register(subject, "\"string\"").is_ok(),
            "{subject}"
        );
    }

    registry
        .send("PUT /config", &json!({"compatibility": "FULL"}))
        .unwrap();
    assert_eq!(registry.register("a", &record(&[])), Err(409));

    registry
        .send("PUT /mode/:.__GLOBAL:", &json!({"mode": "READONLY"}))
        .unwrap();
    assert_eq!(registry.register("c", &record(&[])), Err(42205));
}

#[test]
fn new_version_gets_no_id_that_means_another_schema_in_another_context() {
    let mut registry = Registry::default();
    assert_eq!(registry.register("a", "\"int\""), Ok((1, 1)));
    assert_eq!(registry.register(":.team:a", "\"long\""), Ok((2, 1)));
    assert_eq!(registry.register("b", "\"float\""), Ok((3, 1)));

    let imported = json!({"schema": "\"string\"", "id": 1});
    let mode = json!({"mode": "IMPORT"});
    registry.send("PUT /mode/:.team:c", &mode).unwrap();
    registry
        .send("POST /subjects/:.team:c/versions", &imported)
        .unwrap();

    assert_eq!(
        registry.call("GET /dohle/status").unwrap()["colliding_ids"],
        json!([{"id": 1, "contexts": [".", ".team"]}])
    );
    assert_eq!(registry.register("a", "\"int\""), Ok((1, 1)));
    assert_eq!(registry.register("c", "\"int\""), Ok((4, 1)));
}
