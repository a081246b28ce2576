//! How many workers a node starts, given the threads that the system really grants.
//!
//! A node cannot see every limit: that of a pod lies above its container's cgroup, and other processes use up a user's.
//! A runtime whose threads do not fit panics halfway through its start, and then hangs. So a large one is tried first.

use std::sync::RwLock;
use std::thread;

use anyhow::bail;
use dohle_config::{ConfigSource, ServerConfig};

/// This many workers fit wherever a node can run at all, so the start of a small node tries nothing.
const WORKERS_UNTRIED: usize = 8;
/// The threads that a default number of workers must leave for the pools.
const SPARE_THREADS: usize = 64;
const TRIAL_STACK_BYTES: usize = 64 * 1024;

/// Returns the number of workers to start.
///
/// # Errors
/// If `num.io.threads` is set, and the system refuses the threads of these workers.
pub(crate) fn of(config: &ServerConfig) -> anyhow::Result<usize> {
    let is_set = config.origin("num.io.threads") != ConfigSource::Default;
    decide(config.workers(), is_set, can_start)
}

fn decide(wanted: usize, is_set: bool, can_start: impl Fn(usize) -> bool) -> anyhow::Result<usize> {
    // Each worker has a spare, and the watchdog needs a thread, too.
    let threads = 2 * wanted + if is_set { 1 } else { SPARE_THREADS };
    if wanted <= WORKERS_UNTRIED || can_start(threads) {
        return Ok(wanted);
    }

    if is_set {
        bail!(
            "the system refuses the {threads} threads of {wanted} workers; lower num.io.threads, or raise the limit of \
             threads"
        );
    }

    tracing::warn!(
        "the system refuses {threads} threads, so this node has {WORKERS_UNTRIED} workers instead of {wanted}; raise \
         the limit of threads, or set num.io.threads"
    );
    Ok(WORKERS_UNTRIED)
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
            let builder = thread::Builder::new().stack_size(TRIAL_STACK_BYTES);
            builder.spawn_scoped(scope, || drop(gate.read())).ok()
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
        for (wanted, is_set, free_threads, expected) in [
            (8, false, 0, Some(8)),
            (64, false, 192, Some(64)),
            (64, false, 191, Some(8)),
            (64, true, 129, Some(64)),
            (64, true, 128, None),
        ] {
            let workers = decide(wanted, is_set, |threads| threads <= free_threads);
            assert_eq!(workers.ok(), expected, "{wanted} of {free_threads}");
        }
    }

    #[test]
    fn threads_that_fit_are_started_and_ended() {
        assert!(can_start(20));
    }
}
