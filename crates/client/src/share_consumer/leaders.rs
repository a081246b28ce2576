//! The leaders of a share consumer's partitions.
//!
//! A partition loses its leader with any error, and is not fetched until the next lookup. So the delay between lookups
//! is also the backoff of fetches.

use std::collections::BTreeMap;
use std::sync::Arc;

use dohle_model::BrokerId;
use dohle_protocol::messages::metadata_request::MetadataRequestTopic;
use dohle_protocol::messages::{MetadataRequest, MetadataResponse};
use dohle_seams::Backoff;
use tokio::task::JoinSet;
use tokio::time::{Instant, sleep_until};

use super::settings::Settings;
use super::{Partitions, TopicIdPartition, joined};
use crate::cluster::{Cluster, Route};
use crate::errors::ClientError;

pub(super) struct Leaders {
    cluster: Cluster,
    settings: Arc<Settings>,
    leaders: BTreeMap<TopicIdPartition, BrokerId>,
    /// The request that is under way, if there is one. It outlives a cancelled call of `refresh`.
    lookup: JoinSet<Result<MetadataResponse, ClientError>>,
    last_lookup: Option<Instant>,
    /// The delay between lookups. It doubles as long as one lookup follows the other.
    backoff: Backoff,
}

impl Leaders {
    pub(super) fn new(cluster: Cluster, settings: Arc<Settings>) -> Self {
        let backoff = Backoff::new(settings.backoff, settings.backoff_max);
        Self {
            cluster,
            settings,
            leaders: BTreeMap::new(),
            lookup: JoinSet::new(),
            last_lookup: None,
            backoff,
        }
    }

    /// The partitions that each broker leads. Those without a known leader are missing.
    pub(super) fn by_broker(&self, partitions: &Partitions) -> BTreeMap<BrokerId, Partitions> {
        let mut by_broker = BTreeMap::<BrokerId, Partitions>::new();
        for partition in partitions {
            if let Some(leader) = self.leaders.get(partition) {
                by_broker.entry(*leader).or_default().insert(*partition);
            }
        }

        by_broker
    }

    /// Forgets the leader of a partition that has answered with a transient error.
    pub(super) fn forget(&mut self, partition: TopicIdPartition, error: &ClientError) {
        self.leaders.remove(&partition);
        self.warn_if_lasting(format!(
            "Partition {}-{} cannot be read yet: {error}",
            self.settings.topic, partition.1
        ));
    }

    pub(super) fn forget_broker(&mut self, broker: BrokerId) {
        self.leaders.retain(|_, leader| *leader != broker);
    }

    /// Waits until the next lookup is due, and makes it. May be cancelled.
    ///
    /// # Errors
    /// If the topic cannot be read, and the error is permanent.
    pub(super) async fn refresh(&mut self, assignment: &Partitions) -> Result<(), ClientError> {
        if self.lookup.is_empty() {
            let is_complete = !self.leaders.is_empty()
                && assignment.iter().all(|it| self.leaders.contains_key(it));
            let backoff = self.backoff.current_delay();
            let delay = if is_complete {
                self.settings.metadata_max_age.max(backoff)
            } else {
                backoff
            };

            if let Some(last) = self.last_lookup {
                sleep_until(last + delay).await;
            }

            self.look_up();
        }

        let Some(metadata) = self.lookup.join_next().await else {
            return Ok(());
        };

        let backoff_max = self.settings.backoff_max;
        let is_repeated = self
            .last_lookup
            .replace(Instant::now())
            .is_some_and(|last| last.elapsed() < backoff_max * 2);
        if !is_repeated {
            self.backoff.reset();
        }

        self.backoff.next_delay();

        match joined(metadata).and_then(|metadata| self.update(metadata)) {
            Err(error) if !error.is_temporary() => return Err(error),
            Err(error @ ClientError::Refused { .. }) => {
                self.warn_if_lasting(format!(
                    "waiting for topic {}: {error}",
                    self.settings.topic
                ));
            }
            // The cluster has reported the addresses that do not answer.
            Err(_) => {}
            Ok(()) => {
                let is_current = |id| {
                    self.leaders
                        .keys()
                        .next()
                        .is_none_or(|(topic_id, _)| topic_id == id)
                };

                if let Some((_, index)) = assignment
                    .iter()
                    .find(|it| is_current(&it.0) && !self.leaders.contains_key(it))
                {
                    self.warn_if_lasting(format!(
                        "Waiting for a leader of partition {}-{index}",
                        self.settings.topic
                    ));
                }
            }
        }

        Ok(())
    }

    fn look_up(&mut self) {
        let topic = MetadataRequestTopic {
            name: Some(self.settings.topic.clone()),
            ..Default::default()
        };
        let request = MetadataRequest {
            topics: Some(vec![topic]),
            allow_auto_topic_creation: self.settings.creates_topics,
            ..Default::default()
        };

        let cluster = self.cluster.single_attempt("metadata");
        self.lookup
            .spawn(async move { cluster.call(Route::Any, &request).await });
    }

    fn update(&mut self, metadata: MetadataResponse) -> Result<(), ClientError> {
        ClientError::check(metadata.error_code, None)?;
        self.cluster.remember_brokers(&metadata);
        self.leaders.clear();

        for topic in metadata.topics {
            ClientError::check_topic(topic.error_code, &self.settings.topic)?;

            let led = topic
                .partitions
                .iter()
                .filter(|partition| partition.leader_id >= 0);
            self.leaders.extend(
                led.map(|it| ((topic.topic_id, it.partition_index), BrokerId(it.leader_id))),
            );
        }

        Ok(())
    }

    /// An election, or the creation of a topic, is over before the delays have reached their limit.
    fn warn_if_lasting(&self, text: String) {
        if self.backoff.has_reached_max() {
            self.cluster.warn_once(text);
        }
    }
}
