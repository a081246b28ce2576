//! The routes for operators. Confluent's registry lacks those below `/dohle`.

use std::collections::BTreeSet;

use dohle_schemas::{Schema, SchemaType, Strictness};
use serde::Deserialize;
use serde_json::{Value, json};

use super::reading::collides;
use super::{ApiRequest, Decided, Decision, Right};
use crate::content::Content;
use crate::continuity::Site;
use crate::error::Code;
use crate::records::{Indexes, Key};
use crate::state::{State, Version};
use crate::subject::Subject;

pub(super) fn status(state: &State, site: &Site) -> Value {
    json!({
        "next_id": i64::from(state.highest_possible_id(site)) + 1,
        "needs_take_over": state.foreign_offset().is_some(),
        "skipped_records": state.skipped_records(),
        "first_skipped_offset": state.first_skipped_offset(),
        "needs_next_id": state.has_forgotten_ids(),
        "ambiguous_ids": Vec::from_iter(state.ambiguous_ids().iter().map(|(context, id)| json!({"context": context, "id": id}))),
        "colliding_ids": colliding_ids(state),
        "ambiguous_indexes": versions_with(state, has_ambiguous_index),
        "variants": versions_with(state, |version| version.is_variant && !version.is_deleted),
    })
}

/// The ids that mean different schemas in different contexts.
fn colliding_ids(state: &State) -> Value {
    let subjects = state.subjects_from(&Subject::global());
    let entries = subjects.flat_map(|(subject, _)| state.versions(subject));
    let ids: BTreeSet<i32> = entries.map(|entry| entry.version.id).collect();

    let describe = |id: i32| {
        let contexts = state.contexts().filter(|it| state.by_id(it, id).is_some());
        json!({"id": id, "contexts": Vec::from_iter(contexts)})
    };

    let colliding = ids.into_iter().filter(|id| collides(state, *id));
    colliding.map(describe).collect()
}

/// The versions of all subjects that have a property.
fn versions_with(state: &State, has_property: impl Fn(&Version) -> bool) -> Value {
    let subjects = state.subjects_from(&Subject::global());
    let entries = subjects.flat_map(|(subject, _)| state.versions(subject));

    entries
        .filter(|entry| has_property(entry.version))
        .map(|entry| json!({"subject": entry.subject.as_str(), "version": entry.number, "id": entry.version.id}))
        .collect()
}

/// Whether clients disagree on the index of a message, in the stored text or in the file that it was made of.
fn has_ambiguous_index(version: &Version) -> bool {
    if version.indexes == Some(Indexes::Moved) {
        return true;
    }

    let schema = &version.schema;
    let Content {
        type_name, text, ..
    } = &schema.content;
    if type_name != SchemaType::Protobuf.name() || !text.contains("map") {
        return false;
    }

    *schema.has_ambiguous_index.get_or_init(|| {
        let parsed = Schema::parse(SchemaType::Protobuf, text, &[], Strictness::Stored);
        matches!(parsed, Ok(Schema::Protobuf(model)) if model.has_ambiguous_index() || model.declares_shifting_entry())
    })
}

/// The answer to `/v1/metadata/version`.
pub(super) fn version() -> Value {
    json!({"version": env!("CARGO_PKG_VERSION"), "commitId": "dohle"})
}

/// Accepts what other registries have written so far. It has a record even if there is nothing to accept, so that its
/// success shows that the topic can be written.
pub(super) fn take_over(state: &State) -> Decision {
    let note = json!({"offset": state.end_offset()});
    // The others keep no note of an id whose schema they have deleted permanently, so compaction would free it.
    let mut records = state.all_id_notes();
    records.push(Key::TakeOver.with(&note));
    Decision::changing(note, Right::Cluster, records)
}

#[derive(Deserialize)]
struct NextId {
    id: i32,
}

/// Skips ids that a lost part of the topic may have given out, in all contexts.
pub(super) fn skip_ids(state: &State, site: &Site, request: &ApiRequest) -> Decided {
    let NextId { id } = request.body()?;
    let highest = state.highest_possible_id(site);
    if id <= highest {
        return Err(Code::NotPermitted.because(format!(
            "The ids up to {highest} are used or skipped, so the next one must be higher."
        )));
    }

    let record = Key::NextId.with(&json!({"id": id, "log_start_offset": state.log_start_offset()}));
    Ok(Decision::changing(
        json!({"id": id}),
        Right::Cluster,
        vec![record],
    ))
}
