//! The SASL login of an outbound connection, and its re-authentication before the session ends (KIP-368).

use std::fmt::Debug;
use std::io;
use std::sync::Arc;
use std::time::Duration;

use dohle_protocol::messages::{SaslAuthenticateRequest, SaslHandshakeRequest};
use dohle_protocol::{ApiKey, ErrorCode};
use dohle_seams::workers::rescuable;
use dohle_security::login::{Exchange, session_lifetime};
use futures_util::future::BoxFuture;
use tokio::runtime::Handle;
use tokio::sync::{Mutex, OwnedMutexGuard, oneshot};
use tokio::time::Instant;

use super::{CallError, Client};

/// The part of a session after which the next request starts a re-authentication.
const RENEWED_AFTER: f64 = 0.75;
/// The part of a session after which a request might arrive too late.
const ENDED_AFTER: f64 = 0.9;
/// How long a re-authentication may take. The peer first answers the requests before it, which may be long polls.
const RENEWAL_MAX: Duration = Duration::from_secs(60);

/// An account, with the way to prove it.
pub trait Credentials: Send + Sync + Debug {
    /// The name of the SASL mechanism.
    fn mechanism(&self) -> &'static str;

    /// Begins a login.
    ///
    /// # Errors
    /// [`LoginError::Failed`] or [`LoginError::Unavailable`] if there is no token to log in with.
    fn begin(&self) -> BoxFuture<'_, Result<Exchange, LoginError>>;

    /// Called when a peer has refused the login, so that the next one can use a new token.
    fn on_refusal(&self) {}
}

/// Why a login has failed.
#[derive(Clone, Debug, thiserror::Error)]
pub enum LoginError {
    /// The peer has answered SaslHandshake with an error.
    #[error("the node refuses {mechanism} with error {code}; it offers [{}]", enabled.join(", "))]
    Handshake {
        /// The error code.
        code: i16,
        /// The mechanism of this side.
        mechanism: &'static str,
        /// The mechanisms of the peer.
        enabled: Vec<String>,
    },
    /// The peer has answered SaslAuthenticate with an error.
    #[error("{}", message.as_deref().unwrap_or("authentication failed"))]
    Refused {
        /// The error code.
        code: i16,
        /// The peer's message.
        message: Option<String>,
    },
    /// This side has no token, or the peer has not proven that it knows the user.
    #[error("{0}")]
    Failed(String),
    /// This side has no token now, but may get one for a later connection.
    #[error("{0}")]
    Unavailable(String),
}

/// The times of a session that ends.
#[derive(Clone, Copy, Debug)]
struct SessionTimes {
    renewal: Instant,
    end: Instant,
}

/// Renews a session when its connection is used. An idle connection needs none, because a peer accepts a
/// re-authentication after the end, too.
#[derive(Debug)]
pub(super) struct Session {
    credentials: Arc<dyn Credentials>,
    runtime: Handle,
    /// The outcome of the last login.
    times: parking_lot::Mutex<Result<Option<SessionTimes>, CallError>>,
    /// The lock that is held during a re-authentication: Kafka closes a connection on which another request interrupts
    /// one.
    turn: Arc<Mutex<()>>,
}

impl Session {
    /// Logs in. Returns `None` if the session never ends.
    pub(super) async fn begin(
        client: &Client,
        credentials: Arc<dyn Credentials>,
        runtime: &Handle,
        deadline: Instant,
    ) -> Result<Option<Arc<Self>>, CallError> {
        let Some(times) = log_in(client, &*credentials, deadline).await? else {
            return Ok(None);
        };

        let times = parking_lot::Mutex::new(Ok(Some(times)));
        Ok(Some(Arc::new(Self {
            credentials,
            runtime: runtime.clone(),
            times,
            turn: Arc::default(),
        })))
    }

    pub(super) fn has_failed(&self) -> bool {
        self.times.lock().is_err()
    }

    fn has_passed(&self, time: fn(SessionTimes) -> Instant) -> Result<bool, CallError> {
        let times = self.times.lock().clone()?;
        Ok(times.is_some_and(|times| Instant::now() >= time(times)))
    }

    /// Waits until a request may be sent. No re-authentication begins while the caller holds the result.
    pub(super) async fn admit(
        self: &Arc<Self>,
        client: &Client,
        api_key: ApiKey,
    ) -> Result<Option<OwnedMutexGuard<()>>, CallError> {
        // Heartbeats that paused for three round trips could cause an election. Only Dohle serves this API, and it
        // takes requests during a re-authentication.
        if api_key == ApiKey::Consensus && !self.has_passed(|times| times.end)? {
            if let Ok(turn) = Arc::clone(&self.turn).try_lock_owned()
                && self.has_passed(|times| times.renewal)?
            {
                drop(self.renew(client, turn));
            }

            return Ok(None);
        }

        let mut turn = Arc::clone(&self.turn).lock_owned().await;
        if self.has_passed(|times| times.renewal)? {
            turn = self
                .renew(client, turn)
                .await
                .map_err(|error| CallError::Closed(Arc::new(io::Error::other(error))))?;
            self.times.lock().clone()?;
        }

        Ok(Some(turn))
    }

    /// Re-authenticates in a task of its own, because a caller that gives up must not leave the exchange half done.
    fn renew(
        self: &Arc<Self>,
        client: &Client,
        turn: OwnedMutexGuard<()>,
    ) -> oneshot::Receiver<OwnedMutexGuard<()>> {
        let session = Arc::clone(self);
        let client = Client {
            session: None,
            ..client.clone()
        };

        let (done, renewed) = oneshot::channel();
        // Boxed, because the login sends requests, which this function serves.
        let renewing: BoxFuture<'static, _> = Box::pin(async move {
            let times = log_in(&client, &*session.credentials, Instant::now() + RENEWAL_MAX).await;
            if let Err(CallError::Login(error)) = &times {
                tracing::warn!(peer = %client.peer_address(), %error, "cannot renew a session");
            }

            *session.times.lock() = times;

            // The caller may have given up.
            let _ = done.send(turn);
        });

        self.runtime.spawn(rescuable(renewing));
        renewed
    }
}

async fn log_in(
    client: &Client,
    credentials: &dyn Credentials,
    deadline: Instant,
) -> Result<Option<SessionTimes>, CallError> {
    let mechanism = credentials.mechanism();
    let mut exchange = credentials.begin().await?;

    let handshake = SaslHandshakeRequest {
        mechanism: mechanism.to_owned(),
    };
    let chosen = client.request(&handshake, deadline).await?;
    if chosen.error_code != ErrorCode::None.code() {
        return Err(LoginError::Handshake {
            code: chosen.error_code,
            mechanism,
            enabled: chosen.mechanisms,
        }
        .into());
    }

    loop {
        // The peer counts the session from a moment after this one.
        let sent = Instant::now();

        let request = SaslAuthenticateRequest {
            auth_bytes: exchange.token().into(),
        };
        let response = client.request(&request, deadline).await?;
        if response.error_code != ErrorCode::None.code() {
            credentials.on_refusal();
            return Err(LoginError::Refused {
                code: response.error_code,
                message: response.error_message,
            }
            .into());
        }

        let next = exchange
            .advance(&response.auth_bytes)
            .map_err(|error| LoginError::Failed(format!("Authentication failed: {error}")))?;
        match next {
            Some(next) => exchange = next,
            None => {
                let times = |lifetime: Duration| {
                    let after = |part| sent.checked_add(lifetime.mul_f64(part));
                    Some(SessionTimes {
                        renewal: after(RENEWED_AFTER)?,
                        end: after(ENDED_AFTER)?,
                    })
                };

                return Ok(session_lifetime(response.session_lifetime_ms).and_then(times));
            }
        }
    }
}
