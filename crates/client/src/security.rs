//! How connections are protected: `security.protocol`, and the properties that belong to it.

use std::future::poll_fn;
use std::io;

use dohle_config::ReferenceSource;
use dohle_network::ByteStream;
use dohle_tls::ClientTls;

use crate::errors::ClientError;
use crate::login::{Login, TOKEN_ENDPOINT};
use crate::properties::{Machine, Properties, PropertyError};
use crate::tls_properties;

const PROTOCOL: &str = "security.protocol";

/// The protection of all connections to a cluster. The default is none.
#[derive(Clone, Debug, Default)]
pub(crate) struct Security {
    tls: Option<ClientTls>,
    login: Option<Login>,
    /// Whether the client has a certificate of its own.
    has_keys: bool,
}

/// Whether `security.protocol` has TLS, and whether it has a login.
///
/// # Errors
/// If it is none of Kafka's.
pub(crate) fn protocol(properties: &Properties) -> Result<(bool, bool), PropertyError> {
    let protocol = properties.get(PROTOCOL).unwrap_or("PLAINTEXT");
    Ok(match protocol.to_ascii_uppercase().as_str() {
        "PLAINTEXT" => (false, false),
        "SSL" => (true, false),
        "SASL_PLAINTEXT" => (false, true),
        "SASL_SSL" => (true, true),
        _ => {
            let reason = "String must be one of (case insensitive): SASL_SSL, PLAINTEXT, SSL, SASL_PLAINTEXT";
            return Err(PropertyError::value(PROTOCOL, protocol, reason));
        }
    })
}

impl Security {
    /// Reads the properties, and the key and trust stores if the protocol needs them. `report` receives warnings.
    ///
    /// # Errors
    /// If a property or a store cannot be used, or needs something that this release does not support.
    pub(crate) fn new(properties: &Properties, report: fn(&str)) -> Result<Self, PropertyError> {
        let security = Self::on(&Machine, properties, report)?;

        // A mirror does not come here: the operator has listed its URL in `mirror.secrets.allowlist`.
        if security.has_tls() && matches!(security.login, Some(Login::Token(_))) {
            let url = properties.get(TOKEN_ENDPOINT).unwrap_or_default();
            dohle_oauth::check_token_url(url)
                .map_err(|error| PropertyError::Tls(error.to_string()))?;
        }

        Ok(security)
    }

    /// Like [`new`](Self::new), with the `KAFKA_OPTS` of this `machine`.
    pub(crate) fn on(
        machine: &dyn ReferenceSource,
        properties: &Properties,
        report: fn(&str),
    ) -> Result<Self, PropertyError> {
        let (has_tls, has_login) = protocol(properties)?;
        // The account first: mistakes in it are found without reading a store.
        let login = has_login
            .then(|| Login::new(properties, machine))
            .transpose()?;

        let tls = has_tls
            .then(|| tls_properties::client(properties, machine, &report))
            .transpose()?;
        Ok(Self {
            tls,
            login,
            has_keys: tls_properties::has_keys(properties),
        })
    }

    /// The account, if the protocol has one.
    pub(crate) fn login(&self) -> Option<&Login> {
        self.login.as_ref()
    }

    /// Whether connections are encrypted.
    pub(crate) fn has_tls(&self) -> bool {
        self.tls.is_some()
    }

    /// Describes why a node and this client do not agree on TLS, with the property to set if that is probably the
    /// reason.
    pub(crate) fn refusal(&self, address: &str, reason: &str) -> ClientError {
        let hint = match reason.starts_with("the peer refused") && !self.has_keys {
            true => ". If it asks clients for a certificate, set ssl.keystore.location",
            false => "",
        };

        ClientError::Handshake(format!(
            "SSL handshake failed for {address}: {reason}{hint}"
        ))
    }

    /// Carries out the TLS handshake with a node, if there is one.
    ///
    /// # Errors
    /// [`ClientError::Disconnected`] if the connection ends, [`ClientError::Handshake`] if the two sides do not agree
    /// on TLS.
    pub(crate) async fn encrypt(
        &self,
        (host, port): (&str, u16),
        stream: Box<dyn ByteStream>,
    ) -> Result<Box<dyn ByteStream>, ClientError> {
        let Some(tls) = &self.tls else {
            return Ok(stream);
        };

        let refused = |reason: String| self.refusal(&format!("{host}:{port}"), &reason);
        let mut stream = tls
            .connect(host, stream)
            .map_err(|error| refused(error.to_string()))?;
        match poll_fn(|context| stream.poll_established(context)).await {
            Ok(()) => Ok(stream),
            Err(error) if error.kind() == io::ErrorKind::InvalidData => {
                Err(refused(error.to_string()))
            }
            // A listener without TLS closes the connection, and so does a broker that is stopping.
            Err(error) => Err(ClientError::Disconnected(format!(
                "{host}:{port} has closed the connection during the SSL handshake: {error}. If it does not expect TLS, set \
                 {PROTOCOL} to PLAINTEXT or SASL_PLAINTEXT"
            ))),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn security(lines: &str) -> Result<Security, PropertyError> {
        Security::new(
            &Properties::from_file(lines.as_bytes()).unwrap().resolved(),
            |_| {},
        )
    }

    #[test]
    fn protocol_decides_which_properties_count() {
        let is_plain = |security: Security| !security.has_tls() && security.login().is_none();
        assert!(is_plain(security("").unwrap()));

        // Without TLS, no store is read.
        assert!(is_plain(
            security("security.protocol=plaintext\nssl.truststore.location=/missing").unwrap()
        ));

        let account = "sasl.mechanism=PLAIN\nsasl.jaas.config=a.PlainLoginModule required username=a password=b;";
        let plain = security(&format!("security.protocol=SASL_PLAINTEXT\n{account}")).unwrap();
        assert!(plain.tls.is_none() && plain.login.is_some());

        let missing =
            security("security.protocol=SSL\nssl.truststore.location=/missing").unwrap_err();
        assert!(
            missing.to_string().contains("cannot read /missing"),
            "{missing}"
        );
    }

    #[test]
    fn unknown_protocol_is_refused() {
        let refused = security("security.protocol=TLS").unwrap_err().to_string();
        assert!(
            refused.contains("Invalid value TLS for configuration security.protocol"),
            "{refused}"
        );
    }
}
