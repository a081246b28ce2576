use std::collections::HashMap;

use proptest::prelude::*;
use proptest::test_runner::RngSeed;
use serde_json::json;

use super::{Registry, record};
use crate::state::State;

/// Redpanda #18561: registering after a deletion gave inconsistent versions.
#[test]
fn softly_deleted_schema_keeps_its_id_and_returns_as_a_new_version() {
    let mut registry = Registry::default();
    registry.register("a", &record(&[])).unwrap();
    assert_eq!(
        registry.call("DELETE /subjects/a?permanent=true"),
        Err(40405)
    );
    assert_eq!(
        registry.call("DELETE /subjects/a/versions/1?permanent=true"),
        Err(40407)
    );
    assert_eq!(registry.call("DELETE /subjects/a"), Ok(json!([1])));
    assert_eq!(registry.call("DELETE /subjects/a"), Err(40404));
    assert_eq!(registry.call("DELETE /subjects/a/versions/1"), Err(40406));
    assert_eq!(registry.call("GET /subjects"), Ok(json!([])));
    assert_eq!(
        registry.call("GET /schemas/ids/1/schema"),
        Ok(json!(record(&[])))
    );
    assert_eq!(registry.register("a", &record(&[])), Ok((1, 2)));
    assert_eq!(registry.call("GET /subjects/a/versions"), Ok(json!([2])));
    assert_eq!(
        registry.call("GET /subjects/a/versions?deleted=true"),
        Ok(json!([1, 2]))
    );
}

/// Redpanda #17091: compaction revived deleted schemas. Karapace #876: two schemas got one id.
#[test]
fn permanent_deletion_survives_compaction_and_frees_no_id() {
    let mut registry = Registry::default();
    registry.register("a", "\"int\"").unwrap();
    registry
        .send("PUT /config/a", &json!({"compatibility": "NONE"}))
        .unwrap();

    registry.call("DELETE /subjects/a").unwrap();
    assert_eq!(
        registry.call("DELETE /subjects/a?permanent=true"),
        Ok(json!([1]))
    );

    registry.compact();
    assert_eq!(registry.call("GET /schemas/ids/1"), Err(40403));
    assert_eq!(registry.call("GET /config/a"), Err(40408));
    assert_eq!(registry.register("a", "\"long\""), Ok((2, 1)));
}

#[test]
fn referenced_version_stays_as_long_as_its_referrer_can_be_read() {
    let mut registry = Registry::default();
    registry.register("order", &record(&[])).unwrap();

    let references = json!([{"name": "Order", "subject": "order", "version": -1}]);
    let body = json!({"schema": r#"["null","Order"]"#, "references": references});
    assert_eq!(
        registry.send("POST /subjects/a/versions", &body).unwrap()["references"][0]["version"],
        1
    );
    assert_eq!(
        registry.call("GET /subjects/order/versions/1/referencedby"),
        Ok(json!([2]))
    );
    assert_eq!(registry.call("DELETE /subjects/order"), Err(42206));

    registry.call("DELETE /subjects/a").unwrap();
    registry.call("DELETE /subjects/order").unwrap();
    assert_eq!(
        registry.send("POST /subjects/b/versions", &body),
        Err(42201)
    );
    assert_eq!(
        registry.call("DELETE /subjects/order?permanent=true"),
        Err(42206)
    );

    registry.call("DELETE /subjects/a?permanent=true").unwrap();
    assert!(
        registry
            .call("DELETE /subjects/order?permanent=true")
            .is_ok()
    );
}

#[test]
fn operator_skips_ids() {
    let mut registry = Registry::default();
    registry.register("a", "\"int\"").unwrap();
    assert_eq!(
        registry.send("PUT /dohle/next-id", &json!({"id": 1})),
        Err(42205)
    );

    registry
        .send("PUT /dohle/next-id", &json!({"id": 1000}))
        .unwrap();
    registry.compact();
    assert_eq!(registry.register("b", "\"long\""), Ok((1000, 1)));
}

#[test]
fn topic_that_has_lost_records_gives_out_no_id_until_an_operator_chooses() {
    let mut registry = Registry {
        state: State::default().successor(9),
        ..Registry::default()
    };
    registry
        .send("PUT /mode/old", &json!({"mode": "IMPORT"}))
        .unwrap();

    registry
        .send(
            "POST /subjects/old/versions",
            &json!({"id": 1, "schema": "\"long\""}),
        )
        .unwrap();

    assert_eq!(registry.register("a", "\"int\""), Err(42205));

    registry
        .send("PUT /dohle/next-id", &json!({"id": 1000}))
        .unwrap();
    assert_eq!(registry.register("a", "\"int\""), Ok((1000, 1)));
    assert_eq!(registry.register(":.staging:a", "\"int\""), Ok((1001, 1)));
}

#[test]
fn any_change_writes_down_the_ids_that_the_topic_has_lost() {
    let mut before = Registry::default();
    before.register(":.staging:a", "\"int\"").unwrap();

    let mut registry = Registry {
        state: before.state.successor(0),
        ..Registry::default()
    };
    registry
        .send("PUT /config", &json!({"compatibility": "NONE"}))
        .unwrap();
    registry.compact();
    assert_eq!(registry.register(":.staging:a", "\"long\""), Ok((2, 1)));
}

proptest! {
    #![proptest_config(ProptestConfig { rng_seed: RngSeed::Fixed(1), ..ProptestConfig::default() })]

    #[test]
    fn id_never_means_two_schemas_and_compaction_changes_no_answer(
        steps in prop::collection::vec((0..9_u8, "[ab]", "[w-z]", 1..4_u8), 0..60),
    ) {
        let mut registry = Registry::default();
        let mut meanings = HashMap::new();
        for (action, subject, field, version) in steps {
            let permanent = action % 2 == 0;
            match action {
                0..=3 => {
                    let (id, _) = registry.register(&subject, &record(&[&field])).unwrap();
                    prop_assert_eq!(&*meanings.entry(id).or_insert(field.clone()), &field);
                }
                4 | 5 => {
                    let _ = registry.call(&format!("DELETE /subjects/{subject}?permanent={permanent}"));
                }
                6 | 7 => {
                    let path = format!("/subjects/{subject}/versions/{version}");
                    let _ = registry.call(&format!("DELETE {path}?permanent={permanent}"));
                }
                _ => {
                    let before = registry.call("GET /schemas?deleted=true");
                    registry.compact();
                    prop_assert_eq!(registry.call("GET /schemas?deleted=true"), before);
                }
            }
        }
    }
}
