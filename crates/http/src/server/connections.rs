//! Accepts connections, and speaks HTTP on them.

use std::convert::Infallible;
use std::error::Error;
use std::future::poll_fn;
use std::io;
use std::net::{IpAddr, SocketAddr};
use std::panic::AssertUnwindSafe;
use std::pin::pin;
use std::time::Duration;

use dohle_network::ByteStream;
use dohle_network::tcp::TcpByteStream;
use dohle_tls::ServerTls;
use futures_util::stream::FuturesUnordered;
use futures_util::{FutureExt as _, StreamExt as _};
use hyper::body::{Body, Incoming};
use hyper::server::conn::http1;
use hyper::service::service_fn;
use hyper::{Request, Response};
use hyper_util::rt::TokioTimer;
use tokio::net::{TcpListener, TcpStream};
use tokio::sync::watch;
use tokio::time::{sleep, timeout};

use crate::stream::HttpStream;

/// The size of the largest head. The name of a group may have 32 KiB.
const HEAD_BYTES_MAX: usize = 128 * 1024;
/// The delay after an error such as too many open files.
const ACCEPT_AGAIN: Duration = Duration::from_secs(1);
/// How long a shutdown waits for the requests that are under way.
const SHUTDOWN_TIME_MAX: Duration = Duration::from_secs(1);

/// How a server treats its connections.
#[derive(Clone, Debug)]
pub struct ServerOptions {
    /// The name of the server in the log.
    pub name: &'static str,
    /// The encryption. `None` for plain HTTP.
    pub tls: Option<ServerTls>,
    /// The maximum number of connections. Further ones wait. Within a node, they would take the file descriptors of its
    /// logs.
    pub connections_max: usize,
    /// How long a client may take for the TLS handshake, and to send the head of its next request.
    pub head_time_max: Duration,
    /// If set, a connection carries one request, and is closed after this time at the latest.
    pub single_request_time_max: Option<Duration>,
}

/// The two ends of a connection.
#[derive(Clone, Copy, Debug)]
pub struct Addresses {
    /// The address that the client has connected to.
    pub local: IpAddr,
    /// The address of the client.
    pub peer: IpAddr,
}

/// Answers requests until `stop` completes, and then gives those under way a moment to finish. All connections run
/// within the caller's task, so `respond` need not be `Send`.
pub async fn serve<F, B>(
    listener: TcpListener,
    options: ServerOptions,
    stop: impl Future<Output = ()>,
    respond: impl Fn(Addresses, Request<Incoming>) -> F,
) where
    F: Future<Output = Response<B>>,
    B: Body<Error: Into<Box<dyn Error + Send + Sync>>> + 'static,
{
    let server = options.name;
    let stopping = watch::Sender::new(());
    let mut connections = FuturesUnordered::new();
    let mut stop = pin!(stop);
    loop {
        tokio::select! {
            () = &mut stop => break,
            Some(ended) = connections.next() => {
                if let Ok(Err(error)) = ended {
                    tracing::debug!(server, %error, "an HTTP connection has failed");
                }
            }
            accepted = listener.accept(), if connections.len() < options.connections_max => match accepted {
                Ok((stream, peer)) => {
                    let served = serve_connection(stream, peer, &options, stopping.subscribe(), &respond);
                    // A panic ends only its own connection.
                    connections.push(AssertUnwindSafe(served).catch_unwind());
                }
                Err(error) => {
                    tracing::debug!(server, %error, "cannot accept an HTTP connection");
                    // The end of a connection may cure it.
                    tokio::select! {
                        () = sleep(ACCEPT_AGAIN) => {}
                        Some(_) = connections.next() => {}
                    }
                }
            },
        }
    }

    drop((listener, stopping));

    let _ = timeout(SHUTDOWN_TIME_MAX, connections.count()).await;
}

async fn serve_connection<F, B>(
    stream: TcpStream,
    peer: SocketAddr,
    options: &ServerOptions,
    mut stopping: watch::Receiver<()>,
    respond: &impl Fn(Addresses, Request<Incoming>) -> F,
) -> io::Result<()>
where
    F: Future<Output = Response<B>>,
    B: Body<Error: Into<Box<dyn Error + Send + Sync>>> + 'static,
{
    let mut stream: Box<dyn ByteStream> = Box::new(TcpByteStream::new(stream, peer)?);
    let addresses = Addresses {
        local: stream.local_address().ip(),
        peer: stream.peer_address().ip(),
    };

    if let Some(tls) = &options.tls {
        stream = tls.accept(stream);
        timeout(
            options.head_time_max,
            poll_fn(|context| stream.poll_established(context)),
        )
        .await??;
    }

    let service = service_fn(|request| respond(addresses, request).map(Ok::<_, Infallible>));
    let mut builder = http1::Builder::new();
    builder
        .timer(TokioTimer::new())
        .header_read_timeout(options.head_time_max)
        .max_buf_size(HEAD_BYTES_MAX);
    builder.keep_alive(options.single_request_time_max.is_none());

    let mut connection = pin!(builder.serve_connection(HttpStream::new(stream), service));
    tokio::select! {
        ended = connection.as_mut() => return ended.map_err(io::Error::other),
        () = sleep(options.single_request_time_max.unwrap_or(Duration::MAX)) => return Err(io::ErrorKind::TimedOut.into()),
        _ = stopping.changed() => {}
    }

    connection.as_mut().graceful_shutdown();
    connection.await.map_err(io::Error::other)
}
