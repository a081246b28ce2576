//! Fetch (API key 1): returns records from the logs, with incremental sessions (KIP-227) and long polling. Records are
//! sent directly from the file to the socket; this module encodes the data around them.

use std::collections::HashMap;
use std::collections::hash_map::Entry;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use dohle_metadata::{BrokerImage, TopicImage};
use dohle_model::{BrokerEpoch, BrokerId, PartitionIndex, TopicId, TopicName, Uuid};
use dohle_network::{Outcome, Response, ResponseBuilder};
use dohle_protocol::fetch::{FetchEncoder, FetchPartitionHead};
use dohle_protocol::messages::FetchRequest;
use dohle_protocol::{ApiKey, ErrorCode, VersionRange};
use dohle_quotas::throttle_time_ms;
use dohle_replication::{HostedTopic, Partition};
use dohle_seams::RandomnessExt;
use dohle_security::Operation;
use tokio::time::Instant;

use super::{NotHandled, RequestContext, decode, response_writer};
use crate::accounting::metering::Meter;
use crate::authorization::access::Access;
use crate::fetching::reading::{FetchLimits, FetchOperation, Follower, ReadResult, Records};
use crate::fetching::sessions::{
    FetchPosition, FetchTarget, FetchTerms, FetchTopicKey, ReadSummary, SessionRequest,
};
use crate::request::context::ClientListener;
use crate::request::leader_hints::LeaderHints;
use crate::state::BrokerState;

/// The supported versions.
pub(crate) const VERSIONS: VersionRange = VersionRange::new(4, 18);

const TOPIC_IDS_FROM: i16 = 13;
const READS_FOLLOWERS_FROM: i16 = 11;
const REPLICA_STATE_FROM: i16 = 15;
const LEADER_HINTS_FROM: i16 = 16;
/// The first version with KAFKA_STORAGE_ERROR. Clients that use earlier versions do not know it and would give up.
const STORAGE_ERROR_FROM: i16 = 6;
/// How long a follower's fetch waits for records once the high watermark has moved. A response for the high watermark
/// alone would double the requests of followers under steady traffic. Kafka lets it wait for all of
/// `replica.fetch.wait.max.ms`.
const HIGH_WATERMARK_DELAY: Duration = Duration::from_millis(25);
/// How long the response to a fetch that has no room to wait is delayed at most: the default `fetch.max.wait.ms`.
const NO_ROOM_DELAY: Duration = Duration::from_millis(500);

const READ_UNCOMMITTED: i8 = 0;
const READ_COMMITTED: i8 = 1;

/// Responds immediately if there is enough data or the client must be notified; otherwise later.
pub(crate) fn handle(context: &RequestContext<'_>, body: &Bytes) -> Result<Outcome, NotHandled> {
    let request: FetchRequest = decode(context, body)?;
    let broker = context.broker;
    let mut pending = PendingResponse {
        meter: context.meter.clone(),
        broker: Arc::clone(broker),
        listener: context.listener(),
        version: context.header.api_version,
        correlation_id: context.header.correlation_id,
    };

    if !matches!(request.isolation_level, READ_UNCOMMITTED | READ_COMMITTED) {
        // Kafka fails with an unexpected exception.
        return Ok(Outcome::Now(
            pending.refuse_each(&request, ErrorCode::UnknownServerError),
        ));
    }

    let mut limits = limits(context, &request);

    // A denied follower must not move the high watermark.
    let is_follower = limits.follower.is_some();
    let is_denied = is_follower
        && context
            .access
            .as_ref()
            .is_some_and(|access| !access.cluster(Operation::ClusterAction));
    if is_denied {
        limits.follower = None;
    }

    if limits.follower.is_some() {
        // Replication has throttles of its own.
        pending.meter = Meter::default();
    }

    limits.max_bytes = limits.max_bytes.min(pending.meter.fetch_max_bytes());
    limits.min_bytes = limits.min_bytes.min(limits.max_bytes);

    let has_valid_limit = request.max_bytes >= 0;
    let nearby = if limits.reads_followers {
        nearby(context, &request.rack_id)
    } else {
        Vec::new()
    };

    // A follower needs no right to read.
    let access = if is_follower {
        None
    } else {
        context.access.as_ref()
    };
    let terms = FetchTerms {
        follower: limits
            .follower
            .map(|follower| (follower.id, follower.epoch)),
        read_committed: limits.read_committed,
        reads_followers: limits.reads_followers,
        nearby: nearby.clone(),
        is_refused: is_denied || !has_valid_limit,
        rights: access.map(Access::rights),
    };

    let session = session_request(request, pending.version, terms);
    let now_ms = broker.environment.clock.now_ms();
    let fetch = match broker.fetch_sessions.begin(session, now_ms) {
        Ok(fetch) => fetch,
        Err(error) => return Ok(Outcome::Now(pending.refuse(error))),
    };

    let partitions = if is_denied {
        vec![Err(ErrorCode::TopicAuthorizationFailed); fetch.targets.len()]
    } else {
        find_partitions(context, access, &fetch.targets, has_valid_limit)
    };

    let throttle = broker.replicas.leader_throttle();
    let throttle =
        (limits.follower.is_some() && throttle.is_limited()).then(|| Arc::clone(throttle));
    let mut operation = FetchOperation::start(fetch, partitions, limits, nearby, throttle);

    operation.note_follower(&broker.replicas);
    operation.allow_for_downloads(|| broker.effective.load().remote_log().fetch_max_wait);

    if operation.is_ready() && operation.load_from_memory() {
        return Ok(Outcome::Now(pending.respond(&mut operation)));
    }

    // The request has to wait. Only the fetches of consumers count against the room for that.
    let counted = if operation.limits.follower.is_some() {
        0
    } else {
        operation.context.size()
    };

    let Some(place) = broker.fetch_sessions.waiting_room.enter(counted) else {
        let response = respond_without_watching(pending, operation);
        return Ok(Outcome::Later(Box::pin(response)));
    };

    Ok(Outcome::Later(Box::pin(async move {
        let _place = place;

        loop {
            operation.wait().await;
            operation.load().await;
            if operation.is_ready() {
                return pending.respond(&mut operation);
            }
        }
    })))
}

/// Responds with the records that exist now. If they are too few, the response is delayed, so that the consumer does
/// not ask again at once. The response takes far less memory than the operation.
async fn respond_without_watching(
    pending: PendingResponse,
    mut operation: FetchOperation,
) -> Response {
    operation.load().await;

    let until = if operation.is_ready() {
        None
    } else {
        let latest = Instant::now() + NO_ROOM_DELAY;
        Some(operation.limits.deadline.min(latest))
    };

    let response = pending.respond(&mut operation);
    drop(operation);

    if let Some(until) = until {
        tokio::time::sleep_until(until).await;
    }

    response
}

/// Derives the limits of a request from its fields and from the broker's settings.
fn limits(context: &RequestContext<'_>, request: &FetchRequest) -> FetchLimits {
    let replica_id = if context.header.api_version >= REPLICA_STATE_FROM {
        request.replica_state.replica_id
    } else {
        request.replica_id
    };

    let bytes = |count: i32| usize::try_from(count).unwrap_or(0);
    let broker_max_bytes = context.broker.static_config.fetch_max_bytes;
    let max_bytes = bytes(request.max_bytes.min(broker_max_bytes));

    let wait = Duration::from_millis(u64::try_from(request.max_wait_ms).unwrap_or(0));
    FetchLimits {
        deadline: Instant::now() + wait,
        min_bytes: bytes(request.min_bytes),
        max_bytes,
        read_committed: request.isolation_level == READ_COMMITTED,
        files_max: context.broker.replicas.open_files().reader_max(),
        reads_followers: replica_id < 0 && context.header.api_version >= READS_FOLLOWERS_FROM,
        follower: (replica_id >= 0).then(|| follower(context, request, BrokerId(replica_id))),
    }
}

/// The other brokers in a consumer's rack, if consumers are to read from the closest replica. None if this broker is in
/// that rack itself.
fn nearby(context: &RequestContext<'_>, rack: &str) -> Vec<BrokerId> {
    let config = &context.broker.static_config;
    if rack.is_empty()
        || !config.selects_replicas_by_rack
        || config.broker_rack.as_deref() == Some(rack)
    {
        return Vec::new();
    }

    let is_near =
        |broker: &&BrokerImage| broker.is_active() && broker.rack.as_deref() == Some(rack);
    context
        .image
        .brokers()
        .filter(is_near)
        .map(|broker| broker.id)
        .collect()
}

fn follower(context: &RequestContext<'_>, request: &FetchRequest, id: BrokerId) -> Follower {
    let epoch = Some(BrokerEpoch(request.replica_state.replica_epoch)).filter(|epoch| epoch.0 >= 0);
    let is_current = |broker: &BrokerImage| {
        broker.is_active() && epoch.is_none_or(|epoch| epoch == broker.epoch)
    };

    // Consumers that read from a follower see new records only once it knows the high watermark.
    let serves_consumers = context.broker.static_config.selects_replicas_by_rack;
    let high_watermark_delay = if serves_consumers {
        Duration::ZERO
    } else {
        HIGH_WATERMARK_DELAY
    };

    Follower {
        id,
        epoch,
        is_eligible: context.image.broker(id).is_some_and(is_current),
        high_watermark_delay,
    }
}

/// Extracts the part of a request that concerns its session.
fn session_request(request: FetchRequest, version: i16, terms: FetchTerms) -> SessionRequest {
    let by_id = version >= TOPIC_IDS_FROM;
    let key = |name: String, id: Uuid| {
        if by_id {
            FetchTopicKey::Id(TopicId(id))
        } else {
            FetchTopicKey::Name(TopicName::from(name))
        }
    };

    let counts = request.topics.iter().map(|topic| topic.partitions.len());
    let mut targets = Vec::with_capacity(counts.sum());
    for topic in request.topics {
        let key = key(topic.topic, topic.topic_id);
        targets.extend(topic.partitions.into_iter().map(|asked| FetchTarget {
            topic: key.clone(),
            partition: asked.partition,
            position: FetchPosition {
                offset: asked.fetch_offset,
                log_start_offset: asked.log_start_offset,
                high_watermark: asked.high_watermark,
                max_bytes: asked.partition_max_bytes,
                current_leader_epoch: asked.current_leader_epoch,
                last_fetched_epoch: asked.last_fetched_epoch,
            },
        }));
    }

    let targets = without_duplicates(targets);

    let mut forgotten = Vec::new();
    for topic in request.forgotten_topics_data {
        let key = key(topic.topic, topic.topic_id);
        forgotten.extend(
            topic
                .partitions
                .into_iter()
                .map(|partition| (key.clone(), partition)),
        );
    }

    SessionRequest {
        session_id: request.session_id,
        session_epoch: request.session_epoch,
        by_id,
        terms,
        targets,
        forgotten,
    }
}

/// Removes duplicate partitions. Each keeps its first place in the order, with the values given last.
fn without_duplicates(targets: Vec<FetchTarget>) -> Vec<FetchTarget> {
    let follows = |pair: &[FetchTarget]| {
        (&pair[0].topic, pair[0].partition) < (&pair[1].topic, pair[1].partition)
    };
    if targets.windows(2).all(follows) {
        return targets;
    }

    let mut places = HashMap::with_capacity(targets.len());
    let mut once: Vec<FetchTarget> = Vec::with_capacity(targets.len());
    for target in targets {
        match places.entry((target.topic.clone(), target.partition)) {
            Entry::Occupied(place) => once[*place.get()] = target,
            Entry::Vacant(place) => {
                place.insert(once.len());
                once.push(target);
            }
        }
    }

    once
}

/// Finds the hosted partition of each target. Consecutive targets usually have the same topic, which is only looked up
/// once. Negative limits result in Kafka's unknown error; `has_valid_limit` is false if the request's own limit is
/// negative.
fn find_partitions(
    context: &RequestContext<'_>,
    access: Option<&Access>,
    targets: &[FetchTarget],
    has_valid_limit: bool,
) -> Vec<Result<Arc<Partition>, ErrorCode>> {
    let replicas = &context.broker.replicas;
    let mut last: Option<(&FetchTopicKey, Option<Arc<HostedTopic>>)> = None;
    let mut is_denied = false;
    let mut found = Vec::with_capacity(targets.len());
    for FetchTarget {
        topic,
        partition,
        position,
    } in targets
    {
        let index = PartitionIndex(*partition);

        if last.as_ref().is_none_or(|(key, _)| *key != topic) {
            is_denied = access.is_some_and(|access| !may_read(access, topic));

            let hosted = match topic {
                FetchTopicKey::Name(name) => replicas.topic(name),
                // A follower may know of the topic before this broker shows it, and needs no right to read.
                FetchTopicKey::Id(id) if access.is_none() => replicas.topic_by_id(*id),
                FetchTopicKey::Id(id) => context.hosted_by_id(*id),
            };

            last = Some((topic, hosted));
        }

        if is_denied {
            found.push(Err(ErrorCode::TopicAuthorizationFailed));
            continue;
        }

        let hosted = last
            .as_ref()
            .and_then(|(_, hosted)| hosted.as_ref()?.partition(index));
        let partition = match (hosted, topic) {
            (Some(partition), _) => Ok(Arc::clone(partition)),
            (None, FetchTopicKey::Name(name)) => context.partition(name, index),
            (None, FetchTopicKey::Id(id)) => context.partition_by_id(*id, index),
        };

        let has_valid_limit = has_valid_limit && position.max_bytes >= 0;
        found.push(match partition {
            Ok(_) if !has_valid_limit => Err(ErrorCode::UnknownServerError),
            partition => partition,
        });
    }

    found
}

fn may_read(access: &Access, topic: &FetchTopicKey) -> bool {
    match topic {
        FetchTopicKey::Name(name) => access.topic(Operation::Read, name),
        FetchTopicKey::Id(id) => access.topic_id(Operation::Read, id.0),
    }
}

/// Everything needed to respond, now or later.
struct PendingResponse {
    broker: Arc<BrokerState>,
    listener: ClientListener,
    version: i16,
    correlation_id: i32,
    meter: Meter,
}

impl PendingResponse {
    /// Rejects a request that does not match its session.
    fn refuse(&self, error: ErrorCode) -> Response {
        self.broker
            .request_errors
            .count(ApiKey::Fetch, error.code());
        self.empty(error, 0, Duration::ZERO)
    }

    /// Returns an encoder that tells the client to wait for `delay`, or longer because of its request time, and that
    /// time.
    fn encoder(&self, delay: Duration) -> (FetchEncoder, Duration) {
        let delay = delay.max(self.meter.delay_for_time());
        let encoder =
            FetchEncoder::new(self.version).with_throttle_time_ms(throttle_time_ms(delay));
        (encoder, delay)
    }

    /// A response without partitions.
    fn empty(&self, error: ErrorCode, session_id: i32, delay: Duration) -> Response {
        let (encoder, delay) = self.encoder(delay);
        let mut writer = response_writer(ApiKey::Fetch, self.version, self.correlation_id);
        encoder.begin(&mut writer, error.code(), session_id, 0);
        encoder.end(&mut writer, &[]);
        Response::from_writer(writer).with_throttle(delay)
    }

    /// Rejects an invalid request. As in Kafka, versions that name topics also report the error for each partition.
    fn refuse_each(&self, request: &FetchRequest, error: ErrorCode) -> Response {
        if self.version >= TOPIC_IDS_FROM {
            return self.refuse(error);
        }

        let (encoder, delay) = self.encoder(Duration::ZERO);
        let mut writer = response_writer(ApiKey::Fetch, self.version, self.correlation_id);
        encoder.begin(
            &mut writer,
            error.code(),
            request.session_id,
            request.topics.len(),
        );

        for topic in &request.topics {
            encoder.topic(
                &mut writer,
                &topic.topic,
                Uuid::ZERO,
                topic.partitions.len(),
            );

            for asked in &topic.partitions {
                // Includes an empty list of aborted transactions, which is omitted for read uncommitted.
                let failed = FetchPartitionHead::failed(asked.partition, error.code());
                let head = FetchPartitionHead {
                    aborted_transactions: Some(Vec::new()),
                    ..failed
                };
                encoder.partition_head(&mut writer, &head, 0);
                encoder.partition_tail(&mut writer, &head);
            }

            encoder.topic_end(&mut writer);
        }

        encoder.end(&mut writer, &[]);
        Response::from_writer(writer).with_throttle(delay)
    }

    /// Encodes the response with what `operation` has read, and updates the session and the metrics.
    fn respond(&self, operation: &mut FetchOperation) -> Response {
        let records_bytes =
            |results: &[ReadResult]| results.iter().map(ReadResult::size_bytes).sum::<usize>();

        // This must happen before the session records changes that the client would not receive.
        let admitted = self
            .meter
            .admit_fetched(|| records_bytes(&operation.results));
        if let Err(delay) = admitted {
            let session_id = operation.context.existing_session_id();
            return self.empty(ErrorCode::None, session_id, delay);
        }

        operation.count_throttled();
        operation.count_traffic();

        let image = self.broker.image.load();
        let mut hints = LeaderHints::new(&self.broker, &self.listener, &image);
        for index in 0..operation.results.len() {
            let target = &operation.context.targets[index];
            let result = &mut operation.results[index];
            if result.head.error_code != ErrorCode::None.code() {
                let topic = match &target.topic {
                    FetchTopicKey::Name(name) => image.topic(name),
                    FetchTopicKey::Id(id) => image.topic_by_id(*id),
                };
                self.complete_error(result, topic.map(|topic| &**topic), &mut hints);

                let code = result.head.error_code;
                self.broker.request_errors.count(ApiKey::Fetch, code);

                if code == ErrorCode::UnknownServerError.code() {
                    operation.count_failure(index);
                }
            }
        }

        // The session decides which partitions the response includes.
        let found: Vec<ReadSummary> = operation.results.iter().map(ReadResult::summary).collect();

        let environment = &self.broker.environment;
        let random_id =
            || 1 + i32::try_from(environment.randomness.below(i32::MAX as u64 - 1)).unwrap_or(0);
        let answer = self.broker.fetch_sessions.finish(
            &operation.context,
            &found,
            environment.clock.now_ms(),
            random_id,
        );

        operation.note_idle();
        operation.announce_syncing_records();

        let targets: Vec<&FetchTarget> = answer.filter(&operation.context.targets).collect();
        let mut results = answer.filter(&operation.results);

        let (encoder, delay) = self.encoder(Duration::ZERO);
        let mut builder = ResponseBuilder::from_writer(response_writer(
            ApiKey::Fetch,
            self.version,
            self.correlation_id,
        ));

        let topics = || targets.chunk_by(|a, b| a.topic == b.topic);
        encoder.begin(
            builder.writer(),
            answer.error.code(),
            answer.session_id,
            topics().count(),
        );

        for partitions in topics() {
            match &partitions[0].topic {
                FetchTopicKey::Name(name) => {
                    encoder.topic(builder.writer(), name, Uuid::ZERO, partitions.len())
                }
                FetchTopicKey::Id(id) => {
                    encoder.topic(builder.writer(), "", id.0, partitions.len())
                }
            }

            for result in results.by_ref().take(partitions.len()) {
                let head = &result.head;
                encoder.partition_head(builder.writer(), head, result.size_bytes());

                match &result.records {
                    None => {}
                    Some(Records::Found(_)) => unreachable!("a response follows the loading"),
                    Some(Records::Copied(bytes)) => builder.bytes(bytes.clone()),
                    Some(Records::Loaded(slice)) => {
                        builder.region(Arc::clone(&slice.file), slice.position, slice.size_bytes);
                    }
                }

                encoder.partition_tail(builder.writer(), head);
            }

            encoder.topic_end(builder.writer());
        }

        // Followers already know the endpoints of other brokers.
        let endpoints = if operation.limits.follower.is_some() {
            &[]
        } else {
            hints.endpoints()
        };
        encoder.end(builder.writer(), endpoints);

        let response = builder.finish().with_throttle(delay);
        self.meter.count_fetched(|| {
            response
                .size_bytes()
                .saturating_sub(records_bytes(&operation.results))
        });

        if operation.limits.follower.is_some() {
            response.for_replication()
        } else {
            response
        }
    }

    /// Converts an error to one that this version supports, and adds the leader if the client should contact it.
    fn complete_error(
        &self,
        result: &mut ReadResult,
        topic: Option<&TopicImage>,
        hints: &mut LeaderHints<'_>,
    ) {
        let head = &mut result.head;
        let is = |error: ErrorCode| head.error_code == error.code();
        if is(ErrorCode::KafkaStorageError) && self.version < STORAGE_ERROR_FROM {
            head.error_code = ErrorCode::NotLeaderOrFollower.code();
        } else if self.version >= LEADER_HINTS_FROM
            && (is(ErrorCode::NotLeaderOrFollower) || is(ErrorCode::FencedLeaderEpoch))
        {
            head.current_leader =
                topic.and_then(|topic| hints.of(topic, PartitionIndex(head.partition_index)));
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use dohle_protocol::messages::fetch_request::{FetchPartition, FetchTopic, ForgottenTopic};

    #[test]
    fn duplicate_partition_is_fetched_once() {
        let target = |topic: &str, partition, offset| FetchTarget {
            topic: FetchTopicKey::Name(topic.into()),
            partition,
            position: FetchPosition {
                offset,
                log_start_offset: -1,
                high_watermark: i64::MAX,
                max_bytes: 1,
                current_leader_epoch: -1,
                last_fetched_epoch: -1,
            },
        };

        let in_order = vec![target("a", 0, 1), target("a", 1, 2), target("b", 0, 3)];
        assert_eq!(without_duplicates(in_order.clone()), in_order);

        let named = vec![
            target("b", 1, 1),
            target("a", 0, 2),
            target("b", 1, 3),
            target("b", 0, 4),
        ];

        assert_eq!(
            without_duplicates(named),
            [target("b", 1, 3), target("a", 0, 2), target("b", 0, 4)]
        );
    }

    #[test]
    fn version_determines_whether_topics_have_names_or_ids() {
        let request = FetchRequest {
            session_epoch: 4,
            topics: vec![FetchTopic {
                topic: "t".to_owned(),
                topic_id: Uuid([7; 16]),
                partitions: vec![FetchPartition {
                    partition: 3,
                    fetch_offset: 9,
                    ..FetchPartition::default()
                }],
            }],
            forgotten_topics_data: vec![ForgottenTopic {
                topic: "t".to_owned(),
                topic_id: Uuid([7; 16]),
                partitions: vec![1, 2],
            }],
            ..FetchRequest::default()
        };

        let named = session_request(request.clone(), 12, FetchTerms::default());
        assert_eq!(named.targets[0].topic, FetchTopicKey::Name("t".into()));
        assert_eq!(named.forgotten.len(), 2);

        let numbered = session_request(request, 13, FetchTerms::default());
        assert_eq!(
            numbered.targets[0].topic,
            FetchTopicKey::Id(TopicId(Uuid([7; 16])))
        );
        assert_eq!(
            (numbered.targets[0].position.offset, numbered.by_id),
            (9, true)
        );
    }
}
