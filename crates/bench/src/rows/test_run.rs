//! Row 37: a cluster of its own for one small test, from nothing to nothing.

use std::time::Instant;

use anyhow::Result;

use super::Case;
use super::context::Context;
use super::metrics::lower;
use super::spec::{Goal, Sample, Spec, Wanted};
use crate::clients::Client;
use crate::clients::librdkafka::Report;
use crate::server::Running;
use crate::statistics::ENOUGH_ROUNDS;

const TOTAL: &str = "total_s";
const CLIENT: &str = "client_s";
const TOPIC: &str = "orders";

/// The case.
pub(super) struct TestRun;

impl Case for TestRun {
    fn spec(&self) -> Spec {
        let about = "format and start one node, create a topic of one partition, produce a record and consume it in a \
                     group with librdkafka, kill the node and delete its data. Dohle runs as `dohle dev`; Kafka has no \
                     rebalance delay either, and as few partitions for offsets";

        let metrics = vec![
            lower(TOTAL, "time of the whole run", "s"),
            lower(CLIENT, "of that, in the client", "s"),
        ];

        Spec {
            goals: vec![Goal {
                metric: TOTAL.into(),
                wanted: Wanted::AtMost(0.5),
            }],
            floor: false,
            rounds: ENOUGH_ROUNDS,
            seconds: 5.0,
            // A start is cold by nature.
            warming_seconds: 0.0,
            client: Some(Client::Librdkafka),
            own_nodes: true,
            ..Spec::new(37, "test-run", about, metrics)
        }
    }

    fn measure(&self, context: &Context<'_>) -> Result<Sample> {
        let began = Instant::now();

        let report = match context.launcher.dev_command() {
            Some(mut dev) => {
                dev.arg(format!("--topic={TOPIC}"))
                    .env("TMPDIR", context.work);

                context
                    .clients
                    .librdkafka()?
                    .round_trip_within(dev, TOPIC)?
            }
            None => {
                let report = with_server(context);
                std::fs::remove_dir_all(context.own_folder())?;
                report?
            }
        };

        Ok(Sample::default()
            .with(TOTAL, began.elapsed().as_secs_f64())
            .with(CLIENT, report.seconds))
    }
}

/// Does what `dohle dev` does, for a broker that has no such command. The server is killed when it is dropped.
fn with_server(context: &Context<'_>) -> Result<Report> {
    let launcher = context.launcher;
    let folder = context.own_folder();
    std::fs::create_dir_all(&folder)?;

    let command = launcher
        .single(&folder, context.own_address)?
        .settings("offsets.topic.num.partitions=1\noffsets.topic.replication.factor=1")
        .format()?
        .command(1)?;
    let mut running = Running::start(launcher.name(), command, &folder, context.own_address)?;
    running.await_ready()?.create_topic(TOPIC, 1, &[])?;

    let round_trip = format!("round-trip {TOPIC} {}", running.address());
    context.clients.librdkafka()?.call(&round_trip)
}
