//! Compares the topics with the ends of the source, whatever becomes of the groups: notes when they have caught up,
//! and counts the records that arrive after a stop.

use std::collections::BTreeMap;
use std::time::Duration;

use dohle_config::TopicConfig;
use dohle_metadata::Image;
use dohle_metadata::mirrors::MirrorTopic;
use dohle_model::{TopicId, TopicName};
use dohle_protocol::messages::UpdateMirrorRequest;
use dohle_protocol::messages::update_mirror_request::{CatchingUpTopic, CaughtUpTopic};
use dohle_protocol::mirrors::MirrorState;
use tokio::time::{Instant, sleep, timeout_at};

use super::ends::{EndKind, SourceEnds, TopicEnds};
use super::progress::Progress;
use super::status::{Activity, topic_warning};
use super::{Coordinator, POLL_INTERVAL, RETRY_INTERVAL, TOPICS_PER_UPDATE_MAX};

/// The shortest time between two notes about a topic, each of which is a metadata record.
const NOTE_INTERVAL_MIN_MS: i64 = 60_000;
/// An extra delay that lets the copying of offsets, which reads the ends at the same interval, come first.
const READ_DELAY: Duration = Duration::from_secs(1);

impl Coordinator {
    /// Keeps the newest ends fresh while the copying of offsets does not.
    pub(super) async fn watch_ends(&self) {
        let local = &self.local;
        let interval = self
            .source
            .config()
            .offsets_sync_interval
            .min(RETRY_INTERVAL)
            + READ_DELAY;

        loop {
            let is_needed = |image: &Image| {
                local.is_copying(image) || !local.topics(image, MirrorState::Stopped).is_empty()
            };
            let image = local.broker.image_with(is_needed).await;

            let mut read_at = Instant::now();
            let is_fresh = |ends: &SourceEnds| {
                ends.started_at + interval > read_at && self.covers(&ends.image, &image)
            };
            match self.newest_ends.load_full().filter(|ends| is_fresh(ends)) {
                Some(ends) => read_at = ends.started_at,
                // The status has the error.
                None => drop(self.read_ends(EndKind::HighWatermark).await),
            }

            sleep(POLL_INTERVAL).await;

            let changed = local.broker.image_with(|newer| !self.covers(&image, newer));
            let _ = timeout_at(read_at + interval, changed).await;
        }
    }

    /// Whether all topics already had their states in an earlier image.
    fn covers(&self, earlier: &Image, image: &Image) -> bool {
        let mut topics = image.mirrors().topics_of(&self.local.name);
        topics.all(|(id, topic)| {
            earlier
                .mirrors()
                .topic(id)
                .is_some_and(|earlier| earlier.state == topic.state)
        })
    }

    /// Updates the counts of stopped topics. They stay as they are while a partition of the source does not answer.
    pub(super) fn count_uncopied_records(&self, ends: &SourceEnds) {
        let mut status = self.local.status.lock();
        let counts = ends
            .image
            .mirrors()
            .topics_of(&self.local.name)
            .filter_map(|(id, topic)| {
                let earlier = status.uncopied_records.get(&id).copied();
                Some((
                    id,
                    uncopied_records(topic, ends.of(id, MirrorState::Stopped)?, earlier)?,
                ))
            });

        status.uncopied_records = counts.collect();

        let warn = |name: &TopicName| {
            topic_warning(
                name,
                format!("Only the source has the topic {name}. A client may still write there."),
            )
        };

        status.report(
            Activity::WatchingAfterStop,
            ends.late_topics.iter().map(warn).collect(),
        );
    }

    /// Tells the controller up to which time topics have all records, and which other partitions have caught up.
    pub(super) async fn note_caught_up_topics(&self) {
        let mut targets = BTreeMap::new();
        let mut known_ends_at = None;
        loop {
            sleep(POLL_INTERVAL).await;

            let image = self
                .local
                .broker
                .image_with(|image| self.local.is_copying(image))
                .await;

            if let Some(ends) = self.newest_ends.load_full()
                && Some(ends.started_at) != known_ends_at
            {
                known_ends_at = Some(ends.started_at);
                targets = self.renew_targets(targets, &image, &ends);
            }

            let ids: Vec<_> = targets.keys().copied().collect();
            if ids.is_empty() {
                continue;
            }

            let progress = Progress::read(&self.local, image, &ids).await;
            let mut caught_up = Vec::new();
            targets.retain(|id, (complete_at_ms, ends)| {
                let is_noted = caught_up.len() < TOPICS_PER_UPDATE_MAX
                    && ends
                        .partitions()
                        .all(|(index, end)| progress.reaches((*id, index), end).is_ok());
                if is_noted {
                    caught_up.push(CaughtUpTopic {
                        topic_id: id.0,
                        complete_at_ms: *complete_at_ms,
                    });
                }

                !is_noted
            });

            let catching_up: Vec<_> = targets
                .iter()
                .filter_map(|(id, (_, ends))| newly_caught_up(&progress, *id, ends))
                .take(TOPICS_PER_UPDATE_MAX)
                .collect();

            if !caught_up.is_empty() || !catching_up.is_empty() {
                let request = UpdateMirrorRequest {
                    name: self.local.name.clone(),
                    caught_up,
                    catching_up,
                    ..Default::default()
                };

                if let Err(reason) = self.local.broker.destination.update(request).await {
                    tracing::info!(mirror = self.local.name, %reason, "cannot note yet that topics have caught up");
                }
            }
        }
    }

    /// The ends that each topic has to reach for its next note, with their time. Earlier ones stay while valid.
    fn renew_targets(
        &self,
        mut earlier: BTreeMap<TopicId, (i64, TopicEnds)>,
        image: &Image,
        ends: &SourceEnds,
    ) -> BTreeMap<TopicId, (i64, TopicEnds)> {
        let server = self.local.broker.effective.load();
        let targets = image
            .mirrors()
            .topics_of(&self.local.name)
            .filter_map(|(id, topic)| {
                let newer = ends.of(id, MirrorState::Mirroring)?;
                let config = TopicConfig::resolve(
                    &server.topic_defaults,
                    &image.topic_overrides(&image.topic_by_id(id)?.name),
                );

                let kept = earlier
                    .remove(&id)
                    .and_then(|mut target| target.1.refresh(newer).then_some(target));
                if !is_note_due(topic, &config, ends.started_at_ms) {
                    return None;
                }

                let target = kept.unwrap_or_else(|| (ends.started_at_ms, newer.clone()));
                Some((id, target))
            });

        targets.collect()
    }
}

/// The partitions of a topic that have reached their `ends` for the first time. `None` if there are none.
fn newly_caught_up(progress: &Progress, id: TopicId, ends: &TopicEnds) -> Option<CatchingUpTopic> {
    let topic = progress.image.mirrors().topic(id)?;
    let caught_up_partitions: Vec<_> = ends
        .partitions()
        .filter(|(index, _)| !topic.has_caught_up_in(*index))
        .filter(|(index, end)| progress.reaches((id, *index), end).is_ok())
        .map(|(index, _)| index.0)
        .collect();

    (!caught_up_partitions.is_empty()).then_some(CatchingUpTopic {
        topic_id: id.0,
        caught_up_partitions,
    })
}

/// Whether a topic needs a note. After the first one, only the leaders of compacted topics need the time.
pub(super) fn is_note_due(topic: &MirrorTopic, config: &TopicConfig, now_ms: i64) -> bool {
    let interval_ms = (config.delete_retention_ms / 4).max(NOTE_INTERVAL_MIN_MS);
    !topic.has_caught_up
        || (config.cleanup_policy.compact
            && now_ms.saturating_sub(topic.complete_at_ms) >= interval_ms)
}

/// How far the source is beyond the end of a stopped topic. `None` if that is unknown or means nothing.
pub(super) fn uncopied_records(
    topic: &MirrorTopic,
    ends: &TopicEnds,
    earlier: Option<i64>,
) -> Option<i64> {
    // Only a reversal takes the epochs of the source beyond those of this cluster.
    let is_reversed = ends
        .ends
        .iter()
        .flatten()
        .any(|end| end.leader_epoch >= topic.base_epoch.0);
    if is_reversed || ends.replaces(topic) {
        return None;
    }

    let sum = ends.ends.iter().try_fold(0_i64, |sum, end| {
        Some(sum.saturating_add(end.as_ref().ok()?.offset))
    });
    sum.map(|sum| sum.saturating_sub(topic.mirrored_end_sum).max(0))
        .or(earlier)
}
