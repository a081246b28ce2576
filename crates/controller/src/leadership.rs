//! Changes of leadership and ISR when a broker joins or leaves.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use dohle_metadata::{PartitionImage, TopicImage};
use dohle_model::{BrokerId, DirectoryId, PartitionIndex, TopicId};
use dohle_protocol::messages::ReportLogsRequest;
use dohle_protocol::records::metadata::MetadataRecord;

use crate::decision::{Context, RECORDS_MAX};
use crate::partition_change::{Election, PartitionChange};
use crate::sessions::Sessions;
use crate::unclean_election::ReplicaLogs;

/// The number of partitions for which the controller elects leaders on its own at a time, as in Kafka.
const UNCLEAN_ELECTIONS_MAX: usize = 1000;

/// Whether a broker leads any partition.
pub(crate) fn leads_any(context: &Context<'_>, broker: BrokerId) -> bool {
    context
        .image
        .partition_counts()
        .leaders
        .contains_key(&broker)
}

/// The partitions of which a broker is an in-sync or an eligible replica. The search costs nothing for a broker that
/// has left them all.
fn complete_replicas<'a>(
    context: &Context<'a>,
    broker: BrokerId,
) -> impl Iterator<Item = (&'a Arc<TopicImage>, PartitionIndex, &'a PartitionImage)> + use<'a> {
    let count = context
        .image
        .partition_counts()
        .complete_replicas
        .get(&broker)
        .copied()
        .unwrap_or(0);

    let is_complete = move |it: &PartitionImage| {
        it.isr.contains(&broker) || it.eligible_leader_replicas.contains(&broker)
    };
    context
        .image
        .partitions()
        .filter(move |(.., partition)| is_complete(partition))
        .take(count)
}

/// Removes a broker from every ISR and from all leaderships, because it is fenced, shutting down, or gone.
pub(crate) fn broker_leaves(context: &Context<'_>, broker: BrokerId) -> Vec<MetadataRecord> {
    leave_where(context, broker, |_| true)
}

/// Like [`broker_leaves`], for a broker that did not shut down cleanly. Its logs may lack records that were committed,
/// so it must not lead before it has followed another leader.
pub(crate) fn broker_returns_damaged(
    context: &Context<'_>,
    broker: BrokerId,
) -> Vec<MetadataRecord> {
    if !context.keeps_eligible_replicas() {
        return broker_leaves(context, broker);
    }

    let changes = complete_replicas(context, broker).filter_map(|(topic, index, partition)| {
        let election = allowed_election(context, topic);
        PartitionChange::new(context, topic, partition)
            .elect(election)
            .without_damaged(broker)
            .record(topic.id, index)
    });

    changes.map(MetadataRecord::from).collect()
}

/// Like [`broker_leaves`], but only for partitions in one of the broker's log directories.
pub(crate) fn directory_fails(
    context: &Context<'_>,
    broker: BrokerId,
    directory: DirectoryId,
) -> Vec<MetadataRecord> {
    leave_where(context, broker, |partition| {
        partition.directory_of(broker) == Some(directory)
    })
}

fn leave_where(
    context: &Context<'_>,
    broker: BrokerId,
    concerns: impl Fn(&PartitionImage) -> bool,
) -> Vec<MetadataRecord> {
    let concerned = complete_replicas(context, broker)
        .filter(|(_, _, partition)| partition.isr.contains(&broker) && concerns(partition));
    let changes = concerned.filter_map(|(topic, index, partition)| {
        let change = PartitionChange::new(context, topic, partition)
            .elect(allowed_election(context, topic))
            .without(broker);
        change.record(topic.id, index)
    });

    changes.map(MetadataRecord::from).collect()
}

/// Elects leaders for partitions without one, when a broker is about to be unfenced.
pub(crate) fn broker_returns(context: &Context<'_>, broker: BrokerId) -> Vec<MetadataRecord> {
    let changes = context
        .image
        .leaderless_partitions()
        .filter_map(|(topic, index, partition)| {
            let election = allowed_election(context, topic);
            PartitionChange::new(context, topic, partition)
                .elect(election)
                .with_returning(broker)
                .record(topic.id, index)
        });

    changes.map(MetadataRecord::from).collect()
}

/// Elects leaders for partitions without one, where an unclean election is allowed.
pub(crate) fn unclean_elections(context: &Context<'_>) -> Vec<MetadataRecord> {
    let allowed = context
        .image
        .leaderless_partitions()
        .filter(|(topic, ..)| context.allows_unclean_election(&topic.name));
    let changes = allowed.filter_map(|(topic, index, partition)| {
        PartitionChange::new(context, topic, partition)
            .elect(Election::Unclean)
            .record(topic.id, index)
    });

    changes
        .take(UNCLEAN_ELECTIONS_MAX)
        .map(MetadataRecord::from)
        .collect()
}

/// Holds the unclean elections that are allowed for the partitions of a report, unless they wait for other replicas.
pub(crate) fn elections_by_logs(
    context: &Context<'_>,
    sessions: &Sessions,
    logs: &mut ReplicaLogs,
    report: &ReportLogsRequest,
    now: Duration,
) -> Vec<MetadataRecord> {
    let reported = report
        .partitions
        .iter()
        .map(|it| (TopicId(it.topic_id), PartitionIndex(it.partition_index)));
    let changes = BTreeSet::from_iter(reported)
        .into_iter()
        .filter_map(|key @ (id, index)| {
            let topic = context.image.topic_by_id(id)?;
            let partition = topic
                .partition(index)
                .filter(|partition| partition.leader.is_none())?;

            let change = PartitionChange::new(context, topic, partition)
                .elect(allowed_election(context, topic));
            if !change.allows_unclean_election()
                || !partition.replicas.iter().any(|id| change.may_lead(*id))
            {
                return None;
            }

            let ranking = logs.rank(context, sessions, (key, &change), now).ok()?;
            change.by_logs(ranking).record(id, index)
        });

    changes
        .take(RECORDS_MAX)
        .map(MetadataRecord::from)
        .collect()
}

/// The kind of election permitted for a topic by default.
pub(crate) fn allowed_election(context: &Context<'_>, topic: &TopicImage) -> Election {
    if context.allows_unclean_election(&topic.name) {
        Election::Unclean
    } else {
        Election::Online
    }
}
