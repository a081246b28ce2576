//! Expired records leave every disk: those of the leader, those of the followers, and the folders beside their logs.
//!
//! The segments of the leader decide what has expired, because those of a follower may end at other offsets.

use std::collections::BTreeMap;
use std::convert::Infallible;
use std::time::Duration;

use dohle_protocol::messages::metadata_response::MetadataResponseTopic;
use futures_util::future::join_all;
use tokio::time::{Instant, sleep};

use super::files::{Folder, FolderKind, log_in};
use super::{LOOK_INTERVAL, Progress, TopicSettings, name_of};
use crate::archive;
use crate::stage::Stage;

/// The retention that all topics get in the end. It must not be below the local retention of a tiered topic.
const LAST_RETENTION: Duration = Duration::from_secs(1);
/// The minimum ISR of all topics. With fewer replicas in the ISR, the last records may be uncommitted.
const MIN_ISR: usize = 2;

/// All that the expiry of a partition depends on. The bound begins again whenever this changes.
#[derive(Debug, PartialEq, Eq)]
struct Situation {
    leader: u8,
    /// The running nodes that are in the ISR, or have no replica.
    nodes: Vec<u8>,
    /// As the leader knows them.
    settings: TopicSettings,
}

/// Expired records on a disk.
#[derive(Debug, PartialEq, Eq, PartialOrd, Ord)]
enum Leftover {
    /// A segment by its folder and its base offset, so that it stays the same when its file is renamed.
    Segment {
        node: u8,
        folder: String,
        base_offset: i64,
    },
    SetAside {
        node: u8,
        folder: String,
    },
}

/// Watches one partition.
struct Expiry<'a> {
    progress: Progress<'a>,
    topic: &'a str,
    index: i32,
    /// `None` while the partition is too disturbed for any promise.
    situation: Option<Situation>,
    /// When each leftover was first seen in this situation.
    leftovers: BTreeMap<Leftover, Instant>,
}

/// Watches the archive of a routine scenario. Never ends.
pub(crate) async fn watch_expiry(stage: &Stage<'_>) -> Infallible {
    let progress = Progress {
        stage,
        site: stage.main(),
    };
    let mut watched = archive::PARTITIONS.map(|(topic, index)| Expiry::new(progress, topic, index));
    loop {
        for expiry in &mut watched {
            let freed_count = expiry.look().await;
            progress
                .site
                .count("expired segments freed during routine work", freed_count);
        }

        sleep(LOOK_INTERVAL).await;
    }
}

impl Progress<'_> {
    /// Lowers the retention of a topic, and waits until no disk has its expired records.
    pub(super) async fn check_expiry(self, topic: &MetadataResponseTopic) {
        let name = name_of(topic);
        let may_change_bucket =
            self.site.index == self.stage.owner.get() && !self.stage.has_stale_limits.get();
        if self.settings(name).await.is_tiered && !may_change_bucket {
            return;
        }

        let last_write = Instant::now();
        let retention_ms = i64::try_from(LAST_RETENTION.as_millis()).unwrap();
        self.site
            .configure(name, &[("retention.ms", &retention_ms.to_string())])
            .await;

        let partitions = topic.partitions.iter().map(async |partition| {
            let mut expiry = Expiry::new(self, name, partition.partition_index);
            loop {
                let has_all_expired = last_write.elapsed() > LAST_RETENTION;
                self.site
                    .count("expired segments freed in the end", expiry.look().await);

                if has_all_expired && expiry.is_done_with(retention_ms) {
                    return;
                }

                sleep(LOOK_INTERVAL).await;
            }
        });

        join_all(partitions).await;
    }

    /// The time by which records expire on a node: the earlier of its own and the right one.
    fn expiry_time_ms(self, node: u8) -> i64 {
        let error_ms = self.site.world().clock_error_ms(self.site.machine(node));
        self.site.now_ms() + error_ms.min(0)
    }
}

impl<'a> Expiry<'a> {
    fn new(progress: Progress<'a>, topic: &'a str, index: i32) -> Self {
        Self {
            progress,
            topic,
            index,
            situation: None,
            leftovers: BTreeMap::new(),
        }
    }

    /// Whether the last look has found this retention in force, and nothing left on any disk.
    fn is_done_with(&self, retention_ms: i64) -> bool {
        let Some(Situation {
            nodes, settings, ..
        }) = &self.situation
        else {
            return false;
        };

        let has_all_nodes = nodes.len() == usize::from(self.progress.site.layout.nodes);
        has_all_nodes && settings.retention_ms == Some(retention_ms) && self.leftovers.is_empty()
    }

    /// Panics if expired records have stayed for too long. Returns how many leftovers have gone since the last look.
    async fn look(&mut self) -> usize {
        let situation = self.find_situation().await;
        if situation != self.situation {
            self.situation = situation;
            self.leftovers.clear();
        }

        let Some(situation) = &self.situation else {
            return 0;
        };

        let found = self.find_leftovers(situation);
        let freed_count = self
            .leftovers
            .extract_if(.., |leftover, _| !found.contains(leftover))
            .count();

        for leftover in found {
            self.leftovers.entry(leftover).or_insert_with(Instant::now);
        }

        let limit = self.limit(&situation.settings);
        // Each kind has an assertion of its own, so that shrinking keeps the kind of a failure.
        match self
            .leftovers
            .iter()
            .find(|(_, since)| since.elapsed() > limit)
        {
            None => freed_count,
            Some((
                Leftover::Segment {
                    node,
                    folder,
                    base_offset,
                },
                _,
            )) if *node == situation.leader => {
                panic!(
                    "the leader keeps the expired segment {base_offset} in {folder} for {limit:?}: {situation:?}"
                )
            }
            Some((
                Leftover::Segment {
                    node,
                    folder,
                    base_offset,
                },
                _,
            )) => {
                panic!(
                    "node {node} keeps the expired segment {base_offset} in {folder} for {limit:?}: {situation:?}"
                )
            }
            Some((Leftover::SetAside { node, folder }, _)) => {
                panic!(
                    "node {node} keeps the expired records of {folder} for {limit:?}: {situation:?}"
                )
            }
        }
    }

    /// The leader has to notice at its next check, and a follower with the answer to its waiting fetch.
    fn limit(&self, settings: &TopicSettings) -> Duration {
        let progress = self.progress;
        let check = progress.time("log.retention.check.interval.ms");
        let fetch = progress.time("replica.fetch.wait.max.ms");
        let upload = if settings.is_tiered {
            progress.upload_max()
        } else {
            Duration::ZERO
        };
        upload + check + fetch + settings.file_delete_delay + progress.slack()
    }

    async fn find_situation(&self) -> Option<Situation> {
        let site = self.progress.site;
        let placement = site.placement((self.topic, self.index)).await.ok()?;
        let leader = u8::try_from(placement.leader_id).ok()?;
        let settings = self.progress.settings_at(leader, self.topic).await.ok()?;

        let is_running = |node: u8| site.world().is_running(site.machine(node));
        let is_in_sync = |node: u8| placement.isr_nodes.contains(&node.into());
        let has_replica = |node: u8| placement.replica_nodes.contains(&node.into());
        let has_enough_replicas =
            placement.isr_nodes.len() >= MIN_ISR.min(placement.replica_nodes.len());
        let can_commit = has_enough_replicas
            && site
                .nodes()
                .all(|node| is_running(node) || !is_in_sync(node));

        let nodes = site
            .nodes()
            .filter(|node| is_running(*node) && (is_in_sync(*node) || !has_replica(*node)));
        can_commit.then(|| Situation {
            leader,
            nodes: nodes.collect(),
            settings,
        })
    }

    fn find_leftovers(&self, situation: &Situation) -> Vec<Leftover> {
        let expired_end = self.expired_end(situation);
        let mut leftovers = Vec::new();
        for &node in &situation.nodes {
            let folders = self.progress.folders(node, self.topic, self.index);
            let log_bytes = log_in(&folders).map_or(0, Folder::live_bytes);
            for folder in &folders {
                let path = || folder.path.display().to_string();

                match folder.kind {
                    FolderKind::Log | FolderKind::Passing => {
                        let expired = folder
                            .segments
                            .iter()
                            .filter(|segment| segment.end_offset <= expired_end);
                        let base_offsets = expired.map(|segment| segment.base_offset);
                        leftovers.extend(base_offsets.map(|base_offset| Leftover::Segment {
                            node,
                            folder: path(),
                            base_offset,
                        }));
                    }
                    FolderKind::SetAside { at_ms }
                        if self.is_copy_expired(node, at_ms, log_bytes, &situation.settings) =>
                    {
                        leftovers.push(Leftover::SetAside {
                            node,
                            folder: path(),
                        });
                    }
                    FolderKind::SetAside { .. } | FolderKind::LastCopy => {}
                }
            }
        }

        leftovers
    }

    /// A copy that was set aside expires as a whole: by its own age, or once the log beside it has the size
    /// that the topic retains.
    fn is_copy_expired(
        &self,
        node: u8,
        at_ms: i64,
        log_bytes: i64,
        settings: &TopicSettings,
    ) -> bool {
        self.has_expired(node, at_ms, settings)
            || settings
                .retention_bytes
                .is_some_and(|limit| log_bytes >= limit)
    }

    fn has_expired(&self, node: u8, time_ms: i64, settings: &TopicSettings) -> bool {
        let age_ms = self.progress.expiry_time_ms(node).saturating_sub(time_ms);
        settings
            .retention_ms
            .is_some_and(|retention_ms| age_ms > retention_ms)
    }

    /// The offset before which the leader has deleted all segments, or has to.
    fn expired_end(
        &self,
        Situation {
            leader, settings, ..
        }: &Situation,
    ) -> i64 {
        let folders = self.progress.folders(*leader, self.topic, self.index);
        let Some(log) = log_in(&folders) else {
            return 0;
        };

        let mut end = log.base_offsets.first().copied().unwrap_or(0);
        let mut size_bytes = log.live_bytes();
        for segment in log.live_segments() {
            size_bytes -= segment.size_bytes;

            let is_beyond_size = settings
                .retention_bytes
                .is_some_and(|limit| size_bytes >= limit);
            if !is_beyond_size && !self.has_expired(*leader, segment.newest_ms, settings) {
                break;
            }

            end = segment.end_offset;
        }

        end
    }
}
