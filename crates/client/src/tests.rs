//! Protected connections to a small broker, over loopback.

use std::future::poll_fn;
use std::io::IoSlice;

use bytes::{Bytes, BytesMut};
use dohle_network::tcp::TcpByteStream;
use dohle_network::{ByteStream, WriteHint};
use dohle_protocol::header::{RequestHeader, encode_response_header};
use dohle_protocol::messages::api_versions_response::ApiVersion;
use dohle_protocol::messages::{
    ApiVersionsResponse, ListGroupsRequest, ListGroupsResponse, SaslAuthenticateRequest,
    SaslAuthenticateResponse, SaslHandshakeRequest, SaslHandshakeResponse,
};
use dohle_protocol::{ApiKey, ErrorCode, Message, Reader, Writer};
use dohle_security::scram::{ITERATIONS_MIN, ScramHash, ScramServer};
use dohle_tls::{ClientAuth, ServerTls, Store, TlsOptions};
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpListener;

use crate::{ClientError, Cluster, Connection, Properties};

const SERVED: [ApiKey; 4] = [
    ApiKey::ApiVersions,
    ApiKey::SaslHandshake,
    ApiKey::SaslAuthenticate,
    ApiKey::ListGroups,
];
const PASSWORD: &str = "s3cret";
const SESSION_MS: i64 = 3_600_000;

/// A broker with one user, alice.
struct Broker {
    stream: Box<dyn ByteStream>,
    mechanism: &'static str,
    exchange: Option<ScramServer>,
    /// The requests so far.
    asked: Vec<ApiKey>,
}

impl Broker {
    /// Answers one client until it leaves. Returns what it has asked for.
    async fn serve(
        listener: TcpListener,
        mechanism: &'static str,
        tls: Option<ServerTls>,
    ) -> Vec<ApiKey> {
        let (stream, address) = listener.accept().await.unwrap();
        let stream = Box::new(TcpByteStream::new(stream, address).unwrap());
        let stream = match tls {
            Some(tls) => tls.accept(stream),
            None => stream,
        };
        let mut broker = Self {
            stream,
            mechanism,
            exchange: None,
            asked: Vec::new(),
        };

        while let Some(frame) = broker.receive().await {
            let mut reader = Reader::new(&frame);
            let header = RequestHeader::decode(&mut reader).unwrap();
            let key = SERVED
                .into_iter()
                .find(|key| key.code() == header.api_key)
                .unwrap();
            broker.asked.push(key);

            let mut writer = Writer::new();
            writer.int32(0);
            encode_response_header(&mut writer, key, header.api_version, header.correlation_id);
            broker.answer(key, header.api_version, &mut reader, &mut writer);

            let mut frame = writer.into_bytes().to_vec();
            let size = i32::try_from(frame.len() - 4).unwrap();
            frame[..4].copy_from_slice(&size.to_be_bytes());

            let sent = poll_fn(|context| {
                broker
                    .stream
                    .poll_write(context, &[IoSlice::new(&frame)], WriteHint::Flush)
            });
            assert_eq!(sent.await.unwrap(), frame.len());
        }

        broker.asked
    }

    async fn receive(&mut self) -> Option<Bytes> {
        let size = Reader::new(&self.read(4).await?).int32().unwrap();
        self.read(usize::try_from(size).unwrap()).await
    }

    async fn read(&mut self, size: usize) -> Option<Bytes> {
        let mut bytes = BytesMut::with_capacity(size);
        while let missing @ 1.. = size - bytes.len() {
            poll_fn(|context| self.stream.poll_read(context, &mut bytes, missing))
                .await
                .ok()
                .filter(|read| *read > 0)?;
        }

        Some(bytes.freeze())
    }

    fn answer(&mut self, key: ApiKey, version: i16, reader: &mut Reader<'_>, writer: &mut Writer) {
        match key {
            ApiKey::ApiVersions => {
                let api = |key: ApiKey| ApiVersion {
                    api_key: key.code(),
                    min_version: 0,
                    max_version: 2,
                };
                let api_keys = SERVED.into_iter().map(api).collect();
                ApiVersionsResponse {
                    api_keys,
                    ..Default::default()
                }
                .encode(writer, version);
            }
            ApiKey::SaslHandshake => {
                let request = SaslHandshakeRequest::decode(reader, version).unwrap();
                let is_enabled = request.mechanism == self.mechanism;
                let error = if is_enabled {
                    ErrorCode::None
                } else {
                    ErrorCode::UnsupportedSaslMechanism
                };

                let mechanisms = vec![self.mechanism.to_owned()];
                SaslHandshakeResponse {
                    error_code: error.code(),
                    mechanisms,
                }
                .encode(writer, version);
            }
            ApiKey::SaslAuthenticate => {
                let request = SaslAuthenticateRequest::decode(reader, version).unwrap();
                let answer = match self.authenticate(&request.auth_bytes) {
                    Some(auth_bytes) => SaslAuthenticateResponse {
                        auth_bytes: auth_bytes.into(),
                        session_lifetime_ms: SESSION_MS,
                        ..Default::default()
                    },
                    None => SaslAuthenticateResponse {
                        error_code: ErrorCode::SaslAuthenticationFailed.code(),
                        error_message: Some(
                            "Authentication failed: Invalid username or password".to_owned(),
                        ),
                        ..Default::default()
                    },
                };

                answer.encode(writer, version);
            }
            _ => ListGroupsResponse::default().encode(writer, version),
        }
    }

    fn authenticate(&mut self, token: &[u8]) -> Option<Vec<u8>> {
        let Some(hash) = ScramHash::from_mechanism(self.mechanism) else {
            return (token == format!("\0alice\0{PASSWORD}").as_bytes()).then(Vec::new);
        };
        if let Some(exchange) = self.exchange.take() {
            return exchange.finish(token).ok().map(|(_, last)| last);
        }

        let keys = hash.keys(
            &hash.salted_password(PASSWORD, b"salt", ITERATIONS_MIN),
            b"salt",
            ITERATIONS_MIN,
        );
        let keys_of = |user: &str| (user == "alice").then_some(keys);
        let (exchange, challenge) =
            ScramServer::begin(hash, token, "nonce", b"secret", keys_of).ok()?;
        self.exchange = Some(exchange);

        Some(challenge)
    }
}

async fn listener() -> (TcpListener, u16) {
    let listener = TcpListener::bind(("127.0.0.1", 0)).await.unwrap();
    let port = listener.local_addr().unwrap().port();
    (listener, port)
}

async fn connect(port: u16, lines: &str) -> Result<Connection, ClientError> {
    let mut properties = Properties::from_file(lines.as_bytes()).unwrap().resolved();
    properties.set("bootstrap.servers", &format!("localhost:{port}"));
    Cluster::new(&properties, "test", |_| {})
        .unwrap()
        .open_address("localhost", port)
        .await
}

fn account(mechanism: &str, password: &str) -> String {
    let module = if mechanism == "PLAIN" {
        "plain.PlainLoginModule"
    } else {
        "scram.ScramLoginModule"
    };

    format!(
        "security.protocol=SASL_PLAINTEXT\nsasl.mechanism={mechanism}\nsasl.jaas.config=\
         org.apache.kafka.common.security.{module} required username=\"alice\" password=\"{password}\";"
    )
}

#[tokio::test]
async fn client_logs_in_and_renews_its_session() {
    for (mechanism, tokens) in [("PLAIN", 1), ("SCRAM-SHA-256", 2), ("SCRAM-SHA-512", 2)] {
        let (listener, port) = listener().await;
        let broker = tokio::spawn(Broker::serve(listener, mechanism, None));

        let mut connection = connect(port, &account(mechanism, PASSWORD)).await.unwrap();
        for _ in 0..2 {
            connection
                .call(&ListGroupsRequest::default())
                .await
                .unwrap();
        }

        tokio::time::pause();
        tokio::time::advance(std::time::Duration::from_millis(SESSION_MS.unsigned_abs())).await;
        tokio::time::resume();
        connection
            .call(&ListGroupsRequest::default())
            .await
            .unwrap();
        drop(connection);

        let login = [
            vec![ApiKey::SaslHandshake],
            vec![ApiKey::SaslAuthenticate; tokens],
        ]
        .concat();
        let expected = [
            &[ApiKey::ApiVersions][..],
            &login,
            &[ApiKey::ListGroups; 2],
            &login,
            &[ApiKey::ListGroups],
        ]
        .concat();

        assert_eq!(broker.await.unwrap(), expected, "{mechanism}");
    }
}

#[tokio::test]
async fn refused_login_has_javas_exception() {
    for (enabled, used, words) in [
        (
            "PLAIN",
            "PLAIN",
            "SaslAuthenticationException: Authentication failed: Invalid username or password",
        ),
        (
            "SCRAM-SHA-512",
            "SCRAM-SHA-512",
            "SaslAuthenticationException: Authentication failed: Invalid username",
        ),
        (
            "SCRAM-SHA-512",
            "PLAIN",
            "UnsupportedSaslMechanismException: Client SASL mechanism 'PLAIN' not enabled in the server, enabled \
             mechanisms are [SCRAM-SHA-512]",
        ),
    ] {
        let (listener, port) = listener().await;
        let broker = tokio::spawn(Broker::serve(listener, enabled, None));
        let error = connect(port, &account(used, "wr0ng")).await.unwrap_err();
        assert!(
            error.to_string().contains(words) && !error.is_transient(),
            "{error}"
        );
        assert!(!error.to_string().contains("wr0ng"), "{error}");
        assert_eq!(
            broker.await.unwrap()[..2],
            [ApiKey::ApiVersions, ApiKey::SaslHandshake]
        );
    }
}

/// A server for `host`, and the certificate to trust.
fn certificate(host: &str) -> (ServerTls, String) {
    let made = rcgen::generate_simple_self_signed([host.to_owned()]).unwrap();
    let keys = Store::Pem {
        certificates: made.cert.pem(),
        key: Some(made.signing_key.serialize_pem()),
    };
    let server = ServerTls::new(&TlsOptions {
        keys: Some(keys),
        ..TlsOptions::default()
    })
    .unwrap();
    (server, made.cert.pem().replace('\n', " "))
}

#[tokio::test]
async fn server_must_have_a_trusted_certificate_with_its_name() {
    const NO_HOST_CHECK: &str = "ssl.endpoint.identification.algorithm=";

    let own = certificate("localhost");
    let other = certificate("broker.example.com");
    for (server, trusted, line, is_accepted) in [
        (&own.0, &own.1, "", true),
        (&own.0, &other.1, "", false),
        (&other.0, &other.1, "", false),
        (&other.0, &other.1, NO_HOST_CHECK, true),
    ] {
        let (listener, port) = listener().await;
        let broker = tokio::spawn(Broker::serve(listener, "PLAIN", Some(server.clone())));
        let login = account("PLAIN", PASSWORD).replace("SASL_PLAINTEXT", "SASL_SSL");
        let connected = connect(
            port,
            &format!("{login}\n{line}\nssl.truststore.certificates={trusted}"),
        )
        .await;
        assert_eq!(connected.is_ok(), is_accepted, "{connected:?}");

        if let Err(error) = connected {
            let text = error.to_string();
            assert!(
                text.contains("SslAuthenticationException: SSL handshake failed for localhost:"),
                "{text}"
            );
            assert!(!error.is_transient());
            assert!(
                broker.await.unwrap().is_empty(),
                "a request was sent before the certificate was checked"
            );
        }
    }
}

#[tokio::test]
async fn client_without_a_certificate_learns_which_property_to_set() {
    let made = rcgen::generate_simple_self_signed(["localhost".to_owned()]).unwrap();
    let certificates = made.cert.pem();
    let trust = Store::Pem {
        certificates: certificates.clone(),
        key: None,
    };

    let keys = Store::Pem {
        certificates: certificates.clone(),
        key: Some(made.signing_key.serialize_pem()),
    };
    let options = TlsOptions {
        keys: Some(keys),
        trust: Some(trust),
        client_auth: ClientAuth::Required,
        ..TlsOptions::default()
    };

    let (listener, port) = listener().await;
    let broker = tokio::spawn(Broker::serve(
        listener,
        "PLAIN",
        Some(ServerTls::new(&options).unwrap()),
    ));

    // With a newer version, the refusal arrives only after the handshake, and may be lost.
    let lines = format!(
        "security.protocol=SSL\nssl.enabled.protocols=TLSv1.2\nssl.truststore.certificates={}",
        certificates.replace('\n', " ")
    );
    let error = connect(port, &lines).await.unwrap_err().to_string();
    assert!(
        error.contains("the peer refused") && error.ends_with("set ssl.keystore.location"),
        "{error}"
    );
    assert!(broker.await.unwrap().is_empty());
}

#[tokio::test]
async fn client_without_tls_learns_which_property_to_set() {
    const ALERT: [u8; 7] = [21, 3, 3, 0, 2, 2, 40];

    for (answer, words) in [
        (
            &ALERT[..],
            "expects TLS: set security.protocol to SSL or SASL_SSL",
        ),
        (&[], "If it expects TLS or SASL, set security.protocol"),
    ] {
        let (listener, port) = listener().await;
        let server = async {
            let (mut stream, _) = listener.accept().await.unwrap();
            // Unread bytes would break the connection instead of closing it.
            let size = stream.read_i32().await.unwrap();
            stream
                .read_exact(&mut vec![0; usize::try_from(size).unwrap()])
                .await
                .unwrap();
            stream.write_all(answer).await.unwrap();
        };

        let (connected, ()) = tokio::join!(connect(port, ""), server);
        let error = connected.unwrap_err().to_string();
        assert!(error.contains(words), "{error}");
    }
}
