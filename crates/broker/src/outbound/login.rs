//! Logs this node in at another one, over a new connection.

use std::future::poll_fn;
use std::io::{self, IoSlice};
use std::sync::Arc;
use std::time::Duration;

use bytes::{Buf, Bytes, BytesMut};
use dohle_config::ServerConfig;
use dohle_network::{ByteStream, Client, Following, WeakClient};
use dohle_oauth::{Outside, TokenSource};
use dohle_protocol::header::{RequestHeader, decode_responder};
use dohle_protocol::messages::{
    SaslAuthenticateRequest, SaslAuthenticateResponse, SaslHandshakeRequest, SaslHandshakeResponse,
};
use dohle_protocol::{ApiKey, ErrorCode, Message, Reader, Writer};
use dohle_security::login::{Account, Exchange, session_lifetime};
use dohle_security::scram::ScramHash;
use tokio::time::{Instant, sleep};

use crate::door::mechanisms::{LoginError, login_module, nonce, with_oauth_settings};

/// The largest response to a login.
const RESPONSE_BYTES_MAX: usize = 64 * 1024;

/// The account of this node.
#[derive(Clone, Debug)]
pub(crate) struct Login {
    proof: Proof,
    outside: Outside,
}

#[derive(Clone, Debug)]
enum Proof {
    Password(Account),
    Token(Arc<TokenSource>),
}

fn invalid(reason: impl Into<String>) -> io::Error {
    io::Error::new(io::ErrorKind::PermissionDenied, reason.into())
}

impl Login {
    /// The account that `property`, such as `sasl.mechanism.inter.broker.protocol`, selects on a listener.
    ///
    /// # Errors
    /// If the settings name no account, or a mechanism that is not supported.
    pub(crate) fn new(
        config: &ServerConfig,
        listener: &str,
        property: &str,
        outside: &Outside,
    ) -> Result<Self, LoginError> {
        let mechanism = config.value(property).text().unwrap_or_default();
        if mechanism == dohle_oauth::MECHANISM {
            let source = with_oauth_settings(config, listener, TokenSource::new)?;
            return Ok(Self { proof: Proof::Token(Arc::new(source)), outside: outside.clone() });
        }
        let hash = ScramHash::ALL.into_iter().find(|hash| hash.mechanism() == mechanism);
        if hash.is_none() && mechanism != "PLAIN" {
            return Err(LoginError(format!(
                "{property}={mechanism} is not supported: set it to SCRAM-SHA-512, SCRAM-SHA-256, PLAIN or OAUTHBEARER"
            )));
        }
        let module = login_module(config, listener, &mechanism)?;
        let (user, password) = module.login().ok_or_else(|| {
            LoginError(format!(
                "listener {listener}: the login settings of {mechanism} have no username and password, with which \
                                this node logs in at others"
            ))
        })?;
        let account = Account { hash, user: user.to_owned(), password: password.to_owned() };
        Ok(Self { proof: Proof::Password(account), outside: outside.clone() })
    }

    /// Logs in. Returns how long the session lasts, if it ends.
    ///
    /// # Errors
    /// The network's error, or `PermissionDenied` with the reason.
    pub(crate) async fn log_in(&self, stream: &mut dyn ByteStream, client_id: &str) -> io::Result<Option<Duration>> {
        self.exchange(Line::New(Calls { stream, client_id, next: 0, incoming: BytesMut::new() })).await
    }

    async fn exchange(&self, mut line: Line<'_>) -> io::Result<Option<Duration>> {
        let (mechanism, mut exchange) = match &self.proof {
            Proof::Password(account) => {
                (account.mechanism(), account.begin(&nonce(&*self.outside.environment.randomness)))
            }
            Proof::Token(source) => {
                (dohle_oauth::MECHANISM, Exchange::of_bearer(source.message(&self.outside).await.map_err(invalid)?))
            }
        };
        let handshake = SaslHandshakeRequest { mechanism: mechanism.to_owned() };
        let chosen: SaslHandshakeResponse = line.call(ApiKey::SaslHandshake, &handshake).await?;
        if chosen.error_code != ErrorCode::None.code() {
            let (code, offered) = (chosen.error_code, chosen.mechanisms.join(", "));
            return Err(invalid(format!("the node refuses {mechanism} with error {code}; it offers [{offered}]")));
        }
        loop {
            let request = SaslAuthenticateRequest { auth_bytes: exchange.token().into() };
            let response: SaslAuthenticateResponse = line.call(ApiKey::SaslAuthenticate, &request).await?;
            if response.error_code != ErrorCode::None.code() {
                if let Proof::Token(source) = &self.proof {
                    source.refused();
                }
                return Err(invalid(response.error_message.unwrap_or_else(|| "authentication failed".to_owned())));
            }
            let next = exchange.advance(&response.auth_bytes).map_err(|error| invalid(error.to_string()))?;
            let Some(next) = next else { return Ok(session_lifetime(response.session_lifetime_ms)) };
            exchange = next;
        }
    }
}

/// The part of a session after which it is renewed.
const RENEWED_AFTER: f64 = 0.5;
/// How long one request of a renewal may take.
const RENEWAL_MAX: Duration = Duration::from_secs(10);

impl Login {
    /// Logs in again before each end of the session, for as long as the connection is used. Other requests go on meanwhile.
    pub(crate) async fn renew(self, connection: WeakClient, mut lifetime: Duration) {
        loop {
            sleep(lifetime.mul_f64(RENEWED_AFTER)).await;
            let Some(connection) = connection.upgrade().filter(|connection| !connection.has_ended()) else { return };
            match self.exchange(Line::Open(&connection)).await {
                Ok(Some(next)) => lifetime = next,
                Ok(None) => return,
                // The peer closes the connection, and its user opens another one.
                Err(error) => {
                    return tracing::warn!(peer = %connection.peer_address(), %error, "cannot renew a session");
                }
            }
        }
    }
}

/// The connection that carries a login.
enum Line<'a> {
    New(Calls<'a>),
    /// Other requests use it at the same time.
    Open(&'a Client),
}

impl Line<'_> {
    async fn call<Q: Message, R: Message>(&mut self, key: ApiKey, request: &Q) -> io::Result<R> {
        match self {
            Self::New(calls) => calls.call(key, request).await,
            Self::Open(client) => {
                client.call(key, Q::MAX_VERSION, request, Instant::now() + RENEWAL_MAX).await.map_err(io::Error::other)
            }
        }
    }
}

/// Single requests over a stream that nothing else uses yet.
struct Calls<'a> {
    stream: &'a mut dyn ByteStream,
    client_id: &'a str,
    next: i32,
    incoming: BytesMut,
}

impl Calls<'_> {
    async fn call<Q: Message, R: Message>(&mut self, key: ApiKey, request: &Q) -> io::Result<R> {
        let version = Q::MAX_VERSION;
        let client_id = Some(self.client_id.to_owned());
        let header = RequestHeader { api_key: key.code(), api_version: version, correlation_id: self.next, client_id };
        self.next += 1;
        let mut writer = Writer::new();
        header.encode_as_node(None, &mut writer);
        request.encode(&mut writer, version);
        let body = writer.into_bytes();
        let size = i32::try_from(body.len()).map_err(io::Error::other)?.to_be_bytes();
        let mut frame = Bytes::from([&size[..], &body].concat());
        while !frame.is_empty() {
            let sent = poll_fn(|context| self.stream.poll_write(context, &[IoSlice::new(&frame)], Following::Nothing));
            let sent = sent.await?;
            frame.advance(sent);
        }
        let malformed = |error: dohle_protocol::DecodeError| invalid(format!("malformed response: {error}"));
        let response = self.read().await?;
        let mut reader = Reader::new(&response);
        reader.int32().map_err(malformed)?;
        decode_responder(&mut reader, key, version).map_err(malformed)?;
        R::decode(&mut reader, version).map_err(malformed)
    }

    async fn read(&mut self) -> io::Result<Bytes> {
        loop {
            let size = self.incoming.first_chunk().map(|prefix| i32::from_be_bytes(*prefix));
            let wanted = match size.map(usize::try_from) {
                None => 4,
                Some(Ok(size)) if size <= RESPONSE_BYTES_MAX => 4 + size,
                Some(_) => return Err(invalid("the response to the login is too large")),
            };
            if size.is_some() && self.incoming.len() >= wanted {
                self.incoming.advance(4);
                return Ok(self.incoming.split_to(wanted - 4).freeze());
            }
            let missing = wanted - self.incoming.len();
            self.incoming.reserve(missing);
            if poll_fn(|context| self.stream.poll_read(context, &mut self.incoming, missing)).await? == 0 {
                return Err(io::Error::new(
                    io::ErrorKind::UnexpectedEof,
                    "the node closed the connection during the login",
                ));
            }
        }
    }
}
