//! Row 27: Kafka's own performance tests as real clients.

use anyhow::{Result, ensure};

use super::Case;
use super::context::Context;
use super::spec::{Sample, Spec};
use super::workload::{P99_MS, RECORDS_PER_SECOND, Workload};
use crate::clients::Client;
use crate::clients::output::{column, number_before};

/// One in this many records is sent while the new producer connects. They count for CPU, but not for latency or
/// throughput.
const WARM_UP_SHARE: u64 = 5;

/// A case with one of Kafka's tools.
struct JavaClient {
    workload: Workload,
}

/// The cases.
pub(super) fn cases() -> Vec<Box<dyn Case>> {
    let full = Workload {
        name: "java-full",
        about: "Kafka's `ProducerPerformance` sends records of 1 KiB at full speed, acks=all",
        records: 250_000,
        value_bytes: 1024,
        stored_bytes: 1034,
        consumes: false,
        same_batches: "produce-default",
    };

    let consume = Workload {
        name: "java-consume",
        about: "Kafka's `ConsumerPerformance` joins a group and reads records of 100 B from the page cache",
        records: 2_000_000,
        value_bytes: 100,
        stored_bytes: 110,
        consumes: true,
        same_batches: "fetch-hot",
    };

    vec![
        Box::new(JavaClient { workload: full }),
        Box::new(JavaClient { workload: consume }),
    ]
}

impl JavaClient {
    fn call(&self, context: &Context<'_>, tool: &str, topic: &str) -> Result<Vec<String>> {
        let bootstrap = context.running.address();
        let records = self.workload.count(context);
        context.clients.java()?.call(&format!(
            "{tool} --bootstrap-server {bootstrap} --topic {topic} --num-records {records}"
        ))
    }

    fn produce(&self, context: &Context<'_>, topic: &str) -> Result<Sample> {
        let tool = format!(
            "ProducerPerformance --record-size {} --throughput -1 --warmup-records {} --command-property acks=all",
            self.workload.value_bytes,
            self.workload.count(context) / WARM_UP_SHARE
        );
        let mut lines = self.call(context, &tool, topic)?;
        lines.retain(|line| line.contains("steady state records sent"));

        Ok(Sample::default()
            .with(RECORDS_PER_SECOND, number_before(&lines, " records/sec")?)
            .with(P99_MS, number_before(&lines, " ms 99th")?))
    }

    fn consume(&self, context: &Context<'_>, topic: &str) -> Result<Sample> {
        let tool = format!("ConsumerPerformance --group java-consume-{}", context.round);
        let lines = self.call(context, &tool, topic)?;
        let read = column(&lines, "data.consumed.in.nMsg")?;
        let records = self.workload.count(context);
        ensure!(
            read >= records as f64,
            "only {read} of {records} records were consumed"
        );

        Ok(Sample::default().with(RECORDS_PER_SECOND, column(&lines, "fetch.nMsg.sec")?))
    }
}

impl Case for JavaClient {
    fn spec(&self) -> Spec {
        let spec = self.workload.spec(27, 4.5);
        // The first load of a real client reaches much code that Kafka has not compiled yet.
        let warming_seconds = if self.workload.consumes {
            spec.warming_seconds
        } else {
            45.0
        };

        Spec {
            client: Some(Client::Java),
            warming_seconds,
            ..spec
        }
    }

    fn prepare(&self, context: &Context<'_>) -> Result<Sample> {
        self.workload
            .prepare(context, |topic| self.produce(context, topic))?;

        // The client must be warm even for a broker that is not warmed.
        if !context.launcher.wants_warming() {
            self.measure(context)?;
        }

        Ok(Sample::default())
    }

    fn measure(&self, context: &Context<'_>) -> Result<Sample> {
        self.workload.measure(
            context,
            |topic| self.produce(context, topic),
            |topic| self.consume(context, topic),
        )
    }

    fn clean(&self, context: &Context<'_>) -> Result<()> {
        self.workload.clean(context)
    }
}
