//! What clients may not change while a topic is mirrored or read-only.

use std::collections::BTreeMap;

use dohle_config::MirrorConfig;
use dohle_metadata::{ConfigResource, Image};
use dohle_protocol::ErrorCode;
use dohle_protocol::mirrors::MirrorState;

use crate::config_changes::NewValue;
use crate::decision::ApiError;

/// Checks that a client may add partitions to a topic.
///
/// # Errors
/// POLICY_VIOLATION, with the remedy.
pub(crate) fn check_new_partitions(image: &Image, name: &str) -> Result<(), ApiError> {
    let Some(topic) = image.topic(name) else { return Ok(()) };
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
    /// `None` if there is no such mirror, or if this release cannot use its settings.
    pub fn get(&mut self, image: &Image, name: &str) -> Option<&MirrorConfig> {
        let configs = &image.mirrors().get(name)?.configs;
        if self.0.get(name).is_none_or(|(known, _)| known != configs) {
            self.0.retain(|name, _| image.mirrors().get(name).is_some());
            self.0.insert(name.to_owned(), (configs.clone(), MirrorConfig::parse(configs).ok()));
        }
        self.0.get(name)?.1.as_ref()
    }

    /// Refuses a change of a topic's settings that its mirror would undo.
    ///
    /// # Errors
    /// POLICY_VIOLATION, with the remedy.
    pub(crate) fn check_change(
        &mut self,
        image: &Image,
        resource: &ConfigResource,
        changed: &[NewValue],
    ) -> Result<(), ApiError> {
        let ConfigResource::Topic(topic) = resource else { return Ok(()) };
        let mirrored = image.topic(topic).and_then(|topic| image.mirrors().topic(topic.id));
        let Some(mirrored) = mirrored.filter(|it| it.state.follows_source()) else { return Ok(()) };
        let Some(config) = self.get(image, &mirrored.mirror_name) else { return Ok(()) };
        let is_copied = |name: &str| config.copies_topic_config(name) && !mirrored.keeps_setting(name);
        let Some((name, _)) = changed.iter().find(|(name, _)| is_copied(name)) else { return Ok(()) };
        let message = format!(
            "The mirror {} copies {name} of the topic {topic}. Change it at the source, or add it to \
             mirror.topic.properties.exclude with `dohle mirror alter`.",
            mirrored.mirror_name
        );
        Err(ApiError::new(ErrorCode::PolicyViolation, message))
    }
}
