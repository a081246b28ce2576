//! What an operator should know before records are sent again.

use std::collections::BTreeSet;

use dohle_protocol::ErrorCode;

use super::journal_topic::JOURNAL_SETTINGS;
use super::{DeadLetter, DeadLetters, RecordName};
use crate::admin::{ConfigResourceType, DescribeConfigsOptions, counted, only};
use crate::errors::ClientError;

impl DeadLetters {
    /// Sentences on the harm that sending the records of `letters` may do, and on what could not be checked.
    pub async fn warnings(&mut self, letters: &[DeadLetter]) -> Vec<String> {
        let mut warnings = self.admin.warn_of_other_readers(&self.group, letters).await;
        let mut note = |subject: &str, checked: Result<Option<String>, ClientError>| match checked {
            Ok(warning) => warnings.extend(warning),
            Err(error) if error.code() == Some(ErrorCode::UnknownTopicOrPartition) => {}
            Err(error) => warnings.push(format!(
                "It is not known whether {subject}: {}",
                error.message()
            )),
        };

        for topic in BTreeSet::from_iter(letters.iter().map(|letter| &letter.record.topic)) {
            note(
                &format!("the topic {topic} is compacted"),
                self.warn_of_compaction(topic).await,
            );
        }

        note(
            "any record belongs to an aborted transaction",
            self.warn_of_transactions(letters).await,
        );

        if self.journal_log.is_some() {
            note(
                &format!("the topic {} keeps its records", self.journal_topic()),
                self.warn_of_journal().await,
            );
            note(
                &format!("the topic {} has enough replicas", self.journal_topic()),
                self.warn_of_replicas().await,
            );
        }

        warnings
    }

    async fn setting(&self, topic: &str, name: &str) -> Result<String, ClientError> {
        let options = DescribeConfigsOptions {
            names: Some(vec![name.to_owned()]),
            include_synonyms: false,
        };
        let entries = only(
            self.admin
                .describe_configs(&[ConfigResourceType::Topic.named(topic)], &options)
                .await,
        )?;

        Ok(entries
            .into_iter()
            .find(|entry| entry.name == name)
            .and_then(|entry| entry.value)
            .unwrap_or_default())
    }

    async fn warn_of_replicas(&self) -> Result<Option<String>, ClientError> {
        let journal = self.journal_topic();
        let letters = self.log.topic();
        let has_fewer =
            self.replication_factor(&journal).await? < self.replication_factor(letters).await?;

        Ok(has_fewer.then(|| {
            format!(
                "The topic {journal} has fewer replicas than {letters}, so a lost disk can cause records to be sent \
                 twice. Add replicas with kafka-reassign-partitions."
            )
        }))
    }

    async fn warn_of_compaction(&self, topic: &str) -> Result<Option<String>, ClientError> {
        let warning = format!(
            "The topic {topic} is compacted, so each record replaces any later value of its key."
        );
        Ok(self
            .setting(topic, "cleanup.policy")
            .await?
            .contains("compact")
            .then_some(warning))
    }

    /// Whether a record belongs to a transaction that was aborted, or is not known to be committed.
    pub(super) async fn is_uncommitted(
        &mut self,
        record: &RecordName,
    ) -> Result<bool, ClientError> {
        match self.source_of(record).await? {
            Some(source) => source.is_uncommitted(record.partition, record.offset).await,
            None => Ok(false),
        }
    }

    async fn warn_of_transactions(
        &mut self,
        letters: &[DeadLetter],
    ) -> Result<Option<String>, ClientError> {
        let mut uncommitted: Vec<&RecordName> = Vec::new();
        for DeadLetter { record, .. } in letters {
            if self.is_uncommitted(record).await? {
                uncommitted.push(record);
            }
        }

        let count = counted(uncommitted.len(), "record");
        Ok(uncommitted.first().map(|first| {
            format!(
                "There is a letter for {count} whose transaction was aborted or may be open, beginning with {first}. \
                 Such records are only sent with --include-uncertain, because all readers would receive them."
            )
        }))
    }

    async fn warn_of_journal(&self) -> Result<Option<String>, ClientError> {
        let topic = self.journal_topic();
        let mut needed = Vec::new();
        for (name, value) in JOURNAL_SETTINGS {
            if self.setting(&topic, name).await? != value {
                needed.push(format!("{name}={value}"));
            }
        }

        let warning = format!(
            "The topic {topic} forgets which records were sent, unless it gets {}.",
            needed.join(",")
        );
        Ok((!needed.is_empty()).then_some(warning))
    }
}
