//! Mirrors, which make this cluster a live copy of another one, with equal offsets. `docs/decisions/mirroring.md` has
//! the design.
//!
//! # Main types
//! - [`MirrorManager`] starts and ends the tasks of all mirrors on one broker as the metadata changes, and handles the
//!   requests about them.
//! - [`SourceCluster`] is the other cluster as this broker reaches it: its brokers, and the connections to them.
//! - [`RecordCopier`] copies the records of those partitions of one mirror that this broker leads.
//! - [`Destination`] is the way to the rest of this cluster: the controller, other brokers, and group coordinators.
//! - [`check_mirror`] finds what stands in the way of a mirror, and changes nothing.
//!
//! One broker is also the *coordinator* of the mirrors (`coordinator`). It copies topics, settings, ACLs and quotas
//! (`metadata_sync`) and the offsets of groups, and it carries out cut-overs and stops.
//!
//! # The way of a record
//! The copier gives each partition to a *lane*, which is one connection to the partition's leader at the source. The
//! lane first compares the leader epochs of both logs. It then fetches like a consumer, checks the batches
//! ([`inspect_batches`]), and appends them at the offsets that they have at the source. The followers in this cluster
//! replicate them as usual. If the logs disagree, the copier reports a failure to the controller, and the partition
//! waits for an operator.
//!
//! # The way of a committed offset
//! The coordinator reads the offsets of the source's groups, and then the ends of its partitions. It waits until this
//! cluster has committed all records before those ends, and only then sends the offsets to the group coordinators here.
//!
//! # What it may not do
//! - It writes nothing to the source, and does not trust it: responses have limits, and each connection has to show the
//!   source's cluster id.
//! - It removes records only through the gate of the crate `replication`, and changes metadata only by asking the
//!   controller.
//! - It does not depend on `broker`, `client` or `tls`. The binary passes in encryption and logins as a
//!   [`SourceSecurity`].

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
    AcceptableBatches, BatchObstacle, PartitionStatus, RecordCopier, RecordCopierOptions,
    inspect_batches,
};
pub use destination::{CopyFence, Destination, DestinationError};
pub use manager::{MirrorManager, MirrorManagerOptions};
pub use source::{
    Plaintext, Protection, SourceCluster, SourceConnection, SourceError, SourceOptions,
    SourceSecurity, broker_addresses,
};
