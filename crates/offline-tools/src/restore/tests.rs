//! Restores from a simulated bucket to simulated disks. The cluster's simulation and the guide start the nodes.

use std::path::Path;
use std::sync::Arc;

use bytes::Bytes;
use clap::{Args, Command, FromArgMatches};
use dohle_bucket::simulated::{Faults, SimulatedBucket};
use dohle_config::TopicConfig;
use dohle_group_coordinator::{SavedOffset, SavedOffsets};
use dohle_log::LogDirectory;
use dohle_metadata::Image;
use dohle_metadata::config_resource_type::{BROKER, TOPIC};
use dohle_metadata::features::METADATA_VERSION;
use dohle_model::{LeaderEpoch, Offset, PartitionIndex, TopicId, Uuid};
use dohle_protocol::Writer;
use dohle_protocol::compression::Compression;
use dohle_protocol::record_batch::BatchBuilder;
use dohle_protocol::records::metadata::{
    ConfigRecord, FeatureLevelRecord, MetadataRecord, PartitionRecord, TopicRecord,
};
use dohle_quorum::StoppedNode;
use dohle_seams::Disk;
use dohle_seams::simulated::{SimulatedDisk, world};
use dohle_share_coordinator::{SharePartitionKey, restored_record};
use dohle_tiering::backup::{Backup, BackupWriter, Subject, encode_metadata};
use dohle_tiering::{
    ChunkEntry, Manifest, RemoteSegment, SegmentId, SegmentIndex, Store, TieringError,
};

use super::*;
use crate::Terminal;
use crate::fixtures::{all_files, config, opener};

const ORDERS: TopicId = TopicId(Uuid([1; 16]));
const STORED_EPOCH: LeaderEpoch = LeaderEpoch(500_000_000);
/// The version, the CRC-32C and the length of a snapshot without producers.
const SNAPSHOT: &[u8] = &[0, 1, 0x48, 0x67, 0x4b, 0xc7, 0, 0, 0, 0];

fn former_image() -> Image {
    let version = FeatureLevelRecord {
        name: METADATA_VERSION.to_owned(),
        feature_level: 25,
    };
    let mut records = vec![MetadataRecord::from(version)];
    for (id, name) in [(1, "orders"), (2, "local"), (3, OFFSETS_TOPIC)] {
        let topic_id = Uuid([id; 16]);
        let replicas = vec![7, 8];
        let directories = vec![DirectoryId::UNASSIGNED.0; 2];

        records.push(
            TopicRecord {
                name: name.to_owned(),
                topic_id,
            }
            .into(),
        );

        records.push(
            PartitionRecord {
                partition_id: 0,
                leader_epoch: 0,
                partition_epoch: 0,
                topic_id,
                replicas,
                directories,
                isr: vec![7],
                leader: 7,
                ..Default::default()
            }
            .into(),
        );
    }

    for (resource_type, resource, name, value) in [
        (TOPIC, "orders", "remote.storage.enable", "true"),
        (
            TOPIC,
            "orders",
            "leader.replication.throttled.replicas",
            "*",
        ),
        (BROKER, "", "min.insync.replicas", "2"),
        (BROKER, "1", "ssl.keystore.password", "secret"),
    ] {
        let resource_name = resource.to_owned();
        let name = name.to_owned();
        let value = Some(value.to_owned());
        records.push(
            ConfigRecord {
                resource_type,
                resource_name,
                name,
                value,
            }
            .into(),
        );
    }

    Image::from_records(40, &records).unwrap()
}

fn offsets(committed: &[(&str, i32, i64)]) -> Bytes {
    let mut writer = Writer::new();
    for &(topic, partition, offset) in committed {
        let partitions = vec![SavedOffset {
            topic_id: Uuid::ZERO,
            partition,
            offset,
            metadata: "m".to_owned(),
        }];

        SavedOffsets {
            group_id: "g".to_owned(),
            is_share: false,
            topic: topic.to_owned(),
            partitions,
        }
        .encode(&mut writer);
    }

    writer.into_bytes()
}

/// The metadata lacks the second partition of `orders`, and a whole topic. The chunks are missing.
async fn former_cluster(bucket: &Arc<SimulatedBucket>, id: &str) -> Arc<Store> {
    let claim = BucketClaim {
        folder: format!("{id}/{}", Uuid([9; 16])),
        generation: 0,
        is_read_only: false,
    };
    let store = Store::new(Arc::clone(bucket) as _, claim);

    let committed = offsets(&[
        ("orders", 0, 4),
        ("orders", 1, 15),
        ("orders", 2, 1),
        ("local", 0, 3),
        ("gone", 0, 1),
    ]);

    for (subject, content) in [
        (
            Subject::Metadata,
            encode_metadata(id, &former_image(), &TopicConfig::default()),
        ),
        (Subject::Offsets(0), committed),
    ] {
        let backup = Backup {
            generation: 0,
            position: 40,
            taken_at_ms: 0,
            content,
        };

        BackupWriter::new(subject, 0)
            .write(&store, &backup)
            .await
            .unwrap();
    }

    for (topic, index) in [(ORDERS, 0), (ORDERS, 1), (TopicId(Uuid([8; 16])), 0)] {
        let partition = store.partition(topic, PartitionIndex(index));
        let all = || Offset(0)..Offset(10);
        let id = SegmentId {
            base_offset: Offset(0),
            leader_epoch: STORED_EPOCH,
            attempt: 1,
        };

        let chunks = vec![ChunkEntry {
            offsets: all(),
            data_end: all().end,
            max_timestamp: 0,
            size_bytes: 99,
            checksum: 0,
        }];

        let index = SegmentIndex {
            chunks,
            aborted: Vec::new(),
            last_stable_offset: Offset(10 - i64::from(index)),
        };
        bucket.insert(&partition.index_key(id), index.encode());
        bucket.insert(&partition.snapshot_key(id), SNAPSHOT.into());

        let segments = vec![RemoteSegment {
            id,
            stored_end: Offset(10),
            offsets: all(),
            newest_ms: 0,
            stored_bytes: 99,
        }];

        let mut manifest = Manifest {
            leader_epoch: STORED_EPOCH,
            offsets: all(),
            segments,
            ..Manifest::default()
        };

        partition.write_manifest(&mut manifest, None).await.unwrap();
    }

    store
}

/// Returns the output, or the error. Questions get no answer.
async fn command(
    disk: &Arc<SimulatedDisk>,
    bucket: &Arc<SimulatedBucket>,
    options: &str,
) -> Result<String, String> {
    let line = format!("restore -c s {options}");
    let matches = RestoreOptions::augment_args(Command::new("restore"))
        .try_get_matches_from(line.split_whitespace());
    let options = RestoreOptions::from_arg_matches(&matches.unwrap()).unwrap();
    let mut out = Vec::new();

    let node = NewNode {
        environment: &world(1, Arc::clone(disk)),
        config: &config(""),
        open_store: &opener(disk),
    };

    let terminal = &mut Terminal {
        input: &mut &b""[..],
        out: &mut out,
    };
    run(
        &options,
        &node,
        &|| Ok(Some(Arc::clone(bucket) as _)),
        terminal,
    )
    .await
    .map_err(|error| format!("{error:#}"))?;

    Ok(String::from_utf8(out).unwrap())
}

fn image_on(disk: &Arc<SimulatedDisk>) -> Arc<Image> {
    let node = StoppedNode {
        disk: Arc::clone(disk) as _,
        directory: "/d1".into(),
        cluster_id: String::new(),
    };
    node.metadata(&opener(disk)).unwrap().unwrap().image
}

fn objects(bucket: &SimulatedBucket) -> Vec<Option<Bytes>> {
    bucket
        .keys()
        .iter()
        .map(|key| bucket.content(key))
        .collect()
}

#[tokio::test(start_paused = true)]
async fn rebuilt_manifest_is_that_of_a_backup_if_the_brokers_compact_by_default() {
    let bucket = SimulatedBucket::new(1);
    former_cluster(&bucket, "old").await;

    let source = Source::find(bucket as _, None).await.unwrap();
    let compacting =
        config("controller.quorum.bootstrap.servers=localhost:9093\nlog.cleanup.policy=compact\n");
    let local = TopicId(Uuid([2; 16]));
    assert!(manifest::is_compacted(&source, local, &compacting.topic_defaults).await);
    assert!(!manifest::is_compacted(&source, local, &config("").topic_defaults).await);
    assert!(!manifest::is_compacted(&source, ORDERS, &compacting.topic_defaults).await);
}

#[test]
fn rebuilt_manifest_begins_no_later_than_the_former_one() {
    let from = |start| Manifest {
        offsets: Offset(start)..Offset(30),
        ..Manifest::default()
    };
    for (first_stored, expected) in [(0, 0), (10, 5)] {
        let mut rebuilt = from(first_stored);
        manifest::succeed(&mut rebuilt, &from(5));
        assert_eq!(rebuilt, from(expected));
    }
}

#[tokio::test(start_paused = true)]
async fn plan_says_that_configurations_of_connect_are_missing_or_may_be_outdated() {
    let bucket = SimulatedBucket::new(1);
    let store = former_cluster(&bucket, "old").await;
    let source = Source::find(Arc::clone(&bucket) as _, None).await.unwrap();
    let compacting =
        config("controller.quorum.bootstrap.servers=localhost:9093\nlog.cleanup.policy=compact\n");

    let shown = async || {
        let mut out = Vec::new();
        let plan = Plan::read(&source, &compacting.topic_defaults, false, &mut out)
            .await
            .unwrap();
        report::show(&plan, &compacting, 0, 0, &mut out).unwrap();
        String::from_utf8(out).unwrap()
    };

    let plan = shown().await;
    assert!(
        plan.contains("Compacted topics come back empty: local\n"),
        "{plan}"
    );

    let orders = store.partition(ORDERS, PartitionIndex(0));
    let (mut manifest, _) = orders.manifest().await.unwrap().unwrap();
    let id = manifest.segments[0].id;
    manifest.is_backup = true;

    let local = store.partition(TopicId(Uuid([2; 16])), PartitionIndex(0));
    let index = bucket.content(&orders.index_key(id)).unwrap();
    bucket.insert(&local.index_key(id), index);
    local.write_manifest(&mut manifest, None).await.unwrap();

    for (key, is_of_connect) in [("task-17", false), ("connector-shop", true)] {
        let mut batch = BatchBuilder::new(Compression::None);
        let value = r#"{"properties":{"password":"made-up"}}"#;
        batch.record(0, Some(key.as_bytes()), Some(value.as_bytes()), &[]);
        bucket.insert(&local.chunk_key(id, Offset(0)), batch.build());

        let plan = shown().await;
        assert!(plan.contains("from their backups: local\n"), "{plan}");
        assert_eq!(
            plan.contains("has named their topic: local\n"),
            is_of_connect,
            "{plan}"
        );
    }
}

/// Replaces a backup of the [`former_cluster`].
async fn back_up(store: &Store, subject: Subject, content: Bytes) {
    let backup = Backup {
        generation: 0,
        position: 41,
        taken_at_ms: 0,
        content,
    };

    let mut writer = BackupWriter::new(subject, 0);
    writer.write(store, &backup).await.unwrap();
}

#[tokio::test(start_paused = true)]
async fn restored_cluster_keeps_the_former_retention_and_guards_its_bucket() {
    let bucket = SimulatedBucket::new(1);
    let store = former_cluster(&bucket, "old").await;
    let defaults = TopicConfig {
        retention_ms: -1,
        retention_bytes: 1000,
        ..TopicConfig::default()
    };
    let metadata = encode_metadata("old", &former_image(), &defaults);
    back_up(&store, Subject::Metadata, metadata).await;

    let disk = SimulatedDisk::new(1);
    let output = command(&disk, &bucket, "--take-over --yes").await.unwrap();
    assert!(output.contains("former log.retention.ms=-1"), "{output}");

    let image = image_on(&disk);
    let dynamic = image.broker_overrides(None);
    assert_eq!(dynamic["log.retention.ms"], "-1");
    assert!(!dynamic.contains_key("log.retention.bytes"));
    assert!(image.awaits_bucket_guards());
}

#[tokio::test(start_paused = true)]
async fn share_group_is_restored_with_a_start_within_the_restored_records() {
    let bucket = SimulatedBucket::new(1);
    let store = former_cluster(&bucket, "old").await;

    let topic_id = Uuid([4; 16]);
    let name = SHARE_STATE_TOPIC.to_owned();
    let mut records = former_image().to_records();
    records.push(TopicRecord { name, topic_id }.into());
    records.push(MetadataRecord::from(PartitionRecord {
        partition_id: 0,
        topic_id,
        replicas: vec![7],
        directories: vec![DirectoryId::UNASSIGNED.0],
        ..Default::default()
    }));

    let image = Image::from_records(41, &records).unwrap();
    let metadata = encode_metadata("old", &image, &TopicConfig::default());
    back_up(&store, Subject::Metadata, metadata).await;

    let mut writer = Writer::new();
    let saved = SavedOffsets {
        group_id: "workers".to_owned(),
        is_share: true,
        topic: "orders".to_owned(),
        partitions: vec![SavedOffset {
            topic_id: ORDERS.0,
            partition: 0,
            offset: 15,
            metadata: String::new(),
        }],
    };
    saved.encode(&mut writer);
    back_up(&store, Subject::Offsets(0), writer.into_bytes()).await;

    let disk = SimulatedDisk::new(1);
    command(&disk, &bucket, "--take-over --yes").await.unwrap();

    let stored = |topic: &str| {
        let path = format!("/d1/{topic}-0/{:020}.log", 0);
        let batch = disk.read_to_end(path.as_ref()).unwrap();
        dohle_protocol::record_batch::records(&batch.into()).unwrap()
    };

    let [state] = &stored(SHARE_STATE_TOPIC)[..] else {
        panic!("one share partition was saved");
    };
    let key = SharePartitionKey::new("workers", ORDERS, PartitionIndex(0));
    let (key, value) = restored_record(key, 10, state.timestamp);
    assert_eq!((&state.key, &state.value), (&Some(key), &Some(value)));
    assert_eq!(stored(OFFSETS_TOPIC).len(), 2, "its epoch and its topics");
}

#[tokio::test(start_paused = true)]
async fn plans_refusals_and_rehearsals_leave_the_bucket_unchanged() {
    let bucket = SimulatedBucket::new(1);
    let disk = SimulatedDisk::new(1);
    former_cluster(&bucket, "old").await;
    bucket.damage(&Subject::Offsets(0).key(&*former_cluster(&bucket, "other").await));

    let before = objects(&bucket);
    let plan = command(&disk, &bucket, "--from old").await.unwrap();
    for line in [
        "without tiering come back empty: local\n",
        "(99 B) belongs to no tiered topic",
        "cluster:\n  orders-1: open transactions are aborted; the first begins at 9.",
        "move back to the end of their partition: 2\n",
        "counts as 1: __consumer_offsets, local, orders\n",
    ] {
        assert!(plan.contains(line), "{line}: {plan}");
    }

    for (options, reason) in [
        (
            "--yes",
            "(cluster other, topics: 3, metadata of 1970-01-01 00:00:00 UTC)",
        ),
        ("--from old", "the answer was not yes"),
        (
            "--from old --yes --cluster-id old",
            "the id of a former cluster",
        ),
        ("--from old --yes --brokers 2,3", "lacks this node"),
        ("--from old --yes --verify", ".log is missing"),
        (
            "--from other --yes",
            "__consumer_offsets-0 lose their offsets",
        ),
    ] {
        let error = command(&disk, &bucket, &format!("--take-over {options}"))
            .await
            .unwrap_err();
        assert!(error.contains(reason), "{options}: {error}");
    }

    assert!(all_files(&disk, Path::new("/")).is_empty());

    command(&disk, &bucket, "--from other --rehearse --accept-damage")
        .await
        .unwrap();
    assert!(image_on(&disk).bucket_claim("new").unwrap().is_read_only);
    assert!(
        command(&disk, &bucket, "--from old --take-over --yes")
            .await
            .unwrap_err()
            .contains("formatted already")
    );
    assert_eq!(objects(&bucket), before);
}

#[tokio::test(start_paused = true)]
async fn a_takeover_fences_the_former_cluster_and_begins_above_it() {
    let bucket = SimulatedBucket::new(1);
    let disk = SimulatedDisk::new(1);
    let next_disk = SimulatedDisk::new(2);
    let former = former_cluster(&bucket, "old").await;
    command(&disk, &bucket, "--take-over --yes --brokers 1,2,3,4,5")
        .await
        .unwrap();

    assert_eq!(former.writable().await.err(), Some(TieringError::TakenOver));
    assert_eq!(
        former
            .partition(ORDERS, PartitionIndex(1))
            .manifest()
            .await
            .unwrap()
            .unwrap()
            .0
            .generation,
        1
    );

    let lowered = offsets(&[("orders", 0, 4), ("orders", 1, 10), ("local", 0, 0)]);
    assert_eq!(
        Backup::read(&former, Subject::Offsets(0))
            .await
            .unwrap()
            .content,
        lowered
    );

    let image = image_on(&disk);
    assert_eq!(
        image.bucket_claim("new"),
        Some(BucketClaim {
            generation: 1,
            ..former.claim().clone()
        })
    );
    assert_eq!(image.topic_by_id(ORDERS).unwrap().partition_count(), 2);
    assert_eq!(
        Vec::from_iter(image.topic_overrides(&"orders".into()).into_keys()),
        ["remote.storage.enable"]
    );
    assert!(image.broker_overrides(Some(BrokerId(1))).is_empty());

    for (.., partition) in image.partitions() {
        assert!(partition.leader_epoch > STORED_EPOCH && image.awaits_first_election(partition));
        assert_eq!(partition.replicas.iter().filter(|id| id.0 <= 5).count(), 2);
    }

    let partition = image
        .topic(OFFSETS_TOPIC)
        .unwrap()
        .partition(PartitionIndex(0))
        .unwrap();

    let directory = LogDirectory::read_meta(&*disk, Path::new("/d1"))
        .unwrap()
        .directory_id;
    assert_eq!(partition.last_known_elr, [BrokerId(1)]);
    assert_eq!(partition.directory_of(BrokerId(1)), Some(directory));

    bucket.set_faults(Faults {
        stalls: 0,
        ..Faults::each(10)
    });
    command(&next_disk, &bucket, "--take-over --yes")
        .await
        .unwrap();
    assert!(image_on(&next_disk).next_producer_id() > image.next_producer_id());
}

#[tokio::test(start_paused = true)]
async fn a_restore_can_be_repeated_after_a_power_failure_at_any_write() {
    let bucket = SimulatedBucket::new(1);
    former_cluster(&bucket, "old").await;

    for writes in 0.. {
        let disk = SimulatedDisk::new(writes);
        disk.fail_after(Some(writes));

        let has_finished = command(&disk, &bucket, "--take-over --yes").await.is_ok();
        disk.power_loss();
        disk.fail_after(None);

        if !has_finished && LogDirectory::read_meta(&*disk, Path::new("/d1")).is_err() {
            command(&disk, &bucket, "--take-over --yes").await.unwrap();
        }

        assert_eq!(image_on(&disk).topic_count(), 3);
        assert_eq!(
            all_files(&disk, Path::new("/d1/__consumer_offsets-0")).len(),
            2
        );
        assert!(LogDirectory::read_meta(&*disk, Path::new("/d2")).is_ok());

        if has_finished {
            break;
        }
    }
}

#[tokio::test(start_paused = true)]
async fn a_lost_partition_is_reported_and_a_lost_manifest_lowers_no_offset() {
    let bucket = SimulatedBucket::new(1);
    let disk = SimulatedDisk::new(1);
    let former = former_cluster(&bucket, "old").await;
    bucket.remove(&former.partition(ORDERS, PartitionIndex(0)).manifest_key());

    let output = command(&disk, &bucket, "--take-over --yes --accept-damage")
        .await
        .unwrap();
    assert!(
        output.contains("orders-0 will wait for its manifest"),
        "{output}"
    );
    assert!(
        Backup::read(&former, Subject::Offsets(0))
            .await
            .unwrap()
            .content
            .starts_with(&offsets(&[("orders", 0, 4)]))
    );

    for key in bucket.keys().iter().filter(|key| key.contains("/topics/")) {
        bucket.remove(key);
    }

    assert!(
        command(&disk, &bucket, "")
            .await
            .unwrap_err()
            .contains("orders-0 has no objects")
    );
}

#[tokio::test(start_paused = true)]
async fn a_broker_with_another_bucket_does_not_join() {
    let bucket = SimulatedBucket::new(1);
    let disk = SimulatedDisk::new(1);
    let options = format!(
        "--join new --from {}",
        former_cluster(&bucket, "old").await.claim().folder
    );
    assert!(
        command(&disk, &SimulatedBucket::new(2), &options)
            .await
            .unwrap_err()
            .contains("the same rsm.config")
    );

    command(&disk, &bucket, &options).await.unwrap();
    assert_eq!(
        LogDirectory::read_meta(&*disk, Path::new("/d2"))
            .unwrap()
            .cluster_id,
        "new"
    );
}
