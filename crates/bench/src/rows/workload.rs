//! What the rows with real clients on one node share: their topics, their metrics and their goals.

use std::time::Duration;

use anyhow::{Result, ensure};

use super::context::Context;
use super::metrics::{CPU_PER_MILLION, cpu_per_million, higher, lower, memory};
use super::spec::{Goal, Sample, Spec, Wanted};
use crate::interrupt::pause;
use crate::statistics::ENOUGH_ROUNDS;

pub(super) const RECORDS_PER_SECOND: &str = "records_per_s";
pub(super) const P99_MS: &str = "p99_ms";
/// Brokers delete the files of a topic half a second later. After this delay, the wait for an idle machine notices that
/// work, which would otherwise count towards the next measurement.
pub(super) const UNTIL_DELETION: Duration = Duration::from_millis(400);
pub(super) const PARTITIONS: i32 = 4;
/// The goal: how many times less CPU than Kafka the broker takes for a record.
const TIMES_KAFKA: f64 = 3.0;
/// The goal where even the floor is not as much cheaper than Kafka as wanted.
const WITHIN_FLOOR: f64 = 1.1;

/// The load of a real client.
#[derive(Clone, Copy, Debug)]
pub(super) struct Workload {
    pub(super) name: &'static str,
    pub(super) about: &'static str,
    pub(super) records: u64,
    pub(super) value_bytes: usize,
    /// About how much a record takes in the log.
    pub(super) stored_bytes: u64,
    pub(super) consumes: bool,
    /// The case that sends the same batches without a client library.
    pub(super) same_batches: &'static str,
}

impl Workload {
    /// The definition of the case, for a client that takes about `seconds`.
    pub(super) fn spec(&self, row: u32, seconds: f64) -> Spec {
        let mut metrics = vec![
            cpu_per_million(),
            higher(RECORDS_PER_SECOND, "throughput", "records/s"),
        ];
        if !self.consumes {
            metrics.push(lower(P99_MS, "p99", "ms"));
        }

        metrics.push(memory());

        let about = format!(
            "{}; {} records in a round; one node, {PARTITIONS} partitions",
            self.about, self.records
        );

        Spec {
            goals: vec![Goal {
                metric: CPU_PER_MILLION.into(),
                wanted: Wanted::TimesKafkaOrFloor(TIMES_KAFKA, WITHIN_FLOOR),
            }],
            same_batches: Some(self.same_batches.into()),
            floor: false,
            headline: true,
            rounds: ENOUGH_ROUNDS,
            seconds,
            warming_seconds: 25.0,
            ..Spec::new(row, self.name, about, metrics)
        }
    }

    /// The number of records in a round.
    pub(super) fn count(&self, context: &Context<'_>) -> u64 {
        context.count(self.records, 1000)
    }

    /// For a consumer, creates its topic and lets `produce` fill it.
    pub(super) fn prepare(
        &self,
        context: &Context<'_>,
        produce: impl FnOnce(&str) -> Result<Sample>,
    ) -> Result<()> {
        if self.consumes {
            context
                .running
                .admin()?
                .create_topic(self.name, PARTITIONS, &[])?;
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
    fn measure_producer(
        &self,
        context: &Context<'_>,
        produce: impl FnOnce(&str) -> Result<Sample>,
    ) -> Result<Sample> {
        let records = self.count(context);
        let sample = context.with_topic(self.name, PARTITIONS, &[], |topic| {
            context.prime_for(records * self.stored_bytes)?;

            let sample = self.with_costs(context, || produce(topic))?;
            let written: i64 = context
                .running
                .admin()?
                .end_offsets(topic, PARTITIONS)?
                .iter()
                .sum();

            ensure!(
                u64::try_from(written)? == records,
                "{written} instead of {records} records are in the log"
            );

            Ok(sample)
        })?;

        pause(UNTIL_DELETION)?;
        Ok(sample)
    }

    /// Adds the CPU time and the memory of the broker to what a client reports.
    fn with_costs(
        &self,
        context: &Context<'_>,
        client: impl FnOnce() -> Result<Sample>,
    ) -> Result<Sample> {
        let before = context.cpu_of_all()?;
        let sample = client()?;
        let used = context.cpu_of_all()?.saturating_sub(before).as_secs_f64();
        Ok(sample
            .with(CPU_PER_MILLION, used * 1e6 / self.count(context) as f64)
            .with(&memory().name, context.resident_bytes_of_all()? / 1e6))
    }
}
