//! The responses of a schema registry. It never changes what an id or a version stands for.

use std::collections::{HashMap, VecDeque};
use std::sync::Arc;
use std::time::Duration;

use tokio::time::Instant;

use super::{RegisteredSchema, SCHEMA_BYTES_MAX};

/// A registry that has been set up anew may use its ids again, so no response is kept for ever.
pub(super) const AGE_MAX: Duration = Duration::from_secs(3600);
/// The largest schema fits with all its references.
const BYTES_MAX: usize = 2 * SCHEMA_BYTES_MAX;

/// Responses by their paths. The oldest make room.
#[derive(Default)]
pub(super) struct Cache {
    by_path: HashMap<Arc<str>, Arc<RegisteredSchema>>,
    /// When each has arrived, with its path and its size.
    arrivals: VecDeque<(Instant, Arc<str>, usize)>,
    size_bytes: usize,
}

impl Cache {
    pub(super) fn get(&mut self, path: &str) -> Option<Arc<RegisteredSchema>> {
        self.trim();
        self.by_path.get(path).cloned()
    }

    /// `response_bytes` is the size of the body that the schema was read from.
    pub(super) fn insert(&mut self, path: &str, schema: Arc<RegisteredSchema>, response_bytes: usize) {
        let (size_bytes, path) = (response_bytes + path.len() + size_of::<RegisteredSchema>(), Arc::<str>::from(path));
        self.by_path.insert(Arc::clone(&path), schema);
        self.arrivals.push_back((Instant::now(), path, size_bytes));
        self.size_bytes += size_bytes;
        self.trim();
    }

    fn trim(&mut self) {
        while let Some((at, path, size_bytes)) = self.arrivals.front()
            && (self.size_bytes > BYTES_MAX || at.elapsed() >= AGE_MAX)
        {
            self.by_path.remove(path);
            self.size_bytes -= size_bytes;
            self.arrivals.pop_front();
        }
    }
}
