//! The clients of a plan: threads with [librdkafka](super::librdkafka), and other programs.
//!
//! Each method that waits fails as soon as a client has failed, or has reported a violation.

use std::path::PathBuf;
use std::thread::JoinHandle;
use std::time::Duration;

use anyhow::{Context, Result, bail, ensure};
use rdkafka::ClientConfig;

use super::audit::Audit;
use super::journal::{Journal, Reports};
use super::ledger::Side;
use super::topic::Topic;
use super::{Behind, logs, wait_until};
use crate::observer::Observer;
use crate::process::Running;
use crate::waiting::wait_for;

/// Longer than any client tries to send a record with default settings.
const REST_MAX: Duration = Duration::from_secs(310);
/// How long a load that is dropped waits for its threads. After a failure, they may wait for a cluster that is gone.
const END_MAX: Duration = Duration::from_secs(10);

/// Starts the process of a client.
pub type Start = Box<dyn Fn() -> Result<Running>>;
/// Notes a line of a client's standard output.
pub type Note = Box<dyn Fn(&str, &mut Reports) -> Result<()>>;

/// A client that is a program of its own.
pub struct Client {
    /// The name in messages, and that of its log.
    pub name: &'static str,
    /// The folder for its log.
    pub folder: PathBuf,
    /// Starts it, also after a kill.
    pub start: Start,
    /// Reads its reports.
    pub note: Note,
    /// Whether it may end by itself.
    pub may_end: bool,
    /// The number of its producers that obey the lines `rest` and `go on` on standard input.
    pub producer_count: usize,
}

impl Client {
    /// A client that reports nothing, never rests, and must not end.
    #[must_use]
    pub fn new(name: &'static str, folder: PathBuf, start: Start) -> Self {
        Self {
            name,
            folder,
            start,
            note: Box::new(|_, _| Ok(())),
            may_end: false,
            producer_count: 0,
        }
    }

    fn collect(&self, process: &Running, journal: &Journal) -> Result<()> {
        logs::append(&self.folder, self.name, &process.take_errors())?;

        for line in process.take_output() {
            (self.note)(&line, &mut journal.lock()).context(self.name)?;
        }

        Ok(())
    }
}

/// The running clients. They end when this is dropped.
pub struct Load {
    /// Their reports.
    pub journal: Journal,
    /// The addresses of the cluster's mirror, if it has one.
    pub mirror: Option<String>,
    /// How the clients of librdkafka reach the cluster.
    settings: ClientConfig,
    threads: Vec<JoinHandle<()>>,
    programs: Vec<(Client, Running)>,
    /// The number of producers that can rest.
    pub(super) producer_count: usize,
}

impl Load {
    /// A load without clients. Those of librdkafka, and the audit, will reach the cluster with these settings.
    #[must_use]
    pub fn new(settings: ClientConfig) -> Self {
        Self {
            journal: Journal::default(),
            mirror: None,
            settings,
            threads: Vec::new(),
            programs: Vec::new(),
            producer_count: 0,
        }
    }

    /// Runs a client in a thread, with `more` settings than the others. It must go on until the journal is over.
    pub fn spawn(
        &mut self,
        name: &'static str,
        more: &[(&str, &str)],
        run: impl FnOnce(&mut ClientConfig, &Journal) -> Result<()> + Send + 'static,
    ) {
        let mut settings = self.settings.clone();
        for (setting, value) in more {
            settings.set(*setting, *value);
        }

        let journal = self.journal.clone();
        self.threads.push(std::thread::spawn(move || {
            let outcome = run(&mut settings, &journal);
            journal.note(name, outcome);
        }));
    }

    /// Starts a program.
    ///
    /// # Errors
    /// It cannot be started.
    pub fn run(&mut self, client: Client) -> Result<()> {
        let process = (client.start)()?;
        self.producer_count += client.producer_count;
        self.programs.push((client, process));
        Ok(())
    }

    /// Whether the program with this name is running.
    pub fn is_running(&mut self, name: &str) -> bool {
        let mut programs = self.programs.iter_mut();
        programs.any(|(client, process)| client.name == name && process.is_running())
    }

    /// Kills a program, and starts it again.
    ///
    /// # Errors
    /// Its last reports are a violation, or it cannot be started.
    pub fn restart(&mut self, name: &str) -> Result<()> {
        let found = self
            .programs
            .iter_mut()
            .find(|(client, _)| client.name == name);
        let (client, process) = found.context("unknown client")?;

        process.kill();
        process.wait_for_end_of_output();
        client.collect(process, &self.journal)?;
        logs::append(&client.folder, name, &["--- killed".to_owned()])?;

        *process = (client.start)()?;
        Ok(())
    }

    /// Passes the new reports of all programs to the journal, and writes their logs.
    ///
    /// # Errors
    /// A report is a violation, an error has reached an application, or a client has ended that should not.
    pub fn collect(&mut self) -> Result<()> {
        for (client, process) in &mut self.programs {
            let is_running = process.is_running();
            client.collect(process, &self.journal)?;
            ensure!(
                is_running || client.may_end,
                "{} has ended, and its log says why",
                client.name
            );
        }

        // A thread notes its failure before it ends, so this is looked at first.
        let has_ended = self.threads.iter().any(JoinHandle::is_finished);
        let failures = &self.journal.lock().failures;
        if let Some(first) = failures.first() {
            bail!("{} failures of clients, the first: {first}", failures.len());
        }

        ensure!(!has_ended, "a client has panicked");
        Ok(())
    }

    /// Collects reports until `behind` finds nothing to wait for.
    ///
    /// # Errors
    /// Something is violated, or `limit` has passed.
    pub fn wait_until(
        &mut self,
        what: &str,
        limit: Duration,
        mut behind: impl FnMut(&Reports) -> Behind,
    ) -> Result<()> {
        wait_until(what, limit, || {
            self.collect()?;
            Ok(behind(&self.journal.lock()))
        })
    }

    /// Audits the topics until all records that are acknowledged by now are stored, copied and received.
    ///
    /// # Errors
    /// Something is violated, or `limit` has passed.
    pub fn audit(&mut self, topics: &[Topic], limit: Duration) -> Result<()> {
        self.collect()?;

        let goals = self.journal.lock().ledger.acknowledged();
        let mut audit = Audit::new(topics, goals);
        wait_until("the audit of all acknowledged records", limit, || {
            self.collect()?;
            audit.pursue(self)
        })
    }

    /// Stops the producers, and waits until all their records are acknowledged.
    ///
    /// # Errors
    /// Something is violated, or this takes longer than the clients' own timeouts.
    pub fn rest(&mut self) -> Result<()> {
        self.journal.lock().resting_count = 0;
        self.journal.lock().is_resting = true;
        self.tell_programs("rest\n")?;

        let count = self.producer_count;
        self.wait_until("the acknowledgement of all records", REST_MAX, |reports| {
            let resting = reports.resting_count;
            (resting < count).then(|| format!("{resting} of {count} producers rest"))
        })
    }

    /// Lets the producers continue after a [`rest`](Self::rest).
    ///
    /// # Errors
    /// A program has ended.
    pub fn go_on(&mut self) -> Result<()> {
        self.journal.lock().is_resting = false;
        self.tell_programs("go on\n")
    }

    /// Ends the threads, and waits for them.
    ///
    /// # Errors
    /// A client has failed.
    pub fn end(&mut self) -> Result<()> {
        self.journal.lock().is_over = true;

        for thread in self.threads.drain(..) {
            ensure!(thread.join().is_ok(), "a client has panicked");
        }

        self.collect()
    }

    pub(super) fn observer(&self, side: Side) -> Result<Observer> {
        match side {
            Side::Source => Observer::with_settings(&self.settings),
            Side::Mirror => {
                let mirror = self.mirror.as_ref().context("there is no mirror")?;
                Observer::new(mirror)
            }
        }
    }

    fn tell_programs(&mut self, line: &str) -> Result<()> {
        self.programs
            .iter_mut()
            .filter(|(client, _)| client.producer_count > 0)
            .try_for_each(|(_, process)| process.write(line))
    }
}

impl Drop for Load {
    fn drop(&mut self) {
        self.journal.lock().is_over = true;

        let have_ended = || self.threads.iter().all(JoinHandle::is_finished);
        let _ = wait_for("the end of the clients", END_MAX, || {
            have_ended().then_some(())
        });
    }
}
