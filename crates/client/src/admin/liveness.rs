//! Finds out which nodes answer, and so whether the metadata can be believed.
//!
//! A broker goes on serving its last metadata while no controller is active, and a broker that has died stays a leader
//! and in sync until a controller has fenced it. No response shows either.

use std::collections::BTreeSet;
use std::time::Duration;

use dohle_protocol::messages::DescribeClusterRequest;
use futures_util::future::{join, join_all, select_ok};
use tokio::time::{Instant, sleep, timeout};

use super::{Admin, BrokerDown, ClusterDescription, Finding, QuorumInfo, rounded_time};
use crate::cluster::{Cluster, Node, Route};
use crate::errors::ClientError;

/// An upper bound for the round trips of a new connection with TLS and a login.
const ROUND_TRIPS: u32 = 10;
/// The time that a node gets at most, as a multiple of the caller's patience.
const PATIENCE_FACTOR_MAX: u32 = 5;
/// How long a call may take while nodes are missing. A coordinator may wait two seconds for them.
const CALL_TIME_IN_DOUBT: Duration = Duration::from_secs(3);

/// Which nodes of a cluster have answered at one point in time.
#[derive(Clone, Debug)]
pub struct Liveness {
    /// The cluster id.
    pub id: String,
    /// All registered brokers, ordered by id, each with the reason if it has not answered.
    pub brokers: Vec<(Node, Option<BrokerDown>)>,
    /// The metadata quorum, or why it is not known. `None` if the client may not see it.
    pub quorum: Option<Result<QuorumInfo, ClientError>>,
}

/// What is known about a broker.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum BrokerCondition {
    /// The broker answers.
    Up,
    /// The broker is fenced, or it is silent while there is no controller that could fence it.
    Down,
    /// The broker does not answer this client, but no controller has fenced it. The fault may be on the way to it.
    Unknown,
}

impl Liveness {
    /// Whether the cluster has no active controller. `false` if the client may not see that.
    #[must_use]
    pub fn lacks_controller(&self) -> bool {
        self.quorum.as_ref().is_some_and(|quorum| {
            !quorum
                .as_ref()
                .is_ok_and(|quorum| quorum.leader().is_some())
        })
    }

    /// The condition of a broker. One that is not registered counts as down.
    #[must_use]
    pub fn condition(&self, id: i32) -> BrokerCondition {
        match self.brokers.iter().find(|(node, _)| node.id == id) {
            Some((_, None)) => BrokerCondition::Up,
            Some((_, Some(BrokerDown::Failed(error))))
                if !self.lacks_controller() || !error.is_temporary() =>
            {
                BrokerCondition::Unknown
            }
            _ => BrokerCondition::Down,
        }
    }

    /// The brokers that have not answered, although the metadata counts on them.
    fn silent(&self) -> impl Iterator<Item = i32> {
        self.brokers
            .iter()
            .filter(|(_, down)| matches!(down, Some(BrokerDown::Failed(_))))
            .map(|(node, _)| node.id)
    }

    /// Whether the metadata may be out of date for any partition.
    #[must_use]
    pub fn is_in_doubt(&self) -> bool {
        self.lacks_controller() || self.silent().next().is_some()
    }

    /// Whether the leader and the in-sync replicas that the metadata names for a partition can be believed.
    #[must_use]
    pub fn confirms(&self, isr: &[i32]) -> bool {
        !self.lacks_controller() && !self.silent().any(|id| isr.contains(&id))
    }

    /// What is wrong with the brokers: one finding for each that is down, and one for all whose condition is unknown.
    #[must_use]
    pub fn findings_of_brokers(&self) -> Vec<Finding> {
        let mut findings = Vec::new();
        let mut unreachable = Vec::new();
        let mut first_reason = None;
        for (node, down) in &self.brokers {
            let Some(reason) = down.as_ref().map(ToString::to_string) else {
                continue;
            };

            if self.condition(node.id) == BrokerCondition::Down {
                findings.push(Finding::BrokerDown {
                    broker: node.id,
                    reason,
                });
            } else {
                unreachable.push(node.id);
                first_reason.get_or_insert(reason);
            }
        }

        findings.extend(first_reason.map(|reason| Finding::BrokersUnreachable {
            brokers: unreachable,
            reason,
        }));

        findings
    }

    /// The finding that no controller is active, if none is.
    #[must_use]
    pub fn finding_of_quorum(&self) -> Option<Finding> {
        let error = self
            .quorum
            .as_ref()?
            .as_ref()
            .err()
            .map(ClientError::message);

        self.lacks_controller()
            .then_some(Finding::NoActiveController { error })
    }

    /// Why the metadata is [in doubt](Self::is_in_doubt). Empty if it is not.
    #[must_use]
    pub fn doubts(&self) -> Vec<Finding> {
        let mut findings = self.findings_of_brokers();
        findings
            .retain(|it| !matches!(it, Finding::BrokerDown { broker, .. } if !self.silent().any(|id| id == *broker)));
        findings.extend(self.finding_of_quorum());
        findings
    }
}

impl Admin {
    /// Asks each broker that is not fenced, and the active controller, once. With `patience`, they get that much time,
    /// or up to five times as much if the cluster is slow or far away.
    ///
    /// # Errors
    /// If no broker answers.
    pub async fn describe_liveness(
        &self,
        patience: Option<Duration>,
    ) -> Result<Liveness, ClientError> {
        self.describe_liveness_reporting(patience, || {}).await
    }

    /// Like [`describe_liveness`](Self::describe_liveness), and calls `on_answer` when the first broker has answered.
    pub async fn describe_liveness_reporting(
        &self,
        patience: Option<Duration>,
        on_answer: impl FnOnce(),
    ) -> Result<Liveness, ClientError> {
        let cluster = &self.cluster.without_retries();
        let (mut described, time) = match patience {
            None => (
                describe(cluster, Route::Any, cluster.api_timeout())
                    .await?
                    .0,
                cluster.api_timeout(),
            ),
            Some(patience) => {
                let (described, taken) = describe_at_any(cluster, patience).await?;
                (
                    described,
                    (taken * ROUND_TRIPS).clamp(patience, patience * PATIENCE_FACTOR_MAX),
                )
            }
        };

        on_answer();
        described.nodes.sort_by_key(|node| node.id);

        let asked = described.nodes.into_iter().map(|node| async move {
            if node.is_fenced {
                return (node, Some(BrokerDown::Fenced));
            }

            let cluster = cluster.operation_within("listNodes", time);
            let answer = cluster
                .call(Route::Node(node.id), &cluster.describe_request())
                .await;
            (node, answer.err().map(BrokerDown::Failed))
        });

        let admin = Self::new(cluster.clone());
        // The broker waits for a controller, and is not to blame if there is none.
        let (brokers, quorum) = join(
            join_all(asked),
            timeout(time, admin.describe_metadata_quorum()),
        )
        .await;
        let quorum = match quorum {
            Ok(Err(error))
                if error.is_authorization_failure()
                    || matches!(error, ClientError::Unsupported(_)) =>
            {
                None
            }
            Ok(quorum) => Some(quorum),
            Err(_) => Some(Err(ClientError::TimedOut(format!(
                "none has answered within {}",
                rounded_time(time)
            )))),
        };

        let liveness = Liveness {
            id: described.id,
            brokers,
            quorum,
        };

        if liveness.is_in_doubt() {
            cluster.prefer(
                liveness
                    .brokers
                    .iter()
                    .filter(|(_, down)| down.is_none())
                    .map(|(node, _)| node),
            );
        }

        Ok(liveness)
    }

    /// A client for reading that does not wait for what `liveness` has found missing. If the metadata is in doubt, its
    /// calls are not repeated, end after three seconds, and fail with [`ClientError::Skipped`] at the silent brokers.
    #[must_use]
    pub fn in_view_of(&self, liveness: &Liveness) -> Self {
        if !liveness.is_in_doubt() {
            return self.clone();
        }

        // If all seem silent, the client itself has more likely been held up.
        let has_answer = liveness.brokers.iter().any(|(_, down)| down.is_none());
        let skipped = if has_answer {
            liveness.silent().collect()
        } else {
            BTreeSet::new()
        };

        Self::new(
            self.cluster
                .without_retries()
                .skipping(skipped, CALL_TIME_IN_DOUBT),
        )
    }
}

/// Asks the usual broker. If that one is late, all known brokers are asked, too.
async fn describe_at_any(
    cluster: &Cluster,
    patience: Duration,
) -> Result<(ClusterDescription, Duration), ClientError> {
    let known = cluster.known_node_ids();
    if known.len() < 2 {
        return describe_at_bootstrap(cluster, patience).await;
    }

    let routes = known.into_iter().map(Route::Node).chain([Route::Any]);
    let attempts = routes.map(|route| async move {
        if route != Route::Any {
            sleep(patience / 4).await;
        }

        let described = describe(cluster, route, patience * PATIENCE_FACTOR_MAX).await?;
        cluster.prefer(
            described
                .0
                .nodes
                .iter()
                .filter(|node| route == Route::Node(node.id)),
        );

        Ok(described)
    });

    select_ok(attempts.map(Box::pin))
        .await
        .map(|(described, _)| described)
}

/// Asks the first bootstrap address. If that one is late, the first that accepts a connection is asked, too.
async fn describe_at_bootstrap(
    cluster: &Cluster,
    patience: Duration,
) -> Result<(ClusterDescription, Duration), ClientError> {
    let ask = || Box::pin(describe(cluster, Route::Any, cluster.api_timeout()));
    let elsewhere = async {
        sleep(patience / 4).await;
        cluster.prefer_quickest_bootstrap_address().await?;
        ask().await
    };

    tokio::select! {
        biased;
        described = ask() => described,
        Ok(described) = elsewhere, if cluster.bootstrap_addresses().len() > 1 => Ok(described),
    }
}

/// The registered brokers, and the time that the answer has taken. Before Kafka 4.0, the fenced ones are missing.
async fn describe(
    cluster: &Cluster,
    route: Route,
    time: Duration,
) -> Result<(ClusterDescription, Duration), ClientError> {
    let request = DescribeClusterRequest {
        include_fenced_brokers: true,
        ..cluster.describe_request()
    };
    let begun = Instant::now();

    let response = cluster
        .operation_within("listNodes", time)
        .call(route, &request)
        .await?;

    Ok((
        ClusterDescription {
            nodes: cluster.described_nodes(&response)?,
            id: response.cluster_id,
        },
        begun.elapsed(),
    ))
}
