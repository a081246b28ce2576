//! The HTTP server of the console, the schema registry and the metrics.

mod attempts;
mod connections;
mod listener;
mod thread;

pub use self::attempts::LoginAttempts;
pub use self::connections::{Addresses, ServerOptions, serve};
pub use self::listener::{
    KEY_STORE, ListenerAddress, bind, ip_address, own_client_tls, server_tls,
};
pub use self::thread::ServerThread;
