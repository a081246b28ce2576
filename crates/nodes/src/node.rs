//! One node: how it is configured, and its process.

use std::ffi::OsString;
use std::path::PathBuf;
use std::process::{Command, ExitStatus};

use anyhow::{Context, Result, ensure};
use rustix::process::Signal;

use crate::listener::Listener;
use crate::process::Running;
use crate::program::Program;
use crate::waiting::PATIENCE;

/// A node. Changes of its fields apply from its next start on. Dropping it kills its process.
pub struct Node {
    /// The node's `node.id`.
    pub id: i32,
    /// What the node runs.
    pub program: Program,
    /// The node's working directory, which also receives its file of settings. The path is absolute.
    pub folder: PathBuf,
    /// The node's listeners. Their purposes determine its roles.
    pub listeners: Vec<Listener>,
    /// The node's log directories. Relative paths begin in its folder.
    pub log_directories: Vec<PathBuf>,
    /// Further options of the storage tool.
    pub format_options: Vec<String>,
    /// A command that runs the program, such as `env NAME=VALUE` or `nsenter --net --target PID`. It has to replace
    /// itself by the program, so that signals arrive.
    pub wrapper: Vec<String>,
    /// Lines of the node's properties. They take precedence over those that follow from the other fields.
    pub settings: Vec<String>,
    process: Option<Running>,
    /// The log of the node's processes that have ended.
    earlier_log: Vec<String>,
}

impl Node {
    pub(crate) fn new(
        id: i32,
        program: Program,
        folder: PathBuf,
        listeners: Vec<Listener>,
    ) -> Self {
        Self {
            id,
            program,
            folder,
            listeners,
            log_directories: vec!["data".into()],
            format_options: Vec::new(),
            wrapper: Vec::new(),
            settings: Vec::new(),
            process: None,
            earlier_log: Vec::new(),
        }
    }

    /// Adds lines of properties, which replace earlier ones with the same names.
    pub fn set(&mut self, lines: &str) {
        self.settings.extend(lines.lines().map(str::to_owned));
    }

    /// Has all present listeners of the node listen on this host.
    pub fn set_host(&mut self, host: &str) {
        self.listeners
            .iter_mut()
            .for_each(|listener| listener.host = host.to_owned());
    }

    /// Whether the node has a listener for clients or brokers.
    #[must_use]
    pub fn is_broker(&self) -> bool {
        !self.listeners.iter().all(Listener::is_for_controllers)
    }

    /// Whether the node has a listener for controllers.
    #[must_use]
    pub fn is_controller(&self) -> bool {
        self.listeners.iter().any(Listener::is_for_controllers)
    }

    /// The listener with this name.
    ///
    /// # Errors
    /// If the node has none.
    pub fn listener(&self, name: &str) -> Result<&Listener> {
        let found = self.listeners.iter().find(|listener| listener.name == name);
        found.with_context(|| format!("node {} has no listener {name}", self.id))
    }

    /// The address of the node's first listener, which is that for clients if it is a broker.
    #[must_use]
    pub fn address(&self) -> String {
        self.listeners[0].address()
    }

    /// The node's first log directory.
    #[must_use]
    pub fn data(&self) -> PathBuf {
        self.folder.join(&self.log_directories[0])
    }

    /// The node's file of settings, which is written again for each start.
    #[must_use]
    pub fn settings_file(&self) -> PathBuf {
        self.folder.join("server.properties")
    }

    /// The node's process.
    ///
    /// # Errors
    /// The node was not started, or has been stopped or killed.
    pub fn process(&self) -> Result<&Running> {
        self.process
            .as_ref()
            .with_context(|| format!("node {} is not running", self.id))
    }

    /// Whether the node's process is alive.
    pub fn is_running(&mut self) -> bool {
        self.process.as_mut().is_some_and(Running::is_running)
    }

    /// Wathe node's until its first listener accepts connections.
    ///
    /// # Errors
    /// It exits or does not listen in time. The message shows the end of its log.
    pub fn wait_until_listening(&mut self) -> Result<()> {
        let address = self.address();
        self.process
            .as_mut()
            .context("the node is not running")?
            .wait_until_listening(&address)
    }

    /// Sends the node a signal.
    ///
    /// # Errors
    /// It is not running.
    pub fn signal(&self, signal: Signal) -> Result<()> {
        self.process().map(|process| process.signal(signal))
    }

    /// Kills the node with SIGKILL, if it is running.
    pub fn kill(&mut self) {
        if let Some(mut process) = self.process.take() {
            process.kill();
            self.keep_log(&process.errors());
        }
    }

    /// Waits until the node exits, and returns its exit status and its log.
    ///
    /// # Errors
    /// It is not running, or does not exit in time.
    pub fn wait_for_exit(&mut self) -> Result<(ExitStatus, Vec<String>)> {
        let finished = self
            .process
            .take()
            .context("the node is not running")?
            .finish(PATIENCE)?;
        self.keep_log(&finished.errors);

        Ok((finished.status, finished.errors))
    }

    /// Shuts the node down cleanly.
    ///
    /// # Errors
    /// It is not running, does not exit in time, or fails.
    pub fn stop(&mut self) -> Result<()> {
        self.signal(Signal::TERM)?;

        let (status, log) = self.wait_for_exit()?;
        // A JVM reports a clean exit after SIGTERM as 143.
        let is_clean = status.success() || status.code() == Some(143);
        ensure!(
            is_clean,
            "node {} stopped with {status}\n{}",
            self.id,
            log.join("\n")
        );

        Ok(())
    }

    /// Waits until a line of the node's log contains all of these words, and returns it.
    ///
    /// # Errors
    /// No such line appears in time, or it is not running.
    pub fn wait_for_log(&self, words: &[&str]) -> Result<String> {
        self.process()?.wait_for_error(words, PATIENCE)
    }

    /// The lines of the node's log since its last start. There are none after it was stopped or killed.
    #[must_use]
    pub fn log(&self) -> Vec<String> {
        self.process.as_ref().map_or_else(Vec::new, Running::errors)
    }

    /// The lines of the node's log since its first start.
    #[must_use]
    pub fn whole_log(&self) -> Vec<String> {
        self.earlier_log.iter().cloned().chain(self.log()).collect()
    }

    /// Removes the lines of [`whole_log`](Self::whole_log), and returns them.
    pub fn take_log(&mut self) -> Vec<String> {
        let mut lines = std::mem::take(&mut self.earlier_log);
        lines.extend(self.process.iter().flat_map(Running::take_errors));
        lines
    }

    /// The end of the node's output, for error messages.
    #[must_use]
    pub fn last_words(&self) -> String {
        self.process
            .as_ref()
            .map_or_else(String::new, Running::last_words)
    }

    /// The command that runs these words in the node's folder, within its wrapper.
    pub(crate) fn command(&self, words: Vec<OsString>) -> Command {
        let words: Vec<OsString> = self.wrapper.iter().map(Into::into).chain(words).collect();
        let mut command = Command::new(&words[0]);
        command.args(&words[1..]).current_dir(&self.folder);
        command
    }

    pub(crate) fn run(&mut self, command: Command) -> Result<()> {
        ensure!(!self.is_running(), "node {} is running already", self.id);
        self.kill();
        self.process = Some(Running::start(format!("node {}", self.id), command)?);
        Ok(())
    }

    fn keep_log(&mut self, lines: &[String]) {
        self.earlier_log.extend_from_slice(lines);
        self.earlier_log
            .push("--- the process has ended".to_owned());
    }
}
