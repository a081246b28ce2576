//! A cluster whose nodes and clients all log in with tokens that expire within seconds, from the service in `issuer/`.

use std::fs;
use std::process::Command;

use anyhow::{Context, Result, ensure};
use dohle_integration_tests::broker::binary;
use dohle_integration_tests::cache::made_once;
use dohle_integration_tests::certificates::Certificates;
use dohle_integration_tests::checkout::package_folder;
use dohle_integration_tests::java::{JvmPermits, classes, java};
use dohle_integration_tests::kafka_tools::{kafka_jars, main_class};
use dohle_integration_tests::nodes::{Node, Nodes, combined};
use dohle_integration_tests::ports::free_port;
use dohle_integration_tests::process::{Running, run_to_end};
use dohle_integration_tests::waiting::{PATIENCE, wait_for};
use libtest_mimic::Trial;

use crate::raw_connection::{RawConnection, frame, header, metadata_request};
use crate::stage::{trial_with_brokers, with_tools};

const CLASSES: &str = "org.apache.kafka.common.security.oauthbearer.OAuthBearer";

pub(crate) fn trials() -> Vec<Trial> {
    vec![trial_with_brokers(
        "oauth::cluster_outlasts_its_tokens_and_keys",
        || with_tools(|_| run()),
    )]
}

struct Realm {
    issuer: Running,
    url: String,
    nodes: Nodes,
}

fn start(arguments: &[&str]) -> Result<Running> {
    let mut command = Command::new(binary()?);
    command.args(arguments);
    Running::start(arguments.join(" "), command)
}

impl Realm {
    fn start() -> Result<Self> {
        let builder = combined(3)?.each(|node| {
            node.set_host("localhost");
            node.listeners[0].name = "CLIENTS";
        });
        let certificates = Certificates::make(builder.folder(), &[], "unused")?;
        let port = free_port();
        let password = fs::read_to_string(certificates.path("localhost/password"))?;
        let jars = kafka_jars()?;
        let class_path = [
            classes("issuer", &[package_folder().join("issuer")], &jars)?,
            jars.join("*"),
        ];

        let rsa_keys = made_once(
            "issuer-keys",
            &[&class_path[0].display().to_string()],
            |folder| {
                let mut generator = java(&class_path);
                generator.arg("RsaKeys").arg(folder);
                run_to_end(generator)
            },
        )?;

        let mut issuer = java(&class_path);
        issuer.arg(format!(
            "-Djavax.net.ssl.keyStore={}",
            certificates.path("localhost/node.p12")
        ));

        issuer.arg(format!(
            "-Djavax.net.ssl.keyStorePassword={}",
            password.trim()
        ));
        issuer
            .arg("Issuer")
            .arg(port.to_string())
            .arg(builder.folder())
            .arg(rsa_keys);

        let issuer = Running::start("issuer", issuer)?;
        let url = format!("https://localhost:{port}");

        let nodes = builder
            .protocol("CLIENTS", "SASL_PLAINTEXT")
            .protocol("CONTROLLER", "SASL_PLAINTEXT")
            .build();
        let mut realm = Self { issuer, url, nodes };
        let settings = realm.node_settings();
        for id in 1..=3 {
            realm.nodes[id].set(&settings);
            realm.nodes.format(id)?;
        }

        // Nodes give up after a minute without tokens, and that time must not include the start of the issuer's JVM.
        realm.issuer.wait_for_line("prepared", PATIENCE)?;

        for id in 1..=3 {
            realm.nodes.spawn(id)?;
            realm.nodes[id].wait_for_log(&["cannot get the keys"])?;
        }

        realm.issuer.write("listen\n")?;
        realm.issuer.wait_for_line("ready", PATIENCE)?;
        realm
            .nodes
            .iter_mut()
            .try_for_each(Node::wait_until_listening)?;

        Ok(realm)
    }

    fn login(&self, prefix: &str, client: &str, scope: &str) -> String {
        format!(
            "{prefix}sasl.jaas.config={CLASSES}LoginModule required clientId={client} clientSecret=\"{client}-secret\" \
             scope={scope} ssl.truststore.type=PEM ssl.truststore.location=\"{}/certificates/trust/ca.pem\";\n\
             {prefix}sasl.login.callback.handler.class={CLASSES}LoginCallbackHandler\n\
             {prefix}sasl.oauthbearer.token.endpoint.url={}/token\n{prefix}sasl.login.refresh.window.factor=0.5\n",
            self.nodes.folder().display(),
            self.url
        )
    }

    /// The settings with which a client signs assertions. They take precedence over its secret.
    fn assertion(&self, prefix: &str, client: &str, algorithm: &str) -> String {
        let key = format!(
            "private.key.file={}/{algorithm}.pem",
            self.nodes.folder().display()
        );
        let lines = format!(
            "{key}\nalgorithm={algorithm}\nclaim.iss={client}\nclaim.sub={client}\nclaim.aud=issuer"
        );

        lines
            .lines()
            .map(|line| format!("{prefix}sasl.oauthbearer.assertion.{line}\n"))
            .collect()
    }

    fn node_settings(&self) -> String {
        let mut text = format!(
            "default.replication.factor=3\nmin.insync.replicas=2\n\
             sasl.enabled.mechanisms=OAUTHBEARER\nsasl.mechanism.inter.broker.protocol=OAUTHBEARER\n\
             sasl.mechanism.controller.protocol=OAUTHBEARER\nsasl.oauthbearer.jwks.endpoint.url={}/keys\n\
             sasl.oauthbearer.expected.issuer=issuer\nsasl.oauthbearer.expected.audience=kafka\n\
             super.users=User:node;User:admin;User:load\n\
             authorizer.class.name=org.apache.kafka.metadata.authorizer.StandardAuthorizer\n",
            self.url
        );

        for prefix in [
            "listener.name.clients.oauthbearer.",
            "listener.name.controller.oauthbearer.",
        ] {
            text += &self.login(prefix, "node", "RS256");
            text += &format!(
                "{prefix}sasl.server.callback.handler.class={CLASSES}ValidatorCallbackHandler\n"
            );
        }

        text + &self.assertion("listener.name.controller.oauthbearer.", "node", "RS256")
    }

    /// The arguments with which a tool logs in.
    fn client(&self, name: &str, scope: &str, more: &str) -> Result<[String; 4]> {
        let file = format!("{}/{name}-{scope}", self.nodes.folder().display());
        let login = self.login("", name, scope);
        fs::write(
            &file,
            format!("security.protocol=SASL_PLAINTEXT\nsasl.mechanism=OAUTHBEARER\n{login}{more}"),
        )?;

        Ok([
            "--bootstrap-server".to_owned(),
            self.nodes[1].address(),
            "--command-config".to_owned(),
            file,
        ])
    }

    fn start_creation(&self, name: &str, scope: &str, more: &str) -> Result<Running> {
        let client = self.client(name, scope, more)?;
        let topic = format!("{name}-{scope}");
        start(
            &[
                ["kafka-topics", "--create", "--topic", &topic],
                client.each_ref().map(String::as_str),
            ]
            .concat(),
        )
    }

    /// Tries to create the topic `NAME-SCOPE`.
    fn expect(&self, name: &str, scope: &str, more: &str, words: &str) -> Result<()> {
        let said = self
            .start_creation(name, scope, more)?
            .finish(PATIENCE)?
            .text();
        ensure!(
            said.contains(words) && !said.contains("-secret"),
            "{name} with {scope}: {said}"
        );

        Ok(())
    }

    /// Logs in with the token that a client has received, and never again.
    fn connect_as(&self, name: &str) -> Result<RawConnection> {
        let prefix = format!("token {name} ");
        let token = self.issuer.wait_for("a token", PATIENCE, |lines| {
            lines
                .iter()
                .find_map(|line| line.strip_prefix(&prefix))
                .map(str::to_owned)
        })?;

        let message = frame(format!("n,,\x01auth=Bearer {token}\x01\x01").as_bytes());
        let mut connection = RawConnection::to(&self.nodes[1].address())?;
        connection.call(&[&header(17, 1)[..], b"\0\x0bOAUTHBEARER"].concat())?;
        connection.call(&[header(36, 1), message].concat())?;
        connection.call(&metadata_request("any"))?;

        Ok(connection)
    }

    fn silence(&mut self, path: &str) -> Result<()> {
        self.issuer.write(&format!("{path}\n"))?;
        self.issuer
            .wait_for_line(&format!("silent {path}"), PATIENCE)
    }

    fn log(&self) -> String {
        self.nodes
            .iter()
            .flat_map(Node::log)
            .collect::<Vec<_>>()
            .join("\n")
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
    load.arg(format!(
        "-Dorg.apache.kafka.sasl.oauthbearer.allowed.urls={}/token",
        realm.url
    ));
    load.arg(main_class("kafka-producer-perf-test")?)
        .args(realm.client("load", "rotating", "")?);

    load.args([
        "--topic",
        "admin-RS256",
        "--num-records",
        "1200",
        "--record-size",
        "100",
        "--throughput",
        "100",
    ]);

    let load = Running::start("load", load)?;

    for algorithm in [
        "RS384", "RS512", "PS256", "PS384", "PS512", "ES256", "ES384", "EdDSA",
    ] {
        realm.expect("admin", algorithm, "", "Created topic")?;
    }

    // Only the subject of the assertions may create topics.
    let jwt_bearer = "sasl.oauthbearer.jwt.retriever.class=org.apache.kafka.common.security.oauthbearer.JwtBearerJwtRetriever";
    realm.expect(
        "signer",
        "RS256",
        &realm.assertion("", "admin", "ES256"),
        "Created topic",
    )?;

    realm.expect(
        "bearer",
        "RS256",
        &(realm.assertion("", "admin", "RS256") + jwt_bearer),
        "Created topic",
    )?;

    let elsewhere = realm
        .assertion("", "admin", "ES256")
        .replace("aud=issuer", "aud=another");
    realm.expect(
        "admin",
        "RS256",
        &elsewhere,
        "401 Unauthorized (invalid_client)",
    )?;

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
    ensure!(
        load.contains("1200 records sent") && !load.contains("AuthenticationException"),
        "{load}"
    );
    ensure!(
        realm.issuer.count_lines("token load") > 1,
        "the key of the load has not changed"
    );

    wait_for("a session to end with its token", PATIENCE, || {
        guest.call(&metadata_request("any")).err()
    })?;

    realm.silence("/keys")?;

    let mut waiting = realm.start_creation("admin", "rotating", "")?;
    realm.expect("load", "RS256", "", "Created topic")?;
    wait_for("a login to give up on the keys", PATIENCE, || {
        realm.log().contains("keys does not answer").then_some(())
    })?;

    ensure!(
        waiting.is_running(),
        "a token that may be valid was refused for good: {}",
        waiting.last_words()
    );

    realm.silence("/token")?;
    realm.expect(
        "admin",
        "RS256",
        "sasl.login.read.timeout.ms=200",
        "timed out",
    )?;

    let log = realm.log();
    ensure!(
        log.contains("expected.audience") && !log.contains("-secret") && !log.contains("eyJ"),
        "a reason is missing, or a secret is logged"
    );

    Ok(())
}
