//! The members of a consumer group (KIP-848) with one topic, each on its own connection. They behave like the Java
//! client with an application that needs no time: one heartbeat is in flight, the next one follows one interval after
//! it was sent, and a changed assignment is acknowledged at once.

use std::cmp::Reverse;
use std::collections::BinaryHeap;
use std::net::SocketAddr;
use std::time::{Duration, Instant};

use anyhow::{Result, ensure};
use bytes::Bytes;
use dohle_protocol::ApiKey;
use dohle_protocol::messages::consumer_group_heartbeat_request::TopicPartitions;
use dohle_protocol::messages::{ConsumerGroupHeartbeatRequest, ConsumerGroupHeartbeatResponse};

use super::backlog::await_room;
use super::link::Link;
use super::ownership::Ownership;
use super::poller::{Interest, Poller};
use crate::admin::{decode_response, may_pass, succeeded};
use crate::frames::requests::frame;
use crate::frames::versions::CONSUMER_GROUP_HEARTBEAT as VERSION;
use crate::interrupt;

/// The default of `group.consumer.heartbeat.interval.ms`. Members obey the interval in their responses instead.
pub(crate) const INTERVAL: Duration = Duration::from_secs(5);
/// An interval that shortens the forming of a group, where that is not measured.
pub(crate) const HURRIED_INTERVAL: Duration = Duration::from_millis(500);
const LIMIT: Duration = Duration::from_secs(120);
const WAIT_MAX: Duration = Duration::from_millis(10);
const RETRY_AFTER: Duration = Duration::from_millis(100);
const REBALANCE_TIMEOUT_MS: i32 = 300_000;
const JOINING: i32 = 0;
const LEAVING: i32 = -1;

struct Member {
    link: Link,
    epoch: i32,
    /// The assignment that the next heartbeat acknowledges.
    unacknowledged: Option<Vec<TopicPartitions>>,
    has_assignment: bool,
    sent_at: Instant,
    /// Delays the next heartbeat.
    not_before: Instant,
    /// The number of heartbeats in flight. It is at most 1, until the member leaves.
    in_flight: usize,
}

/// A group with its members. They only act during the calls that wait.
pub(crate) struct ConsumerGroup {
    address: SocketAddr,
    group_id: String,
    topic: String,
    poller: Poller,
    members: Vec<Member>,
    /// The next heartbeat of each member without one in flight.
    due: BinaryHeap<Reverse<(Instant, usize)>>,
    ownership: Ownership,
    answered: u64,
    /// Whether the members use [`HURRIED_INTERVAL`].
    is_hurried: bool,
}

impl ConsumerGroup {
    /// Prepares a group without members, which will share `partitions` partitions of `topic`.
    ///
    /// # Errors
    /// If the system refuses.
    pub(crate) fn new(
        address: SocketAddr,
        group_id: String,
        topic: &str,
        partitions: usize,
    ) -> Result<Self> {
        Ok(Self {
            address,
            group_id,
            topic: topic.to_owned(),
            poller: Poller::new()?,
            members: Vec::new(),
            due: BinaryHeap::new(),
            ownership: Ownership::new(partitions),
            answered: 0,
            is_hurried: false,
        })
    }

    /// Lets the members send their heartbeats at [`HURRIED_INTERVAL`] until [`Self::settle`] is called. The broker must
    /// not hold heartbeats.
    pub(crate) fn hurry(&mut self) {
        self.is_hurried = true;
    }

    /// Opens the connections of future members. This is a step of its own, because a full backlog costs whole seconds.
    ///
    /// # Errors
    /// If the broker does not listen.
    pub(crate) fn connect(&self, count: u64) -> Result<Vec<Link>> {
        let target = self.address.into();
        let open =
            |opened| await_room(&target, opened).and_then(|()| Link::connect(self.address, None));
        (0..usize::try_from(count)?).map(open).collect()
    }

    /// Lets a member join over each connection, all at once, and waits until the partitions are shared evenly. Returns
    /// for each move how long the partition had no owner.
    ///
    /// # Errors
    /// If a partition gets a second owner, the broker refuses a heartbeat, or the rebalance does not end.
    pub(crate) fn join(&mut self, links: Vec<Link>) -> Result<Vec<Duration>> {
        let now = Instant::now();
        for link in links {
            self.poller.add(&link, self.members.len(), Interest::Read)?;
            self.due.push(Reverse((now, self.members.len())));
            self.ownership.add_member();

            self.members.push(Member {
                link,
                epoch: JOINING,
                unacknowledged: None,
                has_assignment: false,
                sent_at: now,
                not_before: now,
                in_flight: 0,
            });
        }

        self.run_until("balanced", |group| {
            group.ownership.is_balanced()
                && group.members.iter().all(|member| member.epoch != JOINING)
        })?;

        Ok(self.ownership.take_gaps())
    }

    /// Spreads the heartbeats evenly over the interval, as those of consumers that started at different times, and
    /// waits until all members have the same epoch. Takes one interval for a hurried group, and otherwise two.
    ///
    /// # Errors
    /// As for [`Self::join`].
    pub(crate) fn settle(&mut self) -> Result<()> {
        if std::mem::take(&mut self.is_hurried) {
            self.await_responses()?;
            self.resume();
            self.run_for(INTERVAL)?;
        } else {
            // By then, no earlier heartbeat is in flight, even if the broker holds it.
            let first = Instant::now() + INTERVAL;
            let count = self.members.len() as f64;
            for (index, member) in self.members.iter_mut().enumerate() {
                member.not_before = first + INTERVAL.mul_f64(index as f64 / count);
            }

            self.run_for(2 * INTERVAL)?;
        }

        self.run_until("stable", |group| {
            group
                .members
                .iter()
                .all(|member| member.epoch == group.members[0].epoch)
        })
    }

    /// Spreads the heartbeats evenly over the next interval again. After a pause, they would all be due at once.
    pub(crate) fn resume(&mut self) {
        self.schedule_within(INTERVAL);
    }

    /// Drops the heartbeats that are due, and waits for those in flight.
    fn await_responses(&mut self) -> Result<()> {
        self.due.clear();
        self.run_until("answered", |group| {
            group.members.iter().all(|member| member.in_flight == 0)
        })
    }

    fn schedule_within(&mut self, time: Duration) {
        let now = Instant::now();
        let count = self.members.len() as f64;
        let waiting = self
            .members
            .iter()
            .enumerate()
            .filter(|(_, member)| member.in_flight == 0);
        self.due = waiting
            .map(|(index, _)| Reverse((now + time.mul_f64(index as f64 / count), index)))
            .collect();
    }

    /// Sends heartbeats for some time. Returns the number of responses.
    ///
    /// # Errors
    /// As for [`Self::join`].
    pub(crate) fn run_for(&mut self, time: Duration) -> Result<u64> {
        let end = Instant::now() + time;
        let before = self.answered;
        self.run_until("done", |_| Instant::now() >= end)?;
        Ok(self.answered - before)
    }

    /// Lets all members leave. Otherwise their sessions would end during a later measurement.
    ///
    /// # Errors
    /// If the broker does not answer.
    pub(crate) fn leave(mut self) -> Result<()> {
        self.due.clear();

        for index in 0..self.members.len() {
            self.members[index].epoch = LEAVING;
            self.send(index)?;
        }

        self.run_until("empty", |group| {
            group.members.iter().all(|member| member.in_flight == 0)
        })
    }

    /// The next heartbeat of a member. It leaves out the fields that have not changed.
    pub(crate) fn heartbeat(&self, index: usize) -> Bytes {
        let member = &self.members[index];
        let mut request = ConsumerGroupHeartbeatRequest {
            group_id: self.group_id.clone(),
            // As long as the id of a Java client.
            member_id: format!("{index:022}"),
            member_epoch: member.epoch,
            topic_partitions: member.unacknowledged.clone(),
            ..Default::default()
        };

        if member.epoch == JOINING {
            request.rebalance_timeout_ms = REBALANCE_TIMEOUT_MS;
            request.subscribed_topic_names = Some(vec![self.topic.clone()]);
            request.topic_partitions = Some(Vec::new());
        }

        frame(ApiKey::ConsumerGroupHeartbeat, VERSION, &request)
    }

    fn run_until(&mut self, state: &str, is_reached: impl Fn(&Self) -> bool) -> Result<()> {
        let limit = Instant::now() + LIMIT;
        let mut ready = Vec::new();
        let mut responses = Vec::new();
        while !is_reached(self) {
            interrupt::check()?;
            ensure!(
                Instant::now() < limit,
                "the group is not {state} after {LIMIT:?}"
            );

            let pause = self.send_due()?;
            self.poller.wait(&mut ready, Some(pause))?;

            for &index in &ready {
                self.members[index].link.receive(|response| {
                    responses.push(Bytes::copy_from_slice(response));
                    Ok(())
                })?;
                responses
                    .drain(..)
                    .try_for_each(|response| self.receive(index, &response))?;
            }
        }

        Ok(())
    }

    /// Returns the time to wait for responses.
    fn send_due(&mut self) -> Result<Duration> {
        while let Some(&Reverse((at, index))) = self.due.peek() {
            if let Some(pause) = at.checked_duration_since(Instant::now()) {
                return Ok(pause.min(WAIT_MAX));
            }

            self.due.pop();

            match self.members[index].not_before {
                later if later > at => self.due.push(Reverse((later, index))),
                _ => self.send(index)?,
            }
        }

        Ok(WAIT_MAX)
    }

    fn send(&mut self, index: usize) -> Result<()> {
        let frame = self.heartbeat(index);
        let member = &mut self.members[index];
        ensure!(
            member.link.send(&frame)?,
            "a heartbeat of {} bytes does not fit into its socket",
            frame.len()
        );

        member.sent_at = Instant::now();
        member.unacknowledged = None;
        member.in_flight += 1;
        Ok(())
    }

    fn receive(&mut self, index: usize, response: &Bytes) -> Result<()> {
        let member = &mut self.members[index];
        let now = Instant::now();
        ensure!(member.in_flight > 0, "unexpected response");

        member.in_flight -= 1;
        self.answered += 1;

        if member.epoch == LEAVING {
            return Ok(());
        }

        let response: ConsumerGroupHeartbeatResponse =
            decode_response(ApiKey::ConsumerGroupHeartbeat, VERSION, response)?;
        if member.epoch == JOINING && may_pass(response.error_code) {
            self.due.push(Reverse((now + RETRY_AFTER, index)));
            return Ok(());
        }

        succeeded("heartbeat", response.error_code)?;
        member.epoch = response.member_epoch;

        if let Some(topics) = response
            .assignment
            .map(|assignment| assignment.topic_partitions)
        {
            let assigned = topics
                .iter()
                .flat_map(|topic| &topic.partitions)
                .map(|index| usize::try_from(*index));
            let has_changed =
                self.ownership
                    .assign(index, assigned.collect::<Result<_, _>>()?, now)?;

            // The first assignment is acknowledged even if it is empty.
            if !std::mem::replace(&mut member.has_assignment, true) || has_changed {
                let owned = topics.into_iter().map(|it| TopicPartitions {
                    topic_id: it.topic_id,
                    partitions: it.partitions,
                });
                member.unacknowledged = Some(owned.collect());
                return self.send(index);
            }
        }

        let interval = Duration::from_millis(u64::try_from(response.heartbeat_interval_ms)?);
        let interval = if self.is_hurried {
            interval.min(HURRIED_INTERVAL)
        } else {
            interval
        };
        self.due.push(Reverse((member.sent_at + interval, index)));

        Ok(())
    }
}
