//! Runs a cluster under the faults of a [`Scenario`]. Afterwards it must heal, and no client may have observed anything
//! inconsistent. `chaos.rs` runs many of them.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicI32, Ordering};
use std::time::Duration;

use dohle_protocol::messages::MetadataResponse;
use tokio::time::{Instant, sleep, timeout};

use crate::aging;
use crate::auto_balance::wait_for_rest;
use crate::faults::{Fault, carry_out};
use crate::fetch_sessions;
use crate::finding::Finder;
use crate::invariants::check_replicas_are_equal;
use crate::ledger::{self, LEDGER, Ledger};
use crate::mixed_group::{self, MixedGroup};
use crate::observer::Observer;
use crate::queue::{self, Queue};
use crate::queue_resets::RewoundGroup;
use crate::readers::{self, Readers};
use crate::scenario::{Clients, Scenario};
use crate::topics;
use crate::transactions::COPIES;
use crate::workload::{PARTITIONS, TOPIC, Workload};
use crate::world::{Cluster, connect};

/// All ISRs must be whole this long after the last fault.
const HEALING_MAX: Duration = Duration::from_secs(30);
/// The same after faults of names.
pub(crate) const HEALING_OF_NAMES_MAX: Duration = Duration::from_secs(10);
/// In addition, at a distance: a follower may need a round trip for each small segment or response.
const HEALING_ROUND_TRIPS: u32 = 300;
/// What a distance adds to a gap in the service: for an election of leaders, new connections and a rebalance.
const GAP_ROUND_TRIPS: u32 = 20;
/// What a distance adds to the time in which the copiers catch up.
const COPYING_ROUND_TRIPS: u32 = 400;
/// The time for clients to finish their last requests.
const LAST_REQUESTS: Duration = Duration::from_secs(3);
/// The round trips after EndTxn until all replicas have the markers, including those for a new secured connection.
const MARKER_ROUND_TRIPS: u32 = 12;
pub(crate) const REPLICAS: usize = 3;

/// What a run without a violation looked like.
pub(crate) struct Report {
    pub(crate) events: String,
    pub(crate) acknowledged: usize,
    /// From the last fault until all ISRs were whole.
    pub(crate) healing: Duration,
}

/// Everything that a broker says about topics, in a fixed order, and whether all replicas are in sync.
fn described(metadata: &MetadataResponse) -> (Vec<String>, bool) {
    let mut is_whole = true;
    let mut lines = Vec::new();
    for topic in &metadata.topics {
        for partition in &topic.partitions {
            let mut in_sync = partition.isr_nodes.clone();
            in_sync.sort_unstable();
            is_whole &=
                partition.leader_id > 0 && in_sync.len() == REPLICAS && partition.replica_nodes.len() == REPLICAS;
            lines.push(format!(
                "{:?} {:?} partition {}: leader {} in epoch {}, replicas {:?}, in sync {in_sync:?}",
                topic.name,
                topic.topic_id,
                partition.partition_index,
                partition.leader_id,
                partition.leader_epoch,
                partition.replica_nodes
            ));
        }
    }
    lines.sort();
    (lines, is_whole)
}

/// Returns `None` once all nodes have the same metadata, with a leader and a whole ISR for each partition. Otherwise
/// returns the reason.
pub(crate) fn why_not_whole(cluster: &mut Cluster, nodes: u8) -> Option<String> {
    // It is about to be started again, and its broker may still answer.
    if let Some((node, failure)) = (1..=nodes).find_map(|node| Some((node, cluster.failure(node)?))) {
        return Some(format!("node {node} has failed: {failure}"));
    }
    let network = Arc::clone(&cluster.network);
    cluster.run(async move {
        let mut first = None;
        for node in 1..=nodes {
            let asked = async { connect(&network, node).await?.metadata().await };
            let Ok(Ok(metadata)) = timeout(Duration::from_secs(1), asked).await else {
                return Some(format!("node {node} does not answer"));
            };
            let (lines, is_whole) = described(&metadata);
            if !is_whole || metadata.brokers.len() != usize::from(nodes) {
                return Some(format!("node {node} knows {} brokers, and {lines:#?}", metadata.brokers.len()));
            }
            let first = first.get_or_insert_with(|| lines.clone());
            if *first != lines {
                return Some(format!("the metadata of node {node} is {lines:#?}, and that of node 1 {first:#?}"));
            }
        }
        None
    })
}

/// Returns how long it took.
fn wait_until_whole(scenario: &Scenario, cluster: &mut Cluster) -> Duration {
    let started = cluster.time();
    while let Some(reason) = why_not_whole(cluster, scenario.nodes) {
        assert!(cluster.time() - started < healing_max(scenario), "the cluster has not healed: {reason}");
        cluster.run_for(Duration::from_millis(100));
    }
    cluster.time() - started
}

/// Checks that each partition takes records and is read, until `is_over`.
async fn watch(gap_max: Duration, workload: Arc<Workload>, readers: Option<Arc<Readers>>, is_over: Arc<AtomicBool>) {
    let started = Instant::now();
    while !is_over.load(Ordering::Relaxed) {
        sleep(Duration::from_millis(100)).await;
        if started.elapsed() > gap_max {
            let since = Instant::now() - gap_max;
            let silent = workload.silent_since(since);
            assert!(silent.is_empty(), "partitions {silent:?} have taken no record for {gap_max:?}");
            let unread = readers.as_ref().map(|readers| readers.unread_since(since)).unwrap_or_default();
            assert!(unread.is_empty(), "no member of the group has read partitions {unread:?} for {gap_max:?}");
        }
    }
}

/// The clients of a run.
struct Crowd {
    workload: Arc<Workload>,
    ledgers: Vec<Arc<Ledger>>,
    readers: Option<Arc<Readers>>,
    mixed: Option<Arc<MixedGroup>>,
    queue: Option<Arc<Queue>>,
    rewound: Option<Arc<RewoundGroup>>,
    faults_are_over: Arc<AtomicBool>,
    copiers_done: Arc<AtomicI32>,
    copiers_may_end: Arc<AtomicBool>,
    copiers: i32,
}

impl Crowd {
    fn start(scenario: &Scenario, cluster: &mut Cluster) -> Self {
        let Scenario { nodes, randomness, .. } = *scenario;
        let network = Arc::clone(&cluster.network);
        let described = scenario.clone();
        let workload = cluster.run(async move {
            let mut client = connect(&network, 2).await.unwrap();
            for (topic, partitions) in [(TOPIC, PARTITIONS), (COPIES, PARTITIONS), (LEDGER, ledger::PARTITIONS)] {
                let settings = described.topic(topic);
                client.create_replicated_topic(topic, partitions, REPLICAS as i16, &settings).await.unwrap();
            }
            Workload::new(randomness, nodes, network, described.aged_without.is_some())
        });
        let has = |clients| scenario.clients.contains(&clients);
        let ledgers = (0..ledger::PARTITIONS).filter(|_| has(Clients::Ledger));
        let ledgers: Vec<_> =
            ledgers.map(|partition| Ledger::new(randomness, nodes, &cluster.network, partition)).collect();
        if let Some(absent) = scenario.aged_without {
            aging::age(cluster, scenario, &ledgers, absent);
            // Otherwise the faults strike while that node catches up.
            if scenario.gap_max.is_some() {
                wait_until_whole(scenario, cluster);
            }
        }
        if has(Clients::Orders) {
            for partition in 0..PARTITIONS {
                cluster.spawn(Arc::clone(&workload).produce(partition));
                cluster.spawn(Arc::clone(&workload).produce_idempotently(partition));
                cluster.spawn(Arc::clone(&workload).consume(partition));
            }
        }
        let (copiers_done, copiers_may_end) = (Arc::new(AtomicI32::new(0)), Arc::new(AtomicBool::new(false)));
        let copiers = if has(Clients::Copies) { PARTITIONS } else { 0 };
        for partition in 0..copiers {
            let copier = workload.copier(partition);
            let (copiers_done, may_end) = (Arc::clone(&copiers_done), Arc::clone(&copiers_may_end));
            cluster.spawn(async move {
                copier.run(|| may_end.load(Ordering::Relaxed)).await;
                copiers_done.fetch_add(1, Ordering::Relaxed);
            });
        }
        for ledger in &ledgers {
            cluster.spawn(ledger.produce(0));
        }
        cluster.wait_until("producers have their ids", |_| ledgers.iter().all(|ledger| ledger.has_begun()));
        let readers = has(Clients::Readers)
            .then(|| Readers::new(randomness, nodes, &cluster.network, scenario.gap_max.is_some()));
        for readers in readers.iter().flat_map(|readers| (0..readers::MEMBERS).map(move |_| readers)) {
            cluster.spawn(Arc::clone(readers).run());
        }
        let mixed = has(Clients::Mixed).then(|| MixedGroup::new(randomness, nodes, &cluster.network));
        for mixed in mixed.iter().cycle().take(mixed_group::MEMBERS) {
            cluster.spawn(Arc::clone(mixed).run());
        }
        let queue =
            has(Clients::Queue).then(|| Queue::new(randomness, nodes, &cluster.network, Arc::clone(&workload.history)));
        if let Some(queue) = &queue {
            let prepared = Arc::clone(queue);
            cluster.run(async move { prepared.prepare().await });
            (0..queue::WORKERS).for_each(|_| cluster.spawn(Arc::clone(queue).run()));
        }
        let rewound = queue.as_ref().map(RewoundGroup::new);
        if let Some(rewound) = &rewound {
            cluster.spawn(Arc::clone(rewound).run());
            cluster.spawn(Arc::clone(rewound).disturb_state());
        }
        let faults_are_over = Arc::new(AtomicBool::new(false));
        if has(Clients::Topics) {
            let network = Arc::clone(&cluster.network);
            cluster.spawn(topics::come_and_go(randomness, nodes, network, Arc::clone(&faults_are_over)));
        }
        if has(Clients::Sessions) {
            let finder = Finder::new(randomness ^ 0x5e55, nodes, &cluster.network);
            cluster.spawn(fetch_sessions::consume(finder, Arc::clone(&faults_are_over)));
        }
        if let Some(gap_max) = scenario.gap_max.filter(|_| has(Clients::Orders)) {
            let gap_max = gap_max + GAP_ROUND_TRIPS * scenario.round_trip;
            cluster.spawn(watch(gap_max, Arc::clone(&workload), readers.clone(), Arc::clone(&faults_are_over)));
        }
        Self {
            workload,
            ledgers,
            readers,
            mixed,
            queue,
            rewound,
            faults_are_over,
            copiers_done,
            copiers_may_end,
            copiers,
        }
    }

    /// Waits until the members of each group share all partitions.
    fn check_readers(&self, cluster: &mut Cluster, round_trip: Duration) {
        self.readers.iter().for_each(|readers| readers.calm_down());
        self.mixed.iter().for_each(|mixed| mixed.calm_down());
        let since = cluster.run(async { Instant::now() });
        let started = cluster.time();
        loop {
            let unread = [
                self.readers.as_ref().map(|it| it.unread_since(since)),
                self.mixed.as_ref().map(|it| it.unread_since(since)),
            ];
            if unread.iter().flatten().all(Vec::is_empty) {
                return;
            }
            let waited = cluster.time() - started;
            assert!(
                waited < readers::TAKEOVER_MAX + GAP_ROUND_TRIPS * round_trip,
                "nobody has read partitions {unread:?} for {waited:?}"
            );
            cluster.run_for(Duration::from_millis(100));
        }
    }

    /// Lets all clients finish, and checks what they have observed.
    fn finish(&self, cluster: &mut Cluster, round_trip: Duration) {
        let Self { workload, ledgers, .. } = self;
        workload.end();
        ledgers.iter().for_each(|ledger| ledger.end());
        self.readers.iter().for_each(|readers| readers.end());
        self.queue.iter().for_each(|queue| queue.calm_down());
        cluster.run_for(LAST_REQUESTS);
        self.copiers_may_end.store(true, Ordering::Relaxed);
        // With a record in each segment, each costs a round trip, and again after an abort.
        let (is_copied, slow_end) = (
            || self.copiers_done.load(Ordering::Relaxed) == self.copiers,
            cluster.time() + COPYING_ROUND_TRIPS * round_trip,
        );
        while !is_copied() && cluster.time() < slow_end {
            cluster.run_for(Duration::from_millis(100));
        }
        cluster.wait_until("everything is copied", |_| is_copied());
        cluster.wait_until("the last transactions end", |_| ledgers.iter().all(|ledger| ledger.has_ended()));
        cluster.run_for(MARKER_ROUND_TRIPS * round_trip);
        for partition in 0..PARTITIONS {
            let content = {
                let workload = Arc::clone(workload);
                cluster.run(async move { workload.read_all(partition).await })
            };
            workload.history.check(partition, workload.offsets_from(0), &content);
            if let Some(rewound) = self.rewound.clone().filter(|_| partition == 0) {
                let content = content.clone();
                cluster.run(async move { rewound.check(&content).await });
            }
            if let Some(queue) = self.queue.clone() {
                cluster.run(async move { queue.check(partition, &content).await });
            }
            if self.copiers > 0 {
                let copier = workload.copier(partition);
                cluster.run(async move { copier.check().await });
            }
            for topic in [TOPIC, COPIES] {
                check_replicas_are_equal(cluster, &format!("{topic}-{partition}"));
            }
        }
        for ledger in ledgers {
            let ledger = Arc::clone(ledger);
            cluster.run(async move { ledger.check().await });
        }
    }
}

/// How long the cluster may take after the last fault until it is whole.
fn healing_max(scenario: &Scenario) -> Duration {
    let faults = || scenario.faults.iter().map(|planned| &planned.fault);
    // Automatic moves take their own time.
    let is_about_names = faults().any(|fault| matches!(fault, Fault::Names(_)))
        && faults().all(|fault| matches!(fault, Fault::Names(_) | Fault::Kill(_) | Fault::RaiseDohleVersion))
        && !scenario.properties.contains_key("auto.balance.enable");
    HEALING_ROUND_TRIPS * scenario.round_trip + if is_about_names { HEALING_OF_NAMES_MAX } else { HEALING_MAX }
}

/// Runs a scenario. Panics at the first violation.
pub(crate) fn run(scenario: &Scenario) -> Report {
    let Scenario { nodes, randomness, controllers, .. } = *scenario;
    let of_clients = [readers::PROPERTIES, mixed_group::PROPERTIES, queue::PROPERTIES].concat();
    let properties = match scenario.aged_without {
        Some(_) => of_clients + aging::PROPERTIES + &scenario.property_lines() + aging::WITHOUT_SNAPSHOTS,
        None => of_clients + &scenario.property_lines(),
    };
    let mut cluster = Cluster::with_controllers(randomness, nodes, controllers, &properties);
    if scenario.is_secured {
        cluster.secure();
    }
    if scenario.faults.iter().any(|planned| matches!(planned.fault, Fault::Names(_))) {
        cluster.use_names();
    }
    if scenario.aged_without.is_none() {
        cluster.set_round_trip(scenario.round_trip);
    }
    cluster.start(&(1..=nodes).collect::<Vec<_>>());
    let crowd = Crowd::start(scenario, &mut cluster);
    let observer = (scenario.clients.contains(&Clients::Observer))
        .then(|| Observer::start(scenario, &mut cluster, Arc::clone(&crowd.faults_are_over)));
    carry_out(scenario, &mut cluster);
    crowd.faults_are_over.store(true, Ordering::Relaxed);

    let healing = wait_until_whole(scenario, &mut cluster);
    // From now on, a node that fails is a violation again.
    (1..=nodes).for_each(|node| cluster.may_fail(node, false));
    if scenario.properties.contains_key("auto.balance.enable") {
        wait_for_rest(&mut cluster, nodes);
    }
    if let Some(observer) = observer {
        observer.check_all_is_well(&mut cluster);
    }
    crowd.check_readers(&mut cluster, scenario.round_trip);
    crowd.finish(&mut cluster, scenario.round_trip);
    let history = &crowd.workload.history;
    Report { events: history.events(), acknowledged: history.acknowledged_count(), healing }
}
