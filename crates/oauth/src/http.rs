//! One HTTP request over one of our streams, so that it uses our TLS, and the network of a simulation.

use std::io::{self, IoSlice};
use std::pin::Pin;
use std::task::{Context, Poll};

use bytes::{Bytes, BytesMut};
use dohle_network::{ByteStream, Following};
use http_body_util::{BodyExt as _, Limited};
use hyper::rt::{Read, ReadBufCursor, Write};
use hyper::{Request, StatusCode};

const RESPONSE_BYTES_MAX: usize = 1024 * 1024;

pub(crate) async fn exchange(stream: Box<dyn ByteStream>, request: Request<String>) -> io::Result<(StatusCode, Bytes)> {
    let (mut sender, connection) =
        hyper::client::conn::http1::handshake(Adapter(stream)).await.map_err(io::Error::other)?;
    // The connection ends once the sender and the body are gone, and reports its errors through them.
    let answering = async move {
        let (head, body) = sender.send_request(request).await.map_err(io::Error::other)?.into_parts();
        let body = Limited::new(body, RESPONSE_BYTES_MAX).collect().await.map_err(io::Error::other)?;
        Ok((head.status, body.to_bytes()))
    };
    tokio::join!(answering, connection).0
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
        self.0.poll_write(context, &[IoSlice::new(bytes)], Following::Nothing)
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
