//! Accepts connections, and speaks HTTP on them.

use std::convert::Infallible;
use std::future::poll_fn;
use std::io::{self, IoSlice};
use std::net::SocketAddr;
use std::pin::{Pin, pin};
use std::rc::Rc;
use std::task::{Context, Poll, ready};
use std::time::Duration;

use bytes::BytesMut;
use dohle_network::tcp::TcpByteStream;
use dohle_network::{ByteStream, WriteHint};
use hyper::rt::{Read, ReadBufCursor, Write};
use hyper::server::conn::http1;
use hyper::service::service_fn;
use hyper_util::rt::TokioTimer;
use tokio::net::{TcpListener, TcpStream};
use tokio::sync::{oneshot, watch};
use tokio::task::JoinSet;
use tokio::time::{Sleep, sleep, timeout};

use super::service::{Addresses, Service};

/// Further connections wait. Within a node, they would take the file descriptors of its logs.
const CONNECTIONS_MAX: usize = 256;
/// How long a browser may take for the TLS handshake, and to send the head of its next request.
const HEAD_TIME_MAX: Duration = Duration::from_secs(20);
/// The size of the largest head. The name of a group may have 32 KiB.
const HEAD_BYTES_MAX: usize = 128 * 1024;
/// A connection whose browser reads nothing for this long is closed.
const STALL_MAX: Duration = Duration::from_secs(60);
/// The pause after an error such as too many open files.
const ACCEPT_AGAIN: Duration = Duration::from_secs(1);
/// How long a shutdown waits for the requests that are under way.
const SHUTDOWN_TIME_MAX: Duration = Duration::from_secs(1);
const READ_BYTES_MAX: usize = 16 * 1024;

/// Serves browsers until the sender of `stop` is dropped.
pub(crate) async fn accept(listener: TcpListener, service: Rc<Service>, mut stop: oneshot::Receiver<()>) {
    let (stopping, mut connections) = (watch::Sender::new(()), JoinSet::new());
    loop {
        tokio::select! {
            _ = &mut stop => break,
            Some(_) = connections.join_next() => {}
            accepted = listener.accept(), if connections.len() < CONNECTIONS_MAX => match accepted {
                Ok((stream, peer)) => {
                    let served = serve(stream, peer, Rc::clone(&service), stopping.subscribe());
                    connections.spawn_local(async move {
                        if let Err(error) = served.await {
                            tracing::debug!(%error, %peer, "a connection to the console has failed");
                        }
                    });
                }
                Err(error) => {
                    tracing::debug!(%error, "cannot accept a connection to the console");
                    sleep(ACCEPT_AGAIN).await;
                }
            },
        }
    }
    drop((listener, stopping));
    service.end_sessions();
    let _ = timeout(SHUTDOWN_TIME_MAX, async { while connections.join_next().await.is_some() {} }).await;
}

async fn serve(
    stream: TcpStream,
    peer: SocketAddr,
    service: Rc<Service>,
    mut stopping: watch::Receiver<()>,
) -> io::Result<()> {
    let mut stream: Box<dyn ByteStream> = Box::new(TcpByteStream::new(stream, peer)?);
    let addresses = Addresses { local: stream.local_address().ip(), peer: stream.peer_address().ip() };
    if let Some(tls) = &service.context.settings.tls {
        stream = tls.accept(stream);
        timeout(HEAD_TIME_MAX, poll_fn(|context| stream.poll_established(context))).await??;
    }
    let service = &*service;
    let respond = service_fn(|request| async move { Ok::<_, Infallible>(service.respond(addresses, request).await) });
    let mut builder = http1::Builder::new();
    builder.timer(TokioTimer::new()).header_read_timeout(HEAD_TIME_MAX).max_buf_size(HEAD_BYTES_MAX);
    let mut connection = pin!(builder.serve_connection(Transport { stream, stall: None }, respond));
    tokio::select! {
        ended = connection.as_mut() => return ended.map_err(io::Error::other),
        _ = stopping.changed() => {}
    }
    connection.as_mut().graceful_shutdown();
    connection.await.map_err(io::Error::other)
}

/// One of our streams as hyper needs it, with a limit on how long a write may wait.
struct Transport {
    stream: Box<dyn ByteStream>,
    stall: Option<Pin<Box<Sleep>>>,
}

impl Read for Transport {
    fn poll_read(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        mut cursor: ReadBufCursor<'_>,
    ) -> Poll<io::Result<()>> {
        let limit = cursor.remaining().min(READ_BYTES_MAX);
        let mut buffer = BytesMut::with_capacity(limit);
        self.stream.poll_read(context, &mut buffer, limit).map_ok(|_| cursor.put_slice(&buffer))
    }
}

impl Write for Transport {
    fn poll_write(mut self: Pin<&mut Self>, context: &mut Context<'_>, bytes: &[u8]) -> Poll<io::Result<usize>> {
        let written = self.stream.poll_write(context, &[IoSlice::new(bytes)], WriteHint::Flush);
        if written.is_ready() {
            self.stall = None;
            return written;
        }
        ready!(self.stall.get_or_insert_with(|| Box::pin(sleep(STALL_MAX))).as_mut().poll(context));
        Poll::Ready(Err(io::ErrorKind::TimedOut.into()))
    }

    /// Our streams hold nothing back.
    fn poll_flush(self: Pin<&mut Self>, _: &mut Context<'_>) -> Poll<io::Result<()>> {
        Poll::Ready(Ok(()))
    }

    /// They close when they are dropped.
    fn poll_shutdown(self: Pin<&mut Self>, _: &mut Context<'_>) -> Poll<io::Result<()>> {
        Poll::Ready(Ok(()))
    }
}
