//! The records that a replica truncates are set aside, within their limits.

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use dohle_config::TopicConfig;
use dohle_log::SetAsideCause;
use dohle_metadata::founding::{Founding, FoundingKind, Rebuild};
use dohle_model::{BrokerId, LeaderEpoch, Offset, Uuid};
use dohle_seams::Disk;
use tokio::time::{Instant, advance, sleep};

use super::leadership::follow;
use super::manager::{FOLDERS, Metadata, folders_in, new_world, remove, start, topic};
use super::{Fixture, append, end, fetched, fixture, lead, unsynced};
use crate::directories::disk_reserve::DirectorySpace;
use crate::directories::set_aside::SetAsideRetention;
use crate::partition::Partition;
use crate::partition::following::{FetchedRecords, FollowedLeader, Follower, LeaderBounds};
use crate::partition::leading::append_queue::RequiredAcks;

/// A log of ten records, of which a segment has three. They are long past their retention.
async fn ten_records() -> Fixture {
    let fixture = fixture(TopicConfig {
        segment_bytes: 250,
        ..unsynced()
    });
    for number in 0..10 {
        append(
            &fixture.partition,
            &format!("record-{number}"),
            RequiredAcks::Leader,
        )
        .await
        .unwrap();
    }

    fixture
}

/// The same records in a topic that keeps them.
async fn ten_lasting_records() -> Fixture {
    let fixture = ten_records().await;
    let config = TopicConfig {
        retention_ms: -1,
        ..TopicConfig::clone(&fixture.partition.config())
    };
    fixture.partition.set_config(Arc::new(config));

    fixture
}

/// Applies the limits, and frees the room that a disk lacks.
fn delete(
    Fixture {
        directory,
        environment,
        ..
    }: &Fixture,
    retention: SetAsideRetention,
    missing_bytes: u64,
) {
    directory.delete_set_aside(environment, retention, Some(environment.clock.now_ms()));

    let space = DirectorySpace {
        total_bytes: 0,
        usable_bytes: 3 - missing_bytes,
        reserve_bytes: 2,
    };
    directory.delete_set_aside_for_room(environment, space);
}

fn truncate(Fixture { partition, .. }: &Fixture, offset: i64) {
    follow(partition, 1);
    Follower::new(partition, LeaderEpoch(1))
        .truncate(|| Offset(offset))
        .unwrap();
    assert_eq!(end(partition), Offset(offset));
}

/// The numbers of the records in each folder, in the order in which these give way.
fn set_aside(
    Fixture {
        disk, directory, ..
    }: &Fixture,
) -> Vec<Vec<u8>> {
    let folders = directory.log_directory().set_aside_folders().unwrap();
    assert_eq!(
        directory.set_aside_bytes(),
        folders
            .iter()
            .map(|folder| folder.segments.size_bytes)
            .sum::<u64>()
    );

    let numbers = folders.into_iter().map(|folder| {
        let files = disk.list(&folder.path).unwrap().into_iter();
        let bytes: Vec<u8> = files
            .flat_map(|file| disk.read_to_end(&folder.path.join(file.name)).unwrap())
            .collect();

        (0..10)
            .filter(|number| {
                bytes
                    .windows(8)
                    .any(|it| it == format!("record-{number}").as_bytes())
            })
            .collect()
    });

    numbers.collect()
}

#[tokio::test(start_paused = true)]
async fn follower_that_has_deleted_the_first_diverging_records_copies_the_whole_log() {
    let Fixture { partition, .. } = &ten_records().await;
    lead(partition, &[1], &[1], 1);

    for value in ["k", "l", "m", "n", "o"] {
        append(partition, value, RequiredAcks::Leader)
            .await
            .unwrap();
    }

    partition.delete_records(Some(Offset(14))).unwrap();
    follow(partition, 2);

    // This log has forgotten that the epoch has ended at 10 here.
    Follower::new(partition, LeaderEpoch(2))
        .truncate_to_leader((LeaderEpoch(0), Offset(20)), Offset(3))
        .unwrap();
    assert_eq!(
        (partition.reader().log_start_offset(), end(partition)),
        (Offset(3), Offset(3))
    );
}

#[tokio::test(start_paused = true)]
async fn truncated_records_survive_a_power_failure() {
    let fixture = ten_lasting_records().await;
    truncate(&fixture, 4);
    fixture.disk.power_loss();
    assert_eq!(set_aside(&fixture), [[4, 5, 6, 7, 8, 9]]);
}

#[tokio::test(start_paused = true)]
async fn oldest_records_give_way_to_each_limit() {
    let fixture = ten_lasting_records().await;
    for offset in [9, 8, 7, 6] {
        truncate(&fixture, offset);
        advance(Duration::from_secs(1)).await;
    }

    let delete = |time_ms, size_bytes, missing_bytes| {
        let retention = SetAsideRetention {
            time_ms,
            size_bytes,
        };
        delete(&fixture, retention, missing_bytes);

        set_aside(&fixture).concat()
    };

    assert_eq!(delete(None, None, 0), [9, 8, 7, 6]);
    assert_eq!(delete(Some(3500), None, 0), [8, 7, 6]);
    assert_eq!(
        delete(None, Some(fixture.directory.set_aside_bytes() - 1), 0),
        [7, 6]
    );
    assert_eq!(delete(None, None, 1), [6]);
}

#[tokio::test(start_paused = true)]
async fn full_disk_does_not_keep_a_replica_from_truncating() {
    let fixture = ten_lasting_records().await;
    fixture
        .disk
        .set_capacity_bytes(Some(fixture.disk.used_bytes()));
    truncate(&fixture, 4);
    assert!(
        !set_aside(&fixture).concat().contains(&4),
        "a copy would have needed room"
    );
}

#[tokio::test(start_paused = true)]
async fn expired_records_from_before_a_rebuild_are_set_aside_on_the_first_day_unless_a_user_has_deleted_them()
 {
    for (first_epoch, hours, expected) in [
        (1, 23, &[3, 4, 5, 6, 7, 8, 9][..]),
        (1, 24, &[]),
        (0, 0, &[]),
    ] {
        let fixture = ten_records().await;
        fixture
            .directory
            .set_aside_records()
            .note_rebuild(LeaderEpoch(first_epoch));

        advance(Duration::from_hours(hours)).await;
        fixture
            .directory
            .set_aside_records()
            .note_rebuild(LeaderEpoch(first_epoch));
        fixture.partition.delete_records(Some(Offset(3))).unwrap();
        fixture.partition.apply_retention();
        assert_eq!(fixture.partition.reader().log_start_offset(), Offset(10));

        fixture.disk.power_loss();
        assert_eq!(
            set_aside(&fixture).concat(),
            expected,
            "{hours} hours after a rebuild at epoch {first_epoch}"
        );
    }
}

#[tokio::test(start_paused = true)]
async fn expired_records_give_way_before_those_that_a_leader_lacks() {
    for (time_ms, missing_bytes, left) in [(None, 1, 3..10), (Some(500), 0, 0..3)] {
        let fixture = ten_records().await;
        fixture
            .directory
            .set_aside_records()
            .note_rebuild(LeaderEpoch(1));
        truncate(&fixture, 3);
        advance(Duration::from_secs(1)).await;
        lead(&fixture.partition, &[1], &[1], 2);
        fixture.partition.apply_retention();

        let retention = SetAsideRetention {
            time_ms,
            size_bytes: None,
        };
        delete(&fixture, retention, missing_bytes);
        assert_eq!(set_aside(&fixture), [left.collect::<Vec<u8>>()]);
    }
}

#[tokio::test(start_paused = true)]
async fn only_expired_records_leave_a_tenth_of_the_disk_free() {
    let fixture = ten_records().await;
    fixture
        .directory
        .set_aside_records()
        .note_rebuild(LeaderEpoch(1));
    truncate(&fixture, 3);
    lead(&fixture.partition, &[1], &[1], 2);
    fixture.partition.apply_retention();

    for (capacity_percent, first) in [(120, 0), (105, 3), (105, 3)] {
        fixture
            .disk
            .set_capacity_bytes(Some(fixture.disk.used_bytes() * capacity_percent / 100));

        let space = DirectorySpace {
            reserve_bytes: 0,
            ..fixture.directory.read_space(&*fixture.disk).unwrap()
        };
        fixture
            .directory
            .delete_set_aside_for_room(&fixture.environment, space);
        assert_eq!(set_aside(&fixture).concat(), Vec::from_iter(first..10));
    }
}

#[tokio::test(start_paused = true)]
async fn follower_sets_aside_what_lies_before_the_start_of_a_new_leader_unless_it_has_expired() {
    let cases = [
        (1, 1000, 20, 3..10, SetAsideCause::Retention),
        (0, -1, 20, 3..10, SetAsideCause::Divergence),
        (0, -1, 7, 3..6, SetAsideCause::Divergence),
        (0, 1000, 20, 0..0, SetAsideCause::Replacement),
        (0, 1000, 7, 0..0, SetAsideCause::Replacement),
    ];

    for (rebuilt_at, retention_ms, start, expected, cause) in cases {
        let fixture = ten_records().await;
        let leader_epoch = LeaderEpoch(2);
        let partition = &fixture.partition;
        fixture
            .directory
            .set_aside_records()
            .note_rebuild(LeaderEpoch(rebuilt_at));

        partition.set_config(Arc::new(TopicConfig {
            retention_ms,
            // A limit that the log has not reached explains nothing.
            retention_bytes: 1 << 30,
            ..TopicConfig::clone(&partition.config())
        }));
        partition.delete_records(Some(Offset(3))).unwrap();
        follow(partition, leader_epoch.0);

        if start > 10 {
            Follower::new(partition, leader_epoch)
                .restart(Offset(start))
                .unwrap();
        } else {
            let bounds = LeaderBounds {
                high_watermark: Offset(10),
                log_start_offset: Offset(start),
            };
            let fetched = FetchedRecords {
                offset: Offset(10),
                sent_at: Instant::now(),
                records: Bytes::new(),
                bounds,
            };

            Follower::new(partition, leader_epoch)
                .append_or_adopt_start(&fetched)
                .unwrap();
        }

        fixture.disk.power_loss();

        assert_eq!(
            (
                partition.reader().log_start_offset(),
                set_aside(&fixture).concat()
            ),
            (Offset(start), expected.collect())
        );
        assert!(
            fixture
                .directory
                .log_directory()
                .set_aside_folders()
                .unwrap()
                .iter()
                .all(|it| it.cause == cause)
        );
    }
}

#[tokio::test(start_paused = true)]
async fn records_that_a_leader_lacks_do_not_give_way_to_a_new_copy() {
    let fixture = ten_lasting_records().await;
    truncate(&fixture, 4);
    fixture
        .directory
        .delete_replaced(&fixture.environment, u64::MAX);
    assert_eq!(set_aside(&fixture), [[4, 5, 6, 7, 8, 9]]);
}

#[tokio::test(start_paused = true)]
async fn broker_learns_of_a_rebuild_at_its_start_or_later() {
    let rebuild = Rebuild {
        origin: Uuid::ZERO,
        offset: 1,
        leader_epoch: LeaderEpoch(9),
    };

    for is_running in [false, true] {
        let (_, environment) = new_world(&FOLDERS);
        let mut metadata = Metadata::default();
        let former = metadata.change(&topic("t", 1, 1));
        let rebuilt = metadata.change(&[Founding {
            id: Uuid([1; 16]),
            kind: FoundingKind::Rebuilt(rebuild),
        }
        .to_record()]);
        let manager = start(
            &environment,
            &FOLDERS,
            if is_running { &former.to } else { &rebuilt.to },
        )
        .await;

        if is_running {
            manager.apply(&rebuilt, || {}).await;
        }

        let partition = manager.partitions().remove(0);
        append(&partition, "expired", RequiredAcks::All)
            .await
            .unwrap();
        partition.apply_retention();
        assert!(partition.directory().set_aside_bytes() > 0);
    }
}

#[tokio::test(start_paused = true)]
async fn expired_records_that_a_leader_lacks_are_set_aside_only_while_the_clock_is_unconfirmed() {
    let unconfirmed = ten_records().await;
    truncate(&unconfirmed, 4);
    assert_eq!(set_aside(&unconfirmed), [[4, 5, 6, 7, 8, 9]]);

    let confirmed = ten_records().await;
    confirmed.shared.clocks.confirm();
    truncate(&confirmed, 4);
    assert_eq!(set_aside(&confirmed), [[0; 0]; 0]);
}

#[tokio::test(start_paused = true)]
async fn truncated_records_may_be_the_last_copy_unless_they_were_on_their_way_at_a_hand_over() {
    // The number of records at a hand-over, where the log is truncated, and whether that concerns an operator.
    for (handed_over, offset, is_last_copy) in
        [(4, 2, false), (4, 1, true), (3, 2, true), (0, 2, true)]
    {
        let fixture = fixture(TopicConfig {
            retention_ms: -1,
            ..unsynced()
        });
        lead(&fixture.partition, &[1, 2], &[1, 2], 0);

        for count in 1..=4 {
            append(&fixture.partition, "a", RequiredAcks::Leader)
                .await
                .unwrap();

            if count == handed_over {
                fixture.partition.note_hand_over();
            }
        }

        fetched(&fixture.partition, 2, 2, None);

        let leader_epoch = LeaderEpoch(1);
        let followed = FollowedLeader {
            leader: BrokerId(2),
            leader_epoch,
            retains_deletes: true,
            was_in_sync: false,
        };

        fixture.partition.follow(followed);
        Follower::new(&fixture.partition, leader_epoch)
            .truncate(|| Offset(offset))
            .unwrap();

        let sizes = fixture.directory.set_aside_sizes();
        assert_eq!(
            sizes.last_copy_bytes() > 0,
            is_last_copy,
            "{handed_over} handed over, truncated to {offset}"
        );
        assert_eq!(
            sizes.disposable_bytes() > 0,
            !is_last_copy,
            "{handed_over} handed over, truncated to {offset}"
        );
    }
}

#[tokio::test(start_paused = true)]
async fn clean_shutdown_notes_uncommitted_records_only_if_they_are_recent() {
    for (age, is_noted) in [(Duration::ZERO, true), (Duration::from_hours(1), false)] {
        let fixture = fixture(unsynced());
        lead(&fixture.partition, &[1, 2], &[1, 2], 0);
        append(&fixture.partition, "a", RequiredAcks::Leader)
            .await
            .unwrap();

        advance(age).await;
        fixture.partition.close_log().unwrap();

        let folder = fixture.partition.reader().active_file();
        let note = folder.with_file_name("hand-over-checkpoint");
        assert_eq!(fixture.disk.facts(&note).unwrap().is_some(), is_noted);
    }
}

#[tokio::test(start_paused = true)]
async fn records_before_the_start_of_a_new_leader_may_be_the_last_copy_if_the_replica_was_in_sync()
{
    for was_in_sync in [true, false] {
        let Fixture {
            partition,
            directory,
            ..
        } = &ten_lasting_records().await;

        let leader_epoch = LeaderEpoch(1);
        partition.follow(FollowedLeader {
            leader: BrokerId(2),
            leader_epoch,
            retains_deletes: true,
            was_in_sync,
        });

        Follower::new(partition, leader_epoch)
            .restart(Offset(10))
            .unwrap();

        let sizes = directory.set_aside_sizes();
        assert_eq!(
            (sizes.last_copy_bytes() > 0, sizes.disposable_bytes() > 0),
            (was_in_sync, !was_in_sync)
        );
    }
}

async fn set_a_record_aside(partition: &Partition) {
    partition.set_config(Arc::new(TopicConfig {
        retention_ms: -1,
        ..unsynced()
    }));
    append(partition, "diverged", RequiredAcks::Leader)
        .await
        .unwrap();

    follow(partition, 1);
    Follower::new(partition, LeaderEpoch(1))
        .truncate(|| Offset(0))
        .unwrap();
}

#[tokio::test(start_paused = true)]
async fn truncated_records_go_with_their_topic_but_stray_folders_stay() {
    let rebuild = Rebuild {
        origin: Uuid::ZERO,
        offset: 1,
        leader_epoch: LeaderEpoch(9),
    };
    let rebuilt = Founding {
        id: Uuid([1; 16]),
        kind: FoundingKind::Rebuilt(rebuild),
    }
    .to_record();
    let recreated = [vec![remove(1)], topic("gone", 3, 1)].concat();

    // Whether the broker sees the change, the change, and the number of folders of the old topic that stay.
    let cases = [
        (true, vec![remove(1)], 0),
        (true, recreated.clone(), 0),
        (false, vec![remove(1)], 1),
        (false, recreated, 1),
        (false, vec![remove(1), rebuilt], 2),
    ];

    for (is_running, records, left) in cases {
        let (disk, environment) = new_world(&["/a"]);
        let mut metadata = Metadata::default();
        let created = metadata.change(&[topic("gone", 1, 1), topic("kept", 2, 1)].concat());
        let mut manager = start(&environment, &["/a"], &created.to).await;
        for partition in manager.partitions() {
            set_a_record_aside(&partition).await;
        }

        let delta = metadata.change(&records);

        if is_running {
            manager.apply(&delta, || {}).await;
        } else {
            manager.shutdown(1).await;
            drop(manager);
            manager = start(&environment, &["/a"], &delta.to).await;
        }

        // Past the first check of the retention.
        sleep(Duration::from_secs(60)).await;

        let is_stray_of =
            |name: &str, folder: &String| folder.starts_with(name) && folder.ends_with("-stray");
        let count = |name| {
            folders_in(&disk, "/a")
                .iter()
                .filter(|folder| is_stray_of(name, folder))
                .count()
        };

        assert_eq!(
            (count("gone"), count("kept")),
            (left, 1),
            "{records:?}, seen: {is_running}"
        );
        drop(manager);
    }
}
