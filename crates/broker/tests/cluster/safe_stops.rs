//! With `safe.shutdown.timeout.ms`, stopping all nodes at once is a rolling restart.

use std::collections::BTreeMap;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex};
use std::time::Duration;

use tokio::time::{Instant, sleep};

use crate::replication::{
    PARTITIONS, ask_for_leaders, cluster_heals, create_topic, produce, read_all,
};
use crate::world::Cluster;

const SETTINGS: &str = "safe.shutdown.timeout.ms=50000\nbroker.heartbeat.interval.ms=300\n";

/// A producer with `acks=all`, and what it has seen.
#[derive(Default)]
pub(crate) struct Load {
    is_over: AtomicBool,
    /// Partitions, offsets and values.
    acknowledged: Mutex<Vec<(i32, i64, String)>>,
    longest_wait: Mutex<Duration>,
}

impl Load {
    pub(crate) fn start(cluster: &Cluster, nodes: &'static [u8], partitions: i32) -> Arc<Self> {
        let load = Arc::new(Self::default());
        let network = Arc::clone(&cluster.network);
        let shared = Arc::clone(&load);
        cluster.spawn(async move {
            for number in (0..).take_while(|_| !shared.is_over.load(Ordering::Relaxed)) {
                let partition = number % partitions;
                let value = format!("value {number}");
                let started = Instant::now();
                let offset = produce(&network, nodes, partition, &value).await;
                shared
                    .acknowledged
                    .lock()
                    .unwrap()
                    .push((partition, offset, value));

                let waited = started.elapsed().max(*shared.longest_wait.lock().unwrap());
                *shared.longest_wait.lock().unwrap() = waited;
                sleep(Duration::from_millis(50)).await;
            }
        });

        load
    }

    /// Ends the load, checks that nothing is lost, and returns the longest time that a record has taken.
    pub(crate) fn finish(self: Arc<Self>, cluster: &mut Cluster, nodes: &'static [u8]) -> Duration {
        self.is_over.store(true, Ordering::Relaxed);
        cluster.wait_until("the producer ends", |_| Arc::strong_count(&self) == 1);

        let network = Arc::clone(&cluster.network);
        let acknowledged = self.acknowledged.lock().unwrap().clone();
        assert!(
            acknowledged.len() > 20,
            "only {} records were acknowledged",
            acknowledged.len()
        );

        cluster.run(async move {
            let mut logs = BTreeMap::new();
            for partition in ask_for_leaders(&network, nodes).await.into_keys() {
                logs.insert(partition, read_all(&network, nodes, partition).await);
            }

            for (partition, offset, value) in acknowledged {
                assert!(
                    logs[&partition].contains(&(offset, value.clone())),
                    "{value} is lost"
                );
            }
        });

        *self.longest_wait.lock().unwrap()
    }
}

fn with_topic(mut cluster: Cluster, nodes: &[u8]) -> Cluster {
    cluster.start(nodes);
    let network = Arc::clone(&cluster.network);
    cluster.run(async move { create_topic(&network).await });
    cluster
}

/// Stops all nodes, and starts each again after `downtime`. Returns how many were down at most.
fn restart_all(cluster: &mut Cluster, nodes: &[u8], downtime: Duration) -> usize {
    nodes.iter().for_each(|id| cluster.begin_stop(*id));

    let mut stopping = nodes.to_vec();
    let mut down = BTreeMap::new();
    let mut down_max = 0;
    let started = cluster.time();
    while !stopping.is_empty() || !nodes.iter().all(|id| cluster.is_running(*id)) {
        assert!(
            cluster.time() < started + Duration::from_secs(40),
            "{stopping:?} are still waiting"
        );

        cluster.run_for(Duration::from_millis(10));

        let now = cluster.time();
        down.extend(
            stopping
                .extract_if(.., |id| !cluster.is_alive(*id))
                .map(|id| (id, now)),
        );
        down_max = down_max.max(down.len());

        down.retain(|id, since| {
            let is_due = now >= *since + downtime;
            if is_due {
                cluster.begin(*id);
            }
            !is_due
        });
    }

    down_max
}

#[test]
fn safe_stop_of_all_nodes_at_once_is_a_rolling_restart() {
    const NODES: &[u8] = &[1, 2, 3];

    let mut cluster = Cluster::with_controllers(1, 3, 3, SETTINGS);
    cluster.secure();
    cluster.set_round_trip(Duration::from_millis(10));

    let mut cluster = with_topic(cluster, NODES);
    let load = Load::start(&cluster, NODES, PARTITIONS);
    let downtime = Duration::from_secs(2);
    assert_eq!(restart_all(&mut cluster, NODES, downtime), 1);

    let longest = load.finish(&mut cluster, NODES);
    assert!(
        longest < downtime / 2,
        "a record has waited for {longest:?}"
    );
}

#[test]
fn safe_stop_keeps_the_majority_of_controllers_without_any_partition() {
    const NODES: &[u8] = &[1, 2, 3];

    let mut cluster = Cluster::with_controllers(2, 3, 3, SETTINGS);
    for id in NODES {
        cluster.reconfigure(
            *id,
            &format!("\nprocess.roles=controller\nlisteners=CONTROLLER://10.0.1.{id}:9093\n"),
        );
    }

    cluster.start(NODES);
    assert_eq!(restart_all(&mut cluster, NODES, Duration::from_secs(1)), 1);
}

#[test]
fn safe_stop_waits_for_a_silent_node_until_its_timeout() {
    const NODES: &[u8] = &[1, 2, 3];

    let settings = "safe.shutdown.timeout.ms=3000\nbroker.heartbeat.interval.ms=300\n";
    let mut cluster = with_topic(Cluster::with_settings(3, 3, settings), NODES);
    cluster_heals(&mut cluster);

    // The metadata shows it in sync for the whole test.
    cluster.pause(3);
    cluster.run_for(Duration::from_millis(10));
    cluster.begin_stop(2);
    cluster.run_for(Duration::from_millis(2900));

    let network = Arc::clone(&cluster.network);
    let leaders = cluster.run(async move { ask_for_leaders(&network, &[2]).await });
    assert!(
        leaders.values().any(|(leader, _)| *leader == 2),
        "it goes on serving: {leaders:?}"
    );

    cluster.run_for(Duration::from_millis(300));

    let network = Arc::clone(&cluster.network);
    let leaders = cluster.run(async move { ask_for_leaders(&network, &[1]).await });
    assert!(
        leaders.values().all(|(leader, _)| *leader != 2),
        "it hands over after the timeout: {leaders:?}"
    );
}

#[test]
fn safe_stop_of_a_controller_does_not_wait_for_a_cluster_that_was_never_founded() {
    let mut cluster = Cluster::with_empty_founders(5);
    cluster.reconfigure(
        2,
        &format!("{SETTINGS}process.roles=controller\nlisteners=CONTROLLER://:9093\n"),
    );
    cluster.start(&[2]);
    cluster.begin_stop(2);

    let waited = cluster.wait_until("the node has stopped", |cluster| !cluster.is_alive(2));
    assert!(waited < Duration::from_secs(10), "{waited:?}");
}
