//! A model of Apache Kafka's consensus (KIP-595, KIP-853), which keeps its state in Apache Kafka's files while it is
//! stopped.
//!
//! A request and its response take no time, but are lost where the wire is cut. Like Kafka 3.9, it has no pre-votes,
//! and so a voter in the minority keeps raising its epoch. A leader never resigns by itself, and goes on counting what
//! a voter has acknowledged before it left.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use bytes::Bytes;
use dohle_metadata::features::{METADATA_VERSION, READABLE_RECORDS};
use dohle_protocol::Writer;
use dohle_protocol::record_batch::{BatchBuilder, BatchHeader};
use dohle_protocol::records::control::{KRaftVersionRecord, LeaderChangeMessage, VotersRecord};
use dohle_protocol::records::metadata::register_broker_record::BrokerFeature;
use dohle_protocol::records::metadata::register_controller_record::ControllerFeature;
use dohle_protocol::records::metadata::{
    ConfigRecord, FeatureLevelRecord, MetadataRecord, NoOpRecord, RegisterBrokerRecord,
    RegisterControllerRecord,
};
use dohle_seams::Disk;
use dohle_seams::simulated::{SeededRandomness, SimulatedDisk};
use parking_lot::Mutex;
use serde_json::{Value, json};

use super::{BROKER, CHANGED_BROKER, History};
use crate::consensus::types::log_id;
use crate::kraft::translation::Translator;
use crate::store::snapshot::{self, SnapshotFile, parse_position};
use crate::tests::Machine;
use crate::tests::chaos::founder;
use crate::tests::wire::{KafkaLeader, Wire, encode};
use crate::{Endpoint, Endpoints};

/// The number of steps without a leader after which a voter may stand for election.
const PATIENCE: u32 = 6;

/// One batch of a log.
#[derive(Clone, Debug)]
struct Batch {
    bytes: Bytes,
    /// The metadata up to and including it.
    after: Translator,
}

/// A running controller.
#[derive(Debug)]
pub(super) struct KafkaVoter {
    epoch: i32,
    has_voted: bool,
    /// The voters in the configuration, or none.
    configured: BTreeSet<u16>,
    checkpoint: Translator,
    log: Vec<Batch>,
    high_watermark: i64,
    /// `Some` while it leads: where its epoch begins, and the end offset that each replica has acknowledged.
    leading: Option<(i64, BTreeMap<u16, i64>)>,
    silent_steps: u32,
}

impl KafkaVoter {
    fn end(&self) -> &Translator {
        self.log
            .last()
            .map_or(&self.checkpoint, |batch| &batch.after)
    }

    /// The metadata at the end of the checkpoint and of each batch.
    fn prefixes(&self) -> impl DoubleEndedIterator<Item = &Translator> {
        [&self.checkpoint]
            .into_iter()
            .chain(self.log.iter().map(|batch| &batch.after))
    }

    fn committed(&self) -> &Translator {
        self.prefixes()
            .rfind(|prefix| prefix.end_offset() <= self.high_watermark)
            .unwrap()
    }

    fn voters_at(&self, prefix: &Translator) -> BTreeSet<u16> {
        let ids = |record: &VotersRecord| {
            record
                .voters
                .iter()
                .map(|it| u16::try_from(it.voter_id).unwrap())
                .collect()
        };

        prefix
            .quorum()
            .voters
            .as_ref()
            .map_or_else(|| self.configured.clone(), ids)
    }

    fn voters(&self) -> BTreeSet<u16> {
        self.voters_at(self.end())
    }

    pub(super) fn learn(&mut self, epoch: i32) {
        if epoch > self.epoch {
            self.epoch = epoch;
            self.has_voted = false;
            self.leading = None;
        }
    }

    fn push(&mut self, bytes: Bytes) {
        let mut after = self.end().clone();
        if after.translate(&bytes).unwrap().is_some() {
            self.log.push(Batch { bytes, after });
        }
    }

    fn sealed(&self, batch: BatchBuilder) -> Bytes {
        let batch = batch.build();
        let prefix = BatchHeader::decode(&batch)
            .unwrap()
            .patched_prefix(self.end().end_offset(), self.epoch);

        [&prefix[..], &batch[BatchHeader::PREFIX_BYTES..]]
            .concat()
            .into()
    }

    pub(super) fn append(&mut self, records: Vec<MetadataRecord>) {
        let mut batch = BatchBuilder::default();
        for record in &records {
            batch.record(
                1_700_000_000_000 + self.end().end_offset(),
                None,
                Some(&frame(record)),
                &[],
            );
        }

        self.push(self.sealed(batch));
    }

    fn append_control(&mut self, records: &[(i16, Bytes)]) {
        let mut batch = BatchBuilder::default().control();
        for (kind, value) in records {
            batch.record(
                1_700_000_000_000,
                Some(&[[0, 0], kind.to_be_bytes()].concat()),
                Some(value),
                &[],
            );
        }

        self.push(self.sealed(batch));
    }

    /// Replaces the committed batches by a checkpoint.
    pub(super) fn take_checkpoint(&mut self) {
        self.checkpoint = self.committed().clone();
        let end = self.checkpoint.end_offset();
        self.log.retain(|batch| batch.after.end_offset() > end);
    }

    /// Starts from the files. `None` if `quorum-state` makes Apache Kafka exit.
    pub(super) fn load(disk: &Arc<SimulatedDisk>) -> Option<Self> {
        let folder = Machine::folder();
        let state: Value =
            serde_json::from_slice(&disk.read_to_end(&folder.join("quorum-state")).unwrap())
                .unwrap();
        let epoch = i32::try_from(state.get("leaderEpoch")?.as_i64()?).unwrap();

        let batches = |name: &str| {
            let file = SnapshotFile {
                disk: Arc::clone(disk) as Arc<dyn Disk>,
                path: folder.join(name),
            };
            let mut batches = file.batches().unwrap();
            std::iter::from_fn(|| Some(batches.next().unwrap()?.1)).collect::<Vec<_>>()
        };

        let names: Vec<String> = disk
            .list(&folder)
            .unwrap()
            .into_iter()
            .map(|entry| entry.name)
            .collect();

        let checkpoint = match names
            .iter()
            .filter_map(|name| Some((parse_position(name)?, name)))
            .max()
        {
            Some(((end, epoch), name)) => Translator::from_checkpoint(
                end.try_into().unwrap(),
                epoch.try_into().unwrap(),
                &batches(name),
            )
            .unwrap(),
            None => Translator::default(),
        };

        let configured = state
            .get("currentVoters")
            .and_then(Value::as_array)
            .into_iter()
            .flatten();
        let mut voter = Self {
            epoch,
            has_voted: state["votedId"] != -1 || state["leaderId"] != -1,
            configured: configured
                .map(|voter| u16::try_from(voter["voterId"].as_i64().unwrap()).unwrap())
                .collect(),
            high_watermark: checkpoint.end_offset(),
            checkpoint,
            log: Vec::new(),
            leading: None,
            silent_steps: 0,
        };

        for batch in names
            .iter()
            .filter(|name| name.ends_with(".log"))
            .flat_map(|name| batches(name))
        {
            voter.push(batch);
        }

        assert!(
            voter.epoch >= voter.end().epoch(),
            "the epoch has fallen behind the log"
        );

        Some(voter)
    }

    fn store(&self, disk: &SimulatedDisk) {
        let folder = Machine::folder();
        disk.create_directories(&folder).unwrap();

        for parent in folder.ancestors().skip(1) {
            disk.sync_directory(parent).unwrap();
        }

        for file in disk
            .list(&folder)
            .unwrap()
            .into_iter()
            .filter(|entry| !entry.is_directory)
        {
            disk.remove_file(&folder.join(file.name)).unwrap();
        }

        let start = self.checkpoint.end_offset();
        if start > 0 {
            let last = log_id(
                self.checkpoint.epoch().try_into().unwrap(),
                (start - 1).try_into().unwrap(),
            );

            let frames: Vec<Bytes> = self
                .checkpoint
                .image()
                .to_records()
                .iter()
                .map(frame)
                .collect();

            snapshot::write_for_kafka(
                disk,
                &folder,
                &last,
                start,
                self.checkpoint.quorum(),
                &frames,
            )
            .unwrap();
        }

        let segment: Vec<u8> = self
            .log
            .iter()
            .flat_map(|batch| batch.bytes.to_vec())
            .collect();
        disk.replace_file(&folder.join(format!("{start:020}.log")), &segment)
            .unwrap();

        let voters: Vec<Value> = self
            .configured
            .iter()
            .map(|id| json!({ "voterId": id }))
            .collect();
        let voted = if self.has_voted { 0 } else { -1 };
        let state = json!({ "leaderId": -1, "leaderEpoch": self.epoch, "votedId": voted, "currentVoters": voters });
        disk.replace_file(&folder.join("quorum-state"), state.to_string().as_bytes())
            .unwrap();
    }
}

fn frame(record: &MetadataRecord) -> Bytes {
    let mut writer = Writer::new();
    record.encode_frame(&mut writer);
    writer.into_bytes()
}

fn leader_change() -> (i16, Bytes) {
    (
        LeaderChangeMessage::TYPE,
        encode(&LeaderChangeMessage::default(), 0),
    )
}

fn voters_record(voters: &BTreeSet<u16>) -> (i16, Bytes) {
    let endpoints = |port| {
        Endpoints(vec![Endpoint {
            listener: "CONTROLLER".to_owned(),
            host: "h".to_owned(),
            port,
        }])
    };

    let voters = voters
        .iter()
        .map(|node| snapshot::voter(&founder(*node), &endpoints(*node)))
        .collect();

    (
        VotersRecord::TYPE,
        encode(&VotersRecord { version: 0, voters }, 0),
    )
}

/// The registration of a broker that runs this release.
pub(super) fn dohle_broker(broker_id: i32, broker_epoch: i64) -> RegisterBrokerRecord {
    let feature = BrokerFeature {
        name: READABLE_RECORDS.0.to_owned(),
        min_supported_version: 0,
        max_supported_version: 1,
    };

    RegisterBrokerRecord {
        broker_id,
        broker_epoch,
        fenced: true,
        features: vec![feature],
        ..Default::default()
    }
}

/// The controllers that run Apache Kafka.
#[derive(Debug)]
pub(super) struct Kraft {
    pub(super) voters: BTreeMap<u16, KafkaVoter>,
    wire: Arc<Wire>,
    history: Arc<Mutex<History>>,
}

impl Kraft {
    /// Voters of Kafka 4.3 that have completed the first epoch.
    pub(super) fn found(
        size: u16,
        is_dynamic: bool,
        wire: Arc<Wire>,
        history: Arc<Mutex<History>>,
    ) -> Self {
        let nodes: BTreeSet<u16> = (1..=size).collect();
        let found = |node: &u16| {
            let mut voter = KafkaVoter {
                epoch: 1,
                has_voted: true,
                configured: if is_dynamic {
                    BTreeSet::new()
                } else {
                    nodes.clone()
                },
                checkpoint: Translator::default(),
                log: Vec::new(),
                high_watermark: 0,
                leading: None,
                silent_steps: PATIENCE,
            };

            let version = (
                KRaftVersionRecord::TYPE,
                encode(
                    &KRaftVersionRecord {
                        version: 0,
                        k_raft_version: 1,
                    },
                    0,
                ),
            );

            voter.append_control(
                &[leader_change(), version, voters_record(&nodes)]
                    [..if is_dynamic { 3 } else { 1 }],
            );

            let name = METADATA_VERSION.to_owned();
            let features = vec![ControllerFeature {
                name: name.clone(),
                min_supported_version: 7,
                max_supported_version: 30,
            }];

            let mut records = vec![
                FeatureLevelRecord {
                    name,
                    feature_level: 29,
                }
                .into(),
                dohle_broker(CHANGED_BROKER, 2).into(),
            ];

            records.extend(nodes.iter().map(|id| {
                let controller_id = i32::from(*id);
                let features = features.clone();
                MetadataRecord::from(RegisterControllerRecord {
                    controller_id,
                    features,
                    ..Default::default()
                })
            }));

            voter.append(records);
            (*node, voter)
        };

        Self {
            voters: nodes.iter().map(found).collect(),
            wire,
            history,
        }
    }

    pub(super) fn stop(&mut self, node: u16, disk: &SimulatedDisk) {
        if let Some(voter) = self.voters.remove(&node) {
            voter.store(disk);
            self.wire.kafka_leaders.lock().remove(&node);
        }
    }

    fn leaders(&mut self) -> impl Iterator<Item = (&u16, &mut KafkaVoter)> {
        self.voters
            .iter_mut()
            .filter(|(_, voter)| voter.leading.is_some())
    }

    /// Every leader appends a setting, in a batch of one to three records.
    pub(super) fn change(&mut self, name: &str, random: u64) {
        let resource_name = CHANGED_BROKER.to_string();
        let name = name.to_owned();
        let value = Some("1".to_owned());
        let setting = ConfigRecord {
            resource_type: BROKER,
            resource_name,
            name,
            value,
        };

        for (_, leader) in self.leaders() {
            let padding = (0..random % 3).map(|_| NoOpRecord::default().into());
            leader.append(
                [setting.clone().into()]
                    .into_iter()
                    .chain(padding)
                    .collect(),
            );
        }
    }

    /// Every leader that may do so adds or removes a voter. A new one must have caught up.
    pub(super) fn change_voters(&mut self, node: u16) {
        for (id, leader) in self.leaders() {
            let (start, acknowledged) = leader.leading.as_ref().unwrap();
            let mut voters = leader.voters();
            let is_settled =
                leader.high_watermark > *start && leader.voters_at(leader.committed()) == voters;
            let has_caught_up = acknowledged.get(&node) >= Some(&leader.high_watermark);
            let is_changed = if voters.remove(&node) {
                voters.len() > 1
            } else {
                has_caught_up && voters.insert(node)
            };

            if is_settled && is_changed && node != *id {
                leader.append_control(&[voters_record(&voters)]);
            }
        }
    }

    /// Most voters fetch, and some of those without a leader stand for election.
    pub(super) fn step(&mut self, randomness: &SeededRandomness) {
        for node in self.voters.keys().copied().collect::<Vec<_>>() {
            let mut voter = self.voters.remove(&node).unwrap();
            let reached: Vec<u16> = self
                .voters
                .keys()
                .copied()
                .filter(|other| !self.wire.is_cut(node, *other) && !self.wire.is_cut(*other, node))
                .collect();

            if voter.leading.is_some() {
                self.commit(node, &mut voter);
            } else if !randomness.next().is_multiple_of(4) {
                voter.silent_steps += 1;
                self.fetch(node, &mut voter, &reached);

                if voter.silent_steps > PATIENCE
                    && randomness.next().is_multiple_of(3)
                    && voter.voters().contains(&node)
                {
                    self.stand_for_election(node, &mut voter, &reached);
                }
            }

            self.voters.insert(node, voter);
        }

        let leader = self
            .leaders()
            .max_by_key(|(_, leader)| leader.epoch)
            .map(|(id, leader)| {
                let has_committed = leader
                    .leading
                    .as_ref()
                    .is_some_and(|(start, _)| leader.high_watermark > *start);

                KafkaLeader {
                    id: *id,
                    epoch: leader.epoch,
                    high_watermark: if has_committed {
                        leader.high_watermark
                    } else {
                        -1
                    },
                }
            });

        let informed = self.voters.iter().filter_map(|(node, voter)| {
            Some((*node, leader.filter(|it| it.epoch == voter.epoch)?))
        });
        *self.wire.kafka_leaders.lock() = informed.collect();
    }

    fn stand_for_election(&mut self, node: u16, candidate: &mut KafkaVoter, reached: &[u16]) {
        candidate.learn(candidate.epoch + 1);
        candidate.has_voted = true;
        candidate.silent_steps = 0;

        let voters = candidate.voters();
        let position = |voter: &KafkaVoter| (voter.end().epoch(), voter.end().end_offset());
        let mut votes = 1;
        for other in reached.iter().filter(|other| voters.contains(other)) {
            let voter = self.voters.get_mut(other).unwrap();
            if voter.epoch > candidate.epoch {
                return candidate.learn(voter.epoch);
            }

            voter.learn(candidate.epoch);

            if !voter.has_voted && position(candidate) >= position(voter) {
                voter.has_voted = true;
                voter.silent_steps = 0;
                votes += 1;
            }
        }

        if votes > voters.len() / 2 {
            self.history
                .lock()
                .on_leader(candidate.epoch.try_into().unwrap(), (node, true));
            candidate.leading = Some((candidate.end().end_offset(), BTreeMap::new()));
            candidate.append_control(&[leader_change()]);
        }
    }

    /// The request acknowledges what the follower has, and the response brings a checkpoint, a divergence or some
    /// batches.
    fn fetch(&mut self, node: u16, follower: &mut KafkaVoter, reached: &[u16]) {
        let leaders = self.leaders().filter(|(id, _)| reached.contains(id));
        let Some((_, leader)) = leaders.max_by_key(|(_, leader)| leader.epoch) else {
            return;
        };
        if follower.epoch > leader.epoch {
            return leader.learn(follower.epoch);
        }

        follower.learn(leader.epoch);
        follower.has_voted = true;
        follower.silent_steps = 0;

        let position = |prefix: &Translator| (prefix.epoch(), prefix.end_offset());
        let (epoch, end) = position(follower.end());
        let Some(common) = leader
            .prefixes()
            .position(|prefix| position(prefix) == (epoch, end))
        else {
            let start = &leader.checkpoint;
            if end <= start.end_offset() || epoch < start.epoch() {
                assert!(
                    follower.high_watermark <= start.end_offset(),
                    "voter {node} would lose committed records"
                );

                follower.checkpoint = start.clone();
                follower.log = Vec::new();
                follower.high_watermark = start.end_offset();
            } else {
                assert!(
                    end > follower.high_watermark,
                    "voter {node} would truncate committed records"
                );
                follower.log.pop();
            }

            return;
        };

        leader.leading.as_mut().unwrap().1.insert(node, end);
        follower
            .log
            .extend(leader.log[common..].iter().take(4).cloned());
        follower.high_watermark = follower
            .high_watermark
            .max(leader.high_watermark.min(follower.end().end_offset()));
    }

    fn commit(&self, node: u16, leader: &mut KafkaVoter) {
        let (start, acknowledged) = leader.leading.as_ref().unwrap();
        let end = |voter: &u16| {
            if *voter == node {
                leader.end().end_offset()
            } else {
                acknowledged.get(voter).copied().unwrap_or(0)
            }
        };

        let mut ends: Vec<i64> = leader.voters().iter().map(end).collect();
        ends.sort_unstable();

        let of_majority = ends[(ends.len() - 1) / 2];
        if of_majority > leader.high_watermark.max(*start) {
            leader.high_watermark = of_majority;
            self.history.lock().on_committed(leader.committed().image());
        }
    }
}
