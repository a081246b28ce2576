//! Running clusters of Apache Kafka are replaced node by node, and restored, with the commands in `docs/migration.md`
//! and under load.
//!
//! Each journey is a plan for the harness. It takes minutes, so `make test` ignores them. `make journeys` runs them,
//! and prints the pauses of each step.

mod cluster;
mod companions;
mod copier;
mod evidence;
mod history;
mod load;
mod security;
mod traveller;

use std::time::{Duration, Instant};

use anyhow::{Context, Result, anyhow};
use dohle_integration_tests::java::JvmPermits;
use dohle_integration_tests::nodes::Roles::{Broker, Combined, Controller};
use dohle_integration_tests::nodes::{Builder, Quorum, Roles, folder_in_memory, kafka_release};
use dohle_integration_tests::waiting::PATIENCE;
use libtest_mimic::Trial;

use self::cluster::{Cluster, Ending};
use self::security::{Entrance, secure};
use crate::stage::{trial_with_brokers, with_tools};

/// How far a journey goes.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Goal {
    /// No Dohle takes part. This shows which pauses and which errors in the logs are Kafka's own.
    RestartKafka,
    /// The brokers are replaced, and go back.
    Brokers,
    /// All nodes are replaced, and go back.
    ThereAndBack,
    /// All nodes are replaced for good.
    Finalize,
}

struct Plan {
    name: &'static str,
    release: &'static str,
    nodes: &'static [(i32, Roles)],
    quorum: Quorum,
    goal: Goal,
    /// How each step ends the processes that it replaces.
    ending: Ending,
    /// With TLS, SCRAM, ACLs and a delegation token.
    is_secured: bool,
    /// With a Kafka Streams application in a streams group, which cannot log in.
    has_streams: bool,
}

/// The id of a broker that Kafka has never run: it joins as Dohle, with an empty folder.
const NEW_BROKER: i32 = 9;

const COMBINED: &[(i32, Roles)] = &[(1, Combined), (2, Combined), (3, Combined)];
const SEPARATE: &[(i32, Roles)] = &[
    (1, Controller),
    (2, Controller),
    (3, Controller),
    (4, Broker),
    (5, Broker),
];
const MIXED: &[(i32, Roles)] = &[(1, Combined), (2, Controller), (3, Controller), (4, Broker)];
const GROWING: &[(i32, Roles)] = &[(1, Controller), (2, Broker), (NEW_BROKER, Broker)];

const SHORT: Plan = Plan {
    name: "kafka_4_4_mixed_dynamic",
    release: "4.4",
    nodes: MIXED,
    quorum: Quorum::Dynamic,
    goal: Goal::ThereAndBack,
    ending: Ending::Stop,
    is_secured: false,
    has_streams: false,
};
const HARSH: Plan = Plan {
    ending: Ending::Kill,
    is_secured: true,
    ..SHORT
};
const JOINING: Plan = Plan {
    nodes: GROWING,
    quorum: Quorum::Static,
    goal: Goal::Brokers,
    ..SHORT
};

/// Each of 3.9, 4.3 and 4.4 meets both kinds of nodes, both kinds of quorums, security and kills.
const PLANS: [Plan; 11] = [
    SHORT,
    Plan {
        name: "kafka_4_4_combined_fixed_secured_killed",
        nodes: COMBINED,
        quorum: Quorum::Static,
        ..HARSH
    },
    Plan {
        name: "kafka_4_3_separate_dynamic_secured_killed",
        release: "4.3",
        nodes: SEPARATE,
        ..HARSH
    },
    Plan {
        name: "kafka_4_3_combined_fixed_streams",
        release: "4.3",
        nodes: COMBINED,
        quorum: Quorum::Static,
        has_streams: true,
        ..SHORT
    },
    Plan {
        name: "kafka_3_9_separate_fixed_secured_killed",
        release: "3.9",
        nodes: SEPARATE,
        quorum: Quorum::Static,
        ..HARSH
    },
    Plan {
        name: "kafka_3_9_combined_dynamic",
        release: "3.9",
        nodes: COMBINED,
        ..SHORT
    },
    Plan {
        name: "kafka_3_9_finalized",
        release: "3.9",
        goal: Goal::Finalize,
        ..JOINING
    },
    Plan {
        name: "kafka_4_0_brokers_killed",
        release: "4.0",
        ending: Ending::Kill,
        ..JOINING
    },
    Plan {
        name: "kafka_4_1_brokers_secured",
        release: "4.1",
        is_secured: true,
        ..JOINING
    },
    Plan {
        name: "kafka_4_2_brokers_streams",
        release: "4.2",
        has_streams: true,
        ..JOINING
    },
    Plan {
        name: "kafka_alone",
        nodes: COMBINED,
        goal: Goal::RestartKafka,
        is_secured: true,
        ..SHORT
    },
];

/// Few threads and partitions, short waits, and a snapshot of the metadata every few steps.
const SETTINGS: &str = "monitoring.listener=\nnum.io.threads=2\nnum.network.threads=1\nbackground.threads=2
log.cleaner.dedupe.buffer.size=2000000\nmetadata.log.max.record.bytes.between.snapshots=10000
log.cleaner.backoff.ms=1000\nlog.initial.task.delay.ms=1000\noffset.metadata.max.bytes=32000
broker.heartbeat.interval.ms=500\nbroker.session.timeout.ms=4000\nreplica.fetch.backoff.ms=200
offsets.topic.num.partitions=3\ntransaction.state.log.num.partitions=3\nshare.coordinator.state.topic.num.partitions=1
group.initial.rebalance.delay.ms=0\ngroup.consumer.min.heartbeat.interval.ms=500\ngroup.consumer.heartbeat.interval.ms=500
group.share.min.heartbeat.interval.ms=200\ngroup.share.heartbeat.interval.ms=200\ngroup.share.assignment.interval.ms=0";

/// The time between two calls of a tool that waits for a state. Each costs Kafka a new connection.
const ASKING_INTERVAL: Duration = Duration::from_millis(300);

pub(crate) fn trials() -> Vec<Trial> {
    let trial = |plan: Plan| {
        trial_with_brokers(format!("journeys::{}", plan.name), move || {
            with_tools(|_| run(&plan))
        })
        .with_ignored_flag(true)
    };

    PLANS.map(trial).into()
}

#[expect(clippy::print_stderr, reason = "the pauses are a result of the test")]
fn run(plan: &Plan) -> Result<()> {
    let _permits = JvmPermits::acquire(2);
    let mut cluster = format(plan)?;
    let mut report = String::new();
    let travelled = traveller::travel(plan, &mut cluster, &mut report);
    eprintln!(
        "\n{}: the time of each step, and its longest pauses\n{report}",
        plan.name
    );

    let faults = cluster.close();
    let faults =
        (!faults.is_empty()).then(|| format!("the logs show faults:\n{}", faults.join("\n")));
    let error = match (travelled, faults) {
        (Ok(()), None) => return Ok(()),
        (Ok(()), Some(faults)) => anyhow!(faults),
        (Err(error), faults) => anyhow!("{error:#}\n{}", faults.unwrap_or_default()),
    };

    Err(error.context(format!(
        "the logs of all processes are in {}",
        cluster.save_logs(plan.name)?.display()
    )))
}

/// Lets Kafka format its nodes.
fn format(plan: &Plan) -> Result<Cluster> {
    let kafka = kafka_release(plan.release)?.with_times_in_log();
    let replicas = plan
        .nodes
        .iter()
        .filter(|(_, roles)| *roles != Controller)
        .count();

    let mut builder =
        Builder::new(folder_in_memory()?, &kafka, plan.nodes.iter().copied()).quorum(plan.quorum);
    for topic in [
        "default",
        "offsets.topic",
        "transaction.state.log",
        "share.coordinator.state.topic",
    ] {
        builder = builder.settings(&format!("{topic}.replication.factor={replicas}"));
    }

    for minimum in [
        "min.insync.replicas",
        "transaction.state.log.min.isr",
        "share.coordinator.state.topic.min.isr",
    ] {
        builder = builder.settings(&format!("{minimum}={}", replicas - 1));
    }

    builder = builder.settings(SETTINGS);

    if plan.has_streams {
        builder = builder.settings(&crate::streams_groups::QUICK_STREAMS.join("\n"));
    }

    let nodes = if plan.is_secured {
        secure(builder)?
    } else {
        builder
    }
    .build();

    side_by_side(plan.nodes, |(id, _)| {
        // The commands of the page format a new broker, so it only needs its file of settings.
        if *id == NEW_BROKER {
            nodes.command(*id).map(drop)
        } else {
            nodes.format(*id)
        }
        .context("format")
    })?;

    let entrance = Entrance::new(&nodes, plan.is_secured);
    Ok(Cluster::new(nodes, entrance, kafka))
}

/// Repeats an attempt until it succeeds. If it does not in time, this returns its last error.
fn ask<T>(what: &str, attempt: impl Fn() -> Result<T>) -> Result<T> {
    let begun = Instant::now();
    loop {
        match attempt() {
            Err(_) if begun.elapsed() < PATIENCE => std::thread::sleep(ASKING_INTERVAL),
            result => return result.with_context(|| format!("timed out, waiting for {what}")),
        }
    }
}

/// Works on each item in a thread of its own.
fn side_by_side<T: Send>(
    items: impl IntoIterator<Item = T>,
    work: impl Fn(T) -> Result<()> + Sync,
) -> Result<()> {
    let work = &work;
    std::thread::scope(|scope| {
        let threads: Vec<_> = items
            .into_iter()
            .map(|item| scope.spawn(move || work(item)))
            .collect();

        threads.into_iter().try_for_each(|thread| {
            thread
                .join()
                .map_err(|_| anyhow!("a thread has panicked"))?
        })
    })
}
