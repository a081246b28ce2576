//! Compares the founding of this replica with those of its peers, in every message and every response.
//!
//! A replica without a log may be a voter that has lost its disk. Once it knows that its cluster exists, it takes no
//! part in elections: it would either found the cluster again, or help a replica to lead that lacks committed entries.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use dohle_metadata::founding::FoundingState;

use crate::following::subscription::Publications;

/// Why a replica without a log neither votes nor stands for election.
pub(crate) const HELD_BACK: &str =
    "it has lost its metadata, and has no vote until it has copied it from a leader";

/// What a replica knows of the foundings of its cluster.
#[derive(Debug)]
pub(crate) struct PeerFoundings {
    publications: Arc<Publications>,
    knows_cluster: AtomicBool,
}

impl PeerFoundings {
    pub(crate) fn new(publications: Arc<Publications>, knows_cluster: bool) -> Self {
        Self {
            publications,
            knows_cluster: knows_cluster.into(),
        }
    }

    /// The field `Founding` of this replica's messages.
    pub(crate) fn field(&self) -> Option<String> {
        self.publications.founding().to_field()
    }

    /// Whether another controller has had metadata, or this node has traces of some.
    pub(crate) fn knows_cluster(&self) -> bool {
        self.knows_cluster.load(Ordering::Relaxed)
    }

    /// Takes note of a controller with entries. One of an earlier release does not report its founding.
    pub(crate) fn on_entries(&self) {
        self.knows_cluster.store(true, Ordering::Relaxed);
    }

    /// Takes note of the field `Founding` in a message of the controller `peer`.
    ///
    /// # Errors
    /// The reason why the two must exchange nothing.
    pub(crate) fn check(&self, own_id: i32, peer: i32, field: Option<&str>) -> Result<(), String> {
        let own = self.publications.founding();
        let other = FoundingState::from_field(field);
        self.knows_cluster
            .fetch_or(other.has_metadata(), Ordering::Relaxed);

        if own.conflicts_with(other) {
            return Err(format!(
                "controller {own_id} has {own}, and controller {peer} has {other}, so they exchange no metadata: see \
                 `dohle recover --help`"
            ));
        }

        Ok(())
    }
}
