//! Prints the logs of simulated nodes, with simulated time, if the variable `DOHLE_LOG` contains their levels.

use std::cell::{Cell, RefCell};
use std::fmt;
use std::io;
use std::time::Duration;

use tracing_subscriber::EnvFilter;
use tracing_subscriber::fmt::format::Writer;
use tracing_subscriber::fmt::time::FormatTime;

const VARIABLE: &str = "DOHLE_LOG";

thread_local! {
    static TIME: Cell<Duration> = const { Cell::new(Duration::ZERO) };
    static CAPTURED: RefCell<Vec<u8>> = const { RefCell::new(Vec::new()) };
}

struct SimulatedTime;

impl FormatTime for SimulatedTime {
    fn format_time(&self, writer: &mut Writer<'_>) -> fmt::Result {
        write!(writer, "{:>10.3}", TIME.get().as_secs_f64())
    }
}

/// Sets the time of the simulation that this thread runs.
pub(crate) fn set_time(time: Duration) {
    TIME.set(time);
}

/// Starts printing to stderr. Does nothing without the variable.
pub(crate) fn print() {
    if let Ok(directives) = std::env::var(VARIABLE) {
        let subscriber = tracing_subscriber::fmt()
            .with_writer(io::stderr)
            .with_ansi(false)
            .with_timer(SimulatedTime)
            .with_env_filter(EnvFilter::new(directives));

        // Another test of this process may have started it.
        let _ = subscriber.try_init();
    }
}

struct Capture;

impl io::Write for Capture {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        CAPTURED.with_borrow_mut(|captured| captured.write(bytes))
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

/// Returns what the nodes log during `work`, from the level INFO on.
pub(crate) fn capture(work: impl FnOnce()) -> String {
    // While there is only one subscriber, a thread without it may disable a message for all threads.
    let _second = tracing::Dispatch::new(tracing::subscriber::NoSubscriber::new());
    let subscriber = tracing_subscriber::fmt()
        .with_writer(|| Capture)
        .with_ansi(false)
        .with_timer(SimulatedTime);
    tracing::subscriber::with_default(subscriber.finish(), work);

    String::from_utf8(CAPTURED.take()).unwrap()
}
