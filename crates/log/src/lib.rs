//! Partition replicas on disk, and the log directories that contain them. The files have Kafka's format.
//!
//! A [`PartitionLog`] has a single owner that appends, rolls and deletes. Readers share its [`LogReader`], which never
//! waits for an append. A [`LogDirectory`] is one entry in `log.dirs`. This crate does not start tasks or threads: work
//! that may block is returned to the caller, who decides where to run it.

mod append;
mod checkpoint;
mod compaction;
mod damage;
mod directory;
mod error;
mod flush;
mod folder;
mod following;
mod gaps;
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

pub use append::LogAppendInfo;
pub use compaction::key_offsets::KeyMemory;
pub use compaction::transactions::CompactedTransactions;
pub use compaction::{CheckDone, CompactedSegment, Compaction, CompactionError, LatestKeys};
pub use damage::check::{IntactRecords, SegmentCheck};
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
pub use gaps::{DoubtfulBatch, batch_headers, find_doubtful_batch, has_gap, shows_compaction};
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
pub use retention::{Expiry, RemovedFiles};
pub use segment::open_files::OpenFiles;
pub use segment::transaction_index::AbortedTransaction;
pub use set_aside::folders::{SetAsideCause, SetAsideFolder, SetAsideOutcome, SetAsideWriter};
pub use verification::{CheckedAmount, Finding, StoredLog, StoredLogs};
pub use waiting::Waiting;
