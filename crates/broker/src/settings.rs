//! Views of the configuration that several folders use. `node` applies changes of the settings.

pub(crate) mod sasl;
pub(crate) mod static_config;
