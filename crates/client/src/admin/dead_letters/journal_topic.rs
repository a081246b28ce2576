//! The topic that remembers which letters were sent again. It must not lose an entry while the letter survives.

use super::DeadLetters;
use crate::admin::{ConfigResourceType, ConfigSource, DescribeConfigsOptions, NewTopic, only};
use crate::errors::ClientError;

/// The settings of the journal's topic. The state of a letter is unknown once it has outlasted its entry.
pub(super) const JOURNAL_SETTINGS: [(&str, &str); 3] = [
    ("cleanup.policy", "delete"),
    ("retention.ms", "-1"),
    ("retention.bytes", "-1"),
];
/// The settings that the journal's topic takes from the dead-letter topic.
const DURABILITY_SETTINGS: [&str; 4] = [
    "flush.messages",
    "flush.ms",
    "min.insync.replicas",
    "unclean.leader.election.enable",
];

impl DeadLetters {
    pub(super) async fn new_journal_topic(&self) -> Result<NewTopic, ClientError> {
        let letters = self.log.topic();
        let names = Some(DURABILITY_SETTINGS.map(str::to_owned).to_vec());
        let options = DescribeConfigsOptions {
            names,
            include_synonyms: false,
        };
        let described = self
            .admin
            .describe_configs(&[ConfigResourceType::Topic.named(letters)], &options)
            .await;
        let entries = only(described)?;

        let own = entries
            .into_iter()
            .filter(|entry| entry.source == ConfigSource::DynamicTopic);
        let mut configs: Vec<_> = own
            .filter_map(|entry| Some((entry.name, entry.value?)))
            .collect();
        configs.extend(JOURNAL_SETTINGS.map(|(name, value)| (name.to_owned(), value.to_owned())));

        let replication_factor = i16::try_from(self.replication_factor(letters).await?).ok();
        Ok(NewTopic {
            name: self.journal_topic(),
            partitions: Some(1),
            replication_factor,
            configs,
            ..NewTopic::default()
        })
    }

    /// The smallest number of replicas among the partitions, because a reassignment adds some for a while.
    pub(super) async fn replication_factor(&self, topic: &str) -> Result<usize, ClientError> {
        let described = only(self.admin.describe_topics(&[topic.to_owned()]).await)?;
        Ok(described
            .partitions
            .iter()
            .map(|partition| partition.replicas.len())
            .min()
            .unwrap_or(1))
    }
}
