//! Incremental fetch sessions (KIP-227). A client names its partitions once. Later requests contain only changes, and
//! responses omit partitions without news.
//!
//! [`FetchSessions::begin`] returns the partitions to visit for a request, and [`FetchSessions::finish`] those to
//! include in its response. A partition without news becomes idle, and is not visited until it is marked or moved.

mod session;

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicI64, Ordering};

use dohle_config::MemoryBudget;
use dohle_model::{BrokerEpoch, BrokerId, TopicId, TopicName};
use dohle_protocol::ErrorCode;
use dohle_replication::{FetchWaiter, Partition};
use parking_lot::{Mutex, RwLock};

use self::session::FetchSession;
use crate::authorization::access::Rights;
use crate::fetching::waiting_room::WaitingRoom;

/// No session, in requests and responses.
const NO_SESSION: i32 = 0;
/// The epoch of a full request that asks for a session.
const INITIAL_EPOCH: i32 = 0;
/// The epoch of a full request without a session. Ends an existing one.
const FINAL_EPOCH: i32 = -1;
/// A session that has not been used for this long may be evicted. A session older than this may be replaced by a more
/// valuable one.
const EVICTION_MS: i64 = 120_000;

/// Maximum number of partitions in all sessions together. A client may name any number, including partitions that do
/// not exist.
const PARTITIONS_MAX: usize = 1_000_000;

/// A topic as named in a request: by id from version 13 on.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub(crate) enum FetchTopicKey {
    Name(TopicName),
    Id(TopicId),
}

/// The position to fetch from, and its limits.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct FetchPosition {
    pub(crate) offset: i64,
    /// The log start offset of a follower. -1 for consumers, or if unknown.
    pub(crate) log_start_offset: i64,
    /// The high watermark that a follower knows; the largest number for a consumer.
    pub(crate) high_watermark: i64,
    /// The maximum size of the records in bytes.
    pub(crate) max_bytes: i32,
    /// The leader epoch known to the client, or -1.
    pub(crate) current_leader_epoch: i32,
    /// The leader epoch of the client's last record, or -1.
    pub(crate) last_fetched_epoch: i32,
}

/// One partition to fetch from.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct FetchTarget {
    pub(crate) topic: FetchTopicKey,
    pub(crate) partition: i32,
    pub(crate) position: FetchPosition,
}

/// What the result of a partition depends on, besides the partition and its position. Any connection may continue a
/// session, so a request with other terms than the last one visits all partitions.
#[derive(Debug, Default, PartialEq)]
pub(crate) struct FetchTerms {
    /// The requesting follower, with its broker epoch. The sessions of followers are not evicted in favor of consumers.
    pub(crate) follower: Option<(BrokerId, Option<BrokerEpoch>)>,
    pub(crate) read_committed: bool,
    pub(crate) reads_followers: bool,
    /// Other brokers in the consumer's rack.
    pub(crate) nearby: Vec<BrokerId>,
    /// Whether every partition gets an error.
    pub(crate) is_refused: bool,
    /// The rights of the client. `None` if the client may read all topics.
    pub(crate) rights: Option<Rights>,
}

/// The session-related part of a request.
#[derive(Debug)]
pub(crate) struct SessionRequest {
    pub(crate) session_id: i32,
    pub(crate) session_epoch: i32,
    /// Whether topics are named by id.
    pub(crate) by_id: bool,
    pub(crate) terms: FetchTerms,
    pub(crate) targets: Vec<FetchTarget>,
    /// The partitions to remove from the session.
    pub(crate) forgotten: Vec<(FetchTopicKey, i32)>,
}

/// The result of reading a partition, as far as it matters for sessions.
#[derive(Clone, Copy, Debug)]
pub(crate) struct ReadSummary {
    pub(crate) has_records: bool,
    /// Whether there is an error or a divergence. It is always reported, and so is the first regular state afterwards.
    pub(crate) is_irregular: bool,
    pub(crate) high_watermark: i64,
    pub(crate) log_start_offset: i64,
}

/// The partitions that a request visits.
#[derive(Clone, Debug)]
pub(crate) struct FetchContext {
    pub(crate) targets: Vec<FetchTarget>,
    kind: FetchKind,
}

impl FetchContext {
    /// The session id for a response without partitions, which leaves an existing session as it is and creates none.
    pub(crate) fn existing_session_id(&self) -> i32 {
        match &self.kind {
            FetchKind::Sessionless | FetchKind::Full { .. } => NO_SESSION,
            FetchKind::Incremental { session, .. } => session.lock().id,
        }
    }

    /// Whether the request neither has a session nor asks for one.
    pub(crate) fn is_sessionless(&self) -> bool {
        matches!(self.kind, FetchKind::Sessionless)
    }

    /// The number of partitions that the request fetches, including the idle ones.
    pub(crate) fn size(&self) -> usize {
        match &self.kind {
            FetchKind::Sessionless | FetchKind::Full { .. } => self.targets.len(),
            FetchKind::Incremental { size, .. } => *size,
        }
    }

    /// Whether the request fetches partitions that it does not visit.
    pub(crate) fn has_idle(&self) -> bool {
        self.size() > self.targets.len()
    }

    /// Waits until an idle partition may have been marked.
    pub(crate) async fn marked(&self) {
        match &self.kind {
            FetchKind::Incremental {
                marks: Some(marks), ..
            } => marks.woken().await,
            _ => std::future::pending().await,
        }
    }

    /// Adds the idle partitions that have been marked to the targets. Returns them, or `None` for one that is gone.
    pub(crate) fn add_marked(&mut self) -> Vec<Option<Arc<Partition>>> {
        let FetchKind::Incremental {
            session,
            epoch,
            places,
            marks: marks @ Some(_),
            ..
        } = &mut self.kind
        else {
            return Vec::new();
        };

        let mut session = session.lock();
        if session.epoch != *epoch {
            // The marks are for the newer request.
            if let Some(marks) = marks.take() {
                marks.pass_on();
            }
            return Vec::new();
        }

        let mut partitions = Vec::new();
        while let Some((place, target, partition)) = session.take_marked() {
            places.push(place);
            self.targets.push(target.clone());
            partitions.push(partition);
        }

        partitions
    }

    /// Makes partitions idle after the response. `candidates` are those without records, with the indexes of their
    /// targets. `visit` returns the state of a partition now, or `None` if it has to be visited by every request.
    pub(crate) fn note_idle<'a>(
        &self,
        candidates: impl Iterator<Item = (usize, &'a Arc<Partition>)>,
        visit: impl Fn(&Partition, &FetchTarget) -> Option<ReadSummary>,
    ) {
        let FetchKind::Incremental {
            session,
            epoch,
            places,
            ..
        } = &self.kind
        else {
            return;
        };

        let mut session = session.lock();
        if session.epoch == *epoch {
            session.note_idle(
                candidates.map(|(index, partition)| (places[index], partition)),
                visit,
            );
        }
    }
}

#[derive(Clone, Debug)]
enum FetchKind {
    Sessionless,
    /// Creates a session.
    Full {
        by_id: bool,
        privileged: bool,
    },
    Incremental {
        session: Arc<Mutex<FetchSession>>,
        /// The session's epoch while this request is processed.
        epoch: i32,
        /// The position of each target in the session.
        places: Vec<u64>,
        /// The number of partitions in the session.
        size: usize,
        /// The waiter that the marks of idle partitions wake. `None` if there are none to wait for.
        marks: Option<Arc<FetchWaiter>>,
    },
}

/// The session-related part of a response.
#[derive(Debug, PartialEq, Eq)]
pub(crate) struct SessionResponse {
    /// An error of the whole response, which then contains no partitions.
    pub(crate) error: ErrorCode,
    pub(crate) session_id: i32,
    /// Which targets are included. `None` for all.
    pub(crate) included: Option<Vec<bool>>,
}

impl SessionResponse {
    fn included(&self, index: usize) -> bool {
        self.included
            .as_ref()
            .is_none_or(|included| included[index])
    }

    /// Returns the items whose targets are included. `items` has one for each target.
    pub(crate) fn filter<'a, T>(&'a self, items: &'a [T]) -> impl Iterator<Item = &'a T> + Clone {
        let is_valid = self.error == ErrorCode::None;
        items
            .iter()
            .enumerate()
            .filter(move |(index, _)| is_valid && self.included(*index))
            .map(|(_, item)| item)
    }
}

/// All sessions of a broker.
#[derive(Debug)]
pub(crate) struct FetchSessions {
    /// The sessions. All workers use the cache for every fetch, so only a session that begins, ends or changes its size
    /// writes to it.
    cache: RwLock<Cache>,
    /// The room in which the fetches of consumers wait, with or without a session.
    pub(crate) waiting_room: WaitingRoom,
}

impl FetchSessions {
    /// Creates a cache with at most `slots_max` sessions (`max.incremental.fetch.session.cache.slots`).
    pub(crate) fn new(slots_max: usize) -> Self {
        let cache = Cache {
            slots_max,
            partitions_max: PARTITIONS_MAX,
            partitions: 0,
            sessions: BTreeMap::new(),
        };

        Self {
            cache: RwLock::new(cache),
            waiting_room: WaitingRoom::default(),
        }
    }

    /// Applies the budget of a node whose memory is limited.
    pub(crate) fn within(mut self, budget: Option<MemoryBudget>) -> Self {
        if let Some(MemoryBudget {
            fetched_partitions, ..
        }) = budget
        {
            self.cache.get_mut().partitions_max = PARTITIONS_MAX.min(fetched_partitions);
            self.waiting_room = WaitingRoom::new(fetched_partitions);
        }

        self
    }

    /// Returns the partitions that a request visits.
    ///
    /// # Errors
    /// Returns the error of the whole response if the request does not match its session.
    pub(crate) fn begin(
        &self,
        request: SessionRequest,
        now_ms: i64,
    ) -> Result<FetchContext, ErrorCode> {
        if matches!(request.session_epoch, INITIAL_EPOCH | FINAL_EPOCH) {
            if request.session_id != NO_SESSION {
                let closed = self.cache.write().remove(request.session_id);
                // The session is dropped without the lock, because that visits its idle partitions.
                drop(closed);
            }

            let kind = if request.session_epoch == FINAL_EPOCH {
                FetchKind::Sessionless
            } else {
                FetchKind::Full {
                    by_id: request.by_id,
                    privileged: request.terms.follower.is_some(),
                }
            };

            return Ok(FetchContext {
                targets: request.targets,
                kind,
            });
        }

        let session = self
            .cache
            .read()
            .get(request.session_id, now_ms)
            .ok_or(ErrorCode::FetchSessionIdNotFound)?;

        let mut locked = session.lock();
        if locked.epoch != request.session_epoch {
            return Err(ErrorCode::InvalidFetchSessionEpoch);
        }

        if locked.by_id != request.by_id {
            return Err(ErrorCode::FetchSessionTopicIdError);
        }

        let size_before = locked.size();
        locked.update(request.terms, request.targets, &request.forgotten);

        if locked.is_empty() {
            self.cache.write().remove(locked.id);
            return Ok(FetchContext {
                targets: Vec::new(),
                kind: FetchKind::Sessionless,
            });
        }

        if locked.size() != size_before && !self.cache.write().resize(locked.id, locked.size()) {
            return Err(ErrorCode::FetchSessionIdNotFound);
        }

        locked.epoch = next_epoch(locked.epoch);
        let epoch = locked.epoch;
        let size = locked.size();
        let marks = locked.marks();
        let (places, targets) = locked.active().unzip();
        drop(locked);

        Ok(FetchContext {
            targets,
            kind: FetchKind::Incremental {
                session,
                epoch,
                places,
                size,
                marks,
            },
        })
    }

    /// Returns what to include in the response, given the result for each target. `random_id` generates ids for new
    /// sessions, starting from 1.
    pub(crate) fn finish(
        &self,
        context: &FetchContext,
        found: &[ReadSummary],
        now_ms: i64,
        random_id: impl FnMut() -> i32,
    ) -> SessionResponse {
        let all = |session_id| SessionResponse {
            error: ErrorCode::None,
            session_id,
            included: None,
        };

        match &context.kind {
            FetchKind::Sessionless => all(NO_SESSION),
            FetchKind::Full { by_id, privileged } => {
                // Dropped after the lock, because that visits their idle partitions.
                let mut evicted = Vec::new();
                let mut cache = self.cache.write();

                let size = context.targets.len();
                let Some(id) = cache.make_room(*privileged, size, now_ms, random_id, &mut evicted)
                else {
                    return all(NO_SESSION);
                };

                let session = FetchSession::new(id, *by_id, &context.targets, found);
                cache.insert(session, *privileged, now_ms);
                all(id)
            }
            FetchKind::Incremental {
                session,
                epoch,
                places,
                ..
            } => {
                let mut session = session.lock();
                if session.epoch != *epoch {
                    // A newer request of the session has been received.
                    let error = ErrorCode::InvalidFetchSessionEpoch;
                    return SessionResponse {
                        error,
                        session_id: session.id,
                        included: None,
                    };
                }

                let included = places
                    .iter()
                    .zip(found)
                    .map(|(place, found)| session.must_respond(*place, found))
                    .collect();

                SessionResponse {
                    error: ErrorCode::None,
                    session_id: session.id,
                    included: Some(included),
                }
            }
        }
    }
}

/// Returns the epoch after `epoch`. Skips 0 and -1, which have special meanings.
fn next_epoch(epoch: i32) -> i32 {
    if epoch == i32::MAX { 1 } else { epoch + 1 }
}

/// A cached session.
#[derive(Debug)]
struct Slot {
    session: Arc<Mutex<FetchSession>>,
    privileged: bool,
    size: usize,
    created_ms: i64,
    last_used_ms: AtomicI64,
}

/// The value of a session when slots are scarce. Sessions of followers are worth more than those of consumers, and
/// larger ones more than smaller ones.
type EvictableKey = (bool, usize, i32);

impl Slot {
    fn last_used_ms(&self) -> i64 {
        self.last_used_ms.load(Ordering::Relaxed)
    }

    fn evictable_key(&self, id: i32) -> EvictableKey {
        (self.privileged, self.size, id)
    }

    /// Whether a new session may replace this one, provided that it is worth more.
    fn is_evictable_for(&self, privileged: bool) -> bool {
        let settled = self.last_used_ms() - self.created_ms > EVICTION_MS;
        settled || (privileged && !self.privileged)
    }
}

#[derive(Debug)]
struct Cache {
    slots_max: usize,
    /// The most partitions in all sessions together. The sessions of followers may exceed it, up to `PARTITIONS_MAX`.
    partitions_max: usize,
    /// The sum of the sizes of all sessions.
    partitions: usize,
    sessions: BTreeMap<i32, Slot>,
}

impl Cache {
    /// Returns a session, and records that it was used.
    fn get(&self, id: i32, now_ms: i64) -> Option<Arc<Mutex<FetchSession>>> {
        let slot = self.sessions.get(&id)?;
        slot.last_used_ms.store(now_ms, Ordering::Relaxed);
        Some(Arc::clone(&slot.session))
    }

    /// Records that a session now has `size` partitions. Removes it and returns false if it has become too large to
    /// keep.
    fn resize(&mut self, id: i32, size: usize) -> bool {
        let Some(slot) = self.remove(id) else {
            return true;
        };

        let fits = size <= slot.size || self.has_room_for(size, slot.privileged);
        if fits {
            self.partitions += size;
            self.sessions.insert(id, Slot { size, ..slot });
        }

        fits
    }

    fn remove(&mut self, id: i32) -> Option<Slot> {
        self.sessions
            .remove(&id)
            .inspect(|slot| self.partitions -= slot.size)
    }

    /// Whether there is room for this many additional partitions.
    fn has_room_for(&self, partitions: usize, privileged: bool) -> bool {
        let partitions_max = if privileged {
            PARTITIONS_MAX
        } else {
            self.partitions_max
        };
        self.partitions + partitions <= partitions_max
    }

    fn insert(&mut self, session: FetchSession, privileged: bool, now_ms: i64) {
        let id = session.id;
        let size = session.size();
        let session = Arc::new(Mutex::new(session));
        let last_used_ms = AtomicI64::new(now_ms);

        self.partitions += size;
        self.sessions.insert(
            id,
            Slot {
                session,
                privileged,
                size,
                created_ms: now_ms,
                last_used_ms,
            },
        );
    }

    /// Returns an unused id for a new session with `size` partitions. Returns `None` if all slots are taken by sessions
    /// that are worth more, or if there is no room for the partitions. Adds the sessions that it removes to `evicted`.
    fn make_room(
        &mut self,
        privileged: bool,
        size: usize,
        now_ms: i64,
        mut random_id: impl FnMut() -> i32,
        evicted: &mut Vec<Slot>,
    ) -> Option<i32> {
        if self.sessions.len() >= self.slots_max {
            let id = self.evictable(privileged, size, now_ms)?;
            evicted.extend(self.remove(id));
        }

        if !self.has_room_for(size, privileged) {
            // Only sessions that have been unused for long make room for partitions.
            let unused = self
                .sessions
                .extract_if(.., |_, slot| now_ms - slot.last_used_ms() > EVICTION_MS);
            evicted.extend(unused.map(|(_, slot)| slot));
            self.partitions = self.sessions.values().map(|slot| slot.size).sum();

            if !self.has_room_for(size, privileged) {
                return None;
            }
        }

        loop {
            let id = random_id();
            if id != NO_SESSION && !self.sessions.contains_key(&id) {
                return Some(id);
            }
        }
    }

    /// Returns the session to evict: the one unused for the longest time if that is long enough, otherwise the least
    /// valuable replaceable one if the new session is worth more.
    fn evictable(&self, privileged: bool, size: usize, now_ms: i64) -> Option<i32> {
        let (stalest, slot) = self
            .sessions
            .iter()
            .min_by_key(|(_, slot)| slot.last_used_ms())?;
        if now_ms - slot.last_used_ms() > EVICTION_MS {
            return Some(*stalest);
        }

        let evictable = self
            .sessions
            .iter()
            .filter(|(_, slot)| slot.is_evictable_for(privileged));
        let least = evictable.map(|(id, slot)| slot.evictable_key(*id)).min()?;
        let new: EvictableKey = (privileged, size, 0);
        (new >= least).then_some(least.2)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn target(partition: i32, offset: i64) -> FetchTarget {
        let position = FetchPosition {
            offset,
            log_start_offset: -1,
            high_watermark: i64::MAX,
            max_bytes: 1,
            current_leader_epoch: -1,
            last_fetched_epoch: -1,
        };

        FetchTarget {
            topic: FetchTopicKey::Name("t".into()),
            partition,
            position,
        }
    }

    fn request(session_id: i32, session_epoch: i32, targets: Vec<FetchTarget>) -> SessionRequest {
        let terms = FetchTerms::default();
        SessionRequest {
            session_id,
            session_epoch,
            by_id: false,
            terms,
            targets,
            forgotten: Vec::new(),
        }
    }

    fn quiet(high_watermark: i64) -> ReadSummary {
        ReadSummary {
            has_records: false,
            is_irregular: false,
            high_watermark,
            log_start_offset: 0,
        }
    }

    fn records(high_watermark: i64) -> ReadSummary {
        ReadSummary {
            has_records: true,
            ..quiet(high_watermark)
        }
    }

    fn ids() -> impl FnMut() -> i32 {
        let mut next = 0;
        move || {
            next += 1;
            next
        }
    }

    /// Opens a session with partitions 0 to `count` (exclusive), each with high watermark 10.
    fn open(sessions: &FetchSessions, count: i32, privileged: bool, now_ms: i64) -> i32 {
        let targets: Vec<_> = (0..count).map(|partition| target(partition, 0)).collect();
        let found = vec![quiet(10); targets.len()];
        let terms = FetchTerms {
            follower: privileged.then_some((BrokerId(2), None)),
            ..FetchTerms::default()
        };
        let request = SessionRequest {
            terms,
            ..request(0, 0, targets)
        };
        let context = sessions.begin(request, now_ms).unwrap();
        sessions.finish(&context, &found, now_ms, ids()).session_id
    }

    fn order(context: &FetchContext) -> Vec<i32> {
        context
            .targets
            .iter()
            .map(|target| target.partition)
            .collect()
    }

    #[test]
    fn response_omits_unchanged_partitions() {
        let sessions = FetchSessions::new(10);
        let id = open(&sessions, 3, false, 0);
        let context = sessions.begin(request(id, 1, vec![]), 1).unwrap();
        assert_eq!(order(&context), [0, 1, 2]);

        let error = ReadSummary {
            is_irregular: true,
            high_watermark: -1,
            log_start_offset: -1,
            has_records: false,
        };

        let answer = sessions.finish(&context, &[records(11), quiet(10), error], 1, ids());
        assert_eq!(answer.included, Some(vec![true, false, true]));

        // Partitions that had records come last. One that had an error is included again once it has recovered.
        let context = sessions.begin(request(id, 2, vec![]), 1).unwrap();
        assert_eq!(order(&context), [1, 2, 0]);

        let answer = sessions.finish(&context, &[quiet(12), quiet(10), quiet(11)], 1, ids());
        assert_eq!(
            (answer.session_id, answer.included),
            (id, Some(vec![true, true, false]))
        );
    }

    #[test]
    fn requests_contain_only_changes() {
        let sessions = FetchSessions::new(10);
        let id = open(&sessions, 2, false, 0);
        let changed = SessionRequest {
            forgotten: vec![(FetchTopicKey::Name("t".into()), 0)],
            ..request(id, 1, vec![target(1, 7), target(5, 8)])
        };
        let context = sessions.begin(changed, 1).unwrap();
        assert_eq!(context.targets, [target(1, 7), target(5, 8)]);

        let answer = sessions.finish(&context, &[quiet(10), quiet(0)], 1, ids());
        assert_eq!(
            answer.included,
            Some(vec![false, true]),
            "a new partition is always included"
        );
    }

    #[test]
    fn session_without_partitions_is_closed() {
        let sessions = FetchSessions::new(10);
        let id = open(&sessions, 1, false, 0);
        let emptied = SessionRequest {
            forgotten: vec![(FetchTopicKey::Name("t".into()), 0)],
            ..request(id, 1, vec![])
        };
        let context = sessions.begin(emptied, 1).unwrap();
        assert_eq!(
            sessions.finish(&context, &[], 1, ids()).session_id,
            NO_SESSION
        );
        assert_eq!(
            sessions.begin(request(id, 2, vec![]), 1).unwrap_err(),
            ErrorCode::FetchSessionIdNotFound
        );
    }

    #[test]
    fn requests_must_match_their_session() {
        let sessions = FetchSessions::new(10);
        let id = open(&sessions, 1, false, 0);
        let error = |request| sessions.begin(request, 1).unwrap_err();
        assert_eq!(
            error(request(id + 1, 1, vec![])),
            ErrorCode::FetchSessionIdNotFound
        );
        assert_eq!(
            error(request(id, 2, vec![])),
            ErrorCode::InvalidFetchSessionEpoch
        );
        assert_eq!(
            error(SessionRequest {
                by_id: true,
                ..request(id, 1, vec![])
            }),
            ErrorCode::FetchSessionTopicIdError
        );

        // A full request closes the session that it names.
        sessions
            .begin(request(id, FINAL_EPOCH, vec![target(0, 0)]), 1)
            .unwrap();
        assert_eq!(
            error(request(id, 1, vec![])),
            ErrorCode::FetchSessionIdNotFound
        );
    }

    #[test]
    fn earlier_of_two_concurrent_requests_fails() {
        let sessions = FetchSessions::new(10);
        let id = open(&sessions, 1, false, 0);
        let first = sessions.begin(request(id, 1, vec![]), 1).unwrap();
        let second = sessions.begin(request(id, 2, vec![]), 1).unwrap();
        assert_eq!(
            sessions.finish(&first, &[quiet(10)], 1, ids()).error,
            ErrorCode::InvalidFetchSessionEpoch
        );
        assert_eq!(
            sessions.finish(&second, &[quiet(10)], 1, ids()).error,
            ErrorCode::None
        );
    }

    #[test]
    fn epochs_wrap_to_one() {
        assert_eq!(
            (next_epoch(0), next_epoch(5), next_epoch(i32::MAX)),
            (1, 6, 1)
        );
    }

    #[test]
    fn duplicate_partition_is_stored_once() {
        let sessions = FetchSessions::new(10);
        let context = sessions
            .begin(request(0, 0, vec![target(0, 1), target(0, 2)]), 0)
            .unwrap();
        let id = sessions
            .finish(&context, &[quiet(1), quiet(1)], 0, ids())
            .session_id;
        assert_eq!(
            sessions.begin(request(id, 1, vec![]), 0).unwrap().targets,
            [target(0, 2)]
        );
    }

    #[test]
    fn more_valuable_sessions_take_the_slots() {
        let sessions = FetchSessions::new(1);
        assert_ne!(open(&sessions, 2, false, 0), NO_SESSION);
        assert_eq!(
            open(&sessions, 9, false, 1),
            NO_SESSION,
            "the first is neither stale nor old enough to be replaced"
        );
        assert_ne!(
            open(&sessions, 1, true, 2),
            NO_SESSION,
            "a follower's session is worth more than a consumer's"
        );
        assert_eq!(open(&sessions, 9, false, 3), NO_SESSION);
        assert_ne!(
            open(&sessions, 1, false, 2 + EVICTION_MS + 1),
            NO_SESSION,
            "the existing one was unused for too long"
        );
    }

    #[test]
    fn old_session_is_only_replaced_by_a_larger_one() {
        let sessions = FetchSessions::new(1);
        let id = open(&sessions, 2, false, 0);
        sessions
            .begin(request(id, 1, vec![]), EVICTION_MS + 1)
            .unwrap();
        assert_eq!(open(&sessions, 1, false, EVICTION_MS + 2), NO_SESSION);
        assert_ne!(open(&sessions, 3, false, EVICTION_MS + 2), NO_SESSION);
    }

    #[test]
    fn total_number_of_partitions_is_limited() {
        let sessions = FetchSessions::new(10);
        sessions.cache.write().partitions_max = 5;

        let id = open(&sessions, 3, false, 0);
        assert_eq!(open(&sessions, 3, false, 0), NO_SESSION);
        assert_ne!(open(&sessions, 1, false, 0), NO_SESSION);

        sessions
            .begin(request(id, 1, vec![target(3, 0)]), 0)
            .unwrap();

        let grown = sessions.begin(request(id, 2, vec![target(4, 0)]), 0);
        assert_eq!(
            grown.unwrap_err(),
            ErrorCode::FetchSessionIdNotFound,
            "the client must send a full request"
        );
        assert_ne!(
            open(&sessions, 4, false, 0),
            NO_SESSION,
            "the closed session has made room"
        );
        assert_ne!(
            open(&sessions, 4, true, 0),
            NO_SESSION,
            "a follower does not depend on consumers"
        );
        assert_ne!(
            open(&sessions, 5, false, EVICTION_MS + 1),
            NO_SESSION,
            "unused sessions make room"
        );
    }

    #[test]
    fn no_sessions_without_slots() {
        assert_eq!(open(&FetchSessions::new(0), 1, false, 0), NO_SESSION);
    }
}
