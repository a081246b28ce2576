//! The metrics of tiered storage, and the sums and limits that they share with DescribeRemoteStorage.

use std::collections::BTreeMap;
use std::time::Duration;

use dohle_tiering::{PartitionStatus, RemoteCount};

use super::*;
use crate::state::BrokerState;

/// By how much the age of the backups may exceed their interval.
const BACKUP_DELAY_MAX: Duration = Duration::from_mins(10);

/// The sum of some replicas on this broker. Followers add only their problems.
#[derive(Debug, Default)]
pub(crate) struct RemoteSum {
    pub(crate) leaders: i32,
    /// The number of leaders that do not know what the bucket has, or how long their other records have waited.
    pub(crate) unknown: i32,
    pub(crate) overdue: i32,
    pub(crate) local_bytes: u64,
    pub(crate) remote_bytes: u64,
    pub(crate) remote_segments: u64,
    pub(crate) pending_bytes: u64,
    /// The highest age that is known.
    pub(crate) pending_age: Option<Duration>,
    failing: i32,
    waiting: i32,
    /// As in Kafka, these two leave out the active segments.
    copy_lag_bytes: u64,
    copy_lag_segments: u64,
    delete_lag_bytes: u64,
    delete_lag_segments: u64,
}

impl RemoteSum {
    pub(crate) fn add(&mut self, status: &PartitionStatus, copy_max_age: Option<Duration>) {
        self.failing += i32::from(status.problem.is_some());

        if !status.is_leader {
            return;
        }

        self.leaders += 1;
        self.waiting += i32::from(status.is_waiting);
        self.unknown += i32::from(
            status.remote.is_none() || (status.wants_uploads && status.pending_age.is_none()),
        );
        self.local_bytes += status.partition.reader().size_bytes();

        if let Some(remote) = &status.remote {
            self.remote_bytes += remote.size_bytes;
            self.remote_segments += remote.segment_count as u64;
        }

        let pending = status.pending.unwrap_or_default();
        self.pending_bytes += pending.size_bytes;
        self.pending_age = self.pending_age.max(status.pending_age);
        self.delete_lag_bytes += status.delete_lag_bytes;
        self.delete_lag_segments += status.delete_lag_segments as u64;

        if status.wants_uploads {
            self.copy_lag_bytes += pending.sealed_bytes;
            self.copy_lag_segments += pending.sealed_segments as u64;

            let is_old = status
                .pending_age
                .zip(copy_max_age)
                .is_some_and(|(age, max)| age > max);
            self.overdue += i32::from(is_old && status.has_age_limit);
        }
    }
}

/// Whether a replica is tiered or has a backup, or has yet to clear up after that.
pub(crate) fn uses_bucket(status: &PartitionStatus) -> bool {
    status.partition.config().remote_storage_enable
        || status.is_backed_up
        || status.is_waiting
        || status.problem.is_some()
        || status.delete_lag_segments > 0
        || status
            .remote
            .as_ref()
            .is_some_and(|remote| remote.segment_count > 0)
}

/// The age of this broker's backups, and why they are behind. One that hangs has no error to show.
pub(crate) fn backups(state: &BrokerState) -> (Option<Duration>, Option<String>) {
    let (age, problem) = state.backup_status();
    let age_max = state
        .effective
        .load()
        .remote_log()
        .backup_interval
        .saturating_add(BACKUP_DELAY_MAX);

    let delay = age
        .filter(|age| *age > age_max)
        .map(|age| format!("none has finished for {} min", age.as_secs() / 60));
    let of_tails = state
        .remote_logs
        .as_ref()
        .and_then(|manager| manager.bucket_status().tail_upload_problem);
    (age, problem.or(delay).or(of_tails))
}

/// Adds the metrics of tiered storage, or nothing on a broker without a bucket.
pub(super) fn remote_storage(values: &mut Values, state: &BrokerState) {
    const COUNTERS: [(&Definition, RemoteCount); 10] = [
        (&REMOTE_COPY_BYTES, RemoteCount::CopyBytes),
        (&REMOTE_COPY_REQUESTS, RemoteCount::CopyRequests),
        (&REMOTE_COPY_ERRORS, RemoteCount::CopyErrors),
        (&REMOTE_FETCH_BYTES, RemoteCount::FetchBytes),
        (&REMOTE_FETCH_REQUESTS, RemoteCount::FetchRequests),
        (&REMOTE_FETCH_ERRORS, RemoteCount::FetchErrors),
        (&REMOTE_DELETE_REQUESTS, RemoteCount::DeleteRequests),
        (&REMOTE_DELETE_ERRORS, RemoteCount::DeleteErrors),
        (&REMOTE_STATE_REQUESTS, RemoteCount::BuildStateRequests),
        (&REMOTE_STATE_ERRORS, RemoteCount::BuildStateErrors),
    ];

    let Some(manager) = &state.remote_logs else {
        return;
    };

    let bucket = manager.bucket_status();
    let copy_max_age = state.effective.load().remote_log().copy_max_age;
    values.set(&BUCKET_USABLE, bucket.problem.is_none());
    values.set(&BUCKET_READ_ONLY, bucket.is_read_only);
    values.set(&REMOTE_CACHE, bucket.cached_bytes);
    values.all(&REMOTE_COPY_MAX_AGE, copy_max_age.map(|age| ([], age)));

    let (backup_age, backup_problem) = backups(state);
    values.all(&BACKUP_AGE, backup_age.map(|age| ([], age)));
    values.set(&BACKUP_BEHIND, backup_problem.is_some());

    let (topics, total) = manager.counts();
    for (definition, count) in COUNTERS {
        let by_topic = topics
            .iter()
            .map(|(topic, counts)| (vec![topic.to_string()], counts.get(count)));
        values.all(
            definition,
            std::iter::once((Vec::new(), total.get(count))).chain(by_topic),
        );
    }

    partitions(values, &manager.partitions(), copy_max_age);
}

fn partitions(values: &mut Values, replicas: &[PartitionStatus], copy_max_age: Option<Duration>) {
    let mut topics = BTreeMap::<&str, RemoteSum>::new();
    let mut total = RemoteSum::default();
    for status in replicas.iter().filter(|status| uses_bucket(status)) {
        topics
            .entry(status.partition.topic_partition().topic.as_str())
            .or_default()
            .add(status, copy_max_age);
        total.add(status, copy_max_age);
    }

    let mut where_known = |definition, value: fn(&RemoteSum) -> u64| {
        let by_topic = topics
            .iter()
            .map(|(topic, sum)| (vec![(*topic).to_owned()], sum));
        let known = std::iter::once((Vec::new(), &total))
            .chain(by_topic)
            .filter(|(_, sum)| sum.unknown == 0);
        values.all(definition, known.map(|(labels, sum)| (labels, value(sum))));
    };

    where_known(&REMOTE_SIZE, |sum| sum.remote_bytes);
    where_known(&REMOTE_SEGMENTS, |sum| sum.remote_segments);
    where_known(&REMOTE_COPY_LAG_BYTES, |sum| sum.copy_lag_bytes);
    where_known(&REMOTE_COPY_LAG_SEGMENTS, |sum| sum.copy_lag_segments);
    where_known(&REMOTE_DELETE_LAG_BYTES, |sum| sum.delete_lag_bytes);
    where_known(&REMOTE_DELETE_LAG_SEGMENTS, |sum| sum.delete_lag_segments);

    values.by_label(
        &REMOTE_COPY_AGE,
        topics
            .iter()
            .filter_map(|(topic, sum)| Some((*topic, sum.pending_age?))),
    );

    values.by_label(
        &REMOTE_OVERDUE,
        topics.iter().map(|(topic, sum)| (*topic, sum.overdue)),
    );
    values.by_label(
        &REMOTE_UNKNOWN,
        topics.iter().map(|(topic, sum)| (*topic, sum.unknown)),
    );

    values.by_label(
        &REMOTE_WAITING,
        topics.iter().map(|(topic, sum)| (*topic, sum.waiting)),
    );
    values.by_label(
        &REMOTE_FAILING,
        topics.iter().map(|(topic, sum)| (*topic, sum.failing)),
    );
}
