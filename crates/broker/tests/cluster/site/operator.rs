//! What an operator does with a cluster and its mirror. Each operation is repeated until it has taken effect.

use dohle_metadata::features::{DOHLE_VERSION, MIRRORS_FROM};
use dohle_protocol::ErrorCode;
use dohle_protocol::messages::alter_mirror_request::{AlteredConfig, AlteredTopic};
use dohle_protocol::messages::check_mirror_request::CheckedConfig;
use dohle_protocol::messages::check_mirror_response::ReversibleTopic;
use dohle_protocol::messages::create_partitions_request::CreatePartitionsTopic;
use dohle_protocol::messages::describe_mirrors_response::{
    DescribedMirror, DescribedPartition, DescribedTopic,
};
use dohle_protocol::messages::update_features_request::FeatureUpdateKey;
use dohle_protocol::messages::{
    AlterMirrorRequest, CheckMirrorRequest, CheckMirrorResponse, ClaimBucketRequest,
    CreatePartitionsRequest, CutOverMirrorRequest, CutOverMirrorResponse, DeleteTopicsRequest,
    DescribeMirrorsRequest, DescribeMirrorsResponse, ElectLeadersRequest, UpdateFeaturesRequest,
    UpdateFeaturesResponse,
};
use dohle_protocol::mirrors::{MirrorFailureCause, MirrorOperation, MirrorState};

use super::{Answer, Partition, Site, succeeded, until, wait_for};
use crate::moves::assign;

const MIRROR: &str = "standby";
const SETTINGS: [(&str, &str); 3] = [
    ("mirror.metadata.refresh.interval.ms", "3000"),
    ("mirror.offsets.sync.interval.ms", "1000"),
    ("request.timeout.ms", "3000"),
];
/// The types of elections.
pub(crate) const PREFERRED: i8 = 0;
pub(crate) const UNCLEAN: i8 = 1;

pub(crate) type Settings<'a> = &'a [(&'a str, &'a str)];

fn request(operation: MirrorOperation) -> AlterMirrorRequest {
    AlterMirrorRequest {
        name: MIRROR.to_owned(),
        operation: operation.code(),
        ..Default::default()
    }
}

/// A request that names a source.
fn connecting(
    operation: MirrorOperation,
    source: &Site<'_>,
    settings: Settings<'_>,
) -> AlterMirrorRequest {
    let servers = source
        .nodes()
        .map(|node| source.address(node))
        .collect::<Vec<_>>()
        .join(",");
    let all = SETTINGS
        .into_iter()
        .chain([("bootstrap.servers", servers.as_str())])
        .chain(settings.iter().copied());
    let configs = all.map(|(name, value)| AlteredConfig {
        name: name.to_owned(),
        value: Some(value.to_owned()),
    });

    AlterMirrorRequest {
        source_cluster_id: source.cluster_id(),
        configs: configs.collect(),
        ..request(operation)
    }
}

impl Site<'_> {
    pub(crate) async fn create_topic(&self, name: &str, partitions: i32, settings: Settings<'_>) {
        let create = async || {
            self.ask_any(async |it| it.try_to_create_topic(name, partitions, -1, settings).await)
                .await
        };

        // An earlier attempt may have lost its response.
        let exists = |code: i16| code == 0 || code == ErrorCode::TopicAlreadyExists.code();
        wait_for(create, |answer| {
            answer.as_ref().is_ok_and(|(code, _)| exists(*code))
        })
        .await
        .unwrap();
    }

    pub(crate) async fn delete_topic(&self, name: &str) {
        let request = DeleteTopicsRequest {
            topic_names: vec![name.to_owned()],
            timeout_ms: 1000,
            ..Default::default()
        };
        assert_eq!(self.call_any(5, &request).await.responses[0].error_code, 0);
    }

    pub(crate) async fn add_partitions(&self, name: &str, count: i32) -> Answer<()> {
        let topics = vec![CreatePartitionsTopic {
            name: name.to_owned(),
            count,
            assignments: None,
        }];
        let request = CreatePartitionsRequest {
            topics,
            timeout_ms: 1000,
            validate_only: false,
        };
        succeeded(self.call_any(3, &request).await.results[0].error_code)
    }

    pub(crate) async fn configure(&self, topic: &str, settings: Settings<'_>) {
        for (name, value) in settings {
            let set = async || {
                self.ask_any(async |client| client.set_config(2, topic, name, value).await)
                    .await
            };
            wait_for(set, |answer| *answer == Ok(None)).await.unwrap();
        }
    }

    /// Begins a reassignment, unless the cluster is too disturbed.
    pub(crate) async fn assign(&self, (topic, index): Partition, replicas: &[i32]) -> Option<()> {
        self.ask_any(async |client| assign(client, topic, index, replicas).await)
            .await
            .ok()?
    }

    /// Asks for elections in all partitions, which may fail.
    pub(crate) async fn elect(&self, election_type: i8) {
        self.call_any(
            2,
            &ElectLeadersRequest {
                election_type,
                topic_partitions: None,
                timeout_ms: 500,
            },
        )
        .await;
    }

    pub(crate) async fn make_leader(&self, partition: Partition, node: i32, election_type: i8) {
        let elect = async || {
            self.elect(election_type).await;
            until(async || self.placement(partition).await).await
        };
        wait_for(elect, |placement| placement.leader_id == node).await;
    }

    /// Moves a partition, and lets the first of the replicas lead.
    pub(crate) async fn place(&self, partition: Partition, replicas: &[i32]) {
        wait_for(
            async || self.assign(partition, replicas).await,
            Option::is_some,
        )
        .await;

        let placement = async || until(async || self.placement(partition).await).await;
        wait_for(placement, |it| {
            it.replica_nodes == replicas && it.isr_nodes.len() == replicas.len()
        })
        .await;
        self.make_leader(partition, replicas[0], PREFERRED).await;
    }

    /// Takes the disks from all replicas of a partition, and elects the first of them when it has returned.
    pub(crate) async fn replace_disks(&self, partition: Partition, replicas: &[u8]) {
        for &node in replicas {
            self.kill(node);
            self.world().wipe_disk(node);
        }
        self.elect_after_outage(partition, replicas[0]).await;
    }

    /// Starts a node once a partition has lost its leader, and elects it uncleanly.
    pub(crate) async fn elect_after_outage(&self, partition: Partition, node: u8) {
        let leader = async || {
            until(async || self.placement(partition).await)
                .await
                .leader_id
        };
        wait_for(leader, |leader| *leader < 0).await;
        self.start(node).await;
        self.make_leader(partition, node.into(), UNCLEAN).await;
    }

    /// Returns whether the cluster did not know the token.
    pub(crate) async fn claim_bucket(&self) -> bool {
        let claim = async || {
            self.call_any(
                0,
                &ClaimBucketRequest {
                    validate_only: false,
                },
            )
            .await
        };

        wait_for(claim, |response| response.error_code == 0)
            .await
            .problem
            .is_some()
    }

    /// Upgrades or downgrades a feature.
    pub(crate) async fn set_feature(&self, name: &str, level: i16) {
        until(async || succeeded(self.update_feature(name, level).await.error_code)).await;
    }

    /// Raises `dohle.version` for mirrors, unless a bucket has raised it further.
    async fn allow_mirrors(&self) {
        let update = async || self.update_feature(DOHLE_VERSION, MIRRORS_FROM).await;
        wait_for(update, |response| {
            let message = response.error_message.as_deref().unwrap_or_default();
            response.error_code == 0 || message.contains("downgrade")
        })
        .await;
    }

    async fn update_feature(&self, name: &str, level: i16) -> UpdateFeaturesResponse {
        const SAFE_DOWNGRADE: i8 = 2;

        let upgrade_type = if level == 0 { SAFE_DOWNGRADE } else { 1 };
        let update = FeatureUpdateKey {
            feature: name.to_owned(),
            max_version_level: level,
            upgrade_type,
            ..Default::default()
        };

        let request = UpdateFeaturesRequest {
            timeout_ms: 1000,
            feature_updates: vec![update],
            validate_only: false,
        };
        self.call_any(2, &request).await
    }

    async fn send_change(&self, request: &AlterMirrorRequest) -> Result<(), String> {
        let response = self.call_any(0, request).await;
        tracing::info!(site = self.index, operation = ?MirrorOperation::from_code(request.operation), ?response);

        let is_done =
            response.error_code == 0 && response.topics.iter().all(|topic| topic.error_code == 0);
        if is_done {
            Ok(())
        } else {
            Err(format!("{response:?}"))
        }
    }

    /// A request that is repeated after a lost response may be refused because the mirror has the state already.
    async fn change_to(&self, state: MirrorState, request: &AlterMirrorRequest) {
        until(async || {
            let Err(refusal) = self.send_change(request).await else {
                return Ok(());
            };

            if self
                .describe()
                .await
                .mirrors
                .iter()
                .any(|it| it.state == state.code())
            {
                Ok(())
            } else {
                Err(refusal)
            }
        })
        .await;
    }

    /// Makes one attempt at an operation on the whole mirror.
    pub(crate) async fn try_to(&self, operation: MirrorOperation) -> Result<(), String> {
        self.send_change(&request(operation)).await
    }

    pub(crate) async fn create_mirror(&self, source: &Site<'_>, settings: Settings<'_>) {
        self.allow_mirrors().await;

        let replicas = self.layout.nodes.to_string();
        let settings = [settings, &[("mirror.replication.factor", &replicas)]].concat();
        self.change_to(
            MirrorState::Mirroring,
            &connecting(MirrorOperation::Create, source, &settings),
        )
        .await;
    }

    pub(crate) async fn pause_mirror(&self) {
        self.change_to(MirrorState::Paused, &request(MirrorOperation::Pause))
            .await;
    }

    pub(crate) async fn resume(&self) {
        until(async || self.try_to(MirrorOperation::Resume).await).await;
    }

    pub(crate) async fn make_read_only(&self, topics: &[&str]) {
        self.allow_mirrors().await;

        let topics = topics.iter().map(|name| AlteredTopic {
            name: (*name).to_owned(),
            ..Default::default()
        });
        let operation = MirrorOperation::MakeReadOnly.code();
        let request = AlterMirrorRequest {
            operation,
            topics: Some(topics.collect()),
            ..Default::default()
        };
        until(async || self.send_change(&request).await).await;
    }

    pub(crate) async fn fail_over(&self) {
        self.change_to(MirrorState::Stopped, &request(MirrorOperation::ForceStop))
            .await;
        self.wait_for_topics(|topic| topic.state == MirrorState::Stopped.code())
            .await;
    }

    /// Stops one topic by force.
    pub(crate) async fn fail_over_topic(&self, name: &str) {
        let topic = AlteredTopic {
            name: name.to_owned(),
            ..Default::default()
        };
        let stop = AlterMirrorRequest {
            topics: Some(vec![topic]),
            ..request(MirrorOperation::ForceStop)
        };

        let attempt = async || (self.send_change(&stop).await, self.describe().await.topics);
        let is_stopped =
            |it: &DescribedTopic| it.name == name && it.state == MirrorState::Stopped.code();
        let _ = wait_for(attempt, |(_, topics)| topics.iter().any(is_stopped)).await;
    }

    /// Changes settings of the mirror.
    pub(crate) async fn alter_mirror(&self, settings: Settings<'_>) {
        let configs = settings.iter().map(|(name, value)| AlteredConfig {
            name: (*name).to_owned(),
            value: Some((*value).to_owned()),
        });
        let change = AlterMirrorRequest {
            configs: configs.collect(),
            ..request(MirrorOperation::Alter)
        };
        until(async || self.send_change(&change).await).await;
    }

    pub(crate) async fn try_to_cut_over(&self) -> Answer<CutOverMirrorResponse> {
        self.try_to_cut_over_with(CutOverMirrorRequest::default())
            .await
    }

    pub(crate) async fn try_to_cut_over_with(
        &self,
        choices: CutOverMirrorRequest,
    ) -> Answer<CutOverMirrorResponse> {
        let timeout_ms = if choices.timeout_ms == 0 {
            15_000
        } else {
            choices.timeout_ms
        };
        let request = CutOverMirrorRequest {
            name: MIRROR.to_owned(),
            timeout_ms,
            ..choices
        };
        let response = self
            .call(self.mirror_coordinator().await, 0, &request)
            .await;
        tracing::info!(site = self.index, ?response, "cut-over");

        response
    }

    pub(crate) async fn cut_over(&self) {
        let attempt = async || (self.try_to_cut_over().await, self.describe().await);
        let _ = wait_for(attempt, |it| {
            it.1.mirrors
                .iter()
                .any(|it| it.state == MirrorState::Stopped.code())
        })
        .await;

        self.wait_for_topics(|topic| topic.state == MirrorState::Stopped.code())
            .await;
    }

    /// Checks a mirror of `source` with these settings.
    pub(crate) async fn check_mirror(
        &self,
        source: &Site<'_>,
        settings: Settings<'_>,
        is_reversal: bool,
    ) -> CheckMirrorResponse {
        let configs = connecting(MirrorOperation::Create, source, settings)
            .configs
            .into_iter();
        let configs = configs
            .map(|it| CheckedConfig {
                name: it.name,
                value: it.value.unwrap(),
            })
            .collect();

        self.call_any(
            0,
            &CheckMirrorRequest {
                name: MIRROR.to_owned(),
                configs,
                is_reversal,
                timeout_ms: 8000,
            },
        )
        .await
    }

    /// Lets so many topics follow the cluster that has mirrored them. Returns what the check has told for the plan.
    pub(crate) async fn reverse(
        &self,
        source: &Site<'_>,
        topic_count: usize,
        may_truncate: bool,
    ) -> Vec<ReversibleTopic> {
        self.reverse_with(source, topic_count, may_truncate, |_| false)
            .await
    }

    pub(crate) async fn reverse_with(
        &self,
        source: &Site<'_>,
        topic_count: usize,
        may_truncate: bool,
        follows_retention: impl Fn(&str) -> bool,
    ) -> Vec<ReversibleTopic> {
        self.allow_mirrors().await;

        let check = async || self.check_mirror(source, &[], true).await;
        let checked = wait_for(check, |it| it.reversible_topics.len() == topic_count)
            .await
            .reversible_topics;
        let topics = checked.iter().map(|it| AlteredTopic {
            name: it.name.clone(),
            topic_id: it.topic_id,
            source_topic_id: it.source_topic_id,
            source_leader_epoch: it.source_leader_epoch,
            source_base_epoch: it.source_base_epoch,
            stopped_at_ms: it.stopped_at_ms,
            follows_retention: follows_retention(&it.name),
            ..Default::default()
        });

        let topics = Some(topics.collect());
        let request = AlterMirrorRequest {
            topics,
            may_truncate,
            ..connecting(MirrorOperation::Reverse, source, &[])
        };
        self.change_to(MirrorState::Mirroring, &request).await;

        checked
    }

    /// Asks for the recovery of one partition at the offset of a plan.
    pub(crate) async fn try_to_recover_at(
        &self,
        topic: &str,
        index: i32,
        offset: i64,
    ) -> Result<(), String> {
        let partitions = Some(vec![index]);
        let recovery_offsets = vec![offset];
        let topic = AlteredTopic {
            name: topic.to_owned(),
            partitions,
            recovery_offsets,
            ..Default::default()
        };

        self.send_change(&AlterMirrorRequest {
            topics: Some(vec![topic]),
            ..request(MirrorOperation::Recover)
        })
        .await
    }

    async fn describe_at(&self, node: u8) -> Answer<DescribeMirrorsResponse> {
        self.call(
            node,
            0,
            &DescribeMirrorsRequest {
                names: None,
                include_partitions: true,
            },
        )
        .await
    }

    /// What some node knows.
    pub(crate) async fn describe(&self) -> DescribeMirrorsResponse {
        until(async || self.describe_at(self.any_node()).await).await
    }

    async fn mirror_coordinator(&self) -> u8 {
        until(async || {
            u8::try_from(
                self.describe()
                    .await
                    .mirrors
                    .first()
                    .map_or(-1, |it| it.coordinator_id),
            )
        })
        .await
    }

    /// Waits until the description by the coordinator meets a condition.
    pub(crate) async fn wait_for_mirror(&self, holds: impl Fn(&DescribedMirror) -> bool) {
        let describe = async || {
            self.describe_at(self.mirror_coordinator().await)
                .await
                .unwrap_or_default()
        };
        wait_for(describe, |it| {
            it.mirrors
                .iter()
                .any(|mirror| mirror.is_coordinator && holds(mirror))
        })
        .await;
    }

    /// Waits until offsets are copied that are read from now on.
    pub(crate) async fn wait_for_offsets(&self) {
        let since_ms = self.now_ms();
        // The answer may be held up on its way, which makes the age seem smaller.
        let fresh = async || {
            let passed_ms = self.now_ms() - since_ms;
            (
                passed_ms,
                self.describe_at(self.mirror_coordinator().await)
                    .await
                    .unwrap_or_default(),
            )
        };

        wait_for(fresh, |(passed_ms, it)| {
            it.mirrors
                .iter()
                .any(|it| (0..*passed_ms).contains(&it.offsets_age_ms))
        })
        .await;
    }

    pub(crate) async fn wait_for_topics(
        &self,
        holds: impl Fn(&DescribedTopic) -> bool,
    ) -> Vec<DescribedTopic> {
        wait_for(
            async || self.describe().await,
            |it| !it.topics.is_empty() && it.topics.iter().all(&holds),
        )
        .await
        .topics
    }

    /// Where the copied records of a stopped partition end, according to its leader.
    pub(crate) async fn stop_offset(&self, (topic, index): Partition) -> i64 {
        until(async || {
            let topics = self.describe().await.topics;
            let stopped = topics
                .iter()
                .filter(|it| it.name == topic && it.state == MirrorState::Stopped.code());
            let led = stopped
                .flat_map(|it| &it.partitions)
                .find(|it| it.partition_index == index && it.leader_epoch >= 0);
            led.map(|it| it.mirrored_end).ok_or(topics)
        })
        .await
    }

    /// Waits until the only partition of the mirror has failed.
    pub(crate) async fn wait_for_failure(&self, cause: MirrorFailureCause) -> DescribedPartition {
        let has_failed = |topic: &DescribedTopic| {
            topic
                .partitions
                .iter()
                .any(|it| it.failure_cause == cause.code())
        };

        self.wait_for_topics(has_failed)
            .await
            .remove(0)
            .partitions
            .remove(0)
    }
}
