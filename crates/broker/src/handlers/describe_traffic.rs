//! DescribeTraffic (API key 10009, ours): tells the console the traffic of this broker in the last hour, and the rates
//! of its topics.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use dohle_protocol::ErrorCode;
use dohle_protocol::messages::describe_traffic_response::{TopicRate, TrafficSample};
use dohle_protocol::messages::{DescribeTrafficRequest, DescribeTrafficResponse};
use dohle_replication::ClientTraffic;
use dohle_seams::OffloadExt;
use dohle_security::{Operation, ResourceType};

use super::{Answer, RequestContext};
use crate::authorization::access::Access;
use crate::authorization::api::{Api, Authorization};
use crate::request::response::{count_field, milliseconds_field};

/// Rates cover at least this time, so that the first batch after a start does not look like a flood.
const WINDOW_MIN: Duration = Duration::from_secs(1);

/// The history includes all topics, and needs Describe on the cluster. Rates reveal no more than end offsets, and are
/// left out for topics that the client may not describe.
impl Api for DescribeTrafficRequest {
    fn authorize(&mut self, access: &Access, _: i16) -> Authorization<DescribeTrafficResponse> {
        if self.include_history && !access.cluster(Operation::Describe) {
            let error_code = ErrorCode::ClusterAuthorizationFailed.code();
            return Authorization::Denied(DescribeTrafficResponse {
                error_code,
                ..Default::default()
            });
        }

        let access = access.clone();
        Authorization::partial(move |response: &mut DescribeTrafficResponse| {
            response.topics.retain(|topic| {
                access.permits(Operation::Describe, ResourceType::Topic, &topic.topic_name)
            });
        })
    }
}

pub(crate) async fn handle(
    context: &RequestContext<'_>,
    request: DescribeTrafficRequest,
) -> Answer<DescribeTrafficResponse> {
    let replicas = Arc::clone(&context.broker.replicas);
    let offload = Arc::clone(&context.broker.environment.offload);

    // Reads the counters of thousands of topics.
    let describe = move || {
        let history = if request.include_history {
            replicas.traffic_history()
        } else {
            Vec::new()
        };

        let names: Option<BTreeSet<String>> = request.topic_names.map(BTreeSet::from_iter);
        let (window, mut topics) = match &names {
            Some(names) if names.is_empty() => (WINDOW_MIN, Vec::new()),
            _ => replicas.recent_topic_traffic(),
        };
        topics.retain(|(name, _)| {
            names
                .as_ref()
                .is_none_or(|names| names.contains(name.as_str()))
        });

        let rate = |count: u64| count as f64 / window.max(WINDOW_MIN).as_secs_f64();
        let topics = topics.into_iter().map(|(name, traffic)| TopicRate {
            topic_name: name.to_string(),
            bytes_in: rate(traffic.bytes_in),
            bytes_out: rate(traffic.bytes_out),
            records_in: rate(traffic.records_in),
        });

        let history = history.into_iter().map(sample).collect();
        DescribeTrafficResponse {
            error_code: ErrorCode::None.code(),
            history,
            topics: topics.collect(),
        }
    };

    Answer::Later(Box::pin(async move { offload.run(describe).await }))
}

fn sample((age, traffic): (Duration, ClientTraffic)) -> TrafficSample {
    TrafficSample {
        age_ms: milliseconds_field(age),
        bytes_in: count_field(traffic.bytes_in),
        bytes_out: count_field(traffic.bytes_out),
        records_in: count_field(traffic.records_in),
    }
}
