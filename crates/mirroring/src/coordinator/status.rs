//! What the coordinator has to report about a mirror.

use std::collections::BTreeMap;

use dohle_model::TopicId;
use dohle_protocol::messages::describe_mirrors_response::{DescribedFinding, DescribedMirror};
use dohle_protocol::mirrors::MirrorSeverity;
use tokio::time::Instant;

use crate::local_mirror::age_ms;

/// The number of findings that each activity shows. It counts the others.
const FINDINGS_MAX: usize = 100;

/// An activity that replaces its findings as a whole.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Activity {
    Stopping,
    WatchingAfterStop,
    CopyingMetadata,
    AwaitingRecords,
    CopyingOffsets,
}

#[derive(Debug)]
pub(crate) struct Status {
    /// When this broker became the coordinator, or something was resumed.
    pub(crate) copying_since: Instant,
    /// When the reading of the last complete copy began.
    pub(super) offsets_read_at: Option<Instant>,
    pub(super) metadata_read_at: Option<Instant>,
    pub(super) copied_groups: usize,
    pub(super) source_problem: Option<String>,
    pub(crate) uncopied_records: BTreeMap<TopicId, i64>,
    findings: BTreeMap<Activity, Vec<DescribedFinding>>,
}

impl Status {
    pub(crate) fn new() -> Self {
        Self {
            copying_since: Instant::now(),
            offsets_read_at: None,
            metadata_read_at: None,
            copied_groups: 0,
            source_problem: None,
            uncopied_records: BTreeMap::new(),
            findings: BTreeMap::new(),
        }
    }

    pub(super) fn report(&mut self, activity: Activity, mut findings: Vec<DescribedFinding>) {
        findings.sort_by_key(|finding| -finding.severity);

        if findings.len() > FINDINGS_MAX {
            let omitted = findings.split_off(FINDINGS_MAX).len();
            findings.push(finding(
                MirrorSeverity::Note,
                format!("Further findings are not shown: {omitted}."),
            ));
        }

        self.findings.insert(activity, findings);
    }

    /// Fills in the coordinator's part of a description. A mirror that is not copying has no problems with its source.
    pub(crate) fn describe(&self, mirror: &mut DescribedMirror, is_copying: bool) {
        mirror.is_coordinator = true;
        mirror.coordinating_ms = age_ms(Some(self.copying_since));
        mirror.offsets_age_ms = age_ms(self.offsets_read_at);
        mirror.metadata_age_ms = age_ms(self.metadata_read_at);
        mirror.copied_groups = i32::try_from(self.copied_groups).unwrap_or(i32::MAX);
        mirror.source_problem = if is_copying {
            self.source_problem.clone()
        } else {
            None
        };

        let current = self.findings.iter().filter(|(activity, _)| {
            is_copying || matches!(activity, Activity::Stopping | Activity::WatchingAfterStop)
        });
        mirror.findings = current
            .flat_map(|(_, findings)| findings)
            .cloned()
            .collect();
    }
}

pub(super) fn finding(severity: MirrorSeverity, message: String) -> DescribedFinding {
    DescribedFinding {
        severity: severity.code(),
        topic: None,
        group: None,
        message,
    }
}

pub(super) fn warning(message: String) -> DescribedFinding {
    finding(MirrorSeverity::Warning, message)
}

/// A warning about a topic. Only principals that may describe the topic see it.
pub(super) fn topic_warning(topic: &str, message: String) -> DescribedFinding {
    DescribedFinding {
        topic: Some(topic.to_owned()),
        ..warning(message)
    }
}

/// A warning that begins with the group. Only principals that may describe the group see it.
pub(super) fn group_warning(id: &str, predicate: &str) -> DescribedFinding {
    let shown: String = id.escape_debug().take(255).collect();
    DescribedFinding {
        group: Some(id.to_owned()),
        ..warning(format!("The group {shown} {predicate}."))
    }
}
