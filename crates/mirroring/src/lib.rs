//! Mirrors: makes this cluster a live copy of another one, with equal offsets. `docs/decisions/mirroring.md` has the
//! design.

mod check;
mod coordinator;
mod copying;
mod destination;
mod local_mirror;
mod manager;
mod metadata_sync;
mod source;

pub use check::{CheckOptions, check_mirror};
pub use copying::{
    BatchObstacle, PartitionStatus, RecordCopier, RecordCopierOptions, inspect_batches,
};
pub use destination::{CopyFence, Destination, DestinationError};
pub use manager::{MirrorManager, MirrorManagerOptions};
pub use source::{
    Plaintext, Protection, SourceCluster, SourceConnection, SourceError, SourceOptions,
    SourceSecurity, broker_addresses,
};
