//! Counts what clients do: the memory, the quotas and the errors of their requests, and the metrics that they push.

pub(crate) mod admission;
pub(crate) mod errors;
pub(crate) mod metering;
mod sharded_ledger;
pub(crate) mod telemetry;
