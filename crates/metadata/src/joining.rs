//! What a cluster under Apache Kafka's controllers must be like for Dohle's nodes to join it.

use std::fmt;

use dohle_model::TopicName;

use crate::features::{self, METADATA_VERSION, READABLE_RECORDS};
use crate::{BrokerImage, Image, metadata_versions};

/// The lowest level of `metadata.version` under Kafka's controllers (`3.9-IV0`). Lower ones have other rules for
/// directories and epochs.
pub const METADATA_VERSION_MIN: i16 = 21;

/// The number of topics that an obstacle names.
const NAMED_MAX: usize = 10;

/// Something that keeps Dohle from joining.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Obstacle {
    /// What is in the way, as a sentence.
    pub problem: String,
    /// What the operator can do, as a sentence.
    pub remedy: String,
}

impl fmt::Display for Obstacle {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} {}", self.problem, self.remedy)
    }
}

/// Whether a broker has registered as one of Dohle's. Brokers of Dohle's first release, which cannot join, look like
/// Kafka's.
#[must_use]
pub fn is_dohle_broker(broker: &BrokerImage) -> bool {
    broker.features.contains_key(READABLE_RECORDS.0)
}

/// The obstacles among the finalized levels of features.
pub fn feature_obstacles<'a>(levels: impl Iterator<Item = (&'a str, i16)>) -> Vec<Obstacle> {
    let obstacle = |(name, level): (&str, i16)| {
        if name == METADATA_VERSION && level < METADATA_VERSION_MIN {
            let shown = metadata_versions::level_name(level)
                .map_or_else(|| level.to_string(), str::to_owned);
            return Some(Obstacle {
                problem: format!("{name} is {shown}, and Dohle joins from 3.9-IV0 on."),
                remedy: "Upgrade Kafka to 3.9 or later, and run `kafka-features.sh upgrade --metadata 3.9`.".to_owned(),
            });
        }

        let highest =
            features::highest_supported(name, level).filter(|highest| *highest < level)?;
        Some(Obstacle {
            problem: format!(
                "{name} is {level}, and this release of Dohle supports up to {highest}."
            ),
            remedy: format!(
                "Use a later release, or run `kafka-features.sh downgrade --feature {name}={highest}`."
            ),
        })
    };

    levels.filter_map(obstacle).collect()
}

/// Whether a topic keeps segments in remote storage (KIP-405).
#[must_use]
pub fn is_tiered(image: &Image, topic: &TopicName) -> bool {
    image
        .topic_override(topic, "remote.storage.enable")
        .is_some_and(|value| value.trim().eq_ignore_ascii_case("true"))
}

/// The obstacle that a broker's own tiered storage presents.
#[must_use]
pub fn remote_storage_obstacle() -> Obstacle {
    Obstacle {
        problem: "remote.log.storage.system.enable is true, but under Apache Kafka's controllers tiered topics have \
                  the layout of a plug-in, which Dohle cannot read or write."
            .to_owned(),
        remedy: "Set it to false until Dohle's controllers have taken over.".to_owned(),
    }
}

/// The obstacle that these tiered topics present, or `None` if there are none.
#[must_use]
pub fn tiering_obstacle(topics: &[&str]) -> Option<Obstacle> {
    let more = if topics.len() > NAMED_MAX {
        ", ..."
    } else {
        ""
    };

    let named = topics[..topics.len().min(NAMED_MAX)].join(", ");
    (!topics.is_empty()).then(|| Obstacle {
        problem: format!("Dohle cannot read the remote segments of Kafka's tiered topics: {named}{more}."),
        remedy: "Keep their replicas on Kafka's brokers, or turn tiering off with `kafka-configs.sh --alter --topic TOPIC \
                 --add-config remote.storage.enable=false,remote.log.delete.on.disable=true`, which deletes those segments."
            .to_owned(),
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    fn problems(name: &str, level: i16) -> Vec<String> {
        feature_obstacles([(name, level)].into_iter())
            .into_iter()
            .map(|obstacle| obstacle.problem)
            .collect()
    }

    #[test]
    fn levels_outside_the_supported_ranges_are_obstacles() {
        assert_eq!(
            problems(METADATA_VERSION, 20),
            ["metadata.version is 3.8-IV0, and Dohle joins from 3.9-IV0 on."]
        );
        assert_eq!(
            problems("group.version", 2),
            ["group.version is 2, and this release of Dohle supports up to 1."]
        );
        assert_eq!(problems("new.version", 1).len(), 1);

        for (name, level) in [
            (METADATA_VERSION, 21),
            ("share.version", 1),
            ("new.version", 0),
        ] {
            assert_eq!(problems(name, level), [""; 0]);
        }
    }
}
