//! A client's side of a SASL login, for tools and for nodes. The caller carries the tokens.

use std::error::Error;
use std::time::Duration;

use crate::SaslMechanism;
use crate::scram::{ScramClient, ScramError, ScramHash};

/// A user name and password, with the mechanism that uses them.
#[derive(Clone)]
pub struct Account {
    /// The hash function of SCRAM. `None` for PLAIN.
    pub hash: Option<ScramHash>,
    /// The name of the user.
    pub user: String,
    /// The password.
    pub password: String,
}

/// Leaves out the password.
impl std::fmt::Debug for Account {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Account")
            .field("mechanism", &self.mechanism())
            .field("user", &self.user)
            .finish_non_exhaustive()
    }
}

impl Account {
    /// The name of the mechanism, for SaslHandshake.
    #[must_use]
    pub fn mechanism(&self) -> &'static str {
        self.hash
            .map_or(SaslMechanism::Plain, SaslMechanism::Scram)
            .name()
    }

    /// Begins a login. `nonce` is a random text without commas, which no other login has.
    #[must_use]
    pub fn begin(&self, nonce: &str) -> Exchange {
        let Some(hash) = self.hash else {
            let token = format!("\0{}\0{}", self.user, self.password).into_bytes();
            return Exchange {
                token,
                awaited: ExpectedMessage::Success,
            };
        };

        let (client, token) = ScramClient::begin(hash, &self.user, &self.password, nonce);
        Exchange {
            token,
            awaited: ExpectedMessage::Challenge(client),
        }
    }

    /// Like [`begin`](Self::begin), if the user is the id of a delegation token. As in Java, PLAIN ignores that.
    #[must_use]
    pub fn begin_with_token(&self, nonce: &str) -> Exchange {
        let Some(hash) = self.hash else {
            return self.begin(nonce);
        };

        let (client, token) =
            ScramClient::begin_with_token(hash, &self.user, &self.password, nonce);
        Exchange {
            token,
            awaited: ExpectedMessage::Challenge(client),
        }
    }
}

/// The error of a [`SecurityContext`], whose type depends on its library.
pub type ContextError = Box<dyn Error + Send + Sync>;

/// The steps of a login with GSSAPI after its first token. They must not block.
pub trait SecurityContext: Send + Sync {
    /// Takes the server's token, and returns the next one, or `None` once the login is complete.
    ///
    /// # Errors
    /// The reason why the login cannot go on.
    fn advance(&mut self, answer: &[u8]) -> Result<Option<Vec<u8>>, ContextError>;
}

/// Why a client does not accept a token of the server.
#[derive(Debug, thiserror::Error)]
pub enum ExchangeError {
    /// The token is malformed, or the server does not prove that it knows the user.
    #[error(transparent)]
    Scram(#[from] ScramError),
    /// The reason of a [`SecurityContext`].
    #[error("{0}")]
    Gssapi(ContextError),
}

/// A login that has a token to send.
pub struct Exchange {
    token: Vec<u8>,
    awaited: ExpectedMessage,
}

/// The server's answer to the token.
enum ExpectedMessage {
    Success,
    /// Nothing, or the reason why a bearer token is refused.
    SuccessOrStatus,
    /// An error, after such a reason.
    Failure,
    Challenge(ScramClient),
    Signature(ScramClient),
    Gssapi(Box<dyn SecurityContext>),
}

impl Exchange {
    /// Begins a login with OAUTHBEARER (RFC 7628), whose first message contains the bearer token.
    #[must_use]
    pub fn of_bearer(message: Vec<u8>) -> Self {
        Self {
            token: message,
            awaited: ExpectedMessage::SuccessOrStatus,
        }
    }

    /// Begins a login with GSSAPI (RFC 4752), with the first token of its context.
    #[must_use]
    pub fn of_security_context(token: Vec<u8>, context: Box<dyn SecurityContext>) -> Self {
        Self {
            token,
            awaited: ExpectedMessage::Gssapi(context),
        }
    }

    /// The content of the next SaslAuthenticate request.
    #[must_use]
    pub fn token(&self) -> Vec<u8> {
        self.token.clone()
    }

    /// Takes the token of a response without an error. Returns `None` once the login is complete.
    ///
    /// # Errors
    /// If the token is malformed, or the server does not prove itself.
    pub fn advance(self, answer: &[u8]) -> Result<Option<Self>, ExchangeError> {
        match self.awaited {
            ExpectedMessage::Success => Ok(None),
            ExpectedMessage::SuccessOrStatus if answer.is_empty() => Ok(None),
            // The server ends the login once the client has acknowledged the reason.
            ExpectedMessage::SuccessOrStatus => Ok(Some(Self {
                token: vec![1],
                awaited: ExpectedMessage::Failure,
            })),
            ExpectedMessage::Failure => Err(ScramError::InvalidCredentials.into()),
            ExpectedMessage::Challenge(mut client) => Ok(Some(Self {
                token: client.prove(answer)?,
                awaited: ExpectedMessage::Signature(client),
            })),
            ExpectedMessage::Signature(client) => Ok(client.verify(answer).map(|()| None)?),
            ExpectedMessage::Gssapi(mut context) => {
                let token = context.advance(answer).map_err(ExchangeError::Gssapi)?;
                Ok(token.map(|token| Self::of_security_context(token, context)))
            }
        }
    }
}

/// The length of a session, from the last response of its login. `None` if it does not end.
#[must_use]
pub fn session_lifetime(session_lifetime_ms: i64) -> Option<Duration> {
    u64::try_from(session_lifetime_ms)
        .ok()
        .filter(|lifetime| *lifetime > 0)
        .map(Duration::from_millis)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::scram::{ITERATIONS_MIN, ScramServer};

    fn account(hash: Option<ScramHash>) -> Account {
        Account {
            hash,
            user: "alice".to_owned(),
            password: "pencil".to_owned(),
        }
    }

    #[test]
    fn plain_takes_one_token() {
        let exchange = account(None).begin("nonce");
        assert_eq!(exchange.token(), b"\0alice\0pencil");
        assert!(exchange.advance(b"").unwrap().is_none());
    }

    #[test]
    fn scram_is_complete_only_with_the_signature_of_the_server() {
        let hash = ScramHash::Sha256;
        let keys = hash.keys(
            &hash.salted_password("pencil", b"salt", ITERATIONS_MIN),
            b"salt",
            ITERATIONS_MIN,
        );

        let first = || account(Some(hash)).begin("nonce");
        let (server, challenge) =
            ScramServer::begin(hash, &first().token(), "n", b"s", |_| Some(keys)).unwrap();
        let second = || first().advance(&challenge).unwrap().unwrap();
        let (_, signature) = server.finish(&second().token()).unwrap();
        assert!(second().advance(&signature).unwrap().is_none());
        assert!(second().advance(b"").is_err());
    }
}
