//! Older versions of Confluent's Java client fail on any member of an answer that they do not know.

use hyper::HeaderMap;
use hyper::header::USER_AGENT;
use serde_json::Value;

use super::ApiRequest;

/// Whether the caller is such a client. The versions that use the newer members announce that. Clients in other
/// languages do not in every request.
pub(crate) fn is_old_client(headers: &HeaderMap) -> bool {
    let agent = headers
        .get(USER_AGENT)
        .and_then(|value| value.to_str().ok());
    agent.is_some_and(|agent| agent.contains("Java/"))
        && !headers.contains_key("confluent-accept-unknown-properties")
}

/// Reduces an answer to the members that Confluent's registry has had before its version 8.
pub(crate) fn remove_newer_members(request: &ApiRequest, answer: &mut Value) {
    // Since Confluent 7.5, a serializer applies the rules and tags that it gets in the answer to its registration.
    let has_rules_or_metadata = ["ruleSet", "metadata"]
        .iter()
        .any(|name| answer.get(name).is_some());
    let newer: &[&str] = match (request.method.as_str(), &request.segments()[..]) {
        ("POST", ["subjects", _, "versions"]) if !has_rules_or_metadata => {
            &["version", "guid", "schema", "schemaType", "references"]
        }
        ("GET", ["schemas", "ids", _]) => &["subject", "version", "id", "guid", "deleted"],
        (_, ["subjects", ..] | ["schemas"]) => &["guid", "deleted"],
        _ => return,
    };

    let versions = match answer {
        Value::Array(versions) => versions.as_mut_slice(),
        version => std::slice::from_mut(version),
    };
    for members in versions.iter_mut().filter_map(Value::as_object_mut) {
        members.retain(|name, _| !newer.contains(&name.as_str()));
    }
}
