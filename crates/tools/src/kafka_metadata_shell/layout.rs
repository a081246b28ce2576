//! Arranges the metadata as the directories and texts of Kafka's shell.

use std::collections::BTreeMap;

use chrono::DateTime;
use dohle_client::admin::resource_type_name;
use dohle_metadata::features::METADATA_VERSION;
use dohle_metadata::metadata_versions::level_name;
use dohle_metadata::{
    BrokerEndpoint, BrokerImage, ControllerImage, FeatureRange, Image, PartitionImage, QuotaEntity,
    ScramCredential, TopicImage, config_resource_type,
};
use dohle_protocol::records::metadata::{AccessControlEntryRecord, DelegationTokenRecord};
use dohle_security::{Operation, PatternType, Permission, ResourceType};

use super::snapshot::Snapshot;
use super::tree::Node;
use crate::java::{self, list};
use crate::tool::KAFKA_VERSION;

pub(super) fn tree(snapshot: &Snapshot) -> Node {
    let image = &snapshot.image;
    let accounts = snapshot.image.accounts();
    let acls = Node::directory(snapshot.acls.iter().map(|(id, it)| (id, acl(it))));
    let quotas = accounts.quotas().map(|(entity, values)| {
        (
            entity_name(entity),
            Node::directory(values.map(|(name, value)| (name, Node::Text(java::double(value))))),
        )
    });

    let brokers = Node::directory(image.brokers().map(|it| (it.id, broker(it))));
    let controllers = Node::directory(image.controllers().map(|it| (it.id, controller(it))));

    let users = |mechanism| {
        Node::directory(
            accounts
                .credentials()
                .filter(|it| it.1 == mechanism)
                .map(|(user, _, it)| (user, credential(it))),
        )
    };

    let by_id = Node::directory(image.topics().map(|it| (it.id, topic(it))));
    let by_name = Node::directory(image.topics().map(|it| (&it.name, topic(it))));

    // Kafka has no number before the first block.
    let next_producer_id = Some(image.next_producer_id())
        .filter(|id| *id > 0)
        .unwrap_or(-1);
    let image = Node::directory([
        ("acls", Node::directory([("byId", acls)])),
        ("clientQuotas", Node::directory(quotas)),
        (
            "cluster",
            Node::directory([("brokers", brokers), ("controllers", controllers)]),
        ),
        ("configs", configs(image)),
        (
            "delegationToken",
            Node::directory(accounts.tokens().map(|it| (&it.token_id, token(it)))),
        ),
        ("features", features(&snapshot.features)),
        (
            "producerIds",
            Node::directory([("nextProducerId", Node::text(next_producer_id))]),
        ),
        ("provenance", provenance(snapshot)),
        (
            "scram",
            Node::directory([("SCRAM-SHA-256", users(1)), ("SCRAM-SHA-512", users(2))]),
        ),
        (
            "topics",
            Node::directory([("byId", by_id), ("byName", by_name)]),
        ),
    ]);

    Node::directory([
        ("image", image),
        (
            "local",
            Node::directory([("version", Node::text(KAFKA_VERSION))]),
        ),
    ])
}

/// An object as Java writes it: `Class(name=value, ...)`.
fn object(class: &str, fields: &[(&str, &dyn std::fmt::Display)]) -> Node {
    Node::Text(format!(
        "{class}({})",
        java::joined(
            fields.iter().map(|(name, value)| format!("{name}={value}")),
            ", "
        )
    ))
}

fn known(name: Option<impl ToString>) -> String {
    name.map_or_else(|| "UNKNOWN".to_owned(), |name| name.to_string())
}

fn provenance(
    Snapshot {
        last_batch: last, ..
    }: &Snapshot,
) -> Node {
    let time = DateTime::from_timestamp_millis(last.max_timestamp)
        .unwrap_or_default()
        .format("%FT%T%.fZ[UTC]");
    Node::Text(format!(
        "offset {}, epoch {}, time {time}",
        last.last_offset(),
        last.partition_leader_epoch
    ))
}

fn features(levels: &BTreeMap<String, i16>) -> Node {
    let release = java::optional(
        "Optional",
        levels
            .get(METADATA_VERSION)
            .map(|level| known(level_name(*level))),
    );

    let others = levels.iter().filter(|(name, _)| *name != METADATA_VERSION);
    let others = others.map(|(name, level)| (format!("finalized_{name}"), Node::text(level)));
    Node::directory(others.chain([("metadataVersion".to_owned(), Node::Text(release))]))
}

fn configs(image: &Image) -> Node {
    Node::directory(image.configured().map(|resource| {
        let (kind, name) = resource.type_and_name();
        let kind = match kind {
            config_resource_type::TOPIC => "TOPIC",
            config_resource_type::BROKER => "BROKER",
            config_resource_type::CLIENT_METRICS => "CLIENT_METRICS",
            config_resource_type::GROUP => "GROUP",
            _ => "UNKNOWN",
        };

        let settings = image
            .overrides(resource)
            .into_iter()
            .map(|(name, value)| (name, Node::Text(value)));

        (
            if name.is_empty() {
                kind.to_owned()
            } else {
                format!("{kind}:{name}")
            },
            Node::directory(settings),
        )
    }))
}

fn topic(topic: &TopicImage) -> Node {
    let partitions = topic
        .partitions()
        .map(|(index, it)| (index.to_string(), partition(it)));
    Node::directory(partitions.chain([
        ("id".to_owned(), Node::text(topic.id)),
        ("name".to_owned(), Node::text(&topic.name)),
    ]))
}

fn partition(it: &PartitionImage) -> Node {
    object(
        "PartitionRegistration",
        &[
            ("replicas", &list(&it.replicas)),
            ("directories", &list(&it.directories)),
            ("isr", &list(&it.isr)),
            ("removingReplicas", &list(&it.removing_replicas)),
            ("addingReplicas", &list(&it.adding_replicas)),
            ("elr", &list(&it.eligible_leader_replicas)),
            ("lastKnownElr", &list(&it.last_known_elr)),
            ("leader", &it.leader.map_or(-1, |id| id.0)),
            (
                "leaderRecoveryState",
                &format!("{:?}", it.leader_recovery_state).to_uppercase(),
            ),
            ("leaderEpoch", &it.leader_epoch),
            ("partitionEpoch", &it.partition_epoch),
        ],
    )
}

fn broker(it: &BrokerImage) -> Node {
    // Java compares the two halves of an id as signed numbers.
    let mut directories = it.log_directories.clone();
    directories.sort_by_key(|id| i128::from_be_bytes(id.0.0));

    object(
        "BrokerRegistration",
        &[
            ("id", &it.id),
            ("epoch", &it.epoch),
            ("incarnationId", &it.incarnation_id),
            ("listeners", &listeners(&it.endpoints)),
            ("supportedFeatures", &supported(&it.features)),
            ("rack", &java::optional("Optional", it.rack.as_ref())),
            ("fenced", &it.fenced),
            ("inControlledShutdown", &it.in_controlled_shutdown),
            ("isMigratingZkBroker", &false),
            ("directories", &list(directories)),
            (
                "cordonedDirectories",
                &it.cordoned_log_directories
                    .as_ref()
                    .map_or_else(|| "null".to_owned(), list),
            ),
        ],
    )
}

fn controller(it: &ControllerImage) -> Node {
    object(
        "ControllerRegistration",
        &[
            ("id", &it.id),
            ("incarnationId", &it.incarnation_id),
            ("zkMigrationReady", &false),
            ("listeners", &listeners(&it.endpoints)),
            ("supportedFeatures", &supported(&it.features)),
        ],
    )
}

fn listeners(endpoints: &[BrokerEndpoint]) -> String {
    const PROTOCOLS: [&str; 4] = ["PLAINTEXT", "SSL", "SASL_PLAINTEXT", "SASL_SSL"];
    let by_name: BTreeMap<_, _> = endpoints.iter().map(|it| (&it.name, it)).collect();
    list(by_name.values().map(|BrokerEndpoint { name, host, port, security_protocol }| {
        let protocol = known(PROTOCOLS.get(usize::from(security_protocol.cast_unsigned())));
        format!("Endpoint(listenerName='{name}', securityProtocol={protocol}, host='{host}', port={port})")
    }))
}

fn supported(features: &BTreeMap<String, FeatureRange>) -> String {
    let ranges = features.iter().map(|(name, FeatureRange { min, max })| {
        if min == max {
            format!("{name}: {min}")
        } else {
            format!("{name}: {min}-{max}")
        }
    });

    format!("{{{}}}", java::joined(ranges, ", "))
}

fn acl(it: &AccessControlEntryRecord) -> Node {
    Node::Text(format!(
        "StandardAcl[resourceType={}, resourceName={}, patternType={}, principal={}, host={}, operation={}, permissionType={}]",
        known(ResourceType::from_code(it.resource_type).map(resource_type_name)),
        it.resource_name,
        known(PatternType::from_code(it.pattern_type)),
        it.principal,
        it.host,
        known(Operation::from_code(it.operation)),
        known(Permission::from_code(it.permission_type)),
    ))
}

/// `clientId(a)_user(b)`. A default has no name.
fn entity_name(entity: &QuotaEntity) -> String {
    let parts = entity.iter().map(|(kind, name)| {
        format!(
            "{}({})",
            kind.replace("-id", "Id"),
            name.as_deref().unwrap_or_default()
        )
    });

    java::joined(parts, "_")
}

fn credential(it: &ScramCredential) -> Node {
    let [salt, stored, server] = [&it.salt, &it.stored_key, &it.server_key].map(hex::encode);
    object(
        "ScramCredentialData",
        &[
            ("salt", &salt),
            ("storedKey", &stored),
            ("serverKey", &server),
            ("iterations", &it.iterations),
        ],
    )
}

fn token(it: &DelegationTokenRecord) -> Node {
    object(
        "DelegationTokenData",
        &[
            ("owner", &it.owner),
            ("tokenRequester", &it.requester),
            ("renewers", &list(&it.renewers)),
            ("issueTimestamp", &it.issue_timestamp),
            ("maxTimestamp", &it.max_timestamp),
            ("expiryTimestamp", &it.expiration_timestamp),
        ],
    )
}
