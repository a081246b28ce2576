//! A mirror logs in with the least rights and a password that only its broker can read, and that is never shown.

use std::cell::RefCell;
use std::fs;
use std::os::unix::fs::symlink;
use std::path::Path;

use anyhow::{Result, ensure};
use dohle_integration_tests::certificates::Certificates;
use dohle_integration_tests::nodes::{Nodes, Purpose, combined};
use dohle_integration_tests::observer::Observer;

use super::destination::Destination;
use super::eventually;
use crate::tool_cluster::call;

const PASSWORD: &str = "Zq7xKv2Wm9Jt";
const SOURCE_SETTINGS: &str = "authorizer.class.name=org.apache.kafka.metadata.authorizer.StandardAuthorizer
super.users=User:ANONYMOUS
sasl.enabled.mechanisms=SCRAM-SHA-256
listener.name.sasl_ssl.scram-sha-256.sasl.jaas.config=org.apache.kafka.common.security.scram.ScramLoginModule required;";

pub(super) fn run() -> Result<()> {
    let builder = combined(1)?;
    let certificates = Certificates::make(builder.folder(), &[], "unused")?;
    let builder = builder
        .listener("SASL_SSL", "SASL_SSL", Purpose::Clients)
        .settings(&certificates.node_settings()?);

    let user = format!("SCRAM-SHA-256=[name=copier,password={PASSWORD}]");
    let mut source = builder
        .settings(SOURCE_SETTINGS)
        .format_options(&["--add-scram", &user])
        .start()?;
    let allowed = certificates.path("trust");
    let destination =
        Destination::start(combined(1)?.settings(&format!("mirror.secrets.allowlist={allowed}")))?;
    destination.explain(mirror(&mut source, &destination, &allowed))
}

fn mirror(source: &mut Nodes, destination: &Destination, allowed: &str) -> Result<()> {
    let bootstrap = source.bootstrap();
    let secured = source[1].listener("SASL_SSL")?.address();
    let observer = Observer::new(&bootstrap)?;
    observer.create_topic("orders", 1, &[])?;
    observer.send_numbered("orders", 0, "early", 3)?;

    let outside = source.folder().display().to_string();
    let file = format!("{allowed}/password");
    fs::write(format!("{outside}/own"), PASSWORD)?;
    symlink(format!("{outside}/own"), format!("{allowed}/link"))?;

    let shown = RefCell::new(String::new());
    let expect = |verb: &str, password: &str, succeeds: bool, words: &str| {
        let settings = format!(
            "security.protocol=SASL_SSL\nssl.truststore.location={allowed}/ca.pem\nsasl.mechanism=SCRAM-SHA-256\n\
             sasl.jaas.config=ScramLoginModule required username=copier password=\"{password}\";"
        );
        fs::write(format!("{outside}/mirror.properties"), settings)?;

        let ended = destination.try_mirror(&format!(
            "{verb} --source {secured} --mirror-config {outside}/mirror.properties"
        ))?;
        shown.borrow_mut().push_str(&ended.text());
        ensure!(
            ended.status.success() == succeeds && ended.text().contains(words),
            "no {words}: {}",
            ended.text()
        );

        Ok(())
    };

    expect("create", PASSWORD, false, "must be a reference")?;

    for place in [
        format!("{outside}:own"),
        format!("{allowed}/../..:own"),
        format!("{allowed}:link"),
    ] {
        expect(
            "create",
            &format!("${{directory:{place}}}"),
            false,
            "not within mirror.secrets.allowlist",
        )?;
    }

    let reference = format!("${{directory:{allowed}:password}}");
    fs::write(&file, format!("{PASSWORD}-wrong"))?;
    expect("create", &reference, false, "cannot log in")?;

    fs::write(&file, format!("{PASSWORD}\n"))?;

    let grant = |right| {
        call(&format!(
            "kafka-acls --bootstrap-server {bootstrap} --add --allow-principal User:copier {right}"
        ))
    };
    grant("--topic orders --operation Describe --operation DescribeConfigs")?;

    eventually("a missing right", (), || {
        expect("check", &reference, false, "Read on these topics: orders")
    })?;
    grant("--cluster --operation Describe --operation DescribeConfigs")?;
    grant("--topic orders --operation Read")?;

    eventually("a check that passes", (), || {
        expect("check", &reference, true, "no login here: copier")
    })?;
    expect("create", &reference, true, "Created")?;
    eventually("the records", (0, 3), || {
        destination.observer.watermarks("orders", 0)
    })?;

    let rotation =
        format!("--alter --user copier --add-config SCRAM-SHA-256=[password={PASSWORD}-new]");
    call(&format!(
        "kafka-configs --bootstrap-server {bootstrap} {rotation}"
    ))?;
    fs::write(&file, format!("{PASSWORD}-new"))?;

    // This ends the sessions that began with the old password.
    source.restart(1)?;
    Observer::new(&bootstrap)?.send_numbered("orders", 0, "late", 3)?;
    eventually("records with the new password", (0, 6), || {
        destination.observer.watermarks("orders", 0)
    })?;

    let node = &destination.cluster.nodes[1];
    let texts = [
        shown.take(),
        destination.mirror("describe --json")?.text(),
        node.whole_log().join("\n"),
    ]
    .concat();

    ensure!(!texts.contains(PASSWORD), "the password is shown: {texts}");
    ensure!(
        has_text(&node.data(), &reference)?,
        "the search does not find the settings in the metadata"
    );
    ensure!(
        !has_text(&node.data(), PASSWORD)?,
        "a file has the password"
    );

    Ok(())
}

fn has_text(path: &Path, text: &str) -> Result<bool> {
    if path.is_dir() {
        return fs::read_dir(path)?.try_fold(false, |found, entry| {
            Ok(found || has_text(&entry?.path(), text)?)
        });
    }

    // Temporary files come and go.
    Ok(String::from_utf8_lossy(&fs::read(path).unwrap_or_default()).contains(text))
}
