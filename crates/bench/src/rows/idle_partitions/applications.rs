//! Applications with Java's client and with librdkafka produce at a fixed rate, and consume their records in groups.

use std::cell::RefCell;
use std::time::{Duration, Instant, UNIX_EPOCH};

use anyhow::{Context as _, Result, ensure};

use super::{APPLICATIONS, ROW, Topics, VALUE_BYTES};
use crate::clients::Client;
use crate::clients::applications::Applications;
use crate::interrupt::pause;
use crate::latencies::Latencies;
use crate::machine::idle::Ticks;
use crate::rows::Case;
use crate::rows::context::Context;
use crate::rows::metrics::{
    CPU_CORES, MACHINE_IDLE, cpu_cores, higher, lower, machine_idle, memory,
};
use crate::rows::spec::{Goal, Sample, Spec, Wanted};
use crate::rows::workload::RECORDS_PER_SECOND;
use crate::schedule::Schedule;
use crate::statistics::ENOUGH_ROUNDS;

const P50_MS: &str = "p50_ms";
/// The rate of records. On two cores, Kafka falls behind at five times this rate: each write has its followers' fetches
/// visit all partitions, and librdkafka's writes to one broker wait for each other.
const PER_SECOND: f64 = 20.0;
/// A round in which the consumers get less of the rate has no cost and no latency, since it has only filled a queue.
const SUSTAINED_SHARE: f64 = 0.95;
/// The records that are sent while the producers connect.
const UNMEASURED: usize = 100;
/// The number of measured records. They take ten seconds. Consumers commit every five, and brokers write their high
/// watermarks as often.
const MEASURED: u64 = 200;
/// How long the last record may take.
const PATIENCE: Duration = Duration::from_secs(60);
const PROCESSES: usize = 2;

/// The case.
#[derive(Default)]
pub(super) struct RealClients {
    /// The client processes, between which the applications take turns. All rounds share them, so that the JVM stays
    /// warm.
    processes: RefCell<Option<[Applications; PROCESSES]>>,
}

impl Case for RealClients {
    fn spec(&self) -> Spec {
        let metrics = vec![
            cpu_cores(),
            lower(P50_MS, "median from producer to consumer", "ms"),
            higher(RECORDS_PER_SECOND, "rate at the consumers", "records/s"),
            machine_idle(),
            memory(),
        ];

        let about = format!(
            "three nodes, TLS, 6000 partitions with 3 replicas, of which a changing hundred are busy: five Java and five \
             librdkafka producers send {PER_SECOND} records of 1 KiB a second in all, with acks=all and linger.ms=0, \
             and five groups of each client follow 600 partitions each"
        );

        Spec {
            goals: vec![Goal {
                metric: CPU_CORES.into(),
                wanted: Wanted::TimesKafka(15.0),
            }],
            floor: false,
            headline: true,
            rounds: ENOUGH_ROUNDS,
            seconds: 25.0,
            preparing_seconds: 240.0,
            warming_seconds: 120.0,
            client: Some(Client::JavaAndLibrdkafka),
            cluster: true,
            tls: true,
            alone: true,
            ..Spec::new(ROW, "idle-partitions", about, metrics)
        }
    }

    fn prepare(&self, context: &Context<'_>) -> Result<Sample> {
        Topics::of(context).create(context)?;
        context
            .running
            .admin()?
            .await_coordinators(&(0..APPLICATIONS).map(group).collect::<Vec<_>>())?;

        // The client must be warm even for a broker that is not warmed.
        if !context.launcher.wants_warming() {
            self.measure(context)?;
        }

        Ok(Sample::default())
    }

    fn measure(&self, context: &Context<'_>) -> Result<Sample> {
        // A failure drops the processes, whose state is unknown.
        let mut processes = match self.processes.take() {
            Some(processes) => processes,
            None => [
                context.clients.java()?.applications()?,
                context.clients.librdkafka()?.applications()?,
            ],
        };

        let topics = Topics::of(context);
        let tls = context.cluster()?.tls()?;
        for (application, topics) in topics.0.iter().enumerate() {
            processes[application % PROCESSES].open(
                &group(application),
                tls.target.address,
                &tls.trust_store,
                topics,
            )?;
        }

        (0..APPLICATIONS)
            .try_for_each(|application| processes[application % PROCESSES].await_ready())?;

        let sample = send_and_receive(context, &topics, &mut processes)?;
        processes.iter_mut().try_for_each(Applications::close)?;
        self.processes.replace(Some(processes));
        Ok(sample)
    }

    fn clean(&self, _: &Context<'_>) -> Result<()> {
        self.processes.take();
        Ok(())
    }
}

fn group(application: usize) -> String {
    format!("application-{application}")
}

/// Fails unless each record arrives once. A record's latency begins when it was due.
fn send_and_receive(
    context: &Context<'_>,
    topics: &Topics,
    processes: &mut [Applications],
) -> Result<Sample> {
    let count = UNMEASURED + usize::try_from(context.count(MEASURED, 100))?;
    let destination = |key| topics.destination(context.round * count + key);
    let began = Instant::now();
    let began_since_1970 = UNIX_EPOCH.elapsed()?;

    let due = |key: usize| Schedule::new(began, PER_SECOND).due(key as u64);
    let mut cpu_before = Duration::ZERO;
    let mut ticks_before = Ticks::now()?;
    for key in 0..count {
        if key == UNMEASURED {
            cpu_before = context.cpu_of_all()?;
            ticks_before = Ticks::now()?;
        }

        let (application, topic, partition) = destination(key);
        processes[application % PROCESSES].send(
            &group(application),
            topic,
            partition,
            key,
            VALUE_BYTES,
        )?;

        pause(due(key + 1).saturating_duration_since(Instant::now()))?;
    }

    let cores = context
        .cpu_of_all()?
        .saturating_sub(cpu_before)
        .div_duration_f64(due(UNMEASURED).elapsed());
    let idle = Ticks::now()?.idle_share_since(ticks_before);

    let window = due(UNMEASURED)..due(count);
    let mut in_window = 0.0;
    let mut latencies = Latencies::default();
    let mut has_arrived = vec![false; count];
    for (application, ..) in (0..count).map(destination) {
        let received = processes[application % PROCESSES].receive(window.end + PATIENCE);
        let (key, since_1970) = received.context("wait for all records")?;
        ensure!(
            has_arrived.get(key) == Some(&false),
            "record {key} has arrived twice, or was never sent"
        );

        has_arrived[key] = true;

        let arrived = began + since_1970.saturating_sub(began_since_1970);
        in_window += f64::from(window.contains(&arrived));

        if key >= UNMEASURED {
            latencies.record(arrived - due(key));
        }
    }

    let per_second = in_window / (window.end - window.start).as_secs_f64();
    let sample = Sample::default()
        .with(RECORDS_PER_SECOND, per_second)
        .with(MACHINE_IDLE, idle * 100.0)
        .with(&memory().name, context.resident_bytes_of_all()? / 1e6);

    if per_second < SUSTAINED_SHARE * PER_SECOND {
        return Ok(sample);
    }

    Ok(sample
        .with(CPU_CORES, cores)
        .with(P50_MS, latencies.micros_at(50.0) / 1e3))
}
