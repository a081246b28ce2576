//! Rounds from given answers of a source, into a real controller.

mod acls;
mod other_mirrors;
mod quotas_and_groups;
mod stopped_topics;
mod topics;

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
