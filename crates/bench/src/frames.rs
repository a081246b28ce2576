//! Wire formats: batches and requests that are encoded once, and responses that are decoded only as far as necessary.

pub(crate) mod batches;
pub(crate) mod cursor;
pub(crate) mod requests;
pub(crate) mod responses;

/// The request versions that the load generator uses. In these versions, Produce and Fetch identify topics by name. The
/// floor server does not support topic ids.
pub(crate) mod versions {
    /// Produce.
    pub(crate) const PRODUCE: i16 = 12;
    /// Fetch.
    pub(crate) const FETCH: i16 = 12;
    /// ListOffsets.
    pub(crate) const LIST_OFFSETS: i16 = 7;
    /// ListOffsets for the local start of a log.
    pub(crate) const LIST_LOCAL_OFFSETS: i16 = 8;
    /// AlterPartitionReassignments.
    pub(crate) const ALTER_PARTITION_REASSIGNMENTS: i16 = 0;
    /// ElectLeaders.
    pub(crate) const ELECT_LEADERS: i16 = 2;
    /// Metadata.
    pub(crate) const METADATA: i16 = 12;
    /// CreateTopics.
    pub(crate) const CREATE_TOPICS: i16 = 7;
    /// CreatePartitions.
    pub(crate) const CREATE_PARTITIONS: i16 = 3;
    /// DeleteTopics.
    pub(crate) const DELETE_TOPICS: i16 = 5;
    /// ApiVersions.
    pub(crate) const API_VERSIONS: i16 = 3;
    /// InitProducerId.
    pub(crate) const INIT_PRODUCER_ID: i16 = 4;
    /// FindCoordinator.
    pub(crate) const FIND_COORDINATOR: i16 = 4;
    /// JoinGroup.
    pub(crate) const JOIN_GROUP: i16 = 9;
    /// SyncGroup.
    pub(crate) const SYNC_GROUP: i16 = 5;
    /// Heartbeat.
    pub(crate) const HEARTBEAT: i16 = 4;
    /// ConsumerGroupHeartbeat.
    pub(crate) const CONSUMER_GROUP_HEARTBEAT: i16 = 1;
    /// ShareGroupHeartbeat.
    pub(crate) const SHARE_GROUP_HEARTBEAT: i16 = 1;
    /// ShareFetch.
    pub(crate) const SHARE_FETCH: i16 = 2;
    /// EndTxn.
    pub(crate) const END_TXN: i16 = 5;
    /// IncrementalAlterConfigs.
    pub(crate) const INCREMENTAL_ALTER_CONFIGS: i16 = 1;
    /// OffsetFetch.
    pub(crate) const OFFSET_FETCH: i16 = 8;
    /// OffsetCommit.
    pub(crate) const OFFSET_COMMIT: i16 = 8;
}

/// The correlation id of every frame. It can be constant because responses arrive in order.
pub(crate) const CORRELATION_ID: i32 = 0x0d0b_1e00;
/// The client id of the load generator.
pub(crate) const CLIENT_ID: &str = "bench";
