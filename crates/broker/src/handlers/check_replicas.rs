//! CheckReplicas (API key 10029, ours): has this broker verify its replicas of a topic at once. DescribeDamage reports
//! when that is done, and what it has found.

use dohle_model::{Offset, PartitionIndex};
use dohle_protocol::ErrorCode;
use dohle_protocol::messages::{CheckReplicasRequest, CheckReplicasResponse};
use dohle_security::Operation;

use super::{Answer, RequestContext};
use crate::authorization::access::Access;
use crate::authorization::api::{Api, Authorization};

const ALL_PARTITIONS: i32 = -1;

impl Api for CheckReplicasRequest {
    fn authorize(&mut self, access: &Access, _: i16) -> Authorization<CheckReplicasResponse> {
        let refuse = || failure(ErrorCode::ClusterAuthorizationFailed);
        Authorization::all_or_nothing(access.cluster(Operation::Alter), refuse)
    }
}

pub(crate) async fn handle(
    context: &RequestContext<'_>,
    request: CheckReplicasRequest,
) -> Answer<CheckReplicasResponse> {
    let is_wanted =
        |index: PartitionIndex| [ALL_PARTITIONS, index.0].contains(&request.partition_index);
    let topic = context.image.topic(&request.topic_name);
    let Some(topic) = topic.filter(|topic| topic.partitions().any(|(index, _)| is_wanted(index)))
    else {
        return Answer::Now(failure(ErrorCode::UnknownTopicOrPartition));
    };

    let mut response = CheckReplicasResponse::default();
    let hosted = context.broker.replicas.topic_by_id(topic.id);
    for partition in hosted.iter().flat_map(|hosted| hosted.partitions()) {
        if is_wanted(partition.index()) && !partition.is_closed() {
            partition.request_check(Offset(0)..partition.reader().log_end_offset());
            response.partition_indexes.push(partition.index().0);
        }
    }

    Answer::Now(response)
}

fn failure(error: ErrorCode) -> CheckReplicasResponse {
    CheckReplicasResponse {
        error_code: error.code(),
        ..CheckReplicasResponse::default()
    }
}
