//! Row 20: librdkafka as a real client.

use anyhow::{Result, ensure};

use super::Case;
use super::context::Context;
use super::spec::{Sample, Spec};
use super::workload::{P99_MS, PARTITIONS, RECORDS_PER_SECOND, Workload};
use crate::clients::Client;

/// A case with librdkafka.
struct RealClient {
    workload: Workload,
}

/// The cases.
pub(super) fn cases() -> Vec<Box<dyn Case>> {
    let small = Workload {
        name: "librdkafka-100B",
        about: "librdkafka produces records of 100 B in batches of up to 1 MB, acks=all",
        records: 2_000_000,
        value_bytes: 100,
        stored_bytes: 110,
        consumes: false,
        same_batches: "produce-100B-large",
    };

    let consume = Workload {
        name: "librdkafka-consume",
        about: "librdkafka consumes records of 100 B from the page cache",
        consumes: true,
        same_batches: "fetch-hot",
        ..small
    };

    vec![
        Box::new(RealClient { workload: small }),
        Box::new(RealClient { workload: consume }),
    ]
}

impl RealClient {
    fn run(&self, context: &Context<'_>, task: &str, topic: &str) -> Result<Sample> {
        let records = self.workload.count(context);
        let value_bytes = self.workload.value_bytes;
        let bootstrap = context.running.address();
        let line =
            format!("{task} {bootstrap} {topic} {records} {value_bytes} --partitions {PARTITIONS}");
        let report = context.clients.librdkafka()?.call(&line)?;
        ensure!(
            report.records == records,
            "{} of {records} records",
            report.records
        );

        let sample = Sample::default().with(RECORDS_PER_SECOND, records as f64 / report.seconds);
        Ok(report
            .p99_ms
            .into_iter()
            .fold(sample, |sample, p99| sample.with(P99_MS, p99)))
    }

    fn produce(&self, context: &Context<'_>, topic: &str) -> Result<Sample> {
        self.run(context, "produce", topic)
    }
}

impl Case for RealClient {
    fn spec(&self) -> Spec {
        Spec {
            client: Some(Client::Librdkafka),
            ..self.workload.spec(20, 2.6)
        }
    }

    fn prepare(&self, context: &Context<'_>) -> Result<Sample> {
        self.workload
            .prepare(context, |topic| self.produce(context, topic))?;
        Ok(Sample::default())
    }

    fn measure(&self, context: &Context<'_>) -> Result<Sample> {
        self.workload.measure(
            context,
            |topic| self.produce(context, topic),
            |topic| self.run(context, "consume", topic),
        )
    }

    fn clean(&self, context: &Context<'_>) -> Result<()> {
        self.workload.clean(context)
    }
}
