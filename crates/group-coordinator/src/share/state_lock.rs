//! Lets one change of a group's persisted state run at a time. Otherwise the initialization for a joining member could
//! overwrite the offsets that an operator is setting, or create state for a group that is being deleted.
//!
//! A lock ends when it is dropped, so a failed append or a lost reply cannot leave a group locked.

use std::collections::BTreeMap;
use std::sync::Arc;

use dohle_protocol::ErrorCode;
use tokio::sync::watch;

use crate::error::GroupError;

/// The right to change the persisted state of one group.
#[derive(Debug)]
pub(crate) struct StateLock {
    pub(crate) group_id: Arc<str>,
    /// A channel that never sends: receivers only watch for its end.
    held: watch::Sender<()>,
}

impl StateLock {
    /// Resolves when the shard has ended, and no request waits for the lock. The next coordinator knows nothing of the
    /// change, which should therefore stop.
    pub(crate) async fn lost(&self) {
        self.held.closed().await;
    }
}

/// Waits for the end of a lock that another change holds.
#[derive(Debug)]
pub(crate) struct LockWaiter(watch::Receiver<()>);

impl LockWaiter {
    pub(crate) async fn wait(mut self) {
        // The only outcome is the error that the sender is gone.
        let _ = self.0.changed().await;
    }
}

/// The outcome of a request to start a change.
#[derive(Debug)]
pub(crate) enum Attempt<T> {
    Started(T),
    /// Nothing has happened. The request may be repeated when the lock has ended.
    Blocked(LockWaiter),
}

/// The locks of a shard, by group id.
#[derive(Debug, Default)]
pub(crate) struct StateLocks(BTreeMap<Arc<str>, watch::Receiver<()>>);

impl StateLocks {
    /// Locks a group, and starts a change with the lock.
    pub(crate) fn attempt<T>(
        &mut self,
        group_id: Arc<str>,
        start: impl FnOnce(StateLock) -> T,
    ) -> Attempt<T> {
        // Forget the locks that were dropped without a release.
        self.0.retain(|_, held| held.has_changed().is_ok());

        if let Some(held) = self.0.get(&group_id) {
            return Attempt::Blocked(LockWaiter(held.clone()));
        }

        let (held, receiver) = watch::channel(());
        self.0.insert(Arc::clone(&group_id), receiver);
        Attempt::Started(start(StateLock { group_id, held }))
    }

    /// Ends a lock, and returns the id of its group.
    ///
    /// # Errors
    /// `NOT_COORDINATOR` if an earlier shard has granted the lock: other changes may have run since.
    pub(crate) fn release(&mut self, lock: StateLock) -> Result<Arc<str>, GroupError> {
        let held = self.0.get(&lock.group_id);
        if !held.is_some_and(|held| held.same_channel(&lock.held.subscribe())) {
            return Err(ErrorCode::NotCoordinator.into());
        }

        self.0.remove(&lock.group_id);
        Ok(lock.group_id)
    }
}
