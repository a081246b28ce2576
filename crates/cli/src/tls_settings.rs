//! Reads from the configuration how listeners, and connections to those of other nodes, use TLS.

use std::path::PathBuf;

use dohle_config::{ReferenceSource, SecurityProtocol, ServerConfig};
use dohle_tls::{ClientAuth, NameChanges, PrincipalRules, Store, TlsError, TlsOptions};

/// The options of a listener, for its own connections and for those of this node to the same listener of others.
/// Blocks.
///
/// # Errors
/// If a reference in a dynamic setting cannot be resolved.
pub(crate) fn options(
    config: &ServerConfig,
    listener: &str,
    source: &dyn ReferenceSource,
) -> anyhow::Result<TlsOptions> {
    let text = |name: &str| {
        config
            .text_of_listener(listener, name)
            .filter(|text| !text.is_empty())
    };
    let secret = |name: &str| {
        let secret = config.secret_of_listener(listener, name, source)?;
        anyhow::Ok(secret.filter(|text| !text.is_empty()))
    };
    let store = |kind: &str, pem: &str, key: Option<String>| {
        if let Some(certificates) = secret(pem)? {
            return Ok(Some(Store::Pem { certificates, key }));
        }

        let password = secret(&format!("{kind}.password"))?;
        anyhow::Ok(text(&format!("{kind}.location")).map(|path| Store::File {
            path: PathBuf::from(path),
            password,
        }))
    };

    Ok(TlsOptions {
        keys: store(
            "ssl.keystore",
            "ssl.keystore.certificate.chain",
            secret("ssl.keystore.key")?,
        )?,
        key_password: secret("ssl.key.password")?,
        trust: store("ssl.truststore", "ssl.truststore.certificates", None)?,
        client_auth: client_auth(config, listener),
        protocols: config.list_of_listener(listener, "ssl.enabled.protocols"),
        cipher_suites: config.list_of_listener(listener, "ssl.cipher.suites"),
        checks_host_name: text("ssl.endpoint.identification.algorithm").is_some(),
    })
}

/// Whether a listener asks its clients for certificates.
pub(crate) fn client_auth(config: &ServerConfig, listener: &str) -> ClientAuth {
    // As in Kafka, only a setting of its own counts for a listener with SASL: its clients have another way to log in.
    let text = match config.protocol_of(listener) {
        SecurityProtocol::SaslSsl => config
            .own_text_of_listener(listener, "ssl.client.auth")
            .map(str::to_owned),
        _ => config.text_of_listener(listener, "ssl.client.auth"),
    };

    match text.unwrap_or_default().to_ascii_lowercase().as_str() {
        "required" => ClientAuth::Required,
        "requested" => ClientAuth::Requested,
        _ => ClientAuth::None,
    }
}

/// The rules that name the clients of a listener.
pub(crate) fn principal_rules(
    config: &ServerConfig,
    listener: &str,
) -> Result<PrincipalRules, TlsError> {
    PrincipalRules::parse(
        &config
            .text_of_listener(listener, "ssl.principal.mapping.rules")
            .unwrap_or_default(),
    )
}

/// The names that may differ in the renewed certificates of a listener.
pub(crate) fn name_changes(config: &ServerConfig) -> NameChanges {
    let is_allowed = |name: &str| config.value(name).text().as_deref() == Some("true");
    NameChanges {
        distinguished: is_allowed("ssl.allow.dn.changes"),
        alternative: is_allowed("ssl.allow.san.changes"),
    }
}
