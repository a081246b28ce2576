//! Files for a Kafka with ZooKeeper, which Kafka 4 no longer supports.

use super::Resolution;
use crate::settings::Origin;
use crate::value::Value;

impl Resolution<'_> {
    pub(super) fn is_for_zookeeper(&self) -> bool {
        let is_for_zookeeper = self.is_set("zookeeper.connect") || self.is_set("broker.id");
        self.settings.has_file() && !self.is_set("process.roles") && is_for_zookeeper
    }

    /// Reports one error with the lines that make the file one for `KRaft`, instead of everything that such a file
    /// lacks.
    pub(super) fn refuse_zookeeper(&mut self) {
        let lines = self.lines_for_kraft();
        let is_yaml = !self
            .settings
            .iter()
            .any(|(_, setting)| matches!(setting.origin, Origin::Line { .. }));
        let lines: String = lines
            .iter()
            .map(|(name, value)| {
                if is_yaml {
                    format!("\n  {name}: {value}")
                } else {
                    format!("\n  {name}={value}")
                }
            })
            .collect();

        let (name, remove) = match self.is_set("zookeeper.connect") {
            true => ("zookeeper.connect", "remove zookeeper.connect and "),
            false => ("broker.id", ""),
        };
        let message = format!(
            "{name} without process.roles: this file is for a Kafka with ZooKeeper, which Kafka 4 has replaced with KRaft; \
             {remove}set:{lines}"
        );
        self.error(name, message);

        let needed = [
            "process.roles",
            "node.id",
            "controller.listener.names",
            "controller.quorum",
            "listeners",
        ];

        self.bad.extend(needed.map(str::to_owned));
    }

    fn lines_for_kraft(&self) -> Vec<(&'static str, String)> {
        let mut lines = vec![("process.roles", "broker,controller".to_owned())];
        let node_id = self.values.number("node.id").filter(|id| *id >= 0);
        if !self.is_set("node.id") || node_id.is_none() {
            lines.push(("node.id", node_id.unwrap_or(1).to_string()));
            if node_id.is_none() && self.is_set("broker.id") {
                lines.push(("broker.id", "1".to_owned()));
            }
        }

        let listeners = match self.values.get("listeners") {
            Value::List(entries) if self.is_set("advertised.listeners") => entries.join(","),
            // Without advertised addresses an empty host is needed: clients cannot connect to 0.0.0.0.
            Value::List(entries) => entries.join(",").replace("://0.0.0.0:", "://:"),
            _ => String::new(),
        };

        let port = (9093..)
            .find(|port| !listeners.contains(&format!(":{port}")))
            .unwrap_or(9093);
        lines.push(("listeners", format!("{listeners},CONTROLLER://:{port}")));
        lines.push(("controller.listener.names", "CONTROLLER".to_owned()));
        lines.push((
            "controller.quorum.bootstrap.servers",
            format!("localhost:{port}"),
        ));

        if let Some(map) = self.values.string("listener.security.protocol.map")
            && self.is_set("listener.security.protocol.map")
        {
            lines.push((
                "listener.security.protocol.map",
                format!("{map},CONTROLLER:PLAINTEXT"),
            ));
        }

        lines
    }
}
