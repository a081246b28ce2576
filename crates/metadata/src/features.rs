//! Feature levels (KIP-584) that this release supports.

use crate::image::Image;
use crate::metadata_versions;

/// The feature whose level determines which metadata records may be written.
pub const METADATA_VERSION: &str = "metadata.version";

/// The highest level of `metadata.version`, and that of new clusters: that of Kafka 4.4 (`4.4-IV2`).
pub const METADATA_VERSION_LEVEL: i16 = 33;

/// The level of `metadata.version` of Kafka 4.3 (`4.3-IV0`).
pub const KAFKA_4_3_LEVEL: i16 = 30;

/// The feature that lets the voters of the metadata quorum change (KIP-853). The image has it only if a static quorum
/// has become dynamic: a quorum that was founded as a dynamic one needs no record of that.
pub const KRAFT_VERSION: &str = "kraft.version";

/// The feature that keeps replicas eligible for leadership after they have left the ISR (KIP-966).
pub const ELIGIBLE_LEADER_REPLICAS: &str = "eligible.leader.replicas.version";

/// The level of `metadata.version` that eligible leader replicas require.
const ELIGIBLE_LEADER_REPLICAS_FROM: i16 = 23;

/// The level of `metadata.version` from which new clusters use eligible leader replicas.
const ELIGIBLE_LEADER_REPLICAS_BY_DEFAULT_FROM: i16 = 26;

/// The feature that enables consumer groups (KIP-848).
pub const GROUP_VERSION: &str = "group.version";

/// The level of `metadata.version` from which new clusters have consumer groups.
const GROUP_VERSION_1_BY_DEFAULT_FROM: i16 = 22;

/// The feature that enables share groups (KIP-932), and from level 2 on their dead-letter queues (KIP-1191).
pub const SHARE_VERSION: &str = "share.version";

/// The level of `metadata.version` from which new clusters have share groups.
const SHARE_VERSION_1_BY_DEFAULT_FROM: i16 = 28;

/// The level of `metadata.version` from which new clusters have dead-letter queues.
const SHARE_VERSION_2_BY_DEFAULT_FROM: i16 = 31;

/// The feature that enables streams groups (KIP-1071).
pub const STREAMS_VERSION: &str = "streams.version";

/// The level of `metadata.version` from which new clusters have streams groups.
const STREAMS_VERSION_1_BY_DEFAULT_FROM: i16 = 29;

/// The feature that changes how transactions work (KIP-890). From level 2 on, each has an epoch of its own.
pub const TRANSACTION_VERSION: &str = "transaction.version";

/// The level of `metadata.version` from which new clusters use level 2 of `transaction.version`.
const TRANSACTION_VERSION_2_BY_DEFAULT_FROM: i16 = 24;

/// The feature that lets the metadata have [a record](crate::dohle_state) and settings that Apache Kafka lacks. A new
/// cluster does not have it, unless it is formatted with it or has a bucket.
pub const DOHLE_VERSION: &str = "dohle.version";

/// The level of `dohle.version` from which a cluster can have mirrors and read-only topics.
pub const MIRRORS_FROM: i16 = 2;

/// The level of `dohle.version` from which a cluster guards its bucket with a token and a grace period, uploads the
/// tails of quiet partitions together, and backs up compacted topics.
pub const BUCKET_GUARDS_FROM: i16 = 3;

/// The level of `metadata.version` from which log directories can be cordoned.
const CORDONED_DIRECTORIES_FROM: i16 = 30;

/// The level of `metadata.version` from which registrations report that a broker is shutting down (KIP-841).
const SHUTDOWN_STATE_FROM: i16 = 7;

/// The level of `metadata.version` from which registrations tell brokers with ZooKeeper apart (KIP-866).
const MIGRATION_FROM: i16 = 8;

/// The level of `metadata.version` from which the metadata contains the directories of replicas (KIP-858).
const DIRECTORIES_FROM: i16 = 17;

/// The level of `metadata.version` from which tools can address controllers directly.
const DESCRIBED_CONTROLLERS_FROM: i16 = 15;

/// The level of `metadata.version` from which the metadata may contain delegation tokens.
const DELEGATION_TOKENS_FROM: i16 = 14;

/// The level of `metadata.version` from which the host of an ACL may be a network in CIDR notation.
const CIDR_HOSTS_FROM: i16 = 32;

/// The level of `metadata.version` from which controllers can be unregistered.
const CONTROLLER_UNREGISTRATION_FROM: i16 = 33;

/// The levels of one feature that a node supports, both ends inclusive.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct FeatureRange {
    /// The lowest level.
    pub min: i16,
    /// The highest level.
    pub max: i16,
}

impl FeatureRange {
    /// Whether `level` is supported.
    #[must_use]
    pub fn contains(self, level: i16) -> bool {
        self.min <= level && level <= self.max
    }
}

/// Every feature that this release supports, by name. Any other feature is off (level 0) and cannot be enabled.
pub const SUPPORTED: [(&str, FeatureRange); 8] = [
    (METADATA_VERSION, metadata_versions::RANGE),
    (
        DOHLE_VERSION,
        FeatureRange {
            min: 0,
            max: BUCKET_GUARDS_FROM,
        },
    ),
    (ELIGIBLE_LEADER_REPLICAS, FeatureRange { min: 0, max: 1 }),
    (GROUP_VERSION, FeatureRange { min: 0, max: 1 }),
    (KRAFT_VERSION, FeatureRange { min: 0, max: 1 }),
    (SHARE_VERSION, FeatureRange { min: 0, max: 2 }),
    (STREAMS_VERSION, FeatureRange { min: 0, max: 1 }),
    (TRANSACTION_VERSION, FeatureRange { min: 0, max: 2 }),
];

/// The kinds of metadata records that a node can read beyond those of the first release, as a feature in its
/// registration. Level 1: ACLs, credentials, quotas and delegation tokens. Level 2: tiered topics. Clients never see
/// it.
pub const READABLE_RECORDS: (&str, FeatureRange) =
    ("dohle.readable.records", FeatureRange { min: 0, max: 2 });

/// Marks the registration of a broker that has a bucket for tiered topics. Version 0.4.0 expects the highest
/// level to be 3, and that need goes in 0.6.0.
pub const REMOTE_STORAGE: (&str, FeatureRange) =
    ("dohle.remote.storage", FeatureRange { min: 0, max: 3 });

/// Marks the registration of a broker that, as a leader, retains tombstones and transaction markers for followers that
/// are catching up.
pub const RETAINS_DELETES: (&str, FeatureRange) =
    ("dohle.retains.deletes", FeatureRange { min: 0, max: 1 });

/// Marks the registration of a broker that reports where its logs end while their partitions have no leader.
pub const REPORTS_LOGS: (&str, FeatureRange) =
    ("dohle.reports.logs", FeatureRange { min: 0, max: 1 });

/// Marks the registration of a node that enforces the rules for topics. Its highest level is the digest of the rules in
/// its file, so that nodes with other files can be told apart.
pub const TOPIC_RULES: &str = "dohle.topic.rules";

/// Marks the registration of a controller that was adopted from Apache Kafka and can still return to it. Its other
/// ranges are those of that Apache Kafka.
pub const WAY_BACK: (&str, FeatureRange) = ("dohle.way.back", FeatureRange { min: 0, max: 1 });

/// Marks the registration of a controller with [`WAY_BACK`] whose process is a broker, too. Such a broker cannot follow
/// Apache Kafka.
pub const COMBINED_NODE: (&str, FeatureRange) =
    ("dohle.combined.node", FeatureRange { min: 0, max: 1 });

/// The levels at which a new cluster starts, unless it is formatted with others. Existing clusters keep theirs.
pub const NEW_CLUSTER: [(&str, i16); 6] = new_cluster(METADATA_VERSION_LEVEL);

/// The levels at which a new cluster with this level of `metadata.version` starts.
#[must_use]
pub const fn new_cluster(metadata_version: i16) -> [(&'static str, i16); 6] {
    let eligible = if metadata_version >= ELIGIBLE_LEADER_REPLICAS_BY_DEFAULT_FROM {
        1
    } else {
        0
    };

    let group = if metadata_version >= GROUP_VERSION_1_BY_DEFAULT_FROM {
        1
    } else {
        0
    };

    let share = match metadata_version {
        ..SHARE_VERSION_1_BY_DEFAULT_FROM => 0,
        SHARE_VERSION_1_BY_DEFAULT_FROM..SHARE_VERSION_2_BY_DEFAULT_FROM => 1,
        _ => 2,
    };

    let streams = if metadata_version >= STREAMS_VERSION_1_BY_DEFAULT_FROM {
        1
    } else {
        0
    };

    let transaction = if metadata_version >= TRANSACTION_VERSION_2_BY_DEFAULT_FROM {
        2
    } else {
        0
    };

    [
        (METADATA_VERSION, metadata_version),
        (ELIGIBLE_LEADER_REPLICAS, eligible),
        (GROUP_VERSION, group),
        (SHARE_VERSION, share),
        (STREAMS_VERSION, streams),
        (TRANSACTION_VERSION, transaction),
    ]
}

/// Whether a static quorum has become dynamic, so that `controller.quorum.voters` no longer counts.
#[must_use]
pub fn has_upgraded_quorum(image: &Image) -> bool {
    image.feature_level(KRAFT_VERSION).is_some()
}

/// Whether the metadata may have Dohle's own record and settings.
#[must_use]
pub fn has_dohle_state(image: &Image) -> bool {
    image.feature_level(DOHLE_VERSION).is_some()
}

/// Whether the metadata may have mirrors and read-only topics.
#[must_use]
pub fn has_mirrors(image: &Image) -> bool {
    image.feature_level(DOHLE_VERSION) >= Some(MIRRORS_FROM)
}

/// Whether the metadata may have the bucket's token, and manifests may have unlisted segments.
#[must_use]
pub fn has_bucket_guards(image: &Image) -> bool {
    image.feature_level(DOHLE_VERSION) >= Some(BUCKET_GUARDS_FROM)
}

/// Whether share groups are enabled (KIP-932).
#[must_use]
pub fn has_share_groups(image: &Image) -> bool {
    image
        .feature_level(SHARE_VERSION)
        .is_some_and(|level| level >= 1)
}

/// Whether share groups can have dead-letter queues (KIP-1191).
#[must_use]
pub fn has_dead_letter_queues(image: &Image) -> bool {
    image
        .feature_level(SHARE_VERSION)
        .is_some_and(|level| level >= 2)
}

/// Whether streams groups are enabled (KIP-1071).
#[must_use]
pub fn has_streams_groups(image: &Image) -> bool {
    image
        .feature_level(STREAMS_VERSION)
        .is_some_and(|level| level >= 1)
}

/// Whether the metadata may contain delegation tokens.
#[must_use]
pub fn has_delegation_tokens(image: &Image) -> bool {
    has_metadata_version(image, DELEGATION_TOKENS_FROM)
}

/// Whether new ACLs can have a network in CIDR notation as their host. Stored ones hold at any level.
#[must_use]
pub fn has_cidr_hosts(image: &Image) -> bool {
    has_metadata_version(image, CIDR_HOSTS_FROM)
}

/// Whether controllers can be unregistered.
#[must_use]
pub fn can_unregister_controllers(image: &Image) -> bool {
    has_metadata_version(image, CONTROLLER_UNREGISTRATION_FROM)
}

/// Whether log directories can be cordoned (KIP-1066).
#[must_use]
pub fn can_cordon_directories(image: &Image) -> bool {
    has_metadata_version(image, CORDONED_DIRECTORIES_FROM)
}

/// Whether tools can address controllers directly (`--bootstrap-controller`, KIP-919).
#[must_use]
pub fn describes_controllers(image: &Image) -> bool {
    has_metadata_version(image, DESCRIBED_CONTROLLERS_FROM)
}

/// The version of `RegisterBrokerRecord` that Apache Kafka writes at the image's level of `metadata.version`.
#[must_use]
pub fn register_broker_version(image: &Image) -> i16 {
    version_at(
        image,
        &[
            SHUTDOWN_STATE_FROM,
            MIGRATION_FROM,
            DIRECTORIES_FROM,
            CORDONED_DIRECTORIES_FROM,
        ],
    )
}

/// The version of `PartitionRecord` that Apache Kafka writes at the image's level of `metadata.version`.
#[must_use]
pub fn partition_version(image: &Image) -> i16 {
    version_at(image, &[DIRECTORIES_FROM, ELIGIBLE_LEADER_REPLICAS_FROM])
}

/// The highest version of a record whose level has been reached. `from` lists the levels of the versions after 0.
fn version_at(image: &Image, from: &[i16]) -> i16 {
    from.iter()
        .map(|level| i16::from(has_metadata_version(image, *level)))
        .sum()
}

/// Whether `metadata.version` has at least this level. True for a new cluster until its level is known.
fn has_metadata_version(image: &Image, level: i16) -> bool {
    image
        .feature_level(METADATA_VERSION)
        .is_none_or(|current| current >= level)
}

/// The lowest level of `metadata.version` with which a feature can have a level, or `None` if any will do.
#[must_use]
pub fn required_metadata_version(feature: &str, level: i16) -> Option<i16> {
    (feature == ELIGIBLE_LEADER_REPLICAS && level > 0).then_some(ELIGIBLE_LEADER_REPLICAS_FROM)
}

/// A level of a feature needs a higher `metadata.version`. The message is Kafka's.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error(
    "{feature} could not be set to {level} because it depends on {METADATA_VERSION} level {required}"
)]
pub struct DependencyError {
    feature: String,
    level: i16,
    required: i16,
}

/// Checks that `metadata.version` is high enough for another feature.
///
/// # Errors
/// If it is too low.
pub fn check_dependency(
    feature: &str,
    level: i16,
    metadata_version: i16,
) -> Result<(), DependencyError> {
    match required_metadata_version(feature, level) {
        Some(required) if metadata_version < required => Err(DependencyError {
            feature: feature.to_owned(),
            level,
            required,
        }),
        _ => Ok(()),
    }
}

/// The highest supported level of a feature up to `level`, at which a cluster of another release can continue. `None`
/// if there is none: `metadata.version` cannot be turned off.
#[must_use]
pub fn highest_supported(feature: &str, level: i16) -> Option<i16> {
    let range = SUPPORTED
        .iter()
        .find(|(name, _)| *name == feature)
        .map(|(_, range)| *range);
    let range = range.unwrap_or(FeatureRange { min: 0, max: 0 });
    (level >= range.min).then_some(level.min(range.max))
}

/// Whether a cluster may run with `feature` at `level`. Level 0 means off, which is not
/// possible for `metadata.version`.
#[must_use]
pub fn is_supported(feature: &str, level: i16) -> bool {
    match SUPPORTED.iter().find(|(name, _)| *name == feature) {
        Some((_, range)) => range.contains(level),
        None => level == 0,
    }
}
