//! Looks up and registers schemas.

use dohle_schemas::Strictness;
use dohle_security::Operation;
use serde_json::{Value, json};

use super::candidate::{Candidate, is_empty};
use super::modes::{self, Mode};
use super::reading::{self, Filter, no_schema};
use super::{Answer, ApiRequest, Decided, Decision, Right, compatibility, settings};
use crate::content::{Metadata, VERSION_PROPERTY};
use crate::error::{ApiError, Code};
use crate::parsing::Dependencies;
use crate::records::SchemaValue;
use crate::state::{Entry, State};
use crate::subject::Subject;

pub(super) fn look_up(state: &State, request: &ApiRequest, subject: &Subject) -> Decided {
    let filter = Filter::of(request)?;
    let found = reading::in_any_context(state, filter, subject, |subject| {
        reading::find(state, subject, "latest", filter)?;

        let candidate = Candidate::of(state, request, subject)?.for_lookup();
        let moves = candidate.moves_in_lookup();
        candidate
            .find(state, subject, filter, moves)
            .or_else(|| candidate.find_as_confluent(state, subject, filter, moves))
            .ok_or_else(no_schema)
    })?;

    Ok(reading::formatted(state, request, found)?.into())
}

pub(super) fn register(state: &State, request: &ApiRequest, subject: &Subject) -> Decided {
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
    let known = candidate
        .find(state, subject, Filter::Live, moves)
        .or_else(inherited);

    if let Some(known) = known {
        let has_other_id = candidate.id.is_some_and(|id| id != known.version.id);
        let has_other_number = candidate
            .version
            .is_some_and(|number| number != known.number);
        let is_import_of_another = has_other_number && mode == Mode::Import;
        if !has_other_id && !is_import_of_another {
            return answer_for_known(state, request, known);
        }
    }

    modes::check_writable(state, subject)?;

    // A descriptor lacks the options that nothing declares, so that of an old version could become the latest one.
    if request.flag("onlyVariant")? && candidate.original(state, subject).is_none() {
        return Err(Code::NotPermitted.because(format!(
            "The schema is no variant of a live version of {subject}, so onlyVariant=true refuses it."
        )));
    }

    let formatted = reading::formatted_text(request, &candidate.content, || {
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
        (_, None) => add(state, subject, candidate),
    }?;

    if let (Answer::Json(answer), Some(text)) = (&mut decision.answer, formatted) {
        answer["schema"] = json!(text);
    }

    Ok(decision)
}

fn answer_for_known(state: &State, request: &ApiRequest, entry: Entry<'_>) -> Decided {
    let mut answer = reading::formatted(state, request, entry)?;
    if let Some(members) = answer.as_object_mut() {
        members.remove("subject");
    }

    Ok(answer.into())
}

fn add(state: &State, subject: &Subject, candidate: Candidate) -> Decided {
    settings::check_understood(state, subject)?;
    candidate.check_new(state, subject)?;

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
        .find(|it| it.version.schema.content == content);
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
            .highest_id(subject.context())
            .checked_add(1)
            .ok_or_else(|| used_up("ids of this context"))?,
    };

    let value = SchemaValue {
        is_variant: original.is_some(),
        ..SchemaValue::new(id, content)
    };

    let right = Right::Topic(Operation::Write, subject.topic());
    Ok(stored(subject, number, value, right))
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
        let message = format!(
            "Version {number} of {subject} has the id {}, and not {id}.",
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
