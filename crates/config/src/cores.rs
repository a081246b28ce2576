//! The numbers of workers and replica fetchers, which follow the cores of a node unless they are set.

use std::num::NonZeroUsize;

use crate::ConfigSource;
use crate::server_config::ServerConfig;
use crate::settings::Settings;

const CORES: &str = "cpu.cores";
pub(crate) const REPLICA_FETCHERS: &str = "num.replica.fetchers";
/// No limit of the memory or of threads lowers the number of workers below this.
pub const WORKERS_WITHIN_ANY_LIMIT: usize = 8;
/// A worker takes two threads. The others are left for the pools, which grow while a disk is slow.
const THREADS_FOR_A_WORKER: usize = 16;
/// A fetcher receives, checks and writes in turn, about 1 GB/s. Fewer cores cannot serve more than that from each of
/// their leaders, and each further fetcher costs requests.
const CORES_FOR_A_FETCHER: usize = 8;
/// Enough for a link of 25 Gbit/s.
const FETCHERS_MAX: usize = 4;

/// What the system allows a process to use, as far as that is known.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct Capacity {
    cores: Option<NonZeroUsize>,
    threads: Option<usize>,
}

impl Settings {
    /// Notes the number of cores that the process may use. Without this or `cpu.cores`, a node assumes one.
    pub fn set_available_cores(&mut self, cores: NonZeroUsize) {
        self.capacity.cores = Some(cores);
    }

    /// Notes the number of threads that the system allows.
    pub fn set_thread_limit(&mut self, threads: u64) {
        self.capacity.threads = usize::try_from(threads).ok();
    }
}

impl ServerConfig {
    /// The number of cores that the node plans for: `cpu.cores`, or those that the process may use. At least 1.
    #[must_use]
    pub fn cores(&self) -> usize {
        let text = self.static_values().get(CORES);
        let set = text.and_then(|text| text.trim().parse().ok());
        let cores = set.or(self.capacity().cores);
        cores.map_or(1, NonZeroUsize::get)
    }

    /// The number of workers that serve requests: one for each core, up to a set `num.io.threads`. At least 1.
    #[must_use]
    pub fn workers(&self) -> usize {
        match self.origin("num.io.threads") {
            ConfigSource::Default => self.cores_within_limits(),
            _ => usize::try_from(self.num_io_threads).map_or(1, |max| max.min(self.cores())),
        }
    }

    /// The number of fetchers for each leader: a set `num.replica.fetchers`, or one for every eight cores, from 1 to 4.
    #[must_use]
    pub fn replica_fetchers(&self) -> usize {
        match self.origin(REPLICA_FETCHERS) {
            ConfigSource::Default => {
                (self.cores_within_limits() / CORES_FOR_A_FETCHER).clamp(1, FETCHERS_MAX)
            }
            _ => usize::try_from(self.num_replica_fetchers).unwrap_or(1),
        }
    }

    /// A container often has small limits of memory and threads, and sees all cores of a large machine.
    fn cores_within_limits(&self) -> usize {
        let by_memory = self.memory_budget().map_or(usize::MAX, |it| it.workers);
        let by_threads = self.capacity().threads.unwrap_or(usize::MAX) / THREADS_FOR_A_WORKER;
        let room = by_memory.min(by_threads).max(WORKERS_WITHIN_ANY_LIMIT);

        self.cores().min(room)
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeMap;

    use super::*;
    use crate::{Layer, validate_dynamic_settings};

    fn node(available_cores: usize, overrides: &[&str]) -> ServerConfig {
        let mut settings = Settings::built_in();
        settings.set_available_cores(NonZeroUsize::new(available_cores).unwrap());
        for text in overrides {
            settings.set_override(text).unwrap();
        }

        ServerConfig::resolve(&settings).unwrap().0
    }

    #[test]
    fn workers_and_fetchers_follow_the_cores_unless_they_are_set() {
        let cases: [(usize, &[&str], (usize, usize)); 13] = [
            (1, &[], (1, 1)),
            (15, &[], (15, 1)),
            (16, &[], (16, 2)),
            (32, &[], (32, 4)),
            (128, &[], (128, 4)),
            (2, &["cpu.cores=32"], (32, 4)),
            (32, &["cpu.cores=2"], (2, 1)),
            (32, &["num.io.threads=8"], (8, 4)),
            (2, &["num.io.threads=8"], (2, 1)),
            (32, &["num.replica.fetchers=1"], (32, 1)),
            (2, &["num.replica.fetchers=6"], (2, 6)),
            (64, &["memory.limit.bytes=67108864"], (8, 1)),
            (64, &["memory.limit.bytes=536870912"], (16, 2)),
        ];

        for (cores, overrides, expected) in cases {
            let config = node(cores, overrides);
            let counts = (config.workers(), config.replica_fetchers());
            assert_eq!(counts, expected, "{cores} cores, {overrides:?}");
        }
    }

    #[test]
    fn limit_of_threads_lowers_the_default_down_to_eight_workers() {
        let workers = |threads| {
            let mut settings = Settings::built_in();
            settings.set_override("cpu.cores=64").unwrap();
            settings.set_thread_limit(threads);
            ServerConfig::resolve(&settings).unwrap().0.workers()
        };

        assert_eq!([100, 256, 4096].map(workers), [8, 16, 64]);
    }

    #[test]
    fn set_workers_are_not_lowered_for_the_memory() {
        let config = node(64, &["memory.limit.bytes=67108864", "num.io.threads=32"]);
        assert_eq!(config.workers(), 32);
    }

    #[test]
    fn running_node_accepts_what_kafka_does_and_up_to_twice_its_derived_fetchers() {
        let change = |cores: usize, fetchers: usize| {
            let layer = BTreeMap::from([(REPLICA_FETCHERS.to_owned(), fetchers.to_string())]);
            validate_dynamic_settings(&node(cores, &[]), Layer::Broker, &layer).is_ok()
        };

        assert_eq!([1, 2, 3].map(|to| change(2, to)), [true, true, false]);
        assert_eq!(
            [1, 3, 8, 9].map(|to| change(32, to)),
            [true, true, true, false]
        );
    }

    #[test]
    fn running_node_can_return_to_its_derived_fetchers() {
        let layer = BTreeMap::from([(REPLICA_FETCHERS.to_owned(), "8".to_owned())]);
        let changed = validate_dynamic_settings(&node(32, &[]), Layer::Broker, &layer).unwrap();
        assert_eq!(changed.replica_fetchers(), 8);

        let reverted = validate_dynamic_settings(&changed, Layer::Broker, &BTreeMap::new());
        assert_eq!(reverted.unwrap().replica_fetchers(), 4);
    }
}
