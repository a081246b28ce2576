//! A client that logs in at a server which is as strict as Kafka: a request after the end of a session, or within a
//! re-authentication, closes the connection.

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use dohle_protocol::header::{RequestHeader, encode_response_header};
use dohle_protocol::messages::api_versions_response::ApiVersion;
use dohle_protocol::messages::{
    ApiVersionsResponse, HeartbeatRequest, HeartbeatResponse, SaslAuthenticateResponse,
    SaslHandshakeResponse,
};
use dohle_protocol::{ApiKey, ErrorCode, Message, Reader};
use dohle_security::login::{Account, Exchange};
use futures_util::future::{BoxFuture, join_all};
use parking_lot::Mutex;
use tokio::runtime::Handle;
use tokio::time::{Instant, sleep};

use super::{CLIENTS, address};
use crate::simulated::SimulatedNetwork;
use crate::{
    CallError, Client, ClientOptions, CloseReason, Connection, ConnectionLimits, Credentials,
    ListenerOptions, LoginError, Outcome, Response, Server, Service,
};

const SESSION: Duration = Duration::from_secs(1);
const ONE_WAY: Duration = Duration::from_millis(10);
/// The server supports the APIs only up to this version.
const VERSION: i16 = 1;

#[derive(Debug, Default)]
struct State {
    /// `None` during a login.
    session_end: Option<Instant>,
    logins: usize,
    is_user_removed: bool,
}

#[derive(Debug, Default)]
struct Strict(Mutex<State>);

impl Service for Strict {
    type Turn = ();

    async fn call(&self, _: &Connection, frame: Bytes, (): &mut ()) -> Outcome {
        let header = RequestHeader::decode(&mut Reader::new(&frame)).unwrap();
        let key = ApiKey::from_code(header.api_key).unwrap();
        let version = header.api_version;
        assert!(
            version <= VERSION || key == ApiKey::ApiVersions,
            "{key:?} in version {version}"
        );

        let mut state = self.0.lock();
        let mut writer = Response::writer();
        encode_response_header(&mut writer, key, version, header.correlation_id);

        match key {
            ApiKey::ApiVersions => {
                let api = |key: ApiKey| ApiVersion {
                    api_key: key.code(),
                    min_version: 0,
                    max_version: VERSION,
                };
                let api_keys = [
                    key,
                    ApiKey::SaslHandshake,
                    ApiKey::SaslAuthenticate,
                    ApiKey::Heartbeat,
                ]
                .map(api)
                .into();

                let (error, version) = if version > VERSION {
                    (ErrorCode::UnsupportedVersion, 0)
                } else {
                    (ErrorCode::None, version)
                };
                ApiVersionsResponse {
                    error_code: error.code(),
                    api_keys,
                    ..Default::default()
                }
                .encode(&mut writer, version);
            }
            ApiKey::SaslHandshake => {
                state.session_end = None;
                SaslHandshakeResponse::default().encode(&mut writer, version);
            }
            ApiKey::SaslAuthenticate => {
                (state.session_end, state.logins) =
                    (Some(Instant::now() + SESSION), state.logins + 1);

                let error = if state.is_user_removed {
                    ErrorCode::SaslAuthenticationFailed
                } else {
                    ErrorCode::None
                };

                let session_lifetime_ms = SESSION.as_millis().try_into().unwrap();
                SaslAuthenticateResponse {
                    error_code: error.code(),
                    session_lifetime_ms,
                    ..Default::default()
                }
                .encode(&mut writer, version);
            }
            _ if state.session_end.is_some_and(|end| Instant::now() < end) => {
                HeartbeatResponse::default().encode(&mut writer, version);
            }
            _ => {
                return Outcome::Close {
                    reason: CloseReason::UnansweredFailure,
                };
            }
        }

        Outcome::Now(Response::from_writer(writer))
    }

    fn end_turn(&self, (): ()) {}

    fn overlaps(&self, _api_key: i16) -> bool {
        false
    }
}

#[derive(Debug)]
struct Alice;

impl Credentials for Alice {
    fn mechanism(&self) -> &'static str {
        "PLAIN"
    }

    fn begin(&self) -> BoxFuture<'_, Result<Exchange, LoginError>> {
        Box::pin(async {
            Ok(Account {
                hash: None,
                user: "alice".to_owned(),
                password: "pencil".to_owned(),
            }
            .begin(""))
        })
    }
}

async fn start() -> (Server, Arc<Strict>, Client) {
    let network = SimulatedNetwork::new(1);
    let service = Arc::<Strict>::default();
    let acceptor = Box::new(network.listen(CLIENTS, address(9092)).unwrap());
    let listeners = vec![ListenerOptions {
        name: CLIENTS.to_owned(),
        acceptor,
    }];
    let server = Server::start(
        listeners,
        Arc::clone(&service),
        ConnectionLimits::default(),
        &Handle::current(),
    );

    let stream: Box<dyn crate::ByteStream> = Box::new(network.connect(CLIENTS).unwrap());
    let here = stream.local_address().ip();
    let there = stream.peer_address().ip();
    network.set_delay(here, there, ONE_WAY);
    network.set_delay(there, here, ONE_WAY);

    let options = ClientOptions {
        client_id: "tool".to_owned(),
        is_node: false,
        credentials: Some(Arc::new(Alice)),
        expected_node: None,
    };

    let client = Client::open(
        stream,
        options,
        &Handle::current(),
        Instant::now() + SESSION,
    )
    .await
    .unwrap();

    (server, service, client)
}

async fn ask(client: &Client, within: Duration) -> Result<HeartbeatResponse, CallError> {
    client
        .request(&HeartbeatRequest::default(), Instant::now() + within)
        .await
}

#[tokio::test(start_paused = true)]
async fn no_request_interrupts_a_reauthentication() {
    let (_server, service, client) = start().await;
    let end = Instant::now() + 5 * SESSION;
    let caller = async |pause_ms| {
        while Instant::now() < end {
            ask(&client, SESSION).await.unwrap();
            sleep(Duration::from_millis(pause_ms)).await;
        }
    };

    join_all([1, 3, 7].map(caller)).await;

    let logins = service.0.lock().logins;
    assert!((6..=8).contains(&logins), "{logins} logins");
}

#[tokio::test(start_paused = true)]
async fn reauthentication_outlasts_the_request_that_began_it() {
    let (_server, service, client) = start().await;
    sleep(3 * SESSION).await;
    assert!(matches!(
        ask(&client, ONE_WAY).await,
        Err(CallError::TimedOut)
    ));

    ask(&client, SESSION).await.unwrap();
    assert_eq!(service.0.lock().logins, 2);
}

#[tokio::test(start_paused = true)]
async fn refused_reauthentication_ends_the_connection() {
    let (_server, service, client) = start().await;
    service.0.lock().is_user_removed = true;
    sleep(SESSION).await;

    let error = ask(&client, SESSION).await.unwrap_err();
    assert!(
        matches!(error, CallError::Login(LoginError::Refused { .. })),
        "{error}"
    );
    assert!(client.has_ended());
}
