//! Snapshots: when they are written, what they contain, and restarting from one.

use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use dohle_model::BrokerId;
use dohle_protocol::ErrorCode;
use dohle_seams::Disk;
use openraft::async_runtime::WatchReceiver;
use tokio::time::sleep;

use super::{Machine, contents, create_topic, join, simulate};
use crate::consensus::types::{SnapshotMeta, StoredMembership, log_id};
use crate::store::snapshot::{self, SnapshotContents, SnapshotFile};
use crate::store::snapshot_store::{SnapshotStore, received_path};

fn checkpoints(machine: &Machine) -> Vec<String> {
    let names = machine
        .disk
        .list(&Machine::folder())
        .unwrap()
        .into_iter()
        .map(|entry| entry.name);

    names.filter(|name| name.contains(".checkpoint")).collect()
}

#[test]
fn snapshot_is_written_after_a_number_of_bytes_and_used_by_the_next_start() {
    simulate(1, async {
        let mut machine = Machine::new(1);
        machine
            .config
            .metadata_log_max_record_bytes_between_snapshots = 20_000;

        let quorum = machine.start().await;
        let controller = quorum.controller();
        join(&controller, 1).await;
        assert_eq!(
            create_topic(&controller, "kept").await.unwrap(),
            ErrorCode::None
        );

        // More entries than are kept before a snapshot.
        for _ in 0..600 {
            controller.allocate_producer_ids(BrokerId(1)).await.unwrap();
        }

        sleep(Duration::from_secs(5)).await;

        let metrics = quorum.raft.metrics().borrow_watched().clone();
        let purged = metrics.purged.map(|log_id| log_id.index);
        assert!(purged.is_some_and(|purged| purged > 0), "{purged:?}");

        let before = controller.image();
        let names = checkpoints(&machine);
        assert_eq!(names.len(), 1, "{names:?}");

        quorum.shutdown().await;

        let quorum = machine.start().await;
        assert_eq!(contents(&quorum.controller().image()), contents(&before));
        assert_eq!(
            create_topic(&quorum.controller(), "kept").await.unwrap(),
            ErrorCode::TopicAlreadyExists
        );
        drop(quorum);
        sleep(Duration::from_millis(5)).await;

        let bytes = machine
            .disk
            .read_to_end(&Machine::folder().join(&names[0]))
            .unwrap();
        machine
            .disk
            .remove_file(&Machine::folder().join(&names[0]))
            .unwrap();

        let error = machine.try_start().await.unwrap_err().to_string();
        assert!(
            error.contains("snapshot") && error.contains("missing"),
            "{error}"
        );

        machine
            .disk
            .replace_file(&Machine::folder().join(&names[0]), &bytes)
            .unwrap();

        let quorum = machine.start().await;
        // Repeat with a snapshot followed by further entries.
        join(&quorum.controller(), 2).await;

        let before = quorum.controller().image();
        machine.disk.power_loss();
        drop(quorum);
        sleep(Duration::from_millis(5)).await;

        let quorum = machine.start().await;
        assert_eq!(contents(&quorum.controller().image()), contents(&before));
    });
}

#[test]
fn snapshot_is_written_after_an_interval_if_anything_changed() {
    simulate(2, async {
        let mut machine = Machine::new(2);
        let quorum = machine.start().await;
        sleep(Duration::from_secs(59 * 60)).await;
        assert_eq!(checkpoints(&machine), Vec::<String>::new());

        sleep(Duration::from_secs(2 * 60)).await;

        let first = checkpoints(&machine);
        // Offsets 0 to 2 are the membership, the leader's own entry, and the feature level.
        assert_eq!(first, ["00000000000000000003-0000000001.checkpoint"]);

        sleep(Duration::from_secs(3 * 60 * 60)).await;
        assert_eq!(checkpoints(&machine), first, "nothing has changed since");
        drop(quorum);
    });
}

#[test]
fn a_damaged_snapshot_is_passed_over_while_the_log_is_whole() {
    simulate(5, async {
        for damage in [&b""[..], &[0; 400]] {
            let mut machine = Machine::new(5);
            let quorum = machine.start().await;
            join(&quorum.controller(), 1).await;
            create_topic(&quorum.controller(), "t").await.unwrap();
            sleep(Duration::from_secs(61 * 60)).await;

            let before = quorum.controller().image();
            quorum.shutdown().await;

            let names = checkpoints(&machine);
            assert_eq!(names.len(), 1, "{names:?}");

            machine
                .disk
                .replace_file(&Machine::folder().join(&names[0]), damage)
                .unwrap();

            let quorum = machine.start().await;
            assert_eq!(contents(&quorum.controller().image()), contents(&before));

            quorum.shutdown().await;
        }
    });
}

#[test]
fn damage_to_a_snapshot_is_always_detected() {
    simulate(3, async {
        let mut machine = Machine::new(3);
        let quorum = machine.start().await;
        join(&quorum.controller(), 1).await;
        create_topic(&quorum.controller(), "t").await.unwrap();

        let image = quorum.controller().image();
        let environment = machine.environment();
        let folder = PathBuf::from("/snapshots");
        environment.disk.create_directories(&folder).unwrap();

        let last = log_id(3, 9);
        let contents = SnapshotContents {
            image: Arc::new(image.at(9)),
            membership: StoredMembership::default(),
            last_decided_at_ms: 1234,
        };
        let file = snapshot::write(&environment.disk, &folder, Some(&last), &contents).unwrap();
        let read = file.read(&last).unwrap();
        assert_eq!(
            (&read.image, read.last_decided_at_ms),
            (&contents.image, 1234)
        );

        let size = machine.disk.read_to_end(&file.path).unwrap().len();
        for at in 0..size {
            machine.disk.flip_bit(&file.path, at);

            // The base offset and leader epoch of a batch are not covered by its CRC, and are not used here.
            if let Ok(read) = file.read(&last) {
                assert_eq!(read.image, contents.image, "byte {at}");
            }

            machine.disk.flip_bit(&file.path, at);
        }

        let opened = machine
            .disk
            .open(&file.path, dohle_seams::OpenMode::ReadWrite)
            .unwrap();
        for cut in (0..size as u64).rev() {
            opened.set_size(cut).unwrap();
            assert!(file.read(&last).is_err(), "cut to {cut} bytes");
        }
    });
}

#[test]
fn unfinished_and_older_snapshots_are_deleted() {
    simulate(4, async {
        let machine = Machine::new(4);
        let environment = machine.environment();
        let folder = PathBuf::from("/snapshots");
        environment.disk.create_directories(&folder).unwrap();

        let contents = SnapshotContents {
            image: Arc::default(),
            membership: StoredMembership::default(),
            last_decided_at_ms: 0,
        };

        assert!(
            snapshot::newest(&environment.disk, &folder, true)
                .unwrap()
                .is_none()
        );

        for index in [4, 8] {
            snapshot::write(
                &environment.disk,
                &folder,
                Some(&log_id(1, index)),
                &contents,
            )
            .unwrap();
        }

        for name in [
            "00000000000000000003-0000000001.checkpoint.part",
            "other.checkpoint.part",
        ] {
            environment
                .disk
                .replace_file(&folder.join(name), b"")
                .unwrap();
        }

        let (meta, _) = snapshot::newest(&environment.disk, &folder, true)
            .unwrap()
            .unwrap();
        assert_eq!(meta.last_log_id, Some(log_id(1, 8)));

        let names: Vec<_> = environment
            .disk
            .list(&folder)
            .unwrap()
            .into_iter()
            .map(|entry| entry.name)
            .collect();

        assert_eq!(
            names,
            [
                "00000000000000000009-0000000001.checkpoint",
                "other.checkpoint.part"
            ]
        );
    });
}

#[test]
fn snapshot_never_replaces_a_newer_one() {
    for seed in 0..20 {
        simulate(seed, async {
            let environment = Machine::new(seed).environment();
            let disk = &environment.disk;
            let offload = &environment.offload;
            let folder = PathBuf::from("/snapshots");
            let elsewhere = PathBuf::from("/elsewhere");

            let contents = |offset: i64| SnapshotContents {
                image: Arc::new(dohle_metadata::Image::default().at(offset)),
                membership: StoredMembership::default(),
                last_decided_at_ms: 0,
            };

            for path in [&folder, &elsewhere] {
                disk.create_directories(path).unwrap();
            }

            let open = || {
                SnapshotStore::open(Arc::clone(disk), Arc::clone(offload), folder.clone(), true)
                    .unwrap()
            };
            let store = open();

            let meta = |index| SnapshotMeta {
                last_log_id: Some(log_id(1, index)),
                ..SnapshotMeta::default()
            };
            let sent =
                snapshot::write(disk, &elsewhere, Some(&log_id(1, 9)), &contents(9)).unwrap();

            let received = SnapshotFile {
                disk: Arc::clone(disk),
                path: received_path(&folder),
            };
            disk.replace_file(&received.path, &disk.read_to_end(&sent.path).unwrap())
                .unwrap();

            let (written, installed) = tokio::join!(
                store.write(meta(5), contents(5)),
                store.install(meta(9), received)
            );
            assert_eq!(installed.unwrap().image.metadata_offset(), 9);

            // It may have been complete before the newer one arrived.
            drop(written.unwrap());
            assert!(store.write(meta(7), contents(7)).await.unwrap().is_none());

            for store in [store, open()] {
                assert_eq!(
                    store.current().unwrap().0.last_log_id,
                    Some(log_id(1, 9)),
                    "seed {seed}"
                );
            }

            let names: Vec<_> = disk
                .list(&folder)
                .unwrap()
                .into_iter()
                .map(|entry| entry.name)
                .collect();

            assert_eq!(names, ["00000000000000000010-0000000001.checkpoint"]);
        });
    }
}

#[test]
fn replica_continues_if_a_snapshot_does_not_fit_on_the_disk() {
    simulate(6, async {
        let mut machine = Machine::new(6);
        machine.config.metadata_log_max_snapshot_interval_ms = 60_000;

        let quorum = machine.start().await;
        let controller = quorum.controller();
        join(&controller, 1).await;

        for number in 0..100 {
            create_topic(&controller, &format!("t{number}"))
                .await
                .unwrap();
        }

        sleep(Duration::from_secs(100)).await;

        let before = checkpoints(&machine);
        assert_eq!(before.len(), 1, "{before:?}");

        let size = machine
            .disk
            .read_to_end(&Machine::folder().join(&before[0]))
            .unwrap()
            .len();
        machine
            .disk
            .set_capacity_bytes(Some(machine.disk.used_bytes() + size));

        for attempt in 1..3 {
            controller.allocate_producer_ids(BrokerId(1)).await.unwrap();
            sleep(Duration::from_secs(100)).await;
            assert_eq!(
                checkpoints(&machine),
                before,
                "nothing is left of attempt {attempt}"
            );
        }

        machine.disk.set_capacity_bytes(None);
        controller.allocate_producer_ids(BrokerId(1)).await.unwrap();
        sleep(Duration::from_secs(100)).await;

        let after = checkpoints(&machine);
        assert!(after.len() == 1 && after != before, "{after:?}");

        quorum.shutdown().await;
    });
}

#[test]
fn damaged_or_lost_snapshot_is_replaced_within_a_day() {
    for is_lost in [false, true] {
        simulate(7, async {
            let mut machine = Machine::new(7);
            let quorum = machine.start().await;
            join(&quorum.controller(), 1).await;

            // More entries than are kept before a snapshot, so that a start needs it.
            for number in 0..40 {
                create_topic(&quorum.controller(), &format!("t{number}"))
                    .await
                    .unwrap();
            }

            sleep(Duration::from_secs(3 * 60 * 60)).await;

            let mut expected = checkpoints(&machine);
            let path = Machine::folder().join(&expected[0]);

            if is_lost {
                machine.disk.remove_file(&path).unwrap();
            } else {
                machine.disk.flip_bit(&path, 1000);
                expected.push(format!("{}.damaged", expected[0]));
            }

            sleep(Duration::from_secs(24 * 60 * 60)).await;
            assert_eq!(checkpoints(&machine), expected);

            let before = quorum.controller().image();
            quorum.shutdown().await;
            assert_eq!(
                contents(&machine.start().await.controller().image()),
                contents(&before)
            );
        });
    }
}
