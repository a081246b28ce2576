//! The two views of the quorum.

use std::io::Write;

use dohle_client::Admin;
use dohle_client::admin::{QuorumInfo, ReplicaState};

use super::endpoint;
use crate::java;
use crate::table::Table;
use crate::tool::{Failure, now_ms};

/// The quorum, and its leader.
async fn quorum(admin: &Admin) -> Result<(QuorumInfo, ReplicaState), Failure> {
    let state = admin.describe_metadata_quorum().await?;
    let leader = state.leader().cloned();
    Ok((
        state,
        leader.ok_or_else(|| Failure::text("The controllers are electing a leader. Try again."))?,
    ))
}

pub(super) async fn status(admin: &Admin, out: &mut dyn Write) -> Result<(), Failure> {
    let cluster_id = admin.describe_cluster().await?.id;
    let (state, leader) = quorum(admin).await?;
    let slowest = state
        .voters
        .iter()
        .min_by_key(|voter| voter.log_end_offset)
        .unwrap_or(&leader);
    let lag_ms = match (
        leader.last_caught_up_timestamp,
        slowest.last_caught_up_timestamp,
    ) {
        _ if slowest.replica_id == leader.replica_id => 0,
        (now @ 0.., then @ 0..) => now - then,
        _ => -1,
    };

    let members = |replicas: &[ReplicaState]| {
        java::list(replicas.iter().map(|replica| member(replica, &state)))
    };
    for (label, value) in [
        ("ClusterId:", cluster_id),
        ("LeaderId:", state.leader_id.to_string()),
        ("LeaderEpoch:", state.leader_epoch.to_string()),
        ("HighWatermark:", state.high_watermark.to_string()),
        (
            "MaxFollowerLag:",
            (leader.log_end_offset - slowest.log_end_offset).to_string(),
        ),
        ("MaxFollowerLagTimeMs:", lag_ms.to_string()),
        ("CurrentVoters:", members(&state.voters)),
        ("CurrentObservers:", members(&state.observers)),
    ] {
        writeln!(out, "{label:24}{value}")?;
    }

    Ok(())
}

fn member(replica: &ReplicaState, quorum: &QuorumInfo) -> String {
    let mut fields = vec![format!("\"id\": {}", replica.replica_id)];

    if !replica.replica_directory_id.is_zero() {
        fields.push(format!(
            "\"directoryId\": \"{}\"",
            replica.replica_directory_id
        ));
    }

    if let Some(endpoints) = quorum
        .endpoints
        .get(&replica.replica_id)
        .filter(|endpoints| !endpoints.is_empty())
    {
        let endpoints = endpoints.iter().map(|it| format!("\"{}\"", endpoint(it)));
        fields.push(format!("\"endpoints\": {}", java::list(endpoints)));
    }

    format!("{{{}}}", fields.join(", "))
}

pub(super) async fn replication(
    admin: &Admin,
    shows_ages: bool,
    out: &mut dyn Write,
) -> Result<(), Failure> {
    let (state, leader) = quorum(admin).await?;

    let time = |ms: i64| {
        if shows_ages && ms >= 0 {
            format!("{} ms ago", now_ms() - ms)
        } else {
            ms.to_string()
        }
    };

    let followers = state
        .voters
        .iter()
        .filter(|it| it.replica_id != leader.replica_id)
        .map(|it| (it, "Follower"));
    let observers = state.observers.iter().map(|it| (it, "Observer"));

    let mut table = Table::new([
        "NodeId",
        "DirectoryId",
        "LogEndOffset",
        "Lag",
        "LastFetchTimestamp",
        "LastCaughtUpTimestamp",
        "Status",
    ]);

    for (it, role) in [(&leader, "Leader")]
        .into_iter()
        .chain(followers)
        .chain(observers)
    {
        let lag = leader.log_end_offset - it.log_end_offset;
        let fetched = time(it.last_fetch_timestamp);
        let caught_up = time(it.last_caught_up_timestamp);
        table.add([
            &it.replica_id,
            &it.replica_directory_id,
            &it.log_end_offset,
            &lag,
            &fetched,
            &caught_up,
            &role,
        ]);
    }

    Ok(table.write(out)?)
}
