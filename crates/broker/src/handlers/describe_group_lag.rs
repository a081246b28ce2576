//! DescribeGroupLag (API key 10004, ours): tells a client how far the groups that this broker coordinates are behind.
//!
//! It needs the permissions of OffsetFetch: Describe on each group, and on each topic.

use std::collections::BTreeSet;
use std::sync::Arc;

use dohle_coordinator_runtime::join_all;
use dohle_group_coordinator::GroupSummary;
use dohle_model::TopicId;
use dohle_protocol::ErrorCode;
use dohle_protocol::messages::describe_group_lag_response::{
    GroupLagPartition, GroupLagResult, GroupLagTopic,
};
use dohle_protocol::messages::{DescribeGroupLagRequest, DescribeGroupLagResponse};
use dohle_security::{Operation, ResourceType};
use tokio::task::coop::consume_budget;

use super::{Answer, RequestContext};
use crate::authorization::access::Access;
use crate::authorization::api::{Api, Authorization};
use crate::coordination::lag::{self, LagSum, PartitionProgress, REQUEST_PARTITIONS_MAX};
use crate::request::response::milliseconds_field;
use crate::state::BrokerState;

impl Api for DescribeGroupLagRequest {
    fn authorize(&mut self, access: &Access, _: i16) -> Authorization<DescribeGroupLagResponse> {
        // It is not revealed who subscribes to a topic that the client may not see.
        if let Some(names) = &mut self.topic_names {
            names.retain(|name| access.topic(Operation::Describe, name));
        }

        let Some(ids) = &mut self.group_ids else {
            return Authorization::Allowed;
        };

        let denied: Vec<_> = ids
            .extract_if(.., |id| !access.group(Operation::Describe, id))
            .collect();

        Authorization::partial(move |response: &mut DescribeGroupLagResponse| {
            response.groups.extend(
                denied
                    .into_iter()
                    .map(|id| refusal(id, ErrorCode::GroupAuthorizationFailed)),
            );
        })
    }
}

pub(crate) async fn handle(
    context: &RequestContext<'_>,
    request: DescribeGroupLagRequest,
) -> Answer<DescribeGroupLagResponse> {
    let broker = Arc::clone(context.broker);
    let access = context.access.clone();
    Answer::Later(Box::pin(async move {
        match describe(&broker, access, request).await {
            Ok(groups) => DescribeGroupLagResponse {
                error_code: ErrorCode::None.code(),
                groups,
            },
            Err(code) => DescribeGroupLagResponse {
                error_code: code.code(),
                groups: Vec::new(),
            },
        }
    }))
}

async fn describe(
    broker: &BrokerState,
    access: Option<Access>,
    DescribeGroupLagRequest {
        group_ids,
        topic_names,
        include_partitions,
    }: DescribeGroupLagRequest,
) -> Result<Vec<GroupLagResult>, ErrorCode> {
    let coordinator = &broker.coordinators.groups;
    let topics = topic_names.map(BTreeSet::from_iter);
    let mut groups = Vec::new();
    let mut results = Vec::new();
    match group_ids.map(BTreeSet::from_iter) {
        None => groups = coordinator.list_summaries(topics.clone()).await?,
        Some(ids) => {
            let asked: Vec<_> = ids.iter().map(|id| coordinator.summary(id)).collect();
            for (id, summary) in ids.iter().zip(join_all(asked).await) {
                match summary {
                    Ok(summary) => groups.push(summary),
                    Err(code) => results.push(refusal(id.clone(), code)),
                }
            }
        }
    }

    // What the client may not see is removed first, so that it is neither measured nor counted.
    let image = broker.image.load_full();
    let may_see = |resource, name: &str| {
        access
            .as_ref()
            .is_none_or(|it| it.permits(Operation::Describe, resource, name))
    };
    let is_shown = |name: &str| {
        topics.as_ref().is_none_or(|it| it.contains(name)) && may_see(ResourceType::Topic, name)
    };

    groups.retain(|group| may_see(ResourceType::Group, &group.group_id));
    for group in &mut groups {
        group.offsets.retain(|(topic, ..)| is_shown(topic));
        group.uncommitted.retain(|it| is_shown(&it.topic));

        let has_shown_name = |id: TopicId| {
            image
                .topic_by_id(id)
                .is_some_and(|topic| is_shown(&topic.name))
        };
        group.share_partitions.retain(|(id, _)| has_shown_name(*id));

        // There may be thousands of groups, and other connections share the worker.
        consume_budget().await;
    }

    let measured = lag::measure(
        &broker.lag,
        &Vec::from_iter(&groups),
        REQUEST_PARTITIONS_MAX,
    )
    .await;

    for (group, partitions) in groups.into_iter().zip(measured) {
        results.push(result(group, partitions, include_partitions));
        consume_budget().await;
    }

    Ok(results)
}

fn refusal(group_id: String, code: ErrorCode) -> GroupLagResult {
    GroupLagResult {
        group_id,
        error_code: code.code(),
        ..GroupLagResult::default()
    }
}

fn result(
    group: GroupSummary,
    partitions: Option<Vec<PartitionProgress>>,
    include_partitions: bool,
) -> GroupLagResult {
    let topics = partitions
        .as_deref()
        .unwrap_or_default()
        .chunk_by(|a, b| a.topic == b.topic);

    GroupLagResult {
        group_id: group.group_id,
        error_code: ErrorCode::None.code(),
        group_type: group.kind.to_owned(),
        protocol_type: group.protocol_type,
        group_state: group.state,
        member_count: i32::try_from(group.members).unwrap_or(i32::MAX),
        rebalanced_at_ms: group.last_rebalance.map_or(-1, |(_, at_ms)| at_ms),
        is_lag_omitted: partitions.is_none(),
        topics: topics
            .map(|partitions| topic(partitions, include_partitions))
            .collect(),
    }
}

/// Sums up the partitions of one topic, of which there is at least one.
fn topic(partitions: &[PartitionProgress], include_partitions: bool) -> GroupLagTopic {
    let partition = |it: &PartitionProgress| GroupLagPartition {
        partition_index: it.partition,
        committed_offset: it.offset().unwrap_or(-1),
        // From this, the client counts what the group has missed.
        log_start_offset: match it.lag {
            Some(lag) if it.deleted_unread() > 0 => lag.log_start_offset,
            _ => -1,
        },
        end_offset: it.lag.map_or(-1, |lag| lag.high_watermark),
        last_stable_offset: it.lag.map_or(-1, |lag| lag.last_stable_offset),
        lag: it.records().unwrap_or(-1),
        age_ms: it.age().map_or(-1, milliseconds_field),
    };

    let sum = LagSum::of(partitions);
    let count = |count: usize| i32::try_from(count).unwrap_or(i32::MAX);
    GroupLagTopic {
        topic_name: partitions[0].topic.to_string(),
        lag: sum.records.unwrap_or(-1),
        age_ms: sum.age.map_or(-1, milliseconds_field),
        unknown_partition_count: count(sum.unknown()),
        uncommitted_partition_count: count(sum.uncommitted),
        beyond_end_partition_count: count(sum.beyond_end),
        deleted_unread: sum.deleted_unread,
        lacks_an_age: sum.undated > 0,
        partitions: if include_partitions {
            partitions.iter().map(partition).collect()
        } else {
            Vec::new()
        },
    }
}
