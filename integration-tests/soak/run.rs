//! A cluster under load, on which rounds are played until the time is over or something is violated.

use std::path::{Path, PathBuf};
use std::time::{Duration, Instant};

use anyhow::{Context, Result, bail, ensure};
use dohle_integration_tests::interrupt::wait_for;
use dohle_integration_tests::nodes::{Node, Nodes, Program};
use dohle_integration_tests::observer::Observer;
use dohle_integration_tests::process::said;

use crate::audit::{Audit, Behind, Marks};
use crate::clients::{Clients, Programs};
use crate::cluster::{Cluster, Equipment, NODES};
use crate::dice::Dice;
use crate::faults::Kind;
use crate::gauges::Gauges;
use crate::growth::judged_from;
use crate::page::{Page, Round};
use crate::writer::Writer;
use crate::{churn, logs, mirror, say, topics};

/// How long the cluster and its clients may take for each step of a recovery.
const RECOVERY_MAX: Duration = Duration::from_secs(90);
/// One and a half times `replica.lag.time.max.ms`, after which a leader has noticed a stuck follower.
const REPLICA_LAG_MAX: Duration = Duration::from_secs(15);
/// The time between two looks at a condition, most of which start a program or read topics.
const BETWEEN_LOOKS: Duration = Duration::from_secs(1);

/// The fields are dropped in this order: the clients end while the nodes are still there.
pub(crate) struct Run {
    pub(crate) clients: Clients,
    writer: Writer,
    mirror: Nodes,
    pub(crate) cluster: Cluster,
    pub(crate) audit: Audit,
    pub(crate) gauges: Gauges,
    pub(crate) dice: Dice,
    /// The build that the next upgrade installs.
    pub(crate) other_build: Option<Program>,
    /// The node whose exit the current fault explains.
    pub(crate) may_exit: Option<i32>,
    /// The folder for the logs.
    pub(crate) out: PathBuf,
    /// The fault of this round, and what it does.
    fault: Option<(Kind, String)>,
    /// What the nodes of the cluster have logged in this round, with their ids.
    logged: Vec<(i32, String)>,
    /// How far the last audit has got.
    audited: Marks,
}

impl Run {
    /// Starts the cluster, its mirror and the load.
    pub(crate) fn start(
        equipment: Equipment,
        programs: Programs,
        seed: u64,
        out: &Path,
    ) -> Result<Self> {
        let cluster = Cluster::start(&equipment)?;
        let observer = Observer::new(&cluster.nodes.bootstrap())?;
        wait_for("all brokers", RECOVERY_MAX, || {
            Ok((observer.brokers()? == NODES.len()).then_some(()))
        })?;
        observer.await_tiering()?;
        churn::fill_controller_buffers(&cluster)?;
        topics::create(&observer)?;

        let mirror = mirror::start(&cluster)?;
        let mut audit = Audit::new(cluster.nodes.bootstrap(), mirror.bootstrap());
        Ok(Self {
            clients: Clients::start(programs, &cluster, &mut audit)?,
            writer: Writer::start(&cluster)?,
            mirror,
            cluster,
            audit,
            gauges: Gauges::new(),
            dice: Dice::new(seed),
            other_build: equipment.other_build,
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
            let _ = (
                self.read_logs(),
                self.clients.collect(&mut self.audit, &self.out),
            );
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
        page.note(self.audit.summary(judged_from(end).is_some())?);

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
            self.clients.keep_copying(&mut self.audit, &self.out)?;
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
        self.wait_until("a healthy cluster", |run| Ok(run.sickness()))?;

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
        self.cluster
            .nodes
            .iter_mut()
            .chain(self.mirror.iter_mut())
            .for_each(Node::kill);

        let of_cluster = NODES.map(|id| (format!("node-{id}"), self.cluster.disk(id)));
        for (name, disk) in of_cluster
            .into_iter()
            .chain([("mirror".to_owned(), self.mirror[mirror::NODE].data())])
        {
            said(
                "cp",
                &[
                    "-a",
                    &disk.display().to_string(),
                    &self.out.join(name).display().to_string(),
                ],
            )?;
        }

        Ok(())
    }

    /// Waits until all is well, and audits the records.
    fn recover(&mut self) -> Result<()> {
        self.wait_until("a healthy cluster", |run| Ok(run.sickness()))?;

        let before = self.audit.acknowledged.clone();
        self.wait_until("the producers", |run| Ok(run.audit.unserved_since(&before)))?;

        let goals = self.audit.begin();
        self.wait_until(
            "all acknowledged records to be stored, copied and received",
            |run| {
                let behind = run.audit.pursue(&goals, &run.audited, &run.writer)?;
                if behind
                    .as_ref()
                    .is_some_and(|it| it.starts_with(topics::OF_KAFKA.name))
                {
                    run.clients.keep_copying(&mut run.audit, &run.out)?;
                }

                Ok(behind)
            },
        )?;

        self.audited = goals;
        self.gauges.take_stock(&self.cluster)?;
        self.watch()
    }

    /// What `dohle status` finds wrong with the cluster or with the mirror.
    pub(crate) fn sickness(&self) -> Behind {
        let status = self
            .cluster
            .tool("status")
            .and_then(|_| mirror::tool(&self.mirror, "status"));
        status.err().map(|error| format!("{error:#}"))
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

            logs::append(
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
        self.clients.collect(&mut self.audit, &self.out)?;

        for acknowledgement in self.writer.take()? {
            self.audit
                .acknowledge(acknowledgement.topic, acknowledgement.claim);
            self.gauges
                .latencies_ms
                .push(acknowledgement.took.as_secs_f64() * 1000.0);
        }

        self.gauges.sample(&self.cluster, &self.mirror)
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

        for (id, node) in of_cluster.chain(self.mirror.iter_mut().map(|node| (None, node))) {
            let name = id.map_or_else(|| "mirror".to_owned(), |id| format!("node-{id}"));

            // A node that was killed or shut down has no process.
            let has_exited = node.process().is_ok() && !node.is_running();
            let lines = node.take_log();
            logs::append(&self.out, &name, &lines)?;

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
