//! With default settings, nobody gets in and no secret gets out: tokens of strangers, passwords over HTTP, foreign host
//! names, the modes of files, and certificates that end.

use std::fs::{self, Permissions};
use std::io::{Read, Write};
use std::net::TcpStream;
use std::os::unix::fs::{MetadataExt, PermissionsExt, chown};
use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::{Duration, SystemTime};

use anyhow::{Context, Result, ensure};
use dohle_integration_tests::broker::binary;
use dohle_integration_tests::nodes::{Nodes, Purpose, Quorum, combined, separate};
use dohle_integration_tests::ports::free_port;
use dohle_integration_tests::process::{Finished, Running};
use dohle_integration_tests::waiting::{PATIENCE, wait_for};
use libtest_mimic::{Completion, Trial};

use crate::stage::trial_with_brokers;

const MODULES: &str = "org.apache.kafka.common.security";
const DAY: Duration = Duration::from_hours(24);

pub(crate) fn trials() -> Vec<Trial> {
    macro_rules! trials {
        ($($body:ident,)*) => {
            vec![$(trial_with_brokers(format!("safe_defaults::{}", stringify!($body)), || {
                $body().map(|()| Completion::Completed)
            }),)*]
        };
    }

    trials![
        listener_for_any_issuer_is_refused_before_the_disk_changes,
        token_cannot_have_a_reserved_name,
        registry_with_passwords_in_the_clear_closes_only_its_port,
        ports_on_loopback_refuse_foreign_hosts,
        token_of_the_console_is_in_a_private_file_and_not_in_the_log,
        new_files_are_private_and_old_ones_are_noted,
        root_formats_for_the_owner_of_the_folder,
        certificates_are_announced_until_they_are_renewed,
    ]
}

fn dohle(arguments: &[&str]) -> Result<Finished> {
    let mut command = Command::new(binary()?);
    command.args(arguments);
    Running::start(format!("dohle {}", arguments[0]), command)?.finish(PATIENCE)
}

fn status(nodes: &Nodes) -> Result<Finished> {
    dohle(&["status", "--bootstrap-server", &nodes.bootstrap()])
}

/// Returns the status and the whole response.
fn get(port: u16, path: &str, host: &str) -> Result<(u16, String)> {
    let mut stream = TcpStream::connect(("127.0.0.1", port))?;
    stream.set_read_timeout(Some(PATIENCE))?;
    write!(stream, "GET {path} HTTP/1.0\r\nHost: {host}\r\n\r\n")?;

    let mut response = String::new();
    stream.read_to_string(&mut response)?;

    let status = response.split(' ').nth(1).context("no status")?.parse()?;
    Ok((status, response))
}

/// A path, and all below it.
fn tree(path: &Path) -> Vec<PathBuf> {
    let entries = fs::read_dir(path).into_iter().flatten().flatten();
    let mut paths: Vec<_> = entries.flat_map(|entry| tree(&entry.path())).collect();
    paths.push(path.to_owned());
    paths.sort();
    paths
}

fn oauth_listener(handler: &str) -> String {
    let prefix = "listener.name.tokens.oauthbearer.sasl";
    format!(
        "listener.name.tokens.sasl.enabled.mechanisms=OAUTHBEARER\n\
         {prefix}.jaas.config={MODULES}.oauthbearer.OAuthBearerLoginModule required;\n\
         {prefix}.server.callback.handler.class={MODULES}.oauthbearer.{handler}\n"
    )
}

fn listener_for_any_issuer_is_refused_before_the_disk_changes() -> Result<()> {
    let mut nodes = combined(1)?
        .listener("TOKENS", "SASL_PLAINTEXT", Purpose::Clients)
        .settings(&oauth_listener("OAuthBearerValidatorCallbackHandler"))
        .settings("sasl.oauthbearer.jwks.endpoint.url=file:/nonexistent")
        .settings("sasl.oauthbearer.expected.audience=kafka")
        .format()?;
    let formatted = tree(&nodes[1].data());

    nodes.spawn(1)?;
    let (status, log) = nodes[1].wait_for_exit()?;
    let log = log.join("\n");
    ensure!(
        status.code() == Some(1) && log.contains("expected.issuer"),
        "{log}"
    );
    ensure!(tree(&nodes[1].data()) == formatted);

    nodes[1].set("sasl.oauthbearer.allow.unverified.issuer=true\nreserved.users=User:a,User:b");
    nodes.spawn(1)?;
    let (_, log) = nodes[1].wait_for_exit()?;
    ensure!(log.join("\n").contains("with semicolons"), "{log:?}");

    nodes[1].set("reserved.users=User:a;User:b");
    nodes.start(1)
}

fn token_cannot_have_a_reserved_name() -> Result<()> {
    let nodes = combined(1)?
        .listener("TOKENS", "SASL_PLAINTEXT", Purpose::Clients)
        .settings(&oauth_listener(
            "internals.unsecured.OAuthBearerUnsecuredValidatorCallbackHandler",
        ))
        .settings("reserved.users=User:admin")
        .start()?;
    let address = nodes[1].listener("TOKENS")?.address();
    let file = nodes
        .folder()
        .join("client.properties")
        .display()
        .to_string();

    for (user, is_accepted) in [("alice", true), ("admin", false), ("ANONYMOUS", false)] {
        let login = format!(
            "security.protocol=SASL_PLAINTEXT\nsasl.mechanism=OAUTHBEARER\n\
             sasl.jaas.config={MODULES}.oauthbearer.OAuthBearerLoginModule required unsecuredLoginStringClaim_sub={user};"
        );
        fs::write(&file, login)?;

        let listed = dohle(&[
            "kafka-topics",
            "--list",
            "--bootstrap-server",
            &address,
            "--command-config",
            &file,
        ])?;
        ensure!(listed.status.success() == is_accepted, "{listed:?}");
        ensure!(
            listed.text().contains("is reserved") != is_accepted,
            "{listed:?}"
        );
    }

    Ok(())
}

fn registry_with_passwords_in_the_clear_closes_only_its_port() -> Result<()> {
    let builder = combined(1)?.listener("USERS", "SASL_PLAINTEXT", Purpose::Clients);
    let file = builder
        .folder()
        .join("registry.properties")
        .display()
        .to_string();
    let module = format!("{MODULES}.plain.PlainLoginModule required");
    let login = format!(
        "security.protocol=SASL_PLAINTEXT\nsasl.mechanism=PLAIN\nsasl.jaas.config={module} username=registry password=secret;"
    );
    fs::write(&file, login)?;

    let port = free_port();
    let listener = format!("0.0.0.0:{port}");
    let settings = format!(
        "listener.name.users.sasl.enabled.mechanisms=PLAIN\n\
         listener.name.users.plain.sasl.jaas.config={module} user_registry=secret;\n\
         registry.listener={listener}\nregistry.command.config={file}"
    );
    let mut nodes = builder.settings(&settings).start()?;

    let report = status(&nodes)?;
    let text = report.text();
    ensure!(
        !report.status.success() && text.contains("[port-closed]"),
        "{text}"
    );
    ensure!(text.contains("registry.allow.plaintext=true"), "{text}");
    ensure!(get(port, "/subjects", "kafka").is_err());

    let users = nodes[1].listener("USERS")?.address();
    let alone = dohle(&["registry", "-b", &users, "-c", &file, "--listen", &listener])?;
    ensure!(
        !alone.status.success() && alone.text().contains("without TLS"),
        "{alone:?}"
    );

    nodes[1].set("registry.allow.plaintext=true");
    nodes.restart(1)?;
    nodes[1].wait_for_log(&["the schema registry is at"])?;
    ensure!(get(port, "/subjects", "kafka")?.0 == 401);
    ensure!(!status(&nodes)?.text().contains("port-closed"));

    Ok(())
}

fn ports_on_loopback_refuse_foreign_hosts() -> Result<()> {
    let [registry, monitoring] = [free_port(), free_port()];
    let settings = format!(
        "registry.listener=127.0.0.1:{registry}\nmonitoring.listener=127.0.0.1:{monitoring}\nmonitoring.hosts=own.example"
    );
    let nodes = combined(1)?.settings(&settings).start()?;
    nodes[1].wait_for_log(&["the schema registry is at"])?;

    for (port, path, host, expected) in [
        (registry, "/subjects", "localhost", 200),
        (registry, "/subjects", "rebound.example", 403),
        (registry, "/", "balancer.example", 200),
        (monitoring, "/metrics", "localhost", 200),
        (monitoring, "/metrics", "own.example", 200),
        (monitoring, "/metrics", "rebound.example", 403),
        (monitoring, "/health/live", "balancer.example", 200),
    ] {
        let (status, response) = get(port, path, host)?;
        ensure!(status == expected, "{path} of {host}: {response}");
    }

    Ok(())
}

fn token_of_the_console_is_in_a_private_file_and_not_in_the_log() -> Result<()> {
    let port = free_port();
    let settings =
        format!("console.listener=127.0.0.1:{port}\nconsole.proxy.url=http://localhost:{port}");
    let nodes = combined(1)?.settings(&settings).start()?;

    let line = nodes[1].wait_for_log(&["the console is at"])?;
    let file = line
        .split_whitespace()
        .find(|word| word.ends_with("console.url"));
    let file = file.context(line.clone())?;
    ensure!(fs::metadata(file)?.mode() & 0o777 == 0o600);

    let url = fs::read_to_string(file)?;
    let (_, token) = url.trim().split_once("?token=").context("no token")?;
    let (_, response) = get(port, &format!("/login?token={token}"), "localhost")?;
    ensure!(response.contains("set-cookie"), "{response}");
    ensure!(!nodes[1].whole_log().join("\n").contains(token));

    Ok(())
}

fn new_files_are_private_and_old_ones_are_noted() -> Result<()> {
    let builder = combined(1)?.quorum(Quorum::Standalone);
    fs::set_permissions(builder.folder(), Permissions::from_mode(0o755))?;
    let mut nodes = builder.start()?;

    let address = nodes.bootstrap();
    let created = dohle(&[
        "kafka-topics",
        "--bootstrap-server",
        &address,
        "--create",
        "--topic",
        "a",
    ])?;
    ensure!(created.status.success(), "{created:?}");
    ensure!(!status(&nodes)?.text().contains("metadata-readable"));

    nodes[1].stop()?;
    let data = nodes[1].data();
    for path in tree(&data) {
        let mode = fs::metadata(&path)?.mode();
        ensure!(mode & 0o007 == 0, "{} has {mode:o}", path.display());

        // Version 0.4.0 has left its files like this.
        fs::set_permissions(&path, Permissions::from_mode(mode | 0o005))?;
    }

    nodes.start(1)?;
    ensure!(fs::metadata(&data)?.mode() & 0o005 == 0o005);

    // The temporary folder may itself be below a private one.
    let is_open = |folder: &Path| fs::metadata(folder).is_ok_and(|facts| facts.mode() & 0o001 != 0);
    let is_reached = data.canonicalize()?.ancestors().all(is_open);
    let report = status(&nodes)?;
    ensure!(
        report.text().contains("[metadata-readable]") == is_reached,
        "{report:?}"
    );

    fs::set_permissions(&data, Permissions::from_mode(0o750))?;
    ensure!(!status(&nodes)?.text().contains("metadata-readable"));

    Ok(())
}

/// A service could not read the files of root. Another user cannot give a directory away, and so keeps its files.
fn root_formats_for_the_owner_of_the_folder() -> Result<()> {
    let nodes = combined(1)?.quorum(Quorum::Standalone).build();
    let data = nodes[1].data();
    let parent = data.parent().context("no parent")?;
    fs::create_dir_all(parent)?;
    if rustix::process::geteuid().is_root() {
        chown(parent, Some(4711), Some(4711))?;
    }

    let unrelated = parent.join("dump.sql");
    fs::write(&unrelated, "")?;
    nodes.format(1)?;
    ensure!(fs::metadata(&unrelated)?.uid() == rustix::process::geteuid().as_raw());

    let owner = fs::metadata(parent)?.uid();
    ensure!(data.join("meta.properties").exists());
    for path in tree(&data) {
        ensure!(fs::metadata(&path)?.uid() == owner, "{}", path.display());
    }

    Ok(())
}

/// Writes a key store whose certificate lives for a year, and ends at `end`.
fn issue(store: &Path, end: SystemTime) -> Result<()> {
    let mut params = rcgen::CertificateParams::new(["localhost".to_owned()])?;
    params.not_before = (end - 365 * DAY).into();
    params.not_after = end.into();

    let key = rcgen::KeyPair::generate()?;
    let certificate = params.self_signed(&key)?;

    let next = store.with_extension("next");
    fs::write(&next, key.serialize_pem() + &certificate.pem())?;
    Ok(fs::rename(next, store)?)
}

/// The controller's certificate is that of its metrics, which only the broker can ask it about.
fn certificates_are_announced_until_they_are_renewed() -> Result<()> {
    let builder = separate(1, 1)?;
    let [of_controller, of_registry] =
        ["controller.pem", "registry.pem"].map(|name| builder.folder().join(name));
    let now = SystemTime::now();
    issue(&of_controller, now + 10 * DAY)?;
    issue(&of_registry, now - DAY)?;

    let monitoring = free_port();
    let controller = format!(
        "monitoring.listener=127.0.0.1:0\nmonitoring.ssl.keystore.location={}",
        of_controller.display()
    );
    let broker = format!(
        "monitoring.listener=127.0.0.1:{monitoring}\nregistry.listener=127.0.0.1:0\nregistry.ssl.keystore.location={}",
        of_registry.display()
    );
    let nodes = builder
        .settings("offsets.topic.replication.factor=1\ndefault.replication.factor=1")
        .settings("transaction.state.log.replication.factor=1\ntransaction.state.log.min.isr=1")
        .node(1, |node| node.set(&controller))
        .node(2, |node| node.set(&broker))
        .start()?;

    let has_line = |text: &str, words: [&str; 3]| {
        text.lines()
            .any(|line| words.iter().all(|word| line.contains(word)))
    };
    wait_for("both findings", PATIENCE, || {
        let text = status(&nodes).ok()?.text();
        let has_both = has_line(
            &text,
            ["node 1", "controller.pem", "[certificate-expiring]"],
        ) && has_line(&text, ["node 2", "registry.pem", "[certificate-expired]"]);
        has_both.then_some(())
    })?;
    nodes[1].wait_for_log(&["WARN", "a certificate expires soon"])?;

    let end = now + 15 * DAY;
    issue(&of_controller, end)?;
    issue(&of_registry, end)?;
    wait_for("the renewal", PATIENCE, || {
        let report = status(&nodes).ok()?;
        (report.status.success() && !report.text().contains("certificate")).then_some(())
    })?;

    let (_, metrics) = get(monitoring, "/metrics", "localhost")?;
    let seconds = end
        .duration_since(SystemTime::UNIX_EPOCH)?
        .as_secs()
        .to_string();
    let gauge = [
        "dohle_certificate_not_after_timestamp_seconds",
        "registry.pem",
        &seconds,
    ];
    ensure!(has_line(&metrics, gauge), "{metrics}");

    Ok(())
}
