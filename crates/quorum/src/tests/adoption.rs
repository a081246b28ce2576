//! The metadata of an Apache Kafka changes hands, with an interruption at every operation of the disk.

use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use dohle_metadata::config_resource_type::GROUP;
use dohle_metadata::founding::Founding;
use dohle_metadata::{Image, features};
use dohle_model::Uuid;
use dohle_protocol::messages::broker_registration_request::Feature;
use dohle_protocol::messages::create_topics_request::{CreatableTopic, CreatableTopicConfig};
use dohle_protocol::messages::{
    BrokerRegistrationRequest, CreateTopicsRequest, DeleteTopicsRequest,
};
use dohle_protocol::mirrors::MirrorState;
use dohle_protocol::record_batch::{BatchBuilder, BatchHeader};
use dohle_protocol::records::metadata::client_quota_record::EntityData;
use dohle_protocol::records::metadata::mirror_record::{MirrorEntry, ReadOnlyEntry, TopicEntry};
use dohle_protocol::records::metadata::{
    AbortTransactionRecord, AccessControlEntryRecord, BeginTransactionRecord, ClientQuotaRecord,
    ConfigRecord, DelegationTokenRecord, EndTransactionRecord, FeatureLevelRecord, MetadataRecord,
    MirrorRecord, NoOpRecord, PartitionRecord, ProducerIdsRecord, RegisterBrokerRecord,
    TopicRecord, UserScramCredentialRecord,
};
use dohle_protocol::{ErrorCode, Writer};
use dohle_seams::simulated::SimulatedDisk;
use dohle_seams::{Disk, Offload};

use super::{DIRECTORY, Machine, contents, create_topic, simulate};
use crate::consensus::types::log_id;
use crate::kraft::adoption::read_kafkas;
use crate::kraft::translation::KafkaQuorum;
use crate::store::folder::{INITIAL_SNAPSHOT, Owner, owner};
use crate::store::snapshot;
use crate::{
    Adoption, FileStore, MetadataLogStore, NewCluster, QuorumError, Release, ReleaseTarget,
    ReplicaKey, has_metadata_log,
};

const REPLICA: ReplicaKey = ReplicaKey {
    id: 1,
    directory: DIRECTORY,
};
const VOTE: &str = r#"{"clusterId":"","leaderId":1,"leaderEpoch":4,"votedId":-1,"appliedOffset":0,"currentVoters":[{"voterId":1}],"data_version":0}"#;

/// Runs the work at once.
#[derive(Debug)]
struct AtOnce;

impl Offload for AtOnce {
    fn spawn(&self, work: Box<dyn FnOnce() + Send>) {
        work();
    }

    fn pool(&self, _: &'static str, _: usize) -> Arc<dyn Offload> {
        Arc::new(Self)
    }

    fn pause(&self, _: Duration) {}
}

pub(super) fn open_store(
    disk: &Arc<SimulatedDisk>,
) -> impl Fn(&Path) -> io::Result<Arc<dyn MetadataLogStore>> + use<> {
    let disk = Arc::clone(disk);
    move |folder| Ok(Arc::new(FileStore::open(&*disk, Arc::new(AtOnce), folder)?))
}

/// The batches of a metadata log.
#[derive(Default)]
struct Log {
    bytes: Vec<u8>,
    next_offset: i64,
}

impl Log {
    /// Adds a batch, in epoch 3.
    fn push(&mut self, records: impl IntoIterator<Item = MetadataRecord>) {
        let mut batch = BatchBuilder::default();
        for record in records {
            let mut frame = Writer::new();
            record.encode_frame(&mut frame);
            batch.record(1_700_000_000_000, None, Some(frame.as_slice()), &[]);
        }

        let count = batch.count();
        let batch = batch.build();
        self.bytes.extend(
            BatchHeader::decode(&batch)
                .unwrap()
                .patched_prefix(self.next_offset, 3),
        );
        self.bytes.extend(&batch[BatchHeader::PREFIX_BYTES..]);
        self.next_offset += i64::from(count);
    }
}

fn feature(name: &str, feature_level: i16) -> MetadataRecord {
    FeatureLevelRecord {
        name: name.to_owned(),
        feature_level,
    }
    .into()
}

fn topic(name: &str, id: u8) -> Vec<MetadataRecord> {
    let topic_id = Uuid([id; 16]);
    let partition = |partition_id| PartitionRecord {
        partition_id,
        topic_id,
        replicas: vec![1],
        isr: vec![1],
        leader: 1,
        leader_epoch: 6,
        partition_epoch: 9,
        directories: vec![DIRECTORY.0],
        ..Default::default()
    };

    let config = ConfigRecord {
        resource_type: 2,
        resource_name: name.to_owned(),
        name: "retention.ms".to_owned(),
        value: Some("1000".to_owned()),
    };

    vec![
        TopicRecord {
            name: name.to_owned(),
            topic_id,
        }
        .into(),
        partition(0).into(),
        partition(1).into(),
        config.into(),
    ]
}

fn begin() -> MetadataRecord {
    BeginTransactionRecord::default().into()
}

/// Everything that an Apache Kafka may write, in 4 batches. The last one completes a metadata transaction.
fn usual_log() -> Log {
    let mut log = Log::default();
    let levels = [
        ("metadata.version", 30),
        ("share.version", 1),
        ("later.version", 1),
        ("transaction.version", 2),
    ];

    log.push(
        [begin()]
            .into_iter()
            .chain(levels.map(|(name, level)| feature(name, level))),
    );

    let broker = RegisterBrokerRecord {
        broker_id: 1,
        broker_epoch: 5,
        incarnation_id: Uuid([1; 16]),
        log_dirs: vec![DIRECTORY.0],
        ..Default::default()
    };

    log.push([EndTransactionRecord::default().into(), broker.into()]);
    log.push(topic("orders", 1));
    log.push([begin()].into_iter().chain(topic("aborted", 2)));

    log.push([
        AbortTransactionRecord::default().into(),
        ProducerIdsRecord {
            broker_id: 1,
            broker_epoch: 5,
            next_producer_id: 3000,
        }
        .into(),
        begin(),
    ]);

    log.push(topic("payments", 3));
    log.push([EndTransactionRecord::default().into()]);
    log
}

fn write(disk: &SimulatedDisk, name: &str, bytes: &[u8]) {
    disk.create_directories(&Machine::folder()).unwrap();
    disk.replace_file(&Machine::folder().join(name), bytes)
        .unwrap();
}

/// The folder of an Apache Kafka with this log.
fn write_folder(disk: &SimulatedDisk, log: &Log) {
    write(disk, "00000000000000000000.log", &log.bytes);
    write(disk, "quorum-state", VOTE.as_bytes());
    write(disk, "leader-epoch-checkpoint", b"0\n1\n3 0\n");
}

fn plan(disk: &Arc<SimulatedDisk>) -> Result<Adoption, String> {
    let disk = Arc::clone(disk) as Arc<dyn Disk>;
    Adoption::plan(&disk, Path::new("/data"), REPLICA).map_err(|error| error.to_string())
}

fn adopt(disk: &Arc<SimulatedDisk>) -> Result<(), String> {
    plan(disk)?
        .carry_out(&open_store(disk))
        .map_err(|error| error.to_string())
}

fn release(disk: &Arc<SimulatedDisk>) -> Result<(), String> {
    release_to(disk, &ReleaseTarget::default())
}

fn release_to(disk: &Arc<SimulatedDisk>, target: &ReleaseTarget) -> Result<(), String> {
    let shared = Arc::clone(disk) as Arc<dyn Disk>;
    let release = Release::plan(
        &shared,
        Path::new("/data"),
        REPLICA,
        target,
        &open_store(disk),
    );

    release
        .and_then(|release| release.carry_out())
        .map_err(|error| error.to_string())
}

fn kafkas_image(disk: &Arc<SimulatedDisk>) -> Result<Arc<Image>, String> {
    let disk = Arc::clone(disk) as Arc<dyn Disk>;
    read_kafkas(&disk, &Machine::folder())
        .map(|metadata| metadata.image)
        .map_err(|error| error.to_string())
}

fn owner_of(disk: &SimulatedDisk) -> Owner {
    owner(disk, Path::new("/data")).unwrap()
}

/// The part of an image that a restart does not change.
fn lasting(image: &Image) -> Vec<MetadataRecord> {
    let is_lasting = |record: &MetadataRecord| {
        matches!(
            record,
            MetadataRecord::FeatureLevel(_)
                | MetadataRecord::Topic(_)
                | MetadataRecord::Config(_)
                | MetadataRecord::Partition(_)
                | MetadataRecord::ProducerIds(_)
        )
    };

    without_founding(image)
        .to_records()
        .into_iter()
        .filter(is_lasting)
        .collect()
}

/// An adopted quorum gets an identity, and Apache Kafka does not get it back.
fn without_founding(image: &Image) -> Image {
    let founding = image.founding().map(Founding::to_record);
    let records: Vec<_> = image
        .to_records()
        .into_iter()
        .filter(|record| Some(record) != founding.as_ref())
        .collect();
    Image::from_records(image.metadata_offset(), &records).unwrap()
}

#[test]
fn quorum_continues_where_kafka_has_stopped() {
    simulate(1, async {
        let mut machine = Machine::new(1);
        let log = usual_log();
        write_folder(&machine.disk, &log);
        assert!(matches!(
            machine.try_start().await.unwrap_err(),
            QuorumError::KafkasLog { .. }
        ));

        let plan = plan(&machine.disk).unwrap();
        let found = plan.found().unwrap();
        assert_eq!(
            (found.end_offset, found.epoch),
            (u64::try_from(log.next_offset).unwrap(), 4)
        );
        assert_eq!(
            (found.topics, found.partitions),
            (2, 4),
            "aborted changes do not count"
        );
        assert_eq!(found.lowered, [("later.version".to_owned(), 1, 0)]);

        plan.carry_out(&open_store(&machine.disk)).unwrap();

        let shared = Arc::clone(&machine.disk) as Arc<dyn Disk>;
        let kept = read_kafkas(&shared, &plan.kept_in()).unwrap();
        assert_eq!(
            kept.last.index,
            found.end_offset - 1,
            "Apache Kafka's own files are kept"
        );

        let quorum = machine.start().await;
        assert_eq!(
            quorum.active_in().borrow().unwrap(),
            5,
            "Apache Kafka's last epoch was 4"
        );

        let image = quorum.controller().image();
        assert!(
            image.metadata_offset() >= log.next_offset,
            "{}",
            image.metadata_offset()
        );
        assert_eq!(image.next_producer_id(), 3000);
        assert_eq!(
            ["share.version", "transaction.version"].map(|name| image.feature_level(name)),
            [Some(1), Some(2)]
        );
        assert_eq!(
            create_topic(&quorum.controller(), "orders").await.unwrap(),
            ErrorCode::TopicAlreadyExists
        );

        quorum.shutdown().await;

        let again = machine.start().await;
        assert_eq!(contents(&again.controller().image()), contents(&image));

        again.shutdown().await;
        let refused = adopt(&machine.disk).unwrap_err();
        assert!(refused.contains("belongs to Dohle already"), "{refused}");
    });
}

/// The log from offset 0 on, and the same with a checkpoint in place of its first batches.
#[test]
fn checkpoint_and_log_after_it_are_read() {
    let disk = SimulatedDisk::new(2);
    let log = usual_log();
    write_folder(&disk, &log);

    let expected = kafkas_image(&disk).unwrap();

    // Everything up to the registration, and the first topic.
    let mut start = usual_log();
    let first = 11;

    let records = expected
        .to_records()
        .into_iter()
        .filter(|record| match record {
            MetadataRecord::Topic(topic) => topic.name == "orders",
            MetadataRecord::Partition(partition) => partition.topic_id == Uuid([1; 16]),
            MetadataRecord::Config(config) => config.resource_name == "orders",
            MetadataRecord::ProducerIds(_) => false,
            _ => true,
        });

    let frames = records.map(|record| {
        let mut frame = Writer::new();
        record.encode_frame(&mut frame);
        frame.into_bytes()
    });
    let frames: Vec<_> = frames.collect();
    let folder = Machine::folder();
    snapshot::write_for_kafka(
        &*disk,
        &folder,
        &log_id(3, first - 1),
        1,
        &KafkaQuorum::default(),
        &frames,
    )
    .unwrap();

    assert_eq!(
        kafkas_image(&disk).unwrap(),
        expected,
        "the log repeats the beginning"
    );

    // Segments before the checkpoint are deleted after a while.
    let position = {
        let mut position = 0;
        while BatchHeader::decode(&start.bytes[position..])
            .unwrap()
            .base_offset
            < 11
        {
            position += BatchHeader::decode(&start.bytes[position..])
                .unwrap()
                .size_bytes();
        }

        position
    };

    write(
        &disk,
        "00000000000000000011.log",
        &start.bytes.split_off(position),
    );
    disk.remove_file(&folder.join("00000000000000000000.log"))
        .unwrap();
    assert_eq!(kafkas_image(&disk).unwrap(), expected);

    let missing = snapshot_name(first);
    disk.remove_file(&folder.join(missing)).unwrap();

    let error = kafkas_image(&disk).unwrap_err();
    assert!(
        error.contains("the records from offset 0 to 11 are missing"),
        "{error}"
    );
}

#[test]
fn settings_of_deleted_topics_in_a_checkpoint_count_only_for_a_new_topic_of_the_name() {
    let disk = SimulatedDisk::new(2);
    let mut log = Log::default();
    log.push([feature("metadata.version", 30)]);
    log.push(
        topic("again", 1)
            .into_iter()
            .filter(|record| !matches!(record, MetadataRecord::Config(_))),
    );
    write_folder(&disk, &log);

    let setting = |name| topic(name, 9).pop().unwrap();
    let frames = [
        feature("metadata.version", 30),
        setting("gone"),
        setting("again"),
    ]
    .map(|record| {
        let mut frame = Writer::new();
        record.encode_frame(&mut frame);
        frame.into_bytes()
    });

    snapshot::write_for_kafka(
        &*disk,
        &Machine::folder(),
        &log_id(3, 0),
        1,
        &KafkaQuorum::default(),
        &frames,
    )
    .unwrap();

    let records = kafkas_image(&disk).unwrap().to_records();
    let settings: Vec<_> = records
        .into_iter()
        .filter(|record| matches!(record, MetadataRecord::Config(_)))
        .collect();
    assert_eq!(settings, [setting("again")]);

    adopt(&disk).unwrap();
}

fn snapshot_name(end: u64) -> PathBuf {
    format!("{end:020}-0000000003.checkpoint").into()
}

fn acl_for_a_network() -> MetadataRecord {
    MetadataRecord::from(AccessControlEntryRecord {
        id: Uuid([8; 16]),
        resource_type: 2,
        pattern_type: 3,
        operation: 3,
        permission_type: 3,
        principal: "User:alice".to_owned(),
        resource_name: "orders".to_owned(),
        host: "10.0.0.0/8".to_owned(),
    })
}

#[test]
fn acls_and_accounts_are_kept() {
    let quota = ClientQuotaRecord {
        entity: vec![EntityData {
            entity_type: "user".to_owned(),
            entity_name: None,
        }],
        key: "producer_byte_rate".to_owned(),
        ..Default::default()
    };

    let disk = SimulatedDisk::new(3);
    let mut log = usual_log();
    log.push(vec![
        acl_for_a_network(),
        quota.into(),
        UserScramCredentialRecord {
            name: "bob".to_owned(),
            mechanism: 1,
            ..Default::default()
        }
        .into(),
        DelegationTokenRecord {
            token_id: "t-1".to_owned(),
            ..Default::default()
        }
        .into(),
    ]);

    write_folder(&disk, &log);

    let image = kafkas_image(&disk).unwrap();
    assert!(image.acls().len() == 1 && image.accounts().credential("bob", 1).is_some());
    assert!(image.accounts().token("t-1").is_some());
}

#[test]
fn unserved_metadata_is_refused_by_name_and_nothing_is_changed() {
    let tiered = ConfigRecord {
        resource_type: 2,
        resource_name: "orders".to_owned(),
        name: "remote.storage.enable".to_owned(),
        value: Some("true".to_owned()),
    };

    let cases: [(Vec<MetadataRecord>, Option<&str>); 6] = [
        (
            vec![tiered.into()],
            Some("tiered storage (remote.storage.enable of orders)"),
        ),
        (
            vec![begin(), NoOpRecord::default().into()],
            Some("a metadata transaction is open"),
        ),
        (
            vec![EndTransactionRecord::default().into()],
            Some("ends that has not begun"),
        ),
        (
            vec![feature("metadata.version", 34)],
            Some("metadata.version is finalized at level 34"),
        ),
        (vec![feature("new.feature", 3)], None),
        (
            vec![
                RegisterBrokerRecord {
                    broker_id: 2,
                    broker_epoch: 90,
                    ..Default::default()
                }
                .into(),
            ],
            Some("the cluster has other brokers ([2])"),
        ),
    ];

    for (records, refusal) in cases {
        let disk = SimulatedDisk::new(3);
        let mut log = usual_log();
        log.push(records);
        write_folder(&disk, &log);

        let names = disk.list(&Machine::folder()).unwrap();

        match (plan(&disk), refusal) {
            (Ok(_), None) => {}
            (Err(error), Some(words)) => assert!(error.contains(words), "{error}"),
            (result, expected) => panic!("{result:?} instead of {expected:?}"),
        }

        assert_eq!(disk.list(&Machine::folder()).unwrap(), names);
    }
}

#[test]
fn unreadable_metadata_is_refused() {
    let disk = SimulatedDisk::new(4);
    let log = usual_log();
    let several = VOTE.replace(r#"[{"voterId":1}]"#, r#"[{"voterId":1},{"voterId":2}]"#);
    let segment = "00000000000000000000.log";
    for (name, bytes, words) in [
        ("quorum-state", several.as_bytes(), "the voters [1, 2]"),
        (
            "quorum-state",
            VOTE.replace(r#""voterId":1"#, r#""voterId":7"#).as_bytes(),
            "the voters [7]",
        ),
        ("quorum-state", b"{", "malformed"),
        (
            segment,
            &log.bytes[..log.bytes.len() - 1],
            "shut it down cleanly",
        ),
        (segment, b"", "there are no records"),
    ] {
        write_folder(&disk, &log);
        write(&disk, name, bytes);
        let error = plan(&disk).unwrap_err();
        assert!(error.contains(words), "{error}");
    }
}

/// What a start says while the folder changes hands.
fn check_refusal(disk: &SimulatedDisk, command: &str) {
    let error = has_metadata_log(disk, Path::new("/data"))
        .unwrap_err()
        .to_string();
    assert!(
        error.contains(&format!("`dohle storage {command}")),
        "{error}"
    );
}

#[test]
fn adoption_can_be_interrupted_at_every_step() {
    let log = usual_log();
    let expected = {
        let disk = SimulatedDisk::new(0);
        write_folder(&disk, &log);
        kafkas_image(&disk).unwrap()
    };

    let mut seen = Vec::new();
    for changes in 0.. {
        for loses_power in [false, true] {
            let is_complete = simulate(changes, async {
                let mut machine = Machine::new(changes);
                write_folder(&machine.disk, &log);
                machine.disk.fail_after(Some(changes));

                let result = adopt(&machine.disk);
                machine.disk.fail_after(None);

                if loses_power {
                    machine.disk.power_loss();
                }

                let now = owner_of(&machine.disk);
                match now {
                    Owner::Kafka => assert_eq!(
                        kafkas_image(&machine.disk).unwrap(),
                        expected,
                        "step {changes}"
                    ),
                    Owner::Adopting => {}
                    Owner::Dohle => assert!(plan(&machine.disk).is_err()),
                    other => panic!("step {changes}: {other:?}"),
                }

                if now != Owner::Dohle {
                    check_refusal(&machine.disk, "adopt");
                    adopt(&machine.disk).unwrap();
                }

                if !seen.contains(&now) {
                    seen.push(now);
                }

                let quorum = machine.start().await;
                assert_eq!(
                    lasting(&quorum.controller().image()),
                    lasting(&expected),
                    "step {changes}"
                );

                quorum.shutdown().await;
                result.is_ok()
            });

            if is_complete && loses_power {
                assert_eq!(seen, [Owner::Kafka, Owner::Adopting, Owner::Dohle]);
                return;
            }
        }
    }
}

#[test]
fn release_can_be_interrupted_at_every_step() {
    let log = usual_log();
    let mut seen = Vec::new();
    for changes in 0.. {
        for loses_power in [false, true] {
            let is_complete = simulate(changes, async {
                let mut machine = Machine::new(changes);
                write_folder(&machine.disk, &log);
                adopt(&machine.disk).unwrap();

                let quorum = machine.start().await;
                super::join(&quorum.controller(), 2).await;
                assert_eq!(
                    create_topic(&quorum.controller(), "new").await.unwrap(),
                    ErrorCode::None
                );

                let expected = quorum.controller().image();
                quorum.shutdown().await;

                machine.disk.fail_after(Some(changes));

                let result = release(&machine.disk);
                machine.disk.fail_after(None);

                if loses_power {
                    machine.disk.power_loss();
                }

                let now = owner_of(&machine.disk);
                match now {
                    Owner::Dohle => {
                        let quorum = machine.start().await;
                        assert_eq!(contents(&quorum.controller().image()), contents(&expected));
                        quorum.shutdown().await;
                    }
                    Owner::Releasing => check_refusal(&machine.disk, "release"),
                    // Only folders that Apache Kafka ignores may be left.
                    Owner::Kafka => assert!(plan(&machine.disk).is_ok()),
                    other => panic!("step {changes}: {other:?}"),
                }

                if result.is_err() {
                    release(&machine.disk).unwrap();
                }

                if !seen.contains(&now) {
                    seen.push(now);
                }

                let names = machine
                    .disk
                    .list(&Machine::folder())
                    .unwrap()
                    .into_iter()
                    .map(|entry| entry.name);

                let names: Vec<_> = names.collect();
                assert!(
                    names.len() == 2
                        && names[0].ends_with(".checkpoint")
                        && names[1] == "quorum-state",
                    "{names:?}"
                );

                let image = kafkas_image(&machine.disk).unwrap();
                assert_eq!(
                    contents(&image),
                    contents(&without_founding(&expected)),
                    "step {changes}"
                );

                let plan = plan(&machine.disk).unwrap().found().unwrap();
                assert_eq!(
                    plan.lowered.len(),
                    1,
                    "the former levels are restored: {plan:?}"
                );
                assert!(
                    i64::try_from(plan.end_offset).unwrap() > expected.metadata_offset()
                        && plan.epoch >= 5
                );

                adopt(&machine.disk).unwrap();

                let quorum = machine.start().await;
                let again = quorum.controller().image();
                assert_eq!(
                    contents(&without_founding(&again)),
                    contents(&without_founding(&expected))
                );
                assert!(again.founding().is_some() && again.founding() != expected.founding());

                quorum.shutdown().await;
                result.is_ok()
            });

            if is_complete && loses_power {
                assert_eq!(seen, [Owner::Dohle, Owner::Releasing, Owner::Kafka]);
                return;
            }
        }
    }
}

#[test]
fn only_metadata_of_this_broker_is_released() {
    let disk = SimulatedDisk::new(5);
    let error = release(&disk).unwrap_err();
    assert!(error.contains("nothing to release"), "{error}");

    write_folder(&disk, &usual_log());

    let error = release(&disk).unwrap_err();
    assert!(
        error.contains("the metadata of an Apache Kafka already"),
        "{error}"
    );
}

pub(super) fn registration_with_bucket(incarnation: u8) -> BrokerRegistrationRequest {
    let mut request = super::registration(incarnation);
    request.features.push(Feature {
        name: features::REMOTE_STORAGE.0.to_owned(),
        ..Default::default()
    });
    request
}

#[test]
fn release_refuses_tiered_topics_and_leaves_out_their_deletions() {
    simulate(9, async {
        let mut machine = Machine::new(9);
        let quorum = machine.start().await;
        super::join(&quorum.controller(), 2).await;
        quorum
            .controller()
            .ask(registration_with_bucket(2))
            .await
            .unwrap();

        let name = "remote.storage.enable".to_owned();
        let value = Some("true".to_owned());
        let configs = vec![CreatableTopicConfig { name, value }];
        let topic = CreatableTopic {
            name: "old".to_owned(),
            num_partitions: 1,
            replication_factor: 1,
            configs,
            ..Default::default()
        };

        let request = CreateTopicsRequest {
            topics: vec![topic],
            timeout_ms: 30_000,
            ..Default::default()
        };
        assert_eq!(
            quorum.controller().ask(request).await.unwrap().topics[0].error_message,
            None
        );

        quorum.shutdown().await;
        assert!(
            release(&machine.disk)
                .unwrap_err()
                .contains("the topic old is tiered")
        );

        let quorum = machine.start().await;
        let topic_names = vec!["old".to_owned()];
        let request = DeleteTopicsRequest {
            topic_names,
            timeout_ms: 30_000,
            ..Default::default()
        };
        quorum.controller().ask(request).await.unwrap();
        assert_eq!(quorum.controller().image().deleted_remote_topics().len(), 1);

        quorum.shutdown().await;
        release(&machine.disk).unwrap();
        assert_eq!(
            kafkas_image(&machine.disk).unwrap().deleted_remote_topics(),
            []
        );
    });
}

#[test]
fn release_of_a_founded_cluster_can_be_interrupted_at_every_step() {
    for changes in 0.. {
        let is_complete = simulate(changes, async {
            let mut machine = Machine::new(changes);
            NewCluster::default()
                .write(&*machine.disk, Path::new("/data"))
                .unwrap();

            let quorum = machine.start().await;
            super::join(&quorum.controller(), 2).await;
            assert_eq!(
                create_topic(&quorum.controller(), "new").await.unwrap(),
                ErrorCode::None
            );

            quorum.shutdown().await;

            let target = ReleaseTarget {
                is_at_least_4_4: None,
                has_dynamic_quorum: true,
                endpoints: machine.endpoints(),
            };
            machine.disk.fail_after(Some(changes));

            let result = release_to(&machine.disk, &target);
            machine.disk.fail_after(None);
            machine.disk.power_loss();

            if owner_of(&machine.disk) == Owner::Dohle {
                machine.start().await.shutdown().await;
            }

            if result.is_err() {
                release_to(&machine.disk, &target).unwrap();
            }

            let released = read_kafkas(
                &(Arc::clone(&machine.disk) as Arc<dyn Disk>),
                &Machine::folder(),
            )
            .unwrap();

            assert!(
                machine
                    .disk
                    .facts(Path::new("/data/bootstrap.checkpoint"))
                    .unwrap()
                    .is_none(),
                "step {changes}"
            );
            assert!(released.image.topic("new").is_some(), "step {changes}");
            assert_eq!(
                (
                    released.image.feature_level("share.version"),
                    released.quorum.kraft_version
                ),
                (Some(2), 1)
            );
            assert_eq!(
                released.quorum.voters.unwrap().voters[0].voter_directory_id,
                DIRECTORY.0
            );

            result.is_ok()
        });

        if is_complete {
            return;
        }
    }
}

#[test]
fn dead_letter_queues_are_released_only_to_a_kafka_that_has_them() {
    const NAME: &str = "errors.deadletterqueue.topic.name";

    for (adopted_at, is_at_least_4_4, level, keeps_setting) in [
        (1, None, 1, false),
        (2, None, 2, true),
        (2, Some(false), 1, false),
        (1, Some(true), 1, true),
    ] {
        let disk = SimulatedDisk::new(6);
        let mut log = usual_log();
        let resource_name = "workers".to_owned();
        let name = NAME.to_owned();
        let value = Some("dlq.jobs".to_owned());
        log.push([
            feature("share.version", adopted_at),
            ConfigRecord {
                resource_type: GROUP,
                resource_name,
                name,
                value,
            }
            .into(),
        ]);

        write_folder(&disk, &log);

        simulate(6, async {
            adopt(&disk).unwrap();

            release_to(
                &disk,
                &ReleaseTarget {
                    is_at_least_4_4,
                    ..Default::default()
                },
            )
            .unwrap();
        });

        let image = kafkas_image(&disk).unwrap();
        let found = (
            image.feature_level("share.version"),
            image.group_overrides("workers").contains_key(NAME),
        );
        assert_eq!(
            found,
            (Some(level), keeps_setting),
            "from level {adopted_at} to {is_at_least_4_4:?}"
        );
    }
}

#[test]
fn metadata_of_kafka_4_4_is_released_to_4_3_unless_acls_for_networks_would_lose_their_effect() {
    let released = |is_at_least_4_4, more: Option<MetadataRecord>| {
        let disk = SimulatedDisk::new(7);
        let mut log = usual_log();
        let resource_name = "orders".to_owned();
        let name = "max.decompressed.message.bytes".to_owned();
        let limit = ConfigRecord {
            resource_type: 2,
            resource_name,
            name,
            value: Some("1000".to_owned()),
        };

        log.push(
            [feature("metadata.version", 33), limit.into()]
                .into_iter()
                .chain(more),
        );
        write_folder(&disk, &log);
        adopt(&disk).unwrap();

        release_to(
            &disk,
            &ReleaseTarget {
                is_at_least_4_4,
                ..Default::default()
            },
        )?;

        let image = kafkas_image(&disk)?;
        let settings = image.topic_overrides(&"orders".into()).len();
        Ok::<_, String>((
            image.feature_level("metadata.version"),
            settings,
            image.acls().len(),
        ))
    };

    assert_eq!(
        released(None, Some(acl_for_a_network())),
        Ok((Some(33), 2, 1))
    );
    assert_eq!(released(Some(false), None), Ok((Some(30), 1, 0)));

    let refusal = released(Some(false), Some(acl_for_a_network())).unwrap_err();
    assert!(
        refusal.contains("would ignore the ACLs for these networks: 10.0.0.0/8"),
        "{refusal}"
    );
}

#[test]
fn cluster_is_founded_with_the_levels_and_users_that_kafka_4_4_has_formatted() {
    simulate(8, async {
        let mut machines = super::voters::machines(8);
        let admin = UserScramCredentialRecord {
            name: "admin".to_owned(),
            mechanism: 1,
            ..Default::default()
        };

        let initial = Machine::folder().join(INITIAL_SNAPSHOT);
        for machine in &machines {
            NewCluster::remove(&*machine.disk, Path::new("/data")).unwrap();
            machine.disk.create_directories(&Machine::folder()).unwrap();
            let records = [feature("metadata.version", 32), admin.clone().into()];
            snapshot::write_bootstrap(&*machine.disk, &initial, records.into_iter(), None).unwrap();
        }

        let quorums = super::voters::start_all(&mut machines).await;
        let controller = quorums[super::voters::leader(&quorums).await]
            .as_ref()
            .unwrap()
            .controller();
        assert_eq!(
            controller.image().features().collect::<Vec<_>>(),
            [("metadata.version", 32)]
        );
        assert!(
            controller
                .image()
                .accounts()
                .credential("admin", 1)
                .is_some()
        );
        assert_eq!(controller.voters().len(), 3);
        assert_eq!(machines[0].disk.facts(&initial).unwrap(), None);
    });
}

#[test]
fn records_have_the_versions_of_their_metadata_version() {
    let versions = |level: i16| {
        let records = [feature("metadata.version", level)];
        let image = Image::from_records(0, &records).unwrap();
        (
            features::register_broker_version(&image),
            features::partition_version(&image),
        )
    };

    let found = [7, 8, 16, 17, 22, 23, 29, 30].map(versions);
    assert_eq!(
        found,
        [
            (1, 0),
            (2, 0),
            (2, 0),
            (3, 1),
            (3, 1),
            (3, 2),
            (3, 2),
            (4, 2)
        ]
    );
}

#[test]
fn release_refuses_mirrors_and_read_only_topics_and_leaves_out_stopped_entries() {
    let release_with = |record: MirrorRecord| {
        let disk = SimulatedDisk::new(1);
        let mut log = usual_log();
        log.push([feature(features::DOHLE_VERSION, 2), record.into()]);
        write_folder(&disk, &log);
        adopt(&disk).unwrap();

        release(&disk).and_then(|()| kafkas_image(&disk))
    };

    let topic_id = Uuid([1; 16]);
    let state = MirrorState::Stopped.code();
    let mirrors = vec![MirrorEntry {
        name: "m".to_owned(),
        state,
        ..Default::default()
    }];
    assert!(
        release_with(MirrorRecord {
            mirrors,
            ..Default::default()
        })
        .unwrap_err()
        .contains("the mirror m")
    );

    let read_only_topics = vec![ReadOnlyEntry {
        topic_id,
        is_read_only: true,
    }];
    let refusal = release_with(MirrorRecord {
        read_only_topics,
        ..Default::default()
    })
    .unwrap_err();
    assert!(refusal.contains("orders is read-only"), "{refusal}");

    let topics = vec![TopicEntry {
        topic_id,
        state,
        ..Default::default()
    }];
    let image = release_with(MirrorRecord {
        topics,
        ..Default::default()
    })
    .unwrap();
    assert_eq!(
        (image.topic_count(), image.mirrors().topics().count()),
        (2, 0)
    );
}
