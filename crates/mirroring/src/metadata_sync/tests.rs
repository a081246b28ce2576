//! Rounds from given answers of a source, into a real controller.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use dohle_config::{ConfigSource, MirrorConfig, ServerConfig, Settings};
use dohle_controller::{Controller, ControllerSettings, Requester};
use dohle_metadata::features::{DOHLE_VERSION, METADATA_VERSION, READABLE_RECORDS};
use dohle_metadata::{Image, MirrorCopy};
use dohle_model::{BrokerId, TopicId, Uuid};
use dohle_protocol::ErrorCode;
use dohle_protocol::messages::alter_client_quotas_request as altered;
use dohle_protocol::messages::alter_mirror_request::{AlteredConfig, AlteredTopic};
use dohle_protocol::messages::create_acls_request::AclCreation;
use dohle_protocol::messages::create_topics_request::CreatableTopic;
use dohle_protocol::messages::delete_acls_request::DeleteAclsFilter;
use dohle_protocol::messages::describe_acls_response::{AclDescription, DescribeAclsResource};
use dohle_protocol::messages::describe_client_quotas_response::{EntityData, EntryData, ValueData};
use dohle_protocol::messages::describe_configs_response::DescribeConfigsResourceResult;
use dohle_protocol::messages::describe_mirrors_response::{DescribedMirror, DescribedTopic};
use dohle_protocol::messages::metadata_response::MetadataResponseTopic;
use dohle_protocol::messages::sync_mirror_request::CopiedGroup;
use dohle_protocol::messages::sync_mirror_response::{OwnOffset, RefusedGroup};
use dohle_protocol::messages::update_mirror_request::ChangedCopy;
use dohle_protocol::messages::{
    AlterClientQuotasRequest, AlterMirrorRequest, CreateAclsRequest, CreateTopicsRequest,
    DeleteAclsRequest, DeleteTopicsRequest, DescribeMirrorsResponse, MetadataResponse,
    SyncMirrorRequest, SyncMirrorResponse, UpdateMirrorRequest, UpdateMirrorResponse,
};
use dohle_protocol::mirrors::{MirrorOperation, MirrorSeverity};
use dohle_protocol::records::metadata::register_broker_record::BrokerFeature;
use dohle_protocol::records::metadata::{FeatureLevelRecord, RegisterBrokerRecord};
use dohle_seams::WallClock;
use dohle_seams::simulated::SeededRandomness;
use dohle_security::{Acl, Operation, PatternType, Permission, ResourceType};
use futures_util::FutureExt;
use futures_util::future::{BoxFuture, ready};
use parking_lot::Mutex;

use super::findings::Findings;
use super::reading::GroupConfigs;
use super::topics::Selection;
use super::{Plan, Round, SyncError, SyncTarget};
use crate::{CopyFence, Destination};

/// Reads `allow|deny USER[@HOST] read|write|describe topic|group|cluster NAME`, where `~` ends a prefix.
fn acl(text: &str) -> Acl {
    let words: Vec<&str> = text.split(' ').collect();
    let (user, host) = words[1].split_once('@').unwrap_or((words[1], "*"));
    Acl {
        permission: if words[0] == "deny" {
            Permission::Deny
        } else {
            Permission::Allow
        },
        principal: format!("User:{user}"),
        host: host.to_owned(),
        operation: match words[2] {
            "read" => Operation::Read,
            "describe" => Operation::Describe,
            _ => Operation::Write,
        },
        resource: match words[3] {
            "topic" => ResourceType::Topic,
            "group" => ResourceType::Group,
            _ => ResourceType::Cluster,
        },
        pattern: if words[4].ends_with('~') {
            PatternType::Prefixed
        } else {
            PatternType::Literal
        },
        name: words[4].trim_end_matches('~').to_owned(),
    }
}

fn described_acl(text: &&str) -> DescribeAclsResource {
    let Acl {
        resource,
        pattern,
        name,
        principal,
        host,
        operation,
        permission,
    } = acl(text);

    let acls = vec![AclDescription {
        principal,
        host,
        operation: operation.code(),
        permission_type: permission.code(),
    }];

    DescribeAclsResource {
        resource_type: resource.code(),
        resource_name: name,
        pattern_type: pattern.code(),
        acls,
    }
}

/// What a source answers. `None` stands for a failed read.
struct Source {
    topics: Vec<MetadataResponseTopic>,
    configs: Option<Vec<(&'static str, &'static str, ConfigSource)>>,
    acls: Option<Vec<&'static str>>,
    /// Users with their `producer_byte_rate`.
    quotas: Option<Vec<(Option<&'static str>, f64)>>,
    groups: GroupConfigs,
    mirrors: Option<DescribeMirrorsResponse>,
}

fn source(topics: &[&str], acls: &[&'static str]) -> Source {
    let topic = |name: &&str| MetadataResponseTopic {
        name: Some((*name).to_owned()),
        topic_id: Uuid([1; 16]),
        partitions: vec![Default::default()],
        ..Default::default()
    };

    Source {
        topics: topics.iter().map(topic).collect(),
        configs: Some(Vec::new()),
        acls: Some(acls.to_vec()),
        quotas: Some(Vec::new()),
        groups: GroupConfigs::new(),
        mirrors: None,
    }
}

fn answer<T, U>(items: Option<&Vec<T>>, describe: impl Fn(&T) -> U) -> Result<Vec<U>, SyncError> {
    items
        .map(|items| items.iter().map(describe).collect())
        .ok_or(crate::SourceError::Unreachable("no answer".to_owned()).into())
}

#[derive(Debug)]
struct StoppedClock;

impl WallClock for StoppedClock {
    fn now_ms(&self) -> i64 {
        0
    }
}

/// One broker with an authorizer, and the mirror `m`.
#[derive(Debug)]
struct Cluster {
    config: Arc<ServerConfig>,
    controller: Mutex<Controller>,
    /// The requests of the last round.
    requests: Mutex<Vec<UpdateMirrorRequest>>,
}

impl Destination for Cluster {
    fn update(
        &self,
        request: UpdateMirrorRequest,
    ) -> BoxFuture<'_, Result<UpdateMirrorResponse, crate::DestinationError>> {
        let response = self
            .controller
            .lock()
            .update_mirror(&request, Duration::ZERO);
        self.requests.lock().push(request);

        ready(
            crate::DestinationError::check(response.error_code, response.error_message.as_deref())
                .map(|()| response),
        )
        .boxed()
    }

    fn sync(
        &self,
        _: BrokerId,
        _: SyncMirrorRequest,
    ) -> BoxFuture<'_, Result<SyncMirrorResponse, crate::DestinationError>> {
        unreachable!()
    }

    fn group_coordinator(&self, _: &str) -> Option<BrokerId> {
        unreachable!()
    }

    fn copy_offsets(&self, _: Vec<CopiedGroup>, _: CopyFence) -> BoxFuture<'_, Vec<RefusedGroup>> {
        unreachable!()
    }

    fn own_offsets(
        &self,
        _: BTreeMap<TopicId, i64>,
    ) -> BoxFuture<'_, Result<Vec<OwnOffset>, ErrorCode>> {
        unreachable!()
    }

    fn expire_offsets(&self, _: BTreeSet<TopicId>) -> BoxFuture<'_, ()> {
        unreachable!()
    }
}

impl Cluster {
    fn new(configs: &[(&str, &str)]) -> Self {
        Self::with(configs, false)
    }

    /// `is_open` is the value of `allow.everyone.if.no.acl.found`.
    fn with(configs: &[(&str, &str)], is_open: bool) -> Self {
        let mut settings = Settings::built_in();
        settings
            .set_override(&format!("allow.everyone.if.no.acl.found={is_open}"))
            .unwrap();
        settings
            .set_override(
                "authorizer.class.name=org.apache.kafka.metadata.authorizer.StandardAuthorizer",
            )
            .unwrap();
        settings.set_override("super.users=User:ANONYMOUS").unwrap();

        let config = Arc::new(ServerConfig::resolve(&settings).unwrap().0);

        let level = |name: &str, feature_level| {
            FeatureLevelRecord {
                name: name.to_owned(),
                feature_level,
            }
            .into()
        };

        let feature = BrokerFeature {
            name: READABLE_RECORDS.0.to_owned(),
            min_supported_version: 0,
            max_supported_version: 1,
        };
        let broker = RegisterBrokerRecord {
            fenced: false,
            features: vec![feature],
            ..Default::default()
        };
        let image = Image::from_records(
            0,
            &[
                level(METADATA_VERSION, 30),
                level(DOHLE_VERSION, 2),
                broker.into(),
            ],
        );

        let settings = ControllerSettings {
            config: Arc::clone(&config),
            cluster_id: "here".to_owned(),
            new_cluster_features: Vec::new(),
            new_cluster_accounts: Vec::new(),
            randomness: Arc::new(SeededRandomness::new(1)),
            clock: Arc::new(StoppedClock),
        };

        let controller = Mutex::new(Controller::new(
            settings,
            Arc::new(image.unwrap()),
            Duration::ZERO,
        ));
        let cluster = Self {
            config,
            controller,
            requests: Mutex::default(),
        };

        let configs = configs
            .iter()
            .copied()
            .chain([("bootstrap.servers", "source:9092")]);
        let configs = configs.map(|(name, value)| AlteredConfig {
            name: name.to_owned(),
            value: Some(value.to_owned()),
        });
        cluster.alter(
            MirrorOperation::Create,
            AlterMirrorRequest {
                configs: configs.collect(),
                ..Default::default()
            },
        );

        cluster
    }

    fn alter(&self, operation: MirrorOperation, request: AlterMirrorRequest) {
        let name = "m".to_owned();
        let source_cluster_id = "source".to_owned();
        let request = AlterMirrorRequest {
            name,
            source_cluster_id,
            operation: operation.code(),
            ..request
        };

        assert_eq!(
            self.controller.lock().alter_mirror(&request).error_message,
            None
        );
    }

    fn stop_topic(&self, name: &str) {
        let topics = Some(vec![AlteredTopic {
            name: name.to_owned(),
            ..Default::default()
        }]);
        self.alter(
            MirrorOperation::ForceStop,
            AlterMirrorRequest {
                topics,
                ..Default::default()
            },
        );
    }

    fn create_own_topic(&self) {
        let topic = CreatableTopic {
            name: "own".to_owned(),
            num_partitions: 1,
            replication_factor: 1,
            ..Default::default()
        };

        let request = CreateTopicsRequest {
            topics: vec![topic],
            ..Default::default()
        };
        self.controller
            .lock()
            .create_topics(&request, &Requester::Node, Duration::ZERO);
    }

    fn create_own_acl(&self, text: &str) {
        let Acl {
            resource,
            pattern,
            name,
            principal,
            host,
            operation,
            permission,
        } = acl(text);

        let creation = AclCreation {
            resource_type: resource.code(),
            resource_name: name,
            resource_pattern_type: pattern.code(),
            principal,
            host,
            operation: operation.code(),
            permission_type: permission.code(),
        };

        self.controller.lock().create_acls(&CreateAclsRequest {
            creations: vec![creation],
        });
    }

    fn image(&self) -> Image {
        self.controller.lock().image().clone()
    }

    /// Runs a round, and returns its findings.
    fn round(&self, source: &Source) -> String {
        self.requests.lock().clear();

        let image = self.image();
        let config = MirrorConfig::parse(&image.mirrors().get("m").unwrap().configs).unwrap();
        let mut round = Round::new(
            SyncTarget {
                name: "m",
                cluster_id: "here",
                config: &self.config,
                image: &image,
            },
            &config,
        );

        let returning = round.returning_topics(source.mirrors.clone());
        let metadata = MetadataResponse {
            topics: source.topics.clone(),
            ..Default::default()
        };
        let Selection { active, mirrored } = round.select_topics(&metadata, &returning);

        let configs = answer(source.configs.as_ref(), |&(name, value, origin)| {
            DescribeConfigsResourceResult {
                name: name.to_owned(),
                value: Some(value.to_owned()),
                config_source: origin.code(),
                ..Default::default()
            }
        });

        let quotas = answer(source.quotas.as_ref(), |&(user, value)| EntryData {
            entity: vec![EntityData {
                entity_type: "user".to_owned(),
                entity_name: user.map(str::to_owned),
            }],
            values: vec![ValueData {
                key: "producer_byte_rate".to_owned(),
                value,
            }],
        });

        let plan = Plan {
            topics: active
                .into_values()
                .filter_map(|topic| round.topic_change(topic, configs.clone()))
                .collect(),
            acls: round.acl_changes(
                answer(source.acls.as_ref(), described_acl).map(Some),
                &mirrored,
            ),
            copies: [
                round.quota_changes(quotas),
                round.group_config_changes(Ok(source.groups.clone())),
            ]
            .concat(),
            mirrored,
        };

        round.carry_out(self, plan).now_or_never().unwrap().unwrap();
        round
            .findings
            .into_vec()
            .into_iter()
            .map(|finding| finding.message + "\n")
            .collect()
    }

    /// Runs a round, after which the next one must have nothing to send.
    #[track_caller]
    fn settle(&self, source: &Source) -> String {
        let findings = self.round(source);
        self.round(source);
        assert_eq!(*self.requests.lock(), []);
        findings
    }

    #[track_caller]
    fn assert_acls(&self, expected: &[&str]) {
        let stored: BTreeSet<Acl> = self
            .image()
            .acls()
            .iter()
            .map(|(_, acl)| acl.clone())
            .collect();

        assert_eq!(stored, expected.iter().map(|text| acl(text)).collect());
    }

    fn settings(&self) -> Vec<String> {
        self.image()
            .topic_overrides(&"a".into())
            .iter()
            .map(|(name, value)| format!("{name}={value}"))
            .collect()
    }
}

#[test]
fn topic_gets_the_effective_settings_of_an_old_kafka() {
    let cluster = Cluster::new(&[]);
    let mut source = Source {
        configs: None,
        ..source(&["a"], &[])
    };
    assert!(
        cluster
            .settle(&source)
            .contains("not created before its settings")
            && cluster.image().topic_count() == 0
    );

    source.configs = Some(vec![
        ("flush.ms", "5", ConfigSource::StaticBroker),
        (
            "message.downconversion.enable",
            "true",
            ConfigSource::Default,
        ),
        ("message.format.version", "2.3", ConfigSource::StaticBroker),
        (
            "message.timestamp.difference.max.ms",
            "9223372036854775807",
            ConfigSource::Default,
        ),
        ("min.insync.replicas", "2", ConfigSource::Topic),
        ("preallocate", "false", ConfigSource::Default),
        ("retention.ms", "604800000", ConfigSource::Default),
        ("segment.bytes", "100", ConfigSource::Topic),
    ]);

    let findings = cluster.settle(&source);
    assert!(
        ["format.version", "min.insync", "segment.bytes"]
            .iter()
            .all(|name| findings.contains(name)),
        "{findings}"
    );
    assert!(!findings.contains("downconversion"));

    let expected = [
        "flush.ms=5",
        "message.timestamp.after.max.ms=9223372036854775807",
        "retention.ms=604800000",
    ];
    source.configs = None;
    cluster.settle(&source);
    assert_eq!(cluster.settings(), expected);

    source.configs = Some(vec![
        ("max.compaction.lag.ms", "1", ConfigSource::Topic),
        ("min.compaction.lag.ms", "2", ConfigSource::Topic),
    ]);
    assert!(
        cluster
            .round(&source)
            .contains("min.compaction.lag.ms of the topic a is not copied")
    );
    assert_eq!(
        cluster.settings(),
        ["max.compaction.lag.ms=1", "retention.ms=604800000"]
    );
}

#[test]
fn nothing_comes_from_another_topic_of_the_same_name() {
    let cluster = Cluster::new(&[]);
    let mut source = source(&["a", "b", "own"], &[]);
    cluster.create_own_topic();
    assert!(
        cluster
            .settle(&source)
            .contains("this cluster has another topic")
    );

    source.topics[0].topic_id = Uuid([2; 16]);
    source
        .topics
        .iter_mut()
        .for_each(|topic| topic.partitions.push(Default::default()));

    source.configs = Some(vec![("cleanup.policy", "compact", ConfigSource::Topic)]);
    assert!(cluster.settle(&source).contains("replaced") && cluster.settings().is_empty());
    assert_eq!(
        cluster
            .image()
            .topics()
            .map(|topic| topic.partition_count())
            .collect::<Vec<_>>(),
        [1, 2, 1]
    );
}

#[test]
fn large_changes_are_divided() {
    let cluster = Cluster::new(&[]);
    let mut source = source(&["a", "b", "c"], &[]);
    source
        .topics
        .iter_mut()
        .for_each(|topic| topic.partitions.resize(400, Default::default()));
    cluster.round(&source);

    assert_eq!(
        cluster
            .requests
            .lock()
            .iter()
            .map(|request| request.topics.len())
            .collect::<Vec<_>>(),
        [2, 1]
    );
}

#[test]
fn denials_come_first_and_go_last() {
    let cluster = Cluster::new(&[]);
    let first = ["allow * read topic a", "deny eve read topic a"];
    cluster.settle(&source(&["a"], &first));

    let second = ["deny eve read topic *", "allow * read topic *"];

    assert!(
        cluster
            .settle(&Source {
                acls: None,
                ..source(&["a", "b"], &[])
            })
            .contains("no new topics")
    );

    cluster.assert_acls(&first);
    cluster.round(&source(&["a", "b"], &second));

    let sent: Vec<_> = cluster
        .requests
        .lock()
        .iter()
        .map(|it| it.copies.first().map(|it| it.key.clone()))
        .collect();

    let order = second
        .iter()
        .chain(&first)
        .map(|text| Some(MirrorCopy::Acl(acl(text)).key()));
    assert_eq!(sent, order.chain([None]).collect::<Vec<_>>());

    cluster.assert_acls(&second);
}

#[test]
fn denial_that_cannot_be_stored_is_widened_or_holds_back_grants_and_topics() {
    let cluster = Cluster::new(&[("mirror.cluster.acls.enable", "true")]);
    let acls = [
        "deny eve@10.0.0.0/8 read topic a",
        "allow bob@10.0.0.0/8 read topic a",
        "deny * write topic a",
    ];
    let findings = cluster.settle(&source(&["a"], &acls));
    assert!(
        ["widened", "not copied: its network", "fence"]
            .iter()
            .all(|part| findings.contains(part)),
        "{findings}"
    );

    let findings = cluster.round(&source(
        &["a", "b"],
        &["deny eve read cluster wrong", "allow * read topic b"],
    ));
    assert!(findings.contains("no new topics") && cluster.image().topic("b").is_none());

    cluster.assert_acls(&["deny eve read topic a"]);
}

#[test]
fn revocations_follow_while_an_acl_does_not_fit() {
    for (permission, topic_count, left) in [
        ("allow", 2, &[][..]),
        ("deny", 1, &["deny eve read topic a"]),
    ] {
        let cluster = Cluster::new(&[]);
        cluster.settle(&source(
            &["a"],
            &["allow bob read topic *", "deny eve read topic a"],
        ));

        let long = format!("{permission} {} read topic b", "x".repeat(5000)).leak();
        assert!(
            cluster
                .settle(&source(&["a", "b"], &[long]))
                .contains("too long")
        );

        cluster.assert_acls(left);
        assert_eq!(cluster.image().topic_count(), topic_count);
    }
}

#[test]
fn copied_grants_are_narrowed_for_a_new_topic_of_this_cluster() {
    let cluster = Cluster::new(&[]);
    let grants = [
        "allow bob read topic *",
        "allow eve read topic o~",
        "allow eve read topic own",
    ];
    cluster.round(&source(&["a", "other"], &grants));

    let added = cluster.requests.lock().remove(0);
    cluster.assert_acls(&grants);
    cluster.create_own_topic();

    let narrowed = [
        "allow bob read topic a",
        "allow bob read topic other",
        "allow eve read topic other",
    ];
    cluster.assert_acls(&narrowed);

    // A round that has begun before the topic existed.
    let refusals = cluster
        .controller
        .lock()
        .update_mirror(&added, Duration::ZERO)
        .refusals;
    assert_eq!(
        refusals
            .iter()
            .filter(|it| it.message.contains("covers the topic own"))
            .count(),
        3,
        "{refusals:?}"
    );

    cluster.assert_acls(&narrowed);
    cluster.settle(&source(&["a", "other"], &[]));
    cluster.assert_acls(&[]);
}

#[test]
fn copied_denial_covers_a_new_topic_until_the_source_removes_it() {
    let cluster = Cluster::new(&[]);
    let acls = ["deny eve read topic o~", "allow * read topic o~"];
    cluster.create_own_acl(acls[1]);
    cluster.settle(&source(&["other"], &acls));
    cluster.create_own_topic();

    assert!(
        cluster
            .settle(&source(&["other"], &acls))
            .contains("also covers topics that were created here")
    );

    cluster.assert_acls(&acls);
    cluster.settle(&source(&["other"], &acls[1..]));
    cluster.assert_acls(&acls[1..]);
}

#[test]
fn new_topic_is_never_left_without_acls_where_that_opens_it() {
    let cluster = Cluster::with(&[], true);
    let grants = ["allow bob read topic o~", "allow eve read topic *"];
    cluster.settle(&source(&["other"], &grants));
    cluster.create_own_topic();
    cluster.assert_acls(&grants);
    cluster.settle(&source(&["other"], &grants));
    cluster.assert_acls(&grants);
    cluster.settle(&source(&["other"], &grants[..1]));
    cluster.assert_acls(&grants[..1]);
    cluster.settle(&source(&["other"], &["allow carl read topic o~"]));
    cluster.assert_acls(&["allow bob read topic own", "allow carl read topic other"]);
}

#[test]
fn part_that_an_operator_has_removed_does_not_return_within_the_whole() {
    let cluster = Cluster::new(&[]);
    let source = source(&["one", "other"], &["allow eve read topic o~"]);
    cluster.create_own_topic();
    cluster.settle(&source);

    let filter = DeleteAclsFilter {
        resource_type_filter: ResourceType::Topic.code(),
        resource_name_filter: Some("other".to_owned()),
        pattern_type_filter: PatternType::Literal.code(),
        principal_filter: None,
        host_filter: None,
        operation: Operation::Read.code(),
        permission_type: Permission::Allow.code(),
    };

    cluster.controller.lock().delete_acls(&DeleteAclsRequest {
        filters: vec![filter],
    });

    let deletion = DeleteTopicsRequest {
        topic_names: vec!["own".to_owned()],
        ..Default::default()
    };
    cluster
        .controller
        .lock()
        .delete_topics(&deletion, &Requester::Node, Duration::ZERO);
    assert!(cluster.image().topic("own").is_none());

    cluster.settle(&source);
    cluster.assert_acls(&["allow eve read topic one"]);
}

#[test]
fn team_that_has_moved_keeps_its_rights_on_the_topics_that_it_creates() {
    let cluster = Cluster::new(&[]);
    let grants = ["allow bob read topic o~", "allow eve read topic *"];
    cluster.settle(&source(&["a", "other"], &grants));

    let topics = Some(vec![AlteredTopic {
        name: "other".to_owned(),
        ..Default::default()
    }]);
    cluster.alter(
        MirrorOperation::ForceStop,
        AlterMirrorRequest {
            topics,
            ..Default::default()
        },
    );

    cluster.create_own_topic();

    let narrowed = [
        grants[0],
        "allow eve read topic a",
        "allow eve read topic other",
    ];
    cluster.assert_acls(&narrowed);
    cluster.settle(&source(&["a", "other"], &grants));
    cluster.assert_acls(&narrowed);
    cluster.settle(&source(&["a", "other"], &[]));
    cluster.assert_acls(&[grants[0], "allow eve read topic other"]);
}

#[test]
fn denial_stays_with_the_grant_that_it_limits_when_a_prefix_moves_and_the_source_is_tidied_up() {
    let cluster = Cluster::new(&[("topics.include", "a,o.*")]);
    let acls = ["allow * read topic o~", "deny eve read topic *"];
    cluster.settle(&source(&["a", "other"], &acls));

    let topics = Some(vec![AlteredTopic {
        name: "other".to_owned(),
        ..Default::default()
    }]);
    cluster.alter(
        MirrorOperation::ForceStop,
        AlterMirrorRequest {
            topics,
            ..Default::default()
        },
    );

    cluster.create_own_topic();
    cluster.settle(&source(&["a", "other"], &acls));
    assert!(
        cluster
            .image()
            .acls()
            .contains(&acl("deny eve read topic o~"))
    );

    cluster.settle(&source(&["a", "other"], &[]));
    cluster.assert_acls(&[
        acls[0],
        "deny eve read topic other",
        "deny eve read topic o~",
    ]);
}

#[test]
fn denial_within_a_moved_prefix_stays_if_the_source_removes_it_before_the_grant() {
    let cluster = Cluster::new(&[]);
    let acls = ["allow * read topic o~", "deny eve read topic ow~"];
    cluster.settle(&source(&["a", "other"], &acls));

    let topics = Some(vec![AlteredTopic {
        name: "other".to_owned(),
        ..Default::default()
    }]);
    cluster.alter(
        MirrorOperation::ForceStop,
        AlterMirrorRequest {
            topics,
            ..Default::default()
        },
    );

    cluster.create_own_topic();
    cluster.settle(&source(&["a", "other"], &acls[..1]));
    cluster.settle(&source(&["a", "other"], &[]));
    cluster.assert_acls(&acls);
}

#[test]
fn denial_that_stays_for_a_moved_prefix_is_named_if_the_source_lifts_it() {
    let cluster = Cluster::new(&[]);
    let acls = ["allow * read topic o~", "deny eve read topic *"];
    cluster.settle(&source(&["a", "other"], &acls));

    let topics = Some(vec![AlteredTopic {
        name: "other".to_owned(),
        ..Default::default()
    }]);
    cluster.alter(
        MirrorOperation::ForceStop,
        AlterMirrorRequest {
            topics,
            ..Default::default()
        },
    );

    assert!(
        !cluster
            .settle(&source(&["a", "other"], &acls))
            .contains("stays until you remove it")
    );
    assert!(
        cluster
            .settle(&source(&["a", "other"], &acls[..1]))
            .contains("stays until you remove it")
    );

    cluster.assert_acls(&acls);
}

#[test]
fn new_denial_reaches_the_topics_that_a_grant_has_come_to_cover() {
    let cluster = Cluster::with(&[], true);
    let grant = "allow * read topic o~";
    cluster.settle(&source(&["other"], &[grant]));
    cluster.create_own_topic();
    cluster.settle(&source(
        &["other"],
        &[grant, "deny eve read topic *", "deny dan read topic own"],
    ));

    let denials = [
        "deny eve read topic o~",
        "deny eve read topic other",
        "deny dan read topic own",
    ];
    cluster.assert_acls(&[&[grant], &denials[..]].concat());
    cluster.settle(&source(&["other"], &[grant]));
    cluster.assert_acls(&[grant]);
}

#[test]
fn grant_has_one_mirror_even_if_two_have_added_it() {
    let cluster = Cluster::new(&[]);
    let grant = "allow bob read topic *";
    cluster.settle(&source(&[], &[grant]));

    let mut controller = cluster.controller.lock();
    let configs = vec![AlteredConfig {
        name: "bootstrap.servers".to_owned(),
        value: Some("other:9092".to_owned()),
    }];

    let name = "n".to_owned();
    let source_cluster_id = "other".to_owned();
    let operation = MirrorOperation::Create.code();
    let creation = AlterMirrorRequest {
        name: name.clone(),
        source_cluster_id,
        operation,
        configs,
        ..Default::default()
    };

    controller.alter_mirror(&creation);

    let copies = vec![ChangedCopy {
        key: MirrorCopy::Acl(acl(grant)).key(),
        value: Some(MirrorCopy::ADOPTED.into()),
    }];
    controller.update_mirror(
        &UpdateMirrorRequest {
            name,
            copies,
            ..Default::default()
        },
        Duration::ZERO,
    );

    assert_eq!(
        ["m", "n"].map(|name| controller.image().mirrors().copies(name).count()),
        [0, 1]
    );
    drop(controller);
    cluster.create_own_topic();
    cluster.assert_acls(&[]);
}

#[test]
fn removal_reaches_the_original_of_an_acl_after_a_reversal() {
    let shared = [
        "allow bob read topic own",
        "deny carl read topic own",
        "allow bob read topic o~",
        "allow ops read topic *",
    ];

    let own = ["allow eve read topic own", "deny dan read topic own"];
    // After a failover of some topics, the other cluster still mirrors this one.
    for (is_mutual, following) in [(false, 3), (true, 2)] {
        let cluster = Cluster::new(&[]);
        let mut source = source(&["own"], &shared);
        let mirror = DescribedMirror {
            source_cluster_id: "here".to_owned(),
            state: 1,
            ..Default::default()
        };
        source.mirrors = is_mutual.then(|| DescribeMirrorsResponse {
            mirrors: vec![mirror],
            ..Default::default()
        });

        cluster.create_own_topic();
        shared
            .iter()
            .chain(&own)
            .for_each(|acl| cluster.create_own_acl(acl));

        let name = "own".to_owned();
        let topic_id = cluster.image().topic("own").unwrap().id.0;
        let topic = AlteredTopic {
            name,
            topic_id,
            source_topic_id: Uuid([1; 16]),
            source_base_epoch: 9,
            ..Default::default()
        };

        cluster.alter(
            MirrorOperation::Reverse,
            AlterMirrorRequest {
                topics: Some(vec![topic]),
                ..Default::default()
            },
        );

        assert_eq!(
            cluster.settle(&source).matches("exists only here").count(),
            own.len()
        );

        cluster.assert_acls(&[&shared[..], &own].concat());
        cluster.settle(&Source {
            acls: Some(Vec::new()),
            ..source
        });
        cluster.assert_acls(&[&shared[following..], &own].concat());
    }
}

#[test]
fn grant_that_the_mirror_has_not_added_stays_and_is_reported() {
    let cluster = Cluster::new(&[]);
    cluster.create_own_acl("allow bob read topic a");
    assert!(
        !cluster
            .settle(&source(&["a"], &["allow bob read topic a"]))
            .contains("exists only here")
    );
    assert!(
        cluster
            .settle(&source(&["a"], &[]))
            .contains("exists only here")
    );

    cluster.assert_acls(&["allow bob read topic a"]);
}

#[test]
fn source_has_no_say_about_other_topics() {
    let cluster = Cluster::new(&[("topics.exclude", "b-secret"), ("groups.include", "g")]);
    let kept = [
        "allow * read topic b~",
        "deny bob read topic b-secret",
        "allow bob read group g",
    ];

    let others = [
        "deny eve read topic *",
        "allow eve read topic own",
        "allow bob read group h",
        "deny * read cluster kafka-cluster",
    ];

    let wide = source(&["a"], &[&kept[..], &others].concat());
    cluster.settle(&wide);
    cluster.assert_acls(&[&kept[..], &others[..2]].concat());
    cluster.create_own_topic();
    cluster.settle(&wide);
    cluster.assert_acls(&[&kept[..], &others[..1]].concat());

    let later = Cluster::new(&[("topics.exclude", "b-secret"), ("groups.include", "g")]);
    later.create_own_topic();
    assert!(later.settle(&wide).contains("only for the mirror's topics"));

    later.assert_acls(
        &[
            &kept[..],
            &["deny eve read topic a", "deny eve read topic b~"],
        ]
        .concat(),
    );

    let narrow = Cluster::new(&[("topics.include", "a.*")]);
    narrow.settle(&source(&["a", "b"], &["allow bob read topic *"]));
    narrow.assert_acls(&["allow bob read topic a"]);
}

#[test]
fn stopped_topic_and_its_users_keep_their_rights() {
    let cluster = Cluster::new(&[]);
    cluster.settle(&source(
        &["a", "b"],
        &[
            "allow bob read topic *",
            "allow bob read group g",
            "allow eve read group g",
        ],
    ));

    let topics = Some(vec![AlteredTopic {
        name: "a".to_owned(),
        ..Default::default()
    }]);
    cluster.alter(
        MirrorOperation::ForceStop,
        AlterMirrorRequest {
            topics,
            ..Default::default()
        },
    );

    cluster.settle(&source(
        &["a", "b"],
        &[
            "deny bob read topic *",
            "deny bob read topic a",
            "deny bob read group g",
        ],
    ));

    cluster.assert_acls(&[
        "allow bob read topic a",
        "allow bob read group g",
        "deny bob read topic b",
    ]);
}

#[test]
fn nothing_returns_from_a_source_that_mirrors_this_cluster() {
    let cluster = Cluster::new(&[]);
    let mut source = source(
        &["a", "b"],
        &["allow bob read topic *", "allow bob read group g"],
    );
    let here = || "here".to_owned();
    source.quotas = Some(vec![(Some("bob"), 1.0)]);

    source.mirrors = Some(DescribeMirrorsResponse {
        mirrors: vec![DescribedMirror {
            source_cluster_id: here(),
            state: 1,
            ..Default::default()
        }],
        topics: vec![DescribedTopic {
            name: "b".to_owned(),
            source_cluster_id: here(),
            state: 1,
            ..Default::default()
        }],
        ..Default::default()
    });

    cluster.settle(&source);
    cluster.assert_acls(&["allow bob read topic a"]);

    assert_eq!(
        (
            cluster.image().topic_count(),
            cluster.image().accounts().quotas().count()
        ),
        (1, 0)
    );
}

#[test]
fn mirror_changes_only_its_own_quotas_and_settings_of_groups() {
    let cluster = Cluster::new(&[]);
    let mut source = source(&[], &[]);
    let entity = vec![altered::EntityData {
        entity_type: "user".to_owned(),
        entity_name: Some("own".to_owned()),
    }];

    let ops = vec![altered::OpData {
        key: "producer_byte_rate".to_owned(),
        value: 9.0,
        remove: false,
    }];
    let request = AlterClientQuotasRequest {
        entries: vec![altered::EntryData { entity, ops }],
        validate_only: false,
    };
    cluster
        .controller
        .lock()
        .alter_quotas(&request, &Requester::Node);

    let setting = |value: &str| {
        Ok(vec![(
            "share.auto.offset.reset".to_owned(),
            value.to_owned(),
        )])
    };

    for (quotas, group, expected) in [
        (
            Some(vec![(Some("bob"), 1.0), (Some("own"), 2.0), (None, 3.0)]),
            setting("earliest"),
            "1 9 earliest",
        ),
        (
            Some(vec![(Some("bob"), 2.0), (Some("own"), 9.0)]),
            setting("latest"),
            "2 9 latest",
        ),
        (
            None,
            Err(crate::SourceError::Unreachable("no answer".to_owned()).into()),
            "2 9 latest",
        ),
        (Some(Vec::new()), Ok(Vec::new()), "9"),
    ] {
        source.quotas = quotas;
        source.groups = GroupConfigs::from([("g".to_owned(), group)]);
        cluster.settle(&source);

        let image = cluster.image();
        let rates = image
            .accounts()
            .quotas()
            .flat_map(|(_, limits)| limits)
            .map(|(_, rate)| rate.to_string());
        assert_eq!(
            rates
                .chain(image.group_overrides("g").into_values())
                .collect::<Vec<_>>()
                .join(" "),
            expected
        );
    }

    assert_eq!(cluster.image().mirrors().copies("m").count(), 0);
}

#[test]
fn group_keeps_its_settings_when_the_source_is_tidied_up_after_a_stop() {
    let cluster = Cluster::new(&[]);
    let mut source = source(&["a", "b"], &[]);
    let setting = (
        "share.isolation.level".to_owned(),
        "read_committed".to_owned(),
    );
    source.groups = GroupConfigs::from([("g".to_owned(), Ok(vec![setting]))]);
    cluster.settle(&source);

    let topics = Some(vec![AlteredTopic {
        name: "a".to_owned(),
        ..Default::default()
    }]);
    cluster.alter(
        MirrorOperation::ForceStop,
        AlterMirrorRequest {
            topics,
            ..Default::default()
        },
    );

    source.groups = GroupConfigs::from([("g".to_owned(), Ok(Vec::new()))]);
    assert!(
        cluster
            .settle(&source)
            .contains("stays until you remove it")
    );
    assert_eq!(cluster.image().group_overrides("g").len(), 1);
}

#[test]
fn user_of_a_stopped_topic_keeps_its_group_although_the_operator_has_granted_the_topic() {
    let cluster = Cluster::new(&[]);
    let acls = ["allow ann read topic a", "allow ann read group g"];
    cluster.create_own_acl(acls[0]);
    cluster.settle(&source(&["a", "b"], &acls));

    let topics = Some(vec![AlteredTopic {
        name: "a".to_owned(),
        ..Default::default()
    }]);
    cluster.alter(
        MirrorOperation::ForceStop,
        AlterMirrorRequest {
            topics,
            ..Default::default()
        },
    );

    cluster.settle(&source(&["a", "b"], &[]));
    cluster.assert_acls(&acls);
}

#[test]
fn user_keeps_its_quota_when_the_source_is_tidied_up_after_a_stop() {
    let cluster = Cluster::new(&[]);
    cluster.settle(&Source {
        quotas: Some(vec![(Some("ann"), 1.0)]),
        ..source(&["a", "b"], &[])
    });

    cluster.stop_topic("a");
    assert!(
        cluster
            .settle(&source(&["a", "b"], &[]))
            .contains("stays until you remove it")
    );
    assert_eq!(cluster.image().accounts().quotas().count(), 1);
}

#[test]
fn revocations_still_reach_the_cluster_and_those_who_only_watch_a_stopped_topic() {
    let cluster = Cluster::new(&[("mirror.cluster.acls.enable", "true")]);
    let kept = ["allow * describe topic a", "allow ann read topic a"];
    let revoked = [
        "allow bob read group g",
        "allow ann describe cluster kafka-cluster",
    ];
    cluster.settle(&source(&["a", "b"], &[kept, revoked].concat()));
    cluster.assert_acls(&[kept, revoked].concat());
    cluster.stop_topic("a");
    cluster.settle(&source(&["a", "b"], &kept));
    cluster.assert_acls(&kept);
}

#[test]
fn new_grant_for_the_user_of_a_stopped_topic_is_not_copied_without_its_denial() {
    let cluster = Cluster::new(&[]);
    let copied = [
        "allow ann read topic a",
        "allow ann read group other",
        "allow bob read group shop~",
    ];
    cluster.settle(&source(&["a", "b"], &copied[..1]));
    cluster.stop_topic("a");

    let limited = [
        "deny ann read group shop.secret",
        "allow ann read group shop~",
        "allow * read group sh~",
    ];
    assert!(
        cluster
            .settle(&source(&["a", "b"], &[copied, limited].concat()))
            .contains("a denial that may limit it")
    );

    cluster.assert_acls(&copied);
}

/// Creates or deletes another mirror of the source.
fn change_other_mirror(cluster: &Cluster, name: &str, operation: MirrorOperation) {
    let servers = AlteredConfig {
        name: "bootstrap.servers".to_owned(),
        value: Some("source:9092".to_owned()),
    };
    let configs = Vec::from_iter((operation == MirrorOperation::Create).then_some(servers));
    let name = name.to_owned();
    let source_cluster_id = "source".to_owned();
    let operation = operation.code();
    let request = AlterMirrorRequest {
        name,
        source_cluster_id,
        operation,
        configs,
        ..Default::default()
    };

    assert_eq!(
        cluster
            .controller
            .lock()
            .alter_mirror(&request)
            .error_message,
        None
    );
}

/// Lets another mirror of the source copy these ACLs, and removes them as an operator would.
fn remove_copies_of_another_mirror(cluster: &Cluster, acls: &[&str]) {
    add_copies_of_another_mirror(cluster, acls);
    remove_all_acls(cluster);
}

fn add_copies_of_another_mirror(cluster: &Cluster, acls: &[&str]) {
    change_other_mirror(cluster, "n", MirrorOperation::Create);

    let copies = acls.iter().map(|it| ChangedCopy {
        key: MirrorCopy::Acl(acl(it)).key(),
        value: Some(String::new()),
    });
    let update = UpdateMirrorRequest {
        name: "n".to_owned(),
        copies: copies.collect(),
        ..Default::default()
    };
    cluster.update(update).now_or_never().unwrap().unwrap();
    cluster.assert_acls(acls);
}

fn remove_all_acls(cluster: &Cluster) {
    let any = DeleteAclsFilter {
        resource_type_filter: 1,
        resource_name_filter: None,
        pattern_type_filter: 1,
        principal_filter: None,
        host_filter: None,
        operation: 1,
        permission_type: 1,
    };

    cluster
        .controller
        .lock()
        .delete_acls(&DeleteAclsRequest { filters: vec![any] });
}

#[test]
fn acl_that_was_removed_here_does_not_return_through_another_mirror_of_its_source() {
    let cluster = Cluster::new(&[]);
    let grant = "allow ann read group g";
    remove_copies_of_another_mirror(&cluster, &[grant]);
    assert!(
        cluster
            .settle(&source(&[], &[grant]))
            .contains("it has been removed here")
    );

    cluster.assert_acls(&[]);
}

#[test]
fn acl_that_is_removed_here_does_not_return_although_its_mirror_is_deleted() {
    for is_removed_first in [true, false] {
        let cluster = Cluster::new(&[]);
        let grant = "allow ann read group g";
        add_copies_of_another_mirror(&cluster, &[grant]);

        if is_removed_first {
            remove_all_acls(&cluster);
        }

        change_other_mirror(&cluster, "first-heir", MirrorOperation::Create);
        change_other_mirror(&cluster, "n", MirrorOperation::Delete);
        change_other_mirror(&cluster, "first-heir", MirrorOperation::Delete);

        if !is_removed_first {
            // The remaining mirror does not own it.
            cluster.settle(&source(&[], &[]));
            cluster.assert_acls(&[grant]);
            remove_all_acls(&cluster);
        }

        assert!(
            cluster
                .settle(&source(&[], &[grant]))
                .contains("it has been removed here")
        );

        cluster.assert_acls(&[]);
    }
}

#[test]
fn mirror_is_kept_if_one_batch_cannot_leave_its_grants_to_another() {
    let cluster = Cluster::new(&[]);
    change_other_mirror(&cluster, "n", MirrorOperation::Create);

    let grant = |index| MirrorCopy::Acl(acl(&format!("allow ann read group g{index}"))).key();
    let copies: Vec<_> = (0..10_000)
        .map(|index| ChangedCopy {
            key: grant(index),
            value: Some(String::new()),
        })
        .collect();

    for copies in copies.chunks(1000) {
        let update = UpdateMirrorRequest {
            name: "n".to_owned(),
            copies: copies.to_vec(),
            ..Default::default()
        };
        cluster.update(update).now_or_never().unwrap().unwrap();
    }

    let operation = MirrorOperation::Delete.code();
    let request = AlterMirrorRequest {
        name: "n".to_owned(),
        operation,
        ..Default::default()
    };
    let refusal = cluster
        .controller
        .lock()
        .alter_mirror(&request)
        .error_message
        .unwrap();

    assert!(
        refusal.contains("too many ACLs and quotas to leave them to the mirror m"),
        "{refusal}"
    );
}

#[test]
fn topic_is_protected_although_its_acls_were_removed_after_a_trial() {
    let acls = [
        "deny bob read topic a",
        "deny bob read group g",
        "allow ann read topic a",
    ];

    for is_open in [false, true] {
        let cluster = Cluster::with(&[], is_open);
        remove_copies_of_another_mirror(&cluster, &acls);
        cluster.settle(&source(&["a"], &acls));
        cluster.assert_acls(if is_open { &acls[..] } else { &acls[..2] });
    }
}

#[test]
fn archive_is_warned_of_a_lower_limit_and_does_not_begin_to_compact() {
    let cluster = Cluster::new(&[(
        "mirror.topic.properties.exclude",
        "retention.ms,retention.bytes",
    )]);

    let with = |policy| Source {
        configs: Some(vec![
            ("cleanup.policy", policy, ConfigSource::Topic),
            ("retention.ms", "-1", ConfigSource::Topic),
        ]),
        ..source(&["a"], &[])
    };

    assert!(
        cluster
            .settle(&with("delete"))
            .contains("a has a lower retention.ms here")
    );
    assert!(
        cluster
            .settle(&with("compact"))
            .contains("a does not take cleanup.policy=compact")
    );
    assert_eq!(cluster.settings(), ["cleanup.policy=delete"]);
}

#[test]
fn findings_are_bounded_and_keep_the_worst() {
    let mut findings = Findings::default();
    (0..300).for_each(|number| findings.add(MirrorSeverity::Warning, number.to_string()));
    findings.add(MirrorSeverity::Error, "\u{1b}".repeat(5000));

    let findings = findings.into_vec();
    assert_eq!(
        (findings.len(), findings[200].severity),
        (201, MirrorSeverity::Warning)
    );
    assert_eq!(findings[0].message, " ".repeat(1000));
}
