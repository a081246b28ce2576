//! DescribeStrayPartitions (API key 10016, ours): tells `dohle recover` which partitions this broker has that the
//! metadata of a rebuilt quorum does not place here.

use std::sync::Arc;

use dohle_metadata::founding::Founding;
use dohle_protocol::ErrorCode;
use dohle_protocol::messages::describe_stray_partitions_response::StrayPartition;
use dohle_protocol::messages::{DescribeStrayPartitionsRequest, DescribeStrayPartitionsResponse};
use dohle_security::Operation;

use super::{Answer, RequestContext};
use crate::authorization::access::Access;
use crate::authorization::api::{Api, Authorization};

/// DescribeStrayPartitions needs the permission that DescribeLogDirs needs, which shows the names of all topics, too.
impl Api for DescribeStrayPartitionsRequest {
    fn authorize(
        &mut self,
        access: &Access,
        _: i16,
    ) -> Authorization<DescribeStrayPartitionsResponse> {
        Authorization::all_or_nothing(access.cluster(Operation::Describe), || {
            DescribeStrayPartitionsResponse {
                error_code: ErrorCode::ClusterAuthorizationFailed.code(),
                ..Default::default()
            }
        })
    }
}

pub(crate) async fn handle(
    context: &RequestContext<'_>,
    _: DescribeStrayPartitionsRequest,
) -> Answer<DescribeStrayPartitionsResponse> {
    let Some(rebuild) = context.image.founding().and_then(Founding::rebuild) else {
        return Answer::Now(DescribeStrayPartitionsResponse {
            error_code: ErrorCode::InvalidRequest.code(),
            error_message: Some(
                "The metadata quorum of this cluster has not been rebuilt.".to_owned(),
            ),
            ..Default::default()
        });
    };

    let replicas = Arc::clone(&context.broker.replicas);
    Answer::Later(Box::pin(async move {
        // Even the folder of an existing partition may be its only copy: stale metadata does not know of a move.
        let strays = replicas.stray_partitions(rebuild).await;
        let partitions = strays.into_iter().map(|stray| StrayPartition {
            topic_name: stray.partition.topic.to_string(),
            topic_id: stray.metadata.topic_id.0,
            partition_index: stray.partition.partition.0,
            size_bytes: i64::try_from(stray.size_bytes).unwrap_or(i64::MAX),
        });

        DescribeStrayPartitionsResponse {
            partitions: partitions.collect(),
            ..Default::default()
        }
    }))
}
