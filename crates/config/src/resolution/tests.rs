//! Valid and invalid configurations of a node.

use proptest::prelude::*;

use super::roles::Roles;
use super::*;
use crate::listener::AdvertisedAddress;

const COMBINED: &[(&str, &str)] = &[
    ("process.roles", "broker,controller"),
    ("node.id", "1"),
    ("controller.quorum.bootstrap.servers", "localhost:9093"),
    ("listeners", "PLAINTEXT://:9092,CONTROLLER://:9093"),
    ("controller.listener.names", "CONTROLLER"),
];

/// Resolves the settings above with `changes`: `name=value` sets a property, `-name` removes one.
fn resolve_with(changes: &[&str]) -> Result<(ServerConfig, Vec<String>), String> {
    let mut lines: BTreeMap<&str, &str> = COMBINED.iter().copied().collect();
    for change in changes {
        match change.strip_prefix('-') {
            Some(name) => lines.remove(name),
            None => change
                .split_once('=')
                .and_then(|(name, value)| lines.insert(name, value)),
        };
    }

    let text: String = lines
        .iter()
        .map(|(name, value)| format!("{name}={value}\n"))
        .collect();
    let settings = Settings::from_properties("s.properties", text.as_bytes()).unwrap();
    ServerConfig::resolve(&settings).map_err(|errors| errors.to_string())
}

#[track_caller]
fn refused(changes: &[&str], message: &str) {
    let errors = resolve_with(changes).map(|_| ()).unwrap_err();
    assert!(errors.contains(message), "{changes:?}: {errors}");
}

/// Compared with Kafka 4.3.1 and the same files.
#[test]
fn errors_at_start_are_kafkas() {
    refused(
        &["-process.roles"],
        "Missing required configuration \"process.roles\" which has no default value.",
    );
    refused(
        &["-node.id"],
        "Missing required configuration \"node.id\" which has no default value.",
    );

    refused(
        &["-controller.listener.names"],
        "Missing required configuration \"controller.listener.names\"",
    );
    refused(
        &["-listeners"],
        "controller.listener.names must contain at least one value appearing in the 'listeners'",
    );

    refused(
        &["-controller.quorum.bootstrap.servers"],
        "If using process.roles, either controller.quorum.bootstrap",
    );
    refused(
        &["broker.id=2"],
        "`node.id` and `broker.id` must be set to the same value",
    );

    refused(
        &["node.id=-1"],
        "Invalid value -1 for configuration node.id: Value must be at least 0",
    );
    refused(
        &["listeners="],
        "Configuration 'listeners' must not be empty. Valid values include: any non-empty value",
    );

    refused(
        &["listeners=PLAINTEXT://:9092,,CONTROLLER://:9093"],
        "Configuration 'listeners' values must not be empty.",
    );
    refused(
        &["listeners=PLAINTEXT://:1,PLAINTEXT://:2,CONTROLLER://:9093"],
        "Each listener must have a different name",
    );

    refused(
        &["listeners=PLAINTEXT://:9092,CONTROLLER://:9092"],
        "Each listener must have a different port",
    );
    refused(
        &["listeners=FOO://:9092,CONTROLLER://:9093"],
        "No security protocol defined for listener FOO",
    );

    refused(
        &["listeners=PLAINTEXT://0.0.0.0:9092,CONTROLLER://:9093"],
        "nonroutable meta-address 0.0.0.0",
    );
    refused(
        &["advertised.listeners=PLAINTEXT://0.0.0.0:9092"],
        "nonroutable meta-address 0.0.0.0",
    );

    refused(
        &["advertised.listeners=CONTROLLER://h:1"],
        "There must be at least one broker advertised listener.",
    );
    refused(
        &["inter.broker.listener.name=FOO"],
        "Listener with name FOO defined in inter.broker.listener.name not found in listener.security.protocol.map.",
    );

    refused(
        &["inter.broker.listener.name=CONTROLLER"],
        "inter.broker.listener.name must be a listener name defined in",
    );

    refused(
        &[
            "inter.broker.listener.name=PLAINTEXT",
            "security.inter.broker.protocol=PLAINTEXT",
        ],
        "Only one of inter.broker.listener.name and security.inter.broker.protocol should be set.",
    );

    refused(
        &["listener.security.protocol.map=FOO:BAR"],
        "Invalid security protocol `BAR` defined in listener.security",
    );
    refused(
        &["controller.quorum.voters=2@h:9093"],
        "the node id 1 must be included in the set of voters",
    );

    refused(&["controller.quorum.voters=1@h"], "Failed to parse");
    refused(
        &["controller.listener.names=CONTROLLER,X"],
        "controller.listener.names must only contain values appearing",
    );

    refused(
        &["process.roles=broker,foo"],
        "String must be one of: broker, controller",
    );
    refused(
        &["log.dirs=/a,,/b"],
        "Configuration 'log.dirs' values must not be empty.",
    );

    refused(&["log.roll.ms=0"], "log.roll.ms");
    refused(
        &["log.retention.hours=0"],
        "must be unlimited (-1) or, greater than or equal to 1",
    );

    refused(
        &["log.cleaner.dedupe.buffer.size=1000"],
        "log.cleaner.dedupe.buffer.size must be at least 1MB",
    );
    refused(
        &["queued.max.request.bytes=5"],
        "must be larger or equal to socket.request.max.bytes",
    );

    refused(
        &["max.connections.per.ip=0"],
        "max.connections.per.ip can be set to zero only if",
    );
    refused(
        &["connections.max.idle.ms=50"],
        "connection.failed.authentication.delay.ms=100 should always be less",
    );

    refused(
        &["group.coordinator.rebalance.protocols=consumer"],
        "Disabling the 'classic' protocol is not supported.",
    );
    refused(
        &["group.consumer.session.timeout.ms=5"],
        "group.consumer.session.timeout.ms must be greater than or equal to group.consumer.min.session.timeout.ms",
    );

    refused(
        &[
            "group.consumer.heartbeat.interval.ms=50000",
            "group.consumer.max.heartbeat.interval.ms=60000",
        ],
        "group.consumer.heartbeat.interval.ms must be less than group.consumer.session.timeout.ms",
    );

    refused(
        &["group.streams.num.warmup.replicas=21"],
        "must be less than or equal to group.streams.max.warmup",
    );
    refused(
        &["group.streams.task.offset.interval.ms=1"],
        "must be greater than or equal to group.streams.min.task",
    );

    refused(
        &["group.streams.rack.aware.assignment.tags=zone,zone"],
        "must not contain duplicate tag keys.",
    );
    refused(
        &["group.streams.num.standby.replicas=9"],
        "must be less than or equal to group.streams.max.standby",
    );

    refused(
        &["replica.fetch.wait.max.ms=40000"],
        "replica.fetch.wait.max.ms",
    );
    refused(&["cordoned.log.dirs=/x"], "Missing entries : /x");

    refused(
        &["offsets.topic.replication.factor=99999"],
        "Not a number of type SHORT",
    );
    refused(
        &["offsets.topic.compression.codec=9"],
        "Unknown compression type id: 9",
    );
}

/// Kafka starts with the first four, but cannot create the topics.
#[test]
fn settings_that_prevent_internal_topics_are_refused() {
    refused(
        &["offsets.topic.segment.bytes=1048575"],
        "offsets.topic.segment.bytes=1048575: Value must be at least 1048576, because __consumer_offsets cannot be created",
    );
    refused(
        &["transaction.state.log.segment.bytes=1"],
        "transaction.state.log.segment.bytes=1: Value must be at least",
    );

    refused(
        &["offsets.topic.num.partitions=9997"],
        "__consumer_offsets can be created with at most 9996 partitions",
    );
    refused(
        &["transaction.state.log.num.partitions=9995"],
        "__transaction_state can be created with at most 9994",
    );

    refused(
        &[
            "log.cleaner.min.compaction.lag.ms=10",
            "log.cleaner.max.compaction.lag.ms=9",
        ],
        "conflict topic config setting min.compaction.lag.ms (10) > max.compaction.lag.ms (9)",
    );

    let smallest = [
        "offsets.topic.segment.bytes=1048576",
        "transaction.state.log.segment.bytes=1048576",
    ];
    assert_eq!(resolve_with(&smallest).unwrap().1, Vec::<String>::new());

    let (_, warnings) = resolve_with(&["message.max.bytes=100"]).unwrap();
    assert!(
        warnings[0].contains("message.max.bytes=100 also limits __consumer_offsets"),
        "{warnings:?}"
    );
}

#[test]
fn unsupported_settings_that_endanger_security_roles_or_durability_are_refused() {
    refused(
        &["authorizer.class.name=x.Y"],
        "authorizer.class.name=x.Y is not supported",
    );
    refused(
        &["super.users=alice"],
        "expected a string in format principalType:principalName but got alice",
    );

    refused(
        &["replica.selector.class=x.Y"],
        "only org.apache.kafka.common.replica.RackAwareReplicaSelector and",
    );
    refused(
        &["create.topic.policy.class.name=x.Y"],
        "create.topic.policy.class.name is not supported",
    );

    refused(
        &["ssl.engine.factory.class=x.Y"],
        "ssl.engine.factory.class is not supported",
    );
}

#[test]
fn listeners_must_suit_the_roles() {
    refused(
        &["process.roles=broker"],
        "must not contain a value appearing in the 'listeners' configuration",
    );
    refused(
        &["process.roles=controller"],
        "The listeners config must only contain KRaft controller listeners",
    );

    refused(
        &[
            "process.roles=broker",
            "listeners=PLAINTEXT://:9092",
            "controller.quorum.voters=1@a:1",
        ],
        "If process.roles contains just the 'broker' role, the node id 1 must not be included",
    );

    let set = [
        "process.roles=broker",
        "listeners=PLAINTEXT://:9092",
        "controller.quorum.voters=9@[::1]:9093",
    ];
    let (broker, _) = resolve_with(&set).unwrap();
    assert_eq!(
        broker.roles,
        Roles {
            broker: true,
            controller: false
        }
    );
    assert_eq!(broker.controller_addresses, [("::1".to_owned(), 9093)]);

    let set = ["process.roles=controller", "listeners=CONTROLLER://:9093"];
    let (controller, _) = resolve_with(&set).unwrap();
    assert_eq!(
        (
            controller.listeners.len(),
            controller.controller_listeners.len()
        ),
        (0, 1)
    );
}

#[test]
fn all_errors_are_reported_with_their_lines() {
    let errors = resolve_with(&[
        "num.partitions=0",
        "log.retention.ms=x",
        "ssl.key.password=secret",
    ])
    .unwrap_err();

    assert_eq!(
        errors,
        "s.properties:4: Invalid value x for configuration log.retention.ms: Not a number of type LONG (expected LONG)\n\
         s.properties:6: Invalid value 0 for configuration num.partitions: Value must be at least 1 (expected INT [1,...])"
    );
}

#[test]
fn errors_of_single_values_and_of_rules_are_reported_together() {
    let errors = resolve_with(&[
        "-process.roles",
        "-controller.quorum.bootstrap.servers",
        "num.partitions=0",
        "log.dirs=\\users",
        "queued.max.request.bytes=5",
        "listeners=SSL://:9092,CONTROLLER://:9093",
        "listener.security.protocol.map=SSL:SSL,CONTROLLER:PLAINTEXT",
    ])
    .unwrap_err();

    let mut causes = vec![
        "\\u must be followed by four hexadecimal digits",
        "Invalid value 0 for configuration num.partitions",
        "Missing required configuration \"process.roles\"",
        "If using process.roles, either controller.quorum.bootstrap.servers",
        "queued.max.request.bytes must be larger",
        "inter.broker.listener.name must be a listener name defined in advertised.listeners",
    ];

    causes.retain(|cause| !errors.contains(cause));
    assert_eq!(causes, Vec::<&str>::new(), "{errors}");

    // A value that is wrong by itself breaks no rules.
    let errors = resolve_with(&[
        "group.consumer.session.timeout.ms=x",
        "group.consumer.min.session.timeout.ms=50000",
    ]);
    assert_eq!(errors.unwrap_err().lines().count(), 1);
}

/// The files of Kafka 3 with `ZooKeeper`: the one error contains the lines that make them valid.
#[test]
fn files_for_zookeeper_are_refused_with_the_lines_for_kraft() {
    for text in [
        "broker.id=0\nlog.dirs=/tmp/kafka-logs\nzookeeper.connect=localhost:2181\nzookeeper.connection.timeout.ms=18000\n",
        "broker.id=3\nlisteners=PLAINTEXT://0.0.0.0:9093\nlistener.security.protocol.map=PLAINTEXT:PLAINTEXT\n",
        "zookeeper.connect=zk:2181\nadvertised.listeners=PLAINTEXT://kafka.example:9092\n",
        "broker.id=-1\nzookeeper.connect=zk:2181\n",
    ] {
        let resolve = |text: &str| {
            let settings = Settings::from_properties("s.properties", text.as_bytes()).unwrap();
            ServerConfig::resolve(&settings).map_err(|errors| errors.to_string())
        };
        let error = resolve(text).unwrap_err();
        let (message, lines) = error.split_once(" set:\n").unwrap();
        assert!(
            message.starts_with("s.properties:") && message.contains("ZooKeeper"),
            "{message}"
        );
        assert!(!message.contains('\n'), "one error: {message}");

        let text = text.replace("zookeeper.connect=", "#");
        let (config, _) =
            resolve(&format!("{text}{lines}")).unwrap_or_else(|errors| panic!("{error}\n{errors}"));
        assert_eq!(
            (config.listeners.len(), config.controller_listeners.len()),
            (1, 1)
        );
    }

    let yaml = Settings::from_yaml(
        "s.yaml",
        b"broker: {id: 1}\nzookeeper.connect: zk:2181\nnum.partitions: x\n",
    )
    .unwrap();
    let errors = ServerConfig::resolve(&yaml).unwrap_err();
    assert_eq!(
        errors.0.len(),
        2,
        "the other error is reported, too: {errors}"
    );
    assert!(
        errors
            .to_string()
            .contains("\n  process.roles: broker,controller\n  node.id: 1\n"),
        "{errors}"
    );
}

/// The built-in `log.dirs` must not hide it.
#[test]
fn override_under_another_name_takes_precedence() {
    let mut settings = Settings::built_in();
    settings.set_override("log.dir=/mine").unwrap();
    settings.set_override("broker.id=7").unwrap();

    let (config, _) = ServerConfig::resolve(&settings).unwrap();
    assert_eq!(
        (config.log_dirs, config.node_id),
        (vec![PathBuf::from("/mine")], BrokerId(7))
    );
}

#[test]
fn settings_without_effect_cause_warnings() {
    let (_, warnings) = resolve_with(&[
        "zzz=1",
        "transaction.two.phase.commit.enable=true",
        "transactional.id.expiration.ms=604800000",
        "ssl.provider=x",
        "listener.name.plaintext.max.connections=5",
        "listener.name.plaintext.num.network.threads=5",
        "broker.rack=${env:RACK}",
    ])
    .unwrap();

    assert_eq!(
        warnings,
        [
            "s.properties:1: references such as ${...} in broker.rack are not resolved",
            "s.properties:12: unknown property zzz is ignored",
            "without effect (Java's security providers): ssl.provider",
            "without effect (settings of single listeners): listener.name.plaintext.num.network.threads",
            "without effect (two-phase commit): transaction.two.phase.commit.enable",
        ]
    );
}

#[test]
fn listeners_and_advertised_addresses() {
    let (config, _) = resolve_with(&[]).unwrap();
    assert_eq!(config.listeners.len(), 1);
    assert_eq!(
        (
            config.listeners[0].host.as_deref(),
            config.listeners[0].port
        ),
        (None, 9092)
    );
    assert_eq!(
        config.listeners[0].advertised,
        AdvertisedAddress::LocalAddress { port: 9092 }
    );
    assert_eq!(
        config.controller_listeners[0].to_string(),
        "CONTROLLER://:9093"
    );
    assert_eq!(config.inter_broker_listener_name, "PLAINTEXT");

    let (config, _) = resolve_with(&[
        "listeners=plaintext://0.0.0.0:9092,INTERNAL://[::1]:9094,controller://:9093",
        "listener.security.protocol.map=PLAINTEXT:PLAINTEXT,INTERNAL:PLAINTEXT,CONTROLLER:PLAINTEXT",
        "advertised.listeners=PLAINTEXT://kafka.example:19092",
    ])
    .unwrap();

    let address = AdvertisedAddress::Address {
        host: "kafka.example".to_owned(),
        port: 19092,
    };
    assert_eq!(
        (
            config.listeners[0].host.as_deref(),
            &config.listeners[0].advertised
        ),
        (None, &address)
    );
    assert_eq!(config.listeners[1].to_string(), "INTERNAL://[::1]:9094");
    assert_eq!(config.listeners[1].advertised, AdvertisedAddress::Nowhere);
    assert_eq!(
        config.controller_listeners[0].advertised,
        AdvertisedAddress::LocalAddress { port: 9093 }
    );
}

#[test]
fn node_without_file_needs_no_settings() {
    let (config, warnings) = ServerConfig::resolve(&Settings::built_in()).unwrap();
    assert_eq!(warnings, Vec::<String>::new());
    assert_eq!(config.node_id, BrokerId(1));

    let address = AdvertisedAddress::Address {
        host: "localhost".to_owned(),
        port: 9092,
    };
    assert_eq!(
        (
            config.listeners[0].host.as_deref(),
            &config.listeners[0].advertised
        ),
        (Some("localhost"), &address)
    );
    assert!(config.controller_listeners.is_empty());
    assert_eq!(config.log_dirs, [PathBuf::from("./data")]);
    assert_eq!(config.metadata_log_dir, PathBuf::from("./data"));
    assert_eq!(config.offsets_topic_replication_factor, 1);
    assert_eq!(config.group_initial_rebalance_delay_ms, 3000);

    let open = ServerConfig::zero_config(Some("0.0.0.0:9000")).unwrap();
    assert_eq!(
        open.listeners[0].advertised,
        AdvertisedAddress::LocalAddress { port: 9000 }
    );
}

#[test]
fn later_sources_take_precedence() {
    let mut settings = Settings::built_in();
    settings.set_override("log.retention.minutes=5").unwrap();
    settings.set_override(" num.partitions = 7 ").unwrap();

    let (config, _) = ServerConfig::resolve(&settings).unwrap();
    assert_eq!(
        (config.num_partitions, config.topic_defaults.retention_ms),
        (7, 300_000)
    );
    assert!(settings.set_override("nothing").is_err());

    settings.set_override("num.partitions=x").unwrap();

    let errors = ServerConfig::resolve(&settings).unwrap_err().to_string();
    assert!(
        errors.starts_with("--override: Invalid value x for configuration num.partitions"),
        "{errors}"
    );
}

#[test]
fn the_sample_files_say_the_same() {
    let properties = include_bytes!("../../../../config/server.properties");
    let yaml = include_bytes!("../../../../config/server.yaml");
    let properties = Settings::from_file("server.properties", properties).unwrap();
    let yaml = Settings::from_file("server.yaml", yaml).unwrap();
    let (properties, warnings) = ServerConfig::resolve(&properties).unwrap();
    assert_eq!(warnings, Vec::<String>::new());
    assert_eq!(
        ServerConfig::resolve(&yaml).unwrap(),
        (properties, Vec::new())
    );
}

/// The `server.properties` that comes with Kafka.
#[test]
fn sample_of_kafka_is_valid() {
    let (config, warnings) = resolve_with(&[
        "inter.broker.listener.name=PLAINTEXT",
        "advertised.listeners=PLAINTEXT://localhost:9092,CONTROLLER://localhost:9093",
        "listener.security.protocol.map=CONTROLLER:PLAINTEXT,PLAINTEXT:PLAINTEXT,SSL:SSL,SASL_PLAINTEXT:SASL_PLAINTEXT,SASL_SSL:SASL_SSL",
        "num.network.threads=3",
        "num.io.threads=8",
        "socket.send.buffer.bytes=102400",
        "socket.receive.buffer.bytes=102400",
        "socket.request.max.bytes=104857600",
        "log.dirs=/tmp/kraft-combined-logs",
        "num.partitions=1",
        "num.recovery.threads.per.data.dir=2",
        "offsets.topic.replication.factor=1",
        "share.coordinator.state.topic.replication.factor=1",
        "share.coordinator.state.topic.min.isr=1",
        "transaction.state.log.replication.factor=1",
        "transaction.state.log.min.isr=1",
        "log.retention.hours=168",
        "log.segment.bytes=1073741824",
        "log.retention.check.interval.ms=300000",
    ])
    .unwrap();

    assert_eq!(warnings, [""; 0]);
    assert_eq!(config.controller_listeners.len(), 1);
    assert_eq!(config.topic_defaults, TopicConfig::default());
}

#[test]
fn settings_with_which_share_groups_cannot_work_are_refused() {
    let resolve = |setting: &str| {
        let mut settings = Settings::built_in();
        settings.set_override(setting).unwrap();
        ServerConfig::resolve(&settings)
            .map(|(config, _)| config)
            .map_err(|errors| errors.to_string())
    };

    for (setting, words) in [
        (
            "group.share.max.share.sessions=199",
            "must be greater than or equal to group.share.max.size",
        ),
        (
            "group.share.assignors=simple,other",
            "must contain exactly one assignor, but found 2",
        ),
        (
            "group.share.delivery.count.limit=11",
            "Value must be no more than 10",
        ),
        (
            "group.share.record.lock.duration.ms=1000",
            "greater than or equal to group.share.min.record.lock.duration.ms",
        ),
        (
            "share.coordinator.state.topic.compression.codec=5",
            "Unknown compression type id: 5",
        ),
        (
            "share.coordinator.state.topic.segment.bytes=100",
            "__share_group_state cannot be created",
        ),
    ] {
        let refusal = resolve(setting).unwrap_err();
        assert!(refusal.contains(words), "{refusal}");
    }

    assert!(
        resolve("group.share.max.share.sessions=200")
            .unwrap()
            .persists_share_state()
    );
    assert!(
        !resolve("group.share.persister.class.name=")
            .unwrap()
            .persists_share_state()
    );
}

#[test]
fn foreign_persister_is_named_and_replaced() {
    let mut settings = Settings::built_in();
    settings
        .set_override("group.share.persister.class.name=com.example.Persister")
        .unwrap();

    let (config, warnings) = ServerConfig::resolve(&settings).unwrap();
    assert!(config.persists_share_state());
    assert!(
        warnings
            .iter()
            .any(|warning| warning.contains("com.example.Persister is ignored")),
        "{warnings:?}"
    );
}

proptest! {
    #[test]
    fn no_value_causes_a_panic(
        index in 0..properties().of(Scope::Broker).len(),
        value in "[-0-9a-zA-Z:/,.@*\\[\\]${} ]{0,20}",
    ) {
        let name = properties().of(Scope::Broker)[index].name;
        let mut settings = Settings::built_in();
        settings.set(name, &value, Origin::BuiltIn);
        if let Ok((config, _)) = ServerConfig::resolve(&settings) {
            let _ = crate::describe_broker(&config, None, true, true);
        }
    }
}
