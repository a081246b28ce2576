//! The metadata with which a rebuilt quorum begins.
//!
//! The surviving metadata may be stale by any amount. So no replica counts as in sync, and every number that must not
//! be given out twice jumps. It jumps by a margin, and at least to a value that grows with the time faster than any
//! cluster counts. A second rebuild from the same old copy thus begins above everything that the first has used.

use dohle_metadata::founding::{Founding, FoundingKind, Rebuild};
use dohle_metadata::{Image, ReplayError};
use dohle_model::{BrokerId, LeaderEpoch, Uuid};
use dohle_protocol::records::metadata::{
    MetadataRecord, PartitionRecord, ProducerIdsRecord, RegisterBrokerRecord, UnregisterBrokerRecord,
    UnregisterControllerRecord,
};

use crate::mirrors;

/// The beginning of 2026, from which the time counts.
const TIME_ORIGIN_MS: i64 = 1_767_225_600_000;
/// A clock that is wrong must not use up the epochs, which have 31 bits and count seconds.
const TIME_MAX_MS: i64 = 1000 << 30;
const EPOCH_MARGIN: i32 = 1_000_000;
const OFFSET_MARGIN: i64 = 1_000_000_000;
/// Each entry of the metadata may allocate a block of so many producer ids.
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

/// Rebuilds `stale`, whose quorum had reached `quorum_epoch`, as the founding `id`.
///
/// # Errors
/// See [`RebuildError`].
pub fn rebuilt_image(stale: &Image, quorum_epoch: i32, id: Uuid, now_ms: i64) -> Result<Image, RebuildError> {
    let time_ms = now_ms.saturating_sub(TIME_ORIGIN_MS).clamp(0, TIME_MAX_MS);
    let jump = |known: i64, margin: i64, least: i64| Some(known.checked_add(margin)?.max(least));
    let epochs = stale.partitions().flat_map(|(.., it)| [it.leader_epoch.0, it.partition_epoch.0]);
    let epoch = jump(epochs.fold(quorum_epoch, i32::max).into(), EPOCH_MARGIN.into(), time_ms / 1000);
    let epoch = epoch.and_then(|epoch| i32::try_from(epoch).ok()).filter(|epoch| *epoch < i32::MAX - EPOCH_MARGIN);
    let offset = jump(stale.metadata_offset().max(stale.next_broker_epoch()), OFFSET_MARGIN, time_ms);
    let next_producer_id =
        jump(stale.next_producer_id(), OFFSET_MARGIN * PRODUCER_IDS_PER_ENTRY, time_ms * PRODUCER_IDS_PER_ENTRY);
    let (Some(leader_epoch), Some(offset), Some(next_producer_id)) = (epoch.map(LeaderEpoch), offset, next_producer_id)
    else {
        return Err(RebuildError::Exhausted);
    };

    let mut records = stale.to_records();
    for record in &mut records {
        match record {
            MetadataRecord::RegisterBroker(broker) => (broker.fenced, broker.in_controlled_shutdown) = (true, false),
            MetadataRecord::Partition(partition) => await_first_election(partition, leader_epoch),
            _ => {}
        }
    }
    records.extend(mirrors::pause_all(stale, now_ms));
    // Lost controllers would keep feature levels from rising. The others register again.
    records.extend(stale.controllers().map(|it| UnregisterControllerRecord { controller_id: it.id }.into()));
    // Only a registration raises the next broker epoch.
    let broker_id = (0..i32::MAX).find(|id| stale.broker(BrokerId(*id)).is_none()).ok_or(RebuildError::Exhausted)?;
    let broker_epoch = offset - 1;
    let origin = stale.founding().map_or(Uuid::ZERO, Founding::origin);
    records.extend([
        RegisterBrokerRecord { broker_id, broker_epoch, ..Default::default() }.into(),
        UnregisterBrokerRecord { broker_id, broker_epoch }.into(),
        ProducerIdsRecord { broker_id: -1, broker_epoch: -1, next_producer_id }.into(),
        Founding { id, kind: FoundingKind::Rebuilt(Rebuild { origin, offset, leader_epoch }) }.to_record(),
    ]);
    Ok(Image::from_records(offset, &records)?)
}

/// Leaves it to the logs of its replicas who leads a partition.
pub(crate) fn await_first_election(partition: &mut PartitionRecord, epoch: LeaderEpoch) {
    (partition.leader, partition.leader_epoch, partition.partition_epoch) = (-1, epoch.0, epoch.0);
    partition.isr.clear();
    partition.eligible_leader_replicas = None;
    partition.last_known_elr = Some(partition.replicas.clone());
}
