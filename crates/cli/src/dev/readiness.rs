//! Creates the users and the topics, empties the cluster, and waits until the nodes show the result. It asks each node,
//! because a client may ask any.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use anyhow::{Context, anyhow, bail};
use dohle_client::admin::{Execution, NewTopic};
use dohle_client::{Admin, ClientError, Cluster, Route, ScramHash, new_credential};
use dohle_model::Uuid;
use dohle_protocol::messages::{
    AlterUserScramCredentialsRequest, FindCoordinatorRequest, MetadataRequest, MetadataResponse,
};
use dohle_protocol::{ErrorCode, Request};
use dohle_security::scram::ITERATIONS_MIN;
use tokio::time::{sleep, timeout};

use super::cluster::DevCluster;
use super::say;

/// How long a start of the cluster or of a node may take.
pub(super) const START_MAX: Duration = Duration::from_secs(60);
/// The delay between two requests to a node.
const POLL_INTERVAL: Duration = Duration::from_millis(3);
/// How long one question may take. The node may have been frozen in the meantime.
const ANSWER_MAX: Duration = Duration::from_secs(2);

/// The internal topics, each with its `key_type` in FindCoordinator.
const INTERNAL_TOPICS: [(&str, i8); 3] = [
    ("__consumer_offsets", 0),
    ("__transaction_state", 1),
    ("__share_group_state", 2),
];

/// A client of the cluster.
pub(super) struct Probe<'a> {
    cluster: &'a DevCluster<'a>,
    client: Cluster,
}

impl<'a> Probe<'a> {
    pub(super) fn new(cluster: &'a DevCluster<'a>) -> anyhow::Result<Self> {
        // Refused connections are expected here.
        let client = Cluster::new(&cluster.layout.internal_client(), "dohle-dev", |_| {})
            .map_err(|error| anyhow!(error.message()))?;
        Ok(Self { cluster, client })
    }

    /// Returns once every node knows all brokers, the internal topics and `topics`, and each partition has a leader.
    pub(super) async fn prepare(&self, topics: &[NewTopic]) -> anyhow::Result<()> {
        let node_count = usize::from(self.cluster.folder.node_count);
        self.wait_until_all_see(|metadata| metadata.brokers.len() == node_count)
            .await;
        self.create_users().await?;

        let ((), existing) = tokio::try_join!(self.create_internal_topics(), self.create(topics))?;
        for topic in existing {
            say(&format!(
                "the topic {} exists, and keeps its partitions and settings",
                topic.name
            ));
        }

        self.wait_for_topics(topics).await;
        Ok(())
    }

    /// Deletes all topics, and creates the internal ones and `topics` again. Groups, transactions and schemas end with
    /// their topics. All nodes must be running.
    ///
    /// The rest of the metadata stays. Above all, the cluster gives no producer an id that an older one still uses.
    pub(super) async fn empty(&self, topics: &[NewTopic]) -> anyhow::Result<()> {
        self.delete(|_| true).await?;

        // A client of the application may have had a topic created automatically, with other partitions.
        let mut missing = self.create(topics).await?;
        while !missing.is_empty() {
            self.delete(|name| missing.iter().any(|topic| topic.name == name))
                .await?;
            missing = self.create(&missing).await?;
        }

        self.create_internal_topics().await?;
        self.wait_for_topics(topics).await;
        Ok(())
    }

    /// Deletes the topics with some names in one step, and returns once no node knows them.
    async fn delete(&self, is_chosen: impl Fn(&str) -> bool) -> anyhow::Result<()> {
        let mut doomed = BTreeMap::new();
        for id in self.cluster.running() {
            let metadata = self
                .metadata_of(id)
                .await
                .map_err(|error| anyhow!(error.message()))?;
            let topics = metadata
                .topics
                .into_iter()
                .filter_map(|topic| Some((topic.name?, topic.topic_id)));
            doomed.extend(topics.filter(|(name, _)| is_chosen(name)));
        }

        let names: Vec<String> = doomed.keys().cloned().collect();
        for (name, result) in Admin::new(self.client.clone()).delete_topics(&names).await {
            match result {
                Err(error) if error.code() != Some(ErrorCode::UnknownTopicOrPartition) => {
                    bail!("cannot delete the topic {name}: {}", error.message())
                }
                _ => {}
            }
        }

        let ids: BTreeSet<Uuid> = doomed.into_values().collect();
        self.wait_until_all_see(|metadata| {
            !metadata
                .topics
                .iter()
                .any(|topic| ids.contains(&topic.topic_id))
        })
        .await;
        Ok(())
    }

    async fn wait_for_topics(&self, topics: &[NewTopic]) {
        let names = INTERNAL_TOPICS
            .iter()
            .map(|(name, _)| *name)
            .chain(topics.iter().map(|topic| topic.name.as_str()));
        let is_ready = |metadata: &MetadataResponse| {
            let exists = |name| {
                metadata
                    .topics
                    .iter()
                    .any(|topic| topic.name.as_deref() == Some(name))
            };

            let mut partitions = metadata.topics.iter().flat_map(|topic| &topic.partitions);
            names.clone().all(exists)
                && partitions
                    .all(|it| it.leader_id >= 0 && it.isr_nodes.len() == it.replica_nodes.len())
        };

        self.wait_until_all_see(is_ready).await;
    }

    /// Returns once a node that has been started is in sync, and the replicas that have waited for it. Without a quorum
    /// it cannot be, so this returns at once.
    pub(super) async fn wait_for_node(&self, id: u8) -> anyhow::Result<()> {
        let is_in_sync = |metadata: &MetadataResponse| {
            let own = i32::from(id);
            let running = self.cluster.running();
            let is_running = |replica: &i32| running.iter().any(|id| i32::from(*id) == *replica);
            let partitions = metadata.topics.iter().flat_map(|topic| &topic.partitions);
            let mut own_partitions = partitions.filter(|it| it.replica_nodes.contains(&own));

            metadata.brokers.iter().any(|broker| broker.node_id == own)
                && own_partitions.all(|it| {
                    // A partition may have to wait for the replica with the latest records.
                    let waits_for_another =
                        it.leader_id < 0 && !it.replica_nodes.iter().all(is_running);
                    let mut running = it
                        .replica_nodes
                        .iter()
                        .filter(|replica| is_running(replica));

                    waits_for_another
                        || (it.leader_id >= 0
                            && running.all(|replica| it.isr_nodes.contains(replica)))
                })
        };

        while self.cluster.running().contains(&id) {
            if !self.cluster.has_quorum() || self.all_see(&is_in_sync).await {
                return Ok(());
            }

            sleep(POLL_INTERVAL).await;
        }

        bail!("node {id} has stopped before it was in sync")
    }

    async fn wait_until_all_see(&self, condition: impl Fn(&MetadataResponse) -> bool) {
        while !self.all_see(&condition).await {
            sleep(POLL_INTERVAL).await;
        }
    }

    async fn all_see(&self, condition: &impl Fn(&MetadataResponse) -> bool) -> bool {
        for id in self.cluster.running() {
            let Ok(Ok(metadata)) = timeout(ANSWER_MAX, self.metadata_of(id)).await else {
                return false;
            };

            // Another broker may have taken the port. It must not get our topics.
            if metadata.cluster_id.as_ref() != Some(&self.cluster.folder.cluster_id)
                || !condition(&metadata)
            {
                return false;
            }
        }

        true
    }

    async fn metadata_of(&self, id: u8) -> Result<MetadataResponse, ClientError> {
        let request = MetadataRequest {
            topics: None,
            ..Default::default()
        };

        self.ask_node(id, &request).await
    }

    async fn ask_node<Q: Request>(&self, id: u8, request: &Q) -> Result<Q::Response, ClientError> {
        let port = self.cluster.layout.node(id).internal_address().port;
        let mut connection = self.client.open_address("127.0.0.1", port).await?;
        connection.call(request).await
    }

    /// Gives the users their credentials for SCRAM. A node answers a change once its own metadata has it, so each node
    /// is asked.
    async fn create_users(&self) -> anyhow::Result<()> {
        for user in &self.cluster.layout.security.users {
            // One request can make only one change to a user.
            for hash in [ScramHash::Sha256, ScramHash::Sha512] {
                let request = AlterUserScramCredentialsRequest {
                    upsertions: vec![new_credential(
                        &user.name,
                        hash,
                        ITERATIONS_MIN,
                        &user.password,
                    )],
                    deletions: Vec::new(),
                };

                for id in self.cluster.running() {
                    let altered = self.ask_node(id, &request).await.and_then(|response| {
                        let mut results = response.results.iter();
                        results.try_for_each(|it| {
                            ClientError::check(it.error_code, it.error_message.as_deref())
                        })
                    });

                    altered
                        .map_err(|error| anyhow!("--user {}: {}", user.name, error.message()))?;
                }
            }
        }

        Ok(())
    }

    /// Has a broker create the internal topics as it would for the first client, which would have to ask again after a
    /// delay.
    async fn create_internal_topics(&self) -> anyhow::Result<()> {
        // The key of a share coordinator names a partition. Other coordinators take any key.
        let key = format!("dohle-dev:{}:0", Uuid::ZERO);
        for (name, key_type) in INTERNAL_TOPICS {
            let request = FindCoordinatorRequest {
                key: String::new(),
                key_type,
                coordinator_keys: vec![key.clone()],
            };
            let found = self
                .client
                .call(Route::Any, &request)
                .await
                .and_then(|found| {
                    found.coordinators.iter().try_for_each(|it| {
                        ClientError::check(it.error_code, it.error_message.as_deref())
                    })
                });

            if let Some(error) = found.err().filter(|error| !error.is_transient()) {
                bail!("cannot create the topic {name}: {}", error.message());
            }
        }

        Ok(())
    }

    /// Returns the topics that have existed before.
    async fn create(&self, topics: &[NewTopic]) -> anyhow::Result<Vec<NewTopic>> {
        let mut existing = Vec::new();
        if topics.is_empty() {
            return Ok(existing);
        }

        let admin = Admin::new(self.client.clone());
        for (name, result) in admin.create_topics(topics, Execution::Apply).await {
            match result {
                Err(error) if error.code() == Some(ErrorCode::TopicAlreadyExists) => {
                    existing.extend(topics.iter().find(|topic| topic.name == name).cloned());
                }
                result => result
                    .map_err(|error| anyhow!(error.message()))
                    .with_context(|| format!("--topic {name}"))?,
            }
        }

        Ok(existing)
    }
}
