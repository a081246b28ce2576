//! Quotas: which limit applies to a client ([`QuotaTable`]), and how long the client has to wait after what it has used
//! ([`Ledger`]). No async, no IO, no clock: times are measured from any fixed point on a monotonic clock.

mod bucket;
mod kind;
mod ledger;
mod queue;
mod recent_use;
mod table;

pub use kind::{QuotaKind, QuotaWindow, entity_type};
pub use ledger::{Ledger, Usage, throttle_time_ms};
pub use table::{AddressQuotas, Quota, QuotaOwner, QuotaTable};
