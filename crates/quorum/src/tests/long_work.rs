//! The heartbeats of the quorum go on while a large cluster's controller decides.

use std::time::Duration;

use tokio::time::Instant;

use super::voters::{create, leader, machines, start_all, wait_for_equal_images};
use super::{join, simulate};

#[test]
fn decision_that_takes_longer_than_the_lease_is_committed_without_an_election() {
    const DECISION_TIME: Duration = Duration::from_secs(5);

    simulate(1, async {
        let mut machines = machines(1);
        for machine in &mut machines {
            machine.work_max = Duration::from_millis(1);
            machine.decision_time = DECISION_TIME;
        }

        let quorums = start_all(&mut machines).await;
        let active = quorums[leader(&quorums).await].as_ref().unwrap();
        let term = *active.active_in().borrow();
        join(&active.controller(), 1).await;

        let began = Instant::now();

        for name in ["a", "b", "c", "d"] {
            create(Some(active), name).await;
        }

        assert!(
            began.elapsed() < DECISION_TIME,
            "a small cluster decides at once"
        );

        create(Some(active), "large").await;
        assert!(
            began.elapsed() >= DECISION_TIME,
            "the decision was made on the control runtime"
        );
        assert_eq!(*active.active_in().borrow(), term);

        wait_for_equal_images(&quorums).await;
    });
}
