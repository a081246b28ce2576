//! ShareFetch (API key 78): applies the acknowledgements of a share group's member, and acquires further records for it
//! (KIP-932). Both go on at the same time, and the response waits for both.

use std::collections::BTreeMap;
use std::pin::pin;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use dohle_model::{PartitionIndex, TopicId};
use dohle_network::{Outcome, Response};
use dohle_protocol::messages::{ShareFetchRequest, ShareFetchResponse};
use dohle_protocol::{ApiKey, ErrorCode, VersionRange};
use dohle_quotas::throttle_time_ms;
use dohle_share_partitions::{
    AcquireLimits, AcquireMode, FINAL_EPOCH, INITIAL_EPOCH, SessionError, SessionKey,
    TopicIdPartition,
};
use tokio::time::{Instant, sleep_until, timeout_at};

use super::share_acknowledge::{
    BatchesByPartition, TopicChecks, acknowledge, batch, current_leader, may_use_group,
    milliseconds, session_key,
};
use super::{Answer, NotHandled, RequestContext, decode, finish, response_writer};
use crate::accounting::metering::Meter;
use crate::authorization::access::Access;
use crate::request::context::ClientListener;
use crate::request::leader_hints::LeaderHints;
use crate::sharing::budget::NO_ROOM;
use crate::sharing::fetch::{Fetched, Findings, ShareFetch, ShareFetchLimits};
use crate::sharing::partition::{PendingAcknowledgement, Refusal};
use crate::sharing::response::{PartitionResponse, ShareFetchResult};
use crate::sharing::session::{Session, SessionFetch};
use crate::state::BrokerState;

/// The supported versions.
pub(crate) const VERSIONS: VersionRange = VersionRange::new(1, 2);

/// The most partitions that a request may name or forget. New ones are opened under a lock that all groups need.
const REQUEST_PARTITIONS_MAX: usize = 100_000;
/// The most partitions that do not exist in a session. A session with more is closed, or its client could add further
/// ones without end.
const UNKNOWN_PARTITIONS_MAX: usize = 10_000;

/// How long a response without records is delayed at most if memory was short for its fetch: the default
/// `fetch.max.wait.ms`.
const NO_ROOM_DELAY: Duration = Duration::from_millis(500);

const BATCH_OPTIMIZED: i8 = 0;
const RECORD_LIMIT: i8 = 1;

pub(crate) fn handle(context: &RequestContext<'_>, body: &Bytes) -> Result<Outcome, NotHandled> {
    let request: ShareFetchRequest = decode(context, body)?;
    let refuse = |error| finish(context, ApiKey::ShareFetch, Answer::Now(refusal(error)));
    Ok(serve(context, request).unwrap_or_else(refuse))
}

fn refusal(error: ErrorCode) -> ShareFetchResponse {
    ShareFetchResponse {
        error_code: error.code(),
        ..Default::default()
    }
}

/// Applies the acknowledgements and starts the fetch. An error concerns the whole request.
fn serve(
    context: &RequestContext<'_>,
    mut request: ShareFetchRequest,
) -> Result<Outcome, ErrorCode> {
    if let Some(access) = &context.access
        && !may_use_group(access, request.group_id.as_deref())
    {
        return Err(ErrorCode::GroupAuthorizationFailed);
    }

    let key = session_key(context, request.group_id.take(), request.member_id.take())?;
    let limits = limits(context, &request)?;
    let manager = &context.broker.share_partitions;
    let epoch = request.share_session_epoch;
    let batches = take_acknowledgements(&mut request);

    let named = request.topics.iter().map(|topic| topic.partitions.len());
    let forgotten = request
        .forgotten_topics_data
        .iter()
        .map(|topic| topic.partitions.len());
    let count: usize = named.chain(forgotten).sum();
    if count > REQUEST_PARTITIONS_MAX || (epoch == INITIAL_EPOCH && !batches.is_empty()) {
        return Err(ErrorCode::InvalidRequest);
    }

    // A client that has gone, or has sent another request, does not wait for records.
    let interrupted = context.connection.next_frame();
    let (session, lock_duration) = match enter_session(context, &key, &request) {
        Ok(entered) => entered,
        Err(error @ (SessionError::LimitReached | SessionError::NoRoom)) => {
            if error == SessionError::NoRoom {
                // Clients do not send their acknowledgements again, and the end of the session would release their
                // records.
                drop(acknowledge(
                    context,
                    &mut TopicChecks::new(context),
                    &key,
                    batches,
                    request.is_renew_ack,
                ));

                manager.close_session(&key);
            }

            // Clients ask again at once, so they wait here until that may succeed.
            let manager = manager.clone();
            let refused = async move {
                tokio::select! {
                    biased;
                    () = interrupted => {}
                    // Without room, the client's own session has just ended.
                    () = manager.session_ended(), if error == SessionError::LimitReached => {}
                    () = sleep_until(limits.deadline) => {}
                }

                refusal(error.error_code())
            };

            return Ok(finish(
                context,
                ApiKey::ShareFetch,
                Answer::Later(Box::pin(refused)),
            ));
        }
        Err(error) => return Err(error.error_code()),
    };

    if epoch == FINAL_EPOCH {
        manager.hand_over(&key);
    }

    let mut checks = TopicChecks::new(context);
    let acknowledged = acknowledge(context, &mut checks, &key, batches, request.is_renew_ack);

    let (mut session, mut partitions) =
        session.begin_fetch(context.access.as_ref().map(Access::rights));
    if epoch == FINAL_EPOCH {
        partitions = Vec::new();
        session.idle_count = 0;
    }

    let place = context
        .broker
        .fetch_sessions
        .waiting_room
        .enter(partitions.len() + session.idle_count);

    let (mut fetch, mut results) = start_fetch(
        context,
        &mut checks,
        (&key, session.clone()),
        limits,
        partitions,
    );
    if place.is_none() {
        fetch.forgo_waiting();
    }

    let is_short = place.is_none()
        || results
            .iter()
            .any(|(_, fetched)| matches!(fetched, Fetched::Failed(NO_ROOM)));

    // Without a delay, the client would ask again at once.
    let delay = is_short.then(|| {
        let interrupted = context.connection.next_frame();
        let until = limits.deadline.min(Instant::now() + NO_ROOM_DELAY);
        (interrupted, until)
    });

    let unknown = results.iter().filter(|(_, fetched)| {
        matches!(
            fetched,
            Fetched::Failed(ErrorCode::UnknownTopicId | ErrorCode::UnknownTopicOrPartition)
        )
    });

    if epoch == FINAL_EPOCH || unknown.count() > UNKNOWN_PARTITIONS_MAX {
        manager.close_session(&key);
    }

    if request.is_renew_ack {
        // As in Kafka, a renewal reports nothing but its acknowledgements.
        results.clear();
    }

    let pending = PendingResponse {
        broker: Arc::clone(context.broker),
        listener: context.listener(),
        version: context.header.api_version,
        correlation_id: context.header.correlation_id,
        meter: context.meter.clone(),
        key,
        session,
        is_incremental: epoch != INITIAL_EPOCH,
        lock_duration,
    };

    Ok(Outcome::Later(Box::pin(async move {
        let mut findings = fetch.run(interrupted).await;
        let delay = match delay {
            Some(_) if has_records(&findings) => None,
            delay => delay,
        };
        findings.fetched.extend(results);

        let response = pending.respond(findings, acknowledged).await;
        drop(place);

        if let Some((interrupted, until)) = delay {
            let _ = timeout_at(until, interrupted).await;
        }

        response
    })))
}

fn has_records(findings: &Findings) -> bool {
    let mut fetched = findings.fetched.iter();
    fetched.any(|(_, it)| matches!(it, Fetched::Records(..)))
}

/// Derives the limits of a request from its fields, the broker's settings and the client's quota.
fn limits(
    context: &RequestContext<'_>,
    request: &ShareFetchRequest,
) -> Result<ShareFetchLimits, ErrorCode> {
    let ShareFetchRequest {
        max_wait_ms,
        min_bytes,
        max_bytes,
        max_records,
        batch_size,
        ..
    } = *request;

    // A renewal must not wait for records, or its locks could expire before the response (KIP-1222).
    if request.is_renew_ack && [max_wait_ms, min_bytes, max_bytes, max_records] != [0; 4] {
        return Err(ErrorCode::InvalidRequest);
    }

    let mode = match request.share_acquire_mode {
        BATCH_OPTIMIZED => AcquireMode::BatchOptimized,
        RECORD_LIMIT => AcquireMode::RecordLimit,
        // Kafka fails with an unexpected exception.
        _ => return Err(ErrorCode::UnknownServerError),
    };

    let bytes = |count: i32| usize::try_from(count).unwrap_or(0);
    let max_bytes = bytes(max_bytes.min(context.broker.static_config.fetch_max_bytes))
        .min(context.meter.fetch_max_bytes());

    Ok(ShareFetchLimits {
        records: AcquireLimits {
            mode,
            max_records,
            batch_size,
            has_other_records: false,
        },
        deadline: Instant::now() + Duration::from_millis(u64::try_from(max_wait_ms).unwrap_or(0)),
        min_bytes: bytes(min_bytes).min(max_bytes),
        max_bytes,
        files_max: context.broker.replicas.open_files().reader_max(),
    })
}

/// Returns an entry for every partition of the request if any has acknowledgements, and otherwise none.
fn take_acknowledgements(request: &mut ShareFetchRequest) -> BatchesByPartition {
    let mut batches = BatchesByPartition::new();
    let mut named = request.topics.iter().flat_map(|topic| &topic.partitions);
    if named.all(|it| it.acknowledgement_batches.is_empty()) {
        return batches;
    }

    for topic in &mut request.topics {
        for partition in &mut topic.partitions {
            let id = (
                TopicId(topic.topic_id),
                PartitionIndex(partition.partition_index),
            );
            let sent = partition.acknowledgement_batches.drain(..);
            let sent = sent.map(|it| batch(it.first_offset, it.last_offset, it.acknowledge_types));
            batches.entry(id).or_default().extend(sent);
        }
    }

    batches
}

/// Applies a request to its session. Also returns the duration of the group's locks.
fn enter_session(
    context: &RequestContext<'_>,
    key: &SessionKey,
    request: &ShareFetchRequest,
) -> Result<(Arc<Session>, Duration), SessionError> {
    let manager = &context.broker.share_partitions;
    let epoch = request.share_session_epoch;
    let (session, lock_duration) = match epoch {
        INITIAL_EPOCH => manager.open_session(key, context.connection)?,
        _ => manager.continue_session(key, epoch)?,
    };

    let named = request.topics.iter().flat_map(|topic| {
        topic.partitions.iter().map(|partition| {
            (
                TopicId(topic.topic_id),
                PartitionIndex(partition.partition_index),
            )
        })
    });

    // A new session has nothing to forget.
    let forgotten_topics = match epoch {
        INITIAL_EPOCH => &[],
        _ => request.forgotten_topics_data.as_slice(),
    };
    let forgotten = forgotten_topics.iter().flat_map(|topic| {
        topic
            .partitions
            .iter()
            .map(|index| (TopicId(topic.topic_id), PartitionIndex(*index)))
    });

    // A final request frees its session in any case, and its acknowledgements should count.
    if epoch != FINAL_EPOCH && (session.update(named, forgotten) || epoch == INITIAL_EPOCH) {
        manager.weigh_session(key)?;
    }

    Ok((session, lock_duration))
}

/// Returns the fetch for the partitions that can be served, and the errors of the others.
fn start_fetch(
    context: &RequestContext<'_>,
    checks: &mut TopicChecks<'_>,
    (key, mut session): (&SessionKey, SessionFetch),
    limits: ShareFetchLimits,
    mut partitions: Vec<(TopicIdPartition, bool)>,
) -> (ShareFetch, Vec<(TopicIdPartition, Fetched)>) {
    let wants_records = limits.records.max_records > 0 && limits.max_bytes > 0;
    if !wants_records {
        session.idle_count = 0;
    }

    let mut failed = Vec::new();
    // Partitions are checked each time: any connection may continue any session, and the ACLs may have changed.
    partitions.retain(|(id, _)| match checks.check(*id) {
        Ok(()) => true,
        Err(error) => {
            failed.push((*id, Fetched::Failed(error)));
            false
        }
    });

    let find_log = |(topic_id, index)| context.partition_by_id(topic_id, index);
    let manager = &context.broker.share_partitions;
    let found = manager.share_partitions(&key.group_id, &partitions, find_log);

    let mut shares = Vec::with_capacity(found.len());
    if wants_records {
        for ((id, _), share) in partitions.into_iter().zip(found) {
            match share {
                Ok(share) => shares.push(share),
                Err(error) => failed.push((id, Fetched::Failed(error))),
            }
        }
    }

    let fetch = ShareFetch::new(session, limits, context.meter.clone(), shares);
    (fetch, failed)
}

/// Everything needed to respond.
struct PendingResponse {
    broker: Arc<BrokerState>,
    listener: ClientListener,
    version: i16,
    correlation_id: i32,
    meter: Meter,
    key: SessionKey,
    session: SessionFetch,
    /// Whether the response leaves out the partitions without news.
    is_incremental: bool,
    lock_duration: Duration,
}

impl PendingResponse {
    /// Waits for the results of the acknowledgements. If that takes long, the response goes without its records: their
    /// locks are running, and a delivery would count as failed that has never reached the member.
    async fn confirm(
        &self,
        fetched: &mut [(TopicIdPartition, Fetched)],
        acknowledged: Vec<(TopicIdPartition, PendingAcknowledgement)>,
    ) -> Vec<(TopicIdPartition, Option<Refusal>)> {
        let mut results = pin!(async {
            let mut results = Vec::with_capacity(acknowledged.len());
            for (id, pending) in acknowledged {
                results.push((id, pending.result().await.err()));
            }
            results
        });

        let in_time = self.session.timeout(self.lock_duration / 4, &mut results);
        if let Some(results) = in_time.await {
            return results;
        }

        for (id, fetched) in fetched {
            if let Fetched::Records(acquired, _) = fetched {
                self.broker
                    .share_partitions
                    .take_back(&self.key, *id, acquired);
                *fetched = Fetched::Nothing;
            }
        }

        results.await
    }

    /// Waits for the acknowledgements, updates the session, and encodes the response.
    async fn respond(
        self,
        findings: Findings,
        acknowledged: Vec<(TopicIdPartition, PendingAcknowledgement)>,
    ) -> Response {
        let Findings {
            mut fetched,
            quiet,
            quota_delay,
        } = findings;
        let refusals = self.confirm(&mut fetched, acknowledged).await;

        self.session.end(&quiet, |session| {
            fetched.retain(|(id, fetched)| {
                session.end_fetch(*id, fetched.outcome()) || !self.is_incremental
            });
        });

        let mut partitions: BTreeMap<_, PartitionResponse> = fetched
            .into_iter()
            .map(|(id, fetched)| (id, fetched.into()))
            .collect();
        for (id, refusal) in refusals {
            partitions
                .entry(id)
                .or_insert_with(|| Fetched::Nothing.into())
                .refusal = refusal;
        }

        let image = self.broker.image.load();
        let mut hints = LeaderHints::new(&self.broker, &self.listener, &image);
        for (id, partition) in &mut partitions {
            let errors @ [fetch_error, _] = partition.errors();
            partition.current_leader = current_leader(&mut hints, &image, *id, fetch_error);

            for error in errors {
                self.broker
                    .request_errors
                    .count(ApiKey::ShareFetch, error.code());
            }
        }

        let acquisition_lock_timeout_ms = milliseconds(self.lock_duration);
        let result = ShareFetchResult {
            acquisition_lock_timeout_ms,
            partitions: &partitions,
            endpoints: hints.endpoints(),
        };
        self.meter.count_fetched(|| result.bytes_without_records());

        let delay = quota_delay.max(self.meter.delay_for_time());
        let writer = response_writer(ApiKey::ShareFetch, self.version, self.correlation_id);
        result
            .encode(writer, throttle_time_ms(delay))
            .with_throttle(delay)
    }
}
