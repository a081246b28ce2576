//! The reasons for `dohle dev` to stop: signals, and the end of the processes that have started it.

use std::os::unix::process::CommandExt;
use std::process::Command;

use dohle_seams::live::LiveDisk;
use rustix::process::Signal;
use tokio::time::sleep;

use super::ancestors::Ancestors;
use super::say;
use crate::signals::Signals;

/// A reason to stop.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum StopRequest {
    Signal(Signal),
    ParentEnded,
}

/// The sources of reasons to stop.
pub(super) struct StopRequests {
    ancestors: Ancestors,
    signals: Signals,
    is_interrupted: bool,
}

impl StopRequests {
    pub(super) fn listen() -> anyhow::Result<Self> {
        let signals = Signals::listen(&LiveDisk)?;
        Ok(Self {
            ancestors: Ancestors::find(signals.ignores_hangup()),
            signals,
            is_interrupted: false,
        })
    }

    pub(super) async fn next(&mut self) -> StopRequest {
        let request = tokio::select! {
            name = self.signals.next() => StopRequest::Signal(match name {
                "SIGINT" => Signal::INT,
                "SIGHUP" => Signal::HUP,
                _ => Signal::TERM,
            }),
            () = ancestor_ended(&self.ancestors) => StopRequest::ParentEnded,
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
            let _ = Command::new("/bin/sh")
                .args(["-c", "kill -INT $$; exit 130"])
                .exec();
        }
    }
}

async fn ancestor_ended(ancestors: &Ancestors) {
    loop {
        if let Some(process) = ancestors.ended() {
            return say(&format!("stopping, because {process} has ended"));
        }

        sleep(ancestors.check_interval()).await;
    }
}
