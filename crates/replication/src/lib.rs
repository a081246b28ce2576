//! The replicas that a broker hosts: it leads or follows their partitions, and removes and repairs their records.
//!
//! A [`Partition`] is one replica on this broker, with its log, its role and the requests that wait for it. The
//! [`ReplicaManager`] holds all of them, keeps them in step with the cluster's metadata, and runs the background tasks.
//! Each partition lives in a [`HostedDirectory`], whose own threads do the blocking work, so that a disk that hangs
//! holds up no other one.
//!
//! # The way of a record
//! 1. The broker queues a validated batch with [`Partition::enqueue_append`], and calls [`Partition::drain_appends`].
//!    The caller that gets the log's lock writes the batches of all producers at once. No caller waits for that lock.
//! 2. The append wakes the fetches of the followers ([`FetchWaiter`]). The fetcher of each follower, which reaches the
//!    leader through [`Peers`], appends the records to its own log and fetches from the new end.
//! 3. The broker reports that fetch to [`ReplicaManager::on_follower_fetch`]. The [`LeaderState`] notes the position,
//!    and the high watermark advances to the lowest log end of all replicas that may be in the ISR.
//! 4. That completes the batch's slot in the [`AppendCompletion`] of a request with `acks=all`, and wakes consumers.
//!
//! The leader only proposes changes of the ISR ([`IsrProposal`]), and the controller decides. A waiting request belongs
//! to one leadership, and fails when that ends, because other records may then take the same offsets.
//!
//! # Removal
//! Records leave a log through one gate. The caller names a reason, which is a [`Removal`]. The gate checks what that
//! reason permits, decides whether the records are deleted or set aside, and logs what has gone. A removal that its
//! reason never permits takes the partition offline with all its files. What is set aside stays in a folder beside the
//! partition's, until its [`SetAsideRetention`] ends, live records need the room, or its topic no longer keeps it.
//!
//! # Completeness
//! After a crash, a lost disk or an interrupted restore, a log may lack committed records. One table says what the
//! replica does then: [`Partition::completeness`] names the state of its log, and [`conduct`] decides whether it goes
//! on, reports a loss, or waits.
//!
//! # Repair
//! Checks read the segments in the background, and at once after a failed read. A replica gets its damaged records back
//! from the other replicas or from the bucket; a compacted log is copied as a whole. What none of them has is named in
//! a [`DamageReport`], and is given up when an operator decides so ([`ReplicaManager::accept_loss`]).
//!
//! # What the crate does not do
//! It opens no socket and handles no client's request: the broker does both. It reaches neither the bucket nor the
//! source of a mirror: the crates `tiering` and `mirroring` decide when, and call the partition. Outside the gate, no
//! module may call the methods of a log that remove records, which `clippy.toml` enforces.
//!
//! # Modules
//! They lie on three floors. Each module uses only those before it here, and adds no methods to their types, which
//! `tests/floors.rs` checks. Only `partition` can lock a log.
//!
//! | Floor | Module | Job |
//! | --- | --- | --- |
//! | | `completeness` | pure: the state of a log that may lack records, and what its replica does |
//! | | `peers`, `traffic`, `clocks` | requests to others; counts and rates; the comparison of the brokers' clocks |
//! | 1 | `directories` | a log directory: its threads, free space and checkpoint files, and what it sets aside |
//! | 2 | `partition` | one replica: its log, its roles, its offsets, its flushes and its gate |
//! | 3 | `replicas` | the list of all replicas, and their checkpoints |
//! | 3 | `compaction`, `directory_moves`, `repair` | background work on the logs, each with its own state |
//! | 3 | `replicating` | the fetchers, the throttles, and the changes of the ISR |
//! | 3 | `hosting` | how the replicas follow the metadata |
//! | 3 | `replica_manager` | what the broker calls, the periodic jobs, and the shutdown |

mod clocks;
mod compaction;
mod completeness;
mod directories;
mod directory_moves;
mod hosting;
mod partition;
mod peers;
mod repair;
mod replica_manager;
mod replicas;
mod replicating;
mod traffic;

pub use compaction::{CompactionFigures, CompactionSettings};
pub use completeness::{Completeness, Conduct, Situation, Wait, conduct};
pub use directories::UnopenedDirectory;
pub use directories::directory_pools::{DirectoryPools, Fetcher};
pub use directories::disk_reserve::DirectorySpace;
pub use directories::hosted_directory::HostedDirectory;
pub use directories::set_aside::{SetAsideRetention, SetAsideSizes};
pub use directories::spare_space::release_if_needed as release_spare_space;
pub use hosting::{IsCordoned, ResolveTopicConfig};
pub use partition::fetch_waiters::{AwaitedEnd, FetchWaiter};
pub use partition::following::FollowedLeader;
pub use partition::leading::append_completion::{
    AppendCompletion, AppendResult, AppendsCompleted, ProduceError,
};
pub use partition::leading::append_queue::RequiredAcks;
pub use partition::leading::idle_partitions::IdlePartitions;
pub use partition::leading::leader_state::{
    FollowerFetch, FollowerLag, IsrProposal, LeaderState, Leadership,
};
pub use partition::leading::record_deletion::DeleteRecordsError;
pub use partition::leading::record_source::ReadOnly;
pub use partition::leading::refused_batches::RequestedTopic;
pub use partition::mirroring::{MirrorError, MirrorPosition, MirrorProgress, MirrorWriter};
pub use partition::removal::{ForbiddenRemoval, Removal, RemovalError};
pub use partition::restoring::{Restore, RestoredStart};
pub use partition::{Partition, PartitionError, PartitionKey};
pub use peers::{PeerError, Peers};
pub use repair::RepairSettings;
pub use repair::reporting::{AcceptLossError, DamageReport, Prospect};
pub use repair::sources::records_for_repair;
pub use replica_manager::directory_description::{
    DescribeDirectoryError, DirectoryContent, DirectoryDescription, DirectoryError,
    ReplicaDescription,
};
pub use replica_manager::maintenance::MaintenanceIntervals;
pub use replica_manager::next_record::NextRecord;
pub use replica_manager::out_of_sync::OutOfSyncReplica;
pub use replica_manager::{ReplicaManager, ReplicaManagerOptions};
pub use replicas::by_directory::{run_by_directory, run_for_topics};
pub use replicas::hosted_topics::HostedTopic;
pub use replicas::start_error::StartError;
pub use replicating::fetch_session::FetchSession;
pub use replicating::replica_fetcher::FetcherSettings;
pub use replicating::throttle::Throttle;
pub use traffic::rate_limit::RateLimit;
pub use traffic::traffic_history::ClientTraffic;
pub use traffic::{TopicCount, TopicTraffic, TrafficTotals};

#[cfg(test)]
#[expect(clippy::disallowed_methods, reason = "tests shape and damage logs")]
mod tests;
