//! Stores the offsets that the coordinator of a mirror has read at the source.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use dohle_coordinator_runtime::join_all;
use dohle_model::{PartitionIndex, TopicId};
use dohle_protocol::ErrorCode;
use dohle_protocol::messages::sync_mirror_request::CopiedGroup;
use dohle_protocol::messages::sync_mirror_response::{OwnOffset, RefusedGroup};
use dohle_protocol::mirrors::{AHEAD_OF_SOURCE, Truncations};
use futures_util::future::{join, try_join_all};

use super::GroupCoordinator;
use crate::cluster_view::TopicFilter;
use crate::error::GroupError;
use crate::inputs::GroupRequest;
use crate::offsets::commit::{Commit, CommitPartition, CommitTopic};
use crate::offsets::copies::CopiedCommit;
use crate::offsets::store::leader_epoch;
use crate::share::initialization::StartOffset;
use crate::share::manager::ShareRequest;
use crate::share::persister::SharePersister;

impl GroupCoordinator {
    /// Gives groups the offsets that they have at the source of a mirror, and writes only those that differ. A shard
    /// asks `mirrored` as it decides, so that a queued offset is not written after a stop. The offset -1 deletes one.
    ///
    /// Returns the groups that may lack some of their offsets. Besides the errors of a commit, the reasons are
    /// `NON_EMPTY_GROUP`, `GROUP_ID_NOT_FOUND` for a group of another kind, and `OPERATION_NOT_ATTEMPTED` if `mirrored`
    /// lacks one of the group's topics. With [`AHEAD_OF_SOURCE`], a group has kept some offsets and taken the others.
    pub async fn copy_offsets(
        &self,
        groups: Vec<CopiedGroup>,
        mirrored: &TopicFilter,
        persister: &impl SharePersister,
    ) -> Vec<RefusedGroup> {
        let mut codes = Vec::new();
        let mut shares = Vec::new();
        let mut by_shard = BTreeMap::<_, Vec<_>>::new();
        for group in groups {
            match self.commit_of_copy(&group) {
                None => codes.push((group.group_id, ErrorCode::UnknownTopicOrPartition)),
                Some(commit) if group.is_share_group => shares.push(async move {
                    let copied = self.copy_start_offsets(commit, mirrored, persister).await;
                    (
                        group.group_id,
                        copied.map_or_else(|error| error.code, |()| ErrorCode::None),
                    )
                }),
                Some(commit) => by_shard
                    .entry(self.partition_for(&group.group_id))
                    .or_default()
                    .push(commit),
            }
        }

        let shards = by_shard
            .into_iter()
            .map(|(partition, commits)| self.copy_to_shard(partition, commits, mirrored));
        let (shards, shares) = join(join_all(shards), join_all(shares)).await;
        codes.extend(shards.into_iter().flatten().chain(shares));

        let refused = codes
            .into_iter()
            .filter(|(_, code)| *code != ErrorCode::None);
        refused
            .map(|(group_id, code)| RefusedGroup {
                group_id,
                reason: code.code(),
            })
            .collect()
    }

    /// The offsets that clients have committed in these topics, since a time in milliseconds since 1970 for each.
    /// No record says who has stored a share partition, so all are listed that have a start offset.
    ///
    /// # Errors
    /// If a shard is loading, or has just moved, or if a share partition cannot be read.
    pub async fn own_offsets(
        &self,
        topics: BTreeMap<TopicId, i64>,
        persister: &impl SharePersister,
    ) -> Result<Vec<OwnOffset>, ErrorCode> {
        let topics = Arc::new(topics);
        let shards = self
            .0
            .runtime
            .request_all(|responder| GroupRequest::OwnOffsets(Arc::clone(&topics), responder))
            .await;
        let listed = shards
            .into_iter()
            .collect::<Result<Vec<_>, _>>()
            .map_err(|error| error.error_code())?
            .concat();
        let (shares, mut found): (Vec<_>, Vec<_>) =
            listed.into_iter().partition(|own| own.is_share_group);

        let reads = shares.into_iter().map(|own| async move {
            let partition = (TopicId(own.topic_id), PartitionIndex(own.partition_index));
            let (start_offset, _) = persister
                .progress(&own.group_id.as_str().into(), partition)
                .await?;
            Ok::<_, GroupError>((start_offset >= 0).then_some(own))
        });

        let started = try_join_all(reads).await.map_err(|error| error.code)?;
        found.extend(started.into_iter().flatten());
        Ok(found)
    }

    /// Removes the offsets of mirror topics that have expired at `now_ms`, in milliseconds since 1970. All that the
    /// source has in them must just have been copied.
    pub async fn expire_copied_offsets(&self, topics: BTreeSet<TopicId>, now_ms: i64) {
        let topics = Arc::new(topics);
        // A shard that fails keeps its offsets until the next time.
        self.0
            .runtime
            .request_all(|responder| {
                GroupRequest::ExpireCopies(Arc::clone(&topics), now_ms, responder)
            })
            .await;
    }

    /// Moves back the offsets beyond new truncations. A shard that is loaded later finds them in the
    /// [`ClusterView`](crate::ClusterView).
    pub async fn on_truncated(&self, truncations: &Arc<Truncations>) {
        self.0
            .runtime
            .request_all(|responder| GroupRequest::Truncated(Arc::clone(truncations), responder))
            .await;
    }

    /// Converts the offsets of a group into a commit. Returns `None` if a partition does not exist.
    fn commit_of_copy(&self, group: &CopiedGroup) -> Option<CopiedCommit> {
        let mut topics = Vec::new();
        let mut overrides_before_ms = Vec::new();
        for offsets in group
            .offsets
            .chunk_by(|left, right| left.topic_id == right.topic_id)
        {
            let known = self
                .0
                .cluster
                .topic_by_id(TopicId(offsets.first()?.topic_id))?;
            let partitions = offsets.iter().enumerate().map(|(index, copied)| {
                (0..known.partition_count)
                    .contains(&copied.partition_index)
                    .then(|| CommitPartition {
                        index,
                        partition: copied.partition_index,
                        offset: copied.offset,
                        leader_epoch: leader_epoch(copied.leader_epoch),
                        metadata: copied.metadata.clone(),
                    })
            });
            let partitions = partitions.collect::<Option<_>>()?;

            overrides_before_ms.push(offsets[0].overrides_before_ms);
            topics.push(CommitTopic {
                index: topics.len(),
                name: known.name,
                topic_id: known.id.0,
                partitions,
            });
        }

        let commit = Commit {
            group_id: group.group_id.clone(),
            generation_id: -1,
            member_id: String::new(),
            instance_id: None,
            retention_ms: None,
            topics,
            knows_member_epochs: true,
            transaction: None,
        };
        Some(CopiedCommit {
            commit,
            overrides_before_ms,
        })
    }

    async fn copy_to_shard(
        &self,
        partition: i32,
        commits: Vec<CopiedCommit>,
        mirrored: &TopicFilter,
    ) -> Vec<(String, ErrorCode)> {
        let ids: Vec<_> = commits
            .iter()
            .map(|copied| copied.commit.group_id.clone())
            .collect();
        let request = |responder| GroupRequest::CopyOffsets(commits, mirrored.clone(), responder);
        let reply = self.0.runtime.request(partition, request).await;
        let codes = reply.unwrap_or_else(|error| vec![error.error_code(); ids.len()]);
        ids.into_iter().zip(codes).collect()
    }

    /// Copies the start offsets of a share group. No record says when a share partition was stored, or by whom. So
    /// only a copy that overrides all times moves it back.
    async fn copy_start_offsets(
        &self,
        CopiedCommit {
            commit,
            overrides_before_ms,
        }: CopiedCommit,
        mirrored: &TopicFilter,
        persister: &impl SharePersister,
    ) -> Result<(), GroupError> {
        let group_id = Arc::<str>::from(commit.group_id);
        let initialized = self.initialized_share_partitions(&group_id).await?;

        let mut starts = Vec::new();
        let mut overridden = BTreeSet::new();
        for (topic, before_ms) in commit.topics.into_iter().zip(overrides_before_ms) {
            if before_ms == i64::MAX {
                overridden.insert(TopicId(topic.topic_id));
            }
            starts.extend(topic.partitions.iter().map(|copied| StartOffset {
                topic: topic.name.clone(),
                partition: (TopicId(topic.topic_id), PartitionIndex(copied.partition)),
                offset: copied.offset,
            }));
        }

        let reads: Vec<_> = starts
            .iter()
            .map(|start| persister.progress(&group_id, start.partition))
            .collect();
        let stored = join_all(reads).await;

        let mut changed = Vec::new();
        let mut outcome = Ok(());
        for (start, stored) in starts.into_iter().zip(stored) {
            let (stored, complete_count) = stored?;
            let is_initialized = initialized.binary_search(&start.partition).is_ok();

            // Acknowledgements do not always move the stored start offset.
            let is_ahead = start.offset >= 0 && (stored, complete_count.max(0)) > (start.offset, 0);
            if is_initialized && is_ahead && !overridden.contains(&start.partition.0) {
                outcome = Err(AHEAD_OF_SOURCE.into());
            } else if stored != start.offset || is_ahead || !is_initialized {
                changed.push(start);
            }
        }

        if changed.is_empty() {
            return outcome;
        }

        let start = |reply| {
            ShareRequest::AlterOffsets(
                group_id.to_string(),
                changed.clone(),
                mirrored.clone(),
                reply,
            )
        };
        let initialization = self.start_change(&group_id, start).await?;
        self.set_start_offsets(initialization, persister)
            .await?
            .into_values()
            .chain([outcome])
            .collect()
    }
}
