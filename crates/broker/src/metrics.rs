//! The metrics of a node: their definitions, and their values at one point in time.
//!
//! The names are those under which the public rule files for Prometheus' JMX exporter show Kafka's metrics, so that
//! existing dashboards and alerts work. Where two widespread files differ, a metric has both names. Metrics without a
//! counterpart in Kafka begin with `dohle_`. A metric of a feature that does not exist here is left out instead of
//! shown as zero.

mod caught_up;
mod collection;
mod controller;
mod groups;
mod memory;
mod mirrors;
mod partitions;
mod quotas;
mod recent;
pub(crate) mod remote_storage;
mod requests;
pub(crate) mod share_groups;
mod telemetry;
mod values;

pub use caught_up::HealthError;
pub use collection::NodeMonitor;
pub(crate) use collection::Sources;
pub use values::{Family, Number, Sample, Value, Values};

/// How the values of a metric develop.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Kind {
    /// A value that goes up and down.
    Gauge,
    /// A value that only goes up, from 0 at the start of the process. The name ends in `_total`.
    Counter,
    /// A counter whose name does not end in `_total`, because Kafka's does not.
    Count,
    /// Durations in seconds, counted by their size.
    Histogram,
}

/// One metric.
#[derive(Debug)]
pub struct Definition {
    /// The name of the metric in Prometheus' text format.
    pub name: &'static str,
    /// The name of the metric in the JMX exporter's own rules for Kafka, if that differs.
    pub other_name: Option<&'static str>,
    /// How the values of the metric develop.
    pub kind: Kind,
    /// The names of the metric's labels.
    pub labels: &'static [&'static str],
    /// The meaning of the metric, in one sentence.
    pub meaning: &'static str,
}

impl Definition {
    /// Returns both names of the metric, or its only one.
    pub fn names(&self) -> impl Iterator<Item = &'static str> {
        std::iter::once(self.name).chain(self.other_name)
    }
}

macro_rules! other_name {
    () => {
        None
    };
    ($name:literal) => {
        Some($name)
    };
}

macro_rules! metrics {
    ($($id:ident = $kind:ident $name:literal $(or $other:literal)? [$($label:literal),*], $meaning:literal;)*) => {
        $(
            #[doc = $meaning]
            pub static $id: Definition = Definition {
                name: $name,
                other_name: other_name!($($other)?),
                kind: Kind::$kind,
                labels: &[$($label),*],
                meaning: $meaning,
            };
        )*

        /// Every metric of a node.
        pub static DEFINITIONS: &[&Definition] = &[$(&$id),*];
    };
}

metrics! {
    ACTIVE_CONTROLLER = Gauge "kafka_controller_kafkacontroller_activecontrollercount" [],
        "1 on the active controller, 0 on the others. The sum over all nodes is 1 in a healthy cluster.";
    ACTIVE_BROKERS = Gauge "kafka_controller_kafkacontroller_activebrokercount" [],
        "The registered brokers that serve clients.";
    FENCED_BROKERS = Gauge "kafka_controller_kafkacontroller_fencedbrokercount" [],
        "The registered brokers that do not serve clients: they are down, starting or cut off.";
    GLOBAL_TOPICS = Gauge "kafka_controller_kafkacontroller_globaltopiccount" [], "The topics of the cluster.";
    GLOBAL_PARTITIONS = Gauge "kafka_controller_kafkacontroller_globalpartitioncount" [], "The partitions of the cluster.";
    OFFLINE_PARTITIONS = Gauge "kafka_controller_kafkacontroller_offlinepartitionscount" [],
        "The partitions without a leader. They can be neither written nor read.";
    PREFERRED_IMBALANCE = Gauge "kafka_controller_kafkacontroller_preferredreplicaimbalancecount" [],
        "The partitions that another replica than the preferred one leads.";
    LAST_APPLIED_OFFSET = Gauge "kafka_controller_kafkacontroller_lastappliedrecordoffset" [],
        "The offset of the last entry of the metadata log that this controller has applied.";
    UNCLEAN_ELECTIONS = Counter "kafka_controller_controllerstats_uncleanleaderelections_total" [],
        "Elections of a leader that may lack committed records. Each may have lost data.";
    ELIGIBLE_ELECTIONS = Counter "kafka_controller_controllerstats_electionfromeligibleleaderreplicas_total" [],
        "Elections of an eligible leader replica: it had left the in-sync replicas, but has every committed record.";
    WAITING_STOPS = Gauge "dohle_nodes_waiting_to_stop" [],
        "The nodes that have been told to stop, and that the cluster cannot do without yet. Only on the active controller.";
    BALANCING = Gauge "dohle_auto_balance_running" ["reason"],
        "1 while the controller balances for this reason: `new-broker`, `absent-broker` or `imbalance`.";
    BALANCING_MOVES = Gauge "dohle_auto_balance_moves" ["state"],
        "The moves of automatic balancing that are `copying` a partition, or are `planned` and have not started.";

    RAFT_STATE = Gauge "kafka_server_raftmetrics_current_state" ["current_state"],
        "Always 1. The label is `leader`, `follower`, `candidate` or `observer`.";
    RAFT_STATE_INFO = Gauge "kafka_server_raft_metrics_current_state_info" ["state"],
        "The same as `kafka_server_raftmetrics_current_state`.";
    RAFT_LEADER = Gauge "kafka_server_raftmetrics_current_leader" or "kafka_server_raft_metrics_current_leader" [],
        "The `node.id` of the active controller, -1 if it is not known.";
    RAFT_VOTE = Gauge "kafka_server_raftmetrics_current_vote" or "kafka_server_raft_metrics_current_vote" [],
        "The `node.id` of the controller that this one has last voted for, -1 if there is none.";
    RAFT_EPOCH = Gauge "kafka_server_raftmetrics_current_epoch" or "kafka_server_raft_metrics_current_epoch" [],
        "The number of elections of an active controller.";
    RAFT_LOG_END = Gauge "kafka_server_raftmetrics_log_end_offset" or "kafka_server_raft_metrics_log_end_offset" [],
        "The end of this controller's metadata log.";
    RAFT_HIGH_WATERMARK = Gauge "kafka_server_raftmetrics_high_watermark" or "kafka_server_raft_metrics_high_watermark" [],
        "The offset up to which this controller has applied the metadata log.";
    RAFT_APPEND_RATE = Gauge "kafka_server_raftmetrics_append_records_rate" or "kafka_server_raft_metrics_append_records_rate" [],
        "Entries per second that this controller has appended to the metadata log as the active one.";
    RAFT_FETCH_RATE = Gauge "kafka_server_raftmetrics_fetch_records_rate" or "kafka_server_raft_metrics_fetch_records_rate" [],
        "Entries per second that this controller has received from the active one.";
    RAFT_COMMIT_LATENCY = Gauge "kafka_server_raftmetrics_commit_latency_avg" or "kafka_server_raft_metrics_commit_latency_avg" [],
        "The average time until an entry is committed, in milliseconds. `NaN` if there was none.";
    RAFT_BYTES_IN = Counter "kafka_server_raftchannelmetrics_incoming_byte_total"
        or "kafka_server_raft_channel_metrics_incoming_byte_total" [],
        "Bytes received from other controllers in responses.";
    RAFT_BYTES_OUT = Counter "kafka_server_raftchannelmetrics_outgoing_byte_total"
        or "kafka_server_raft_channel_metrics_outgoing_byte_total" [],
        "Bytes sent to other controllers in requests.";
    RAFT_REQUESTS = Counter "kafka_server_raftchannelmetrics_request_total"
        or "kafka_server_raft_channel_metrics_request_total" [],
        "Requests to other controllers.";
    RAFT_RESPONSES = Counter "kafka_server_raftchannelmetrics_response_total"
        or "kafka_server_raft_channel_metrics_response_total" [],
        "Responses of other controllers.";

    BROKER_STATE = Gauge "kafka_server_kafkaserver_brokerstate" [], "3 for a broker that runs.";
    BROKER_METADATA_OFFSET = Gauge "kafka_server_brokermetadatametrics_last_applied_record_offset"
        or "kafka_server_broker_metadata_metrics_last_applied_record_offset" [],
        "The offset of the last entry of the metadata log whose changes this broker serves.";
    LEADERS = Gauge "kafka_server_replicamanager_leadercount" [], "The partitions that this broker leads.";
    PARTITIONS = Gauge "kafka_server_replicamanager_partitioncount" [], "The partitions with a replica on this broker.";
    UNDER_REPLICATED = Gauge "kafka_server_replicamanager_underreplicatedpartitions" [],
        "The partitions led by this broker with a replica that is not in sync.";
    UNDER_MIN_ISR = Gauge "kafka_server_replicamanager_underminisrpartitioncount" [],
        "The partitions led by this broker that refuse records sent with `acks=all`: too few replicas are in sync.";
    AT_MIN_ISR = Gauge "kafka_server_replicamanager_atminisrpartitioncount" [],
        "The partitions led by this broker that would refuse records sent with `acks=all` without one more replica.";
    OFFLINE_REPLICAS = Gauge "kafka_server_replicamanager_offlinereplicacount" [],
        "The replicas of this broker that cannot be used, because their log directory has failed or they wait for the bucket.";
    REASSIGNING = Gauge "kafka_server_replicamanager_reassigningpartitions" [],
        "The partitions led by this broker that are being moved.";

    BYTES_IN = Counter "kafka_server_brokertopicmetrics_bytesin_total" ["topic"],
        "Bytes appended by producers. This metric and the next ones also exist without the label, as the sum over all topics.";
    RECORDS_IN = Counter "kafka_server_brokertopicmetrics_messagesin_total" ["topic"], "Records appended by producers.";
    BYTES_OUT = Counter "kafka_server_brokertopicmetrics_bytesout_total" ["topic"], "Bytes sent to consumers.";
    PRODUCE_REQUESTS = Counter "kafka_server_brokertopicmetrics_totalproducerequests_total" ["topic"],
        "Produce requests. One with several partitions counts for each.";
    FAILED_PRODUCE_REQUESTS = Counter "kafka_server_brokertopicmetrics_failedproducerequests_total" ["topic"],
        "Produce requests that failed for another reason than a wrong leader, an unknown topic or a batch that is too large.";
    FETCH_REQUESTS = Counter "kafka_server_brokertopicmetrics_totalfetchrequests_total" ["topic"],
        "Fetch requests of consumers and followers. One counts for each partition that is not idle in its session.";
    FAILED_FETCH_REQUESTS = Counter "kafka_server_brokertopicmetrics_failedfetchrequests_total" ["topic"],
        "Fetch requests that failed unexpectedly.";
    REPLICATION_BYTES_IN = Counter "kafka_server_brokertopicmetrics_replicationbytesin_total" [],
        "Bytes fetched from leaders on other brokers.";
    REPLICATION_BYTES_OUT = Counter "kafka_server_brokertopicmetrics_replicationbytesout_total" [],
        "Bytes sent to followers on other brokers.";

    REQUESTS = Counter "kafka_network_requestmetrics_requests_total" ["request", "version"],
        "Answered requests by API. Fetches count as `FetchConsumer` or `FetchFollower`.";
    REQUEST_ERRORS = Counter "kafka_network_requestmetrics_errors_total" ["request", "error"],
        "Error codes in responses. A response may contain several. Success is not counted.";
    REQUEST_TIMES = Gauge "kafka_network_requestmetrics_totaltimems" ["request", "quantile"],
        "The time from the arrival of a request to its response, in milliseconds, over the last minute or since the last scrape \
         before it. It includes the time for which a fetch waits for new records.";
    REQUEST_COUNT = Count "kafka_network_requestmetrics_totaltimems_count" ["request"], "Answered requests.";
    REQUEST_DURATIONS = Histogram "dohle_request_duration_seconds" ["request"], "The same times as a histogram.";

    CONNECTIONS = Gauge "kafka_server_socket_server_metrics_connection_count" ["listener"], "Open connections.";
    CONNECTIONS_BY_SOFTWARE = Gauge "kafka_server_socket_server_metrics_connections_software"
        ["clientSoftwareName", "clientSoftwareVersion", "listener"],
        "Open connections by the client's name and version. Clients older than Kafka 2.4 send neither.";
    CONNECTIONS_ACCEPTED = Counter "dohle_connections_accepted_total" [], "Accepted connections.";
    CONNECTIONS_REFUSED = Counter "dohle_connections_refused_total" [],
        "Connections closed unserved, because their address had too many or exceeded its quota.";
    CONNECTIONS_EXPIRED = Gauge "kafka_network_socketserver_expiredconnectionskilledcount" [],
        "Connections closed because they were idle for `connections.max.idle.ms`.";
    NETWORK_IDLE = Gauge "kafka_network_socketserver_networkprocessoravgidle_percent"
        or "kafka_network_socketserver_networkprocessoravgidlepercent" [],
        "The share of time for which the threads that serve clients were idle, from 0 to 1, over the last minute or since the last \
         scrape before it.";
    HANDLERS_IDLE = Gauge "kafka_server_kafkarequesthandlerpool_requesthandleravgidle_percent" [],
        "The same, because the same threads handle requests.";

    QUOTA_LIMIT = Gauge "dohle_quota_limit" ["resource", "user", "clientId", "ip"],
        "The limit of a [quota](quotas.md#metrics) that was used in the last 30 to 60 seconds. The next metrics cover that time.";
    QUOTA_THROTTLE_TIME = Gauge "kafka_server_quota_throttle_time" ["resource", "user", "clientId", "ip"],
        "The average of the delays that the quota has caused, in milliseconds. 0 if there was none.";
    QUOTA_BYTE_RATE = Gauge "kafka_server_quota_byte_rate" ["resource", "user", "clientId", "ip"],
        "Bytes per second that were produced or fetched.";
    QUOTA_REQUEST_TIME = Gauge "kafka_server_quota_request_time" ["resource", "user", "clientId", "ip"],
        "Request time, in percent of one thread.";
    QUOTA_MUTATION_RATE = Gauge "kafka_server_quota_mutation_rate" ["resource", "user", "clientId", "ip"],
        "Partitions per second that were created or deleted, reported by the active controller.";
    QUOTA_CONNECTION_RATE = Gauge "dohle_quota_connection_rate" ["resource", "user", "clientId", "ip"],
        "Connections per second that were accepted.";

    PARTITION_UNDER_REPLICATED = Gauge "kafka_cluster_partition_underreplicated" ["topic", "partition"],
        "1 if the partition, led by this broker, has a replica that is not in sync.";
    PARTITION_UNDER_MIN_ISR = Gauge "kafka_cluster_partition_underminisr" ["topic", "partition"],
        "1 if the partition, led by this broker, refuses records sent with `acks=all`.";
    PARTITION_AT_MIN_ISR = Gauge "kafka_cluster_partition_atminisr" ["topic", "partition"],
        "1 if the partition, led by this broker, has just enough replicas in sync.";
    PARTITION_IN_SYNC = Gauge "kafka_cluster_partition_insyncreplicascount" ["topic", "partition"],
        "The replicas that are in sync, reported by the leader.";
    PARTITION_REPLICAS = Gauge "kafka_cluster_partition_replicascount" ["topic", "partition"],
        "The replicas of the partition, reported by the leader.";

    LOG_SIZE = Gauge "kafka_log_log_size" ["topic", "partition"], "The size of a replica on this broker, in bytes.";
    LOG_START = Gauge "kafka_log_log_logstartoffset" ["topic", "partition"], "The offset of the first record.";
    LOG_END = Gauge "kafka_log_log_logendoffset" ["topic", "partition"], "The offset of the next record.";
    OFFLINE_DIRECTORIES = Gauge "kafka_log_logmanager_offlinelogdirectorycount" [], "The log directories that have failed.";
    DIRECTORY_OFFLINE = Gauge "kafka_log_logmanager_logdirectoryoffline" ["logDirectory"],
        "1 if the log directory has failed.";
    CORDONED_DIRECTORIES = Gauge "kafka_log_logmanager_cordonedlogdirectorycount" [],
        "The log directories that receive no new partitions.";
    DIRECTORY_MOVES_LAG = Gauge "kafka_server_replicaalterlogdirsmanager_maxlag" [],
        "The largest number of records that a replica still has to copy to another log directory of this broker.";
    COMPACTION_RECOPIED = Gauge "kafka_log_logcleaner_cleaner_recopy_percent" [],
        "The size of a log after its last compaction, in percent of the size before.";
    COMPACTION_BUFFER = Gauge "kafka_log_logcleaner_max_buffer_utilization_percent" [],
        "How much of the memory for keys the last compaction used, in percent.";
    COMPACTION_SECONDS = Gauge "kafka_log_logcleaner_max_clean_time_secs" [], "How long the last compaction took, in seconds.";
    COMPACTION_DELAY = Gauge "kafka_log_logcleaner_max_compaction_delay_secs" [],
        "By how much the last compacted log had exceeded `max.compaction.lag.ms`, in seconds.";
    COMPACTION_DIRTY = Gauge "kafka_log_logcleanermanager_max_dirty_percent" [],
        "The largest share of new records in a log that waits for compaction, in percent.";
    COMPACTION_CHECKED = Gauge "kafka_log_logcleanermanager_time_since_last_run_ms" [],
        "The time since the broker last looked for logs to compact, in milliseconds.";
    UNCLEANABLE = Gauge "kafka_log_logcleanermanager_uncleanable_partitions_count" ["logDirectory"],
        "The logs that cannot be compacted, because they are damaged. The log names the reason.";
    UNCLEANABLE_BYTES = Gauge "kafka_log_logcleanermanager_uncleanable_bytes" ["logDirectory"],
        "The size of the logs that cannot be compacted, in bytes.";
    DIRECTORY_FREE = Gauge "dohle_log_directory_free_bytes" ["logDirectory"],
        "The free space on the disk of a log directory, in bytes.";
    DIRECTORY_FULL = Gauge "dohle_log_directory_almost_full" ["logDirectory"],
        "1 if the disk of a log directory is almost full, so that records of producers are refused.";
    DIRECTORY_TRUNCATED = Gauge "dohle_log_directory_truncated_bytes" ["logDirectory"],
        "The size of the [truncated records](disaster-recovery.md#truncated-records) that a log directory keeps, in bytes.";
    DIRECTORY_CHECK_AGE = Gauge "dohle_log_directory_check_age_seconds" ["logDirectory"],
        "The time since the [background check](damaged-records.md) has last read all segments of a log directory. During \
         the first pass, the time since that began.";
    DAMAGED_REPLICAS = Gauge "dohle_damaged_replicas" [],
        "The replicas on this broker that lack [records which they have had](damaged-records.md).";
    LOST_OFFSETS = Gauge "dohle_lost_offsets" [],
        "The offsets of these records that no replica can provide, until an operator accepts their loss.";
    REPAIRED_SEGMENTS = Counter "dohle_repaired_segments_total" [],
        "The segments that this broker has replaced, or whose indexes or leader epochs a check has rebuilt.";
    CLOCK_LEAD = Gauge "dohle_clock_ahead_seconds" [],
        "By how much this broker's clock is ahead of most other brokers', if that is more than five minutes. Otherwise 0.";
    CLOCK_LAG = Gauge "dohle_clock_behind_seconds" [],
        "By how much this broker's clock is behind most other brokers', if it uses their time instead. Otherwise 0.";
    CERTIFICATE_END = Gauge "dohle_certificate_not_after_timestamp_seconds" ["store"],
        "When a key store or a trust store stops working, because a certificate ends. The label is its path.";
    CERTIFICATE_START = Gauge "dohle_certificate_not_before_timestamp_seconds" ["store"],
        "When the life of that certificate began.";
    MEMORY_BUDGET_USE = Gauge "dohle_memory_budget_used_ratio" ["budget"],
        "The used share of a [memory budget](memory-limit.md#what-a-node-stores): `partitions`, `coordinators` or `producers`. \
         Refusals begin at 1. Only on a broker with a memory limit.";

    BUCKET_USABLE = Gauge "dohle_remote_bucket_usable" [],
        "1 if this broker could use the bucket of [tiered storage](#tiered-storage) at its last look.";
    BUCKET_READ_ONLY = Gauge "dohle_remote_bucket_read_only" [],
        "1 in the rehearsal of a restore, which uploads nothing.";
    REMOTE_CACHE = Gauge "dohle_remote_cache_bytes" [],
        "The size of the downloaded records that this broker keeps.";
    BACKUP_AGE = Gauge "dohle_remote_backup_age_seconds" [],
        "The age of this broker's backups of metadata and committed offsets. Missing if it makes none, or does not know.";
    BACKUP_BEHIND = Gauge "dohle_remote_backup_behind" [],
        "1 if these backups fail, or are more than ten minutes late.";
    REMOTE_COPY_AGE = Gauge "dohle_remote_copy_lag_seconds" ["topic"],
        "How long the oldest record that is not uploaded has waited at most. 0 if there is none.";
    REMOTE_COPY_MAX_AGE = Gauge "dohle_remote_copy_max_age_seconds" [],
        "The limit of that time, `remote.log.copy.max.age.ms`. Missing if there is none.";
    REMOTE_OVERDUE = Gauge "dohle_remote_overdue_partitions" ["topic"],
        "The partitions led by this broker that exceed this limit.";
    REMOTE_UNKNOWN = Gauge "dohle_remote_unknown_partitions" ["topic"],
        "The partitions led by this broker whose remote size or upload lag is not known.";
    REMOTE_WAITING = Gauge "dohle_remote_waiting_partitions" ["topic"],
        "The partitions that are offline, because this broker waits for the bucket before it leads them.";
    REMOTE_FAILING = Gauge "dohle_remote_failing_partitions" ["topic"],
        "The replicas on this broker whose uploads or deletions fail, or that have a missing or damaged object.";
    REMOTE_SIZE = Gauge "kafka_server_brokertopicmetrics_remotelogsizebytes" ["topic"],
        "The size of the remote segments. This metric and the next ones also exist without the label, as sums.";
    REMOTE_SEGMENTS = Gauge "kafka_server_brokertopicmetrics_remotelogmetadatacount" ["topic"],
        "The number of remote segments.";
    REMOTE_COPY_LAG_SEGMENTS = Gauge "kafka_server_brokertopicmetrics_remotecopylagsegments" ["topic"],
        "The sealed segments that wait for their upload.";
    REMOTE_COPY_LAG_BYTES = Gauge "kafka_server_brokertopicmetrics_remotecopylagbytes" ["topic"],
        "The size of the sealed segments that wait for their upload.";
    REMOTE_DELETE_LAG_SEGMENTS = Gauge "kafka_server_brokertopicmetrics_remotedeletelagsegments" ["topic"],
        "The remote segments that wait for their deletion.";
    REMOTE_DELETE_LAG_BYTES = Gauge "kafka_server_brokertopicmetrics_remotedeletelagbytes" ["topic"],
        "The size of the remote segments that wait for their deletion.";
    REMOTE_COPY_BYTES = Counter "kafka_server_brokertopicmetrics_remotecopybytes_total" ["topic"],
        "Bytes of records uploaded to the bucket.";
    REMOTE_COPY_REQUESTS = Counter "kafka_server_brokertopicmetrics_remotecopyrequests_total" ["topic"],
        "Attempts to upload a segment.";
    REMOTE_COPY_ERRORS = Counter "kafka_server_brokertopicmetrics_remotecopyerrors_total" ["topic"],
        "Uploads that have failed.";
    REMOTE_FETCH_BYTES = Counter "kafka_server_brokertopicmetrics_remotefetchbytes_total" ["topic"],
        "Bytes of records downloaded from the bucket. Reads from the cache do not count.";
    REMOTE_FETCH_REQUESTS = Counter "kafka_server_brokertopicmetrics_remotefetchrequests_total" ["topic"],
        "Attempts to download an object for a reader.";
    REMOTE_FETCH_ERRORS = Counter "kafka_server_brokertopicmetrics_remotefetcherrors_total" ["topic"],
        "Downloads that have failed.";
    REMOTE_DELETE_REQUESTS = Counter "kafka_server_brokertopicmetrics_remotedeleterequests_total" ["topic"],
        "Attempts to delete a remote segment.";
    REMOTE_DELETE_ERRORS = Counter "kafka_server_brokertopicmetrics_remotedeleteerrors_total" ["topic"],
        "Deletions of remote segments that have failed.";
    REMOTE_STATE_REQUESTS = Counter "kafka_server_brokertopicmetrics_buildremotelogauxstaterequests_total" ["topic"],
        "Attempts to build the state with which a replica continues after the remote records, counted by the leader.";
    REMOTE_STATE_ERRORS = Counter "kafka_server_brokertopicmetrics_buildremotelogauxstateerrors_total" ["topic"],
        "Attempts to build that state that have failed.";

    MIRROR_TOPICS = Gauge "dohle_mirror_topics" ["mirror", "state"],
        "The topics of a [mirror](#mirrors) that are `mirroring`, `paused`, `stopping` or `stopped`.";
    MIRROR_LAG = Gauge "dohle_mirror_lag_records" ["mirror", "topic"],
        "The offsets that the partitions led by this broker have yet to copy. Missing if one is failed or stalled.";
    MIRROR_LAG_SECONDS = Gauge "dohle_mirror_lag_seconds" ["mirror", "topic"],
        "How far the slowest of them is behind the source. Those that have failed or do not know it are left out.";
    MIRROR_STALLED = Gauge "dohle_mirror_stalled_partitions" ["mirror", "topic"],
        "The partitions led by this broker that retry after an error, or have not heard from the source for 30 seconds.";
    MIRROR_FAILED = Gauge "dohle_mirror_failed_partitions" ["mirror", "topic"],
        "The partitions led by this broker that copy nothing until an operator decides.";
    MIRROR_OFFSETS_AGE = Gauge "dohle_mirror_offsets_age_seconds" ["mirror"],
        "The age of the groups' copied offsets. Until a new coordinator has copied any, the time since it took over.";
    MIRROR_METADATA_AGE = Gauge "dohle_mirror_metadata_age_seconds" ["mirror"],
        "The same for the copied topics, settings, ACLs and quotas.";
    MIRROR_SOURCE_FAILING = Gauge "dohle_mirror_source_failing" ["mirror"],
        "1 if the coordinator's last attempt to use the source has failed.";
    MIRROR_ERRORS = Gauge "dohle_mirror_errors" ["mirror"],
        "The findings about topics, settings, ACLs or quotas that cannot be copied.";
    MIRROR_UNCOPIED = Gauge "dohle_mirror_uncopied_records" ["mirror", "topic"],
        "The offsets that the source has beyond the copied ones of a stopped topic. Missing if that is not known.";

    GROUPS = Gauge "dohle_groups" ["state"], "The groups that this broker coordinates, by their state.";
    GROUPS_BY_PROTOCOL = Gauge "kafka_server_group_coordinator_metrics_group_count" ["protocol"],
        "The groups that this broker coordinates, by their type: `classic`, `consumer`, `share` or `streams`.";
    GROUP_MEMBERS = Gauge "kafka_consumergroup_members" ["consumergroup"], "The members of a group.";
    GROUP_OFFSET = Gauge "kafka_consumergroup_current_offset" ["consumergroup", "topic", "partition"],
        "The committed offset of a group, reported by its coordinator.";
    GROUP_LAG = Gauge "kafka_consumergroup_lag" ["consumergroup", "topic", "partition"],
        "The [lag](#consumer-lag) of a group: the offsets from the next record that it has to process to the end. Missing if it is not known.";
    GROUP_LAG_SECONDS = Gauge "kafka_consumergroup_lag_seconds" ["consumergroup", "topic", "partition"],
        "The age of that record. 0 if there is none.";
    GROUP_LAG_UNKNOWN = Gauge "dohle_group_lag_unknown_partitions" ["group", "topic", "cause"],
        "The partitions in which the lag of a group of any type is not known, by its [cause](#consumer-lag). Missing if there are none.";
    GROUP_DELETED_UNREAD = Gauge "dohle_group_deleted_unread_records" ["group", "topic"],
        "The offsets that were deleted before a group of any type has reached them. Missing if there are none.";
    GROUP_REBALANCED = Gauge "dohle_consumergroup_last_rebalance_timestamp_seconds" ["consumergroup", "reason"],
        "When a group has rebalanced last, in seconds since 1970, and why.";
    GROUPS_OMITTED = Gauge "dohle_consumergroups_omitted" [],
        "Groups without lag metrics, because the groups of this broker read more than 10,000 partitions.";

    SHARE_BACKLOG = Gauge "dohle_sharegroup_backlog" ["group", "topic", "partition"],
        "The records that a [share group](queues.md#monitoring) has neither acknowledged nor archived, reported by its coordinator.";
    SHARE_OLDEST_AGE = Gauge "dohle_sharegroup_oldest_record_age_seconds" ["group", "topic", "partition"],
        "The age of the oldest of these records. 0 if there is none.";
    SHARE_GROUPS_OMITTED = Gauge "dohle_sharegroups_omitted" [],
        "Share groups without these two metrics, because this broker coordinates groups with more than 10,000 share partitions.";
    SHARE_ACQUIRED = Gauge "dohle_sharegroup_acquired_records" ["group", "topic", "partition"],
        "The records that members are working on, reported by the leader while the group has a session with it.";
    SHARE_PAUSED = Gauge "dohle_sharegroup_paused_records" ["group", "topic", "partition"],
        "The records that wait for the end of a [pause between attempts](queues.md#a-pause-between-attempts).";
    SHARE_IN_FLIGHT = Gauge "kafka_server_sharepartitionmetrics_inflightmessagecount" ["group", "topic", "partition"],
        "The records from the oldest unfinished one to the newest delivered one. Without pauses, `share.partition.max.record.locks` limits them.";
    SHARE_REDELIVERIES = Counter "dohle_sharegroup_redeliveries_total" ["group", "topic", "partition"],
        "Deliveries of records after their first one.";
    SHARE_EXPIRED_LOCKS = Counter "kafka_server_sharepartitionmetrics_acquisitionlocktimeout_total" ["group", "topic", "partition"],
        "Records whose lock has expired before they were acknowledged.";
    SHARE_PARTITIONS_OMITTED = Gauge "dohle_sharepartitions_omitted" [],
        "Share partitions without these five metrics, because this broker leads more than 10,000.";
    SHARE_BLOCKING_OFFSET = Gauge "dohle_sharegroup_blocking_offset" ["group", "topic", "partition"],
        "The offset of a record that [blocks its partition](queues.md#a-record-that-blocks-its-partition). Exists only while it does.";
    SHARE_ACKNOWLEDGEMENTS = Counter "kafka_server_sharegroupmetrics_recordacknowledgements_total" ["ackType"],
        "Acknowledged records, by type: `Accept`, `Release`, `Reject` or `Renew`.";
    SHARE_SESSIONS = Gauge "kafka_server_sharesessioncache_sharesessionscount" [], "The share sessions with this broker.";
    SHARE_SESSION_PARTITIONS = Gauge "kafka_server_sharesessioncache_sharepartitionscount" [], "The partitions in these sessions.";
    DEAD_LETTERS = Count "kafka_server_sharegroupmetrics_deadletterqueuerecordcount_count" ["group"],
        "Dead letters that this broker has written.";
    DEAD_LETTERS_GIVEN_UP = Counter "dohle_sharegroup_dead_letters_given_up_total" ["group"],
        "Records that were archived without their dead letter. The log names the offsets and the reason.";
    DEAD_LETTER_TOPIC_WRONG = Gauge "dohle_sharegroup_dead_letter_topic_wrong" ["group", "cause"],
        "1 while the [dead-letter topic of a group is wrong](queues.md#a-wrong-dead-letter-topic). Exists only then.";
    DEAD_LETTER_REQUESTS = Counter "kafka_server_sharegroupmetrics_deadletterqueuetotalproducerequests_total" ["group"],
        "Attempts to append a batch of dead letters.";
    DEAD_LETTER_FAILED_REQUESTS = Counter "kafka_server_sharegroupmetrics_deadletterqueuefailedproducerequests_total" ["group"],
        "Those of these attempts that have failed.";

    TELEMETRY_INSTANCES = Gauge "kafka_server_client_metrics_instance_count" [],
        "Connected clients that have asked for their [telemetry](client-telemetry.md) subscription.";
    TELEMETRY_PUSHES = Counter "dohle_telemetry_pushes_total" ["outcome"],
        "Pushes of client metrics: `exported`, `dropped` because the collector has rejected them, or `refused` with an error to the client.";
    TELEMETRY_QUEUED = Gauge "dohle_telemetry_queued_bytes" [],
        "The size of the client metrics that wait for the collector.";

    TOPIC_PARTITIONS = Gauge "kafka_topic_partitions" ["topic"],
        "The partitions of a topic, reported by the leader of the first one. This metric and the next ones are those of Kafka exporter.";
    TOPIC_REPLICAS = Gauge "kafka_topic_partition_replicas" ["topic", "partition"], "The replicas of a partition.";
    TOPIC_IN_SYNC = Gauge "kafka_topic_partition_in_sync_replica" ["topic", "partition"], "The replicas that are in sync.";
    TOPIC_UNDER_REPLICATED = Gauge "kafka_topic_partition_under_replicated_partition" ["topic", "partition"],
        "1 if a replica is not in sync.";
    TOPIC_LEADER = Gauge "kafka_topic_partition_leader" ["topic", "partition"], "The `node.id` of the leader.";
    TOPIC_LEADER_PREFERRED = Gauge "kafka_topic_partition_leader_is_preferred" ["topic", "partition"],
        "1 if the preferred replica leads.";
    TOPIC_OFFSET = Gauge "kafka_topic_partition_current_offset" ["topic", "partition"],
        "The offset up to which consumers can read.";
    TOPIC_OLDEST_OFFSET = Gauge "kafka_topic_partition_oldest_offset" ["topic", "partition"], "The offset of the first record.";
    EXPORTER = Gauge "kafka_exporter_build_info" ["version"],
        "Always 1. Dashboards for Kafka exporter find their clusters by it.";

    PROCESS_CPU = Counter "process_cpu_seconds_total" [], "CPU time of the process.";
    PROCESS_MEMORY = Gauge "process_resident_memory_bytes" [], "Resident memory of the process, including mapped files.";
    PROCESS_VIRTUAL_MEMORY = Gauge "process_virtual_memory_bytes" [], "Virtual memory of the process.";
    PROCESS_OPEN_FILES = Gauge "process_open_fds" [], "Open files and connections.";
    PROCESS_OPEN_FILES_MAX = Gauge "process_max_fds" [], "The limit of open files and connections.";
    PROCESS_START = Gauge "process_start_time_seconds" [], "When the process started, in seconds since 1970.";
    DISK_READ = Gauge "kafka_server_kafkaserver_linux_disk_read_bytes" [], "Bytes that the process has read from disks.";
    DISK_WRITTEN = Gauge "kafka_server_kafkaserver_linux_disk_write_bytes" [], "Bytes that the process has written to disks.";
    BUILD_INFO = Gauge "dohle_build_info" ["version", "commit"], "Always 1.";
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;
    use std::fmt::Write;

    use super::*;

    #[test]
    fn names_are_unique_and_meanings_are_sentences() {
        let names: Vec<_> = DEFINITIONS
            .iter()
            .flat_map(|definition| definition.names())
            .collect();
        assert_eq!(names.iter().collect::<BTreeSet<_>>().len(), names.len());

        for Definition {
            name,
            kind,
            meaning,
            ..
        } in DEFINITIONS
        {
            assert!(meaning.ends_with('.'), "{name}");
            assert!(
                ["kafka_", "dohle_", "process_"]
                    .iter()
                    .any(|prefix| name.starts_with(prefix)),
                "{name}"
            );
            assert_eq!(name.ends_with("_total"), *kind == Kind::Counter, "{name}");
        }
    }

    fn table() -> String {
        let mut text = "| Metric | Labels | Meaning |\n| --- | --- | --- |\n".to_owned();
        for definition in DEFINITIONS {
            let quoted = |name: &str| format!("`{name}`");
            let names: Vec<_> = definition.names().map(quoted).collect();
            let labels: Vec<_> = definition
                .labels
                .iter()
                .map(|label| quoted(label))
                .collect();
            writeln!(
                text,
                "| {} | {} | {} |",
                names.join("<br>"),
                labels.join(", "),
                definition.meaning
            )
            .unwrap();
        }

        text
    }

    #[test]
    #[expect(clippy::disallowed_methods, reason = "updates the page on request")]
    fn documentation_lists_all_metrics() {
        const MARK: &str = "metrics.rs. -->\n\n";

        let page = include_str!("../../../docs/metrics.md");
        let (written, listed) = page.split_once(MARK).unwrap();
        let table = table();

        if std::env::var_os("DOHLE_UPDATE_DOCS").is_some() {
            // Read at run time: the test may have been compiled in another clone.
            let path = format!(
                "{}/../../docs/metrics.md",
                std::env::var("CARGO_MANIFEST_DIR").unwrap()
            );
            std::fs::write(path, format!("{written}{MARK}{table}")).unwrap();
        } else {
            assert!(
                listed == table,
                "docs/metrics.md is outdated: run the tests with DOHLE_UPDATE_DOCS=1"
            );
        }
    }
}
