//! Row 31: the workers of a share group (KIP-932) empty a queue.

use std::sync::atomic::{AtomicU64, Ordering};
use std::time::{Duration, Instant};

use anyhow::{Result, anyhow, ensure};

use super::Case;
use super::context::Context;
use super::metrics::{CPU_PER_MILLION, cpu_per_million, higher};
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
const RECORDS_PER_SECOND: &str = "records_per_s";
const NAME: &str = "share-100";
const WORKERS: usize = 100;

/// The case.
pub(super) struct Queue;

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
        let metrics = vec![
            cpu_per_million(),
            higher(RECORDS_PER_SECOND, "throughput", "records/s"),
        ];
        let about = format!(
            "a new share group with {WORKERS} workers accepts a million records of 100 B from 10 partitions, 500 with \
             each fetch"
        );

        Spec {
            goals: vec![Goal {
                metric: CPU_PER_MILLION.into(),
                wanted: Wanted::TimesKafka(5.0),
            }],
            floor: false,
            seconds: 4.0,
            warming_seconds: 35.0,
            ..Spec::new(31, NAME, about, metrics)
        }
    }

    fn prepare(&self, context: &Context<'_>) -> Result<Sample> {
        let mut admin = context.running.admin()?;
        admin.create_topic(NAME, PARTITIONS, &[])?;

        let batch = Shape::plain(RECORDS_OF_BATCH, 100).build();
        for partition in 0..PARTITIONS {
            let frame = requests::produce(NAME, [partition], &batch.bytes, 1);
            (0..batches(context)).try_for_each(|_| admin.produce(&frame).map(drop))?;
        }

        Ok(Sample::default())
    }

    fn measure(&self, context: &Context<'_>) -> Result<Sample> {
        let group_id = format!("{NAME}-{}", context.round);
        let mut admin = context.running.admin()?;
        admin.alter_config(
            ConfigOwner::Group(&group_id),
            "share.auto.offset.reset",
            "earliest",
        )?;
        admin.await_coordinators(std::slice::from_ref(&group_id))?;

        let connections = (0..WORKERS).map(|number| Ok((number, context.running.admin()?)));
        let connections = connections.collect::<Result<Vec<_>>>()?;
        let joined = Instant::now();

        // The joins are not measured, so they need not keep the broker's pace.
        let join =
            |(number, admin)| ShareConsumer::join(admin, &group_id, number, NAME, HURRIED_INTERVAL);
        let mut workers = side_by_side(connections, join)?;

        // This is where further heartbeats would lead: each partition has an equal share of the workers.
        for (worker, partition) in workers.iter_mut().zip((0..PARTITIONS).cycle()) {
            worker.assignment.partitions = vec![partition];
        }

        let before = context.running.cpu().now()?;

        while workers[0].records_acquired() == 0 {
            ensure!(
                joined.elapsed() < LIMIT,
                "no record has arrived after {LIMIT:?}"
            );
            workers[0].fetch()?;
        }

        let records = batches(context) * RECORDS_OF_BATCH as u64 * u64::try_from(PARTITIONS)?;
        let (workers, took) = drain(workers, records)?;
        let cpu = context.running.cpu().now()?.saturating_sub(before);
        workers.into_iter().try_for_each(ShareConsumer::leave)?;

        Ok(Sample::default()
            .with(CPU_PER_MILLION, cpu.as_secs_f64() * 1e6 / records as f64)
            .with(RECORDS_PER_SECOND, records as f64 / took.as_secs_f64()))
    }

    fn clean(&self, context: &Context<'_>) -> Result<()> {
        context.running.admin()?.delete_topic(NAME)
    }
}
