//! What a log knows about its idempotent and transactional producers, and how that is stored and limited.

pub(crate) mod account;
pub(crate) mod budget;
pub(crate) mod duplicate_search;
pub(crate) mod recovery;
pub(crate) mod reset;
pub(crate) mod sequence_repair;
pub(crate) mod snapshot;
pub(crate) mod state;
pub(crate) mod transaction_verification;
