//! Checks that the bucket works, that this cluster may write there, and that all its brokers see the same one.
//!
//! For the latter, each broker writes an object that is named after its broker epoch, and looks for those of the
//! others.

use std::collections::BTreeMap;
use std::sync::atomic::Ordering;
use std::sync::{Arc, Weak};
use std::time::Duration;

use dohle_metadata::BrokerImage;
use dohle_metadata::features::REMOTE_STORAGE;
use dohle_model::{BrokerEpoch, BrokerId};
use dohle_seams::{Backoff, RandomnessExt};
use tokio::time::{Instant, timeout};

use crate::error::TieringError;
use crate::manager::RemoteLogManager;
use crate::removal::BucketRemoval;
use crate::services::Services;
use crate::store::Store;
use crate::token::renewal_interval;

/// How often the bucket is looked at, at least and at most.
const LOOK_INTERVAL_MAX: Duration = Duration::from_secs(30);
const LOOK_INTERVAL_MIN: Duration = Duration::from_secs(1);
/// How long a broker may take to check the bucket and to write its epoch, once it may write.
const EPOCH_DELAY_MAX: Duration = Duration::from_secs(8);
/// How long a broker may wait for a renewal of the token, in intervals between two renewals.
const RENEWAL_WAITS_MAX: u32 = 5;

/// What is known about the object of another broker's registration.
#[derive(Clone, Copy, Debug)]
enum Sighting {
    Seen,
    MissingSince(Instant),
}

pub(crate) struct BucketWatch {
    services: Arc<Services>,
    broker_epoch: BrokerEpoch,
    started: Instant,
    /// Whether a check may have left objects.
    has_probed: bool,
    has_written_epoch: bool,
    others: BTreeMap<(BrokerId, BrokerEpoch), Sighting>,
}

fn epoch_folder(store: &Store, broker: BrokerId) -> String {
    store.key(&format!("brokers/{broker}"))
}

/// The epoch is in the name, so that no late write of a former process replaces the object.
fn epoch_key(store: &Store, broker: BrokerId, epoch: BrokerEpoch) -> String {
    format!("{}/{}", epoch_folder(store, broker), epoch.0)
}

fn writes_epoch(broker: &BrokerImage) -> bool {
    broker.is_active() && broker.features.contains_key(REMOTE_STORAGE.0)
}

impl BucketWatch {
    pub(crate) fn new(services: Arc<Services>, broker_epoch: BrokerEpoch) -> Self {
        let started = Instant::now();
        let others = BTreeMap::new();
        Self {
            services,
            broker_epoch,
            started,
            has_probed: false,
            has_written_epoch: false,
            others,
        }
    }

    /// Runs until the manager is dropped.
    pub(crate) async fn run(mut self, manager: Weak<RemoteLogManager>) {
        let services = Arc::clone(&self.services);
        let mut backoff = Backoff::new(LOOK_INTERVAL_MIN, LOOK_INTERVAL_MAX);
        loop {
            let result = self.look().await;
            let Some(manager) = manager.upgrade() else {
                return;
            };

            let mut interval = services
                .config()
                .task_interval
                .clamp(LOOK_INTERVAL_MIN, LOOK_INTERVAL_MAX);
            let awaits_renewal =
                result == Err(TieringError::NotReady) && services.store.get().is_some();
            if awaits_renewal || self.awaits_others() {
                interval = LOOK_INTERVAL_MIN;
            }

            let delay = if result.is_ok() {
                interval
            } else {
                backoff.next_delay().min(interval)
            };

            if result.is_ok() || services.store.get().is_none() {
                backoff.reset();
            }

            let mismatch = if result.is_ok() {
                self.mismatch()
            } else {
                None
            };
            manager.note_mismatch(mismatch);

            match awaits_renewal.then(|| self.renewal_problem()) {
                None => manager.note_look(result),
                Some(Some(problem)) if problem.needs_operator() => manager.note_look(Err(problem)),
                Some(problem) => manager.note_wait(problem),
            }

            drop(manager);
            services.downloads.tidy_indexes();

            let _ = timeout(delay, services.look_again.notified()).await;
        }
    }

    fn renewal_wait_max(&self) -> Duration {
        if self.services.guards_bucket() {
            RENEWAL_WAITS_MAX * renewal_interval(&self.services)
        } else {
            Duration::ZERO
        }
    }

    /// Every start waits for a renewal of the token, which is no problem unless it lasts, is refused, or has no token
    /// to begin with.
    fn renewal_problem(&self) -> Option<TieringError> {
        let failures = self.services.renewal_failures.lock().clone();
        let missing = self.services.store.get().and_then(|it| it.missing_token());
        let problem = failures.map(|it| it.last).or(missing);
        let problem = problem.unwrap_or(TieringError::NotReady);

        let patience = match problem {
            TieringError::OtherAddresses(_) => Duration::ZERO,
            TieringError::MissingToken(_) => EPOCH_DELAY_MAX,
            _ => self.renewal_wait_max() + EPOCH_DELAY_MAX,
        };
        (self.started.elapsed() >= patience).then_some(problem)
    }

    /// Checks the bucket until it has passed once, and afterwards only that it answers and who owns it.
    async fn look(&mut self) -> Result<(), TieringError> {
        let services = Arc::clone(&self.services);
        let store = services.store.get().ok_or(TieringError::NotReady)?;
        store.owner().await?;
        if store.claim().is_read_only {
            services.is_confirmed.store(true, Ordering::Release);
            return Ok(());
        }

        // Nothing else is written before the check below has passed.
        if services.image.load().awaits_bucket_guards() {
            return Err(TieringError::NotReady);
        }

        let bucket = store.writable().await?;
        let probes = store.key(&format!("probes/{}", self.services.node_id));

        if !services.is_checked.load(Ordering::Acquire) {
            // A new name each time, because the writes of a failed check may still arrive.
            self.has_probed = true;
            let attempt = services.environment.randomness.below(u64::MAX);
            dohle_bucket::check(bucket, &format!("{probes}/{attempt:x}")).await?;
            services.is_checked.store(true, Ordering::Release);
        } else if self.has_probed {
            store.remove(BucketRemoval::probes(probes)).await?;

            let folder = epoch_folder(store, self.services.node_id);
            let names = store.bucket().list(&folder).await?.objects;
            let epochs = names.iter().filter_map(|name| name.parse().ok());
            for epoch in epochs.filter(|it| *it < self.broker_epoch.0) {
                let key = epoch_key(store, self.services.node_id, BrokerEpoch(epoch));
                store.remove(BucketRemoval::former_epoch(key)).await?;
            }

            self.has_probed = false;
        }

        if !self.has_written_epoch {
            let key = epoch_key(store, self.services.node_id, self.broker_epoch);
            store.writable().await?.put(&key, "\n".into()).await?;
            self.has_written_epoch = true;
        }

        self.look_for_others(store).await
    }

    async fn look_for_others(&mut self, store: &Store) -> Result<(), TieringError> {
        let image = self.services.image.load_full();
        let mut sightings = BTreeMap::new();
        let others = image
            .brokers()
            .filter(|broker| broker.id != self.services.node_id && writes_epoch(broker));
        for broker in others {
            let mut sighting = self.others.get(&(broker.id, broker.epoch)).copied();
            if !matches!(sighting, Some(Sighting::Seen)) {
                let key = epoch_key(store, broker.id, broker.epoch);
                if store.bucket().get(&key).await?.is_some() {
                    sighting = Some(Sighting::Seen);
                }
            }

            sightings.insert(
                (broker.id, broker.epoch),
                sighting.unwrap_or(Sighting::MissingSince(Instant::now())),
            );
        }

        let has_seen_any = sightings.values().any(|it| matches!(it, Sighting::Seen));
        if has_seen_any {
            self.services.is_confirmed.store(true, Ordering::Release);
        }

        self.others = sightings;
        Ok(())
    }

    /// The brokers whose objects are missing, each with whether that has lasted too long.
    fn missing(&self) -> impl Iterator<Item = ((BrokerId, BrokerEpoch), bool)> {
        let patience = EPOCH_DELAY_MAX + self.renewal_wait_max();
        self.others
            .iter()
            .filter_map(move |(broker, sighting)| match sighting {
                Sighting::Seen => None,
                Sighting::MissingSince(since) => Some((*broker, since.elapsed() >= patience)),
            })
    }

    fn awaits_others(&self) -> bool {
        self.missing().any(|(_, has_lasted)| !has_lasted)
    }

    fn mismatch(&self) -> Option<TieringError> {
        let ((broker, epoch), _) = self.missing().find(|(_, has_lasted)| *has_lasted)?;
        Some(TieringError::OtherBucket(
            broker,
            epoch_key(self.services.store.get()?, broker, epoch),
        ))
    }
}
