//! Runs the logins on listeners with SASL: each connection logs in before its first request, and again before its
//! session ends.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use dohle_config::{Listener, ServerConfig};
use dohle_network::{Connection, Outcome};
use dohle_oauth::OAuthContext;
use dohle_protocol::ApiKey;
use dohle_seams::Randomness;
use dohle_security::SaslMechanism;
use futures_util::future::BoxFuture;
use parking_lot::Mutex;
use tokio::time::{Instant, sleep};

use super::ScramUsers;
use super::frames::{self, ResponseForm};
use super::login::{Action, Login, Reply};
use super::mechanisms::{Exchange, Mechanism};
use super::reserved_users::ReservedUsers;
use crate::settings::sasl::SaslConfigError;

/// The SASL settings of one listener, and the credentials of its clients.
#[derive(Debug)]
struct Authenticator {
    /// `sasl.enabled.mechanisms`
    enabled: Vec<SaslMechanism>,
    /// The mechanisms in the order of `enabled`, each with its `connections.max.reauth.ms`.
    mechanisms: Vec<(Mechanism, Option<Duration>)>,
    users: ScramUsers,
    reserved: ReservedUsers,
    randomness: Arc<dyn Randomness>,
    /// `connection.failed.authentication.delay.ms`
    failure_delay: Duration,
    /// `sasl.server.max.receive.size`
    receive_max: usize,
}

/// The authenticators of the listeners with SASL, by name.
#[derive(Clone, Debug, Default)]
pub(crate) struct Authenticators(Arc<BTreeMap<String, Arc<Authenticator>>>);

/// The login of a connection to a listener with SASL.
struct ConnectionLogin {
    authenticator: Arc<Authenticator>,
    login: Mutex<Login>,
}

impl Authenticators {
    /// Reads the login settings of the listeners with SASL.
    ///
    /// # Errors
    /// If no client could log in with them.
    pub(crate) fn new(
        listeners: &[Listener],
        config: &ServerConfig,
        users: &ScramUsers,
        oauth: &OAuthContext,
    ) -> Result<Self, SaslConfigError> {
        let secured = listeners
            .iter()
            .filter(|listener| listener.protocol.has_sasl());
        let authenticators = secured.map(|listener| {
            let authenticator = Authenticator::new(&listener.name, config, users.clone(), oauth)?;
            Ok((listener.name.clone(), Arc::new(authenticator)))
        });

        Ok(Self(Arc::new(
            authenticators.collect::<Result<_, SaslConfigError>>()?,
        )))
    }

    /// The size limit for frames in bytes, as long as the client has to log in.
    pub(crate) fn receive_max(&self, connection: &Connection) -> Option<usize> {
        let ConnectionLogin {
            authenticator,
            login,
        } = self.login_of(connection)?;
        (!login.lock().is_authenticated()).then_some(authenticator.receive_max)
    }

    /// Handles a frame that belongs to a login, or comes too early or too late. Returns `None` if the request may be
    /// served, which allocates nothing.
    pub(crate) fn intercept<'a>(
        &self,
        connection: &'a Connection,
        frame: &Bytes,
    ) -> Option<BoxFuture<'a, Outcome>> {
        let ConnectionLogin {
            authenticator,
            login,
        } = self.login_of(connection)?;
        let (action, form) = {
            let mut login = login.lock();
            let (input, form) = frames::decode(frame, login.framing());
            (
                login.on_frame(input, &authenticator.enabled, Instant::now()),
                form,
            )
        };

        match action {
            Action::Serve if authenticator.is_token_for_deleted_user(login, frame) => {
                let reply = Reply::Close("a deleted user asks for a delegation token");
                Some(Box::pin(authenticator.apply(connection, reply, form)))
            }
            Action::Serve => None,
            Action::Reply(reply) => Some(Box::pin(authenticator.apply(connection, reply, form))),
            Action::Evaluate {
                mechanism,
                exchange,
                token,
            } => Some(Box::pin(async move {
                let reply = authenticator
                    .evaluate(login, mechanism, exchange, &token)
                    .await;
                authenticator
                    .apply(connection, reply, form.of_mechanism(mechanism))
                    .await
            })),
        }
    }

    /// Returns the login of a connection, or `None` on a listener without SASL.
    fn login_of<'a>(&self, connection: &'a Connection) -> Option<&'a ConnectionLogin> {
        if self.0.is_empty() {
            return None;
        }

        let new_login = || {
            let authenticator = Arc::clone(self.0.get(connection.listener_name())?);
            Some(ConnectionLogin {
                authenticator,
                login: Mutex::default(),
            })
        };

        connection.remember(new_login).as_ref()
    }
}

impl Authenticator {
    fn new(
        listener: &str,
        config: &ServerConfig,
        users: ScramUsers,
        oauth: &OAuthContext,
    ) -> Result<Self, SaslConfigError> {
        let milliseconds = |text: Option<String>| {
            text?
                .parse()
                .ok()
                .filter(|value| *value > 0)
                .map(Duration::from_millis)
        };

        let mut enabled = Vec::new();
        let mut mechanisms = Vec::new();
        for name in config.list_of_listener(listener, "sasl.enabled.mechanisms") {
            let mechanism = SaslMechanism::from_name(&name).ok_or_else(|| {
                SaslConfigError(format!(
                    "listener {listener}: the SASL mechanism {name} is not supported. Set sasl.enabled.mechanisms to {}",
                    SaslMechanism::SUPPORTED
                ))
            })?;

            let session_max = milliseconds(config.text_of_mechanism(
                listener,
                &name,
                "connections.max.reauth.ms",
            ));

            enabled.push(mechanism);
            mechanisms.push((
                Mechanism::new(mechanism, config, listener, &users, oauth)?,
                session_max,
            ));
        }

        Ok(Self {
            enabled,
            mechanisms,
            users,
            reserved: ReservedUsers::new(config),
            randomness: Arc::clone(&oauth.environment.randomness),
            failure_delay: milliseconds(
                config.text_of_listener(listener, "connection.failed.authentication.delay.ms"),
            )
            .unwrap_or_default(),
            receive_max: config
                .text_of_listener(listener, "sasl.server.max.receive.size")
                .and_then(|text| text.parse().ok())
                .unwrap_or(0),
        })
    }

    /// Whether a request would give a new password to a user that was deleted after its login.
    fn is_token_for_deleted_user(&self, login: &Mutex<Login>, frame: &[u8]) -> bool {
        if !frame.starts_with(&ApiKey::CreateDelegationToken.code().to_be_bytes()) {
            return false;
        }

        let login = login.lock();
        let Some((used, session)) = login.authenticated() else {
            return false;
        };

        let user = session.principal().name();
        let mut mechanisms = self.enabled.iter().zip(&self.mechanisms);

        // The handler refuses a client that has logged in with a token.
        !session.is_token_authenticated()
            && mechanisms
                .any(|(name, (mechanism, _))| name == used && mechanism.has_lost(user, &self.users))
    }

    /// Lets a mechanism evaluate a token, and passes the result to the login.
    async fn evaluate(
        &self,
        login: &Mutex<Login>,
        mechanism: SaslMechanism,
        exchange: Option<Exchange>,
        token: &[u8],
    ) -> Reply {
        let index = self
            .enabled
            .iter()
            .position(|enabled| *enabled == mechanism);
        let (checker, session_max) =
            &self.mechanisms[index.expect("a login accepts only enabled mechanisms")];
        let evaluation = checker
            .evaluate(exchange, token, &self.users, &*self.randomness)
            .await;
        let evaluation = self.reserved.apply(mechanism, evaluation);

        login
            .lock()
            .on_evaluation(evaluation, *session_max, Instant::now())
    }

    /// Carries out what the login has decided.
    async fn apply(&self, connection: &Connection, reply: Reply, form: ResponseForm) -> Outcome {
        match &reply {
            Reply::Authenticated { session, .. } => {
                tracing::debug!(connection = connection.id(), principal = %session.principal(), "authenticated");
                connection.authenticate(session.clone());
            }
            Reply::Failed(_) => {
                tracing::info!(listener = connection.listener_name(), peer = %connection.peer_address().ip(), "failed authentication");
                sleep(self.failure_delay).await;
            }
            Reply::MechanismAccepted
            | Reply::Challenge(_)
            | Reply::AlreadyAuthenticated
            | Reply::Close(_) => {}
        }

        frames::outcome(reply, form, &self.enabled)
    }
}
