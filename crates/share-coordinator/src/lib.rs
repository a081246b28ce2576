//! Stores how far share groups have come in each partition (KIP-932): the start offset, and the delivery state and
//! count of the offsets after it.
//!
//! # One operation
//! The group coordinator initializes and deletes this state. The leader of the partition reads it once, which fences
//! earlier leaders, and then writes each change. Which member holds the lock of a record is not stored.
//!
//! The broker passes each operation to the [`ShareCoordinator`], with the [`SharePartitionKey`] that it is about. The
//! key determines the shard, which runs on `dohle-coordinator-runtime`. The shard checks the epochs, and appends a
//! record if the state changes. The [`StateFuture`] resolves once all that the operation has seen or written is
//! committed. A read returns a [`ShareState`], and a write takes a [`StateUpdate`].
//!
//! # Storage
//! The state is stored in `__share_group_state`, in Kafka's format: a snapshot of a share partition, followed by its
//! updates. The topic is not compacted. Instead, the coordinator writes new snapshots from time to time, and deletes
//! all records before the oldest one that it still needs.
//!
//! # What the crate does not do
//! It delivers no records and opens no connection or file. It reaches its logs only through the runtime's
//! `PartitionLogs`, and the cluster's metadata only through a [`TopicView`].

mod archiving;
mod batches;
mod config;
mod key;
mod operations;
mod position;
mod records;
mod service;
mod shard;
mod state;
#[cfg(test)]
mod tests;

pub use archiving::ArchivingRecords;
pub use batches::StateBatch;
pub use config::ShareCoordinatorConfig;
pub use key::SharePartitionKey;
pub use operations::{
    InitialState, ShareState, ShareStateError, StateSummary, StateUpdate,
    UNINITIALIZED_DELIVERY_COMPLETE_COUNT, UNINITIALIZED_START_OFFSET,
};
pub use position::reconcile;
pub use records::restored_record;
pub use service::{ShareCoordinator, StateFuture};
pub use shard::TopicView;
