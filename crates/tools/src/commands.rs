//! The command lines of Kafka's newer tools. They have commands, and options may be abbreviated and repeated.

use clap::{Args, Parser};
use dohle_client::Admin;

use crate::tool::{Failure, optional_properties, prepare};

/// Reads the arguments of a tool.
pub(crate) fn parse<T: Parser>(arguments: &[String]) -> Result<T, Failure> {
    let command = T::command().infer_long_args(true).args_override_self(true);
    let line = std::iter::once(command.get_name().to_owned()).chain(arguments.iter().cloned());
    Ok(T::from_arg_matches(&command.try_get_matches_from(line)?)?)
}

// The cluster that a tool speaks with. A doc comment would replace the tool's description in its help.
#[derive(Debug, Args)]
pub(crate) struct Target {
    /// Brokers to connect to first
    #[arg(long, global = true, value_name = "HOST:PORT,...")]
    pub(crate) bootstrap_server: Option<String>,
    /// Controllers to connect to, instead of brokers
    #[arg(long, global = true, value_name = "HOST:PORT,...")]
    pub(crate) bootstrap_controller: Option<String>,
    /// Properties of the client
    #[arg(long, global = true, value_name = "FILE")]
    pub(crate) command_config: Option<String>,
}

impl Target {
    /// Prepares to connect.
    pub(crate) fn admin(&self, client_id: &str) -> Result<Admin, Failure> {
        let mut properties = optional_properties(self.command_config.as_deref())?;

        match (&self.bootstrap_server, &self.bootstrap_controller) {
            (Some(servers), None) => properties.set("bootstrap.servers", servers),
            (None, Some(controllers)) => properties.set("bootstrap.controllers", controllers),
            _ => {
                return Err(Failure::text(
                    "Name the cluster with either --bootstrap-server or --bootstrap-controller.",
                ));
            }
        }

        prepare(&properties, client_id).map(Admin::new)
    }
}
