//! Rows 27 and 28: Kafka's own performance tests as real clients, on one node and on three.

use anyhow::{Result, ensure};

use super::Case;
use super::context::Context;
use super::spec::{Sample, Spec};
use super::workload::{Nodes, P99_MS, RECORDS_PER_SECOND, Workload};
use crate::clients::Client;
use crate::clients::output::{column, number_before};

/// The tool's value of `--throughput` for no limit.
const FULL_SPEED: i32 = -1;
/// One in this many records is sent while the new producer connects. They count for CPU, but not for latency or
/// throughput.
const WARM_UP_SHARE: u64 = 5;

/// A case with one of Kafka's tools.
struct JavaClient {
    workload: Workload,
    per_second: i32,
}

/// The cases.
pub(super) fn cases() -> Vec<Box<dyn Case>> {
    let mut cases: Vec<Box<dyn Case>> = Vec::new();
    for nodes in [Nodes::One, Nodes::Three] {
        let full = Workload {
            name: "java-full",
            about: "Kafka's `ProducerPerformance` sends records of 1 KiB at full speed, acks=all",
            nodes,
            records: if nodes == Nodes::One { 250_000 } else { 100_000 },
            value_bytes: 1024,
            stored_bytes: 1034,
            consumes: false,
            times_kafka: 3.0,
            same_batches: Some("produce-default"),
        };
        let paced = Workload {
            name: "java-5k",
            about: "Kafka's `ProducerPerformance` sends 5000 records of 1 KiB a second, acks=all; it reports whole \
                    milliseconds, which include its linger.ms of 5",
            records: if nodes == Nodes::One { 20_000 } else { 15_000 },
            same_batches: None,
            ..full
        };
        // Full speed comes first, because it warms the client and Kafka sooner.
        cases.push(Box::new(JavaClient { workload: full, per_second: FULL_SPEED }));
        cases.push(Box::new(JavaClient { workload: paced, per_second: 5000 }));
        if nodes == Nodes::One {
            let workload = Workload {
                name: "java-consume",
                about: "Kafka's `ConsumerPerformance` joins a group and reads records of 100 B from the page cache",
                records: 2_000_000,
                value_bytes: 100,
                stored_bytes: 110,
                consumes: true,
                same_batches: Some("fetch-hot"),
                ..full
            };
            cases.push(Box::new(JavaClient { workload, per_second: FULL_SPEED }));
        }
    }
    cases
}

impl JavaClient {
    fn call(&self, context: &Context<'_>, tool: &str, topic: &str) -> Result<Vec<String>> {
        let (bootstrap, records) = (context.running.address(), self.workload.count(context));
        context
            .clients
            .java()?
            .call(&format!("{tool} --bootstrap-server {bootstrap} --topic {topic} --num-records {records}"))
    }

    fn produce(&self, context: &Context<'_>, topic: &str) -> Result<Sample> {
        let tool = format!(
            "ProducerPerformance --record-size {} --throughput {} --warmup-records {} --command-property acks=all",
            self.workload.value_bytes,
            self.per_second,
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
        let (read, records) = (column(&lines, "data.consumed.in.nMsg")?, self.workload.count(context));
        ensure!(read >= records as f64, "only {read} of {records} records were consumed");
        Ok(Sample::default().with(RECORDS_PER_SECOND, column(&lines, "fetch.nMsg.sec")?))
    }
}

impl Case for JavaClient {
    fn spec(&self) -> Spec {
        let (row, seconds) = if self.workload.nodes == Nodes::One { (27, 4.5) } else { (28, 5.0) };
        let spec = self.workload.spec(row, seconds);
        // The first load of a real client reaches much code that Kafka has not compiled yet, and three JVMs share the
        // cores for that.
        let warming_seconds = match (self.per_second == FULL_SPEED && !self.workload.consumes, self.workload.nodes) {
            (true, Nodes::One) => 45.0,
            (true, Nodes::Three) => 100.0,
            (false, _) => spec.warming_seconds,
        };
        Spec { client: Some(Client::Java), warming_seconds, ..spec }
    }

    fn prepare(&self, context: &Context<'_>) -> Result<Sample> {
        self.workload.prepare(context, |topic| self.produce(context, topic))?;
        // The client must be warm even for a broker that is not warmed.
        if !context.launcher.wants_warming() {
            self.measure(context)?;
        }
        Ok(Sample::default())
    }

    fn measure(&self, context: &Context<'_>) -> Result<Sample> {
        self.workload.measure(context, |topic| self.produce(context, topic), |topic| self.consume(context, topic))
    }

    fn clean(&self, context: &Context<'_>) -> Result<()> {
        self.workload.clean(context)
    }
}
