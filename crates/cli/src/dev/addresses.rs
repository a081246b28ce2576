//! What people and programs learn about a cluster that is ready.

use std::net::SocketAddr;
use std::path::PathBuf;

use dohle_config::properties_file;
use serde_json::json;

use super::cluster::DevCluster;
use super::options::CONTROL_VARIABLE;
use super::security::ClientSettings;
use crate::private_files::write_private;

pub(super) struct Addresses<'a> {
    pub(super) cluster: &'a DevCluster<'a>,
    /// The URL of the console, unless it is turned off.
    pub(super) console: Option<&'a str>,
    /// The URL of the schema registry, unless it is turned off.
    pub(super) registry: Option<&'a str>,
    pub(super) control: SocketAddr,
}

impl Addresses<'_> {
    /// Writes the settings of clients into the folder of the cluster.
    pub(super) fn write_files(&self) -> anyhow::Result<()> {
        let java = self.java_settings().into_iter();
        let java: String = java
            .map(|(name, value)| properties_file::line(name, &value))
            .collect();
        write_private(&self.java_file(), java.as_bytes())?;

        let librdkafka = self.librdkafka_settings().into_iter();
        let librdkafka: String = librdkafka
            .map(|(name, value)| format!("{name}={value}\n"))
            .collect();
        write_private(&self.librdkafka_file(), librdkafka.as_bytes())
    }

    fn java_file(&self) -> PathBuf {
        self.cluster.folder.path.join("dohle-dev-java.properties")
    }

    fn librdkafka_file(&self) -> PathBuf {
        self.cluster
            .folder
            .path
            .join("dohle-dev-librdkafka.properties")
    }

    fn java_settings(&self) -> ClientSettings {
        self.with_servers(self.cluster.layout.security.of_java())
    }

    fn librdkafka_settings(&self) -> ClientSettings {
        self.with_servers(self.cluster.layout.security.of_librdkafka())
    }

    fn with_servers(&self, mut settings: ClientSettings) -> ClientSettings {
        settings.insert("bootstrap.servers", self.cluster.layout.bootstrap_servers());
        settings
    }

    fn ca_file(&self) -> Option<String> {
        let path = self.cluster.layout.security.authority()?;
        Some(path.display().to_string())
    }

    /// The environment variables of the command.
    pub(super) fn variables(&self) -> [(&'static str, String); 7] {
        [
            (
                "KAFKA_BOOTSTRAP_SERVERS",
                self.cluster.layout.bootstrap_servers(),
            ),
            (
                "SCHEMA_REGISTRY_URL",
                self.registry.unwrap_or_default().to_owned(),
            ),
            (
                "DOHLE_DEV_CONSOLE",
                self.console.unwrap_or_default().to_owned(),
            ),
            (CONTROL_VARIABLE, self.control.to_string()),
            (
                "DOHLE_DEV_CLIENT_CONFIG",
                self.java_file().display().to_string(),
            ),
            (
                "DOHLE_DEV_LIBRDKAFKA_CONFIG",
                self.librdkafka_file().display().to_string(),
            ),
            ("DOHLE_DEV_CA_FILE", self.ca_file().unwrap_or_default()),
        ]
    }

    pub(super) fn json(&self) -> String {
        let DevCluster { layout, folder, .. } = self.cluster;
        let node = |id| {
            json!({
                "id": id,
                "address": layout.node(id).local.to_string(),
                "advertised_address": layout.node(id).advertised.to_string(),
                "pid": self.cluster.pid(id),
            })
        };

        let all = json!({
            "bootstrap_servers": layout.bootstrap_servers(),
            "schema_registry_url": self.registry,
            "console": self.console,
            "control": self.control.to_string(),
            "cluster_id": folder.cluster_id,
            "data": folder.path.to_string_lossy(),
            "nodes": layout.ids().map(node).collect::<Vec<_>>(),
            "ca_file": self.ca_file(),
            "client_settings": { "java": self.java_settings(), "librdkafka": self.librdkafka_settings() },
            "client_config_file": self.java_file().to_string_lossy(),
        });

        all.to_string()
    }

    /// One line, for the output of a test run.
    pub(super) fn brief(&self) -> String {
        let console = self
            .console
            .map(|url| format!(", console at {url}"))
            .unwrap_or_default();
        let registry = self
            .registry
            .map(|url| format!(", schema registry at {url}"))
            .unwrap_or_default();

        format!(
            "ready at {}{console}{registry}",
            self.cluster.layout.bootstrap_servers()
        )
    }

    pub(super) fn text(&self) -> String {
        let DevCluster { layout, folder, .. } = self.cluster;
        let mut rows = vec![("bootstrap.servers", layout.bootstrap_servers())];

        if layout
            .nodes
            .iter()
            .any(|node| node.bound != node.advertised)
        {
            let bound: Vec<_> = layout
                .nodes
                .iter()
                .map(|node| node.bound.to_string())
                .collect();
            rows.push(("listening on", bound.join(",")));
        }

        let protocol = layout.security.client_protocol();
        if protocol != "PLAINTEXT" {
            rows.push(("security.protocol", protocol.to_owned()));
            rows.push(("for Java and tools", self.java_file().display().to_string()));
            rows.push((
                "for librdkafka",
                self.librdkafka_file().display().to_string(),
            ));
        }

        rows.extend(self.ca_file().map(|path| ("CA certificate", path)));
        rows.extend(
            self.registry
                .map(|url| ("schema.registry.url", url.to_owned())),
        );
        rows.extend(self.console.map(|url| ("console", url.to_owned())));

        let fate = if folder.is_temporary() {
            "deleted at the end"
        } else {
            "kept"
        };
        rows.push(("data", format!("{} ({fate})", folder.path.display())));

        let control = self.control;
        rows.push((
            "to fail a node",
            format!("dohle dev kill|freeze|shutdown|start ID --control {control}"),
        ));

        if layout.node(1).behind_proxy.is_some() {
            rows.push((
                "to fail requests",
                format!("dohle dev fail|delay|lose-response API ... --control {control}"),
            ));
        }

        let rows = rows
            .iter()
            .map(|(name, value)| format!("\n  {name:21}{value}"));
        format!(
            "Dohle is ready. Ctrl-C stops it.{}",
            rows.collect::<String>()
        )
    }
}
