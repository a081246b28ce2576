//! Tests of the check of stored logs.

use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::AtomicU64;

use dohle_log::{CheckedAmount, Finding, LogDirectory, MetaProperties, StoredLogs};
use dohle_model::{DirectoryId, Offset, Uuid};
use dohle_seams::simulated::SimulatedDisk;
use dohle_seams::{Disk, OpenMode};

use crate::support::*;

/// Checks the logs in a folder.
pub(crate) fn verify(disk: &Arc<SimulatedDisk>, folder: &str) -> (CheckedAmount, Vec<Finding>) {
    let disk = Arc::clone(disk) as Arc<dyn Disk>;
    let StoredLogs {
        logs, mut findings, ..
    } = StoredLogs::find(&disk, Path::new(folder)).unwrap();
    let mut verified = CheckedAmount::default();
    let progress = AtomicU64::new(0);
    for log in &logs {
        verified.add(&log.verify(&progress, &mut |finding| findings.push(finding)));
    }

    assert_eq!(
        progress.into_inner(),
        logs.iter()
            .map(dohle_log::StoredLog::size_bytes)
            .sum::<u64>()
    );

    (verified, findings)
}

/// A log directory with a closed log of 40 batches in three segments.
fn closed_log(with_mark: bool) -> Arc<SimulatedDisk> {
    let disk = disk(1);
    let meta = MetaProperties {
        cluster_id: "c".to_owned(),
        node_id: 1,
        directory_id: DirectoryId(Uuid([1; 16])),
    };
    LogDirectory::format(&*disk, Path::new("/logs"), &meta).unwrap();

    let mut log = open(&disk);
    fill(&mut log, 40);
    log.close().unwrap();

    if with_mark {
        let directory =
            LogDirectory::open(Arc::clone(&disk) as Arc<dyn Disk>, Path::new("/logs")).unwrap();
        let partition = options(&disk, config()).topic_partition;
        directory
            .write_recovery_points(&[(partition.clone(), log.recovery_point())])
            .unwrap();

        directory
            .write_high_watermarks(&[(partition, log.recovery_point())])
            .unwrap();
        directory.mark_clean_shutdown(1).unwrap();
    }

    disk
}

#[test]
fn nothing_is_found_in_an_undamaged_log() {
    for with_mark in [true, false] {
        let disk = closed_log(with_mark);
        for folder in ["/logs", FOLDER] {
            let (verified, findings) = verify(&disk, folder);
            assert_eq!(findings, []);
            assert_eq!((verified.partitions, verified.segments), (1, 4));
            assert_eq!((verified.batches, verified.records), (40, 120));
        }
    }
}

#[test]
fn node_that_is_running_may_be_writing() {
    let disk = closed_log(true);
    // Locking creates the file on a real disk.
    disk.replace_file(Path::new("/logs/.lock"), b"").unwrap();

    let directory =
        LogDirectory::open(Arc::clone(&disk) as Arc<dyn Disk>, Path::new("/logs")).unwrap();
    directory.forget_clean_shutdown().unwrap();

    let mut log = open(&disk);
    fill(&mut log, 5);

    let last = names(&disk)
        .into_iter()
        .rfind(|name| name.ends_with(".log"))
        .unwrap();
    let size = disk.facts(&path(&last)).unwrap().unwrap().size_bytes;
    disk.open(&path(&last), OpenMode::ReadWrite)
        .unwrap()
        .set_size(size - 10)
        .unwrap();

    assert_eq!(
        verify(&disk, "/logs").1,
        [],
        "the last batch is not complete yet"
    );
    drop(directory);

    let findings = verify(&disk, "/logs").1;
    assert!(
        findings.iter().any(|finding| finding.path == path(&last)),
        "{findings:?}"
    );
}

#[test]
fn damage_is_reported_with_its_place_and_consequence() {
    let disk = closed_log(true);
    let first = path("00000000000000000000.log");
    let batch_bytes =
        usize::try_from(disk.facts(&first).unwrap().unwrap().size_bytes).unwrap() / 12;
    disk.flip_bit(&first, batch_bytes * 5 + 100);
    disk.flip_bit(&path("00000000000000000036.index"), 12);

    let (verified, findings) = verify(&disk, "/logs");
    assert_eq!(verified.batches, 39);

    let lines: Vec<_> = findings.iter().map(ToString::to_string).collect();
    assert_eq!(lines.len(), 2, "{lines:?}");
    assert_eq!(
        lines[0],
        format!(
            "{}: byte {}, offset 15: the CRC of the batch is wrong: the records from offset 15 to 17 cannot be read",
            first.display(),
            batch_bytes * 5
        )
    );
    assert!(
        lines[1].starts_with("/logs/orders-0/00000000000000000036.index: byte 8: "),
        "{}",
        lines[1]
    );
    assert!(
        findings
            .iter()
            .all(|finding| finding.offset.is_none_or(|offset| offset == Offset(15)))
    );
}
