//! The context of a request on the listener of a controller.

use std::sync::Arc;

use bytes::Bytes;
use dohle_controller::Requester;
use dohle_network::{Connection, Outcome, Response};
use dohle_protocol::header::{ResponderRole, encode_response_header_of};
use dohle_protocol::{ApiKey, DecodeError, Message, Reader};
use futures_util::future::BoxFuture;

use crate::accounting::metering::Meter;
use crate::authorization::access::Access;
use crate::authorization::api::{Api, Authorization, Completion};
use crate::state::ControllerState;

/// A response, and what its header says about this node.
pub(crate) type ResponseAndResponder<R> = (R, ResponderRole);

/// The header of a response that points to no other controller and names no offset.
pub(crate) const NO_REDIRECTION: ResponderRole = ResponderRole::Active {
    metadata_offset: None,
};

/// The allowed part of a request with the function that completes its response, or the response to a denied request.
pub(crate) type Authorized<Q> =
    Result<(Q, Completion<<Q as dohle_protocol::Request>::Response>), Outcome>;

/// One request, before its body is decoded.
pub(crate) struct ControllerContext<'a> {
    pub(crate) state: &'a Arc<ControllerState>,
    pub(crate) connection: &'a Connection,
    pub(crate) requester: Requester,
    /// Whether the sender is looking for the active controller, and follows a redirection.
    pub(crate) is_for_active: bool,
    /// What the requester may do. `None` if it may do everything, such as another node.
    pub(crate) access: Option<Access>,
    /// Whether an authorizer has checked the request before this node had any metadata.
    pub(crate) precedes_metadata: bool,
    /// Counts the request against quotas. `None` on the connection of a node, which is never muted: the client's broker
    /// passes on the delay in a response.
    pub(crate) meter: Option<Meter>,
    pub(crate) key: ApiKey,
    pub(crate) version: i16,
    pub(crate) correlation_id: i32,
    pub(crate) body: Bytes,
}

impl ControllerContext<'_> {
    /// Returns the function that counts, throttles and encodes the response.
    pub(crate) fn encoder<R: Message>(
        &self,
    ) -> impl FnOnce(ResponseAndResponder<R>) -> Response + use<R> {
        let Self {
            key,
            version,
            correlation_id,
            ..
        } = *self;

        let errors = Arc::clone(&self.state.request_errors);
        let meter = self.meter.clone();
        move |(mut response, responder)| {
            errors.count_all(key, &response);

            let delay = meter
                .map(|meter| meter.throttle(&mut response))
                .unwrap_or_default();
            let mut writer = Response::writer();
            encode_response_header_of(&mut writer, key, version, correlation_id, &responder);
            response.encode(&mut writer, version);

            Response::from_writer(writer).with_throttle(delay)
        }
    }

    /// Decodes the request, and removes what the requester may not do. The function that comes with it completes the
    /// response.
    pub(crate) fn decode_authorized<Q: Api>(&self) -> Result<Authorized<Q>, DecodeError> {
        // Bytes left over are ignored, as Kafka does.
        let mut request = Q::decode(&mut Reader::new(&self.body), self.version)?;
        let authorization = match &self.access {
            None => Authorization::Allowed,
            Some(access) => request.authorize(access, self.version),
        };

        Ok(match authorization {
            Authorization::Allowed => Ok((request, Box::new(|_: &mut Q::Response| {}))),
            Authorization::Partial(complete) => Ok((request, complete)),
            // The ACLs of another controller than the active one may be out of date, too.
            Authorization::Denied(response) if self.is_for_active => {
                Err(self.answer_as_controller(response))
            }
            Authorization::Denied(response) => Err(self.answer_now(response)),
        })
    }

    pub(crate) fn is_forwarded(&self) -> bool {
        matches!(
            self.requester,
            Requester::Client {
                is_forwarded: true,
                ..
            }
        )
    }

    pub(crate) fn answer_now<R: Message>(&self, response: R) -> Outcome {
        Outcome::Now(self.encoder()((response, NO_REDIRECTION)))
    }

    /// Answers a request that only the active controller can answer fully. Any other controller names it in the header.
    pub(crate) fn answer_as_controller<R: Message>(&self, response: R) -> Outcome {
        let controller = &self.state.controller;
        let responder = if controller.is_active() {
            NO_REDIRECTION
        } else {
            self.state.redirect(self.connection.listener_name())
        };
        Outcome::Now(self.encoder()((response, responder)))
    }

    /// Answers with what `response` resolves to. It is polled once before the connection's next request is taken.
    pub(crate) async fn answer<R: Message + Send + 'static>(
        &self,
        response: BoxFuture<'static, ResponseAndResponder<R>>,
    ) -> Outcome {
        let encode = self.encoder();
        now_or_later(Box::pin(async move { encode(response.await) })).await
    }
}

/// Polls `response` once, so that one that is ready needs no place among the pending requests.
pub(crate) async fn now_or_later(mut response: BoxFuture<'static, Response>) -> Outcome {
    match futures_util::poll!(&mut response) {
        std::task::Poll::Ready(response) => Outcome::Now(response),
        std::task::Poll::Pending => Outcome::Later(response),
    }
}
