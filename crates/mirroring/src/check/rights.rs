//! Whether the mirror reaches every broker, and may read the topics and groups that its patterns select.

use std::collections::BTreeSet;

use dohle_model::{BrokerId, TopicName};
use dohle_protocol::ErrorCode;
use dohle_protocol::messages::{DescribeGroupsRequest, ListGroupsRequest, MetadataRequest};
use dohle_protocol::mirrors::MirrorSeverity::{Error, Note, Warning};
use dohle_security::Operation;
use futures_util::{StreamExt, stream};

use super::report::{Report, StepError, require_success};
use super::{BROKERS_AT_ONCE, NAMES_PER_REQUEST, Selection};
use crate::source::{SourceCluster, metadata_request};

const HIDDEN: &str = "The source hides those on which the mirror lacks the permission Describe.";

pub(super) async fn check_topics(
    source: &SourceCluster,
    topics: &Selection<'_>,
    report: &Report,
) -> Result<(), StepError> {
    let patterns = &source.config().topics_include;
    report.add_list(
        Warning,
        "These patterns select no topics",
        &patterns.unmatched(topics.keys().copied()),
        HIDDEN,
    );

    if patterns.is_empty() {
        report.add(
            Warning,
            "No topic is mirrored, because topics.include is empty.",
        );
    }

    let names: Vec<_> = topics.keys().copied().map(TopicName::from).collect();
    let request = MetadataRequest {
        include_topic_authorized_operations: true,
        ..metadata_request(Some(&names))
    };

    let mut denied = Vec::new();
    let mut unknown = Vec::new();
    for topic in source.ask(None, &request).await?.topics {
        let permits =
            |operation: Operation| topic.topic_authorized_operations & (1 << operation.code()) != 0;
        match (permits(Operation::Read), permits(Operation::Describe)) {
            (true, _) => {}
            (false, true) => denied.extend(topic.name),
            (false, false) => unknown.extend(topic.name),
        }
    }

    let remedy = "Grant it at the source, or add them to topics.exclude.";
    report.add_list(
        Error,
        "The mirror lacks the permission Read on these topics",
        &denied,
        remedy,
    );
    report.add_list(
        Warning,
        "The source does not report the permissions on these topics",
        &unknown,
        "They need Read.",
    );

    Ok(())
}

/// Asks every broker, and returns the number of selected groups.
pub(super) async fn check_groups(
    source: &SourceCluster,
    report: &Report,
) -> Result<usize, StepError> {
    let patterns = &source.config().groups_include;

    let ask = |broker: BrokerId| async move {
        let reach = format!("reach broker {broker} of the source");
        let list = format!("list the groups of broker {broker}");
        report
            .step(Error, &reach, async {
                Ok(source.connection(Some(broker)).await?)
            })
            .await?;

        report
            .step(Warning, &list, groups_of(source, broker, report))
            .await
    };

    let mut answers = stream::iter(source.brokers())
        .map(ask)
        .buffer_unordered(BROKERS_AT_ONCE);
    let mut count = 0;
    let mut unmatched = patterns.unmatched(std::iter::empty());
    while let Some(groups) = answers.next().await {
        let groups = groups.unwrap_or_default();
        let unmatched_here =
            BTreeSet::from_iter(patterns.unmatched(groups.iter().map(String::as_str)));
        unmatched.retain(|pattern| unmatched_here.contains(pattern));
        count += groups.len();
    }

    match unmatched[..] {
        [".*"] => report.add(Note, format!("There are no groups to copy. {HIDDEN}")),
        _ => report.add_list(
            Warning,
            "These patterns select no groups",
            &unmatched,
            HIDDEN,
        ),
    }

    Ok(count)
}

/// The selected groups of a broker. Describe on the cluster lists all groups, but reading their offsets needs Describe
/// on each.
async fn groups_of(
    source: &SourceCluster,
    broker: BrokerId,
    report: &Report,
) -> Result<Vec<String>, StepError> {
    if source.config().groups_include.is_empty() {
        return Ok(Vec::new());
    }

    let listed = source
        .ask(Some(broker), &ListGroupsRequest::default())
        .await?;
    require_success(listed.error_code)?;

    let mut groups: Vec<_> = listed
        .groups
        .into_iter()
        .map(|group| group.group_id)
        .collect();
    groups.retain(|id| source.config().includes_group(id));

    let mut denied = Vec::new();
    for chunk in groups.chunks(NAMES_PER_REQUEST) {
        let request = DescribeGroupsRequest {
            groups: chunk.to_vec(),
            ..Default::default()
        };
        let mut described = source.ask(Some(broker), &request).await?.groups;
        described.retain(|group| group.error_code == ErrorCode::GroupAuthorizationFailed.code());
        denied.extend(
            chunk
                .iter()
                .filter(|id| described.iter().any(|group| group.group_id == **id)),
        );
    }

    let remedy = "Grant it at the source, or add them to groups.exclude.";
    report.add_list(
        Error,
        "The mirror lacks the permission Describe on these groups",
        &denied,
        remedy,
    );

    Ok(groups)
}
