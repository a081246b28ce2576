//! The bucket of tiered storage and the progress of uploads, which only Dohle's brokers report.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;
use std::time::Duration;

use dohle_protocol::ErrorCode;
use dohle_protocol::messages::describe_remote_storage_response::RemoteEntry;
use dohle_protocol::messages::{
    ClaimBucketRequest, DescribeRemoteStorageRequest, DescribeRemoteStorageResponse,
};

use super::findings::NAMED_MAX;
use super::own_apis::time_in;
use super::{
    Admin, AffectedPartitions, Finding, FindingCode, Subject, UnansweredBrokers, counted, named,
};
use crate::cluster::Route;
use crate::errors::ClientError;

/// What the brokers say about tiered storage. It is empty in a cluster without that.
#[derive(Clone, Debug, Default)]
pub struct RemoteStorage {
    /// The bucket of each broker that has one.
    pub buckets: BTreeMap<i32, BucketState>,
    /// The brokers that have replicas of tiered topics, but no bucket.
    pub without_bucket: Vec<i32>,
    /// The other brokers that have no bucket.
    pub unconfigured: Vec<i32>,
    /// The sums of the tiered or backed up topics that the client may describe.
    pub topics: BTreeMap<String, TieredLog>,
    /// The compacted topics that a restore would lack.
    pub without_backup: BTreeSet<String>,
    /// The compacted topics that `remote.log.backup.topics` selects.
    pub selected: BTreeSet<String>,
    /// The topics that are not backed up, because they have the configurations of Kafka Connect.
    pub left_out: BTreeSet<String>,
    /// Those of `left_out` of which the bucket has an earlier backup.
    pub left_out_with_backup: BTreeSet<String>,
    /// The partitions by index, if one topic was asked for.
    pub partitions: BTreeMap<i32, TieredLog>,
    /// Whether some topics or partitions did not fit into a response.
    pub is_truncated: bool,
    /// The brokers whose knowledge is missing.
    pub unanswered: UnansweredBrokers,
}

/// The bucket as one broker finds it.
#[derive(Clone, Debug, Default)]
pub struct BucketState {
    /// The bucket's address. Needs Describe on the cluster.
    pub location: Option<String>,
    /// Whether the cluster is the rehearsal of a restore.
    pub is_read_only: bool,
    /// Whether `dohle.version` is too low for the guards of the bucket.
    pub is_unguarded: bool,
    /// Why the broker cannot renew the token of the bucket.
    pub token_problem: Option<String>,
    /// Why the broker cannot use the bucket.
    pub problem: Option<String>,
    /// The age of the broker's backups of metadata and committed offsets. `None` if it makes none, or does not know.
    pub backup_age: Option<Duration>,
    /// Why the backups are behind.
    pub backup_problem: Option<String>,
    /// Why the objects of a deleted topic stay.
    pub deletion_problem: Option<String>,
    /// Why another broker seems to use another bucket.
    pub mismatch: Option<String>,
    /// The value of `remote.log.copy.max.age.ms`. `None` if there is no limit.
    pub copy_max_age: Option<Duration>,
}

/// A tiered partition, or the sum of those of a topic.
#[derive(Clone, Debug, Default)]
pub struct TieredLog {
    /// The number of partitions with a record that has waited for longer than `remote.log.copy.max.age.ms`.
    pub overdue_partitions: i64,
    /// The indexes of the partitions that are offline, because their leaders wait for the bucket.
    pub waiting_partitions: BTreeSet<i32>,
    /// For each broker that has one, the first error of an upload, a deletion or a download.
    pub problems: BTreeMap<i32, String>,
    /// The log start offset. Like `local_start_offset` and `uploaded_end_offset`, it is `None` for a topic, and if it
    /// is not known.
    pub start_offset: Option<i64>,
    /// The first offset on the leader's disk.
    pub local_start_offset: Option<i64>,
    /// The next offset to upload.
    pub uploaded_end_offset: Option<i64>,
    leaders: i64,
    has_unknown: bool,
    local_bytes: i64,
    remote_bytes: i64,
    pending_bytes: i64,
    pending_age: Option<Duration>,
}

/// The amounts of a [`TieredLog`]. Each is `None` unless it is known for all partitions.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct TieredAmounts {
    /// The size on the disks of the leaders. Some of that is in the bucket, too.
    pub local_bytes: Option<i64>,
    /// The size in the bucket.
    pub remote_bytes: Option<i64>,
    /// The size of the records that are not uploaded.
    pub pending_bytes: Option<i64>,
    /// How long the oldest of the records that are not uploaded has waited at most.
    pub pending_age: Option<Duration>,
}

impl TieredLog {
    /// The log's amounts, given the number of partitions that it has in the metadata.
    #[must_use]
    pub fn amounts(&self, partition_count: usize) -> TieredAmounts {
        // During an election, a partition is counted twice or not at all.
        let is_led = usize::try_from(self.leaders) == Ok(partition_count);
        let is_known = is_led && !self.has_unknown;
        TieredAmounts {
            local_bytes: is_led.then_some(self.local_bytes),
            remote_bytes: is_known.then_some(self.remote_bytes),
            pending_bytes: is_known.then_some(self.pending_bytes),
            // A leader that must not upload does not date its records.
            pending_age: self
                .pending_age
                .filter(|age| is_known && (self.pending_bytes == 0 || !age.is_zero())),
        }
    }

    fn is_healthy(&self) -> bool {
        self.overdue_partitions == 0
            && self.waiting_partitions.is_empty()
            && self.problems.is_empty()
    }

    fn add(&mut self, broker: i32, entry: &RemoteEntry) {
        self.leaders += i64::from(entry.partition_count);
        self.has_unknown |= entry.unknown_partitions > 0;
        self.overdue_partitions += i64::from(entry.overdue_partitions);
        self.waiting_partitions.extend(&entry.waiting_partitions);
        self.local_bytes = self.local_bytes.saturating_add(entry.local_bytes);
        self.remote_bytes = self.remote_bytes.saturating_add(entry.remote_bytes);
        self.pending_bytes = self.pending_bytes.saturating_add(entry.pending_bytes);
        self.pending_age = self.pending_age.max(time_in(entry.pending_age_ms));

        if let Some(problem) = &entry.problem {
            self.problems
                .entry(broker)
                .or_insert_with(|| problem.clone());
        }
    }
}

impl RemoteStorage {
    /// Adds the response of a broker.
    pub fn add(&mut self, broker: i32, mut response: DescribeRemoteStorageResponse) {
        self.is_truncated |= response.omitted_entries > 0;
        self.without_backup
            .extend(std::mem::take(&mut response.topics_without_backup));
        self.selected
            .extend(std::mem::take(&mut response.selected_topics));
        self.left_out
            .extend(std::mem::take(&mut response.left_out_topics));
        self.left_out_with_backup
            .extend(std::mem::take(&mut response.left_out_topics_with_backup));

        for entry in &mut response.entries {
            if !response.has_bucket {
                entry.problem = Some("the replica is offline, because no bucket is set".to_owned());
            }

            self.topics
                .entry(entry.topic_name.clone())
                .or_default()
                .add(broker, entry);

            if entry.partition_index >= 0 {
                let log = self.partitions.entry(entry.partition_index).or_default();
                let known = |offset: i64| (offset >= 0).then_some(offset);
                log.add(broker, entry);
                log.start_offset = log.start_offset.max(known(entry.log_start_offset));
                log.local_start_offset =
                    log.local_start_offset.max(known(entry.local_start_offset));
                log.uploaded_end_offset = log
                    .uploaded_end_offset
                    .max(known(entry.uploaded_end_offset));
            }
        }

        // Only its leader knows that a topic is left out, so the other brokers report it as backed up.
        for name in &self.left_out {
            self.selected.remove(name);
            if self.topics.get(name).is_some_and(TieredLog::is_healthy) {
                self.topics.remove(name);
            }
        }

        if response.has_bucket {
            let bucket = BucketState {
                location: response.bucket,
                is_read_only: response.is_read_only,
                is_unguarded: response.is_unguarded,
                token_problem: response.token_problem,
                problem: response.problem,
                backup_age: time_in(response.backup_age_ms),
                backup_problem: response.backup_problem,
                deletion_problem: response.deletion_problem,
                mismatch: response.mismatch,
                copy_max_age: time_in(response.copy_max_age_ms),
            };

            self.buckets.insert(broker, bucket);
        } else if response.entries.is_empty() {
            self.unconfigured.push(broker);
        } else {
            self.without_bucket.push(broker);
        }
    }

    /// Whether a partition is offline although the metadata names a leader, because that waits for the bucket.
    #[must_use]
    pub fn is_waiting(&self, topic: &str, index: i32) -> bool {
        self.topics
            .get(topic)
            .is_some_and(|log| log.waiting_partitions.contains(&index))
    }

    /// What to tell the operator, although it may be intended and so is no finding.
    #[must_use]
    pub fn notes(&self) -> Vec<String> {
        if self.buckets.values().any(|bucket| bucket.is_read_only) {
            return vec!["this cluster is the rehearsal of a restore: it reads the bucket, and uploads nothing".into()];
        }

        let topics = |names: &BTreeSet<String>| named("topic", &Vec::from_iter(names));
        let mut notes = Vec::new();

        if !self.selected.is_empty() {
            notes.push(format!(
                "remote.log.backup.topics selects the compacted {} for backups in the bucket",
                topics(&self.selected)
            ));
        }

        if !self.without_backup.is_empty() {
            notes.push(format!(
                "a restore would lack the compacted {}: backups need dohle.version 3 and remote.log.backup.topics",
                topics(&self.without_backup)
            ));
        }

        if !self.left_out.is_empty() {
            notes.push(format!(
                "Kafka Connect's configurations in {} are not backed up, because they may have passwords; to back \
                 them up, add the exact name to remote.log.backup.topics",
                topics(&self.left_out)
            ));
        }

        notes
    }

    fn waiting_partitions(&self) -> Option<AffectedPartitions> {
        let waiting = self.topics.iter().flat_map(|(name, log)| {
            log.waiting_partitions
                .iter()
                .map(|index| (name.clone(), *index))
        });
        let first: Vec<_> = waiting.clone().take(NAMED_MAX).collect();

        (!first.is_empty()).then(|| AffectedPartitions {
            count: waiting.count(),
            first,
        })
    }

    /// What is wrong. The other errors of a broker that cannot use the bucket are left out, because they repeat that.
    #[must_use]
    pub fn findings(&self) -> Vec<Finding> {
        let mut findings = Vec::new();

        if !self.without_bucket.is_empty() {
            findings.push(TieringFinding::NoBucket(self.without_bucket.clone()));
        }

        if !self.unconfigured.is_empty() && !self.buckets.is_empty() {
            findings.push(TieringFinding::BucketPartlySet(self.unconfigured.clone()));
        }

        let unusable = self
            .buckets
            .iter()
            .filter_map(|(id, it)| Some((*id, it.problem.as_ref()?)));
        findings.extend(
            together(unusable)
                .map(|(brokers, reason)| TieringFinding::BucketUnusable(brokers, reason)),
        );

        findings.extend(
            self.waiting_partitions()
                .map(TieringFinding::PartitionsWait),
        );

        let working = self
            .buckets
            .iter()
            .filter(|(_, bucket)| bucket.problem.is_none());
        let working_ids: BTreeSet<i32> = working.clone().map(|(id, _)| *id).collect();
        let failing = self.topics.iter().filter_map(|(name, log)| {
            Some((
                name.clone(),
                log.problems
                    .iter()
                    .find(|(id, _)| working_ids.contains(id))?
                    .1,
            ))
        });

        findings.extend(
            together(failing).map(|(topics, reason)| TieringFinding::TopicsFailing(topics, reason)),
        );

        let overdue = self
            .topics
            .iter()
            .filter(|(_, log)| log.overdue_partitions > 0);
        if let count @ 1.. = overdue
            .clone()
            .map(|(_, log)| log.overdue_partitions)
            .sum::<i64>()
        {
            findings.push(TieringFinding::UploadsOverdue(
                overdue.map(|(name, _)| name.clone()).collect(),
                count,
            ));
        }

        // A broker that cannot use the bucket writes nothing for the others to find.
        if working_ids.len() == self.buckets.len() {
            let mismatched = working
                .clone()
                .filter_map(|(id, it)| Some((*id, it.mismatch.as_ref()?)));
            findings.extend(
                together(mismatched)
                    .map(|(brokers, reason)| TieringFinding::BucketsDiffer(brokers, reason)),
            );
        }

        let undeleted = working
            .clone()
            .filter_map(|(id, it)| Some((*id, it.deletion_problem.as_ref()?)));
        findings.extend(
            together(undeleted)
                .map(|(brokers, reason)| TieringFinding::DeletionFails(brokers, reason)),
        );

        let unrenewed = working
            .clone()
            .filter_map(|(id, it)| Some((*id, it.token_problem.as_ref()?)));
        findings.extend(
            together(unrenewed)
                .map(|(brokers, reason)| TieringFinding::TokenFails(brokers, reason)),
        );

        let is_unguarded = |bucket: &BucketState| bucket.is_unguarded && !bucket.is_read_only;
        if self.buckets.values().any(is_unguarded) {
            findings.push(TieringFinding::Unguarded);
        }

        if !self.left_out_with_backup.is_empty() {
            let names = self.left_out_with_backup.iter().cloned().collect();
            findings.push(TieringFinding::SecretsInBucket(names));
        }

        let behind = working.filter_map(|(id, it)| Some((*id, it.backup_problem.as_ref()?)));
        findings.extend(
            together(behind)
                .map(|(brokers, reason)| TieringFinding::BackupsBehind(brokers, reason)),
        );

        findings.into_iter().map(Finding::Tiering).collect()
    }
}

/// All items, with the reason of the first.
fn together<'a, T>(problems: impl Iterator<Item = (T, &'a String)>) -> Option<(Vec<T>, String)> {
    let (items, reasons): (Vec<T>, Vec<&String>) = problems.unzip();
    Some((items, reasons.into_iter().next()?.clone()))
}

/// A problem of tiered storage. It is displayed as one line without a full stop.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum TieringFinding {
    /// These brokers have replicas of tiered topics, but no bucket.
    NoBucket(Vec<i32>),
    /// These brokers have no bucket, although others have one.
    BucketPartlySet(Vec<i32>),
    /// These brokers cannot use the bucket, the first one for this reason.
    BucketUnusable(Vec<i32>, String),
    /// These partitions are offline, because their leaders wait for the bucket.
    PartitionsWait(AffectedPartitions),
    /// Uploads, deletions or downloads fail in these topics, in the first one for this reason.
    TopicsFailing(Vec<String>, String),
    /// These topics have this number of partitions whose records have waited for too long.
    UploadsOverdue(Vec<String>, i64),
    /// The backups of these brokers fail or hang, those of the first one for this reason.
    BackupsBehind(Vec<i32>, String),
    /// These brokers do not find what another one has written, the first one for this reason.
    BucketsDiffer(Vec<i32>, String),
    /// These brokers cannot remove a deleted topic or old tails from the bucket, the first one for this reason.
    DeletionFails(Vec<i32>, String),
    /// These brokers cannot renew the token of the bucket, the first one for this reason.
    TokenFails(Vec<i32>, String),
    /// `dohle.version` is too low for the guards of the bucket.
    Unguarded,
    /// The bucket has an earlier backup of these topics, which have the configurations of Kafka Connect.
    SecretsInBucket(Vec<String>),
}

impl TieringFinding {
    pub(super) fn code(&self) -> FindingCode {
        match self {
            Self::NoBucket(_) => FindingCode::BucketNotSet,
            Self::BucketPartlySet(_) => FindingCode::BucketPartlySet,
            Self::BucketUnusable(..) => FindingCode::BucketUnusable,
            Self::TopicsFailing(..) => FindingCode::TieringFails,
            Self::UploadsOverdue(..) => FindingCode::UploadsOverdue,
            Self::BackupsBehind(..) => FindingCode::BackupsBehind,
            Self::BucketsDiffer(..) => FindingCode::BucketsDiffer,
            Self::DeletionFails(..) => FindingCode::BucketDeletionFails,
            Self::PartitionsWait(_) => FindingCode::WaitsForBucket,
            Self::TokenFails(..) => FindingCode::BucketTokenFails,
            Self::Unguarded => FindingCode::BucketUnguarded,
            Self::SecretsInBucket(_) => FindingCode::BucketHasSecrets,
        }
    }

    pub(super) fn subject(&self) -> Subject<'_> {
        match self {
            Self::NoBucket(ids)
            | Self::BucketPartlySet(ids)
            | Self::BucketUnusable(ids, _)
            | Self::BackupsBehind(ids, _)
            | Self::BucketsDiffer(ids, _)
            | Self::DeletionFails(ids, _)
            | Self::TokenFails(ids, _) => Subject::Brokers(ids),
            Self::PartitionsWait(partitions) => Subject::Partitions(partitions),
            Self::Unguarded => Subject::Cluster,
            Self::TopicsFailing(names, _)
            | Self::UploadsOverdue(names, _)
            | Self::SecretsInBucket(names) => Subject::Topics(names),
        }
    }

    pub(super) fn remedy(&self) -> &'static str {
        match self {
            Self::NoBucket(_) | Self::BucketPartlySet(_) => {
                "Restart with remote.log.storage.system.enable=true and the rsm.config settings of the cluster's bucket."
            }
            Self::BucketUnusable(..) => {
                "Tiered topics keep their new records on the disks, and old records may be unreadable. Remove the \
                 cause before the disks are full. A partition whose replicas have all crashed is offline until it can \
                 read the bucket, or remote.log.election.wait.ms has passed."
            }
            Self::TopicsFailing(..) => {
                "`dohle status tiering TOPIC` names the partitions. Check the permissions on the bucket, and put \
                 missing or damaged objects back."
            }
            Self::UploadsOverdue(..) => {
                "A restore would lack these records. If the bucket works, look for open transactions and replicas out \
                 of sync, and check remote.log.manager.copy.max.bytes.per.second."
            }
            Self::BackupsBehind(..) => {
                "A restore would bring back older topics, users, offsets or records. Read the log of the broker."
            }
            Self::BucketsDiffer(..) => {
                "A partition that moves loses its remote records. Copy the objects into one bucket, and give all brokers \
                 the same rsm.config settings."
            }
            Self::DeletionFails(..) => {
                "Check the permissions on the bucket, and look for holds, locks and snapshots."
            }
            Self::PartitionsWait(_) => {
                "Their logs may lack records that the bucket has. They lead once they have read these. \
                 `dohle status tiering TOPIC` says why that fails, and remote.log.election.wait.ms limits the wait of \
                 a log that is not empty."
            }
            Self::TokenFails(..) => {
                "After its next restart, a broker uploads nothing until this works. Check the permission to replace \
                 the object, and any limit on the number of its versions."
            }
            Self::Unguarded => {
                "Check remote.log.backup.topics, and run \
                 `dohle kafka-features upgrade --feature dohle.version=3`."
            }
            Self::SecretsInBucket(_) => {
                "Change the passwords of the connectors, and remove the backup with `dohle kafka-configs \
                 --bootstrap-server HOST:PORT --alter --topic TOPIC --add-config remote.log.delete.on.disable=true`. \
                 Its last records may stay for 27 hours. To keep it up to date instead, add the topic's exact name to \
                 remote.log.backup.topics."
            }
        }
    }
}

impl fmt::Display for TieringFinding {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::NoBucket(ids) => {
                write!(
                    f,
                    "no bucket is set on {}, so replicas of tiered topics are offline",
                    named("broker", ids)
                )
            }
            Self::BucketPartlySet(ids) => write!(
                f,
                "no bucket is set on {}, so compacted topics and committed offsets are not backed up there",
                named("broker", ids)
            ),
            Self::BucketUnusable(ids, reason) => write!(
                f,
                "{} cannot use the bucket: {reason}",
                named("broker", ids)
            ),
            Self::TopicsFailing(names, reason) => {
                write!(
                    f,
                    "tiered storage fails in {}: {reason}",
                    named("topic", names)
                )
            }
            Self::UploadsOverdue(names, count) => {
                write!(
                    f,
                    "uploads are overdue in {} of {}",
                    counted(*count, "partition"),
                    named("topic", names)
                )
            }
            Self::BackupsBehind(ids, reason) => {
                write!(
                    f,
                    "the backups of {} are behind: {reason}",
                    named("broker", ids)
                )
            }
            Self::BucketsDiffer(_, reason) => {
                write!(f, "the brokers do not see the same bucket: {reason}")
            }
            Self::DeletionFails(_, reason) => {
                write!(
                    f,
                    "objects that are no longer needed stay in the bucket: {reason}"
                )
            }
            Self::PartitionsWait(partitions) => {
                write!(f, "offline until their leaders have read the bucket: {partitions}")
            }
            Self::TokenFails(ids, reason) => write!(
                f,
                "{} cannot renew the token of the bucket: {reason}",
                named("broker", ids)
            ),
            Self::Unguarded => f.write_str(
                "the bucket has no guards, so a copy of this cluster's disks can delete its records",
            ),
            Self::SecretsInBucket(names) => write!(
                f,
                "the bucket has an earlier backup of {}, which may show the passwords of Kafka Connect",
                named("topic", names)
            ),
        }
    }
}

impl Admin {
    /// The buckets, with the partitions of one topic, or with `None` the sums of all topics. Asks each broker once.
    pub async fn describe_remote_storage(
        &self,
        topic: Option<&str>,
    ) -> Result<RemoteStorage, ClientError> {
        let request = DescribeRemoteStorageRequest {
            topic_name: topic.map(str::to_owned),
        };
        let (responses, unanswered) = self
            .ask_all_brokers("describeRemoteStorage", &request, |it| it.error_code)
            .await?;
        let mut storage = RemoteStorage {
            unanswered,
            ..Default::default()
        };
        responses
            .into_iter()
            .for_each(|(broker, response)| storage.add(broker, response));

        Ok(storage)
    }

    /// Returns why the token of the bucket keeps the cluster from writing, if it does. Unless `only_validates`, the
    /// cluster then replaces that token.
    pub async fn claim_bucket(&self, only_validates: bool) -> Result<Option<String>, ClientError> {
        let cluster = self.cluster.without_retries().operation("claimBucket");
        let response = cluster
            .call(
                Route::Any,
                &ClaimBucketRequest {
                    validate_only: only_validates,
                },
            )
            .await?;

        ClientError::check(response.error_code, response.error_message.as_deref())?;
        Ok(response.problem)
    }

    /// Fails if a claim of the bucket would hide records. Each broker knows that only for the partitions that it leads.
    pub async fn check_bucket_claim(&self) -> Result<(), ClientError> {
        let request = ClaimBucketRequest {
            validate_only: true,
        };

        // `ask_all_brokers` would drop the messages of the errors.
        let (responses, unanswered) = self
            .ask_all_brokers("claimBucket", &request, |_| ErrorCode::None.code())
            .await?;

        // That is the answer of a broker without a bucket.
        for (_, response) in responses
            .iter()
            .filter(|(_, it)| it.error_code != ErrorCode::InvalidRequest.code())
        {
            ClientError::check(response.error_code, response.error_message.as_deref())?;
        }

        unanswered
            .into_iter()
            .next()
            .map_or(Ok(()), |(_, error)| Err(error))
    }

    /// The sums of one broker, which are empty if it lacks the API.
    pub(super) async fn remote_storage_of(
        &self,
        broker: i32,
    ) -> Result<DescribeRemoteStorageResponse, ClientError> {
        let cluster = self.cluster.operation("describeRemoteStorage");
        let request = DescribeRemoteStorageRequest::default();
        match cluster
            .ask(Route::Node(broker), &request, |it| {
                ClientError::check(it.error_code, None)
            })
            .await
        {
            Err(ClientError::Unsupported(_)) => Ok(DescribeRemoteStorageResponse::default()),
            answer => answer,
        }
    }
}
