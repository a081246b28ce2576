//! Lets share partitions take turns if a limited memory has no room for all of them.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use dohle_share_partitions::TopicIdPartition;
use tokio::time::Instant;

use super::Group;

/// The shortest time between two searches. A search visits all share partitions under a lock that all groups need, so
/// it is not repeated for each refusal.
const SEARCH_INTERVAL: Duration = Duration::from_secs(1);

#[derive(Debug, Default)]
pub(super) struct Turns {
    /// The share partitions that could be unloaded at the last search. The last one goes first.
    candidates: Vec<(Arc<str>, TopicIdPartition)>,
    searched: Option<Instant>,
}

impl Turns {
    /// Closes and drops a share partition that is idle. Returns whether there was one.
    pub(super) fn make_room(&mut self, groups: &mut BTreeMap<Arc<str>, Group>) -> bool {
        if self
            .searched
            .is_none_or(|at| at.elapsed() >= SEARCH_INTERVAL)
        {
            let mut found = Vec::new();
            for (group_id, group) in &*groups {
                for (id, share) in &group.partitions {
                    if let Some(place) = share.unloading_rank() {
                        found.push((place, group_id, *id));
                    }
                }
            }

            found.sort_unstable();
            self.candidates = found
                .into_iter()
                .rev()
                .map(|(_, group_id, id)| (Arc::clone(group_id), id))
                .collect();
            self.searched = Some(Instant::now());
        }

        while let Some((group_id, id)) = self.candidates.pop() {
            if let Some(group) = groups.get_mut(&group_id)
                && let Some(share) = group.partitions.get(&id)
                && share.unload()
            {
                group.partitions.remove(&id);
                return true;
            }
        }

        false
    }
}
