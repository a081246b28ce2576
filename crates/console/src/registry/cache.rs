//! The responses of a schema registry. It never changes what an id stands for, together with its references.

use std::collections::{HashMap, VecDeque};
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use tokio::time::Instant;

use super::SCHEMA_BYTES_MAX;
use super::schemas::RegisteredSchema;

/// A registry that has been set up again may use its ids again, so no response is kept for ever.
pub(super) const AGE_MAX: Duration = Duration::from_secs(3600);
/// The size of the cache. The largest schema fits with all its references.
const BYTES_MAX: usize = 2 * SCHEMA_BYTES_MAX;

/// The viewer with whose credentials a response was fetched. Each new one differs from all others.
#[derive(Clone, Copy, PartialEq, Eq, Hash)]
pub(super) struct Owner(u64);

impl Default for Owner {
    fn default() -> Self {
        static NEXT: AtomicU64 = AtomicU64::new(0);
        Self(NEXT.fetch_add(1, Ordering::Relaxed))
    }
}

/// The owner of a response, unless all viewers share it, and the id that needs it with its path.
pub(super) type Key = (Option<Owner>, Arc<str>);

/// The responses for all viewers, so that the memory does not grow with their number. The oldest make room.
#[derive(Default)]
pub(super) struct Cache {
    by_key: HashMap<Key, Arc<RegisteredSchema>>,
    /// When each response has arrived, with its key and its size.
    arrivals: VecDeque<(Instant, Key, usize)>,
    size_bytes: usize,
}

impl Cache {
    pub(super) fn get(&mut self, key: &Key) -> Option<Arc<RegisteredSchema>> {
        self.trim();
        self.by_key.get(key).cloned()
    }

    /// Keeps a response. `response_bytes` is the size of the body that the schema was read from.
    pub(super) fn insert(
        &mut self,
        key: Key,
        schema: Arc<RegisteredSchema>,
        response_bytes: usize,
    ) {
        let size_bytes = response_bytes + key.1.len() + size_of::<RegisteredSchema>();
        self.by_key.insert(key.clone(), schema);
        self.arrivals.push_back((Instant::now(), key, size_bytes));
        self.size_bytes += size_bytes;
        self.trim();
    }

    fn trim(&mut self) {
        while let Some((at, key, size_bytes)) = self.arrivals.front()
            && (self.size_bytes > BYTES_MAX || at.elapsed() >= AGE_MAX)
        {
            self.by_key.remove(key);
            self.size_bytes -= size_bytes;
            self.arrivals.pop_front();
        }
    }
}
