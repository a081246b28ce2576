//! Backups and the deletion of topics, against a simulated bucket.

use std::sync::Arc;

use dohle_bucket::simulated::{Faults, SimulatedBucket};
use dohle_metadata::BucketClaim;
use dohle_model::{TopicId, Uuid};

use super::*;

const SUBJECT: Subject = Subject::Offsets(3);

fn store_in(bucket: &Arc<SimulatedBucket>) -> Arc<Store> {
    Store::new(
        Arc::clone(bucket) as _,
        BucketClaim {
            folder: "c/f".to_owned(),
            generation: 0,
            is_read_only: false,
        },
    )
}

fn backup(generation: u32, position: i64, content: &'static str) -> Backup {
    Backup {
        generation,
        position,
        taken_at_ms: 1,
        content: content.into(),
    }
}

#[tokio::test(start_paused = true)]
async fn an_earlier_writer_never_replaces_a_backup() {
    for later in [backup(0, 6, "later"), backup(1, 0, "restored")] {
        let store = store_in(&SimulatedBucket::new(1));
        let mut stale = BackupWriter::new(SUBJECT, 0);
        stale.write(&store, &backup(0, 5, "first")).await.unwrap();
        BackupWriter::new(SUBJECT, 0)
            .write(&store, &later)
            .await
            .unwrap();

        // First it has the wrong version, and then it has read the object.
        for _ in 0..2 {
            stale
                .write(&store, &backup(0, 5, "stale"))
                .await
                .unwrap_err();
        }

        assert_eq!(Backup::read(&store, SUBJECT).await, Ok(later));
    }
}

#[tokio::test(start_paused = true)]
async fn the_same_content_is_only_written_again_after_a_failure_or_an_hour() {
    let bucket = SimulatedBucket::new(1);
    let store = store_in(&bucket);
    let mut writer = BackupWriter::new(SUBJECT, 0);
    let first = backup(0, 5, "first");
    let again = Backup {
        taken_at_ms: 2,
        ..first.clone()
    };

    writer.write(&store, &first).await.unwrap();
    writer.write(&store, &again).await.unwrap();
    assert_eq!(Backup::read(&store, SUBJECT).await, Ok(first));

    bucket.set_faults(Faults {
        lost_answers: 100,
        ..Faults::each(0)
    });
    writer
        .write(&store, &backup(0, 5, "second"))
        .await
        .unwrap_err();

    bucket.set_faults(Faults::each(0));
    writer.write(&store, &again).await.unwrap();
    assert_eq!(Backup::read(&store, SUBJECT).await, Ok(again.clone()));

    bucket.damage(&SUBJECT.key(&store));
    tokio::time::advance(REFRESH_INTERVAL).await;
    writer.write(&store, &again).await.unwrap();
    assert_eq!(Backup::read(&store, SUBJECT).await, Ok(again));
}

#[tokio::test(start_paused = true)]
async fn deleting_a_topic_leaves_only_the_others() {
    let bucket = SimulatedBucket::new(1);
    let [deleted, kept] = [1, 2].map(|id| TopicId(Uuid([id; 16])));
    let keys = |topic| {
        ["0/a/index", "0/manifest", "1/b/0.log"].map(|name| format!("c/f/topics/{topic}/{name}"))
    };
    [keys(deleted), keys(kept)]
        .concat()
        .iter()
        .for_each(|key| bucket.insert(key, Bytes::new()));

    store_in(&bucket)
        .remove(BucketRemoval::deleted_topic(deleted, &dohle_metadata::Image::default()).unwrap())
        .await
        .unwrap();
    assert_eq!(bucket.keys(), keys(kept));
}

#[tokio::test(start_paused = true)]
async fn old_disks_keep_a_copy_of_a_newer_backup() {
    // A successor, a short lag, a rebuild, a long lag, and an offset that overtakes.
    let cases: [(i64, &[i64], bool); 5] = [
        (0, &[60], false),
        (0, &[5], false),
        (900, &[901], true),
        (0, &[5, 6], true),
        (0, &[5, 60], true),
    ];

    for (rebuilt_at, positions, is_kept) in cases {
        let bucket = SimulatedBucket::new(1);
        let newer = backup(0, 50, "newer").encode(SUBJECT);
        let store = store_in(&bucket);
        let mut writer = BackupWriter::new(SUBJECT, rebuilt_at);
        bucket.insert(&SUBJECT.key(&store), newer.clone());

        for position in positions {
            assert_eq!(
                writer
                    .write(&store, &backup(0, *position, "old"))
                    .await
                    .is_ok(),
                *position > 50
            );

            tokio::time::advance(LAG_MAX).await;
        }

        assert_eq!(
            bucket.content("c/f/kept/offsets/3.1"),
            is_kept.then_some(newer),
            "{positions:?}"
        );
    }
}

#[tokio::test(start_paused = true)]
async fn each_start_keeps_the_former_backup_for_a_time() {
    let bucket = SimulatedBucket::new(1);
    let store = store_in(&bucket);
    let late = KEPT_FOR_MS + 3;
    for (taken_at_ms, content) in [(1, "a"), (2, "b"), (3, "c"), (4, "c"), (late, "d")] {
        let backup = Backup {
            taken_at_ms,
            ..backup(0, 5, content)
        };
        BackupWriter::new(SUBJECT, 0)
            .after_start(true)
            .write(&store, &backup)
            .await
            .unwrap();
    }

    assert_eq!(
        store
            .bucket()
            .list("c/f/kept/offsets")
            .await
            .unwrap()
            .objects,
        ["3.2", "3.4"]
    );
}

#[tokio::test(start_paused = true)]
async fn a_restored_cluster_notices_another_bucket() {
    for (is_read_only, key) in [(false, "c/f/owner"), (true, "c/f/backups/metadata")] {
        let bucket = SimulatedBucket::new(1);
        let claim = BucketClaim {
            folder: "c/f".to_owned(),
            generation: 1,
            is_read_only,
        };
        let store = Store::new(Arc::clone(&bucket) as _, claim);
        assert!(store.owner().await.unwrap_err().to_string().contains(key));
        assert!(store.writable().await.is_err());

        bucket.insert(key, "1".into());
        store.owner().await.unwrap();
    }
}

#[tokio::test(start_paused = true)]
async fn a_slow_answer_about_the_owner_permits_no_write() {
    let store = store_in(&SimulatedBucket::new(1));
    let (slow, ()) = tokio::join!(
        store.writable(),
        tokio::time::advance(crate::OWNER_CHECK_INTERVAL)
    );
    assert!(slow.unwrap_err().to_string().contains("took more than"));

    store.writable().await.unwrap();
}
