//! One HTTP request over one of our streams, so that it uses our TLS, and the network of a simulation.

use std::io::{self, IoSlice};
use std::pin::Pin;
use std::task::{Context, Poll};

use bytes::{Bytes, BytesMut};
use dohle_network::{ByteStream, WriteHint};
use http_body_util::{BodyExt as _, Full, Limited};
use hyper::header::HOST;
use hyper::rt::{Read, ReadBufCursor, Write};
use hyper::{Request, Response};

const RESPONSE_BYTES_MAX: usize = 1024 * 1024;

pub(crate) async fn exchange(
    stream: Box<dyn ByteStream>,
    request: Request<Full<Bytes>>,
) -> io::Result<Response<Bytes>> {
    let (mut sender, connection) =
        hyper::client::conn::http1::handshake(Adapter(stream)).await.map_err(io::Error::other)?;
    // The connection ends once the sender and the body are gone, and reports its errors through them.
    let answering = async move {
        let (head, body) = sender.send_request(request).await.map_err(io::Error::other)?.into_parts();
        let body = Limited::new(body, RESPONSE_BYTES_MAX).collect().await.map_err(io::Error::other)?;
        Ok(Response::from_parts(head, body.to_bytes()))
    };
    tokio::join!(answering, connection).0
}

/// Asks the proxy at the other end to connect the stream to `target`, a host with its port.
pub(crate) async fn tunnel(stream: Box<dyn ByteStream>, target: &str) -> io::Result<Box<dyn ByteStream>> {
    let request = Request::connect(target).header(HOST, target).body(String::new()).map_err(io::Error::other)?;
    let (mut sender, connection) =
        hyper::client::conn::http1::handshake(Adapter(stream)).await.map_err(io::Error::other)?;
    let connecting = async move {
        let response = sender.send_request(request).await.map_err(io::Error::other)?;
        if !response.status().is_success() {
            return Err(io::Error::other(format!("the proxy answers {}", response.status())));
        }
        hyper::upgrade::on(response).await.map_err(io::Error::other)
    };
    match tokio::join!(connecting, connection.with_upgrades()).0?.downcast::<Adapter>() {
        Ok(parts) if parts.read_buf.is_empty() => Ok(parts.io.0),
        _ => Err(io::Error::other("the proxy sends data before the handshake")),
    }
}

struct Adapter(Box<dyn ByteStream>);

impl Read for Adapter {
    fn poll_read(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        mut cursor: ReadBufCursor<'_>,
    ) -> Poll<io::Result<()>> {
        let mut buffer = BytesMut::with_capacity(cursor.remaining());
        self.0.poll_read(context, &mut buffer, cursor.remaining()).map_ok(|_| cursor.put_slice(&buffer))
    }
}

impl Write for Adapter {
    fn poll_write(mut self: Pin<&mut Self>, context: &mut Context<'_>, bytes: &[u8]) -> Poll<io::Result<usize>> {
        self.0.poll_write(context, &[IoSlice::new(bytes)], WriteHint::Flush)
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
