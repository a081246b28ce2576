//! Tests of log directories on a simulated disk.
#![expect(clippy::unwrap_used, reason = "tests")]

use std::path::Path;
use std::sync::Arc;

use dohle_log::{LogDirectory, LogDirectoryError, MetaProperties};
use dohle_model::{DirectoryId, Offset, PartitionIndex, TopicName, TopicPartition, Uuid};
use dohle_seams::Disk;
use dohle_seams::simulated::SimulatedDisk;

const ROOT: &str = "/var/logs";

fn meta() -> MetaProperties {
    MetaProperties {
        cluster_id: "MkU3OEVBNTcwNTJENDM2Qg".to_owned(),
        node_id: 3,
        directory_id: DirectoryId(Uuid([9; 16])),
    }
}

fn formatted(seed: u64) -> Arc<SimulatedDisk> {
    let disk = SimulatedDisk::new(seed);
    LogDirectory::format(&*disk, Path::new(ROOT), &meta()).unwrap();
    disk
}

fn open(disk: &Arc<SimulatedDisk>) -> Result<LogDirectory, LogDirectoryError> {
    LogDirectory::open(Arc::clone(disk) as Arc<dyn Disk>, Path::new(ROOT))
}

fn partition(topic: &str, index: i32) -> TopicPartition {
    TopicPartition {
        topic: TopicName::from(topic),
        partition: PartitionIndex(index),
    }
}

#[test]
fn directory_is_formatted_once_and_durably() {
    for seed in 0..50 {
        let disk = formatted(seed);
        disk.power_loss();
        assert_eq!(
            LogDirectory::read_meta(&*disk, Path::new(ROOT)).unwrap(),
            meta()
        );

        let again = LogDirectory::format(&*disk, Path::new(ROOT), &meta());
        assert!(matches!(again, Err(LogDirectoryError::AlreadyFormatted(_))));
    }

    let bare = SimulatedDisk::new(1);
    bare.create_directories(Path::new(ROOT)).unwrap();
    assert!(matches!(
        open(&bare),
        Err(LogDirectoryError::NotFormatted(_))
    ));
}

#[test]
fn meta_properties_of_kafka_are_read_and_missing_values_are_reported() {
    let disk = SimulatedDisk::new(1);
    disk.create_directories(Path::new(ROOT)).unwrap();

    let write = |text: &str| {
        disk.replace_file(&Path::new(ROOT).join("meta.properties"), text.as_bytes())
            .unwrap()
    };
    write(
        "#\n#Wed Nov 25 18:05:12 UTC 2026\nnode.id=3\ndirectory.id=CQkJCQkJCQkJCQkJCQkJCQ\nversion=1\ncluster.id=MkU3OEVBNTcwNTJENDM2Qg\n",
    );

    assert_eq!(
        LogDirectory::read_meta(&*disk, Path::new(ROOT)).unwrap(),
        meta()
    );

    for (text, missing) in [
        ("version=0\n", "version"),
        ("version=1\n", "cluster.id"),
        ("version=1\ncluster.id=a\nnode.id=1\n", "directory.id"),
        (
            "version=1\ncluster.id=a\ndirectory.id=CQkJCQkJCQkJCQkJCQkJCQ\nnode.id=x\n",
            "node.id",
        ),
    ] {
        write(text);
        let error = LogDirectory::read_meta(&*disk, Path::new(ROOT)).unwrap_err();
        assert!(error.to_string().contains(missing), "{error}");
    }
}

#[test]
fn directory_is_used_by_one_process_at_a_time() {
    let disk = formatted(1);
    let first = open(&disk).unwrap();
    assert!(matches!(open(&disk), Err(LogDirectoryError::Locked(_))));
    drop(first);
    assert!(open(&disk).is_ok());
}

#[test]
fn clean_shutdown_marker_is_valid_for_one_start() {
    let disk = formatted(1);
    let directory = open(&disk).unwrap();
    assert!(!directory.was_cleanly_shut_down());

    directory.mark_clean_shutdown(42).unwrap();
    drop(directory);

    let mark = disk
        .read_to_end(&Path::new(ROOT).join(".kafka_cleanshutdown"))
        .unwrap();
    assert_eq!(mark, br#"{"version":0,"brokerEpoch":42}"#);

    disk.power_loss();
    let directory = open(&disk).unwrap();
    assert_eq!(
        (
            directory.was_cleanly_shut_down(),
            directory.clean_broker_epoch()
        ),
        (true, Some(42))
    );
    drop(directory);

    let directory = open(&disk).unwrap();
    assert!(
        directory.was_cleanly_shut_down(),
        "no log has been opened since"
    );

    directory.forget_clean_shutdown().unwrap();
    assert_eq!(
        directory.clean_broker_epoch(),
        Some(42),
        "the value is kept in memory"
    );

    // Even after an immediate power loss.
    disk.power_loss();
    drop(directory);

    let directory = open(&disk).unwrap();
    assert!(!directory.was_cleanly_shut_down());

    directory.forget_clean_shutdown().unwrap();
}

#[test]
fn checkpoints_are_stored_per_partition() {
    let disk = formatted(1);
    let directory = open(&disk).unwrap();
    let orders = partition("orders", 0);
    let clicks = partition("web-clicks.eu", 11);
    directory
        .write_recovery_points(&[(orders.clone(), Offset(5)), (clicks.clone(), Offset(6))])
        .unwrap();

    directory
        .write_log_start_offsets(&[(clicks.clone(), Offset(2))])
        .unwrap();
    directory
        .write_high_watermarks(&[(orders.clone(), Offset(4))])
        .unwrap();
    drop(directory);
    disk.power_loss();

    let directory = open(&disk).unwrap();
    assert_eq!(
        (
            directory.recovery_point(&orders),
            directory.recovery_point(&clicks)
        ),
        (Offset(5), Offset(6))
    );
    assert_eq!(
        (
            directory.log_start_offset(&orders),
            directory.log_start_offset(&clicks)
        ),
        (Offset(0), Offset(2))
    );
    assert_eq!(
        (
            directory.high_watermark(&orders),
            directory.high_watermark(&clicks)
        ),
        (Offset(4), Offset(0))
    );

    let text = disk
        .read_to_end(&Path::new(ROOT).join("recovery-point-offset-checkpoint"))
        .unwrap();
    assert_eq!(text, b"0\n2\norders 0 5\nweb-clicks.eu 11 6\n");
}

/// Writes the recovery points, the log start offsets and the high watermarks, or the first of them, as Kafka would.
fn write_as_kafka(disk: &SimulatedDisk, texts: &[&str]) {
    for (name, text) in ["recovery-point", "log-start", "replication"]
        .iter()
        .zip(texts)
    {
        disk.replace_file(
            &Path::new(ROOT).join(format!("{name}-offset-checkpoint")),
            text.as_bytes(),
        )
        .unwrap();
    }
}

const NO_ENTRIES: &str = "0\n0\n";
const ORDERS_AT_60: &str = "0\n1\norders 0 60\n";

fn taken_over_from_kafka() -> Arc<SimulatedDisk> {
    let disk = formatted(1);
    write_as_kafka(&disk, &[ORDERS_AT_60; 3]);
    open(&disk).unwrap().protect_checkpoints().unwrap();
    disk.power_loss();
    disk
}

fn offsets_of_orders(disk: &Arc<SimulatedDisk>) -> [i64; 3] {
    let directory = open(disk).unwrap();
    let orders = partition("orders", 0);
    assert_eq!(directory.found_high_watermarks().len(), 1);

    [
        directory.recovery_point(&orders).0,
        directory.log_start_offset(&orders).0,
        directory.high_watermark(&orders).0,
    ]
}

#[test]
fn checkpoints_that_kafka_has_emptied_are_restored() {
    let disk = taken_over_from_kafka();
    write_as_kafka(&disk, &[NO_ENTRIES; 2]);
    assert_eq!(offsets_of_orders(&disk), [60; 3]);

    open(&disk)
        .unwrap()
        .write_recovery_points(&[(partition("orders", 0), Offset(70))])
        .unwrap();
    disk.power_loss();

    let for_kafka = disk
        .read_to_end(&Path::new(ROOT).join("log-start-offset-checkpoint"))
        .unwrap();
    assert_eq!(for_kafka, ORDERS_AT_60.as_bytes());

    write_as_kafka(&disk, &[NO_ENTRIES; 2]);
    assert_eq!(offsets_of_orders(&disk), [70, 60, 60]);
}

#[test]
fn copies_do_not_count_after_another_program_has_used_the_logs() {
    let disk = taken_over_from_kafka();
    // The topic was created again under Kafka, which then failed to start.
    write_as_kafka(&disk, &[NO_ENTRIES, NO_ENTRIES, "0\n1\norders 0 7\n"]);
    assert_eq!(offsets_of_orders(&disk), [0, 0, 7]);

    open(&disk)
        .unwrap()
        .write_high_watermarks(&[(partition("orders", 0), Offset(8))])
        .unwrap();
    assert_eq!(offsets_of_orders(&disk), [0, 0, 8]);
}

#[test]
fn operator_can_remove_the_only_log_start_offset() {
    let disk = taken_over_from_kafka();
    write_as_kafka(&disk, &[ORDERS_AT_60, NO_ENTRIES]);
    assert_eq!(offsets_of_orders(&disk), [60, 0, 60]);
}

#[test]
fn offset_that_damage_has_raised_is_taken_from_the_copy() {
    let disk = taken_over_from_kafka();
    write_as_kafka(&disk, &["0\n1\norders 0 70\n"; 2]);
    assert_eq!(offsets_of_orders(&disk), [60; 3]);

    // A copy that is lost is no evidence.
    disk.remove_file(&Path::new(ROOT).join("log-start-offset-checkpoint.copy"))
        .unwrap();
    assert_eq!(offsets_of_orders(&disk), [60, 70, 60]);
}

#[test]
fn end_of_a_compaction_is_taken_from_the_copy_unless_an_earlier_release_has_left_that_behind() {
    // Release 0.2.0 vouches for no segments, and writes the checkpoint without its copy.
    for (vouches, expected) in [(true, 20), (false, 60)] {
        let disk = taken_over_from_kafka();
        let orders = partition("orders", 0);
        let directory = open(&disk).unwrap();

        if vouches {
            directory.vouch_for_segments();
        }

        directory
            .write_cleaned_ends(&[(orders.clone(), Offset(20))])
            .unwrap();
        directory
            .write_high_watermarks(&[(orders.clone(), Offset(60))])
            .unwrap();
        drop(directory);

        disk.replace_file(
            &Path::new(ROOT).join("cleaner-offset-checkpoint"),
            b"0\n1\norders 0 60\n",
        )
        .unwrap();

        assert_eq!(open(&disk).unwrap().cleaned_end(&orders), Offset(expected));
    }
}

#[test]
fn only_damaged_high_watermarks_prevent_the_start() {
    let checkpoints = [
        "recovery-point-offset-checkpoint",
        "log-start-offset-checkpoint",
        "replication-offset-checkpoint",
    ];

    let orders = partition("orders", 0);
    for name in checkpoints {
        for (damage, is_fatal) in [
            (&b""[..], false),
            (&[0; 40], name == "replication-offset-checkpoint"),
        ] {
            let disk = formatted(1);
            let directory = open(&disk).unwrap();
            let offsets = [(orders.clone(), Offset(5))];
            directory.write_recovery_points(&offsets).unwrap();
            directory.write_log_start_offsets(&offsets).unwrap();
            directory.write_high_watermarks(&offsets).unwrap();
            drop(directory);
            disk.replace_file(&Path::new(ROOT).join(name), damage)
                .unwrap();

            let opened = open(&disk);

            if is_fatal {
                let error = opened.unwrap_err().to_string();
                assert!(
                    error.contains(name) && error.contains("delete it"),
                    "{error}"
                );

                continue;
            }

            let directory = opened.unwrap();
            let found = [
                directory.recovery_point(&orders),
                directory.log_start_offset(&orders),
                directory.high_watermark(&orders),
            ];
            let expected = checkpoints.map(|other| Offset(if other == name { 0 } else { 5 }));
            assert_eq!(found, expected, "{name}, {} bytes", damage.len());
        }
    }
}

#[test]
fn damaged_clean_shutdown_marker_is_not_trusted() {
    let disk = formatted(1);
    for damage in [&b""[..], &[0; 31], b"{\"version\":0,"] {
        disk.replace_file(&Path::new(ROOT).join(".kafka_cleanshutdown"), damage)
            .unwrap();
        assert!(!open(&disk).unwrap().was_cleanly_shut_down(), "{damage:?}");
    }
}

#[test]
fn empty_meta_properties_is_rejected_with_a_remedy() {
    let disk = formatted(1);
    for damage in [&b""[..], &[0; 90]] {
        disk.replace_file(&Path::new(ROOT).join("meta.properties"), damage)
            .unwrap();

        let error = open(&disk).unwrap_err().to_string();
        assert!(
            error.contains("meta.properties: the file is empty. Restore it"),
            "{error}"
        );
    }
}

#[test]
fn only_folders_marked_for_deletion_are_removed() {
    let disk = formatted(1);
    let kept = [
        "do-not-delete",
        "orders-0.0123-delete",
        "orders-0.0123456789abcdef0123456789abcdef-stray",
    ];

    let unique = "orders-0.0123456789abcdef0123456789abcdef-delete";
    for name in kept.into_iter().chain([unique]) {
        disk.create_directories(&Path::new(ROOT).join(name))
            .unwrap();
    }

    open(&disk).unwrap().remove_leftovers(|_| false).unwrap();

    for name in kept {
        assert!(
            disk.facts(&Path::new(ROOT).join(name)).unwrap().is_some(),
            "{name}"
        );
    }

    assert!(disk.facts(&Path::new(ROOT).join(unique)).unwrap().is_none());
}

#[test]
fn folders_of_deleted_partitions_are_renamed_and_later_removed() {
    let disk = formatted(1);
    let directory = open(&disk).unwrap();
    let long = partition(&"x".repeat(249), 12_345);
    for partition in [
        partition("orders", 0),
        partition("orders-2", 0),
        long.clone(),
    ] {
        disk.create_directories(&directory.partition_path(&partition))
            .unwrap();
    }

    disk.create_directories(&Path::new(ROOT).join("__cluster_metadata-0"))
        .unwrap();
    assert_eq!(directory.partition_count().unwrap(), 3);

    let unique = "0123456789abcdef0123456789abcdef";
    let set_aside = directory
        .rename_with_suffix(&partition("orders", 0), unique, "delete")
        .unwrap();
    assert_eq!(
        set_aside,
        Path::new(ROOT).join(format!("orders-0.{unique}-delete"))
    );

    let stray = directory
        .rename_with_suffix(&long, unique, "stray")
        .unwrap();
    assert_eq!(stray.file_name().unwrap().len(), 255);
    assert!(
        stray
            .to_str()
            .unwrap()
            .ends_with(&format!("x-12345.{unique}-stray")),
        "Kafka parses the partition"
    );
    assert_eq!(directory.partitions().unwrap(), [partition("orders-2", 0)]);
    assert!(!directory.has_partition(&partition("orders", 0)).unwrap());

    directory.remove_leftovers(|_| false).unwrap();
    assert!(disk.facts(&set_aside).unwrap().is_none());
    assert!(
        disk.facts(&stray).unwrap().is_some(),
        "stray folders are kept"
    );
}

#[test]
fn stray_folder_loses_its_list_of_segments_unless_the_directory_vouches_for_it() {
    let disk = formatted(1);
    let directory = open(&disk).unwrap();
    let orders = partition("orders", 0);
    disk.create_directories(&directory.partition_path(&orders))
        .unwrap();

    let stray = directory
        .rename_with_suffix(&orders, "0123456789abcdef0123456789abcdef", "stray")
        .unwrap();
    drop(directory);

    let list = stray.join("segment-checkpoint");
    for mark in ["1\ndohle:segments 0 0", "0"] {
        disk.replace_file(&list, b"").unwrap();

        let high_watermarks = Path::new(ROOT).join("replication-offset-checkpoint");
        disk.replace_file(&high_watermarks, format!("0\n{mark}\n").as_bytes())
            .unwrap();
        open(&disk)
            .unwrap()
            .forget_outdated_stray_segments()
            .unwrap();
        assert_eq!(disk.facts(&list).unwrap().is_some(), mark != "0");
    }
}
