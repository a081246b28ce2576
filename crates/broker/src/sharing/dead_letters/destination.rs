//! Decides from the metadata where the dead letters of a share partition go.

use dohle_config::{ServerConfig, ShareGroupConfig, TopicConfig};
use dohle_metadata::{Image, features};
use dohle_model::{BrokerId, PartitionIndex, TopicId, TopicName};
use dohle_protocol::messages::create_topics_request::{CreatableTopic, CreatableTopicConfig};

use super::WriteError;
use super::problems::Problem;

/// The setting with which a topic accepts dead letters.
const GROUP_ENABLE: &str = "errors.deadletterqueue.group.enable";

/// A group's dead-letter topic.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum Destination {
    Existing(Target),
    /// The topic does not exist, and may be created.
    Missing(TopicName),
}

/// The partition that receives the letters.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Target {
    pub(super) topic: TopicName,
    pub(super) topic_id: TopicId,
    pub(super) partition: PartitionIndex,
    pub(super) leader: BrokerId,
    /// The size of the largest batch that the topic accepts.
    pub(super) batch_bytes_max: usize,
    /// Whether letters contain the key and the value of their records.
    pub(super) copies_records: bool,
}

/// Finds the destination for a group's letters from the partition `source` of any topic.
pub(super) fn find(
    image: &Image,
    server: &ServerConfig,
    group_id: &str,
    source: PartitionIndex,
) -> Result<Destination, WriteError> {
    let group = ShareGroupConfig::resolve(server, &image.group_overrides(group_id));
    let name = match group.dead_letter_topic {
        Some(name) if features::has_dead_letter_queues(image) => name,
        _ => return Err(WriteError::Unwanted),
    };

    check(image, server, &name).map_err(|problem| WriteError::Transient(problem.reason))?;

    let Some(topic) = image.topic(&name) else {
        return Ok(Destination::Missing(name));
    };

    let partition_count = i32::try_from(topic.partition_count()).unwrap_or(i32::MAX);
    let partition = PartitionIndex(source.0 % partition_count.max(1));
    let Some(leader) = topic
        .partition(partition)
        .and_then(|partition| partition.leader)
    else {
        return Err(WriteError::Transient(format!(
            "the partition {name}-{partition} has no leader"
        )));
    };

    let config = TopicConfig::resolve(&server.topic_defaults, &image.topic_overrides(&name));
    Ok(Destination::Existing(Target {
        topic: name,
        topic_id: topic.id,
        partition,
        leader,
        batch_bytes_max: batch_bytes_max(&config),
        copies_records: group.dead_letter_copy_record_enable,
    }))
}

/// Checks that a topic accepts dead letters, or may be created for them.
pub(super) fn check(image: &Image, server: &ServerConfig, name: &TopicName) -> Result<(), Problem> {
    let prefix = &server.errors_deadletterqueue_topic_name_prefix;
    let is_enabled = |value: &str| value.trim().eq_ignore_ascii_case("true");

    if !name.starts_with(prefix.as_str()) {
        let reason = format!(
            "the name {name} does not start with {prefix} (errors.deadletterqueue.topic.name.prefix)"
        );
        Err(Problem {
            cause: "prefix",
            reason,
        })
    } else if image.topic(name).is_none() {
        if server.errors_deadletterqueue_auto_create_topics_enable {
            return Ok(());
        }

        let reason = format!(
            "the topic {name} does not exist, and errors.deadletterqueue.auto.create.topics.enable is false"
        );
        Err(Problem {
            cause: "missing",
            reason,
        })
    } else if image
        .topic_override(name, GROUP_ENABLE)
        .is_some_and(is_enabled)
    {
        Ok(())
    } else {
        Err(Problem {
            cause: "not_enabled",
            reason: format!("the topic {name} does not have {GROUP_ENABLE}=true"),
        })
    }
}

/// The size of the largest batch that a topic accepts.
pub(super) fn batch_bytes_max(config: &TopicConfig) -> usize {
    usize::try_from(config.max_message_bytes.min(config.segment_bytes)).unwrap_or(0)
}

/// A dead-letter topic with the controller's default numbers of partitions and replicas.
pub(super) fn creatable(name: &TopicName) -> CreatableTopic {
    let config = |(name, value): (&str, &str)| CreatableTopicConfig {
        name: name.to_owned(),
        value: Some(value.to_owned()),
    };

    CreatableTopic {
        name: name.to_string(),
        num_partitions: -1,
        replication_factor: -1,
        configs: [
            (GROUP_ENABLE, "true"),
            ("message.timestamp.type", "CreateTime"),
        ]
        .map(config)
        .to_vec(),
        ..CreatableTopic::default()
    }
}

#[cfg(test)]
mod tests {
    use dohle_config::Settings;
    use dohle_metadata::config_resource_type::{GROUP, TOPIC};
    use dohle_model::Uuid;
    use dohle_protocol::records::metadata::{
        ConfigRecord, FeatureLevelRecord, MetadataRecord, PartitionRecord, TopicRecord,
    };

    use super::*;

    const TOPIC_ID: Uuid = Uuid([7; 16]);

    fn config(resource_type: i8, resource: &str, name: &str, value: &str) -> MetadataRecord {
        let resource_name = resource.to_owned();
        let name = name.to_owned();
        let value = Some(value.to_owned());
        ConfigRecord {
            resource_type,
            resource_name,
            name,
            value,
        }
        .into()
    }

    fn level(feature_level: i16) -> MetadataRecord {
        FeatureLevelRecord {
            name: features::SHARE_VERSION.to_owned(),
            feature_level,
        }
        .into()
    }

    fn named(topic: &str) -> MetadataRecord {
        config(GROUP, "workers", "errors.deadletterqueue.topic.name", topic)
    }

    /// The destination in a cluster whose topic `dlq.jobs` has a leader for the first of its two partitions.
    fn find_after(
        changes: &[MetadataRecord],
        setting: Option<&str>,
        source: i32,
    ) -> Result<Destination, WriteError> {
        let partition = |partition_id, leader| {
            let replicas = vec![3];
            let isr = vec![3];
            PartitionRecord {
                partition_id,
                topic_id: TOPIC_ID,
                replicas,
                isr,
                leader,
                ..Default::default()
            }
            .into()
        };

        let topic = TopicRecord {
            name: "dlq.jobs".to_owned(),
            topic_id: TOPIC_ID,
        }
        .into();

        let enabled = config(TOPIC, "dlq.jobs", GROUP_ENABLE, "true");
        let records = [
            level(2),
            topic,
            partition(0, 3),
            partition(1, -1),
            enabled,
            named("dlq.jobs"),
        ];

        let image = Image::from_records(0, &[&records, changes].concat()).unwrap();
        let mut settings = Settings::built_in();
        setting
            .into_iter()
            .for_each(|setting| settings.set_override(setting).unwrap());

        find(
            &image,
            &ServerConfig::resolve(&settings).unwrap().0,
            "workers",
            PartitionIndex(source),
        )
    }

    #[test]
    fn target_is_the_source_partition_modulo_the_partition_count() {
        let target = Target {
            topic: "dlq.jobs".into(),
            topic_id: TopicId(TOPIC_ID),
            partition: PartitionIndex(0),
            leader: BrokerId(3),
            batch_bytes_max: 5000,
            copies_records: false,
        };

        let limit = config(TOPIC, "dlq.jobs", "max.message.bytes", "5000");
        assert_eq!(
            find_after(&[limit], None, 4),
            Ok(Destination::Existing(target))
        );

        let waiting = WriteError::Transient("the partition dlq.jobs-1 has no leader".to_owned());
        assert_eq!(find_after(&[], None, 5), Err(waiting));
    }

    #[test]
    fn letters_are_given_up_only_with_the_queue() {
        for change in [level(1), named("")] {
            assert_eq!(find_after(&[change], None, 0), Err(WriteError::Unwanted));
        }
    }

    #[test]
    fn wrong_settings_are_transient_errors_that_name_the_cause() {
        for (change, words) in [
            (named("jobs"), "does not start with dlq."),
            (
                named("dlq.other"),
                "errors.deadletterqueue.auto.create.topics.enable is false",
            ),
            (
                config(TOPIC, "dlq.jobs", GROUP_ENABLE, "false"),
                "errors.deadletterqueue.group.enable=true",
            ),
        ] {
            let found = find_after(&[change], None, 0);
            assert!(
                matches!(&found, Err(WriteError::Transient(reason)) if reason.contains(words)),
                "{found:?}"
            );
        }
    }

    #[test]
    fn missing_topic_is_created_only_with_the_prefix() {
        let create = Some("errors.deadletterqueue.auto.create.topics.enable=true");
        assert_eq!(
            find_after(&[named("dlq.other")], create, 0),
            Ok(Destination::Missing("dlq.other".into()))
        );
        assert!(matches!(
            find_after(&[named("other")], create, 0),
            Err(WriteError::Transient(_))
        ));
    }
}
