//! Checks from `/proc/stat` whether the machine is busy with something else.

use std::time::{Duration, Instant};

use anyhow::{Context, Result};

use crate::interrupt::pause;

/// The minimum idle share for starting a measurement.
const IDLE_SHARE: f64 = 0.9;
/// The time over which the idle share is measured. The kernel counts in ticks of 10 ms, so a shorter time would say too
/// little. A run waits for this about 800 times.
const MOMENT: Duration = Duration::from_millis(100);

/// Waits until the machine is idle, for at most `limit`. Returns the last observed idle share.
///
/// # Errors
/// If `/proc/stat` cannot be read, or a signal has been received.
pub(crate) fn wait_until_idle(limit: Duration) -> Result<f64> {
    let end = Instant::now() + limit;
    loop {
        let before = Ticks::now()?;
        pause(MOMENT)?;

        let share = Ticks::now()?.idle_share_since(before);
        if share >= IDLE_SHARE || Instant::now() > end {
            return Ok(share);
        }
    }
}

/// Ticks since boot, summed over all CPUs.
#[derive(Clone, Copy, Debug, PartialEq)]
pub(crate) struct Ticks {
    idle: u64,
    all: u64,
}

impl Ticks {
    pub(crate) fn now() -> Result<Self> {
        Self::parse(&std::fs::read_to_string("/proc/stat")?)
            .context("unexpected format of /proc/stat")
    }

    fn parse(text: &str) -> Option<Self> {
        let line = text.lines().find_map(|line| line.strip_prefix("cpu "))?;
        let numbers: Vec<u64> = line
            .split_whitespace()
            .map_while(|number| number.parse().ok())
            .collect();

        // user nice system idle iowait irq softirq steal. The fields after these are already included in user and nice.
        Some(Self {
            idle: numbers.get(3)? + numbers.get(4)?,
            all: numbers.iter().take(8).sum(),
        })
    }

    pub(crate) fn idle_share_since(self, before: Self) -> f64 {
        let all = self.all.saturating_sub(before.all);
        if all == 0 {
            1.0
        } else {
            self.idle.saturating_sub(before.idle) as f64 / all as f64
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn idle_time_includes_waiting_for_disks() {
        let before = Ticks::parse("cpu  100 0 50 800 50 0 0 0 7 7\ncpu0 1 2 3\n").unwrap();
        assert_eq!(
            before,
            Ticks {
                idle: 850,
                all: 1000
            }
        );

        let after = Ticks::parse("cpu  105 0 55 880 60 0 0 0 9 9\n").unwrap();
        assert!((after.idle_share_since(before) - 0.9).abs() < 1e-9);
        assert_eq!(Ticks::parse("intr 1"), None);
    }
}
