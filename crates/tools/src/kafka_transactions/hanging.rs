//! Finds and aborts hanging transactions: those that are open in a partition, although their coordinator does not list
//! it.

use std::collections::BTreeSet;
use std::io::Write;

use clap::Args;
use dohle_client::admin::mirrors::Mirrors;
use dohle_client::admin::{ProducerState, all, only};
use dohle_client::{Admin, PartitionName};

use super::{Partition, failed_to};
use crate::table::Table;
use crate::tool::{Failure, now_ms};
use crate::{java, topics};

const MINUTE_MS: i64 = 60_000;

#[derive(Debug, Args)]
pub(super) struct Search {
    /// Search the replicas of this broker
    #[arg(long)]
    broker_id: Option<i32>,
    /// Search this topic
    #[arg(long)]
    topic: Option<String>,
    /// Only this partition of the topic
    #[arg(long)]
    partition: Option<i32>,
    /// Leave out producers that have written within this time
    #[arg(long, value_name = "MINUTES", default_value_t = 15)]
    max_transaction_timeout: i32,
}

/// A user who may not see the mirrors can still search and abort, as in Apache Kafka.
async fn visible_mirrors(admin: &Admin) -> Result<Mirrors, Failure> {
    match admin.list_mirrors().await {
        Err(error) if error.is_authorization_failure() => Ok(Mirrors::default()),
        listed => listed.map_err(failed_to("list mirrors")),
    }
}

impl Search {
    pub(super) async fn run(self, admin: &Admin, out: &mut dyn Write) -> Result<(), Failure> {
        let partitions = self.partitions(admin).await?;
        let producers = all(admin.describe_producers(&partitions, self.broker_id).await);
        let producers = producers.map_err(failed_to("describe producers"))?;
        let now = now_ms();
        let before = now - i64::from(self.max_transaction_timeout) * MINUTE_MS;
        let mut open = admin
            .find_hanging_transactions(producers, before)
            .await
            .map_err(failed_to("describe transactions"))?;

        // No coordinator of this cluster knows a copied transaction, so each one would seem to hang.
        let mirrors = visible_mirrors(admin).await?;
        let copied = open.extract_if(.., |((topic, _), _)| mirrors.is_copy(topic));
        for topic in copied.map(|((topic, _), _)| topic).collect::<BTreeSet<_>>() {
            writeln!(
                std::io::stderr(),
                "The mirror topic {topic} has an open transaction. Look for it at the source."
            )?;
        }

        let mut table = Table::new([
            "Topic",
            "Partition",
            "ProducerId",
            "ProducerEpoch",
            "CoordinatorEpoch",
            "StartOffset",
            "LastTimestamp",
            "Duration(min)",
        ]);

        for ((topic, index), it) in open {
            let minutes = now.saturating_sub(it.last_timestamp) / MINUTE_MS;
            table.add([
                &topic,
                &index,
                &it.producer_id,
                &it.producer_epoch,
                &it.coordinator_epoch,
                &it.current_txn_start_offset,
                &it.last_timestamp,
                &minutes,
            ]);
        }

        Ok(table.write(out)?)
    }

    async fn partitions(&self, admin: &Admin) -> Result<BTreeSet<PartitionName>, Failure> {
        let mut replicas = match (&self.topic, self.partition) {
            (None, _) if self.broker_id.is_none() => {
                return Err(Failure::text(
                    "The `find-hanging` command requires either --topic or --broker-id to limit the scope of the search",
                ));
            }
            (None, Some(_)) => {
                return Err(Failure::text(
                    "The --partition argument requires --topic to be provided",
                ));
            }
            (None, None) => topics::replicas(admin.list_topics().await?),
            (Some(topic), Some(index)) => return Ok(BTreeSet::from([(topic.clone(), index)])),
            (Some(topic), None) => admin.list_replicas(std::slice::from_ref(topic)).await?,
        };

        if replicas.is_empty()
            && let Some(topic) = &self.topic
        {
            return Err(Failure::text(format!("Topic {topic} does not exist")));
        }

        replicas.retain(|_, brokers| self.broker_id.is_none_or(|id| brokers.contains(&id)));
        Ok(replicas.into_keys().collect())
    }
}

#[derive(Debug, Args)]
pub(super) struct Abort {
    #[command(flatten)]
    partition: Partition,
    /// The first offset of the transaction, which find-hanging shows
    #[arg(long, required_unless_present = "producer_id")]
    start_offset: Option<u64>,
    /// Instead of the offset: the id of the producer
    #[arg(long)]
    producer_id: Option<i64>,
    /// With --producer-id: its epoch
    #[arg(long)]
    producer_epoch: Option<i16>,
    /// With --producer-id: the epoch of its coordinator
    #[arg(long, allow_negative_numbers = true)]
    coordinator_epoch: Option<i32>,
}

impl Abort {
    pub(super) async fn run(self, admin: &Admin) -> Result<(), Failure> {
        // The leader of a mirror would confirm the marker, and drop it.
        if visible_mirrors(admin)
            .await?
            .is_copy(&self.partition.name().0)
        {
            return Err(Failure::text(
                "The topic is a mirror. Abort the transaction at its source.",
            ));
        }

        let producer = self.producer(admin).await?;
        let step = format!("abort transaction of producer {}", producer.producer_id);
        admin
            .abort_transaction(&self.partition.name(), &producer)
            .await
            .map_err(failed_to(step))
    }

    async fn producer(&self, admin: &Admin) -> Result<ProducerState, Failure> {
        let Some(offset) = self.start_offset else {
            let missing =
                |option: &str| Failure::text(format!("Missing required argument --{option}"));
            return Ok(ProducerState {
                producer_id: self.producer_id.ok_or_else(|| missing("producer-id"))?,
                producer_epoch: self
                    .producer_epoch
                    .ok_or_else(|| missing("producer-epoch"))?
                    .into(),
                coordinator_epoch: self
                    .coordinator_epoch
                    .ok_or_else(|| missing("coordinator-epoch"))?,
                ..Default::default()
            });
        };

        let name = java::partition(&self.partition.name());
        let producers = only(
            admin
                .describe_producers(&BTreeSet::from([self.partition.name()]), None)
                .await,
        );
        let producers = producers.map_err(failed_to(format!(
            "validate producer state for partition {name}"
        )))?;
        let found = producers
            .into_iter()
            .find(|it| u64::try_from(it.current_txn_start_offset) == Ok(offset));

        found.ok_or_else(|| {
            Failure::text(format!(
                "Could not find any open transactions starting at offset {offset} on partition {name}"
            ))
        })
    }
}
