//! When a partition has no leader because this replica has lost records that another one may have.

use dohle_metadata::features::ELIGIBLE_LEADER_REPLICAS;
use dohle_metadata::{Image, PartitionImage};
use dohle_model::{BrokerId, DirectoryId};

use crate::completeness::{Conduct, Situation, Wait, conduct};
use crate::partition::Partition;

/// Whether the controller compares the replicas' logs, without an operator, before it elects a last leader that has
/// had an unclean shutdown. Apache Kafka's controllers, which write no founding, do not.
pub(crate) fn compares_logs(cluster: &Image) -> bool {
    cluster.founding().is_some() && cluster.feature_level(ELIGIBLE_LEADER_REPLICAS).is_some()
}

/// The situation of the replica on the broker `local`, if it has reported a loss, and the partition has no leader.
fn situation_after_loss(
    local: BrokerId,
    image: &PartitionImage,
    cluster: &Image,
) -> Option<Situation> {
    if image.leader.is_some() || image.directory_of(local) != Some(DirectoryId::LOST) {
        return None;
    }

    let mut others = image
        .replicas
        .iter()
        .filter(|id| **id != local && cluster.broker(**id).is_some())
        .peekable();
    others.peek()?;

    if image.isr == [local] {
        Some(Situation::LastInSync)
    } else if image.last_known_elr != [local] {
        None
    } else if !compares_logs(cluster) {
        Some(Situation::LastLeaderWithoutComparison)
    } else if others.any(|id| !cluster.is_active(*id)) {
        // An eligible replica that is down may yet turn out to have lost its end, too.
        Some(Situation::LastLeaderWithoutOthers)
    } else {
        None
    }
}

/// What the partition waits for, if this replica has reported a loss, and would be elected as the last leader while
/// another one may have the lost records.
pub(crate) fn wait_after_loss(
    partition: &Partition,
    local: BrokerId,
    image: &PartitionImage,
    cluster: &Image,
) -> Option<Wait> {
    if partition.config().unclean_leader_election_enable {
        return None;
    }

    let situation = situation_after_loss(local, image, cluster)?;
    match conduct(partition.completeness(), situation) {
        Conduct::Waits(wait) => Some(wait),
        Conduct::GoesOn | Conduct::ReportsLoss | Conduct::Restores => None,
    }
}
