//! How much work the swaps take, and that the savings miss none.

use super::*;
use crate::plan;
use crate::tests::{BALANCE, cluster_with_giants};

/// The comparisons that settle a cluster with giants, if so many have been `spent` before.
fn comparisons(spent: usize) -> usize {
    let mut cluster = cluster_with_giants(1, 16, 0, 60);
    let mut placement = Placement::of(&cluster);
    let mut brokers = Brokers::new(&mut placement, BALANCE, 1);
    brokers.comparisons.set(spent);
    brokers.settle();
    let comparisons = brokers.comparisons.get() - spent;
    let moves = placement.moves();
    cluster.apply(&moves);
    assert!(
        plan(&cluster, BALANCE).moves.iter().all(|it| it.added_brokers(&cluster.partitions[it.partition]).count() == 0)
    );
    comparisons
}

#[test]
fn brokers_that_have_not_changed_are_not_compared_again() {
    let cluster = cluster_with_giants(1, 10, 0, 20);
    let mut placement = Placement::of(&cluster);
    let mut brokers = Brokers::new(&mut placement, BALANCE, 1);
    brokers.settle();
    brokers.comparisons.set(0);
    brokers.settle();
    assert_eq!(brokers.comparisons.get(), 0);
    brokers.last_pass = [[0; 2]; 2];
    brokers.settle();
    assert!(brokers.comparisons.get() > 0, "the giants leave no brokers uneven");
}

#[test]
fn brokers_that_are_not_compared_again_have_nothing_to_swap() {
    for seed in 0..40 {
        let cluster = cluster_with_giants(seed, 10, [2, 4, 5, 6][seed as usize % 4], 6);
        let mut placement = Placement::of(&cluster);
        let mut brokers = Brokers::new(&mut placement, BALANCE, 1);
        brokers.settle();
        brokers.last_pass = [[0; 2]; 2];
        assert!(!brokers.even_out_weights(Budget::NoCopies) && !brokers.even_out_weights(Budget::Copies), "{seed}");
    }
}

#[test]
fn long_search_settles_without_trading_crumbs() {
    let (thorough, brisk) = (comparisons(0), comparisons(THOROUGH_COMPARISONS));
    assert!(brisk * 5 <= thorough * 4, "{brisk} instead of {thorough}");
}
