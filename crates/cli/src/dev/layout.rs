//! The properties of the nodes.

use std::path::Path;

use anyhow::{bail, ensure};
use dohle_client::Properties;
use dohle_config::{RESERVE_MAX, SMALL_RESERVE, ServerConfig, Settings};
use dohle_seams::live::LiveDisk;

use super::listeners::NodeListeners;
use super::security::Security;
use crate::client_service::{CONSOLE, REGISTRY};
use crate::configuration::HostSource;

/// The properties that `--override` cannot set, with the option that does, if there is one.
const OWN_PROPERTIES: [(&str, Option<&str>); 20] = [
    ("listeners", Some("--port and --listen")),
    ("advertised.listeners", Some("--advertise")),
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
    ("listener.security.protocol.map", Some("--user and --tls")),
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
    /// The addresses of each node, from node 1.
    pub(super) nodes: Vec<NodeListeners>,
    pub(super) security: Security,
    pub(super) overrides: Vec<String>,
}

impl Layout {
    /// The ids of the nodes.
    pub(super) fn ids(&self) -> impl Iterator<Item = u8> + use<> {
        (1..).take(self.nodes.len())
    }

    /// The number of controllers. The nodes with ids up to this are controllers. Two controllers would survive no
    /// failure.
    pub(super) fn controller_count(&self) -> usize {
        if self.nodes.len() < COPIES_MAX {
            1
        } else {
            COPIES_MAX
        }
    }

    pub(super) fn node(&self, id: u8) -> &NodeListeners {
        &self.nodes[usize::from(id) - 1]
    }

    /// The addresses for the application.
    pub(super) fn bootstrap_servers(&self) -> String {
        let addresses = self.nodes.iter().map(|node| node.advertised.to_string());
        addresses.collect::<Vec<_>>().join(",")
    }

    /// The properties of a client that is a part of the cluster. It needs no login, and no rule hits it.
    pub(super) fn internal_client(&self) -> Properties {
        let addresses = self
            .nodes
            .iter()
            .map(|node| node.internal_address().to_string());

        let mut properties = Properties::default();
        properties.set(
            "bootstrap.servers",
            &addresses.collect::<Vec<_>>().join(","),
        );
        properties
    }

    /// The properties of a node as `NAME=VALUE`. Later ones replace earlier ones.
    pub(super) fn properties(&self, id: u8, log_dir: &Path) -> anyhow::Result<Vec<String>> {
        let Some(log_dir) = log_dir.to_str().filter(|path| !path.contains(',')) else {
            bail!(
                "the path {} has a comma or is not UTF-8, so it cannot be in log.dirs: choose another folder with TMPDIR \
                 or --data",
                log_dir.display()
            )
        };

        let node_count = self.nodes.len();
        let controllers = &self.nodes[..self.controller_count()];
        let voters = controllers
            .iter()
            .zip(1..)
            .map(|(node, id)| format!("{id}@127.0.0.1:{}", node.controller));

        let is_controller = usize::from(id) <= controllers.len();
        let roles = if is_controller {
            "broker,controller"
        } else {
            "broker"
        };

        let replicas = node_count.min(COPIES_MAX);
        let min_isr = if replicas == COPIES_MAX { 2 } else { 1 };
        let mut properties = vec![
            format!("node.id={id}"),
            format!("process.roles={roles}"),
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
            // No test outlives a power cut.
            "log.fsync.enable=false".to_owned(),
            // Many nodes may share a large machine and its limit of threads.
            "num.io.threads=8".to_owned(),
            // The records of tests often have old timestamps. Kafka's other settings of this time take precedence.
            "log.retention.hours=-1".to_owned(),
        ];

        properties.extend(
            self.node(id)
                .properties(is_controller, self.security.node_protocol()),
        );
        properties.extend(self.security.properties());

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

    settings.resolve_references(&HostSource(&LiveDisk));
    Ok(settings)
}

/// Refuses an authorizer that would keep out the nodes and `dohle dev` itself, so that the cluster never gets ready.
pub(super) fn check_access(config: &ServerConfig) -> anyhow::Result<()> {
    let is_open = is_super_user(config)
        || config
            .authorizer()
            .is_some_and(|it| it.allow_everyone_if_no_acl_found);
    ensure!(
        is_open,
        "--override: the nodes of dohle dev, and clients without --user, are User:ANONYMOUS, whom this authorizer keeps \
         out: also set super.users=User:ANONYMOUS, or allow.everyone.if.no.acl.found=true"
    );

    Ok(())
}

/// Whether `dohle dev` sees every topic, whatever the ACLs say.
pub(super) fn is_super_user(config: &ServerConfig) -> bool {
    let is_anonymous = |(kind, name): &(String, String)| kind == "User" && name == "ANONYMOUS";
    config
        .authorizer()
        .is_none_or(|authorizer| authorizer.super_users.iter().any(is_anonymous))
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
    use crate::dev::listeners::Address;

    fn config(node_count: u16, id: u8, overrides: &[&str]) -> ServerConfig {
        let node = |index| {
            let address = Address {
                host: "localhost".to_owned(),
                port: 9000 + index,
            };

            NodeListeners {
                bound: address.clone(),
                local: address.clone(),
                advertised: address,
                behind_proxy: None,
                internal: None,
                controller: 9100 + index,
            }
        };

        let layout = Layout {
            nodes: (1..=node_count).map(node).collect(),
            security: Security::default(),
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

        for text in ["log.dirs=/", " listeners = PLAINTEXT://:1", "no-value"] {
            assert!(read_overrides(&[text.to_owned()]).is_err(), "{text}");
        }
    }
}
