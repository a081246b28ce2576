//! `dohle status`: the state of a cluster on one screen, from requests to its brokers.

mod report;

use std::io::Write;
use std::process::ExitCode;

use anyhow::{Context, anyhow};
use dohle_client::{Admin, Cluster, Properties};
use tokio::runtime::Builder;

use crate::command_line::StatusOptions;
use report::report;

/// How long a broker may take to connect, and to answer each request, unless the properties say otherwise.
const ANSWER_MAX_MS: &str = "5000";

/// Prints the state of the cluster. Fails if something is wrong with it.
pub(crate) fn run(options: &StatusOptions, out: &mut dyn Write) -> anyhow::Result<ExitCode> {
    let runtime = Builder::new_current_thread().enable_all().build().context("cannot start")?;
    let cluster =
        Cluster::new(&properties(options)?, "dohle-status", warn).map_err(|error| anyhow!(error.message()))?;
    let health = runtime.block_on(Admin::new(cluster).describe_health()).map_err(|error| anyhow!(error.message()))?;
    let (text, is_healthy) = report(&health);
    // Ignore errors such as a closed pipe.
    let _ = out.write_all(text.as_bytes());
    Ok(if is_healthy { ExitCode::SUCCESS } else { ExitCode::FAILURE })
}

fn warn(text: &str) {
    // There is nobody left to report an error to.
    let _ = writeln!(std::io::stderr(), "warning: {text}");
}

/// The properties of the client, with the limits of this tool.
fn properties(options: &StatusOptions) -> anyhow::Result<Properties> {
    let mut properties = Properties::default();
    if let Some(path) = &options.command_config {
        #[expect(clippy::disallowed_methods, reason = "a tool reads files that its user names")]
        let bytes = std::fs::read(path).with_context(|| format!("cannot read {}", path.display()))?;
        properties = Properties::from_file(&bytes).with_context(|| path.display().to_string())?.resolved();
    }
    match &options.bootstrap_server {
        Some(servers) => properties.set("bootstrap.servers", servers),
        None if properties.get("bootstrap.controllers").is_some() => {}
        None => properties.set_default("bootstrap.servers", "localhost:9092"),
    }
    for limit in ["request.timeout.ms", "socket.connection.setup.timeout.ms"] {
        properties.set_default(limit, ANSWER_MAX_MS);
    }
    Ok(properties)
}
