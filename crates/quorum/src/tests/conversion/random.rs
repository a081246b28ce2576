//! Three or five voters are converted at random, in both directions, under crashes, cuts, interrupted commands and
//! changes of the voters.
//!
//! Throughout, an epoch has one leader, nothing committed is lost, and a broker accepts what each of our leaders sends.
//! Afterwards, the remedies of the refusals must lead all voters back to Apache Kafka, and from there to this broker.

use std::panic::{AssertUnwindSafe, catch_unwind};
use std::sync::Arc;
use std::time::Duration;

use dohle_protocol::messages::{AddRaftVoterRequest, RemoveRaftVoterRequest};
use futures_util::FutureExt;
use parking_lot::Mutex;
use tokio::time::timeout;

use super::{Cluster, History};
use crate::store::folder::Owner;
use crate::tests::chaos::founder;
use crate::tests::wire::Line;
use crate::tests::{CLUSTER_ID, simulate};
use crate::{MetadataFollower, ReleasedLog};

const FAULTS: u64 = 40;
/// The number of faults after which the direction of most conversions changes.
const FAULTS_PER_DIRECTION: u64 = 10;
/// The number of seeds in normal test runs.
const QUICK_SEEDS: u64 = 4;
/// The port of a broker.
const FOLLOWER: u16 = 9;

impl Cluster {
    fn below(&self, end: u64) -> u64 {
        self.randomness.next() % end
    }

    fn nodes(&self) -> Vec<u16> {
        self.machines.keys().copied().collect()
    }

    fn any_node(&self) -> u16 {
        u16::try_from(1 + self.below(self.machines.len() as u64)).unwrap()
    }

    /// Stops a voter in some way, and runs the command for the other side. The power may fail during the first attempt.
    async fn change_side(&mut self, node: u16, is_rough: bool) {
        if is_rough && self.below(3) == 0 {
            self.crash(node).await
        } else {
            self.stop(node).await
        }

        let disk = self.disk(node);
        let was_kafkas = self.owner(node) == Owner::Kafka;
        let run = || {
            if was_kafkas {
                self.adopt(node).map(|()| None)
            } else {
                self.release(node)
            }
        };

        let is_interrupted = is_rough && self.below(3) == 0;
        disk.fail_after(is_interrupted.then(|| self.below(60)));

        let mut result = run();
        disk.fail_after(None);

        if is_interrupted {
            disk.power_loss();
            if matches!(self.owner(node), Owner::Adopting | Owner::Releasing) {
                result = Ok(run().unwrap());
            }
        }

        self.log(&format!(
            "{} of {node}: {result:?}",
            if was_kafkas { "adoption" } else { "release" }
        ));
    }

    async fn change_voters(&mut self, node: u16) {
        self.log(&format!("voter {node} is added or removed"));
        self.kraft.change_voters(node);

        let Some(changes) = self
            .dohle_leader()
            .map(|(_, quorum)| quorum.service().changes)
        else {
            return;
        };

        let voter_id = node.into();
        let voter_directory_id = founder(node).directory.0;
        let voters = changes.voters();
        let limit = Duration::from_millis(10 + self.below(300));

        // The limit leaves some changes half done.
        if !voters.contains(&founder(node)) {
            let request = AddRaftVoterRequest {
                timeout_ms: 2000,
                voter_id,
                voter_directory_id,
                ..Default::default()
            };
            drop(timeout(limit, changes.respond(&request)).await);
        } else if voters.len() > 2 {
            drop(
                timeout(
                    limit,
                    changes.respond(&RemoveRaftVoterRequest {
                        cluster_id: None,
                        voter_id,
                        voter_directory_id,
                    }),
                )
                .await,
            );
        }
    }

    async fn fault(&mut self, is_towards_dohle: bool, is_dynamic: bool) {
        let node = self.any_node();

        match self.below(12) {
            0 => {
                self.log(&format!("crash of {node}"));
                self.crash(node).await;
            }
            1 => {
                self.log(&format!("{node} cut off"));
                for other in self.nodes() {
                    self.wire.cut(node, other);
                    self.wire.cut(other, node);
                }
            }
            2 => self.wire.cut(node, self.any_node()),
            3 => {
                self.kraft
                    .voters
                    .get_mut(&node)
                    .into_iter()
                    .for_each(|voter| voter.take_checkpoint());

                if let Some((quorum, _)) = self.dohle.get(&node) {
                    quorum.raft.trigger().snapshot().await.unwrap();
                }
            }
            4..=5 if is_dynamic => self.change_voters(node).await,
            6 => self.change_side(node, true).await,
            _ => {
                let from = if is_towards_dohle {
                    Owner::Kafka
                } else {
                    Owner::Dohle
                };

                let nodes = self.nodes();
                let mut in_turn = nodes
                    .iter()
                    .cycle()
                    .skip(node.into())
                    .take(nodes.len())
                    .copied();

                if let Some(node) = in_turn.find(|node| self.owner(*node) == from) {
                    self.change_side(node, true).await;
                }
            }
        }
    }

    /// Undoes some of the faults, or all.
    async fn heal(&mut self, all: bool) {
        for node in self.nodes() {
            for other in self.nodes() {
                if all || self.below(3) == 0 {
                    self.wire.mend(node, other);
                }
            }

            if all || self.below(4) > 0 {
                self.start(node).await;
            }
        }
    }

    /// Follows the remedy of every refusal, which is to start the voter again and to wait. Where the number of voters
    /// is even, neither side may have a majority, and then the released ones have to be adopted again.
    async fn release_all(&mut self) {
        for round in 0..8 {
            for node in self.nodes() {
                if round % 3 == 2 && !self.dohle.is_empty() && self.owner(node) == Owner::Kafka {
                    self.change_side(node, false).await;
                    self.start(node).await;
                }
            }

            for node in self.nodes() {
                if self.owner(node) == Owner::Dohle {
                    self.pass(30).await;
                    self.change_side(node, false).await;
                    self.start(node).await;
                }
            }
        }

        assert!(
            self.dohle.is_empty(),
            "these voters cannot be released: {:?}",
            self.dohle.keys()
        );
    }
}

async fn run(seed: u64, history: Arc<Mutex<History>>) {
    let is_dynamic = seed % 4 >= 2;
    let mut cluster = Cluster::new(
        seed,
        if seed.is_multiple_of(2) { 3 } else { 5 },
        is_dynamic,
        history,
    );

    cluster.wire.delay(
        seed,
        Duration::from_millis([1, 5, 30][usize::try_from(seed % 3).unwrap()]),
    );

    let link = Arc::new(Line {
        from: FOLLOWER,
        wire: Arc::clone(&cluster.wire),
    });
    let machine = &cluster.machines[&1];
    let broker = MetadataFollower::start(link, &machine.environment(), &machine.config, CLUSTER_ID);

    for fault in 0..FAULTS {
        for _ in 0..cluster.below(4) {
            cluster.pass(cluster.below(12)).await;
            cluster.change();
        }

        cluster
            .fault((fault / FAULTS_PER_DIRECTION).is_multiple_of(2), is_dynamic)
            .await;
        cluster.heal(false).await;
    }

    cluster.log("healing");
    cluster.heal(true).await;
    cluster.release_all().await;
    cluster.commit().await;
    cluster.pass(40).await;

    for node in cluster.nodes() {
        // One that has lost its vote is refused.
        cluster.change_side(node, false).await;
        cluster.start(node).await;
    }

    cluster.commit().await;
    assert!(
        cluster.dohle_leader().is_some(),
        "the last commit was not ours"
    );

    cluster.pass(20).await;

    assert_eq!(
        broker
            .failed()
            .now_or_never()
            .map(|failure| failure.to_string()),
        None
    );
    assert_eq!(
        broker.controller().image().metadata_offset(),
        cluster.history.lock().end()
    );

    for node in cluster.nodes() {
        cluster.crash(node).await;
    }
}

/// Returns the events of all seeds.
pub(crate) fn run_all(seeds: impl IntoIterator<Item = u64>, shows_events: bool) -> String {
    let mut failed = Vec::new();
    let mut events = String::new();
    for seed in seeds {
        let history = Arc::<Mutex<History>>::default();
        let result = catch_unwind(AssertUnwindSafe(|| {
            simulate(seed, run(seed, Arc::clone(&history)))
        }));
        let history = history.lock();

        if shows_events || result.is_err() {
            println!("{}", history.events);
        }

        let changes = history
            .leaders
            .values()
            .zip(history.leaders.values().skip(1))
            .filter(|(one, next)| one.1 != next.1);

        match result {
            Ok(()) => println!(
                "seed {seed} of conversions: {} leaders, {} change-overs",
                history.leaders.len(),
                changes.count()
            ),
            Err(_) => failed.push(seed),
        }

        events.push_str(&history.events);
    }

    assert!(
        failed.is_empty(),
        "these seeds failed: {failed:?}; to replay one: make simulate-quorum SEED={}",
        failed[0]
    );

    events
}

#[test]
fn at_most_one_side_commits_whatever_happens_to_the_voters() {
    let events = run_all(0..QUICK_SEEDS, false);
    let cases = [
        ReleasedLog::Restored { dropped: 0 },
        ReleasedLog::Checkpoint { dropped: 0 },
    ];
    for case in cases
        .map(|case| format!("{case:?}"))
        .into_iter()
        .chain(["not known to be committed".to_owned()])
    {
        assert!(events.contains(&case), "no seed has come to this: {case}");
    }
}
