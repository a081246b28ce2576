//! Skips the ids that a lost end of the topic may have given out. Nothing here has an effect.
//!
//! A client cannot see such a loss. But every power cut, election and rebuild raises the leader epoch of the topic, and
//! a restore or a mirror also has another cluster id. So the first change after any of these skips ids.
//!
//! The part that is lost may have skipped ids, too. So each epoch takes a block of its own, and a new cluster continues
//! at a number that rises with the time.

/// The ids that are skipped for each leader epoch.
const IDS_PER_EPOCH: i32 = 1000;
/// The epochs of a rebuilt quorum rise by more than this.
const ELECTIONS_MAX: i32 = 10_000;
/// The fewest ids that a new or rebuilt cluster skips.
const IDS_PER_CLUSTER: i32 = 100_000;
/// Such a cluster also skips the ids up to the number of seconds since this time, the start of 2026.
const TIME_ORIGIN_MS: i64 = 1_767_225_600_000;

/// Where a record of the topic was written.
#[derive(Clone, Debug)]
pub(crate) struct Writer {
    /// `None` for another registry, and for version 0.4.0.
    pub(crate) cluster_id: Option<String>,
    pub(crate) leader_epoch: i32,
}

/// Where and when a request is decided.
#[derive(Clone, Debug, Default)]
pub(crate) struct Site {
    /// The id of the Kafka cluster, if a broker has reported it.
    pub(crate) cluster_id: Option<String>,
    /// The leader epoch of the topic.
    pub(crate) leader_epoch: i32,
    pub(crate) now_ms: i64,
}

impl Site {
    /// The highest id that may have been given out since `writer` has left the topic with `highest`.
    pub(crate) fn highest_id_since(&self, writer: &Writer, highest: i32) -> i32 {
        let clusters = writer.cluster_id.as_ref().zip(self.cluster_id.as_ref());
        let is_same_cluster = clusters.is_none_or(|(former, own)| former == own);
        let elections = self.leader_epoch.saturating_sub(writer.leader_epoch).max(0);

        if is_same_cluster && elections <= ELECTIONS_MAX {
            return highest.saturating_add(elections * IDS_PER_EPOCH);
        }

        // A clock that is decades ahead must not use the ids up.
        let seconds = i32::try_from((self.now_ms - TIME_ORIGIN_MS) / 1000).ok();
        let seconds = seconds.filter(|it| *it < i32::MAX / 2).unwrap_or(0);
        highest.saturating_add(IDS_PER_CLUSTER).max(seconds)
    }
}
