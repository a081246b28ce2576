//! The topics that a round creates, and their settings.

use super::*;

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
