//! Finds the offsets that clients have committed in this cluster, which no copy shows where the source has none.

use std::collections::{BTreeMap, BTreeSet};

use dohle_model::{TopicId, Uuid};
use dohle_protocol::messages::SyncMirrorRequest;
use dohle_protocol::mirrors::MirrorState;
use futures_util::future::try_join_all;

use super::Coordinator;
use super::progress::{ask, unfenced_brokers};
use super::status::{Activity, group_warning};
use crate::DestinationError;

/// Where a group has committed in this cluster.
#[derive(Default)]
pub(super) struct OwnPartitions {
    /// Whether the group is a share group, whose start offsets may also be copies.
    pub(super) is_share_group: bool,
    /// The ids of topics, and the partitions.
    pub(super) partitions: BTreeSet<(Uuid, i32)>,
}

/// Where groups have committed in this cluster, by group id.
pub(super) type OwnOffsets = BTreeMap<String, OwnPartitions>;

impl Coordinator {
    /// Where the included groups have committed in these topics.
    pub(super) async fn own_offsets(
        &self,
        topics: &[TopicId],
    ) -> Result<OwnOffsets, DestinationError> {
        let request = SyncMirrorRequest {
            own_offsets_topics: topics.iter().map(|id| id.0).collect(),
            ..Default::default()
        };
        let brokers = unfenced_brokers(&self.local.broker.image.load());
        let calls = brokers
            .into_iter()
            .map(|id| ask(&self.local, id, request.clone()));
        let responses = try_join_all(calls).await?;

        let mut found = OwnOffsets::new();
        for own in responses
            .into_iter()
            .flat_map(|response| response.own_offsets)
        {
            let group = found.entry(own.group_id).or_default();
            group.is_share_group = own.is_share_group;
            group.partitions.insert((own.topic_id, own.partition_index));
        }

        found.retain(|id, _| self.source.config().includes_group(id));
        Ok(found)
    }

    /// Reports the groups that have committed here. A coordinator that has never reached its source must still name
    /// them at a failover.
    pub(super) async fn report_own_offsets(&self) {
        let topics = self
            .local
            .topics(&self.local.broker.image.load(), MirrorState::Mirroring);
        let Ok(found) = self.own_offsets(&topics).await else {
            return;
        };

        let predicate = "has committed offsets in this cluster, and keeps them. If that was a trial with the id of a group \
                         at the source, reset them after a failover";
        let committed = found.iter().filter(|(_, own)| !own.is_share_group);
        let findings = committed
            .map(|(id, _)| group_warning(id, predicate))
            .collect();
        self.local
            .status
            .lock()
            .report(Activity::CopyingOffsets, findings);
    }
}
