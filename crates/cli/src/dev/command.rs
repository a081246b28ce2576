//! The command that `dohle dev` runs beside its cluster.

use std::ffi::OsString;
use std::io::{self, IsTerminal};
use std::os::unix::process::ExitStatusExt;
use std::process::{Child, Command, ExitCode, ExitStatus};

use anyhow::Context;
use rustix::process::{Pid, Signal, kill_process};
use tokio::signal::unix::{SignalKind, signal};
use tokio::time::Instant;

use super::say;
use super::stopping::{StopRequest, StopRequests};
use crate::signals::ECHO;

/// Runs the command, and returns its exit status as a shell reports it. The cluster has to serve it until it has ended,
/// so a signal is passed on to it, and only a second one kills it.
pub(super) async fn run(
    (program, arguments): (&OsString, &[OsString]),
    variables: impl IntoIterator<Item = (&'static str, String)>,
    requests: &mut StopRequests,
) -> anyhow::Result<ExitCode> {
    let mut child = match Command::new(program)
        .args(arguments)
        .envs(variables)
        .spawn()
    {
        Ok(child) => child,
        Err(error) => {
            say(&format!("cannot run {}: {error}", program.display()));
            return Ok(ExitCode::from(if error.kind() == io::ErrorKind::NotFound {
                127
            } else {
                126
            }));
        }
    };

    let pid = Pid::from_child(&child);
    let mut signalled_at = None;
    loop {
        let request = tokio::select! {
            status = wait(&mut child) => return status.map(exit_code),
            request = requests.next() => request,
        };
        match (request, signalled_at) {
            // A terminal has sent it to the command as well, which may be a debugger that goes on.
            (StopRequest::Signal(Signal::INT), _) if has_terminal() => {}
            (StopRequest::Signal(signal), None) => {
                kill_process(pid, signal)?;
                signalled_at = Some(Instant::now());
            }
            (StopRequest::Signal(_), Some(at)) if at.elapsed() < ECHO => {}
            (StopRequest::Signal(_), Some(_)) => child.kill()?,
            (StopRequest::ParentEnded, _) => {
                kill_process(pid, Signal::TERM)?;
                return Ok(ExitCode::FAILURE);
            }
        }
    }
}

async fn wait(child: &mut Child) -> anyhow::Result<ExitStatus> {
    let mut changes = signal(SignalKind::child()).context("cannot listen for signals")?;
    loop {
        if let Some(status) = child.try_wait()? {
            return Ok(status);
        }

        changes.recv().await;
    }
}

fn has_terminal() -> bool {
    io::stdin().is_terminal() || io::stdout().is_terminal() || io::stderr().is_terminal()
}

fn exit_code(status: ExitStatus) -> ExitCode {
    let code = status.code().or(status.signal().map(|signal| 128 + signal));
    code.and_then(|code| u8::try_from(code).ok())
        .map_or(ExitCode::FAILURE, ExitCode::from)
}
