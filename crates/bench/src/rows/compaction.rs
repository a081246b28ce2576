//! Row 22: the compaction of a log to the latest record of each key.

use std::time::{Duration, Instant};

use anyhow::{Result, ensure};
use bytes::Bytes;

use super::Case;
use super::context::Context;
use super::metrics::{higher, lower};
use super::spec::{Goal, LONG_ROUNDS, Sample, Spec, Wanted};
use crate::admin::ConfigOwner;
use crate::endurance::bytes_in;
use crate::frames::batches::Shape;
use crate::frames::requests;
use crate::interrupt::wait_for;
use crate::load::drive::{Closed, Ending};
use crate::load::exchange::Produce;
use crate::load::meter::Window;

/// The size of the log before its compaction.
const BYTES: u64 = 300_000_000;
const KEYS: u64 = 200_000;
const SHAPE: Shape = Shape::plain(128, 100);
const SEGMENT_BYTES: u64 = 16 << 20;
/// How often brokers look for logs to compact, instead of every 15 s.
const BACKOFF: (&str, &str) = ("log.cleaner.backoff.ms", "500");
const LIMIT: Duration = Duration::from_secs(180);
const LOOK_EVERY: Duration = Duration::from_millis(20);
const MB_PER_CPU: &str = "mb_per_cpu_s";

/// The row.
pub(super) struct Compaction;

impl Case for Compaction {
    fn spec(&self) -> Spec {
        let metrics = vec![
            higher(MB_PER_CPU, "compacted per second of broker CPU", "MB/s"),
            lower("compaction_s", "time until the log is compacted", "s"),
        ];

        Spec {
            goals: vec![Goal {
                metric: MB_PER_CPU.into(),
                wanted: Wanted::TimesKafka(2.0),
            }],
            floor: false,
            rounds: LONG_ROUNDS,
            seconds: 8.0,
            warming_seconds: 30.0,
            ..Spec::new(
                22,
                "compaction",
                "300 MB of records of 100 bytes in one partition, compacted to the latest of 200 000 keys",
                metrics,
            )
        }
    }

    fn measure(&self, context: &Context<'_>) -> Result<Sample> {
        let segment_bytes = SEGMENT_BYTES.to_string();
        let configs = [
            ("segment.bytes", segment_bytes.as_str()),
            ("min.cleanable.dirty.ratio", "0.01"),
        ];
        context
            .running
            .admin()?
            .alter_config(ConfigOwner::Brokers, BACKOFF.0, BACKOFF.1)?;

        context.with_topic("compaction", 1, &configs, |topic| {
            let records = u64::try_from(SHAPE.records)?;
            let keys = context.count(KEYS, records) / records * records;
            let batches: Vec<_> = (0..keys / records)
                .map(|batch| SHAPE.build_keyed(batch * records))
                .collect();
            let frames: Vec<Bytes> = batches
                .iter()
                .map(|batch| requests::produce(topic, [0], &batch.bytes, 1))
                .collect();

            let unique: u64 = batches.iter().map(|batch| batch.bytes.len() as u64).sum();
            let bytes_max = context.count(BYTES, 8 * SEGMENT_BYTES);
            let mut producer = Produce::new(frames, &batches[0], 1);
            let window = Window {
                warm: Duration::ZERO,
                length: LIMIT,
                cool: Duration::ZERO,
                bytes_max,
            };

            context
                .plan(
                    window,
                    vec![Closed {
                        exchange: &mut producer,
                        in_flight: 5,
                        ending: Ending::Drained,
                    }],
                    None,
                )
                .run()?;

            let folder = context.partition_folder(topic, 0)?;
            let before = bytes_in(&folder)?;

            // The active segment is not compacted, and the one before it may have been sealed in the meantime.
            let compacted = unique * 11 / 10 + 2 * SEGMENT_BYTES;
            ensure!(
                before > compacted,
                "the log is too small to be compacted: {before} bytes"
            );

            let cpu = context.running.cpu();
            let started = Instant::now();
            let cpu_before = cpu.now()?;
            context.running.admin()?.alter_config(
                ConfigOwner::Topic(topic),
                "cleanup.policy",
                "compact",
            )?;

            wait_for("the compaction", LIMIT, LOOK_EVERY, || {
                Ok((bytes_in(&folder)? <= compacted).then_some(()))
            })?;

            let used = (cpu.now()? - cpu_before).as_secs_f64();
            Ok(Sample::default()
                .with(MB_PER_CPU, before as f64 / 1e6 / used)
                .with("compaction_s", started.elapsed().as_secs_f64()))
        })
    }
}
