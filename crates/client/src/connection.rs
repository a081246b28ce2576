//! A connection to one broker or controller, with the timeouts and the errors of the Java client.

use std::io::ErrorKind;
use std::sync::Arc;
use std::time::Duration;

use dohle_network::{
    ByteStream, Call, CallError, Client, ClientOptions, ConnectError, Connector, ExpectedNode,
    PendingClientResponse,
};
use dohle_protocol::messages::ApiVersionsResponse;
use dohle_protocol::{ErrorCode, Message, Request};
use tokio::runtime::Handle;
use tokio::time::{Instant, sleep_until, timeout_at};

use crate::cluster::Node;
use crate::errors::ClientError;
use crate::login;
use crate::security::Security;

/// The time that a request gets even if that of its operation or batch is over, so that the last attempt can report the
/// real error.
pub(crate) const REQUEST_TIME_MIN: Duration = Duration::from_millis(500);

/// The parts of the properties that concern each connection.
#[derive(Clone, Debug)]
pub(crate) struct ConnectionOptions {
    pub(crate) client_id: String,
    pub(crate) request_timeout: Duration,
    pub(crate) connect_timeout: Duration,
    pub(crate) security: Security,
    pub(crate) connector: Arc<Connector>,
}

/// A connection to a node.
#[derive(Debug)]
pub struct Connection {
    client: Client,
    host: String,
    address: String,
    options: ConnectionOptions,
    /// Whether the node has answered more than the question for its versions, which it answers without a login, too.
    has_answered: bool,
    /// The end of the last `throttle_time_ms`. The node reads no request until then, so one that is sent earlier could
    /// time out.
    throttled_until: Option<Instant>,
    /// Whether the answers suggest that the name has led to another broker.
    is_misrouted: bool,
}

impl Connection {
    /// Connects, asks for the versions, and logs in if the properties say so. Fails with `REBOOTSTRAP_REQUIRED` if the
    /// address leads to another node than `expected_node`. A `deadline` shortens
    /// `socket.connection.setup.timeout.ms`.
    pub(crate) async fn open(
        (host, port): (&str, u16),
        expected_node: Option<ExpectedNode>,
        deadline: Option<Instant>,
        options: &ConnectionOptions,
    ) -> Result<Self, ClientError> {
        let limit = Instant::now() + options.connect_timeout;
        let deadline = deadline.map_or(limit, |deadline| deadline.min(limit));
        let expected_node = expected_node.as_ref();
        let handshakes = |stream| async move {
            match Self::shake_hands(
                stream,
                (host, port),
                expected_node.cloned(),
                deadline,
                options,
            )
            .await
            {
                // The node would refuse the account at its other addresses, too.
                Err(error) if error.code() == Some(ErrorCode::SaslAuthenticationFailed) => {
                    Ok(Err(error))
                }
                outcome => outcome.map(Ok),
            }
        };

        options
            .connector
            .connect((host, port), deadline, handshakes)
            .await
            .map_err(|error| match error {
                ConnectError::Handshake(error) => error,
                ConnectError::Unreachable { error, .. } if error.kind() == ErrorKind::TimedOut => {
                    no_answer(&format!("{host}:{port}"))
                }
                error => {
                    ClientError::Disconnected(format!("cannot connect to {host}:{port}: {error}"))
                }
            })?
    }

    /// Does the rest of [`open`](Self::open) at one address. The `deadline` is that of the TLS handshake.
    async fn shake_hands(
        stream: Box<dyn ByteStream>,
        (host, port): (&str, u16),
        expected_node: Option<ExpectedNode>,
        deadline: Instant,
        options: &ConnectionOptions,
    ) -> Result<Self, ClientError> {
        let ConnectionOptions {
            client_id,
            request_timeout,
            security,
            ..
        } = options;

        let address = format!("{host}:{port}");
        let stream = timeout_at(deadline, security.encrypt((host, port), stream))
            .await
            .map_err(|_| no_answer(&address))??;
        let credentials = security.login().map(|login| login.at(host));
        let has_login = credentials.is_some();

        let who = ClientOptions {
            client_id: client_id.clone(),
            is_node: false,
            credentials,
            expected_node,
        };

        match Client::open(
            stream,
            who,
            &Handle::current(),
            Instant::now() + *request_timeout,
        )
        .await
        {
            Ok(client) => Ok(Self {
                client,
                host: host.to_owned(),
                address,
                options: options.clone(),
                has_answered: has_login,
                throttled_until: None,
                is_misrouted: false,
            }),
            // With TLS 1.3, a server refuses the certificate of a client only after the handshake.
            Err(CallError::Closed(error)) if error.kind() == ErrorKind::InvalidData => {
                Err(match security.has_tls() {
                    true => security.refusal(&address, &error.to_string()),
                    false => ClientError::Handshake(format!(
                        "{address} expects TLS: set security.protocol to SSL or SASL_SSL"
                    )),
                })
            }
            Err(error) => Err(client_error(error, &address, security.has_tls())),
        }
    }

    /// The answer to ApiVersions, ordered by key.
    #[must_use]
    pub fn versions(&self) -> &ApiVersionsResponse {
        self.client.versions()
    }

    /// The address as it was given.
    #[must_use]
    pub fn address(&self) -> &str {
        &self.address
    }

    /// Whether the connection was opened to the current address of a node.
    pub(crate) fn leads_to(&self, node: &Node) -> bool {
        self.address == node.address()
    }

    /// Whether the connection is known to be closed, as brokers do with idle ones, or is to be replaced.
    pub(crate) fn has_ended(&self) -> bool {
        self.client.has_ended() || self.is_misrouted
    }

    /// The time before which no request leaves, if the node has ever throttled the connection.
    pub(crate) fn throttled_until(&self) -> Option<Instant> {
        self.throttled_until
    }

    /// The highest version of an API that both sides speak.
    ///
    /// # Errors
    /// [`ClientError::Unsupported`] if there is none.
    pub fn version_of<Q: Request>(&self) -> Result<i16, ClientError> {
        self.client
            .version_of::<Q>()
            .map_err(|error| self.error(error))
    }

    /// Sends a request in the highest common version. It waits for the `throttle_time_ms` of the last response first,
    /// which does not count against `request.timeout.ms`.
    ///
    /// # Errors
    /// Any but [`ClientError::TimedOut`]; [`ClientError::Refused`] only if the client must log in again, and cannot.
    /// After [`ClientError::Disconnected`], the connection is of no further use, and the request may have been
    /// carried out.
    pub async fn call<Q: Request>(&mut self, request: &Q) -> Result<Q::Response, ClientError> {
        self.call_at_most(i16::MAX, request).await
    }

    /// Like [`call`](Self::call), in a version not above the given one.
    ///
    /// # Errors
    /// See [`call`](Self::call).
    pub async fn call_at_most<Q: Request>(
        &mut self,
        version: i16,
        request: &Q,
    ) -> Result<Q::Response, ClientError> {
        let mut pending = self
            .send(version, request, self.options.request_timeout)
            .await?;
        self.receive(&mut pending).await
    }

    /// Like [`call`](Self::call), but waits for `patience` instead of `request.timeout.ms`.
    ///
    /// # Errors
    /// See [`call`](Self::call).
    pub async fn call_within<Q: Request>(
        &mut self,
        patience: Duration,
        request: &Q,
    ) -> Result<Q::Response, ClientError> {
        let mut pending = self
            .queue(Call::new(request, self.version_of::<Q>()?), patience)
            .await?;
        self.receive(&mut pending).await
    }

    /// Sends a request in a version not above the given one, without waiting for its response, which may take
    /// `patience`.
    pub(crate) async fn send<Q: Request>(
        &self,
        version: i16,
        request: &Q,
        patience: Duration,
    ) -> Result<PendingClientResponse, ClientError> {
        self.queue(
            Call::new(request, self.version_of::<Q>()?.min(version)),
            patience,
        )
        .await
    }

    /// Like [`send`](Self::send), for a request that gets no response. Returns once it is written.
    pub(crate) async fn write<Q: Request>(
        &self,
        version: i16,
        request: &Q,
    ) -> Result<(), ClientError> {
        let call = Call {
            expects_response: false,
            ..Call::new(request, self.version_of::<Q>()?.min(version))
        };
        let written = self
            .queue(call, self.options.request_timeout)
            .await?
            .wait()
            .await;
        written.map(drop).map_err(|error| self.error(error))
    }

    /// Waits for the response to a request. May be cancelled and called again.
    pub(crate) async fn receive<R: Message>(
        &mut self,
        pending: &mut PendingClientResponse,
    ) -> Result<R, ClientError> {
        let answer = pending.wait().await.map_err(|error| self.error(error))?;
        self.has_answered = true;

        let mut response: R = answer.decode()?;
        self.is_misrouted |= self.client.may_be_another_broker(&response)
            && self.options.connector.on_refusal(&self.host, &self.client);

        if let Some(&mut throttle_time_ms) = response
            .throttle_time_ms_mut()
            .filter(|time_ms| **time_ms > 0)
        {
            self.throttled_until = self
                .throttled_until
                .max(Some(Instant::now() + throttle_time(throttle_time_ms)));
        }

        Ok(response)
    }

    async fn queue(
        &self,
        call: Call,
        patience: Duration,
    ) -> Result<PendingClientResponse, ClientError> {
        if let Some(until) = self.throttled_until.filter(|until| *until > Instant::now()) {
            sleep_until(until).await;
        }

        self.client
            .send(call, Instant::now() + patience)
            .await
            .map_err(|error| self.error(error))
    }

    fn error(&self, error: CallError) -> ClientError {
        client_error(
            error,
            &self.address,
            self.has_answered || self.options.security.has_tls(),
        )
    }
}

/// Reads the field `throttle_time_ms` of a response.
pub(crate) fn throttle_time(throttle_time_ms: i32) -> Duration {
    Duration::from_millis(u64::try_from(throttle_time_ms).unwrap_or(0))
}

/// The error of a node that has not answered in time.
pub(crate) fn no_answer(address: &str) -> ClientError {
    ClientError::Disconnected(format!("{address} did not answer in time"))
}

/// Unless `protocol_fits`, a connection that ends names the property that is probably the reason.
fn client_error(error: CallError, address: &str, protocol_fits: bool) -> ClientError {
    match error {
        CallError::TimedOut => no_answer(address),
        CallError::Closed(error) => {
            let hint = if protocol_fits {
                ""
            } else {
                ". If it expects TLS or SASL, set security.protocol"
            };

            ClientError::Disconnected(format!(
                "{address} has closed the connection: {error}{hint}"
            ))
        }
        CallError::Redirected(_) => ClientError::Disconnected(format!("{address}: {error}")),
        CallError::Misrouted(_) => ClientError::refused(
            ErrorCode::RebootstrapRequired.code(),
            Some(&format!("{address}: {error}")),
        ),
        CallError::Unsupported(reason) => ClientError::Unsupported(reason),
        CallError::Login(error) => login::refusal(error, address),
        CallError::Malformed(error) => error.into(),
    }
}
