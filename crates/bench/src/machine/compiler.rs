//! The work of a JVM's compilers, which shows whether it is still getting faster.

use std::time::Duration;

use anyhow::{Context, Result};

/// Returns the CPU time of the threads in which a JVM compiles, in steps of 10 ms. It is zero for other programs.
///
/// # Errors
/// If the process does not exist.
pub(crate) fn compiler_cpu(pid: u32) -> Result<Duration> {
    let threads =
        std::fs::read_dir(format!("/proc/{pid}/task")).context("the measured process has ended")?;

    // A thread may end while the others are read.
    let stats = threads
        .flatten()
        .filter_map(|thread| std::fs::read_to_string(thread.path().join("stat")).ok());
    Ok(stats.filter_map(|stat| compiler_cpu_in(&stat)).sum())
}

/// Reads the user and system time from a thread's `stat` (proc(5)), if its name is that of a compiler.
fn compiler_cpu_in(stat: &str) -> Option<Duration> {
    let (_, fields) = stat.split_once(" CompilerThre) ")?;
    let ticks: Option<u64> = fields
        .split(' ')
        .skip(11)
        .take(2)
        .map(|field| field.parse::<u64>().ok())
        .sum();

    Some(Duration::from_millis(10 * ticks?))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_threads_of_the_compilers_count_for_them() {
        let stat = |name| format!("81 ({name}) S 1 70 70 0 -1 4194368 900 0 0 0 120 3 7 7 20 0 19");
        assert_eq!(
            compiler_cpu_in(&stat("C2 CompilerThre")),
            Some(Duration::from_millis(1230))
        );
        assert_eq!(compiler_cpu_in(&stat("data-plane-kafk")), None);
    }
}
