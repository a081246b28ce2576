//! Tells the active controller the sizes and rates of the partitions that this broker leads, and the room on its disks,
//! for automatic balancing.
//!
//! Traffic is counted by topic, so that producers and consumers pay nothing for this. A partition gets the share of its
//! topic's traffic that it has in the new records.

use std::collections::BTreeMap;
use std::sync::Weak;
use std::time::Duration;

use dohle_controller::BalanceSettings;
use dohle_model::{PartitionIndex, TopicId};
use dohle_protocol::messages::ReportLoadRequest;
use dohle_protocol::messages::report_load_request::PartitionLoad;
use dohle_quorum::ControllerKind;
use dohle_replication::HostedDirectory;
use dohle_seams::OffloadExt;
use tokio::time::sleep;

use crate::node::safe_stop::lacks_api;
use crate::state::BrokerState;

/// The delay before the next attempt if the controller accepts no reports. Each attempt logs a warning.
const UNSUPPORTED_DELAY: Duration = Duration::from_secs(60);

/// The log end offsets at the time of a report.
type LogEnds = BTreeMap<(TopicId, PartitionIndex), i64>;

/// Reports until the broker stops, whenever it has `auto.balance.enable`.
pub(crate) async fn report_load(broker: Weak<BrokerState>) {
    let mut ends = LogEnds::new();
    let mut has_warned = false;
    loop {
        let Some(state) = broker.upgrade() else {
            return;
        };

        let mut published = state.published.offset.clone();
        // The settings are in effect before their metadata counts as published.
        published.mark_unchanged();

        let settings = BalanceSettings::of(&state.effective.load());
        if !settings.is_enabled {
            drop(state);
            ends.clear();

            match published.changed().await {
                Ok(()) => continue,
                Err(_) => return,
            }
        }

        let controller = state.controller.clone();
        let offload = state.environment.offload.clone();
        let request;
        (request, ends) = offload.run(move || measure(&state, &ends)).await;

        let is_unsupported = controller.kind() == ControllerKind::Kafka
            || controller.ask(request).await.is_err_and(|error| {
                tracing::debug!(%error, "cannot report the load to the controller");
                lacks_api(&error)
            });

        if is_unsupported && !std::mem::replace(&mut has_warned, true) {
            tracing::warn!(
                "auto.balance.enable has no effect yet: the active controller is Apache Kafka's"
            );
        }

        sleep(if is_unsupported {
            UNSUPPORTED_DELAY
        } else {
            settings.report_interval()
        })
        .await;
    }
}

/// How many bytes moves may add to a disk. `None` if its size is not known.
fn room_bytes(directory: &HostedDirectory) -> Option<u64> {
    let space = directory.recent_space();
    let free_bytes = space.usable_bytes + directory.set_aside_sizes().disposable_bytes();
    dohle_controller::room_bytes(space.total_bytes, free_bytes, space.reserve_bytes)
}

fn measure(state: &BrokerState, before: &LogEnds) -> (ReportLoadRequest, LogEnds) {
    let (window, traffic) = state.replicas.recent_topic_traffic();
    let traffic = BTreeMap::from_iter(traffic);

    let seconds = window.as_secs_f64().max(1.0);
    let mut partitions = Vec::new();
    let mut ends = LogEnds::new();
    for topic in state.image.load().topics() {
        let Some(hosted) = state.replicas.topic_by_id(topic.id) else {
            continue;
        };

        let mut led = Vec::new();
        for partition in hosted.partitions() {
            let index = partition.index();
            let log = partition.reader();
            let end = log.log_end_offset().0;
            ends.insert((topic.id, index), end);

            if topic
                .partition(index)
                .is_some_and(|placed| placed.leader == Some(state.node_id))
            {
                let growth = before
                    .get(&(topic.id, index))
                    .map_or(0, |before| (end - before).max(0));
                led.push((index, log.size_bytes(), growth));
            }
        }

        let (bytes_in, bytes_out) = traffic
            .get(&topic.name)
            .map_or((0, 0), |it| (it.bytes_in, it.bytes_out));
        let all_growth: i64 = led.iter().map(|(.., growth)| growth).sum();
        partitions.extend(led.iter().map(|(index, size_bytes, growth)| {
            let share = if all_growth > 0 {
                *growth as f64 / all_growth as f64
            } else {
                1.0 / led.len() as f64
            };
            let rate = |bytes: u64| (bytes as f64 * share / seconds) as i64;

            PartitionLoad {
                topic_id: topic.id.0,
                partition_index: index.0,
                size_bytes: i64::try_from(*size_bytes).unwrap_or(i64::MAX),
                bytes_in: rate(bytes_in),
                bytes_out: rate(bytes_out),
            }
        }));
    }

    // A new replica may land on any of them.
    let open = state
        .replicas
        .directories()
        .iter()
        .filter(|it| it.failure().is_none() && !state.replicas.is_cordoned(it));
    let room_bytes = open.filter_map(|directory| room_bytes(directory)).min();
    let request = ReportLoadRequest {
        broker_id: state.node_id.0,
        broker_epoch: state.peers.broker_epoch.0,
        partitions,
        room_bytes: room_bytes.map_or(-1, |bytes| i64::try_from(bytes).unwrap_or(i64::MAX)),
    };

    (request, ends)
}
