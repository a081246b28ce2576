//! The security rules of the server, as a browser meets them. Most pages are stand-ins, and none reaches a broker.

use std::future::poll_fn;
use std::io::IoSlice;
use std::path::Path;
use std::sync::atomic::{AtomicUsize, Ordering};

use bytes::{Bytes, BytesMut};
use dohle_client::Properties;
use dohle_network::WriteHint;
use dohle_network::tcp::TcpByteStream;
use dohle_tls::{ClientTls, Store, TlsOptions};
use futures_util::stream::{self, StreamExt as _};
use maud::html;
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::net::{TcpListener, TcpStream};
use tokio::sync::Notify;

use super::{Event, Notice, PageError, PageResult, Request, Response, Route};
use crate::settings::tests::read;
use crate::ui::Page;
use crate::{ClusterAccess, Console, Identity, StartError};

const MARKUP: &str = "<img src=x>";

async fn show(request: Request) -> PageResult {
    let changes = request
        .viewer()
        .state::<AtomicUsize>()
        .load(Ordering::Relaxed);
    Ok(Page::new(None, request.name("name"), html! { "changes: " (changes) }).into())
}

async fn change(request: Request) -> PageResult {
    request
        .viewer()
        .state::<AtomicUsize>()
        .fetch_add(1, Ordering::Relaxed);
    request.viewer().state::<Notify>().notify_one();

    if request.form().has("partial") {
        return Err(PageError::partial("One of two was changed."));
    }

    let notice = Notice {
        text: format!("Changed {}.", request.form().required("value")?),
        command: None,
    };
    Ok(Response::Redirect(request.path(), Some(notice)))
}

/// Answers once a change has been made.
async fn late(request: Request) -> PageResult {
    request.viewer().state::<Notify>().notified().await;
    Err(PageError::not_found("at last"))
}

async fn fail(_: Request) -> PageResult {
    Err(PageError::not_found(MARKUP))
}

async fn events(_: Request) -> PageResult {
    let event = Event {
        name: "record",
        data: "a\n\nevent: forged\rb".to_owned(),
    };

    Ok(Response::Events(
        stream::iter([event]).chain(stream::pending()).boxed_local(),
    ))
}

async fn download(request: Request) -> PageResult {
    let end = request
        .query()
        .has("fails")
        .then(|| Err(PageError::invalid("no more")));
    let content = stream::iter([Ok(Bytes::from(MARKUP))].into_iter().chain(end)).boxed_local();

    Ok(Response::Download {
        file_name: "a\"\r\n/b.html".to_owned(),
        content,
    })
}

async fn search(request: Request) -> PageResult {
    let niceness = || rustix::process::getpriority_process(None).unwrap();
    let of_search = request
        .search_runtime()?
        .spawn(async move { niceness() })
        .await
        .unwrap();
    Ok(html! { "yields: " (of_search > niceness() || of_search == 19) }.into())
}

fn routes() -> Vec<Route> {
    vec![
        Route::get("/things/{name}", show),
        Route::post("/things/{name}", change),
        Route::get("/late", late),
        Route::get("/error", fail),
        Route::get("/events", events),
        Route::get("/download", download),
        Route::get("/search", search),
    ]
}

fn cluster(identity: Identity) -> ClusterAccess {
    let mut properties = Properties::default();
    properties.set("bootstrap.servers", "broker.invalid:1");
    ClusterAccess::new(properties, identity, None)
}

fn start(identity: Identity, lines: &str) -> Console {
    let settings = read(&format!("listener=127.0.0.1:0\n{lines}")).unwrap();
    Console::start_with(settings, cluster(identity), routes).unwrap()
}

/// The text of a response.
#[derive(Debug)]
struct Received(String);

impl Received {
    fn status(&self) -> u16 {
        self.0.split(' ').nth(1).unwrap().parse().unwrap()
    }

    fn header(&self, name: &str) -> Option<&str> {
        self.0
            .lines()
            .take_while(|line| !line.is_empty())
            .find_map(|line| line.strip_prefix(name)?.strip_prefix(": "))
    }

    /// The header that returns the cookie.
    fn cookie(&self) -> String {
        format!(
            "Cookie: {}",
            self.header("set-cookie")
                .unwrap()
                .split(';')
                .next()
                .unwrap()
        )
    }
}

/// Sends a request for the host `localhost`, unless `headers` name another.
async fn open(console: &Console, request: &str, headers: &[&str], form: &str) -> TcpStream {
    let mut stream = TcpStream::connect(console.address()).await.unwrap();
    let has_host = headers.iter().any(|line| line.starts_with("Host:"));
    let host = (!has_host).then_some("Host: localhost");
    let length = format!("Content-Length: {}", form.len());
    let common = [
        "Connection: close",
        "Content-Type: application/x-www-form-urlencoded",
        &length,
    ];
    let head: Vec<&str> = headers.iter().copied().chain(host).chain(common).collect();
    stream
        .write_all(format!("{request} HTTP/1.1\r\n{}\r\n\r\n{form}", head.join("\r\n")).as_bytes())
        .await
        .unwrap();

    stream
}

async fn rest_of(mut stream: TcpStream) -> Received {
    let mut bytes = Vec::new();
    // A connection may be reset after the response if the console has not read the whole request.
    let _ = stream.read_to_end(&mut bytes).await;
    Received(String::from_utf8(bytes).unwrap())
}

async fn get(console: &Console, path: &str, headers: &[&str]) -> Received {
    rest_of(open(console, &format!("GET {path}"), headers, "").await).await
}

/// Posts as a page of the console does.
async fn post(console: &Console, path: &str, headers: &[&str], form: &str) -> Received {
    let headers = [headers, &["Origin: http://localhost"]].concat();
    rest_of(open(console, &format!("POST {path}"), &headers, form).await).await
}

async fn is_unchanged(console: &Console) -> bool {
    get(console, "/things/a", &[])
        .await
        .0
        .contains("changes: 0")
}

/// Follows the address that the console has announced.
async fn log_in(console: &Console) -> Received {
    get(
        console,
        &console.url()[console.url().find("/login").unwrap()..],
        &[],
    )
    .await
}

/// A stream of events whose first event has arrived.
async fn open_events(console: &Console, headers: &[&str]) -> (TcpStream, String) {
    let mut stream = open(console, "GET /events", headers, "").await;
    let mut text = String::new();
    while !text.ends_with("data: b\n\n") {
        text.push(stream.read_u8().await.unwrap().into());
    }
    (stream, text)
}

#[tokio::test]
async fn only_known_hosts_are_served() {
    let console = start(Identity::Anonymous, "hosts=Kafka.Example");
    for host in [
        "localhost:1",
        "LOCALHOST",
        "127.0.0.1:9480",
        "[::1]:9480",
        "kafka.example:443",
    ] {
        assert_eq!(
            get(&console, "/things/a", &[&format!("Host: {host}")])
                .await
                .status(),
            200,
            "{host}"
        );
    }

    for host in [
        "other.example",
        "localhost.other.example",
        "127.0.0.1.other.example",
        "a@localhost",
        "192.0.2.1",
        "",
    ] {
        for path in ["/things/a", "/login", "/assets/console.css"] {
            assert_eq!(
                get(&console, path, &[&format!("Host: {host}")])
                    .await
                    .status(),
                421,
                "{host}"
            );
        }
    }

    assert_eq!(
        get(
            &console,
            "/things/a",
            &["Host: localhost", "Host: other.example"]
        )
        .await
        .status(),
        421
    );
}

#[tokio::test]
async fn console_without_a_login_refuses_an_undeclared_proxy() {
    let open = start(Identity::Anonymous, "");
    let declared = start(Identity::Anonymous, "proxy.url=https://ops.example");
    let cookie = log_in(&declared).await.cookie();
    for header in [
        "X-Forwarded-For: 192.0.2.1",
        "Forwarded: for=192.0.2.1",
        "X-Real-IP: 192.0.2.1",
    ] {
        let refused = get(&open, "/things/a", &[header]).await;
        assert!(
            refused.status() == 403 && refused.0.contains("console.proxy.url"),
            "{refused:?}"
        );
        assert_eq!(
            get(&declared, "/things/a", &[header, &cookie])
                .await
                .status(),
            200
        );
    }
}

#[tokio::test]
async fn change_needs_post_and_the_own_origin() {
    let console = start(Identity::Anonymous, "");

    let origins = [
        "null",
        "http://other.example",
        "http://localhost:1",
        "https://localhost",
        "http://localhost.example",
    ];

    for origin in origins
        .map(|origin| format!("Origin: {origin}"))
        .iter()
        .map(String::as_str)
        .chain(["No-Origin: 1"])
    {
        for request in [
            "POST /things/a",
            "POST /login",
            "POST /logout",
            "OPTIONS /things/a",
        ] {
            let refused = rest_of(open(&console, request, &[origin], "value=1").await).await;
            assert_eq!(refused.status(), 403, "{request} {origin}");
            assert!(!refused.0.contains("access-control-"), "{refused:?}");
        }
    }

    let put = rest_of(
        open(
            &console,
            "PUT /things/a",
            &["Origin: http://localhost"],
            "value=1",
        )
        .await,
    )
    .await;

    assert_eq!(
        (put.status(), put.header("allow")),
        (405, Some("GET, POST"))
    );

    get(&console, "/things/a?value=1", &[]).await;
    assert!(is_unchanged(&console).await);
    assert_eq!(
        post(&console, "/things/a", &[], "value=1").await.status(),
        303
    );
    assert!(!is_unchanged(&console).await);
}

#[tokio::test]
async fn other_sites_may_link_to_a_page_but_not_load_it() {
    let console = start(Identity::Anonymous, "");
    for site in ["Sec-Fetch-Site: cross-site", "Sec-Fetch-Site: same-site"] {
        assert_eq!(
            get(&console, "/things/a", &[site, "Sec-Fetch-Dest: document"])
                .await
                .status(),
            200
        );
        assert_eq!(
            get(&console, "/things/a", &[site, "Sec-Fetch-Dest: image"])
                .await
                .status(),
            403
        );
    }

    assert_eq!(
        get(&console, "/things/a", &["Origin: http://other.example"])
            .await
            .status(),
        403
    );
}

#[tokio::test]
async fn every_response_has_the_content_policy() {
    let console = start(Identity::Anonymous, "");
    let policy = "default-src 'none'; script-src 'self'; style-src 'self'; img-src 'self'; connect-src 'self'; \
                  form-action 'self'; frame-ancestors 'none'; base-uri 'none'";
    for path in [
        "/things/a",
        "/error",
        "/missing",
        "/%FF",
        "/login",
        "/download",
        "/assets/icon.svg",
    ] {
        let received = get(&console, path, &[]).await;
        assert_eq!(
            received.header("content-security-policy"),
            Some(policy),
            "{path}"
        );
        assert_eq!(
            received.header("x-content-type-options"),
            Some("nosniff"),
            "{path}"
        );
        assert_eq!(
            received.header("cache-control") == Some("no-store"),
            !path.starts_with("/assets"),
            "{path}"
        );
    }
}

#[tokio::test]
async fn read_only_console_refuses_every_change() {
    let console = start(Identity::Anonymous, "read.only=true");
    for path in ["/things/a", "/missing"] {
        let refused = post(&console, path, &[], "value=1").await;
        assert!(
            refused.status() == 403 && refused.0.contains("read-only"),
            "{refused:?}"
        );
    }

    assert!(is_unchanged(&console).await);
}

#[tokio::test]
async fn names_errors_and_notices_stay_text() {
    let console = start(Identity::Anonymous, "");
    let changed = post(&console, "/things/a", &[], "value=%3Cimg+src%3Dx%3E").await;
    let pages = [
        changed.header("location").unwrap(),
        "/things/%3Cimg%20src=x%3E",
        "/error",
    ];

    for (path, headers) in pages
        .map(|path| (path, &[][..]))
        .into_iter()
        .chain([("/error", &["Dohle-Fragment: 1"][..])])
    {
        let text = get(&console, path, headers).await.0;
        assert!(
            text.contains("&lt;img src=x&gt;") && !text.contains(MARKUP),
            "{text}"
        );
    }

    assert!(
        !get(&console, "/things/a?notice=forged", &[])
            .await
            .0
            .contains("forged")
    );
}

#[tokio::test]
async fn download_is_an_attachment_and_a_failed_one_is_incomplete() {
    let console = start(Identity::Anonymous, "");
    let received = get(&console, "/download", &[]).await;
    assert_eq!(
        received.header("content-disposition"),
        Some("attachment; filename=\"a____b.html\"")
    );
    assert_eq!(
        received.header("content-type"),
        Some("application/octet-stream")
    );
    assert!(received.0.ends_with("\r\n0\r\n\r\n"));
    assert!(
        !get(&console, "/download?fails", &[])
            .await
            .0
            .ends_with("\r\n0\r\n\r\n")
    );
}

#[tokio::test]
async fn text_cannot_forge_an_event_and_a_shutdown_ends_the_stream() {
    let console = start(Identity::Anonymous, "");
    let (stream, text) = open_events(&console, &[]).await;
    assert!(
        text.ends_with("event: record\ndata: a\ndata: \ndata: event: forged\ndata: b\n\n"),
        "{text}"
    );

    console.shutdown().await;
    assert!(rest_of(stream).await.0.ends_with("\r\n0\r\n\r\n"));
}

#[tokio::test]
async fn credentials_of_the_operator_need_the_start_token() {
    let console = start(Identity::Operator, "read.only=true");
    assert_eq!(
        get(&console, "/things/a", &[]).await.header("location"),
        Some("/login?next=%2Fthings%2Fa")
    );

    for header in ["Dohle-Fragment: 1", "Accept: text/event-stream"] {
        assert_eq!(get(&console, "/things/a", &[header]).await.status(), 401);
    }

    assert_eq!(
        post(&console, "/things/a", &[], "value=1").await.status(),
        401
    );

    let other = start(Identity::Operator, "");
    for token in ["", "0", other.url().split_once("token=").unwrap().1] {
        let refused = get(&console, &format!("/login?token={token}"), &[]).await;
        assert_eq!(
            (refused.status(), refused.header("set-cookie")),
            (401, None)
        );
        assert!(!refused.0.contains("broker.invalid"), "{refused:?}");
    }

    let admitted = log_in(&console).await;
    assert_eq!(admitted.header("location"), Some("/"));
    assert_eq!(
        get(&console, "/things/a", &[&admitted.cookie()])
            .await
            .status(),
        200
    );
    assert_eq!(
        get(&console, "/things/a", &[&format!("{}0", admitted.cookie())])
            .await
            .status(),
        303
    );
}

#[tokio::test]
async fn cookie_is_random_and_protected_and_ends_with_the_logout() {
    let console = start(Identity::Operator, "");
    let first = log_in(&console).await;
    let second = log_in(&console).await;
    assert!(
        first
            .header("set-cookie")
            .unwrap()
            .ends_with("; Path=/; Max-Age=43200; HttpOnly; SameSite=Strict")
    );

    let first = first.cookie();
    let second = second.cookie();
    assert!(first != second && first.split_once('=').unwrap().1.len() == 64);

    post(&console, "/things/a", &[&first], "value=1").await;

    let (stream, _) = open_events(&console, &[&first]).await;

    assert!(
        post(&console, "/logout", &[&first], "")
            .await
            .header("set-cookie")
            .unwrap()
            .contains("Max-Age=0")
    );

    rest_of(stream).await;
    assert_eq!(get(&console, "/things/a", &[&first]).await.status(), 303);
    assert!(
        get(&console, "/things/a", &[&second])
            .await
            .0
            .contains("changes: 0")
    );
}

#[tokio::test]
async fn login_leads_only_to_pages_of_the_console() {
    let console = start(Identity::Anonymous, "");
    for (next, expected) in [
        ("%2Fthings%2Fa%3Fq%3D1", "/things/a?q=1"),
        ("%2F%2Fother.example", "/other.example"),
        ("%2F%5Cother.example", "/~5Cother.example"),
        ("https%3A%2F%2Fother.example", "/https%3A/other.example"),
    ] {
        assert_eq!(
            get(&console, &format!("/login?next={next}"), &[])
                .await
                .header("location"),
            Some(expected)
        );
    }
}

#[tokio::test]
async fn console_behind_a_proxy_has_its_prefix_and_needs_a_login() {
    let console = start(Identity::Anonymous, "proxy.url=https://ops.example/kafka");
    assert!(
        console
            .url()
            .starts_with("https://ops.example/kafka/login?token=")
    );
    assert_eq!(
        get(&console, "/kafka/", &[]).await.header("location"),
        Some("/kafka/login")
    );

    let admitted = log_in(&console).await;
    let cookie = admitted.header("set-cookie").unwrap();
    assert!(
        cookie.contains("; Path=/kafka;") && cookie.ends_with("; Secure"),
        "{cookie}"
    );

    // Proxies differ in whether they keep the prefix and the host.
    for (path, host) in [
        ("/kafka/things/a", "Host: ops.example"),
        ("/things/a", "Host: 127.0.0.1"),
    ] {
        let headers = [host, "Origin: https://ops.example", &admitted.cookie()];
        let changed =
            rest_of(open(&console, &format!("POST {path}"), &headers, "value=1").await).await;
        assert!(
            changed
                .header("location")
                .unwrap()
                .starts_with("/kafka/things/a?notice="),
            "{changed:?}"
        );
        assert!(
            get(&console, path, &headers)
                .await
                .0
                .contains("\"/kafka/assets/console.css\"")
        );
    }
}

#[tokio::test]
#[expect(clippy::disallowed_methods, reason = "the test writes a key store")]
async fn console_with_a_key_store_speaks_only_tls() {
    let made = rcgen::generate_simple_self_signed(["localhost".to_owned()]).unwrap();
    let store = tempfile::NamedTempFile::new().unwrap();
    std::fs::write(&store, made.signing_key.serialize_pem() + &made.cert.pem()).unwrap();

    let console = start(
        Identity::Operator,
        &format!("ssl.keystore.location={}", store.path().display()),
    );
    assert!(console.url().starts_with("https://"));

    let trust = Some(Store::Pem {
        certificates: made.cert.pem(),
        key: None,
    });
    let socket = TcpByteStream::new(
        TcpStream::connect(console.address()).await.unwrap(),
        console.address(),
    )
    .unwrap();

    let tls = ClientTls::new(&TlsOptions {
        trust,
        ..TlsOptions::default()
    })
    .unwrap();
    let mut stream = tls.connect("localhost", Box::new(socket)).unwrap();
    let form = console.url().split_once('?').unwrap().1;
    let request = format!(
        "POST /login HTTP/1.0\r\nHost: localhost\r\nOrigin: https://localhost\r\n\
         Content-Type: application/x-www-form-urlencoded\r\nContent-Length: {}\r\n\r\n{form}",
        form.len()
    );

    poll_fn(|context| {
        stream.poll_write(
            context,
            &[IoSlice::new(request.as_bytes())],
            WriteHint::Flush,
        )
    })
    .await
    .unwrap();

    let mut bytes = BytesMut::with_capacity(16 * 1024);
    while poll_fn(|context| stream.poll_read(context, &mut bytes, 4096))
        .await
        .is_ok_and(|size| size > 0)
    {}

    assert!(
        Received(String::from_utf8(bytes.into()).unwrap())
            .header("set-cookie")
            .unwrap()
            .ends_with("; Secure")
    );

    let mut plain = Vec::new();
    let _ = open(&console, "GET /login", &[], "")
        .await
        .read_to_end(&mut plain)
        .await;
    assert!(!plain.starts_with(b"HTTP"));
}

#[tokio::test]
async fn forms_are_limited() {
    let console = start(Identity::Operator, "");
    assert_eq!(
        post(&console, "/login", &[], &"a".repeat(64 * 1024 + 1))
            .await
            .status(),
        413
    );

    let cookie = log_in(&console).await.cookie();
    assert_eq!(
        post(
            &console,
            "/things/a",
            &[&cookie],
            &"a".repeat(4 * 1024 * 1024 + 1)
        )
        .await
        .status(),
        413
    );
    assert_eq!(
        post(&console, "/things/a", &[&cookie], &"a&".repeat(100_001))
            .await
            .status(),
        400
    );
}

#[tokio::test]
async fn searches_yield_to_the_broker() {
    let console = start(Identity::Anonymous, "");
    assert!(
        get(&console, "/search", &[])
            .await
            .0
            .contains("yields: true")
    );
}

#[tokio::test]
async fn browser_keeps_an_asset_until_it_changes() {
    let console = start(Identity::Operator, "");
    let known = format!(
        "If-None-Match: {}",
        get(&console, "/assets/console.css", &[])
            .await
            .header("etag")
            .unwrap()
    );

    assert_eq!(
        get(&console, "/assets/console.css", &[&known])
            .await
            .status(),
        304
    );
    assert_eq!(
        get(&console, "/assets/console.js", &[&known])
            .await
            .status(),
        200
    );
    assert_eq!(
        get(&console, "/assets/..%2FCargo.toml", &[]).await.status(),
        404
    );
}

#[tokio::test]
async fn busy_port_that_the_operator_has_chosen_is_an_error() {
    let occupant = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let address = occupant.local_addr().unwrap();
    let start = || {
        let settings = read(&format!("listener={address}")).unwrap();
        Console::start_with(settings, cluster(Identity::Anonymous), routes)
    };
    assert!(matches!(start(), Err(StartError::Listen(..))));

    drop(occupant);

    let console = start().unwrap();
    assert_eq!(console.url(), format!("http://{}/", console.address()));
    assert!(is_unchanged(&console).await);
}

#[test]
fn no_address_has_two_routes() {
    let routes = crate::pages::routes();
    let overlap = |first: &str, second: &str| {
        let mut parts = first.split('/').zip(second.split('/'));
        first.split('/').count() == second.split('/').count()
            && parts
                .all(|(one, other)| one == other || one.starts_with('{') || other.starts_with('{'))
    };

    for (index, route) in routes.iter().enumerate() {
        for other in routes[..index]
            .iter()
            .filter(|other| other.method == route.method)
        {
            assert!(
                !overlap(route.pattern, other.pattern),
                "{} and {}",
                route.pattern,
                other.pattern
            );
        }
    }
}

/// The sources of this crate that contain a word, apart from files of tests.
#[expect(clippy::disallowed_methods, reason = "the test reads the checkout")]
fn sources_with(word: &str, path: &Path) -> Vec<String> {
    if path.is_dir() {
        return path
            .read_dir()
            .unwrap()
            .flat_map(|entry| sources_with(word, &entry.unwrap().path()))
            .collect();
    }

    let text = String::from_utf8(std::fs::read(path).unwrap()).unwrap();
    let is_found = text.contains(word) && !path.ends_with("tests.rs");
    is_found
        .then(|| path.display().to_string())
        .into_iter()
        .collect()
}

#[test]
fn sources_neither_bypass_escaping_nor_resolve_references_nor_start_programs() {
    // Tests run in the folder of their crate.
    assert!(!sources_with("html!", Path::new("src")).is_empty());

    for word in [
        "PreEscaped",
        ".resolved()",
        "sasl.jaas.config",
        "std::process",
    ] {
        assert_eq!(
            sources_with(word, Path::new("src")),
            Vec::<String>::new(),
            "{word}"
        );
    }
}

#[tokio::test]
async fn form_takes_effect_once_however_often_it_is_sent() {
    let console = start(Identity::Anonymous, "");
    let send = |form| post(&console, "/things/a", &[], form);
    let (first, second) = tokio::join!(send("form-id=1&value=x"), send("form-id=1&value=x"));
    assert_eq!(
        [
            first.status(),
            second.status(),
            send("form-id=1&value=x").await.status()
        ],
        [303; 3]
    );

    let page = get(&console, second.header("location").unwrap(), &[])
        .await
        .0;
    assert!(
        page.contains("changes: 1") && page.contains("Changed x."),
        "{page}"
    );

    for other in ["form-id=1&value=y", "form-id=2&value=x"] {
        send(other).await;
    }

    assert!(
        get(&console, "/things/a", &[])
            .await
            .0
            .contains("changes: 3")
    );
}

#[tokio::test]
async fn form_that_has_taken_effect_in_part_is_not_applied_again() {
    let console = start(Identity::Anonymous, "");
    for expected in [424, 409] {
        assert_eq!(
            post(&console, "/things/a", &[], "form-id=1&partial=")
                .await
                .status(),
            expected
        );
    }

    assert!(
        get(&console, "/things/a", &[])
            .await
            .0
            .contains("changes: 1")
    );
}

#[tokio::test]
async fn pages_do_not_wait_for_the_timeouts_of_a_cluster_that_hangs() {
    let silent = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let mut properties = Properties::default();
    properties.set(
        "bootstrap.servers",
        &silent.local_addr().unwrap().to_string(),
    );

    let cluster = ClusterAccess::new(properties, Identity::Anonymous, None);
    let console = Console::start_with(
        read("listener=127.0.0.1:0").unwrap(),
        cluster,
        crate::pages::routes,
    )
    .unwrap();

    let (topics, overview) = tokio::join!(
        get(&console, "/topics", &[]),
        get(&console, "/overview", &[])
    );
    for page in [topics.0, overview.0] {
        assert!(
            page.contains("No broker has answered within 1.6s") && !page.contains("cannot reach"),
            "{page}"
        );
    }
}

#[tokio::test]
async fn browser_gets_the_frame_of_a_page_that_hangs() {
    let console = start(Identity::Anonymous, "");
    let mut stream = open(&console, "GET /late", &["Accept: text/html"], "").await;
    let mut beginning = Vec::new();
    while !String::from_utf8_lossy(&beginning).contains("Waiting for the cluster") {
        assert!(stream.read_buf(&mut beginning).await.unwrap() > 0);
    }

    post(&console, "/things/a", &[], "value=x").await;

    let rest = rest_of(stream).await.0;
    assert!(
        rest.contains(r#"data-status="404""#) && rest.contains("at last"),
        "{rest}"
    );
}

#[tokio::test]
async fn visitor_cannot_choose_the_address_by_which_failed_logins_count() {
    let console = start(
        Identity::Viewer(vec![dohle_security::SaslMechanism::Plain]),
        "proxy.url=http://localhost",
    );
    for (number, expected) in [400, 400, 400, 400, 400, 429].into_iter().enumerate() {
        let header = format!("X-Forwarded-For: 192.0.2.{number}");
        assert_eq!(
            post(&console, "/login", &[&header], "user=alice&password=%00")
                .await
                .status(),
            expected
        );
    }
}

#[tokio::test]
async fn failed_logins_behind_a_proxy_count_for_the_address_that_it_reports() {
    let identity = Identity::Viewer(vec![dohle_security::SaslMechanism::Plain]);
    let console = start(
        identity,
        "proxy.url=http://localhost\nproxy.reports.address=true",
    );

    // No broker is asked about a password with this character.
    let status = async |header| {
        post(&console, "/login", &[header], "user=alice&password=%00")
            .await
            .status()
    };

    for _ in 0..5 {
        assert_eq!(status("X-Forwarded-For: 192.0.2.1").await, 400);
    }

    assert_eq!(status("X-Forwarded-For: 192.0.2.2, 192.0.2.1").await, 429);
    assert_eq!(status("X-Forwarded-For: 192.0.2.2").await, 400);
}
