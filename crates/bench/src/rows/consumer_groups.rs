//! Row 24: a large group with the consumer protocol (KIP-848) grows.

use std::time::{Duration, Instant};

use anyhow::{Context as _, Result};

use super::Case;
use super::context::Context;
use super::metrics::lower;
use super::spec::{Goal, LONG_ROUNDS, Sample, Spec, Wanted};
use crate::load::consumer_group::ConsumerGroup;

const TOPIC: &str = "consumed";
const MEMBERS: u64 = 1000;
const NEWCOMERS: u64 = 100;
const PARTITIONS_OF_EACH: u64 = 10;
const MEMBERS_MIN: u64 = 50;
const HOLDING: &str = "group.consumer.heartbeat.hold.enable=true";

const MOVED: &str = "moved_s";
const GAP_MAX: &str = "gap_max_ms";
const GAP_MEAN: &str = "gap_mean_ms";
const MOVES: &str = "moves";
const REBALANCE_CPU: &str = "rebalance_cpu_ms";

fn members(context: &Context<'_>) -> u64 {
    context.count(MEMBERS, MEMBERS_MIN)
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
    context
        .running
        .admin()?
        .await_coordinators(std::slice::from_ref(&group_id))?;

    let partitions = usize::try_from(partitions)?;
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
