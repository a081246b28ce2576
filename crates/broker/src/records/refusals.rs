//! Keeps the batches that validation has refused for the log and for DescribeClients. A producer that ignores its
//! results would otherwise lose records without a trace.

use std::net::IpAddr;

use dohle_model::TopicPartition;
use dohle_network::{Occurrences, RecentEvents, shortened};
use dohle_protocol::RefusalCause;
use dohle_protocol::validation::ValidationError;
use dohle_seams::LogRateLimiter;
use dohle_security::ClientIdentity;

/// The batches of one client for one topic that have broken the same rule.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct Refusal {
    pub(crate) topic: String,
    pub(crate) principal: String,
    pub(crate) address: IpAddr,
    pub(crate) client_id: String,
    pub(crate) cause: RefusalCause,
}

/// The refusals of the last hour.
#[derive(Debug, Default)]
pub(crate) struct Refusals {
    recent: RecentEvents<Refusal>,
    lines: LogRateLimiter,
}

impl Refusals {
    #[cold]
    pub(crate) fn add(
        &self,
        client: &ClientIdentity,
        topic_partition: &TopicPartition,
        error: &ValidationError,
    ) {
        let address = client.address;
        let client_id = shortened(client.client_id.as_deref().unwrap_or_default());
        let cause = error.cause;
        let reason = &error.message;
        self.lines.line(|held_back| {
            let remedy = cause.remedy();
            tracing::warn!(%topic_partition, client_id, %address, reason, held_back, "refused records: {cause}. {remedy}");
        });

        let topic = topic_partition.topic.to_string();
        let principal = shortened(&client.principal.to_string());
        self.recent.add(Refusal {
            topic,
            principal,
            address,
            client_id,
            cause,
        });
    }

    pub(crate) fn list(&self) -> Vec<(Refusal, Occurrences)> {
        self.recent.list()
    }
}
