//! Notes when the offsets of groups change at the source. Nothing here has an effect.
//!
//! A group that commits at the source after it has committed here is still at work there, so the reader here was a
//! trial. Without such a change, it may as well have moved first.

use std::collections::BTreeMap;

use dohle_model::TopicName;

use super::groups::{SourceGroups, SourceOffset};

/// The offsets of one group in one topic.
#[derive(Debug)]
struct Reading {
    /// The offsets, by partition.
    offsets: BTreeMap<i32, i64>,
    /// When the last reading with these offsets began, in milliseconds since 1970.
    read_at_ms: i64,
    /// A time after which the offsets have changed. It is 0 if they have not changed since the first reading.
    changed_after_ms: i64,
    /// Whether an offset has gone back since the last copy that the group has taken.
    is_rewound: bool,
    /// When the reading of the last copy that the group has taken began. It is 0 if there was none.
    copied_at_ms: i64,
}

#[derive(Debug, Default)]
pub(super) struct SourceChanges(BTreeMap<String, BTreeMap<TopicName, Reading>>);

impl SourceChanges {
    /// Completes a reading that has begun at `read_at_ms`.
    pub(super) fn note(&mut self, read: &mut SourceGroups, read_at_ms: i64) {
        if read.gaps.is_empty() {
            self.0.retain(|id, _| read.groups.contains_key(id));
        }

        for (id, group) in &mut read.groups {
            let readings = self.0.entry(id.clone()).or_default();

            if group.problem.is_none() {
                readings.retain(|name, _| {
                    group.offsets.contains_key(name) || group.pending_topics.contains(name)
                });
            }

            for (name, offsets) in &group.offsets {
                let reading = Reading::after(readings.remove(name), offsets, read_at_ms);
                let overrides_before_ms = match group.is_share_group {
                    true if reading.is_rewound => i64::MAX,
                    _ => reading.changed_after_ms,
                };
                group
                    .overrides_before_ms
                    .insert(name.clone(), overrides_before_ms);
                group
                    .copied_at_ms
                    .insert(name.clone(), reading.copied_at_ms);
                readings.insert(name.clone(), reading);
            }
        }
    }

    /// Notes a copy of the offsets. `has_taken_copy` is called with a group and a topic.
    pub(super) fn on_copied(&mut self, has_taken_copy: impl Fn(&str, &TopicName) -> bool) {
        for (id, readings) in &mut self.0 {
            for (name, reading) in readings {
                if has_taken_copy(id, name) {
                    reading.is_rewound = false;
                    reading.copied_at_ms = reading.read_at_ms;
                }
            }
        }
    }
}

impl Reading {
    fn after(earlier: Option<Self>, offsets: &[SourceOffset], read_at_ms: i64) -> Self {
        let offsets: BTreeMap<_, _> = offsets.iter().map(|it| (it.partition, it.offset)).collect();
        let Some(earlier) = earlier else {
            return Self {
                offsets,
                read_at_ms,
                changed_after_ms: 0,
                is_rewound: false,
                copied_at_ms: 0,
            };
        };

        let mut pairs = offsets
            .iter()
            .filter_map(|(partition, now)| Some((earlier.offsets.get(partition)?, now)));
        let has_changed = pairs.clone().any(|(before, now)| before != now);
        let changed_after_ms = if has_changed {
            earlier.read_at_ms
        } else {
            earlier.changed_after_ms
        };

        let is_rewound = earlier.is_rewound || pairs.any(|(before, now)| now < before);
        Self {
            offsets,
            read_at_ms,
            changed_after_ms,
            is_rewound,
            copied_at_ms: earlier.copied_at_ms,
        }
    }
}
