//! The topics that break a rule, and the nodes that would not enforce one.

use dohle_protocol::messages::{DescribeTopicRulesRequest, DescribeTopicRulesResponse};

use super::{Admin, ClusterHealth, Finding};
use crate::cluster::Route;
use crate::errors::ClientError;

impl Admin {
    /// Asks the brokers that are up until one answers. Returns nothing if none knows of rules, or the client lacks
    /// Describe on the cluster.
    pub(super) async fn findings_of_topic_rules(&self, health: &ClusterHealth) -> Vec<Finding> {
        let voters = health
            .quorum
            .iter()
            .flatten()
            .flat_map(|quorum| &quorum.voters);
        let request = DescribeTopicRulesRequest {
            voter_ids: voters.map(|voter| voter.replica_id).collect(),
        };

        let cluster = self.cluster.operation("describeTopicRules");
        let check =
            |response: &DescribeTopicRulesResponse| ClientError::check(response.error_code, None);
        let answering = health.brokers.iter().filter(|broker| {
            broker
                .state
                .as_ref()
                .is_ok_and(|state| state.failure.is_none())
        });

        for broker in answering {
            match cluster
                .ask(Route::Node(broker.node.id), &request, check)
                .await
            {
                Ok(response) => return findings(response),
                Err(error) if error.is_authorization_failure() => break,
                Err(_) => {}
            }
        }

        Vec::new()
    }
}

fn findings(response: DescribeTopicRulesResponse) -> Vec<Finding> {
    let mistakes = response.mistakes.into_iter();
    let mut findings: Vec<_> = mistakes.map(Finding::TopicRuleInvalid).collect();

    if !response.nodes_without_support.is_empty() {
        findings.push(Finding::TopicRulesIgnored(response.nodes_without_support));
    }

    if !response.nodes_with_other_rules.is_empty() {
        findings.push(Finding::TopicRulesDiffer(response.nodes_with_other_rules));
    }

    if !response.violating_topics.is_empty() {
        findings.push(Finding::TopicRulesBroken {
            topics: response.violating_topics,
            example: response.first_violation,
        });
    }

    findings
}
