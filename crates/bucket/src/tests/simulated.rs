//! The simulated bucket and its faults.

use tokio::runtime::Builder;
use tokio::time::{Instant, advance};

use super::{assert_fails, keeps_the_contract};
use crate::Bucket as _;
use crate::simulated::{Faults, LATENESS_MAX, SimulatedBucket};

#[tokio::test(start_paused = true)]
async fn the_simulated_bucket_keeps_the_contract() {
    let bucket = SimulatedBucket::new(1);
    keeps_the_contract(&[bucket.clone(), bucket.clone()]).await;
    assert!(bucket.keys().is_empty());
}

#[tokio::test(start_paused = true)]
async fn each_fault_has_its_effect() {
    let none = Faults::default();
    for (faults, error, is_applied) in [
        (
            Faults {
                stalls: 100,
                ..none
            },
            "does not answer",
            false,
        ),
        (
            Faults {
                failures: 100,
                ..none
            },
            "an error",
            false,
        ),
        (
            Faults {
                lost_answers: 100,
                ..none
            },
            "lost",
            true,
        ),
        (
            Faults {
                self_conflicts: 100,
                ..none
            },
            "another writer",
            true,
        ),
        (
            Faults {
                late_writes: 100,
                ..none
            },
            "outage",
            false,
        ),
    ] {
        let bucket = SimulatedBucket::new(1);
        bucket.set_faults(faults);
        bucket.set_outage(error == "outage");
        assert_fails(bucket.put_if("k", "x".into(), None).await, error);

        advance(LATENESS_MAX).await;
        assert_eq!(
            (bucket.content("k").is_some(), bucket.counts().writes),
            (is_applied, 1),
            "{error}"
        );
    }
}

#[tokio::test(start_paused = true)]
async fn a_seed_repeats_its_run() {
    let run = async |seed| {
        let bucket = SimulatedBucket::new(seed);
        let started = Instant::now();
        let mut trace = Vec::new();
        bucket.set_faults(Faults::each(10));

        for key in 0..50 {
            trace.push((
                bucket.put(&key.to_string(), "x".into()).await,
                started.elapsed(),
                bucket.keys(),
            ));
        }

        trace
    };

    assert_eq!(run(1).await, run(1).await);
    assert_ne!(run(1).await, run(2).await);
}

#[test]
fn late_writes_outlive_their_runtime() {
    let runtime = || {
        Builder::new_current_thread()
            .enable_time()
            .start_paused(true)
            .build()
            .unwrap()
    };

    let survivor = runtime();
    let bucket = survivor.block_on(async { SimulatedBucket::new(1) });
    bucket.set_faults(Faults {
        late_writes: 100,
        ..Faults::default()
    });

    for key in 0..20 {
        assert_fails(
            runtime().block_on(bucket.put(&key.to_string(), "x".into())),
            "closed",
        );
    }

    assert!(bucket.keys().len() < 20);

    survivor.block_on(advance(LATENESS_MAX));
    assert_eq!(bucket.keys().len(), 20);
}
