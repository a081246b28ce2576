//! The topics and groups that a rule means.

use std::collections::BTreeMap;

use dohle_model::Uuid;
use dohle_protocol::messages::MetadataResponse;

use crate::rule::Scope;

/// The names of topics by id. A client learns each id that it uses from a Metadata response, so the proxy does, too.
#[derive(Debug, Default)]
pub(crate) struct TopicNames(BTreeMap<Uuid, String>);

impl TopicNames {
    pub(crate) fn learn(&mut self, metadata: MetadataResponse) {
        for topic in metadata.topics {
            if let Some(name) = topic.name.filter(|_| topic.topic_id != Uuid::ZERO) {
                self.0.insert(topic.topic_id, name);
            }
        }
    }
}

/// Tells whether a rule means a part of a request.
pub(crate) struct Selector<'a> {
    pub(crate) scope: &'a Scope,
    pub(crate) names: &'a TopicNames,
}

impl Selector<'_> {
    /// A request has either the name or the id, depending on its version.
    pub(crate) fn has_topic(&self, name: &str, id: Uuid) -> bool {
        let name = self.names.0.get(&id).map_or(name, String::as_str);
        self.scope.topic.as_ref().is_none_or(|topic| topic == name)
    }

    pub(crate) fn has_group(&self, name: &str) -> bool {
        self.scope.group.as_ref().is_none_or(|group| group == name)
    }
}
