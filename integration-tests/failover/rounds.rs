//! The kinds of rounds: what happens to the brokers.

use std::collections::BTreeSet;
use std::time::{Duration, Instant};

use anyhow::{Context, Result};
use clap::ValueEnum;
use dohle_integration_tests::harness::cluster::Cluster;
use dohle_integration_tests::harness::faults::Fault;
use dohle_integration_tests::harness::journal::Role;
use dohle_integration_tests::harness::record::Moment;
use dohle_integration_tests::harness::wait_until;
use dohle_integration_tests::interrupt::wait_for;
use dohle_integration_tests::machines;
use dohle_integration_tests::nodes::Program;
use serde::{Deserialize, Serialize};

use crate::clients::Clients;
use crate::cluster::{BROKERS, CONTROLLERS};
use crate::outages::Incident;
use crate::topic::{Partition, Topic};

/// Longer than the timeouts of any client or session.
const SERVICE_WITHIN: Duration = Duration::from_secs(180);

/// How long a broker is away in a round of the kind `returning`, in seconds of load.
const AWAY_SECONDS: u32 = 10;

/// How long all answers have to agree that the replicas are in sync. A broker that was paused answers with what it knew
/// before.
const STEADY: Duration = Duration::from_millis(500);

/// A kind of round.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, ValueEnum, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub(crate) enum Kind {
    /// A broker that leads partitions is killed with SIGKILL, and started again once the others serve its partitions.
    Kill,
    /// A broker that leads partitions is stopped with SIGSTOP, and continues once others lead its partitions.
    Pause,
    /// Each broker in turn is shut down with SIGTERM and started again.
    Restart,
    /// Each node in turn is shut down with SIGTERM, and another build is started in its place. This and the next kind
    /// are only for the command `upgrade`.
    #[value(skip)]
    Upgrade,
    /// The same, back to the earlier build.
    #[value(skip)]
    Downgrade,
    /// A broker that was shut down for ten seconds starts again and catches up.
    Returning,
    /// The active controller and a broker that leads partitions are killed at once. Only with Dohle.
    Together,
    /// The active controller is killed, and started again once another one has taken over. Only with Dohle.
    Controller,
    /// Two of the three controllers and two of the three brokers are killed at once, and started again. Only with
    /// Dohle.
    Majority,
    /// The active controller is cut off. This and the following kinds are only for Dohle, and need root.
    Cut,
    /// Nothing that the active controller sends arrives.
    Mute,
    /// Nothing arrives that is sent to the active controller.
    Deaf,
    /// The disk of the active controller finishes no write.
    FrozenDisk,
    /// The disk of the active controller is full.
    FullDisk,
}

impl Kind {
    /// The name in reports and options.
    pub(crate) fn name(self) -> &'static str {
        match self {
            Self::Kill => "kill",
            Self::Pause => "pause",
            Self::Restart => "restart",
            Self::Upgrade => "upgrade",
            Self::Downgrade => "downgrade",
            Self::Returning => "returning",
            Self::Together => "together",
            Self::Controller => "controller",
            Self::Majority => "majority",
            Self::Cut => "cut",
            Self::Mute => "mute",
            Self::Deaf => "deaf",
            Self::FrozenDisk => "frozen-disk",
            Self::FullDisk => "full-disk",
        }
    }

    /// Whether the round needs several controllers, which only Dohle has here.
    pub(crate) fn needs_controllers(self) -> bool {
        matches!(self, Self::Together | Self::Controller | Self::Majority) || self.fault().is_some()
    }

    /// The failure of the active controller's machine, if there is one in this round.
    pub(crate) fn fault(self) -> Option<machines::Fault> {
        match self {
            Self::Cut => Some(machines::Fault::Cut),
            Self::Mute => Some(machines::Fault::Mute),
            Self::Deaf => Some(machines::Fault::Deaf),
            Self::FrozenDisk => Some(machines::Fault::FrozenDisk),
            Self::FullDisk => Some(machines::Fault::FullDisk),
            _ => None,
        }
    }
}

/// The cluster under load during a round.
pub(crate) struct Stage<'a> {
    pub(crate) cluster: &'a mut Cluster,
    pub(crate) topic: &'a Topic,
    pub(crate) clients: &'a mut Clients,
    /// How long the replicas may take until all are in sync again.
    pub(crate) in_sync_within: Duration,
    /// The incidents so far, in order.
    pub(crate) incidents: Vec<Incident>,
    /// How long it took until all replicas were in sync again, in seconds, for each return of a broker.
    pub(crate) in_sync_after: Vec<f64>,
    /// How long there was no active controller, in milliseconds.
    pub(crate) without_controller_ms: Vec<f64>,
}

impl Stage<'_> {
    /// Plays a round, in whose restarts the nodes get `program`. At its end, all brokers are back, and all replicas are
    /// in sync.
    ///
    /// # Errors
    /// The clients or the replicas do not recover in time, or the program was told to end.
    pub(crate) fn play(&mut self, kind: Kind, program: &Program) -> Result<()> {
        self.wait_until_in_sync(Instant::now())?;
        self.wait_until_backlogs_are_read()?;

        match kind {
            Kind::Kill => self.kill(),
            Kind::Pause => self.pause(),
            Kind::Restart | Kind::Upgrade | Kind::Downgrade => self.restart(program),
            Kind::Returning => self.returning(),
            Kind::Together => self.together(),
            Kind::Controller => self.controller(),
            Kind::Majority => self.majority(),
            Kind::Cut | Kind::Mute | Kind::Deaf | Kind::FrozenDisk | Kind::FullDisk => {
                self.isolate(kind.fault().context("this kind needs no machine")?)
            }
        }?;

        self.wait_until_all_are_served()
    }

    fn kill(&mut self) -> Result<()> {
        let broker = self.strike(&BROKERS, &Fault::Kill)?;
        self.wait_until_served()?;
        self.heal(&[broker], &Fault::Kill)
    }

    fn together(&mut self) -> Result<()> {
        let controller = self.active_controller()?;
        let killed = [controller, self.note_incident(&BROKERS)?];
        self.replace_controller(&killed, &Fault::Kill)?;
        self.wait_until_served()?;
        self.heal(&killed, &Fault::Kill)
    }

    fn controller(&mut self) -> Result<()> {
        let controller = self.active_controller()?;
        self.note_incident_of_all();
        self.replace_controller(&[controller], &Fault::Kill)?;
        self.wait_until_served()?;
        self.cluster.heal(&[controller], &Fault::Kill)
    }

    fn majority(&mut self) -> Result<()> {
        let controller = self.active_controller()?;
        let other = CONTROLLERS.into_iter().find(|id| *id != controller);
        let other = other.context("there is one controller")?;

        let (broker, _) = self.busiest(&BROKERS)?;
        let next = BROKERS.into_iter().find(|id| *id != broker);
        let next = next.context("there is one broker")?;

        let killed = [controller, other, broker, next];
        self.note_incident_of_all();
        self.cluster.inject(&killed, &Fault::Kill)?;
        self.heal(&killed, &Fault::Kill)?;
        self.active_controller()?;
        self.wait_until_served()
    }

    /// Lets the machine of the active controller fail until another one has taken over.
    fn isolate(&mut self, failure: machines::Fault) -> Result<()> {
        let fault = Fault::Machine(failure);
        let controller = self.active_controller()?;
        self.note_incident_of_all();
        self.replace_controller(&[controller], &fault)?;
        self.wait_until_served()?;
        self.cluster.heal(&[controller], &fault)?;

        wait_until("all controllers to follow", SERVICE_WITHIN, || {
            self.cluster.keep_running(controller)?;
            Ok(self.cluster.sickness())
        })
    }

    /// Lets nodes fail, among them the active controller, and measures how long there is none.
    fn replace_controller(&mut self, nodes: &[i32], fault: &Fault) -> Result<()> {
        use machines::Fault::{FrozenDisk, FullDisk};

        let began = Instant::now();
        self.cluster.inject(nodes, fault)?;

        if matches!(fault, Fault::Machine(FrozenDisk | FullDisk)) {
            // A disk only fails when it is used.
            self.change_metadata()?;
        } else {
            wait_for("another active controller", SERVICE_WITHIN, || {
                let active = self.cluster.active_controller();
                Ok(active.filter(|now| !nodes.contains(now)))
            })?;
        }

        let took_ms = began.elapsed().as_secs_f64() * 1000.0;
        self.without_controller_ms.push(took_ms);
        Ok(())
    }

    /// Creates and deletes a topic, which the active controller has to store.
    fn change_metadata(&self) -> Result<()> {
        let observer = self.cluster.observer()?;
        let name = format!("round-{}", Moment::now().0);
        observer.create_topic(&name, 1, &[])?;
        observer.delete_topic(&name)
    }

    fn active_controller(&self) -> Result<i32> {
        wait_for("an active controller", SERVICE_WITHIN, || {
            Ok(self.cluster.active_controller())
        })
    }

    fn pause(&mut self) -> Result<()> {
        let broker = self.strike(&BROKERS, &Fault::Pause)?;
        let is_replaced =
            |partition: &Partition| partition.leader >= 0 && partition.leader != broker;
        wait_for("other leaders", SERVICE_WITHIN, || {
            let partitions = self.topic.partitions();
            Ok(partitions.filter(|partitions| partitions.iter().all(is_replaced)))
        })?;

        self.heal(&[broker], &Fault::Pause)?;
        self.wait_until_served()
    }

    fn restart(&mut self, program: &Program) -> Result<()> {
        let fault = Fault::Upgrade(program.clone());
        let mut left = BROKERS.to_vec();
        while !left.is_empty() {
            let broker = self.strike(&left, &fault)?;
            left.retain(|other| *other != broker);
            self.heal(&[broker], &fault)?;
            self.wait_until_served()?;
        }

        Ok(())
    }

    fn returning(&mut self) -> Result<()> {
        let (broker, _) = self.busiest(&BROKERS)?;
        self.cluster.inject(&[broker], &Fault::Stop)?;

        let stopped = Moment::now();
        let topic = self.clients.measured.name;
        let enough = usize::try_from(AWAY_SECONDS * self.clients.records_per_second)?;
        let load = &mut self.clients.load;
        load.wait_until(
            "records that the broker misses",
            SERVICE_WITHIN,
            |reports| {
                let count = reports
                    .passages
                    .iter()
                    .filter(|passage| passage.topic == topic && passage.role == Role::Producer)
                    .filter(|passage| passage.at > stopped)
                    .count();
                (count < enough).then(|| format!("there are {count} of {enough}"))
            },
        )?;

        self.note_incident_of_all();
        self.heal(&[broker], &Fault::Stop)?;
        self.wait_until_served()
    }

    /// Lets a fault happen to the one of `brokers` that leads the most partitions, and returns it.
    fn strike(&mut self, brokers: &[i32], fault: &Fault) -> Result<i32> {
        let broker = self.note_incident(brokers)?;
        self.cluster.inject(&[broker], fault)?;
        Ok(broker)
    }

    /// Notes an incident of the one of `brokers` that leads the most partitions, and returns it.
    fn note_incident(&mut self, brokers: &[i32]) -> Result<i32> {
        let (broker, partitions) = self.busiest(brokers)?;
        self.incidents.push(Incident {
            at: Moment::now(),
            partitions,
        });

        Ok(broker)
    }

    /// Notes an incident that may affect every partition.
    fn note_incident_of_all(&mut self) {
        self.incidents.push(self.incident_of_all());
    }

    fn incident_of_all(&self) -> Incident {
        Incident {
            at: Moment::now(),
            partitions: (0..self.clients.measured.partitions).collect(),
        }
    }

    /// The one of `brokers` that leads the most partitions, and these partitions.
    fn busiest(&self, brokers: &[i32]) -> Result<(i32, BTreeSet<i32>)> {
        let partitions = wait_for("metadata", SERVICE_WITHIN, || Ok(self.topic.partitions()))?;
        let led = |broker: i32| {
            let led = partitions
                .iter()
                .filter(|partition| partition.leader == broker);
            led.map(|partition| partition.index)
                .collect::<BTreeSet<_>>()
        };

        let candidates = brokers.iter().map(|broker| (*broker, led(*broker)));
        candidates
            .max_by_key(|(_, partitions)| partitions.len())
            .context("no broker is left")
    }

    /// Ends a fault, and measures how long it takes until all replicas are in sync.
    fn heal(&mut self, nodes: &[i32], fault: &Fault) -> Result<()> {
        let began = Instant::now();
        self.cluster.heal(nodes, fault)?;

        let took = self.wait_until_in_sync(began)?;
        self.in_sync_after.push(took.as_secs_f64());
        Ok(())
    }

    /// Waits until all replicas are in sync, and returns how long that took since `began`.
    fn wait_until_in_sync(&self, began: Instant) -> Result<Duration> {
        let limit = self.in_sync_within.saturating_sub(began.elapsed()) + STEADY;
        let mut since = None;
        wait_for("all replicas to be in sync", limit, || {
            let Some(partitions) = self.topic.partitions() else {
                return Ok(None);
            };

            if partitions
                .iter()
                .any(|partition| partition.in_sync < partition.replicas || partition.leader < 0)
            {
                since = None;
                return Ok(None);
            }

            let first = *since.get_or_insert_with(Instant::now);
            Ok((first.elapsed() >= STEADY).then(|| first - began))
        })
    }

    /// Waits until every client is served again in the partitions that the last incident has affected.
    fn wait_until_served(&mut self) -> Result<()> {
        let incident = self.incidents.last().context("nothing has happened")?;
        self.wait_for_service(&incident.clone())
    }

    /// Waits until every client is served in every partition, with a record sent from now on.
    fn wait_until_all_are_served(&mut self) -> Result<()> {
        self.wait_for_service(&self.incident_of_all())
    }

    /// A client that has just started is first served from its backlog, whose age would count as a pause. The first
    /// wait ends when all have begun to read, and the second when all have read what was sent until then.
    fn wait_until_backlogs_are_read(&mut self) -> Result<()> {
        self.wait_until_all_are_served()?;
        self.wait_until_all_are_served()
    }

    fn wait_for_service(&mut self, incident: &Incident) -> Result<()> {
        let topic = self.clients.measured.name;
        let all = incident.partitions.len() * self.clients.count;
        let mut served = BTreeSet::new();
        let mut looked_at = 0;

        let load = &mut self.clients.load;
        load.wait_until("service for all clients", SERVICE_WITHIN, |reports| {
            // Clients wait for the lock, so each passage is looked at only once.
            for passage in &reports.passages[looked_at..] {
                if passage.topic == topic
                    && passage.sent > incident.at
                    && incident.partitions.contains(&passage.partition)
                {
                    served.insert((passage.client.clone(), passage.partition));
                }
            }

            looked_at = reports.passages.len();
            let count = served.len();
            (count < all)
                .then(|| format!("only {count} of {all} pairs of client and partition are served"))
        })
    }
}
