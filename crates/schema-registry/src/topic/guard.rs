//! A second, empty topic shows that the registry's topic has been in use, even after that one was deleted.
//!
//! The guard topic is created only after a note is committed, and before any change. So a topic without that note,
//! which is read after the guard topic was seen, is not the one that has given out the ids.

use dohle_client::admin::NewTopic;
use dohle_client::{ClientError, Cluster};
use dohle_protocol::ErrorCode;

use super::{PATIENCE, Topic};

/// The name of the guard topic of `topic`.
pub(crate) fn guard_name(topic: &str) -> String {
    format!("{topic}-guard")
}

impl Topic {
    /// Whether the guard topic exists. Fails if the registry may not describe it.
    pub(super) async fn has_guard(&self, cluster: &Cluster) -> Result<bool, ClientError> {
        let name = guard_name(&self.name);
        let metadata = cluster
            .operation_within("metadata", PATIENCE)
            .metadata(Some(std::slice::from_ref(&name)))
            .await?;

        let lacking = || ClientError::Disconnected("the response lacks the topic".to_owned());
        let code = metadata.topics.first().ok_or_else(lacking)?.error_code;
        if code == ErrorCode::UnknownTopicOrPartition.code() {
            return Ok(false);
        }

        ClientError::check(
            code,
            Some(&format!(
                "It needs the rights Describe and Create on the topic {name}."
            )),
        )?;

        Ok(true)
    }

    /// Like [`Self::has_guard`], but for reading, which needs no right on the guard topic. Each change looks again.
    pub(super) async fn has_visible_guard(&self) -> Result<bool, ClientError> {
        match self.has_guard(&self.cluster.without_retries()).await {
            Err(error) if error.code() == Some(ErrorCode::TopicAuthorizationFailed) => Ok(false),
            other => other,
        }
    }

    /// Looks for the guard topic again if the state says that ids are lost, because both topics may have been deleted.
    /// Returns whether that was the reason.
    pub(super) async fn forget_deleted_guard(&self) -> Result<bool, ClientError> {
        let has_forgotten_ids = self.state().has_forgotten_ids();
        if !has_forgotten_ids || self.has_visible_guard().await? {
            return Ok(false);
        }

        self.contents.borrow_mut().state.set_guard(false);
        Ok(!self.state().has_forgotten_ids())
    }

    pub(super) async fn create_guard(&self) -> Result<(), ClientError> {
        let name = guard_name(&self.name);

        // The topic is never read, but a partition without a leader would raise alarms.
        let replicas = self.replica_count().await?;
        self.create_unless_present(NewTopic {
            name,
            partitions: Some(1),
            replication_factor: Some(replicas),
            assignment: Vec::new(),
            configs: Default::default(),
        })
        .await
        .map(drop)
    }
}
