//! What one broker knows about the mirrors.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use dohle_config::TopicConfig;
use dohle_metadata::mirrors::MirrorImage;
use dohle_metadata::{Image, TopicImage};
use dohle_model::PartitionIndex;
use dohle_protocol::messages::DescribeMirrorsResponse;
use dohle_protocol::messages::describe_mirrors_response::{
    DescribedConfig, DescribedMirror, DescribedPartition, DescribedTopic,
};
use dohle_protocol::mirrors::{MirrorFailureCause, MirrorState};

use super::MirrorManager;
use crate::local_mirror::{LocalMirror, age_ms, milliseconds};

/// The part of a running mirror that is read without the manager's lock.
struct MirrorView {
    local: Arc<LocalMirror>,
    is_coordinator: bool,
    settings_problem: Option<String>,
}

impl MirrorManager {
    /// Describes some or all mirrors, without regard to ACLs. The partitions are those that this broker leads, and the
    /// failed ones. A name without a mirror has no entry.
    #[must_use]
    pub fn describe(
        &self,
        image: &Image,
        names: Option<&[String]>,
        include_partitions: bool,
    ) -> DescribeMirrorsResponse {
        let mirrors = image.mirrors();
        let mut response = DescribeMirrorsResponse::default();

        let names = names.map(BTreeSet::from_iter);
        let is_wanted = |name: &String| names.as_ref().is_none_or(|names| names.contains(name));
        let mut views = BTreeMap::new();
        for definition in mirrors.all().filter(|mirror| is_wanted(&mirror.name)) {
            let view = self.inspect(&definition.name, |mirror| MirrorView {
                local: Arc::clone(&mirror.local),
                is_coordinator: !mirror.tasks.is_empty(),
                settings_problem: mirror.source.as_ref().err().map(ToString::to_string),
            });
            response
                .mirrors
                .push(describe_mirror(image, definition, view.as_ref()));
            if let Some(view) = view {
                views.insert(&definition.name, view);
            }
        }

        for (id, mirrored) in mirrors
            .topics()
            .filter(|(_, topic)| is_wanted(&topic.mirror_name))
        {
            let Some(topic) = image.topic_by_id(id) else {
                continue;
            };
            let view = views.get(&mirrored.mirror_name);

            let counting =
                view.filter(|view| view.is_coordinator && mirrored.state == MirrorState::Stopped);
            let uncopied = counting
                .and_then(|view| view.local.status.lock().uncopied_records.get(&id).copied());

            let partitions = if include_partitions {
                topic
                    .partitions()
                    .filter_map(|(index, _)| self.describe_partition(image, topic, index, view))
                    .collect()
            } else {
                Vec::new()
            };

            response.topics.push(DescribedTopic {
                name: topic.name.to_string(),
                topic_id: id.0,
                mirror_name: mirrored.mirror_name.clone(),
                state: mirrored.state.code(),
                changed_at_ms: mirrored.changed_at_ms,
                source_cluster_id: mirrored.source_cluster_id.clone(),
                source_topic_id: mirrored.source_topic_id.0,
                base_epoch: mirrored.base_epoch.0,
                has_caught_up: mirrored.has_caught_up,
                has_own_retention: mirrored.has_own_retention,
                partition_count: i32::try_from(topic.partition_count()).unwrap_or(i32::MAX),
                mirrored_end_sum: mirrored.mirrored_end_sum,
                uncopied_records: uncopied.unwrap_or(-1),
                partitions,
            });
        }

        let read_only = mirrors
            .read_only_topics()
            .filter_map(|id| image.topic_by_id(id));
        response.read_only_topics = read_only.map(|topic| topic.name.to_string()).collect();

        response
    }

    fn describe_partition(
        &self,
        image: &Image,
        topic: &TopicImage,
        index: PartitionIndex,
        view: Option<&MirrorView>,
    ) -> Option<DescribedPartition> {
        let mut described = DescribedPartition {
            partition_index: index.0,
            ..Default::default()
        };

        if let Some(progress) = self.broker.progress((topic.id, index)) {
            described.leader_epoch = progress.leader_epoch.0;
            described.mirrored_end = progress.mirrored_end.0;
            described.open_transactions = progress.has_open_transaction.into();
            described.aborted_transactions =
                i32::try_from(progress.aborted_transactions).unwrap_or(i32::MAX);
            described.problem = view.and_then(|view| view.settings_problem.clone());

            if let Some(status) =
                view.and_then(|view| view.local.partition_status((topic.id, index)))
            {
                described.source_end = status.source_end.map_or(-1, |end| end.0);
                described.lag_ms = status.lag.map_or(-1, milliseconds);
                described.contact_age_ms = age_ms(status.confirmed_at);

                if let Some(first) = status.first_gap {
                    described.gap_count = i64::try_from(status.gap_count).unwrap_or(i64::MAX);
                    described.first_gap_start = first.start.0;
                    described.first_gap_end = first.end.0;
                }

                // What was wrong before a pause or a stop is no longer checked.
                if image.mirrors().topic(topic.id)?.state == MirrorState::Mirroring {
                    described.problem = status.problem;
                    if status.is_topic_deleted {
                        described.failure_cause = MirrorFailureCause::TopicDeleted.code();
                    }
                }
            }
        }

        if let Some(failure) = image.mirrors().failure(topic.id, index) {
            described.failure_cause = failure.cause.code();
            described.recovery_offset = failure.recovery_offset.0;
            described.problem = Some(failure.message.clone());

            let config = TopicConfig::resolve(
                &self.broker.effective.load().topic_defaults,
                &image.topic_overrides(&topic.name),
            );
            let has_own_retention = image.mirrors().topic(topic.id)?.has_own_retention;
            described.keeps_records = failure
                .cause
                .keeps_records(has_own_retention, config.cleanup_policy.compact);
        }

        (described.leader_epoch >= 0 || described.failure_cause != 0).then_some(described)
    }
}

fn describe_mirror(
    image: &Image,
    definition: &MirrorImage,
    view: Option<&MirrorView>,
) -> DescribedMirror {
    let MirrorImage {
        name,
        state,
        source_cluster_id,
        configs,
    } = definition.clone();

    let mut described = DescribedMirror {
        moved_topics: image
            .mirrors()
            .moved_topics(&name)
            .map(str::to_owned)
            .collect(),
        name,
        state: state.code(),
        source_cluster_id,
        coordinator_id: image.mirror_coordinator().map_or(-1, |id| id.0),
        configs: configs
            .into_iter()
            .map(|(name, value)| DescribedConfig {
                name,
                value: Some(value),
            })
            .collect(),
        ..Default::default()
    };

    if let Some(view) = view.filter(|view| view.is_coordinator) {
        view.local
            .status
            .lock()
            .describe(&mut described, view.local.is_copying(image));
        described.source_problem = view.settings_problem.clone().or(described.source_problem);
    }

    described
}
