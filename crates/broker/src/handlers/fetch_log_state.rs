//! FetchLogState (API key 10018, ours): gives a follower of a tiered partition the epochs and producers before the
//! leader's local records. Kafka's followers read them from the bucket, and so cannot catch up during its outage.

use std::sync::Arc;
use std::time::Duration;

use dohle_log::LogState;
use dohle_model::{LeaderEpoch, Offset, PartitionIndex, TopicId};
use dohle_protocol::ErrorCode;
use dohle_protocol::messages::fetch_log_state_response::EpochEntry;
use dohle_protocol::messages::{FetchLogStateRequest, FetchLogStateResponse};
use dohle_replication::Fetcher;
use dohle_security::Operation;

use super::{Answer, RequestContext};
use crate::authorization::access::Access;
use crate::authorization::api::{Api, Authorization};

/// How long a request waits for a stalled disk. The follower fetches none of its other partitions meanwhile.
const DISK_PATIENCE: Duration = Duration::from_secs(1);

impl Api for FetchLogStateRequest {
    fn authorize(&mut self, access: &Access, _: i16) -> Authorization<FetchLogStateResponse> {
        let refuse = || failure(ErrorCode::ClusterAuthorizationFailed);
        Authorization::all_or_nothing(access.cluster(Operation::ClusterAction), refuse)
    }
}

pub(crate) async fn handle(
    context: &RequestContext<'_>,
    request: FetchLogStateRequest,
) -> Answer<FetchLogStateResponse> {
    let partition = match context.partition_by_id(
        TopicId(request.topic_id),
        PartitionIndex(request.partition_index),
    ) {
        Ok(partition) => partition,
        Err(error) => return Answer::Now(failure(error)),
    };

    let remote_logs = context.broker.remote_logs.clone();
    Answer::Later(Box::pin(async move {
        let skipped = match &remote_logs {
            Some(remote_logs) if request.skips_uploaded => remote_logs.uploaded_end(&partition),
            _ => None,
        };

        let leader = Arc::clone(&partition);
        let epoch = LeaderEpoch(request.current_leader_epoch);
        let read = move || {
            leader
                .state_for_follower(epoch, skipped.unwrap_or(Offset(0)))
                .map_err(|it| it.error_code())
        };
        let state = partition
            .directory()
            .read_for(Fetcher::Follower, Some(DISK_PATIENCE), read)
            .await;
        let state = state.unwrap_or(Err(ErrorCode::KafkaStorageError));

        if let Some(remote_logs) = remote_logs {
            remote_logs.count_state_for_follower(&partition, &state);
        }

        state.map_or_else(failure, success)
    }))
}

fn success(state: LogState) -> FetchLogStateResponse {
    let epochs = state.epochs.iter().map(|(epoch, start)| EpochEntry {
        leader_epoch: epoch.0,
        start_offset: start.0,
    });

    FetchLogStateResponse {
        error_code: ErrorCode::None.code(),
        log_start_offset: state.log_start_offset.0,
        offset: state.offset.0,
        epochs: epochs.collect(),
        producer_snapshot: state.producer_snapshot,
    }
}

fn failure(error: ErrorCode) -> FetchLogStateResponse {
    FetchLogStateResponse {
        error_code: error.code(),
        ..FetchLogStateResponse::default()
    }
}
