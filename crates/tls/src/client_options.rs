//! The `ssl.*` settings of Kafka's clients.

use std::path::PathBuf;

use crate::error::TlsError;
use crate::options::{Store, TlsOptions};
use crate::stores::system_roots;

impl TlsOptions {
    /// Reads the options of a client, without opening its stores. `setting` looks up a value by Kafka's name.
    ///
    /// # Errors
    /// If there is no trust store, and the system has none either.
    pub fn of_client<'a>(setting: &dyn Fn(&str) -> Option<&'a str>) -> Result<Self, TlsError> {
        let text = |name: &str| {
            setting(name)
                .filter(|text| !text.is_empty())
                .map(str::to_owned)
        };
        let file = |kind: &str| {
            let path = PathBuf::from(text(&format!("{kind}.location"))?);
            Some(Store::File {
                path,
                password: text(&format!("{kind}.password")),
            })
        };

        let keys = match text("ssl.keystore.certificate.chain") {
            Some(certificates) => Some(Store::Pem {
                certificates,
                key: text("ssl.keystore.key"),
            }),
            None => file("ssl.keystore"),
        };

        let trust = match text("ssl.truststore.certificates") {
            Some(certificates) => Some(Store::Pem {
                certificates,
                key: None,
            }),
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

        if trust.is_none() && system_roots()?.is_empty() {
            return Err(TlsError::NoSystemRoots);
        }

        Ok(Self {
            keys,
            key_password: text("ssl.key.password"),
            trust,
            protocols: list("ssl.enabled.protocols"),
            cipher_suites: list("ssl.cipher.suites"),
            checks_host_name: setting("ssl.endpoint.identification.algorithm") != Some(""),
            ..Self::default()
        })
    }
}
