//! The schema registry within a node. It is an ordinary client of one of the node's listeners, and gets none of the
//! node's credentials.

use std::net::SocketAddr;
use std::path::Path;

use anyhow::{Context, bail, ensure};
use dohle_client::Properties;
use dohle_config::property::{Scope, properties};
use dohle_config::{Listener, ServerConfig};
use dohle_schema_registry::{Registry, Settings};
use dohle_seams::live::LiveDisk;

use crate::client_service::{REGISTRY, bootstrap_server, client_of_listener, requires_certificate};

const LISTENER: &str = "registry.listener";
const ANONYMOUS_ACCESS: &str = "registry.anonymous.access";
const CLIENT_FILE: &str = "registry.command.config";

/// A registry whose settings are checked, and that waits for its node to be ready.
pub(crate) struct PendingRegistry {
    settings: Settings,
    listener: Listener,
    properties: Properties,
}

impl PendingRegistry {
    /// Checks the settings. `None` if the node has no registry. Blocks.
    ///
    /// # Errors
    /// If the operator has asked for a registry that is unsafe or cannot work.
    pub(crate) fn new(config: &ServerConfig) -> anyhow::Result<Option<Self>> {
        let values = config.static_values();
        let text = |name: &str| {
            values
                .get(name)
                .map(|value| value.trim())
                .filter(|value| !value.is_empty())
        };

        if text(LISTENER).is_none() {
            if !values.contains_key(LISTENER) && values.keys().any(|name| REGISTRY.owns(name)) {
                tracing::warn!(
                    "the schema registry's properties have no effect without {LISTENER}"
                );
            }

            return Ok(None);
        }

        // Brokers and controllers may share their variables.
        if config.listeners.is_empty() {
            tracing::info!("there is no schema registry: this node is not a broker");
            return Ok(None);
        }

        let listener = REGISTRY.broker_listener(config)?;
        let mut client = client_of_listener(config, listener);

        match text(CLIENT_FILE) {
            Some(path) => client.extend(
                REGISTRY
                    .read_client(&LiveDisk, Path::new(path))
                    .context(CLIENT_FILE)?,
            ),
            None => ensure!(
                !listener.protocol.has_sasl() && !requires_certificate(config, listener),
                "the schema registry needs an account of its own for the listener {}: name a file with it in {CLIENT_FILE}",
                listener.name
            ),
        }

        let has_login = |it: &Listener| it.protocol.has_sasl() || requires_certificate(config, it);
        ensure!(
            listener.protocol.has_sasl()
                || !config.listeners.iter().any(has_login)
                || text(ANONYMOUS_ACCESS).is_some(),
            "this node has logins, but the listener {} has none for the callers of the schema registry: say in \
             {ANONYMOUS_ACCESS} what they may do",
            listener.name
        );

        let is_unknown =
            |name: &&String| REGISTRY.owns(name) && properties().find(Scope::Dohle, name).is_none();
        if let Some(name) = config.set_values().keys().find(is_unknown) {
            // It may be a misspelled protection.
            bail!("unknown property {name}");
        }

        let settings = Settings::read(&|name| values.get(name).cloned())?;

        // The address is only known once the node listens.
        let mut tried = client.clone();
        tried.set_default("bootstrap.servers", "localhost:9092");
        Registry::check(&settings, &tried)?;
        Ok(Some(Self {
            settings,
            listener: listener.clone(),
            properties: client,
        }))
    }

    /// Starts the registry, and logs its address. `bound` has the addresses of the node's listeners by their names.
    ///
    /// # Errors
    /// If its port is busy, for example.
    pub(crate) fn start(mut self, bound: &[(String, SocketAddr)]) -> anyhow::Result<Registry> {
        self.properties.set_default(
            "bootstrap.servers",
            &bootstrap_server(&self.listener, bound)?,
        );

        let registry = Registry::start(self.settings, self.properties)?;
        tracing::info!("the schema registry is at {}", registry.url());
        Ok(registry)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn pending(lines: &str) -> anyhow::Result<Option<PendingRegistry>> {
        let mut settings = dohle_config::Settings::built_in();
        lines
            .lines()
            .for_each(|line| settings.set_override(line).unwrap());
        PendingRegistry::new(&ServerConfig::resolve(&settings).unwrap().0)
    }

    #[test]
    fn node_has_a_registry_only_if_asked() {
        assert!(pending("").unwrap().is_none());
        assert!(pending("registry.listener=127.0.0.1:0").unwrap().is_some());
        assert!(pending("registry.listener=8081").is_err());
        assert!(pending("registry.listener=127.0.0.1:0\nregistry.anonymous.acess=read").is_err());
    }

    #[test]
    fn registry_of_a_secured_node_does_not_take_its_open_listener() {
        let lines = "listeners=PLAINTEXT://localhost:1,USERS://localhost:2
            listener.security.protocol.map=CONTROLLER:PLAINTEXT,PLAINTEXT:PLAINTEXT,USERS:SASL_PLAINTEXT
            sasl.enabled.mechanisms=SCRAM-SHA-512
            registry.listener=127.0.0.1:0";
        let error = pending(lines).err().unwrap().to_string();
        assert!(
            error.contains("USERS") && error.ends_with(CLIENT_FILE),
            "{error}"
        );
    }

    #[test]
    fn open_listener_beside_one_with_certificates_needs_a_choice() {
        let lines = "listeners=PLAINTEXT://localhost:1,SSL://localhost:2
            listener.security.protocol.map=CONTROLLER:PLAINTEXT,PLAINTEXT:PLAINTEXT,SSL:SSL
            ssl.client.auth=required
            registry.listener=127.0.0.1:0";
        assert!(
            pending(lines)
                .err()
                .unwrap()
                .to_string()
                .contains(ANONYMOUS_ACCESS)
        );
        assert!(
            pending(&format!("{lines}\n{ANONYMOUS_ACCESS}=read"))
                .unwrap()
                .is_some()
        );
    }
}
