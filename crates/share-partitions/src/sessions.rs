//! Share sessions: the partitions that a member fetches from this broker, and the epoch of its next request.
//!
//! A session ends with its final request, or with the connection that has opened it. None is ever evicted.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Arc, Weak};

use dohle_model::{PartitionIndex, TopicId};
use dohle_protocol::ErrorCode;

/// The epoch of a request that opens a session.
pub const INITIAL_EPOCH: i32 = 0;
/// The epoch of a request that closes a session.
pub const FINAL_EPOCH: i32 = -1;

/// A session of up to this weight always has room, so that large ones cannot keep out all others.
const FREE_WEIGHT: usize = 16;
/// The number of bytes of a group's id that weigh as much as a partition.
const BYTES_PER_PARTITION: usize = 128;

/// A partition as the requests of share groups name it.
pub type TopicIdPartition = (TopicId, PartitionIndex);

/// The owner of a session.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct SessionKey {
    /// The id of the share group.
    pub group_id: Arc<str>,
    /// The id of the member.
    pub member_id: Arc<str>,
}

/// Why a request does not fit its session.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum SessionError {
    /// The member has no session.
    NotFound,
    /// The session expects another epoch.
    InvalidEpoch,
    /// The broker has `group.share.max.share.sessions` sessions.
    LimitReached,
    /// The sessions of the broker have too many partitions for its memory.
    NoRoom,
}

impl SessionError {
    /// The error code returned to the client.
    #[must_use]
    pub fn error_code(self) -> ErrorCode {
        match self {
            Self::NotFound => ErrorCode::ShareSessionNotFound,
            Self::InvalidEpoch => ErrorCode::InvalidShareSessionEpoch,
            Self::LimitReached | Self::NoRoom => ErrorCode::ShareSessionLimitReached,
        }
    }
}

/// What a fetch has found in a partition.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum FetchOutcome {
    /// There was nothing to acquire.
    Empty,
    /// Records were acquired.
    Records,
    /// The partition has an error.
    Failed,
}

#[derive(Clone, Copy, Debug)]
struct CachedPartition {
    /// Partitions are fetched in the order of this number.
    turn: u64,
    /// Whether the client has to learn of the partition even without records: it has added it, or has seen an error.
    must_respond: bool,
}

/// The member of a session, for a request that may outlast the session.
#[derive(Clone, Debug)]
pub struct SessionMember {
    id: Arc<str>,
    session: Weak<()>,
}

impl SessionMember {
    /// The id of the member. `None` once the session has ended: nothing would release the records that the member
    /// acquires.
    #[must_use]
    pub fn id(&self) -> Option<&Arc<str>> {
        (self.session.strong_count() > 0).then_some(&self.id)
    }
}

/// The session of one member. The default is one that has just been opened.
#[derive(Debug)]
pub struct ShareSession {
    next_epoch: i32,
    partitions: BTreeMap<TopicIdPartition, CachedPartition>,
    /// The partitions that fetches visit, by their turns, each with whether none has done so yet. All others are idle.
    active: BTreeMap<u64, (TopicIdPartition, bool)>,
    last_turn: u64,
}

impl Default for ShareSession {
    fn default() -> Self {
        Self {
            next_epoch: 1,
            partitions: BTreeMap::new(),
            active: BTreeMap::new(),
            last_turn: 0,
        }
    }
}

impl ShareSession {
    /// Admits a further request. The session goes on after [`FINAL_EPOCH`], until it is closed.
    ///
    /// # Errors
    /// If it expects another epoch.
    pub fn advance(&mut self, epoch: i32) -> Result<(), SessionError> {
        if epoch == self.next_epoch {
            self.next_epoch = epoch.checked_add(1).unwrap_or(1);
        } else if epoch != FINAL_EPOCH {
            return Err(SessionError::InvalidEpoch);
        }

        Ok(())
    }

    /// The number of partitions, including the idle ones.
    #[must_use]
    pub fn size(&self) -> usize {
        self.partitions.len()
    }

    /// Adds the partitions that a request names, and then removes those that it forgets.
    pub fn update(
        &mut self,
        named: impl IntoIterator<Item = TopicIdPartition>,
        forgotten: impl IntoIterator<Item = TopicIdPartition>,
    ) {
        // A full response has every partition anyway.
        let must_respond = self.next_epoch > 1;
        for partition in named {
            self.partitions.entry(partition).or_insert_with(|| {
                self.last_turn += 1;
                self.active.insert(self.last_turn, (partition, true));
                CachedPartition {
                    turn: self.last_turn,
                    must_respond,
                }
            });
        }

        for cached in forgotten
            .into_iter()
            .filter_map(|partition| self.partitions.remove(&partition))
        {
            self.active.remove(&cached.turn);
        }
    }

    /// Returns the partitions that are not idle, each with whether this is its first fetch. Those that have gone
    /// longest without records come first, so that a partition with a backlog does not starve the others.
    pub fn begin_fetch(&mut self) -> Vec<(TopicIdPartition, bool)> {
        self.active
            .values_mut()
            .map(|(partition, is_new)| (*partition, std::mem::take(is_new)))
            .collect()
    }

    /// Leaves a partition out of further fetches, if the client need not learn of it and `is_idle` agrees. Returns
    /// whether it does.
    pub fn begin_idleness(
        &mut self,
        partition: TopicIdPartition,
        is_idle: impl FnOnce() -> bool,
    ) -> bool {
        let cached = self
            .partitions
            .get(&partition)
            .filter(|cached| !cached.must_respond && is_idle());

        cached
            .and_then(|cached| self.active.remove(&cached.turn))
            .is_some()
    }

    /// Gives an idle partition its turn back.
    pub fn end_idleness(&mut self, partition: TopicIdPartition) {
        if let Some(cached) = self.partitions.get(&partition) {
            self.active.entry(cached.turn).or_insert((partition, false));
        }
    }

    /// Notes what a fetch has found, and returns whether an incremental response has to include the partition.
    pub fn end_fetch(&mut self, partition: TopicIdPartition, outcome: FetchOutcome) -> bool {
        let Some(cached) = self.partitions.get_mut(&partition) else {
            return true;
        };

        if outcome == FetchOutcome::Records {
            self.last_turn += 1;
            if let Some(active) = self.active.remove(&cached.turn) {
                self.active.insert(self.last_turn, active);
            }

            cached.turn = self.last_turn;
        }

        std::mem::replace(&mut cached.must_respond, outcome == FetchOutcome::Failed)
            || outcome != FetchOutcome::Empty
    }
}

#[derive(Debug)]
struct CachedSession<S> {
    session: S,
    /// A token that ends with the session, although requests may still hold the session itself.
    _life: Arc<()>,
    connection: u64,
    /// The session's part of the weight of the cache.
    weight: usize,
}

/// The share sessions of a broker. `S` holds a [`ShareSession`], so that requests need not change the cache.
#[derive(Debug)]
pub struct ShareSessionCache<S> {
    sessions: BTreeMap<SessionKey, CachedSession<S>>,
    /// The sessions of each connection that has opened any, until the connection closes.
    connections: BTreeMap<u64, BTreeSet<SessionKey>>,
    /// The weight of all sessions when they were last [weighed](Self::weigh).
    weight: usize,
}

impl<S> Default for ShareSessionCache<S> {
    fn default() -> Self {
        Self {
            sessions: BTreeMap::new(),
            connections: BTreeMap::new(),
            weight: 0,
        }
    }
}

impl<S> ShareSessionCache<S> {
    /// Opens the session that `new` returns, in the place of the member's earlier one.
    ///
    /// # Errors
    /// [`SessionError::LimitReached`] if there are `sessions_max` others.
    pub fn open(
        &mut self,
        key: &SessionKey,
        connection: u64,
        sessions_max: usize,
        new: impl FnOnce(SessionMember) -> S,
    ) -> Result<&S, SessionError> {
        if !self.close(key) && self.sessions.len() >= sessions_max {
            return Err(SessionError::LimitReached);
        }

        self.connections
            .entry(connection)
            .or_default()
            .insert(key.clone());

        let life = Arc::new(());
        let session = new(SessionMember {
            id: Arc::clone(&key.member_id),
            session: Arc::downgrade(&life),
        });
        let cached = CachedSession {
            session,
            _life: life,
            connection,
            weight: 0,
        };

        Ok(&self.sessions.entry(key.clone()).or_insert(cached).session)
    }

    /// Finds the session that a request with `epoch` continues.
    ///
    /// # Errors
    /// If there is no such session, or that is the initial epoch.
    pub fn find(&self, key: &SessionKey, epoch: i32) -> Result<&S, SessionError> {
        if epoch == INITIAL_EPOCH {
            return Err(SessionError::InvalidEpoch);
        }

        self.sessions
            .get(key)
            .map(|cached| &cached.session)
            .ok_or(SessionError::NotFound)
    }

    /// Counts the partitions that a session has now. A long group id counts as further ones.
    ///
    /// # Errors
    /// [`SessionError::NoRoom`] if it has grown, and all sessions would have more than `partitions_max`. The caller
    /// must close it.
    pub fn weigh(
        &mut self,
        key: &SessionKey,
        size: impl FnOnce(&S) -> usize,
        partitions_max: usize,
    ) -> Result<(), SessionError> {
        let Some(cached) = self.sessions.get_mut(key) else {
            return Ok(());
        };

        let weight = size(&cached.session) + key.group_id.len() / BYTES_PER_PARTITION;
        let total = self.weight - cached.weight + weight;
        if weight > cached.weight.max(FREE_WEIGHT) && total > partitions_max {
            return Err(SessionError::NoRoom);
        }

        cached.weight = weight;
        self.weight = total;
        Ok(())
    }

    /// Ends a session. Returns whether there was one.
    pub fn close(&mut self, key: &SessionKey) -> bool {
        let Some(session) = self.sessions.remove(key) else {
            return false;
        };

        self.weight -= session.weight;

        if let Some(opened) = self.connections.get_mut(&session.connection) {
            opened.remove(key);
        }

        true
    }

    /// Ends the sessions that a connection has opened, and returns their owners.
    pub fn close_connection(&mut self, connection: u64) -> BTreeSet<SessionKey> {
        let opened = self.connections.remove(&connection).unwrap_or_default();
        for key in &opened {
            self.weight -= self
                .sessions
                .remove(key)
                .map_or(0, |session| session.weight);
        }

        opened
    }

    /// Ends all sessions.
    pub fn close_all(&mut self) {
        self.sessions.clear();
        self.weight = 0;
        self.connections.values_mut().for_each(BTreeSet::clear);
    }

    /// Whether a connection has ever opened a session.
    #[must_use]
    pub fn knows_connection(&self, connection: u64) -> bool {
        self.connections.contains_key(&connection)
    }

    /// Whether any member of a group has a session.
    #[must_use]
    pub fn has_group(&self, group_id: &Arc<str>) -> bool {
        let first = SessionKey {
            group_id: Arc::clone(group_id),
            member_id: Arc::default(),
        };

        self.sessions
            .range(first..)
            .next()
            .is_some_and(|(key, _)| key.group_id == *group_id)
    }

    /// All sessions.
    pub fn sessions(&self) -> impl ExactSizeIterator<Item = &S> {
        self.sessions.values().map(|cached| &cached.session)
    }
}
