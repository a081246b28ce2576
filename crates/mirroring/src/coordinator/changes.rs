//! Notes when the offsets of groups change at the source. Nothing here has an effect.
//!
//! A group that commits at the source after it has committed here is still at work there, so the reader here was a
//! trial. Without such a change, it may as well have moved first.

use std::collections::BTreeMap;

use dohle_model::TopicName;

use super::ends::SourceEnds;
use super::groups::{SourceGroups, SourceOffset};

/// The offsets of one group in one topic.
#[derive(Debug)]
struct Reading {
    /// By partition: the offset that the source has told, and the one that was copied.
    offsets: BTreeMap<i32, (i64, i64)>,
    /// When the last reading with these offsets began, in milliseconds since 1970.
    read_at_ms: i64,
    /// They have changed after this time. It is 0 if they have not changed since the first reading.
    changed_after_ms: i64,
    /// Whether an offset has gone back since the last copy that the group has taken.
    is_rewound: bool,
}

#[derive(Debug, Default)]
pub(super) struct SourceChanges(BTreeMap<String, BTreeMap<TopicName, Reading>>);

impl SourceChanges {
    /// Completes a reading that has begun at `read_at_ms`, after `ends` were read.
    pub(super) fn note(&mut self, read: &mut SourceGroups, ends: Option<&SourceEnds>, read_at_ms: i64) {
        if read.gaps.is_empty() {
            self.0.retain(|id, _| read.groups.contains_key(id));
        }
        for (id, group) in &mut read.groups {
            let readings = self.0.entry(id.clone()).or_default();
            if group.problem.is_none() {
                readings.retain(|name, _| group.offsets.contains_key(name) || group.pending_topics.contains(name));
            }
            for (name, offsets) in &mut group.offsets {
                let end_of = |it: &SourceOffset| {
                    let end = ends?.topics.get(name)?.ends.get(usize::try_from(it.partition).ok()?)?;
                    Some(end.as_ref().ok()?.offset).filter(|_| it.is_drained && group.is_empty == Some(true))
                };
                let reading = Reading::after(readings.remove(name), offsets, end_of, read_at_ms);
                let overrides_before_ms = match group.is_share_group {
                    true if reading.is_rewound => i64::MAX,
                    _ => reading.changed_after_ms,
                };
                group.overrides_before_ms.insert(name.clone(), overrides_before_ms);
                readings.insert(name.clone(), reading);
            }
        }
    }

    pub(super) fn on_copied(&mut self, has_taken_copy: impl Fn(&str) -> bool) {
        let copied = self.0.iter_mut().filter(|(id, _)| has_taken_copy(id));
        copied.flat_map(|(_, readings)| readings.values_mut()).for_each(|reading| reading.is_rewound = false);
    }
}

impl Reading {
    /// Also raises the start offsets of a share group to the ends that it has finished. Kafka stores a start offset
    /// only with the next acknowledgement, so the last jobs always lie beyond it.
    fn after(
        earlier: Option<Self>,
        offsets: &mut [SourceOffset],
        finished_end: impl Fn(&SourceOffset) -> Option<i64>,
        read_at_ms: i64,
    ) -> Self {
        let mut reading = Self { offsets: BTreeMap::new(), read_at_ms, changed_after_ms: 0, is_rewound: false };
        if let Some(earlier) = &earlier {
            (reading.changed_after_ms, reading.is_rewound) = (earlier.changed_after_ms, earlier.is_rewound);
        }
        for source in offsets {
            let (told, finished) = (source.offset, finished_end(source));
            match earlier.as_ref().and_then(|it| Some((it.read_at_ms, *it.offsets.get(&source.partition)?))) {
                Some((_, (before, copied))) if before == told => source.offset = copied,
                Some((earlier_ms, (_, copied))) => {
                    reading.changed_after_ms = earlier_ms;
                    reading.is_rewound |= told < copied;
                }
                None => {}
            }
            source.offset = source.offset.max(finished.unwrap_or(told));
            reading.offsets.insert(source.partition, (told, source.offset));
        }
        reading
    }
}
