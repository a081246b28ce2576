//! The lines of the server on their way to stderr. A thread of its own writes them, because stderr may be a file on a
//! stalled disk or a pipe that is not read, and heartbeats and requests must not wait for that.

use std::io::{self, Write};
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use parking_lot::{Condvar, Mutex};

/// Lines are dropped while this many bytes are waiting.
const WAITING_BYTES_MAX: usize = 1 << 20;
/// How long a process that ends, or a thread that panics, waits for stderr.
const FLUSH_MAX: Duration = Duration::from_secs(2);

static STDERR: LogQueue = LogQueue::new();
static EXITS_ON_PANIC: AtomicBool = AtomicBool::new(false);

/// Starts the thread that writes to stderr. Returns its queue, which takes one line for each write.
///
/// # Errors
/// If the system refuses a thread.
#[expect(
    clippy::disallowed_methods,
    reason = "the log belongs to the process, not to a node"
)]
pub(crate) fn start() -> io::Result<&'static LogQueue> {
    std::thread::Builder::new()
        .name("log-writer".to_owned())
        .spawn(|| {
            loop {
                STDERR.write_next(&mut io::stderr(), |lines| {
                    tracing::error!(
                        lines,
                        "log lines were dropped, because standard error did not take them in time"
                    );
                });
            }
        })?;

    STDERR.state.lock().has_writer = true;

    let print_panic = std::panic::take_hook();
    std::panic::set_hook(Box::new(move |panic| {
        if STDERR.flush_within(FLUSH_MAX) {
            print_panic(panic);
        } else {
            STDERR.push(format!("{panic}\n").as_bytes(), WAITING_BYTES_MAX);
        }

        if EXITS_ON_PANIC.load(Ordering::SeqCst) {
            exit_with_failure();
        }
    }));

    Ok(&STDERR)
}

/// Runs work that would hang if a panic unwound it. Such a panic ends the process instead.
pub(crate) fn exit_on_panic<T>(work: impl FnOnce() -> T) -> T {
    EXITS_ON_PANIC.store(true, Ordering::SeqCst);
    let result = work();
    EXITS_ON_PANIC.store(false, Ordering::SeqCst);

    result
}

/// Prints the last message of the process after all logged lines. It is never dropped for lack of room.
pub(crate) fn print_last(text: &str) {
    let line = format!("{text}\n");

    if STDERR.state.lock().has_writer {
        STDERR.push(line.as_bytes(), usize::MAX);
    } else {
        // There is nowhere else to report an error.
        let _ = io::stderr().write_all(line.as_bytes());
    }
}

/// Ends the process at once with status 1, after the logged lines have been written.
pub(crate) fn exit_with_failure() -> ! {
    STDERR.flush_within(FLUSH_MAX);
    std::process::exit(1)
}

/// Waits for the logged lines to be written when it is dropped, also by a panic.
pub(crate) struct FinalFlush;

impl Drop for FinalFlush {
    fn drop(&mut self) {
        STDERR.flush_within(FLUSH_MAX);
    }
}

/// Lines that wait for a writer.
pub(crate) struct LogQueue {
    state: Mutex<State>,
    queued: Condvar,
    written: Condvar,
}

struct State {
    waiting: Vec<u8>,
    dropped_lines: u64,
    is_writing: bool,
    has_writer: bool,
}

impl LogQueue {
    const fn new() -> Self {
        let state = State {
            waiting: Vec::new(),
            dropped_lines: 0,
            is_writing: false,
            has_writer: false,
        };

        Self {
            state: Mutex::new(state),
            queued: Condvar::new(),
            written: Condvar::new(),
        }
    }

    fn push(&self, line: &[u8], waiting_bytes_max: usize) {
        let mut state = self.state.lock();
        if state.waiting.len() >= waiting_bytes_max {
            state.dropped_lines += 1;
        } else {
            state.waiting.extend_from_slice(line);
            self.queued.notify_one();
        }
    }

    /// Waits for lines and writes them. If later ones were dropped, `report_dropped` gets their number when there is
    /// room again.
    fn write_next(&self, output: &mut impl Write, report_dropped: impl FnOnce(u64)) {
        let mut state = self.state.lock();
        self.queued
            .wait_while(&mut state, |state| state.waiting.is_empty());

        let lines = std::mem::take(&mut state.waiting);
        let dropped_lines = std::mem::take(&mut state.dropped_lines);
        state.is_writing = true;
        drop(state);

        if dropped_lines > 0 {
            report_dropped(dropped_lines);
        }

        // There is nowhere else to report an error.
        let _ = output.write_all(&lines);
        self.state.lock().is_writing = false;
        self.written.notify_all();
    }

    /// Returns whether all lines were written within `limit`.
    fn flush_within(&self, limit: Duration) -> bool {
        let is_behind = |state: &mut State| state.is_writing || !state.waiting.is_empty();
        let mut state = self.state.lock();
        self.written.wait_while_for(&mut state, is_behind, limit);
        !is_behind(&mut state)
    }
}

impl Write for &LogQueue {
    fn write(&mut self, line: &[u8]) -> io::Result<usize> {
        self.push(line, WAITING_BYTES_MAX);
        Ok(line.len())
    }

    /// Does nothing: a thread that logs must not wait.
    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn full_queue_drops_and_counts_lines_but_takes_the_last_message() {
        let mut queue = &LogQueue::new();
        let long = vec![b'x'; WAITING_BYTES_MAX];
        for line in [&long[..], b"lost\n", b"lost\n"] {
            queue.write_all(line).unwrap();
        }

        queue.push(b"last\n", usize::MAX);
        assert!(
            !queue.flush_within(Duration::from_millis(1)),
            "nothing writes"
        );

        let mut output = Vec::new();
        let mut dropped = 0;
        queue.write_next(&mut output, |lines| dropped = lines);
        assert_eq!(
            (output.strip_prefix(&long[..]), dropped),
            (Some(&b"last\n"[..]), 2)
        );
        assert!(queue.flush_within(Duration::ZERO));
    }

    #[test]
    fn flush_waits_for_the_writer() {
        let mut queue = &LogQueue::new();
        queue.write_all(b"one\n").unwrap();
        queue.write_all(b"two\n").unwrap();

        let mut output = Vec::new();
        std::thread::scope(|scope| {
            scope.spawn(|| queue.write_next(&mut output, |lines| panic!("{lines} were dropped")));
            assert!(queue.flush_within(Duration::from_secs(60)));
        });
        assert_eq!(output, b"one\ntwo\n");
    }
}
