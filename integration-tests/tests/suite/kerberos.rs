//! Nodes, tools, Java and librdkafka log in with Kerberos, in a realm whose tickets for nodes expire within seconds.

use std::fs;
use std::process::Command;

use anyhow::{Context, Result, ensure};
use dohle_integration_tests::broker::binary;
use dohle_integration_tests::java::{JvmPermits, java};
use dohle_integration_tests::kafka_tools::{kafka_jars, main_class};
use dohle_integration_tests::kdc::{Kdc, REALM};
use dohle_integration_tests::nodes::{Nodes, combined};
use dohle_integration_tests::process::Running;
use dohle_integration_tests::requirement::{program, skip};
use dohle_integration_tests::waiting::{PATIENCE, wait_for};
use libtest_mimic::{Completion, Trial};

use crate::stage::{trial_with_brokers, with_tools};

const MODULE: &str = "com.sun.security.auth.module.Krb5LoginModule required";
const SERVICE: &str = "kafka/localhost";
const AES: &str = "aes256-cts-hmac-sha1-96";
const HOUR_S: u32 = 3600;
const SHORT_S: u32 = 4;
const CACHED: &str = "useTicketCache=true";
const CREATED: &str = "Created topic";

pub(crate) fn trials() -> Vec<Trial> {
    vec![
        trial_with_brokers("kerberos::cluster_outlasts_its_tickets", || {
            with_realm(3, SHORT_S, outlast_tickets)
        }),
        trial_with_brokers(
            "kerberos::listener_accepts_java_librdkafka_and_tools",
            || with_realm(1, HOUR_S, accept_clients),
        ),
        trial_with_brokers("kerberos::node_names_what_it_lacks", || {
            with_realm(1, HOUR_S, name_mistakes)
        }),
        trial_with_brokers("kerberos::files_and_options_of_java_work", || {
            with_realm(1, HOUR_S, follow_java)
        }),
        trial_with_brokers("kerberos::each_node_tries_a_wrong_key_once", || {
            with_realm(2, HOUR_S, spare_account)
        }),
    ]
}

struct Realm {
    kdc: Kdc,
    nodes: Nodes,
    /// The address that tools are given.
    bootstrap: String,
}

/// Runs a test with formatted nodes, whose tickets last `lifetime_s` seconds.
fn with_realm(
    count: i32,
    lifetime_s: u32,
    test: fn(&mut Realm) -> Result<()>,
) -> Result<Completion> {
    if let Err(missing) =
        Kdc::requirement().and_then(|()| program("kcat", "-V", "the tests of Kerberos"))
    {
        return skip(&missing);
    }

    with_tools(|_| {
        let mut realm = Realm::new(count, lifetime_s)?;
        test(&mut realm).with_context(|| realm.nodes.last_words())
    })
}

impl Realm {
    /// The nodes have Kafka's defaults for all mechanisms, and learn about the realm from `KAFKA_OPTS` alone.
    fn new(count: i32, lifetime_s: u32) -> Result<Self> {
        let builder = combined(count)?;
        let kdc = Kdc::start(&builder.folder().join("realm"))?;
        kdc.add(SERVICE, AES, lifetime_s)?;
        kdc.add("admin", AES, HOUR_S)?;

        let module = format!(
            "{MODULE} useKeyTab=true storeKey=true keyTab=\"{}\" principal=\"{SERVICE}@{REALM}\";",
            kdc.keytab(SERVICE)
        );
        fs::write(
            kdc.path("jaas.conf"),
            format!("KafkaServer {{ {module} }};"),
        )?;

        let mut wrapper = vec!["env".to_owned()];
        wrapper.extend(
            kdc.variables()
                .iter()
                .map(|(name, value)| format!("{name}={value}")),
        );

        wrapper.push("KRB5_CONFIG=/dev/null".to_owned());
        wrapper.push(format!(
            "KAFKA_OPTS=-Djava.security.auth.login.config={} -Djava.security.krb5.conf={}",
            kdc.path("jaas.conf"),
            kdc.path("krb5.conf")
        ));

        let builder = builder.each(|node| {
            node.set_host("localhost");
            node.listeners[0].name = "CLIENTS";
            node.wrapper.clone_from(&wrapper);
            node.set(&format!(
                "sasl.kerberos.service.name=kafka\nsuper.users=User:kafka;User:admin\nconnections.max.reauth.ms=1000\n\
                 sasl.kerberos.principal.to.local.rules=RULE:[2:$1](kafka),RULE:[2:$2@$0](.*@{REALM})s/@.*///L,RULE:[1:$1]([a-z]+)\n\
                 default.replication.factor={count}\nmin.insync.replicas={count}\n\
                 authorizer.class.name=org.apache.kafka.metadata.authorizer.StandardAuthorizer"
            ));
        });

        let nodes = builder
            .protocol("CLIENTS", "SASL_PLAINTEXT")
            .protocol("CONTROLLER", "SASL_PLAINTEXT")
            .format()?;

        Ok(Self {
            kdc,
            bootstrap: nodes[1].address(),
            nodes,
        })
    }

    /// The options of a login module for the keytab of a principal.
    fn keys_of(&self, principal: &str) -> String {
        format!(
            "useKeyTab=true keyTab=\"{}\" principal=\"{principal}\"",
            self.kdc.keytab(principal)
        )
    }

    /// Starts one of Dohle's or Kafka's tools. `options` are those of its login module.
    fn start(&self, mut tool: Command, options: &str) -> Result<Running> {
        let file = tempfile::NamedTempFile::new_in(self.nodes.folder())?
            .keep()?
            .1;
        let service = if options.contains("serviceName") {
            ""
        } else {
            "sasl.kerberos.service.name=kafka"
        };
        fs::write(
            &file,
            format!(
                "security.protocol=SASL_PLAINTEXT\nsasl.jaas.config={MODULE} {options};\n{service}"
            ),
        )?;

        tool.envs(self.kdc.variables())
            .args(["--bootstrap-server", &self.bootstrap, "--command-config"])
            .arg(file);
        Running::start(options, tool)
    }

    fn start_own(&self, arguments: &str, options: &str) -> Result<Running> {
        let mut tool = Command::new(binary()?);
        tool.args(arguments.split(' '));
        self.start(tool, options)
    }

    fn try_to_create(&self, topic: &str, options: &str) -> Result<String> {
        Ok(self
            .start_own(&format!("kafka-topics --create --topic {topic}"), options)?
            .finish(PATIENCE)?
            .text())
    }

    /// Tries to create a topic, after which the tool must say these words.
    fn expect(&self, topic: &str, options: &str, words: &str) -> Result<()> {
        let said = self.try_to_create(topic, options)?;
        ensure!(said.contains(words), "{options}: {said}");
        Ok(())
    }

    /// Runs librdkafka with the default ticket cache.
    fn kcat(&self, arguments: &str) -> Result<String> {
        let mut kcat = Command::new("kcat");
        kcat.envs(self.kdc.variables())
            .args(["-F", "/dev/null", "-b", &self.nodes[1].address()])
            .args(arguments.split(' '));
        kcat.args([
            "-X",
            "security.protocol=SASL_PLAINTEXT",
            "-X",
            "sasl.kerberos.min.time.before.relogin=0",
        ]);

        Ok(Running::start("kcat", kcat)?.succeed(PATIENCE)?.text())
    }

    /// Starts the node, which must end with these words.
    fn expect_no_start(&self, words: &str) -> Result<()> {
        let end = Running::start("node", self.nodes.command(1)?)?.finish(PATIENCE)?;
        ensure!(
            !end.status.success() && end.text().contains(words),
            "expected {words}: {}",
            end.text()
        );

        Ok(())
    }
}

fn outlast_tickets(realm: &mut Realm) -> Result<()> {
    realm.kdc.add("load/Admin", AES, SHORT_S)?;
    realm.nodes.start_all()?;
    realm.kdc.kinit("load/Admin")?;
    realm.expect("load", CACHED, CREATED)?;

    let load = "kafka-producer-perf-test --topic load --num-records 700 --record-size 100 --throughput 100";
    let load = realm
        .start_own(load, &realm.keys_of("load/Admin"))?
        .succeed(PATIENCE)?
        .text();
    ensure!(load.contains("700 records sent"), "{load}");

    // One of them was that of `kinit`.
    ensure!(
        realm.kdc.logins_of("load/Admin") > 2,
        "the tool has not replaced its ticket"
    );

    realm.expect("late", CACHED, "run kinit")?;
    realm.expect(
        "late",
        &format!("{CACHED} {}", realm.keys_of("load/Admin")),
        CREATED,
    )?;

    // The other nodes need new tickets for their new connections.
    realm.nodes.restart(2)?;

    let admin = realm.keys_of("admin");
    wait_for("the restarted node to be in sync", PATIENCE, || {
        let described = realm
            .start_own(
                "kafka-topics --describe --under-replicated-partitions",
                &admin,
            )
            .ok()?;

        described
            .succeed(PATIENCE)
            .ok()?
            .output
            .is_empty()
            .then_some(())
    })?;

    let log: Vec<_> = realm.nodes.iter().flat_map(|node| node.log()).collect();
    ensure!(
        !log.iter()
            .any(|line| line.contains("cannot renew") || line.contains("refusing a Kerberos")),
        "{log:#?}"
    );

    Ok(())
}

fn accept_clients(realm: &mut Realm) -> Result<()> {
    realm.nodes.start_all()?;

    let permits = JvmPermits::acquire(1);
    let mut tool = java(&[kafka_jars()?.join("*")]);
    tool.arg(format!(
        "-Djava.security.krb5.conf={}",
        realm.kdc.path("krb5.conf")
    ));

    tool.arg(main_class("kafka-topics")?)
        .args(["--create", "--topic", "java"]);
    realm
        .start(tool, &realm.keys_of("admin"))?
        .succeed(PATIENCE)?;
    drop(permits);

    realm.kdc.kinit("admin")?;

    // The second kind of client sends its tokens without a header.
    for arguments in [
        "-L",
        "-L -X api.version.request=false -X broker.version.fallback=0.10.0",
    ] {
        let said = realm.kcat(arguments)?;
        ensure!(
            said.contains("topic \"java\"") && !said.contains("ERROR"),
            "{arguments}: {said}"
        );
    }

    for (principal, words) in [
        ("guest", "uthorization failed"),
        ("R2D2", "gives R2D2@DOHLE.TEST no name"),
    ] {
        realm
            .kdc
            .add(principal, "aes128-cts-hmac-sha256-128", HOUR_S)?;
        realm.expect("denied", &realm.keys_of(principal), words)?;
    }

    realm.expect(
        "denied",
        &format!("{CACHED} serviceName=absent"),
        "not found in Kerberos database",
    )?;

    realm.kdc.add("other/localhost", AES, HOUR_S)?;
    realm.expect(
        "denied",
        &format!("{CACHED} serviceName=other"),
        "invalid credentials with SASL mechanism GSSAPI",
    )?;
    realm.nodes[1].wait_for_log(&["refusing a Kerberos login", "other/localhost"])?;

    // A client waits while the node's keytab is missing.
    let keytab = realm.kdc.keytab(SERVICE);
    let moved = realm.kdc.path("moved");
    fs::rename(&keytab, &moved)?;

    let waiting = realm.start_own("kafka-topics --list", CACHED)?;
    realm.nodes[1].wait_for_log(&["WARN", "cannot use the keytab"])?;
    fs::rename(&moved, &keytab)?;
    waiting.succeed(PATIENCE)?;

    // The listener finds a new key without a restart, and still accepts the tickets for the old one.
    realm.kdc.replace_key(
        SERVICE,
        "aes256-cts-hmac-sha384-192",
        &realm.kdc.keytab(SERVICE),
    )?;

    realm.expect("new-key", &realm.keys_of("admin"), CREATED)?;
    realm
        .kdc
        .replace_key("guest", AES, &realm.kdc.path("elsewhere.keytab"))?;
    realm.expect(
        "denied",
        &realm.keys_of("guest"),
        "cannot log in as guest with the keytab",
    )?;

    realm.kdc.kill();
    realm.expect("without-kdc", CACHED, CREATED)?;
    realm.expect("denied", &realm.keys_of("admin"), "Cannot contact any KDC")
}

fn follow_java(realm: &mut Realm) -> Result<()> {
    // The one entry gets another spelling of its principal, and another key version, with which it ends.
    let mut keytab = fs::read(realm.kdc.keytab(SERVICE))?;
    let service = keytab
        .windows(5)
        .position(|bytes| bytes == b"kafka")
        .context("the keytab has no principal")?;
    keytab[service..service + 5].make_ascii_uppercase();
    *keytab.last_mut().context("the keytab is empty")? = 77;
    fs::write(realm.kdc.keytab(SERVICE), keytab)?;

    // After a change of the password, `ktutil -k 1` appends the new key with the version of the old one.
    for principal in [SERVICE, "admin"] {
        let current = fs::read(realm.kdc.keytab(principal))?;
        let mut former = current.clone();
        former[current.len() - 5] ^= 1;
        fs::write(
            realm.kdc.keytab(principal),
            [&former, &current[2..]].concat(),
        )?;
    }

    let path = realm.kdc.path("krb5.conf");
    let included = realm.kdc.path("included.conf");
    let text = fs::read_to_string(&path)?;
    let kdc = text
        .lines()
        .find_map(|line| line.strip_prefix("kdc = "))
        .context("the realm has no KDC")?;
    let of_java = text
        .replace("[realms]", "[Realms]")
        .replace(kdc, &format!("{kdc}, {kdc}"))
        .replace('\n', "\n  ");
    fs::write(
        &included,
        format!("  {}", of_java.replacen(REALM, &format!("'{REALM}'"), 1)),
    )?;
    fs::write(&path, format!("include {included}\n"))?;
    realm.nodes.start_all()?;

    // `krb5.conf` forbids the library to look up the name of this address.
    realm.bootstrap = realm.bootstrap.replace("localhost", "127.0.0.1");

    realm.expect(
        "translated",
        &realm
            .keys_of("admin")
            .replace("keyTab=\"", "keyTab=\"any:File:"),
        CREATED,
    )?;

    fs::write(
        &path,
        "[libdefaults]\ndns_lookup_kdc = false\ndns_uri_lookup = false\nudp_preference_limit = 1\n",
    )?;

    let create_with = |java_options: &str| -> Result<String> {
        let mut tool = Command::new(binary()?);
        tool.env("KAFKA_OPTS", java_options).args([
            "kafka-topics",
            "--create",
            "--topic",
            "properties",
        ]);

        let options = format!("useKeyTab=true keyTab=\"{}\"", realm.kdc.keytab("admin"));
        Ok(realm.start(tool, &options)?.finish(PATIENCE)?.text())
    };

    let options = format!("-Dsun.security.krb5.principal=admin -Djava.security.krb5.realm={REALM}");
    let said = create_with(&options)?;
    ensure!(
        said.contains("and -Djava.security.krb5.kdc, or neither"),
        "{said}"
    );

    let said = create_with(&format!("{options} -Djava.security.krb5.kdc={kdc}"))?;
    ensure!(said.contains(CREATED), "{said}");

    fs::write(&path, "[libdefaults]\ndefault realm = none\n")?;
    realm.expect(
        "denied",
        &realm.keys_of("admin"),
        &format!("cannot use {path} as its krb5.conf: Improper format"),
    )
}

fn spare_account(realm: &mut Realm) -> Result<()> {
    realm
        .kdc
        .replace_key(SERVICE, AES, &realm.kdc.path("new.keytab"))?;
    realm.nodes.spawn(1)?;
    realm.nodes.spawn(2)?;

    for node in realm.nodes.iter() {
        node.wait_for_log(&["this key is not tried again for 60 minutes"])?;
    }

    fs::rename(realm.kdc.path("new.keytab"), realm.kdc.keytab(SERVICE))?;
    realm.nodes[1].wait_until_listening()?;
    realm.nodes[2].wait_until_listening()?;
    realm.expect("recovered", &realm.keys_of("admin"), CREATED)?;
    ensure!(
        realm.kdc.wrong_keys() == 2,
        "the KDC has seen {} wrong keys",
        realm.kdc.wrong_keys()
    );

    Ok(())
}

fn name_mistakes(realm: &mut Realm) -> Result<()> {
    let keytab = realm.kdc.keytab(SERVICE);
    fs::rename(&keytab, realm.kdc.path("moved"))?;
    realm.expect_no_start(&format!("cannot use the keytab {keytab}"))?;
    fs::copy(realm.kdc.keytab("admin"), &keytab)?;
    realm.expect_no_start("No key table entry found for kafka/localhost")?;
    fs::rename(realm.kdc.path("moved"), &keytab)?;

    let wrapper = realm.nodes[1].wrapper.clone();
    realm.nodes[1]
        .wrapper
        .push(format!("KRB5RCACHEDIR={}", realm.kdc.path("absent")));
    realm.nodes[1]
        .set("sasl.mechanism.controller.protocol=PLAIN\nlistener.name.controller.sasl.enabled.mechanisms=PLAIN");
    realm.nodes[1]
        .set("listener.name.controller.plain.sasl.jaas.config=Plain required username=kafka password=p user_kafka=p;");
    realm.nodes.start(1)?;

    let tool = realm.start_own("kafka-topics --list", &realm.keys_of("admin"))?;
    realm.nodes[1].wait_for_log(&["WARN", "set KRB5RCACHEDIR to a writable folder"])?;
    drop(tool);
    realm.nodes[1].kill();
    realm.nodes[1].wrapper = wrapper;
    realm.nodes[1].set("listener.name.clients.sasl.kerberos.principal.to.local.rules=RULE:[1:$2]");
    realm.expect_no_start("invalid rule RULE:[1:$2]")?;

    // The loader finds this file before the system's, and cannot use it.
    fs::write(realm.kdc.path("libgssapi_krb5.so.2"), "")?;
    realm.nodes[1]
        .wrapper
        .push(format!("LD_LIBRARY_PATH={}", realm.kdc.path("")));
    realm.expect_no_start("install the package libgssapi-krb5-2")?;
    realm.nodes[1].wrapper.push("KAFKA_OPTS=".to_owned());
    realm.expect_no_start("GSSAPI (Kerberos) is the default of sasl.mechanism")?;

    realm.nodes[1]
        .listeners
        .iter_mut()
        .for_each(|listener| listener.protocol = "PLAINTEXT");
    realm.nodes[1].set("super.users=User:ANONYMOUS");

    realm.nodes.start(1)
}
