//! Who gets into the console, and as whom: in a secured node, and in `dohle console`. No browser is needed.

use std::fs;
use std::io::{Read, Write};
use std::net::{TcpListener, TcpStream};
use std::process::Command;
use std::time::Duration;

use anyhow::{Context, Result, ensure};
use dohle_integration_tests::broker::binary;
use dohle_integration_tests::certificates::Certificates;
use dohle_integration_tests::nodes::{Nodes, Purpose, Quorum, combined, single};
use dohle_integration_tests::process::Running;
use dohle_integration_tests::waiting::{PATIENCE, wait_for};
use libtest_mimic::{Completion, Trial};
use rustix::process::Signal;

use crate::stage::trial_with_brokers;

/// A password that would end a JAAS option, or name a file, if it were ever parsed.
const ODD_PASSWORD: &str = "a\"; ${file:/nonexistent:key} \\";
/// An unsigned token with the claims `{"sub":"carol","exp":4102444800}`.
const TOKEN: &str = "eyJhbGciOiJub25lIn0.eyJzdWIiOiJjYXJvbCIsImV4cCI6NDEwMjQ0NDgwMH0.";
const MODULES: &str = "org.apache.kafka.common.security";

pub(crate) fn trials() -> Vec<Trial> {
    let trial = |name: &str, body: fn() -> Result<()>| {
        trial_with_brokers(format!("console_access::{name}"), move || {
            body().map(|()| Completion::Completed)
        })
    };

    vec![
        trial(
            "viewers_have_their_own_rights",
            viewers_have_their_own_rights,
        ),
        trial(
            "command_config_lends_its_account_or_asks_for_one",
            command_config_lends_its_account_or_asks_for_one,
        ),
        trial(
            "node_runs_without_a_console_that_is_busy_or_unprotected",
            node_runs_without_a_console_that_is_busy_or_unprotected,
        ),
        trial(
            "session_of_a_deleted_user_ends",
            session_of_a_deleted_user_ends,
        ),
        trial(
            "page_does_not_wait_for_a_hung_cluster",
            page_does_not_wait_for_a_hung_cluster,
        ),
    ]
}

/// A browser with at most one cookie.
struct Visitor {
    address: String,
    cookie: String,
}

impl Visitor {
    /// `line` ends with the address of a console.
    fn of(line: &str) -> Result<Self> {
        let address = line
            .split_once("http://")
            .and_then(|(_, rest)| rest.split('/').next())
            .context(line.to_owned())?;

        Ok(Self {
            address: address.to_owned(),
            cookie: String::new(),
        })
    }

    /// Returns the status and the whole response.
    fn send(&mut self, request: &str, form: &[(&str, &str)]) -> Result<(u16, String)> {
        let encoded = |text: &str| {
            text.bytes()
                .map(|byte| format!("%{byte:02X}"))
                .collect::<String>()
        };
        let form = form
            .iter()
            .map(|(name, value)| format!("{name}={}", encoded(value)))
            .collect::<Vec<_>>()
            .join("&");

        let Self { address, cookie } = &*self;
        let text = format!(
            "{request} HTTP/1.0\r\nHost: {address}\r\nOrigin: http://{address}\r\nCookie: {cookie}\r\n\
             Content-Type: application/x-www-form-urlencoded\r\nContent-Length: {}\r\n\r\n{form}",
            form.len()
        );
        let mut stream = TcpStream::connect(address)?;
        stream.set_read_timeout(Some(PATIENCE))?;
        stream.write_all(text.as_bytes())?;

        let mut response = String::new();
        stream.read_to_string(&mut response)?;

        if let Some(cookie) = response
            .lines()
            .find_map(|line| line.strip_prefix("set-cookie: ")?.split(';').next())
        {
            cookie.clone_into(&mut self.cookie);
        }

        Ok((
            response.split(' ').nth(1).context("no status")?.parse()?,
            response,
        ))
    }

    fn log_in(&mut self, mechanism: &str, user: &str, password: &str) -> Result<u16> {
        Ok(self
            .send(
                "POST /login",
                &[
                    ("mechanism", mechanism),
                    ("user", user),
                    ("password", password),
                ],
            )?
            .0)
    }

    fn sees_the_topic(&mut self) -> Result<bool> {
        let (status, page) = self.send("GET /topics", &[])?;
        ensure!(status == 200, "{page}");
        Ok(page.contains("salaries"))
    }
}

fn dohle(arguments: &[&str]) -> Result<Running> {
    let mut command = Command::new(binary()?);
    command.args(arguments);
    Running::start(format!("dohle {}", arguments[0]), command)
}

/// A node with a console and the topic `salaries`, which only `admin` may see. The node itself is the super user
/// `ANONYMOUS`. Returns the properties of a client of the listener `USERS`, too, without an account.
fn secured_node() -> Result<(Nodes, String)> {
    let builder =
        combined(1)?
            .quorum(Quorum::Standalone)
            .listener("USERS", "SASL_SSL", Purpose::Clients);
    let certificates = Certificates::make(builder.folder(), &[], "unused")?;
    let settings = format!(
        "console.listener=127.0.0.1:0\n\
         authorizer.class.name=org.apache.kafka.metadata.authorizer.StandardAuthorizer\n\
         super.users=User:admin;User:ANONYMOUS\n\
         listener.name.users.sasl.enabled.mechanisms=SCRAM-SHA-512,PLAIN,OAUTHBEARER\n\
         listener.name.users.scram-sha-512.sasl.jaas.config={MODULES}.scram.ScramLoginModule required;\n\
         listener.name.users.plain.sasl.jaas.config={MODULES}.plain.PlainLoginModule required user_admin=\"admin-secret\";\n\
         listener.name.users.oauthbearer.sasl.jaas.config={MODULES}.oauthbearer.OAuthBearerLoginModule required;\n\
         listener.name.users.oauthbearer.sasl.server.callback.handler.class=\
         {MODULES}.oauthbearer.internals.unsecured.OAuthBearerUnsecuredValidatorCallbackHandler\n{}",
        certificates.node_settings()?
    );

    let bob = format!("SCRAM-SHA-512=[name=bob,password={ODD_PASSWORD}]");
    let nodes = builder
        .settings(&settings)
        .format_options(&["--add-scram", &bob])
        .start()?;
    dohle(&[
        "kafka-topics",
        "--bootstrap-server",
        &nodes.bootstrap(),
        "--create",
        "--topic",
        "salaries",
    ])?
    .succeed(PATIENCE)?;

    Ok((
        nodes,
        format!(
            "security.protocol=SASL_SSL\n{}\n",
            certificates.trust_settings()?
        ),
    ))
}

fn viewers_have_their_own_rights() -> Result<()> {
    let (mut nodes, _) = secured_node()?;
    let line = nodes[1].wait_for_log(&["the console is at"])?;
    let [mut admin, mut bob, mut carol, mut guesser] =
        [(); 4].map(|()| Visitor::of(&line).expect("an address"));
    ensure!(guesser.send("GET /topics", &[])?.0 == 303);
    ensure!(admin.log_in("PLAIN", "admin", "admin-secret")? == 303 && admin.sees_the_topic()?);
    ensure!(bob.log_in("SCRAM-SHA-512", "bob", ODD_PASSWORD)? == 303 && !bob.sees_the_topic()?);
    ensure!(
        carol
            .send(
                "POST /login",
                &[("mechanism", "OAUTHBEARER"), ("bearer", "a.b.c")]
            )?
            .0
            == 401
    );
    ensure!(
        carol
            .send(
                "POST /login",
                &[("mechanism", "OAUTHBEARER"), ("bearer", TOKEN)]
            )?
            .0
            == 303
    );
    ensure!(!carol.sees_the_topic()? && carol.send("GET /topics", &[])?.1.contains("carol"));

    ensure!(guesser.log_in("SCRAM-SHA-256", "bob", "guess")? == 400);
    ensure!(
        guesser
            .send(
                "GET /login?mechanism=PLAIN&user=admin&password=admin-secret",
                &[]
            )?
            .0
            == 200
    );

    for _ in 0..5 {
        ensure!(guesser.log_in("PLAIN", "admin", "guess")? == 401);
    }

    ensure!(guesser.log_in("PLAIN", "admin", "admin-secret")? == 429 && guesser.cookie.is_empty());
    ensure!(admin.sees_the_topic()?);

    let log = nodes[1].whole_log().join("\n");
    ensure!(
        ["admin-secret", "nonexistent", TOKEN]
            .iter()
            .all(|secret| !log.contains(secret)),
        "{log}"
    );

    nodes[1].stop()
}

fn command_config_lends_its_account_or_asks_for_one() -> Result<()> {
    let (mut nodes, client) = secured_node()?;
    let file = nodes.folder().join("client.properties");
    let broker = nodes[1].listener("USERS")?.address();
    let start = |properties: &str| {
        fs::write(&file, properties)?;

        let console = dohle(&[
            "console",
            "-b",
            &broker,
            "-c",
            &file.display().to_string(),
            "--listen",
            "127.0.0.1:0",
        ])?;

        let line = console.wait_for("the address", PATIENCE, |lines| lines.first().cloned())?;
        anyhow::Ok((console, line))
    };

    let account = format!(
        "{MODULES}.plain.PlainLoginModule required username=admin password=\"admin-secret\";"
    );
    let (console, line) = start(&format!(
        "{client}sasl.mechanism=PLAIN\nsasl.jaas.config={account}"
    ))?;
    let mut visitor = Visitor::of(&line)?;
    ensure!(
        visitor.send("GET /topics", &[])?.0 == 303
            && visitor.log_in("PLAIN", "admin", "admin-secret")? == 401
    );

    visitor.send(
        &format!("GET /login?{}", line.split_once('?').context("no token")?.1),
        &[],
    )?;
    ensure!(visitor.sees_the_topic()?);

    console.terminate();
    console.succeed(PATIENCE)?;

    let (_console, line) = start(&format!("{client}default.api.timeout.ms=3000"))?;
    let mut visitor = Visitor::of(&line)?;
    ensure!(!line.contains("token") && visitor.send("GET /topics", &[])?.0 == 303);
    ensure!(
        visitor.log_in("SCRAM-SHA-512", "bob", ODD_PASSWORD)? == 303
            && !visitor.sees_the_topic()?
    );

    // The session ends when a new connection shows that its password no longer works.
    let change = [
        "--alter",
        "--user",
        "bob",
        "--add-config",
        "SCRAM-SHA-512=[password=new]",
    ];

    dohle(
        &[
            &["kafka-configs", "--bootstrap-server", &nodes.bootstrap()],
            &change[..],
        ]
        .concat(),
    )?
    .succeed(PATIENCE)?;

    nodes[1].stop()?;
    let (status, page) = visitor.send("GET /topics", &[])?;
    ensure!(
        status == 503 && page.contains(&format!("cannot connect to {broker}")),
        "{page}"
    );

    nodes.start(1)?;
    ensure!(visitor.send("GET /topics", &[])?.0 == 303);
    ensure!(visitor.log_in("SCRAM-SHA-512", "bob", "new")? == 303);

    Ok(())
}

fn page_does_not_wait_for_a_hung_cluster() -> Result<()> {
    let nodes = single()?.start()?;
    let console = dohle(&[
        "console",
        "-b",
        &nodes.bootstrap(),
        "--listen",
        "127.0.0.1:0",
    ])?;

    let mut visitor =
        Visitor::of(&console.wait_for("the address", PATIENCE, |lines| lines.first().cloned())?)?;
    let mut await_page = |status: u16, text: &str| {
        let is_expected = |page: &(u16, String)| page.0 == status && page.1.contains(text);
        wait_for(text, PATIENCE, || {
            visitor.send("GET /topics", &[]).ok().filter(is_expected)
        })
        .map(|page| page.1)
    };

    await_page(200, "Topics")?;
    nodes[1].signal(Signal::STOP)?;

    let page = await_page(
        503,
        "No broker has answered within 1.6s. Check that a broker runs at",
    );
    nodes[1].signal(Signal::CONT)?;
    ensure!(
        !page?.contains("cannot reach a broker"),
        "the page has waited for a new connection as well"
    );

    await_page(200, "Topics").map(drop)
}

fn node_runs_without_a_console_that_is_busy_or_unprotected() -> Result<()> {
    let occupant = TcpListener::bind("127.0.0.1:0")?;
    for (listener, reason) in [
        (
            occupant.local_addr()?.to_string(),
            "the console cannot listen",
        ),
        ("0.0.0.0:0".to_owned(), "without TLS"),
    ] {
        let nodes = single()?
            .settings(&format!("console.listener={listener}"))
            .start()?;
        nodes[1].wait_for_log(&["ERROR", "there is no console", reason])?;
        nodes[1].wait_for_log(&["ready"])?;

        let status = dohle(&["status", "-b", &nodes.bootstrap()])?.finish(PATIENCE)?;
        ensure!(status.text().contains("[port-closed]"), "{status:?}");

        let alone = dohle(&["console", "-b", &nodes.bootstrap(), "--listen", &listener])?;
        let said = alone.finish(PATIENCE)?;
        ensure!(
            said.status.code() == Some(1) && said.text().contains(reason),
            "{said:?}"
        );
    }

    Ok(())
}

/// The viewer's connections stay open, and the brokers would go on serving them.
fn session_of_a_deleted_user_ends() -> Result<()> {
    let (nodes, _) = secured_node()?;
    let line = nodes[1].wait_for_log(&["the console is at"])?;
    let [mut admin, mut bob] = [(); 2].map(|()| Visitor::of(&line).expect("an address"));
    ensure!(admin.log_in("PLAIN", "admin", "admin-secret")? == 303);
    ensure!(bob.log_in("SCRAM-SHA-512", "bob", ODD_PASSWORD)? == 303 && !bob.sees_the_topic()?);

    let deletion = [
        "--alter",
        "--user",
        "bob",
        "--delete-config",
        "SCRAM-SHA-512",
    ];
    let address = nodes.bootstrap();
    dohle(
        &[
            &["kafka-configs", "--bootstrap-server", &address],
            &deletion[..],
        ]
        .concat(),
    )?
    .succeed(PATIENCE)?;

    let words = ["no longer accept a viewer", "bob"];
    nodes[1]
        .process()?
        .wait_for_error(&words, Duration::from_secs(60) + PATIENCE)?;
    ensure!(bob.send("GET /topics", &[])?.0 == 303 && admin.sees_the_topic()?);

    Ok(())
}
