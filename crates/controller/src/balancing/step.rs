//! The part of automatic balancing that the controller's task does: it starts, cancels and concludes a few moves, with
//! their throttles. Its cost does not depend on the size of the cluster.

use dohle_metadata::config_resource_type::{BROKER, TOPIC};
use dohle_metadata::dohle_state::{BalanceRun, PlanPreview, Trigger, balance_run_records};
use dohle_metadata::{Image, TopicImage};
use dohle_model::{BrokerId, PartitionIndex};
use dohle_protocol::records::metadata::{ConfigRecord, MetadataRecord};

use super::{Move, PartitionKey, find, heads_for, is_being_copied, is_exempt, is_open};
use crate::Controller;
use crate::decision::Context;
use crate::partition_change::{Assignment, Election, PartitionChange};
use crate::partition_reassignments::is_in_progress;

const LEADER_RATE: &str = "leader.replication.throttled.rate";
const FOLLOWER_RATE: &str = "follower.replication.throttled.rate";
const LEADER_REPLICAS: &str = "leader.replication.throttled.replicas";
const FOLLOWER_REPLICAS: &str = "follower.replication.throttled.replicas";

/// What the [`Balancer`](super::Balancer) asks of the controller. Whatever no longer fits the metadata is left out.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct BalanceStep {
    pub(super) trigger: Option<Trigger>,
    pub(super) planned: usize,
    pub(super) preview: PlanPreview,
    pub(super) cancelled: Vec<PartitionKey>,
    /// The moves that go on without their entries in the lists of throttled replicas.
    pub(super) unthrottled: Vec<PartitionKey>,
    pub(super) started: Vec<(PartitionKey, Move)>,
    pub(super) removes_rates: bool,
    pub(super) moves_max: usize,
    /// The throttled rate of each broker, in bytes per second.
    pub(super) throttled_rate: u64,
}

impl Controller {
    /// Carries out a step of automatic balancing.
    pub fn balance(&mut self, step: &BalanceStep) {
        let mut run = self.image().balance_run();

        for (key, own) in run.moves.clone() {
            if step.cancelled.contains(&key) {
                self.change(|context| cancellation(context, key, &own).into_iter().collect());
            }

            if find(self.image(), key).is_none_or(|(_, partition)| !is_in_progress(partition)) {
                self.change(|context| conclusion(context, key, &own));
                run.moves.remove(&key);
            } else if step.unthrottled.contains(&key) {
                self.change(|context| {
                    let remove = |(topic, _)| {
                        throttled_replicas(context.image, topic, key.1, &own, Listing::Remove)
                    };
                    find(context.image, key).map(remove).unwrap_or_default()
                });
            }
        }

        for (key, planned) in &step.started {
            self.change(|context| {
                start(context, step, *key, planned, &mut run).unwrap_or_default()
            });
        }

        let rate = (!step.removes_rates || !run.moves.is_empty()).then_some(step.throttled_rate);
        let outdated = own_rates(self.image(), &run).filter(|(_, present)| Some(**present) != rate);
        for (broker, property) in outdated.map(|(key, _)| key.clone()).collect::<Vec<_>>() {
            self.change(|_| vec![rate_record(broker, &property, rate)]);
            run.rates.insert((broker, property), step.throttled_rate);
        }
        if rate.is_none() {
            run.rates.clear();
        }

        run.trigger = step.trigger;
        run.planned = step.planned;
        run.preview.clone_from(&step.preview);

        self.change(|context| balance_run_records(context.image, &run));
    }
}

/// The throttled rates of a run that are still in force. A different value has been set by a user.
pub(super) fn own_rates<'a>(
    image: &'a Image,
    run: &'a BalanceRun,
) -> impl Iterator<Item = (&'a (BrokerId, String), &'a u64)> {
    let present = |(broker, property): &(BrokerId, String)| {
        image.broker_overrides(Some(*broker)).remove(property)
    };
    run.rates
        .iter()
        .filter(move |(key, rate)| present(key) == Some(rate.to_string()))
}

fn rate_record(broker: BrokerId, property: &str, rate: Option<u64>) -> MetadataRecord {
    let value = rate.map(|rate| rate.to_string());
    ConfigRecord {
        resource_type: BROKER,
        resource_name: broker.to_string(),
        name: property.to_owned(),
        value,
    }
    .into()
}

/// Starts a move, unless its partition or its brokers have changed since it was planned.
fn start(
    context: &Context<'_>,
    step: &BalanceStep,
    key: PartitionKey,
    planned: &Move,
    run: &mut BalanceRun,
) -> Option<Vec<MetadataRecord>> {
    let image = context.image;
    let index = key.1;

    let (topic, partition) =
        find(image, key).filter(|(topic, _)| !is_exempt(image, topic, step.trigger))?;
    if partition.replicas != planned.from || is_in_progress(partition) || partition.leader.is_none()
    {
        return None;
    }

    if !planned.copies() {
        let assignment = Assignment {
            replicas: planned.to.clone(),
            adding: Vec::new(),
            removing: Vec::new(),
        };
        let change = PartitionChange::new(context, topic, partition)
            .assign(assignment)
            .elect(Election::Preferred);
        return Some(vec![change.record(topic.id, index)?.into()]);
    }

    let copying = run
        .moves
        .keys()
        .filter(|key| is_being_copied(image, **key))
        .count();
    if copying >= step.moves_max || !planned.added().all(|id| is_open(image, id)) {
        return None;
    }

    // Unlike in a request, the replicas that stay may be on brokers that are cordoned or no longer registered.
    let removing: Vec<BrokerId> = planned
        .from
        .iter()
        .copied()
        .filter(|id| !planned.to.contains(id))
        .collect();

    let assignment = Assignment {
        replicas: [&planned.to[..], &removing].concat(),
        adding: planned.added().collect(),
        removing,
    };
    let change = PartitionChange::new(context, topic, partition)
        .assign(assignment)
        .record(topic.id, index)?;

    let mut records = throttled_replicas(image, topic, index, planned, Listing::Add);
    let leaders = planned.from.iter().map(|id| (*id, LEADER_RATE));
    for (broker, property) in leaders.chain(planned.added().map(|id| (id, FOLLOWER_RATE))) {
        let has_rate = [Some(broker), None]
            .into_iter()
            .any(|it| image.broker_overrides(it).contains_key(property));
        if !has_rate {
            records.push(rate_record(broker, property, Some(step.throttled_rate)));
            run.rates
                .insert((broker, property.to_owned()), step.throttled_rate);
        }
    }

    records.push(change.into());

    run.moves.insert(key, planned.clone());

    let ids = |brokers: &[BrokerId]| brokers.iter().map(|id| id.0).collect::<Vec<_>>();
    let from = ids(&planned.from);
    let to = ids(&planned.to);
    tracing::info!(topic = %topic.name, partition = %index, ?from, ?to, "automatic balancing moves a partition");

    Some(records)
}

/// Ends a move at once. A user's cancellation would delete all new replicas, even if they are the last that are in
/// sync. Here, one that is in sync takes the place of a leaving one that is not.
fn cancellation(context: &Context<'_>, key: PartitionKey, own: &Move) -> Option<MetadataRecord> {
    let image = context.image;
    let (topic, partition) =
        find(image, key).filter(|(_, it)| heads_for(it, &own.to) && is_being_copied(image, key))?;

    let mut lagging = partition.removing_replicas.clone();
    lagging.retain(|id| !partition.isr.contains(id));
    // The replica of a broker that runs may catch up again.
    lagging.sort_by_key(|id| image.is_active(*id));

    let kept: Vec<_> = lagging
        .into_iter()
        .zip(own.added().filter(|id| partition.isr.contains(id)))
        .collect();
    let successor = |id: &BrokerId| {
        kept.iter()
            .find(|(former, _)| former == id)
            .map_or(*id, |(_, new)| *new)
    };
    let replicas: Vec<BrokerId> = own.from.iter().map(successor).collect();

    let isr = partition
        .isr
        .iter()
        .copied()
        .filter(|id| replicas.contains(id))
        .collect();

    tracing::info!(
        topic = %topic.name,
        partition = %key.1,
        replicas = ?replicas.iter().map(|id| id.0).collect::<Vec<_>>(),
        "automatic balancing cancels a move: its new broker is away, cordoned or full, or has lost the disk, or it takes too long, or a repair goes first"
    );

    let assignment = Assignment {
        replicas,
        adding: Vec::new(),
        removing: Vec::new(),
    };
    let change = PartitionChange::new(context, topic, partition)
        .in_sync(isr)
        .assign(assignment);
    Some(change.record(topic.id, key.1)?.into())
}

/// Ends the throttling of a partition, and lets its new preferred replica lead.
fn conclusion(context: &Context<'_>, key: PartitionKey, own: &Move) -> Vec<MetadataRecord> {
    let Some((topic, partition)) = find(context.image, key) else {
        return Vec::new();
    };

    let mut records = throttled_replicas(context.image, topic, key.1, own, Listing::Remove);
    if partition.replicas == own.to {
        let change = PartitionChange::new(context, topic, partition).elect(Election::Preferred);
        records.extend(change.record(topic.id, key.1).map(MetadataRecord::from));
    }

    records
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum Listing {
    Add,
    Remove,
}

/// Changes the entries of a move in the topic's lists of throttled replicas, and leaves all others.
fn throttled_replicas(
    image: &Image,
    topic: &TopicImage,
    index: PartitionIndex,
    own: &Move,
    listing: Listing,
) -> Vec<MetadataRecord> {
    let change = |(name, brokers): (&str, Vec<BrokerId>)| {
        let before = image.topic_override(&topic.name, name);
        let own: Vec<String> = brokers
            .iter()
            .map(|broker| format!("{index}:{broker}"))
            .collect();

        let listed = before
            .unwrap_or_default()
            .split(',')
            .map(str::trim)
            .filter(|entry| !entry.is_empty());
        let mut entries: Vec<&str> = listed
            .filter(|entry| !own.iter().any(|own| own == entry))
            .collect();
        if listing == Listing::Add && !entries.contains(&"*") {
            entries.extend(own.iter().map(String::as_str));
        }

        let value = (!entries.is_empty()).then(|| entries.join(","));
        let resource_name = topic.name.to_string();
        (value.as_deref() != before).then(|| {
            ConfigRecord {
                resource_type: TOPIC,
                resource_name,
                name: name.to_owned(),
                value,
            }
            .into()
        })
    };

    let lists = [
        (LEADER_REPLICAS, own.from.clone()),
        (FOLLOWER_REPLICAS, own.added().collect()),
    ];
    lists.into_iter().filter_map(change).collect()
}
