//! Tests of windows and sessions.

mod model;
mod sessions;
mod window;

use std::time::Duration;

use dohle_model::Offset;

use crate::{Backoff, FetchPlan, LogBatch, Settings};

const SETTINGS: Settings = Settings {
    lock_duration: Duration::from_secs(30),
    delivery_count_limit: 5,
    max_record_locks: 100,
    allows_renewal: true,
    has_dead_letter_queue: false,
    backoff: Backoff {
        first: Duration::ZERO,
        ..BACKOFF
    },
};
const BACKOFF: Backoff = Backoff {
    first: Duration::from_secs(2),
    multiplier: 3.0,
    max: Duration::from_secs(20),
};

fn batch(base_offset: i64, last_offset: i64) -> LogBatch {
    LogBatch {
        base_offset: Offset(base_offset),
        last_offset: Offset(last_offset),
        is_aborted: false,
        has_data: true,
    }
}

/// The batches of `log` that a broker reads for `plan`.
fn read(log: &[LogBatch], plan: FetchPlan) -> &[LogBatch] {
    let rest = &log[log.partition_point(|batch| batch.last_offset < plan.fetch_offset)..];
    let Some(first) = rest.first() else {
        return rest;
    };

    let last_wanted = first
        .base_offset
        .max(plan.fetch_offset)
        .plus(plan.count - 1);

    &rest[..rest
        .len()
        .min(rest.partition_point(|batch| batch.last_offset < last_wanted) + 1)]
}
