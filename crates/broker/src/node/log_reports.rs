//! Tells the active controller where the logs of partitions without a leader end, so that an unclean election can
//! choose the best one. A report is repeated for as long as there are such partitions: the controller may change.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use arc_swap::ArcSwap;
use dohle_metadata::Image;
use dohle_model::{BrokerEpoch, TopicId};
use dohle_protocol::messages::ReportLogsRequest;
use dohle_quorum::{ControllerHandle, ControllerKind};
use dohle_replication::ReplicaManager;
use parking_lot::Mutex;
use tokio::sync::Notify;
use tokio::time::{sleep, timeout};

use crate::node::safe_stop::lacks_api;

/// The least time between two reports, to which each partition in them adds a little.
const DELAY: Duration = Duration::from_millis(50);
const DELAY_PER_PARTITION: Duration = Duration::from_micros(50);
const DELAY_MAX: Duration = Duration::from_secs(5);
/// The time until a report is repeated although the metadata has not changed.
const REPEAT: Duration = Duration::from_secs(1);
/// The delay before the next attempt if the controller accepts no reports. Each attempt logs a warning.
const UNSUPPORTED_DELAY: Duration = Duration::from_secs(15);

/// The topics whose partitions may have lost their leaders.
#[derive(Debug, Default)]
pub(crate) struct LogReports {
    unchecked: Mutex<BTreeSet<TopicId>>,
    changed: Notify,
}

impl LogReports {
    /// Checks topics after a change of the metadata. The published image must contain the change.
    pub(crate) fn check(&self, topics: impl Iterator<Item = TopicId>) {
        self.unchecked.lock().extend(topics);
        self.changed.notify_one();
    }

    /// Sends reports. Never returns.
    pub(crate) async fn run(
        self: Arc<Self>,
        controller: ControllerHandle,
        broker_epoch: BrokerEpoch,
        replicas: Arc<ReplicaManager>,
        image: Arc<ArcSwap<Image>>,
    ) {
        let mut topics = BTreeSet::new();
        loop {
            topics.append(&mut self.unchecked.lock());

            let logs = replicas.leaderless_logs(&topics, &image.load());
            topics = logs.iter().map(|(topic, _)| *topic).collect();

            if logs.is_empty() || controller.kind() == ControllerKind::Kafka {
                self.changed.notified().await;
                continue;
            }

            let count = logs.len();
            let partitions: Vec<_> = logs.into_iter().filter_map(|(_, log)| log).collect();
            let is_complete = partitions.len() == count;
            let request = ReportLogsRequest {
                broker_id: replicas.node_id().0,
                broker_epoch: broker_epoch.0,
                partitions,
            };
            let delay = match controller.ask(request).await {
                Err(error) if lacks_api(&error) => UNSUPPORTED_DELAY,
                // The next report follows anyway.
                _ => DELAY_MAX
                    .min(DELAY + DELAY_PER_PARTITION * u32::try_from(count).unwrap_or(u32::MAX)),
            };

            sleep(delay).await;

            if is_complete {
                let _ = timeout(REPEAT, self.changed.notified()).await;
            }
        }
    }
}
