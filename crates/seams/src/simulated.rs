//! A simulated environment driven by a single seed: a disk that loses unsynced data, a clock that follows tokio's
//! paused clock, seeded randomness, and offloaded work in seeded order.

mod disk;

use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;
use tokio::time::Instant;

pub use disk::SimulatedDisk;

use crate::{Environment, Offload, Randomness, WallClock};

/// A seeded random number generator (splitmix64). Not suitable for secrets.
#[derive(Debug)]
pub struct SeededRandomness(Mutex<u64>);

impl SeededRandomness {
    /// Creates a generator with this seed.
    #[must_use]
    pub fn new(seed: u64) -> Self {
        Self(Mutex::new(seed))
    }

    /// Returns the next number in the sequence.
    pub fn next(&self) -> u64 {
        let mut state = self.0.lock();
        *state = state.wrapping_add(0x9e37_79b9_7f4a_7c15);
        let mut z = *state;
        z = (z ^ (z >> 30)).wrapping_mul(0xbf58_476d_1ce4_e5b9);
        z = (z ^ (z >> 27)).wrapping_mul(0x94d0_49bb_1331_11eb);
        z ^ (z >> 31)
    }
}

impl Randomness for SeededRandomness {
    fn fill(&self, bytes: &mut [u8]) {
        for chunk in bytes.chunks_mut(8) {
            chunk.copy_from_slice(&self.next().to_le_bytes()[..chunk.len()]);
        }
    }
}

/// A wall clock that starts on a fixed day and follows tokio's (paused) clock.
#[derive(Debug)]
pub struct SimulatedClock {
    start: Instant,
    /// The time since that day at `start`.
    before: Duration,
}

/// 2026-01-01T00:00Z.
const START_MS: i64 = 1_767_225_600_000;

impl WallClock for SimulatedClock {
    fn now_ms(&self) -> i64 {
        START_MS
            + i64::try_from((self.before + self.start.elapsed()).as_millis()).unwrap_or(i64::MAX)
    }
}

/// Runs offloaded work as tasks, each after a seeded delay.
#[derive(Debug)]
pub struct SimulatedOffload {
    randomness: Arc<SeededRandomness>,
}

impl Offload for SimulatedOffload {
    fn spawn(&self, work: Box<dyn FnOnce() + Send>) {
        let delay = Duration::from_micros(self.randomness.next() % 2000);
        tokio::spawn(async move {
            tokio::time::sleep(delay).await;
            work();
        });
    }

    fn pool(&self, _name: &'static str, _threads_max: usize) -> Arc<dyn Offload> {
        Arc::new(Self {
            randomness: Arc::clone(&self.randomness),
        })
    }

    fn pause(&self, _time: Duration) {}
}

/// Creates an environment from `seed` and `disk`. Must be called in a tokio runtime with a paused clock.
#[must_use]
pub fn world(seed: u64, disk: Arc<SimulatedDisk>) -> Environment {
    world_at(Duration::ZERO, seed, disk)
}

/// Same as [`world`], for a process that starts when the simulation has already run for `time`: its wall clock agrees
/// with those of the processes that started earlier.
#[must_use]
pub fn world_at(time: Duration, seed: u64, disk: Arc<SimulatedDisk>) -> Environment {
    let randomness = Arc::new(SeededRandomness::new(seed));
    let runtime = tokio::runtime::Handle::current();
    Environment {
        disk,
        clock: Arc::new(SimulatedClock {
            start: Instant::now(),
            before: time,
        }),
        randomness: Arc::clone(&randomness) as Arc<dyn Randomness>,
        offload: Arc::new(SimulatedOffload { randomness }),
        data_runtime: runtime.clone(),
        workers: Arc::default(),
        control_runtime: runtime,
        build: "",
    }
}
