//! Rows 24 and 25: a large group with the consumer protocol (KIP-848), while it grows and while it is stable.

use std::cell::RefCell;
use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::time::{Duration, Instant};

use anyhow::{Context as _, Result, ensure};

use super::Case;
use super::context::Context;
use super::metrics::lower;
use super::spec::{Goal, LONG_ROUNDS, Sample, Spec, Wanted};
use crate::frames::responses::check_throttle_then_error;
use crate::load::consumer_group::{ConsumerGroup, INTERVAL};
use crate::load::exchange::{Exchange, Repeat};
use crate::server::Role;

const TOPIC: &str = "consumed";
const MEMBERS: u64 = 1000;
const NEWCOMERS: u64 = 100;
const PARTITIONS_OF_EACH: u64 = 10;
/// The number of members that send heartbeats without a pause.
const BUSY_MEMBERS: usize = 50;
const HOLDING: &str = "group.consumer.heartbeat.hold.enable=true";

const MOVED: &str = "moved_s";
const GAP_MAX: &str = "gap_max_ms";
const GAP_MEAN: &str = "gap_mean_ms";
const MOVES: &str = "moves";
const REBALANCE_CPU: &str = "rebalance_cpu_ms";
const BUSY_CPU: &str = "cpu_us_per_heartbeat";
const PACED_CPU: &str = "cpu_us_per_paced_heartbeat";

fn members(context: &Context<'_>) -> u64 {
    context.count(MEMBERS, BUSY_MEMBERS as u64)
}

fn create_topic(context: &Context<'_>, partitions: u64) -> Result<Sample> {
    context
        .running
        .admin()?
        .create_topic(TOPIC, i32::try_from(partitions)?, &[])?;
    Ok(Sample::default())
}

/// Forms the group of this round, which has yet to settle.
fn form(context: &Context<'_>, partitions: u64, holds_heartbeats: bool) -> Result<ConsumerGroup> {
    let group_id = format!("consumers-{}", context.round);
    // The floor server has no coordinator, and assigns nothing.
    let partitions = if context.launcher.role() == Role::Floor {
        0
    } else {
        context
            .running
            .admin()?
            .await_coordinators(std::slice::from_ref(&group_id))?;
        usize::try_from(partitions)?
    };

    let mut group = ConsumerGroup::new(context.running.address(), group_id, TOPIC, partitions)?;

    if !holds_heartbeats {
        group.hurry();
    }

    group.join(group.connect(members(context))?)?;
    Ok(group)
}

/// Row 24.
pub(super) struct Rebalance {
    /// Whether Dohle has its quick pace. At Kafka's pace, the times follow from the heartbeat interval, so they have
    /// no goals.
    pub(super) holds_heartbeats: bool,
}

impl Case for Rebalance {
    fn spec(&self) -> Spec {
        let metrics = vec![
            lower(MOVED, "time until all partitions have moved", "s"),
            lower(
                GAP_MAX,
                "longest time of a partition without an owner",
                "ms",
            ),
            lower(
                GAP_MEAN,
                "mean time of a moved partition without an owner",
                "ms",
            ),
            lower(
                REBALANCE_CPU,
                "broker CPU until all partitions have moved",
                "ms",
            ),
            lower(MOVES, "moves of partitions", ""),
        ];

        let goal = |metric: &'static str, limit| Goal {
            metric: metric.into(),
            wanted: Wanted::AtMost(limit),
        };
        let about = "100 consumers join a group of 1000 with 10 000 partitions (KIP-848), one connection each; all then time their \
                     heartbeats as the Java client does, and no partition may have two owners";
        let spec = Spec {
            floor: false,
            fresh: true,
            rounds: LONG_ROUNDS,
            seconds: 19.0,
            preparing_seconds: 70.0,
            // Each round begins with the joins of a thousand members, which warm the code that the newcomers use.
            warming_seconds: 0.0,
            ..Spec::new(24, "consumer-rebalance", about, metrics)
        };

        if !self.holds_heartbeats {
            return spec;
        }

        Spec {
            name: "consumer-rebalance-held".into(),
            about: format!("as consumer-rebalance, but Dohle has `{HOLDING}`").into(),
            goals: vec![goal(MOVED, 1.1), goal(GAP_MAX, 50.0)],
            own_settings: vec![HOLDING.into()],
            seconds: 14.0,
            preparing_seconds: 15.0,
            ..spec
        }
    }

    fn prepare(&self, context: &Context<'_>) -> Result<Sample> {
        create_topic(context, members(context) * PARTITIONS_OF_EACH)
    }

    fn measure(&self, context: &Context<'_>) -> Result<Sample> {
        let mut group = form(
            context,
            members(context) * PARTITIONS_OF_EACH,
            self.holds_heartbeats,
        )?;
        let newcomers = group.connect(context.count(NEWCOMERS, 1))?;
        group.settle()?;

        let before = context.running.cpu().now()?;
        let began = Instant::now();
        let gaps = group.join(newcomers)?;
        let took = began.elapsed();
        let cpu = context.running.cpu().now()?.saturating_sub(before);
        group.leave()?;

        let milliseconds = |time: Duration| time.as_secs_f64() * 1e3;
        Ok(Sample::default()
            .with(MOVED, took.as_secs_f64())
            .with(
                GAP_MAX,
                milliseconds(*gaps.iter().max().context("no partition has moved")?),
            )
            .with(
                GAP_MEAN,
                milliseconds(gaps.iter().sum()) / gaps.len() as f64,
            )
            .with(REBALANCE_CPU, milliseconds(cpu))
            .with(MOVES, gaps.len() as f64))
    }
}

/// Row 25.
#[derive(Default)]
pub(super) struct Heartbeats {
    /// The group of each server, which stays for all rounds. To form one takes longer than a round.
    groups: RefCell<BTreeMap<SocketAddr, ConsumerGroup>>,
}

impl Heartbeats {
    /// Takes the group of the previous round, or forms one.
    fn stable_group(&self, context: &Context<'_>) -> Result<ConsumerGroup> {
        let mut groups = self.groups.borrow_mut();
        // No session may expire during a measurement. A group that fails here is formed again in its own server's turn.
        groups.retain(|_, group| group.renew_sessions().is_ok());

        if let Some(mut group) = groups.remove(&context.running.address()) {
            group.resume();
            return Ok(group);
        }

        let mut group = form(context, members(context), false)?;
        group.settle()?;
        Ok(group)
    }
}

impl Case for Heartbeats {
    fn spec(&self) -> Spec {
        let metrics = vec![
            lower(BUSY_CPU, "broker CPU per heartbeat without pauses", "us"),
            lower(PACED_CPU, "broker CPU per heartbeat at the interval", "us"),
        ];
        let goal = |metric: &'static str| Goal {
            metric: metric.into(),
            wanted: Wanted::WithinFloor(1.3),
        };

        let about = "1000 stable members of a group (KIP-848) send a heartbeat every 5 s, where the broker's idle work counts, too; \
                     then 50 of them send heartbeats without pauses";
        Spec {
            goals: vec![goal(BUSY_CPU), goal(PACED_CPU)],
            fresh: true,
            rounds: LONG_ROUNDS,
            seconds: 4.7,
            preparing_seconds: 20.0,
            warming_seconds: 30.0,
            ..Spec::new(25, "consumer-heartbeats", about, metrics)
        }
    }

    fn prepare(&self, context: &Context<'_>) -> Result<Sample> {
        create_topic(context, members(context))
    }

    fn measure(&self, context: &Context<'_>) -> Result<Sample> {
        let mut group = self.stable_group(context)?;
        let before = context.running.cpu().now()?;
        let paced = group.run_for(INTERVAL / 2)?;
        let cpu = context.running.cpu().now()?.saturating_sub(before);
        let repeat = |index| {
            Box::new(Repeat::new(
                group.heartbeat(index),
                check_throttle_then_error,
            )) as Box<dyn Exchange>
        };

        let mut heartbeats: Vec<_> = (0..BUSY_MEMBERS).map(repeat).collect();
        // This warms the code for the load that is measured next.
        context.run_closed(context.window(1.0), 1, &mut heartbeats)?;

        let busy = context.run_closed(context.window(0.6), 1, &mut heartbeats)?;
        ensure!(
            paced > 0 && busy.closed.requests > 0,
            "no heartbeats were answered"
        );

        self.groups
            .borrow_mut()
            .insert(context.running.address(), group);
        Ok(Sample::default()
            .with(BUSY_CPU, busy.cpu_micros_per_request())
            .with(PACED_CPU, cpu.as_secs_f64() * 1e6 / paced as f64))
    }

    fn clean(&self, context: &Context<'_>) -> Result<()> {
        self.groups
            .borrow_mut()
            .remove(&context.running.address())
            .map_or(Ok(()), ConsumerGroup::leave)
    }
}
