//! The coordinators' configuration, and their assignment to the partitions of their internal topics.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use arc_swap::ArcSwap;
use dohle_config::{ServerConfig, built_in_assignor};
use dohle_coordinator_runtime::CoordinatorBudget;
use dohle_group_coordinator::{
    Assignor, GroupCoordinator, GroupCoordinatorConfig, MigrationPolicy,
};
use dohle_metadata::features::TRANSACTION_VERSION;
use dohle_metadata::{Delta, Image, TopicImage};
use dohle_model::{BrokerId, LeaderEpoch, PartitionIndex, TopicId, TopicName};
use dohle_protocol::ErrorCode;
use dohle_protocol::compression::Compression;
use dohle_protocol::mirrors::Truncations;
use dohle_replication::ReplicaManager;
use dohle_seams::Environment;
use dohle_share_coordinator::{ShareCoordinator, ShareCoordinatorConfig, TopicView};
use dohle_transaction_coordinator::{
    MarkerOutbox, ProducerIdSource, TransactionCoordinator, TransactionCoordinatorConfig,
    TransactionDependencies,
};
use futures_util::future::BoxFuture;
use tokio::time::timeout;

use crate::coordination::cluster_view::PublishedCluster;
use crate::coordination::coordinator_logs::CoordinatorLogs;
use crate::coordination::producer_ids::ProducerIds;
use crate::metadata::internal_topics::{CONSUMER_OFFSETS, SHARE_GROUP_STATE, TRANSACTION_STATE};

/// How long a shutdown waits for the shards of a coordinator. One cannot end while its append waits for a disk.
const SHUTDOWN_TIMEOUT: Duration = Duration::from_secs(3);

/// The coordinators of this broker.
#[derive(Clone, Debug)]
pub(crate) struct Coordinators {
    pub(crate) groups: GroupCoordinator,
    pub(crate) transactions: TransactionCoordinator,
    pub(crate) shares: ShareCoordinator,
    /// The memory that the coordinators share. `None` without a limit.
    pub(crate) budget: Option<Arc<CoordinatorBudget>>,
    replicas: Arc<ReplicaManager>,
    environment: Environment,
}

/// A coordinator that leads partitions of an internal topic.
trait Shards {
    fn elected(&self, partition: i32, leader_epoch: i32);
    fn resigned(&self, partition: i32, leader_epoch: Option<i32>);
}

impl Shards for GroupCoordinator {
    fn elected(&self, partition: i32, leader_epoch: i32) {
        self.elected(partition, leader_epoch);
    }

    fn resigned(&self, partition: i32, leader_epoch: Option<i32>) {
        self.resigned(partition, leader_epoch);
    }
}

impl Shards for TransactionCoordinator {
    fn elected(&self, partition: i32, leader_epoch: i32) {
        self.elected(partition, leader_epoch);
    }

    fn resigned(&self, partition: i32, leader_epoch: Option<i32>) {
        self.resigned(partition, leader_epoch);
    }
}

impl Shards for ShareCoordinator {
    fn elected(&self, partition: i32, leader_epoch: i32) {
        self.elected(partition, leader_epoch);
    }

    fn resigned(&self, partition: i32, leader_epoch: Option<i32>) {
        self.resigned(partition, leader_epoch);
    }
}

/// The topics in the metadata that requests see.
struct PublishedTopics(Arc<ArcSwap<Image>>);

impl TopicView for PublishedTopics {
    fn partition_count(&self, topic_id: TopicId) -> Option<usize> {
        Some(self.0.load().topic_by_id(topic_id)?.partition_count())
    }

    fn state_partition_count(&self) -> Option<usize> {
        Some(self.0.load().topic(SHARE_GROUP_STATE)?.partition_count())
    }

    fn leader_epoch(&self, topic_id: TopicId, partition: PartitionIndex) -> Option<LeaderEpoch> {
        Some(
            self.0
                .load()
                .topic_by_id(topic_id)?
                .partition(partition)?
                .leader_epoch,
        )
    }

    fn truncations(&self) -> Truncations {
        self.0.load().mirrors().truncations()
    }
}

impl ProducerIdSource for ProducerIds {
    fn next(&self) -> BoxFuture<'_, Result<i64, ErrorCode>> {
        Box::pin(async move {
            self.next().await.map(|id| id.0).map_err(|error| {
                tracing::warn!(%error, "cannot allocate a block of producer ids");
                ErrorCode::CoordinatorLoadInProgress
            })
        })
    }
}

impl Coordinators {
    /// Creates the coordinators, which load their partitions according to `image`.
    pub(crate) fn start(
        settings: &Arc<ArcSwap<ServerConfig>>,
        environment: &Environment,
        replicas: &Arc<ReplicaManager>,
        image: &Arc<ArcSwap<Image>>,
        producer_ids: Arc<ProducerIds>,
        outbox: Arc<dyn MarkerOutbox>,
    ) -> Self {
        let config = &settings.load();
        let budget = config
            .memory_budget()
            .map(|budget| Arc::new(CoordinatorBudget::new(budget.coordinators_bytes)));

        let logs = |topic, codec| {
            Arc::new(CoordinatorLogs::new(
                topic,
                codec,
                Arc::clone(replicas),
                Arc::clone(image),
            ))
        };

        let groups = GroupCoordinator::new(
            GroupCoordinatorConfig {
                budget: budget.clone(),
                ..group_coordinator_config(config)
            },
            logs(
                CONSUMER_OFFSETS,
                codec(config.offsets_topic_compression_codec),
            ),
            Arc::new(PublishedCluster {
                image: Arc::clone(image),
                settings: Arc::clone(settings),
            }),
            environment.clone(),
        );

        let topics = Arc::clone(image);
        let features = Arc::clone(image);
        let partition_count = move || {
            let count = topics.load().topic(TRANSACTION_STATE)?.partition_count();
            i32::try_from(count).ok()
        };
        let dependencies = TransactionDependencies {
            logs: logs(TRANSACTION_STATE, Compression::None),
            environment: environment.clone(),
            outbox,
            producer_ids,
            partition_count: Box::new(partition_count),
            version: Arc::new(move || {
                features
                    .load()
                    .feature_level(TRANSACTION_VERSION)
                    .unwrap_or(0)
            }),
        };

        let transactions = TransactionCoordinator::new(
            TransactionCoordinatorConfig {
                budget: budget.clone(),
                ..transaction_coordinator_config(config)
            },
            dependencies,
        );

        let shares = ShareCoordinator::new(
            ShareCoordinatorConfig {
                budget: budget.clone(),
                ..share_coordinator_config(config)
            },
            logs(
                SHARE_GROUP_STATE,
                codec(config.share_coordinator_state_topic_compression_codec),
            ),
            Arc::new(PublishedTopics(Arc::clone(image))),
            environment.clone(),
        );

        let coordinators = Self {
            groups,
            transactions,
            shares,
            budget,
            replicas: Arc::clone(replicas),
            environment: environment.clone(),
        };

        for (name, shards) in coordinators.by_topic() {
            if let Some(topic) = image.load().topic(name) {
                coordinators.lead(shards, config.node_id, topic);
            }
        }

        coordinators
    }

    fn by_topic(&self) -> [(&'static str, &dyn Shards); 3] {
        [
            (CONSUMER_OFFSETS, &self.groups),
            (TRANSACTION_STATE, &self.transactions),
            (SHARE_GROUP_STATE, &self.shares),
        ]
    }

    /// Notifies the coordinators about the partitions that they gain or lose through a metadata change.
    pub(crate) fn follow_leadership(&self, node_id: BrokerId, delta: &Delta) {
        for (name, shards) in self.by_topic() {
            let is_meant = |topic: &&Arc<TopicImage>| topic.name.as_str() == name;
            for id in delta.touched.topics() {
                let is_gone = delta.to.topic_by_id(id).is_none();
                if is_gone && let Some(gone) = delta.from.topic_by_id(id).filter(is_meant) {
                    gone.partitions()
                        .for_each(|(index, _)| shards.resigned(index.0, None));
                }
            }

            for id in delta.touched.topics() {
                if let Some(topic) = delta.to.topic_by_id(id).filter(is_meant) {
                    self.lead(shards, node_id, topic);
                }
            }
        }
    }

    /// Moves groups back to where a metadata change truncates mirror partitions. `None` if it truncates none.
    pub(crate) fn follow_truncations(
        &self,
        delta: &Delta,
    ) -> Option<impl Future<Output = ()> + use<>> {
        let mut truncations =
            Some(delta.new_truncations()).filter(|truncations| !truncations.is_empty())?;

        // Until now, this broker has accepted offsets for the former records, whatever the controller's clock says.
        let now_ms = self.environment.clock.now_ms();
        truncations
            .values_mut()
            .flatten()
            .for_each(|truncation| truncation.at_ms = truncation.at_ms.max(now_ms));

        let groups = self.groups.clone();
        let shares = self.shares.clone();
        let truncations = Arc::new(truncations);
        Some(async move {
            tokio::join!(
                groups.on_truncated(&truncations),
                shares.on_truncated(&truncations)
            );
        })
    }

    /// Follows `image` for the `topics` that had partitions whose logs could only be opened after the metadata
    /// change.
    pub(crate) fn follow_late(&self, node_id: BrokerId, image: &Image, topics: &BTreeSet<TopicId>) {
        for (name, shards) in self.by_topic() {
            if let Some(topic) = image.topic(name).filter(|topic| topics.contains(&topic.id)) {
                self.lead(shards, node_id, topic);
            }
        }
    }

    /// Starts and stops coordinators according to the leaders of the topic's partitions. A partition whose log is not
    /// open yet is left for [`Self::follow_late`].
    fn lead(&self, shards: &dyn Shards, node_id: BrokerId, topic: &TopicImage) {
        let hosted = self.replicas.topic_by_id(topic.id);
        for (index, partition) in topic.partitions() {
            let led_in = || hosted.as_ref()?.partition(index)?.leader_epoch();

            if partition.leader != Some(node_id) {
                shards.resigned(index.0, Some(partition.leader_epoch.0));
            } else if led_in() >= Some(partition.leader_epoch) {
                shards.elected(index.0, partition.leader_epoch.0);
            }
        }
    }

    /// Stops the coordinators for good.
    pub(crate) async fn shutdown(&self) {
        let transactions = timeout(SHUTDOWN_TIMEOUT, self.transactions.shutdown()).await;
        let groups = timeout(SHUTDOWN_TIMEOUT, self.groups.shutdown()).await;
        let shares = timeout(SHUTDOWN_TIMEOUT, self.shares.shutdown()).await;
        if transactions.and(groups).and(shares).is_err() {
            tracing::warn!("a coordinator waits for a disk; shutting down anyway");
        }
    }
}

fn milliseconds(value: i32) -> Duration {
    Duration::from_millis(u64::try_from(value).unwrap_or(0))
}

fn count(value: i32) -> usize {
    usize::try_from(value).unwrap_or(0)
}

fn codec(code: i32) -> Compression {
    i16::try_from(code)
        .ok()
        .and_then(Compression::from_code)
        .unwrap_or(Compression::None)
}

/// Derives the group coordinator's configuration from the node's.
fn group_coordinator_config(config: &ServerConfig) -> GroupCoordinatorConfig {
    let defaults = GroupCoordinatorConfig::default();
    let assignors = config
        .group_consumer_assignors
        .iter()
        .filter_map(|entry| built_in_assignor(entry));
    let assignors: Vec<_> = assignors.filter_map(Assignor::named).collect();

    let allows = |way| {
        [way, "bidirectional"].iter().any(|it| {
            config
                .group_consumer_migration_policy
                .eq_ignore_ascii_case(it)
        })
    };

    GroupCoordinatorConfig {
        offsets_topic_partitions: config.offsets_topic_num_partitions,
        session_timeout_min: milliseconds(config.group_min_session_timeout_ms),
        session_timeout_max: milliseconds(config.group_max_session_timeout_ms),
        initial_rebalance_delay: milliseconds(config.group_initial_rebalance_delay_ms),
        group_size_max: count(config.group_max_size),
        consumer_group_size_max: count(config.group_consumer_max_size),
        share_group_size_max: count(config.group_share_max_size),
        streams_group_size_max: count(config.group_streams_max_size),
        share_initialize_retry_interval: milliseconds(
            config
                .group_share_initialize_retry_interval_ms
                .max(config.offsets_commit_timeout_ms),
        ),
        assignors: if assignors.is_empty() {
            defaults.assignors
        } else {
            assignors
        },
        migration: MigrationPolicy {
            upgrades: allows("upgrade"),
            downgrades: allows("downgrade"),
        },
        holds_heartbeats: config.holds_heartbeats(),
        offset_metadata_length_max: count(config.offset_metadata_max_bytes),
        offsets_retention: Duration::from_secs(
            60 * u64::try_from(config.offsets_retention_minutes).unwrap_or(0),
        ),
        offsets_retention_check_interval: Duration::from_millis(
            u64::try_from(config.offsets_retention_check_interval_ms).unwrap_or(0),
        ),
        commit_timeout: milliseconds(config.offsets_commit_timeout_ms),
        load_buffer_bytes: count(config.offsets_load_buffer_size),
        batch_bytes_max: count(config.topic_defaults.max_message_bytes),
        ..defaults
    }
}

/// Derives the transaction coordinator's configuration from the node's.
fn transaction_coordinator_config(config: &ServerConfig) -> TransactionCoordinatorConfig {
    TransactionCoordinatorConfig {
        topic_partitions: config.transaction_state_log_num_partitions,
        timeout_max: milliseconds(config.transaction_max_timeout_ms),
        timeout_check_interval: milliseconds(
            config.transaction_abort_timed_out_transaction_cleanup_interval_ms,
        ),
        id_expiration: milliseconds(config.transactional_id_expiration_ms),
        id_expiration_check_interval: milliseconds(
            config.transaction_remove_expired_transaction_cleanup_interval_ms,
        ),
        commit_timeout: milliseconds(config.request_timeout_ms),
        load_buffer_bytes: count(config.transaction_state_log_load_buffer_size),
        batch_bytes_max: count(config.topic_defaults.max_message_bytes),
        ..TransactionCoordinatorConfig::default()
    }
}

/// Derives the share coordinator's configuration from the node's.
fn share_coordinator_config(config: &ServerConfig) -> ShareCoordinatorConfig {
    ShareCoordinatorConfig {
        topic_partitions: config.share_coordinator_state_topic_num_partitions,
        updates_per_snapshot: count(config.share_coordinator_snapshot_update_records_per_snapshot),
        cold_snapshot_interval: milliseconds(
            config.share_coordinator_cold_partition_snapshot_interval_ms,
        ),
        prune_interval: milliseconds(config.share_coordinator_state_topic_prune_interval_ms),
        commit_timeout: milliseconds(config.share_coordinator_write_timeout_ms),
        load_buffer_bytes: count(config.share_coordinator_load_buffer_size),
        batch_bytes_max: count(config.topic_defaults.max_message_bytes),
        ..ShareCoordinatorConfig::default()
    }
}

/// Returns the topics deleted by a metadata change.
pub(crate) fn deleted_topics(delta: &Delta) -> Vec<(TopicName, TopicId)> {
    delta
        .touched
        .topics()
        .filter(|id| delta.to.topic_by_id(*id).is_none())
        .filter_map(|id| Some((delta.from.topic_by_id(id)?.name.clone(), id)))
        .collect()
}
