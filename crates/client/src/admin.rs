//! The operations that administer a cluster, with the names that they have in Java's `Admin`.
//!
//! A call prints nothing, and may take until `default.api.timeout.ms`. A call about several items has a result for each
//! of them ([`Results`]); [`all`] reduces those to the first error. It sends each broker one request, and all brokers
//! at once, unless its description says otherwise.
//!
//! Any call can fail because no node answers in time ([`ClientError::TimedOut`]), because the node lacks the API
//! ([`ClientError::Unsupported`]), or because it refuses the login or the request ([`ClientError::Refused`]).

mod acls;
mod applications;
pub mod balance;
mod clients;
mod cluster;
mod configs;
mod damage;
mod dead_letters;
mod delegation_tokens;
mod elections;
mod estimated_lag;
mod features;
mod findings;
mod group_lag;
mod group_offsets;
mod groups;
mod hanging_transactions;
mod health;
mod lag_history;
mod liveness;
mod log_dirs;
mod mirror_findings;
pub mod mirrors;
mod node_security;
mod offset_reset;
mod offsets;
mod open_transactions;
mod out_of_sync_replicas;
mod own_apis;
mod partition_sizes;
mod phrases;
mod problems;
mod producers;
mod programs;
mod quorum;
mod quotas;
mod reassignments;
mod rebalances;
mod recovery;
mod remote_storage;
mod scram;
mod share_deliveries;
mod share_groups;
mod streams_groups;
mod stuck_transactions;
#[cfg(test)]
mod tests;
mod throttles;
mod topic_rules;
mod topics;
mod traffic;
mod transaction_lists;
mod transactions;

use std::collections::BTreeMap;

pub use self::acls::{
    AccessControlEntry, AclFilter, Acls, PatternType, ResourcePattern, operation_name,
    resource_type_name, supported_operations,
};
pub use self::applications::{ApplicationFinding, REBALANCES_WITHIN};
pub use self::clients::{ClusterClients, ConnectedClient, Denial, FailedLogin, Refusal, Throttle};
pub use self::cluster::{ApiVersion, ClusterDescription};
pub use self::configs::{
    ConfigChanges, ConfigEntry, ConfigResource, ConfigResourceType, ConfigSource, ConfigSynonym,
    DescribeConfigsOptions,
};
pub use self::damage::{BrokerChecks, ClusterDamage, DamagedRecords};
pub use self::dead_letters::{
    DeadLetter, DeadLetterLimits, DeadLetters, InvalidRecordName, LetterContent, LetterState,
    RecordName, Resent, SkippedLetter,
};
pub use self::delegation_tokens::{DelegationToken, NewDelegationToken};
pub use self::elections::ElectionType;
pub use self::features::{FeatureLevels, FeatureMetadata, UpgradeType};
pub use self::findings::{
    AffectedPartitions, ControllerState, Finding, FindingCode, ReplicaCounts, Severity, Subject,
};
pub use self::group_lag::{
    GroupLag, GroupLags, Lag, LagDetail, LagFinding, PartitionProgress, TopicLag,
};
pub use self::group_offsets::{CommittedOffset, CommittedOffsets, PartitionLag};
pub use self::groups::{ConsumerGroupDescription, GroupListing, MemberDescription};
pub use self::hanging_transactions::{HangingTransactions, PartitionTransaction};
pub use self::health::{
    BrokerDown, BrokerHealth, BrokerRequirement, BrokerState, ClusterHealth, HiddenPart,
    LateFindings, PartitionHealth, Syncs,
};
pub use self::lag_history::LagHistory;
pub use self::liveness::{BrokerCondition, Liveness};
pub use self::log_dirs::{
    LogDirDescription, LogDirMoves, Replica, ReplicaInfo, ReplicaLocation, ReplicaLocations,
};
pub use self::mirror_findings::{MirrorFinding, MirrorTrouble};
pub use self::node_security::SecurityFinding;
pub use self::offset_reset::{OffsetReset, OffsetResetPlan, ResetScope, ResetTarget};
pub use self::offsets::{OffsetSpec, Offsets};
pub use self::open_transactions::{
    HeldPartition, OpenTransaction, OpenTransactions, TransactionClient,
};
pub use self::out_of_sync_replicas::{OutOfSyncCause, OutOfSyncReplica, OutOfSyncReplicas};
pub use self::own_apis::UnansweredBrokers;
pub use self::partition_sizes::{PartitionSize, PartitionSizes};
pub use self::phrases::{counted, named, rounded_time};
pub use self::problems::Problem;
pub use self::producers::ProducerState;
pub use self::programs::{ClusterPrograms, ControllerProgram, Program};
pub use self::quorum::{QuorumInfo, RaftVoterEndpoint, ReplicaState};
pub use self::quotas::{QuotaEntity, QuotaEntityType, QuotaMatch};
pub use self::reassignments::{PartitionReassignment, Reassignments, ReplicationFactorChange};
pub use self::rebalances::{
    Rebalance, RebalanceCause, RebalanceMember, RebalanceReason, RecentRebalances,
};
pub use self::recovery::{QuorumOutage, StrayTopic};
pub use self::remote_storage::{
    BucketState, RemoteStorage, TieredAmounts, TieredLog, TieringFinding,
};
pub use self::scram::{ScramCredentialInfo, ScramCredentialUpsertion};
pub use self::share_deliveries::{BlockingCause, ShareDeliveries};
pub use self::share_groups::{ShareGroupDescription, ShareGroupOffsets, SharePartitionOffsetInfo};
pub use self::streams_groups::{
    NotReadyCause, StoredTopology, StreamsAssignment, StreamsGroupDescription,
    StreamsMemberDescription, Subtopology, TaskIds, TopologyDescription, TopologyNode,
};
pub use self::topics::{NewPartitions, NewTopic, PartitionInfo, Replicas, TopicDescription};
pub use self::traffic::{Rates, TRAFFIC_STEP, TopicRates, TrafficHistory};
pub use self::transactions::{TransactionDescription, TransactionFilter, TransactionListing};
use crate::cluster::Cluster;
use crate::errors::ClientError;
pub use crate::scatter::Results;

/// Administers a cluster. Clones are cheap, and any number of calls may run side by side.
#[derive(Clone, Debug)]
pub struct Admin {
    cluster: Cluster,
}

/// Whether a change takes effect.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Execution {
    /// The cluster makes the change.
    Apply,
    /// The cluster only says whether it would.
    ValidateOnly,
}

impl Admin {
    /// Uses the connections of `cluster`.
    #[must_use]
    pub fn new(cluster: Cluster) -> Self {
        Self { cluster }
    }

    /// The cluster, for requests that have no call here.
    #[must_use]
    pub fn cluster(&self) -> &Cluster {
        &self.cluster
    }
}

/// The values of all items.
///
/// # Errors
/// The error of the first item that has failed.
pub fn all<K: Ord, T>(results: Results<K, T>) -> Result<BTreeMap<K, T>, ClientError> {
    let mut values = BTreeMap::new();
    for (key, result) in results {
        values.insert(key, result?);
    }

    Ok(values)
}

/// The result of a call about one item.
///
/// # Errors
/// The error of the item.
pub fn only<K, T>(results: Results<K, T>) -> Result<T, ClientError> {
    results
        .into_values()
        .next()
        .unwrap_or_else(|| Err(crate::leaders::unanswered()))
}
