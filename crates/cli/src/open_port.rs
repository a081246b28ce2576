//! Keeps a port open in the image, for test frameworks that wait for ZooKeeper's port before they use the broker.

use std::net::{Ipv4Addr, TcpListener};
use std::process::ExitCode;

use anyhow::Context;

/// Accepts connections on all interfaces and closes them at once, until the process is killed.
pub(crate) fn run(port: u16) -> anyhow::Result<ExitCode> {
    let listener = TcpListener::bind((Ipv4Addr::UNSPECIFIED, port))
        .with_context(|| format!("cannot open port {port}"))?;
    loop {
        match listener.accept() {
            Err(error) if error.kind() != std::io::ErrorKind::ConnectionAborted => {
                return Err(error.into());
            }
            _ => {}
        }
    }
}
