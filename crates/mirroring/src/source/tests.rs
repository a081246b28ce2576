//! A source of one scripted broker, on a simulated network.

use std::io;
use std::net::SocketAddr;

use bytes::{Buf, BytesMut};
use dohle_config::{MirrorSecurity, ServerConfig, Settings};
use dohle_network::simulated::SimulatedNetwork;
use dohle_network::{Acceptor, ByteStream, Credentials, LoginError, WriteHint};
use dohle_protocol::header::{RequestHeader, encode_response_header};
use dohle_protocol::messages::api_versions_response::ApiVersion;
use dohle_protocol::messages::metadata_response::MetadataResponseBroker;
use dohle_protocol::messages::{
    ApiVersionsResponse, SaslAuthenticateResponse, SaslHandshakeResponse,
};
use dohle_protocol::{ApiKey, ErrorCode, Message, Reader, Writer};
use dohle_seams::simulated::{SimulatedDisk, world};
use dohle_security::login::{Account, Exchange};
use futures_util::future::{BoxFuture, join_all, pending, poll_fn};
use tokio::time::{advance, sleep};

use super::*;

const SECOND: Duration = Duration::from_secs(1);
const BROKER: BrokerId = BrokerId(1);

#[derive(Debug, Default)]
struct Script {
    /// All other ports are silent.
    port: u16,
    metadata: MetadataResponse,
    /// Before each byte of a response.
    pause: Duration,
    announced_bytes: Option<usize>,
    password: Option<Arc<Password>>,
    connections: usize,
    logins: usize,
}

impl Script {
    fn answer(&mut self, request: &bytes::Bytes) -> (Vec<u8>, Duration) {
        let header = RequestHeader::decode(&mut Reader::new(request)).unwrap();
        let key = ApiKey::from_code(header.api_key).unwrap();
        let version = header.api_version;
        let mut writer = Writer::new();
        encode_response_header(&mut writer, key, version, header.correlation_id);

        match key {
            ApiKey::ApiVersions => {
                let served = [
                    (ApiKey::Metadata, 8),
                    (ApiKey::SaslHandshake, 1),
                    (ApiKey::SaslAuthenticate, 2),
                ];
                let api_keys = Vec::from(served.map(|(key, max_version)| ApiVersion {
                    api_key: key.code(),
                    min_version: 0,
                    max_version,
                }));
                ApiVersionsResponse {
                    api_keys,
                    ..Default::default()
                }
                .encode(&mut writer, version);
            }
            ApiKey::SaslHandshake => SaslHandshakeResponse::default().encode(&mut writer, version),
            ApiKey::SaslAuthenticate => {
                self.logins += 1;

                let sent = String::from_utf8_lossy(request).into_owned();
                let error_code = if sent.contains("right") {
                    0
                } else {
                    ErrorCode::SaslAuthenticationFailed.code()
                };
                SaslAuthenticateResponse {
                    error_code,
                    error_message: Some(sent),
                    ..Default::default()
                }
                .encode(&mut writer, version);
            }
            _ => self.metadata.encode(&mut writer, version),
        }

        let body = writer.into_bytes();
        let size = u32::try_from(self.announced_bytes.unwrap_or(body.len())).unwrap();
        ([&size.to_be_bytes()[..], &body[..]].concat(), self.pause)
    }
}

#[derive(Clone, Debug)]
struct Broker(Arc<Mutex<Script>>);

impl Broker {
    async fn serve(self, mut stream: Box<dyn ByteStream>) -> Option<()> {
        let mut buffer = BytesMut::new();
        loop {
            while buffer
                .first_chunk()
                .is_none_or(|size| buffer.len() < 4 + u32::from_be_bytes(*size) as usize)
            {
                buffer.reserve(1024);
                poll_fn(|context| stream.poll_read(context, &mut buffer, 1024))
                    .await
                    .ok()
                    .filter(|it| *it > 0)?;
            }

            let size = buffer.get_u32() as usize;
            let (frame, pause) = self.0.lock().answer(&buffer.split_to(size).freeze());
            let mut rest = &frame[..];
            while !rest.is_empty() {
                sleep(pause).await;

                let part = [io::IoSlice::new(if pause.is_zero() {
                    rest
                } else {
                    &rest[..1]
                })];
                rest =
                    &rest[poll_fn(|context| stream.poll_write(context, &part, WriteHint::Flush))
                        .await
                        .ok()?..];
            }
        }
    }
}

impl Connect for Broker {
    fn connect(&self, address: SocketAddr) -> BoxFuture<'_, io::Result<Box<dyn ByteStream>>> {
        if address.port() != self.0.lock().port {
            return Box::pin(pending());
        }

        self.0.lock().connections += 1;

        Box::pin(async move {
            let network = SimulatedNetwork::new(1);
            let mut acceptor = network.listen("source", address)?;
            let stream = network.connect("source")?;
            tokio::spawn(
                self.clone()
                    .serve(poll_fn(|context| acceptor.poll_accept(context)).await?),
            );

            Ok(Box::new(stream) as Box<dyn ByteStream>)
        })
    }
}

impl SourceSecurity for Broker {
    fn load<'a>(
        &'a self,
        settings: &'a MirrorSecurity,
        former: Option<Arc<dyn Protection>>,
    ) -> BoxFuture<'a, Result<Arc<dyn Protection>, String>> {
        let Some(password) = self.0.lock().password.clone() else {
            return Plaintext.load(settings, former);
        };
        Box::pin(async move { Ok(password as Arc<dyn Protection>) })
    }
}

#[derive(Debug)]
struct Password(&'static str);

impl Protection for Password {
    fn credentials(&self, _: &str) -> Option<Arc<dyn Credentials>> {
        Some(Arc::new(Self(self.0)))
    }

    fn redact(&self, message: &str) -> String {
        message.replace(self.0, "[hidden]")
    }
}

impl Credentials for Password {
    fn mechanism(&self) -> &'static str {
        "PLAIN"
    }

    fn begin(&self) -> BoxFuture<'_, Result<Exchange, LoginError>> {
        Box::pin(async {
            Ok(Account {
                hash: None,
                user: "me".into(),
                password: self.0.into(),
            }
            .begin(""))
        })
    }
}

/// The bootstrap servers have the ports 1 and 2, and the broker has the second.
async fn start() -> (Arc<Mutex<Script>>, SourceCluster) {
    let brokers = vec![MetadataResponseBroker {
        node_id: 1,
        host: "127.0.0.1".into(),
        port: 2,
        rack: None,
    }];

    let metadata = MetadataResponse {
        brokers,
        cluster_id: Some("source".into()),
        ..Default::default()
    };
    let broker = Broker(Arc::new(Mutex::new(Script {
        port: 2,
        metadata,
        ..Default::default()
    })));
    let mut settings = Settings::built_in();
    settings.set_memory_limit(64 << 20);

    let budget = ServerConfig::resolve(&settings)
        .unwrap()
        .0
        .memory_budget()
        .unwrap();
    let source = SourceCluster::new(SourceOptions {
        name: "old".into(),
        config: MirrorConfig::parse(
            &[("bootstrap.servers".into(), "127.0.0.1:1,127.0.0.1:2".into())].into(),
        )
        .unwrap(),
        cluster_id: None,
        network: Arc::new(broker.clone()),
        security: Arc::new(broker.clone()),
        environment: world(1, SimulatedDisk::new(1)),
        memory_budget: Some(MemoryBudget {
            mirror_response_elements: 1500,
            ..budget
        }),
    });

    timeout(3 * SECOND, source.metadata(None))
        .await
        .unwrap()
        .unwrap();

    (broker.0, source)
}

#[tokio::test(start_paused = true)]
async fn source_is_found_again_although_callers_give_up_early() {
    let (script, source) = start().await;
    script.lock().pause = 9999 * SECOND;
    timeout(SECOND, source.metadata(None)).await.unwrap_err();
    script.lock().pause = Duration::ZERO;
    script.lock().port = 1;

    let moved_at = Instant::now();
    while !matches!(timeout(5 * SECOND, source.metadata(None)).await, Ok(Ok(_))) {
        assert!(moved_at.elapsed() < 40 * SECOND);
    }

    assert_eq!(script.lock().connections, 2);
}

#[tokio::test(start_paused = true)]
async fn slow_response_outlasts_the_request_timeout_and_silence_does_not() {
    let (script, source) = start().await;
    let connection = source.connect(BROKER).await.unwrap();
    let request = metadata_request(None);
    script.lock().pause = 20 * SECOND;
    assert!(
        join_all([(); 2].map(|()| connection.request(&request)))
            .await
            .iter()
            .all(Result::is_ok)
    );

    advance(100 * SECOND).await;
    assert!(!connection.has_ended());

    script.lock().pause = 40 * SECOND;

    assert!(
        connection
            .request(&request)
            .await
            .unwrap_err()
            .to_string()
            .contains("no response in time")
    );
}

#[tokio::test(start_paused = true)]
async fn throttle_times_are_obeyed_up_to_a_minute() {
    for (time_ms, seconds) in [(-1, 0), (45_000, 45), (i32::MAX, 60)] {
        let (script, source) = start().await;
        script.lock().metadata.throttle_time_ms = time_ms;
        source.metadata(None).await.unwrap();

        let throttled_at = Instant::now();
        source.metadata(None).await.unwrap();
        assert_eq!(throttled_at.elapsed().as_secs(), seconds);
    }
}

#[tokio::test(start_paused = true)]
async fn each_connection_shows_the_cluster_id() {
    let (script, source) = start().await;
    script.lock().metadata.cluster_id = Some("other".into());
    assert!(matches!(
        source.connect(BROKER).await,
        Err(SourceError::OtherCluster { .. })
    ));

    source.metadata(None).await.unwrap_err();
}

#[tokio::test(start_paused = true)]
async fn excessive_responses_are_refused() {
    let refusal = async |change: fn(&mut Script)| {
        let (script, source) = start().await;
        change(&mut script.lock());
        source.metadata(None).await.unwrap_err().to_string()
    };
    assert!(
        refusal(|it| it.announced_bytes = Some(1 << 30))
            .await
            .contains("exceeds the limit")
    );
    assert!(
        refusal(|it| it.announced_bytes = Some(17 << 20))
            .await
            .contains("limit of 16777216")
    );
    assert!(
        refusal(|it| it.metadata.brokers.resize_with(1001, Default::default))
            .await
            .contains("1001 brokers")
    );
    assert!(
        refusal(|it| it.metadata.brokers.resize_with(1501, Default::default))
            .await
            .contains("elements")
    );
    assert!(
        refusal(|it| it.metadata.brokers[0].host.push('\n'))
            .await
            .contains("no valid address")
    );
}

#[tokio::test(start_paused = true)]
async fn wrong_password_is_tried_ever_more_rarely_and_a_new_one_at_once() {
    let (script, source) = start().await;
    script.lock().password = Some(Arc::new(Password("wrong")));

    for _ in 0..60 {
        for outcome in join_all([BROKER; 5].map(|id| source.connect(id))).await {
            let message = outcome.unwrap_err().to_string();
            assert!(
                message.contains("[hidden]")
                    && !message.contains("wrong")
                    && !message.contains('\0'),
                "{message}"
            );
        }

        advance(SECOND).await;
    }

    // After 0, 5, 15 and 35 seconds.
    assert_eq!(script.lock().logins, 4);

    script.lock().password = Some(Arc::new(Password("right")));
    assert!(
        join_all([BROKER; 5].map(|id| source.connect(id)))
            .await
            .iter()
            .all(Result::is_ok)
    );
}
