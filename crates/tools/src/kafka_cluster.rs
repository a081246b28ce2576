//! `kafka-cluster`: shows the id and the nodes of a cluster with their APIs, and unregisters nodes.

use std::io::Write;
use std::process::ExitCode;

use clap::{Args, Parser, Subcommand};
use dohle_client::{Admin, ClientError, Endpoint, Node};
use dohle_protocol::ErrorCode;

use crate::commands::{self, Target};
use crate::kafka_broker_api_versions;
use crate::tool::{Ended, Failure, Output, block_on, report_deprecated};

/// The Kafka cluster tool.
#[derive(Debug, Parser)]
#[command(name = "kafka-cluster", disable_help_subcommand = true)]
pub(crate) struct CommandLine {
    #[command(subcommand)]
    command: Command,
}

#[derive(Debug, Subcommand)]
enum Command {
    /// Show the id of a cluster
    ClusterId {
        #[command(flatten)]
        connection: Connection,
    },
    /// Remove a broker that has been shut down for good
    Unregister {
        #[command(flatten)]
        connection: Connection,
        /// Id of the broker
        #[arg(long, short)]
        id: i32,
    },
    /// Remove a controller that has been shut down for good
    UnregisterController {
        #[command(flatten)]
        connection: Connection,
        /// Id of the controller
        #[arg(long, short)]
        id: i32,
    },
    /// Show the requests that each broker or controller understands
    ApiVersions {
        #[command(flatten)]
        connection: Connection,
    },
    /// Show the addresses of the nodes
    ListEndpoints {
        #[command(flatten)]
        connection: Connection,
        /// Show brokers that are not alive, too
        #[arg(long)]
        include_fenced_brokers: bool,
    },
}

#[derive(Debug, Args)]
struct Connection {
    /// Brokers to connect to first
    #[arg(
        long,
        short,
        value_name = "HOST:PORT,...",
        required_unless_present = "bootstrap_controller"
    )]
    bootstrap_server: Option<String>,
    /// Controllers to connect to, instead of brokers
    #[arg(
        long,
        short = 'C',
        value_name = "HOST:PORT,...",
        conflicts_with = "bootstrap_server"
    )]
    bootstrap_controller: Option<String>,
    /// Properties of the client
    #[arg(long, short = 'c', value_name = "FILE")]
    command_config: Option<String>,
    /// Deprecated name of --command-config
    #[arg(long, value_name = "FILE")]
    config: Option<String>,
}

impl Connection {
    fn admin(&self, out: &mut dyn Write) -> Result<Admin, Failure> {
        if self.config.is_some() && self.command_config.is_some() {
            return Err(Failure::text(
                "--config and --command-config cannot be specified together.",
            ));
        }

        if self.config.is_some() {
            report_deprecated("config", "command-config", out)?;
        }

        let target = Target {
            bootstrap_server: self.bootstrap_server.clone(),
            bootstrap_controller: self.bootstrap_controller.clone(),
            command_config: self.command_config.clone().or_else(|| self.config.clone()),
        };
        target.admin("kafka-cluster")
    }
}

pub(crate) fn run(arguments: &[String], output: &mut Output<'_>) -> Ended {
    block_on(carry_out(
        commands::parse::<CommandLine>(arguments)?.command,
        output.out,
    ))
    .map(|()| ExitCode::SUCCESS)
}

async fn carry_out(command: Command, out: &mut dyn Write) -> Result<(), Failure> {
    match command {
        Command::ClusterId { connection } => {
            let described = connection.admin(out)?.describe_cluster().await?;
            Ok(writeln!(out, "Cluster ID: {}", described.id)?)
        }
        Command::Unregister { connection, id } => {
            let result = connection.admin(out)?.unregister_broker(id).await;
            report_unregistration("Broker", id, result, out)
        }
        Command::UnregisterController { connection, id } => {
            let result = connection.admin(out)?.unregister_controller(id).await;
            report_unregistration("Controller", id, result, out)
        }
        Command::ApiVersions { connection } => {
            kafka_broker_api_versions::show(&connection.admin(out)?, out).await
        }
        Command::ListEndpoints {
            connection,
            include_fenced_brokers,
        } => {
            let admin = connection.admin(out)?;
            let endpoint = admin.cluster().endpoint();
            let described = match (include_fenced_brokers, endpoint) {
                (false, _) => admin.describe_cluster().await,
                (true, Endpoint::Broker) => admin.describe_cluster_with_fenced_brokers().await,
                (true, Endpoint::Controller) => {
                    return Err(Failure::text(
                        "The option --include-fenced-brokers is only supported with --bootstrap-server option",
                    ));
                }
            };

            list(
                &described
                    .map_err(|error| error.naming_feature("--include-fenced-brokers"))?
                    .nodes,
                endpoint,
                out,
            )
        }
    }
}

fn report_unregistration(
    role: &str,
    id: i32,
    result: Result<(), ClientError>,
    out: &mut dyn Write,
) -> Result<(), Failure> {
    if result.as_ref().is_err_and(is_unsupported) {
        writeln!(
            out,
            "The target cluster does not support the {} unregistration API.",
            role.to_lowercase()
        )?;
    }

    result?;
    Ok(writeln!(out, "{role} {id} is no longer registered.")?)
}

/// Whether the cluster lacks an API, or the feature level for it.
pub(crate) fn is_unsupported(error: &ClientError) -> bool {
    matches!(error, ClientError::Unsupported(_))
        || error.code() == Some(ErrorCode::UnsupportedVersion)
}

fn list(nodes: &[Node], endpoint: Endpoint, out: &mut dyn Write) -> Result<(), Failure> {
    let longest = |texts: &mut dyn Iterator<Item = &String>| texts.map(String::len).max();
    let host = longest(&mut nodes.iter().map(|node| &node.host)).unwrap_or(100);
    let rack = longest(&mut nodes.iter().filter_map(|node| node.rack.as_ref())).unwrap_or(10);
    let mut row = |id: &str, name: &str, port: &str, in_rack: &str, state: &str, kind: &str| {
        write!(out, "{id:10} {name:host$} {port:10} {in_rack:rack$} ")?;
        if endpoint == Endpoint::Broker {
            write!(out, "{state:10} ")?;
        }
        writeln!(out, "{kind:15}")
    };

    row("ID", "HOST", "PORT", "RACK", "STATE", "ENDPOINT_TYPE")?;

    for node in nodes {
        let id = node.id.to_string();
        let port = node.port.to_string();
        let state = if node.is_fenced { "fenced" } else { "unfenced" };
        let kind = if endpoint == Endpoint::Broker {
            "broker"
        } else {
            "controller"
        };
        row(
            &id,
            &node.host,
            &port,
            node.rack.as_deref().unwrap_or("null"),
            state,
            kind,
        )?;
    }

    Ok(())
}

#[cfg(test)]
mod tests {
    use clap::CommandFactory;

    use super::*;

    #[test]
    fn options_are_consistent() {
        CommandLine::command().debug_assert();

        let parse = |line: &str| CommandLine::try_parse_from(line.split(' '));
        parse("kafka-cluster unregister -b a:1 -i 3").unwrap();
        parse("kafka-cluster cluster-id -C a:1 -c f").unwrap();

        for wrong in [
            "kafka-cluster cluster-id",
            "kafka-cluster cluster-id -b a:1 -C b:1",
            "kafka-cluster unregister -b a:1",
        ] {
            assert!(parse(wrong).is_err(), "{wrong}");
        }
    }

    #[test]
    fn table_is_kafkas() {
        let node = |id, rack: Option<&str>| Node {
            id,
            host: "127.0.0.1".to_owned(),
            port: 9092,
            rack: rack.map(str::to_owned),
            is_fenced: id == 2,
        };

        let mut out = Vec::new();
        list(
            &[node(1, Some("rack1")), node(2, None)],
            Endpoint::Broker,
            &mut out,
        )
        .unwrap();

        let expected = "\
ID         HOST      PORT       RACK  STATE      ENDPOINT_TYPE  \n\
1          127.0.0.1 9092       rack1 unfenced   broker         \n\
2          127.0.0.1 9092       null  fenced     broker         \n";
        assert_eq!(String::from_utf8(out).unwrap(), expected);
    }
}
