//! OffsetCommit: stores a group's committed offsets.

use std::sync::Arc;

use dohle_coordinator_runtime::TransactionalProducer;
use dohle_model::{LeaderEpoch, TopicName, Uuid};
use dohle_protocol::ErrorCode;

use crate::context::Context;
use crate::groups::Groups;
use crate::offsets::admission::OffsetAdmission;
use crate::offsets::store::CommittedOffset;
use crate::offsets::{OffsetManager, OffsetRecord};
use crate::records::GroupRecord;

/// An OffsetCommit request whose topics have been resolved.
#[derive(Clone, Debug)]
pub(crate) struct Commit {
    pub(crate) group_id: String,
    /// The generation or the member epoch. Negative if the caller is not a member.
    pub(crate) generation_id: i32,
    pub(crate) member_id: String,
    pub(crate) instance_id: Option<String>,
    /// How long to keep the offsets, if the request specifies it (versions 2 to 4).
    pub(crate) retention_ms: Option<i64>,
    pub(crate) topics: Vec<CommitTopic>,
    /// Whether the client understands `STALE_MEMBER_EPOCH` and `GROUP_ID_NOT_FOUND` in place of `ILLEGAL_GENERATION`
    /// (since version 9 of OffsetCommit and version 6 of TxnOffsetCommit).
    pub(crate) knows_member_epochs: bool,
    /// The producer in whose transaction the offsets are committed, if any.
    pub(crate) transaction: Option<TransactionalProducer>,
}

/// The partitions of one topic.
#[derive(Clone, Debug)]
pub(crate) struct CommitTopic {
    /// Position of the topic in the response.
    pub(crate) index: usize,
    pub(crate) name: TopicName,
    pub(crate) topic_id: Uuid,
    pub(crate) partitions: Vec<CommitPartition>,
}

/// The offset to commit for one partition.
#[derive(Clone, Debug)]
pub(crate) struct CommitPartition {
    /// Position of the partition within its topic.
    pub(crate) index: usize,
    pub(crate) partition: i32,
    pub(crate) offset: i64,
    pub(crate) leader_epoch: Option<LeaderEpoch>,
    pub(crate) metadata: String,
}

/// The refused partitions, as indexes of topic and partition, or an error for the whole request.
pub(crate) type CommitResult = Result<Vec<(usize, usize, ErrorCode)>, ErrorCode>;

impl OffsetManager {
    /// Handles an OffsetCommit.
    ///
    /// # Errors
    /// If the caller may not commit for the group.
    pub(crate) fn commit(
        &self,
        groups: &mut Groups,
        context: &mut Context<'_>,
        commit: &Commit,
    ) -> CommitResult {
        self.commit_as(groups, context, commit, false)
    }

    /// Like [`Self::commit`], for a client or for a mirror.
    pub(super) fn commit_as(
        &self,
        groups: &mut Groups,
        context: &mut Context<'_>,
        commit: &Commit,
        is_copied: bool,
    ) -> CommitResult {
        let group_id = match groups.get_mut(&commit.group_id) {
            Some(group) => group.admit_commit(context, commit)?,
            // A consumer that assigns its own partitions, or an operator: this creates a simple group.
            None if commit.generation_id < 0 => commit.group_id.as_str().into(),
            None if commit.knows_member_epochs => return Err(ErrorCode::GroupIdNotFound),
            None => return Err(ErrorCode::IllegalGeneration),
        };

        let Context {
            config,
            now,
            effects,
            ..
        } = context;
        if let Some(producer) = commit.transaction {
            effects.write_in_transaction(producer);
        }

        let metadata_length_max = config.offset_metadata_length_max;
        let offsets = self.committed.of_group(&group_id);
        let mut refused = Vec::new();
        for topic in &commit.topics {
            let stored = offsets.and_then(|offsets| offsets.stored_name(&topic.name));
            let name = stored.unwrap_or(&topic.name);
            let mut admission = effects
                .memory
                .is_limited()
                .then(|| OffsetAdmission::new(commit, offsets, name.as_str()));

            for partition in &topic.partitions {
                if is_longer_than(&partition.metadata, metadata_length_max) {
                    refused.push((
                        topic.index,
                        partition.index,
                        ErrorCode::OffsetMetadataTooLarge,
                    ));
                    continue;
                }

                if admission
                    .as_mut()
                    .is_some_and(|admission| !admission.admit(partition, &mut effects.memory))
                {
                    refused.push((
                        topic.index,
                        partition.index,
                        ErrorCode::CoordinatorLoadInProgress,
                    ));
                    continue;
                }

                effects.append(GroupRecord::Offset(OffsetRecord {
                    group_id: Arc::clone(&group_id),
                    topic: name.clone(),
                    partition: partition.partition,
                    committed: Some(CommittedOffset {
                        offset: partition.offset,
                        leader_epoch: partition.leader_epoch,
                        metadata: partition.metadata.clone(),
                        commit_timestamp_ms: now.wall_ms,
                        expire_timestamp_ms: commit
                            .retention_ms
                            .map(|retention| now.wall_ms.saturating_add(retention)),
                        topic_id: topic.topic_id,
                        is_copied,
                        record_offset: -1,
                    }),
                }));
            }
        }

        Ok(refused)
    }
}

/// Whether a text has more characters than allowed, counted in UTF-16 units as in Java.
fn is_longer_than(text: &str, length_max: usize) -> bool {
    text.len() > length_max && text.encode_utf16().count() > length_max
}
