//! The components that all requests of a broker or of a controller share. No component knows these collections.

mod broker;
mod controller;

pub(crate) use broker::{BackupStatus, BrokerState};
pub(crate) use controller::ControllerState;
