//! The metrics of client telemetry.

use super::{TELEMETRY_INSTANCES, TELEMETRY_PUSHES, TELEMETRY_QUEUED, Values};
use crate::state::BrokerState;

/// Adds the metrics of client telemetry, or nothing for a broker without a collector.
pub(super) fn add_telemetry(values: &mut Values, state: &BrokerState) {
    let Some(statistics) = state.telemetry.statistics() else {
        return;
    };

    values.set(&TELEMETRY_INSTANCES, statistics.instances);
    values.set(&TELEMETRY_QUEUED, statistics.queued_bytes);

    values.by_label(
        &TELEMETRY_PUSHES,
        [
            ("exported", statistics.exported),
            ("dropped", statistics.dropped),
            ("refused", statistics.refused),
        ],
    );
}
