use std::collections::BTreeMap;

use super::*;
use crate::dynamic_layers::{DynamicLayers, Layer};
use crate::dynamic_validation::validate_dynamic_settings;
use crate::settings::{ConfigErrors, Settings};

fn map(text: &str) -> BTreeMap<String, String> {
    let entries = text.split_whitespace().filter_map(|it| it.split_once('='));
    entries
        .map(|(name, value)| (name.to_owned(), value.to_owned()))
        .collect()
}

/// Rules that are separated by blanks, and lack `topic.rules.`.
fn rules(text: &str) -> BTreeMap<String, String> {
    map(text)
        .into_iter()
        .map(|(name, value)| (format!("{PREFIX}{name}"), value))
        .collect()
}

fn resolve(text: &str) -> Result<ServerConfig, ConfigErrors> {
    let mut settings = Settings::built_in();
    for (name, value) in rules(text) {
        settings.set_override(&format!("{name}={value}"))?;
    }

    let (config, warnings) = ServerConfig::resolve(&settings)?;
    assert_eq!(warnings, [""; 0]);
    Ok(config)
}

/// A topic is given by its partitions, replicas and settings.
type Topic<'a> = (usize, usize, &'a str);

fn judge(rules: &str, name: &str, before: Option<Topic<'_>>, after: Topic<'_>) -> Option<String> {
    let config = resolve(rules).unwrap();
    let overrides_before = map(before.map_or("", |it| it.2));
    let overrides_after = map(after.2);
    let state = |(partitions, replicas, _), overrides| TopicState {
        partitions,
        replicas,
        overrides,
    };

    let before = before.map(|it| state(it, &overrides_before));
    let violation = config.topic_rules.violation(
        &config,
        name,
        before.as_ref(),
        &state(after, &overrides_after),
    )?;
    Some(format!("{}: {}", violation.found, violation.demand))
}

#[test]
fn violation_names_the_rule_and_an_allowed_value() {
    for (rule, topic, expected) in [
        (
            "partitions.max=10",
            (11, 1, ""),
            "11 partitions: topic.rules.partitions.max allows at most 10",
        ),
        (
            "partitions.min=2",
            (1, 1, ""),
            "1 partition: topic.rules.partitions.min demands at least 2",
        ),
        (
            "replication.factor.min=3",
            (1, 2, ""),
            "a replication factor of 2: topic.rules.replication.factor.min demands at least 3",
        ),
        (
            "name.pattern=a-.*,b-.*",
            (1, 1, ""),
            "this name: topic.rules.name.pattern demands a match of a-.*,b-.*",
        ),
        (
            "config.retention.ms.max=5",
            (1, 1, ""),
            "retention.ms=604800000 by default: topic.rules.config.retention.ms.max allows at most 5",
        ),
        (
            "config.cleanup.policy.values=delete",
            (1, 1, "cleanup.policy=delete,compact"),
            "cleanup.policy=delete,compact: topic.rules.config.cleanup.policy.values allows only delete",
        ),
    ] {
        assert_eq!(judge(rule, "xa-1", None, topic).as_deref(), Some(expected));
    }
}

#[test]
fn value_that_takes_effect_is_judged() {
    for (rule, settings, is_allowed) in [
        ("config.retention.ms.max=5", "retention.ms=5", true),
        ("config.retention.ms.max=5", "retention.ms=-1", false),
        ("config.retention.ms.min=5", "retention.ms=-1", true),
        ("config.retention.ms.min=-1", "retention.ms=5", false),
        ("config.retention.bytes.max=5", "", false),
        ("config.local.retention.ms.max=5", "retention.ms=5", true),
        ("config.local.retention.ms.max=5", "retention.ms=6", false),
        (
            "config.segment.bytes.min=2000000",
            "internal.segment.bytes=100",
            false,
        ),
        (
            "config.unclean.leader.election.enable.values=false",
            "unclean.leader.election.enable=FALSE",
            true,
        ),
        (
            "config.unclean.leader.election.enable.values=false",
            "unclean.leader.election.enable=True",
            false,
        ),
        (
            "config.cleanup.policy.values=delete,compact",
            "cleanup.policy=compact,delete",
            true,
        ),
        (
            "config.cleanup.policy.values=delete,compact",
            "cleanup.policy=",
            false,
        ),
    ] {
        assert_eq!(
            judge(rule, "a", None, (1, 1, settings)).is_none(),
            is_allowed,
            "{rule} {settings}"
        );
    }
}

#[test]
fn topic_that_breaks_rules_may_change_unless_it_gets_further_from_one() {
    let rules = "name.pattern=b replication.factor.min=3 partitions.max=5 config.retention.ms.min=10 \
                 config.retention.ms.max=20 config.compression.type.values=zstd";
    let before = (9, 1, "retention.ms=40 compression.type=gzip");

    for (after, is_allowed) in [
        (before, true),
        (
            (9, 2, "retention.ms=30 compression.type=gzip segment.ms=7"),
            true,
        ),
        ((9, 1, "retention.ms=40 compression.type=zstd"), true),
        ((10, 1, before.2), false),
        ((9, 1, "retention.ms=41 compression.type=gzip"), false),
        ((9, 1, "retention.ms=9 compression.type=gzip"), false),
        ((9, 1, "compression.type=gzip"), false),
        ((9, 1, "retention.ms=40 compression.type=lz4"), false),
    ] {
        assert_eq!(
            judge(rules, "a", Some(before), after).is_none(),
            is_allowed,
            "{after:?}"
        );
    }
}

#[test]
fn each_rule_comes_from_the_longest_prefix_that_has_it() {
    let rules = "partitions.max=1 replication.factor.min=2 protected=true \
                 set.z.prefix=a set.z.partitions.max=2 \
                 set.y.prefix=aa set.y.protected=false \
                 set.x.prefix=ab set.x.partitions.max=";

    for (name, partitions_max) in [("b", 1), ("a", 2), ("ac", 2), ("aa1", 2), ("ab1", 9)] {
        let most = (1..=9).rfind(|count| judge(rules, name, None, (*count, 2, "")).is_none());
        assert_eq!(most, Some(partitions_max), "{name}");
        assert!(judge(rules, name, None, (1, 1, "")).is_some(), "{name}");
    }

    let config = resolve(rules).unwrap();
    assert_eq!(
        config.topic_rules.protection("ab"),
        Some("topic.rules.protected")
    );
    assert_eq!(config.topic_rules.protection("aa"), None);
}

#[test]
fn mistake_is_refused_in_a_file_and_in_a_change() {
    let plain = resolve("").unwrap();

    for (text, expected) in [
        ("partition.max=1", "no such rule"),
        ("partitions.values=1", "no such rule"),
        ("prefix=a", "no such rule"),
        ("partitions.max=0", "from 1"),
        ("protected=yes", "true or false"),
        ("name.pattern=(", "regular expressions"),
        ("name.pattern=,", "no pattern"),
        ("config.retention.max=1", "retention is no setting"),
        ("config.retention.ms.max=7d", "7d"),
        ("config.cleanup.policy.max=1", ".values"),
        ("config.cleanup.policy.values=remove", "remove"),
        (
            "set.a.protected=true",
            "topic.rules.set.a.prefix: the set has rules",
        ),
        ("set.a.prefix=a*", "plain text"),
        ("set.a.prefix=x set.b.prefix=x", "another set"),
        (
            "partitions.min=3 partitions.max=2",
            "3 contradicts topic.rules.partitions.max=2",
        ),
        (
            "partitions.min=3 set.a.prefix=a set.a.partitions.max=2",
            "contradicts topic.rules.set.a.partitions.max=2",
        ),
        (
            "config.retention.ms.min=-1 config.retention.ms.max=5",
            "contradicts",
        ),
        (
            "config.min.insync.replicas.min=3 replication.factor.max=2",
            "contradicts",
        ),
        (
            "config.min.insync.replicas.min=2 config.min.insync.replicas.values=1",
            "contradicts",
        ),
    ] {
        let in_file = resolve(text).unwrap_err().to_string();
        assert!(in_file.contains(expected), "{text}: {in_file}");

        let in_change = validate_dynamic_settings(&plain, Layer::Default, &rules(text))
            .unwrap_err()
            .to_string();
        assert!(in_change.contains(expected), "{text}: {in_change}");
    }
}

#[test]
fn dynamic_rule_is_for_the_cluster_and_must_fit_the_file() {
    let file = resolve("partitions.min=3").unwrap();
    let change = |layer, text| validate_dynamic_settings(&file, layer, &rules(text));

    assert!(change(Layer::Broker, "partitions.max=5").is_err());
    assert!(change(Layer::Default, "partitions.max=2").is_err());

    let changed = change(Layer::Default, "partitions.min=1 partitions.max=2").unwrap();
    assert_eq!(
        changed.digest_of_static_topic_rules(),
        file.digest_of_static_topic_rules()
    );
    assert_ne!(
        changed.digest_of_static_topic_rules(),
        resolve("").unwrap().digest_of_static_topic_rules()
    );
}

#[test]
fn stored_rule_that_a_new_file_contradicts_costs_no_other_setting() {
    let mut stored = rules("partitions.max=2");
    stored.insert("num.io.threads".to_owned(), "5".to_owned());
    let (layers, _) = DynamicLayers::of_stored(stored.clone(), BTreeMap::new());

    let (config, warnings) = resolve("partitions.min=3")
        .unwrap()
        .with_layers(&layers)
        .unwrap();
    assert_eq!(config.value("num.io.threads").as_i64(), Some(5));
    assert!(warnings.concat().contains("contradicts"), "{warnings:?}");

    stored.insert("num.io.threads".to_owned(), "6".to_owned());
    stored.extend(rules("protected=true"));
    let changed = validate_dynamic_settings(&config, Layer::Default, &stored).unwrap();
    assert_eq!(changed.topic_rules.mistakes().len(), 1);
}

#[test]
fn controller_that_is_no_broker_trusts_only_a_default_that_it_was_given() {
    let mut controller = resolve("config.retention.ms.min=1000").unwrap();
    controller.roles.broker = false;

    let is_allowed = |config: &ServerConfig, before: Option<&str>, after: &str| {
        let (before, after) = (before.map(map), map(after));
        let state = |overrides| TopicState {
            partitions: 1,
            replicas: 1,
            overrides,
        };

        config
            .topic_rules
            .violation(
                config,
                "a",
                before.as_ref().map(state).as_ref(),
                &state(&after),
            )
            .is_none()
    };

    for (before, after, expected) in [
        (None, "", false),
        (None, "retention.ms=1000", true),
        (Some("retention.ms=1000"), "", false),
        (Some(""), "segment.ms=5", true),
        (Some(""), "retention.ms=999", false),
    ] {
        assert_eq!(
            is_allowed(&controller, before, after),
            expected,
            "{before:?} {after}"
        );
    }

    let (layers, _) = DynamicLayers::of_stored(map("log.retention.ms=1000"), BTreeMap::new());
    let (mut informed, _) = controller.with_layers(&layers).unwrap();
    informed.roles.broker = false;
    assert!(is_allowed(&informed, None, ""));
}
