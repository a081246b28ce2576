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
use crate::server::cluster::Cluster;
use crate::statistics::ENOUGH_ROUNDS;

const TOTAL: &str = "total_s";
const CLIENT: &str = "client_s";
const TOPIC: &str = "orders";

/// A case with one node or three.
pub(super) struct TestRun {
    pub(super) nodes: u16,
}

impl Case for TestRun {
    fn spec(&self) -> Spec {
        let (name, size, goal) = if self.nodes == 1 {
            ("test-run", "one node", 0.5)
        } else {
            ("test-run-cluster", "three nodes", 1.5)
        };
        let about = format!(
            "format and start {size}, create a topic of one partition, produce a record and consume it in a group with librdkafka, kill \
             the nodes and delete their data. Dohle runs as `dohle dev`; Kafka has no rebalance delay either, and as few \
             partitions for offsets"
        );

        let metrics = vec![
            lower(TOTAL, "time of the whole run", "s"),
            lower(CLIENT, "of that, in the client", "s"),
        ];

        Spec {
            goals: vec![Goal {
                metric: TOTAL.into(),
                wanted: Wanted::AtMost(goal),
            }],
            floor: false,
            rounds: ENOUGH_ROUNDS,
            seconds: 5.0 * f64::from(self.nodes),
            // A start is cold by nature.
            warming_seconds: 0.0,
            client: Some(Client::Librdkafka),
            own_nodes: true,
            ..Spec::new(37, name, about, metrics)
        }
    }

    fn measure(&self, context: &Context<'_>) -> Result<Sample> {
        let began = Instant::now();

        let report = match context.launcher.dev_command() {
            Some(mut dev) => {
                dev.args([
                    format!("--nodes={}", self.nodes),
                    format!("--topic={TOPIC}"),
                ])
                .env("TMPDIR", context.work);

                context
                    .clients
                    .librdkafka()?
                    .round_trip_within(dev, TOPIC)?
            }
            None => {
                let report = self.with_servers(context);
                std::fs::remove_dir_all(context.own_folder())?;
                report?
            }
        };

        Ok(Sample::default()
            .with(TOTAL, began.elapsed().as_secs_f64())
            .with(CLIENT, report.seconds))
    }
}

impl TestRun {
    /// Does what `dohle dev` does, for a broker that has no such command. The servers are killed when they are dropped.
    fn with_servers(&self, context: &Context<'_>) -> Result<Report> {
        let launcher = context.launcher;
        let folder = context.own_folder();
        let settings = format!(
            "offsets.topic.num.partitions={0}\noffsets.topic.replication.factor={0}",
            self.nodes
        );

        let round_trip = |address| {
            context
                .clients
                .librdkafka()?
                .call(&format!("round-trip {TOPIC} {address}"))
        };

        std::fs::create_dir_all(&folder)?;

        if self.nodes == 1 {
            let command = launcher
                .single(&folder, context.own_address)?
                .settings(&settings)
                .format()?
                .command(1)?;
            let mut running =
                Running::start(launcher.name(), command, &folder, context.own_address)?;
            running.await_ready()?.create_topic(TOPIC, 1, &[])?;
            return round_trip(running.address());
        }

        let cluster = Cluster::start(launcher, &folder, context.cluster_address, false, &settings)?;
        cluster.create_topic(TOPIC, &Cluster::SPREAD[..1])?;
        round_trip(cluster.address(1))
    }
}
