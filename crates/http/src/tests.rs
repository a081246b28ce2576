//! The client against hyper's server, on a simulated network with a paused clock.

use std::convert::Infallible;
use std::future::{pending, poll_fn};
use std::io;
use std::net::{IpAddr, Ipv4Addr, SocketAddr};
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;

use bytes::Bytes;
use dohle_network::simulated::SimulatedNetwork;
use dohle_network::{Acceptor as _, ByteStream, Connect};
use dohle_seams::simulated::{SimulatedDisk, world};
use dohle_security::jaas::JavaOptions;
use dohle_tls::{ServerTls, Store, TlsOptions};
use futures_util::future::{BoxFuture, join_all};
use futures_util::{StreamExt as _, stream};
use http_body_util::{BodyExt as _, Either, Full, StreamBody};
use hyper::body::{Frame, Incoming};
use hyper::server::conn::http1;
use hyper::service::service_fn;
use hyper::{Request, Response};
use parking_lot::Mutex;
use tokio::sync::{mpsc, oneshot, watch};
use tokio::time::{Instant, advance, timeout};

use crate::client::{IDLE_TIME_MAX, REUSE_TIME_MAX};
use crate::server::{KEY_STORE, own_client_tls, server_tls};
use crate::stream::{BLOCKED_TIME_MAX, HttpStream};
use crate::{ClientSettings, HttpClient, HttpError, Limits};

const CLIENT: IpAddr = IpAddr::V4(Ipv4Addr::LOCALHOST);
const FIRST: IpAddr = IpAddr::V4(Ipv4Addr::new(127, 0, 0, 2));
const SECOND: IpAddr = IpAddr::V4(Ipv4Addr::new(127, 0, 0, 3));
const CONNECT_TIMEOUT: Duration = Duration::from_secs(3);
const LIMITS: Limits = Limits {
    time: Duration::from_secs(5),
    size_bytes: 1000,
};

/// Two servers, and a name server that leads every name to one of them.
#[derive(Debug)]
struct Servers {
    network: Arc<SimulatedNetwork>,
    /// `None` while the name is unknown.
    address: Mutex<Option<IpAddr>>,
    /// For the connections to port 443.
    tls: Mutex<Option<ServerTls>>,
    accepted_count: AtomicUsize,
    open_count: watch::Sender<usize>,
    /// The path of each request.
    requests: Mutex<Vec<String>>,
}

impl Connect for Servers {
    fn resolve<'a>(&'a self, _: &'a str, port: u16) -> BoxFuture<'a, io::Result<Vec<SocketAddr>>> {
        let address = self
            .address
            .lock()
            .ok_or_else(|| io::Error::other("no such name"));
        Box::pin(async move { Ok(vec![SocketAddr::new(address?, port)]) })
    }

    fn connect(&self, address: SocketAddr) -> BoxFuture<'_, io::Result<Box<dyn ByteStream>>> {
        Box::pin(async move {
            Ok(Box::new(self.network.reach(CLIENT, address).await?) as Box<dyn ByteStream>)
        })
    }
}

impl Servers {
    fn start() -> Arc<Self> {
        let servers = Arc::new(Self {
            network: SimulatedNetwork::new(1),
            address: Mutex::new(Some(FIRST)),
            tls: Mutex::default(),
            accepted_count: AtomicUsize::new(0),
            open_count: watch::Sender::new(0),
            requests: Mutex::default(),
        });

        for address in [(FIRST, 80), (FIRST, 443), (SECOND, 80)].map(SocketAddr::from) {
            let servers = Arc::clone(&servers);
            let mut acceptor = servers
                .network
                .listen(&address.to_string(), address)
                .unwrap();

            tokio::spawn(async move {
                while let Ok(stream) = poll_fn(|context| acceptor.poll_accept(context)).await {
                    tokio::spawn(Arc::clone(&servers).serve(stream, address));
                }
            });
        }

        servers
    }

    /// Answers with its own address, unless the path asks for something else.
    async fn serve(self: Arc<Self>, mut stream: Box<dyn ByteStream>, address: SocketAddr) {
        self.accepted_count.fetch_add(1, Ordering::Relaxed);
        self.open_count.send_modify(|count| *count += 1);

        if address.port() == 443 {
            stream = self.tls.lock().as_ref().unwrap().accept(stream);
        }

        let answer = async |request: Request<Incoming>| {
            let path = request.uri().path().to_owned();
            self.requests.lock().push(path.clone());

            let text = |text: String| Either::Left(Full::new(Bytes::from(text)));
            let response = match path.as_str() {
                "/echo" => Response::builder().body(Either::Right(request.into_body())),
                "/headers" => Response::builder().body(text(format!("{:?}", request.headers()))),
                "/busy" => Response::builder().status(503).body(text(String::new())),
                "/idle" => Response::builder().status(408).body(text(String::new())),
                "/break" => return Err(io::Error::other("the server breaks the connection")),
                "/hang" => pending().await,
                _ => Response::builder().body(text(address.ip().to_string())),
            };

            Ok(response.unwrap())
        };

        // The tests break many connections.
        let _ = http1::Builder::new()
            .serve_connection(HttpStream::new(stream), service_fn(answer))
            .await;
        self.open_count.send_modify(|count| *count -= 1);
    }

    fn client(self: &Arc<Self>) -> HttpClient {
        self.client_for("http://service", "")
    }

    fn client_for(self: &Arc<Self>, url: &str, trust_store: &str) -> HttpClient {
        let setting = |name: &str| (name == "ssl.truststore.location").then_some(trust_store);
        let settings = ClientSettings::with_java_options(
            &url.parse().unwrap(),
            &setting,
            CONNECT_TIMEOUT,
            JavaOptions(""),
        );

        HttpClient::new(
            settings.unwrap(),
            Arc::clone(self) as _,
            world(1, SimulatedDisk::new(1)).offload,
        )
    }

    /// Gives the server a new key, and returns its certificate.
    fn renew_certificate(&self) -> String {
        let certified = rcgen::generate_simple_self_signed(["service".to_owned()]).unwrap();
        let keys = Store::Pem {
            certificates: certified.cert.pem(),
            key: Some(certified.signing_key.serialize_pem()),
        };
        *self.tls.lock() = Some(
            ServerTls::new(&TlsOptions {
                keys: Some(keys),
                ..TlsOptions::default()
            })
            .unwrap(),
        );

        certified.cert.pem()
    }

    fn accepted_count(&self) -> usize {
        self.accepted_count.load(Ordering::Relaxed)
    }

    async fn all_closed(&self) {
        self.open_count
            .subscribe()
            .wait_for(|count| *count == 0)
            .await
            .unwrap();
    }
}

async fn post(client: &HttpClient, url: &str, body: Bytes) -> Result<Bytes, HttpError> {
    client
        .exchange(Request::post(url).body(body).unwrap(), LIMITS)
        .await
        .map(Response::into_body)
}

/// The body of the response, or the error.
async fn ask(client: &HttpClient, url: &str) -> String {
    let response = post(client, url, Bytes::new()).await;

    // The pool gets the connection back in another task.
    tokio::task::yield_now().await;
    response.map_or_else(
        |error| error.to_string(),
        |body| String::from_utf8(body.into()).unwrap(),
    )
}

/// Leaves three kept connections.
async fn fill_pool(client: &HttpClient) {
    assert_eq!(
        join_all([(); 3].map(|()| ask(client, "http://service"))).await,
        ["127.0.0.2"; 3]
    );
}

#[tokio::test(start_paused = true)]
async fn requests_in_turn_share_a_connection() {
    let servers = Servers::start();
    let client = servers.client();
    for _ in 0..20 {
        assert_eq!(ask(&client, "http://service").await, "127.0.0.2");
    }
    assert_eq!(servers.accepted_count(), 1);
}

#[tokio::test(start_paused = true)]
async fn a_slow_request_delays_no_other() {
    let client = Servers::start().client();
    tokio::select! {
        biased;
        answer = ask(&client, "http://service/hang") => panic!("{answer}"),
        answer = ask(&client, "http://service") => assert_eq!(answer, "127.0.0.2"),
    }
}

#[tokio::test(start_paused = true)]
async fn connections_close_when_they_are_idle_or_the_client_is_gone() {
    let servers = Servers::start();
    let client = servers.client();
    fill_pool(&client).await;

    // The pool looks for idle connections once in this time.
    timeout(
        IDLE_TIME_MAX * 2 + Duration::from_secs(1),
        servers.all_closed(),
    )
    .await
    .unwrap();

    fill_pool(&client).await;
    drop(client);
    timeout(Duration::from_secs(1), servers.all_closed())
        .await
        .unwrap();
}

#[tokio::test(start_paused = true)]
async fn a_kept_connection_that_the_server_has_closed_costs_no_request() {
    // Without a delay, the request leaves before the client has learnt of the end.
    for delay in [Duration::ZERO, Duration::from_secs(1)] {
        let servers = Servers::start();
        let client = servers.client();
        fill_pool(&client).await;
        servers
            .network
            .set_delay(FIRST, CLIENT, Duration::from_millis(100));
        servers.network.close_all(FIRST);
        advance(delay).await;

        let accepted_count = servers.accepted_count();
        assert_eq!(
            post(&client, "http://service/echo", "body".into())
                .await
                .unwrap(),
            "body"
        );
        assert_eq!(servers.accepted_count(), accepted_count + 1);
    }
}

#[tokio::test(start_paused = true)]
async fn a_request_is_repeated_only_after_a_kept_connection_and_only_once() {
    let servers = Servers::start();
    let client = servers.client();
    assert_eq!(
        ask(&client, "http://service/break").await,
        "connection closed before message completed"
    );

    ask(&client, "http://service/fine").await;
    assert_eq!(
        ask(&client, "http://service/break").await,
        "connection closed before message completed"
    );
    assert_eq!(
        *servers.requests.lock(),
        ["/break", "/fine", "/break", "/break"]
    );
}

#[tokio::test(start_paused = true)]
async fn a_timeout_of_a_kept_connection_repeats_the_request_on_a_new_one() {
    let servers = Servers::start();
    let client = servers.client();
    for _ in 0..2 {
        ask(&client, "http://service/idle").await;
    }

    assert_eq!(
        (servers.requests.lock().len(), servers.accepted_count()),
        (3, 2)
    );
}

#[tokio::test(start_paused = true)]
async fn kept_connections_that_have_gone_silent_cost_one_request_together() {
    for gives_up_itself in [false, true] {
        let servers = Servers::start();
        let client = servers.client();
        fill_pool(&client).await;
        servers.network.cut(FIRST, CLIENT);
        *servers.address.lock() = Some(SECOND);

        if gives_up_itself {
            let request = Request::get("http://service").body(String::new()).unwrap();
            timeout(Duration::from_secs(1), client.send(request))
                .await
                .unwrap_err();
        } else {
            let started = Instant::now();
            assert_eq!(ask(&client, "http://service").await, "timed out");
            assert_eq!(started.elapsed().as_secs(), LIMITS.time.as_secs());
        }

        assert_eq!(ask(&client, "http://service").await, "127.0.0.3");
    }
}

#[tokio::test(start_paused = true)]
async fn a_name_is_looked_up_again_after_a_failure() {
    let servers = Servers::start();
    let client = servers.client();
    for (address, expected) in [
        (None, "the lookup of its name has failed: no such name"),
        (Some(CLIENT), "connection refused"),
        (Some(FIRST), "127.0.0.2"),
        // Nothing has failed since.
        (Some(SECOND), "127.0.0.2"),
    ] {
        *servers.address.lock() = address;
        assert_eq!(ask(&client, "http://service").await, expected);
    }

    assert_eq!(ask(&client, "http://service/busy").await, "");
    assert_eq!(ask(&client, "http://service").await, "127.0.0.3");
}

#[tokio::test(start_paused = true)]
async fn a_busy_client_follows_a_name_within_a_minute() {
    let servers = Servers::start();
    let client = servers.client();
    let started = Instant::now();
    while ask(&client, "http://service").await == "127.0.0.2" {
        assert!(started.elapsed() < REUSE_TIME_MAX + Duration::from_secs(1));
        *servers.address.lock() = Some(SECOND);
        advance(Duration::from_secs(1)).await;
    }

    assert_eq!(
        (
            ask(&client, "http://service").await.as_str(),
            servers.accepted_count()
        ),
        ("127.0.0.3", 2)
    );
}

#[tokio::test(start_paused = true)]
#[expect(clippy::disallowed_methods, reason = "stores are on the real disk")]
async fn each_new_connection_reads_the_trust_store() {
    let servers = Servers::start();
    let store = tempfile::NamedTempFile::new().unwrap();
    let client = servers.client_for("https://service", store.path().to_str().unwrap());
    std::fs::write(&store, servers.renew_certificate()).unwrap();
    assert_eq!(ask(&client, "https://service").await, "127.0.0.2");

    let renewed = servers.renew_certificate();

    assert_eq!(
        (
            ask(&client, "https://service").await.as_str(),
            servers.accepted_count()
        ),
        ("127.0.0.2", 1)
    );

    advance(REUSE_TIME_MAX).await;

    let refusal = ask(&client, "https://service").await;
    assert_eq!(
        refusal,
        "invalid peer certificate: no certificate of the trust store has signed it"
    );

    std::fs::write(&store, renewed).unwrap();
    assert_eq!(ask(&client, "https://service").await, "127.0.0.2");
}

#[tokio::test(start_paused = true)]
#[expect(clippy::disallowed_methods, reason = "stores are on the real disk")]
async fn a_client_of_the_own_server_trusts_only_what_the_key_store_has() {
    let servers = Servers::start();
    let folder = tempfile::tempdir().unwrap();
    for store in [folder.path().to_owned(), folder.path().join("both.pem")] {
        let renew_store = || {
            let certified = rcgen::generate_simple_self_signed(["public-name".to_owned()]).unwrap();
            let key = certified.signing_key.serialize_pem();
            let certificate = certified.cert.pem();
            for (name, text) in [
                ("both.pem", key.clone() + &certificate),
                ("tls.key", key),
                ("tls.crt", certificate),
            ] {
                std::fs::write(folder.path().join(name), text).unwrap();
            }
        };

        renew_store();
        let text = |name: &str| (name == KEY_STORE).then(|| store.display().to_string());
        *servers.tls.lock() = server_tls(&text).unwrap();

        let own = own_client_tls(&text).unwrap();
        let settings = ClientSettings::of_own_server(own.clone(), CONNECT_TIMEOUT);
        let client = HttpClient::new(
            settings,
            Arc::clone(&servers) as _,
            world(1, SimulatedDisk::new(1)).offload,
        );
        assert_eq!(ask(&client, "https://service").await, "127.0.0.2");

        renew_store();
        servers.tls.lock().iter().for_each(ServerTls::renew);
        own.iter().for_each(dohle_tls::ClientTls::renew);
        advance(REUSE_TIME_MAX).await;
        assert_eq!(ask(&client, "https://service").await, "127.0.0.2");

        servers.renew_certificate();
        advance(REUSE_TIME_MAX).await;
        assert!(
            ask(&client, "https://service")
                .await
                .starts_with("invalid peer certificate")
        );
    }
}

#[tokio::test(start_paused = true)]
#[expect(clippy::disallowed_methods, reason = "stores are on the real disk")]
async fn bodies_stream_both_ways() {
    let servers = Servers::start();
    let store = tempfile::NamedTempFile::new().unwrap();
    std::fs::write(&store, servers.renew_certificate()).unwrap();

    for url in ["http://service/echo", "https://service/echo"] {
        let client = servers.client_for(url, store.path().to_str().unwrap());
        let (pieces, mut receiver) = mpsc::channel(1);
        let body = stream::poll_fn(move |context| receiver.poll_recv(context));
        let body =
            StreamBody::new(body.map(|piece: Bytes| Ok::<_, Infallible>(Frame::data(piece))));
        let mut response = client
            .send(Request::put(url).body(body).unwrap())
            .await
            .unwrap()
            .into_body();

        // Each piece comes back before the next one exists, and is larger than the buffers of the network.
        for number in 0..8 {
            let piece: Bytes = (0..400_000_u32)
                .map(|at| (at % 251) as u8 ^ number)
                .collect();
            pieces.send(piece.clone()).await.unwrap();

            let mut echo = Vec::new();
            while echo.len() < piece.len() {
                echo.extend(
                    response
                        .frame()
                        .await
                        .unwrap()
                        .unwrap()
                        .into_data()
                        .unwrap(),
                );
            }

            assert!(echo == piece, "{url}: piece {number}");

            // The transfer outlasts its pool.
            advance(REUSE_TIME_MAX / 4).await;
            assert_eq!(post(&client, url, "other".into()).await.unwrap(), "other");
        }

        drop(pieces);
        assert!(response.frame().await.is_none());
    }
}

#[tokio::test(start_paused = true)]
async fn a_body_that_nobody_reads_holds_up_its_source() {
    static PIECE: [u8; 64 << 10] = [7; _];

    let servers = Servers::start();
    let taken_count = Arc::new(AtomicUsize::new(0));
    let client = servers.client();
    let count = Arc::clone(&taken_count);
    let pieces = stream::iter(0..200).map(move |_| {
        count.fetch_add(1, Ordering::Relaxed);
        Ok::<_, Infallible>(Frame::data(Bytes::from_static(&PIECE)))
    });
    let response = client
        .send(
            Request::put("http://service/echo")
                .body(StreamBody::new(pieces))
                .unwrap(),
        )
        .await
        .unwrap();

    timeout(Duration::from_secs(10), servers.all_closed())
        .await
        .unwrap_err();
    assert!(taken_count.load(Ordering::Relaxed) < 64, "{taken_count:?}");
    assert!(response.into_body().frame().await.unwrap().is_ok());
}

#[tokio::test(start_paused = true)]
async fn an_upload_that_has_timed_out_gives_its_memory_back() {
    /// The upload's receiver learns when it is dropped.
    struct Upload {
        bytes: Vec<u8>,
        _sender: oneshot::Sender<()>,
    }

    impl AsRef<[u8]> for Upload {
        fn as_ref(&self) -> &[u8] {
            &self.bytes
        }
    }

    let servers = Servers::start();
    let (sender, dropped) = oneshot::channel();
    let client = servers.client();
    fill_pool(&client).await;
    servers.network.cut(CLIENT, FIRST);

    let upload = Bytes::from_owner(Upload {
        bytes: vec![0; 1 << 20],
        _sender: sender,
    });
    assert!(matches!(
        post(&client, "http://service", upload).await,
        Err(HttpError::TimedOut)
    ));

    timeout(BLOCKED_TIME_MAX, dropped)
        .await
        .unwrap()
        .unwrap_err();
}

#[tokio::test(start_paused = true)]
async fn a_response_may_have_the_size_that_the_caller_allows() {
    let client = Servers::start().client();
    let echo = |size_bytes| post(&client, "http://service/echo", vec![0; size_bytes].into());
    assert!(matches!(echo(1001).await, Err(HttpError::TooLong(1000))));
    assert_eq!(echo(1000).await.unwrap().len(), 1000);
}

#[tokio::test(start_paused = true)]
async fn the_connection_and_the_response_each_have_their_own_time() {
    let servers = Servers::start();
    let client = servers.client();
    let started = Instant::now();
    servers.network.cut(CLIENT, FIRST);
    assert!(matches!(
        post(&client, "http://service", Bytes::new()).await,
        Err(HttpError::Connect(_))
    ));
    assert_eq!(started.elapsed().as_secs(), CONNECT_TIMEOUT.as_secs());

    servers.network.heal();
    servers
        .network
        .set_delay(CLIENT, FIRST, Duration::from_secs(2));

    let started = Instant::now();
    assert!(matches!(
        post(&client, "http://service/hang", Bytes::new()).await,
        Err(HttpError::TimedOut)
    ));
    assert_eq!(started.elapsed().as_secs(), 2 + LIMITS.time.as_secs());
}

#[tokio::test(start_paused = true)]
async fn a_request_names_its_host_as_the_url_does() {
    let headers = ask(&Servers::start().client(), "http://service:80/headers").await;
    assert!(
        headers.contains(r#""host": "service:80""#) && headers.contains(r#""user-agent": "dohle""#),
        "{headers}"
    );
}

#[tokio::test(start_paused = true)]
async fn a_client_without_tls_sends_nothing_to_a_url_with_https() {
    let servers = Servers::start();
    assert_eq!(
        ask(&servers.client(), "https://service:80").await,
        "the URL does not start with http://"
    );
    assert_eq!(servers.accepted_count(), 0);
}
