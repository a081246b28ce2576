//! The share session with one broker. It belongs to its connection: when either ends, the broker releases the
//! consumer's records.

use std::collections::BTreeMap;
use std::sync::Arc;

use dohle_model::{BrokerId, Uuid};
use dohle_protocol::messages::share_acknowledge_request::{
    self, AcknowledgePartition, AcknowledgeTopic,
};
use dohle_protocol::messages::share_fetch_request::{
    self, FetchPartition, FetchTopic, ForgottenTopic,
};
use dohle_protocol::messages::share_fetch_response::PartitionData;
use dohle_protocol::messages::{ShareAcknowledgeRequest, ShareFetchRequest};

use super::acknowledgements::Acknowledgements;
use super::settings::Settings;
use super::{Partitions, TopicIdPartition};
use crate::connection::Connection;
use crate::errors::ClientError;
use crate::scatter::Results;

/// The epochs of the requests that open and close a session.
const INITIAL_EPOCH: i32 = 0;
const FINAL_EPOCH: i32 = -1;

#[derive(Clone, Copy, Debug)]
pub(super) struct FetchLimits {
    pub(super) max_records: usize,
    pub(super) max_wait_ms: i32,
}

pub(super) enum Request {
    Fetch(ShareFetchRequest),
    Acknowledge(ShareAcknowledgeRequest),
}

/// The parts that the responses to both requests have.
#[derive(Debug, Default)]
pub(super) struct Response {
    pub(super) acknowledged: Results<TopicIdPartition, ()>,
    pub(super) fetched: Vec<(TopicIdPartition, PartitionData)>,
}

/// A connection, and the state of its session after the last request that was built.
pub(super) struct ShareSession {
    pub(super) broker: BrokerId,
    connection: Connection,
    settings: Arc<Settings>,
    next_epoch: i32,
    partitions: Partitions,
}

impl ShareSession {
    pub(super) fn new(broker: BrokerId, connection: Connection, settings: Arc<Settings>) -> Self {
        Self {
            broker,
            connection,
            settings,
            next_epoch: INITIAL_EPOCH,
            partitions: Partitions::new(),
        }
    }

    pub(super) fn is_open(&self) -> bool {
        self.next_epoch != INITIAL_EPOCH
    }

    /// Whether a request is worth sending. If the connection of an open session has ended, the request's error names
    /// the cause.
    pub(super) fn is_usable(&self) -> bool {
        self.is_open() || !self.connection.has_ended()
    }

    /// The request for records of these partitions, which names only the changes. It opens the session if necessary.
    pub(super) fn fetch(
        &mut self,
        partitions: Partitions,
        acknowledgements: &Acknowledgements,
        limits: FetchLimits,
    ) -> Request {
        let named: Partitions = partitions
            .difference(&self.partitions)
            .copied()
            .chain(acknowledgements.partitions())
            .collect();

        let partition = |partition: TopicIdPartition| {
            let batches =
                acknowledgements
                    .batches(partition)
                    .map(|(first_offset, last_offset, code)| {
                        share_fetch_request::AcknowledgementBatch {
                            first_offset,
                            last_offset,
                            acknowledge_types: vec![code],
                        }
                    });

            FetchPartition {
                partition_index: partition.1,
                acknowledgement_batches: batches.collect(),
                ..Default::default()
            }
        };

        let topics = by_topic_id(named, partition).map(|(topic_id, partitions)| FetchTopic {
            topic_id,
            partitions,
        });
        let forgotten = by_topic_id(
            self.partitions.difference(&partitions).copied(),
            |(_, index)| index,
        );
        let forgotten = forgotten
            .map(|(topic_id, partitions)| ForgottenTopic {
                topic_id,
                partitions,
            })
            .collect();

        let share_session_epoch = self.take_epoch();
        let max_records = limits.max_records.try_into().unwrap_or(i32::MAX);
        self.partitions = partitions;

        Request::Fetch(ShareFetchRequest {
            group_id: Some(self.settings.group.clone()),
            member_id: Some(self.settings.member_id.clone()),
            share_session_epoch,
            max_wait_ms: limits.max_wait_ms,
            min_bytes: self.settings.min_bytes,
            max_bytes: self.settings.max_bytes,
            max_records,
            batch_size: max_records,
            share_acquire_mode: i8::from(self.settings.has_record_limit),
            is_renew_ack: false,
            topics: topics.collect(),
            forgotten_topics_data: forgotten,
        })
    }

    /// The request that acknowledges records in an open session, and acquires none.
    pub(super) fn acknowledge(&mut self, acknowledgements: &Acknowledgements) -> Request {
        let epoch = self.take_epoch();
        self.acknowledge_request(epoch, acknowledgements)
    }

    /// Like [`acknowledge`](Self::acknowledge), and ends the session.
    pub(super) fn close(&mut self, acknowledgements: &Acknowledgements) -> Request {
        self.reset();
        self.acknowledge_request(FINAL_EPOCH, acknowledgements)
    }

    /// Sends the request that was built last. After an error, the next fetch opens a new session.
    pub(super) async fn call(&mut self, request: Request) -> Result<Response, ClientError> {
        let response = match request {
            Request::Fetch(request) => self.call_fetch(&request).await,
            Request::Acknowledge(request) => self.call_acknowledge(&request).await,
        };
        response.inspect_err(|_| self.reset())
    }

    fn reset(&mut self) {
        self.next_epoch = INITIAL_EPOCH;
        self.partitions.clear();
    }

    fn take_epoch(&mut self) -> i32 {
        let next = self.next_epoch.checked_add(1).unwrap_or(1);
        std::mem::replace(&mut self.next_epoch, next)
    }

    fn acknowledge_request(
        &self,
        share_session_epoch: i32,
        acknowledgements: &Acknowledgements,
    ) -> Request {
        let partition = |partition: TopicIdPartition| {
            let batches =
                acknowledgements
                    .batches(partition)
                    .map(|(first_offset, last_offset, code)| {
                        share_acknowledge_request::AcknowledgementBatch {
                            first_offset,
                            last_offset,
                            acknowledge_types: vec![code],
                        }
                    });

            AcknowledgePartition {
                partition_index: partition.1,
                acknowledgement_batches: batches.collect(),
            }
        };

        let topics = by_topic_id(acknowledgements.partitions(), partition);
        Request::Acknowledge(ShareAcknowledgeRequest {
            group_id: Some(self.settings.group.clone()),
            member_id: Some(self.settings.member_id.clone()),
            share_session_epoch,
            is_renew_ack: false,
            topics: topics
                .map(|(topic_id, partitions)| AcknowledgeTopic {
                    topic_id,
                    partitions,
                })
                .collect(),
        })
    }

    async fn call_fetch(&mut self, request: &ShareFetchRequest) -> Result<Response, ClientError> {
        let answer = self.connection.call(request).await?;
        ClientError::check(answer.error_code, answer.error_message.as_deref())?;

        let mut response = Response::default();
        for topic in answer.responses {
            for data in topic.partitions {
                let partition = (topic.topic_id, data.partition_index);
                let checked = ClientError::check(
                    data.acknowledge_error_code,
                    data.acknowledge_error_message.as_deref(),
                );
                response.acknowledged.insert(partition, checked);
                response.fetched.push((partition, data));
            }
        }

        Ok(response)
    }

    async fn call_acknowledge(
        &mut self,
        request: &ShareAcknowledgeRequest,
    ) -> Result<Response, ClientError> {
        let answer = self.connection.call(request).await?;
        ClientError::check(answer.error_code, answer.error_message.as_deref())?;

        let mut response = Response::default();
        for topic in answer.responses {
            for data in topic.partitions {
                let checked = ClientError::check(data.error_code, data.error_message.as_deref());
                response
                    .acknowledged
                    .insert((topic.topic_id, data.partition_index), checked);
            }
        }

        Ok(response)
    }
}

/// Groups the entries for partitions as requests list them.
fn by_topic_id<T>(
    partitions: impl IntoIterator<Item = TopicIdPartition>,
    entry: impl Fn(TopicIdPartition) -> T,
) -> std::collections::btree_map::IntoIter<Uuid, Vec<T>> {
    let mut topics = BTreeMap::<Uuid, Vec<T>>::new();
    for partition in partitions {
        topics
            .entry(partition.0)
            .or_default()
            .push(entry(partition));
    }

    topics.into_iter()
}
