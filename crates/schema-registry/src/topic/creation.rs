//! Creates the topic with the first change, and checks its settings before each one.

use dohle_client::admin::{ConfigResourceType, DescribeConfigsOptions, Execution, NewTopic};
use dohle_client::{Admin, ClientError};
use dohle_protocol::ErrorCode;

use super::{PATIENCE, Topic};

const CLEANUP_POLICY: &str = "cleanup.policy";
/// The largest schema, with the escapes of JSON.
const MESSAGE_BYTES_MAX: usize = 4 * dohle_schemas::limits::TEXT_BYTES_MAX;

impl Topic {
    /// Makes sure that the topic exists, and deletes nothing by age or size.
    pub(super) async fn prepare(&self) -> Result<(), ClientError> {
        if self.open(&self.cluster).await?.is_none() {
            return self.create().await;
        }

        let admin = Admin::new(self.cluster.clone());
        let options = DescribeConfigsOptions {
            names: Some(vec![CLEANUP_POLICY.to_owned()]),
            include_synonyms: false,
        };
        for entries in admin
            .describe_configs(&[ConfigResourceType::Topic.named(&self.name)], &options)
            .await
            .into_values()
        {
            let policy = entries?
                .into_iter()
                .find(|entry| entry.name == CLEANUP_POLICY)
                .and_then(|entry| entry.value);
            if policy.as_deref().map(str::trim) != Some("compact") {
                let text = format!(
                    "The topic {} could lose schemas. Set its {CLEANUP_POLICY} to compact.",
                    self.name
                );
                return Err(ClientError::refused(
                    ErrorCode::InvalidConfig.code(),
                    Some(&text),
                ));
            }
        }

        Ok(())
    }

    async fn create(&self) -> Result<(), ClientError> {
        let replicas = self.replica_count().await?;
        let configs = [
            (CLEANUP_POLICY, "compact".to_owned()),
            // Apache Kafka would confirm an id that is only in memory.
            ("flush.messages", "1".to_owned()),
            ("max.message.bytes", MESSAGE_BYTES_MAX.to_string()),
            (
                "min.insync.replicas",
                if replicas > 2 { 2 } else { 1 }.to_string(),
            ),
            ("unclean.leader.election.enable", "false".to_owned()),
        ];

        let topic = NewTopic {
            name: self.name.clone(),
            partitions: Some(1),
            replication_factor: Some(replicas),
            assignment: Vec::new(),
            configs: configs.map(|(name, value)| (name.to_owned(), value)).into(),
        };

        if !self.create_unless_present(topic).await? {
            // Another instance was quicker. The next attempt checks its topic.
            return Err(ClientError::TimedOut(format!(
                "The topic {} is being created.",
                self.name
            )));
        }

        tracing::info!(
            topic = self.name,
            replicas,
            "the schema registry has created its topic"
        );

        if replicas < self.replication_factor {
            let wanted = self.replication_factor;
            tracing::warn!(
                wanted,
                replicas,
                "the topic of the schema registry has fewer replicas, for lack of brokers"
            );
        }

        Ok(())
    }

    /// The replication factor of a new topic.
    pub(super) async fn replica_count(&self) -> Result<i16, ClientError> {
        let brokers = self
            .cluster
            .operation_within("metadata", PATIENCE)
            .nodes()
            .await?
            .len();

        Ok(i16::try_from(brokers)
            .unwrap_or(i16::MAX)
            .clamp(1, self.replication_factor))
    }

    /// Creates a topic unless it exists. Returns whether this call has created it.
    pub(super) async fn create_unless_present(&self, topic: NewTopic) -> Result<bool, ClientError> {
        let denial = format!("It needs the right Create on the topic {}.", topic.name);
        let results = Admin::new(self.cluster.clone())
            .create_topics(&[topic], Execution::Apply)
            .await;
        match results.into_values().collect() {
            Err::<(), ClientError>(error)
                if error.code() == Some(ErrorCode::TopicAlreadyExists) =>
            {
                Ok(false)
            }
            Err(error) if error.code() == Some(ErrorCode::TopicAuthorizationFailed) => Err(
                ClientError::refused(ErrorCode::TopicAuthorizationFailed.code(), Some(&denial)),
            ),
            created => created.map(|()| true),
        }
    }
}
