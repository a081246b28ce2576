//! A share partition: the window of one group in a partition that this broker leads, and the fetches that wait for it.
//!
//! Requests work on the window themselves, under a lock that is never held during a read of the log. A fetch claims the
//! share partition for its read instead, so that others do not read the same records in vain.

mod checking;
mod loading;
mod marking;
mod unloading;
mod verifying;
mod writing;

use std::borrow::Cow;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::sync::{Arc, Weak};
use std::task::{Wake, Waker};
use std::time::Duration;

use dohle_config::OffsetReset;
use dohle_model::{LeaderEpoch, Offset};
use dohle_protocol::ErrorCode;
use dohle_replication::{AwaitedEnd, FetchWaiter, Partition, PartitionError};
use dohle_seams::Environment;
use dohle_seams::workers::rescuable;
use dohle_share_coordinator::SharePartitionKey;
use dohle_share_partitions::{
    AcknowledgeError, Acknowledgements, AcquireLimits, AcquireMode, AcquiredRecords, FetchPlan,
    LogBatch, SessionMember, Settings, TopicIdPartition, Window,
};
use parking_lot::Mutex;
use tokio::sync::{Notify, oneshot};
use tokio::task::AbortHandle;
use tokio::time::{Instant, sleep_until};

use super::SharePartitionSnapshot;
use super::budget::ShareBudget;
use super::dead_letters::DeadLetterQueue;
use super::lease::Lease;
use super::waiters::{Waiter, Waiters};
use crate::coordination::share_state::ShareStatePersister;

/// What all share partitions of a broker use.
#[derive(Debug)]
pub(super) struct Services {
    pub(super) environment: Environment,
    pub(super) persister: ShareStatePersister,
    pub(super) dead_letters: DeadLetterQueue,
    /// The moment from which windows count their time.
    pub(super) origin: Instant,
    /// The acknowledged offsets, by the code of their type.
    pub(super) acknowledged: [AtomicU64; 5],
    /// The budget for share groups. `None` unless the memory of the node is limited.
    pub(super) budget: Option<ShareBudget>,
}

impl Services {
    pub(super) fn spawn(&self, task: impl Future<Output = ()> + Send + 'static) -> AbortHandle {
        self.environment
            .data_runtime
            .spawn(rescuable(task))
            .abort_handle()
    }

    fn count_acknowledged(&self, counts: [u64; 5]) {
        for (total, count) in self.acknowledged.iter().zip(counts) {
            if count > 0 {
                let add = |total: u64| Some(total.saturating_add(count));
                let _ = total.fetch_update(Ordering::Relaxed, Ordering::Relaxed, add);
            }
        }
    }
}

/// The settings of a group that concern its share partitions.
#[derive(Clone, Copy, Debug)]
pub(super) struct GroupSettings {
    pub(super) window: Settings,
    pub(super) reads_committed: bool,
    pub(super) auto_offset_reset: OffsetReset,
}

/// Why the acknowledgements for a partition have failed.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Refusal {
    pub(crate) code: ErrorCode,
    pub(crate) message: Option<Cow<'static, str>>,
}

impl Refusal {
    pub(super) fn new(code: ErrorCode, message: impl Into<Cow<'static, str>>) -> Self {
        Self {
            code,
            message: Some(message.into()),
        }
    }
}

impl From<ErrorCode> for Refusal {
    fn from(code: ErrorCode) -> Self {
        Self {
            code,
            message: None,
        }
    }
}

impl From<AcknowledgeError> for Refusal {
    fn from(error: AcknowledgeError) -> Self {
        Self::new(error.error_code(), error.message())
    }
}

/// The result of the acknowledgements for a partition. They take effect even if no request waits for it.
#[derive(Debug)]
pub(crate) enum PendingAcknowledgement {
    Done(Result<(), Refusal>),
    Writing(oneshot::Receiver<Result<(), Refusal>>),
}

impl PendingAcknowledgement {
    pub(crate) async fn result(self) -> Result<(), Refusal> {
        match self {
            Self::Done(result) => result,
            // The task of a write only disappears with its runtime.
            Self::Writing(written) => written
                .await
                .unwrap_or_else(|_| Err(ErrorCode::NotLeaderOrFollower.into())),
        }
    }
}

/// Acknowledgements that wait for a write.
#[derive(Debug)]
struct UnwrittenAcknowledgement {
    reply: oneshot::Sender<Result<(), Refusal>>,
    /// The number of offsets with each type.
    counts: [u64; 5],
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Phase {
    /// The state is being read, for the first time or after it was replaced.
    Loading,
    Active,
    /// The state could not be read, with the error for fetches if they are to see one.
    Failed(Option<ErrorCode>),
    /// The share partition was dropped or fenced. Its writes go on, and the share coordinator decides whether they
    /// count.
    Closed,
}

#[derive(Debug)]
struct State {
    phase: Phase,
    settings: GroupSettings,
    /// The window, which is empty until the state is loaded.
    window: Window,
    /// The number of ranges that the budget has reserved for the window.
    counted_ranges: usize,
    /// The epoch of the stored state. `None` until the state is loaded.
    state_epoch: Option<i32>,
    /// The epoch with which the state is read and written.
    leader_epoch: LeaderEpoch,
    /// The log's count of [changes of its damage](dohle_log::LogReader::damage_changes), from before the reads on which
    /// the window depends.
    damage_changes: u32,
    lease: Lease,
    /// Whether the task that writes is to renew the lease, even without a write.
    wants_verification: bool,
    /// Whether a fetch is reading the log.
    is_claimed: bool,
    /// A fetch offset and an end of the log between which a read has found no batch.
    empty_range: Option<(Offset, Offset)>,
    waiters: Waiters,
    /// Whether the task that writes and verifies the state runs.
    is_writing: bool,
    /// The acknowledgements that the next write confirms.
    unwritten: Vec<UnwrittenAcknowledgement>,
    /// When the locks and the pauses are checked next, and the task that waits for it.
    lock_timer: Option<(Duration, AbortHandle)>,
    /// The task that sends dead letters. There is only one, so that a share partition cannot crowd out those of other
    /// groups.
    dead_letter_task: Option<AbortHandle>,
}

impl State {
    fn is_settled(&self) -> bool {
        !self.is_writing && self.dead_letter_task.is_none()
    }

    fn abort_tasks(&mut self) {
        if let Some((_, timer)) = self.lock_timer.take() {
            timer.abort();
        }

        if let Some(task) = self.dead_letter_task.take() {
            task.abort();
        }
    }
}

/// What a fetch finds in a share partition.
pub(super) enum Availability<T> {
    /// The state is being read.
    Loading,
    /// The state could not be read. The next request tries again.
    Failed(Option<ErrorCode>),
    /// The share partition is gone, with an error if the partition is, too.
    Closed(Option<ErrorCode>),
    /// There are records, but they wait for a renewal of the lease, since this time.
    Verifying(Duration, Acquirable),
    /// The window has no room.
    Full,
    /// There are no records, or another fetch is taking them.
    Empty,
    Records(T),
}

/// The part of the log from which a fetch can acquire records.
#[derive(Clone, Copy, Debug)]
pub(super) struct Acquirable {
    pub(super) plan: FetchPlan,
    /// The high watermark, or the last stable offset.
    pub(super) end: Offset,
    pub(super) reads_committed: bool,
}

/// The window of one group in one partition, see the [module](self).
pub(crate) struct SharePartition {
    key: SharePartitionKey,
    log: Arc<Partition>,
    /// Identifies the leadership, which outlives a raised epoch.
    leading_since: LeaderEpoch,
    opened: Instant,
    services: Arc<Services>,
    watcher: Arc<LogWatcher>,
    /// Calls the watcher while it is registered with the log.
    registration: Arc<FetchWaiter>,
    /// Whether the phase is final, for requests that look for their share partitions.
    has_ended: AtomicBool,
    state: Mutex<State>,
    settled: Notify,
    /// Notified when fetches need no longer wait for the lease.
    renewed: Notify,
}

impl std::fmt::Debug for SharePartition {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("SharePartition")
            .field("key", &self.key)
            .finish_non_exhaustive()
    }
}

impl Drop for SharePartition {
    fn drop(&mut self) {
        if let Some(budget) = &self.services.budget {
            budget.unload(self.state.get_mut().counted_ranges);
        }
    }
}

/// Tells a share partition that its log has changed.
struct LogWatcher {
    share: Weak<SharePartition>,
    /// Whether any fetch or session waits. Without one, an append pays only for reading this. Changes under the lock
    /// of the state.
    is_awaited: AtomicBool,
}

impl Wake for LogWatcher {
    fn wake(self: Arc<Self>) {
        self.wake_by_ref();
    }

    fn wake_by_ref(self: &Arc<Self>) {
        if self.is_awaited.load(Ordering::SeqCst)
            && let Some(share) = self.share.upgrade()
        {
            let state = &mut *share.state.lock();
            // The partition is marked even without records: the leadership may have ended, which the log must not be
            // asked here.
            share.mark(state);
            share.wake_next(state);
        }
    }
}

/// The error for a client that has named a partition by the id of its topic.
pub(super) fn error_code(error: &PartitionError) -> ErrorCode {
    match error {
        PartitionError::NotHosted => ErrorCode::UnknownTopicId,
        error => error.error_code(),
    }
}

impl SharePartition {
    /// Creates a share partition, and starts loading it. It watches the log until [`Self::close`] is called. If the
    /// memory has no room, `make_room` may close another one, and returns whether it has.
    pub(super) fn open(
        group_id: &Arc<str>,
        log: Arc<Partition>,
        settings: GroupSettings,
        services: &Arc<Services>,
        make_room: impl FnOnce() -> bool,
    ) -> Result<Arc<Self>, ErrorCode> {
        // In this order, a change in between makes the share partition obsolete at once.
        let leading_since = log.leading_since();
        let leader_epoch = log
            .check_leadership(None)
            .map_err(|error| error_code(&error))?;
        let leading_since = leading_since.ok_or(ErrorCode::NotLeaderOrFollower)?;

        // Dropping the share partition returns this room.
        if let Some(budget) = &services.budget
            && let Err(error) = budget.load()
        {
            if !make_room() {
                return Err(error);
            }

            budget.load_instead();
        }

        let state = State {
            phase: Phase::Loading,
            settings,
            window: Window::new(Offset(0)),
            counted_ranges: 0,
            state_epoch: None,
            leader_epoch,
            damage_changes: log.reader().damage_changes(),
            lease: Lease::default(),
            wants_verification: false,
            is_claimed: false,
            empty_range: None,
            waiters: Waiters::default(),
            is_writing: false,
            unwritten: Vec::new(),
            lock_timer: None,
            dead_letter_task: None,
        };

        let share = Arc::new_cyclic(|this| {
            let watcher = Arc::new(LogWatcher {
                share: this.clone(),
                is_awaited: AtomicBool::new(false),
            });

            Self {
                key: SharePartitionKey::new(Arc::clone(group_id), log.topic_id(), log.index()),
                log,
                leading_since,
                opened: Instant::now(),
                services: Arc::clone(services),
                registration: FetchWaiter::with_waker(
                    AwaitedEnd::HighWatermark,
                    Waker::from(Arc::clone(&watcher)),
                ),
                watcher,
                has_ended: AtomicBool::new(false),
                state: Mutex::new(state),
                settled: Notify::new(),
                renewed: Notify::new(),
            }
        });

        share.log.watch(&share.registration);
        share.start_loading();
        Ok(share)
    }

    pub(super) fn id(&self) -> TopicIdPartition {
        (self.key.topic_id(), self.key.partition())
    }

    pub(crate) fn log(&self) -> &Arc<Partition> {
        &self.log
    }

    /// Whether requests may use the share partition: it has not ended, and neither has its leadership.
    pub(super) fn is_current(&self) -> bool {
        !self.has_ended.load(Ordering::Acquire)
            && self.log.leading_since() == Some(self.leading_since)
    }

    /// Checks that the leadership goes on, and that the log's disk works.
    pub(super) fn check_leadership(&self) -> Result<(), ErrorCode> {
        self.log
            .check_leadership(None)
            .map_err(|error| error_code(&error))?;

        if self.log.leading_since() == Some(self.leading_since) {
            Ok(())
        } else {
            Err(ErrorCode::NotLeaderOrFollower)
        }
    }

    /// Ends the share partition, and the wait of its fetches.
    pub(super) fn close(&self) {
        self.end(Phase::Closed);
    }

    fn end(&self, phase: Phase) {
        if self.has_ended.swap(true, Ordering::AcqRel) {
            return;
        }

        // This is not done under the lock of the state, which the watcher takes.
        self.log.unwatch(&self.registration);

        let state = &mut *self.state.lock();
        state.phase = phase;
        state.abort_tasks();
        self.mark(state);
        state.waiters.wake_all();
        self.renewed.notify_waiters();
        self.settled.notify_waiters();
    }

    pub(super) fn set_settings(self: &Arc<Self>, settings: GroupSettings) {
        let mut state = self.state.lock();
        state.settings = settings;
        state.window.shorten_pauses(self.now(), &settings.window);
        self.plan_expiry(&mut state);
        self.wake_next(&mut state);
    }

    /// Whether nothing is being written, neither state nor dead letters.
    pub(super) fn is_settled(&self) -> bool {
        self.state.lock().is_settled()
    }

    /// Whether any record waits for the end of its pause.
    pub(super) fn has_pauses(&self) -> bool {
        let state = self.state.lock();
        state.phase == Phase::Active && state.window.has_pauses()
    }

    /// Waits until [`Self::is_settled`].
    pub(super) async fn settled(&self) {
        loop {
            let changed = self.settled.notified();
            if self.is_settled() {
                return;
            }
            changed.await;
        }
    }

    fn now(&self) -> Duration {
        self.services.origin.elapsed()
    }

    /// The offset up to which the group may read.
    fn log_end(&self, state: &State) -> Offset {
        if state.settings.reads_committed {
            self.log.last_stable_offset()
        } else {
            self.log.high_watermark()
        }
    }

    /// Informs the budget, if there is one, of a change of the window.
    fn count_ranges(&self, state: &mut State) {
        if let Some(budget) = &self.services.budget {
            state.window.shrink();
            let ranges = state.window.span_count_max();
            budget.recount_ranges(std::mem::replace(&mut state.counted_ranges, ranges), ranges);
        }
    }

    /// Lowers `limits` if the budget has no room for as many as `count` further acquired records.
    fn within_budget(&self, state: &State, limits: &AcquireLimits, count: i64) -> AcquireLimits {
        let Some(budget) = &self.services.budget else {
            return *limits;
        };

        // Paused records must not let a window grow beyond the budget.
        let is_idle = || state.window.is_idle() && !state.window.has_pauses();
        let room =
            i32::try_from(budget.acquirable(state.counted_ranges, is_idle)).unwrap_or(i32::MAX);
        if count <= room.into() {
            return *limits;
        }

        budget.warn_of_records();
        AcquireLimits {
            mode: AcquireMode::RecordLimit,
            max_records: limits.max_records.min(room),
            ..*limits
        }
    }

    /// Whether the log has records that the window would deliver.
    fn has_records(&self, state: &State) -> bool {
        let next = state.window.next_fetch_offset(&state.settings.window);
        let end = self.log_end(state);
        next.is_some_and(|next| next < end && state.empty_range != Some((next, end)))
    }

    /// If there are records to acquire, marks the partition and wakes a waiting fetch.
    fn wake_next(&self, state: &mut State) {
        if state.waiters.is_empty() || state.phase != Phase::Active || !self.has_records(state) {
            return;
        }

        self.mark(state);

        if !state.is_claimed {
            state.waiters.wake_next();
        }
    }

    /// Says what `waiter` could acquire, and wakes it at later changes until it leaves.
    pub(super) fn peek(
        self: &Arc<Self>,
        waiter: &Arc<Waiter>,
        limits: &AcquireLimits,
    ) -> Availability<Acquirable> {
        self.visit(waiter, limits, |_, acquirable| acquirable)
    }

    /// Like [`Self::peek`], but keeps other fetches from the records.
    pub(super) fn claim(
        self: &Arc<Self>,
        waiter: &Arc<Waiter>,
        limits: &AcquireLimits,
    ) -> Availability<Claim> {
        self.visit(waiter, limits, |state, acquirable| {
            state.is_claimed = true;
            Claim {
                share: Arc::clone(self),
                acquirable,
            }
        })
    }

    /// Registers `waiter`, and finds out what it could acquire. If there are records, `found` runs under the lock.
    fn visit<T>(
        self: &Arc<Self>,
        waiter: &Arc<Waiter>,
        limits: &AcquireLimits,
        found: impl FnOnce(&mut State, Acquirable) -> T,
    ) -> Availability<T> {
        let mut state = self.state.lock();
        if state.waiters.is_empty() {
            // This is set before the end of the log is read, so that an append in between is noticed by one side or the
            // other.
            self.watcher.is_awaited.store(true, Ordering::SeqCst);
        }

        state.waiters.visit(waiter);

        match state.phase {
            Phase::Active => {}
            Phase::Loading => return Availability::Loading,
            Phase::Failed(error) => return Availability::Failed(error),
            Phase::Closed => {
                drop(state);
                return Availability::Closed(self.check_leadership().err());
            }
        }

        let now = self.now();
        if state.lease.visit(now) {
            self.start_verifying(&mut state);
        }

        let GroupSettings {
            window: settings,
            reads_committed,
            ..
        } = state.settings;
        let wanted = i64::from(limits.max_records).min(settings.max_record_locks.into());
        let limits = &self.within_budget(&state, limits, wanted);

        let log_start_offset = self.log.reader().log_start_offset();
        let end = self.log_end(&state);
        let batches_end = state
            .empty_range
            .filter(|(_, until)| *until == end)
            .map_or(end, |(from, _)| from);

        let mut plan = state.window.plan_fetch(limits, batches_end, &settings);
        // The window follows the start of the log no earlier, so that a member can still reject the records that it
        // has, and their dead letters are written.
        if plan.is_some_and(|plan| plan.fetch_offset < log_start_offset) {
            state.window.advance_to_log_start(log_start_offset);
            self.mark(&mut state);
            plan = state.window.plan_fetch(limits, batches_end, &settings);
        }

        let Some(plan) = plan else {
            return Availability::Full;
        };

        if state.is_claimed
            || plan.fetch_offset >= end
            || state.empty_range == Some((plan.fetch_offset, end))
        {
            return Availability::Empty;
        }

        let acquirable = Acquirable {
            plan,
            end,
            reads_committed,
        };

        if !self.has_lease(&state, now) {
            self.start_verifying(&mut state);
            return Availability::Verifying(state.lease.await_renewal(now), acquirable);
        }

        self.note_damage_changes(&mut state);
        Availability::Records(found(&mut state, acquirable))
    }

    /// Ends the wait of a fetch.
    pub(super) fn leave(&self, waiter: &Waiter) {
        let mut state = self.state.lock();
        if state.waiters.leave(waiter) {
            self.wake_next(&mut state);
        }

        self.stop_watching_if_unawaited(&state);
    }

    fn stop_watching_if_unawaited(&self, state: &State) {
        if state.waiters.is_empty() {
            self.watcher.is_awaited.store(false, Ordering::Release);
        }
    }

    /// Applies all acknowledgements or none. They succeed once they are written.
    pub(super) fn acknowledge(
        self: &Arc<Self>,
        member: &str,
        acknowledgements: &Acknowledgements,
    ) -> PendingAcknowledgement {
        if let Err(error) = self.check_leadership() {
            return PendingAcknowledgement::Done(Err(error.into()));
        }

        let counts = acknowledgements.counts();
        let state = &mut *self.state.lock();
        if matches!(state.phase, Phase::Closed | Phase::Failed(_)) {
            // The locks have ended with the window, as they do with a leadership.
            return PendingAcknowledgement::Done(Err(ErrorCode::NotLeaderOrFollower.into()));
        }

        let now = self.now();
        let settings = state.settings.window;
        let acknowledged = state
            .window
            .acknowledge(member, acknowledgements, now, &settings);
        let needs_write = match acknowledged {
            Ok(needs_write) => needs_write,
            Err(error) => return PendingAcknowledgement::Done(Err(error.into())),
        };

        if state.lock_timer.is_some() {
            // A renewal shortens a lock if the group's duration was lowered.
            self.check_locks_at(state, now + settings.lock_duration);
        }

        if !needs_write {
            self.services.count_acknowledged(counts);
            return PendingAcknowledgement::Done(Ok(()));
        }

        let (reply, written) = oneshot::channel();
        state
            .unwritten
            .push(UnwrittenAcknowledgement { reply, counts });
        self.write_if_due(state);

        PendingAcknowledgement::Writing(written)
    }

    /// See [`Window::hand_over`].
    pub(super) fn hand_over(&self, member: &str) {
        let state = &mut *self.state.lock();
        state.window.hand_over(member, &state.settings.window);
    }

    /// Releases the records of a member whose session has ended.
    pub(super) fn release_all(self: &Arc<Self>, member: &str) {
        if self.is_current() {
            let state = &mut *self.state.lock();
            state.window.release_all(member, &state.settings.window);
            self.write_if_due(state);
        }
    }

    /// Undoes the acquisition of records that a member will not receive.
    pub(super) fn take_back(&self, member: &str, acquired: &[AcquiredRecords]) {
        let state = &mut *self.state.lock();
        state.window.take_back(member, acquired);
        self.count_ranges(state);
        self.wake_next(state);
    }

    /// Makes sure that the locks are checked no later than `at`. Steady traffic needs one timer for each duration of a
    /// lock.
    fn check_locks_at(self: &Arc<Self>, state: &mut State, at: Duration) {
        if state.phase != Phase::Active
            || state
                .lock_timer
                .as_ref()
                .is_some_and(|(planned, _)| *planned <= at)
        {
            return;
        }

        let this = Arc::downgrade(self);
        let deadline = self.services.origin + at;
        let task = self.services.spawn(async move {
            sleep_until(deadline).await;
            if let Some(share) = this.upgrade() {
                share.expire_locks(at);
            }
        });

        if let Some((_, later)) = state.lock_timer.replace((at, task)) {
            later.abort();
        }
    }

    /// Makes sure that the window is checked when its first lock or pause ends.
    fn plan_expiry(self: &Arc<Self>, state: &mut State) {
        if let Some(next) = state.window.next_expiry() {
            self.check_locks_at(state, next);
        }
    }

    fn expire_locks(self: &Arc<Self>, planned: Duration) {
        let state = &mut *self.state.lock();
        // Otherwise this timer was replaced or cancelled while it fired.
        if state.lock_timer.take_if(|(at, _)| *at == planned).is_some() {
            state
                .window
                .expire_locks(self.now(), &state.settings.window);
            state.window.repeat_failed_write();
            self.plan_expiry(state);
            self.write_if_due(state);
            self.wake_next(state);
        }
    }

    /// Describes the share partition. Returns `None` unless the share partition is loaded.
    pub(super) fn snapshot(&self) -> Option<SharePartitionSnapshot> {
        let state = self.state.lock();
        if state.state_epoch.is_none() || self.has_ended.load(Ordering::Acquire) {
            return None;
        }

        let summary = state.window.summary();
        Some(SharePartitionSnapshot {
            group_id: Arc::clone(self.key.group_id()),
            topic: self.log.topic_partition().topic.clone(),
            partition: self.log.index(),
            acquired: summary.acquired,
            paused: summary.paused,
            in_flight: summary.in_flight,
            redeliveries: summary.redeliveries,
            expired_locks: summary.expired_locks,
            blockage: state
                .window
                .blockage(self.log_end(&state), &state.settings.window),
        })
    }
}

/// The right of one fetch to acquire records. Dropping it lets the next fetch go on.
pub(super) struct Claim {
    share: Arc<SharePartition>,
    pub(super) acquirable: Acquirable,
}

impl Claim {
    /// Acquires records in `batches`, which were read for this claim. Also returns whether the response must have no
    /// others.
    pub(super) fn acquire(
        self,
        member: &SessionMember,
        limits: &AcquireLimits,
        batches: &[LogBatch],
    ) -> (Vec<AcquiredRecords>, bool) {
        let share = &self.share;
        let state = &mut *share.state.lock();

        // Checked under the lock, so that the end of the session either prevents this or releases the records.
        if state.phase != Phase::Active {
            return (Vec::new(), false);
        }

        let Some(member) = member.id() else {
            return (Vec::new(), false);
        };

        let now = share.now();
        let settings = state.settings.window;
        let fetch_offset = self.acquirable.plan.fetch_offset;

        // Whole batches can have far more records than the fetch wants.
        let ends = batches.first().zip(batches.last());
        let count = ends.map_or(0, |(first, last)| {
            last.last_offset.0 - first.base_offset.max(fetch_offset).0 + 1
        });

        // A gap that compaction has left is acquired only as far as the window reaches.
        let stored: i64 = batches
            .iter()
            .map(|batch| batch.last_offset.0 - batch.base_offset.0 + 1)
            .sum();
        let limits = share.within_budget(
            state,
            limits,
            count.min(stored + i64::from(settings.max_record_locks)),
        );

        let acquired =
            state
                .window
                .acquire(member, &limits, (fetch_offset, batches), now, &settings);
        if !acquired.is_empty() {
            share.check_locks_at(state, now + settings.lock_duration);
        }

        share.write_if_due(state);

        let is_alone = acquired
            .first()
            .is_some_and(|records| settings.is_delivered_alone(records.delivery_count));
        (acquired, is_alone)
    }

    /// Reports that the log has no batch there, so that no fetch is woken for it again.
    pub(super) fn find_nothing(self) {
        self.share.state.lock().empty_range =
            Some((self.acquirable.plan.fetch_offset, self.acquirable.end));
    }
}

impl Drop for Claim {
    fn drop(&mut self) {
        let mut state = self.share.state.lock();
        state.is_claimed = false;
        self.share.wake_next(&mut state);
    }
}
