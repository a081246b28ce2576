//! Places the replicas of new partitions. They are striped across racks and brokers, so that leaders are spread evenly
//! over the live brokers, and the replicas of each partition over as many racks as possible.
//!
//! Racks take turns providing the leader, and so do the live brokers within a rack. A fenced broker can be a follower
//! but not a leader, and is only used if its rack has no live broker left.

use std::collections::BTreeMap;

use dohle_metadata::Image;
use dohle_model::BrokerId;
use dohle_seams::{Randomness, RandomnessExt};

/// A broker that can host new replicas.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Candidate {
    /// The id of the broker.
    pub id: BrokerId,
    /// The rack of the broker. All brokers without one count as one rack.
    pub rack: Option<String>,
    /// Whether the broker is not alive, and so cannot lead.
    pub fenced: bool,
}

/// The brokers that can host new replicas: all registered ones, except those with all log
/// directories cordoned (KIP-1066).
pub(crate) fn candidates(image: &Image) -> Vec<Candidate> {
    image
        .brokers()
        .filter(|broker| !broker.is_cordoned())
        .map(|broker| Candidate {
            id: broker.id,
            rack: broker.rack.clone(),
            fenced: broker.fenced,
        })
        .collect()
}

/// Why the brokers permit no placement, with Kafka's message.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum PlacementError {
    /// There are fewer candidates than replicas of a partition.
    #[error(
        "The target replication factor of {replication_factor} cannot be reached because only {brokers} broker(s) are \
         registered or some brokers have all their log directories cordoned."
    )]
    TooFewBrokers {
        /// The number of replicas.
        replication_factor: usize,
        /// The number of candidates.
        brokers: usize,
    },
    /// No candidate can lead.
    #[error("All brokers are currently fenced.")]
    AllFenced,
}

/// Places `partitions` partitions with `replication_factor` replicas each. The first replica of each is live.
///
/// # Errors
/// If the brokers do not permit this.
pub fn place(
    candidates: &[Candidate],
    partitions: usize,
    replication_factor: usize,
    randomness: &dyn Randomness,
) -> Result<Vec<Vec<BrokerId>>, PlacementError> {
    if replication_factor > candidates.len() {
        return Err(PlacementError::TooFewBrokers {
            replication_factor,
            brokers: candidates.len(),
        });
    }

    let live = candidates
        .iter()
        .filter(|candidate| !candidate.fenced)
        .count();
    if live == 0 {
        return Err(PlacementError::AllFenced);
    }

    let mut racks: BTreeMap<Option<&str>, Rack> = BTreeMap::new();
    for candidate in candidates {
        let rack = racks.entry(candidate.rack.as_deref()).or_default();
        let ring = if candidate.fenced {
            &mut rack.fenced
        } else {
            &mut rack.live
        };
        ring.brokers.push(candidate.id);
    }

    let mut stripes = Stripes {
        racks: racks.into_values().collect(),
        first: 0,
        placed: 0,
        live,
    };

    stripes.begin_anywhere(randomness);
    Ok((0..partitions)
        .map(|_| stripes.next(replication_factor, randomness))
        .collect())
}

/// Brokers that take turns.
#[derive(Debug, Default)]
struct Ring {
    brokers: Vec<BrokerId>,
    /// The index of the broker whose turn is next.
    start: usize,
    /// The number of brokers already used for the current partition.
    taken: usize,
}

impl Ring {
    fn next_broker(&mut self) -> Option<BrokerId> {
        if self.taken == self.brokers.len() {
            return None;
        }

        let broker = self.brokers[(self.start + self.taken) % self.brokers.len()];
        self.taken += 1;
        Some(broker)
    }

    /// Moves on to the next partition. The turn only advances if a broker of the ring was used.
    fn pass_on(&mut self) {
        if self.taken > 0 {
            self.taken = 0;
            self.start = (self.start + 1) % self.brokers.len();
        }
    }
}

#[derive(Debug, Default)]
struct Rack {
    live: Ring,
    fenced: Ring,
}

#[derive(Debug)]
struct Stripes {
    racks: Vec<Rack>,
    /// The index of the rack that provides the next leader.
    first: usize,
    /// The number of partitions placed since the last shuffle.
    placed: usize,
    /// The number of brokers that can lead.
    live: usize,
}

impl Stripes {
    fn rings(&mut self) -> impl Iterator<Item = &mut Ring> {
        self.racks
            .iter_mut()
            .flat_map(|rack| [&mut rack.live, &mut rack.fenced])
    }

    fn begin_anywhere(&mut self, randomness: &dyn Randomness) {
        self.first = below(randomness, self.racks.len());
        for ring in self.rings().filter(|ring| !ring.brokers.is_empty()) {
            ring.start = below(randomness, ring.brokers.len());
        }
    }

    fn next(&mut self, replication_factor: usize, randomness: &dyn Randomness) -> Vec<BrokerId> {
        if self.placed == self.live {
            // From here on, the same sets of replicas would repeat.
            self.placed = 0;
            shuffle(&mut self.racks, randomness);
            self.rings()
                .for_each(|ring| shuffle(&mut ring.brokers, randomness));
        }

        let count = self.racks.len();
        let order: Vec<usize> = (0..count).map(|step| (self.first + step) % count).collect();
        let (leading_rack, leader) = order
            .iter()
            .copied()
            .find_map(|rack| Some((rack, self.racks[rack].live.next_broker()?)))
            .expect("there is a live broker");
        let mut replicas = vec![leader];

        // The leader's rack has already contributed to the first round.
        let mut passed_over = Some(leading_rack);
        for rack in order.iter().copied().cycle() {
            if replicas.len() == replication_factor {
                break;
            }
            if passed_over == Some(rack) {
                passed_over = None;
                continue;
            }

            let rack = &mut self.racks[rack];
            replicas.extend(
                rack.live
                    .next_broker()
                    .or_else(|| rack.fenced.next_broker()),
            );
        }

        self.rings().for_each(Ring::pass_on);
        self.placed += 1;
        self.first = (self.first + 1) % count;
        replicas
    }
}

fn below(randomness: &dyn Randomness, bound: usize) -> usize {
    usize::try_from(randomness.below(bound as u64)).expect("the value is less than a usize")
}

fn shuffle<T>(items: &mut [T], randomness: &dyn Randomness) {
    for last in (1..items.len()).rev() {
        items.swap(last, below(randomness, last + 1));
    }
}
