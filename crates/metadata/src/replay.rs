//! Replay of metadata records: the only way to change an image.

use std::sync::Arc;

use dohle_model::{
    BrokerEpoch, BrokerId, DirectoryId, LeaderEpoch, PartitionEpoch, PartitionIndex, TopicId,
    TopicName, Uuid, colliding_name,
};
use dohle_protocol::records::metadata::{
    BrokerRegistrationChangeRecord, ConfigRecord, FeatureLevelRecord, MetadataRecord,
    PartitionChangeRecord, PartitionRecord, ProducerIdsRecord, RegisterBrokerRecord,
    RegisterControllerRecord, TopicRecord,
};
use rpds::RedBlackTreeMapSync;

use crate::broker_image::{BrokerEndpoint, BrokerImage};
use crate::config_resource::ConfigResource;
use crate::controller_image::ControllerImage;
use crate::delta::{ChangedKeys, Delta};
use crate::features::{self, FeatureRange};
use crate::image::Image;
use crate::replay_error::ReplayError;
use crate::topic_image::{LeaderRecoveryState, PartitionImage, TopicImage};

/// The value of `leader` in a PartitionRecord or PartitionChangeRecord that stands for no leader.
const NO_LEADER: i32 = -1;
/// The value of `leader` in a PartitionChangeRecord that leaves it unchanged.
const LEADER_UNCHANGED: i32 = -2;
/// The value of the recovery state in a PartitionChangeRecord that leaves it unchanged.
const RECOVERY_STATE_UNCHANGED: i8 = -1;

/// Replays the records of one entry, or of a snapshot, on top of an image.
///
/// Works on its own copy, so the original image does not change. After an error, the copy contains the records before
/// the rejected one and must be discarded.
#[derive(Clone, Debug)]
pub struct Replay {
    from: Arc<Image>,
    pub(crate) to: Image,
    pub(crate) touched: ChangedKeys,
}

impl Replay {
    /// Starts the replay of the entry with raft index `metadata_offset`.
    #[must_use]
    pub fn new(from: Arc<Image>, metadata_offset: i64) -> Self {
        let to = from.at(metadata_offset);
        Self {
            from,
            to,
            touched: ChangedKeys::default(),
        }
    }

    /// The image with all records applied so far.
    #[must_use]
    pub fn image(&self) -> &Image {
        &self.to
    }

    /// Finishes the replay.
    #[must_use]
    pub fn finish(self) -> Delta {
        Delta {
            from: self.from,
            to: Arc::new(self.to),
            touched: self.touched,
        }
    }

    /// Applies one record.
    ///
    /// # Errors
    /// If the record is unsupported or contradicts the image. The node must then stop.
    pub fn apply(&mut self, record: &MetadataRecord) -> Result<(), ReplayError> {
        let not_served = |record, feature| Err(ReplayError::NotServed { record, feature });

        match record {
            MetadataRecord::RegisterBroker(record) => self.register_broker(record),
            MetadataRecord::UnregisterBroker(record) => {
                self.registered(record.broker_id, record.broker_epoch)?;
                self.to.brokers.remove_mut(&BrokerId(record.broker_id));
                self.end_partition_budget(BrokerId(record.broker_id));
                Ok(())
            }
            MetadataRecord::BrokerRegistrationChange(record) => self.change_registration(record),
            MetadataRecord::FenceBroker(record) => {
                self.registered(record.id, record.epoch)?.fenced = true;
                Ok(())
            }
            MetadataRecord::UnfenceBroker(record) => {
                self.registered(record.id, record.epoch)?.fenced = false;
                Ok(())
            }
            MetadataRecord::RegisterController(record) => {
                self.register_controller(record);
                Ok(())
            }
            MetadataRecord::UnregisterController(record) => {
                self.unregister_controller(record.controller_id)
            }
            MetadataRecord::Topic(record) => self.create_topic(record),
            MetadataRecord::RemoveTopic(record) => self.remove_topic(TopicId(record.topic_id)),
            MetadataRecord::Partition(record) => self.create_partition(record),
            MetadataRecord::PartitionChange(record) => self.change_partition(record),
            MetadataRecord::ClearElr(record) => self.clear_eligible_replicas(&record.topic_name),
            MetadataRecord::Config(record) => self.set_config(record),
            MetadataRecord::FeatureLevel(record) => self.set_feature_level(record),
            MetadataRecord::DohleState(record) => self.change_dohle_state(record),
            MetadataRecord::Mirror(record) => self.change_mirrors(record),
            MetadataRecord::Bucket(record) => self.set_bucket_tokens(record),
            MetadataRecord::ProducerIds(record) => self.give_producer_ids(record),
            // The first has no content. The second concerns a ZooKeeper migration, which every
            // KRaft cluster has completed or never needed.
            MetadataRecord::NoOp(_) | MetadataRecord::ZkMigrationState(_) => Ok(()),
            // Each entry is applied as a whole, so no change ever spans several entries.
            MetadataRecord::BeginTransaction(_) => {
                not_served("BeginTransactionRecord", "metadata transactions")
            }
            MetadataRecord::EndTransaction(_) => {
                not_served("EndTransactionRecord", "metadata transactions")
            }
            MetadataRecord::AbortTransaction(_) => {
                not_served("AbortTransactionRecord", "metadata transactions")
            }
            MetadataRecord::AccessControlEntry(record) => self.add_acl(record),
            MetadataRecord::RemoveAccessControlEntry(record) => self.remove_acl(record),
            MetadataRecord::UserScramCredential(record) => {
                self.set_credential(record);
                Ok(())
            }
            MetadataRecord::RemoveUserScramCredential(record) => self.remove_credential(record),
            MetadataRecord::ClientQuota(record) => {
                self.set_quota(record);
                Ok(())
            }
            MetadataRecord::DelegationToken(record) => {
                self.set_token(record);
                Ok(())
            }
            MetadataRecord::RemoveDelegationToken(record) => {
                self.remove_token(record);
                Ok(())
            }
        }
    }

    fn register_broker(&mut self, record: &RegisterBrokerRecord) -> Result<(), ReplayError> {
        let impossible = |field| ReplayError::ImpossibleField {
            record: "RegisterBrokerRecord",
            field,
        };

        if record.broker_id < 0 {
            return Err(impossible("BrokerId"));
        }
        if record.is_migrating_zk_broker {
            return Err(impossible("IsMigratingZkBroker"));
        }

        let id = BrokerId(record.broker_id);
        let epoch = record.broker_epoch;

        // The same incarnation may register again to update its registration, and keeps its epoch.
        let amends = |broker: &&BrokerImage| {
            broker.epoch.0 == epoch && broker.incarnation_id == record.incarnation_id
        };
        let amended = self.to.broker(id).filter(amends);

        // Apache Kafka's checkpoints forget the epochs of unregistered brokers. So voters that were converted from
        // different checkpoints agree only on those of the registered ones.
        let next = self
            .to
            .brokers()
            .map(|broker| broker.epoch.0.saturating_add(1))
            .max()
            .unwrap_or(0);

        if amended.is_none() && epoch < next {
            return Err(ReplayError::BrokerEpochUsed {
                broker: id,
                epoch,
                next,
            });
        }

        let endpoints = record.end_points.iter().map(|endpoint| BrokerEndpoint {
            name: endpoint.name.clone(),
            host: endpoint.host.clone(),
            port: endpoint.port,
            security_protocol: endpoint.security_protocol,
        });

        let features = record.features.iter().map(|feature| {
            (
                feature.name.clone(),
                FeatureRange {
                    min: feature.min_supported_version,
                    max: feature.max_supported_version,
                },
            )
        });

        let image = BrokerImage {
            id,
            epoch: BrokerEpoch(epoch),
            incarnation_id: record.incarnation_id,
            endpoints: endpoints.collect(),
            features: features.collect(),
            rack: record.rack.clone(),
            fenced: record.fenced,
            in_controlled_shutdown: record.in_controlled_shutdown,
            log_directories: directories(&record.log_dirs),
            cordoned_log_directories: record.cordoned_log_dirs.as_deref().map(directories),
            registered_at: self.to.metadata_offset,
        };

        self.to.brokers.insert_mut(id, image);
        self.end_partition_budget(id);
        self.to.next_broker_epoch = self.to.next_broker_epoch.max(epoch.saturating_add(1));
        self.touched.brokers.insert(id);

        Ok(())
    }

    /// Returns the registration that a record changes.
    fn registered(&mut self, id: i32, epoch: i64) -> Result<&mut BrokerImage, ReplayError> {
        let id = BrokerId(id);
        if self
            .to
            .broker(id)
            .is_none_or(|broker| broker.epoch.0 != epoch)
        {
            return Err(ReplayError::UnknownRegistration { broker: id, epoch });
        }

        self.touched.brokers.insert(id);
        Ok(self
            .to
            .brokers
            .get_mut(&id)
            .expect("the broker was just found"))
    }

    fn change_registration(
        &mut self,
        record: &BrokerRegistrationChangeRecord,
    ) -> Result<(), ReplayError> {
        let impossible = |field| {
            Err(ReplayError::ImpossibleField {
                record: "BrokerRegistrationChangeRecord",
                field,
            })
        };

        let fenced = match record.fenced {
            0 => None,
            1 => Some(true),
            -1 => Some(false),
            _ => return impossible("Fenced"),
        };

        let in_controlled_shutdown = match record.in_controlled_shutdown {
            0 => false,
            1 => true,
            _ => return impossible("InControlledShutdown"),
        };
        let broker = self.registered(record.broker_id, record.broker_epoch)?;
        broker.fenced = fenced.unwrap_or(broker.fenced);
        broker.in_controlled_shutdown |= in_controlled_shutdown;

        if !record.log_dirs.is_empty() {
            broker.log_directories = directories(&record.log_dirs);
        }

        if let Some(cordoned) = &record.cordoned_log_dirs {
            broker.cordoned_log_directories = Some(directories(cordoned));
        }

        Ok(())
    }

    fn register_controller(&mut self, record: &RegisterControllerRecord) {
        let endpoints = record.end_points.iter().map(|endpoint| BrokerEndpoint {
            name: endpoint.name.clone(),
            host: endpoint.host.clone(),
            port: endpoint.port,
            security_protocol: endpoint.security_protocol,
        });

        let features = record.features.iter().map(|feature| {
            (
                feature.name.clone(),
                FeatureRange {
                    min: feature.min_supported_version,
                    max: feature.max_supported_version,
                },
            )
        });

        let id = record.controller_id;
        let incarnation_id = record.incarnation_id;
        let image = ControllerImage {
            id,
            incarnation_id,
            endpoints: endpoints.collect(),
            features: features.collect(),
        };

        self.to.controllers.insert_mut(id, image);
        self.end_admitted_stop(id);
        self.touched.controllers.insert(id);
    }

    fn unregister_controller(&mut self, id: i32) -> Result<(), ReplayError> {
        if !self.to.controllers.remove_mut(&id) {
            return Err(ReplayError::ImpossibleField {
                record: "UnregisterControllerRecord",
                field: "ControllerId",
            });
        }

        self.end_admitted_stop(id);
        self.touched.controllers.insert(id);
        Ok(())
    }

    fn create_topic(&mut self, record: &TopicRecord) -> Result<(), ReplayError> {
        let name = TopicName::from(record.name.as_str());
        let id = TopicId(record.topic_id);
        if id.0.is_zero() {
            return Err(ReplayError::ImpossibleField {
                record: "TopicRecord",
                field: "TopicId",
            });
        }

        if self.to.topic(&name).is_some() || self.to.topic_by_id(id).is_some() {
            return Err(ReplayError::TopicExists {
                name: record.name.clone(),
                id,
            });
        }

        let topic = TopicImage {
            id,
            name: name.clone(),
            partitions: RedBlackTreeMapSync::new_sync(),
        };

        if can_collide(&name) {
            let key = colliding_name(&name);
            let mut names = self
                .to
                .colliding_names
                .get(&key)
                .cloned()
                .unwrap_or_default();

            names.push(name.clone());
            names.sort_unstable();
            self.to.colliding_names.insert_mut(key, names);
        }

        self.to.topic_names.insert_mut(id, name.clone());
        self.to.topics.insert_mut(name, Arc::new(topic));
        self.touched.touch_topic(id);
        Ok(())
    }

    fn remove_topic(&mut self, id: TopicId) -> Result<(), ReplayError> {
        let Some(name) = self.to.topic_names.get(&id).cloned() else {
            return Err(ReplayError::UnknownTopic(id));
        };

        let counts = Arc::make_mut(&mut self.to.partition_counts);
        self.to.topics[&name]
            .partitions()
            .for_each(|(_, partition)| counts.remove(partition));
        self.to.topic_names.remove_mut(&id);
        self.to.topics.remove_mut(&name);
        self.end_mirror_topic(id);

        if can_collide(&name) {
            let key = colliding_name(&name);
            let mut names = self
                .to
                .colliding_names
                .get(&key)
                .cloned()
                .unwrap_or_default();

            names.retain(|other| *other != name);

            if names.is_empty() {
                self.to.colliding_names.remove_mut(&key);
            } else {
                self.to.colliding_names.insert_mut(key, names);
            }
        }

        if self
            .to
            .configs
            .remove_mut(&ConfigResource::Topic(name.clone()))
        {
            self.touched.topic_configs.insert(name);
        }

        self.touched.touch_topic(id);
        Ok(())
    }

    /// Inserts or replaces a partition.
    fn put_partition(&mut self, id: TopicId, index: PartitionIndex, partition: PartitionImage) {
        let name = self
            .to
            .topic_names
            .get(&id)
            .expect("the topic was just found");
        let topic = Arc::make_mut(
            self.to
                .topics
                .get_mut(name)
                .expect("every topic id maps to an existing topic"),
        );

        let counts = Arc::make_mut(&mut self.to.partition_counts);
        counts.add(&partition);

        if let Some(replaced) = topic.partition(index) {
            counts.remove(replaced);
        }

        topic.partitions.insert_mut(index, partition);
        self.touched.touch_partition(id, index);
    }

    /// Finds a partition of a topic that must exist.
    fn partition(
        &self,
        id: TopicId,
        index: PartitionIndex,
    ) -> Result<Option<&PartitionImage>, ReplayError> {
        Ok(self
            .to
            .topic_by_id(id)
            .ok_or(ReplayError::UnknownTopic(id))?
            .partition(index))
    }

    /// Returns the partitions of a topic, to change their epochs. Anything else would make the counts wrong.
    pub(crate) fn partitions_of(
        &mut self,
        id: TopicId,
    ) -> Result<&mut RedBlackTreeMapSync<PartitionIndex, PartitionImage>, ReplayError> {
        let name = self
            .to
            .topic_names
            .get(&id)
            .ok_or(ReplayError::UnknownTopic(id))?;
        let topic = self
            .to
            .topics
            .get_mut(name)
            .expect("every topic id maps to an existing topic");
        self.touched.touch_topic(id);

        Ok(&mut Arc::make_mut(topic).partitions)
    }

    fn create_partition(&mut self, record: &PartitionRecord) -> Result<(), ReplayError> {
        let topic = TopicId(record.topic_id);
        let partition = PartitionIndex(record.partition_id);
        let impossible = |reason| ReplayError::ImpossiblePartition {
            topic,
            partition,
            reason,
        };

        if partition.0 < 0 {
            return Err(impossible("its index is negative"));
        }

        let directories = if record.directories.is_empty() {
            vec![DirectoryId::MIGRATING; record.replicas.len()]
        } else {
            directories(&record.directories)
        };
        let image = PartitionImage {
            replicas: brokers(&record.replicas),
            directories,
            isr: brokers(&record.isr),
            removing_replicas: brokers(&record.removing_replicas),
            adding_replicas: brokers(&record.adding_replicas),
            leader: leader(record.leader),
            leader_recovery_state: LeaderRecoveryState::from_code(record.leader_recovery_state)
                .ok_or_else(|| impossible("its leader's recovery state is unknown"))?,
            leader_epoch: LeaderEpoch(record.leader_epoch),
            partition_epoch: PartitionEpoch(record.partition_epoch),
            eligible_leader_replicas: brokers(
                record
                    .eligible_leader_replicas
                    .as_deref()
                    .unwrap_or_default(),
            ),
            last_known_elr: brokers(record.last_known_elr.as_deref().unwrap_or_default()),
        };

        check(&image).map_err(impossible)?;

        if self.partition(topic, partition)?.is_some() {
            return Err(impossible("it already exists"));
        }

        self.put_partition(topic, partition, image);
        Ok(())
    }

    fn change_partition(&mut self, record: &PartitionChangeRecord) -> Result<(), ReplayError> {
        let topic = TopicId(record.topic_id);
        let partition = PartitionIndex(record.partition_id);
        let impossible = |reason| ReplayError::ImpossiblePartition {
            topic,
            partition,
            reason,
        };

        let current = self
            .partition(topic, partition)?
            .ok_or(ReplayError::UnknownPartition { topic, partition })?;
        let mut image = current.clone();
        let change = |list: &mut Vec<BrokerId>, new: &Option<Vec<i32>>| {
            if let Some(new) = new {
                *list = brokers(new);
            }
        };
        change(&mut image.replicas, &record.replicas);
        change(&mut image.isr, &record.isr);
        change(&mut image.removing_replicas, &record.removing_replicas);

        change(&mut image.adding_replicas, &record.adding_replicas);
        change(
            &mut image.eligible_leader_replicas,
            &record.eligible_leader_replicas,
        );
        change(&mut image.last_known_elr, &record.last_known_elr);

        if let Some(new) = &record.directories {
            image.directories = directories(new);
        }

        if record.leader_recovery_state != RECOVERY_STATE_UNCHANGED {
            image.leader_recovery_state =
                LeaderRecoveryState::from_code(record.leader_recovery_state)
                    .ok_or_else(|| impossible("its leader's recovery state is unknown"))?;
        }

        if record.leader != LEADER_UNCHANGED {
            image.leader = leader(record.leader);
            image.leader_epoch.0 = image.leader_epoch.0.wrapping_add(1);
        }

        image.partition_epoch.0 = image.partition_epoch.0.wrapping_add(1);
        check(&image).map_err(impossible)?;
        self.put_partition(topic, partition, image);
        Ok(())
    }

    /// Clears the eligible replicas of one topic, or of all if the name is empty.
    fn clear_eligible_replicas(&mut self, name: &str) -> Result<(), ReplayError> {
        let concerned: Vec<Arc<TopicImage>> = if name.is_empty() {
            self.to.topics().cloned().collect()
        } else {
            vec![Arc::clone(self.to.topic(name).ok_or_else(|| {
                ReplayError::UnknownTopicName(name.to_owned())
            })?)]
        };

        for topic in concerned {
            for (index, partition) in topic.partitions() {
                let is_clear = partition.eligible_leader_replicas.is_empty()
                    && partition.last_known_elr.is_empty();

                // With an empty ISR, only these replicas are known to have the records. Kafka forgets them even then,
                // and the partition stays offline until an unclean election.
                if is_clear || partition.isr.is_empty() {
                    continue;
                }

                let mut image = partition.clone();
                image.eligible_leader_replicas.clear();
                image.last_known_elr.clear();
                image.partition_epoch.0 += 1;
                self.put_partition(topic.id, index, image);
            }
        }

        Ok(())
    }

    fn set_config(&mut self, record: &ConfigRecord) -> Result<(), ReplayError> {
        let resource =
            ConfigResource::from_type_and_name(record.resource_type, &record.resource_name)
                .ok_or_else(|| ReplayError::ConfigResource {
                    resource_type: record.resource_type,
                    name: record.resource_name.clone(),
                })?;

        match &resource {
            ConfigResource::Topic(name) if self.to.topic(name).is_none() => {
                return Err(ReplayError::UnknownTopicName(record.resource_name.clone()));
            }
            ConfigResource::Topic(name) => {
                self.touched.topic_configs.insert(name.clone());
            }
            ConfigResource::Broker(id) => {
                self.touched.broker_configs.insert(*id);
            }
            ConfigResource::ClientMetrics(name) => {
                self.touched.client_metrics.insert(name.clone());
            }
            ConfigResource::Group(name) => {
                self.touched.group_configs.insert(name.clone());
            }
        }

        let mut configs = self
            .to
            .configs
            .get(&resource)
            .cloned()
            .unwrap_or_else(RedBlackTreeMapSync::new_sync);

        match &record.value {
            Some(value) => configs.insert_mut(record.name.clone(), value.clone()),
            None => {
                configs.remove_mut(&record.name);
            }
        }

        if configs.is_empty() {
            self.to.configs.remove_mut(&resource);
        } else {
            self.to.configs.insert_mut(resource, configs);
        }

        Ok(())
    }

    fn set_feature_level(&mut self, record: &FeatureLevelRecord) -> Result<(), ReplayError> {
        let level = record.feature_level;
        if !features::is_supported(&record.name, level) {
            return Err(ReplayError::FeatureLevel {
                feature: record.name.clone(),
                level,
            });
        }

        if level == 0 {
            self.to.features.remove_mut(&record.name);
        } else {
            self.to.features.insert_mut(record.name.clone(), level);
        }

        self.touched.features.insert(record.name.clone());

        Ok(())
    }

    fn give_producer_ids(&mut self, record: &ProducerIdsRecord) -> Result<(), ReplayError> {
        let said = record.next_producer_id;
        let next = self.to.next_producer_id;
        if said <= next {
            return Err(ReplayError::ProducerIdsUsed { said, next });
        }

        self.to.next_producer_id = said;
        self.touched.producer_ids = true;
        Ok(())
    }
}

fn can_collide(name: &str) -> bool {
    name.contains(['.', '_'])
}

fn brokers(ids: &[i32]) -> Vec<BrokerId> {
    ids.iter().copied().map(BrokerId).collect()
}

fn directories(ids: &[Uuid]) -> Vec<DirectoryId> {
    ids.iter().copied().map(DirectoryId).collect()
}

fn leader(id: i32) -> Option<BrokerId> {
    (id != NO_LEADER).then_some(BrokerId(id))
}

/// Checks the invariants of a partition.
fn check(partition: &PartitionImage) -> Result<(), &'static str> {
    let is_replica = |id: &BrokerId| partition.replicas.contains(id);

    if partition.replicas.is_empty() {
        return Err("it has no replicas");
    }
    if partition.directories.len() != partition.replicas.len() {
        return Err("it does not have one directory per replica");
    }

    if !partition.isr.iter().all(is_replica) {
        return Err("its ISR contains a broker that is not a replica");
    }
    if !partition.leader.iter().all(is_replica) {
        return Err("its leader is not one of its replicas");
    }

    Ok(())
}
