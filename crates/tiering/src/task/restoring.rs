//! Lets an elected replica that may be behind the bucket continue after the records there.

use dohle_log::LogState;
use dohle_model::LeaderEpoch;
use tokio::time::{Instant, timeout_at};

use super::ReplicaTask;
use crate::error::TieringError;
use crate::manifest::{LocalLog, Manifest};

/// Since when a replica has been waiting for the bucket before it leads.
pub(super) struct Wait {
    epoch: LeaderEpoch,
    since: Instant,
}

impl ReplicaTask {
    /// Makes one attempt, and begins to lead if that has succeeded or the operator's time limit has passed.
    pub(super) async fn restore(&self, epoch: LeaderEpoch, wait: &mut Option<Wait>) -> Result<(), TieringError> {
        wait.take_if(|wait| wait.epoch != epoch);
        let since = wait.get_or_insert(Wait { epoch, since: Instant::now() }).since;
        // Even a limit of 0 leaves a working bucket the time to answer.
        let deadline = self.replica.services.config().election_wait.and_then(|limit| since.checked_add(limit));
        let state = match deadline.filter(|deadline| *deadline <= Instant::now()) {
            None => self.continuation(epoch).await?,
            Some(_) => self.last_attempt(epoch).await,
        };
        self.on_disk(move |partition| partition.finish_restoring(epoch, state.as_ref())).await
    }

    async fn last_attempt(&self, epoch: LeaderEpoch) -> Option<LogState> {
        let deadline = Instant::now() + super::RESTORING_PAUSE_MAX;
        if let Ok(Ok(state)) = timeout_at(deadline, self.continuation(epoch)).await {
            return state;
        }
        tracing::warn!(
            topic_partition = %self.partition.topic_partition(),
            "leading without an answer from the bucket, as remote.log.election.wait.ms permits; any later remote records \
             will be set aside"
        );
        None
    }

    /// Where the log continues, unless that is at its own end.
    async fn continuation(&self, epoch: LeaderEpoch) -> Result<Option<LogState>, TieringError> {
        let reader = self.partition.reader();
        let is_empty = reader.is_unconfirmed();
        // A rehearsal has gone its own way, and so has a cluster that was taken over.
        if !is_empty && self.replica.services.only_reads() {
            return Ok(None);
        }
        match self.remote_end(epoch, is_empty).await {
            // Waiting would not help, and a leader never replaces such a manifest.
            Err(error) if !is_empty && (error.is_damage() || matches!(error, TieringError::LaterLeader(_))) => {
                self.replica.warn(&error, "cannot continue after the remote records");
                Ok(None)
            }
            state => Ok(state?.filter(|state| state.offset > reader.log_end_offset())),
        }
    }

    async fn remote_end(&self, epoch: LeaderEpoch, is_empty: bool) -> Result<Option<LogState>, TieringError> {
        let remote = self.replica.remote()?;
        let _permit = self.replica.services.manifests.acquire().await;
        let manifest = match remote.manifest().await? {
            Some((manifest, _)) => manifest,
            None if remote.stored_segments().await?.is_empty() => {
                // In another bucket than that of a restored cluster, every partition would seem empty.
                remote.store.owner().await?;
                Manifest::default()
            }
            // A new manifest would turn the last copy of the records into garbage.
            None => return Err(TieringError::Missing(remote.manifest_key())),
        };
        if manifest.leader_epoch > epoch {
            return Err(TieringError::LaterLeader(manifest.leader_epoch));
        }
        let log = LocalLog::of(self.partition.reader());
        if !is_empty && !manifest.continues(&log) {
            return Ok(None);
        }
        let (mut state, damage) = remote.restorable_state(&manifest).await?;
        if let Some(error) = damage {
            tracing::error!(
                topic_partition = %self.partition.topic_partition(),
                %error,
                first_offset = state.offset.0,
                "a log cannot continue after the last remote segments, which will be set aside"
            );
        }
        state.log_start_offset = state.log_start_offset.max(log.start);
        Ok(Some(state))
    }
}
