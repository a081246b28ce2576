//! The fetcher's side of a fetch session (KIP-227): the leader remembers the session's partitions, and each request
//! contains only those that have changed. Performs no I/O.

use std::collections::{BTreeMap, BTreeSet};

use dohle_model::{PartitionIndex, TopicId};
use dohle_protocol::ErrorCode;
use dohle_protocol::messages::fetch_request::{FetchPartition, FetchTopic, ForgottenTopic};
use dohle_protocol::messages::{FetchRequest, FetchResponse};

use crate::partition::PartitionKey;

/// The session with one leader, over one connection. `P` is what a request says about a partition.
#[derive(Debug)]
pub struct FetchSession<P> {
    /// The id of the session, or 0 while no session exists. With epoch 0, it is the id of a session to close.
    id: i32,
    /// The epoch of the next request. 0 starts a new session.
    epoch: i32,
    /// The partitions to fetch.
    positions: BTreeMap<PartitionKey, P>,
    /// The partitions that the leader remembers differently.
    changed: BTreeSet<PartitionKey>,
}

impl<P> Default for FetchSession<P> {
    fn default() -> Self {
        Self {
            id: 0,
            epoch: 0,
            positions: BTreeMap::new(),
            changed: BTreeSet::new(),
        }
    }
}

impl<P: Copy + PartialEq> FetchSession<P> {
    /// Whether there is nothing to fetch.
    pub fn is_empty(&self) -> bool {
        self.positions.is_empty()
    }

    /// From where a partition is fetched, if it is.
    pub fn position(&self, key: PartitionKey) -> Option<P> {
        self.positions.get(&key).copied()
    }

    /// Sets from where a partition is fetched; `None` removes it. Returns whether that is a change.
    pub fn set_position(&mut self, key: PartitionKey, position: Option<P>) -> bool {
        let before = match position {
            Some(position) => self.positions.insert(key, position),
            None => self.positions.remove(&key),
        };
        if before != position {
            self.changed.insert(key);
        }

        before != position
    }

    /// Adds the session to `request`, with the changes since the last one.
    pub fn fill(&mut self, request: &mut FetchRequest, describe: impl Fn(P) -> FetchPartition) {
        if self.epoch == 0 {
            self.changed = self.positions.keys().copied().collect();
        }

        request.session_id = self.id;
        request.session_epoch = self.epoch;

        while let Some((topic, index)) = self.changed.pop_first() {
            let Some(position) = self.positions.get(&(topic, index)) else {
                forget(request, topic, index);
                continue;
            };

            let partition = FetchPartition {
                partition: index.0,
                ..describe(*position)
            };

            match request.topics.last_mut() {
                Some(last) if last.topic_id == topic.0 => last.partitions.push(partition),
                _ => request.topics.push(FetchTopic {
                    topic_id: topic.0,
                    partitions: vec![partition],
                    ..FetchTopic::default()
                }),
            }
        }
    }

    /// Updates the session from a response. Returns false if the leader rejected the request; the next one then starts
    /// a new session.
    pub fn on_response(&mut self, response: &FetchResponse) -> bool {
        if response.error_code != ErrorCode::None.code() {
            self.reset();
            return false;
        }

        self.id = response.session_id;

        // A leader that has no room for another session still responds, with session id 0. Every request is then a full
        // one.
        self.epoch = match response.session_id {
            0 => 0,
            _ if self.epoch == i32::MAX => 1,
            _ => self.epoch + 1,
        };

        true
    }

    /// Makes the next request replace the session by a new one. Needed when it is unclear which partitions the leader
    /// remembers.
    pub fn reset(&mut self) {
        self.epoch = 0;
    }
}

fn forget(request: &mut FetchRequest, topic: TopicId, index: PartitionIndex) {
    match request.forgotten_topics_data.last_mut() {
        Some(last) if last.topic_id == topic.0 => last.partitions.push(index.0),
        _ => request.forgotten_topics_data.push(ForgottenTopic {
            topic_id: topic.0,
            partitions: vec![index.0],
            ..ForgottenTopic::default()
        }),
    }
}

#[cfg(test)]
mod tests {
    use dohle_model::Uuid;

    use super::*;

    fn wanted(partitions: &[(i32, i64)]) -> BTreeMap<PartitionKey, i64> {
        partitions
            .iter()
            .map(|(index, at)| ((TopicId(Uuid([1; 16])), PartitionIndex(*index)), *at))
            .collect()
    }

    /// The next request's session epoch, partitions, and forgotten partitions.
    fn request(
        session: &mut FetchSession<i64>,
        partitions: &[(i32, i64)],
    ) -> (i32, Vec<i32>, Vec<i32>) {
        let mut request = FetchRequest::default();
        let wanted = wanted(partitions);
        for key in session
            .positions
            .keys()
            .chain(wanted.keys())
            .copied()
            .collect::<Vec<_>>()
        {
            session.set_position(key, wanted.get(&key).copied());
        }

        session.fill(&mut request, |fetch_offset| FetchPartition {
            fetch_offset,
            ..FetchPartition::default()
        });

        let named = request
            .topics
            .iter()
            .flat_map(|topic| &topic.partitions)
            .map(|asked| asked.partition)
            .collect();

        let forgotten = request
            .forgotten_topics_data
            .iter()
            .flat_map(|topic| topic.partitions.clone())
            .collect();
        (request.session_epoch, named, forgotten)
    }

    fn answer(session: &mut FetchSession<i64>, session_id: i32, error: ErrorCode) -> bool {
        session.on_response(&FetchResponse {
            session_id,
            error_code: error.code(),
            ..FetchResponse::default()
        })
    }

    #[test]
    fn requests_within_a_session_contain_only_changes() {
        let mut session = FetchSession::default();
        assert_eq!(
            request(&mut session, &[(0, 5), (1, 5)]),
            (0, vec![0, 1], vec![])
        );
        assert!(answer(&mut session, 7, ErrorCode::None));
        assert_eq!(
            request(&mut session, &[(0, 5), (1, 6), (2, 0)]),
            (1, vec![1, 2], vec![])
        );
        assert!(answer(&mut session, 7, ErrorCode::None));
        assert_eq!(
            request(&mut session, &[(1, 6), (2, 0)]),
            (2, vec![], vec![0])
        );
    }

    #[test]
    fn session_unknown_to_the_leader_is_restarted() {
        let mut session = FetchSession::default();
        request(&mut session, &[(0, 5)]);
        answer(&mut session, 7, ErrorCode::None);
        request(&mut session, &[(0, 5)]);
        assert!(!answer(&mut session, 0, ErrorCode::FetchSessionIdNotFound));
        assert_eq!(request(&mut session, &[(0, 5)]), (0, vec![0], vec![]));
    }

    #[test]
    fn requests_without_a_session_are_full() {
        let mut session = FetchSession::default();
        for _ in 0..3 {
            assert_eq!(request(&mut session, &[(0, 5)]), (0, vec![0], vec![]));
            assert!(answer(&mut session, 0, ErrorCode::None));
        }
    }
}
