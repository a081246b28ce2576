//! Damages the files of replicas, and asks the brokers what they have noticed.

use std::ops::Range;
use std::path::PathBuf;

use dohle_protocol::messages::describe_damage_response::DamageEntry;
use dohle_protocol::messages::{
    AcceptLossRequest, CheckReplicasRequest, DescribeDamageRequest, DescribeDamageResponse,
};
use dohle_protocol::record_batch::BatchHeader;
use dohle_seams::{Disk, OpenMode};

use super::{Answer, Partition, Site, succeeded, until, wait_for};

/// A batch on a disk.
#[derive(Clone, Debug)]
pub(crate) struct StoredBatch {
    pub(crate) path: PathBuf,
    pub(crate) bytes: Range<usize>,
    pub(crate) offsets: Range<i64>,
    pub(crate) epoch: i32,
}

/// What happens to a batch, and with it perhaps to others.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Wound {
    /// A bit flips in the byte at this position of the batch.
    Flip(usize),
    /// The segment's file ends at this position of the batch.
    Cut(usize),
    /// The `.log` file of its segment is removed.
    LostFile,
    /// All files of its segment are.
    LostSegment,
    /// The index of aborted transactions of its segment is, if there is one.
    LostAborted,
    /// A bit flips in this file of its segment, if that has any bytes.
    FlipIndex(&'static str),
    LostFolder,
}

impl Site<'_> {
    /// The batches of a replica, which must be intact.
    pub(crate) fn stored_batches(&self, node: u8, partition: Partition) -> Vec<StoredBatch> {
        let mut batches = Vec::new();
        for path in self.segments(node, partition) {
            let bytes = self
                .world()
                .disk(self.machine(node))
                .read_to_end(&path)
                .unwrap();

            let mut start = 0;
            while let Ok(Some(header)) = BatchHeader::decode_complete(&bytes[start..]) {
                let end = start + header.size_bytes();
                let offsets = header.base_offset..header.last_offset() + 1;
                let epoch = header.partition_leader_epoch;
                batches.push(StoredBatch {
                    path: path.clone(),
                    bytes: start..end,
                    offsets,
                    epoch,
                });

                start = end;
            }
        }

        batches
    }

    pub(crate) fn wound(&self, node: u8, batch: &StoredBatch, wound: Wound) {
        tracing::info!(node, ?batch, ?wound, "damaging");

        let disk = self.world().disk(self.machine(node)).clone();
        let folder = batch.path.parent().unwrap();
        let remove = |suffixes: &[&str]| {
            suffixes
                .iter()
                .for_each(|it| drop(disk.remove_file(&batch.path.with_extension(it))))
        };

        match wound {
            Wound::Flip(at) => disk.flip_bit(&batch.path, batch.bytes.start + at),
            Wound::Cut(at) => {
                let file = disk.open(&batch.path, OpenMode::ReadWrite).unwrap();
                file.set_size((batch.bytes.start + at) as u64).unwrap();
                file.sync().unwrap();
            }
            Wound::LostFile => remove(&["log"]),
            Wound::LostSegment => remove(&["log", "index", "timeindex", "txnindex", "snapshot"]),
            Wound::LostAborted => remove(&["txnindex"]),
            Wound::FlipIndex(suffix) => {
                let path = batch.path.with_extension(suffix);
                let bytes = disk.read_to_end(&path).unwrap_or_default();

                // The index of the active segment ends with unused space.
                if let Some(last) = bytes.iter().rposition(|byte| *byte != 0) {
                    disk.flip_bit(&path, usize::try_from(self.below(last as u64 + 1)).unwrap());
                }
            }
            #[expect(clippy::disallowed_methods, reason = "the folder is lost")]
            Wound::LostFolder => return disk.remove_directory_all(folder).unwrap(),
        }

        disk.sync_directory(folder).unwrap();
    }

    /// Damages the batch with an offset.
    pub(crate) fn wound_at(&self, node: u8, partition: Partition, offset: i64, wound: Wound) {
        let batch = self
            .stored_batches(node, partition)
            .into_iter()
            .find(|batch| batch.offsets.contains(&offset));
        self.wound(node, &batch.unwrap(), wound);
    }

    pub(crate) async fn damage_of(&self, node: u8) -> DescribeDamageResponse {
        let response = until(async || {
            self.call(node, 0, &DescribeDamageRequest { topic_name: None })
                .await
        })
        .await;
        assert_eq!(response.error_code, 0);

        response
    }

    /// Has a node verify its replicas of a topic.
    pub(crate) async fn begin_check(&self, node: u8, topic: &str) {
        let request = CheckReplicasRequest {
            topic_name: topic.to_owned(),
            partition_index: -1,
        };
        until(async || succeeded(self.call(node, 0, &request).await?.error_code)).await;
    }

    /// Also waits until it has.
    pub(crate) async fn check_now(&self, node: u8, topic: &str) {
        self.begin_check(node, topic).await;
        wait_for(
            async || self.damage_of(node).await,
            |it| it.pending_checks == 0,
        )
        .await;
    }

    /// Waits until no node knows of any damage.
    pub(crate) async fn wait_for_repairs(&self) {
        for node in self.nodes() {
            wait_for(
                async || (node, self.damage_of(node).await),
                |(_, it)| it.damage.is_empty(),
            )
            .await;
        }
    }

    /// Waits until a node reports one range of records, and counts it as lost.
    pub(crate) async fn wait_for_loss(&self, node: u8) -> DamageEntry {
        let is_lost =
            |it: &DescribeDamageResponse| matches!(&it.damage[..], [entry] if entry.is_lost);
        wait_for(async || self.damage_of(node).await, is_lost)
            .await
            .damage
            .remove(0)
    }

    pub(crate) async fn accept_loss(
        &self,
        node: u8,
        lost: &DamageEntry,
        ignores_absent: bool,
    ) -> Answer<()> {
        let request = AcceptLossRequest {
            topic_name: lost.topic_name.clone(),
            partition_index: lost.partition_index,
            start_offset: lost.start_offset,
            end_offset: lost.end_offset,
            ignores_absent,
        };

        succeeded(self.call(node, 0, &request).await?.error_code)
    }

    /// Shuts a node down cleanly.
    pub(crate) async fn stop(&self, node: u8) {
        self.idle.borrow_mut().remove(&node);
        self.world().begin_stop(self.machine(node));
        wait_for(
            async || self.world().is_alive(self.machine(node)),
            |is_alive| !is_alive,
        )
        .await;
    }
}
