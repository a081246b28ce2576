//! The client and a server of this crate, connected by simulated streams.

use std::future::poll_fn;
use std::io::ErrorKind;
use std::time::Duration;

use bytes::{Bytes, BytesMut};
use dohle_protocol::header::{RequestHeader, encode_response_header};
use dohle_protocol::{ApiKey, Reader};
use futures_util::future::join_all;
use tokio::runtime::Handle;
use tokio::time::Instant;

use super::{CLIENTS, address};
use crate::simulated::SimulatedNetwork;
use crate::{
    Acceptor, ByteStream, CallError, Client, Connection, ConnectionLimits, ListenerOptions,
    Outcome, Response, Server, Service,
};

/// Echoes each body. The body `never` gets no response, and `close` ends the connection.
#[derive(Debug)]
struct Echo;

impl Service for Echo {
    type Turn = ();

    async fn call(&self, _connection: &Connection, frame: Bytes, (): &mut ()) -> Outcome {
        let mut reader = Reader::new(&frame);
        let header = RequestHeader::decode(&mut reader).unwrap();

        let body = frame.slice(reader.position()..);
        match &body[..] {
            b"never" => return Outcome::Later(Box::pin(std::future::pending())),
            b"close" => {
                return Outcome::Close {
                    reason: crate::CloseReason::UnansweredFailure,
                };
            }
            _ => {}
        }

        let mut writer = Response::writer();
        let key = ApiKey::from_code(header.api_key).unwrap();
        encode_response_header(&mut writer, key, header.api_version, header.correlation_id);
        writer.raw(&body);

        Outcome::Now(Response::from_writer(writer))
    }

    fn end_turn(&self, (): ()) {}

    fn overlaps(&self, _api_key: i16) -> bool {
        false
    }
}

fn start(seed: u64) -> (Server, Client) {
    let network = SimulatedNetwork::new(seed);
    let acceptor = Box::new(network.listen(CLIENTS, address(9092)).unwrap());
    let listeners = vec![ListenerOptions {
        name: CLIENTS.to_owned(),
        acceptor,
    }];
    let server = Server::start(
        listeners,
        std::sync::Arc::new(Echo),
        ConnectionLimits::default(),
        &Handle::current(),
    );

    let client = Client::new(
        Box::new(network.connect(CLIENTS).unwrap()),
        "node 2",
        &Handle::current(),
    );
    (server, client)
}

async fn call(
    client: &Client,
    version: i16,
    body: &'static [u8],
    within: Duration,
) -> Result<Bytes, CallError> {
    client
        .call_raw(
            ApiKey::Heartbeat,
            version,
            Bytes::from_static(body),
            Instant::now() + within,
        )
        .await
}

const SECOND: Duration = Duration::from_secs(1);

#[tokio::test(start_paused = true)]
async fn each_caller_gets_its_own_response() {
    for seed in 0..10 {
        let (_server, client) = start(seed);
        let bodies: [&'static [u8]; 4] = [b"a", b"", &[7; 100_000], b"d"];

        // Version 4 has tagged fields in its headers, version 0 does not.
        for version in [0, 4] {
            let answers = join_all(bodies.map(|body| call(&client, version, body, SECOND))).await;
            for (answer, body) in answers.into_iter().zip(bodies) {
                assert!(answer.unwrap() == body);
            }
        }
    }
}

#[tokio::test(start_paused = true)]
async fn call_fails_at_its_deadline() {
    let (_server, client) = start(1);
    let error = call(&client, 0, b"never", SECOND).await.unwrap_err();
    assert!(matches!(error, CallError::TimedOut), "{error}");
}

#[tokio::test(start_paused = true)]
async fn end_of_the_connection_fails_all_calls() {
    let (_server, client) = start(2);
    let calls = tokio::join!(
        call(&client, 0, b"close", SECOND),
        call(&client, 0, b"behind", SECOND)
    );
    for result in [calls.0, calls.1, call(&client, 0, b"later", SECOND).await] {
        let error = result.unwrap_err();
        assert!(matches!(error, CallError::Closed(_)), "{error}");
    }

    client.ended().await;
    assert!(client.has_ended());
}

#[tokio::test(start_paused = true)]
async fn request_that_was_given_up_is_not_sent_later() {
    give_up(b"marker").await;
    // More than the socket and the task take.
    give_up(vec![7; 2_000_000].leak()).await;
}

async fn give_up(body: &'static [u8]) {
    let network = SimulatedNetwork::new(4);
    let mut acceptor = network.listen(CLIENTS, address(9092)).unwrap();
    let client = network.connect(CLIENTS).unwrap();
    let here = client.local_address().ip();
    let there = client.peer_address().ip();
    let client = Client::new(Box::new(client), "node 2", &Handle::current());

    network.cut(here, there);
    call(&client, 0, body, SECOND).await.unwrap_err();
    drop(client);
    super::settle().await;
    network.restore(here, there);

    let mut peer = poll_fn(|context| acceptor.poll_accept(context))
        .await
        .unwrap();
    let mut received = BytesMut::with_capacity(100);
    let error = poll_fn(|context| peer.poll_read(context, &mut received, 100))
        .await
        .unwrap_err();
    assert_eq!(
        (error.kind(), received.len()),
        (ErrorKind::ConnectionReset, 0)
    );
}

#[tokio::test(start_paused = true)]
async fn connection_closes_with_its_last_client() {
    let (server, client) = start(3);
    let other = client.clone();
    drop(client);
    call(&other, 0, b"a", SECOND).await.unwrap();
    assert_eq!(server.counters().connections, 1);
    drop(other);
    super::settle().await;
    assert_eq!(server.counters().connections, 0);
}
