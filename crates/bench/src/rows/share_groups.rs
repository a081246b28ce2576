//! Row 31: the workers of a share group (KIP-932) empty a queue.

use std::sync::atomic::{AtomicU64, Ordering};
use std::time::{Duration, Instant};

use anyhow::{Result, anyhow, ensure};

use super::Case;
use super::context::Context;
use super::metrics::{CPU_PER_MILLION, cpu_per_million, higher, lower};
use super::spec::{Goal, Sample, Spec, Wanted};
use crate::admin::ConfigOwner;
use crate::frames::batches::Shape;
use crate::frames::requests;
use crate::interrupt;
use crate::load::consumer_group::HURRIED_INTERVAL;
use crate::load::share_consumer::ShareConsumer;

const PARTITIONS: i32 = 10;
const BATCHES_OF_EACH: u64 = 1000;
const RECORDS_OF_BATCH: usize = 100;
const LIMIT: Duration = Duration::from_secs(120);
const FIRST_RECORD: &str = "first_record_s";
const RECORDS_PER_SECOND: &str = "records_per_s";

/// A case.
struct Queue {
    name: &'static str,
    workers: usize,
}

/// The cases. The one with many workers comes first and warms Kafka for the other, each of whose passes waits 5 s for a
/// heartbeat.
pub(super) fn cases() -> Vec<Box<dyn Case>> {
    vec![
        Box::new(Queue {
            name: "share-100",
            workers: 100,
        }),
        Box::new(Queue {
            name: "share-1",
            workers: 1,
        }),
    ]
}

fn batches(context: &Context<'_>) -> u64 {
    context.count(BATCHES_OF_EACH, 1)
}

/// Calls `work` for each item, all at the same time.
fn side_by_side<T: Send, R: Send>(
    items: Vec<T>,
    work: impl Fn(T) -> Result<R> + Sync,
) -> Result<Vec<R>> {
    let work = &work;
    std::thread::scope(|scope| {
        let threads: Vec<_> = items
            .into_iter()
            .map(|item| scope.spawn(move || work(item)))
            .collect();

        threads
            .into_iter()
            .map(|thread| thread.join().map_err(|_| anyhow!("a worker panicked"))?)
            .collect()
    })
}

/// Lets the workers acknowledge `records` records. Returns them, and the time until the last acknowledgement was sent.
fn drain(workers: Vec<ShareConsumer>, records: u64) -> Result<(Vec<ShareConsumer>, Duration)> {
    let confirmed = AtomicU64::new(0);
    let last_acquired_us = AtomicU64::new(0);
    let began = Instant::now();
    let workers = side_by_side(workers, |mut worker| {
        while confirmed.load(Ordering::Relaxed) < records {
            interrupt::check()?;
            ensure!(
                began.elapsed() < LIMIT,
                "the queue is not empty after {LIMIT:?}"
            );

            confirmed.fetch_add(worker.fetch()?, Ordering::Relaxed);

            if worker.records_acquired() > 0 {
                last_acquired_us.fetch_max(
                    u64::try_from(began.elapsed().as_micros())?,
                    Ordering::Relaxed,
                );
            }
        }

        Ok(worker)
    })?;

    let confirmed = confirmed.into_inner();
    ensure!(
        confirmed == records,
        "{confirmed} instead of {records} records were acknowledged"
    );

    Ok((
        workers,
        Duration::from_micros(last_acquired_us.into_inner()),
    ))
}

impl Case for Queue {
    fn spec(&self) -> Spec {
        let mut metrics = vec![
            cpu_per_million(),
            higher(RECORDS_PER_SECOND, "throughput", "records/s"),
        ];
        let mut goals = vec![Goal {
            metric: CPU_PER_MILLION.into(),
            wanted: Wanted::TimesKafka(5.0),
        }];

        if self.workers == 1 {
            metrics.push(lower(
                FIRST_RECORD,
                "time from the join of a new group to its first record",
                "s",
            ));
            goals.push(Goal {
                metric: FIRST_RECORD.into(),
                wanted: Wanted::AtMost(0.3),
            });
        }

        let about = format!(
            "a new share group with {} worker{} accepts a million records of 100 B from 10 partitions, 500 with each fetch",
            self.workers,
            if self.workers > 1 { "s" } else { "" }
        );

        let (seconds, warming_seconds) = if self.workers == 1 {
            (6.0, 25.0)
        } else {
            (4.0, 35.0)
        };

        Spec {
            goals,
            floor: false,
            seconds,
            warming_seconds,
            ..Spec::new(31, self.name, about, metrics)
        }
    }

    fn prepare(&self, context: &Context<'_>) -> Result<Sample> {
        let mut admin = context.running.admin()?;
        admin.create_topic(self.name, PARTITIONS, &[])?;

        let batch = Shape::plain(RECORDS_OF_BATCH, 100).build();
        for partition in 0..PARTITIONS {
            let frame = requests::produce(self.name, [partition], &batch.bytes, 1);
            (0..batches(context)).try_for_each(|_| admin.produce(&frame).map(drop))?;
        }

        Ok(Sample::default())
    }

    fn measure(&self, context: &Context<'_>) -> Result<Sample> {
        let group_id = format!("{}-{}", self.name, context.round);
        let mut admin = context.running.admin()?;
        admin.alter_config(
            ConfigOwner::Group(&group_id),
            "share.auto.offset.reset",
            "earliest",
        )?;
        admin.await_coordinators(std::slice::from_ref(&group_id))?;

        let connections = (0..self.workers).map(|number| Ok((number, context.running.admin()?)));
        let connections = connections.collect::<Result<Vec<_>>>()?;
        let joined = Instant::now();

        // Only the join of a single worker is measured, so the others need not keep the broker's pace.
        let interval_max = if self.workers == 1 {
            Duration::MAX
        } else {
            HURRIED_INTERVAL
        };
        let join = |(number, admin)| {
            ShareConsumer::join(admin, &group_id, number, self.name, interval_max)
        };
        let mut workers = side_by_side(connections, join)?;
        if self.workers > 1 {
            // This is where further heartbeats would lead: each partition has an equal share of the workers.
            for (worker, partition) in workers.iter_mut().zip((0..PARTITIONS).cycle()) {
                worker.assignment.partitions = vec![partition];
            }
        }

        let before = context.running.cpu().now()?;

        while workers[0].records_acquired() == 0 {
            ensure!(
                joined.elapsed() < LIMIT,
                "no record has arrived after {LIMIT:?}"
            );
            workers[0].fetch()?;
        }

        let first_record = joined.elapsed();
        let records = batches(context) * RECORDS_OF_BATCH as u64 * u64::try_from(PARTITIONS)?;
        let (workers, took) = drain(workers, records)?;
        let cpu = context.running.cpu().now()?.saturating_sub(before);
        workers.into_iter().try_for_each(ShareConsumer::leave)?;

        let sample = Sample::default()
            .with(CPU_PER_MILLION, cpu.as_secs_f64() * 1e6 / records as f64)
            .with(RECORDS_PER_SECOND, records as f64 / took.as_secs_f64());
        Ok(if self.workers == 1 {
            sample.with(FIRST_RECORD, first_record.as_secs_f64())
        } else {
            sample
        })
    }

    fn clean(&self, context: &Context<'_>) -> Result<()> {
        context.running.admin()?.delete_topic(self.name)
    }
}
