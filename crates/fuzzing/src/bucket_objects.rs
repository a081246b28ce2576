//! The manifests, indexes and tails of tiered storage. The input gets a right checksum, to reach the decoders.

use dohle_model::{LeaderEpoch, Offset, PartitionIndex, TopicId, Uuid};
use dohle_tiering::encoding::{seal, unseal};
use dohle_tiering::{ChunkEntry, Manifest, RemoteSegment, SegmentId, SegmentIndex, Tail};

/// Runs the target. Whatever decodes must come back from its encoding, and must be usable.
pub fn run(data: &[u8]) {
    let kinds = [Manifest::KIND, Manifest::KIND_OF_BACKUP];
    for manifest in kinds
        .into_iter()
        .filter_map(|kind| Manifest::decode(&seal(kind, data)))
    {
        assert!(manifest.restorable_end() <= manifest.summary().offsets.end);
        assert_eq!(Manifest::decode(&manifest.encode()), Some(manifest));
    }

    if let Some(index) = SegmentIndex::decode(&seal(SegmentIndex::KIND, data)) {
        assert_eq!(SegmentIndex::decode(&index.encode()), Some(index));
    }

    if let Some(tails) = Tail::decode_all(&seal(Tail::KIND, data)) {
        assert_eq!(Tail::decode_all(&Tail::encode_all(&tails)), Some(tails));
    }
}

/// One object of each kind.
#[must_use]
pub fn seeds() -> Vec<Vec<u8>> {
    let offsets = Offset(5)..Offset(1 << 33);
    let epochs = vec![(LeaderEpoch(1), Offset(5))];
    let id = SegmentId {
        base_offset: offsets.start,
        leader_epoch: LeaderEpoch(1),
        attempt: 7,
    };
    let segment = RemoteSegment {
        id,
        stored_end: offsets.end,
        offsets: offsets.clone(),
        newest_ms: 9,
        stored_bytes: 99,
    };

    let chunks = vec![ChunkEntry {
        offsets: offsets.clone(),
        data_end: offsets.end,
        max_timestamp: 9,
        size_bytes: 99,
        checksum: 1,
    }];

    let index = SegmentIndex {
        chunks,
        aborted: Vec::new(),
        last_stable_offset: offsets.end,
    };

    let tail = Tail {
        partition: (TopicId(Uuid([7; 16])), PartitionIndex(3)),
        leader_epoch: LeaderEpoch(1),
        offsets: offsets.clone(),
        epochs: epochs.clone(),
        last_stable_offset: offsets.end,
        newest_ms: 9,
        size_bytes: 7,
        batches: "batches".into(),
    };

    let set_aside = vec![(segment.clone(), epochs.clone())];
    let manifest = Manifest {
        offsets,
        epochs,
        segments: vec![segment],
        set_aside,
        ..Manifest::default()
    };

    let objects = [
        (Manifest::KIND, manifest.encode()),
        (SegmentIndex::KIND, index.encode()),
        (Tail::KIND, Tail::encode_all(&[tail])),
    ];

    objects
        .iter()
        .map(|(kind, bytes)| unseal(*kind, bytes).expect("just sealed").to_vec())
        .collect()
}
