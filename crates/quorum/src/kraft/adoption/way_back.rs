//! What a running voter does so that it can return to Apache Kafka: it stops with a log that is committed to its end,
//! and it records when Apache Kafka's voters have gone on without it.

use std::collections::BTreeMap;
use std::io;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use dohle_metadata::{FeatureRange, features};
use dohle_model::Uuid;
use dohle_protocol::ErrorCode;
use dohle_protocol::messages::FetchRequest;
use dohle_protocol::messages::fetch_request::{FetchPartition, FetchTopic};
use dohle_protocol::messages::fetch_response::{LeaderIdAndEpoch, NodeEndpoint, PartitionData};
use dohle_seams::{Environment, OffloadExt};
use futures_util::future::join_all;
use openraft::async_runtime::WatchReceiver;
use parking_lot::Mutex;
use tokio::sync::{RwLock, RwLockReadGuard};
use tokio::time::{Instant, sleep, timeout};

use super::adopted_voter::AdoptedVoter;
use crate::consensus::network::ReplicaLink;
use crate::consensus::quorum_state::Metrics;
use crate::consensus::replica::Endpoint;
use crate::consensus::types::Raft;

/// How long a planned stop waits for the end of the log to be committed.
const SETTLING_MAX: Duration = Duration::from_secs(2);
/// How often a planned stop checks the log meanwhile.
const SETTLING_CHECK: Duration = Duration::from_millis(5);
/// How often a voter without a leader looks for one of Apache Kafka.
const KAFKA_CHECK: Duration = Duration::from_millis(500);
/// How long Apache Kafka may take to answer.
const ANSWER_MAX: Duration = Duration::from_secs(2);
/// The id of the topic `__cluster_metadata`.
const METADATA_TOPIC: Uuid = Uuid(1_u128.to_be_bytes());

/// Which entries a voter accepts.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum AcceptedEntries {
    All,
    /// The voter is about to stop, and accepts only the entries that the leader needs to commit the present ones.
    NeededForCommit,
    /// The log is ready for a release, and must not change.
    None,
}

/// The state of a running voter that was adopted, and has not been finalized.
#[derive(Debug)]
pub struct WayBack {
    adopted: Mutex<AdoptedVoter>,
    /// The replica holds a read lock for as long as it handles a message of another replica.
    accepted_entries: RwLock<AcceptedEntries>,
}

impl WayBack {
    pub(crate) fn new(adopted: AdoptedVoter) -> Self {
        Self {
            adopted: Mutex::new(adopted),
            accepted_entries: RwLock::new(AcceptedEntries::All),
        }
    }

    /// The levels of each feature that both this release and the former Apache Kafka support.
    #[must_use]
    pub fn supported_features(&self) -> BTreeMap<&'static str, FeatureRange> {
        let adopted = self.adopted.lock();
        let highest = |name: &str| adopted.highest_levels.get(name).copied().unwrap_or(0);
        features::SUPPORTED
            .into_iter()
            .map(|(name, own)| {
                (
                    name,
                    FeatureRange {
                        max: own.max.min(highest(name)),
                        ..own
                    },
                )
            })
            .collect()
    }

    /// Which entries this voter accepts. The answer does not change until the guard is dropped.
    pub(crate) async fn accepted_entries(&self) -> RwLockReadGuard<'_, AcceptedEntries> {
        self.accepted_entries.read().await
    }

    /// Waits briefly until the log is in a state that a release accepts, and keeps it there. The replica must stop
    /// afterwards.
    pub(crate) async fn settle(&self, raft: &Raft, metrics: &Metrics) {
        raft.runtime_config().elect(false);

        let mut is_releasable = false;
        let settled = async {
            loop {
                let mut accepted = self.accepted_entries.write().await;

                // The call fails only if the replica has stopped.
                let state = raft.with_raft_state(|state| {
                    (
                        state.log_ids.last().copied(),
                        state.vote_ref().leader_id.term,
                    )
                });

                let Ok((Some(last), term)) = state.await else {
                    return;
                };

                // The library stores how far the log is committed before it applies the entries.
                let is_committed = raft.metrics().borrow_watched().last_applied >= Some(last);
                let adopted = self.adopted.lock().clone();
                is_releasable =
                    is_committed || last == adopted.last || adopted.is_superseded(&last);

                // A new leader may need this voter to commit its first entry, without which it could not be released
                // itself.
                let is_needed = last.leader_id.term < term && metrics.live_leader().is_some();
                if is_releasable && !is_needed {
                    *accepted = AcceptedEntries::None;
                    return;
                }

                *accepted = AcceptedEntries::NeededForCommit;
                drop(accepted);
                sleep(SETTLING_CHECK).await;
            }
        };

        if timeout(SETTLING_MAX, settled).await.is_err() && !is_releasable {
            tracing::warn!(
                "the end of the metadata log is not known to be committed. Before `dohle storage release`, start this controller \
                 again while a majority of the voters runs Dohle, or a majority runs Apache Kafka"
            );
        }
    }
}

/// Looks for a leader among the voters that run Apache Kafka.
pub(crate) struct KafkaWatch {
    pub(crate) way_back: Arc<WayBack>,
    pub(crate) metrics: Metrics,
    pub(crate) link: Arc<dyn ReplicaLink>,
    pub(crate) environment: Environment,
    pub(crate) cluster_id: Arc<str>,
    pub(crate) own_id: i32,
    /// The folder of the metadata log.
    pub(crate) folder: PathBuf,
}

impl KafkaWatch {
    /// Runs until the task is aborted.
    pub(crate) async fn run(self) {
        let mut reported = None;
        loop {
            sleep(KAFKA_CHECK).await;

            if self.metrics.leads() || self.metrics.live_leader().is_some() {
                continue;
            }

            let others = self
                .metrics
                .voter_endpoints()
                .into_iter()
                .filter(|(id, _)| *id != self.own_id);
            let others: Vec<(i32, Endpoint)> = others
                .filter_map(|(id, it)| Some((id, it.0.into_iter().next()?)))
                .collect();
            let asked: Vec<_> = others
                .iter()
                .map(|(id, voter)| self.committed_in(*id, voter))
                .collect();

            let found = join_all(asked).await.into_iter().flatten().max();
            if found <= reported {
                continue;
            }

            let Some((epoch, leader)) = found else {
                continue;
            };

            reported = found;

            match self.record(epoch).await {
                Ok(()) => tracing::info!(
                    leader,
                    epoch,
                    "Apache Kafka leads the metadata quorum. This controller waits until a majority of the voters runs Dohle, or \
                     until it is stopped and released"
                ),
                Err(error) => {
                    tracing::warn!(%error, "cannot record that Apache Kafka has a leader")
                }
            }
        }
    }

    async fn record(&self, epoch: u64) -> io::Result<()> {
        let adopted = self.way_back.adopted.lock().clone();
        if epoch > adopted.kafka_committed_in {
            let adopted = AdoptedVoter {
                kafka_committed_in: epoch,
                ..adopted
            };
            let disk = Arc::clone(&self.environment.disk);
            let folder = self.folder.clone();
            self.environment
                .offload
                .run(move || adopted.write(&*disk, &folder))
                .await?;
            self.way_back.adopted.lock().kafka_committed_in = epoch;
        }

        Ok(())
    }

    /// The epoch and the id of the leader that a voter of Apache Kafka knows, if that leader has committed in its
    /// epoch. A leader has no high watermark before that.
    async fn committed_in(&self, id: i32, voter: &Endpoint) -> Option<(u64, i32)> {
        let (answer, addresses) = self.fetch(voter, 0).await?;
        let LeaderIdAndEpoch {
            leader_id,
            leader_epoch,
        } = answer.current_leader;

        // The leader may have become a voter after the end of this log.
        let leader = if leader_id == id {
            voter.clone()
        } else {
            let address = addresses
                .into_iter()
                .find(|address| address.node_id == leader_id)?;
            Endpoint {
                host: address.host,
                port: u16::try_from(address.port).ok()?,
                ..voter.clone()
            }
        };

        let (answer, _) = self.fetch(&leader, leader_epoch).await?;
        let has_committed =
            answer.error_code == ErrorCode::None.code() && answer.high_watermark > 0;
        if !has_committed {
            return None;
        }

        Some((u64::try_from(leader_epoch).ok()?, leader_id))
    }

    async fn fetch(
        &self,
        voter: &Endpoint,
        current_leader_epoch: i32,
    ) -> Option<(PartitionData, Vec<NodeEndpoint>)> {
        let partition = FetchPartition {
            current_leader_epoch,
            last_fetched_epoch: 0,
            partition_max_bytes: 1,
            ..Default::default()
        };

        // The replica id stays -1: with a voter's id, the request would count as its acknowledgement.
        let request = FetchRequest {
            cluster_id: Some(self.cluster_id.to_string()),
            max_bytes: 1,
            topics: vec![FetchTopic {
                topic_id: METADATA_TOPIC,
                partitions: vec![partition],
                ..Default::default()
            }],
            ..Default::default()
        };

        let response = self
            .link
            .fetch_from_kafka(voter.clone(), request, Instant::now() + ANSWER_MAX)
            .await?;

        Some((
            response
                .responses
                .into_iter()
                .next()?
                .partitions
                .into_iter()
                .next()?,
            response.node_endpoints,
        ))
    }
}
