//! The pages of a console whose registry is simulated, and whose broker is silent.

use dohle_client::Properties;
use dohle_seams::Environment;
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::net::{TcpListener, TcpStream};
use tokio::runtime::Handle;

use super::subjects::MARKUP;
use super::*;
use crate::{ClusterAccess, Console, Identity, Settings};

const ESCAPED_MARKUP: &str = "&lt;img src=x&gt;";

struct Site {
    console: Console,
    servers: Arc<Servers>,
    _broker: TcpListener,
}

impl Site {
    async fn start(registry_url: &str) -> Self {
        let property = |name: &str| match name {
            "console.listener" => Some("127.0.0.1:0".to_owned()),
            "console.schema.registry.url" => Some(registry_url.to_owned()),
            _ => None,
        };

        let servers = Arc::<Servers>::default();
        let environment = Environment::live(Handle::current(), Handle::current());
        let settings = Settings::read(&property, Arc::clone(&servers) as _, environment).unwrap();
        let broker = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let mut properties = Properties::default();
        properties.set(
            "bootstrap.servers",
            &broker.local_addr().unwrap().to_string(),
        );

        let cluster = ClusterAccess::new(properties, Identity::Anonymous, None);
        Self {
            console: Console::start(settings, cluster).unwrap(),
            servers,
            _broker: broker,
        }
    }

    /// Checks the status and parts of the page, and returns it. `request` is a method and a path.
    async fn expect(&self, request: &str, form: &str, status: u16, parts: &[&str]) -> String {
        let headers = "Host: localhost\r\nOrigin: http://localhost\r\nConnection: close\r\n\
                       Content-Type: application/x-www-form-urlencoded";
        let text = format!(
            "{request} HTTP/1.1\r\n{headers}\r\nContent-Length: {}\r\n\r\n{form}",
            form.len()
        );
        let mut stream = TcpStream::connect(self.console.address()).await.unwrap();
        stream.write_all(text.as_bytes()).await.unwrap();

        let mut page = String::new();
        stream.read_to_string(&mut page).await.unwrap();
        assert!(
            page.starts_with(&format!("HTTP/1.1 {status} ")),
            "{request}: {page}"
        );
        assert!(
            !page.contains(MARKUP) && !page.contains("secret"),
            "{request}: {page}"
        );

        for part in parts {
            assert!(page.contains(part), "{request} lacks {part}: {page}");
        }

        page
    }
}

#[tokio::test]
async fn many_subjects_are_searched_and_paged() {
    let site = Site::start("http://registry").await;
    let first = site
        .expect(
            "GET /schemas",
            "",
            200,
            &["1,000 in all", ESCAPED_MARKUP, ">Schemas</a>"],
        )
        .await;

    assert!(first.len() < 20_000);

    site.expect(
        "GET /schemas?q=C-0009&page=2",
        "",
        200,
        &["51–100 of 100", "topic-000950-value"],
    )
    .await;
}

#[tokio::test]
async fn a_subject_leads_to_its_versions_and_their_difference() {
    let site = Site::start("http://registry").await;
    let subject = [
        "FULL_TRANSITIVE",
        "READONLY",
        "/schemas/orders-value/difference?from=1&amp;to=3",
        ESCAPED_MARKUP,
    ];

    site.expect("GET /schemas/orders-value", "", 200, &subject)
        .await;

    let version = ["Version 3", ">43<", "/schemas/Line/versions/1"];
    site.expect(
        "GET /schemas/orders-value/versions/latest",
        "",
        200,
        &version,
    )
    .await;

    let difference = [
        "&quot;count&quot;,</del>",
        "&quot;line&quot;,</ins>",
        "+ Line: Line, version 1",
    ];
    site.expect(
        "GET /schemas/orders-value/difference?from=1&to=3",
        "",
        200,
        &difference,
    )
    .await;

    let topic = ["href=\"/schemas/orders-value\"", "There is no subject"];
    site.expect("GET /topics/orders/subjects", "", 200, &topic)
        .await;

    assert!(
        site.servers
            .requests
            .lock()
            .iter()
            .all(|request| request.starts_with("registry GET "))
    );
}

#[tokio::test]
async fn each_failure_has_a_page_that_names_it() {
    let site = Site::start("http://registry").await;
    site.expect(
        "GET /schemas/locked",
        "",
        403,
        &["401 Unauthorized", "credentials"],
    )
    .await;

    site.expect("GET /schemas/forbidden", "", 403, &["403 Forbidden"])
        .await;

    site.expect(
        "GET /schemas/%3Cimg%20src=x%3E",
        "",
        404,
        &["no subject", ESCAPED_MARKUP],
    )
    .await;

    site.expect(
        "GET /schemas/orders-value/versions/2",
        "",
        404,
        &["no version 2"],
    )
    .await;

    site.expect(
        "GET /schemas/orders-value/difference?from=0&to=1",
        "",
        400,
        &["neither a number"],
    )
    .await;

    let site = Site::start("http://down").await;
    site.expect(
        "GET /schemas",
        "",
        502,
        &["The schema registry is not available", "connection refused"],
    )
    .await;

    site.expect(
        "GET /topics/orders/subjects",
        "",
        200,
        &["The subjects are unknown"],
    )
    .await;
}

#[tokio::test]
async fn without_a_registry_nothing_offers_schemas() {
    let site = Site::start("").await;
    let page = site
        .expect("GET /schemas", "", 404, &["no schema registry"])
        .await;
    assert!(!page.contains(">Schemas</a>"));

    let form = site
        .expect(
            "POST /topics/orders/produce",
            "value-format=schema",
            404,
            &["no schema registry"],
        )
        .await;

    assert!(!form.contains("JSON with a schema"));
}

#[tokio::test]
async fn json_that_does_not_fit_its_schema_comes_back_with_the_reason() {
    let site = Site::start("http://registry").await;
    for (form, status, parts) in [
        (
            "value-format=schema&value={}",
            400,
            &["version 3 of the subject &quot;orders-value&quot;", "line"][..],
        ),
        (
            "value-format=schema&value-version=1&value={}",
            400,
            &["version 1 of", "count", "value=\"1\""],
        ),
        (
            "key-format=schema&key={}",
            404,
            &["not written", "no subject &quot;orders-key&quot;"],
        ),
        (
            "key-format=schema&key-subject=names&key=[1]",
            400,
            &["#/0 must have the type string"],
        ),
        (
            "value-format=schema&value-subject=:.other:count&value=1",
            400,
            &["not written", "would not take the id 1"],
        ),
        ("value-subject=names&value=[]", 400, &["Empty these fields"]),
    ] {
        site.expect("POST /topics/orders/produce", form, status, parts)
            .await;
    }
}
