//! Row 44: a group that has paused catches up, while the producer goes on.

use std::time::Duration;

use anyhow::{Context as _, Result};

use super::{Load, P99_SAMPLES_MIN, latency_metrics, latency_sample, with_costs};
use crate::clients::traffic::{Rate, Times, Traffic};
use crate::rows::Case;
use crate::rows::context::Context;
use crate::rows::metrics::{higher, lower};
use crate::rows::spec::{Sample, Spec};

const LOAD: Load = Load::unkeyed(Rate::PerSecond(5000), 1);
const OLD_RECORDS: u64 = 300_000;
/// The number of new records. They take about as long as the backlog needs to drain.
const NEW_RECORDS: u64 = P99_SAMPLES_MIN;
const SHRINKING: &str = "shrinking_records_per_s";
const DRAINED: &str = "drained_s";

/// The case.
pub(super) struct Backlog;

impl Case for Backlog {
    fn spec(&self) -> Spec {
        let mut metrics = vec![
            higher(
                SHRINKING,
                "rate at which the backlog shrinks beside the producer",
                "records/s",
            ),
            lower(DRAINED, "time until the old records are consumed", "s"),
        ];

        metrics.extend(latency_metrics("until the producer's acknowledgement"));

        let more = format!(
            "the group resumes with a backlog of {OLD_RECORDS} records in the page cache, while {NEW_RECORDS} more are \
             sent"
        );

        Spec {
            seconds: 13.0,
            ..LOAD.spec(44, "cluster-backlog", &more, metrics)
        }
    }

    fn measure(&self, context: &Context<'_>) -> Result<Sample> {
        let old_records = context.count(OLD_RECORDS, 20_000);
        let new_records = context.count(NEW_RECORDS, 1000);
        LOAD.run(context, old_records + new_records, |traffic| {
            traffic.pause_consumers()?;

            let old = traffic.send(old_records, Rate::FullSpeed)?;
            traffic.resume_consumers()?;

            let send = |traffic: &mut Traffic| traffic.send(new_records, LOAD.rate);
            let (new, costs) = with_costs(context, traffic, send)?;
            let old = traffic.times(old)?;
            let new = traffic.times(new)?;
            let mut sample = draining(&old, &new).context("no records")?;
            sample.merge(&latency_sample(&new.planned, &new.acknowledged));
            sample.merge(&costs.sample());

            Ok(sample)
        })
    }
}

/// How fast the backlog shrinks, until the old records are consumed or the producer ends. The rate is negative if the
/// backlog grows.
fn draining(old: &Times, new: &Times) -> Option<Sample> {
    let began = *new.planned.first()?;
    let drained = *old.consumed.iter().max()?;
    let end = drained.min(*new.planned.last()?);
    let count = |times: &[Duration]| {
        times
            .iter()
            .filter(|time| began < **time && **time <= end)
            .count() as f64
    };

    let shrunk = count(&old.consumed) + count(&new.consumed) - count(&new.planned);
    Some(
        Sample::default()
            .with(SHRINKING, shrunk / end.saturating_sub(began).as_secs_f64())
            .with(DRAINED, drained.saturating_sub(began).as_secs_f64()),
    )
}

#[cfg(test)]
mod tests {
    use super::*;

    /// A backlog of 100 records, ten new ones a second for ten seconds, and a consumer that needs this long for each.
    fn drained_with(milliseconds: u64) -> (i64, i64) {
        let consumed: Vec<Duration> = (1..=201)
            .map(|record| Duration::from_millis(record * milliseconds))
            .collect();
        let planned = (0..=100)
            .map(|record| Duration::from_millis(record * 100))
            .collect();

        let old = Times {
            consumed: consumed[..100].to_vec(),
            ..Times::default()
        };
        let new = Times {
            planned,
            consumed: consumed[100..].to_vec(),
            ..Times::default()
        };
        let metrics = draining(&old, &new).unwrap().metrics;

        (
            metrics[SHRINKING].round() as i64,
            metrics[DRAINED].round() as i64,
        )
    }

    #[test]
    fn backlog_shrinks_by_what_the_group_consumes_beyond_the_new_records() {
        assert_eq!(drained_with(20), (40, 2));
    }

    #[test]
    fn backlog_that_only_drains_after_the_producer_has_ended_has_a_negative_rate() {
        assert_eq!(drained_with(200), (-5, 20));
    }
}
