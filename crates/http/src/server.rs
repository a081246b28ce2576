//! The HTTP server of the console, the schema registry and the metrics.

mod attempts;
mod connections;
mod form;
mod listener;
mod policy;
mod thread;

pub use self::attempts::LoginAttempts;
pub use self::connections::{Addresses, ServerOptions, serve};
pub use self::form::form_fields;
pub use self::listener::{KEY_STORE, own_client_tls, server_tls};
pub use self::policy::{LOGIN_LIFETIME, Port, PortError, Proxy, Service, UnknownHost, is_loopback};
pub use self::thread::ServerThread;
