//! The findings of a check, whose steps run side by side.

use std::cmp::Reverse;
use std::collections::BTreeSet;
use std::time::Duration;

use dohle_network::shortened;
use dohle_protocol::messages::check_mirror_response::CheckFinding;
use dohle_protocol::mirrors::MirrorSeverity;
use parking_lot::Mutex;
use tokio::time::{Instant, timeout_at};

use crate::SourceError;

const FINDINGS_MAX: usize = 200;
/// The number of topics, groups or users that a finding names. It counts the others.
const NAMES_MAX: usize = 20;

/// Why a step could not be completed, as the end of a sentence.
pub(super) type StepError = Box<dyn std::error::Error + Send + Sync>;

pub(super) fn require_success(code: i16) -> Result<(), StepError> {
    Ok(SourceError::check(code)?)
}

pub(super) struct Report {
    deadline: Instant,
    findings: Mutex<BTreeSet<(Reverse<MirrorSeverity>, String)>>,
}

impl Report {
    pub(super) fn new(timeout: Duration) -> Self {
        Self {
            deadline: Instant::now() + timeout,
            findings: Mutex::default(),
        }
    }

    pub(super) fn time_left(&self) -> Duration {
        self.deadline.saturating_duration_since(Instant::now())
    }

    pub(super) fn add(&self, severity: MirrorSeverity, message: impl AsRef<str>) {
        self.findings.lock().insert((
            Reverse(severity),
            message.as_ref().replace(char::is_control, " "),
        ));
    }

    /// Adds one finding about all of the names, if there are any.
    pub(super) fn add_list(
        &self,
        severity: MirrorSeverity,
        subject: &str,
        names: &[impl AsRef<str>],
        remedy: &str,
    ) {
        let shown: Vec<_> = names
            .iter()
            .take(NAMES_MAX)
            .map(|name| shortened(name.as_ref()))
            .collect();

        let more = if names.len() > NAMES_MAX {
            format!(" and {} more", names.len() - NAMES_MAX)
        } else {
            String::new()
        };

        if !names.is_empty() {
            self.add(
                severity,
                format!("{subject}: {}{more}. {remedy}", shown.join(", ")),
            );
        }
    }

    /// Runs a step until the deadline. If it fails, a finding says that the check cannot do `what`.
    pub(super) async fn step<T>(
        &self,
        severity: MirrorSeverity,
        what: &str,
        step: impl Future<Output = Result<T, StepError>>,
    ) -> Option<T> {
        let reason = match timeout_at(self.deadline, step).await {
            Ok(Ok(outcome)) => return Some(outcome),
            Ok(Err(error)) => error.to_string(),
            Err(_) => {
                "the source has not answered within request.timeout.ms of the tool".to_owned()
            }
        };

        self.add(
            severity,
            format!("Cannot {what}: {}.", reason.trim_end_matches('.')),
        );

        None
    }

    /// Returns the findings, the worst first.
    pub(super) fn into_findings(self) -> Vec<CheckFinding> {
        let all = self.findings.into_inner().into_iter();
        let mut findings: Vec<_> = all
            .map(|(it, message)| CheckFinding {
                severity: it.0.code(),
                message,
            })
            .collect();

        let omitted = findings.len().saturating_sub(FINDINGS_MAX);
        if omitted > 1 {
            findings.truncate(FINDINGS_MAX + 1);
            findings[FINDINGS_MAX].message = format!("{omitted} more findings are left out.");
        }

        findings
    }
}
