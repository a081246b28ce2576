//! Child processes whose output is captured and can be waited for. They are killed when dropped.

use std::cell::Cell;
use std::io::{BufRead, BufReader, Read, Write};
use std::net::{TcpStream, ToSocketAddrs};
use std::process::{Child, ChildStdin, Command, ExitStatus, Stdio};
use std::sync::{Arc, Condvar, Mutex, MutexGuard, PoisonError};
use std::thread::JoinHandle;
use std::time::{Duration, Instant};

use anyhow::{Context, Result, bail};
use rustix::io::retry_on_intr;
use rustix::process::{Pid, Signal, WaitId, WaitIdOptions, kill_process, waitid};

use crate::ports::LOOKING_OR_STARTING;
use crate::waiting::{PATIENCE, wait_for};

/// How many lines of each output stream a failure message shows.
const SHOWN_LINES: usize = 40;

#[derive(Default)]
struct Captured {
    output: Vec<String>,
    errors: Vec<String>,
    output_ended: bool,
}

#[derive(Default)]
struct Shared {
    captured: Mutex<Captured>,
    changed: Condvar,
}

impl Shared {
    fn lock(&self) -> MutexGuard<'_, Captured> {
        self.captured.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

/// Starts a program.
///
/// # Errors
/// It cannot be started.
pub fn spawn(command: &mut Command) -> std::io::Result<Child> {
    let _starting = LOOKING_OR_STARTING
        .lock()
        .unwrap_or_else(PoisonError::into_inner);
    command.spawn()
}

/// Runs a program without input until it exits.
///
/// # Errors
/// It cannot be started, or fails. The message shows its output.
pub fn run_to_end(command: Command) -> Result<()> {
    output(command).map(|_| ())
}

/// The standard output of a program, such as its version.
///
/// # Errors
/// Same as [`run_to_end`].
pub fn said(program: &str, arguments: &[&str]) -> Result<String> {
    let mut command = Command::new(program);
    command.args(arguments);
    output(command)
}

fn output(mut command: Command) -> Result<String> {
    command
        .stdin(Stdio::null())
        .stdout(Stdio::piped())
        .stderr(Stdio::piped());

    let output = spawn(&mut command).and_then(Child::wait_with_output);
    let output = output.with_context(|| format!("run {:?}", command.get_program()))?;
    if !output.status.success() {
        let said = [output.stdout, output.stderr].concat();
        bail!(
            "{:?}: {}\n{}",
            command.get_program(),
            output.status,
            String::from_utf8_lossy(&said)
        );
    }

    Ok(String::from_utf8_lossy(&output.stdout).into_owned())
}

/// The result of a process that has exited.
#[derive(Debug)]
pub struct Finished {
    /// The exit status.
    pub status: ExitStatus,
    /// The standard output, as lines.
    pub output: Vec<String>,
    /// The standard error, as lines.
    pub errors: Vec<String>,
}

impl Finished {
    /// Standard output and standard error as one text, for searching.
    #[must_use]
    pub fn text(&self) -> String {
        [self.output.join("\n"), self.errors.join("\n")].join("\n")
    }
}

/// A child process, which may have exited already.
pub struct Running {
    name: String,
    child: Child,
    stdin: Option<ChildStdin>,
    shared: Arc<Shared>,
    readers: Vec<JoinHandle<()>>,
}

impl Running {
    /// Starts `command`. Error messages refer to it as `name`.
    ///
    /// # Errors
    /// The program cannot be started.
    pub fn start(name: impl Into<String>, mut command: Command) -> Result<Self> {
        let name = name.into();
        command
            .stdin(Stdio::piped())
            .stdout(Stdio::piped())
            .stderr(Stdio::piped());

        let mut child = spawn(&mut command)
            .with_context(|| format!("{name}: cannot start {:?}", command.get_program()))?;
        let shared = Arc::new(Shared::default());
        let output = child.stdout.take().context("standard output is piped")?;
        let errors = child.stderr.take().context("standard error is piped")?;
        let readers = vec![
            read_lines(output, Arc::clone(&shared), |captured, line| match line {
                Some(line) => captured.output.push(line),
                None => captured.output_ended = true,
            }),
            read_lines(errors, Arc::clone(&shared), |captured, line| {
                captured.errors.extend(line)
            }),
        ];

        let stdin = child.stdin.take();
        Ok(Self {
            name,
            child,
            stdin,
            shared,
            readers,
        })
    }

    /// Writes `text` to the process's standard input.
    ///
    /// # Errors
    /// Either side has closed its standard input.
    pub fn write(&mut self, text: &str) -> Result<()> {
        let stdin = self.stdin.as_mut().context("standard input is closed")?;
        stdin
            .write_all(text.as_bytes())
            .and_then(|()| stdin.flush())
            .with_context(|| format!("{}: write", self.name))
    }

    /// Closes the process's standard input. The driver programs then finish their work and exit.
    pub fn close_input(&mut self) {
        self.stdin = None;
    }

    /// Waits until `found` returns a value for the lines of standard output.
    ///
    /// # Errors
    /// `limit` has passed, or standard output ended first. The message shows the output.
    pub fn wait_for<T>(
        &self,
        what: &str,
        limit: Duration,
        found: impl Fn(&[String]) -> Option<T>,
    ) -> Result<T> {
        let end = Instant::now() + limit;
        let mut captured = self.shared.lock();
        loop {
            if let Some(value) = found(&captured.output) {
                return Ok(value);
            }

            let left = end.saturating_duration_since(Instant::now());
            if captured.output_ended || left.is_zero() {
                let why = if captured.output_ended {
                    "exited"
                } else {
                    "timed out"
                };
                bail!(
                    "{}: {why} while waiting for: {what}\n{}",
                    self.name,
                    shown(&captured)
                );
            }

            captured = self
                .shared
                .changed
                .wait_timeout(captured, left)
                .unwrap_or_else(PoisonError::into_inner)
                .0;
        }
    }

    /// Waits until standard output has `count` lines that start with `prefix`.
    ///
    /// # Errors
    /// Same as [`wait_for`](Self::wait_for).
    pub fn wait_for_lines(&self, prefix: &str, count: usize, limit: Duration) -> Result<()> {
        // Programs under load print many lines, so each line is checked only once.
        let looked_at = Cell::new(0);
        let found = Cell::new(0);
        self.wait_for(
            &format!("{count} lines that start with {prefix:?}"),
            limit,
            |lines| {
                let new = lines[looked_at.get()..]
                    .iter()
                    .filter(|line| line.starts_with(prefix))
                    .count();
                looked_at.set(lines.len());
                found.set(found.get() + new);

                (found.get() >= count).then_some(())
            },
        )
    }

    /// Waits until standard output contains this line.
    ///
    /// # Errors
    /// Same as [`wait_for`](Self::wait_for).
    pub fn wait_for_line(&self, line: &str, limit: Duration) -> Result<()> {
        let looked_at = Cell::new(0);
        self.wait_for(&format!("the line {line:?}"), limit, |lines| {
            let is_there = lines[looked_at.get()..].iter().any(|found| found == line);
            looked_at.set(lines.len());
            is_there.then_some(())
        })
    }

    /// Waits until a line of standard error contains all of these words, and returns it.
    ///
    /// # Errors
    /// `limit` has passed. The message shows the output.
    pub fn wait_for_error(&self, words: &[&str], limit: Duration) -> Result<String> {
        let end = Instant::now() + limit;
        let mut captured = self.shared.lock();
        loop {
            let line = captured
                .errors
                .iter()
                .find(|line| words.iter().all(|word| line.contains(word)));
            if let Some(line) = line {
                return Ok(line.clone());
            }

            let left = end.saturating_duration_since(Instant::now());
            if left.is_zero() {
                bail!(
                    "{}: no line with {words:?} on standard error\n{}",
                    self.name,
                    shown(&captured)
                );
            }

            captured = self
                .shared
                .changed
                .wait_timeout(captured, left)
                .unwrap_or_else(PoisonError::into_inner)
                .0;
        }
    }

    /// Waits until something listens at `host:port`.
    ///
    /// # Errors
    /// The process exits, or nothing listens in time. The message shows the output.
    pub fn wait_until_listening(&mut self, address: &str) -> Result<()> {
        let targets: Vec<_> = address
            .to_socket_addrs()
            .with_context(|| format!("resolve {address}"))?
            .collect();
        let accepts = |target| TcpStream::connect_timeout(target, Duration::from_secs(1)).is_ok();
        let is_listening = wait_for("a listener", PATIENCE, || {
            if self.is_running() {
                targets.iter().any(accepts).then_some(true)
            } else {
                Some(false)
            }
        });

        if !is_listening.unwrap_or(false) {
            bail!(
                "{} is not listening at {address}\n{}",
                self.name,
                self.last_words()
            );
        }

        Ok(())
    }

    /// The lines of standard error so far.
    #[must_use]
    pub fn errors(&self) -> Vec<String> {
        self.shared.lock().errors.clone()
    }

    /// Removes the lines of standard output so far, and returns them. A program that runs for hours is read this way.
    #[must_use]
    pub fn take_output(&self) -> Vec<String> {
        std::mem::take(&mut self.shared.lock().output)
    }

    /// Like [`take_output`](Self::take_output), for standard error.
    #[must_use]
    pub fn take_errors(&self) -> Vec<String> {
        std::mem::take(&mut self.shared.lock().errors)
    }

    /// The process's id.
    #[must_use]
    pub fn id(&self) -> u32 {
        self.child.id()
    }

    /// The number of lines of standard output so far that start with `prefix`.
    #[must_use]
    pub fn count_lines(&self, prefix: &str) -> usize {
        self.shared
            .lock()
            .output
            .iter()
            .filter(|line| line.starts_with(prefix))
            .count()
    }

    /// The lines of standard output so far.
    #[must_use]
    pub fn output(&self) -> Vec<String> {
        self.shared.lock().output.clone()
    }

    /// The last lines of the process's output, for error messages.
    #[must_use]
    pub fn last_words(&self) -> String {
        shown(&self.shared.lock())
    }

    /// Whether the process is still running.
    pub fn is_running(&mut self) -> bool {
        matches!(self.child.try_wait(), Ok(None))
    }

    /// Asks the process to exit (SIGTERM).
    pub fn terminate(&self) {
        self.signal(Signal::TERM);
    }

    /// Sends a signal. With SIGSTOP, it returns once all threads of the process have stopped.
    pub fn signal(&self, signal: Signal) {
        let Some(pid) = i32::try_from(self.child.id()).ok().and_then(Pid::from_raw) else {
            return;
        };

        // The process may have exited already.
        if kill_process(pid, signal).is_ok() && signal == Signal::STOP {
            // One thread receives the signal. Until it gets a core, the others go on answering requests.
            let options = WaitIdOptions::STOPPED | WaitIdOptions::EXITED | WaitIdOptions::NOWAIT;
            let _ = retry_on_intr(|| waitid(WaitId::Pid(pid), options));
        }
    }

    /// Kills the process (SIGKILL) and waits until it has exited.
    pub fn kill(&mut self) {
        let _ = self.child.kill();
        let _ = self.child.wait();
    }

    /// Waits until the process exits.
    ///
    /// # Errors
    /// It is still running after `limit`.
    pub fn wait(&mut self, limit: Duration) -> Result<ExitStatus> {
        let name = self.name.clone();
        wait_for(&format!("exit of {name}"), limit, || {
            self.child.try_wait().transpose()
        })
        .with_context(|| self.last_words())?
        .with_context(|| format!("{name}: wait"))
    }

    /// Waits until all output of a process that has exited is captured.
    pub fn wait_for_end_of_output(&mut self) {
        for reader in self.readers.drain(..) {
            let _ = reader.join();
        }
    }

    /// Closes the process's standard input, waits until it exits, and returns all its output.
    ///
    /// # Errors
    /// It is still running after `limit`.
    pub fn finish(mut self, limit: Duration) -> Result<Finished> {
        self.close_input();

        let status = self.wait(limit)?;
        self.wait_for_end_of_output();

        let mut captured = self.shared.lock();
        let output = std::mem::take(&mut captured.output);
        let errors = std::mem::take(&mut captured.errors);
        Ok(Finished {
            status,
            output,
            errors,
        })
    }

    /// Same as [`finish`](Self::finish), but fails unless the exit code is 0.
    ///
    /// # Errors
    /// It is still running after `limit`, or fails. The message shows the output.
    pub fn succeed(self, limit: Duration) -> Result<Finished> {
        let name = self.name.clone();
        let finished = self.finish(limit)?;
        if !finished.status.success() {
            bail!("{name}: {}\n{}", finished.status, finished.text());
        }

        Ok(finished)
    }
}

impl Drop for Running {
    fn drop(&mut self) {
        self.kill();
    }
}

fn read_lines(
    source: impl Read + Send + 'static,
    shared: Arc<Shared>,
    keep: fn(&mut Captured, Option<String>),
) -> JoinHandle<()> {
    std::thread::spawn(move || {
        let mut source = BufReader::new(source);
        let mut line = Vec::new();
        loop {
            line.clear();

            let ended = matches!(source.read_until(b'\n', &mut line), Ok(0) | Err(_));
            let text = (!ended).then(|| {
                String::from_utf8_lossy(&line)
                    .trim_end_matches(['\n', '\r'])
                    .to_owned()
            });
            keep(&mut shared.lock(), text);
            shared.changed.notify_all();

            if ended {
                return;
            }
        }
    })
}

fn shown(captured: &Captured) -> String {
    let tail = |lines: &[String]| lines[lines.len().saturating_sub(SHOWN_LINES)..].join("\n");
    format!(
        "--- standard output\n{}\n--- standard error\n{}",
        tail(&captured.output),
        tail(&captured.errors)
    )
}
