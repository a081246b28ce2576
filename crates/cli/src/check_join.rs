//! `dohle check-join`: lists what keeps Dohle from replacing a node of an Apache Kafka. It changes nothing, and opens
//! no connection.

use std::io::Write;
use std::path::PathBuf;
use std::process::ExitCode;
use std::sync::Arc;
use std::time::Duration;

use anyhow::Context;
use clap::Args;
use dohle_client::admin::counted;
use dohle_config::{ConfigError, Origin, ServerConfig, Settings};
use dohle_offline_tools::JoinReport;
use dohle_seams::Environment;
use dohle_tls::{ClientTls, ServerTls};
use serde_json::{Value, json};
use tokio::runtime::Builder;

use crate::configuration::{self, HostSource};
use crate::status::printable;
use crate::tcp_network::TcpConnector;
use crate::tls_settings;

/// The time for Kafka to finish what it is writing to the metadata log.
const REREAD_DELAY: Duration = Duration::from_millis(500);

/// List what keeps Dohle from replacing a node of a running Apache Kafka; fails if there is anything.
///
/// Run it on every node, as Kafka's user and with its KAFKA_OPTS. It reads the configuration, the key stores, the
/// segments and the node's copy of the cluster's metadata. It changes nothing, and needs neither a connection nor an
/// account.
#[derive(Debug, Args)]
pub(crate) struct CheckJoinOptions {
    /// Configuration file with which Kafka runs on this node
    #[arg(long, short, value_name = "FILE")]
    config: PathBuf,

    /// Set a property, overriding the configuration file; may be repeated
    #[arg(long = "override", value_name = "NAME=VALUE")]
    overrides: Vec<String>,

    /// Print everything as JSON
    #[arg(long)]
    json: bool,
}

/// Prints the obstacles, and fails if there are any.
pub(crate) fn run(options: &CheckJoinOptions, out: &mut dyn Write) -> anyhow::Result<ExitCode> {
    // It never runs, so nothing fetches the keys of an OAuth issuer.
    let runtime = Builder::new_current_thread()
        .enable_all()
        .build()
        .context("cannot start")?;
    let _context = runtime.enter();
    let environment = Environment::live(runtime.handle().clone(), runtime.handle().clone());
    let disk = &*environment.disk;
    let mut report = JoinReport::default();
    let mut settings = configuration::read(disk, &options.config)?;
    report
        .notes
        .extend(configuration::read_environment(&mut settings));

    for text in &options.overrides {
        settings.set_override(text)?;
    }

    if let Err(error) = configuration::complete(&mut settings, disk) {
        report.refuse(
            format!("{error:#}"),
            "Correct KAFKA_OPTS or that file, and run this command as Kafka's user.",
        );
    }

    report
        .checked
        .push(format!("the settings in {}", options.config.display()));

    if let Some(config) = check_settings(settings, &mut report) {
        report.check_directories(disk, &config);

        let pause = || environment.offload.pause(REREAD_DELAY);
        let effective = report.check_cluster(disk, &config, environment.clock.now_ms(), &pause);
        check_listeners(
            effective.as_ref().unwrap_or(&config),
            &environment,
            &mut report,
        );
    }

    let text = if options.json {
        format!("{:#}\n", as_json(&report))
    } else {
        text(&report)
    };

    // Ignore errors such as a closed pipe.
    let _ = out.write_all(text.as_bytes());
    Ok(if report.obstacles.is_empty() {
        ExitCode::SUCCESS
    } else {
        ExitCode::FAILURE
    })
}

/// Reports the refused properties, and returns the configuration without them, so that one run finds the other
/// obstacles, too.
fn check_settings(settings: Settings, report: &mut JoinReport) -> Option<ServerConfig> {
    let resolved = ServerConfig::resolve(&settings).or_else(|errors| {
        for error in &errors.0 {
            let remedy = match error.message.contains("Java classes") {
                true => "Do without this plug-in, or copy the cluster with MirrorMaker.",
                false => "Change the property, and restart Kafka with it before you go on.",
            };
            report.refuse(error.to_string(), remedy);
        }

        ServerConfig::resolve(&without(&settings, &errors.0)?)
    });

    let Ok((config, warnings)) = resolved else {
        report.refuse(
            "The directories and the cluster were not checked.",
            "Correct the settings, and run this command again.",
        );
        return None;
    };

    report.notes.extend(warnings);
    report.check_settings(&config);
    Some(config)
}

/// The settings that no error is about. Those that say where the node's data is always stay.
fn without(
    settings: &Settings,
    errors: &[ConfigError],
) -> Result<Settings, dohle_config::ConfigErrors> {
    let mut rest = Settings::from_properties(&settings.source().to_string(), b"")?;
    for (name, setting) in settings.iter() {
        // The properties of a YAML file, and those of the command line, share their origin.
        let is_unique = matches!(
            setting.origin,
            Origin::Line { .. } | Origin::Variable { .. }
        );
        let is_about = |error: &ConfigError| {
            error.origin == setting.origin && (is_unique || error.message.contains(name))
        };
        if ["log.dirs", "log.dir", "metadata.log.dir"].contains(&name)
            || !errors.iter().any(is_about)
        {
            rest.set(name, &setting.value, setting.origin.clone());
        }
    }

    Ok(rest)
}

/// Loads the key and trust stores and the login settings, as a start would.
fn check_listeners(config: &ServerConfig, environment: &Environment, report: &mut JoinReport) {
    let own: Vec<&String> = config
        .listeners
        .iter()
        .chain(&config.controller_listeners)
        .map(|it| &it.name)
        .collect();

    let of_brokers = config
        .roles
        .broker
        .then_some(&config.inter_broker_listener_name);
    let dialed: Vec<&String> = config
        .controller_listener_names
        .first()
        .into_iter()
        .chain(of_brokers)
        .collect();

    let all = own
        .iter()
        .chain(dialed.iter().filter(|name| !own.contains(name)));
    for name in all.filter(|name| config.protocol_of(name).has_tls()) {
        let loaded = tls_settings::options(config, name, &HostSource(&*environment.disk)).and_then(
            |options| {
                if own.contains(name) {
                    tls_settings::principal_rules(config, name)?;
                    ServerTls::new(&options)?;
                }

                if dialed.contains(name) {
                    ClientTls::new(&options)?;
                }

                Ok(())
            },
        );

        match loaded {
            Ok(()) => report.checked.push(format!("the certificates of the listener {name}")),
            Err(error) => report.refuse(
                format!("Listener {name}: {error:#}"),
                "Run this command as Kafka's user. If that does not help, change the store or the ssl.* property.",
            ),
        }
    }

    for error in dohle_broker::check_logins(config, environment.clone(), Arc::new(TcpConnector)) {
        let remedy = "If Kafka has a JAAS file, run this command with its KAFKA_OPTS. Otherwise change the login settings.";
        report.refuse(error.to_string(), remedy);
    }
}

fn as_json(report: &JoinReport) -> Value {
    let obstacles = report
        .obstacles
        .iter()
        .map(|it| json!({ "problem": it.problem, "remedy": it.remedy }));
    json!({ "checked": report.checked, "notes": report.notes, "obstacles": Value::from_iter(obstacles) })
}

fn text(report: &JoinReport) -> String {
    let items = |lines: &[String]| {
        lines
            .iter()
            .map(|line| format!("- {}\n", printable(line)))
            .collect::<String>()
    };

    let obstacles = report
        .obstacles
        .iter()
        .map(|it| format!("- {}\n  {}\n", printable(&it.problem), it.remedy));
    let sections = [
        ("checked", items(&report.checked)),
        ("notes", items(&report.notes)),
        ("obstacles", obstacles.collect()),
    ];
    let sections = sections
        .iter()
        .filter(|(_, lines)| !lines.is_empty())
        .map(|(title, lines)| format!("{title}\n{lines}\n"));

    let verdict = match report.obstacles.len() {
        0 => "nothing stands in the way".to_owned(),
        count => counted(count, "obstacle"),
    };
    sections.collect::<String>() + &verdict + "\n"
}

#[cfg(test)]
mod tests {
    use super::*;

    const BROKER: &str = "process.roles=broker\nnode.id=1\ncontroller.listener.names=CONTROLLER\n\
                          controller.quorum.voters=7@localhost:9093\nlog.dirs=/d\n";

    fn checked(extra: &str) -> (Option<ServerConfig>, JoinReport) {
        let mut report = JoinReport::default();
        let settings =
            Settings::from_properties("s", format!("{BROKER}{extra}\n").as_bytes()).unwrap();
        (check_settings(settings, &mut report), report)
    }

    #[test]
    fn every_plug_in_is_listed_and_the_check_goes_on() {
        let names = [
            "create.topic.policy.class.name",
            "alter.config.policy.class.name",
            "authorizer.class.name",
            "principal.builder.class",
            "listener.name.plaintext.plain.sasl.server.callback.handler.class",
        ];

        let lines = names
            .map(|name| format!("{name}=com.example.Own\n"))
            .concat();
        let (config, report) = checked(&format!(
            "{lines}remote.log.storage.system.enable=true\nmetric.reporters=a.B"
        ));
        assert_eq!(config.unwrap().log_dirs, [PathBuf::from("/d")]);

        let text = text(&report);
        for name in names
            .iter()
            .chain(&["remote.log.storage.system.enable", "metric.reporters"])
        {
            assert!(text.contains(name), "{name}: {text}");
        }

        assert!(text.ends_with("\n6 obstacles\n"), "{text}");
    }

    #[test]
    fn what_could_not_be_checked_is_an_obstacle() {
        let (config, report) = checked("node.id=one");
        assert!(config.is_none() && text(&report).contains("were not checked"));
    }

    #[tokio::test]
    async fn stores_and_logins_are_loaded_as_at_a_start() {
        let runtime = tokio::runtime::Handle::current();
        let environment = Environment::live(runtime.clone(), runtime);
        let secured = "listeners=SASL_SSL://:9092\ninter.broker.listener.name=SASL_SSL\n\
                       listener.security.protocol.map=SASL_SSL:SASL_SSL,CONTROLLER:PLAINTEXT\n\
                       ssl.keystore.location=/nonexistent/keys.p12\nsasl.enabled.mechanisms=PLAIN,NTLM\n\
                       sasl.mechanism.inter.broker.protocol=PLAIN\n\
                       listener.name.sasl_ssl.plain.sasl.jaas.config=com.example.Ldap required;";
        let (config, mut report) = checked(secured);
        check_listeners(&config.unwrap(), &environment, &mut report);

        let text = text(&report);
        for words in [
            "/nonexistent/keys.p12",
            "com.example.Ldap",
            "mechanism NTLM",
            "no username and password",
        ] {
            assert!(text.contains(words), "{words}: {text}");
        }
    }
}
