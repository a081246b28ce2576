//! The troubles of single applications, which the subcommands of `dohle status` explain. They are all notes: the
//! cluster works, and a restart of its nodes cures none of them.

use std::collections::BTreeMap;
use std::fmt;
use std::time::Duration;

use futures_util::future::join4;

use super::{
    Admin, ClusterClients, ClusterHealth, Denial, FailedLogin, Finding, FindingCode, GroupLags,
    HiddenPart, LagDetail, OpenTransaction, OpenTransactions, Rebalance, RebalanceCause,
    RebalanceMember, RebalanceReason, RecentRebalances, Refusal, Subject, counted, named,
    rounded_time,
};
use crate::errors::ClientError;

/// How far back rebalances count. Brokers keep denials and refusals as long.
pub const REBALANCES_WITHIN: Duration = Duration::from_secs(3600);
/// How long a transaction may be open before it is reported: half of the default `transaction.timeout.ms`.
const OPEN_MAX: Duration = Duration::from_secs(30);
/// The number of the oldest transactions that are examined.
const TRANSACTIONS_MAX: usize = 100;

/// The trouble of an application. It is displayed as one line without a full stop.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum ApplicationFinding {
    /// The latest rebalance of a group that was no part of normal operation.
    Rebalanced {
        /// The id of the group.
        group: String,
        /// The rebalance's cause, which has an [advice](RebalanceCause::advice).
        cause: RebalanceCause,
    },
    /// A member of a group has left and joined again repeatedly. Most clients give no reason for that.
    Rejoining {
        /// The id of the group.
        group: String,
        /// The member at its latest return.
        member: RebalanceMember,
        /// The number of the member's returns.
        count: usize,
    },
    /// These transactions have been open for long, the oldest first.
    TransactionsOpen(Vec<OpenTransaction>),
    /// Quotas delay these clients.
    Throttled(Vec<String>),
    /// The ACLs have denied these operations, the latest first.
    Denied(Vec<Denial>),
    /// These logins have failed, the latest first.
    LoginsFailed(Vec<FailedLogin>),
    /// A topic has refused batches for one cause.
    Refused {
        /// The refusals of the client that was refused last.
        latest: Refusal,
        /// The number of batches of all clients.
        count: u64,
    },
    /// A broker that is up has not answered a question about applications.
    Unknown {
        /// What was asked for, such as "rebalances".
        subject: &'static str,
        /// The error of the request.
        reason: String,
    },
}

impl ApplicationFinding {
    pub(super) fn code(&self) -> FindingCode {
        match self {
            Self::Rebalanced { cause, .. } if cause.is_slow_poll() => FindingCode::GroupMemberSlow,
            Self::Rebalanced { .. } => FindingCode::GroupDisrupted,
            Self::Rejoining { .. } => FindingCode::GroupMemberSlow,
            Self::TransactionsOpen(_) => FindingCode::TransactionLongOpen,
            Self::Throttled(_) => FindingCode::ClientsThrottled,
            Self::Denied(_) => FindingCode::ClientsDenied,
            Self::LoginsFailed(_) => FindingCode::LoginsFailed,
            Self::Refused { .. } => FindingCode::RecordsRefused,
            Self::Unknown { .. } => FindingCode::ApplicationsUnknown,
        }
    }

    pub(super) fn subject(&self) -> Subject<'_> {
        match self {
            Self::Rebalanced { group, .. } | Self::Rejoining { group, .. } => Subject::Group(group),
            Self::TransactionsOpen(transactions) => Subject::Transactions(transactions),
            Self::Refused { latest, .. } => Subject::Topics(std::slice::from_ref(&latest.topic)),
            Self::Throttled(_) | Self::Denied(_) | Self::LoginsFailed(_) | Self::Unknown { .. } => {
                Subject::Cluster
            }
        }
    }

    pub(super) fn remedy(&self) -> &'static str {
        match self {
            Self::Rebalanced { cause, .. } => cause.advice().unwrap_or_default(),
            Self::Rejoining { .. } => {
                "Unless it was restarted or has unsubscribed, it took too long between two polls. Poll more often, or \
                 raise max.poll.interval.ms."
            }
            Self::TransactionsOpen(_) => {
                "Consumers with read_committed wait for them. `dohle status transactions` names their clients."
            }
            Self::Throttled(_) => {
                "`dohle status clients` names the quotas. Raise them, unless that is intended."
            }
            Self::Denied(_) => {
                "`dohle status clients` lists all denials. Add ACLs, unless they are intended."
            }
            Self::LoginsFailed(_) => {
                "`dohle status clients` lists them all. Check the security settings of these clients."
            }
            Self::Refused { latest, .. } => latest.cause.remedy(),
            Self::Unknown { .. } => {
                "The coordinators may be loading. If this lasts, read the logs of the brokers."
            }
        }
    }
}

impl fmt::Display for ApplicationFinding {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Rebalanced { group, cause } => {
                write!(
                    f,
                    "{group} has rebalanced in the last hour: {}",
                    cause.to_string().trim_end_matches('.')
                )
            }
            Self::Rejoining {
                group,
                member,
                count,
            } => {
                write!(
                    f,
                    "{group}: member {member} has left and come back {} in the last hour",
                    counted(count, "time")
                )
            }
            Self::TransactionsOpen(transactions) => {
                let ids: Vec<_> = transactions.iter().map(|it| &it.id).collect();
                let longest = transactions
                    .iter()
                    .map(|it| it.open_for)
                    .max()
                    .unwrap_or_default();

                write!(
                    f,
                    "open for up to {}: {}",
                    rounded_time(longest),
                    named("transaction", &ids)
                )
            }
            Self::Throttled(clients) => {
                let more = if clients.len() > 1 {
                    ", and others"
                } else {
                    ""
                };

                write!(
                    f,
                    "a quota delays the clients with {}{more}",
                    clients.first().map_or("", String::as_str)
                )
            }
            Self::Denied(denials) => {
                let count = denials
                    .iter()
                    .map(|it| it.count)
                    .fold(0, u64::saturating_add);
                write!(
                    f,
                    "the ACLs have recently denied {}",
                    counted(count, "operation")
                )?;

                denials.first().map_or(Ok(()), |it| {
                    write!(
                        f,
                        ", last {} to {}, {} ago",
                        it.action(),
                        it.principal,
                        rounded_time(it.age)
                    )
                })
            }
            Self::LoginsFailed(logins) => {
                let count = logins
                    .iter()
                    .map(|it| it.count)
                    .fold(0, u64::saturating_add);
                write!(f, "{} recently", counted(count, "failed login"))?;

                logins.first().map_or(Ok(()), |it| {
                    let reason = it.reason.trim_end_matches('.');
                    write!(
                        f,
                        ", last from {}, {} ago: {reason}",
                        it.address,
                        rounded_time(it.age)
                    )
                })
            }
            Self::Refused {
                latest:
                    Refusal {
                        topic,
                        address,
                        client_id,
                        cause,
                        age,
                        ..
                    },
                count,
            } => {
                let client = if client_id.is_empty() {
                    "a client"
                } else {
                    client_id
                };

                let batches = counted(count, "batch");
                let age = rounded_time(*age);
                write!(
                    f,
                    "the topic {topic} has refused {batches}, last of {client} on {address}, {age} ago: {cause}"
                )
            }
            Self::Unknown { subject, reason } => {
                write!(f, "the {subject} are not all known: {reason}")
            }
        }
    }
}

impl GroupLags {
    /// The findings about what the numbers do not show.
    #[must_use]
    pub fn findings(&self) -> Vec<Finding> {
        let of_groups = self
            .groups
            .iter()
            .map(|(id, group)| (id, group.total().findings()));

        of_groups
            .flat_map(|(id, findings)| findings.into_iter().map(|finding| finding.about(id)))
            .collect()
    }
}

impl RecentRebalances {
    /// The latest cause in each group that needs an operator, and the latest slow poll.
    #[must_use]
    pub fn findings(&self) -> Vec<Finding> {
        let mut findings = Vec::new();
        for (group, rebalances) in &self.groups {
            let causes = || {
                rebalances
                    .iter()
                    .flat_map(|it| &it.causes)
                    .filter(|cause| cause.advice().is_some())
            };

            for cause in [true, false]
                .into_iter()
                .filter_map(|is_slow| causes().find(|it| it.is_slow_poll() == is_slow))
            {
                let group = group.clone();
                let cause = cause.clone();
                findings.push(Finding::Application(ApplicationFinding::Rebalanced {
                    group,
                    cause,
                }));
            }

            let has_slow_poll = causes().any(RebalanceCause::is_slow_poll);
            if !has_slow_poll && let Some((member, count)) = rejoining_member(rebalances) {
                findings.push(Finding::Application(ApplicationFinding::Rejoining {
                    group: group.clone(),
                    member,
                    count,
                }));
            }
        }

        findings
    }
}

/// The member that has returned most often after leaving without a reason, if a restart is an unlikely cause.
///
/// With the consumer protocol, a client keeps its member id while it lives, so one return is enough. With the classic
/// one, only its client id and its host stay the same.
fn rejoining_member(rebalances: &[Rebalance]) -> Option<(RebalanceMember, usize)> {
    let mut gone = BTreeMap::new();
    let mut returns = BTreeMap::<_, (&RebalanceMember, usize, bool)>::new();
    for cause in rebalances.iter().rev().flat_map(|it| &it.causes) {
        let Some(member) = &cause.member else {
            continue;
        };

        let client = (&member.client_id, &member.host);

        if cause.reason == Some(RebalanceReason::Left) && cause.client_reason.is_none() {
            gone.insert(client, &member.id);
        } else if cause.reason == Some(RebalanceReason::Joined)
            && let Some(former_id) = gone.remove(&client)
        {
            let (_, count, has_kept_id) =
                returns.get(&client).copied().unwrap_or((member, 0, false));
            returns.insert(
                client,
                (member, count + 1, has_kept_id || *former_id == member.id),
            );
        }
    }

    let is_classic =
        |member: &RebalanceMember| member.id.starts_with(&format!("{}-", member.client_id));
    let suspects = returns
        .into_values()
        .filter(|(it, count, has_kept_id)| *has_kept_id || (*count > 1 && is_classic(it)));

    suspects
        .map(|(member, count, _)| (member.clone(), count))
        .max_by_key(|(_, count)| *count)
}

impl OpenTransactions {
    /// Names the transactions that have been open for long.
    #[must_use]
    pub fn findings(&self) -> Vec<Finding> {
        let long = self
            .transactions
            .iter()
            .filter(|it| it.description.state == "Ongoing" && it.open_for >= OPEN_MAX);
        let long: Vec<_> = long.cloned().collect();

        Vec::from_iter((!long.is_empty()).then_some(Finding::Application(
            ApplicationFinding::TransactionsOpen(long),
        )))
    }
}

impl ClusterClients {
    /// One finding for each topic and cause of refusals, and one each for all throttles, denials and failed logins.
    #[must_use]
    pub fn findings(&self) -> Vec<Finding> {
        let mut throttled: Vec<_> = self
            .throttles
            .iter()
            .map(super::Throttle::clients)
            .collect();
        throttled.dedup();

        let summaries = [
            (!throttled.is_empty()).then_some(ApplicationFinding::Throttled(throttled)),
            (!self.denials.is_empty()).then(|| ApplicationFinding::Denied(self.denials.clone())),
            (!self.failed_logins.is_empty())
                .then(|| ApplicationFinding::LoginsFailed(self.failed_logins.clone())),
        ];

        let mut refusals = BTreeMap::new();
        for it in &self.refusals {
            let (_, count) = refusals.entry((&it.topic, it.cause)).or_insert((it, 0_u64));
            *count = count.saturating_add(it.count);
        }

        let refusals = refusals
            .into_values()
            .map(|(latest, count)| ApplicationFinding::Refused {
                latest: latest.clone(),
                count,
            });

        refusals
            .chain(summaries.into_iter().flatten())
            .map(Finding::Application)
            .collect()
    }
}

impl Admin {
    /// Asks the brokers that have answered in `health` about lag, rebalances, open transactions and clients, once each,
    /// and adds the findings to it. Leaves out what the client may not see, and what a broker of Apache Kafka does not
    /// keep.
    pub async fn examine_applications(&self, health: &mut ClusterHealth) {
        let liveness = health.liveness();
        let admin = Self::new(self.in_view_of(&liveness).cluster.without_retries());
        let clients = async {
            // The denial of this request would be the next finding.
            if health.quorum.is_none() {
                return Ok(ClusterClients::default());
            }

            let mut clients = admin.describe_clients_up_to(0).await?;

            // This client has just caused such denials itself.
            let is_own = |api: &str| match api {
                "DescribeConfigs" => !health.hidden.is_empty(),
                "DescribeProducers" | "DescribeTransactions" => {
                    health.hidden.contains(&HiddenPart::HangingTransactions)
                }
                _ => false,
            };

            clients.denials.retain(|denial| !is_own(&denial.api));
            Ok(clients)
        };

        let (lags, rebalances, transactions, clients) = join4(
            admin.list_group_lag(None, LagDetail::Topics),
            admin.list_recent_rebalances(REBALANCES_WITHIN),
            admin.describe_open_transactions(None, TRANSACTIONS_MAX),
            clients,
        )
        .await;

        let answers = [
            (
                "lags",
                lags.map(|it| (it.findings(), Vec::from_iter(it.failures))),
            ),
            (
                "rebalances",
                rebalances.map(|it| (it.findings(), Vec::from_iter(it.failures))),
            ),
            (
                "transactions",
                transactions.map(|it| (it.findings(), it.unanswered)),
            ),
            (
                "troubles of clients",
                clients.map(|it| (it.findings(), it.unanswered)),
            ),
        ];

        let findings = &mut health.applications;
        for (subject, answer) in answers {
            let (found, errors) = match answer {
                Ok((found, unanswered)) => (
                    found,
                    unanswered.into_iter().map(|(_, error)| error).collect(),
                ),
                Err(error) => (Vec::new(), vec![error]),
            };

            findings.extend(found);

            let is_expected = |it: &ClientError| {
                it.is_authorization_failure() || matches!(it, ClientError::Unsupported(_))
            };

            // Other findings name the nodes that are missing.
            if let Some(error) = errors
                .iter()
                .find(|error| !is_expected(error) && !liveness.is_in_doubt())
            {
                findings.push(Finding::Application(ApplicationFinding::Unknown {
                    subject,
                    reason: error.message(),
                }));
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The findings of a group whose history has these causes, oldest first, each with a member id.
    fn found(history: &[(RebalanceReason, &str)]) -> Vec<String> {
        let rebalance = |(reason, id): &(RebalanceReason, &str)| {
            let id = (*id).to_owned();
            let client_id = "billing".to_owned();
            let host = "10.0.0.7".to_owned();
            let member = Some(RebalanceMember {
                id,
                instance_id: None,
                client_id,
                host,
            });

            let cause = RebalanceCause {
                reason: Some(*reason),
                member,
                client_reason: None,
                timeout: None,
                topics: Vec::new(),
            };

            Rebalance {
                started_at_ms: 0,
                duration: None,
                epoch: 1,
                causes: vec![cause],
                omitted_cause_count: 0,
            }
        };

        let groups = [(
            "g".to_owned(),
            history.iter().rev().map(rebalance).collect(),
        )]
        .into();

        RecentRebalances {
            groups,
            ..RecentRebalances::default()
        }
        .findings()
        .iter()
        .map(Finding::to_string)
        .collect()
    }

    #[test]
    fn member_that_keeps_coming_back_is_named_and_one_restart_is_not() {
        use RebalanceReason::{Joined, Left};

        assert_eq!(
            found(&[(Joined, "a"), (Left, "a"), (Joined, "b"), (Left, "b")]),
            [""; 0]
        );
        assert_eq!(
            found(&[
                (Left, "billing-a"),
                (Joined, "billing-b"),
                (Left, "billing-b"),
                (Joined, "billing-c")
            ]),
            ["g: member billing on 10.0.0.7 has left and come back 2 times in the last hour"]
        );
        assert_eq!(found(&[(Left, "a"), (Joined, "a")]).len(), 1);

        // Only the ids of classic members begin with the client id. These are short-lived workers.
        assert_eq!(
            found(&[(Left, "a"), (Joined, "b"), (Left, "b"), (Joined, "c")]),
            [""; 0]
        );
    }
}
