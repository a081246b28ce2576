//! AlterMirror and UpdateMirror. The crate of mirroring tests copied ACLs, quotas and settings with a controller.

use dohle_metadata::MirrorCopy;
use dohle_metadata::config_resource_type::TOPIC;
use dohle_metadata::dohle_state::PARTITION_BUDGET_FEATURE;
use dohle_metadata::features::{DOHLE_VERSION, METADATA_VERSION};
use dohle_metadata::mirrors::MirrorTopic;
use dohle_model::{BrokerId, PartitionIndex, TopicId, Uuid};
use dohle_protocol::ErrorCode;
use dohle_protocol::messages::alter_mirror_request::{AlteredConfig, AlteredTopic};
use dohle_protocol::messages::create_partitions_request::CreatePartitionsTopic;
use dohle_protocol::messages::incremental_alter_configs_request::{
    AlterConfigsResource, AlterableConfig,
};
use dohle_protocol::messages::update_mirror_request::{
    CaughtUpTopic, ChangedCopy, CopiedTopic, FailedPartition, StoppedTopic,
};
use dohle_protocol::messages::{
    AlterMirrorRequest, CreatePartitionsRequest, DeleteTopicsRequest,
    IncrementalAlterConfigsRequest, UpdateMirrorRequest,
};
use dohle_protocol::mirrors::MirrorFailureCause::{self, Diverged, Overtaken, Replaced};
use dohle_protocol::mirrors::MirrorOperation::{
    self, Alter, Create, Delete, ForceStop, MakeReadOnly, MakeWritable, Pause, Recover, Resume,
    Reverse,
};
use dohle_protocol::mirrors::MirrorState::{Mirroring, Paused, Stopped, Stopping};

use super::cluster::{CLUSTER_ID, Cluster, feature, registration};
use crate::{RebuildOptions, Requester, rebuilt_image};

const POLICY_VIOLATION: i16 = ErrorCode::PolicyViolation.code();

/// The first message of a response.
type Outcome = Result<(), String>;

#[track_caller]
fn assert_refused(outcome: Outcome, part: &str) {
    assert!(
        outcome
            .as_ref()
            .is_err_and(|message| message.contains(part)),
        "{outcome:?}"
    );
}

fn request(operation: MirrorOperation) -> AlterMirrorRequest {
    AlterMirrorRequest {
        name: "m".to_owned(),
        operation: operation.code(),
        ..Default::default()
    }
}

fn with_setting(operation: MirrorOperation, name: &str, value: &str) -> AlterMirrorRequest {
    let configs = [("bootstrap.servers", "source:9092"), (name, value)];
    let configs = configs.map(|(name, value)| AlteredConfig {
        name: name.to_owned(),
        value: Some(value.to_owned()),
    });

    AlterMirrorRequest {
        source_cluster_id: "source".to_owned(),
        configs: configs.to_vec(),
        ..request(operation)
    }
}

fn creation() -> AlterMirrorRequest {
    with_setting(Create, "topics.exclude", "excluded")
}

fn for_topic(operation: MirrorOperation, name: &str) -> AlterMirrorRequest {
    AlterMirrorRequest {
        topics: Some(vec![AlteredTopic {
            name: name.to_owned(),
            ..Default::default()
        }]),
        ..request(operation)
    }
}

fn topic(name: &str, partition_count: i32, source_leader_epoch: i32) -> CopiedTopic {
    CopiedTopic {
        name: name.to_owned(),
        partition_count,
        source_leader_epoch,
        replication_factor: 5,
        ..Default::default()
    }
}

struct Fixture(Cluster);

impl Fixture {
    /// The brokers 1 and 2, with the mirror topic `t` and the ordinary topic `own`.
    fn new() -> Self {
        let mut it = Self(Cluster::with_features(
            &[(METADATA_VERSION, 30), (DOHLE_VERSION, 2)],
            1,
            |_| {},
        ));
        it.0.join(1);
        it.0.join(2);
        it.0.create_assigned("own", &[&[1, 2]]);
        it.alter(creation()).unwrap();
        it.copy(topic("t", 1, 7)).unwrap();

        it
    }

    /// Sends the request again to the next controller, which must change nothing.
    fn alter(&mut self, request: AlterMirrorRequest) -> Outcome {
        let response = self.0.controller.alter_mirror(&request);
        self.0.commit();
        self.0.restart();

        let again = self.0.controller.alter_mirror(&request);
        assert_eq!(self.0.commit(), []);
        assert!(again.error_code == response.error_code || request.operation == Delete.code());

        response
            .error_message
            .or(response.topics.into_iter().find_map(|it| it.error_message))
            .map_or(Ok(()), Err)
    }

    /// Sends the request twice as well.
    fn update(&mut self, broker_id: i32, set: impl FnOnce(&mut UpdateMirrorRequest)) -> Outcome {
        let broker_epoch = self
            .0
            .committed
            .broker(BrokerId(broker_id))
            .unwrap()
            .epoch
            .0;

        let mut request = UpdateMirrorRequest {
            broker_id,
            broker_epoch,
            name: "m".to_owned(),
            ..Default::default()
        };

        set(&mut request);
        let mut response = self.0.controller.update_mirror(&request, self.0.now);
        assert!(self.0.commit().is_empty() || response.error_code == 0);

        self.0.controller.update_mirror(&request, self.0.now);
        assert_eq!(self.0.commit(), []);

        response
            .error_message
            .or(response.refusals.pop().map(|it| it.message))
            .map_or(Ok(()), Err)
    }

    fn copy(&mut self, topic: CopiedTopic) -> Outcome {
        self.update(1, |request| request.topics = vec![topic])
    }

    fn id(&self, name: &str) -> TopicId {
        self.0.committed.topic(name).unwrap().id
    }

    fn entry(&self, name: &str) -> &MirrorTopic {
        self.0.committed.mirrors().topic(self.id(name)).unwrap()
    }

    fn epochs(&self, name: &str) -> Vec<i32> {
        self.0
            .committed
            .topic(name)
            .unwrap()
            .partitions()
            .map(|(_, it)| it.leader_epoch.0)
            .collect()
    }

    /// The leader of the first partition, and its report.
    fn report(&self, name: &str, cause: MirrorFailureCause) -> (i32, FailedPartition) {
        let topic_id = self.id(name).0;
        let leader_epoch = self.epochs(name)[0];
        let report = FailedPartition {
            topic_id,
            leader_epoch,
            cause: cause.code(),
            ..Default::default()
        };

        (self.0.partition(name, 0).leader.unwrap().0, report)
    }

    /// Returns whether the partition stays failed.
    fn fail(&mut self, name: &str, cause: MirrorFailureCause) -> bool {
        let (leader, report) = self.report(name, cause);
        self.update(leader, |request| request.failures = vec![report])
            .unwrap();
        self.is_failed(name)
    }

    fn is_failed(&self, name: &str) -> bool {
        self.0
            .committed
            .mirrors()
            .failure(self.id(name), PartitionIndex(0))
            .is_some()
    }

    fn complete_stop(&mut self, name: &str) {
        let stopped = vec![StoppedTopic {
            topic_id: self.id(name).0,
            mirrored_end_sum: 9,
        }];
        self.update(1, |request| request.stopped = stopped).unwrap();
    }

    fn add_partition(&mut self, name: &str) -> i16 {
        let topics = vec![CreatePartitionsTopic {
            name: name.to_owned(),
            count: 2,
            assignments: None,
        }];
        let request = CreatePartitionsRequest {
            topics,
            ..Default::default()
        };
        let response = self
            .0
            .controller
            .create_partitions(&request, &Requester::Node, self.0.now);
        self.0.commit();

        response.results[0].error_code
    }

    fn set(&mut self, name: &str) -> i16 {
        self.set_to("t", name, "2")
    }

    fn set_to(&mut self, topic: &str, name: &str, value: &str) -> i16 {
        let configs = vec![AlterableConfig {
            name: name.to_owned(),
            config_operation: 0,
            value: Some(value.to_owned()),
        }];
        let resources = vec![AlterConfigsResource {
            resource_type: TOPIC,
            resource_name: topic.to_owned(),
            configs,
        }];
        let request = IncrementalAlterConfigsRequest {
            resources,
            ..Default::default()
        };

        let response = self
            .0
            .controller
            .incremental_alter_configs(&request, &Requester::Node);
        self.0.commit();

        response.responses[0].error_code
    }

    fn reverse(&mut self, name: &str, id: TopicId, source_base_epoch: i32) -> Outcome {
        let name = name.to_owned();
        let source_topic_id = Uuid([9; 16]);
        let topic = AlteredTopic {
            name,
            topic_id: id.0,
            source_topic_id,
            source_base_epoch,
            ..Default::default()
        };

        self.alter(AlterMirrorRequest {
            operation: Reverse.code(),
            topics: Some(vec![topic]),
            may_truncate: true,
            ..creation()
        })
    }
}

#[test]
fn requests_are_checked() {
    assert_refused(
        Fixture(Cluster::of(&[1])).alter(creation()),
        "dohle.version=2",
    );

    let mut it = Fixture::new();
    assert!((1 << 50..1 << 53).contains(&it.0.committed.next_producer_id()));

    for (request, part) in [
        (
            with_setting(Create, "topics.include", "a"),
            "already exists",
        ),
        (with_setting(Alter, "nonsense", "a"), "nonsense"),
        (
            with_setting(Alter, "topics.exclude", "t"),
            "leave out the topic t",
        ),
        (
            with_setting(Pause, "topics.include", "a"),
            "takes no settings",
        ),
        (
            AlterMirrorRequest {
                name: "a b".to_owned(),
                ..creation()
            },
            "ASCII",
        ),
        (
            AlterMirrorRequest {
                source_cluster_id: CLUSTER_ID.to_owned(),
                ..creation()
            },
            "itself",
        ),
        (
            AlterMirrorRequest {
                source_cluster_id: "other".to_owned(),
                ..request(Alter)
            },
            "another cluster",
        ),
        (
            AlterMirrorRequest {
                name: "n".to_owned(),
                ..request(Pause)
            },
            "does not exist",
        ),
        (for_topic(Delete, "t"), "takes no list"),
        (for_topic(ForceStop, "own"), "does not belong"),
        (for_topic(MakeWritable, "t"), "until its mirror"),
        (for_topic(Recover, "t"), "no failed partition"),
        (request(MakeReadOnly), "needs topics"),
        (request(Delete), "not stopped"),
    ] {
        assert_refused(it.alter(request), part);
    }
}

#[test]
fn epochs_stay_ahead_of_the_source() {
    let mut it = Fixture::new();
    it.copy(topic("t", 2, 50_006)).unwrap();
    assert_eq!(it.epochs("t"), [100_007; 2]);
    it.copy(topic("t", 3, 50_007)).unwrap();
    assert_eq!(it.epochs("t"), [150_007; 3]);
    assert_refused(it.copy(topic("t", 3, i32::MAX)), "too high");
}

#[test]
fn only_the_coordinator_changes_topics_and_only_those_of_the_mirror() {
    let mut it = Fixture::new();
    assert_refused(
        it.update(2, |request| request.topics = vec![topic("u", 1, 0)]),
        "not the mirror coordinator",
    );
    assert_refused(
        it.update(1, |request| request.broker_epoch += 1),
        "not registered",
    );

    for (topic, part) in [
        (topic("own", 2, 0), "another topic"),
        (
            CopiedTopic {
                source_topic_id: Uuid([3; 16]),
                ..topic("t", 2, 0)
            },
            "another topic",
        ),
        (topic("__consumer_offsets", 1, 0), "does not include"),
        (topic("excluded", 1, 0), "does not include"),
        (topic("u", i32::MAX, 0), "up to"),
        (topic("u", -1, 0), "up to"),
    ] {
        assert_refused(it.copy(topic), part);
    }

    it.alter(request(Pause)).unwrap();
    assert_refused(it.copy(topic("t", 2, 0)), "topic is paused");
    assert_refused(it.copy(topic("u", 1, 0)), "mirror is paused");
    assert_refused(it.alter(for_topic(Resume, "t")), "whole mirror");
    assert_refused(it.reverse("own", it.id("own"), 2), "whole mirror");

    it.alter(request(Resume)).unwrap();
    assert_eq!(
        (it.entry("t").state, it.epochs("t")),
        (Mirroring, vec![100_007])
    );

    let former = it.id("t");
    let deletion = DeleteTopicsRequest {
        topic_names: vec!["t".to_owned()],
        ..Default::default()
    };
    it.0.controller
        .delete_topics(&deletion, &Requester::Node, it.0.now);
    it.0.commit();

    assert_refused(
        it.copy(CopiedTopic {
            topic_id: former.0,
            ..topic("t", 2, 0)
        }),
        "deleted",
    );

    it.copy(topic("t", 1, 0)).unwrap();
    assert_ne!(it.id("t"), former);
}

#[test]
fn broker_that_is_down_gets_replicas_within_its_memory() {
    let mut it = Fixture::new();
    let mut small = registration(3, 1);
    small.features.push(feature(PARTITION_BUDGET_FEATURE, 0, 1));
    it.0.register(&small).unwrap();
    it.copy(topic("u", 1, 0)).unwrap();
    assert_eq!(it.0.partition("u", 0).replicas.len(), 3);
    assert_refused(it.copy(topic("u", 300, 0)), "memory limit");
    assert_refused(it.copy(topic("v", 300, 0)), "memory limit");

    let quotas = |count: usize, value: Option<&str>| -> Vec<ChangedCopy> {
        let quota = |user| {
            MirrorCopy::Quota(
                vec![("user".to_owned(), Some(user))],
                "producer_byte_rate".to_owned(),
            )
        };

        (0..count)
            .map(|it| ChangedCopy {
                key: quota(format!("{it:04000}")).key(),
                value: value.map(str::to_owned),
            })
            .collect()
    };

    assert_refused(
        it.update(1, |request| request.copies = quotas(70, Some("5"))),
        "no room",
    );

    // Each commit compares the footprint with that of the image.
    it.update(1, |request| request.copies = quotas(5, None))
        .unwrap();
    it.alter(request(ForceStop)).unwrap();
    it.complete_stop("t");
    it.complete_stop("u");
    it.alter(request(Delete)).unwrap();
}

#[test]
fn leader_reports_a_failure_and_recovers_alone() {
    let mut it = Fixture::new();
    let (leader, report) = it.report("t", Diverged);
    assert_refused(
        it.update(3 - leader, |request| {
            request.failures = vec![report.clone()]
        }),
        "does not copy",
    );
    assert!(it.fail("t", Diverged));

    it.alter(request(Recover)).unwrap();
    assert_eq!(
        it.0.leadership("t", 0),
        format!("{leader} (100008) [{leader}]")
    );
    assert_refused(
        it.update(leader, |request| request.failures = vec![report]),
        "does not copy",
    );

    it.alter(request(Resume)).unwrap();

    let failure =
        it.0.committed
            .mirrors()
            .last_failure(it.id("t"), PartitionIndex(0))
            .unwrap();
    assert_eq!(failure.recovery_epoch.unwrap().0, 100_008);

    assert!(it.fail("t", Replaced));
    assert_refused(it.alter(request(Recover)), "cannot recover");

    it.alter(request(Resume)).unwrap();
    assert!(!it.is_failed("t") && it.fail("t", Diverged));

    it.alter(with_setting(
        Alter,
        "mirror.unclean.leader.election.enable",
        "true",
    ))
    .unwrap();

    assert!(!it.is_failed("t") && !it.fail("t", Diverged) && it.fail("t", Overtaken));
}

#[test]
fn cut_over_stops_all_topics_or_none_and_lifts_the_restrictions() {
    let mut it = Fixture::new();
    assert_eq!(
        [
            it.add_partition("t"),
            it.set("retention.ms"),
            it.set("segment.ms")
        ],
        [POLICY_VIOLATION; 3]
    );

    it.alter(with_setting(
        Alter,
        "mirror.topic.properties.exclude",
        "retention.ms",
    ))
    .unwrap();

    assert!(it.entry("t").has_own_retention);
    assert_eq!(
        [it.set("retention.ms"), it.set("min.insync.replicas")],
        [0; 2]
    );

    it.copy(topic("u", 1, 0)).unwrap();

    let stop = |it: &mut Fixture, names: &[&str]| {
        let ids = names.iter().map(|name| it.id(name).0).collect();
        it.update(1, |request| {
            request.stopping = ids;
            request.stops_mirror = true;
        })
    };

    assert_refused(stop(&mut it, &["t"]), "u has joined");

    it.fail("u", Diverged);
    assert_refused(stop(&mut it, &["t", "u"]), "failed partition");

    it.alter(for_topic(ForceStop, "u")).unwrap();
    it.complete_stop("t");
    assert_eq!(it.entry("t").state, Mirroring);

    stop(&mut it, &["t"]).unwrap();
    assert_eq!(
        (it.entry("t").state, it.epochs("t"), it.add_partition("t")),
        (Stopping, vec![100_008], POLICY_VIOLATION)
    );
    assert_refused(it.alter(request(Resume)), "cannot be undone");

    it.complete_stop("t");
    assert_eq!([it.add_partition("t"), it.set("segment.ms")], [0; 2]);
    assert_eq!(
        (
            it.entry("t").state,
            it.entry("t").mirrored_end_sum,
            it.epochs("t")
        ),
        (Stopped, 9, vec![100_009, 100_007])
    );
}

#[test]
fn reversal_needs_the_same_topic_with_lower_epochs() {
    let mut it = Fixture::new();
    let own = it.id("own");
    let t = it.id("t");
    let next_producer_id = it.0.committed.next_producer_id();
    it.alter(request(ForceStop)).unwrap();
    it.alter(for_topic(MakeReadOnly, "own")).unwrap();

    assert_eq!(
        (it.epochs("own"), it.add_partition("own")),
        (vec![1], POLICY_VIOLATION)
    );
    assert_refused(it.reverse("own", t, 2), "another topic");
    assert_refused(it.reverse("own", own, 1), "has reached");
    assert_refused(it.reverse("t", t, 300_000), "until its mirror");
    assert_eq!(it.0.committed.mirrors().get("m").unwrap().state, Stopped);

    it.complete_stop("t");
    it.reverse("t", t, 300_000).unwrap();
    it.reverse("own", own, 2).unwrap();
    assert_eq!([it.epochs("t"), it.epochs("own")], [[400_000], [100_002]]);

    let image = &it.0.committed;
    assert_eq!(image.mirrors().get("m").unwrap().state, Mirroring);
    assert!(!image.mirrors().is_read_only(own) && image.next_producer_id() > next_producer_id);
    assert!(!it.fail("own", Diverged));

    it.update(1, |request| {
        request.caught_up = vec![CaughtUpTopic {
            topic_id: own.0,
            complete_at_ms: 0,
        }]
    })
    .unwrap();

    assert!(it.fail("own", Diverged));
}

#[test]
fn retention_of_a_reversed_topic_is_lowered_only_if_its_mirror_would_not_undo_that() {
    let mut it = Fixture::new();
    it.reverse("own", it.id("own"), 2).unwrap();
    assert_eq!(
        ["-1", "-1", "2"].map(|value| it.set_to("own", "retention.ms", value)),
        [0, 0, POLICY_VIOLATION]
    );

    it.alter(with_setting(
        Alter,
        "mirror.topic.properties.exclude",
        "retention.ms",
    ))
    .unwrap();

    assert_eq!(it.set_to("own", "retention.ms", "2"), 0);
}

#[test]
fn archive_takes_a_limit_of_its_source_only_with_a_confirmation() {
    let mut it = Fixture::new();
    let excluding = |names| with_setting(Alter, "mirror.topic.properties.exclude", names);
    it.alter(excluding("retention.*")).unwrap();
    assert_refused(it.alter(excluding("retention.ms")), "retention.bytes");
    assert_refused(it.alter(excluding("segment.bytes")), "older records");

    let reversal = AlterMirrorRequest {
        operation: Reverse.code(),
        topics: for_topic(Reverse, "own").topics,
        ..excluding("")
    };
    assert_refused(
        it.alter(AlterMirrorRequest {
            may_truncate: true,
            ..reversal
        }),
        "older records",
    );
    assert!(it.entry("t").has_own_retention);

    it.alter(AlterMirrorRequest {
        may_truncate: true,
        ..excluding("segment.bytes")
    })
    .unwrap();
    assert!(!it.entry("t").has_own_retention);
}

#[test]
fn rebuild_pauses_what_may_have_been_stopped() {
    let mut it = Fixture::new();
    it.reverse("own", it.id("own"), 2).unwrap();
    it.alter(for_topic(ForceStop, "t")).unwrap();

    let options = RebuildOptions {
        id: Uuid([5; 16]),
        ..RebuildOptions::default()
    };
    it.0.committed = rebuilt_image(&it.0.committed, options).unwrap().into();
    assert_eq!(it.0.committed.mirrors().get("m").unwrap().state, Paused);
    assert_eq!(
        (
            it.entry("own").state,
            it.entry("own").may_truncate,
            it.entry("t").state
        ),
        (Paused, false, Stopping)
    );
    assert!(
        it.0.committed
            .awaits_first_election(it.0.partition("own", 0))
    );
}
