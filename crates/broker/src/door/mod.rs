//! Where requests arrive: the entrance that all of them pass, what each kind of listener serves, the context of a request, its quotas,
//! and the counts of errors.

pub(crate) mod access;
pub(crate) mod api;
pub(crate) mod audit_log;
pub(crate) mod authentication;
pub(crate) mod broker_service;
pub(crate) mod controller_service;
mod empty_passwords;
pub(crate) mod entrance;
pub(crate) mod ineffective_acls;
pub(crate) mod mechanisms;
pub(crate) mod metering;
pub(crate) mod request_context;
pub(crate) mod request_errors;
pub(crate) mod scram_users;
