//! DescribeMirrors (API key 10022, ours): the mirrors and their topics, with the partitions that this broker leads.
//! Clients ask all brokers, and merge the responses.

use std::sync::Arc;

use dohle_protocol::ErrorCode;
use dohle_protocol::messages::{DescribeMirrorsRequest, DescribeMirrorsResponse};
use dohle_seams::OffloadExt;
use dohle_security::{Operation, ResourceType};

use super::{Answer, RequestContext};
use crate::authorization::access::Access;
use crate::authorization::api::{Api, Authorization};

impl Api for DescribeMirrorsRequest {
    fn authorize(&mut self, access: &Access, _: i16) -> Authorization<DescribeMirrorsResponse> {
        Authorization::all_or_nothing(access.cluster(Operation::Describe), || {
            DescribeMirrorsResponse {
                error_code: ErrorCode::ClusterAuthorizationFailed.code(),
                ..Default::default()
            }
        })
    }
}

pub(crate) async fn handle(
    context: &RequestContext<'_>,
    request: DescribeMirrorsRequest,
) -> Answer<DescribeMirrorsResponse> {
    let image = Arc::clone(&context.image);
    let access = context.access.clone();
    let mirrors = Arc::clone(&context.broker.mirrors);
    let offload = Arc::clone(&context.broker.environment.offload);

    // Reads the state of thousands of partitions.
    let describe = move || {
        let mut response =
            mirrors.describe(&image, request.names.as_deref(), request.include_partitions);

        if let Some(access) = access {
            restrict(&mut response, &access);
        }

        response
    };

    Answer::Later(Box::pin(async move { offload.run(describe).await }))
}

/// Removes what the client may not see.
fn restrict(response: &mut DescribeMirrorsResponse, access: &Access) {
    let sees_topic = |name: &String| access.permits(Operation::Describe, ResourceType::Topic, name);
    let sees_group = |id: &String| access.permits(Operation::Describe, ResourceType::Group, id);
    response.topics.retain(|topic| sees_topic(&topic.name));
    response.read_only_topics.retain(sees_topic);

    for mirror in &mut response.mirrors {
        mirror.moved_topics.retain(sees_topic);
        mirror.findings.retain(|finding| {
            finding.topic.iter().all(sees_topic) && finding.group.iter().all(sees_group)
        });

        if !access.permits_on_cluster(Operation::DescribeConfigs) {
            mirror.configs.clear();
        }
    }
}
