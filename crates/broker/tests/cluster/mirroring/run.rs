//! One seed: an operator creates, pauses, stops and reverses a mirror, while clients work and faults strike.

use std::cell::{Cell, RefCell, RefMut};
use std::collections::BTreeMap;
use std::future::poll_fn;
use std::task::Poll;
use std::time::Duration;

use dohle_protocol::ErrorCode;
use dohle_seams::RandomnessExt;
use dohle_seams::simulated::SeededRandomness;
use futures_util::FutureExt;
use futures_util::future::join_all;
use tokio::time::sleep;
use tokio::{join, select};

use super::clients::{Clients, bookmark};
use super::model::{GENERATIONS, Model};
use crate::cases::{Cases, note};
use crate::faults::Fault;
use crate::site::{Layout, ONE, Partition, STEP, Site, THREE, simulate, until, wait_for};

/// An idempotent producer writes it, and the application reads it.
pub(super) const INPUT: Partition = ("orders", 0);
pub(super) const OUTPUT: Partition = ("orders", 1);
/// It has transactions, and is compacted.
pub(super) const LEDGER: Partition = ("ledger", 0);
pub(super) const PARTITIONS: [Partition; 3] = [INPUT, OUTPUT, LEDGER];
const TOPICS: [&str; 2] = [INPUT.0, LEDGER.0];
/// The group and the transactional id of the application.
pub(super) const APPLICATION: &str = "application";

/// The life of a generation.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Phase {
    #[default]
    Waiting,
    Working,
    Stopping,
    ConsumersEnd,
    ConsumersEnded,
    ProducersEnd,
    Ended,
}

#[derive(Default)]
pub(super) struct Progress {
    phase: Cell<Phase>,
    /// The last offset whose commit was confirmed to the application.
    pub(super) position: Cell<i64>,
    /// That of the producer of the input.
    pub(super) producer_id: Cell<i64>,
    pub(super) has_planned_stop: Cell<bool>,
}

impl Progress {
    pub(super) fn phase(&self) -> Phase {
        self.phase.get()
    }

    pub(super) fn advance_to(&self, phase: Phase) {
        self.phase.set(self.phase().max(phase));
    }

    /// Needs no waker, because a story is polled in each step.
    pub(super) async fn reaches(&self, phase: Phase) {
        poll_fn(|_| if self.phase() >= phase { Poll::Ready(()) } else { Poll::Pending }).await;
    }
}

pub(super) struct Run<'a> {
    pub(super) sites: [&'a Site<'a>; 2],
    pub(super) progress: [Progress; GENERATIONS],
    /// Those that are under way.
    pub(super) faults: RefCell<Vec<Fault>>,
    pub(super) is_healing: Cell<bool>,
    models: BTreeMap<Partition, RefCell<Model>>,
    randomness: SeededRandomness,
    cases: RefCell<Cases>,
}

/// Panics at the first violation.
pub(super) fn run(seed: u64) -> Cases {
    let randomness = SeededRandomness::new(!seed);
    let safe = Layout { properties: "min.insync.replicas=2\n", ..THREE };
    let layouts = [(); 2].map(|()| match randomness.below(16) {
        0..7 => ONE,
        7..12 => Layout { nodes: 2, ..ONE },
        12..15 => safe,
        _ => Layout { controllers: 3, ..safe },
    });
    simulate(seed, layouts, async |east, west| {
        tracing::info!(?layouts, "starting");
        let run = Run {
            sites: [east, west],
            progress: Default::default(),
            faults: RefCell::default(),
            is_healing: Cell::default(),
            models: PARTITIONS.map(|it| (it, RefCell::new(Model::new(it, it == LEDGER)))).into(),
            randomness,
            cases: RefCell::default(),
        };
        run.play(usize::try_from(seed % 4).unwrap()).await;
        run.count("simulated seconds", east.world().time().as_secs());
        run.cases.into_inner()
    })
}

impl<'a> Run<'a> {
    pub(super) fn below(&self, bound: u64) -> u64 {
        self.randomness.below(bound)
    }

    pub(super) fn one_in(&self, count: u64) -> bool {
        self.below(count) == 0
    }

    pub(super) fn pick<T: Clone>(&self, choices: &[T]) -> T {
        choices[usize::try_from(self.below(choices.len() as u64)).unwrap()].clone()
    }

    pub(super) async fn pause(&self, max_ms: u64) {
        sleep(STEP + Duration::from_millis(self.below(max_ms))).await;
    }

    pub(super) fn count(&self, case: &'static str, count: u64) {
        note(&mut self.cases.borrow_mut(), case, count);
    }

    pub(super) fn model(&self, partition: Partition) -> RefMut<'_, Model> {
        self.models[&partition].borrow_mut()
    }

    /// The cluster that writes a generation, and the one that mirrors it.
    pub(super) fn sites_of(&self, generation: usize) -> (&'a Site<'a>, &'a Site<'a>) {
        (self.sites[generation % 2], self.sites[1 - generation % 2])
    }

    /// After the creation of the mirror, the operator makes up to three changes: a stop, a reversal, and a stop.
    async fn play(&self, changes: usize) {
        let compacted = [("cleanup.policy", "compact"), ("segment.ms", "2500"), ("min.cleanable.dirty.ratio", "0.1")];
        self.sites[0].create_topic(INPUT.0, 2, &[("segment.ms", "5000")]).await;
        self.sites[0].create_topic(LEDGER.0, 1, &compacted).await;
        let last = changes.div_ceil(2);
        let clients = (0..=last).map(async |generation| {
            self.progress[generation].reaches(Phase::Working).await;
            Clients { run: self, site: self.sites_of(generation).0, generation }.work().boxed_local().await;
        });
        join!(self.operate(changes).boxed_local(), join_all(clients), self.disturb(), self.disturb());
        self.check_end(last, changes.is_multiple_of(2)).boxed_local().await;
    }

    async fn operate(&self, changes: usize) {
        self.progress[0].advance_to(Phase::Working);
        for generation in 0..=changes / 2 {
            self.pause(2500).await;
            if generation == 0 {
                self.create().await
            } else {
                self.reverse().await
            }
            select! {
                biased;
                () = self.follow(generation).boxed_local() => {}
                () = self.watch_mirror(generation).boxed_local() => {}
            }
            if changes > 2 * generation {
                self.stop(generation).boxed_local().await;
            }
        }
        self.is_healing.set(true);
        self.pause(2000).await;
        self.progress.iter().for_each(|progress| progress.advance_to(Phase::ProducersEnd));
    }

    async fn create(&self) {
        let (source, mirror) = self.sites_of(0);
        mirror.create_mirror(source, &[("mirror.num.replica.fetchers", self.pick(&["1", "2"]))]).await;
        wait_for(async || mirror.describe().await, |it| it.topics.len() == TOPICS.len()).await;
    }

    /// The producers of the former source are still at work, unless it was made read-only.
    async fn reverse(&self) {
        let ((source, mirror), former) = (self.sites_of(1), &self.progress[0]);
        former.advance_to(Phase::ConsumersEnd);
        former.reaches(Phase::ConsumersEnded).await;
        mirror.reverse(source, TOPICS.len(), true).await;
        former.advance_to(Phase::ProducersEnd);
        former.reaches(Phase::Ended).await;
        mirror.wait_for_topics(|topic| topic.has_caught_up).await;
        mirror.wait_for_offsets().await;
        self.count("reversals", 1);
    }

    async fn follow(&self, generation: usize) {
        let mirror = self.sites_of(generation).1;
        self.pause(if generation == 0 { 9000 } else { 3000 }).await;
        if self.one_in(3) {
            self.count("pauses", 1);
            mirror.pause().await;
            self.pause(2000).await;
            mirror.resume().await;
            self.pause(2000).await;
        }
    }

    async fn stop(&self, generation: usize) {
        let ((source, mirror), progress) = (self.sites_of(generation), &self.progress[generation]);
        let (is_planned, position) = (self.one_in(2), progress.position.get());
        progress.has_planned_stop.set(is_planned);
        progress.advance_to(Phase::Stopping);
        let stop = async {
            if is_planned {
                source.make_read_only(&TOPICS).await;
                return mirror.cut_over().await;
            }
            if self.one_in(5) {
                mirror.pause().await;
            }
            mirror.fail_over().await;
        };
        join!(stop, self.move_in_early(generation));
        self.count(if is_planned { "planned stops" } else { "forced stops" }, 1);
        let copied = self.check_stopped_mirror(generation).await;
        assert!(copied >= position || !is_planned, "the cut-over has the offset {copied} instead of {position}");
        self.progress[generation + 1].position.set(copied);
        self.progress[generation + 1].advance_to(Phase::Working);
    }

    /// Writes to the mirror as soon as it may, with the id and the first sequence numbers of a mirrored producer. Then
    /// commits an offset that no copy may overwrite.
    async fn move_in_early(&self, generation: usize) {
        let (mirror, id) = (self.sites_of(generation).1, self.progress[generation].producer_id.get());
        let values = ["early", "eager"].map(|value| format!("{}-{value}", generation + 1));
        let records = values.each_ref().map(String::as_str);
        let offset = until(async || {
            let answer = mirror.send(INPUT, Some((id, 0)), &records).await;
            assert_ne!(answer, Err(ErrorCode::OutOfOrderSequenceNumber), "4: the mirrored producer is still known");
            answer
        });
        let offset = offset.await;
        self.model(INPUT).note_acknowledged(generation + 1, offset, &records);
        until(async || mirror.commit(&bookmark(generation), INPUT, 0).await).await;
    }
}
