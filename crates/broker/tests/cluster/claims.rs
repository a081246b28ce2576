//! Compares the findings with what a client can do. What they say cannot be done is tried, and a client that has been
//! unable to produce or consume for a while must have a finding that explains it.

use std::sync::Arc;
use std::time::Duration;

use dohle_client::admin::{ClusterHealth, Finding, FindingCode, Severity};
use parking_lot::Mutex;
use tokio::time::{Instant, sleep};

use crate::finding::{Finder, REQUEST_TIMEOUT, Role};
use crate::observer::admin_of;
use crate::queue_resets::is_provoked;
use crate::world::Cluster;

const PROBE_INTERVAL: Duration = Duration::from_millis(250);
/// Metadata takes a moment to reach all brokers, and the state may change between two looks. So a claim is false only
/// if it is refuted between so many looks in a row.
const REFUTATIONS_MAX: u32 = 8;
/// For how long a client may be stuck without a finding, beyond the time in which a follower leaves the ISR.
const SILENCE_MAX: Duration = Duration::from_secs(10);

/// A client that keeps producing to one partition with `acks=all`, and fetching from it.
pub(crate) struct Probe {
    partition: (&'static str, i32),
    silence_max: Duration,
    state: Mutex<State>,
}

#[derive(Default)]
struct State {
    /// What has succeeded since the last look.
    has_produced: bool,
    has_fetched: bool,
    refutations: u32,
    /// Since when the client has been stuck, and no look has found anything.
    unexplained_since: Option<Instant>,
}

/// Whether a finding says that producers with `acks=all` get nowhere in this partition.
fn denies_producers(health: &ClusterHealth, (topic, index): (&str, i32)) -> bool {
    // A finding names only its first partitions.
    let partitions = health
        .partitions
        .iter()
        .filter(|it| it.topic == topic && it.index == index)
        .cloned()
        .collect();

    let findings = ClusterHealth {
        partitions,
        ..health.clone()
    }
    .findings();

    findings.iter().any(|it| {
        matches!(
            it,
            Finding::NoLeader(_) | Finding::UnderMinIsr(_) | Finding::AcksAllStalled(_)
        )
    })
}

impl Probe {
    /// `lag_max` is `replica.lag.time.max.ms`, which a leader checks at half that interval.
    pub(crate) fn new(partition: (&'static str, i32), lag_max: Duration) -> Arc<Self> {
        Arc::new(Self {
            partition,
            silence_max: SILENCE_MAX + lag_max * 3 / 2,
            state: Mutex::default(),
        })
    }

    pub(crate) async fn run(self: Arc<Self>, finder: Finder, is_over: impl Fn() -> bool) {
        let (topic, index) = self.partition;
        let values = ["probe".to_owned()];
        let mut client = None;
        let leader = Role::Leader(topic, index);
        while !is_over() {
            let produced = finder.ask(&mut client, leader, REQUEST_TIMEOUT, async |it| {
                it.produce(topic, index, &values).await
            });
            if let Some(Ok(offset)) = produced.await {
                self.state.lock().has_produced = true;

                let fetched = finder.ask(&mut client, leader, REQUEST_TIMEOUT, async |it| {
                    let error_code = it.fetch(topic, index, offset, -1).await?.error_code;
                    Ok(if error_code == 0 {
                        Ok(())
                    } else {
                        Err(error_code)
                    })
                });

                if fetched.await == Some(Ok(())) {
                    self.state.lock().has_fetched = true;
                }
            }

            sleep(PROBE_INTERVAL).await;
        }
    }

    /// Panics if the findings have been wrong for a while. `health` is `None` if the cluster has not answered, which an
    /// operator sees, too. Unless it `is_reliable`, it may be the view of a broker that is cut off.
    pub(crate) fn compare(&self, health: Option<&ClusterHealth>, is_reliable: bool) {
        let mut state = self.state.lock();
        let has_produced = std::mem::take(&mut state.has_produced);
        let has_fetched = std::mem::take(&mut state.has_fetched);
        let findings = health.map(ClusterHealth::findings);
        let is_refuted = has_produced
            && is_reliable
            && health.is_some_and(|it| denies_producers(it, self.partition));
        state.refutations = if is_refuted { state.refutations + 1 } else { 0 };

        assert!(
            state.refutations < REFUTATIONS_MAX,
            "a producer works, and the findings are {findings:?}"
        );

        let is_alarm = |it: &Finding| it.severity() != Severity::Note && !is_provoked(it);
        let is_explained =
            has_fetched || findings.as_ref().is_none_or(|all| all.iter().any(is_alarm));
        state.unexplained_since =
            (!is_explained).then(|| state.unexplained_since.unwrap_or_else(Instant::now));

        let time = state
            .unexplained_since
            .map(|since| since.elapsed())
            .unwrap_or_default();
        assert!(
            time < self.silence_max,
            "a client has been stuck for {time:?}, and the findings are {findings:?}"
        );
    }
}

/// The codes of the critical findings, and which of these work: a producer with `acks=all`, a new topic with three
/// replicas, a group, and a transactional id.
fn claims_and_attempts(
    cluster: &mut Cluster,
    nodes: u8,
    new_topic: &'static str,
) -> (Vec<FindingCode>, [bool; 4]) {
    let admin = admin_of(cluster, nodes);
    let finder = Finder::new(1, nodes, &cluster.network);
    cluster.run(async move {
        let findings = admin.describe_health().await.unwrap().findings();
        let mut codes: Vec<_> = findings
            .iter()
            .map(Finding::code)
            .filter(|it| it.severity() == Severity::Critical)
            .collect();
        codes.dedup();

        let mut works = [false; 4];
        for _ in 0..20 {
            let Ok(Ok(mut any)) = tokio::time::timeout(REQUEST_TIMEOUT, finder.any()).await else {
                continue;
            };

            let attempts = async {
                works[1] |= any.try_to_create_topic(new_topic, 1, 3, &[]).await?.0 == 0;
                works[2] |= any.find_coordinator("new").await?.is_ok();
                works[3] |= any.find_transaction_coordinator("new").await?.is_ok();
                std::io::Result::Ok(())
            };

            let _ = tokio::time::timeout(REQUEST_TIMEOUT, attempts).await;
            let values = ["value".to_owned()];
            let produce =
                async |it: &mut crate::client::Client| it.produce("orders", 0, &values).await;
            works[0] |= matches!(
                finder
                    .ask(
                        &mut None,
                        Role::Leader("orders", 0),
                        REQUEST_TIMEOUT,
                        produce
                    )
                    .await,
                Some(Ok(_))
            );

            sleep(PROBE_INTERVAL).await;
        }

        (codes, works)
    })
}

fn cluster_with_orders(nodes: u8, min_isr: &'static str) -> Cluster {
    let factors = [
        "default.replication.factor",
        "offsets.topic.replication.factor",
        "transaction.state.log.replication.factor",
    ];
    let mut cluster = Cluster::with_controllers(
        1,
        nodes,
        nodes,
        &factors.map(|name| format!("{name}=3\n")).concat(),
    );

    cluster.start(&Vec::from_iter(1..=nodes));

    let finder = Finder::new(1, nodes, &cluster.network);
    cluster.run(async move {
        let settings = [("min.insync.replicas", min_isr)];
        finder
            .any()
            .await
            .unwrap()
            .create_replicated_topic("orders", 1, nodes.into(), &settings)
            .await
            .unwrap();
    });

    cluster
}

#[test]
fn nothing_is_said_to_fail_with_one_of_three_brokers_down() {
    let mut cluster = cluster_with_orders(3, "2");
    cluster.stop(3);
    assert_eq!(
        claims_and_attempts(&mut cluster, 3, "new"),
        (vec![], [true; 4])
    );
}

#[test]
fn what_needs_a_third_broker_is_said_to_fail_and_does() {
    let mut cluster = cluster_with_orders(2, "2");
    let expected = (
        vec![FindingCode::TooFewBrokers],
        [true, false, false, false],
    );
    assert_eq!(claims_and_attempts(&mut cluster, 2, "new"), expected);
}

#[test]
fn producers_are_said_to_fail_below_the_minimum_isr_and_do() {
    let mut cluster = cluster_with_orders(3, "3");
    cluster.stop(3);
    let (codes, works) = claims_and_attempts(&mut cluster, 3, "new");
    assert_eq!((codes, works[0]), (vec![FindingCode::UnderMinIsr], false));
}

#[test]
fn producers_are_said_to_wait_without_a_majority_and_do() {
    let mut cluster = cluster_with_orders(3, "1");
    cluster.kill(2);
    cluster.kill(3);
    cluster.run_for(Duration::from_secs(10));

    let expected = (
        vec![FindingCode::NoActiveController, FindingCode::AcksAllStalled],
        [false; 4],
    );
    assert_eq!(claims_and_attempts(&mut cluster, 3, "new"), expected);
}
