//! A cluster under load, on which rounds are played one after another.

use std::fs;
use std::path::{Path, PathBuf};
use std::time::Duration;

use anyhow::{Context, Result};
use dohle_integration_tests::harness::cluster::Cluster;
use dohle_integration_tests::harness::{replicas, unless_ok, wait_until};
use dohle_integration_tests::nodes::Program;
use dohle_integration_tests::waiting::PATIENCE;

use crate::clients::{COMPACTED, COPIER, Clients, PROGRAMS};
use crate::cluster::{self, BROKERS, Layout};
use crate::history::History;
use crate::outages::samples;
use crate::peer::Peer;
use crate::results::Round;
use crate::rounds::{Kind, Stage};
use crate::topic::Topic;

/// How long followers may take to copy the last records.
const REPLICATED_WITHIN: Duration = Duration::from_secs(10);
/// The same for a compacted topic. A replica that is being compacted is read again.
const COMPACTED_WITHIN: Duration = Duration::from_secs(30);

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
    clients: Clients,
    topic: Topic,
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
        let cluster = cluster::start(program, layout, settings)?;
        let clients = Clients::start(&cluster, settings)?;

        let bootstrap = cluster.nodes.bootstrap();
        let start_history = || History::start(&bootstrap, clients.measured.name);
        Ok(Self {
            history: settings.with_history.then(start_history).transpose()?,
            topic: Topic::new(&bootstrap, clients.measured.name)?,
            clients,
            cluster,
            layout,
            peer,
            in_sync_within: settings.in_sync_within,
            rounds: 0,
            elections: 1,
        })
    }

    /// Plays a round, in whose restarts the nodes get `program`. Returns it with whether the cluster can be used for
    /// another one.
    pub(crate) fn play(&mut self, kind: Kind, program: &Program) -> (Round, bool) {
        self.rounds += 1;

        // In every other round, the application is restored while the brokers are disturbed.
        let interrupted = if self.rounds.is_multiple_of(2) {
            self.interrupt_copier()
        } else {
            Ok(())
        };
        let elections_before = self.cluster.election_count();

        let mut stage = Stage {
            cluster: &mut self.cluster,
            topic: &self.topic,
            clients: &mut self.clients,
            in_sync_within: self.in_sync_within,
            incidents: Vec::new(),
            in_sync_after: Vec::new(),
            without_controller_ms: Vec::new(),
        };

        let begun = self.history.as_mut().map_or(Ok(()), History::begin);
        let played = interrupted
            .and(begun)
            .and_then(|()| stage.play(kind, program));
        let Stage {
            incidents,
            in_sync_after,
            without_controller_ms,
            ..
        } = stage;

        if kind.needs_controllers() || matches!(self.layout, Layout::Combined) {
            // A controller has failed, so these elections have a reason.
            self.elections += self.cluster.election_count() - elections_before;
        }

        let mut violations = Vec::new();

        match self.history.as_mut().map_or(Ok(None), History::check) {
            Ok(illegal) => violations.extend(illegal),
            Err(error) => violations.push(format!("{error:#}")),
        }

        if let Err(error) = played.and_then(|()| self.check()) {
            violations.push(format!("{error:#}"));
        }

        let mut passages = self.clients.load.journal.take_passages();
        passages.retain(|passage| passage.topic == self.clients.measured.name);

        let needless_elections = self.cluster.election_count().saturating_sub(self.elections);
        self.elections += needless_elections;

        let round = Round {
            peer: self.peer,
            kind,
            samples: samples(&passages, &incidents),
            in_sync_after,
            without_controller_ms,
            needless_elections,
            violations,
        };

        let goes_on = round.violations.is_empty() && self.clients.load.go_on().is_ok();
        (round, goes_on)
    }

    /// Stops the producers, and checks the records, the offsets and the replicas.
    fn check(&mut self) -> Result<()> {
        if !self.rounds.is_multiple_of(2) {
            self.interrupt_copier()?;
        }

        let measured = self.clients.measured;
        let load = &mut self.clients.load;
        load.rest()?;
        load.audit(&[measured, COMPACTED], PATIENCE)?;
        load.journal.lock().ledger.check_nothing_else(&measured)?;
        load.journal.lock().ledger.check_consecutive(&measured)?;
        load.check_commits(PATIENCE)?;

        if let Some(copies) = self.clients.copies {
            load.audit(&[copies], COPIED_WITHIN)?;
            load.journal.lock().ledger.check_nothing_else(&copies)?;
            self.wait_for_offsets_of_copier()?;
        }

        self.compare_replicas()?;
        self.clients.load.collect()
    }

    fn wait_for_offsets_of_copier(&self) -> Result<()> {
        let observer = self.cluster.observer()?;
        let topic = self.clients.measured.name;
        let count = i64::try_from(observer.records(topic)?.len())?;

        wait_until("the offsets of Kafka Streams", COPIED_WITHIN, || {
            let committed = observer.committed(COPIER, topic)?;
            let sum: i64 = committed.values().map(|(offset, _)| offset).sum();
            Ok((sum < count).then(|| format!("they cover {sum} of {count} records")))
        })
    }

    fn compare_replicas(&self) -> Result<()> {
        let folders = |topic: &str, partition: i32| {
            BROKERS.map(|id| self.cluster.disk(id).join(format!("{topic}-{partition}")))
        };

        let measured = self.clients.measured;
        for partition in 0..measured.partitions {
            wait_until("equal replicas", REPLICATED_WITHIN, || {
                Ok(unless_ok(replicas::compare(&folders(
                    measured.name,
                    partition,
                ))))
            })?;
        }

        wait_until("equal compacted replicas", COMPACTED_WITHIN, || {
            Ok(unless_ok(replicas::compare_compacted(&folders(
                COMPACTED.name,
                0,
            ))))
        })
    }

    fn interrupt_copier(&mut self) -> Result<()> {
        if self.clients.copies.is_none() {
            return Ok(());
        }

        self.clients.load.restart(COPIER)
    }

    /// Writes the logs of all nodes and clients into a folder.
    ///
    /// # Errors
    /// A file cannot be written.
    pub(crate) fn write_logs(&self, folder: &Path) -> Result<()> {
        fs::create_dir_all(folder).with_context(|| format!("create {}", folder.display()))?;

        for node in self.cluster.nodes.iter() {
            let file = folder.join(format!("node-{}.log", node.id));
            fs::write(file, node.whole_log().join("\n") + "\n")?;
        }

        for name in PROGRAMS.map(|program| format!("{program}.log")) {
            let log = self.cluster.nodes.folder().join(&name);
            if log.exists() {
                fs::copy(log, folder.join(name))?;
            }
        }

        Ok(())
    }
}
