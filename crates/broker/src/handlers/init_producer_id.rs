//! InitProducerId (API key 22): assigns an id to an idempotent or transactional producer (KIP-98).

use dohle_protocol::messages::{InitProducerIdRequest, InitProducerIdResponse};
use dohle_protocol::{ErrorCode, Message, VersionRange};
use dohle_security::Operation;

use super::{Answer, RequestContext};
use crate::authorization::access::Access;
use crate::authorization::api::{Api, Authorization};

impl Api for InitProducerIdRequest {
    const VERSIONS: VersionRange = VersionRange::new(Self::MIN_VERSION, UNSTABLE_VERSION - 1);

    fn authorize(&mut self, access: &Access, _: i16) -> Authorization<InitProducerIdResponse> {
        let error = match &self.transactional_id {
            Some(id) => {
                let needs_both =
                    self.enable2_pc && !access.transactional_id(Operation::TwoPhaseCommit, id);
                let is_denied = !access.transactional_id(Operation::Write, id) || needs_both;
                is_denied.then_some(ErrorCode::TransactionalIdAuthorizationFailed)
            }
            None => {
                let is_allowed = access.permits_on_cluster(Operation::IdempotentWrite)
                    || access.writes_any_topic();
                if !is_allowed {
                    access.keep_cluster_denial(Operation::IdempotentWrite);
                }

                (!is_allowed).then_some(ErrorCode::ClusterAuthorizationFailed)
            }
        };

        match error {
            None => Authorization::Allowed,
            Some(error) => Authorization::Denied(InitProducerIdResponse {
                error_code: error.code(),
                producer_epoch: -1,
                ..Default::default()
            }),
        }
    }
}

/// The version with two-phase commit (KIP-939), of which Kafka 4.4 has only the request.
pub(crate) const UNSTABLE_VERSION: i16 = 6;

/// The first version with an error of its own for fenced producers.
const FENCED_FROM: i16 = 4;
/// No producer id, and no epoch.
const NONE: i64 = -1;

/// Returns a new id with epoch 0 to an idempotent producer. The transaction coordinator decides about transactional
/// ids.
pub(crate) async fn handle(
    context: &RequestContext<'_>,
    request: InitProducerIdRequest,
) -> Answer<InitProducerIdResponse> {
    let refuse = |error: ErrorCode| {
        Answer::Now(InitProducerIdResponse {
            error_code: error.code(),
            producer_epoch: -1,
            ..InitProducerIdResponse::default()
        })
    };

    // A producer that continues sends both its id and its epoch (KIP-360).
    if (request.producer_id == NONE) != (i64::from(request.producer_epoch) == NONE) {
        return refuse(ErrorCode::InvalidRequest);
    }

    if let Some(transactional_id) = request.transactional_id.clone() {
        if request.enable2_pc && !transactional_id.is_empty() {
            // A Kafka that has two-phase commit disabled responds in the same way.
            return refuse(ErrorCode::TransactionalIdAuthorizationFailed);
        }

        if request.keep_prepared_txn && !transactional_id.is_empty() {
            return refuse(ErrorCode::UnsupportedVersion);
        }

        let transactions = context.broker.coordinators.transactions.clone();
        let version = context.header.api_version;
        let client = context.client();
        return Answer::Later(Box::pin(async move {
            let response = transactions
                .init_producer_id(&transactional_id, &request, client)
                .await;

            let is_unknown =
                version < FENCED_FROM && response.error_code == ErrorCode::ProducerFenced.code();
            let error_code = if is_unknown {
                ErrorCode::InvalidProducerEpoch.code()
            } else {
                response.error_code
            };

            InitProducerIdResponse {
                error_code,
                ..response
            }
        }));
    }

    match context.broker.producer_ids.next().await {
        Ok(producer_id) => Answer::Now(InitProducerIdResponse {
            producer_id: producer_id.0,
            producer_epoch: 0,
            ..InitProducerIdResponse::default()
        }),
        Err(error) => {
            tracing::warn!(%error, "cannot allocate a block of producer ids");
            refuse(ErrorCode::CoordinatorLoadInProgress)
        }
    }
}
