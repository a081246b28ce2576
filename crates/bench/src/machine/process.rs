//! Resources used by a process: CPU time from its own clock and memory from `/proc`.

use std::time::Duration;

use anyhow::{Context, Result};
use nix::time::{ClockId, clock_getcpuclockid};
use nix::unistd::Pid;

/// The CPU time of a process with nanosecond precision, including threads that have ended.
#[derive(Clone, Copy, Debug)]
pub(crate) struct CpuClock(ClockId);

impl CpuClock {
    /// Returns the clock of the process `pid`.
    ///
    /// # Errors
    /// If the process does not exist.
    pub(crate) fn of(pid: u32) -> Result<Self> {
        let pid = Pid::from_raw(i32::try_from(pid)?);
        Ok(Self(
            clock_getcpuclockid(pid).with_context(|| format!("CPU clock of process {pid}"))?,
        ))
    }

    /// Returns the CPU time used so far.
    ///
    /// # Errors
    /// If the process has ended.
    pub(crate) fn now(&self) -> Result<Duration> {
        Ok(self
            .0
            .now()
            .context("the measured process has ended")?
            .into())
    }
}

/// Returns the resident memory of a process in bytes.
///
/// # Errors
/// If the process does not exist.
pub(crate) fn resident_bytes(pid: u32) -> Result<f64> {
    let status = std::fs::read_to_string(format!("/proc/{pid}/status"))?;
    let kibibytes = status
        .lines()
        .find_map(|line| line.strip_prefix("VmRSS:"))
        .context("no VmRSS")?;
    Ok(kibibytes.trim().trim_end_matches(" kB").parse::<f64>()? * 1024.0)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn process_clock_advances_with_its_work() {
        let clock = CpuClock::of(std::process::id()).unwrap();
        let before = clock.now().unwrap();
        let mut sum = 0_u64;
        while clock.now().unwrap() == before {
            sum = std::hint::black_box(sum + 1);
        }

        assert!(clock.now().unwrap() > before);
        assert!(resident_bytes(std::process::id()).unwrap() > 100_000.0);
    }
}
