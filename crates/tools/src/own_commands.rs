//! What Dohle's own commands share that talk to a running cluster. `docs/commands.md` describes their style.

use std::io::{self, BufRead, Write};
use std::process::ExitCode;

use clap::Args;
use dohle_client::{Admin, ClientError, Properties};
use serde_json::Value;

use crate::tool::{Ended, Failure, Output, end, optional_properties, prepare};

// A doc comment would replace the description of the command in its help.
#[derive(Debug, Args)]
pub(crate) struct ClusterOptions {
    /// Address of a broker, or of several, separated by commas [default: that of the client's file, or localhost:9092]
    #[arg(
        long,
        short,
        global = true,
        value_name = "HOST:PORT",
        display_order = 100
    )]
    bootstrap_server: Option<String>,

    /// File with properties of a Java client, for clusters with TLS or SASL
    #[arg(long, short, global = true, value_name = "FILE", display_order = 100)]
    command_config: Option<String>,

    /// Wait a minute for a cluster that is starting, or the default.api.timeout.ms of the client's file
    #[arg(long, global = true, display_order = 100)]
    wait: bool,
}

impl ClusterOptions {
    pub(crate) async fn connect(&self, client_id: &str) -> Result<Admin, Failure> {
        let mut properties = optional_properties(self.command_config.as_deref())?;
        match &self.bootstrap_server {
            Some(servers) => properties.set("bootstrap.servers", servers),
            None => properties.set_default("bootstrap.servers", "localhost:9092"),
        }

        self.connect_with(&properties, client_id).await
    }

    /// Fails at once if no address answers, unless the options or the properties say to wait. Once the command is at
    /// work, its requests are retried in any case.
    pub(crate) async fn connect_with(
        &self,
        properties: &Properties,
        client_id: &str,
    ) -> Result<Admin, Failure> {
        let cluster = prepare(properties, client_id)?;

        if !self.wait && properties.get("default.api.timeout.ms").is_none() {
            cluster.reach().await.map_err(|error| match error {
                ClientError::Disconnected(text) => Failure::text(format!(
                    "No broker answers: {}. Check the address, or add --wait if the cluster is starting.",
                    text.trim_end_matches('.')
                )),
                other => other.into(),
            })?;
        }

        Ok(Admin::new(cluster))
    }
}

/// Prints the result of `--json`.
pub(crate) fn print_json(value: &Value, out: &mut dyn Write) -> io::Result<()> {
    writeln!(out, "{value:#}")
}

/// Reports a failure, and returns the exit status. `rights` are those that the command needs.
pub(crate) fn finish(ended: Ended, rights: &str) -> ExitCode {
    let ended = ended.map_err(|failure| match failure {
        Failure::Client(error) if error.is_authorization_failure() => {
            Failure::text(format!("{} The command needs {rights}.", error.message()))
        }
        Failure::Client(ClientError::Unsupported(_)) => {
            Failure::text("The brokers run Apache Kafka or an earlier release, or the address is that of a controller.")
        }
        Failure::Client(error) => Failure::text(error.message()),
        other => other,
    });

    end(
        ended,
        &mut Output {
            out: &mut io::stdout(),
            err: &mut io::stderr(),
        },
    )
}

pub(crate) fn confirm(input: &mut dyn BufRead, out: &mut dyn Write) -> Result<(), Failure> {
    write!(out, "Type yes to go on: ")?;
    out.flush()?;

    let mut answer = String::new();
    input.read_line(&mut answer)?;
    writeln!(out)?;

    if answer.trim().eq_ignore_ascii_case("yes") {
        return Ok(());
    }

    Err(Failure::text(
        "Nothing was changed, because the answer was not yes. Without a terminal, add --yes.",
    ))
}
