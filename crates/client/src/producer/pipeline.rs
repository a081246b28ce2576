//! Keeps requests under way to all leaders, and reads their responses.

use std::collections::{BTreeMap, VecDeque};
use std::time::Duration;

use dohle_network::PendingAnswer;
use dohle_protocol::messages::produce_request::{PartitionProduceData, TopicProduceData};
use dohle_protocol::messages::{ProduceRequest, ProduceResponse};
use dohle_protocol::record_batch::BatchBuilder;
use futures_util::FutureExt;
use futures_util::future::select_all;
use tokio::time::{Instant, timeout_at};

use super::{Batch, Delivery, Partition, Producer, transaction};
use crate::cluster::Route;
use crate::connection::Connection;
use crate::errors::ClientError;
use crate::leaders::{no_leader, unanswered};

/// The connection to a leader, with the requests that it has not answered yet.
#[derive(Debug)]
pub(super) struct Link {
    connection: Connection,
    in_flight: VecDeque<(PendingAnswer, Vec<Batch>)>,
}

impl Producer {
    /// Sends the batches that are full or have waited for `linger.ms`, and returns the outcomes that have arrived. Waits for one
    /// until `until` at most, and longer only to repeat failed batches. With `None`, batches do not wait for more records.
    pub async fn advance(&mut self, until: Option<Instant>) -> Vec<Delivery> {
        self.refresh().await;
        let linger = if until.is_some() { self.settings.linger } else { Duration::ZERO };
        while self.failed.is_empty() && self.send_ready(linger).await {}
        if self.delivered.is_empty() && self.failed.is_empty() {
            let due = self.partitions.values().filter_map(|partition| self.due(partition, linger));
            match until.map(|until| due.fold(until, Instant::min)) {
                // A timer would round up to a millisecond. This lets the runtime look at the sockets.
                Some(until) if until <= Instant::now() => tokio::task::yield_now().await,
                Some(until) => drop(timeout_at(until, self.receive()).await),
                None if self.awaits_answers() => self.receive().await,
                None => {}
            }
        }
        while self.receive().now_or_never().is_some() {}
        if !self.failed.is_empty() {
            self.repeat_failed().await;
        }
        std::mem::take(&mut self.delivered)
    }

    /// The time from which the first batch of a partition may leave. `None` if there is none, or a response must arrive first.
    fn due(&self, partition: &Partition, linger: Duration) -> Option<Instant> {
        let first = partition.waiting.front()?;
        let has_room =
            self.links.get(&partition.leader).is_none_or(|link| link.in_flight.len() < self.settings.in_flight_max);
        let is_full = partition.waiting.len() > 1 || first.size_bytes >= self.settings.batch_bytes;
        (has_room && !partition.awaits_first_answer)
            .then(|| if is_full { first.created } else { first.created + linger })
    }

    /// Sends each leader one request with the batches that are due, oldest first. Returns whether there were any.
    async fn send_ready(&mut self, linger: Duration) -> bool {
        let now = Instant::now();
        let due = self.partitions.iter().filter_map(|(index, partition)| Some((self.due(partition, linger)?, *index)));
        let mut due: Vec<_> = due.filter(|(due, _)| *due <= now).collect();
        due.sort_unstable();
        let mut requests: BTreeMap<i32, (usize, Vec<Batch>)> = BTreeMap::new();
        for (_, index) in &due {
            let partition = self.partitions.entry(*index).or_default();
            let (size_bytes, batches) = requests.entry(partition.leader).or_default();
            let fits =
                |batch: &mut Batch| *size_bytes == 0 || *size_bytes + batch.size_bytes <= self.settings.request_bytes;
            let Some(mut batch) = partition.waiting.pop_front_if(fits) else { continue };
            if partition.waiting.is_empty() {
                self.pass_on(*index);
            }
            self.stamp(&mut batch);
            *size_bytes += batch.size_bytes;
            batches.push(batch);
        }
        for (leader, (_, batches)) in requests {
            self.cluster.begin_within("produce", self.settings.delivery_timeout);
            self.send(leader, batches).await;
        }
        !due.is_empty()
    }

    /// Sends batches of different partitions in one request.
    pub(super) async fn send(&mut self, leader: i32, batches: Vec<Batch>) {
        match self.try_send(leader, &batches).await {
            Ok((link, Some(pending))) => link.in_flight.push_back((pending, batches)),
            Ok((_, None)) => batches.into_iter().for_each(|batch| self.complete(batch, Ok(()))),
            Err(error) => {
                self.drop_link(leader, &error);
                self.failed.extend(batches.into_iter().map(|batch| (batch, error.clone())));
            }
        }
    }

    async fn try_send(
        &mut self,
        leader: i32,
        batches: &[Batch],
    ) -> Result<(&mut Link, Option<PendingAnswer>), ClientError> {
        if leader < 0 {
            return Err(no_leader());
        }
        self.add_to_transaction(batches).await?;
        if !self.links.contains_key(&leader) {
            let connection = self.cluster.open(Route::Node(leader)).await?;
            self.links.insert(leader, Link { connection, in_flight: VecDeque::new() });
        }
        let partition_data = batches.iter().map(|batch| self.encode(batch)).collect();
        let request = ProduceRequest {
            transactional_id: self.transactional_id.clone(),
            acks: self.settings.acks,
            timeout_ms: i32::try_from(self.settings.request_timeout.as_millis()).unwrap_or(i32::MAX),
            topic_data: vec![TopicProduceData { name: self.topic.clone(), topic_id: self.topic_id, partition_data }],
        };
        let version = if self.transactional_id.is_some() { transaction::PRODUCE_VERSION_MAX } else { i16::MAX };
        let link = self.links.get_mut(&leader).expect("it was just opened");
        let pending = match self.settings.acks {
            0 => link.connection.write(version, &request).await.map(|()| None)?,
            _ => Some(link.connection.send(version, &request).await?),
        };
        Ok((link, pending))
    }

    fn encode(&self, batch: &Batch) -> PartitionProduceData {
        let mut builder = BatchBuilder::new(self.settings.compression);
        if let Some(((id, epoch), sequence)) = batch.stamp {
            builder = builder.producer(id, epoch, sequence);
        }
        if self.transactional_id.is_some() {
            builder = builder.transactional();
        }
        for record in &batch.records {
            let headers: Vec<_> =
                record.headers.iter().map(|(name, value)| (name.as_str(), value.as_deref())).collect();
            builder.record(record.timestamp_ms, record.key.as_deref(), record.value.as_deref(), &headers);
        }
        PartitionProduceData { index: batch.partition, records: Some(builder.build()) }
    }

    pub(super) fn awaits_answers(&self) -> bool {
        self.links.values().any(|link| !link.in_flight.is_empty())
    }

    /// Takes the next response of any leader. May be cancelled, and never ends if no request is under way.
    pub(super) async fn receive(&mut self) {
        if !self.awaits_answers() {
            return std::future::pending().await;
        }
        let answers = self.links.iter_mut().filter_map(|(leader, Link { connection, in_flight })| {
            let (pending, _) = in_flight.front_mut()?;
            Some(Box::pin(async move { (*leader, connection.receive::<ProduceResponse>(pending).await) }))
        });
        let (leader, answer) = select_all(answers).await.0;
        let partitions = match answer {
            Ok(answer) => answer.responses.into_iter().flat_map(|topic| topic.partition_responses),
            Err(error) => return self.drop_link(leader, &error),
        };
        let mut outcomes: BTreeMap<_, _> =
            partitions.map(|it| (it.index, ClientError::check(it.error_code, it.error_message.as_deref()))).collect();
        let answered = self.links.get_mut(&leader).and_then(|link| link.in_flight.pop_front());
        for batch in answered.into_iter().flat_map(|(_, batches)| batches) {
            match outcomes.remove(&batch.partition).unwrap_or_else(|| Err(unanswered())) {
                Ok(()) => self.complete(batch, Ok(())),
                Err(error) => self.failed.push_back((batch, error)),
            }
        }
    }

    /// Closes a connection. All its requests have failed.
    fn drop_link(&mut self, leader: i32, error: &ClientError) {
        let requests = self.links.remove(&leader).into_iter().flat_map(|link| link.in_flight);
        self.failed.extend(requests.flat_map(|(_, batches)| batches).map(|batch| (batch, error.clone())));
    }
}
