//! The floor server measures what the kernel alone costs for the requests of the load generator, which is the lower
//! limit for any broker on this machine. It uses a blocking thread per connection, and for each wake-up it receives,
//! checks the CRCs, makes one gathered write and replies. A fetch is a header and a `sendfile`. There is no validation,
//! no sessions, no groups and no restart: it is not a broker. With TLS it uses Dohle's library, and reads the files
//! that it sends.

mod connection;
mod fetch;
mod partition;
mod produce;
mod topics;

use std::net::{SocketAddr, TcpListener};
use std::sync::Arc;

use anyhow::{Context, Result};
use rustls::ServerConfig;

use self::connection::Connection;
use self::topics::Topics;
use crate::command_line::FloorOptions;
use crate::socket::Socket;
use crate::tls::server_config;

/// Serves requests until the process is terminated.
///
/// # Errors
/// If the server cannot listen, or cannot store data.
pub(crate) fn serve(
    FloorOptions {
        listen,
        listen_tls,
        key_store,
        data,
    }: FloorOptions,
) -> Result<()> {
    std::fs::create_dir_all(&data).with_context(|| format!("create {}", data.display()))?;

    let topics = Arc::new(Topics::new(data));
    let bind = |address: SocketAddr| {
        TcpListener::bind(address).with_context(|| format!("listen on {address}"))
    };

    if let Some((address, key_store)) = listen_tls.zip(key_store) {
        let listener = bind(address)?;
        let config = server_config(&key_store)?;
        let topics = Arc::clone(&topics);
        std::thread::Builder::new().spawn(move || accept(&listener, Some(&config), &topics))?;
    }

    accept(&bind(listen)?, None, &topics)
}

fn accept(
    listener: &TcpListener,
    tls: Option<&Arc<ServerConfig>>,
    topics: &Arc<Topics>,
) -> Result<()> {
    loop {
        let (stream, _) = listener.accept().context("accept a connection")?;
        let tls = tls.cloned();
        let topics = Arc::clone(topics);

        // Errors of a connection are left for the client to notice.
        std::thread::Builder::new()
            .spawn(move || Connection::new(Socket::accept(stream, tls)?, topics).run())?;
    }
}
