//! Automatic balancing (`auto.balance.*`).
//!
//! The [`Balancer`] examines all partitions and plans, so it runs beside the controller's task, on committed metadata.
//! The controller only carries out its small [`BalanceStep`]s, and checks each against the current metadata. What a
//! successor must know is in the metadata, as the [`BalanceRun`].

mod balancer;
mod deadlines;
mod history;
mod journal;
mod loads;
mod pauses;
mod step;
mod survey;

use dohle_metadata::dohle_state::{BalanceRun, Move, PartitionKey, Trigger};
use dohle_metadata::{Image, PartitionImage, TopicImage};
use dohle_model::BrokerId;

pub use balancer::Balancer;
pub use dohle_balancer::room_bytes;
pub use loads::LoadReports;
pub use step::BalanceStep;

use crate::partition_reassignments::is_in_progress;

/// The maximum number of partitions that a line of the log names.
const NAMED_MAX: usize = 50;

fn find(image: &Image, (topic, index): PartitionKey) -> Option<(&TopicImage, &PartitionImage)> {
    let topic = image.topic_by_id(topic)?;
    Some((topic, topic.partition(index)?))
}

/// The names of the first of these partitions, for the log.
fn names<'a>(image: &Image, keys: impl IntoIterator<Item = &'a PartitionKey>) -> Vec<String> {
    let name = |key: &PartitionKey| Some(format!("{}-{}", find(image, *key)?.0.name, key.1));
    keys.into_iter().filter_map(name).take(NAMED_MAX).collect()
}

/// The moves of a run that are being copied.
fn copying<'a>(
    image: &'a Image,
    run: &'a BalanceRun,
) -> impl Iterator<Item = (&'a PartitionKey, &'a Move)> {
    run.moves
        .iter()
        .filter(|(key, _)| is_being_copied(image, **key))
}

/// Whether a partition is being moved, and has a leader to copy from. A move without a leader may wait for ever, and
/// does not hold up other moves.
fn is_being_copied(image: &Image, key: PartitionKey) -> bool {
    find(image, key)
        .is_some_and(|(_, partition)| is_in_progress(partition) && partition.leader.is_some())
}

/// The replicas of a partition once its reassignment, if it has one, is complete.
fn target_of(partition: &PartitionImage) -> impl Iterator<Item = BrokerId> {
    partition
        .replicas
        .iter()
        .copied()
        .filter(|id| !partition.removing_replicas.contains(id))
}

fn heads_for(partition: &PartitionImage, replicas: &[BrokerId]) -> bool {
    target_of(partition).eq(replicas.iter().copied())
}

/// Whether a topic's own `auto.balance.enable` keeps its replicas where they are. It does not keep them on an absent
/// broker.
fn is_exempt(image: &Image, topic: &TopicImage, trigger: Option<Trigger>) -> bool {
    let own = image.topic_override(&topic.name, "auto.balance.enable");
    trigger != Some(Trigger::AbsentBroker)
        && own.is_some_and(|value| value.trim().eq_ignore_ascii_case("false"))
}

/// Whether a broker may get replicas.
fn is_open(image: &Image, id: BrokerId) -> bool {
    image
        .broker(id)
        .is_some_and(|broker| broker.is_active() && !broker.is_cordoned())
}
