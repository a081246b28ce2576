//! Reads the SASL settings of a node as a start would: for `dohle check-join`, and before a start changes a disk.

use std::sync::Arc;

use dohle_config::{SecurityProtocol, ServerConfig};
use dohle_kerberos::Acceptor;
use dohle_network::Connect;
use dohle_oauth::{OAuthContext, Validator};
use dohle_seams::Environment;
use dohle_security::SaslMechanism;

use crate::outbound::dialer::Dialer;
use crate::settings::sasl::{
    SaslConfigError, login_module, with_kerberos_settings, with_oauth_settings,
};

/// The packages of the login modules that come with Apache Kafka and with Java.
const STANDARD_MODULES: [&str; 2] = [
    "org.apache.kafka.common.security.",
    "com.sun.security.auth.module.",
];

/// Returns each reason why clients could not log in at this node as they do at Apache Kafka, or this node not at
/// others. It reads keytabs. Nothing is sent unless the runtimes of `environment` run. Blocks.
#[must_use]
pub fn check_logins(
    config: &ServerConfig,
    environment: Environment,
    network: Arc<dyn Connect>,
) -> Vec<SaslConfigError> {
    let oauth = OAuthContext {
        network,
        environment,
    };
    let mut errors: Vec<SaslConfigError> = Vec::new();
    for listener in config
        .listeners
        .iter()
        .chain(&config.controller_listeners)
        .filter(|it| it.protocol.has_sasl())
    {
        let mechanisms = config.list_of_listener(&listener.name, "sasl.enabled.mechanisms");
        errors.extend(
            mechanisms
                .iter()
                .filter_map(|name| check_mechanism(config, &listener.name, name, &oauth).err()),
        );
    }

    let own = Dialer::new(oauth, config, "")
        .err()
        .filter(|own| errors.iter().all(|error| error.0 != own.0));
    errors.extend(own);

    errors
}

/// Refuses settings with which the tokens of strangers would log in. It reads no file, and sends nothing.
///
/// # Errors
/// The reason for which the node would not start.
pub fn check_token_rules(config: &ServerConfig) -> Result<(), SaslConfigError> {
    // Names may contain commas, so a list with commas would be one name that nobody has.
    let has_list = |name: &str| name.replace(' ', "").contains(",User:");
    if config
        .reserved_users()
        .iter()
        .any(|(_, name)| has_list(name))
    {
        let message = "reserved.users: separate the principals with semicolons instead of commas";
        return Err(SaslConfigError(message.to_owned()));
    }

    let listeners = config.listeners.iter().chain(&config.controller_listeners);
    for listener in listeners.filter(|listener| listener.protocol.has_sasl()) {
        let mechanisms = config.list_of_listener(&listener.name, "sasl.enabled.mechanisms");
        let is_oauth =
            |name: &String| SaslMechanism::from_name(name) == Some(SaslMechanism::OAuthBearer);

        if mechanisms.iter().any(is_oauth) {
            with_oauth_settings(config, &listener.name, Validator::check_rules)?;

            if listener.protocol.has_tls() {
                with_oauth_settings(config, &listener.name, dohle_oauth::check_keys_url)?;
            }
        }
    }

    check_own_token_urls(config)
}

/// Checks the URLs from which this node fetches the tokens for its own connections with TLS.
fn check_own_token_urls(config: &ServerConfig) -> Result<(), SaslConfigError> {
    let to_brokers = config
        .roles
        .broker
        .then_some(&config.inter_broker_listener_name);
    let to_controllers = config.controller_listener_names.first();

    for (listener, property) in [
        (to_brokers, "sasl.mechanism.inter.broker.protocol"),
        (to_controllers, "sasl.mechanism.controller.protocol"),
    ] {
        let mechanism = config.value(property).text().unwrap_or_default();
        let is_secured = |name: &&String| config.protocol_of(name) == SecurityProtocol::SaslSsl;

        if let Some(listener) = listener.filter(is_secured)
            && mechanism == dohle_oauth::MECHANISM
        {
            with_oauth_settings(config, listener, |settings| {
                let url = (settings.property)("sasl.oauthbearer.token.endpoint.url");
                dohle_oauth::check_token_url(&url.unwrap_or_default())
            })?;
        }
    }

    Ok(())
}

fn check_mechanism(
    config: &ServerConfig,
    listener: &str,
    name: &str,
    oauth: &OAuthContext,
) -> Result<(), SaslConfigError> {
    let module = login_module(config, listener, name);
    if let Ok(module) = &module
        && !STANDARD_MODULES
            .iter()
            .any(|package| module.class.starts_with(package))
    {
        let class = &module.class;
        return Err(SaslConfigError(format!(
            "listener {listener}: the login module {class} is a Java class that Dohle lacks"
        )));
    }

    match SaslMechanism::from_name(name) {
        None => Err(SaslConfigError(format!(
            "listener {listener}: the SASL mechanism {name} is not supported. Dohle has {}",
            SaslMechanism::SUPPORTED
        ))),
        Some(SaslMechanism::OAuthBearer) => with_oauth_settings(config, listener, |settings| {
            Validator::start(settings, oauth)
        })
        .map(drop),
        Some(SaslMechanism::Gssapi) => {
            let offload = &*oauth.environment.offload;
            with_kerberos_settings(config, listener, "sasl.enabled.mechanisms", |it| {
                Acceptor::new(it, offload)
            })
            .map(drop)
        }
        Some(SaslMechanism::Plain) => module.map(drop),
        // A server needs no account of its own.
        Some(SaslMechanism::Scram(_)) => Ok(()),
    }
}
