//! While one replica has a committed record intact, damage to the others does not destroy it.

use std::path::Path;
use std::time::Duration;

use dohle_log::batch_headers;
use dohle_protocol::ErrorCode;
use dohle_protocol::messages::RestoreTopicRequest;
use dohle_protocol::messages::describe_damage_response::DamageEntry;
use dohle_protocol::messages::restore_topic_request::RestoredPartition;
use dohle_seams::Disk;
use dohle_seams::simulated::SeededRandomness;
use tokio::time::sleep;

use crate::recovery::rebuild_quorum;
use crate::site::damage::Wound;
use crate::site::operator::{PREFERRED, Settings, UNCLEAN};
use crate::site::{
    Layout, ONE, Partition, Site, simulate_one, simulate_with_bucket,
    simulate_with_unguarded_bucket, until, wait_for,
};
use crate::slow_disks::FolderCopy;
use crate::transactional::Versions;

const TOPIC: &str = "events";
const EVENTS: Partition = (TOPIC, 0);
/// The first node stays up as the controller, and has no replica of the topic.
const FOUR: Layout = Layout { nodes: 4, ..ONE };
const REPLICAS: [u8; 3] = [2, 3, 4];
const VALUES: [&str; 10] = ["a", "b", "c", "d", "e", "f", "g", "h", "i", "j"];
/// A byte of the records of a batch.
const FLIP: Wound = Wound::Flip(65);
const MONTH_MS: i64 = 30 * 24 * 3_600_000;
const ALWAYS_COMPACTED: [(&str, &str); 2] = [
    ("cleanup.policy", "compact"),
    ("min.cleanable.dirty.ratio", "0"),
];

/// Writes [`VALUES`] in segments of three batches.
async fn fill(site: &Site<'_>, settings: Settings<'_>) {
    let min_isr = if site.layout == ONE { "1" } else { "2" };
    let sizes = [
        ("internal.segment.bytes", "220"),
        ("min.insync.replicas", min_isr),
    ];
    site.create_topic(TOPIC, 1, &[&sizes[..], settings].concat())
        .await;

    if site.layout != ONE {
        site.place(EVENTS, &REPLICAS.map(i32::from)).await;
    }

    site.write(EVENTS, &VALUES).await;
}

async fn assert_whole(site: &Site<'_>, expected: &[&str]) {
    site.wait_for_repairs().await;

    for node in site.wait_until_in_sync(EVENTS).await {
        assert_eq!(
            site.stored(node, EVENTS, 0).values(),
            expected,
            "on node {node}"
        );
    }

    assert_eq!(site.read(EVENTS).await.values(), expected);
}

async fn leader(site: &Site<'_>) -> i32 {
    until(async || site.placement(EVENTS).await).await.leader_id
}

#[test]
fn replicas_that_are_all_damaged_in_different_places_repair_each_other() {
    simulate_one(1, FOUR, async |site| {
        fill(site, &[]).await;

        for node in REPLICAS {
            site.stop(node).await;
        }

        site.wound_at(2, EVENTS, 4, Wound::LostSegment);
        site.wound_at(2, EVENTS, 0, Wound::LostFile);
        site.wound_at(3, EVENTS, 3, FLIP);
        site.wound_at(4, EVENTS, 4, Wound::Cut(0));

        for node in REPLICAS {
            site.start(node).await;
        }

        for node in REPLICAS {
            site.check_now(node, TOPIC).await;
        }

        assert_whole(site, &VALUES).await;

        let folders = site.world().disk(3).list("/data".as_ref()).unwrap();
        assert!(
            folders.iter().any(|it| it.name.ends_with("-stray")),
            "the damaged file is kept"
        );
    });
}

#[test]
fn consumer_gets_no_damaged_batch_and_its_fetch_starts_the_repair() {
    // A value, the offset of a segment's last batch, and the end of the active segment.
    for (offset, wound) in [(4, FLIP), (5, Wound::Flip(6)), (9, Wound::Cut(0))] {
        simulate_one(1, FOUR, async |site| {
            fill(site, &[]).await;
            site.wound_at(2, EVENTS, offset, wound);
            site.write(EVENTS, &["k"]).await;

            let fetched = site.fetch(2, -1, EVENTS, offset, false).await.unwrap();
            assert_ne!(fetched.error_code, 0, "{wound:?}: {fetched:?}");

            wait_for(async || leader(site).await, |leader| *leader != 2).await;
            assert_whole(site, &[&VALUES[..], &["k"]].concat()).await;
        });
    }
}

#[test]
fn replica_that_has_lost_its_end_is_not_elected_after_a_clean_shutdown() {
    for wound in [Wound::LostFolder, Wound::LostFile, Wound::Cut(0), FLIP] {
        simulate_one(2, FOUR, async |site| {
            fill(site, &[]).await;

            for node in [4, 3, 2] {
                site.stop(node).await;
            }

            site.wound_at(2, EVENTS, 9, wound);
            site.start(2).await;
            sleep(Duration::from_secs(5)).await;
            assert_eq!(leader(site).await, -1, "{wound:?}");

            site.start(3).await;
            site.start(4).await;
            assert_whole(site, &VALUES).await;
        });
    }
}

#[test]
fn last_leader_that_has_lost_its_end_waits_for_all_replicas() {
    for (wound, is_killed) in [
        (Wound::LostFile, false),
        (Wound::LostFolder, false),
        (Wound::LostFolder, true),
    ] {
        simulate_one(2, FOUR, async |site| {
            fill(site, &[]).await;
            site.configure(TOPIC, &[("min.insync.replicas", "1")]).await;
            site.stop(4).await;
            site.stop(3).await;

            // Longer than the interval of the checkpoints of the high watermarks.
            sleep(Duration::from_secs(6)).await;

            if is_killed {
                site.kill(2);
            } else {
                site.stop(2).await;
            }

            site.wound_at(2, EVENTS, 9, wound);
            site.start(2).await;
            sleep(Duration::from_secs(30)).await;
            assert_eq!(leader(site).await, -1, "{wound:?}");

            site.start(3).await;
            site.start(4).await;
            assert_whole(site, &VALUES).await;
        });
    }
}

#[test]
fn two_replicas_that_have_lost_their_ends_wait_for_the_third() {
    simulate_one(2, FOUR, async |site| {
        fill(site, &[]).await;

        for node in [4, 3, 2] {
            site.stop(node).await;
        }

        for node in [2, 3] {
            site.wound_at(node, EVENTS, 9, Wound::LostFile);
            site.start(node).await;
        }

        sleep(Duration::from_secs(30)).await;
        assert_eq!(leader(site).await, -1);

        site.start(4).await;
        assert_whole(site, &VALUES).await;
    });
}

#[test]
fn without_eligible_replicas_a_shortened_last_leader_waits_for_an_unclean_election() {
    simulate_one(2, FOUR, async |site| {
        site.set_feature("eligible.leader.replicas.version", 0)
            .await;
        fill(site, &[]).await;

        for node in [4, 3, 2] {
            site.stop(node).await;
        }

        site.wound_at(2, EVENTS, 9, Wound::LostFile);

        for node in REPLICAS {
            site.start(node).await;
        }

        sleep(Duration::from_secs(30)).await;
        assert_eq!(leader(site).await, -1);

        site.make_leader(EVENTS, 3, UNCLEAN).await;
        assert_whole(site, &VALUES).await;
    });
}

#[test]
fn without_eligible_replicas_a_power_cut_that_empties_all_logs_needs_no_operator() {
    let layout = Layout {
        properties: "replica.high.watermark.checkpoint.interval.ms=100\n",
        ..FOUR
    };
    simulate_one(2, layout, async |site| {
        site.set_feature("eligible.leader.replicas.version", 0)
            .await;
        site.create_topic(TOPIC, 1, &[]).await;
        site.place(EVENTS, &REPLICAS.map(i32::from)).await;
        site.write(EVENTS, &VALUES).await;
        sleep(Duration::from_secs(2)).await;

        for node in REPLICAS {
            site.kill(node);
            site.wound_at(node, EVENTS, 0, Wound::Cut(0));
        }

        for node in REPLICAS {
            site.start(node).await;
        }

        site.write(EVENTS, &["k"]).await;
        assert_whole(site, &["k"]).await;
    });
}

/// All replicas crash, and the one that has missed a record is damaged meanwhile.
fn crash_with_stale_replica(damage: impl Fn(&Site<'_>)) {
    simulate_one(2, FOUR, async |site| {
        fill(site, &[]).await;
        site.write(EVENTS, &["k", "l"]).await;
        site.kill(2);
        site.write(EVENTS, &["m"]).await;
        site.kill(3);
        site.kill(4);
        damage(site);

        for node in REPLICAS {
            site.start(node).await;
        }

        assert_ne!(
            wait_for(async || leader(site).await, |id| *id != -1).await,
            2
        );

        site.write(EVENTS, &["n"]).await;
        site.check_now(2, TOPIC).await;
        assert_whole(site, &[&VALUES[..], &["k", "l", "m", "n"]].concat()).await;
    });
}

#[test]
fn raised_epoch_of_an_unsynced_batch_wins_no_election() {
    for offset in [9, 10, 11] {
        crash_with_stale_replica(|site| site.wound_at(2, EVENTS, offset, Wound::Flip(14)));
    }
}

#[test]
fn raised_epoch_in_the_checkpoint_wins_no_election() {
    crash_with_stale_replica(|site| {
        // Otherwise, the check corrects the file before the election.
        site.world()
            .reconfigure(2, "\nlog.repair.io.max.bytes.per.second=20\n");

        let disk = site.world().disk(2).clone();
        let path = Path::new("/data/events-0/leader-epoch-checkpoint");
        let mut text = String::from_utf8(disk.read_to_end(path).unwrap()).unwrap();
        let last_line = text.trim_end().rfind('\n').unwrap() + 1;
        text.insert(last_line, '9');
        disk.replace_file(path, text.as_bytes()).unwrap();
    });
}

#[test]
fn lowered_epoch_of_the_last_batch_loses_no_election() {
    // The last batch begins a segment, or is the second of one.
    for values in [&["k", "l", "m"][..], &["k", "l", "m", "n"]] {
        simulate_one(2, FOUR, async |site| {
            fill(site, &[]).await;
            site.configure(TOPIC, &[("min.insync.replicas", "1")]).await;
            site.kill(3);
            site.kill(4);
            site.write(EVENTS, values).await;
            site.kill(2);
            assert!(site.stored_batches(3, EVENTS).pop().unwrap().epoch > 0);

            rewrite_last_batch(site, 2, |offset, _| (offset, 0));

            for node in [3, 4, 2] {
                site.start(node).await;
            }

            assert_eq!(
                wait_for(async || leader(site).await, |id| *id != -1).await,
                2
            );
        });
    }
}

/// Changes the offset and the leader epoch in the header of the last batch on a node that is down.
fn rewrite_last_batch(site: &Site<'_>, node: u8, change: impl Fn(i64, i32) -> (i64, i32)) {
    let last = site.stored_batches(node, EVENTS).pop().unwrap();
    let (offset, epoch) = change(last.offsets.start, last.epoch);
    let disk = site.world().disk(node).clone();
    let mut bytes = disk.read_to_end(&last.path).unwrap();
    bytes[last.bytes.start..][..8].copy_from_slice(&offset.to_be_bytes());
    bytes[last.bytes.start..][12..16].copy_from_slice(&epoch.to_be_bytes());
    disk.replace_file(&last.path, &bytes).unwrap();
}

#[test]
fn raised_offset_of_the_last_batch_wins_no_election() {
    crash_with_stale_replica(|site| {
        rewrite_last_batch(site, 3, |offset, epoch| (offset + 1, epoch))
    });
}

#[test]
fn last_batch_that_is_raised_to_a_later_epoch_of_the_partition_wins_no_election() {
    crash_with_stale_replica(|site| {
        let later = site.stored_batches(3, EVENTS).pop().unwrap().epoch + 1;
        rewrite_last_batch(site, 2, |offset, _| (offset, later));
    });
}

#[test]
fn follower_skips_no_record_for_the_raised_offset_of_its_last_batch() {
    for policy in ["delete", "compact"] {
        simulate_one(2, FOUR, async |site| {
            fill(site, &[("cleanup.policy", policy)]).await;
            site.write(EVENTS, &["k"]).await;
            site.kill(3);
            site.write(EVENTS, &["l", "m", "n"]).await;
            rewrite_last_batch(site, 3, |offset, epoch| (offset + 1, epoch));
            site.start(3).await;
            assert_whole(site, &[&VALUES[..], &["k", "l", "m", "n"]].concat()).await;
        });
    }
}

#[test]
fn offset_that_is_raised_beyond_the_index_does_not_rename_its_segment() {
    simulate_one(2, FOUR, async |site| {
        fill(site, &[("cleanup.policy", "compact")]).await;

        for node in [4, 3, 2] {
            site.stop(node).await;
        }

        rewrite_last_batch(site, 2, |offset, epoch| (offset + (1 << 40), epoch));

        for node in REPLICAS {
            site.start(node).await;
        }

        site.write(EVENTS, &["k"]).await;
        assert_whole(site, &[&VALUES[..], &["k"]].concat()).await;
        assert_eq!(site.read(EVENTS).await.end, 11);
    });
}

#[test]
fn followers_join_a_leader_whose_last_listed_epoch_is_damaged() {
    // The epoch has one batch, or its last one begins a segment.
    for (values, damage) in [&["k"][..], &["k", "l", "m"]]
        .into_iter()
        .flat_map(|it| [(it, (1, 0)), (it, (0, 40))])
    {
        simulate_one(2, FOUR, async |site| {
            fill(site, &[]).await;
            site.stop(2).await;
            site.start(2).await;
            site.wait_until_in_sync(EVENTS).await;
            site.make_leader(EVENTS, 2, PREFERRED).await;
            site.write(EVENTS, values).await;

            for node in [4, 3, 2] {
                site.stop(node).await;
            }

            let epoch = site.stored_batches(2, EVENTS).pop().unwrap().epoch;
            let disk = site.world().disk(2).clone();
            let path = Path::new("/data/events-0/leader-epoch-checkpoint");
            let text = String::from_utf8(disk.read_to_end(path).unwrap()).unwrap();
            let damaged = text.replace(
                &format!("\n{epoch} 10\n"),
                &format!("\n{} {}\n", epoch + damage.0, 10 + damage.1),
            );
            assert_ne!(damaged, text);

            disk.replace_file(path, damaged.as_bytes()).unwrap();
            site.start(2).await;
            wait_for(async || leader(site).await, |id| *id == 2).await;
            site.start(3).await;
            site.start(4).await;
            assert_whole(site, &[&VALUES[..], values].concat()).await;
        });
    }
}

#[test]
fn bytes_behind_the_last_batch_of_a_sealed_segment_reach_no_consumer() {
    simulate_one(7, ONE, async |site| {
        fill(site, &[]).await;
        site.stop(1).await;

        let path = site.stored_batches(1, EVENTS).remove(4).path;
        let disk = site.world().disk(1).clone();
        let intact = disk.read_to_end(&path).unwrap();
        disk.replace_file(&path, &[&intact[..], &[7; 40]].concat())
            .unwrap();
        site.start(1).await;
        assert_whole(site, &VALUES).await;
        assert_eq!(disk.read_to_end(&path).unwrap(), intact);
    });
}

#[test]
fn sole_replica_keeps_its_records_if_its_topic_id_is_damaged() {
    simulate_one(7, ONE, async |site| {
        fill(site, &[]).await;
        site.stop(1).await;

        let disk = site.world().disk(1).clone();
        let path = Path::new("/data/events-0/partition.metadata");
        let intact = disk.read_to_end(path).unwrap();
        let mut damaged = intact.clone();
        let character = &mut damaged["version: 0\ntopic_id: ".len() + 3];
        *character = if *character == b'B' { b'C' } else { b'B' };
        disk.replace_file(path, &damaged).unwrap();
        site.start(1).await;
        assert_whole(site, &VALUES).await;
        assert_eq!(disk.read_to_end(path).unwrap(), intact);
    });
}

/// Stops all nodes, damages their copies as a bad backup would, and rebuilds the quorum.
async fn restore_with(site: &Site<'_>, wounds: &[(u8, i64, Wound)]) {
    for node in site.nodes().rev() {
        site.stop(node).await;
    }

    for &(node, offset, wound) in wounds {
        site.wound_at(node, EVENTS, offset, wound);
    }

    rebuild_quorum(&site.world(), &[1], &[1], &[], &SeededRandomness::new(1));
    site.start_all().await;
}

#[test]
fn segments_that_a_restored_backup_lacks_are_repaired() {
    simulate_one(2, FOUR, async |site| {
        fill(site, &[]).await;

        restore_with(
            site,
            &[
                (2, 0, Wound::LostSegment),
                (3, 4, Wound::LostSegment),
                (4, 9, Wound::LostFile),
            ],
        )
        .await;

        assert_whole(site, &VALUES).await;
    });
}

#[test]
fn damage_in_the_stray_folders_of_a_restored_topic_is_repaired() {
    simulate_one(2, FOUR, async |site| {
        site.stop(1).await;

        let without_topic = FolderCopy::new(site.world().disk(1), Path::new("/data"));
        site.start(1).await;
        fill(site, &[]).await;

        let stray_topic_id = site.topic_id(TOPIC).await;

        for node in site.nodes().rev() {
            site.stop(node).await;
        }

        without_topic.restore(site.world().disk(1));

        for (node, offset, wound) in [(2, 0, Wound::LostSegment), (3, 4, FLIP), (4, 7, FLIP)] {
            site.wound_at(node, EVENTS, offset, wound);
        }

        rebuild_quorum(&site.world(), &[1], &[1], &[], &SeededRandomness::new(1));
        site.start_all().await;

        let partitions = vec![RestoredPartition {
            broker_ids: REPLICAS.map(i32::from).to_vec(),
        }];
        let request = RestoreTopicRequest {
            name: TOPIC.to_owned(),
            stray_topic_id,
            partitions,
            configs: Vec::new(),
        };

        assert_eq!(site.call_any(0, &request).await.error_message, None);

        site.wait_until_in_sync(EVENTS).await;

        for node in REPLICAS {
            site.check_now(node, TOPIC).await;
        }

        assert_whole(site, &VALUES).await;
    });
}

#[test]
fn rebuilt_quorum_elects_a_leader_although_all_replicas_have_lost_their_ends() {
    simulate_one(2, FOUR, async |site| {
        fill(site, &[]).await;

        restore_with(
            site,
            &[
                (2, 7, Wound::LostSegment),
                (2, 9, Wound::LostFile),
                (3, 9, FLIP),
                (4, 9, FLIP),
            ],
        )
        .await;

        site.write(EVENTS, &["k"]).await;
        assert_eq!(
            site.read(EVENTS).await.values(),
            [&VALUES[..9], &["k"]].concat()
        );
    });
}

#[test]
fn follower_that_copies_a_compacted_log_makes_its_leader_notice_damage() {
    simulate_one(6, FOUR, async |site| {
        fill(site, &[("cleanup.policy", "compact")]).await;
        site.wound_at(2, EVENTS, 7, FLIP);
        site.wound_at(3, EVENTS, 1, FLIP);
        site.check_now(3, TOPIC).await;
        assert_whole(site, &VALUES).await;
    });
}

#[test]
fn damaged_leader_yields_until_it_is_repaired() {
    simulate_one(3, FOUR, async |site| {
        site.stop(2).await;
        site.world()
            .reconfigure(2, "\nlog.repair.io.max.bytes.per.second=20\n");
        site.start(2).await;
        fill(site, &[]).await;
        site.wound_at(2, EVENTS, 1, FLIP);
        site.begin_check(2, TOPIC).await;
        wait_for(async || leader(site).await, |leader| *leader == 3).await;
        site.wait_until_in_sync(EVENTS).await;
        site.elect(PREFERRED).await;
        assert_eq!(leader(site).await, 3);
        assert_eq!(site.read(EVENTS).await.values(), VALUES);
        assert_eq!(
            site.damage_of(2).await.damage.len(),
            1,
            "the repair is slow"
        );
        assert_whole(site, &VALUES).await;

        site.make_leader(EVENTS, 2, PREFERRED).await;
    });
}

/// Takes the permissions of the segment with the offsets 3 to 5 away, or gives them back.
fn set_second_segment_forbidden(site: &Site<'_>, node: u8, is_forbidden: bool) {
    let file = Path::new("/data/events-0/00000000000000000003.log");
    site.world().disk(node).set_forbidden(file, is_forbidden);
}

/// Waits until a node reports one range of records, which is not lost, because their file cannot be opened.
async fn wait_for_unopenable_segment(site: &Site<'_>, node: u8) {
    let names_cause = |entry: &DamageEntry| {
        let obstacle = entry.obstacle.as_deref().unwrap_or_default();
        !entry.is_lost && obstacle.contains("00000000000000000003.log: permission denied")
    };

    wait_for(
        async || site.damage_of(node).await.damage,
        |damage| matches!(&damage[..], [entry] if names_cause(entry)),
    )
    .await;
}

#[test]
fn leader_that_cannot_open_a_segment_yields_and_keeps_the_file() {
    simulate_one(3, FOUR, async |site| {
        fill(site, &[]).await;
        set_second_segment_forbidden(site, 2, true);
        site.check_now(2, TOPIC).await;

        wait_for_unopenable_segment(site, 2).await;
        wait_for(async || leader(site).await, |leader| *leader == 3).await;
        assert_eq!(site.read(EVENTS).await.values(), VALUES);

        set_second_segment_forbidden(site, 2, false);
        assert_whole(site, &VALUES).await;
        assert_eq!(site.damage_of(2).await.repaired_segments, 0);
    });
}

#[test]
fn sole_replica_that_cannot_open_a_segment_goes_on_and_recovers_by_itself() {
    simulate_one(3, ONE, async |site| {
        fill(site, &[]).await;
        set_second_segment_forbidden(site, 1, true);
        site.check_now(1, TOPIC).await;
        wait_for_unopenable_segment(site, 1).await;

        site.stop(1).await;
        site.start(1).await;
        site.write(EVENTS, &["k"]).await;

        // A reader makes the node notice it, also for the second time.
        for _ in 0..2 {
            set_second_segment_forbidden(site, 1, true);
            assert!(site.read_from(EVENTS, 3).await.is_err());
            wait_for_unopenable_segment(site, 1).await;

            set_second_segment_forbidden(site, 1, false);
            assert_whole(site, &[&VALUES[..], &["k"]].concat()).await;
        }
    });
}

#[test]
fn compaction_that_cannot_open_a_segment_reports_it_and_goes_on_afterwards() {
    simulate_one(3, ONE, async |site| {
        fill(site, &[]).await;
        site.write(EVENTS, &["a=new", "x", "y", "z"]).await;

        set_second_segment_forbidden(site, 1, true);
        site.configure(TOPIC, &ALWAYS_COMPACTED).await;
        wait_for_unopenable_segment(site, 1).await;

        set_second_segment_forbidden(site, 1, false);
        site.wait_for_repairs().await;
        wait_for(
            async || site.read(EVENTS).await,
            |log| !log.values().contains(&"a"),
        )
        .await;
    });
}

#[test]
fn new_replica_makes_its_leader_notice_damage() {
    // The value, a higher offset in the last batch of a segment, and a lower one in the first.
    for (offset, wound) in [(2, FLIP), (2, Wound::Flip(6)), (3, Wound::Flip(7))] {
        simulate_one(4, FOUR, async |site| {
            fill(site, &[]).await;
            site.write(EVENTS, &["k"; 300]).await;
            site.stop(4).await;
            site.wound_at(4, EVENTS, 0, Wound::LostFolder);
            site.wound_at(2, EVENTS, offset, wound);
            site.start(4).await;
            site.wait_until_in_sync(EVENTS).await;
            assert_whole(site, &[&VALUES[..], &["k"; 300]].concat()).await;
        });
    }
}

#[test]
fn records_that_no_replica_has_fail_until_their_loss_is_accepted() {
    simulate_one(5, FOUR, async |site| {
        fill(site, &[]).await;
        site.stop(4).await;
        site.wound_at(4, EVENTS, 4, Wound::LostSegment);
        site.wound_at(2, EVENTS, 4, FLIP);
        site.wound_at(3, EVENTS, 4, FLIP);
        site.check_now(2, TOPIC).await;

        let lost = site.wait_for_loss(2).await;
        assert_eq!(
            (
                lost.start_offset,
                lost.end_offset,
                &lost.absent_broker_ids[..]
            ),
            (4, 5, &[4][..])
        );
        assert_eq!(
            site.accept_loss(2, &lost, false).await,
            Err(ErrorCode::ReplicaNotAvailable)
        );

        site.start(4).await;

        assert_eq!(
            site.wait_for_loss(4).await,
            wait_for(
                async || site.wait_for_loss(2).await,
                |it| it.absent_broker_ids.is_empty()
            )
            .await
        );

        site.write(EVENTS, &["k"]).await;
        assert_eq!(
            site.read_from(EVENTS, 0).await,
            Err(ErrorCode::CorruptMessage)
        );
        assert_eq!(
            site.read_from(EVENTS, 5).await.unwrap().values(),
            ["f", "g", "h", "i", "j", "k"]
        );

        // The other replicas learn of it from this one.
        site.accept_loss(2, &lost, false).await.unwrap();
        site.wait_for_repairs().await;

        for node in REPLICAS {
            wait_for(
                async || site.stored_batches(node, EVENTS).len(),
                |count| *count == VALUES.len(),
            )
            .await;
        }

        assert_whole(site, &["a", "b", "c", "d", "f", "g", "h", "i", "j", "k"]).await;
    });
}

#[test]
fn damaged_compacted_log_is_copied_anew_from_a_healthy_leader() {
    simulate_one(6, FOUR, async |site| {
        fill(site, &[("cleanup.policy", "compact")]).await;

        for (node, offset) in [(2, 1), (3, 7)] {
            site.wound_at(node, EVENTS, offset, FLIP);
            site.check_now(node, TOPIC).await;
        }

        assert_whole(site, &VALUES).await;
        assert_eq!(
            site.damage_of(2).await.repaired_segments,
            0,
            "no segment is spliced"
        );
    });
}

#[test]
fn compacted_replicas_that_are_all_damaged_end_up_equal_to_their_leader() {
    simulate_one(6, FOUR, async |site| {
        for node in REPLICAS {
            site.stop(node).await;
            site.world()
                .reconfigure(node, "\nlog.repair.io.max.bytes.per.second=2000\n");
            site.start(node).await;
        }

        fill(site, &[("cleanup.policy", "compact")]).await;

        for (node, offset) in [(2, 1), (3, 4), (4, 7)] {
            site.wound_at(node, EVENTS, offset, FLIP);
        }

        for node in [4, 3, 2] {
            site.check_now(node, TOPIC).await;
        }

        sleep(Duration::from_secs(20)).await;

        let leader = u8::try_from(leader(site).await).unwrap();
        let lost = site.wait_for_loss(leader).await;

        for node in REPLICAS.into_iter().filter(|node| *node != leader) {
            assert!(matches!(&site.damage_of(node).await.damage[..], [entry] if !entry.is_lost));
        }

        site.accept_loss(leader, &lost, false).await.unwrap();

        let mut expected = VALUES.to_vec();
        expected.remove(usize::try_from(lost.start_offset).unwrap());
        assert_whole(site, &expected).await;
    });
}

#[test]
fn readers_pass_an_accepted_loss_at_the_end_of_the_log() {
    simulate_one(7, ONE, async |site| {
        fill(site, &[]).await;
        site.wound_at(1, EVENTS, 9, FLIP);
        site.check_now(1, TOPIC).await;

        let lost = site.wait_for_loss(1).await;
        site.accept_loss(1, &lost, false).await.unwrap();

        let records = site
            .fetch(1, -1, EVENTS, 9, false)
            .await
            .unwrap()
            .records
            .unwrap();

        let batches: Vec<_> = batch_headers(&records)
            .map(|it| (it.base_offset, it.is_control()))
            .collect();
        assert_eq!(batches, [(10, true)]);
    });
}

#[test]
fn records_that_all_replicas_have_lost_are_repaired_from_the_bucket() {
    simulate_with_bucket(1, FOUR, async |site| {
        fill(site, &[("remote.storage.enable", "true")]).await;
        wait_for(
            async || site.manifest(EVENTS).await.offsets.end.0,
            |end| *end == 9,
        )
        .await;

        for node in REPLICAS {
            site.wound_at(
                node,
                EVENTS,
                4,
                if node == 2 { Wound::LostFile } else { FLIP },
            );
        }

        for node in REPLICAS {
            site.check_now(node, TOPIC).await;
        }

        site.wait_for_repairs().await;
        assert_whole(site, &VALUES).await;
    });
}

#[test]
fn lost_records_in_the_active_segments_of_followers_are_repaired_from_the_bucket() {
    simulate_with_unguarded_bucket(
        1,
        Layout {
            properties: "remote.log.copy.max.age.ms=1000\n",
            ..FOUR
        },
        async |site| {
            fill(site, &[("remote.storage.enable", "true")]).await;
            wait_for(
                async || site.manifest(EVENTS).await.offsets.end.0,
                |end| *end == 10,
            )
            .await;

            for node in REPLICAS {
                site.wound_at(node, EVENTS, 9, FLIP);
            }

            for node in REPLICAS {
                site.check_now(node, TOPIC).await;
            }

            site.wait_for_repairs().await;
            assert_eq!(site.read(EVENTS).await.values(), VALUES);
        },
    );
}

#[test]
fn start_after_a_power_cut_restores_the_evidence_of_a_quiet_log() {
    simulate_one(2, FOUR, async |site| {
        fill(site, &[]).await;
        sleep(Duration::from_secs(1)).await;
        site.kill(3);
        site.world().disk(3).power_loss();
        site.start(3).await;

        // The next checkpoint of the high watermarks vouches for the lists of segments.
        sleep(Duration::from_secs(10)).await;
        site.kill(3);
        site.wound_at(3, EVENTS, 0, Wound::LostSegment);
        site.start(3).await;
        assert_whole(site, &VALUES).await;
    });
}

#[test]
fn tiered_replica_gets_its_oldest_segment_back_before_it_is_uploaded() {
    simulate_with_bucket(1, FOUR, async |site| {
        fill(
            site,
            &[
                ("remote.storage.enable", "true"),
                ("remote.log.copy.disable", "true"),
            ],
        )
        .await;

        site.stop(2).await;
        site.wound_at(2, EVENTS, 0, Wound::LostSegment);
        site.start(2).await;
        assert_whole(site, &VALUES).await;
    });
}

#[test]
fn empty_replicas_do_not_keep_a_loss_in_a_compacted_log_from_being_accepted() {
    simulate_one(6, FOUR, async |site| {
        fill(site, &[("cleanup.policy", "compact")]).await;
        site.wound_at(2, EVENTS, 4, FLIP);

        for node in [3, 4] {
            site.stop(node).await;
            site.wound_at(node, EVENTS, 0, Wound::LostFolder);
            site.start(node).await;
        }

        let lost = wait_for(
            async || site.wait_for_loss(2).await,
            |it| it.absent_broker_ids.is_empty(),
        )
        .await;
        site.accept_loss(2, &lost, false).await.unwrap();
        assert_eq!(site.wait_until_in_sync(EVENTS).await.len(), 3);
        assert_eq!(
            site.read(EVENTS).await.values(),
            ["a", "b", "c", "d", "f", "g", "h", "i", "j"]
        );
    });
}

#[test]
fn sole_replica_goes_on_without_its_oldest_segment_and_names_its_lost_end() {
    simulate_one(7, ONE, async |site| {
        fill(site, &[]).await;
        site.stop(1).await;
        site.wound_at(1, EVENTS, 9, Wound::LostFile);
        site.wound_at(1, EVENTS, 0, Wound::LostSegment);
        site.start(1).await;
        site.write(EVENTS, &["k"]).await;

        assert_eq!(
            site.read(EVENTS).await.values(),
            ["d", "e", "f", "g", "h", "i", "k"]
        );

        site.stop(1).await;
        site.start(1).await;

        let lost = site.wait_for_loss(1).await;
        assert_eq!(
            (lost.start_offset, lost.end_offset, lost.is_reused),
            (9, 10, true)
        );

        site.accept_loss(1, &lost, false).await.unwrap();
        site.wait_for_repairs().await;
    });
}

#[test]
fn lost_marker_reveals_no_aborted_record() {
    for is_clean in [true, false] {
        simulate_one(8, FOUR, async |site| {
            fill(site, &[]).await;

            let mut producer = site
                .transactional_producer("billing", Versions::NEWEST)
                .await;
            for (value, commits) in [("aborted", false), ("committed", true)] {
                until(async || {
                    site.send_in_transaction(&mut producer, EVENTS, &[value])
                        .await
                })
                .await;
                site.write(EVENTS, &["k"]).await;
                until(async || site.end_transaction(&mut producer, commits).await).await;
                site.write(EVENTS, &["l", "m"]).await;
            }

            let end = site.read(EVENTS).await.end;
            let expected = site.read_committed(EVENTS, end).await;
            assert!(
                expected.iter().any(|it| it == "committed")
                    && !expected.iter().any(|it| it == "aborted")
            );

            let log = site.read(EVENTS).await;
            let marker = log
                .entries
                .iter()
                .find(|(_, entry)| entry.value().is_none())
                .map(|(offset, _)| *offset);

            if is_clean {
                site.stop(2).await
            } else {
                site.kill(2)
            }

            site.wound_at(2, EVENTS, marker.unwrap(), Wound::LostSegment);
            site.start(2).await;
            site.wait_for_repairs().await;
            site.make_leader(EVENTS, 2, PREFERRED).await;
            assert_eq!(site.read_committed(EVENTS, end).await, expected);
        });
    }
}

#[test]
fn lost_first_snapshot_reveals_no_aborted_record_in_the_bucket() {
    for (loses_records, is_clean) in [(true, true), (true, false), (false, true), (false, false)] {
        simulate_with_bucket(8, FOUR, async |site| {
            fill(site, &[("remote.storage.enable", "true")]).await;

            let mut producer = site
                .transactional_producer("billing", Versions::NEWEST)
                .await;
            until(async || {
                site.send_in_transaction(&mut producer, EVENTS, &["aborted"])
                    .await
            })
            .await;

            site.write(EVENTS, &["k", "l", "m"]).await;
            until(async || site.end_transaction(&mut producer, false).await).await;
            site.write(EVENTS, &["n", "o", "p"]).await;

            let expected = site.read_committed(EVENTS, 18).await;
            let log = site.read(EVENTS).await;
            let marker = *log
                .entries
                .iter()
                .find(|(_, entry)| entry.value().is_none())
                .unwrap()
                .0;

            // The segment with the marker becomes the first local one.
            let batches = site.stored_batches(2, EVENTS);
            let path = &batches
                .iter()
                .find(|batch| batch.offsets.contains(&marker))
                .unwrap()
                .path;
            let kept = Vec::from_iter(batches.iter().skip_while(|batch| batch.path != *path));
            let kept_bytes: usize = kept.iter().map(|batch| batch.bytes.len()).sum();
            site.configure(TOPIC, &[("local.retention.bytes", &kept_bytes.to_string())])
                .await;

            wait_for(
                async || site.first_segment(2, EVENTS),
                |first| *first == kept[0].offsets.start,
            )
            .await;

            if is_clean {
                site.stop(2).await
            } else {
                site.kill(2)
            }

            site.wound(
                2,
                kept[0],
                if loses_records {
                    Wound::LostSegment
                } else {
                    Wound::LostAborted
                },
            );
            drop(
                site.world()
                    .disk(2)
                    .remove_file(&path.with_extension("snapshot")),
            );

            site.start(2).await;
            site.check_now(2, TOPIC).await;
            site.wait_for_repairs().await;
            site.make_leader(EVENTS, 2, PREFERRED).await;
            assert_eq!(site.read_committed(EVENTS, 18).await, expected);
        });
    }
}

#[test]
fn wrong_clock_of_a_follower_or_a_leader_expires_nothing() {
    simulate_one(9, FOUR, async |site| {
        fill(site, &[]).await;

        for node in [3, 2] {
            site.world().set_clock_error(node, MONTH_MS);
            wait_for(
                async || site.damage_of(node).await,
                |it| it.clock_lead_ms > MONTH_MS - 60_000,
            )
            .await;
            sleep(Duration::from_secs(10)).await;
            site.world().set_clock_error(node, 0);
            assert_eq!(site.damage_of(node).await.clock_lead_ms, -1);
        }

        assert_whole(site, &VALUES).await;

        site.nodes()
            .for_each(|node| site.world().set_clock_error(node, MONTH_MS));

        for node in REPLICAS {
            wait_for(
                async || site.stored(node, EVENTS, 0).entries.len(),
                |count| *count == 0,
            )
            .await;
        }
    });
}

#[test]
fn wrong_clock_of_a_leader_keeps_no_record_that_has_expired_by_all_clocks() {
    const HOUR_MS: i64 = 3_600_000;

    for error_ms in [-HOUR_MS, MONTH_MS] {
        simulate_one(9, FOUR, async move |site| {
            fill(site, &[("retention.ms", "86400000")]).await;

            for node in site.nodes() {
                site.world()
                    .set_clock_error(node, 48 * HOUR_MS + if node == 2 { error_ms } else { 0 });
            }

            for node in REPLICAS {
                wait_for(
                    async || site.stored(node, EVENTS, 0).entries.len(),
                    |count| *count == 0,
                )
                .await;
            }

            let report = site.damage_of(2).await;
            assert!(
                report.clock_lead_ms.max(report.clock_lag_ms) > 0,
                "the wrong clock is still reported"
            );
        });
    }
}

#[test]
fn wrong_clock_of_a_coordinator_keeps_no_offset_that_has_expired_by_all_clocks() {
    for error_ms in [-MONTH_MS, MONTH_MS] {
        let layout = Layout {
            properties: "offsets.retention.check.interval.ms=1000\n",
            ..FOUR
        };
        simulate_one(9, layout, async move |site| {
            fill(site, &[]).await;
            until(async || site.commit("readers", EVENTS, 5).await).await;

            let coordinator = until(async || site.placement(("__consumer_offsets", 0)).await)
                .await
                .leader_id;
            for node in site.nodes() {
                let is_wrong = i32::from(node) == coordinator;
                site.world()
                    .set_clock_error(node, 2 * MONTH_MS + if is_wrong { error_ms } else { 0 });
            }

            wait_for(
                async || site.offset("readers", EVENTS).await,
                |offset| *offset == -1,
            )
            .await;
        });
    }
}

#[test]
fn wrong_clock_of_a_coordinator_expires_no_committed_offset() {
    simulate_one(
        9,
        Layout {
            properties: "offsets.retention.check.interval.ms=1000\n",
            ..FOUR
        },
        async |site| {
            fill(site, &[]).await;
            until(async || site.commit("readers", EVENTS, 5).await).await;

            for node in site.nodes() {
                site.world().set_clock_error(node, MONTH_MS);
                sleep(Duration::from_secs(3)).await;
                site.world().set_clock_error(node, 0);
                sleep(Duration::from_secs(3)).await;
            }

            assert_eq!(site.offset("readers", EVENTS).await, 5);

            site.nodes()
                .for_each(|node| site.world().set_clock_error(node, MONTH_MS));
            sleep(Duration::from_secs(60)).await;
            wait_for(
                async || site.offset("readers", EVENTS).await,
                |offset| *offset == -1,
            )
            .await;
        },
    );
}

#[test]
fn clock_that_is_behind_writes_no_timestamp_that_expires_after_its_correction() {
    simulate_one(
        9,
        Layout {
            properties: "offsets.retention.check.interval.ms=1000\n",
            ..FOUR
        },
        async |site| {
            site.create_topic(TOPIC, 1, &[("message.timestamp.type", "LogAppendTime")])
                .await;
            site.place(EVENTS, &[2, 3, 4]).await;
            until(async || site.commit("readers", EVENTS, 0).await).await;
            sleep(Duration::from_secs(15)).await;

            for node in site.nodes() {
                site.world().set_clock_error(node, -MONTH_MS);
                assert!(site.damage_of(node).await.clock_lag_ms > MONTH_MS - 60_000);

                if node == 2 {
                    site.write(EVENTS, &VALUES).await;
                }

                until(async || site.commit("readers", EVENTS, node.into()).await).await;
                site.world().set_clock_error(node, 0);
                sleep(Duration::from_secs(10)).await;
                assert_eq!(site.offset("readers", EVENTS).await, i64::from(node));
            }

            assert_eq!(site.read(EVENTS).await.values(), VALUES);
        },
    );
}

#[test]
fn clock_that_is_ahead_compacts_no_young_record() {
    simulate_one(9, FOUR, async |site| {
        fill(
            site,
            &[
                &ALWAYS_COMPACTED[..],
                &[("min.compaction.lag.ms", "86400000")],
            ]
            .concat(),
        )
        .await;

        site.write(EVENTS, &VALUES).await;

        let other = ("other", 0);
        site.create_topic(
            other.0,
            1,
            &[&ALWAYS_COMPACTED[..], &[("internal.segment.bytes", "220")]].concat(),
        )
        .await;

        site.place(other, &[3, 2, 4]).await;
        site.world().set_clock_error(2, MONTH_MS);

        // Two compactions of another topic show that the cleaner has visited all logs with the wrong clock.
        for first in [0, 7] {
            site.write(other, &["k"; 7]).await;
            wait_for(
                async || site.stored(2, other, 0).entries.contains_key(&first),
                |has_value| !has_value,
            )
            .await;
        }

        site.world().set_clock_error(2, 0);
        assert_whole(site, &[VALUES, VALUES].concat()).await;
    });
}

/// Has a node whose clock is wrong compact a tombstone, corrects the clock, and has it compact again.
async fn assert_tombstone_outlasts_correction(site: &Site<'_>, node: u8) {
    site.write(EVENTS, &["a=", "k", "l", "m"]).await;

    let has_offset = |offset: i64| site.stored(node, EVENTS, 0).entries.contains_key(&offset);
    wait_for(async || has_offset(0), |has_value| !has_value).await;
    site.world().set_clock_error(node, 0);
    site.write(EVENTS, &["b", "n", "o", "p"]).await;
    wait_for(async || has_offset(1), |has_value| !has_value).await;
    assert!(has_offset(10), "the tombstone stays for a day");
}

#[test]
fn clock_that_is_behind_shortens_the_life_of_no_tombstone() {
    simulate_one(9, FOUR, async |site| {
        fill(site, &ALWAYS_COMPACTED).await;
        site.world().set_clock_error(3, -MONTH_MS);
        wait_for(
            async || site.damage_of(3).await,
            |it| it.clock_lag_ms > MONTH_MS - 60_000,
        )
        .await;
        assert_tombstone_outlasts_correction(site, 3).await;
    });
}

#[test]
fn broker_that_starts_behind_the_only_other_one_shortens_the_life_of_no_tombstone() {
    simulate_one(9, Layout { nodes: 2, ..ONE }, async |site| {
        site.create_topic(
            TOPIC,
            1,
            &[&ALWAYS_COMPACTED[..], &[("internal.segment.bytes", "220")]].concat(),
        )
        .await;

        site.place(EVENTS, &[1, 2]).await;
        site.write(EVENTS, &VALUES).await;
        site.stop(2).await;
        site.world().set_clock_error(2, -MONTH_MS);
        site.start(2).await;
        site.wait_until_in_sync(EVENTS).await;
        assert_tombstone_outlasts_correction(site, 2).await;
    });
}

#[test]
fn sole_broker_whose_clock_goes_back_shortens_the_life_of_no_tombstone() {
    simulate_one(9, ONE, async |site| {
        let any_timestamp = ("message.timestamp.after.max.ms", "9223372036854775807");
        fill(site, &[&ALWAYS_COMPACTED[..], &[any_timestamp]].concat()).await;
        site.world().set_clock_error(1, -MONTH_MS);
        assert_tombstone_outlasts_correction(site, 1).await;
    });
}

#[test]
fn broker_that_starts_alone_with_a_wrong_clock_expires_nothing() {
    simulate_one(9, Layout { nodes: 2, ..ONE }, async |site| {
        site.create_topic(TOPIC, 1, &[("min.insync.replicas", "1")])
            .await;
        site.place(EVENTS, &[1, 2]).await;
        site.write(EVENTS, &VALUES).await;
        site.stop(2).await;
        site.stop(1).await;
        site.world().set_clock_error(1, MONTH_MS);
        site.start(1).await;
        sleep(Duration::from_secs(40)).await;
        site.start(2).await;

        wait_for(
            async || site.damage_of(1).await,
            |it| it.clock_lead_ms > MONTH_MS - 60_000,
        )
        .await;
        assert_whole(site, &VALUES).await;
    });
}

#[test]
fn background_check_finds_damage_that_nobody_reads() {
    let layout = Layout {
        properties: "log.check.interval.ms=5000\n",
        ..FOUR
    };
    simulate_one(10, layout, async |site| {
        fill(site, &[]).await;
        site.wound_at(3, EVENTS, 9, FLIP);

        let report = wait_for(
            async || site.damage_of(3).await,
            |it| it.repaired_segments == 1,
        )
        .await;
        assert!(report.last_check_age_ms <= 6000, "{report:?}");
        assert_whole(site, &VALUES).await;
    });
}

#[test]
fn former_log_start_offset_hides_no_new_record_after_a_crash() {
    let layout = Layout {
        properties: "log.flush.start.offset.checkpoint.interval.ms=600000\n",
        ..FOUR
    };
    simulate_one(11, layout, async |site| {
        site.create_topic(TOPIC, 1, &[]).await;
        site.place(EVENTS, &[2, 3]).await;
        site.write(EVENTS, &VALUES[..2]).await;
        site.stop(3).await;
        site.write(EVENTS, &VALUES[2..]).await;
        site.delete_records(EVENTS, 8).await.unwrap();
        site.stop(2).await;
        site.start(3).await;
        site.make_leader(EVENTS, 3, UNCLEAN).await;
        site.write(EVENTS, &["k"]).await;
        site.start(2).await;
        site.wait_until_in_sync(EVENTS).await;

        site.stop(3).await;
        site.write(EVENTS, &["l"; 9]).await;
        site.kill(2);
        site.start(2).await;
        assert_eq!(
            site.read(EVENTS).await.values(),
            [&["a", "b", "k"][..], &["l"; 9]].concat()
        );
    });
}
