//! Compares a schema with the versions of a subject.

use dohle_schemas::limits::INCOMPATIBILITIES_MAX;
use dohle_schemas::{Effort, Incompatibility, Schema, TooComplex};
use serde_json::json;

use super::candidate::Candidate;
use super::reading::{self, Filter};
use super::{ApiRequest, Decided, settings};
use crate::error::{ApiError, Code};
use crate::parsing::{Dependencies, parse_stored};
use crate::state::{Entry, State};
use crate::subject::Subject;

/// The texts of the versions that one request compares its schema with, including their references.
const COMPARED_BYTES_MAX: usize = 32 * 1024 * 1024;

/// A compatibility level.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Level {
    pub(super) name: &'static str,
    /// The new schema must read the data of old ones.
    is_backward: bool,
    /// Old schemas must read the data of the new one.
    is_forward: bool,
    /// All live versions count, and not only the latest one.
    is_transitive: bool,
}

impl Level {
    pub(super) const DEFAULT: &str = "BACKWARD";
    pub(super) const NAMES: [&str; 7] = [
        "NONE",
        "BACKWARD",
        "BACKWARD_TRANSITIVE",
        "FORWARD",
        "FORWARD_TRANSITIVE",
        "FULL",
        "FULL_TRANSITIVE",
    ];

    pub(super) fn named(text: &str) -> Result<Self, ApiError> {
        let name = Self::NAMES
            .into_iter()
            .find(|name| name.eq_ignore_ascii_case(text))
            .ok_or_else(|| {
                let names = Self::NAMES.join(", ");
                Code::InvalidCompatibility.because(format!(
                    "Invalid compatibility level {text:.50}. Valid values are {names}."
                ))
            })?;

        let is_full = name.starts_with("FULL");
        Ok(Self {
            name,
            is_backward: is_full || name.starts_with("BACKWARD"),
            is_forward: is_full || name.starts_with("FORWARD"),
            is_transitive: name.ends_with("TRANSITIVE"),
        })
    }
}

pub(super) fn test(
    state: &State,
    request: &ApiRequest,
    subject: &Subject,
    version: Option<&str>,
) -> Decided {
    let against = match version {
        Some(text) if reading::version_number(text)?.is_none() => state.latest(subject),
        Some(text) => {
            let no_version = |_| Code::NoVersion.because(format!("Version {text} not found."));
            Some(reading::find(state, subject, text, Filter::Live).map_err(no_version)?)
        }
        None => None,
    };

    settings::check_understood(state, subject)?;

    let candidate = Candidate::of(state, request, subject)?;
    candidate.check_new(state, subject)?;

    let mut problems = problems(state, subject, &candidate.schema, against)?;
    let moves = candidate.moves_in_registration();
    let is_new = || {
        candidate
            .find(state, subject, Filter::Live, moves)
            .is_none()
    };
    let stored = candidate.with_messages_first(state, subject)?;
    let ambiguity = stored.as_ref().unwrap_or(&candidate).ambiguity(subject);
    problems.extend(ambiguity.filter(|_| !request.allows_ambiguous_indexes && is_new()));

    let mut answer = json!({"is_compatible": problems.is_empty()});

    if request.flag("verbose")? {
        answer["messages"] = json!(problems);
    }

    Ok(answer.into())
}

/// Why the level of the subject forbids `new`: compared with `against`, or else with the versions that the level names.
/// It stops at the newest version that is incompatible.
pub(super) fn problems(
    state: &State,
    subject: &Subject,
    new: &Schema,
    against: Option<Entry<'_>>,
) -> Result<Vec<String>, ApiError> {
    let level = settings::level(state, subject)?;
    if !level.is_backward && !level.is_forward {
        return Ok(Vec::new());
    }

    let older: Vec<Entry<'_>> = match against {
        Some(entry) => vec![entry],
        None if level.is_transitive => state.live_versions(subject).rev().collect(),
        None => state.latest(subject).into_iter().collect(),
    };

    let mut effort = Effort::default();
    let mut compared_bytes = 0;
    for entry in older {
        let content = &entry.version.schema.content;
        let referenced_bytes =
            Dependencies::of(state, subject, content).map_or(0, |it| it.size_bytes());
        let size_bytes = content.text.len() + referenced_bytes;
        compared_bytes += size_bytes;
        effort.allow_for(size_bytes);

        if compared_bytes > COMPARED_BYTES_MAX {
            return Err(too_much(&format!(
                "the versions of the subject have more than {COMPARED_BYTES_MAX} bytes"
            )));
        }

        let problems = compare(state, level, new, entry, &mut effort)
            .map_err(|error| too_much(&error.to_string()))?;
        if !problems.is_empty() {
            return Ok(problems);
        }
    }

    Ok(Vec::new())
}

fn compare(
    state: &State,
    level: Level,
    new: &Schema,
    entry: Entry<'_>,
    effort: &mut Effort,
) -> Result<Vec<String>, TooComplex> {
    let number = entry.number;
    let old = match parse_stored(state, entry) {
        Ok(old) => old,
        Err(error) => {
            let remedy = "Delete it softly, or set the compatibility to NONE for this change";
            return Ok(vec![format!(
                "Version {number} cannot be compared ({error}). {remedy}."
            )]);
        }
    };

    let latest = || parse_stored(state, state.latest(entry.subject)?).ok();

    let mut problems = Vec::new();
    let mut report = |roles: String, found: Vec<Incompatibility>| {
        let intro = format!("With {}, {roles}:", level.name);
        let describe = |it: Incompatibility| {
            format!(
                "{intro} {} at {}. {} {}",
                it.kind, it.path, it.problem, it.remedy
            )
        };

        problems.extend(found.into_iter().map(describe));
    };

    if level.is_backward {
        let roles = format!(
            "the new schema (the reader) cannot read the data of version {number} (the writer)"
        );
        let found = own_findings(new, latest, |it| it.incompatibilities(&old, effort))?;
        report(roles, found);
    }

    if level.is_forward {
        let roles = format!(
            "version {number} (the reader) cannot read the data of the new schema (the writer)"
        );
        let found = own_findings(new, latest, |it| old.incompatibilities(it, effort))?;
        report(roles, found);
    }

    problems.truncate(INCOMPATIBILITIES_MAX);
    Ok(problems)
}

/// What a comparison with an earlier version finds in `new`, without the changes of values that the latest version has
/// made already. These were accepted, and would otherwise forbid every further version.
fn own_findings(
    new: &Schema,
    latest: impl FnOnce() -> Option<Schema>,
    mut find: impl FnMut(&Schema) -> Result<Vec<Incompatibility>, TooComplex>,
) -> Result<Vec<Incompatibility>, TooComplex> {
    let is_of_value = |it: &Incompatibility| it.kind == Incompatibility::VALUE_CHANGED;
    let mut found = find(new)?;

    // A full list may hide other findings.
    if found.iter().any(is_of_value)
        && found.len() < INCOMPATIBILITIES_MAX
        && let Some(latest) = latest()
    {
        let accepted = find(&latest)?;
        found.retain(|it| !is_of_value(it) || !accepted.contains(it));
    }

    Ok(found)
}

fn too_much(reason: &str) -> ApiError {
    let remedy = "Delete old versions softly, or choose a level that compares fewer of them";
    Code::TooLarge.because(format!(
        "The compatibility cannot be checked: {reason}. {remedy}."
    ))
}
