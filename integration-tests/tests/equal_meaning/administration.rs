//! Random requests to a controller of Apache Kafka, as administrators and brokers send them. The brokers exist only in
//! these requests, so they fail far more often than real ones could. An observer follows the log, and its image guides
//! the requests.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Instant;

use anyhow::{Result, anyhow, bail, ensure};
use dohle_integration_tests::nodes::CLUSTER_ID;
use dohle_integration_tests::waiting::PATIENCE;
use dohle_metadata::config_resource_type::{BROKER, CLIENT_METRICS, TOPIC};
use dohle_metadata::{Image, PartitionImage, TopicImage, features};
use dohle_model::{BrokerId, Uuid};
use dohle_protocol::messages as m;
use dohle_quorum::{KafkaObserver, Observation};
use dohle_seams::RandomnessExt;
use dohle_seams::simulated::SeededRandomness;

use super::connection::Connection;

const BROKERS: i32 = 4;
const TOPICS_MAX: usize = 6;
/// The number of steps between two looks at the log.
const STEPS_UNOBSERVED: u64 = 3;

pub(crate) struct Administration {
    random: SeededRandomness,
    observer: KafkaObserver,
    image: Arc<Image>,
    /// Every image that the observer has handed out, by offset.
    pub(crate) observed: BTreeMap<i64, Image>,
}

impl Administration {
    pub(crate) fn new(seed: u64) -> Self {
        let image = Arc::<Image>::default();
        let observer = KafkaObserver::new(CLUSTER_ID, Arc::clone(&image), -1);
        Self {
            random: SeededRandomness::new(seed),
            observer,
            image,
            observed: BTreeMap::new(),
        }
    }

    /// Administers one life of the controller. The observer finds the new leader, and then starts over as after a
    /// change-over.
    pub(crate) fn run(&mut self, address: &str, steps: u64) -> Result<()> {
        let mut kafka = Connection::open(address)?;
        self.observe(&mut kafka)?;
        self.observer = KafkaObserver::new(
            CLUSTER_ID,
            Arc::clone(&self.image),
            self.observer.view().leader_epoch.into(),
        );
        self.observe(&mut kafka)?;

        for step in 0..steps {
            if self.below(2) == 0 {
                self.act_as_broker(&mut kafka)?
            } else {
                self.act_as_administrator(&mut kafka)?
            }

            if step % STEPS_UNOBSERVED == 0 {
                // Something to observe, whatever Kafka has refused.
                set(
                    &mut kafka,
                    CLIENT_METRICS,
                    "step",
                    "interval.ms",
                    Some((1000 + step).to_string()),
                )?;

                self.observe(&mut kafka)?;
            }
        }

        Ok(())
    }

    /// Waits for the next change. An idle controller writes a record twice a second.
    fn observe(&mut self, kafka: &mut Connection) -> Result<()> {
        let deadline = Instant::now() + PATIENCE;
        loop {
            let response = kafka.call(&self.observer.question())?;
            match self
                .observer
                .on_response(&response)
                .map_err(|reason| anyhow!(reason))?
            {
                Observation::Followed(Some((change, end))) => {
                    self.observed.insert(end.offset, Image::clone(&change.to));
                    self.image = change.to;
                    return Ok(());
                }
                Observation::Failed(reason) => bail!(reason),
                other => ensure!(
                    Instant::now() < deadline,
                    "the observer does not get beyond {other:?}"
                ),
            }
        }
    }

    fn below(&self, limit: i32) -> i32 {
        i32::try_from(self.random.below(limit.unsigned_abs().into())).unwrap_or(0)
    }

    fn any<T>(&self, items: impl IntoIterator<Item = T>) -> Option<T> {
        items.into_iter().min_by_key(|_| self.below(i32::MAX))
    }

    fn partition(&self) -> Option<(&TopicImage, i32, &PartitionImage)> {
        self.any(self.image.partitions())
            .map(|(topic, index, partition)| (&**topic, index.0, partition))
    }

    fn epoch_of(&self, broker: i32) -> i64 {
        self.image
            .broker(BrokerId(broker))
            .map_or(-1, |broker| broker.epoch.0)
    }

    fn act_as_broker(&self, kafka: &mut Connection) -> Result<()> {
        let broker_id = 10 + self.below(BROKERS);
        let broker_epoch = self.epoch_of(broker_id);
        let directory = |number: i32| {
            Uuid((1000 + u128::from((broker_id * 2 + number).unsigned_abs())).to_be_bytes())
        };

        let heartbeat = m::BrokerHeartbeatRequest {
            broker_id,
            broker_epoch,
            current_metadata_offset: i64::MAX,
            want_fence: false,
            ..Default::default()
        };

        let is_leaving = self
            .image
            .broker(BrokerId(broker_id))
            .is_none_or(|broker| broker.in_controlled_shutdown);

        match self.below(40) {
            0 if is_leaving => kafka.send(m::UnregisterBrokerRequest { broker_id }),
            choice if choice < 3 || (is_leaving && choice < 15) => {
                kafka.send(m::BrokerHeartbeatRequest {
                    want_shut_down: true,
                    ..heartbeat
                })?;
                self.register(kafka, broker_id, vec![directory(1), directory(0)])
            }
            3..=6 => kafka.send(m::BrokerHeartbeatRequest {
                want_fence: true,
                ..heartbeat
            }),
            7 => kafka.send(m::BrokerHeartbeatRequest {
                offline_log_dirs: vec![directory(1)],
                ..heartbeat
            }),
            8 => kafka.send(m::BrokerHeartbeatRequest {
                cordoned_log_dirs: Some(vec![directory(1)]),
                ..heartbeat
            }),
            9 => kafka.send(m::AllocateProducerIdsRequest {
                broker_id,
                broker_epoch,
            }),
            10..=12 => {
                use m::assign_replicas_to_dirs_request::{DirectoryData, PartitionData, TopicData};

                let Some((topic, partition_index, _)) = self.partition() else {
                    return Ok(());
                };

                let topics = vec![TopicData {
                    topic_id: topic.id.0,
                    partitions: vec![PartitionData { partition_index }],
                }];
                let directories = vec![DirectoryData {
                    id: directory(self.below(2)),
                    topics,
                }];

                kafka.send(m::AssignReplicasToDirsRequest {
                    has_lost_end: false,
                    broker_id,
                    broker_epoch,
                    directories,
                })
            }
            13..=24 => self.change_isr(kafka),
            _ => kafka.send(heartbeat),
        }
    }

    fn register(&self, kafka: &mut Connection, broker_id: i32, log_dirs: Vec<Uuid>) -> Result<()> {
        use m::broker_registration_request::{Feature, Listener};

        let features = kafka
            .versions
            .supported_features
            .iter()
            .map(|feature| Feature {
                name: feature.name.clone(),
                min_supported_version: feature.min_version,
                max_supported_version: feature.max_version,
            });

        let listener = Listener {
            name: "PLAINTEXT".to_owned(),
            host: "localhost".to_owned(),
            port: 9092,
            security_protocol: 0,
        };

        let request = m::BrokerRegistrationRequest {
            broker_id,
            cluster_id: CLUSTER_ID.to_owned(),
            // At times the same process registers again.
            incarnation_id: Uuid((1000 + u128::from(self.random.below(3))).to_be_bytes()),
            listeners: vec![listener],
            features: features.collect(),
            rack: None,
            is_migrating_zk_broker: false,
            log_dirs,
            previous_broker_epoch: if self.below(2) == 0 {
                self.epoch_of(broker_id)
            } else {
                -1
            },
        };

        kafka.send(request)
    }

    fn change_isr(&self, kafka: &mut Connection) -> Result<()> {
        use m::alter_partition_request::{BrokerState, PartitionData, TopicData};

        let Some((topic, partition_index, state)) = self.partition() else {
            return Ok(());
        };
        let Some(leader) = state.leader else {
            return Ok(());
        };

        let isr = state
            .replicas
            .iter()
            .filter(|id| **id == leader || (self.image.is_active(**id) && self.below(4) > 0));
        let partition = PartitionData {
            partition_index,
            leader_epoch: state.leader_epoch.0,
            partition_epoch: state.partition_epoch.0,
            new_isr_with_epochs: isr
                .map(|id| BrokerState {
                    broker_id: id.0,
                    broker_epoch: self.epoch_of(id.0),
                })
                .collect(),
            ..Default::default()
        };

        let topics = vec![TopicData {
            topic_id: topic.id.0,
            partitions: vec![partition],
        }];

        kafka.send(m::AlterPartitionRequest {
            broker_id: leader.0,
            broker_epoch: self.epoch_of(leader.0),
            topics,
        })
    }

    fn act_as_administrator(&self, kafka: &mut Connection) -> Result<()> {
        let value = (self.below(4) > 0).then(|| (1 + self.below(3)).to_string());
        let choice = self.below(24);
        let Some((topic, partition_index, _)) = self.partition() else {
            return self.create_topic(kafka);
        };
        if choice <= 3 {
            return self.create_topic(kafka);
        }

        let name = topic.name.as_str().to_owned();

        match choice {
            4 => {
                let topics = vec![m::delete_topics_request::DeleteTopicState {
                    name: None,
                    topic_id: topic.id.0,
                }];

                kafka.send(m::DeleteTopicsRequest {
                    topics,
                    timeout_ms: 30_000,
                    ..Default::default()
                })
            }
            5 => {
                let count = partition_index + 2;
                let topics = vec![m::create_partitions_request::CreatePartitionsTopic {
                    name,
                    count,
                    assignments: None,
                }];

                kafka.send(m::CreatePartitionsRequest {
                    topics,
                    timeout_ms: 30_000,
                    validate_only: false,
                })
            }
            6..=8 => set(kafka, TOPIC, &name, "min.insync.replicas", value),
            9 => set(kafka, BROKER, "", "min.insync.replicas", value),
            10 => set(
                kafka,
                BROKER,
                &(10 + self.below(BROKERS)).to_string(),
                "log.cleaner.threads",
                value,
            ),
            11..=13 => {
                use m::alter_partition_reassignments_request::{
                    ReassignablePartition, ReassignableTopic,
                };

                let first = self.below(BROKERS);
                let replicas = value.map(|_| {
                    (0..2 + self.below(2))
                        .map(|next| 10 + (first + next) % BROKERS)
                        .collect()
                });
                let topics = vec![ReassignableTopic {
                    name,
                    partitions: vec![ReassignablePartition {
                        partition_index,
                        replicas,
                    }],
                }];

                kafka.send(m::AlterPartitionReassignmentsRequest {
                    topics,
                    ..Default::default()
                })
            }
            14 | 15 => {
                let election_type = i8::from(choice == 15);
                kafka.send(m::ElectLeadersRequest {
                    election_type,
                    topic_partitions: None,
                    timeout_ms: 30_000,
                })
            }
            16 => {
                let feature = self.any([
                    features::GROUP_VERSION,
                    features::SHARE_VERSION,
                    features::TRANSACTION_VERSION,
                ]);
                let update = m::update_features_request::FeatureUpdateKey {
                    feature: feature.unwrap_or_default().to_owned(),
                    max_version_level: i16::from(value.is_some()),
                    upgrade_type: 1 + i8::from(self.below(2) == 0),
                    ..Default::default()
                };

                kafka.send(m::UpdateFeaturesRequest {
                    feature_updates: vec![update],
                    ..Default::default()
                })
            }
            _ => self.change_account(kafka),
        }
    }

    /// No name is used twice. Whether a topic inherits the settings of a deleted one differs even between Kafka's own
    /// nodes.
    fn create_topic(&self, kafka: &mut Connection) -> Result<()> {
        use m::create_topics_request::{CreatableTopic, CreatableTopicConfig};

        if self.image.topic_count() >= TOPICS_MAX {
            return Ok(());
        }

        let topic = CreatableTopic {
            name: format!("t{}", self.below(i32::MAX)),
            num_partitions: 1 + self.below(3),
            replication_factor: 2 + i16::from(self.below(2) == 0),
            assignments: Vec::new(),
            configs: vec![CreatableTopicConfig {
                name: "min.insync.replicas".to_owned(),
                value: Some("2".to_owned()),
            }],
        };

        kafka.send(m::CreateTopicsRequest {
            topics: vec![topic],
            ..Default::default()
        })
    }

    fn change_account(&self, kafka: &mut Connection) -> Result<()> {
        use m::alter_client_quotas_request::{EntityData, EntryData, OpData};

        use m::alter_user_scram_credentials_request::{
            ScramCredentialDeletion, ScramCredentialUpsertion,
        };

        let name = format!("user{}", self.below(3));
        let mechanism = 1 + i8::from(self.below(2) == 0);

        match self.below(6) {
            0 | 1 => {
                let creation = m::create_acls_request::AclCreation {
                    resource_type: 2,
                    resource_name: format!("t{}", self.below(3)),
                    resource_pattern_type: 2 + mechanism,
                    principal: format!("User:{name}"),
                    host: "*".to_owned(),
                    operation: 3,
                    permission_type: 3,
                };

                kafka.send(m::CreateAclsRequest {
                    creations: vec![creation],
                })
            }
            2 => {
                let filter = m::delete_acls_request::DeleteAclsFilter {
                    resource_type_filter: 1,
                    resource_name_filter: None,
                    pattern_type_filter: 1,
                    principal_filter: Some(format!("User:{name}")),
                    host_filter: None,
                    operation: 1,
                    permission_type: 1,
                };

                kafka.send(m::DeleteAclsRequest {
                    filters: vec![filter; 2],
                })
            }
            3 => {
                let entity_name = (self.below(3) > 0).then_some(name);
                let entity = vec![EntityData {
                    entity_type: "user".to_owned(),
                    entity_name,
                }];

                let value = f64::from(1 + self.below(1000));
                let remove = self.below(3) == 0;
                let entries = vec![EntryData {
                    entity,
                    ops: vec![OpData {
                        key: "producer_byte_rate".to_owned(),
                        value,
                        remove,
                    }],
                }];

                kafka.send(m::AlterClientQuotasRequest {
                    entries,
                    validate_only: false,
                })
            }
            4 => {
                let salt = name.clone().into();
                let salted_password = vec![7; 32].into();
                let upsertions = vec![ScramCredentialUpsertion {
                    name,
                    mechanism,
                    iterations: 4096,
                    salt,
                    salted_password,
                }];

                kafka.send(m::AlterUserScramCredentialsRequest {
                    upsertions,
                    deletions: Vec::new(),
                })
            }
            _ => {
                let deletions = vec![ScramCredentialDeletion { name, mechanism }];
                kafka.send(m::AlterUserScramCredentialsRequest {
                    upsertions: Vec::new(),
                    deletions,
                })
            }
        }
    }
}

/// Sets a property, or deletes it.
fn set(
    kafka: &mut Connection,
    resource_type: i8,
    resource: &str,
    name: &str,
    value: Option<String>,
) -> Result<()> {
    use m::incremental_alter_configs_request::{AlterConfigsResource, AlterableConfig};

    let configs = vec![AlterableConfig {
        name: name.to_owned(),
        config_operation: i8::from(value.is_none()),
        value,
    }];
    let resources = vec![AlterConfigsResource {
        resource_type,
        resource_name: resource.to_owned(),
        configs,
    }];

    kafka.send(m::IncrementalAlterConfigsRequest {
        resources,
        validate_only: false,
    })
}
