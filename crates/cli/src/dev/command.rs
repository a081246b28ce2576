//! The command that `dohle dev` runs beside its cluster.

use std::ffi::OsString;
use std::io::{self, IsTerminal};
use std::os::unix::process::ExitStatusExt;
use std::process::{Child, Command, ExitCode, ExitStatus};

use anyhow::Context;
use rustix::process::{Pid, Signal, kill_process};
use tokio::signal::unix::{SignalKind, signal};

use super::{StopRequest, StopRequests, say};

/// Runs the command, and returns its exit status as a shell reports it. The cluster has to serve it until it has ended,
/// so a signal is passed on to it, and only a second one kills it.
pub(super) async fn run(
    (program, arguments): (&OsString, &[OsString]),
    variables: impl IntoIterator<Item = (&'static str, String)>,
    requests: &mut StopRequests,
) -> anyhow::Result<ExitCode> {
    let mut child = match Command::new(program).args(arguments).envs(variables).spawn() {
        Ok(child) => child,
        Err(error) => {
            say(&format!("cannot run {}: {error}", program.display()));
            return Ok(ExitCode::from(if error.kind() == io::ErrorKind::NotFound { 127 } else { 126 }));
        }
    };
    let pid = Pid::from_child(&child);
    let request = tokio::select! {
        status = wait(&mut child) => return status.map(exit_code),
        request = requests.next() => request,
    };
    match request {
        // A terminal has sent it to the command as well, and many test runners skip their clean-up after a second one.
        StopRequest::Signal(Signal::INT) if has_terminal() => {}
        StopRequest::Signal(signal) => kill_process(pid, signal)?,
        StopRequest::ParentEnded => {
            kill_process(pid, Signal::TERM)?;
            return Ok(ExitCode::FAILURE);
        }
    }
    tokio::select! {
        status = wait(&mut child) => return status.map(exit_code),
        () = requests.next_deliberate() => {}
    }
    child.kill()?;
    Ok(exit_code(child.wait()?))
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
    code.and_then(|code| u8::try_from(code).ok()).map_or(ExitCode::FAILURE, ExitCode::from)
}
