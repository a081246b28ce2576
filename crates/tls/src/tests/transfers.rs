//! Bytes in both directions, and the end of connections.

use std::future::poll_fn;
use std::io::{self, IoSlice};

use bytes::BytesMut;
use dohle_network::WriteHint;
use dohle_network::tcp::TcpByteStream;
use dohle_seams::simulated::SeededRandomness;
use tokio::net::TcpSocket;

use super::certificates::Authority;
use super::{Meeting, Stream, established, now, plain_pair, read, read_exactly, write_all};
use crate::{ClientTls, ServerTls, TlsOptions};

fn pattern(count: usize, seed: u64) -> Vec<u8> {
    let randomness = SeededRandomness::new(seed);
    (0..count)
        .map(|_| randomness.next().to_be_bytes()[0])
        .collect()
}

/// Sends `sent` in random parts while it receives `expected`.
async fn exchange(stream: &mut Stream, sent: &[u8], expected: &[u8], seed: u64) {
    let randomness = SeededRandomness::new(seed);
    let below = |limit: usize| usize::try_from(randomness.next() >> 8).unwrap() % limit + 1;
    let mut written = 0;
    let mut buffer = BytesMut::new();

    // A pending write must be repeated with the same bytes.
    let mut parts_end = 0;
    while written < sent.len() || buffer.len() < expected.len() {
        if parts_end <= written {
            parts_end = (written + below(300_000)).min(sent.len());
        }

        let middle = written + (parts_end - written) / 3;
        let parts = [
            IoSlice::new(&sent[written..middle]),
            IoSlice::new(&[]),
            IoSlice::new(&sent[middle..parts_end]),
        ];

        let limit = below(100_000).min((expected.len() - buffer.len()).max(1));
        let (wrote, received) = poll_fn(|context| {
            let wrote = if written < sent.len() {
                stream.poll_write(context, &parts, WriteHint::Flush)
            } else {
                std::task::Poll::Pending
            };
            buffer.reserve(limit);

            let received = if buffer.len() < expected.len() {
                stream.poll_read(context, &mut buffer, limit)
            } else {
                std::task::Poll::Pending
            };

            match (wrote, received) {
                (std::task::Poll::Pending, std::task::Poll::Pending) => std::task::Poll::Pending,
                both => std::task::Poll::Ready(both),
            }
        })
        .await;

        if let std::task::Poll::Ready(count) = wrote {
            written += count.unwrap();
        }

        if let std::task::Poll::Ready(count) = received {
            assert_ne!(count.unwrap(), 0, "the connection ended early");
        }
    }

    assert!(buffer == expected, "the bytes arrive unchanged");
}

#[tokio::test(start_paused = true)]
async fn large_transfers_arrive_in_both_directions() {
    let (client, server) = Authority::new("root").options();
    let there = pattern(3_000_000, 1);
    let back = pattern(2_000_000, 2);
    for (seed, version) in [(1, "TLSv1.2"), (2, "TLSv1.3"), (3, "TLSv1.3")] {
        let client = ClientTls::new(&TlsOptions {
            protocols: vec![version.to_owned()],
            ..client.clone()
        })
        .unwrap();

        let server = ServerTls::new(&server).unwrap();
        let (client_end, server_end) = plain_pair(seed).await;
        let mut client = client.connect("broker.example.com", client_end).unwrap();
        let mut server = server.accept(server_end);
        tokio::join!(
            exchange(&mut client, &there, &back, seed),
            exchange(&mut server, &back, &there, seed + 100)
        );
    }
}

/// Connected sockets whose buffers hold less than one record.
async fn tiny_sockets() -> io::Result<(Stream, Stream)> {
    let socket = || -> io::Result<TcpSocket> {
        let socket = TcpSocket::new_v4()?;
        socket.set_send_buffer_size(4096)?;
        socket.set_recv_buffer_size(4096)?;
        Ok(socket)
    };

    let listening = socket()?;
    listening.bind("127.0.0.1:0".parse().unwrap())?;

    let listener = listening.listen(1)?;
    let address = listener.local_addr()?;
    let (client, accepted) = tokio::join!(socket()?.connect(address), listener.accept());
    let (server, peer) = accepted?;

    Ok((
        Box::new(TcpByteStream::new(client?, address)?),
        Box::new(TcpByteStream::new(server, peer)?),
    ))
}

#[tokio::test]
async fn tiny_socket_buffers_only_slow_things_down() {
    let (client, server) = Authority::new("root").options();
    let (client_end, server_end) = tiny_sockets().await.unwrap();
    let mut client = ClientTls::new(&client)
        .unwrap()
        .connect("broker.example.com", client_end)
        .unwrap();

    let mut server = ServerTls::new(&server).unwrap().accept(server_end);
    let there = pattern(1_000_000, 1);
    let back = pattern(1_000_000, 2);
    tokio::join!(
        exchange(&mut client, &there, &back, 1),
        exchange(&mut server, &back, &there, 2)
    );
}

#[tokio::test]
async fn one_read_returns_several_records() {
    let (client, server) = Authority::new("root").options();
    let Meeting { client, server } = Meeting::of(&client, &server).await;
    let mut client = client.unwrap();
    let mut server = server.unwrap();
    let sent = pattern(60_000, 1);
    write_all(&mut client, &sent).await.unwrap();
    drop(client);

    // The end arrives after everything else.
    poll_fn(|context| server.poll_readable(context))
        .await
        .unwrap();

    let mut received = read(&mut server, 100).await.unwrap();
    assert_eq!(received.len(), 100);
    assert!(
        now(|context| server.poll_readable(context)).await.is_some(),
        "decrypted bytes are readable"
    );

    while let more = read(&mut server, 64 * 1024).await.unwrap()
        && !more.is_empty()
    {
        received.extend(more);
    }

    assert!(received == sent);
}

#[tokio::test(start_paused = true)]
async fn a_closed_connection_says_so() {
    let (client, server) = Authority::new("root").options();
    let (client_end, server_end) = plain_pair(1).await;
    let mut client = ClientTls::new(&client)
        .unwrap()
        .connect("broker.example.com", client_end)
        .unwrap();

    let tls = ServerTls::new(&server).unwrap();
    let mut server = tls.accept(server_end);
    let (client_result, server_result) =
        tokio::join!(established(&mut client), established(&mut server));
    client_result.and(server_result).unwrap();
    write_all(&mut server, b"last words").await.unwrap();
    drop(server);
    assert_eq!(read_exactly(&mut client, 10).await.unwrap(), b"last words");

    poll_fn(|context| client.poll_readable(context))
        .await
        .unwrap();

    for _ in 0..2 {
        assert!(read(&mut client, 10).await.unwrap().is_empty());
        assert!(now(|context| client.poll_readable(context)).await.is_some());
    }
}

#[tokio::test(start_paused = true)]
async fn damaged_records_end_the_connection() {
    let (client, server) = Authority::new("root").options();
    let (client_end, server_end) = plain_pair(1).await;

    // Changes a byte of what the client sends once the handshake is over.
    let mut client = ClientTls::new(&client)
        .unwrap()
        .connect("broker.example.com", Box::new(Damaging::new(client_end)))
        .unwrap();
    let mut server = ServerTls::new(&server).unwrap().accept(server_end);
    let (client_result, server_result) =
        tokio::join!(established(&mut client), established(&mut server));
    client_result.and(server_result).unwrap();
    write_all(&mut client, &[7; 1000]).await.unwrap();

    for _ in 0..2 {
        let error = read(&mut server, 1000).await.unwrap_err();
        assert_eq!(error.kind(), io::ErrorKind::InvalidData, "{error}");
    }

    write_all(&mut server, b"x").await.unwrap_err();
}

/// A stream that damages large writes.
#[derive(Debug)]
struct Damaging(Stream);

impl Damaging {
    fn new(stream: Stream) -> Self {
        Self(stream)
    }
}

impl dohle_network::ByteStream for Damaging {
    fn peer_address(&self) -> std::net::SocketAddr {
        self.0.peer_address()
    }

    fn local_address(&self) -> std::net::SocketAddr {
        self.0.local_address()
    }

    fn poll_readable(
        &mut self,
        context: &mut std::task::Context<'_>,
    ) -> std::task::Poll<io::Result<()>> {
        self.0.poll_readable(context)
    }

    fn poll_read(
        &mut self,
        context: &mut std::task::Context<'_>,
        buffer: &mut BytesMut,
        limit: usize,
    ) -> std::task::Poll<io::Result<usize>> {
        self.0.poll_read(context, buffer, limit)
    }

    fn poll_reset(&mut self, context: &mut std::task::Context<'_>) -> std::task::Poll<()> {
        self.0.poll_reset(context)
    }

    fn poll_write(
        &mut self,
        context: &mut std::task::Context<'_>,
        parts: &[IoSlice<'_>],
        following: WriteHint,
    ) -> std::task::Poll<io::Result<usize>> {
        let mut bytes: Vec<u8> = parts.iter().flat_map(|part| part.iter().copied()).collect();
        if bytes.len() > 1000 {
            // The first byte after the record's header.
            bytes[5] ^= 1;
        }

        self.0
            .poll_write(context, &[IoSlice::new(&bytes)], following)
    }
}
