//! What a test needs besides the broker, and how it behaves if that is missing.

use std::collections::BTreeMap;
use std::process::{Command, Stdio};
use std::sync::{Mutex, PoisonError};

use anyhow::{Result, bail};
use libtest_mimic::Completion;

use crate::process::{said, spawn};

/// A toolchain or broker that a test needs is missing.
#[derive(Debug, Clone, thiserror::Error)]
#[error("{0}")]
pub struct Missing(pub String);

/// Whether missing requirements are failures: if `CI` or `DOHLE_REQUIRE_ALL` is set to something other than `false` or
/// `0`.
#[must_use]
pub fn everything_is_required() -> bool {
    ["CI", "DOHLE_REQUIRE_ALL"]
        .iter()
        .filter_map(|name| std::env::var(name).ok())
        .any(|value| !matches!(value.as_str(), "" | "0" | "false"))
}

/// Ends a test that cannot run: marks it as ignored with the reason, or fails if everything is required.
///
/// # Errors
/// Everything is required.
pub fn skip(missing: &Missing) -> Result<Completion> {
    if everything_is_required() {
        bail!("required here, but missing: {missing}");
    }

    Ok(Completion::ignored_with(format!(
        "SKIPPED, missing: {missing}"
    )))
}

/// Checks that a program is installed and runs.
///
/// # Errors
/// It does not run. The message names the tests that need it.
pub fn program(name: &str, version_option: &str, needed_by: &str) -> Result<(), Missing> {
    let mut command = Command::new(name);
    command
        .arg(version_option)
        .stdin(Stdio::null())
        .stdout(Stdio::null())
        .stderr(Stdio::null());

    match spawn(&mut command).and_then(|mut child| child.wait()) {
        Ok(status) if status.success() => Ok(()),
        _ => Err(Missing(format!("{name}, needed by {needed_by}"))),
    }
}

/// What a program prints about its version. It is asked only once, because version managers such as pyenv make each
/// call slow.
///
/// # Errors
/// The program fails.
pub(crate) fn version(name: &'static str, version_option: &str) -> Result<String> {
    static KNOWN: Mutex<BTreeMap<&str, String>> = Mutex::new(BTreeMap::new());

    let mut known = KNOWN.lock().unwrap_or_else(PoisonError::into_inner);
    if let Some(version) = known.get(name) {
        return Ok(version.clone());
    }

    let version = said(name, &[version_option])?;
    known.insert(name, version.clone());
    Ok(version)
}
