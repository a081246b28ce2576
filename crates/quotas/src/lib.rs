//! Quotas: which limit applies to a client, and how long the client has to wait after what it has used.
//!
//! A [`QuotaTable`] has the limits of a cluster. For a request, [`QuotaTable::of_client`] finds the [`Quota`] of one
//! [`QuotaKind`]. The [`Ledger`] of that kind then counts the use: [`Ledger::charge`] counts it in any case and returns
//! the delay, while [`Ledger::admit`] counts it only if the quota has room. The caller enforces the delay.
//!
//! This crate has no async code, no I/O and no clock: callers pass the time, measured from any fixed point on a
//! monotonic clock. It depends on no other crate of the workspace.

mod bucket;
mod kind;
mod ledger;
mod queue;
mod recent_use;
mod table;

pub use kind::{QuotaKind, QuotaWindow, entity_type};
pub use ledger::{Ledger, Usage, throttle_time_ms};
pub use table::{AddressQuotas, Quota, QuotaOwner, QuotaTable};
