//! What a partition has to contain, according to all that clients were told and that disks have shown.
//!
//! The central check of the simulation is [`Model::check`]: a committed record that has disappeared has a [`Reason`].

use std::collections::BTreeMap;

use crate::site::Partition;
use crate::site::records::{Content, Entry, Log};

/// The size of a marker, and of a batch with one value. No offset of a topic with [`Policy::Bytes`] takes more.
pub(crate) const OFFSET_BYTES: i64 = 78;
/// How many offsets such a topic may have after the last one that is known: the open requests of all its producers.
const UNKNOWN_OFFSETS_MAX: i64 = 10;

/// Why a committed record may be missing.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Reason {
    Retention,
    DeleteRecords,
    /// Only the bucket had it, and the operator has turned tiering off.
    EndOfTiering,
    Compaction,
    /// The record is missing only on a disk, and the bucket has it.
    Upload,
    UncleanElection,
    /// The record had not been uploaded when a new cluster was made from the bucket.
    Restore,
    /// The record had not been copied when the mirror was stopped by force.
    ForcedStop,
}

impl Reason {
    /// The name under which runs count it.
    pub(crate) fn case(self) -> &'static str {
        match self {
            Self::Retention => "gone: by retention",
            Self::DeleteRecords => "gone: by DeleteRecords",
            Self::EndOfTiering => "gone: by the end of tiering",
            Self::Compaction => "gone: by compaction",
            Self::Upload => "gone: from a disk, after their upload",
            Self::UncleanElection => "gone: by an unclean election",
            Self::Restore => "gone: by a restore",
            Self::ForcedStop => "gone: by a forced stop",
        }
    }
}

/// What the settings of a topic let brokers remove.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) enum Policy {
    #[default]
    Unlimited,
    Bytes(i64),
    Ms(i64),
    /// Only if `forgets` do tombstones and markers get old enough to be removed.
    Compact {
        forgets: bool,
    },
}

/// The id and the epoch of a producer with a transaction.
pub(crate) type Transaction = (i64, i16);

/// What a producer knows about its batch.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct Origin {
    pub(crate) timestamp: Option<i64>,
    pub(crate) transaction: Option<Transaction>,
}

/// A record or a marker that was acknowledged, or that a consumer has got.
#[derive(Clone, Debug)]
struct Record {
    content: Content,
    origin: Origin,
    /// Known once it has been read.
    epoch: Option<i32>,
    /// Whether its transaction was committed, if its producer has decided that.
    is_committed: Option<bool>,
    is_acknowledged: bool,
    /// Whether a record that was lost later had replaced it.
    was_replaced: bool,
}

/// What a log has lost at its end.
pub(crate) struct Loss {
    pub(crate) record_count: usize,
    /// These have lost their markers, and count as aborted.
    pub(crate) transactions: Vec<Transaction>,
}

#[derive(Clone, Debug, Default)]
pub(crate) struct Model {
    partition: Partition,
    pub(crate) policy: Policy,
    /// The time by which retention is judged.
    pub(crate) now_ms: i64,
    /// An aged log has gaps before this offset.
    pub(crate) gapless_from: i64,
    /// The end of what consumers have got from a mirror.
    pub(crate) mirrored_end: i64,
    /// The highest log start offset of a reversed mirror that keeps its older records.
    pub(crate) kept_start: Option<i64>,
    /// The values that were sent, with their offsets if these are known. Empty if the producers do not report them.
    sent: BTreeMap<String, Option<i64>>,
    committed: BTreeMap<i64, Record>,
    /// By offset and leader epoch. Includes records that were never committed.
    written: BTreeMap<(i64, i32), Entry>,
    /// The offset below which each reason lets records go, in addition to what the policy allows now.
    released: BTreeMap<Reason, i64>,
}

impl Model {
    pub(crate) fn new(partition: Partition, policy: Policy) -> Self {
        Self {
            partition,
            policy,
            ..Self::default()
        }
    }

    pub(crate) fn known_end(&self) -> i64 {
        self.committed
            .last_key_value()
            .map_or(0, |(offset, _)| offset + 1)
    }

    /// In ascending order.
    pub(crate) fn acknowledged_offsets(&self) -> impl Iterator<Item = i64> {
        self.committed
            .iter()
            .filter(|(_, record)| record.is_acknowledged)
            .map(|(offset, _)| *offset)
    }

    /// The values below an offset, including those that were removed.
    pub(crate) fn values_below(&self, end: i64) -> Vec<String> {
        self.committed
            .range(..end)
            .filter_map(|(_, record)| record.content.value())
            .map(str::to_owned)
            .collect()
    }

    /// The highest leader epoch of any record.
    pub(crate) fn last_epoch(&self) -> i32 {
        self.written
            .keys()
            .map(|(_, epoch)| *epoch)
            .max()
            .unwrap_or(-1)
    }

    pub(crate) fn timestamp_at(&self, offset: i64) -> Option<i64> {
        self.committed.get(&offset)?.origin.timestamp
    }

    /// The first known offset from `start` on whose record is not older than a time.
    pub(crate) fn first_since(&self, start: i64, timestamp: i64) -> Option<i64> {
        let is_young = |record: &Record| record.origin.timestamp.is_some_and(|it| it >= timestamp);
        self.committed
            .range(start..)
            .find(|(_, record)| is_young(record))
            .map(|(offset, _)| *offset)
    }

    /// Lets the records below an offset go.
    pub(crate) fn release(&mut self, reason: Reason, end: i64) {
        let released = self.released.entry(reason).or_default();
        *released = end.max(*released);
    }

    /// Lets all records go that another history of the partition has let go at the same offsets.
    pub(crate) fn release_like(&mut self, other: &Self) {
        for (reason, end) in other.limits() {
            self.release(reason, end.min(self.known_end()));
        }
    }

    /// The offset below which each reason lets records go.
    fn limits(&self) -> Vec<(Reason, i64)> {
        let end_max = self.known_end() + UNKNOWN_OFFSETS_MAX;
        let released_end = self.released.values().copied().max().unwrap_or(0);
        let expired_end = match self.policy {
            Policy::Unlimited | Policy::Compact { .. } => 0,
            Policy::Bytes(bytes) => end_max - bytes / OFFSET_BYTES,
            Policy::Ms(ms) => self
                .first_since(released_end, self.now_ms - ms)
                .unwrap_or(end_max),
        };

        let released = self.released.iter().map(|(reason, end)| (*reason, *end));
        released.chain([(Reason::Retention, expired_end)]).collect()
    }

    /// The highest log start offset that is allowed.
    pub(crate) fn start_max(&self) -> i64 {
        self.limits()
            .into_iter()
            .map(|(_, end)| end)
            .fold(0, i64::max)
    }

    /// A producer begins to send a value. Values are unique, and the partition has no others from now on.
    pub(crate) fn note_sent(&mut self, value: &str) {
        assert!(
            self.sent.insert(value.to_owned(), None).is_none(),
            "{value} was sent before"
        );
    }

    /// Notes what an acknowledgement or a consumer has shown at an offset.
    fn commit(&mut self, offset: i64, content: &Content) -> &mut Record {
        let partition = self.partition;
        let is_new = !self.committed.contains_key(&offset);
        if is_new
            && !self.sent.is_empty()
            && let Some(value) = content.value()
        {
            let sent = self.sent.get_mut(value);
            let sent = sent.unwrap_or_else(|| {
                panic!("{partition:?} has the foreign or lost {value} at {offset}")
            });
            if let Some(other) = sent.replace(offset) {
                // A replica that begins at the log start offset does not know the producers before it.
                assert!(
                    other.min(offset) < self.start_max(),
                    "{partition:?} has {value} at {other} and at {offset}"
                );
            }
        }

        let record = self.committed.entry(offset).or_insert_with(|| Record {
            content: content.clone(),
            origin: Origin::default(),
            epoch: None,
            is_committed: None,
            is_acknowledged: false,
            was_replaced: false,
        });

        assert_eq!(
            record.content, *content,
            "offset {offset} of {partition:?} has changed"
        );

        record
    }

    /// A leader has acknowledged a batch.
    pub(crate) fn note_acknowledged(
        &mut self,
        first: i64,
        batch: impl IntoIterator<Item = Content>,
        origin: Origin,
    ) {
        for (offset, content) in (first..).zip(batch) {
            let record = self.commit(offset, &content);
            record.is_acknowledged = true;
            record.origin = origin;
        }
    }

    /// A consumer has got a record.
    pub(crate) fn note_read(&mut self, offset: i64, content: &Content) {
        self.commit(offset, content);
    }

    /// A producer has decided how the transaction of an acknowledged record ends.
    pub(crate) fn note_outcome(&mut self, offset: i64, is_committed: bool) {
        self.committed.get_mut(&offset).unwrap().is_committed = Some(is_committed);
    }

    /// Checks what a consumer with `read_committed` makes of a record in a transaction.
    pub(crate) fn check_outcome(&self, offset: i64, is_shown: bool) {
        let is_right = self.committed[&offset]
            .is_committed
            .is_none_or(|is_committed| is_committed == is_shown);
        assert!(
            is_right,
            "whether offset {offset} of {:?} is committed: {is_shown}",
            self.partition
        );
    }

    /// Notes the records on a disk, which may still be truncated.
    pub(crate) fn note_written(&mut self, log: &Log) {
        for (&offset, entry) in &log.entries {
            let known = self
                .written
                .entry((offset, entry.epoch))
                .or_insert_with(|| entry.clone());
            assert_eq!(
                known, entry,
                "{:?} has two records with one epoch at {offset}",
                self.partition
            );
        }
    }

    /// Notes records that are committed.
    pub(crate) fn note(&mut self, log: &Log) {
        self.note_written(log);

        let partition = self.partition;
        for (&offset, entry) in &log.entries {
            let record = self.commit(offset, &entry.content);
            let epoch = *record.epoch.get_or_insert(entry.epoch);
            assert_eq!(
                epoch, entry.epoch,
                "{partition:?} has committed {offset} in two epochs"
            );

            let transaction = entry
                .is_transactional
                .then_some((entry.producer.0, entry.producer.1));
            record.origin = Origin {
                timestamp: Some(entry.timestamp),
                transaction,
            };
        }
    }

    /// Checks that a part of a log has a record at each offset, unless it is compacted.
    pub(crate) fn check_gaps(&self, place: &str, log: &Log) {
        let start = log.start.max(self.gapless_from);
        let gap = (start..log.end).find(|offset| !log.entries.contains_key(offset));
        let may_have_gaps = matches!(self.policy, Policy::Compact { .. });
        assert!(
            gap.is_none() || may_have_gaps,
            "{:?} {place} has a gap at {gap:?}",
            self.partition
        );
    }

    /// Checks that each committed record before the end of a whole log is there, or has a reason to be missing. Returns
    /// these reasons. The bucket may stand in for the records below `uploaded_end`.
    pub(crate) fn check(&mut self, place: &str, log: &Log, uploaded_end: i64) -> Vec<Reason> {
        self.note(log);

        let mut limits = self.limits();
        limits.push((Reason::Upload, uploaded_end));

        let latest = self.latest_offsets();
        let missing = self
            .committed
            .range(..log.end)
            .filter(|(offset, _)| !log.entries.contains_key(offset));

        let mut reasons = Vec::new();
        for (&offset, record) in missing {
            let released = limits
                .iter()
                .find(|(_, end)| offset < log.start.min(*end))
                .map(|(reason, _)| *reason);
            let compacted = self
                .is_obsolete(offset, record, &latest)
                .then_some(Reason::Compaction);
            reasons.push(released.or(compacted).unwrap_or_else(|| {
                let Log { start, end, .. } = log;
                panic!(
                    "{:?} {place} has {start}..{end}, and lacks {record:?} at {offset}: {limits:?}",
                    self.partition
                )
            }));
        }

        self.check_gaps(place, log);
        reasons
    }

    /// The last offset of each key that is not known to be aborted.
    fn latest_offsets(&self) -> BTreeMap<String, i64> {
        let mut latest = BTreeMap::new();
        for (offset, record) in self
            .committed
            .iter()
            .filter(|(_, record)| record.is_committed != Some(false))
        {
            if let Content::Data(key, _) = &record.content {
                latest.insert(key.clone(), *offset);
            }
        }

        latest
    }

    /// Whether compaction may remove a record.
    fn is_obsolete(&self, offset: i64, record: &Record, latest: &BTreeMap<String, i64>) -> bool {
        let Policy::Compact { forgets } = self.policy else {
            return false;
        };

        match &record.content {
            Content::Data(key, value) => {
                let may_be_aborted =
                    record.origin.transaction.is_some() && record.is_committed != Some(true);
                let is_replaced =
                    record.was_replaced || latest.get(key).is_some_and(|latest| *latest > offset);
                may_be_aborted || is_replaced || (value.is_none() && forgets)
            }
            Content::Abort | Content::Commit => forgets,
            Content::Reset => false,
        }
    }

    /// Gives up the offsets from `end` on. The caller checks that the loss is one that its operation allows.
    pub(crate) fn cut_off(&mut self, end: i64) -> Loss {
        self.released =
            self.limits()
                .into_iter()
                .fold(BTreeMap::new(), |mut released, (reason, limit)| {
                    let known: &mut i64 = released.entry(reason).or_default();
                    *known = limit.min(end).max(*known);
                    released
                });

        let latest = self.latest_offsets();
        let lost = self.committed.split_off(&end);
        for value in lost.values().filter_map(|record| record.content.value()) {
            self.sent.remove(value);
        }

        let mut open = BTreeMap::<i64, Vec<&mut Record>>::new();
        for (offset, record) in &mut self.committed {
            if let Content::Data(key, _) = &record.content {
                record.was_replaced |= latest.get(key).is_some_and(|latest| latest > offset);
            }

            match (record.origin.transaction, &record.content) {
                (Some((id, _)), Content::Data(..)) => open.entry(id).or_default().push(record),
                (Some((id, _)), _) => drop(open.remove(&id)),
                (None, _) => {}
            }
        }

        let transactions = open
            .values()
            .filter_map(|records| records.last()?.origin.transaction)
            .collect();
        open.into_values()
            .flatten()
            .for_each(|record| record.is_committed = Some(false));

        Loss {
            record_count: lost.len(),
            transactions,
        }
    }
}

#[cfg(test)]
mod tests {
    use std::panic::catch_unwind;

    use super::*;

    /// A log from `start` to 4, with a key for each offset, or none for a dot.
    fn log(start: i64, keys: &str) -> Log {
        let entry = |key: char| Entry {
            epoch: 0,
            producer: (-1, -1, -1),
            is_transactional: false,
            timestamp: 1000,
            content: Content::Data(key.to_string(), Some("value".to_owned())),
        };

        let entries = (start..).zip(keys.chars()).filter(|(_, key)| *key != '.');
        Log {
            start,
            end: 4,
            entries: entries.map(|(offset, key)| (offset, entry(key))).collect(),
        }
    }

    /// The reasons for what a log lacks of `abac`, or `None` if the model objects.
    fn reasons(
        policy: Policy,
        prepare: fn(&mut Model),
        found: Log,
        uploaded_end: i64,
    ) -> Option<Vec<Reason>> {
        let mut model = Model::new(("topic", 0), policy);
        model.note(&log(0, "abac"));
        prepare(&mut model);
        catch_unwind(move || model.check("here", &found, uploaded_end)).ok()
    }

    #[test]
    fn missing_record_needs_a_reason() {
        let unlimited = Policy::Unlimited;
        let compact = Policy::Compact { forgets: true };
        assert_eq!(reasons(unlimited, |_| {}, log(0, "abac"), 0), Some(vec![]));
        assert_eq!(reasons(unlimited, |_| {}, log(1, "bac"), 0), None);
        assert_eq!(
            reasons(unlimited, |_| {}, log(1, "bac"), 1),
            Some(vec![Reason::Upload])
        );
        assert_eq!(reasons(unlimited, |_| {}, log(0, "a.ac"), 4), None);
        assert_eq!(reasons(unlimited, |_| {}, log(0, "abxc"), 0), None);

        let delete_first = |model: &mut Model| model.release(Reason::DeleteRecords, 1);
        assert_eq!(
            reasons(unlimited, delete_first, log(1, "bac"), 0),
            Some(vec![Reason::DeleteRecords])
        );
        assert_eq!(reasons(unlimited, delete_first, log(2, "ac"), 0), None);

        assert_eq!(
            reasons(Policy::Ms(500), |it| it.now_ms = 1500, log(1, "bac"), 0),
            None
        );
        assert_eq!(
            reasons(Policy::Ms(500), |it| it.now_ms = 1501, log(1, "bac"), 0),
            Some(vec![Reason::Retention])
        );

        assert_eq!(
            reasons(compact, |_| {}, log(0, ".bac"), 0),
            Some(vec![Reason::Compaction])
        );
        assert_eq!(reasons(compact, |_| {}, log(0, "ab.c"), 0), None);
    }
}
