//! Leader and follower state of partitions: append queue, high watermark, waiting fetches, the replica manager.
//!
//! A [`Partition`] is one replica hosted on this broker. The [`ReplicaManager`] holds all of them and follows the
//! cluster metadata. Nothing in this crate knows about requests or sockets.

mod append_completion;
mod append_queue;
mod appending;
mod checkpoints;
mod committing;
mod compaction;
mod current_directory;
mod directory_description;
mod directory_moves;
mod directory_pools;
mod disk_reserve;
mod fetch_session;
mod fetch_waiters;
mod flushing;
mod following;
mod hosted_directory;
mod hosted_topics;
mod hosting;
mod idle_partitions;
mod isr_changes;
mod leader_state;
mod log_ends;
mod log_opening;
mod log_reports;
mod maintenance;
mod mirroring;
mod next_record;
mod out_of_sync;
mod partition;
mod peers;
mod rate_limit;
mod record_deletion;
mod record_source;
mod refused_batches;
mod replica_fetcher;
mod replica_manager;
mod reported_directories;
mod resync;
mod spare_space;
mod strays;
mod throttle;
mod tiering;
mod traffic;
mod traffic_history;
mod truncated_records;

pub use append_completion::{AppendCompletion, AppendResult, AppendsCompleted, ProduceError};
pub use append_queue::RequiredAcks;
pub use compaction::{CompactionFigures, CompactionSettings};
pub use directory_description::{
    DescribeDirectoryError, DirectoryContent, DirectoryDescription, DirectoryError, ReplicaDescription,
};
pub use directory_pools::{DirectoryPools, Fetcher, run_by_directory, run_for_topics};
pub use fetch_session::{FetchSession, PartitionKey};
pub use fetch_waiters::{AwaitedEnd, FetchWaiter};
pub use following::FollowedLeader;
pub use hosted_directory::HostedDirectory;
pub use hosted_topics::HostedTopic;
pub use idle_partitions::IdlePartitions;
pub use leader_state::{FollowerFetch, FollowerLag, IsrProposal, LeaderState, Leadership};
pub use maintenance::MaintenanceIntervals;
pub use mirroring::{MirrorError, MirrorPosition, MirrorProgress};
pub use next_record::NextRecord;
pub use out_of_sync::OutOfSyncReplica;
pub use partition::{Partition, PartitionError};
pub use peers::{PeerError, Peers};
pub use rate_limit::RateLimit;
pub use record_deletion::DeleteRecordsError;
pub use record_source::ReadOnly;
pub use refused_batches::RequestedTopic;
pub use replica_fetcher::FetcherSettings;
pub use replica_manager::{
    IsCordoned, ReplicaManager, ReplicaManagerOptions, ResolveTopicConfig, StartError, UnopenedDirectory,
};
pub use spare_space::release_if_needed as release_spare_space;
pub use throttle::Throttle;
pub use traffic::{TopicCount, TopicTraffic, TrafficTotals};
pub use traffic_history::ClientTraffic;

#[cfg(test)]
mod tests;
pub use truncated_records::TruncatedRetention;
