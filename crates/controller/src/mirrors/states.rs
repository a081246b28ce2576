//! The records that change the state of a mirror or of a topic.

use dohle_metadata::mirrors::{MirrorImage, MirrorTopic};
use dohle_metadata::{Image, TopicImage};
use dohle_model::TopicId;
use dohle_protocol::mirrors::MirrorState;
use dohle_protocol::records::metadata::mirror_record::ReadOnlyEntry;
use dohle_protocol::records::metadata::{MetadataRecord, MirrorRecord};

use super::{Change, invalid};

pub(super) fn mirror_record(mirror: &MirrorImage) -> MetadataRecord {
    MirrorRecord {
        mirrors: vec![mirror.to_entry()],
        ..Default::default()
    }
    .into()
}

/// The record that gives a mirror a state. `None` if the mirror has this state already.
pub(super) fn mirror_state_record(
    mirror: &MirrorImage,
    state: MirrorState,
) -> Option<MetadataRecord> {
    (mirror.state != state).then(|| {
        mirror_record(&MirrorImage {
            state,
            ..mirror.clone()
        })
    })
}

/// The record that stores the entry of a topic. Each topic gets a record of its own, so that none outgrows a batch.
pub(super) fn topic_record(id: TopicId, topic: &MirrorTopic) -> MetadataRecord {
    MirrorRecord {
        topics: vec![topic.to_entry(id)],
        ..Default::default()
    }
    .into()
}

/// Like [`topic_record`], and begins new leader epochs.
pub(super) fn raising_record(id: TopicId, topic: &MirrorTopic) -> MetadataRecord {
    MirrorRecord {
        topics: vec![topic.to_entry(id)],
        raised_epochs: vec![id.0],
        ..Default::default()
    }
    .into()
}

/// Pauses, resumes or begins to stop a topic. `None` if it has this state already, or if its stop has begun.
pub(super) fn topic_state_record(
    id: TopicId,
    topic: &MirrorTopic,
    state: MirrorState,
    now_ms: i64,
) -> Option<MetadataRecord> {
    if topic.state == state || !topic.state.follows_source() {
        return None;
    }

    let changed = MirrorTopic {
        state,
        changed_at_ms: now_ms,
        ..topic.clone()
    };

    if state.follows_source() {
        Some(topic_record(id, &changed))
    } else {
        Some(raising_record(id, &changed))
    }
}

/// Makes a topic of a source read-only, or writable again.
pub(super) fn set_read_only(image: &Image, topic: &TopicImage, is_read_only: bool) -> Change {
    let id = topic.id;
    let name = &topic.name;

    if let Some(mirrored) = image.mirrors().topic(id)
        && mirrored.state != MirrorState::Stopped
    {
        let mirror = &mirrored.mirror_name;
        return Err(invalid(format!(
            "The topic {name} is read-only until its mirror {mirror} is stopped."
        )));
    }

    if name.is_internal() {
        return Err(invalid(format!(
            "The internal topic {name} is always writable."
        )));
    }

    if image.mirrors().is_read_only(id) == is_read_only {
        return Ok(Vec::new());
    }

    let read_only_topics = vec![ReadOnlyEntry {
        topic_id: id.0,
        is_read_only,
    }];
    let record = MirrorRecord {
        read_only_topics,
        raised_epochs: vec![id.0],
        ..Default::default()
    };

    Ok(vec![record.into()])
}

/// Pauses the mirrors of stale metadata. It may have missed a stop, after which copying would overwrite the offsets of
/// groups, and could truncate the records of producers.
pub(crate) fn pause_all(stale: &Image, now_ms: i64) -> Vec<MetadataRecord> {
    let state = MirrorState::Paused;
    let mirrors = stale
        .mirrors()
        .all()
        .filter(|mirror| mirror.state.follows_source());
    let topics = stale
        .mirrors()
        .topics()
        .filter(|(_, topic)| topic.state.follows_source())
        .map(|(id, topic)| {
            let paused = MirrorTopic {
                state,
                changed_at_ms: now_ms,
                may_truncate: false,
                ..topic.clone()
            };
            topic_record(id, &paused)
        });

    mirrors
        .filter_map(|mirror| mirror_state_record(mirror, state))
        .chain(topics)
        .collect()
}
