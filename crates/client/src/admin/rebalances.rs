//! Why groups have rebalanced. Only Dohle's coordinators keep this history, in memory, and only for the latest
//! rebalances.

use std::collections::BTreeMap;
use std::fmt;
use std::time::Duration;

use dohle_protocol::messages::describe_rebalances_response::{DescribedCause, DescribedRebalance};
use dohle_protocol::messages::{DescribeRebalancesRequest, DescribeRebalancesResponse};
pub use dohle_protocol::rebalances::RebalanceReason;
use dohle_protocol::rebalances::SLOW_POLL_REMEDY;
use futures_util::future::join_all;

use super::own_apis::time_in;
use super::{Admin, Results};
use crate::cluster::{CoordinatorKind, Route};
use crate::coordinators::ask_coordinators;
use crate::errors::ClientError;

/// One rebalance of a group.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Rebalance {
    /// When the rebalance began, in milliseconds since 1970.
    pub started_at_ms: i64,
    /// The time until a classic group was stable or empty. `None` if it has not come that far, and for other groups,
    /// whose members keep reading.
    pub duration: Option<Duration>,
    /// The generation id or group epoch that the rebalance leads to.
    pub epoch: i32,
    /// What has started the rebalance, followed by what has happened while it was under way.
    pub causes: Vec<RebalanceCause>,
    /// The number of further causes, which the coordinator has not kept.
    pub omitted_cause_count: usize,
}

/// A cause of a rebalance. It displays as a sentence, which may contain any text that clients have sent.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct RebalanceCause {
    /// The reason. `None` if only a later release knows it.
    pub reason: Option<RebalanceReason>,
    /// The member that is responsible, if one is.
    pub member: Option<RebalanceMember>,
    /// The reason that the member's client has given for joining or leaving.
    pub client_reason: Option<String>,
    /// The timeout that the member has missed.
    pub timeout: Option<Duration>,
    /// The first few of the topics concerned.
    pub topics: Vec<String>,
}

/// A member as it was at the time of a rebalance. It displays as its client id, its host and its instance id.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct RebalanceMember {
    /// The member id.
    pub id: String,
    /// The `group.instance.id` of a static member.
    pub instance_id: Option<String>,
    /// The member's `client.id`.
    pub client_id: String,
    /// The address that the member has connected from. Like the client id, it is empty if the member has only asked for
    /// its id.
    pub host: String,
}

/// The latest rebalances of all groups that the client may describe.
#[derive(Clone, Debug, Default)]
pub struct RecentRebalances {
    /// The rebalances by group id, newest first. Groups without any are left out.
    pub groups: BTreeMap<String, Vec<Rebalance>>,
    /// Whether a broker has left groups out, to keep its response small. It names those that have rebalanced last.
    pub is_truncated: bool,
    /// The brokers that have not answered.
    pub failures: BTreeMap<i32, ClientError>,
}

impl Admin {
    /// The latest rebalances of groups since their coordinators have loaded them, newest first. A group that does not
    /// exist fails with `GROUP_ID_NOT_FOUND`, and one of a broker without the history with
    /// [`ClientError::Unsupported`].
    pub async fn describe_rebalances(&self, ids: &[String]) -> Results<String, Vec<Rebalance>> {
        let cluster = &self.cluster.operation("describeRebalances");
        ask_coordinators(
            cluster,
            CoordinatorKind::Group,
            ids,
            |node, ids| async move {
                let request = DescribeRebalancesRequest {
                    group_ids: Some(ids),
                    max_age_ms: -1,
                };
                let response = cluster
                    .call_once(Route::Node(node), i16::MAX, &request)
                    .await?;
                check(&response)?;

                let results = response.groups.into_iter().map(|group| {
                    (
                        group.group_id,
                        ClientError::check(group.error_code, None)
                            .map(|()| rebalances(group.rebalances)),
                    )
                });

                Ok(results.collect())
            },
        )
        .await
    }

    /// The rebalances that have begun within the last `max_age`. Brokers without the history fail with
    /// [`ClientError::Unsupported`], each on its own.
    pub async fn list_recent_rebalances(
        &self,
        max_age: Duration,
    ) -> Result<RecentRebalances, ClientError> {
        let cluster = &self.cluster.operation("describeRebalances");
        let max_age_ms = i64::try_from(max_age.as_millis()).unwrap_or(i64::MAX);
        let request = &DescribeRebalancesRequest {
            group_ids: None,
            max_age_ms,
        };

        let nodes = cluster.nodes().await?;
        let answers = nodes.into_iter().map(|node| async move {
            (
                node.id,
                cluster.ask(Route::Node(node.id), request, check).await,
            )
        });

        let mut recent = RecentRebalances::default();
        for (broker, answer) in join_all(answers).await {
            match answer {
                Ok(response) => {
                    recent.is_truncated |= response.is_truncated;
                    recent.groups.extend(
                        response
                            .groups
                            .into_iter()
                            .map(|it| (it.group_id, rebalances(it.rebalances))),
                    );
                }
                Err(error) => {
                    recent.failures.insert(broker, error);
                }
            }
        }

        Ok(recent)
    }
}

fn check(response: &DescribeRebalancesResponse) -> Result<(), ClientError> {
    ClientError::check(response.error_code, None)
}

fn rebalances(described: Vec<DescribedRebalance>) -> Vec<Rebalance> {
    let rebalance = |it: DescribedRebalance| Rebalance {
        started_at_ms: it.started_at_ms,
        duration: time_in(it.duration_ms),
        epoch: it.epoch,
        causes: it.causes.into_iter().map(cause).collect(),
        omitted_cause_count: usize::try_from(it.omitted_cause_count).unwrap_or(0),
    };

    described.into_iter().map(rebalance).collect()
}

fn cause(described: DescribedCause) -> RebalanceCause {
    let DescribedCause {
        reason,
        member_id,
        instance_id,
        client_id,
        client_host,
        client_reason,
        timeout_ms,
        topic_names,
    } = described;

    // Coordinators write an address as Java does, after a slash.
    let host = client_host.trim_start_matches('/').to_owned();
    RebalanceCause {
        reason: RebalanceReason::from_code(reason),
        member: member_id.map(|id| RebalanceMember {
            id,
            instance_id,
            client_id,
            host,
        }),
        client_reason,
        timeout: time_in(timeout_ms.into()),
        topics: topic_names,
    }
}

impl RebalanceCause {
    /// Whether the member has taken too long between two polls.
    #[must_use]
    pub fn is_slow_poll(&self) -> bool {
        self.reason
            .is_some_and(|reason| reason.is_slow_poll(self.client_reason.as_deref()))
    }

    /// What an operator can do about the cause. `None` for the causes that are part of normal operation.
    #[must_use]
    pub fn advice(&self) -> Option<&'static str> {
        Some(match self.reason? {
            // A static member does not leave when max.poll.interval.ms has passed, but only stops its heartbeats.
            RebalanceReason::SessionExpired
                if self
                    .member
                    .as_ref()
                    .is_some_and(|it| it.instance_id.is_some()) =>
            {
                "The client has stopped, has lost its connection, or took longer than max.poll.interval.ms between two \
                 polls. Look at its log."
            }
            RebalanceReason::SessionExpired => {
                "The client has crashed, was paused or has lost its connection. Look at its log, and close consumers before they exit."
            }
            _ if self.is_slow_poll() => SLOW_POLL_REMEDY,
            RebalanceReason::AssignmentNotStored => {
                "Check that __consumer_offsets has enough in-sync replicas."
            }
            RebalanceReason::SizeExceeded => "Run fewer members, or raise group.max.size.",
            RebalanceReason::InitializationRepeated => {
                "Check that __share_group_state has enough in-sync replicas."
            }
            _ => return None,
        })
    }
}

impl fmt::Display for RebalanceMember {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let name = if self.client_id.is_empty() {
            &self.id
        } else {
            &self.client_id
        };
        f.write_str(name)?;

        if !self.host.is_empty() {
            write!(f, " on {}", self.host)?;
        }

        if let Some(instance_id) = &self.instance_id {
            write!(f, " (instance {instance_id})")?;
        }

        Ok(())
    }
}

impl fmt::Display for RebalanceCause {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        use RebalanceReason as Reason;

        let member = self.member.as_ref().map_or_else(
            || "A member".to_owned(),
            |member| format!("Member {member}"),
        );
        let timeout = self
            .timeout
            .map(|timeout| format!(" of {} s", timeout.as_secs_f64()))
            .unwrap_or_default();

        let topics = match self.topics.as_slice() {
            [] => "A subscribed topic".to_owned(),
            [topic] => format!("Topic {topic}"),
            topics => format!("Topics {}", topics.join(", ")),
        };
        let was = if self.topics.len() > 1 { "were" } else { "was" };
        let Some(reason) = self.reason else {
            return f.write_str("This release does not know the cause.");
        };

        match reason {
            Reason::Joined => write!(f, "{member} joined."),
            Reason::Left => write!(f, "{member} left."),
            Reason::SessionExpired => write!(
                f,
                "{member} sent no heartbeat within the session timeout{timeout}."
            ),
            Reason::MissedJoin => write!(
                f,
                "{member} did not rejoin within the rebalance timeout{timeout}."
            ),
            Reason::MissedSync => {
                write!(
                    f,
                    "{member} did not ask for its assignment within the rebalance timeout{timeout}."
                )
            }
            Reason::MissedRevocation => {
                write!(
                    f,
                    "{member} did not revoke its partitions within the rebalance timeout{timeout}."
                )
            }
            Reason::SubscriptionChanged if self.topics.is_empty() => {
                write!(f, "{member} changed its subscription.")
            }
            Reason::SubscriptionChanged => {
                write!(
                    f,
                    "{member} changed its subscription, which now includes {}.",
                    self.topics.join(", ")
                )
            }
            Reason::MetadataChanged => write!(f, "{member} rejoined with other metadata."),
            Reason::LeaderRejoined => write!(f, "{member}, the leader, rejoined."),
            Reason::StaticMemberReplaced => {
                write!(f, "{member} took the place of a static member.")
            }
            Reason::StaticProtocolsChanged => write!(f, "{member} came back with other assignors."),
            Reason::TopicsCreated => write!(f, "{topics} {was} created."),
            Reason::TopicsGrew => write!(f, "{topics} got more partitions."),
            Reason::TopicsDeleted => write!(f, "{topics} {was} deleted."),
            Reason::TopicsChanged => write!(f, "{topics} changed."),
            Reason::ProtocolChanged => {
                f.write_str("The group changed between the classic and the consumer protocol.")
            }
            Reason::AssignmentNotStored => {
                f.write_str("The coordinator could not store the assignment.")
            }
            Reason::SizeExceeded => {
                f.write_str("The group had more members than group.max.size allows.")
            }
            Reason::PartitionsInitialized => {
                f.write_str("Further partitions became ready for the group.")
            }
            Reason::InitializationRepeated => {
                f.write_str("The coordinator tried again to initialize partitions.")
            }
            Reason::AssignorChanged => {
                write!(f, "{member} changed which assignor the group prefers.")
            }
            Reason::SettingsChanged => f.write_str(
                "The group's number of standby replicas or its rack-aware tags changed.",
            ),
        }?;

        if let Some(reason) = &self.client_reason {
            write!(f, " The client's reason: \"{reason}\"")?;
        }

        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn of_member(reason: RebalanceReason) -> DescribedCause {
        DescribedCause {
            reason: reason.code(),
            member_id: Some("billing-1-7f".to_owned()),
            client_id: "billing-1".to_owned(),
            client_host: "/10.0.0.7".to_owned(),
            ..DescribedCause::default()
        }
    }

    #[test]
    fn a_cause_names_the_member_and_the_timeout_that_it_has_missed() {
        let instance_id = Some("pod-1".to_owned());
        let expired = cause(DescribedCause {
            timeout_ms: 45_000,
            instance_id,
            ..of_member(RebalanceReason::SessionExpired)
        });
        assert_eq!(
            expired.to_string(),
            "Member billing-1 on 10.0.0.7 (instance pod-1) sent no heartbeat within the session timeout of 45 s."
        );
        assert!(expired.advice().is_some());
    }

    #[test]
    fn leaving_needs_advice_only_after_a_slow_poll() {
        let left = |reason: &str| {
            cause(DescribedCause {
                client_reason: Some(reason.to_owned()),
                ..of_member(RebalanceReason::Left)
            })
        };

        assert_eq!(left("the consumer is being closed").advice(), None);
        assert!(
            left("consumer poll timeout has expired.")
                .advice()
                .unwrap()
                .contains("max.poll.interval.ms")
        );
        assert!(left("max.poll.interval.ms exceeded").is_slow_poll());
    }

    #[test]
    fn a_reason_of_a_later_release_is_reported_as_unknown() {
        let unknown = cause(DescribedCause {
            reason: i8::MAX,
            ..DescribedCause::default()
        });
        assert_eq!(unknown.to_string(), "This release does not know the cause.");
    }
}
