//! Lets only one of two clusters with a common past write to the bucket.
//!
//! The brokers keep renewing a random token, first in the metadata and then in the bucket. A copy of the cluster's
//! disks soon finds a token that it does not know. After a start, a broker writes nothing until its cluster has renewed
//! the token, and waits before it does that itself, so that a cluster which has kept running comes first. If none
//! has, the [`addresses`] decide.
//!
//! If the wrong one has won, an operator claims the bucket. Both clusters may then have used the same leader epochs for
//! different records, so for a while the object says that the newest uploads cannot be trusted.

mod addresses;

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU32, Ordering};
use std::time::Duration;

use dohle_bucket::Version;
use dohle_metadata::bucket_tokens::BucketTokens;
use dohle_model::Uuid;
use dohle_protocol::messages::RenewBucketTokenRequest;
use dohle_seams::{RandomnessExt, jitter};
use futures_util::future::BoxFuture;
use tokio::sync::watch;
use tokio::time::{Instant, sleep, timeout};

use crate::error::TieringError;
use crate::removal::BucketRemoval;
use crate::services::{Services, TieredReplica};
use crate::store::Store;
use crate::task::check_claim;

/// The object with the generation of its writer and the token, as text. After a claim, the time of the claim follows.
const TOKEN: &str = "token";
/// The longest time between two renewals.
const RENEWAL_INTERVAL_MAX: Duration = Duration::from_secs(20);
/// After a claim, all leaders take over their manifests within this many of their longest delays between attempts.
const DISTRUST_DELAYS: u32 = 20;
/// The number of failed renewals in a row that make a finding. Two brokers may well try at once.
const LASTING_FAILURES: u32 = 3;
/// The delay between the attempts to get the first token of a new bucket, for which all writes wait.
const FIRST_TOKEN_DELAY: Duration = Duration::from_millis(500);
/// How long a token that another broker has written may take to reach this one's metadata.
const METADATA_DELAY_MAX: Duration = Duration::from_secs(2);

/// The controller, as far as tiered storage needs it.
pub trait TokenController: Send + Sync + std::fmt::Debug {
    /// Resolves once the controller has committed the new token.
    ///
    /// # Errors
    /// Why the controller has not committed it, or may not have, in words for an operator.
    fn renew(&self, request: RenewBucketTokenRequest) -> BoxFuture<'_, Result<(), String>>;

    /// Whether this broker gets its metadata from the active controller at present, and is not catching up.
    fn has_current_metadata(&self) -> bool;
}

/// The last attempts of this broker to renew the token, all of which have failed.
#[derive(Clone, Debug)]
pub(crate) struct RenewalFailures {
    count: u32,
    pub(crate) last: TieringError,
}

impl RenewalFailures {
    /// The error of the bucket, if that has lasted. The controller's errors and a foreign token have other findings.
    pub(crate) fn lasting(&self) -> Option<&TieringError> {
        let is_of_bucket = matches!(self.last, TieringError::Bucket(_));
        (is_of_bucket && self.count >= LASTING_FAILURES).then_some(&self.last)
    }
}

/// What a broker knows of its cluster's tokens.
#[derive(Debug)]
pub(crate) struct KnownTokens {
    controller: Arc<dyn TokenController>,
    started: Instant,
    at_start: BucketTokens,
    newest: watch::Sender<BucketTokens>,
    /// Whether the object had the time of a claim when it was last read.
    is_freshly_claimed: AtomicBool,
    /// Whether the object was missing when it was last read.
    is_missing: AtomicBool,
    /// See [`Store::doubt_count`].
    doubt_count: AtomicU32,
    /// Whether this broker has stored the addresses of its controllers.
    has_written_addresses: AtomicBool,
}

impl KnownTokens {
    pub(crate) fn new(at_start: BucketTokens, controller: Arc<dyn TokenController>) -> Self {
        Self {
            controller,
            started: Instant::now(),
            at_start,
            newest: watch::Sender::new(at_start),
            is_freshly_claimed: AtomicBool::new(false),
            is_missing: AtomicBool::new(false),
            doubt_count: AtomicU32::new(0),
            has_written_addresses: AtomicBool::new(false),
        }
    }

    pub(crate) fn set(&self, tokens: BucketTokens) {
        self.newest
            .send_if_modified(|known| std::mem::replace(known, tokens) != tokens);
    }

    /// Whether the cluster had a token before this broker's start, so that the broker may be part of a copy.
    pub(crate) fn is_inherited(&self) -> bool {
        self.at_start.current.is_some()
    }

    /// Whether `stored` is from before this broker's start, so that the original of a copy may have written it.
    fn is_old(&self, stored: Option<Uuid>) -> bool {
        self.is_inherited() && self.at_start.explain(stored)
    }

    fn get(&self) -> BucketTokens {
        *self.newest.borrow()
    }

    /// Whether this cluster has left the bucket with `stored`. A token that another broker has just written may not
    /// have reached this broker's metadata yet, least of all if the broker is cut off or catching up.
    async fn explain(&self, stored: Option<Uuid>) -> Result<bool, TieringError> {
        let was_current = self.controller.has_current_metadata();

        let mut newest = self.newest.subscribe();
        let explained = newest.wait_for(|tokens| tokens.explain(stored));
        if timeout(METADATA_DELAY_MAX, explained).await.is_ok() {
            return Ok(true);
        }

        if was_current && self.controller.has_current_metadata() {
            Ok(false)
        } else {
            Err(TieringError::StaleMetadata)
        }
    }
}

/// What the object `token` says.
struct StoredToken {
    /// The token. `None` if it is missing, or of an earlier generation, whose tokens a restored cluster does not have.
    token: Option<Uuid>,
    /// When an operator has taken the bucket from another cluster, in milliseconds since 1970, if that was recently.
    claimed_ms: Option<i64>,
    version: Option<Version>,
    /// Why this cluster must not write, if the metadata does not explain it.
    objection: Option<TieringError>,
}

/// The time between two renewals.
pub(crate) fn renewal_interval(services: &Services) -> Duration {
    services.config().backup_interval.min(RENEWAL_INTERVAL_MAX)
}

impl Store {
    async fn read_token(&self, known: &KnownTokens) -> Result<StoredToken, TieringError> {
        let key = self.key(TOKEN);
        let before = known.get();
        let object = self.bucket().get(&key).await?;
        known.is_missing.store(object.is_none(), Ordering::Release);

        let parse = |bytes: &[u8]| {
            let mut words = str::from_utf8(bytes).ok()?.split_whitespace();
            let generation = words.next()?.parse::<u32>().ok()?;
            let token = words.next()?.parse::<Uuid>().ok()?;
            let claimed_ms = words.next().map(str::parse::<i64>).transpose().ok()?;
            Some((generation, token, claimed_ms))
        };

        let parsed = object.as_ref().map(|object| parse(&object.bytes));
        let current = parsed
            .flatten()
            .filter(|(generation, ..)| *generation >= self.claim().generation);
        let token = current.map(|it| it.1);
        let claimed_ms = current.and_then(|it| it.2);

        let was_claimed = known
            .is_freshly_claimed
            .swap(claimed_ms.is_some(), Ordering::AcqRel);
        known.doubt_count.fetch_add(
            (claimed_ms.is_some() && !was_claimed).into(),
            Ordering::AcqRel,
        );

        let is_explained = before.explain(token) || known.explain(token).await?;
        let objection = match token {
            _ if parsed == Some(None) => Some(TieringError::ForeignToken(key)),
            _ if is_explained => None,
            Some(_) => Some(TieringError::ForeignToken(key)),
            None => Some(TieringError::MissingToken(key)),
        };

        known
            .doubt_count
            .fetch_add(objection.is_some().into(), Ordering::AcqRel);

        Ok(StoredToken {
            token,
            claimed_ms,
            version: object.map(|object| object.version),
            objection,
        })
    }

    /// Replaces the object with the version `former`.
    async fn write_token(
        &self,
        token: Uuid,
        claimed_ms: Option<i64>,
        former: Option<&Version>,
    ) -> Result<(), TieringError> {
        let claimed = claimed_ms.map(|ms| format!(" {ms}")).unwrap_or_default();
        let text = format!("{} {token}{claimed}\n", self.claim().generation);
        self.bucket()
            .put_if(&self.key(TOKEN), text.into(), former)
            .await?;
        Ok(())
    }

    /// Whether a manifest may list the uploads of another cluster in the place of this one's local records.
    /// The answer is as recent as the last call of [`Self::writable`].
    pub(crate) fn is_freshly_claimed(&self) -> bool {
        self.tokens
            .as_ref()
            .is_some_and(|known| known.is_freshly_claimed.load(Ordering::Acquire))
    }

    /// A count that changes whenever the token is missing, foreign or newly claimed. What this broker has written
    /// before may then be gone or replaced.
    pub(crate) fn doubt_count(&self) -> u32 {
        self.tokens
            .as_ref()
            .map_or(0, |known| known.doubt_count.load(Ordering::Acquire))
    }

    /// The error for a bucket that has no token, although the cluster had one before this broker's start. The metadata
    /// alone explains that until the first renewal.
    pub(crate) fn missing_token(&self) -> Option<TieringError> {
        let known = self.tokens.as_ref()?;
        let is_missing = known.is_inherited() && known.is_missing.load(Ordering::Acquire);
        is_missing.then(|| TieringError::MissingToken(self.key(TOKEN)))
    }

    /// Reads the token, and returns why it forbids writes, if it does.
    pub(crate) async fn check_token(&self) -> Result<Option<TieringError>, TieringError> {
        let Some(known) = &self.tokens else {
            return Ok(None);
        };

        let stored = self.read_token(known).await?;
        let is_old = known.is_old(stored.token);
        Ok(stored
            .objection
            .or(is_old.then_some(TieringError::NotReady)))
    }
}

impl Services {
    /// Reads the token in order to replace it.
    async fn read_for_renewal(
        &self,
        store: &Store,
        known: &KnownTokens,
    ) -> Result<StoredToken, TieringError> {
        let mut stored = store.read_token(known).await?;
        if stored.objection.is_none() && known.is_old(stored.token) {
            stored.objection = store.check_addresses(self).await?;
        }

        Ok(stored)
    }

    /// Makes a new token, or completes the renewal that another broker has begun. With `is_claim`, it does so whatever
    /// token the bucket has.
    async fn renew_token(
        &self,
        store: &Store,
        known: &KnownTokens,
        is_claim: bool,
    ) -> Result<(), TieringError> {
        store.owner().await?;
        if store.is_taken_over() {
            return Err(TieringError::TakenOver);
        }

        let stored = self.read_for_renewal(store, known).await?;
        let tokens = known.get();

        if !is_claim && let Some(objection) = stored.objection.clone() {
            return Err(objection);
        }

        let token = match tokens.current {
            // Another token would disown a write of this one that is still under way.
            Some(current) if stored.objection.is_none() && stored.token != tokens.current => {
                current
            }
            _ => {
                let new_token = self.environment.randomness.uuid();
                let current_token = tokens.current.unwrap_or(Uuid::ZERO);
                let stored_token = stored.token.unwrap_or(Uuid::ZERO);
                let request = RenewBucketTokenRequest {
                    current_token,
                    stored_token,
                    new_token,
                };
                self.controller
                    .renew(request)
                    .await
                    .map_err(TieringError::Local)?;

                new_token
            }
        };

        let now_ms = self.environment.clock.now_ms();
        let distrust = self
            .config()
            .retry_backoff_max
            .saturating_mul(DISTRUST_DELAYS);

        // The cluster may have been stopped since, in order to rebuild its quorum.
        let time_for_leaders =
            |ms: i64| Duration::from_millis(now_ms.abs_diff(ms)).min(known.started.elapsed());
        let claimed_ms = stored
            .claimed_ms
            .filter(|ms| time_for_leaders(*ms) < distrust);

        store
            .write_token(token, claimed_ms, stored.version.as_ref())
            .await?;

        store.forget_token_check();
        self.look_again.notify_one();

        if is_claim || !known.has_written_addresses.load(Ordering::Acquire) {
            store.write_addresses(self).await?;
            known.has_written_addresses.store(true, Ordering::Release);
        }

        Ok(())
    }

    /// Returns why the token keeps this cluster from writing, if it does, and ends that unless `only_validates`.
    pub(crate) async fn claim_bucket(
        &self,
        replicas: &[Arc<TieredReplica>],
        only_validates: bool,
    ) -> Result<Option<TieringError>, TieringError> {
        let store = self.store.get().ok_or(TieringError::NotReady)?;
        let known = store.tokens.as_ref().ok_or(TieringError::ReadOnly)?;
        let stored = self.read_for_renewal(store, known).await?;
        let is_foreign = matches!(stored.objection, Some(TieringError::ForeignToken(_)));

        // No rebuild of the quorum helps a cluster that was taken over.
        if is_foreign && !store.is_taken_over() {
            check_claim(self, replicas).await?;
        }

        if stored.objection.is_none() || only_validates {
            return Ok(stored.objection);
        }

        if is_foreign {
            self.distrust_uploads(store, &stored).await?;
        }

        // Another broker may complete the renewal first.
        if let Err(error) = self.renew_token(store, known, true).await
            && self
                .read_for_renewal(store, known)
                .await?
                .objection
                .is_some()
        {
            return Err(error);
        }

        tracing::warn!("an operator has claimed the bucket for this cluster");
        Ok(stored.objection)
    }

    /// Prepares a claim, before any broker of this cluster can write again.
    async fn distrust_uploads(
        &self,
        store: &Store,
        stored: &StoredToken,
    ) -> Result<(), TieringError> {
        store.owner().await?;
        if store.is_taken_over() {
            return Err(TieringError::TakenOver);
        }

        for key in store.tail_keys().await? {
            store.remove(BucketRemoval::foreign_tails(key)).await?;
        }

        let token = stored
            .token
            .unwrap_or_else(|| self.environment.randomness.uuid());
        store
            .write_token(
                token,
                Some(self.environment.clock.now_ms()),
                stored.version.as_ref(),
            )
            .await
    }
}

/// Renews the token whenever no other broker has done so for a while. Never returns.
pub(crate) async fn keep_renewing(services: Arc<Services>) {
    let mut is_first = true;
    loop {
        let interval = renewal_interval(&services);
        let is_new_bucket = services.image.load().awaits_bucket_guards();
        let store = if is_new_bucket || services.guards_bucket() {
            services.store.get()
        } else {
            None
        };
        let Some((store, known)) = store.and_then(|store| Some((store, store.tokens.as_ref()?)))
        else {
            sleep(interval.min(Duration::from_secs(1))).await;
            continue;
        };

        let failures = services.renewal_failures.lock().clone();
        let has_bucket_failed = failures
            .as_ref()
            .is_some_and(|failures| matches!(failures.last, TieringError::Bucket(_)));
        let spread = jitter(interval / 4, &*services.environment.randomness);
        let delay = match std::mem::take(&mut is_first) {
            true if known.is_inherited() => 2 * interval + spread,
            true if is_new_bucket => Duration::ZERO,
            true => spread,
            false if has_bucket_failed => interval / 4 + spread,
            false if is_new_bucket => FIRST_TOKEN_DELAY,
            false => interval + spread,
        };

        let is_renewed = timeout(delay, known.newest.subscribe().changed())
            .await
            .is_ok();
        let renewed = if is_renewed {
            Ok(())
        } else {
            services.renew_token(store, known, false).await
        };

        let count = failures.map_or(1, |failures| failures.count.saturating_add(1));
        let failures = renewed.err().map(|last| RenewalFailures { count, last });
        match &failures {
            Some(failures) if count == LASTING_FAILURES && failures.lasting().is_some() => {
                tracing::warn!(error = %failures.last, "cannot renew the token of the bucket; retrying");
            }
            Some(failures) => {
                tracing::debug!(error = %failures.last, "cannot renew the token of the bucket");
            }
            None => {}
        }

        *services.renewal_failures.lock() = failures;
    }
}
