//! The settings of the source that endanger a mirror, slow it down, or give its clients other rights than here.

use std::time::Duration;

use dohle_config::AuthorizerSettings;
use dohle_metadata::mirrors::CLEANUP_POLICY;
use dohle_protocol::ErrorCode;
use dohle_protocol::messages::DescribeConfigsRequest;
use dohle_protocol::messages::describe_configs_request::DescribeConfigsResource;
use dohle_protocol::messages::describe_configs_response::DescribeConfigsResult;
use dohle_protocol::mirrors::MirrorSeverity::{Note, Warning};

use super::report::{Report, StepError, require_success};
use super::{Check, Contact, NAMES_PER_REQUEST, Selection, is_dohle};
use crate::source::SourceCluster;

pub(super) const TOPIC_RESOURCE: i8 = 2;
const BROKER_RESOURCE: i8 = 4;
const DEFAULT_SOURCE: i8 = 5;
const DELETE_RETENTION: &str = "delete.retention.ms";
const SEND_BUFFER: &str = "socket.send.buffer.bytes";
const AUTHORIZER: &str = "authorizer.class.name";
const ALLOW_EVERYONE: &str = "allow.everyone.if.no.acl.found";
/// The settings of brokers that applications notice, and that no setting of a topic takes along.
const NOTICED_SETTINGS: [&str; 8] = [
    "auto.create.topics.enable",
    "group.max.session.timeout.ms",
    "group.min.session.timeout.ms",
    "num.partitions",
    "offset.metadata.max.bytes",
    "offsets.retention.minutes",
    "transaction.max.timeout.ms",
    "transactional.id.expiration.ms",
];
const HOUR_MS: i64 = 3_600_000;
/// The rate that a connection should reach: 50 MB/s.
const WANTED_BYTES_PER_MS: u128 = 50_000;
/// The round trip from which a source counts as distant. Shorter ones are mostly the work of the broker.
const DISTANT_FROM: Duration = Duration::from_millis(5);
/// About how much is in flight with the largest buffers that Linux allows by default.
const SYSTEM_WINDOW_BYTES: u128 = 2 << 20;

pub(super) fn request(resource_type: i8, names: &[&str], keys: &[&str]) -> DescribeConfigsRequest {
    let resource = |name: &&str| DescribeConfigsResource {
        resource_type,
        resource_name: (*name).to_owned(),
        configuration_keys: Some(keys.iter().map(ToString::to_string).collect()),
    };

    DescribeConfigsRequest {
        resources: names.iter().map(resource).collect(),
        ..Default::default()
    }
}

pub(super) fn value<'a>(result: &'a DescribeConfigsResult, name: &str) -> Option<&'a str> {
    result
        .configs
        .iter()
        .find(|config| config.name == name)?
        .value
        .as_deref()
}

/// Warns of compacted topics with a short `delete.retention.ms`. The trial of copying the settings reports the topics
/// that cannot be described.
pub(super) async fn check_topics(
    source: &SourceCluster,
    topics: &Selection<'_>,
    report: &Report,
) -> Result<(), StepError> {
    let names: Vec<_> = topics.keys().copied().collect();
    let mut short: Vec<&str> = Vec::new();
    for chunk in names.chunks(NAMES_PER_REQUEST) {
        let asked = request(TOPIC_RESOURCE, chunk, &[CLEANUP_POLICY, DELETE_RETENTION]);
        for topic in source.ask(None, &asked).await?.results {
            let is_compacted =
                value(&topic, CLEANUP_POLICY).is_some_and(|policy| policy.contains("compact"));
            let retention_ms =
                value(&topic, DELETE_RETENTION).and_then(|it| it.parse::<i64>().ok());
            let is_short = retention_ms.is_some_and(|it| (0..HOUR_MS).contains(&it));
            if is_compacted
                && is_short
                && let Some((name, _)) = topics.get_key_value(topic.resource_name.as_str())
            {
                short.push(name);
            }
        }
    }

    let remedy = "A mirror that is behind for longer can miss tombstones, and has to copy them again. Raise it at the source.";
    report.add_list(
        Warning,
        "These compacted topics have a delete.retention.ms below one hour",
        &short,
        remedy,
    );

    Ok(())
}

/// Checks the settings of one broker of the source, which stands for all.
pub(super) async fn check_broker(check: &Check, contact: &Contact) -> Result<(), StepError> {
    let Check {
        here,
        source,
        report,
        ..
    } = check;

    let id = source
        .brokers()
        .first()
        .copied()
        .ok_or("the source has no brokers")?;

    let names = [
        &[SEND_BUFFER, AUTHORIZER, ALLOW_EVERYONE][..],
        &NOTICED_SETTINGS,
    ]
    .concat();
    let request = request(BROKER_RESOURCE, &[&id.to_string()], &names);
    let broker = source
        .ask(Some(id), &request)
        .await?
        .results
        .pop()
        .ok_or("the response is empty")?;

    // Dohle leaves the size to the system unless it is set.
    let is_default = broker
        .configs
        .iter()
        .any(|it| it.name == SEND_BUFFER && it.config_source == DEFAULT_SOURCE);
    let size_bytes = if is_default && is_dohle(&contact.versions) {
        Some(-1)
    } else {
        value(&broker, SEND_BUFFER).and_then(|it| it.parse().ok())
    };
    judge_distance(contact.round_trip, size_bytes, report);

    if broker.error_code == ErrorCode::ClusterAuthorizationFailed.code() {
        let unchecked = format!("{SEND_BUFFER} and {ALLOW_EVERYONE} of the source are not checked");
        report.add(
            Note,
            format!("Without the permission DescribeConfigs on the cluster, {unchecked}."),
        );
        return Ok(());
    }

    require_success(broker.error_code)?;

    for name in NOTICED_SETTINGS {
        let own = here.config.value(name).to_string();
        if let Some(there) = value(&broker, name).filter(|there| !there.eq_ignore_ascii_case(&own))
        {
            report.add(
                Warning,
                format!(
                    "{name} is {own} here, and {there:.40} at the source. Clients may notice that."
                ),
            );
        }
    }

    if let Some(own) = here.config.authorizer()
        && let Some(difference) = compare_authorizers(&own, &broker)
    {
        report.add(Warning, difference);
    }

    Ok(())
}

/// Reports what the distance costs. A connection carries one send buffer in each round trip. A size of -1 leaves the
/// buffer to the system.
pub(super) fn judge_distance(
    round_trip: Duration,
    send_buffer_bytes: Option<i64>,
    report: &Report,
) {
    if round_trip < DISTANT_FROM {
        return;
    }

    let time_ms = round_trip.as_millis();
    let needed_bytes = round_trip.as_millis() * WANTED_BYTES_PER_MS;
    let remedy = "Set it to -1 there, or raise mirror.num.replica.fetchers.";

    match send_buffer_bytes.map(u128::try_from) {
        Some(Ok(size_bytes)) if size_bytes < needed_bytes => {
            let limit = format!(
                "each connection to about {:.1} MB/s",
                (size_bytes / time_ms) as f64 / 1000.0
            );
            report.add(
                Warning,
                format!("At {time_ms} ms, the source's {SEND_BUFFER}={size_bytes} limits {limit}. {remedy}"),
            );
        }
        None => report.add(
            Note,
            format!(
                "At {time_ms} ms, Kafka's default {SEND_BUFFER} slows the source down. {remedy}"
            ),
        ),
        Some(_) => {}
    }

    if needed_bytes > SYSTEM_WINDOW_BYTES {
        let limits = "the limits net.ipv4.tcp_wmem at the source and net.ipv4.tcp_rmem here";
        report.add(
            Note,
            format!(
                "For 50 MB/s on one connection, {limits} must be at least {}.",
                2 * needed_bytes
            ),
        );
    }
}

pub(super) fn compare_authorizers(
    own: &AuthorizerSettings,
    broker: &DescribeConfigsResult,
) -> Option<String> {
    let is_open = own.allow_everyone_if_no_acl_found;

    if value(broker, AUTHORIZER) == Some("") {
        return (!is_open).then(|| {
            "The source has no authorizer, so its clients need new ACLs here.".to_owned()
        });
    }

    // Kafka lists this setting only if it is set, and hides its value.
    let listed = broker
        .configs
        .iter()
        .find(|config| config.name == ALLOW_EVERYONE);
    let there = match listed.map_or(Some("false"), |config| config.value.as_deref()) {
        Some(text) if text.trim().eq_ignore_ascii_case("true") == is_open => return None,
        Some(_) => "but not at the source",
        None => "and has a hidden value at the source",
    };

    Some(format!(
        "{ALLOW_EVERYONE} is {is_open} here, {there}. Only equal values give clients equal rights."
    ))
}
