use std::path::Path;

use super::*;
use crate::{
    Layer, ReferenceSource, Settings, describe_broker, describe_topic, validate_dynamic_settings,
};

const SYSTEM: &str = "remote.log.storage.system.enable=true";
const TIERED: &str = "remote.storage.enable=true";

/// From `name=value` pairs with blanks between them.
fn map(text: &str) -> BTreeMap<String, String> {
    let pairs = text
        .split_whitespace()
        .map(|pair| pair.split_once('=').unwrap());
    pairs
        .map(|(name, value)| (name.to_owned(), value.to_owned()))
        .collect()
}

fn settings(text: &str) -> Settings {
    let mut settings = Settings::built_in();
    text.split_whitespace()
        .for_each(|pair| settings.set_override(pair).unwrap());
    settings
}

fn server(text: &str) -> ServerConfig {
    ServerConfig::resolve(&settings(text)).unwrap().0
}

fn topic(text: &str) -> TopicConfig {
    TopicConfig::resolve(&TopicConfig::default(), &map(text))
}

#[test]
fn broker_settings_have_defaults_and_follow_dynamic_changes() {
    let expected = RemoteLogConfig {
        system_enable: true,
        task_interval: Duration::from_secs(30),
        retry_backoff: Duration::from_millis(500),
        retry_backoff_max: Duration::from_secs(30),
        fetch_max_wait: Duration::from_millis(500),
        list_offsets_timeout: Duration::from_secs(30),
        copy_bytes_per_second: 7,
        fetch_bytes_per_second: i64::MAX,
        copy_quota_window: Duration::from_secs(11),
        fetch_quota_window: Duration::from_secs(11),
        follower_fetches_last_tiered_offset: true,
        copy_max_age: Some(Duration::from_mins(15)),
        cache_bytes: 1 << 30,
        backup_interval: Duration::from_mins(1),
        delete_delay: Duration::from_hours(24),
        election_wait: None,
    };

    let dynamic = map(
        "remote.log.manager.copy.max.bytes.per.second=7 follower.fetch.last.tiered.offset.enable=true",
    );
    let config = validate_dynamic_settings(&server(SYSTEM), Layer::Default, &dynamic).unwrap();
    assert_eq!(config.remote_log(), expected);
    assert!(config.topic_defaults.remote_log_storage_system_enable);
    assert_eq!(
        server("remote.log.copy.max.age.ms=-1")
            .remote_log()
            .copy_max_age,
        None
    );
}

#[test]
fn broker_settings_are_checked() {
    const CLASS: &str = "remote.log.storage.manager.class.name";

    let resolve = |text: &str| {
        ServerConfig::resolve(&settings(text))
            .map(|it| it.1)
            .map_err(|it| it.to_string())
    };

    for (text, words) in [
        (&*format!("{CLASS}=a.B"), "Java classes"),
        ("log.local.retention.ms=-1", "must not be -1"),
    ] {
        assert!(
            resolve(text).is_ok()
                && resolve(&format!("{SYSTEM} {text}"))
                    .unwrap_err()
                    .contains(words),
            "{text}"
        );
    }

    assert_eq!(
        resolve(&format!(
            "{SYSTEM} {CLASS}=io.aiven.kafka.tieredstorage.RemoteStorageManager"
        )),
        Ok(vec![])
    );
    assert!(
        resolve("remote.log.copy.max.age.ms=999")
            .unwrap_err()
            .contains("at least 1000")
    );
    assert_eq!(
        resolve("rsm.config.a=1 rlmm.config.b=2").unwrap(),
        [
            "without effect (remote.log.storage.system.enable is false): rsm.config.a",
            "without effect (the bucket holds the metadata of remote segments): rlmm.config.b"
        ]
    );

    for (text, words) in [
        (
            "rsm.config.a=1",
            "rsm.config.a cannot be changed while the broker runs",
        ),
        (
            "log.retention.ms=5 log.remote.copy.lag.ms=6",
            "must not exceed log.local.retention.ms (effective value: 5)",
        ),
    ] {
        let refusal = validate_dynamic_settings(&server(SYSTEM), Layer::Broker, &map(text))
            .unwrap_err()
            .to_string();
        assert!(refusal.contains(words), "{refusal}");
    }
}

#[test]
fn bucket_settings_come_from_all_sources_and_stay_hidden() {
    struct Secrets;

    impl ReferenceSource for Secrets {
        fn file(&self, _: &Path) -> std::io::Result<Vec<u8>> {
            Ok(b"key=sesame1".to_vec())
        }

        fn variable(&self, _: &str) -> Option<String> {
            None
        }
    }

    let provider = "config.providers=f config.providers.f.class=org.apache.kafka.common.config.provider.FileConfigProvider";
    for (prefix, variables) in [
        ("rsm.config.", "KAFKA_RSM_CONFIG_S3_B=sesame2"),
        (
            "own.",
            "KAFKA_OWN_S3_B=sesame2 KAFKA_REMOTE_LOG_STORAGE_MANAGER_IMPL_PREFIX=own.",
        ),
    ] {
        let mut settings = settings(&format!(
            "{SYSTEM} {provider} {prefix}a=${{f:/secrets:key}}"
        ));
        settings.set_environment(map(variables));
        settings.resolve_references(&Secrets);

        let (config, warnings) = ServerConfig::resolve(&settings).unwrap();
        assert_eq!(
            (config.remote_storage_settings(), warnings),
            (map("a=sesame1 s3.b=sesame2"), vec![])
        );

        let described = describe_broker(&config, None, true, true);
        assert!(!format!("{settings:?} {config:?} {described:?}").contains("sesame"));
    }
}

#[test]
fn local_retention_follows_total_retention() {
    let limits =
        |config: TopicConfig| (config.local_retention_ms(), config.local_retention_bytes());
    assert_eq!(limits(topic("retention.ms=5 retention.bytes=-7")), (5, -1));

    let defaults = server("log.local.retention.ms=3 log.local.retention.bytes=4").topic_defaults;
    assert_eq!(
        limits(TopicConfig::resolve(
            &defaults,
            &map("retention.bytes=9 local.retention.bytes=-2")
        )),
        (3, 9)
    );
}

#[test]
fn either_copy_lag_makes_a_segment_due() {
    for (text, expected) in [
        ("", [true; 4]),
        ("remote.copy.lag.bytes=20", [true; 4]),
        ("remote.copy.lag.ms=10 remote.copy.lag.bytes=0", [true; 4]),
        ("remote.copy.lag.ms=10", [false, true, false, true]),
        (
            "remote.copy.lag.ms=-1 local.retention.ms=10 retention.bytes=20",
            [false, true, true, true],
        ),
        (
            "remote.copy.lag.ms=-1 retention.ms=-1 remote.copy.lag.bytes=20",
            [false, false, true, false],
        ),
        ("remote.copy.lag.ms=-1 retention.ms=-1", [false; 4]),
    ] {
        let config = topic(text);
        let due = [(9, 19), (10, 0), (0, 20), (-1, 0)]
            .map(|(age_ms, bytes)| config.is_remote_copy_due(age_ms, bytes));
        assert_eq!(
            (due, config.delays_remote_copy()),
            (expected, !expected[0]),
            "{text}"
        );
    }
}

#[test]
fn default_of_the_broker_never_compacts_a_tiered_topic() {
    let server = server("log.cleanup.policy=compact,delete");
    let tiered = map(TIERED);
    let defaults = &server.topic_defaults;
    assert_eq!(
        TopicConfig::resolve(defaults, &tiered).cleanup_policy,
        TopicConfig::default().cleanup_policy
    );

    let described = describe_topic(
        &server,
        &tiered,
        Some(&["cleanup.policy".to_owned()]),
        false,
        false,
    );

    assert_eq!(described[0].value.as_deref(), Some("delete"));
    assert_eq!(
        validate_tiering(defaults, &tiered, &map(&format!("{TIERED} retention.ms=5"))),
        Ok(())
    );

    for before in [map(""), map(&format!("{TIERED} cleanup.policy=delete"))] {
        assert!(validate_tiering(defaults, &before, &tiered).is_err());
    }
}

#[test]
fn rules_for_tiered_topics_are_kafkas() {
    let check = |before: &str, text: &str| {
        validate_tiering(
            &TopicConfig::default(),
            &map(before),
            &map(&format!("{before} {text}")),
        )
    };

    for (text, words) in [
        (
            "cleanup.policy=delete,compact",
            "only supports topics with cleanup.policy=delete",
        ),
        (
            "retention.ms=5 local.retention.ms=6",
            "Value must not be more than retention.ms property value: 5",
        ),
        (
            "retention.bytes=5 local.retention.bytes=-1",
            "Value must not be -1 as retention.bytes value is set as 5.",
        ),
        (
            "retention.ms=5 remote.copy.lag.ms=6",
            "Value must not exceed local.retention.ms (effective value: 5)",
        ),
        (
            "local.retention.bytes=5 remote.copy.lag.bytes=6",
            "Invalid value 6 for configuration remote.copy.lag.bytes",
        ),
        (
            "remote.log.copy.disable=true local.retention.ms=5",
            "`local.retention.ms` and `retention.ms` must be set",
        ),
        (
            "remote.storage.enable=false",
            "It is invalid to disable remote storage without deleting remote data.",
        ),
    ] {
        assert!(
            check(TIERED, text).unwrap_err().to_string().contains(words),
            "{text}"
        );
        assert_eq!(check("", text), Ok(()), "{text}");
    }

    for text in [
        "cleanup.policy=",
        "retention.ms=5 local.retention.ms=5 remote.copy.lag.ms=5 remote.log.copy.disable=true",
        "retention.ms=-1 local.retention.ms=-1 remote.copy.lag.ms=9",
        "remote.storage.enable=false remote.log.delete.on.disable=true",
    ] {
        assert_eq!(check(TIERED, text), Ok(()), "{text}");
    }
}

#[test]
fn only_its_very_name_names_a_topic_for_the_backups() {
    for (list, expected) in [
        (".*", false),
        ("mm2-configs.*", false),
        ("(mm2-configs.a.internal)?.*", false),
        (".*,mm2-configs.a.internal", true),
        (r"mm2-configs\.a\.internal", true),
    ] {
        let config = server(&format!("{BACKUP_TOPICS}={list}"));
        let patterns = config.backup_topics().unwrap();
        assert!(patterns.matches("mm2-configs.a.internal"), "{list}");
        assert_eq!(patterns.names("mm2-configs.a.internal"), expected, "{list}");
    }
}
