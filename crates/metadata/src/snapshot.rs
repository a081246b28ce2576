//! Converts an image to records and back, for snapshots.

use std::sync::Arc;

use dohle_model::{BrokerId, DirectoryId, PartitionIndex, TopicId, Uuid};
use dohle_protocol::records::metadata::client_quota_record::EntityData;
use dohle_protocol::records::metadata::register_broker_record::{BrokerEndpoint, BrokerFeature};
use dohle_protocol::records::metadata::register_controller_record::{
    ControllerEndpoint, ControllerFeature,
};
use dohle_protocol::records::metadata::{
    AccessControlEntryRecord, ClientQuotaRecord, ConfigRecord, FeatureLevelRecord, MetadataRecord,
    PartitionRecord, ProducerIdsRecord, RegisterBrokerRecord, RegisterControllerRecord,
    TopicRecord, UnregisterBrokerRecord, UserScramCredentialRecord,
};

use crate::broker_image::BrokerImage;
use crate::controller_image::ControllerImage;
use crate::image::Image;
use crate::replay::Replay;
use crate::replay_error::ReplayError;
use crate::topic_image::PartitionImage;

impl Image {
    /// The records that create this image from an empty one.
    #[must_use]
    pub fn to_records(&self) -> Vec<MetadataRecord> {
        self.records().collect()
    }

    /// Like [`Self::to_records`], but makes those of the partitions one by one. All at once, they take about as much
    /// memory as the image.
    pub fn records(&self) -> impl Iterator<Item = MetadataRecord> {
        let topics = self.topics().flat_map(|topic| {
            let record = TopicRecord {
                name: topic.name.as_str().to_owned(),
                topic_id: topic.id.0,
            };
            let partitions = topic
                .partitions()
                .map(|(index, partition)| partition.to_record(topic.id, index).into());
            std::iter::once(MetadataRecord::from(record)).chain(partitions)
        });

        self.records_before_topics()
            .into_iter()
            .chain(topics)
            .chain(self.records_after_topics())
    }

    /// The first of [`Self::records`]: the feature levels, the nodes, and Dohle's own state.
    #[must_use]
    pub fn records_before_topics(&self) -> Vec<MetadataRecord> {
        let mut records: Vec<MetadataRecord> = Vec::new();
        let features = self.features();
        records.extend(features.map(|(name, feature_level)| {
            MetadataRecord::from(FeatureLevelRecord {
                name: name.to_owned(),
                feature_level,
            })
        }));

        self.broker_records(&mut records);
        records.extend(
            self.controllers()
                .map(|controller| controller_record(controller).into()),
        );
        records.extend(self.dohle_state.to_record());

        records
    }

    fn records_after_topics(&self) -> Vec<MetadataRecord> {
        let mut records: Vec<MetadataRecord> = Vec::new();
        for (resource, configs) in self.configs.iter() {
            let (resource_type, resource_name) = resource.type_and_name();
            records.extend(configs.iter().map(|(name, value)| {
                MetadataRecord::from(ConfigRecord {
                    resource_type,
                    resource_name: resource_name.clone(),
                    name: name.clone(),
                    value: Some(value.clone()),
                })
            }));
        }

        records.extend(self.mirrors.to_records());
        records.extend(
            self.bucket_tokens
                .current
                .map(|_| self.bucket_tokens.to_record()),
        );
        self.access_records(&mut records);

        if self.next_producer_id > 0 {
            records.push(
                ProducerIdsRecord {
                    broker_id: -1,
                    broker_epoch: -1,
                    next_producer_id: self.next_producer_id,
                }
                .into(),
            );
        }

        records
    }

    /// Creates an image from the records of a snapshot, as of the entry with raft index `metadata_offset`.
    ///
    /// # Errors
    /// If a record cannot be replayed.
    pub fn from_records(
        metadata_offset: i64,
        records: &[MetadataRecord],
    ) -> Result<Self, ReplayError> {
        let mut replay = Replay::new(Arc::default(), metadata_offset);
        for record in records {
            replay.apply(record)?;
        }

        Ok(replay.image().clone())
    }

    /// The records of ACLs and accounts.
    fn access_records(&self, records: &mut Vec<MetadataRecord>) {
        records.extend(self.acls.iter().map(|(id, acl)| {
            MetadataRecord::from(AccessControlEntryRecord {
                id,
                resource_type: acl.resource.code(),
                resource_name: acl.name.clone(),
                pattern_type: acl.pattern.code(),
                principal: acl.principal.clone(),
                host: acl.host.clone(),
                operation: acl.operation.code(),
                permission_type: acl.permission.code(),
            })
        }));

        records.extend(
            self.accounts
                .credentials()
                .map(|(name, mechanism, credential)| {
                    MetadataRecord::from(UserScramCredentialRecord {
                        name: name.to_owned(),
                        mechanism,
                        salt: credential.salt.clone().into(),
                        stored_key: credential.stored_key.clone().into(),
                        server_key: credential.server_key.clone().into(),
                        iterations: credential.iterations,
                    })
                }),
        );

        for (entity, limits) in self.accounts.quotas() {
            let part = |(entity_type, entity_name): &(String, Option<String>)| EntityData {
                entity_type: entity_type.clone(),
                entity_name: entity_name.clone(),
            };
            let entity: Vec<EntityData> = entity.iter().map(part).collect();
            records.extend(limits.map(|(key, value)| {
                MetadataRecord::from(ClientQuotaRecord {
                    entity: entity.clone(),
                    key: key.to_owned(),
                    value,
                    remove: false,
                })
            }));
        }

        records.extend(
            self.accounts
                .tokens()
                .map(|token| MetadataRecord::from(token.clone())),
        );
    }

    fn broker_records(&self, records: &mut Vec<MetadataRecord>) {
        let mut brokers: Vec<&BrokerImage> = self.brokers().collect();
        brokers.sort_by_key(|broker| broker.epoch);
        records.extend(brokers.iter().map(|broker| broker_record(broker).into()));

        // Epochs of unregistered brokers must not be reused. Registering and unregistering a
        // broker preserves the last epoch.
        let last = self.next_broker_epoch - 1;
        if last >= 0 && brokers.last().is_none_or(|broker| broker.epoch.0 < last) {
            let free = (0..)
                .find(|id| self.broker(BrokerId(*id)).is_none())
                .expect("there are fewer brokers than ids");
            records.push(
                RegisterBrokerRecord {
                    broker_id: free,
                    broker_epoch: last,
                    ..Default::default()
                }
                .into(),
            );

            records.push(
                UnregisterBrokerRecord {
                    broker_id: free,
                    broker_epoch: last,
                }
                .into(),
            );
        }
    }
}

fn broker_record(broker: &BrokerImage) -> RegisterBrokerRecord {
    let endpoints = broker.endpoints.iter().map(|endpoint| BrokerEndpoint {
        name: endpoint.name.clone(),
        host: endpoint.host.clone(),
        port: endpoint.port,
        security_protocol: endpoint.security_protocol,
    });

    let features = broker.features.iter().map(|(name, range)| BrokerFeature {
        name: name.clone(),
        min_supported_version: range.min,
        max_supported_version: range.max,
    });

    RegisterBrokerRecord {
        broker_id: broker.id.0,
        is_migrating_zk_broker: false,
        incarnation_id: broker.incarnation_id,
        broker_epoch: broker.epoch.0,
        end_points: endpoints.collect(),
        features: features.collect(),
        rack: broker.rack.clone(),
        fenced: broker.fenced,
        in_controlled_shutdown: broker.in_controlled_shutdown,
        log_dirs: uuids(&broker.log_directories),
        cordoned_log_dirs: broker.cordoned_log_directories.as_deref().map(uuids),
    }
}

pub(crate) fn controller_record(controller: &ControllerImage) -> RegisterControllerRecord {
    let endpoints = controller
        .endpoints
        .iter()
        .map(|endpoint| ControllerEndpoint {
            name: endpoint.name.clone(),
            host: endpoint.host.clone(),
            port: endpoint.port,
            security_protocol: endpoint.security_protocol,
        });

    let features = controller
        .features
        .iter()
        .map(|(name, range)| ControllerFeature {
            name: name.clone(),
            min_supported_version: range.min,
            max_supported_version: range.max,
        });

    RegisterControllerRecord {
        controller_id: controller.id,
        incarnation_id: controller.incarnation_id,
        zk_migration_ready: false,
        end_points: endpoints.collect(),
        features: features.collect(),
    }
}

impl PartitionImage {
    /// The record that creates this partition, with its epochs.
    #[must_use]
    pub fn to_record(&self, topic: TopicId, index: PartitionIndex) -> PartitionRecord {
        let ids = |brokers: &[BrokerId]| brokers.iter().map(|id| id.0).collect::<Vec<_>>();
        let unless_empty = |brokers: &[BrokerId]| (!brokers.is_empty()).then(|| ids(brokers));
        PartitionRecord {
            partition_id: index.0,
            topic_id: topic.0,
            replicas: ids(&self.replicas),
            isr: ids(&self.isr),
            removing_replicas: ids(&self.removing_replicas),
            adding_replicas: ids(&self.adding_replicas),
            leader: self.leader.map_or(-1, |leader| leader.0),
            leader_recovery_state: self.leader_recovery_state.code(),
            leader_epoch: self.leader_epoch.0,
            partition_epoch: self.partition_epoch.0,
            directories: uuids(&self.directories),
            eligible_leader_replicas: unless_empty(&self.eligible_leader_replicas),
            last_known_elr: unless_empty(&self.last_known_elr),
        }
    }
}

fn uuids(directories: &[DirectoryId]) -> Vec<Uuid> {
    directories.iter().map(|directory| directory.0).collect()
}
