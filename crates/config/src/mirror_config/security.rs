//! The settings with which a mirror encrypts and logs in, and which of them are secrets or name files.

use std::collections::BTreeMap;
use std::path::{Component, Path};

use super::login_module::ModuleText;
use super::{MirrorConfigError, invalid, is_made_of};
use crate::property::{Scope, properties};
use crate::references::is_reference;
use crate::setting_error::SettingError;

pub(super) const JAAS: &str = "sasl.jaas.config";
const PROTOCOL: &str = "security.protocol";
const MECHANISM: &str = "sasl.mechanism";
const PROTOCOLS: [&str; 4] = ["PLAINTEXT", "SSL", "SASL_PLAINTEXT", "SASL_SSL"];
const MECHANISMS: [&str; 5] = [
    "PLAIN",
    "SCRAM-SHA-256",
    "SCRAM-SHA-512",
    "OAUTHBEARER",
    "GSSAPI",
];

/// What a setting or an option of a login module contains.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Content {
    /// A plain value. It is never a reference, because errors repeat such values.
    Plain,
    /// A name or a certificate, which may be a reference.
    Identity,
    /// A secret. It is always a reference.
    Secret,
    /// The path of a file that brokers read.
    File,
    /// The URL of a file or service with tokens, which may be a reference.
    Url,
}

impl Content {
    /// What the setting with this name contains. Settings are listed one by one, so that a new one of the client cannot
    /// name a file unnoticed.
    pub(super) fn of_setting(name: &str) -> Option<Self> {
        Some(match name {
            "ssl.key.password"
            | "ssl.keystore.key"
            | "ssl.keystore.password"
            | "ssl.truststore.password"
            | "sasl.oauthbearer.assertion.private.key.passphrase"
            | "sasl.oauthbearer.client.credentials.client.secret" => Self::Secret,
            "ssl.keystore.location"
            | "ssl.truststore.location"
            | "sasl.oauthbearer.assertion.file"
            | "sasl.oauthbearer.assertion.private.key.file"
            | "sasl.oauthbearer.assertion.template.file" => Self::File,
            "ssl.keystore.certificate.chain"
            | "ssl.truststore.certificates"
            | "sasl.oauthbearer.client.credentials.client.id" => Self::Identity,
            "sasl.oauthbearer.token.endpoint.url" => Self::Url,
            PROTOCOL
            | MECHANISM
            | "ssl.cipher.suites"
            | "ssl.enabled.protocols"
            | "ssl.endpoint.identification.algorithm"
            | "ssl.keystore.type"
            | "ssl.protocol"
            | "ssl.truststore.type"
            | "sasl.kerberos.min.time.before.relogin"
            | "sasl.kerberos.service.name"
            | "sasl.kerberos.ticket.renew.jitter"
            | "sasl.kerberos.ticket.renew.window.factor"
            | "sasl.login.callback.handler.class"
            | "sasl.login.connect.timeout.ms"
            | "sasl.login.read.timeout.ms"
            | "sasl.login.refresh.buffer.seconds"
            | "sasl.login.refresh.min.period.seconds"
            | "sasl.login.refresh.window.factor"
            | "sasl.login.refresh.window.jitter"
            | "sasl.login.retry.backoff.max.ms"
            | "sasl.login.retry.backoff.ms"
            | "sasl.oauthbearer.assertion.algorithm"
            | "sasl.oauthbearer.assertion.claim.aud"
            | "sasl.oauthbearer.assertion.claim.exp.seconds"
            | "sasl.oauthbearer.assertion.claim.iss"
            | "sasl.oauthbearer.assertion.claim.jti.include"
            | "sasl.oauthbearer.assertion.claim.nbf.seconds"
            | "sasl.oauthbearer.assertion.claim.sub"
            | "sasl.oauthbearer.header.urlencode"
            | "sasl.oauthbearer.jwt.retriever.class"
            | "sasl.oauthbearer.scope" => Self::Plain,
            _ => return None,
        })
    }

    pub(super) fn of_option(name: &str) -> Option<Self> {
        Some(match name {
            "password" | "clientSecret" => Self::Secret,
            "keyTab" | "ticketCache" => Self::File,
            "username" | "clientId" => Self::Identity,
            "tokenauth" | "scope" | "principal" | "serviceName" | "useKeyTab"
            | "useTicketCache" | "storeKey" | "doNotPrompt" | "renewTGT" | "refreshKrb5Config"
            | "isInitiator" | "debug" => Self::Plain,
            _ if name.starts_with("extension_") => Self::Identity,
            _ if name.starts_with("unsecuredLogin") => Self::Plain,
            // These are for the HTTPS of a token service.
            _ if name.starts_with("ssl.") => return Self::of_setting(name),
            _ => return None,
        })
    }

    fn check(self, value: &str) -> Result<(), &'static str> {
        const SECRET: &str = "a secret must be a reference such as ${file:/etc/dohle/mirrors/source.properties:password}, \
                              to a place in mirror.secrets.allowlist of the brokers";

        match self {
            _ if value.is_empty() => Ok(()),
            Self::Identity | Self::Secret | Self::Url if is_reference(value) => Ok(()),
            Self::Secret => Err(SECRET),
            _ if value.contains("PRIVATE KEY") => Err(SECRET),
            Self::Plain | Self::File if value.contains("${") => Err("it cannot be a reference"),
            _ if value.contains("${") => Err("a reference must be the whole value"),
            Self::Url if value.contains(['@', '?', '#']) => Err(
                "a URL cannot have a user, and one with a query must be a reference, because it may have a secret",
            ),
            Self::Url if value.starts_with("https://") || value.starts_with("http://") => Ok(()),
            Self::Url if self.path_in(value).is_none() => Err(
                "it must begin with https:// or http://, or be file: and an absolute path without .. and %",
            ),
            Self::File if self.path_in(value).is_none() => {
                Err("it must be an absolute path without ..")
            }
            _ => Ok(()),
        }
    }

    /// The file that a value names, if every reader understands the value as the same file.
    pub(super) fn path_in(self, value: &str) -> Option<&Path> {
        let path = match self {
            Self::Url => value
                .strip_prefix("file://")
                .or(value.strip_prefix("file:"))
                .filter(|it| !it.contains('%'))?,
            _ => value,
        };

        Some(Path::new(path)).filter(|it| is_direct(it) && path == path.trim())
    }
}

/// Whether a path is absolute, and has no `..`.
pub(super) fn is_direct(path: &Path) -> bool {
    path.is_absolute() && path.components().all(|part| part != Component::ParentDir)
}

/// `security.protocol` and the `ssl.*` and `sasl.*` settings of a mirror, in which secrets are references.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct MirrorSecurity {
    /// Whether connections are encrypted.
    pub has_tls: bool,
    /// Whether brokers log in with SASL.
    pub has_login: bool,
    pub(super) settings: BTreeMap<String, String>,
}

impl MirrorSecurity {
    /// Parses the security settings, and refuses all other settings as unknown.
    pub(super) fn parse(settings: &BTreeMap<&str, &str>) -> Result<Self, MirrorConfigError> {
        settings
            .iter()
            .try_for_each(|(name, value)| check_setting(name, value))?;

        let protocol = settings
            .get(PROTOCOL)
            .unwrap_or(&"PLAINTEXT")
            .to_ascii_uppercase();
        let mechanism = *settings.get(MECHANISM).unwrap_or(&"GSSAPI");
        for (name, value, known) in [
            (PROTOCOL, &*protocol, &PROTOCOLS[..]),
            (MECHANISM, mechanism, &MECHANISMS[..]),
        ] {
            if !known.contains(&value) {
                return Err(invalid(
                    name,
                    format!("it must be one of {}", known.join(", ")),
                ));
            }
        }

        let has_tls = protocol.ends_with("SSL");
        let has_login = protocol.starts_with("SASL");
        let is_unused = |name: &str| {
            (name.starts_with("ssl.") && !has_tls) || (name.starts_with("sasl.") && !has_login)
        };
        if let Some((name, _)) = settings
            .iter()
            .find(|(name, value)| is_unused(name) && !value.is_empty())
        {
            return Err(invalid(
                name,
                format!("it has no effect with {PROTOCOL}={protocol}"),
            ));
        }

        if has_login && mechanism != "OAUTHBEARER" && !settings.contains_key(JAAS) {
            return Err(invalid(
                JAAS,
                "it must be set, because a mirror never uses the account of a broker",
            ));
        }

        let settings = settings
            .iter()
            .map(|(name, value)| ((*name).to_owned(), (*value).to_owned()))
            .collect();

        Ok(Self {
            has_tls,
            has_login,
            settings,
        })
    }
}

fn check_setting(name: &str, value: &str) -> Result<(), MirrorConfigError> {
    if name == JAAS {
        return if is_reference(value) {
            Ok(())
        } else {
            check_module(value).map_err(|reason| invalid(name, reason))
        };
    }

    if name.starts_with("config.providers") {
        return Err(invalid(
            "config.providers",
            "remove it, because a mirror uses the providers of the brokers",
        ));
    }

    let Some(content) = Content::of_setting(name) else {
        // A line of a key becomes a name if the line before it lacks its backslash.
        let is_name =
            name.len() <= 100 && is_made_of(name, "._-") && !value.trim_matches('=').is_empty();
        let shown = if is_name {
            name
        } else {
            "[hidden], which may be the rest of a secret from the line before"
        };
        return Err(MirrorConfigError::Unknown(shown.to_owned()));
    };

    content
        .check(value)
        .map_err(|reason| invalid(name, reason))?;

    if content != Content::Plain {
        return Ok(());
    }

    // Brokers have these properties of clients, too, with the same types and bounds.
    let property = properties().find(Scope::Broker, name);
    match property.map(|it| it.parse(value)) {
        Some(Err(SettingError::InvalidValue { reason, .. })) => Err(invalid(name, reason)),
        Some(Err(other)) => Err(invalid(name, other)),
        _ => Ok(()),
    }
}

fn check_module(text: &str) -> Result<(), String> {
    let module = ModuleText::parse(text)?;
    // Before any name is shown: an unknown one may be the rest of a password with a quote.
    for (name, value) in &module.options {
        let checked = Content::of_option(name).map_or(Ok(()), |content| content.check(value));
        checked.map_err(|reason| format!("option {name}: {reason}"))?;
    }

    match module
        .options
        .keys()
        .find(|name| Content::of_option(name).is_none())
    {
        Some(name) => Err(format!("mirrors do not know the option {name}")),
        None => check_kerberos(&module),
    }
}

/// Checks the options of a Kerberos module. The default keytab and ticket cache are those of the broker.
pub(super) fn check_kerberos(module: &ModuleText) -> Result<(), String> {
    let option = |name: &str| module.options.get(name).map_or("", |value| value.trim());
    for (switch, file) in [("useKeyTab", "keyTab"), ("useTicketCache", "ticketCache")] {
        if option(switch).eq_ignore_ascii_case("true") && option(file).is_empty() {
            return Err(format!(
                "{switch} needs the option {file}, because a mirror never uses the account of a broker"
            ));
        }
    }

    Ok(())
}
