//! The results of handlers, and their encoding.

use std::fmt::Display;
use std::time::Duration;

use dohle_network::{CloseReason, Outcome, Response};
use dohle_protocol::header::{RequestHeader, encode_response_header};
use dohle_protocol::{ApiKey, Message, Writer};
use futures_util::future::BoxFuture;

use crate::authorization::api::Completion;

/// The result of a handler.
pub(crate) enum Answer<R> {
    /// The response.
    Now(R),
    /// A response that is sent later. The connection's next frames are only decoded in the meantime if the API permits
    /// overlapping requests.
    Later(BoxFuture<'static, R>),
    /// No response, with the reason. Kafka cannot parse the request either, so the connection is closed.
    Malformed(&'static str),
}

impl<R: Send + 'static> Answer<R> {
    /// Completes the response, whenever it is there.
    pub(crate) fn completed(self, complete: Completion<R>) -> Self {
        match self {
            Self::Now(mut response) => {
                complete(&mut response);
                Self::Now(response)
            }
            Self::Later(response) => Self::Later(Box::pin(async move {
                let mut response = response.await;
                complete(&mut response);
                response
            })),
            Self::Malformed(why) => Self::Malformed(why),
        }
    }
}

/// Encodes a response.
pub(crate) fn encode<R: Message>(
    key: ApiKey,
    version: i16,
    correlation_id: i32,
    response: &R,
) -> Response {
    let mut writer = response_writer(key, version, correlation_id);
    response.encode(&mut writer, version);
    Response::from_writer(writer)
}

/// Returns a writer for a response of `key`, with the header already written.
pub(crate) fn response_writer(key: ApiKey, version: i16, correlation_id: i32) -> Writer {
    let mut writer = Response::writer();
    encode_response_header(&mut writer, key, version, correlation_id);
    writer
}

/// Closes the connection because of a request whose header is invalid.
pub(crate) fn malformed_header(why: &dyn Display) -> Outcome {
    Outcome::Close {
        reason: CloseReason::Malformed(format!("header: {why}")),
    }
}

/// Closes the connection because of a request whose body is invalid.
pub(crate) fn malformed(header: &RequestHeader, key: ApiKey, why: &dyn Display) -> Outcome {
    let text = format!("{} version {}: {why}", key.name(), header.api_version);
    Outcome::Close {
        reason: CloseReason::Malformed(text),
    }
}

/// Converts a duration to the milliseconds in a field of a response.
pub(crate) fn milliseconds_field(time: Duration) -> i64 {
    i64::try_from(time.as_millis()).unwrap_or(i64::MAX)
}

/// Converts a counter to a field of a response.
pub(crate) fn count_field(count: u64) -> i64 {
    i64::try_from(count).unwrap_or(i64::MAX)
}
