//! `kafka-metadata-quorum`: shows the controllers, and changes which of them vote (KIP-853).

mod description;
mod new_voter;

use std::io::Write;
use std::process::ExitCode;

use clap::{Parser, Subcommand};
use dohle_client::admin::RaftVoterEndpoint;
use dohle_client::{Admin, ClientError};
use dohle_model::Uuid;
use dohle_protocol::ErrorCode;

use crate::commands::{self, Target};
use crate::java;
use crate::kafka_cluster::is_unsupported;
use crate::tool::{Ended, Failure, Output, block_on, client_properties};
use new_voter::NewVoter;

/// Shows the controllers of a cluster, and changes which of them vote.
#[derive(Debug, Parser)]
#[command(name = "kafka-metadata-quorum", disable_help_subcommand = true)]
pub(crate) struct CommandLine {
    #[command(flatten)]
    target: Target,
    #[command(subcommand)]
    command: Command,
}

#[derive(Debug, Subcommand)]
enum Command {
    /// Show the state of the quorum
    Describe {
        /// The leader, the voters and the observers
        #[arg(long)]
        status: bool,
        /// How far each node has copied the metadata
        #[arg(long)]
        replication: bool,
        /// With --replication: ages instead of points in time
        #[arg(long)]
        human_readable: bool,
    },
    /// Give a running controller a vote; run it on its host, with its configuration file as --command-config
    AddController {
        /// Only show the change
        #[arg(long)]
        dry_run: bool,
    },
    /// Take the vote from a controller
    RemoveController {
        /// Its node.id
        #[arg(long, short = 'i', allow_negative_numbers = true)]
        controller_id: i32,
        /// Its directory id, which `describe --replication` shows
        #[arg(long, short = 'd')]
        controller_directory_id: String,
        /// Only show the change
        #[arg(long)]
        dry_run: bool,
        /// Remove its registration, too; shut the controller down first, or it registers again
        #[arg(long)]
        unregister: bool,
    },
}

pub(crate) fn run(arguments: &[String], output: &mut Output<'_>) -> Ended {
    let line = commands::parse(arguments).map_err(Failure::with_successful_help)?;
    block_on(carry_out(line, output.out)).map(|()| ExitCode::SUCCESS)
}

async fn carry_out(line: CommandLine, out: &mut dyn Write) -> Result<(), Failure> {
    let admin = &line.target.admin("kafka-metadata-quorum")?;

    match line.command {
        Command::Describe {
            status,
            replication,
            human_readable,
        } => {
            let mistake = match (status, replication, human_readable) {
                (true, false, false) => return description::status(admin, out).await,
                (false, true, _) => {
                    return description::replication(admin, human_readable, out).await;
                }
                (true, true, _) => {
                    "Only one of --status or --replication should be specified with describe sub-command"
                }
                (true, false, true) => {
                    "The option --human-readable is only supported along with --replication"
                }
                (false, false, _) => {
                    "One of --status or --replication must be specified with describe sub-command"
                }
            };

            Err(Failure::text(mistake))
        }
        Command::AddController { dry_run } => {
            let missing = "You must supply the configuration file of the controller you are adding when using add-controller.";
            let path = line
                .target
                .command_config
                .ok_or_else(|| Failure::text(missing))?;
            let NewVoter {
                id,
                directory,
                endpoints,
            } = NewVoter::read(&client_properties(&path)?)?;

            if !dry_run {
                admin.add_raft_voter(id, directory, &endpoints).await?;
            }

            let endpoints = java::joined(endpoints.iter().map(endpoint), ", ");
            let done = if dry_run {
                "DRY RUN of adding"
            } else {
                "Added"
            };

            Ok(writeln!(
                out,
                "{done} controller {id} with directory id {directory} and endpoints: {endpoints}"
            )?)
        }
        Command::RemoveController {
            controller_id: id,
            controller_directory_id,
            dry_run,
            unregister,
        } => {
            if id < 0 {
                return Err(Failure::text(format!(
                    "Invalid negative --controller-id: {id}"
                )));
            }

            let wrong = |error| {
                Failure::text(format!(
                    "Failed to parse --controller-directory-id: {error}"
                ))
            };
            let directory: Uuid = controller_directory_id.parse().map_err(wrong)?;

            if !dry_run {
                remove_voter(admin, id, directory, unregister).await?;
            }

            let done = if dry_run {
                "DRY RUN of removing"
            } else {
                "Removed"
            };
            writeln!(
                out,
                "{done} KRaft controller {id} with directory id {directory}"
            )?;

            if unregister {
                unregister_controller(admin, id, dry_run, out).await
            } else {
                Ok(())
            }
        }
    }
}

async fn remove_voter(
    admin: &Admin,
    id: i32,
    directory: Uuid,
    will_unregister: bool,
) -> Result<(), Failure> {
    match admin.remove_raft_voter(id, directory).await {
        Err(error)
            if will_unregister
                && (is_unsupported(&error) || error.code() == Some(ErrorCode::VoterNotFound)) =>
        {
            Err(still_registered("remove KRaft voter", id, &error))
        }
        other => Ok(other?),
    }
}

async fn unregister_controller(
    admin: &Admin,
    id: i32,
    is_dry_run: bool,
    out: &mut dyn Write,
) -> Result<(), Failure> {
    if !is_dry_run {
        admin
            .unregister_controller(id)
            .await
            .map_err(|error| still_registered("unregister controller", id, &error))?;
    }

    let done = if is_dry_run {
        "DRY RUN of unregistering"
    } else {
        "Unregistered"
    };
    Ok(writeln!(out, "{done} KRaft controller {id}")?)
}

fn still_registered(step: &str, id: i32, error: &ClientError) -> Failure {
    Failure::text(format!(
        "Failed to {step} {id}: {}. To unregister the controller from the cluster, run `kafka-cluster.sh unregister-controller \
         --id {id}`.",
        error.message()
    ))
}

fn endpoint(RaftVoterEndpoint { name, host, port }: &RaftVoterEndpoint) -> String {
    if host.contains(':') {
        format!("{name}://[{host}]:{port}")
    } else {
        format!("{name}://{host}:{port}")
    }
}
