use std::cell::Cell;
use std::sync::Arc;

use dohle_log::MetaProperties;
use dohle_metadata::config_resource_type::{BROKER, TOPIC};
use dohle_model::{DirectoryId, Uuid};
use dohle_protocol::record_batch::BatchBuilder;
use dohle_protocol::records::control::VotersRecord;
use dohle_protocol::records::control::voters_record::Voter;
use dohle_protocol::records::metadata::register_broker_record::BrokerFeature;
use dohle_protocol::records::metadata::{
    BeginTransactionRecord, ConfigRecord, EndTransactionRecord, FeatureLevelRecord, MetadataRecord,
    RegisterBrokerRecord, TopicRecord, ZkMigrationStateRecord,
};
use dohle_protocol::{Message, Writer};
use dohle_seams::simulated::SimulatedDisk;

use super::*;
use crate::fixtures::{CLUSTER, all_files, config, put};

const LOG: &str = "/d1/__cluster_metadata-0/00000000000000000000.log";
/// The value `x` in format 0.
const OLD_MESSAGE: &[u8] =
    b"\x00\x00\x00\x00\x00\x00\x00\x00\x00\x00\x00\x0f\x35\xb4\x92\xf2\x00\x00\xff\xff\xff\xff\x00\x00\x00\x01\x78";

fn level(name: &str, feature_level: i16) -> MetadataRecord {
    FeatureLevelRecord {
        name: name.to_owned(),
        feature_level,
    }
    .into()
}

fn setting(resource_type: i8, resource: &str, name: &str, value: &str) -> MetadataRecord {
    let resource_name = resource.to_owned();
    let name = name.to_owned();
    let value = Some(value.to_owned());
    ConfigRecord {
        resource_type,
        resource_name,
        name,
        value,
    }
    .into()
}

/// A log with these records after those of a new cluster.
fn log(records: &[MetadataRecord]) -> Vec<u8> {
    let mut batch = BatchBuilder::default();
    for record in [level("metadata.version", 21)].iter().chain(records) {
        let mut frame = Writer::new();
        record.encode_frame(&mut frame);
        batch.record(1, None, Some(frame.as_slice()), &[]);
    }

    let mut bytes = batch.build().to_vec();
    // The epoch of the leader.
    bytes[12..16].copy_from_slice(&1_i32.to_be_bytes());
    bytes
}

fn node(records: &[MetadataRecord]) -> Arc<SimulatedDisk> {
    let disk = SimulatedDisk::new(1);
    for path in ["/d1", "/d2"] {
        let meta = MetaProperties {
            cluster_id: CLUSTER.to_owned(),
            node_id: 1,
            directory_id: DirectoryId(Uuid::ONE),
        };
        LogDirectory::format(&*disk, Path::new(path), &meta).unwrap();
    }

    put(&disk, LOG, &log(records));
    put(&disk, "/d2/orders-0/00000000000000000007.log", &log(&[]));
    disk
}

/// Checks a node that holds its locks, and whose disk refuses every change.
#[track_caller]
fn check(disk: &SimulatedDisk, expected: &[&str]) {
    let before = all_files(disk, Path::new("/"));
    let config = config("");
    let _running = ["/d1/.lock", "/d2/.lock"].map(|path| disk.lock(Path::new(path)).unwrap());
    disk.fail_after(Some(0));

    let mut report = JoinReport::default();
    report.check_directories(disk, &config);
    report.check_cluster(disk, &config, 0, &|| {});
    assert_eq!(report.obstacles.len(), expected.len(), "{report:?}");

    for (obstacle, words) in report.obstacles.iter().zip(expected) {
        assert!(
            obstacle.problem.contains(words) && obstacle.remedy.ends_with('.'),
            "{obstacle}"
        );
    }

    assert_eq!(all_files(disk, Path::new("/")), before);
}

#[test]
fn share_groups_streams_groups_and_a_batch_that_is_being_written_are_no_obstacles() {
    let levels = [level("share.version", 1), level("streams.version", 1)];
    let disk = node(&[]);
    put(&disk, LOG, &[&log(&levels)[..], &log(&[])[..70]].concat());
    check(&disk, &[]);
}

#[test]
fn feature_level_outside_the_range_is_an_obstacle_unless_it_is_history() {
    check(
        &node(&[level("metadata.version", 20)]),
        &["metadata.version is 3.8-IV0"],
    );
    check(
        &node(&[level("metadata.version", 99), level("group.version", 9)]),
        &["group.version is 9", "metadata.version is 99"],
    );

    check(
        &node(&[level("group.version", 9), level("group.version", 1)]),
        &[],
    );
}

#[test]
fn tiered_topic_is_an_obstacle() {
    let topic = TopicRecord {
        name: "old".to_owned(),
        topic_id: Uuid([3; 16]),
    };
    check(
        &node(&[
            topic.into(),
            setting(TOPIC, "old", "remote.storage.enable", "true"),
        ]),
        &["tiered topics: old"],
    );
}

#[test]
fn unfinished_migration_is_an_obstacle() {
    let state =
        |zk_migration_state| MetadataRecord::from(ZkMigrationStateRecord { zk_migration_state });
    check(&node(&[state(1)]), &["ZooKeeper"]);
    check(&node(&[state(1), state(3)]), &[]);
}

#[test]
fn metadata_transaction_is_an_obstacle_unless_it_ends_in_a_moment() {
    let begin = MetadataRecord::from(BeginTransactionRecord::default());
    check(
        &node(std::slice::from_ref(&begin)),
        &["transaction is open"],
    );

    let disk = node(std::slice::from_ref(&begin));
    let pauses = Cell::new(0);
    let mut report = JoinReport::default();
    report.check_cluster(&*disk, &config(""), 0, &|| {
        pauses.set(pauses.get() + 1);
        put(
            &disk,
            LOG,
            &log(&[begin.clone(), EndTransactionRecord::default().into()]),
        );
    });

    assert_eq!((report.obstacles, pauses.get()), (Vec::new(), 1));
}

#[test]
fn broker_that_is_down_is_an_obstacle() {
    let broker = RegisterBrokerRecord {
        broker_id: 5,
        broker_epoch: 1,
        fenced: true,
        ..Default::default()
    };

    check(
        &node(&[broker.into()]),
        &["Broker 5 is registered, but down"],
    );
}

#[test]
fn plug_in_in_a_dynamic_setting_is_an_obstacle() {
    let name = "listener.name.plaintext.principal.builder.class";
    let handler = "listener.name.plaintext.plain.sasl.server.callback.handler.class";
    check(&node(&[setting(BROKER, "2", name, "com.example.Own")]), &[]);
    check(
        &node(&[setting(BROKER, "1", handler, "com.example.Own")]),
        &[handler],
    );
}

#[test]
fn old_message_format_is_an_obstacle() {
    let disk = node(&[]);
    put(&disk, "/d2/orders-0/00000000000000000000.log", OLD_MESSAGE);
    put(
        &disk,
        "/d2/gone-0.0123-delete/00000000000000000000.log",
        OLD_MESSAGE,
    );

    put(
        &disk,
        "/d2/preallocated-0/00000000000000000000.log",
        &[0; 100],
    );
    check(&disk, &["formats 0 or 1: orders-0."]);
}

#[test]
fn old_message_after_newer_batches_is_found_unless_leader_epochs_rule_it_out() {
    for count in [1, 5] {
        let disk = node(&[]);
        put(
            &disk,
            "/d2/orders-0/00000000000000000007.log",
            &[log(&[]), log(&[]), OLD_MESSAGE.repeat(count)].concat(),
        );
        check(&disk, &["formats 0 or 1: orders-0."]);

        for (epochs, expected) in [
            ("0\n0\n", &["orders-0"][..]),
            ("0\n1\n4 12\n", &["orders-0"]),
            ("0\n1\n4 7\n", &[]),
        ] {
            disk.fail_after(None);
            put(
                &disk,
                "/d2/orders-0/leader-epoch-checkpoint",
                epochs.as_bytes(),
            );
            check(&disk, expected);
        }
    }
}

/// The registration of this node's broker, whose release supports this level of `metadata.version`.
fn kafka(max_supported_version: i16) -> MetadataRecord {
    let feature = BrokerFeature {
        name: "metadata.version".to_owned(),
        min_supported_version: 1,
        max_supported_version,
    };

    RegisterBrokerRecord {
        broker_id: 1,
        broker_epoch: 1,
        features: vec![feature],
        ..Default::default()
    }
    .into()
}

fn report(records: &[MetadataRecord], settings: &str) -> String {
    let config = config(&format!(
        "controller.quorum.bootstrap.servers=localhost:9093\n{settings}"
    ));
    let mut report = JoinReport::default();
    report.check_cluster(&*node(records), &config, 0, &|| {});
    format!("{:?} notes: {:?}", report.obstacles, report.notes)
}

#[test]
fn topic_setting_that_would_lose_its_effect_is_an_obstacle() {
    let records = |level| {
        [
            kafka(level),
            TopicRecord {
                name: "t".to_owned(),
                topic_id: Uuid([3; 16]),
            }
            .into(),
            setting(TOPIC, "t", "segment.bytes", "1024"),
            setting(TOPIC, "t", "message.timestamp.difference.max.ms", "5"),
            setting(TOPIC, "t", "message.format.version", "3.0"),
            setting(TOPIC, "t", "retention.ms", "5"),
        ]
    };

    let small = "topics t. Invalid value 1024 for configuration segment.bytes";
    check(
        &node(&records(21)),
        &[small, "message.timestamp.difference.max.ms of the topics t"],
    );
    check(&node(&records(30)), &[small]);
    assert!(
        report(&records(30), "").contains("Dohle ignores message.format.version of the topics t")
    );
}

#[test]
fn what_changes_after_kafka_3_9_is_named() {
    let former = "delegation.token.master.key=k\n";
    let after = "log.message.timestamp.after.max.ms";
    let text = report(&[kafka(21)], former);
    assert!(
        text.contains("Give its value to delegation.token.secret.key") && text.contains(after),
        "{text}"
    );

    let replaced = report(
        &[kafka(21)],
        &format!("{former}delegation.token.secret.key=k\n{after}=5\n"),
    );
    for text in [replaced, report(&[kafka(30)], former)] {
        assert!(text.starts_with("[]") && !text.contains(after), "{text}");
    }
}

#[test]
fn controller_that_is_no_voter_is_told_so() {
    for voter_id in [1, 2] {
        let mut value = Writer::new();
        let mut batch = BatchBuilder::default().control();

        VotersRecord {
            version: 0,
            voters: vec![Voter {
                voter_id,
                ..Default::default()
            }],
        }
        .encode(&mut value, 0);

        batch.record(
            1,
            Some(&[[0, 0], VotersRecord::TYPE.to_be_bytes()].concat()),
            Some(value.as_slice()),
            &[],
        );

        let mut voters = batch.build().to_vec();
        // The offset, and the epoch of the leader.
        voters[7] = 1;
        voters[15] = 1;
        voters[12..15].fill(0);

        let disk = node(&[]);
        let mut report = JoinReport::default();
        put(&disk, LOG, &[log(&[]), voters].concat());
        report.check_cluster(&*disk, &config(""), 0, &|| {});
        assert_eq!(
            report.notes.iter().any(|note| note.contains("not a voter")),
            voter_id == 2,
            "{report:?}"
        );
    }
}

#[test]
fn controller_without_an_address_is_an_obstacle() {
    let text = report(&[], "controller.quorum.bootstrap.servers=a:9093,b:9093\n");
    assert!(text.contains("Name its host"), "{text}");
}

#[test]
fn what_cannot_be_read_is_an_obstacle() {
    let disk = node(&[]);
    disk.flip_bit(Path::new(LOG), 70);
    disk.break_file(Path::new("/d2/orders-0/00000000000000000007.log"));

    let config = config("");
    let mut report = JoinReport::default();
    report.check_directories(&*disk, &config);
    report.check_cluster(&*disk, &config, 0, &|| {});

    let [segment, metadata] = &report.obstacles[..] else {
        panic!("{report:?}")
    };

    assert!(
        segment.problem.contains("orders-0") && metadata.problem.contains("damaged at byte 0"),
        "{report:?}"
    );

    let disk = node(&[]);
    disk.remove_directory_all(Path::new("/d1")).unwrap();
    check(
        &disk,
        &["/d1 has no meta.properties", "The cluster was not checked"],
    );
}
