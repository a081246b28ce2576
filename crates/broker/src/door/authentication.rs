//! Lets clients in on listeners with SASL: each connection logs in before its first request, and again before its session ends.

use std::collections::BTreeMap;
use std::fmt::Write as _;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use dohle_config::{Listener, ServerConfig};
use dohle_network::{CloseReason, Connection, Outcome, Response};
use dohle_protocol::header::RequestHeader;
use dohle_protocol::messages::{
    ApiVersionsRequest, ApiVersionsResponse, SaslAuthenticateRequest, SaslAuthenticateResponse, SaslHandshakeRequest,
    SaslHandshakeResponse,
};
use dohle_protocol::{ApiKey, ErrorCode, Message, Reader};
use dohle_seams::Randomness;
use dohle_security::jaas::{LoginModule, parse_module};
use dohle_security::scram::{ScramHash, ScramKeys, ScramServer};
use dohle_security::{Principal, Session};
use parking_lot::Mutex;
use tokio::time::{Instant, sleep};

use crate::door::scram_users::ScramUsers;
use crate::handlers::encode;

const PLAIN: &str = "PLAIN";
/// The first version of SaslHandshake after which tokens have headers.
const FRAMED_FROM: i16 = 1;

/// How long after its end a session is served while it is being renewed.
const RENEWAL_MAX: Duration = Duration::from_secs(10);

/// A setting with which nobody could log in.
#[derive(Debug, thiserror::Error)]
#[error("{0}")]
pub struct LoginError(pub(crate) String);

/// A mechanism that a listener offers.
#[derive(Clone, Debug)]
enum Mechanism {
    /// The users are in the settings.
    Plain(LoginModule),
    /// The users are in the metadata. The account with which this node itself logs in counts, too, unless they have one of this name.
    Scram(ScramHash, Option<(String, ScramKeys)>),
}

impl Mechanism {
    fn name(&self) -> &'static str {
        match self {
            Self::Plain(_) => PLAIN,
            Self::Scram(hash, _) => hash.mechanism(),
        }
    }
}

/// What the clients of one listener log in with.
#[derive(Debug)]
pub(crate) struct Gate {
    mechanisms: Vec<Mechanism>,
    users: ScramUsers,
    randomness: Arc<dyn Randomness>,
    /// `connection.failed.authentication.delay.ms`
    failure_delay: Duration,
    /// `connections.max.reauth.ms`
    session_max: Option<Duration>,
    /// `sasl.server.max.receive.size`
    receive_max: usize,
}

/// The gates of the listeners with SASL, by name.
#[derive(Clone, Debug, Default)]
pub(crate) struct Gates(Arc<BTreeMap<String, Arc<Gate>>>);

/// How far a connection has come.
#[derive(Debug, Default)]
enum Stage {
    /// No mechanism is chosen. A client may ask for the versions once before.
    #[default]
    Begun,
    Versions,
    /// The next token is the first one. `is_bare` if tokens have no header.
    Chosen {
        mechanism: usize,
        is_bare: bool,
    },
    Proving {
        mechanism: usize,
        is_bare: bool,
        exchange: Box<ScramServer>,
    },
    /// Logged in with this mechanism.
    In(usize),
    /// Logged in, and logging in again.
    Renewing {
        mechanism: usize,
        exchange: Option<Box<ScramServer>>,
    },
}

/// What the gate remembers about a connection. `None` on a listener without SASL.
type Progress = Option<(Arc<Gate>, Mutex<Stage>)>;

/// The result of one token.
enum Step {
    /// Another one must follow.
    Challenge(Vec<u8>, Box<ScramServer>),
    /// The client is this user.
    Known(String, Vec<u8>),
    /// Wrong credentials, with the message for the client.
    Refused(String),
}

impl Gates {
    /// Reads the login settings of the listeners with SASL.
    ///
    /// # Errors
    /// If nobody could log in with them.
    pub(crate) fn new(
        listeners: &[Listener],
        config: &ServerConfig,
        users: &ScramUsers,
        randomness: &Arc<dyn Randomness>,
    ) -> Result<Self, LoginError> {
        let secured = listeners.iter().filter(|listener| listener.protocol.has_sasl());
        let gates = secured.map(|listener| {
            let gate = Gate::new(&listener.name, config, users.clone(), Arc::clone(randomness))?;
            Ok((listener.name.clone(), Arc::new(gate)))
        });
        Ok(Self(Arc::new(gates.collect::<Result<_, LoginError>>()?)))
    }

    /// Whether there is any listener with SASL.
    pub(crate) fn are_closed(&self) -> bool {
        !self.0.is_empty()
    }

    /// The size of the largest frame that is received, unless the client has logged in.
    pub(crate) fn receive_max(&self, connection: &Connection) -> Option<usize> {
        let (gate, stage) = self.progress(connection)?.as_ref()?;
        (!matches!(*stage.lock(), Stage::In(_) | Stage::Renewing { .. })).then_some(gate.receive_max)
    }

    fn progress<'a>(&self, connection: &'a Connection) -> Option<&'a Progress> {
        let gate_of = || self.0.get(connection.listener_name()).map(|gate| (Arc::clone(gate), Mutex::default()));
        self.are_closed().then(|| connection.remember(gate_of))
    }

    /// Handles a frame that belongs to a login, or comes before it. Returns `None` if the request may be served.
    pub(crate) async fn receive(&self, connection: &Connection, frame: &Bytes) -> Option<Outcome> {
        let (gate, stage) = self.progress(connection)?.as_ref()?;
        let (outcome, delay) = gate.receive(connection, &mut stage.lock(), frame)?;
        if delay {
            tracing::info!(listener = connection.listener_name(), peer = %connection.peer_address().ip(), "failed authentication");
            sleep(gate.failure_delay).await;
        }
        Some(outcome)
    }
}

fn close(reason: &str) -> Option<(Outcome, bool)> {
    Some((Outcome::Close { reason: CloseReason::NotAuthenticated(reason.to_owned()) }, false))
}

impl Gate {
    fn new(
        listener: &str,
        config: &ServerConfig,
        users: ScramUsers,
        randomness: Arc<dyn Randomness>,
    ) -> Result<Self, LoginError> {
        let mechanisms = config.list_of_listener(listener, "sasl.enabled.mechanisms");
        let mechanisms =
            mechanisms.iter().map(|name| mechanism(config, listener, name, &users)).collect::<Result<Vec<_>, _>>()?;
        let milliseconds = |property: &str| {
            let text = config.text_of_listener(listener, property)?;
            text.parse().ok().filter(|value| *value > 0).map(Duration::from_millis)
        };
        Ok(Self {
            mechanisms,
            users,
            randomness,
            failure_delay: milliseconds("connection.failed.authentication.delay.ms").unwrap_or_default(),
            session_max: milliseconds("connections.max.reauth.ms"),
            receive_max: config
                .text_of_listener(listener, "sasl.server.max.receive.size")
                .and_then(|text| text.parse().ok())
                .unwrap_or(0),
        })
    }

    /// Returns `None` if the request may be served, or else the outcome, and whether it is delayed because the login failed.
    fn receive(&self, connection: &Connection, stage: &mut Stage, frame: &Bytes) -> Option<(Outcome, bool)> {
        if let Stage::Chosen { is_bare: true, .. } | Stage::Proving { is_bare: true, .. } = stage {
            return self.receive_bare(connection, stage, frame);
        }
        let mut reader = Reader::new(frame);
        let Ok(header) = RequestHeader::decode(&mut reader) else { return close("invalid header") };
        let body = frame.slice(reader.position()..);
        let is_in = matches!(stage, Stage::In(_) | Stage::Renewing { .. });
        match ApiKey::from_code(header.api_key) {
            Some(ApiKey::SaslHandshake) if !matches!(stage, Stage::Chosen { .. } | Stage::Proving { .. }) => {
                self.choose(stage, &header, &body)
            }
            Some(ApiKey::SaslAuthenticate) if !matches!(stage, Stage::Begun | Stage::Versions) => {
                self.authenticate(connection, stage, &header, &body)
            }
            // A renewal takes some requests, between which other ones may arrive.
            _ if matches!(stage, Stage::Renewing { .. }) && !connection.session().had_ended(RENEWAL_MAX) => None,
            _ if is_in && connection.session().has_ended() => close("the session has ended"),
            _ if is_in => None,
            Some(ApiKey::ApiVersions) if matches!(stage, Stage::Begun) => {
                // Clients ask again if the version is unknown.
                if header.api_version <= ApiVersionsRequest::MAX_VERSION {
                    *stage = Stage::Versions;
                }
                None
            }
            Some(ApiKey::ApiVersions) if !matches!(stage, Stage::Begun | Stage::Versions) => {
                let response =
                    ApiVersionsResponse { error_code: ErrorCode::IllegalSaslState.code(), ..Default::default() };
                let version = header.api_version.clamp(0, ApiVersionsRequest::MAX_VERSION);
                let response = encode(ApiKey::ApiVersions, version, header.correlation_id, &response);
                Some((Outcome::Now(response.with_close()), true))
            }
            _ => close("a request before the login is complete"),
        }
    }

    fn names(&self) -> Vec<String> {
        self.mechanisms.iter().map(|mechanism| mechanism.name().to_owned()).collect()
    }

    fn choose(&self, stage: &mut Stage, header: &RequestHeader, body: &Bytes) -> Option<(Outcome, bool)> {
        let version = header.api_version;
        if !(SaslHandshakeRequest::MIN_VERSION..=SaslHandshakeRequest::MAX_VERSION).contains(&version) {
            return close("unsupported version of SaslHandshake");
        }
        let Ok(request) = SaslHandshakeRequest::decode(&mut Reader::new(body), version) else {
            return close("invalid SaslHandshake");
        };
        let respond = |error: ErrorCode| {
            let response = SaslHandshakeResponse { error_code: error.code(), mechanisms: self.names() };
            encode(ApiKey::SaslHandshake, version, header.correlation_id, &response)
        };
        let chosen = self.mechanisms.iter().position(|mechanism| mechanism.name() == request.mechanism);
        *stage = match (&*stage, chosen) {
            // Without an end of the session there is nothing to renew.
            (Stage::In(_) | Stage::Renewing { .. }, _) if self.session_max.is_none() => {
                return Some((Outcome::Now(respond(ErrorCode::IllegalSaslState)), false));
            }
            (Stage::In(first) | Stage::Renewing { mechanism: first, .. }, Some(chosen)) if *first == chosen => {
                Stage::Renewing { mechanism: chosen, exchange: None }
            }
            (Stage::In(_) | Stage::Renewing { .. }, _) => return close("another mechanism than before"),
            (_, Some(mechanism)) => Stage::Chosen { mechanism, is_bare: version < FRAMED_FROM },
            (_, None) => {
                let response = respond(ErrorCode::UnsupportedSaslMechanism).with_close();
                return Some((Outcome::Now(response), true));
            }
        };
        Some((Outcome::Now(respond(ErrorCode::None)), false))
    }

    fn authenticate(
        &self,
        connection: &Connection,
        stage: &mut Stage,
        header: &RequestHeader,
        body: &Bytes,
    ) -> Option<(Outcome, bool)> {
        let version = header.api_version;
        let known = SaslAuthenticateRequest::MIN_VERSION..=SaslAuthenticateRequest::MAX_VERSION;
        let decoded =
            known.contains(&version).then(|| SaslAuthenticateRequest::decode(&mut Reader::new(body), version));
        let Some(Ok(request)) = decoded else { return close("invalid SaslAuthenticate") };
        let respond = |response: SaslAuthenticateResponse| {
            encode(ApiKey::SaslAuthenticate, version, header.correlation_id, &response)
        };
        let refuse = |error: ErrorCode, message: String| SaslAuthenticateResponse {
            error_code: error.code(),
            error_message: Some(message),
            ..Default::default()
        };
        let (mechanism, exchange, is_renewal) = match std::mem::take(stage) {
            Stage::Chosen { mechanism, .. } => (mechanism, None, false),
            Stage::Proving { mechanism, exchange, .. } => (mechanism, Some(exchange), false),
            Stage::Renewing { mechanism, exchange } => (mechanism, exchange, true),
            other => {
                *stage = other;
                let message = "SaslAuthenticate request received after successful authentication".to_owned();
                return Some((Outcome::Now(respond(refuse(ErrorCode::IllegalSaslState, message))), false));
            }
        };
        match self.step(mechanism, exchange, &request.auth_bytes) {
            Step::Challenge(auth_bytes, exchange) => {
                *stage = if is_renewal {
                    Stage::Renewing { mechanism, exchange: Some(exchange) }
                } else {
                    Stage::Proving { mechanism, is_bare: false, exchange }
                };
                let response = SaslAuthenticateResponse { auth_bytes: auth_bytes.into(), ..Default::default() };
                Some((Outcome::Now(respond(response)), false))
            }
            Step::Known(user, _) if is_renewal && connection.session().principal().name() != user => {
                let message = "Cannot change principals during re-authentication".to_owned();
                let response = respond(refuse(ErrorCode::SaslAuthenticationFailed, message));
                Some((Outcome::Now(response.with_close()), true))
            }
            Step::Known(user, auth_bytes) => {
                *stage = Stage::In(mechanism);
                self.let_in(connection, &user);
                let session_lifetime_ms =
                    self.session_max.map_or(0, |max| i64::try_from(max.as_millis()).unwrap_or(i64::MAX));
                let response = SaslAuthenticateResponse {
                    error_message: None,
                    auth_bytes: auth_bytes.into(),
                    session_lifetime_ms,
                    ..Default::default()
                };
                Some((Outcome::Now(respond(response)), false))
            }
            Step::Refused(message) => {
                let response = respond(refuse(ErrorCode::SaslAuthenticationFailed, message));
                Some((Outcome::Now(response.with_close()), true))
            }
        }
    }

    /// Handles a token without a header, as the oldest clients send them.
    fn receive_bare(&self, connection: &Connection, stage: &mut Stage, token: &Bytes) -> Option<(Outcome, bool)> {
        let (mechanism, exchange) = match std::mem::take(stage) {
            Stage::Chosen { mechanism, .. } => (mechanism, None),
            Stage::Proving { mechanism, exchange, .. } => (mechanism, Some(exchange)),
            _ => return close("no mechanism is chosen"),
        };
        let respond = |bytes: &[u8]| {
            let mut writer = Response::writer();
            writer.raw(bytes);
            Outcome::Now(Response::from_writer(writer))
        };
        match self.step(mechanism, exchange, token) {
            Step::Challenge(bytes, exchange) => {
                *stage = Stage::Proving { mechanism, is_bare: true, exchange };
                Some((respond(&bytes), false))
            }
            Step::Known(user, bytes) => {
                *stage = Stage::In(mechanism);
                self.let_in(connection, &user);
                Some((respond(&bytes), false))
            }
            Step::Refused(message) => {
                let reason = CloseReason::NotAuthenticated(message);
                Some((Outcome::Close { reason }, true))
            }
        }
    }

    fn let_in(&self, connection: &Connection, user: &str) {
        let principal = Principal::new(Principal::USER, user);
        tracing::debug!(connection = connection.id(), %principal, "authenticated");
        connection.authenticate(match self.session_max {
            Some(max) => Session::until(principal, Instant::now() + max),
            None => Session::of(principal),
        });
    }

    fn step(&self, mechanism: usize, exchange: Option<Box<ScramServer>>, token: &[u8]) -> Step {
        let mechanism = &self.mechanisms[mechanism];
        let invalid = || {
            Step::Refused(match mechanism {
                Mechanism::Plain(_) => "Authentication failed: Invalid username or password".to_owned(),
                Mechanism::Scram(hash, _) => format!(
                    "Authentication failed during authentication due to invalid credentials with SASL mechanism {}",
                    hash.mechanism()
                ),
            })
        };
        let result = match (mechanism, exchange) {
            (Mechanism::Plain(users), _) => {
                return plain(users, token).map_or_else(invalid, |user| Step::Known(user, Vec::new()));
            }
            (Mechanism::Scram(..), Some(exchange)) => {
                exchange.finish(token).map(|(user, response)| Step::Known(user, response))
            }
            (Mechanism::Scram(hash, own), None) => {
                let keys_of = |user: &str| {
                    let own = own.as_ref().filter(|(name, _)| name == user).map(|(_, keys)| keys.clone());
                    // Made for every user, so that the time reveals nothing either.
                    let decoy = self.users.decoy(user, *hash);
                    Some(self.users.find(user, *hash).or(own).unwrap_or(decoy))
                };
                ScramServer::begin(*hash, token, &nonce(&*self.randomness), self.users.secret(), keys_of)
                    .map(|(exchange, challenge)| Step::Challenge(challenge, Box::new(exchange)))
            }
        };
        result.unwrap_or_else(|error| {
            tracing::debug!(%error, "a login failed");
            invalid()
        })
    }
}

/// The user of a PLAIN token, if the password is right: `[acts for] NUL user NUL password`.
fn plain(users: &LoginModule, token: &[u8]) -> Option<String> {
    let text = std::str::from_utf8(token).ok()?;
    let parts: Vec<&str> = text.split('\0').collect();
    let [acts_for, user, password] = parts[..] else { return None };
    let is_right = !user.is_empty() && users.permits(user, password) && (acts_for.is_empty() || acts_for == user);
    is_right.then(|| user.to_owned())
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
pub(crate) fn login_module(config: &ServerConfig, listener: &str, mechanism: &str) -> Result<LoginModule, LoginError> {
    let property =
        format!("listener.name.{}.{}.sasl.jaas.config", listener.to_ascii_lowercase(), mechanism.to_ascii_lowercase());
    let text = config
        .jaas_of_listener(listener, mechanism)
        .ok_or_else(|| LoginError(format!("listener {listener} uses {mechanism}, but {property} is missing")))?;
    parse_module(text).map_err(|error| LoginError(format!("{property}: {error}")))
}

fn mechanism(config: &ServerConfig, listener: &str, name: &str, users: &ScramUsers) -> Result<Mechanism, LoginError> {
    if name == PLAIN {
        return Ok(Mechanism::Plain(login_module(config, listener, name)?));
    }
    let Some(hash) = ScramHash::ALL.into_iter().find(|hash| hash.mechanism() == name) else {
        return Err(LoginError(format!(
            "listener {listener}: the SASL mechanism {name} is not supported. Set sasl.enabled.mechanisms to SCRAM-SHA-512, \
             SCRAM-SHA-256 or PLAIN"
        )));
    };
    // A server needs no account of its own.
    let own = login_module(config, listener, name).ok();
    let own = own.as_ref().and_then(LoginModule::login).map(|(user, password)| {
        let ScramKeys { salt, iterations, .. } = ScramKeys::decoy(hash, users.secret(), user, &[]);
        (user.to_owned(), hash.keys(&hash.salted_password(password, &salt, iterations), &salt, iterations))
    });
    Ok(Mechanism::Scram(hash, own))
}
