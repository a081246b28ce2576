//! The gate refuses what a reason does not permit, and a violation costs only its partition's service.

use std::collections::BTreeMap;
use std::ops::Range;
use std::path::Path;
use std::sync::Arc;

use bytes::Bytes;
use dohle_config::TopicConfig;
use dohle_log::LogState;
use dohle_model::{LeaderEpoch, Offset};
use dohle_protocol::compression::Compression;
use dohle_protocol::messages::fetch_response::PartitionData;
use dohle_protocol::record_batch::BatchBuilder;
use dohle_protocol::transactions::TransactionCheck;
use dohle_protocol::validation::ValidatedBatch;
use dohle_seams::{Disk, OffloadExt};

use super::fetching::{LEADER, config, fetchers, next, response};
use super::leadership::{copied, follow};
use super::manager::{Metadata, folders_in, new_world, remove, start, topic};
use super::{Fixture, append, end, fetched, fixture, lead, unsynced};
use crate::partition::Partition;
use crate::partition::following::{FetchedRecords, FollowedLeader, Follower, LeaderBounds};
use crate::partition::leading::append_completion::AppendCompletion;
use crate::partition::leading::append_queue::RequiredAcks;
use crate::partition::locked_log::LockedLog;
use crate::partition::removal::{Removal, RemovalError};

/// A leader with ten records in four segments, of which six are committed.
async fn leader() -> Fixture {
    let fixture = fixture(TopicConfig {
        segment_bytes: 250,
        retention_ms: -1,
        ..unsynced()
    });
    lead(&fixture.partition, &[1, 2], &[1, 2], 1);

    for number in 0..10 {
        append(
            &fixture.partition,
            &format!("record-{number}"),
            RequiredAcks::Leader,
        )
        .await
        .unwrap();
    }

    fetched(&fixture.partition, 2, 6, None);
    assert_eq!(fixture.partition.high_watermark(), Offset(6));

    fixture
}

async fn follower() -> Fixture {
    let fixture = leader().await;
    follow(&fixture.partition, 2);
    fixture
}

fn segments(Fixture { disk, .. }: &Fixture) -> BTreeMap<String, Vec<u8>> {
    let folder = Path::new("/data/orders-0");
    let names = disk
        .list(folder)
        .unwrap()
        .into_iter()
        .map(|entry| entry.name)
        .filter(|name| name.ends_with(".log"));

    names
        .map(|name| (name.clone(), disk.read_to_end(&folder.join(name)).unwrap()))
        .collect()
}

fn state(log_start_offset: i64, offset: i64) -> LogState {
    LogState {
        log_start_offset: Offset(log_start_offset),
        offset: Offset(offset),
        epochs: vec![(LeaderEpoch(1), Offset(0))],
        producer_snapshot: Bytes::new(),
    }
}

#[tokio::test(start_paused = true)]
async fn forbidden_removal_fails_only_its_partition_and_keeps_the_files() {
    let disordered = state(30, 20);
    let cases = [
        (leader().await, Removal::DeleteRecords { start: Offset(7) }),
        (
            leader().await,
            Removal::RemoteRetention { start: Offset(7) },
        ),
        (follower().await, Removal::Divergence { end: Offset(-1) }),
        (follower().await, Removal::BehindLeader { start: Offset(9) }),
        (
            follower().await,
            Removal::BehindBucket { state: &disordered },
        ),
    ];

    for (fixture, removal) in cases {
        let partition = &fixture.partition;
        let reason = removal.reason();
        let before = (segments(&fixture), offsets(partition));
        let result = LockedLog::for_test(partition).remove(removal);
        assert!(
            matches!(result, Err(RemovalError::Forbidden(_))),
            "{reason}: {result:?}"
        );
        assert!(
            partition.is_closed() && fixture.directory.failure().is_none(),
            "{reason}"
        );

        partition.apply_retention();
        assert_eq!((segments(&fixture), offsets(partition)), before, "{reason}");
    }
}

#[tokio::test(start_paused = true)]
async fn removal_for_another_role_or_other_settings_does_nothing() {
    let cases = [
        (leader().await, Removal::Divergence { end: Offset(0) }),
        (leader().await, Removal::LeaderStart { start: Offset(3) }),
        (leader().await, Removal::BehindSource { start: Offset(20) }),
        (leader().await, Removal::MirrorRestart { start: Offset(0) }),
        (leader().await, Removal::Upload { end: Offset(6) }),
        (leader().await, Removal::RemoteStorageDisabled),
        (
            follower().await,
            Removal::DeleteRecords { start: Offset(3) },
        ),
        (follower().await, Removal::SourceStart { start: Offset(3) }),
    ];

    for (fixture, removal) in cases {
        let partition = &fixture.partition;
        let reason = removal.reason();
        let before = (segments(&fixture), offsets(partition));
        let result = LockedLog::for_test(partition).remove(removal);
        assert!(
            matches!(result, Err(RemovalError::Outdated)) && !partition.is_closed(),
            "{reason}: {result:?}"
        );
        assert_eq!((segments(&fixture), offsets(partition)), before, "{reason}");
    }
}

#[tokio::test(start_paused = true)]
async fn high_watermark_stays_within_the_log_after_each_removal() {
    let remote = state(0, 20);
    let cases = [
        (Removal::Divergence { end: Offset(4) }, 4),
        (Removal::Divergence { end: Offset(8) }, 6),
        (Removal::LeaderStart { start: Offset(8) }, 8),
        (Removal::NewLeaderStart { start: Offset(7) }, 7),
        (Removal::BehindLeader { start: Offset(15) }, 15),
        (Removal::BehindBucket { state: &remote }, 20),
    ];

    for (removal, expected) in cases {
        let fixture = follower().await;
        let reason = removal.reason();
        fixture.directory.take_high_watermarks_moved();
        LockedLog::for_test(&fixture.partition)
            .remove(removal)
            .unwrap();
        assert_eq!(
            fixture.partition.high_watermark(),
            Offset(expected),
            "{reason}"
        );
        assert_eq!(
            fixture.directory.take_high_watermarks_moved(),
            expected != 6,
            "{reason}"
        );
        assert!(!fixture.partition.is_closed(), "{reason}");
    }
}

/// Otherwise it would join the ISR at once, without any of the leader's records.
#[tokio::test(start_paused = true)]
async fn follower_that_begins_after_the_end_of_its_leader_copies_everything() {
    let fixture = follower().await;
    Follower::new(&fixture.partition, LeaderEpoch(2))
        .restart(Offset(1000))
        .unwrap();

    Follower::new(&fixture.partition, LeaderEpoch(2))
        .truncate(|| Offset(30))
        .unwrap();
    assert_eq!(end(&fixture.partition), Offset(0));
}

fn offsets(partition: &Partition) -> [Offset; 4] {
    let reader = partition.reader();
    [
        reader.log_start_offset(),
        reader.local_log_start_offset(),
        partition.high_watermark(),
        reader.log_end_offset(),
    ]
}

fn no_records(offset: i64, leaders: Range<i64>) -> FetchedRecords {
    FetchedRecords {
        offset: Offset(offset),
        sent_at: tokio::time::Instant::now(),
        records: Bytes::new(),
        bounds: LeaderBounds {
            log_start_offset: Offset(leaders.start),
            high_watermark: Offset(leaders.end),
        },
    }
}

/// After an unclean election, the leader may have new records below the start of this log.
#[tokio::test(start_paused = true)]
async fn empty_follower_that_was_away_copies_what_its_leader_has_before_it() {
    for (was_in_sync, leader_start, fetch_offset) in
        [(false, 10, 10), (false, 50, 50), (true, 10, 50)]
    {
        let Fixture { partition, .. } = &follower().await;
        Follower::new(partition, LeaderEpoch(2))
            .restart(Offset(50))
            .unwrap();

        let leader_epoch = LeaderEpoch(3);
        partition.follow(FollowedLeader {
            leader: LEADER,
            leader_epoch,
            retains_deletes: true,
            was_in_sync,
        });

        Follower::new(partition, LeaderEpoch(3))
            .append_or_adopt_start(&no_records(50, leader_start..75))
            .unwrap();
        assert_eq!(
            partition.follower_position().unwrap().offset,
            Offset(fetch_offset)
        );
    }
}

#[tokio::test(start_paused = true)]
async fn follower_adopts_no_start_beyond_its_end() {
    let Fixture { partition, .. } = &follower().await;
    Follower::new(partition, LeaderEpoch(2))
        .append(&no_records(10, 0..10))
        .unwrap();
    Follower::new(partition, LeaderEpoch(2))
        .append(&no_records(10, 1000..1000))
        .unwrap();
    assert_eq!(partition.reader().log_start_offset(), Offset(0));
}

#[tokio::test(start_paused = true)]
async fn records_beyond_those_in_the_bucket_are_set_aside() {
    for (offset, is_set_aside) in [(10, false), (6, true)] {
        let fixture = follower().await;
        Follower::new(&fixture.partition, LeaderEpoch(2))
            .continue_after(&state(0, offset))
            .unwrap();

        assert_eq!(
            (
                end(&fixture.partition),
                fixture.directory.set_aside_bytes() > 0
            ),
            (Offset(offset), is_set_aside)
        );
    }
}

#[tokio::test(start_paused = true)]
async fn change_that_disorders_the_offsets_fails_its_partition_when_the_log_is_unlocked() {
    let fixture = leader().await;
    LockedLog::for_test(&fixture.partition)
        .truncate_to(Offset(3))
        .unwrap();

    let error = fixture
        .partition
        .check_leadership(None)
        .unwrap_err()
        .to_string();
    assert!(error.contains("high watermark 6, log end 3"), "{error}");
    assert_eq!(fixture.directory.failure(), None);
}

#[tokio::test(start_paused = true)]
async fn follower_removes_nothing_for_offsets_that_no_leader_can_have() {
    let changes: [fn(&mut PartitionData); 2] = [
        |answer| (answer.log_start_offset, answer.high_watermark) = (3, 1),
        |answer| {
            (
                answer.diverging_epoch.epoch,
                answer.diverging_epoch.end_offset,
            ) = (1, -1)
        },
    ];

    for change in changes {
        let fixture = fixture(config());
        let partition = &fixture.partition;
        let (fetchers, mut requests) = fetchers(&fixture);
        follow(partition, 1);
        fetchers.assign(partition, Some(LEADER));

        for offset in 0..3 {
            next(&mut requests)
                .await
                .1
                .send(response(partition, Some(copied(offset, 1, "a"))))
                .unwrap();
        }

        let mut wrong = response(partition, None);
        change(&mut wrong.responses[0].partitions[0]);
        next(&mut requests).await.1.send(wrong).unwrap();

        let (request, _) = next(&mut requests).await;
        let asked = &request.topics[0].partitions[0];
        assert_eq!((asked.log_start_offset, asked.fetch_offset), (0, 3));
    }
}

/// On a disk that ignores case, one name can lead to the folder of another topic.
#[tokio::test(start_paused = true)]
async fn deleted_topic_does_not_take_the_folder_of_another_one() {
    let (disk, environment) = new_world(&["/a"]);
    let mut metadata = Metadata::default();
    let manager = start(&environment, &["/a"], &metadata.0).await;
    manager
        .apply(
            &metadata.change(&[topic("gone", 1, 1), topic("kept", 2, 1)].concat()),
            || (),
        )
        .await;

    let signature = disk
        .read_to_end(Path::new("/a/kept-0/partition.metadata"))
        .unwrap();
    disk.replace_file(Path::new("/a/gone-0/partition.metadata"), &signature)
        .unwrap();
    manager.apply(&metadata.change(&[remove(1)]), || ()).await;
    assert_eq!(folders_in(&disk, "/a"), ["gone-0", "kept-0"]);
    assert_eq!(manager.directories()[0].failure(), None);
}

#[tokio::test(start_paused = true)]
async fn follower_deletes_the_segments_before_the_start_of_its_leader_at_once() {
    const NEVER_MS: i64 = i64::MAX;

    // The limit of the age, the leader's start, and the first segment that stays.
    for (retention_ms, start, first) in [
        (NEVER_MS, 2, 0),
        (NEVER_MS, 7, 6),
        (NEVER_MS, 10, 9),
        (1, 10, 10),
        (1, 4, 3),
    ] {
        let fixture = follower().await;
        let partition = &fixture.partition;
        partition.set_config(Arc::new(TopicConfig {
            retention_ms,
            ..TopicConfig::clone(&partition.config())
        }));
        Follower::new(partition, LeaderEpoch(2))
            .append(&no_records(10, 0..10))
            .unwrap();

        Follower::new(partition, LeaderEpoch(2))
            .append(&no_records(10, start..10))
            .unwrap();
        fixture.directory.pools().upkeep.run(|| ()).await;

        assert_eq!(
            partition.reader().first_base_offset(),
            Offset(first),
            "{retention_ms} ms, from {start} on"
        );
        assert_eq!(fixture.directory.set_aside_bytes(), 0);
    }
}

/// Otherwise, each DeleteRecords would cost the follower a new segment.
#[tokio::test(start_paused = true)]
async fn follower_keeps_an_active_segment_with_new_records_under_a_short_retention() {
    let fixture = fixture(TopicConfig {
        retention_ms: 60_000,
        ..unsynced()
    });
    let partition = &fixture.partition;
    lead(partition, &[1, 2], &[1, 2], 1);

    let mut builder = BatchBuilder::new(Compression::None);
    builder.record(fixture.environment.clock.now_ms(), None, None, &[]);
    let batch = ValidatedBatch::own(builder.build(), TransactionCheck::Nothing).unwrap();
    let completion = AppendCompletion::new(1);
    partition.enqueue_append(batch, RequiredAcks::Leader, &completion, 0, None);
    partition.drain_appends();

    follow(partition, 2);
    for start in [0, 1] {
        Follower::new(partition, LeaderEpoch(2))
            .append(&no_records(1, start..1))
            .unwrap();
    }
    fixture.directory.pools().upkeep.run(|| ()).await;

    assert_eq!(partition.reader().log_start_offset(), Offset(1));
    assert_eq!(partition.reader().first_base_offset(), Offset(0));
}

/// If it began again at the leader's start, it would be in the ISR without the committed records.
#[tokio::test(start_paused = true)]
async fn in_sync_replica_whose_whole_log_has_expired_keeps_its_end_after_a_hand_over() {
    let Fixture { partition, .. } = &fixture(unsynced());
    append(partition, "expired", RequiredAcks::Leader)
        .await
        .unwrap();
    lead(partition, &[1], &[1], 1);
    partition.apply_retention();
    assert_eq!(partition.reader().log_start_offset(), Offset(1));

    let leader_epoch = LeaderEpoch(2);
    partition.follow(FollowedLeader {
        leader: LEADER,
        leader_epoch,
        retains_deletes: true,
        was_in_sync: true,
    });

    Follower::new(partition, leader_epoch)
        .truncate_to_leader((LeaderEpoch(0), Offset(1)), Offset(0))
        .unwrap();

    let position = partition.follower_position().unwrap();
    assert_eq!(position.offset, Offset(1));
    assert_eq!(
        position.last_fetched_epoch, None,
        "the leader would name the same divergence again"
    );
}
