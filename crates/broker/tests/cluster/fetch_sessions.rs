//! Consumers with fetch sessions on random nodes, leaders or not. They jump to the end of each partition, so that it
//! becomes idle, and check that their sessions tell them what a fetch without a session finds.

use std::collections::BTreeMap;
use std::io;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use dohle_protocol::messages::fetch_request::{FetchPartition, FetchTopic};
use dohle_protocol::messages::{FetchRequest, FetchResponse};
use dohle_protocol::{ApiKey, ErrorCode};
use dohle_seams::RandomnessExt;
use tokio::time::{sleep, timeout};

use crate::client::Client;
use crate::finding::{Finder, REQUEST_TIMEOUT, Role};
use crate::ledger::{self, LEDGER};
use crate::transactions::COPIES;
use crate::workload::{PARTITIONS, TOPIC};

const VERSION: i16 = 12;
const REQUESTS_PER_SESSION: i32 = 60;
/// Every so many requests are compared with fetches without a session.
const COMPARED_EVERY: i32 = 4;
const PAUSE_MAX_MS: u64 = 100;

type TopicPartition = (String, i32);

/// What a response says about a partition: its error code, high watermark and log start offset.
type PartitionState = (i16, i64, i64);

struct Consumer {
    client: Client,
    read_committed: bool,
    offsets: BTreeMap<TopicPartition, i64>,
    /// The partitions whose offsets the session does not know yet.
    moved: Vec<TopicPartition>,
}

impl Consumer {
    async fn fetch(
        &mut self,
        request: FetchRequest,
        named: &[TopicPartition],
    ) -> io::Result<FetchResponse> {
        let topic = |key: &TopicPartition| {
            let partition = key.1;
            let fetch_offset = self.offsets[key];
            let partitions = vec![FetchPartition {
                partition,
                fetch_offset,
                ..FetchPartition::default()
            }];

            FetchTopic {
                topic: key.0.clone(),
                partitions,
                ..FetchTopic::default()
            }
        };

        let topics = named.iter().map(topic).collect();
        let request = FetchRequest {
            min_bytes: 1,
            isolation_level: self.read_committed.into(),
            topics,
            ..request
        };

        timeout(
            REQUEST_TIMEOUT,
            self.client.call(ApiKey::Fetch, VERSION, &request),
        )
        .await?
    }

    async fn visit_all(&mut self) -> io::Result<BTreeMap<TopicPartition, PartitionState>> {
        let all: Vec<_> = self.offsets.keys().cloned().collect();
        let response = self
            .fetch(
                FetchRequest {
                    session_epoch: -1,
                    ..FetchRequest::default()
                },
                &all,
            )
            .await?;

        Ok(states(&response).collect())
    }

    /// Runs one session, unless the node refuses it.
    async fn run(&mut self, finder: &Finder) -> io::Result<()> {
        let mut session_id = 0;
        let mut known = BTreeMap::new();
        for session_epoch in 0..REQUESTS_PER_SESSION {
            let before = if session_epoch % COMPARED_EVERY == 0 {
                self.visit_all().await?
            } else {
                BTreeMap::new()
            };

            let max_wait_ms = i32::try_from(finder.randomness.below(PAUSE_MAX_MS)).unwrap();
            let request = FetchRequest {
                session_id,
                session_epoch,
                max_wait_ms,
                ..FetchRequest::default()
            };

            let moved = std::mem::take(&mut self.moved);
            let response = self.fetch(request, &moved).await?;
            if response.error_code != ErrorCode::None.code() || response.session_id == 0 {
                return Ok(());
            }

            session_id = response.session_id;
            known.extend(states(&response));

            if !before.is_empty() {
                for (key, state) in self.visit_all().await? {
                    let is_steady = before[&key] == state && state.0 == ErrorCode::None.code();

                    // A disk that is out of reach for a moment may have failed the read in between.
                    let told = known[&key];
                    assert!(
                        !is_steady || told == state || told.0 != ErrorCode::None.code(),
                        "the session has told {told:?} about {key:?}, which has {state:?}"
                    );
                }
            }

            self.jump_to_ends(&response);
            sleep(Duration::from_millis(finder.randomness.below(PAUSE_MAX_MS))).await;
        }

        Ok(())
    }

    fn jump_to_ends(&mut self, response: &FetchResponse) {
        for topic in &response.responses {
            for found in topic
                .partitions
                .iter()
                .filter(|found| found.error_code == ErrorCode::None.code())
            {
                let end = if self.read_committed {
                    found.last_stable_offset
                } else {
                    found.high_watermark
                };
                let key = (topic.topic.clone(), found.partition_index);
                if self.offsets.insert(key.clone(), end) != Some(end) {
                    self.moved.push(key);
                }
            }
        }
    }
}

fn states(response: &FetchResponse) -> impl Iterator<Item = (TopicPartition, PartitionState)> {
    response.responses.iter().flat_map(|topic| {
        let states = topic.partitions.iter();
        states.map(|it| {
            (
                (topic.topic.clone(), it.partition_index),
                (it.error_code, it.high_watermark, it.log_start_offset),
            )
        })
    })
}

/// Opens one session after the other, until `is_over`.
pub(crate) async fn consume(finder: Finder, is_over: Arc<AtomicBool>) {
    while !is_over.load(Ordering::Relaxed) {
        sleep(Duration::from_millis(PAUSE_MAX_MS)).await;

        let mut offsets = BTreeMap::new();
        for (topic, partitions) in [
            (TOPIC, PARTITIONS),
            (COPIES, PARTITIONS),
            (LEDGER, ledger::PARTITIONS),
        ] {
            for partition in 0..partitions {
                let latest =
                    async |leader: &mut Client| leader.latest_offset(topic, partition, -1).await;
                let found = finder
                    .ask(
                        &mut None,
                        Role::Leader(topic, partition),
                        REQUEST_TIMEOUT,
                        latest,
                    )
                    .await;

                offsets.extend(
                    found
                        .and_then(Result::ok)
                        .map(|offset| ((topic.to_owned(), partition), offset)),
                );
            }
        }

        let Ok(Ok(client)) = timeout(REQUEST_TIMEOUT, finder.any()).await else {
            continue;
        };

        let moved = offsets.keys().cloned().collect();
        let read_committed = finder.randomness.below(2) == 0;

        // A connection that breaks only ends the session.
        let _ = Consumer {
            client,
            read_committed,
            offsets,
            moved,
        }
        .run(&finder)
        .await;
    }
}
