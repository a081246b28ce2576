//! `dohle console`: the web console for any cluster, in a process of its own.

pub(crate) mod in_node;

use std::io::Write as _;
use std::process::ExitCode;
use std::sync::Arc;

use anyhow::{Context, bail};
use dohle_client::Properties;
use dohle_config::Settings;
use dohle_console::{ClusterAccess, Console, Identity};
use dohle_schema_registry::Registry;
use dohle_seams::live::LiveDisk;
use dohle_seams::{Disk, Environment};
use dohle_security::SaslMechanism;
use tokio::runtime::Builder;

use crate::client_service::CONSOLE;
use crate::command_line::ConsoleOptions;
use crate::signals::Signals;
use crate::tcp_network::TcpConnector;
use crate::{configuration, logging};

/// The client properties that contain credentials for SASL, or lead to them.
const CREDENTIALS: [&str; 2] = ["sasl.jaas.config", "sasl.oauthbearer.token.endpoint.url"];

/// Serves the console until a signal arrives.
pub(crate) fn run(options: &ConsoleOptions) -> anyhow::Result<ExitCode> {
    logging::start()?;

    let runtime = Builder::new_current_thread()
        .enable_all()
        .build()
        .context("cannot start")?;
    let mut signals = runtime.block_on(async { Signals::listen(&LiveDisk) })?;
    let written = written_settings(&LiveDisk, options, configuration::variables())?;
    let property = |name: &str| written.get(name).map(|setting| setting.value.clone());
    let environment = Environment::live(runtime.handle().clone(), runtime.handle().clone());
    let settings = dohle_console::Settings::read(&property, Arc::new(TcpConnector), environment)?;
    let console = Console::start(settings, cluster_access(&LiveDisk, options)?)?;

    // The console also works if this line is never read.
    let _ = writeln!(std::io::stdout(), "The console is at {}", console.url());
    runtime.block_on(async {
        let signal = signals.next().await;
        tracing::info!(signal, "stopping");
        console.shutdown().await;
    });

    Ok(ExitCode::SUCCESS)
}

/// Lets a console use the registry of its own process, unless its settings name one.
pub(crate) fn with_registry(
    settings: dohle_console::Settings,
    registry: Option<&Registry>,
) -> dohle_console::Settings {
    let Some(registry) = registry else {
        return settings;
    };

    match registry.client_tls() {
        Ok(tls) => {
            settings.with_own_registry(registry.url(), registry.topic(), tls, registry.has_logins())
        }
        Err(error) => {
            tracing::warn!(error, "the console cannot use the schema registry");
            settings
        }
    }
}

fn written_settings(
    disk: &dyn Disk,
    options: &ConsoleOptions,
    variables: impl Iterator<Item = (String, String)>,
) -> anyhow::Result<Settings> {
    let hosts = Some(options.hosts.join(",")).filter(|hosts| !hosts.is_empty());
    let of_options = [
        ("console.listener", "--listen", options.listen.clone()),
        (
            "console.read.only",
            "--read-only",
            options.read_only.then(|| "true".to_owned()),
        ),
        (
            "console.proxy.url",
            "--proxy-url",
            options.proxy_url.clone(),
        ),
        ("console.hosts", "--hosts", hosts),
        (
            "console.schema.registry.url",
            "--schema-registry",
            options.schema_registry.clone(),
        ),
    ];

    CONSOLE.written_settings(disk, options.config.as_deref(), variables, &of_options)
}

fn cluster_access(disk: &dyn Disk, options: &ConsoleOptions) -> anyhow::Result<ClusterAccess> {
    let mut properties = Properties::default();
    let mut identity = Identity::Anonymous;

    if let Some(path) = &options.command_config {
        properties = CONSOLE.read_client(disk, path)?;
        identity = identity_in(&properties)?;
    }

    CONSOLE.set_brokers(&mut properties, options.bootstrap_server.as_deref())?;

    // A viewer's commands need a file with their own account.
    let shown = if matches!(identity, Identity::Viewer(_)) {
        Some(in_node::CLIENT_FILE.to_owned())
    } else {
        options
            .command_config
            .as_ref()
            .map(|path| path.display().to_string())
    };

    Ok(ClusterAccess::new(properties, identity, shown))
}

/// Viewers log in if the file asks for SASL and has no credentials for it.
fn identity_in(properties: &Properties) -> anyhow::Result<Identity> {
    let text = |name: &str| properties.get(name).filter(|value| !value.is_empty());
    let has_sasl = text("security.protocol")
        .is_some_and(|value| value.to_ascii_uppercase().starts_with("SASL_"));
    if !has_sasl || CREDENTIALS.iter().any(|name| text(name).is_some()) {
        return Ok(Identity::Operator);
    }

    Ok(Identity::Viewer(match text("sasl.mechanism") {
        Some(dohle_kerberos::MECHANISM) => {
            bail!("viewers cannot log in with GSSAPI: set sasl.jaas.config to your own account")
        }
        Some(name) => vec![SaslMechanism::from_name(name).with_context(|| {
            format!(
                "sasl.mechanism={name} is not supported: set it to {}",
                SaslMechanism::SUPPORTED
            )
        })?],
        None => SaslMechanism::ALL
            .into_iter()
            .filter(SaslMechanism::has_text_credentials)
            .collect(),
    }))
}

#[cfg(test)]
mod tests {
    use clap::Parser as _;

    use super::*;
    use crate::command_line::{Command, CommandLine};

    fn identity(lines: &str) -> anyhow::Result<Identity> {
        identity_in(&CONSOLE.client_properties(lines.as_bytes())?)
    }

    #[test]
    fn variables_set_the_properties_that_no_option_sets() {
        let line =
            CommandLine::try_parse_from(["dohle", "console", "--listen", "localhost:1"]).unwrap();
        let Command::Console(options) = line.command else {
            panic!("another command")
        };

        let variables = [
            ("KAFKA_CONSOLE_READ_ONLY", "true"),
            ("KAFKA_CFG_CONSOLE_HOSTS", "a.example"),
            ("KAFKA_CONSOLE_LISTENER", "localhost:2"),
            ("KAFKA_CONSOLE_SERVICE_PORT", "80"),
            ("KAFKA_NODE_ID", "1"),
        ];

        let variables = variables
            .into_iter()
            .map(|(name, value)| (name.to_owned(), value.to_owned()));
        let settings = written_settings(&LiveDisk, &options, variables).unwrap();
        let mut lines: Vec<_> = settings
            .iter()
            .map(|(name, setting)| format!("{name}={}", setting.value))
            .collect();
        lines.sort();

        assert_eq!(
            lines,
            [
                "console.hosts=a.example",
                "console.listener=localhost:1",
                "console.read.only=true"
            ]
        );
    }

    #[test]
    fn property_of_the_console_in_the_file_of_the_client_is_refused() {
        let error = identity("security.protocol=SSL\nconsole.read.only=true")
            .unwrap_err()
            .to_string();
        assert!(
            error.starts_with("console.read.only ") && error.ends_with("--config"),
            "{error}"
        );
    }

    #[test]
    fn file_that_may_contain_credentials_needs_the_start_token() {
        for lines in [
            "",
            "security.protocol=SSL\nssl.keystore.location=admin.p12",
            "security.protocol=SASL_SSL\nsasl.jaas.config=a.PlainLoginModule required username=a password=b;",
            "security.protocol=SASL_SSL\nsasl.oauthbearer.token.endpoint.url=https://id.invalid",
        ] {
            assert_eq!(identity(lines).unwrap(), Identity::Operator, "{lines}");
        }
    }

    #[test]
    fn file_with_sasl_but_no_account_lets_viewers_log_in() {
        assert_eq!(
            identity("security.protocol=sasl_ssl").unwrap(),
            Identity::Viewer(SaslMechanism::ALL[..4].into())
        );

        let plain = identity("security.protocol=SASL_SSL\nsasl.mechanism=PLAIN").unwrap();
        assert_eq!(plain, Identity::Viewer(vec![SaslMechanism::Plain]));
        assert!(identity("security.protocol=SASL_SSL\nsasl.mechanism=GSSAPI").is_err());
    }
}
