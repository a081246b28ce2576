//! The routes that show subjects, versions and schemas.

use std::collections::BTreeSet;

use dohle_schemas::{Schema, SchemaType, Strictness};
use serde_json::{Map, Value, json};
use uuid::Uuid;

use super::request::ClientFamily;
use super::{ApiRequest, Decided, settings};
use crate::content::{Content, Reference};
use crate::error::{ApiError, Code};
use crate::parsing::{Dependencies, parse_stored};
use crate::records::Indexes;
use crate::state::{Entry, State, Version, Versions, latest_of};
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
        Ok(
            match (request.flag("deletedOnly")?, request.flag("deleted")?) {
                (true, _) => Self::Deleted,
                (false, true) => Self::All,
                (false, false) => Self::Live,
            },
        )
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
pub(super) fn find<'a>(
    state: &'a State,
    subject: &Subject,
    text: &str,
    filter: Filter,
) -> Result<Entry<'a>, ApiError> {
    let number = version_number(text)?;
    let included = state
        .versions(subject)
        .filter(|entry| filter.includes(entry.version));
    let latest = latest_of(included).ok_or_else(|| no_subject(subject))?;
    let Some(number) = number else {
        return Ok(latest);
    };

    let found = state
        .version(subject, number)
        .filter(|entry| filter.includes(entry.version));
    found.ok_or_else(|| Code::NoVersion.because(format!("Version {number} not found.")))
}

/// A version as answers show it, with the text that is stored. Its references name their context unless the version
/// is in the context that is `implied`.
fn members_within(entry: Entry<'_>, implied: &str) -> Map<String, Value> {
    let content = &entry.version.schema.content;
    let mut members = content.members();

    if entry.subject.context() != implied && !content.references.is_empty() {
        let qualified = |it: &Reference| {
            json!(Reference {
                subject: entry.subject.qualify(&it.subject),
                ..it.clone()
            })
        };

        members.insert(
            "references".to_owned(),
            content.references.iter().map(qualified).collect(),
        );
    }

    members.insert("subject".to_owned(), json!(entry.subject.as_str()));
    members.insert("version".to_owned(), json!(entry.number));
    members.insert("id".to_owned(), json!(entry.version.id));
    members.insert(
        "guid".to_owned(),
        json!(entry.version.schema.guid.to_string()),
    );

    if entry.version.is_deleted {
        members.insert("deleted".to_owned(), json!(true));
    }

    members
}

/// Whether `referenceFormat` asks for the context of all references that are not in the default one.
fn wants_qualified(request: &ApiRequest) -> Result<bool, ApiError> {
    match request.text("referenceFormat") {
        None => Ok(false),
        Some("qualified") => Ok(true),
        Some(format) => Err(ApiError::unsupported(&format!(
            "referenceFormat={format:.50}"
        ))),
    }
}

/// A version as the answer to a request. Most clients look for its references in the context of their URL, where the
/// same names may be other schemas.
pub(super) fn members(
    request: &ApiRequest,
    entry: Entry<'_>,
) -> Result<Map<String, Value>, ApiError> {
    let is_asked = wants_qualified(request)? && entry.subject.context() != DEFAULT_CONTEXT;
    Ok(members_within(
        entry,
        if is_asked {
            DEFAULT_CONTEXT
        } else {
            &request.context
        },
    ))
}

/// Like [`members`], with the text in the `format` of the request.
pub(super) fn formatted(
    state: &State,
    request: &ApiRequest,
    entry: Entry<'_>,
) -> Result<Value, ApiError> {
    let mut members = members(request, entry)?;
    let content = &entry.version.schema.content;

    // Another registry's records may not count the entries, and JavaScript then reads them right as they are.
    let version = entry.version;
    let counts_entries = version.indexes == Some(Indexes::CountEntries)
        || (version.is_variant && content.text.contains("map_entry"));

    let parse = || parse_stored(state, entry);
    if let Some(text) = formatted_text(request, content, counts_entries, parse)? {
        members.insert("schema".to_owned(), json!(text));
    }

    Ok(members.into())
}

/// The text of a schema in the `format` of the request. `None` if that is the stored text. `counts_entries` says
/// whether its records are known to count the entries of maps.
pub(super) fn formatted_text(
    request: &ApiRequest,
    content: &Content,
    counts_entries: bool,
    parse: impl FnOnce() -> Result<Schema, ApiError>,
) -> Result<Option<String>, ApiError> {
    match (
        request.text("format"),
        SchemaType::named(&content.type_name),
    ) {
        (Some("serialized"), Some(SchemaType::Protobuf)) => match parse()? {
            Schema::Protobuf(schema)
                if counts_entries && request.client == ClientFamily::JavaScript =>
            {
                Ok(Some(schema.serialized_with_placeholders()))
            }
            Schema::Protobuf(schema) => Ok(Some(schema.serialized())),
            Schema::Avro(_) | Schema::Json(_) => Ok(None),
        },
        (None | Some("default"), Some(SchemaType::Protobuf))
            if request.client == ClientFamily::Go && content.text.contains("map_entry") =>
        {
            Ok(text_for_go(&parse()?))
        }
        // Each format belongs to one type, and leaves the others as they are.
        (None | Some("default" | "serialized"), _) => Ok(None),
        (Some("resolved"), schema_type)
            if schema_type != Some(SchemaType::Avro) || content.references.is_empty() =>
        {
            Ok(None)
        }
        (Some(format), _) => Err(ApiError::unsupported(&format!(
            "format={format:.50} for this schema"
        ))),
    }
}

/// Go's deserializer parses the text as `protoc` does. So it refuses a declared entry, and counts that of a `map<>`.
/// `None` if the stored text declares none, or if a `map<>` would give a message another index.
fn text_for_go(schema: &Schema) -> Option<String> {
    let Schema::Protobuf(stored) = schema else {
        return None;
    };

    let text = stored.source_text()?;
    let parsed = Schema::parse(SchemaType::Protobuf, &text, &[], Strictness::Stored);
    matches!(parsed, Ok(Schema::Protobuf(source)) if source.has_indexes_of(stored)).then_some(text)
}

pub(super) fn contexts(state: &State, request: &ApiRequest) -> Decided {
    let prefix = request.text("contextPrefix").unwrap_or_default();
    let contexts: BTreeSet<&str> = state.contexts().chain([DEFAULT_CONTEXT]).collect();
    let selected = contexts.into_iter().filter(|it| it.starts_with(prefix));
    request.page(selected, Value::from)
}

/// The subjects that `subjectPrefix` selects.
fn selected<'a>(
    state: &'a State,
    request: &ApiRequest,
) -> impl Iterator<Item = (&'a Subject, &'a Versions)> + use<'a> {
    let is_default = request.context == DEFAULT_CONTEXT;
    let prefix =
        request
            .text("subjectPrefix")
            .unwrap_or(if is_default { ALL_CONTEXTS } else { "" });
    let everywhere = prefix.strip_prefix(ALL_CONTEXTS).map(str::to_owned);
    let first = if everywhere.is_some() {
        Subject::global()
    } else {
        Subject::within(&request.context, prefix)
    };

    state
        .subjects_from(&first)
        .filter(move |(subject, _)| match &everywhere {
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
        let included = move || {
            state
                .versions(subject)
                .filter(move |entry| filter.includes(entry.version))
        };

        let latest = latest_of(included()).map(|entry| entry.number);
        included().filter(move |entry| !is_latest_only || Some(entry.number) == latest)
    });

    // Tools copy schemas from this list, and other references would give them other GUIDs.
    let is_qualified = wants_qualified(request)?;
    request.page(entries, |entry| {
        members_within(
            entry,
            if is_qualified {
                DEFAULT_CONTEXT
            } else {
                entry.subject.context()
            },
        )
        .into()
    })
}

pub(super) fn versions(state: &State, request: &ApiRequest, subject: &Subject) -> Decided {
    let filter = Filter::of(request)?;
    find(state, subject, "latest", filter)?;
    request.page(
        state
            .versions(subject)
            .filter(|entry| filter.includes(entry.version)),
        |entry| json!(entry.number),
    )
}

pub(super) fn version(
    state: &State,
    request: &ApiRequest,
    subject: &Subject,
    version: &str,
) -> Decided {
    let filter = Filter::of(request)?;
    let entry = in_any_context(state, filter, subject, |subject| {
        find(state, subject, version, filter)
    })?;
    Ok(formatted(state, request, entry)?.into())
}

/// Searches in the subject. A deserializer that has a schema of another context asks for its version, and for the
/// references of its reader's schema, without that context and with `deleted=true`.
pub(super) fn in_any_context<'a>(
    state: &'a State,
    filter: Filter,
    subject: &Subject,
    search: impl Fn(&Subject) -> Result<Entry<'a>, ApiError>,
) -> Result<Entry<'a>, ApiError> {
    search(subject).or_else(|error| {
        if error.code != Code::NoSubject
            || filter != Filter::All
            || subject.context() != DEFAULT_CONTEXT
        {
            return Err(error);
        }

        let found = state
            .contexts()
            .filter_map(|context| search(&Subject::within(context, subject.name())).ok());
        agreed(state, found).ok().flatten().ok_or(error)
    })
}

/// The first of the versions that a request may mean. Fails if they differ, also in what their references lead to,
/// because a consumer would decode wrongly with a guess.
fn agreed<'a>(
    state: &'a State,
    mut entries: impl Iterator<Item = Entry<'a>>,
) -> Result<Option<Entry<'a>>, ApiError> {
    let Some(first) = entries.next() else {
        return Ok(None);
    };

    let meaning = |entry: Entry<'a>| {
        let content = &entry.version.schema.content;
        (
            content,
            Dependencies::of(state, entry.subject, content)
                .ok()
                .map(|it| it.texts()),
        )
    };

    match entries.find(|entry| meaning(*entry) != meaning(first)) {
        Some(other) => Err(Code::NoSchema.because(format!(
            "Schema not found: the request fits both {} and {}, which differ. Add /contexts/NAME to the URL.",
            first.subject, other.subject
        ))),
        None => Ok(Some(first)),
    }
}

/// Whether an id means different schemas in different contexts.
pub(super) fn collides(state: &State, id: i32) -> bool {
    let holders = state.contexts().filter_map(|it| state.by_id(it, id));
    agreed(state, holders).is_err()
}

pub(super) fn referrers(
    state: &State,
    request: &ApiRequest,
    subject: &Subject,
    version: &str,
) -> Decided {
    let wanted = Filter::of(request)?;
    let filter = match (version_number(version)?, wanted) {
        (None, Filter::Live) => Filter::Live,
        _ => Filter::All,
    };

    let referrers = state.referrers(find(state, subject, version, filter)?);
    let included = referrers.filter(|entry| wanted.includes(entry.version));
    let ids: BTreeSet<i32> = included.map(|entry| entry.version.id).collect();
    request.page(ids.into_iter(), Value::from)
}

pub(super) fn latest_with_metadata(
    state: &State,
    request: &ApiRequest,
    subject: &Subject,
) -> Decided {
    let filter = Filter::of(request)?;

    let has_all = |entry: &Entry<'_>| {
        let metadata = entry.version.schema.content.metadata.as_ref();
        let mut wanted = request.all("key").zip(request.all("value"));
        metadata.is_some_and(|it| {
            wanted.all(|(key, value)| it.properties.get(key).is_some_and(|has| has == value))
        })
    };

    find(state, subject, "latest", filter)?;

    let matching = state
        .versions(subject)
        .filter(|entry| filter.includes(entry.version) && has_all(entry));
    let found = latest_of(matching).ok_or_else(no_schema)?;
    Ok(formatted(state, request, found)?.into())
}

/// The subject that the parameter `subject` means. Another registry may have made it an alias, also of a subject in a
/// context with other ids.
fn named_subject(state: &State, request: &ApiRequest) -> Subject {
    let subject = Subject::within(
        &request.context,
        request.text("subject").unwrap_or_default(),
    );
    settings::alias(state, &subject).unwrap_or(subject)
}

/// The version that an id in a path means. The parameter `subject` says in which context to look.
pub(super) fn find_id<'a>(
    state: &'a State,
    request: &ApiRequest,
    text: &str,
) -> Result<Entry<'a>, ApiError> {
    let missing = || Code::NoSchema.because(format!("Schema {text:.50} not found"));
    let id = text.parse().map_err(|_| missing())?;
    let subject = named_subject(state, request);
    let meant = state.by_id(subject.context(), id);

    if subject.name().is_empty() {
        return meant.ok_or_else(missing);
    }

    let of_subject = |context: &str| {
        // If another registry has given the id to several schemas, the records of this subject have its own.
        let named = Subject::within(context, subject.name());
        let with_id = state
            .versions(&named)
            .filter(|entry| entry.version.id == id);
        with_id.max_by_key(|entry| !entry.version.is_deleted)
    };

    let found = match of_subject(subject.context()) {
        // A deserializer names the subject of its topic, and leaves it to the registry to find that subject's context.
        None if subject.context() == DEFAULT_CONTEXT => {
            agreed(state, state.contexts().filter_map(of_subject))?
        }
        found => found,
    };

    found.or(meant).ok_or_else(missing)
}

/// Whether the id is taken from another subject or context than that of the request. The subject of the request may
/// just have got it, with another schema.
pub(super) fn is_fallback(state: &State, request: &ApiRequest, id: &str) -> bool {
    let subject = named_subject(state, request);
    !subject.name().is_empty()
        && find_id(state, request, id).is_ok_and(|entry| *entry.subject != subject)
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
fn holders<'a>(
    state: &'a State,
    request: &ApiRequest,
    id: &str,
) -> Result<BTreeSet<(&'a str, i32)>, ApiError> {
    let entry = find_id(state, request, id)?;
    let filter = Filter::of(request)?;
    let holders = state
        .holders(entry.subject.context(), entry.version.id)
        .filter(|it| filter.includes(it.version));
    Ok(holders.map(|it| (it.subject.as_str(), it.number)).collect())
}

pub(super) fn subjects_of_id(state: &State, request: &ApiRequest, id: &str) -> Decided {
    let subjects: BTreeSet<&str> = holders(state, request, id)?
        .into_iter()
        .map(|(subject, _)| subject)
        .collect();
    request.page(subjects.into_iter(), Value::from)
}

pub(super) fn versions_of_id(state: &State, request: &ApiRequest, id: &str) -> Decided {
    let show = |(subject, version)| json!({"subject": subject, "version": version});
    request.page(holders(state, request, id)?.into_iter(), show)
}

/// A version for each id with this GUID. There is at least one.
fn guid_holders<'a>(state: &'a State, text: &str) -> Result<Vec<Entry<'a>>, ApiError> {
    let guid = Uuid::try_parse(text).map_err(|_| no_schema())?;
    let entries: Vec<_> = state
        .contexts()
        .flat_map(|context| state.by_guid(context, guid))
        .collect();
    if entries.is_empty() {
        Err(no_schema())
    } else {
        Ok(entries)
    }
}

/// The version that a GUID in a path means. Equal references may lead to other schemas in each context, so the request
/// must then distinguish them, by its context or by the parameter `subject`.
pub(super) fn find_guid<'a>(
    state: &'a State,
    request: &ApiRequest,
    text: &str,
) -> Result<Entry<'a>, ApiError> {
    let subject = named_subject(state, request);
    let fitness = |entry: &Entry<'_>| {
        let context = entry.subject.context();
        let has_subject = state
            .holders(context, entry.version.id)
            .any(|it| it.subject.name() == subject.name());

        (
            has_subject && subject.context() == DEFAULT_CONTEXT,
            context == subject.context(),
        )
    };

    let entries = guid_holders(state, text)?;
    let best = entries.iter().map(fitness).max();
    agreed(
        state,
        entries
            .into_iter()
            .filter(|entry| Some(fitness(entry)) == best),
    )?
    .ok_or_else(no_schema)
}

pub(super) fn schema_with_guid(state: &State, request: &ApiRequest, guid: &str) -> Decided {
    Ok(formatted(state, request, find_guid(state, request, guid)?)?.into())
}

pub(super) fn ids_of_guid(state: &State, guid: &str) -> Decided {
    let show =
        |entry: Entry<'_>| json!({"context": entry.subject.context(), "id": entry.version.id});
    Ok(guid_holders(state, guid)?
        .into_iter()
        .map(show)
        .collect::<Value>()
        .into())
}
