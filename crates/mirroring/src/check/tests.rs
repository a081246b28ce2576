use dohle_config::AuthorizerSettings;
use dohle_model::{TopicId, Uuid};
use dohle_protocol::messages::FetchResponse;
use dohle_protocol::messages::describe_configs_response::{
    DescribeConfigsResourceResult, DescribeConfigsResult,
};
use dohle_protocol::messages::describe_mirrors_response::DescribedTopic;
use dohle_protocol::messages::fetch_response::{FetchableTopicResponse, PartitionData};
use dohle_protocol::messages::metadata_response::MetadataResponsePartition;
use dohle_protocol::mirrors::MirrorState;
use dohle_seams::RandomnessExt;
use dohle_seams::simulated::SeededRandomness;

use super::formats::{LogStart, Tally};
use super::*;

fn messages(report: Report) -> Vec<String> {
    report
        .into_findings()
        .into_iter()
        .map(|finding| finding.message)
        .collect()
}

#[tokio::test(start_paused = true)]
async fn unfinished_step_is_reported_before_any_number_of_lesser_findings() {
    let report = Report::new(Duration::from_secs(5));
    (0..300).for_each(|number| report.add(Note, format!("A {number}")));
    report.add_list(Warning, "Groups", &["a\nb"; 25], "Act.");
    assert_eq!(
        report
            .step::<()>(Error, "wait", std::future::pending())
            .await,
        None
    );

    let found = messages(report);
    assert!(
        found[0].starts_with("Cannot wait: ") && found[1].ends_with("a b and 5 more. Act."),
        "{found:?}"
    );
    assert_eq!(found[200..], ["102 more findings are left out."]);
}

#[test]
fn send_buffer_matters_only_at_a_distance() {
    let judge = |time_ms, size_bytes| {
        let report = Report::new(Duration::ZERO);
        settings::judge_distance(Duration::from_millis(time_ms), size_bytes, &report);
        messages(report).concat()
    };
    assert_eq!(
        [
            judge(0, Some(102_400)),
            judge(20, Some(-1)),
            judge(20, Some(1 << 20))
        ],
        [""; 3]
    );
    assert!(judge(150, Some(102_400)).contains("about 0.7 MB/s"));
    assert!(judge(150, Some(-1)).ends_with("at least 15000000."));
    assert!(judge(20, None).contains("Kafka's default"));
}

#[test]
fn authorizers_that_may_differ_are_reported() {
    const OPEN: &str = "allow.everyone.if.no.acl.found";

    for (name, value, expected) in [
        (OPEN, Some("TRUE"), [true, false]),
        (OPEN, None, [true, true]),
        ("authorizer.class.name", Some("Standard"), [false, true]),
        ("authorizer.class.name", Some(""), [true, false]),
    ] {
        let config = DescribeConfigsResourceResult {
            name: name.into(),
            value: value.map(Into::into),
            ..Default::default()
        };
        let broker = DescribeConfigsResult {
            configs: vec![config],
            ..Default::default()
        };

        let own = [false, true].map(|it| AuthorizerSettings {
            allow_everyone_if_no_acl_found: it,
            ..Default::default()
        });
        assert_eq!(
            own.map(|own| settings::compare_authorizers(&own, &broker).is_some()),
            expected,
            "{name}={value:?}"
        );
    }
}

#[test]
fn partition_counts_as_searched_only_if_it_is_empty_or_has_shown_a_batch() {
    let message = |magic: u8| [&[0; 11][..], &[99, 0, 0, 0, 0, magic]].concat();
    let answers = [
        (0, 9, message(1)),
        (0, 9, message(2)),
        (0, 5, vec![]),
        (0, 9, vec![]),
        (6, -1, vec![]),
    ];

    let partitions =
        (0..)
            .zip(answers)
            .map(
                |(partition_index, (error_code, high_watermark, records))| PartitionData {
                    partition_index,
                    error_code,
                    high_watermark,
                    records: Some(records.into()),
                    ..Default::default()
                },
            );

    let topic = FetchableTopicResponse {
        topic: "a".into(),
        partitions: partitions.collect(),
        ..Default::default()
    };
    let start = |index| LogStart {
        index,
        topic: "a",
        offset: 5,
    };

    let mut tally = Tally::default();
    let again = tally.count(
        (0..6).map(start).collect(),
        &FetchResponse {
            responses: vec![topic],
            ..Default::default()
        },
    );

    assert_eq!(
        (again, tally.seen, tally.old),
        (vec![start(3)], 3, vec!["a-0".to_owned()])
    );
}

#[test]
fn only_a_stopped_copy_of_this_very_topic_with_later_epochs_is_reversible() {
    let randomness = SeededRandomness::new(1);
    let own: Uuid = randomness.uuid();
    let topic_id: Uuid = randomness.uuid();
    let partitions = vec![MetadataResponsePartition {
        leader_epoch: 103,
        ..Default::default()
    }];
    let there = MetadataResponseTopic {
        topic_id,
        partitions,
        ..Default::default()
    };

    let judge = |id, epochs: &[i32], state: MirrorState| {
        let copy = DescribedTopic {
            topic_id,
            source_topic_id: own,
            state: state.code(),
            base_epoch: 100,
            ..Default::default()
        };

        reversal::judge_topic(TopicId(id), epochs, &copy, &there)
    };

    let topic = judge(own, &[99], MirrorState::Stopped).unwrap();
    assert_eq!(
        (
            topic.topic_id,
            topic.source_topic_id,
            topic.source_leader_epoch
        ),
        (own, topic_id, 103)
    );
    assert!(
        judge(own, &[99], MirrorState::Stopping)
            .unwrap_err()
            .contains("still mirrors")
    );
    assert!(
        judge(topic_id, &[99], MirrorState::Stopped)
            .unwrap_err()
            .contains("another topic")
    );
    assert!(
        judge(own, &[100], MirrorState::Stopped)
            .unwrap_err()
            .contains("leader epochs")
    );
    assert!(
        judge(own, &[1, 1], MirrorState::Stopped)
            .unwrap_err()
            .contains("more partitions")
    );
}
