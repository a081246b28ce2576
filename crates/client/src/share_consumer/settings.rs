//! The properties of a share consumer. They are those of a consumer, with the exceptions that this file lists.

use std::time::Duration;

use dohle_seams::RandomnessExt;
use dohle_seams::live::LiveRandomness;

use crate::properties::{Properties, PropertyError};

const ACQUIRE_MODE: &str = "share.acquire.mode";
const ACKNOWLEDGEMENT_MODE: &str = "share.acknowledgement.mode";
/// The properties that Java's share consumer refuses, in this order. Several are settings of the group instead.
const REFUSED: [&str; 10] = [
    "auto.offset.reset",
    "enable.auto.commit",
    "group.instance.id",
    "isolation.level",
    "partition.assignment.strategy",
    "interceptor.classes",
    "session.timeout.ms",
    "heartbeat.interval.ms",
    "group.protocol",
    "group.remote.assignor",
];
/// The properties that work in a consumer, and have no effect in a share consumer.
const IGNORED: [&str; 4] = [
    "auto.commit.interval.ms",
    "default.api.timeout.ms",
    "exclude.internal.topics",
    "max.partition.fetch.bytes",
];

#[derive(Debug)]
pub(super) struct Settings {
    pub(super) group: String,
    pub(super) topic: String,
    /// The member id. It stays the same when the member joins again.
    pub(super) member_id: String,
    pub(super) rack: Option<String>,
    pub(super) max_wait_ms: i32,
    pub(super) min_bytes: i32,
    pub(super) max_bytes: i32,
    pub(super) max_poll_records: usize,
    pub(super) max_poll_interval: Duration,
    /// Whether `share.acquire.mode` is `record_limit`.
    pub(super) has_record_limit: bool,
    pub(super) checks_crcs: bool,
    pub(super) creates_topics: bool,
    pub(super) metadata_max_age: Duration,
    pub(super) backoff: Duration,
    pub(super) backoff_max: Duration,
}

impl Settings {
    pub(super) fn of(
        properties: &Properties,
        group: &str,
        topic: &str,
    ) -> Result<Self, PropertyError> {
        let refused: Vec<&str> = REFUSED
            .into_iter()
            .filter(|name| properties.get(name).is_some())
            .collect();
        if !refused.is_empty() {
            return Err(PropertyError::NotInShareGroup(refused.join(", ")));
        }

        if group.trim().is_empty() {
            return Err(PropertyError::value(
                "group.id",
                group,
                "A share consumer needs the name of its group",
            ));
        }

        is_second_choice(properties, ACKNOWLEDGEMENT_MODE, ["implicit", "explicit"])?;

        Ok(Self {
            group: group.to_owned(),
            topic: topic.to_owned(),
            member_id: LiveRandomness.uuid().to_string(),
            rack: properties.text("client.rack").map(str::to_owned),
            max_wait_ms: properties.number_from("fetch.max.wait.ms", 0, 500)?,
            min_bytes: properties.number_from("fetch.min.bytes", 0, 1)?,
            max_bytes: properties.number_from("fetch.max.bytes", 0, 52_428_800)?,
            max_poll_records: properties
                .number_from("max.poll.records", 1, 500)?
                .unsigned_abs() as usize,
            max_poll_interval: properties.milliseconds("max.poll.interval.ms", 300_000)?,
            has_record_limit: is_second_choice(
                properties,
                ACQUIRE_MODE,
                ["batch_optimized", "record_limit"],
            )?,
            checks_crcs: properties.flag("check.crcs", true)?,
            creates_topics: properties.flag("allow.auto.create.topics", true)?,
            metadata_max_age: properties.milliseconds("metadata.max.age.ms", 300_000)?,
            backoff: properties.milliseconds("retry.backoff.ms", 100)?,
            backoff_max: properties.milliseconds("retry.backoff.max.ms", 1000)?,
        })
    }
}

/// Reads a property with two values, of which the first one is the default.
fn is_second_choice(
    properties: &Properties,
    name: &str,
    [first, second]: [&str; 2],
) -> Result<bool, PropertyError> {
    match properties.get(name).unwrap_or(first) {
        value if value.eq_ignore_ascii_case(first) => Ok(false),
        value if value.eq_ignore_ascii_case(second) => Ok(true),
        value => Err(PropertyError::value(
            name,
            value,
            &format!("The value must either be '{first}' or '{second}'."),
        )),
    }
}

/// The properties for the connections, where those that only a share consumer follows would cause a warning. The caller
/// of this consumer acknowledges each record, so the warning about `share.acknowledgement.mode=implicit` is right.
pub(super) fn of_cluster(properties: &Properties) -> Properties {
    let mut properties = properties.clone();
    properties.set(ACQUIRE_MODE, "");

    if properties
        .get(ACKNOWLEDGEMENT_MODE)
        .is_some_and(|mode| mode.eq_ignore_ascii_case("explicit"))
    {
        properties.set(ACKNOWLEDGEMENT_MODE, "");
    }

    properties
}

/// A line about the properties that would have an effect in a consumer, but have none here.
pub(super) fn warning(properties: &Properties) -> Option<String> {
    let ignored: Vec<&str> = IGNORED
        .into_iter()
        .filter(|name| properties.text(name).is_some())
        .collect();

    (!ignored.is_empty()).then(|| {
        format!(
            "These properties have no effect in a share consumer: {}",
            ignored.join(", ")
        )
    })
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::catalog::{ClientKind, warnings};
    use crate::properties::ASKED;
    use crate::{Cluster, Consumer, Subscription};

    fn file(lines: &str) -> Properties {
        Properties::from_file(format!("{lines}\nbootstrap.servers=localhost:9092").as_bytes())
            .unwrap()
    }

    #[test]
    fn each_property_that_a_consumer_reads_is_read_refused_or_named() {
        let properties = file("");
        let topic = Subscription::Topic("t".to_owned());
        ASKED.take();
        Consumer::new(&properties, "test", topic, Some("g"), None, |_| {}).unwrap();

        let of_consumer = ASKED.take();
        Settings::of(&properties, "g", "t").unwrap();
        Cluster::of_kind(ClientKind::Consumer, &properties, "test", |_| {}).unwrap();
        warning(&properties);
        assert_eq!(
            Vec::from_iter(of_consumer.difference(&ASKED.take())),
            [""; 0]
        );
    }

    #[test]
    fn properties_of_consumer_groups_are_refused_or_named() {
        let refused = Settings::of(
            &file("isolation.level=read_committed\nauto.offset.reset=earliest"),
            "g",
            "t",
        );

        let expected = "auto.offset.reset, isolation.level cannot be set when using a share group.";
        assert_eq!(refused.unwrap_err().message(), expected);
        assert!(
            warning(&file("max.partition.fetch.bytes=1"))
                .unwrap()
                .ends_with(": max.partition.fetch.bytes")
        );
    }

    #[test]
    fn only_the_implicit_mode_causes_a_warning() {
        let warned = |lines| warnings(ClientKind::Consumer, &of_cluster(&file(lines)));
        assert_eq!(
            warned("share.acquire.mode=record_limit\nshare.acknowledgement.mode=explicit"),
            [""; 0]
        );
        assert!(
            warned("share.acknowledgement.mode=implicit")[0]
                .ends_with(": share.acknowledgement.mode")
        );
        assert!(Settings::of(&file("share.acquire.mode=other"), "g", "t").is_err());
    }
}
