//! AcceptLoss (API key 10030, ours): gives up damaged records that no replica can provide, so that readers skip
//! them.

use std::sync::Arc;

use dohle_model::{Offset, PartitionIndex};
use dohle_protocol::ErrorCode;
use dohle_protocol::messages::{AcceptLossRequest, AcceptLossResponse};
use dohle_seams::OffloadExt;
use dohle_security::Operation;

use super::{Answer, RequestContext};
use crate::authorization::access::Access;
use crate::authorization::api::{Api, Authorization};

impl Api for AcceptLossRequest {
    fn authorize(&mut self, access: &Access, _: i16) -> Authorization<AcceptLossResponse> {
        let refuse = || failure(ErrorCode::ClusterAuthorizationFailed);
        Authorization::all_or_nothing(access.cluster(Operation::Alter), refuse)
    }
}

pub(crate) async fn handle(
    context: &RequestContext<'_>,
    request: AcceptLossRequest,
) -> Answer<AcceptLossResponse> {
    let partition =
        match context.partition(&request.topic_name, PartitionIndex(request.partition_index)) {
            Ok(partition) if partition.is_closed() => {
                return Answer::Now(failure(ErrorCode::KafkaStorageError));
            }
            Ok(partition) => partition,
            Err(error) => return Answer::Now(failure(error)),
        };

    let directory = Arc::clone(partition.directory());
    let offsets = Offset(request.start_offset)..Offset(request.end_offset);
    let replicas = Arc::clone(&context.broker.replicas);
    let accept = move || match replicas.accept_loss(&partition, &offsets, request.ignores_absent) {
        Ok(()) => AcceptLossResponse::default(),
        Err(error) => AcceptLossResponse {
            error_code: error.error_code().code(),
            error_message: Some(error.to_string()),
        },
    };

    Answer::Later(Box::pin(async move {
        let response = directory
            .unless_failed(directory.pools().upkeep.run(accept))
            .await;
        response.unwrap_or_else(|| failure(ErrorCode::KafkaStorageError))
    }))
}

fn failure(error: ErrorCode) -> AcceptLossResponse {
    AcceptLossResponse {
        error_code: error.code(),
        ..AcceptLossResponse::default()
    }
}
