//! The topic with the schemas. One task follows it and owns the state. Requests wait for that task, and append.

mod creation;
mod following;
mod guard;
mod leader;
mod transaction;

use std::cell::{Cell, Ref, RefCell};
use std::collections::VecDeque;
use std::time::Duration;

use dohle_client::{ClientError, Cluster, IsolationLevel, TopicReader};
use dohle_model::Uuid;
use dohle_protocol::ErrorCode;
use dohle_seams::WallClock as _;
use dohle_seams::live::LiveClock;
use tokio::sync::{Mutex, Notify, watch};
use tokio::time::{Instant, timeout};

pub(crate) use self::guard::guard_name;
pub(crate) use self::transaction::{Failure, Transaction};
use crate::continuity::Site;
use crate::error::{ApiError, Code};
use crate::state::State;

/// How long one question to the brokers may take, including its retries.
const PATIENCE: Duration = Duration::from_secs(5);
/// How long a request waits for the follower, which may be reading the whole topic.
const CATCH_UP_MAX: Duration = Duration::from_secs(15);
/// How long a request waits before it asks again which topic exists.
const LOOK_AGAIN: Duration = Duration::from_millis(100);

/// A producer id and its epoch. Each transaction of the registry has its own.
type Producer = (i64, i16);

/// How far the follower has come.
#[derive(Clone, Debug, Default)]
struct Progress {
    /// The state has all records before this offset. `None` until the topic was read once.
    position: Option<i64>,
    /// The id of the topic that the state comes from. `None` if there was no topic.
    topic_id: Option<Uuid>,
    /// Why the follower cannot read now.
    failure: Option<ApiError>,
}

/// The end of the topic, as the brokers report it.
#[derive(Clone, Copy, Debug, Default)]
struct End {
    /// The id of the topic. `None` if it does not exist.
    topic_id: Option<Uuid>,
    offset: i64,
}

/// What the records have said so far.
#[derive(Debug, Default)]
struct Contents {
    state: State,
    /// Whether the topic was there at the last look.
    exists: bool,
    /// The states before the topic has lost records or has disappeared, the latest first. Records in other topics still
    /// have their ids.
    former: Vec<State>,
    /// The latest transactions of any instance that were committed.
    commits: VecDeque<Producer>,
}

pub(crate) struct Topic {
    cluster: Cluster,
    name: String,
    replication_factor: i16,
    /// The number of losses whose former states are served, at least 1.
    former_states_max: usize,
    /// Only the follower changes these two, except that a writer notes the guard topic in the state.
    contents: RefCell<Contents>,
    progress: watch::Sender<Progress>,
    cluster_id: RefCell<Option<String>>,
    /// The leader epoch of the topic when its end was last asked for, as before each change.
    leader_epoch: Cell<i32>,
    /// Ends the follower's wait, because a request waits for it.
    demand: Notify,
    /// Signals that the whole topic was read.
    reloads: Notify,
    /// The last stable offset, and when the question for it has begun.
    stable_end: Mutex<Option<(Instant, Result<End, ApiError>)>>,
    /// Whether the last such question has failed.
    is_unanswered: Cell<bool>,
}

impl Topic {
    pub(crate) fn new(
        cluster: Cluster,
        name: String,
        replication_factor: i16,
        former_states_max: usize,
    ) -> Self {
        Self {
            cluster,
            name,
            replication_factor,
            former_states_max,
            contents: RefCell::default(),
            progress: watch::Sender::default(),
            cluster_id: RefCell::default(),
            leader_epoch: Cell::new(0),
            demand: Notify::new(),
            reloads: Notify::new(),
            stable_end: Mutex::default(),
            is_unanswered: Cell::new(false),
        }
    }

    /// What is known now. It must not be held while a task waits.
    pub(crate) fn state(&self) -> Ref<'_, State> {
        Ref::map(self.contents.borrow(), |contents| &contents.state)
    }

    /// What was known each time before the topic lost records, the latest first.
    pub(crate) fn former_states(&self) -> Ref<'_, [State]> {
        Ref::map(self.contents.borrow(), |contents| {
            contents.former.as_slice()
        })
    }

    pub(crate) fn exists(&self) -> bool {
        self.contents.borrow().exists
    }

    pub(crate) fn site(&self) -> Site {
        Site {
            cluster_id: self.cluster_id.borrow().clone(),
            leader_epoch: self.leader_epoch.get(),
            now_ms: LiveClock.now_ms(),
        }
    }

    /// Returns after the whole topic was read again.
    pub(crate) async fn reloaded(&self) {
        self.reloads.notified().await;
    }

    /// Whether the topic cannot be read at the moment.
    pub(crate) fn is_away(&self) -> bool {
        self.progress.borrow().failure.is_some() || self.is_unanswered.get()
    }

    /// Returns once the state has every change that any instance had confirmed before this call. Requests that arrive
    /// together share one question to the brokers.
    pub(crate) async fn catch_up(&self) -> Result<(), ApiError> {
        let arrived = Instant::now();
        let mut latest = self.stable_end.lock().await;
        let end = match &*latest {
            Some((begun, end)) if *begun > arrived => end.clone(),
            _ => {
                let begun = Instant::now();
                let end = self.end(IsolationLevel::ReadCommitted).await;
                self.is_unanswered.set(end.is_err());
                latest.insert((begun, end)).1.clone()
            }
        };
        drop(latest);

        self.reach(end?, IsolationLevel::ReadCommitted).await?;

        self.forget_deleted_guard().await?;
        Ok(())
    }

    /// Returns once the state comes from the living topic, and has its records before `end`.
    async fn reach(&self, mut end: End, level: IsolationLevel) -> Result<(), ApiError> {
        let deadline = Instant::now() + CATCH_UP_MAX;
        let mut progress = self.progress.subscribe();

        loop {
            let is_same_topic = |it: &Progress| it.topic_id == end.topic_id;
            if is_same_topic(&progress.borrow()) {
                return self.wait_for(end.offset).await;
            }

            self.demand.notify_one();

            if timeout(LOOK_AGAIN, progress.wait_for(is_same_topic))
                .await
                .is_err()
            {
                if Instant::now() >= deadline {
                    return Err(self.lateness(end.offset));
                }

                // The follower may be the one who knows better.
                end = self.end(level).await?;
            }
        }
    }

    /// The end of the topic, whose offset is zero if it does not exist.
    async fn end(&self, level: IsolationLevel) -> Result<End, ApiError> {
        let cluster = self.cluster.operation_within("listOffsets", PATIENCE);
        loop {
            let listed = match self.open(&cluster).await {
                Ok(None) => return Ok(End::default()),
                Ok(Some(reader)) => {
                    self.leader_epoch.set(reader.leader_epoch(0).unwrap_or(0));
                    only(reader.end_offsets(&[0], level).await).map(|offset| End {
                        topic_id: Some(reader.topic_id()),
                        offset,
                    })
                }
                Err(error) => Err(error),
            };

            match listed {
                // An election takes a moment.
                Err(error) if error.is_transient() => cluster.wait_after(&error).await?,
                other => return Ok(other?),
            }
        }
    }

    /// Opens a reader of the topic. `None` if it does not exist.
    async fn open(&self, cluster: &Cluster) -> Result<Option<TopicReader>, ClientError> {
        let reader = match TopicReader::open(cluster, &self.name, PATIENCE).await {
            Err(error) if error.code() == Some(ErrorCode::UnknownTopicOrPartition) => {
                return Ok(None);
            }
            opened => opened?,
        };

        let count = reader.partitions().len();
        if count > 1 {
            let text = format!(
                "The topic {} has {count} partitions, and must have one.",
                self.name
            );
            return Err(ClientError::refused(
                ErrorCode::InvalidPartitions.code(),
                Some(&text),
            ));
        }

        Ok(Some(reader))
    }

    /// Returns once the state has the records before `offset`.
    async fn wait_for(&self, offset: i64) -> Result<(), ApiError> {
        let has_arrived =
            |progress: &Progress| progress.position.is_some_and(|position| position >= offset);
        if has_arrived(&self.progress.borrow()) {
            return Ok(());
        }

        self.demand.notify_one();

        let mut progress = self.progress.subscribe();
        if timeout(CATCH_UP_MAX, progress.wait_for(has_arrived))
            .await
            .is_ok()
        {
            return Ok(());
        }

        Err(self.lateness(offset))
    }

    /// Why the follower has not reached `offset`.
    fn lateness(&self, offset: i64) -> ApiError {
        let late = format!(
            "The registry has not yet read the topic {} up to offset {offset}.",
            self.name
        );

        let failure = self.progress.borrow().failure.clone();
        failure.unwrap_or_else(|| Code::StoreTimedOut.because(late))
    }
}

/// The result for the only partition.
fn only<T>(mut results: dohle_client::admin::Results<i32, T>) -> Result<T, ClientError> {
    results.remove(&0).unwrap_or_else(|| {
        Err(ClientError::Disconnected(
            "the response lacks the partition".to_owned(),
        ))
    })
}
