//! Leader and follower state of partitions: append queue, high watermark, waiting fetches, the replica manager.
//!
//! A [`Partition`] is one replica hosted on this broker. The [`ReplicaManager`] holds all of them and follows the
//! cluster metadata. Nothing in this crate knows about requests or sockets.

mod clocks;
mod directories;
mod following;
mod hosting;
mod leading;
mod maintenance;
mod partition;
mod peers;
mod removal;
mod repair;
mod replica_manager;
mod traffic;

pub use directories::directory_description::{
    DescribeDirectoryError, DirectoryContent, DirectoryDescription, DirectoryError,
    ReplicaDescription,
};
pub use directories::directory_pools::{DirectoryPools, Fetcher, run_by_directory, run_for_topics};
pub use directories::disk_reserve::DirectorySpace;
pub use directories::hosted_directory::HostedDirectory;
pub use directories::spare_space::release_if_needed as release_spare_space;
pub use following::FollowedLeader;
pub use following::fetch_session::{FetchSession, PartitionKey};
pub use following::replica_fetcher::FetcherSettings;
pub use hosting::hosted_topics::HostedTopic;
pub use leading::append_completion::{
    AppendCompletion, AppendResult, AppendsCompleted, ProduceError,
};
pub use leading::append_queue::RequiredAcks;
pub use leading::idle_partitions::IdlePartitions;
pub use leading::leader_state::{FollowerFetch, FollowerLag, IsrProposal, LeaderState, Leadership};
pub use leading::out_of_sync::OutOfSyncReplica;
pub use leading::record_deletion::DeleteRecordsError;
pub use leading::record_source::ReadOnly;
pub use leading::refused_batches::RequestedTopic;
pub use maintenance::MaintenanceIntervals;
pub use partition::fetch_waiters::{AwaitedEnd, FetchWaiter};
pub use partition::mirroring::{MirrorError, MirrorPosition, MirrorProgress};
pub use partition::next_record::NextRecord;
pub use partition::restoring::RestoredStart;
pub use partition::{Partition, PartitionError};
pub use peers::{PeerError, Peers};
pub use removal::compaction::{CompactionFigures, CompactionSettings};
pub use removal::set_aside::{SetAsideRetention, SetAsideSizes};
pub use removal::{ForbiddenRemoval, Removal, RemovalError};
pub use repair::RepairSettings;
pub use repair::reporting::{AcceptLossError, DamageReport, Prospect};
pub use replica_manager::{
    IsCordoned, ReplicaManager, ReplicaManagerOptions, ResolveTopicConfig, StartError,
    UnopenedDirectory,
};
pub use traffic::rate_limit::RateLimit;
pub use traffic::throttle::Throttle;
pub use traffic::traffic_history::ClientTraffic;
pub use traffic::{TopicCount, TopicTraffic, TrafficTotals};

#[cfg(test)]
mod tests;
