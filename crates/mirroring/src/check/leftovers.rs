//! What stays behind at the source, and what arrives here with less protection.

use dohle_protocol::messages::{ListGroupsRequest, MetadataResponse};
use dohle_protocol::mirrors::MirrorSeverity::{Note, Warning};

use super::report::{Report, StepError, require_success};
use super::{Check, Selection};
use crate::coordinator::groups::topics_of_groups;
use crate::source::SourceCluster;

const REGULAR: &str = "They are regular expressions for whole names, such as 'private-.*'.";
/// The prefix of the groups of the console consumer, which belong to a tool that has run once.
const CONSOLE_GROUPS: &str = "console-consumer-";

pub(super) fn check_topics(check: &Check, metadata: &MetadataResponse, topics: &Selection<'_>) {
    let Check {
        here,
        source,
        report,
        ..
    } = check;

    let names = || {
        metadata
            .topics
            .iter()
            .filter(|topic| !topic.is_internal)
            .filter_map(|topic| topic.name.as_deref())
    };

    let unmatched = source.config().unmatched_topic_exceptions(names());
    report.add_list(
        Warning,
        "These patterns of topics.exclude match no topic",
        &unmatched,
        REGULAR,
    );

    let mut skipped: Vec<_> = names().filter(|name| !topics.contains_key(name)).collect();
    skipped.sort_unstable();
    report.add_list(
        Note,
        "These topics stay behind",
        &skipped,
        "topics.include or topics.exclude leaves them out.",
    );

    let brokers = here.image.brokers().count();
    let replica_count = |name: &str| match here.image.topic(name) {
        Some(topic) => topic
            .partitions()
            .map(|(_, partition)| partition.replicas.len())
            .min(),
        None => source
            .config()
            .replication_factor
            .map(|factor| usize::from(factor.unsigned_abs()))
            .or_else(|| {
                let counts = topics[name]
                    .partitions
                    .iter()
                    .map(|partition| partition.replica_nodes.len());
                counts.min().map(|count| count.min(brokers))
            }),
    };

    let usual = here
        .config
        .value("default.replication.factor")
        .to_string()
        .parse()
        .unwrap_or(1);
    let weak: Vec<_> = topics
        .keys()
        .filter(|name| replica_count(name).is_some_and(|count| count < usual))
        .collect();
    let subject = format!(
        "These topics have fewer replicas here than default.replication.factor, which is {usual}"
    );
    report.add_list(
        Warning,
        &subject,
        &weak,
        "Set mirror.replication.factor before they are created, or reassign them.",
    );
}

/// Warns of the excluded groups that read selected topics. A group without offsets begins where `auto.offset.reset`
/// says, which is usually the end.
pub(super) async fn check_groups(
    source: &SourceCluster,
    topics: &Selection<'_>,
    report: &Report,
) -> Result<(), StepError> {
    let mut all = Vec::new();
    let mut readers = Vec::new();
    for broker in source.brokers() {
        let mut listed = source
            .ask(Some(broker), &ListGroupsRequest::default())
            .await?;
        require_success(listed.error_code)?;

        all.extend(listed.groups.iter().map(|group| group.group_id.clone()));
        listed.groups.retain(|it| {
            !source.config().includes_group(&it.group_id)
                && !it.group_id.starts_with(CONSOLE_GROUPS)
        });

        for (id, read) in topics_of_groups(source, broker, listed.groups).await? {
            if read.iter().any(|name| topics.contains_key(name.as_str())) {
                readers.push(id);
            }
        }
    }

    readers.sort_unstable();

    let remedy = "groups.include or groups.exclude leaves them out, so they get no offsets here.";
    report.add_list(
        Warning,
        "These groups read selected topics, and stay behind",
        &readers,
        remedy,
    );

    let unmatched = source
        .config()
        .unmatched_group_exceptions(all.iter().map(String::as_str));
    report.add_list(
        Warning,
        "These patterns of groups.exclude match no group",
        &unmatched,
        REGULAR,
    );

    Ok(())
}
