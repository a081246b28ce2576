//! Stops a replica whose leader lacks metadata that it has applied.
//!
//! Raft rules that out as long as a majority keeps its disks. But voters that were restored from older copies elect a
//! leader among themselves. The consensus library assumes that all entries up to the committed index are equal, so this
//! replica would put the leader's later entries on top of its own, and have metadata that no other node has.
//!
//! Each message is compared before the library sees it. The log is therefore unchanged, the quorum can be rebuilt from
//! it, and every further start ends in the same way.

use std::io;
use std::sync::Arc;

use openraft::raft::AppendEntriesRequest;
use tokio::sync::watch;

use crate::consensus::types::{Entry, LogId, Payload, Raft, Types, Vote};
use crate::error::{KEEP_OR_GIVE_UP, QuorumFailure};
use crate::following::subscription::{MetadataProvenance, Publications};

/// Stands for the time of a decision that is not known.
pub(crate) const UNKNOWN_TIME: i64 = -1;

/// Compares the history of a leader with the applied one.
#[derive(Clone, Debug)]
pub(crate) struct HistoryCheck {
    pub(crate) raft: Raft,
    pub(crate) publications: Arc<Publications>,
    pub(crate) failure: watch::Sender<Option<QuorumFailure>>,
}

impl HistoryCheck {
    /// Compares a message with entries. `previous_decided_at_ms` is the leader's result of [`decided_at_ms`] for the
    /// entry before them.
    ///
    /// # Errors
    /// If this replica has stopped, and must not take the message.
    pub(crate) async fn check_entries(
        &self,
        request: &AppendEntriesRequest<Types>,
        previous_decided_at_ms: i64,
    ) -> io::Result<()> {
        let previous = request
            .prev_log_id
            .map(|previous| point(previous, previous_decided_at_ms));
        let points: Vec<_> = previous
            .into_iter()
            .chain(request.entries.iter().map(point_after))
            .collect();
        self.check(&request.vote, &points).await
    }

    /// Like [`check_entries`](Self::check_entries), for a snapshot whose last entry is `end`.
    pub(crate) async fn check_snapshot(&self, leader: &Vote, end: Option<LogId>) -> io::Result<()> {
        self.check(leader, end.map(|end| point(end, UNKNOWN_TIME)).as_slice())
            .await
    }

    async fn check(&self, leader: &Vote, points: &[MetadataProvenance]) -> io::Result<()> {
        if let Some(contradiction) = self.publications.first_contradiction(points) {
            // A deposed leader may well have other entries, and the library refuses them. The term is read after the
            // history, so that it is at least the term of the leader that has committed the history.
            let own_term = self
                .raft
                .with_raft_state(|state| state.vote_ref().leader_id.term)
                .await;
            if leader.leader_id.term >= own_term.map_err(io::Error::other)? {
                self.stop(leader, contradiction);
            }
        }

        // The next message of the same leader need not show the difference.
        if self.failure.borrow().is_some() {
            return Err(io::Error::other(
                "this controller is stopping, and its log says why",
            ));
        }

        Ok(())
    }

    fn stop(&self, leader: &Vote, contradiction: MetadataProvenance) {
        if self.failure.borrow().is_some() {
            return;
        }

        self.raft.runtime_config().elect(false);

        let reason = format!(
            "this node has committed metadata that the active controller {} lacks: they differ at offset {} or \
             before. Controllers were probably restored from an older backup. {KEEP_OR_GIVE_UP}",
            leader.leader_id.voted_for.id, contradiction.offset
        );
        tracing::error!(reason, "the metadata quorum has stopped");
        self.failure.send_replace(Some(QuorumFailure(reason)));
    }
}

/// When the last decision up to the entry `last` was made, or [`UNKNOWN_TIME`] unless it was applied recently. This
/// distinguishes two histories whose leaders have had the same term.
pub(crate) fn decided_at_ms(publications: &Publications, last: LogId) -> i64 {
    let wanted = point(last, UNKNOWN_TIME);
    let applied = publications
        .point_at(wanted.offset)
        .filter(|applied| applied.epoch == wanted.epoch);
    applied.map_or(UNKNOWN_TIME, |applied| applied.decided_at_ms)
}

fn point(last: LogId, decided_at_ms: i64) -> MetadataProvenance {
    let offset = i64::try_from(last.index).unwrap_or(i64::MAX);
    let epoch = i64::try_from(last.leader_id.term).unwrap_or(i64::MAX);
    MetadataProvenance {
        offset,
        epoch,
        decided_at_ms,
    }
}

fn point_after(entry: &Entry) -> MetadataProvenance {
    let decided_at_ms = match &entry.payload {
        // A batch of another term is ignored when it is applied.
        Payload::Normal(batch) if batch.decided_in == entry.log_id.leader_id.term => {
            batch.decided_at_ms
        }
        Payload::Normal(_) | Payload::Blank | Payload::Membership(_) => UNKNOWN_TIME,
    };

    point(entry.log_id, decided_at_ms)
}
