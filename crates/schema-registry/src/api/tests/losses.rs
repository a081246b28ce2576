//! A new topic has the name of one that was deleted.

use serde_json::json;

use super::Registry;
use crate::records::Key;
use crate::state::Origin;
use crate::subject::Subject;

#[test]
fn topic_without_the_note_of_the_guard_gives_no_id_until_an_operator_chooses_one() {
    let mut registry = Registry::default();
    registry.state.set_guard(true);
    registry.send("PUT /mode/a", &json!({"mode": "IMPORT"})).unwrap();
    registry.send("POST /subjects/a/versions", &json!({"id": 1, "schema": "\"int\""})).unwrap();
    let refusal = registry.decide("POST /subjects/b/versions", &json!({"schema": "\"long\""})).unwrap_err();
    assert!(refusal.message.contains("curl -X PUT"), "{refusal}");
    assert_eq!(registry.call("GET /dohle/status").unwrap()["needs_next_id"], true);
    registry.send("PUT /dohle/next-id", &json!({"id": 50})).unwrap();
    registry.compact();
    registry.state.set_guard(true);
    assert_eq!(registry.register("b", "\"long\""), Ok((50, 1)));
}

#[test]
fn note_of_the_guard_outlasts_compaction() {
    let mut registry = Registry::default();
    registry.append(Key::Guard.with(&json!({})), Origin::Own);
    registry.compact();
    registry.state.set_guard(true);
    assert_eq!(registry.register("a", "\"int\""), Ok((1, 1)));
}

#[test]
fn id_that_has_changed_its_meaning_is_named_from_then_on() {
    let [earlier, mut later] = ["\"long\"", "\"string\""].map(|second| {
        let mut registry = Registry::default();
        registry.register("a", "\"int\"").unwrap();
        registry.register("b", second).unwrap();
        registry.state
    });
    later.compare_version(&earlier, &Subject::new("a"), 1);
    assert!(later.ambiguous_ids().is_empty());
    later.compare_ids(&earlier);
    assert_eq!(Vec::from_iter(later.successor(0).ambiguous_ids()), [&(".".to_owned(), 2)]);
}
