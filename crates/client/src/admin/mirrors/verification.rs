//! Compares a mirror with its source, as a consumer of both.
//!
//! The offsets of the source's groups and the ends of its partitions are read first. The comparison waits until the
//! mirror has come that far, and leaves later records out, so producers and consumers may go on.

mod batches;
mod groups;
mod keys;
mod logs;
mod ranges;

use std::cell::{Cell, RefCell};
use std::time::Duration;

use dohle_config::MirrorConfig;
use dohle_protocol::ErrorCode;
use tokio::time::Instant;

use super::MirrorDescription;
use crate::admin::{Admin, OffsetSpec};
use crate::errors::ClientError;

/// How often the comparison looks at what it waits for.
const POLL: Duration = Duration::from_millis(250);

/// What to compare.
pub struct VerificationScope<'a> {
    /// The mirror.
    pub mirror: &'a MirrorDescription,
    /// The mirror's settings, which say what it has to copy.
    pub config: &'a MirrorConfig,
    /// Whether a topic is to be compared.
    pub includes_topic: &'a dyn Fn(&str) -> bool,
    /// How long the mirror may take to catch up.
    pub timeout: Duration,
}

/// What a comparison is doing.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum VerificationStep {
    /// The comparison reads the offsets and ends of the source.
    #[default]
    Surveying,
    /// The comparison waits for this number of partitions to reach these ends.
    AwaitingRecords(usize),
    /// The comparison compares batches.
    Batches,
    /// The comparison compares the keys of compacted partitions, and this number of them is left.
    Keys(usize),
    /// The comparison waits for the offsets of this number of groups.
    AwaitingGroups(usize),
}

/// How far a comparison has come.
#[derive(Clone, Copy, Debug, Default)]
pub struct VerificationProgress {
    /// What the comparison is doing.
    pub step: VerificationStep,
    /// The number of partitions that both sides have.
    pub partitions: usize,
    /// The number of offsets that both sides have in these partitions.
    pub offsets: i64,
    /// How many of these offsets are compared.
    pub compared_offsets: i64,
    /// The size of the batches that are equal byte for byte.
    pub equal_bytes: u64,
    /// The number of batches that compaction has changed or removed on one side.
    pub compacted_batches: u64,
    /// The number of groups whose offsets were compared.
    pub groups: usize,
}

/// What an observation means for the result.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum ObservationKind {
    /// Something is left out, which the mirror need not have.
    Note,
    /// Something that the mirror should have could not be compared.
    Omission,
    /// The two sides differ.
    Difference,
}

/// Something that was not found equal.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Observation {
    /// What the observation means.
    pub kind: ObservationKind,
    /// What the observation is about: a partition, a topic or a group.
    pub subject: String,
    /// The observation in whole sentences, which may contain text from either cluster.
    pub text: String,
}

/// A comparison. Its progress and observations can be read while it runs, and after it has failed.
pub struct Verification<'a> {
    source: &'a Admin,
    destination: &'a Admin,
    scope: VerificationScope<'a>,
    progress: Cell<VerificationProgress>,
    observations: RefCell<Vec<Observation>>,
}

impl<'a> Verification<'a> {
    /// Prepares a comparison. It needs Read on the topics and Describe on the groups in both clusters, and
    /// DescribeConfigs on the topics at the destination.
    #[must_use]
    pub fn new(source: &'a Admin, destination: &'a Admin, scope: VerificationScope<'a>) -> Self {
        Self {
            source,
            destination,
            scope,
            progress: Cell::default(),
            observations: RefCell::default(),
        }
    }

    /// Runs the comparison. The two sides are equal if all observations are notes afterwards.
    ///
    /// # Errors
    /// If a cluster does not answer at all, and `INCONSISTENT_CLUSTER_ID` if the source is not that of the mirror.
    pub async fn run(&self) -> Result<(), ClientError> {
        let metadata = self
            .source
            .cluster()
            .operation("describeCluster")
            .metadata(Some(&[]))
            .await?;

        let found = metadata.cluster_id.unwrap_or_default();
        let expected = &self.scope.mirror.source_cluster_id;
        if found != *expected {
            let text = format!(
                "The address of the source leads to the cluster {found}, not to {expected}."
            );
            return Err(ClientError::refused(
                ErrorCode::InconsistentClusterId.code(),
                Some(&text),
            ));
        }

        let groups = self.survey_groups().await?;
        let deadline = Instant::now() + self.scope.timeout;
        let ends = self
            .source
            .list_offsets(&self.source_partitions().await?, OffsetSpec::Latest)
            .await?;
        let mirror = self.wait_for_records(&ends, deadline).await?;
        self.compare_logs(&mirror, &self.find_ranges(&mirror, &ends).await?)
            .await?;

        self.compare_groups(&mirror, groups, &ends, deadline).await
    }

    /// How far the comparison has come.
    #[must_use]
    pub fn progress(&self) -> VerificationProgress {
        self.progress.get()
    }

    /// The observations so far, with the differences last.
    #[must_use]
    pub fn observations(&self) -> Vec<Observation> {
        let mut observations = self.observations.borrow().clone();
        observations.sort();
        observations
    }

    fn advance(&self, change: impl FnOnce(&mut VerificationProgress)) {
        let mut progress = self.progress.get();
        change(&mut progress);
        self.progress.set(progress);
    }

    fn observe(&self, kind: ObservationKind, subject: &str, text: impl Into<String>) {
        self.observations.borrow_mut().push(Observation {
            kind,
            subject: subject.to_owned(),
            text: text.into(),
        });
    }

    fn observe_error(&self, subject: &str, error: &ClientError) {
        self.observe(
            ObservationKind::Omission,
            subject,
            format!("Reading has failed: {}", error.message()),
        );
    }
}

/// The name of one side in a sentence. Pairs have the source first.
const SIDES: [&str; 2] = ["the source", "the mirror"];
