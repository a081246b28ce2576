//! The rules for a node's settings of tiered storage. The bucket checks the names and values of its own settings.

use super::Resolution;
use crate::mirror_config::NamePatterns;
use crate::remote_storage::{
    BACKUP_TOPICS, BUCKET_PREFIX, COPY_MAX_AGE, METADATA_PREFIX, SYSTEM_ENABLE,
};
use crate::settings::Setting;
use crate::topic_config::TopicConfig;

const CLASS: &str = "remote.log.storage.manager.class.name";
/// The plug-ins whose settings the built-in bucket understands.
const CLASSES: [&str; 2] = [
    "io.aiven.kafka.tieredstorage.RemoteStorageManager",
    "org.apache.kafka.server.log.remote.storage.LocalTieredStorage",
];
const COPY_MAX_AGE_MIN_MS: i64 = 1000;

impl<'a> Resolution<'a> {
    fn has_prefix(&self, name: &str, (property, default): (&str, &str)) -> bool {
        name.starts_with(
            self.settings
                .get(property)
                .map_or(default, |setting| &setting.value),
        )
    }

    /// Whether Kafka would pass a setting to a plug-in for tiered storage.
    pub(super) fn is_for_plug_in(&self, name: &str) -> bool {
        self.has_prefix(name, BUCKET_PREFIX) || self.has_prefix(name, METADATA_PREFIX)
    }

    /// Warns if such a setting has no effect or a likely mistake. The value is never shown.
    pub(super) fn note_for_plug_in(&mut self, name: &'a str, setting: &Setting) {
        if !self.warns_of_file {
            return;
        }

        let is_enabled = self
            .settings
            .get(SYSTEM_ENABLE)
            .is_some_and(|it| it.value.eq_ignore_ascii_case("true"));

        if !self.has_prefix(name, BUCKET_PREFIX) {
            self.not_served
                .entry("the bucket holds the metadata of remote segments")
                .or_default()
                .push(name);
        } else if !is_enabled {
            self.not_served
                .entry("remote.log.storage.system.enable is false")
                .or_default()
                .push(name);
        } else if let Some(slip) = &setting.slip {
            self.warnings
                .push(format!("{}: {name}: {slip}", setting.origin));
        }
    }

    pub(super) fn check_remote_storage(&mut self) {
        let age_ms = self
            .settings
            .get(COPY_MAX_AGE)
            .and_then(|age| age.value.parse::<i64>().ok());
        self.require(
            COPY_MAX_AGE,
            age_ms.is_none_or(|ms| ms == -1 || ms >= COPY_MAX_AGE_MIN_MS),
            || format!("{COPY_MAX_AGE} must be at least {COPY_MAX_AGE_MIN_MS}, or -1 for no limit"),
        );

        if let Some(Err(error)) = self
            .settings
            .get(BACKUP_TOPICS)
            .map(|topics| NamePatterns::parse(&topics.value))
        {
            self.require(BACKUP_TOPICS, false, || {
                format!("{BACKUP_TOPICS} is invalid: {error}")
            });
        }

        let defaults = TopicConfig::of_broker(&self.values);
        if !defaults.remote_log_storage_system_enable {
            return;
        }

        let class = self.values.get(CLASS).text().unwrap_or_default();
        self.require(CLASS, class.is_empty() || CLASSES.contains(&class.as_str()), || {
            format!(
                "{CLASS}={class} is not supported: Java classes cannot be loaded. Remove it, and describe the bucket \
                 with the rsm.config.* settings"
            )
        });

        // Dynamic settings are checked when they change.
        if self.warns_of_file {
            for limits in [defaults.size_limits(), defaults.time_limits()] {
                if let Err(error) = limits.check_retention("log.") {
                    self.require(
                        &format!("log.local.retention.{}", limits.unit),
                        false,
                        || error.to_string(),
                    );
                }
            }
        }
    }
}
