//! Abstractions of the operating system: disk, time, randomness and offloaded work.
//!
//! Except for this crate, the TCP code in the network crate and the binary, all code uses the traits defined here:
//! [`Disk`], [`WallClock`], [`Randomness`] and [`Offload`]. A node receives them once, in an [`Environment`]. [`live`]
//! implements them with the operating system. [`simulated`] implements them from a single seed, so that a whole broker
//! can run with a simulated disk and a paused clock. Monotonic time comes from tokio, and a simulation pauses it.
//!
//! # The way of one call to a disk
//! Work that may block, such as an fsync, goes to a pool with [`OffloadExt::run`]. Work that is usually quick, such as
//! an append, runs on the calling worker with [`Workers::try_disk`]. If such a call does not return, a watchdog lets
//! spare workers take over, and further calls go to a pool until the disks are quick again.
//!
//! [`Backoff`] has the delays between retries, and [`os`] the system calls that only Linux has.
//!
//! # What this crate may not do
//! It knows neither Kafka's protocol nor the formats of files, and within the workspace depends only on `dohle-model`.
//! The abstraction of streams is in `dohle-network`.

pub mod backoff;
pub mod clock;
pub mod disk;
pub mod disk_progress;
pub mod live;
mod log_rate;
mod named_errors;
pub mod offload;
pub mod os;
pub mod randomness;
pub mod simulated;
pub mod workers;

use std::sync::Arc;

pub use backoff::{Backoff, Retries, jitter};
pub use clock::WallClock;
pub use disk::{
    DirectoryEntry, Disk, DiskFile, DiskLock, DiskSpace, Fault, FileFacts, OpenMode, reserve_bytes,
};
pub use disk_progress::{DiskProgress, Operation};
pub use log_rate::LogRateLimiter;
pub use named_errors::{NamingDisk, remove_path, with_path, without_path};
pub use offload::{Offload, OffloadExt};
pub use randomness::{Randomness, RandomnessExt};
pub use workers::Workers;

/// Everything that a node needs from the operating system, passed in once at startup.
#[derive(Clone, Debug)]
pub struct Environment {
    /// The file system.
    pub disk: Arc<dyn Disk>,
    /// Wall-clock time, for externally visible timestamps. Timeouts use tokio's monotonic clock.
    pub clock: Arc<dyn WallClock>,
    /// Randomness, for UUIDs and jitter.
    pub randomness: Arc<dyn Randomness>,
    /// Runs work that may block: fsync, cold reads, recovery, deletion.
    pub offload: Arc<dyn Offload>,
    /// Runs connections and their produce and fetch requests.
    pub data_runtime: tokio::runtime::Handle,
    /// Whether the workers of the data runtime may use disks themselves.
    pub workers: Arc<Workers>,
    /// Runs the quorum, heartbeats and lifecycle, so that a write stalled by the kernel does not cause an election. In
    /// a simulation this is the same runtime.
    pub control_runtime: tokio::runtime::Handle,
    /// The version and the commit of the running program, for operators. Empty if the program has not set it.
    pub build: &'static str,
}
