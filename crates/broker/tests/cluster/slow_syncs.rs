//! What waits for a slow disk, and what ends that wait.

use std::time::Duration;

use bytes::Bytes;
use dohle_protocol::ApiKey;
use dohle_protocol::compression::Compression;
use dohle_protocol::messages::fetch_request::{FetchPartition, FetchTopic};
use dohle_protocol::messages::incremental_alter_configs_request::{
    AlterConfigsResource, AlterableConfig,
};
use dohle_protocol::messages::list_offsets_request::{ListOffsetsPartition, ListOffsetsTopic};
use dohle_protocol::messages::produce_request::{PartitionProduceData, TopicProduceData};
use dohle_protocol::messages::{
    FetchRequest, FetchResponse, IncrementalAlterConfigsRequest, ListOffsetsRequest,
    ListOffsetsResponse, ProduceRequest, ProduceResponse,
};
use dohle_protocol::record_batch::BatchBuilder;
use tokio::time::Instant;

use crate::billing::{JOBS, wait_for_new_job};
use crate::client::Client;
use crate::finding::Role;
use crate::observer::admin_of;
use crate::site::{Answer, Layout, Partition, Site, THREE, simulate_one, until, wait_for};
use crate::slow_disks::Pace;

const OFFSETS: Partition = ("__consumer_offsets", 0);
const SHARE_STATE: Partition = ("__share_group_state", 0);
/// Neither the ISR nor a log directory gives up on a slow disk within a story. The controller has a quick one.
const PATIENT: Layout = Layout {
    properties: "replica.lag.time.max.ms=50000\nlog.dir.stall.timeout.ms=600000\n",
    ..THREE
};

/// Starts the queue `earlier`, and lets the second node coordinate all groups.
async fn prepare(site: &Site<'_>) {
    site.create_topic(JOBS, 1, &[]).await;
    wait_for_new_job(site, "earlier").await;

    for partition in [OFFSETS, SHARE_STATE] {
        site.place(partition, &[2, 3, 1]).await;
        site.wait_until_in_sync(partition).await;
    }

    site.place((JOBS, 0), &[1]).await;
    wait_for_new_job(site, "earlier").await;
}

async fn turn_syncs_off(site: &Site<'_>) {
    let off = AlterableConfig {
        name: "log.fsync.enable".to_owned(),
        config_operation: 0,
        value: Some("false".to_owned()),
    };
    let all_brokers = AlterConfigsResource {
        resource_type: 4,
        resource_name: String::new(),
        configs: vec![off],
    };

    let request = IncrementalAlterConfigsRequest {
        resources: vec![all_brokers],
        validate_only: false,
    };
    assert_eq!(site.call_any(1, &request).await.responses[0].error_code, 0);
}

async fn reset(site: &Site<'_>, group: &'static str) -> Answer<()> {
    let reset = async |client: &mut Client| client.alter_share_offset(group, JOBS, 0).await;
    site.ask(Role::GroupCoordinator(group), reset).await
}

fn slow_down(site: &Site<'_>, node: u8, sync: Duration) {
    site.world().set_pace(
        node,
        Pace {
            sync,
            ..Pace::default()
        },
    );
}

#[test]
fn commits_wait_for_the_disk_of_each_replica_until_syncs_are_turned_off() {
    for slow_node in [3, 2] {
        simulate_one(21, PATIENT, async move |site| {
            prepare(site).await;
            slow_down(site, slow_node, Duration::from_secs(30));

            let commit = async || site.commit("billing", (JOBS, 0), 1).await;
            assert!(commit().await.is_err());

            let began = Instant::now();
            turn_syncs_off(site).await;
            until(commit).await;
            assert!(
                began.elapsed() < Duration::from_secs(10),
                "{:?}",
                began.elapsed()
            );
        });
    }
}

#[test]
fn end_of_a_sole_replica_includes_what_it_has_acknowledged_before_its_sync() {
    let layout = Layout {
        properties: "log.dir.stall.timeout.ms=600000\n",
        ..THREE
    };
    simulate_one(26, layout, async |site| {
        site.create_topic(JOBS, 1, &[]).await;
        site.place((JOBS, 0), &[3]).await;
        site.write((JOBS, 0), &["first"]).await;
        slow_down(site, 3, Duration::from_secs(3));

        let ask = async |client: &mut Client| {
            let topic = TopicProduceData {
                name: JOBS.to_owned(),
                partition_data: vec![PartitionProduceData {
                    index: 0,
                    records: Some(batch_of("second")),
                }],
                ..Default::default()
            };
            let produce = ProduceRequest {
                acks: 1,
                topic_data: vec![topic],
                ..Default::default()
            };
            let _: ProduceResponse = client.call(ApiKey::Produce, 9, &produce).await?;

            let fetched: FetchResponse = client.call(ApiKey::Fetch, 12, &fetch_from(1)).await?;
            let fetched = &fetched.responses[0].partitions[0];
            assert_eq!((fetched.high_watermark, fetched.last_stable_offset), (2, 2));
            assert!(fetched.records.as_ref().is_none_or(|it| it.is_empty()));

            let listed: ListOffsetsResponse =
                client.call(ApiKey::ListOffsets, 7, &latest()).await?;
            std::io::Result::Ok(Ok(listed.topics[0].partitions[0].offset))
        };

        let leader = Role::Leader(JOBS, 0);
        assert_eq!(
            site.ask_within(leader, Duration::from_secs(20), ask).await,
            Ok(2)
        );
    });
}

fn batch_of(value: &str) -> Bytes {
    let mut builder = BatchBuilder::new(Compression::None);
    builder.record(1, None, Some(value.as_bytes()), &[]);
    builder.build()
}

fn fetch_from(fetch_offset: i64) -> FetchRequest {
    let partition = FetchPartition {
        fetch_offset,
        partition_max_bytes: 1000,
        ..Default::default()
    };
    let topic = FetchTopic {
        topic: JOBS.to_owned(),
        partitions: vec![partition],
        ..Default::default()
    };

    FetchRequest {
        topics: vec![topic],
        ..Default::default()
    }
}

fn latest() -> ListOffsetsRequest {
    let partition = ListOffsetsPartition {
        timestamp: -1,
        ..Default::default()
    };
    let topic = ListOffsetsTopic {
        name: JOBS.to_owned(),
        partitions: vec![partition],
    };

    ListOffsetsRequest {
        replica_id: -1,
        topics: vec![topic],
        ..Default::default()
    }
}

#[test]
fn leader_whose_syncs_hang_gives_up_although_its_appends_go_on() {
    simulate_one(24, THREE, async |site| {
        site.create_topic(JOBS, 1, &[]).await;
        site.place((JOBS, 0), &[2, 3, 1]).await;
        site.write((JOBS, 0), &["first"]).await;

        site.world().supervise(2);
        slow_down(site, 2, Duration::from_secs(5000));

        let began = Instant::now();
        while site.send((JOBS, 0), None, &["later"]).await.is_err() {
            assert!(began.elapsed() < Duration::from_secs(150));
            site.pause(100).await;
        }

        assert_ne!(site.placement((JOBS, 0)).await.unwrap().leader_id, 2);
    });
}

#[test]
fn disk_that_is_too_slow_for_its_load_is_a_finding() {
    simulate_one(25, THREE, async |site| {
        site.create_topic(JOBS, 1, &[]).await;
        site.wait_until_in_sync((JOBS, 0)).await;

        let slow_brokers_after_load = async || {
            let began = Instant::now();
            while began.elapsed() < Duration::from_secs(25) {
                site.write((JOBS, 0), &["job"]).await;
                site.pause(20).await;
            }

            let admin = admin_of(&site.world(), 3);
            let (damage, _) = admin.describe_damage(JOBS).await.unwrap();
            Vec::from_iter(damage.slow_log_dirs.iter().map(|(broker, _)| *broker))
        };

        slow_down(site, 2, Duration::from_millis(20));
        slow_down(site, 3, Duration::from_millis(300));
        assert_eq!(slow_brokers_after_load().await, [3]);

        slow_down(site, 3, Duration::from_millis(20));
        assert_eq!(slow_brokers_after_load().await, [0; 0]);
    });
}

#[test]
fn follower_whose_sync_does_not_end_leaves_the_isr_so_that_a_queue_can_start() {
    let layout = Layout {
        properties: "log.dir.stall.timeout.ms=600000\n",
        ..THREE
    };
    simulate_one(22, layout, async |site| {
        prepare(site).await;
        slow_down(site, 3, Duration::from_secs(500));

        until(async || reset(site, "printing").await).await;

        let placement = async || until(async || site.placement(SHARE_STATE).await).await;
        wait_for(placement, |it| !it.isr_nodes.contains(&3)).await;
    });
}

#[test]
fn member_of_a_new_queue_gets_no_job_before_its_group_is_on_all_disks() {
    const SYNC: Duration = Duration::from_secs(3);

    simulate_one(23, PATIENT, async |site| {
        prepare(site).await;
        site.place(SHARE_STATE, &[1]).await;
        slow_down(site, 3, SYNC);

        let began = Instant::now();
        wait_for_new_job(site, "printing").await;

        assert!(began.elapsed() >= SYNC, "{:?}", began.elapsed());
    });
}
