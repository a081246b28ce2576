//! The claim on the bucket, and the notes of deleted topics.

use std::ops::Range;
use std::sync::Arc;

use dohle_model::{LeaderEpoch, TopicId, Uuid};
use dohle_protocol::records::metadata::{
    ConfigRecord, MetadataRecord, RemoveTopicRecord, TopicRecord,
};

use crate::config_resource_type::TOPIC;
use crate::founding::{Founding, FoundingKind, Rebuild};
use crate::remote_storage::{DELETION_RETENTION_MS, DELETIONS_MAX};
use crate::{BucketClaim, Image, Replay};

fn apply(image: &mut Arc<Image>, records: impl IntoIterator<Item = MetadataRecord>) {
    let mut replay = Replay::new(Arc::clone(image), image.metadata_offset() + 1);
    records
        .into_iter()
        .for_each(|record| replay.apply(&record).unwrap());
    *image = replay.finish().to;
}

fn id(number: usize) -> TopicId {
    TopicId(Uuid((u128::try_from(number).unwrap() + 100).to_be_bytes()))
}

fn topic(number: usize) -> MetadataRecord {
    TopicRecord {
        name: number.to_string(),
        topic_id: id(number).0,
    }
    .into()
}

/// Creates and deletes topics. Returns the number of records for their notes.
fn delete(image: &mut Arc<Image>, numbers: Range<usize>, is_tiered: bool, now_ms: i64) -> usize {
    let setting = |number: usize| {
        let name = "remote.storage.enable".to_owned();
        let value = Some(is_tiered.to_string());
        ConfigRecord {
            resource_type: TOPIC,
            resource_name: number.to_string(),
            name,
            value,
        }
        .into()
    };

    apply(
        image,
        numbers
            .clone()
            .flat_map(|number| [topic(number), setting(number)]),
    );

    let notes = image.remote_deletion_records(
        &image.topics().map(|topic| &**topic).collect::<Vec<_>>(),
        now_ms,
    );
    let count = notes.len();

    apply(
        image,
        numbers
            .map(|number| {
                RemoveTopicRecord {
                    topic_id: id(number).0,
                }
                .into()
            })
            .chain(notes),
    );

    count
}

#[test]
fn claim_follows_the_first_founding_unless_one_is_stored() {
    let mut image = Arc::<Image>::default();
    let origin = Uuid([1; 16]);
    assert_eq!(image.bucket_claim("c"), None);

    let rebuilt = FoundingKind::Rebuilt(Rebuild {
        origin,
        offset: 9,
        leader_epoch: LeaderEpoch(9),
    });

    for (id, kind) in [(origin, FoundingKind::New), (Uuid([2; 16]), rebuilt)] {
        apply(&mut image, [Founding { id, kind }.to_record()]);

        let own = BucketClaim {
            folder: format!("_2e_2fa-Z_9_c3_a4/{origin}"),
            generation: 0,
            is_read_only: false,
        };
        assert_eq!(image.bucket_claim("./a-Z_9\u{e4}"), Some(own));
    }

    for is_read_only in [true, false] {
        let stored = BucketClaim {
            folder: "a b/c".to_owned(),
            generation: 3,
            is_read_only,
        };
        apply(&mut image, [stored.to_record()]);
        assert_eq!(image.bucket_claim("c"), Some(stored));
    }

    assert_eq!(image.deleted_remote_topics(), []);
}

#[test]
fn notes_expire_and_never_name_a_topic_that_exists() {
    let mut image = Arc::default();
    delete(&mut image, 0..1, false, 9);
    delete(&mut image, 1..2, true, 9);
    delete(&mut image, 2..3, true, 10);
    delete(&mut image, 3..4, true, 10 + DELETION_RETENTION_MS);
    assert_eq!(image.deleted_remote_topics(), [id(2), id(3)]);

    apply(&mut image, [topic(2)]);
    assert_eq!(image.deleted_remote_topics(), [id(3)]);
}

#[test]
fn notes_of_untiered_topics_give_way_first() {
    let mut image = Arc::default();
    delete(&mut image, 0..1, true, 1);
    delete(&mut image, 2..DELETIONS_MAX, true, 2);
    delete(&mut image, 1..2, false, 3);

    let steps = [(true, 2, 1), (false, 0, DELETIONS_MAX + 1), (true, 2, 0)];
    for (number, (is_tiered, records, dropped)) in (DELETIONS_MAX..).zip(steps) {
        assert_eq!(
            delete(&mut image, number..number + 1, is_tiered, 4),
            records
        );

        let noted = image.deleted_remote_topics();
        assert!(
            noted.len() == DELETIONS_MAX && !noted.contains(&id(dropped)),
            "{number}"
        );
    }
}
