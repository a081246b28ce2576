//! Lets clients in on listeners with SASL: each connection logs in before its first request, and again before its session ends.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use dohle_config::{Listener, ServerConfig};
use dohle_network::{CloseReason, Connection, Outcome, Response};
use dohle_oauth::OAuthContext;
use dohle_protocol::header::RequestHeader;
use dohle_protocol::messages::{
    ApiVersionsRequest, ApiVersionsResponse, SaslAuthenticateRequest, SaslAuthenticateResponse, SaslHandshakeRequest,
    SaslHandshakeResponse,
};
use dohle_protocol::{ApiKey, ErrorCode, Message, Reader};
use dohle_seams::Randomness;
use dohle_security::{Principal, Session};
use parking_lot::Mutex;
use tokio::time::{Instant, sleep};

use crate::authentication::mechanisms::{Exchange, Mechanism, SaslConfigError, Step, mechanism};
use crate::authentication::scram_users::ScramUsers;
use crate::request::response::encode;

const UNDECIDED: &str = "the token cannot be validated now";
/// The first version of SaslHandshake after which tokens have headers.
const FRAMED_FROM: i16 = 1;

/// What the clients of one listener log in with.
#[derive(Debug)]
pub(crate) struct Authenticator {
    mechanisms: Vec<Mechanism>,
    users: ScramUsers,
    randomness: Arc<dyn Randomness>,
    /// `connection.failed.authentication.delay.ms`
    failure_delay: Duration,
    /// `connections.max.reauth.ms` of each mechanism.
    session_max: Vec<Option<Duration>>,
    /// `sasl.server.max.receive.size`
    receive_max: usize,
}

/// The authenticators of the listeners with SASL, by name.
#[derive(Clone, Debug, Default)]
pub(crate) struct Authenticators(Arc<BTreeMap<String, Arc<Authenticator>>>);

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
        exchange: Box<Exchange>,
    },
    /// Logged in with this mechanism.
    In(usize),
    /// Logged in, and logging in again.
    Renewing {
        mechanism: usize,
        exchange: Option<Box<Exchange>>,
    },
}

impl Stage {
    fn within(mechanism: usize, exchange: Box<Exchange>, is_bare: bool, is_renewal: bool) -> Self {
        if is_renewal {
            Self::Renewing { mechanism, exchange: Some(exchange) }
        } else {
            Self::Proving { mechanism, is_bare, exchange }
        }
    }
}

/// What the authenticator remembers about a connection. `None` on a listener without SASL.
type Progress = Option<(Arc<Authenticator>, Mutex<Stage>)>;

impl Authenticators {
    /// Reads the login settings of the listeners with SASL.
    ///
    /// # Errors
    /// If nobody could log in with them.
    pub(crate) fn new(
        listeners: &[Listener],
        config: &ServerConfig,
        users: &ScramUsers,
        oauth: &OAuthContext,
    ) -> Result<Self, SaslConfigError> {
        let secured = listeners.iter().filter(|listener| listener.protocol.has_sasl());
        let authenticators = secured.map(|listener| {
            let authenticator = Authenticator::new(&listener.name, config, users.clone(), oauth)?;
            Ok((listener.name.clone(), Arc::new(authenticator)))
        });
        Ok(Self(Arc::new(authenticators.collect::<Result<_, SaslConfigError>>()?)))
    }

    /// Whether there is any listener with SASL.
    pub(crate) fn are_closed(&self) -> bool {
        !self.0.is_empty()
    }

    /// The size of the largest frame that is received, unless the client has logged in.
    pub(crate) fn receive_max(&self, connection: &Connection) -> Option<usize> {
        let (authenticator, stage) = self.progress(connection)?.as_ref()?;
        (!matches!(*stage.lock(), Stage::In(_) | Stage::Renewing { .. })).then_some(authenticator.receive_max)
    }

    fn progress<'a>(&self, connection: &'a Connection) -> Option<&'a Progress> {
        let gate_of = || {
            self.0.get(connection.listener_name()).map(|authenticator| (Arc::clone(authenticator), Mutex::default()))
        };
        self.are_closed().then(|| connection.remember(gate_of))
    }

    /// Handles a frame that belongs to a login, or comes before it. Returns `None` if the request may be served.
    pub(crate) async fn receive(&self, connection: &Connection, frame: &Bytes) -> Option<Outcome> {
        let (authenticator, stage) = self.progress(connection)?.as_ref()?;
        authenticator.judge(stage, frame).await;
        let (outcome, delay) = authenticator.receive(connection, &mut stage.lock(), frame)?;
        if delay {
            tracing::info!(listener = connection.listener_name(), peer = %connection.peer_address().ip(), "failed authentication");
            sleep(authenticator.failure_delay).await;
        }
        Some(outcome)
    }
}

fn close(reason: &str) -> Option<(Outcome, bool)> {
    Some((Outcome::Close { reason: CloseReason::NotAuthenticated(reason.to_owned()) }, false))
}

impl Authenticator {
    fn new(
        listener: &str,
        config: &ServerConfig,
        users: ScramUsers,
        oauth: &OAuthContext,
    ) -> Result<Self, SaslConfigError> {
        let mechanisms = config.list_of_listener(listener, "sasl.enabled.mechanisms");
        let mechanisms = mechanisms
            .iter()
            .map(|name| mechanism(config, listener, name, &users, oauth))
            .collect::<Result<Vec<_>, _>>()?;
        let milliseconds =
            |text: Option<String>| text?.parse().ok().filter(|value| *value > 0).map(Duration::from_millis);
        let session_max =
            |it: &Mechanism| milliseconds(config.text_of_mechanism(listener, it.name(), "connections.max.reauth.ms"));
        Ok(Self {
            session_max: mechanisms.iter().map(session_max).collect(),
            mechanisms,
            users,
            randomness: Arc::clone(&oauth.environment.randomness),
            failure_delay: milliseconds(config.text_of_listener(listener, "connection.failed.authentication.delay.ms"))
                .unwrap_or_default(),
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
                self.choose(connection, stage, &header, &body)
            }
            Some(ApiKey::SaslAuthenticate) if !matches!(stage, Stage::Begun | Stage::Versions) => {
                self.authenticate(connection, stage, &header, &body)
            }
            // A renewal that has only begun proves nothing, and so does not prolong the session.
            _ if is_in && connection.session().has_ended() => close("the session has ended"),
            // Also between the steps of a renewal, where nodes of earlier releases send other requests.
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

    fn choose(
        &self,
        connection: &Connection,
        stage: &mut Stage,
        header: &RequestHeader,
        body: &Bytes,
    ) -> Option<(Outcome, bool)> {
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
            (Stage::In(_) | Stage::Renewing { .. }, _) if !connection.session().is_limited() => {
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
        let Some(token) = token_of(header, body) else { return close("invalid SaslAuthenticate") };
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
        match self.step(mechanism, exchange, &token) {
            Step::Undecided => close(UNDECIDED),
            Step::Challenge(auth_bytes, exchange) => {
                *stage = Stage::within(mechanism, exchange, false, is_renewal);
                let response = SaslAuthenticateResponse { auth_bytes: auth_bytes.into(), ..Default::default() };
                Some((Outcome::Now(respond(response)), false))
            }
            Step::Known { user, .. } if is_renewal && connection.session().principal().name() != user => {
                let message = "Cannot change principals during re-authentication".to_owned();
                let response = respond(refuse(ErrorCode::SaslAuthenticationFailed, message));
                Some((Outcome::Now(response.with_close()), true))
            }
            Step::Known { user, response: auth_bytes, lifetime } => {
                *stage = Stage::In(mechanism);
                let lifetime = self.let_in(connection, mechanism, &user, lifetime);
                let session_lifetime_ms = lifetime.map_or(0, |max| i64::try_from(max.as_millis()).unwrap_or(i64::MAX));
                let response = SaslAuthenticateResponse {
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
            Step::Undecided => close(UNDECIDED),
            Step::Challenge(bytes, exchange) => {
                *stage = Stage::Proving { mechanism, is_bare: true, exchange };
                Some((respond(&bytes), false))
            }
            Step::Known { user, response: bytes, lifetime } => {
                *stage = Stage::In(mechanism);
                self.let_in(connection, mechanism, &user, lifetime);
                Some((respond(&bytes), false))
            }
            Step::Refused(message) => {
                let reason = CloseReason::NotAuthenticated(message);
                Some((Outcome::Close { reason }, true))
            }
        }
    }

    /// Returns the length of the session, which ends with the credentials at the latest.
    fn let_in(
        &self,
        connection: &Connection,
        mechanism: usize,
        user: &str,
        lifetime: Option<Duration>,
    ) -> Option<Duration> {
        let lifetime = lifetime.into_iter().chain(self.session_max[mechanism]).min();
        let principal = Principal::new(Principal::USER, user);
        tracing::debug!(connection = connection.id(), %principal, "authenticated");
        connection.authenticate(match lifetime {
            Some(max) => Session::until(principal, Instant::now() + max),
            None => Session::of(principal),
        });
        lifetime
    }

    fn step(&self, mechanism: usize, exchange: Option<Box<Exchange>>, token: &[u8]) -> Step {
        self.mechanisms[mechanism].step(exchange, token, &self.users, &*self.randomness)
    }

    /// Validates the bearer token in a frame, if it has one, and leaves the verdict for the next step. Unlike that, this may wait.
    async fn judge(&self, stage: &Mutex<Stage>, frame: &Bytes) {
        let (mechanism, is_bare, is_renewal) = match *stage.lock() {
            Stage::Chosen { mechanism, is_bare } => (mechanism, is_bare, false),
            Stage::Renewing { mechanism, exchange: None } => (mechanism, false, true),
            _ => return,
        };
        let Mechanism::Bearer(validator) = &self.mechanisms[mechanism] else { return };
        let framed = || {
            let mut reader = Reader::new(frame);
            let header =
                RequestHeader::decode(&mut reader).ok().filter(|it| it.api_key == ApiKey::SaslAuthenticate.code())?;
            token_of(&header, &frame.slice(reader.position()..))
        };
        let Some(message) = (if is_bare { Some(frame.clone()) } else { framed() }) else { return };
        let exchange = Box::new(Exchange::Judged(Box::pin(validator.validate(&message)).await));
        *stage.lock() = Stage::within(mechanism, exchange, is_bare, is_renewal);
    }
}

/// The token of a SaslAuthenticate request, unless that is malformed.
fn token_of(header: &RequestHeader, body: &Bytes) -> Option<Bytes> {
    let known = SaslAuthenticateRequest::MIN_VERSION..=SaslAuthenticateRequest::MAX_VERSION;
    let version = Some(header.api_version).filter(|version| known.contains(version))?;
    Some(SaslAuthenticateRequest::decode(&mut Reader::new(body), version).ok()?.auth_bytes)
}
