//! Selects topics by their names.

use std::collections::BTreeMap;

use dohle_client::Admin;
use dohle_client::admin::{Replicas, TopicDescription};
use dohle_java_regex::JavaPattern;

use crate::tool::Failure;

/// Names of topics, as Kafka's tools take them: a regular expression for the whole name, in which commas separate
/// alternatives.
#[derive(Debug)]
pub(crate) struct TopicFilter(JavaPattern);

impl TopicFilter {
    pub(crate) fn new(text: &str) -> Result<Self, Failure> {
        // Property files may bring quotes.
        let plain = text.trim().replace(',', "|").replace(' ', "");
        let plain = plain.trim_matches(['"', '\'']);
        JavaPattern::new(plain)
            .map(Self)
            .map_err(|_| Failure::text(format!("{plain} is an invalid regex.")))
    }

    pub(crate) fn matches(&self, topic: &str) -> bool {
        // An expression that takes too many steps matches nothing.
        self.0.matches_whole(topic).unwrap_or(false)
    }
}

/// The topics that match.
pub(crate) async fn matching(
    admin: &Admin,
    filter: Option<&TopicFilter>,
    without_internal: bool,
) -> Result<BTreeMap<String, TopicDescription>, Failure> {
    let mut topics = admin.list_topics().await?;
    topics.retain(|name, it| {
        !(without_internal && it.is_internal) && filter.is_none_or(|filter| filter.matches(name))
    });
    Ok(topics)
}

/// The replicas of all partitions of these topics.
pub(crate) fn replicas(topics: BTreeMap<String, TopicDescription>) -> Replicas {
    let partitions = topics.into_iter().flat_map(|(name, topic)| {
        topic
            .partitions
            .into_iter()
            .map(move |partition| ((name.clone(), partition.index), partition.replicas))
    });

    partitions.collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn filter_matches_whole_names() {
        let matches = |filter: &str, topic: &str| TopicFilter::new(filter).unwrap().matches(topic);
        assert!(matches("orders", "orders") && !matches("orders", "orders-2"));
        assert!(matches("a, b", "b") && matches("ord.*", "orders") && matches("'a'", "a"));
        assert!(TopicFilter::new("(").is_err());
    }
}
