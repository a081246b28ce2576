//! How many workers a node starts, given the threads that the system really grants.
//!
//! A node cannot see every limit: that of a pod lies above its container's cgroup, and other processes use up a user's.
//! A runtime whose threads do not fit panics halfway through its start, and then hangs. So a large one is tried first.
//! The trial asks for little more than the node needs, because it takes the threads from its neighbours for a moment.

use std::sync::RwLock;
use std::thread;

use anyhow::bail;
use dohle_config::{ConfigSource, ServerConfig, WORKERS_WITHIN_ANY_LIMIT};

/// The threads that a default number of workers must leave for the pools of the node.
const SPARE_THREADS: usize = 64;
/// Each log directory has pools of its own.
const SPARE_THREADS_FOR_A_DIRECTORY: usize = 16;

/// Returns the number of workers to start.
///
/// # Errors
/// If `num.io.threads` is set, and the system refuses the threads of these workers.
pub(crate) fn of(config: &ServerConfig) -> anyhow::Result<usize> {
    let is_set = config.origin("num.io.threads") != ConfigSource::Default;
    decide(config.workers(), is_set, config.log_dirs.len(), can_start)
}

fn decide(
    wanted: usize,
    is_set: bool,
    directory_count: usize,
    can_start: impl Fn(usize) -> bool,
) -> anyhow::Result<usize> {
    let for_pools = SPARE_THREADS + SPARE_THREADS_FOR_A_DIRECTORY * directory_count;

    // Each worker has a spare, and the watchdog needs a thread, too. The start of a small node tries nothing.
    let threads = 2 * wanted + if is_set { 1 } else { for_pools };
    if wanted <= WORKERS_WITHIN_ANY_LIMIT || can_start(threads) {
        return Ok(wanted);
    }

    if is_set {
        bail!(
            "the system refuses the {threads} threads of {wanted} workers; lower num.io.threads, or raise the limit of \
             threads"
        );
    }

    tracing::warn!(
        "the system refuses {threads} threads, so this node has {WORKERS_WITHIN_ANY_LIMIT} workers instead of {wanted}; \
         raise the limit of threads, or set num.io.threads"
    );
    Ok(WORKERS_WITHIN_ANY_LIMIT)
}

/// Whether this many further threads can exist at the same time.
#[expect(
    clippy::disallowed_methods,
    reason = "these threads do no work, and end before any runtime needs them"
)]
fn can_start(count: usize) -> bool {
    let gate = RwLock::new(());
    thread::scope(|scope| {
        let closed = gate.write();
        let start = |_| {
            thread::Builder::new()
                .spawn_scoped(scope, || drop(gate.read()))
                .ok()
        };
        let started: Vec<_> = (0..count).map_while(start).collect();
        let fit = started.len() == count;

        // The end of the scope would not wait until the threads have exited.
        drop(closed);
        for thread in started {
            let _ = thread.join();
        }

        fit
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn workers_that_do_not_fit_are_lowered_by_default_and_refused_if_set() {
        for (wanted, is_set, directory_count, free_threads, expected) in [
            (8, false, 1, 0, Some(8)),
            (64, false, 1, 208, Some(64)),
            (64, false, 1, 207, Some(8)),
            (64, false, 12, 300, Some(8)),
            (64, true, 12, 129, Some(64)),
            (64, true, 1, 128, None),
        ] {
            let can_start = |threads| threads <= free_threads;
            let workers = decide(wanted, is_set, directory_count, can_start);
            assert_eq!(workers.ok(), expected, "{wanted} of {free_threads}");
        }
    }

    #[test]
    fn threads_that_fit_are_started_and_ended() {
        assert!(can_start(20));
    }
}
