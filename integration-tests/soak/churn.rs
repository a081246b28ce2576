//! Topics, ACLs, producers, transactional ids and groups that are used once. The nodes have to forget them.

use anyhow::Result;
use dohle_integration_tests::harness::cluster::Cluster;
use dohle_integration_tests::observer::Observer;
use dohle_integration_tests::waiting::PATIENCE;
use rdkafka::ClientConfig;
use rdkafka::producer::{BaseProducer, Producer};

use crate::topics::{PLAIN, TIERING};

/// The number of rounds for which a topic lives. Its records reach the bucket in that time.
const TOPIC_ROUNDS: usize = 2;
/// The number of groups and of transactional ids in each round. It lets those that never expire stand out.
const IDS: usize = 3;

/// Writes 40,000 metadata records with 6 MB, by creating and deleting ACLs.
///
/// A controller keeps the last 20,000 records, and up to 4 MiB in the write buffer of its log. The rounds would take
/// hours to fill these buffers, and the rising memory would look like a leak, or hide one.
pub(crate) fn fill_controller_buffers(cluster: &Cluster) -> Result<()> {
    let topic = "x".repeat(240);
    let principals: Vec<String> = (0..1000)
        .map(|number| format!("--allow-principal User:passing-{number}"))
        .collect();
    let principals = principals.join(" ");

    for _ in 0..20 {
        cluster.tool(&format!(
            "kafka-acls --add --topic {topic} --operation Read {principals}"
        ))?;
        cluster.tool(&format!(
            "kafka-acls --remove --force --topic {topic} --operation Read {principals}"
        ))?;
    }

    Ok(())
}

/// Makes those of a round, and deletes the topic of an earlier one. The cluster must be healthy.
pub(crate) fn play(bootstrap: &str, round: usize) -> Result<()> {
    let observer = Observer::new(bootstrap)?;
    let name = |round| format!("passing-{round}");
    observer.create_topic(&name(round), 1, TIERING)?;
    observer.send_numbered(&name(round), 0, "value", 10)?;

    for id in (0..IDS).map(|index| format!("{}-{index}", name(round))) {
        observer.commit(&id, PLAIN.name, &[(0, 0, "")])?;

        let producer: BaseProducer = ClientConfig::new()
            .set("bootstrap.servers", bootstrap)
            .set("transactional.id", id)
            .create()?;
        producer.init_transactions(PATIENCE)?;
    }

    round
        .checked_sub(TOPIC_ROUNDS)
        .map_or(Ok(()), |earlier| observer.delete_topic(&name(earlier)))
}
