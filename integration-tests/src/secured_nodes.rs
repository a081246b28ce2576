//! Clusters whose nodes encrypt their connections to each other, log in with passwords, and do so again every few seconds.
//! Clients keep their open listener.

use anyhow::Result;

use crate::certificates::Certificates;
use crate::nodes::{Builder, Purpose};

/// The account of all nodes.
const ACCOUNT: &str = "SCRAM-SHA-512=[name=node,password=node-secret]";
const LOGIN: &str = "sasl.jaas.config=org.apache.kafka.common.security.scram.ScramLoginModule required \
                     username=\"node\" password=\"node-secret\";";
const SETTINGS: &str = "sasl.enabled.mechanisms=SCRAM-SHA-512
sasl.mechanism.inter.broker.protocol=SCRAM-SHA-512
sasl.mechanism.controller.protocol=SCRAM-SHA-512
connections.max.reauth.ms=4000
authorizer.class.name=org.apache.kafka.metadata.authorizer.StandardAuthorizer
super.users=User:node
allow.everyone.if.no.acl.found=true";

/// Secures the listener of the controllers, and adds the listener `NODES` for brokers. `more_hosts` are those of the nodes, unless
/// they are 127.0.0.1 or localhost.
///
/// # Errors
/// The certificates cannot be made.
pub fn secure(builder: Builder, more_hosts: &[String]) -> Result<Builder> {
    let certificates = Certificates::make(builder.folder(), more_hosts, "unused")?;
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
