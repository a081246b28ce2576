//! Row 19: restart after kill -9, with a lot of data and with many partitions. All acknowledged records must still be
//! there.
//!
//! Each server is filled and killed once. Every round restarts it from a copy of what it left behind.

use std::cell::RefCell;
use std::collections::{BTreeMap, BTreeSet};
use std::net::SocketAddr;
use std::path::PathBuf;
use std::time::Duration;

use anyhow::{Context as _, Result, ensure};
use bytes::Bytes;

use super::Case;
use super::context::Context;
use super::metrics::lower;
use super::spec::{Goal, LONG_ROUNDS, Sample, Spec, Wanted};
use crate::admin::Admin;
use crate::frames::batches::{Batch, Shape};
use crate::frames::requests::{self, FetchLimits};
use crate::interrupt::wait_for;
use crate::load::drive::{Closed, Ending, Plan};
use crate::load::exchange::{AtEnd, Consume, Produce};
use crate::load::meter::Window;
use crate::machine::folders::copy;
use crate::server::Running;

const RESTART: &str = "restart_ms";
const TOPIC: &str = "recovery";
const LIMIT: Duration = Duration::from_secs(120);
const BYTES: u64 = 1_000_000_000;
const PARTITIONS: i32 = 4;

/// The case.
#[derive(Default)]
pub(super) struct Recovery {
    /// The end offsets of each server when it was killed.
    ends: RefCell<BTreeMap<SocketAddr, Vec<i64>>>,
    /// The servers whose records were read back. Later rounds begin with the same files, and check only the end
    /// offsets.
    verified: RefCell<BTreeSet<SocketAddr>>,
}

fn stored_batch() -> Batch {
    Shape::plain(250, 1024).build()
}

impl Case for Recovery {
    fn spec(&self) -> Spec {
        let metrics = vec![
            lower(RESTART, "time from start to first acknowledgement", "ms"),
            lower("restart_cpu_ms", "broker CPU until then", "ms"),
        ];

        let about = "restart after kill -9 with 1 GB in 4 partitions, until the first acknowledgement; the first \
                     round reads all data back";

        Spec {
            goals: vec![Goal {
                metric: RESTART.into(),
                wanted: Wanted::TimesKafka(10.0),
            }],
            floor: false,
            rounds: LONG_ROUNDS,
            // A start is cold by nature.
            warming_seconds: 0.0,
            seconds: 9.0,
            preparing_seconds: 35.0,
            ..Spec::new(19, "recovery", about, metrics)
        }
    }

    fn prepare(&self, context: &Context<'_>) -> Result<Sample> {
        let folder = context.new_own_folder()?;
        let mut running = context.launcher.start(&folder, context.own_address)?;
        running
            .await_ready()?
            .create_topic(TOPIC, PARTITIONS, &[])?;

        let acknowledged = fill(
            &running,
            PARTITIONS,
            &stored_batch(),
            context.count(BYTES, 1_000_000),
        )?;

        let ends = running.admin()?.end_offsets(TOPIC, PARTITIONS)?;
        running.kill()?;

        let records = u64::try_from(ends.iter().sum::<i64>())?;
        ensure!(
            records == acknowledged,
            "the logs have {records} records, but {acknowledged} were acknowledged"
        );

        self.clean(context)?;
        std::fs::rename(&folder, killed_folder(context))?;

        // Otherwise the kernel would write these files during a round.
        rustix::fs::syncfs(std::fs::File::open(context.work)?)?;
        self.ends.borrow_mut().insert(context.own_address, ends);
        self.verified.borrow_mut().remove(&context.own_address);
        Ok(Sample::default())
    }

    fn measure(&self, context: &Context<'_>) -> Result<Sample> {
        let mut expected = self
            .ends
            .borrow()
            .get(&context.own_address)
            .context("the case is not prepared")?
            .clone();

        let folder = context.own_folder();
        let batch = stored_batch();
        copy(&killed_folder(context), &folder)?;

        let mut running = context.launcher.start(&folder, context.own_address)?;
        let mut admin = running.await_ready()?;
        let frame = requests::produce(TOPIC, [0], &batch.bytes, 1);
        await_acknowledged(&mut running, &mut admin, &frame)?;

        let restart = running.started().elapsed();
        let cpu = running.cpu().now()?;

        expected[0] += i64::try_from(batch.records)?;

        let partitions = i32::try_from(expected.len())?;
        let found = wait_for("all partitions", LIMIT, Duration::from_millis(5), || {
            Ok(admin.end_offsets(TOPIC, partitions).ok())
        })?;
        ensure!(
            found == expected,
            "the end offsets differ from those before the kill"
        );

        if self.verified.borrow_mut().insert(context.own_address) {
            read_back(&running, &batch, &found)?;
        }

        running.kill()?;
        std::fs::remove_dir_all(&folder)?;
        Ok(Sample::default()
            .with(RESTART, restart.as_secs_f64() * 1e3)
            .with("restart_cpu_ms", cpu.as_secs_f64() * 1e3))
    }

    fn clean(&self, context: &Context<'_>) -> Result<()> {
        let folder = killed_folder(context);
        if folder.exists() {
            std::fs::remove_dir_all(folder)?;
        }

        Ok(())
    }
}

/// The folder that keeps the files of the killed server.
fn killed_folder(context: &Context<'_>) -> PathBuf {
    context.work.join("killed")
}

/// Produces about `bytes` to all partitions, but at least one batch to each. Returns the number of acknowledged
/// records.
fn fill(running: &Running, partitions: i32, batch: &Batch, bytes: u64) -> Result<u64> {
    let frames: Vec<Bytes> = (0..partitions)
        .map(|partition| requests::produce(TOPIC, [partition], &batch.bytes, 1))
        .collect();
    let mut producer = Produce::new(frames, batch, 1);
    let window = until_bytes(bytes.max(batch.bytes.len() as u64 * u64::try_from(partitions)?));

    let closed = vec![Closed {
        exchange: &mut producer,
        in_flight: 5,
        ending: Ending::Drained,
    }];
    let plan = Plan {
        target: running.address().into(),
        cpu: vec![running.cpu()],
        window,
        closed,
        scheduled: None,
    };

    Ok(plan.run()?.closed.moved_in_all.records)
}

/// Reads each partition from start to end.
fn read_back(running: &Running, batch: &Batch, ends: &[i64]) -> Result<()> {
    let limits = FetchLimits {
        max_bytes: 8 << 20,
        max_wait_ms: 500,
    };
    for (partition, end) in ends.iter().enumerate() {
        let mut reader = Consume::new(
            TOPIC,
            i32::try_from(partition)?,
            limits,
            batch,
            0,
            AtEnd::Wait,
        );

        let bytes = u64::try_from(*end)? / batch.records as u64 * batch.bytes.len() as u64;

        // The window ends with the last complete batch. Partial batches that are fetched again do not count.
        let closed = vec![Closed {
            exchange: &mut reader,
            in_flight: 1,
            ending: Ending::Dropped,
        }];

        let window = Window {
            bytes_max: bytes,
            ..until_bytes(bytes)
        };
        let plan = Plan {
            target: running.address().into(),
            cpu: vec![running.cpu()],
            window,
            closed,
            scheduled: None,
        };

        plan.run()?;
        ensure!(
            reader.next_offset() == *end,
            "partition {partition} was read up to {} instead of {end}",
            reader.next_offset()
        );
    }

    Ok(())
}

/// Creates a window that ends at its byte limit.
fn until_bytes(bytes_max: u64) -> Window {
    Window {
        warm: Duration::ZERO,
        length: LIMIT,
        cool: Duration::ZERO,
        bytes_max,
    }
}

/// Repeats a produce request until it is acknowledged: the partition may not have a leader at first.
///
/// # Errors
/// If the request is not acknowledged in time, or the server ends.
pub(super) fn await_acknowledged(
    running: &mut Running,
    admin: &mut Admin,
    frame: &[u8],
) -> Result<()> {
    wait_for(
        "an acknowledgement",
        LIMIT,
        Duration::from_millis(1),
        || Ok(admin.produce(frame).ok()),
    )
    .map_err(|error| running.explained(&error))?;

    Ok(())
}
