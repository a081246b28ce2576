//! How drivers reach the brokers: in plain text, or through secured listeners as a user with limited rights.

use std::fs;
use std::process::Command;

use anyhow::{Context, Result};
use tempfile::TempDir;

use crate::broker::binary;
use crate::families::{Family, Play};
use crate::ports::free_port;
use crate::process::{Running, run_to_end};

/// The user of all drivers, by certificate or by password.
const USER: &str = "carol";
const PASSWORD: &str = "carol-secret";

/// The rights that the scenarios need according to Kafka's documentation, as options of `kafka-acls`. All else is denied.
const RIGHTS: [(&[&str], &[&str]); 4] = [
    (&["--topic", "*"], &["Read", "Write", "Create", "Delete", "Alter", "DescribeConfigs", "AlterConfigs"]),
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
        Self { bootstrap: bootstrap.to_owned(), parameters: Vec::new() }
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
        family.start(&Play { scenario, bootstrap: &self.bootstrap, topic, group, parameters: &parameters })
    }
}

/// A secured listener on each broker, beside the open one that nodes and observers use as super users.
pub struct SecuredListener {
    login: Login,
    /// The port of each broker.
    ports: Vec<u16>,
    certificates: TempDir,
}

impl SecuredListener {
    /// Makes the certificates for this number of brokers.
    ///
    /// # Errors
    /// `dohle certificates` fails.
    pub fn new(login: Login, brokers: usize) -> Result<Self> {
        let certificates = TempDir::with_prefix("dohle-test-").context("create a folder for certificates")?;
        let out = certificates.path().display().to_string();
        dohle(&["certificates", "--out", &out, "--node", "localhost,127.0.0.1", "--user", USER])?;
        Ok(Self { login, ports: (0..brokers).map(|_| free_port()).collect(), certificates })
    }

    /// The properties of broker `index`, from 0, as `name=value`. `listeners` are its other ones, PLAINTEXT and CONTROLLER.
    ///
    /// # Errors
    /// The settings that came with the certificates cannot be read.
    pub fn settings(&self, index: usize, listeners: &str) -> Result<Vec<String>> {
        let file = self.certificates.path().join("localhost/tls.properties");
        let text = fs::read_to_string(&file).with_context(|| format!("read {}", file.display()))?;
        let mut settings: Vec<String> = text.lines().filter(|line| line.starts_with("ssl.")).map(Into::into).collect();
        let protocol = match self.login {
            Login::Scram => "SASL_SSL",
            Login::Certificate => "SSL",
        };
        settings.extend([
            format!("listeners={listeners},SECURED://localhost:{}", self.ports[index]),
            format!("listener.security.protocol.map=PLAINTEXT:PLAINTEXT,CONTROLLER:PLAINTEXT,SECURED:{protocol}"),
            "authorizer.class.name=org.apache.kafka.metadata.authorizer.StandardAuthorizer".to_owned(),
            "super.users=User:ANONYMOUS".to_owned(),
        ]);
        if self.login == Login::Scram {
            let module = "org.apache.kafka.common.security.scram.ScramLoginModule";
            settings.push("sasl.enabled.mechanisms=SCRAM-SHA-512".to_owned());
            settings.push(format!("listener.name.secured.scram-sha-512.sasl.jaas.config={module} required;"));
        }
        Ok(settings)
    }

    /// Creates the user and its rules, through the open listener at `bootstrap`.
    ///
    /// # Errors
    /// The cluster refuses.
    pub fn admit_user(&self, bootstrap: &str) -> Result<()> {
        if self.login == Login::Scram {
            let password = format!("SCRAM-SHA-512=[password={PASSWORD}]");
            dohle(&[
                "kafka-configs",
                "--bootstrap-server",
                bootstrap,
                "--alter",
                "--user",
                USER,
                "--add-config",
                &password,
            ])?;
        }
        RIGHTS.into_iter().try_for_each(|(resource, operations)| allow(bootstrap, resource, operations))
    }

    /// The user's access, through all brokers.
    #[must_use]
    pub fn access(&self) -> Access {
        let addresses: Vec<String> = self.ports.iter().map(|port| format!("localhost:{port}")).collect();
        let mut parameters = vec![("tls", self.certificates.path().join(USER).display().to_string())];
        parameters.extend((self.login == Login::Scram).then(|| ("login", format!("{USER}:{PASSWORD}"))));
        Access { bootstrap: addresses.join(","), parameters }
    }
}

/// Allows the user of the drivers these operations, through the open listener at `bootstrap`. `resource` has options of `kafka-acls`.
///
/// # Errors
/// The cluster refuses.
pub fn allow(bootstrap: &str, resource: &[&str], operations: &[&str]) -> Result<()> {
    let principal = format!("User:{USER}");
    let mut call =
        [&["kafka-acls", "--bootstrap-server", bootstrap, "--add", "--allow-principal", &principal], resource].concat();
    call.extend(operations.iter().flat_map(|operation| ["--operation", operation]));
    dohle(&call)
}

fn dohle(arguments: &[&str]) -> Result<()> {
    let mut command = Command::new(binary()?);
    command.args(arguments);
    run_to_end(command)
}
