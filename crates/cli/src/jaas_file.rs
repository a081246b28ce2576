//! The JAAS file that `KAFKA_OPTS` names (`-Djava.security.auth.login.config=FILE`): login settings of listeners
//! without their own.

use std::fmt::Display;
use std::path::Path;

use anyhow::{Context, anyhow};
use dohle_config::{Origin, Settings, unicode_text};
use dohle_seams::Disk;
use dohle_security::jaas::{JavaOptions, LoginModule, parse_file};

const SECTION: &str = "KafkaServer";
/// Kafka's default of `listeners`. `listener.security.protocol.map` can give it a login, whatever its name.
const DEFAULT_LISTENERS: &str = "PLAINTEXT://:9092";

/// Adds the login settings in the file to those of each listener. `options` is the value of `KAFKA_OPTS`.
pub(crate) fn apply(settings: &mut Settings, disk: &dyn Disk, options: &str) -> anyhow::Result<()> {
    let options = JavaOptions(options);
    let Some(path) = options.jaas_file() else {
        return Ok(());
    };

    let bytes = disk
        .read_to_end(Path::new(path))
        .with_context(|| format!("cannot read {path}, which KAFKA_OPTS names"))?;
    let in_file = |error: &dyn Display| anyhow!("{path}: {error}");
    let text = unicode_text(&bytes).map_err(|error| in_file(&error))?;
    let sections = parse_file(&text).map_err(|error| in_file(&error))?;
    for listener in listeners(settings) {
        let own = sections
            .iter()
            .find(|(name, _)| name.eq_ignore_ascii_case(&format!("{listener}.{SECTION}")));
        let modules = own
            .map(|(_, modules)| modules)
            .or_else(|| sections.get(SECTION));
        for module in modules.into_iter().flatten() {
            for mechanism in mechanisms(module) {
                let name = format!("listener.name.{listener}.{mechanism}.sasl.jaas.config");
                if settings.get(&name).is_none() {
                    let module = match options.expand(module) {
                        // Many files have such a module that no listener uses. One that does reports the reference.
                        Err(_) if module.kind() == dohle_kerberos::LOGIN_MODULE => module.clone(),
                        expanded => expanded.map_err(|error| in_file(&error))?,
                    };
                    settings.set(
                        &name,
                        &module.to_text(),
                        Origin::Option { name: "KAFKA_OPTS" },
                    );
                }
            }
        }
    }

    Ok(())
}

/// The names of the listeners that this node opens or logs in at, in lower case. A broker does not open that of the
/// controllers.
fn listeners(settings: &Settings) -> Vec<String> {
    let value = |name: &str| settings.get(name).map(|setting| setting.value.as_str());
    let own = value("listeners").unwrap_or(DEFAULT_LISTENERS).split(',');
    let own = own.filter_map(|entry| Some(entry.split_once("://")?.0));
    let of_controllers =
        value("controller.listener.names").and_then(|names| names.split(',').next());

    own.chain(of_controllers)
        .map(|name| name.trim().to_ascii_lowercase())
        .collect()
}

/// The SASL mechanisms that a module serves, as in the names of properties.
fn mechanisms(module: &LoginModule) -> &'static [&'static str] {
    match module.kind() {
        "PlainLoginModule" => &["plain"],
        "ScramLoginModule" => &["scram-sha-256", "scram-sha-512"],
        "OAuthBearerLoginModule" => &["oauthbearer"],
        dohle_kerberos::LOGIN_MODULE => &["gssapi"],
        _ => &[],
    }
}

#[cfg(test)]
mod tests {
    use dohle_seams::simulated::SimulatedDisk;

    use super::*;

    #[test]
    fn sections_apply_to_listeners_without_settings_of_their_own() {
        let disk = SimulatedDisk::new(1);
        disk.create_directories(Path::new("/etc")).unwrap();

        let file = "\u{feff}KafkaServer { a.ScramLoginModule required username='${x}'; };\r\n\
                    tls.KafkaServer { a.PlainLoginModule required user_x=\"1\"; a.Krb5LoginModule required k='${y}'; };";
        disk.replace_file(Path::new("/etc/jaas.conf"), file.as_bytes())
            .unwrap();

        let text = "listeners=PLAIN://:1,TLS://:2\nlistener.name.plain.scram-sha-512.sasl.jaas.config=own\n";
        let mut settings = Settings::from_properties("s", text.as_bytes()).unwrap();
        apply(
            &mut settings,
            &*disk,
            "-Xmx1g -Djava.security.auth.login.config=/etc/jaas.conf -Dx=all",
        )
        .unwrap();

        let value = |name: &str| {
            settings
                .get(&format!("listener.name.{name}.sasl.jaas.config"))
                .map(|setting| setting.value.as_str())
        };
        assert_eq!(value("plain.scram-sha-512"), Some("own"));
        assert_eq!(
            value("plain.scram-sha-256"),
            Some("a.ScramLoginModule required username=\"all\";")
        );
        assert_eq!(
            value("tls.plain"),
            Some("a.PlainLoginModule required user_x=\"1\";")
        );
        assert_eq!(value("tls.scram-sha-256"), None);
        assert_eq!(
            value("tls.gssapi"),
            Some("a.Krb5LoginModule required k=\"${y}\";")
        );
        assert!(
            apply(
                &mut settings,
                &*disk,
                "-Djava.security.auth.login.config=/none"
            )
            .is_err()
        );

        apply(&mut settings, &*disk, "-Xmx1g").unwrap();
    }

    #[test]
    fn broker_gets_accounts_for_the_controllers_and_for_the_default_listener() {
        let disk = SimulatedDisk::new(1);
        disk.create_directories(Path::new("/etc")).unwrap();

        let file = "KafkaServer { a.PlainLoginModule required username=\"common\"; };\n\
                    quorum.KafkaServer { a.PlainLoginModule required username=\"own\"; };";
        disk.replace_file(Path::new("/etc/jaas.conf"), file.as_bytes())
            .unwrap();

        for (names, listener, user) in [
            ("CONTROLLER", "controller", "common"),
            ("QUORUM, OLD", "quorum", "own"),
            ("QUORUM", "plaintext", "common"),
        ] {
            let text = format!("process.roles=broker\ncontroller.listener.names={names}\n");
            let mut settings = Settings::from_properties("s", text.as_bytes()).unwrap();
            apply(
                &mut settings,
                &*disk,
                "-Djava.security.auth.login.config=/etc/jaas.conf",
            )
            .unwrap();

            let found = settings
                .get(&format!("listener.name.{listener}.plain.sasl.jaas.config"))
                .unwrap();
            assert_eq!(
                found.value,
                format!("a.PlainLoginModule required username=\"{user}\";")
            );
        }
    }
}
