//! The reasons for `dohle dev` to stop: signals, and the end of the process that has started it.

use std::os::unix::process::{CommandExt, parent_id};
use std::process::Command;
use std::time::Duration;

use dohle_seams::live::LiveDisk;
use rustix::process::Signal;
use tokio::time::sleep;

use super::say;
use crate::signals::Signals;

/// How often `dohle dev` looks whether its parent still lives.
const PARENT_CHECK_INTERVAL: Duration = Duration::from_millis(100);

/// A reason to stop.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum StopRequest {
    Signal(Signal),
    ParentEnded,
}

/// The sources of reasons to stop.
pub(super) struct StopRequests {
    /// The id of the process that has started this one, unless that had ended before this one could ask.
    parent: Option<u32>,
    signals: Signals,
    is_interrupted: bool,
}

impl StopRequests {
    pub(super) fn listen() -> anyhow::Result<Self> {
        let parent = Some(parent_id()).filter(|_| !is_adopted());
        Ok(Self { parent, signals: Signals::listen(&LiveDisk)?, is_interrupted: false })
    }

    pub(super) async fn next(&mut self) -> StopRequest {
        let request = tokio::select! {
            name = self.signals.next() => StopRequest::Signal(match name {
                "SIGINT" => Signal::INT,
                "SIGHUP" => Signal::HUP,
                _ => Signal::TERM,
            }),
            () = parent_ended(self.parent) => StopRequest::ParentEnded,
        };
        self.is_interrupted |= request == StopRequest::Signal(Signal::INT);
        request
    }

    /// Waits for a signal that follows a first one on purpose.
    pub(super) async fn second_signal(&mut self) {
        self.signals.next_deliberate().await;
    }

    /// Ends this process by SIGINT if it has received one. A shell leaves its loop only if its child ends that way.
    pub(super) fn end_if_interrupted(&self) {
        if self.is_interrupted {
            // A new program starts without the handler, which the runtime cannot remove.
            let _ = Command::new("/bin/sh").args(["-c", "kill -INT $$; exit 130"]).exec();
        }
    }
}

/// The kernel's signal for this would arrive when the parent's *thread* ends, and test runners have pools of threads.
async fn parent_ended(parent: Option<u32>) {
    while parent == Some(parent_id()) {
        sleep(PARENT_CHECK_INTERVAL).await;
    }
    say("stopping, because the process that has started dohle dev has ended");
}

/// Whether the parent cannot have started this process: a child is in the session of its parent, or leads its own.
#[cfg(target_os = "linux")]
fn is_adopted() -> bool {
    use procfs::process::Process;
    let Ok(own) = Process::myself().and_then(|process| process.stat()) else { return false };
    let parent = Process::new(own.ppid).and_then(|process| process.stat());
    own.session != own.pid && parent.is_ok_and(|parent| parent.session != own.session)
}

#[cfg(not(target_os = "linux"))]
fn is_adopted() -> bool {
    false
}
