//! A whole server behind TLS, and peers that do not finish their handshake.

use std::io;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use dohle_network::simulated::SimulatedNetwork;
use dohle_network::{
    CallError, Client, Connection, ConnectionLimits, ListenerOptions, NetworkCounters, Outcome,
    Response, Server, Service,
};
use dohle_protocol::header::{RequestHeader, encode_response_header};
use dohle_protocol::{ApiKey, Reader};
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::runtime::Handle;
use tokio::time::Instant;

use super::certificates::Authority;
use super::{established, plain_pair, read, write_all};
use crate::{ClientTls, ServerTls, TlsAcceptor};

/// Returns the body of each request.
#[derive(Debug)]
struct Echo;

impl Service for Echo {
    type Turn = ();

    async fn call(&self, _connection: &Connection, frame: Bytes, (): &mut ()) -> Outcome {
        let mut reader = Reader::new(&frame);
        let header = RequestHeader::decode(&mut reader).unwrap();
        let mut writer = Response::writer();
        let key = ApiKey::from_code(header.api_key).unwrap();
        encode_response_header(&mut writer, key, header.api_version, header.correlation_id);
        writer.raw(&frame[reader.position()..]);

        Outcome::Now(Response::from_writer(writer))
    }

    fn end_turn(&self, (): ()) {}

    fn overlaps(&self, _api_key: i16) -> bool {
        false
    }
}

/// The first bytes of a handshake.
const BEGINNING: [u8; 9] = [22, 3, 1, 2, 0, 1, 0, 1, 252];

struct ServerSettings {
    network: Arc<SimulatedNetwork>,
    server: Server,
    client: ClientTls,
}

impl ServerSettings {
    fn start() -> Self {
        let (client, server) = Authority::new("root").options();
        let network = SimulatedNetwork::new(1);
        let acceptor = Box::new(
            network
                .listen("SSL", "127.0.0.1:9093".parse().unwrap())
                .unwrap(),
        );
        let acceptor = Box::new(TlsAcceptor::new(acceptor, ServerTls::new(&server).unwrap()));
        let listeners = vec![ListenerOptions {
            name: "SSL".to_owned(),
            acceptor,
        }];

        let server = Server::start(
            listeners,
            Arc::new(Echo),
            ConnectionLimits::default(),
            &Handle::current(),
        );

        Self {
            network,
            server,
            client: ClientTls::new(&client).unwrap(),
        }
    }

    /// Sends one request on a new connection.
    async fn serves(&self, body: &'static [u8]) -> bool {
        let stream = self
            .client
            .connect(
                "broker.example.com",
                Box::new(self.network.connect("SSL").unwrap()),
            )
            .unwrap();

        let client = Client::new(stream, "test", &Handle::current());
        let deadline = Instant::now() + Duration::from_secs(1);
        client
            .call_raw(ApiKey::Heartbeat, 4, Bytes::from_static(body), deadline)
            .await
            .unwrap()
            == body
    }
}

#[tokio::test(start_paused = true)]
async fn requests_and_responses_pass_through() {
    let served = ServerSettings::start();
    assert!(served.serves(b"small").await);
    assert!(served.serves(&[7; 1_000_000]).await);
    served.server.shutdown(Duration::from_secs(1)).await;
}

#[tokio::test(start_paused = true)]
async fn an_unfinished_handshake_ends_and_delays_no_other() {
    let served = ServerSettings::start();
    for beginning in [&BEGINNING[..], &[]] {
        let start = Instant::now();
        let mut stuck = served.network.connect("SSL").unwrap();
        stuck.write_all(beginning).await.unwrap();
        assert!(served.serves(b"x").await);
        assert_eq!(stuck.read(&mut [0; 100]).await.unwrap(), 0);

        let took = start.elapsed();
        assert!(
            took >= Duration::from_secs(10) && took < Duration::from_secs(11),
            "{took:?}"
        );
    }

    let NetworkCounters { accepted, .. } = served.server.counters();
    assert_eq!(accepted, 4);
}

#[tokio::test(start_paused = true)]
async fn a_shutdown_does_not_wait_for_handshakes() {
    let served = ServerSettings::start();
    let mut stuck = served.network.connect("SSL").unwrap();
    stuck.write_all(&BEGINNING).await.unwrap();
    assert!(served.serves(b"x").await);

    let start = Instant::now();
    served.server.shutdown(Duration::from_secs(5)).await;
    assert!(start.elapsed() < Duration::from_secs(1));
}

#[tokio::test(start_paused = true)]
async fn a_request_does_not_wait_longer_for_a_silent_server() {
    let (client, _) = Authority::new("root").options();
    let (client_end, mut server) = plain_pair(1).await;
    let stream = ClientTls::new(&client)
        .unwrap()
        .connect("broker.example.com", client_end)
        .unwrap();
    let client = Client::new(stream, "test", &Handle::current());
    let start = Instant::now();
    let call = client.call_raw(
        ApiKey::Heartbeat,
        4,
        Bytes::new(),
        start + Duration::from_secs(3),
    );

    assert!(matches!(call.await, Err(CallError::TimedOut)));
    assert_eq!(start.elapsed().as_secs(), 3);
    assert!(
        !read(&mut server, 1000).await.unwrap().is_empty(),
        "the handshake has begun"
    );
    drop(client);

    // The end of an unfinished connection may be a reset.
    while read(&mut server, 1000)
        .await
        .is_ok_and(|bytes| !bytes.is_empty())
    {}
}

/// How the handshake ends for a server whose peer sends some bytes and leaves.
async fn ended(sent: &[u8]) -> (io::Error, Vec<u8>) {
    let (_, server) = Authority::new("root").options();
    let (mut client, server_end) = plain_pair(1).await;
    let mut server = ServerTls::new(&server).unwrap().accept(server_end);
    write_all(&mut client, sent).await.unwrap();

    if sent.first() != Some(&BEGINNING[0]) && !sent.is_empty() {
        // The server decides without waiting for the end.
        let error = established(&mut server).await.unwrap_err();
        drop(server);
        return (error, read(&mut client, 100).await.unwrap());
    }

    drop(client);
    (established(&mut server).await.unwrap_err(), Vec::new())
}

#[tokio::test(start_paused = true)]
async fn probes_are_told_from_failed_handshakes() {
    assert_eq!(ended(b"").await.0.kind(), io::ErrorKind::ConnectionReset);
    assert_eq!(
        ended(&BEGINNING).await.0.kind(),
        io::ErrorKind::UnexpectedEof
    );
}

#[tokio::test(start_paused = true)]
async fn a_plaintext_client_gets_no_answer() {
    // An alert would look like the size of a response of 336 MiB.
    let (error, answer) = ended(b"\0\0\0\x10\0\x12\0\0").await;
    assert!(error.to_string().contains("does not speak TLS"), "{error}");
    assert!(answer.is_empty());
}
