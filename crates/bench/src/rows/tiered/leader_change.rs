//! Row 35: the election of another leader for a partition with a long manifest.

use std::time::{Duration, Instant, SystemTime, UNIX_EPOCH};

use anyhow::{Context as _, Result, ensure};
use dohle_protocol::ApiKey;
use dohle_protocol::messages::alter_partition_reassignments_request::{
    ReassignablePartition, ReassignableTopic,
};
use dohle_protocol::messages::elect_leaders_request::TopicPartitions;
use dohle_protocol::messages::{
    AlterPartitionReassignmentsRequest, AlterPartitionReassignmentsResponse, ElectLeadersRequest,
    ElectLeadersResponse,
};

use super::{ENABLE, LIMIT, TOPIC, await_manifest, await_remote, start_store, tiered_spec};
use crate::admin::{Admin, ConfigOwner, succeeded};
use crate::frames::batches::Shape;
use crate::frames::{requests, versions};
use crate::interrupt::{pause, wait_for};
use crate::rows::Case;
use crate::rows::context::Context;
use crate::rows::metrics::lower;
use crate::rows::spec::{Goal, Sample, Spec, Wanted};
use crate::server::cluster::Cluster;
use crate::statistics::Summary;
use crate::store::{Chunks, Store};

const SEGMENTS: i64 = 100_000;
const ORDINARY: &str = "ordinary";
const ELECTIONS: u64 = 9;
const ACKS_ALL: i16 = -1;
const ASK_EVERY: Duration = Duration::from_micros(200);
/// Lets the brokers finish with the previous change.
const SETTLING: Duration = Duration::from_millis(50);
const RATIO: &str = "change_ratio";
const CHANGE: &str = "change_ms";
const ORDINARY_CHANGE: &str = "ordinary_change_ms";
const MANIFEST: &str = "manifest_ms";

pub(super) struct LeaderChange;

impl Case for LeaderChange {
    fn spec(&self) -> Spec {
        let about = "the time from the request for an election until the new leader has acknowledged a record with \
                     acks=all, for a partition whose manifest lists 100 000 segments and for an ordinary one; three \
                     nodes, the median of 9 elections each";

        let metrics = vec![
            lower(RATIO, "time relative to an ordinary partition", ""),
            lower(CHANGE, "tiered partition", "ms"),
            lower(ORDINARY_CHANGE, "ordinary partition", "ms"),
            lower(
                MANIFEST,
                "until the manifest is replaced, in the background",
                "ms",
            ),
        ];

        // The two should be equal, within the spread that a stable figure may have.
        let goals = vec![Goal {
            metric: RATIO.into(),
            wanted: Wanted::AtMost(1.2),
        }];

        Spec {
            goals,
            seconds: 4.0,
            ..tiered_spec(35, "tiered-leader-change", about, metrics)
        }
    }

    fn measure(&self, context: &Context<'_>) -> Result<Sample> {
        let store = start_store(Chunks::Kept)?;
        let folder = context.new_own_folder()?;
        let cluster = Cluster::start(
            context.launcher,
            &folder,
            context.cluster_address,
            false,
            &store.settings(),
        )?;

        let sample = compare(
            &cluster,
            &store,
            usize::try_from(context.count(ELECTIONS, 3))?,
        );
        sample.map_err(|error| anyhow::anyhow!("{error:#}\n{}", cluster.last_words()))
    }
}

fn compare(cluster: &Cluster, store: &Store, elections: usize) -> Result<Sample> {
    create_topics(cluster)?;

    let manifest = long_manifest()?;
    store.insert(&await_manifest(store)?.0, &manifest)?;

    let mut times = Vec::new();

    // An election takes longer if the followers already fetch from the new leader. So each partition goes around the
    // nodes while the other one stays on the first. The first lap opens the connections.
    let laps = || Cluster::SPREAD.into_iter().cycle().skip(1);
    let lap = Cluster::SPREAD.len();
    let ordinary = laps()
        .take(lap + elections.next_multiple_of(lap))
        .map(|it| Ok(elect(cluster, ORDINARY, it)?.elapsed()));
    let ordinary = ordinary.collect::<Result<Vec<_>>>()?;
    for (replicas, ordinary) in laps().zip(ordinary).skip(lap) {
        let former = await_manifest(store)?.1.version;
        let began = elect(cluster, TOPIC, replicas)?;
        let tiered = began.elapsed();
        let written = wait_for("the new leader's manifest", LIMIT, super::ASK_EVERY, || {
            Ok(Some(await_manifest(store)?.1).filter(|it| it.version != former))
        })?;
        times.push([ordinary, tiered, began.elapsed()]);

        // Segments that a leader drops make it shorter, and those that it sets aside make it longer.
        ensure!(
            written.size_bytes.abs_diff(manifest.len()) < 10,
            "the new leader has changed the list of segments"
        );
    }

    let median = |index: usize| {
        Summary::of(times.iter().map(|it| it[index].as_secs_f64() * 1e3))
            .map(|it| it.median)
            .context("no election")
    };
    let ordinary = median(0)?;
    let tiered = median(1)?;

    Ok(Sample::default()
        .with(RATIO, tiered / ordinary)
        .with(CHANGE, tiered)
        .with(ORDINARY_CHANGE, ordinary)
        .with(MANIFEST, median(2)?))
}

/// Gives both topics a record for each segment. Those of the tiered one go to the bucket, and later ones stay local.
fn create_topics(cluster: &Cluster) -> Result<()> {
    let mut leader = cluster.controller().admin()?;
    let batch = Shape::plain(10_000, 10).build();
    for topic in [ORDINARY, TOPIC] {
        cluster.create_topic(topic, &Cluster::SPREAD[..1])?;
        for _ in (0..SEGMENTS).step_by(batch.records) {
            leader.produce(&requests::produce(topic, [0], &batch.bytes, ACKS_ALL))?;
        }
    }

    leader.alter_config(ConfigOwner::Topic(TOPIC), ENABLE, "true")?;
    leader.alter_config(ConfigOwner::Topic(TOPIC), "local.retention.ms", "1")?;
    await_remote(&mut leader, SEGMENTS)?;
    leader.alter_config(ConfigOwner::Topic(TOPIC), "local.retention.ms", "-2")
}

/// Elects the first of the replicas, and produces a record to it. Returns when the election was asked for.
fn elect(cluster: &Cluster, topic: &str, replicas: [u16; 3]) -> Result<Instant> {
    let mut admin = cluster.controller().admin()?;
    let mut successor = Admin::connect(cluster.address(replicas[0]))?;
    let partitions = vec![ReassignablePartition {
        partition_index: 0,
        replicas: Some(replicas.map(i32::from).into()),
    }];
    let topics = vec![ReassignableTopic {
        name: topic.to_owned(),
        partitions,
    }];
    let request = AlterPartitionReassignmentsRequest {
        topics,
        ..Default::default()
    };

    let response: AlterPartitionReassignmentsResponse = admin.call(
        ApiKey::AlterPartitionReassignments,
        versions::ALTER_PARTITION_REASSIGNMENTS,
        &request,
    )?;
    let result = response
        .responses
        .first()
        .and_then(|topic| topic.partitions.first());
    succeeded(
        "reorder the replicas",
        result.map_or(response.error_code, |result| result.error_code),
    )?;

    pause(SETTLING)?;
    ensure!(
        successor.end_offset(topic, 0)?.is_none(),
        "node {} leads {topic} before its election",
        replicas[0]
    );

    let record = requests::produce(topic, [0], &Shape::plain(1, 10).build().bytes, ACKS_ALL);
    let topic_partitions = Some(vec![TopicPartitions {
        topic: topic.to_owned(),
        partitions: vec![0],
    }]);
    let request = ElectLeadersRequest {
        topic_partitions,
        ..Default::default()
    };

    let began = Instant::now();
    let response: ElectLeadersResponse =
        admin.call(ApiKey::ElectLeaders, versions::ELECT_LEADERS, &request)?;
    let result = response
        .replica_election_results
        .first()
        .and_then(|topic| topic.partition_result.first());
    succeeded(
        "elect a leader",
        result.map_or(response.error_code, |result| result.error_code),
    )?;

    wait_for("the new leader", LIMIT, ASK_EVERY, || {
        successor.end_offset(topic, 0)
    })?;
    successor.produce(&record)?;

    Ok(began)
}

/// A manifest of leader epoch 0 with a segment for each record, in the format of
/// `crates/tiering/src/manifest/codec.rs`. Uploading these segments would take hours, and no election reads them.
fn long_manifest() -> Result<Vec<u8>> {
    const APART_MS: i64 = 1000;

    let first_ms = i64::try_from(SystemTime::now().duration_since(UNIX_EPOCH)?.as_millis())?
        - SEGMENTS * APART_MS;
    let writer = [0, 0, 0];
    let offsets = [0, SEGMENTS];
    let cleared = [0];
    let epochs = [1, 0, 0];
    let set_aside = [0];

    let segment = |index| {
        let later_ms = if index == 0 { first_ms } else { APART_MS };
        let attempt = 1 << 31;
        let size_bytes = 1 << 30;
        [0, 0, 1, 0, later_ms, 0, attempt, size_bytes]
    };

    let segments: Vec<i64> = (0..SEGMENTS).flat_map(segment).collect();
    let mut bytes = b"DPM0".to_vec();
    for number in [
        &writer[..],
        &offsets,
        &cleared,
        &epochs,
        &[SEGMENTS],
        &segments,
        &set_aside,
    ]
    .concat()
    {
        // A signed varint that is not negative.
        let mut rest = 2 * number;
        while rest >= 0x80 {
            bytes.push(rest as u8 | 0x80);
            rest >>= 7;
        }

        bytes.push(rest as u8);
    }

    bytes.extend(crc32c::crc32c(&bytes).to_be_bytes());
    Ok(bytes)
}
