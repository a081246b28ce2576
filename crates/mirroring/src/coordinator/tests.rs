//! The decisions of the coordinator. The simulated clusters of the crate `broker` test its activities.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use dohle_config::TopicConfig;
use dohle_metadata::features::{DOHLE_VERSION, MIRRORS_FROM};
use dohle_metadata::mirrors::MirrorTopic;
use dohle_metadata::{Image, Replay};
use dohle_model::{BrokerId, PartitionIndex, TopicId, Uuid};
use dohle_protocol::ErrorCode;
use dohle_protocol::messages::MetadataResponse;
use dohle_protocol::messages::metadata_response::{
    MetadataResponsePartition, MetadataResponseTopic,
};
use dohle_protocol::messages::sync_mirror_response::PartitionProgress;
use dohle_protocol::mirrors::{MirrorFailureCause, MirrorState};
use dohle_protocol::records::metadata::mirror_record::{FailureEntry, MirrorEntry, TopicEntry};
use dohle_protocol::records::metadata::{
    FeatureLevelRecord, MirrorRecord, PartitionRecord, TopicRecord,
};
use tokio::time::Instant;

use super::deletions::CopiedPartitions;
use super::ends::{End, SourceEnds, TopicEnds};
use super::groups::{SourceGroup, SourceGroups, SourceOffset};
use super::obstacles::Selection;
use super::progress::Progress;
use super::snapshot::Snapshot;
use super::{stops, watching};

const MIRROR: &str = "east";
const INPUT: TopicId = TopicId(Uuid([1; 16]));
const OUTPUT: TopicId = TopicId(Uuid([2; 16]));
const SOURCE_ID: TopicId = TopicId(Uuid([3; 16]));
const BASE_EPOCH: i32 = 100_000;

fn entry(id: TopicId, state: MirrorState) -> TopicEntry {
    let topic_id = id.0;
    let mirror_name = MIRROR.to_owned();
    let state = state.code();
    let source_topic_id = SOURCE_ID.0;

    TopicEntry {
        topic_id,
        mirror_name,
        state,
        source_topic_id,
        base_epoch: BASE_EPOCH,
        ..Default::default()
    }
}

/// A mirror with the topics "input" and "output", of one partition each, after a change.
fn image_after(change: MirrorRecord) -> Arc<Image> {
    let mut replay = Replay::new(Arc::default(), 0);
    replay
        .apply(
            &FeatureLevelRecord {
                name: DOHLE_VERSION.to_owned(),
                feature_level: MIRRORS_FROM,
            }
            .into(),
        )
        .unwrap();

    for (name, TopicId(topic_id)) in [("input", INPUT), ("output", OUTPUT)] {
        replay
            .apply(
                &TopicRecord {
                    name: name.to_owned(),
                    topic_id,
                }
                .into(),
            )
            .unwrap();

        let replicas = vec![1];
        let isr = vec![1];
        let directories = vec![Uuid::ONE];
        let partition = PartitionRecord {
            partition_id: 0,
            topic_id,
            replicas,
            isr,
            directories,
            leader: 1,
            leader_epoch: BASE_EPOCH,
            ..Default::default()
        };

        replay.apply(&partition.into()).unwrap();
    }

    let mirrors = vec![MirrorEntry {
        name: MIRROR.to_owned(),
        state: MirrorState::Mirroring.code(),
        ..Default::default()
    }];

    let topics = [INPUT, OUTPUT]
        .map(|id| entry(id, MirrorState::Mirroring))
        .to_vec();
    replay
        .apply(
            &MirrorRecord {
                mirrors,
                topics,
                ..Default::default()
            }
            .into(),
        )
        .unwrap();

    replay.apply(&change.into()).unwrap();
    replay.finish().to
}

fn image() -> Arc<Image> {
    image_after(MirrorRecord::default())
}

/// A negative offset stands for an unknown end.
fn topic_ends(offsets: &[i64]) -> TopicEnds {
    let end = |&offset| {
        if offset < 0 {
            Err(super::ends::UnknownEnd::Leaderless)
        } else {
            Ok(End {
                offset,
                leader_epoch: 4,
                read_at: Instant::now(),
            })
        }
    };

    TopicEnds {
        source_id: SOURCE_ID,
        ends: offsets.iter().map(end).collect(),
    }
}

/// "input" ends at 10.
fn ends(output: &[i64]) -> SourceEnds {
    let topics = [
        ("input".into(), topic_ends(&[10])),
        ("output".into(), topic_ends(output)),
    ]
    .into();

    SourceEnds {
        topics,
        ..SourceEnds::new(image(), 0)
    }
}

/// The empty group "app" has this offset in "input".
fn groups(offset: i64) -> SourceGroups {
    let offset = SourceOffset {
        partition: 0,
        offset,
        leader_epoch: 3,
        metadata: "note".to_owned(),
        is_drained: false,
    };

    let group = SourceGroup {
        is_empty: Some(true),
        offsets: [("input".into(), vec![offset])].into(),
        ..Default::default()
    };

    SourceGroups {
        started_at: Instant::now(),
        groups: [("app".to_owned(), group)].into(),
        gaps: Vec::new(),
    }
}

/// An hour later, both partitions are at 10 and have just been confirmed, except for a change of "output".
fn progress(change: impl FnOnce(&mut PartitionProgress)) -> Progress {
    let asked_at = Instant::now() + Duration::from_secs(3600);
    let mut progress = Progress {
        image: image(),
        asked_at,
        partitions: BTreeMap::new(),
        silent: Vec::new(),
    };

    let [input, mut output] = [INPUT, OUTPUT].map(|TopicId(topic_id)| PartitionProgress {
        topic_id,
        leader_epoch: BASE_EPOCH,
        mirrored_end: 10,
        stable_end: 10,
        confirmed_age_ms: 0,
        is_reset_committed: true,
        ..Default::default()
    });

    change(&mut output);
    progress.add(input);
    progress.add(output);
    progress
}

type Change = fn(&mut PartitionProgress);

/// What holds up both offsets and a cut-over.
const SHORTFALLS: [(Change, &str); 5] = [
    (
        |it| it.mirrored_end = 9,
        "is at offset 9, while the source is at 10",
    ),
    (
        |it| it.stable_end = 8,
        "has an open transaction from offset 8 on",
    ),
    (
        |it| it.confirmed_age_ms = 7_200_000,
        "has not been compared with the source again yet",
    ),
    (
        |it| it.confirmed_age_ms = -1,
        "has not been compared with the source again yet",
    ),
    (|it| it.leader_epoch -= 1, "has no leader here that answers"),
];

/// The output is paused, failed, and deleted at the source.
fn without_output() -> [(Progress, &'static str); 3] {
    let cause = MirrorFailureCause::Diverged.code();
    let failures = vec![FailureEntry {
        topic_id: OUTPUT.0,
        cause,
        ..Default::default()
    }];

    let after = |change| Progress {
        image: image_after(change),
        ..progress(|_| {})
    };

    [
        (
            after(MirrorRecord {
                topics: vec![entry(OUTPUT, MirrorState::Paused)],
                ..Default::default()
            }),
            "is paused",
        ),
        (
            after(MirrorRecord {
                failures,
                ..Default::default()
            }),
            "has failed",
        ),
        (
            progress(|it| it.is_topic_deleted = true),
            "no longer exists",
        ),
    ]
}

fn whole_mirror() -> Selection<'static> {
    Selection {
        mirror: MIRROR,
        is_whole_mirror: true,
        topics: [("input".into(), INPUT), ("output".into(), OUTPUT)].into(),
    }
}

#[track_caller]
fn assert_one(obstacles: &[String], part: &str) {
    assert!(
        matches!(obstacles, [only] if only.contains(part)),
        "{obstacles:?}"
    );
}

#[test]
fn offsets_of_the_input_wait_for_the_output() {
    let snapshot = Snapshot {
        follows_copies: false,
        groups: groups(7),
        ends: ends(&[10]),
    };

    for (change, cause) in SHORTFALLS {
        let finding = snapshot.decide(MIRROR, &progress(change)).unwrap_err();
        assert_eq!(
            finding.message,
            format!("The offsets wait for output-0, which {cause}.")
        );
        assert_eq!(finding.topic.as_deref(), Some("output"));
    }
}

#[test]
fn offsets_keep_their_details_and_stay_within_the_records() {
    for (committed, expected) in [(7, 7), (99, 10)] {
        let copy = Snapshot {
            follows_copies: false,
            groups: groups(committed),
            ends: ends(&[10]),
        }
        .decide(MIRROR, &progress(|_| {}))
        .unwrap();

        let it = &copy.groups[0].offsets[0];
        assert_eq!(
            (it.topic_id, it.offset, it.leader_epoch, &*it.metadata),
            (INPUT.0, expected, 3, "note")
        );
    }
}

#[test]
fn offsets_wait_for_new_partitions_and_for_new_topics_while_these_exist() {
    let waits_for = |snapshot: &Snapshot| {
        snapshot
            .decide(MIRROR, &progress(|_| {}))
            .err()
            .and_then(|it| it.topic)
    };

    assert_eq!(
        waits_for(&Snapshot {
            follows_copies: false,
            groups: groups(7),
            ends: ends(&[10, 1])
        })
        .as_deref(),
        Some("output")
    );

    let mut snapshot = Snapshot {
        follows_copies: false,
        groups: groups(7),
        ends: ends(&[10]),
    };
    snapshot.ends.topics.insert("new".into(), topic_ends(&[1]));
    assert_eq!(waits_for(&snapshot).as_deref(), Some("new"));
    assert!(snapshot.refresh(&ends(&[10])));
    assert_eq!(waits_for(&snapshot), None);
}

#[test]
fn partitions_that_cannot_advance_are_left_out_and_reported() {
    let snapshot = Snapshot {
        follows_copies: false,
        groups: groups(7),
        ends: ends(&[50]),
    };

    for (progress, cause) in without_output() {
        let copy = snapshot.decide(MIRROR, &progress).unwrap();
        assert!(copy.left_out[0].message.contains(cause), "{copy:?}");
        assert_eq!((copy.groups.len(), copy.whole_topics), (1, [INPUT].into()));
    }
}

#[test]
fn a_snapshot_keeps_its_first_known_ends_unless_the_source_truncates() {
    let mut snapshot = Snapshot {
        follows_copies: false,
        groups: groups(7),
        ends: ends(&[-1]),
    };
    assert!(snapshot.decide(MIRROR, &progress(|_| {})).is_err());

    for later in [10, 500, -1] {
        assert!(snapshot.refresh(&ends(&[later])));
        assert!(snapshot.decide(MIRROR, &progress(|_| {})).is_ok());
    }

    assert!(!snapshot.refresh(&ends(&[9])));
}

#[test]
fn ends_are_read_for_matching_topics_but_not_for_namesakes() {
    let topic = |(name, TopicId(topic_id), count): (&str, TopicId, i32)| {
        let partitions = (0..count).map(|partition_index| MetadataResponsePartition {
            partition_index,
            ..Default::default()
        });

        MetadataResponseTopic {
            name: Some(name.to_owned()),
            topic_id,
            partitions: partitions.collect(),
            ..Default::default()
        }
    };

    let topics = [
        ("input", SOURCE_ID, 2),
        ("output", INPUT, 3),
        ("new", SOURCE_ID, 1),
        ("other", SOURCE_ID, 1),
    ];

    let metadata = MetadataResponse {
        topics: topics.map(topic).to_vec(),
        ..Default::default()
    };
    let mut ends = SourceEnds::new(image(), 0);
    let leaders = ends.list(MIRROR, metadata.clone(), |name| name == "new");
    assert_eq!(
        Vec::from_iter(leaders[&BrokerId(0)].keys().map(|name| name.as_str())),
        ["input", "new"]
    );
    assert_eq!(
        ends.incomplete_topics(),
        [(&"input".into(), 2), (&"new".into(), 1)].into()
    );

    let mirrors = vec![MirrorEntry {
        name: MIRROR.to_owned(),
        state: MirrorState::Stopped.code(),
        ..Default::default()
    }];
    let mut stopped = SourceEnds::new(
        image_after(MirrorRecord {
            mirrors,
            ..Default::default()
        }),
        0,
    );

    stopped.list(MIRROR, metadata, |name| name == "new");
    assert_eq!(
        (ends.late_topics, stopped.late_topics),
        (vec![], vec!["new".into()])
    );
}

#[test]
fn a_cut_over_needs_equal_and_stable_ends() {
    let obstacles = |ends: SourceEnds, progress: Progress| {
        whole_mirror().obstacles_in_records(&ends, &progress)
    };
    assert!(obstacles(ends(&[10]), progress(|_| {})).is_empty());

    for (progress, cause) in SHORTFALLS
        .map(|(change, cause)| (progress(change), cause))
        .into_iter()
        .chain(without_output())
    {
        assert_one(&obstacles(ends(&[10]), progress), cause);
    }

    assert_one(
        &obstacles(ends(&[9]), progress(|_| {})),
        "while the source is at 9",
    );
    assert_one(
        &obstacles(ends(&[10]), progress(|it| it.is_damaged = true)),
        "has damaged records here",
    );
    assert_one(
        &obstacles(ends(&[10, 0]), progress(|_| {})),
        "output-1 has not been created",
    );

    let mut with_new = ends(&[10]);
    with_new.topics.insert("new".into(), topic_ends(&[0]));

    let some_topics = Selection {
        is_whole_mirror: false,
        ..whole_mirror()
    };
    assert!(
        some_topics
            .obstacles_in_records(&with_new, &progress(|_| {}))
            .is_empty()
    );
    assert_one(&obstacles(with_new, progress(|_| {})), "The topic new");
}

#[test]
fn a_cut_over_needs_the_groups_of_its_topics_at_rest() {
    let obstacles = |selection: &Selection<'_>, change: fn(&mut SourceGroup)| {
        let mut read = groups(7);
        read.groups.values_mut().for_each(change);
        selection.obstacles_in_groups(&read)
    };

    let whole = whole_mirror();
    let output = Selection {
        topics: [("output".into(), OUTPUT)].into(),
        ..whole_mirror()
    };
    assert!(
        obstacles(&whole, |_| {}).is_empty()
            && obstacles(&output, |it| it.is_empty = Some(false)).is_empty()
    );
    assert_one(
        &obstacles(&whole, |it| it.is_empty = Some(false)),
        "app still has members",
    );
    assert_one(
        &obstacles(&whole, |it| it.is_empty = None),
        "may still have members",
    );
    assert_one(
        &obstacles(&output, |it| it.pending_topics.push("output".into())),
        "open transaction",
    );
    assert_one(
        &obstacles(&output, |it| {
            it.problem = Some(crate::SourceError::Refused(16))
        }),
        "cannot be read",
    );
    assert_one(
        &whole.moved_offsets(&groups(7), &groups(8)),
        "app still commits",
    );
    assert!(output.moved_offsets(&groups(7), &groups(8)).is_empty());
}

#[test]
fn a_cut_over_needs_a_quiet_source() {
    let moved = |later: SourceEnds| whole_mirror().moved_ends(&ends(&[10]), &later);
    assert!(moved(ends(&[10])).is_empty());
    assert_one(&moved(ends(&[11])), "output still receives records");

    let mut elected = ends(&[10]);
    elected.topics.get_mut("output").unwrap().ends[0]
        .as_mut()
        .unwrap()
        .leader_epoch += 1;

    for later in [ends(&[-1]), ends(&[9]), ends(&[10, 0]), elected] {
        assert_one(&moved(later), "have just changed");
    }
}

#[test]
fn a_topic_stops_once_its_resets_are_committed_and_all_brokers_know() {
    let decide = |progress: &Progress| {
        let (stopped, findings) = stops::decide(progress, &[INPUT, OUTPUT]);
        (
            Vec::from_iter(
                stopped
                    .iter()
                    .map(|it| (TopicId(it.topic_id), it.mirrored_end_sum)),
            ),
            findings.len(),
        )
    };

    assert_eq!(
        decide(&progress(|it| it.mirrored_end = 4)),
        (vec![(INPUT, 10), (OUTPUT, 4)], 0)
    );

    let mut waiting = progress(|it| it.is_reset_committed = false);
    assert_eq!(decide(&waiting), (vec![(INPUT, 10)], 1));

    waiting.partitions.remove(&(OUTPUT, PartitionIndex(0)));
    assert_eq!(decide(&waiting), (vec![(INPUT, 10)], 1));

    waiting.silent.push((
        BrokerId(2),
        crate::DestinationError::Unconfirmed("timed out".to_owned()),
    ));
    assert_eq!(decide(&waiting), (vec![], 2));
}

#[test]
fn only_compacted_topics_are_noted_again() {
    let is_due = |has_caught_up, compact, delete_retention_ms, now_ms| {
        let topic = MirrorTopic {
            has_caught_up,
            ..image().mirrors().topic(INPUT).unwrap().clone()
        };
        let mut config = TopicConfig {
            delete_retention_ms,
            ..Default::default()
        };
        config.cleanup_policy.compact = compact;

        watching::is_note_due(&topic, &config, now_ms)
    };

    assert!(is_due(false, false, 400_000, 0) && !is_due(true, false, 400_000, i64::MAX));
    assert!(is_due(true, true, 400_000, 100_000) && !is_due(true, true, 400_000, 99_999));
    assert!(is_due(true, true, 0, 60_000) && !is_due(true, true, 0, 59_999));
}

#[test]
fn records_after_a_stop_are_counted_unless_the_source_has_another_history() {
    let topic = MirrorTopic {
        mirrored_end_sum: 10,
        ..image().mirrors().topic(INPUT).unwrap().clone()
    };
    let count = |ends: TopicEnds| watching::uncopied_records(&topic, &ends, Some(1));
    assert_eq!(
        [[10, 3], [8, 0], [20, -1]].map(|it| count(topic_ends(&it))),
        [Some(3), Some(0), Some(1)]
    );
    assert_eq!(
        count(TopicEnds {
            source_id: OUTPUT,
            ..topic_ends(&[20])
        }),
        None
    );

    let mut reversed = topic_ends(&[20]);
    reversed.ends[0].as_mut().unwrap().leader_epoch = 2 * BASE_EPOCH;
    assert_eq!(count(reversed), None);
}

#[test]
fn a_deletion_is_repeated_until_it_succeeds_unless_the_group_has_moved_here() {
    let mut copied = CopiedPartitions::default();
    let mut round = |has_group: bool, has_topic: bool, refusal: Option<ErrorCode>| {
        let mut snapshot = Snapshot {
            follows_copies: true,
            groups: groups(7),
            ends: ends(&[10]),
        };
        snapshot.groups.groups.retain(|_, _| has_group);

        let mut progress = progress(|_| {});
        progress
            .partitions
            .values_mut()
            .for_each(|it| it.is_topic_deleted = !has_topic);

        let mut copy = snapshot.decide(MIRROR, &progress).unwrap();
        let deleted = copied.add_deletions(&mut copy);
        copied.settle(
            &deleted,
            &refusal
                .map(|code| ("app".to_owned(), code))
                .into_iter()
                .collect(),
        );

        copy.groups.last().map(|group| group.offsets[0].offset)
    };

    assert_eq!(
        [
            round(true, true, None),
            round(true, true, None),
            round(false, false, None)
        ],
        [Some(7), Some(7), None]
    );
    assert_eq!(
        round(false, true, Some(ErrorCode::NotCoordinator)),
        Some(-1)
    );
    assert_eq!(
        [round(false, true, None), round(false, true, None)],
        [Some(-1), None]
    );
    assert_eq!(
        [
            round(true, true, Some(ErrorCode::NonEmptyGroup)),
            round(false, true, None)
        ],
        [Some(7), None]
    );
}
