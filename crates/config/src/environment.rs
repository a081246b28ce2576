//! Settings from environment variables, named as in Apache Kafka's container image: `KAFKA_LOG_DIRS` sets `log.dirs`.
//! So does `KAFKA_CFG_LOG_DIRS`, as in Bitnami's.

use std::collections::BTreeMap;

use crate::dynamic_rules::listener_property;
use crate::property::{Scope, properties};
use crate::remote_storage::{BUCKET_PREFIX, METADATA_PREFIX};
use crate::settings::{Origin, Settings};

/// What became of the environment variables whose names start with `KAFKA_`.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct EnvironmentSettings {
    /// Variables that set a property.
    pub used: Vec<String>,
    /// Variables that name no property of a node, such as `KAFKA_HEAP_OPTS` and `KAFKA_HOME`.
    pub ignored: Vec<String>,
}

impl Settings {
    /// Sets the properties that environment variables name, over the file. Empty variables count as not set.
    ///
    /// Without `listeners` from a file or a variable, the node listens on all interfaces with the names and ports of
    /// `KAFKA_ADVERTISED_LISTENERS`, as that image does: the built-in `localhost` could not be reached there.
    pub fn set_environment(
        &mut self,
        variables: impl IntoIterator<Item = (String, String)>,
    ) -> EnvironmentSettings {
        let mut report = EnvironmentSettings::default();
        let variables: BTreeMap<String, String> = variables.into_iter().collect();
        let name_of = |variable: &str| {
            let name = variable.strip_prefix("KAFKA_")?;
            Some(property_name(name.strip_prefix("CFG_").unwrap_or(name)))
        };
        let mut prefixes = vec![BUCKET_PREFIX.1.to_owned(), METADATA_PREFIX.1.to_owned()];
        prefixes.extend(self.get(BUCKET_PREFIX.0).map(|prefix| prefix.value.clone()));

        let set_here = variables
            .iter()
            .filter(|(variable, _)| name_of(variable).as_deref() == Some(BUCKET_PREFIX.0));
        prefixes.extend(
            set_here
                .map(|(_, prefix)| prefix.trim().to_owned())
                .filter(|prefix| !prefix.is_empty()),
        );

        for (variable, value) in variables {
            let Some(name) = name_of(&variable) else {
                continue;
            };
            if value.trim().is_empty() {
                continue;
            }

            if !is_known(&name) && !prefixes.iter().any(|prefix| name.starts_with(prefix)) {
                report.ignored.push(variable);
                continue;
            }

            self.set(
                &name,
                &value,
                Origin::Variable {
                    name: variable.clone(),
                },
            );

            report.used.push(variable);
        }

        if self
            .get("listeners")
            .is_some_and(|listeners| listeners.origin == Origin::BuiltIn)
            && let Some(advertised) = self.get("advertised.listeners").cloned()
        {
            self.set(
                "listeners",
                &without_hosts(&advertised.value),
                advertised.origin,
            );
        }

        report
    }
}

/// The property that a variable names: `_` stands for a dot, `__` for an underscore, `___` for a hyphen.
fn property_name(variable: &str) -> String {
    variable
        .to_lowercase()
        .replace('_', ".")
        .replace("...", "-")
        .replace("..", "_")
}

fn is_known(name: &str) -> bool {
    [Scope::Broker, Scope::Authorizer, Scope::Dohle]
        .into_iter()
        .any(|scope| properties().find(scope, name).is_some())
        || listener_property(name).is_some()
        || name.starts_with("config.providers.")
}

/// Turns `NAME://host:port` entries into `NAME://:port`.
fn without_hosts(listeners: &str) -> String {
    let without_host = |entry: &str| {
        let parts = entry
            .split_once("://")
            .and_then(|(name, address)| Some((name, address.rsplit_once(':')?.1)));
        parts.map_or_else(
            || entry.to_owned(),
            |(name, port)| format!("{name}://:{port}"),
        )
    };

    listeners
        .split(',')
        .map(without_host)
        .collect::<Vec<_>>()
        .join(",")
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::listener::AdvertisedAddress;
    use crate::server_config::ServerConfig;

    fn with(variables: &[(&str, &str)]) -> (Settings, EnvironmentSettings) {
        let mut settings = Settings::built_in();
        let variables = variables
            .iter()
            .map(|(name, value)| ((*name).to_owned(), (*value).to_owned()));
        let report = settings.set_environment(variables);
        (settings, report)
    }

    #[test]
    fn names_follow_kafkas_image() {
        for (variable, name) in [
            ("ABC_DEF", "abc.def"),
            ("ABC___DEF", "abc-def"),
            ("ABC__DEF", "abc_def"),
        ] {
            assert_eq!(property_name(variable), name);
        }
    }

    /// The variables of the example for one node that comes with Apache Kafka's image.
    #[test]
    fn example_of_kafkas_image_starts() {
        let (settings, report) = with(&[
            ("KAFKA_NODE_ID", "1"),
            (
                "KAFKA_LISTENER_SECURITY_PROTOCOL_MAP",
                "CONTROLLER:PLAINTEXT,PLAINTEXT:PLAINTEXT,PLAINTEXT_HOST:PLAINTEXT",
            ),
            (
                "KAFKA_ADVERTISED_LISTENERS",
                "PLAINTEXT_HOST://localhost:9092,PLAINTEXT://broker:19092",
            ),
            ("KAFKA_PROCESS_ROLES", "broker,controller"),
            ("KAFKA_CONTROLLER_QUORUM_VOTERS", "1@broker:29093"),
            (
                "KAFKA_LISTENERS",
                "CONTROLLER://:29093,PLAINTEXT_HOST://:9092,PLAINTEXT://:19092",
            ),
            ("KAFKA_INTER_BROKER_LISTENER_NAME", "PLAINTEXT"),
            ("KAFKA_CONTROLLER_LISTENER_NAMES", "CONTROLLER"),
            ("CLUSTER_ID", "4L6g3nShT-eMCtK--X86sw"),
            ("KAFKA_OFFSETS_TOPIC_REPLICATION_FACTOR", "1"),
            ("KAFKA_GROUP_INITIAL_REBALANCE_DELAY_MS", "0"),
            ("KAFKA_TRANSACTION_STATE_LOG_MIN_ISR", "1"),
            ("KAFKA_TRANSACTION_STATE_LOG_REPLICATION_FACTOR", "1"),
            ("KAFKA_LOG_DIRS", "/tmp/kraft-combined-logs"),
        ]);

        assert_eq!((report.used.len(), report.ignored.len()), (13, 0));

        let (config, warnings) = ServerConfig::resolve(&settings).unwrap();
        assert_eq!(warnings.len(), 0, "{warnings:?}");
        assert_eq!(
            (
                config.listeners.len(),
                config.group_initial_rebalance_delay_ms
            ),
            (2, 0)
        );
        assert_eq!(
            config.log_dirs,
            [std::path::PathBuf::from("/tmp/kraft-combined-logs")]
        );
    }

    #[test]
    fn names_of_bitnamis_image_are_accepted() {
        let (settings, report) = with(&[
            ("KAFKA_CFG_NODE_ID", "7"),
            ("KAFKA_CFG_MESSAGE_MAX_BYTES", "5000"),
        ]);
        assert_eq!((report.used.len(), report.ignored.len()), (2, 0));

        let config = ServerConfig::resolve(&settings).unwrap().0;
        assert_eq!((config.node_id.0, config.message_max_bytes), (7, 5000));
    }

    #[test]
    fn variables_that_name_no_property_are_ignored() {
        let (settings, report) = with(&[
            ("KAFKA_HOME", "/opt/kafka"),
            ("KAFKA_VERSION", "4.3.1"),
            ("KAFKA_HEAP_OPTS", "-Xmx1G"),
            // What Kubernetes sets for a service called kafka.
            ("KAFKA_PORT", "tcp://10.0.0.1:9092"),
            ("KAFKA_LOG_DIR", ""),
            ("PATH", "/bin"),
        ]);

        assert_eq!(settings, Settings::built_in());
        assert_eq!(
            report.ignored,
            [
                "KAFKA_HEAP_OPTS",
                "KAFKA_HOME",
                "KAFKA_PORT",
                "KAFKA_VERSION"
            ]
        );
    }

    #[test]
    fn advertised_listeners_open_their_ports() {
        let (settings, _) = with(&[(
            "KAFKA_ADVERTISED_LISTENERS",
            "PLAINTEXT://kafka.example:19092",
        )]);
        let listeners = ServerConfig::resolve(&settings).unwrap().0.listeners;
        assert_eq!(
            (listeners[0].host.as_deref(), listeners[0].port),
            (None, 19092)
        );

        let address = AdvertisedAddress::Address {
            host: "kafka.example".to_owned(),
            port: 19092,
        };
        assert_eq!(listeners[0].advertised, address);
    }

    #[test]
    fn errors_name_the_variable() {
        let errors = ServerConfig::resolve(&with(&[("KAFKA_NODE_ID", "\"1\"")]).0)
            .unwrap_err()
            .to_string();
        assert!(
            errors.starts_with("KAFKA_NODE_ID: Invalid value \"1\" for configuration node.id"),
            "{errors}"
        );
        assert!(
            errors.ends_with("the quotes are part of the value: remove them"),
            "{errors}"
        );
    }
}
