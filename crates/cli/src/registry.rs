//! `dohle registry`: the schema registry for any cluster, in a process of its own.

pub(crate) mod in_node;

use std::io::Write as _;
use std::path::PathBuf;
use std::process::ExitCode;

use anyhow::Context;
use clap::Args;
use clap::builder::NonEmptyStringValueParser;
use dohle_client::Properties;
use dohle_schema_registry::{Registry, Settings};
use dohle_seams::live::LiveDisk;
use tokio::runtime::Builder;

use crate::client_service::REGISTRY;
use crate::signals::Signals;
use crate::{configuration, logging};

pub(crate) const HELP: &str = "\
The registry prints its address, and runs until Ctrl-C. It has Confluent's API for Avro, Protobuf and JSON Schema, and keeps
its schemas in a topic. Any number of instances can serve that topic.

If --command-config asks for SASL, callers log in with their own Kafka accounts, and ACLs decide what they may change.

Examples:
  dohle registry --bootstrap-server localhost:9092
  dohle registry -b kafka1:9093 -c registry-client.properties --listen :8081 --config registry.properties";

#[derive(Debug, Args)]
pub(crate) struct RegistryOptions {
    /// Address of a broker, or of several, separated by commas [default: that of the client's file, or localhost:9092]
    #[arg(long, short, value_name = "HOST:PORT")]
    bootstrap_server: Option<String>,

    /// File with properties of a Java client, with the registry's own account
    #[arg(long, short, value_name = "FILE")]
    command_config: Option<PathBuf>,

    /// Address to listen on (registry.listener) [default: 127.0.0.1:8081]
    #[arg(long, value_name = "HOST:PORT")]
    listen: Option<String>,

    /// Topic with the schemas (registry.topic) [default: _schemas]
    #[arg(long, value_name = "NAME", value_parser = NonEmptyStringValueParser::new())]
    topic: Option<String>,

    /// File with registry.* properties, as in the settings of a node: also the key store
    #[arg(long, value_name = "FILE")]
    config: Option<PathBuf>,
}

/// Serves the registry until a signal arrives.
pub(crate) fn run(options: &RegistryOptions) -> anyhow::Result<ExitCode> {
    logging::start()?;

    let runtime = Builder::new_current_thread()
        .enable_all()
        .build()
        .context("cannot start")?;
    let mut signals = runtime.block_on(async { Signals::listen(&LiveDisk) })?;

    let of_options = [
        ("registry.listener", "--listen", options.listen.clone()),
        ("registry.topic", "--topic", options.topic.clone()),
    ];
    let file = options.config.as_deref();
    let written =
        REGISTRY.written_settings(&LiveDisk, file, configuration::variables(), &of_options)?;
    let settings = Settings::read(&|name| written.get(name).map(|setting| setting.value.clone()))?;

    let mut client = match &options.command_config {
        Some(path) => REGISTRY.read_client(&LiveDisk, path)?,
        None => Properties::default(),
    };
    REGISTRY.set_brokers(&mut client, options.bootstrap_server.as_deref())?;

    let registry = Registry::start(settings, client)?;
    // The registry also works if this line is never read.
    let _ = writeln!(
        std::io::stdout(),
        "The schema registry is at {}",
        registry.url()
    );

    runtime.block_on(async {
        let signal = signals.next().await;
        tracing::info!(signal, "stopping");
        registry.shutdown().await;
    });

    Ok(ExitCode::SUCCESS)
}
