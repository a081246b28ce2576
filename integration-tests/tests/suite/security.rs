//! Nodes with the settings of a secured Kafka: TLS, SASL and access rules, with Kafka's own tools as clients.

use std::fs;
use std::time::Duration;

use anyhow::{Context, Result, ensure};
use dohle_integration_tests::certificates::Certificates;
use dohle_integration_tests::java::JvmPermits;
use dohle_integration_tests::kafka_tools::KafkaTools;
use dohle_integration_tests::nodes::{Builder, Node, Nodes, Purpose, Quorum, combined};
use dohle_integration_tests::process::Finished;
use dohle_integration_tests::waiting::PATIENCE;
use libtest_mimic::Trial;

use crate::stage::{trial_with_brokers, with_tools};

const ADMIN: &str = "SCRAM-SHA-512=[name=admin,password=admin-secret]";
const BOB: &str = "SCRAM-SHA-512=[name=bob,password=bob-secret]";

pub(crate) fn trials() -> Vec<Trial> {
    vec![
        trial_with_brokers("security::users_may_do_what_rules_allow", || {
            with_tools(users_may_do_what_rules_allow)
        }),
        trial_with_brokers("security::cluster_renews_its_sessions", || {
            with_tools(cluster_renews_its_sessions)
        }),
    ]
}

/// Nodes with certificates from `dohle certificates`.
struct Secured {
    nodes: Nodes,
    certificates: Certificates,
}

impl Secured {
    /// Starts nodes whose clients and brokers use the listener `CLIENTS` with this protocol.
    fn start(builder: Builder, protocol: &'static str) -> Result<Self> {
        let certificates = Certificates::make(builder.folder(), &[], "carol")?;
        let login = |listener: &str, mechanism: &str, module: &str, more: &str| {
            format!(
                "listener.name.{listener}.{mechanism}.sasl.jaas.config=org.apache.kafka.common.security.{module} required \
                 username=\"admin\" password=\"admin-secret\"{more};\n"
            )
        };

        let scram = "scram.ScramLoginModule";
        let settings = format!(
            "group.initial.rebalance.delay.ms=0\n\
             sasl.mechanism.inter.broker.protocol=SCRAM-SHA-512\nsasl.mechanism.controller.protocol=SCRAM-SHA-512\n\
             sasl.enabled.mechanisms=SCRAM-SHA-512,PLAIN\nlistener.name.controller.sasl.enabled.mechanisms=SCRAM-SHA-512\n\
             authorizer.class.name=org.apache.kafka.metadata.authorizer.StandardAuthorizer\nsuper.users=User:admin\n{}{}{}{}",
            certificates.node_settings()?,
            login("clients", "scram-sha-512", scram, ""),
            login("controller", "scram-sha-512", scram, ""),
            login(
                "clients",
                "plain",
                "plain.PlainLoginModule",
                " user_bob=\"bob-secret\""
            ),
        );

        let builder = builder.each(|node| {
            node.set_host("localhost");
            node.listeners[0].name = "CLIENTS";
        });
        let builder = builder
            .protocol("CLIENTS", protocol)
            .protocol("CONTROLLER", "SASL_SSL")
            .settings(&settings);

        Ok(Self {
            nodes: builder
                .format_options(&["--add-scram", ADMIN, "--add-scram", BOB])
                .start()?,
            certificates,
        })
    }

    /// Writes the settings of a client that logs in with a password.
    fn client(
        &self,
        user: &str,
        password: &str,
        protocol: &str,
        mechanism: &str,
        module: &str,
    ) -> Result<String> {
        let text = format!(
            "security.protocol={protocol}\nsasl.mechanism={mechanism}\nsasl.jaas.config=org.apache.kafka.common.security.{module} \
             required username=\"{user}\" password=\"{password}\";\n{}",
            self.certificates.trust_settings()?
        );

        let file = self
            .nodes
            .folder()
            .join(format!("{user}-{password}.properties"));
        fs::write(&file, text)?;

        Ok(file.display().to_string())
    }
}

fn users_may_do_what_rules_allow(tools: &KafkaTools) -> Result<()> {
    let settings = "listener.name.tls.ssl.client.auth=required\noffsets.topic.replication.factor=1\n\
                    ssl.principal.mapping.rules=RULE:^CN=([^,]+).*$/$1/,DEFAULT";
    let builder = combined(1)?
        .quorum(Quorum::Standalone)
        .listener("TLS", "SSL", Purpose::Clients);
    let secured = Secured::start(builder.settings(settings), "SASL_SSL")?;
    let scram = |user: &str, password: &str| {
        secured.client(
            user,
            password,
            "SASL_SSL",
            "SCRAM-SHA-512",
            "scram.ScramLoginModule",
        )
    };

    let admin = scram("admin", "admin-secret")?;
    let alice = scram("alice", "alice-secret")?;
    let wrong = scram("alice", "guess")?;

    let bob = secured.client(
        "bob",
        "bob-secret",
        "SASL_SSL",
        "PLAIN",
        "plain.PlainLoginModule",
    )?;

    let carol = secured.certificates.path("carol/client.properties");
    let bootstrap = secured.nodes.bootstrap();
    let call = |tool: &str, client: &str, arguments: &[&str], input: &str| {
        let to = ["--bootstrap-server", &bootstrap, "--command-config", client];
        tools.run(tool, &[&to, arguments].concat(), input)
    };
    let done = |tool: &str, arguments: &[&str]| {
        let finished = call(tool, &admin, arguments, "")?;
        ensure!(
            finished.status.success(),
            "{tool} {arguments:?}: {finished:?}"
        );

        anyhow::Ok(())
    };

    done(
        "kafka-topics",
        &["--create", "--topic", "orders", "--partitions", "1"],
    )?;

    let user = ["--entity-type", "users", "--entity-name", "alice"];
    done(
        "kafka-configs",
        &[
            &[
                "--alter",
                "--add-config",
                "SCRAM-SHA-512=[password=alice-secret]",
            ],
            &user[..],
        ]
        .concat(),
    )?;

    let refused = |client: &str, words: &str| {
        let finished = call(
            "kafka-topics",
            client,
            &["--describe", "--topic", "orders"],
            "",
        )?;

        ensure!(
            !finished.status.success() && finished.text().contains(words),
            "no {words:?} in {finished:?}"
        );

        anyhow::Ok(())
    };

    refused(
        &wrong,
        "Authentication failed during authentication due to invalid credentials",
    )?;
    refused(&alice, "Topic 'orders' does not exist as expected")?;
    refused(&bob, "Topic 'orders' does not exist as expected")?;

    done(
        "kafka-acls",
        &[
            "--add",
            "--allow-principal",
            "User:alice",
            "--producer",
            "--topic",
            "orders",
        ],
    )?;

    done(
        "kafka-acls",
        &[
            "--add",
            "--allow-principal",
            "User:alice",
            "--consumer",
            "--topic",
            "orders",
            "--group",
            "g",
        ],
    )?;

    let sent = call(
        "kafka-console-producer",
        &alice,
        &["--topic", "orders"],
        "hello\n",
    )?;

    ensure!(
        sent.status.success() && !sent.text().contains("ERROR"),
        "{sent:?}"
    );

    let reading = [
        "--topic",
        "orders",
        "--from-beginning",
        "--group",
        "g",
        "--max-messages",
        "1",
    ];

    let read = call("kafka-console-consumer", &alice, &reading, "")?;
    ensure!(read.output.iter().any(|line| line == "hello"), "{read:?}");

    // The same user by certificate, on a listener without passwords.
    let prefix = [
        "--topic",
        "ord",
        "--resource-pattern-type",
        "prefixed",
        "--operation",
        "Describe",
    ];

    done(
        "kafka-acls",
        &[&["--add", "--allow-principal", "User:carol"], &prefix[..]].concat(),
    )?;

    let to = secured.nodes[1].listener("TLS")?.address();
    let listed = tools.run(
        "kafka-topics",
        &[
            "--bootstrap-server",
            &to,
            "--command-config",
            &carol,
            "--list",
        ],
        "",
    )?;

    ensure!(
        listed.output.iter().any(|line| line == "orders"),
        "{listed:?}"
    );

    Ok(())
}

/// Java's client re-authenticates after 85 to 95 % of a session. If it is then delayed by more than the rest, it loses
/// its connection, with Kafka as well. So a busy machine gets longer sessions, which do not help a node that fails to
/// prolong them. The broker's own tests check the exact end of a session, with a simulated clock.
#[expect(
    clippy::print_stderr,
    reason = "a pass with longer sessions must not look like one with the shortest"
)]
fn cluster_renews_its_sessions(tools: &KafkaTools) -> Result<()> {
    let mut ended = Vec::new();
    for session_s in [4, 12, 36] {
        ended = sessions_that_end_under_load(tools, session_s)?;

        if ended.is_empty() {
            break;
        }

        eprintln!(
            "Sessions of {session_s} s have ended before their renewal: {}",
            ended[0]
        );
    }

    ensure!(ended.is_empty(), "{}", ended.join("\n"));

    Ok(())
}

/// Produces for two and a half sessions, and returns the lines in which nodes report that one has ended.
fn sessions_that_end_under_load(tools: &KafkaTools, session_s: u64) -> Result<Vec<String>> {
    let settings = format!(
        "connections.max.reauth.ms={session_s}000\ndefault.replication.factor=3\nmin.insync.replicas=2"
    );
    let secured = Secured::start(combined(3)?.settings(&settings), "SASL_PLAINTEXT")?;
    let admin = secured.client(
        "admin",
        "admin-secret",
        "SASL_PLAINTEXT",
        "SCRAM-SHA-512",
        "scram.ScramLoginModule",
    )?;

    let to = secured.nodes.bootstrap();
    let to = ["--bootstrap-server", &to, "--command-config", &admin];
    tools.succeed(
        "kafka-topics",
        &[
            &to[..],
            &["--create", "--topic", "orders", "--partitions", "3"],
        ]
        .concat(),
        "",
    )?;

    let load = format!(
        "--topic orders --num-records 20000 --record-size 100 --throughput {} --print-metrics",
        8000 / session_s
    );
    let load = {
        let _permit = JvmPermits::acquire(1);
        let running = tools.start(
            "kafka-producer-perf-test",
            &load.split(' ').chain(to).collect::<Vec<_>>(),
        )?;
        running.succeed(Duration::from_secs(3 * session_s) + PATIENCE)?
    };

    ensure!(
        load.output
            .iter()
            .any(|line| line.starts_with("20000 records sent")),
        "{}",
        load.text()
    );
    ensure!(
        metric(&load, "failed-reauthentication-total")? < 1.0,
        "{}",
        load.text()
    );

    let log = secured.nodes.iter().flat_map(Node::log);
    let (ended, others): (Vec<_>, Vec<_>) =
        log.partition(|line| line.contains("session has ended"));
    ensure!(
        !others.iter().any(|line| line.contains("cannot renew")),
        "{}",
        others.join("\n")
    );

    if !ended.is_empty() {
        return Ok(ended);
    }

    let renewals = metric(&load, "successful-reauthentication-total")?;
    ensure!(
        renewals >= 2.0 && !load.text().contains("Exception"),
        "{}\n{}",
        load.text(),
        others.join("\n")
    );

    let described = tools.succeed(
        "kafka-topics",
        &[&to[..], &["--describe", "--under-replicated-partitions"]].concat(),
        "",
    )?;
    ensure!(
        described.output.iter().all(String::is_empty),
        "{described:?}"
    );

    Ok(Vec::new())
}

/// The value of one of the producer's metrics that `--print-metrics` has printed.
fn metric(load: &Finished, name: &str) -> Result<f64> {
    let prefix = format!("producer-metrics:{name}:");
    let value = load
        .output
        .iter()
        .find_map(|line| line.strip_prefix(&prefix)?.rsplit(' ').next());

    // Java prints the number as the machine's locale has it.
    Ok(value
        .with_context(|| format!("no {name} in {}", load.text()))?
        .replace(',', ".")
        .parse()?)
}
