//! Row 21: transactions of one producer per connection, from the first record to the confirmed commit.

use std::time::Instant;

use anyhow::{Result, bail, ensure};
use bytes::Bytes;
use dohle_protocol::messages::produce_request::{
    PartitionProduceData, ProduceRequest, TopicProduceData,
};
use dohle_protocol::messages::{EndTxnRequest, EndTxnResponse, ProduceResponse};
use dohle_protocol::{ApiKey, ErrorCode};

use super::Case;
use super::context::Context;
use super::metrics::{higher, lower};
use super::spec::{Goal, Sample, Spec, Wanted};
use crate::admin::decode_response;
use crate::frames::batches::{Producer, Shape};
use crate::frames::requests::frame;
use crate::frames::versions;
use crate::latencies::Latencies;
use crate::load::drive::{Closed, Ending};
use crate::load::exchange::{Exchange, Moved};

const CONNECTIONS: i32 = 8;
const CPU: &str = "cpu_us_per_transaction";
const COMMIT_P99: &str = "commit_p99_us";

/// The cases.
pub(super) fn cases() -> Vec<Box<dyn Case>> {
    vec![
        Box::new(Transactions {
            name: "transactions-small",
            about: "8 transactional producers, 10 records of 100 bytes in each transaction, one in flight",
            shape: Shape::plain(10, 100),
            batches: 1,
        }),
        Box::new(Transactions {
            name: "transactions-large",
            about: "8 transactional producers, 100 batches of 16 KiB in each transaction, one in flight",
            shape: Shape::plain(16, 1024),
            batches: 100,
        }),
    ]
}

struct Transactions {
    name: &'static str,
    about: &'static str,
    shape: Shape,
    /// Produce requests in a transaction.
    batches: usize,
}

impl Case for Transactions {
    fn spec(&self) -> Spec {
        let metrics = vec![
            lower(CPU, "broker CPU per transaction", "us"),
            lower("commit_p50_us", "p50 of commits", "us"),
            lower(COMMIT_P99, "p99 of commits", "us"),
            higher("transactions_per_s", "transactions", "1/s"),
        ];

        let goal = |metric: &'static str, times| Goal {
            metric: metric.into(),
            wanted: Wanted::TimesKafka(times),
        };

        Spec {
            goals: vec![goal(CPU, 3.0), goal(COMMIT_P99, 2.0)],
            floor: false,
            seconds: 2.0,
            ..Spec::new(21, self.name, self.about, metrics)
        }
    }

    fn measure(&self, context: &Context<'_>) -> Result<Sample> {
        context.with_topic(self.name, CONNECTIONS, &[], |topic| {
            let mut admin = context.running.admin()?;
            let producers: Result<Vec<Transact>> = (0..CONNECTIONS)
                .map(|partition| {
                    let transactional_id = format!("{topic}-{partition}");
                    let producer = admin.init_transactions(&transactional_id)?;
                    Ok(Transact::new(
                        topic,
                        partition,
                        transactional_id,
                        producer,
                        self,
                    ))
                })
                .collect();

            let mut producers = producers?;
            let loops = producers
                .iter_mut()
                .map(|exchange| Closed {
                    exchange,
                    in_flight: 1,
                    ending: Ending::Drained,
                })
                .collect();

            let outcome = context.plan(context.window(1.5), loops, None).run()?;
            let transactions =
                outcome.closed.moved.records as f64 / (self.shape.records * self.batches) as f64;
            ensure!(
                transactions > 0.0,
                "no transaction was committed within {} s",
                outcome.seconds
            );

            let mut commits = Latencies::default();
            producers
                .iter()
                .for_each(|producer| commits.add(&producer.commits));

            Ok(Sample::default()
                .with(CPU, outcome.cpu_seconds * 1e6 / transactions)
                .with("commit_p50_us", commits.micros_at(50.0))
                .with(COMMIT_P99, commits.micros_at(99.0))
                .with("transactions_per_s", transactions / outcome.seconds))
        })
    }
}

/// A producer that commits one transaction after the other.
struct Transact {
    topic: String,
    partition: i32,
    transactional_id: String,
    producer: Producer,
    shape: Shape,
    batches: usize,
    /// The batches of this transaction that are written.
    written: usize,
    frame: Bytes,
    sent: Instant,
    commits: Latencies,
}

impl Transact {
    fn new(
        topic: &str,
        partition: i32,
        transactional_id: String,
        producer: Producer,
        case: &Transactions,
    ) -> Self {
        let mut transact = Self {
            topic: topic.to_owned(),
            partition,
            transactional_id,
            producer,
            shape: case.shape,
            batches: case.batches,
            written: 0,
            frame: Bytes::new(),
            sent: Instant::now(),
            commits: Latencies::default(),
        };

        transact.frame = transact.next();
        transact
    }

    fn next(&self) -> Bytes {
        let transactional_id = self.transactional_id.clone();
        let Producer {
            producer_id,
            producer_epoch,
        } = self.producer;

        if self.written == self.batches {
            let request = EndTxnRequest {
                transactional_id,
                producer_id,
                producer_epoch,
                committed: true,
            };

            return frame(ApiKey::EndTxn, versions::END_TXN, &request);
        }

        let sequence = i32::try_from(self.written * self.shape.records).unwrap_or(0);
        let records = Some(
            self.shape
                .build_transactional(self.producer, sequence)
                .bytes,
        );
        let partition_data = vec![PartitionProduceData {
            index: self.partition,
            records,
        }];
        let topic_data = vec![TopicProduceData {
            name: self.topic.clone(),
            partition_data,
            ..Default::default()
        }];

        let request = ProduceRequest {
            transactional_id: Some(transactional_id),
            acks: -1,
            timeout_ms: 30_000,
            topic_data,
        };

        frame(ApiKey::Produce, versions::PRODUCE, &request)
    }
}

/// Whether the broker still ends the transaction before. Clients then repeat the request.
fn is_early(error_code: i16) -> bool {
    [
        ErrorCode::ConcurrentTransactions,
        ErrorCode::NotEnoughReplicas,
    ]
    .iter()
    .any(|error| error.code() == error_code)
}

impl Exchange for Transact {
    fn request(&self) -> &[u8] {
        &self.frame
    }

    fn sent(&mut self) {
        self.sent = Instant::now();
    }

    fn answered(&mut self, response: &[u8], now: Instant) -> Result<Moved> {
        let response = Bytes::copy_from_slice(response);
        let mut moved = Moved::default();
        let error_code = if self.written < self.batches {
            let response: ProduceResponse =
                decode_response(ApiKey::Produce, versions::PRODUCE, &response)?;
            let error_code = response.responses[0].partition_responses[0].error_code;
            self.written += usize::from(error_code == 0);
            error_code
        } else {
            let response: EndTxnResponse =
                decode_response(ApiKey::EndTxn, versions::END_TXN, &response)?;
            if response.error_code == 0 {
                self.producer = Producer {
                    producer_id: response.producer_id,
                    producer_epoch: response.producer_epoch,
                };
                self.written = 0;
                self.commits.record(now.duration_since(self.sent));
                moved.records = (self.shape.records * self.batches) as u64;
            }

            response.error_code
        };

        if error_code != 0 && !is_early(error_code) {
            bail!("{}: error {error_code}", self.transactional_id);
        }

        self.frame = self.next();
        Ok(moved)
    }
}
