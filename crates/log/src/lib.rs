//! Partition replicas on disk, and the log directories that contain them. The files have Kafka's format.
//!
//! A [`PartitionLog`] has a single owner that appends, rolls and deletes. Readers share its [`LogReader`], which never
//! waits for an append. A [`LogDirectory`] is one entry in `log.dirs`, with its lock and its checkpoints.
//!
//! # The way of one batch
//! [`PartitionLog::append_as_leader`] checks the sequence of the batch's producer, assigns the offsets, and writes all
//! waiting batches together. [`PartitionLog::append_as_follower`] keeps the offsets that the leader has assigned. The
//! log end offset moves only after the write has succeeded. [`LogReader::read`] then returns a [`LogSlice`]: a range of
//! a file, which the caller can send without copying it.
//!
//! The batch is durable once the [`FlushWork`] of [`PartitionLog::flush_work`] has run, and
//! [`PartitionLog::on_flushed`] then advances the durable end and the recovery point. A small batch can instead
//! become durable in the [`Journal`] of its log directory. After a crash, [`LogDirectory::open`] replays that, and
//! [`PartitionLog::open`] verifies the batches from the recovery point on.
//!
//! # Damage
//! One judge gives each stored or fetched batch its [`Verdict`], from its checksum and its neighbours. Whatever reads
//! batches in order to delete, replace or copy records asks it first.
//!
//! # Work that takes long
//! A flush, a [`Compaction`], a [`SegmentCheck`], a [`SegmentRepair`] and a [`LogCopy`] to another directory all have
//! three steps. The owner plans the work under the log's lock, the work runs without that lock, and the owner applies
//! the result unless the log has changed meanwhile.
//!
//! # Records that are not in the segments
//! Old records of a tiered topic are read through a [`RemoteLog`]. [`Damage`] names the records that a log has had and
//! cannot read. Records that have to leave a log but may still be needed are *set aside* in a [`SetAsideFolder`]. A
//! [`StrayPartition`] is something else: a whole log that the metadata does not place in its directory.
//!
//! # What this crate may not do
//! It starts no tasks or threads: the caller decides where to run the work that may block. It reaches files only
//! through `dohle-seams`, and knows neither the metadata of the cluster nor other replicas. Who leads, and which
//! records are committed, is decided in `dohle-replication`.

mod append;
mod append_times;
mod checkpoint;
mod compaction;
mod damage;
mod directory;
mod durability;
mod error;
mod flush;
mod folder;
mod following;
mod gaps;
mod journal;
mod judge;
mod leader_epochs;
mod log_reader;
mod open_options;
mod partition_log;
mod placeholders;
mod producers;
mod recovery;
mod remote;
mod replacement;
mod retention;
mod segment;
mod set_aside;
mod verification;
mod waiting;
mod writeback;

pub use append::LogAppendInfo;
pub use compaction::key_offsets::KeyMemory;
pub use compaction::transactions::CompactedTransactions;
pub use compaction::{CheckDone, CompactedSegment, Compaction, CompactionError, LatestKeys};
pub use damage::check::{IntactRecords, SegmentCheck, UnopenedSegment};
pub use damage::derived_files::RebuiltFiles;
pub use damage::last_batch::UnconfirmedBatch;
pub use damage::repair::{DamagedSegment, RepairPlan, RepairStep, RepairedSegment, SegmentRepair};
pub use damage::{Damage, DamageKind};
pub use directory::check_progress::CheckProgress;
pub use directory::log_copy::{CopyError, CopyProgress, CopySource, LogCopy};
pub use directory::log_directory::{
    LogDirectory, LogDirectoryError, MetaProperties, SuffixedFolder, is_partition_folder,
};
pub use directory::move_record::MoveRecord;
pub use directory::partition_metadata::{PartitionMetadata, PartitionOrigin};
pub use directory::strays::{SegmentFiles, StrayPartition};
pub use error::{AppendError, LogError, ReadError};
pub use flush::{FlushResult, FlushWork};
pub use following::FollowError;
pub use gaps::{batch_headers, has_gap, shows_compaction};
pub use journal::{
    GROUP_RECORD_BYTES_MAX, Journal, JournalCheckpoint, JournalWrite, LogKey, LogTail,
    SyncedCheckpoint,
};
pub use judge::{BatchDamage, JudgedBatch, Verdict, judge_batches, judge_headers};
pub use log_reader::{BatchQuery, ListedBatch, LogReader, LogSlice};
pub use open_options::OpenOptions;
pub use partition_log::PartitionLog;
pub use placeholders::is_for_skipped_offsets;
pub use producers::budget::{IdleProducers, ProducerBudget};
pub use producers::state::{ProducerState, ProducerStateError};
pub use producers::transaction_verification::precedes;
pub use recovery::old_messages::{OLD_MESSAGES_REMEDY, first_old_segment};
pub use remote::{
    Chunk, ChunkContent, LocalTail, LogCut, LogSnapshot, LogState, RemoteError, RemoteLog,
    SegmentEnd, SegmentPart,
};
pub use replacement::ReplacementFolder;
pub use retention::{AgeCheck, Expiry, RemovedFiles};
pub use segment::open_files::OpenFiles;
pub use segment::transaction_index::AbortedTransaction;
pub use set_aside::folders::{SetAsideCause, SetAsideFolder, SetAsideOutcome, SetAsideWriter};
pub use verification::{CheckedAmount, Finding, StoredLog, StoredLogs};
pub use waiting::Waiting;
pub use writeback::Writeback;
