//! Counts answered requests and measures how long they took, by API and version.
//!
//! This is part of every request. So each thread has counters of its own, which no other thread writes to.

use std::array;
use std::cell::Cell;
use std::collections::BTreeMap;
use std::fmt;
use std::sync::OnceLock;
use std::sync::atomic::{AtomicBool, AtomicU64, AtomicUsize, Ordering};
use std::time::Duration;

use histogram::{AtomicHistogram, Histogram};

/// The number of API keys that are measured. APIs with higher keys are not Kafka's.
const API_KEYS: usize = 128;
/// The highest version that is counted separately. Requests of higher versions are counted with it.
const VERSION_MAX: usize = 31;
/// The number of sets of counters. Threads beyond this number share them.
const SHARDS: usize = 16;
/// The precision of the histograms: a quantile is at most a sixteenth too high.
const GROUPING_POWER: u8 = 4;
/// The longest time as a power of two of microseconds. Times above these 71 minutes are counted as that long.
const TIME_POWER: u8 = 32;

/// The kinds by which requests are counted.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct RequestKind {
    /// The API key.
    pub api_key: i16,
    /// Whether another broker replicates partitions with this request. Only Fetch makes this difference.
    pub is_replication: bool,
}

/// The requests of one kind that have been answered since the server's start.
#[derive(Clone)]
pub struct RequestStatistics {
    /// The number of requests by version.
    pub by_version: BTreeMap<i16, u64>,
    /// The sum of all times.
    pub total: Duration,
    /// The times from the arrival of a request to its response, in microseconds.
    pub times: Histogram,
}

impl fmt::Debug for RequestStatistics {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self {
            by_version,
            total,
            times: _,
        } = self;

        f.debug_struct("RequestStatistics")
            .field("by_version", by_version)
            .field("total", total)
            .finish_non_exhaustive()
    }
}

impl Default for RequestStatistics {
    fn default() -> Self {
        let times = Histogram::new(GROUPING_POWER, TIME_POWER).expect("valid parameters");
        Self {
            by_version: BTreeMap::new(),
            total: Duration::ZERO,
            times,
        }
    }
}

impl RequestStatistics {
    /// The number of requests.
    #[must_use]
    pub fn count(&self) -> u64 {
        self.by_version.values().sum()
    }

    /// Adds the requests of `other`.
    pub fn add(&mut self, other: &Self) {
        for (version, count) in &other.by_version {
            *self.by_version.entry(*version).or_default() += count;
        }

        self.total += other.total;
        self.times = self
            .times
            .wrapping_add(&other.times)
            .expect("both have the same parameters");
    }
}

struct Counters {
    by_version: [AtomicU64; VERSION_MAX + 1],
    total_us: AtomicU64,
    times: AtomicHistogram,
}

impl Counters {
    fn new() -> Self {
        let times = AtomicHistogram::new(GROUPING_POWER, TIME_POWER).expect("valid parameters");
        Self {
            by_version: array::from_fn(|_| AtomicU64::new(0)),
            total_us: AtomicU64::new(0),
            times,
        }
    }

    fn load(&self) -> RequestStatistics {
        let counts = self
            .by_version
            .iter()
            .map(|count| count.load(Ordering::Relaxed));

        RequestStatistics {
            by_version: (0..).zip(counts).filter(|(_, count)| *count > 0).collect(),
            total: Duration::from_micros(self.total_us.load(Ordering::Relaxed)),
            times: self.times.load(),
        }
    }
}

/// The counters of a thread. The counters of an API are allocated with its first request.
struct Shard {
    clients: [OnceLock<Box<Counters>>; API_KEYS],
    replication: OnceLock<Box<Counters>>,
}

/// The key of the only API that other brokers replicate with.
const FETCH: i16 = 1;

/// The counters of a server.
#[derive(Default)]
pub(crate) struct RequestTimes {
    is_on: AtomicBool,
    shards: [OnceLock<Box<Shard>>; SHARDS],
}

impl fmt::Debug for RequestTimes {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("RequestTimes").finish_non_exhaustive()
    }
}

/// The shard of the current thread.
fn own_shard() -> usize {
    static NEXT: AtomicUsize = AtomicUsize::new(0);

    thread_local! {
        static SHARD: Cell<Option<usize>> = const { Cell::new(None) };
    }

    SHARD.with(|shard| match shard.get() {
        Some(index) => index,
        None => {
            let index = NEXT.fetch_add(1, Ordering::Relaxed) % SHARDS;
            shard.set(Some(index));
            index
        }
    })
}

impl RequestTimes {
    /// Counts requests from now on.
    pub(crate) fn switch_on(&self) {
        self.is_on.store(true, Ordering::Relaxed);
    }

    /// Whether requests are counted. If not, callers can save the time to read the clock.
    pub(crate) fn is_on(&self) -> bool {
        self.is_on.load(Ordering::Relaxed)
    }

    /// Counts an answered request.
    pub(crate) fn record(&self, kind: RequestKind, version: i16, took: Duration) {
        let Some(api) = usize::try_from(kind.api_key)
            .ok()
            .filter(|key| *key < API_KEYS)
        else {
            return;
        };

        let shard = self.shards[own_shard()].get_or_init(|| {
            Box::new(Shard {
                clients: array::from_fn(|_| OnceLock::new()),
                replication: OnceLock::new(),
            })
        });

        let counters = if kind.is_replication {
            &shard.replication
        } else {
            &shard.clients[api]
        };
        let counters = counters.get_or_init(|| Box::new(Counters::new()));

        let version = usize::try_from(version).unwrap_or(0).min(VERSION_MAX);
        let took_us = u64::try_from(took.as_micros())
            .unwrap_or(u64::MAX)
            .min((1 << TIME_POWER) - 1);

        counters.by_version[version].fetch_add(1, Ordering::Relaxed);
        counters.total_us.fetch_add(took_us, Ordering::Relaxed);
        counters.times.increment(took_us).expect("within the range");
    }

    /// The requests answered so far, by kind.
    pub(crate) fn load(&self) -> BTreeMap<RequestKind, RequestStatistics> {
        let mut all = BTreeMap::<_, RequestStatistics>::new();
        for shard in self.shards.iter().filter_map(OnceLock::get) {
            let replication = shard
                .replication
                .get()
                .map(|counters| (FETCH, true, counters));
            let clients = (0..)
                .zip(&shard.clients)
                .filter_map(|(key, it)| Some((key, false, it.get()?)));
            for (api_key, is_replication, counters) in clients.chain(replication) {
                let kind = RequestKind {
                    api_key,
                    is_replication,
                };
                all.entry(kind).or_default().add(&counters.load());
            }
        }

        all
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn requests_of_all_threads_add_up() {
        const CLIENT: RequestKind = RequestKind {
            api_key: FETCH,
            is_replication: false,
        };

        const REPLICA: RequestKind = RequestKind {
            api_key: FETCH,
            is_replication: true,
        };

        let times = RequestTimes::default();
        std::thread::scope(|scope| {
            for thread in 1..=4 {
                let times = &times;
                scope.spawn(move || {
                    for _ in 0..100 {
                        times.record(CLIENT, 12 + thread % 2, Duration::from_millis(10));
                        times.record(REPLICA, 17, Duration::from_secs(1));

                        times.record(
                            RequestKind {
                                api_key: 10_000,
                                is_replication: false,
                            },
                            0,
                            Duration::ZERO,
                        );
                    }
                });
            }
        });

        let loaded = times.load();
        assert_eq!(
            loaded.keys().copied().collect::<Vec<_>>(),
            [CLIENT, REPLICA]
        );
        assert_eq!(
            loaded[&CLIENT].by_version,
            BTreeMap::from([(12, 200), (13, 200)])
        );
        assert_eq!(
            (loaded[&CLIENT].total, loaded[&REPLICA].count()),
            (Duration::from_secs(4), 400)
        );

        let median = loaded[&CLIENT].times.quantile_bucket(0.5).unwrap().unwrap();
        assert!(median.range().contains(&10_000), "{median:?}");
    }

    #[test]
    fn extreme_values_are_counted() {
        let times = RequestTimes::default();
        let kind = RequestKind {
            api_key: 0,
            is_replication: false,
        };
        times.record(kind, i16::MAX, Duration::MAX);
        times.record(kind, i16::MIN, Duration::ZERO);

        times.record(
            RequestKind {
                api_key: i16::MIN,
                ..kind
            },
            0,
            Duration::ZERO,
        );

        assert_eq!(
            times.load()[&kind].by_version,
            BTreeMap::from([(0, 1), (31, 1)])
        );
    }
}
