//! Finds what Kafka 3.9 does and Dohle, like Kafka 4.0, does not: removed settings, narrower ranges, and another
//! default.

use std::collections::BTreeMap;

use dohle_config::property::{Scope, properties};
use dohle_config::{ConfigSource, ServerConfig};
use dohle_metadata::features::METADATA_VERSION;
use dohle_metadata::joining::METADATA_VERSION_MIN;
use dohle_metadata::{BrokerImage, Image};

use super::{JoinReport, named};

const TIMESTAMP_RANGE: &str = "message.timestamp.difference.max.ms";
const TIMESTAMP_AFTER: &str = "log.message.timestamp.after.max.ms";
/// The removed properties of a broker whose loss changes what clients see, each with what replaces it.
const REPLACED: [(&str, &[&str]); 2] = [
    (
        "log.message.timestamp.difference.max.ms",
        &["log.message.timestamp.before.max.ms", TIMESTAMP_AFTER],
    ),
    (
        "delegation.token.master.key",
        &["delegation.token.secret.key"],
    ),
];

/// Reports the settings of topics that Dohle would ignore.
pub(super) fn check_topics(image: &Image, report: &mut JoinReport) {
    let is_3_9 = image.brokers().any(runs_3_9);
    let [mut invalid, mut unknown] = [(); 2].map(|()| BTreeMap::<String, Vec<String>>::new());
    let mut with_range = Vec::new();
    for topic in image.topics() {
        let overrides = image.topic_overrides(&topic.name);
        let is_replaced = ["before", "after"]
            .iter()
            .all(|it| overrides.contains_key(&format!("message.timestamp.{it}.max.ms")));
        for (name, value) in overrides {
            let topics = match properties()
                .find(Scope::Topic, &name)
                .map(|property| property.parse(&value))
            {
                Some(Ok(_)) => continue,
                Some(Err(reason)) => invalid.entry(reason.to_string()).or_default(),
                None if is_3_9 && name == TIMESTAMP_RANGE && !is_replaced => &mut with_range,
                // Later releases ignore it as well, and the newest ones cannot even delete it.
                None => unknown.entry(name).or_default(),
            };

            topics.push(topic.name.to_string());
        }
    }

    for (reason, topics) in invalid {
        report.refuse(
            format!(
                "Dohle would ignore a setting of the topics {}. {reason}.",
                named(&topics)
            ),
            "Change or delete it with `kafka-configs.sh --alter --topic TOPIC`.",
        );
    }

    if !with_range.is_empty() {
        report.refuse(
            format!("Dohle would ignore {TIMESTAMP_RANGE} of the topics {}.", named(&with_range)),
            "Give its value to message.timestamp.before.max.ms and message.timestamp.after.max.ms with `kafka-configs.sh --alter \
             --topic TOPIC`.",
        );
    }

    for (name, topics) in unknown {
        report.notes.push(format!(
            "Like Kafka 4, Dohle ignores {name} of the topics {}.",
            named(&topics)
        ));
    }
}

/// Reports what changes for the clients of this broker if it runs Kafka 3.9. `config` includes its dynamic settings.
pub(super) fn check_node(image: &Image, config: &ServerConfig, report: &mut JoinReport) {
    if !config.roles.broker || !image.broker(config.node_id).is_some_and(runs_3_9) {
        return;
    }

    let is_set = |name: &&str| config.origin(name) != ConfigSource::Default;
    for (name, successors) in REPLACED {
        if is_set(&name) && !successors.iter().all(is_set) {
            let remedy = format!(
                "Give its value to {}, on all nodes.",
                successors.join(" and ")
            );
            report.refuse(
                format!("Dohle would ignore {name}, which Kafka 4.0 has removed."),
                remedy,
            );
        }
    }

    if !is_set(&TIMESTAMP_AFTER) {
        report.notes.push(format!(
            "Like Kafka 4, Dohle refuses records whose timestamps are more than an hour ahead. If your producers write such records, \
             set {TIMESTAMP_AFTER}={} first.",
            i64::MAX
        ));
    }

    report.notes.push(
        "Like Kafka 4, Dohle does not serve the requests of clients that are older than Kafka 2.1. Kafka's metric \
         DeprecatedRequestsPerSec counts them."
            .to_owned(),
    );
}

fn runs_3_9(broker: &BrokerImage) -> bool {
    broker
        .features
        .get(METADATA_VERSION)
        .is_some_and(|range| range.max <= METADATA_VERSION_MIN)
}
