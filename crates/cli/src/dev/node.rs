//! The process of one node, from both sides.

use std::collections::VecDeque;
use std::io::{self, Write};
use std::os::unix::process::CommandExt;
use std::process::{Child, Command, ExitCode, ExitStatus, Stdio};
use std::sync::Arc;

use anyhow::Context;
use parking_lot::Mutex;
use rustix::process::{Pid, Signal, WaitId, WaitIdOptions, kill_process, waitid};
use tokio::io::{AsyncBufReadExt, BufReader};
use tokio::net::unix::pipe::Receiver;
use tokio::task::JoinHandle;
use tokio::time::Instant;

use super::{own_process, say};
use crate::command_line::ServerOptions;

/// The number of lines of its log that explain why a node has failed.
const LINES_KEPT: usize = 30;
/// The end of the line with which the controller reports that a topic gets fewer replicas.
const CAP_NOTE: &str = ", because of replication.factor.cap";
/// The start of the warning with which a node begins to refuse records.
const FULL_DISK_WARNING: &str = "the disk is almost full";

/// A node that has been started. Dropping it kills the process.
pub(super) struct NodeProcess {
    process: Child,
    is_frozen: bool,
    /// Whether an action waits for the end of the process, which is then no news to anybody else.
    is_shutting_down: bool,
    thawer: Option<Thawer>,
    last_lines: Arc<Mutex<VecDeque<String>>>,
    log_reader: JoinHandle<()>,
}

impl NodeProcess {
    /// Starts a node. It must be called on the main thread, because the node ends with the thread that has started it.
    pub(super) fn start(
        id: u8,
        properties: &[String],
        stdout: Stdio,
        is_verbose: bool,
    ) -> anyhow::Result<Self> {
        let mut command = own_process("node")?;
        for name in std::env::vars_os().map(|(name, _)| name) {
            // These are meant for the application, or for whatever has started `dohle dev`.
            if name.as_encoded_bytes().starts_with(b"KAFKA_") || name == "NOTIFY_SOCKET" {
                command.env_remove(name);
            }
        }

        command.args(
            properties
                .iter()
                .map(|property| format!("--override={property}")),
        );
        command
            .stdin(Stdio::piped())
            .stdout(stdout)
            .stderr(Stdio::piped());

        let mut process = command
            .spawn()
            .with_context(|| format!("cannot start node {id}"))?;
        let log = Receiver::from_owned_fd(process.stderr.take().context("no pipe")?.into())?;
        let last_lines = Arc::default();
        let log_reader = tokio::spawn(read_log(id, log, Arc::clone(&last_lines), is_verbose));

        Ok(Self {
            process,
            is_frozen: false,
            is_shutting_down: false,
            thawer: None,
            last_lines,
            log_reader,
        })
    }

    pub(super) fn pid(&self) -> u32 {
        self.process.id()
    }

    pub(super) fn is_frozen(&self) -> bool {
        self.is_frozen
    }

    /// The exit status, or `None` while the process lives.
    pub(super) fn exit_status(&mut self) -> Option<ExitStatus> {
        self.process.try_wait().ok().flatten()
    }

    /// Returns when the process has stopped.
    pub(super) fn freeze(&mut self) -> io::Result<()> {
        if dohle_seams::os::is_portable() && self.thawer.is_none() {
            self.thawer = Some(Thawer::start(self.pid())?);
        }

        if self.signal(Signal::STOP)? {
            let changes = WaitIdOptions::STOPPED | WaitIdOptions::EXITED | WaitIdOptions::NOWAIT;
            rustix::io::retry_on_intr(|| {
                waitid(WaitId::Pid(Pid::from_child(&self.process)), changes)
            })?;
        }

        self.is_frozen = true;
        Ok(())
    }

    pub(super) fn thaw(&mut self) -> io::Result<()> {
        self.is_frozen = false;
        self.thawer = None;
        self.signal(Signal::CONT).map(drop)
    }

    pub(super) fn is_shutting_down(&self) -> bool {
        self.is_shutting_down
    }

    /// Begins a clean shutdown for the action `shutdown`.
    pub(super) fn shut_down(&mut self) -> io::Result<()> {
        self.terminate()?;
        self.is_shutting_down = true;
        Ok(())
    }

    /// Begins a clean shutdown, or takes over the one of an action. A second signal would end the node at once.
    pub(super) fn terminate(&mut self) -> io::Result<()> {
        if !std::mem::take(&mut self.is_shutting_down) {
            self.signal(Signal::TERM)?;
        }

        self.thaw()
    }

    /// Sends SIGKILL, and does not wait.
    pub(super) fn kill(&mut self) {
        // It fails only if the process has ended.
        let _ = self.process.kill();
    }

    /// Sends a signal. Returns whether the process still lived. The id of one that has ended may belong to another one.
    fn signal(&mut self, signal: Signal) -> io::Result<bool> {
        let lives = self.exit_status().is_none();
        if lives {
            kill_process(Pid::from_child(&self.process), signal)?;
        }

        Ok(lives)
    }

    /// Kills the process if it still lives, and returns the last lines of its log.
    pub(super) async fn end(mut self) -> String {
        self.kill();

        let _ = (&mut self.log_reader).await;
        self.last_lines
            .lock()
            .iter()
            .map(|line| format!("\n  {line}"))
            .collect()
    }
}

impl Drop for NodeProcess {
    fn drop(&mut self) {
        self.kill();
        let _ = self.process.wait();
    }
}

/// Continues a frozen node when it is dropped or `dohle dev` is killed. Only Linux kills a process with its parent, so
/// elsewhere the node has to run to notice that.
struct Thawer(Child);

impl Thawer {
    fn start(node: u32) -> io::Result<Self> {
        let mut shell = Command::new("/bin/sh");
        shell
            .args(["-c", "read _; kill -CONT \"$0\"", &node.to_string()])
            .process_group(0);

        shell
            .stdin(Stdio::piped())
            .stdout(Stdio::null())
            .stderr(Stdio::null())
            .spawn()
            .map(Self)
    }
}

impl Drop for Thawer {
    fn drop(&mut self) {
        // This closes its stdin first.
        let _ = self.0.wait();
    }
}

async fn read_log(
    id: u8,
    log: Receiver,
    last_lines: Arc<Mutex<VecDeque<String>>>,
    is_verbose: bool,
) {
    let mut lines = BufReader::new(log).split(b'\n');
    while let Ok(Some(line)) = lines.next_segment().await {
        let line = String::from_utf8_lossy(&line).into_owned();

        if is_verbose {
            let _ = writeln!(io::stderr(), "node {id} | {line}");
        } else if let Some((_, note)) = line
            .split_once(CAP_NOTE)
            .and_then(|(start, _)| start.rsplit_once("the topic "))
        {
            say(&format!("the topic {note}, one on each node"));
        } else if let Some(start) = line.find(FULL_DISK_WARNING) {
            say(&format!("node {id}: {}", &line[start..]));
        }

        let mut last_lines = last_lines.lock();
        if last_lines.len() == LINES_KEPT {
            last_lines.pop_front();
        }

        last_lines.push_back(line);
    }
}

/// Runs a node within its own process, until `dohle dev` ends.
pub(super) fn run(options: &ServerOptions, started: Instant) -> anyhow::Result<ExitCode> {
    // This also ends a frozen node. If the parent has ended before this call, so has stdin.
    dohle_seams::os::end_with_parent()?;

    #[expect(
        clippy::disallowed_methods,
        reason = "this is never part of a simulation"
    )]
    std::thread::Builder::new()
        .name("dohle-parent".to_owned())
        .spawn(|| {
            let _ = io::copy(&mut io::stdin(), &mut io::sink());
            // An ordinary exit would run RocksDB's destructors beside its threads.
            let _ = kill_process(rustix::process::getpid(), Signal::KILL);
        })?;

    crate::server::run(options, started)
}
