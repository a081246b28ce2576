//! Damages the only replica of a batch that the mirror has yet to copy. The mirror must neither copy a record to a
//! wrong offset, nor pass over one until the operator has let it.

use dohle_protocol::mirrors::{MirrorFailureCause, MirrorOperation};
use dohle_protocol::record_batch::BatchHeader;

use crate::site::damage::Wound;
use crate::site::{Partition, Site, until, wait_for};
use crate::stage::Stage;

/// The mirror includes it from its beginning.
pub(super) const TOPIC: &str = "wounded";
const PARTITION: Partition = (TOPIC, 0);
const VALUES: [&str; 8] = ["a", "b", "c", "d", "e", "f", "g", "h"];
/// The number of values that are copied before the damage.
const COPIED: usize = 2;

pub(super) async fn damage_source(stage: &Stage<'_>) {
    let source = stage.home();
    let mirror = stage.standby().expect("a mirror runs");
    let policy = source.pick(&["delete", "compact"]);
    let segment_ms = source.pick(&["1", "3600000"]);
    let settings = [
        ("cleanup.policy", policy),
        ("segment.ms", segment_ms),
        ("min.compaction.lag.ms", "3600000"),
        ("min.insync.replicas", "1"),
    ];

    source.create_topic(TOPIC, 1, &settings).await;

    let node = source.any_node();
    source.place(PARTITION, &[node.into()]).await;
    source.write(PARTITION, &VALUES[..COPIED]).await;
    mirror.wait_for_copy(source, PARTITION).await;

    // A first copy takes the gaps of its source.
    mirror
        .wait_for_topics(|topic| topic.name != TOPIC || topic.has_caught_up)
        .await;
    mirror.pause_mirror().await;
    source.write(PARTITION, &VALUES[COPIED..]).await;

    let written = source.read(PARTITION).await;

    stage.has_had_damage.set(true);

    let batches = source.stored_batches(node, PARTITION);
    // Nothing tells a wrong offset or epoch in the last batch from a right one.
    let batch = source.pick(&batches[COPIED..batches.len() - 1]);
    let size = source.pick(&[16, BatchHeader::SIZE_BYTES, batch.bytes.len()]);
    source.wound(
        node,
        &batch,
        Wound::Flip(usize::try_from(source.below(size as u64)).unwrap()),
    );

    // The source then leaves a gap without an error, as Kafka does at once. In a compacted topic, that proves nothing.
    if policy == "delete" && source.one_in(3) {
        source.count(
            "batches hidden by a mirror's source",
            accept_losses(source, node).await,
        );
    }

    mirror.resume().await;

    let mut may_skip = false;
    let copy = until(async || {
        let topics = mirror.describe().await.topics;
        for partition in topics
            .iter()
            .filter(|topic| topic.name == TOPIC)
            .flat_map(|topic| &topic.partitions)
        {
            if partition.failure_cause != 0 {
                assert_eq!(
                    partition.failure_cause,
                    MirrorFailureCause::Damaged.code(),
                    "{partition:?}"
                );

                // A request that has timed out may have taken effect.
                may_skip = true;
                let _ = mirror.try_to(MirrorOperation::Recover).await;
            } else if partition
                .problem
                .as_ref()
                .is_some_and(|problem| problem.contains("CORRUPT_MESSAGE"))
            {
                may_skip |= accept_losses(source, node).await && policy == "compact";
            }
        }

        let copy = mirror.read(PARTITION).await;
        if copy.end >= written.end {
            Ok(copy)
        } else {
            Err((copy, topics))
        }
    });

    let copy = copy.await;
    for (offset, entry) in &copy.entries {
        let original = written.entries.get(offset).and_then(|entry| entry.value());
        assert!(
            entry.value().is_none() || entry.value() == original,
            "1: {entry:?} is copied to {offset}"
        );
    }

    let is_copied = |offset: &i64| {
        copy.entries
            .get(offset)
            .is_some_and(|entry| entry.value().is_some())
    };

    for offset in written.entries.keys().filter(|offset| !is_copied(offset)) {
        assert!(may_skip, "1: the mirror has passed over {offset} by itself");
        assert!(
            batch.offsets.contains(offset),
            "1: a recovery from {batch:?} has skipped the intact {offset}"
        );

        mirror.count("damaged batches skipped by a mirror", 1);
    }

    accept_losses(source, node).await;
}

/// Lets a node give up what it finds damaged. Returns whether there was anything.
async fn accept_losses(site: &Site<'_>, node: u8) -> bool {
    site.check_now(node, TOPIC).await;

    let report = wait_for(
        async || site.damage_of(node).await,
        |it| it.damage.iter().all(|entry| entry.is_lost),
    )
    .await;

    for lost in &report.damage {
        site.accept_loss(node, lost, false).await.unwrap();
    }

    !report.damage.is_empty()
}
