//! The bucket in a directory, on the real disk and on one that fails.

use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use dohle_seams::simulated::{SimulatedDisk, world};
use dohle_seams::{Disk, Environment};
use futures_util::future::join_all;
use tokio::runtime::Handle;

use super::server::Server;
use super::{assert_fails, keeps_the_contract, parse, strings};
use crate::Bucket;

fn open(settings: &str, environment: &Environment) -> Arc<dyn Bucket> {
    parse(settings)
        .unwrap()
        .open(environment, Server::new())
        .unwrap()
}

fn leftovers(disk: &dyn Disk, root: &Path) -> Vec<String> {
    disk.list(root)
        .unwrap()
        .into_iter()
        .map(|entry| entry.name)
        .filter(|name| name != ".~lock")
        .collect()
}

#[tokio::test]
async fn a_directory_keeps_the_contract_and_ends_empty() {
    let root = tempfile::tempdir().unwrap();
    let environment = Environment::live(Handle::current(), Handle::current());
    let settings = format!("storage.root={}/ key.prefix=p/q/", root.path().display());
    let handles = [open(&settings, &environment), open(&settings, &environment)];
    keeps_the_contract(&handles).await;

    // Each removes the folder into which the other one writes.
    join_all(
        handles
            .iter()
            .zip(["f/a", "f/b"])
            .map(async |(bucket, key)| {
                for _ in 0..20 {
                    bucket.put(key, key.into()).await.unwrap();
                    assert!(bucket.get(key).await.unwrap().is_some());
                    bucket.delete(&strings(&[key])).await.unwrap();
                }
            }),
    )
    .await;

    assert_eq!(leftovers(&*environment.disk, root.path()), strings(&[]));
}

#[tokio::test(start_paused = true)]
async fn a_missing_root_is_no_empty_bucket() {
    let bucket = open("storage.root=/b", &world(1, SimulatedDisk::new(1)));
    assert_fails(bucket.get("k").await, "create or mount it");
    assert_fails(bucket.list("").await, "create or mount it");
    assert_fails(bucket.put("f/k", "x".into()).await, "create or mount it");
    assert_fails(bucket.delete(&strings(&["k"])).await, "create or mount it");
}

#[tokio::test(start_paused = true)]
async fn a_lock_that_is_never_released_fails_only_writes() {
    let disk = SimulatedDisk::new(1);
    let bucket = open("dir=/b", &world(1, Arc::clone(&disk)));
    let _lock = disk.lock(Path::new("/b/.~lock")).unwrap();
    assert_fails(
        bucket.put_if("k", "x".into(), None).await,
        "holds /b/.~lock",
    );
    assert!(bucket.get("k").await.unwrap().is_none());
    assert_eq!(leftovers(&*disk, Path::new("/b")), strings(&[]));
}

#[tokio::test(start_paused = true)]
async fn a_crash_at_any_step_keeps_what_was_confirmed_or_read_and_is_tidied_up() {
    for seed in 0..200 {
        let disk = SimulatedDisk::new(seed);
        let bucket = open("dir=/b", &world(seed, Arc::clone(&disk)));
        let read = async || bucket.get("f/k").await.unwrap().unwrap().bytes;
        let version = bucket.put_if("f/k", "old".into(), None).await.unwrap();
        disk.fail_after(Some(seed / 10));

        let is_confirmed = bucket
            .put_if("f/k", "new".into(), Some(&version))
            .await
            .is_ok();
        let is_created = bucket.put("g/h/k", "other".into()).await.is_ok();
        disk.fail_after(None);

        let was_read = seed % 2 == 0 && read().await == "new";
        disk.power_loss();

        let content = read().await;
        assert!(
            content == "new" || content == "old" && !is_confirmed && !was_read,
            "{seed}: {content:?}"
        );

        tokio::time::advance(Duration::from_mins(11)).await;

        if bucket.list("g/h").await.unwrap().objects.is_empty() {
            assert!(!is_created, "{seed}");
        } else {
            bucket.delete(&strings(&["g/h/k"])).await.unwrap();
        }

        assert_eq!(bucket.list("").await.unwrap().objects, strings(&[]));
        assert_eq!(leftovers(&*disk, Path::new("/b")), ["f"], "{seed}");
    }
}
