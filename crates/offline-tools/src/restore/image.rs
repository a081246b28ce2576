//! The metadata with which a restored cluster begins: that of a rebuilt quorum, with the replicas on the new brokers.

use dohle_controller::replica_placement::{Candidate, place};
use dohle_controller::{RebuildOptions, rebuilt_image};
use dohle_metadata::features::has_bucket_guards;
use dohle_metadata::founding::{Founding, FoundingKind};
use dohle_metadata::remote_storage::new_bucket_record;
use dohle_metadata::{BucketClaim, ConfigResource, Image, TopicImage};
use dohle_model::{BrokerId, DirectoryId};
use dohle_protocol::records::metadata::{
    ConfigRecord, MetadataRecord, PartitionRecord, ProducerIdsRecord,
};
use dohle_seams::{Environment, RandomnessExt};

use super::{Request, Restored, WRITTEN_TOPICS};

/// A cluster may upload records and die before its first backup. The next one has to begin above its producers.
const PRODUCER_IDS_PER_GENERATION: i64 = 1_000_000_000_000;

/// The number of replicas that a topic has once its reassignments are complete.
pub(super) fn replication_factor(topic: &TopicImage) -> usize {
    topic
        .partitions()
        .map(|(_, it)| it.replicas.len() - it.removing_replicas.len())
        .fold(1, usize::max)
}

pub(super) fn restored_image(
    restored: &Restored,
    request: &Request,
    claim: &BucketClaim,
    environment: &Environment,
) -> anyhow::Result<Image> {
    let plan = &restored.plan;
    let randomness = &*environment.randomness;
    let id = randomness.uuid();
    let mut records = plan.image.to_records();
    let margin = PRODUCER_IDS_PER_GENERATION.saturating_mul(i64::from(claim.generation) + 1);
    let next_producer_id = plan.image.next_producer_id().saturating_add(margin);
    records.extend([
        ProducerIdsRecord {
            broker_id: -1,
            broker_epoch: -1,
            next_producer_id,
        }
        .into(),
        // It is its own origin, and so replaces no other quorum.
        Founding {
            id,
            kind: FoundingKind::New,
        }
        .to_record(),
        claim.to_record(),
    ]);

    records.extend(plan.kept_defaults.iter().map(default_record));

    // All nodes are new, so none keeps the controller from raising the level of the guards.
    if !has_bucket_guards(&plan.image) && !claim.is_read_only {
        records.push(new_bucket_record(true));
    }

    let stale = Image::from_records(plan.image.metadata_offset(), &records)?;
    let stored_epoch = plan
        .partitions
        .values()
        .map(|survey| survey.leader_epoch.0)
        .fold(0, i32::max);
    let now_ms = environment.clock.now_ms();

    // The new cluster shares no replica with another one, so neither its node nor the age of the backup matters.
    let options = RebuildOptions {
        id,
        node_id: 0,
        quorum_epoch: stored_epoch,
        changed_at_ms: now_ms,
        now_ms,
    };

    let rebuilt = rebuilt_image(&stale, options)?;
    let epoch = rebuilt
        .founding()
        .and_then(Founding::rebuild)
        .map_or(0, |rebuild| rebuild.leader_epoch.0);

    records = rebuilt.to_records();
    records.retain(|record| !matches!(record, MetadataRecord::Partition(_)));

    let brokers = Vec::from_iter(request.brokers.iter().cloned().map(|(id, rack)| Candidate {
        id,
        rack,
        fenced: false,
    }));

    for topic in plan.image.topics() {
        let count = usize::try_from(plan.partition_count(topic))?;
        let factor = replication_factor(topic);
        for (partition_id, mut replicas) in (0..).zip(place(
            &brokers,
            count,
            factor.min(brokers.len()),
            randomness,
        )?) {
            let (first_leader, directory) = if WRITTEN_TOPICS.contains(&topic.name.as_str()) {
                include(&mut replicas, restored.offsets_broker, &brokers);
                (restored.offsets_broker, restored.offsets_directory)
            } else {
                (replicas[0], DirectoryId::UNASSIGNED)
            };

            let directory_of = |id: &BrokerId| {
                if *id == first_leader {
                    directory
                } else {
                    DirectoryId::UNASSIGNED
                }
            };

            records.push(MetadataRecord::from(PartitionRecord {
                partition_id,
                topic_id: topic.id.0,
                replicas: replicas.iter().map(|id| id.0).collect(),
                directories: replicas.iter().map(|id| directory_of(id).0).collect(),
                leader: -1,
                leader_epoch: epoch,
                partition_epoch: epoch,
                // The first election waits for this broker, with this directory.
                last_known_elr: Some(vec![first_leader.0]),
                ..PartitionRecord::default()
            }));
        }
    }

    Ok(Image::from_records(rebuilt.metadata_offset(), &records)?)
}

/// The record that sets a dynamic default of the cluster.
fn default_record((name, value): &(&str, i64)) -> MetadataRecord {
    let (resource_type, resource_name) = ConfigResource::Broker(None).type_and_name();
    ConfigRecord {
        resource_type,
        resource_name,
        name: (*name).to_owned(),
        value: Some(value.to_string()),
    }
    .into()
}

/// Makes a broker one of the replicas, in place of the last one in its rack, or else of the last one.
fn include(replicas: &mut [BrokerId], broker: BrokerId, brokers: &[Candidate]) {
    let rack = |id: BrokerId| brokers.iter().find(|it| it.id == id).map(|it| &it.rack);

    if !replicas.contains(&broker) {
        replicas[replicas
            .iter()
            .rposition(|id| rack(*id) == rack(broker))
            .unwrap_or(replicas.len() - 1)] = broker;
    }
}
