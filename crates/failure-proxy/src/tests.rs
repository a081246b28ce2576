//! Rules and their effects on frames, without connections.

use std::num::NonZeroU32;
use std::time::Duration;

use bytes::Bytes;
use dohle_model::Uuid;
use dohle_protocol::compression::Compression;
use dohle_protocol::header::RequestHeader;
use dohle_protocol::header::encode_response_header;
use dohle_protocol::messages::add_partitions_to_txn_request::AddPartitionsToTxnTopic;
use dohle_protocol::messages::fetch_request::{FetchPartition, FetchTopic};
use dohle_protocol::messages::metadata_response::MetadataResponseTopic;
use dohle_protocol::messages::offset_fetch_request::{
    OffsetFetchRequestGroup, OffsetFetchRequestTopic, OffsetFetchRequestTopics,
};
use dohle_protocol::messages::produce_request::{PartitionProduceData, TopicProduceData};
use dohle_protocol::messages::{
    AddPartitionsToTxnRequest, FetchRequest, FindCoordinatorRequest, HeartbeatRequest,
    MetadataRequest, MetadataResponse, OffsetFetchRequest, ProduceRequest,
};
use dohle_protocol::record_batch::BatchBuilder;
use dohle_protocol::{ApiKey, ErrorCode, Message, Reader, Request, Writer};
use proptest::prelude::*;

use crate::apis::{self, Failable};
use crate::gaps::Gaps;
use crate::rule::{Effect, Rule, Scope, api_named, error_named};
use crate::rules::{RuleId, Rules};
use crate::selector::TopicNames;
use crate::treatment::{Treatment, decode_response, request_frame};

const SECOND: Duration = Duration::from_secs(1);
const NO_REPLICAS: Effect = Effect::Error(ErrorCode::NotEnoughReplicas);

/// What the proxy keeps between requests.
#[derive(Default)]
struct Bench {
    rules: Rules,
    names: TopicNames,
    gaps: Gaps,
}

impl Bench {
    fn add(&mut self, api: ApiKey, effect: Effect, scope: Scope) -> RuleId {
        self.rules.add(Rule::new(api, effect, scope).unwrap())
    }

    fn send<Q: Request>(&mut self, request: &Q, version: i16) -> Treatment {
        let treatment = Treatment::decide(
            &frame(request, version),
            &self.rules,
            &self.names,
            &mut self.gaps,
        );
        treatment.fired.iter().for_each(|id| self.rules.count(*id));
        treatment
    }
}

fn frame<Q: Request>(request: &Q, api_version: i16) -> Bytes {
    let header = RequestHeader {
        api_key: Q::KEY.code(),
        api_version,
        correlation_id: 7,
        client_id: None,
    };

    request_frame(&header, request)
}

fn forwarded<Q: Request>(treatment: &Treatment) -> Q {
    let mut reader = Reader::new(treatment.forwarded.as_ref().unwrap());
    let header = RequestHeader::decode(&mut reader).unwrap();
    Q::decode(&mut reader, header.api_version).unwrap()
}

/// The response to a request that an error has hit as a whole.
fn refused<Q: Request>(treatment: Treatment, version: i16) -> Q::Response {
    assert_eq!(treatment.forwarded, None);
    let respond = treatment.refusal.unwrap();
    let response = respond(None).unwrap();
    decode_response::<Q>(&response, version).unwrap()
}

fn topic(name: &str) -> Scope {
    Scope {
        topic: Some(name.to_owned()),
        ..Scope::default()
    }
}

fn group(name: &str) -> Scope {
    Scope {
        group: Some(name.to_owned()),
        ..Scope::default()
    }
}

fn times(count: u32) -> Scope {
    Scope {
        times: NonZeroU32::new(count),
        ..Scope::default()
    }
}

fn produce(topics: &[&str]) -> ProduceRequest {
    let topic = |name: &&str| TopicProduceData {
        name: (*name).to_owned(),
        topic_id: Uuid::ZERO,
        partition_data: vec![PartitionProduceData {
            index: 2,
            records: Some(Bytes::from_static(b"batch")),
        }],
    };

    ProduceRequest {
        acks: -1,
        topic_data: topics.iter().map(topic).collect(),
        ..Default::default()
    }
}

#[test]
fn request_that_no_rule_means_passes_unchanged() {
    let mut bench = Bench::default();
    let rule = bench.add(ApiKey::Produce, NO_REPLICAS, topic("a"));

    let treatment = bench.send(&produce(&["b"]), 9);

    assert_eq!(treatment.forwarded, Some(frame(&produce(&["b"]), 9)));
    assert!(treatment.refusal.is_none());
    assert_eq!(bench.rules.fired(rule).unwrap(), 0);
}

#[test]
fn rule_ends_after_its_number_of_requests_and_keeps_its_count() {
    let mut bench = Bench::default();
    let rule = bench.add(ApiKey::Produce, NO_REPLICAS, times(2));

    let passed = [(); 3].map(|()| bench.send(&produce(&["a"]), 9).forwarded.is_some());

    assert_eq!(passed, [false, false, true]);
    assert_eq!(bench.rules.fired(rule).unwrap(), 2);
    assert!(
        !bench.rules.is_removed(rule),
        "its last delay would end early"
    );
}

#[test]
fn id_from_before_a_reset_never_means_a_new_rule() {
    let mut bench = Bench::default();
    let old = bench.add(ApiKey::Produce, NO_REPLICAS, Scope::default());

    bench.rules.clear();
    assert!(bench.send(&produce(&["a"]), 9).forwarded.is_some());

    bench.add(ApiKey::Produce, NO_REPLICAS, Scope::default());
    assert!(bench.rules.fired(old).is_err());
    assert!(bench.rules.remove(old).is_err());
}

#[test]
fn each_topic_gets_its_own_error_and_the_rest_is_carried_out() {
    let mut bench = Bench::default();
    bench.add(ApiKey::Produce, NO_REPLICAS, topic("a"));
    bench.add(
        ApiKey::Produce,
        Effect::Error(ErrorCode::MessageTooLarge),
        topic("c"),
    );

    let treatment = bench.send(&produce(&["a", "b", "c"]), 9);
    let rest: ProduceRequest = forwarded(&treatment);
    assert_eq!(rest, produce(&["b"]));

    let mut answer = Writer::new();
    encode_response_header(&mut answer, ApiKey::Produce, 9, 7);
    rest.refusal(ErrorCode::None, 9).encode(&mut answer, 9);
    let respond = treatment.refusal.unwrap();
    let response = respond(Some(answer.into_bytes())).unwrap();

    let response = decode_response::<ProduceRequest>(&response, 9).unwrap();
    let results = response
        .responses
        .iter()
        .map(|it| (it.name.as_str(), it.partition_responses[0].error_code));
    assert_eq!(
        results.collect::<Vec<_>>(),
        [("b", 0), ("a", 19), ("c", 10)]
    );
}

#[test]
fn no_batch_overtakes_one_that_an_error_has_hit() {
    let batch = |producer_id, epoch, sequence| {
        let records = BatchBuilder::new(Compression::None)
            .producer(producer_id, epoch, sequence)
            .build();
        let mut request = produce(&["a"]);
        request.topic_data[0].partition_data[0].records = Some(records);
        request
    };

    let mut bench = Bench::default();
    bench.add(ApiKey::Produce, NO_REPLICAS, times(2));
    bench.send(&batch(7, 0, 0), 9);
    bench.send(&batch(7, 0, 1), 9);

    for sequence in [2, 1] {
        let response = refused::<ProduceRequest>(bench.send(&batch(7, 0, sequence), 9), 9);
        assert_eq!(
            response.responses[0].partition_responses[0].error_code,
            ErrorCode::OutOfOrderSequenceNumber.code()
        );
    }

    for request in [
        batch(8, 0, 5),
        batch(7, 1, 5),
        batch(7, 0, 0),
        batch(7, 0, 1),
    ] {
        assert_eq!(bench.send(&request, 9).forwarded, Some(frame(&request, 9)));
    }
}

#[test]
fn producer_without_acknowledgements_loses_its_connection_for_an_error() {
    let mut bench = Bench::default();
    bench.add(ApiKey::Produce, NO_REPLICAS, times(1));
    let request = ProduceRequest {
        acks: 0,
        ..produce(&["a"])
    };

    assert!(bench.send(&request, 9).closes);

    let next = bench.send(&request, 9);
    assert!(!next.closes && !next.expects_response);
}

#[test]
fn rules_apply_from_the_oldest_and_count_only_their_own_effect() {
    let mut bench = Bench::default();
    let delay = bench.add(ApiKey::Produce, Effect::Delay(SECOND), Scope::default());
    let error = bench.add(ApiKey::Produce, NO_REPLICAS, times(1));
    let loss = bench.add(ApiKey::Produce, Effect::LostResponse, times(1));
    bench.add(ApiKey::Produce, Effect::Delay(SECOND * 2), Scope::default());

    let fired = [(); 3].map(|()| bench.send(&produce(&["a"]), 9).fired);

    assert_eq!(fired, [vec![delay, error], vec![delay, loss], vec![delay]]);
}

#[test]
fn api_without_errors_can_be_delayed() {
    let mut bench = Bench::default();
    let rule = bench.add(ApiKey::Metadata, Effect::Delay(SECOND), Scope::default());

    let treatment = bench.send(&MetadataRequest::default(), 9);

    assert_eq!(treatment.delay, Some((rule, SECOND)));
}

#[test]
fn fetch_gets_no_session_and_its_topic_is_known_by_id() {
    let topic_id = Uuid([1; 16]);
    let request = FetchRequest {
        session_epoch: 0,
        topics: vec![FetchTopic {
            topic: String::new(),
            topic_id,
            partitions: vec![FetchPartition::default()],
        }],
        ..Default::default()
    };

    let mut bench = Bench::default();
    assert_eq!(
        forwarded::<FetchRequest>(&bench.send(&request, 16)).session_epoch,
        -1
    );

    bench.add(
        ApiKey::Fetch,
        Effect::Error(ErrorCode::OffsetOutOfRange),
        topic("a"),
    );
    bench.names.learn(MetadataResponse {
        topics: vec![MetadataResponseTopic {
            name: Some("a".to_owned()),
            topic_id,
            ..Default::default()
        }],
        ..Default::default()
    });

    let response = refused::<FetchRequest>(bench.send(&request, 16), 16);
    assert_eq!(response.responses[0].topic_id, topic_id);
    assert_eq!(response.responses[0].partitions[0].error_code, 1);
}

#[test]
fn group_is_neither_another_group_nor_a_transactional_id() {
    let mut bench = Bench::default();
    let error = Effect::Error(ErrorCode::CoordinatorNotAvailable);
    bench.add(ApiKey::Heartbeat, error, group("g"));
    bench.add(ApiKey::FindCoordinator, error, group("g"));

    for (group_id, is_hit) in [("g", true), ("h", false)] {
        let request = HeartbeatRequest {
            group_id: group_id.to_owned(),
            ..Default::default()
        };
        assert_eq!(bench.send(&request, 4).refusal.is_some(), is_hit);
    }

    for (key_type, is_hit) in [(0, true), (1, false)] {
        let request = FindCoordinatorRequest {
            key: String::new(),
            key_type,
            coordinator_keys: vec!["g".to_owned()],
        };
        assert_eq!(bench.send(&request, 4).refusal.is_some(), is_hit);
    }
}

#[test]
fn each_error_is_visible_in_each_version() {
    fn check<Q: Failable>(request: &Q, versions: std::ops::RangeInclusive<i16>) {
        for version in versions {
            for error in Q::ABILITIES.errors() {
                let mut bench = Bench::default();
                bench.add(Q::KEY, Effect::Error(error), Scope::default());

                let mut codes = Vec::new();
                refused::<Q>(bench.send(request, version), version)
                    .visit_errors(&mut |code| codes.push(code));
                assert!(
                    codes.contains(&error.code()),
                    "{:?} {version} {error}",
                    Q::KEY
                );
            }
        }
    }

    check(&produce(&["a"]), 3..=ProduceRequest::MAX_VERSION);

    let coordinator = FindCoordinatorRequest {
        key: "g".to_owned(),
        key_type: 0,
        coordinator_keys: vec!["g".to_owned()],
    };
    check(&coordinator, 0..=FindCoordinatorRequest::MAX_VERSION);

    let partitions = AddPartitionsToTxnRequest {
        v3_and_below_topics: vec![AddPartitionsToTxnTopic {
            name: "a".to_owned(),
            partitions: vec![0],
        }],
        ..Default::default()
    };
    check(&partitions, 0..=3);

    let offsets = OffsetFetchRequest {
        topics: Some(vec![OffsetFetchRequestTopic {
            name: "a".to_owned(),
            partition_indexes: vec![0],
        }]),
        groups: vec![OffsetFetchRequestGroup {
            topics: Some(vec![OffsetFetchRequestTopics {
                partition_indexes: vec![0],
                ..Default::default()
            }]),
            ..Default::default()
        }],
        ..Default::default()
    };
    check(&offsets, 1..=OffsetFetchRequest::MAX_VERSION);
}

#[test]
fn names_are_taken_as_clients_spell_them() {
    assert_eq!(api_named("OFFSET_COMMIT").unwrap(), ApiKey::OffsetCommit);
    assert_eq!(
        error_named("NotEnoughReplicas").unwrap(),
        ErrorCode::NotEnoughReplicas
    );

    assert!(
        api_named("Commit")
            .unwrap_err()
            .to_string()
            .contains("\"Commit\" is no API")
    );
    assert!(
        error_named("BOOM")
            .unwrap_err()
            .to_string()
            .contains("\"BOOM\" is no error")
    );
}

#[test]
fn combination_that_cannot_work_is_refused_by_name() {
    let none = Effect::Error(ErrorCode::None);
    let delay = Effect::Delay(SECOND);

    for (api, effect, scope, expected) in [
        (
            ApiKey::Heartbeat,
            NO_REPLICAS,
            Scope::default(),
            "Heartbeat with NOT_ENOUGH_REPLICAS",
        ),
        (ApiKey::Produce, none, Scope::default(), "Produce with NONE"),
        (
            ApiKey::Metadata,
            NO_REPLICAS,
            Scope::default(),
            "Metadata can be delayed",
        ),
        (
            ApiKey::EndTxn,
            delay,
            topic("a"),
            "EndTxn cannot name a topic",
        ),
        (
            ApiKey::Produce,
            delay,
            group("g"),
            "Produce cannot name a group",
        ),
        (
            ApiKey::Vote,
            delay,
            Scope::default(),
            "only nodes send Vote",
        ),
    ] {
        let reason = Rule::new(api, effect, scope).unwrap_err().to_string();
        assert!(reason.contains(expected), "{reason}");
    }
}

proptest! {
    #[test]
    fn any_frame_is_forwarded_or_refused(key in 0..80_i16, version in 0..14_i16, body in prop::collection::vec(0..3_u8, 0..80)) {
        let mut bench = Bench::default();
        if let Some(api) = ApiKey::from_code(key).filter(|api| apis::abilities(*api).is_some()) {
            bench.add(api, Effect::Error(ErrorCode::UnknownServerError), Scope::default());
        }

        let frame = Bytes::from([&key.to_be_bytes()[..], &version.to_be_bytes(), &[0; 7], &body].concat());
        let treatment = Treatment::decide(&frame, &bench.rules, &bench.names, &mut bench.gaps);

        prop_assert_ne!(treatment.forwarded.is_some(), treatment.refusal.is_some());
        if let Some(refusal) = treatment.refusal {
            prop_assert!(refusal(None).is_ok());
        }
    }
}
