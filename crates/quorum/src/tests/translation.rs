//! Where Kafka's replay of a record differs from Dohle's.

use std::sync::Arc;

use dohle_metadata::config_resource_type::{BROKER, TOPIC};
use dohle_metadata::{Image, PartitionImage, Replay, features};
use dohle_model::{BrokerId, DirectoryId, PartitionIndex, Uuid};
use dohle_protocol::records::metadata::{
    AccessControlEntryRecord, BeginTransactionRecord, ClearElrRecord, ConfigRecord,
    EndTransactionRecord, FeatureLevelRecord, MetadataRecord, NoOpRecord, PartitionChangeRecord,
    PartitionRecord, ProducerIdsRecord, RegisterBrokerRecord, RemoveAccessControlEntryRecord,
    RemoveUserScramCredentialRecord, TopicRecord, UnregisterBrokerRecord, ZkMigrationStateRecord,
};

use super::kraft_leader::{batch, checkpoint};
use crate::Translator;

const TOPIC_ID: Uuid = Uuid([3; 16]);

/// Translates a batch, and checks that a voter who replays the result has the translator's image.
fn translate(translator: &mut Translator, records: &[MetadataRecord]) -> Vec<MetadataRecord> {
    let before = Arc::clone(translator.image());
    let translated = translator
        .translate(&batch(translator.end_offset(), 1, records))
        .unwrap()
        .unwrap();
    let mut replay = Replay::new(before, translated.last_offset);
    translated
        .records
        .iter()
        .try_for_each(|record| replay.apply(record))
        .unwrap();
    assert_eq!(replay.image(), &**translator.image());

    translated.records
}

fn topic() -> MetadataRecord {
    TopicRecord {
        name: "t".to_owned(),
        topic_id: TOPIC_ID,
    }
    .into()
}

fn partition(partition_id: i32) -> PartitionRecord {
    let replicas = vec![1, 2];
    let isr = vec![1];
    PartitionRecord {
        partition_id,
        topic_id: TOPIC_ID,
        replicas,
        isr,
        leader: 1,
        partition_epoch: 4,
        ..Default::default()
    }
}

fn partition_of(image: &Image, index: i32) -> &PartitionImage {
    image
        .topic("t")
        .unwrap()
        .partition(PartitionIndex(index))
        .unwrap()
}

fn setting(resource_type: i8, resource: &str) -> MetadataRecord {
    let name = "retention.ms".to_owned();
    let value = Some("7".to_owned());
    ConfigRecord {
        resource_type,
        resource_name: resource.to_owned(),
        name,
        value,
    }
    .into()
}

fn broker(broker_id: i32, broker_epoch: i64) -> RegisterBrokerRecord {
    RegisterBrokerRecord {
        broker_id,
        broker_epoch,
        ..Default::default()
    }
}

#[test]
fn eligible_replicas_are_cleared_even_without_an_isr() {
    for name in ["t", ""] {
        let mut translator = Translator::default();
        let offline = PartitionRecord {
            isr: vec![],
            leader: -1,
            eligible_leader_replicas: Some(vec![2]),
            ..partition(0)
        };

        let clear = ClearElrRecord {
            topic_name: name.to_owned(),
        };
        translate(
            &mut translator,
            &[topic(), offline.into(), partition(1).into(), clear.into()],
        );

        let cleared = partition_of(translator.image(), 0);
        let other = partition_of(translator.image(), 1);

        assert_eq!(
            (
                cleared.eligible_leader_replicas.len(),
                cleared.partition_epoch.0,
                cleared.leader_epoch.0
            ),
            (0, 5, -1)
        );
        assert_eq!(other.partition_epoch.0, 4);
    }
}

#[test]
fn settings_of_a_deleted_topic_wait_for_the_next_one_of_its_name() {
    let mut translator =
        Translator::from_checkpoint(9, 1, &checkpoint(1, &[setting(TOPIC, "t")])).unwrap();
    assert_eq!(translator.image().configured().count(), 0);

    translate(&mut translator, &[topic()]);
    assert_eq!(
        translator
            .image()
            .topic_override(&"t".into(), "retention.ms"),
        Some("7")
    );
}

#[test]
fn second_record_for_a_partition_replaces_it_and_nothing_else() {
    let mut translator = Translator::default();
    translate(
        &mut translator,
        &[
            topic(),
            setting(TOPIC, "t"),
            partition(0).into(),
            partition(1).into(),
        ],
    );

    let before = Arc::clone(translator.image());

    translate(
        &mut translator,
        &[PartitionRecord {
            partition_epoch: 9,
            ..partition(0)
        }
        .into()],
    );

    assert_eq!(partition_of(translator.image(), 0).partition_epoch.0, 9);
    assert_eq!(
        partition_of(translator.image(), 1),
        partition_of(&before, 1)
    );
    assert_eq!(
        translator
            .image()
            .topic_override(&"t".into(), "retention.ms"),
        Some("7")
    );
}

#[test]
fn replicas_change_without_directories_while_none_is_known() {
    let mut translator = Translator::default();
    translate(&mut translator, &[topic(), partition(0).into()]);

    for (replicas, directories) in [
        (vec![1, 2, 3], None),
        (vec![1], None),
        (vec![1, 4], Some(Vec::new())),
    ] {
        let expected = vec![DirectoryId::MIGRATING; replicas.len()];
        let topic_id = TOPIC_ID;
        let replicas = Some(replicas);
        let change = PartitionChangeRecord {
            topic_id,
            partition_id: 0,
            replicas,
            directories,
            ..Default::default()
        };

        translate(&mut translator, &[change.into()]);
        assert_eq!(partition_of(translator.image(), 0).directories, expected);
    }
}

#[test]
fn records_without_effect_in_kafka_only_take_offsets() {
    let mut translator = Translator::default();

    let records = [
        NoOpRecord::default().into(),
        FeatureLevelRecord {
            name: features::KRAFT_VERSION.to_owned(),
            feature_level: 1,
        }
        .into(),
        RemoveAccessControlEntryRecord { id: TOPIC_ID }.into(),
        RemoveUserScramCredentialRecord {
            name: "nobody".to_owned(),
            mechanism: 1,
        }
        .into(),
        UnregisterBrokerRecord {
            broker_id: 1,
            broker_epoch: 1,
        }
        .into(),
        ProducerIdsRecord::default().into(),
        setting(BROKER, "-1"),
    ];

    assert_eq!(translate(&mut translator, &records), []);
    assert_eq!(translator.end_offset(), 7);
}

#[test]
fn acl_with_a_known_id_replaces_the_other() {
    let acl = |name: &str| {
        MetadataRecord::from(AccessControlEntryRecord {
            id: TOPIC_ID,
            resource_type: 2,
            resource_name: name.to_owned(),
            pattern_type: 3,
            principal: "User:a".to_owned(),
            host: "*".to_owned(),
            operation: 3,
            permission_type: 3,
        })
    };

    let mut translator = Translator::default();
    translate(&mut translator, &[acl("first"), acl("second")]);
    assert_eq!(translator.image().to_records(), [acl("second")]);
}

#[test]
fn past_of_a_migration_from_zookeeper_does_not_count() {
    let state =
        |zk_migration_state| MetadataRecord::from(ZkMigrationStateRecord { zk_migration_state });

    let version = |feature_level| {
        FeatureLevelRecord {
            name: features::METADATA_VERSION.to_owned(),
            feature_level,
        }
        .into()
    };

    let mut translator = Translator::default();
    let migrating = RegisterBrokerRecord {
        is_migrating_zk_broker: true,
        ..broker(1, 2)
    };
    translate(&mut translator, &[version(1), state(1), migrating.into()]);
    assert!(translator.is_migrating());
    assert_eq!(translator.lowered()[features::METADATA_VERSION], 1);

    translate(
        &mut translator,
        &[broker(1, 3).into(), state(3), version(21)],
    );
    assert!(!translator.is_migrating() && translator.lowered().is_empty());
}

#[test]
fn transaction_comes_whole_with_its_end() {
    let mut translator = Translator::default();
    let first = [
        broker(1, 0).into(),
        BeginTransactionRecord::default().into(),
        topic(),
    ];
    assert_eq!(translate(&mut translator, &first), first[..1]);
    assert!(translator.is_in_transaction());

    let last = [partition(0).into(), EndTransactionRecord::default().into()];
    assert_eq!(
        translate(&mut translator, &last),
        [topic(), partition(0).into()]
    );
}

#[test]
fn voters_with_different_checkpoints_replay_the_same_registration() {
    let mut from_log = Translator::default();
    let gone = UnregisterBrokerRecord {
        broker_id: 3,
        broker_epoch: 90,
    };
    translate(
        &mut from_log,
        &[
            broker(2, 4).into(),
            broker(1, 8).into(),
            broker(3, 90).into(),
            gone.into(),
        ],
    );

    let by_id = checkpoint(1, &[broker(1, 8).into(), broker(2, 4).into()]);
    let epoch = Translator::from_checkpoint(4, 1, &by_id)
        .unwrap()
        .image()
        .next_broker_epoch();
    translate(&mut from_log, &[broker(2, epoch).into()]);
    assert_eq!(from_log.image().broker(BrokerId(2)).unwrap().epoch.0, 9);
}

#[test]
fn gaps_and_incomplete_checkpoints_are_refused() {
    let error = Translator::default()
        .translate(&batch(3, 1, &[topic()]))
        .unwrap_err();
    assert_eq!(
        error.to_string(),
        "the records from offset 0 to 3 are missing"
    );

    let error = Translator::from_checkpoint(1, 1, &checkpoint(1, &[topic()])[..1]).unwrap_err();
    assert_eq!(error.to_string(), "it has no end");
}
