//! The metrics of the memory budgets for what a broker stores.

use dohle_controller::partition_budget_use;
use dohle_metadata::Image;

use super::*;
use crate::state::BrokerState;

/// Adds the use of each budget, if the broker has a memory limit.
pub(super) fn budgets(values: &mut Values, image: &Image, state: &BrokerState) {
    let Some(budget) = state.static_config.memory_budget else {
        return;
    };

    let producers = state
        .replicas
        .producer_budget()
        .map(|it| (it.used_bytes(), it.admission_limit_bytes()));
    let coordinators = state
        .coordinators
        .budget
        .as_ref()
        .map(|it| (it.used_bytes(), budget.coordinators_bytes));
    let uses = [
        (
            "partitions",
            partition_budget_use(state.static_config.as_started(), image),
        ),
        ("coordinators", coordinators),
        ("producers", producers),
    ];

    let ratios = uses.into_iter().filter_map(|(name, bytes)| {
        let (used_bytes, limit_bytes) = bytes?;
        Some((name, used_bytes.number() / limit_bytes.number()))
    });
    values.by_label(&MEMORY_BUDGET_USE, ratios);
}
