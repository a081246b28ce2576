//! The console within a node. It is an ordinary client of one of the node's listeners, and gets none of the node's
//! credentials.

use std::net::SocketAddr;
use std::path::PathBuf;
use std::sync::Arc;

use anyhow::bail;
use dohle_client::Properties;
use dohle_config::{Listener, SecurityProtocol, ServerConfig};
use dohle_console::{ClusterAccess, Console, Identity, Settings};
use dohle_schema_registry::Registry;
use dohle_seams::live::LiveDisk;
use dohle_seams::{Disk as _, Environment};
use dohle_security::SaslMechanism;

use crate::client_service::{CONSOLE, bootstrap_server, client_of_listener, requires_certificate};
use crate::private_files::write_private;
use crate::tcp_network::TcpConnector;

const LISTENER: &str = "console.listener";
/// The property that names the listener to connect to.
const BROKER_LISTENER: &str = "console.broker.listener.name";
/// The file in the metadata log directory with the address that contains the token. Many more people read a log.
const URL_FILE: &str = "console.url";
/// Stands for a viewer's own file in the commands on the pages.
pub(super) const CLIENT_FILE: &str = "client.properties";

/// A console whose settings are checked, and that waits for its node to be ready.
pub(crate) struct PendingConsole {
    settings: Settings,
    listener: Listener,
    properties: Properties,
    identity: Identity,
    url_file: PathBuf,
}

impl PendingConsole {
    /// Checks the settings. `None` if the node has no console. Blocks.
    ///
    /// # Errors
    /// If the operator has asked for a console that is unsafe or cannot work.
    pub(crate) fn new(
        config: &ServerConfig,
        has_file: bool,
        environment: &Environment,
    ) -> anyhow::Result<Option<Self>> {
        let values = config.static_values();
        let address = values.get(LISTENER).map(|address| address.trim());
        if address.map_or(has_file, str::is_empty) {
            if address.is_none() && values.keys().any(|name| CONSOLE.owns(name)) {
                tracing::warn!("the console's properties have no effect without {LISTENER}");
            }
            return Ok(None);
        }

        let client = CONSOLE
            .broker_listener(config)
            .and_then(|listener| Ok((listener, client_of(config, listener)?)));
        let (listener, (properties, identity)) = match client {
            Ok(client) => client,
            // The operator has not asked for the default console, and brokers and controllers may share their
            // variables.
            Err(error) if address.is_none() || config.listeners.is_empty() => {
                tracing::info!("there is no console: {error}");
                return Ok(None);
            }
            Err(error) => return Err(error),
        };

        let settings = Settings::read(
            &|name| values.get(name).cloned(),
            Arc::new(TcpConnector),
            environment.clone(),
        )?;
        let settings = settings.within(config.memory_budget());

        Ok(Some(Self {
            settings,
            listener: listener.clone(),
            properties,
            identity,
            url_file: config.metadata_log_dir.join(URL_FILE),
        }))
    }

    /// Starts the console, and logs its address. `bound` has the addresses of the node's listeners by their names.
    ///
    /// # Errors
    /// If its port is busy, for example.
    pub(crate) fn start(
        self,
        bound: &[(String, SocketAddr)],
        registry: Option<&Registry>,
    ) -> anyhow::Result<Console> {
        let Self {
            settings,
            listener,
            mut properties,
            identity,
            url_file,
        } = self;

        let settings = super::with_registry(settings, registry);
        properties.set("bootstrap.servers", &bootstrap_server(&listener, bound)?);

        let file =
            (listener.protocol != SecurityProtocol::Plaintext).then(|| CLIENT_FILE.to_owned());
        let console = Console::start(settings, ClusterAccess::new(properties, identity, file))?;

        let url = console.public_url();
        if console.has_token() {
            // A former file may have been opened to others since, as by the `fsGroup` of Kubernetes.
            let _ = LiveDisk.remove_file(&url_file);
            write_private(&url_file, format!("{}\n", console.url()).as_bytes())?;

            let file = url_file.display();
            tracing::info!("the console is at {url} and needs the token in {file}");
        } else {
            tracing::info!("the console is at {url}");
        }

        Ok(console)
    }
}

/// The properties of a client of this listener, without its address, and who that client is.
fn client_of(config: &ServerConfig, listener: &Listener) -> anyhow::Result<(Properties, Identity)> {
    let name = &listener.name;

    if requires_certificate(config, listener) {
        bail!(
            "the listener {name} requires certificates, and the console never uses that of the node. Set {BROKER_LISTENER} \
             to another listener, or run `dohle console --command-config FILE`"
        );
    }

    let properties = client_of_listener(config, listener);

    if !listener.protocol.has_sasl() {
        return Ok((properties, Identity::Anonymous));
    }

    let enabled = config.list_of_listener(name, "sasl.enabled.mechanisms");
    let mechanisms = enabled
        .iter()
        .filter_map(|mechanism| SaslMechanism::from_name(mechanism));
    let mechanisms: Vec<_> = mechanisms
        .filter(SaslMechanism::has_text_credentials)
        .collect();
    if mechanisms.is_empty() {
        bail!(
            "the listener {name} has no mechanism with a password or token, which viewers could enter"
        );
    }

    Ok((properties, Identity::Viewer(mechanisms)))
}

#[cfg(test)]
mod tests {
    use tokio::runtime::Handle;

    use super::*;

    fn config(lines: &str) -> ServerConfig {
        let mut settings = dohle_config::Settings::built_in();
        lines
            .lines()
            .for_each(|line| settings.set_override(line).unwrap());
        ServerConfig::resolve(&settings).unwrap().0
    }

    fn pending(lines: &str, has_file: bool) -> anyhow::Result<Option<PendingConsole>> {
        PendingConsole::new(
            &config(lines),
            has_file,
            &Environment::live(Handle::current(), Handle::current()),
        )
    }

    #[tokio::test]
    async fn node_with_a_file_has_a_console_only_if_asked() {
        assert!(pending("", false).unwrap().is_some());
        assert!(pending("console.listener=", false).unwrap().is_none());
        assert!(pending("", true).unwrap().is_none());
        assert!(
            pending("console.listener=127.0.0.1:0", true)
                .unwrap()
                .is_some()
        );
        assert!(pending("console.listener=0.0.0.0:0", true).is_err());
    }

    const SECURED: &str = "listeners=NODES://localhost:1,PLAINTEXT://localhost:2,USERS://localhost:3
        listener.security.protocol.map=CONTROLLER:PLAINTEXT,PLAINTEXT:PLAINTEXT,NODES:SASL_SSL,USERS:SASL_SSL
        inter.broker.listener.name=NODES
        sasl.mechanism.inter.broker.protocol=PLAIN
        sasl.enabled.mechanisms=PLAIN
        listener.name.nodes.plain.sasl.jaas.config=a.PlainLoginModule required username=node password=secret;
        listener.name.users.plain.sasl.jaas.config=a.PlainLoginModule required username=node password=secret;
        ssl.keystore.location=secret.p12
        ssl.keystore.password=secret
        ssl.truststore.location=trust.pem";

    #[tokio::test]
    async fn viewers_log_in_and_the_console_gets_no_credentials_of_the_node() {
        let console = pending(SECURED, false).unwrap().unwrap();
        assert_eq!(console.listener.name, "USERS");
        assert_eq!(
            console.identity,
            Identity::Viewer(vec![SaslMechanism::Plain])
        );

        let names: Vec<_> = console.properties.iter().map(|(name, _)| name).collect();
        assert_eq!(
            names,
            [
                "security.protocol",
                "ssl.endpoint.identification.algorithm",
                "ssl.truststore.location"
            ]
        );
    }

    #[tokio::test]
    async fn operator_chooses_the_listener() {
        let named = |name| {
            pending(
                &format!("{SECURED}\n{LISTENER}=localhost:0\n{BROKER_LISTENER}={name}"),
                true,
            )
        };

        assert_eq!(
            named("plaintext").unwrap().unwrap().identity,
            Identity::Anonymous
        );
        assert!(named("CONTROLLER").is_err());
    }

    #[tokio::test]
    async fn listener_that_requires_certificates_has_no_console() {
        let lines =
            "listeners=SSL://localhost:1\ninter.broker.listener.name=SSL\nssl.client.auth=required
            listener.security.protocol.map=CONTROLLER:PLAINTEXT,SSL:SSL";
        assert!(pending(lines, false).unwrap().is_none());

        let error = pending(&format!("{lines}\n{LISTENER}=localhost:0"), false)
            .err()
            .unwrap();
        assert!(
            format!("{error:#}").contains("never uses that of the node"),
            "{error:#}"
        );
    }
}
