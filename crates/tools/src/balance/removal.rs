//! Removes nodes that have left for good: their votes, and their registrations.

use std::collections::BTreeSet;
use std::time::Duration;

use dohle_client::admin::counted;
use dohle_client::{Admin, ClientError};
use dohle_protocol::ErrorCode;
use tokio::time::{Instant, sleep};

use super::{POLL, listed, say};
use crate::kafka_cluster::is_unsupported;
use crate::tool::Failure;

/// Does whatever is left of the removal, so that it can be repeated.
pub(super) async fn remove(admin: &Admin, ids: &BTreeSet<i32>, patience: Duration) -> Result<(), Failure> {
    let began = Instant::now();
    refuse_holders(admin, ids).await?;
    wait_until_down(admin, ids, patience).await?;
    refuse_holders(admin, ids).await?;
    for &id in ids {
        // The quorum changes by one voter at a time, and refuses another change until that one is committed.
        while let Some(voter) =
            admin.describe_metadata_quorum().await?.voters.into_iter().find(|it| it.replica_id == id)
        {
            match admin.remove_raft_voter(id, voter.replica_directory_id).await {
                Ok(()) => say(format!("Controller {id} no longer votes.")),
                Err(error) if may_pass(&error) && began.elapsed() < patience => {}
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
            Err(error) if error.code() != Some(ErrorCode::BrokerIdNotRegistered) => return Err(error.into()),
            _ => {}
        }
        match admin.unregister_controller(id).await {
            Err(error) if is_unsupported(&error) => {
                say(format!(
                    "Node {id} is no broker and no voter. This cluster cannot remove the registration of a controller."
                ));
            }
            Err(error) if error.code() != Some(ErrorCode::ControllerIdNotRegistered) => return Err(error.into()),
            _ => say(format!("Node {id} is not registered.")),
        }
    }
    Ok(())
}

fn may_pass(error: &ClientError) -> bool {
    error.is_temporary() || error.code() == Some(ErrorCode::VoterNotFound)
}

async fn refuse_holders(admin: &Admin, ids: &BTreeSet<i32>) -> Result<(), Failure> {
    let topics = admin.list_topics().await?;
    let replicas = topics.values().flat_map(|topic| &topic.partitions).flat_map(|partition| &partition.replicas);
    let held = replicas.filter(|id| ids.contains(id)).count();
    if held > 0 {
        let (held, ids) = (counted(held, "replica"), listed(ids, " "));
        return Err(Failure::text(format!(
            "The brokers still hold {held}. Run `dohle drain {ids} --execute` first. Nothing was changed."
        )));
    }
    Ok(())
}

/// A node that runs would register again, and a controller that joins automatically would get its vote back.
async fn wait_until_down(admin: &Admin, ids: &BTreeSet<i32>, patience: Duration) -> Result<(), Failure> {
    let (began, mut has_said_why) = (Instant::now(), false);
    loop {
        let controllers = admin.describe_metadata_quorum().await?.controllers();
        let mut running = admin.list_node_ids().await?;
        running.extend(controllers.iter().filter(|it| it.is_active || !it.is_silent()).map(|it| it.id));
        let running = listed(running.intersection(ids), ", ");
        if running.is_empty() {
            return Ok(());
        } else if began.elapsed() >= patience {
            return Err(Failure::text(format!(
                "These nodes still run: {running}. Shut them down first. Nothing was changed."
            )));
        } else if !std::mem::replace(&mut has_said_why, true) {
            say(format!("Waiting for nodes to go down: {running}."));
        }
        sleep(POLL).await;
    }
}
