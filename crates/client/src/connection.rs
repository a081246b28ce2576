//! A connection to one broker or controller, and the versions that it speaks.

use std::collections::BTreeMap;
use std::io::ErrorKind;
use std::time::Duration;

use bytes::{Bytes, BytesMut};
use dohle_protocol::header::RequestHeader;
use dohle_protocol::messages::{ApiVersionsRequest, ApiVersionsResponse};
use dohle_protocol::{ApiKey, ErrorCode, Message, Reader, Request, VersionRange, Writer};
use tokio::time::{Instant, timeout, timeout_at};

use crate::errors::ClientError;
use crate::frames::Frames;
use crate::security::Security;

/// The part of a session after which the client logs in again.
const RENEWED_AFTER: f64 = 0.8;

/// The parts of the properties that concern each connection.
#[derive(Clone, Debug)]
pub(crate) struct ConnectionOptions {
    pub(crate) client_id: String,
    pub(crate) request_timeout: Duration,
    pub(crate) connect_timeout: Duration,
    pub(crate) security: Security,
}

/// A request whose response is still to be read.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Awaited {
    key: ApiKey,
    version: i16,
    correlation_id: i32,
    deadline: Instant,
}

/// A connection to a node.
#[derive(Debug)]
pub struct Connection {
    frames: Frames,
    address: String,
    options: ConnectionOptions,
    correlation_id: i32,
    versions: ApiVersionsResponse,
    by_key: BTreeMap<i16, VersionRange>,
    /// Whether the node has answered more than the question for its versions, which it answers without a login, too.
    has_answered: bool,
    /// When to log in again. The broker ends a session that is not renewed.
    renewal: Option<Instant>,
}

impl Connection {
    /// Connects, asks for the versions, and logs in if the properties say so.
    pub(crate) async fn open(host: &str, port: u16, options: &ConnectionOptions) -> Result<Self, ClientError> {
        let address = format!("{host}:{port}");
        let connecting = timeout(options.connect_timeout, options.security.connect(host, port)).await;
        let stream = connecting.unwrap_or_else(|_| {
            Err(ClientError::Disconnected(format!("cannot connect to {address}: no answer in time")))
        })?;
        let mut connection = Self {
            frames: Frames::new(stream),
            address,
            options: options.clone(),
            correlation_id: 0,
            versions: ApiVersionsResponse::default(),
            by_key: BTreeMap::new(),
            has_answered: false,
            renewal: None,
        };
        connection.learn_versions().await?;
        connection.log_in().await?;
        Ok(connection)
    }

    async fn log_in(&mut self) -> Result<(), ClientError> {
        let Some(login) = self.options.security.login().cloned() else { return Ok(()) };
        let lifetime = login.log_in(self).await?;
        self.renewal = lifetime.map(|lifetime| Instant::now() + lifetime.mul_f64(RENEWED_AFTER));
        Ok(())
    }

    /// Logs in again if the session is about to end. Nothing else is under way at this time.
    pub(crate) async fn keep_session(&mut self) -> Result<(), ClientError> {
        if self.must_log_in() { self.log_in().await } else { Ok(()) }
    }

    /// Whether the session is about to end. The client can log in again only while it awaits no response.
    pub(crate) fn must_log_in(&self) -> bool {
        self.renewal.is_some_and(|renewal| Instant::now() >= renewal)
    }

    async fn learn_versions(&mut self) -> Result<(), ClientError> {
        let request = ApiVersionsRequest {
            client_software_name: "dohle".to_owned(),
            client_software_version: env!("CARGO_PKG_VERSION").to_owned(),
        };
        let mut version = ApiVersionsRequest::MAX_VERSION;
        let mut answer: ApiVersionsResponse = loop {
            let awaited = self.write(ApiKey::ApiVersions, version, &request).await?;
            let body = self.read(awaited).await?;
            // A broker that does not know the version answers in version 0.
            let code = Reader::new(&body).int16()?;
            if code != ErrorCode::UnsupportedVersion.code() {
                break Message::decode(&mut Reader::new(&body), version)?;
            }
            let known = ApiVersionsResponse::decode(&mut Reader::new(&body), 0)?;
            let own = known.api_keys.iter().find(|api| api.api_key == ApiKey::ApiVersions.code());
            let next = own.map_or(0, |api| api.max_version);
            if next >= version {
                return Err(ClientError::Unsupported(format!("{} answers no ApiVersions request", self.address)));
            }
            version = next;
        };
        ClientError::check(answer.error_code, None)?;
        answer.api_keys.sort_by_key(|api| api.api_key);
        let range = |api: &dohle_protocol::messages::api_versions_response::ApiVersion| {
            (api.api_key, VersionRange::new(api.min_version, api.max_version))
        };
        self.by_key = answer.api_keys.iter().map(range).collect();
        self.versions = answer;
        Ok(())
    }

    /// The answer to ApiVersions, ordered by key.
    #[must_use]
    pub fn versions(&self) -> &ApiVersionsResponse {
        &self.versions
    }

    /// The address as it was given.
    #[must_use]
    pub fn address(&self) -> &str {
        &self.address
    }

    /// The highest version of an API that both sides speak.
    ///
    /// # Errors
    /// [`ClientError::Unsupported`] if there is none.
    pub fn version_of<Q: Request>(&self) -> Result<i16, ClientError> {
        let unsupported = |reason: String| ClientError::Unsupported(reason);
        let Some(theirs) = self.by_key.get(&Q::KEY.code()) else {
            return Err(unsupported(format!("The node does not support {}", Q::KEY.name())));
        };
        let version = theirs.max.min(Q::MAX_VERSION);
        if version < theirs.min || version < Q::MIN_VERSION {
            return Err(unsupported(format!(
                "The node supports {} versions {} to {}, this client {} to {}",
                Q::KEY.name(),
                theirs.min,
                theirs.max,
                Q::MIN_VERSION,
                Q::MAX_VERSION
            )));
        }
        Ok(version)
    }

    /// Sends a request in the highest common version.
    ///
    /// # Errors
    /// Any but [`ClientError::TimedOut`]; [`ClientError::Refused`] only if the client must log in again, and cannot. After [`ClientError::Disconnected`], the connection is of
    /// no further use, and the request may have been carried out.
    pub async fn call<Q: Request>(&mut self, request: &Q) -> Result<Q::Response, ClientError> {
        self.call_at_most(i16::MAX, request).await
    }

    /// Like [`call`](Self::call), for the requests of a login.
    pub(crate) async fn call_directly<Q: Request>(&mut self, request: &Q) -> Result<Q::Response, ClientError> {
        let version = self.version_of::<Q>()?;
        self.call_in(version, request).await
    }

    /// Like [`call`](Self::call), in a version not above the given one.
    ///
    /// # Errors
    /// See [`call`](Self::call).
    pub async fn call_at_most<Q: Request>(&mut self, version: i16, request: &Q) -> Result<Q::Response, ClientError> {
        let version = self.version_of::<Q>()?.min(version);
        self.keep_session().await?;
        self.call_in(version, request).await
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
        let usual = std::mem::replace(&mut self.options.request_timeout, patience);
        let answer = self.call(request).await;
        self.options.request_timeout = usual;
        answer
    }

    /// Sends a request in a version not above the given one, without waiting for a response.
    pub(crate) async fn send<Q: Request>(&mut self, version: i16, request: &Q) -> Result<Awaited, ClientError> {
        let version = self.version_of::<Q>()?.min(version);
        self.write(Q::KEY, version, request).await
    }

    /// Reads the response to the oldest request that has none yet. May be cancelled and called again.
    pub(crate) async fn receive<R: Message>(&mut self, awaited: Awaited) -> Result<R, ClientError> {
        let body = self.read(awaited).await?;
        // Trailing bytes are ignored, as in Kafka.
        Ok(R::decode(&mut Reader::new(&body), awaited.version)?)
    }

    async fn call_in<Q: Request>(&mut self, version: i16, request: &Q) -> Result<Q::Response, ClientError> {
        let awaited = self.write(Q::KEY, version, request).await?;
        self.receive(awaited).await
    }

    async fn write(&mut self, key: ApiKey, version: i16, request: &impl Message) -> Result<Awaited, ClientError> {
        let deadline = Instant::now() + self.options.request_timeout;
        let frame = self.frame(key, version, request).map_err(|error| self.lost(&error))?;
        let sent = timeout_at(deadline, self.frames.send(&frame)).await.map_err(|_| self.late())?;
        sent.map_err(|error| self.lost(&error))?;
        Ok(Awaited { key, version, correlation_id: self.correlation_id, deadline })
    }

    /// Returns the body of a response.
    async fn read(&mut self, awaited: Awaited) -> Result<Bytes, ClientError> {
        let Awaited { key, version, correlation_id, deadline } = awaited;
        let received = timeout_at(deadline, self.frames.receive()).await.map_err(|_| self.late())?;
        let frame = received.map_err(|error| self.lost(&error))?;
        let mut reader = Reader::new(&frame);
        if reader.int32()? != correlation_id {
            return Err(ClientError::Disconnected(format!("{} answered another request", self.address)));
        }
        if key != ApiKey::ApiVersions && key.is_flexible(version) {
            reader.skip_tagged_fields()?;
        }
        self.has_answered |= key != ApiKey::ApiVersions;
        Ok(frame.slice(reader.position()..))
    }

    fn late(&self) -> ClientError {
        ClientError::Disconnected(format!("{} did not answer in time", self.address))
    }

    /// Describes why the connection has ended, with the property to change if that is probably the reason.
    fn lost(&self, error: &std::io::Error) -> ClientError {
        let (address, has_tls) = (&self.address, self.options.security.has_tls());
        if error.kind() == ErrorKind::InvalidData && !self.frames.has_received() {
            // With TLS 1.3, a server refuses the certificate of a client only after the handshake.
            return match has_tls {
                true => self.options.security.refusal(address, &error.to_string()),
                false => {
                    ClientError::Handshake(format!("{address} expects TLS: set security.protocol to SSL or SASL_SSL"))
                }
            };
        }
        let hint = match self.has_answered || has_tls {
            true => "",
            false => ". If it expects TLS or SASL, set security.protocol",
        };
        ClientError::Disconnected(format!("{address} has closed the connection: {error}{hint}"))
    }

    /// Encodes a request with its header and size.
    fn frame(&mut self, key: ApiKey, version: i16, request: &impl Message) -> std::io::Result<BytesMut> {
        self.correlation_id = self.correlation_id.wrapping_add(1) & i32::MAX;
        let header = RequestHeader {
            api_key: key.code(),
            api_version: version,
            correlation_id: self.correlation_id,
            client_id: Some(self.options.client_id.clone()),
        };
        let mut writer = Writer::new();
        writer.int32(0);
        header.encode(&mut writer);
        request.encode(&mut writer, version);
        let mut frame = BytesMut::from(writer.into_bytes());
        let size = i32::try_from(frame.len() - 4).map_err(|_| std::io::Error::other("the request is too large"))?;
        frame[..4].copy_from_slice(&size.to_be_bytes());
        Ok(frame)
    }
}
