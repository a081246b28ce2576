//! The coordinator of a mirror. Its activities run side by side, so that none waits for what only another one needs.

mod changes;
pub(crate) mod cut_over;
mod deletions;
mod ends;
pub(crate) mod groups;
mod obstacles;
mod offsets;
mod own_offsets;
mod progress;
mod snapshot;
pub(crate) mod status;
pub(crate) mod stops;
#[cfg(test)]
mod tests;
mod watching;

use std::sync::Arc;
use std::time::Duration;

use arc_swap::ArcSwapOption;
use dohle_protocol::messages::describe_mirrors_response::DescribedFinding;
use dohle_protocol::mirrors::MirrorSeverity;
use dohle_seams::Backoff;
use futures_util::future::join4;
use parking_lot::Mutex;
use tokio::sync::Notify;
use tokio::time::{Instant, timeout};

use self::changes::SourceChanges;
use self::ends::{EndKind, SourceEnds};
use self::groups::{GroupReader, KnownGroups, SourceGroups};
use self::offsets::CommitHistory;
use self::status::{Activity, warning};
use crate::local_mirror::{LocalBroker, LocalMirror};
use crate::metadata_sync::{Finding, SyncError, SyncTarget, sync_metadata};
use crate::{SourceCluster, SourceError};

/// How often the brokers of this cluster are asked while something waits for them.
const POLL_INTERVAL: Duration = Duration::from_millis(250);
/// The longest time until a round that has failed is repeated.
const RETRY_INTERVAL: Duration = Duration::from_secs(5);
const TOPICS_PER_UPDATE_MAX: usize = 1000;

/// The activities that need the source. They are replaced together with it when the settings change.
pub(crate) struct Coordinator {
    local: Arc<LocalMirror>,
    source: Arc<SourceCluster>,
    /// The high watermarks that were read last, by any activity.
    newest_ends: ArcSwapOption<SourceEnds>,
    known_groups: Arc<Mutex<KnownGroups>>,
    changes: Arc<Mutex<SourceChanges>>,
    /// What earlier commits of offsets have done. It is locked during a commit.
    history: Arc<tokio::sync::Mutex<CommitHistory>>,
    /// A lock that is held while the metadata is copied.
    metadata_round: tokio::sync::Mutex<()>,
    new_partitions: Notify,
}

impl Coordinator {
    /// Creates a coordinator. It knows the groups of its `predecessor` on this broker, to notice their deletion.
    pub(crate) fn new(
        local: Arc<LocalMirror>,
        source: Arc<SourceCluster>,
        predecessor: Option<&Self>,
    ) -> Arc<Self> {
        let inherit = |it: &Self| {
            (
                Arc::clone(&it.known_groups),
                Arc::clone(&it.changes),
                Arc::clone(&it.history),
            )
        };

        let (known_groups, changes, history) = predecessor.map(inherit).unwrap_or_default();

        Arc::new(Self {
            local,
            source,
            newest_ends: ArcSwapOption::default(),
            known_groups,
            changes,
            history,
            metadata_round: tokio::sync::Mutex::default(),
            new_partitions: Notify::new(),
        })
    }

    pub(crate) async fn run(self: Arc<Self>) {
        join4(
            self.copy_metadata(),
            self.copy_offsets(),
            self.watch_ends(),
            self.note_caught_up_topics(),
        )
        .await;
    }

    async fn until_copying(&self) {
        self.local
            .broker
            .image_with(|image| self.local.is_copying(image))
            .await;
    }

    async fn copy_metadata(&self) {
        let interval = self.source.config().metadata_refresh_interval;
        let mut backoff = Backoff::new(2 * POLL_INTERVAL, interval);
        loop {
            self.until_copying().await;

            let is_error =
                |finding: &DescribedFinding| finding.severity == MirrorSeverity::Error.code();
            let delay = match self.copy_metadata_once().await {
                Ok(findings) if !findings.iter().any(is_error) => {
                    backoff.reset();
                    interval
                }
                // An error in a finding often lasts, and a round that finds it has read all settings and ACLs.
                Ok(_) => backoff.next_delay(),
                Err(_) => backoff.next_delay().min(RETRY_INTERVAL),
            };

            let _ = timeout(delay, self.new_partitions.notified()).await;
        }
    }

    /// Runs one round of copying the metadata, and returns what was left out.
    async fn copy_metadata_once(&self) -> Result<Vec<DescribedFinding>, SyncError> {
        let _round = self.metadata_round.lock().await;

        let LocalBroker {
            cluster_id,
            effective,
            image,
            destination,
            ..
        } = &*self.local.broker;

        let config = effective.load_full();
        let image = image.load_full();
        let started_at = Instant::now();
        let target = SyncTarget {
            name: &self.local.name,
            cluster_id,
            config: &config,
            image: &image,
        };

        let outcome = Box::pin(sync_metadata(&self.source, &**destination, target)).await;

        let describe = |Finding {
                            severity,
                            topic,
                            group,
                            message,
                        }| DescribedFinding {
            severity: severity.code(),
            topic,
            group,
            message,
        };

        let mut status = self.local.status.lock();
        match outcome {
            Ok(report) => {
                let findings: Vec<_> = report.findings.into_iter().map(describe).collect();
                status.metadata_read_at = Some(started_at);
                status.report(Activity::CopyingMetadata, findings.clone());
                Ok(findings)
            }
            Err(error) => {
                status.report(Activity::CopyingMetadata, vec![warning(error.as_finding())]);
                Err(error)
            }
        }
    }

    async fn read_groups(&self, is_for_cut_over: bool) -> Result<SourceGroups, SourceError> {
        let reader = GroupReader {
            source: &self.source,
            is_for_cut_over,
        };
        let known = self.known_groups.lock().clone();
        let read_at_ms = self.local.broker.environment.clock.now_ms();

        let mut read = Box::pin(reader.read(known))
            .await
            .inspect_err(|error| self.note_source_problem(Some(error)))?;
        self.changes.lock().note(&mut read, read_at_ms);

        if read.gaps.is_empty() {
            *self.known_groups.lock() = read
                .groups
                .iter()
                .map(|(id, it)| (id.clone(), it.is_share_group))
                .collect();
        }

        Ok(read)
    }

    async fn read_ends(&self, kind: EndKind) -> Result<SourceEnds, SourceError> {
        let read = Box::pin(SourceEnds::read(&self.local, &self.source, kind)).await;
        self.note_source_problem(read.as_ref().err());

        let ends = read?;
        let earlier = self.newest_ends.load_full();
        let known = earlier.as_ref().map(|it| it.incomplete_topics());
        if !ends
            .incomplete_topics()
            .is_subset(&known.unwrap_or_default())
        {
            self.new_partitions.notify_one();
        }

        if matches!(kind, EndKind::HighWatermark)
            && earlier.is_none_or(|it| it.started_at <= ends.started_at)
        {
            self.count_uncopied_records(&ends);
            self.newest_ends.store(Some(Arc::new(ends.clone())));
        }

        Ok(ends)
    }

    /// Logs only the beginning and the end of an outage, and nothing after a stop, when the source may well be gone.
    fn note_source_problem(&self, error: Option<&SourceError>) {
        let earlier = std::mem::replace(
            &mut self.local.status.lock().source_problem,
            error.map(ToString::to_string),
        );
        if earlier.is_some() != error.is_some()
            && self.local.is_copying(&self.local.broker.image.load())
        {
            match error {
                Some(error) => {
                    tracing::warn!(mirror = self.local.name, %error, "the source of a mirror does not answer")
                }
                None => tracing::info!(
                    mirror = self.local.name,
                    "the source of a mirror answers again"
                ),
            }
        }
    }
}
