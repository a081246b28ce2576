//! Decides what a request returns, and which records it needs. Nothing here changes the state or does I/O.

mod candidate;
mod compatibility;
mod deleting;
mod forms;
mod modes;
mod old_clients;
mod operations;
mod reading;
mod registering;
mod request;
mod settings;
#[cfg(test)]
mod tests;

use dohle_schemas::SchemaType;
use dohle_security::Operation;
use serde_json::{Value, json};

pub(crate) use self::old_clients::{is_old_client, remove_newer_members};
pub(crate) use self::request::ApiRequest;
use crate::continuity::Site;
use crate::error::{ApiError, Code};
use crate::records::Record;
use crate::state::State;
use crate::subject::Subject;

/// The routes of Confluent's that we leave out, by their first segment.
const UNSUPPORTED: [(&str, &str); 5] = [
    ("exporters", "exporters"),
    ("dek-registry", "the encryption of fields (dek-registry)"),
    ("catalog", "the stream catalog"),
    ("associations", "associations"),
    ("associations:batch", "associations"),
];

/// The body of a successful response.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum Answer {
    Json(Value),
    /// The text of a schema.
    Text(String),
}

/// What a caller needs for a change.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum Right {
    /// An operation on the [topic](Subject::topic) of a subject.
    Topic(Operation, String),
    /// `AlterConfigs` on the cluster.
    Cluster,
}

/// Records that must be committed before the answer is true.
#[derive(Debug)]
pub(crate) struct Change {
    pub(crate) right: Right,
    pub(crate) records: Vec<Record>,
    /// What the log should say about the change.
    pub(crate) warning: Option<String>,
}

#[derive(Debug)]
pub(crate) struct Decision {
    pub(crate) answer: Answer,
    pub(crate) change: Option<Change>,
}

impl Decision {
    fn changing(answer: Value, right: Right, records: Vec<Record>) -> Self {
        Self {
            answer: Answer::Json(answer),
            change: Some(Change {
                right,
                records,
                warning: None,
            }),
        }
    }
}

impl From<Value> for Decision {
    fn from(answer: Value) -> Self {
        Self {
            answer: Answer::Json(answer),
            change: None,
        }
    }
}

type Decided = Result<Decision, ApiError>;

/// How old the state may be on which a successful answer is based. Errors and changes always need the latest one.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Freshness {
    /// The answer never changes.
    Any,
    /// Only a deletion changes it, so the known state serves while the brokers are away.
    LatestIfAvailable,
    Latest,
}

pub(crate) fn freshness(state: &State, request: &ApiRequest) -> Freshness {
    let is_number = |version: &str| version.parse().is_ok_and(|number: i32| number > 0);

    match (request.method.as_str(), &request.segments()[..]) {
        ("GET", ["schemas", "ids", _]) if request.text("fetchMaxId").is_some() => {
            Freshness::LatestIfAvailable
        }
        ("GET", ["schemas", "ids", id] | ["schemas", "ids", id, "schema"])
            if reading::is_fallback(state, request, id) =>
        {
            Freshness::LatestIfAvailable
        }
        (
            "GET",
            [] | ["schemas", "types"] | ["associations", ..] | ["v1", "metadata", "version"],
        ) => Freshness::Any,
        ("GET", ["schemas", "ids" | "guids", _] | ["schemas", "ids", _, "schema"]) => {
            Freshness::Any
        }
        (
            "GET",
            ["subjects", _, "versions", version] | ["subjects", _, "versions", version, "schema"],
        ) if is_number(version) => Freshness::LatestIfAvailable,
        ("POST", ["subjects", _] | ["subjects", _, "versions"]) => Freshness::LatestIfAvailable,
        _ => Freshness::Latest,
    }
}

/// Answers for an id or a GUID that only the `former` state has, unless the client would then get other references.
pub(crate) fn decide_in_former(
    former: &State,
    present: &State,
    request: &ApiRequest,
) -> Option<Decision> {
    let entry = match request.segments()[..] {
        ["schemas", "ids", id, ..] => reading::find_id(former, request, id).ok()?,
        ["schemas", "guids", guid] => reading::find_guid(former, request, guid).ok()?,
        _ => return None,
    };

    former
        .has_same_references(entry, present)
        .then(|| decide(former, &Site::default(), request).ok())?
}

/// Decides a request.
pub(crate) fn decide(state: &State, site: &Site, request: &ApiRequest) -> Decided {
    request.check_parameters()?;

    if let ["subjects", name, ..] = request.segments()[..] {
        settings::check_no_alias(state, &Subject::within(&request.context, name))?;
    }

    let mut decision = route(state, site, request)?;
    if let Some(change) = &mut decision.change {
        let notes = state.id_notes().into_iter().chain(state.skip_note(site));
        change.records.splice(..0, notes);
    }

    let is_take_over = request.segments() == ["dohle", "take-over"];

    match state.foreign_offset() {
        Some(offset) if decision.change.is_some() && !is_take_over => Err(Code::NotPermitted.because(format!(
            "The registry is read-only, because another registry has written to its topic, last at offset {offset}. \
             Stop that one, and then POST /dohle/take-over."
        ))),
        _ => Ok(decision),
    }
}

fn route(state: &State, site: &Site, request: &ApiRequest) -> Decided {
    let cluster_id = &site.cluster_id;
    let subject = |name: &str| Subject::within(&request.context, name);
    let scope = |name: &[&str]| subject(name.first().unwrap_or(&""));

    match (request.method.as_str(), &request.segments()[..]) {
        ("GET" | "POST", []) => Ok(json!({}).into()),
        ("GET", ["contexts"]) => reading::contexts(state, request),
        ("GET", ["schemas"]) => reading::schemas(state, request),
        ("GET", ["schemas", "types"]) => Ok(json!(SchemaType::ALL.map(SchemaType::name)).into()),
        ("GET", ["schemas", "ids", id]) => reading::schema(state, request, id),
        ("GET", ["schemas", "ids", id, "schema"]) => reading::schema(state, request, id).map(only_text),
        ("GET", ["schemas", "ids", id, "subjects"]) => reading::subjects_of_id(state, request, id),
        ("GET", ["schemas", "ids", id, "versions"]) => reading::versions_of_id(state, request, id),
        ("GET", ["schemas", "guids", guid]) => reading::schema_with_guid(state, request, guid),
        ("GET", ["schemas", "guids", guid, "ids"]) => reading::ids_of_guid(state, guid),
        ("GET", ["subjects"]) => reading::subjects(state, request),
        ("POST", ["subjects", name]) => registering::look_up(state, request, &subject(name)),
        ("DELETE", ["subjects", name]) => deleting::subject(state, request, &subject(name)),
        ("GET", ["subjects", name, "metadata"]) => reading::latest_with_metadata(state, request, &subject(name)),
        ("GET", ["subjects", name, "versions"]) => reading::versions(state, request, &subject(name)),
        ("POST", ["subjects", name, "versions"]) => registering::register(state, site, request, &subject(name)),
        ("GET", ["subjects", name, "versions", version]) => reading::version(state, request, &subject(name), version),
        ("DELETE", ["subjects", name, "versions", version]) => {
            deleting::version(state, request, &subject(name), version)
        }
        ("GET", ["subjects", name, "versions", version, "schema"]) => {
            reading::version(state, request, &subject(name), version).map(only_text)
        }
        ("GET", ["subjects", name, "versions", version, "referencedby"]) => {
            reading::referrers(state, request, &subject(name), version)
        }
        (_, ["subjects", _, "versions", _, "tags"]) => Err(ApiError::unsupported("changing tags")),
        (_, ["subjects", _, "provenance"]) => Err(ApiError::unsupported("the provenance of subjects")),
        ("DELETE", ["contexts", _]) => Err(ApiError::unsupported("deleting a context")),
        ("POST", ["compatibility", "subjects", name, "versions", version @ ..]) if version.len() <= 1 => {
            compatibility::test(state, request, &subject(name), version.first().copied())
        }
        ("GET", ["config", name @ ..]) if name.len() <= 1 => settings::get(state, request, &scope(name)),
        ("PUT", ["config", name @ ..]) if name.len() <= 1 => settings::put(state, request, &scope(name)),
        ("DELETE", ["config", name @ ..]) if name.len() <= 1 => settings::delete(state, &scope(name)),
        ("GET", ["mode", name @ ..]) if name.len() <= 1 => modes::get(state, request, &scope(name)),
        ("PUT", ["mode", name @ ..]) if name.len() <= 1 => modes::put(state, request, &scope(name)),
        ("DELETE", ["mode", name @ ..]) if name.len() <= 1 => modes::delete(state, &scope(name)),
        // Serializers ask for these before they use the subject of a topic. There are never any.
        ("GET", ["associations", ..]) => Ok(json!([]).into()),
        ("GET", ["v1", "metadata", "id"]) => {
            Ok(json!({"scope": {"path": [], "clusters": {"kafka-cluster": cluster_id}}, "id": cluster_id}).into())
        }
        ("GET", ["v1", "metadata", "version"]) => Ok(operations::version().into()),
        ("GET", ["dohle", "status"]) => Ok(operations::status(state, site).into()),
        ("POST", ["dohle", "take-over"]) => Ok(operations::take_over(state)),
        ("PUT", ["dohle", "next-id"]) => operations::skip_ids(state, site, request),
        (method, segments) => Err(match UNSUPPORTED.iter().find(|(first, _)| segments.first() == Some(first)) {
            Some((_, feature)) => ApiError::unsupported(feature),
            None => {
                Code::NoRoute.because(format!("The registry has no route {method:.20} /{:.200}.", segments.join("/")))
            }
        }),
    }
}

/// Reduces an answer with a schema to the text of that schema.
fn only_text(decision: Decision) -> Decision {
    match decision.answer {
        Answer::Json(members) => Decision {
            answer: Answer::Text(members["schema"].as_str().unwrap_or_default().to_owned()),
            change: None,
        },
        Answer::Text(_) => decision,
    }
}
