//! AdmitStop: whether the cluster can do without a node that has been told to stop.
//!
//! An admission is a change of the metadata, so that it binds every later decision, also those of another controller.
//! The broker begins its controlled shutdown, which takes it out of all in-sync replicas, and the controller is noted
//! as stopping. Both last until the node's next process registers.

use std::collections::BTreeMap;
use std::time::Duration;

use dohle_metadata::dohle_state::{StoppingProcess, admitted_stop_record};
use dohle_metadata::{BrokerImage, Image, PartitionImage, TopicImage};
use dohle_model::{BrokerId, PartitionIndex, TopicId, Uuid};
use dohle_protocol::messages::{AdmitStopRequest, AdmitStopResponse};
use dohle_protocol::records::metadata::{BrokerRegistrationChangeRecord, MetadataRecord};

use crate::decision::{Context, Decision, MIN_INSYNC_REPLICAS};
use crate::leadership::broker_leaves;
use crate::sessions::Sessions;

/// The maximum number of partitions that a response names.
const NAMED_MAX: usize = 10;

/// The time without a request after which a waiting node is taken to have stopped without an admission.
const SILENCE_MAX: Duration = Duration::from_secs(5);

/// What the leader of the quorum knows about a voter that answers it, or about an observer whose node has no vote.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct VoterContact {
    /// The `node.id` of the voter.
    pub id: i32,
    /// The time since the voter's last answer.
    pub silence: Duration,
    /// The offset of the last entry that the voter has.
    pub offset: i64,
}

/// A node that has asked and has not been admitted.
#[derive(Debug)]
struct WaitingNode {
    /// The broker epoch and the controller's incarnation, which identify the process.
    process: (i64, Uuid),
    /// When the node first asked. Only nodes that have shown since then that they are alive can stand in for it: one
    /// that has just been killed stays in the in-sync replicas until its session expires.
    since: Duration,
    /// When the node last asked.
    asked: Duration,
    /// The committed offset when the node first asked, which a voter must have to count.
    offset: i64,
    /// Some of the partitions that the node waits for. While one of them remains, a request does not examine all
    /// partitions.
    partitions: Vec<(TopicId, PartitionIndex)>,
}

/// The nodes that wait for their stop. A new leader does without this state, because they ask again.
#[derive(Debug, Default)]
pub(crate) struct SafeStops {
    waiting: BTreeMap<i32, WaitingNode>,
    pub(crate) voters: Vec<VoterContact>,
}

impl SafeStops {
    /// Admits a stop, or names what prevents it. A request that is repeated after an admission is admitted again.
    pub(crate) fn admit(
        &mut self,
        context: &Context<'_>,
        sessions: &Sessions,
        committed_offset: i64,
        request: &AdmitStopRequest,
        now: Duration,
    ) -> Decision<AdmitStopResponse> {
        let image = context.image;
        let id = request.node_id;
        let process = (request.broker_epoch, request.controller_incarnation_id);

        let known = self
            .waiting
            .remove(&id)
            .filter(|node| node.process == process);
        let new = WaitingNode {
            process,
            since: now,
            asked: now,
            offset: committed_offset,
            partitions: Vec::new(),
        };
        let mut node = known.map_or(new, |known| WaitingNode {
            asked: now,
            ..known
        });

        let broker = image
            .broker(BrokerId(id))
            .filter(|broker| broker.epoch.0 == request.broker_epoch);
        let mut obstacles = Vec::new();

        if let Some(broker) = broker.filter(|broker| broker.is_active()) {
            let since = node.since;
            let rule = InSyncRule {
                image,
                broker: broker.id,
                default_min: request.min_insync_replicas,
                is_alive: &|other| sessions.has_heard(other, since),
            };

            obstacles = rule.obstacles(&mut node.partitions);
        }

        let registration = image
            .controller(id)
            .filter(|it| it.incarnation_id == request.controller_incarnation_id);
        let unmarked = if image.admitted_stop(id).is_none() {
            registration
        } else {
            None
        };

        // Fewer than three voters could never do without one.
        let is_needed = context.voters.len() >= 3 && context.voters.contains(&id);
        if is_needed && unmarked.is_some() {
            obstacles.extend(self.quorum_obstacle(context, id, &node, now));
        } else if is_needed
            && registration.is_none()
            && request.controller_incarnation_id != Uuid::ZERO
        {
            obstacles.push(format!("controller {id} has not registered yet"));
        }

        // A controller with a new disk replaces its vote in two steps, between which three voters are two.
        if context.voters.len() == 2
            && context.voters.contains(&id)
            && context.config.controller_quorum_auto_join_enable
            && unmarked.is_some()
        {
            let joining = self
                .voters
                .iter()
                .filter(|contact| !context.voters.contains(&contact.id));
            obstacles
                .extend(joining.map(|contact| {
                    format!("controller {} has yet to join the voters", contact.id)
                }));
        }

        if !obstacles.is_empty() {
            self.waiting.insert(id, node);
            return Decision::unchanged(AdmitStopResponse {
                obstacles,
                ..Default::default()
            });
        }

        let stopping = if broker.is_some() {
            StoppingProcess::Combined
        } else {
            StoppingProcess::Controller
        };
        let mut records: Vec<MetadataRecord> = Vec::new();
        if let Some(registration) = unmarked {
            records.push(admitted_stop_record(image, registration, stopping));
        }
        if let Some(broker) = broker.filter(|broker| !broker.in_controlled_shutdown) {
            records.extend(shutdown_records(context, broker));
        }

        if !records.is_empty() {
            tracing::info!(
                node = id,
                "admitting the stop of a node: the cluster can do without it"
            );
        }

        Decision {
            records,
            response: AdmitStopResponse {
                is_admitted: true,
                ..Default::default()
            },
        }
    }

    /// The number of nodes that wait.
    pub(crate) fn waiting_count(&self, now: Duration) -> usize {
        self.waiting
            .values()
            .filter(|node| now < node.asked + SILENCE_MAX)
            .count()
    }

    fn quorum_obstacle(
        &self,
        context: &Context<'_>,
        id: i32,
        node: &WaitingNode,
        now: Duration,
    ) -> Option<String> {
        let absence = |voter: i32| {
            let hands_over = |broker: &BrokerImage| broker.in_controlled_shutdown && !broker.fenced;

            // If the broker has stopped too, an active one belongs to a later process, whose controller may be of a
            // release that does not register. The broker of a split node has the same id, but says nothing
            // about its controller.
            let has_returned = |process| {
                process == StoppingProcess::Combined && context.image.is_active(BrokerId(voter))
            };

            let admitted = context.image.admitted_stop(voter);
            let broker = context.image.broker(BrokerId(voter));
            if admitted.is_some_and(|process| !has_returned(process))
                || broker.is_some_and(hands_over)
            {
                return Some("is stopping or has not returned");
            }

            match self.voters.iter().find(|contact| contact.id == voter) {
                None => Some("does not answer"),
                Some(contact) if contact.offset < node.offset => Some("is catching up"),
                Some(contact) if contact.silence > now.saturating_sub(node.since) => {
                    Some("has yet to answer")
                }
                Some(_) => None,
            }
        };

        let others = context.voters.iter().copied().filter(|voter| *voter != id);
        let absent: Vec<String> = others
            .filter_map(|voter| Some(format!("controller {voter} {}", absence(voter)?)))
            .collect();
        let voters = context.voters.len();
        let majority = context.voters.len() / 2 + 1;

        (voters - 1 - absent.len() < majority).then(|| {
            format!(
                "the quorum needs {majority} of its {voters} voters, and {}",
                absent.join(", and ")
            )
        })
    }
}

/// Names some of the partitions that would fall below `min.insync.replicas` without a broker, according to the metadata
/// alone. `default_min` is the broker's value for topics without their own.
#[must_use]
pub fn partitions_in_need(image: &Image, broker: BrokerId, default_min: i32) -> Vec<String> {
    InSyncRule {
        image,
        broker,
        default_min,
        is_alive: &|_| true,
    }
    .obstacles(&mut Vec::new())
}

/// The condition that partitions keep `min.insync.replicas` without a broker.
struct InSyncRule<'a> {
    image: &'a Image,
    broker: BrokerId,
    default_min: i32,
    is_alive: &'a dyn Fn(BrokerId) -> bool,
}

impl InSyncRule<'_> {
    /// Describes some partitions that need the broker. `found` holds the partitions of the last call, and receives
    /// those of this one.
    fn obstacles(&self, found: &mut Vec<(TopicId, PartitionIndex)>) -> Vec<String> {
        let earlier = found.iter().filter_map(|(id, index)| {
            let topic = self.image.topic_by_id(*id)?;
            let obstacle = self.obstacle(topic, *index, topic.partition(*index)?)?;
            Some(((*id, *index), obstacle))
        });

        let mut current: Vec<_> = earlier.collect();
        if current.is_empty() {
            let all = self
                .image
                .partitions()
                .filter_map(|(topic, index, partition)| {
                    Some(((topic.id, index), self.obstacle(topic, index, partition)?))
                });

            current = all.take(NAMED_MAX + 1).collect();
        }

        let (partitions, mut texts): (Vec<_>, Vec<_>) = current.into_iter().unzip();
        *found = partitions;

        if let Some(last) = texts.get_mut(NAMED_MAX) {
            "further partitions".clone_into(last);
        }

        texts
    }

    fn obstacle(
        &self,
        topic: &TopicImage,
        index: PartitionIndex,
        partition: &PartitionImage,
    ) -> Option<String> {
        if !partition.isr.contains(&self.broker) {
            return None;
        }

        let own = self
            .image
            .topic_override(&topic.name, MIN_INSYNC_REPLICAS)
            .and_then(|text| text.trim().parse().ok());
        let min = usize::try_from(own.unwrap_or(self.default_min))
            .unwrap_or(1)
            .max(1);

        // A reassignment gives a partition more replicas only for a while.
        let passing = partition
            .adding_replicas
            .len()
            .min(partition.removing_replicas.len());

        // A partition that could never keep its minimum still loses only one replica at a time, so that it keeps a
        // leader.
        let needed = min.min((partition.replicas.len() - passing).saturating_sub(1));

        let others = || {
            partition
                .replicas
                .iter()
                .copied()
                .filter(|id| *id != self.broker)
        };

        let absence = |id: BrokerId| {
            if !partition.isr.contains(&id) || !self.image.is_active(id) {
                Some("is out of sync")
            } else if !(self.is_alive)(id) {
                Some("has yet to send a heartbeat")
            } else {
                None
            }
        };
        if others().filter(|id| absence(*id).is_none()).count() >= needed {
            return None;
        }

        let absent: Vec<String> = others()
            .filter_map(|id| Some(format!("broker {id} {}", absence(id)?)))
            .collect();
        Some(format!(
            "partition {}-{index} has min.insync.replicas={min}, and {}",
            topic.name,
            absent.join(", and ")
        ))
    }
}

/// Begins the controlled shutdown of a broker. That also keeps a fenced one from returning to the in-sync replicas.
fn shutdown_records(context: &Context<'_>, broker: &BrokerImage) -> Vec<MetadataRecord> {
    let change = BrokerRegistrationChangeRecord {
        broker_id: broker.id.0,
        broker_epoch: broker.epoch.0,
        in_controlled_shutdown: 1,
        ..Default::default()
    };

    std::iter::once(change.into())
        .chain(broker_leaves(context, broker.id))
        .collect()
}
