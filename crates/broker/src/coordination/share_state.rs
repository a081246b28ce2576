//! The persister: takes operations on the state of share partitions to their coordinators, on this broker or on others.

pub(crate) mod messages;
pub(crate) mod operations;
mod remote;

use std::fmt;
use std::sync::Arc;
use std::time::Duration;

use arc_swap::ArcSwap;
use dohle_config::ServerConfig;
use dohle_metadata::Image;
use dohle_model::{BrokerId, LeaderEpoch, PartitionIndex};
use dohle_protocol::ErrorCode;
use dohle_seams::Backoff;
use dohle_share_coordinator::{
    InitialState, ShareCoordinator, SharePartitionKey, ShareState, ShareStateError, StateSummary,
    StateUpdate,
};
use tokio::sync::watch;
use tokio::time::{Instant, sleep};

use self::operations::{StateDeletion, StateOperation, StateRead, SummaryRead};
use self::remote::RemoteCalls;
use crate::metadata::internal_topics::SHARE_GROUP_STATE;
use crate::metadata::topic_creation::TopicCreation;
use crate::outbound::peers::BrokerConnections;

/// No attempt starts later than this after the first one. It covers the session timeout of a dead coordinator. With the
/// default timeouts, the last attempt ends before clients give up their requests, which takes 30 s.
const RETRY_TIME_MAX: Duration = Duration::from_secs(15);
/// The delay before another attempt, unless the metadata changes first. It doubles up to the maximum. A shard often
/// loads within the first one.
const RETRY_DELAY_MIN: Duration = Duration::from_millis(2);
const RETRY_DELAY_MAX: Duration = Duration::from_millis(250);
/// How much longer than `share.coordinator.write.timeout.ms` a coordinator on another broker may take to answer.
const RESPONSE_MARGIN: Duration = Duration::from_secs(2);

/// How long a leader relies on its window after the share coordinator has confirmed it. Nothing tells a leader that the
/// state was replaced or deleted, so such a change is only complete after this time.
pub(crate) const LEASE: Duration = Duration::from_secs(1);

const NO_COORDINATOR: ShareStateError = ShareStateError::new(
    ErrorCode::CoordinatorNotAvailable,
    "The share coordinator is not available.",
);

/// Reads and changes the stored state of share partitions. Cheap to clone.
///
/// Each call is for one share partition; calls that run at the same time share requests and appends. A call creates
/// `__share_group_state` if necessary, and retries transient errors for [`RETRY_TIME_MAX`]. After that it returns the
/// last one, and a change may still take effect, as it may if its future is dropped. [`ShareCoordinator`] describes the
/// other errors.
#[derive(Clone)]
pub(crate) struct ShareStatePersister(Arc<Shared>);

struct Shared {
    /// False if `group.share.persister.class.name` asks for Kafka's persister that stores nothing.
    stores_state: bool,
    node_id: BrokerId,
    local: ShareCoordinator,
    image: Arc<ArcSwap<Image>>,
    published: watch::Receiver<i64>,
    topic_creation: Arc<TopicCreation>,
    initializations: RemoteCalls<InitialState>,
    reads: RemoteCalls<StateRead>,
    writes: RemoteCalls<StateUpdate>,
    deletions: RemoteCalls<StateDeletion>,
    summaries: RemoteCalls<SummaryRead>,
}

impl fmt::Debug for ShareStatePersister {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("ShareStatePersister")
            .finish_non_exhaustive()
    }
}

impl ShareStatePersister {
    /// Creates the persister. `local` is this broker's coordinator, and `published` changes whenever the coordinators
    /// have followed a metadata change.
    pub(crate) fn new(
        config: &ServerConfig,
        local: ShareCoordinator,
        peers: &Arc<BrokerConnections>,
        topic_creation: Arc<TopicCreation>,
        published: watch::Receiver<i64>,
    ) -> Self {
        let stores_state = config.persists_share_state();
        if !stores_state {
            tracing::warn!(
                "group.share.persister.class.name turns off storing the progress of share groups; it is lost whenever a partition \
                 gets another leader or a group's last member leaves"
            );
        }

        let write_timeout = Duration::from_millis(
            u64::try_from(config.share_coordinator_write_timeout_ms).unwrap_or(0),
        );
        let runtime = &peers.runtime;
        let timeout = write_timeout + RESPONSE_MARGIN;

        Self(Arc::new(Shared {
            stores_state,
            node_id: config.node_id,
            local,
            image: Arc::clone(&peers.routes.image),
            published,
            topic_creation,
            initializations: RemoteCalls::new(peers, runtime, timeout),
            reads: RemoteCalls::new(peers, runtime, timeout),
            writes: RemoteCalls::new(peers, runtime, timeout),
            deletions: RemoteCalls::new(peers, runtime, timeout),
            summaries: RemoteCalls::new(peers, runtime, timeout),
        }))
    }

    /// Whether a read returns what was written.
    pub(crate) fn stores_state(&self) -> bool {
        self.0.stores_state
    }

    /// This broker's coordinator, for the requests of other brokers.
    pub(crate) fn local(&self) -> &ShareCoordinator {
        &self.0.local
    }

    /// Replaces the state.
    pub(crate) async fn initialize(
        &self,
        key: &SharePartitionKey,
        state: InitialState,
    ) -> Result<(), ShareStateError> {
        self.0.persist(&self.0.initializations, key, state).await
    }

    /// Reads the state for the leader of the partition, and fences earlier leaders.
    pub(crate) async fn read(
        &self,
        key: &SharePartitionKey,
        leader_epoch: LeaderEpoch,
    ) -> Result<ShareState, ShareStateError> {
        self.0
            .persist(&self.0.reads, key, StateRead::new(leader_epoch))
            .await
    }

    /// Changes the state. Returns once the change is committed.
    pub(crate) async fn write(
        &self,
        key: &SharePartitionKey,
        update: StateUpdate,
    ) -> Result<(), ShareStateError> {
        self.0.persist(&self.0.writes, key, update).await
    }

    /// Deletes the state, if there is one. Fails with `UNKNOWN_TOPIC_OR_PARTITION` for a deleted topic, whose state is
    /// removed anyway.
    pub(crate) async fn delete(&self, key: &SharePartitionKey) -> Result<(), ShareStateError> {
        self.0.persist(&self.0.deletions, key, StateDeletion).await
    }

    /// Reads the summary of the state, or [`StateSummary::UNINITIALIZED`].
    pub(crate) async fn read_summary(
        &self,
        key: &SharePartitionKey,
    ) -> Result<StateSummary, ShareStateError> {
        self.0
            .persist(
                &self.0.summaries,
                key,
                SummaryRead {
                    wants_offsets_epoch: true,
                },
            )
            .await
    }
}

impl Shared {
    async fn persist<O: StateOperation>(
        &self,
        remote: &RemoteCalls<O>,
        key: &SharePartitionKey,
        operation: O,
    ) -> Result<O::Output, ShareStateError> {
        if !self.stores_state {
            return Ok(O::output_without_state());
        }

        let started = Instant::now();
        let mut backoff = Backoff::new(RETRY_DELAY_MIN, RETRY_DELAY_MAX);
        loop {
            let error = match self.attempt(remote, key, operation.clone()).await {
                Err(error) if self.is_transient(&error, key) => error,
                result => return result,
            };
            let delay = backoff.next_delay();
            if started.elapsed() + delay > RETRY_TIME_MAX {
                tracing::warn!(share_partition = %key, code = ?error.code, %error, "gave up on a share coordinator");
                return Err(error);
            }

            let mut published = self.published.clone();
            published.mark_unchanged();

            tokio::select! {
                () = sleep(delay) => {}
                changed = published.changed() => {
                    if changed.is_err() {
                        // The node is shutting down.
                        return Err(error);
                    }
                }
            }
        }
    }

    async fn attempt<O: StateOperation>(
        &self,
        remote: &RemoteCalls<O>,
        key: &SharePartitionKey,
        operation: O,
    ) -> Result<O::Output, ShareStateError> {
        match self.find_coordinator(key) {
            Some(coordinator) if coordinator == self.node_id => {
                operation.start(&self.local, key.clone()).await
            }
            Some(coordinator) => tokio::select! {
                biased;
                result = remote.call(coordinator, key.clone(), operation) => result,
                () = self.wait_for_successor(key, coordinator) => Err(NO_COORDINATOR),
            },
            None => Err(NO_COORDINATOR),
        }
    }

    /// The leader of the key's partition of `__share_group_state`. Starts creating the topic if it is missing.
    fn find_coordinator(&self, key: &SharePartitionKey) -> Option<BrokerId> {
        let image = self.image.load();
        let Some(topic) = image.topic(SHARE_GROUP_STATE) else {
            self.topic_creation
                .create_in_background(&[SHARE_GROUP_STATE.into()], None);
            return None;
        };

        topic
            .partition(PartitionIndex(self.local.partition_for(key)))?
            .leader
    }

    /// Waits until `coordinator` no longer coordinates the key, so that a machine that has vanished is not waited for.
    async fn wait_for_successor(&self, key: &SharePartitionKey, coordinator: BrokerId) {
        let mut published = self.published.clone();
        published.mark_unchanged();

        while self.find_coordinator(key) == Some(coordinator) {
            if published.changed().await.is_err() {
                return std::future::pending().await;
            }
        }
    }

    fn is_transient(&self, error: &ShareStateError, key: &SharePartitionKey) -> bool {
        match error.code {
            ErrorCode::CoordinatorNotAvailable
            | ErrorCode::CoordinatorLoadInProgress
            | ErrorCode::NotCoordinator => true,
            // If this broker knows the partition, one of the two has older metadata and will catch up.
            ErrorCode::UnknownTopicOrPartition => {
                let image = self.image.load();
                image
                    .topic_by_id(key.topic_id())
                    .is_some_and(|topic| topic.partition(key.partition()).is_some())
            }
            _ => false,
        }
    }
}
