//! Seeded simulations of whole groups: consumers join, leave, pause and die; two brokers take over the coordination
//! from each other, also back at once, and learn of it late; the log fails, stalls, is slow and loses uncommitted
//! records.
//!
//! Every run checks that:
//! - Within a generation, each partition has only one owner.
//! - No request of a generation is accepted after a later generation has been handed out.
//! - No member is added to a group without learning its id, unless its coordinator is lost.
//! - A committed offset that was acknowledged or observed is never lost and never goes backwards.
//! - Once the faults end, all consumers join a single generation that owns every partition.

mod consumer;
mod offsets_log;

use std::collections::{BTreeMap, BTreeSet};
use std::future::Future;
use std::net::Ipv4Addr;
use std::sync::{Arc, Mutex, MutexGuard};
use std::time::Duration;

use dohle_model::{TopicId, Uuid};
use dohle_protocol::messages::offset_fetch_request::{
    OffsetFetchRequestGroup, OffsetFetchRequestTopics,
};
use dohle_protocol::messages::{DescribeGroupsRequest, OffsetFetchRequest};
use dohle_seams::simulated::{SeededRandomness, SimulatedDisk, world};
use tokio::runtime::RngSeed;
use tokio::sync::watch;
use tokio::task::JoinHandle;
use tokio::time::{Instant, sleep, timeout};

use self::consumer::Consumer;
use self::offsets_log::{BrokerLogs, OffsetsLog};
use crate::{
    FixedCluster, GroupCoordinator, GroupCoordinatorConfig, KnownTopic, RequestInfo, TopicFilter,
};

const GROUP: &str = "group";
const TOPIC: &str = "topic";
const TOPIC_ID: TopicId = TopicId(Uuid([1; 16]));
const OFFSETS_TOPIC_ID: TopicId = TopicId(Uuid([2; 16]));
const PARTITIONS: i32 = 6;
const CONSUMERS: usize = 5;
/// The first consumers are static members.
const STATIC_CONSUMERS: usize = 2;
const TROUBLE: Duration = Duration::from_secs(240);
/// Longer than the sessions, rebalances and timeouts of dead members take one after another.
const RECOVERY_MAX: Duration = Duration::from_secs(180);

fn cluster() -> FixedCluster {
    let topic = |name: &str, id, partition_count| KnownTopic {
        name: name.into(),
        id,
        partition_count,
    };

    FixedCluster(vec![
        topic(TOPIC, TOPIC_ID, PARTITIONS),
        topic("__consumer_offsets", OFFSETS_TOPIC_ID, 1),
    ])
}

/// The assignment of a consumer.
#[derive(Clone, Debug, Default, PartialEq)]
struct CurrentAssignment {
    generation_id: i32,
    partitions: BTreeSet<i32>,
}

/// The observations so far, and the checks on them.
#[derive(Debug, Default)]
struct Oracle {
    owners: BTreeMap<(i32, i32), String>,
    /// The latest generation for which a consumer received an assignment.
    generation_id: i32,
    /// The minimum offset that must be found committed for each partition.
    committed: BTreeMap<i32, i64>,
    current_assignments: BTreeMap<usize, CurrentAssignment>,
    commits: usize,
    trace: Vec<String>,
}

impl Oracle {
    fn assigned(&mut self, consumer: usize, member: &str, current: &CurrentAssignment) {
        for partition in &current.partitions {
            let owner = self
                .owners
                .entry((current.generation_id, *partition))
                .or_insert_with(|| member.to_owned());
            assert_eq!(
                owner, member,
                "two owners of partition {partition} in generation {}",
                current.generation_id
            );
        }

        self.generation_id = self.generation_id.max(current.generation_id);
        self.current_assignments.insert(consumer, current.clone());
    }

    fn found(&mut self, partition: i32, offset: i64, at_least: i64) {
        assert!(
            offset >= at_least,
            "partition {partition} is at {offset} and was at {at_least}"
        );
        let known = self.committed.entry(partition).or_insert(-1);
        *known = offset.max(*known);
    }

    fn committed(&self, partition: i32) -> i64 {
        self.committed.get(&partition).copied().unwrap_or(-1)
    }

    /// Whether all consumers are in the same generation and every partition has exactly one owner.
    fn is_whole(&self) -> bool {
        let generations: BTreeSet<i32> = self
            .current_assignments
            .values()
            .map(|current| current.generation_id)
            .collect();

        let owned: usize = self
            .current_assignments
            .values()
            .map(|current| current.partitions.len())
            .sum();

        let distinct: BTreeSet<i32> = self
            .current_assignments
            .values()
            .flat_map(|current| current.partitions.clone())
            .collect();

        self.current_assignments.len() == CONSUMERS
            && generations.len() == 1
            && owned == distinct.len()
            && distinct.len() == usize::try_from(PARTITIONS).unwrap()
    }
}

struct World {
    seed: u64,
    random: SeededRandomness,
    start: Instant,
    log: Arc<OffsetsLog>,
    brokers: Vec<GroupCoordinator>,
    oracle: Mutex<Oracle>,
    /// Whether messages may get lost or go to the wrong broker.
    is_troubled: watch::Sender<bool>,
    cooperative: bool,
}

fn info(api_version: i16) -> RequestInfo {
    RequestInfo {
        client_id: "consumer".to_owned(),
        client_address: Ipv4Addr::new(10, 0, 0, 1).into(),
        api_version,
        visible_topics: TopicFilter::default(),
    }
}

impl World {
    fn new(seed: u64) -> Arc<Self> {
        let random = SeededRandomness::new(seed);
        let log = OffsetsLog::new(seed ^ 0x5eed);
        let config = GroupCoordinatorConfig {
            initial_rebalance_delay: Duration::from_secs(random.next() % 4),
            // Removing an unused group would restart its generations at 1.
            offsets_retention_check_interval: Duration::from_secs(3600),
            ..GroupCoordinatorConfig::default()
        };

        let brokers = (0..2_u64).map(|broker| {
            let logs = BrokerLogs::new(Arc::clone(&log), usize::try_from(broker).unwrap());
            let environment = world(seed.wrapping_mul(31) + broker, SimulatedDisk::new(seed));
            GroupCoordinator::new(
                config.clone(),
                Arc::new(logs),
                Arc::new(cluster()),
                environment,
            )
        });

        let brokers: Vec<_> = brokers.collect();
        let epoch = log.lead(0);
        brokers[0].elected(0, epoch);

        Arc::new(Self {
            seed,
            cooperative: random.next().is_multiple_of(2),
            random,
            start: Instant::now(),
            log,
            brokers,
            oracle: Mutex::default(),
            is_troubled: watch::Sender::new(true),
        })
    }

    fn oracle(&self) -> MutexGuard<'_, Oracle> {
        self.oracle
            .lock()
            .unwrap_or_else(|_| panic!("seed {}: another task failed", self.seed))
    }

    fn pick(&self, bound: u64) -> u64 {
        self.random.next() % bound
    }

    fn chance(&self, percent: u64) -> bool {
        *self.is_troubled.borrow() && self.pick(100) < percent
    }

    fn note(&self, event: &str) {
        let at = self.start.elapsed().as_millis();
        self.oracle().trace.push(format!("{at} {event}"));
    }

    async fn travel(&self) {
        sleep(Duration::from_millis(self.pick(20))).await;
    }

    /// Sends a request to the apparent coordinator. Returns `None` if there is no answer.
    async fn call<R, F>(
        &self,
        patience: Duration,
        ask: impl FnOnce(GroupCoordinator) -> F,
    ) -> Option<R>
    where
        R: Send + 'static,
        F: Future<Output = R> + Send + 'static,
    {
        self.travel().await;

        let leader = self.log.leader();
        let broker = if self.chance(5) { 1 - leader } else { leader };

        // The broker serves the request even if its sender stops waiting.
        let answer = tokio::spawn(ask(self.brokers[broker].clone()));
        let answer = timeout(patience, answer)
            .await
            .ok()?
            .expect("handlers do not panic");
        self.travel().await;

        (!self.chance(2)).then_some(answer)
    }

    /// Fetches offsets until there is an answer. The offsets must not be lower than those already known.
    async fn fetch(&self, partitions: &BTreeSet<i32>) -> BTreeMap<i32, i64> {
        loop {
            let known: BTreeMap<i32, i64> = partitions
                .iter()
                .map(|partition| (*partition, self.oracle().committed(*partition)))
                .collect();

            let request = OffsetFetchRequest {
                groups: vec![OffsetFetchRequestGroup {
                    group_id: GROUP.to_owned(),
                    topics: Some(vec![OffsetFetchRequestTopics {
                        name: TOPIC.to_owned(),
                        partition_indexes: partitions.iter().copied().collect(),
                        ..OffsetFetchRequestTopics::default()
                    }]),
                    ..OffsetFetchRequestGroup::default()
                }],
                ..OffsetFetchRequest::default()
            };

            let ask = |groups: GroupCoordinator| async move {
                groups.offset_fetch(&info(9), request).await
            };
            let answer = self.call(Duration::from_secs(30), ask).await;
            if let Some(group) = answer.and_then(|mut response| response.groups.pop())
                && group.error_code == 0
            {
                let found: BTreeMap<i32, i64> = group.topics[0]
                    .partitions
                    .iter()
                    .map(|partition| (partition.partition_index, partition.committed_offset))
                    .collect();

                for (partition, offset) in &found {
                    self.oracle().found(*partition, *offset, known[partition]);
                }

                return found;
            }

            sleep(Duration::from_millis(100)).await;
        }
    }

    /// Waits until the coordinator has noticed that no members are left. Some of them may have left while it was
    /// unreachable, or before a record of their group was replaced.
    async fn until_empty(&self) {
        let since = Instant::now();
        loop {
            let describe = DescribeGroupsRequest {
                groups: vec![GROUP.to_owned()],
                ..DescribeGroupsRequest::default()
            };
            let described = self.brokers[self.log.leader()]
                .describe_groups(&info(6), describe)
                .await;
            if described.groups[0].group_state == "Empty" {
                return;
            }

            assert!(
                since.elapsed() < RECOVERY_MAX,
                "seed {}: members that have left are still listed: {described:#?}",
                self.seed
            );

            sleep(Duration::from_millis(500)).await;
        }
    }

    /// The other broker takes over. Each broker learns of it after a delay.
    async fn change_leader(&self) {
        let former = self.log.leader();
        let epoch = self.log.lead(1 - former);
        self.note(&format!("broker {} leads in epoch {epoch}", 1 - former));

        let hears_first = if self.chance(50) { former } else { 1 - former };
        for broker in [hears_first, 1 - hears_first] {
            sleep(Duration::from_millis(self.pick(200))).await;
            self.tell(broker, 1 - former, epoch);
        }
    }

    /// A broker learns who leads.
    fn tell(&self, broker: usize, leader: usize, epoch: i32) {
        if broker == leader {
            self.brokers[broker].elected(0, epoch);
        } else {
            self.brokers[broker].resigned(0, Some(epoch));
        }
    }

    /// The partition leaves its leader and returns at once. Either broker may learn only of the last change.
    async fn lose_and_regain(&self) {
        let leader = self.log.leader();
        let between = self.log.lead(1 - leader);
        for broker in [leader, 1 - leader] {
            if self.chance(50) {
                sleep(Duration::from_millis(self.pick(50))).await;
                self.tell(broker, 1 - leader, between);
            }
        }

        let epoch = self.log.lead(leader);
        self.note(&format!("broker {leader} leads again in epoch {epoch}"));

        for broker in [leader, 1 - leader] {
            sleep(Duration::from_millis(self.pick(200))).await;
            self.tell(broker, leader, epoch);
        }
    }

    /// The controller raises the epoch, and the leader stays.
    async fn raise_epoch(&self) {
        let epoch = self.log.raise_epoch();
        self.note(&format!("epoch {epoch} begins"));
        sleep(Duration::from_millis(self.pick(200))).await;
        self.tell(self.log.leader(), self.log.leader(), epoch);
    }
}

/// A running consumer, and the switch that makes it leave.
struct Running {
    task: JoinHandle<()>,
    leave: watch::Sender<bool>,
}

impl Running {
    fn start(world: &Arc<World>, number: usize) -> Self {
        world.note(&format!("consumer {number} starts"));

        let (leave, leaving) = watch::channel(false);
        let instance = (number < STATIC_CONSUMERS).then(|| format!("instance{number}"));
        let consumer = Consumer::new(Arc::clone(world), number, instance, leaving);
        Self {
            task: tokio::spawn(consumer.run()),
            leave,
        }
    }
}

async fn make_trouble(world: &Arc<World>, consumers: &mut [Option<Running>]) {
    while world.start.elapsed() < TROUBLE {
        sleep(Duration::from_millis(500 + world.pick(6000))).await;

        let number = usize::try_from(world.pick(CONSUMERS as u64)).unwrap();
        let running = consumers[number].take_if(|running| running.task.is_finished());
        if let Some(finished) = running {
            finished.task.await.expect("consumers do not fail");
        }

        match (world.pick(14), &mut consumers[number]) {
            (0..=4, slot @ None) => *slot = Some(Running::start(world, number)),
            (0..=1, slot @ Some(_)) => {
                world.note(&format!("consumer {number} is killed"));
                world.oracle().current_assignments.remove(&number);

                if let Some(killed) = slot.take() {
                    killed.task.abort();
                    // Wait until the task has actually ended.
                    let _ = killed.task.await;
                }
            }
            (2..=3, Some(running)) => {
                running.leave.send_replace(true);
            }
            (5..=6, _) => world.change_leader().await,
            (7, _) => world.log.stall(Duration::from_millis(world.pick(9000))),
            (8, _) => world.log.fail_appends(world.pick(4)),
            (9, _) => world.raise_epoch().await,
            (10, _) => world.lose_and_regain().await,
            (11, _) => world
                .log
                .slow_down(Duration::from_millis(world.pick(12_000))),
            (12, _) => world.log.slow_down_reads(1 + world.pick(200)),
            _ => {}
        }
    }
}

async fn run(seed: u64) -> Vec<String> {
    let world = World::new(seed);
    let mut consumers: Vec<Option<Running>> = (0..CONSUMERS).map(|_| None).collect();
    make_trouble(&world, &mut consumers).await;

    world.note("the faults end");
    world.is_troubled.send_replace(false);
    world.log.heal();

    for (number, slot) in consumers.iter_mut().enumerate() {
        if let Some(leaving) =
            slot.take_if(|running| running.task.is_finished() || *running.leave.borrow())
        {
            leaving.task.await.expect("consumers do not fail");
        }

        slot.get_or_insert_with(|| Running::start(&world, number));
    }

    let healed = Instant::now();
    while !world.oracle().is_whole() {
        sleep(Duration::from_millis(100)).await;

        let failed = consumers
            .iter()
            .flatten()
            .find(|consumer| consumer.task.is_finished());
        assert!(
            failed.is_none(),
            "seed {seed}: a consumer ended prematurely"
        );

        if healed.elapsed() > RECOVERY_MAX {
            panic!(
                "seed {seed}: consumers do not form a complete group: {:#?}",
                world.oracle().current_assignments
            );
        }
    }

    world.note("the group is whole");
    assert!(
        world.oracle().commits > 10,
        "seed {seed}: {} commits",
        world.oracle().commits
    );

    for consumer in consumers.into_iter().flatten() {
        consumer.leave.send_replace(true);
        consumer.task.await.expect("consumers do not fail");
    }

    let partitions: BTreeSet<i32> = (0..PARTITIONS).collect();
    let before = world.fetch(&partitions).await;
    world.change_leader().await;
    assert_eq!(world.fetch(&partitions).await, before, "seed {seed}");

    world.until_empty().await;
    std::mem::take(&mut world.oracle().trace)
}

fn simulate(seed: u64) -> Vec<String> {
    let runtime = tokio::runtime::Builder::new_current_thread()
        .enable_time()
        .start_paused(true)
        .rng_seed(RngSeed::from_bytes(&seed.to_be_bytes()))
        .build()
        .unwrap();

    runtime.block_on(run(seed))
}

#[test]
fn groups_survive_faults() {
    for seed in 0..40 {
        simulate(seed);
    }
}

#[test]
fn runs_with_the_same_seed_are_identical() {
    assert_eq!(simulate(7), simulate(7));
    assert_ne!(simulate(7), simulate(8));
}
