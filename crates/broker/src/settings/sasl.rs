//! Reads the SASL settings of listeners, which nodes also use to log in at each other.

use dohle_config::ServerConfig;
use dohle_kerberos::KerberosError;
use dohle_oauth::{Settings, SettingsError};
use dohle_security::SaslMechanism;
use dohle_security::jaas::{LoginModule, parse_module};

/// A setting with which no client or node could log in.
#[derive(Debug, thiserror::Error)]
#[error("{0}")]
pub struct SaslConfigError(pub(crate) String);

/// The login module of a mechanism on a listener.
pub(crate) fn login_module(
    config: &ServerConfig,
    listener: &str,
    mechanism: &str,
) -> Result<LoginModule, SaslConfigError> {
    let property = format!(
        "listener.name.{}.{}.sasl.jaas.config",
        listener.to_ascii_lowercase(),
        mechanism.to_ascii_lowercase()
    );
    let text = config
        .jaas_of_listener(listener, mechanism)
        .ok_or_else(|| {
            SaslConfigError(format!(
                "listener {listener} uses {mechanism}, but {property} is missing"
            ))
        })?;

    parse_module(text).map_err(|error| SaslConfigError(format!("{property}: {error}")))
}

/// Reads the settings of GSSAPI on a listener. `selector` is the property that has chosen it, which may have been left
/// unset.
pub(crate) fn with_kerberos_settings<T>(
    config: &ServerConfig,
    listener: &str,
    selector: &str,
    read: impl FnOnce(&dohle_kerberos::Settings<'_>) -> Result<T, KerberosError>,
) -> Result<T, SaslConfigError> {
    const MECHANISM: &str = dohle_kerberos::MECHANISM;

    let module = login_module(config, listener, MECHANISM).map_err(|error| {
        match config.jaas_of_listener(listener, MECHANISM) {
            Some(_) => error,
            None => SaslConfigError(format!(
                "{error}. GSSAPI (Kerberos) is the default of {selector}, which may be {}",
                SaslMechanism::SUPPORTED
            )),
        }
    })?;

    let in_listener = |reason: String| {
        SaslConfigError(format!(
            "listener.name.{}.gssapi: {reason}",
            listener.to_ascii_lowercase()
        ))
    };

    let property = |name: &str| config.text_of_mechanism(listener, MECHANISM, name);
    read(&dohle_kerberos::Settings {
        property: &property,
        module: &module,
    })
    .map_err(|error| in_listener(error.to_string()))
}

/// Reads the settings of OAUTHBEARER on a listener.
pub(crate) fn with_oauth_settings<T>(
    config: &ServerConfig,
    listener: &str,
    read: impl FnOnce(&Settings<'_>) -> Result<T, SettingsError>,
) -> Result<T, SaslConfigError> {
    let module = login_module(config, listener, dohle_oauth::MECHANISM)?;
    let property = |name: &str| config.text_of_mechanism(listener, dohle_oauth::MECHANISM, name);
    read(&Settings {
        property: &property,
        module: &module,
    })
    .map_err(|error| {
        SaslConfigError(format!(
            "listener.name.{}.oauthbearer: {error}",
            listener.to_ascii_lowercase()
        ))
    })
}
