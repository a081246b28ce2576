//! What this broker tells the controller about partitions without a leader, so that an unclean election can choose the
//! best log.

use std::collections::BTreeSet;

use dohle_metadata::Image;
use dohle_model::TopicId;
use dohle_protocol::messages::report_logs_request::ReplicaLog;

use crate::partition::Partition;
use crate::partition::role::Standing;
use crate::replica_manager::ReplicaManager;

/// The epoch and the log end offset of a log that cannot be read.
const OFFLINE: (i32, i64) = (-1, -1);

impl ReplicaManager {
    /// Where the logs of the partitions of `topics` end that have no leader in `image`. A replica that is still being
    /// opened, or has yet to give up its role, is `None`.
    #[must_use]
    pub fn leaderless_logs(
        &self,
        topics: &BTreeSet<TopicId>,
        image: &Image,
    ) -> Vec<(TopicId, Option<ReplicaLog>)> {
        let mut logs = Vec::new();
        for topic in topics.iter().filter_map(|id| image.topic_by_id(*id)) {
            let hosted = self.topic_by_id(topic.id);
            let leaderless = topic
                .partitions()
                .filter(|(_, it)| it.leader.is_none() && it.replicas.contains(&self.node_id()));
            for (index, partition) in leaderless {
                let end = match hosted.as_ref().and_then(|hosted| hosted.partition(index)) {
                    Some(replica) => final_log_end(replica),
                    None => (!self.is_opening(&topic.name, index)).then_some(OFFLINE),
                };
                let log = end.map(|(last_record_epoch, log_end_offset)| ReplicaLog {
                    topic_id: topic.id.0,
                    partition_index: index.0,
                    current_leader_epoch: partition.leader_epoch.0,
                    last_record_epoch,
                    log_end_offset,
                });

                logs.push((topic.id, log));
            }
        }

        logs
    }
}

/// The epoch of the last record, or -1, and the log end offset. `None` while the log may still change.
fn final_log_end(partition: &Partition) -> Option<(i32, i64)> {
    if partition.is_closed() || partition.directory().failure().is_some() {
        return Some(OFFLINE);
    }

    let (epoch, end) = partition.certain_end();
    (partition.standing() == Standing::Idle).then_some((epoch.map_or(-1, |epoch| epoch.0), end.0))
}
