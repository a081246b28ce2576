//! The assignor `range`: cuts each topic into consecutive ranges, for its subscribers in a fixed order.

use dohle_model::PartitionIndex;

use super::{MemberSpec, TopicPool};
use crate::modern::partitions::Partitions;

pub(super) fn assign(members: &[MemberSpec<'_>], pools: &[TopicPool]) -> Vec<Partitions> {
    let mut targets = vec![Partitions::new(); members.len()];
    for pool in pools {
        // Static members keep their places when they return with other member ids.
        let mut order = pool.subscribers.clone();
        order.sort_by_key(|index| {
            (
                members[*index].instance_id.is_none(),
                members[*index].instance_id,
            )
        });

        for (topic, count) in &pool.topics {
            let mut numbers = 0..*count;
            for (place, index) in order.iter().enumerate().take(numbers.len()) {
                let share = numbers.len().div_ceil(order.len() - place);
                targets[*index].extend(
                    numbers
                        .by_ref()
                        .take(share)
                        .map(|number| (*topic, PartitionIndex(number))),
                );
            }
        }
    }

    targets
}
