//! Keeps what was downloaded, within a size, and lets readers share a download.
//!
//! A reader does not hold what it waits for: it comes back. So a new entry is safe from eviction for a moment, and
//! further downloads wait while such entries fill the cache. Otherwise readers could evict each other's for ever.

use std::collections::BTreeMap;
use std::time::Duration;

use dohle_log::RemoteError;
use tokio::time::Instant;

/// How long a new entry waits for its reader.
const PROTECTION: Duration = Duration::from_secs(2);
/// How long an entry waits for a reader that has already been served from it, and may want nothing more.
const RETURN_TIME: Duration = Duration::from_millis(250);
/// How long readers get the error of a download before it is tried again.
pub(crate) const RETRY_DELAY: Duration = Duration::from_millis(500);
/// The delay before a damaged or missing object is downloaded again. Its readers may ask without end.
pub(crate) const DAMAGE_DELAY: Duration = Duration::from_secs(5);
/// How long an entry waits for a reader that polls rarely, as long as there is room.
pub(crate) const AWAITED_IDLE_MAX: Duration = Duration::from_hours(7 * 24);

#[derive(Debug)]
struct Entry<V> {
    /// The result of the download, which is [`RemoteError::Downloading`] at first.
    content: Result<V, RemoteError>,
    size_bytes: u64,
    arrived: Instant,
    used: Instant,
    /// How long after its arrival the entry is safe from eviction.
    protection: Duration,
    /// Whether the entry's last reader has gone on to the next entry.
    is_passed: bool,
    /// Whether a reader has asked for the entry, and has not been served from it yet.
    is_awaited: bool,
}

impl<V> Entry<V> {
    fn is_downloading(&self) -> bool {
        matches!(self.content, Err(RemoteError::Downloading))
    }

    fn is_evictable(&self) -> bool {
        !self.is_downloading() && self.arrived.elapsed() >= self.protection
    }
}

/// A cache that evicts the least recently used entries. Only downloads that are larger than expected, or an entry that
/// is alone, exceed its size.
#[derive(Debug)]
pub(crate) struct Cache<K, V> {
    entries: BTreeMap<K, Entry<V>>,
    size_bytes: u64,
    size_bytes_max: u64,
    count_max: usize,
}

impl<K: Ord + Copy, V: Clone> Cache<K, V> {
    pub(crate) fn new(size_bytes_max: u64, count_max: usize) -> Self {
        Self {
            entries: BTreeMap::new(),
            size_bytes: 0,
            size_bytes_max,
            count_max,
        }
    }

    pub(crate) fn size_bytes(&self) -> u64 {
        self.size_bytes
    }

    pub(crate) fn contains(&self, key: K) -> bool {
        self.entries.contains_key(&key)
    }

    /// Returns the content of an entry, or `None` if it has to be downloaded.
    pub(crate) fn get(&mut self, key: K) -> Option<Result<V, RemoteError>> {
        let entry = self.entries.get_mut(&key)?;
        entry.used = Instant::now();
        entry.is_passed = false;

        match &entry.content {
            Err(RemoteError::Unavailable(_)) if entry.arrived.elapsed() >= RETRY_DELAY => None,
            Err(RemoteError::Damaged(_)) if entry.arrived.elapsed() >= DAMAGE_DELAY => None,
            content => Some(content.clone()),
        }
    }

    /// Notes that a reader has had to go without an entry, and will come back for it.
    pub(crate) fn note_awaited(&mut self, key: K) {
        self.entries
            .entry(key)
            .and_modify(|entry| entry.is_awaited = true);
    }

    /// Shortens the protection of an entry from which a reader has got something.
    pub(crate) fn note_served(&mut self, key: K) {
        if let Some(entry) = self.entries.get_mut(&key) {
            entry.protection = PROTECTION.min(entry.arrived.elapsed() + RETURN_TIME);
            entry.is_awaited = false;
        }
    }

    /// Makes an entry the first to go, because its reader is done with it. Returns its value.
    pub(crate) fn pass(&mut self, key: K) -> Option<V> {
        let entry = self.entries.get_mut(&key)?;
        entry.protection = Duration::ZERO;
        entry.is_passed = true;
        entry.content.clone().ok()
    }

    /// Whether a download that no reader waits for would leave half of the room to those that readers need.
    pub(crate) fn has_spare_room(&self, size_bytes: u64) -> bool {
        let needed = || {
            self.entries
                .values()
                .filter(|entry| !entry.is_passed)
                .map(|entry| entry.size_bytes)
        };

        needed().sum::<u64>() + size_bytes <= self.size_bytes_max / 2
            && needed().count() < self.count_max / 2
    }

    /// Makes room for a download, and returns whether it may begin. [`Self::finish`] then has to follow.
    pub(crate) fn begin(&mut self, key: K, expected_bytes: u64) -> bool {
        self.remove(key);

        let has_room = self.make_room(expected_bytes);
        if has_room {
            self.set(
                key,
                Err(RemoteError::Downloading),
                expected_bytes,
                PROTECTION,
            );
        }

        has_room
    }

    /// Stores the result of a download, unless [`Self::replace`] has brought a newer one.
    pub(crate) fn finish(&mut self, key: K, content: Result<V, RemoteError>, size_bytes: u64) {
        if self.entries.get(&key).is_some_and(Entry::is_downloading) {
            let is_awaited = self.entries[&key].is_awaited && content.is_ok();
            self.remove(key);
            self.make_room(size_bytes);
            self.set(key, content, size_bytes, PROTECTION);

            if is_awaited {
                self.note_awaited(key);
            }
        }
    }

    /// Stores what this node has written, if there is room.
    pub(crate) fn replace(&mut self, key: K, value: V, size_bytes: u64) {
        self.remove(key);
        if self.make_room(size_bytes) {
            self.set(key, Ok(value), size_bytes, Duration::ZERO);
        }
    }

    pub(crate) fn remove(&mut self, key: K) {
        self.size_bytes -= self
            .entries
            .remove(&key)
            .map_or(0, |entry| entry.size_bytes);
    }

    /// Removes the entries whose value meets a condition.
    pub(crate) fn remove_where(&mut self, goes: impl Fn(&V) -> bool) {
        self.retain(|entry| !entry.content.as_ref().is_ok_and(&goes));
    }

    /// Removes the entries that have been unused for `idle_max`. A reader may take much longer to come back.
    pub(crate) fn remove_idle(&mut self, idle_max: Duration) {
        self.retain(|entry| {
            let limit = if entry.is_awaited {
                AWAITED_IDLE_MAX
            } else {
                idle_max
            };
            entry.used.elapsed() < limit
        });
    }

    fn retain(&mut self, stays: impl Fn(&Entry<V>) -> bool) {
        self.entries
            .retain(|_, entry| entry.is_downloading() || stays(entry));
        self.size_bytes = self.entries.values().map(|entry| entry.size_bytes).sum();
    }

    fn set(
        &mut self,
        key: K,
        content: Result<V, RemoteError>,
        size_bytes: u64,
        protection: Duration,
    ) {
        let now = Instant::now();
        self.size_bytes += size_bytes;

        let entry = Entry {
            content,
            size_bytes,
            arrived: now,
            used: now,
            protection,
            is_passed: false,
            is_awaited: false,
        };

        self.entries.insert(key, entry);
    }

    fn has_room(&self, size_bytes: u64, count: usize) -> bool {
        let fits = self.size_bytes + size_bytes <= self.size_bytes_max
            && self.entries.len() + count <= self.count_max;
        fits || self.entries.is_empty()
    }

    /// Evicts entries until another one of this size fits, and returns whether it does.
    pub(crate) fn make_room(&mut self, size_bytes: u64) -> bool {
        if self.has_room(size_bytes, 1) {
            return true;
        }

        let evictable = self
            .entries
            .iter()
            .filter(|(_, entry)| entry.is_evictable());
        let mut by_use: Vec<_> = evictable
            .map(|(key, entry)| (!entry.is_passed, entry.used, *key))
            .collect();
        by_use.sort_unstable();

        for (.., key) in by_use {
            // A little more than is needed, so that not every download has to sort.
            if self.has_room(
                size_bytes + self.size_bytes_max / 32,
                1 + self.count_max / 32,
            ) {
                break;
            }

            self.remove(key);
        }

        self.has_room(size_bytes, 1)
    }
}

#[cfg(test)]
mod tests {
    use tokio::time::advance;

    use super::*;

    #[tokio::test(start_paused = true)]
    async fn downloads_wait_until_earlier_ones_were_read_or_are_abandoned() {
        let mut cache = Cache::new(20, 10);
        for key in [1, 2] {
            assert!(cache.begin(key, 10));
            assert_eq!(cache.get(key), Some(Err(RemoteError::Downloading)));
            cache.finish(key, Ok(key), 10);
        }

        assert!(!cache.begin(3, 10));
        assert_eq!(cache.pass(2), Some(2));
        assert!(cache.begin(3, 10));
        assert_eq!((cache.get(1), cache.get(2)), (Some(Ok(1)), None));

        advance(PROTECTION).await;
        assert!(cache.begin(4, 10));
        assert_eq!((cache.get(1), cache.size_bytes()), (None, 20));

        cache.finish(3, Ok(3), 10);
        cache.note_served(3);
        advance(RETURN_TIME).await;
        assert!(cache.begin(5, 10));
    }

    #[tokio::test(start_paused = true)]
    async fn entry_beyond_the_size_is_alone_and_an_error_expires() {
        let mut cache = Cache::<i32, ()>::new(20, 10);
        let error = RemoteError::Unavailable("down".into());
        assert!(cache.begin(1, 100) && !cache.begin(2, 1));

        cache.finish(1, Err(error.clone()), 0);
        assert_eq!(cache.get(1), Some(Err(error)));

        advance(RETRY_DELAY).await;
        assert_eq!(cache.get(1), None);
    }

    #[tokio::test]
    async fn late_download_does_not_replace_what_was_written_meanwhile() {
        let mut cache = Cache::new(20, 10);
        assert!(cache.begin(1, 1));
        cache.replace(1, "new", 5);
        cache.finish(1, Ok("old"), 4);
        assert_eq!((cache.get(1), cache.size_bytes()), (Some(Ok("new")), 5));
    }
}
