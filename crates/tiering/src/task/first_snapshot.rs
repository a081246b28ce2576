//! Gives a replica the producers at its first local segment, if it has lost their snapshot.

use dohle_log::LogState;
use dohle_model::Offset;

use super::ReplicaTask;
use crate::error::TieringError;
use crate::store::retrying;

impl ReplicaTask {
    /// Restores the producer snapshot at the first local segment from the bucket. This has to precede uploads and local
    /// retention, which would make wrong indexes permanent.
    pub(super) async fn restore_first_snapshot(&self) -> Result<(), TieringError> {
        let offset = self.partition.reader().first_base_offset();
        match self.state_at(offset).await {
            Ok(state) => {
                self.on_disk(move |it| it.restore_first_snapshot(&state))
                    .await
            }
            // The disk must not fill up for records that the bucket cannot provide in any case.
            Err(error) if error.is_damage() || error == TieringError::Outdated => {
                self.replica
                    .warn(&error, "cannot restore a lost producer snapshot");
                Ok(())
            }
            Err(error) => Err(error),
        }
    }

    /// Builds the state of the log at `offset` from an earlier snapshot and the batches after it. Replicas roll their
    /// segments at different offsets, so the bucket may have no snapshot there.
    async fn state_at(&self, offset: Offset) -> Result<LogState, TieringError> {
        let remote = self.replica.remote()?;
        let permit = self.replica.services.manifests.acquire().await;

        let (manifest, _) = remote
            .manifest()
            .await?
            .ok_or_else(|| TieringError::Missing(remote.manifest_key()))?;
        let last = offset.plus(-1);
        if !manifest.agrees_at(last, self.partition.reader().leader_epoch_at(last)) {
            return Err(TieringError::Outdated);
        }

        let (mut state, _) = remote.state_before(&manifest, offset).await?;
        let segments = manifest
            .segments_in(state.offset..offset)
            .map(|found| found.cloned());
        let segments: Result<Vec<_>, _> = segments.collect();
        drop((manifest, permit));

        let segments = segments.map_err(|gap| TieringError::Gap(gap.start, gap.end.plus(-1)))?;
        for segment in &segments {
            let end = segment.offsets.end.min(offset);
            let index = retrying(|| remote.index(segment)).await?;
            for chunk in index.chunks_in(state.offset..end) {
                let (batches, _memory) = self.download(segment, chunk).await?;
                state.advance(&batches, chunk.offsets.end.min(end));
            }
        }

        // The manifest may begin later.
        Ok(LogState { offset, ..state })
    }
}
