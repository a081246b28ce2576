//! DescribeTopicRules (API key 10033, ours): tells `dohle status` and the console which topics break a rule, and which
//! nodes would not enforce one.

use std::sync::Arc;

use dohle_config::{ServerConfig, Violation};
use dohle_controller::{RuleEnforcement, standing_violation};
use dohle_metadata::Image;
use dohle_protocol::ErrorCode;
use dohle_protocol::messages::{DescribeTopicRulesRequest, DescribeTopicRulesResponse};
use dohle_seams::OffloadExt;
use dohle_security::Operation;

use super::{Answer, RequestContext};
use crate::authorization::access::Access;
use crate::authorization::api::{Api, Authorization};

/// DescribeTopicRules needs the permission that DescribeLogDirs needs, which shows the names of all topics, too.
impl Api for DescribeTopicRulesRequest {
    fn authorize(&mut self, access: &Access, _: i16) -> Authorization<DescribeTopicRulesResponse> {
        Authorization::all_or_nothing(access.cluster(Operation::Describe), || {
            DescribeTopicRulesResponse {
                error_code: ErrorCode::ClusterAuthorizationFailed.code(),
                ..Default::default()
            }
        })
    }
}

/// Looks at the controllers in `voter_ids`, or at all registered ones if that is empty.
pub(crate) async fn handle(
    context: &RequestContext<'_>,
    request: DescribeTopicRulesRequest,
) -> Answer<DescribeTopicRulesResponse> {
    let config = context.broker.effective.load_full();
    let enforcement = RuleEnforcement::of(&context.image, &request.voter_ids);
    if config.topic_rules.is_empty() && !enforcement.has_static_rules() {
        return Answer::Now(DescribeTopicRulesResponse::default());
    }

    // It looks at every partition.
    let image = Arc::clone(&context.image);
    let offload = Arc::clone(&context.broker.environment.offload);
    Answer::Later(Box::pin(async move {
        offload
            .run(move || describe(&config, &image, &enforcement))
            .await
    }))
}

fn describe(
    config: &ServerConfig,
    image: &Image,
    enforcement: &RuleEnforcement,
) -> DescribeTopicRulesResponse {
    let mut response = DescribeTopicRulesResponse {
        nodes_without_support: enforcement.nodes_without_support().collect(),
        nodes_with_other_rules: enforcement.nodes_with_other_rules(),
        mistakes: config
            .topic_rules
            .mistakes()
            .iter()
            .map(ToString::to_string)
            .collect(),
        ..Default::default()
    };

    for topic in image.topics() {
        let Some(Violation { found, demand }) = standing_violation(config, image, topic) else {
            continue;
        };

        if response.violating_topics.is_empty() {
            response.first_violation = format!("{} has {found}, but {demand}", topic.name);
        }

        response.violating_topics.push(topic.name.to_string());
    }

    response
}
