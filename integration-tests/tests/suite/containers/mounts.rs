//! What is mounted into a container, or set for it, takes effect or is named; and any user can run it.

use std::fs;
use std::os::unix::fs::PermissionsExt;
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};

use anyhow::{Context, Result, ensure};
use dohle_integration_tests::waiting::PATIENCE;
use tempfile::TempDir;

const CREATE: &str = "kafka-topics --bootstrap-server localhost:9092 --create --topic orders";
const FIND: &str = "kafka-topics --bootstrap-server localhost:9092 --list | grep -x orders";

/// A client that logs in is turned away by a listener without a login, too.
const LOG_IN: &str = r#"kafka-topics --bootstrap-server localhost:9092 --list --command-config <(printf '%s\n' \
    security.protocol=SASL_PLAINTEXT sasl.mechanism=PLAIN \
    'sasl.jaas.config=org.apache.kafka.common.security.plain.PlainLoginModule required username="ada" password="pw";')"#;

const NODE: &str = "process.roles=broker,controller
node.id=1
controller.quorum.voters=1@localhost:9093
controller.listener.names=CONTROLLER
listeners=USERS://localhost:9092,CONTROLLER://localhost:9093
inter.broker.listener.name=USERS
listener.security.protocol.map=CONTROLLER:PLAINTEXT,\\
    USERS:SASL_PLAINTEXT
sasl.enabled.mechanisms=PLAIN
sasl.mechanism.inter.broker.protocol=PLAIN
listener.name.users.plain.sasl.jaas.config=org.apache.kafka.common.security.plain.PlainLoginModule required \\
    username=\"ada\" password=\"pw\" user_ada=\"pw\";
";

pub(super) fn nothing_is_ignored(image: &Path) -> Result<()> {
    type Case = fn(&Engine<'_>) -> Result<()>;
    let cases: [(&str, Case); 7] = [
        ("volumes", volumes_get_the_records),
        ("earlier data", new_mounts_hide_no_data),
        ("records beside a volume", records_are_not_lost_beside_a_volume),
        ("settings files", settings_files_take_effect),
        ("unused files", unused_files_are_named_or_refused),
        ("users", any_user_starts_a_node_on_a_read_only_root),
        ("variables", variables_reach_the_node),
    ];
    cases.into_iter().try_for_each(|(name, case)| {
        case(&Engine { image, folder: TempDir::with_prefix("dohle-test-")? }).context(name)
    })
}

fn volumes_get_the_records(engine: &Engine<'_>) -> Result<()> {
    for path in ["/bitnami/kafka/data", "/var/lib/kafka", "/tmp/kraft-combined-logs", "/tmp/kafka-logs", "/tmp"] {
        let volume = engine.volume()?;
        engine.container()?.mount(path, &volume).serves(CREATE).context(path)?;
        engine.container()?.mount(path, &volume).serves(FIND).context(path)?;
    }
    Ok(())
}

/// Earlier builds of the image passed over these mounts, and stored the records in `/data`.
fn new_mounts_hide_no_data(engine: &Engine<'_>) -> Result<()> {
    let earlier = engine.container()?;
    earlier.serves(CREATE)?;
    let log = earlier.clone().mount("/tmp/kafka-logs", &engine.volume()?).serves(FIND)?;
    ensure!(log.contains("The volume at /tmp/kafka-logs is not used"), "{log}");
    let file = engine.file(&format!("{NODE}log.dirs=/bitnami/kafka/data"))?;
    earlier.mount("/opt/kafka/config/server.properties", &file).refuses("/data holds the data of a node")
}

fn records_are_not_lost_beside_a_volume(engine: &Engine<'_>) -> Result<()> {
    let with_volume = engine.container()?.mount("/var/lib/kafka/data", &engine.volume()?);
    let lost = "would be lost with the container, although a volume is mounted at /var/lib/kafka/data";
    with_volume.clone().set("KAFKA_LOG_DIRS", "/tmp/kraft-combined-logs").refuses(lost)?;
    with_volume.clone().set("KAFKA_METADATA_LOG_DIR", "/tmp/metadata").refuses(lost)?;
    with_volume.clone().command("server --data /tmp/own").refuses(lost)?;
    with_volume.command("/opt/kafka/bin/kafka-server-start.sh /opt/kafka/config/server.properties").refuses(lost)?;
    engine.container()?.mount("/kafka", &engine.volume()?).refuses("a volume is mounted at /kafka")?;
    let log = engine.container()?.mount("/samples/data", &engine.volume()?).serves(CREATE)?;
    ensure!(log.contains("The volume at /samples/data is not used"), "{log}");
    Ok(())
}

fn settings_files_take_effect(engine: &Engine<'_>) -> Result<()> {
    let file = engine.file(NODE)?;
    for path in [
        "/opt/bitnami/kafka/config/server.properties",
        "/opt/kafka/config/kraft/server.properties",
        "/etc/kafka/server.properties",
        "/etc/kafka/kafka.properties",
    ] {
        engine.container()?.mount(path, &file).serves(LOG_IN).context(path)?;
        ensure!(fs::read_to_string(&file)? == NODE, "{path} is overwritten");
    }
    engine.container()?.mount("/mnt/shared/config/server.properties", &engine.volume()?).refuses("is a folder")
}

fn unused_files_are_named_or_refused(engine: &Engine<'_>) -> Result<()> {
    let secured = engine.file(NODE)?;
    engine.container()?.mount("/config/broker.properties", &secured).refuses("broker.properties demands SASL")?;
    let overridden = engine.container()?.mount("/bitnami/kafka/config/server.properties", &secured);
    overridden.set("KAFKA_CFG_LISTENER_SECURITY_PROTOCOL_MAP", "USERS:PLAINTEXT").refuses("demands SASL")?;
    let harmless = engine.container()?.mount("/config/broker.properties", &engine.file("num.partitions=3")?);
    let log = harmless.mount("/client.properties", &engine.file("security.protocol=SASL_SSL")?).serves(CREATE)?;
    ensure!(log.contains("/config/broker.properties has no effect") && !log.contains("client.properties"), "{log}");
    Ok(())
}

fn any_user_starts_a_node_on_a_read_only_root(engine: &Engine<'_>) -> Result<()> {
    for (user, writable) in
        [("root:root", "/tmp"), ("1001:1001", "/opt/bitnami/kafka/config"), ("70000:70000", "/etc/kafka")]
    {
        let container = engine.container()?.mount(writable, &engine.volume()?).command("/etc/kafka/docker/run");
        Container { user, root_mode: "ro", ..container }.serves(CREATE).context(user)?;
    }
    Ok(())
}

fn variables_reach_the_node(engine: &Engine<'_>) -> Result<()> {
    // Without roles, with a name that not every shell passes on, and with a password in a file.
    let secrets = engine.container()?.mount("/etc/kafka/secrets/key", &engine.file("pass\\word")?);
    let secrets = secrets.set("KAFKA_SSL_KEY_CREDENTIALS", "key").set("KAFKA_WITH-HYPHEN", "1");
    let log = secrets.serves(r"grep -zxF 'KAFKA_SSL_KEY_PASSWORD=pass\word' /proc/$node/environ")?;
    ensure!(log.contains("KAFKA_WITH-HYPHEN"), "{log}");
    let missing = engine.container()?.set("KAFKA_SSL_KEY_CREDENTIALS", "key");
    missing.refuses("cannot read /etc/kafka/secrets/key")?;
    let few = engine.container()?.set("KAFKA_CFG_PROCESS_ROLES", "controller,broker").set("KAFKA_CFG_NODE_ID", "0");
    let few =
        few.set("KAFKA_CLUSTER_ID", "-L6g3nShT-eMCtK--X86sw").set("KAFKA_CFG_MONITORING_LISTENER", "localhost:9500");
    let few = few.set("KAFKA_CFG_CONTROLLER_QUORUM_VOTERS", "0@localhost:9093");
    few.command("/run.sh --override num.partitions=4").serves(&format!(
        "{CREATE} && kafka-topics --bootstrap-server localhost:9092 --describe | grep 'PartitionCount: 4' && \
         nc localhost 9500 -z && ! nc -z localhost 9404 && grep -q 'BEGIN CERTIFICATE' /etc/ssl/certs/ca-certificates.crt"
    ))?;
    Ok(())
}

/// Makes containers and what is mounted into them.
struct Engine<'a> {
    image: &'a Path,
    folder: TempDir,
}

impl Engine<'_> {
    fn volume(&self) -> Result<PathBuf> {
        let volume = TempDir::new_in(&self.folder)?.keep();
        fs::set_permissions(&volume, fs::Permissions::from_mode(0o777))?;
        Ok(volume)
    }

    fn file(&self, text: &str) -> Result<PathBuf> {
        let file = self.volume()?.join("file");
        fs::write(&file, text)?;
        fs::set_permissions(&file, fs::Permissions::from_mode(0o666))?;
        Ok(file)
    }

    /// A container with the anonymous volume that the image asks for, at a path like Docker's.
    fn container(&self) -> Result<Container<'_>> {
        let data = self.volume()?.join(format!("volumes/{:064}/_data", 0));
        fs::create_dir_all(&data)?;
        fs::set_permissions(&data, fs::Permissions::from_mode(0o777))?;
        let mounts = vec![("/data", data)];
        Ok(Container { engine: self, mounts, variables: Vec::new(), command: "", user: "1000:0", root_mode: "rw" })
    }
}

/// Each run has a network of its own, and keeps nothing but what is mounted.
#[derive(Clone)]
struct Container<'a> {
    engine: &'a Engine<'a>,
    mounts: Vec<(&'static str, PathBuf)>,
    variables: Vec<(&'static str, &'static str)>,
    command: &'static str,
    user: &'static str,
    /// `rw` or `ro`.
    root_mode: &'static str,
}

impl Container<'_> {
    fn mount(mut self, path: &'static str, source: &Path) -> Self {
        self.mounts.push((path, source.to_owned()));
        self
    }

    fn set(mut self, name: &'static str, value: &'static str) -> Self {
        self.variables.push((name, value));
        self
    }

    fn command(self, command: &'static str) -> Self {
        Self { command, ..self }
    }

    /// Checks that a node starts and that a script succeeds beside it. Returns the log.
    fn serves(&self, script: &str) -> Result<String> {
        let (is_success, log) = self.run(script)?;
        ensure!(is_success, "{script} fails\n{log}");
        Ok(log)
    }

    /// Checks that no node starts, and that the log gives the reason.
    fn refuses(&self, reason: &str) -> Result<()> {
        let (is_success, log) = self.run("true")?;
        ensure!(!is_success && log.contains(reason), "not refused with \"{reason}\"\n{log}");
        Ok(())
    }

    fn run(&self, script: &str) -> Result<(bool, String)> {
        let Self { engine, command, user, root_mode, .. } = self;
        let mut setup = format!(
            "ip link set lo up
             mount -t tmpfs none \"$PWD\" && cd \"$PWD\" && mkdir changes work root
             mount -t overlay overlay -o lowerdir={},upperdir=changes,workdir=work root
             mount --bind /dev root/dev
             mount -t proc none root/proc\n",
            engine.image.display()
        );
        for (path, source) in &self.mounts {
            let create = if source.is_dir() { "mkdir" } else { "touch" };
            setup += &format!(
                "mkdir -p $(dirname root{path})\nrm -rf root{path}\n{create} root{path}\nmount --bind {} root{path}\n",
                source.display()
            );
        }
        setup += &format!("mount -o remount,bind,{root_mode} root\nexec chroot --userspec {user} root bash -c \"$0\"");
        let inside = format!(
            "entrypoint {command} & node=$!
             until nc -z localhost 9092; do kill -0 $node || exit 1; sleep 0.05; done
             {script} && kill $node && wait $node"
        );
        let output = Command::new("timeout")
            .args(["--signal=KILL", &PATIENCE.as_secs().to_string()])
            .args(["unshare", "--mount", "--net", "--pid", "--kill-child", "bash", "-e", "-c", &setup, &inside])
            .current_dir(engine.volume()?)
            .env_clear()
            .env("PATH", "/usr/sbin:/usr/bin:/sbin:/bin")
            .envs(self.variables.iter().copied())
            .stdin(Stdio::null())
            .output()?;
        Ok((output.status.success(), String::from_utf8_lossy(&output.stderr).into_owned()))
    }
}
