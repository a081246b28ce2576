//! A cluster loses disks, its nodes start in any order, and an operator brings it back.
//!
//! `SEEDS=200 cargo test --test cluster disasters` runs more seeds, beginning with `FROM`.

use std::collections::{BTreeMap, BTreeSet};
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use dohle_model::Uuid;
use dohle_protocol::Request;
use dohle_protocol::messages::elect_leaders_request::TopicPartitions;
use dohle_protocol::messages::restore_topic_request::RestoredPartition;
use dohle_protocol::messages::{
    DescribeQuorumOutageRequest, DescribeQuorumOutageResponse, DescribeStrayPartitionsRequest,
    DescribeStrayPartitionsResponse, ElectLeadersRequest, ElectLeadersResponse, MetadataResponse,
    RestoreTopicRequest, RestoreTopicResponse,
};
use dohle_protocol::record_batch::{self, BatchHeader};
use dohle_seams::simulated::{SeededRandomness, SimulatedDisk};
use dohle_seams::{Disk, RandomnessExt};
use tokio::time::{sleep, timeout};

use crate::controllers::members;
use crate::logs;
use crate::recovery::{inspect, join, paths, rebuild, rebuild_quorum, write_back};
use crate::slow_disks::Pace;
use crate::world::{Cluster, connect};

const SEEDS_IN_CI: u64 = 12;
const CONTROLLERS: [u8; 3] = [1, 2, 3];
const PARTITIONS: i32 = 4;

fn ask<Q: Request>(cluster: &mut Cluster, node: u8, request: Q) -> Q::Response {
    let network = Arc::clone(&cluster.network);
    cluster.run(async move {
        connect(&network, node)
            .await
            .unwrap()
            .call(Q::KEY, Q::MAX_VERSION, &request)
            .await
            .unwrap()
    })
}

/// `None` if the node does not answer.
fn metadata(cluster: &mut Cluster, node: u8) -> Option<MetadataResponse> {
    let network = Arc::clone(&cluster.network);
    let asking = async move { connect(&network, node).await.ok()?.metadata().await.ok() };
    cluster.run(async move { timeout(Duration::from_secs(1), asking).await.ok().flatten() })
}

/// The leader of each partition, by topic.
fn leaders(cluster: &mut Cluster, node: u8) -> BTreeMap<(String, i32), i32> {
    let topics = metadata(cluster, node)
        .unwrap_or_default()
        .topics
        .into_iter();
    let partitions = topics.flat_map(|topic| {
        let name = topic.name.unwrap();
        topic
            .partitions
            .into_iter()
            .map(move |it| ((name.clone(), it.partition_index), it.leader_id))
    });

    partitions.collect()
}

fn eventually(cluster: &mut Cluster, what: &str, mut holds: impl FnMut(&mut Cluster) -> bool) {
    let end = cluster.time() + Duration::from_secs(40);
    while !holds(cluster) {
        assert!(cluster.time() < end, "timed out before {what}");
        cluster.run_for(Duration::from_millis(100));
    }
}

fn wait_until_readable(cluster: &mut Cluster, node: u8, mut missing: Vec<&String>) {
    let end = cluster.time() + Duration::from_secs(10);
    while !missing.is_empty() {
        assert!(
            cluster.time() < end,
            "these records are not readable: {missing:?}"
        );

        cluster.run_for(Duration::from_millis(500));

        let readable = readable(cluster, node);
        missing.retain(|value| !readable.contains(*value));
    }
}

fn create(cluster: &mut Cluster, node: u8, topic: &'static str, replicas: i16) {
    let network = Arc::clone(&cluster.network);
    cluster.run(async move {
        connect(&network, node)
            .await
            .unwrap()
            .create_replicated_topic(topic, PARTITIONS, replicas, &[])
            .await
            .unwrap();
    });
}

/// Writes one record to each partition of a topic, and returns their values.
fn produce(cluster: &mut Cluster, node: u8, topic: &'static str, label: &str) -> Vec<String> {
    let values: Vec<_> = (0..PARTITIONS)
        .map(|partition| format!("{topic} {partition} {label}"))
        .collect();
    for (partition, value) in (0..).zip(&values) {
        eventually(cluster, "a record is acknowledged", |cluster| {
            let leader = leaders(cluster, node)
                .get(&(topic.to_owned(), partition))
                .and_then(|it| u8::try_from(*it).ok());
            let network = Arc::clone(&cluster.network);
            let values = [value.clone()];
            let sending = async move {
                connect(&network, leader?)
                    .await
                    .ok()?
                    .produce(topic, partition, &values)
                    .await
                    .ok()?
                    .ok()
            };

            cluster.run(async move {
                timeout(Duration::from_secs(3), sending)
                    .await
                    .ok()
                    .flatten()
                    .is_some()
            })
        });
    }

    values
}

/// The values that consumers get from all partitions with a leader.
fn readable(cluster: &mut Cluster, node: u8) -> BTreeSet<String> {
    let network = Arc::clone(&cluster.network);
    let leaders = leaders(cluster, node);
    cluster.run(async move {
        let mut values = BTreeSet::new();
        for ((topic, partition), leader) in leaders {
            let Ok(leader) = u8::try_from(leader) else {
                continue;
            };

            let records = connect(&network, leader)
                .await
                .unwrap()
                .read_all(&topic, partition)
                .await;
            values.extend(records.into_iter().flatten().map(|(_, value)| value));
        }

        values
    })
}

/// The values of the whole batches in the segments of a disk whose folders pass the filter.
fn stored(disk: &SimulatedDisk, is_wanted: impl Fn(&str) -> bool) -> BTreeSet<String> {
    let is_segment = |path: &Path| {
        path.extension().is_some_and(|it| it == "log")
            && is_wanted(path.parent().unwrap().to_str().unwrap())
    };
    let mut values = BTreeSet::new();
    for path in paths(disk).into_iter().filter(|path| is_segment(path)) {
        let mut rest = Bytes::from(disk.read_to_end(&path).unwrap());
        while let Some(size) = BatchHeader::decode(&rest)
            .ok()
            .map(|it| it.size_bytes())
            .filter(|it| *it <= rest.len())
        {
            let batch = rest.split_to(size);
            if !record_batch::crc_is_right(&batch) {
                break;
            }

            let records = record_batch::records(&batch)
                .unwrap()
                .into_iter()
                .filter_map(|record| record.value);
            values.extend(records.map(|value| String::from_utf8_lossy(&value).into_owned()));
        }
    }

    values
}

fn set_aside(cluster: &Cluster) -> BTreeSet<String> {
    cluster
        .disks()
        .flat_map(|(_, disk)| stored(disk, |folder| folder.ends_with("-stray")))
        .collect()
}

fn cut_power(cluster: &mut Cluster, nodes: &[u8]) {
    for id in nodes {
        if cluster.is_alive(*id) {
            cluster.kill(*id);
            cluster.disk(*id).power_loss();
        }
    }
}

fn shuffled(nodes: &[u8], randomness: &SeededRandomness) -> Vec<u8> {
    let mut nodes = nodes.to_vec();
    nodes.sort_by_cached_key(|_| randomness.below(1000));
    nodes
}

fn begin_in_any_order(cluster: &mut Cluster, nodes: &[u8], randomness: &SeededRandomness) {
    for id in shuffled(nodes, randomness) {
        cluster.begin(id);
        cluster.run_for(Duration::from_millis(
            randomness.below(2) * randomness.below(3000),
        ));
    }
}

/// Makes topics of all stray partitions, as `dohle recover topics` does.
fn restore_topics(cluster: &mut Cluster, nodes: &[u8]) {
    let mut topics = BTreeMap::<(String, Uuid), Vec<RestoredPartition>>::new();
    for node in nodes {
        let DescribeStrayPartitionsResponse { partitions, .. } =
            ask(cluster, *node, DescribeStrayPartitionsRequest::default());
        for stray in partitions {
            let empty = || {
                (0..PARTITIONS)
                    .map(|_| RestoredPartition::default())
                    .collect()
            };
            let partitions = topics
                .entry((stray.topic_name, stray.topic_id))
                .or_insert_with(empty);
            partitions[usize::try_from(stray.partition_index).unwrap()]
                .broker_ids
                .push((*node).into());
        }
    }

    for ((name, stray_topic_id), partitions) in topics {
        let request = RestoreTopicRequest {
            name,
            stray_topic_id,
            partitions,
            configs: Vec::new(),
        };

        assert_eq!(
            ask(cluster, nodes[0], request),
            RestoreTopicResponse::default()
        );
    }
}

fn producer_id(cluster: &mut Cluster, node: u8) -> i64 {
    let network = Arc::clone(&cluster.network);
    cluster.run(async move {
        loop {
            if let Ok(id) = connect(&network, node)
                .await
                .unwrap()
                .init_producer_id()
                .await
                .unwrap()
            {
                return id;
            }

            sleep(Duration::from_millis(50)).await;
        }
    })
}

/// One disaster. Two of three seeds have a static quorum and two further brokers, the others empty founders.
fn disaster(seed: u64) {
    let randomness = &SeededRandomness::new(seed);
    let is_static = seed % 3 != 2;
    let (mut cluster, nodes): (_, &[u8]) = match is_static {
        true => (Cluster::with_controllers(seed, 5, 3, ""), &[1, 2, 3, 4, 5]),
        false => (Cluster::with_empty_founders(seed), &CONTROLLERS),
    };
    let cluster = &mut cluster;
    cluster.start(nodes);
    create(cluster, 1, "orders", 3);

    let mut acknowledged = produce(cluster, 1, "orders", "first");
    cluster.run_for(Duration::from_secs(3));

    // The survivor may be far behind.
    let order = shuffled(&CONTROLLERS, randomness);
    let survivor = order[0];
    let witness = order[1];

    if randomness.below(2) == 0 {
        cluster.kill(survivor);
        eventually(cluster, "a broker is fenced", |it| {
            metadata(it, witness).is_some_and(|it| it.brokers.len() < nodes.len())
        });
    }

    create(cluster, witness, "late", if is_static { 3 } else { 2 });
    acknowledged.extend(produce(cluster, witness, "late", "second"));
    acknowledged.extend(produce(cluster, witness, "orders", "second"));

    let former_producer_id = producer_id(cluster, witness);
    cluster.run_for(Duration::from_millis(randomness.below(1500)));

    // Logs are not synced, so after a power failure even a surviving replica may lack records.
    let has_power = randomness.below(2) == 0;
    for id in nodes {
        if cluster.is_alive(*id) {
            cluster.kill(*id);
        }

        if has_power {
            write_back(cluster.disk(*id))
        } else {
            cluster.disk(*id).power_loss()
        }
    }

    let mut lost = order[1..].to_vec();
    lost.extend(
        [survivor, 5]
            .into_iter()
            .filter(|_| is_static && randomness.below(3) == 0),
    );

    let former_disks: Vec<_> = lost
        .iter()
        .map(|id| (*id, Arc::clone(cluster.disk(*id))))
        .collect();
    lost.iter().for_each(|id| cluster.replace_disk(*id));

    let surviving: BTreeSet<_> = cluster
        .disks()
        .flat_map(|(_, disk)| stored(disk, |_| true))
        .collect();
    acknowledged.retain(|value| surviving.contains(value));

    // The operator tries the obvious first. Empty controllers may found the cluster again before they hear of it.
    nodes.iter().for_each(|id| cluster.may_fail(*id, true));
    begin_in_any_order(cluster, nodes, randomness);
    cluster.run_for(Duration::from_secs(5));
    nodes.iter().for_each(|id| cluster.kill(*id));
    nodes.iter().for_each(|id| cluster.may_fail(*id, false));

    let target = rebuild_quorum(cluster, nodes, &CONTROLLERS, &lost, randomness);
    begin_in_any_order(cluster, nodes, randomness);
    cluster.wait_until("all nodes run", |cluster| {
        nodes.iter().all(|id| cluster.is_running(*id))
    });

    let stray = set_aside(cluster);
    wait_until_readable(
        cluster,
        target,
        acknowledged
            .iter()
            .filter(|value| !stray.contains(*value))
            .collect(),
    );

    // A partition that has lost all its replicas returns only at the operator's request, because it is empty.
    cluster.run_for(Duration::from_secs(2));

    for partition in metadata(cluster, target)
        .unwrap()
        .topics
        .into_iter()
        .flat_map(|topic| topic.partitions)
    {
        let is_lost = partition
            .replica_nodes
            .iter()
            .all(|id| lost.iter().any(|lost| i32::from(*lost) == *id));
        assert_eq!(partition.leader_id < 0, is_lost, "{partition:?}");
    }

    ask(
        cluster,
        target,
        ElectLeadersRequest {
            election_type: 1,
            topic_partitions: None,
            timeout_ms: 30_000,
        },
    );

    restore_topics(cluster, nodes);

    eventually(
        cluster,
        "all partitions have leaders, and the quorum has three voters",
        |cluster| {
            let network = Arc::clone(&cluster.network);
            let voters = cluster.run(async move { members(&network, target).await.0 });
            voters.len() == 3 && leaders(cluster, target).values().all(|leader| *leader >= 0)
        },
    );

    wait_until_readable(cluster, target, acknowledged.iter().collect());
    assert!(producer_id(cluster, target) > former_producer_id);

    produce(cluster, target, "orders", "third");

    if is_static {
        let returning = former_disks
            .into_iter()
            .filter(|(id, _)| CONTROLLERS.contains(id) && *id != target);
        lost_voters_return(cluster, returning.collect(), randomness);
    }
}

/// If they are two, they elect a leader, and are all that the brokers 4 and 5 can reach at their addresses.
fn lost_voters_return(
    cluster: &mut Cluster,
    disks: Vec<(u8, Arc<SimulatedDisk>)>,
    randomness: &SeededRandomness,
) {
    let returning: Vec<u8> = disks.iter().map(|(id, _)| *id).collect();
    (1..=5).for_each(|id| cluster.may_fail(id, true));
    cut_power(cluster, &[&returning[..], &[4]].concat());
    disks
        .into_iter()
        .for_each(|(id, disk)| drop(cluster.swap_disk(id, disk)));
    begin_in_any_order(cluster, &[&returning[..], &[4]].concat(), randomness);

    let [former, _] = returning[..] else { return };
    cluster.wait_until("the former quorum serves", |cluster| {
        cluster.is_running(former)
    });
    cluster.run_for(Duration::from_secs(12));
    create(cluster, former, "zombie", 2);
    cluster.run_for(Duration::from_secs(1));

    let brokers: BTreeSet<_> = metadata(cluster, former)
        .unwrap()
        .brokers
        .iter()
        .map(|it| it.node_id)
        .collect();

    assert_eq!(brokers, returning.iter().map(|id| i32::from(*id)).collect());

    for id in (1..=5).filter(|id| !returning.contains(id)) {
        assert!(
            !leaders(cluster, id).contains_key(&("zombie".to_owned(), 0)),
            "broker {id} obeys the former quorum"
        );
        assert_eq!(
            cluster.failure(id),
            None,
            "the former quorum has stopped node {id}"
        );
    }
}

#[test]
fn surviving_records_outlast_disasters() {
    let number = |name: &str| {
        std::env::var(name)
            .ok()
            .map(|text| text.parse::<u64>().unwrap())
    };
    let first = number("FROM").unwrap_or(0);
    let mut failed = Vec::new();
    for seed in first..first + number("SEEDS").unwrap_or(SEEDS_IN_CI) {
        failed.extend(
            std::panic::catch_unwind(|| disaster(seed))
                .is_err()
                .then_some(seed),
        );
    }

    assert!(failed.is_empty(), "these seeds have failed: {failed:?}");
}

#[test]
fn new_disks_elect_nobody_beside_a_survivor_and_the_cluster_says_why() {
    let mut cluster = Cluster::with_controllers(1, 3, 3, "");
    cluster.start(&CONTROLLERS);

    // The survivor is a follower.
    cluster.stop(3);
    cluster.start(&[3]);

    let outage = |cluster: &mut Cluster| -> DescribeQuorumOutageResponse {
        ask(cluster, 3, DescribeQuorumOutageRequest::default())
    };
    assert_eq!(outage(&mut cluster).cause, None);

    let log = logs::capture(|| {
        cut_power(&mut cluster, &[1, 2]);
        cluster.run_for(Duration::from_secs(9));
    });
    assert!(
        log.contains("it has 1 of 3 voters, and needs 2. Controller 1 is missing")
            && log.contains("Wait if"),
        "{log}"
    );

    for id in [1, 2] {
        cluster.replace_disk(id);
        cluster.begin(id);
    }

    cluster.run_for(Duration::from_secs(9));
    assert!(!cluster.is_running(1) && !cluster.is_running(2));

    let DescribeQuorumOutageResponse { cause, advice, .. } = outage(&mut cluster);
    assert!(
        cause.unwrap().contains("Controller 2 has no metadata")
            && advice.contains("Waiting does not help")
    );
}

#[test]
fn leader_that_has_lost_its_majority_does_not_regain_it_with_new_disks() {
    // One of them leads.
    for survivor in CONTROLLERS {
        let mut cluster = Cluster::with_controllers(1, 3, 3, "");
        cluster.start(&CONTROLLERS);

        let others: Vec<u8> = CONTROLLERS
            .into_iter()
            .filter(|id| *id != survivor)
            .collect();
        cut_power(&mut cluster, &others);

        // For all that it knows, they elect another one meanwhile.
        cluster.run_for(Duration::from_secs(9));

        for id in &others {
            cluster.replace_disk(*id);
            cluster.begin(*id);
        }

        cluster.run_for(Duration::from_secs(15));

        let outage = ask(
            &mut cluster,
            survivor,
            DescribeQuorumOutageRequest::default(),
        );
        assert!(
            outage.advice.contains("Waiting does not help"),
            "beside {survivor}: {outage:?}"
        );
    }
}

#[test]
fn survivor_stops_and_keeps_its_data_if_the_cluster_was_founded_again() {
    let mut cluster = Cluster::with_controllers(2, 4, 3, "");
    cluster.start(&[1, 2, 3, 4]);
    create(&mut cluster, 1, "orders", 3);
    produce(&mut cluster, 1, "orders", "kept");
    cluster.run_for(Duration::from_secs(3));
    (1..=4).for_each(|id| cluster.kill(id));

    let kept = |cluster: &Cluster| {
        [3, 4].map(|id| {
            (
                inspect(cluster.disk(id)).unwrap().image,
                stored(cluster.disk(id), |it| !it.ends_with("-stray")),
            )
        })
    };

    let before = kept(&cluster);
    [1, 2].into_iter().for_each(|id| cluster.replace_disk(id));
    cluster.start(&[1, 2]);

    for id in [3, 4] {
        cluster.may_fail(id, true);
        cluster.begin(id);
        cluster.wait_until("the survivor stops", |cluster| {
            cluster.failure(id).is_some()
        });

        assert!(
            cluster
                .failure(id)
                .unwrap()
                .contains("may have the last copy of the metadata")
        );

        cluster.kill(id);
    }

    assert!(kept(&cluster) == before);

    create(&mut cluster, 1, "other", 2);
}

#[test]
fn second_rebuild_is_reported_and_the_copy_of_a_broker_is_kept() {
    let mut cluster = Cluster::with_controllers(4, 4, 3, "");
    cluster.start(&[1, 2, 3, 4]);
    cluster.run_for(Duration::from_secs(3));
    (1..=4).for_each(|id| cluster.kill(id));

    let copy = cluster
        .disk(4)
        .read_to_end(Path::new("/data/metadata-copy"))
        .unwrap();

    for id in [1, 2] {
        rebuild(
            cluster.disk(id),
            &cluster.config(id),
            cluster.disk(id),
            Uuid([id; 16]),
        )
        .unwrap();
    }

    let log = logs::capture(|| {
        cluster.start(&[1, 2, 4]);
        cluster.run_for(Duration::from_secs(3));
    });
    assert!(log.contains("This cluster has a second quorum"), "{log}");
    assert!(
        ask(&mut cluster, 4, DescribeQuorumOutageRequest::default())
            .cause
            .unwrap()
            .contains("a second quorum")
    );
    assert_eq!(
        cluster
            .disk(4)
            .read_to_end(Path::new("/data/metadata-copy.before-recovery-1"))
            .unwrap(),
        copy
    );
}

#[test]
fn loser_of_two_rebuilds_sets_its_records_aside_whichever_has_the_later_epoch() {
    for (kept, loser) in [(1, 2), (2, 1)] {
        let mut cluster = Cluster::with_controllers(5, 3, 3, "min.insync.replicas=1\n");
        cluster.start(&CONTROLLERS);
        create(&mut cluster, 1, "orders", 3);
        produce(&mut cluster, 1, "orders", "shared");
        CONTROLLERS.into_iter().for_each(|id| cluster.kill(id));

        let mut written = BTreeMap::new();
        for id in [kept, loser] {
            rebuild(
                cluster.disk(id),
                &cluster.config(id),
                cluster.disk(id),
                Uuid([id; 16]),
            )
            .unwrap();

            cluster.start(&[id]);

            eventually(&mut cluster, "the node leads all partitions", |cluster| {
                ask(
                    cluster,
                    id,
                    ElectLeadersRequest {
                        election_type: 1,
                        topic_partitions: None,
                        timeout_ms: 30_000,
                    },
                );

                leaders(cluster, id)
                    .values()
                    .all(|leader| *leader == i32::from(id))
            });

            written.insert(
                id,
                BTreeSet::from_iter(produce(&mut cluster, id, "orders", &format!("at {id}"))),
            );
        }

        cluster.kill(loser);
        join(cluster.disk(loser), &cluster.config(loser)).unwrap();
        cluster.start(&[loser]);
        eventually(&mut cluster, "the replicas are equal", |cluster| {
            stored(cluster.disk(loser), |folder| !folder.ends_with("-stray"))
                .is_superset(&written[&kept])
        });
        assert_eq!(set_aside(&cluster), written[&loser]);
    }
}

#[test]
fn unclean_election_takes_the_longest_log_and_truncated_records_are_kept() {
    let mut cluster = Cluster::with_settings(3, 4, "min.insync.replicas=1\n");
    cluster.start(&[1, 2, 3, 4]);
    create(&mut cluster, 1, "orders", 3);

    // The partition of the brokers that are no controllers.
    let topic = metadata(&mut cluster, 1).unwrap().topics.remove(0);
    let partition = topic
        .partitions
        .into_iter()
        .find(|it| !it.replica_nodes.contains(&1))
        .unwrap();
    let replicas: Vec<u8> = partition
        .replica_nodes
        .iter()
        .map(|id| u8::try_from(*id).unwrap())
        .collect();
    let value = |label: &str| format!("orders {} {label}", partition.partition_index);

    // The first replica of the assignment, which Kafka would take, has the least.
    for (replica, label) in replicas.iter().zip(["first", "second", "third"]) {
        produce(&mut cluster, 1, "orders", label);
        cluster.stop(*replica);
    }

    cluster.start(&[replicas[0]]);

    // The better one is still loading its logs.
    cluster.set_pace(
        replicas[1],
        Pace {
            operation: Duration::from_millis(50),
            ..Pace::default()
        },
    );

    cluster.begin(replicas[1]);

    // It deletes the mark of its clean shutdown after it has registered.
    let mark = Path::new("/data/.kafka_cleanshutdown");
    cluster.wait_until("it registers", |cluster| {
        cluster.disk(replicas[1]).facts(mark).unwrap().is_none()
    });
    assert!(!cluster.is_running(replicas[1]));

    let topic_partitions = Some(vec![TopicPartitions {
        topic: "orders".to_owned(),
        partitions: vec![partition.partition_index],
    }]);
    let elected: ElectLeadersResponse = ask(
        &mut cluster,
        1,
        ElectLeadersRequest {
            election_type: 1,
            topic_partitions,
            timeout_ms: 30_000,
        },
    );

    assert_eq!(
        elected.replica_election_results[0].partition_result[0].error_code,
        0
    );
    assert_eq!(
        leaders(&mut cluster, 1)[&("orders".to_owned(), partition.partition_index)],
        i32::from(replicas[1])
    );

    produce(&mut cluster, 1, "orders", "fourth");
    cluster.start(&[replicas[2]]);
    cluster.wait_until("records are set aside", |cluster| {
        !set_aside(cluster).is_empty()
    });
    assert_eq!(set_aside(&cluster), [value("third")].into());

    let readable = readable(&mut cluster, 1);
    assert!(
        ["first", "second", "fourth"]
            .iter()
            .all(|label| readable.contains(&value(label))),
        "{readable:?}"
    );
}
