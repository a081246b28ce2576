//! The binary's own command line: version, the storage tool, configuration files.

use std::net::TcpListener;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::sync::Arc;

use anyhow::{Context, Result, bail, ensure};
use dohle_integration_tests::broker::{binary, wait_until_listening};
use dohle_integration_tests::nodes::{Nodes, sample_cluster};
use dohle_integration_tests::observer::Observer;
use dohle_integration_tests::ports::free_port;
use dohle_integration_tests::process::{Finished, Running};
use dohle_integration_tests::waiting::{PATIENCE, wait_for};
use libtest_mimic::{Completion, Trial};
use rustix::process::Signal;
use tempfile::TempDir;

use crate::stage::{Suite, trial_with_brokers};

pub(crate) const CLUSTER: &str = "MkU3OEVBNTcwNTJENDM2Qg";

type Test = fn() -> Result<()>;

pub(crate) fn trials(_: &Arc<Suite>) -> Vec<Trial> {
    let tests: [(&str, Test); 13] = [
        ("version", version),
        ("storage_random_uuid", random_uuid),
        ("storage_format_and_info", format_and_info),
        ("server_with_kafkas_properties", || {
            server_with(&Settings::kafkas_properties()?)
        }),
        ("server_with_yaml", || server_with(&Settings::yaml()?)),
        (
            "server_refuses_invalid_properties",
            refuses_invalid_properties,
        ),
        ("server_refuses_a_taken_port", refuses_a_taken_port),
        ("server_refuses_unusable_folders", refuses_unusable_folders),
        ("server_refuses_a_folder_in_use", refuses_a_folder_in_use),
        ("server_shuts_down_cleanly", shuts_down_cleanly),
        ("server_logs_as_json", logs_as_json),
        ("levels_of_modules_are_set", levels_of_modules_are_set),
        ("status_names_what_is_wrong", status_names_what_is_wrong),
    ];

    let trial = |(name, test): (&str, Test)| {
        trial_with_brokers(format!("command_line::{name}"), move || {
            test().map(|()| Completion::Completed)
        })
    };
    tests.into_iter().map(trial).collect()
}

fn version() -> Result<()> {
    let said = dohle(&["--version"])?;
    ensure!(said.status.success(), "{said:?}");

    let version = said
        .output
        .first()
        .and_then(|line| line.strip_prefix("dohle "))
        .context("not `dohle VERSION`")?;
    ensure!(
        version.split('.').count() == 3 && version.contains(" (commit "),
        "{version}"
    );

    let wrong = dohle(&["serve"])?;
    ensure!(
        wrong.status.code() == Some(1) && wrong.output.is_empty(),
        "{wrong:?}"
    );

    Ok(())
}

fn logs_as_json() -> Result<()> {
    let folder = TempDir::with_prefix("dohle-test-")?;
    let port = free_port();
    let mut command = Command::new(binary()?);
    command.args([
        "server",
        "--listen",
        &format!("localhost:{port}"),
        "--override",
        "monitoring.listener=",
    ]);

    command
        .env("DOHLE_LOG_FORMAT", "json")
        .current_dir(folder.path());

    let server = Running::start("a server that logs as JSON", command)?;
    server.wait_for_error(&["ready"], PATIENCE)?;

    for line in server.errors() {
        let entry: serde_json::Value =
            serde_json::from_str(&line).with_context(|| format!("not JSON: {line}"))?;
        ensure!(
            ["timestamp", "level", "message"]
                .iter()
                .all(|field| entry[field].is_string()),
            "{line}"
        );
    }

    Ok(())
}

fn levels_of_modules_are_set() -> Result<()> {
    let folder = TempDir::new()?;
    let (mut server, port) = quick_server(folder.path())?;
    wait_until_listening(&mut server, port)?;

    let address = format!("127.0.0.1:{port}");
    let configs = |more: &[&str]| {
        dohle(
            &[
                &[
                    "kafka-configs",
                    "--bootstrap-server",
                    &address,
                    "--broker-logger",
                    "1",
                ],
                more,
            ]
            .concat(),
        )
    };

    for (name, level) in [
        ("dohle_broker::node::lifecycle", "DEBUG"),
        ("dohle_broker::node::lifecycle", "WARN"),
    ] {
        let said = configs(&["--alter", "--add-config", &format!("{name}={level}")])?;
        ensure!(said.status.success(), "{said:?}");

        let levels = configs(&["--describe"])?.output;
        ensure!(
            levels
                .iter()
                .any(|line| line.contains(&format!("dohle_broker::node::lifecycle={level} "))),
            "{levels:?}"
        );
    }

    let said = configs(&["--alter", "--add-config", "dohle_broker::nobody=INFO"])?;
    ensure!(
        !said.status.success() && format!("{said:?}").contains("does not exist"),
        "{said:?}"
    );

    Ok(())
}

fn status_names_what_is_wrong() -> Result<()> {
    let mut nodes = sample_cluster()?.start()?;
    // The first address may be that of a node that is down.
    let status = |nodes: &Nodes| {
        dohle(&[
            "status",
            "--bootstrap-server",
            &format!("{},{}", nodes[3].address(), nodes[1].address()),
        ])
    };

    let healthy = wait_for("a healthy cluster", PATIENCE, || {
        status(&nodes).ok().filter(|said| said.status.success())
    })?;
    let build = dohle(&["--version"])?
        .output
        .concat()
        .replace("dohle", "Dohle");
    ensure!(
        healthy
            .output
            .contains(&format!("{build} on brokers 1, 2, 3")),
        "{healthy:?}"
    );

    nodes[3].kill();

    let said = wait_for("the failure", PATIENCE, || {
        status(&nodes).ok().filter(|said| !said.status.success())
    })?;

    // It is not known to be down until the controller has fenced it.
    let has_line =
        |said: &Finished, start: &str| said.output.iter().any(|line| line.starts_with(start));
    ensure!(
        has_line(&said, "- the state of broker 3, ") || has_line(&said, "- broker 3 is down: "),
        "{said:?}"
    );

    let said = wait_for("the fencing", PATIENCE, || {
        status(&nodes)
            .ok()
            .filter(|it| has_line(it, "- broker 3 is down: "))
    })?;
    ensure!(!said.status.success(), "{said:?}");

    let nobody = dohle(&[
        "status",
        "--bootstrap-server",
        &format!("localhost:{}", free_port()),
    ])?;
    ensure!(
        nobody.status.code() == Some(1) && nobody.output.is_empty() && nobody.errors.len() == 1,
        "{nobody:?}"
    );

    let file = nodes.folder().join("client.properties");
    std::fs::write(
        &file,
        format!(
            "bootstrap.servers={}\nsecurity.protocl=SSL",
            nodes[1].address()
        ),
    )?;

    let warned = dohle(&["status", "--command-config", &file.to_string_lossy()])?;
    ensure!(
        warned.errors == ["warning: Unknown properties have no effect: security.protocl"],
        "{warned:?}"
    );

    Ok(())
}

fn random_uuid() -> Result<()> {
    let ids = [
        dohle(&["storage", "random-uuid"])?,
        dohle(&["storage", "random-uuid"])?,
    ];
    for said in &ids {
        let [id] = &said.output[..] else {
            bail!("{said:?}")
        };

        let is_url_safe =
            |letter: char| letter.is_ascii_alphanumeric() || letter == '-' || letter == '_';

        // Kafka avoids ids that look like options.
        ensure!(
            said.status.success()
                && id.len() == 22
                && id.chars().all(is_url_safe)
                && !id.starts_with('-'),
            "{id}"
        );
    }

    ensure!(ids[0].output != ids[1].output, "the same id twice");

    Ok(())
}

fn format_and_info() -> Result<()> {
    let settings = Settings::kafkas_properties()?;
    let file = settings.file();
    let data = settings.data().display().to_string();
    let info = || dohle(&["storage", "info", "--config", &file]);
    let format =
        |more: &[&str]| dohle(&[&["storage", "format", "--config", &file][..], more].concat());

    let missing = info()?;
    ensure!(
        missing.status.code() == Some(1)
            && missing.text().contains(&format!("{data} does not exist")),
        "{missing:?}"
    );

    let without_quorum = format(&["--cluster-id", CLUSTER])?;
    ensure!(
        without_quorum.status.code() == Some(1) && without_quorum.text().contains("--standalone"),
        "{without_quorum:?}"
    );

    let done = format(&["--cluster-id", CLUSTER, "--standalone"])?;
    let words = format!(
        "Formatting dynamic metadata voter directory {data} with metadata.version 4.4-IV2."
    );
    ensure!(
        done.status.success() && done.output.contains(&words),
        "{done:?}"
    );

    let again = format(&["--cluster-id", CLUSTER, "--standalone"])?;
    let words = format!(
        "Log directory {data} is already formatted. Use --ignore-formatted to ignore this directory"
    );
    ensure!(
        again.status.code() == Some(1) && again.text().contains(&words),
        "{again:?}"
    );

    let ignored = format(&[
        "--cluster-id",
        CLUSTER,
        "--standalone",
        "--ignore-formatted",
    ])?;

    let words = "All of the log directories are already formatted.";
    ensure!(
        ignored.status.success() && ignored.text().contains(words),
        "{ignored:?}"
    );

    let other = format(&[
        "--cluster-id",
        "AAAAOEVBNTcwNTJENDM2Qg",
        "--standalone",
        "--ignore-formatted",
    ])?;

    let words = format!("Expected AAAAOEVBNTcwNTJENDM2Qg, but read {CLUSTER}");
    ensure!(
        other.status.code() == Some(1) && other.text().contains(&words),
        "{other:?}"
    );

    let good = info()?;
    ensure!(
        good.status.success()
            && good
                .output
                .first()
                .is_some_and(|line| line == "Found log directory:"),
        "{good:?}"
    );
    ensure!(good.output.contains(&format!("  {data}")), "{good:?}");

    let found = good
        .output
        .iter()
        .find(|line| line.starts_with("Found metadata: "))
        .context("no metadata")?;

    let id = format!("Found metadata: {{cluster.id={CLUSTER}, directory.id=");
    ensure!(
        found.starts_with(&id) && found.ends_with(", node.id=1, version=1}"),
        "{found}"
    );

    let file = std::fs::read_to_string(settings.data().join("meta.properties"))
        .context("meta.properties")?;
    for line in ["version=1", "node.id=1", &format!("cluster.id={CLUSTER}")] {
        ensure!(
            file.lines().any(|found| found == line),
            "{line} is not in {file}"
        );
    }

    Ok(())
}

/// Formats the directory, starts the server with the file, and checks that its properties are in effect.
fn server_with(settings: &Settings) -> Result<()> {
    let file = settings.file();
    let unformatted = dohle(&["server", "--config", &file])?;
    ensure!(
        unformatted.status.code() == Some(1),
        "started with an unformatted directory: {unformatted:?}"
    );

    let said = unformatted.text();
    ensure!(
        said.contains("meta.properties") || said.contains("format"),
        "the message does not say what to do: {said}"
    );
    ensure!(
        !settings.data().join("meta.properties").exists(),
        "formatted without being asked to"
    );

    let formatted = dohle(&[
        "storage",
        "format",
        "--config",
        &file,
        "--cluster-id",
        CLUSTER,
        "--standalone",
    ])?;

    ensure!(formatted.status.success(), "{formatted:?}");

    let mut command = Command::new(binary()?);
    // As with `kafka-server-start.sh`.
    command.args(["server", &file, "--override", "num.partitions=5"]);

    let mut server = Running::start("server with a file", command)?;
    wait_until_listening(&mut server, settings.port)?;

    let check = || {
        let observer = Observer::new(&format!("localhost:{}", settings.port))?;
        observer.create_topic("by-default", -1, &[])?;

        let topics = observer.topics()?;
        ensure!(
            topics.get("by-default") == Some(&5),
            "the override of 5 partitions is not in effect: {topics:?}"
        );

        let retention = observer.topic_config("by-default", "retention.ms")?;
        ensure!(
            retention == "259200000",
            "retention is {retention} ms, but 72 hours in the file"
        );

        observer.send_numbered("by-default", 0, "record", 10)?;
        ensure!(
            observer.records("by-default")?.len() == 10,
            "records are missing"
        );

        Ok(())
    };

    check().with_context(|| server.last_words())?;
    server.terminate();

    let status = server.wait(PATIENCE)?;
    ensure!(
        status.success() || status.code() == Some(143),
        "stopped with {status}\n{}",
        server.last_words()
    );
    ensure!(
        settings.data().join("by-default-0").is_dir(),
        "the topic is not in the directory configured in the file"
    );

    Ok(())
}

fn refuses_invalid_properties() -> Result<()> {
    // Each message contains the property, the value, and what is allowed.
    let cases: [(&str, &str, &[&str]); 8] = [
        (
            "a value out of range",
            "num.io.threads=0",
            &["num.io.threads", "0", "at least 1"],
        ),
        (
            "not a number",
            "num.partitions=many",
            &["num.partitions", "many", "number"],
        ),
        (
            "a number that is too large",
            "log.segment.bytes=99999999999",
            &["log.segment.bytes", "99999999999"],
        ),
        (
            "not a boolean",
            "auto.create.topics.enable=perhaps",
            &["auto.create.topics.enable", "perhaps", "true", "false"],
        ),
        (
            "an unknown value",
            "compression.type=zip",
            &["compression.type", "zip", "producer", "zstd"],
        ),
        (
            "a malformed listener",
            "listeners=nonsense",
            &["listeners", "nonsense"],
        ),
        (
            "a malformed connection limit",
            "max.connections.per.ip.overrides=127.0.0.1:many",
            &[
                "max.connections.per.ip.overrides",
                "127.0.0.1:many",
                "host:count",
            ],
        ),
        (
            "an unsupported authorizer",
            "authorizer.class.name=com.example.Authorizer",
            &["authorizer.class.name"],
        ),
    ];

    for (what, setting, words) in cases {
        let settings = Settings::kafkas_properties()?;
        let text = std::fs::read_to_string(settings.file())?;
        std::fs::write(&settings.file, format!("{text}\n{setting}\n"))?;

        // Some errors are found only when the server listens, which takes a formatted folder.
        let format = dohle(&[
            "storage",
            "format",
            "--config",
            &settings.file(),
            "--cluster-id",
            CLUSTER,
            "--standalone",
        ])?;

        let said = if format.status.success() {
            dohle(&["server", "--config", &settings.file()])?
        } else {
            format
        };
        one_line(what, &said, words)?;
    }

    let missing = dohle(&["server", "--config", "/nonexistent/server.properties"])?;
    one_line(
        "a missing file",
        &missing,
        &["/nonexistent/server.properties"],
    )?;

    let unknown = dohle(&["server", "--override", "num.partitions"])?;
    one_line("an override without a value", &unknown, &["num.partitions"])
}

/// Checks that a start failed with exit code 1, and that the last line of its output contains all of `words`.
pub(crate) fn one_line(what: &str, said: &Finished, words: &[&str]) -> Result<()> {
    ensure!(said.status.code() == Some(1), "{what}: {said:?}");

    let last = said
        .errors
        .last()
        .with_context(|| format!("{what}: no output"))?;
    for word in words {
        ensure!(last.contains(word), "{what}: {word:?} is not in {last:?}");
    }

    // Nothing that was logged before is an error.
    let errors = said
        .errors
        .iter()
        .filter(|line| line.contains("ERROR") || line.contains("panicked"))
        .count();
    ensure!(errors == 0, "{what}: {said:?}");

    Ok(())
}

/// Starts a server without a configuration file, on a free port.
pub(crate) fn quick_server(folder: &Path) -> Result<(Running, u16)> {
    let port = free_port();
    let mut command = Command::new(binary()?);
    command
        .args(["server", "--listen", &format!("127.0.0.1:{port}"), "--data"])
        .arg(folder);

    // Another test's server may have the port.
    command.args(["--override", "monitoring.listener="]);
    Ok((
        Running::start(format!("server on port {port}"), command)?,
        port,
    ))
}

fn data_option(folder: &Path) -> [String; 5] {
    let folder = folder.display().to_string();
    [
        "server".to_owned(),
        "--listen".to_owned(),
        format!("127.0.0.1:{}", free_port()),
        "--data".to_owned(),
        folder,
    ]
}

pub(crate) fn start_in(folder: &Path) -> Result<Finished> {
    let arguments = data_option(folder);
    dohle(&arguments.each_ref().map(String::as_str))
}

fn refuses_a_taken_port() -> Result<()> {
    let folder = TempDir::with_prefix("dohle-test-")?;
    let taken = TcpListener::bind("127.0.0.1:0")?;
    let address = taken.local_addr()?.to_string();
    let data = folder.path().join("data").display().to_string();
    let said = dohle(&["server", "--listen", &address, "--data", &data])?;
    one_line(
        "a port in use",
        &said,
        &["cannot listen", &address, "in use"],
    )?;
    drop(taken);

    // The failed start leaves nothing behind that would prevent the next one.
    let (mut server, port) = quick_server(&folder.path().join("data"))?;
    wait_until_listening(&mut server, port)
}

fn refuses_unusable_folders() -> Result<()> {
    let folder = TempDir::with_prefix("dohle-test-")?;
    let file = folder.path().join("file");
    std::fs::write(&file, "not a folder")?;
    one_line(
        "a file instead of a folder",
        &start_in(&file)?,
        &[&file.display().to_string()],
    )?;

    let below = file.join("data");
    one_line(
        "a folder below a file",
        &start_in(&below)?,
        &[&below.display().to_string()],
    )?;

    // Not even root can write there.
    let unwritable = Path::new("/proc/dohle");
    one_line(
        "a folder that cannot be created",
        &start_in(unwritable)?,
        &["/proc/dohle"],
    )?;

    let data = folder.path().join("data");
    let (mut server, port) = quick_server(&data)?;
    wait_until_listening(&mut server, port)?;
    Observer::new(&format!("127.0.0.1:{port}"))?.create_topic("topic", 1, &[])?;
    server.terminate();
    server.wait(PATIENCE)?;

    let meta = data.join("meta.properties");
    let own = std::fs::read_to_string(&meta)?;
    std::fs::write(&meta, own.replace("node.id=1", "node.id=7"))?;
    one_line(
        "another node's folder",
        &start_in(&data)?,
        &["belongs to node 7", "node.id", "1"],
    )?;

    std::fs::write(&meta, "not the expected properties\n")?;
    one_line(
        "a damaged meta.properties",
        &start_in(&data)?,
        &["meta.properties"],
    )?;

    std::fs::remove_file(&meta)?;
    one_line(
        "data without meta.properties",
        &start_in(&data)?,
        &["holds data", "no meta.properties"],
    )?;
    ensure!(!meta.exists(), "created a new meta.properties");

    std::fs::write(&meta, own)?;

    let metadata = data.join("__cluster_metadata-0");
    let kept = folder.path().join("kept");
    std::fs::rename(&metadata, &kept)?;
    one_line(
        "partitions without metadata",
        &start_in(&data)?,
        &["holds partitions (", "__cluster_metadata-0"],
    )?;
    std::fs::rename(&kept, &metadata)?;

    // Everything is restored.
    let (mut server, port) = quick_server(&data)?;
    wait_until_listening(&mut server, port)?;

    let topics = Observer::new(&format!("127.0.0.1:{port}"))?.topics()?;
    ensure!(topics.get("topic") == Some(&1), "{topics:?}");

    Ok(())
}

fn refuses_a_folder_in_use() -> Result<()> {
    let folder = TempDir::with_prefix("dohle-test-")?;
    let data = folder.path().join("data");
    let (mut server, port) = quick_server(&data)?;
    wait_until_listening(&mut server, port)?;

    let second = start_in(&data)?;
    one_line(
        "a second process",
        &second,
        &[&data.display().to_string(), "lock"],
    )?;

    let observer = Observer::new(&format!("127.0.0.1:{port}"))?;
    observer.create_topic("topic", 1, &[])?;
    observer.send_numbered("topic", 0, "record", 10)?;
    Ok(())
}

/// SIGTERM and SIGINT both cause a clean shutdown, after which the next start recovers nothing.
fn shuts_down_cleanly() -> Result<()> {
    let folder = TempDir::with_prefix("dohle-test-")?;
    let data = folder.path().join("data");
    let mut expected = 0;
    for signal in [Signal::TERM, Signal::INT, Signal::TERM] {
        let (mut server, port) = quick_server(&data)?;
        wait_until_listening(&mut server, port)?;

        let observer = Observer::new(&format!("127.0.0.1:{port}"))?;

        if expected == 0 {
            observer.create_topic("topic", 3, &[])?;
        }

        observer.send_numbered("topic", 2, "record", 10)?;
        expected += 10;
        ensure!(
            observer.records("topic")?.len() == expected,
            "records are missing"
        );
        drop(observer);
        server.signal(signal);

        let finished = server.finish(PATIENCE)?;
        ensure!(finished.status.success(), "{finished:?}");
        ensure!(
            finished
                .errors
                .last()
                .is_some_and(|line| line.ends_with("stopped")),
            "{finished:?}"
        );

        // Nothing is recovered, and there are no warnings.
        for line in &finished.errors {
            ensure!(
                !line.contains("recover") && !line.contains("WARN") && !line.contains("ERROR"),
                "{line}"
            );
        }
    }

    // After SIGKILL, logs are recovered.
    let (mut server, port) = quick_server(&data)?;
    wait_until_listening(&mut server, port)?;

    // The server listens before it has opened its logs.
    server.wait_for_error(&["ready"], PATIENCE)?;
    server.kill();

    let (server, _) = quick_server(&data)?;
    server.wait_for_error(&["recovering", "was not shut down cleanly"], PATIENCE)?;
    Ok(())
}

/// Runs the binary until it exits.
pub(crate) fn dohle(arguments: &[&str]) -> Result<Finished> {
    let mut command = Command::new(binary()?);
    command.args(arguments);
    Running::start(format!("dohle {}", arguments.join(" ")), command)?.finish(PATIENCE)
}

/// A configuration file in its own folder, with free ports.
pub(crate) struct Settings {
    folder: TempDir,
    file: PathBuf,
    port: u16,
}

impl Settings {
    /// The properties of the file that comes with Kafka, with different ports, another directory, and two values that
    /// differ from the defaults.
    pub(crate) fn kafkas_properties() -> Result<Self> {
        Self::new("server.properties", |name, value| format!("{name}={value}"))
    }

    /// The same properties as YAML.
    fn yaml() -> Result<Self> {
        Self::new("server.yaml", |name, value| match value.parse::<i64>() {
            Ok(_) => format!("{name}: {value}"),
            Err(_) => format!("{name}: \"{value}\""),
        })
    }

    fn new(name: &str, line: fn(&str, &str) -> String) -> Result<Self> {
        let folder = TempDir::with_prefix("dohle-test-")?;
        let port = free_port();
        let controller = free_port();
        let data = folder
            .path()
            .join("kraft-combined-logs")
            .display()
            .to_string();

        let listeners = format!("PLAINTEXT://:{port},CONTROLLER://:{controller}");
        let advertised =
            format!("PLAINTEXT://localhost:{port},CONTROLLER://localhost:{controller}");
        let settings = [
            ("process.roles", "broker,controller"),
            ("node.id", "1"),
            (
                "controller.quorum.bootstrap.servers",
                &format!("localhost:{controller}"),
            ),
            ("listeners", &listeners),
            ("inter.broker.listener.name", "PLAINTEXT"),
            ("advertised.listeners", &advertised),
            ("controller.listener.names", "CONTROLLER"),
            (
                "listener.security.protocol.map",
                "CONTROLLER:PLAINTEXT,PLAINTEXT:PLAINTEXT,SSL:SSL,SASL_PLAINTEXT:SASL_PLAINTEXT,SASL_SSL:SASL_SSL",
            ),
            ("num.network.threads", "3"),
            ("num.io.threads", "8"),
            ("socket.send.buffer.bytes", "102400"),
            ("socket.receive.buffer.bytes", "102400"),
            ("socket.request.max.bytes", "104857600"),
            ("log.dirs", &data),
            ("num.partitions", "2"),
            ("num.recovery.threads.per.data.dir", "1"),
            ("offsets.topic.replication.factor", "1"),
            ("share.coordinator.state.topic.replication.factor", "1"),
            ("share.coordinator.state.topic.min.isr", "1"),
            ("transaction.state.log.replication.factor", "1"),
            ("transaction.state.log.min.isr", "1"),
            ("log.retention.hours", "72"),
            ("log.segment.bytes", "1073741824"),
            ("log.retention.check.interval.ms", "300000"),
        ];

        let mut text = String::from("# A combined broker and controller.\n");
        for (name, value) in settings {
            text.push_str(&line(name, value));
            text.push('\n');
        }

        let file = folder.path().join(name);
        std::fs::write(&file, text).with_context(|| format!("write {}", file.display()))?;
        Ok(Self { folder, file, port })
    }

    pub(crate) fn file(&self) -> String {
        self.file.display().to_string()
    }

    pub(crate) fn data(&self) -> PathBuf {
        let folder: &Path = self.folder.path();
        folder.join("kraft-combined-logs")
    }
}
