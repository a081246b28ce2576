//! A cluster under load, on which rounds are played until the time is over or something is violated.

use std::path::{Path, PathBuf};
use std::time::{Duration, Instant};

use anyhow::{Context, Result, bail, ensure};
use dohle_integration_tests::harness::Behind;
use dohle_integration_tests::harness::audit::Audit;
use dohle_integration_tests::harness::cluster::{Cluster, copy_folder};
use dohle_integration_tests::harness::history::History;
use dohle_integration_tests::harness::journal::Role;
use dohle_integration_tests::harness::ledger::Marks;
use dohle_integration_tests::harness::load::Load;
use dohle_integration_tests::harness::logs::append;
use dohle_integration_tests::harness::record::Claim;
use dohle_integration_tests::interrupt::wait_for;
use dohle_integration_tests::nodes::{Node, Program};
use dohle_integration_tests::observer::Observer;
use dohle_integration_tests::store::Store;

use crate::clients::{self, Programs, keep_copying};
use crate::cluster::{self, Means, NODES};
use crate::dice::Dice;
use crate::faults::Kind;
use crate::gauges::Gauges;
use crate::growth::judged_from;
use crate::page::{Page, Round};
use crate::topics::{OF_FRANZ_GO, OF_KAFKA, TOPICS};
use crate::{churn, logs, mirror, say, topics};

/// How long the cluster and its clients may take for each step of a recovery.
const RECOVERY_MAX: Duration = Duration::from_secs(90);
/// One and a half times `replica.lag.time.max.ms`, after which a leader has noticed a stuck follower.
const REPLICA_LAG_MAX: Duration = Duration::from_secs(15);
/// The time between two looks at a condition, most of which start a program or read topics.
const BETWEEN_LOOKS: Duration = Duration::from_secs(1);

/// The fields are dropped in this order: the clients end while the nodes are still there.
pub(crate) struct Run {
    pub(crate) load: Load,
    mirror: Cluster,
    pub(crate) cluster: Cluster,
    pub(crate) store: Box<dyn Store>,
    pub(crate) gauges: Gauges,
    pub(crate) dice: Dice,
    /// The build that the next upgrade installs.
    pub(crate) other_build: Option<Program>,
    /// The node whose exit the current fault explains.
    pub(crate) may_exit: Option<i32>,
    /// The folder for the logs.
    out: PathBuf,
    /// The fault of this round, and what it does.
    fault: Option<(Kind, String)>,
    /// What the nodes of the cluster have logged in this round, with their ids.
    logged: Vec<(i32, String)>,
    /// The goals of the last audit.
    audited: Marks,
}

impl Run {
    /// Starts the cluster, its mirror and the load.
    pub(crate) fn start(means: Means, programs: Programs, seed: u64, out: &Path) -> Result<Self> {
        let (cluster, store) = cluster::start(&means)?;
        let observer = cluster.observer()?;
        observer.await_tiering()?;
        churn::fill_controller_buffers(&cluster)?;
        TOPICS
            .iter()
            .try_for_each(|topic| topic.create(&observer))?;

        let mirror = mirror::start(&cluster)?;
        let mut load = clients::start(programs, &cluster, out)?;
        load.mirror = Some(mirror.nodes.bootstrap());

        Ok(Self {
            load,
            mirror,
            cluster,
            store,
            gauges: Gauges::new(),
            dice: Dice::new(seed),
            other_build: means.other_build,
            may_exit: None,
            out: out.to_owned(),
            // The store has just started, as after this fault, and may answer the first writes with an error.
            fault: Some((Kind::Bucket, String::new())),
            logged: Vec::new(),
            audited: Marks::new(),
        })
    }

    /// Plays rounds for this long. Each kind of fault comes once before any comes again.
    ///
    /// # Errors
    /// The first violation, or the program was told to end.
    pub(crate) fn play(&mut self, kinds: &[Kind], length: Duration, page: &mut Page) -> Result<()> {
        let played = self.play_rounds(kinds, length, page);
        if played.is_err() {
            // The files should have the last lines. Whatever else this finds is not the first violation.
            let _ = (self.read_logs(), self.load.collect());
            page.note(match self.keep_disks() {
                Ok(()) => "the disks of all nodes are beside the logs".to_owned(),
                Err(error) => format!("the disks could not be kept: {error:#}"),
            });
        }

        played?;

        let unplayed = kinds
            .iter()
            .filter(|kind| page.rounds.iter().all(|round| round.kind != **kind));
        let unplayed: Vec<String> = unplayed.map(Kind::to_string).collect();
        if !unplayed.is_empty() {
            page.note(format!(
                "the time was too short for these faults: {}",
                unplayed.join(", ")
            ));
        }

        let end = self.gauges.seconds();
        page.note(self.summary(judged_from(end).is_some())?);

        let Some(from) = judged_from(end) else {
            page.note("growth is not judged, because the run is too short".to_owned());
            return Ok(());
        };

        page.note(format!("growth is judged from {from:.0} s to {end:.0} s"));

        let growing = self.gauges.series.iter().filter_map(|series| {
            Some(format!(
                "{} of {} keeps growing: {:.1?}",
                series.measure,
                series.subject,
                series.growth(from, end)?
            ))
        });

        let growing: Vec<String> = growing.collect();
        ensure!(growing.is_empty(), "{}", growing.join("\n"));

        Ok(())
    }

    fn play_rounds(&mut self, kinds: &[Kind], length: Duration, page: &mut Page) -> Result<()> {
        self.recover().context("before the first fault")?;

        let mut left = Vec::new();
        while self.gauges.seconds() < length.as_secs_f64() {
            if left.is_empty() {
                left = self.dice.shuffled(kinds);
            }

            let kind = left.pop().context("there are no faults")?;
            self.fault = None;
            keep_copying(&mut self.load)?;
            churn::play(&self.cluster.nodes.bootstrap(), page.rounds.len())
                .context("short-lived topics and ids")?;
            self.watch()?;
            self.logged.clear();
            self.fault = Some((kind, String::new()));

            let began = self.gauges.seconds();
            let disturbed = self.disturb(kind);
            let healed = self.gauges.seconds();
            let outcome = disturbed.and_then(|()| self.recover());
            let details = self
                .fault
                .take()
                .map(|(_, details)| details)
                .unwrap_or_default();

            // The previous audit may have read a topic at its very beginning, and then waited for another one.
            let unread =
                self.gauges.seconds() - page.rounds.last().map_or(0.0, |previous| previous.healed);

            page.rounds.push(Round {
                kind,
                details,
                began,
                healed,
                audited: self.gauges.seconds(),
            });

            let seconds = self.gauges.seconds() - began;
            let is_slow = unread > topics::KEPT.as_secs_f64();
            let doubt = if is_slow {
                ", in which records may have expired unread"
            } else {
                ""
            };
            outcome.with_context(|| {
                format!(
                    "round {}, {kind}, of {seconds:.0} s{doubt}",
                    page.rounds.len()
                )
            })?;

            page.write(&self.gauges.series)?;
        }

        // A replica that has stopped fetching leaves the ISR only after a while, perhaps after the check of its round.
        self.watch_for(REPLICA_LAG_MAX)?;
        self.wait_until_healthy()?;

        if judged_from(self.gauges.seconds()).is_some() {
            self.wait_until("retention", |run| topics::overdue(&run.cluster))?;
        }

        // This adds what the audit leaves out: the bytes of the batches, the changelog, and the offsets of the groups.
        self.wait_until("the verification of the mirror", |run| {
            Ok(mirror::difference(&run.mirror, &run.cluster))
        })
    }

    /// Kills all nodes, and copies their disks. A seed does not repeat a violation, so they are the only evidence.
    fn keep_disks(&mut self) -> Result<()> {
        let nodes = self.cluster.nodes.iter_mut();
        nodes
            .chain(self.mirror.nodes.iter_mut())
            .for_each(Node::kill);

        for id in NODES {
            copy_folder(&self.cluster.disk(id), &self.out.join(format!("node-{id}")))?;
        }

        copy_folder(&self.mirror.disk(mirror::NODE), &self.out.join("mirror"))
    }

    /// Waits until all is well, and audits the records.
    fn recover(&mut self) -> Result<()> {
        self.wait_until_healthy()?;

        let before = self.load.journal.lock().ledger.acknowledged();
        self.wait_until("the producers", |run| {
            Ok(run
                .load
                .journal
                .lock()
                .ledger
                .unserved_since(&TOPICS, &before))
        })?;

        // Kafka's copier works off the previous round during each fault, so it only has to reach the earlier goals.
        let goals = self.load.journal.lock().ledger.acknowledged();
        let earlier = std::mem::replace(&mut self.audited, goals.clone());
        let mut of_copier = Audit::new(&[OF_KAFKA], earlier);

        let mut others = TOPICS.to_vec();
        others.retain(|topic| topic.name != OF_KAFKA.name);
        let mut of_others = Audit::new(&others, goals);

        self.wait_until(
            "all acknowledged records to be stored, copied and received",
            |run| {
                let behind = of_others.pursue(&run.load)?;
                let uncopied = of_copier.pursue(&run.load)?;
                if uncopied.is_some() {
                    keep_copying(&mut run.load)?;
                }

                Ok(behind.or(uncopied))
            },
        )?;

        self.gauges.take_stock(&self.cluster, &*self.store)?;
        self.watch()
    }

    /// Says how much was checked. If the run `is_long`, it fails unless each kind of housekeeping has had an effect,
    /// because the checks would have had nothing to find.
    fn summary(&self, is_long: bool) -> Result<String> {
        // The copier sends the records of an aborted transaction again.
        let observer = Observer::of_uncommitted(&self.cluster.nodes.bootstrap())?;
        let copies = observer.read(OF_FRANZ_GO.name, |message| Claim::of(message))?;
        let is_repeated = |pair: &&[Claim]| pair[0].number >= pair[1].number;
        let aborts = copies.windows(2).filter(is_repeated).count();

        let ledger = &self.load.journal.lock().ledger;
        let records: usize = ledger
            .histories()
            .map(|history| history.records().len())
            .sum();
        let expired: usize = ledger.histories().map(History::expired_count).sum();
        let compacted = ledger.compacted_count();
        let summary = format!(
            "checked {records} records and {} groups; {expired} records have expired, {compacted} were compacted away, \
             and {} still has {aborts} aborted transactions",
            ledger.group_count(),
            OF_FRANZ_GO.name
        );

        let all_expire = ledger
            .histories()
            .all(|history| history.expired_count() > 0);
        ensure!(
            !is_long || all_expire && compacted > 0 && aborts > 0,
            "housekeeping is missing: {summary}"
        );

        Ok(summary)
    }

    /// What `dohle status` finds wrong with the cluster or with the mirror.
    pub(crate) fn sickness(&self) -> Behind {
        self.cluster.sickness().or_else(|| self.mirror.sickness())
    }

    /// Waits until `dohle status` finds nothing wrong.
    pub(crate) fn wait_until_healthy(&mut self) -> Result<()> {
        self.wait_until("a healthy cluster", |run| Ok(run.sickness()))
    }

    /// Says what the fault of this round does.
    pub(crate) fn announce(&mut self, details: &str) {
        if let Some((kind, known)) = &mut self.fault {
            say(&format!(
                "{:5.0} s  {kind}: {details}",
                self.gauges.seconds()
            ));
            details.clone_into(known);
        }
    }

    /// Waits until a node has logged one of these texts in this round.
    pub(crate) fn wait_for_log(&mut self, id: i32, texts: &[&str]) -> Result<()> {
        self.wait_until("a line in a log", |run| {
            let is_there = run
                .logged
                .iter()
                .any(|(node, line)| *node == id && texts.iter().any(|it| line.contains(it)));
            Ok((!is_there).then(|| format!("node {id} has logged none of {texts:?}")))
        })
    }

    /// Watches the run until `behind` finds nothing to wait for.
    ///
    /// # Errors
    /// Something is violated, or that takes too long.
    pub(crate) fn wait_until(
        &mut self,
        what: &str,
        mut behind: impl FnMut(&mut Self) -> Result<Behind>,
    ) -> Result<()> {
        let began = Instant::now();
        self.watch()?;

        while let Some(lag) = behind(self)? {
            ensure!(
                began.elapsed() < RECOVERY_MAX,
                "waited {} s for {what}: {lag}",
                began.elapsed().as_secs()
            );

            append(
                &self.out,
                "waiting",
                &[format!("{:.0} s: {lag}", self.gauges.seconds())],
            )?;
            self.watch_for(BETWEEN_LOOKS)?;
        }

        Ok(())
    }

    /// Watches the run for this long.
    pub(crate) fn watch_for(&mut self, time: Duration) -> Result<()> {
        let end = Instant::now() + time;
        wait_for("the end of a pause", time + RECOVERY_MAX, || {
            self.watch()?;
            Ok((Instant::now() >= end).then_some(()))
        })
    }

    /// Takes in what nodes and clients have said since the last call.
    fn watch(&mut self) -> Result<()> {
        self.read_logs()?;
        self.load.collect()?;

        for passage in self.load.journal.take_passages() {
            if passage.role == Role::Producer {
                let latency_ms = passage.latency().as_secs_f64() * 1000.0;
                self.gauges.latencies_ms.push(latency_ms);
            }
        }

        self.gauges.sample(&self.cluster, &self.mirror.nodes)
    }

    /// Fails if a node has logged an error or has exited, unless the fault explains that.
    fn read_logs(&mut self) -> Result<()> {
        let fault = self.fault.as_ref().map(|(kind, _)| *kind);
        let mut problems = Vec::new();
        let of_cluster = self
            .cluster
            .nodes
            .iter_mut()
            .map(|node| (Some(node.id), node));

        for (id, node) in of_cluster.chain(self.mirror.nodes.iter_mut().map(|node| (None, node))) {
            let name = id.map_or_else(|| "mirror".to_owned(), |id| format!("node-{id}"));

            // A node that was killed or shut down has no process.
            let has_exited = node.process().is_ok() && !node.is_running();
            let lines = node.take_log();
            append(&self.out, &name, &lines)?;

            let errors = lines
                .iter()
                .filter(|line| logs::is_unexplained(line, fault));
            problems.extend(
                errors.map(|line| format!("{name} has logged an unexplained error: {line}")),
            );

            if has_exited && (id.is_none() || id != self.may_exit) {
                // Only the status tells a crash without last words from a signal of another program.
                problems.push(format!(
                    "{name} has exited with {}",
                    node.wait_for_exit()?.0
                ));
            }

            self.logged
                .extend(lines.into_iter().filter_map(|line| Some((id?, line))));
        }

        if let Some(problem) = problems.first() {
            bail!("{problem}");
        }

        Ok(())
    }
}
