//! The `ssl.*` settings of Kafka's clients.

use std::path::{Path, PathBuf};

use crate::options::{Store, TlsOptions};

/// Names a file with the certificates that the system trusts, as for OpenSSL.
const ROOTS_VARIABLE: &str = "SSL_CERT_FILE";
/// Where Linux distributions keep the certificates that the system trusts: Debian, Red Hat, SUSE, Alpine.
const ROOTS: [&str; 4] = [
    "/etc/ssl/certs/ca-certificates.crt",
    "/etc/pki/tls/certs/ca-bundle.crt",
    "/etc/ssl/ca-bundle.pem",
    "/etc/ssl/cert.pem",
];

impl TlsOptions {
    /// Reads the options of a client, without opening its stores. `setting` looks up a value by Kafka's name.
    ///
    /// # Errors
    /// If there is no trust store, and the system has none either.
    pub fn of_client<'a>(setting: &dyn Fn(&str) -> Option<&'a str>) -> Result<Self, String> {
        let text = |name: &str| setting(name).filter(|text| !text.is_empty()).map(str::to_owned);
        let file = |kind: &str| {
            let path = PathBuf::from(text(&format!("{kind}.location"))?);
            Some(Store::File { path, password: text(&format!("{kind}.password")) })
        };
        let keys = match text("ssl.keystore.certificate.chain") {
            Some(certificates) => Some(Store::Pem { certificates, key: text("ssl.keystore.key") }),
            None => file("ssl.keystore"),
        };
        let trust = match text("ssl.truststore.certificates") {
            Some(certificates) => Some(Store::Pem { certificates, key: None }),
            None => file("ssl.truststore"),
        };
        let list = |name| {
            setting(name)
                .unwrap_or_default()
                .split(',')
                .map(str::trim)
                .filter(|it| !it.is_empty())
                .map(str::to_owned)
                .collect()
        };
        let trust = trust.or_else(system_roots).ok_or(
    "this system has no list of trusted certificates: set ssl.truststore.location to a store with the certificate \
     that has signed those of the servers",
)?;
        Ok(Self {
            keys,
            key_password: text("ssl.key.password"),
            trust: Some(trust),
            protocols: list("ssl.enabled.protocols"),
            cipher_suites: list("ssl.cipher.suites"),
            checks_host_name: setting("ssl.endpoint.identification.algorithm") != Some(""),
            ..Self::default()
        })
    }
}

/// The certificates that the system trusts. They take the place of the `cacerts` of a JVM.
pub(crate) fn system_roots() -> Option<Store> {
    let named = std::env::var_os(ROOTS_VARIABLE).filter(|path| !path.is_empty()).map(PathBuf::from);
    let path = named.or_else(|| ROOTS.iter().map(Path::new).find(|path| path.exists()).map(Path::to_owned));
    path.map(|path| Store::File { path, password: None })
}
