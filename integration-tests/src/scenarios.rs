//! The list of scenarios that every client family plays: `scenarios.yaml`.

use std::collections::BTreeMap;

use anyhow::{Context, Result};
use serde::Deserialize;

/// A scenario.
#[derive(Debug, Clone, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Scenario {
    /// The scenario's name for drivers and in tests.
    pub id: String,
    /// What it tests, in one sentence.
    pub about: String,
    /// The families that cannot play it, with reasons.
    #[serde(default)]
    pub not_for: BTreeMap<String, String>,
    /// The families that cannot play all of it: what they leave out, with reasons.
    #[serde(default)]
    pub leaves_out: BTreeMap<String, BTreeMap<String, String>>,
}

/// All scenarios, in the order of the file.
///
/// # Errors
/// The file is malformed.
pub fn scenarios() -> Result<Vec<Scenario>> {
    serde_yaml::from_str(include_str!("../scenarios.yaml")).context("scenarios.yaml")
}
