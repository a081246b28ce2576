//! Partition replicas on disk, and the log directories that contain them. The files have Kafka's format.
//!
//! A [`PartitionLog`] has a single owner that appends, rolls and deletes. Readers share its [`LogReader`], which never
//! waits for an append. A [`LogDirectory`] is one entry in `log.dirs`. This crate does not start tasks or threads: work
//! that may block is returned to the caller, who decides where to run it.

mod append;
mod batch_search;
mod batch_walk;
mod check_progress;
mod checkpoint;
mod checkpoint_copies;
mod compacted_transactions;
mod compaction;
mod damage;
mod duplicate_search;
mod error;
mod flush;
mod folder;
mod following;
mod gaps;
mod hand_over;
mod kept_aside;
mod key_offsets;
mod leader_epochs;
mod log_copy;
mod log_directory;
mod log_loading;
mod log_reader;
mod move_record;
mod old_messages;
mod open_files;
mod open_options;
mod partition_log;
mod partition_metadata;
mod placeholders;
mod producer_account;
mod producer_budget;
mod producer_recovery;
mod producer_reset;
mod producer_snapshot;
mod producer_state;
mod remote;
mod replacement;
mod retention;
mod segment;
mod segment_checkpoint;
mod segment_index;
mod segment_writer;
mod sequence_repair;
mod strays;
mod transaction_index;
mod transaction_verification;
mod truncated_records;
mod verification;
mod waiting;

pub use append::LogAppendInfo;
pub use check_progress::CheckProgress;
pub use compacted_transactions::CompactedTransactions;
pub use compaction::{CheckDone, CompactedSegment, Compaction, CompactionError, LatestKeys};
pub use damage::check::{IntactRecords, SegmentCheck};
pub use damage::derived_files::RebuiltFiles;
pub use damage::last_batch::UnconfirmedBatch;
pub use damage::repair::{DamagedSegment, RepairPlan, RepairStep, RepairedSegment, SegmentRepair};
pub use damage::{Damage, DamageKind};
pub use error::{AppendError, LogError, ReadError};
pub use flush::{FlushResult, FlushWork};
pub use following::FollowError;
pub use gaps::{DoubtfulBatch, batch_headers, find_doubtful_batch, has_gap, shows_compaction};
pub use key_offsets::KeyMemory;
pub use log_copy::{CopyError, CopyProgress, CopySource, LogCopy};
pub use log_directory::{
    LogDirectory, LogDirectoryError, MetaProperties, SuffixedFolder, is_partition_folder,
};
pub use log_reader::{BatchQuery, ListedBatch, LogReader, LogSlice};
pub use move_record::MoveRecord;
pub use old_messages::{OLD_MESSAGES_REMEDY, first_old_segment};
pub use open_files::OpenFiles;
pub use open_options::OpenOptions;
pub use partition_log::PartitionLog;
pub use partition_metadata::{PartitionMetadata, PartitionOrigin};
pub use placeholders::is_for_skipped_offsets;
pub use producer_budget::{IdleProducers, ProducerBudget};
pub use producer_state::{ProducerState, ProducerStateError};
pub use remote::{
    Chunk, ChunkContent, LocalTail, LogCut, LogSnapshot, LogState, RemoteError, RemoteLog,
    SegmentEnd, SegmentPart,
};
pub use replacement::ReplacementFolder;
pub use retention::{Expiry, RemovedFiles};
pub use strays::{SegmentFiles, StrayPartition};
pub use transaction_index::AbortedTransaction;
pub use transaction_verification::precedes;
pub use truncated_records::{KeptTruncation, TruncatedFolder, TruncationCause, TruncationKeeper};
pub use verification::{CheckedAmount, Finding, StoredLog, StoredLogs};
pub use waiting::Waiting;
