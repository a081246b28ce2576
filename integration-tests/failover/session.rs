//! A cluster under load, on which rounds are played one after another.

use std::path::{Path, PathBuf};
use std::time::Duration;

use anyhow::{Context, Result};
use dohle_integration_tests::interrupt::wait_for;
use dohle_integration_tests::nodes::Program;
use dohle_integration_tests::observer::Observer;

use crate::cluster::{BROKERS, Cluster, Layout};
use crate::commits::Commits;
use crate::compacted::Compacted;
use crate::copies::Copies;
use crate::history::History;
use crate::invariants::{Acknowledged, unequal_replicas, unread};
use crate::load::{Load, Target};
use crate::outages::samples;
use crate::peer::Peer;
use crate::results::Round;
use crate::rounds::{Kind, Stage};
use crate::topic::Topic;

const TOPIC: &str = "measured";

/// How long brokers may take to join the cluster, and groups to read the last records and to show their offsets.
const PATIENCE: Duration = Duration::from_secs(60);

/// How long Kafka Streams may take to copy the last records: longer than the sessions and transactions of a process
/// that was killed, and than its time-outs for requests.
const COPIED_WITHIN: Duration = Duration::from_secs(180);

/// The settings of all rounds.
#[derive(Debug)]
pub(crate) struct Settings {
    pub(crate) partitions: u32,
    /// Records that each producer sends to each partition in a second.
    pub(crate) rate: u32,
    /// How long replicas may take until they are in sync again.
    pub(crate) in_sync_within: Duration,
    /// Whether nodes encrypt their connections to each other, and log in. Only for Dohle.
    pub(crate) is_secured: bool,
    /// The time of a round trip between any two nodes, if they are apart.
    pub(crate) round_trip: Option<Duration>,
    /// Whether the Java client takes part.
    pub(crate) with_java: bool,
    /// Whether the Java client also sends records in transactions.
    pub(crate) with_transactions: bool,
    /// Whether histories are checked.
    pub(crate) with_history: bool,
    /// Whether a Kafka Streams application copies the topic.
    pub(crate) with_copies: bool,
    /// Whether the logs of all nodes are kept after each round.
    pub(crate) keeps_logs: bool,
    /// The folder for results and logs.
    pub(crate) out: PathBuf,
}

/// The fields are dropped in this order: the clients end while the brokers are still there.
pub(crate) struct Session {
    history: Option<History>,
    copies: Option<Copies>,
    compacted: Compacted,
    commits: Commits,
    load: Load,
    topic: Topic,
    acknowledged: Acknowledged,
    target: Target,
    cluster: Cluster,
    layout: Layout,
    peer: Peer,
    in_sync_within: Duration,
    /// The number of rounds so far.
    rounds: usize,
    /// The number of elections that earlier rounds account for, and the first one of the cluster.
    elections: usize,
}

impl Session {
    /// Starts the cluster, creates the topic, and starts the load.
    ///
    /// # Errors
    /// One of them cannot be started.
    pub(crate) fn start(
        peer: Peer,
        program: &Program,
        layout: Layout,
        settings: &Settings,
    ) -> Result<Self> {
        let cluster = Cluster::start(program, layout, settings)?;
        let partitions = settings.partitions;
        let rate = settings.rate;
        let target = Target {
            bootstrap: cluster.bootstrap(),
            topic: TOPIC.to_owned(),
            partitions,
            rate,
        };

        let observer = Observer::new(&target.bootstrap)?;
        wait_for("all brokers to join the cluster", PATIENCE, || {
            Ok((observer.brokers()? == BROKERS.len()).then_some(()))
        })?;

        let replicas = i32::try_from(BROKERS.len())?;
        observer.create_replicated_topic(TOPIC, i32::try_from(partitions)?, replicas, &[])?;

        let load = Load::start(
            &target,
            settings.with_java,
            settings.with_transactions,
            &settings.out,
        )?;

        let history = settings
            .with_history
            .then(|| History::start(&target))
            .transpose()?;
        let copies = settings
            .with_copies
            .then(|| Copies::start(&target))
            .transpose()?;

        let compacted = Compacted::start(&target)?;
        let commits = Commits::watch(&target, &load.libraries)?;
        let topic = Topic::new(&target.bootstrap, TOPIC)?;
        let acknowledged = Acknowledged::default();
        let in_sync_within = settings.in_sync_within;
        let rounds = 0;

        Ok(Self {
            history,
            copies,
            compacted,
            commits,
            load,
            topic,
            acknowledged,
            target,
            cluster,
            layout,
            peer,
            in_sync_within,
            rounds,
            elections: 1,
        })
    }

    /// Plays a round, in which nodes that start run `program`. Returns it with whether the cluster can be used for
    /// another one.
    pub(crate) fn play(&mut self, kind: Kind, program: &Program) -> (Round, bool) {
        self.rounds += 1;
        self.cluster.replace_program(program);

        // In every other round, the application is restored while the brokers are disturbed.
        let interrupted = if self.rounds.is_multiple_of(2) {
            self.interrupt_copies()
        } else {
            Ok(())
        };
        let elections_before = self.cluster.elections();

        let mut stage = Stage {
            cluster: &mut self.cluster,
            topic: &self.topic,
            journal: &self.load.journal,
            clients: self.load.producers + self.load.libraries.len(),
            acknowledged_per_second: self.target.records_per_second()
                * u32::try_from(self.load.libraries.len()).unwrap_or(1),
            in_sync_within: self.in_sync_within,
            incidents: Vec::new(),
            in_sync_after: Vec::new(),
            without_controller_ms: Vec::new(),
        };

        let begun = self.history.as_mut().map_or(Ok(()), History::begin);
        let played = interrupted.and(begun).and_then(|()| stage.play(kind));
        let Stage {
            incidents,
            in_sync_after,
            without_controller_ms,
            ..
        } = stage;

        if kind.needs_controllers() || matches!(self.layout, Layout::Combined) {
            // A controller has failed, so these elections have a reason.
            self.elections += self.cluster.elections() - elections_before;
        }

        let mut violations = Vec::new();

        match self.history.as_mut().map_or(Ok(None), History::check) {
            Ok(illegal) => violations.extend(illegal),
            Err(error) => violations.push(format!("{error:#}")),
        }

        let checked = played.and_then(|()| self.check(&mut violations));
        if let Err(error) = &checked {
            violations.push(format!("{error:#}"));
        }

        let reports = self.load.journal.take();
        violations.extend(
            reports
                .errors
                .iter()
                .map(|error| format!("an error reached an application: {error}")),
        );

        let samples = samples(&reports.passages, &incidents);
        let needless_elections = self.cluster.elections().saturating_sub(self.elections);
        self.elections += needless_elections;

        let round = Round {
            peer: self.peer,
            kind,
            samples,
            in_sync_after,
            without_controller_ms,
            needless_elections,
            violations,
        };

        let goes_on = checked.is_ok() && round.violations.is_empty() && self.load.go_on().is_ok();
        (round, goes_on)
    }

    /// Stops the producers, and checks all invariants.
    fn check(&mut self, violations: &mut Vec<String>) -> Result<()> {
        if !self.rounds.is_multiple_of(2) {
            self.interrupt_copies()?;
        }

        self.load.rest()?;

        for library in &self.load.libraries {
            let all_read = wait_for("delivery of all acknowledged records", PATIENCE, || {
                Ok(unread(&self.load.journal.lock().passages, *library)
                    .is_none()
                    .then_some(()))
            });

            if all_read.is_err() {
                violations.extend(unread(&self.load.journal.lock().passages, *library));
            }
        }

        self.acknowledged.add(&self.load.journal.lock().passages);
        violations.extend(self.acknowledged.differences(&self.target)?);
        violations.extend(unequal_replicas(&self.cluster, &self.target)?);
        violations.extend(self.compacted.difference(&self.cluster, PATIENCE)?);
        violations.extend(self.commits.falls(PATIENCE).context("committed offsets")?);

        if let Some(copies) = &self.copies {
            violations.extend(copies.difference(COPIED_WITHIN)?);
        }

        Ok(())
    }

    fn interrupt_copies(&mut self) -> Result<()> {
        self.copies.as_mut().map_or(Ok(()), Copies::interrupt)
    }

    /// Writes the logs of all nodes into a folder.
    ///
    /// # Errors
    /// A file cannot be written.
    pub(crate) fn write_logs(&self, folder: &Path) -> Result<()> {
        self.cluster.write_logs(folder)?;
        let Some(copies) = &self.copies else {
            return Ok(());
        };
        let file = folder.join("copier.log");
        std::fs::write(&file, copies.log()).with_context(|| format!("write {}", file.display()))
    }
}
