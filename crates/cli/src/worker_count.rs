//! How many workers a node starts, given the threads that the system really grants.
//!
//! A node cannot see every limit: that of a pod lies above its container's cgroup, and other processes use up a user's.
//! A runtime whose threads do not fit panics halfway through its start, and then hangs. So a large one is tried first.

use std::sync::RwLock;
use std::thread;

use anyhow::ensure;
use dohle_config::{ConfigSource, ServerConfig, THREADS_FOR_A_WORKER, WORKERS_WITHIN_ANY_LIMIT};

const TRIAL_STACK_BYTES: usize = 64 * 1024;

/// Returns the number of workers to start.
///
/// # Errors
/// If `num.io.threads` is set, and the system refuses the threads of these workers.
pub(crate) fn of(config: &ServerConfig) -> anyhow::Result<usize> {
    let is_set = config.origin("num.io.threads") != ConfigSource::Default;
    decide(config.workers(), is_set, startable_threads)
}

fn decide(
    wanted: usize,
    is_set: bool,
    startable: impl Fn(usize) -> usize,
) -> anyhow::Result<usize> {
    // The start of a small node tries nothing.
    if wanted <= WORKERS_WITHIN_ANY_LIMIT {
        return Ok(wanted);
    }

    if is_set {
        // Each worker has a spare, and the watchdog needs a thread, too.
        let threads = 2 * wanted + 1;
        ensure!(
            startable(threads) == threads,
            "the system refuses the {threads} threads of {wanted} workers; lower num.io.threads, or raise the limit of \
             threads"
        );
        return Ok(wanted);
    }

    let threads = startable(THREADS_FOR_A_WORKER * wanted);
    let workers = (threads / THREADS_FOR_A_WORKER).max(WORKERS_WITHIN_ANY_LIMIT);
    if workers < wanted {
        tracing::info!(
            "the system grants only {threads} threads, so this node has {workers} workers instead of {wanted}; raise \
             the limit of threads, or set num.io.threads"
        );
    }

    Ok(workers)
}

/// How many further threads can exist at the same time, up to `count`.
#[expect(
    clippy::disallowed_methods,
    reason = "these threads do no work, and end before any runtime needs them"
)]
fn startable_threads(count: usize) -> usize {
    let gate = RwLock::new(());
    thread::scope(|scope| {
        let closed = gate.write();
        let start = |_| {
            let builder = thread::Builder::new().stack_size(TRIAL_STACK_BYTES);
            builder.spawn_scoped(scope, || drop(gate.read())).ok()
        };
        let started: Vec<_> = (0..count).map_while(start).collect();
        let granted = started.len();

        // The end of the scope would not wait until the threads have exited.
        drop(closed);
        for thread in started {
            let _ = thread.join();
        }

        granted
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn workers_that_do_not_fit_are_lowered_by_default_and_refused_if_set() {
        for (wanted, is_set, free_threads, expected) in [
            (8, false, 0, Some(8)),
            (64, false, 5000, Some(64)),
            (64, false, 1023, Some(63)),
            (64, false, 200, Some(12)),
            (64, false, 20, Some(8)),
            (64, true, 129, Some(64)),
            (64, true, 128, None),
        ] {
            let workers = decide(wanted, is_set, |threads| threads.min(free_threads));
            assert_eq!(workers.ok(), expected, "{wanted} of {free_threads}");
        }
    }

    #[test]
    fn threads_that_fit_are_started_and_ended() {
        assert_eq!(startable_threads(20), 20);
    }
}
