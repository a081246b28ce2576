//! What the listeners of brokers serve: the requests of clients, and of other brokers.

use std::sync::Arc;

use dohle_network::Outcome;
use dohle_protocol::header::Sender;
use dohle_protocol::{ApiKey, DecodeError, VersionRange};
use dohle_security::Operation;

use crate::door::access::Access;
use crate::door::entrance::{Offer, Request};
use crate::door::metering::Meter;
use crate::handlers::{self, ProduceTurn, RequestContext};
use crate::state::BrokerState;

/// Answers the requests on a broker's listeners.
#[derive(Debug)]
pub(crate) struct BrokerService(pub(crate) Arc<BrokerState>);

impl Offer for BrokerService {
    type Turn = ProduceTurn;

    fn versions(&self, key: ApiKey) -> Option<VersionRange> {
        Some(handlers::with_unstable(key, handlers::served_versions(key)?, &self.0.config))
    }

    async fn serve(&self, request: Request<'_>, turn: &mut ProduceTurn) -> Result<Outcome, DecodeError> {
        let Request { connection, header, sender, key, body, size_bytes } = request;
        let image = self.0.image.load_full();
        let access = self.0.guard.as_ref().map(|guard| {
            let creates_topics = self.0.config.auto_create_topics_enable;
            Access::new(Arc::clone(guard), Arc::clone(&image), connection, key, creates_topics)
        });
        // Quotas must not hold up replication or transactions. Nodes never produce.
        let is_from_node = || {
            matches!(sender, Sender::Node(_))
                && key != ApiKey::Produce
                && access.as_ref().is_none_or(|access| access.cluster_includes(Operation::ClusterAction))
        };
        let is_metered = image.accounts().quota_table().limits_clients() && !is_from_node();
        let meter = if is_metered { self.0.ledgers.meter(&image, connection, header) } else { Meter::default() };
        let context = RequestContext { broker: &self.0, connection, header, size_bytes, image, access, meter };
        if context.meter.is_timed() {
            // Boxed, so that connections without this quota have a smaller task.
            return Box::pin(context.meter.time_request(handlers::dispatch(&context, key, &body, turn))).await;
        }
        handlers::dispatch(&context, key, &body, turn).await
    }

    fn end_turn(&self, turn: ProduceTurn) {
        turn.finish();
    }

    fn overlaps(&self, api_key: i16) -> bool {
        api_key == ApiKey::Produce.code()
    }
}
