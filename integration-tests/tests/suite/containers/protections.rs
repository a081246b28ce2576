//! A container does not start without a security setting that it was given, and does start where it is open on purpose.

use std::fs;
use std::os::unix::fs::{PermissionsExt, symlink};
use std::path::PathBuf;

use anyhow::{Context, Result, ensure};

use super::engine::{CREATE, Case, Engine};
use super::mounts::NODE;

const FILE: &str = "/etc/kafka/server.properties";
const OPEN_MAP: &str = "KAFKA_LISTENER_SECURITY_PROTOCOL_MAP=USERS:PLAINTEXT,CONTROLLER:PLAINTEXT";
const USERS: &str = "KAFKA_CLIENT_USERS=ada\nKAFKA_CLIENT_PASSWORDS=first";
/// Runs the checks of the image, and then a node that needs nothing.
const ONLY_CHECK: &str =
    "sh -c '/etc/kafka/docker/configure && exec env -i /usr/bin/dohle server --data /data/own'";

pub(super) const CASES: &[Case] = &[
    ("overridden files", variables_take_no_protection_from_a_file),
    (
        "overridden files and scripts",
        no_way_of_starting_loses_a_protection,
    ),
    (
        "harmless variables",
        variables_may_move_and_drop_protected_listeners,
    ),
    (
        "files of other forms",
        unused_files_of_any_form_keep_their_protections,
    ),
    ("YAML", yaml_of_any_form_is_checked),
    (
        "unreadable files",
        unreadable_settings_are_refused_and_other_files_named,
    ),
    (
        "unused credentials",
        credentials_need_a_listener_unless_the_node_is_open_on_purpose,
    ),
];

fn variables_take_no_protection_from_a_file(engine: &Engine<'_>) -> Result<()> {
    let secured = engine.file(NODE)?;
    for path in [
        FILE,
        "/mnt/shared/config/server.properties",
        "/bitnami/kafka/config/server.properties",
    ] {
        engine
            .container()?
            .mount(path, &secured)
            .set_all(OPEN_MAP)
            .refuses("demands SASL, and")
            .context(path)?;
    }

    let more = "listeners=USERS://:9092,CONTROLLER://:9093,TLS://:9094,OPEN://:9095\nssl.client.auth=required\n\
                listener.security.protocol.map=USERS:SASL_SSL,CONTROLLER:SSL,TLS:SSL,OPEN:PLAINTEXT\n\
                authorizer.class.name=org.apache.kafka.metadata.authorizer.StandardAuthorizer\n\
                allow.everyone.if.no.acl.found=false";
    let more = engine.file(&format!("{NODE}{more}"))?;
    for (file, variables, lost) in [
        (
            &secured,
            "KAFKA_LISTENERS=USERS://:9092,CONTROLLER://:9093,PLAINTEXT://:9094",
            "SASL at the listener PLAINTEXT",
        ),
        (
            &more,
            "KAFKA_LISTENER_SECURITY_PROTOCOL_MAP=USERS:SASL_PLAINTEXT,CONTROLLER:SSL,TLS:SSL,OPEN:PLAINTEXT",
            "TLS at the listener USERS",
        ),
        (
            &more,
            "KAFKA_LISTENERS=USERS://:9092,CONTROLLER://:9093,PLAINTEXT://:9094",
            "TLS, client certificates at the listener PLAINTEXT",
        ),
        (
            &more,
            "KAFKA_LISTENER_NAME_TLS_SSL_CLIENT_AUTH=none",
            "client certificates at the listener TLS",
        ),
        (&more, "KAFKA_TLS_CLIENT_AUTH=none", "client certificates"),
        (
            &more,
            "KAFKA_ALLOW_EVERYONE_IF_NO_ACL_FOUND=true",
            "an ACL for each access",
        ),
    ] {
        engine
            .container()?
            .mount(FILE, file)
            .set_all(variables)
            .refuses(&format!("demands {lost}"))
            .context(variables)?;
    }

    Ok(())
}

fn no_way_of_starting_loses_a_protection(engine: &Engine<'_>) -> Result<()> {
    let with_file = engine
        .container()?
        .mount("/node.properties", &engine.file(NODE)?);
    let lost = "/node.properties demands SASL";
    with_file
        .clone()
        .set_all(OPEN_MAP)
        .command("kafka-server-start /node.properties")
        .refuses(lost)?;

    with_file
        .command("server /node.properties --override listeners=PLAINTEXT://:9092")
        .refuses(lost)?;

    let open = engine
        .container()?
        .set("KAFKA_LISTENERS", "USERS://:9092")
        .set_all(OPEN_MAP);
    let appended = open.clone().command(
        "sh -c '/etc/kafka/docker/configure; echo listener.security.protocol.map=USERS:SSL >>/etc/kafka/kafka.properties
         exec /etc/kafka/docker/launch'",
    );
    appended.refuses("kafka.properties demands TLS")?;

    let twice = open.set("KAFKA_CFG_LISTENER_SECURITY_PROTOCOL_MAP", "USERS:SSL");
    twice.refuses("KAFKA_CFG_LISTENER_SECURITY_PROTOCOL_MAP demands TLS")?;

    let tls = engine
        .container()?
        .set("KAFKA_LISTENERS", "SSL://:9092")
        .set("KAFKA_SSL_KEYSTORE_LOCATION", "/node.jks");
    let contradicted =
        tls.set_all("KAFKA_TLS_CLIENT_AUTH=required\nKAFKA_CFG_SSL_CLIENT_AUTH=none");
    contradicted.refuses("KAFKA_TLS_CLIENT_AUTH demands client certificates")
}

fn variables_may_move_and_drop_protected_listeners(engine: &Engine<'_>) -> Result<()> {
    for variables in [
        "KAFKA_LISTENERS=USERS://:19092,CONTROLLER://:19093",
        "KAFKA_PROCESS_ROLES=controller\nKAFKA_LISTENERS=CONTROLLER://:9093",
        "KAFKA_LISTENERS=OTHER://:9092,CONTROLLER://:9093\nKAFKA_LISTENER_SECURITY_PROTOCOL_MAP=OTHER:SASL_SSL",
    ] {
        let container = engine
            .container()?
            .mount(FILE, &engine.file(NODE)?)
            .set_all(variables);
        container
            .command(ONLY_CHECK)
            .serves("true")
            .context(variables)?;
    }

    // The file leaves this property to the variable.
    let authorizer = format!(
        "{NODE}authorizer.class.name=org.apache.kafka.metadata.authorizer.StandardAuthorizer"
    );
    let container = engine.container()?.mount(FILE, &engine.file(&authorizer)?);
    container
        .set("KAFKA_ALLOW_EVERYONE_IF_NO_ACL_FOUND", "true")
        .command(ONLY_CHECK)
        .serves("true")?;

    let of_client = engine.file("security.protocol=SSL\nssl.client.auth=required")?;
    engine
        .container()?
        .mount("/config/client-ssl.properties", &of_client)
        .serves(CREATE)?;

    Ok(())
}

fn unused_files_of_any_form_keep_their_protections(engine: &Engine<'_>) -> Result<()> {
    for (path, text, lost) in [
        ("/config/server.properties.txt", NODE, "SASL"),
        (
            "/etc/confluent/docker/kafka.properties.template",
            NODE,
            "SASL",
        ),
        (
            "/config/stored-by-java.properties",
            r"listeners=SSL\://\:9092",
            "TLS",
        ),
        (
            "/config/tls.properties",
            "ssl.client.auth=required",
            "client certificates",
        ),
        (
            "/config/server.yaml",
            "listeners: [A://:9092]\nlistener:\n  security.protocol.map: \"A:SSL\"\n",
            "TLS",
        ),
    ] {
        engine
            .container()?
            .mount(path, &engine.file(text)?)
            .refuses(&format!("{path} demands {lost}"))?;
    }

    // A variable that names the file does not make the node read it.
    let folder = engine.volume()?;
    fs::create_dir(folder.join("broker-1"))?;
    fs::write(folder.join("broker-1/server.properties"), NODE)?;

    let named = engine
        .container()?
        .mount("/config", &folder)
        .set("KAFKA_CONF_FILE", "/config/broker-1/server.properties");
    named.refuses("/config/broker-1/server.properties demands SASL")
}

fn yaml_of_any_form_is_checked(engine: &Engine<'_>) -> Result<()> {
    let lost = "demands TLS";
    for text in [
        "{listeners: 'USERS://:9092', listener: {security.protocol.map: 'USERS:SSL'}}",
        "x-map: &map USERS:SSL\nlisteners: USERS://:9092\nlistener.security.protocol.map: *map\n",
        "x-tls: &tls\n  security.protocol.map: USERS:SSL\nlisteners: [\n  'USERS://:9092'\n]\nlistener:\n  <<: *tls\n",
    ] {
        let container = engine.container()?.mount("/node.YML", &engine.file(text)?);
        container
            .refuses(&format!("/node.YML {lost}"))
            .context(text)?;
        container
            .set_all(OPEN_MAP)
            .command("server -c/node.YML")
            .refuses(lost)
            .context(text)?;
    }

    let volume = engine
        .container()?
        .mount("/var/lib/kafka/data", &engine.volume()?);
    let beside = volume
        .clone()
        .mount("/node.yaml", &engine.file("log: {dirs: [/tmp/own]}")?);
    beside
        .command("server /node.yaml")
        .refuses("The records in /tmp/own would be lost")?;

    volume
        .command("server <(echo log.dirs=/tmp/own)")
        .refuses("is a pipe")?;

    let broken = engine
        .container()?
        .mount("/node.yaml", &engine.file("listeners: [SSL://:9092")?);
    broken.refuses("because /node.yaml cannot be parsed")?;
    broken
        .command("server /node.yaml")
        .refuses("/node.yaml: did not find expected")?;

    let node = "{process.roles: [broker, controller], node.id: 1, log: {dirs: /data}, listeners: 'PLAINTEXT://:9092,\
                CONTROLLER://:9093', controller: {listener.names: CONTROLLER, quorum.voters: '1@localhost:9093'}, \
                advertised.listeners: 'PLAINTEXT://localhost:9092'}";
    let of_others = engine.file(
        "log: {level: info}\nservices: {kafka: {environment: {KAFKA_LISTENERS: 'SSL://:9092'}}}",
    )?;
    let good = engine
        .container()?
        .mount("/node.yaml", &engine.file(node)?)
        .mount("/kafka-compose.yaml", &of_others);

    let start = "sh -c 'dohle storage format -t 4L6g3nShT-eMCtK--X86sw -c /node.yaml && exec kafka-server-start /node.yaml'";
    let log = good.command(start).serves(CREATE)?;
    ensure!(!log.contains("kafka-compose.yaml"), "{log}");

    Ok(())
}

/// Takes all rights from the user of the container.
fn closed(path: PathBuf) -> Result<PathBuf> {
    fs::set_permissions(&path, fs::Permissions::from_mode(0o700))?;
    Ok(path)
}

fn unreadable_settings_are_refused_and_other_files_named(engine: &Engine<'_>) -> Result<()> {
    let file = closed(engine.file(NODE)?)?;
    let folder = closed(engine.volume()?)?;
    let links = engine.volume()?;
    symlink("/on/the/host", links.join("server.properties"))?;

    for (path, source, reason) in [
        (
            "/config/broker.properties",
            &file,
            "because user 1000 cannot read /config/broker.properties",
        ),
        ("/config", &folder, "because user 1000 cannot read /config"),
        (
            "/mounted",
            &links,
            "because /mounted/server.properties is a link to /on/the/host",
        ),
        (
            "/mnt/shared/config",
            &links,
            "server.properties is a link to /on/the/host",
        ),
    ] {
        engine
            .container()?
            .mount(path, source)
            .refuses(reason)
            .context(path)?;
    }

    let others = engine
        .container()?
        .mount("/config/admin.properties", &file)
        .mount("/run/secrets", &folder);
    let log = others
        .mount("/config/broker.properties", &engine.volume()?)
        .serves(CREATE)?;
    for path in [
        "/config/admin.properties",
        "/run/secrets",
        "/config/broker.properties",
    ] {
        ensure!(log.contains(&format!("{path} has no effect")), "{log}");
    }

    Ok(())
}

fn credentials_need_a_listener_unless_the_node_is_open_on_purpose(
    engine: &Engine<'_>,
) -> Result<()> {
    let users = engine.container()?.set_all(USERS);
    for container in [users.clone(), users.clone().command("server")] {
        container.refuses("open to everybody, and would not use KAFKA_CLIENT_USERS")?;
    }

    for (name, value) in [
        ("KAFKA_TLS_CLIENT_AUTH", "required"),
        ("KAFKA_SSL_KEYSTORE_FILENAME", "node.jks"),
    ] {
        let node = engine
            .container()?
            .set("KAFKA_CFG_PROCESS_ROLES", "broker,controller");
        node.set(name, value)
            .refuses(&format!("would not use {name}"))?;
    }

    for path in [
        "/bitnami/kafka/config/kafka_jaas.conf",
        "/bitnami/kafka/config/certs/kafka.keystore.jks",
    ] {
        engine
            .container()?
            .mount(path, &engine.file("KafkaServer {\n};")?)
            .refuses(&format!("would not use {path}"))?;
    }

    let login = engine.container()?.set(
        "KAFKA_LISTENER_NAME_CLIENT_PLAIN_SASL_JAAS_CONFIG",
        "Module required;",
    );
    login.refuses("would not use listener.name.client.plain.sasl.jaas.config")?;

    let secured_controller = users.clone().set_all(
        "KAFKA_CONTROLLER_LISTENER_NAMES=CONTROLLER\nKAFKA_SSL_KEYSTORE_LOCATION=/node.jks\n\
         KAFKA_LISTENER_SECURITY_PROTOCOL_MAP=PLAINTEXT:PLAINTEXT,CONTROLLER:SSL",
    );
    secured_controller.refuses("would not use KAFKA_CLIENT_USERS")?;

    let declared = users
        .clone()
        .set("KAFKA_CFG_LISTENERS", "PLAINTEXT://:9092");
    declared
        .clone()
        .set("ALLOW_PLAINTEXT_LISTENER", "no")
        .refuses("is no, but no listener has SASL or TLS")?;

    let allowed = |value| users.clone().set("ALLOW_PLAINTEXT_LISTENER", value);
    for container in [declared, allowed("yes"), allowed("\"yes\"")] {
        let log = container.serves("kafka-topics --bootstrap-server localhost:9092 --list")?;
        ensure!(
            log.contains("KAFKA_CLIENT_USERS has no effect: no listener has the protocol SASL_"),
            "{log}"
        );
    }

    Ok(())
}
