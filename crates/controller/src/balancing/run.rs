//! What automatic balancing is doing, as far as a later controller has to know it.
//!
//! It is stored as the configuration of a broker id that no node has. So every release can replay it, no node applies it, and no
//! request changes it. Brokers describe it with DescribeConfigs, from which the console shows it (`client/admin/balance/automatic.rs`).

use std::collections::BTreeMap;

use dohle_metadata::Image;
use dohle_metadata::config_resource_type::BROKER;
use dohle_model::{BrokerId, PartitionIndex, TopicId, Uuid};
use dohle_protocol::records::metadata::{ConfigRecord, MetadataRecord};

use super::{Move, PartitionKey};

const HOLDER: BrokerId = BrokerId(i32::MAX);
const TRIGGER: &str = "auto.balance.trigger";
const PLANNED: &str = "auto.balance.planned";
const TOTAL: &str = "auto.balance.total";
/// Followed by `TOPIC_ID.PARTITION`. The value is `POSITION:1,2,3>1,2,4`.
const NEXT: &str = "auto.balance.next.";
/// Followed by `TOPIC_ID.PARTITION`. The value is `1,2,3>1,2,4`.
const MOVE: &str = "auto.balance.move.";
/// Followed by `BROKER.PROPERTY`. The value is the rate.
const RATE: &str = "auto.balance.rate.";

/// Why the controller moves replicas.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Trigger {
    /// A broker has been away for `auto.balance.broker.absence.ms`.
    AbsentBroker,
    /// A broker has no replicas.
    NewBroker,
    /// An imbalance has lasted for `auto.balance.imbalance.duration.ms`.
    Imbalance,
}

impl Trigger {
    /// All of them.
    pub const ALL: [Self; 3] = [Self::AbsentBroker, Self::NewBroker, Self::Imbalance];

    /// Its name in logs, in metrics and in the metadata.
    #[must_use]
    pub fn name(self) -> &'static str {
        match self {
            Self::AbsentBroker => "absent-broker",
            Self::NewBroker => "new-broker",
            Self::Imbalance => "imbalance",
        }
    }
}

/// The stored state of automatic balancing.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct BalanceRun {
    /// The reason for the work in progress. `None` if there is none.
    pub trigger: Option<Trigger>,
    /// The number of planned moves that have not started.
    pub planned: usize,
    /// What the plan shows of itself.
    pub(super) outlook: Outlook,
    /// The moves whose replicas are throttled. Every other reassignment is a user's.
    pub(super) moves: BTreeMap<PartitionKey, Move>,
    /// The throttled rates that have to be removed again, by broker and property.
    pub(super) rates: BTreeMap<(BrokerId, String), String>,
}

/// The part of a plan that is stored only to be shown. A later controller plans again.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(super) struct Outlook {
    /// The number of moves that the plan began with.
    pub(super) total: usize,
    /// The first moves that have not started, each with its position in the plan.
    pub(super) next: BTreeMap<PartitionKey, (usize, Move)>,
}

impl BalanceRun {
    /// The stored state as names and values, if `broker` is the id that holds it and there is any.
    #[must_use]
    pub fn settings_of(image: &Image, broker: BrokerId) -> Option<BTreeMap<String, String>> {
        (broker == HOLDER).then(|| image.broker_overrides(Some(HOLDER))).filter(|stored| !stored.is_empty())
    }

    /// Reads the state.
    #[must_use]
    pub fn of(image: &Image) -> Self {
        let mut run = Self::default();
        for (name, value) in image.broker_overrides(Some(HOLDER)) {
            if name == TRIGGER {
                run.trigger = Trigger::ALL.into_iter().find(|trigger| trigger.name() == value);
            } else if name == PLANNED {
                run.planned = value.parse().unwrap_or(0);
            } else if name == TOTAL {
                run.outlook.total = value.parse().unwrap_or(0);
            } else if let Some((partition, (position, value))) = name.strip_prefix(NEXT).zip(value.split_once(':')) {
                let parsed = parse_move(partition, value).zip(position.parse().ok());
                run.outlook.next.extend(parsed.map(|((key, planned), position)| (key, (position, planned))));
            } else if let Some(partition) = name.strip_prefix(MOVE) {
                run.moves.extend(parse_move(partition, &value));
            } else if let Some((broker, property)) = name.strip_prefix(RATE).and_then(|rest| rest.split_once('.')) {
                run.rates.extend(broker.parse().ok().map(|id| ((BrokerId(id), property.to_owned()), value)));
            }
        }
        run
    }

    /// The number of partitions that are being copied.
    #[must_use]
    pub fn move_count(&self) -> usize {
        self.moves.len()
    }

    /// Whether partitions are moving, or are about to.
    pub(super) fn is_under_way(&self) -> bool {
        self.trigger.is_some() || !self.moves.is_empty()
    }

    /// Whether nothing is in progress, and nothing has to be cleaned up.
    #[must_use]
    pub fn is_empty(&self) -> bool {
        *self == Self::default()
    }

    /// The records that replace the stored state by this one.
    pub(super) fn records(&self, image: &Image) -> Vec<MetadataRecord> {
        let list = |brokers: &[BrokerId]| brokers.iter().map(ToString::to_string).collect::<Vec<_>>().join(",");
        let mut wanted = BTreeMap::new();
        wanted.extend(self.trigger.map(|trigger| (TRIGGER.to_owned(), trigger.name().to_owned())));
        wanted.extend((self.planned > 0).then(|| (PLANNED.to_owned(), self.planned.to_string())));
        for ((topic, index), Move { from, to }) in &self.moves {
            let name = format!("{MOVE}{:032x}.{index}", u128::from_be_bytes(topic.0.0));
            wanted.insert(name, format!("{}>{}", list(from), list(to)));
        }
        wanted.extend((self.outlook.total > 0).then(|| (TOTAL.to_owned(), self.outlook.total.to_string())));
        for ((topic, index), (position, Move { from, to })) in &self.outlook.next {
            let name = format!("{NEXT}{:032x}.{index}", u128::from_be_bytes(topic.0.0));
            wanted.insert(name, format!("{position}:{}>{}", list(from), list(to)));
        }
        for ((broker, property), rate) in &self.rates {
            wanted.insert(format!("{RATE}{broker}.{property}"), rate.clone());
        }
        let stored = image.broker_overrides(Some(HOLDER));
        let gone = stored.keys().filter(|name| !wanted.contains_key(*name)).map(|name| (name, None));
        let changed = wanted.iter().filter(|(name, value)| stored.get(*name) != Some(*value));
        let changed = changed.map(|(name, value)| (name, Some(value.clone())));
        gone.chain(changed).map(|(name, value)| broker_setting(HOLDER, name, value)).collect()
    }
}

pub(super) fn broker_setting(broker: BrokerId, name: &str, value: Option<String>) -> MetadataRecord {
    ConfigRecord { resource_type: BROKER, resource_name: broker.to_string(), name: name.to_owned(), value }.into()
}

fn parse_move(partition: &str, value: &str) -> Option<(PartitionKey, Move)> {
    let list = |text: &str| text.split(',').map(|id| id.parse().ok().map(BrokerId)).collect::<Option<Vec<_>>>();
    let ((topic, index), (from, to)) = (partition.split_once('.')?, value.split_once('>')?);
    let topic = TopicId(Uuid(u128::from_str_radix(topic, 16).ok()?.to_be_bytes()));
    Some(((topic, PartitionIndex(index.parse().ok()?)), Move { from: list(from)?, to: list(to)? }))
}
