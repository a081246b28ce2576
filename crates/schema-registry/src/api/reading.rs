//! The routes that show subjects, versions and schemas.

use std::collections::BTreeSet;

use dohle_schemas::{Schema, SchemaType};
use serde_json::{Map, Value, json};
use uuid::Uuid;

use super::{ApiRequest, Decided};
use crate::error::{ApiError, Code};
use crate::parsing::parse_stored;
use crate::state::{Entry, State, Version, Versions};
use crate::subject::{DEFAULT_CONTEXT, Subject};

/// The beginning of a `subjectPrefix` that covers all contexts.
const ALL_CONTEXTS: &str = ":*:";

/// The versions that a request is about.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Filter {
    Live,
    All,
    Deleted,
}

impl Filter {
    pub(super) fn of(request: &ApiRequest) -> Result<Self, ApiError> {
        Ok(match (request.flag("deletedOnly")?, request.flag("deleted")?) {
            (true, _) => Self::Deleted,
            (false, true) => Self::All,
            (false, false) => Self::Live,
        })
    }

    pub(super) fn includes(self, version: &Version) -> bool {
        self == Self::All || version.is_deleted == (self == Self::Deleted)
    }
}

pub(super) fn no_subject(subject: &Subject) -> ApiError {
    Code::NoSubject.because(format!("Subject '{:.1024}' not found.", subject.as_str()))
}

pub(super) fn no_schema() -> ApiError {
    Code::NoSchema.because("Schema not found")
}

/// The number of a version in a path. `None` for the latest one.
pub(super) fn version_number(text: &str) -> Result<Option<i32>, ApiError> {
    match text.parse() {
        Ok(number @ 1..) => Ok(Some(number)),
        Ok(-1) => Ok(None),
        _ if text.eq_ignore_ascii_case("latest") => Ok(None),
        _ => Err(Code::InvalidVersion.because(format!(
            "The version '{text:.50}' is not valid. It must be a number from 1 to 2147483647, or \"latest\"."
        ))),
    }
}

/// The version that a path names.
pub(super) fn find<'a>(state: &'a State, subject: &Subject, text: &str, filter: Filter) -> Result<Entry<'a>, ApiError> {
    let number = version_number(text)?;
    let latest = state.versions(subject).rfind(|entry| filter.includes(entry.version));
    let latest = latest.ok_or_else(|| no_subject(subject))?;
    let Some(number) = number else { return Ok(latest) };
    let found = state.version(subject, number).filter(|entry| filter.includes(entry.version));
    found.ok_or_else(|| Code::NoVersion.because(format!("Version {number} not found.")))
}

/// A version as answers show it, with the text that is stored.
pub(super) fn members(entry: Entry<'_>) -> Map<String, Value> {
    let mut members = entry.version.schema.content.members();
    members.insert("subject".to_owned(), json!(entry.subject.as_str()));
    members.insert("version".to_owned(), json!(entry.number));
    members.insert("id".to_owned(), json!(entry.version.id));
    members.insert("guid".to_owned(), json!(entry.version.schema.guid.to_string()));
    members.extend(entry.version.is_deleted.then(|| ("deleted".to_owned(), json!(true))));
    members
}

/// Like [`members`], with the text in the `format` of the request.
pub(super) fn formatted(state: &State, request: &ApiRequest, entry: Entry<'_>) -> Result<Value, ApiError> {
    let mut members = members(entry);
    let content = &entry.version.schema.content;
    match (request.text("format"), SchemaType::named(&content.type_name)) {
        (Some("serialized"), Some(SchemaType::Protobuf)) => {
            if let Schema::Protobuf(schema) = parse_stored(state, entry)? {
                members.insert("schema".to_owned(), json!(schema.serialized()));
            }
        }
        // Each format belongs to one type, and leaves the others as they are.
        (None | Some("default" | "serialized"), _) => {}
        (Some("resolved"), schema_type) if schema_type != Some(SchemaType::Avro) || content.references.is_empty() => {}
        (Some(format), _) => return Err(ApiError::unsupported(&format!("format={format:.50} for this schema"))),
    }
    Ok(members.into())
}

pub(super) fn contexts(state: &State, request: &ApiRequest) -> Decided {
    let contexts: BTreeSet<&str> = state.contexts().chain([DEFAULT_CONTEXT]).collect();
    request.page(contexts.into_iter(), Value::from)
}

/// The subjects that `subjectPrefix` selects.
fn selected<'a>(state: &'a State, request: &ApiRequest) -> impl Iterator<Item = (&'a Subject, &'a Versions)> + use<'a> {
    let is_default = request.context == DEFAULT_CONTEXT;
    let prefix = request.text("subjectPrefix").unwrap_or(if is_default { ALL_CONTEXTS } else { "" });
    let everywhere = prefix.strip_prefix(ALL_CONTEXTS).map(str::to_owned);
    let first = if everywhere.is_some() { Subject::global() } else { Subject::within(&request.context, prefix) };
    state.subjects_from(&first).filter(move |(subject, _)| match &everywhere {
        Some(prefix) => subject.name().starts_with(prefix),
        None => subject.context() == first.context(),
    })
}

pub(super) fn subjects(state: &State, request: &ApiRequest) -> Decided {
    let filter = Filter::of(request)?;
    let is_included = |versions: &Versions| {
        let is_deleted = versions.values().rev().all(|version| version.is_deleted);
        filter == Filter::All || is_deleted == (filter == Filter::Deleted)
    };
    let subjects = selected(state, request).filter(|(_, versions)| is_included(versions));
    request.page(subjects, |(subject, _)| json!(subject.as_str()))
}

pub(super) fn schemas(state: &State, request: &ApiRequest) -> Decided {
    let filter = Filter::of(request)?;
    let is_latest_only = request.flag("latestOnly")?;
    let entries = selected(state, request).flat_map(|(subject, _)| {
        let mut included = state.versions(subject).filter(move |entry| filter.includes(entry.version));
        let latest = included.next_back();
        included.take_while(move |_| !is_latest_only).chain(latest)
    });
    request.page(entries, |entry| members(entry).into())
}

pub(super) fn versions(state: &State, request: &ApiRequest, subject: &Subject) -> Decided {
    let filter = Filter::of(request)?;
    find(state, subject, "latest", filter)?;
    request.page(state.versions(subject).filter(|entry| filter.includes(entry.version)), |entry| json!(entry.number))
}

pub(super) fn version(state: &State, request: &ApiRequest, subject: &Subject, version: &str) -> Decided {
    Ok(formatted(state, request, find(state, subject, version, Filter::of(request)?)?)?.into())
}

pub(super) fn referrers(state: &State, request: &ApiRequest, subject: &Subject, version: &str) -> Decided {
    let filter = if version_number(version)?.is_some() { Filter::All } else { Filter::Live };
    let live = state.referrers(find(state, subject, version, filter)?).filter(|entry| !entry.version.is_deleted);
    let ids: BTreeSet<i32> = live.map(|entry| entry.version.id).collect();
    request.page(ids.into_iter(), Value::from)
}

pub(super) fn latest_with_metadata(state: &State, request: &ApiRequest, subject: &Subject) -> Decided {
    let filter = Filter::of(request)?;
    let has_all = |entry: &Entry<'_>| {
        let metadata = entry.version.schema.content.metadata.as_ref();
        let mut wanted = request.all("key").zip(request.all("value"));
        metadata.is_some_and(|it| wanted.all(|(key, value)| it.properties.get(key).is_some_and(|has| has == value)))
    };
    find(state, subject, "latest", filter)?;
    let found = state.versions(subject).rfind(|entry| filter.includes(entry.version) && has_all(entry));
    Ok(formatted(state, request, found.ok_or_else(no_schema)?)?.into())
}

/// The version that an id in a path means. The parameter `subject` says in which context to look.
pub(super) fn find_id<'a>(state: &'a State, request: &ApiRequest, text: &str) -> Result<Entry<'a>, ApiError> {
    let missing = || Code::NoSchema.because(format!("Schema {text:.50} not found"));
    let id = text.parse().map_err(|_| missing())?;
    let subject = Subject::within(&request.context, request.text("subject").unwrap_or_default());
    let meant = state.by_id(subject.context(), id);
    if subject.name().is_empty() {
        return meant.ok_or_else(missing);
    }
    // A deserializer names the subject of its topic, and leaves it to the registry to find the context of that.
    let others = state.contexts().filter(|context| subject.context() == DEFAULT_CONTEXT && *context != DEFAULT_CONTEXT);
    let of_subject = [subject.context()].into_iter().chain(others).find_map(|context| {
        let guid = state.by_id(context, id)?.version.schema.guid;
        let named = Subject::within(context, subject.name());
        state.versions(&named).rfind(|entry| entry.version.id == id && entry.version.schema.guid == guid)
    });
    of_subject.or(meant).ok_or_else(missing)
}

/// Whether the subject of a request lacks the id. It may just have got it in another context, with another schema.
pub(super) fn is_fallback(state: &State, request: &ApiRequest, id: &str) -> bool {
    let subject = Subject::within(&request.context, request.text("subject").unwrap_or_default());
    !subject.name().is_empty() && find_id(state, request, id).is_ok_and(|entry| entry.subject.name() != subject.name())
}

pub(super) fn schema(state: &State, request: &ApiRequest, id: &str) -> Decided {
    let entry = find_id(state, request, id)?;
    let mut answer = formatted(state, request, entry)?;
    if request.flag("fetchMaxId")? {
        answer["maxId"] = json!(state.highest_id(entry.subject.context()));
    }
    Ok(answer.into())
}

/// The versions that have an id, in the order of their names.
fn holders<'a>(state: &'a State, request: &ApiRequest, id: &str) -> Result<BTreeSet<(&'a str, i32)>, ApiError> {
    let entry = find_id(state, request, id)?;
    let filter = Filter::of(request)?;
    let holders = state.holders(entry.subject.context(), entry.version.id).filter(|it| filter.includes(it.version));
    Ok(holders.map(|it| (it.subject.as_str(), it.number)).collect())
}

pub(super) fn subjects_of_id(state: &State, request: &ApiRequest, id: &str) -> Decided {
    let subjects: BTreeSet<&str> = holders(state, request, id)?.into_iter().map(|(subject, _)| subject).collect();
    request.page(subjects.into_iter(), Value::from)
}

pub(super) fn versions_of_id(state: &State, request: &ApiRequest, id: &str) -> Decided {
    let show = |(subject, version)| json!({"subject": subject, "version": version});
    request.page(holders(state, request, id)?.into_iter(), show)
}

/// A version for each id with this GUID. There is at least one. The context of the request comes first, because equal
/// references may mean other schemas elsewhere.
pub(super) fn find_guid<'a>(state: &'a State, request: &ApiRequest, text: &str) -> Result<Vec<Entry<'a>>, ApiError> {
    let guid = Uuid::try_parse(text).map_err(|_| no_schema())?;
    let mut entries: Vec<_> = state.contexts().flat_map(|context| state.by_guid(context, guid)).collect();
    entries.sort_by_key(|entry| entry.subject.context() != request.context);
    if entries.is_empty() { Err(no_schema()) } else { Ok(entries) }
}

pub(super) fn schema_with_guid(state: &State, request: &ApiRequest, guid: &str) -> Decided {
    Ok(formatted(state, request, find_guid(state, request, guid)?[0])?.into())
}

pub(super) fn ids_of_guid(state: &State, request: &ApiRequest, guid: &str) -> Decided {
    let show = |entry: Entry<'_>| json!({"context": entry.subject.context(), "id": entry.version.id});
    Ok(find_guid(state, request, guid)?.into_iter().map(show).collect::<Value>().into())
}
