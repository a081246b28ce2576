//! How a follower of a tiered partition skips the records that its leader no longer has locally.

use std::sync::Arc;
use std::sync::atomic::Ordering;

use dohle_log::LogState;
use dohle_model::{LeaderEpoch, Offset};
use dohle_protocol::ErrorCode;
use dohle_protocol::messages::FetchLogStateRequest;
use tokio::time::Instant;

use super::{FetcherTask, NextStep};
use crate::partition::Partition;
use crate::partition::following::Follower;
use crate::peers::PeerError;

impl FetcherTask {
    pub(super) async fn skip_remote_records(
        &self,
        partition: &Arc<Partition>,
        epoch: LeaderEpoch,
    ) -> Result<NextStep, PeerError> {
        if partition.awaits_bucket() {
            return Err(PeerError(
                "the partition has remote records, and this broker has not confirmed yet that it has the same bucket \
                 as the others"
                    .to_owned(),
            ));
        }

        let request = FetchLogStateRequest {
            topic_id: partition.topic_id().0,
            partition_index: partition.index().0,
            current_leader_epoch: epoch.0,
            skips_uploaded: self.skips_uploaded.load(Ordering::Relaxed)
                && partition.reader().size_bytes() == 0,
        };

        let deadline = Instant::now() + self.settings.request_timeout;
        let response = self
            .peers
            .fetch_log_state(self.leader, self.number, request, deadline)
            .await?;

        let state = LogState {
            log_start_offset: Offset(response.log_start_offset),
            offset: Offset(response.offset),
            epochs: response
                .epochs
                .iter()
                .map(|it| (LeaderEpoch(it.leader_epoch), Offset(it.start_offset)))
                .collect(),
            producer_snapshot: response.producer_snapshot,
        };
        if response.error_code != ErrorCode::None.code() || !state.is_valid() {
            let error = ErrorCode::from_code(response.error_code)
                .map_or("an unknown error", ErrorCode::name);
            return Err(PeerError(format!(
                "the leader does not report the state before its local records: {error}"
            )));
        }

        let follow =
            move |partition: &Partition| Follower::new(partition, epoch).continue_after(&state);
        Ok(self.change_in(&*partition.directory().pools().upkeep, partition, follow))
    }
}
