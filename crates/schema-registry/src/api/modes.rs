//! The routes below `/mode`, which say whether subjects can be changed.

use serde::Deserialize;
use serde_json::{Map, json};

use super::reading::no_subject;
use super::settings::value_of;
use super::{ApiRequest, Decided, Decision, Right};
use crate::error::{ApiError, Code};
use crate::records::Key;
use crate::state::State;
use crate::subject::Subject;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Mode {
    ReadWrite,
    ReadOnly,
    /// Read-only, even for the subjects that have a mode of their own.
    ReadOnlyOverride,
    /// Schemas come with their ids, and are not checked.
    Import,
}

impl Mode {
    const ALL: [Self; 4] = [
        Self::ReadWrite,
        Self::ReadOnly,
        Self::ReadOnlyOverride,
        Self::Import,
    ];

    fn name(self) -> &'static str {
        match self {
            Self::ReadWrite => "READWRITE",
            Self::ReadOnly => "READONLY",
            Self::ReadOnlyOverride => "READONLY_OVERRIDE",
            Self::Import => "IMPORT",
        }
    }

    fn named(text: &str) -> Option<Self> {
        Self::ALL
            .into_iter()
            .find(|mode| mode.name().eq_ignore_ascii_case(text))
    }
}

pub(super) fn effective(state: &State, subject: &Subject) -> Mode {
    // A mode that only another registry knows may forbid changes.
    let of_scope = |scope| {
        state
            .mode(&scope)
            .map(|name| Mode::named(name).unwrap_or(Mode::ReadOnly))
    };
    let modes = subject.scopes().map(of_scope);
    let overriding = modes
        .into_iter()
        .flatten()
        .find(|mode| *mode == Mode::ReadOnlyOverride);

    overriding
        .or(modes.into_iter().flatten().next())
        .unwrap_or(Mode::ReadWrite)
}

pub(super) fn check_writable(state: &State, subject: &Subject) -> Result<(), ApiError> {
    match effective(state, subject) {
        Mode::ReadWrite | Mode::Import => Ok(()),
        Mode::ReadOnly | Mode::ReadOnlyOverride if subject.as_str().is_empty() => {
            Err(Code::NotPermitted.because("The registry is in read-only mode"))
        }
        Mode::ReadOnly | Mode::ReadOnlyOverride => {
            Err(Code::NotPermitted.because(format!("Subject {subject} is in read-only mode")))
        }
    }
}

pub(super) fn get(state: &State, request: &ApiRequest, scope: &Subject) -> Decided {
    let inherits = scope.as_str().is_empty() || request.flag("defaultToGlobal")?;
    if state.mode(scope).is_none() && !inherits {
        return Err(Code::NoSubjectMode.because(format!(
            "Subject '{scope}' does not have subject-level mode configured"
        )));
    }

    Ok(json!({"mode": effective(state, scope).name()}).into())
}

#[derive(Deserialize)]
struct Body {
    mode: Option<String>,
}

pub(super) fn put(state: &State, request: &ApiRequest, scope: &Subject) -> Decided {
    scope.check()?;

    let mode = request
        .body::<Body>()?
        .mode
        .as_deref()
        .and_then(Mode::named)
        .ok_or_else(|| {
            Code::InvalidMode.because(format!(
                "Invalid mode. Valid values are {}.",
                Mode::ALL.map(Mode::name).join(", ")
            ))
        })?;

    let begins_import = mode == Mode::Import && effective(state, scope) != Mode::Import;
    if begins_import && !request.flag("force")? && has_live_versions(state, scope) {
        return Err(Code::NotPermitted
            .because("Cannot import since found existing subjects. Set force=true."));
    }

    let members = Map::from_iter([("mode".to_owned(), json!(mode.name()))]);
    let record = Key::Mode(scope.clone()).with(&value_of(scope, members.clone()));
    Ok(Decision::changing(
        members.into(),
        Right::Cluster,
        vec![record],
    ))
}

fn has_live_versions(state: &State, scope: &Subject) -> bool {
    if !scope.name().is_empty() {
        return state.live_versions(scope).next().is_some();
    }

    let mut subjects = state
        .subjects_from(scope)
        .filter(|(subject, _)| subject.context() == scope.context());
    subjects.any(|(_, versions)| versions.values().any(|version| !version.is_deleted))
}

pub(super) fn delete(state: &State, scope: &Subject) -> Decided {
    let mode = state.mode(scope).ok_or_else(|| no_subject(scope))?;
    Ok(Decision::changing(
        json!({"mode": mode}),
        Right::Cluster,
        state.tombstones(&Key::Mode(scope.clone())),
    ))
}
