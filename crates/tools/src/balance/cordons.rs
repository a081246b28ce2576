//! Keeps new replicas off the brokers that are being drained (KIP-1066). Only a running broker accepts a change of its
//! cordon.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use dohle_client::admin::balance::Survey;
use dohle_client::admin::{
    ConfigEntry, ConfigResourceType, ConfigSource, DescribeConfigsOptions, Execution, only,
};
use dohle_client::{Admin, ClientError};
use dohle_protocol::ErrorCode;
use tokio::time::{Instant, sleep};

use super::{POLL, listed, say};
use crate::tool::Failure;

const CORDONED: &str = "cordoned.log.dirs";
const ALL: &str = "*";

/// The setting of a broker. `None` before Kafka 4.3.
async fn read(admin: &Admin, id: i32) -> Result<Option<ConfigEntry>, ClientError> {
    let options = DescribeConfigsOptions {
        names: Some(vec![CORDONED.to_owned()]),
        include_synonyms: false,
    };
    let entries = only(
        admin
            .describe_configs(&[ConfigResourceType::Broker.named(id)], &options)
            .await,
    )?;
    Ok(entries.into_iter().find(|entry| entry.name == CORDONED))
}

async fn write(admin: &Admin, id: i32, value: Option<&str>) -> Result<(), ClientError> {
    let change = vec![(CORDONED.to_owned(), value.map(str::to_owned))];
    let changes = BTreeMap::from([(ConfigResourceType::Broker.named(id), change)]);
    only(
        admin
            .incremental_alter_configs(&changes, Execution::Apply)
            .await,
    )
}

/// Cordons all log directories of these brokers, and names those for which that is impossible.
pub(super) async fn set(
    admin: &Admin,
    ids: &BTreeSet<i32>,
    survey: &Survey,
) -> Result<(), ClientError> {
    for &id in ids {
        if survey.unregistered.contains(&id) {
            continue;
        }
        if !survey.paths.contains_key(&id) {
            say(format!("Broker {id} is not running, and is not cordoned."));
            continue;
        }

        let Some(before) = read(admin, id).await? else {
            say(format!(
                "Broker {id} is too old to be cordoned, so new topics may still get replicas on it."
            ));
            continue;
        };

        match (
            write(admin, id, Some(ALL)).await,
            before.value.filter(|it| !it.is_empty() && it != ALL),
        ) {
            (Ok(()), None) => say(format!("Broker {id} is cordoned.")),
            (Ok(()), Some(former)) => say(format!(
                "Broker {id} is cordoned. Its {CORDONED} was {former}."
            )),
            // The metadata.version is too low.
            (Err(error), _) if error.code() == Some(ErrorCode::InvalidConfig) => {
                say(format!(
                    "New topics may still get replicas on broker {id}: {}",
                    error.message()
                ));
            }
            (Err(error), _) => return Err(error),
        }
    }

    Ok(())
}

/// Names the brokers that are not registered. Such an id may be a typing error. It is no reason to fail, because a
/// removed broker registers again when it returns.
async fn name_unregistered(admin: &Admin, ids: &BTreeSet<i32>) {
    let Ok(cluster) = admin.describe_cluster_with_fenced_brokers().await else {
        return;
    };

    for id in ids - &cluster.nodes.iter().map(|node| node.id).collect() {
        say(format!(
            "No broker {id} is registered. Check the id, unless that broker is about to return."
        ));
    }
}

/// Lifts the cordons that a drain sets, each as soon as its broker is up. Cordons of single directories stay.
pub(super) async fn lift(
    admin: &Admin,
    ids: &BTreeSet<i32>,
    timeout: Duration,
    is_dry_run: bool,
) -> Result<(), Failure> {
    let began = Instant::now();
    let mut left = ids.clone();
    let mut has_said_why = false;
    loop {
        for id in &left & &admin.list_node_ids().await? {
            match read(admin, id)
                .await?
                .filter(|entry| entry.value.as_deref() == Some(ALL))
            {
                Some(entry) if entry.source == ConfigSource::StaticBroker => {
                    return Err(Failure::text(format!(
                        "Broker {id} has {CORDONED} in its file. Remove it there."
                    )));
                }
                Some(_) if is_dry_run => say(format!(
                    "Broker {id} would take replicas again. Nothing was changed."
                )),
                Some(_) => {
                    write(admin, id, None).await?;
                    say(format!("Broker {id} takes replicas again."));
                }
                None => say(format!("Broker {id} is not cordoned.")),
            }

            left.remove(&id);
        }

        if left.is_empty() {
            return Ok(());
        }

        let down = listed(&left, ", ");

        if !has_said_why {
            name_unregistered(admin, &left).await;
        }

        if is_dry_run || began.elapsed() >= timeout {
            return Err(Failure::text(format!(
                "Only a running broker can lift its cordon, and these are not up: {down}."
            )));
        } else if !std::mem::replace(&mut has_said_why, true) {
            say(format!("Waiting for brokers to be up: {down}."));
        }

        sleep(POLL).await;
    }
}
