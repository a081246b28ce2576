//! What the rows with real clients share: their topics on one node and on three, their metrics and their goals.

use std::time::Duration;

use anyhow::{Result, anyhow, ensure};

use super::context::Context;
use super::metrics::{CPU_PER_MILLION, cpu_per_million, higher, lower, memory};
use super::spec::{Goal, Sample, Spec, Wanted};
use crate::admin::Admin;
use crate::frames::batches::Shape;
use crate::frames::requests;
use crate::interrupt::pause;
use crate::server::cluster::Cluster;
use crate::statistics::ENOUGH_ROUNDS;

pub(super) const RECORDS_PER_SECOND: &str = "records_per_s";
pub(super) const P99_MS: &str = "p99_ms";
/// Brokers delete the files of a topic half a second later. After this pause, the wait for an idle machine notices that
/// work, which would otherwise count towards the next measurement.
const UNTIL_DELETION: Duration = Duration::from_millis(400);
const ACKS_ALL: i16 = -1;
/// The goal where even the floor is not as much cheaper than Kafka as wanted.
const WITHIN_FLOOR: f64 = 1.1;

/// The size of the cluster.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Nodes {
    One,
    Three,
}

/// The load of a real client.
#[derive(Clone, Copy, Debug)]
pub(super) struct Workload {
    pub(super) name: &'static str,
    pub(super) about: &'static str,
    pub(super) nodes: Nodes,
    pub(super) records: u64,
    pub(super) value_bytes: usize,
    /// About how much a record takes in the log.
    pub(super) stored_bytes: u64,
    pub(super) consumes: bool,
    pub(super) times_kafka: f64,
    /// The case that sends the same batches to one node without a client library.
    pub(super) same_batches: Option<&'static str>,
}

impl Workload {
    /// The definition of the case, for a client that takes about `seconds`.
    pub(super) fn spec(&self, row: u32, seconds: f64) -> Spec {
        let mut metrics = vec![cpu_per_million(), higher(RECORDS_PER_SECOND, "throughput", "records/s")];
        metrics.extend((!self.consumes).then(|| lower(P99_MS, "p99", "ms")));
        metrics.push(memory());
        let cluster = self.nodes == Nodes::Three;
        // The floor server does not replicate.
        let same_batches = self.same_batches.filter(|_| !cluster);
        let wanted = match same_batches {
            Some(_) => Wanted::TimesKafkaOrFloor(self.times_kafka, WITHIN_FLOOR),
            None => Wanted::TimesKafka(self.times_kafka),
        };
        let (suffix, place) = match self.nodes {
            Nodes::One => ("", "one node, 4 partitions"),
            Nodes::Three => ("-3", "three nodes, 3 partitions with 3 replicas; CPU and memory of all brokers together"),
        };
        let about = format!("{}; {} records in a round; {place}", self.about, self.records);
        Spec {
            goals: vec![Goal { metric: CPU_PER_MILLION.into(), wanted }],
            same_batches: same_batches.map(Into::into),
            floor: false,
            headline: true,
            rounds: ENOUGH_ROUNDS,
            seconds,
            warming_seconds: 25.0,
            cluster,
            ..Spec::new(row, format!("{}{suffix}", self.name), about, metrics)
        }
    }

    /// The number of partitions. In a cluster, each broker leads one.
    pub(super) fn partitions(&self) -> i32 {
        if self.nodes == Nodes::Three { i32::from(Cluster::SIZE) } else { 4 }
    }

    /// The number of records in a round.
    pub(super) fn count(&self, context: &Context<'_>) -> u64 {
        context.count(self.records, 1000)
    }

    /// Creates a topic with a record in each partition. Its acknowledgement shows that the followers have begun to
    /// fetch, which may take them a second that is not part of the measurement.
    fn create_topic(&self, context: &Context<'_>, topic: &str) -> Result<()> {
        match context.cluster {
            Some(cluster) => cluster.create_topic(topic, &Cluster::SPREAD)?,
            None => context.running.admin()?.create_topic(topic, self.partitions(), &[])?,
        }
        let batch = Shape::plain(1, self.value_bytes).build();
        // All requests are under way before the first response is awaited, so that the delays do not add up.
        let leaders = (0..self.partitions()).map(|partition| context.leader(partition)).collect::<Result<Vec<_>>>()?;
        std::thread::scope(|scope| {
            let produce = |(partition, mut leader): (i32, Admin)| {
                let frame = requests::produce(topic, [partition], &batch.bytes, ACKS_ALL);
                scope.spawn(move || leader.produce(&frame).map(drop))
            };
            let producers: Vec<_> = (0..).zip(leaders).map(produce).collect();
            producers.into_iter().try_for_each(|producer| producer.join().map_err(|_| anyhow!("a client panicked"))?)
        })
    }

    /// For a consumer, creates its topic and lets `produce` fill it.
    pub(super) fn prepare(&self, context: &Context<'_>, produce: impl FnOnce(&str) -> Result<Sample>) -> Result<()> {
        if self.consumes {
            self.create_topic(context, self.name)?;
            produce(self.name)?;
        }
        Ok(())
    }

    /// Measures a round with the one of the two clients that this load is about. Each is told its topic.
    pub(super) fn measure(
        &self,
        context: &Context<'_>,
        produce: impl FnOnce(&str) -> Result<Sample>,
        consume: impl FnOnce(&str) -> Result<Sample>,
    ) -> Result<Sample> {
        if self.consumes {
            self.with_costs(context, || consume(self.name))
        } else {
            self.measure_producer(context, produce)
        }
    }

    /// Deletes the topic of a consumer.
    pub(super) fn clean(&self, context: &Context<'_>) -> Result<()> {
        if self.consumes {
            context.running.admin()?.delete_topic(self.name)?;
        }
        Ok(())
    }

    /// Measures a producer on a new topic, and checks that all its records are in the log.
    fn measure_producer(&self, context: &Context<'_>, produce: impl FnOnce(&str) -> Result<Sample>) -> Result<Sample> {
        let topic = format!("{}-{}", self.name, context.round);
        self.create_topic(context, &topic)?;
        let records = self.count(context);
        let copies = if self.nodes == Nodes::Three { u64::from(Cluster::SIZE) } else { 1 };
        context.prime_for(records * self.stored_bytes * copies)?;
        let sample = self.with_costs(context, || produce(&topic))?;
        let mut written = 0;
        for partition in 0..self.partitions() {
            written += context.leader(partition)?.await_end_offset(&topic, partition)? - 1;
        }
        ensure!(u64::try_from(written)? == records, "{written} instead of {records} records are in the log");
        context.running.admin()?.delete_topic(&topic)?;
        pause(UNTIL_DELETION)?;
        Ok(sample)
    }

    /// Adds the CPU time and the memory of the brokers to what a client reports.
    fn with_costs(&self, context: &Context<'_>, client: impl FnOnce() -> Result<Sample>) -> Result<Sample> {
        let before = context.cpu_of_all()?;
        let sample = client()?;
        let used = context.cpu_of_all()?.saturating_sub(before).as_secs_f64();
        Ok(sample
            .with(CPU_PER_MILLION, used * 1e6 / self.count(context) as f64)
            .with(&memory().name, context.resident_bytes_of_all()? / 1e6))
    }
}
