//! Puts findings together by their causes, so that one cause gives one message.

use super::{ClusterHealth, Finding, FindingCode, PartitionHealth, Severity, Subject};

/// Findings that have one remedy.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Problem {
    /// One finding, or one for each broker that is down, after the lack of a controller. The first has the remedy.
    pub causes: Vec<Finding>,
    /// What ends with these causes.
    pub consequences: Vec<Finding>,
}

impl Problem {
    /// The highest severity among the problem's findings.
    #[must_use]
    pub fn severity(&self) -> Severity {
        self.causes
            .iter()
            .chain(&self.consequences)
            .map(Finding::severity)
            .max()
            .unwrap_or(Severity::Unknown)
    }

    /// Groups the findings of one mirror or of tiered storage, in their order.
    #[must_use]
    pub fn all_of(findings: Vec<Finding>) -> Vec<Self> {
        group(findings, |_, _| false)
    }

    /// The brokers whose replicas the problem's causes keep from working.
    fn brokers(&self) -> Vec<i32> {
        let takes_replicas = |cause: &&Finding| {
            use FindingCode::{
                BrokerDown, BrokerUnreachable, BucketNotSet, DiskAlmostFull, LogDirectoryFailed,
            };

            matches!(
                cause.code(),
                BrokerDown | BrokerUnreachable | LogDirectoryFailed | DiskAlmostFull | BucketNotSet
            )
        };

        let brokers =
            self.causes
                .iter()
                .filter(takes_replicas)
                .flat_map(|cause| match cause.subject() {
                    Subject::Brokers(ids) => ids.to_vec(),
                    Subject::LogDirectory { broker, .. } => vec![broker],
                    _ => Vec::new(),
                });

        brokers.collect()
    }

    fn is_about_absence(&self) -> bool {
        matches!(
            self.causes.last(),
            Some(Finding::BrokerDown { .. } | Finding::BrokersUnreachable { .. })
        )
    }
}

/// Whether a finding ends with another one, whatever else is known.
fn results_from(finding: &Finding, cause: &Finding) -> bool {
    match (cause, finding) {
        (Finding::Mirror(cause), Finding::Mirror(finding)) => finding.results_from(cause),
        (Finding::NoActiveController { .. }, Finding::AcksAllStalled(_)) => true,
        _ => {
            cause.code() == FindingCode::BucketUnusable
                && finding.code() == FindingCode::UploadsOverdue
        }
    }
}

fn group(findings: Vec<Finding>, explains: impl Fn(&Problem, &Finding) -> bool) -> Vec<Problem> {
    let mut problems = Vec::<Problem>::new();
    for finding in findings {
        let is_down = |it: &Finding| {
            matches!(
                it,
                Finding::BrokerDown { .. } | Finding::NoActiveController { .. }
            )
        };

        let is_cause = |problem: &Problem| {
            results_from(&finding, &problem.causes[0]) || explains(problem, &finding)
        };

        if let Some(same) = problems
            .iter_mut()
            .find(|it| is_down(&finding) && is_down(&it.causes[0]))
        {
            // These brokers are often the missing controllers. If they are not, they cannot start without them.
            let is_first = matches!(finding, Finding::NoActiveController { .. });
            same.causes
                .insert(if is_first { 0 } else { same.causes.len() }, finding);
        } else if let Some(cause) = problems.iter_mut().find(|problem| is_cause(problem)) {
            cause.consequences.push(finding);
        } else {
            problems.push(Problem {
                causes: vec![finding],
                consequences: Vec::new(),
            });
        }
    }

    problems
}

impl ClusterHealth {
    /// Groups some of the cluster's [findings](Self::findings), in their order.
    #[must_use]
    pub fn problems(&self, findings: Vec<Finding>) -> Vec<Problem> {
        group(findings, |problem, finding| self.explains(problem, finding))
    }

    fn explains(&self, problem: &Problem, finding: &Finding) -> bool {
        let brokers = problem.brokers();
        let mut partitions = self.partitions.iter();
        let lacks_only_these = |it: &PartitionHealth| {
            it.replicas
                .iter()
                .all(|id| it.isr.contains(id) || brokers.contains(id))
        };

        match finding {
            _ if brokers.is_empty() => false,
            Finding::ControllerSilent(voter) => {
                problem.is_about_absence() && brokers.contains(&voter.id)
            }
            Finding::NoLeader(_) => partitions
                .filter(|it| !self.remote_storage.is_waiting(&it.topic, it.index))
                .all(|it| it.leader.is_some() || it.replicas.iter().any(|id| brokers.contains(id))),
            Finding::UnderMinIsr(_) => {
                partitions.all(|it| !it.is_under_min_isr() || lacks_only_these(it))
            }
            Finding::UnderReplicated(_) => {
                partitions.all(|it| !it.is_under_replicated() || lacks_only_these(it))
            }
            _ => false,
        }
    }
}
