//! Compares the objects in a bucket with its manifests.

use std::cell::Cell;
use std::collections::BTreeSet;
use std::convert::Infallible;
use std::sync::Arc;
use std::time::Duration;

use dohle_bucket::simulated::SimulatedBucket;
use dohle_model::Uuid;
use dohle_tiering::Manifest;
use tokio::time::{Instant, sleep};

/// A write or a deletion that is not late arrives within this time.
const ARRIVAL: Duration = Duration::from_millis(30);
const CHECK_INTERVAL: Duration = Duration::from_secs(1);

pub(crate) struct Objects {
    pub(crate) bucket: Arc<SimulatedBucket>,
    /// A topic whose manifests promise nothing, because it was deleted, for example.
    pub(crate) exempt: Cell<Option<Uuid>>,
}

impl Objects {
    pub(crate) fn new(bucket: &Arc<SimulatedBucket>) -> Self {
        Self {
            bucket: Arc::clone(bucket),
            exempt: Cell::default(),
        }
    }

    /// Checks that the listed objects exist after each deletion, and each second for the sake of late ones.
    pub(crate) async fn watch(&self) -> Infallible {
        let mut checked_deletions = 0;
        let mut checked_at = Instant::now();
        loop {
            let deletions = self.bucket.counts().deletes;
            sleep(ARRIVAL).await;

            if deletions != checked_deletions || checked_at.elapsed() >= CHECK_INTERVAL {
                self.check();
                checked_deletions = deletions;
                checked_at = Instant::now();
            }
        }
    }

    pub(crate) fn manifest_key(&self, topic_id: Uuid, index: i32) -> Option<String> {
        let end = format!("/{topic_id}/{index}/manifest");
        self.bucket
            .keys()
            .into_iter()
            .find(|key| key.ends_with(&end))
    }

    /// An empty one if the bucket has none.
    pub(crate) fn manifest(&self, topic_id: Uuid, index: i32) -> Manifest {
        let bytes = self
            .manifest_key(topic_id, index)
            .and_then(|key| self.bucket.content(&key));
        bytes
            .map(|bytes| Manifest::decode(&bytes).unwrap())
            .unwrap_or_default()
    }

    /// Checks that the listed objects exist, and returns the other objects of topics.
    pub(crate) fn check(&self) -> Vec<String> {
        let keys = self.bucket.keys();
        let exempt = self.exempt.get().map(|id| id.to_string());
        let mut listed = BTreeSet::new();
        for (at, key) in keys.iter().enumerate() {
            let Some(folder) = key.strip_suffix("/manifest") else {
                continue;
            };
            if exempt.as_ref().is_some_and(|id| folder.contains(id)) {
                continue;
            }

            listed.insert(at);

            for segment in Manifest::decode(&self.bucket.content(key).unwrap())
                .unwrap()
                .listed()
            {
                // These segments have one chunk.
                for name in [
                    &format!("{:020}.log", segment.id.base_offset.0),
                    "index",
                    "snapshot",
                ] {
                    let key = format!("{folder}/{}/{name}", segment.id);
                    listed.insert(
                        keys.binary_search(&key)
                            .unwrap_or_else(|_| panic!("{key} is listed, but missing")),
                    );
                }
            }
        }

        let unlisted = keys
            .into_iter()
            .enumerate()
            .filter(|(at, _)| !listed.contains(at));

        unlisted
            .map(|(_, key)| key)
            .filter(|key| key.contains("/topics/"))
            .collect()
    }
}
