//! Produce (API key 0): validates batches without holding locks, queues them on their partitions, and responds when
//! they are appended (acks=1) or committed (acks=all). Records stay in the buffer into which the connection has read
//! them.

use std::pin::Pin;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use dohle_log::{AppendError, LogAppendInfo};
use dohle_metadata::Image;
use dohle_model::{PartitionIndex, TopicId};
use dohle_network::{CloseReason, Outcome, Response};
use dohle_protocol::produce::{
    PartitionOutcome, ProducePartition, ProduceTopic, ProduceView, encode_response,
};
use dohle_protocol::record_batch::BatchHeader;
use dohle_protocol::validation::{ValidatedBatch, ValidationError, ValidationRules};
use dohle_protocol::{ApiKey, ErrorCode, VersionRange};
use dohle_quotas::throttle_time_ms;
use dohle_replication::{
    AppendCompletion, Partition, PartitionError, ProduceError, RequestedTopic, RequiredAcks,
    TopicCount,
};
use dohle_security::Operation;
use tokio::time::timeout;

use super::{NotHandled, RequestContext, response_writer};
use crate::accounting::metering::Meter;
use crate::authorization::access::Access;
use crate::coordination::transactional_appends::TransactionalRequest;
use crate::records::large_batches::{validate_at_once, validation_rules};
use crate::request::context::ClientListener;
use crate::request::leader_hints::LeaderHints;
use crate::state::BrokerState;

/// The supported versions.
pub(crate) const VERSIONS: VersionRange = VersionRange::new(3, 13);
/// The advertised versions. librdkafka before 2.9 assumes that a broker with a minimum above 0 does not support
/// compression.
pub(crate) const ADVERTISED_VERSIONS: VersionRange = VersionRange::new(0, 13);

const LEADER_HINTS_FROM: i16 = 10;
const TOPIC_IDS_FROM: i16 = 13;
const NO_ACKS: i16 = 0;
const LEADER_ACKS: i16 = 1;
const ALL_ACKS: i16 = -1;

/// The only client id that may write to internal topics.
const ADMIN_CLIENT: &str = "__admin_client";

/// The partitions for which a connection has queued batches during its turn.
#[derive(Default)]
pub(crate) struct ProduceTurn {
    touched: Vec<Arc<Partition>>,
    /// The meter of the last request. The writes count as its request time.
    meter: Meter,
}

impl ProduceTurn {
    fn touch(&mut self, partition: &Arc<Partition>) {
        let is_known = self
            .touched
            .iter()
            .any(|known| Arc::ptr_eq(known, partition));
        if !is_known {
            self.touched.push(Arc::clone(partition));
        }
    }

    /// Writes the queued batches, with one gathered write per partition.
    pub(crate) fn finish(self) {
        self.meter.time_work(|| {
            for partition in &self.touched {
                partition.drain_appends();
            }
        });
    }
}

/// The state of a request after the first validations.
pub(crate) enum Validation<'a> {
    /// All batches are validated, and the valid ones are queued.
    Done(Outcome),
    /// A batch takes long to validate. Boxed, so that the task of a connection does not permanently reserve memory for
    /// this.
    Pending(Pin<Box<dyn Future<Output = Outcome> + Send + 'a>>),
}

/// A batch before or after its validation.
enum Batch {
    Validated(ValidatedBatch),
    Large(Bytes, ValidationRules),
}

/// The partition and the batch to append, or the error.
type BatchResult<B> = Result<(Arc<Partition>, B), PartitionOutcome>;

/// Validates and queues the batches. They are written at the end of the turn.
pub(crate) fn handle<'a>(
    context: &'a RequestContext<'_>,
    body: &Bytes,
    turn: &'a mut ProduceTurn,
) -> Result<Validation<'a>, NotHandled> {
    let mut view = super::read(context, body, ProduceView::read)?;
    view.merge_repeated();

    let now_ms = context.broker.replicas.timestamp_ms();
    let access = context.access.as_ref();
    let denied_id = access.and_then(|access| denied_transactional_id(access, &view));

    let mut checks = Vec::with_capacity(view.partitions.len());
    let mut rest = view.partitions.iter_mut();
    for topic in &view.topics {
        let denied = denied_id.or_else(|| denied_topic(access?, topic, context.header.api_version));

        for asked in rest.by_ref().take(topic.partition_count) {
            checks.push(match denied {
                Some(error) => Err(PartitionOutcome::failed(error.code(), None)),
                None => check(context, view.acks, topic, asked, now_ms),
            });
        }
    }

    // Large batches are validated on another thread, and a transaction may have to be verified by its coordinator.
    let takes_time = |check: &BatchResult<Batch>| match check {
        Ok((_, Batch::Validated(batch))) => batch.header.is_transactional(),
        Ok((_, Batch::Large(..))) => true,
        Err(_) => false,
    };

    if checks.iter().any(takes_time) {
        return Ok(Validation::Pending(Box::pin(async move {
            let mut checked = Vec::with_capacity(checks.len());
            for check in checks {
                checked.push(match check {
                    Err(refused) => Err(refused),
                    Ok((partition, Batch::Validated(batch))) => Ok((partition, batch)),
                    Ok((partition, Batch::Large(records, rules))) => {
                        let meter = context.meter.clone();
                        let large_batches = &context.broker.large_batches;
                        match large_batches.run(records, rules, now_ms, meter).await {
                            Ok(batch) => Ok((partition, batch)),
                            Err(error) => Err(invalid(context, error, &partition)),
                        }
                    }
                });
            }

            verify_transaction(
                context,
                view.transactional_id.as_deref(),
                &mut checked,
                turn,
            )
            .await;

            queue(context, view, checked, turn)
        })));
    }

    let checked = checks.into_iter().map(|check| {
        check.map(|(partition, batch)| match batch {
            Batch::Validated(batch) => (partition, batch),
            Batch::Large(..) => unreachable!("there are no large batches"),
        })
    });

    let outcome = queue(context, view, checked.collect(), turn);
    Ok(Validation::Done(outcome))
}

/// The error if the client may not write to a topic. Without a name, the id is unknown, which the client learns.
fn denied_topic(access: &Access, topic: &ProduceTopic, version: i16) -> Option<ErrorCode> {
    let is_allowed = if version >= TOPIC_IDS_FROM {
        access.topic_id(Operation::Write, topic.id)
    } else {
        access.topic(Operation::Write, topic.name())
    };
    (!is_allowed).then_some(ErrorCode::TopicAuthorizationFailed)
}

/// The error if there are batches of a transaction whose id the client may not use.
fn denied_transactional_id(access: &Access, view: &ProduceView) -> Option<ErrorCode> {
    let mut records = view
        .partitions
        .iter()
        .filter_map(|partition| partition.records.as_ref());
    let is_transactional = |records: &Bytes| {
        BatchHeader::decode(records).is_ok_and(|header| header.is_transactional())
    };
    if !records.any(is_transactional) {
        return None;
    }

    let id = view.transactional_id.as_deref();
    let is_allowed = id.is_some_and(|id| access.transactional_id(Operation::Write, id));
    (!is_allowed).then_some(ErrorCode::TransactionalIdAuthorizationFailed)
}

/// Makes sure that the transaction of the batches, if any, includes their partitions.
async fn verify_transaction(
    context: &RequestContext<'_>,
    transactional_id: Option<&str>,
    checked: &mut [BatchResult<ValidatedBatch>],
    turn: &mut ProduceTurn,
) {
    let refuse = |error: ErrorCode| PartitionOutcome::failed(error.code(), None);
    let valid = checked.iter().flatten().map(|(_, batch)| batch);
    let request =
        match TransactionalRequest::new(transactional_id, context.header.api_version, valid) {
            Ok(Some(request)) => request,
            Ok(None) => return,
            Err(error) => {
                for check in checked {
                    *check = Err(refuse(error));
                }
                return;
            }
        };

    let verifications = &context.broker.verifications;
    if !request.begin(verifications, valid_batches(checked)).await {
        return;
    }

    // The coordinator may take a while, and an earlier request of this turn may have opened the transaction. So the
    // turn is finished first, without its meter, because this request is being timed already.
    ProduceTurn {
        meter: Meter::default(),
        ..std::mem::take(turn)
    }
    .finish();

    if !request.begin(verifications, valid_batches(checked)).await {
        return;
    }

    let valid: Vec<_> = checked
        .iter()
        .flatten()
        .map(|(partition, batch)| (partition, batch))
        .collect();
    let errors = request.ask(verifications, &valid).await;

    for (check, error) in checked.iter_mut().filter(|check| check.is_ok()).zip(errors) {
        if error != ErrorCode::None {
            if let Ok((partition, batch)) = check {
                partition.note_refusal(&batch.header, error);
            }

            let message = match error {
                ErrorCode::InvalidTxnState => {
                    Some("Partition was not added to the transaction".to_owned())
                }
                ErrorCode::NotEnoughReplicas => Some(
                    "Unable to verify the partition has been added to the transaction.".to_owned(),
                ),
                _ => None,
            };

            *check = Err(PartitionOutcome::failed(error.code(), message));
        }
    }
}

fn valid_batches(
    checked: &mut [BatchResult<ValidatedBatch>],
) -> impl Iterator<Item = (&Arc<Partition>, &mut ValidatedBatch)> {
    checked
        .iter_mut()
        .flatten()
        .map(|(partition, batch)| (&*partition, batch))
}

/// Queues the valid batches.
fn queue(
    context: &RequestContext<'_>,
    view: ProduceView,
    mut checked: Vec<BatchResult<ValidatedBatch>>,
    turn: &mut ProduceTurn,
) -> Outcome {
    let ProduceView {
        acks,
        timeout_ms,
        topics,
        partitions,
        ..
    } = view;

    // As in Kafka, a batch with a damaged header fails the whole request.
    let is_damaged = |outcome: &&PartitionOutcome| {
        outcome.error_code == ErrorCode::CorruptMessage.code() && outcome.error_message.is_some()
    };
    let mut failures = checked.iter().filter_map(|result| result.as_ref().err());
    let damaged = failures.find(is_damaged).cloned();
    if let Some(damaged) = damaged {
        for result in &mut checked {
            *result = Err(damaged.clone());
        }
    }

    let completion = AppendCompletion::new(checked.iter().filter(|result| result.is_ok()).count());
    let required_acks = if acks == ALL_ACKS {
        RequiredAcks::All
    } else {
        RequiredAcks::Leader
    };

    let mut queued = 0;
    let appends = checked
        .into_iter()
        .map(|result| {
            let (partition, batch) = result?;
            partition.enqueue_append(batch, required_acks, &completion, queued, None);
            turn.touch(&partition);
            queued += 1;
            Ok(partition)
        })
        .collect();

    turn.meter = context.meter.clone();

    // As in Kafka, request time does not delay a producer that gets no responses.
    let for_time = if acks == NO_ACKS {
        Duration::ZERO
    } else {
        context.meter.delay_for_time()
    };
    let delay = context
        .meter
        .charge_produced(context.size_bytes)
        .max(for_time);

    let mut response = PendingResponse {
        throttle_time_ms: throttle_time_ms(delay),
        broker: Arc::clone(context.broker),
        listener: context.listener(),
        version: context.header.api_version,
        correlation_id: context.header.correlation_id,
        acks,
        topics,
        partitions,
        appends,
    };

    if queued == 0 {
        let outcome = match acks {
            NO_ACKS if response.appends.is_empty() => Outcome::NoResponse,
            NO_ACKS => Outcome::Close {
                reason: CloseReason::UnansweredFailure,
            },
            _ => Outcome::Now(response.respond(&completion)),
        };

        return outcome.with_throttle(delay);
    }

    let is_memory_limited = context.connection.is_memory_limited();
    Outcome::Later(Box::pin(async move {
        // First polled at the end of the turn that queued the batches. By then, the appends are usually complete.
        if !completion.is_complete() {
            if is_memory_limited {
                response.leave_frame();
            }

            match required_acks {
                // Only a commit may take long, because other brokers have to replicate the records.
                RequiredAcks::All => {
                    let time_max = Duration::from_millis(u64::try_from(timeout_ms).unwrap_or(0));
                    if timeout(time_max, completion.wait()).await.is_err() {
                        completion.expire();
                    }
                }
                RequiredAcks::Leader | RequiredAcks::AllToldEarly => completion.wait().await,
            }
        }

        response.respond(&completion)
    }))
    .with_throttle(delay)
}

/// Finds the partition of a batch, checks that this broker leads it, and validates the batch unless it is large.
fn check(
    context: &RequestContext<'_>,
    acks: i16,
    topic: &ProduceTopic,
    asked: &mut ProducePartition,
    now_ms: i64,
) -> BatchResult<Batch> {
    let version = context.header.api_version;
    let refuse = |error: ErrorCode| PartitionOutcome::failed(error.code(), None);
    let index = PartitionIndex(asked.index);

    let found = if version >= TOPIC_IDS_FROM {
        context.partition_by_id(TopicId(topic.id), index)
    } else {
        context.partition(topic.name(), index)
    };

    // Missing records are treated like an empty batch.
    let records = asked.records.take().unwrap_or_default();
    let partition = found
        .inspect_err(|error| note_not_hosted(context, topic, index, &records, *error))
        .map_err(refuse)?;

    if !matches!(acks, NO_ACKS | LEADER_ACKS | ALL_ACKS) {
        return Err(refuse(ErrorCode::InvalidRequiredAcks));
    }

    let name = &partition.topic_partition().topic;
    if name.is_internal() && context.header.client_id.as_deref() != Some(ADMIN_CLIENT) {
        return Err(refuse(ErrorCode::InvalidTopicException));
    }

    if let Err(error) = partition.check_leadership(None) {
        // It was hosted a moment ago. If its topic was deleted, the next request learns that.
        let error = if matches!(error, PartitionError::NotHosted) {
            ErrorCode::NotLeaderOrFollower
        } else {
            error.error_code()
        };

        if let Ok(header) = BatchHeader::decode(&records) {
            partition.note_refusal(&header, error);
        }

        return Err(refuse(error));
    }

    let rules = validation_rules(partition.topic_partition(), &partition.config(), version);

    match validate_at_once(&records, &rules, now_ms) {
        Some(Ok(batch)) => Ok((partition, Batch::Validated(batch))),
        Some(Err(error)) => Err(invalid(context, error, &partition)),
        None => Ok((partition, Batch::Large(records, rules))),
    }
}

/// Notes a batch that was refused because its partition is not hosted. The partition may be hosted before the
/// producer's next batch arrives, which must not overtake this one.
fn note_not_hosted(
    context: &RequestContext<'_>,
    topic: &ProduceTopic,
    index: PartitionIndex,
    records: &[u8],
    error: ErrorCode,
) {
    let Ok(header) = BatchHeader::decode(records) else {
        return;
    };

    let topic = if context.header.api_version >= TOPIC_IDS_FROM {
        RequestedTopic::Id(TopicId(topic.id))
    } else {
        RequestedTopic::Name(topic.name().into())
    };
    context
        .broker
        .replicas
        .note_refusal(topic, index, &header, error);
}

/// Counts and records a batch that validation has refused, and returns its outcome.
fn invalid(
    context: &RequestContext<'_>,
    error: ValidationError,
    partition: &Partition,
) -> PartitionOutcome {
    // As in Kafka, these errors are the client's, and do not count as failures of the broker.
    if !matches!(
        error.code,
        ErrorCode::MessageTooLarge | ErrorCode::RecordListTooLarge | ErrorCode::CorruptMessage
    ) {
        partition
            .traffic()
            .add(TopicCount::FailedProduceRequests, 1);
    }

    context
        .broker
        .refusals
        .add(&context.client(), partition.topic_partition(), &error);

    let refused = PartitionOutcome {
        record_errors: error.record_errors,
        ..PartitionOutcome::failed(
            error.code.code(),
            error.is_in_response.then_some(error.message),
        )
    };

    if error.as_a_whole {
        refused
    } else {
        with_log_start(refused, partition)
    }
}

/// Returns the outcome of a valid batch whose append or commit has failed.
fn not_appended(
    error: &ProduceError,
    partition: &Partition,
    image: &Image,
    version: i16,
) -> PartitionOutcome {
    let code = match error {
        // The replica has moved away. Some clients give up on a topic whose id is unknown.
        ProduceError::NotHosted if image.topic_by_id(partition.topic_id()).is_some() => {
            ErrorCode::NotLeaderOrFollower
        }
        ProduceError::NotHosted if version >= TOPIC_IDS_FROM => ErrorCode::UnknownTopicId,
        error => error.error_code(),
    };

    tracing::debug!(topic_partition = %partition.topic_partition(), %error, "cannot append a batch");

    // As in Kafka, the response contains no message for the errors that Kafka knows.
    let failed = PartitionOutcome::failed(code.code(), None);
    match error {
        // The batch may still be committed, so the response contains its offset.
        ProduceError::TimedOut {
            appended: Some(appended),
        } => PartitionOutcome {
            error_code: code.code(),
            ..appended_outcome(appended)
        },
        ProduceError::NotEnoughReplicas { .. } => with_log_start(failed, partition),
        ProduceError::NoSpace(_) | ProduceError::ReadOnly(_) => PartitionOutcome {
            error_message: Some(error.to_string()),
            ..failed
        },
        ProduceError::Append(error) => match **error {
            AppendError::Producer(_) => with_log_start(failed, partition),
            AppendError::Storage(_) => failed,
        },
        ProduceError::TimedOut { appended: None }
        | ProduceError::NotLeader
        | ProduceError::NotHosted
        | ProduceError::AfterRefusedBatch(_)
        | ProduceError::Storage(_) => failed,
    }
}

fn with_log_start(outcome: PartitionOutcome, partition: &Partition) -> PartitionOutcome {
    PartitionOutcome {
        log_start_offset: partition.reader().log_start_offset().0,
        ..outcome
    }
}

fn appended_outcome(appended: &LogAppendInfo) -> PartitionOutcome {
    PartitionOutcome {
        base_offset: appended.base_offset.0,
        log_append_time_ms: appended.log_append_time_ms,
        log_start_offset: appended.log_start_offset.0,
        ..PartitionOutcome::default()
    }
}

/// Everything needed to respond, now or later.
struct PendingResponse {
    broker: Arc<BrokerState>,
    listener: ClientListener,
    version: i16,
    correlation_id: i32,
    throttle_time_ms: i32,
    acks: i16,
    topics: Vec<ProduceTopic>,
    partitions: Vec<ProducePartition>,
    /// For each of `partitions`, the partition on which its batch was queued, or the error.
    appends: Vec<Result<Arc<Partition>, PartitionOutcome>>,
}

impl PendingResponse {
    /// Lets the frame be freed once its records are written. Requests that wait for a stalled follower would otherwise
    /// hold the memory that the producers of other partitions need.
    fn leave_frame(&mut self) {
        for topic in &mut self.topics {
            topic.leave_frame();
        }

        for partition in &mut self.partitions {
            partition.records = None;
        }
    }

    /// Creates the response after all appends are complete. Without acks, a failure closes the connection, so that the
    /// client looks up the current leaders.
    fn respond(self, completion: &AppendCompletion) -> Response {
        let version = self.version;
        let mut results = completion.take_results().into_iter();
        let outcome = |append: Result<Arc<Partition>, PartitionOutcome>| match append {
            Err(refused) => refused,
            Ok(partition) => match results.next() {
                Some(Ok(appended)) => appended_outcome(&appended),
                Some(Err(error)) => {
                    if let ProduceError::Append(cause) = &error
                        && matches!(**cause, AppendError::Producer(_))
                    {
                        partition
                            .traffic()
                            .add(TopicCount::FailedProduceRequests, 1);
                    }

                    not_appended(&error, &partition, &self.broker.image.load(), version)
                }
                None => unreachable!("every queued append has a result"),
            },
        };

        let mut outcomes: Vec<PartitionOutcome> = self.appends.into_iter().map(outcome).collect();
        for outcome in &outcomes {
            if outcome.error_code != ErrorCode::None.code() {
                self.broker
                    .request_errors
                    .count(ApiKey::Produce, outcome.error_code);
            }
        }

        if self.acks == NO_ACKS {
            let is_good = outcomes
                .iter()
                .all(|outcome| outcome.error_code == ErrorCode::None.code());
            return if is_good {
                Response::nothing()
            } else {
                Response::close(CloseReason::UnansweredFailure)
            };
        }

        let image = self.broker.image.load();
        let mut hints = LeaderHints::new(&self.broker, &self.listener, &image);
        if version >= LEADER_HINTS_FROM {
            add_current_leaders(
                &self.topics,
                &self.partitions,
                &mut outcomes,
                &image,
                &mut hints,
            );
        }

        let mut writer = response_writer(ApiKey::Produce, version, self.correlation_id);
        encode_response(
            &mut writer,
            version,
            &self.topics,
            &self.partitions,
            &outcomes,
            hints.endpoints(),
            self.throttle_time_ms,
        );

        Response::from_writer(writer)
    }
}

/// Names the current leader of each partition that this broker does not lead (KIP-951).
fn add_current_leaders(
    topics: &[ProduceTopic],
    partitions: &[ProducePartition],
    outcomes: &mut [PartitionOutcome],
    image: &Image,
    hints: &mut LeaderHints<'_>,
) {
    let mut rest = partitions.iter().zip(outcomes);
    for topic in topics {
        for (partition, outcome) in rest.by_ref().take(topic.partition_count) {
            if outcome.error_code == ErrorCode::NotLeaderOrFollower.code() {
                let found = if topic.id.is_zero() {
                    image.topic(topic.name())
                } else {
                    image.topic_by_id(TopicId(topic.id))
                };
                outcome.current_leader =
                    found.and_then(|topic| hints.of(topic, PartitionIndex(partition.index)));
            }
        }
    }
}
