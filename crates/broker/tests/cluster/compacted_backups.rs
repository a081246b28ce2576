//! Compacted topics have backups in the bucket, from which no deleted key and no aborted record returns.

use std::collections::BTreeMap;
use std::time::Duration;

use dohle_bucket::simulated::Faults;
use dohle_metadata::features::{BUCKET_GUARDS_FROM, DOHLE_VERSION};
use dohle_seams::Disk;
use tokio::time::{Instant, sleep};

use crate::site::records::Content;
use crate::site::{
    Layout, ONE, Partition, Site, simulate_with_bucket, simulate_with_unguarded_bucket, until,
    wait_for,
};
use crate::tiering::{LAYOUT, ROUNDS};
use crate::transactional::{Producer, Versions};

pub(crate) const STATE: Partition = ("state", 0);
const QUICK: Layout = Layout {
    properties: "remote.log.copy.max.age.ms=1000\n",
    ..LAYOUT
};
/// Compaction soon removes all that it may.
const SETTINGS: [(&str, &str); 5] = [
    ("cleanup.policy", "compact"),
    ("internal.segment.bytes", "400"),
    ("min.cleanable.dirty.ratio", "0"),
    ("delete.retention.ms", "1"),
    ("min.insync.replicas", "1"),
];
const BROKER: i8 = 4;

/// Creates the topic, and returns a producer for its transactions.
pub(crate) async fn create_state(site: &Site<'_>) -> Producer {
    site.create_topic(STATE.0, 1, &SETTINGS).await;
    site.transactional_producer("state", Versions::NEWEST).await
}

/// Sets and deletes random keys, also in transactions.
pub(crate) async fn change_state(site: &Site<'_>, producer: &mut Producer, count: usize) {
    for _ in 0..count {
        let value = if site.one_in(3) {
            String::new()
        } else {
            site.serial()
        };
        let record = format!("key{}={value}", site.below(8));

        if site.one_in(3) {
            until(async || site.send_in_transaction(producer, STATE, &[&record]).await).await;
            let commits = site.one_in(2);
            until(async || site.end_transaction(producer, commits).await).await;
        } else {
            site.write(STATE, &[&record]).await;
        }

        site.pause(200).await;
    }

    // Markers are written after the response.
    site.read_committed(STATE, site.read(STATE).await.end).await;
}

/// The value of each key, as an application with `read_committed` finds it.
pub(crate) async fn read_state(site: &Site<'_>) -> BTreeMap<String, String> {
    let mut committed = BTreeMap::new();
    let mut open = BTreeMap::<i64, Vec<_>>::new();
    for (offset, entry) in site.read(STATE).await.entries {
        match entry.content {
            Content::Data(key, value) if entry.is_transactional => {
                open.entry(entry.producer.0)
                    .or_default()
                    .push((offset, (key, value)));
            }
            Content::Data(key, value) => drop(committed.insert(offset, (key, value))),
            Content::Commit => committed.extend(open.remove(&entry.producer.0).unwrap_or_default()),
            Content::Abort | Content::Reset => drop(open.remove(&entry.producer.0)),
        }
    }

    let latest: BTreeMap<String, Option<String>> = committed.into_values().collect();
    latest
        .into_iter()
        .filter_map(|(key, value)| Some((key, value?)))
        .collect()
}

async fn prepare(site: &Site<'_>) -> Producer {
    let producer = create_state(site).await;
    site.place(("__transaction_state", 0), &[1]).await;
    site.place(STATE, &[2, 3]).await;
    producer
}

/// Writes until compaction has removed all traces of a deleted key from a disk.
async fn forget(site: &Site<'_>, node: u8, key: &str) {
    site.write(STATE, &[&format!("{key}=")]).await;

    let has_trace = async || {
        site.write(STATE, &["filler"; 3]).await;

        let is_trace =
            |content: &Content| matches!(content, Content::Data(found, _) if found == key);
        site.stored(node, STATE, 0)
            .entries
            .values()
            .any(|entry| is_trace(&entry.content))
    };

    wait_for(has_trace, |has_trace| !has_trace).await;
}

#[test]
fn state_comes_back_after_outages_elections_and_the_loss_of_all_disks() {
    for seed in 0..3 {
        simulate_with_bucket(seed, QUICK, async |site| {
            let mut producer = prepare(site).await;
            for round in 0..4 {
                site.objects().bucket.set_outage(site.one_in(3));
                site.objects().bucket.set_faults(Faults {
                    stalls: 0,
                    ..Faults::each(site.pick(&[0, 5]))
                });
                change_state(site, &mut producer, 20).await;
                site.place(STATE, if round % 2 == 0 { &[3, 2] } else { &[2, 3] })
                    .await;
            }

            site.objects().bucket.set_outage(false);
            until(async || {
                site.send_in_transaction(&mut producer, STATE, &["open"])
                    .await
            })
            .await;
            site.wait_until_uploaded(STATE).await;

            let state = read_state(site).await;
            let end = site.read(STATE).await.end;
            site.replace_disks(STATE, &[3, 2]).await;
            assert_eq!(read_state(site).await, state);
            assert!(
                !site
                    .read_committed(STATE, end + 1)
                    .await
                    .contains(&"open".to_owned())
            );
        });
    }
}

#[test]
fn tombstone_that_expires_during_an_outage_of_the_bucket_still_counts() {
    simulate_with_bucket(1, QUICK, async |site| {
        prepare(site).await;
        site.write(STATE, &["deleted", "kept"]).await;
        site.wait_until_uploaded(STATE).await;
        site.objects().bucket.set_outage(true);
        forget(site, 2, "deleted").await;
        site.objects().bucket.set_outage(false);
        site.wait_until_uploaded(STATE).await;
        site.replace_disks(STATE, &[3, 2]).await;

        assert_eq!(
            Vec::from_iter(read_state(site).await.into_keys()),
            ["filler", "kept"]
        );
    });
}

#[test]
fn compaction_overtakes_a_backup_whose_uploads_hang() {
    simulate_with_bucket(1, QUICK, async |site| {
        let bucket = &site.objects().bucket;
        prepare(site).await;
        site.write(STATE, &["deleted", "kept"]).await;
        site.wait_until_uploaded(STATE).await;

        let stalled_at = Instant::now();
        bucket.set_faults(Faults {
            stalls: 100,
            ..Faults::default()
        });
        forget(site, 2, "deleted").await;
        assert!(
            stalled_at.elapsed() < Duration::from_secs(15),
            "{:?}",
            stalled_at.elapsed()
        );

        bucket.set_faults(Faults::default());
        site.wait_until_uploaded(STATE).await;
        site.replace_disks(STATE, &[3, 2]).await;
        assert_eq!(
            Vec::from_iter(read_state(site).await.into_keys()),
            ["filler", "kept"]
        );
    });
}

#[test]
fn stale_leader_is_replaced_by_the_backup_even_if_it_crashes_meanwhile() {
    simulate_with_bucket(1, QUICK, async |site| {
        prepare(site).await;
        site.write(STATE, &["deleted"]).await;
        site.stop(3).await;

        let keys: Vec<String> = (0..60).map(|number| format!("key{number}")).collect();
        site.write(STATE, &Vec::from_iter(keys.iter().map(String::as_str)))
            .await;
        site.write(STATE, &["deleted="]).await;
        site.wait_until_uploaded(STATE).await;

        let state = read_state(site).await;
        let end = site.read(STATE).await.end;
        site.kill(2);
        site.objects().bucket.set_outage(true);
        site.elect_after_outage(STATE, 3).await;
        site.objects().bucket.set_outage(false);

        while site.stored(3, STATE, 0).end < 10 {
            sleep(Duration::from_millis(10)).await;
        }

        site.kill(3);
        assert!(
            site.stored(3, STATE, 0).end < end,
            "the download has ended before the crash"
        );

        site.world().disk(3).power_loss();
        site.elect_after_outage(STATE, 3).await;
        assert_eq!(read_state(site).await, state);
    });
}

#[test]
fn backup_ends_at_a_missing_object_only_if_the_operator_waives_the_wait() {
    simulate_with_bucket(1, QUICK, async |site| {
        prepare(site).await;

        let keys: Vec<String> = (0..20).map(|number| format!("key{number}")).collect();
        site.write(STATE, &Vec::from_iter(keys.iter().map(String::as_str)))
            .await;
        site.wait_until_uploaded(STATE).await;
        site.objects()
            .exempt
            .set(Some(site.topic_id(STATE.0).await));

        let segments = site.manifest(STATE).await.segments;
        let bucket = &site.objects().bucket;
        let is_lost =
            |key: &String| key.contains(&segments[1].id.to_string()) && key.ends_with(".log");
        bucket.remove(&bucket.keys().into_iter().find(is_lost).unwrap());
        site.replace_disks(STATE, &[3, 2]).await;
        sleep(ROUNDS).await;
        assert!(site.send(STATE, None, &["early"]).await.is_err());

        site.kill(3);
        site.world()
            .reconfigure(3, "\nremote.log.election.wait.ms=0\n");
        site.elect_after_outage(STATE, 3).await;
        assert_eq!(site.read(STATE).await.end, segments[1].offsets.start.0);

        wait_for(
            async || site.manifest(STATE).await.set_aside.len(),
            |count| *count == segments.len(),
        )
        .await;
    });
}

#[test]
fn setting_selects_the_topics_and_the_others_are_named() {
    simulate_with_unguarded_bucket(1, QUICK, async |site| {
        create_state(site).await;
        site.write(STATE, &["a"]).await;
        sleep(ROUNDS).await;
        assert_eq!(
            site.objects().bucket.counts_in("topics"),
            Default::default()
        );
        assert_eq!(
            site.bucket_status(1, None).await.topics_without_backup,
            [STATE.0]
        );

        site.set_feature(DOHLE_VERSION, BUCKET_GUARDS_FROM).await;
        site.wait_until_uploaded(STATE).await;
        assert_eq!(
            site.bucket_status(1, None).await.topics_without_backup,
            [""; 0]
        );

        let select = async |topics: &str| {
            let name = "remote.log.backup.topics";
            until(async || {
                site.ask_any(async |client| client.set_config(BROKER, "", name, topics).await)
                    .await
            })
            .await
        };

        assert!(select("(").await.is_some());
        assert_eq!(select("_schemas,.*-changelog").await, None);

        wait_for(
            async || site.manifest(STATE).await.segments.len(),
            |count| *count == 0,
        )
        .await;

        assert_eq!(
            site.bucket_status(1, None).await.topics_without_backup,
            [STATE.0]
        );
        assert_eq!(site.read(STATE).await.values(), ["a"]);
    });
}

#[test]
fn tails_count_after_the_last_segment_of_a_backup_has_expired() {
    simulate_with_bucket(1, QUICK, async |site| {
        prepare(site).await;

        site.configure(
            STATE.0,
            &[
                ("cleanup.policy", "compact,delete"),
                ("internal.segment.bytes", "100000"),
            ],
        )
        .await;

        for keys in [["a", "b"], ["c", "d"]] {
            site.write(STATE, &keys).await;
            site.wait_until_uploaded(STATE).await;
        }

        until(async || site.delete_records(STATE, 2).await).await;
        wait_for(
            async || site.manifest(STATE).await.segments.len(),
            |count| *count == 0,
        )
        .await;
        site.replace_disks(STATE, &[3, 2]).await;

        let log = site.read(STATE).await;
        assert_eq!((log.values(), log.end), (vec!["c", "d"], 4));
    });
}

#[test]
fn sole_replica_that_has_lost_its_log_after_a_clean_shutdown_asks_the_bucket() {
    simulate_with_bucket(1, QUICK, async |site| {
        prepare(site).await;
        site.place(STATE, &[2]).await;
        site.write(STATE, &["a", "b"]).await;
        site.wait_until_uploaded(STATE).await;
        site.stop(2).await;

        #[expect(clippy::disallowed_methods, reason = "the folder is lost")]
        site.world()
            .disk(2)
            .remove_directory_all("/data/state-0".as_ref())
            .unwrap();
        site.start(2).await;
        assert_eq!(site.read(STATE).await.values(), ["a", "b"]);
    });
}

#[test]
fn quiet_partition_replaces_a_manifest_that_has_vanished() {
    simulate_with_bucket(1, QUICK, async |site| {
        prepare(site).await;
        site.write(STATE, &["a", "b"]).await;
        site.wait_until_uploaded(STATE).await;
        site.objects()
            .exempt
            .set(Some(site.topic_id(STATE.0).await));

        let bucket = &site.objects().bucket;
        let key = bucket
            .keys()
            .into_iter()
            .find(|key| key.ends_with("/manifest"))
            .unwrap();
        bucket.remove(&key);

        // The first listing of a leader.
        sleep(Duration::from_mins(2)).await;
        wait_for(async || bucket.content(&key), Option::is_some).await;
        site.wait_until_uploaded(STATE).await;
        site.replace_disks(STATE, &[3, 2]).await;
        assert_eq!(site.read(STATE).await.values(), ["a", "b"]);
    });
}

#[test]
fn backup_does_not_become_the_history_of_a_tiered_topic() {
    simulate_with_bucket(1, QUICK, async |site| {
        prepare(site).await;
        site.write(STATE, &["deleted", "kept"]).await;
        site.wait_until_uploaded(STATE).await;
        site.objects().bucket.set_outage(true);
        forget(site, 2, "deleted").await;

        let tiered = [
            ("cleanup.policy", "delete"),
            ("remote.storage.enable", "true"),
            ("local.retention.bytes", "1"),
        ];
        site.configure(STATE.0, &tiered).await;
        sleep(ROUNDS).await;
        site.objects().bucket.set_outage(false);
        site.wait_until_uploaded(STATE).await;

        wait_for(
            async || site.segment_offsets(2, STATE).len(),
            |count| *count == 1,
        )
        .await;
        assert_eq!(
            Vec::from_iter(read_state(site).await.into_keys()),
            ["filler", "kept"]
        );
    });
}

#[test]
fn backup_ends_although_its_leader_has_not_seen_the_topic_compacted() {
    simulate_with_bucket(1, QUICK, async |site| {
        prepare(site).await;
        site.write(STATE, &["a"]).await;
        site.wait_until_uploaded(STATE).await;
        site.objects().bucket.set_outage(true);
        site.configure(STATE.0, &[("cleanup.policy", "delete")])
            .await;

        site.place(STATE, &[4]).await;
        site.objects().bucket.set_outage(false);
        wait_for(
            async || site.manifest(STATE).await.segments.len(),
            |count| *count == 0,
        )
        .await;
        assert_eq!(site.read(STATE).await.values(), ["a"]);
    });
}

#[test]
fn empty_partition_needs_no_bucket_after_a_clean_restart() {
    simulate_with_bucket(1, ONE, async |site| {
        site.create_topic(STATE.0, 1, &SETTINGS).await;
        sleep(2 * ROUNDS).await;
        site.objects().bucket.set_outage(true);

        for _ in 0..2 {
            site.stop(1).await;
            site.start(1).await;
        }

        site.write(STATE, &["key=value"]).await;
        assert_eq!(read_state(site).await.len(), 1);
        site.objects().bucket.set_outage(false);
    });
}
