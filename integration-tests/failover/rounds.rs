//! The kinds of rounds: what happens to the brokers.

use std::collections::BTreeSet;
use std::time::{Duration, Instant};

use anyhow::{Context, Result};
use clap::ValueEnum;
use dohle_integration_tests::interrupt::wait_for;
use dohle_integration_tests::machines::Fault;
use dohle_integration_tests::observer::Observer;
use rustix::process::Signal;
use serde::{Deserialize, Serialize};

use crate::cluster::{BROKERS, CONTROLLERS, Cluster};
use crate::journal::{Journal, Passage, Role};
use crate::moment::Moment;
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
    pub(crate) fn fault(self) -> Option<Fault> {
        match self {
            Self::Cut => Some(Fault::Cut),
            Self::Mute => Some(Fault::Mute),
            Self::Deaf => Some(Fault::Deaf),
            Self::FrozenDisk => Some(Fault::FrozenDisk),
            Self::FullDisk => Some(Fault::FullDisk),
            _ => None,
        }
    }
}

/// The cluster under load during a round.
pub(crate) struct Stage<'a> {
    pub(crate) cluster: &'a mut Cluster,
    pub(crate) topic: &'a Topic,
    pub(crate) journal: &'a Journal,
    /// The number of clients, producers and consumers together.
    pub(crate) clients: usize,
    /// The number of acknowledgements in a second of load.
    pub(crate) acknowledged_per_second: u32,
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
    /// Plays a round. At its end, all brokers are back, and all replicas are in sync.
    ///
    /// # Errors
    /// The clients or the replicas do not recover in time, or the program was told to end.
    pub(crate) fn play(&mut self, kind: Kind) -> Result<()> {
        self.wait_until_in_sync()?;
        self.wait_until_all_are_served()?;

        match kind {
            Kind::Kill => self.kill(),
            Kind::Pause => self.pause(),
            Kind::Restart | Kind::Upgrade | Kind::Downgrade => self.restart(),
            Kind::Returning => self.returning(),
            Kind::Together => self.together(),
            Kind::Controller => self.controller(),
            Kind::Majority => self.majority(),
            Kind::Cut => self.isolate(Fault::Cut),
            Kind::Mute => self.isolate(Fault::Mute),
            Kind::Deaf => self.isolate(Fault::Deaf),
            Kind::FrozenDisk => self.isolate(Fault::FrozenDisk),
            Kind::FullDisk => self.isolate(Fault::FullDisk),
        }?;

        self.wait_until_all_are_served()
    }

    fn kill(&mut self) -> Result<()> {
        let broker = self.strike(&BROKERS, Signal::KILL)?;
        self.cluster.wait_for_exit(broker)?;
        self.wait_until_served()?;
        self.start_again(broker)
    }

    fn together(&mut self) -> Result<()> {
        let controller = self.active_controller()?;
        let broker = self.strike(&BROKERS, Signal::KILL)?;
        self.replace_controller(controller)?;
        self.cluster.wait_for_exit(broker)?;
        self.wait_until_served()?;
        self.cluster.start_again(controller)?;

        self.start_again(broker)
    }

    fn controller(&mut self) -> Result<()> {
        let controller = self.active_controller()?;
        self.strike_all()?;
        self.replace_controller(controller)?;
        self.wait_until_served()?;
        self.cluster.start_again(controller)
    }

    fn majority(&mut self) -> Result<()> {
        let controller = self.active_controller()?;
        let other = CONTROLLERS
            .into_iter()
            .find(|id| *id != controller)
            .context("there is one controller")?;

        let (broker, _) = self.busiest(&BROKERS)?;
        let next = BROKERS
            .into_iter()
            .find(|id| *id != broker)
            .context("there is one broker")?;
        self.strike_all()?;

        let killed = [controller, other, broker, next];
        killed
            .iter()
            .try_for_each(|node| self.cluster.signal(*node, Signal::KILL))?;
        killed
            .iter()
            .try_for_each(|node| self.cluster.wait_for_exit(*node))?;

        killed
            .iter()
            .try_for_each(|node| self.cluster.start_again(*node))?;
        self.active_controller()?;
        self.measure_until_in_sync()?;

        self.wait_until_served()
    }

    /// Lets the machine of the active controller fail until another one has taken over.
    fn isolate(&mut self, fault: Fault) -> Result<()> {
        let controller = self.active_controller()?;
        self.strike_all()?;
        self.cluster.set_fault(controller, fault, true)?;

        let began = Instant::now();

        let replaced = if matches!(fault, Fault::FrozenDisk | Fault::FullDisk) {
            // A disk only fails when it is used.
            self.change_metadata()
        } else {
            wait_for("another active controller", SERVICE_WITHIN, || {
                Ok(self
                    .cluster
                    .active_controller()
                    .filter(|now| *now != controller)
                    .map(|_| ()))
            })
        };

        self.without_controller_ms
            .push(began.elapsed().as_secs_f64() * 1000.0);

        let served = replaced.and_then(|()| self.wait_until_served());
        self.cluster.set_fault(controller, fault, false)?;
        served?;

        let mut problem = None;
        let followed = wait_for("all controllers to follow", SERVICE_WITHIN, || {
            // A controller whose disk has failed ends, possibly only once the disk works again.
            if !self.cluster.is_running(controller) {
                self.cluster.wait_for_exit(controller)?;
                self.cluster.start_again(controller)?;
            }

            problem = self.cluster.check_health().err();
            Ok(problem.is_none().then_some(()))
        });

        followed.map_err(|error| {
            problem.map_or(error, |problem| {
                problem.context("all controllers do not follow")
            })
        })
    }

    /// Changes a setting, which the active controller has to store.
    fn change_metadata(&self) -> Result<()> {
        let observer = Observer::new(&self.cluster.bootstrap())?;
        let name = format!("round-{}", Moment::now().0);
        observer.create_topic(&name, 1, &[])?;
        observer.delete_topic(&name)
    }

    fn active_controller(&self) -> Result<i32> {
        wait_for("an active controller", SERVICE_WITHIN, || {
            Ok(self.cluster.active_controller())
        })
    }

    /// Kills the active controller, and measures how long there is none.
    fn replace_controller(&mut self, controller: i32) -> Result<()> {
        self.cluster.signal(controller, Signal::KILL)?;

        let began = Instant::now();
        wait_for("another active controller", SERVICE_WITHIN, || {
            Ok(self
                .cluster
                .active_controller()
                .filter(|now| *now != controller))
        })?;

        self.without_controller_ms
            .push(began.elapsed().as_secs_f64() * 1000.0);
        self.cluster.wait_for_exit(controller)
    }

    /// Notes an incident that may affect every partition.
    fn strike_all(&mut self) -> Result<()> {
        let partitions = self
            .partitions()?
            .iter()
            .map(|partition| partition.index)
            .collect();
        self.incidents.push(Incident {
            at: Moment::now(),
            partitions,
        });

        Ok(())
    }

    fn pause(&mut self) -> Result<()> {
        let broker = self.strike(&BROKERS, Signal::STOP)?;
        let replaced = wait_for("other leaders", SERVICE_WITHIN, || {
            let partitions = self.topic.partitions();
            let is_replaced =
                |partition: &Partition| partition.leader >= 0 && partition.leader != broker;
            Ok(partitions
                .filter(|partitions| partitions.iter().all(is_replaced))
                .map(|_| ()))
        });

        self.cluster.signal(broker, Signal::CONT)?;
        replaced?;
        self.measure_until_in_sync()?;
        self.wait_until_served()
    }

    fn restart(&mut self) -> Result<()> {
        let mut left = BROKERS.to_vec();
        while !left.is_empty() {
            let broker = self.strike(&left, Signal::TERM)?;
            left.retain(|other| *other != broker);
            self.cluster.wait_for_exit(broker)?;
            self.start_again(broker)?;
            self.wait_until_served()?;
        }

        Ok(())
    }

    fn returning(&mut self) -> Result<()> {
        let (broker, _) = self.busiest(&BROKERS)?;
        self.cluster.signal(broker, Signal::TERM)?;
        self.cluster.wait_for_exit(broker)?;

        let count = || {
            self.journal
                .lock()
                .passages
                .iter()
                .filter(|passage| passage.role == Role::Producer)
                .count()
        };

        let enough = count() + usize::try_from(AWAY_SECONDS * self.acknowledged_per_second)?;
        wait_for("records that the broker misses", SERVICE_WITHIN, || {
            Ok((count() >= enough).then_some(()))
        })?;
        self.strike_all()?;
        self.start_again(broker)?;

        self.wait_until_served()
    }

    /// Sends a signal to the one of `brokers` that leads the most partitions, and returns it.
    fn strike(&mut self, brokers: &[i32], signal: Signal) -> Result<i32> {
        let (broker, partitions) = self.busiest(brokers)?;
        self.incidents.push(Incident {
            at: Moment::now(),
            partitions,
        });
        self.cluster.signal(broker, signal)?;

        Ok(broker)
    }

    /// The one of `brokers` that leads the most partitions, and these partitions.
    fn busiest(&self, brokers: &[i32]) -> Result<(i32, BTreeSet<i32>)> {
        let partitions = self.partitions()?;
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

    fn partitions(&self) -> Result<Vec<Partition>> {
        wait_for("metadata", SERVICE_WITHIN, || Ok(self.topic.partitions()))
    }

    fn start_again(&mut self, broker: i32) -> Result<()> {
        self.cluster.start_again(broker)?;
        self.measure_until_in_sync()
    }

    fn measure_until_in_sync(&mut self) -> Result<()> {
        let took = self.wait_until_in_sync()?;
        self.in_sync_after.push(took.as_secs_f64());
        Ok(())
    }

    /// Waits until all replicas are in sync, and returns how long that took.
    fn wait_until_in_sync(&self) -> Result<Duration> {
        let started = Instant::now();
        let mut since = None;
        wait_for(
            "all replicas to be in sync",
            self.in_sync_within + STEADY,
            || {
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
                Ok((first.elapsed() >= STEADY).then(|| first - started))
            },
        )
    }

    /// Waits until every client is served again in the partitions that the last incident has affected.
    fn wait_until_served(&self) -> Result<()> {
        self.incidents
            .last()
            .map_or(Ok(()), |incident| self.wait_for_service(incident))
    }

    /// Waits until every client is served in every partition, with a record sent from now on.
    fn wait_until_all_are_served(&self) -> Result<()> {
        let partitions = self
            .partitions()?
            .iter()
            .map(|partition| partition.index)
            .collect();

        self.wait_for_service(&Incident {
            at: Moment::now(),
            partitions,
        })
    }

    fn wait_for_service(&self, incident: &Incident) -> Result<()> {
        let all = incident.partitions.len() * self.clients;
        let mut served = BTreeSet::new();
        let mut looked_at = 0;
        let outcome = wait_for("service for all clients", SERVICE_WITHIN, || {
            let reports = self.journal.lock();
            // Clients wait for the lock, so each passage is looked at only once.
            for Passage {
                library,
                role,
                record,
                ..
            } in &reports.passages[looked_at..]
            {
                if record.sent > incident.at && incident.partitions.contains(&record.partition) {
                    served.insert((*library, *role, record.partition));
                }
            }

            looked_at = reports.passages.len();
            Ok((served.len() == all).then_some(()))
        });

        outcome.with_context(|| {
            format!(
                "only {} of {all} pairs of client and partition are served",
                served.len()
            )
        })
    }
}
