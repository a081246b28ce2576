//! The faults of a soak, with their nodes and their lengths. Each one is healed before it returns, and the cluster must
//! survive each without the loss of a record.

use std::fmt;
use std::fs;
use std::time::Duration;

use anyhow::{Context, Result};
use clap::ValueEnum;
use dohle_integration_tests::harness::clocks::JUMP_MAX;
use dohle_integration_tests::harness::faults::Fault;
use dohle_integration_tests::machines::Fault::{Apart, Cut, Deaf, FullDisk, Mute};
use serde_json::json;

use crate::clients::RESTARTABLE;
use crate::cluster::{ELDER, MORTALS, NODES, certificates};
use crate::run::Run;
use crate::topics::TOPICS;

/// A kind of fault.
#[derive(Debug, Clone, Copy, PartialEq, Eq, ValueEnum)]
pub(crate) enum Kind {
    /// One or two nodes are killed with SIGKILL.
    Kill,
    /// A node is shut down, and stays away for longer than tombstones are kept.
    Absence,
    /// A node is stopped with SIGSTOP.
    Pause,
    /// A node cannot send, cannot receive, or can do neither. This needs root.
    Cut,
    /// A node reaches no other one, but clients reach it. This needs root.
    Split,
    /// Another program fills the disk of a node. This needs root.
    FullDisk,
    /// A node is killed, and starts with an empty disk.
    LostDisk,
    /// Segments get a flipped bit, are shortened or are removed, while their node is shut down.
    Damage,
    /// A node is killed, and starts from an earlier copy of its disk.
    OldDisk,
    /// The wall clock of a node jumps ahead or back, and later returns. This needs libfaketime.
    Clock,
    /// A partition of each topic, the internal ones included, moves to other nodes.
    Move,
    /// All certificates are renewed.
    Certificates,
    /// Three nodes are replaced one by one by the other build, or by the first one again. This needs --from.
    Upgrade,
    /// The store of the bucket is killed.
    Bucket,
    /// A client is killed.
    Client,
}

impl fmt::Display for Kind {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.to_possible_value().ok_or(fmt::Error)?.get_name())
    }
}

impl Run {
    /// Lets a fault happen, and heals it.
    pub(crate) fn disturb(&mut self, kind: Kind) -> Result<()> {
        let any = self.dice.pick(&NODES);
        let mortal = self.dice.pick(&MORTALS);

        // Some faults end before the session of a broker, and some after it.
        let seconds = self.dice.roll(2..=15);

        match kind {
            Kind::Kill => {
                let count = self.dice.pick(&[1, 1, 2]);
                let killed = &self.dice.shuffled(&MORTALS)[..count];
                self.suffer(killed, &Fault::Kill, seconds)
            }
            Kind::Absence => self.suffer(&[mortal], &Fault::Stop, 15 + seconds),
            Kind::Pause => self.suffer(&[any], &Fault::Pause, seconds),
            Kind::Cut => {
                let failure = self.dice.pick(&[Cut, Mute, Deaf]);
                self.suffer(&[any], &Fault::Machine(failure), seconds)
            }
            Kind::Split => self.suffer(&[any], &Fault::Machine(Apart), seconds),
            Kind::FullDisk => self.fill_disk(mortal, seconds),
            Kind::LostDisk => self.suffer(&[mortal], &Fault::LostDisk, 0),
            Kind::Damage => self.damage_segments(mortal),
            Kind::OldDisk => self.restore_old_disk(mortal, seconds),
            Kind::Clock => {
                let jump = i64::try_from(self.dice.roll(JUMP_MAX / 2..=JUMP_MAX))?;
                let sign = self.dice.pick(&[-1, 1]);
                self.suffer(&[any], &Fault::Clock(sign * jump), 3 + seconds)
            }
            Kind::Move => self.move_partitions(),
            Kind::Certificates => {
                self.announce("all nodes");
                certificates(&self.cluster).renew()?;
                NODES
                    .into_iter()
                    .try_for_each(|id| self.wait_for_log(id, &["use the renewed certificates"]))
            }
            Kind::Upgrade => self.upgrade(),
            Kind::Bucket => {
                self.announce(&format!("for {seconds} s"));
                self.store.kill()?;
                self.last(seconds)?;
                self.store.start()
            }
            Kind::Client => {
                let name = self.dice.pick(&RESTARTABLE);
                self.announce(name);
                self.load.restart(name)
            }
        }
    }

    /// Lets a fault last for `seconds`.
    pub(crate) fn last(&mut self, seconds: u64) -> Result<()> {
        self.watch_for(Duration::from_secs(seconds))
    }

    fn suffer(&mut self, ids: &[i32], fault: &Fault, seconds: u64) -> Result<()> {
        self.announce(&format!("{fault:?} of the nodes {ids:?} for {seconds} s"));
        self.cluster.inject(ids, fault)?;
        self.last(seconds)?;
        self.cluster.heal(ids, fault)
    }

    fn fill_disk(&mut self, id: i32, seconds: u64) -> Result<()> {
        self.announce(&format!("node {id} for {seconds} s"));

        // A controller without room for its metadata exits.
        self.may_exit = self.cluster.nodes[id].is_controller().then_some(id);
        self.cluster.inject(&[id], &Fault::Machine(FullDisk))?;
        self.wait_for_log(id, &["the disk is almost full", "No space left on device"])?;
        self.last(seconds)?;
        self.cluster.heal(&[id], &Fault::Machine(FullDisk))?;

        // The node may be on its way out, so it is watched until the cluster has recovered.
        self.wait_until("the node to recover or to start again", |run| {
            run.cluster.keep_running(id)?;
            Ok(run.sickness())
        })?;

        self.may_exit = None;
        Ok(())
    }

    fn move_partitions(&mut self) -> Result<()> {
        let of_load = TOPICS.iter().map(|topic| (topic.name, topic.partitions));
        let internal = [
            ("__consumer_offsets", 4),
            ("__transaction_state", 4),
            ("__share_group_state", 2),
        ];

        let mut moves = Vec::new();
        for (topic, partitions) in of_load.chain(internal) {
            let partition = self.dice.roll(0..=u64::try_from(partitions - 1)?);
            moves.push(json!({"topic": topic, "partition": partition, "replicas": self.dice.shuffled(&NODES)[..3]}));
        }

        self.announce(&format!("{} partitions", moves.len()));

        let file = self.cluster.nodes.folder().join("moves.json");
        fs::write(
            &file,
            json!({"version": 1, "partitions": moves}).to_string(),
        )?;

        let tool = format!(
            "kafka-reassign-partitions --reassignment-json-file {}",
            file.display()
        );
        self.cluster.tool(&format!("{tool} --execute"))?;

        self.wait_until("the moves", |run| {
            let state = run
                .cluster
                .tool(&format!("{tool} --verify --preserve-throttles"));
            let state = state.unwrap_or_else(|error| format!("{error:#}"));
            Ok((state.matches("is completed").count() < moves.len()).then_some(state))
        })
    }

    /// The elder keeps the build under test, so the cluster is a mixed one until the next upgrade.
    fn upgrade(&mut self) -> Result<()> {
        let next = self.other_build.take().context("there is no other build")?;
        self.other_build = Some(self.cluster.nodes[MORTALS[0]].program.clone());
        self.announce(&format!("all but node {ELDER} to {next:?}"));

        let fault = Fault::Upgrade(next);
        for id in self.dice.shuffled(&MORTALS) {
            self.cluster.inject(&[id], &fault)?;
            self.cluster.heal(&[id], &fault)?;
            self.wait_until_healthy()?;
        }

        Ok(())
    }
}
