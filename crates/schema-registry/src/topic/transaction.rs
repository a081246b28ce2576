//! Appends the records of one decision, so that they count only if nothing has changed since.
//!
//! All instances have one transactional id, so each transaction fences the earlier ones. Before the commit, the writer
//! also reads the topic up to its own records. That reveals writers that are not fenced, such as other registries.

use bytes::Bytes;
use dohle_client::{
    ClientError, Cluster, CoordinatorKind, IsolationLevel, ProducerRecord, Route, produce_record,
};
use dohle_protocol::messages::add_partitions_to_txn_request::AddPartitionsToTxnTopic;
use dohle_protocol::messages::produce_request::{PartitionProduceData, TopicProduceData};
use dohle_protocol::messages::{
    AddPartitionsToTxnRequest, AddPartitionsToTxnResponse, EndTxnRequest, EndTxnResponse,
    InitProducerIdRequest, InitProducerIdResponse, ProduceRequest,
};
use dohle_protocol::record_batch::BatchBuilder;
use dohle_protocol::{ErrorCode, Request};
use dohle_seams::WallClock as _;
use dohle_seams::live::LiveClock;
use serde_json::json;

use super::{PATIENCE, Producer, Topic};
use crate::error::{ApiError, Code};
use crate::records::{Key, Record};

/// Marks the records of this registry.
pub(super) const HEADER: &str = "dohle.registry";
/// Has the id of the cluster in which a record was written.
pub(super) const CLUSTER_HEADER: &str = "dohle.cluster";
/// After this time, the brokers abort the transaction of an instance that has died.
const TIMEOUT_MS: i32 = 15_000;
/// The last versions in the protocol of transactions that every Kafka speaks.
const ADD_VERSION_MAX: i16 = 3;
const PRODUCE_VERSION_MAX: i16 = 11;
const END_VERSION_MAX: i16 = 4;

/// Why an attempt has failed.
#[derive(Debug)]
pub(crate) enum Failure {
    /// Another attempt may succeed.
    Transient(ApiError),
    Lasting(ApiError),
}

impl From<ApiError> for Failure {
    fn from(error: ApiError) -> Self {
        if error.is_temporary() {
            Self::Transient(error)
        } else {
            Self::Lasting(error)
        }
    }
}

impl From<ClientError> for Failure {
    fn from(error: ClientError) -> Self {
        match error.code() {
            Some(
                ErrorCode::ProducerFenced
                | ErrorCode::InvalidProducerEpoch
                | ErrorCode::InvalidProducerIdMapping
                | ErrorCode::InvalidTxnState
                | ErrorCode::TransactionAbortable
                // Kafka answers so if the end of a transaction races with its fencing.
                | ErrorCode::UnknownServerError
                | ErrorCode::UnknownTopicId,
            ) => overtaken(),
            Some(ErrorCode::MessageTooLarge | ErrorCode::RecordListTooLarge) => Self::Lasting(Code::TooLarge.because(
                "The change is larger than max.message.bytes of the registry's topic allows. Raise that setting.",
            )),
            // A mirror answers so.
            Some(ErrorCode::PolicyViolation) => {
                let message = format!("The registry is read-only, because its topic is: {}", error.message());
                Self::Lasting(Code::NotPermitted.because(message))
            }
            _ => ApiError::from(error).into(),
        }
    }
}

fn overtaken() -> Failure {
    Failure::Transient(
        Code::StoreTimedOut
            .because("Other writers have used the registry's topic at the same time."),
    )
}

pub(crate) struct Transaction<'a> {
    topic: &'a Topic,
    id: String,
    producer: Producer,
}

impl<'a> Transaction<'a> {
    /// Creates the topic and its guard topic if they are missing. Ends all earlier transactions, and returns once the
    /// state has their outcome.
    pub(crate) async fn begin(topic: &'a Topic) -> Result<Self, Failure> {
        let has_guard = topic.has_guard(&topic.cluster).await?;
        topic.prepare().await?;

        if !has_guard {
            let first = Self::fence(topic).await?;
            let revision = topic.state().revision();
            first
                .commit(&[Key::Guard.with(&json!({}))], revision)
                .await?;
            topic.create_guard().await?;
        }

        let transaction = Self::fence(topic).await?;

        // The follower may have looked before another instance created it.
        topic.contents.borrow_mut().state.set_guard(true);

        if topic.forget_deleted_guard().await? {
            return Err(overtaken());
        }

        Ok(transaction)
    }

    async fn fence(topic: &'a Topic) -> Result<Self, Failure> {
        let mut transaction = Self {
            topic,
            id: format!("dohle-registry-{}", topic.name),
            producer: (-1, -1),
        };
        let request = InitProducerIdRequest {
            transactional_id: Some(transaction.id.clone()),
            transaction_timeout_ms: TIMEOUT_MS,
            ..Default::default()
        };

        let check = |answer: &InitProducerIdResponse| ClientError::check(answer.error_code, None);
        let answer = transaction
            .ask("initProducerId", i16::MAX, &request, check)
            .await
            .map_err(|error| match error {
                ClientError::TimedOut(text) => ClientError::TimedOut(format!(
                    "{text} Changes need the topic __transaction_state, and as many brokers as \
                 transaction.state.log.replication.factor for creating it."
                )),
                other => other,
            })?;

        transaction.producer = (answer.producer_id, answer.producer_epoch);

        let end = topic.end(IsolationLevel::ReadUncommitted).await?;
        topic.reach(end, IsolationLevel::ReadUncommitted).await?;

        Ok(transaction)
    }

    /// Whether the state has the records of this transaction. Once a later transaction has begun, that is final.
    pub(crate) fn is_committed(&self) -> bool {
        self.topic
            .contents
            .borrow()
            .commits
            .contains(&self.producer)
    }

    /// Commits the records that were decided on the state with this revision, and returns once the state has them.
    /// After a transient failure, they may be committed nevertheless.
    pub(crate) async fn commit(&self, records: &[Record], revision: u64) -> Result<(), Failure> {
        let offset = match self.append_next_to(records, revision).await {
            Ok(offset) => offset,
            Err(failure) => {
                // Otherwise the next transaction or the timeout aborts it.
                let _ = self.end(false).await;
                return Err(failure);
            }
        };

        self.end(true).await?;
        self.topic.wait_for(offset + 1).await?;

        if !self.is_committed() {
            return Err(overtaken());
        }

        let end = ProducerRecord {
            key: Some(Key::End.encode()),
            value: Some(Bytes::from_static(b"{}")),
            headers: Vec::new(),
            timestamp_ms: LiveClock.now_ms(),
        };

        if let Err(error) = produce_record(
            &self.topic.cluster,
            &self.topic.name,
            Some(0),
            &end,
            PATIENCE,
        )
        .await
        {
            tracing::debug!(%error, "the topic of the schema registry ends in a marker until the next change");
        }

        Ok(())
    }

    /// Appends the records, and checks that they follow that revision. Returns the offset of the first one.
    async fn append_next_to(&self, records: &[Record], revision: u64) -> Result<i64, Failure> {
        let request = AddPartitionsToTxnRequest {
            v3_and_below_transactional_id: self.id.clone(),
            v3_and_below_producer_id: self.producer.0,
            v3_and_below_producer_epoch: self.producer.1,
            v3_and_below_topics: vec![AddPartitionsToTxnTopic {
                name: self.topic.name.clone(),
                partitions: vec![0],
            }],
            ..Default::default()
        };

        let check = |added: &AddPartitionsToTxnResponse| {
            let mut results = added
                .results_by_topic_v3_and_below
                .iter()
                .flat_map(|topic| &topic.results_by_partition);
            results.try_for_each(|result| ClientError::check(result.partition_error_code, None))
        };

        self.ask("addPartitionsToTxn", ADD_VERSION_MAX, &request, check)
            .await?;

        let offset = self.produce(records).await?;
        self.topic.wait_for(offset).await?;

        let is_next = self.topic.progress.borrow().position == Some(offset)
            && self.topic.state().revision() == revision;
        if is_next {
            Ok(offset)
        } else {
            Err(overtaken())
        }
    }

    async fn produce(&self, records: &[Record]) -> Result<i64, ClientError> {
        let mut batch = BatchBuilder::default()
            .producer(self.producer.0, self.producer.1, 0)
            .transactional();
        let cluster_id = self.topic.site().cluster_id;
        for record in records {
            batch.record(
                LiveClock.now_ms(),
                Some(&record.key),
                record.value.as_deref(),
                &[
                    (HEADER, Some(b"1")),
                    (CLUSTER_HEADER, cluster_id.as_deref().map(str::as_bytes)),
                ],
            );
        }

        let cluster = self.topic.cluster.operation_within("produce", PATIENCE);
        let partition_data = vec![PartitionProduceData {
            index: 0,
            records: Some(batch.build()),
        }];
        let request = ProduceRequest {
            transactional_id: Some(self.id.clone()),
            acks: -1,
            timeout_ms: cluster.remaining_ms(),
            topic_data: vec![TopicProduceData {
                name: self.topic.name.clone(),
                partition_data,
                ..Default::default()
            }],
        };

        // The brokers recognize a batch that is sent again.
        loop {
            match self.produce_once(&cluster, &request).await {
                Err(error) if error.is_transient() => cluster.wait_after(&error).await?,
                other => return other,
            }
        }
    }

    async fn produce_once(
        &self,
        cluster: &Cluster,
        request: &ProduceRequest,
    ) -> Result<i64, ClientError> {
        let no_leader = || ClientError::refused(ErrorCode::LeaderNotAvailable.code(), None);
        let metadata = cluster
            .metadata(Some(std::slice::from_ref(&self.topic.name)))
            .await?;
        let leader = metadata
            .topics
            .first()
            .and_then(|topic| topic.partitions.first())
            .map(|it| it.leader_id);
        let route = Route::Node(leader.filter(|id| *id >= 0).ok_or_else(no_leader)?);
        let response = cluster
            .without_retries()
            .call_at_most(route, PRODUCE_VERSION_MAX, request)
            .await?;

        let answer = response
            .responses
            .first()
            .and_then(|it| it.partition_responses.first())
            .ok_or_else(no_leader)?;
        ClientError::check(answer.error_code, answer.error_message.as_deref())?;

        Ok(answer.base_offset)
    }

    async fn end(&self, committed: bool) -> Result<(), ClientError> {
        let (producer_id, producer_epoch) = self.producer;
        let request = EndTxnRequest {
            transactional_id: self.id.clone(),
            producer_id,
            producer_epoch,
            committed,
        };

        let check = |ended: &EndTxnResponse| ClientError::check(ended.error_code, None);
        self.ask("endTransaction", END_VERSION_MAX, &request, check)
            .await
            .map(drop)
    }

    async fn ask<Q: Request>(
        &self,
        operation: &'static str,
        version_max: i16,
        request: &Q,
        check: fn(&Q::Response) -> Result<(), ClientError>,
    ) -> Result<Q::Response, ClientError> {
        let cluster = self.topic.cluster.operation_within(operation, PATIENCE);
        Ok(cluster
            .ask_coordinator(
                (CoordinatorKind::Transaction, &self.id),
                version_max,
                request,
                check,
            )
            .await?
            .1)
    }
}
