//! A cluster with one mirror, and the calls of `dohle mirror`.

use anyhow::{Context, Result, ensure};
use dohle_integration_tests::harness::cluster::{Cluster, Equipment, MIRROR_CLUSTER_ID};
use dohle_integration_tests::nodes::Builder;
use dohle_integration_tests::observer::Observer;
use dohle_integration_tests::process::Finished;
use dohle_integration_tests::waiting::PATIENCE;
use serde_json::Value;

use crate::tool_cluster::start;

const SETTINGS: &str = "group.initial.rebalance.delay.ms=0
offsets.topic.num.partitions=2
transaction.state.log.num.partitions=2";

pub(super) struct Destination {
    pub(super) observer: Observer,
    pub(super) cluster: Cluster,
}

impl Destination {
    pub(super) fn start(builder: Builder) -> Result<Self> {
        let builder = builder.cluster_id(MIRROR_CLUSTER_ID).settings(SETTINGS);
        let cluster = Cluster::start(builder, Equipment::default())?;
        Ok(Self {
            observer: cluster.observer()?,
            cluster,
        })
    }

    /// Runs a verb of `dohle mirror` with its options.
    pub(super) fn try_mirror(&self, line: &str) -> Result<Finished> {
        start(&format!(
            "mirror {line} --mirror old --bootstrap-server {}",
            self.cluster.nodes.bootstrap()
        ))?
        .finish(5 * PATIENCE)
    }

    /// The same for a call that must succeed.
    pub(super) fn mirror(&self, line: &str) -> Result<Finished> {
        let finished = self.try_mirror(line)?;
        ensure!(
            finished.status.success(),
            "mirror {line}: {}\n{}",
            finished.status,
            finished.text()
        );

        Ok(finished)
    }

    /// The description of the mirror with the topics that match a pattern.
    pub(super) fn describe(&self, topics: &str) -> Result<Value> {
        let output = self
            .mirror(&format!("describe --json --topics {topics}"))?
            .output;
        Ok(serde_json::from_str::<Value>(&output.concat())?["mirrors"][0].clone())
    }

    /// Why the first partition of a topic has failed, or null.
    pub(super) fn failure(&self, topic: &str) -> Result<Value> {
        Ok(self.describe(topic)?["topics"][0]["partitions"][0]["failure"]["cause"].clone())
    }

    /// Adds the state of the mirror and the ends of the logs to a failure.
    pub(super) fn explain(&self, result: Result<()>) -> Result<()> {
        let state = || {
            self.try_mirror("describe")
                .map_or_else(|error| error.to_string(), |it| it.text())
        };
        result.with_context(|| format!("{}\n{}", self.cluster.nodes.last_words(), state()))
    }
}
