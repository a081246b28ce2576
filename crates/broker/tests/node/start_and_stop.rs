//! Startup and shutdown of a broker, as seen by clients and on disk.

use std::path::Path;
use std::time::Duration;

use dohle_protocol::messages::{
    ApiVersionsRequest, BrokerHeartbeatRequest, BrokerHeartbeatResponse,
    ConsumerGroupHeartbeatRequest, ConsumerGroupHeartbeatResponse,
};
use dohle_protocol::{ApiKey, ErrorCode};
use dohle_seams::Disk;
use tokio::time::{Instant, sleep, timeout};

use crate::simulation::{Client, World, simulate};

/// Repeats the request until the coordinator is available, like clients do.
async fn find_coordinator(client: &mut Client, group: &str) -> i32 {
    loop {
        match client.find_coordinator(group).await.unwrap() {
            Ok(node_id) => return node_id,
            Err(error) => assert_eq!(error, ErrorCode::CoordinatorNotAvailable.code()),
        }
        sleep(Duration::from_millis(100)).await;
    }
}

#[test]
fn started_node_serves_immediately() {
    simulate(1, |mut world: World| async move {
        let before = Instant::now();
        let node = world.start().await;
        assert!(
            before.elapsed() < Duration::from_millis(100),
            "the start must not wait for a timer: {:?}",
            before.elapsed()
        );

        let mut client = world.connect();
        let apis = client.api_versions().await.unwrap().api_keys;
        assert!(apis.iter().any(|api| api.api_key == ApiKey::Produce.code()));

        let metadata = client.metadata().await.unwrap();
        assert_eq!(metadata.brokers.len(), 1, "the broker must be unfenced");

        let broker = &metadata.brokers[0];
        assert_eq!((broker.host.as_str(), broker.port), ("localhost", 9092));

        node.shutdown().await;
    });
}

#[test]
fn groups_are_coordinated_once_their_topic_exists() {
    simulate(2, |mut world: World| async move {
        let node = world.start().await;
        let mut client = world.connect();
        assert_eq!(find_coordinator(&mut client, "group").await, 1);

        let refused = client.join_group("group", "").await.unwrap();
        assert_eq!(refused.error_code, ErrorCode::MemberIdRequired.code());

        let joined = client
            .join_group("group", &refused.member_id)
            .await
            .unwrap();
        assert_eq!((joined.error_code, joined.generation_id), (0, 1));

        node.shutdown().await;
    });
}

#[test]
fn clean_shutdown_is_quick_and_leaves_a_marker() {
    simulate(3, |mut world: World| async move {
        for _ in 0..2 {
            let node = world.start().await;
            let mut client = world.connect();
            assert_eq!(find_coordinator(&mut client, "group").await, 1);
            assert!(
                !world.was_stopped_in_order(),
                "the start removes the marker"
            );

            let before = Instant::now();
            node.shutdown().await;
            assert!(
                before.elapsed() < Duration::from_millis(500),
                "took {:?}",
                before.elapsed()
            );
            assert!(world.was_stopped_in_order());
        }
    });
}

/// A controlled shutdown ends in this state. After a response without brokers, librdkafka never connects again.
#[test]
fn only_broker_names_itself_while_it_is_fenced() {
    simulate(3, |mut world: World| async move {
        world.configure("listeners=PLAINTEXT://localhost:9092,CONTROLLER://localhost:9093");

        let _node = world.start().await;
        let mut client = world.connect();
        let mut broker = Client::new(world.network.connect("CONTROLLER").unwrap());

        // The controller refuses all epochs but the broker's.
        for broker_epoch in 0..20 {
            let request = BrokerHeartbeatRequest {
                broker_id: 1,
                broker_epoch,
                want_fence: true,
                ..BrokerHeartbeatRequest::default()
            };

            let _: BrokerHeartbeatResponse = broker
                .call(ApiKey::BrokerHeartbeat, 0, &request)
                .await
                .unwrap();
        }

        let metadata = loop {
            let metadata = client.metadata().await.unwrap();
            if metadata.controller_id == -1 {
                break metadata;
            }
            sleep(Duration::from_millis(1)).await;
        };

        let brokers: Vec<_> = metadata
            .brokers
            .iter()
            .map(|it| (it.node_id, it.host.as_str(), it.port))
            .collect();
        assert_eq!(brokers, [(1, "localhost", 9092)]);
    });
}

#[test]
fn almost_full_disk_only_refuses_records() {
    const CAPACITY: usize = 10_000_000;

    simulate(4, |mut world: World| async move {
        let _node = world.start().await;
        let mut client = world.connect();
        client.create_topic("orders", 1, &[]).await.unwrap();

        assert_eq!(
            client
                .produce("orders", 0, &["a".to_owned()])
                .await
                .unwrap(),
            Ok(0)
        );

        let others = vec![0; CAPACITY - world.disk.used_bytes() - CAPACITY / 40];
        world.disk.create_directories(Path::new("/")).unwrap();
        world
            .disk
            .replace_file(Path::new("/others"), &others)
            .unwrap();
        world.disk.set_capacity_bytes(Some(CAPACITY));
        sleep(Duration::from_secs(2)).await;

        let refused = client
            .produce("orders", 0, &["b".to_owned()])
            .await
            .unwrap();
        assert_eq!(refused, Err(ErrorCode::NotEnoughReplicas.code()));
        assert_eq!(client.read_all("orders", 0).await.unwrap().len(), 1);

        client.create_topic("more", 1, &[]).await.unwrap();
        world.disk.remove_file(Path::new("/others")).unwrap();
        sleep(Duration::from_secs(2)).await;

        assert_eq!(
            client
                .produce("orders", 0, &["b".to_owned()])
                .await
                .unwrap(),
            Ok(1)
        );
    });
}

#[test]
fn full_disk_of_the_metadata_ends_the_node() {
    simulate(4, |mut world: World| async move {
        let node = world.start().await;
        let mut client = world.connect();
        client.create_topic("orders", 1, &[]).await.unwrap();

        assert_eq!(
            client
                .produce("orders", 0, &["a".to_owned()])
                .await
                .unwrap(),
            Ok(0)
        );

        world.disk.set_capacity_bytes(Some(0));

        let refused = client
            .produce("orders", 0, &["b".to_owned()])
            .await
            .unwrap();
        assert_eq!(refused, Err(ErrorCode::NotEnoughReplicas.code()));

        // The node could do without a snapshot, but not without this decision.
        let decided = client.try_to_create_topic("next", 1, 1, &[]).await;
        assert!(!matches!(decided, Ok((0, _))), "{decided:?}");

        node.failed().await;
        world.disk.set_capacity_bytes(None);
        world.cut_the_power(node).await;

        let _node = world.start().await;
        let mut client = world.connect();
        let kept = client.read_all("orders", 0).await.unwrap();
        assert!(
            kept.len() <= 1,
            "the rejected record must not be in the log: {kept:?}"
        );
    });
}

#[test]
fn held_heartbeat_delays_neither_the_next_request_nor_the_shutdown() {
    hold_heartbeats(true);
}

#[test]
fn single_group_can_have_its_heartbeats_held() {
    hold_heartbeats(false);
}

fn hold_heartbeats(of_all_groups: bool) {
    simulate(1, move |mut world: World| async move {
        const API: ApiKey = ApiKey::ConsumerGroupHeartbeat;

        world.configure(&format!(
            "group.consumer.heartbeat.hold.enable={of_all_groups}"
        ));

        let node = world.start().await;
        let mut client = world.connect();

        if !of_all_groups {
            client.raise_dohle_version().await.unwrap().unwrap();

            assert_eq!(
                client
                    .set_config(32, "group", "consumer.heartbeat.hold.enable", "true")
                    .await
                    .unwrap(),
                None
            );
        }

        find_coordinator(&mut client, "group").await;

        let plain = ConsumerGroupHeartbeatRequest {
            group_id: "group".to_owned(),
            member_id: "member".to_owned(),
            member_epoch: 1,
            ..Default::default()
        };

        let join = ConsumerGroupHeartbeatRequest {
            member_epoch: 0,
            rebalance_timeout_ms: 1000,
            subscribed_topic_names: Some(Vec::new()),
            topic_partitions: Some(Vec::new()),
            ..plain.clone()
        };

        let joined: ConsumerGroupHeartbeatResponse = client.call(API, 1, &join).await.unwrap();
        assert_eq!((joined.error_code, joined.member_epoch), (0, 1));

        let hold = async |client: &mut Client| {
            sleep(Duration::from_secs(5)).await;
            client.send(API, 1, &plain).await.unwrap();
            timeout(Duration::from_secs(1), client.read_frame())
                .await
                .expect_err("there is no news");

            Instant::now()
        };

        let since = hold(&mut client).await;
        client
            .send(ApiKey::ApiVersions, 0, &ApiVersionsRequest::default())
            .await
            .unwrap();

        for _ in 0..2 {
            client.read_frame().await.unwrap();
        }

        assert!(since.elapsed() < Duration::from_millis(100));

        let since = hold(&mut client).await;
        node.shutdown().await;
        client.read_frame().await.unwrap();
        assert!(since.elapsed() < Duration::from_secs(1));
    });
}
