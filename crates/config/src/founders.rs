//! The settings with which an empty node finds its place by itself: the founders of its cluster, and an id from its
//! host name.

use crate::resolution::parse_voter;
use crate::server_config::ServerConfig;
use crate::settings::{ConfigError, Settings};

pub(crate) const FOUNDERS: &str = "controller.quorum.founders";
pub(crate) const CLUSTER_ID: &str = "cluster.id";
const OFFSET: &str = "node.id.offset";

/// The entries of `controller.quorum.founders`.
pub(crate) fn entries(text: &str) -> impl Iterator<Item = &str> {
    text.split(',')
        .map(str::trim)
        .filter(|entry| !entry.is_empty())
}

impl ServerConfig {
    /// The ids, hosts and ports in `controller.quorum.founders`, sorted by id. Empty if the storage tool formats this
    /// node.
    #[must_use]
    pub fn founders(&self) -> Vec<(i32, String, u16)> {
        let text = self
            .static_values()
            .get(FOUNDERS)
            .map_or("", String::as_str);
        let founders = entries(text).filter_map(|entry| parse_voter(entry).ok());
        let mut founders: Vec<_> = founders
            .filter_map(|(id, host, port)| Some((i32::try_from(id).ok()?, host, port)))
            .collect();
        founders.sort();

        founders
    }

    /// The id with which this node formats empty log directories (`cluster.id`). `None` without founders.
    #[must_use]
    pub fn id_of_founded_cluster(&self) -> Option<&str> {
        let id = self.static_values().get(CLUSTER_ID)?;
        if self.founders().is_empty() {
            return None;
        }

        Some(id.trim())
    }
}

/// Why `node.id.offset` leads to no id. The texts are the first label of the host name.
#[derive(Debug, thiserror::Error)]
enum NodeIdError {
    #[error("{OFFSET} takes the place of node.id: remove one of them")]
    AlreadySet,
    #[error("{OFFSET} must be a number of at least 0")]
    InvalidOffset,
    #[error("{OFFSET} needs a host name that ends with a number, but this host is named {0}")]
    NoNumber(String),
    #[error("{OFFSET} plus the number in the host name {0} is too large for a node.id")]
    TooLarge(String),
}

impl Settings {
    /// Sets `node.id` to `node.id.offset` plus the number that ends the first label of the host name. Does nothing
    /// without an offset. An error is reported when the settings are resolved.
    pub fn derive_node_id(&mut self, host_name: &str) {
        let Some(setting) = self.get(OFFSET).cloned() else {
            return;
        };

        let is_written = |name: &str| {
            self.get(name)
                .is_some_and(|id| id.origin != crate::Origin::BuiltIn)
        };
        let id = if is_written("node.id") || is_written("broker.id") {
            Err(NodeIdError::AlreadySet)
        } else {
            node_id(&setting.value, host_name)
        };

        match id {
            Ok(id) => self.set("node.id", &id.to_string(), setting.origin),
            Err(error) => self.errors.push((
                "node.id".to_owned(),
                ConfigError::new(setting.origin, error.to_string()),
            )),
        }
    }
}

fn node_id(offset: &str, host_name: &str) -> Result<i32, NodeIdError> {
    let offset = offset
        .trim()
        .parse::<i32>()
        .ok()
        .filter(|offset| *offset >= 0);
    let offset = offset.ok_or(NodeIdError::InvalidOffset)?;

    let label = host_name.split('.').next().unwrap_or_default();
    let digits = &label[label
        .trim_end_matches(|character: char| character.is_ascii_digit())
        .len()..];
    if digits.is_empty() {
        return Err(NodeIdError::NoNumber(label.to_owned()));
    }

    let id = digits
        .parse::<i32>()
        .ok()
        .and_then(|ordinal| ordinal.checked_add(offset));
    id.ok_or_else(|| NodeIdError::TooLarge(label.to_owned()))
}

#[cfg(test)]
mod tests {
    use super::*;

    const NODE: &str = "process.roles=broker,controller\nlisteners=PLAINTEXT://:9092,CONTROLLER://:9093\n\
                        controller.listener.names=CONTROLLER\n";

    fn resolve(lines: &str, host_name: &str) -> Result<(ServerConfig, Vec<String>), String> {
        let mut settings =
            Settings::from_properties("s", format!("{NODE}{lines}").as_bytes()).unwrap();
        settings.derive_node_id(host_name);
        ServerConfig::resolve(&settings).map_err(|errors| errors.to_string())
    }

    #[test]
    fn founders_imply_the_bootstrap_servers_and_automatic_joining() {
        let lines =
            "node.id.offset=100\ncluster.id=abc\ncontroller.quorum.founders=101@b:2, 100@a:1\n";
        let (config, warnings) = resolve(lines, "dohle3-12.dohle.svc2").unwrap();
        assert_eq!(
            (config.node_id.0, config.id_of_founded_cluster(), warnings),
            (112, Some("abc"), Vec::new())
        );
        assert_eq!(
            config.founders(),
            [(100, "a".to_owned(), 1), (101, "b".to_owned(), 2)]
        );
        assert_eq!(
            config.controller_addresses,
            [("b".to_owned(), 2), ("a".to_owned(), 1)]
        );
        assert!(config.controller_quorum_auto_join_enable);
    }

    #[test]
    fn only_a_single_node_keeps_one_replica_for_internal_topics() {
        for (overrides, replicas) in [
            ("num.partitions=3", 1),
            ("cluster.id=abc controller.quorum.founders=1@a:1", 1),
            ("node.id=7 controller.quorum.voters=7@a:1", 1),
            ("controller.quorum.bootstrap.servers=a:1", 1),
            (
                "cluster.id=abc controller.quorum.founders=1@a:1,2@b:1,3@c:1",
                3,
            ),
            ("cluster.id=abc controller.quorum.founders=2@b:1", 3),
            ("controller.quorum.voters=1@a:1,2@b:1,3@c:1", 3),
            ("controller.quorum.bootstrap.servers=a:1,b:1,c:1", 3),
            (
                "controller.quorum.bootstrap.servers=a:1 controller.quorum.auto.join.enable=true",
                3,
            ),
            (
                "process.roles=broker controller.quorum.bootstrap.servers=a:1",
                3,
            ),
            (
                "process.roles=broker controller.quorum.bootstrap.servers=a:1 offsets.topic.replication.factor=1",
                1,
            ),
        ] {
            let mut settings = Settings::built_in();
            overrides
                .split(' ')
                .for_each(|text| settings.set_override(text).unwrap());
            settings.drop_single_node_defaults_in_cluster();

            let config = ServerConfig::resolve(&settings).unwrap().0;
            assert_eq!(
                config.value("offsets.topic.replication.factor").as_i64(),
                Some(replicas),
                "{overrides}"
            );

            let is_single = replicas == 1 && !overrides.contains("process.roles");
            assert_eq!(
                config.log_dir_reserve_bytes_max(),
                if is_single { 64 << 20 } else { 2 << 30 },
                "{overrides}"
            );
        }
    }

    #[test]
    fn wrong_settings_are_named() {
        let founders = "cluster.id=abc\ncontroller.quorum.founders=0@a:1\n";
        for (lines, host_name, words) in [
            (
                format!("{founders}node.id.offset=0"),
                "dohle",
                "this host is named dohle",
            ),
            (
                format!("{founders}node.id.offset=1"),
                "n2147483647",
                "too large",
            ),
            (format!("{founders}node.id.offset=-1"), "n1", "at least 0"),
            (
                format!("{founders}node.id.offset=0\nnode.id=1"),
                "n1",
                "remove one of them",
            ),
            (
                format!("{founders}node.id=0\ncontroller.quorum.voters=0@a:1"),
                "",
                "remove controller.quorum.voters",
            ),
            (
                "node.id=0\ncontroller.quorum.founders=0@a:1".to_owned(),
                "",
                "needs cluster.id",
            ),
            (
                "node.id=0\ncluster.id=a\ncontroller.quorum.founders=a:1".to_owned(),
                "",
                "ID@HOST:PORT",
            ),
            (
                "node.id=0\ncluster.id=a\ncontroller.quorum.founders=0@a:1,0@b:1".to_owned(),
                "",
                "node 0 twice",
            ),
        ] {
            let errors = resolve(&lines, host_name).unwrap_err();
            assert!(errors.contains(words), "{lines}: {errors}");
        }

        let (config, warnings) = resolve(
            "node.id=0\ncluster.id=a\ncontroller.quorum.voters=0@a:1",
            "",
        )
        .unwrap();
        assert_eq!((config.id_of_founded_cluster(), warnings.len()), (None, 1));
    }
}
