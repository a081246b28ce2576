//! Counts the errors in responses.

use std::collections::BTreeMap;

use dohle_protocol::{ApiKey, ErrorCode, Message};
use parking_lot::Mutex;

/// The errors in the responses of a node, by API and code. Success is not counted.
#[derive(Debug, Default)]
pub(crate) struct RequestErrors(Mutex<BTreeMap<(ApiKey, i16), u64>>);

impl RequestErrors {
    /// Counts one error code of a response.
    pub(crate) fn count(&self, key: ApiKey, code: i16) {
        if code != ErrorCode::None.code() {
            *self.0.lock().entry((key, code)).or_default() += 1;
        }
    }

    /// Counts all error codes of a response.
    pub(crate) fn count_all(&self, key: ApiKey, response: &impl Message) {
        response.visit_errors(&mut |code| self.count(key, code));
    }

    /// The errors so far.
    pub(crate) fn load(&self) -> BTreeMap<(ApiKey, i16), u64> {
        self.0.lock().clone()
    }
}

#[cfg(test)]
mod tests {
    use dohle_protocol::messages::create_topics_response::CreatableTopicResult;
    use dohle_protocol::messages::offset_fetch_response::{
        OffsetFetchResponseGroup, OffsetFetchResponsePartitions, OffsetFetchResponseTopics,
    };
    use dohle_protocol::messages::{CreateTopicsResponse, OffsetFetchResponse};

    use super::*;

    #[test]
    fn errors_are_found_at_every_level() {
        let errors = RequestErrors::default();
        let topic = |error_code| CreatableTopicResult {
            error_code,
            topic_config_error_code: 29,
            ..Default::default()
        };
        let created = CreateTopicsResponse {
            topics: vec![topic(0), topic(36), topic(36)],
            ..Default::default()
        };
        errors.count_all(ApiKey::CreateTopics, &created);

        let partition = OffsetFetchResponsePartitions {
            error_code: 3,
            ..Default::default()
        };
        let topic = OffsetFetchResponseTopics {
            partitions: vec![partition],
            ..Default::default()
        };
        let group = OffsetFetchResponseGroup {
            topics: vec![topic],
            error_code: 15,
            ..Default::default()
        };

        errors.count_all(
            ApiKey::OffsetFetch,
            &OffsetFetchResponse {
                groups: vec![group],
                ..Default::default()
            },
        );

        let expected = [
            ((ApiKey::OffsetFetch, 3), 1),
            ((ApiKey::OffsetFetch, 15), 1),
            ((ApiKey::CreateTopics, 36), 2),
        ];
        assert_eq!(errors.load(), BTreeMap::from(expected));
    }
}
