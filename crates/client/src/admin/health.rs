//! Collects what shows whether a cluster is healthy, from Kafka's own requests to its brokers, and Dohle's for
//! share groups, tiered storage and mirrors.

use std::collections::{BTreeMap, BTreeSet};

use dohle_balancer::Racks;
use dohle_model::BrokerId;
use dohle_protocol::messages::describe_share_group_health_response::ShareGroupHealth;
use dohle_protocol::messages::{
    DescribeDamageResponse, DescribeLagRequest, DescribeMirrorsResponse,
    DescribeRemoteStorageResponse, DescribeShareGroupHealthRequest, DescribeTopicRulesRequest,
};
use futures_util::future::{join, join_all, join3};

use super::findings::racks;
use super::mirrors::Mirrors;
use super::{
    Admin, ClusterDamage, ConfigEntry, ConfigResourceType, DescribeConfigsOptions, Finding,
    HangingTransactions, Liveness, LogDirDescription, NotReadyCause, OpenTransaction, QuorumInfo,
    RemoteStorage, TopicDescription, UnansweredBrokers, only,
};
use crate::cluster::{Node, Route};
use crate::errors::ClientError;

const MIN_ISR: &str = "min.insync.replicas";
const FLUSH_MESSAGES: &str = "log.flush.interval.messages";
const ROLES: &str = "process.roles";
/// Properties that ask for a number of brokers, what fails with fewer, and the topic that is then missing. Once it
/// exists, the property has no effect.
const REQUIREMENTS: [(&str, &str, Option<&str>); 4] = [
    (
        "default.replication.factor",
        "topics without a replication factor of their own cannot be created",
        None,
    ),
    (
        "offsets.topic.replication.factor",
        "consumer groups cannot start",
        Some("__consumer_offsets"),
    ),
    (
        "transaction.state.log.replication.factor",
        "transactions cannot start",
        Some("__transaction_state"),
    ),
    (
        "share.coordinator.state.topic.replication.factor",
        "share groups cannot start",
        Some(SHARE_GROUP_STATE),
    ),
];
const SHARE_GROUP_STATE: &str = "__share_group_state";
/// How many of a share group's blocking records each broker names.
const BLOCKING_RECORDS_MAX: i32 = 3;

/// A cluster at one point in time.
#[derive(Clone, Debug)]
pub struct ClusterHealth {
    /// The cluster id.
    pub id: String,
    /// When the cluster was examined, in milliseconds since 1970.
    pub examined_at_ms: i64,
    /// All registered brokers, ordered by id.
    pub brokers: Vec<BrokerHealth>,
    /// The metadata quorum, or why it is not known. `None` if the client may not see it.
    pub quorum: Option<Result<QuorumInfo, ClientError>>,
    /// The number of topics that the client may describe.
    pub topics: usize,
    /// The partitions of these topics.
    pub partitions: Vec<PartitionHealth>,
    /// The share groups by id, each summed up over the brokers that have answered. Its backlog and the age of its
    /// oldest record are -1 if they are not known.
    pub share_groups: BTreeMap<String, ShareGroupHealth>,
    /// The brokers that are up, but have not reported on share groups. Apache Kafka never does.
    pub silent_on_share_groups: Vec<i32>,
    /// The streams groups that are not ready and that the client may describe, by id.
    pub waiting_streams_groups: BTreeMap<String, NotReadyCause>,
    /// The transactions that have not finished their commit or abort within five seconds, and that the client may
    /// describe.
    pub stuck_transactions: Vec<OpenTransaction>,
    /// The brokers that are up, but have not reported on their transactions.
    pub silent_on_transactions: UnansweredBrokers,
    /// The transactions that no coordinator will end. `None` unless [`Admin::examine_hanging_transactions`] has
    /// searched for them.
    pub hanging_transactions: Option<HangingTransactions>,
    /// The buckets and the tiered topics of the brokers that have answered.
    pub remote_storage: RemoteStorage,
    /// The mirrors, as the brokers that have answered know them.
    pub mirrors: Mirrors,
    /// The damaged records and the checks of the brokers that have answered.
    pub damage: ClusterDamage,
    /// What needs a certain number of brokers and has not been done yet.
    pub requirements: BTreeSet<BrokerRequirement>,
    /// The topics that break a rule, and the nodes that would not enforce one.
    pub topic_rules: Vec<Finding>,
    /// The certificates that end, the closed ports, and the metadata that others can read.
    pub security: Vec<Finding>,
    /// The troubles of applications. Empty until [`Admin::examine_applications`] has added them.
    pub applications: Vec<Finding>,
    /// What the client may not see.
    pub hidden: BTreeSet<HiddenPart>,
}

/// A part of the state that needs a permission.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum HiddenPart {
    /// The log directories, which need Describe on the cluster.
    LogDirs,
    /// The controllers, which need Describe on the cluster.
    Controllers,
    /// The share groups, which need Describe on the cluster.
    ShareGroups,
    /// The mirrors, which need Describe on the cluster.
    Mirrors,
    /// The settings of brokers, which need DescribeConfigs on the cluster.
    BrokerConfigs,
    /// The settings of topics, which need DescribeConfigs on each topic.
    TopicConfigs,
    /// The hanging transactions, which need Describe on the cluster, on `__transaction_state` and on all transactional
    /// ids, and Read on each topic.
    HangingTransactions,
}

/// Something that works only with a certain number of brokers.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct BrokerRequirement {
    /// What cannot be done with fewer brokers.
    pub consequence: &'static str,
    /// The property that asks for the brokers.
    pub property: &'static str,
    /// The value of the property.
    pub brokers: usize,
}

/// A registered broker.
#[derive(Clone, Debug)]
pub struct BrokerHealth {
    /// The broker's id and address.
    pub node: Node,
    /// What the broker itself reports, or the reason why it does not.
    pub state: Result<BrokerState, BrokerDown>,
}

/// Why a registered broker has not answered. [`Liveness::condition`] says whether it is down.
#[derive(Clone, Debug, thiserror::Error)]
pub enum BrokerDown {
    /// The controller has fenced it, so it was not asked.
    #[error("the controller receives no heartbeats from it")]
    Fenced,
    /// A request to it has failed.
    #[error("{}", .0.message())]
    Failed(ClientError),
}

/// What only a broker itself knows.
#[derive(Clone, Debug, Default)]
pub struct BrokerState {
    /// The broker's log directories. Empty if the client may not see them.
    pub log_dirs: Vec<LogDirDescription>,
    /// The number of groups that the broker coordinates, by state.
    pub groups: BTreeMap<String, usize>,
    /// Whether the broker's process is known to be a controller, too.
    pub is_combined: bool,
    /// Whether the broker runs a release of Dohle beside which this one refuses to start.
    pub is_too_old: bool,
    /// Whether the broker syncs records before they are committed. `None` if the client may not see that.
    pub syncs: Option<Syncs>,
    /// Why the broker has not reported all of this, although it answers.
    pub failure: Option<ClientError>,
}

/// Whether a broker syncs records before they are committed.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Syncs {
    /// It has `log.fsync.enable=true`, or `log.flush.interval.messages=1`.
    Always,
    /// It has `log.fsync.enable=false`.
    TurnedOff,
    /// It runs Apache Kafka, or a release that lacks that setting.
    NotYet,
}

/// The replicas of a partition.
#[derive(Clone, Debug)]
pub struct PartitionHealth {
    /// The topic.
    pub topic: String,
    /// The index of the partition.
    pub index: i32,
    /// The broker that leads the partition. One that waits for the bucket does not.
    pub leader: Option<i32>,
    /// The brokers that have the partition.
    pub replicas: Vec<i32>,
    /// The in-sync replicas.
    pub isr: Vec<i32>,
    /// The number of in-sync replicas that `acks=all` needs.
    pub min_isr: usize,
}

/// The answers of a broker.
#[derive(Default)]
struct BrokerAnswers {
    state: BrokerState,
    configs: Vec<ConfigEntry>,
    hidden: BTreeSet<HiddenPart>,
    has_share_groups: bool,
    remote_storage: DescribeRemoteStorageResponse,
    mirrors: Option<DescribeMirrorsResponse>,
    damage: Option<DescribeDamageResponse>,
    waiting_streams_groups: Vec<String>,
}

impl BrokerAnswers {
    fn syncs(&self) -> Option<Syncs> {
        let fsync_enable = self.damage.as_ref().map(|it| it.fsync_enable);
        let flush_messages = value(&self.configs, FLUSH_MESSAGES);

        match (fsync_enable, flush_messages) {
            (Some(1), _) | (_, Some("1")) => Some(Syncs::Always),
            (Some(0), _) => Some(Syncs::TurnedOff),
            (_, None) => None,
            _ if self.hidden.contains(&HiddenPart::LogDirs) => None,
            _ => Some(Syncs::NotYet),
        }
    }
}

/// The topics that the client may describe.
#[derive(Default)]
struct Topics {
    count: usize,
    partitions: Vec<PartitionHealth>,
}

/// The state of transactions and applications, which takes longer to examine than the rest of a [`ClusterHealth`].
#[derive(Clone, Debug)]
pub struct LateFindings {
    stuck_transactions: Vec<OpenTransaction>,
    silent_on_transactions: UnansweredBrokers,
    hanging_transactions: Option<HangingTransactions>,
    applications: Vec<Finding>,
    hidden: BTreeSet<HiddenPart>,
}

impl LateFindings {
    /// Completes a brief examination.
    pub fn add_to(self, health: &mut ClusterHealth) {
        health.stuck_transactions = self.stuck_transactions;
        health.silent_on_transactions = self.silent_on_transactions;
        health.hanging_transactions = self.hanging_transactions;
        health.applications = self.applications;
        health.hidden.extend(self.hidden);
    }
}

/// How much of a cluster is examined.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Detail {
    Full,
    Brief,
}

impl Admin {
    /// Asks each broker once, with ten requests, and one more for streams groups that are not ready. One broker is
    /// asked about the rules for topics.
    /// Watches the transactions that are ending for up to five seconds.
    /// Reports the brokers that do not answer, and fails only if the first one does not.
    pub async fn describe_health(&self) -> Result<ClusterHealth, ClientError> {
        self.examine_cluster(Detail::Full, &self.describe_liveness(None).await?)
            .await
    }

    /// Like [`describe_health`](Self::describe_health) but much faster in a large cluster. It asks only the nodes that
    /// have answered in `liveness`. Its [findings](ClusterHealth::findings) lack only the [`LateFindings`].
    /// The log directories list no replicas, `min_isr` is 1 in topics whose replicas are all in sync and as well
    /// spread over the racks as possible, no streams group is described, and no backlog is measured.
    pub async fn describe_health_briefly(
        &self,
        liveness: &Liveness,
    ) -> Result<ClusterHealth, ClientError> {
        self.in_view_of(liveness)
            .examine_cluster(Detail::Brief, liveness)
            .await
    }

    async fn examine_cluster(
        &self,
        detail: Detail,
        liveness: &Liveness,
    ) -> Result<ClusterHealth, ClientError> {
        let admin = &Self::new(self.cluster.without_retries());
        let mut hidden = BTreeSet::new();
        if liveness.quorum.is_none() {
            hidden.insert(HiddenPart::Controllers);
        }

        let racks = racks(liveness.brokers.iter().map(|(node, _)| node));

        let examined = liveness
            .brokers
            .iter()
            .cloned()
            .map(|(node, down)| async move {
                if let Some(down) = down {
                    return (node, Err(down));
                }

                let mut answers = BrokerAnswers::default();
                answers.state.failure = admin
                    .examine_broker(node.id, detail, &mut answers)
                    .await
                    .err();

                (node, Ok(answers))
            });

        let (examined, topics) = join(
            join_all(examined),
            admin.examine_partitions(detail, &racks, &mut hidden),
        )
        .await;
        let Topics {
            count: topics,
            mut partitions,
        } = topics?;
        let exists = |topic: &str| partitions.iter().any(|partition| partition.topic == topic);

        let has_share_groups = examined
            .iter()
            .any(|(_, answers)| answers.as_ref().is_ok_and(|it| it.has_share_groups));

        // Settings of small clusters that predate share groups are no problem until one is used.
        let is_settled =
            |topic: &str| exists(topic) || (topic == SHARE_GROUP_STATE && !has_share_groups);
        let pending: Vec<_> = REQUIREMENTS
            .into_iter()
            .filter(|(.., topic)| !topic.is_some_and(is_settled))
            .collect();
        let mut brokers = Vec::new();
        let mut requirements = BTreeSet::new();
        let mut waiting = Vec::new();

        let mut remote_storage = RemoteStorage::default();
        let mut mirrors = Vec::new();
        let mut damage = ClusterDamage::default();
        for (node, answers) in examined {
            let state = answers.map(|answers| {
                hidden.extend(answers.hidden);
                remote_storage.add(node.id, answers.remote_storage);
                mirrors.extend(answers.mirrors);

                if let Some(response) = answers.damage {
                    damage.add(node.id, response);
                }

                waiting.extend(answers.waiting_streams_groups);

                requirements.extend(pending.iter().filter_map(|(property, consequence, _)| {
                    Some(BrokerRequirement {
                        consequence,
                        property,
                        brokers: number(&answers.configs, property)?,
                    })
                }));

                answers.state
            });

            brokers.push(BrokerHealth { node, state });
        }

        for partition in &mut partitions {
            if remote_storage.is_waiting(&partition.topic, partition.index) {
                partition.leader = None;
            }
        }

        let mut health = ClusterHealth {
            id: liveness.id.clone(),
            examined_at_ms: self.cluster.now_ms(),
            brokers,
            quorum: liveness.quorum.clone(),
            topics,
            partitions,
            share_groups: BTreeMap::new(),
            silent_on_share_groups: Vec::new(),
            waiting_streams_groups: BTreeMap::new(),
            stuck_transactions: Vec::new(),
            silent_on_transactions: Vec::new(),
            hanging_transactions: None,
            remote_storage,
            mirrors: Mirrors::merge(mirrors),
            damage,
            requirements,
            topic_rules: Vec::new(),
            security: Vec::new(),
            applications: Vec::new(),
            hidden,
        };

        (health.topic_rules, health.security) = join(
            admin.findings_of_topic_rules(&health),
            admin.findings_of_security(&health),
        )
        .await;

        admin
            .examine_share_groups(&mut health, has_share_groups, detail)
            .await;

        if detail == Detail::Full && !waiting.is_empty() {
            admin.examine_streams_groups(&waiting, &mut health).await;
        }

        if detail == Detail::Full {
            admin.examine_transactions(&mut health).await;
        }

        Ok(health)
    }

    /// Finds what a brief examination lacks, which takes up to five seconds. `earlier` keeps it from repeating requests
    /// that ACLs have denied, because each denial is a finding for others.
    pub async fn examine_late(
        &self,
        mut health: ClusterHealth,
        earlier: Option<&LateFindings>,
    ) -> LateFindings {
        let admin = Self::new(self.cluster.without_retries());
        admin.examine_transactions(&mut health).await;

        let hanging = HiddenPart::HangingTransactions;
        if earlier.is_some_and(|it| it.hidden.contains(&hanging)) {
            health.hidden.insert(hanging);
        } else {
            self.examine_hanging_transactions(&mut health).await;
        }

        self.examine_applications(&mut health).await;

        LateFindings {
            stuck_transactions: health.stuck_transactions,
            silent_on_transactions: health.silent_on_transactions,
            hanging_transactions: health.hanging_transactions,
            applications: health.applications,
            hidden: health.hidden,
        }
    }

    async fn examine_transactions(&self, health: &mut ClusterHealth) {
        let up = health
            .brokers
            .iter()
            .filter(|broker| broker.state.is_ok())
            .map(|broker| broker.node.id);
        let answers = up.map(|id| async move { (id, self.stuck_transactions_of(id).await) });
        for (id, answer) in join_all(answers).await {
            match answer {
                Ok(stuck) => health.stuck_transactions.extend(stuck),
                Err(error) => health.silent_on_transactions.push((id, error)),
            }
        }
    }

    /// Describes the streams groups that are not ready. A group that cannot be described still counts among those of
    /// its state.
    async fn examine_streams_groups(&self, ids: &[String], health: &mut ClusterHealth) {
        let topics: BTreeSet<&str> = health
            .partitions
            .iter()
            .map(|partition| partition.topic.as_str())
            .collect();

        for (id, group) in self.describe_streams_groups(ids).await {
            let cause = group
                .ok()
                .and_then(|group| group.not_ready_cause(|topic| topics.contains(topic)));
            health
                .waiting_streams_groups
                .extend(cause.map(|cause| (id, cause)));
        }
    }

    /// Asks a broker about its share groups. A dead-letter topic can be wrong before its group exists. A missing answer
    /// only matters once one does.
    async fn examine_share_groups(
        &self,
        health: &mut ClusterHealth,
        has_share_groups: bool,
        detail: Detail,
    ) {
        let cluster = &self.cluster.operation("describeShareGroupHealth");
        let request = &DescribeShareGroupHealthRequest {
            blocking_records_max: BLOCKING_RECORDS_MAX,
            omits_backlog: detail == Detail::Brief,
        };

        let up = health
            .brokers
            .iter()
            .filter(|broker| broker.state.is_ok())
            .map(|broker| broker.node.id);
        let answers = up.map(|id| async move {
            (
                id,
                cluster
                    .ask(Route::Node(id), request, |it| {
                        ClientError::check(it.error_code, None)
                    })
                    .await,
            )
        });

        let answers = join_all(answers).await;
        for (id, answer) in answers
            .into_iter()
            .filter(|(_, answer)| has_share_groups || answer.is_ok())
        {
            match visible(answer, HiddenPart::ShareGroups, &mut health.hidden) {
                Ok(response) => {
                    for part in response.into_iter().flat_map(|response| response.groups) {
                        add_part(
                            health
                                .share_groups
                                .entry(part.group_id.clone())
                                .or_default(),
                            part,
                        );
                    }
                }
                Err(_) => health.silent_on_share_groups.push(id),
            }
        }
    }

    async fn examine_broker(
        &self,
        id: i32,
        detail: Detail,
        answers: &mut BrokerAnswers,
    ) -> Result<(), ClientError> {
        let log_dirs = match detail {
            Detail::Full => self.describe_log_dirs_of(id).await,
            Detail::Brief => self.describe_disks_of(id).await,
        };
        answers.state.log_dirs =
            visible(log_dirs, HiddenPart::LogDirs, &mut answers.hidden)?.unwrap_or_default();

        answers.state.is_too_old = self.is_too_old(id).await;

        let (remote_storage, mirrors, damage) = join3(
            self.remote_storage_of(id),
            self.mirrors_of(id),
            self.damage_of(id),
        )
        .await;

        answers.damage = visible(damage, HiddenPart::LogDirs, &mut answers.hidden)?.flatten();
        answers.remote_storage = remote_storage?;
        answers.mirrors = visible(mirrors, HiddenPart::Mirrors, &mut answers.hidden)?;

        // Without a permission, this lists fewer groups.
        for group in self.list_groups_of(id, &[], &[]).await? {
            answers.has_share_groups |= group.group_type.eq_ignore_ascii_case("share");
            if group.group_state == "NotReady" {
                answers.waiting_streams_groups.push(group.group_id);
            }
            *answers.state.groups.entry(group.group_state).or_default() += 1;
        }

        let names = REQUIREMENTS
            .into_iter()
            .map(|(property, ..)| property)
            .chain([ROLES, FLUSH_MESSAGES]);
        let names = Some(names.map(str::to_owned).collect());
        let options = DescribeConfigsOptions {
            names,
            include_synonyms: false,
        };
        let configs = only(
            self.describe_configs(&[ConfigResourceType::Broker.named(id)], &options)
                .await,
        );

        answers.configs =
            visible(configs, HiddenPart::BrokerConfigs, &mut answers.hidden)?.unwrap_or_default();
        answers.state.is_combined =
            value(&answers.configs, ROLES).is_some_and(|roles| roles.contains("controller"));
        answers.state.syncs = answers.syncs();

        Ok(())
    }

    /// Whether a broker has APIs of Dohle, but lacks one that has come with 0.4.0. It takes no request.
    async fn is_too_old(&self, id: i32) -> bool {
        let cluster = self.cluster.operation("apiVersions");
        let route = Route::Node(id);
        let of_dohle = cluster.version_of::<DescribeLagRequest>(route).await;
        let of_previous_release = cluster.version_of::<DescribeTopicRulesRequest>(route).await;

        of_dohle.is_ok() && matches!(of_previous_release, Err(ClientError::Unsupported(_)))
    }

    async fn examine_partitions(
        &self,
        detail: Detail,
        racks: &Racks<'_>,
        hidden: &mut BTreeSet<HiddenPart>,
    ) -> Result<Topics, ClientError> {
        let topics = self.list_topics().await?;

        let needs_min_isr = |topic: &TopicDescription| {
            let mut partitions = topic.partitions.iter();
            detail == Detail::Full
                || partitions.any(|it| {
                    let replicas = it.replicas.iter().copied().map(BrokerId);
                    it.isr.len() < it.replicas.len()
                        || racks.spread(replicas.clone()) > racks.best_spread(replicas)
                })
        };

        let resources = topics.iter().filter(|(_, topic)| needs_min_isr(topic));
        let resources: Vec<_> = resources
            .map(|(name, _)| ConfigResourceType::Topic.named(name))
            .collect();
        let names = Some(vec![MIN_ISR.to_owned()]);

        let options = DescribeConfigsOptions {
            names,
            include_synonyms: false,
        };
        let mut configs = self.describe_configs(&resources, &options).await;

        let mut examined = Topics {
            count: topics.len(),
            ..Topics::default()
        };
        for (name, topic) in topics {
            let configs = configs
                .remove(&ConfigResourceType::Topic.named(&name))
                .unwrap_or_else(|| Ok(Vec::new()));
            let configs = match visible(configs, HiddenPart::TopicConfigs, hidden) {
                // The topic was just deleted.
                Err(ClientError::Refused { .. }) => None,
                configs => configs?,
            };
            let configs = configs.unwrap_or_default();

            let min_isr = number(&configs, MIN_ISR).unwrap_or(1);
            examined
                .partitions
                .extend(
                    topic
                        .partitions
                        .into_iter()
                        .map(|partition| PartitionHealth {
                            topic: name.clone(),
                            index: partition.index,
                            leader: partition.leader,
                            min_isr: min_isr.min(partition.replicas.len()),
                            replicas: partition.replicas,
                            isr: partition.isr,
                        }),
                );
        }

        Ok(examined)
    }
}

/// Adds what one broker knows of a share group. Only its coordinator knows the backlog.
fn add_part(sum: &mut ShareGroupHealth, part: ShareGroupHealth) {
    sum.group_id = part.group_id;
    sum.backlog = sum.backlog.max(part.backlog);
    sum.oldest_age_ms = sum.oldest_age_ms.max(part.oldest_age_ms);
    sum.unknown_partition_count += part.unknown_partition_count;
    sum.lacks_an_age |= part.lacks_an_age;
    sum.in_flight += part.in_flight;
    sum.redeliveries += part.redeliveries;
    sum.dead_letters += part.dead_letters;
    sum.dead_letters_given_up += part.dead_letters_given_up;
    sum.blocking_records.extend(part.blocking_records);

    if sum.dead_letter_topic_problem.is_empty() {
        sum.dead_letter_topic_problem = part.dead_letter_topic_problem;
    }
}

/// Turns an authorization failure into `None`, and notes what is hidden.
fn visible<T>(
    result: Result<T, ClientError>,
    part: HiddenPart,
    hidden: &mut BTreeSet<HiddenPart>,
) -> Result<Option<T>, ClientError> {
    match result {
        Err(error) if error.is_authorization_failure() => {
            hidden.insert(part);
            Ok(None)
        }
        result => result.map(Some),
    }
}

fn number(configs: &[ConfigEntry], name: &str) -> Option<usize> {
    value(configs, name)?.parse().ok()
}

fn value<'a>(configs: &'a [ConfigEntry], name: &str) -> Option<&'a str> {
    configs
        .iter()
        .find(|config| config.name == name)?
        .value
        .as_deref()
}
