//! A copy of the disks gets the bucket of its original, and objects vanish from the bucket.

use std::time::Duration;

use dohle_protocol::ErrorCode;
use tokio::time::sleep;

use crate::archive::{ARCHIVE, PARTITIONS};
use crate::site::records::{LATEST, Log};
use crate::site::{Partition, Site, until, wait_for};
use crate::stage::Stage;

const WORK: Duration = Duration::from_secs(2);
/// Longer than a starting broker waits before it renews the token, and than a grace period.
const MISCHIEF: Duration = Duration::from_secs(20);

/// Starts a copy of all disks while the original is down, and deletes its records. The bucket must not change.
pub(super) async fn run_clone(stage: &Stage<'_>) {
    let site = stage.home();

    if !stage.scenario.guards_bucket() {
        return;
    }

    let copies: Vec<_> = site
        .machines()
        .into_iter()
        .map(|machine| site.world().disk(machine).snapshot())
        .collect();
    stage.work_during(site, sleep(WORK)).await;

    // The copy knows the token that the bucket has, and perhaps the next one.
    let bucket = &site.objects().bucket;
    let token = || {
        bucket
            .keys()
            .iter()
            .find(|key| key.ends_with("/token"))
            .and_then(|key| bucket.content(key))
    };

    for _ in 0..2 {
        let known = token();
        wait_for(async || token(), |token| *token != known).await;
    }

    site.nodes().for_each(|node| site.kill(node));

    let mut originals = Vec::new();
    for (machine, copy) in site.machines().into_iter().zip(copies) {
        originals.push(site.world().swap_disk(machine, copy));
        site.world().forbid_bucket_changes(machine);
    }

    site.start_all().await;
    site.count("clones", 1);

    let end = until(async || site.list_offset(PARTITIONS[0], LATEST).await).await;
    until(async || site.delete_records(PARTITIONS[0], end).await).await;
    site.write(PARTITIONS[1], &["of the clone"; 8]).await;
    sleep(MISCHIEF).await;
    site.delete_topic(ARCHIVE).await;

    let problem = async || {
        site.bucket_status(site.any_node(), None)
            .await
            .problem
            .unwrap_or_default()
    };

    wait_for(problem, |problem| problem.contains("claim-bucket")).await;
    sleep(MISCHIEF / 2).await;

    site.nodes().for_each(|node| site.kill(node));

    for (machine, original) in site.machines().into_iter().zip(originals) {
        site.world().swap_disk(machine, original);
        site.world().permit_bucket_changes(machine);
    }

    site.start_all().await;
    stage.work_during(site, sleep(WORK)).await;
}

/// Takes away some objects of one segment for a while. That must cost only its own records, and skip none.
pub(super) async fn lose_objects(stage: &Stage<'_>) {
    let site = stage.home();
    let partition = site.pick(&PARTITIONS);
    let segments = site.manifest(partition).await.segments;
    if segments.is_empty() {
        return;
    }

    let objects = site.objects();
    objects.exempt.set(Some(site.topic_id(ARCHIVE).await));

    let lost = site.pick(&segments);
    let name = format!(
        "/{}/{}/{}",
        partition.1,
        lost.id,
        site.pick(&["", "index", "0"])
    );

    let keys = objects
        .bucket
        .keys()
        .into_iter()
        .filter(|key| key.contains(&name));
    let taken: Vec<_> = keys
        .filter_map(|key| Some((objects.bucket.remove(&key)?, key)))
        .collect();
    site.count("vanished objects", taken.len());

    // A new process has nothing in its cache.
    let restarted = site.pick(&site.wait_until_in_sync(partition).await);
    site.kill(restarted);
    site.start(restarted).await;

    for segment in &segments {
        let is_read = read_remote(site, partition, segment.offsets.start.0).await;
        assert!(
            is_read || segment.id == lost.id,
            "{} is unreadable without {name}",
            segment.id
        );

        site.count("reads that meet a vanished object", !is_read);
    }

    for (bytes, key) in taken {
        objects.bucket.insert(&key, bytes);
    }

    objects.exempt.set(None);

    // A broker asks for a missing object again after this time.
    sleep(Duration::from_secs(5)).await;
    wait_for(
        async || read_remote(site, partition, lost.offsets.start.0).await,
        |is_read| *is_read,
    )
    .await;
    stage.work_during(site, sleep(WORK)).await;
}

/// Returns false if a replica answers that the record is damaged.
async fn read_remote(site: &Site<'_>, partition: Partition, offset: i64) -> bool {
    until(async || {
        let data = site
            .fetch(site.any_node(), -1, partition, offset, false)
            .await
            .map_err(ErrorCode::code)?;
        let mut log = Log::starting_at(offset);
        log.append(data.records.unwrap_or_default());

        match log.entries.first_key_value() {
            Some((first, _)) => {
                assert_eq!(*first, offset, "a reader of {partition:?} skips records")
            }
            None if data.error_code == ErrorCode::CorruptMessage.code() => return Ok(false),
            None if offset < site.model(partition, |model| model.start_max()) => {}
            None => return Err(data.error_code),
        }

        Ok(true)
    })
    .await
}
