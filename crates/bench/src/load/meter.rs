//! The measurement window, with the broker's CPU time at both ends.

use std::time::{Duration, Instant};

use anyhow::Result;

use super::exchange::Moved;
use crate::latencies::Latencies;
use crate::machine::process::CpuClock;

/// The duration of the load and the part of it that is measured.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Window {
    /// Load before the window. Not measured.
    pub(crate) warm: Duration,
    /// The measured part.
    pub(crate) length: Duration,
    /// Load after the window, so that the last requests are handled under the same conditions as the first.
    pub(crate) cool: Duration,
    /// Ends the window early once this many bytes have been moved.
    pub(crate) bytes_max: u64,
}

/// The results of a group of connections.
#[derive(Debug, Default)]
pub(crate) struct Tally {
    /// Number of requests answered within the window.
    pub(crate) requests: u64,
    /// The amount of data that these requests moved.
    pub(crate) moved: Moved,
    /// Latencies, measured from when a request was due or, in a closed loop, sent.
    pub(crate) latencies: Latencies,
    /// The amount of data moved in total, including outside the window.
    pub(crate) moved_in_all: Moved,
}

/// The phase of a measurement.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Phase {
    /// Before the window.
    Warm,
    /// Within the window.
    Counting,
    /// After the window, with the load continuing.
    Cool,
    /// The load has ended.
    Over,
}

/// Advances through the phases and reads the CPU clock at the start and end of the window.
#[derive(Debug)]
pub(crate) struct Meter {
    window: Window,
    cpu: Vec<CpuClock>,
    phase: Phase,
    /// When the current phase ends.
    phase_end: Instant,
    counted: Option<(Instant, Instant)>,
    cpu_used: Vec<Duration>,
}

impl Meter {
    /// Starts a measurement.
    pub(crate) fn new(window: Window, cpu: Vec<CpuClock>) -> Self {
        let phase_end = Instant::now() + window.warm;
        Self {
            window,
            cpu,
            phase: Phase::Warm,
            phase_end,
            counted: None,
            cpu_used: Vec::new(),
        }
    }

    /// Moves to the next phase if it is time, or if enough `bytes` have been moved. Returns the current phase.
    ///
    /// # Errors
    /// If the broker has ended.
    pub(crate) fn advance(&mut self, now: Instant, bytes: u64) -> Result<Phase> {
        match self.phase {
            // On a fast machine, the load before the window would use up its bytes.
            Phase::Warm if now >= self.phase_end || bytes >= self.window.bytes_max / 3 => {
                self.phase = Phase::Counting;
                self.cpu_used = self.cpu_now()?;
                self.counted = Some((now, now));
                self.phase_end = now + self.window.length;
            }
            Phase::Counting if now >= self.phase_end || bytes >= self.window.bytes_max => {
                self.phase = Phase::Cool;

                let used = self.cpu_now()?.into_iter().zip(&self.cpu_used);
                self.cpu_used = used
                    .map(|(now, before)| now.saturating_sub(*before))
                    .collect();
                self.counted = self.counted.map(|(begin, _)| (begin, now));
                self.phase_end = now + self.window.cool;
            }
            Phase::Cool if now >= self.phase_end => self.phase = Phase::Over,
            _ => {}
        }

        Ok(self.phase)
    }

    /// When [`advance`](Self::advance) next has something to do.
    pub(crate) fn next_change(&self) -> Instant {
        self.phase_end
    }

    /// The current phase.
    pub(crate) fn phase(&self) -> Phase {
        self.phase
    }

    /// Whether a request that was due at `due` counts. `due` must not be in the future.
    pub(crate) fn covers(&self, due: Instant) -> bool {
        match (self.phase, self.counted) {
            (Phase::Counting, Some((begin, _))) => due >= begin,
            (Phase::Cool | Phase::Over, Some((begin, end))) => (begin..end).contains(&due),
            _ => false,
        }
    }

    fn cpu_now(&self) -> Result<Vec<Duration>> {
        self.cpu.iter().map(CpuClock::now).collect()
    }

    /// The length of the window and the CPU time that each broker used in it, in seconds.
    pub(crate) fn used(&self) -> (f64, Vec<f64>) {
        let seconds = self
            .counted
            .map_or(0.0, |(begin, end)| (end - begin).as_secs_f64());
        (
            seconds,
            self.cpu_used.iter().map(Duration::as_secs_f64).collect(),
        )
    }

    /// Start and end of the window. Both are equal if there has been no window yet.
    pub(crate) fn counted(&self) -> (Instant, Instant) {
        self.counted.unwrap_or((self.phase_end, self.phase_end))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn meter(bytes_max: u64) -> (Meter, Instant) {
        let second = Duration::from_secs(1);
        let window = Window {
            warm: second,
            length: second,
            cool: second,
            bytes_max,
        };

        let meter = Meter::new(window, vec![CpuClock::of(std::process::id()).unwrap()]);
        let start = meter.next_change() - second;
        (meter, start)
    }

    #[test]
    fn window_lies_between_warm_up_and_cool_down() {
        let (mut meter, start) = meter(u64::MAX);
        let at = |millis| start + Duration::from_millis(millis);
        assert_eq!(meter.advance(at(500), 0).unwrap(), Phase::Warm);
        assert_eq!(meter.advance(at(1100), 0).unwrap(), Phase::Counting);
        assert!(
            meter.covers(at(1100)) && !meter.covers(at(1000)),
            "requests due before the window do not count"
        );
        assert_eq!(meter.advance(at(2050), 0).unwrap(), Phase::Counting);
        assert_eq!(meter.advance(at(2100), 0).unwrap(), Phase::Cool);
        assert!(meter.covers(at(2099)) && !meter.covers(at(2100)));
        assert!((meter.used().0 - 1.0).abs() < 1e-9);
        assert_eq!(meter.advance(at(3100), 0).unwrap(), Phase::Over);
    }

    #[test]
    fn warm_up_leaves_most_bytes_to_the_window() {
        let (mut meter, start) = meter(300);
        assert_eq!(meter.advance(start, 99).unwrap(), Phase::Warm);
        assert_eq!(meter.advance(start, 100).unwrap(), Phase::Counting);
    }

    #[test]
    fn window_ends_at_its_byte_limit() {
        let (mut meter, start) = meter(100);
        meter.advance(start + Duration::from_secs(1), 0).unwrap();
        assert_eq!(
            meter
                .advance(start + Duration::from_millis(1200), 99)
                .unwrap(),
            Phase::Counting
        );
        assert_eq!(
            meter
                .advance(start + Duration::from_millis(1500), 100)
                .unwrap(),
            Phase::Cool
        );
        assert!((meter.used().0 - 0.5).abs() < 1e-9);
    }
}
