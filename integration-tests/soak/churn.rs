//! Topics, producers, transactional ids and groups that are used once. The nodes have to forget them.

use anyhow::Result;
use dohle_integration_tests::observer::Observer;
use dohle_integration_tests::waiting::PATIENCE;
use rdkafka::ClientConfig;
use rdkafka::producer::{BaseProducer, Producer};

use crate::topics::{PLAIN, TIERING};

/// The number of rounds for which a topic lives. Its records reach the bucket in that time.
const TOPIC_ROUNDS: usize = 2;
/// The number of groups and of transactional ids in each round. It lets those that never expire stand out.
const IDS: usize = 3;

/// Makes those of a round, and deletes the topic of an earlier one. The cluster must be healthy.
pub(crate) fn play(bootstrap: &str, round: usize) -> Result<()> {
    let observer = Observer::new(bootstrap)?;
    let name = |round| format!("passing-{round}");
    observer.create_topic(&name(round), 1, &TIERING)?;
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
