//! The SASL mechanisms of listeners: their settings, and their answers to the tokens of clients.

use std::fmt::Write as _;
use std::time::Duration;

use dohle_config::ServerConfig;
use dohle_oauth::{Bearer, OAuthContext, Rejection, Settings, Validator};
use dohle_seams::Randomness;
use dohle_security::jaas::{LoginModule, parse_module};
use dohle_security::scram::{ScramError, ScramHash, ScramKeys, ScramServer};

use crate::authentication::empty_passwords::EmptyPasswords;
use crate::authentication::scram_users::ScramUsers;

const PLAIN: &str = "PLAIN";

/// The state of a login between two steps.
#[derive(Debug)]
pub(super) enum Exchange {
    Scram(ScramServer),
    /// The verdict about the bearer token that has just arrived.
    Judged(Result<Bearer, Rejection>),
    /// The client has to acknowledge this status of its bearer token.
    Rejected(String),
}

/// The result of one token.
pub(super) enum Step {
    /// Another one must follow.
    Challenge(Vec<u8>, Box<Exchange>),
    /// The client is this user, for as long as its credentials last.
    Known { user: String, response: Vec<u8>, lifetime: Option<Duration> },
    /// The credentials cannot be checked now. Clients give up after a refusal, but not after a closed connection.
    Undecided,
    /// Wrong credentials, with the message for the client.
    Refused(String),
}

/// A setting with which nobody could log in.
#[derive(Debug, thiserror::Error)]
#[error("{0}")]
pub struct SaslConfigError(pub(crate) String);

/// A mechanism that a listener offers.
#[derive(Debug)]
pub(super) enum Mechanism {
    /// The users are in the settings.
    Plain(LoginModule),
    /// The users are in the metadata. The account with which this node itself logs in counts, too, unless they have one of this name,
    /// with whichever mechanism.
    Scram(ScramHash, Option<(String, ScramKeys)>, EmptyPasswords),
    /// An issuer of tokens vouches for the users.
    Bearer(Validator),
}

impl Mechanism {
    pub(super) fn name(&self) -> &'static str {
        match self {
            Self::Plain(_) => PLAIN,
            Self::Bearer(_) => dohle_oauth::MECHANISM,
            Self::Scram(hash, ..) => hash.mechanism(),
        }
    }

    /// The keys with which a user may log in now.
    fn scram_keys(&self, user: &str, users: &ScramUsers) -> Option<ScramKeys> {
        let Self::Scram(hash, own, _) = self else { return None };
        let is_unknown = || ScramHash::ALL.into_iter().all(|hash| users.find(user, hash).is_none());
        let own = own.as_ref().filter(|(name, _)| name == user && is_unknown());
        users.find(user, *hash).or_else(|| own.map(|(_, keys)| keys.clone()))
    }

    /// Whether a user gets in who has proven to know the password of `keys`. The client decides when it sends its proof, so the password
    /// may have been replaced or removed since the challenge.
    fn accepts(&self, user: &str, keys: &ScramKeys, users: &ScramUsers) -> bool {
        let Self::Scram(hash, _, empty_passwords) = self else { return false };
        self.scram_keys(user, users).as_ref() == Some(keys) && !empty_passwords.includes(user, *hash, keys)
    }

    pub(super) fn step(
        &self,
        exchange: Option<Box<Exchange>>,
        token: &[u8],
        users: &ScramUsers,
        randomness: &dyn Randomness,
    ) -> Step {
        let known = |user, response| Step::Known { user, response, lifetime: None };
        let result = match (self, exchange.map(|exchange| *exchange)) {
            (_, Some(Exchange::Judged(verdict))) => return after_verdict(verdict),
            (_, Some(Exchange::Rejected(status))) => return Step::Refused(status),
            (Self::Bearer(_), None) => return Step::Undecided,
            (Self::Plain(users), None) => {
                let refused = |why| Step::Refused(format!("Authentication failed: {why}"));
                return plain(users, token).map_or_else(refused, |user| known(user, Vec::new()));
            }
            (_, Some(Exchange::Scram(exchange))) => {
                let keys = exchange.keys().clone();
                exchange.finish(token).and_then(|(user, response)| match self.accepts(&user, &keys, users) {
                    true => Ok(known(user, response)),
                    false => Err(ScramError::InvalidCredentials),
                })
            }
            (Self::Scram(hash, ..), None) => {
                let keys_of = |user: &str| {
                    // Made for every user, so that the time reveals nothing either.
                    let decoy = users.decoy(user, *hash);
                    Some(self.scram_keys(user, users).unwrap_or(decoy))
                };
                ScramServer::begin(*hash, token, &nonce(randomness), users.secret(), keys_of)
                    .map(|(exchange, challenge)| Step::Challenge(challenge, Box::new(Exchange::Scram(exchange))))
            }
        };
        result.unwrap_or_else(|error| {
            tracing::debug!(%error, "a login failed");
            Step::Refused(format!(
                "Authentication failed during authentication due to invalid credentials with SASL mechanism {}",
                self.name()
            ))
        })
    }
}

fn after_verdict(verdict: Result<Bearer, Rejection>) -> Step {
    match verdict {
        Ok(Bearer { user, lifetime }) => Step::Known { user, response: Vec::new(), lifetime: Some(lifetime) },
        Err(Rejection::Invalid { status, reason }) => {
            tracing::info!(reason, "refusing a token");
            Step::Challenge(status.clone().into_bytes(), Box::new(Exchange::Rejected(status)))
        }
        Err(Rejection::Undecided(reason)) => {
            tracing::info!(reason, "cannot validate a token");
            Step::Undecided
        }
    }
}

/// The user of a PLAIN token, `[acts for] NUL user NUL password`, or Kafka's reason for refusing it.
fn plain(users: &LoginModule, token: &[u8]) -> Result<String, &'static str> {
    const INVALID: &str = "Invalid username or password";
    let text = std::str::from_utf8(token).map_err(|_| INVALID)?;
    match text.split('\0').collect::<Vec<_>>()[..] {
        [_, "", _] => Err("username not specified"),
        [_, _, ""] => Err("password not specified"),
        [acts_for, user, password] if users.permits(user, password) => match acts_for.is_empty() || acts_for == user {
            true => Ok(user.to_owned()),
            false => Err("Client requested an authorization id that is different from username"),
        },
        _ => Err(INVALID),
    }
}

/// A random text for one exchange.
pub(crate) fn nonce(randomness: &dyn Randomness) -> String {
    let mut bytes = [0; 18];
    randomness.fill(&mut bytes);
    bytes.iter().fold(String::new(), |mut text, byte| {
        // Writing to a string cannot fail.
        let _ = write!(text, "{byte:02x}");
        text
    })
}

/// The login module of a mechanism on a listener.
pub(crate) fn login_module(
    config: &ServerConfig,
    listener: &str,
    mechanism: &str,
) -> Result<LoginModule, SaslConfigError> {
    let property =
        format!("listener.name.{}.{}.sasl.jaas.config", listener.to_ascii_lowercase(), mechanism.to_ascii_lowercase());
    let text = config
        .jaas_of_listener(listener, mechanism)
        .ok_or_else(|| SaslConfigError(format!("listener {listener} uses {mechanism}, but {property} is missing")))?;
    parse_module(text).map_err(|error| SaslConfigError(format!("{property}: {error}")))
}

/// Reads the settings of OAUTHBEARER on a listener.
pub(crate) fn with_oauth_settings<T>(
    config: &ServerConfig,
    listener: &str,
    read: impl FnOnce(&Settings<'_>) -> Result<T, String>,
) -> Result<T, SaslConfigError> {
    let module = login_module(config, listener, dohle_oauth::MECHANISM)?;
    let property = |name: &str| config.text_of_mechanism(listener, dohle_oauth::MECHANISM, name);
    read(&Settings { property: &property, module: &module }).map_err(|error| {
        SaslConfigError(format!("listener.name.{}.oauthbearer: {error}", listener.to_ascii_lowercase()))
    })
}

pub(super) fn mechanism(
    config: &ServerConfig,
    listener: &str,
    name: &str,
    users: &ScramUsers,
    oauth: &OAuthContext,
) -> Result<Mechanism, SaslConfigError> {
    if name == dohle_oauth::MECHANISM {
        return with_oauth_settings(config, listener, |it| Validator::start(it, oauth)).map(Mechanism::Bearer);
    }
    if name == PLAIN {
        let module = login_module(config, listener, name)?;
        module.users_without_password().for_each(|user| warn_of_empty_password(listener, name, user));
        return Ok(Mechanism::Plain(module));
    }
    let Some(hash) = ScramHash::from_mechanism(name) else {
        return Err(SaslConfigError(format!(
            "listener {listener}: the SASL mechanism {name} is not supported. Set sasl.enabled.mechanisms to SCRAM-SHA-512, \
             SCRAM-SHA-256, PLAIN or OAUTHBEARER"
        )));
    };
    // A server needs no account of its own.
    let own = login_module(config, listener, name).ok();
    let mut own = own.as_ref().and_then(LoginModule::login);
    if let Some((user, _)) = own.take_if(|(_, password)| password.is_empty()) {
        warn_of_empty_password(listener, name, user);
    }
    let own = own.map(|(user, password)| {
        let ScramKeys { salt, iterations, .. } = ScramKeys::decoy(hash, users.secret(), user, &[]);
        (user.to_owned(), hash.keys(&hash.salted_password(password, &salt, iterations), &salt, iterations))
    });
    Ok(Mechanism::Scram(hash, own, EmptyPasswords::default()))
}

fn warn_of_empty_password(listener: &str, mechanism: &str, user: &str) {
    tracing::warn!(
        listener,
        mechanism,
        user,
        "the login settings have an empty password, with which nobody can log in"
    );
}
