//! Row 8: three brokers with three replicas of every record.
//!
//! On the floor server, two consumers read everything that is produced: this is the least that a leader does.

use std::net::SocketAddr;

use anyhow::{Context as _, Result};

use super::Case;
use super::context::Context;
use super::metrics::{P99, higher, lower, with_percentiles};
use super::spec::{Goal, Sample, Spec, Wanted};
use crate::frames::batches::Shape;
use crate::frames::requests::{self, FetchLimits};
use crate::load::drive::{Closed, Ending, Outcome, Plan, Scheduled};
use crate::load::exchange::{AtEnd, Consume, Exchange, Produce};
use crate::load::meter::Window;
use crate::server::Role;
use crate::server::cluster::Cluster;

const ALL_CPU: &str = "cluster_cpu_s_per_gb";
const LEADER_CPU: &str = "leader_cpu_s_per_gb";
const TOPIC: &str = "replicated";
const ACKS_ALL: i16 = -1;
const CONNECTIONS: usize = 4;
const IN_FLIGHT: usize = 5;
/// The brokers write each byte three times.
const COPIES: u64 = 3;
/// Kafka's limits for replica fetches.
const FOLLOWING: FetchLimits = FetchLimits {
    max_bytes: 1 << 20,
    max_wait_ms: 500,
};

/// Cost and latency of replicated writes.
pub(super) struct Replication;

impl Case for Replication {
    fn spec(&self) -> Spec {
        let metrics = vec![
            lower(ALL_CPU, "CPU of all brokers per GB", "s"),
            lower(LEADER_CPU, "CPU of the leader per GB", "s"),
            higher("gb_per_s", "throughput", "GB/s"),
            lower("p50_us", "p50 at 1000 requests/s", "us"),
            lower(P99, "p99 at 1000 requests/s", "us"),
            lower("p999_us", "p99.9 at 1000 requests/s", "us"),
        ];

        let goal = |metric: &'static str, wanted| Goal {
            metric: metric.into(),
            wanted,
        };

        Spec {
            goals: vec![
                goal(ALL_CPU, Wanted::TimesKafka(4.0)),
                goal(LEADER_CPU, Wanted::WithinFloor(1.4)),
                goal(P99, Wanted::TimesKafka(2.0)),
            ],
            seconds: 2.8,
            cluster: true,
            ..Spec::new(
                8,
                "produce-acks-all",
                "three brokers and replicas, acks=all: batches of 16 x 1 KiB on 4 connections x 5 in flight; then single \
                 records of 1 KiB at a fixed rate",
                metrics,
            )
        }
    }

    fn measure(&self, context: &Context<'_>) -> Result<Sample> {
        if context.launcher.role() == Role::Floor {
            return context.with_topic(TOPIC, 1, &[], |topic| {
                let address = context.running.address();
                let outcome = Load {
                    context,
                    address,
                    servers: vec![context.running.cpu()],
                    topic,
                }
                .produce(true)?;

                Ok(Sample::default().with(LEADER_CPU, outcome.cpu_seconds / gigabytes(&outcome)))
            });
        }

        with_load(context, |load| {
            let sample = load.cost()?;
            let outcome = load.on_schedule()?;
            let mut sample = with_percentiles(sample, &outcome.scheduled.latencies);
            sample.latencies = outcome.scheduled.latencies.curve();
            Ok(sample)
        })
    }
}

/// Calls `measure` with the load for a new topic that node 1 leads.
fn with_load(
    context: &Context<'_>,
    measure: impl FnOnce(&Load<'_>) -> Result<Sample>,
) -> Result<Sample> {
    let cluster = context.cluster()?;
    let topic = format!("{TOPIC}-{}", context.round);
    cluster.create_topic(&topic, &Cluster::SPREAD[..1])?;

    // The acknowledgement shows that the followers have begun to fetch.
    context.running.admin()?.produce(&requests::produce(
        &topic,
        [0],
        &Shape::plain(1, 100).build().bytes,
        ACKS_ALL,
    ))?;

    let sample = measure(&Load {
        context,
        address: cluster.address(1),
        servers: cluster.cpu(),
        topic: &topic,
    })?;

    context.running.admin()?.delete_topic(&topic)?;
    Ok(sample)
}

fn gigabytes(outcome: &Outcome) -> f64 {
    outcome.closed.moved.bytes as f64 / 1e9
}

/// Load on the leader of the topic's only partition.
struct Load<'a> {
    context: &'a Context<'a>,
    address: SocketAddr,
    /// The servers whose CPU time counts, starting with the leader.
    servers: Vec<crate::machine::process::CpuClock>,
    topic: &'a str,
}

impl Load<'_> {
    fn closed(&self, window: Window, are_followed: bool) -> Result<Outcome> {
        let batch = Shape::plain(16, 1024).build();
        let frame = requests::produce(self.topic, [0], &batch.bytes, ACKS_ALL);
        let mut producers: Vec<_> = (0..CONNECTIONS)
            .map(|_| Produce::new(vec![frame.clone()], &batch, 1))
            .collect();

        let followers = if are_followed { COPIES - 1 } else { 0 };
        let follower = |_| Consume::new(self.topic, 0, FOLLOWING, &batch, 0, AtEnd::Wait);
        let mut followers: Vec<_> = (0..followers).map(follower).collect();
        let producing = producers.iter_mut().map(|producer| Closed {
            exchange: producer as &mut dyn Exchange,
            in_flight: IN_FLIGHT,
            ending: Ending::Drained,
        });

        let following = followers.iter_mut().map(|follower| Closed {
            exchange: follower as &mut dyn Exchange,
            in_flight: 1,
            ending: Ending::Uncounted,
        });
        let closed = producing.chain(following).collect();
        self.plan(window, closed, None).run()
    }

    fn plan<'a>(
        &self,
        window: Window,
        closed: Vec<Closed<'a>>,
        scheduled: Option<Scheduled<'a>>,
    ) -> Plan<'a> {
        Plan {
            target: self.address.into(),
            cpu: self.servers.clone(),
            window,
            closed,
            scheduled,
        }
    }

    fn produce(&self, are_followed: bool) -> Result<Outcome> {
        let window = self.context.window(1.5);
        self.closed(
            Window {
                bytes_max: window.bytes_max / COPIES,
                ..window
            },
            are_followed,
        )
    }

    fn on_schedule(&self) -> Result<Outcome> {
        let single = Shape::plain(1, 1024).build();
        let frame = requests::produce(self.topic, [0], &single.bytes, ACKS_ALL);
        let mut producers: Vec<_> = (0..CONNECTIONS)
            .map(|_| Produce::new(vec![frame.clone()], &single, 1))
            .collect();
        let exchanges = producers
            .iter_mut()
            .map(|producer| producer as &mut dyn Exchange)
            .collect();
        let scheduled = Scheduled {
            per_second: 1000.0,
            exchanges,
        };

        self.plan(
            self.context.scheduled_window(1.5),
            Vec::new(),
            Some(scheduled),
        )
        .run()
    }

    /// Measures CPU time and throughput at full speed.
    fn cost(&self) -> Result<Sample> {
        self.context.prime()?;

        let outcome = self.produce(false)?;
        let per_gigabyte = |cpu_seconds: f64| cpu_seconds / gigabytes(&outcome);
        let leader = outcome
            .cpu_seconds_of_each
            .first()
            .context("the leader's CPU time")?;

        Ok(Sample::default()
            .with(ALL_CPU, per_gigabyte(outcome.cpu_seconds))
            .with(LEADER_CPU, per_gigabyte(*leader))
            .with("gb_per_s", gigabytes(&outcome) / outcome.seconds))
    }
}
