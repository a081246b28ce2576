//! The properties of the nodes.

use std::path::Path;

use anyhow::{Context, bail, ensure};
use dohle_client::Properties;
use dohle_config::{RESERVE_MAX, SMALL_RESERVE, ServerConfig, Settings};
use dohle_seams::live::LiveDisk;

use crate::client_service::{CONSOLE, REGISTRY};
use crate::configuration::HostSource;

/// The properties that `--override` cannot set, with the option that does, if there is one.
const OWN_PROPERTIES: [(&str, Option<&str>); 20] = [
    ("listeners", Some("--port")),
    ("advertised.listeners", Some("--port")),
    ("log.dir", Some("--data")),
    ("log.dirs", Some("--data")),
    ("metadata.log.dir", Some("--data")),
    ("node.id", Some("--nodes")),
    ("node.id.offset", Some("--nodes")),
    ("broker.id", Some("--nodes")),
    ("process.roles", Some("--nodes")),
    ("controller.quorum.voters", Some("--nodes")),
    ("controller.quorum.founders", Some("--nodes")),
    ("controller.quorum.bootstrap.servers", Some("--nodes")),
    ("cluster.id", None),
    ("controller.listener.names", None),
    ("listener.security.protocol.map", None),
    ("inter.broker.listener.name", None),
    ("security.inter.broker.protocol", None),
    ("console.broker.listener.name", None),
    ("registry.broker.listener.name", None),
    ("registry.command.config", None),
];

/// The most controllers, and the most replicas that a topic gets by default.
const COPIES_MAX: usize = 3;

/// Where the nodes of a cluster listen, and what the user has set.
pub(super) struct Layout {
    /// The host that the brokers listen on and advertise.
    pub(super) host: &'static str,
    /// The ports of the broker and the controller of each node, from node 1.
    pub(super) ports: Vec<(u16, u16)>,
    pub(super) overrides: Vec<String>,
}

impl Layout {
    /// The ids of the nodes.
    pub(super) fn ids(&self) -> impl Iterator<Item = u8> + use<> {
        (1..).take(self.ports.len())
    }

    /// The number of controllers. The nodes with ids up to this are controllers. Two controllers would survive no
    /// failure.
    pub(super) fn controller_count(&self) -> usize {
        if self.ports.len() < COPIES_MAX {
            1
        } else {
            COPIES_MAX
        }
    }

    pub(super) fn broker_port(&self, id: u8) -> u16 {
        self.ports[usize::from(id) - 1].0
    }

    pub(super) fn address(&self, id: u8) -> String {
        format!("{}:{}", self.host, self.broker_port(id))
    }

    pub(super) fn bootstrap_servers(&self) -> String {
        self.ids()
            .map(|id| self.address(id))
            .collect::<Vec<_>>()
            .join(",")
    }

    /// The properties of a client of the cluster.
    pub(super) fn client(&self) -> Properties {
        let mut properties = Properties::default();
        properties.set("bootstrap.servers", &self.bootstrap_servers());
        properties
    }

    /// The properties of a node as `NAME=VALUE`. Later ones replace earlier ones.
    pub(super) fn properties(&self, id: u8, log_dir: &Path) -> anyhow::Result<Vec<String>> {
        let log_dir = log_dir.to_str().filter(|path| !path.contains(','));
        let log_dir = log_dir.context("the path of the folder must be UTF-8 without commas")?;
        let node_count = self.ports.len();
        let controllers = &self.ports[..self.controller_count()];
        let voters = controllers
            .iter()
            .zip(1..)
            .map(|((_, port), id)| format!("{id}@127.0.0.1:{port}"));

        let (roles, controller) = match controllers.get(usize::from(id) - 1) {
            Some((_, port)) => (
                "broker,controller",
                format!(",CONTROLLER://127.0.0.1:{port}"),
            ),
            None => ("broker", String::new()),
        };

        let replicas = node_count.min(COPIES_MAX);
        let min_isr = if replicas == COPIES_MAX { 2 } else { 1 };
        let mut properties = vec![
            format!("node.id={id}"),
            format!("process.roles={roles}"),
            format!("listeners=PLAINTEXT://{}{controller}", self.address(id)),
            format!(
                "controller.quorum.voters={}",
                voters.collect::<Vec<_>>().join(",")
            ),
            format!("log.dirs={log_dir}"),
            format!("replication.factor.cap={node_count}"),
            format!("default.replication.factor={replicas}"),
            format!("transaction.state.log.min.isr={min_isr}"),
            format!("share.coordinator.state.topic.min.isr={min_isr}"),
            format!("{RESERVE_MAX}={SMALL_RESERVE}"),
            "group.initial.rebalance.delay.ms=0".to_owned(),
            "group.streams.initial.rebalance.delay.ms=0".to_owned(),
            "monitoring.listener=".to_owned(),
        ];

        for topic in [
            "offsets.topic",
            "transaction.state.log",
            "share.coordinator.state.topic",
        ] {
            // Kafka's 50 partitions each would cost most of the time of a start.
            properties.push(format!("{topic}.num.partitions={node_count}"));
            properties.push(format!("{topic}.replication.factor={replicas}"));
        }

        // The console and the registry run in `dohle dev` itself, so that they survive every node.
        let is_for_nodes = |text: &&String| {
            ![CONSOLE, REGISTRY]
                .iter()
                .any(|service| service.owns(text.trim_start()))
        };
        properties.extend(self.overrides.iter().filter(is_for_nodes).cloned());

        properties.extend([
            "console.listener=".to_owned(),
            "registry.listener=".to_owned(),
        ]);

        Ok(properties)
    }
}

/// Reads the values of `--override`, and refuses those that would take the cluster away from `dohle dev`.
pub(super) fn read_overrides(overrides: &[String]) -> anyhow::Result<Settings> {
    let mut settings = Settings::default();
    overrides
        .iter()
        .try_for_each(|text| settings.set_override(text))?;

    for (name, option) in OWN_PROPERTIES {
        match (settings.get(name), option) {
            (None, _) => {}
            (Some(_), Some(option)) => {
                bail!("--override: dohle dev sets {name} itself; see {option}")
            }
            (Some(_), None) => {
                bail!("--override: dohle dev sets {name} itself; 'dohle server' lets you choose it")
            }
        }
    }

    let is_of_security =
        |name: &&str| name.starts_with("sasl.enabled.") || name.starts_with("ssl.keystore.");
    let of_security = settings.iter().map(|(name, _)| name).find(is_of_security);
    ensure!(
        of_security.is_none(),
        "--override: {} has no effect, because dohle dev listens on PLAINTEXT only; 'dohle server' has TLS and SASL",
        of_security.unwrap_or_default()
    );

    settings.resolve_references(&HostSource(&LiveDisk));
    Ok(settings)
}

/// Refuses an authorizer that would keep out the nodes and `dohle dev` itself, so that the cluster never gets ready.
pub(super) fn check_access(config: &ServerConfig) -> anyhow::Result<()> {
    let is_anonymous = |(kind, name): &(String, String)| kind == "User" && name == "ANONYMOUS";
    let is_open = config.authorizer().is_none_or(|authorizer| {
        authorizer.allow_everyone_if_no_acl_found || authorizer.super_users.iter().any(is_anonymous)
    });
    ensure!(
        is_open,
        "--override: all nodes and clients of dohle dev are User:ANONYMOUS, whom this authorizer keeps out: also set \
         allow.everyone.if.no.acl.found=true, or super.users=User:ANONYMOUS"
    );

    Ok(())
}

/// The configuration that a node reads from `properties`, and warnings about settings without effect.
pub(super) fn resolve<'a>(
    properties: impl IntoIterator<Item = &'a String>,
) -> anyhow::Result<(ServerConfig, Vec<String>)> {
    let mut settings = Settings::built_in();
    properties
        .into_iter()
        .try_for_each(|text| settings.set_override(text))?;
    settings.resolve_references(&HostSource(&LiveDisk));
    Ok(ServerConfig::resolve(&settings)?)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn config(node_count: u16, id: u8, overrides: &[&str]) -> ServerConfig {
        let ports = (1..=node_count)
            .map(|index| (9000 + index, 9100 + index))
            .collect();
        let layout = Layout {
            host: "localhost",
            ports,
            overrides: overrides.iter().map(|it| (*it).into()).collect(),
        };
        let (config, warnings) =
            resolve(&layout.properties(id, Path::new("/data")).unwrap()).unwrap();
        assert_eq!(warnings, [""; 0]);

        config
    }

    #[test]
    fn internal_topics_survive_the_loss_of_a_node_wherever_the_quorum_does() {
        for (node_count, voters, replicas, min_isr) in
            [(1, 1, 1, 1), (2, 1, 2, 1), (3, 3, 3, 2), (9, 3, 3, 2)]
        {
            let last = config(node_count, node_count.try_into().unwrap(), &[]);
            assert_eq!(last.static_voters.len(), voters);
            assert_eq!(last.roles.controller, usize::from(node_count) == voters);
            assert_eq!(
                (
                    last.offsets_topic_replication_factor,
                    last.transaction_state_log_min_isr
                ),
                (replicas, min_isr)
            );
        }
    }

    #[test]
    fn authorizer_must_let_the_anonymous_nodes_in() {
        let authorizer =
            "authorizer.class.name=org.apache.kafka.metadata.authorizer.StandardAuthorizer";
        for (setting, is_accepted) in [
            ("super.users=User:admin", false),
            ("super.users=User:admin;User:ANONYMOUS", true),
            ("allow.everyone.if.no.acl.found=true", true),
        ] {
            assert_eq!(
                check_access(&config(3, 1, &[authorizer, setting])).is_ok(),
                is_accepted,
                "{setting}"
            );
        }
    }

    #[test]
    fn override_replaces_a_default_but_not_the_layout() {
        assert_eq!(
            config(1, 1, &["group.initial.rebalance.delay.ms=7"]).group_initial_rebalance_delay_ms,
            7
        );

        for text in [
            "log.dirs=/",
            " listeners = PLAINTEXT://:1",
            "sasl.enabled.mechanisms=PLAIN",
            "no-value",
        ] {
            assert!(read_overrides(&[text.to_owned()]).is_err(), "{text}");
        }
    }
}
