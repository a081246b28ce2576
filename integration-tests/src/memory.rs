//! Memory usage of a process, as reported by the kernel.

use anyhow::{Context, Result};

/// Memory usage of a process, in bytes.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Memory {
    /// Resident memory that is not backed by files (`RssAnon`).
    pub own: u64,
    /// Peak resident memory, file-backed pages included (`VmHWM`).
    pub peak: u64,
}

impl Memory {
    /// Reads the memory usage of a running process.
    ///
    /// # Errors
    /// There is no such process, or the kernel does not report these values.
    pub fn of(process: u32) -> Result<Self> {
        let path = format!("/proc/{process}/status");
        let status = std::fs::read_to_string(&path).with_context(|| format!("read {path}"))?;
        Ok(Self {
            own: field(&status, "RssAnon")?,
            peak: field(&status, "VmHWM")?,
        })
    }
}

/// `NAME:   123 kB`
fn field(status: &str, name: &str) -> Result<u64> {
    let find = |line: &str| {
        line.strip_prefix(name)?
            .strip_prefix(':')?
            .trim()
            .strip_suffix(" kB")?
            .parse::<u64>()
            .ok()
    };

    status
        .lines()
        .find_map(find)
        .map(|kibibytes| kibibytes * 1024)
        .with_context(|| format!("no {name} in {status}"))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn memory_of_running_process_is_reported() {
        let memory = Memory::of(std::process::id()).expect("this process is running");
        assert!(memory.own > 0 && memory.own <= memory.peak, "{memory:?}");
        Memory::of(u32::MAX).expect_err("no process has this id");
    }
}
