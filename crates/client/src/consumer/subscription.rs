//! Finds the topics that a consumer reads.

use std::collections::BTreeMap;
use std::time::Duration;

use dohle_protocol::messages::MetadataRequest;
use dohle_protocol::messages::metadata_request::MetadataRequestTopic;
use tokio::time::sleep;

use crate::cluster::{Cluster, Route};
use crate::errors::ClientError;
use crate::properties::{Properties, PropertyError};

/// The longest interval in which topics are looked up again, to find new partitions.
const REFRESH_MAX: Duration = Duration::from_secs(30);
/// The delay before a topic that does not exist is looked up again.
const ASK_AGAIN: Duration = Duration::from_millis(500);

/// Topics with their numbers of partitions.
pub(super) type Topics = BTreeMap<String, usize>;

/// The topics to read.
pub enum Subscription {
    /// The topic with this name.
    Topic(String),
    /// All topics whose names pass this test, including those that are created later.
    Matching(Box<dyn Fn(&str) -> bool + Send + Sync>),
}

/// A subscription, with the properties that concern it.
pub(super) struct TopicLookup {
    subscription: Subscription,
    /// The time between two lookups.
    pub(super) interval: Duration,
    creates_topics: bool,
    excludes_internal_topics: bool,
}

impl TopicLookup {
    pub(super) fn new(
        subscription: Subscription,
        properties: &Properties,
    ) -> Result<Self, PropertyError> {
        Ok(Self {
            subscription,
            interval: properties
                .milliseconds("metadata.max.age.ms", 300_000)?
                .clamp(ASK_AGAIN, REFRESH_MAX),
            creates_topics: properties.flag("allow.auto.create.topics", true)?,
            excludes_internal_topics: properties.flag("exclude.internal.topics", true)?,
        })
    }

    /// Waits until there is a topic to read, however long that takes.
    pub(super) async fn wait_for_topics(&self, cluster: &Cluster) -> Result<Topics, ClientError> {
        loop {
            let (topics, missing) = self.topics(cluster.operation("metadata")).await?;
            if !topics.is_empty() {
                return Ok(topics);
            }

            missing.into_iter().for_each(|text| cluster.warn_once(text));
            sleep(ASK_AGAIN).await;
        }
    }

    /// The topics to read that brokers name within the time of an operation, and a text about one that is not there
    /// yet.
    pub(super) async fn topics(
        &self,
        operation: Cluster,
    ) -> Result<(Topics, Option<String>), ClientError> {
        let named = match &self.subscription {
            Subscription::Topic(name) => Some(MetadataRequestTopic {
                name: Some(name.clone()),
                ..Default::default()
            }),
            Subscription::Matching(_) => None,
        };

        let request = MetadataRequest {
            // Like the Java client: brokers create the topic if they are configured to.
            allow_auto_topic_creation: named.is_some() && self.creates_topics,
            topics: named.map(|topic| vec![topic]),
            ..Default::default()
        };

        let mut topics = Topics::new();
        let mut missing = None;
        let found = match operation.call(Route::Any, &request).await {
            Err(error) if error.is_temporary() => Vec::new(),
            other => other?.topics,
        };
        for topic in found {
            let name = topic.name.unwrap_or_default();
            if let Subscription::Matching(matches) = &self.subscription
                && (topic.is_internal && self.excludes_internal_topics || !matches(&name))
            {
                continue;
            }

            match ClientError::check_topic(topic.error_code, &name) {
                Ok(()) => {
                    topics.insert(name, topic.partitions.len());
                }
                Err(error) if error.is_transient() => {
                    missing = Some(format!("waiting for topic {name}: {error}"))
                }
                Err(error) => return Err(error),
            }
        }

        Ok((topics, missing))
    }
}

/// Whether one of the topics has another number of partitions by now. One that is missing for a while has not changed.
pub(super) async fn have_changed(
    operation: &Cluster,
    topics: &Topics,
) -> Result<bool, ClientError> {
    if topics.is_empty() {
        return Ok(false);
    }

    let names: Vec<String> = topics.keys().cloned().collect();
    let found = match operation.metadata(Some(&names)).await {
        Err(error) if error.is_temporary() => Vec::new(),
        other => other?.topics,
    };

    Ok(found
        .iter()
        .filter(|topic| !topic.partitions.is_empty())
        .any(|topic| {
            topic
                .name
                .as_ref()
                .and_then(|name| topics.get(name))
                .is_some_and(|count| *count != topic.partitions.len())
        }))
}
