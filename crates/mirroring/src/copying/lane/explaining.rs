//! Collects what explains the gaps of a source, and names the gaps that a log takes.

use std::time::Duration;

use dohle_metadata::Image;
use dohle_metadata::mirrors::MirrorTopic;
use dohle_model::Offset;

use crate::copying::gaps::{GapFacts, gaps};
use crate::copying::{LedPartition, Shared};

/// The most gaps that a leader logs in its epoch. A topic that was once compacted may have millions.
const LOGGED_GAPS_MAX: u64 = 10;

impl LedPartition {
    /// Whether the source may compact the topic. A topic keeps an empty policy even if its source compacts again.
    pub(super) fn may_compact(&self) -> bool {
        let policy = self.partition.config().cleanup_policy;
        policy.compact || !policy.delete
    }

    /// What would explain a gap in the next response, for a log that ends at `end`.
    pub(super) fn gap_facts(
        &self,
        shared: &Shared,
        image: &Image,
        topic: &MirrorTopic,
        end: Offset,
    ) -> GapFacts {
        let name = &self.partition.topic_partition().topic;
        let config = self.partition.config();
        let reader = self.partition.reader();
        let is_empty = self.is_empty_at(end);
        let was_cleaned = reader.cleaned_end() > reader.local_log_start_offset();
        let has_open_transaction = reader.last_stable_offset(end) < end;

        let progress = self.progress.lock();
        let time =
            |milliseconds: i64| Duration::from_millis(u64::try_from(milliseconds).unwrap_or(0));
        let stored_age = time(
            shared
                .environment
                .clock
                .now_ms()
                .saturating_sub(topic.complete_at_ms),
        );
        let age = progress
            .consistent_at()
            .map_or(stored_age, |at| at.elapsed());

        // The first copy of a topic that is no longer compacted needs no tombstones.
        let needs_deletes = !is_empty && (config.cleanup_policy.compact || topic.has_caught_up);
        let is_copied_anew =
            self.recovery(image).is_some() && (is_empty || progress.empty_at.is_some());
        let is_noted = topic.has_caught_up_in(self.partition.key().1);

        GapFacts {
            is_waived: !shared.source.load().config().checks_gaps_of(name.as_str()),
            is_compacted: self.may_compact() || progress.has_seen_compaction || was_cleaned,
            may_have_missed_deletes: needs_deletes && age >= time(config.delete_retention_ms),
            is_first_copy: !progress.has_caught_up() && (!is_noted || is_copied_anew),
            has_open_transaction,
        }
    }

    /// Notes and logs the gaps of appended `batches`, unless the topic is compacted. The log has ended at `end`.
    pub(super) fn name_gaps(&self, end: Offset, batches: &[u8]) {
        if self.partition.config().cleanup_policy.compact {
            return;
        }

        for gap in gaps(batches, end) {
            let count = self.progress.lock().note_gap(gap.clone());
            if count <= LOGGED_GAPS_MAX {
                tracing::warn!(
                    topic_partition = %self.partition.topic_partition(),
                    first_offset = gap.start.0,
                    last_offset = gap.end.0 - 1,
                    "the source of a mirror returns no records for these offsets, and the mirror continues after them. \
                     Unless the topic was once compacted, the source has lost them or hides a damaged batch: check its \
                     replicas"
                );
            }
        }
    }
}
