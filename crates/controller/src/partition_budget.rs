//! Refuses topics and partitions for which a node has no memory. Every start loads all of them, so a node that they
//! have killed once would never come back.

use std::time::Duration;

use dohle_config::ServerConfig;
use dohle_metadata::dohle_state::PARTITION_BUDGET_FEATURE;
use dohle_metadata::{FeatureRange, Image};
use dohle_model::BrokerId;
use dohle_protocol::ErrorCode;
use dohle_protocol::records::metadata::MetadataRecord;

use crate::decision::{ApiError, Context};
use crate::footprint::Footprint;

/// The shortest time between two warnings.
const WARNING_INTERVAL: Duration = Duration::from_secs(60);

/// The feature with which a broker tells the controller how much memory it has for the metadata and for its replicas.
/// `None` if its memory has no limit.
#[must_use]
pub fn partition_budget_feature(config: &ServerConfig) -> Option<(&'static str, FeatureRange)> {
    let max = i16::try_from(own_budget_mib(config)?).unwrap_or(i16::MAX);
    Some((PARTITION_BUDGET_FEATURE, FeatureRange { min: 0, max }))
}

/// The bytes that the topics of `image` take on the broker with this `config`, and the bytes that they may take. `None`
/// if its memory has no limit. Looks at every topic.
#[must_use]
pub fn partition_budget_use(config: &ServerConfig, image: &Image) -> Option<(usize, usize)> {
    let budget_bytes = own_budget_mib(config)? << 20;
    Some((
        Footprint::of(image).broker_bytes(config.node_id),
        budget_bytes,
    ))
}

fn own_budget_mib(config: &ServerConfig) -> Option<usize> {
    config
        .memory_budget()
        .map(|budget| budget.partitions_bytes >> 20)
}

/// What the active controller knows about the memory that topics take.
#[derive(Debug)]
pub(crate) struct PartitionBudget {
    /// The footprint of the decided image.
    pub(crate) footprint: Footprint,
    warned_at: Option<Duration>,
}

impl PartitionBudget {
    pub(crate) fn new(image: &Image) -> Self {
        Self {
            footprint: Footprint::of(image),
            warned_at: None,
        }
    }

    /// The room that one request has.
    pub(crate) fn headroom<'a>(&'a mut self, context: &Context<'a>, now: Duration) -> Headroom<'a> {
        // Fenced brokers count, too, because they have to load everything when they return.
        let brokers = context.image.brokers().filter_map(|broker| {
            let mib = usize::try_from(context.image.partition_budget_mib(broker.id)?).ok()?;
            Some((Node::Broker(broker.id), mib))
        });
        let own = own_budget_mib(context.config)
            .map(|mib| (Node::Controller(context.config.node_id.0), mib));

        Headroom {
            image: context.image,
            budgets_mib: brokers.chain(own).collect(),
            footprint: self.footprint.clone(),
            warned_at: &mut self.warned_at,
            now,
        }
    }
}

#[derive(Clone, Copy)]
enum Node {
    Broker(BrokerId),
    Controller(i32),
}

/// The budgets of the nodes during one request.
pub(crate) struct Headroom<'a> {
    image: &'a Image,
    /// The nodes with a memory limit.
    budgets_mib: Vec<(Node, usize)>,
    /// The footprint, including what the request has taken so far, even if it only validates.
    footprint: Footprint,
    warned_at: &'a mut Option<Duration>,
    now: Duration,
}

impl Headroom<'_> {
    /// Checks that every node has room for what `records` create. That includes the nodes that get only the metadata.
    ///
    /// # Errors
    /// POLICY_VIOLATION, which is Kafka's answer to too many partitions, and which clients do not retry.
    pub(crate) fn check(&mut self, records: &[MetadataRecord]) -> Result<(), ApiError> {
        if self.budgets_mib.is_empty() {
            return Ok(());
        }

        let mut after = self.footprint.clone();
        for record in records {
            after.follow(self.image, record);
        }

        let needed_bytes = |node: Node| match node {
            Node::Broker(id) => after.broker_bytes(id),
            Node::Controller(_) => after.metadata_bytes(),
        };
        let mut budgets = self.budgets_mib.iter().copied();
        let Some((node, mib)) = budgets.find(|(node, mib)| needed_bytes(*node) > mib << 20) else {
            return Ok(());
        };

        let message = self.explanation(node, mib);
        let is_warning_due = self
            .warned_at
            .is_none_or(|at| self.now >= at + WARNING_INTERVAL);
        if is_warning_due {
            *self.warned_at = Some(self.now);
            tracing::warn!(
                needed_bytes = needed_bytes(node),
                reason = message,
                "refusing new partitions"
            );
        }

        Err(ApiError::new(ErrorCode::PolicyViolation, message))
    }

    /// Counts what `records` create, whether it fits or not.
    pub(crate) fn take(&mut self, records: &[MetadataRecord]) {
        for record in records {
            self.footprint.follow(self.image, record);
        }
    }

    fn explanation(&self, node: Node, mib: usize) -> String {
        let (name, remedy) = match node {
            Node::Broker(id) if self.image.broker(id).is_some_and(|broker| broker.fenced) => (
                format!("broker {id}"),
                " If this broker is gone for good, unregister it.",
            ),
            Node::Broker(id) => (
                format!("broker {id}"),
                " Moving replicas to other brokers makes room, too.",
            ),
            Node::Controller(id) => (format!("controller {id}"), ""),
        };

        format!(
            "The new partitions do not fit into the {mib} MiB that the memory limit of {name} (memory.limit.bytes) leaves for \
             topics and partitions. Create fewer partitions, delete topics, or raise that limit.{remedy}"
        )
    }
}
