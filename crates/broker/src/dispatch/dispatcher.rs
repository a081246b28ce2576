//! Receives the frames of all listeners. Every request of clients and of nodes passes here, including Produce and
//! Fetch.

use std::fmt::Debug;

use bytes::Bytes;
use dohle_network::{CloseReason, Connection, Outcome, Service};
use dohle_protocol::header::{RequestHeader, Sender};
use dohle_protocol::{ApiKey, DecodeError, Reader, VersionRange};

use crate::authentication::Authenticators;
use crate::handlers::api_versions;
use crate::request::response::{encode, malformed, malformed_header};

/// A request of a version that is served, before its body is decoded.
pub(crate) struct Request<'a> {
    pub(crate) connection: &'a Connection,
    pub(crate) header: &'a RequestHeader,
    /// The sender, as the header says.
    pub(crate) sender: Sender,
    pub(crate) key: ApiKey,
    pub(crate) body: Bytes,
    /// The size of header and body.
    pub(crate) size_bytes: usize,
}

/// The APIs that a kind of listener serves.
pub(crate) trait Apis: Debug + Send + Sync + 'static {
    /// See [`Service::Turn`].
    type Turn: Default + Send;

    /// The versions that are served of an API, or `None` if it is not served.
    fn versions(&self, key: ApiKey) -> Option<VersionRange>;

    /// Runs stage one of a request, see [`Service::call`]. As clients expect, a request that cannot be decoded closes
    /// the connection.
    fn serve(
        &self,
        request: Request<'_>,
        turn: &mut Self::Turn,
    ) -> impl Future<Output = Result<Outcome, DecodeError>> + Send;

    /// See [`Service::end_turn`].
    fn end_turn(&self, turn: Self::Turn);

    /// See [`Service::overlaps`].
    fn overlaps(&self, api_key: i16) -> bool;
}

/// Receives the frames of all connections to one kind of listener.
#[derive(Clone, Debug)]
pub(crate) struct Dispatcher<A> {
    pub(crate) apis: A,
    /// Clients of listeners with SASL must log in first.
    pub(crate) authenticators: Authenticators,
}

impl<A: Apis> Service for Dispatcher<A> {
    type Turn = A::Turn;

    async fn call(&self, connection: &Connection, frame: Bytes, turn: &mut A::Turn) -> Outcome {
        if let Some(login_step) = self.authenticators.intercept(connection, &frame) {
            return login_step.await;
        }

        let mut reader = Reader::new(&frame);
        let (header, sender) = match RequestHeader::decode_with_sender(&mut reader) {
            Ok(decoded) => decoded,
            Err(error) => return malformed_header(&error),
        };
        connection.note_client_id(header.client_id.as_deref());

        let api_key = header.api_key;
        let version = header.api_version;
        let listener = connection.listener_name();
        tracing::trace!(
            api_key,
            version,
            correlation_id = header.correlation_id,
            listener,
            "request"
        );

        let served =
            ApiKey::from_code(api_key).and_then(|key| Some((key, self.apis.versions(key)?)));
        let key = match served {
            Some((key, versions)) if versions.contains(version) => key,
            // Clients ask for the newest version first, and then for one that the response names.
            Some((ApiKey::ApiVersions, _)) => {
                let response = api_versions::unsupported_version();
                return Outcome::Now(encode(
                    ApiKey::ApiVersions,
                    0,
                    header.correlation_id,
                    &response,
                ));
            }
            _ => {
                return Outcome::Close {
                    reason: not_served(&header),
                };
            }
        };

        let body = frame.slice(reader.position()..);
        let request = Request {
            connection,
            header: &header,
            sender,
            key,
            body,
            size_bytes: frame.len(),
        };

        self.apis
            .serve(request, turn)
            .await
            .unwrap_or_else(|error| malformed(&header, key, &error))
    }

    fn receive_max(&self, connection: &Connection) -> Option<usize> {
        self.authenticators.receive_max(connection)
    }

    fn end_turn(&self, turn: A::Turn) {
        self.apis.end_turn(turn);
    }

    fn overlaps(&self, api_key: i16) -> bool {
        self.apis.overlaps(api_key)
    }
}

fn not_served(header: &RequestHeader) -> CloseReason {
    let RequestHeader {
        api_key,
        api_version,
        ..
    } = header;

    CloseReason::UnsupportedVersion(match ApiKey::from_code(*api_key) {
        Some(key) => format!("{} (API key {api_key}) version {api_version}", key.name()),
        None => format!("API key {api_key} version {api_version}"),
    })
}
