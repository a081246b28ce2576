//! The side of share groups (KIP-932) that the leader of a partition serves: share sessions, and the share partitions
//! that they use.
//!
//! A share partition is loaded by its first fetch. It is dropped with its leadership, when the share coordinator fences
//! it, and when the last session of its group and its last pause have ended. It has a task only while it reads or
//! writes its state, sends dead letters, or has locks or pauses. With limited memory, an idle one is also dropped when
//! another one needs its room.

pub(crate) mod budget;
pub(crate) mod dead_letters;
pub(crate) mod fetch;
mod lease;
pub(crate) mod partition;
pub(crate) mod response;
pub(crate) mod session;
mod turns;
mod waiters;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::atomic::Ordering;
use std::sync::{Arc, Weak};
use std::time::Duration;

use arc_swap::ArcSwap;
use dohle_config::{ServerConfig, ShareGroupConfig};
use dohle_metadata::features::has_share_groups;
use dohle_metadata::{Delta, Image};
use dohle_model::{PartitionIndex, TopicName};
use dohle_network::Connection;
use dohle_protocol::ErrorCode;
use dohle_replication::Partition;
use dohle_seams::Environment;
use dohle_share_partitions::{
    AcknowledgeType, Acknowledgements, AcquiredRecords, Backoff, Blockage, SessionError,
    SessionKey, Settings, ShareSessionCache, TopicIdPartition,
};
use futures_util::future::join_all;
use parking_lot::RwLock;
use tokio::sync::Notify;
use tokio::time::{Instant, sleep, timeout};

use self::budget::{NO_ROOM, ShareBudget};
use self::dead_letters::DeadLetterQueue;
use self::partition::{GroupSettings, PendingAcknowledgement, Refusal, Services, SharePartition};
use self::session::Session;
use self::turns::Turns;
use crate::coordination::share_state::ShareStatePersister;

/// How long a shutdown waits for the writes of the sessions that it has ended. The next leader delivers those records
/// in any case.
const SHUTDOWN_WAIT_MAX: Duration = Duration::from_millis(500);

/// How often the share partitions that outlast the sessions of their group check that the group still has their state.
const RETIRED_CHECK_INTERVAL: Duration = Duration::from_secs(5);

/// What a [`SharePartitionManager`] works with.
pub(crate) struct SharePartitionManagerOptions {
    /// The broker's settings including dynamic overrides.
    pub(crate) effective: Arc<ArcSwap<ServerConfig>>,
    /// The metadata visible to requests.
    pub(crate) image: Arc<ArcSwap<Image>>,
    pub(crate) environment: Environment,
    pub(crate) persister: ShareStatePersister,
    pub(crate) dead_letters: DeadLetterQueue,
}

/// A share partition at one moment, for metrics.
#[derive(Clone, Debug)]
pub(crate) struct SharePartitionSnapshot {
    pub(crate) group_id: Arc<str>,
    pub(crate) topic: TopicName,
    pub(crate) partition: PartitionIndex,
    /// The records that members have acquired now.
    pub(crate) acquired: u64,
    /// The records that wait for the end of a pause.
    pub(crate) paused: u64,
    /// The size of the window, including the finished records in it.
    pub(crate) in_flight: u64,
    /// Deliveries after a record's first one, since the share partition was loaded.
    pub(crate) redeliveries: u64,
    /// Records whose lock has expired, since the share partition was loaded.
    pub(crate) expired_locks: u64,
    /// Why the later records of the log are not delivered, if something keeps them back.
    pub(crate) blockage: Option<Blockage>,
}

/// The records that members have acknowledged since the start of the broker.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct AcknowledgementCounts {
    pub(crate) accepted: u64,
    pub(crate) released: u64,
    pub(crate) rejected: u64,
    pub(crate) renewed: u64,
}

/// A group with sessions on this broker, or with writes or pauses that its last session has left.
#[derive(Debug)]
struct Group {
    settings: GroupSettings,
    partitions: BTreeMap<TopicIdPartition, Arc<SharePartition>>,
    /// Whether a task waits to drop the group.
    is_retiring: bool,
}

impl Group {
    /// The share partition, if requests may use it. With `verifies`, the share partition starts checking its stored
    /// state.
    fn current(&self, id: TopicIdPartition, verifies: bool) -> Option<Arc<SharePartition>> {
        let share = self
            .partitions
            .get(&id)
            .filter(|share| share.is_current())?;

        if verifies {
            share.verify();
        }

        Some(Arc::clone(share))
    }

    /// Closes and drops the share partitions for which `is_obsolete` is true.
    fn drop_partitions(&mut self, is_obsolete: impl Fn(&SharePartition) -> bool) {
        let obsolete = self
            .partitions
            .extract_if(.., |_, share| is_obsolete(share));
        for (_, share) in obsolete {
            share.close();
        }
    }
}

impl Drop for Group {
    fn drop(&mut self) {
        self.drop_partitions(|_| true);
    }
}

/// The sessions and groups of a broker. The registry is locked before a session or a share partition, never after one.
/// Requests only read it, unless they add or remove one of these.
#[derive(Debug, Default)]
struct Registry {
    sessions: ShareSessionCache<Arc<Session>>,
    groups: BTreeMap<Arc<str>, Group>,
    turns: Turns,
}

impl Registry {
    /// Drops a group that has no sessions. Share partitions that are still writing remain, because a successor must not
    /// read their state before that has ended. So do those with pauses, whose ends are not stored. Returns one of them.
    fn retire(&mut self, group_id: &Arc<str>) -> Option<Arc<SharePartition>> {
        let group = self.groups.get_mut(group_id)?;
        if self.sessions.has_group(group_id) {
            group.is_retiring = false;
            return None;
        }

        group.drop_partitions(|share| share.is_settled() && !share.has_pauses());
        for share in group.partitions.values() {
            share.verify_if_waiting();
        }

        let unsettled = group.partitions.values().next().cloned();
        if unsettled.is_none() {
            self.groups.remove(group_id);
        }

        unsettled
    }
}

#[derive(Debug)]
struct Shared {
    effective: Arc<ArcSwap<ServerConfig>>,
    image: Arc<ArcSwap<Image>>,
    services: Arc<Services>,
    registry: RwLock<Registry>,
    /// Notified once for each session that ends.
    session_ended: Notify,
}

/// The share sessions and share partitions of a broker. Cheap to clone.
#[derive(Clone, Debug)]
pub(crate) struct SharePartitionManager(Arc<Shared>);

/// Ends the sessions of a connection when the connection drops it.
struct ConnectionSessions {
    shared: Weak<Shared>,
    connection: u64,
}

impl Drop for ConnectionSessions {
    fn drop(&mut self) {
        let Some(manager) = self.shared.upgrade().map(SharePartitionManager) else {
            return;
        };

        let mut registry = manager.0.registry.write();
        for key in registry.sessions.close_connection(self.connection) {
            manager.release(&mut registry, &key);
        }
    }
}

impl SharePartitionManager {
    pub(crate) fn new(options: SharePartitionManagerOptions) -> Self {
        let SharePartitionManagerOptions {
            effective,
            image,
            environment,
            persister,
            dead_letters,
        } = options;

        let services = Arc::new(Services {
            environment,
            persister,
            dead_letters,
            origin: Instant::now(),
            acknowledged: Default::default(),
            budget: effective.load().memory_budget().map(ShareBudget::new),
        });

        Self(Arc::new(Shared {
            effective,
            image,
            services,
            registry: RwLock::default(),
            session_ended: Notify::new(),
        }))
    }

    fn settings_of(&self, group_id: &str) -> GroupSettings {
        let config = ShareGroupConfig::resolve(
            &self.0.effective.load(),
            &self.0.image.load().group_overrides(group_id),
        );

        GroupSettings {
            window: Settings {
                lock_duration: config.record_lock_duration,
                delivery_count_limit: config.delivery_count_limit,
                max_record_locks: config.partition_max_record_locks,
                allows_renewal: config.renew_acknowledge_enable,
                has_dead_letter_queue: self.0.services.dead_letters.applies_to(&config),
                backoff: Backoff {
                    first: config.retry_backoff,
                    multiplier: config.retry_backoff_multiplier,
                    max: config.retry_backoff_max,
                },
            },
            reads_committed: config.reads_committed,
            auto_offset_reset: config.auto_offset_reset,
        }
    }

    /// Opens a session that ends with its connection. Also returns the duration of the group's locks.
    ///
    /// # Errors
    /// If the broker has too many sessions.
    pub(crate) fn open_session(
        &self,
        key: &SessionKey,
        connection: &Connection,
    ) -> Result<(Arc<Session>, Duration), SessionError> {
        let Registry {
            sessions, groups, ..
        } = &mut *self.0.registry.write();

        let is_known = sessions.knows_connection(connection.id());
        let sessions_max =
            usize::try_from(self.0.effective.load().group_share_max_share_sessions).unwrap_or(0);
        let session = sessions.open(key, connection.id(), sessions_max, Session::new)?;

        if !is_known {
            connection.keep(ConnectionSessions {
                shared: Arc::downgrade(&self.0),
                connection: connection.id(),
            });
        }

        let new_group = || Group {
            settings: self.settings_of(&key.group_id),
            partitions: BTreeMap::new(),
            is_retiring: false,
        };
        let group = groups
            .entry(Arc::clone(&key.group_id))
            .or_insert_with(new_group);
        Ok((Arc::clone(session), group.settings.window.lock_duration))
    }

    /// Admits a further request to its session. Also returns the duration of the group's locks.
    ///
    /// # Errors
    /// If there is no such session, or it expects another epoch.
    pub(crate) fn continue_session(
        &self,
        key: &SessionKey,
        epoch: i32,
    ) -> Result<(Arc<Session>, Duration), SessionError> {
        let registry = self.0.registry.read();
        let session = Arc::clone(registry.sessions.find(key, epoch)?);
        let settings = registry
            .groups
            .get(&key.group_id)
            .ok_or(SessionError::NotFound)?
            .settings;
        drop(registry);

        session.advance(epoch)?;
        Ok((session, settings.window.lock_duration))
    }

    /// Counts the partitions that a session has now against a limited memory.
    ///
    /// # Errors
    /// [`SessionError::NoRoom`]. The caller must close the session, and can apply acknowledgements before that.
    pub(crate) fn weigh_session(&self, key: &SessionKey) -> Result<(), SessionError> {
        let Some(budget) = &self.0.services.budget else {
            return Ok(());
        };

        let weighed = self.0.registry.write().sessions.weigh(
            key,
            |session| session.size(),
            budget.entries_max,
        );

        weighed.inspect_err(|_| {
            budget.warn(
                "sessions with further partitions are refused",
                "use fewer members or partitions",
            );
        })
    }

    /// Waits until a session has ended, so that there may be room for another one.
    pub(crate) async fn session_ended(&self) {
        self.0.session_ended.notified().await;
    }

    /// Notes that a member has sent the last request of its session. What it releases from now on gets no pause.
    pub(crate) fn hand_over(&self, key: &SessionKey) {
        let registry = self.0.registry.read();
        if let Some(group) = registry.groups.get(&key.group_id)
            && group.settings.window.backoff.is_on()
        {
            for share in group.partitions.values() {
                share.hand_over(&key.member_id);
            }
        }
    }

    /// Ends a session, and releases the records of its member.
    pub(crate) fn close_session(&self, key: &SessionKey) {
        let mut registry = self.0.registry.write();
        if registry.sessions.close(key) {
            self.release(&mut registry, key);
        }
    }

    /// Releases the records of a session that has ended. The group's last session takes the share partitions with it.
    fn release(&self, registry: &mut Registry, key: &SessionKey) {
        self.0.session_ended.notify_one();

        let Some(group) = registry.groups.get_mut(&key.group_id) else {
            return;
        };

        for share in group.partitions.values() {
            share.release_all(&key.member_id);
        }

        if registry.sessions.has_group(&key.group_id)
            || std::mem::replace(&mut group.is_retiring, true)
        {
            return;
        }

        // The group is dropped once its writes and pauses have ended.
        let shared = Arc::downgrade(&self.0);
        let group_id = Arc::clone(&key.group_id);
        self.0.services.spawn(async move {
            while let Some(unsettled) = shared
                .upgrade()
                .and_then(|shared| shared.registry.write().retire(&group_id))
            {
                if unsettled.has_pauses() {
                    sleep(RETIRED_CHECK_INTERVAL).await;
                } else {
                    let _ = timeout(RETIRED_CHECK_INTERVAL, unsettled.settled()).await;
                }
            }
        });
    }

    /// Returns the share partition for each of `partitions`, and starts loading the new ones. `find_log` finds a hosted
    /// partition. Where the flag is set, a loaded share partition first checks that the group's offsets have not
    /// been altered or deleted.
    pub(crate) fn share_partitions(
        &self,
        group_id: &Arc<str>,
        partitions: &[(TopicIdPartition, bool)],
        find_log: impl Fn(TopicIdPartition) -> Result<Arc<Partition>, ErrorCode>,
    ) -> Vec<Result<Arc<SharePartition>, ErrorCode>> {
        let loaded = self
            .0
            .registry
            .read()
            .groups
            .get(group_id)
            .and_then(|group| {
                partitions
                    .iter()
                    .map(|&(id, verifies)| group.current(id, verifies).map(Ok))
                    .collect()
            });

        if let Some(loaded) = loaded {
            return loaded;
        }

        let Registry {
            sessions,
            groups,
            turns,
        } = &mut *self.0.registry.write();

        // Another connection may have closed the session by now. Nothing would drop a new share partition then.
        if !sessions.has_group(group_id) {
            return Vec::new();
        }

        let Some(group) = groups.get_mut(group_id) else {
            return Vec::new();
        };

        let settings = group.settings;
        let services = &self.0.services;
        let find = |&(id, verifies): &(TopicIdPartition, bool)| {
            if let Some(share) = group.current(id, verifies) {
                return Ok(share);
            }

            if let Some(obsolete) = group.partitions.remove(&id) {
                obsolete.close();
            }

            let share =
                SharePartition::open(group_id, find_log(id)?, settings, services, || false)?;
            group.partitions.insert(id, Arc::clone(&share));
            Ok(share)
        };

        let mut found: Vec<_> = partitions.iter().map(find).collect();

        // The share partitions that had no room try again, and may now take the room of idle ones.
        for (result, &(id, _)) in found.iter_mut().zip(partitions) {
            if !matches!(result, Err(NO_ROOM)) {
                continue;
            }

            let open = |log| {
                SharePartition::open(group_id, log, settings, services, || {
                    turns.make_room(groups)
                })
            };
            *result = find_log(id).and_then(open);

            if let (Ok(share), Some(group)) = (&*result, groups.get_mut(group_id)) {
                group.partitions.insert(id, Arc::clone(share));
            }
        }

        found
    }

    /// Applies the acknowledgements of a member for one partition.
    pub(crate) fn acknowledge(
        &self,
        key: &SessionKey,
        id: TopicIdPartition,
        acknowledgements: &Acknowledgements,
    ) -> PendingAcknowledgement {
        match self.find(key, id) {
            Some(share) => share.acknowledge(&key.member_id, acknowledgements),
            // As in Kafka, also if the partition has moved to another leader.
            None => PendingAcknowledgement::Done(Err(Refusal::new(
                ErrorCode::UnknownTopicOrPartition,
                "This server does not host this topic-partition.",
            ))),
        }
    }

    /// Undoes the acquisition of records that a member will not receive.
    pub(crate) fn take_back(
        &self,
        key: &SessionKey,
        id: TopicIdPartition,
        acquired: &[AcquiredRecords],
    ) {
        if let Some(share) = self.find(key, id) {
            share.take_back(&key.member_id, acquired);
        }
    }

    fn find(&self, key: &SessionKey, id: TopicIdPartition) -> Option<Arc<SharePartition>> {
        self.0
            .registry
            .read()
            .groups
            .get(&key.group_id)?
            .partitions
            .get(&id)
            .cloned()
    }

    /// Follows a change of the metadata, once the replicas have their new roles and requests see the image.
    pub(crate) fn metadata_applied(&self, delta: &Delta) {
        let Registry {
            sessions, groups, ..
        } = &mut *self.0.registry.write();
        if groups.is_empty() {
            return;
        }

        if !has_share_groups(&delta.to) {
            sessions.close_all();
            groups.clear();
            return;
        }

        let touched = &delta.touched;
        let concerns_all =
            touched.features().next().is_some() || touched.broker_configs().next().is_some();
        let topics: BTreeSet<_> = touched.topics().collect();
        let configured: BTreeSet<_> = touched.group_configs().collect();

        for (group_id, group) in groups {
            if concerns_all || configured.contains(&**group_id) {
                group.settings = self.settings_of(group_id);
                for share in group.partitions.values() {
                    share.set_settings(group.settings);
                }
            }

            if !topics.is_empty() {
                group.drop_partitions(|share| {
                    topics.contains(&share.log().topic_id()) && !share.is_current()
                });
            }
        }
    }

    fn all_partitions(&self) -> Vec<Arc<SharePartition>> {
        self.0
            .registry
            .read()
            .groups
            .values()
            .flat_map(|group| group.partitions.values().cloned())
            .collect()
    }

    /// Waits briefly for the running writes, and drops all share partitions. The listeners must be closed, and the
    /// coordinators not yet.
    pub(crate) async fn shutdown(&self) {
        let shares = self.all_partitions();
        let settled = join_all(shares.iter().map(|share| share.settled()));
        if timeout(SHUTDOWN_WAIT_MAX, settled).await.is_err() {
            tracing::info!("shutting down before the state of all share partitions is written");
        }

        self.0.registry.write().groups.clear();
    }

    /// One entry for each share partition that is loaded.
    pub(crate) fn snapshots(&self) -> Vec<SharePartitionSnapshot> {
        self.all_partitions()
            .iter()
            .filter_map(|share| share.snapshot())
            .collect()
    }

    /// The number of share sessions, and of the partitions in them.
    pub(crate) fn session_counts(&self) -> (usize, usize) {
        let cache = &self.0.registry.read().sessions;
        (
            cache.sessions().len(),
            cache.sessions().map(|session| session.size()).sum(),
        )
    }

    /// The acknowledgements that have succeeded.
    pub(crate) fn acknowledgement_counts(&self) -> AcknowledgementCounts {
        let counts = self
            .0
            .services
            .acknowledged
            .each_ref()
            .map(|count| count.load(Ordering::Relaxed));

        AcknowledgementCounts {
            accepted: counts[AcknowledgeType::Accept as usize],
            released: counts[AcknowledgeType::Release as usize],
            rejected: counts[AcknowledgeType::Reject as usize],
            renewed: counts[AcknowledgeType::Renew as usize],
        }
    }
}
