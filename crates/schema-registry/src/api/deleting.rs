//! Deletes subjects and versions: first softly, which keeps their ids readable, and then permanently.

use dohle_security::Operation;
use serde_json::json;

use super::reading::{self, Filter, no_subject};
use super::{ApiRequest, Decided, Decision, Right, modes};
use crate::error::{ApiError, Code};
use crate::records::{Key, Record, SchemaValue};
use crate::state::{Entry, State};
use crate::subject::Subject;

pub(super) fn subject(state: &State, request: &ApiRequest, subject: &Subject) -> Decided {
    let is_permanent = request.flag("permanent")?;
    let last = state
        .versions(subject)
        .next_back()
        .ok_or_else(|| no_subject(subject))?
        .number;

    let live: Vec<Entry<'_>> = state.live_versions(subject).collect();
    let (entries, records) = match (is_permanent, live.is_empty()) {
        (false, true) => {
            let message = format!(
                "Subject '{subject}' was soft deleted. Set permanent=true to delete permanently"
            );
            return Err(Code::SubjectSoftDeleted.because(message));
        }
        (true, false) => {
            let message = format!(
                "Subject '{subject}' was not deleted first before being permanently deleted"
            );
            return Err(Code::SubjectNotSoftDeleted.because(message));
        }
        (false, false) => {
            let value = json!({"subject": subject.as_str(), "version": last});
            (live, vec![Key::DeleteSubject(subject.clone()).with(&value)])
        }
        (true, true) => {
            let all: Vec<Entry<'_>> = state.versions(subject).collect();
            let records = erase(state, subject, &all);
            (all, records)
        }
    };

    check(state, subject, &entries, is_permanent)?;
    Ok(Decision::changing(
        entries.iter().map(|entry| entry.number).collect(),
        right(subject),
        records,
    ))
}

pub(super) fn version(
    state: &State,
    request: &ApiRequest,
    subject: &Subject,
    text: &str,
) -> Decided {
    let is_permanent = request.flag("permanent")?;
    let is_latest_live = !is_permanent && reading::version_number(text)?.is_none();
    let entry = reading::find(
        state,
        subject,
        text,
        if is_latest_live {
            Filter::Live
        } else {
            Filter::All
        },
    )?;

    let named = format!("Subject '{subject}' Version {}", entry.number);
    let records = match (is_permanent, entry.version.is_deleted) {
        (false, true) => {
            let message =
                format!("{named} was soft deleted. Set permanent=true to delete permanently");
            return Err(Code::VersionSoftDeleted.because(message));
        }
        (true, false) => {
            let message = format!("{named} was not deleted first before being permanently deleted");
            return Err(Code::VersionNotSoftDeleted.because(message));
        }
        (false, false) => {
            let value = SchemaValue {
                is_deleted: true,
                ..entry.version.value()
            };

            vec![value.into_record(subject, entry.number)]
        }
        (true, true) => erase(state, subject, &[entry]),
    };

    check(state, subject, &[entry], is_permanent)?;
    Ok(Decision::changing(
        json!(entry.number),
        right(subject),
        records,
    ))
}

fn right(subject: &Subject) -> Right {
    Right::Topic(Operation::Delete, subject.topic())
}

/// Refuses to delete versions, which are in order, if their mode forbids it or other schemas need them.
fn check(
    state: &State,
    subject: &Subject,
    entries: &[Entry<'_>],
    is_permanent: bool,
) -> Result<(), ApiError> {
    modes::check_writable(state, subject)?;

    let goes_too = |it: &Entry<'_>| {
        it.subject == subject
            && entries
                .binary_search_by_key(&it.number, |it| it.number)
                .is_ok()
    };

    // A softly deleted schema is still read by its id, with its references.
    let needs_it = |referrer: &Entry<'_>| {
        (is_permanent || !referrer.version.is_deleted) && !goes_too(referrer)
    };
    for entry in entries {
        if let Some(referrer) = state.referrers(*entry).find(needs_it) {
            return Err(Code::Referenced.because(format!(
                "One or more references exist to version {} of {subject}. Delete version {} of {} first.",
                entry.number, referrer.number, referrer.subject
            )));
        }
    }

    Ok(())
}

/// The records that remove versions for good. The settings of the subject go with its last version.
fn erase(state: &State, subject: &Subject, entries: &[Entry<'_>]) -> Vec<Record> {
    let context = subject.context();
    // Compaction may now remove the only record with the highest id.
    let mut records =
        vec![Key::HighestId(context.to_owned()).with(&json!({"id": state.highest_id(context)}))];
    let mut keys: Vec<Key> = entries
        .iter()
        .map(|entry| Key::Schema(subject.clone(), entry.number))
        .collect();

    if state.versions(subject).nth(entries.len()).is_none() {
        keys.push(Key::DeleteSubject(subject.clone()));
        keys.extend(state.config(subject).map(|_| Key::Config(subject.clone())));
        keys.extend(state.mode(subject).map(|_| Key::Mode(subject.clone())));
    }

    records.extend(keys.iter().flat_map(|key| state.tombstones(key)));
    records
}
