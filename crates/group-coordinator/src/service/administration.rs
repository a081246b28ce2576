//! DescribeGroups, ListGroups, DeleteGroups, and the summaries and histories for operators.

use std::collections::BTreeSet;
use std::sync::Arc;

use dohle_coordinator_runtime::{CoordinatorError, Responder, join_all};
use dohle_protocol::ErrorCode;
use dohle_protocol::messages::delete_groups_response::DeletableGroupResult;
use dohle_protocol::messages::describe_groups_response::DescribedGroup;
use dohle_protocol::messages::{
    DeleteGroupsRequest, DeleteGroupsResponse, DescribeGroupsRequest, DescribeGroupsResponse,
    ListGroupsRequest, ListGroupsResponse,
};

use super::{GroupCoordinator, RequestInfo};
use crate::error::GroupError;
use crate::inputs::GroupRequest;
use crate::rebalances::RebalanceHistory;
use crate::share::persister::SharePersister;
use crate::summary::GroupSummary;

impl GroupCoordinator {
    /// DescribeGroups, versions 0 to 6. The caller adds the authorized operations.
    pub async fn describe_groups(
        &self,
        info: &RequestInfo,
        request: DescribeGroupsRequest,
    ) -> DescribeGroupsResponse {
        let reports_missing_group = info.api_version >= 6;
        let described = request.groups.into_iter().map(|group_id| async move {
            let describe = |responder| GroupRequest::Describe {
                group_id: group_id.clone(),
                reports_missing_group,
                responder,
            };
            match self.request(&group_id, describe).await {
                Ok(group) => group,
                Err(error) => DescribedGroup {
                    group_id,
                    error_code: error.error_code().code(),
                    ..DescribedGroup::default()
                },
            }
        });

        let groups = join_all(described).await;
        DescribeGroupsResponse {
            groups,
            ..DescribeGroupsResponse::default()
        }
    }

    /// ListGroups, versions 0 to 5: the groups that this broker coordinates. Fails while any of its partitions is still
    /// loading.
    pub async fn list_groups(
        &self,
        _info: &RequestInfo,
        request: ListGroupsRequest,
    ) -> ListGroupsResponse {
        let list = |responder| GroupRequest::List {
            states: request.states_filter.clone(),
            types: request.types_filter.clone(),
            responder,
        };
        match self.list_all(list).await {
            Ok(groups) => ListGroupsResponse {
                groups,
                ..ListGroupsResponse::default()
            },
            Err(code) => ListGroupsResponse {
                error_code: code.code(),
                ..ListGroupsResponse::default()
            },
        }
    }

    /// Joins the lists of all shards. Fails while any of them is still loading.
    async fn list_all<T: Send + 'static>(
        &self,
        request: impl Fn(Responder<Vec<T>>) -> GroupRequest,
    ) -> Result<Vec<T>, ErrorCode> {
        let mut all = Vec::new();
        for reply in self.0.runtime.request_all(request).await {
            match reply {
                Ok(mut groups) => all.append(&mut groups),
                // The partition has moved away: its new coordinator lists its groups.
                Err(CoordinatorError::NotCoordinator) => {}
                Err(error) => return Err(error.error_code()),
            }
        }

        Ok(all)
    }

    /// Summarizes all groups that this broker coordinates. With `topics`, it takes those that have offsets in one of
    /// them or a member that subscribes to one, and leaves out their other topics.
    ///
    /// # Errors
    /// `COORDINATOR_LOAD_IN_PROGRESS` while any partition is still loading.
    pub async fn list_summaries(
        &self,
        topics: Option<BTreeSet<String>>,
    ) -> Result<Vec<GroupSummary>, ErrorCode> {
        match topics.map(Arc::new) {
            Some(topics) => {
                self.list_all(|responder| {
                    GroupRequest::SummarizeReaders(Arc::clone(&topics), responder)
                })
                .await
            }
            None => self.list_all(GroupRequest::Summarize).await,
        }
    }

    /// Summarizes one group.
    ///
    /// # Errors
    /// `GROUP_ID_NOT_FOUND`, or the error of a broker that does not serve the group.
    pub async fn summary(&self, group_id: &str) -> Result<GroupSummary, ErrorCode> {
        let reply = self.request(group_id, |responder| {
            GroupRequest::SummarizeGroup(group_id.to_owned(), responder)
        });
        reply
            .await
            .map_err(CoordinatorError::error_code)?
            .ok_or(ErrorCode::GroupIdNotFound)
    }

    /// The latest rebalances of a group, since this broker has loaded it.
    ///
    /// # Errors
    /// `GROUP_ID_NOT_FOUND`, or the error of a broker that does not serve the group.
    pub async fn rebalances(&self, group_id: &str) -> Result<RebalanceHistory, ErrorCode> {
        let reply = self.request(group_id, |responder| {
            GroupRequest::Rebalances(group_id.to_owned(), responder)
        });
        reply
            .await
            .map_err(CoordinatorError::error_code)?
            .ok_or(ErrorCode::GroupIdNotFound)
    }

    /// The groups whose latest rebalance began at this time or later, in milliseconds since 1970.
    ///
    /// # Errors
    /// `COORDINATOR_LOAD_IN_PROGRESS` while any partition is still loading.
    pub async fn rebalanced_since(
        &self,
        time_ms: i64,
    ) -> Result<Vec<(Arc<str>, RebalanceHistory)>, ErrorCode> {
        self.list_all(|responder| GroupRequest::RebalancedSince(time_ms, responder))
            .await
    }

    /// The groups that this broker coordinates, without those whose partitions are being loaded.
    pub async fn summaries(&self) -> Vec<GroupSummary> {
        let replies = self.0.runtime.request_all(GroupRequest::Summarize).await;
        replies
            .into_iter()
            .filter_map(Result::ok)
            .flatten()
            .collect()
    }

    /// DeleteGroups, versions 0 to 3: removes empty groups with their offsets, or with their state in the `persister`.
    /// A group that is named more than once is deleted and reported once.
    pub async fn delete_groups(
        &self,
        request: DeleteGroupsRequest,
        persister: &impl SharePersister,
    ) -> DeleteGroupsResponse {
        let group_ids: BTreeSet<String> = request.groups_names.into_iter().collect();
        let deletions = group_ids.into_iter().map(|group_id| async move {
            let code = self
                .delete_group(&group_id, persister)
                .await
                .unwrap_or_else(ErrorCode::from);
            DeletableGroupResult {
                group_id,
                error_code: code.code(),
                error_message: None,
            }
        });
        DeleteGroupsResponse {
            results: join_all(deletions).await,
            ..DeleteGroupsResponse::default()
        }
    }

    async fn delete_group(
        &self,
        group_id: &str,
        persister: &impl SharePersister,
    ) -> Result<ErrorCode, GroupError> {
        // The lock keeps a joining member from creating new state before the group is gone.
        let _lock = self.delete_share_group_state(group_id, persister).await?;
        let reply = self
            .request(group_id, |responder| {
                GroupRequest::DeleteGroup(group_id.to_owned(), responder)
            })
            .await;
        Ok(reply.unwrap_or_else(CoordinatorError::error_code))
    }
}
