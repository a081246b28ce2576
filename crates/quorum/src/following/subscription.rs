//! Delivers committed changes to subscribers in this process, and keeps recent ones for followers in other processes.

use std::collections::VecDeque;
use std::sync::{Arc, OnceLock, Weak};

use arc_swap::ArcSwap;
use dohle_metadata::founding::{Founding, FoundingState};
use dohle_metadata::{Delta, Image};
use dohle_protocol::messages::follow_metadata_response::MetadataEntry;
use dohle_protocol::records::metadata::MetadataRecord;
use parking_lot::Mutex;
use tokio::sync::{Notify, watch};

use crate::consensus::codec;
use crate::following::broker_progress::BrokerProgress;

/// The number of entries by which a follower may lag before it receives a snapshot. In a small cluster, the same limit
/// applies to the number of records.
const RECENT_MAX: usize = if cfg!(test) { 100 } else { 20_000 };
/// The number of points kept to recognize followers with another history.
const POINTS_MAX: usize = 20_000;

/// Changes that a subscriber has not taken yet. They are merged while it is busy, so that it never delays the log.
#[derive(Debug, Default)]
struct Slot {
    pending: Mutex<PendingDelta>,
    ready: Notify,
}

#[derive(Debug, Default)]
struct PendingDelta {
    delta: Option<Delta>,
    ended: bool,
}

/// A point in the history of the metadata. Two histories that differ before a point also differ in it. The epoch alone
/// would not distinguish them: a controller that was restored from a backup counts its epochs from there again.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct MetadataProvenance {
    /// The offset of the last entry.
    pub offset: i64,
    /// The epoch of the last entry. Negative if it is not known.
    pub epoch: i64,
    /// When the last decision up to there was made. Negative if it is not known.
    pub decided_at_ms: i64,
}

/// The last applied entries, without gaps.
#[derive(Debug, Default)]
struct RecentEntries {
    /// The entries, each encoded once for all followers, and with the number of its records.
    entries: VecDeque<(MetadataEntry, usize)>,
    record_count: usize,
}

impl RecentEntries {
    /// Adds the entry that has resulted in `image`.
    ///
    /// The failure of a broker changes all of its partitions in one entry, and must not make every other broker fetch
    /// a snapshot. So more is kept in a larger cluster, and an entry of any size stays until enough has followed it.
    fn push(&mut self, image: &Image, records: &[MetadataRecord]) {
        let entry = MetadataEntry {
            offset: image.metadata_offset(),
            records: codec::encode_records(records),
        };
        self.entries.push_back((entry, records.len()));
        self.record_count += records.len();

        let enough = RECENT_MAX.max(image.partition_counts().all / 2);
        while let Some((_, count)) = self.entries.front()
            && (self.record_count - count >= enough || self.entries.len() > RECENT_MAX)
        {
            self.record_count -= count;
            self.entries.pop_front();
        }
    }

    /// The entries after `offset`, unless some of them are no longer kept.
    fn after(&self, offset: i64) -> Option<Vec<MetadataEntry>> {
        // Offsets have no gaps, so the first kept entry shows whether all missing ones are kept.
        self.entries
            .front()
            .filter(|(first, _)| first.offset <= offset + 1)?;

        let known = self
            .entries
            .partition_point(|(entry, _)| entry.offset <= offset);
        Some(
            self.entries
                .range(known..)
                .map(|(entry, _)| entry.clone())
                .collect(),
        )
    }
}

/// What is known of the past.
#[derive(Debug)]
struct History {
    /// The last points, without gaps, and never empty.
    points: VecDeque<MetadataProvenance>,
    /// The recent entries. `None` until a follower in another process may need them.
    recent: Option<RecentEntries>,
}

impl History {
    /// The point after the last entry.
    fn end(&self) -> MetadataProvenance {
        *self.points.back().expect("there is always a last point")
    }

    /// Adds the change to `image`, with the records of its entry. `None` stands for a change of several entries that
    /// are not known.
    fn push(
        &mut self,
        image: &Image,
        end: MetadataProvenance,
        records: Option<Vec<MetadataRecord>>,
    ) {
        if records.is_none() {
            self.points.clear();
        }

        self.points.push_back(end);

        if self.points.len() > POINTS_MAX {
            self.points.pop_front();
        }

        match (&mut self.recent, records) {
            (Some(recent), Some(records)) => recent.push(image, &records),
            (Some(recent), None) => *recent = RecentEntries::default(),
            (None, _) => {}
        }
    }

    fn point_at(&self, offset: i64) -> Option<MetadataProvenance> {
        let after = offset.checked_sub(self.points.front()?.offset)?;
        self.points.get(usize::try_from(after).ok()?).copied()
    }

    /// Whether no history can have both `other` and these points.
    fn contradicts(&self, other: MetadataProvenance) -> bool {
        if other.epoch < 0 {
            return false;
        }

        // Epochs never fall, which says something about the offsets on either side of the kept points.
        if other.offset > self.end().offset {
            return other.epoch < self.end().epoch;
        }

        let Some(own) = self.point_at(other.offset) else {
            return self
                .points
                .front()
                .is_some_and(|first| other.epoch > first.epoch);
        };

        // A broker that comes from Apache Kafka's controllers knows only the epoch, and so does a voter that was
        // adopted from them.
        let are_times_known = own.decided_at_ms >= 0 && other.decided_at_ms >= 0;
        own.epoch != other.epoch || (are_times_known && own.decided_at_ms != other.decided_at_ms)
    }
}

/// The changes that a follower has not applied yet.
#[derive(Debug)]
pub(crate) enum MissingMetadata {
    /// The entries after the follower's offset, in order. Empty if it is up to date.
    Entries(Vec<MetadataEntry>),
    /// The complete metadata at the last committed point, because some of the missing entries are no longer kept.
    Snapshot(Arc<Image>),
}

/// The committed image, its subscribers, and recent entries.
#[derive(Debug)]
pub(crate) struct Publications {
    image: ArcSwap<Image>,
    slots: Mutex<Vec<Weak<Slot>>>,
    history: Mutex<History>,
    committed_offset: watch::Sender<i64>,
    pub(crate) observers: BrokerProgress,
    /// The founding that a broker has followed before its start.
    pub(crate) former_founding: OnceLock<Founding>,
}

/// Reports what a node has of a founding at the moment.
#[derive(Clone, Debug)]
pub struct OwnFounding(pub(crate) Arc<Publications>);

impl OwnFounding {
    /// The current state.
    #[must_use]
    pub fn get(&self) -> FoundingState {
        self.0.founding()
    }
}

impl Default for Publications {
    fn default() -> Self {
        let image = ArcSwap::<Image>::default();
        let offset = image.load().metadata_offset();
        let (committed_offset, _) = watch::channel(offset);
        Self {
            image,
            slots: Mutex::default(),
            history: Mutex::new(History {
                points: [MetadataProvenance {
                    offset,
                    epoch: -1,
                    decided_at_ms: 0,
                }]
                .into(),
                recent: None,
            }),
            committed_offset,
            observers: BrokerProgress::default(),
            former_founding: OnceLock::new(),
        }
    }
}

impl Publications {
    pub(crate) fn image(&self) -> Arc<Image> {
        self.image.load_full()
    }

    pub(crate) fn founding(&self) -> FoundingState {
        match (
            self.image.load().founding_state(),
            self.former_founding.get(),
        ) {
            (FoundingState::Empty, Some(former)) => FoundingState::Named(*former),
            (state, _) => state,
        }
    }

    /// The image, and the point at which it ends.
    pub(crate) fn image_with_point(&self) -> (Arc<Image>, MetadataProvenance) {
        let history = self.history.lock();
        (self.image(), history.end())
    }

    /// Starts to keep recent entries for followers.
    pub(crate) fn keep_recent_entries(&self) {
        self.history.lock().recent.get_or_insert_default();
    }

    /// The offset of the last published entry, as a channel that reports changes.
    pub(crate) fn committed_offset(&self) -> watch::Receiver<i64> {
        self.committed_offset.subscribe()
    }

    /// Whether a follower has metadata that this history lacks, as far as the recent entries show it.
    pub(crate) fn lacks(&self, follower: MetadataProvenance) -> bool {
        let history = self.history.lock();
        follower.offset > history.end().offset || history.contradicts(follower)
    }

    /// The first of `points` that is known to belong to another history than this one.
    pub(crate) fn first_contradiction(
        &self,
        points: &[MetadataProvenance],
    ) -> Option<MetadataProvenance> {
        let history = self.history.lock();
        points
            .iter()
            .copied()
            .find(|point| history.contradicts(*point))
    }

    /// The point after the entry at `offset`. `None` if that is not applied, or no longer kept.
    pub(crate) fn point_at(&self, offset: i64) -> Option<MetadataProvenance> {
        self.history.lock().point_at(offset)
    }

    /// The last committed point, and the changes that a follower at `offset` needs to reach it.
    pub(crate) fn missing_after(&self, offset: i64) -> (MetadataProvenance, MissingMetadata) {
        let history = self.history.lock();
        let end = history.end();
        if offset >= end.offset {
            return (end, MissingMetadata::Entries(Vec::new()));
        }

        let entries = history
            .recent
            .as_ref()
            .and_then(|recent| recent.after(offset));

        (
            end,
            entries.map_or_else(
                || MissingMetadata::Snapshot(self.image()),
                MissingMetadata::Entries,
            ),
        )
    }

    /// Publishes the next change, which must start at the current image, and ends at `end`. `records` are the records
    /// of the entry that causes it, or `None` if the change is not a single entry.
    pub(crate) fn publish(
        &self,
        delta: Delta,
        end: MetadataProvenance,
        records: Option<Vec<MetadataRecord>>,
    ) {
        self.publish_image(delta, end, records);
        self.committed_offset.send_replace(end.offset);
    }

    fn publish_image(
        &self,
        delta: Delta,
        end: MetadataProvenance,
        records: Option<Vec<MetadataRecord>>,
    ) {
        // Under the locks, so that a subscriber gets exactly the changes that follow its initial image, and a follower
        // never misses an entry.
        let mut slots = self.slots.lock();
        let mut history = self.history.lock();
        history.push(&delta.to, end, records);
        self.image.store(Arc::clone(&delta.to));

        slots.retain(|slot| {
            let Some(slot) = slot.upgrade() else {
                return false;
            };

            let mut pending = slot.pending.lock();
            pending.delta = Some(match pending.delta.take() {
                Some(earlier) => earlier.then(delta.clone()),
                None => delta.clone(),
            });
            slot.ready.notify_one();

            true
        });
    }

    pub(crate) fn subscribe(&self) -> DeltaSubscription {
        let mut slots = self.slots.lock();
        let slot = Arc::new(Slot::default());
        slots.push(Arc::downgrade(&slot));
        DeltaSubscription {
            image: self.image(),
            slot,
        }
    }

    /// Ends all subscriptions. Subscribers still receive the changes that they have not taken yet.
    pub(crate) fn end(&self) {
        for slot in self
            .slots
            .lock()
            .drain(..)
            .filter_map(|slot| slot.upgrade())
        {
            slot.pending.lock().ended = true;
            slot.ready.notify_one();
        }
    }
}

/// A subscription to all committed changes after an initial image, in order.
#[derive(Debug)]
pub struct DeltaSubscription {
    image: Arc<Image>,
    slot: Arc<Slot>,
}

impl DeltaSubscription {
    /// The image after the last change taken, or the initial image if none has been taken.
    #[must_use]
    pub fn image(&self) -> Arc<Image> {
        Arc::clone(&self.image)
    }

    /// Waits for the next change. Changes that arrived in the meantime are merged into one. Returns `None` once the
    /// quorum has stopped. Cancel safe.
    pub async fn next(&mut self) -> Option<Arc<Delta>> {
        loop {
            {
                let mut pending = self.slot.pending.lock();
                if let Some(delta) = pending.delta.take() {
                    self.image = Arc::clone(&delta.to);
                    return Some(Arc::new(delta));
                }
                if pending.ended {
                    return None;
                }
            }

            self.slot.ready.notified().await;
        }
    }
}
