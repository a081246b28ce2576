//! Writes the log directories of a node of the restored cluster.
//!
//! The `meta.properties` of the metadata's directory comes last, and the node does not start without it. Until then, a
//! file marks each directory, so that a repetition may remove what an interrupted run has written.

use std::collections::BTreeMap;
use std::io;
use std::path::Path;
use std::sync::Arc;

use anyhow::{Context, ensure};
use bytes::Bytes;
use dohle_config::ServerConfig;
use dohle_group_coordinator::SavedOffsets;
use dohle_log::{LogDirectory, MetaProperties};
use dohle_metadata::{Image, TopicImage};
use dohle_model::{DirectoryId, PartitionIndex, TopicId};
use dohle_protocol::record_batch::{BatchBuilder, BatchHeader};
use dohle_quorum::{METADATA_FOLDER, NewCluster, Recovery, StoppedNode};
use dohle_seams::{DiskLock, Environment, RandomnessExt};
use dohle_share_coordinator::{SharePartitionKey, restored_record};

use super::{OFFSETS_TOPIC, Plan, SHARE_STATE_TOPIC, WRITTEN_TOPICS};
use crate::{OpenStore, log_directories};

const UNFINISHED: &str = "unfinished-restore";
const META_PROPERTIES: &str = "meta.properties";
/// A batch of offsets ends once it has this size.
const BATCH_BYTES: usize = 64 * 1024;

/// A node that has never run.
pub struct NewNode<'a> {
    /// The node's disk, clock and randomness.
    pub environment: &'a Environment,
    /// The settings of the node.
    pub config: &'a ServerConfig,
    /// Opens the store of a controller.
    pub open_store: OpenStore<'a>,
}

impl NewNode<'_> {
    fn has(&self, directory: &Path, name: &str) -> anyhow::Result<bool> {
        let facts = self.environment.disk.facts(&directory.join(name));
        Ok(facts
            .with_context(|| format!("cannot read {}", directory.display()))?
            .is_some())
    }

    /// Refuses log directories that are in use. Changes nothing.
    pub(super) fn check_empty(&self) -> anyhow::Result<()> {
        let last = &self.config.metadata_log_dir;
        let is_interrupted = self.has(last, UNFINISHED)? && !self.has(last, META_PROPERTIES)?;
        for path in log_directories::paths(self.config) {
            if !(is_interrupted && self.has(&path, UNFINISHED)?) {
                ensure!(
                    !self.has(&path, META_PROPERTIES)?,
                    "{} is formatted already, and a restore overwrites no node: set log.dirs to empty folders",
                    path.display()
                );

                log_directories::check_unowned(&*self.environment.disk, &path)?;
            }
        }

        Ok(())
    }

    /// Marks the log directories, which also shows that they can be written. The locks keep a second restore out.
    pub(super) fn prepare(&self) -> anyhow::Result<Vec<Box<dyn DiskLock>>> {
        self.check_empty()?;

        let disk = &self.environment.disk;
        let prepare = |path: &Path| -> io::Result<_> {
            disk.create_directories(path)?;

            if disk.facts(&path.join(UNFINISHED))?.is_none() {
                disk.replace_file(&path.join(UNFINISHED), b"")?;
            }

            let lock = disk.lock(&path.join(UNFINISHED))?;

            for entry in disk.list(path)? {
                if entry.name == META_PROPERTIES {
                    disk.remove_file(&path.join(entry.name))?;
                } else if entry.is_directory
                    && (entry.name == METADATA_FOLDER || is_of_offsets(&entry.name))
                {
                    disk.remove_directory_all(&path.join(entry.name))?;
                }
            }

            disk.sync_directory(path)?;
            Ok(lock)
        };

        let paths = log_directories::paths(self.config);
        paths
            .iter()
            .map(|path| prepare(path).with_context(|| format!("cannot prepare {}", path.display())))
            .collect()
    }

    /// Fills the prepared directories. A controller with an `image` founds the quorum, and one without joins it.
    pub(super) fn write(
        &self,
        cluster_id: &str,
        image: Option<Image>,
        offsets: Option<(&Plan, DirectoryId)>,
    ) -> anyhow::Result<()> {
        let Environment {
            disk,
            randomness,
            clock,
            ..
        } = self.environment;

        let config = self.config;
        let first = config.log_dirs.first().context("log.dirs is empty")?;
        let last = &config.metadata_log_dir;

        if let Some((plan, _)) = offsets {
            self.write_offsets(plan, first)
                .with_context(|| format!("cannot write to {}", first.display()))?;
        }

        let meta_of = |path: &Path| MetaProperties {
            cluster_id: cluster_id.to_owned(),
            node_id: config.node_id.0,
            directory_id: match offsets {
                Some((_, directory_id)) if path == first => directory_id,
                _ => DirectoryId(randomness.uuid()),
            },
        };

        let paths = log_directories::paths(config);
        for path in paths.iter().filter(|path| *path != last) {
            LogDirectory::format(&**disk, path, &meta_of(path))?;
        }

        let node = StoppedNode {
            disk: Arc::clone(disk),
            directory: last.clone(),
            cluster_id: cluster_id.to_owned(),
        };
        let meta = meta_of(last);

        if let Some(image) = image {
            Recovery::found((&node, config, meta.directory_id), image, clock.now_ms())
                .carry_out(self.open_store)?;
        } else if config.roles.controller {
            Recovery::join(&node, config)?.carry_out(self.open_store)?;
        } else {
            // The node does not found a quorum if it becomes a controller later.
            let mut bootstrap = NewCluster::default();
            bootstrap.set_founders(Vec::new());
            bootstrap
                .write_for_broker(&**disk, last)
                .with_context(|| format!("cannot format {}", last.display()))?;
        }

        LogDirectory::format(&**disk, last, &meta)?;

        for path in &paths {
            let removed = disk
                .remove_file(&path.join(UNFINISHED))
                .and_then(|()| disk.sync_directory(path));
            removed.with_context(|| {
                format!(
                    "the node is ready, but {UNFINISHED} is left in {}",
                    path.display()
                )
            })?;
        }

        Ok(())
    }

    fn write_offsets(&self, plan: &Plan, directory: &Path) -> anyhow::Result<()> {
        let now_ms = self.environment.clock.now_ms();

        if let Some(topic) = plan.image.topic(OFFSETS_TOPIC) {
            for (index, (_, saved)) in &plan.offsets {
                let segment = segment(SavedOffsets::to_records(saved, now_ms), now_ms)?;
                self.write_partition(directory, topic, *index, &segment)?;
            }
        }

        if let Some(topic) = plan.image.topic(SHARE_STATE_TOPIC) {
            let count = i32::try_from(topic.partition_count())?;
            for (index, records) in share_states(plan, count, now_ms) {
                self.write_partition(directory, topic, index, &segment(records, now_ms)?)?;
            }
        }

        Ok(self.environment.disk.sync_directory(directory)?)
    }

    /// Writes the only segment of a partition. The broker adds indexes and epochs, as it does after a crash.
    fn write_partition(
        &self,
        directory: &Path,
        topic: &TopicImage,
        index: i32,
        segment: &[u8],
    ) -> io::Result<()> {
        let disk = &self.environment.disk;
        let folder = directory.join(format!("{}-{index}", topic.name));
        let metadata = format!("version: 0\ntopic_id: {}\n", topic.id);

        disk.create_directories(&folder)?;
        disk.replace_file(&folder.join("partition.metadata"), metadata.as_bytes())?;
        disk.replace_file(&folder.join(format!("{:020}.log", 0)), segment)
    }
}

fn is_of_offsets(folder: &str) -> bool {
    folder.rsplit_once('-').is_some_and(|(topic, index)| {
        WRITTEN_TOPICS.contains(&topic) && index.parse::<u32>().is_ok()
    })
}

/// The keys and values for each of the `count` partitions of `__share_group_state`.
fn share_states(plan: &Plan, count: i32, now_ms: i64) -> BTreeMap<i32, Vec<(Bytes, Bytes)>> {
    let mut records = BTreeMap::from_iter((0..count).map(|index| (index, Vec::new())));
    let topics = plan.offsets.values().flat_map(|(_, saved)| saved);

    for topic in topics.filter(|it| it.is_share) {
        for saved in &topic.partitions {
            let index = PartitionIndex(saved.partition);
            let key = SharePartitionKey::new(&*topic.group_id, TopicId(saved.topic_id), index);
            let of_partition = records.entry(key.state_partition(count)).or_default();
            of_partition.push(restored_record(key, saved.offset, now_ms));
        }
    }

    records
}

fn segment(
    records: impl IntoIterator<Item = (Bytes, Bytes)>,
    now_ms: i64,
) -> anyhow::Result<Vec<u8>> {
    let mut records = (0..).zip(records).peekable();
    let mut bytes = Vec::new();
    while let Some(&(base_offset, _)) = records.peek() {
        let mut batch = BatchBuilder::default();
        while let Some((_, (key, value))) = records.next_if(|_| batch.size_bytes() < BATCH_BYTES) {
            batch.record(now_ms, Some(&key), Some(&value), &[]);
        }

        let batch = batch.build();
        bytes.extend(BatchHeader::decode(&batch)?.patched_prefix(base_offset, 0));
        bytes.extend(&batch[BatchHeader::PREFIX_BYTES..]);
    }

    Ok(bytes)
}
