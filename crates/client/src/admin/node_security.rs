//! Certificates that end, HTTP ports that stay closed, and metadata that other accounts can read.

use std::fmt;
use std::time::Duration;

use dohle_protocol::messages::describe_node_security_response::NodeSecurity;
use dohle_protocol::messages::{DescribeNodeSecurityRequest, DescribeNodeSecurityResponse};
use dohle_tls::StoreValidity;
use futures_util::future::join_all;

use super::findings::FindingCode;
use super::{Admin, ClusterHealth, Finding, rounded_time};
use crate::cluster::Route;
use crate::errors::ClientError;

/// Something about the security of one node. It is displayed as one line without a full stop.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum SecurityFinding {
    /// A certificate in use should have been renewed.
    CertificateExpiring {
        /// The certificate and its store.
        validity: StoreValidity,
        /// The time until its end.
        left: Duration,
    },
    /// A certificate in use has ended.
    CertificateExpired(StoreValidity),
    /// The node runs without a port that its settings ask for.
    PortClosed {
        /// The console, the schema registry or the metrics port.
        service: String,
        /// Why the port is closed, with the ways out.
        reason: String,
    },
    /// Other accounts of the machine can read the metadata in this directory.
    MetadataReadable(String),
}

impl SecurityFinding {
    pub(super) fn code(&self) -> FindingCode {
        match self {
            Self::CertificateExpiring { .. } => FindingCode::CertificateExpiring,
            Self::CertificateExpired(_) => FindingCode::CertificateExpired,
            Self::PortClosed { .. } => FindingCode::PortClosed,
            Self::MetadataReadable(_) => FindingCode::MetadataReadable,
        }
    }

    pub(super) fn remedy(&self) -> &'static str {
        match self {
            Self::CertificateExpiring { .. } | Self::CertificateExpired(_) => {
                "Replace the store's file, which the node reads within seconds. If you have done that, its log says why \
                 it keeps the former one."
            }
            Self::PortClosed { .. } => "Correct the node's settings, and restart it.",
            Self::MetadataReadable(_) => {
                "The metadata has SCRAM credentials and the passwords in dynamic settings. Run `chmod o-rwx` on that \
                 directory, and on the log directories."
            }
        }
    }
}

impl fmt::Display for SecurityFinding {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::CertificateExpiring { validity, left } => {
                let StoreValidity { store, subject, .. } = validity;
                let left = rounded_time(*left);
                write!(f, "the certificate {subject} in {store} expires in {left}")
            }
            Self::CertificateExpired(StoreValidity { store, subject, .. }) => {
                write!(f, "the certificate {subject} in {store} has expired")
            }
            Self::PortClosed { service, reason } => write!(f, "there is no {service}: {reason}"),
            Self::MetadataReadable(path) => {
                write!(
                    f,
                    "other accounts of the machine can read the metadata in {path}"
                )
            }
        }
    }
}

impl Admin {
    /// Asks each broker that is up, and one of them about the controllers that are no brokers. Returns nothing about a
    /// node that does not answer, or if the client lacks Describe on the cluster.
    pub(super) async fn findings_of_security(&self, health: &ClusterHealth) -> Vec<Finding> {
        let quorums = health.quorum.iter().flatten();
        let members = quorums.flat_map(|quorum| quorum.voters.iter().chain(&quorum.observers));
        let is_broker = |id: &i32| health.brokers.iter().any(|broker| broker.node.id == *id);
        let mut controller_ids: Vec<_> = members
            .map(|member| member.replica_id)
            .filter(|id| !is_broker(id))
            .collect();

        let cluster = &self.cluster.operation("describeNodeSecurity");
        let check =
            |response: &DescribeNodeSecurityResponse| ClientError::check(response.error_code, None);
        let answering = health.brokers.iter().filter(|broker| {
            let state = broker.state.as_ref();
            state.is_ok_and(|state| state.failure.is_none())
        });
        let calls = answering.map(|broker| {
            let request = DescribeNodeSecurityRequest {
                controller_ids: std::mem::take(&mut controller_ids),
            };
            async move {
                cluster
                    .ask(Route::Node(broker.node.id), &request, check)
                    .await
            }
        });

        let responses = join_all(calls).await.into_iter().flatten();
        let nodes = responses.flat_map(|response| response.nodes);
        nodes
            .flat_map(|node| findings(node, health.examined_at_ms / 1000))
            .collect()
    }
}

/// Judges a node at `now`, in seconds since 1970.
fn findings(node: NodeSecurity, now: i64) -> Vec<Finding> {
    let of_stores = node.stores.into_iter().filter_map(|store| {
        let validity = StoreValidity {
            store: store.name,
            subject: store.subject,
            not_before: store.not_before,
            not_after: store.not_after,
        };

        if validity.has_expired(now) {
            return Some(SecurityFinding::CertificateExpired(validity));
        }

        let left = Duration::from_secs(validity.not_after.abs_diff(now));
        let is_overdue = validity.is_overdue(now);
        is_overdue.then_some(SecurityFinding::CertificateExpiring { validity, left })
    });

    let of_ports = node
        .closed_ports
        .into_iter()
        .map(|port| SecurityFinding::PortClosed {
            service: port.service,
            reason: port.reason,
        });
    let of_metadata = node
        .readable_metadata_path
        .map(SecurityFinding::MetadataReadable);

    of_stores
        .chain(of_ports)
        .chain(of_metadata)
        .map(|finding| Finding::Security {
            node: node.node_id,
            finding,
        })
        .collect()
}
