//! Connects the replicas of a test by the ports of their controllers.

use std::collections::{BTreeMap, BTreeSet};
use std::net::Ipv4Addr;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use dohle_metadata::features::{METADATA_VERSION, SHARE_VERSION, STREAMS_VERSION, SUPPORTED};
use dohle_protocol::messages::fetch_response::{
    FetchableTopicResponse, LeaderIdAndEpoch, NodeEndpoint, PartitionData,
};
use dohle_protocol::messages::{
    AddRaftVoterRequest, ConsensusRequest, ConsensusResponse, FetchRequest, FetchResponse,
    RemoveRaftVoterRequest, UpdateRaftVoterRequest,
};
use dohle_protocol::{ApiKey, ErrorCode, Message, Reader, Writer};
use dohle_seams::simulated::SeededRandomness;
use futures_util::future::BoxFuture;
use parking_lot::Mutex;
use tokio::time::{Instant, sleep, sleep_until, timeout_at};

use crate::consensus::voter_changes::VoterRequest;
use crate::{
    ControllerCall, ControllerLink, ControllerResponse, Endpoint, Lane, MetadataFeed, QuorumError,
    ReplicaLink, ReplicaService,
};

/// The network. Without [`delays`](Self::delay), messages arrive at once.
#[derive(Debug, Default)]
pub(super) struct Wire {
    services: Mutex<BTreeMap<u16, ReplicaService>>,
    /// The sender and the recipient of messages that are lost.
    cuts: Mutex<BTreeSet<(u16, u16)>>,
    delays: Mutex<Option<(SeededRandomness, Duration)>>,
    /// The additional time that a part of a snapshot takes.
    snapshot_delay: Mutex<Duration>,
    feeds: Mutex<BTreeMap<u16, MetadataFeed>>,
    /// The replicas that run a release without share groups, streams groups and the levels of Kafka 4.4.
    pub(super) earlier: Mutex<BTreeSet<u16>>,
    /// The leader that each voter of Apache Kafka knows.
    pub(super) kafka_leaders: Mutex<BTreeMap<u16, KafkaLeader>>,
}

/// A leader that runs Apache Kafka.
#[derive(Clone, Copy, Debug)]
pub(super) struct KafkaLeader {
    pub(super) id: u16,
    pub(super) epoch: i32,
    /// -1 until it has committed in its epoch.
    pub(super) high_watermark: i64,
}

impl Wire {
    pub(super) fn connect(&self, port: u16, service: ReplicaService) {
        self.services.lock().insert(port, service);
    }

    pub(super) fn disconnect(&self, port: u16) {
        self.services.lock().remove(&port);
        self.feeds.lock().remove(&port);
    }

    /// Lets brokers follow the metadata of a replica while it leads.
    pub(super) fn feed_brokers(&self, port: u16, feed: MetadataFeed) {
        self.feeds.lock().insert(port, feed);
    }

    pub(super) fn delay_snapshots(&self, delay: Duration) {
        *self.snapshot_delay.lock() = delay;
    }

    /// The replica that takes itself for the leader. There may be two for a moment, of which any can be found.
    fn active(&self) -> Option<(u16, ReplicaService)> {
        let services = self.services.lock();
        let mut active = services
            .iter()
            .filter(|(_, service)| service.changes.metrics.leads());

        active
            .next()
            .map(|(port, service)| (*port, service.clone()))
    }

    /// Loses all messages in this direction until [`mend`](Self::mend).
    pub(super) fn cut(&self, from: u16, to: u16) {
        self.cuts.lock().insert((from, to));
    }

    pub(super) fn is_cut(&self, from: u16, to: u16) -> bool {
        self.cuts.lock().contains(&(from, to))
    }

    pub(super) fn mend(&self, from: u16, to: u16) {
        self.cuts.lock().remove(&(from, to));
    }

    /// Delays every message by up to `max`.
    pub(super) fn delay(&self, seed: u64, max: Duration) {
        *self.delays.lock() = Some((SeededRandomness::new(seed), max));
    }

    /// Takes a message to the other side, or loses it.
    async fn pass(&self, from: u16, to: u16, deadline: Instant) {
        let delay = self.delays.lock().as_ref().map(|(randomness, max)| {
            let share = u32::try_from(randomness.next() % 1000).unwrap();
            *max * share / 1000
        });
        if let Some(delay) = delay {
            sleep(delay).await;
        }

        if self.cuts.lock().contains(&(from, to)) {
            sleep_until(deadline).await;
        }
    }
}

/// The way from one replica to the others.
#[derive(Debug)]
pub(super) struct Line {
    pub(super) from: u16,
    pub(super) wire: Arc<Wire>,
}

impl ReplicaLink for Line {
    fn exchange(
        &self,
        to: Endpoint,
        lane: Lane,
        message: ConsensusRequest,
        deadline: Instant,
    ) -> BoxFuture<'_, Result<ConsensusResponse, QuorumError>> {
        let exchange = async move {
            if lane == Lane::Snapshots {
                let delay = *self.wire.snapshot_delay.lock();
                sleep(delay).await;
            }

            self.wire.pass(self.from, to.port, deadline).await;

            let service = self.wire.services.lock().get(&to.port).cloned();
            let service =
                service.ok_or_else(|| QuorumError::Unreachable("no such replica".to_owned()))?;
            let response = service.answer(message, Ipv4Addr::LOCALHOST.into()).await;
            self.wire.pass(to.port, self.from, deadline).await;

            Ok(response)
        };

        Box::pin(async move {
            timeout_at(deadline, exchange)
                .await
                .map_err(|_| QuorumError::TimedOut)?
        })
    }

    fn supported_features(
        &self,
        of: Endpoint,
        _: Instant,
    ) -> BoxFuture<'_, Option<BTreeMap<String, i16>>> {
        let answers = self.wire.services.lock().contains_key(&of.port)
            && !self.wire.is_cut(self.from, of.port);
        let is_earlier = self.wire.earlier.lock().contains(&of.port);
        let known = SUPPORTED
            .into_iter()
            .filter(|(name, _)| !is_earlier || ![SHARE_VERSION, STREAMS_VERSION].contains(name));

        let highest = |name: &str, max: i16| {
            if is_earlier && name == METADATA_VERSION {
                30
            } else {
                max
            }
        };

        let levels = known
            .map(|(name, range)| (name.to_owned(), highest(name, range.max)))
            .collect();
        Box::pin(std::future::ready(answers.then_some(levels)))
    }

    fn fetch_from_kafka(
        &self,
        of: Endpoint,
        request: FetchRequest,
        _: Instant,
    ) -> BoxFuture<'_, Option<FetchResponse>> {
        assert_eq!(
            (request.replica_id, request.replica_state.replica_id),
            (-1, -1),
            "Apache Kafka would count it as a vote"
        );

        let leader = if self.wire.is_cut(self.from, of.port) {
            None
        } else {
            self.wire.kafka_leaders.lock().get(&of.port).copied()
        };

        let response = leader.map(
            |KafkaLeader {
                 id,
                 epoch,
                 high_watermark,
             }| {
                let is_served =
                    id == of.port && request.topics[0].partitions[0].current_leader_epoch == epoch;
                let partition = PartitionData {
                    error_code: if is_served {
                        ErrorCode::None
                    } else {
                        ErrorCode::FencedLeaderEpoch
                    }
                    .code(),
                    high_watermark: if is_served { high_watermark } else { -1 },
                    current_leader: LeaderIdAndEpoch {
                        leader_id: id.into(),
                        leader_epoch: epoch,
                    },
                    ..Default::default()
                };

                FetchResponse {
                    responses: vec![FetchableTopicResponse {
                        partitions: vec![partition],
                        ..Default::default()
                    }],
                    node_endpoints: vec![NodeEndpoint {
                        node_id: id.into(),
                        host: of.host,
                        port: id.into(),
                        rack: None,
                    }],
                    ..Default::default()
                }
            },
        );

        Box::pin(std::future::ready(response))
    }
}

/// Finds the active controller, and answers requests while the members change or the metadata is followed.
impl ControllerLink for Line {
    fn send(
        &self,
        call: ControllerCall,
        deadline: Instant,
    ) -> BoxFuture<'_, Result<ControllerResponse, QuorumError>> {
        let api_key = call.api_key;
        let version = call.versions.max;
        let body = call.body(call.versions.max);
        let sent = async move {
            let no_controller = || QuorumError::Unreachable("no controller is active".to_owned());
            let (port, service) = self.wire.active().ok_or_else(no_controller)?;
            self.wire.pass(self.from, port, deadline).await;

            let mut reader = Reader::new(&body);
            let answer = match api_key {
                ApiKey::FollowMetadata => {
                    let feed = self
                        .wire
                        .feeds
                        .lock()
                        .get(&port)
                        .cloned()
                        .ok_or_else(no_controller)?;

                    encode(
                        &feed
                            .follow(Message::decode(&mut reader, version).unwrap())
                            .await,
                        version,
                    )
                }
                ApiKey::Consensus => {
                    let request = Message::decode(&mut reader, version).unwrap();
                    encode(
                        &service.answer(request, Ipv4Addr::LOCALHOST.into()).await,
                        version,
                    )
                }
                ApiKey::AddRaftVoter => {
                    change::<AddRaftVoterRequest>(&service, &mut reader, version).await
                }
                ApiKey::RemoveRaftVoter => {
                    change::<RemoveRaftVoterRequest>(&service, &mut reader, version).await
                }
                ApiKey::UpdateRaftVoter => {
                    change::<UpdateRaftVoterRequest>(&service, &mut reader, version).await
                }
                other => panic!("{other:?}"),
            };

            self.wire.pass(port, self.from, deadline).await;
            Ok(ControllerResponse {
                body: answer,
                version,
                metadata_offset: None,
                is_repeated: false,
            })
        };

        Box::pin(async move {
            timeout_at(deadline, sent)
                .await
                .map_err(|_| QuorumError::TimedOut)?
        })
    }
}

async fn change<Q: VoterRequest>(
    service: &ReplicaService,
    reader: &mut Reader<'_>,
    version: i16,
) -> Bytes {
    encode(
        &service
            .changes
            .respond(&Q::decode(reader, version).unwrap())
            .await,
        version,
    )
}

pub(super) fn encode<R: Message>(response: &R, version: i16) -> Bytes {
    let mut writer = Writer::new();
    response.encode(&mut writer, version);
    writer.into_bytes()
}
