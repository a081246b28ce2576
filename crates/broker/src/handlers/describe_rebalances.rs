//! DescribeRebalances (API key 10005, ours): tells a client why the groups that this broker coordinates have
//! rebalanced.
//!
//! It needs the permission of DescribeGroups, which shows the same members: Describe on each group.

use std::cmp::Reverse;
use std::collections::BTreeSet;
use std::sync::Arc;

use dohle_coordinator_runtime::join_all;
use dohle_group_coordinator::{GroupCoordinator, RebalanceHistory};
use dohle_protocol::ErrorCode;
use dohle_protocol::messages::describe_rebalances_response::GroupRebalances;
use dohle_protocol::messages::{DescribeRebalancesRequest, DescribeRebalancesResponse};
use dohle_security::{Operation, ResourceType};

use super::{Answer, RequestContext};
use crate::authorization::access::Access;
use crate::authorization::api::{Api, Authorization};

/// The number of groups in the response to a request for all. The groups that have rebalanced last come first.
const GROUPS_MAX: usize = 100;

impl Api for DescribeRebalancesRequest {
    fn authorize(&mut self, access: &Access, _: i16) -> Authorization<DescribeRebalancesResponse> {
        let is_denied = |id: &mut String| !access.group(Operation::Describe, id);
        let denied: Vec<_> = match &mut self.group_ids {
            Some(ids) => ids.extract_if(.., is_denied).collect(),
            None => Vec::new(),
        };

        let access = access.clone();
        Authorization::partial(move |response: &mut DescribeRebalancesResponse| {
            let rebalances = response
                .groups
                .iter_mut()
                .flat_map(|group| &mut group.rebalances);
            for cause in rebalances.flat_map(|rebalance| &mut rebalance.causes) {
                cause
                    .topic_names
                    .retain(|name| access.permits(Operation::Describe, ResourceType::Topic, name));
            }

            response.groups.extend(
                denied
                    .into_iter()
                    .map(|id| result(id, Err(ErrorCode::GroupAuthorizationFailed), 0)),
            );
        })
    }
}

pub(crate) async fn handle(
    context: &RequestContext<'_>,
    request: DescribeRebalancesRequest,
) -> Answer<DescribeRebalancesResponse> {
    let coordinator = context.broker.coordinators.groups.clone();
    let access = context.access.clone();

    let since_ms = match request.max_age_ms {
        ..0 => i64::MIN,
        age_ms => context
            .broker
            .environment
            .clock
            .now_ms()
            .saturating_sub(age_ms),
    };

    Answer::Later(Box::pin(async move {
        match request.group_ids {
            Some(ids) => describe_named(&coordinator, BTreeSet::from_iter(ids), since_ms).await,
            None => match coordinator.rebalanced_since(since_ms).await {
                Ok(groups) => describe_latest(groups, access.as_ref(), since_ms),
                Err(code) => DescribeRebalancesResponse {
                    error_code: code.code(),
                    ..Default::default()
                },
            },
        }
    }))
}

async fn describe_named(
    coordinator: &GroupCoordinator,
    ids: BTreeSet<String>,
    since_ms: i64,
) -> DescribeRebalancesResponse {
    let groups = ids.into_iter().map(|id| async move {
        let history = coordinator.rebalances(&id).await;
        result(id, history, since_ms)
    });

    DescribeRebalancesResponse {
        groups: join_all(groups).await,
        ..Default::default()
    }
}

fn describe_latest(
    mut groups: Vec<(Arc<str>, RebalanceHistory)>,
    access: Option<&Access>,
    since_ms: i64,
) -> DescribeRebalancesResponse {
    groups.retain(|(id, _)| {
        access.is_none_or(|access| access.permits(Operation::Describe, ResourceType::Group, id))
    });
    groups.sort_by_key(|(_, history)| Reverse(history.latest().map(|(_, at_ms)| at_ms)));

    let is_truncated = groups.len() > GROUPS_MAX;
    let groups = groups
        .into_iter()
        .take(GROUPS_MAX)
        .map(|(id, history)| result(id.to_string(), Ok(history), since_ms));

    DescribeRebalancesResponse {
        error_code: ErrorCode::None.code(),
        is_truncated,
        groups: groups.collect(),
    }
}

fn result(
    group_id: String,
    history: Result<RebalanceHistory, ErrorCode>,
    since_ms: i64,
) -> GroupRebalances {
    match history {
        Ok(history) => GroupRebalances {
            group_id,
            error_code: ErrorCode::None.code(),
            rebalances: history.describe(since_ms),
        },
        Err(code) => GroupRebalances {
            group_id,
            error_code: code.code(),
            rebalances: Vec::new(),
        },
    }
}
