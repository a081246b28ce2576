//! The signals that stop the server.

use std::path::Path;
use std::time::Duration;

use anyhow::Context;
use dohle_seams::{Disk, OpenMode};
use tokio::signal::unix::{Signal, SignalKind, signal};
use tokio::time::Instant;

/// The time within which a further signal counts as the same. `timeout` and `make` pass a signal on to their child,
/// which may also receive it as a member of their process group.
pub(crate) const ECHO: Duration = Duration::from_secs(1);

/// SIGTERM, SIGINT and SIGHUP, which a terminal sends when it is closed.
pub(crate) struct Signals {
    terminate: Signal,
    interrupt: Signal,
    /// The listener for SIGHUP. `None` if that was ignored when the process started: `nohup` keeps a server running
    /// without its terminal.
    hangup: Option<Signal>,
}

impl Signals {
    /// Starts listening. From now on, these signals no longer end the process. Must be called within a runtime.
    ///
    /// # Errors
    /// The system refuses to install a handler.
    pub(crate) fn listen(disk: &dyn Disk) -> anyhow::Result<Self> {
        let listen = |kind| signal(kind).context("cannot listen for signals");
        let hangup = SignalKind::hangup();
        Ok(Self {
            terminate: listen(SignalKind::terminate())?,
            interrupt: listen(SignalKind::interrupt())?,
            hangup: if is_ignored(disk, hangup) {
                None
            } else {
                Some(listen(hangup)?)
            },
        })
    }

    /// Whether the process was started with SIGHUP ignored, as by `nohup`.
    pub(crate) fn ignores_hangup(&self) -> bool {
        self.hangup.is_none()
    }

    /// Waits for the next signal and returns its name.
    pub(crate) async fn next(&mut self) -> &'static str {
        let Self {
            terminate,
            interrupt,
            hangup,
        } = self;

        tokio::select! {
            signal = deliberate(terminate, interrupt) => signal,
            () = next_of(hangup) => "SIGHUP",
        }
    }

    /// Waits for a signal that follows the first one on purpose. It ignores SIGHUP, which a closed terminal sends from
    /// the kernel and from the shell, and all signals within [`ECHO`].
    pub(crate) async fn next_deliberate(&mut self) -> &'static str {
        let began = Instant::now();
        loop {
            let signal = deliberate(&mut self.terminate, &mut self.interrupt).await;
            if began.elapsed() >= ECHO {
                return signal;
            }
        }
    }
}

async fn deliberate(terminate: &mut Signal, interrupt: &mut Signal) -> &'static str {
    tokio::select! {
        _ = terminate.recv() => "SIGTERM",
        _ = interrupt.recv() => "SIGINT",
    }
}

async fn next_of(signal: &mut Option<Signal>) {
    match signal {
        Some(signal) => drop(signal.recv().await),
        None => std::future::pending().await,
    }
}

/// Whether this process ignores a signal. Handlers must not have been installed yet.
fn is_ignored(disk: &dyn Disk, signal: SignalKind) -> bool {
    let mut status = vec![0; 16 * 1024];
    // The file has no size, so it cannot be read like others. A system without it has no answer.
    let read = disk
        .open(Path::new("/proc/self/status"), OpenMode::Read)
        .and_then(|file| file.read_at(&mut status, 0));
    status.truncate(read.unwrap_or(0));

    ignores(&String::from_utf8_lossy(&status), signal.as_raw_value())
}

/// Whether the mask of ignored signals in `status` has the bit of `signal`.
fn ignores(status: &str, signal: i32) -> bool {
    let mask = status.lines().find_map(|line| line.strip_prefix("SigIgn:"));
    mask.and_then(|mask| u64::from_str_radix(mask.trim(), 16).ok())
        .is_some_and(|mask| mask >> (signal - 1) & 1 == 1)
}

#[cfg(test)]
mod tests {
    use dohle_seams::live::LiveDisk;
    use futures_util::FutureExt as _;
    use rustix::process::{Signal, getpid, kill_process};
    use tokio::time::advance;

    use super::*;

    #[tokio::test(start_paused = true)]
    async fn echo_of_a_signal_is_no_second_signal() {
        let mut signals = Signals::listen(&LiveDisk).unwrap();
        let mut witness = signal(SignalKind::terminate()).unwrap();
        let mut second = std::pin::pin!(signals.next_deliberate());
        assert_eq!(second.as_mut().now_or_never(), None);

        kill_process(getpid(), Signal::TERM).unwrap();
        witness.recv().await;
        assert_eq!(second.as_mut().now_or_never(), None);

        advance(ECHO).await;
        kill_process(getpid(), Signal::INT).unwrap();
        assert_eq!(second.await, "SIGINT");
    }

    #[test]
    fn ignored_signals_are_read_from_the_process_status() {
        let status = "Name:\tdohle\nSigBlk:\t0000000000000001\nSigIgn:\t0000000000001001\nSigCgt:\t0000000000004002\n";
        assert!(ignores(status, 1));
        assert!(!ignores(status, 2));
        assert!(ignores(status, 13));
        assert!(!ignores("", 1));
    }
}
