//! Deserializers without a context read the schemas of contexts.

use serde_json::{Value, json};

use super::{Registry, record};

const PRICE: &str = r#"["null","Money"]"#;

fn price() -> Value {
    json!({"schema": PRICE, "references": [{"name": "Money", "subject": "money", "version": 1}]})
}

/// Registers a `money` of this size in the context, and a schema with it under the subject. Returns the GUID of that.
fn register_price(registry: &mut Registry, context: &str, subject: &str, size: u32) -> String {
    let money = json!({"type": "fixed", "name": "Money", "size": size}).to_string();
    registry.register(&format!(":{context}:money"), &money).unwrap();
    let answer = registry.send(&format!("POST /subjects/:{context}:{subject}/versions"), &price()).unwrap();
    answer["guid"].as_str().unwrap().to_owned()
}

#[test]
fn deserializer_finds_references_and_versions_in_the_context_of_its_schema() {
    let mut registry = Registry::default();
    let reference = "GET /subjects/money/versions/1?deleted=true";
    for context in [".a", ".b"] {
        register_price(&mut registry, context, "prices", 8);
        assert_eq!(registry.call(reference).unwrap()["subject"], ":.a:money");
        assert_eq!(registry.send("POST /subjects/prices?deleted=true", &price()).unwrap()["version"], 1);
    }
    assert_eq!(registry.call("GET /contexts/.c/subjects/money/versions/1?deleted=true"), Err(40401));
    register_price(&mut registry, ".c", "prices", 4);
    assert_eq!(registry.call(reference), Err(40401));
}

#[test]
fn serializer_gets_no_id_of_another_context() {
    let mut registry = Registry::default();
    register_price(&mut registry, ".a", "prices", 8);
    assert_eq!(registry.call("GET /subjects/prices/versions/latest"), Err(40401));
    assert_eq!(registry.send("POST /subjects/prices?deleted=false", &price()), Err(40401));
}

#[test]
fn guid_with_different_references_is_served_only_if_the_request_tells_them_apart() {
    let mut registry = Registry::default();
    let guid = register_price(&mut registry, ".a", "prices", 8);
    let found = |registry: &mut Registry, context: &str, query: &str| {
        registry.call(&format!("GET {context}/schemas/guids/{guid}{query}")).map(|answer| answer["subject"].clone())
    };
    register_price(&mut registry, ".b", "prices", 8);
    assert_eq!(found(&mut registry, "", ""), Ok(json!(":.a:prices")));
    register_price(&mut registry, ".c", "offers", 4);
    assert_eq!(found(&mut registry, "", ""), Err(40403));
    assert_eq!(found(&mut registry, "", "?subject=offers"), Ok(json!(":.c:offers")));
    assert_eq!(found(&mut registry, "/contexts/.c", "?subject=prices"), Ok(json!(":.c:offers")));
    register_price(&mut registry, ".d", "prices", 4);
    assert_eq!(found(&mut registry, "", "?subject=prices"), Err(40403));
    register_price(&mut registry, ".", "prices", 2);
    assert_eq!(found(&mut registry, "", "?subject=prices"), Ok(json!("prices")));
}

#[test]
fn settings_of_the_global_context_hold_in_all_contexts() {
    let mut registry = Registry::default();
    registry.send("PUT /config/:.__GLOBAL:", &json!({"compatibility": "NONE"})).unwrap();
    for subject in ["a", ":.b:a"] {
        registry.register(subject, "\"int\"").unwrap();
        assert!(registry.register(subject, "\"string\"").is_ok(), "{subject}");
    }
    registry.send("PUT /config", &json!({"compatibility": "FULL"})).unwrap();
    assert_eq!(registry.register("a", &record(&[])), Err(409));
    registry.send("PUT /mode/:.__GLOBAL:", &json!({"mode": "READONLY"})).unwrap();
    assert_eq!(registry.register("c", &record(&[])), Err(42205));
}
