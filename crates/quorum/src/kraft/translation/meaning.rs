//! Every difference between Kafka's replay of a metadata record and Dohle's.
//!
//! Dohle's replay refuses what its own controller never writes. Kafka's accepts more, and gives one record another
//! effect.

use std::collections::BTreeMap;

use dohle_metadata::config_resource_type::TOPIC;
use dohle_metadata::{ConfigResource, Delta, Replay, ReplayError, features};
use dohle_model::{BrokerId, DirectoryId, PartitionIndex, TopicId};
use dohle_protocol::records::metadata::{
    ConfigRecord, FeatureLevelRecord, MetadataRecord, PartitionChangeRecord, PartitionRecord,
    RegisterBrokerRecord, RemoveAccessControlEntryRecord, RemoveTopicRecord, TopicRecord,
    UnregisterBrokerRecord,
};

/// The states of a `ZkMigrationStateRecord` in which ZooKeeper still takes part: during the migration, and before it.
const MIGRATING_STATES: [i8; 2] = [1, 2];

/// What Kafka's image has and Dohle's cannot hold.
#[derive(Clone, Debug, Default)]
pub(super) struct Remainder {
    /// Kafka's levels of the features that the image has at another level.
    pub(super) lowered: BTreeMap<String, i16>,
    pub(super) is_migrating: bool,
    /// The settings of topics that do not exist, by name. Kafka's checkpoints can keep those of a deleted topic, and
    /// it applies them to the next topic of this name.
    left_over: BTreeMap<String, Vec<ConfigRecord>>,
}

/// Translates the records that take effect at one offset.
pub(super) struct Translation<'a> {
    replay: Replay,
    remainder: &'a mut Remainder,
    records: Vec<MetadataRecord>,
}

impl<'a> Translation<'a> {
    pub(super) fn new(replay: Replay, remainder: &'a mut Remainder) -> Self {
        Self {
            replay,
            remainder,
            records: Vec::new(),
        }
    }

    /// The change, and Dohle's records that cause it.
    pub(super) fn finish(self) -> (Delta, Vec<MetadataRecord>) {
        (self.replay.finish(), self.records)
    }

    /// Applies one of Kafka's records, other than those that begin and end a transaction.
    pub(super) fn apply(&mut self, record: MetadataRecord) -> Result<(), ReplayError> {
        let image = self.replay.image();

        match record {
            MetadataRecord::NoOp(_) => Ok(()),
            MetadataRecord::ZkMigrationState(state) => {
                self.remainder.is_migrating = MIGRATING_STATES.contains(&state.zk_migration_state);
                Ok(())
            }
            // Such a broker leads and follows like any other, and later registers again without ZooKeeper.
            MetadataRecord::RegisterBroker(broker) => self.emit(
                RegisterBrokerRecord {
                    is_migrating_zk_broker: false,
                    ..broker
                }
                .into(),
            ),
            // Kafka does not compare the epoch.
            MetadataRecord::UnregisterBroker(record) => {
                match image.broker(BrokerId(record.broker_id)) {
                    Some(broker) => self.emit(
                        UnregisterBrokerRecord {
                            broker_epoch: broker.epoch.0,
                            ..record
                        }
                        .into(),
                    ),
                    None => Ok(()),
                }
            }
            MetadataRecord::FeatureLevel(level) => self.set_feature_level(level),
            MetadataRecord::Config(config) => self.set_config(config),
            MetadataRecord::Topic(topic) => {
                let inherited = self
                    .remainder
                    .left_over
                    .remove(&topic.name)
                    .unwrap_or_default();
                self.emit(topic.into())?;

                inherited
                    .into_iter()
                    .try_for_each(|config| self.emit(config.into()))
            }
            MetadataRecord::Partition(partition) => self.set_partition(partition),
            MetadataRecord::PartitionChange(change) => self.change_partition(change),
            MetadataRecord::ClearElr(clear) => self.clear_eligible_replicas(&clear.topic_name),
            // Kafka replaces an ACL whose id it has.
            MetadataRecord::AccessControlEntry(acl) => {
                if image.acls().has_id(acl.id) {
                    self.emit(RemoveAccessControlEntryRecord { id: acl.id }.into())?;
                }

                self.emit(acl.into())
            }
            // Kafka ignores the removal of what is gone.
            MetadataRecord::RemoveAccessControlEntry(acl) if !image.acls().has_id(acl.id) => Ok(()),
            MetadataRecord::RemoveUserScramCredential(user)
                if image
                    .accounts()
                    .credential(&user.name, user.mechanism)
                    .is_none() =>
            {
                Ok(())
            }
            MetadataRecord::UnregisterController(record)
                if image.controller(record.controller_id).is_none() =>
            {
                Ok(())
            }
            // A checkpoint may state that no id has been given out.
            MetadataRecord::ProducerIds(ids)
                if ids.next_producer_id == image.next_producer_id() =>
            {
                Ok(())
            }
            same => self.emit(same),
        }
    }

    fn emit(&mut self, record: MetadataRecord) -> Result<(), ReplayError> {
        self.replay.apply(&record)?;
        self.records.push(record);
        Ok(())
    }

    /// Sets the level of a feature. The log has every level that the cluster has ever had, so none of them is an error.
    fn set_feature_level(&mut self, record: FeatureLevelRecord) -> Result<(), ReplayError> {
        let FeatureLevelRecord {
            name,
            feature_level,
        } = record;

        // Kafka 3.9 writes this record, but only the control records count.
        if name == features::KRAFT_VERSION {
            return Ok(());
        }

        let lowest = features::SUPPORTED
            .iter()
            .find(|(known, _)| *known == name)
            .map_or(0, |(_, range)| range.min);
        let level = features::highest_supported(&name, feature_level).unwrap_or(lowest);
        if level == feature_level {
            self.remainder.lowered.remove(&name);
        } else {
            self.remainder.lowered.insert(name.clone(), feature_level);
        }

        self.emit(
            FeatureLevelRecord {
                name,
                feature_level: level,
            }
            .into(),
        )
    }

    fn set_config(&mut self, config: ConfigRecord) -> Result<(), ReplayError> {
        if config.resource_type == TOPIC
            && self.replay.image().topic(&config.resource_name).is_none()
        {
            self.remainder
                .left_over
                .entry(config.resource_name.clone())
                .or_default()
                .push(config);
            return Ok(());
        }

        // Kafka stores settings under names that no broker can have, such as -1, and never reads them.
        if ConfigResource::from_type_and_name(config.resource_type, &config.resource_name).is_none()
        {
            return Ok(());
        }

        self.emit(config.into())
    }

    /// Kafka replaces a partition that exists. No other record sets its epochs, so the topic is written again, under
    /// the same id.
    fn set_partition(&mut self, partition: PartitionRecord) -> Result<(), ReplayError> {
        let image = self.replay.image();
        let topic_id = partition.topic_id;
        let replaced = PartitionIndex(partition.partition_id);
        if let Some(topic) = image
            .topic_by_id(TopicId(topic_id))
            .filter(|topic| topic.partition(replaced).is_some())
        {
            let name = topic.name.as_str().to_owned();
            let mut records: Vec<MetadataRecord> = vec![
                RemoveTopicRecord { topic_id }.into(),
                TopicRecord {
                    name: name.clone(),
                    topic_id,
                }
                .into(),
            ];

            records.extend(
                image
                    .topic_overrides(&topic.name)
                    .into_iter()
                    .map(|(key, value)| {
                        ConfigRecord {
                            resource_type: TOPIC,
                            resource_name: name.clone(),
                            name: key,
                            value: Some(value),
                        }
                        .into()
                    }),
            );

            let others = topic.partitions().filter(|(index, _)| *index != replaced);
            records.extend(others.map(|(index, other)| other.to_record(topic.id, index).into()));
            records
                .into_iter()
                .try_for_each(|record| self.emit(record))?;
        }

        self.emit(partition.into())
    }

    /// Below `metadata.version` 3.7-IV2, a change of the replicas names no directories. While none is known, Kafka
    /// gives each replica an unknown one.
    fn change_partition(&mut self, mut change: PartitionChangeRecord) -> Result<(), ReplayError> {
        let topic = self.replay.image().topic_by_id(TopicId(change.topic_id));
        if let Some(current) =
            topic.and_then(|topic| topic.partition(PartitionIndex(change.partition_id)))
        {
            let (count, are_unknown) = match &change.directories {
                Some(named) => (
                    named.len(),
                    named.iter().all(|id| *id == DirectoryId::MIGRATING.0),
                ),
                None => (
                    current.directories.len(),
                    current
                        .directories
                        .iter()
                        .all(|id| *id == DirectoryId::MIGRATING),
                ),
            };

            let replicas = change
                .replicas
                .as_ref()
                .map_or(current.replicas.len(), Vec::len);
            if are_unknown && count != replicas {
                change.directories = Some(vec![DirectoryId::MIGRATING.0; replicas]);
            }
        }

        self.emit(change.into())
    }

    /// Kafka also clears the partitions whose ISR is empty, and raises their epochs. An empty name stands for all
    /// topics.
    fn clear_eligible_replicas(&mut self, name: &str) -> Result<(), ReplayError> {
        let image = self.replay.image();
        let topics: Vec<_> = if name.is_empty() {
            image.topics().collect()
        } else {
            image.topic(name).into_iter().collect()
        };

        let mut changes = Vec::new();
        for topic in topics {
            let concerned = topic.partitions().filter(|(_, partition)| {
                !partition.eligible_leader_replicas.is_empty()
                    || !partition.last_known_elr.is_empty()
            });
            changes.extend(concerned.map(|(index, _)| PartitionChangeRecord {
                topic_id: topic.id.0,
                partition_id: index.0,
                eligible_leader_replicas: Some(Vec::new()),
                last_known_elr: Some(Vec::new()),
                ..Default::default()
            }));
        }

        changes
            .into_iter()
            .try_for_each(|change| self.emit(change.into()))
    }
}
