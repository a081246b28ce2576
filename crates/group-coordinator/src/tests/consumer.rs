//! Tests of consumer groups, and the client that they share.

mod held_heartbeats;
mod histories;
mod lost_responses;
mod metadata;
mod rebalances;
mod rules;
mod stale_records;

use std::net::Ipv4Addr;
use std::sync::Arc;
use std::time::Duration;

use dohle_model::{TopicId, Uuid};
use dohle_protocol::ErrorCode;
use dohle_protocol::messages::ConsumerGroupHeartbeatRequest;
use dohle_protocol::messages::consumer_group_heartbeat_request::TopicPartitions;
use futures_util::FutureExt as _;

use super::machine::{GROUP, Machine, TOPIC_ID};
use crate::consumer::group::ConsumerGroup;
use crate::consumer::heartbeat::{Heartbeat, HeartbeatReply, Hold};
use crate::inputs::GroupRequest;
use crate::modern::group::ModernGroup as _;
use crate::modern::partitions::{Partitions, by_topic, of_topic};
use crate::{ClusterView, FixedCluster, KnownTopic, MetadataChange, TopicFilter};

const SECOND: Duration = Duration::from_secs(1);
const OTHER_ID: Uuid = Uuid([8; 16]);

impl Machine {
    /// A machine whose cluster has "topic" with four partitions.
    fn with_topic() -> Self {
        let mut machine = Self::prompt();
        machine.set_topics(&[("topic", TOPIC_ID, 4)]);
        machine
    }

    fn set_topics(&mut self, topics: &[(&str, Uuid, i32)]) {
        let known = |&(name, id, partition_count): &(&str, _, _)| KnownTopic {
            name: name.into(),
            id: TopicId(id),
            partition_count,
        };
        let cluster = FixedCluster(topics.iter().map(known).collect());
        let former = self.shard.cluster_mut();
        let names = former
            .topic_names(&|_| true)
            .into_iter()
            .chain(cluster.topic_names(&|_| true));
        let topics = names
            .filter(|name| former.topic(name) != cluster.topic(name))
            .map(Into::into)
            .collect();

        *self.shard.cluster_mut() = Arc::new(cluster);
        self.report(MetadataChange {
            topics,
            ..MetadataChange::default()
        });
    }

    fn report(&mut self, change: MetadataChange) {
        self.request(|responder| GroupRequest::MetadataChanged(Arc::new(change), responder));
    }

    fn hold_heartbeats(&mut self, holds: bool) {
        self.shard.config_mut().holds_heartbeats = holds;
    }

    fn consumers(&self) -> &ConsumerGroup {
        ConsumerGroup::require(GROUP, self.shard.groups().get(GROUP)).unwrap()
    }

    fn send(&mut self, heartbeat: Box<Heartbeat>) -> Result<HeartbeatReply, ErrorCode> {
        let reply = self.request(|responder| GroupRequest::ConsumerHeartbeat(heartbeat, responder));
        reply
            .now_or_never()
            .unwrap()
            .map_err(|error| error.error_code())?
            .map_err(ErrorCode::from)
    }

    /// Lets members send heartbeats until the group is stable.
    fn settle(&mut self, clients: &mut [&mut Client]) {
        for _ in 0..5 {
            self.advance(SECOND);
            for client in &mut *clients {
                client.beat(self).unwrap();
            }
        }

        assert_eq!(self.consumers().state(), "Stable");
    }
}

/// A member that follows its assignment at once.
#[derive(Debug, Default)]
struct Client {
    id: String,
    instance_id: Option<String>,
    topics: Vec<String>,
    pattern: String,
    assignor: Option<String>,
    visible: TopicFilter,
    epoch: i32,
    held: Partitions,
    /// Whether the last heartbeat has succeeded, and the subscription is still the same.
    is_known: bool,
    interval_ms: i32,
    hold: Option<Hold>,
}

impl Client {
    fn new(id: &str) -> Self {
        Self {
            id: id.to_owned(),
            topics: vec!["topic".to_owned()],
            ..Self::default()
        }
    }

    fn heartbeat(&self) -> Box<Heartbeat> {
        let held = by_topic(&self.held).map(|(topic_id, partitions)| TopicPartitions {
            topic_id,
            partitions,
        });
        let mut request = ConsumerGroupHeartbeatRequest {
            group_id: GROUP.to_owned(),
            member_id: self.id.clone(),
            member_epoch: self.epoch,
            instance_id: self.instance_id.clone(),
            topic_partitions: Some(held.collect()),
            ..Default::default()
        };

        if !self.is_known {
            request.rebalance_timeout_ms = 20_000;
            request.subscribed_topic_names = Some(self.topics.clone());
            request.subscribed_topic_regex = Some(self.pattern.clone());
            request.server_assignor.clone_from(&self.assignor);
        }

        let client_id = "client".to_owned();
        let client_address = Ipv4Addr::LOCALHOST.into();
        Box::new(Heartbeat {
            request,
            client_id,
            client_address,
            visible: self.visible.clone(),
            resumes: None,
        })
    }

    /// Does not report the member's partitions.
    fn plain_heartbeat(&self) -> Box<Heartbeat> {
        let mut heartbeat = self.heartbeat();
        heartbeat.request.topic_partitions = None;
        heartbeat
    }

    fn receive(&mut self, reply: Result<HeartbeatReply, ErrorCode>) -> Result<(), ErrorCode> {
        self.is_known = reply.is_ok();

        let HeartbeatReply { response, hold } = reply?;
        self.epoch = response.member_epoch;
        self.interval_ms = response.heartbeat_interval_ms;
        self.hold = hold;

        if let Some(assignment) = response.assignment {
            self.held = assignment
                .topic_partitions
                .iter()
                .flat_map(|it| of_topic(it.topic_id, &it.partitions))
                .collect();
        }

        Ok(())
    }

    fn beat(&mut self, machine: &mut Machine) -> Result<(), ErrorCode> {
        self.receive(machine.send(self.heartbeat()))
    }

    /// Has the held heartbeat decided again if it was woken, and returns whether it was.
    fn resume_if_woken(&mut self, machine: &mut Machine) -> bool {
        let woken = self.hold.take_if(|hold| hold.wakeup.try_recv().is_ok());
        woken
            .map(|hold| self.receive(machine.send(hold.resumption)))
            .is_some()
    }

    fn leave(&mut self, machine: &mut Machine, epoch: i32) -> Result<(), ErrorCode> {
        self.epoch = epoch;
        let result = self.beat(machine);
        self.start_over();
        result
    }

    fn start_over(&mut self) {
        self.epoch = 0;
        self.held = Partitions::new();
        self.is_known = false;
        self.hold = None;
    }

    fn numbers(&self) -> Vec<i32> {
        self.held.iter().map(|partition| partition.1.0).collect()
    }
}

/// A stable group whose only member has all four partitions in epoch 2.
fn group_of_one() -> (Machine, Client) {
    let mut machine = Machine::with_topic();
    let mut first = Client::new("first");
    machine.settle(&mut [&mut first]);
    assert_eq!((first.epoch, first.held.len()), (2, 4));
    (machine, first)
}
