//! How drivers reach the brokers: in plain text, or through secured listeners as a user with limited rights.

use std::process::Command;

use anyhow::Result;

use crate::broker::binary;
use crate::certificates::Certificates;
use crate::families::{Family, Play};
use crate::nodes::{Builder, Listener, Nodes, Purpose};
use crate::process::{Running, run_to_end};

/// The user of all drivers, by certificate or by password.
pub const USER: &str = "carol";
/// The password of that user.
pub const PASSWORD: &str = "carol-secret";

const AUTHORIZER: &str =
    "authorizer.class.name=org.apache.kafka.metadata.authorizer.StandardAuthorizer
super.users=User:ANONYMOUS";
const SCRAM: &str = "sasl.enabled.mechanisms=SCRAM-SHA-512
listener.name.secured.scram-sha-512.sasl.jaas.config=org.apache.kafka.common.security.scram.ScramLoginModule required;";

/// The rights that the scenarios need according to Kafka's documentation, as options of `kafka-acls`. All else is
/// denied.
const RIGHTS: [(&[&str], &[&str]); 4] = [
    (
        &["--topic", "*"],
        &[
            "Read",
            "Write",
            "Create",
            "Delete",
            "Alter",
            "DescribeConfigs",
            "AlterConfigs",
        ],
    ),
    (&["--group", "*"], &["Read", "Delete"]),
    (&["--transactional-id", "*"], &["Write"]),
    (&["--cluster"], &["Describe"]),
];

/// The way in which a driver proves its identity.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Login {
    /// `SASL_SSL` with SCRAM-SHA-512.
    Scram,
    /// `SSL` with a client certificate.
    Certificate,
}

/// The address and the parameters with which drivers reach the brokers.
#[derive(Clone, Debug)]
pub struct Access {
    bootstrap: String,
    parameters: Vec<(&'static str, String)>,
}

impl Access {
    /// Access without TLS and login.
    #[must_use]
    pub fn open(bootstrap: &str) -> Self {
        Self {
            bootstrap: bootstrap.to_owned(),
            parameters: Vec::new(),
        }
    }

    /// Starts a driver.
    ///
    /// # Errors
    /// It cannot be started.
    pub fn start(
        &self,
        family: &Family,
        scenario: &str,
        (topic, group): (&str, &str),
        parameters: &[(&str, String)],
    ) -> Result<Running> {
        let parameters = [parameters, &self.parameters].concat();
        family.start(&Play {
            scenario,
            bootstrap: &self.bootstrap,
            topic,
            group,
            parameters: &parameters,
        })
    }
}

/// Starts nodes, and returns them with the access for drivers. With a kind of login, each broker gets a secured
/// listener for the drivers, beside the open one that nodes and observers use as super users.
///
/// # Errors
/// A node does not start, or the cluster refuses the user or its ACLs.
pub fn start_with_access(builder: Builder, login: Option<Login>) -> Result<(Nodes, Access)> {
    let Some(login) = login else {
        let nodes = builder.start()?;
        let access = Access::open(&nodes.bootstrap());
        return Ok((nodes, access));
    };

    let certificates = Certificates::make(builder.folder(), &[], USER)?;
    let (protocol, sasl) = if login == Login::Scram {
        ("SASL_SSL", SCRAM)
    } else {
        ("SSL", "")
    };
    let secured = || Listener::new("SECURED", protocol, Purpose::Clients).on("localhost");
    let builder = builder.each(|node| node.listeners.extend(node.is_broker().then(secured)));
    let nodes = builder
        .settings(&certificates.node_settings()?)
        .settings(AUTHORIZER)
        .settings(sasl)
        .start()?;

    let open = nodes.bootstrap();
    let mut parameters = vec![("tls", certificates.path(USER))];

    if login == Login::Scram {
        let password = format!("SCRAM-SHA-512=[password={PASSWORD}]");
        dohle(&[
            "kafka-configs",
            "--bootstrap-server",
            &open,
            "--alter",
            "--user",
            USER,
            "--add-config",
            &password,
        ])?;

        parameters.push(("login", format!("{USER}:{PASSWORD}")));
    }

    allow_user(USER, &["--bootstrap-server", &open])?;

    let bootstrap = nodes.addresses("SECURED");
    Ok((
        nodes,
        Access {
            bootstrap,
            parameters,
        },
    ))
}

/// Allows the user of the drivers these operations, through the open listener at `bootstrap`. `resource` has options of
/// `kafka-acls`.
///
/// # Errors
/// The cluster refuses.
pub fn allow(bootstrap: &str, resource: &[&str], operations: &[&str]) -> Result<()> {
    add_acls(
        USER,
        &["--bootstrap-server", bootstrap],
        resource,
        operations,
    )
}

/// Gives a user the rights that the scenarios need. `connection` has the options with which `kafka-acls` reaches the
/// cluster.
///
/// # Errors
/// The cluster refuses.
pub fn allow_user(user: &str, connection: &[&str]) -> Result<()> {
    RIGHTS
        .into_iter()
        .try_for_each(|(resource, operations)| add_acls(user, connection, resource, operations))
}

fn add_acls(user: &str, connection: &[&str], resource: &[&str], operations: &[&str]) -> Result<()> {
    let principal = format!("User:{user}");
    let mut call = [
        &["kafka-acls", "--add", "--allow-principal", &principal],
        connection,
        resource,
    ]
    .concat();

    call.extend(
        operations
            .iter()
            .flat_map(|operation| ["--operation", operation]),
    );

    dohle(&call)
}

fn dohle(arguments: &[&str]) -> Result<()> {
    let mut command = Command::new(binary()?);
    command.args(arguments);
    run_to_end(command)
}
