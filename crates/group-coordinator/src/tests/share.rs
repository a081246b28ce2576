//! Tests of share groups, and what they share: a coordinator with a changeable cluster and a persister in memory. Time
//! is paused.

mod assignor;
mod histories;
mod initialization;
mod membership;
mod offsets;
mod other_kinds;
mod rebalances;

use std::collections::{BTreeMap, BTreeSet};
use std::net::Ipv4Addr;
use std::sync::atomic::{AtomicI32, Ordering};
use std::sync::{Arc, Mutex};
use std::time::Duration;

use dohle_coordinator_runtime::CoordinatorBudget;
use dohle_coordinator_runtime::memory_logs::MemoryLogs;
use dohle_model::{LeaderEpoch, PartitionIndex, TopicId, Uuid};
use dohle_protocol::ErrorCode;
use dohle_protocol::messages::alter_share_group_offsets_request::{
    AlterShareGroupOffsetsRequestPartition, AlterShareGroupOffsetsRequestTopic,
};
use dohle_protocol::messages::delete_share_group_offsets_request::DeleteShareGroupOffsetsRequestTopic;
use dohle_protocol::messages::share_group_describe_response::DescribedGroup;
use dohle_protocol::messages::{
    AlterShareGroupOffsetsRequest, AlterShareGroupOffsetsResponse, DeleteGroupsRequest,
    DeleteShareGroupOffsetsRequest, DeleteShareGroupOffsetsResponse, ShareGroupHeartbeatRequest,
    ShareGroupHeartbeatResponse,
};
use dohle_seams::simulated::{SimulatedDisk, world};
use tokio::sync::watch;
use tokio::time::{Instant, sleep};

use super::machine::{GROUP, Machine};
use crate::modern::partitions::{Partition, Partitions, of_topic};
use crate::{
    ClusterView, GroupCoordinator, GroupCoordinatorConfig, GroupError, GroupSettings,
    InitialPosition, KnownTopic, MetadataChange, RequestInfo, SharePersister, TopicFilter,
};

const SECOND: Duration = Duration::from_secs(1);
/// The default heartbeat interval.
const INTERVAL: Duration = Duration::from_secs(5);
const JOBS: TopicId = TopicId(Uuid([1; 16]));
const MAILS: TopicId = TopicId(Uuid([2; 16]));

/// Share coordinators that fence older state epochs, and that a test can stall or break.
#[derive(Clone, Default)]
pub(crate) struct MemoryPersister {
    complete_count: Arc<AtomicI32>,
    /// The state epoch and the start offset of each partition.
    states: Arc<Mutex<BTreeMap<Partition, (i32, i64)>>>,
    failing: Arc<Mutex<BTreeSet<Partition>>>,
    is_stalled: watch::Sender<bool>,
}

impl MemoryPersister {
    async fn reach(&self, partition: Partition) -> Result<(), GroupError> {
        self.is_stalled
            .subscribe()
            .wait_for(|is_stalled| !is_stalled)
            .await
            .map(drop)
            .unwrap();

        let fails = self.failing.lock().unwrap().contains(&partition);
        if fails {
            Err(ErrorCode::CoordinatorNotAvailable.into())
        } else {
            Ok(())
        }
    }

    fn stall(&self, is_stalled: bool) {
        self.is_stalled.send_replace(is_stalled);
    }

    fn fail(&self, topic: TopicId, indexes: &[i32]) {
        *self.failing.lock().unwrap() = of_topic(topic.0, indexes).collect();
    }

    /// The state epochs and start offsets in a topic, in the order of its partitions.
    fn of(&self, topic: TopicId) -> Vec<(i32, i64)> {
        self.states
            .lock()
            .unwrap()
            .iter()
            .filter(|(partition, _)| partition.0 == topic)
            .map(|(_, it)| *it)
            .collect()
    }
}

impl SharePersister for MemoryPersister {
    async fn outlast_leases(&self) {}

    async fn initialize_state(
        &self,
        group_id: &Arc<str>,
        partition: Partition,
        state_epoch: i32,
        position: InitialPosition,
    ) -> Result<(), GroupError> {
        let (stored, _) = self.progress(group_id, partition).await?;
        let start_offset = match position {
            InitialPosition::KeptOr(_) if stored >= 0 => stored,
            InitialPosition::KeptOrLatest { .. } => unreachable!("no leader names its end"),
            InitialPosition::KeptOr(offset) | InitialPosition::Reset { offset, .. } => offset,
        };

        let mut states = self.states.lock().unwrap();
        if states
            .get(&partition)
            .is_some_and(|(stored, _)| *stored > state_epoch)
        {
            return Err(ErrorCode::FencedStateEpoch.into());
        }

        states.insert(partition, (state_epoch, start_offset));
        Ok(())
    }

    async fn state_epoch(&self, _: &Arc<str>, partition: Partition) -> Result<i32, GroupError> {
        self.reach(partition).await?;
        Ok(self
            .states
            .lock()
            .unwrap()
            .get(&partition)
            .map_or(0, |(state_epoch, _)| *state_epoch))
    }

    async fn progress(&self, _: &Arc<str>, partition: Partition) -> Result<(i64, i32), GroupError> {
        self.reach(partition).await?;

        Ok(self
            .states
            .lock()
            .unwrap()
            .get(&partition)
            .map_or((-1, -1), |(_, start_offset)| {
                (*start_offset, self.complete_count.load(Ordering::Relaxed))
            }))
    }

    async fn latest_offsets(
        &self,
        _: &str,
        _: &[Partition],
    ) -> BTreeMap<Partition, (i64, LeaderEpoch)> {
        BTreeMap::new()
    }

    async fn leader_epochs(
        &self,
        _: &[Partition],
    ) -> BTreeMap<Partition, Result<LeaderEpoch, GroupError>> {
        BTreeMap::new()
    }

    async fn delete_state(&self, _: &Arc<str>, partition: Partition) -> Result<(), GroupError> {
        self.reach(partition).await?;
        self.states.lock().unwrap().remove(&partition);
        Ok(())
    }
}

#[derive(Default)]
struct Cluster {
    topics: Mutex<Vec<KnownTopic>>,
    share_settings: Mutex<GroupSettings>,
}

impl ClusterView for Cluster {
    fn topic(&self, name: &str) -> Option<KnownTopic> {
        self.topics
            .lock()
            .unwrap()
            .iter()
            .find(|topic| topic.name.as_str() == name)
            .cloned()
    }

    fn topic_by_id(&self, id: TopicId) -> Option<KnownTopic> {
        self.topics
            .lock()
            .unwrap()
            .iter()
            .find(|topic| topic.id == id)
            .cloned()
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
        *self.share_settings.lock().unwrap()
    }

    fn streams_group_settings(&self, _: &str) -> crate::StreamsSettings {
        crate::StreamsSettings::default()
    }
}

/// The coordinator of a single partition, whose share groups have at most four members.
struct Service {
    groups: GroupCoordinator,
    logs: Arc<MemoryLogs>,
    cluster: Arc<Cluster>,
    persister: MemoryPersister,
}

fn info() -> RequestInfo {
    RequestInfo {
        client_id: "client".to_owned(),
        client_address: Ipv4Addr::LOCALHOST.into(),
        api_version: 1,
        visible_topics: TopicFilter::default(),
    }
}

/// Returns once no task has anything left to do, because paused time only advances then.
async fn idle() {
    sleep(Duration::from_millis(1)).await;
}

impl Service {
    /// A coordinator whose cluster has no topics.
    async fn new() -> Self {
        Self::within(None).await
    }

    async fn within(budget: Option<Arc<CoordinatorBudget>>) -> Self {
        let logs = Arc::<MemoryLogs>::default();
        let cluster = Arc::<Cluster>::default();
        let config = GroupCoordinatorConfig {
            offsets_topic_partitions: 1,
            share_group_size_max: 4,
            budget,
            ..Default::default()
        };

        let environment = world(1, SimulatedDisk::new(1));
        let groups = GroupCoordinator::new(
            config,
            Arc::clone(&logs) as _,
            Arc::clone(&cluster) as _,
            environment,
        );

        let service = Self {
            groups,
            logs,
            cluster,
            persister: MemoryPersister::default(),
        };

        service.reload().await;
        service
    }

    /// A coordinator whose cluster has "jobs" with two partitions.
    async fn with_jobs() -> Self {
        let service = Self::new().await;
        service.set_topic("jobs", JOBS, 2).await;
        service
    }

    async fn reload(&self) {
        self.groups.resigned(0, None);
        self.groups.elected(0, 1);
        idle().await;
    }

    /// Creates a topic, or adds partitions to it.
    async fn set_topic(&self, name: &str, id: TopicId, partition_count: i32) {
        self.cluster
            .topics
            .lock()
            .unwrap()
            .retain(|topic| topic.id != id);

        self.cluster.topics.lock().unwrap().push(KnownTopic {
            name: name.into(),
            id,
            partition_count,
        });

        self.groups
            .on_metadata_changed(MetadataChange {
                topics: vec![name.into()],
                ..Default::default()
            })
            .await;
    }

    async fn delete_topic(&self, name: &str, id: TopicId) {
        self.cluster
            .topics
            .lock()
            .unwrap()
            .retain(|topic| topic.id != id);

        self.groups
            .on_metadata_changed(MetadataChange {
                topics: vec![name.into()],
                ..Default::default()
            })
            .await;

        self.groups.on_topics_deleted(&[(name.into(), id)]).await;
    }

    async fn change_settings(&self, change: impl FnOnce(&mut GroupSettings)) {
        change(&mut self.cluster.share_settings.lock().unwrap());
        self.groups
            .on_metadata_changed(MetadataChange::default())
            .await;
    }

    async fn send(&self, request: ShareGroupHeartbeatRequest) -> ShareGroupHeartbeatResponse {
        self.groups
            .share_group_heartbeat(info(), request, &self.persister)
            .await
    }

    async fn describe(&self) -> DescribedGroup {
        self.groups
            .share_group_describe(vec![GROUP.to_owned()])
            .await
            .remove(0)
    }

    async fn initialized(&self) -> Vec<Partition> {
        self.groups
            .initialized_share_partitions(GROUP)
            .await
            .unwrap()
    }

    /// Sets offsets, each with its topic and partition.
    async fn alter(&self, offsets: &[(&str, i32, i64)]) -> AlterShareGroupOffsetsResponse {
        let topics = offsets
            .iter()
            .map(
                |&(name, partition_index, start_offset)| AlterShareGroupOffsetsRequestTopic {
                    topic_name: name.to_owned(),
                    partitions: vec![AlterShareGroupOffsetsRequestPartition {
                        partition_index,
                        start_offset,
                    }],
                },
            );

        let request = AlterShareGroupOffsetsRequest {
            group_id: GROUP.to_owned(),
            topics: topics.collect(),
        };

        self.groups
            .alter_share_group_offsets(request, &self.persister)
            .await
    }

    async fn delete_offsets(&self, names: &[&str]) -> DeleteShareGroupOffsetsResponse {
        let topics = names
            .iter()
            .map(|name| DeleteShareGroupOffsetsRequestTopic {
                topic_name: (*name).to_owned(),
            });
        let request = DeleteShareGroupOffsetsRequest {
            group_id: GROUP.to_owned(),
            topics: topics.collect(),
        };

        self.groups
            .delete_share_group_offsets(request, &self.persister)
            .await
    }

    async fn delete_group(&self) -> ErrorCode {
        let request = DeleteGroupsRequest {
            groups_names: vec![GROUP.to_owned()],
        };
        code(
            self.groups
                .delete_groups(request, &self.persister)
                .await
                .results[0]
                .error_code,
        )
    }

    /// A machine that has loaded this coordinator's log.
    fn machine(&self) -> Machine {
        let mut machine = Machine::prompt();
        *machine.shard.cluster_mut() = Arc::clone(&self.cluster) as _;
        machine.log = self
            .logs
            .records(0)
            .into_iter()
            .map(|record| (record.key.unwrap(), record.value))
            .collect();

        machine.replayed()
    }

    /// The types of the records from an index on, with a minus for tombstones.
    fn record_types(&self, from: usize) -> Vec<i16> {
        let records = self.logs.records(0).into_iter().skip(from);
        records
            .map(|it| i16::from(it.key.unwrap()[1]) * if it.value.is_some() { 1 } else { -1 })
            .collect()
    }
}

fn code(error_code: i16) -> ErrorCode {
    ErrorCode::from_code(error_code).unwrap()
}

/// A member that sends its topics when it joins, when they have changed, and after an error.
#[derive(Debug, Default)]
struct Worker {
    id: String,
    topics: Vec<String>,
    epoch: i32,
    assigned: Partitions,
    is_known: bool,
}

impl Worker {
    fn new(id: &str) -> Self {
        Self {
            id: id.to_owned(),
            topics: vec!["jobs".to_owned()],
            ..Self::default()
        }
    }

    fn subscribe(&mut self, topics: &[&str]) {
        self.topics = topics.iter().map(|name| (*name).to_owned()).collect();
        self.is_known = false;
    }

    fn request(&self) -> ShareGroupHeartbeatRequest {
        ShareGroupHeartbeatRequest {
            group_id: GROUP.to_owned(),
            member_id: self.id.clone(),
            member_epoch: self.epoch,
            rack_id: None,
            subscribed_topic_names: (!self.is_known).then(|| self.topics.clone()),
        }
    }

    /// Sends a heartbeat, and lets the initialization that it starts run.
    async fn beat(&mut self, service: &Service) -> ErrorCode {
        let response = service.send(self.request()).await;
        self.is_known = response.error_code == 0;

        if self.is_known {
            self.epoch = response.member_epoch;
        }

        if let Some(assignment) = response.assignment {
            let topics = assignment.topic_partitions.iter();
            self.assigned = topics
                .flat_map(|topic| of_topic(topic.topic_id, &topic.partitions))
                .collect();
        }

        idle().await;
        code(response.error_code)
    }

    /// Sends a heartbeat after the default interval. Returns the member's epoch and the number of its partitions.
    async fn next(&mut self, service: &Service) -> (i32, usize) {
        sleep(INTERVAL).await;
        assert_eq!(self.beat(service).await, ErrorCode::None);
        self.state()
    }

    fn state(&self) -> (i32, usize) {
        (self.epoch, self.assigned.len())
    }

    async fn leave(&mut self, service: &Service) -> ErrorCode {
        self.epoch = -1;
        let code = self.beat(service).await;
        self.start_over();
        code
    }

    fn start_over(&mut self) {
        self.epoch = 0;
        self.assigned = Partitions::new();
        self.is_known = false;
    }
}

/// A group whose only member has both partitions of "jobs" in epoch 2.
async fn group_of_one() -> (Service, Worker) {
    let service = Service::with_jobs().await;
    let mut first = Worker::new("first");
    assert_eq!(first.next(&service).await, (2, 2));
    (service, first)
}
