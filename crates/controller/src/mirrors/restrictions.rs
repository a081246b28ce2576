//! What clients may not change while a topic is mirrored or read-only.

use std::collections::BTreeMap;

use dohle_config::{MirrorConfig, TopicConfig};
use dohle_metadata::mirrors::CLEANUP_POLICY;
use dohle_metadata::{ConfigResource, Image};
use dohle_protocol::ErrorCode;
use dohle_protocol::mirrors::MirrorState;

use crate::config_changes::NewValue;
use crate::decision::{ApiError, Context};

/// Checks that a client may add partitions to a topic.
///
/// # Errors
/// POLICY_VIOLATION, with the remedy.
pub(crate) fn check_new_partitions(image: &Image, name: &str) -> Result<(), ApiError> {
    let Some(topic) = image.topic(name) else {
        return Ok(());
    };

    let message = match image.mirrors().topic(topic.id) {
        Some(mirrored) if mirrored.state != MirrorState::Stopped => {
            format!(
                "The topic {name} belongs to the mirror {}. Add the partitions at its source.",
                mirrored.mirror_name
            )
        }
        _ if image.mirrors().is_read_only(topic.id) => {
            format!("The topic {name} is read-only. Run `dohle mirror writable` first.")
        }
        _ => return Ok(()),
    };

    Err(ApiError::new(ErrorCode::PolicyViolation, message))
}

/// The parsed settings of mirrors, kept because compiling their patterns takes long.
#[derive(Debug, Default)]
pub struct MirrorConfigs(BTreeMap<String, (BTreeMap<String, String>, Option<MirrorConfig>)>);

impl MirrorConfigs {
    /// The settings of a mirror. `None` if there is no such mirror, or if this release cannot use its settings.
    pub fn get(&mut self, image: &Image, name: &str) -> Option<&MirrorConfig> {
        let configs = &image.mirrors().get(name)?.configs;
        if self.0.get(name).is_none_or(|(known, _)| known != configs) {
            self.0.retain(|name, _| image.mirrors().get(name).is_some());
            self.0.insert(
                name.to_owned(),
                (configs.clone(), MirrorConfig::parse(configs).ok()),
            );
        }

        self.0.get(name)?.1.as_ref()
    }

    /// Refuses a change of a topic's settings that its mirror would undo.
    ///
    /// # Errors
    /// POLICY_VIOLATION, with the remedy.
    pub(crate) fn check_change(
        &mut self,
        context: &Context<'_>,
        resource: &ConfigResource,
        changed: &[NewValue],
    ) -> Result<(), ApiError> {
        let ConfigResource::Topic(topic) = resource else {
            return Ok(());
        };

        let image = context.image;
        let mirrored = image
            .topic(topic)
            .and_then(|topic| image.mirrors().topic(topic.id));
        let Some(mirrored) = mirrored.filter(|it| it.state.follows_source()) else {
            return Ok(());
        };
        let Some(config) = self.get(image, &mirrored.mirror_name) else {
            return Ok(());
        };

        let present = TopicConfig::resolve(
            &context.config.topic_defaults,
            &image.topic_overrides(topic),
        );

        // The mirror of a reversed topic leaves a higher limit alone. Only it knows how low the source's is.
        let stays = |(name, value): &NewValue| {
            let is_raised = value
                .as_ref()
                .is_some_and(|value| present.compare_retention(name, value).is_ge());

            // The mirror leaves it to the operator to give such a topic a policy that removes its older records.
            let is_own_policy = name == CLEANUP_POLICY && mirrored.has_own_retention;
            !config.copies_topic_config(name)
                || (mirrored.keeps_setting(name) && is_raised)
                || is_own_policy
        };

        let Some((name, _)) = changed.iter().find(|change| !stays(change)) else {
            return Ok(());
        };

        let mirror = &mirrored.mirror_name;
        let message = if mirrored.keeps_setting(name) {
            format!(
                "The mirror {mirror} keeps {name} of the topic {topic} at least as high as at its source. To lower it, add \
                 it to mirror.topic.properties.exclude with `dohle mirror alter`."
            )
        } else {
            format!(
                "The mirror {mirror} copies {name} of the topic {topic}. Change it at the source, or add it to \
                 mirror.topic.properties.exclude with `dohle mirror alter`."
            )
        };

        Err(ApiError::new(ErrorCode::PolicyViolation, message))
    }
}
