//! The settings that limit the rate at which replicas move (KIP-73).

use std::collections::{BTreeMap, BTreeSet};

use super::{
    Admin, ConfigChanges, ConfigResource, ConfigResourceType, Execution, Reassignments, Replicas,
    all,
};
use crate::errors::ClientError;
use crate::fetcher::PartitionName;
use crate::scatter::map_of;

/// The settings with the rates for the sending and for the receiving side.
const RATES: [&str; 2] = [
    "leader.replication.throttled.rate",
    "follower.replication.throttled.rate",
];
const REPLICAS: [&str; 2] = [
    "leader.replication.throttled.replicas",
    "follower.replication.throttled.replicas",
];
const LOG_DIR_RATE: &str = "replica.alter.log.dirs.io.max.bytes.per.second";

/// For each partition, the brokers that have its records and those that will copy them.
type Transfers = BTreeMap<PartitionName, [BTreeSet<i32>; 2]>;

impl Admin {
    /// Limits each broker to `rate` bytes per second for the `running` reassignments and for those from the `current`
    /// replicas to the `targets`. Call it before those start.
    pub async fn throttle_reassignments(
        &self,
        running: &Reassignments,
        current: &Replicas,
        targets: &Replicas,
        rate: i64,
    ) -> Result<(), ClientError> {
        let transfers = transfers(running, current, targets);
        self.alter_throttles(throttled_replicas(&transfers)).await?;

        let involved = transfers.into_values().flatten().flatten().collect();
        // A broker that is down sends nothing, and cannot confirm a setting.
        let brokers = &self.list_node_ids().await? & &involved;
        self.alter_throttles(same_changes(
            ConfigResourceType::Broker,
            brokers,
            &RATES,
            Some(rate),
        ))
        .await
    }

    /// Limits each of these brokers to `rate` bytes per second for moves between its log directories.
    pub async fn throttle_log_dir_moves(
        &self,
        brokers: &BTreeSet<i32>,
        rate: i64,
    ) -> Result<(), ClientError> {
        self.alter_throttles(same_changes(
            ConfigResourceType::Broker,
            brokers,
            &[LOG_DIR_RATE],
            Some(rate),
        ))
        .await
    }

    /// Removes both kinds of limits from brokers, also for moves that others have started.
    pub async fn clear_broker_throttles(&self, brokers: &BTreeSet<i32>) -> Result<(), ClientError> {
        let names = [RATES[0], RATES[1], LOG_DIR_RATE];
        self.alter_throttles(same_changes(
            ConfigResourceType::Broker,
            brokers,
            &names,
            None,
        ))
        .await
    }

    /// Removes the lists of throttled replicas from topics.
    pub async fn clear_topic_throttles(&self, topics: &[String]) -> Result<(), ClientError> {
        self.alter_throttles(same_changes(
            ConfigResourceType::Topic,
            topics,
            &REPLICAS,
            None,
        ))
        .await
    }

    async fn alter_throttles(
        &self,
        changes: BTreeMap<ConfigResource, ConfigChanges>,
    ) -> Result<(), ClientError> {
        all(self
            .incremental_alter_configs(&changes, Execution::Apply)
            .await)
        .map(drop)
    }
}

/// The transfers once the moves to the `targets` have joined or replaced the running ones.
fn transfers(running: &Reassignments, current: &Replicas, targets: &Replicas) -> Transfers {
    let set = |ids: &[i32]| ids.iter().copied().collect::<BTreeSet<_>>();
    let mut transfers = Transfers::new();
    for (partition, it) in running {
        let adding = set(&it.adding_replicas);
        transfers.insert(partition.clone(), [&set(&it.replicas) - &adding, adding]);
    }

    for (partition, brokers) in targets {
        let holders = current
            .get(partition)
            .map(Vec::as_slice)
            .unwrap_or_default();
        let [senders, receivers] = transfers
            .entry(partition.clone())
            .or_insert_with(|| [set(holders), set(&[])]);
        *receivers = &set(brokers) - senders;
    }

    transfers
}

/// The settings of topics that name the senders and the receivers, as `PARTITION:BROKER,...`.
fn throttled_replicas(transfers: &Transfers) -> BTreeMap<ConfigResource, ConfigChanges> {
    let mut topics: BTreeMap<&str, [BTreeSet<String>; 2]> = BTreeMap::new();
    for ((topic, index), sides) in transfers {
        for (entries, brokers) in topics.entry(topic).or_default().iter_mut().zip(sides) {
            entries.extend(brokers.iter().map(|broker| format!("{index}:{broker}")));
        }
    }

    let changes = topics.into_iter().map(|(topic, sides)| {
        let values = sides.map(|entries| Some(Vec::from_iter(entries).join(",")));
        (
            ConfigResourceType::Topic.named(topic),
            REPLICAS
                .map(str::to_owned)
                .into_iter()
                .zip(values)
                .collect(),
        )
    });

    changes.collect()
}

/// Gives the `settings` of all these resources one value, or deletes them.
fn same_changes(
    kind: ConfigResourceType,
    names: impl IntoIterator<Item: ToString>,
    settings: &[&str],
    value: Option<i64>,
) -> BTreeMap<ConfigResource, ConfigChanges> {
    let value = value.map(|value| value.to_string());
    let changes: ConfigChanges = settings
        .iter()
        .map(|name| ((*name).to_owned(), value.clone()))
        .collect();

    map_of(
        names
            .into_iter()
            .map(|name| (kind.named(name), changes.clone())),
    )
}
