//! The client against a registry on a simulated network.

mod pages;
mod subjects;

use std::future::poll_fn;
use std::io::{self, IoSlice};
use std::net::SocketAddr;
use std::pin::Pin;
use std::sync::Arc;

use bytes::BytesMut;
use dohle_network::simulated::{SimulatedHosts, SimulatedNetwork};
use dohle_network::{Acceptor as _, ByteStream, Connect, WriteHint};
use dohle_record_formats::{Part, Payload};
use dohle_seams::simulated::{SimulatedDisk, world};
use dohle_tls::{ClientTls, ServerTls, Store, TlsOptions};
use parking_lot::Mutex;
use serde_json::json;

use super::cache::AGE_MAX;
use super::decoder::{FAILURES_MAX, PERIOD};
use super::*;

/// A record of schema 1, whose field has a type from a reference.
const ORDER: &[u8] = b"\0\0\0\0\x01\x54";
const ORDER_JSON: &str = r#"{"price":{"cents":42}}"#;

/// Plays all servers. The host `down` refuses connections, and `silent` never accepts them.
#[derive(Debug, Default)]
struct Servers {
    hosts: SimulatedHosts,
    tls: Option<ServerTls>,
    /// The host and the head of each request.
    requests: Arc<Mutex<Vec<String>>>,
    connection_count: AtomicUsize,
}

impl Connect for Servers {
    fn resolve<'a>(
        &'a self,
        host: &'a str,
        port: u16,
    ) -> Pin<Box<dyn Future<Output = io::Result<Vec<SocketAddr>>> + Send + 'a>> {
        Box::pin(std::future::ready(Ok(vec![
            self.hosts.address_of(host, port),
        ])))
    }

    fn connect(
        &self,
        address: SocketAddr,
    ) -> Pin<Box<dyn Future<Output = io::Result<Box<dyn ByteStream>>> + Send + '_>> {
        let host = self.hosts.host_at(address).unwrap();
        Box::pin(async move {
            match host.as_str() {
                "down" => {
                    self.requests.lock().push(host);
                    return Err(io::ErrorKind::ConnectionRefused.into());
                }
                "silent" => std::future::pending().await,
                _ => {}
            }

            self.connection_count.fetch_add(1, Ordering::Relaxed);

            let network = SimulatedNetwork::new(1);
            let mut acceptor = network.listen("HTTP", "127.0.0.1:80".parse().unwrap())?;
            let client = network.connect("HTTP")?;
            let mut stream = poll_fn(|context| acceptor.poll_accept(context)).await?;

            if let Some(tls) = &self.tls {
                stream = tls.accept(stream);
            }

            tokio::spawn(serve(host, stream, Arc::clone(&self.requests)));
            Ok(Box::new(client) as Box<dyn ByteStream>)
        })
    }
}

async fn serve(
    host: String,
    mut stream: Box<dyn ByteStream>,
    requests: Arc<Mutex<Vec<String>>>,
) -> io::Result<()> {
    poll_fn(|context| stream.poll_established(context)).await?;

    loop {
        let mut head = BytesMut::with_capacity(4096);
        while !head.ends_with(b"\r\n\r\n") {
            if poll_fn(|context| stream.poll_read(context, &mut head, 1024)).await? == 0 {
                return Ok(());
            }
        }

        let head = str::from_utf8(&head).unwrap();
        requests.lock().push(format!("{host} {head}"));

        let (status, body) = answer(
            head.split(' ')
                .nth(1)
                .unwrap()
                .trim_start_matches("/prefix"),
        );

        let response = format!(
            "HTTP/1.1 {status} \r\nLocation: http://other/\r\nContent-Length: {}\r\n\r\n{body}",
            body.len()
        );
        let mut rest = response.as_bytes();
        while !rest.is_empty() {
            let count = poll_fn(|context| {
                stream.poll_write(context, &[IoSlice::new(rest)], WriteHint::Flush)
            })
            .await?;
            rest = &rest[count..];
        }
    }
}

fn answer(path: &str) -> (u16, String) {
    let record = |name: &str, field: &str, kind: &str, subject: &str, version: u32| {
        let schema =
            json!({"type": "record", "name": name, "fields": [{"name": field, "type": kind}]})
                .to_string();
        (
            200,
            json!({"schema": schema, "references": [{"name": "", "subject": subject, "version": version}]}).to_string(),
        )
    };

    // The subjects of this context are named after records, so none is that of a topic.
    if let Some(path) = path
        .strip_prefix("/contexts/.dev")
        .filter(|path| !path.contains("?subject="))
    {
        return answer(path);
    }

    if let Some(version) = path.strip_prefix("/subjects/endless/versions/") {
        let version: u32 = version.trim_end_matches("?deleted=true").parse().unwrap();
        return record("Link", "next", "null", "endless", version + 1);
    }

    // The context of the subject `refunds-value` has a schema 1 of its own, and its own version of the reference.
    if path == "/schemas/ids/1?subject=refunds-value" {
        let (_, body) = record("Refund", "amount", "Price", "shop/net-price.avsc", 3);
        return (
            200,
            body.replacen('{', r#"{"subject":":.finance:refunds-value","#, 1),
        );
    }

    match path.split_once("?subject=").map_or(path, |(path, _)| path) {
        "/subjects/%3A.finance%3Ashop%2Fnet-price.avsc/versions/3?deleted=true" => {
            record("Price", "euros", "long", "shop/net-price.avsc", 3)
        }
        "/schemas/ids/1" | "/schemas/guids/07070707-0707-0707-0707-070707070707" => {
            record("Order", "price", "Price", "shop/net-price.avsc", 3)
        }
        // It refers to itself.
        "/subjects/shop%2Fnet-price.avsc/versions/3?deleted=true" => {
            record("Price", "cents", "long", "shop/net-price.avsc", 3)
        }
        "/schemas/ids/2" => record("Order", "price", "Price", "endless", 1),
        "/schemas/ids/3" => record("Order", "price", "Price", "gone", 1),
        "/schemas/ids/4" => (401, "secret".to_owned()),
        "/schemas/ids/5" => (307, String::new()),
        "/schemas/ids/6" => (200, "<html>".to_owned()),
        "/schemas/ids/7" => (
            200,
            json!({"schema": "message {", "schemaType": "PROTOBUF"}).to_string(),
        ),
        "/schemas/ids/8" => (
            200,
            json!({"schema": "", "schemaType": "THRIFT"}).to_string(),
        ),
        other => subjects::answer(other)
            .unwrap_or_else(|| (404, json!({"error_code": 40403}).to_string())),
    }
}

/// The settings are the names of properties without `schema.registry.`, with their values.
fn registry(
    servers: &Arc<Servers>,
    settings: &[(&str, &str)],
) -> Result<Option<Registry>, SettingsError> {
    let property = |name: &str| {
        let name = name.strip_prefix("schema.registry.")?;
        settings
            .iter()
            .find(|setting| setting.0 == name)
            .map(|(_, value)| (*value).to_owned())
    };

    Registry::new(
        &property,
        &(Arc::clone(servers) as _),
        &world(1, SimulatedDisk::new(1)).offload,
    )
}

fn decoder(servers: &Arc<Servers>, settings: &[(&str, &str)]) -> Decoder {
    Decoder::new(Some(client(servers, settings)))
}

fn client(servers: &Arc<Servers>, settings: &[(&str, &str)]) -> RegistryClient {
    Arc::new(registry(servers, settings).unwrap().unwrap()).client(Owner::default(), None)
}

/// The problem with a key or a value, or else its text.
async fn shown(decoder: &mut Decoder, part: Part, bytes: &[u8]) -> String {
    let bytes = Bytes::copy_from_slice(bytes);
    let payload = Payload {
        part,
        topic: "orders",
        key: Some(&bytes),
        value: Some(&bytes),
        headers: &[],
    };

    let decoded = decoder.decode(payload, None, 1000).await.unwrap();
    decoded.problem.unwrap_or(decoded.text)
}

#[tokio::test(start_paused = true)]
async fn a_schema_and_its_references_are_fetched_once() {
    let servers = Arc::default();
    let mut decoder = decoder(&servers, &[("url", "http://registry:8081/prefix/")]);
    for _ in 0..3 {
        assert_eq!(shown(&mut decoder, Part::Value, ORDER).await, ORDER_JSON);
    }

    let requests = servers.requests.lock();
    assert_eq!(requests.len(), 2);
    assert!(
        requests[0].starts_with("registry GET /prefix/schemas/ids/1?subject=orders-value "),
        "{requests:?}"
    );
}

#[tokio::test(start_paused = true)]
async fn all_readers_share_one_connection_and_the_responses_of_an_hour() {
    let servers = Arc::default();
    let registry = Some(client(&servers, &[("url", "http://registry")]));
    let read = || async { shown(&mut Decoder::new(registry.clone()), Part::Value, ORDER).await };
    assert_eq!(
        futures_util::future::join_all([read(), read(), read()]).await,
        [ORDER_JSON; 3]
    );
    assert_eq!(
        (
            servers.requests.lock().len(),
            servers.connection_count.load(Ordering::Relaxed)
        ),
        (2, 1)
    );

    tokio::time::advance(AGE_MAX).await;
    assert_eq!(
        (read().await.as_str(), servers.requests.lock().len()),
        (ORDER_JSON, 4)
    );
}

#[tokio::test(start_paused = true)]
async fn an_id_and_its_references_are_those_of_the_context_of_the_topic() {
    let registry = Some(client(&Arc::default(), &[("url", "http://registry")]));
    let value = Bytes::from_static(ORDER);
    for (topic, text) in [
        ("orders", ORDER_JSON),
        ("refunds", r#"{"amount":{"euros":42}}"#),
    ] {
        let payload = Payload {
            part: Part::Value,
            topic,
            key: None,
            value: Some(&value),
            headers: &[],
        };

        assert_eq!(
            Decoder::new(registry.clone())
                .decode(payload, None, 1000)
                .await
                .unwrap()
                .text,
            text
        );
    }
}

#[tokio::test(start_paused = true)]
async fn an_id_in_the_context_of_the_url_may_have_any_subject() {
    let mut decoder = decoder(&Arc::default(), &[("url", "http://registry/contexts/.dev")]);
    assert_eq!(shown(&mut decoder, Part::Value, ORDER).await, ORDER_JSON);
}

#[tokio::test(start_paused = true)]
async fn a_guid_in_a_header_is_looked_up() {
    let mut decoder = decoder(&Arc::default(), &[("url", "http://registry")]);
    let headers = [(
        "__value_schema_id".to_owned(),
        Some([&[1][..], &[7; 16]].concat().into()),
    )];

    let value = Bytes::from_static(&ORDER[5..]);
    let payload = Payload {
        part: Part::Value,
        topic: "orders",
        key: None,
        value: Some(&value),
        headers: &headers,
    };

    assert_eq!(
        decoder.decode(payload, None, 1000).await.unwrap().text,
        ORDER_JSON
    );
}

#[tokio::test(start_paused = true)]
async fn credentials_come_from_properties_or_the_url() {
    let cases = [
        (
            &[
                ("url", "http://registry"),
                ("basic.auth.user.info", " a:b@ "),
            ][..],
            "Basic YTpiQA==",
        ),
        (&[("url", "http://a:b%40@registry")], "Basic YTpiQA=="),
        (
            &[("url", "http://registry"), ("bearer.auth.token", "t")],
            "Bearer t",
        ),
    ];

    for (settings, header) in cases {
        let servers = Arc::default();
        assert_eq!(
            shown(&mut decoder(&servers, settings), Part::Value, ORDER).await,
            ORDER_JSON
        );

        let request = servers.requests.lock()[0].clone();
        assert!(
            request.contains(&format!("authorization: {header}\r\n"))
                && request.contains("host: registry\r\n")
        );
    }
}

#[tokio::test(start_paused = true)]
async fn a_registry_that_a_property_names_never_gets_the_credentials_of_a_viewer() {
    let servers = Arc::default();
    let registry = Arc::new(
        registry(&servers, &[("url", "http://registry")])
            .unwrap()
            .unwrap(),
    );
    let client = registry.client(Owner::default(), Some("Bearer alice"));
    client.versions("orders-value").await.unwrap();

    assert_eq!(
        shown(&mut Decoder::new(Some(client)), Part::Value, ORDER).await,
        ORDER_JSON
    );
    assert!(
        servers
            .requests
            .lock()
            .iter()
            .all(|request| !request.contains("authorization"))
    );
}

#[tokio::test(start_paused = true)]
async fn viewers_with_their_own_logins_share_no_response() {
    let servers: Arc<Servers> = Arc::default();
    let settings = [
        ("url", "http://registry"),
        ("bearer.auth.token", "operator"),
    ];
    let registry = Arc::new(
        registry(&servers, &settings)
            .unwrap()
            .unwrap()
            .with_viewer_logins(),
    );

    for authorization in [Some("Bearer alice"), Some("Bearer bob"), None] {
        let client = registry.client(Owner::default(), authorization);
        for _ in 0..2 {
            assert_eq!(
                shown(&mut Decoder::new(Some(client.clone())), Part::Value, ORDER).await,
                ORDER_JSON
            );
        }

        let requests = std::mem::take(&mut *servers.requests.lock());
        let sent = requests.iter().map(|it| {
            it.lines()
                .find_map(|line| line.strip_prefix("authorization: "))
        });
        assert_eq!(Vec::from_iter(sent), [authorization; 2]);
    }

    let client = registry.client(Owner::default(), Some("Bearer alice"));
    assert!(
        client
            .versions("locked")
            .await
            .unwrap_err()
            .to_string()
            .contains("does not accept your login")
    );
    assert!(
        client
            .versions("forbidden")
            .await
            .unwrap_err()
            .to_string()
            .contains("permission on the subject")
    );
}

#[tokio::test(start_paused = true)]
async fn https_checks_the_name_in_the_certificate_of_another_process() {
    let certified = rcgen::generate_simple_self_signed(["registry".to_owned()]).unwrap();
    let certificates = certified.cert.pem();
    let keys = Store::Pem {
        certificates: certificates.clone(),
        key: Some(certified.signing_key.serialize_pem()),
    };
    let tls = ServerTls::new(&TlsOptions {
        keys: Some(keys),
        ..TlsOptions::default()
    })
    .unwrap();
    let servers = Arc::new(Servers {
        tls: Some(tls),
        ..Servers::default()
    });

    let trusting = |url| {
        decoder(
            &servers,
            &[("url", url), ("ssl.truststore.certificates", &certificates)],
        )
    };

    let refused = shown(&mut trusting("https://other"), Part::Value, ORDER).await;
    assert!(
        refused.contains("does not answer") && servers.requests.lock().is_empty(),
        "{refused}"
    );
    assert_eq!(
        shown(&mut trusting("https://registry"), Part::Value, ORDER).await,
        ORDER_JSON
    );

    // The registry of the same process has a local address.
    let trust = Some(Store::Pem {
        certificates,
        key: None,
    });
    let tls = ClientTls::new(&TlsOptions {
        trust,
        checks_host_name: false,
        ..TlsOptions::default()
    })
    .unwrap();

    let offload = world(1, SimulatedDisk::new(1)).offload;
    let own = Registry::own("https://localhost", Some(tls), &(servers as _), &offload).unwrap();
    assert!(
        Arc::new(own)
            .client(Owner::default(), None)
            .subjects()
            .await
            .is_ok()
    );
}

#[tokio::test(start_paused = true)]
async fn the_next_server_takes_over_from_one_that_fails() {
    let servers = Arc::default();
    let mut decoder = decoder(
        &servers,
        &[("url", "http://down, http://silent, http://registry")],
    );
    assert_eq!(shown(&mut decoder, Part::Value, ORDER).await, ORDER_JSON);
    assert_eq!(
        servers
            .requests
            .lock()
            .iter()
            .filter(|request| *request == "down")
            .count(),
        1
    );
}

#[tokio::test(start_paused = true)]
async fn an_unreachable_registry_is_asked_once_in_a_period() {
    let servers = Arc::default();
    let mut decoder = decoder(&servers, &[("url", "http://down")]);
    for id in 1..10 {
        assert!(
            shown(&mut decoder, Part::Value, &[0, 0, 0, 0, id, 0])
                .await
                .contains("connection refused")
        );
    }

    assert_eq!(servers.requests.lock().len(), 1);

    tokio::time::advance(PERIOD).await;
    shown(&mut decoder, Part::Value, ORDER).await;
    assert_eq!(servers.requests.lock().len(), 2);
}

#[tokio::test(start_paused = true)]
async fn the_wait_for_a_silent_registry_is_counted() {
    let mut decoder = decoder(&Arc::default(), &[("url", "http://silent")]);
    let start = tokio::time::Instant::now();
    assert!(
        shown(&mut decoder, Part::Value, ORDER)
            .await
            .contains("does not answer")
    );
    assert!(!decoder.waiting_time().is_zero());
    assert_eq!(decoder.waiting_time(), start.elapsed());
}

#[tokio::test(start_paused = true)]
async fn numbers_in_keys_neither_flood_the_registry_nor_keep_values_from_being_decoded() {
    let servers = Arc::default();
    let mut decoder = decoder(&servers, &[("url", "http://registry")]);
    for number in (100..200_i64).map(|id| id << 24) {
        assert_eq!(
            shown(&mut decoder, Part::Key, &number.to_be_bytes()).await,
            number.to_string()
        );
    }

    assert_eq!(servers.requests.lock().len(), FAILURES_MAX);
    assert_eq!(shown(&mut decoder, Part::Value, ORDER).await, ORDER_JSON);
}

#[tokio::test(start_paused = true)]
async fn each_failure_of_a_lookup_names_its_cause() {
    let causes = [
        "the schema has more than 200 references or 4194304 bytes",
        "the schema registry lacks version 1 of the subject gone, which the schema refers to",
        "the schema registry answers 401 Unauthorized; check the console's credentials for it",
        "the schema registry answers 307 Temporary Redirect",
        "the response of the schema registry is no schema; check its URL",
        "the schema is invalid: expected a name in line 1, column 9",
        "the schema has the unsupported type THRIFT",
        "the schema registry has no such schema",
    ];

    for (id, cause) in (2..).zip(causes) {
        let mut decoder = decoder(&Arc::default(), &[("url", "http://registry")]);
        let problem = shown(&mut decoder, Part::Value, &[0, 0, 0, 0, id, 0]).await;
        assert_eq!(problem, format!("Cannot be read as Schema {id}: {cause}."));
    }
}

#[tokio::test]
async fn unusable_settings_are_refused() {
    let servers = Arc::default();
    assert!(registry(&servers, &[("url", " ")]).unwrap().is_none());

    for url in [
        "registry:8081",
        "file:///schemas",
        "http://registry:80a",
        "http://registry/?a=b",
        "http://:8081",
    ] {
        assert!(
            matches!(
                registry(&servers, &[("url", url)]),
                Err(SettingsError::InvalidUrl)
            ),
            "{url}"
        );
    }

    let refused = |settings| registry(&servers, settings).unwrap_err();
    assert!(matches!(
        refused(&[("basic.auth.user.info", "alice")]),
        SettingsError::InvalidUserInfo
    ));
    assert!(matches!(
        refused(&[("bearer.auth.token", "a\nb")]),
        SettingsError::InvalidToken
    ));

    let both = refused(&[("basic.auth.user.info", "a:b"), ("bearer.auth.token", "t")]);
    assert!(matches!(both, SettingsError::ConflictingCredentials));
}
