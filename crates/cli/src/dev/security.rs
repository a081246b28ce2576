//! The logins and the TLS of the application's listener, and the settings that its clients need.

use std::collections::BTreeMap;
use std::io;
use std::path::{Path, PathBuf};

use anyhow::{Context, anyhow, bail, ensure};
use dohle_certificates::CertificatesOptions;
use dohle_config::Settings;
use dohle_seams::live::{LiveClock, LiveDisk};
use dohle_seams::{Disk, WallClock};
use dohle_tls::{ServerTls, Store, TlsOptions};

use super::listeners::{CLIENT_LISTENER, NodeListeners};
use super::options::DevOptions;
use crate::private_files::write_private;

const PLAIN_MODULE: &str = "org.apache.kafka.common.security.plain.PlainLoginModule";
const SCRAM_MODULE: &str = "org.apache.kafka.common.security.scram.ScramLoginModule";

/// The settings of a client, by name.
pub(super) type ClientSettings = BTreeMap<&'static str, String>;

/// A value of `--user`.
#[derive(Clone, Debug)]
pub(super) struct User {
    pub(super) name: String,
    pub(super) password: String,
}

impl User {
    pub(super) fn parse(text: &str) -> Result<Self, &'static str> {
        let (name, password) = text.split_once(':').ok_or("expected NAME:PASSWORD")?;

        // The users of PLAIN are the keys of a JAAS entry.
        let is_of_key = |c: char| c.is_ascii_alphanumeric() || "-._".contains(c);
        if name.is_empty() || !name.chars().all(is_of_key) {
            return Err("the name must consist of ASCII letters, digits, '-', '.' and '_'");
        }

        if password.is_empty() || password.chars().any(char::is_control) {
            return Err("the password must not be empty, or have control characters");
        }

        Ok(Self {
            name: name.to_owned(),
            password: password.to_owned(),
        })
    }
}

/// How the application's listener is secured.
#[derive(Debug, Default)]
pub(super) struct Security {
    /// Without users, clients do not log in.
    pub(super) users: Vec<User>,
    certificate: Option<Certificate>,
    /// The proxy has to read the requests, so it speaks TLS in place of the nodes.
    has_proxy: bool,
}

/// The files of the one certificate that all nodes show.
#[derive(Debug)]
struct Certificate {
    /// The key and its certificate, in PEM.
    key_store: PathBuf,
    authority: PathBuf,
}

impl Security {
    /// Makes the certificate in the cluster's `folder`, if one is asked for. A kept folder keeps its authority.
    pub(super) fn prepare(
        options: &DevOptions,
        nodes: &[NodeListeners],
        folder: &Path,
    ) -> anyhow::Result<Self> {
        for (index, user) in options.users.iter().enumerate() {
            let is_repeated = options.users[..index].iter().any(|it| it.name == user.name);
            ensure!(!is_repeated, "--user: {} is named twice", user.name);
        }

        let certify = || Certificate::make(&folder.join("tls"), nodes).context("--tls");
        Ok(Self {
            users: options.users.clone(),
            certificate: options.tls.then(certify).transpose()?,
            has_proxy: options.failures,
        })
    }

    /// The file with the certificate of the authority, in PEM. `None` without TLS.
    pub(super) fn authority(&self) -> Option<&Path> {
        self.certificate.as_ref().map(|it| it.authority.as_path())
    }

    /// The value of a client's `security.protocol`.
    pub(super) fn client_protocol(&self) -> &'static str {
        self.protocol(self.certificate.is_some())
    }

    /// The protocol that the nodes speak on the application's listener.
    pub(super) fn node_protocol(&self) -> &'static str {
        self.protocol(self.certificate_of_nodes().is_some())
    }

    fn protocol(&self, has_tls: bool) -> &'static str {
        match (self.users.is_empty(), has_tls) {
            (true, false) => "PLAINTEXT",
            (true, true) => "SSL",
            (false, false) => "SASL_PLAINTEXT",
            (false, true) => "SASL_SSL",
        }
    }

    fn certificate_of_nodes(&self) -> Option<&Certificate> {
        self.certificate.as_ref().filter(|_| !self.has_proxy)
    }

    /// The properties of a node. The users of SCRAM are in the metadata instead.
    pub(super) fn properties(&self) -> Vec<String> {
        let prefix = format!("listener.name.{}", CLIENT_LISTENER.to_lowercase());
        let mut properties = Vec::new();

        if let Some(certificate) = self.certificate_of_nodes() {
            properties.push(format!("{prefix}.ssl.keystore.type=PEM"));
            properties.push(format!(
                "{prefix}.ssl.keystore.location={}",
                certificate.key_store.display()
            ));
        }

        if !self.users.is_empty() {
            let option = |user: &User| format!(" user_{}={}", user.name, quoted(&user.password));
            let users: String = self.users.iter().map(option).collect();

            properties.extend([
                format!("{prefix}.sasl.enabled.mechanisms=PLAIN,SCRAM-SHA-256,SCRAM-SHA-512"),
                format!("{prefix}.plain.sasl.jaas.config={PLAIN_MODULE} required{users};"),
                format!("{prefix}.scram-sha-256.sasl.jaas.config={SCRAM_MODULE} required;"),
                format!("{prefix}.scram-sha-512.sasl.jaas.config={SCRAM_MODULE} required;"),
            ]);
        }

        properties
    }

    /// What the proxy needs to speak TLS. `None` without TLS.
    pub(super) fn server_tls(&self) -> anyhow::Result<Option<ServerTls>> {
        let Some(certificate) = &self.certificate else {
            return Ok(None);
        };

        let options = TlsOptions {
            keys: Some(Store::File {
                path: certificate.key_store.clone(),
                password: None,
            }),
            ..TlsOptions::default()
        };

        Ok(Some(ServerTls::renewing(options)?))
    }

    /// The settings of a Java client, which logs in as the first user.
    pub(super) fn of_java(&self) -> ClientSettings {
        let mut settings = self.of_any_client();

        if let Some(user) = self.users.first() {
            let name = quoted(&user.name);
            let password = quoted(&user.password);
            settings.insert(
                "sasl.jaas.config",
                format!("{PLAIN_MODULE} required username={name} password={password};"),
            );
        }

        if let Some(authority) = self.authority() {
            settings.insert("ssl.truststore.type", "PEM".to_owned());
            settings.insert("ssl.truststore.location", authority.display().to_string());
        }

        settings
    }

    /// The settings of a client with librdkafka, which logs in as the first user.
    pub(super) fn of_librdkafka(&self) -> ClientSettings {
        let mut settings = self.of_any_client();

        if let Some(user) = self.users.first() {
            settings.insert("sasl.username", user.name.clone());
            settings.insert("sasl.password", user.password.clone());
        }

        if let Some(authority) = self.authority() {
            settings.insert("ssl.ca.location", authority.display().to_string());
        }

        settings
    }

    fn of_any_client(&self) -> ClientSettings {
        let mut settings = ClientSettings::new();

        if !self.users.is_empty() || self.certificate.is_some() {
            settings.insert("security.protocol", self.client_protocol().to_owned());
        }

        if !self.users.is_empty() {
            settings.insert("sasl.mechanism", "PLAIN".to_owned());
        }

        settings
    }
}

impl Certificate {
    /// Certifies loopback, and every host at which clients are told to find a node.
    fn make(folder: &Path, nodes: &[NodeListeners]) -> anyhow::Result<Self> {
        let mut hosts = vec!["localhost", "127.0.0.1", "::1"];
        for node in nodes {
            hosts.extend([node.local.host.as_str(), node.advertised.host.as_str()]);
        }

        let options = CertificatesOptions::of_node(folder.to_owned(), &hosts.join(","));
        let options = options.map_err(|reason| anyhow!(reason))?;
        dohle_certificates::run(&options, LiveClock.now_ms(), &mut io::sink())?;

        let own_folder = folder.join(hosts[0]);
        let key = LiveDisk.read_to_end(&own_folder.join("node.key"))?;
        let certificate = LiveDisk.read_to_end(&own_folder.join("node.pem"))?;

        let key_store = own_folder.join("keystore.pem");
        write_private(&key_store, &[&key[..], &certificate[..]].concat())?;

        Ok(Self {
            key_store,
            authority: folder.join("ca").join("ca.pem"),
        })
    }
}

/// A value in a JAAS entry.
fn quoted(text: &str) -> String {
    let escaped = text.replace('\\', "\\\\").replace('"', "\\\"");
    format!("\"{escaped}\"")
}

/// Refuses the settings of TLS and logins that would have no effect.
pub(super) fn check_overrides(overrides: &Settings, options: &DevOptions) -> anyhow::Result<()> {
    let prefix = format!("listener.name.{}.", CLIENT_LISTENER.to_lowercase());

    for (name, _) in overrides.iter() {
        let short_name = name.strip_prefix(&prefix).unwrap_or(name);

        if short_name.starts_with("sasl.enabled.") {
            bail!(
                "--override: dohle dev sets {name} itself; see --user, or 'dohle server' for other mechanisms"
            );
        }

        if short_name.starts_with("ssl.keystore.") {
            bail!(
                "--override: dohle dev sets {name} itself; see --tls, or 'dohle server' for a certificate of your own"
            );
        }

        if short_name.starts_with("ssl.") && options.tls && options.failures {
            bail!(
                "--override: {name} has no effect with --failures, whose proxy speaks TLS in place of the nodes"
            );
        }
    }

    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn password_is_all_that_follows_the_first_colon() {
        let user = User::parse("app-1:a:b \"c\"").unwrap();
        assert_eq!(user.name, "app-1");
        assert_eq!(user.password, "a:b \"c\"");

        for text in ["alice", "alice:", ":secret", "a b:secret", "alice:a\nb"] {
            assert!(User::parse(text).is_err(), "{text}");
        }
    }
}
