//! Client telemetry as clients see it. The collector of these tests refuses every connection.

use std::time::Duration;

use bytes::Bytes;
use dohle_broker::Node;
use dohle_broker::metrics::{self, Definition, Value};
use dohle_model::Uuid;
use dohle_protocol::compression::{Compression, compress};
use dohle_protocol::messages::incremental_alter_configs_request::{
    AlterConfigsResource, AlterableConfig,
};
use dohle_protocol::messages::{
    GetTelemetrySubscriptionsRequest, GetTelemetrySubscriptionsResponse,
    IncrementalAlterConfigsRequest, IncrementalAlterConfigsResponse, PushTelemetryRequest,
    PushTelemetryResponse,
};
use dohle_protocol::{ApiKey, ErrorCode};
use tokio::time::sleep;

use crate::simulation::{Client, simulate};

const COLLECTOR: &str = "telemetry.otlp.endpoint=http://collector:4318";
const INTERVAL: Duration = Duration::from_secs(1);
/// A `MetricsData` with one metric.
const METRICS: &[u8] = b"\x0a\x09\x12\x07\x12\x05\x0a\x03abc";

/// Subscribes the clients with the id `orders` to some metrics, once a second.
async fn subscribe(client: &mut Client, metrics: &str) {
    let configs = [
        ("metrics", metrics),
        ("interval.ms", "1000"),
        ("match", "client_id=orders"),
    ]
    .map(|(name, value)| AlterableConfig {
        name: name.to_owned(),
        config_operation: 0,
        value: Some(value.to_owned()),
    });

    let resource = AlterConfigsResource {
        resource_type: 16,
        resource_name: "m".to_owned(),
        configs: configs.into(),
    };
    let request = IncrementalAlterConfigsRequest {
        resources: vec![resource],
        validate_only: false,
    };
    let response: IncrementalAlterConfigsResponse = client
        .call(ApiKey::IncrementalAlterConfigs, 1, &request)
        .await
        .unwrap();
    assert_eq!(response.responses[0].error_code, 0);
}

async fn get(client: &mut Client, client_instance_id: Uuid) -> GetTelemetrySubscriptionsResponse {
    let request = GetTelemetrySubscriptionsRequest { client_instance_id };
    client
        .call(ApiKey::GetTelemetrySubscriptions, 0, &request)
        .await
        .unwrap()
}

fn push_of(
    subscription: &GetTelemetrySubscriptionsResponse,
    codec: Compression,
    plain: &[u8],
) -> PushTelemetryRequest {
    PushTelemetryRequest {
        client_instance_id: subscription.client_instance_id,
        subscription_id: subscription.subscription_id,
        terminating: false,
        compression_type: codec.code().try_into().unwrap(),
        metrics: compress(codec, plain, None).unwrap(),
    }
}

/// Pushes once the interval has passed, and checks the response.
async fn expect(client: &mut Client, request: &PushTelemetryRequest, error: ErrorCode) {
    sleep(INTERVAL).await;
    let response: PushTelemetryResponse = client
        .call(ApiKey::PushTelemetry, 0, request)
        .await
        .unwrap();
    assert_eq!(response.error_code, error.code(), "{request:?}");
}

async fn metric(node: &Node, definition: &Definition) -> Vec<Value> {
    let families = node
        .monitor()
        .scrape()
        .await
        .into_iter()
        .filter(|it| it.definition.name == definition.name);

    families
        .flat_map(|family| family.samples)
        .map(|sample| sample.value)
        .collect()
}

#[test]
fn apis_are_only_offered_with_a_collector() {
    for (settings, count, error) in [
        ("", 0, ErrorCode::UnsupportedVersion),
        (COLLECTOR, 2, ErrorCode::None),
    ] {
        simulate(1, |mut world| async move {
            world.configure(settings);

            let _node = world.start().await;
            let mut client = world.connect();
            let apis = client.api_versions().await.unwrap().api_keys;
            assert_eq!(
                apis.iter()
                    .filter(|api| matches!(api.api_key, 71 | 72))
                    .count(),
                count
            );
            assert_eq!(get(&mut client, Uuid::ZERO).await.error_code, error.code());
        });
    }
}

#[test]
fn clients_follow_a_changed_subscription_and_keep_it_across_a_restart() {
    simulate(1, |mut world| async move {
        world.configure(COLLECTOR);

        let node = world.start().await;
        let mut client = world.connect().with_id("orders");
        subscribe(&mut client, "b.,a.").await;

        let first = get(&mut client, Uuid::ZERO).await;
        let id = first.client_instance_id;

        let expected = GetTelemetrySubscriptionsResponse {
            accepted_compression_types: vec![4, 3, 1, 2],
            push_interval_ms: 1000,
            telemetry_max_bytes: 1024 * 1024,
            delta_temporality: true,
            requested_metrics: vec!["a.".to_owned(), "b.".to_owned()],
            error_code: 0,
            ..first.clone()
        };

        assert_eq!((&first, id.is_zero()), (&expected, false));
        assert_eq!(
            get(&mut client, id).await.error_code,
            ErrorCode::ThrottlingQuotaExceeded.code()
        );

        let other = get(&mut world.connect(), Uuid::ZERO).await;
        assert_eq!(
            (other.requested_metrics.len(), other.push_interval_ms),
            (0, 300_000)
        );

        subscribe(&mut client, "*").await;
        expect(
            &mut client,
            &push_of(&first, Compression::None, METRICS),
            ErrorCode::UnknownSubscriptionId,
        )
        .await;

        let second = get(&mut client, id).await;
        assert_eq!(second.requested_metrics, ["*"]);

        // The other client has closed its connection.
        assert_eq!(
            metric(&node, &metrics::TELEMETRY_INSTANCES).await,
            [Value::Number(1.0)]
        );

        world.cut_the_power(node).await;

        let _node = world.start().await;
        let mut client = world.connect().with_id("orders");
        expect(
            &mut client,
            &push_of(&second, Compression::None, METRICS),
            ErrorCode::None,
        )
        .await;
    });
}

#[test]
fn running_clients_learn_that_sums_are_now_cumulative() {
    simulate(1, |mut world| async move {
        world.configure(COLLECTOR);

        let node = world.start().await;
        let mut client = world.connect().with_id("orders");
        subscribe(&mut client, "*").await;

        let first = get(&mut client, Uuid::ZERO).await;

        world.cut_the_power(node).await;
        world.configure(&format!(
            "{COLLECTOR}\ntelemetry.otlp.temporality=cumulative"
        ));

        let _node = world.start().await;
        let mut client = world.connect().with_id("orders");
        expect(
            &mut client,
            &push_of(&first, Compression::None, METRICS),
            ErrorCode::UnknownSubscriptionId,
        )
        .await;

        let second = get(&mut client, first.client_instance_id).await;
        assert_eq!(
            (first.delta_temporality, second.delta_temporality),
            (true, false)
        );

        expect(
            &mut client,
            &push_of(&second, Compression::None, METRICS),
            ErrorCode::None,
        )
        .await;
    });
}

#[test]
fn pushes_are_read_with_every_codec_and_within_the_limit() {
    simulate(1, |mut world| async move {
        world.configure(&format!("{COLLECTOR}\ntelemetry.max.bytes=200"));

        let _node = world.start().await;
        let mut client = world.connect().with_id("orders");
        subscribe(&mut client, "*").await;

        let subscription = get(&mut client, Uuid::ZERO).await;
        for codec in (0..5).filter_map(Compression::from_code) {
            let push = |plain: &[u8]| push_of(&subscription, codec, plain);
            for (request, error) in [
                (push(METRICS), ErrorCode::None),
                (
                    PushTelemetryRequest {
                        metrics: Bytes::new(),
                        ..push(b"")
                    },
                    ErrorCode::None,
                ),
                (push(&METRICS.repeat(19)), ErrorCode::TelemetryTooLarge),
                (push(&METRICS[..5]), ErrorCode::InvalidRecord),
                (
                    push(b"\x0a\x09\x12\x07\x12\x05\x0a\x04abc"),
                    ErrorCode::InvalidRecord,
                ),
                (
                    PushTelemetryRequest {
                        metrics: Bytes::from("damaged"),
                        ..push(b"")
                    },
                    ErrorCode::InvalidRecord,
                ),
                (
                    PushTelemetryRequest {
                        client_instance_id: Uuid::ZERO,
                        ..push(METRICS)
                    },
                    ErrorCode::InvalidRequest,
                ),
            ] {
                expect(&mut client, &request, error).await;
            }
        }
    });
}

#[test]
fn full_queue_throttles_clients_and_delays_a_shutdown_by_two_seconds_at_most() {
    simulate(1, |mut world| async move {
        world.configure(&format!("{COLLECTOR}\ntelemetry.otlp.queue.max.bytes=1024"));

        let node = world.start().await;
        let mut client = world.connect().with_id("orders");
        subscribe(&mut client, "*").await;

        let push = push_of(
            &get(&mut client, Uuid::ZERO).await,
            Compression::Zstd,
            &METRICS.repeat(50),
        );
        expect(&mut client, &push, ErrorCode::None).await;
        expect(&mut client, &push, ErrorCode::ThrottlingQuotaExceeded).await;

        assert_eq!(
            metric(&node, &metrics::TELEMETRY_PUSHES).await,
            [0.0, 0.0, 1.0].map(Value::Number)
        );
        drop(client);
        tokio::time::timeout(Duration::from_secs(3), node.shutdown())
            .await
            .unwrap();
    });
}
