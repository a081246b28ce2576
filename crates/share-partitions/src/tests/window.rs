//! The rules of a window, by example.

use std::time::Duration;

use dohle_model::Offset;
use dohle_protocol::share_groups::BlockingCause;

use super::{BACKOFF, SETTINGS, batch, read};
use crate::AcknowledgeType::{Accept, Gap, Reject, Release, Renew};
use crate::AcquireMode::{BatchOptimized, RecordLimit};
use crate::window::pausing::PAUSED_RECORDS_MAX;
use crate::{
    AcknowledgeError, AcknowledgeType, AcknowledgementBatch, Acknowledgements, AcquireLimits,
    AcquireMode, AcquiredRecords, DeadLetterCause, DeliveryState, LogBatch, Settings, StateBatch,
    StateWrite, Window,
};

/// A window on a log.
struct Queue {
    window: Window,
    log: Vec<LogBatch>,
    settings: Settings,
    batch_size: i32,
    has_other_records: bool,
    now: Duration,
}

impl Queue {
    fn new(batches: &[(i64, i64)]) -> Self {
        let log = batches
            .iter()
            .map(|(base, last)| batch(*base, *last))
            .collect();
        let window = Window::restore(Offset(0), &[], &SETTINGS);

        Self {
            window,
            log,
            settings: SETTINGS,
            batch_size: 500,
            has_other_records: false,
            now: Duration::ZERO,
        }
    }

    /// Returns the first offset, last offset and delivery count of each acquired range.
    fn fetch_with(
        &mut self,
        member: &str,
        mode: AcquireMode,
        max_records: i32,
    ) -> Vec<(i64, i64, i16)> {
        let Self {
            batch_size,
            has_other_records,
            ..
        } = *self;
        let limits = AcquireLimits {
            mode,
            max_records,
            batch_size,
            has_other_records,
        };

        let log_end = self
            .log
            .last()
            .map_or(Offset(0), |batch| batch.last_offset.plus(1));
        let Some(plan) = self.window.plan_fetch(&limits, log_end, &self.settings) else {
            return Vec::new();
        };

        let read = (plan.fetch_offset, read(&self.log, plan));
        let acquired = self
            .window
            .acquire(&member.into(), &limits, read, self.now, &self.settings);

        acquired
            .iter()
            .map(|it| (it.first_offset.0, it.last_offset.0, it.delivery_count))
            .collect()
    }

    fn fetch(&mut self, member: &str) -> Vec<(i64, i64, i16)> {
        self.fetch_with(member, BatchOptimized, 500)
    }

    fn acknowledge(
        &mut self,
        member: &str,
        ranges: &[(i64, i64, AcknowledgeType)],
    ) -> Result<bool, AcknowledgeError> {
        let batches = ranges
            .iter()
            .map(|(first, last, kind)| acknowledgement(*first, *last, &[*kind as i8]));
        let acknowledgements = Acknowledgements::new(batches.collect(), true).unwrap();
        self.window
            .acknowledge(member, &acknowledgements, self.now, &self.settings)
    }

    fn write(&mut self) -> StateWrite {
        let write = self.window.begin_write().unwrap();
        self.window.end_write(true, self.now, &self.settings);
        write
    }

    fn commit(&mut self, member: &str, ranges: &[(i64, i64, AcknowledgeType)]) -> StateWrite {
        assert_eq!(self.acknowledge(member, ranges), Ok(true));
        self.write()
    }

    fn fail_write(&mut self) {
        self.window.begin_write().unwrap();
        self.window.end_write(false, self.now, &self.settings);
    }

    fn pass(&mut self, seconds: u64) {
        self.now += Duration::from_secs(seconds);
        self.window.expire_locks(self.now, &self.settings);
    }

    fn blockage(&self, log_end: i64) -> Option<(i64, BlockingCause)> {
        self.window
            .blockage(Offset(log_end), &self.settings)
            .map(|it| (it.offset.0, it.cause))
    }

    fn start(&self) -> i64 {
        self.window.start_offset().0
    }
}

fn acknowledgement(first: i64, last: i64, types: &[i8]) -> AcknowledgementBatch {
    AcknowledgementBatch {
        first_offset: Offset(first),
        last_offset: Offset(last),
        types: types.to_vec(),
    }
}

fn stored(first: i64, last: i64, state: DeliveryState, delivery_count: i16) -> StateBatch {
    StateBatch {
        first_offset: Offset(first),
        last_offset: Offset(last),
        state,
        delivery_count,
    }
}

#[test]
fn whole_batches_are_acquired_unless_the_limit_is_strict() {
    let mut queue = Queue::new(&[(0, 9), (10, 19), (20, 29)]);
    assert_eq!(queue.fetch_with("a", BatchOptimized, 1), [(0, 9, 1)]);
    assert_eq!(queue.fetch_with("b", RecordLimit, 3), [(10, 12, 1)]);
    assert_eq!(
        queue.fetch_with("c", RecordLimit, 9),
        [(13, 19, 1), (20, 21, 1)]
    );
    assert_eq!(queue.fetch_with("d", BatchOptimized, 1), [(22, 29, 1)]);
    assert_eq!(queue.fetch("e"), []);
}

#[test]
fn batch_size_divides_new_records_at_the_borders_of_batches() {
    let mut queue = Queue::new(&[(0, 1), (2, 3), (4, 9), (10, 10), (11, 11)]);
    queue.batch_size = 3;
    assert_eq!(queue.fetch("a"), [(0, 3, 1), (4, 9, 1), (10, 11, 1)]);

    queue.commit("a", &[(0, 11, Release)]);
    assert_eq!(
        queue.fetch_with("b", BatchOptimized, 5),
        [(0, 3, 2), (4, 9, 2)]
    );
}

#[test]
fn released_records_come_before_new_ones() {
    let mut queue = Queue::new(&[(0, 4), (5, 9)]);
    queue.fetch_with("a", BatchOptimized, 5);

    let each = [Accept, Release, Reject, Gap, Release].map(|kind| kind as i8);
    let acknowledgements =
        Acknowledgements::new(vec![acknowledgement(0, 4, &each)], false).unwrap();
    assert_eq!(acknowledgements.counts(), [1, 1, 2, 1, 0]);
    assert_eq!(
        queue
            .window
            .acknowledge("a", &acknowledgements, queue.now, &SETTINGS),
        Ok(true)
    );

    let batches = vec![
        stored(0, 0, DeliveryState::Acknowledged, 1),
        stored(1, 1, DeliveryState::Available, 1),
        stored(2, 3, DeliveryState::Archived, 1),
        stored(4, 4, DeliveryState::Available, 1),
    ];

    assert_eq!(
        queue.write(),
        StateWrite {
            start_offset: Offset(0),
            delivery_complete_count: 3,
            batches,
            unchecked: vec![Offset(2)..Offset(4)],
        }
    );
    assert_eq!(
        (queue.start(), queue.fetch("b")),
        (1, vec![(1, 1, 2), (4, 4, 2), (5, 9, 1)])
    );
}

#[test]
fn malformed_acknowledgements_are_refused() {
    for batches in [
        vec![acknowledgement(1, 0, &[1])],
        vec![acknowledgement(1, 0, &[])],
        vec![acknowledgement(0, 0, &[])],
        vec![acknowledgement(0, 2, &[1, 1])],
        vec![acknowledgement(-1, i64::MAX, &[1, 1])],
        vec![acknowledgement(-2, 0, &[1])],
        vec![acknowledgement(0, 0, &[5])],
        vec![acknowledgement(0, 0, &[-1])],
        vec![acknowledgement(0, 0, &[Renew as i8])],
        vec![acknowledgement(0, 5, &[1]), acknowledgement(4, 6, &[1])],
    ] {
        assert!(
            Acknowledgements::new(batches.clone(), false).is_err(),
            "{batches:?}"
        );
    }
}

#[test]
fn acknowledgements_fail_together() {
    let mut queue = Queue::new(&[(0, 4), (5, 9)]);
    assert_eq!(
        queue.acknowledge("a", &[(0, 0, Accept)]),
        Err(AcknowledgeError::NothingInFlight)
    );

    queue.fetch_with("a", BatchOptimized, 5);
    queue.fetch("b");

    for (second, error) in [
        ((5, 9, Accept), AcknowledgeError::BatchOfOtherMember),
        ((4, 4, Accept), AcknowledgeError::OffsetNotAcquired),
        (
            (9, i64::MAX, Accept),
            AcknowledgeError::LastOffsetNotInFlight,
        ),
        ((10, 10, Accept), AcknowledgeError::FirstOffsetNotInFlight),
    ] {
        assert_eq!(
            queue.acknowledge("a", &[(0, 4, Accept), second]),
            Err(error)
        );
    }

    assert_eq!(
        (queue.window.begin_write(), queue.window.summary().acquired),
        (None, 10)
    );
}

#[test]
fn records_in_transition_return_to_their_member_if_the_write_fails() {
    let mut queue = Queue::new(&[(0, 4)]);
    queue.fetch("a");
    queue.acknowledge("a", &[(0, 4, Release)]).unwrap();
    queue.window.begin_write().unwrap();
    assert_eq!(
        queue.acknowledge("a", &[(0, 4, Accept)]),
        Err(AcknowledgeError::BatchNotAcquired)
    );
    assert_eq!(queue.fetch("b"), []);

    queue.window.end_write(false, queue.now, &queue.settings);
    assert_eq!(
        (queue.fetch("b"), queue.window.next_expiry()),
        (vec![], Some(SETTINGS.lock_duration))
    );

    queue.commit("a", &[(0, 4, Accept)]);
    assert_eq!(queue.start(), 5);
}

#[test]
fn acknowledgements_during_a_write_share_the_next_one() {
    let mut queue = Queue::new(&[(0, 0), (1, 1), (2, 2)]);
    for (offset, member) in (0..).zip(["a", "b", "c"]) {
        queue.fetch_with(member, BatchOptimized, 1);
        queue
            .acknowledge(member, &[(offset, offset, Accept)])
            .unwrap();
        assert_eq!(queue.window.begin_write().is_some(), offset == 0);
    }

    queue.window.end_write(true, queue.now, &queue.settings);
    assert_eq!(queue.start(), 1);
    assert_eq!(
        queue.write().batches,
        [stored(1, 2, DeliveryState::Acknowledged, 1)]
    );
}

#[test]
fn lock_expires_unless_it_is_renewed() {
    let mut queue = Queue::new(&[(0, 4)]);
    queue.fetch("a");
    queue.pass(20);
    assert_eq!(queue.acknowledge("a", &[(3, 4, Renew)]), Ok(false));

    queue.pass(10);
    assert_eq!(
        queue.fetch("b"),
        [(0, 2, 2)],
        "an expiry does not wait for its write"
    );
    assert_eq!(
        queue.write().batches,
        [stored(0, 2, DeliveryState::Available, 1)]
    );
    assert_eq!(
        queue.acknowledge("a", &[(2, 4, Accept)]),
        Err(AcknowledgeError::OffsetOfOtherMember)
    );
    assert_eq!(queue.window.next_expiry(), Some(Duration::from_secs(50)));

    queue.settings.allows_renewal = false;
    assert_eq!(
        queue.acknowledge("a", &[(3, 4, Renew)]),
        Err(AcknowledgeError::RenewalDisabled)
    );
}

#[test]
fn end_of_a_session_releases_only_its_records() {
    let mut queue = Queue::new(&[(0, 4), (5, 9)]);
    queue.fetch_with("a", BatchOptimized, 5);
    queue.fetch("b");
    queue.window.release_all("b", &SETTINGS);
    queue.write();
    assert_eq!(queue.fetch("c"), [(5, 9, 2)]);
}

#[test]
fn batch_is_halved_near_the_delivery_limit_down_to_single_records() {
    let mut queue = Queue::new(&[(0, 499)]);
    queue.settings = Settings {
        delivery_count_limit: 10,
        max_record_locks: 2000,
        ..SETTINGS
    };

    for (delivery, count) in (1..).zip([500, 500, 500, 500, 500, 250, 125, 62, 31, 1]) {
        assert_eq!(queue.fetch("a"), [(0, count - 1, delivery)]);
        queue.commit("a", &[(0, count - 1, Release)]);
    }

    assert_eq!((queue.start(), queue.fetch("a")), (1, vec![(1, 1, 10)]));
}

#[test]
fn records_near_the_delivery_limit_do_not_travel_with_others() {
    let mut queue = Queue::new(&[(0, 0), (1, 1), (2, 2)]);
    let batches = [
        stored(0, 0, DeliveryState::Available, 1),
        stored(1, 1, DeliveryState::Available, 3),
    ];
    queue.window = Window::restore(Offset(0), &batches, &SETTINGS);

    assert_eq!(
        ["a", "b", "c"].map(|member| queue.fetch(member)),
        [[(0, 0, 2)], [(1, 1, 4)], [(2, 2, 1)]]
    );
}

#[test]
fn one_unfinished_record_blocks_a_full_window() {
    let log: Vec<_> = (0..200).map(|offset| (offset, offset)).collect();
    let mut queue = Queue::new(&log);
    assert_eq!(queue.fetch("a"), [(0, 99, 1)]);
    assert_eq!(queue.blockage(200), None);

    for offset in 1..100 {
        queue.commit("a", &[(offset, offset, Accept)]);
    }

    assert_eq!((queue.fetch("b"), queue.window.span_count()), (vec![], 2));
    assert_eq!(queue.blockage(200), Some((0, BlockingCause::Record)));

    queue.commit("a", &[(0, 0, Release)]);
    assert_eq!(queue.fetch("b"), [(0, 0, 2)]);

    queue.commit("b", &[(0, 0, Accept)]);
    assert_eq!(queue.fetch("b"), [(100, 199, 1)]);
}

#[test]
fn offsets_that_compaction_has_removed_are_passed() {
    let mut queue = Queue::new(&[(1000, 1004), (1010, 1014)]);
    assert_eq!(queue.fetch("a"), [(1000, 1014, 1)]);

    queue.commit(
        "a",
        &[
            (1000, 1004, Release),
            (1005, 1009, Gap),
            (1010, 1014, Release),
        ],
    );

    queue.log.remove(0);
    assert_eq!(
        (queue.fetch("a"), queue.start()),
        (vec![(1010, 1014, 2)], 1010)
    );
}

#[test]
fn aborted_records_are_archived_and_do_not_fill_the_window() {
    let mut queue = Queue::new(&[(0, 149), (150, 151), (152, 153), (154, 154)]);
    queue.log[0].is_aborted = true;
    queue.log[2].is_aborted = true;
    assert_eq!((queue.fetch("a"), queue.start()), (vec![], 150));
    assert_eq!(queue.fetch("a"), [(150, 151, 1), (154, 154, 1)]);
    assert_eq!(
        queue
            .commit("a", &[(150, 151, Accept), (154, 154, Gap)])
            .delivery_complete_count,
        5
    );
    assert_eq!(queue.start(), 155);
}

#[test]
fn records_below_the_log_start_are_given_up() {
    let mut queue = Queue::new(&[(0, 9)]);
    queue.fetch("a");
    queue.window.advance_to_log_start(Offset(6));
    assert_eq!(queue.acknowledge("a", &[(0, 2, Accept)]), Ok(false));
    assert_eq!(
        queue.commit("a", &[(3, 9, Release)]).batches,
        [stored(6, 9, DeliveryState::Available, 1)]
    );
    assert_eq!(queue.fetch("a"), [(6, 9, 2)]);
}

#[test]
fn restored_window_delivers_the_gaps_between_its_batches() {
    let mut queue = Queue::new(&[(0, 19), (20, 29)]);
    let batches = [
        stored(3, 4, DeliveryState::Acknowledged, 1),
        stored(8, 9, DeliveryState::Archived, 1),
        stored(12, 14, DeliveryState::Available, 2),
    ];
    queue.window = Window::restore(Offset(3), &batches, &SETTINGS);

    assert_eq!(
        queue.fetch("a"),
        [(5, 7, 1), (10, 11, 1), (12, 14, 3), (15, 29, 1)]
    );
}

#[test]
fn start_offset_of_a_new_group_is_written_without_a_count_until_its_first_delivery() {
    for (batches, delivery_complete_count) in [(&[(0, 4)][..], -1), (&[(0, 4), (5, 9)], 0)] {
        let mut queue = Queue::new(batches);
        queue.window = Window::new(Offset(5));
        queue.window.store_start_offset();
        queue.fetch("a");

        assert_eq!(
            queue.write(),
            StateWrite {
                start_offset: Offset(5),
                delivery_complete_count,
                batches: vec![],
                unchecked: vec![],
            }
        );
        assert_eq!(queue.window.stored_start_offset(), Some(Offset(5)));
    }
}

#[test]
fn dead_letter_is_sent_between_two_writes() {
    let mut queue = Queue::new(&[(0, 2)]);
    queue.settings = Settings {
        has_dead_letter_queue: true,
        delivery_count_limit: 2,
        ..SETTINGS
    };

    queue.fetch("a");
    queue
        .acknowledge("a", &[(0, 0, Reject), (1, 1, Gap), (2, 2, Release)])
        .unwrap();
    assert_eq!(queue.window.begin_dead_letters(), []);
    assert_eq!(
        queue.write().batches[0],
        stored(0, 0, DeliveryState::Archiving, 1)
    );
    assert_eq!(queue.fetch("a"), [(2, 2, 2)]);

    queue.pass(30);
    queue.write();

    let letters = queue.window.begin_dead_letters();
    let causes: Vec<_> = letters
        .iter()
        .map(|range| (range.first_offset.0, range.cause))
        .collect();
    assert_eq!(
        causes,
        [
            (0, DeadLetterCause::Rejected),
            (2, DeadLetterCause::DeliveryCountExceeded)
        ]
    );
    assert_eq!(
        (queue.start(), queue.window.begin_dead_letters()),
        (0, vec![])
    );

    let archiving = [
        stored(0, 0, DeliveryState::Archiving, 1),
        stored(2, 2, DeliveryState::Archiving, 2),
    ];
    assert_eq!(
        Window::restore(Offset(0), &archiving, &queue.settings).begin_dead_letters(),
        letters
    );

    for range in &letters {
        queue.window.end_dead_letters(range);
    }

    assert_eq!(
        (queue.write().delivery_complete_count, queue.start()),
        (3, 3)
    );
}

#[test]
fn acknowledgements_never_split_a_window_into_more_ranges_than_it_has_announced() {
    let mut queue = Queue::new(&[(0, 9)]);
    let counts = |queue: &Queue| {
        (
            queue.window.span_count(),
            queue.window.span_count_max(),
            queue.window.is_idle(),
        )
    };

    assert_eq!(
        (queue.fetch("a"), counts(&queue)),
        (vec![(0, 9, 1)], (1, 10, false))
    );
    assert_eq!(
        queue.acknowledge("a", &[1, 3, 5, 7, 9].map(|offset| (offset, offset, Renew))),
        Ok(false)
    );
    assert_eq!(counts(&queue), (10, 10, false));

    queue.commit("a", &[(0, 0, Release), (1, 9, Accept)]);
    assert_eq!(counts(&queue), (2, 2, true));
}

/// A queue with dead letters whose only record is with the member `a` for the last time.
fn last_delivery() -> Queue {
    let mut queue = Queue::new(&[(0, 0)]);
    queue.settings.has_dead_letter_queue = true;
    queue.window = Window::restore(
        Offset(0),
        &[stored(0, 0, DeliveryState::Available, 4)],
        &SETTINGS,
    );
    assert_eq!(queue.fetch("a"), [(0, 0, 5)]);

    queue
}

#[test]
fn acceptance_that_could_not_be_written_applies_when_the_lock_ends() {
    for closes_session in [false, true] {
        let mut queue = last_delivery();
        queue.acknowledge("a", &[(0, 0, Accept)]).unwrap();
        queue.fail_write();

        if closes_session {
            queue.window.release_all("a", &queue.settings);
        } else {
            queue.pass(30);
        }

        assert_eq!(
            queue.write().batches,
            [stored(0, 0, DeliveryState::Acknowledged, 5)]
        );
        assert_eq!(
            (queue.window.begin_dead_letters(), queue.start()),
            (vec![], 1)
        );
    }
}

#[test]
fn dead_letter_waits_until_a_failed_write_is_repeated() {
    let mut queue = last_delivery();
    queue.pass(30);
    queue.fail_write();

    assert_eq!(
        (
            queue.window.begin_dead_letters(),
            queue.window.is_write_due()
        ),
        (vec![], false)
    );

    queue.window.repeat_failed_write();
    assert_eq!(
        queue.write().batches,
        [stored(0, 0, DeliveryState::Archiving, 5)]
    );
    assert_eq!(queue.window.begin_dead_letters().len(), 1);

    queue.window.repeat_failed_write();
    assert!(!queue.window.is_write_due());
}

#[test]
fn delivery_that_is_taken_back_does_not_count() {
    let mut queue = last_delivery();
    let acquired = [AcquiredRecords {
        first_offset: Offset(0),
        last_offset: Offset(0),
        delivery_count: 5,
    }];
    queue.window.take_back("b", &acquired);
    assert_eq!(queue.fetch("b"), []);

    queue.window.take_back("a", &acquired);
    assert_eq!(
        (queue.fetch("b"), queue.window.summary().redeliveries),
        (vec![(0, 0, 5)], 1)
    );
}

#[test]
fn last_delivery_joins_no_records_of_other_partitions_even_if_the_limit_was_lowered() {
    for deliveries in [4, 7] {
        let mut queue = Queue::new(&[(0, 63)]);
        queue.window = Window::restore(
            Offset(0),
            &[stored(0, 63, DeliveryState::Available, deliveries)],
            &SETTINGS,
        );
        queue.has_other_records = true;
        assert_eq!(queue.fetch("a"), []);

        queue.has_other_records = false;
        assert_eq!(queue.fetch("a"), [(0, 0, deliveries + 1)]);
    }
}

#[test]
fn marker_is_finished_whether_or_not_its_member_acknowledges_it() {
    let mut queue = Queue::new(&[(0, 0)]);
    queue.log[0].has_data = false;
    assert_eq!(
        (queue.fetch("a"), queue.write().start_offset),
        (vec![(0, 0, 1)], Offset(1))
    );
    assert_eq!(queue.acknowledge("a", &[(0, 0, Gap)]), Ok(false));

    queue.log.extend([
        batch(1, 1),
        LogBatch {
            has_data: false,
            ..batch(2, 2)
        },
        batch(3, 3),
    ]);

    assert_eq!(queue.fetch("a"), [(1, 3, 1)]);
    assert_eq!(
        queue
            .commit("a", &[(1, 3, Release)])
            .delivery_complete_count,
        1
    );
    assert_eq!(queue.fetch("a"), [(1, 1, 2), (3, 3, 2)]);
}

#[test]
fn window_tells_its_own_stored_state_from_one_that_was_set_again() {
    let mut queue = Queue::new(&[(0, 4)]);
    queue.fetch("a");

    let written = queue.commit("a", &[(0, 4, Accept)]).batches;
    assert!(queue.window.is_stored_as(Some(Offset(0)), &written));

    for start_offset in [None, Some(0), Some(4), Some(6)] {
        assert!(
            !queue.window.is_stored_as(start_offset.map(Offset), &[]),
            "{start_offset:?}"
        );
    }

    let new = Window::new(Offset(9));
    assert!(new.is_stored_as(None, &[]) && !new.is_stored_as(Some(Offset(3)), &[]));
}

#[test]
fn write_has_all_offsets_checked_that_end_without_being_accepted() {
    let marker = LogBatch {
        has_data: false,
        ..batch(8, 8)
    };
    let aborted = LogBatch {
        is_aborted: true,
        ..batch(9, 10)
    };
    let mut queue = Queue::new(&[(2, 7)]);
    queue.log.extend([marker, aborted]);
    queue.window = Window::new(Offset(0));
    queue.settings.delivery_count_limit = 2;

    let unchecked = |write: StateWrite| -> Vec<i64> {
        write
            .unchecked
            .iter()
            .flat_map(|range| range.start.0..range.end.0)
            .collect()
    };

    queue.window.store_start_offset();
    queue.fetch("a");
    assert_eq!(
        queue.window.first_start_write().unwrap().start_offset,
        Offset(0)
    );
    assert_eq!(unchecked(queue.write()), [0, 1, 8, 9, 10]);
    assert_eq!(queue.window.first_start_write(), None);

    let first = [(2, 2, Accept), (3, 3, Reject), (4, 4, Gap), (5, 7, Release)];
    assert_eq!(unchecked(queue.commit("a", &first)), [3, 4]);

    // The last delivery ends with a release, or with the lock.
    queue.fetch("a");
    assert_eq!(
        unchecked(queue.commit("a", &[(5, 5, Release), (6, 6, Accept)])),
        [5]
    );
    queue.pass(60);
    assert_eq!(unchecked(queue.write()), [7]);
}

#[test]
fn inherited_pauses_cause_a_write() {
    let mut settings = SETTINGS;
    let batches = [stored(0, 4, DeliveryState::Available, 1)];

    for (first, is_due) in [(Duration::ZERO, false), (Duration::from_secs(1), true)] {
        settings.backoff.first = first;
        let mut window = Window::restore(Offset(0), &batches, &settings);
        window.restart_pauses(Duration::ZERO, &settings);
        assert_eq!(window.is_write_due(), is_due);
    }
}

#[test]
fn pause_grows_up_to_its_limit_and_is_stored_as_available() {
    let mut queue = Queue::new(&[(0, 0)]);
    queue.settings.backoff = BACKOFF;

    for (delivery, pause) in (1..).zip([2, 6, 18, 20]) {
        assert_eq!(queue.fetch("a"), [(0, 0, delivery)]);

        let write = queue.commit("a", &[(0, 0, Release)]);
        assert_eq!(
            write.batches,
            [stored(0, 0, DeliveryState::Available, delivery)]
        );
        assert_eq!(
            queue.window.next_expiry(),
            Some(queue.now + Duration::from_secs(pause))
        );

        queue.pass(pause - 1);
        assert_eq!(
            (queue.fetch("a"), queue.window.summary().paused),
            (vec![], 1)
        );

        queue.pass(1);
    }

    assert_eq!(queue.fetch("a"), [(0, 0, 5)]);

    queue.commit("a", &[(0, 0, Release)]);
    assert_eq!(queue.start(), 1, "no pause follows the last delivery");
}

#[test]
fn paused_record_holds_up_no_other_and_those_after_it_take_no_memory() {
    let log: Vec<_> = (0..2000)
        .map(|batch| (10 * batch, 10 * batch + 9))
        .collect();
    let mut queue = Queue::new(&log);
    queue.settings.backoff = BACKOFF;
    queue.fetch_with("a", BatchOptimized, 10);
    queue.commit("a", &[(0, 0, Release), (1, 9, Accept)]);

    for &(first, last) in &log[1..1999] {
        assert_eq!(
            queue.fetch_with("a", BatchOptimized, 10),
            [(first, last, 1)]
        );

        let write = queue.commit("a", &[(first, first, Reject), (first + 1, last, Accept)]);
        assert!(
            first < 200 || (queue.window.span_count(), write.batches.len()) == (2, 2),
            "{write:?}"
        );
    }

    assert_eq!(queue.blockage(20_000), None);

    queue.pass(2);
    assert_eq!(
        queue.fetch("a"),
        [(0, 0, 2)],
        "with new records, the response would have all in between"
    );

    queue.commit("a", &[(0, 0, Accept)]);
    assert_eq!(
        (queue.start(), queue.fetch("a")),
        (19_990, vec![(19_990, 19_999, 1)])
    );
}

#[test]
fn window_takes_no_new_records_while_too_many_are_paused() {
    let log: Vec<_> = (0..200)
        .map(|batch| (100 * batch, 100 * batch + 99))
        .collect();
    let mut queue = Queue::new(&log);
    queue.settings.backoff = BACKOFF;

    while let [(first, last, 1)] = queue.fetch("a")[..] {
        queue.commit("a", &[(first, last, Release)]);
    }

    assert_eq!(
        queue.window.summary().paused,
        PAUSED_RECORDS_MAX.unsigned_abs() + 100
    );
    assert_eq!(queue.blockage(20_000), Some((0, BlockingCause::Pauses)));

    queue.pass(2);
    assert_eq!(queue.fetch("a"), [(0, 99, 2)]);
}

#[test]
fn records_that_await_their_dead_letters_block_a_full_window() {
    for backoff in [SETTINGS.backoff, BACKOFF] {
        let mut queue = Queue::new(&[(0, 99), (100, 199)]);
        queue.settings = Settings {
            has_dead_letter_queue: true,
            backoff,
            ..SETTINGS
        };

        assert_eq!(
            (queue.fetch("a"), queue.blockage(200)),
            (vec![(0, 99, 1)], None)
        );

        queue.commit("a", &[(0, 99, Reject)]);
        assert_eq!(
            [queue.blockage(200), queue.blockage(100)],
            [Some((0, BlockingCause::DeadLetters)), None]
        );
    }
}

#[test]
fn new_records_take_turns_with_last_attempts_only_in_a_group_with_pauses() {
    for (backoff, second) in [(BACKOFF, (300, 309, 1)), (SETTINGS.backoff, (1, 1, 5))] {
        let mut queue = Queue::new(&[(0, 299), (300, 309)]);
        queue.settings.backoff = backoff;
        queue.window = Window::restore(
            Offset(0),
            &[stored(0, 299, DeliveryState::Available, 4)],
            &queue.settings,
        );

        assert_eq!(
            [queue.fetch("a"), queue.fetch("a")],
            [[(0, 0, 5)], [second]]
        );

        // Without new records, no fetch is left out.
        let [third, fourth] = [queue.fetch("a"), queue.fetch("a")].map(|acquired| acquired[0]);
        assert_eq!((third.2, fourth), (5, (third.0 + 1, third.0 + 1, 5)));
    }
}

#[test]
fn member_that_closes_its_session_hands_its_records_over_without_a_pause() {
    let mut queue = Queue::new(&[(0, 9), (10, 19)]);
    queue.settings.backoff = BACKOFF;

    for member in ["closing", "lost"] {
        queue.fetch_with(member, BatchOptimized, 10);
    }

    queue.commit("closing", &[(0, 0, Release)]);
    queue.window.hand_over("closing", &queue.settings);
    queue.acknowledge("closing", &[(1, 4, Release)]).unwrap();

    for member in ["closing", "lost"] {
        queue.window.release_all(member, &queue.settings);
    }

    queue.write();
    assert_eq!(
        (queue.fetch("next"), queue.window.summary().paused),
        (vec![(1, 9, 2)], 11)
    );

    // A worker that fails and restarts in a loop must not use up the deliveries.
    queue.window.hand_over("next", &queue.settings);
    queue.window.release_all("next", &queue.settings);
    queue.write();
    assert_eq!(
        (queue.fetch("restarted"), queue.window.summary().paused),
        (vec![], 20)
    );
}

#[test]
fn window_can_repeat_the_delivery_complete_count_of_its_last_write() {
    let mut queue = Queue::new(&[(0, 9)]);
    queue.fetch("a");

    let write = queue.commit("a", &[(0, 2, Accept), (3, 3, Release), (4, 5, Reject)]);
    let restored = Window::restore(write.start_offset, &write.batches, &SETTINGS);
    let counts = [queue.window, restored, Window::new(Offset(0))]
        .map(|window| window.delivery_complete_count());
    assert_eq!(
        (write.delivery_complete_count, counts),
        (5, [Some(5), Some(5), None])
    );
}
