//! An operator who asks for the findings and for a group's lag during the faults, as the console does. Any answer may
//! be "unknown" then, but none may be false. Afterwards, the cluster must be found healthy.

use std::collections::BTreeMap;
use std::ops::Range;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use dohle_client::admin::{
    BrokerCondition, ClusterHealth, Finding, GroupLag, Lag, LagDetail, Severity,
};
use dohle_client::{Admin, Properties};
use dohle_protocol::ApiKey;
use dohle_protocol::compression::Compression;
use dohle_protocol::messages::describe_lag_request::{LagPartition, LagTopic};
use dohle_protocol::messages::{
    DescribeLagRequest, DescribeLagResponse, MetadataRequest, MetadataResponse,
};
use dohle_protocol::record_batch::BatchBuilder;
use dohle_seams::WallClock;
use tokio::time::{Instant, sleep};

use crate::claims::Probe;
use crate::finding::{Finder, Role};
use crate::queue_resets::is_provoked;
use crate::runs::REPLICAS;
use crate::scenario::Scenario;
use crate::site::is_in_main;
use crate::transactional::{Producer, START_MS, Versions};
use crate::world::{Absences, Cluster, address_of};

/// The group stands at the second of three records in partition 0, and at the final marker in partition 1. The probe
/// writes to partition 2.
const TOPIC: &str = "quiet";
const GROUP: &str = "observed";
const RECORD_INTERVAL: Duration = Duration::from_millis(200);
const QUESTION_INTERVAL: Duration = Duration::from_millis(700);
const PATIENCE: Duration = Duration::from_secs(1);
/// The clocks of the nodes and of the clients advance in turn.
const CLOCK_ERROR_MAX: Duration = Duration::from_millis(20);
/// For how long an active controller may miss that it has lost its majority.
const RESIGNATION_MAX: Duration = Duration::from_secs(5);
/// For how long a healed cluster may have findings, or an unknown lag.
pub(crate) const FALSE_ALARM_MAX: Duration = Duration::from_secs(10);

pub(crate) struct Observer {
    admin: Admin,
    absences: Absences,
    controllers: u8,
    probe: Arc<Probe>,
    /// When the record was appended that the group has to process next.
    appended: Range<Instant>,
}

/// The right time, on the runtime of the clients.
#[derive(Debug)]
struct ClientClock {
    start_ms: i64,
    start: Instant,
}

impl WallClock for ClientClock {
    fn now_ms(&self) -> i64 {
        self.start_ms + i64::try_from(self.start.elapsed().as_millis()).unwrap()
    }
}

/// An operator's client for the nodes from 1 to `nodes`.
pub(crate) fn admin_of(cluster: &Cluster, nodes: u8) -> Admin {
    admin_at(cluster, &Vec::from_iter(1..=nodes))
}

/// An operator's client for the cluster on these machines.
pub(crate) fn admin_at(cluster: &Cluster, machines: &[u8]) -> Admin {
    let mut properties = Properties::default();
    let servers: Vec<_> = machines
        .iter()
        .map(|machine| format!("{}:9092", address_of(*machine)))
        .collect();
    properties.set("bootstrap.servers", &servers.join(","));
    properties.set("request.timeout.ms", "5000");
    properties.set("default.api.timeout.ms", "10000");

    let runtime = cluster.runtime_of_clients();
    let _context = runtime.enter();
    let start_ms = START_MS + i64::try_from(cluster.time().as_millis()).unwrap();
    let clock = Arc::new(ClientClock {
        start_ms,
        start: Instant::now(),
    });

    Admin::new(
        dohle_client::Cluster::on_network(
            &properties,
            "observer",
            cluster.network_of_clients(),
            clock,
        )
        .unwrap(),
    )
}

/// Writes the records. Returns when the second one was appended. `now_ms` is the right time.
async fn write(finder: &Finder, timestamp_type: &str, now_ms: i64) -> Range<Instant> {
    let settings = [("message.timestamp.type", timestamp_type)];
    let called = Instant::now();

    finder
        .any()
        .await
        .unwrap()
        .create_replicated_topic(TOPIC, 3, REPLICAS as i16, &settings)
        .await
        .unwrap();

    let values = ["value".to_owned()];
    let mut times = Vec::new();
    while times.len() < 3 {
        let mut leader = finder.reach(Role::Leader(TOPIC, 0)).await;
        let begun = Instant::now();
        let mut batch = BatchBuilder::new(Compression::None);
        batch.record(
            now_ms + i64::try_from((begun - called).as_millis()).unwrap(),
            None,
            None,
            &[],
        );

        if let Ok(offset) = leader.produce_batch(TOPIC, 0, batch.build()).await.unwrap() {
            assert_eq!(usize::try_from(offset), Ok(times.len()));
            times.push(begun..Instant::now());
            sleep(RECORD_INTERVAL).await;
        }
    }

    let coordinator = Role::TransactionCoordinator(GROUP);
    let leader = Role::Leader(TOPIC, 1);

    let mut producer = loop {
        if let Ok(begun) = Producer::begin(
            &mut finder.reach(coordinator).await,
            GROUP,
            Versions::NEWEST,
        )
        .await
        .unwrap()
        {
            break begun;
        }
    };

    while producer
        .produce(&mut finder.reach(leader).await, TOPIC, 1, &values)
        .await
        .unwrap()
        .is_err()
    {}

    while producer
        .end(&mut finder.reach(coordinator).await, true)
        .await
        .unwrap()
        .is_err()
    {}

    times.swap_remove(1)
}

impl Observer {
    /// Creates the topic and the group, and asks until `is_over`.
    pub(crate) fn start(
        scenario: &Scenario,
        cluster: &mut Cluster,
        is_over: Arc<AtomicBool>,
    ) -> Arc<Self> {
        let admin = admin_of(cluster, scenario.nodes);
        let absences = Arc::clone(&cluster.absences);
        let lag_max_ms = scenario
            .properties
            .get("replica.lag.time.max.ms")
            .map_or(30_000, |it| it.parse().unwrap());
        let probe = Probe::new((TOPIC, 2), Duration::from_millis(lag_max_ms));

        let finder = Finder::new(
            scenario.randomness ^ 0x0b5e,
            scenario.nodes,
            &cluster.network,
        );

        let controllers = scenario.controllers;
        let timestamp_type = if scenario.randomness.is_multiple_of(3) {
            "LogAppendTime"
        } else {
            "CreateTime"
        };

        let now_ms = START_MS + i64::try_from(cluster.time().as_millis()).unwrap();
        let observer = cluster.run(async move {
            let appended = write(&finder, timestamp_type, now_ms).await;
            let offsets = [0, 1].map(|partition| ((TOPIC.to_owned(), partition), 1));
            let commits = BTreeMap::from([(GROUP.to_owned(), offsets.into())]);
            admin
                .alter_consumer_group_offsets(&commits)
                .await
                .remove(GROUP)
                .unwrap()
                .unwrap();

            Arc::new(Self {
                admin,
                absences,
                controllers,
                probe,
                appended,
            })
        });

        let finder = Finder::new(
            scenario.randomness ^ 0x9b0e,
            scenario.nodes,
            &cluster.network,
        );
        let has_ended = Arc::clone(&is_over);
        cluster.spawn(
            Arc::clone(&observer.probe).run(finder, move || has_ended.load(Ordering::Relaxed)),
        );

        let asking = Arc::clone(&observer);
        cluster.spawn(async move {
            while !is_over.load(Ordering::Relaxed) {
                let _ = asking.ask().await;
                sleep(QUESTION_INTERVAL).await;
            }
        });

        observer
    }

    /// Checks that the alarms end, now that the cluster is whole.
    pub(crate) fn check_all_is_well(self: Arc<Self>, cluster: &mut Cluster) {
        cluster.run(async move {
            let healed = Instant::now();
            while let Err(alarm) = self.ask().await {
                assert!(
                    healed.elapsed() < FALSE_ALARM_MAX,
                    "a false alarm lasts: {alarm}"
                );
                sleep(QUESTION_INTERVAL).await;
            }
        });
    }

    /// Panics at a false answer. Fails with what is reported as unhealthy or unknown.
    async fn ask(&self) -> Result<(), String> {
        let asked = Instant::now();
        let liveness = self.admin.describe_liveness(Some(PATIENCE)).await;
        let liveness = liveness
            .inspect_err(|_| self.probe.compare(None, false))
            .map_err(|error| error.message())?;
        let health = self.admin.describe_health_briefly(&liveness).await;
        self.probe.compare(
            health.as_ref().ok(),
            !liveness.is_in_doubt() || self.lacks_majority(asked),
        );

        if let Ok(health) = &health {
            self.check_health(health, asked);
        }

        let asked = Instant::now();
        let lags = self
            .admin
            .in_view_of(&liveness)
            .describe_group_lag(&[GROUP.to_owned()], LagDetail::Partitions)
            .await;
        let group = lags[GROUP].as_ref().map_err(|error| error.message())?;
        self.check_lag(group, asked);

        let mut findings = health.map_err(|error| error.message())?.findings();
        let lag = group.total();
        findings.retain(|finding| finding.severity() != Severity::Note && !is_provoked(finding));

        let is_known = lag.records.is_some() && lag.age.is_some() && lag.findings().is_empty();
        if findings.is_empty() && is_known {
            Ok(())
        } else {
            Err(format!("{findings:?}, {lag:?}"))
        }
    }

    /// The nodes whose processes have been dead or paused for this long.
    fn absent_for(&self, time: Duration) -> Vec<i32> {
        let absences = self.absences.lock().unwrap();
        let absent = absences
            .iter()
            .filter(|(id, absence)| is_in_main(**id) && **absence > time + CLOCK_ERROR_MAX);
        absent.map(|(id, _)| (*id).into()).collect()
    }

    fn check_health(&self, health: &ClusterHealth, asked: Instant) {
        let findings = health.findings();
        let liveness = health.liveness();
        for node in self.absent_for(asked.elapsed()) {
            let names_it = |finding: &Finding| match finding {
                Finding::BrokerDown { broker, .. } => *broker == node,
                Finding::BrokersUnreachable { brokers, .. } => brokers.contains(&node),
                _ => false,
            };
            assert!(
                findings.iter().any(names_it),
                "node {node} is absent, and the findings are {findings:?}"
            );
            assert_ne!(liveness.condition(node), BrokerCondition::Up);

            let mut led = health
                .partitions
                .iter()
                .filter(|it| it.leader.is_some() && it.isr.contains(&node));
            let confirmed = led.find(|partition| liveness.confirms(&partition.isr));
            assert!(
                confirmed.is_none(),
                "node {node} is absent, and said to be in sync in {confirmed:?}"
            );
        }

        if self.lacks_majority(asked) {
            assert!(
                liveness.lacks_controller(),
                "most controllers are absent, and the findings are {findings:?}"
            );
        }
    }

    fn lacks_majority(&self, since: Instant) -> bool {
        let absent = self.absent_for(since.elapsed() + RESIGNATION_MAX);
        2 * absent
            .iter()
            .filter(|node| **node <= self.controllers.into())
            .count()
            >= self.controllers.into()
    }

    fn check_lag(&self, group: &GroupLag, asked: Instant) {
        let partitions = &group
            .topics
            .get(TOPIC)
            .unwrap_or_else(|| panic!("the group is {group:?}"))
            .partitions;
        let Lag { records, age, .. } = partitions[&0].lag;
        let at_marker = partitions[&1].lag;

        assert!(
            records.is_none_or(|records| records == 2),
            "two records are waiting, and the lag is {records:?}"
        );

        let least = asked
            .duration_since(self.appended.end)
            .saturating_sub(CLOCK_ERROR_MAX);
        let most = self.appended.start.elapsed() + CLOCK_ERROR_MAX;

        // An estimate lies between two points in time, of which one is four times as far away as the other.
        let right = if group.is_age_estimated {
            least / 4..(most * 4).max(Duration::from_secs(2))
        } else {
            least..most
        };
        assert!(
            age.is_none_or(|age| right.contains(&age)),
            "the record's age is in {right:?}, and not {age:?}"
        );

        let is_current = at_marker.records.is_none_or(|it| it == 0)
            && at_marker.age.is_none_or(|it| it.is_zero());
        // An estimate only has the offsets, and counts the marker.
        assert!(
            is_current || group.is_age_estimated,
            "only a marker is left, and the lag is {at_marker:?}"
        );

        let total = group.total();
        assert_eq!(
            total.unknown_partition_count,
            total.unanswered_partition_count(),
            "a false cause in {group:?}"
        );
    }
}

#[test]
fn hung_bootstrap_address_does_not_hide_the_others() {
    let mut cluster = Cluster::new(1, 3);
    cluster.start(&[1, 2, 3]);
    cluster.pause(1);

    let admin = admin_of(&cluster, 3);
    let first_answer = cluster.run(async move {
        let asked = Instant::now();
        let mut taken = Duration::MAX;
        admin
            .describe_liveness_reporting(Some(PATIENCE), || taken = asked.elapsed())
            .await
            .unwrap();

        taken
    });

    assert!(first_answer < PATIENCE, "{first_answer:?}");
}

#[test]
fn record_with_an_old_timestamp_has_its_age_on_a_new_topic_and_under_the_next_leader() {
    let mut cluster = Cluster::new(1, 3);
    cluster.start(&[1, 2, 3]);

    let network = Arc::clone(&cluster.network);
    let (leader, topic_id) = cluster.run(async move {
        let finder = Finder::new(1, 3, &network);
        let mut client = finder.any().await.unwrap();
        client
            .create_replicated_topic(TOPIC, 1, 3, &[("retention.ms", "-1")])
            .await
            .unwrap();

        loop {
            let mut batch = BatchBuilder::new(Compression::None);
            batch.record(1_000_000, None, None, &[]);
            client = finder.reach(Role::Leader(TOPIC, 0)).await;

            if client
                .produce_batch(TOPIC, 0, batch.build())
                .await
                .unwrap()
                .is_ok()
            {
                break;
            }
        }

        let request = MetadataRequest {
            topics: None,
            ..Default::default()
        };
        let metadata: MetadataResponse = client.call(ApiKey::Metadata, 12, &request).await.unwrap();

        (
            u8::try_from(metadata.topics[0].partitions[0].leader_id).unwrap(),
            metadata.topics[0].topic_id,
        )
    });

    let appended = cluster.time();
    let check_age = |cluster: &mut Cluster| {
        let finder = Finder::new(1, 3, &cluster.network);
        let response: DescribeLagResponse = cluster.run(async move {
            let partitions = vec![LagPartition {
                partition_index: 0,
                offsets: vec![0],
                epochs: Vec::new(),
            }];
            let request = DescribeLagRequest {
                topics: vec![LagTopic {
                    topic_id,
                    partitions,
                }],
            };

            finder
                .reach(Role::Leader(TOPIC, 0))
                .await
                .call(ApiKey::DescribeLag, 0, &request)
                .await
                .unwrap()
        });

        let age = Duration::from_millis(
            response.topics[0].partitions[0].ages_ms[0]
                .try_into()
                .unwrap(),
        );
        assert!(
            (appended + age).abs_diff(cluster.time()) < Duration::from_secs(1),
            "{age:?}"
        );
    };

    check_age(&mut cluster);
    cluster.run_for(Duration::from_secs(25));
    cluster.stop(leader);
    cluster.run_for(Duration::from_secs(15));
    check_age(&mut cluster);
}
