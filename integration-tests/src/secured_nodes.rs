//! Clusters whose nodes encrypt their connections to each other, log in with passwords, and do so again every few
//! seconds. Clients keep their open listener, where only ACLs let them do anything.

use std::fs;

use anyhow::Result;

use crate::access::{USER, allow_user};
use crate::certificates::Certificates;
use crate::nodes::{Builder, Nodes, Purpose};

/// The account of all nodes.
const ACCOUNT: &str = "SCRAM-SHA-512=[name=node,password=node-secret]";
const LOGIN: &str = "sasl.jaas.config=org.apache.kafka.common.security.scram.ScramLoginModule required \
                     username=\"node\" password=\"node-secret\";";
const SETTINGS: &str = "sasl.enabled.mechanisms=SCRAM-SHA-512
sasl.mechanism.inter.broker.protocol=SCRAM-SHA-512
sasl.mechanism.controller.protocol=SCRAM-SHA-512
connections.max.reauth.ms=4000
authorizer.class.name=org.apache.kafka.metadata.authorizer.StandardAuthorizer
super.users=User:node";
/// The settings with which tools log in as a node, in the folder of the cluster.
const CLIENT_FILE: &str = "node-client.properties";

/// Secures the listener of the controllers, and adds the listener `NODES` for brokers. `more_hosts` are those of the
/// nodes, unless they are 127.0.0.1 or localhost. Clients are refused until [`admit_clients`] is called.
///
/// # Errors
/// The certificates cannot be made.
pub fn secure(builder: Builder, more_hosts: &[String]) -> Result<Builder> {
    let certificates = Certificates::make(builder.folder(), more_hosts, USER)?;
    let client = format!("security.protocol=SASL_SSL\nsasl.mechanism=SCRAM-SHA-512\n{LOGIN}\n");
    fs::write(
        builder.folder().join(CLIENT_FILE),
        client + &certificates.trust_settings()?,
    )?;

    Ok(builder
        .protocol("CONTROLLER", "SASL_SSL")
        .listener("NODES", "SASL_SSL", Purpose::Brokers)
        .format_options(&["--add-scram", ACCOUNT])
        .settings(&certificates.node_settings()?)
        .settings(SETTINGS)
        .settings(&format!(
            "listener.name.nodes.scram-sha-512.{LOGIN}\nlistener.name.controller.scram-sha-512.{LOGIN}"
        )))
}

/// Creates the ACLs that the clients of the open listener need, in a running cluster that [`secure`] has described.
///
/// # Errors
/// The cluster refuses them.
pub fn admit_clients(nodes: &Nodes) -> Result<()> {
    allow_user("ANONYMOUS", &as_node(nodes).each_ref().map(String::as_str))
}

/// The options with which a tool logs in as a node, and so has all rights, in a cluster that [`secure`] has described.
#[must_use]
pub fn as_node(nodes: &Nodes) -> [String; 4] {
    let file = nodes.folder().join(CLIENT_FILE).display().to_string();
    [
        "--bootstrap-server".to_owned(),
        nodes.addresses("NODES"),
        "--command-config".to_owned(),
        file,
    ]
}
