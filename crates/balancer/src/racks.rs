//! How the replicas of a partition are spread over racks.

use std::collections::BTreeMap;

use dohle_model::BrokerId;

/// The racks of brokers. A broker without a rack counts for none.
#[derive(Clone, Debug, Default)]
pub struct Racks<'a> {
    of_broker: BTreeMap<BrokerId, &'a str>,
    /// The number of brokers in each rack.
    sizes: BTreeMap<&'a str, usize>,
}

impl<'a> Racks<'a> {
    /// Collects the racks from a list that has each broker once, with its `broker.rack`.
    pub fn new(brokers: impl IntoIterator<Item = (BrokerId, Option<&'a str>)>) -> Self {
        let of_broker: BTreeMap<_, _> = brokers
            .into_iter()
            .filter_map(|(id, rack)| Some((id, rack?)))
            .collect();
        let mut sizes = BTreeMap::new();
        of_broker
            .values()
            .for_each(|rack| *sizes.entry(*rack).or_default() += 1);

        Self { of_broker, sizes }
    }

    /// The number of racks.
    #[must_use]
    pub fn count(&self) -> usize {
        self.sizes.len()
    }

    /// The *spread* of a partition: the largest number of its replicas in one rack. Lower is better, and the least is
    /// 1.
    pub fn spread(&self, replicas: impl IntoIterator<Item = BrokerId>) -> usize {
        let racks = self.racks_of(replicas);
        racks
            .iter()
            .map(|rack| racks.iter().filter(|other| *other == rack).count())
            .max()
            .unwrap_or(1)
    }

    /// The lowest spread that these brokers allow for a partition with such replicas. Four replicas have 2 at two
    /// sites, but 3 if one site has a single broker.
    pub fn best_spread(&self, replicas: impl IntoIterator<Item = BrokerId>) -> usize {
        let count = self.racks_of(replicas).len();
        let places = |spread: usize| {
            self.sizes
                .values()
                .map(|size| spread.min(*size))
                .sum::<usize>()
        };

        (1..count)
            .find(|spread| places(*spread) >= count)
            .unwrap_or(count.max(1))
    }

    fn racks_of(&self, replicas: impl IntoIterator<Item = BrokerId>) -> Vec<&'a str> {
        replicas
            .into_iter()
            .filter_map(|id| self.of_broker.get(&id).copied())
            .collect()
    }
}
