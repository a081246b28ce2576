//! What the commands of `dohle recover` share that talk to a running cluster.

use std::io::{BufRead, Write};
use std::process::ExitCode;

use clap::Args;
use dohle_client::{Admin, ClientError};

use crate::tool::{Ended, Failure, Output, end, optional_properties, prepare};

/// How to reach the cluster.
#[derive(Debug, Args)]
pub(crate) struct ClusterOptions {
    /// Address of a broker, or of several, separated by commas [default: that of the client's file, or localhost:9092]
    #[arg(long, short, value_name = "HOST:PORT")]
    bootstrap_server: Option<String>,

    /// File with properties of a Java client, for clusters with TLS or SASL
    #[arg(long, value_name = "FILE")]
    command_config: Option<String>,
}

impl ClusterOptions {
    pub(crate) fn admin(&self) -> Result<Admin, Failure> {
        let mut properties = optional_properties(self.command_config.as_deref())?;
        match &self.bootstrap_server {
            Some(servers) => properties.set("bootstrap.servers", servers),
            None => properties.set_default("bootstrap.servers", "localhost:9092"),
        }
        Ok(Admin::new(prepare(&properties, "dohle-recover")?))
    }
}

/// Reports a failure, and returns the exit status. `rights` are those that the command needs.
pub(crate) fn finish(ended: Ended, rights: &str) -> ExitCode {
    let ended = ended.map_err(|failure| match failure {
        Failure::Client(error) if error.is_authorization_failure() => {
            Failure::text(format!("{} The command needs {rights}.", error.message()))
        }
        Failure::Client(ClientError::Unsupported(_)) => {
            Failure::text("The brokers run Apache Kafka or an earlier release.")
        }
        Failure::Client(error) => Failure::text(error.message()),
        other => other,
    });
    end(ended, &mut Output { out: &mut std::io::stdout(), err: &mut std::io::stderr() })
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
    Err(Failure::text("Nothing was changed, because the answer was not yes. Without a terminal, add --yes."))
}
