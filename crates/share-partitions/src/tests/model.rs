//! Random histories of a window, checked against a map from each offset to what members and the share coordinator know
//! of it.
//!
//! Writes fail with and without an effect, leaders change, the log is compacted and loses its start. No record may be
//! lost, be with two members under valid locks, exceed the delivery limit, or come again after its end was confirmed.
//! One that was accepted becomes no dead letter of the same leader, whatever happens to the write. Half of the groups
//! have pauses: no record comes before its pause is over, and none that is paused keeps a fetch from new records.
//!
//! The topics of the state and of the dead letters are down at times, and letters are given up. Groups are reset and
//! deleted without the knowledge of their window, which must notice that.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::RangeInclusive;
use std::time::Duration;

use dohle_model::Offset;
use dohle_seams::simulated::SeededRandomness;

use super::{BACKOFF, SETTINGS, batch, read};
use crate::AcknowledgeType::{Accept, Gap, Reject, Release, Renew};
use crate::{
    AcknowledgeType, AcknowledgementBatch, Acknowledgements, AcquireLimits, AcquireMode,
    DeadLetterRange, DeliveryState, LogBatch, Settings, StateBatch, StateWrite, Window,
};

const SEEDS: u64 = 500;
const STEPS: usize = 400;
const BATCH_RECORDS_MAX: i64 = 8;
const MEMBERS: [&str; 3] = ["a", "b", "c"];

/// A delivery that has not ended.
#[derive(Clone, Copy, Debug)]
struct Delivery {
    member: &'static str,
    expires: Duration,
    count: i16,
    /// What the member has said, and whether that is part of the running write.
    acknowledged: Option<(AcknowledgeType, bool)>,
    /// What it has said in a write that has failed.
    unwritten: Option<AcknowledgeType>,
}

/// The pause after `count` deliveries.
fn pause(settings: &Settings, count: i16) -> Duration {
    let seconds = [2, 6, 18].get(count as usize - 1).copied().unwrap_or(20);
    if settings.backoff.is_on() {
        Duration::from_secs(seconds)
    } else {
        Duration::ZERO
    }
}

/// The state that a share coordinator keeps.
#[derive(Debug, Default)]
struct Coordinator {
    start_offset: Option<Offset>,
    states: BTreeMap<i64, (i16, DeliveryState)>,
}

impl Coordinator {
    fn apply(&mut self, write: &StateWrite) {
        self.start_offset = self.start_offset.max(Some(write.start_offset));

        for batch in &write.batches {
            for offset in batch.first_offset.0..=batch.last_offset.0 {
                let written = (batch.delivery_count, batch.state);
                self.states
                    .entry(offset)
                    .and_modify(|state| *state = written.max(*state))
                    .or_insert(written);
            }
        }
    }

    fn batches(&self) -> Vec<StateBatch> {
        let mut batches: Vec<StateBatch> = Vec::new();
        for (&offset, &(delivery_count, state)) in
            self.states.range(self.start_offset.unwrap_or_default().0..)
        {
            let offset = Offset(offset);

            match batches.last_mut() {
                Some(last)
                    if (last.last_offset.plus(1), last.delivery_count, last.state)
                        == (offset, delivery_count, state) =>
                {
                    last.last_offset = offset;
                }
                _ => batches.push(StateBatch {
                    first_offset: offset,
                    last_offset: offset,
                    state,
                    delivery_count,
                }),
            }
        }

        batches
    }
}

struct History {
    seed: u64,
    random: SeededRandomness,
    settings: Settings,
    now: Duration,
    log: Vec<LogBatch>,
    log_start: i64,
    log_end: i64,
    window: Window,
    write: Option<StateWrite>,
    sending: Vec<DeadLetterRange>,
    coordinator: Coordinator,
    is_state_topic_down: bool,
    is_dead_letter_topic_down: bool,
    /// Where the group has begun, after its last reset or deletion.
    first_offset: i64,
    /// How many resets and deletions the window has noticed.
    noticed_changes: usize,
    deliveries: BTreeMap<i64, Delivery>,
    /// The latest delivery count under the current leader.
    counts: BTreeMap<i64, i16>,
    /// When the latest pause of an offset ends.
    pauses: BTreeMap<i64, Duration>,
    /// The offsets whose end was confirmed to a member.
    confirmed: BTreeSet<i64>,
    /// The offsets that a member has accepted or called a gap, even without a confirmation.
    accepted: BTreeSet<i64>,
    /// The offsets without data that the current leader has delivered.
    markers: BTreeSet<i64>,
    /// The offsets whose acceptance is the last word that the current leader has heard.
    last_accepted: BTreeSet<i64>,
    /// The offsets that were rejected, or delivered for the last time.
    discarded: BTreeSet<i64>,
    /// The offsets whose letters were written or given up.
    dead_letters: BTreeSet<i64>,
}

impl History {
    fn new(seed: u64) -> Self {
        let random = SeededRandomness::new(seed);
        let settings = Settings {
            delivery_count_limit: 2 + (random.next() % 6) as i16,
            max_record_locks: 5 + (random.next() % 60) as u32,
            has_dead_letter_queue: random.next().is_multiple_of(2),
            backoff: if seed.is_multiple_of(2) {
                BACKOFF
            } else {
                SETTINGS.backoff
            },
            ..SETTINGS
        };

        Self {
            seed,
            random,
            settings,
            now: Duration::ZERO,
            log: Vec::new(),
            log_start: 0,
            log_end: 0,
            window: Window::restore(Offset(0), &[], &settings),
            write: None,
            sending: Vec::new(),
            coordinator: Coordinator {
                start_offset: Some(Offset(0)),
                ..Coordinator::default()
            },
            is_state_topic_down: false,
            is_dead_letter_topic_down: false,
            first_offset: 0,
            noticed_changes: 0,
            deliveries: BTreeMap::new(),
            counts: BTreeMap::new(),
            pauses: BTreeMap::new(),
            confirmed: BTreeSet::new(),
            accepted: BTreeSet::new(),
            markers: BTreeSet::new(),
            last_accepted: BTreeSet::new(),
            discarded: BTreeSet::new(),
            dead_letters: BTreeSet::new(),
        }
    }

    fn below(&self, bound: i64) -> i64 {
        (self.random.next() % bound.unsigned_abs()) as i64
    }

    fn pick<T: Copy>(&self, choices: &[T]) -> T {
        choices[self.below(choices.len() as i64) as usize]
    }

    fn step(&mut self) {
        let member = self.pick(&MEMBERS);

        match self.below(103) {
            0..12 => self.produce(),
            12..37 => self.fetch(member),
            37..60 => self.acknowledge_own(member),
            60..63 => {
                let first = self.window.start_offset().0 + self.below(20);
                self.acknowledge(member, first..=first + self.below(3), &[Accept]);
            }
            63..84 => self.write(self.below(if self.is_state_topic_down { 2 } else { 8 })),
            84..90 => self.pass(Duration::from_secs(self.below(25).unsigned_abs())),
            90..95 if self.is_dead_letter_topic_down => {
                self.sending.extend(self.window.begin_dead_letters())
            }
            90..95 => self.send_dead_letters(),
            95 | 96 => self.close_session(member),
            97 => self.change_leader(),
            100 => self.is_state_topic_down = self.below(4) == 0,
            101 => self.is_dead_letter_topic_down = self.below(3) == 0,
            102 if self.below(3) == 0 => self.replace_state(None),
            102 => self.replace_state(Some(Offset(
                (self.window.start_offset().0 + self.below(20) - 12).clamp(0, self.log_end),
            ))),
            // Compaction keeps the last batch.
            98 if self.log.len() > 1 => {
                self.log
                    .remove(self.below(self.log.len() as i64 - 1) as usize);
            }
            _ => self.log_start = self.log_end.min(self.log_start + self.below(25)),
        }
    }

    fn produce(&mut self) {
        let last = self.log_end + self.below(BATCH_RECORDS_MAX);
        let kind = self.below(10);
        self.log.push(LogBatch {
            is_aborted: kind == 0,
            has_data: kind != 1,
            ..batch(self.log_end, last)
        });
        self.log_end = last + 1;
    }

    fn batch_of(&self, offset: i64) -> Option<&LogBatch> {
        self.log
            .iter()
            .find(|batch| (batch.base_offset.0..=batch.last_offset.0).contains(&offset))
    }

    fn fetch(&mut self, member: &'static str) {
        let mode = self.pick(&[AcquireMode::BatchOptimized, AcquireMode::RecordLimit]);
        let max_records = 1 + self.below(20) as i32;
        let batch_size = self.below(12) as i32;
        let limits = AcquireLimits {
            mode,
            max_records,
            batch_size,
            has_other_records: self.below(8) == 0,
        };

        self.window.advance_to_log_start(Offset(self.log_start));

        let Some(plan) = self
            .window
            .plan_fetch(&limits, Offset(self.log_end), &self.settings)
        else {
            let summary = self.window.summary();
            // Finished records count until they are written.
            let is_full =
                summary.in_flight - summary.paused >= self.settings.max_record_locks.into();
            assert!(
                is_full && !(self.settings.backoff.is_on() && self.window.is_idle()),
                "seed {}",
                self.seed
            );

            return;
        };

        let batches = read(&self.log, plan);
        // A limit on the bytes may cut the read short.
        let batches = &batches[..batches.len().min(1 + self.below(6) as usize)];
        let read = (plan.fetch_offset, batches);
        let acquired = self
            .window
            .acquire(&member.into(), &limits, read, self.now, &self.settings);
        let seed = self.seed;

        // In the turn of unthrottled records, a throttled part of the same batch still comes first.
        let has_taken_earlier = acquired
            .first()
            .is_some_and(|records| records.first_offset < plan.fetch_offset);
        if !batches.is_empty() && !limits.has_other_records && !has_taken_earlier {
            assert_ne!(
                self.window.next_fetch_offset(&self.settings),
                Some(plan.fetch_offset),
                "seed {seed}: stuck"
            );
        }

        let total: i64 = acquired.iter().map(|records| records.count()).sum();
        assert!(
            mode == AcquireMode::BatchOptimized || total <= limits.max_records.into(),
            "seed {seed}"
        );
        assert!(
            acquired
                .windows(2)
                .all(|pair| pair[0].last_offset < pair[1].first_offset),
            "seed {seed}"
        );

        for offset in acquired
            .iter()
            .flat_map(|records| records.first_offset.0..=records.last_offset.0)
        {
            if self.batch_of(offset).is_some_and(|batch| !batch.has_data) {
                assert!(
                    self.markers.insert(offset),
                    "seed {seed}: the marker {offset} comes again"
                );
            }
        }

        if self.below(12) == 0 {
            return self.window.take_back(member, &acquired);
        }

        let is_alone = total == 1 && !limits.has_other_records;
        for records in acquired {
            let count = records.delivery_count;
            let limit = self.settings.delivery_count_limit;
            assert!(count <= limit, "seed {seed}: {records:?} exceeds the limit");
            assert!(
                count < limit || limit == 2 || is_alone,
                "seed {seed}: {records:?} is not alone"
            );

            for offset in (records.first_offset.0..=records.last_offset.0)
                .filter(|it| !self.markers.contains(it))
            {
                assert!(
                    !self.confirmed.contains(&offset),
                    "seed {seed}: {offset} comes again"
                );
                assert!(
                    !self.last_accepted.contains(&offset),
                    "seed {seed}: {offset} was accepted"
                );
                assert!(
                    self.pauses.get(&offset) <= Some(&self.now),
                    "seed {seed}: {offset} is paused"
                );
                assert!(
                    self.batch_of(offset).is_none_or(|batch| !batch.is_aborted),
                    "seed {seed}: {offset}"
                );

                let expires = self.now + self.settings.lock_duration;
                let delivery = Delivery {
                    member,
                    expires,
                    count,
                    acknowledged: None,
                    unwritten: None,
                };

                let other = self.deliveries.insert(offset, delivery);
                assert!(
                    other.is_none(),
                    "seed {seed}: {offset} is still with {other:?}"
                );

                let before = self.counts.insert(offset, count);
                assert!(
                    before.is_none_or(|before| before + 1 == count),
                    "seed {seed}: {offset} after {before:?}"
                );

                if count == limit {
                    self.discarded.insert(offset);
                }
            }
        }
    }

    fn holds(&self, member: &str, offset: i64) -> bool {
        self.deliveries
            .get(&offset)
            .is_some_and(|it| it.member == member && it.acknowledged.is_none())
    }

    fn may_acknowledge(&self, member: &str, offset: i64) -> bool {
        self.holds(member, offset) || self.markers.contains(&offset)
    }

    fn acknowledge_own(&mut self, member: &'static str) {
        let held: Vec<_> = self
            .deliveries
            .keys()
            .copied()
            .filter(|offset| self.holds(member, *offset))
            .collect();

        if held.is_empty() {
            return;
        }

        let first = if self.below(2) == 0 {
            held[0]
        } else {
            self.pick(&held)
        };
        let count = (first..=first + self.below(20))
            .take_while(|offset| self.may_acknowledge(member, *offset))
            .count();

        let kinds = [
            Accept, Accept, Accept, Release, Release, Release, Reject, Renew, Gap,
        ];
        let types: Vec<_> = (0..self.pick(&[1, count]))
            .map(|_| self.pick(&kinds))
            .collect();
        self.acknowledge(member, first..=first + count as i64 - 1, &types);
    }

    fn acknowledge(
        &mut self,
        member: &'static str,
        offsets: RangeInclusive<i64>,
        types: &[AcknowledgeType],
    ) {
        let first_offset = Offset(*offsets.start());
        let last_offset = Offset(*offsets.end());
        let codes = types.iter().map(|kind| *kind as i8).collect();
        let batch = AcknowledgementBatch {
            first_offset,
            last_offset,
            types: codes,
        };
        let acknowledgements = Acknowledgements::new(vec![batch], true).unwrap();
        let start = self.window.start_offset().0;
        let is_valid = offsets
            .clone()
            .all(|offset| offset < start || self.may_acknowledge(member, offset));

        let result = self
            .window
            .acknowledge(member, &acknowledgements, self.now, &self.settings);

        // With pauses, finished records may have been joined with a marker.
        let is_unknown =
            |offset| !self.deliveries.contains_key(&offset) && !self.markers.contains(&offset);
        let may_pass = self.settings.backoff.is_on()
            && !self.markers.is_empty()
            && offsets.clone().any(is_unknown);
        let is_right = result.is_ok() == is_valid || (result.is_ok() && may_pass);
        assert!(
            is_right,
            "seed {}: {acknowledgements:?} of {member}: {result:?}",
            self.seed
        );

        if result.is_err() {
            return;
        }

        for (offset, &kind) in offsets.zip(types.iter().cycle()) {
            let Some(delivery) = self.deliveries.get_mut(&offset) else {
                continue;
            };

            delivery.unwritten = None;
            self.last_accepted.remove(&offset);
            if matches!(kind, Accept | Gap) {
                self.last_accepted.insert(offset);
            }

            match kind {
                _ if offset < start => {
                    self.deliveries.remove(&offset);
                }
                Renew => delivery.expires = self.now + self.settings.lock_duration,
                _ => delivery.acknowledged = Some((kind, false)),
            }

            match kind {
                Accept | Gap => {
                    self.accepted.insert(offset);
                }
                Reject => {
                    self.discarded.insert(offset);
                }
                Release | Renew => {}
            }
        }
    }

    fn close_session(&mut self, member: &str) {
        self.window.release_all(member, &self.settings);

        for delivery in self
            .deliveries
            .values_mut()
            .filter(|delivery| delivery.member == member)
        {
            delivery
                .acknowledged
                .get_or_insert((delivery.unwritten.unwrap_or(Release), false));
        }
    }

    /// Begins a write, or ends the running one. With `fate` 0 it is lost, and with 1 its response is.
    fn write(&mut self, fate: i64) {
        let Some(write) = self.write.take() else {
            self.write = self.window.begin_write();

            for (_, is_writing) in self
                .deliveries
                .values_mut()
                .filter_map(|it| it.acknowledged.as_mut())
            {
                *is_writing = self.write.is_some();
            }

            return;
        };

        if fate != 0 {
            self.coordinator.apply(&write);
        }

        let is_written = fate > 1;
        self.window.end_write(is_written, self.now, &self.settings);

        let is_own = self
            .window
            .is_stored_as(self.coordinator.start_offset, &self.coordinator.batches());
        assert!(
            is_own,
            "seed {}: the window does not know its stored state",
            self.seed
        );

        self.deliveries.retain(|offset, delivery| {
            let Some((kind, _)) = delivery.acknowledged.take_if(|(_, is_writing)| *is_writing)
            else {
                return true;
            };

            let is_final = kind != Release || delivery.count >= self.settings.delivery_count_limit;
            if is_written && is_final {
                self.confirmed.insert(*offset);
            } else if is_written {
                self.pauses
                    .insert(*offset, self.now + pause(&self.settings, delivery.count));
            }

            delivery.unwritten = Some(kind);
            !is_written
        });
    }

    fn pass(&mut self, time: Duration) {
        self.now += time;
        self.window.expire_locks(self.now, &self.settings);
        self.window.repeat_failed_write();

        let expired = self.deliveries.extract_if(.., |_, it| {
            it.acknowledged.is_none() && it.expires <= self.now
        });
        self.pauses.extend(
            expired.map(|(offset, it)| (offset, self.now + pause(&self.settings, it.count))),
        );
    }

    fn send_dead_letters(&mut self) {
        for range in std::mem::replace(&mut self.sending, self.window.begin_dead_letters()) {
            for offset in range.first_offset.0..=range.last_offset.0 {
                let has_failed =
                    self.discarded.contains(&offset) && !self.last_accepted.contains(&offset);
                assert!(has_failed, "seed {}: {offset} is no dead letter", self.seed);

                let is_stored = self.coordinator.states[&offset].1 >= DeliveryState::Archiving;
                assert!(
                    is_stored,
                    "seed {}: the letter for {offset} comes before its state",
                    self.seed
                );

                self.dead_letters.insert(offset);
            }

            self.window.end_dead_letters(&range);
        }
    }

    /// Resets the group to an offset, or deletes it, after which it begins at the start of the log. The state epoch
    /// may be the same afterwards, so the window has only the stored state to go by.
    fn replace_state(&mut self, start_offset: Option<Offset>) {
        if self.write.is_some() {
            self.write(self.below(8));
        }

        let first_offset = start_offset.map_or(self.log_start, |offset| offset.0);
        self.coordinator = Coordinator {
            start_offset,
            ..Coordinator::default()
        };

        if self.window.is_stored_as(start_offset, &[]) {
            let withheld = self
                .confirmed
                .range(first_offset.max(self.log_start)..)
                .next();
            assert_eq!(
                withheld, None,
                "seed {}: the window misses a reset to {start_offset:?}",
                self.seed
            );

            self.first_offset = self.first_offset.max(first_offset);
            return;
        }

        self.first_offset = first_offset;
        self.noticed_changes += 1;

        for offsets in [
            &mut self.confirmed,
            &mut self.accepted,
            &mut self.discarded,
            &mut self.dead_letters,
        ] {
            offsets.retain(|offset| *offset < first_offset);
        }

        self.change_leader();
    }

    fn change_leader(&mut self) {
        if self.write.is_some() {
            self.write(self.below(2));
        }

        self.window = match self.coordinator.start_offset {
            Some(start_offset) => {
                Window::restore(start_offset, &self.coordinator.batches(), &self.settings)
            }
            None => Window::new(Offset(self.first_offset)),
        };

        self.window.restart_pauses(self.now, &self.settings);

        let stored = self
            .coordinator
            .states
            .iter()
            .filter(|(_, (count, _))| *count > 0);
        self.pauses = stored
            .map(|(offset, (count, _))| (*offset, self.now + pause(&self.settings, *count)))
            .collect();

        self.sending.clear();
        self.deliveries.clear();
        self.counts.clear();
        self.last_accepted.clear();
        self.markers.clear();
    }

    /// Lets one reliable member work until the window has passed the log, and checks that it has passed no record
    /// without a reason.
    fn finish(&mut self) {
        for _ in 0..4 * STEPS {
            self.fetch("a");

            let held: Vec<_> = self
                .deliveries
                .keys()
                .copied()
                .filter(|offset| self.holds("a", *offset))
                .collect();

            for offset in held {
                self.acknowledge("a", offset..=offset, &[Accept]);
            }

            self.write(2);
            self.pass(Duration::from_secs(10));
            self.send_dead_letters();

            if self.window.start_offset().0 == self.log_end {
                break;
            }
        }

        let seed = self.seed;
        assert_eq!(
            (self.window.start_offset().0, self.window.span_count()),
            (self.log_end, 0),
            "seed {seed}"
        );

        let discarded = if self.settings.has_dead_letter_queue {
            &self.dead_letters
        } else {
            &self.discarded
        };

        for offset in self.log_start.max(self.first_offset)..self.log_end {
            let is_record = self
                .batch_of(offset)
                .is_some_and(|batch| !batch.is_aborted && batch.has_data);
            let has_ended = self.accepted.contains(&offset) || discarded.contains(&offset);
            assert!(!is_record || has_ended, "seed {seed}: {offset} is lost");
        }
    }
}

#[test]
fn every_record_is_delivered_to_one_member_at_a_time_until_it_ends() {
    let mut confirmed = 0;
    let mut dead_letters = 0;
    let mut changes = 0;
    for seed in 0..SEEDS {
        let mut history = History::new(seed);
        for _ in 0..STEPS {
            history.step();
        }

        confirmed += history.confirmed.len();
        dead_letters += history.dead_letters.len();
        changes += history.noticed_changes;
        history.finish();
    }

    assert!(
        confirmed > 5000 && dead_letters > 500 && changes > 500,
        "too little has happened: {confirmed}, {dead_letters}, {changes}"
    );
}
