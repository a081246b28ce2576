//! DescribeRemoteStorage (API key 10019, ours): tells the console and `dohle status` about the bucket and the uploads.
//!
//! An entry is a topic, or a partition of the topic in the request. Its numbers cover what this broker leads, so that
//! clients can add them up. On a broker without a bucket, the entries name the replicas that are offline for that.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use dohle_protocol::ErrorCode;
use dohle_protocol::messages::describe_remote_storage_response::RemoteEntry;
use dohle_protocol::messages::{DescribeRemoteStorageRequest, DescribeRemoteStorageResponse};
use dohle_replication::{Partition, ReplicaManager};
use dohle_seams::OffloadExt;
use dohle_security::{Operation, ResourceType};
use dohle_tiering::{PartitionStatus, RemoteLogManager};

use super::{Answer, RequestContext};
use crate::authorization::access::Access;
use crate::authorization::api::{Api, Authorization};
use crate::metrics::remote_storage::{RemoteSum, backups, uses_bucket};
use crate::request::response::milliseconds_field;
use crate::state::BrokerState;

/// The most entries in a response. It counts the others.
const ENTRIES_MAX: usize = 10_000;
/// The partition index of a whole topic.
const ALL_PARTITIONS: i32 = -1;
/// Replaces the text of a problem, which contains paths and addresses.
const HIDDEN_PROBLEM: &str = "to see the cause, you need the permission Describe on the cluster";

/// As in Metadata, the partitions of a topic need Describe on it.
impl Api for DescribeRemoteStorageRequest {
    fn authorize(
        &mut self,
        access: &Access,
        _: i16,
    ) -> Authorization<DescribeRemoteStorageResponse> {
        let is_allowed = self
            .topic_name
            .as_ref()
            .is_none_or(|name| access.topic(Operation::Describe, name));
        Authorization::all_or_nothing(is_allowed, || failure(ErrorCode::TopicAuthorizationFailed))
    }
}

pub(crate) async fn handle(
    context: &RequestContext<'_>,
    request: DescribeRemoteStorageRequest,
) -> Answer<DescribeRemoteStorageResponse> {
    let image = Arc::clone(&context.image);
    let access = context.access.clone();
    let broker = &context.broker;

    if let Some(name) = &request.topic_name
        && image.topic(name).is_none()
    {
        return Answer::Now(failure(ErrorCode::UnknownTopicOrPartition));
    }

    let replicas = Arc::clone(&broker.replicas);
    let manager = broker.remote_logs.clone();
    let copy_max_age = broker.effective.load().remote_log().copy_max_age;
    let mut response = bucket(broker, copy_max_age);
    let offload = Arc::clone(&broker.environment.offload);

    // Reads the state of thousands of partitions.
    let describe = move || {
        let is_visible = |name: &str| {
            image.topic(name).is_some()
                && access
                    .as_ref()
                    .is_none_or(|it| it.permits(Operation::Describe, ResourceType::Topic, name))
        };

        let found = find(&replicas, manager.as_deref(), request.topic_name.as_deref()).into_iter();
        let visible = found.filter(|((topic, _), _)| is_visible(topic));
        let mut entries: Vec<_> = visible
            .map(|(key, replicas)| entry(key, &replicas, copy_max_age))
            .collect();

        if let Some(manager) = &manager {
            let is_wanted = |name: &str| {
                request
                    .topic_name
                    .as_ref()
                    .is_none_or(|wanted| wanted == name)
            };

            let topics = image
                .topics()
                .map(|topic| &topic.name)
                .filter(|name| is_wanted(name.as_str()));
            for name in topics {
                let Some(has_backup) = manager.has_backup(&image, name) else {
                    continue;
                };
                if !is_visible(name.as_str()) {
                    continue;
                }

                if !has_backup {
                    response.topics_without_backup.push(name.to_string());
                }
                if manager.selects_for_backup(name) {
                    response.selected_topics.push(name.to_string());
                }
            }

            let left_out = left_out_topics(manager)
                .into_iter()
                .filter(|(name, _)| is_wanted(name) && is_visible(name));
            for (name, has_backup) in left_out.take(ENTRIES_MAX) {
                if has_backup {
                    response.left_out_topics_with_backup.push(name.clone());
                }
                response.left_out_topics.push(name);
            }

            response.topics_without_backup.truncate(ENTRIES_MAX);
            response.selected_topics.truncate(ENTRIES_MAX);
        }

        // Healthy entries are the first to be left out.
        entries.sort_by_key(|entry| {
            entry.problem.is_none()
                && entry.overdue_partitions == 0
                && entry.waiting_partitions.is_empty()
        });
        response.omitted_entries =
            i32::try_from(entries.len().saturating_sub(ENTRIES_MAX)).unwrap_or(i32::MAX);
        entries.truncate(ENTRIES_MAX);

        if let Some(access) = &access
            && !access.permits_on_cluster(Operation::Describe)
        {
            response.bucket = None;

            let of_entries = entries.iter_mut().map(|entry| &mut entry.problem);
            let of_bucket = [
                &mut response.problem,
                &mut response.backup_problem,
                &mut response.deletion_problem,
                &mut response.mismatch,
                &mut response.token_problem,
            ];

            for problem in of_entries.chain(of_bucket).flatten() {
                HIDDEN_PROBLEM.clone_into(problem);
            }
        }

        response.entries = entries;
        response
    };

    Answer::Later(Box::pin(async move { offload.run(describe).await }))
}

/// The response without its entries.
fn bucket(broker: &BrokerState, copy_max_age: Option<Duration>) -> DescribeRemoteStorageResponse {
    let Some(manager) = &broker.remote_logs else {
        return DescribeRemoteStorageResponse::default();
    };

    let bucket = manager.bucket_status();
    let (backup_age, backup_problem) = backups(broker);
    DescribeRemoteStorageResponse {
        has_bucket: true,
        bucket: Some(bucket.location),
        is_read_only: bucket.is_read_only,
        problem: bucket.problem,
        backup_age_ms: backup_age.map_or(-1, milliseconds_field),
        backup_problem,
        deletion_problem: broker
            .backups
            .lock()
            .deletion_problem
            .clone()
            .or(bucket.tail_deletion_problem),
        mismatch: bucket.mismatch,
        is_unguarded: bucket.is_unguarded,
        token_problem: bucket.token_problem,
        copy_max_age_ms: copy_max_age.map_or(-1, milliseconds_field),
        ..Default::default()
    }
}

/// The topics in which this broker has found configurations of Kafka Connect, and whether each still has a backup.
fn left_out_topics(manager: &RemoteLogManager) -> BTreeMap<String, bool> {
    let mut topics = BTreeMap::<String, bool>::new();
    for status in manager.partitions().iter().filter(|it| it.is_left_out) {
        let name = status.partition.topic_partition().topic.to_string();
        let has_backup = status.remote.as_ref().is_some_and(|it| it.is_backup);
        *topics.entry(name).or_default() |= has_backup;
    }

    topics
}

/// The replicas of each entry, by its topic and its partition index.
fn find(
    replicas: &ReplicaManager,
    manager: Option<&RemoteLogManager>,
    wanted: Option<&str>,
) -> BTreeMap<(String, i32), Vec<PartitionStatus>> {
    let key = |partition: &Partition| {
        let topic = partition.topic_partition().topic.as_str();
        let index = if wanted.is_some() {
            partition.index().0
        } else {
            ALL_PARTITIONS
        };

        wanted
            .is_none_or(|wanted| wanted == topic)
            .then(|| (topic.to_owned(), index))
    };

    let Some(manager) = manager else {
        let offline = replicas
            .partitions()
            .into_iter()
            .filter(|partition| partition.lacks_remote_storage());
        return offline
            .filter_map(|partition| Some((key(&partition)?, Vec::new())))
            .collect();
    };

    let mut found = BTreeMap::<_, Vec<_>>::new();
    for status in manager.partitions().into_iter().filter(uses_bucket) {
        if let Some(key) = key(&status.partition) {
            found.entry(key).or_default().push(status);
        }
    }

    found
}

fn entry(
    key: (String, i32),
    replicas: &[PartitionStatus],
    copy_max_age: Option<Duration>,
) -> RemoteEntry {
    let (topic_name, partition_index) = key;
    let mut sum = RemoteSum::default();
    for status in replicas {
        sum.add(status, copy_max_age);
    }

    // A replica that waits for the bucket before it leads does not know its offsets yet.
    let leader = replicas
        .first()
        .filter(|it| partition_index != ALL_PARTITIONS && it.partition.leader_epoch().is_some());

    RemoteEntry {
        topic_name,
        partition_index,
        partition_count: sum.leaders,
        unknown_partitions: sum.unknown,
        overdue_partitions: sum.overdue,
        local_bytes: sum.local_bytes.cast_signed(),
        remote_bytes: sum.remote_bytes.cast_signed(),
        remote_segments: sum.remote_segments.cast_signed(),
        pending_bytes: sum.pending_bytes.cast_signed(),
        pending_age_ms: sum.pending_age.map_or(-1, milliseconds_field),
        log_start_offset: leader.map_or(-1, |it| it.partition.reader().log_start_offset().0),
        local_start_offset: leader
            .map_or(-1, |it| it.partition.reader().local_log_start_offset().0),
        uploaded_end_offset: leader
            .and_then(|it| it.remote.as_ref())
            .map_or(-1, |remote| remote.offsets.end.0),
        problem: replicas.iter().find_map(|status| status.problem.clone()),
        waiting_partitions: replicas
            .iter()
            .filter(|status| status.is_waiting)
            .map(|status| status.partition.index().0)
            .collect(),
    }
}

fn failure(error: ErrorCode) -> DescribeRemoteStorageResponse {
    DescribeRemoteStorageResponse {
        error_code: error.code(),
        ..Default::default()
    }
}
