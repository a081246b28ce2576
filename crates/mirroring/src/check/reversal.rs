//! Decides which topics of this cluster can follow the cluster that has once mirrored them.

use std::collections::BTreeMap;

use dohle_model::TopicId;
pub(super) use dohle_protocol::messages::check_mirror_response::ReversibleTopic;
use dohle_protocol::messages::describe_mirrors_response::DescribedTopic;
use dohle_protocol::messages::metadata_response::MetadataResponseTopic;
use dohle_protocol::mirrors::MirrorState;

use super::Selection;
use crate::metadata_sync::SyncTarget;

/// A reason has whole sentences.
type Verdict = Result<ReversibleTopic, &'static str>;

/// Judges the selected topics that the other cluster has copied from this one, unless they are deleted here or follow
/// a mirror already.
pub(super) fn judge<'a>(
    here: &SyncTarget<'_>,
    copies: &'a [DescribedTopic],
    topics: &Selection<'_>,
) -> BTreeMap<&'a str, Verdict> {
    let judged = copies.iter().filter(|copy| copy.source_cluster_id == here.cluster_id).filter_map(|copy| {
        let (own, there) = (here.image.topic(&copy.name)?, topics.get(copy.name.as_str())?);
        let follows = here.image.mirrors().topic(own.id).is_some_and(|topic| topic.state.follows_source());
        let epochs: Vec<_> = own.partitions().map(|(_, partition)| partition.leader_epoch.0).collect();
        (!follows).then(|| (copy.name.as_str(), judge_topic(own.id, &epochs, copy, there)))
    });
    judged.collect()
}

/// `id` and `leader_epochs` are those of the topic in this cluster.
pub(super) fn judge_topic(
    id: TopicId,
    leader_epochs: &[i32],
    copy: &DescribedTopic,
    there: &MetadataResponseTopic,
) -> Verdict {
    if copy.state != MirrorState::Stopped.code() {
        return Err("The other cluster still mirrors it. Stop it there, or leave it out.");
    }
    if copy.source_topic_id != id.0 || copy.topic_id != there.topic_id {
        return Err("The other cluster has mirrored another topic of this name. Delete it here to copy it anew.");
    }
    if leader_epochs.iter().any(|epoch| *epoch >= copy.base_epoch) {
        return Err("It has reached the leader epochs of the other cluster. Delete it here to copy it anew.");
    }
    if leader_epochs.len() > there.partitions.len() {
        return Err("It has more partitions here than in the other cluster. Add them there.");
    }
    Ok(ReversibleTopic {
        name: copy.name.clone(),
        topic_id: id.0,
        source_topic_id: copy.topic_id,
        source_leader_epoch: there.partitions.iter().map(|it| it.leader_epoch).fold(copy.base_epoch, i32::max),
        source_base_epoch: copy.base_epoch,
        stopped_at_ms: copy.changed_at_ms,
        mirrored_end_sum: copy.mirrored_end_sum,
    })
}
