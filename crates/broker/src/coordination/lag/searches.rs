//! What a coordinator remembers of the searches for its groups' next records. Pure.
//!
//! One answer of a leader does not reveal everything: a long search takes several, deleted offsets can no longer be
//! examined, and a group without an offset may rightly have begun at the end.

use std::collections::BTreeMap;
use std::sync::Arc;

use dohle_model::{LeaderEpoch, TopicId};
use tokio::time::Instant;

use super::progress::PartitionProgress;

/// The number of searches that are remembered. Further ones start over each time.
const SEARCHES_MAX: usize = 50_000;

/// What is known about a log from the offset of a group on.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) struct Search {
    /// The offset at which the search continues.
    pub(super) reached: i64,
    /// The offsets before this one were examined while they existed, and had no record.
    pub(super) empty_until: i64,
    /// Whether a record was seen at `empty_until`.
    pub(super) has_record: bool,
    /// The high watermark when a group without an offset was first measured.
    pub(super) first_end: Option<i64>,
}

impl Search {
    pub(super) fn at(offset: i64) -> Self {
        Self {
            reached: offset,
            empty_until: offset,
            ..Self::default()
        }
    }
}

#[derive(Debug)]
struct Kept {
    search: Search,
    offset: Option<i64>,
    leader_epoch: Option<LeaderEpoch>,
    at: Instant,
}

/// The searches that have found out something, by group and partition.
#[derive(Debug, Default)]
pub(super) struct Searches(BTreeMap<(Arc<str>, TopicId, i32), Kept>);

impl Searches {
    /// Lets the searches of a group go on in the partitions in which it has not moved.
    pub(super) fn resume(&self, group: &str, partitions: &mut [PartitionProgress]) {
        let group = Arc::from(group);
        for progress in partitions {
            let kept = self
                .0
                .get(&(Arc::clone(&group), progress.topic_id, progress.partition));
            let Some(kept) = kept.filter(|kept| kept.offset == progress.offset()) else {
                continue;
            };

            // After an unclean election, the same offsets may have other records.
            let is_same_log = kept.leader_epoch == progress.leader_epoch;
            let reached = if is_same_log {
                kept.search.reached
            } else {
                progress.search.reached
            };
            progress.search = Search {
                reached,
                ..kept.search
            };
        }
    }

    pub(super) fn keep(&mut self, group: &str, partitions: &[PartitionProgress], now: Instant) {
        let group = Arc::from(group);
        for progress in partitions {
            let key = (Arc::clone(&group), progress.topic_id, progress.partition);
            let search = progress.search;
            let offset = progress.offset();
            let leader_epoch = progress.leader_epoch;
            let earlier = self.0.remove(&key);
            let kept = match progress.position.first_offset() {
                None => earlier.map(|kept| Kept { at: now, ..kept }),
                Some(first) => (search != Search::at(first)).then_some(Kept {
                    search,
                    offset,
                    leader_epoch,
                    at: now,
                }),
            };

            if let Some(kept) = kept
                && self.0.len() < SEARCHES_MAX
            {
                self.0.insert(key, kept);
            }
        }
    }

    /// Forgets the groups and partitions that have not been measured since `time`.
    pub(super) fn forget_before(&mut self, time: Instant) {
        self.0.retain(|_, kept| kept.at >= time);
    }
}
