//! The state of the topic under load, as a client sees it while brokers are away.

use std::time::Duration;

use anyhow::{Context, Result};
use rdkafka::ClientConfig;
use rdkafka::consumer::{BaseConsumer, Consumer};

const ANSWER_MAX: Duration = Duration::from_secs(1);
/// How long the client waits for a broker, which may be paused, before it turns to another one.
const BROKER_ANSWER_MAX_MS: &str = "500";

/// A partition's leader and replicas.
#[derive(Debug, Clone)]
pub(crate) struct Partition {
    pub(crate) index: i32,
    /// The leader, -1 if there is none.
    pub(crate) leader: i32,
    pub(crate) replicas: usize,
    /// The number of replicas that have all acknowledged records.
    pub(crate) in_sync: usize,
}

/// Asks the brokers about the topic.
pub(crate) struct Topic {
    name: String,
    client: BaseConsumer,
}

impl Topic {
    /// Creates the client. Does not connect yet.
    ///
    /// # Errors
    /// The client refuses its configuration.
    pub(crate) fn new(bootstrap: &str, name: &str) -> Result<Self> {
        let mut settings = ClientConfig::new();
        settings
            .set("bootstrap.servers", bootstrap)
            .set("reconnect.backoff.max.ms", "200");
        settings.set("socket.timeout.ms", BROKER_ANSWER_MAX_MS);

        Ok(Self {
            name: name.to_owned(),
            client: settings.create().context("client")?,
        })
    }

    /// All partitions, or `None` if no broker answers in time.
    pub(crate) fn partitions(&self) -> Option<Vec<Partition>> {
        let metadata = self
            .client
            .fetch_metadata(Some(&self.name), ANSWER_MAX)
            .ok()?;
        let partitions = metadata.topics().first()?.partitions();
        let partitions = partitions.iter().map(|partition| Partition {
            index: partition.id(),
            leader: partition.leader(),
            replicas: partition.replicas().len(),
            in_sync: partition.isr().len(),
        });

        Some(partitions.collect())
    }
}
