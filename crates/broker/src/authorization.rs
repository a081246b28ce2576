//! Applies the cluster's ACLs to requests, and logs the decisions.

pub(crate) mod access;
pub(crate) mod api;
mod audit_log;
pub(crate) mod denials;
pub(crate) mod ineffective_acls;
