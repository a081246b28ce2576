//! The SASL mechanisms of listeners: they check the tokens of clients. Credentials and randomness are passed in.

use std::time::Duration;

use dohle_config::ServerConfig;
use dohle_kerberos::{AcceptError, AcceptedContext, Acceptor, Step};
use dohle_oauth::{OAuthContext, ValidatedToken, ValidationError, Validator};
use dohle_protocol::records::metadata::DelegationTokenRecord;
use dohle_seams::Randomness;
use dohle_security::jaas::LoginModule;
use dohle_security::scram::{
    ScramError, ScramHash, ScramKeys, ScramServer, names_delegation_token,
};
use dohle_security::{Principal, SaslMechanism};

use super::empty_passwords::EmptyPasswords;
use super::token_logins::{TokenLogin, TokenLogins};
use crate::outbound::login::nonce;
use crate::settings::sasl::{
    SaslConfigError, login_module, with_kerberos_settings, with_oauth_settings,
};

/// The SCRAM credentials of a cluster.
pub(super) trait ScramCredentials: Sync {
    /// Returns the keys of a user, or `None` if it has none for this mechanism.
    fn find(&self, user: &str, hash: ScramHash) -> Option<ScramKeys>;

    /// Returns the delegation token with this id.
    fn token(&self, id: &str) -> Option<DelegationTokenRecord>;

    /// Returns the keys to show if the user does not exist.
    fn decoy(&self, user: &str, hash: ScramHash) -> ScramKeys;

    /// The source of decoys, which all nodes share and strangers do not know.
    fn secret(&self) -> &[u8];
}

/// What a mechanism remembers between two tokens.
#[derive(Debug)]
pub(super) enum Exchange {
    /// The client has to prove its password.
    Scram(Box<ScramServer>),
    /// The client has to acknowledge this status of its bearer token, after which the login fails.
    InvalidBearerToken(String),
    /// The client has to prove that it knows the HMAC of a delegation token.
    DelegationToken(Box<ScramServer>),
    /// The client has shown a Kerberos ticket, and has to agree to do without a security layer.
    Gssapi(AcceptedContext),
}

/// The result of one token.
#[derive(Debug)]
pub(super) enum Evaluation {
    /// The client must answer this token with another one.
    Challenge(Vec<u8>, Exchange),
    /// The client is this principal, for the lifetime of its credentials if they expire. It gets a last token.
    Success {
        principal: Principal,
        token: Vec<u8>,
        lifetime: Option<Duration>,
        is_token_authenticated: bool,
    },
    /// The credentials are wrong. The message is for the client.
    Failure(String),
    /// The credentials cannot be checked now.
    Unavailable,
}

impl Evaluation {
    pub(super) fn user(name: &str, token: Vec<u8>, lifetime: Option<Duration>) -> Self {
        Self::Success {
            principal: Principal::new(Principal::USER, name),
            token,
            lifetime,
            is_token_authenticated: false,
        }
    }
}

/// A mechanism that a listener has enabled.
#[derive(Debug)]
pub(super) enum Mechanism {
    /// PLAIN, whose users are in the settings.
    Plain(LoginModule),
    /// SCRAM, whose users are in the metadata.
    Scram(Box<ScramMechanism>),
    /// OAUTHBEARER: an issuer of tokens vouches for the users.
    OAuthBearer(Validator),
    /// GSSAPI: a KDC vouches for the users.
    Gssapi(Acceptor),
}

/// SCRAM with one hash function.
#[derive(Debug)]
pub(super) struct ScramMechanism {
    hash: ScramHash,
    /// The account with which this node itself logs in. It counts unless the metadata has a user of this name, with
    /// any mechanism.
    own_account: Option<(String, ScramKeys)>,
    empty_passwords: EmptyPasswords,
    /// The logins with delegation tokens. `None` if delegation tokens are disabled.
    tokens: Option<TokenLogins>,
}

impl Mechanism {
    /// Reads the settings of a mechanism on a listener.
    ///
    /// # Errors
    /// If no client could log in with them.
    pub(super) fn new(
        mechanism: SaslMechanism,
        config: &ServerConfig,
        listener: &str,
        users: &dyn ScramCredentials,
        oauth: &OAuthContext,
    ) -> Result<Self, SaslConfigError> {
        let name = mechanism.name();

        match mechanism {
            SaslMechanism::OAuthBearer => with_oauth_settings(config, listener, |settings| {
                Validator::start(settings, oauth)
            })
            .map(Self::OAuthBearer),
            SaslMechanism::Gssapi => {
                let offload = &*oauth.environment.offload;
                with_kerberos_settings(config, listener, "sasl.enabled.mechanisms", |it| {
                    Acceptor::new(it, offload)
                })
                .map(Self::Gssapi)
            }
            SaslMechanism::Plain => {
                let module = login_module(config, listener, name)?;
                module
                    .users_without_password()
                    .for_each(|user| warn_of_empty_password(listener, name, user));
                Ok(Self::Plain(module))
            }
            SaslMechanism::Scram(hash) => {
                // A server needs no account of its own.
                let module = login_module(config, listener, name).ok();
                let mut own_account = module.as_ref().and_then(LoginModule::login);
                if let Some((user, _)) = own_account.take_if(|(_, password)| password.is_empty()) {
                    warn_of_empty_password(listener, name, user);
                }

                let tokens = TokenLogins::new(hash, config, &oauth.environment.clock);
                Ok(Self::Scram(Box::new(ScramMechanism {
                    tokens,
                    ..ScramMechanism::new(hash, own_account, users)
                })))
            }
        }
    }

    /// Whether a user that has logged in with this mechanism has been deleted since.
    pub(super) fn has_lost(&self, user: &str, users: &dyn ScramCredentials) -> bool {
        match self {
            Self::Scram(scram) => scram.keys(user, users).is_none(),
            Self::Plain(_) | Self::OAuthBearer(_) | Self::Gssapi(_) => false,
        }
    }

    /// Checks the next token of a client. `exchange` is `None` for its first one. OAUTHBEARER may wait for the keys of
    /// an issuer, and GSSAPI for its keytab.
    pub(super) async fn evaluate(
        &self,
        exchange: Option<Exchange>,
        token: &[u8],
        users: &dyn ScramCredentials,
        randomness: &dyn Randomness,
    ) -> Evaluation {
        match (self, exchange) {
            (Self::Plain(module), _) => match plain(module, token) {
                Ok(user) => Evaluation::user(&user, Vec::new(), None),
                Err(reason) => Evaluation::Failure(format!("Authentication failed: {reason}")),
            },
            (Self::Scram(scram), Some(Exchange::Scram(server))) => {
                scram.finish(*server, token, users)
            }
            (Self::Scram(scram), Some(Exchange::DelegationToken(server))) => {
                scram.finish_with_token(*server, token, users)
            }
            (Self::Scram(scram), _) if names_delegation_token(token) => {
                scram.begin_with_token(token, users, randomness)
            }
            (Self::Scram(scram), _) => scram.begin(token, users, randomness),
            (Self::OAuthBearer(_), Some(Exchange::InvalidBearerToken(status))) => {
                Evaluation::Failure(status)
            }
            (Self::OAuthBearer(validator), _) => bearer(validator.validate(token).await),
            (Self::Gssapi(acceptor), Some(Exchange::Gssapi(context))) => {
                kerberos(acceptor.evaluate(Some(context), token).await)
            }
            (Self::Gssapi(acceptor), _) => kerberos(acceptor.evaluate(None, token).await),
        }
    }
}

impl ScramMechanism {
    fn new(
        hash: ScramHash,
        own_account: Option<(&str, &str)>,
        users: &dyn ScramCredentials,
    ) -> Self {
        let own_account = own_account.map(|(user, password)| {
            let ScramKeys {
                salt, iterations, ..
            } = ScramKeys::decoy(hash, users.secret(), user, &[]);
            (
                user.to_owned(),
                hash.keys(
                    &hash.salted_password(password, &salt, iterations),
                    &salt,
                    iterations,
                ),
            )
        });

        Self {
            hash,
            own_account,
            empty_passwords: EmptyPasswords::default(),
            tokens: None,
        }
    }

    /// The keys with which a user may log in now.
    fn keys(&self, user: &str, users: &dyn ScramCredentials) -> Option<ScramKeys> {
        let is_unknown = || {
            ScramHash::ALL
                .into_iter()
                .all(|hash| users.find(user, hash).is_none())
        };
        let own_account = self
            .own_account
            .as_ref()
            .filter(|(name, _)| name == user && is_unknown());

        users
            .find(user, self.hash)
            .or_else(|| own_account.map(|(_, keys)| keys.clone()))
    }

    fn begin(
        &self,
        token: &[u8],
        users: &dyn ScramCredentials,
        randomness: &dyn Randomness,
    ) -> Evaluation {
        let keys_of = |user: &str| {
            // Every user gets a decoy, so that the time does not reveal who exists.
            let decoy = users.decoy(user, self.hash);
            Some(self.keys(user, users).unwrap_or(decoy))
        };

        match ScramServer::begin(
            self.hash,
            token,
            &nonce(randomness),
            users.secret(),
            keys_of,
        ) {
            Ok((server, challenge)) => {
                Evaluation::Challenge(challenge, Exchange::Scram(Box::new(server)))
            }
            Err(error) => self.failure(&error),
        }
    }

    fn finish(
        &self,
        server: ScramServer,
        token: &[u8],
        users: &dyn ScramCredentials,
    ) -> Evaluation {
        let keys = server.keys().clone();
        // The client decides when it sends its proof, so the password may have been replaced or removed since the
        // challenge.
        let is_valid = |user: &str| {
            self.keys(user, users).as_ref() == Some(&keys)
                && !self.empty_passwords.includes(user, self.hash, &keys)
        };

        match server.finish(token) {
            Ok((user, signature)) if is_valid(&user) => Evaluation::user(&user, signature, None),
            Ok(_) => self.failure(&ScramError::InvalidCredentials),
            Err(error) => self.failure(&error),
        }
    }

    fn begin_with_token(
        &self,
        message: &[u8],
        users: &dyn ScramCredentials,
        randomness: &dyn Randomness,
    ) -> Evaluation {
        let Some(tokens) = &self.tokens else {
            tracing::info!(
                "refusing a delegation token, because this node has no delegation.token.secret.key"
            );
            return self.failure(&ScramError::InvalidCredentials);
        };

        match tokens.begin(message, &nonce(randomness), &|id| users.token(id)) {
            Ok((server, challenge)) => {
                Evaluation::Challenge(challenge, Exchange::DelegationToken(Box::new(server)))
            }
            Err(error) => self.failure(&error),
        }
    }

    fn finish_with_token(
        &self,
        server: ScramServer,
        message: &[u8],
        users: &dyn ScramCredentials,
    ) -> Evaluation {
        let tokens = self.tokens.as_ref().ok_or(ScramError::InvalidCredentials);
        match tokens.and_then(|tokens| tokens.finish(server, message, &|id| users.token(id))) {
            Ok(TokenLogin {
                owner,
                lifetime,
                signature,
            }) => Evaluation::Success {
                principal: owner,
                token: signature,
                lifetime: Some(lifetime),
                is_token_authenticated: true,
            },
            Err(error) => self.failure(&error),
        }
    }

    fn failure(&self, error: &ScramError) -> Evaluation {
        tracing::debug!(%error, "a login failed");
        invalid_credentials(self.hash.mechanism())
    }
}

/// The failure for wrong credentials. The client gets the same message for every error.
fn invalid_credentials(mechanism: &str) -> Evaluation {
    Evaluation::Failure(format!(
        "Authentication failed during authentication due to invalid credentials with SASL mechanism {mechanism}"
    ))
}

fn kerberos(step: Result<Step, AcceptError>) -> Evaluation {
    match step.inspect_err(|error| {
        tracing::info!(reason = error.to_string(), "refusing a Kerberos login")
    }) {
        Ok(Step::Challenge(token, context)) => {
            Evaluation::Challenge(token, Exchange::Gssapi(context))
        }
        // As in Kafka, a session outlasts its ticket.
        Ok(Step::Complete(user)) => Evaluation::user(&user, Vec::new(), None),
        Err(AcceptError::Invalid(_)) => invalid_credentials(dohle_kerberos::MECHANISM),
        Err(AcceptError::Unmapped(reason)) => {
            Evaluation::Failure(format!("Authentication failed: {reason}"))
        }
        Err(AcceptError::Transient(_)) => Evaluation::Unavailable,
    }
}

fn bearer(validation: Result<ValidatedToken, ValidationError>) -> Evaluation {
    match validation {
        Ok(ValidatedToken { user, lifetime }) => {
            Evaluation::user(&user, Vec::new(), Some(lifetime))
        }
        Err(ValidationError::Invalid { status, reason }) => {
            tracing::info!(reason = reason.to_string(), "refusing a token");
            Evaluation::Challenge(
                status.clone().into_bytes(),
                Exchange::InvalidBearerToken(status),
            )
        }
        Err(ValidationError::KeysUnavailable(reason)) => {
            tracing::info!(reason = reason.to_string(), "cannot validate a token");
            Evaluation::Unavailable
        }
    }
}

/// Why a PLAIN token is refused. The messages are Kafka's.
#[derive(Debug, thiserror::Error)]
enum PlainError {
    #[error("username not specified")]
    MissingUser,
    #[error("password not specified")]
    MissingPassword,
    #[error("Client requested an authorization id that is different from username")]
    ActsForOther,
    #[error("Invalid username or password")]
    Invalid,
}

/// The user of a PLAIN token, `[acts for] NUL user NUL password`.
fn plain(users: &LoginModule, token: &[u8]) -> Result<String, PlainError> {
    let text = std::str::from_utf8(token).map_err(|_| PlainError::Invalid)?;
    match text.split('\0').collect::<Vec<_>>()[..] {
        [_, "", _] => Err(PlainError::MissingUser),
        [_, _, ""] => Err(PlainError::MissingPassword),
        [acts_for, user, password] if users.permits(user, password) => {
            match acts_for.is_empty() || acts_for == user {
                true => Ok(user.to_owned()),
                false => Err(PlainError::ActsForOther),
            }
        }
        _ => Err(PlainError::Invalid),
    }
}

fn warn_of_empty_password(listener: &str, mechanism: &str, user: &str) {
    tracing::warn!(
        listener,
        mechanism,
        user,
        "the login settings have an empty password, with which nobody can log in"
    );
}

#[cfg(test)]
mod tests {
    use dohle_seams::live::LiveRandomness;
    use dohle_security::jaas::parse_module;
    use dohle_security::login::Account;
    use dohle_security::scram::ITERATIONS_MIN;
    use futures_util::FutureExt as _;

    use super::*;

    const HASH: ScramHash = ScramHash::Sha256;

    /// The only user is alice, with this password if she has one.
    struct Alice(Option<&'static str>);

    impl ScramCredentials for Alice {
        fn find(&self, user: &str, hash: ScramHash) -> Option<ScramKeys> {
            if user != "alice" {
                return None;
            }

            let password = self.0?;
            Some(hash.keys(
                &hash.salted_password(password, b"salt", ITERATIONS_MIN),
                b"salt",
                ITERATIONS_MIN,
            ))
        }

        fn token(&self, _: &str) -> Option<DelegationTokenRecord> {
            None
        }

        fn decoy(&self, user: &str, hash: ScramHash) -> ScramKeys {
            ScramKeys::decoy(hash, self.secret(), user, &[])
        }

        fn secret(&self) -> &[u8] {
            b"secret"
        }
    }

    fn evaluate(
        mechanism: &Mechanism,
        exchange: Option<Exchange>,
        token: &[u8],
        users: &Alice,
    ) -> Evaluation {
        mechanism
            .evaluate(exchange, token, users, &LiveRandomness)
            .now_or_never()
            .unwrap()
    }

    /// Returns the principal or the error message.
    fn text(evaluation: Evaluation) -> String {
        match evaluation {
            Evaluation::Success { principal, .. } => principal.to_string(),
            Evaluation::Failure(message) => message,
            other => panic!("{other:?}"),
        }
    }

    #[test]
    fn plain_accepts_only_a_user_who_acts_for_itself() {
        let mechanism =
            Mechanism::Plain(parse_module("Module required user_alice=pencil;").unwrap());
        for (token, expected) in [
            ("\0alice\0pencil", "User:alice"),
            ("alice\0alice\0pencil", "User:alice"),
            ("bob\0alice\0pencil", "different from username"),
            ("\0alice\0pen", "Invalid username or password"),
            ("\0alice\0", "password not specified"),
            ("alice", "Invalid username or password"),
        ] {
            let found = text(evaluate(&mechanism, None, token.as_bytes(), &Alice(None)));
            assert!(found.ends_with(expected), "{token:?}: {found}");
        }
    }

    #[test]
    fn scram_accepts_only_the_password_that_is_valid_at_the_time_of_the_proof() {
        let mechanism = Mechanism::Scram(Box::new(ScramMechanism::new(
            HASH,
            Some(("alice", "own")),
            &Alice(None),
        )));

        for (typed, at_challenge, at_proof, is_accepted) in [
            ("pencil", Some("pencil"), Some("pencil"), true),
            ("pen", Some("pencil"), Some("pencil"), false),
            ("pencil", Some("pencil"), Some("new"), false),
            ("pencil", Some("pencil"), None, false),
            ("", Some(""), Some(""), false),
            ("own", None, None, true),
            ("own", Some("pencil"), Some("pencil"), false),
        ] {
            let client = Account {
                hash: Some(HASH),
                user: "alice".to_owned(),
                password: typed.to_owned(),
            }
            .begin("nonce");

            let first = evaluate(&mechanism, None, &client.token(), &Alice(at_challenge));
            let Evaluation::Challenge(challenge, exchange) = first else {
                panic!("{first:?}")
            };

            let proof = client.advance(&challenge).unwrap().unwrap().token();
            let found = text(evaluate(
                &mechanism,
                Some(exchange),
                &proof,
                &Alice(at_proof),
            ));

            let expected = if is_accepted {
                "User:alice"
            } else {
                "invalid credentials with SASL mechanism SCRAM-SHA-256"
            };
            assert!(
                found.ends_with(expected),
                "{typed:?} {at_challenge:?} {at_proof:?}: {found}"
            );
        }
    }
}
