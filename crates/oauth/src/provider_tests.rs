//! Providers as companies run them: behind redirections and proxies, and with loosely written keys.

use std::future::poll_fn;
use std::io::{self, IoSlice};
use std::net::SocketAddr;
use std::pin::Pin;
use std::sync::{Arc, mpsc};

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use bytes::BytesMut;
use dohle_network::simulated::{SimulatedHosts, SimulatedNetwork};
use dohle_network::{Acceptor as _, ByteStream, Connect, WriteHint};
use dohle_seams::simulated::{SimulatedDisk, world};
use dohle_security::jaas::{JavaOptions, parse_module};
use dohle_tls::{ServerTls, Store, TlsOptions};
use ring::signature::{Ed25519KeyPair, KeyPair as _};
use serde_json::{Value, json};

use crate::endpoint::{Endpoint, Form};
use crate::jwt::{Jwt, encode};
use crate::keys::KeySet;
use crate::{OAuthContext, Settings};

/// Plays every server and proxy. The path `/STATUS?LOCATION` is answered with a redirection, and any other with
/// `found`.
#[derive(Debug)]
struct Servers {
    hosts: SimulatedHosts,
    tls: ServerTls,
    /// The server, the method and the target of each request.
    requests: mpsc::Sender<String>,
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
        let port = address.port();
        Box::pin(async move {
            let network = SimulatedNetwork::new(1);
            let mut acceptor = network.listen("HTTP", "127.0.0.1:80".parse().unwrap())?;
            let client = network.connect("HTTP")?;
            let stream = poll_fn(|context| acceptor.poll_accept(context)).await?;
            let stream = if port == 443 {
                self.tls.accept(stream)
            } else {
                stream
            };
            tokio::spawn(serve(
                format!("{host}:{port}"),
                stream,
                self.tls.clone(),
                self.requests.clone(),
            ));

            Ok(Box::new(client) as Box<dyn ByteStream>)
        })
    }
}

async fn serve(
    server: String,
    mut stream: Box<dyn ByteStream>,
    tls: ServerTls,
    requests: mpsc::Sender<String>,
) -> io::Result<()> {
    loop {
        poll_fn(|context| stream.poll_established(context)).await?;

        let mut head = BytesMut::with_capacity(4096);
        while !head.ends_with(b"\r\n\r\n") {
            if poll_fn(|context| stream.poll_read(context, &mut head, 1024)).await? == 0 {
                return Ok(());
            }
        }

        let line = str::from_utf8(&head)
            .unwrap()
            .split(" HTTP/")
            .next()
            .unwrap();
        requests.send(format!("{server} {line}")).unwrap();

        let response = match line
            .split_once(" /")
            .and_then(|(_, path)| path.split_once('?'))
        {
            _ if server.starts_with("closed") => "407 No\r\nContent-Length: 0\r\n\r\n".to_owned(),
            _ if line.starts_with("CONNECT") => "200 OK\r\n\r\n".to_owned(),
            Some((status, location)) => {
                format!("{status} Moved\r\nLocation: {location}\r\nContent-Length: 0\r\n\r\n")
            }
            None => "200 OK\r\nContent-Length: 5\r\n\r\nfound".to_owned(),
        };

        let response = format!("HTTP/1.1 {response}");
        let mut rest = response.as_bytes();
        while !rest.is_empty() {
            let count = poll_fn(|context| {
                stream.poll_write(context, &[IoSlice::new(rest)], WriteHint::Flush)
            })
            .await?;
            rest = &rest[count..];
        }

        if line.starts_with("CONNECT") {
            stream = tls.accept(stream);
        }
    }
}

/// The requests of a fetch, separated by commas, or its error. Only the host `login` has a certificate.
async fn fetch(url: &str, java_options: &str, has_form: bool) -> String {
    let certified = rcgen::generate_simple_self_signed(["login".to_owned()]).unwrap();
    let certificates = certified.cert.pem();
    let key = Some(certified.signing_key.serialize_pem());
    let module = format!(
        "Module required ssl.truststore.certificates=\"{}\";",
        certificates.replace('\n', " ")
    );

    let tls = ServerTls::new(&TlsOptions {
        keys: Some(Store::Pem { certificates, key }),
        ..TlsOptions::default()
    });
    let (requests, received) = mpsc::channel();
    let network = Arc::new(Servers {
        hosts: SimulatedHosts::default(),
        tls: tls.unwrap(),
        requests,
    });
    let oauth = OAuthContext {
        network,
        environment: world(1, SimulatedDisk::new(1)),
    };

    let property = |name: &str| (name == "url").then(|| url.to_owned());
    let settings = Settings {
        property: &property,
        module: &parse_module(&module).unwrap(),
    };

    let form = has_form.then(|| Form {
        authorization: Some("Basic secret".to_owned()),
        body: String::new(),
    });
    let fetched = match Endpoint::with_options(&settings, "url", JavaOptions(java_options)) {
        Ok(endpoint) => endpoint
            .fetch(&oauth, form.as_ref())
            .await
            .map_err(|error| error.to_string()),
        Err(error) => Err(error.to_string()),
    };

    fetched.map_or_else(
        |error| format!("error: {error}"),
        |text| {
            received
                .try_iter()
                .chain([text])
                .collect::<Vec<_>>()
                .join(", ")
        },
    )
}

#[tokio::test(start_paused = true)]
async fn redirections_are_followed_unless_they_would_expose_something() {
    let endless = format!("http://login{}/keys", "/302?".repeat(21));
    for (url, has_form, expected) in [
        (
            "http://login/301?/keys/",
            false,
            "login:80 GET /keys/, found",
        ),
        (
            "http://login/302?a/../keys",
            false,
            "login:80 GET /keys, found",
        ),
        (
            "http://login/303?//other:81/308?/keys",
            false,
            "other:81 GET /keys, found",
        ),
        (
            "https://login/307?https://login/keys",
            false,
            "login:443 GET /keys, found",
        ),
        (
            "https://login/302?https://other/keys",
            false,
            "only valid for login",
        ),
        (
            "https://login/302?http://login/keys",
            false,
            "to http://login/keys, which has another scheme",
        ),
        (
            "http://login/302?file:///etc/keys",
            false,
            "no URL for HTTP or HTTPS",
        ),
        (&endless, false, "more than 20 times"),
        (
            "https://login/307?/token",
            true,
            "login:443 POST /token, found",
        ),
        (
            "https://login/307?//other/token",
            true,
            "must not get the client's secret",
        ),
        (
            "https://login/307?//login:444/token",
            true,
            "must not get the client's secret",
        ),
        ("https://login/302?/token", true, "would not get the form"),
    ] {
        let found = fetch(url, "", has_form).await;
        assert!(found.ends_with(expected), "{url}: {found}");
    }
}

#[tokio::test(start_paused = true)]
async fn requests_take_the_proxy_that_java_would_take() {
    let both = "-Dhttp.proxyHost=plain -Dhttps.proxyHost=proxy -Dhttps.proxyPort=3128";
    let with_exceptions = format!("{both} -Dhttp.nonProxyHosts=\"*.corp|LOG*\"");
    for (url, options, expected) in [
        (
            "http://login/keys",
            both,
            "plain:80 GET http://login/keys, found",
        ),
        (
            "https://login/keys",
            both,
            "proxy:3128 CONNECT login:443, proxy:3128 GET /keys, found",
        ),
        ("https://other/keys", both, "only valid for login"),
        (
            "http://login/keys",
            "-Dhttps.proxyHost=proxy",
            "login:80 GET /keys, found",
        ),
        (
            "http://localhost/302?//login/keys",
            both,
            "localhost:80 GET /302?//login/keys, plain:80 GET http://login/keys, found",
        ),
        (
            "https://login/keys",
            &with_exceptions,
            "login:443 GET /keys, found",
        ),
        (
            "http://id.corp/keys",
            &with_exceptions,
            "id.corp:80 GET /keys, found",
        ),
        (
            "https://login/keys",
            "-DproxyHost=closed -DproxyPort=80",
            "the proxy answers 407 Proxy Authentication Required",
        ),
        (
            "http://login/keys",
            "-Dhttp.proxyHost=a -Dhttp.proxyPort=x",
            "http.proxyPort in KAFKA_OPTS is no port: x",
        ),
        (
            "http://login/keys",
            "-DsocksProxyHost=a",
            "remove it, or set http.proxyHost",
        ),
        (
            "http://localhost/keys",
            "-DsocksProxyHost=a",
            "localhost:80 GET /keys, found",
        ),
        (
            "http://id.corp/keys",
            "-DsocksProxyHost=a -Dhttp.nonProxyHosts=*.corp",
            "id.corp:80 GET /keys, found",
        ),
        (
            "http://localhost/302?//login/keys",
            "-DsocksProxyHost=a",
            "remove it, or set http.proxyHost",
        ),
    ] {
        let found = fetch(url, options, false).await;
        assert!(found.ends_with(expected), "{url} {options}: {found}");
    }
}

#[test]
fn keys_count_as_for_kafka_and_skipped_ones_have_a_reason() {
    let pair = Ed25519KeyPair::from_seed_unchecked(&[2; 32]).unwrap();
    let signed = format!(
        "{}.{}",
        encode(r#"{"alg":"EdDSA","kid":"a"}"#),
        encode("{}")
    );
    let token = format!("{signed}.{}", encode(pair.sign(signed.as_bytes())));
    let token = Jwt::parse(&token).unwrap();

    let key = |changes: Value| {
        let mut key =
            json!({"kid": "a", "kty": "OKP", "crv": "Ed25519", "x": encode(pair.public_key())});
        key.as_object_mut()
            .unwrap()
            .extend(changes.as_object().unwrap().clone());

        key
    };

    let ordinary = STANDARD.encode(pair.public_key());
    assert!(ordinary.contains(['+', '/']), "{ordinary}");

    for (keys, expected) in [
        (vec![key(json!({"x": ordinary + "\r\n"}))], "signed"),
        (vec![key(json!({"alg": "Ed25519"}))], "signed"),
        (
            vec![key(json!({"alg": "Ed25519"})), key(json!({"kid": "b"}))],
            "signed",
        ),
        (
            vec![
                key(json!({"alg": "Ed25519"})),
                key(json!({"x": encode([1; 32])})),
            ],
            "not signed",
        ),
        (
            vec![key(json!({"key_ops": ["verify"], "use": "sig"}))],
            "signed",
        ),
        (
            vec![key(json!({"key_ops": ["encrypt"]}))],
            "is not for verifying",
        ),
        (vec![key(json!({"use": "enc"}))], "is not for verifying"),
        (
            vec![key(json!({"x": "!"}))],
            "has a number that is missing or malformed",
        ),
        (vec![key(json!({"crv": "Ed448"}))], "is neither"),
        (
            vec![key(
                json!({"kty": "RSA", "n": encode([255; 128]), "e": "AQAB"}),
            )],
            "is an RSA key with less than 2048",
        ),
    ] {
        let text = json!({"keys": keys}).to_string();
        let keys = KeySet::parse(&text).unwrap();
        let found = if keys.has_signed(&token) {
            "signed".to_owned()
        } else {
            keys.reason_to_skip(&token)
                .map_or("not signed".to_owned(), |it| it.to_string())
        };

        assert!(found.starts_with(expected), "{text}: {found}");
    }
}
