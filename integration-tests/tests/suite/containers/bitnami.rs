//! The variables and folders that only Bitnami's image has: users, certificates, and scripts for the first start.

use std::fs;
use std::os::unix::fs::PermissionsExt;
use std::path::PathBuf;

use anyhow::{Context, Result, ensure};
use dohle_integration_tests::certificates::Certificates;

use super::engine::{CREATE, Case, Container, Engine};

const NODE: &str = "KAFKA_CFG_PROCESS_ROLES=controller,broker
    KAFKA_CFG_NODE_ID=0
    KAFKA_CFG_CONTROLLER_QUORUM_VOTERS=0@localhost:9093";

const WITH_USERS: &str = r#"KAFKA_CFG_LISTENERS=CLIENT://localhost:9092,CONTROLLER://localhost:9093,INTERNAL://localhost:9094
    KAFKA_CFG_LISTENER_SECURITY_PROTOCOL_MAP=CLIENT:SASL_PLAINTEXT,CONTROLLER:SASL_PLAINTEXT,INTERNAL:SASL_PLAINTEXT
    KAFKA_CFG_INTER_BROKER_LISTENER_NAME=INTERNAL
    KAFKA_CFG_SASL_MECHANISM_INTER_BROKER_PROTOCOL=SCRAM-SHA-256
    KAFKA_CFG_SASL_MECHANISM_CONTROLLER_PROTOCOL=PLAIN
    KAFKA_CLIENT_USERS=ada,bob
    KAFKA_CLIENT_PASSWORDS=first,second
    KAFKA_INTER_BROKER_USER=broker
    KAFKA_INTER_BROKER_PASSWORD=third
    KAFKA_CONTROLLER_PASSWORD=with "quotes" and a \"#;

const WITH_TLS: &str = "KAFKA_CFG_LISTENERS=SSL://localhost:9092,CONTROLLER://localhost:9093
    KAFKA_CFG_LISTENER_SECURITY_PROTOCOL_MAP=SSL:SSL,CONTROLLER:PLAINTEXT
    KAFKA_CFG_INTER_BROKER_LISTENER_NAME=SSL";

/// Functions for the scripts beside a node. `list` takes lines of the client's settings; `login` a mechanism, a user
/// and a password.
const CLIENT: &str = r#"own=/opt/bitnami/kafka/config/producer.properties
list() {
    kafka-topics --bootstrap-server localhost:9092 --list --command-config <(printf '%s\n' "$@" \
        request.timeout.ms=${limit:-30000} default.api.timeout.ms=${limit:-30000})
}
login() {
    [ $1 = PLAIN ] && module=plain.Plain || module=scram.Scram
    list security.protocol=SASL_PLAINTEXT sasl.mechanism=$1 \
        "sasl.jaas.config=org.apache.kafka.common.security.${module}LoginModule required username=\"$2\" password=\"$3\";"
}
refused() { ! limit=1000 "$@"; }
"#;

pub(super) const CASES: &[Case] = &[
    ("Bitnami's users", users_log_in_with_their_passwords),
    (
        "passwords for SCRAM",
        passwords_for_scram_are_on_no_command_line,
    ),
    ("Bitnami's missing passwords", no_password_has_a_default),
    (
        "Bitnami's stores",
        stores_in_certs_are_used_and_clients_need_certificates,
    ),
    ("Bitnami's PEM files", pem_files_in_certs_are_used),
    (
        "Bitnami's JAAS file",
        mounted_files_are_found_in_both_folders,
    ),
    ("Bitnami's scripts", scripts_run_before_the_first_start),
    (
        "Bitnami's other variables",
        other_variables_take_effect_or_are_named,
    ),
];

fn serves_client(container: &Container<'_>, script: &str) -> Result<String> {
    container.serves(&format!("{CLIENT}{script}"))
}

fn users_log_in_with_their_passwords(engine: &Engine<'_>) -> Result<()> {
    let node = engine.container()?.set_all(NODE).set_all(WITH_USERS);
    let log = serves_client(
        &node,
        r#"login PLAIN ada first && login SCRAM-SHA-256 bob second && list "$(<$own)" && refused login PLAIN ada second &&
           refused login PLAIN user bitnami && refused login SCRAM-SHA-256 user bitnami"#,
    )?;
    ensure!(
        !log.contains("KAFKA_CLIENT_USERS"),
        "a variable that is used is named: {log}"
    );

    // As an editor on Windows saves it.
    let passwords = engine.file("\u{feff}new;newer\r\n")?;
    let changed = node
        .mount("/run/secrets/users", &passwords)
        .set("KAFKA_CLIENT_PASSWORDS_FILE", "/run/secrets/users");
    let log = serves_client(
        &changed,
        "login PLAIN ada new && login PLAIN bob newer && login SCRAM-SHA-512 ada first",
    )?;
    ensure!(
        log.contains("only set the users for SCRAM at the first start"),
        "{log}"
    );

    Ok(())
}

/// Every user of the machine can read the command line of a process.
fn passwords_for_scram_are_on_no_command_line(engine: &Engine<'_>) -> Result<()> {
    let witness = engine.file("#!/bin/sh\necho \"called: $*\" >&2\nexec /usr/bin/dohle \"$@\"")?;
    fs::set_permissions(&witness, fs::Permissions::from_mode(0o755))?;

    let node = engine.container()?.mount("/usr/sbin/dohle", &witness).set_all(NODE).set_all(WITH_USERS).set(
        "STORAGE_FORMAT_ARGS",
        "--add-scram SCRAM-SHA-256=[name=cy,password=fourth] -r 4.2 -SSCRAM-SHA-512=[name=di,password=fifth]",
    );
    let log = serves_client(
        &node,
        "login SCRAM-SHA-512 bob second && login SCRAM-SHA-256 cy fourth && login SCRAM-SHA-512 di fifth",
    )?;
    let format = log
        .lines()
        .find(|line| line.starts_with("called: storage format"))
        .context(log.clone())?;

    ensure!(
        format.contains(" -r 4.2") && !format.contains("password"),
        "{format}"
    );

    Ok(())
}

fn no_password_has_a_default(engine: &Engine<'_>) -> Result<()> {
    let node = engine.container()?.set_all(NODE).set_all(WITH_USERS);
    node.clone()
        .set("KAFKA_INTER_BROKER_PASSWORD", "")
        .refuses("no default password: set KAFKA_INTER_BROKER_PASSWORD")?;
    node.clone()
        .set("KAFKA_CLIENT_PASSWORDS", "first")
        .refuses("has 2 names, but KAFKA_CLIENT_PASSWORDS has 1")?;

    node.set("KAFKA_CLIENT_PASSWORDS_FILE", "/missing")
        .refuses("cannot read /missing")
}

/// Makes a folder `certs`, with the files of `dohle certificates` under other names. Returns it, and the file with
/// their password.
fn certs(engine: &Engine<'_>, names: &[(&str, &str)]) -> Result<(PathBuf, PathBuf)> {
    let made = Certificates::make(&engine.volume()?, &[], "ada")?;
    let folder = engine.volume()?;
    for (own, name) in names {
        fs::write(
            folder.join(name),
            fs::read(made.path(&format!("localhost/{own}")))?,
        )?;
    }

    let settings = made.node_settings()?;
    let password = settings
        .lines()
        .find_map(|line| line.strip_prefix("ssl.keystore.password="));
    Ok((folder, engine.file(password.context("no password")?)?))
}

fn stores_in_certs_are_used_and_clients_need_certificates(engine: &Engine<'_>) -> Result<()> {
    let (folder, password) = certs(
        engine,
        &[
            ("node.p12", "kafka.keystore.jks"),
            ("ca.p12", "kafka.truststore.jks"),
        ],
    )?;

    let node = engine
        .container()?
        .set_all(NODE)
        .set_all(WITH_TLS)
        .mount_read_only("/bitnami/kafka/config/certs", &folder);
    let node = node
        .mount("/run/secrets/stores", &password)
        .set("KAFKA_CERTIFICATE_PASSWORD_FILE", "/run/secrets/stores");

    let without_certificate = r#"list security.protocol=SSL "$(grep truststore $own)""#;
    let demands_certificates =
        format!(r#"list security.protocol=SSL "$(<$own)" && refused {without_certificate}"#);
    serves_client(&node, &demands_certificates)?;
    serves_client(
        &node.clone().set("KAFKA_TLS_SSL_CLIENT_AUTH", "none"),
        without_certificate,
    )?;

    // The variable takes precedence over a file, and a script that only adds to the sample file turns nothing off.
    let with_file = node.clone().mount(
        "/etc/kafka/server.properties",
        &engine.file("ssl.client.auth=none")?,
    );
    let with_file = with_file.set("KAFKA_CFG_CONTROLLER_LISTENER_NAMES", "CONTROLLER");
    serves_client(
        &with_file.set("KAFKA_TLS_CLIENT_AUTH", "required"),
        &demands_certificates,
    )?;

    let changed = node.clone().command(
        "sh -c 'echo num.partitions=2 >>/etc/kafka/kraft/server.properties; exec /run.sh'",
    );
    let changed = changed
        .set_all("KAFKA_LOG_DIRS=/data\nKAFKA_CFG_ADVERTISED_LISTENERS=SSL://localhost:9092");
    serves_client(&changed, &demands_certificates)?;

    node.set("KAFKA_TLS_TYPE", "PEM")
        .refuses("has no kafka.keystore.pem")
}

/// Without roles, the settings reach the node as variables.
fn pem_files_in_certs_are_used(engine: &Engine<'_>) -> Result<()> {
    let names = [
        ("node.pem", "kafka.keystore.pem"),
        ("node.key", "kafka.keystore.key"),
        ("ca.pem", "kafka.truststore.pem"),
    ];
    let (folder, _) = certs(engine, &names)?;
    for roles in [NODE, "KAFKA_CFG_LISTENERS=SSL://localhost:9092"] {
        let node = engine
            .container()?
            .set_all(WITH_TLS)
            .set_all(roles)
            .set("KAFKA_TLS_TYPE", "PEM");
        let node = node.mount_read_only("/opt/bitnami/kafka/config/certs", &folder);
        serves_client(&node, r#"list security.protocol=SSL "$(<$own)""#).context(roles)?;
    }

    Ok(())
}

fn mounted_files_are_found_in_both_folders(engine: &Engine<'_>) -> Result<()> {
    let module = r#"org.apache.kafka.common.security.plain.PlainLoginModule required username="ada" password="pw" user_ada="pw";"#;
    let node = engine.container()?.set_all(NODE).set_all(
        "KAFKA_CFG_LISTENERS=SASL_PLAINTEXT://localhost:9092,CONTROLLER://localhost:9093
         KAFKA_CFG_LISTENER_SECURITY_PROTOCOL_MAP=SASL_PLAINTEXT:SASL_PLAINTEXT,CONTROLLER:PLAINTEXT
         KAFKA_CFG_INTER_BROKER_LISTENER_NAME=SASL_PLAINTEXT
         KAFKA_CFG_SASL_MECHANISM_INTER_BROKER_PROTOCOL=PLAIN",
    );

    let file = engine.file(&format!("KafkaServer {{ {module} }};"))?;
    let with_file = node
        .clone()
        .mount("/bitnami/kafka/config/users.conf", &file);
    let with_file = with_file.set(
        "KAFKA_OPTS",
        "-Djava.security.auth.login.config=/opt/bitnami/kafka/config/users.conf",
    );
    let log = serves_client(&with_file, "login PLAIN ada pw")?;
    ensure!(
        !log.contains("has no effect") && !log.contains("ignored: KAFKA_OPTS"),
        "{log}"
    );

    // The name of the listener has one underscore, as that image expects it.
    let inline = node.set(
        "KAFKA_CFG_LISTENER_NAME_SASL_PLAINTEXT_PLAIN_SASL_JAAS_CONFIG",
        module,
    );

    serves_client(
        &inline.set("KAFKA_CFG_SASL_ENABLED_MECHANISMS", "PLAIN"),
        "login PLAIN ada pw",
    )
    .map(drop)
}

fn scripts_run_before_the_first_start(engine: &Engine<'_>) -> Result<()> {
    let folder = engine.volume()?;
    fs::write(folder.join("first.sh"), "#!/bin/bash\r\ntouch /tmp/ran\r\n")?;
    fs::write(folder.join("topics.txt"), "orders")?;

    let with_scripts = || {
        anyhow::Ok(
            engine
                .container()?
                .mount_read_only("/docker-entrypoint-initdb.d", &folder),
        )
    };

    let node = with_scripts()?.set_all(NODE);
    let log = node.serves("test -e /tmp/ran")?;
    ensure!(log.contains("topics.txt is not run"), "{log}");

    for (later, reason) in [
        (node, "first.sh is not run: the node has data"),
        (with_scripts()?, "first.sh is not run without"),
    ] {
        let log = later.serves("test ! -e /tmp/ran")?;
        ensure!(log.contains(reason), "{log}");
    }

    fs::write(folder.join("second.sh"), "exit 1")?;
    with_scripts()?
        .set_all(NODE)
        .refuses("second.sh has failed")
}

fn other_variables_take_effect_or_are_named(engine: &Engine<'_>) -> Result<()> {
    let node = engine.container()?.set_all(
        "KAFKA_CFG_PROCESS_ROLES=controller,broker
         KAFKA_NODE_ID_COMMAND=echo $((3 + 4))
         KAFKA_CONTROLLER_QUORUM_VOTERS_COMMAND=echo 7@localhost:9093
         KAFKA_MAX_MESSAGE_BYTES=5000
         KAFKA_TLS_TYPE=PEM",
    );

    let log = node.serves(&format!(
        "{CREATE} && kafka-configs --bootstrap-server localhost:9092 --describe --all --broker 7 | grep ' message.max.bytes=5000 '"
    ))?;
    ensure!(
        log.contains("KAFKA_TLS_TYPE has no effect: no listener has the protocol"),
        "{log}"
    );

    Ok(())
}
