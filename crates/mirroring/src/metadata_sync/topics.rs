//! Decides which topics follow the source, and what has to change in them.

use std::collections::{BTreeMap, BTreeSet};

use dohle_metadata::mirrors::EPOCH_DISTANCE;
use dohle_model::Uuid;
use dohle_protocol::messages::describe_configs_response::DescribeConfigsResourceResult;
use dohle_protocol::messages::metadata_response::MetadataResponseTopic;
use dohle_protocol::messages::update_mirror_request::CopiedTopic;
use dohle_protocol::messages::{DescribeMirrorsResponse, MetadataResponse};
use dohle_protocol::mirrors::MirrorSeverity::{Error, Note};
use dohle_protocol::mirrors::{MirrorFailureCause, MirrorState};

use super::error::{SyncError, TopicObstacle};
use super::{BATCH_SIZE, Round};

/// The topics of the source that concern a mirror.
#[derive(Default)]
pub(super) struct Selection {
    /// The topics that are created or updated now, without their settings.
    pub(super) active: BTreeMap<String, CopiedTopic>,
    /// The names of the active topics, and of the paused ones.
    pub(super) mirrored: BTreeSet<String>,
}

/// Whether two ids may be of one topic. Sources before Kafka 2.8 have no ids, and get some when they are upgraded.
pub(super) fn may_be_same(id: Uuid, other: Uuid) -> bool {
    id == other || id.is_zero() || other.is_zero()
}

impl Round<'_> {
    /// The topics that the source copies from this cluster. Also notes whether it has a mirror of this cluster.
    pub(super) fn returning_topics(
        &mut self,
        described: Option<DescribeMirrorsResponse>,
    ) -> BTreeSet<String> {
        let described = described.unwrap_or_default();
        if let Err(reason) = SyncError::check(described.error_code, "Describe") {
            self.findings.add(
                Note,
                format!("It is unknown whether the source mirrors this cluster: {reason}."),
            );
        }

        let cluster_id = self.target.cluster_id;
        let returns =
            |source: &str, state: i8| source == cluster_id && state != MirrorState::Stopped.code();
        self.is_mutual = described
            .mirrors
            .iter()
            .any(|it| returns(&it.source_cluster_id, it.state));

        described
            .topics
            .into_iter()
            .filter(|it| returns(&it.source_cluster_id, it.state))
            .map(|it| it.name)
            .collect()
    }

    pub(super) fn select_topics(
        &mut self,
        metadata: &MetadataResponse,
        returning: &BTreeSet<String>,
    ) -> Selection {
        let mut selection = Selection::default();
        for topic in metadata.topics.iter().filter(|topic| !topic.is_internal) {
            let Some(name) = topic
                .name
                .as_ref()
                .filter(|name| self.config.includes_topic(name))
            else {
                continue;
            };

            let mirrors = self.target.image.mirrors();
            if mirrors.has_moved(self.target.name, name) {
                let message = format!(
                    "The topic {name} is not copied again, because it was stopped before its deletion here."
                );
                self.findings.add_for_topic(Note, name, message);
            } else if returning.contains(name) {
                self.findings.add(
                    Note,
                    "Topics that the source mirrors from this cluster are left out.",
                );
            } else if let Err(reason) = self.select_topic(name, topic, &mut selection) {
                self.findings.add_for_topic(
                    Error,
                    name,
                    format!("The topic {name} cannot follow the source: {reason}."),
                );
            }
        }

        selection
    }

    fn select_topic(
        &self,
        name: &str,
        topic: &MetadataResponseTopic,
        selection: &mut Selection,
    ) -> Result<(), TopicObstacle> {
        let image = self.target.image;
        let partitions = &topic.partitions;

        let (topic_id, source_topic_id, state) = match image.topic(name) {
            None if self.is_running() => (Uuid::ZERO, topic.topic_id, MirrorState::Mirroring),
            None => return Ok(()),
            Some(local) => {
                let entry = image.mirrors().topic(local.id);
                // The topics of deleted mirrors have an empty name for theirs.
                let entry = entry
                    .filter(|it| !it.mirror_name.is_empty())
                    .ok_or(TopicObstacle::NameTaken)?;
                if entry.mirror_name != self.target.name {
                    return Err(TopicObstacle::OtherMirror(entry.mirror_name.clone()));
                }

                if !entry.state.follows_source() {
                    return Ok(());
                }

                let mut failures = image.mirrors().last_failures(local.id);
                if !may_be_same(topic.topic_id, entry.source_topic_id.0)
                    || failures.any(|(_, failure)| failure.cause == MirrorFailureCause::Replaced)
                {
                    return Err(TopicObstacle::Replaced);
                }

                (local.id.0, entry.source_topic_id.0, entry.state)
            }
        };

        selection.mirrored.insert(name.to_owned());

        if state == MirrorState::Paused {
            return Ok(());
        }

        SyncError::check(topic.error_code, "Describe")?;

        if partitions.len() < image.topic(name).map_or(1, |local| local.partition_count()) {
            return Err(TopicObstacle::FewerPartitions(partitions.len()));
        }

        // A reassignment adds replicas for a while.
        let replicas = partitions
            .iter()
            .map(|it| it.replica_nodes.len())
            .filter(|count| *count > 0)
            .min();
        let copied = CopiedTopic {
            name: name.to_owned(),
            topic_id,
            source_topic_id,
            source_leader_epoch: partitions
                .iter()
                .map(|it| it.leader_epoch)
                .fold(0, i32::max),
            partition_count: i32::try_from(partitions.len()).unwrap_or(i32::MAX),
            replication_factor: i16::try_from(replicas.unwrap_or(1)).unwrap_or(i16::MAX),
            configs: Vec::new(),
        };

        selection.active.insert(name.to_owned(), copied);
        Ok(())
    }

    /// Adds the changed settings to a selected topic. `None` if there is nothing to tell the controller.
    pub(super) fn topic_change(
        &mut self,
        mut topic: CopiedTopic,
        configs: Result<Vec<DescribeConfigsResourceResult>, SyncError>,
    ) -> Option<CopiedTopic> {
        let image = self.target.image;
        let name = &topic.name;

        match configs {
            Ok(configs) => topic.configs = self.setting_changes(name, configs),
            // With this cluster's defaults, compaction or retention could remove records that the source keeps.
            Err(reason) if image.topic(name).is_none() => {
                let message = format!(
                    "The topic {name} is not created before its settings can be read: {reason}."
                );
                self.findings.add_for_topic(Error, name, message);
                return None;
            }
            Err(reason) => {
                let message = format!("The settings of the topic {name} cannot be read: {reason}.");
                self.findings.add_for_topic(Error, name, message);
            }
        }

        let Some(local) = image.topic(name) else {
            return Some(topic);
        };

        let is_close = topic.source_leader_epoch
            >= image.mirrors().topic(local.id)?.base_epoch.0 - EPOCH_DISTANCE / 2;
        (is_close || partition_count(&topic) > local.partition_count() || !topic.configs.is_empty())
            .then_some(topic)
    }
}

fn partition_count(topic: &CopiedTopic) -> usize {
    usize::try_from(topic.partition_count).unwrap_or(0)
}

/// Divides changes into requests. A large topic gets one of its own.
pub(super) fn batches(topics: Vec<CopiedTopic>) -> Vec<Vec<CopiedTopic>> {
    let mut batches = Vec::<Vec<_>>::new();
    let mut room = 0;
    for topic in topics {
        let size = 2 + partition_count(&topic) + topic.configs.len();
        match batches.last_mut() {
            Some(batch) if size <= room => batch.push(topic),
            _ => {
                batches.push(vec![topic]);
                room = BATCH_SIZE;
            }
        }

        room = room.saturating_sub(size);
    }

    batches
}
