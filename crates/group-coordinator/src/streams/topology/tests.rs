//! The checks of topologies, and the numbers of partitions and tasks that follow from them.

use dohle_model::{TopicId, Uuid};

use super::configured::{INCORRECTLY_PARTITIONED_TOPICS, MISSING_SOURCE_TOPICS};
use super::validation::SUBTOPOLOGIES_MAX;
use super::*;
use crate::cluster_view::{FixedCluster, KnownTopic};

/// A subtopology that reads source topics.
pub(crate) fn reading(id: &str, sources: &[&str]) -> sent::Subtopology {
    let source_topics = sources.iter().map(|name| (*name).to_owned()).collect();
    sent::Subtopology {
        subtopology_id: id.to_owned(),
        source_topics,
        ..Default::default()
    }
}

fn internal(name: &str, partitions: i32) -> sent::TopicInfo {
    sent::TopicInfo {
        name: name.to_owned(),
        partitions,
        ..Default::default()
    }
}

/// Adds topics to a subtopology.
pub(crate) trait SubtopologyExt {
    fn with_changelog(self, name: &str) -> Self;
    fn writing(self, name: &str) -> Self;
    /// With 0 partitions, the coordinator derives the number.
    fn with_repartition(self, name: &str, partitions: i32) -> Self;
    fn joining(self, sources: &[i16], repartitions: &[i16]) -> Self;
}

impl SubtopologyExt for sent::Subtopology {
    fn with_changelog(mut self, name: &str) -> Self {
        self.state_changelog_topics.push(internal(name, 0));
        self
    }

    fn writing(mut self, name: &str) -> Self {
        self.repartition_sink_topics.push(name.to_owned());
        self
    }

    fn with_repartition(mut self, name: &str, partitions: i32) -> Self {
        self.repartition_source_topics
            .push(internal(name, partitions));
        self
    }

    fn joining(mut self, sources: &[i16], repartitions: &[i16]) -> Self {
        self.copartition_groups.push(sent::CopartitionGroup {
            source_topics: sources.to_vec(),
            source_topic_regex: Vec::new(),
            repartition_source_topics: repartitions.to_vec(),
        });
        self
    }
}

/// Validates a topology, and configures it for a cluster with these topics and numbers of partitions.
pub(crate) fn configure(
    subtopologies: Vec<sent::Subtopology>,
    topics: &[(&str, i32)],
) -> Result<ConfiguredTopology, GroupError> {
    let topology = sent::Topology {
        epoch: 0,
        subtopologies,
    };
    validate(&topology)?;

    let known = |&(name, partition_count): &(&str, i32)| KnownTopic {
        name: name.into(),
        id: TopicId(Uuid([1; 16])),
        partition_count,
    };
    Topology::from_request(&topology).configure(&FixedCluster(topics.iter().map(known).collect()))
}

/// The topics to create, as `name=partitions`.
fn missing(subtopologies: Vec<sent::Subtopology>, topics: &[(&str, i32)]) -> String {
    let configured = configure(subtopologies, topics).unwrap();
    let topics = configured
        .missing_topics()
        .iter()
        .map(|it| format!("{}={}", it.name, it.num_partitions));
    topics.collect::<Vec<_>>().join(" ")
}

fn status(subtopologies: Vec<sent::Subtopology>, topics: &[(&str, i32)]) -> (i8, String) {
    let configured = configure(subtopologies, topics).unwrap();
    assert!(!configured.is_ready());

    let status = configured.status().unwrap();
    assert_eq!(
        configured.missing_topics().is_empty(),
        status.status_code != MISSING_INTERNAL_TOPICS
    );

    (status.status_code, status.status_detail)
}

fn word_count() -> Vec<sent::Subtopology> {
    let counting = reading("1", &[])
        .with_repartition("words", 0)
        .with_changelog("counts");
    vec![reading("0", &["lines", "notes"]).writing("words"), counting]
}

#[test]
fn topology_is_ready_once_sources_and_internal_topics_exist() {
    let topics = [("lines", 3), ("notes", 5), ("words", 5), ("counts", 5)];
    let waiting = |existing: usize| status(word_count(), &topics[..existing]);
    assert_eq!(
        waiting(0),
        (
            MISSING_SOURCE_TOPICS,
            "Source topics lines, notes are missing.".into()
        )
    );
    assert_eq!(
        waiting(2),
        (
            MISSING_INTERNAL_TOPICS,
            "Internal topics are missing: counts, words".into()
        )
    );
    assert_eq!(missing(word_count(), &topics[..2]), "counts=5 words=5");
    assert_eq!(missing(word_count(), &topics[..3]), "counts=5");

    let ready = configure(word_count(), &topics).unwrap();
    assert!(ready.is_ready());
    assert_eq!(
        ["0", "1", "2"].map(|id| ready.task_count(id)),
        [Some(5), Some(5), None]
    );

    let counting = &ready.describe().subtopologies.unwrap()[1];
    assert_eq!(
        (
            counting.repartition_source_topics[0].partitions,
            counting.state_changelog_topics[0].partitions
        ),
        (5, 5)
    );
}

#[test]
fn status_names_three_topics_and_counts_the_others() {
    let (_, detail) = status(
        vec![
            reading("0", &["e", "d", "c"]),
            reading("1", &["b", "a", "c"]),
        ],
        &[],
    );

    assert_eq!(
        detail,
        "Source topics a, b, c and 2 additional topics are missing."
    );
}

#[test]
fn source_that_outgrows_its_internal_topics_stops_the_group() {
    let (code, detail) = status(
        word_count(),
        &[("lines", 8), ("notes", 5), ("words", 5), ("counts", 5)],
    );
    assert_eq!(code, INCORRECTLY_PARTITIONED_TOPICS);
    assert_eq!(
        detail,
        "Existing topic words has different number of partitions: expected 8, found 5"
    );
}

#[test]
fn internal_topics_are_created_with_the_settings_of_the_application() {
    let mut subtopology = reading("0", &["in"])
        .with_changelog("plain")
        .with_changelog("tuned");
    let tuned = &mut subtopology.state_changelog_topics[1];
    tuned.replication_factor = 3;
    tuned.topic_configs.push(sent::KeyValue {
        key: "cleanup.policy".into(),
        value: "compact".into(),
    });

    let configured = configure(vec![subtopology], &[("in", 2)]).unwrap();
    let [plain, tuned] = configured.missing_topics() else {
        panic!("{configured:?}")
    };

    assert_eq!(
        (
            plain.replication_factor,
            plain.configs.len(),
            tuned.replication_factor
        ),
        (-1, 0, 3)
    );
    assert_eq!(
        (&*tuned.configs[0].name, tuned.configs[0].value.as_deref()),
        ("cleanup.policy", Some("compact"))
    );
}

#[test]
fn partition_counts_pass_through_a_chain_of_repartition_topics() {
    let chain = |middle| {
        vec![
            reading("0", &[]).with_repartition("c", 0),
            reading("1", &[]).with_repartition("b", middle).writing("c"),
            reading("2", &[]).with_repartition("a", 0).writing("b"),
            reading("3", &["in"]).writing("a"),
        ]
    };

    assert_eq!(missing(chain(0), &[("in", 4)]), "a=4 b=4 c=4");
    assert_eq!(missing(chain(7), &[("in", 4)]), "a=4 b=7 c=7");
}

#[test]
fn repartition_topic_follows_the_inputs_that_are_known_in_kafkas_order() {
    let merge = |writer, merger| {
        let merging = reading(merger, &["small"])
            .with_repartition("first", 0)
            .writing("second");
        vec![
            merging,
            reading(writer, &["large"]).writing("first"),
            reading("5", &[]).with_repartition("second", 0),
        ]
    };

    let topics = [("small", 2), ("large", 6)];
    assert_eq!(missing(merge("1", "2"), &topics), "first=6 second=6");

    // Java's map has "11" in its first bucket.
    assert_eq!(missing(merge("1", "11"), &topics), "first=6 second=2");
}

#[test]
fn copartitioned_repartition_topics_get_a_common_number() {
    let join = |joiner: sent::Subtopology| {
        vec![
            reading("0", &["a"]).writing("left"),
            reading("1", &["b"]).writing("right"),
            joiner.with_changelog("log"),
        ]
    };

    let both = |sources: &[&str], left| {
        reading("2", sources)
            .with_repartition("left", left)
            .with_repartition("right", 0)
    };

    let topics = [("a", 2), ("b", 6), ("table", 4)];
    assert_eq!(missing(join(both(&[], 0)), &topics), "left=2 log=6 right=6");
    assert_eq!(
        missing(join(both(&[], 0).joining(&[], &[0, 1])), &topics),
        "left=6 log=6 right=6"
    );
    assert_eq!(
        missing(join(both(&[], 3).joining(&[], &[0, 1])), &topics),
        "left=3 log=3 right=3"
    );
    assert_eq!(
        missing(join(both(&["table"], 0).joining(&[0], &[0, 1])), &topics),
        "left=4 log=4 right=4"
    );

    let created = [&topics[..], &[("left", 4), ("right", 4), ("log", 4)]].concat();
    assert!(
        configure(join(both(&["table"], 0).joining(&[0], &[0, 1])), &created)
            .unwrap()
            .is_ready()
    );
}

#[test]
fn copartitioned_topics_whose_numbers_cannot_change_must_agree() {
    let unequal = "Following topics do not have the same number of partitions: [{a=2, b=6}]";
    let cases = [
        (reading("0", &["b", "a"]).joining(&[0, 1], &[]), unequal),
        (
            reading("0", &[])
                .with_repartition("a", 2)
                .with_repartition("b", 6)
                .joining(&[], &[0, 1]),
            unequal,
        ),
        (
            reading("0", &["a"])
                .with_repartition("r", 3)
                .joining(&[0], &[0]),
            "Number of partitions [3] of repartition topic [r] doesn't match number of partitions [2] of the source topic.",
        ),
    ];

    for (subtopology, detail) in cases {
        assert_eq!(
            status(vec![subtopology], &[("a", 2), ("b", 6)]),
            (INCORRECTLY_PARTITIONED_TOPICS, detail.into())
        );
    }
}

#[test]
fn faulty_topologies_are_refused_with_the_reason() {
    let plain = || reading("0", &["in"]);
    let many = |count: usize| {
        (0..count)
            .map(|id| reading(&id.to_string(), &["in"]))
            .collect()
    };
    let cases = [
        (
            vec![plain(), plain()],
            "Subtopology 0 is defined more than once.",
        ),
        (
            vec![plain().with_changelog("log").with_changelog("log")],
            "defines topic log more than once",
        ),
        (
            vec![sent::Subtopology {
                state_changelog_topics: vec![internal("log", 3)],
                ..plain()
            }],
            "it is set to 3.",
        ),
        (
            vec![plain().with_repartition("r", -1)],
            "cannot have -1 partitions",
        ),
        (
            vec![plain().joining(&[1], &[])],
            "refers to a topic that it lacks",
        ),
        (
            vec![plain().joining(&[0], &[-1])],
            "refers to a topic that it lacks",
        ),
        (
            vec![reading("0", &[])],
            "No source topics found for subtopology 0",
        ),
        (
            vec![plain().with_repartition("r", 0)],
            "is never used as a sink topic",
        ),
        (
            vec![reading("0", &[]).with_repartition("r", 0).writing("r")],
            "There may be loops",
        ),
        (
            vec![plain().with_repartition("r", i32::MAX)],
            "may have at most 1000000",
        ),
        (many(101), "The topology has 1010000 tasks"),
        (many(SUBTOPOLOGIES_MAX + 1), "at most 5000 subtopologies"),
    ];

    for (subtopologies, reason) in cases {
        let error = configure(subtopologies, &[("in", 10_000)]).unwrap_err();
        assert_eq!(error.code, ErrorCode::StreamsInvalidTopology, "{reason}");
        assert!(
            error.message.as_ref().unwrap().contains(reason),
            "{error:?}"
        );
    }

    let pattern = sent::Subtopology {
        source_topic_regex: vec!["in.*".into()],
        ..plain()
    };
    assert_eq!(
        configure(vec![pattern], &[]).unwrap_err().code,
        ErrorCode::InvalidRequest
    );
}

#[test]
fn stored_topology_equals_the_sent_one_in_any_order_of_subtopologies() {
    let topology = |epoch, subtopologies| {
        Topology::from_request(&sent::Topology {
            epoch,
            subtopologies,
        })
    };

    let stored = Topology::from_record(topology(1, word_count()).to_record());
    assert_eq!(
        stored,
        topology(1, word_count().into_iter().rev().collect())
    );
    assert_ne!(stored, topology(2, word_count()));
    assert_ne!(stored, topology(1, word_count().split_off(1)));

    assert_eq!(
        stored.required_topics().collect::<Vec<_>>(),
        ["counts", "lines", "notes", "words"]
    );
    assert_eq!(
        stored.source_topics().collect::<Vec<_>>(),
        ["lines", "notes", "words"]
    );

    let readers =
        ["notes", "words", "counts"].map(|name| stored.subtopology_of_source(name).map(|id| &**id));
    assert_eq!(readers, [Some("0"), Some("1"), None]);
}
