//! Settings of the group coordinator. Most correspond to a broker property.

use std::sync::Arc;
use std::time::Duration;

use dohle_coordinator_runtime::CoordinatorBudget;

use crate::consumer::assignors::Assignor;

/// The settings that each consumer group can have for itself. Those of the other types start with `share.` or
/// `streams.` instead.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct GroupSettings {
    /// How long a member may be silent (`consumer.session.timeout.ms`).
    pub session_timeout: Duration,
    /// The time between two heartbeats of a stable member (`consumer.heartbeat.interval.ms`).
    pub heartbeat_interval: Duration,
    /// The minimum time between two target assignments (`consumer.assignment.interval.ms`).
    pub assignment_interval: Duration,
    /// Replaces [`GroupCoordinatorConfig::holds_heartbeats`] for a consumer group (`consumer.heartbeat.hold.enable`).
    pub holds_heartbeats: Option<bool>,
}

impl Default for GroupSettings {
    fn default() -> Self {
        Self {
            session_timeout: Duration::from_secs(45),
            heartbeat_interval: Duration::from_secs(5),
            assignment_interval: Duration::from_secs(1),
            holds_heartbeats: None,
        }
    }
}

/// The settings that each streams group can have for itself.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct StreamsSettings {
    /// The session timeout, the heartbeat interval and the assignment interval.
    pub timing: GroupSettings,
    /// How long an empty group waits for more members (`streams.initial.rebalance.delay.ms`).
    pub initial_rebalance_delay: Duration,
    /// The number of standby tasks for each task with state (`streams.num.standby.replicas`).
    pub standby_replicas: usize,
    /// The client tags that each member should have (`streams.rack.aware.assignment.tags`).
    pub rack_aware_tags: Vec<String>,
    /// How often members report the offsets of their tasks (`streams.task.offset.interval.ms`).
    pub task_offset_interval: Duration,
    /// The number of records by which a task that counts as caught up may lag (`streams.acceptable.recovery.lag`).
    pub acceptable_recovery_lag: i64,
}

impl Default for StreamsSettings {
    fn default() -> Self {
        Self {
            timing: GroupSettings::default(),
            initial_rebalance_delay: Duration::from_secs(3),
            standby_replicas: 0,
            rack_aware_tags: Vec::new(),
            task_offset_interval: Duration::from_secs(60),
            acceptable_recovery_lag: 10_000,
        }
    }
}

/// The conversions of groups with members that are allowed. Empty groups can always be converted.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct MigrationPolicy {
    /// From a classic group to a consumer group.
    pub upgrades: bool,
    /// From a consumer group to a classic group.
    pub downgrades: bool,
}

/// Group coordinator settings. The broker's configuration has already validated the values.
#[derive(Clone, Debug)]
pub struct GroupCoordinatorConfig {
    /// Number of partitions of `__consumer_offsets` until the topic exists (`offsets.topic.num.partitions`).
    pub offsets_topic_partitions: i32,
    /// Shortest session timeout that a member may request (`group.min.session.timeout.ms`).
    pub session_timeout_min: Duration,
    /// Longest session timeout that a member may request (`group.max.session.timeout.ms`).
    pub session_timeout_max: Duration,
    /// How long an empty group waits for more members (`group.initial.rebalance.delay.ms`).
    pub initial_rebalance_delay: Duration,
    /// Maximum number of members in a classic group (`group.max.size`).
    pub group_size_max: usize,
    /// Maximum number of members in a consumer group (`group.consumer.max.size`).
    pub consumer_group_size_max: usize,
    /// Maximum number of members in a share group (`group.share.max.size`).
    pub share_group_size_max: usize,
    /// Maximum number of members in a streams group (`group.streams.max.size`).
    pub streams_group_size_max: usize,
    /// How long an attempt to initialize share partitions may take before it is given up and repeated
    /// (`group.share.initialize.retry.interval.ms`).
    pub share_initialize_retry_interval: Duration,
    /// The assignors that members may ask for; the first is the default (`group.consumer.assignors`).
    pub assignors: Vec<Assignor>,
    /// The conversions that groups with members may undergo (`group.consumer.migration.policy`).
    pub migration: MigrationPolicy,
    /// Whether responses to heartbeats wait for a change of the assignment, and waiting members get short intervals
    /// (`group.consumer.heartbeat.hold.enable`).
    pub holds_heartbeats: bool,
    /// How long a new member may wait in a join phase before it is considered dead. Fixed at 5 minutes; not a
    /// property.
    pub new_member_join_timeout: Duration,
    /// Maximum length, in characters, of the metadata stored with a committed offset (`offset.metadata.max.bytes`).
    pub offset_metadata_length_max: usize,
    /// How long offsets are kept after they are last in use (`offsets.retention.minutes`).
    pub offsets_retention: Duration,
    /// How often to check for expired offsets (`offsets.retention.check.interval.ms`).
    pub offsets_retention_check_interval: Duration,
    /// How long a response may wait for its records to be committed (`offsets.commit.timeout.ms`).
    pub commit_timeout: Duration,
    /// Bytes per read while loading (`offsets.load.buffer.size`).
    pub load_buffer_bytes: usize,
    /// Maximum size of a record batch in bytes: `max.message.bytes` of `__consumer_offsets`.
    pub batch_bytes_max: usize,
    /// Maximum number of requests queued for one partition of `__consumer_offsets`. Not a property.
    pub mailbox_capacity: usize,
    /// The memory that all coordinators of the node share (`memory.limit.bytes`). `None` if it has no limit.
    pub budget: Option<Arc<CoordinatorBudget>>,
}

impl Default for GroupCoordinatorConfig {
    fn default() -> Self {
        Self {
            offsets_topic_partitions: 50,
            session_timeout_min: Duration::from_secs(6),
            session_timeout_max: Duration::from_secs(30 * 60),
            initial_rebalance_delay: Duration::from_secs(3),
            group_size_max: i32::MAX as usize,
            consumer_group_size_max: i32::MAX as usize,
            share_group_size_max: 200,
            streams_group_size_max: i32::MAX as usize,
            share_initialize_retry_interval: Duration::from_secs(30),
            assignors: vec![Assignor::Uniform, Assignor::Range],
            migration: MigrationPolicy {
                upgrades: true,
                downgrades: true,
            },
            holds_heartbeats: false,
            new_member_join_timeout: Duration::from_secs(5 * 60),
            offset_metadata_length_max: 4096,
            offsets_retention: Duration::from_secs(7 * 24 * 60 * 60),
            offsets_retention_check_interval: Duration::from_secs(10 * 60),
            commit_timeout: Duration::from_secs(5),
            load_buffer_bytes: 5 * 1024 * 1024,
            batch_bytes_max: 1_048_588,
            mailbox_capacity: 1024,
            budget: None,
        }
    }
}
