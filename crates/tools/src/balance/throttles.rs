//! Sets throttles next to those of a user, and takes exactly its own away again (KIP-73).

use std::collections::{BTreeMap, BTreeSet};

use dohle_client::admin::balance::{Journal, JournalMove, PlannedMove, ThrottleRates};
use dohle_client::admin::{
    ConfigChanges, ConfigResource, ConfigResourceType, DescribeConfigsOptions, Execution, Results,
    all,
};
use dohle_client::{Admin, ClientError, PartitionName};
use dohle_model::BrokerId;
use dohle_protocol::ErrorCode;
use dohle_seams::Backoff;
use tokio::time::Instant;

use super::{POLL, PROPAGATION_MAX, without_retries};

const RATES: [&str; 3] = [
    "leader.replication.throttled.rate",
    "follower.replication.throttled.rate",
    "replica.alter.log.dirs.io.max.bytes.per.second",
];
const LISTS: [&str; 2] = [
    "leader.replication.throttled.replicas",
    "follower.replication.throttled.replicas",
];

/// The values of some settings, as far as they were set for exactly this resource.
type Values = Vec<Option<String>>;
/// Moves by their partitions.
pub(super) type Moves = BTreeMap<PartitionName, JournalMove>;

async fn read(
    admin: &Admin,
    resources: &[ConfigResource],
    names: &[&str],
) -> Results<ConfigResource, Values> {
    let options = DescribeConfigsOptions {
        names: Some(names.iter().map(|it| (*it).to_owned()).collect()),
        include_synonyms: false,
    };
    let described = admin
        .describe_configs(resources, &options)
        .await
        .into_iter()
        .map(|(resource, entries)| {
            let values = entries.map(|entries| {
                let own = |name: &&str| {
                    entries
                        .iter()
                        .find(|it| it.name == *name && it.source == resource.own_source())
                };
                names.iter().map(|name| own(name)?.value.clone()).collect()
            });

            (resource, values)
        });

    described.collect()
}

fn changes(names: &[&str], values: impl IntoIterator<Item = Option<String>>) -> ConfigChanges {
    names
        .iter()
        .map(|name| (*name).to_owned())
        .zip(values)
        .collect()
}

fn broker(id: &i32) -> ConfigResource {
    ConfigResourceType::Broker.named(id)
}

/// What the rates of a broker would be without the runs of this journal. A rate that a user has set meanwhile stays.
fn users_rates(journal: &Journal, id: i32, current: &Values) -> ThrottleRates {
    let former = journal.former_rates.get(&BrokerId(id));
    let users_rate = |current: &Option<String>, of: fn(&ThrottleRates) -> Option<u64>| {
        let current = current.as_ref().and_then(|value| value.trim().parse().ok());

        match former {
            Some(former) if current.is_some_and(|rate| journal.throttles.contains(&rate)) => {
                of(former)
            }
            _ => current,
        }
    };

    // The values are in the order of `RATES`.
    ThrottleRates {
        leader: users_rate(&current[0], |it| it.leader),
        follower: users_rate(&current[1], |it| it.follower),
        disks: users_rate(&current[2], |it| it.disks),
    }
}

/// The rates of each of these brokers that answers. A broker that has just died is still listed as alive for a while.
async fn read_rates(
    admin: &Admin,
    ids: &BTreeSet<i32>,
) -> Result<BTreeMap<i32, Values>, ClientError> {
    let mut rates = read(
        &without_retries(admin),
        &ids.iter().map(broker).collect::<Vec<_>>(),
        &RATES,
    )
    .await;

    rates.retain(|_, result| !result.as_ref().is_err_and(ClientError::is_temporary));

    let mut rates = all(rates)?;
    Ok(ids
        .iter()
        .filter_map(|id| Some((*id, rates.remove(&broker(id))?)))
        .collect())
}

/// The brokers among these that lack one of the rates.
pub(super) async fn without_rates(
    admin: &Admin,
    ids: &BTreeSet<i32>,
) -> Result<BTreeSet<i32>, ClientError> {
    Ok(read_rates(admin, ids)
        .await?
        .into_iter()
        .filter(|(_, rates)| rates.contains(&None))
        .map(|(id, _)| id)
        .collect())
}

/// Enters in the journal what the rates of these brokers are, and returns those that have reported them.
pub(super) async fn note_rates(
    admin: &Admin,
    journal: &mut Journal,
    ids: &BTreeSet<i32>,
) -> Result<BTreeSet<i32>, ClientError> {
    let current = read_rates(admin, ids).await?;
    for (id, rates) in &current {
        journal
            .former_rates
            .insert(BrokerId(*id), users_rates(journal, *id, rates));
    }

    Ok(current.into_keys().collect())
}

/// Limits these brokers to `rate` bytes per second.
pub(super) async fn set_rates(
    admin: &Admin,
    ids: &BTreeSet<i32>,
    rate: u64,
) -> Result<(), ClientError> {
    let values = vec![Some(rate.to_string()); RATES.len()];
    write(
        admin,
        ids.iter().map(|id| (broker(id), values.clone())).collect(),
        &RATES,
    )
    .await
}

/// Gives the brokers their former rates, and removes them from the journal. Brokers that are down cannot be changed,
/// and stay in it for as long as they are registered.
pub(super) async fn restore_rates(admin: &Admin, journal: &mut Journal) -> Result<(), ClientError> {
    let ids = &admin.list_node_ids().await? & &journal.former_rates.keys().map(|id| id.0).collect();
    let current = read_rates(admin, &ids).await?;

    let former = |id: i32, rates| {
        let ThrottleRates {
            leader,
            follower,
            disks,
        } = users_rates(journal, id, rates);

        [leader, follower, disks]
            .map(|it| Some(it?.to_string()))
            .to_vec()
    };

    write(
        admin,
        current
            .iter()
            .map(|(id, rates)| (broker(id), former(*id, rates)))
            .collect(),
        &RATES,
    )
    .await?;

    journal
        .former_rates
        .retain(|id, _| !current.contains_key(&id.0));

    if !journal.former_rates.is_empty()
        && let Ok(cluster) = admin.describe_cluster_with_fenced_brokers().await
    {
        journal
            .former_rates
            .retain(|id, _| cluster.nodes.iter().any(|node| node.id == id.0));
    }

    Ok(())
}

/// The lists of throttled replicas of each of the topics that exists.
async fn read_lists<'a>(
    admin: &Admin,
    partitions: impl Iterator<Item = &'a PartitionName>,
) -> Result<BTreeMap<ConfigResource, Values>, ClientError> {
    let topics: Vec<_> = partitions
        .map(|(topic, _)| ConfigResourceType::Topic.named(topic))
        .collect();
    let mut lists = read(admin, &topics, &LISTS).await;
    lists.retain(|_, result| !result.as_ref().is_err_and(is_deleted));
    all(lists)
}

fn is_deleted(error: &ClientError) -> bool {
    error.code() == Some(ErrorCode::UnknownTopicOrPartition)
}

fn entries(list: Option<&String>) -> Vec<String> {
    list.into_iter()
        .flat_map(|it| it.split(','))
        .map(str::trim)
        .filter(|it| !it.is_empty())
        .map(str::to_owned)
        .collect()
}

/// The entries of the journal for moves that are about to start. They name only the replicas that no user has
/// throttled.
pub(super) async fn entries_for(
    admin: &Admin,
    moves: &[&PlannedMove],
) -> Result<Moves, ClientError> {
    let lists = read_lists(admin, moves.iter().map(|it| &it.partition)).await?;
    let entry = |planned: &&PlannedMove| {
        let (topic, index) = &planned.partition;
        let brokers = |ids: &[i32]| ids.iter().copied().map(BrokerId).collect();

        let receivers: Vec<_> = planned.added_brokers().map(BrokerId).collect();
        let senders = if receivers.is_empty() {
            Vec::new()
        } else {
            brokers(&planned.from)
        };
        let mut throttled = [senders, receivers];
        for (ids, list) in throttled.iter_mut().zip(
            lists
                .get(&ConfigResourceType::Topic.named(topic))
                .into_iter()
                .flatten(),
        ) {
            let listed = entries(list.as_ref());
            ids.retain(|id| {
                !listed
                    .iter()
                    .any(|it| it == "*" || *it == format!("{index}:{id}"))
            });
        }

        let [throttled_leaders, throttled_followers] = throttled;
        let changing_disks = planned
            .changed_paths
            .keys()
            .copied()
            .map(BrokerId)
            .collect();

        (
            planned.partition.clone(),
            JournalMove {
                from: brokers(&planned.from),
                to: brokers(&planned.to),
                throttled_leaders,
                throttled_followers,
                changing_disks,
                bytes: planned.copied_bytes(),
            },
        )
    };

    Ok(moves.iter().map(entry).collect())
}

/// Throttles the replicas of moves.
pub(super) async fn add_replicas(admin: &Admin, moves: &Moves) -> Result<(), ClientError> {
    change_lists(admin, moves, |list, entry| {
        if !list.iter().any(|it| it == "*" || *it == entry) {
            list.push(entry);
        }
    })
    .await
}

/// Takes back [`add_replicas`].
pub(super) async fn remove_replicas(admin: &Admin, moves: &Moves) -> Result<(), ClientError> {
    change_lists(admin, moves, |list, entry| list.retain(|it| *it != entry)).await
}

async fn change_lists(
    admin: &Admin,
    moves: &Moves,
    change: fn(&mut Vec<String>, String),
) -> Result<(), ClientError> {
    let mut changed = BTreeMap::new();
    for (resource, before) in read_lists(admin, moves.keys()).await? {
        let of_side = |(side, value): (usize, &Option<String>)| {
            let mut list = entries(value.as_ref());
            for ((_, index), it) in moves
                .iter()
                .filter(|((topic, _), _)| *topic == resource.name)
            {
                // The sides are in the order of `LISTS`.
                [&it.throttled_leaders, &it.throttled_followers][side]
                    .iter()
                    .for_each(|id| change(&mut list, format!("{index}:{id}")));
            }

            if list == entries(value.as_ref()) {
                value.clone()
            } else {
                Some(list.join(",")).filter(|it| !it.is_empty())
            }
        };

        let after: Values = before.iter().enumerate().map(of_side).collect();
        if after != before {
            changed.insert(resource, after);
        }
    }

    write(admin, changed, &LISTS).await
}

/// Sets values, and waits until they are described. Brokers of Apache Kafka confirm a change before they show it, and
/// the next change builds on what they show.
async fn write(
    admin: &Admin,
    mut wanted: BTreeMap<ConfigResource, Values>,
    names: &[&str],
) -> Result<(), ClientError> {
    let request = wanted
        .iter()
        .map(|(resource, values)| (resource.clone(), changes(names, values.clone())))
        .collect();
    let mut results = admin
        .incremental_alter_configs(&request, Execution::Apply)
        .await;
    results.retain(|_, result| !result.as_ref().is_err_and(is_deleted));
    all(results)?;

    let mut retries = Backoff::constant(POLL / 5).retry_until(Instant::now() + PROPAGATION_MAX);
    loop {
        let shown = read(admin, &wanted.keys().cloned().collect::<Vec<_>>(), names).await;
        wanted.retain(|resource, values| shown[resource].as_ref().is_ok_and(|it| it != values));

        // A value that never appears was overwritten by another client.
        if wanted.is_empty() || !retries.wait().await {
            return Ok(());
        }
    }
}
