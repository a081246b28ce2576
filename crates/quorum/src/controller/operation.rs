//! Requests to the controller.
//!
//! Each request is one of Kafka's messages, with the method of the controller that handles it. Requests from this
//! process and from others use the same types, so a new request needs only a declaration here and its logic in
//! `dohle-controller`.

use std::time::Duration;

use dohle_controller::{Controller, Requester, awaits_logs};
use dohle_protocol::Request;
use dohle_protocol::messages::{
    AdmitStopRequest, AllocateProducerIdsRequest, AlterClientQuotasRequest, AlterConfigsRequest,
    AlterMirrorRequest, AlterPartitionReassignmentsRequest, AlterPartitionRequest,
    AlterUserScramCredentialsRequest, AssignReplicasToDirsRequest, BrokerHeartbeatRequest,
    BrokerRegistrationRequest, ControllerRegistrationRequest, CreateAclsRequest,
    CreateDelegationTokenRequest, CreatePartitionsRequest, CreateTopicsRequest, DeleteAclsRequest,
    DeleteTopicsRequest, ElectLeadersRequest, ExpireDelegationTokenRequest,
    IncrementalAlterConfigsRequest, RenewBucketTokenRequest, RenewDelegationTokenRequest,
    ReportLoadRequest, ReportLogsRequest, RestoreTopicRequest, UnregisterBrokerRequest,
    UnregisterControllerRequest, UpdateFeaturesRequest, UpdateMirrorRequest,
};
use futures_util::future::{BoxFuture, Shared};
use tokio::sync::oneshot;
use tokio::time::Instant;

use crate::error::QuorumError;

/// How long a caller waits for the response to a request.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ResponseTimeout {
    /// The timeout from the request, in milliseconds.
    Milliseconds(i32),
    /// `request.timeout.ms`.
    RequestTimeout,
    /// A few seconds at most, after which another controller is asked.
    Heartbeat,
}

/// A request that the controller handles.
pub trait ControllerRequest: Request {
    /// Whether the request is handled even after its deadline. A late heartbeat still shows that its broker is alive,
    /// but a topic must not appear after its client has given up.
    const IS_DECIDED_LATE: bool = false;

    /// How long the caller waits for the response.
    fn response_timeout(&self) -> ResponseTimeout {
        ResponseTimeout::RequestTimeout
    }

    /// Whether a response says that nothing could be decided yet. The request is then decided again while there is
    /// time.
    fn is_postponed(_response: &Self::Response) -> bool {
        false
    }

    /// Handles the request as part of the controller's batch. `now` is a monotonic time.
    fn decide(
        &self,
        controller: &mut Controller,
        requester: &Requester,
        now: Duration,
    ) -> Self::Response;
}

/// The function with which the controller's task handles a request: [`ControllerRequest::decide`], or one that calls it
/// after checks that need the controller's current metadata. It must not block.
pub trait Decide<Q: ControllerRequest>:
    FnOnce(&Q, &mut Controller, &Requester, Duration) -> Q::Response + Clone + Send + Sync + 'static
{
}

impl<Q: ControllerRequest, F> Decide<Q> for F where
    F: FnOnce(&Q, &mut Controller, &Requester, Duration) -> Q::Response
        + Clone
        + Send
        + Sync
        + 'static
{
}

/// Implements [`ControllerRequest`] for requests that a method of the controller handles.
macro_rules! decided_by_method {
    ($($request:ident => $method:ident $(, $response_timeout:expr)?;)*) => {$(
        impl ControllerRequest for $request {
            $(fn response_timeout(&self) -> ResponseTimeout {
                let timeout: fn(&Self) -> i32 = $response_timeout;
                ResponseTimeout::Milliseconds(timeout(self))
            })?

            fn decide(&self, controller: &mut Controller, _: &Requester, _: Duration) -> Self::Response {
                controller.$method(self)
            }
        }
    )*};
}

/// Implements [`ControllerRequest`] for requests that count against the mutation quota of their client.
macro_rules! decided_within_quota {
    ($($request:ident => $method:ident;)*) => {$(
        impl ControllerRequest for $request {
            fn response_timeout(&self) -> ResponseTimeout {
                ResponseTimeout::Milliseconds(self.timeout_ms)
            }

            fn decide(&self, controller: &mut Controller, requester: &Requester, now: Duration) -> Self::Response {
                controller.$method(self, requester, now)
            }
        }
    )*};
}

/// Implements [`ControllerRequest`] for requests whose result depends on who asks.
macro_rules! decided_for_requester {
    ($($request:ident => $method:ident;)*) => {$(
        impl ControllerRequest for $request {
            fn decide(&self, controller: &mut Controller, requester: &Requester, _: Duration) -> Self::Response {
                controller.$method(self, requester)
            }
        }
    )*};
}

decided_within_quota! {
    CreateTopicsRequest => create_topics;
    DeleteTopicsRequest => delete_topics;
    CreatePartitionsRequest => create_partitions;
}

decided_by_method! {
    AlterPartitionReassignmentsRequest => alter_partition_reassignments, |request| request.timeout_ms;
    AlterMirrorRequest => alter_mirror;
    CreateAclsRequest => create_acls;
    DeleteAclsRequest => delete_acls;
    AlterUserScramCredentialsRequest => alter_credentials;
    ControllerRegistrationRequest => register_controller;
    // As in Kafka, the timeout in the request is ignored.
    UpdateFeaturesRequest => update_features;
    UnregisterBrokerRequest => unregister_broker;
    UnregisterControllerRequest => unregister_controller;
    AllocateProducerIdsRequest => allocate_producer_ids;
    AlterPartitionRequest => alter_partition;
    AssignReplicasToDirsRequest => assign_replicas_to_dirs;
}

decided_for_requester! {
    IncrementalAlterConfigsRequest => incremental_alter_configs;
    AlterConfigsRequest => alter_configs;
    AlterClientQuotasRequest => alter_quotas;
    CreateDelegationTokenRequest => create_token;
    RenewDelegationTokenRequest => renew_token;
    ExpireDelegationTokenRequest => expire_token;
}

impl ControllerRequest for BrokerRegistrationRequest {
    const IS_DECIDED_LATE: bool = true;

    /// A broker that starts has no other sign that the controller's machine is gone. It registers again under the same
    /// epoch.
    fn response_timeout(&self) -> ResponseTimeout {
        ResponseTimeout::Heartbeat
    }

    fn decide(
        &self,
        controller: &mut Controller,
        requester: &Requester,
        now: Duration,
    ) -> Self::Response {
        controller.register_broker(self, requester, now)
    }
}

impl ControllerRequest for BrokerHeartbeatRequest {
    const IS_DECIDED_LATE: bool = true;

    fn response_timeout(&self) -> ResponseTimeout {
        ResponseTimeout::Heartbeat
    }

    fn decide(&self, controller: &mut Controller, _: &Requester, now: Duration) -> Self::Response {
        controller.broker_heartbeat(self, now)
    }
}

impl ControllerRequest for AdmitStopRequest {
    /// The node has little time, and asks again.
    fn response_timeout(&self) -> ResponseTimeout {
        ResponseTimeout::Heartbeat
    }

    fn decide(&self, controller: &mut Controller, _: &Requester, now: Duration) -> Self::Response {
        controller.admit_stop(self, now)
    }
}

impl ControllerRequest for ReportLoadRequest {
    fn decide(&self, controller: &mut Controller, _: &Requester, now: Duration) -> Self::Response {
        controller.report_load(self, now)
    }
}

impl ControllerRequest for ElectLeadersRequest {
    fn response_timeout(&self) -> ResponseTimeout {
        ResponseTimeout::Milliseconds(self.timeout_ms)
    }

    fn is_postponed(response: &Self::Response) -> bool {
        awaits_logs(response)
    }

    fn decide(&self, controller: &mut Controller, _: &Requester, now: Duration) -> Self::Response {
        controller.elect_leaders(self, now)
    }
}

impl ControllerRequest for ReportLogsRequest {
    /// An election waits for the report, which another controller may need by now.
    fn response_timeout(&self) -> ResponseTimeout {
        ResponseTimeout::Heartbeat
    }

    fn decide(&self, controller: &mut Controller, _: &Requester, now: Duration) -> Self::Response {
        controller.report_logs(self, now)
    }
}

impl ControllerRequest for RenewBucketTokenRequest {
    fn decide(&self, controller: &mut Controller, _: &Requester, _: Duration) -> Self::Response {
        controller.renew_bucket_token(self)
    }
}

impl ControllerRequest for RestoreTopicRequest {
    fn decide(
        &self,
        controller: &mut Controller,
        requester: &Requester,
        now: Duration,
    ) -> Self::Response {
        controller.restore_topic(self, requester, now)
    }
}

impl ControllerRequest for UpdateMirrorRequest {
    fn decide(&self, controller: &mut Controller, _: &Requester, now: Duration) -> Self::Response {
        controller.update_mirror(self, now)
    }
}

/// What has become of a proposed entry.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum EntryOutcome {
    Committed,
    /// The entry never was in the log, or was ignored there.
    Rejected,
    /// This replica has stopped or has discarded the entry, but another one may commit it.
    Unknown,
}

/// Resolves once this replica has learned all that it can about an entry.
pub(crate) type PendingEntry = Shared<BoxFuture<'static, EntryOutcome>>;

/// Why an operation was not carried out, or may not have been.
#[derive(Clone, Debug)]
pub(crate) enum OperationError {
    NotController {
        leader: Option<i32>,
    },
    Stopped,
    /// The operation's records were proposed, and the leadership has ended before they were committed.
    Unconfirmed(PendingEntry),
}

/// The controller's answer to a request.
pub(crate) enum Reply<R> {
    Final(Result<R, QuorumError>),
    /// The response holds if the entry is committed.
    Unconfirmed(R, PendingEntry),
}

impl From<OperationError> for QuorumError {
    fn from(failure: OperationError) -> Self {
        match failure {
            OperationError::NotController { leader } => Self::NotController { leader },
            OperationError::Stopped => Self::Stopped,
            OperationError::Unconfirmed(_) => Self::OutcomeUnknown,
        }
    }
}

/// A response that is sent once the decision is committed.
pub(crate) type ResponseCallback = Box<dyn FnOnce(Result<(), OperationError>) + Send>;

/// A request in the controller's mailbox, with the channel for its response.
pub(crate) struct Operation(Box<dyn PendingOperation>);

impl Operation {
    pub(crate) fn new<Q: ControllerRequest>(
        request: Q,
        requester: Requester,
        decide: impl Decide<Q>,
        deadline: Instant,
        reply: oneshot::Sender<Reply<Q::Response>>,
    ) -> Self {
        Self(Box::new(RequestOperation {
            request,
            requester,
            decide,
            deadline,
            reply,
        }))
    }

    /// An operation without a response.
    pub(crate) fn unanswered(
        decide: impl FnOnce(&mut Controller, Duration) + Send + 'static,
    ) -> Self {
        Self(Box::new(InternalOperation(decide)))
    }

    /// An operation whose only response is that it has been committed. Otherwise `reply` is dropped.
    pub(crate) fn confirmed(
        decide: impl FnOnce(&mut Controller) + Send + 'static,
        reply: oneshot::Sender<()>,
    ) -> Self {
        Self(Box::new(ConfirmedOperation { decide, reply }))
    }

    /// Decides the operation as part of the controller's batch.
    pub(crate) fn decide(self, controller: &mut Controller, now: Duration) -> ResponseCallback {
        self.0.decide(controller, now)
    }

    /// Answers with an error, without deciding anything.
    pub(crate) fn refuse(self, failure: OperationError) {
        self.0.refuse(failure);
    }
}

trait PendingOperation: Send {
    fn decide(self: Box<Self>, controller: &mut Controller, now: Duration) -> ResponseCallback;
    fn refuse(self: Box<Self>, failure: OperationError);
}

struct RequestOperation<Q: ControllerRequest, D> {
    request: Q,
    requester: Requester,
    decide: D,
    deadline: Instant,
    reply: oneshot::Sender<Reply<Q::Response>>,
}

// Responses are dropped if the caller has stopped waiting.
impl<Q: ControllerRequest, D: Decide<Q>> PendingOperation for RequestOperation<Q, D> {
    fn decide(self: Box<Self>, controller: &mut Controller, now: Duration) -> ResponseCallback {
        let Self {
            request,
            requester,
            decide,
            deadline,
            reply,
        } = *self;

        if !Q::IS_DECIDED_LATE && deadline <= Instant::now() {
            return Box::new(move |_| drop(reply.send(Reply::Final(Err(QuorumError::TimedOut)))));
        }

        let response = decide(&request, controller, &requester, now);
        Box::new(move |committed| {
            drop(reply.send(match committed {
                Ok(()) => Reply::Final(Ok(response)),
                Err(OperationError::Unconfirmed(entry)) => Reply::Unconfirmed(response, entry),
                Err(failure) => Reply::Final(Err(failure.into())),
            }));
        })
    }

    fn refuse(self: Box<Self>, failure: OperationError) {
        drop(self.reply.send(Reply::Final(Err(failure.into()))));
    }
}

struct ConfirmedOperation<F> {
    decide: F,
    reply: oneshot::Sender<()>,
}

impl<F: FnOnce(&mut Controller) + Send> PendingOperation for ConfirmedOperation<F> {
    fn decide(self: Box<Self>, controller: &mut Controller, _: Duration) -> ResponseCallback {
        let Self { decide, reply } = *self;
        decide(controller);
        Box::new(move |committed| {
            if committed.is_ok() {
                let _ = reply.send(());
            }
        })
    }

    fn refuse(self: Box<Self>, _: OperationError) {}
}

struct InternalOperation<F>(F);

impl<F: FnOnce(&mut Controller, Duration) + Send> PendingOperation for InternalOperation<F> {
    fn decide(self: Box<Self>, controller: &mut Controller, now: Duration) -> ResponseCallback {
        (self.0)(controller, now);
        Box::new(|_| {})
    }

    fn refuse(self: Box<Self>, _: OperationError) {}
}
