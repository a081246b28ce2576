//! Checks, changes, describes and verifies mirrors.
//!
//! Apache Kafka and earlier releases of Dohle have none. There, every call fails with [`ClientError::Unsupported`].

mod description;
mod verification;

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use dohle_protocol::ErrorCode;
use dohle_protocol::messages::alter_mirror_request::{AlteredConfig, AlteredTopic};
use dohle_protocol::messages::check_mirror_request::CheckedConfig;
pub use dohle_protocol::messages::check_mirror_response::{ReversiblePartition, ReversibleTopic};
use dohle_protocol::messages::{
    AlterMirrorRequest, CheckMirrorRequest, CutOverMirrorRequest, DescribeMirrorsRequest,
    ListOffsetsRequest,
};
pub use dohle_protocol::mirrors::{
    MirrorFailureCause, MirrorOperation, MirrorSeverity, MirrorState,
};

pub use self::description::{
    MirrorDescription, MirrorLag, MirrorRemark, MirroredPartition, MirroredTopic, Mirrors,
    PartitionFailure,
};
pub use self::verification::{
    Observation, ObservationKind, Verification, VerificationProgress, VerificationScope,
    VerificationStep,
};
use super::offsets::require_all;
use super::own_apis::time_in;
use super::{Admin, Offsets, Results};
use crate::cluster::Route;
use crate::errors::ClientError;
use crate::fetcher::PartitionName;
use crate::leaders::ask_leaders;
use crate::offsets;

/// How long the response to an attempt at a cut-over may take once its time is over.
const RESPONSE_TIME: Duration = Duration::from_secs(10);
/// With this id, ListOffsets also counts the records that are not committed.
const DEBUGGING_REPLICA_ID: i32 = -2;

/// The settings of a mirror. Secrets are references, which only the brokers resolve.
pub type MirrorSettings = BTreeMap<String, String>;

/// Topics by name, each with some of its partitions, or with `None` for all.
pub type TopicSelection = BTreeMap<String, Option<Vec<i32>>>;

/// What a check prepares.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum CheckPurpose {
    /// A mirror that creates its topics.
    Mirroring,
    /// A mirror whose topics exist, because its source has once copied them.
    Reversal,
}

/// What a broker has found at a source.
#[derive(Clone, Debug)]
pub struct MirrorCheck {
    /// The cluster id of the source. `None` if the source has not answered.
    pub source_cluster_id: Option<String>,
    /// The program and release of the source, as far as its APIs show them.
    pub source_version: String,
    /// The time of a request from that broker to the source.
    pub round_trip: Option<Duration>,
    /// The number of topics that would be copied.
    pub topic_count: i32,
    /// The number of their partitions.
    pub partition_count: i32,
    /// The number of groups whose offsets would be copied.
    pub group_count: i32,
    /// The number of grants on these topics that the source lacks.
    pub own_grant_count: i32,
    /// What stands in the way, or deserves attention.
    pub findings: Vec<MirrorRemark>,
    /// The topics that a reversal can take.
    pub reversible_topics: Vec<ReversibleTopic>,
}

/// The result of an attempt at a planned cut-over.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum CutOver {
    /// Nothing has changed, for these reasons.
    Obstructed(Vec<String>),
    /// Nothing has changed, and nothing will until the operator chooses for the groups that these reasons name.
    Undecided(Vec<String>),
    /// These topics have begun to stop, with these warnings.
    Stopping(Vec<String>, Vec<String>),
}

/// What a planned cut-over asks for.
#[derive(Clone, Copy, Debug)]
pub struct CutOverOptions<'a> {
    /// The topics to stop, or `None` for the whole mirror.
    pub topics: Option<&'a [String]>,
    /// For how long the source must take no records.
    pub quiet: Duration,
    /// The time of the attempt.
    pub timeout: Duration,
    /// Patterns for the groups that keep what they have committed here, beyond the offsets of the source.
    pub kept_groups: &'a str,
    /// Patterns for the groups that get the offsets of the source instead.
    pub copied_groups: &'a str,
    /// Whether the attempt has its usual result, but stops nothing.
    pub is_dry_run: bool,
}

impl Admin {
    /// Asks each broker once about the mirror `name`, or about all mirrors. An unknown name is missing in the result.
    /// Needs Describe on the cluster.
    pub async fn describe_mirrors(&self, name: Option<&str>) -> Result<Mirrors, ClientError> {
        let request = DescribeMirrorsRequest {
            names: name.map(|it| vec![it.to_owned()]),
            include_partitions: true,
        };
        let (responses, unanswered) = self
            .ask_all_brokers("describeMirrors", &request, |it| it.error_code)
            .await?;

        Ok(Mirrors {
            unanswered,
            ..Mirrors::merge(responses.into_iter().map(|(_, response)| response))
        })
    }

    /// The topics that each broker knows to be read-only. Fails unless all brokers that are alive answer.
    pub async fn list_read_only_topics(
        &self,
    ) -> Result<BTreeMap<i32, BTreeSet<String>>, ClientError> {
        let request = DescribeMirrorsRequest {
            names: None,
            include_partitions: false,
        };
        let (responses, mut unanswered) = self
            .ask_all_brokers("describeMirrors", &request, |it| it.error_code)
            .await?;
        match unanswered.pop() {
            Some((_, error)) => Err(error),
            None => Ok(responses
                .into_iter()
                .map(|(id, it)| (id, it.read_only_topics.into_iter().collect()))
                .collect()),
        }
    }

    /// Lets a broker look at the source with these settings. Changes nothing, and needs Alter on the cluster.
    pub async fn check_mirror(
        &self,
        name: &str,
        settings: &MirrorSettings,
        purpose: CheckPurpose,
    ) -> Result<MirrorCheck, ClientError> {
        let cluster = self.cluster.operation("checkMirror");
        let request = CheckMirrorRequest {
            name: name.to_owned(),
            configs: settings
                .clone()
                .into_iter()
                .map(|(name, value)| CheckedConfig { name, value })
                .collect(),
            is_reversal: purpose == CheckPurpose::Reversal,
            // Less than the client waits, so that the broker can still report what the source has not answered.
            timeout_ms: cluster.remaining_ms() / 5 * 4,
        };

        let response = cluster.call(Route::Any, &request).await?;
        ClientError::check(response.error_code, response.error_message.as_deref())?;

        Ok(MirrorCheck {
            source_cluster_id: response.source_cluster_id,
            source_version: response.source_version,
            round_trip: time_in(response.round_trip_ms.into()),
            topic_count: response.topic_count,
            partition_count: response.partition_count,
            group_count: response.group_count,
            own_grant_count: response.own_grant_count,
            findings: response
                .findings
                .into_iter()
                .map(|it| MirrorRemark::new(it.severity, it.message))
                .collect(),
            reversible_topics: response.reversible_topics,
        })
    }

    /// Creates a mirror of the cluster whose id a check has found. Needs `dohle.version` 2.
    pub async fn create_mirror(
        &self,
        name: &str,
        source_cluster_id: &str,
        settings: &MirrorSettings,
    ) -> Result<(), ClientError> {
        self.alter_mirror(&creation(
            name,
            MirrorOperation::Create,
            source_cluster_id,
            settings,
        ))
        .await
        .map(drop)
    }

    /// Sets the settings with a value, and removes those without one. Without `may_truncate`, the controller refuses a
    /// change with which a topic would take a limit of retention from the source.
    pub async fn alter_mirror_settings(
        &self,
        name: &str,
        changes: &BTreeMap<String, Option<String>>,
        may_truncate: bool,
    ) -> Result<(), ClientError> {
        let configs = changes
            .clone()
            .into_iter()
            .map(|(name, value)| AlteredConfig { name, value })
            .collect();
        let request = AlterMirrorRequest {
            configs,
            may_truncate,
            ..request(name, MirrorOperation::Alter)
        };
        self.alter_mirror(&request).await.map(drop)
    }

    /// Carries out an operation that needs no settings, on some topics or on the whole mirror. The name is empty for
    /// the two operations on a source. Returns the results of the topics.
    pub async fn change_mirror(
        &self,
        name: &str,
        operation: MirrorOperation,
        topics: Option<&TopicSelection>,
    ) -> Result<Results<String, ()>, ClientError> {
        let topic = |(name, partitions)| AlteredTopic {
            name,
            partitions,
            ..AlteredTopic::default()
        };
        let topics = topics.map(|topics| topics.clone().into_iter().map(topic).collect());

        self.alter_mirror(&AlterMirrorRequest {
            topics,
            ..request(name, operation)
        })
        .await
    }

    /// The log end offsets of these partitions, which lie beyond the high watermarks while replicas are missing.
    pub async fn list_log_ends(
        &self,
        partitions: &BTreeSet<PartitionName>,
    ) -> Result<Offsets, ClientError> {
        let cluster = self.cluster.operation("listOffsets");
        let timeout_ms = cluster.remaining_ms();
        let request = |led: &[PartitionName]| ListOffsetsRequest {
            replica_id: DEBUGGING_REPLICA_ID,
            ..offsets::request(led, offsets::LATEST, timeout_ms)
        };

        require_all(
            &ask_leaders(&cluster, partitions, request, offsets::outcomes).await?,
            partitions,
        )
    }

    /// Recovers failed partitions. The controller refuses a topic in which one would continue at another offset.
    pub async fn recover_mirror(
        &self,
        name: &str,
        offsets: &Offsets,
    ) -> Result<Results<String, ()>, ClientError> {
        let mut topics = BTreeMap::new();
        for ((name, index), offset) in offsets {
            let topic = topics.entry(name).or_insert_with(|| AlteredTopic {
                name: name.clone(),
                ..Default::default()
            });
            topic.partitions.get_or_insert_default().push(*index);
            topic.recovery_offsets.push(*offset);
        }

        let topics = Some(topics.into_values().collect());
        self.alter_mirror(&AlterMirrorRequest {
            topics,
            ..request(name, MirrorOperation::Recover)
        })
        .await
    }

    /// Makes topics of this cluster follow the one that has mirrored them, and creates the mirror if it is missing.
    /// With `follows_retention`, they take the retention of the other cluster, and delete what that has deleted.
    pub async fn reverse_mirror(
        &self,
        name: &str,
        source_cluster_id: &str,
        settings: &MirrorSettings,
        topics: &[ReversibleTopic],
        follows_retention: bool,
    ) -> Result<Results<String, ()>, ClientError> {
        let topics = topics.iter().map(|topic| AlteredTopic {
            name: topic.name.clone(),
            partitions: None,
            recovery_offsets: Vec::new(),
            follows_retention: follows_retention || topic.is_repartition_topic,
            topic_id: topic.topic_id,
            source_topic_id: topic.source_topic_id,
            source_leader_epoch: topic.source_leader_epoch,
            source_base_epoch: topic.source_base_epoch,
            stopped_at_ms: topic.stopped_at_ms,
        });

        let creation = creation(name, MirrorOperation::Reverse, source_cluster_id, settings);
        self.alter_mirror(&AlterMirrorRequest {
            topics: Some(topics.collect()),
            ..creation
        })
        .await
    }

    /// Asks the coordinator of a mirror for one attempt to stop some topics, or the whole mirror, without loss. After a
    /// [temporary](ClientError::is_temporary) error, the topics may be stopping, and the coordinator may be another.
    pub async fn cut_over_mirror(
        &self,
        mirror: &MirrorDescription,
        options: CutOverOptions<'_>,
    ) -> Result<CutOver, ClientError> {
        let CutOverOptions {
            topics,
            quiet,
            timeout,
            kept_groups,
            copied_groups,
            is_dry_run,
        } = options;

        let cluster = self.cluster.without_retries().operation("cutOverMirror");
        let missing = || ClientError::refused(ErrorCode::CoordinatorNotAvailable.code(), None);
        let timeout_ms = i32::try_from(timeout.as_millis())
            .unwrap_or(i32::MAX)
            .max(1);
        let request = CutOverMirrorRequest {
            name: mirror.name.clone(),
            topics: topics.map(<[String]>::to_vec),
            quiet_ms: i32::try_from(quiet.as_millis()).unwrap_or(i32::MAX),
            timeout_ms: if is_dry_run { -timeout_ms } else { timeout_ms },
            kept_groups: kept_groups.to_owned(),
            copied_groups: copied_groups.to_owned(),
        };

        let mut connection = cluster
            .open(Route::Node(mirror.coordinator.ok_or_else(missing)?))
            .await?;
        let response = connection
            .call_within(timeout + RESPONSE_TIME, &request)
            .await?;
        ClientError::check(response.error_code, response.error_message.as_deref())?;

        if response.obstacles.is_empty() {
            return Ok(CutOver::Stopping(
                response.stopping_topics,
                response.warnings,
            ));
        }

        Ok(if response.needs_choice {
            CutOver::Undecided(response.obstacles)
        } else {
            CutOver::Obstructed(response.obstacles)
        })
    }

    async fn alter_mirror(
        &self,
        request: &AlterMirrorRequest,
    ) -> Result<Results<String, ()>, ClientError> {
        let response = self
            .cluster
            .operation("alterMirror")
            .call(Route::Any, request)
            .await?;
        ClientError::check(response.error_code, response.error_message.as_deref())?;

        let topics = response.topics.into_iter();
        Ok(topics
            .map(|it| {
                (
                    it.name,
                    ClientError::check(it.error_code, it.error_message.as_deref()),
                )
            })
            .collect())
    }
}

fn request(name: &str, operation: MirrorOperation) -> AlterMirrorRequest {
    AlterMirrorRequest {
        name: name.to_owned(),
        operation: operation.code(),
        ..AlterMirrorRequest::default()
    }
}

fn creation(
    name: &str,
    operation: MirrorOperation,
    source_id: &str,
    settings: &MirrorSettings,
) -> AlterMirrorRequest {
    let configs = settings
        .clone()
        .into_iter()
        .map(|(name, value)| AlteredConfig {
            name,
            value: Some(value),
        });

    AlterMirrorRequest {
        source_cluster_id: source_id.to_owned(),
        configs: configs.collect(),
        ..request(name, operation)
    }
}
