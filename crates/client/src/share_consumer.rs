//! Takes records from a topic as a member of a share group, and acknowledges them (KIP-932).
//!
//! The consumer acquires records only while its caller polls, with at most one request under way at each broker.
//! Acknowledgements travel with the next request to the broker that has sent their records. Heartbeats have a task of
//! their own, so a caller that is busy delays none.

mod acknowledgements;
mod batches;
mod leaders;
mod membership;
mod session;
mod settings;

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::sync::Arc;
use std::time::Duration;

use dohle_model::{BrokerId, Uuid};
use dohle_protocol::ErrorCode;
use dohle_protocol::messages::share_fetch_response::PartitionData;
use tokio::task::{JoinError, JoinSet};
use tokio::time::{Instant, timeout_at};

use crate::catalog::ClientKind;
use crate::cluster::Cluster;
use crate::errors::ClientError;
use crate::fetcher::ConsumerRecord;
use crate::properties::{Properties, PropertyError};
use crate::scatter::results_for;
pub use acknowledgements::AcknowledgeType;
use acknowledgements::{Acknowledgements, OffsetRange};
use batches::Unpacked;
use leaders::Leaders;
use membership::{Activity, Membership};
use session::{FetchLimits, Response, ShareSession};
use settings::Settings;

/// The longest wait of a fetch while the brokers take turns, so that one without records does not delay the others for
/// long.
const TURN_MAX_WAIT_MS: i32 = 100;
/// The longest wait of a fetch that carries acknowledgements, because only its response confirms them.
const ACKNOWLEDGING_MAX_WAIT_MS: i32 = 500;
/// The time that requests without acknowledgements get when the consumer closes. Closing a connection ends its session,
/// too.
const LAST_RESPONSE: Duration = Duration::from_secs(1);
/// The longest wait for the coordinator when the consumer closes. The group removes a silent member by itself.
const LEAVE_TIMEOUT: Duration = Duration::from_secs(5);

/// The id of a topic and the index of a partition.
type TopicIdPartition = (Uuid, i32);
type Partitions = BTreeSet<TopicIdPartition>;

/// A record that is locked for this consumer until it is acknowledged, its lock expires, or the consumer closes.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct AcquiredRecord {
    /// The record.
    pub record: ConsumerRecord,
    /// How often the group has delivered the record, including this time.
    pub delivery_count: i16,
    broker: BrokerId,
    topic_id: Uuid,
}

/// The consumer's side of a request that is under way.
#[derive(Debug, Default)]
struct InFlight {
    acknowledgements: Acknowledgements,
    /// The number of records that the request asks for.
    max_records: usize,
}

/// The result of a request, or of an attempt to connect.
struct Completion {
    broker: BrokerId,
    /// The session. `None` if the connection is of no further use.
    session: Option<ShareSession>,
    response: Result<Response, ClientError>,
}

/// An error that waits until the caller has seen the records before it.
struct DeferredError {
    error: ClientError,
    /// The records of a damaged batch, which are rejected when the error is returned.
    damaged: Vec<(BrokerId, TopicIdPartition, OffsetRange)>,
}

/// A member of a share group, with its connections.
pub struct ShareConsumer {
    cluster: Cluster,
    settings: Arc<Settings>,
    membership: Membership,
    assignment: Partitions,
    leaders: Leaders,
    /// The sessions without a request, the one that has waited longest first.
    idle: VecDeque<ShareSession>,
    in_flight: BTreeMap<BrokerId, InFlight>,
    requests: JoinSet<Completion>,
    /// The records of each response that the caller has not received yet.
    acquired: VecDeque<Vec<AcquiredRecord>>,
    /// The acknowledgements that wait for the next request to their broker.
    unsent: BTreeMap<BrokerId, Acknowledgements>,
    deferred: Option<DeferredError>,
    failed_acknowledgements: u64,
}

impl ShareConsumer {
    /// The usual time for the last acknowledgements. Java's consumer has the same.
    pub const CLOSE_TIMEOUT: Duration = Duration::from_secs(30);

    /// Begins to join `group`. `report` receives warnings, among them one for each acknowledgement that fails.
    ///
    /// # Errors
    /// If a property is invalid, not supported, or not allowed in a share group.
    ///
    /// # Panics
    /// Outside a Tokio runtime.
    pub fn new(
        properties: &Properties,
        client_id: &str,
        group: &str,
        topic: &str,
        report: fn(&str),
    ) -> Result<Self, PropertyError> {
        let settings = Arc::new(Settings::of(properties, group, topic)?);
        let cluster = Cluster::of_kind(
            ClientKind::Consumer,
            &settings::of_cluster(properties),
            client_id,
            report,
        )?;

        settings::warning(properties)
            .iter()
            .for_each(|text| report(text));

        Ok(Self {
            membership: Membership::start(cluster.clone(), settings.clone()),
            assignment: Partitions::new(),
            leaders: Leaders::new(cluster.clone(), settings.clone()),
            idle: VecDeque::new(),
            in_flight: BTreeMap::new(),
            requests: JoinSet::new(),
            acquired: VecDeque::new(),
            unsent: BTreeMap::new(),
            deferred: None,
            failed_acknowledgements: 0,
            cluster,
            settings,
        })
    }

    /// Sends the acknowledgements so far, and waits for the next records. Outlasts any outage, and may be cancelled at
    /// any time.
    ///
    /// `wanted` is the number of records that the caller still needs, at least 1. With
    /// `share.acquire.mode=record_limit`, the consumer holds no more than that, nor more than `max.poll.records`.
    /// Otherwise brokers complete their last batch.
    ///
    /// # Errors
    /// If the topic or the group cannot be used, and the error is permanent. A damaged batch is an error once the
    /// records before it were returned; it has the code `CORRUPT_MESSAGE`. As in Java, its records are then rejected if
    /// its checksum is wrong.
    pub async fn poll(&mut self, wanted: usize) -> Result<Vec<AcquiredRecord>, ClientError> {
        self.membership.set(Activity::Polling);

        loop {
            while let Some(completion) = self.requests.try_join_next() {
                self.receive(joined(completion));
            }

            if !self.acquired.is_empty() {
                // The locks of further records would run out while the caller is busy with these.
                self.send(0);
            }

            if let Some(records) = self.acquired.pop_front() {
                self.membership.set(Activity::BusySince(Instant::now()));
                return Ok(records);
            }

            if let Some(DeferredError { error, damaged }) = self.deferred.take() {
                for (broker, partition, offsets) in damaged {
                    self.unsent.entry(broker).or_default().add(
                        partition,
                        offsets,
                        Some(AcknowledgeType::Reject),
                    );
                }

                return Err(error);
            }

            self.send(wanted);

            tokio::select! {
                biased;
                assignment = self.membership.next_assignment() => self.assignment = assignment?,
                refreshed = self.leaders.refresh(&self.assignment) => refreshed?,
                Some(completion) = self.requests.join_next() => self.receive(joined(completion)),
            }
        }
    }

    /// Decides what becomes of a record, once for each delivery. The broker learns it with the next
    /// [`poll`](Self::poll), or with [`close`](Self::close).
    pub fn acknowledge(&mut self, acquired: &AcquiredRecord, kind: AcknowledgeType) {
        let partition = (acquired.topic_id, acquired.record.partition.1);
        let offset = acquired.record.offset;
        self.unsent
            .entry(acquired.broker)
            .or_default()
            .add(partition, offset..=offset, Some(kind));
    }

    /// Sends the last acknowledgements and waits up to `patience` for them, releases all other records, and leaves the
    /// group. Returns the number of records since the start whose acknowledgements no broker has confirmed.
    pub async fn close(mut self, patience: Duration) -> u64 {
        let began = Instant::now();
        self.assignment.clear();
        self.acquired.clear();
        self.deferred = None;

        loop {
            self.send(0);

            let has_acknowledgements = !self.unsent.is_empty()
                || self
                    .in_flight
                    .values()
                    .any(|it| !it.acknowledgements.is_empty());
            let deadline = if has_acknowledgements {
                began + patience
            } else {
                Instant::now() + LAST_RESPONSE
            };
            let Ok(Some(completion)) = timeout_at(deadline, self.requests.join_next()).await else {
                break;
            };

            self.complete(joined(completion));
        }

        let late = ClientError::TimedOut(
            "the broker did not answer before the consumer closed".to_owned(),
        );
        let sent = std::mem::take(&mut self.in_flight)
            .into_values()
            .map(|it| it.acknowledgements);
        for acknowledgements in sent.chain(std::mem::take(&mut self.unsent).into_values()) {
            self.report_all_failed(&acknowledgements, &late);
        }

        self.requests.abort_all();
        self.membership.leave(patience.min(LEAVE_TIMEOUT)).await;
        self.failed_acknowledgements
    }

    /// Gives each broker that has no request under way its next one.
    fn send(&mut self, wanted: usize) {
        let mut by_broker = self.leaders.by_broker(&self.assignment);
        let brokers = by_broker.len();
        self.idle.retain(ShareSession::is_usable);

        for broker in by_broker.keys() {
            if !self.in_flight.contains_key(broker)
                && self.idle.iter().all(|session| session.broker != *broker)
            {
                self.connect(*broker);
            }
        }

        self.discard_acknowledgements_of_lost_sessions();

        for mut session in std::mem::take(&mut self.idle) {
            let broker = session.broker;
            let partitions = by_broker.remove(&broker).unwrap_or_default();
            let acknowledgements = self.unsent.remove(&broker).unwrap_or_default();
            let limits = self.limits(wanted, brokers);

            // A fetch would add the partition of an acknowledgement to the session again.
            let can_fetch = acknowledgements
                .partitions()
                .all(|partition| partitions.contains(&partition))
                && (acknowledgements.is_empty() || limits.max_wait_ms <= ACKNOWLEDGING_MAX_WAIT_MS);
            let (request, max_records) =
                if partitions.is_empty() && session.is_open() && !self.holds_records(broker) {
                    (session.close(&acknowledgements), 0)
                } else if !partitions.is_empty() && can_fetch && limits.max_records > 0 {
                    (
                        session.fetch(partitions, &acknowledgements, limits),
                        limits.max_records,
                    )
                } else if !acknowledgements.is_empty() {
                    (session.acknowledge(&acknowledgements), 0)
                } else {
                    self.idle.push_back(session);
                    continue;
                };

            self.in_flight.insert(
                broker,
                InFlight {
                    acknowledgements,
                    max_records,
                },
            );

            self.requests.spawn(async move {
                let response = session.call(request).await;
                let is_connected = matches!(response, Ok(_) | Err(ClientError::Refused { .. }));
                Completion {
                    broker,
                    session: is_connected.then_some(session),
                    response,
                }
            });
        }
    }

    /// Whether records from `broker` still wait for the caller. Closing its session would release them, although a
    /// fetch that was under way may have acquired them after their partition was revoked.
    fn holds_records(&self, broker: BrokerId) -> bool {
        let damaged = self
            .deferred
            .iter()
            .flat_map(|it| &it.damaged)
            .map(|(broker, ..)| *broker);

        let acquired = self
            .acquired
            .iter()
            .filter_map(|records| records.first())
            .map(|it| it.broker);
        acquired.chain(damaged).any(|it| it == broker)
    }

    fn limits(&self, wanted: usize, brokers: usize) -> FetchLimits {
        let reserved = self
            .in_flight
            .values()
            .map(|request| request.max_records)
            .sum();
        fetch_limits(&self.settings, wanted, brokers, reserved)
    }

    fn connect(&mut self, broker: BrokerId) {
        let Some(opening) = self.cluster.opening(broker.0) else {
            return self.leaders.forget_broker(broker);
        };

        let settings = self.settings.clone();
        self.in_flight.insert(broker, InFlight::default());

        self.requests.spawn(async move {
            match opening.await {
                Ok(connection) => {
                    let session = Some(ShareSession::new(broker, connection, settings));
                    Completion {
                        broker,
                        session,
                        response: Ok(Response::default()),
                    }
                }
                Err(error) => Completion {
                    broker,
                    session: None,
                    response: Err(error),
                },
            }
        });
    }

    /// The end of a session has released its records, and the first request of a new one must not acknowledge any.
    fn discard_acknowledgements_of_lost_sessions(&mut self) {
        for (broker, acknowledgements) in std::mem::take(&mut self.unsent) {
            let is_open = |session: &ShareSession| session.broker == broker && session.is_open();
            if self.in_flight.contains_key(&broker) || self.idle.iter().any(is_open) {
                self.unsent.insert(broker, acknowledgements);
            } else {
                let text = format!("The share session with broker {broker} has ended.");
                let error =
                    ClientError::refused(ErrorCode::ShareSessionNotFound.code(), Some(&text));
                self.report_all_failed(&acknowledgements, &error);
            }
        }
    }

    /// Takes the result of a request, and returns what the broker has sent for each partition.
    fn complete(&mut self, completion: Completion) -> Vec<(TopicIdPartition, PartitionData)> {
        let Completion {
            broker,
            session,
            response,
        } = completion;
        let sent = self
            .in_flight
            .remove(&broker)
            .unwrap_or_default()
            .acknowledgements;

        match session {
            Some(session) => self.idle.push_back(session),
            None => self.cluster.avoid_node(broker.0),
        }

        match response {
            Ok(Response {
                acknowledged,
                fetched,
            }) => {
                for (partition, result) in results_for(sent.partitions(), Ok(acknowledged)) {
                    if let Err(error) = result {
                        self.report_failed(&sent, partition, &error);
                    }
                }

                fetched
            }
            Err(error) => {
                self.report_all_failed(&sent, &error);
                self.leaders.forget_broker(broker);

                match error {
                    ClientError::Disconnected(text) => self.cluster.warn_once(text),
                    _ if is_retried(&error) => self
                        .cluster
                        .warn_once(format!("Retrying broker {broker} after {error}")),
                    _ => self.defer(error, Vec::new()),
                }

                Vec::new()
            }
        }
    }

    /// Like [`complete`](Self::complete), and keeps the acquired records. Acknowledges the offsets that have none.
    fn receive(&mut self, completion: Completion) {
        let broker = completion.broker;
        let mut records = Vec::new();
        for (partition, data) in self.complete(completion) {
            let (topic_id, index) = partition;
            let topic = &self.settings.topic;
            let checked = match data.error_code == ErrorCode::TopicAuthorizationFailed.code() {
                true => ClientError::check_topic(data.error_code, topic),
                false => ClientError::check(data.error_code, data.error_message.as_deref()),
            };
            match checked {
                Err(error) if is_retried(&error) => self.leaders.forget(partition, &error),
                Err(error) => self.defer(error, Vec::new()),
                Ok(()) if data.acquired_records.is_empty() => {}
                Ok(()) => {
                    let unpacked =
                        Unpacked::of(&(topic.clone(), index), data, self.settings.checks_crcs);
                    let acquired = |(record, delivery_count)| AcquiredRecord {
                        record,
                        delivery_count,
                        broker,
                        topic_id,
                    };

                    records.extend(unpacked.records.into_iter().map(acquired));

                    for gap in unpacked.gaps {
                        self.unsent
                            .entry(broker)
                            .or_default()
                            .add(partition, gap, None);
                    }

                    if let Some(error) = unpacked.error {
                        self.defer(
                            error,
                            unpacked
                                .damaged
                                .into_iter()
                                .map(|it| (broker, partition, it))
                                .collect(),
                        );
                    }
                }
            }
        }

        if !records.is_empty() {
            self.acquired.push_back(records);
        }
    }

    fn defer(
        &mut self,
        error: ClientError,
        damaged: Vec<(BrokerId, TopicIdPartition, OffsetRange)>,
    ) {
        self.deferred
            .get_or_insert(DeferredError { error, damaged });
    }

    fn report_all_failed(&mut self, acknowledgements: &Acknowledgements, error: &ClientError) {
        acknowledgements
            .partitions()
            .for_each(|partition| self.report_failed(acknowledgements, partition, error));
    }

    fn report_failed(
        &mut self,
        acknowledgements: &Acknowledgements,
        partition: TopicIdPartition,
        error: &ClientError,
    ) {
        let Some((count, offsets)) = acknowledgements.records(partition) else {
            return;
        };

        self.failed_acknowledgements += count;

        let topic = &self.settings.topic;
        let index = partition.1;
        let (first, last) = offsets.into_inner();
        self.cluster.warn(&format!(
            "Acknowledgement failed for {count} records of {topic}-{index} from offset {first} to {last}, which may be delivered \
             again: {error}"
        ));
    }
}

/// The limits of the next fetch from one of a number of `brokers`, while other fetches may still acquire `reserved`
/// records.
fn fetch_limits(
    settings: &Settings,
    wanted: usize,
    brokers: usize,
    reserved: usize,
) -> FetchLimits {
    let total = wanted.min(settings.max_poll_records);
    let max_wait_ms = settings.max_wait_ms;

    if !settings.has_record_limit {
        return FetchLimits {
            max_records: total,
            max_wait_ms,
        };
    }

    let takes_turns = brokers > 1 && (total < settings.max_poll_records || total < brokers);
    FetchLimits {
        max_records: total
            .div_ceil(brokers.max(1))
            .min(total.saturating_sub(reserved)),
        max_wait_ms: if takes_turns {
            max_wait_ms.min(TURN_MAX_WAIT_MS)
        } else {
            max_wait_ms
        },
    }
}

/// Whether Java's share consumer goes on after this error of a fetch.
fn is_retried(error: &ClientError) -> bool {
    match error.code() {
        Some(ErrorCode::UnknownServerError) => true,
        Some(ErrorCode::CorruptMessage) => false,
        _ => error.is_transient(),
    }
}

/// The result of a task that was not aborted.
fn joined<T>(result: Result<T, JoinError>) -> T {
    result.unwrap_or_else(|error| std::panic::resume_unwind(error.into_panic()))
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The numbers of records that a number of brokers are asked for at once, and the longest wait.
    fn asked(properties: &str, wanted: usize, brokers: usize) -> (Vec<usize>, i32) {
        let settings = Settings::of(
            &Properties::from_file(properties.as_bytes()).unwrap(),
            "g",
            "t",
        )
        .unwrap();

        let mut counts = Vec::new();
        for _ in 0..brokers {
            counts.push(fetch_limits(&settings, wanted, brokers, counts.iter().sum()).max_records);
        }

        (
            counts,
            fetch_limits(&settings, wanted, brokers, 0).max_wait_ms,
        )
    }

    #[test]
    fn record_limit_holds_for_all_brokers_together() {
        let limited = "share.acquire.mode=record_limit";
        assert_eq!(asked("", usize::MAX, 3), (vec![500, 500, 500], 500));
        assert_eq!(asked(limited, usize::MAX, 3), (vec![167, 167, 166], 500));
        assert_eq!(asked(limited, 2, 3), (vec![1, 1, 0], TURN_MAX_WAIT_MS));
        assert_eq!(asked(limited, 2, 1), (vec![2], 500));
    }
}
