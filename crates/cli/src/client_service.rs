//! What the console and the schema registry have in common. Each is an ordinary client that serves HTTP, in a process
//! of its own or within a node.

mod listener;

use std::path::Path;

use anyhow::{Context, bail};
use dohle_client::Properties;
use dohle_config::property::{Scope, properties};
use dohle_config::{Origin, Settings};
use dohle_seams::Disk;

pub(crate) use self::listener::{bootstrap_server, client_of_listener, requires_certificate};
use crate::configuration::{self, HostSource};

/// The console or the registry, by the first word of its properties.
#[derive(Clone, Copy, Debug)]
pub(crate) struct ClientService(&'static str);

pub(crate) const CONSOLE: ClientService = ClientService("console");
pub(crate) const REGISTRY: ClientService = ClientService("registry");

/// The endings of the properties that only a node reads.
const OF_NODES: [&str; 2] = [".broker.listener.name", ".command.config"];

/// A property, the option that sets it, and the value of that option.
pub(crate) type PropertyOption = (&'static str, &'static str, Option<String>);

impl ClientService {
    /// Whether the name of a property begins as those of this service do.
    pub(crate) fn owns(self, name: &str) -> bool {
        name.strip_prefix(self.0)
            .is_some_and(|rest| rest.starts_with('.'))
    }

    /// The service's properties from the file, the environment variables and the options. As in a node, the later ones
    /// take precedence.
    pub(crate) fn written_settings(
        self,
        disk: &dyn Disk,
        file: Option<&Path>,
        variables: impl Iterator<Item = (String, String)>,
        options: &[PropertyOption],
    ) -> anyhow::Result<Settings> {
        let mut settings = match file {
            Some(path) => configuration::read(disk, path)?,
            None => Settings::default(),
        };
        let prefixes =
            ["KAFKA", "KAFKA_CFG"].map(|first| format!("{first}_{}_", self.0.to_ascii_uppercase()));
        let own =
            variables.filter(|(name, _)| prefixes.iter().any(|prefix| name.starts_with(prefix)));
        let report = settings.set_environment(own);
        if !report.used.is_empty() {
            tracing::info!(
                "settings from environment variables: {}",
                report.used.join(", ")
            );
        }

        if !report.ignored.is_empty() {
            // This is no error, because Kubernetes sets such variables for a service with the name kafka-console.
            tracing::warn!(
                "these variables name no property, and are ignored: {}",
                report.ignored.join(", ")
            );
        }

        for (property, name, value) in options {
            if let Some(value) = &value {
                settings.set(property, value, Origin::Option { name });
            }
        }

        settings.resolve_references(&HostSource(disk));
        settings.check()?;
        settings
            .warnings()
            .iter()
            .for_each(|warning| tracing::warn!("{warning}"));

        let mut foreign = Vec::new();
        for (name, setting) in settings
            .iter()
            .filter(|(name, _)| !name.starts_with("config.providers"))
        {
            if !self.owns(name) || OF_NODES.iter().any(|ending| name.ends_with(ending)) {
                foreign.push(name);
            } else if properties().find(Scope::Dohle, name).is_none() {
                // It may be a misspelled protection.
                bail!("{}: unknown property {name}", setting.origin);
            } else if let Some(slip) = &setting.slip {
                tracing::warn!("{}: {name}: {slip}", setting.origin);
            }
        }

        if !foreign.is_empty() {
            // Their names are left out: a line without a name may be the rest of a password.
            tracing::warn!(
                count = foreign.len(),
                "properties in --config have no effect: it is for {}.*, and --command-config for those of the client",
                self.0
            );
        }

        Ok(settings)
    }

    /// Reads a file with the properties of the service's client.
    pub(crate) fn read_client(self, disk: &dyn Disk, path: &Path) -> anyhow::Result<Properties> {
        let bytes = disk
            .read_to_end(path)
            .with_context(|| format!("cannot read {}", path.display()))?;
        self.client_properties(&bytes)
            .with_context(|| path.display().to_string())
    }

    /// Reads the properties of the client. A client would ignore a protection such as `console.read.only` in its file.
    pub(crate) fn client_properties(self, bytes: &[u8]) -> anyhow::Result<Properties> {
        let client = Properties::from_file(bytes)?.resolved();
        let is_own =
            |name: &&str| self.owns(name) && properties().find(Scope::Dohle, name).is_some();
        if let Some(name) = client.iter().map(|(name, _)| name).find(is_own) {
            bail!("{name} is not a property of a client: move it to the file of --config");
        }

        Ok(client)
    }

    /// Takes the brokers from `--bootstrap-server`, from the client's file, or by default.
    pub(crate) fn set_brokers(
        self,
        client: &mut Properties,
        option: Option<&str>,
    ) -> anyhow::Result<()> {
        match option {
            Some(servers) => client.set("bootstrap.servers", servers),
            None if client.get("bootstrap.controllers").is_some() => {
                bail!(
                    "the {} needs brokers instead of bootstrap.controllers: name one with --bootstrap-server",
                    self.0
                )
            }
            None => client.set_default("bootstrap.servers", "localhost:9092"),
        }

        Ok(())
    }
}
