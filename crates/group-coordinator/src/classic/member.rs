//! One member of a classic group.

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use dohle_coordinator_runtime::Responder;
use dohle_coordinator_runtime::footprint::{block_bytes, text_bytes};
use dohle_protocol::messages::{JoinGroupResponse, SyncGroupResponse};
use tokio::time::Instant;

use crate::footprint::{optional_texts_bytes, protocol_bytes};

pub(crate) type JoinResponder = Responder<JoinGroupResponse>;
pub(crate) type SyncResponder = Responder<SyncGroupResponse>;

/// A protocol that a member supports, with the member's metadata for it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Protocol {
    pub(crate) name: String,
    pub(crate) metadata: Bytes,
}

/// The deadline of a member's session.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct SessionDeadline {
    /// When the session expires unless the member makes another request.
    pub(crate) at: Instant,
    /// When the session's timer fires. If that is no later than `at`, the timer is left alone and set again when it
    /// fires, so that a commit or heartbeat does not have to change timers.
    pub(crate) timer_at: Option<Instant>,
}

/// A member and its waiting requests.
#[derive(Debug)]
pub(crate) struct Member {
    pub(crate) id: Arc<str>,
    /// The group instance id, if the member is static (KIP-345).
    pub(crate) instance_id: Option<String>,
    pub(crate) client_id: String,
    pub(crate) client_host: String,
    pub(crate) rebalance_timeout_ms: i32,
    pub(crate) session_timeout_ms: i32,
    /// The supported protocols, in the member's order of preference.
    pub(crate) protocols: Vec<Protocol>,
    pub(crate) assignment: Bytes,
    /// The JoinGroup that is waiting for the join phase to end.
    pub(crate) awaiting_join: Option<JoinResponder>,
    /// The SyncGroup that is waiting for the assignment.
    pub(crate) awaiting_sync: Option<SyncResponder>,
    /// Whether the member has not been through the end of a join phase yet.
    pub(crate) is_new: bool,
    pub(crate) session: Option<SessionDeadline>,
}

impl Member {
    pub(crate) fn session_timeout(&self) -> Duration {
        milliseconds(self.session_timeout_ms)
    }

    /// The member's metadata for a protocol; empty if the member does not support it.
    pub(crate) fn metadata(&self, protocol: &str) -> Bytes {
        let found = self
            .protocols
            .iter()
            .find(|candidate| candidate.name == protocol);
        found.map_or_else(Bytes::new, |protocol| protocol.metadata.clone())
    }

    /// Whether the member is excused from heartbeats because one of its requests is waiting for a response.
    pub(crate) fn is_waiting(&self) -> bool {
        !self.is_new && (self.awaiting_join.is_some() || self.awaiting_sync.is_some())
    }

    /// An estimate of the memory of the member's protocols, in bytes.
    fn protocols_bytes(&self) -> usize {
        self.protocols
            .iter()
            .map(|protocol| protocol_bytes(&protocol.name, &protocol.metadata))
            .sum()
    }

    /// An estimate of the member's heap memory in bytes. The group has a copy of the instance id.
    pub(crate) fn memory_bytes(&self) -> usize {
        let names_bytes =
            text_bytes(&self.id) + text_bytes(&self.client_id) + text_bytes(&self.client_host);
        let instance_bytes = 2 * optional_texts_bytes([&self.instance_id]);
        names_bytes + instance_bytes + self.protocols_bytes() + block_bytes(self.assignment.len())
    }
}

/// Converts a timeout of the protocol; negative values count as zero.
pub(crate) fn milliseconds(ms: i32) -> Duration {
    Duration::from_millis(u64::try_from(ms).unwrap_or(0))
}
