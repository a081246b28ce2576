//! Divides partitions among the members of a classic group, as its leader.

use std::collections::{BTreeMap, BTreeSet};

use crate::fetcher::PartitionName;
use crate::properties::Properties;

/// One of Kafka's assignors.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Assignor {
    Range,
    RoundRobin,
    Sticky,
    CooperativeSticky,
}

/// A member as the leader sees it.
pub(super) struct Subscriber {
    pub(super) topics: BTreeSet<String>,
    /// The member's former partitions. With the cooperative protocol, it goes on reading them during the rebalance.
    pub(super) owned: BTreeSet<PartitionName>,
    /// The generation in which the member got them; -1 if it does not say.
    pub(super) generation: i32,
}

/// The partitions of each subscriber, in the order of the subscribers.
type Shares = Vec<BTreeSet<PartitionName>>;

impl Assignor {
    /// The assignors in `partition.assignment.strategy`, or Java's default if it names none of Kafka's.
    pub(super) fn list(properties: &Properties, report: impl Fn(&str)) -> Vec<Self> {
        let classes = properties
            .get("partition.assignment.strategy")
            .unwrap_or_default()
            .split(',')
            .map(str::trim);

        let mut assignors = Vec::new();
        for class in classes.filter(|class| !class.is_empty()) {
            match class.strip_prefix("org.apache.kafka.clients.consumer.") {
                Some("RangeAssignor") => assignors.push(Self::Range),
                Some("RoundRobinAssignor") => assignors.push(Self::RoundRobin),
                Some("StickyAssignor") => assignors.push(Self::Sticky),
                Some("CooperativeStickyAssignor") => assignors.push(Self::CooperativeSticky),
                _ => report(&format!(
                    "{class} in partition.assignment.strategy has no effect: it is none of Kafka's assignors"
                )),
            }
        }

        if assignors.is_empty() {
            vec![Self::Range, Self::CooperativeSticky]
        } else {
            assignors
        }
    }

    /// The assignor's name in the protocol.
    pub(super) fn name(self) -> &'static str {
        match self {
            Self::Range => "range",
            Self::RoundRobin => "roundrobin",
            Self::Sticky => "sticky",
            Self::CooperativeSticky => "cooperative-sticky",
        }
    }

    /// Divides topics with these numbers of partitions.
    pub(super) fn divide(
        self,
        subscribers: &[Subscriber],
        counts: &BTreeMap<String, usize>,
    ) -> Shares {
        let mut shares = vec![BTreeSet::new(); subscribers.len()];
        let mut partitions = Vec::new();
        let mut turn = 0;
        for (topic, count) in counts {
            let members: Vec<usize> = readers_of(subscribers, topic).collect();
            let Some(first) = members.first() else {
                continue;
            };

            let mut of_topic = (0..).take(*count).map(|index| (topic.clone(), index));

            match self {
                // The first members get one more if the partitions do not divide evenly.
                Self::Range => {
                    for (place, member) in members.iter().enumerate() {
                        let size =
                            count / members.len() + usize::from(place < count % members.len());
                        shares[*member].extend(of_topic.by_ref().take(size));
                    }
                }
                Self::RoundRobin => {
                    for partition in of_topic {
                        let member = *members
                            .iter()
                            .find(|member| **member >= turn)
                            .unwrap_or(first);
                        shares[member].insert(partition);
                        turn = member + 1;
                    }
                }
                Self::Sticky | Self::CooperativeSticky => partitions.extend(of_topic),
            }
        }

        if partitions.is_empty() {
            return shares;
        }

        let owners = owners(subscribers);
        balance(subscribers, &owners, &partitions, &mut shares);

        if self == Self::CooperativeSticky {
            // A partition that moves has no reader until its owner has given it up and joins again.
            for (member, share) in shares.iter_mut().enumerate() {
                share.retain(|it| owners.get(it).is_none_or(|owner| *owner == member));
            }
        }

        shares
    }
}

fn readers_of(subscribers: &[Subscriber], topic: &str) -> impl Iterator<Item = usize> {
    (0..subscribers.len()).filter(move |member| subscribers[*member].topics.contains(topic))
}

/// The owner of each partition. If several members claim one, all but that of the latest generation have missed a
/// rebalance.
fn owners(subscribers: &[Subscriber]) -> BTreeMap<&PartitionName, usize> {
    let mut members: Vec<usize> = (0..subscribers.len()).collect();
    members.sort_by_key(|member| subscribers[*member].generation);

    let mut owners = BTreeMap::new();
    for member in members {
        owners.extend(
            subscribers[member]
                .owned
                .iter()
                .map(|partition| (partition, member)),
        );
    }

    owners
}

/// Leaves partitions with their owners, unless another reader of the topic has at least two fewer.
fn balance(
    subscribers: &[Subscriber],
    owners: &BTreeMap<&PartitionName, usize>,
    partitions: &[PartitionName],
    shares: &mut Shares,
) {
    let emptiest = |shares: &Shares, topic: &str| {
        readers_of(subscribers, topic).min_by_key(|it| shares[*it].len())
    };
    let mut free = Vec::new();
    for partition in partitions {
        match owners
            .get(partition)
            .copied()
            .filter(|owner| subscribers[*owner].topics.contains(&partition.0))
        {
            Some(owner) => {
                shares[owner].insert(partition.clone());
            }
            None => free.push(partition),
        }
    }

    for partition in free {
        if let Some(member) = emptiest(shares, &partition.0) {
            shares[member].insert(partition.clone());
        }
    }

    // Each move makes the shares more even, so this ends.
    loop {
        let mut fullest: Vec<usize> = (0..shares.len()).collect();
        fullest.sort_by_key(|member| std::cmp::Reverse(shares[*member].len()));

        let next = fullest.into_iter().find_map(|from| {
            shares[from].iter().find_map(|partition| {
                let to = emptiest(shares, &partition.0)
                    .filter(|to| shares[*to].len() + 1 < shares[from].len())?;
                Some((from, to, partition.clone()))
            })
        });

        let Some((from, to, partition)) = next else {
            return;
        };

        shares[from].remove(&partition);
        shares[to].insert(partition);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Divides `a` with four partitions and `b` with one. Each member has the letters of its topics, and the partitions
    /// of `a` that it owns. Later members have later generations.
    fn divided(assignor: Assignor, members: &[(&str, &[i32])]) -> Vec<String> {
        let subscriber = |((topics, owned), generation): (&(&str, &[i32]), i32)| Subscriber {
            generation,
            topics: topics.chars().map(String::from).collect(),
            owned: owned.iter().map(|index| ("a".to_owned(), *index)).collect(),
        };

        let counts = BTreeMap::from([("a".to_owned(), 4), ("b".to_owned(), 1)]);
        let shares = assignor.divide(
            &members.iter().zip(0..).map(subscriber).collect::<Vec<_>>(),
            &counts,
        );

        shares
            .iter()
            .map(|share| {
                share
                    .iter()
                    .map(|(topic, index)| format!("{topic}{index}"))
                    .collect()
            })
            .collect()
    }

    #[test]
    fn partitions_are_divided_into_ranges_or_in_turn() {
        let members: [(&str, &[i32]); 3] = [("ax", &[]), ("ab", &[]), ("ab", &[])];
        assert_eq!(divided(Assignor::Range, &members), ["a0a1", "a2b0", "a3"]);
        assert_eq!(
            divided(Assignor::RoundRobin, &members),
            ["a0a3", "a1b0", "a2"]
        );
    }

    #[test]
    fn sticky_partitions_stay_with_their_latest_owners() {
        assert_eq!(
            divided(Assignor::Sticky, &[("a", &[1, 3]), ("a", &[0, 2])]),
            ["a1a3", "a0a2"]
        );
        assert_eq!(
            divided(Assignor::Sticky, &[("a", &[0, 1, 2, 3]), ("a", &[2, 3])]),
            ["a0a1", "a2a3"]
        );
        assert_eq!(
            divided(Assignor::Sticky, &[("a", &[]), ("a", &[0, 1, 2, 3])]),
            ["a0a1", "a2a3"]
        );
    }

    #[test]
    fn cooperative_member_gets_a_partition_only_after_its_owner_has_given_it_up() {
        assert_eq!(
            divided(
                Assignor::CooperativeSticky,
                &[("a", &[]), ("a", &[0, 1, 2, 3])]
            ),
            ["", "a2a3"]
        );
        assert_eq!(
            divided(Assignor::CooperativeSticky, &[("a", &[]), ("a", &[2, 3])]),
            ["a0a1", "a2a3"]
        );
    }
}
