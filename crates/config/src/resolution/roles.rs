//! The roles of a node (broker, controller or both) and the addresses of its cluster's controllers.

use super::Resolution;
use crate::founders::{self, CLUSTER_ID, FOUNDERS};
use crate::listener::Endpoint;
use crate::value::Value;

/// The roles of a node (`process.roles`); at least one.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Roles {
    /// Whether the node serves clients and holds partitions.
    pub broker: bool,
    /// Whether the node participates in the metadata quorum.
    pub controller: bool,
}

impl Resolution<'_> {
    pub(super) fn roles(&self) -> Roles {
        let has = |role: &str| {
            self.values
                .list("process.roles")
                .iter()
                .any(|entry| entry == role)
        };

        Roles {
            broker: has("broker"),
            controller: has("controller"),
        }
    }

    /// Checks `controller.quorum.founders`, and sets the defaults that follow from it.
    pub(super) fn check_founders(&mut self) {
        let settings = self.settings;
        let text = |name: &str| {
            settings
                .get(name)
                .map_or("", |setting| setting.value.trim())
        };

        let mut ids = Vec::new();
        let mut addresses = Vec::new();
        for entry in founders::entries(text(FOUNDERS)) {
            match parse_voter(entry) {
                Ok((id, ..)) if ids.contains(&id) => {
                    self.error(FOUNDERS, format!("{FOUNDERS} lists node {id} twice"))
                }
                Ok((id, ..)) if id >= 0 => {
                    ids.push(id);
                    addresses.extend(entry.split_once('@').map(|(_, address)| address.to_owned()));
                }
                _ => self.error(
                    FOUNDERS,
                    format!("{FOUNDERS}: '{entry}' does not have the form ID@HOST:PORT"),
                ),
            }
        }

        if ids.is_empty() {
            if self.warns_of_file && !text(CLUSTER_ID).is_empty() {
                self.warnings
                    .push(format!("{CLUSTER_ID} has no effect without {FOUNDERS}"));
            }
            return;
        }

        self.require(FOUNDERS, !text(CLUSTER_ID).is_empty(), || {
            format!("{FOUNDERS} needs {CLUSTER_ID}: make one with `dohle storage random-uuid`, and set it on all nodes")
        });
        self.require(
            FOUNDERS,
            self.values.list("controller.quorum.voters").is_empty(),
            || format!("{FOUNDERS} founds a dynamic quorum: remove controller.quorum.voters"),
        );

        let node_id = self.number("node.id");
        let is_controller = self.roles().controller;
        self.require(FOUNDERS, is_controller || !ids.contains(&node_id), || {
            format!("{FOUNDERS} lists this node.id ({node_id}), but process.roles lacks the controller role")
        });

        if self.warns_of_file && ids.len() == 1 && ids.contains(&node_id) && !self.roles().broker {
            self.warnings.push(format!(
                "this controller is the only one in {FOUNDERS}: if it loses its disk, it founds a new cluster, whose brokers set \
                 their partitions aside. List three"
            ));
        }

        if self
            .values
            .list("controller.quorum.bootstrap.servers")
            .is_empty()
        {
            self.values.set(
                "controller.quorum.bootstrap.servers",
                Value::List(addresses),
            );
        }

        // A controller with a new disk would otherwise never get its vote back.
        if !self.is_set("controller.quorum.auto.join.enable") {
            self.values.set(
                "controller.quorum.auto.join.enable",
                Value::Boolean(is_controller),
            );
        }
    }

    pub(super) fn check_quorum(&mut self) {
        let node_id = self.number("node.id");
        let roles = self.roles();
        let voters = self.values.list("controller.quorum.voters").to_vec();
        let servers = self
            .values
            .list("controller.quorum.bootstrap.servers")
            .to_vec();

        let mut ids = Vec::new();
        for voter in &voters {
            match parse_voter(voter) {
                Ok((id, _, _)) => ids.push(id),
                Err(error) => self.error("controller.quorum.voters", error.to_string()),
            }
        }

        if ids.len() == voters.len()
            && !ids.is_empty()
            && self.are_good(&["node.id", "broker.id", "process.roles"])
        {
            let listed = voters.join(",");
            self.require("controller.quorum.voters", !roles.controller || ids.contains(&node_id), || {
                format!(
                    "If process.roles contains the 'controller' role, the node id {node_id} must be included in the set of \
                     voters controller.quorum.voters={listed}"
                )
            });

            self.require("controller.quorum.voters", roles.controller || !ids.contains(&node_id), || {
                format!(
                    "If process.roles contains just the 'broker' role, the node id {node_id} must not be included in the set \
                     of voters controller.quorum.voters={listed}"
                )
            });
        }

        for server in &servers {
            self.require("controller.quorum.bootstrap.servers", host_and_port(server).is_some(), || {
                format!("controller.quorum.bootstrap.servers: Invalid url in bootstrap.servers: {server}")
            });
        }

        self.require("process.roles", !self.settings.has_file() || !voters.is_empty() || !servers.is_empty(), || {
            "If using process.roles, either controller.quorum.bootstrap.servers must contain the set of bootstrap controllers \
             or controller.quorum.voters must contain a parseable set of controllers."
                .to_owned()
        });
    }

    /// Checks that the listeners match the roles. `names` are the values of `controller.listener.names`.
    pub(super) fn check_listeners_of_roles(&mut self, names: &[String], endpoints: &[Endpoint]) {
        // Without a settings file there is no controller port, and none is needed.
        if !self.settings.has_file() {
            return;
        }

        let roles = self.roles();
        let named = names
            .iter()
            .filter(|name| endpoints.iter().any(|endpoint| endpoint.name == **name))
            .count();

        if !roles.controller {
            self.requirement("controller.listener.names", !names.is_empty(), || {
                "controller.listener.names must contain at least one value when running KRaft with just the broker role"
                    .to_owned()
            });
            self.requirement("controller.listener.names", named == 0, || {
                "controller.listener.names must not contain a value appearing in the 'listeners' configuration when running \
                 KRaft with just the broker role"
                    .to_owned()
            });
            return;
        }

        self.requirement("controller.listener.names", named > 0, || {
            "controller.listener.names must contain at least one value appearing in the 'listeners' configuration when running \
             the KRaft controller role"
                .to_owned()
        });

        self.requirement("controller.listener.names", named == 0 || named == names.len(), || {
            "controller.listener.names must only contain values appearing in the 'listeners' configuration when running the \
             KRaft controller role"
                .to_owned()
        });

        let only_controllers = endpoints
            .iter()
            .all(|endpoint| names.contains(&endpoint.name));
        self.require("listeners", roles.broker || only_controllers, || {
            "The listeners config must only contain KRaft controller listeners from controller.listener.names when \
             process.roles=controller"
                .to_owned()
        });
    }

    /// Returns the ids, hosts and ports of the static voters.
    pub(super) fn static_voters(&self) -> Vec<(i32, String, u16)> {
        let voters = self.values.list("controller.quorum.voters").iter();
        let voters = voters.filter_map(|voter| parse_voter(voter).ok());
        voters
            .filter_map(|(id, host, port)| Some((i32::try_from(id).ok()?, host, port)))
            .collect()
    }

    /// Returns the hosts and ports of the static voters or, if none are configured, of the bootstrap servers.
    pub(super) fn controller_addresses(&self) -> Vec<(String, u16)> {
        let voters = self.static_voters();
        if !voters.is_empty() {
            return voters
                .into_iter()
                .map(|(_, host, port)| (host, port))
                .collect();
        }

        self.values
            .list("controller.quorum.bootstrap.servers")
            .iter()
            .filter_map(|server| host_and_port(server))
            .collect()
    }
}

/// Parses `HOST:PORT`. The host may be in brackets.
fn host_and_port(text: &str) -> Option<(String, u16)> {
    let (host, port) = text.trim().rsplit_once(':')?;
    let host = host.trim_start_matches('[').trim_end_matches(']');
    (!host.is_empty()).then_some((host.to_owned(), port.parse().ok()?))
}

/// Why an entry of `controller.quorum.voters` is refused.
#[derive(Debug, thiserror::Error)]
pub(crate) enum VoterError {
    #[error(
        "Failed to parse entry {0} for the configuration controller.quorum.voters. Each entry should be in the form \
         `{{id}}@{{host}}:{{port}}`."
    )]
    Malformed(String),
    #[error("controller.quorum.voters: Host string (0.0.0.0) is not routeable")]
    NotRoutable,
}

/// Parses `ID@HOST:PORT`.
pub(crate) fn parse_voter(voter: &str) -> Result<(i64, String, u16), VoterError> {
    let malformed = || VoterError::Malformed(voter.to_owned());
    let (id, address) = voter.split_once('@').ok_or_else(malformed)?;
    let (host, port) = host_and_port(address).ok_or_else(malformed)?;
    if host == "0.0.0.0" {
        return Err(VoterError::NotRoutable);
    }

    let id = id.trim().parse::<i32>().map_err(|_| malformed())?;
    Ok((i64::from(id), host, port))
}
