//! Row 43: the latency of a steady load, before and while retention deletes most of its topic.

use anyhow::{Result, ensure};

use super::{Load, latency_metrics, latency_sample};
use crate::admin::ConfigOwner;
use crate::clients::traffic::Rate;
use crate::rows::Case;
use crate::rows::context::Context;
use crate::rows::spec::{Sample, Spec};

const LOAD: Load = Load::unkeyed(Rate::PerSecond(5000));
/// The number of old records. They fill two or three segments of each partition. No size is scaled, because a smaller
/// topic would lose nothing.
const OLD_RECORDS: u64 = 150_000;
/// The number of records in each phase. They take three seconds. Brokers check retention every second, and remove the
/// files half a second later.
const RECORDS: u64 = 15_000;
const SEGMENT_BYTES: u64 = 4 << 20;
/// The value of `retention.bytes`. It keeps more than a partition gets during the measurement, so a slow consumer
/// misses nothing.
const RETENTION_BYTES: u64 = 2 << 20;
const BEFORE: &str = "before_";

/// The case.
pub(super) struct Retention;

impl Case for Retention {
    fn spec(&self) -> Spec {
        let metrics = [
            latency_metrics("", "from producer to consumer, while retention deletes"),
            latency_metrics(BEFORE, "from producer to consumer, before that"),
        ];
        let more = format!(
            "after {OLD_RECORDS} records at full speed, {RECORDS} are measured, and as many again while a lower \
             retention.bytes deletes the older segments of 4 MiB"
        );

        Spec {
            seconds: 13.0,
            ..LOAD.spec(43, "cluster-retention", &more, metrics.concat())
        }
    }

    fn measure(&self, context: &Context<'_>) -> Result<Sample> {
        LOAD.run(context, OLD_RECORDS + 2 * RECORDS, |traffic, topic| {
            let owner = ConfigOwner::Topic(topic);
            let mut admin = context.running.admin()?;
            admin.alter_config(owner, "segment.bytes", &SEGMENT_BYTES.to_string())?;
            traffic.send(OLD_RECORDS, Rate::FullSpeed)?;
            traffic.await_consumers()?;

            let (before, _) = LOAD.send(context, traffic, RECORDS)?;
            admin.alter_config(owner, "retention.bytes", &RETENTION_BYTES.to_string())?;

            let (during, costs) = LOAD.send(context, traffic, RECORDS)?;
            ensure!(
                admin.local_start_offset(topic)? > 0,
                "retention has deleted nothing during the measurement"
            );

            let mut sample = costs.sample();
            for (prefix, phase) in [(BEFORE, before), ("", during)] {
                let times = traffic.times(phase)?;
                sample.merge(&latency_sample(prefix, &times.planned, &times.consumed));
            }

            Ok(sample)
        })
    }
}
