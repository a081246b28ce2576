//! Groups with the consumer protocol on a whole node: their pace, and how they follow its topics.

use std::time::Duration;

use dohle_protocol::messages::{ConsumerGroupHeartbeatRequest, ConsumerGroupHeartbeatResponse};
use dohle_protocol::{ApiKey, ErrorCode};
use tokio::time::{Instant, sleep};

use crate::simulation::{Client, simulate};

const INTERVAL: Duration = Duration::from_secs(5);

async fn heartbeat(
    client: &mut Client,
    request: &ConsumerGroupHeartbeatRequest,
) -> ConsumerGroupHeartbeatResponse {
    client
        .call(ApiKey::ConsumerGroupHeartbeat, 1, request)
        .await
        .unwrap()
}

fn plain(member_id: &str, member_epoch: i32) -> ConsumerGroupHeartbeatRequest {
    let group_id = "group".to_owned();
    let member_id = member_id.to_owned();
    ConsumerGroupHeartbeatRequest {
        group_id,
        member_id,
        member_epoch,
        ..Default::default()
    }
}

async fn join(
    client: &mut Client,
    member_id: &str,
    pattern: &str,
) -> ConsumerGroupHeartbeatResponse {
    while client.find_coordinator("group").await.unwrap().is_err() {
        sleep(Duration::from_millis(100)).await;
    }

    let request = ConsumerGroupHeartbeatRequest {
        rebalance_timeout_ms: 60_000,
        subscribed_topic_regex: Some(pattern.to_owned()),
        topic_partitions: Some(Vec::new()),
        ..plain(member_id, 0)
    };

    heartbeat(client, &request).await
}

fn assigned_topics(response: &ConsumerGroupHeartbeatResponse) -> Option<usize> {
    assert_eq!(response.error_code, 0, "{:?}", response.error_message);
    response
        .assignment
        .as_ref()
        .map(|assignment| assignment.topic_partitions.len())
}

#[test]
fn heartbeats_are_answered_at_once_with_the_configured_interval_and_follow_new_topics() {
    simulate(1, |mut world| async move {
        let _node = world.start().await;
        let mut client = world.connect();
        let mut epoch = join(&mut client, "first", "orders-.*").await.member_epoch;
        for (topic, assigned) in [
            ("bills", None),
            ("orders-eu", Some(1)),
            ("orders-us", Some(2)),
        ] {
            client.create_topic(topic, 2, &[]).await.unwrap();
            sleep(INTERVAL).await;

            let asked = Instant::now();
            let response = heartbeat(&mut client, &plain("first", epoch)).await;
            assert!(asked.elapsed() < Duration::from_millis(100));
            assert_eq!(assigned_topics(&response), assigned, "{topic}");

            epoch = response.member_epoch;
        }

        let waiting = join(&mut client, "second", "orders-.*").await;
        assert_eq!(
            (assigned_topics(&waiting), waiting.heartbeat_interval_ms),
            (Some(0), 5000)
        );
    });
}

#[test]
fn first_join_may_exceed_a_batch_unless_a_single_record_does() {
    simulate(2, |mut world| async move {
        world.configure("message.max.bytes=2000");

        let _node = world.start().await;
        let mut client = world.connect();
        for number in 0..60 {
            client
                .create_topic(
                    &format!("changes-of-the-table-with-number-{number:02}"),
                    1,
                    &[],
                )
                .await
                .unwrap();
        }

        let refused = join(&mut client, "first", "changes-.*").await;
        assert_eq!(refused.error_code, ErrorCode::UnknownServerError.code());
        assert!(refused.error_message.unwrap().contains("max.message.bytes"));
        assert_eq!(
            assigned_topics(&join(&mut client, "first", "changes-.*-[0-3].").await),
            Some(40)
        );
    });
}
