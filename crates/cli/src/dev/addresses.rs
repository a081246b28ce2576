//! What people and programs learn about a cluster that is ready.

use std::net::SocketAddr;

use serde_json::json;

use super::cluster::DevCluster;
use super::options::CONTROL_VARIABLE;

pub(super) struct Addresses<'a> {
    pub(super) cluster: &'a DevCluster<'a>,
    /// The URL of the console, unless it is turned off.
    pub(super) console: Option<&'a str>,
    /// The URL of the schema registry, unless it is turned off.
    pub(super) registry: Option<&'a str>,
    pub(super) control: SocketAddr,
}

impl Addresses<'_> {
    /// The environment variables of the command.
    pub(super) fn variables(&self) -> [(&'static str, String); 4] {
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
        ]
    }

    pub(super) fn json(&self) -> String {
        let DevCluster { layout, folder, .. } = self.cluster;
        let node =
            |id| json!({ "id": id, "address": layout.address(id), "pid": self.cluster.pid(id) });
        let all = json!({
            "bootstrap_servers": layout.bootstrap_servers(),
            "schema_registry_url": self.registry,
            "console": self.console,
            "control": self.control.to_string(),
            "cluster_id": folder.cluster_id,
            "data": folder.path.to_string_lossy(),
            "nodes": layout.ids().map(node).collect::<Vec<_>>(),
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
        let fate = if folder.is_temporary() {
            "deleted at the end"
        } else {
            "kept"
        };

        let registry = self
            .registry
            .map(|url| format!("  schema.registry.url  {url}\n"))
            .unwrap_or_default();
        let console = self
            .console
            .map(|url| format!("  console              {url}\n"))
            .unwrap_or_default();

        format!(
            "Dohle is ready. Ctrl-C stops it.\n  bootstrap.servers    {}\n{registry}{console}  \
             data                 {} ({fate})\n  to fail a node       dohle dev kill|freeze|start ID --control {}",
            layout.bootstrap_servers(),
            folder.path.display(),
            self.control
        )
    }
}
