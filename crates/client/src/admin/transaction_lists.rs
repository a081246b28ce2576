//! Proves that lists of transactions are complete.
//!
//! ListTransactions succeeds without the ids that the client may not describe, and without those whose coordinator is
//! down or moving. DescribeTransactions reports both as errors, even for an id that does not exist.

use std::collections::BTreeMap;

use dohle_config::hash_order::string_hash;
use dohle_protocol::ErrorCode;
use dohle_protocol::messages::DescribeTransactionsRequest;
use dohle_security::ResourceType;
use futures_util::future::try_join_all;

use super::{Admin, PatternType, ResourcePattern};
use crate::cluster::Route;
use crate::errors::ClientError;
use crate::leaders::{no_leader, unanswered};

const TRANSACTION_STATE: &str = "__transaction_state";
/// A part of the transactional ids that are only asked about. It explains them in an authorizer's log.
const PROBE: &str = "dohle-status-probe";

/// The leader and the leader epoch of each partition of `__transaction_state`.
#[derive(Debug, Default, PartialEq, Eq)]
pub(super) struct Coordinators(BTreeMap<i32, (i32, i32)>);

impl Admin {
    /// The transaction coordinators, of which there are none without their topic. Fails unless each one has loaded its
    /// partition. It avoids FindCoordinator, which would create the topic.
    pub(super) async fn loaded_transaction_coordinators(
        &self,
    ) -> Result<Coordinators, ClientError> {
        let metadata = self
            .cluster
            .operation("describeTopics")
            .metadata(Some(&[TRANSACTION_STATE.to_owned()]))
            .await?;
        let topic = metadata.topics.first().ok_or_else(unanswered)?;
        if topic.error_code == ErrorCode::UnknownTopicOrPartition.code() {
            return Ok(Coordinators::default());
        }

        ClientError::check_topic(topic.error_code, TRANSACTION_STATE)?;

        let leaders = topic
            .partitions
            .iter()
            .map(|it| (it.partition_index, (it.leader_id, it.leader_epoch)));
        let leaders: BTreeMap<_, _> = leaders.collect();
        let mut ids_by_leader = BTreeMap::<i32, Vec<String>>::new();
        for ((leader, _), id) in leaders.values().zip(id_for_each_partition(leaders.len())) {
            if *leader < 0 {
                return Err(no_leader());
            }

            ids_by_leader.entry(*leader).or_default().push(id);
        }

        let probes = ids_by_leader
            .into_iter()
            .map(|(leader, ids)| self.probe(Route::Node(leader), ids));
        let is_loaded =
            |error: &ClientError| error.code() == Some(ErrorCode::TransactionalIdNotFound);
        let failure = try_join_all(probes)
            .await?
            .into_iter()
            .flatten()
            .find(|error| !is_loaded(error));
        failure.map_or(Ok(Coordinators(leaders)), Err)
    }

    /// Fails unless the lists that this client has got since it saw the coordinators `before` have lacked no id.
    pub(super) async fn check_transaction_lists(
        &self,
        before: &Coordinators,
    ) -> Result<(), ClientError> {
        if self.loaded_transaction_coordinators().await? != *before {
            let text = "A transaction coordinator has just moved.";
            return Err(ClientError::refused(
                ErrorCode::NotCoordinator.code(),
                Some(text),
            ));
        }

        let acls = match self.describe_acls(&[]).await {
            Err(error) if error.code() == Some(ErrorCode::SecurityDisabled) => return Ok(()),
            acls => acls?,
        };

        // A broker checks the permission first, so it need not be the coordinator.
        let errors = self
            .probe(Route::Any, id_for_each_pattern(acls.keys()))
            .await?;
        errors
            .into_iter()
            .find(ClientError::is_authorization_failure)
            .map_or(Ok(()), Err)
    }

    /// The errors with which a broker describes these ids.
    async fn probe(
        &self,
        route: Route,
        transactional_ids: Vec<String>,
    ) -> Result<Vec<ClientError>, ClientError> {
        let request = DescribeTransactionsRequest { transactional_ids };
        let described = self
            .cluster
            .operation("describeTransactions")
            .call(route, &request)
            .await?;

        Ok(described
            .transaction_states
            .iter()
            .filter_map(|it| ClientError::check(it.error_code, None).err())
            .collect())
    }
}

/// A transactional id that belongs to each of `count` partitions, in their order.
fn id_for_each_partition(count: usize) -> Vec<String> {
    let mut ids = BTreeMap::new();
    let mut number = 0_u64;
    while ids.len() < count {
        let id = format!("{PROBE}-{number}");
        let hash = string_hash(&id)
            .cast_signed()
            .checked_abs()
            .unwrap_or(0)
            .unsigned_abs();
        ids.entry(hash as usize % count).or_insert(id);
        number += 1;
    }

    ids.into_values().collect()
}

/// Transactional ids that stand for all: the same ACLs apply to any other id as to one of these.
fn id_for_each_pattern<'a>(patterns: impl Iterator<Item = &'a ResourcePattern>) -> Vec<String> {
    let ids = patterns
        .filter(|it| it.resource_type == ResourceType::TransactionalId)
        .map(|it| match it.pattern_type {
            PatternType::Prefixed => format!("{}{PROBE}", it.name),
            _ => it.name.clone(),
        });

    ids.chain([PROBE.to_owned()]).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_partition_gets_an_id_that_java_hashes_to_it() {
        for count in [0, 1, 31, 50, 1000] {
            let partitions = id_for_each_partition(count).into_iter().map(|id| {
                let hash = id.bytes().fold(0_i32, |hash, byte| {
                    hash.wrapping_mul(31).wrapping_add(byte.into())
                });
                hash.unsigned_abs() as usize % count
            });

            assert!(partitions.eq(0..count), "{count} partitions");
        }
    }

    #[test]
    fn each_acl_for_transactional_ids_is_tried_and_so_is_an_id_without_one() {
        let patterns = [
            (
                ResourceType::TransactionalId,
                "billing",
                PatternType::Literal,
            ),
            (
                ResourceType::TransactionalId,
                "team-",
                PatternType::Prefixed,
            ),
            (ResourceType::Topic, "orders", PatternType::Literal),
        ]
        .map(|(resource_type, name, pattern_type)| ResourcePattern {
            resource_type,
            name: name.into(),
            pattern_type,
        });

        assert_eq!(
            id_for_each_pattern(patterns.iter()),
            ["billing", "team-dohle-status-probe", "dohle-status-probe"]
        );
    }
}
