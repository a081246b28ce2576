//! A cluster whose nodes and clients all log in with tokens that expire within seconds, from the service in `issuer/`.

use std::fs;
use std::process::Command;

use anyhow::{Context, Result, ensure};
use dohle_integration_tests::broker::{binary, wait_until_listening};
use dohle_integration_tests::checkout::package_folder;
use dohle_integration_tests::java::{JvmPermits, java};
use dohle_integration_tests::kafka_tools::{kafka_jars, main_class};
use dohle_integration_tests::ports::free_port;
use dohle_integration_tests::process::{Running, said};
use dohle_integration_tests::waiting::{PATIENCE, wait_for};
use libtest_mimic::Trial;
use tempfile::TempDir;

use crate::command_line::CLUSTER;
use crate::raw_connection::{RawConnection, frame, header, metadata_request};
use crate::stage::{trial_with_brokers, with_tools};

const CLASSES: &str = "org.apache.kafka.common.security.oauthbearer.OAuthBearer";

pub(crate) fn trials() -> Vec<Trial> {
    vec![trial_with_brokers("oauth::cluster_outlasts_its_tokens_and_keys", || with_tools(|_| run()))]
}

struct Realm {
    nodes: Vec<Running>,
    issuer: Running,
    url: String,
    bootstrap: String,
    folder: TempDir,
}

fn start(arguments: &[&str]) -> Result<Running> {
    let mut command = Command::new(binary()?);
    command.args(arguments);
    Running::start(arguments.join(" "), command)
}

impl Realm {
    fn start() -> Result<Self> {
        let (folder, port) = (TempDir::with_prefix("dohle-test-")?, free_port());
        let certificates = format!("{}/certificates", folder.path().display());
        said(&binary()?.display().to_string(), &["certificates", "--out", &certificates, "--node", "localhost"])?;
        let password = fs::read_to_string(format!("{certificates}/localhost/password"))?;
        let mut issuer = java(&[kafka_jars()?.join("*")]);
        issuer.arg(format!("-Djavax.net.ssl.keyStore={certificates}/localhost/node.p12"));
        issuer.arg(format!("-Djavax.net.ssl.keyStorePassword={}", password.trim()));
        issuer.arg(package_folder().join("issuer/Issuer.java")).arg(port.to_string());
        let (issuer, url) = (Running::start("issuer", issuer)?, format!("https://localhost:{port}"));
        let ports = [(); 3].map(|()| (free_port(), free_port()));
        let mut realm = Self { nodes: Vec::new(), issuer, url, bootstrap: format!("localhost:{}", ports[0].0), folder };
        // The nodes are faster than the issuer, and have to wait for it.
        let voters: Vec<_> = ports.iter().zip(1..).map(|((_, port), id)| format!("{id}@localhost:{port}")).collect();
        for (ports, id) in ports.into_iter().zip(1..) {
            realm.start_node(id, ports, &voters.join(","))?;
        }
        realm.issuer.wait_for_line("ready", PATIENCE)?;
        for ((port, _), node) in ports.into_iter().zip(&mut realm.nodes) {
            wait_until_listening(node, port)?;
        }
        Ok(realm)
    }

    fn login(&self, prefix: &str, client: &str, scope: &str) -> String {
        format!(
            "{prefix}sasl.jaas.config={CLASSES}LoginModule required clientId={client} clientSecret=\"{client}-secret\" \
             scope={scope} ssl.truststore.type=PEM ssl.truststore.location=\"{}/certificates/trust/ca.pem\";\n\
             {prefix}sasl.login.callback.handler.class={CLASSES}LoginCallbackHandler\n\
             {prefix}sasl.oauthbearer.token.endpoint.url={}/token\n{prefix}sasl.login.refresh.window.factor=0.5\n",
            self.folder.path().display(),
            self.url
        )
    }

    fn start_node(&mut self, id: usize, (port, controller): (u16, u16), voters: &str) -> Result<()> {
        let data = format!("{}/{id}", self.folder.path().display());
        let mut text = format!(
            "node.id={id}\nprocess.roles=broker,controller\nlog.dirs={data}\nmonitoring.listener=\n\
             listeners=CLIENTS://localhost:{port},CONTROLLER://localhost:{controller}\ncontroller.quorum.voters={voters}\n\
             controller.listener.names=CONTROLLER\ninter.broker.listener.name=CLIENTS\ndefault.replication.factor=3\n\
             listener.security.protocol.map=CLIENTS:SASL_PLAINTEXT,CONTROLLER:SASL_PLAINTEXT\nmin.insync.replicas=2\n\
             sasl.enabled.mechanisms=OAUTHBEARER\nsasl.mechanism.inter.broker.protocol=OAUTHBEARER\n\
             sasl.mechanism.controller.protocol=OAUTHBEARER\nsasl.oauthbearer.jwks.endpoint.url={}/keys\n\
             sasl.oauthbearer.expected.audience=kafka\nsuper.users=User:node;User:admin;User:load\n\
             authorizer.class.name=org.apache.kafka.metadata.authorizer.StandardAuthorizer\n",
            self.url
        );
        for prefix in ["listener.name.clients.oauthbearer.", "listener.name.controller.oauthbearer."] {
            text += &self.login(prefix, "node", "RS256");
            text += &format!("{prefix}sasl.server.callback.handler.class={CLASSES}ValidatorCallbackHandler\n");
        }
        let file = format!("{data}.properties");
        fs::write(&file, text)?;
        start(&["storage", "format", "-c", &file, "-t", CLUSTER])?.succeed(PATIENCE)?;
        self.nodes.push(start(&["server", &file])?);
        Ok(())
    }

    /// The arguments with which a tool logs in.
    fn client(&self, name: &str, scope: &str, more: &str) -> Result<[String; 4]> {
        let (file, login) = (format!("{}/{name}-{scope}", self.folder.path().display()), self.login("", name, scope));
        fs::write(&file, format!("security.protocol=SASL_PLAINTEXT\nsasl.mechanism=OAUTHBEARER\n{login}{more}"))?;
        Ok(["--bootstrap-server".to_owned(), self.bootstrap.clone(), "--command-config".to_owned(), file])
    }

    fn start_creation(&self, name: &str, scope: &str, more: &str) -> Result<Running> {
        let (client, topic) = (self.client(name, scope, more)?, format!("{name}-{scope}"));
        start(&[["kafka-topics", "--create", "--topic", &topic], client.each_ref().map(String::as_str)].concat())
    }

    /// Tries to create the topic `NAME-SCOPE`.
    fn expect(&self, name: &str, scope: &str, more: &str, words: &str) -> Result<()> {
        let said = self.start_creation(name, scope, more)?.finish(PATIENCE)?.text();
        ensure!(said.contains(words) && !said.contains("-secret"), "{name} with {scope}: {said}");
        Ok(())
    }

    /// Logs in with the token that a client has received, and never again.
    fn connect_as(&self, name: &str) -> Result<RawConnection> {
        let prefix = format!("token {name} ");
        let token = self.issuer.wait_for("a token", PATIENCE, |lines| {
            lines.iter().find_map(|line| line.strip_prefix(&prefix)).map(str::to_owned)
        })?;
        let message = frame(format!("n,,\x01auth=Bearer {token}\x01\x01").as_bytes());
        let mut connection = RawConnection::to(&self.bootstrap)?;
        connection.call(&[&header(17, 1)[..], b"\0\x0bOAUTHBEARER"].concat())?;
        connection.call(&[header(36, 1), message].concat())?;
        connection.call(&metadata_request("any"))?;
        Ok(connection)
    }

    fn silence(&mut self, path: &str) -> Result<()> {
        self.issuer.write(&format!("{path}\n"))?;
        self.issuer.wait_for_line(&format!("silent {path}"), PATIENCE)
    }

    fn log(&self) -> String {
        self.nodes.iter().flat_map(|node| [node.output(), node.errors()]).flatten().collect::<Vec<_>>().join("\n")
    }
}

fn run() -> Result<()> {
    let _permits = JvmPermits::acquire(2);
    let mut realm = Realm::start()?;
    play(&mut realm).with_context(|| realm.log())
}

fn play(realm: &mut Realm) -> Result<()> {
    realm.expect("admin", "RS256", "", "Created topic")?;
    let mut load = java(&[kafka_jars()?.join("*")]);
    load.arg(format!("-Dorg.apache.kafka.sasl.oauthbearer.allowed.urls={}/token", realm.url));
    load.arg(main_class("kafka-producer-perf-test")?).args(realm.client("load", "rotating", "")?);
    load.args(["--topic", "admin-RS256", "--num-records", "6000", "--record-size", "100", "--throughput", "500"]);
    let load = Running::start("load", load)?;
    for algorithm in ["RS384", "RS512", "PS256", "PS384", "PS512", "ES256", "ES384", "EdDSA"] {
        realm.expect("admin", algorithm, "", "Created topic")?;
    }
    realm.expect("guest", "RS256", "", "uthorization failed")?;
    let mut guest = realm.connect_as("guest")?;
    realm.expect("stranger", "RS256", "", r#"{"status":"invalid_token"}"#)?;
    realm.expect(
        "admin",
        "RS256",
        "sasl.oauthbearer.client.credentials.client.secret=wrong-secret",
        "401 Unauthorized (invalid_client)",
    )?;
    let load = load.succeed(PATIENCE)?.text();
    ensure!(load.contains("6000 records sent") && !load.contains("AuthenticationException"), "{load}");
    ensure!(realm.issuer.count_lines("token load") > 1, "the key of the load has not changed");

    wait_for("a session to end with its token", PATIENCE, || guest.call(&metadata_request("any")).err())?;

    realm.silence("/keys")?;
    let mut waiting = realm.start_creation("admin", "rotating", "")?;
    realm.expect("load", "RS256", "", "Created topic")?;
    wait_for("a login to give up on the keys", PATIENCE, || {
        realm.log().contains("keys does not answer").then_some(())
    })?;
    ensure!(waiting.is_running(), "a token that may be valid was refused for good: {}", waiting.last_words());
    realm.silence("/token")?;
    realm.expect("admin", "RS256", "sasl.login.read.timeout.ms=200", "timed out")?;
    let log = realm.log();
    ensure!(
        log.contains("expected.audience") && !log.contains("-secret") && !log.contains("eyJ"),
        "a reason is missing, or a secret is logged"
    );
    Ok(())
}
