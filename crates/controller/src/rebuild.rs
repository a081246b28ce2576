//! The metadata with which a rebuilt quorum begins.
//!
//! The surviving metadata may be stale by any amount. So no replica counts as in sync, and every number that must not
//! be given out twice jumps. It jumps by a margin and by the age of the metadata, and at least to a value that grows
//! with the time. Both grow faster than any cluster counts. A second rebuild from the same old copy thus begins above
//! everything that the first has used.

use dohle_metadata::founding::{Founding, FoundingKind, Rebuild};
use dohle_metadata::{Image, ReplayError};
use dohle_model::{BrokerId, LeaderEpoch, Uuid};
use dohle_protocol::records::metadata::{
    MetadataRecord, PartitionRecord, ProducerIdsRecord, RegisterBrokerRecord,
    UnregisterBrokerRecord, UnregisterControllerRecord,
};

use crate::mirrors;

/// The beginning of 2026, from which the time counts.
const TIME_ORIGIN_MS: i64 = 1_767_225_600_000;
/// The highest time that counts. A wrong clock must not use up the epochs, which have 31 bits and count seconds.
const TIME_MAX_MS: i64 = 1000 << 30;
const EPOCH_MARGIN: i32 = 1_000_000;
/// The number of ranges in a round of epochs. Epochs count seconds, so two nodes that are rebuilt at once would take
/// the same one. Replicas with different records would then be mistaken for equal. So the epochs are dealt out in
/// ranges, and a rebuild begins with a range of its node. The number is a prime, so that ids like 100, 200 and 300 get
/// different ranges.
const EPOCH_RANGES: i64 = 7;
/// The number of epochs in a range: room for the elections of a second quorum until it is noticed. A longer round would
/// let a rebuild begin below one that has preceded it by minutes.
const EPOCHS_PER_RANGE: i64 = 10;
const OFFSET_MARGIN: i64 = 1_000_000_000;
/// The number of producer ids that each entry of the metadata may allocate.
const PRODUCER_IDS_PER_ENTRY: i64 = 1000;

/// Why metadata cannot be rebuilt.
#[derive(Debug, thiserror::Error)]
pub enum RebuildError {
    /// A number has no room for its jump.
    #[error("the epochs or ids of the metadata are used up")]
    Exhausted,
    /// The changed records make no image.
    #[error("the rebuilt metadata cannot be replayed: {0}")]
    Replay(#[from] ReplayError),
}

/// What a rebuild depends on besides the surviving metadata.
#[derive(Clone, Copy, Debug, Default)]
pub struct RebuildOptions {
    /// The id of the new founding.
    pub id: Uuid,
    /// The `node.id` of the first voter.
    pub node_id: i32,
    /// The highest epoch that the former quorum is known to have reached.
    pub quorum_epoch: i32,
    /// When the surviving metadata has last changed, in milliseconds since 1970. A time before 2026 counts as its
    /// beginning.
    pub changed_at_ms: i64,
    /// The present time, in the same form.
    pub now_ms: i64,
}

/// Rebuilds `stale` as a new founding.
///
/// # Errors
/// See [`RebuildError`].
pub fn rebuilt_image(stale: &Image, options: RebuildOptions) -> Result<Image, RebuildError> {
    let RebuildOptions {
        id,
        node_id,
        quorum_epoch,
        changed_at_ms,
        now_ms,
    } = options;

    let since_origin = |time_ms: i64| time_ms.saturating_sub(TIME_ORIGIN_MS).clamp(0, TIME_MAX_MS);
    let time_ms = since_origin(now_ms);

    // After an earlier rebuild, the numbers are ahead of the time. Only the age then separates two later rebuilds.
    let age_ms = (time_ms - since_origin(changed_at_ms)).max(0);
    let jump = |known: i64, margin: i64, least: i64| Some(known.checked_add(margin)?.max(least));

    let epochs = stale
        .partitions()
        .flat_map(|(.., it)| [it.leader_epoch.0, it.partition_epoch.0]);
    let known_epoch = epochs.fold(quorum_epoch, i32::max);
    let epoch = jump(
        known_epoch.into(),
        i64::from(EPOCH_MARGIN) + age_ms / 1000,
        time_ms / 1000,
    );
    let epoch = epoch.map(|least| next_range_start(least, node_id));
    let epoch = epoch
        .and_then(|epoch| i32::try_from(epoch).ok())
        .filter(|epoch| *epoch < i32::MAX - EPOCH_MARGIN);

    let offset = jump(
        stale.metadata_offset().max(stale.next_broker_epoch()),
        OFFSET_MARGIN + age_ms,
        time_ms,
    );

    let producer_id_margin = (OFFSET_MARGIN + age_ms) * PRODUCER_IDS_PER_ENTRY;
    let next_producer_id = jump(
        stale.next_producer_id(),
        producer_id_margin,
        time_ms * PRODUCER_IDS_PER_ENTRY,
    );

    let (Some(leader_epoch), Some(offset), Some(next_producer_id)) =
        (epoch.map(LeaderEpoch), offset, next_producer_id)
    else {
        return Err(RebuildError::Exhausted);
    };

    let mut records = stale.to_records();
    for record in &mut records {
        match record {
            MetadataRecord::RegisterBroker(broker) => {
                broker.fenced = true;
                broker.in_controlled_shutdown = false;
            }
            MetadataRecord::Partition(partition) => await_first_election(partition, leader_epoch),
            _ => {}
        }
    }

    records.extend(mirrors::pause_all(stale, now_ms));

    // Lost controllers would keep feature levels from rising. The others register again.
    records.extend(stale.controllers().map(|it| {
        UnregisterControllerRecord {
            controller_id: it.id,
        }
        .into()
    }));

    // Only a registration raises the next broker epoch.
    let broker_id = (0..i32::MAX)
        .find(|id| stale.broker(BrokerId(*id)).is_none())
        .ok_or(RebuildError::Exhausted)?;
    let broker_epoch = offset - 1;

    let origin = stale.founding().map_or(Uuid::ZERO, Founding::origin);
    records.extend([
        RegisterBrokerRecord {
            broker_id,
            broker_epoch,
            ..Default::default()
        }
        .into(),
        UnregisterBrokerRecord {
            broker_id,
            broker_epoch,
        }
        .into(),
        ProducerIdsRecord {
            broker_id: -1,
            broker_epoch: -1,
            next_producer_id,
        }
        .into(),
        Founding {
            id,
            kind: FoundingKind::Rebuilt(Rebuild {
                origin,
                offset,
                leader_epoch,
            }),
        }
        .to_record(),
    ]);

    Ok(Image::from_records(offset, &records)?)
}

/// The first epoch from `least` on with which a range of this node begins.
fn next_range_start(least: i64, node_id: i32) -> i64 {
    let start_in_round = i64::from(node_id) * EPOCHS_PER_RANGE;
    least + (start_in_round - least).rem_euclid(EPOCH_RANGES * EPOCHS_PER_RANGE)
}

/// Makes a partition wait for an election in which the logs of its replicas decide who leads.
pub(crate) fn await_first_election(partition: &mut PartitionRecord, epoch: LeaderEpoch) {
    partition.leader = -1;
    partition.leader_epoch = epoch.0;
    partition.partition_epoch = epoch.0;
    partition.isr.clear();
    partition.eligible_leader_replicas = None;
    partition.last_known_elr = Some(partition.replicas.clone());
}
