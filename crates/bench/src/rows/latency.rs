//! Rows 10 and 11: latency at a fixed request rate, to the acknowledgement and to a consumer.

use anyhow::Result;

use super::Case;
use super::context::Context;
use super::metrics::{CPU_PER_REQUEST, P99, P999, cpu_per_request, percentiles, with_percentiles};
use super::spec::{Goal, Guard, Sample, Spec, Wanted};
use crate::frames::batches::{Batch, Shape};
use crate::frames::requests::{self, FetchLimits};
use crate::load::drive::{Closed, Ending, Scheduled};
use crate::load::end_to_end::{Sent, join};
use crate::load::exchange::{AtEnd, Consume, Exchange, Produce};

const CONNECTIONS: usize = 4;
/// The default limits of Kafka's consumers.
const TAIL: FetchLimits = FetchLimits {
    max_bytes: 1 << 20,
    max_wait_ms: 500,
};

/// The cases.
pub(super) fn cases() -> Vec<Box<dyn Case>> {
    vec![Box::new(ToAcknowledgement), Box::new(EndToEnd)]
}

/// Creates producers that send single records of 1 KiB to one partition and keep the returned offsets.
pub(super) fn producers(topic: &str, batch: &Batch) -> Vec<Produce> {
    let frame = requests::produce(topic, [0], &batch.bytes, 1);
    (0..CONNECTIONS)
        .map(|_| Produce::new(vec![frame.clone()], batch, 1).keeping_offsets())
        .collect()
}

fn goals() -> Vec<Goal> {
    let goal = |metric: &'static str, times| Goal {
        metric: metric.into(),
        wanted: Wanted::TimesKafka(times),
    };
    vec![goal(P99, 2.0), goal(P999, 4.0)]
}

/// Row 10: latency until the acknowledgement.
struct ToAcknowledgement;

impl Case for ToAcknowledgement {
    fn spec(&self) -> Spec {
        let mut metrics = percentiles();
        metrics.push(cpu_per_request());

        Spec {
            goals: goals(),
            seconds: 2.1,
            guard: Some(Guard {
                metric: CPU_PER_REQUEST.into(),
                ratio_max: 2.5,
            }),
            ..Spec::new(
                10,
                "latency-produce",
                "2000 requests/s at a fixed rate, 1 KiB each, 4 connections, acks=1",
                metrics,
            )
        }
    }

    fn measure(&self, context: &Context<'_>) -> Result<Sample> {
        context.with_topic("latency-produce", 1, &[], |topic| {
            let batch = Shape::plain(1, 1024).build();
            let mut producers = producers(topic, &batch);
            let exchanges = producers
                .iter_mut()
                .map(|producer| producer as &mut dyn Exchange)
                .collect();
            let scheduled = Scheduled {
                per_second: 2000.0,
                exchanges,
            };
            let outcome = context
                .plan(context.scheduled_window(1.5), Vec::new(), Some(scheduled))
                .run()?;

            let mut sample =
                Sample::default().with(CPU_PER_REQUEST, outcome.cpu_micros_per_request());
            sample.latencies = outcome.scheduled.latencies.curve();
            Ok(with_percentiles(sample, &outcome.scheduled.latencies))
        })
    }
}

/// Row 11: latency until a consumer has received the record.
struct EndToEnd;

impl EndToEnd {
    const NAME: &str = "latency-e2e-10k";
    const PER_SECOND: f64 = 10_000.0;
}

impl Case for EndToEnd {
    fn spec(&self) -> Spec {
        let mut metrics = percentiles();
        metrics.push(cpu_per_request());

        let about = format!(
            "{} records/s of 1 KiB at a fixed rate, one per request, to a consumer waiting at the end of the log",
            Self::PER_SECOND
        );

        Spec {
            goals: goals(),
            seconds: 2.1,
            ..Spec::new(11, Self::NAME, about, metrics)
        }
    }

    fn measure(&self, context: &Context<'_>) -> Result<Sample> {
        context.with_topic(Self::NAME, 1, &[], |topic| {
            let batch = Shape::plain(1, 1024).build();
            let mut producers = producers(topic, &batch);
            let mut consumer = Consume::new(topic, 0, TAIL, &batch, 0, AtEnd::Wait).keeping_times();
            let exchanges = producers
                .iter_mut()
                .map(|producer| producer as &mut dyn Exchange)
                .collect();
            let scheduled = Scheduled {
                per_second: Self::PER_SECOND,
                exchanges,
            };

            let closed = vec![Closed {
                exchange: &mut consumer,
                in_flight: 1,
                ending: Ending::Following,
            }];
            let outcome = context
                .plan(context.scheduled_window(1.5), closed, Some(scheduled))
                .run()?;
            let (begin, end) = outcome.counted;
            let mut sent = Vec::new();

            if let Some(schedule) = outcome.schedule {
                for (connection, producer) in producers.iter().enumerate() {
                    // The connections take turns in sending the requests.
                    let due = |turn: usize| schedule.due((turn * CONNECTIONS + connection) as u64);
                    let offsets = producer.base_offsets().iter().enumerate();
                    sent.extend(offsets.map(|(turn, offset)| Sent {
                        due: due(turn),
                        offset: *offset,
                    }));
                }
            }

            sent.retain(|sent| (begin..end).contains(&sent.due));

            let latencies = join(sent, consumer.seen())?;
            let cpu = outcome.cpu_seconds * 1e6 / outcome.scheduled.requests as f64;
            let mut sample = Sample::default().with(CPU_PER_REQUEST, cpu);
            sample.latencies = latencies.curve();

            Ok(with_percentiles(sample, &latencies))
        })
    }
}
