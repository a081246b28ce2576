//! Finds damaged records, and gets them back from other replicas. `docs/internals/replicas.md` has the rules.
//!
//! The log knows its damage. `checking` reads segments to find more, `mending` asks the other replicas (`sources`) and
//! repairs, and `reporting` tells operators what remains. `waiting` says when a partition waits for lost records.

pub(crate) mod checking;
pub(crate) mod mending;
pub(crate) mod reporting;
pub(crate) mod sources;
pub(crate) mod waiting;

use std::collections::BTreeMap;
use std::ops::Range;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Weak};
use std::time::Duration;

use dohle_config::ServerConfig;
use dohle_log::DamageKind;
use dohle_metadata::PartitionImage;
use dohle_model::{BrokerId, Offset};
use parking_lot::Mutex;
use tokio::sync::Notify;
use tokio::time::sleep_until;

use crate::compaction::Compactor;
use crate::partition::{Partition, PartitionKey};
use crate::replicas::HostedReplicas;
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
pub(crate) struct Repairs {
    replicas: Arc<HostedReplicas>,
    compactor: Arc<Compactor>,
    /// The replicas with known damage.
    damaged: Mutex<BTreeMap<PartitionKey, (Weak<Partition>, Diagnosis)>>,
    has_new_damage: Arc<Notify>,
    repaired_segments: AtomicU64,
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

impl Repairs {
    pub(crate) fn new(replicas: &Arc<HostedReplicas>, compactor: &Arc<Compactor>) -> Arc<Self> {
        Arc::new(Self {
            replicas: Arc::clone(replicas),
            compactor: Arc::clone(compactor),
            damaged: Mutex::default(),
            has_new_damage: Arc::default(),
            repaired_segments: AtomicU64::new(0),
        })
    }

    /// Returns the limit that all repairs and requested checks share.
    pub(crate) fn limit(&self, settings: RepairSettings) -> Arc<RateLimit> {
        let limit = &self.replicas.shared().repair_limit;
        Arc::clone(limit.get_or_init(|| rate_limit(settings.repair_bytes_per_second)))
    }

    /// Begins the repair of whatever damage a log knows.
    pub(crate) fn note_damage(&self, partition: &Arc<Partition>) {
        if needs_repair(partition) {
            self.join_next_round(partition);
        }
    }

    /// Lets the next round of repairs look at a replica. If it is healthy by then, its compaction goes on.
    fn join_next_round(&self, partition: &Arc<Partition>) {
        let mut damaged = self.damaged.lock();
        let (known, _) = damaged.entry(partition.key()).or_default();
        *known = Arc::downgrade(partition);
        self.has_new_damage.notify_one();
    }

    /// Counts a segment that was replaced, or whose derived files were.
    fn count_repair(&self, partition: &Partition) {
        self.repaired_segments.fetch_add(1, Ordering::Relaxed);
        partition.directory().forget_unreadable();
    }

    fn diagnosis(&self, partition: &Partition) -> Diagnosis {
        let damaged = self.damaged.lock();
        damaged
            .get(&partition.key())
            .map(|(_, diagnosis)| diagnosis.clone())
            .unwrap_or_default()
    }

    /// The in-sync replicas that should lead instead of this one, if it cannot read some records.
    pub(crate) fn better_leaders(
        &self,
        partition: &Partition,
        image: &PartitionImage,
    ) -> Vec<BrokerId> {
        if !partition.reader().has_unreadable_records() {
            return Vec::new();
        }

        self.diagnosis(partition)
            .better_leaders
            .into_iter()
            .filter(|id| image.isr.contains(id))
            .collect()
    }
}

/// Whether the log has damage that a repair or an operator has yet to deal with.
fn needs_repair(partition: &Partition) -> bool {
    let is_open = partition
        .reader()
        .damage()
        .iter()
        .any(|damage| damage.kind != DamageKind::Accepted);
    is_open || !partition.reader().damaged_segments().is_empty()
}

/// Whether producers can go on without this replica in the ISR.
pub(crate) fn can_leave_isr(partition: &Partition, image: &PartitionImage) -> bool {
    image.isr.len() > usize::try_from(partition.config().min_insync_replicas).unwrap_or(usize::MAX)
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
