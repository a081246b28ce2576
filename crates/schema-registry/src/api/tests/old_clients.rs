use hyper::header::{HeaderValue, USER_AGENT};
use hyper::{HeaderMap, Method};
use serde_json::json;

use super::Registry;
use crate::api::{ApiRequest, is_old_client, remove_newer_members};

/// Karapace #675: one further member has stopped Kafka Streams from reading.
#[test]
fn old_client_gets_only_the_members_that_it_knows() {
    let mut registry = Registry::default();
    let version = json!({"subject": "a", "version": 1, "id": 1, "schema": "\"int\""});
    for (line, expected) in [
        ("POST /subjects/a/versions", json!({"id": 1})),
        ("POST /subjects/a", version.clone()),
        ("GET /schemas", json!([version])),
        ("DELETE /subjects/a", json!([1])),
        ("GET /subjects/a/versions/1?deleted=true", version.clone()),
        (
            "GET /schemas/ids/1?fetchMaxId=true",
            json!({"schema": "\"int\"", "maxId": 1}),
        ),
    ] {
        let mut answer = registry.send(line, &json!({"schema": "\"int\""})).unwrap();
        let (method, address) = line.split_once(' ').unwrap();
        let request = ApiRequest::new(
            method.parse().unwrap(),
            &address.parse().unwrap(),
            Default::default(),
        )
        .unwrap();

        remove_newer_members(&request, &mut answer);
        assert_eq!(answer, expected, "{line}");
    }
}

#[test]
fn old_serializer_gets_the_rules_and_the_metadata_of_its_schema() {
    for (name, member) in [
        (
            "ruleSet",
            json!({"domainRules": [{"name": "mask", "kind": "TRANSFORM", "mode": "WRITE"}]}),
        ),
        ("metadata", json!({"tags": {"Order.card": ["PII"]}})),
    ] {
        let mut registry = Registry::default();
        let stored =
            json!({"subject": "a", "version": 1, "id": 7, "schema": "\"int\"", name: member});
        registry.append_foreign(
            r#"{"keytype":"SCHEMA","subject":"a","version":1,"magic":1}"#,
            Some(stored),
        );

        let mut answer = registry
            .send("POST /subjects/a/versions", &json!({"schema": "\"int\""}))
            .unwrap();
        let request = ApiRequest::new(
            Method::POST,
            &"/subjects/a/versions".parse().unwrap(),
            Default::default(),
        );
        remove_newer_members(&request.unwrap(), &mut answer);

        assert_eq!(
            answer,
            json!({"version": 1, "id": 7, "schema": "\"int\"", name: member})
        );
    }
}

#[test]
fn java_client_is_old_unless_it_accepts_unknown_members() {
    let mut headers = HeaderMap::new();
    headers.insert(USER_AGENT, HeaderValue::from_static("python-httpx/0.28.1"));
    assert!(!is_old_client(&headers));

    headers.insert(USER_AGENT, HeaderValue::from_static("Java/11.0.2"));
    assert!(is_old_client(&headers));

    headers.insert(
        "confluent-accept-unknown-properties",
        HeaderValue::from_static("true"),
    );
    assert!(!is_old_client(&headers));
}
