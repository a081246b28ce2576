//! What a broker does at its start under Apache Kafka's controllers, possibly on the log directories of one of Kafka's
//! brokers.
//!
//! Obstacles are found before the registration, so a broker that is refused has changed nothing, and Kafka can start in
//! its place.

use std::collections::BTreeMap;
use std::net::IpAddr;
use std::path::PathBuf;

use dohle_config::ServerConfig;
use dohle_log::{
    LogDirectory, OLD_MESSAGES_REMEDY, PartitionMetadata, PartitionOrigin, first_old_segment,
};
use dohle_metadata::Image;
use dohle_metadata::joining::{
    Obstacle, feature_obstacles, is_dohle_broker, is_tiered, remote_storage_obstacle,
    tiering_obstacle,
};
use dohle_model::BrokerId;
use dohle_seams::Disk;

use crate::process::listen::{Listen, addresses_of};

/// The broker cannot serve in this cluster.
#[derive(Debug, thiserror::Error)]
#[error(
    "cannot join this cluster of Apache Kafka, and nothing was changed. {}",
    .0.iter().map(Obstacle::to_string).collect::<Vec<_>>().join(" ")
)]
pub struct JoinRefused(Vec<Obstacle>);

/// Looks for obstacles in the broker's own settings.
///
/// # Errors
/// If the broker has remote storage.
pub(super) fn check_settings(config: &ServerConfig) -> Result<(), JoinRefused> {
    if config.remote_log().system_enable {
        Err(JoinRefused(vec![remote_storage_obstacle()]))
    } else {
        Ok(())
    }
}

/// Looks for obstacles in the metadata, and in logs that Kafka has written last. Blocks.
///
/// # Errors
/// Returns all obstacles that were found.
pub(super) fn check(
    image: &Image,
    node_id: BrokerId,
    disk: &dyn Disk,
    directories: &[LogDirectory],
) -> Result<(), JoinRefused> {
    let mut obstacles = feature_obstacles(image.features());

    if !image.broker(node_id).is_some_and(is_dohle_broker) {
        // Kafka may have deleted local segments. Opening such a log would raise its start, and Kafka would later delete
        // the remote ones. The logs of a topic that became tiered while Dohle had them are whole, and only stay
        // offline.
        let tiered = image.topics().filter(|topic| is_tiered(image, &topic.name));
        let placed = tiered.filter(|topic| {
            topic
                .partitions()
                .any(|(_, it)| it.replicas.contains(&node_id))
        });
        obstacles.extend(tiering_obstacle(
            &placed.map(|topic| topic.name.as_str()).collect::<Vec<_>>(),
        ));

        let old = directories
            .iter()
            .find_map(|directory| old_segment(disk, directory));
        obstacles.extend(old.map(|path| Obstacle {
            problem: format!(
                "{} has messages of format 0 or 1, which Dohle cannot read.",
                path.display()
            ),
            remedy: OLD_MESSAGES_REMEDY.to_owned(),
        }));
    }

    if obstacles.is_empty() {
        Ok(())
    } else {
        Err(JoinRefused(obstacles))
    }
}

/// Looks for a segment in an old format. What cannot be read fails when its log is opened.
fn old_segment(disk: &dyn Disk, directory: &LogDirectory) -> Option<PathBuf> {
    let partitions = directory.partitions().ok()?;
    partitions
        .iter()
        .find_map(|partition| first_old_segment(disk, &directory.partition_path(partition)).ok()?)
}

/// Names this cluster in the folders that Kafka has made for topics which were deleted since it stopped. They are then
/// set aside, as Kafka would do, instead of being mistaken for those of another cluster. `image` contains this broker's
/// registration. Blocks.
pub(super) fn claim_deleted_topics(image: &Image, directories: &[LogDirectory]) {
    for directory in directories {
        // What cannot be read or written is reported when the logs are opened.
        for partition in directory.partitions().unwrap_or_default() {
            if let Ok(Some(PartitionMetadata {
                topic_id,
                placed_by: None,
            })) = directory.partition_metadata(&partition)
                && image.topic_by_id(topic_id).is_none()
            {
                let cluster_id = directory.meta().cluster_id.clone();
                let placed_by = Some(PartitionOrigin {
                    cluster_id,
                    metadata_offset: image.metadata_offset(),
                });
                let metadata = PartitionMetadata {
                    topic_id,
                    placed_by,
                };
                if let Err(error) = directory.write_partition_metadata(&partition, &metadata) {
                    tracing::warn!(%partition, %error, "cannot write partition.metadata");
                }
            }
        }
    }
}

/// The host of a broker without the controller role, for its `listeners` that have none of their own. Empty if Dohle's
/// controller is to fill it in.
///
/// Kafka advertises the canonical name of the machine, which clients may check against a certificate. So the name in
/// the last registration stays for as long as it leads to this machine, also once the controllers are Dohle's.
pub(super) async fn own_host(
    image: &Image,
    node_id: BrokerId,
    listeners: &[&str],
    is_under_kafka: bool,
    network: &dyn Listen,
) -> String {
    let endpoints = image
        .broker(node_id)
        .into_iter()
        .flat_map(|broker| &broker.endpoints);
    let hosts: BTreeMap<&str, &str> = endpoints
        .map(|at| (at.name.as_str(), at.host.as_str()))
        .collect();
    let former = listeners
        .iter()
        .find_map(|listener| hosts.get(listener).copied());
    let former = former.filter(|host| is_under_kafka || host.parse::<IpAddr>().is_err());
    if listeners.is_empty() || (former.is_none() && !is_under_kafka) {
        return String::new();
    }

    let Some(name) = network.host_name().await else {
        return String::new();
    };

    if let Some(former) = former {
        let own = addresses_of(&name, network).await;
        if former == name
            || addresses_of(former, network)
                .await
                .iter()
                .any(|address| own.contains(address))
        {
            return former.to_owned();
        }
    }

    if is_under_kafka { name } else { String::new() }
}

#[cfg(test)]
mod tests {
    use std::path::Path;

    use dohle_config::Settings;
    use dohle_log::MetaProperties;
    use dohle_metadata::features::{METADATA_VERSION, READABLE_RECORDS};
    use dohle_model::{DirectoryId, PartitionIndex, TopicId, TopicPartition, Uuid};
    use dohle_protocol::records::metadata::register_broker_record::BrokerFeature;
    use dohle_protocol::records::metadata::{
        ConfigRecord, MetadataRecord, PartitionRecord, RegisterBrokerRecord, TopicRecord,
    };
    use dohle_seams::simulated::SimulatedDisk;

    use super::*;

    const ORDERS: Uuid = Uuid([1; 16]);

    /// A tiered topic with its replica on broker 1, which has registered with `feature`.
    fn image(feature: &str) -> Image {
        let features = vec![BrokerFeature {
            name: feature.to_owned(),
            ..Default::default()
        }];
        let replicas = vec![1];
        let directories = vec![Uuid::ZERO];
        let partition = PartitionRecord {
            partition_id: 0,
            topic_id: ORDERS,
            isr: vec![1],
            leader: 1,
            replicas,
            directories,
            ..Default::default()
        };

        let records = [
            RegisterBrokerRecord {
                broker_id: 1,
                broker_epoch: 1,
                features,
                ..Default::default()
            }
            .into(),
            MetadataRecord::Topic(TopicRecord {
                name: "orders".to_owned(),
                topic_id: ORDERS,
            }),
            MetadataRecord::Partition(partition),
            MetadataRecord::Config(ConfigRecord {
                resource_type: 2,
                resource_name: "orders".to_owned(),
                name: "remote.storage.enable".to_owned(),
                value: Some("true".to_owned()),
            }),
        ];

        Image::from_records(7, &records).unwrap()
    }

    #[test]
    fn remote_storage_is_an_obstacle() {
        let mut settings = Settings::built_in();
        check_settings(&ServerConfig::resolve(&settings).unwrap().0).unwrap();
        settings
            .set_override("remote.log.storage.system.enable=true")
            .unwrap();

        let refusal = check_settings(&ServerConfig::resolve(&settings).unwrap().0)
            .unwrap_err()
            .to_string();
        assert!(
            refusal.contains("remote.log.storage.system.enable is true"),
            "{refusal}"
        );
    }

    #[test]
    fn replica_of_a_tiered_topic_is_an_obstacle_only_if_kafka_had_it_last() {
        let disk = SimulatedDisk::new(1);
        let of_kafka = image(METADATA_VERSION);
        let refusal = check(&of_kafka, BrokerId(1), &*disk, &[])
            .unwrap_err()
            .to_string();
        assert!(refusal.contains("tiered topics: orders."), "{refusal}");

        check(&of_kafka, BrokerId(2), &*disk, &[]).unwrap();
        check(&image(READABLE_RECORDS.0), BrokerId(1), &*disk, &[]).unwrap();
    }

    #[test]
    fn only_folders_of_deleted_topics_are_claimed() {
        let disk = SimulatedDisk::new(1);
        let meta = MetaProperties {
            cluster_id: "c".to_owned(),
            node_id: 1,
            directory_id: DirectoryId(Uuid([9; 16])),
        };
        LogDirectory::format(&*disk, Path::new("/d"), &meta).unwrap();

        let directories = [LogDirectory::open(disk, Path::new("/d")).unwrap()];
        let partitions = [("orders", ORDERS), ("deleted", Uuid([2; 16]))].map(|(name, id)| {
            let partition = TopicPartition {
                topic: name.into(),
                partition: PartitionIndex(0),
            };
            let metadata = PartitionMetadata {
                topic_id: TopicId(id),
                placed_by: None,
            };
            directories[0]
                .make_partition_folder(&partition, &metadata)
                .unwrap();

            partition
        });

        claim_deleted_topics(&image(METADATA_VERSION), &directories);

        let origins = partitions.map(|it| {
            directories[0]
                .partition_metadata(&it)
                .unwrap()
                .unwrap()
                .placed_by
        });

        assert_eq!(
            origins,
            [
                None,
                Some(PartitionOrigin {
                    cluster_id: "c".to_owned(),
                    metadata_offset: 7
                })
            ]
        );
    }
}
