//! Removes nodes that have left for good: their votes, and their registrations.

use std::collections::BTreeSet;
use std::time::Duration;

use dohle_client::admin::balance::Journal;
use dohle_client::admin::{QuorumInfo, counted};
use dohle_client::{Admin, ClientError};
use dohle_model::Uuid;
use dohle_protocol::ErrorCode;
use tokio::time::{Instant, sleep};

use super::{POLL, listed, say};
use crate::kafka_cluster::is_unsupported;
use crate::tool::Failure;

/// Says what [`remove`] would do, and fails where that would refuse.
pub(super) async fn preview(admin: &Admin, ids: &BTreeSet<i32>) -> Result<(), Failure> {
    let quorum = admin.describe_metadata_quorum().await?;
    refuse_needed_voters(&quorum, ids)?;
    refuse_holders(admin, ids).await?;

    for id in ids {
        let votes = quorum.voters.iter().any(|voter| voter.replica_id == *id);
        say(format!(
            "Once it is down, node {id} would lose {}any registration.",
            if votes { "its vote and " } else { "" }
        ));
    }

    say("Nothing was changed.");
    Ok(())
}

/// Does whatever is left of the removal, so that it can be repeated.
pub(super) async fn remove(
    admin: &Admin,
    ids: &BTreeSet<i32>,
    timeout: Duration,
) -> Result<(), Failure> {
    let began = Instant::now();
    refuse_needed_voters(&admin.describe_metadata_quorum().await?, ids)?;
    refuse_holders(admin, ids).await?;
    wait_until_down(admin, ids, timeout).await?;
    refuse_holders(admin, ids).await?;

    for &id in ids {
        // The quorum changes by one voter at a time, and refuses another change until that one is committed.
        while let Some(voter) = admin
            .describe_metadata_quorum()
            .await?
            .voters
            .into_iter()
            .find(|it| it.replica_id == id)
        {
            match admin
                .remove_raft_voter(id, voter.replica_directory_id)
                .await
            {
                Ok(()) => say(format!("Controller {id} no longer votes.")),
                Err(error) if is_retriable(&error) && began.elapsed() < timeout => {}
                Err(error) => {
                    return Err(Failure::text(format!(
                        "Cannot remove the vote of controller {id}: {}",
                        error.message()
                    )));
                }
            }

            sleep(POLL).await;
        }

        match admin.unregister_broker(id).await {
            Err(error) if error.code() != Some(ErrorCode::BrokerIdNotRegistered) => {
                return Err(error.into());
            }
            _ => {}
        }

        match admin.unregister_controller(id).await {
            Err(error) if is_unsupported(&error) => {
                say(format!(
                    "Node {id} is no broker and no voter. This cluster cannot remove the registration of a controller."
                ));
            }
            Err(error) if error.code() != Some(ErrorCode::ControllerIdNotRegistered) => {
                return Err(error.into());
            }
            _ => say(format!("Node {id} is not registered.")),
        }
    }

    forget_rates(admin, ids).await
}

/// Deletes a journal that has been kept only for the rates of these brokers, which went down during its run.
async fn forget_rates(admin: &Admin, ids: &BTreeSet<i32>) -> Result<(), Failure> {
    // The removal itself needs neither a journal nor the permission to read one.
    let Ok(Some(Journal {
        former_rates,
        running,
        ..
    })) = admin.read_journal().await
    else {
        return Ok(());
    };

    if running.is_empty()
        && !former_rates.is_empty()
        && former_rates.keys().all(|id| ids.contains(&id.0))
    {
        admin.write_journal(None).await?;
        let ids = listed(former_rates.keys(), ", ");
        say(format!(
            "A node that returns with one of these ids has the throttled rates of the last run: {ids}."
        ));
    }

    Ok(())
}

fn is_retriable(error: &ClientError) -> bool {
    error.is_temporary() || error.code() == Some(ErrorCode::VoterNotFound)
}

async fn refuse_holders(admin: &Admin, ids: &BTreeSet<i32>) -> Result<(), Failure> {
    let survey = admin.survey(ids).await?;
    if let Some(topic) = survey.hidden_topic_to_drain() {
        return Err(Failure::text(format!(
            "This client may not describe {topic}, which the brokers may hold. Allow it Describe on all topics. Nothing was changed."
        )));
    }

    let held: usize = ids.iter().filter_map(|id| survey.held.get(id)).sum();
    if held > 0 {
        let held = counted(held, "replica");
        let ids = listed(ids, " ");
        return Err(Failure::text(format!(
            "The brokers still hold {held}. Run `dohle drain {ids} --yes` first. Nothing was changed."
        )));
    }

    Ok(())
}

/// Says before the nodes are shut down if their votes cannot be removed afterwards.
fn refuse_needed_voters(quorum: &QuorumInfo, ids: &BTreeSet<i32>) -> Result<(), Failure> {
    let (leaving, staying): (Vec<_>, Vec<_>) = quorum
        .voters
        .iter()
        .partition(|it| ids.contains(&it.replica_id));
    let reason = if let Some(voter) = leaving
        .iter()
        .find(|it| it.replica_directory_id == Uuid::default())
    {
        format!(
            "Node {0} votes in a static quorum, whose voters cannot change. Make the quorum dynamic first, or remove only the \
             broker with `dohle kafka-cluster unregister --id {0}`.",
            voter.replica_id
        )
    } else if !leaving.is_empty() && staying.len() <= leaving.len() {
        format!(
            "Only {} of {} voters would remain, which is no majority. Remove fewer at a time, or take their votes while they run, \
             with `dohle kafka-metadata-quorum remove-controller`.",
            staying.len(),
            quorum.voters.len()
        )
    } else {
        return Ok(());
    };

    Err(Failure::text(format!("{reason} Nothing was changed.")))
}

/// Waits until the nodes are down. A node that runs would register again, and a controller that joins automatically
/// would get its vote back.
async fn wait_until_down(
    admin: &Admin,
    ids: &BTreeSet<i32>,
    timeout: Duration,
) -> Result<(), Failure> {
    let began = Instant::now();
    let mut has_said_why = false;
    loop {
        let controllers = admin.describe_metadata_quorum().await?.controllers();
        let mut running = admin.list_node_ids().await?;
        running.extend(
            controllers
                .iter()
                .filter(|it| it.is_active || !it.is_silent())
                .map(|it| it.id),
        );

        let running = listed(running.intersection(ids), ", ");
        if running.is_empty() {
            return Ok(());
        } else if began.elapsed() >= timeout {
            return Err(Failure::text(format!(
                "These nodes still run: {running}. Shut them down first. Nothing was changed."
            )));
        } else if !std::mem::replace(&mut has_said_why, true) {
            say(format!("Waiting for nodes to go down: {running}."));
        }

        sleep(POLL).await;
    }
}

#[cfg(test)]
mod tests {
    use dohle_client::admin::ReplicaState;

    use super::*;

    #[test]
    fn voters_leave_only_a_dynamic_quorum_that_keeps_its_majority() {
        let refusal = |directory: u8, count: i32, ids: &[i32]| {
            let voter = |replica_id| ReplicaState {
                replica_id,
                replica_directory_id: Uuid([directory; 16]),
                ..ReplicaState::default()
            };
            let quorum = QuorumInfo {
                voters: (1..=count).map(voter).collect(),
                ..QuorumInfo::default()
            };

            refuse_needed_voters(&quorum, &ids.iter().copied().collect())
                .err()
                .map(|failure| failure.message())
        };

        assert_eq!([refusal(1, 5, &[4, 5]), refusal(0, 3, &[4])], [None, None]);
        assert!(
            refusal(1, 4, &[3, 4])
                .unwrap()
                .starts_with("Only 2 of 4 voters")
        );
        assert!(refusal(0, 3, &[3]).unwrap().contains("static quorum"));
    }
}
