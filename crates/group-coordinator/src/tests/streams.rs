//! Tests of streams groups, and the client that they share.

mod histories;
mod membership;
mod offsets;
mod other_kinds;
mod records;
mod statuses;

use std::collections::BTreeMap;
use std::net::Ipv4Addr;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use dohle_model::TopicId;
use dohle_protocol::ErrorCode;
use dohle_protocol::messages::streams_group_describe_response::DescribedGroup;
use dohle_protocol::messages::streams_group_heartbeat_request::{
    Endpoint, Subtopology, TaskIds, TopicInfo, Topology,
};
use dohle_protocol::messages::{StreamsGroupHeartbeatRequest, StreamsGroupHeartbeatResponse};
use futures_util::FutureExt as _;

use super::machine::{GROUP, Machine, TOPIC_ID};
use crate::inputs::GroupRequest;
use crate::modern::group::ModernGroup as _;
use crate::streams::group::StreamsGroup;
use crate::streams::heartbeat::Heartbeat;
use crate::streams::manager::StreamsRequest;
use crate::streams::tasks::{Tasks, TasksTuple, by_subtopology, of_subtopology};
use crate::{
    ClusterView, GroupError, GroupSettings, KnownTopic, MetadataChange, RequestInfo,
    StreamsHeartbeatReply, StreamsSettings, TopicFilter,
};

const SECOND: Duration = Duration::from_secs(1);

/// The numbers of partitions of topics, and the settings of all streams groups.
#[derive(Default)]
struct Cluster {
    topics: Mutex<BTreeMap<String, i32>>,
    settings: Mutex<StreamsSettings>,
}

impl ClusterView for Cluster {
    fn topic(&self, name: &str) -> Option<KnownTopic> {
        let partition_count = *self.topics.lock().unwrap().get(name)?;
        Some(KnownTopic {
            name: name.into(),
            id: TopicId(TOPIC_ID),
            partition_count,
        })
    }

    fn topic_by_id(&self, _: TopicId) -> Option<KnownTopic> {
        None
    }

    fn topic_names(&self, _: &dyn Fn(&str) -> bool) -> Vec<String> {
        Vec::new()
    }

    fn racks(&self, _: TopicId) -> Vec<Vec<String>> {
        Vec::new()
    }

    fn group_settings(&self, _: &str) -> GroupSettings {
        GroupSettings::default()
    }

    fn share_group_settings(&self, _: &str) -> GroupSettings {
        GroupSettings::default()
    }

    fn streams_group_settings(&self, _: &str) -> StreamsSettings {
        self.settings.lock().unwrap().clone()
    }
}

/// A shard in a cluster that a test can change.
struct Shard {
    machine: Machine,
    cluster: Arc<Cluster>,
}

impl Shard {
    /// The topics "input" and "changelog" have four partitions, and there is no initial rebalance delay.
    fn new() -> Self {
        let mut shard = Self {
            machine: Machine::prompt(),
            cluster: Arc::default(),
        };
        *shard.machine.shard.cluster_mut() = Arc::clone(&shard.cluster) as _;
        shard.set_topics(&[("input", 4), ("changelog", 4)]);
        shard.configure(|settings| settings.initial_rebalance_delay = Duration::ZERO);

        shard
    }

    fn set_topics(&mut self, topics: &[(&str, i32)]) {
        let current: BTreeMap<String, i32> = topics
            .iter()
            .map(|(name, count)| ((*name).to_owned(), *count))
            .collect();
        let former = std::mem::replace(&mut *self.cluster.topics.lock().unwrap(), current.clone());
        let changed = former
            .keys()
            .chain(current.keys())
            .filter(|name| former.get(*name) != current.get(*name));
        self.report(MetadataChange {
            topics: changed.map(|name| name.as_str().into()).collect(),
            ..Default::default()
        });
    }

    fn configure(&mut self, change: impl FnOnce(&mut StreamsSettings)) {
        change(&mut self.cluster.settings.lock().unwrap());
        self.report(MetadataChange::default());
    }

    fn report(&mut self, change: MetadataChange) {
        self.machine
            .reply_now(|responder| GroupRequest::MetadataChanged(Arc::new(change), responder));
    }

    fn change_coordinator(&mut self) {
        self.machine = self.machine.replayed();
    }

    fn group(&self) -> &StreamsGroup {
        StreamsGroup::require(GROUP, self.machine.shard.groups().get(GROUP)).unwrap()
    }

    fn send(
        &mut self,
        request: StreamsGroupHeartbeatRequest,
    ) -> Result<StreamsHeartbeatReply, GroupError> {
        self.send_version(1, request)
    }

    fn send_version(
        &mut self,
        api_version: i16,
        request: StreamsGroupHeartbeatRequest,
    ) -> Result<StreamsHeartbeatReply, GroupError> {
        let client_id = "client".to_owned();
        let client_address = Ipv4Addr::LOCALHOST.into();
        let info = RequestInfo {
            client_id,
            client_address,
            api_version,
            visible_topics: TopicFilter::default(),
        };

        let heartbeat = Box::new(Heartbeat::parse(info, request)?);
        let reply = self.machine.request(|responder| {
            GroupRequest::Streams(StreamsRequest::Heartbeat(heartbeat, responder))
        });

        reply
            .now_or_never()
            .unwrap()
            .map_err(|error| error.error_code())?
    }

    fn describe(&mut self) -> Result<DescribedGroup, GroupError> {
        self.machine.reply_now(|responder| {
            GroupRequest::Streams(StreamsRequest::Describe(GROUP.to_owned(), responder))
        })
    }

    /// Lets members send heartbeats until the group is stable.
    fn settle(&mut self, clients: &mut [&mut Client]) {
        for _ in 0..5 {
            self.machine.advance(SECOND);
            for client in &mut *clients {
                client.beat(self).unwrap();
            }
        }

        assert_eq!(self.group().state(), "Stable");
    }
}

/// One subtopology with state, which reads "input".
fn topology() -> Topology {
    let subtopology = Subtopology {
        subtopology_id: "0".to_owned(),
        source_topics: vec!["input".to_owned()],
        state_changelog_topics: vec![TopicInfo {
            name: "changelog".to_owned(),
            ..Default::default()
        }],
        ..Default::default()
    };

    Topology {
        epoch: 0,
        subtopologies: vec![subtopology],
    }
}

/// A member that follows its assignment at once.
#[derive(Clone, Debug, Default)]
struct Client {
    id: String,
    process_id: String,
    instance_id: Option<String>,
    port: Option<u16>,
    epoch: i32,
    endpoint_epoch: i32,
    tasks: TasksTuple,
}

impl Client {
    /// The only member of its process.
    fn new(id: &str) -> Self {
        Self {
            id: id.to_owned(),
            process_id: id.to_owned(),
            endpoint_epoch: -1,
            ..Self::default()
        }
    }

    fn request(&self) -> StreamsGroupHeartbeatRequest {
        let [active_tasks, standby_tasks, warmup_tasks] = self.tasks.roles().map(|tasks| {
            Some(
                by_subtopology(tasks)
                    .map(|(subtopology_id, partitions)| TaskIds {
                        subtopology_id,
                        partitions,
                    })
                    .collect(),
            )
        });

        let mut request = StreamsGroupHeartbeatRequest {
            group_id: GROUP.to_owned(),
            member_id: self.id.clone(),
            member_epoch: self.epoch,
            endpoint_information_epoch: self.endpoint_epoch,
            instance_id: self.instance_id.clone(),
            active_tasks,
            standby_tasks,
            warmup_tasks,
            ..Default::default()
        };

        if self.epoch == 0 {
            request.rebalance_timeout_ms = 20_000;
            request.topology = Some(topology());
            request.process_id = Some(self.process_id.clone());
            request.user_endpoint = self.port.map(|port| Endpoint {
                host: "host".to_owned(),
                port,
            });
        }

        request
    }

    /// Does not report the member's tasks.
    fn plain_request(&self) -> StreamsGroupHeartbeatRequest {
        StreamsGroupHeartbeatRequest {
            active_tasks: None,
            standby_tasks: None,
            warmup_tasks: None,
            ..self.request()
        }
    }

    fn send(
        &mut self,
        shard: &mut Shard,
        request: StreamsGroupHeartbeatRequest,
    ) -> Result<StreamsGroupHeartbeatResponse, ErrorCode> {
        let response = shard.send(request)?.response;
        self.epoch = response.member_epoch;
        self.endpoint_epoch = response.endpoint_information_epoch;

        if response.active_tasks.is_some() {
            let roles = [
                &response.active_tasks,
                &response.standby_tasks,
                &response.warmup_tasks,
            ];
            self.tasks = TasksTuple::from(roles.map(|sent| {
                sent.iter()
                    .flatten()
                    .flat_map(|it| of_subtopology(&it.subtopology_id, &it.partitions))
                    .collect()
            }));
        }

        Ok(response)
    }

    fn beat(&mut self, shard: &mut Shard) -> Result<StreamsGroupHeartbeatResponse, ErrorCode> {
        self.send(shard, self.request())
    }

    fn leave(&mut self, shard: &mut Shard, epoch: i32) -> Result<(), ErrorCode> {
        self.epoch = epoch;
        let result = self.beat(shard);
        self.start_over();
        result.map(drop)
    }

    fn start_over(&mut self) {
        self.epoch = 0;
        self.tasks = TasksTuple::EMPTY;
    }

    /// The partitions of the active tasks, and those of the standby tasks.
    fn partitions(&self) -> [Vec<i32>; 2] {
        [&self.tasks.active, &self.tasks.standby]
            .map(|tasks: &Tasks| tasks.iter().map(|it| it.partition).collect())
    }
}

/// A stable group whose only member has all four tasks in epoch 2.
fn group_of_one() -> (Shard, Client) {
    let mut shard = Shard::new();
    let mut first = Client::new("first");
    shard.settle(&mut [&mut first]);
    assert_eq!((first.epoch, first.tasks.active.len()), (2, 4));
    (shard, first)
}

fn status_codes(response: &StreamsGroupHeartbeatResponse) -> Vec<i8> {
    response
        .status
        .as_ref()
        .unwrap()
        .iter()
        .map(|status| status.status_code)
        .collect()
}
