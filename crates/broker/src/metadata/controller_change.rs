//! Requests that change the cluster's metadata. The active controller processes them, in this process or another one.
//! Brokers send the response once the change is visible on them.

use std::sync::Arc;
use std::time::Duration;

use dohle_controller::{Controller, Requester};
use dohle_protocol::{ErrorCode, Message};
use dohle_quorum::{
    CommittedResponse, ControllerHandle, ControllerRequest, Decide, QuorumError, VoterRequest,
};
use dohle_seams::Backoff;
use dohle_security::ClientIdentity;
use tokio::time::{Instant, timeout_at};

use crate::authorization::access::{self, Access, AuditedAuthorizer};
use crate::authorization::api::{Api, Authorization};
use crate::metadata::published::PublishedMetadata;

/// How long a request waits for the registrations of controllers, and the delay between its attempts. In a new cluster
/// they may arrive just after the brokers are ready, which is when scripts create the first ACLs and users.
const REGISTRATIONS_WAIT: Duration = Duration::from_secs(3);
const REGISTRATIONS_DELAY: Duration = Duration::from_millis(50);

/// Converts the error of a request that the controller did not answer into a response.
pub(crate) type ErrorResponse<R> = Box<dyn FnOnce(&QuorumError) -> R + Send>;

/// A client request that brokers and controllers forward to the active controller.
pub(crate) trait Forwarded: ControllerRequest + Api {
    /// Whether the controller refuses the request with UNSUPPORTED_VERSION until all nodes have registered.
    fn needs_registrations(&self) -> bool {
        false
    }

    /// Converts a request of `version` to the form of the newest version.
    fn in_newest_form(self, version: i16) -> Self {
        let _ = version;
        self
    }

    /// Returns the response for the case that the controller does not answer. Called before the request is sent.
    fn error_response(&self) -> ErrorResponse<Self::Response>;

    /// Converts a response of the newest version to the form of `version`.
    fn in_form_of(response: Self::Response, version: i16) -> Self::Response {
        let _ = version;
        response
    }
}

/// Has the controller decide what the client may do of a request, by the ACLs that result from all its earlier
/// decisions. So a right whose removal has been answered is gone, whichever broker the client asks.
pub(crate) fn if_authorized<Q: Forwarded>(
    authorizer: Option<Arc<AuditedAuthorizer>>,
) -> impl Decide<Q> {
    move |request: &Q, controller: &mut Controller, requester: &Requester, now: Duration| {
        let (Some(authorizer), Requester::Client { client, .. }) = (authorizer, requester) else {
            return request.decide(controller, requester, now);
        };

        let access = Access::at_controller(
            authorizer,
            Arc::new(controller.image().clone()),
            client,
            Q::KEY,
        );

        let mut allowed = request.clone();
        match allowed.authorize(&access, Q::MAX_VERSION) {
            Authorization::Allowed => allowed.decide(controller, requester, now),
            Authorization::Denied(response) => response,
            Authorization::Partial(complete) => {
                let mut response = allowed.decide(controller, requester, now);
                complete(&mut response);
                response
            }
        }
    }
}

/// Takes the changes that the clients of a broker ask for to the active controller.
#[derive(Debug)]
pub(crate) struct Forwarder {
    pub(crate) controller: ControllerHandle,
    /// Decides what clients may do. `None` if everyone may do everything.
    pub(crate) authorizer: Option<Arc<AuditedAuthorizer>>,
    pub(crate) published: PublishedMetadata,
}

impl Forwarder {
    /// Like [`Self::after_change`], and repeats the request for a while if it had no effect because a registration was
    /// missing.
    pub(crate) async fn after_registrations<Q: Forwarded>(
        &self,
        request: Q,
        client: ClientIdentity,
    ) -> Result<Q::Response, QuorumError> {
        let deadline = Instant::now() + REGISTRATIONS_WAIT;
        let mut retries = Backoff::constant(REGISTRATIONS_DELAY).retry_until(deadline);
        loop {
            let response = self.after_change(request.clone(), client.clone()).await?;
            let mut codes = Vec::new();
            response.visit_errors(&mut |code| codes.push(code));

            let has = |code: ErrorCode| codes.contains(&code.code());
            let is_decided = !has(ErrorCode::UnsupportedVersion) || has(ErrorCode::None);
            if is_decided || !retries.wait().await {
                return Ok(response);
            }
        }
    }

    /// Waits for the controller's response, and then, for the rest of the request's timeout, until the change is
    /// visible to requests on this broker. If that takes too long, the change is still reported as successful.
    ///
    /// # Errors
    /// Returns the controller's error. The controller enforces the timeout, too.
    pub(crate) async fn after_change<Q: Forwarded>(
        &self,
        request: Q,
        client: ClientIdentity,
    ) -> Result<Q::Response, QuorumError> {
        let deadline = Instant::now() + self.controller.time_for(&request);
        let decide = if_authorized(self.authorizer.clone());
        let CommittedResponse {
            response,
            metadata_offset,
        } = self.controller.forward(request, client, decide).await?;
        let visible = async {
            let committed = match metadata_offset {
                Some(offset) => Ok(offset),
                None => self.controller.committed_offset().await,
            };
            match committed {
                Ok(committed) => self.published.wait_for(committed).await,
                Err(error) => {
                    tracing::warn!(%error, "cannot get the committed offset from the controller")
                }
            }
        };

        if timeout_at(deadline, visible).await.is_err() {
            tracing::warn!(
                "a metadata change did not reach this broker within the timeout of its request"
            );
        }

        Ok(response)
    }
}

/// Has the active controller change the voters of the metadata quorum.
pub(crate) async fn change_voters<Q: VoterRequest>(
    controller: &ControllerHandle,
    request: Q,
    client: Option<ClientIdentity>,
) -> Q::Response {
    controller
        .change_voters(&request, client)
        .await
        .unwrap_or_else(|error| {
            let (error_code, error_message) = error_fields(&error);
            Q::response(error_code, error_message)
        })
}

/// Returns the error code and message for a request that the controller did not answer. As in Kafka, a timeout has no
/// message: clients use their own text for the code.
pub(crate) fn error_fields(error: &QuorumError) -> (i16, Option<String>) {
    let message = match error {
        QuorumError::TimedOut => None,
        QuorumError::Refused(code) => {
            Some(access::message(*code).unwrap_or_else(|| error.to_string()))
        }
        _ => Some(error.to_string()),
    };

    (error.error_code().code(), message)
}
