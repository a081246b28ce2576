//! Distinguishes the moves of `dohle rebalance` and `dohle drain` from the reassignments that users make by hand, by
//! the journal of those commands (`client/admin/balance/journal.rs`). A journal may outlast its command by any time.

use std::collections::BTreeSet;
use std::time::Duration;

use dohle_config::JOURNAL_SUBSCRIPTION;
use dohle_metadata::{Image, PartitionImage, TopicImage};
use dohle_model::PartitionIndex;

use super::target_of;
use crate::partition_reassignments::is_in_progress;

/// The longest time that a command takes for a step. It writes its journal before each step.
const STEP_MAX: Duration = Duration::from_secs(30);

/// The journal as of the latest image.
#[derive(Debug, Default)]
pub(super) struct Journal {
    /// The text of the journal. `None` before the first image.
    text: Option<String>,
    /// The topic, the index and the new replicas of each move, as the text has them.
    moves: BTreeSet<[String; 3]>,
    changed_at: Option<Duration>,
}

impl Journal {
    pub(super) fn observe(&mut self, image: &Image, now: Duration) {
        let text = image
            .client_metrics(JOURNAL_SUBSCRIPTION)
            .remove("metrics")
            .unwrap_or_default();

        let of_move = |entry: &str| match entry.trim().split('/').collect::<Vec<_>>()[..] {
            ["move", topic, index, _, _, to, ..] => Some([topic, index, to].map(str::to_owned)),
            _ => None,
        };
        self.moves = text.split(',').filter_map(of_move).collect();

        if self.text.as_ref().is_some_and(|former| *former != text) {
            self.changed_at = Some(now);
        }
        self.text = Some(text);
    }

    /// Whether a command has just given a partition its new replicas. The journal does not list changes of the
    /// preferred leader, and a short move may come and go between two images. Both count while a command is writing.
    pub(super) fn explains(
        &self,
        topic: &TopicImage,
        index: PartitionIndex,
        partition: &PartitionImage,
        now: Duration,
    ) -> bool {
        let to = target_of(partition)
            .map(|id| id.to_string())
            .collect::<Vec<_>>()
            .join("+");

        self.moves
            .contains(&[topic.name.to_string(), index.to_string(), to])
            || (!is_in_progress(partition) && self.changed_at.is_some_and(|at| now < at + STEP_MAX))
    }
}
