//! Tests of whole connections, over simulated streams unless they are about sockets.

mod certificates;
mod generated_paths;
mod java_key_stores;
mod key_choice;
mod names;
mod paths;
mod peers;
mod pkcs12_stores;
mod renewal;
mod servers;
mod tools;
mod transfers;

use std::future::poll_fn;
use std::io::{self, IoSlice};
use std::sync::Arc;
use std::task::Poll;

use bytes::BytesMut;
use dohle_network::simulated::SimulatedNetwork;
use dohle_network::{Acceptor, ByteStream, WriteHint};

use crate::{ClientTls, ServerTls, TlsOptions};

type Stream = Box<dyn ByteStream>;

/// Two ends of a simulated connection: the client's and the server's.
async fn plain_pair(seed: u64) -> (Stream, Stream) {
    let network: Arc<SimulatedNetwork> = SimulatedNetwork::new(seed);
    let mut acceptor = network
        .listen("TLS", "127.0.0.1:9093".parse().unwrap())
        .unwrap();
    let client = network.connect("TLS").unwrap();
    let server = poll_fn(|context| acceptor.poll_accept(context))
        .await
        .unwrap();
    (Box::new(client), server)
}

async fn established(stream: &mut Stream) -> io::Result<()> {
    poll_fn(|context| stream.poll_established(context)).await
}

async fn write_all(stream: &mut Stream, mut bytes: &[u8]) -> io::Result<()> {
    while !bytes.is_empty() {
        let count =
            poll_fn(|context| stream.poll_write(context, &[IoSlice::new(bytes)], WriteHint::Flush))
                .await?;
        bytes = &bytes[count..];
    }

    Ok(())
}

/// Reads up to `limit` bytes. Returns none at the end.
async fn read(stream: &mut Stream, limit: usize) -> io::Result<Vec<u8>> {
    let mut buffer = BytesMut::with_capacity(limit);
    poll_fn(|context| stream.poll_read(context, &mut buffer, limit)).await?;
    Ok(buffer.to_vec())
}

async fn read_exactly(stream: &mut Stream, count: usize) -> io::Result<Vec<u8>> {
    let mut bytes = Vec::new();
    while bytes.len() < count {
        match read(stream, count - bytes.len()).await? {
            more if more.is_empty() => return Err(io::ErrorKind::UnexpectedEof.into()),
            more => bytes.extend(more),
        }
    }

    Ok(bytes)
}

/// The result of a connection at each end.
struct Meeting {
    client: Result<Stream, String>,
    server: Result<Stream, String>,
}

impl Meeting {
    /// Connects a client to a server, and lets each send one byte to the other.
    async fn of(client: &TlsOptions, server: &TlsOptions) -> Self {
        Self::with(
            &ClientTls::new(client).unwrap(),
            &ServerTls::new(server).unwrap(),
            "broker.example.com",
        )
        .await
    }

    async fn with(client: &ClientTls, server: &ServerTls, host: &str) -> Self {
        let (client_end, server_end) = plain_pair(1).await;
        let client = client.connect(host, client_end).unwrap();
        let server = server.accept(server_end);

        let exchange = |mut stream: Stream| async move {
            established(&mut stream)
                .await
                .map_err(|error| error.to_string())?;
            write_all(&mut stream, b"x")
                .await
                .map_err(|error| error.to_string())?;

            match read(&mut stream, 1)
                .await
                .map_err(|error| error.to_string())?
                .as_slice()
            {
                b"x" => Ok(stream),
                _ => Err("closed".to_owned()),
            }
        };

        let (client, server) = tokio::join!(exchange(client), exchange(server));
        Self { client, server }
    }

    /// The certificate name that the server sees, once both are content.
    fn client_name(&self) -> Option<String> {
        let client = self.client.as_ref().unwrap();
        let server = self.server.as_ref().unwrap();
        assert!(
            client.peer_certificate_name().is_some(),
            "a server always has a certificate"
        );

        server.peer_certificate_name().map(str::to_owned)
    }

    /// The server's reason to refuse the client.
    #[track_caller]
    fn refused_by_server(self, reason: &str) {
        let error = self.server.expect_err("the server refuses");
        assert!(error.contains(reason), "{error}");
        assert!(self.client.is_err());
    }

    /// The client's reason to refuse the server.
    #[track_caller]
    fn refused_by_client(self, reason: &str) {
        let error = self.client.expect_err("the client refuses");
        assert!(error.contains(reason), "{error}");
        assert!(self.server.is_err());
    }
}

/// Polls once.
async fn now<T>(mut poll: impl FnMut(&mut std::task::Context<'_>) -> Poll<T>) -> Option<T> {
    poll_fn(|context| match poll(context) {
        Poll::Ready(value) => Poll::Ready(Some(value)),
        Poll::Pending => Poll::Ready(None),
    })
    .await
}
