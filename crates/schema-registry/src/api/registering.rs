//! Looks up and registers schemas.

use dohle_schemas::Strictness;
use dohle_security::Operation;
use serde_json::{Value, json};

use super::candidate::{Candidate, Moves, is_empty};
use super::modes::{self, Mode};
use super::reading::{self, Filter, collides, no_schema};
use super::{Answer, ApiRequest, Decided, Decision, Right, compatibility, settings};
use crate::content::{Metadata, VERSION_PROPERTY};
use crate::continuity::Site;
use crate::error::{ApiError, Code};
use crate::parsing::Dependencies;
use crate::records::{Indexes, SchemaValue};
use crate::state::{Entry, State};
use crate::subject::Subject;

pub(super) fn look_up(state: &State, request: &ApiRequest, subject: &Subject) -> Decided {
    let filter = Filter::of(request)?;
    let found = reading::in_any_context(state, filter, subject, |subject| {
        reading::find(state, subject, "latest", filter)?;

        let candidate = Candidate::of(state, request, subject)?.for_lookup();
        let moves = candidate.moves_in_lookup();
        let moved = candidate.with_messages_first(state, subject)?;
        moved
            .and_then(|moved| moved.find(state, subject, filter, Moves::Differ))
            .or_else(|| candidate.find(state, subject, filter, moves))
            .or_else(|| candidate.find_as_confluent(state, subject, filter, moves))
            .ok_or_else(no_schema)
    })?;

    Ok(reading::formatted(state, request, found)?.into())
}

pub(super) fn register(
    state: &State,
    site: &Site,
    request: &ApiRequest,
    subject: &Subject,
) -> Decided {
    subject.check()?;

    if subject.name().is_empty() {
        return Err(Code::InvalidSubject.because("The name of the subject is empty."));
    }

    let candidate = Candidate::of(state, request, subject)?;
    let moves = candidate.moves_in_registration();
    let mode = modes::effective(state, subject);

    // The producers of a former registry keep their ids. Elsewhere, a new option must not be dropped in silence.
    let inherited = || {
        let found = candidate.find_as_confluent(state, subject, Filter::Live, moves)?;
        (candidate.is_made_by_serializer() && state.is_inherited(found.version)).then_some(found)
    };
    let moved = candidate.with_messages_first(state, subject)?;
    let moved = moved.filter(|_| mode != Mode::Import);
    let known = (moved.as_ref())
        .and_then(|moved| moved.find(state, subject, Filter::Live, Moves::Differ))
        .or_else(|| candidate.find(state, subject, Filter::Live, moves))
        .or_else(inherited);

    if let Some(known) = known {
        let has_other_id = candidate.id.is_some_and(|id| id != known.version.id);
        let has_other_number = candidate
            .version
            .is_some_and(|number| number != known.number);
        let is_import_of_another = has_other_number && mode == Mode::Import;
        if !has_other_id && !is_import_of_another {
            return answer_for_known(state, request, &candidate, known);
        }
    }

    modes::check_writable(state, subject)?;

    let candidate = moved.unwrap_or(candidate);
    let formatted = reading::formatted_text(request, &candidate.content, false, || {
        Dependencies::of(state, subject, &candidate.content)?.parse(
            &candidate.content.type_name,
            &candidate.content.text,
            Strictness::Stored,
        )
    })?;

    let mut decision = match (mode, candidate.id) {
        (Mode::Import, Some(id)) => import(state, subject, candidate, id),
        (Mode::Import, None) => Err(Code::NotPermitted.because(format!(
            "Subject {subject} is in the mode IMPORT, in which a schema needs an id. Set the mode READWRITE."
        ))),
        (_, Some(_)) => Err(Code::NotPermitted.because(format!(
            "Subject {subject} is not in import mode, so a schema cannot choose its id. Set the mode IMPORT."
        ))),
        (_, None) => add(state, site, request, subject, candidate),
    }?;

    if let (Answer::Json(answer), Some(text)) = (&mut decision.answer, formatted) {
        answer["schema"] = json!(text);
    }

    Ok(decision)
}

fn answer_for_known(
    state: &State,
    request: &ApiRequest,
    candidate: &Candidate,
    entry: Entry<'_>,
) -> Decided {
    let mut answer = reading::formatted(state, request, entry)?;
    if let Some(members) = answer.as_object_mut() {
        members.remove("subject");
    }

    // The file has been mended, and now has the order of this version.
    let is_mended = entry.version.indexes == Some(Indexes::Moved) && candidate.is_file_itself();
    if !is_mended || modes::check_writable(state, entry.subject).is_err() {
        return Ok(answer.into());
    }

    let value = SchemaValue {
        indexes: None,
        is_variant: entry.version.is_variant && !is_form_of_latest(state, candidate, entry),
        ..entry.version.value()
    };
    let right = Right::Topic(Operation::Write, entry.subject.topic());
    let record = value.into_record(entry.subject, entry.number);
    Ok(Decision::changing(answer, right, vec![record]))
}

/// Whether a variant belongs to the latest version, which the mended file replaces.
fn is_form_of_latest(state: &State, candidate: &Candidate, variant: Entry<'_>) -> bool {
    candidate.original(state, variant.subject).is_none()
}

fn add(
    state: &State,
    site: &Site,
    request: &ApiRequest,
    subject: &Subject,
    candidate: Candidate,
) -> Decided {
    settings::check_understood(state, subject)?;
    candidate.check_new(state, subject)?;

    let warning = match candidate.ambiguity(subject) {
        Some(problem) if !request.allows_ambiguous_indexes => {
            return Err(Code::InvalidSchema.because(problem));
        }
        problem => problem,
    };

    let number = next_version(state, subject)?;
    if candidate.version.is_some_and(|wanted| wanted != number) {
        return Err(
            Code::InvalidSchema.because(format!("The next version of {subject} is {number}."))
        );
    }

    // A variant changes nothing, even if its original is an old version. Its producer must go on.
    let original = candidate.original(state, subject);
    if original.is_none() {
        check_compatible(state, subject, &candidate)?;
    }

    let predecessor = original
        .or_else(|| state.latest(subject))
        .map(|entry| &entry.version.schema.content);
    if predecessor.is_some_and(|content| {
        content
            .rule_set
            .as_deref()
            .is_some_and(|rules| !is_empty(rules))
    }) {
        return Err(ApiError::unsupported(
            "rule sets, which a new version would inherit from the latest one",
        ));
    }

    let indexes = candidate.indexes();
    let mut content = candidate.content;
    let metadata = content.metadata.or_else(|| {
        Some(Box::new(inherited(
            predecessor?.metadata.as_deref()?,
            number,
        )))
    });
    content.metadata = metadata.filter(|metadata| **metadata != Metadata::default());

    let known = state
        .by_guid(subject.context(), content.guid())
        .find(|it| it.version.schema.content == content && !collides(state, it.version.id));
    let id = match known {
        Some(entry) => entry.version.id,
        None if state.has_forgotten_ids() => {
            return Err(Code::NotPermitted.because(
                "The registry's topic was deleted or has lost records, so it is unknown which ids are in use. \
                 To continue, choose an id above all that were ever given out: \
                 curl -X PUT REGISTRY_URL/dohle/next-id --json '{\"id\": 100000}'",
            ));
        }
        None => state
            .highest_possible_id(site)
            .checked_add(1)
            .ok_or_else(|| used_up("ids"))?,
    };

    let value = SchemaValue {
        is_variant: original.is_some(),
        indexes,
        ..SchemaValue::new(id, content)
    };

    let right = Right::Topic(Operation::Write, subject.topic());
    let mut decision = stored(subject, number, value, right);
    if let Some(change) = &mut decision.change {
        change.warning = warning;
    }

    Ok(decision)
}

fn check_compatible(state: &State, subject: &Subject, new: &Candidate) -> Result<(), ApiError> {
    let problems = compatibility::problems(state, subject, &new.schema, None)?;
    if problems.is_empty() {
        return Ok(());
    }

    Err(Code::Incompatible.because(format!(
        "Schema being registered is incompatible with an earlier schema for subject \"{subject}\", details: [{}]",
        problems.join(" ")
    )))
}

/// The metadata that version `number` takes from its predecessor. Clients select a version by Confluent's property.
fn inherited(predecessor: &Metadata, number: i32) -> Metadata {
    let mut metadata = predecessor.clone();
    if let Some(version) = metadata.properties.get_mut(VERSION_PROPERTY) {
        *version = number.to_string();
    }
    metadata
}

/// Stores the text as it was sent, and checks no rules, because another registry has accepted it.
fn import(state: &State, subject: &Subject, candidate: Candidate, id: i32) -> Decided {
    let mut content = candidate.content.clone();

    // Clients that ask for text cannot read a descriptor.
    if !candidate.is_descriptor {
        content.text = candidate.original_text;
    }

    if let Some(holder) = state.by_id(subject.context(), id) {
        let known = &holder.version.schema.content;
        if *known != content && *known != candidate.content {
            let other = holder.subject;
            let number = holder.number;
            let message = format!(
                "Overwrite new schema with id {id} is not permitted: it is version {number} of {other}."
            );
            return Err(Code::NotPermitted.because(message));
        }

        content = known.clone();
    }

    let number = candidate
        .version
        .map_or_else(|| next_version(state, subject), Ok)?;
    if let Some(taken) = state
        .version(subject, number)
        .filter(|entry| entry.version.id != id)
    {
        let remedy = if taken.version.is_deleted {
            " It is only softly deleted. Delete it with permanent=true first."
        } else {
            ""
        };
        let message = format!(
            "Version {number} of {subject} has the id {}, and not {id}.{remedy}",
            taken.version.id
        );
        return Err(Code::IdMismatch.because(message));
    }

    // The choice of an id concerns all subjects.
    let value = SchemaValue::new(id, content);
    Ok(stored(subject, number, value, Right::Cluster))
}

fn next_version(state: &State, subject: &Subject) -> Result<i32, ApiError> {
    let last = state
        .versions(subject)
        .next_back()
        .map_or(0, |entry| entry.number);
    last.checked_add(1)
        .ok_or_else(|| used_up("versions of this subject"))
}

fn used_up(numbers: &str) -> ApiError {
    Code::NotPermitted.because(format!("The {numbers} are used up."))
}

fn stored(subject: &Subject, number: i32, value: SchemaValue, right: Right) -> Decision {
    let mut answer = Value::from(value.content.members());
    answer["id"] = json!(value.id);
    answer["version"] = json!(number);
    answer["guid"] = json!(value.content.guid().to_string());

    Decision::changing(answer, right, vec![value.into_record(subject, number)])
}
