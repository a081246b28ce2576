//! Short stories about a mirror, which stage its rare cases. It runs in the west, and copies from the east, unless it
//! is reversed. The west has the machines from 11 on.

mod compaction;
mod divergence;
mod failback;
mod log_start;
mod metadata;
mod offsets;
mod stopping;
mod tiered;

use crate::site::operator::Settings;
use crate::site::{Partition, Site};

const TOPIC: &str = "events";
const EVENTS: Partition = (TOPIC, 0);
/// Each batch gets a segment of its own, which is compacted soon.
const COMPACTED: Settings<'_> = &[
    ("cleanup.policy", "compact"),
    ("segment.ms", "1"),
    ("min.cleanable.dirty.ratio", "0.01"),
];

/// Creates the topic with some records, and a mirror that has caught up.
async fn mirror(east: &Site<'_>, west: &Site<'_>, settings: Settings<'_>, records: &[&str]) {
    east.create_topic(TOPIC, 1, settings).await;
    east.write(EVENTS, records).await;
    catch_up(east, west).await;
}

async fn catch_up(east: &Site<'_>, west: &Site<'_>) {
    west.create_mirror(east, &[]).await;
    west.wait_for_topics(|topic| topic.has_caught_up).await;
    west.wait_for_copy(east, EVENTS).await;
}

/// Pauses the mirror, or cuts the link, while something happens at the source.
async fn unnoticed(
    east: &Site<'_>,
    west: &Site<'_>,
    pauses: bool,
    event: impl Future<Output = ()>,
) {
    if pauses {
        west.pause_mirror().await;
        event.await;
        west.resume().await;
    } else {
        west.nodes()
            .for_each(|node| west.set_reachable(node, east, false));
        event.await;
        west.nodes()
            .for_each(|node| west.set_reachable(node, east, true));
    }
}
