//! Subjects and their versions.

use super::*;

/// Pages have time limits on the real clock, which a busy machine must not reach.
pub(super) const SUBJECT_COUNT: usize = 1000;
/// The registry cuts its list here.
const LISTED_MAX: usize = 200;
pub(super) const MARKUP: &str = "<img src=x>";

/// The part of the simulated registry that has subjects.
pub(super) fn answer(path: &str) -> Option<(u16, String)> {
    let version = |number: u32, fields: serde_json::Value, name: &str, used: &[&str]| {
        let schema =
            json!({"type": "record", "name": name, "doc": MARKUP, "fields": fields}).to_string();
        let references = Vec::from_iter(
            used.iter()
                .map(|it| json!({"name": it, "subject": it, "version": 1})),
        );
        json!({"version": number, "id": 40 + number, "schema": schema, "references": references})
    };

    let field = |name: &str, kind: &str| json!({"name": name, "type": kind});
    let body = match path.trim_end_matches("?deleted=true") {
        "/subjects" => names_from(0),
        path if path.starts_with("/subjects?offset=") => {
            names_from(path.rsplit('=').next()?.parse().ok()?)
        }
        "/unpaged/subjects" | "/unpaged/subjects?offset=100" => {
            json!(Vec::from_iter((0..100).map(|it| it.to_string())))
        }
        "/subjects/orders-value/versions" => json!([3, 1]),
        "/subjects/orders-value/versions/1" => {
            version(1, json!([field("count", "int")]), "Order", &[])
        }
        // Both the order and its line use the amount, which must come first although it is found first, too.
        "/subjects/orders-value/versions/3" | "/subjects/orders-value/versions/latest" => version(
            3,
            json!([field("line", "Line")]),
            "Order",
            &["Line", "Amount"],
        ),
        "/subjects/Line/versions/1" => {
            version(1, json!([field("amount", "Amount")]), "Line", &["Amount"])
        }
        "/subjects/Amount/versions/1" => version(1, json!([field("cents", "long")]), "Amount", &[]),
        "/subjects/names/versions/latest" => {
            let references = json!([{"name": "name.json", "subject": "name", "version": 1}]);
            let schema = json!({"items": {"$ref": "name.json"}}).to_string();
            json!({"version": 1, "id": 7, "schemaType": "JSON", "schema": schema, "references": references})
        }
        // In the default context, this id means an order.
        "/subjects/%3A.other%3Acount/versions/latest" => {
            json!({"version": 1, "id": 1, "schema": "\"int\""})
        }
        "/subjects/count/versions/latest" | "/schemas/ids/50" => {
            json!({"version": 1, "id": 50, "schema": "\"int\""})
        }
        "/subjects/%3A.%3A../versions" => json!([7]),
        "/subjects/%3A.%3A./versions" => json!([8]),
        "/subjects/name/versions/1" => {
            json!({"schemaType": "JSON", "schema": r#"{"type":"string"}"#})
        }
        "/config" => json!({"compatibilityLevel": "FULL_TRANSITIVE"}),
        "/mode/orders-value?defaultToGlobal=true" => json!({"mode": "READONLY"}),
        "/subjects/locked/versions" => return Some((401, "secret".to_owned())),
        "/subjects/forbidden/versions" => return Some((403, "secret".to_owned())),
        _ => return None,
    };

    Some((200, body.to_string()))
}

fn names_from(offset: usize) -> serde_json::Value {
    let name = |index| {
        if index == 0 {
            MARKUP.to_owned()
        } else {
            format!("topic-{index:06}-value")
        }
    };

    (offset..SUBJECT_COUNT).take(LISTED_MAX).map(name).collect()
}

#[tokio::test(start_paused = true)]
async fn a_list_that_may_be_cut_is_continued_unless_the_registry_knows_no_offset() {
    for (url, count) in [
        ("http://registry", SUBJECT_COUNT),
        ("http://registry/unpaged", 100),
    ] {
        assert_eq!(
            client(&Arc::default(), &[("url", url)])
                .subjects()
                .await
                .unwrap()
                .len(),
            count
        );
    }
}

#[tokio::test(start_paused = true)]
async fn the_latest_version_is_asked_for_each_time_and_encodes_with_its_references() {
    let servers = Arc::default();
    let client = client(&servers, &[("url", "http://registry")]);
    for _ in 0..2 {
        let latest = client
            .version("orders-value", Version::Latest)
            .await
            .unwrap()
            .unwrap();
        let fetched = client.fetch_version("orders-value", &latest).await.unwrap();
        assert_eq!(
            Vec::from_iter(fetched.references().map(|(subject, ..)| subject)),
            ["Amount", "Line"]
        );

        let payload = fetched
            .schema
            .encode(latest.id, r#"{"line":{"amount":{"cents":42}}}"#, None)
            .unwrap();
        assert_eq!(payload, [0, 0, 0, 0, 43, 0x54]);
    }

    assert_eq!(
        servers
            .requests
            .lock()
            .iter()
            .filter(|request| request.contains("/latest"))
            .count(),
        2
    );
}

#[tokio::test(start_paused = true)]
async fn a_subject_cannot_name_another_route() {
    let servers: Arc<Servers> = Arc::default();
    let client = client(&servers, &[("url", "http://registry")]);
    for subject in ["", "../config?a"] {
        assert!(client.versions(subject).await.unwrap().is_none());
    }

    let requests = servers.requests.lock();
    assert!(
        matches!(&requests[..], [only] if only.contains(" /subjects/..%2Fconfig%3Fa/versions ")),
        "{requests:?}"
    );
}

#[tokio::test(start_paused = true)]
async fn a_subject_of_dots_is_named_with_its_context() {
    let client = client(&Arc::default(), &[("url", "http://registry")]);
    assert_eq!(client.versions("..").await.unwrap(), Some(vec![7]));
    assert_eq!(client.versions(".").await.unwrap(), Some(vec![8]));
}

#[tokio::test(start_paused = true)]
async fn consumers_find_the_id_of_another_subject_only_in_their_own_context() {
    let client = client(&Arc::default(), &[("url", "http://registry")]);
    for (subject, is_found) in [("count", true), (":.other:count", false)] {
        let version = client
            .version(subject, Version::Latest)
            .await
            .unwrap()
            .unwrap();
        assert_eq!(
            client
                .is_found_by_id("orders-value", &version)
                .await
                .unwrap(),
            is_found
        );
    }
}
