//! That the savings of the search miss no step, and disturb no position.

use super::*;
use crate::tests::{BALANCE, cluster_with_giants};

#[test]
fn brokers_that_are_not_compared_again_have_nothing_to_swap() {
    for seed in 0..40 {
        let cluster = cluster_with_giants(seed, 10, [2, 4, 5, 6][seed as usize % 4], 6);
        let mut placement = Placement::of(&cluster, Departures::MakeRoom);
        let mut brokers = Brokers::new(&mut placement, BALANCE, 1);
        brokers.settle();
        brokers.last_pass = Default::default();

        assert!(
            !brokers.even_out_weights(Budget::NoCopies)
                && !brokers.even_out_weights(Budget::Copies),
            "{seed}"
        );
    }
}

#[test]
fn replicas_that_stay_keep_their_positions() {
    for seed in 0..20 {
        let cluster = cluster_with_giants(seed, 6, 0, 8);
        let placement = place(&cluster, BALANCE, 1).placement;
        for (old, new) in placement.original.iter().zip(&placement.current) {
            assert!(
                old.iter()
                    .zip(new)
                    .all(|(was, is)| was == is || !old.contains(is)),
                "{old:?} to {new:?}"
            );
        }
    }
}
