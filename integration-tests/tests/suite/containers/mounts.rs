//! What is mounted into a container takes effect or is named; and any user can run it.

use std::fs;
use std::os::unix::fs::PermissionsExt;

use anyhow::{Context, Result, ensure};

use super::engine::{CREATE, Case, Engine, FIND};

/// A client that logs in is turned away by a listener without a login, too.
const LOG_IN: &str = r#"kafka-topics --bootstrap-server localhost:9092 --list --command-config <(printf '%s\n' \
    security.protocol=SASL_PLAINTEXT sasl.mechanism=PLAIN \
    'sasl.jaas.config=org.apache.kafka.common.security.plain.PlainLoginModule required username="ada" password="pw";')"#;

/// The settings of a node whose listener `USERS` demands a login.
pub(super) const NODE: &str = "process.roles=broker,controller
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

pub(super) const CASES: &[Case] = &[
    ("volumes", volumes_get_the_records),
    ("earlier data", new_mounts_hide_no_data),
    (
        "records beside a volume",
        records_are_not_lost_beside_a_volume,
    ),
    ("several volumes", several_volumes_are_used_or_named),
    (
        "unwritable volumes",
        unwritable_volumes_are_refused_with_the_remedy,
    ),
    ("settings files", settings_files_take_effect),
    ("unused files", unused_files_are_named_or_refused),
    ("UTF-16", files_in_utf_16_count_like_others),
    ("users", any_user_starts_a_node_on_a_read_only_root),
];

fn volumes_get_the_records(engine: &Engine<'_>) -> Result<()> {
    for path in [
        "/bitnami/kafka/data",
        "/var/lib/kafka",
        "/tmp/kraft-combined-logs",
        "/tmp/kafka-logs",
        "/tmp",
    ] {
        let volume = engine.volume()?;
        engine
            .container()?
            .mount(path, &volume)
            .serves(CREATE)
            .context(path)?;

        engine
            .container()?
            .mount(path, &volume)
            .serves(FIND)
            .context(path)?;
    }

    Ok(())
}

/// Earlier builds of the image passed over these mounts, and stored the records in `/data`.
fn new_mounts_hide_no_data(engine: &Engine<'_>) -> Result<()> {
    let earlier = engine.container()?;
    earlier.serves(CREATE)?;

    let log = earlier
        .clone()
        .mount("/tmp/kafka-logs", &engine.volume()?)
        .serves(FIND)?;
    ensure!(
        log.contains("The volume at /tmp/kafka-logs is not used"),
        "{log}"
    );

    let file = engine.file(&format!("{NODE}log.dirs=/bitnami/kafka/data"))?;
    earlier
        .mount("/opt/kafka/config/server.properties", &file)
        .refuses("/data holds the data of a node")
}

fn records_are_not_lost_beside_a_volume(engine: &Engine<'_>) -> Result<()> {
    let with_volume = engine
        .container()?
        .mount("/var/lib/kafka/data", &engine.volume()?);
    let lost =
        "would be lost with the container, although a volume is mounted at /var/lib/kafka/data";
    with_volume
        .clone()
        .set("KAFKA_LOG_DIRS", "/tmp/kraft-combined-logs")
        .refuses(lost)?;

    with_volume
        .clone()
        .set("KAFKA_METADATA_LOG_DIR", "/tmp/metadata")
        .refuses(lost)?;

    let tiered = with_volume
        .clone()
        .set("KAFKA_REMOTE_LOG_STORAGE_SYSTEM_ENABLE", "true");
    tiered
        .set("KAFKA_RSM_CONFIG_DIR", "/tmp/bucket")
        .refuses("The tiered records in /tmp/bucket would be lost")?;

    with_volume
        .clone()
        .command("server --data /tmp/own")
        .refuses(lost)?;
    with_volume
        .clone()
        .command("dohle server --data /tmp/own")
        .refuses(lost)?;

    with_volume
        .clone()
        .command("kafka-run-class -name node kafka.Kafka --data /tmp/own")
        .refuses(lost)?;

    let yaml = engine
        .file("log:\n  retention.hours: 1\n  dirs:\n    - /tmp/own # Not on the volume.\n")?;
    with_volume
        .clone()
        .mount("/node.yaml", &yaml)
        .command("server --config /node.yaml")
        .refuses(lost)?;

    let outranked = with_volume
        .clone()
        .set("KAFKA_LOG_DIR", "/var/lib/kafka/data");
    outranked
        .set("KAFKA_CFG_LOG_DIRS", "/tmp/own")
        .refuses(lost)?;

    with_volume
        .command("/opt/kafka/bin/kafka-server-start.sh /opt/kafka/config/server.properties")
        .refuses(lost)?;
    engine
        .container()?
        .mount("/kafka", &engine.volume()?)
        .refuses("a volume is mounted at /kafka")?;

    let log = engine
        .container()?
        .mount("/samples/data", &engine.volume()?)
        .serves(CREATE)?;
    ensure!(
        log.contains("The volume at /samples/data is not used"),
        "{log}"
    );

    Ok(())
}

fn several_volumes_are_used_or_named(engine: &Engine<'_>) -> Result<()> {
    let first = engine.volume()?;
    let second = engine.volume()?;
    let both = engine
        .container()?
        .mount("/var/lib/kafka/data", &first)
        .mount("/mnt/kafka-2", &second);
    let log = both.serves(CREATE)?;
    ensure!(
        log.contains("The volume at /mnt/kafka-2 is not used"),
        "{log}"
    );

    // The node has chosen a cluster id, which the added disk must get, too.
    both.clone()
        .set("KAFKA_LOG_DIRS", "/var/lib/kafka/data,/mnt/kafka-2")
        .serves(FIND)?;
    ensure!(
        second.join("meta.properties").exists(),
        "the second disk is not formatted"
    );

    both.set("KAFKA_LOG_DIRS", "/var/lib/kafka/data,/tmp/more")
        .refuses("The records in /tmp/more would be lost")?;

    let new = engine
        .container()?
        .mount("/disks/1", &engine.volume()?)
        .mount("/disks/2", &engine.volume()?);
    new.set("KAFKA_LOG_DIRS", "/disks/1,/disks/2")
        .serves(CREATE)?;

    let disk = engine.volume()?;
    fs::create_dir(disk.join("lost+found"))?;

    let beside = engine
        .container()?
        .mount("/data", &disk)
        .set("KAFKA_LOG_DIRS", "/tmp/kafka-logs");
    beside.refuses("a volume is mounted at /data")
}

fn unwritable_volumes_are_refused_with_the_remedy(engine: &Engine<'_>) -> Result<()> {
    let volume = engine.volume()?;
    engine
        .container()?
        .mount_read_only("/var/lib/kafka/data", &volume)
        .refuses("is mounted read-only")?;

    fs::set_permissions(&volume, fs::Permissions::from_mode(0o755))?;
    engine
        .container()?
        .mount("/bitnami", &volume)
        .refuses("(owner 0:0, mode 755): mount a volume there that")
}

fn settings_files_take_effect(engine: &Engine<'_>) -> Result<()> {
    let file = engine.file(NODE)?;
    for path in [
        "/opt/bitnami/kafka/config/server.properties",
        "/opt/kafka/config/kraft/server.properties",
        "/etc/kafka/server.properties",
        "/etc/kafka/kafka.properties",
    ] {
        engine
            .container()?
            .mount(path, &file)
            .serves(LOG_IN)
            .context(path)?;
        ensure!(fs::read_to_string(&file)? == NODE, "{path} is overwritten");
    }

    engine
        .container()?
        .mount("/mnt/shared/config/server.properties", &engine.volume()?)
        .refuses("is a folder")
}

fn unused_files_are_named_or_refused(engine: &Engine<'_>) -> Result<()> {
    let secured = engine.file(NODE)?;
    engine
        .container()?
        .mount("/config/broker.properties", &secured)
        .refuses("broker.properties demands SASL")?;

    let folder = engine.volume()?;
    fs::copy(&secured, folder.join("broker.properties"))?;
    engine
        .container()?
        .mount("/config-1", &folder)
        .refuses("/config-1/broker.properties demands SASL")?;

    let harmless = engine.container()?.mount(
        "/config/broker.properties",
        &engine.file("num.partitions=3")?,
    );
    let harmless = harmless.mount("/config/server.properties.orig", &secured);
    let log = harmless
        .mount(
            "/client.properties",
            &engine.file("security.protocol=SASL_SSL")?,
        )
        .serves(CREATE)?;

    ensure!(
        log.contains("/config/broker.properties has no effect")
            && !log.contains("client.properties"),
        "{log}"
    );
    ensure!(
        log.contains("/config/server.properties.orig has no effect"),
        "{log}"
    );

    Ok(())
}

/// PowerShell writes files in this encoding.
fn files_in_utf_16_count_like_others(engine: &Engine<'_>) -> Result<()> {
    let file = engine.file("")?;
    let volume = engine.volume()?;
    let text = format!("\u{feff}{}", NODE.replace('\n', "\r\n"));
    fs::write(
        &file,
        text.encode_utf16()
            .flat_map(u16::to_le_bytes)
            .collect::<Vec<_>>(),
    )?;

    engine
        .container()?
        .mount("/config/broker.properties", &file)
        .refuses("broker.properties demands SASL")?;

    let container = engine.container()?.mount("/var/lib/kafka/data", &volume);
    container
        .mount("/etc/kafka/server.properties", &file)
        .serves(LOG_IN)?;
    ensure!(
        volume.join("meta.properties").exists(),
        "the volume is not used"
    );

    Ok(())
}

fn any_user_starts_a_node_on_a_read_only_root(engine: &Engine<'_>) -> Result<()> {
    for (user, writable) in [
        ("root:root", "/tmp"),
        ("1001:1001", "/opt/bitnami/kafka/config"),
        ("70000:70000", "/etc/kafka"),
    ] {
        let mut container = engine
            .container()?
            .mount(writable, &engine.volume()?)
            .command("/etc/kafka/docker/run");
        container.user = user;
        container.root_mode = "ro";
        container.serves(CREATE).context(user)?;
    }

    Ok(())
}
