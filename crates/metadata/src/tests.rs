//! Tests of single records, of rejected records, and of properties that hold for any history.

mod history;
mod mirrors;
mod properties;
mod refusals;
mod remote_storage;
mod replay;
