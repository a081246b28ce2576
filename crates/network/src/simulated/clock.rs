//! A common time for all runtimes that share a simulated network.
//!
//! Each node of a simulated cluster has its own runtime, whose paused clock starts at a different instant. Times that
//! runtimes exchange are therefore durations since the start of the network.

use std::time::Duration;

use parking_lot::Mutex;
use tokio::runtime::{Handle, Id};
use tokio::time::Instant;

#[derive(Debug, Default)]
pub(super) struct Clock(Mutex<State>);

#[derive(Debug, Default)]
struct State {
    /// For each runtime, an instant of its own clock and the network's time at that instant.
    runtimes: Vec<(Id, Instant, Duration)>,
    /// The latest time that any runtime has seen.
    latest: Duration,
}

impl State {
    /// The reference point of the calling runtime. A new runtime joins at the latest time. Returns `None` outside a
    /// runtime.
    fn base(&mut self) -> Option<(Instant, Duration)> {
        let id = Handle::try_current().ok()?.id();
        if let Some((_, instant, time)) = self.runtimes.iter().find(|(known, _, _)| *known == id) {
            return Some((*instant, *time));
        }

        let base = (Instant::now(), self.latest);
        self.runtimes.push((id, base.0, base.1));
        Some(base)
    }
}

impl Clock {
    /// The network's time in the calling runtime. Outside a runtime, the latest time that any runtime has seen.
    pub(super) fn now(&self) -> Duration {
        let mut state = self.0.lock();
        if let Some((instant, time)) = state.base() {
            let now = time + instant.elapsed();
            state.latest = state.latest.max(now);
            return now;
        }

        state.latest
    }

    /// Converts a network time to an instant of the calling runtime. A time that has passed yields an instant in the
    /// past.
    pub(super) fn instant(&self, time: Duration) -> Instant {
        let mut state = self.0.lock();
        let (instant, base) = state.base().expect("only tasks wait for a time");
        instant + time.saturating_sub(base)
    }

    /// Sets the network's time for the calling runtime.
    pub(super) fn set(&self, time: Duration) {
        let mut state = self.0.lock();
        let Ok(handle) = Handle::try_current() else {
            return;
        };

        state.runtimes.retain(|(id, _, _)| *id != handle.id());
        state.runtimes.push((handle.id(), Instant::now(), time));
        state.latest = state.latest.max(time);
    }
}
