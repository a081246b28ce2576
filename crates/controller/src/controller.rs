//! The controller as used by its single actor: the sessions, and the decisions of one batch.

use std::sync::Arc;
use std::time::Duration;

use dohle_config::{DynamicConfig, ServerConfig};
use dohle_metadata::founding::{Founding, FoundingKind};
use dohle_metadata::{Image, Replay};
use dohle_model::BrokerId;
use dohle_protocol::messages::{
    AdmitStopRequest, AdmitStopResponse, AllocateProducerIdsRequest, AllocateProducerIdsResponse,
    AlterClientQuotasRequest, AlterClientQuotasResponse, AlterConfigsRequest, AlterConfigsResponse,
    AlterMirrorRequest, AlterMirrorResponse, AlterPartitionReassignmentsRequest,
    AlterPartitionReassignmentsResponse, AlterPartitionRequest, AlterPartitionResponse,
    AlterUserScramCredentialsRequest, AlterUserScramCredentialsResponse,
    AssignReplicasToDirsRequest, AssignReplicasToDirsResponse, BrokerHeartbeatRequest,
    BrokerHeartbeatResponse, BrokerRegistrationRequest, BrokerRegistrationResponse,
    ControllerRegistrationRequest, ControllerRegistrationResponse, CreateAclsRequest,
    CreateAclsResponse, CreateDelegationTokenRequest, CreateDelegationTokenResponse,
    CreatePartitionsRequest, CreatePartitionsResponse, CreateTopicsRequest, CreateTopicsResponse,
    DeleteAclsRequest, DeleteAclsResponse, DeleteTopicsRequest, DeleteTopicsResponse,
    ElectLeadersRequest, ElectLeadersResponse, ExpireDelegationTokenRequest,
    ExpireDelegationTokenResponse, IncrementalAlterConfigsRequest, IncrementalAlterConfigsResponse,
    RenewBucketTokenRequest, RenewBucketTokenResponse, RenewDelegationTokenRequest,
    RenewDelegationTokenResponse, ReportLoadRequest, ReportLoadResponse, ReportLogsRequest,
    ReportLogsResponse, RestoreTopicRequest, RestoreTopicResponse, UnregisterBrokerRequest,
    UnregisterBrokerResponse, UnregisterControllerRequest, UnregisterControllerResponse,
    UpdateFeaturesRequest, UpdateFeaturesResponse, UpdateMirrorRequest, UpdateMirrorResponse,
};
use dohle_protocol::records::metadata::{MetadataRecord, UserScramCredentialRecord};
use dohle_quotas::{Ledger, QuotaKind, QuotaWindow, Usage};
use dohle_seams::{Randomness, RandomnessExt, WallClock};

use crate::balancing::LoadReports;
use crate::decision::Requester;
use crate::decision::{ApiError, Context, Decision};
use crate::delegation_tokens::{DelegationTokens, expired_tokens};
use crate::mutation_quota::MutationQuota;
use crate::partition_budget::{Headroom, PartitionBudget};
use crate::safe_stop::{SafeStops, VoterContact};
use crate::sessions::Sessions;
use crate::topic_gate::Origin;
use crate::unclean_election::ReplicaLogs;
use crate::update_features::QuorumKind;
use crate::{
    access_changes, alter_partition, assign_replicas, bootstrap, bucket_guards, config_changes,
    controller_registration, create_partitions, create_topics, credential_changes, delete_topics,
    elect_leaders, heartbeat, leadership, mirrors, partition_reassignments, producer_ids,
    quota_changes, registration, restore_topic, update_features,
};

/// Settings that do not change while a node leads.
#[derive(Clone, Debug)]
pub struct ControllerSettings {
    /// The configuration from the node's file. Dynamic configuration comes from the image.
    pub config: Arc<ServerConfig>,
    /// The id of the cluster, which brokers must specify.
    pub cluster_id: String,
    /// The feature levels by name with which a new cluster starts. Ignored if there is metadata already.
    pub new_cluster_features: Vec<(String, i16)>,
    /// The users with whom a new cluster starts. Ignored if there is metadata already.
    pub new_cluster_accounts: Vec<UserScramCredentialRecord>,
    /// The randomness for generating ids and placing replicas.
    pub randomness: Arc<dyn Randomness>,
    /// The clock for the times of decisions and of delegation tokens.
    pub clock: Arc<dyn WallClock>,
}

/// Makes the decisions of the leader. It is created once a node has become the leader and has applied everything
/// committed before, and is dropped when the node loses leadership. Its state beyond the image is soft state that a
/// new leader can do without.
///
/// Its actor runs a loop: [`begin_batch`](Self::begin_batch) with the committed image; any number of requests and
/// calls of [`fence_expired_broker`](Self::fence_expired_broker), each based on the effects of the previous ones;
/// then [`take_records`](Self::take_records), which are proposed as one entry. **No response of a batch may be sent
/// before that entry is committed**, not even one that changed nothing, because it may reflect an earlier decision
/// of the batch. If there are no records, there is nothing to wait for. If the entry is not committed, the
/// controller must be discarded.
///
/// Times are measured from any fixed point on a monotonic clock.
#[derive(Debug)]
pub struct Controller {
    settings: ControllerSettings,
    /// The node's configuration, including dynamic overrides from the decided image.
    config: DynamicConfig,
    sessions: Sessions,
    /// The partitions that clients with a quota have created and deleted.
    mutations: Ledger,
    budget: PartitionBudget,
    committed: Arc<Image>,
    /// The committed image with all later decisions applied.
    decided: Replay,
    records: Vec<MetadataRecord>,
    voters: Vec<i32>,
    quorum_kind: QuorumKind,
    tokens: DelegationTokens,
    stops: SafeStops,
    loads: LoadReports,
    logs: ReplicaLogs,
}

impl Controller {
    /// Starts making decisions based on `committed`. Live brokers get a full
    /// `broker.session.timeout.ms` to send a heartbeat.
    #[must_use]
    pub fn new(settings: ControllerSettings, committed: Arc<Image>, now: Duration) -> Self {
        let timeout = Duration::from_millis(
            u64::try_from(settings.config.broker_session_timeout_ms).unwrap_or(0),
        );
        let sessions = Sessions::begin(&committed, timeout, now);
        let decided = Replay::new(Arc::clone(&committed), committed.metadata_offset() + 1);

        let config = DynamicConfig::new(Arc::clone(&settings.config));
        let ServerConfig {
            controller_quota_window_num: samples,
            controller_quota_window_size_seconds: seconds,
            ..
        } = *settings.config;
        let mutations = Ledger::new(
            QuotaKind::ControllerMutation,
            QuotaWindow::new(samples, seconds),
        );
        let tokens = DelegationTokens::new(&settings.config, &committed);
        let mut controller = Self {
            settings,
            config,
            sessions,
            mutations,
            budget: PartitionBudget::new(&committed),
            committed,
            decided,
            records: Vec::new(),
            voters: Vec::new(),
            quorum_kind: QuorumKind::Dynamic,
            tokens,
            stops: SafeStops::default(),
            loads: LoadReports::default(),
            logs: ReplicaLogs::new(now),
        };
        controller.follow_dynamic_settings();
        controller
    }

    /// Starts a batch based on the committed image.
    ///
    /// # Panics
    /// If the records of the previous batch were not taken, because they would be lost.
    pub fn begin_batch(&mut self, committed: Arc<Image>) {
        assert!(
            self.records.is_empty(),
            "the records of the previous batch were not taken"
        );

        // The final index of the entry is not known yet, but it will not be lower.
        self.decided = Replay::new(Arc::clone(&committed), committed.metadata_offset() + 1);
        self.committed = committed;
        self.follow_dynamic_settings();
    }

    /// The image including all decisions of the batch.
    #[must_use]
    pub fn image(&self) -> &Image {
        self.decided.image()
    }

    /// The number of records in the batch so far. A batch should end soon after it reaches Kafka's limit of 10 000.
    #[must_use]
    pub fn batch_size(&self) -> usize {
        self.records.len()
    }

    /// Ends the batch and returns its records, in order.
    #[must_use]
    pub fn take_records(&mut self) -> Vec<MetadataRecord> {
        std::mem::take(&mut self.records)
    }

    /// Must be called first by a new leader. Adds the initial records of a cluster, if they are missing.
    pub fn activate(&mut self) {
        let records = bootstrap::activation_records(
            self.image(),
            &self.settings.new_cluster_features,
            &self.settings.new_cluster_accounts,
            &self.settings.config,
        );

        self.adopt_settings(Decision {
            records,
            response: (),
        });
    }

    /// Gives the founding of the quorum an identity, unless it has one. To be called after [`Self::activate`].
    pub fn identify_founding(&mut self) {
        if self.image().founding().is_none() {
            let kind = if self.committed.is_empty() {
                FoundingKind::New
            } else {
                FoundingKind::Late
            };
            let founding = Founding {
                id: self.settings.randomness.uuid(),
                kind,
            };
            self.change(|_| vec![founding.to_record()]);
        }
    }

    /// Handles CreateTopics, versions 2 to 7. Errors are in the response, per topic.
    pub fn create_topics(
        &mut self,
        request: &CreateTopicsRequest,
        requester: &Requester,
        now: Duration,
    ) -> CreateTopicsResponse {
        self.mutate(requester, now, |context, quota, headroom| {
            create_topics::create_topics(context, request, Origin::of(requester), quota, headroom)
        })
    }

    /// Handles DeleteTopics, by name or id as in version 6, or by `topic_names` as in earlier versions. Errors are
    /// in the response, per topic. Note for callers with older clients: versions before 3 use INVALID_REQUEST
    /// instead of TOPIC_DELETION_DISABLED.
    pub fn delete_topics(
        &mut self,
        request: &DeleteTopicsRequest,
        requester: &Requester,
        now: Duration,
    ) -> DeleteTopicsResponse {
        let now_ms = self.settings.clock.now_ms();
        self.mutate(requester, now, |context, quota, _| {
            delete_topics::delete_topics(context, request, quota, now_ms)
        })
    }

    /// Handles CreatePartitions, versions 0 to 3. Errors are in the response, per topic.
    pub fn create_partitions(
        &mut self,
        request: &CreatePartitionsRequest,
        requester: &Requester,
        now: Duration,
    ) -> CreatePartitionsResponse {
        self.mutate(requester, now, |context, quota, headroom| {
            create_partitions::create_partitions(context, request, quota, headroom)
        })
    }

    /// Handles ElectLeaders, versions 0 to 2. Errors are in the response, per partition.
    pub fn elect_leaders(
        &mut self,
        request: &ElectLeadersRequest,
        now: Duration,
    ) -> ElectLeadersResponse {
        let context = context(&self.settings, &self.config, &self.decided, &self.voters);
        let decision =
            elect_leaders::elect_leaders(&context, &self.sessions, &mut self.logs, request, now);
        self.adopt(decision)
    }

    /// Handles ReportLogs, version 0, and holds the unclean elections that have waited for it.
    pub fn report_logs(
        &mut self,
        request: &ReportLogsRequest,
        now: Duration,
    ) -> ReportLogsResponse {
        let context = context(&self.settings, &self.config, &self.decided, &self.voters);
        let broker = BrokerId(request.broker_id);
        if let Err(error) = registration::check_epoch(context.image, broker, request.broker_epoch) {
            return ReportLogsResponse {
                error_code: error.code(),
            };
        }

        self.logs.add(request, now);

        let records =
            leadership::elections_by_logs(&context, &self.sessions, &mut self.logs, request, now);
        if !records.is_empty() {
            tracing::warn!(
                partitions = records.len(),
                "elected the replicas with the best logs, which may lack records unless they were in sync and synced their logs"
            );
        }

        self.adopt(Decision {
            records,
            response: ReportLogsResponse::default(),
        })
    }

    /// Handles RestoreTopic, version 0.
    pub fn restore_topic(
        &mut self,
        request: &RestoreTopicRequest,
        requester: &Requester,
        now: Duration,
    ) -> RestoreTopicResponse {
        self.mutate(requester, now, |context, quota, headroom| {
            restore_topic::restore_topic(context, request, quota, headroom)
        })
    }

    /// Handles RenewBucketToken, version 0.
    pub fn renew_bucket_token(
        &mut self,
        request: &RenewBucketTokenRequest,
    ) -> RenewBucketTokenResponse {
        let context = context(&self.settings, &self.config, &self.decided, &self.voters);
        let decision =
            bucket_guards::renew_token(&context, &self.settings.config, self.quorum_kind, request);
        self.adopt(decision)
    }

    /// Handles AlterMirror, version 0. Errors are in the response, for the request or per topic.
    pub fn alter_mirror(&mut self, request: &AlterMirrorRequest) -> AlterMirrorResponse {
        let context = context(&self.settings, &self.config, &self.decided, &self.voters);
        let decision = mirrors::alter_mirror(
            &context,
            &self.settings.cluster_id,
            request,
            self.settings.clock.now_ms(),
        );

        self.adopt(decision)
    }

    /// Handles UpdateMirror, version 0. Errors are in the response, for the request or per item.
    pub fn update_mirror(
        &mut self,
        request: &UpdateMirrorRequest,
        now: Duration,
    ) -> UpdateMirrorResponse {
        let now_ms = self.settings.clock.now_ms();
        mirrors::update_mirror(self, request, now, now_ms)
    }

    /// Handles AlterPartitionReassignments, versions 0 and 1. Errors are in the response, per partition.
    pub fn alter_partition_reassignments(
        &mut self,
        request: &AlterPartitionReassignmentsRequest,
    ) -> AlterPartitionReassignmentsResponse {
        let context = context(&self.settings, &self.config, &self.decided, &self.voters);
        let decision = partition_reassignments::alter_partition_reassignments(&context, request);
        self.adopt(decision)
    }

    /// Handles AlterPartition, version 3. Errors are in the response, per partition.
    pub fn alter_partition(&mut self, request: &AlterPartitionRequest) -> AlterPartitionResponse {
        let context = context(&self.settings, &self.config, &self.decided, &self.voters);
        let decision = alter_partition::alter_partition(&context, request);
        self.adopt(decision)
    }

    /// Handles AssignReplicasToDirs, version 0. Errors are in the response, per partition.
    pub fn assign_replicas_to_dirs(
        &mut self,
        request: &AssignReplicasToDirsRequest,
    ) -> AssignReplicasToDirsResponse {
        let context = context(&self.settings, &self.config, &self.decided, &self.voters);
        let decision = assign_replicas::assign_replicas_to_dirs(&context, request);
        self.adopt(decision)
    }

    /// Handles UpdateFeatures, versions 0 to 2. The response has a result for each feature, which
    /// only versions 0 and 1 need.
    pub fn update_features(&mut self, request: &UpdateFeaturesRequest) -> UpdateFeaturesResponse {
        let context = context(&self.settings, &self.config, &self.decided, &self.voters);
        let decision = update_features::update_features(
            &context,
            &self.settings.config,
            self.quorum_kind,
            request,
        );

        self.adopt_settings(decision)
    }

    /// Handles IncrementalAlterConfigs, versions 0 and 1, for all stored configuration. The configuration of a broker
    /// must already have been validated by that broker. Errors are in the response, per resource.
    pub fn incremental_alter_configs(
        &mut self,
        request: &IncrementalAlterConfigsRequest,
        requester: &Requester,
    ) -> IncrementalAlterConfigsResponse {
        let context = context(&self.settings, &self.config, &self.decided, &self.voters);
        let decision = config_changes::incremental_alter_configs(&context, request, requester);
        self.adopt_settings(decision)
    }

    /// Handles AlterConfigs, versions 0 to 2; otherwise like
    /// [`incremental_alter_configs`](Self::incremental_alter_configs).
    pub fn alter_configs(
        &mut self,
        request: &AlterConfigsRequest,
        requester: &Requester,
    ) -> AlterConfigsResponse {
        let context = context(&self.settings, &self.config, &self.decided, &self.voters);
        let decision = config_changes::alter_configs(&context, request, requester);
        self.adopt_settings(decision)
    }

    /// Sets the ids of the controllers with a vote, which must be able to read every record.
    pub fn follow_voters(&mut self, voters: Vec<i32>) {
        self.voters = voters;
    }

    /// Sets which voters answer this leader, including itself.
    pub fn follow_voter_contacts(&mut self, contacts: Vec<VoterContact>) {
        self.stops.voters = contacts;
    }

    /// Sets whether the voters can change. **If a decision raises `kraft.version` of a static quorum, the caller must
    /// make the quorum dynamic as it commits that record.**
    pub fn follow_quorum_kind(&mut self, kind: QuorumKind) {
        self.quorum_kind = kind;
    }

    /// Handles CreateAcls, versions 1 to 3. Errors are in the response, per rule.
    pub fn create_acls(&mut self, request: &CreateAclsRequest) -> CreateAclsResponse {
        let context = context(&self.settings, &self.config, &self.decided, &self.voters);
        let decision = access_changes::create_acls(&context, request);
        self.adopt(decision)
    }

    /// Handles DeleteAcls, versions 1 to 3. Errors are in the response, per filter.
    pub fn delete_acls(&mut self, request: &DeleteAclsRequest) -> DeleteAclsResponse {
        let context = context(&self.settings, &self.config, &self.decided, &self.voters);
        let decision = access_changes::delete_acls(&context, request);
        self.adopt(mirrors::release_copies(context.image, decision))
    }

    /// Handles AlterUserScramCredentials, version 0. Errors are in the response, per user.
    pub fn alter_credentials(
        &mut self,
        request: &AlterUserScramCredentialsRequest,
    ) -> AlterUserScramCredentialsResponse {
        let context = context(&self.settings, &self.config, &self.decided, &self.voters);
        let decision = credential_changes::alter_credentials(&context, request, &mut self.tokens);
        self.adopt(decision)
    }

    /// Handles AlterClientQuotas, versions 0 and 1. A broker must have resolved the names of hosts. Errors are in the
    /// response, per entity.
    pub fn alter_quotas(
        &mut self,
        request: &AlterClientQuotasRequest,
        requester: &Requester,
    ) -> AlterClientQuotasResponse {
        let context = context(&self.settings, &self.config, &self.decided, &self.voters);
        let decision = quota_changes::alter_quotas(&context, request, requester);
        self.adopt(mirrors::release_copies(context.image, decision))
    }

    /// Handles CreateDelegationToken, versions 1 to 3.
    pub fn create_token(
        &mut self,
        request: &CreateDelegationTokenRequest,
        requester: &Requester,
    ) -> CreateDelegationTokenResponse {
        let context = context(&self.settings, &self.config, &self.decided, &self.voters);
        let decision =
            self.tokens
                .create(&context, request, requester, self.settings.clock.now_ms());
        self.adopt(decision)
    }

    /// Handles RenewDelegationToken, versions 1 and 2.
    pub fn renew_token(
        &mut self,
        request: &RenewDelegationTokenRequest,
        requester: &Requester,
    ) -> RenewDelegationTokenResponse {
        let context = context(&self.settings, &self.config, &self.decided, &self.voters);
        let decision =
            self.tokens
                .renew(&context, request, requester, self.settings.clock.now_ms());
        self.adopt(decision)
    }

    /// Handles ExpireDelegationToken, versions 1 and 2.
    pub fn expire_token(
        &mut self,
        request: &ExpireDelegationTokenRequest,
        requester: &Requester,
    ) -> ExpireDelegationTokenResponse {
        let context = context(&self.settings, &self.config, &self.decided, &self.voters);
        let decision =
            self.tokens
                .expire(&context, request, requester, self.settings.clock.now_ms());
        self.adopt(decision)
    }

    /// Whether [`Self::remove_expired_tokens`] has anything to do.
    #[must_use]
    pub fn has_expired_tokens(&self) -> bool {
        expired_tokens(self.decided.image(), self.settings.clock.now_ms())
            .next()
            .is_some()
    }

    /// Removes the delegation tokens that have expired, as many as fit into a batch.
    pub fn remove_expired_tokens(&mut self) {
        let records = self
            .tokens
            .remove_expired(self.decided.image(), self.settings.clock.now_ms());
        self.adopt(Decision {
            records,
            response: (),
        });
    }

    /// The quotas for creating and deleting partitions that are in use.
    #[must_use]
    pub fn mutation_usage(&self, now: Duration) -> Vec<Usage> {
        self.mutations.usage(now)
    }

    /// Handles ControllerRegistration, version 0.
    pub fn register_controller(
        &mut self,
        request: &ControllerRegistrationRequest,
    ) -> ControllerRegistrationResponse {
        let context = context(&self.settings, &self.config, &self.decided, &self.voters);
        let decision = controller_registration::register_controller(&context, request);
        self.adopt(decision)
    }

    /// Handles UnregisterController, version 0.
    pub fn unregister_controller(
        &mut self,
        request: &UnregisterControllerRequest,
    ) -> UnregisterControllerResponse {
        let context = context(&self.settings, &self.config, &self.decided, &self.voters);
        let decision = controller_registration::unregister_controller(&context, request);
        self.adopt(decision)
    }

    /// Handles BrokerRegistration, versions 0 to 4.
    pub fn register_broker(
        &mut self,
        request: &BrokerRegistrationRequest,
        requester: &Requester,
        now: Duration,
    ) -> BrokerRegistrationResponse {
        let context = context(&self.settings, &self.config, &self.decided, &self.voters);
        let cluster_id = &self.settings.cluster_id;
        let decision = registration::register_broker(
            &context,
            &mut self.sessions,
            cluster_id,
            request,
            requester,
            now,
        );

        if !decision.records.is_empty() {
            self.logs.on_registration(BrokerId(request.broker_id), now);
        }

        self.adopt(decision)
    }

    /// Handles BrokerHeartbeat, versions 0 to 2. Pass all waiting heartbeats before checking for expired sessions.
    pub fn broker_heartbeat(
        &mut self,
        request: &BrokerHeartbeatRequest,
        now: Duration,
    ) -> BrokerHeartbeatResponse {
        let before = context(&self.settings, &self.config, &self.decided, &self.voters);
        let decision =
            heartbeat::broker_heartbeat(&before, &mut self.sessions, &self.committed, request, now);
        let response = self.adopt(decision);

        let after = context(&self.settings, &self.config, &self.decided, &self.voters);
        let records = heartbeat::directories_change(&after, request);
        self.adopt(Decision { records, response })
    }

    /// Handles AdmitStop, version 0.
    pub fn admit_stop(&mut self, request: &AdmitStopRequest, now: Duration) -> AdmitStopResponse {
        let context = context(&self.settings, &self.config, &self.decided, &self.voters);
        let decision = self.stops.admit(
            &context,
            &self.sessions,
            self.committed.metadata_offset(),
            request,
            now,
        );

        self.adopt(decision)
    }

    /// The number of nodes that wait for the admission of their stop.
    #[must_use]
    pub fn waiting_stops(&self, now: Duration) -> usize {
        self.stops.waiting_count(now)
    }

    /// Handles ReportLoad, version 0.
    pub fn report_load(
        &mut self,
        request: &ReportLoadRequest,
        now: Duration,
    ) -> ReportLoadResponse {
        self.loads.add(self.decided.image(), request, now)
    }

    /// The recent reports of the brokers.
    #[must_use]
    pub fn load_reports(&self, now: Duration) -> LoadReports {
        self.loads.recent(now)
    }

    /// Handles UnregisterBroker, version 0.
    pub fn unregister_broker(
        &mut self,
        request: &UnregisterBrokerRequest,
    ) -> UnregisterBrokerResponse {
        let context = context(&self.settings, &self.config, &self.decided, &self.voters);
        let decision = registration::unregister_broker(&context, &mut self.sessions, request);
        self.adopt(decision)
    }

    /// Handles AllocateProducerIds, version 0. Allocates a block of 1000 ids.
    pub fn allocate_producer_ids(
        &mut self,
        request: &AllocateProducerIdsRequest,
    ) -> AllocateProducerIdsResponse {
        let context = context(&self.settings, &self.config, &self.decided, &self.voters);
        let decision = producer_ids::allocate_producer_ids(&context, request);
        self.adopt(decision)
    }

    /// Fences one broker whose session has expired, or returns false if there is none. Only one at a time, so that
    /// the batch can end in between.
    pub fn fence_expired_broker(&mut self, now: Duration) -> bool {
        let context = context(&self.settings, &self.config, &self.decided, &self.voters);
        let decision = registration::fence_expired(&context, &mut self.sessions, now);
        self.adopt(decision)
    }

    /// Fences a broker that is known to be gone, before its session expires.
    pub fn fence_lost_broker(&mut self, broker: BrokerId) {
        self.sessions.end(broker);

        let context = context(&self.settings, &self.config, &self.decided, &self.voters);
        let records = registration::fence(&context, broker);
        self.adopt(Decision {
            records,
            response: (),
        });
    }

    /// Elects leaders for partitions without one where `unclean.leader.election.enable` is set, up to Kafka's limit at
    /// a time. Only partitions whose brokers report no logs need this.
    pub fn elect_unclean_leaders(&mut self) {
        let context = context(&self.settings, &self.config, &self.decided, &self.voters);
        let records = leadership::unclean_elections(&context);
        if !records.is_empty() {
            tracing::warn!(
                partitions = records.len(),
                "elected leaders that may lack records, as the last resort"
            );
        }

        self.adopt(Decision {
            records,
            response: (),
        });
    }

    /// When the next session expires, unless its broker sends a heartbeat.
    #[must_use]
    pub fn next_expiry(&self) -> Option<Duration> {
        self.sessions.next_expiry()
    }

    /// Extends all sessions by `pause`, during which this node could not receive any heartbeats.
    pub fn extend_sessions(&mut self, pause: Duration) {
        self.sessions.extend(pause);
    }

    /// Decides a request that creates or deletes partitions, within the quota of its client and the memory of the
    /// nodes.
    fn mutate<R>(
        &mut self,
        requester: &Requester,
        now: Duration,
        decide: impl FnOnce(&Context<'_>, &mut MutationQuota<'_>, &mut Headroom<'_>) -> Decision<R>,
    ) -> R {
        let context = context(&self.settings, &self.config, &self.decided, &self.voters);
        let mut quota = MutationQuota::new(&mut self.mutations, context.image, requester, now);
        let decision = decide(
            &context,
            &mut quota,
            &mut self.budget.headroom(&context, now),
        );
        self.adopt(decision)
    }

    /// Like [`Self::adopt`], for a decision that may change this node's configuration. Later
    /// decisions use the new values.
    fn adopt_settings<R>(&mut self, decision: Decision<R>) -> R {
        let response = self.adopt(mirrors::release_copies(self.decided.image(), decision));
        self.follow_dynamic_settings();
        response
    }

    fn follow_dynamic_settings(&mut self) {
        let image = self.decided.image();
        let id = self.settings.config.node_id;

        // An inconsistent configuration changes nothing. The broker in this process reports it, as well as
        // overrides without any effect.
        let _ = self.config.update(
            image.broker_overrides(None),
            image.broker_overrides(Some(id)),
        );
    }

    /// Adds a change that the controller makes of its own accord to the batch.
    pub(crate) fn change(&mut self, decide: impl FnOnce(&Context<'_>) -> Vec<MetadataRecord>) {
        let context = context(&self.settings, &self.config, &self.decided, &self.voters);
        let records = decide(&context);
        self.adopt(Decision {
            records,
            response: (),
        });
    }

    /// Adds one step of a request to the batch, unless it is refused.
    pub(crate) fn try_change(
        &mut self,
        now: Duration,
        decide: impl FnOnce(&Context<'_>, &mut Headroom<'_>) -> Result<Vec<MetadataRecord>, ApiError>,
    ) -> Result<(), ApiError> {
        let context = context(&self.settings, &self.config, &self.decided, &self.voters);
        let records = decide(&context, &mut self.budget.headroom(&context, now))?;
        self.adopt(Decision {
            records,
            response: Ok(()),
        })
    }

    #[cfg(test)]
    pub(crate) fn footprint(&self) -> &crate::footprint::Footprint {
        &self.budget.footprint
    }

    /// Adds a decision to the batch.
    fn adopt<R>(&mut self, decision: Decision<R>) -> R {
        for record in &decision.records {
            self.budget.footprint.follow(self.decided.image(), record);
            // A record that fails here would stop every node of the cluster once it is committed.
            self.decided
                .apply(record)
                .expect("the records of a decision can be replayed");
        }

        self.records.extend(decision.records);
        decision.response
    }
}

fn context<'a>(
    settings: &'a ControllerSettings,
    config: &'a DynamicConfig,
    decided: &'a Replay,
    voters: &'a [i32],
) -> Context<'a> {
    Context {
        image: decided.image(),
        config: config.effective(),
        randomness: &*settings.randomness,
        voters,
    }
}
