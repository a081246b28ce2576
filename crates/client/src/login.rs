//! The account of a client, and how it logs in over a new connection.

use std::sync::Arc;
use std::time::Duration;

use dohle_oauth::{Settings, TokenSource};
use dohle_protocol::ErrorCode;
use dohle_protocol::messages::{SaslAuthenticateRequest, SaslHandshakeRequest};
use dohle_security::jaas::{LoginModule, parse_module};
use dohle_security::login::{Account, session_lifetime};
use dohle_security::scram::{ScramError, ScramHash};

use crate::bearer;
use crate::connection::Connection;
use crate::credentials::nonce;
use crate::errors::ClientError;
use crate::properties::{Properties, PropertyError};

const MECHANISM: &str = "sasl.mechanism";
const JAAS: &str = "sasl.jaas.config";
/// Java classes that replace how a client logs in.
const CLASSES: [&str; 2] = ["sasl.client.callback.handler.class", "sasl.login.class"];
/// Appears in errors instead of a value with a password, as in Java.
const HIDDEN: &str = "[hidden]";

/// A user, with the way to prove it.
#[derive(Clone, Debug)]
pub(crate) enum Login {
    Password(Account),
    Token(Arc<TokenSource>),
}

impl Login {
    /// Reads the `sasl.*` properties.
    ///
    /// # Errors
    /// If they name no user, or need something that this release does not support. No error contains a password.
    pub(crate) fn new(properties: &Properties) -> Result<Self, PropertyError> {
        properties.refuse_classes(&CLASSES)?;
        // Java's default.
        let mechanism = properties.text(MECHANISM).unwrap_or("GSSAPI");
        if mechanism == dohle_oauth::MECHANISM {
            return Self::with_token(properties);
        }
        properties.refuse_classes(&["sasl.login.callback.handler.class"])?;
        let hash = ScramHash::ALL.into_iter().find(|hash| hash.mechanism() == mechanism);
        if hash.is_none() && mechanism != "PLAIN" {
            let instead = match properties.text(MECHANISM) {
                None => "it is the default: set sasl.mechanism=SCRAM-SHA-512, SCRAM-SHA-256, PLAIN or OAUTHBEARER",
                Some(_) => "set it to SCRAM-SHA-512, SCRAM-SHA-256, PLAIN or OAUTHBEARER",
            };
            return Err(PropertyError::not_supported(MECHANISM, mechanism, instead));
        }
        let own = if hash.is_some() { "scram.ScramLoginModule" } else { "plain.PlainLoginModule" };
        let line = format!("org.apache.kafka.common.security.{own} required username=\"USER\" password=\"PASSWORD\";");
        let Some(text) = properties.text(JAAS) else {
            return Err(PropertyError::value(
                JAAS,
                "null",
                &format!("there is no account to log in with; write {line}"),
            ));
        };
        let module = parse_module(text).map_err(|reason| PropertyError::value(JAAS, HIDDEN, &reason))?;
        check(&module, hash)
            .map_err(|reason| PropertyError::value(JAAS, HIDDEN, &format!("{reason}; write {line}")))?;
        let Some((user, password)) = module.login() else {
            return Err(PropertyError::value(JAAS, HIDDEN, "username or password is missing"));
        };
        Ok(Self::Password(Account { hash, user: user.to_owned(), password: password.to_owned() }))
    }

    fn with_token(properties: &Properties) -> Result<Self, PropertyError> {
        // The module has nothing to add if the properties name the client.
        let module = parse_module(properties.text(JAAS).unwrap_or("OAuthBearerLoginModule required;"))
            .map_err(|reason| PropertyError::value(JAAS, HIDDEN, &reason))?;
        let source =
            TokenSource::new(&Settings { property: &|name| properties.get(name).map(str::to_owned), module: &module });
        source
            .map(|source| Self::Token(Arc::new(source)))
            .map_err(|reason| PropertyError::value(MECHANISM, dohle_oauth::MECHANISM, &reason))
    }

    /// Logs in, also again before the end of a session. Returns how long the session lasts, if it ends.
    ///
    /// # Errors
    /// [`ClientError::Refused`] if the broker does not accept the account or the mechanism, and the errors of the connection.
    pub(crate) async fn log_in(&self, connection: &mut Connection) -> Result<Option<Duration>, ClientError> {
        let (mechanism, mut exchange) = match self {
            Self::Password(account) => (account.mechanism(), account.begin(&nonce())),
            Self::Token(source) => (dohle_oauth::MECHANISM, bearer::begin(source).await?),
        };
        let handshake = SaslHandshakeRequest { mechanism: mechanism.to_owned() };
        let chosen = connection.call_directly(&handshake).await?;
        let enabled = chosen.mechanisms.join(", ");
        let message = match ErrorCode::from_code(chosen.error_code) {
            Some(ErrorCode::UnsupportedSaslMechanism) => Some(format!(
                "Client SASL mechanism '{mechanism}' not enabled in the server, enabled mechanisms are [{enabled}]"
            )),
            Some(ErrorCode::IllegalSaslState) => {
                Some(format!("{} expects no SASL: set security.protocol to PLAINTEXT or SSL", connection.address()))
            }
            _ => None,
        };
        ClientError::check(chosen.error_code, message.as_deref())?;
        loop {
            let request = SaslAuthenticateRequest { auth_bytes: exchange.token().into() };
            let answer = connection.call_directly(&request).await?;
            ClientError::check(answer.error_code, answer.error_message.as_deref())?;
            match exchange.advance(&answer.auth_bytes).map_err(|error| untrusted(&error))? {
                Some(next) => exchange = next,
                None => return Ok(session_lifetime(answer.session_lifetime_ms)),
            }
        }
    }
}

/// Refuses modules that do not contain the account, with the reason.
fn check(module: &LoginModule, hash: Option<ScramHash>) -> Result<(), String> {
    match (module.kind(), hash) {
        ("ScramLoginModule", _) if module.options.get("tokenauth").is_some_and(|value| value == "true") => {
            Err("tokenauth: delegation tokens are not supported".to_owned())
        }
        // Java logs in with PLAIN whichever of the two it is.
        ("ScramLoginModule", _) | ("PlainLoginModule", None) => Ok(()),
        ("PlainLoginModule", Some(hash)) => Err(format!("PlainLoginModule does not log in with {}", hash.mechanism())),
        _ => Err(format!("the login module {} is not supported", module.class)),
    }
}

/// The server has not proven that it knows the user.
fn untrusted(error: &ScramError) -> ClientError {
    ClientError::refused(ErrorCode::SaslAuthenticationFailed.code(), Some(&format!("Authentication failed: {error}")))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn login(lines: &str) -> Result<Login, PropertyError> {
        Login::new(&Properties::from_file(lines.as_bytes()).unwrap().resolved())
    }

    #[test]
    fn account_comes_from_the_login_module() {
        for (mechanism, module, hash) in [
            ("PLAIN", "plain.PlainLoginModule", None),
            ("PLAIN", "scram.ScramLoginModule", None),
            ("SCRAM-SHA-256", "scram.ScramLoginModule", Some(ScramHash::Sha256)),
            ("SCRAM-SHA-512", "scram.ScramLoginModule", Some(ScramHash::Sha512)),
        ] {
            let module =
                format!("org.apache.kafka.common.security.{module} required \\\n  username=\"a\" password=\"b;\";");
            let Login::Password(login) =
                login(&format!("sasl.mechanism={mechanism}\nsasl.jaas.config={module}")).unwrap()
            else {
                panic!("{mechanism} has a password")
            };
            assert_eq!((login.hash, login.user.as_str(), login.password.as_str()), (hash, "a", "b;"));
            assert!(!format!("{login:?}").contains("b;"), "{login:?}");
        }
    }

    #[test]
    fn unsupported_ways_are_refused_by_name() {
        const ACCOUNT: &str = "required username=a password=s3cret";
        for (lines, words) in [
            (String::new(), "sasl.mechanism=GSSAPI is not supported: it is the default: set sasl.mechanism=SCRAM"),
            ("sasl.mechanism=OAUTHBEARER".to_owned(), "there is no token to log in with"),
            ("sasl.client.callback.handler.class=x.Y".to_owned(), "sasl.client.callback.handler.class=x.Y is not"),
            (
                "sasl.mechanism=PLAIN\nsasl.login.callback.handler.class=x.Y".to_owned(),
                "sasl.login.callback.handler.class=x.Y is not",
            ),
            ("sasl.mechanism=PLAIN".to_owned(), "plain.PlainLoginModule required username=\"USER\""),
            (format!("sasl.mechanism=PLAIN\nsasl.jaas.config=x.Y {ACCOUNT};"), "login module x.Y is not supported"),
            (format!("sasl.mechanism=PLAIN\nsasl.jaas.config=x.Y {ACCOUNT}"), "not terminated by semi-colon"),
            (
                format!("sasl.mechanism=SCRAM-SHA-256\nsasl.jaas.config=x.PlainLoginModule {ACCOUNT};"),
                "PlainLoginModule does not log in with SCRAM-SHA-256",
            ),
            (
                format!("sasl.mechanism=SCRAM-SHA-256\nsasl.jaas.config=x.ScramLoginModule {ACCOUNT} tokenauth=true;"),
                "delegation tokens",
            ),
            (
                "sasl.mechanism=PLAIN\nsasl.jaas.config=x.PlainLoginModule required username=a;".to_owned(),
                "username or password is missing",
            ),
        ] {
            let refused = login(&lines).unwrap_err().to_string();
            assert!(refused.contains(words) && !refused.contains("s3cret"), "{lines}: {refused}");
        }
    }
}
