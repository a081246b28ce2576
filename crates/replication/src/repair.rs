//! Finds damaged records, and gets them back from other replicas. `docs/internals/replicas.md` has the rules.
//!
//! The log knows its damage. `checking` reads segments to find more, `mending` asks the other replicas (`sources`) and
//! repairs, and `reporting` tells operators what remains.

pub(crate) mod checking;
pub(crate) mod mending;
pub(crate) mod reporting;
pub(crate) mod sources;

use std::collections::{BTreeMap, VecDeque};
use std::ops::Range;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, OnceLock, Weak};
use std::time::Duration;

use dohle_config::ServerConfig;
use dohle_log::DamageKind;
use dohle_metadata::PartitionImage;
use dohle_model::{BrokerId, Offset};
use dohle_seams::OffloadExt;
use parking_lot::Mutex;
use tokio::sync::{Notify, oneshot};
use tokio::time::{Instant, sleep_until};

use crate::partition::{Partition, PartitionError, PartitionKey};
use crate::traffic::rate_limit::RateLimit;

/// The bytes that a check or a repair passes between two looks at its rate.
const STEP_BYTES: u64 = 1024 * 1024;
/// The time over which the rates of checks and repairs are averages.
const RATE_WINDOW: Duration = Duration::from_millis(300);

/// The configuration of checks and repairs.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct RepairSettings {
    /// `log.check.interval.ms`. `None` turns the background check off.
    pub check_interval: Option<Duration>,
    /// `log.check.io.max.bytes.per.second`
    pub check_bytes_per_second: i64,
    /// `log.repair.io.max.bytes.per.second`
    pub repair_bytes_per_second: i64,
}

impl RepairSettings {
    pub(crate) fn of(config: &ServerConfig) -> Self {
        let number = |name| config.own_value(name).as_i64().unwrap_or(i64::MAX);
        Self {
            check_interval: u64::try_from(number("log.check.interval.ms"))
                .ok()
                .map(Duration::from_millis),
            check_bytes_per_second: number("log.check.io.max.bytes.per.second"),
            repair_bytes_per_second: number("log.repair.io.max.bytes.per.second"),
        }
    }
}

/// The checks and repairs of a broker.
#[derive(Debug, Default)]
pub(crate) struct Repairs {
    /// The replicas with known damage.
    damaged: Mutex<BTreeMap<PartitionKey, (Weak<Partition>, Diagnosis)>>,
    has_new_damage: Notify,
    /// The checks that do not wait for their turn. The first one is under way.
    requested: Mutex<VecDeque<CheckRequest>>,
    has_request: Notify,
    repaired_segments: AtomicU64,
    /// `log.repair.io.max.bytes.per.second`, from the start of the background tasks on.
    limit: OnceLock<Arc<RateLimit>>,
}

impl Repairs {
    /// Returns the limit that all repairs and requested checks share.
    pub(crate) fn limit(&self, settings: RepairSettings) -> Arc<RateLimit> {
        Arc::clone(
            self.limit
                .get_or_init(|| rate_limit(settings.repair_bytes_per_second)),
        )
    }
}

/// What the other replicas have last answered about the damage of this one.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
struct Diagnosis {
    /// The replicas that should lead instead of this one.
    better_leaders: Vec<BrokerId>,
    /// The replicas that have not answered.
    absent: Vec<BrokerId>,
    /// The records that none of the others can provide.
    lost: Vec<Range<Offset>>,
    /// Why records that another replica has are not being repaired.
    obstacle: Option<String>,
}

#[derive(Clone, Debug)]
struct CheckRequest {
    partition: Weak<Partition>,
    offsets: Range<Offset>,
    /// A channel that never sends. Its receiver learns of the end of the check when the request is dropped.
    _completion: Option<Arc<oneshot::Sender<()>>>,
}

impl Partition {
    fn repairs(&self) -> &Repairs {
        &self.shared.repairs
    }

    /// Has the segments with these offsets checked at once.
    pub fn request_check(&self, offsets: Range<Offset>) {
        let repairs = self.repairs();
        let mut requested = repairs.requested.lock();
        let includes = |other: &CheckRequest| {
            other.partition.ptr_eq(&self.this)
                && other.offsets.start <= offsets.start
                && offsets.end <= other.offsets.end
        };

        // The first one may have passed the damage already.
        if !requested.iter().skip(1).any(includes) {
            requested.push_back(CheckRequest {
                partition: self.this.clone(),
                offsets,
                _completion: None,
            });
            repairs.has_request.notify_one();
        }
    }

    /// Has the segment with this offset checked at once, because reading it has failed.
    pub fn suspect_damage(&self, offset: Offset) {
        self.request_check(offset..offset.plus(1));
    }

    /// Like [`Self::suspect_damage`], and waits until the log knows what the check has found.
    pub async fn check_segment_at(&self, offset: Offset) {
        let (completion, completed) = oneshot::channel();
        let repairs = self.repairs();
        repairs.requested.lock().push_back(CheckRequest {
            partition: self.this.clone(),
            offsets: offset..offset.plus(1),
            _completion: Some(Arc::new(completion)),
        });
        repairs.has_request.notify_one();

        // The only outcome is the error that the sender is gone.
        let _ = completed.await;
    }

    /// Verifies offsets on a thread of the log directory, as [`LogReader::verify_offsets`] describes.
    ///
    /// # Errors
    /// If a batch is damaged or cannot be read, or if the log directory has failed.
    ///
    /// [`LogReader::verify_offsets`]: dohle_log::LogReader::verify_offsets
    pub async fn verify_offsets(
        self: &Arc<Self>,
        ranges: Vec<Range<Offset>>,
    ) -> Result<(), PartitionError> {
        let partition = Arc::clone(self);
        let verify = move || {
            let _reading = partition.directory().reading();
            let verified = partition.reader().verify_offsets(&ranges);
            verified.map_err(|error| partition.read_error(error))
        };

        let directory = self.directory();
        let verified = directory
            .unless_failed(directory.pools().reads.run(verify))
            .await;
        verified.unwrap_or_else(|| Err(self.why_not_leading()))
    }

    /// Whether the log has damage that a repair or an operator has yet to deal with.
    fn needs_repair(&self) -> bool {
        let is_open = self
            .reader()
            .damage()
            .iter()
            .any(|damage| damage.kind != DamageKind::Accepted);
        is_open || !self.reader().damaged_segments().is_empty()
    }

    /// Begins the repair of whatever damage the log knows.
    pub(crate) fn note_damage(&self) {
        if self.needs_repair() {
            self.join_next_round();
        }
    }

    /// Lets the next round of repairs look at this replica. If it is healthy by then, its compaction goes on.
    fn join_next_round(&self) {
        let repairs = self.repairs();
        let mut damaged = repairs.damaged.lock();
        let (known, _) = damaged.entry(self.key()).or_default();
        known.clone_from(&self.this);
        repairs.has_new_damage.notify_one();
    }

    /// Counts a segment that was replaced, or whose derived files were.
    fn count_repair(&self) {
        self.repairs()
            .repaired_segments
            .fetch_add(1, Ordering::Relaxed);
        self.directory().forget_unreadable();
    }

    fn diagnosis(&self) -> Diagnosis {
        let damaged = self.repairs().damaged.lock();
        damaged
            .get(&self.key())
            .map(|(_, diagnosis)| diagnosis.clone())
            .unwrap_or_default()
    }

    /// The in-sync replicas that should lead instead of this one, if it cannot read some records.
    pub(crate) fn better_leaders(&self, image: &PartitionImage) -> Vec<BrokerId> {
        if !self.reader().has_unreadable_records() {
            return Vec::new();
        }

        self.diagnosis()
            .better_leaders
            .into_iter()
            .filter(|id| image.isr.contains(id))
            .collect()
    }

    /// The limit for copying this replica again, if that is a repair.
    fn resync_limit(&self) -> Option<&Arc<RateLimit>> {
        let limit = self.repairs().limit.get()?;
        self.reader().has_unreadable_records().then_some(limit)
    }

    /// Counts the bytes of a resync, if it is a repair.
    pub(crate) fn count_resync(&self, size_bytes: usize) {
        if let Some(limit) = self.resync_limit() {
            limit.record(size_bytes);
        }
    }

    /// The time until which a resync has to wait, if it is a repair that exceeds its rate.
    pub(crate) fn resync_blocked_until(&self) -> Option<Instant> {
        self.resync_limit()?.blocked_until()
    }
}

fn rate_limit(bytes_per_second: i64) -> Arc<RateLimit> {
    let limit = RateLimit::new(RATE_WINDOW);
    limit.set(bytes_per_second);
    Arc::new(limit)
}

/// Counts bytes, and waits while their rate is above the limit.
async fn pace(limit: &RateLimit, size_bytes: u64) {
    limit.record(usize::try_from(size_bytes).unwrap_or(usize::MAX));
    if let Some(until) = limit.blocked_until() {
        sleep_until(until).await;
    }
}
