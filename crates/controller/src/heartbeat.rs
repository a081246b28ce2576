//! Broker heartbeats: fencing, unfencing, controlled shutdown, failed and cordoned log directories.

use std::collections::BTreeSet;
use std::time::Duration;

use dohle_metadata::{BrokerImage, Image};
use dohle_model::{BrokerId, DirectoryId, Uuid};
use dohle_protocol::messages::{BrokerHeartbeatRequest, BrokerHeartbeatResponse};
use dohle_protocol::records::metadata::{BrokerRegistrationChangeRecord, MetadataRecord};

use crate::decision::{Context, Decision};
use crate::leadership::{broker_leaves, broker_returns, directory_fails, leads_any};
use crate::registration::{check_epoch, fence};
use crate::sessions::Sessions;

/// The state of a broker from the controller's point of view.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum BrokerControlState {
    /// The broker leads no partitions and is hidden from clients.
    Fenced,
    /// The broker is alive and may lead partitions.
    Unfenced,
    /// The broker is handing over its leaderships and waits until all other brokers know.
    ControlledShutdown,
    /// The broker is fenced and may shut down.
    ShutdownNow,
}

impl BrokerControlState {
    pub(crate) fn of(broker: &BrokerImage) -> Self {
        if broker.fenced {
            Self::Fenced
        } else if broker.in_controlled_shutdown {
            Self::ControlledShutdown
        } else {
            Self::Unfenced
        }
    }

    fn is_fenced(self) -> bool {
        matches!(self, Self::Fenced | Self::ShutdownNow)
    }
}

/// Decides the next state of a broker. `committed` is the metadata without decisions that are not committed yet.
pub(crate) fn broker_heartbeat(
    context: &Context<'_>,
    sessions: &mut Sessions,
    committed: &Image,
    request: &BrokerHeartbeatRequest,
    now: Duration,
) -> Decision<BrokerHeartbeatResponse> {
    let id = BrokerId(request.broker_id);
    let broker = match check_epoch(context.image, id, request.broker_epoch) {
        Ok(broker) => broker,
        Err(error) => {
            let error_code = error.code();
            return Decision::unchanged(BrokerHeartbeatResponse {
                error_code,
                ..Default::default()
            });
        }
    };

    let standing = BrokerControlState::of(broker);
    let is_caught_up = request.current_metadata_offset >= broker.registered_at;
    sessions.touch(id, broker.epoch, request.current_metadata_offset, now);

    let next = next_standing(context, sessions, committed, broker, request, is_caught_up);
    let records = if next == standing {
        Vec::new()
    } else {
        change_standing(context, broker, next)
    };

    if next == BrokerControlState::ShutdownNow {
        // The broker is shutting down, so its next process does not have to wait for the session to expire.
        sessions.end(id);
    }

    Decision {
        records,
        response: BrokerHeartbeatResponse {
            is_caught_up,
            is_fenced: next.is_fenced(),
            should_shut_down: next == BrokerControlState::ShutdownNow,
            ..Default::default()
        },
    }
}

fn next_standing(
    context: &Context<'_>,
    sessions: &mut Sessions,
    committed: &Image,
    broker: &BrokerImage,
    request: &BrokerHeartbeatRequest,
    is_caught_up: bool,
) -> BrokerControlState {
    match BrokerControlState::of(broker) {
        BrokerControlState::Fenced if request.want_shut_down => BrokerControlState::ShutdownNow,
        // After a controlled shutdown, a broker must register again before it can be unfenced.
        BrokerControlState::Fenced
            if !request.want_fence && is_caught_up && !broker.in_controlled_shutdown =>
        {
            BrokerControlState::Unfenced
        }
        BrokerControlState::Fenced => BrokerControlState::Fenced,
        BrokerControlState::Unfenced if request.want_fence && request.want_shut_down => {
            BrokerControlState::ShutdownNow
        }
        BrokerControlState::Unfenced if request.want_fence => BrokerControlState::Fenced,
        BrokerControlState::Unfenced if request.want_shut_down && leads_any(context, broker.id) => {
            BrokerControlState::ControlledShutdown
        }
        BrokerControlState::Unfenced if request.want_shut_down => BrokerControlState::ShutdownNow,
        BrokerControlState::Unfenced => BrokerControlState::Unfenced,
        standing => {
            let is_committed = committed
                .broker(broker.id)
                .is_some_and(|broker| broker.in_controlled_shutdown);
            if !is_committed || leads_any(context, broker.id) {
                return standing;
            }

            // A broker that has followed the metadata up to this offset knows that this one no
            // longer leads any partition.
            let handed_over_at = sessions.shutdown_offset(broker.id, committed.metadata_offset());
            let active = context.image.brokers().filter(|other| other.is_active());
            let all_know = active
                .map(|other| sessions.metadata_offset(other.id))
                .all(|at| at >= handed_over_at);
            if all_know {
                BrokerControlState::ShutdownNow
            } else {
                standing
            }
        }
    }
}

fn change_standing(
    context: &Context<'_>,
    broker: &BrokerImage,
    next: BrokerControlState,
) -> Vec<MetadataRecord> {
    let id = broker.id;
    let epoch = broker.epoch;
    let change = BrokerRegistrationChangeRecord {
        broker_id: id.0,
        broker_epoch: epoch.0,
        ..Default::default()
    };

    match next {
        BrokerControlState::Fenced | BrokerControlState::ShutdownNow => {
            if !broker.fenced {
                tracing::info!(broker = %id, broker_epoch = %epoch, ?next, "fencing a broker at its own request");
            }
            fence(context, id)
        }
        BrokerControlState::Unfenced => {
            tracing::info!(broker = %id, broker_epoch = %epoch, "unfencing a broker: it has caught up");

            let unfencing = BrokerRegistrationChangeRecord {
                fenced: -1,
                ..change
            };
            let mut records = vec![unfencing.into()];
            records.extend(broker_returns(context, id));
            records
        }
        BrokerControlState::ControlledShutdown => {
            tracing::info!(broker = %id, broker_epoch = %epoch, "moving leaderships: the broker wants to shut down");

            let shutdown = BrokerRegistrationChangeRecord {
                in_controlled_shutdown: 1,
                ..change
            };
            let mut records = vec![shutdown.into()];
            records.extend(broker_leaves(context, id));
            records
        }
    }
}

/// Handles log directories that have failed since the last heartbeat, and changes of the cordoned ones. Called after
/// the broker's state has changed, and based on the result. Ignores heartbeats with a stale epoch.
pub(crate) fn directories_change(
    context: &Context<'_>,
    request: &BrokerHeartbeatRequest,
) -> Vec<MetadataRecord> {
    let broker = match context.image.broker(BrokerId(request.broker_id)) {
        Some(broker) if broker.epoch.0 == request.broker_epoch => broker,
        _ => return Vec::new(),
    };

    let id = broker.id;
    let epoch = broker.epoch;
    let change = BrokerRegistrationChangeRecord {
        broker_id: id.0,
        broker_epoch: epoch.0,
        ..Default::default()
    };

    let mut records = Vec::new();
    let is_offline = |directory: &DirectoryId| request.offline_log_dirs.contains(&directory.0);
    let (offline, online): (Vec<DirectoryId>, Vec<DirectoryId>) =
        broker.log_directories.iter().copied().partition(is_offline);
    for directory in &offline {
        records.extend(directory_fails(context, id, *directory));
    }

    // An empty list would mean "unchanged". A broker without any directory left shuts down on its own.
    if !offline.is_empty() && !online.is_empty() {
        tracing::warn!(broker = %id, ?offline, "log directories of a broker have failed");

        let log_dirs: Vec<Uuid> = online.iter().map(|directory| directory.0).collect();
        let failure = BrokerRegistrationChangeRecord {
            log_dirs,
            ..change.clone()
        };
        records.push(failure.into());
    }

    if let Some(cordoned) = &request.cordoned_log_dirs
        && context.can_cordon_directories()
    {
        let reported: BTreeSet<Uuid> = cordoned.iter().copied().collect();
        let has_changed = broker
            .cordoned_log_directories
            .as_ref()
            .is_none_or(|known| {
                let known: BTreeSet<Uuid> = known.iter().map(|directory| directory.0).collect();
                known != reported
            });

        if has_changed {
            let cordoning = BrokerRegistrationChangeRecord {
                cordoned_log_dirs: Some(cordoned.clone()),
                ..change
            };
            records.push(cordoning.into());
        }
    }

    records
}
