//! The settings that limit the rate of moves (KIP-73).

use std::collections::{BTreeMap, BTreeSet};
use std::io::Write;

use dohle_client::{ClientError, Cluster, Endpoint, PartitionName, Route};
use dohle_metadata::config_resource_type::{BROKER, TOPIC};

use super::plan::{self, Directories, Plan};
use super::plural;
use super::reassignments::Running;
use crate::kafka_log_dirs::live_brokers;
use crate::tool::Failure;
use crate::topics::Replicas;
use crate::{java, settings};

/// For the sending and for the receiving side.
const RATES: [&str; 2] = ["leader.replication.throttled.rate", "follower.replication.throttled.rate"];
const REPLICAS: [&str; 2] = ["leader.replication.throttled.replicas", "follower.replication.throttled.replicas"];
const DIRECTORY_RATE: &str = "replica.alter.log.dirs.io.max.bytes.per.second";

/// For each partition, the brokers that have its records and those that will copy them.
type Transfers = BTreeMap<PartitionName, [BTreeSet<i32>; 2]>;

/// The transfers once the `wanted` moves have joined or replaced the running ones.
pub(super) fn transfers(running: &Running, current: &Replicas, wanted: &Replicas) -> Transfers {
    let set = |ids: &[i32]| ids.iter().copied().collect::<BTreeSet<_>>();
    let mut transfers = Transfers::new();
    for (partition, it) in running {
        let adding = set(&it.adding_replicas);
        transfers.insert(partition.clone(), [&set(&it.replicas) - &adding, adding]);
    }
    for (partition, brokers) in wanted {
        let [senders, receivers] =
            transfers.entry(partition.clone()).or_insert_with(|| [set(&current[partition]), set(&[])]);
        *receivers = &set(brokers) - senders;
    }
    transfers
}

/// Limits transfers to `rate` bytes per second on each broker.
pub(super) async fn limit_replication(
    cluster: &mut Cluster,
    transfers: &Transfers,
    rate: i64,
) -> Result<(), ClientError> {
    let mut topics: BTreeMap<&str, [BTreeSet<String>; 2]> = BTreeMap::new();
    for ((topic, index), sides) in transfers {
        for (entries, brokers) in topics.entry(topic).or_default().iter_mut().zip(sides) {
            entries.extend(brokers.iter().map(|broker| format!("{index}:{broker}")));
        }
    }
    let changes = topics.into_iter().map(|(topic, sides)| {
        let values = sides.map(|entries| java::joined(entries, ","));
        settings::change(TOPIC, topic, REPLICAS.into_iter().zip(values.iter().map(|value| Some(value.as_str()))))
    });
    settings::alter(cluster, Route::Any, changes.collect()).await?;
    // A broker that is down sends nothing, and cannot confirm a setting.
    let brokers = &live_brokers(cluster).await? & &transfers.values().flatten().flatten().copied().collect();
    set_rates(cluster, brokers, &RATES, Some(rate)).await
}

/// Limits moves between directories to `rate` bytes per second on each broker.
pub(super) async fn limit_directories(
    cluster: &mut Cluster,
    moves: &Directories,
    rate: i64,
) -> Result<(), ClientError> {
    set_rates(cluster, plan::brokers_of(moves), &[DIRECTORY_RATE], Some(rate)).await
}

async fn set_rates(
    cluster: &mut Cluster,
    brokers: BTreeSet<i32>,
    names: &[&str],
    rate: Option<i64>,
) -> Result<(), ClientError> {
    let rate = rate.map(|rate| rate.to_string());
    for id in brokers {
        let change = settings::change(BROKER, &id.to_string(), names.iter().map(|name| (*name, rate.as_deref())));
        let route = if cluster.endpoint() == Endpoint::Broker { Route::Node(id) } else { Route::Any };
        settings::alter(cluster, route, vec![change]).await?;
    }
    Ok(())
}

/// Removes the limits of all brokers, and those of the plan's topics.
pub(super) async fn clear(cluster: &mut Cluster, plan: &Plan, out: &mut dyn Write) -> Result<(), Failure> {
    let brokers = &live_brokers(cluster).await? | &plan.brokers();
    writeln!(
        out,
        "Clearing broker-level throttles on broker{} {}",
        plural(brokers.len()),
        java::joined(&brokers, ",")
    )?;
    out.flush()?;
    set_rates(cluster, brokers, &[RATES[0], RATES[1], DIRECTORY_RATE], None).await?;
    let topics = java::hash_order(plan.topics(), |topic| topic);
    writeln!(out, "Clearing topic-level throttles on topic{} {}", plural(topics.len()), topics.join(","))?;
    let changes = topics.iter().map(|topic| settings::change(TOPIC, topic, REPLICAS.map(|name| (name, None))));
    Ok(settings::alter(cluster, Route::Any, changes.collect()).await?)
}
