//! Samples the lag of this broker's groups for its [history](super::history), unless it cannot have changed.

use std::sync::Weak;
use std::time::Duration;

use dohle_group_coordinator::GroupSummary;
use dohle_model::PartitionIndex;
use tokio::task::coop::consume_budget;
use tokio::time::{Instant, sleep_until};

use super::history::{KEPT, TotalLag};
use super::{LagMonitor, LagSum, PartitionProgress, measure};

const INTERVAL: Duration = Duration::from_secs(30);
/// A timer that is later than this means that the process was frozen.
const DELAY_MAX: Duration = Duration::from_secs(5);
/// The number of committed offsets that puts one more interval between samples, which limits their share of the CPU.
const OFFSETS_PER_INTERVAL: usize = 10_000;
/// The most intervals between two samples. A chart interrupts its lines where the samples are much further apart.
const INTERVALS_MAX: u32 = 4;
/// The groups beyond this number of committed offsets have no history.
const OFFSETS_MAX: usize = 100_000;

/// Everything on this broker that moves when a lag changes. Commits are appends, too.
#[derive(Clone, Copy, PartialEq, Eq)]
struct Position {
    appended_bytes: u64,
    metadata_offset: i64,
}

/// What the last sample says about the next one.
struct Sampled {
    at: Instant,
    position: Position,
    /// Whether the lag stays the same for as long as the position does.
    is_settled: bool,
    delay: Duration,
}

/// Runs until the broker is gone.
pub(crate) async fn run(monitor: Weak<LagMonitor>) {
    let mut last: Option<Sampled> = None;
    loop {
        let due = Instant::now() + INTERVAL;
        sleep_until(due).await;

        if due.elapsed() > DELAY_MAX {
            // The groups may have moved and read on in the meantime, and this broker has yet to learn of it.
            last = None;
            continue;
        }

        let Some(monitor) = monitor.upgrade() else {
            return;
        };

        let metadata_offset = monitor.image.load().metadata_offset();
        let now = Instant::now();
        let position = Position {
            appended_bytes: monitor.replicas.appended_bytes(),
            metadata_offset,
        };

        match &mut last {
            // Retention changes the oldest unread record without an append, so no sample holds for ever.
            Some(last) if last.is_settled && last.position == position && now < last.at + KEPT => {
                monitor.history.lock().confirm(now);
            }
            Some(last) if now < last.at + last.delay => last.is_settled = false,
            _ => last = sample(&monitor, position, last.map(|last| last.position)).await,
        }
    }
}

/// Takes a sample. Returns `None` while groups are loading.
async fn sample(
    monitor: &LagMonitor,
    position: Position,
    previous: Option<Position>,
) -> Option<Sampled> {
    let at = Instant::now();
    let groups = monitor.groups.list_summaries(None).await.ok()?;
    let measured = measure(monitor, &Vec::from_iter(&groups), OFFSETS_MAX).await;
    monitor.searches.lock().forget_before(at);

    // A high watermark moves a moment after its append, so the first sample at a position may have come too early.
    let mut is_settled = previous == Some(position);
    let mut lags = Vec::new();
    let mut offset_count = 0;
    for (group, partitions) in groups.into_iter().zip(measured) {
        let Some(partitions) = partitions else {
            continue;
        };

        is_settled = is_settled && changes_are_visible(monitor, &group, &partitions);
        offset_count += partitions.len();
        lags.extend(total(group.group_id, &partitions));
        consume_budget().await;
    }

    monitor.history.lock().add(at, lags);

    let intervals = u32::try_from(offset_count.div_ceil(OFFSETS_PER_INTERVAL)).unwrap_or(u32::MAX);
    Some(Sampled {
        at,
        position,
        is_settled,
        delay: INTERVAL * intervals.min(INTERVALS_MAX),
    })
}

/// Whether each change of the group's lag comes with an append on this broker.
fn changes_are_visible(
    monitor: &LagMonitor,
    group: &GroupSummary,
    partitions: &[PartitionProgress],
) -> bool {
    let image = monitor.image.load();
    let is_replicated_here = |progress: &PartitionProgress| {
        let partition = image
            .topic(&progress.topic)
            .and_then(|it| it.partition(PartitionIndex(progress.partition)));
        partition.is_some_and(|partition| partition.isr.contains(&monitor.peers.node_id))
    };

    // The state of a share group may be on another broker.
    (group.share_partitions.is_empty() || group.members == 0)
        && partitions
            .iter()
            .all(|progress| progress.lag.is_some() && is_replicated_here(progress))
}

/// Sums up the partitions. Returns `None` unless all were measured, because a smaller sum would look like
/// progress.
fn total(group_id: String, partitions: &[PartitionProgress]) -> Option<TotalLag> {
    let sum = Some(LagSum::of(partitions)).filter(|sum| sum.unanswered == 0)?;
    let topics = partitions
        .chunk_by(|a, b| a.topic == b.topic)
        .map(|chunk| chunk[0].topic.clone())
        .collect();

    Some(TotalLag {
        group_id,
        topics,
        records: sum.records?,
        time: if sum.undated == 0 { sum.age } else { None },
    })
}
