//! What a round has left out.

use std::cmp::Reverse;
use std::collections::BTreeSet;

use dohle_protocol::mirrors::MirrorSeverity;

const FINDINGS_MAX: usize = 200;
const MESSAGE_CHARACTERS_MAX: usize = 1000;

/// Something that an operator should know about a mirror.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct Finding {
    pub(crate) severity: MirrorSeverity,
    /// The topic that a reader of the message must be allowed to describe.
    pub(crate) topic: Option<String>,
    /// The group that a reader of the message must be allowed to describe.
    pub(crate) group: Option<String>,
    pub(crate) message: String,
}

/// The worst findings, each once.
#[derive(Default)]
pub(super) struct Findings {
    kept: BTreeSet<(Reverse<MirrorSeverity>, Finding)>,
    worst_omitted: Option<MirrorSeverity>,
}

impl Findings {
    pub(super) fn add(&mut self, severity: MirrorSeverity, message: impl Into<String>) {
        self.insert(Finding {
            severity,
            topic: None,
            group: None,
            message: message.into(),
        });
    }

    pub(super) fn add_for_topic(&mut self, severity: MirrorSeverity, topic: &str, message: String) {
        self.insert(Finding {
            severity,
            topic: Some(topic.to_owned()),
            group: None,
            message,
        });
    }

    pub(super) fn insert(&mut self, finding: Finding) {
        // Messages quote the source.
        let characters = finding.message.chars().take(MESSAGE_CHARACTERS_MAX);
        let message = characters
            .map(|it| if it.is_control() { ' ' } else { it })
            .collect();
        self.kept
            .insert((Reverse(finding.severity), Finding { message, ..finding }));

        if self.kept.len() > FINDINGS_MAX {
            self.worst_omitted = self
                .worst_omitted
                .max(self.kept.pop_last().map(|(_, omitted)| omitted.severity));
        }
    }

    pub(super) fn into_vec(self) -> Vec<Finding> {
        let message = format!(
            "Only the first {FINDINGS_MAX} findings about topics, settings and ACLs are listed."
        );
        let rest = self.worst_omitted.map(|severity| Finding {
            severity,
            topic: None,
            group: None,
            message,
        });

        self.kept
            .into_iter()
            .map(|(_, finding)| finding)
            .chain(rest)
            .collect()
    }
}
