//! DescribeLagHistory (API key 10010, ours): tells the console how far the groups of this broker were behind in the
//! last hour.

use std::cmp::Reverse;

use dohle_protocol::ErrorCode;
use dohle_protocol::messages::describe_lag_history_response::{GroupLagHistory, LagSample};
use dohle_protocol::messages::{DescribeLagHistoryRequest, DescribeLagHistoryResponse};
use dohle_security::{Operation, ResourceType};
use tokio::time::Instant;

use super::{Answer, RequestContext};
use crate::authorization::access::Access;
use crate::authorization::api::{Api, Authorization};
use crate::coordination::lag::history::LagPoint;
use crate::request::response::milliseconds_field;

/// The number of groups in the response to a request without a group. It names the ones that had the highest lag.
const GROUPS_MAX: usize = 8;

/// A history is a sum over topics, so it needs Describe on the group and on all of them. The handler leaves out the
/// others.
impl Api for DescribeLagHistoryRequest {
    fn authorize(&mut self, access: &Access, _: i16) -> Authorization<DescribeLagHistoryResponse> {
        if let Some(id) = &self.group_id
            && !access.group(Operation::Describe, id)
        {
            let error_code = ErrorCode::GroupAuthorizationFailed.code();
            return Authorization::Denied(DescribeLagHistoryResponse {
                error_code,
                groups: Vec::new(),
            });
        }

        Authorization::Allowed
    }
}

pub(crate) async fn handle(
    context: &RequestContext<'_>,
    request: DescribeLagHistoryRequest,
) -> Answer<DescribeLagHistoryResponse> {
    let history = context.broker.lag.history.lock();
    let now = Instant::now();
    let may_see = |resource, name: &str| {
        context
            .access
            .as_ref()
            .is_none_or(|it| it.permits(Operation::Describe, resource, name))
    };

    let mut groups: Vec<_> = history
        .groups()
        .filter(|(id, _)| {
            request
                .group_id
                .as_deref()
                .is_none_or(|wanted| wanted == *id)
        })
        .collect();

    groups.sort_by_cached_key(|(id, _)| {
        let lags = history
            .points(id, now)
            .filter_map(|(_, point)| point.time());
        Reverse(lags.max())
    });

    let visible = groups.into_iter().filter_map(|(id, mut topics)| {
        let is_visible = may_see(ResourceType::Group, id)
            && topics.all(|topic| may_see(ResourceType::Topic, topic));
        is_visible.then_some(id)
    });

    let sample = |(age, point): (_, LagPoint)| LagSample {
        age_ms: milliseconds_field(age),
        lag: point.records,
        lag_ms: point.time().map_or(-1, milliseconds_field),
    };
    let groups = visible.take(GROUPS_MAX).map(|id| GroupLagHistory {
        group_id: id.to_owned(),
        samples: history.points(id, now).map(sample).collect(),
    });

    Answer::Now(DescribeLagHistoryResponse {
        error_code: ErrorCode::None.code(),
        groups: groups.collect(),
    })
}
