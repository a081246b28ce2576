//! The identity of a quorum's founding, which tells two histories of one cluster id apart.
//!
//! Empty controllers may found a cluster again under its old id, and `dohle recover` rebuilds a quorum while its lost
//! voters may return. The terms and offsets of such histories can coincide, so nodes compare their foundings before
//! they exchange anything else.
//!
//! The identity is part of the metadata, so that a quorum agrees on it. It is a setting of a broker id that no node
//! has, at every level of `dohle.version`: voters of earlier releases have to replicate it.

use std::fmt;

use dohle_model::{BrokerId, LeaderEpoch, PartitionIndex, TopicId, Uuid};
use dohle_protocol::records::metadata::{ConfigRecord, MetadataRecord};

use crate::{ConfigResource, Image, PartitionImage, TopicImage};

/// The resource whose only setting is the founding.
pub const FOUNDING_RESOURCE: ConfigResource = ConfigResource::Broker(Some(BrokerId(i32::MAX - 1)));
const SETTING: &str = "quorum.founding";

/// One founding of a quorum.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Founding {
    /// A random id.
    pub id: Uuid,
    /// How the quorum got this identity.
    pub kind: FoundingKind,
}

/// How a quorum got its identity.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum FoundingKind {
    /// The first metadata of the quorum had the identity.
    New,
    /// An earlier release or Apache Kafka has founded the quorum, so a node may have its metadata without the identity.
    Late,
    /// `dohle recover` has made the quorum from the metadata of another quorum.
    Rebuilt(Rebuild),
}

/// Where the history of a rebuilt quorum begins.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Rebuild {
    /// The id of the cluster's first founding. Zero if the surviving metadata had none.
    pub origin: Uuid,
    /// The first offset of the metadata. The offsets of earlier quorums are lower.
    pub offset: i64,
    /// The leader epoch of each partition until its first election. The epochs of earlier quorums are lower.
    pub leader_epoch: LeaderEpoch,
}

impl Founding {
    /// Where the history of the quorum begins. `None` unless the quorum was rebuilt.
    #[must_use]
    pub fn rebuild(self) -> Option<Rebuild> {
        match self.kind {
            FoundingKind::Rebuilt(rebuild) => Some(rebuild),
            FoundingKind::New | FoundingKind::Late => None,
        }
    }

    /// The id of the cluster's first founding.
    #[must_use]
    pub fn origin(self) -> Uuid {
        self.rebuild().map_or(self.id, |rebuild| rebuild.origin)
    }

    /// Converts between the id in the folders of stray partitions and that of the topic which is restored from them,
    /// if the former is still in use. This way brokers find the folders without any further record.
    #[must_use]
    pub fn restored_topic_id(self, id: TopicId) -> TopicId {
        TopicId(Uuid(std::array::from_fn(|at| id.0.0[at] ^ self.id.0[at])))
    }

    /// The record that stores the founding.
    #[must_use]
    pub fn to_record(self) -> MetadataRecord {
        let (resource_type, resource_name) = FOUNDING_RESOURCE.type_and_name();
        ConfigRecord {
            resource_type,
            resource_name,
            name: SETTING.to_owned(),
            value: Some(self.to_string()),
        }
        .into()
    }

    /// Reads the form that is displayed. `None` for any other text.
    #[must_use]
    pub fn parse(text: &str) -> Option<Self> {
        let words: Vec<&str> = text.split_whitespace().collect();
        let kind = match *words.get(1..)? {
            [] => FoundingKind::New,
            ["late"] => FoundingKind::Late,
            ["rebuilt", origin, offset, epoch] => FoundingKind::Rebuilt(Rebuild {
                origin: origin.parse().ok()?,
                offset: offset.parse().ok()?,
                leader_epoch: LeaderEpoch(epoch.parse().ok()?),
            }),
            _ => return None,
        };

        Some(Self {
            id: words[0].parse().ok()?,
            kind,
        })
    }
}

/// The form in the metadata, in files and in messages, which must not change.
impl fmt::Display for Founding {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self.kind {
            FoundingKind::New => write!(f, "{}", self.id),
            FoundingKind::Late => write!(f, "{} late", self.id),
            FoundingKind::Rebuilt(Rebuild {
                origin,
                offset,
                leader_epoch,
            }) => {
                write!(f, "{} rebuilt {origin} {offset} {leader_epoch}", self.id)
            }
        }
    }
}

/// What a node knows of a founding.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum FoundingState {
    /// The node does not report its founding, because it runs an earlier release or Apache Kafka.
    Unreported,
    /// The node has no committed metadata.
    Empty,
    /// The node has metadata without an identity.
    Unnamed,
    /// The node has metadata of this founding.
    Named(Founding),
}

impl FoundingState {
    /// Reads the field `Founding` of a message.
    #[must_use]
    pub fn from_field(field: Option<&str>) -> Self {
        match field {
            Some("empty") => Self::Empty,
            Some("unnamed") => Self::Unnamed,
            other => other
                .and_then(Founding::parse)
                .map_or(Self::Unreported, Self::Named),
        }
    }

    /// The field `Founding` of a message.
    #[must_use]
    pub fn to_field(self) -> Option<String> {
        match self {
            Self::Unreported => None,
            Self::Empty => Some("empty".to_owned()),
            Self::Unnamed => Some("unnamed".to_owned()),
            Self::Named(founding) => Some(founding.to_string()),
        }
    }

    /// Whether the node is known to have committed metadata.
    #[must_use]
    pub fn has_metadata(self) -> bool {
        matches!(self, Self::Unnamed | Self::Named(_))
    }

    /// Whether two nodes are known to have different histories.
    #[must_use]
    pub fn conflicts_with(self, other: Self) -> bool {
        match (self, other) {
            (Self::Named(one), Self::Named(other)) => one.id != other.id,
            (Self::Named(named), Self::Unnamed) | (Self::Unnamed, Self::Named(named)) => {
                named.kind != FoundingKind::Late
            }
            // The lost voters may return with the release that they ran.
            (Self::Named(named), Self::Unreported) | (Self::Unreported, Self::Named(named)) => {
                named.rebuild().is_some()
            }
            _ => false,
        }
    }

    /// Whether this quorum was rebuilt to replace that of `earlier`.
    #[must_use]
    pub fn replaces(self, earlier: Self) -> bool {
        let Self::Named(Founding {
            kind: FoundingKind::Rebuilt(rebuild),
            ..
        }) = self
        else {
            return false;
        };

        match earlier {
            Self::Named(earlier) => {
                let is_same_cluster = rebuild.origin == earlier.origin()
                    || (rebuild.origin.is_zero() && earlier.kind == FoundingKind::Late);
                is_same_cluster
                    && earlier
                        .rebuild()
                        .is_none_or(|earlier| earlier.offset < rebuild.offset)
            }
            Self::Unnamed => true,
            Self::Unreported | Self::Empty => false,
        }
    }
}

/// Completes "the controller has".
impl fmt::Display for FoundingState {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Unreported => f.write_str("an earlier release"),
            Self::Empty => f.write_str("no metadata"),
            Self::Unnamed => f.write_str("a founding without an id"),
            Self::Named(founding) if founding.rebuild().is_some() => {
                write!(f, "the rebuilt founding {}", founding.id)
            }
            Self::Named(founding) => write!(f, "the founding {}", founding.id),
        }
    }
}

impl Image {
    /// The last rebuild of the quorum, if `topic` is older. The former quorum may then have given the topic partitions
    /// that this metadata lacks.
    #[must_use]
    pub fn rebuild_after(&self, topic: &TopicImage) -> Option<Rebuild> {
        let rebuild = self.founding()?.rebuild()?;
        let first = topic.partition(PartitionIndex(0))?;
        (first.leader_epoch >= rebuild.leader_epoch).then_some(rebuild)
    }

    /// The founding of the quorum. `None` until a controller of this release has been active.
    #[must_use]
    pub fn founding(&self) -> Option<Founding> {
        Founding::parse(self.configs.get(&FOUNDING_RESOURCE)?.get(SETTING)?)
    }

    /// What a node with this metadata knows of a founding.
    #[must_use]
    pub fn founding_state(&self) -> FoundingState {
        match self.founding() {
            Some(founding) => FoundingState::Named(founding),
            None if self.is_empty() => FoundingState::Empty,
            None => FoundingState::Unnamed,
        }
    }

    /// Whether a partition has had no leader since the quorum was rebuilt, or since it was restored. Its
    /// `last_known_elr` then has all replicas that may have records.
    #[must_use]
    pub fn awaits_first_election(&self, partition: &PartitionImage) -> bool {
        partition.leader.is_none()
            && self
                .founding()
                .and_then(Founding::rebuild)
                .is_some_and(|it| it.leader_epoch == partition.leader_epoch)
    }
}

#[cfg(test)]
mod tests {
    use super::FoundingState::{Empty, Named, Unnamed, Unreported};
    use super::*;

    fn founding(id: u8, kind: FoundingKind) -> FoundingState {
        Named(Founding {
            id: Uuid([id; 16]),
            kind,
        })
    }

    fn rebuilt(id: u8, origin: u8, offset: i64) -> FoundingState {
        let rebuild = Rebuild {
            origin: Uuid([origin; 16]),
            offset,
            leader_epoch: LeaderEpoch(7),
        };
        founding(id, FoundingKind::Rebuilt(rebuild))
    }

    #[test]
    fn states_are_read_again() {
        let named = [
            founding(1, FoundingKind::New),
            founding(2, FoundingKind::Late),
            rebuilt(3, 0, 1 << 40),
        ];

        for state in [Unreported, Empty, Unnamed].into_iter().chain(named) {
            assert_eq!(
                FoundingState::from_field(state.to_field().as_deref()),
                state
            );
        }

        assert_eq!(FoundingState::from_field(Some("")), Unreported);
    }

    #[test]
    fn peers_without_an_identity_conflict_only_where_they_would_have_it() {
        let states = [
            founding(1, FoundingKind::Late),
            founding(2, FoundingKind::New),
            rebuilt(3, 1, 10),
        ];
        assert_eq!(
            states.map(|it| it.conflicts_with(Empty)),
            [false, false, false]
        );
        assert_eq!(
            states.map(|it| it.conflicts_with(Unreported)),
            [false, false, true]
        );
        assert_eq!(
            states.map(|it| Unnamed.conflicts_with(it)),
            [false, true, true]
        );
        assert_eq!(
            states.map(|it| it.conflicts_with(states[0])),
            [false, true, true]
        );
    }

    #[test]
    fn only_a_later_rebuild_of_the_same_cluster_replaces_a_quorum() {
        let first = founding(1, FoundingKind::New);
        let second = rebuilt(2, 1, 10);
        assert!(
            second.replaces(first)
                && rebuilt(3, 1, 20).replaces(second)
                && second.replaces(Unnamed)
        );
        assert!(
            !first.replaces(second)
                && !second.replaces(second)
                && !rebuilt(4, 1, 5).replaces(second)
        );
        assert!(
            !rebuilt(5, 9, 30).replaces(first),
            "it was rebuilt from a cluster that empty nodes had founded"
        );
    }
}
