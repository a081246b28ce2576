//! Starts and shows the moves between log directories.

use std::io::Write;
use std::process::ExitCode;
use std::time::Duration;

use dohle_client::admin::{LogDirMoves, Replica, ReplicaLocations, Replicas};
use dohle_client::{Admin, ClientError};
use dohle_protocol::ErrorCode;

use super::{fail, plan, plural};
use crate::java;
use crate::tool::{Ended, Failure};

/// The line of `--verify` for a replica that belongs in the directory `wanted`.
pub(super) fn state(locations: &ReplicaLocations, replica: &Replica, wanted: &str) -> String {
    let broker = replica.0;
    let partition = java::partition(&replica.1);

    match [&locations.current, &locations.future]
        .map(|kind| kind.get(replica).map(|it| it.path.as_str()))
    {
        [None, _] => format!(
            "Partition {partition} is not found in any live log dir on broker {broker}. There is likely an offline log \
                 directory on the broker."
        ),
        [Some(path), None] if path == wanted => {
            format!(
                "Reassignment of replica {} completed successfully.",
                name(replica)
            )
        }
        [Some(path), None] => {
            format!(
                "Partition {partition} on broker {broker} is not being moved from log dir {path} to {wanted}."
            )
        }
        [_, Some(path)] if path == wanted => {
            format!(
                "Reassignment of replica {} is still in progress.",
                name(replica)
            )
        }
        [_, Some(path)] => {
            format!(
                "Partition {partition} on broker {broker} is being moved to log dir {path} instead of {wanted}."
            )
        }
    }
}

fn name((broker, (topic, index)): &Replica) -> String {
    format!("{topic}-{index}-{broker}")
}

/// The plan that leads back to the current replicas in their current directories.
pub(super) async fn as_plan(admin: &Admin, current: &Replicas) -> Result<String, ClientError> {
    let locations = admin
        .describe_replica_log_dirs(&current.values().flatten().copied().collect())
        .await?;
    Ok(plan::to_json(
        current,
        &locations
            .current
            .into_iter()
            .map(|(replica, it)| (replica, it.path))
            .collect(),
    ))
}

/// Starts moves, and waits for up to `patience` until brokers have the replicas that are new to them.
pub(super) async fn start(
    admin: &Admin,
    moves: &LogDirMoves,
    patience: Duration,
    out: &mut dyn Write,
) -> Ended {
    out.flush()?;

    let mut late = Vec::new();
    let mut failure = None;
    for (replica, result) in admin.alter_replica_log_dirs(moves, patience).await {
        let broker = replica.0;
        let partition = java::partition(&replica.1);
        let path = &moves[&replica];

        match result {
            Ok(()) => {
                writeln!(
                    out,
                    "Successfully started moving log directory to {path} for replica {partition} with broker {broker} "
                )?;
            }
            Err(error) if error.code() == Some(ErrorCode::ReplicaNotAvailable) => {
                late.push(name(&replica))
            }
            Err(error) => {
                failure.get_or_insert(format!(
                    "Failed to alter dir for {}: {error}",
                    name(&replica)
                ));
            }
        }
    }

    match (failure, late.len()) {
        (Some(failure), _) => Err(Failure::Text(failure)),
        (None, 0) => Ok(ExitCode::SUCCESS),
        (None, count) => {
            let names = late.join(",");
            fail(
                &format!(
                    "Timed out before log directory move{} could be started for: {names}",
                    plural(count)
                ),
                out,
            )
        }
    }
}
