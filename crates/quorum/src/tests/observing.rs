//! A broker that follows the metadata of Apache Kafka's controllers, and changes over to Dohle's and back.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use dohle_metadata::{Image, features};
use dohle_model::Uuid;
use dohle_protocol::messages::follow_metadata_response::MetadataEntry;
use dohle_protocol::messages::{
    FetchRequest, FetchResponse, FetchSnapshotRequest, FollowMetadataRequest,
    FollowMetadataResponse,
};
use dohle_protocol::records::metadata::{
    AbortTransactionRecord, BeginTransactionRecord, EndTransactionRecord, FeatureLevelRecord,
    MetadataRecord, NoOpRecord, TopicRecord,
};
use dohle_protocol::{ApiKey, ErrorCode, Message, Reader};
use dohle_seams::RandomnessExt;
use dohle_seams::simulated::SeededRandomness;
use futures_util::future::BoxFuture;
use parking_lot::Mutex;
use tokio::time::{Instant, sleep, timeout};

use super::kraft_leader::{FIRST_PORT, KraftLeader};
use super::wire::encode;
use super::{CLUSTER_ID, Machine, simulate};
use crate::consensus::codec;
use crate::{
    ControllerCall, ControllerKind, ControllerLink, ControllerResponse, EitherCall, EitherResponse,
    MetadataFollower, QuorumError,
};

const VOTERS: u16 = 3;

/// What the log means up to an offset, worked out without the translator.
#[derive(Clone, Debug, Default)]
struct Meaning {
    topics: BTreeSet<u64>,
    /// The topics of the open transaction.
    transaction: Option<BTreeSet<u64>>,
}

fn topic(number: u64) -> MetadataRecord {
    TopicRecord {
        name: number.to_string(),
        topic_id: Uuid((u128::from(number) + 2).to_be_bytes()),
    }
    .into()
}

fn level(name: &str, feature_level: i16) -> MetadataRecord {
    FeatureLevelRecord {
        name: name.to_owned(),
        feature_level,
    }
    .into()
}

fn topics_of(image: &Image) -> BTreeSet<u64> {
    image
        .topics()
        .map(|topic| topic.name.as_str().parse().unwrap())
        .collect()
}

#[derive(Clone, Debug)]
struct Controllers {
    log: KraftLeader,
    /// By the end offset of a batch.
    meanings: BTreeMap<i64, Meaning>,
    kind: ControllerKind,
    /// A deposed leader that has not noticed, and answers in place of its voter.
    deposed: Option<KraftLeader>,
    /// The epoch of voter 2 while it is cut off and stands for election again and again.
    inflated_epoch: Option<i32>,
    next_topic: u64,
    /// The number of denied requests, while the broker lacks ClusterAction.
    denials: Option<usize>,
    /// Whether the leader refuses requests, and still names itself.
    has_resigned: bool,
}

impl Controllers {
    fn new() -> Self {
        let meanings = BTreeMap::from([(0, Meaning::default())]);
        let log = KraftLeader::default();
        let kind = ControllerKind::Kafka;
        let mut controllers = Self {
            log,
            meanings,
            kind,
            deposed: None,
            inflated_epoch: None,
            next_topic: 0,
            denials: None,
            has_resigned: false,
        };

        controllers.elect(1, 0);
        controllers.append(&[level(features::METADATA_VERSION, 21)], Meaning::default());
        controllers.commit_all();
        controllers
    }

    fn meaning(&self) -> Meaning {
        self.meanings[&self.log.end_offset()].clone()
    }

    fn append(&mut self, records: &[MetadataRecord], meaning: Meaning) {
        self.log.append(records);
        self.meanings.insert(self.log.end_offset(), meaning);
    }

    fn create_topic(&mut self) {
        let mut meaning = self.meaning();
        self.next_topic += 1;
        meaning
            .transaction
            .as_mut()
            .unwrap_or(&mut meaning.topics)
            .insert(self.next_topic);

        self.append(
            &[NoOpRecord::default().into(), topic(self.next_topic)],
            meaning,
        );
    }

    fn begin_or_end_transaction(&mut self) {
        let mut meaning = self.meaning();
        if let Some(topics) = meaning.transaction.take() {
            meaning.topics.extend(topics);
            self.append(&[EndTransactionRecord::default().into()], meaning);
        } else {
            meaning.transaction = Some(BTreeSet::new());
            self.append(&[BeginTransactionRecord::default().into()], meaning);
        }
    }

    /// The new leader aborts the transaction that it finds open.
    fn elect(&mut self, id: i32, end_offset: i64) {
        self.log.elect(id, end_offset);
        self.meanings.retain(|end, _| *end <= end_offset);

        let mut meaning = self.meanings[&end_offset].clone();
        self.meanings.insert(end_offset + 1, meaning.clone());

        if meaning.transaction.take().is_some() {
            self.append(&[AbortTransactionRecord::default().into()], meaning);
        }
    }

    fn commit_all(&mut self) {
        self.log.committed = self.log.end_offset();
    }

    fn committed_records(&self) -> Vec<MetadataRecord> {
        let topics = self.meanings[&self.log.committed]
            .topics
            .iter()
            .copied()
            .map(topic);

        [level(features::METADATA_VERSION, 21)]
            .into_iter()
            .chain(topics)
            .collect()
    }

    fn take_snapshot(&mut self) {
        if self.meanings[&self.log.committed].transaction.is_none() {
            self.log.take_snapshot(&self.committed_records());
        }
    }

    fn change_over(&mut self) {
        self.elect(self.log.id, self.log.end_offset());
        self.commit_all();
        self.kind = if self.kind == ControllerKind::Kafka {
            ControllerKind::Dohle
        } else {
            ControllerKind::Kafka
        };

        if self.kind == ControllerKind::Kafka {
            self.take_snapshot();
            self.elect(self.log.id, self.log.end_offset());
        }
    }

    fn step(&mut self, random: &SeededRandomness) {
        let ends: Vec<i64> = self
            .meanings
            .range(self.log.committed..)
            .map(|(end, _)| *end)
            .collect();
        let some_end = ends[usize::try_from(random.below(ends.len() as u64)).unwrap()];

        match random.below(24) {
            0..=7 => self.create_topic(),
            8..=10 => self.begin_or_end_transaction(),
            11..=15 if some_end > self.log.epoch_start => self.log.committed = some_end,
            16 | 17 => {
                let id = i32::try_from(random.below(VOTERS.into())).unwrap();
                self.deposed =
                    (id != self.log.id && random.below(2) == 0).then(|| self.log.clone());
                self.elect(id, some_end);
            }
            18 | 19 => self.take_snapshot(),
            20 => self.inflated_epoch = Some(self.log.epoch + 5),
            21 => (self.deposed, self.inflated_epoch) = (None, None),
            22 if random.below(2) == 0 => self.change_over(),
            _ => {}
        }
    }

    /// The response of converted voters, whose entries have the offsets of Kafka's batches.
    fn follow(&self, request: &FollowMetadataRequest) -> FollowMetadataResponse {
        let epoch_at = |end| {
            self.log
                .batches
                .iter()
                .find(|it| it.end_offset == end)
                .map_or(-1, |it| it.epoch.into())
        };

        assert_eq!(
            request.entry_epoch,
            epoch_at(request.offset + 1),
            "the broker names the epoch of its last entry"
        );

        let missing: Vec<_> = self
            .meanings
            .range(request.offset + 1..=self.log.committed)
            .collect();
        let entries = missing.windows(2).map(|pair| {
            let mut records: Vec<_> = pair[1]
                .1
                .topics
                .difference(&pair[0].1.topics)
                .copied()
                .map(topic)
                .collect();

            records.push(level(features::METADATA_VERSION, 21));
            MetadataEntry {
                offset: pair[1].0 - 1,
                records: codec::encode_records(&records),
            }
        });

        FollowMetadataResponse {
            entries: entries.collect(),
            committed_offset: self.log.committed - 1,
            entry_epoch: epoch_at(self.log.committed),
            ..Default::default()
        }
    }
}

#[derive(Debug)]
struct Link {
    controllers: Mutex<Controllers>,
    active: Mutex<Option<u16>>,
    /// How often the follower has reported that the controller which it has asked leads.
    confirmations: Mutex<usize>,
    random: SeededRandomness,
    fetch_version: i16,
}

impl Link {
    fn new(seed: u64) -> Arc<Self> {
        let controllers = Mutex::new(Controllers::new());
        let random = SeededRandomness::new(seed);
        Arc::new(Self {
            controllers,
            active: Mutex::default(),
            confirmations: Mutex::default(),
            random,
            fetch_version: 17 + i16::from(seed % 2 == 1),
        })
    }

    fn follower(self: &Arc<Self>) -> MetadataFollower {
        let machine = Machine::new(0);
        MetadataFollower::start(
            Arc::clone(self) as _,
            &machine.environment(),
            &machine.config,
            CLUSTER_ID,
        )
    }

    fn answer(&self, call: &EitherCall) -> EitherResponse {
        let mut controllers = self.controllers.lock();
        let voter = self
            .active
            .lock()
            .unwrap_or(u16::try_from(call.turn % usize::from(VOTERS)).unwrap());

        if let Some(denials) = &mut controllers.denials {
            *denials += 1;

            let error_code = ErrorCode::ClusterAuthorizationFailed.code();
            let version = self.fetch_version;
            let body = encode(
                &FetchResponse {
                    error_code,
                    ..Default::default()
                },
                version,
            );

            let response = ControllerResponse {
                body,
                version,
                metadata_offset: None,
                is_repeated: false,
            };

            return EitherResponse::Kafka {
                address: (String::new(), FIRST_PORT + voter),
                response,
            };
        }

        let deposed = controllers
            .deposed
            .as_ref()
            .filter(|deposed| deposed.id == i32::from(voter));
        let mut log = deposed.unwrap_or(&controllers.log).clone();
        if voter == 2
            && controllers.log.id != 2
            && let Some(epoch) = controllers.inflated_epoch
        {
            log.id = -1;
            log.epoch = epoch;
        } else if deposed.is_none() && controllers.kind == ControllerKind::Dohle {
            let version = call.dohle.versions.max;
            let request =
                FollowMetadataRequest::decode(&mut Reader::new(&call.dohle.body(version)), version)
                    .unwrap();
            let body = encode(&controllers.follow(&request), version);
            return EitherResponse::Dohle(ControllerResponse {
                body,
                version,
                metadata_offset: None,
                is_repeated: false,
            });
        }

        let answers_as = if controllers.has_resigned {
            -1
        } else {
            voter.into()
        };

        let size_bytes = 40 + usize::try_from(self.random.below(600)).unwrap();
        let version = if call.kafka.api_key == ApiKey::Fetch {
            self.fetch_version
        } else {
            1
        };
        let request = call.kafka.body(version);
        let reader = &mut Reader::new(&request);
        let body = match call.kafka.api_key {
            ApiKey::Fetch => encode(
                &log.fetch(
                    answers_as,
                    &FetchRequest::decode(reader, version).unwrap(),
                    size_bytes,
                ),
                version,
            ),
            ApiKey::FetchSnapshot => {
                let request = FetchSnapshotRequest::decode(reader, version).unwrap();
                encode(
                    &log.fetch_snapshot(answers_as, &request, size_bytes),
                    version,
                )
            }
            other => panic!("{other:?} was meant for Kafka"),
        };

        let response = ControllerResponse {
            body,
            version,
            metadata_offset: None,
            is_repeated: false,
        };

        EitherResponse::Kafka {
            address: (String::new(), FIRST_PORT + voter),
            response,
        }
    }

    /// Waits until the follower has all that is committed.
    async fn caught_up(&self, follower: &MetadataFollower) {
        let mut subscription = follower.subscribe();
        let committed = self.controllers.lock().log.committed;
        let caught_up = async {
            while subscription.image().metadata_offset() + 1 < committed {
                subscription.next().await.unwrap();
            }
        };

        tokio::select! {
            outcome = timeout(Duration::from_secs(10), caught_up) => outcome.expect("the follower catches up"),
            failure = follower.failed() => panic!("{failure}"),
        }
    }
}

impl ControllerLink for Link {
    fn send(
        &self,
        call: ControllerCall,
        _: Instant,
    ) -> BoxFuture<'_, Result<ControllerResponse, QuorumError>> {
        panic!("{call:?} may reach either kind of controller")
    }

    fn send_either(
        &self,
        call: EitherCall,
        _: Instant,
    ) -> BoxFuture<'_, Result<EitherResponse, QuorumError>> {
        Box::pin(async move {
            let answer = self.answer(&call);
            sleep(Duration::from_millis(1 + self.random.below(30))).await;

            let is_lost =
                self.random.below(30) == 0 && call.dohle.api_key == ApiKey::FollowMetadata;
            if is_lost {
                Err(QuorumError::TimedOut)
            } else {
                Ok(answer)
            }
        })
    }

    fn on_kafka_response(&self, asked: &(String, u16), leader: Option<(String, u16)>) {
        *self.confirmations.lock() +=
            usize::from(leader.as_ref().is_some_and(|leader| leader.1 == asked.1));
        *self.active.lock() = leader.map(|(_, port)| port - FIRST_PORT);
    }
}

async fn follow_through_faults(seed: u64) {
    let link = Link::new(seed);
    let follower = link.follower();
    let mut subscription = follower.subscribe();
    let checks = async {
        while let Some(delta) = subscription.next().await {
            let controllers = link.controllers.lock();
            let end = delta.to.metadata_offset() + 1;
            assert!(
                end <= controllers.log.committed,
                "seed {seed}: offset {end} is not committed"
            );
            assert!(
                delta.from.metadata_offset() < delta.to.metadata_offset(),
                "seed {seed}"
            );
            assert_eq!(
                topics_of(&delta.to),
                controllers.meanings[&end].topics,
                "seed {seed}, offset {end}"
            );

            let touched: BTreeSet<_> = delta.touched.topics().collect();
            let is_told = |id| touched.contains(&id) || delta.from.topic_by_id(id).is_some();
            assert!(
                delta.to.topics().all(|topic| is_told(topic.id)),
                "seed {seed}: a new topic is not in the change"
            );
        }
    };

    let faults = async {
        for _ in 0..150 {
            link.controllers.lock().step(&link.random);
            sleep(Duration::from_millis(link.random.below(60))).await;
        }

        {
            let mut controllers = link.controllers.lock();
            controllers.deposed = None;
            controllers.inflated_epoch = None;
            controllers.create_topic();
            controllers.commit_all();
        }

        link.caught_up(&follower).await;
    };

    tokio::select! {
        biased;
        () = checks => panic!("seed {seed}: the subscription has ended"),
        () = faults => assert_eq!(follower.controller().kind(), link.controllers.lock().kind, "seed {seed}"),
    }
}

/// `SEEDS` sets the number of seeds.
#[test]
fn broker_sees_only_committed_metadata_through_elections_snapshots_and_change_overs() {
    let seeds = std::env::var("SEEDS").map_or(20, |seeds| seeds.parse().unwrap());
    for seed in 0..seeds {
        simulate(seed, follow_through_faults(seed));
    }
}

#[test]
fn broker_stops_if_kafka_lacks_what_it_has() {
    // A backup with as many elections since as make its epoch lower than, equal to and higher than the broker's.
    for (elections, words) in [
        (0, "an earlier epoch"),
        (1, "lack metadata"),
        (2, "lack metadata"),
    ] {
        simulate(0, async {
            let link = Link::new(0);
            let mut backup = link.controllers.lock().clone();
            link.controllers.lock().create_topic();
            link.controllers.lock().elect(1, 4);
            link.controllers.lock().commit_all();

            let follower = link.follower();
            link.caught_up(&follower).await;

            let before = follower.controller().image();

            for _ in 0..elections {
                backup.elect(1, backup.log.end_offset());
            }

            backup.commit_all();
            *link.controllers.lock() = backup;

            let failure = timeout(Duration::from_secs(100), follower.failed())
                .await
                .unwrap()
                .to_string();
            assert!(
                failure.contains(words) && failure.contains("Start this broker again"),
                "{failure}"
            );
            assert_eq!(follower.controller().image(), before);
        });
    }
}

#[test]
fn only_the_current_feature_levels_can_stop_a_broker() {
    simulate(0, async {
        let link = Link::new(0);
        let set = |value| {
            let mut controllers = link.controllers.lock();
            controllers.append(&[level("future.version", value)], Meaning::default());
            controllers.commit_all();
        };
        set(1);
        set(0);

        let follower = link.follower();
        link.caught_up(&follower).await;
        set(2);

        let failure = timeout(Duration::from_secs(10), follower.failed())
            .await
            .unwrap()
            .to_string();
        assert!(
            failure.contains("future.version=2, which this release does not support"),
            "{failure}"
        );
    });
}

#[test]
fn denied_broker_asks_rarely_and_goes_on_once_it_is_allowed() {
    simulate(0, async {
        let link = Link::new(0);
        let follower = link.follower();
        link.caught_up(&follower).await;
        link.controllers.lock().denials = Some(0);
        sleep(Duration::from_secs(100)).await;

        {
            let mut controllers = link.controllers.lock();
            let denials = controllers.denials.take().unwrap();
            assert!((20..30).contains(&denials), "{denials}");
            controllers.create_topic();
            controllers.commit_all();
        }

        link.caught_up(&follower).await;
    });
}

#[test]
fn leader_that_has_resigned_is_not_taken_for_the_active_controller() {
    simulate(0, async {
        let link = Link::new(0);
        let follower = link.follower();
        link.caught_up(&follower).await;
        link.controllers.lock().has_resigned = true;
        sleep(Duration::from_millis(100)).await;

        let before = *link.confirmations.lock();
        sleep(Duration::from_secs(2)).await;
        assert_eq!(*link.confirmations.lock(), before);
    });
}

#[test]
fn start_of_a_denied_broker_ends_with_the_remedy() {
    simulate(0, async {
        let link = Link::new(0);
        link.controllers.lock().denials = Some(0);

        let follower = link.follower();
        let failure = timeout(Duration::from_secs(61), follower.failed())
            .await
            .unwrap()
            .to_string();
        assert!(failure.contains("--operation ClusterAction"), "{failure}");
    });
}

#[test]
fn committed_offset_is_the_high_watermark_of_the_next_leader() {
    simulate(0, async {
        let link = Link::new(0);
        let follower = link.follower();
        link.caught_up(&follower).await;

        {
            let mut controllers = link.controllers.lock();
            controllers.create_topic();
            controllers.elect(0, 4);
            controllers.commit_all();
            controllers.create_topic();
        }

        assert_eq!(follower.controller().committed_offset().await.unwrap(), 4);
        assert_eq!(follower.controller().kafka_quorum().unwrap().leader_id, 0);
    });
}

#[test]
fn committed_offset_is_known_before_the_follower_has_noticed_kafka() {
    simulate(0, async {
        let link = Link::new(0);
        let follower = link.follower();
        let controller = follower.controller();
        assert_eq!(controller.kind(), ControllerKind::Dohle);
        assert_eq!(controller.committed_offset().await.unwrap(), 1);
    });
}
