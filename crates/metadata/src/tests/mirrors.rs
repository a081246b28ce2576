//! The replay of `MirrorRecord`, and the keys of copies.

use std::sync::Arc;

use dohle_model::{LeaderEpoch, Offset, PartitionIndex, TopicId, Uuid};
use dohle_protocol::mirrors::{MirrorState, Truncation};
use dohle_protocol::records::metadata::mirror_record::{
    ConfigEntry, CopyEntry, FailureEntry, MirrorEntry, ReadOnlyEntry, TopicEntry, TruncationEntry,
};
use dohle_protocol::records::metadata::{
    FeatureLevelRecord, MetadataRecord, MirrorRecord, PartitionRecord, RemoveTopicRecord,
    TopicRecord,
};

use crate::features::DOHLE_VERSION;
use crate::mirrors::{Mirrors, truncation_record};
use crate::{Delta, Image, MirrorCopy, Replay, ReplayError};

const ID: TopicId = TopicId(Uuid([7; 16]));

/// Has a topic whose second partition lacks a leader.
fn cluster(feature_level: i16) -> Arc<Image> {
    let partition = |partition_id, leader| {
        PartitionRecord {
            partition_id,
            topic_id: ID.0,
            replicas: vec![1],
            leader,
            ..Default::default()
        }
        .into()
    };

    let level = FeatureLevelRecord {
        name: DOHLE_VERSION.to_owned(),
        feature_level,
    };
    let topic = TopicRecord {
        name: "orders".to_owned(),
        topic_id: ID.0,
    };

    Arc::new(
        Image::from_records(
            0,
            &[
                level.into(),
                topic.into(),
                partition(0, 1),
                partition(1, -1),
            ],
        )
        .unwrap(),
    )
}

/// Also checks that a snapshot has the result.
fn apply(image: &Arc<Image>, record: impl Into<MetadataRecord>) -> Result<Delta, ReplayError> {
    let mut replay = Replay::new(Arc::clone(image), 0);
    replay.apply(&record.into())?;
    assert_eq!(
        &Image::from_records(0, &replay.image().to_records()).unwrap(),
        replay.image()
    );

    Ok(replay.finish())
}

fn topic_in(state: MirrorState) -> MirrorRecord {
    let mirror_name = "m".to_owned();
    let state = state.code();
    let topic = TopicEntry {
        topic_id: ID.0,
        mirror_name,
        state,
        base_epoch: 100,
        caught_up_partitions: vec![0],
        ..Default::default()
    };

    MirrorRecord {
        topics: vec![topic],
        raised_epochs: vec![ID.0],
        ..Default::default()
    }
}

fn everything() -> MirrorRecord {
    let configs = vec![ConfigEntry {
        name: "a".to_owned(),
        value: "b".to_owned(),
    }];

    MirrorRecord {
        mirrors: vec![MirrorEntry {
            name: "m".to_owned(),
            state: 1,
            source_cluster_id: "s".to_owned(),
            configs,
            unchecked_topics: Some("t".to_owned()),
        }],
        failures: vec![FailureEntry {
            topic_id: ID.0,
            cause: 1,
            recovery_offset: 5,
            ..Default::default()
        }],
        truncations: vec![TruncationEntry {
            topic_id: ID.0,
            partition_index: 0,
            end_offset: 5,
            at_ms: 0,
            leader_epoch: 3,
        }],
        copies: vec![CopyEntry {
            mirror_name: "m".to_owned(),
            key: "k".to_owned(),
            is_removed: false,
        }],
        read_only_topics: vec![ReadOnlyEntry {
            topic_id: ID.0,
            is_read_only: true,
        }],
        ..topic_in(MirrorState::Mirroring)
    }
}

#[test]
fn stop_begins_an_epoch_and_ends_the_failures() {
    let epochs = |image: &Image| {
        image
            .partitions()
            .map(|(.., it)| it.leader_epoch.0)
            .collect::<Vec<_>>()
    };

    let image = apply(&cluster(2), everything()).unwrap().to;
    assert_eq!(epochs(&image), [100, 100]);
    assert!(image.mirrors().failure(ID, PartitionIndex(0)).is_some());

    let stop = apply(&image, topic_in(MirrorState::Stopping)).unwrap();
    assert_eq!(epochs(&stop.to), [101, 100]);
    assert_eq!(stop.to.mirrors().last_failures(ID).count(), 0);
    assert!(
        stop.touched.mirrors()
            && stop.touched.topics.contains(&ID)
            && stop.touched.topic_configs.len() == 1
    );
}

#[test]
fn entries_of_a_topic_outlast_its_mirror_but_not_the_topic() {
    let mirrors = vec![MirrorEntry {
        name: "m".to_owned(),
        ..Default::default()
    }];
    let image = apply(&cluster(2), everything()).unwrap().to;
    let image = apply(
        &image,
        MirrorRecord {
            mirrors,
            ..Default::default()
        },
    )
    .unwrap()
    .to;

    assert_eq!(image.mirrors().topic(ID).unwrap().mirror_name, "");

    let removal = apply(&image, RemoveTopicRecord { topic_id: ID.0 }).unwrap();
    assert!(removal.touched.mirrors());
    assert_eq!(*removal.to.mirrors(), Mirrors::default());
}

#[test]
fn no_truncation_is_forgotten_however_many_follow() {
    let mut image = apply(&cluster(2), everything()).unwrap().to;
    let key = (ID, PartitionIndex(0));
    let ends = (10..30).chain([25]);
    for truncation in ends.zip(1..).map(|(end, at_ms)| Truncation {
        end: Offset(end),
        at_ms,
        leader_epoch: LeaderEpoch(1),
    }) {
        let delta = apply(&image, truncation_record(ID, key.1, truncation)).unwrap();
        assert_eq!(delta.new_truncations(), [(key, vec![truncation])].into());
        image = delta.to;
    }

    let truncations = &image.mirrors().truncations()[&key];
    let ends = [0, 1, 15, 17, 21, 22]
        .map(|at_ms| Truncation::end_since(truncations, at_ms).map(|end| end.0));
    assert_eq!(ends, [Some(5), Some(5), Some(24), Some(25), Some(25), None]);
}

#[test]
fn truncation_gives_up_only_the_records_of_earlier_leader_epochs() {
    let image = apply(&cluster(2), everything()).unwrap().to;
    let end = |epoch| {
        image
            .mirrors()
            .truncated_end((ID, PartitionIndex(0)), LeaderEpoch(epoch))
    };
    assert_eq!([end(2), end(3)], [Some(Offset(5)), None]);
}

#[test]
fn waiver_for_topics_is_a_setting_that_earlier_releases_do_not_see() {
    let image = apply(&cluster(2), everything()).unwrap().to;
    let mirror = image.mirrors().get("m").unwrap();
    assert_eq!(mirror.configs["mirror.delete.retention.check.exclude"], "t");
    assert_eq!([mirror.to_entry()], *everything().mirrors);
}

#[test]
fn record_needs_its_level_and_what_it_refers_to() {
    assert!(matches!(
        apply(&cluster(1), everything()),
        Err(ReplayError::DohleVersion)
    ));

    for (record, wrong) in [
        (
            MirrorRecord {
                mirrors: Vec::new(),
                ..everything()
            },
            "Copies",
        ),
        (
            MirrorRecord {
                topics: Vec::new(),
                ..everything()
            },
            "Failures",
        ),
        (
            MirrorRecord {
                topics: vec![TopicEntry {
                    state: 1,
                    ..Default::default()
                }],
                ..everything()
            },
            "Topics",
        ),
    ] {
        assert!(
            matches!(apply(&cluster(2), record), Err(ReplayError::ImpossibleField { field, .. }) if field == wrong)
        );
    }
}

#[test]
fn copy_has_exactly_one_key() {
    for (key, text) in [
        (
            "acl 2 4 3 2 a User:CN=b%20c *",
            "ACL (DENY READ on Topic:PREFIXED:a for User:CN=b c from *)",
        ),
        (
            "quota rate client-id default user =default",
            "quota rate of client-id=<default> user=default",
        ),
        ("group %2520 x", "setting x of the group %20"),
    ] {
        assert_eq!(MirrorCopy::from_key(key).unwrap().to_string(), text);
    }

    for key in [
        "",
        "group a",
        "group a b c",
        "group % b",
        "acl 1 4 3 2 a b c",
        "quota rate user =a user =b",
    ] {
        assert_eq!(MirrorCopy::from_key(key), None, "{key}");
    }
}
