//! What the listeners of brokers serve: the requests of clients, and of other brokers.

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use dohle_network::Outcome;
use dohle_protocol::header::Sender;
use dohle_protocol::{ApiKey, DecodeError, VersionRange};
use dohle_security::Operation;
use tokio::time::sleep;

use crate::accounting::admission::Admission;
use crate::accounting::metering::Meter;
use crate::authorization::access::Access;
use crate::dispatch::dispatcher::{Apis, Request};
use crate::handlers::produce::{self, ProduceTurn};
use crate::handlers::{self, NotHandled, fetch, share_fetch};
use crate::outbound::suspected_brokers::{DECISION_MAX, HOLD_MAX};
use crate::request::context::RequestContext;
use crate::state::BrokerState;

/// How much later than a client this broker may notice that another broker's process has died.
const FIRST_SIGN_MAX: Duration = Duration::from_millis(5);

/// Answers the requests on a broker's listeners.
#[derive(Debug)]
pub(crate) struct BrokerApis(pub(crate) Arc<BrokerState>);

impl BrokerApis {
    fn context<'a>(
        &'a self,
        request: &Request<'a>,
        admission: Option<&'a Admission<'a>>,
    ) -> RequestContext<'a> {
        let &Request {
            connection,
            header,
            key,
            size_bytes,
            ..
        } = request;

        let image = self.0.image.load_full();
        let access = self.0.authorizer.as_ref().map(|authorizer| {
            let creates_topics = self.0.static_config.auto_create_topics_enable;
            Access::new(
                Arc::clone(authorizer),
                Arc::clone(&image),
                connection,
                key,
                creates_topics,
            )
        });

        // Neither quotas nor the requests of clients may hold up replication or transactions. Nodes never produce.
        let is_from_node = || {
            (matches!(request.sender, Sender::Node(_))
                || is_between_brokers(key, header.api_version))
                && key != ApiKey::Produce
                && access
                    .as_ref()
                    .is_none_or(|access| access.permits_on_cluster(Operation::ClusterAction))
        };

        let admission = if admission.is_some() && is_from_node() {
            None
        } else {
            admission
        };
        let is_metered = image.accounts().quota_table().limits_clients() && !is_from_node();
        let meter = if is_metered {
            self.0.quota_manager.meter(&image, connection, header)
        } else {
            Meter::default()
        };

        RequestContext {
            broker: &self.0,
            connection,
            header,
            size_bytes,
            image,
            access,
            meter,
            admission,
        }
    }
}

impl Apis for BrokerApis {
    type Turn = ProduceTurn;

    fn versions(&self, key: ApiKey) -> Option<VersionRange> {
        Some(handlers::with_unstable(
            key,
            handlers::served_versions(key)?,
            self.0.static_config.as_started(),
        ))
    }

    async fn serve(
        &self,
        request: Request<'_>,
        turn: &mut ProduceTurn,
    ) -> Result<Outcome, DecodeError> {
        let budget = self.0.request_elements.as_ref();
        let admission = budget.map(|budget| {
            Admission::new(budget, request.connection, request.key, request.body.len())
        });
        loop {
            let outcome = {
                let context = self.context(&request, admission.as_ref());
                if context.meter.is_timed() {
                    // Boxed, so that connections without this quota have a smaller task.
                    Box::pin(context.meter.time_request(dispatch(
                        &context,
                        request.key,
                        &request.body,
                        turn,
                    )))
                    .await
                } else {
                    dispatch(&context, request.key, &request.body, turn).await
                }
            };

            match outcome {
                Ok(outcome) => {
                    return Ok(match admission {
                        Some(admission) => admission.keep_until_answered(outcome),
                        None => outcome,
                    });
                }
                Err(NotHandled::Malformed(error)) => return Err(error),
                Err(NotHandled::MustWait(must_wait)) => {
                    // The earlier requests of this turn may hold the memory.
                    std::mem::take(turn).finish();
                    admission
                        .as_ref()
                        .expect("only an admission makes a request wait")
                        .wait(must_wait)
                        .await;
                }
            }
        }
    }

    fn end_turn(&self, turn: ProduceTurn) {
        turn.finish();
    }

    fn overlaps(&self, api_key: i16) -> bool {
        api_key == ApiKey::Produce.code()
    }
}

/// Whether only brokers send such a request. The brokers of Apache Kafka do not mark their headers. Fetch finds its
/// followers by itself.
fn is_between_brokers(key: ApiKey, version: i16) -> bool {
    match key {
        ApiKey::AddPartitionsToTxn => version >= 4,
        ApiKey::WriteTxnMarkers
        | ApiKey::InitializeShareGroupState
        | ApiKey::ReadShareGroupState
        | ApiKey::WriteShareGroupState
        | ApiKey::DeleteShareGroupState
        | ApiKey::ReadShareGroupStateSummary => true,
        _ => false,
    }
}

/// Runs stage one of a request.
async fn dispatch(
    context: &RequestContext<'_>,
    key: ApiKey,
    body: &Bytes,
    turn: &mut ProduceTurn,
) -> Result<Outcome, NotHandled> {
    match key {
        ApiKey::Produce => match produce::handle(context, body, turn)? {
            produce::Validation::Done(outcome) => Ok(outcome),
            produce::Validation::Pending(validation) => Ok(validation.await),
        },
        ApiKey::Fetch => fetch::handle(context, body),
        ApiKey::ShareFetch => share_fetch::handle(context, body),
        ApiKey::Metadata | ApiKey::FindCoordinator if has_peers(context) => {
            Box::pin(dispatch_after_election(context, key, body)).await
        }
        // Boxed. Otherwise, the task of every connection would be as large as the largest of these futures.
        _ => Box::pin(handlers::handle(context, key, body)).await,
    }
}

/// Whether the cluster has other live brokers.
fn has_peers(context: &RequestContext<'_>) -> bool {
    context
        .image
        .brokers()
        .any(|broker| !broker.fenced && broker.id != context.broker.node_id)
}

/// Waits for the controller's decision about brokers that seem to be gone, so that the response does not name them.
///
/// When a process dies, the system closes its connections one after the other, so a client may notice the death before
/// this broker does. Such a client interrupts its Produce or Fetch requests to ask for other leaders, and only that
/// request waits for a first sign. Without a sign, all other requests are answered at once.
///
/// On a connection without records, a Metadata request waits for as long as the decision may take. If librdkafka learns
/// that a partition which it neither reads nor writes has no leader, its queries for offsets fail until it refreshes
/// the metadata minutes later.
async fn dispatch_after_election(
    context: &RequestContext<'_>,
    key: ApiKey,
    body: &Bytes,
) -> Result<Outcome, NotHandled> {
    let broker = context.broker;
    if broker.suspected.is_empty() && context.connection.follows_records() {
        sleep(FIRST_SIGN_MAX).await;
    }

    let may_wait_long = key == ApiKey::Metadata && !context.connection.has_carried_records();
    let age_max = if may_wait_long {
        DECISION_MAX
    } else {
        HOLD_MAX
    };
    broker
        .suspected
        .settled(&broker.image, broker.published.offset.clone(), age_max)
        .await;

    let access = context.access.clone();
    let meter = context.meter.clone();
    let context = RequestContext {
        image: broker.image.load_full(),
        access,
        meter,
        ..*context
    };

    handlers::handle(&context, key, body).await
}
