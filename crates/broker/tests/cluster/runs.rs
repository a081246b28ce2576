//! Runs a cluster under the faults of a [`Scenario`]. Afterwards it must heal, no client may have observed anything
//! inconsistent, and its work must go on. `chaos.rs` runs many of them.

use std::cell::RefCell;
use std::rc::Rc;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicI32, Ordering};
use std::time::Duration;

use dohle_bucket::simulated::SimulatedBucket;
use dohle_protocol::messages::MetadataResponse;
use tokio::time::{Instant, sleep, timeout};

use crate::acts::acls;
use crate::aging;
use crate::archive;
use crate::auto_balance::wait_for_rest;
use crate::cases::Cases;
use crate::faults::Fault;
use crate::fetch_sessions;
use crate::finding::Finder;
use crate::history::History;
use crate::interventions::Intervention;
use crate::invariants::check_replicas_are_equal;
use crate::ledger::{self, LEDGER, Ledger};
use crate::mixed_group::{self, MixedGroup};
use crate::objects::Objects;
use crate::observer::Observer;
use crate::progress;
use crate::queue::{self, Queue};
use crate::queue_resets::RewoundGroup;
use crate::readers::{self, Readers};
use crate::scenario::{Clients, Scenario};
use crate::site::HAS_STALLS;
use crate::stage::{BUCKET_PROPERTIES, Stage};
use crate::topics;
use crate::transactions::COPIES;
use crate::workload::{PARTITIONS, TOPIC, Workload};
use crate::world::{Cluster, connect};

/// All ISRs must be whole this long after the last fault.
const HEALING_MAX: Duration = Duration::from_secs(30);
/// The same after faults of names.
pub(crate) const HEALING_OF_NAMES_MAX: Duration = Duration::from_secs(10);
/// In addition, if operations of the bucket hang: a follower may need several of them.
const HEALING_OF_STALLS: Duration = Duration::from_mins(2);
/// In addition, at a distance: a follower may need a round trip for each small segment or response.
const HEALING_ROUND_TRIPS: u32 = 300;
/// What a distance adds to a gap in the service: for an election of leaders, new connections and a rebalance.
const GAP_ROUND_TRIPS: u32 = 20;
/// What a distance adds to the time in which the copiers catch up.
const COPYING_ROUND_TRIPS: u32 = 400;
/// What slow disks add to that time if every write waits for its sync.
const COPYING_WITH_SYNCS: Duration = Duration::from_secs(60);
/// The time for clients to finish their last requests.
const LAST_REQUESTS: Duration = Duration::from_secs(3);
/// The round trips after EndTxn until all replicas have the markers, including those for a new secured connection.
const MARKER_ROUND_TRIPS: u32 = 12;
/// Without the crowd, whose time limits are tight, the machines take longer turns. That is much cheaper.
/// Scenarios with power cuts do so, too.
const COARSE_STEP: Duration = Duration::from_millis(10);
pub(crate) const REPLICAS: usize = 3;

/// What a run without a violation looked like.
pub(crate) struct Report {
    pub(crate) events: String,
    pub(crate) acknowledged: usize,
    /// From the last fault until all ISRs were whole.
    pub(crate) healing: Duration,
    pub(crate) cases: Cases,
}

/// Everything that a broker says about topics, in a fixed order, and whether all replicas are in sync.
fn described(metadata: &MetadataResponse) -> (Vec<String>, bool) {
    let mut is_whole = true;
    let mut lines = Vec::new();
    for topic in &metadata.topics {
        for partition in &topic.partitions {
            let mut in_sync = partition.isr_nodes.clone();
            in_sync.sort_unstable();
            is_whole &= partition.leader_id > 0
                && in_sync.len() == REPLICAS
                && partition.replica_nodes.len() == REPLICAS;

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
    if let Some((node, failure)) = (1..=nodes).find_map(|node| Some((node, cluster.failure(node)?)))
    {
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
                return Some(format!(
                    "node {node} knows {} brokers, and {lines:#?}",
                    metadata.brokers.len()
                ));
            }

            let first = first.get_or_insert_with(|| lines.clone());
            if *first != lines {
                return Some(format!(
                    "the metadata of node {node} is {lines:#?}, and that of node 1 {first:#?}"
                ));
            }
        }

        None
    })
}

/// Returns how long it took.
fn wait_until_whole(scenario: &Scenario, cluster: &mut Cluster) -> Duration {
    let started = cluster.time();
    while let Some(reason) = why_not_whole(cluster, scenario.nodes) {
        assert!(
            cluster.time() - started < healing_max(scenario),
            "the cluster has not healed: {reason}"
        );
        cluster.run_for(Duration::from_millis(100));
    }

    cluster.time() - started
}

/// Checks that each partition takes records and is read, until `is_over`.
async fn watch(
    gap_max: Duration,
    workload: Arc<Workload>,
    readers: Option<Arc<Readers>>,
    is_over: Arc<AtomicBool>,
) {
    let started = Instant::now();
    while !is_over.load(Ordering::Relaxed) {
        sleep(Duration::from_millis(100)).await;

        if started.elapsed() > gap_max {
            let since = Instant::now() - gap_max;
            let silent = workload.silent_since(since);
            assert!(
                silent.is_empty(),
                "partitions {silent:?} have taken no record for {gap_max:?}"
            );

            let unread = readers
                .as_ref()
                .map(|readers| readers.unread_since(since))
                .unwrap_or_default();
            assert!(
                unread.is_empty(),
                "no member of the group has read partitions {unread:?} for {gap_max:?}"
            );
        }
    }
}

/// Checks that the queue finishes jobs in each partition, until `is_over`.
async fn watch_queue(gap_max: Duration, queue: Arc<Queue>, is_over: Arc<AtomicBool>) {
    sleep(gap_max).await;

    while !is_over.load(Ordering::Relaxed) {
        let stalled = queue.stalled_since(Instant::now() - gap_max);
        assert!(
            stalled.is_empty(),
            "the queue has finished no job in partitions {stalled:?} for {gap_max:?}"
        );

        sleep(Duration::from_millis(100)).await;
    }
}

/// The clients that run as tasks, and count on a cluster that stays the same and loses nothing.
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
    fn start(scenario: &Scenario, cluster: &mut Cluster, history: &Arc<History>) -> Self {
        let Scenario {
            nodes, randomness, ..
        } = *scenario;
        let network = Arc::clone(&cluster.network);
        let described = scenario.clone();
        let observed = Arc::clone(history);
        let workload = cluster.run(async move {
            let mut client = connect(&network, 2).await.unwrap();
            for (topic, partitions) in [
                (TOPIC, PARTITIONS),
                (COPIES, PARTITIONS),
                (LEDGER, ledger::PARTITIONS),
            ] {
                let mut settings = described.topic(topic);
                settings.retain(|setting| !described.tiering_of(topic).contains(setting));
                client
                    .create_replicated_topic(topic, partitions, REPLICAS as i16, &settings)
                    .await
                    .unwrap();
                observed.add_topic(topic, partitions, described.policy(topic));
            }

            Workload::new(
                randomness,
                nodes,
                network,
                observed,
                described.aged_without.is_some(),
            )
        });

        let has = |clients| scenario.clients.contains(&clients);
        let ledger_count = if has(Clients::Ledger) {
            ledger::PARTITIONS
        } else {
            0
        };
        let ledgers: Vec<_> = (0..ledger_count)
            .map(|partition| Ledger::new(randomness, nodes, &cluster.network, history, partition))
            .collect();

        if let Some(absent) = scenario.aged_without {
            for partition in history
                .partitions()
                .into_iter()
                .filter(|(topic, _)| *topic != COPIES)
            {
                history.model(partition, |model| model.gapless_from = aging::LOG_END);
            }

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

        let copiers_done = Arc::new(AtomicI32::new(0));
        let copiers_may_end = Arc::new(AtomicBool::new(false));
        let copiers = if has(Clients::Copies) { PARTITIONS } else { 0 };
        for partition in 0..copiers {
            let copier = workload.copier(partition);
            let copiers_done = Arc::clone(&copiers_done);
            let may_end = Arc::clone(&copiers_may_end);
            cluster.spawn(async move {
                copier.run(|| may_end.load(Ordering::Relaxed)).await;
                copiers_done.fetch_add(1, Ordering::Relaxed);
            });
        }

        for ledger in &ledgers {
            cluster.spawn(ledger.produce(0));
        }

        cluster.wait_until("producers have their ids", |_| {
            ledgers.iter().all(|ledger| ledger.has_begun())
        });

        let readers = has(Clients::Readers).then(|| {
            Readers::new(
                randomness,
                nodes,
                &cluster.network,
                scenario.gap_max.is_some(),
            )
        });

        for readers in readers
            .iter()
            .flat_map(|readers| (0..readers::MEMBERS).map(move |_| readers))
        {
            cluster.spawn(Arc::clone(readers).run());
        }

        let mixed = has(Clients::Mixed)
            .then(|| MixedGroup::new(randomness, nodes, &cluster.network, has(Clients::Billing)));
        for mixed in mixed.iter().cycle().take(mixed_group::MEMBERS) {
            cluster.spawn(Arc::clone(mixed).run());
        }

        let queue = has(Clients::Queue)
            .then(|| Queue::new(randomness, nodes, &cluster.network, Arc::clone(history)));
        if let Some(queue) = &queue {
            let prepared = Arc::clone(queue);
            cluster.run(async move { prepared.prepare().await });
            (0..queue::WORKERS).for_each(|_| cluster.spawn(Arc::clone(queue).run()));
        }

        let rewound = queue.as_ref().map(RewoundGroup::new);
        if let Some(rewound) = &rewound {
            cluster.spawn(Arc::clone(rewound).run());
        }

        // A state that cannot be written is a fault.
        if !scenario.is_routine
            && let Some(rewound) = &rewound
        {
            cluster.spawn(Arc::clone(rewound).disturb_state());
        }

        let faults_are_over = Arc::new(AtomicBool::new(false));

        if has(Clients::Topics) {
            let network = Arc::clone(&cluster.network);
            cluster.spawn(topics::come_and_go(
                randomness,
                nodes,
                network,
                Arc::clone(&faults_are_over),
            ));
        }

        if has(Clients::Sessions) {
            let finder = Finder::new(randomness ^ 0x5e55, nodes, &cluster.network);
            cluster.spawn(fetch_sessions::consume(
                finder,
                Arc::clone(&faults_are_over),
            ));
        }

        if has(Clients::Orders)
            && let Some(gap_max) = scenario.gap_max
        {
            let gap_max = gap_max + GAP_ROUND_TRIPS * scenario.round_trip;
            cluster.spawn(watch(
                gap_max,
                Arc::clone(&workload),
                readers.clone(),
                Arc::clone(&faults_are_over),
            ));

            if scenario.is_routine
                && let Some(queue) = queue.clone()
            {
                cluster.spawn(watch_queue(gap_max, queue, Arc::clone(&faults_are_over)));
            }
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

    /// Lets all clients finish.
    fn finish(&self, cluster: &mut Cluster, round_trip: Duration) {
        let Self {
            workload, ledgers, ..
        } = self;
        workload.end();
        ledgers.iter().for_each(|ledger| ledger.end());
        self.readers.iter().for_each(|readers| readers.end());
        self.queue.iter().for_each(|queue| queue.calm_down());
        cluster.run_for(LAST_REQUESTS);
        self.copiers_may_end.store(true, Ordering::Relaxed);

        // With a record in each segment, each costs a round trip, and again after an abort.
        let is_copied = || self.copiers_done.load(Ordering::Relaxed) == self.copiers;
        let slow_end = cluster.time() + COPYING_WITH_SYNCS + COPYING_ROUND_TRIPS * round_trip;
        while !is_copied() && cluster.time() < slow_end {
            cluster.run_for(Duration::from_millis(100));
        }

        cluster.wait_until("everything is copied", |_| is_copied());
        cluster.wait_until("the last transactions end", |_| {
            ledgers.iter().all(|ledger| ledger.has_ended())
        });
        cluster.run_for(MARKER_ROUND_TRIPS * round_trip);
    }

    /// Checks what the clients have made of the records in each partition of [`TOPIC`].
    fn check(&self, cluster: &mut Cluster, contents: Vec<Vec<(i64, String)>>) {
        let Self {
            workload, ledgers, ..
        } = self;
        for (partition, content) in (0..).zip(contents) {
            if partition == 0
                && let Some(rewound) = self.rewound.clone()
            {
                let content = content.clone();
                cluster.run(async move { rewound.check(&content).await });
            }

            if let Some(queue) = self.queue.clone() {
                let content = content.clone();
                cluster.run(async move { queue.check(partition, &content).await });
            }

            if self.copiers > 0 {
                let copier = workload.copier(partition);
                cluster.run(async move { copier.check(content).await });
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
        && faults().all(|fault| {
            matches!(
                fault,
                Fault::Names(_) | Fault::Kill(_) | Fault::RaiseDohleVersion
            )
        })
        && !scenario.properties.contains_key("auto.balance.enable");

    let has_stalls =
        faults().any(|fault| *fault == Fault::Intervention(Intervention::BucketStalls));
    let stalls = if has_stalls {
        HEALING_OF_STALLS
    } else {
        Duration::ZERO
    };

    stalls
        + HEALING_ROUND_TRIPS * scenario.round_trip
        + if is_about_names {
            HEALING_OF_NAMES_MAX
        } else {
            HEALING_MAX
        }
}

/// Starts the main cluster.
fn start(scenario: &Scenario, objects: Option<&Objects>) -> Cluster {
    let Scenario {
        nodes,
        randomness,
        controllers,
        ..
    } = *scenario;

    let mut properties = [
        progress::PROPERTIES,
        readers::PROPERTIES,
        mixed_group::PROPERTIES,
        queue::PROPERTIES,
    ]
    .concat();

    if scenario.clients.contains(&Clients::Archive) {
        properties += archive::PROPERTIES;
    }

    if scenario.has_bucket {
        properties += BUCKET_PROPERTIES;
    }

    properties += acls::properties(scenario);
    properties += &match scenario.aged_without {
        Some(_) => [
            aging::PROPERTIES,
            &scenario.property_lines(),
            aging::WITHOUT_SNAPSHOTS,
        ]
        .concat(),
        None => scenario.property_lines(),
    };

    let mut cluster = Cluster::with_controllers(randomness, nodes, controllers, &properties);

    if let Some(objects) = objects {
        (1..=nodes).for_each(|node| cluster.set_bucket(node, &objects.bucket));
        objects.bucket.set_outage(!scenario.guards_bucket());
    }

    if scenario.is_secured {
        cluster.secure();
    }

    if scenario
        .faults
        .iter()
        .any(|planned| matches!(planned.fault, Fault::Names(_)))
    {
        cluster.use_names();
    }

    if scenario.aged_without.is_none() {
        cluster.set_round_trip(scenario.round_trip);
    }

    if !scenario.has_crowd() || scenario.has_power_cuts() {
        cluster.set_step(COARSE_STEP);
    }

    cluster.start(&(1..=nodes).collect::<Vec<_>>());
    cluster
}

/// Checks that the cluster heals after the first faults, and lets the crowd finish. Returns the time of the healing.
fn heal(
    scenario: &Scenario,
    cluster: &mut Cluster,
    crowd: &Crowd,
    observer: Option<Arc<Observer>>,
) -> Duration {
    crowd.faults_are_over.store(true, Ordering::Relaxed);

    let healing = wait_until_whole(scenario, cluster);

    // From now on, a node that fails is a violation again.
    (1..=scenario.nodes).for_each(|node| cluster.may_fail(node, false));

    if scenario.properties.contains_key("auto.balance.enable") {
        wait_for_rest(cluster, scenario.nodes);
    }

    if let Some(observer) = observer {
        observer.check_all_is_well(cluster);
    }

    crowd.check_readers(cluster, scenario.round_trip);
    crowd.finish(cluster, scenario.round_trip);
    healing
}

/// The values in each partition of [`TOPIC`], with their offsets.
async fn read_orders(stage: &Stage<'_>) -> Vec<Vec<(i64, String)>> {
    let mut contents = Vec::new();
    for partition in 0..PARTITIONS {
        let entries = stage
            .main()
            .check_log((TOPIC, partition))
            .await
            .entries
            .into_iter();

        contents.push(
            entries
                .filter_map(|(offset, entry)| Some((offset, entry.value()?.to_owned())))
                .collect(),
        );
    }

    contents
}

/// Runs a scenario. Panics at the first violation.
pub(crate) fn run(scenario: &Scenario) -> Report {
    HAS_STALLS.set(false);

    let history = Arc::<History>::default();
    let objects = scenario
        .has_bucket
        .then(|| Rc::new(Objects::new(&SimulatedBucket::new(scenario.randomness))));
    let world = RefCell::new(start(scenario, objects.as_deref()));
    let stage = Stage::new(scenario, &world, &history, objects);
    if scenario.has_bucket && !scenario.guards_bucket() {
        stage.play(stage.main().begin_unguarded());
    }

    let crowd = Crowd::start(scenario, &mut world.borrow_mut(), &history);
    let observer = (scenario.clients.contains(&Clients::Observer)).then(|| {
        Observer::start(
            scenario,
            &mut world.borrow_mut(),
            Arc::clone(&crowd.faults_are_over),
        )
    });

    stage.play(stage.prepare());
    stage.play(stage.begin());

    let healing = heal(scenario, &mut world.borrow_mut(), &crowd, observer);
    let contents = stage.play(read_orders(&stage));
    crowd.check(&mut world.borrow_mut(), contents);

    world.borrow().end_clients();
    world.borrow_mut().set_step(COARSE_STEP);

    for act in &scenario.acts {
        stage.play(stage.check(false));
        stage.play(stage.act(act));
    }

    stage.play(stage.check(true));
    stage.play(progress::check(&stage));
    stage
        .main()
        .count("simulated seconds", world.borrow().time().as_secs());

    Report {
        events: history.events(),
        acknowledged: history.acknowledged_count(),
        healing,
        cases: stage.cases(),
    }
}
