//! Keeps requests under way to all leaders, and reads their responses. Connections are opened and metadata is fetched
//! beside them.

use std::collections::{BTreeMap, VecDeque};
use std::time::Duration;

use dohle_model::{BrokerId, PartitionIndex, ProducerEpoch};
use dohle_network::PendingClientResponse;
use dohle_protocol::messages::produce_request::{PartitionProduceData, TopicProduceData};
use dohle_protocol::messages::{MetadataResponse, ProduceRequest, ProduceResponse};
use dohle_protocol::record_batch::BatchBuilder;
use futures_util::FutureExt;
use futures_util::future::{BoxFuture, select_all};
use tokio::time::{Instant, timeout_at};

use super::partition::{Batch, Partition};
use super::{Delivery, Producer, fetch_metadata, transaction};
use crate::cluster::Route;
use crate::connection::{Connection, REQUEST_TIME_MIN, throttle_time};
use crate::errors::ClientError;
use crate::leaders::unanswered;

/// The connection to a leader.
pub(super) enum Channel {
    Connecting(BoxFuture<'static, Result<Connection, ClientError>>),
    Open {
        connection: Box<Connection>,
        /// The requests that the leader has not answered yet.
        in_flight: VecDeque<(PendingClientResponse, Vec<Batch>)>,
        last_used: Instant,
    },
}

enum Event {
    Metadata(Result<MetadataResponse, ClientError>),
    Connected(BrokerId, Result<Box<Connection>, ClientError>),
    Response(BrokerId, Result<ProduceResponse, ClientError>),
}

impl Producer {
    /// Sends the batches that are full or have waited for `linger.ms`, and returns the outcomes that have arrived.
    /// Waits until `until` at most for something to happen. With `None`, batches do not wait for more records. Must
    /// not be cancelled.
    pub async fn advance(&mut self, until: Option<Instant>) -> Vec<Delivery> {
        let linger = if until.is_some() {
            self.settings.linger
        } else {
            Duration::ZERO
        };
        self.expire();
        while self.send_ready(linger).await {}
        self.begin_lookup();

        if self.delivered.is_empty() && (until.is_some() || !self.is_idle()) {
            self.wait(linger, until).await;
        }

        while self.receive().now_or_never().is_some() {}
        std::mem::take(&mut self.delivered)
    }

    /// Waits until [`advance`](Self::advance) has something to do. May be cancelled.
    pub async fn ready(&mut self) {
        if self.delivered.is_empty() {
            self.wait(self.settings.linger, None).await;
        }
    }

    async fn wait(&mut self, linger: Duration, until: Option<Instant>) {
        let times = self.partitions.values().flat_map(|partition| {
            [
                self.due(partition, linger).map(|(due, _)| due),
                partition.expiry(self.settings.delivery_timeout),
            ]
        });

        match times.chain([until, self.lookup_due()]).flatten().min() {
            // A timer would round up to a millisecond. This lets the runtime look at the sockets.
            Some(until) if until <= Instant::now() => tokio::task::yield_now().await,
            Some(until) => {
                let _ = timeout_at(until, self.receive()).await;
            }
            None => self.receive().await,
        }
    }

    /// Gives up the batches whose `delivery.timeout.ms` is over.
    fn expire(&mut self) {
        let now = Instant::now();
        let mut expired = Vec::new();
        for partition in self.partitions.values_mut() {
            while partition
                .expiry(self.settings.delivery_timeout)
                .is_some_and(|expiry| expiry <= now)
            {
                expired.extend(partition.expire(&self.topic));
            }
        }

        self.deliver(expired);
    }

    /// When the next metadata is requested. `None` while a request is under way, and before the producer is connected.
    fn lookup_due(&self) -> Option<Instant> {
        if self.lookup.is_some() || self.partitions.is_empty() {
            return None;
        }

        let delay = self.settings.metadata_max_age.max(self.settings.backoff);
        Some(self.retry_due.unwrap_or(self.refreshed + delay))
    }

    /// Plans and begins the next request for metadata. Its backoff is also that of the retries, which wait for a
    /// leader.
    fn begin_lookup(&mut self) {
        let lacks_leader = |(index, partition): (&PartitionIndex, &Partition)| {
            partition.leader.is_none()
                && (index.0 < self.partition_count || partition.next_bytes().is_some())
        };
        let now = Instant::now();

        if self.retry_due.is_none()
            && self.lookup.is_none()
            && self.buffered_bytes > 0
            && self.partitions.iter().any(lacks_leader)
        {
            let is_repeated = self.refreshed + self.settings.backoff_max > now;
            if !is_repeated {
                self.backoff.reset();
            }

            self.retry_due = Some(now + self.backoff.next_delay());
        }

        if self.lookup_due().is_some_and(|due| due <= now) {
            let cluster = self.cluster.single_attempt("metadata");
            self.lookup = Some(Box::pin(fetch_metadata(cluster, self.topic.clone())));
            self.retry_due = None;
        }
    }

    /// Like [`Partition::due`], but not while the leader throttles the producer. `None` if the connection takes no
    /// request now.
    fn due(&self, partition: &Partition, linger: Duration) -> Option<(Instant, BrokerId)> {
        let (due, leader) = partition.due(linger, self.settings.batch_bytes)?;
        match self.channels.get(&leader) {
            Some(Channel::Open {
                connection,
                in_flight,
                ..
            }) if in_flight.len() < self.settings.in_flight_max => Some((
                connection
                    .throttled_until()
                    .map_or(due, |until| until.max(due)),
                leader,
            )),
            Some(_) => None,
            None => Some((due, leader)),
        }
    }

    /// Sends each leader one request with the batches that are due, oldest first. Returns whether there were any.
    async fn send_ready(&mut self, linger: Duration) -> bool {
        let now = Instant::now();
        let is_due = |partition: &Partition| {
            self.due(partition, linger)
                .is_some_and(|(due, _)| due <= now)
        };

        // The end of a throttle time is the same for all batches, and would hide their ages.
        let due = self
            .partitions
            .iter()
            .filter(|(_, partition)| is_due(partition));
        let due = due
            .filter_map(|(index, it)| Some((it.due(linger, self.settings.batch_bytes)?, *index)));
        let mut due: Vec<_> = due.collect();
        due.sort_unstable();

        let mut requests: BTreeMap<BrokerId, (usize, Vec<Batch>)> = BTreeMap::new();
        for ((_, leader), index) in due {
            if !requests.contains_key(&leader) && !self.is_connected_to(leader, now) {
                continue;
            }

            if self.partition(index).has_gap() {
                self.begin_epoch(index).await;
            }

            let (size_bytes, batches) = requests.entry(leader).or_default();
            let producer = self.producer;

            let request_bytes = self.settings.request_bytes;
            let partition = self.partition(index);
            if *size_bytes == 0
                || *size_bytes + partition.next_bytes().unwrap_or(0) <= request_bytes
            {
                let Some(batch) = partition.take_batch(producer) else {
                    continue;
                };

                if partition.next_bytes().is_none() {
                    self.pass_on(index);
                }

                *size_bytes += batch.size_bytes;
                batches.push(batch);
            }
        }

        let mut has_sent = false;
        for (leader, (_, batches)) in requests
            .into_iter()
            .filter(|(_, (_, batches))| !batches.is_empty())
        {
            self.send(leader, batches).await;
            has_sent = true;
        }

        has_sent
    }

    /// Whether a connection to the leader is open. Begins to open one if there is none.
    fn is_connected_to(&mut self, leader: BrokerId, now: Instant) -> bool {
        match self.channels.get(&leader) {
            Some(Channel::Connecting(_)) => return false,
            // Brokers and load balancers close idle connections. A request on such a one would cost its batches a
            // retry.
            Some(Channel::Open {
                connection,
                in_flight,
                last_used,
            }) if !in_flight.is_empty()
                || !connection.has_ended() && now - *last_used <= self.settings.idle_max =>
            {
                return true;
            }
            // Without responses, a broker refuses records by closing the connection. Mostly it is no longer the leader.
            Some(Channel::Open {
                connection,
                last_used,
                ..
            }) if self.settings.acks == 0 && connection.has_ended() => {
                let text = format!("{} has closed the connection", connection.address());

                if now - *last_used <= self.settings.idle_max {
                    self.cluster.warn_once(format!(
                        "{text}. With acks=0, the last records for it may be lost"
                    ));
                }

                self.channels.remove(&leader);
                self.note_failure(&ClientError::Disconnected(text), |partition| {
                    partition.leader == Some(leader)
                });
                return false;
            }
            _ => {}
        }

        let cluster = self.cluster.single_attempt("produce");
        let opening = async move { cluster.open(Route::Node(leader.0)).await };
        self.channels
            .insert(leader, Channel::Connecting(Box::pin(opening)));

        false
    }

    /// Gives a partition the next epoch, which an idempotent producer chooses by itself (KIP-360).
    async fn begin_epoch(&mut self, index: PartitionIndex) {
        let next = self
            .producer
            .and_then(|(id, epoch)| Some((id, ProducerEpoch(epoch.0.checked_add(1)?))));
        let next = match next {
            Some(next) => Ok(next),
            None => self.init_producer_id().await,
        };
        match next {
            Ok(next) => {
                self.producer = Some(next);
                self.partition(index).begin_epoch(next);
            }
            Err(error) => self.fail_partitions(&error, |other, _| other == index),
        }
    }

    /// Sends batches of different partitions in one request.
    async fn send(&mut self, leader: BrokerId, batches: Vec<Batch>) {
        if let Err(error) = self.add_to_transaction(&batches).await {
            return self.complete(batches, &Err(error));
        }

        let partition_data = batches.iter().map(|batch| self.encode(batch)).collect();
        let request = ProduceRequest {
            transactional_id: self.transactional_id.clone(),
            acks: self.settings.acks,
            timeout_ms: i32::try_from(self.settings.request_timeout.as_millis())
                .unwrap_or(i32::MAX),
            topic_data: vec![TopicProduceData {
                name: self.topic.clone(),
                topic_id: self.topic_id,
                partition_data,
            }],
        };

        let version = if self.transactional_id.is_some() {
            transaction::PRODUCE_VERSION_MAX
        } else {
            i16::MAX
        };
        let patience = self.patience_for(&batches);

        let Some(Channel::Open {
            connection,
            in_flight,
            last_used,
        }) = self.channels.get_mut(&leader)
        else {
            unreachable!("batches are taken only for an open connection")
        };

        *last_used = Instant::now();

        // The success of an earlier request extends the time of these batches, and its timeout ends this request, too.
        let patience = if in_flight.is_empty() {
            patience
        } else {
            self.settings.request_timeout
        };
        let sent = match self.settings.acks {
            0 => connection.write(version, &request).await.map(|()| None),
            _ => connection.send(version, &request, patience).await.map(Some),
        };
        match sent {
            Ok(Some(pending)) => in_flight.push_back((pending, batches)),
            Ok(None) => self.complete(batches, &Ok(())),
            Err(error) => {
                self.disconnect(leader, &error);
                self.complete(batches, &Err(error));
            }
        }
    }

    /// How long the response to these batches may take: `request.timeout.ms`, unless all of them expire earlier.
    fn patience_for(&self, batches: &[Batch]) -> Duration {
        let ages = batches
            .iter()
            .map(|batch| self.partitions[&batch.partition].ages_since(batch));
        let remaining = self
            .settings
            .delivery_timeout
            .saturating_sub(ages.max().map_or(Duration::ZERO, |it| it.elapsed()));

        remaining
            .max(REQUEST_TIME_MIN)
            .min(self.settings.request_timeout)
    }

    fn encode(&self, batch: &Batch) -> PartitionProduceData {
        let mut builder = BatchBuilder::new(self.settings.compression);

        if let Some(((id, epoch), sequence)) = batch.sequence {
            builder = builder.producer(id.0, epoch.0, sequence);
        }

        if self.transactional_id.is_some() {
            builder = builder.transactional();
        }

        for record in &batch.records {
            let headers: Vec<_> = record
                .headers
                .iter()
                .map(|(name, value)| (name.as_str(), value.as_deref()))
                .collect();
            builder.record(
                record.timestamp_ms,
                record.key.as_deref(),
                record.value.as_deref(),
                &headers,
            );
        }

        let records = builder.build_with_level(self.settings.compression_level);
        PartitionProduceData {
            index: batch.partition.0,
            records: Some(records),
        }
    }

    /// Takes the next response, connection or metadata. May be cancelled, and never ends if nothing is under way.
    async fn receive(&mut self) {
        let channels = self
            .channels
            .iter_mut()
            .filter_map(|(leader, channel)| match channel {
                Channel::Connecting(opening) => Some(
                    opening
                        .map(|opened| Event::Connected(*leader, opened.map(Box::new)))
                        .boxed(),
                ),
                Channel::Open {
                    connection,
                    in_flight,
                    ..
                } => {
                    let (pending, _) = in_flight.front_mut()?;
                    Some(
                        connection
                            .receive(pending)
                            .map(|response| Event::Response(*leader, response))
                            .boxed(),
                    )
                }
            });

        let lookup = self
            .lookup
            .as_mut()
            .map(|lookup| lookup.map(Event::Metadata).boxed());
        let events: Vec<BoxFuture<'_, Event>> = channels.chain(lookup).collect();
        if events.is_empty() {
            return std::future::pending().await;
        }

        let event = select_all(events).await.0;
        match event {
            Event::Metadata(metadata) => {
                self.lookup = None;
                self.refreshed = Instant::now();
                if let Err(error) = metadata.and_then(|metadata| self.update(metadata)) {
                    self.note_failure(&error, |partition| partition.leader.is_none());
                }
            }
            Event::Connected(leader, Ok(connection)) => {
                let channel = Channel::Open {
                    connection,
                    in_flight: VecDeque::new(),
                    last_used: Instant::now(),
                };
                self.channels.insert(leader, channel);
            }
            Event::Connected(leader, Err(error)) => {
                self.channels.remove(&leader);
                self.cluster.avoid_node(leader.0);

                if error.is_temporary() {
                    self.cluster.warn_once(error.message());
                }

                self.note_failure(&error, |partition| partition.leader == Some(leader));
            }
            Event::Response(leader, Ok(response)) => self.take_response(leader, response),
            Event::Response(leader, Err(error)) => self.disconnect(leader, &error),
        }

        self.begin_lookup();
    }

    fn take_response(&mut self, leader: BrokerId, response: ProduceResponse) {
        let Some(Channel::Open { in_flight, .. }) = self.channels.get_mut(&leader) else {
            return;
        };
        let Some((_, batches)) = in_flight.pop_front() else {
            return;
        };

        // The leader reads the requests after this one only after the throttle time.
        in_flight
            .iter_mut()
            .for_each(|(pending, _)| pending.extend(throttle_time(response.throttle_time_ms)));

        let partitions = response
            .responses
            .into_iter()
            .flat_map(|topic| topic.partition_responses);
        let mut results: BTreeMap<_, _> = partitions
            .map(|it| {
                (
                    it.index,
                    ClientError::check(it.error_code, it.error_message.as_deref()),
                )
            })
            .collect();

        for batch in batches {
            let result = results
                .remove(&batch.partition.0)
                .unwrap_or_else(|| Err(unanswered()));
            self.complete([batch], &result);
        }
    }

    /// Notes why some partitions cannot be reached. No batch has left, so that costs no retry.
    fn note_failure(&mut self, error: &ClientError, is_affected: impl Fn(&Partition) -> bool) {
        if !error.is_temporary() {
            return self.fail_partitions(error, |_, partition| is_affected(partition));
        }

        for partition in self
            .partitions
            .values_mut()
            .filter(|partition| is_affected(partition))
        {
            partition.leader = None;
            partition.last_error = Some(error.clone());
        }
    }

    fn fail_partitions(
        &mut self,
        error: &ClientError,
        is_affected: impl Fn(PartitionIndex, &Partition) -> bool,
    ) {
        let affected = self
            .partitions
            .iter_mut()
            .filter(|(index, partition)| is_affected(**index, partition));
        let failed: Vec<_> = affected
            .flat_map(|(_, partition)| partition.fail(error))
            .collect();
        self.deliver(failed);
    }

    /// Closes a connection. All its requests have failed.
    fn disconnect(&mut self, leader: BrokerId, error: &ClientError) {
        self.cluster.avoid_node(leader.0);

        if let Some(Channel::Open { in_flight, .. }) = self.channels.remove(&leader) {
            self.complete(
                in_flight.into_iter().flat_map(|(_, batches)| batches),
                &Err(error.clone()),
            );
        }
    }

    /// Gives batches the result of their attempt.
    fn complete(
        &mut self,
        batches: impl IntoIterator<Item = Batch>,
        result: &Result<(), ClientError>,
    ) {
        for batch in batches {
            let index = batch.partition;
            let ended = self.partitions.entry(index).or_default().complete(
                batch,
                result.clone(),
                &self.settings,
            );

            if let (None, Err(error)) = (&ended, result)
                && error.is_transient()
            {
                self.cluster.warn_once(format!(
                    "Retrying records for topic {}: {error}",
                    self.topic
                ));
            }

            self.deliver(ended);
        }
    }

    fn deliver(&mut self, ended: impl IntoIterator<Item = (usize, Delivery)>) {
        for (size_bytes, delivery) in ended {
            self.buffered_bytes -= size_bytes;
            self.delivered.push(delivery);
        }
    }
}
