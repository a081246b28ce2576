//! The *tails* of quiet partitions: their committed records after the end of the manifest.
//!
//! A broker uploads those of all its partitions in one object, so that the number of requests does not follow that of
//! the partitions (`uploading`). No manifest lists such an object, and no replica deletes anything because of it. Only
//! a leader that is behind the bucket reads it (`gathering`). Its records get a segment of their own later, and it is
//! deleted then (`collecting`).

mod codec;
pub(crate) mod collecting;
pub(crate) mod gathering;
#[cfg(test)]
mod tests;
pub(crate) mod uploading;

use std::ops::Range;
use std::time::Duration;

use bytes::Bytes;
use dohle_log::batch_headers;
use dohle_metadata::Image;
use dohle_model::{LeaderEpoch, Offset};
use dohle_replication::PartitionKey;

use crate::error::TieringError;
use crate::store::{Store, retrying};

/// A partition uploads a segment of its own once this many of its bytes are in no remote segment.
pub(crate) const TAIL_BYTES_MAX: u64 = 1 << 20;
/// An object ends once it has this size.
const OBJECT_BYTES: usize = 4 << 20;
/// The folder that has a subfolder for the objects of each broker.
const FOLDER: &str = "tails";

/// The time after which the records of a tail get a segment of their own, which is a day by default.
pub(crate) fn tail_lifetime(copy_max_age: Duration) -> Duration {
    copy_max_age.saturating_mul(96)
}

/// Consecutive records of one partition, without a gap.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Tail {
    /// The id of the topic, and the index of the partition.
    pub partition: PartitionKey,
    /// The epoch of the leader that has uploaded the tail.
    pub leader_epoch: LeaderEpoch,
    /// The offsets of the records. The range is never empty.
    pub offsets: Range<Offset>,
    /// The leader epochs of `offsets` and of the offset before them, with their start offsets.
    pub epochs: Vec<(LeaderEpoch, Offset)>,
    /// The start of the oldest transaction that is open at the end of the tail, or else that end.
    pub last_stable_offset: Offset,
    /// The largest timestamp in milliseconds since 1970, or -1.
    pub newest_ms: i64,
    /// The size of the batches.
    pub size_bytes: u64,
    /// The batches, as they are in the log. A survey leaves them out.
    pub batches: Bytes,
}

/// The end of a log, which tails may continue.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct LogEnd {
    pub(crate) offset: Offset,
    /// The leader epoch of the log's last record. `None` if it has no record.
    pub(crate) epoch: Option<LeaderEpoch>,
}

impl LogEnd {
    /// The end of a log with these leader epochs.
    pub(crate) fn of(offset: Offset, epochs: &[(LeaderEpoch, Offset)]) -> Self {
        Self {
            offset,
            epoch: epochs
                .iter()
                .rfind(|(_, start)| *start < offset)
                .map(|(epoch, _)| *epoch),
        }
    }
}

impl Tail {
    /// The tail without the records that an operator has given up since, by the recovery or the reversal of a mirror.
    /// `None` if no record remains. Any other truncation may be a loss that the tail can make good.
    #[must_use]
    pub fn without_given_up(self, image: &Image) -> Option<Self> {
        let cut = image
            .mirrors()
            .truncated_end(self.partition, self.leader_epoch);
        let Some(end) = cut.filter(|end| *end < self.offsets.end) else {
            return Some(self);
        };

        let offsets = self.offsets.start..end;
        let batches = batches_in(&self.batches, &offsets);

        (!offsets.is_empty()).then(|| Self {
            offsets,
            last_stable_offset: self.last_stable_offset.min(end),
            size_bytes: batches.len() as u64,
            batches,
            ..self
        })
    }

    /// Whether the tail continues a log. Two logs with the same epoch at one offset are equal up to there (KIP-101).
    fn continues(&self, end: LogEnd) -> bool {
        self.offsets.contains(&end.offset)
            && (end.epoch.is_none() || LogEnd::of(end.offset, &self.epochs) == end)
    }
}

/// Chooses the tails that continue a log one after the other. They may overlap. Of two histories, that of the later
/// leader counts.
pub(crate) fn continuation(tails: &[Tail], mut end: LogEnd) -> Vec<&Tail> {
    let mut chosen = Vec::new();
    loop {
        let fitting = tails.iter().filter(|tail| tail.continues(end));
        let Some(next) = fitting.max_by_key(|tail| (tail.leader_epoch, tail.offsets.end)) else {
            return chosen;
        };

        end = LogEnd::of(next.offsets.end, &next.epochs);
        chosen.push(next);
    }
}

/// The batches that have any of these offsets.
pub(crate) fn batches_in(batches: &Bytes, offsets: &Range<Offset>) -> Bytes {
    let mut start = 0;
    let mut end = 0;
    for header in batch_headers(batches).take_while(|header| header.base_offset < offsets.end.0) {
        end += header.size_bytes();
        if header.last_offset() < offsets.start.0 {
            start = end;
        }
    }

    batches.slice(start..end)
}

impl Store {
    /// The keys of the folders with the objects of each broker.
    async fn tail_folders(&self) -> Result<Vec<String>, TieringError> {
        let folder = self.key(FOLDER);
        let listing = retrying(|| async { Ok(self.bucket().list(&folder).await?) }).await?;
        Ok(listing
            .folders
            .iter()
            .map(|broker| format!("{folder}/{broker}"))
            .collect())
    }

    async fn tail_keys_in(&self, folder: &str) -> Result<Vec<String>, TieringError> {
        let listing = retrying(|| async { Ok(self.bucket().list(folder).await?) }).await?;
        Ok(listing
            .objects
            .iter()
            .map(|name| format!("{folder}/{name}"))
            .collect())
    }

    /// The keys of all objects with tails.
    ///
    /// # Errors
    /// If the bucket fails.
    pub async fn tail_keys(&self) -> Result<Vec<String>, TieringError> {
        let mut keys = Vec::new();
        for folder in self.tail_folders().await? {
            keys.extend(self.tail_keys_in(&folder).await?);
        }
        Ok(keys)
    }

    /// Reads the tails in an object. One that has been deleted has none.
    ///
    /// # Errors
    /// If the bucket fails, or the object is damaged.
    pub async fn tails(&self, key: &str) -> Result<Vec<Tail>, TieringError> {
        let object = retrying(|| async { Ok(self.bucket().get(key).await?) }).await?;
        let Some(object) = object else {
            return Ok(Vec::new());
        };
        Tail::decode_all(&object.bytes).ok_or_else(|| TieringError::Damaged(key.to_owned()))
    }
}
