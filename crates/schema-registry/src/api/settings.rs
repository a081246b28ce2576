//! The routes below `/config`: the settings of a subject, of a context, and of the whole registry.

use dohle_security::Operation;
use serde_json::{Map, Value, json};

use super::candidate::is_empty;
use super::compatibility::Level;
use super::reading::no_subject;
use super::{ApiRequest, Decided, Decision, Right, modes};
use crate::error::{ApiError, Code};
use crate::lenient;
use crate::records::Key;
use crate::state::State;
use crate::subject::Subject;

/// The name of the level in answers and records. A PUT calls it `compatibility`.
const LEVEL: &str = "compatibilityLevel";
const NORMALIZE: &str = "normalize";
/// The settings of Confluent's that would change what a registration does.
const UNSUPPORTED: [&str; 8] = [
    "alias",
    "compatibilityGroup",
    "compatibilityPolicy",
    "defaultMetadata",
    "defaultRuleSet",
    "overrideMetadata",
    "overrideRuleSet",
    "validateFields",
];

/// The value of a setting in the nearest scope that has one.
fn effective<'a>(state: &'a State, subject: &Subject, name: &str) -> Option<&'a Value> {
    subject
        .scopes()
        .iter()
        .find_map(|scope| state.config(scope)?.get(name))
}

pub(super) fn level(state: &State, subject: &Subject) -> Result<Level, ApiError> {
    Level::named(
        effective(state, subject, LEVEL)
            .and_then(Value::as_str)
            .unwrap_or(Level::DEFAULT),
    )
}

pub(super) fn normalizes(state: &State, subject: &Subject) -> bool {
    effective(state, subject, NORMALIZE)
        .and_then(Value::as_bool)
        .unwrap_or(false)
}

fn first_unsupported(settings: &Map<String, Value>) -> Option<&'static str> {
    // `STRICT` is the policy that we have.
    let is_set = |name: &&str| {
        settings
            .get(*name)
            .is_some_and(|value| !is_empty(value) && value != "STRICT")
    };
    UNSUPPORTED.into_iter().find(is_set)
}

/// Refuses to go on if another registry has stored a setting for the subject that we would ignore.
pub(super) fn check_understood(state: &State, subject: &Subject) -> Result<(), ApiError> {
    for scope in subject.scopes() {
        if let Some(name) = state.config(&scope).and_then(first_unsupported) {
            let feature = format!(
                "the setting {name}. DELETE /config/{scope} removes it with the others there"
            );
            return Err(ApiError::unsupported(&feature));
        }
    }

    Ok(())
}

/// The subject of which another registry has made this one an alias.
pub(super) fn alias(state: &State, subject: &Subject) -> Option<Subject> {
    let name = state.config(subject)?.get("alias")?.as_str()?;
    (!name.is_empty() && !subject.name().is_empty())
        .then(|| Subject::within(subject.context(), name))
}

/// Refuses a subject that is an [alias].
pub(super) fn check_no_alias(state: &State, subject: &Subject) -> Result<(), ApiError> {
    if alias(state, subject).is_some() {
        check_understood(state, subject)
    } else {
        Ok(())
    }
}

pub(super) fn get(state: &State, request: &ApiRequest, scope: &Subject) -> Decided {
    let inherits = scope.as_str().is_empty() || request.flag("defaultToGlobal")?;
    if state.config(scope).is_none() && !inherits {
        let message =
            format!("Subject '{scope}' does not have subject-level compatibility configured");
        return Err(Code::NoSubjectConfig.because(message));
    }

    let scopes = scope.scopes();
    let sources = scopes[..if inherits { scopes.len() } else { 1 }]
        .iter()
        .rev()
        .filter_map(|it| state.config(it));
    let mut settings = Map::from_iter([(LEVEL.to_owned(), json!(level(state, scope)?.name))]);
    sources.for_each(|source| settings.extend(source.clone()));

    Ok(Value::from(settings).into())
}

pub(super) fn put(state: &State, request: &ApiRequest, scope: &Subject) -> Decided {
    scope.check()?;

    let wanted: Map<String, Value> = request.body()?;
    if let Some(name) = first_unsupported(&wanted) {
        return Err(ApiError::unsupported(&format!("the setting {name}")));
    }

    let is_known = |name: &str| {
        ["compatibility", LEVEL, NORMALIZE].contains(&name) || UNSUPPORTED.contains(&name)
    };
    if let Some((name, _)) = wanted
        .iter()
        .find(|(name, value)| !is_known(name) && !is_empty(value))
    {
        return Err(ApiError::unsupported(&format!("the setting {name:.50}")));
    }

    let given = |name: &str| wanted.get(name).filter(|value| !value.is_null());
    let mut settings = state.config(scope).cloned().unwrap_or_default();
    let mut answer = Map::new();

    if let Some(value) = given("compatibility").or_else(|| given(LEVEL)) {
        let level = Level::named(value.as_str().unwrap_or(&value.to_string()))?;
        settings.insert(LEVEL.to_owned(), json!(level.name));
        answer.insert("compatibility".to_owned(), json!(level.name));
    }

    if let Some(value) = given(NORMALIZE) {
        let invalid = || Code::Unsupported.because("The setting normalize must be true or false.");
        let is_set = lenient::boolean(value).ok_or_else(invalid)?;
        settings.insert(NORMALIZE.to_owned(), json!(is_set));
        answer.insert(NORMALIZE.to_owned(), json!(is_set));
    }

    if answer.is_empty() {
        return Err(Code::InvalidCompatibility
            .because("The body sets neither compatibility nor normalize."));
    }
    if state.config(scope) == Some(&settings) {
        return Ok(Value::from(answer).into());
    }

    modes::check_writable(state, scope)?;
    Ok(Decision::changing(
        answer.into(),
        right(scope),
        vec![Key::Config(scope.clone()).with(&value_of(scope, settings))],
    ))
}

pub(super) fn delete(state: &State, scope: &Subject) -> Decided {
    let level = json!(level(state, scope)?.name);
    let Some(settings) = state.config(scope) else {
        return if scope.as_str().is_empty() {
            Ok(json!({LEVEL: level}).into())
        } else {
            Err(no_subject(scope))
        };
    };

    modes::check_writable(state, scope)?;

    let mut answer = Value::from(settings.clone());
    answer[LEVEL] = level;
    Ok(Decision::changing(
        answer,
        right(scope),
        state.tombstones(&Key::Config(scope.clone())),
    ))
}

/// The value of a record with these members of a scope.
pub(super) fn value_of(scope: &Subject, mut members: Map<String, Value>) -> Value {
    if !scope.as_str().is_empty() {
        members.insert("subject".to_owned(), json!(scope.as_str()));
    }

    members.into()
}

fn right(scope: &Subject) -> Right {
    if scope.name().is_empty() {
        Right::Cluster
    } else {
        Right::Topic(Operation::AlterConfigs, scope.topic())
    }
}
