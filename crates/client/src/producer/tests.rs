//! The time limits of a producer whose broker is slow, or throttles it.

use std::time::Duration;

use dohle_protocol::ApiKey;
use dohle_protocol::messages::ProduceResponse;
use dohle_protocol::messages::produce_response::{PartitionProduceResponse, TopicProduceResponse};
use tokio::sync::mpsc;

use super::*;
use crate::scripted_broker::{Exchange, ScriptedBroker, pass};

type Outcomes = mpsc::UnboundedReceiver<Result<(), ClientError>>;

/// Sends `count` records, each in a request of its own and without retries, while `script` plays the broker and gets
/// the outcomes.
async fn produce(count: usize, lines: &str, script: impl AsyncFnOnce(ScriptedBroker, Outcomes)) {
    let broker = ScriptedBroker::start().await;
    let (report, outcomes) = mpsc::unbounded_channel();
    let properties = broker.properties(&format!("retries=0\nbatch.size=1\n{lines}"));
    let mut producer = Producer::new(&properties, "test", "orders", |_| {}).unwrap();
    let producing = async {
        producer.connect().await.unwrap();

        for _ in 0..count {
            producer.add(ProducerRecord::default());
        }

        while !producer.is_idle() {
            producer
                .advance(None)
                .await
                .into_iter()
                .for_each(|delivery| report.send(delivery.outcome).unwrap());
        }
    };

    tokio::join!(producing, script(broker, outcomes));
}

fn accept(exchange: Exchange, throttle_time_ms: i32) {
    let partition_responses = vec![PartitionProduceResponse::default()];
    let responses = vec![TopicProduceResponse {
        partition_responses,
        ..Default::default()
    }];
    exchange.answer(&ProduceResponse {
        responses,
        throttle_time_ms,
        ..Default::default()
    });
}

#[tokio::test]
async fn request_after_another_keeps_its_whole_request_timeout() {
    produce(
        2,
        "delivery.timeout.ms=100000\nrequest.timeout.ms=600000",
        async |mut broker, mut outcomes| {
            for exchange in [
                broker.next(ApiKey::Produce).await,
                broker.next(ApiKey::Produce).await,
            ] {
                pass(Duration::from_secs(60)).await;
                accept(exchange, 0);
                outcomes.recv().await.unwrap().unwrap();
            }
        },
    )
    .await;
}

#[tokio::test]
async fn throttle_time_delays_the_next_request_and_ends_none_that_is_under_way() {
    let lines = "request.timeout.ms=30000\nmax.in.flight.requests.per.connection=2";
    produce(3, lines, async |mut broker, mut outcomes| {
        let first = broker.next(ApiKey::Produce).await;
        let second = broker.next(ApiKey::Produce).await;
        let throttled = Instant::now();
        accept(first, 60_000);
        outcomes.recv().await.unwrap().unwrap();
        pass(Duration::from_millis(59_900)).await;
        accept(second, 0);
        outcomes.recv().await.unwrap().unwrap();

        let third = broker.next(ApiKey::Produce).await;
        assert!(third.received >= throttled + Duration::from_secs(60));

        accept(third, 0);
        outcomes.recv().await.unwrap().unwrap();
    })
    .await;
}
