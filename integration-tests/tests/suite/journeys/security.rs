//! How the clients and tools of a journey reach its cluster: in plain text, or with TLS, SCRAM and ACLs.

use std::fs;
use std::path::{Path, PathBuf};

use anyhow::{Result, ensure};
use dohle_integration_tests::certificates::Certificates;
use dohle_integration_tests::harness::cluster::with_options;
use dohle_integration_tests::nodes::{Builder, Nodes};
use dohle_integration_tests::process::Finished;
use dohle_integration_tests::waiting::PATIENCE;
use rdkafka::config::{ClientConfig, RDKafkaLogLevel};

use crate::tool_cluster::start;

const MECHANISM: &str = "SCRAM-SHA-512";
const MODULE: &str =
    "sasl.jaas.config=org.apache.kafka.common.security.scram.ScramLoginModule required";
/// The super user, as which brokers and the operator log in.
pub(super) const ADMIN: &str = "admin";
/// The user of the load, who has only the ACLs that it needs.
const APPLICATION: &str = "application";
/// A user without any ACL.
pub(super) const GUEST: &str = "guest";

/// Options of `kafka-acls` for the rights of the load.
const RIGHTS: [&str; 4] = [
    "--topic orders --topic copies --operation Read --operation Write",
    "--topic probe --operation AlterConfigs --operation DescribeConfigs --operation Describe",
    "--group * --operation Read",
    "--transactional-id * --operation Write",
];

/// Secures all listeners. Controllers know each other by certificates, because Kafka's cannot read SCRAM users before
/// they have a leader.
pub(super) fn secure(builder: Builder) -> Result<Builder> {
    let certificates = Certificates::make(builder.folder(), &[], "unused")?;
    fs::write(
        builder.folder().join("trust.properties"),
        certificates.trust_settings()?,
    )?;

    let mut builder = builder
        .each(|node| node.listeners.iter_mut().filter(|it| it.name == "PLAINTEXT").for_each(|it| it.name = "CLIENTS"))
        .protocol("CLIENTS", "SASL_SSL")
        .protocol("CONTROLLER", "SSL")
        .settings(&certificates.node_settings()?)
        .settings(&format!(
            "sasl.enabled.mechanisms={MECHANISM}\nsasl.mechanism.inter.broker.protocol={MECHANISM}\n\
             listener.name.clients.scram-sha-512.{MODULE} {};\ndelegation.token.secret.key=secret\n\
             authorizer.class.name=org.apache.kafka.metadata.authorizer.StandardAuthorizer\n\
             super.users=User:localhost;User:{ADMIN}",
            account(ADMIN)
        ));

    for user in [ADMIN, APPLICATION, GUEST] {
        write_login(builder.folder(), user, &account(user))?;
        let credentials = format!("{MECHANISM}=[name={user},password={user}-secret]");
        builder = builder.format_options(&["--add-scram", &credentials]);
    }

    Ok(builder)
}

fn account(user: &str) -> String {
    format!("username=\"{user}\" password=\"{user}-secret\"")
}

fn write_login(folder: &Path, name: &str, account: &str) -> Result<()> {
    let trust = fs::read_to_string(folder.join("trust.properties"))?;
    let login =
        format!("security.protocol=SASL_SSL\nsasl.mechanism={MECHANISM}\n{MODULE} {account};\n");
    Ok(fs::write(
        folder.join(format!("{name}.properties")),
        login + &trust,
    )?)
}

/// The way into a cluster.
#[derive(Clone)]
pub(super) struct Entrance {
    /// The addresses of all brokers.
    pub(super) bootstrap: String,
    pub(super) is_secured: bool,
    folder: PathBuf,
}

impl Entrance {
    pub(super) fn new(nodes: &Nodes, is_secured: bool) -> Self {
        Self {
            bootstrap: nodes.bootstrap(),
            is_secured,
            folder: nodes.folder().to_owned(),
        }
    }

    /// The ways through each of the brokers alone.
    pub(super) fn single_brokers(&self) -> impl Iterator<Item = Self> {
        self.bootstrap.split(',').map(|address| Self {
            bootstrap: address.to_owned(),
            ..self.clone()
        })
    }

    /// The options with which a tool connects as this user.
    pub(super) fn options(&self, user: &str) -> String {
        let login = format!(
            " --command-config {}/{user}.properties",
            self.folder.display()
        );

        format!(
            "--bootstrap-server {}{}",
            self.bootstrap,
            if self.is_secured { &login } else { "" }
        )
    }

    /// Runs one of Dohle's tools as this user. `line` has its name and its options, without the address.
    pub(super) fn run_as(&self, user: &str, line: &str) -> Result<Finished> {
        start(&with_options(line, &self.options(user)))?.finish(2 * PATIENCE)
    }

    /// Runs a tool that must succeed as the super user, and returns its output.
    pub(super) fn call(&self, line: &str) -> Result<Vec<String>> {
        let finished = self.run_as(ADMIN, line)?;
        ensure!(finished.status.success(), "{line}: {}", finished.text());
        Ok(finished.output)
    }

    /// Lets tools log in with a delegation token, as the user `name`.
    pub(super) fn add_token(&self, name: &str, id: &str, hmac: &str) -> Result<()> {
        write_login(
            &self.folder,
            name,
            &format!("username=\"{id}\" password=\"{hmac}\" tokenauth=true"),
        )
    }

    /// Creates the ACLs of the load, if the cluster is secured.
    pub(super) fn admit_load(&self) -> Result<()> {
        let allow = |rights| {
            self.call(&format!(
                "kafka-acls --add --allow-principal User:{APPLICATION} {rights}"
            ))
        };

        if self.is_secured {
            for rights in RIGHTS {
                allow(rights)?;
            }
        }

        Ok(())
    }

    /// The settings that all clients of the load have.
    pub(super) fn client_settings(&self) -> ClientConfig {
        let mut settings = ClientConfig::new();
        settings
            .set("bootstrap.servers", &self.bootstrap)
            .set("reconnect.backoff.max.ms", "500");

        if let Ok(contexts) = std::env::var("DOHLE_LIBRDKAFKA_DEBUG") {
            settings
                .set("debug", contexts)
                .set_log_level(RDKafkaLogLevel::Debug);
        }

        if self.is_secured {
            settings
                .set("security.protocol", "SASL_SSL")
                .set("sasl.mechanism", MECHANISM);
            settings
                .set("sasl.username", APPLICATION)
                .set("sasl.password", format!("{APPLICATION}-secret"));

            settings.set(
                "ssl.ca.location",
                self.folder
                    .join("certificates/trust/ca.pem")
                    .display()
                    .to_string(),
            );
        }

        settings
    }
}
