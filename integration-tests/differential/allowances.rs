//! The allowed differences: values that each broker chooses itself, and known deviations with their reasons.

use std::cell::Cell;

use anyhow::{Context, Result};
use serde::Deserialize;

use crate::compare::Difference;

/// The list beside this file.
const LIST: &str = include_str!("allowances.yaml");

/// Where differences are expected.
#[derive(Debug, Clone, Deserialize)]
#[serde(deny_unknown_fields)]
struct Place {
    /// The API; any if missing.
    #[serde(default)]
    api: Option<String>,
    /// The end of the field's path. `[*]` matches any configuration name.
    field: String,
    /// A part of the case's name.
    #[serde(default)]
    case: Option<String>,
    /// Kafka's value; any if missing.
    #[serde(default)]
    kafka: Option<String>,
    /// Dohle's value; any if missing.
    #[serde(default)]
    dohle: Option<String>,
    /// Whether such a difference was found.
    #[serde(skip)]
    is_seen: Cell<bool>,
}

/// A reason why answers differ, and where.
#[derive(Debug, Clone, Deserialize)]
#[serde(deny_unknown_fields)]
struct Allowance {
    reason: String,
    places: Vec<Place>,
}

#[derive(Debug, Deserialize)]
#[serde(deny_unknown_fields)]
struct List {
    own: Vec<Allowance>,
    deviations: Vec<Allowance>,
    /// More deviations, of clients that are denied almost everything.
    denied: Vec<Allowance>,
}

/// The classification of a difference.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) enum Verdict {
    /// A value that each broker chooses itself.
    Own,
    /// A listed deviation, with its reason.
    Listed(String),
    /// A deviation that must be fixed or listed.
    Unlisted,
}

/// The list of allowed differences.
#[derive(Debug)]
pub(crate) struct Allowances(List);

impl Allowances {
    /// Reads the list. `is_denied` says whether the client is denied almost everything.
    ///
    /// # Errors
    /// It is malformed.
    pub(crate) fn read(is_denied: bool) -> Result<Self> {
        let mut list: List = serde_yaml::from_str(LIST).context("allowances.yaml")?;
        if is_denied {
            list.deviations.append(&mut list.denied);
        }

        Ok(Self(list))
    }

    /// Classifies a difference in an answer of `api`.
    pub(crate) fn judge(&self, api: &str, case: &str, difference: &Difference) -> Verdict {
        let unnamed = without_names(&difference.field);
        let is_at = |field: &str, end: &str| field == end || field.ends_with(&format!(".{end}"));
        let is_in = |place: &&Place| {
            place.api.as_deref().is_none_or(|own| own == api)
                && (is_at(&difference.field, &place.field) || is_at(&unnamed, &place.field))
                && place.case.as_deref().is_none_or(|part| case.contains(part))
                && place
                    .kafka
                    .as_deref()
                    .is_none_or(|value| value == difference.kafka)
                && place
                    .dohle
                    .as_deref()
                    .is_none_or(|value| value == difference.dohle)
        };

        let matches = |allowance: &&Allowance| {
            let place = allowance.places.iter().find(is_in);
            place.inspect(|place| place.is_seen.set(true)).is_some()
        };
        if self.0.own.iter().any(|allowance| matches(&allowance)) {
            return Verdict::Own;
        }

        match self.0.deviations.iter().find(matches) {
            Some(allowance) => Verdict::Listed(allowance.reason.clone()),
            None => Verdict::Unlisted,
        }
    }
}

impl Allowances {
    /// The listed deviations that were not found, and so are obsolete.
    pub(crate) fn unseen(&self) -> Vec<String> {
        let places = self
            .0
            .deviations
            .iter()
            .flat_map(|allowance| &allowance.places);
        let unseen = places.filter(|place| !place.is_seen.get());

        let case = |place: &Place| {
            place
                .case
                .as_ref()
                .map_or_else(String::new, |case| format!(" in {case}"))
        };

        unseen
            .map(|place| {
                format!(
                    "{} {}{}",
                    place.api.as_deref().unwrap_or("all"),
                    place.field,
                    case(place)
                )
            })
            .collect()
    }
}

/// The path with the name of a configuration replaced by `*`.
fn without_names(field: &str) -> String {
    match (field.find('['), field.rfind(']')) {
        (Some(start), Some(end)) if start < end => {
            format!("{}*{}", &field[..=start], &field[end..])
        }
        _ => field.to_owned(),
    }
}
