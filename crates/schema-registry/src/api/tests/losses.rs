//! A new topic has the name of one that was deleted.

use serde_json::json;

use super::Registry;
use crate::api::{ApiRequest, Freshness, decide_in_former, freshness};
use crate::records::Key;
use crate::state::Origin;
use crate::subject::Subject;

#[test]
fn topic_without_the_note_of_the_guard_gives_no_id_until_an_operator_chooses_one() {
    let mut registry = Registry::default();
    registry.state.set_guard(true);
    registry
        .send("PUT /mode/a", &json!({"mode": "IMPORT"}))
        .unwrap();

    registry
        .send(
            "POST /subjects/a/versions",
            &json!({"id": 1, "schema": "\"int\""}),
        )
        .unwrap();

    let refusal = registry
        .decide("POST /subjects/b/versions", &json!({"schema": "\"long\""}))
        .unwrap_err();
    assert!(refusal.message.contains("curl -X PUT"), "{refusal}");
    assert_eq!(
        registry.call("GET /dohle/status").unwrap()["needs_next_id"],
        true
    );

    registry
        .send("PUT /dohle/next-id", &json!({"id": 50}))
        .unwrap();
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
    assert_eq!(
        Vec::from_iter(later.successor(0).ambiguous_ids()),
        [&(".".to_owned(), 2)]
    );
}

fn get(address: &str) -> ApiRequest {
    ApiRequest::new(
        hyper::Method::GET,
        &address.parse().unwrap(),
        Default::default(),
    )
    .unwrap()
}

#[test]
fn former_id_is_served_only_with_its_own_references() {
    let with_money = |size: u32| {
        let mut registry = Registry::default();
        registry
            .register(
                "money",
                &json!({"type": "fixed", "name": "Money", "size": size}).to_string(),
            )
            .unwrap();

        registry
    };

    let mut former = with_money(8);
    let references = json!([{"name": "Money", "subject": "money", "version": 1}]);
    former
        .send(
            "POST /subjects/a/versions",
            &json!({"schema": r#"["null", "Money"]"#, "references": references}),
        )
        .unwrap();

    for (present, is_served) in [
        (with_money(8), true),
        (with_money(4), false),
        (Registry::default(), false),
    ] {
        assert_eq!(
            decide_in_former(&former.state, &present.state, &get("/schemas/ids/2")).is_some(),
            is_served
        );
    }
}

#[test]
fn id_that_its_subject_lacks_needs_the_latest_state() {
    let mut registry = Registry::default();
    registry.register("a", "\"int\"").unwrap();
    assert_eq!(
        freshness(&registry.state, &get("/schemas/ids/1?subject=a")),
        Freshness::Any
    );
    assert_eq!(
        freshness(&registry.state, &get("/schemas/ids/1?subject=b")),
        Freshness::LatestIfAvailable
    );
}

#[test]
fn id_that_the_subject_has_only_in_another_context_needs_the_latest_state() {
    let mut registry = Registry::default();
    registry.register(":.staging:a", "\"int\"").unwrap();
    assert_eq!(
        freshness(&registry.state, &get("/schemas/ids/1?subject=a")),
        Freshness::LatestIfAvailable
    );
    assert_eq!(
        freshness(
            &registry.state,
            &get("/contexts/.staging/schemas/ids/1?subject=a")
        ),
        Freshness::Any
    );
}

#[test]
fn no_id_of_a_lost_end_is_given_out_again() {
    const NOW_MS: i64 = 1_800_000_000_000;

    // Each loss takes all but the first schema: elections, a rebuild, a mirror and a restore.
    let sites = [
        ("a", 0),
        ("a", 1),
        ("a", 3),
        ("a", 2_000_000),
        ("b", 1),
        ("c", 1),
    ];
    let mut given = std::collections::BTreeSet::new();

    for (hours, (cluster_id, leader_epoch)) in (0..).zip(sites) {
        let mut registry = Registry::default();
        registry.site.cluster_id = Some("a".to_owned());
        registry.register("first", "\"int\"").unwrap();

        registry.site.cluster_id = Some(cluster_id.to_owned());
        registry.site.leader_epoch = leader_epoch;
        registry.site.now_ms = NOW_MS + hours * 3_600_000;

        // A change without an id must not hide the loss.
        let level = json!({"compatibility": "NONE"});
        registry.send("PUT /config", &level).unwrap();

        let next_id = registry.call("GET /dohle/status").unwrap()["next_id"].as_i64();
        for (id, name) in (next_id.unwrap()..).zip(["a", "b", "c"]) {
            let schema = super::record(&[name]);
            assert_eq!(registry.register(name, &schema), Ok((id, 1)));
            assert!(given.insert(id), "{id} in {cluster_id} at {leader_epoch}");
        }
    }
}
