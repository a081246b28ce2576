//! Writes text for a terminal.

use std::fmt::Display;

use chrono::DateTime;
use dohle_client::admin::Finding;
pub(crate) use dohle_model::readable::{printable, table};
use dohle_seams::WallClock;
use dohle_seams::live::LiveClock;

/// Dates what is asked from now on, because a report may be read much later.
pub(super) fn as_of_now() -> String {
    format!(
        "as of {}",
        DateTime::from_timestamp(LiveClock.now_ms() / 1000, 0).unwrap_or_default()
    )
}

/// A finding in one line, with its code.
pub(super) fn coded(finding: &Finding) -> String {
    printable(&format!("{finding} [{}]", finding.code().name()))
}

/// A value that may be unknown, or lack some of its parts.
pub(super) fn amount(value: Option<impl Display>, is_partial: bool) -> String {
    value.map_or_else(
        || "unknown".to_owned(),
        |value| format!("{}{value}", if is_partial { ">=" } else { "" }),
    )
}
