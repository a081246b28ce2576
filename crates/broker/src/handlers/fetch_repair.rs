//! FetchRepair (API key 10026, ours): gives a damaged replica verified records. Unlike Fetch, it is answered by
//! followers, too, and says where this replica has damage of its own.

use std::sync::Arc;

use dohle_model::{Offset, PartitionIndex, TopicId};
use dohle_protocol::ErrorCode;
use dohle_protocol::messages::{FetchRepairRequest, FetchRepairResponse};
use dohle_replication::{Fetcher, records_for_repair};
use dohle_security::Operation;

use super::{Answer, RequestContext};
use crate::authorization::access::Access;
use crate::authorization::api::{Api, Authorization};

impl Api for FetchRepairRequest {
    fn authorize(&mut self, access: &Access, _: i16) -> Authorization<FetchRepairResponse> {
        let refuse = || failure(ErrorCode::ClusterAuthorizationFailed);
        Authorization::all_or_nothing(access.cluster(Operation::ClusterAction), refuse)
    }
}

pub(crate) async fn handle(
    context: &RequestContext<'_>,
    request: FetchRepairRequest,
) -> Answer<FetchRepairResponse> {
    let offsets = Offset(request.start_offset)..Offset(request.end_offset);
    if offsets.start < Offset(0) || offsets.is_empty() {
        return Answer::Now(failure(ErrorCode::InvalidRequest));
    }

    let topic_id = TopicId(request.topic_id);
    let index = PartitionIndex(request.partition_index);
    let partition = match context.partition_by_id(topic_id, index) {
        Ok(partition) => partition,
        Err(error) => return Answer::Now(failure(error)),
    };

    Answer::Later(Box::pin(async move {
        let source = Arc::clone(&partition);
        let read = move || {
            records_for_repair(&source, &offsets)
                .unwrap_or_else(|error| failure(error.error_code()))
        };

        let response = partition
            .directory()
            .read_for(Fetcher::Consumer, None, read)
            .await;
        response.unwrap_or_else(|| failure(ErrorCode::KafkaStorageError))
    }))
}

fn failure(error: ErrorCode) -> FetchRepairResponse {
    FetchRepairResponse {
        error_code: error.code(),
        ..FetchRepairResponse::default()
    }
}
