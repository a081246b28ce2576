//! Each replica compacts its log, and the logs that it has replaced go with their topic.

use std::collections::BTreeMap;

use dohle_protocol::messages::metadata_response::MetadataResponseTopic;
use dohle_protocol::record_batch::{BatchHeader, records};
use futures_util::future::join_all;
use tokio::time::{Instant, sleep};

use super::files::{Folder, FolderKind, log_in};
use super::{LOOK_INTERVAL, Progress, name_of};
use crate::ledger::LEDGER;
use crate::site::wait_for;

const BROKER_RESOURCE: i8 = 4;
const CLEANER_LIMIT: &str = "log.cleaner.io.max.bytes.per.second";
/// Each record seals the segment before it, so the second one replaces the first once there is a third.
const RECORDS: usize = 3;

/// The offset of a record whose key has a later record before the offset `end`.
fn replaced_offset(log: &Folder, end: i64) -> Option<i64> {
    let batches = log.live_segments().flat_map(|segment| &segment.batches);
    let with_keys = batches.filter(|batch| !BatchHeader::decode(batch).unwrap().is_control());
    let mut due = with_keys
        .flat_map(|batch| records(batch).unwrap())
        .take_while(|record| record.offset < end);

    let mut offsets = BTreeMap::new();
    due.find_map(|record| offsets.insert(record.key, record.offset))
}

impl Progress<'_> {
    /// At the rate of some scenarios, the cleaner would need minutes.
    pub(super) async fn lift_cleaner_limit(self) {
        if self.stage.scenario.properties.contains_key(CLEANER_LIMIT) {
            let site = self.site;
            let lift = async || {
                site.ask_any(async |it| {
                    it.set_config(BROKER_RESOURCE, "", CLEANER_LIMIT, "1e12")
                        .await
                })
                .await
            };

            wait_for(lift, |answer| *answer == Ok(None)).await.unwrap();
        }
    }

    /// Makes all records of a topic due for compaction, and waits until each replica has one for each key.
    pub(super) async fn check_compaction(self, topic: &MetadataResponseTopic) {
        let name = name_of(topic);
        self.site
            .configure(
                name,
                &[
                    ("min.cleanable.dirty.ratio", "0"),
                    ("min.compaction.lag.ms", "0"),
                ],
            )
            .await;

        if !topic.is_internal {
            self.site.configure(name, &[("segment.ms", "1")]).await;
            for _ in 0..RECORDS {
                sleep(LOOK_INTERVAL).await;
                self.check_writes(topic).await;
            }
        }

        let partitions = topic
            .partitions
            .iter()
            .map(|partition| partition.partition_index);
        join_all(partitions.map(|index| self.wait_for_compaction(name, index))).await;

        if name == LEDGER {
            self.check_deletion(topic).await;
        }
    }

    /// A follower learns with its next fetch that the records are committed. The cleaner may have just begun its pause,
    /// and on a leader it waits for the backup.
    async fn wait_for_compaction(self, topic: &str, index: i32) {
        let fetch = self.time("replica.fetch.wait.max.ms");
        let limit = fetch + self.upload_max() + self.time("log.cleaner.backoff.ms") + self.slack();
        let started = Instant::now();

        // Coordinators go on writing, and the segments that they seal later are not due yet.
        let sealed_end = |node: u8| {
            log_in(&self.folders(node, topic, index))?
                .base_offsets
                .last()
                .copied()
        };

        let sealed_ends: Vec<_> = self
            .site
            .nodes()
            .filter_map(|node| Some((node, sealed_end(node)?)))
            .collect();

        for (node, end) in sealed_ends {
            let find = || replaced_offset(log_in(&self.folders(node, topic, index))?, end);
            self.site.count("compactions awaited", find().is_some());

            while let Some(offset) = find() {
                let is_in_time = started.elapsed() <= limit;
                assert!(
                    is_in_time,
                    "node {node} keeps the replaced record {offset} of {topic}-{index} for {limit:?}"
                );

                sleep(LOOK_INTERVAL).await;
            }
        }
    }

    /// Deletes a topic whose records never expire, and waits until no disk has a folder of it.
    async fn check_deletion(self, topic: &MetadataResponseTopic) {
        let name = name_of(topic);
        let folders = |node: u8| -> Vec<_> {
            topic
                .partitions
                .iter()
                .flat_map(|it| self.folders(node, name, it.partition_index))
                .collect()
        };

        let set_aside = self
            .site
            .nodes()
            .flat_map(folders)
            .filter(|folder| matches!(folder.kind, FolderKind::SetAside { .. }));
        self.site
            .count("replaced logs of a deleted topic", set_aside.count());

        let delay = self.settings(name).await.file_delete_delay;

        if let Some(objects) = &self.site.objects {
            objects.exempt.set(Some(topic.topic_id));
        }

        self.site.delete_topic(name).await;

        let limit = self.time("log.retention.check.interval.ms") + delay + self.slack();
        let started = Instant::now();
        for node in self.site.nodes() {
            while let Some(Folder { path, .. }) = folders(node).first() {
                assert!(
                    started.elapsed() <= limit,
                    "node {node} keeps {path:?} of a deleted topic for {limit:?}"
                );
                sleep(LOOK_INTERVAL).await;
            }
        }
    }
}
