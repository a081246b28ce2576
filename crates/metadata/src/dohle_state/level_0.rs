//! Dohle's own state in Kafka's records, for clusters without `dohle.version`. Earlier releases write and read these
//! forms, so they must not change, and new state does not get any.
//!
//! A feature whose lowest level is 0 is stored like any that is off, also by Apache Kafka's controllers. Clients never
//! see it.

use std::collections::BTreeMap;

use dohle_model::{BrokerId, PartitionIndex, TopicId, Uuid};
use dohle_protocol::records::metadata::register_controller_record::ControllerFeature;
use dohle_protocol::records::metadata::{ConfigRecord, MetadataRecord};

use super::StoppingProcess;
use super::balance_run::{BalanceRun, Move, PartitionKey, Trigger, changes};
use crate::config_resource_type::BROKER;
use crate::snapshot::controller_record;
use crate::{BrokerImage, ControllerImage, Image};

/// The feature with which a broker that has a memory limit registers. Its highest level is the budget for partitions in
/// MiB.
pub const PARTITION_BUDGET_FEATURE: &str = "dohle.partitions.mib";

/// The feature in the registration of a controller whose stop has been admitted.
const STOPPING: &str = "dohle.stopping";
/// The highest level of [`STOPPING`] if the process is only a controller, and if it is a broker as well.
const ALONE: i16 = 1;
const WITH_BROKER: i16 = 2;

/// The id, which no node has, whose settings are the run of automatic balancing. DescribeConfigs shows them at every
/// level.
pub const BALANCE_RUN_BROKER_ID: BrokerId = BrokerId(i32::MAX);
const TRIGGER: &str = "auto.balance.trigger";
const PLANNED: &str = "auto.balance.planned";
const TOTAL: &str = "auto.balance.total";
/// The prefix of a planned move, followed by `TOPIC_ID.PARTITION`. The value is `POSITION:1,2,3>1,2,4`.
const NEXT: &str = "auto.balance.next.";
/// The prefix of a running move, followed by `TOPIC_ID.PARTITION`. The value is `1,2,3>1,2,4`.
const MOVE: &str = "auto.balance.move.";
/// The prefix of a throttled rate, followed by `BROKER.PROPERTY`. The value is the rate.
const RATE: &str = "auto.balance.rate.";

pub(super) fn partition_budget_mib(broker: &BrokerImage) -> Option<u32> {
    u32::try_from(broker.features.get(PARTITION_BUDGET_FEATURE)?.max).ok()
}

pub(super) fn admitted_stop(controller: &ControllerImage) -> Option<StoppingProcess> {
    let is_combined = controller.features.get(STOPPING)?.max == WITH_BROKER;
    Some(if is_combined {
        StoppingProcess::Combined
    } else {
        StoppingProcess::Controller
    })
}

/// Repeats the registration of a controller, with [`STOPPING`].
pub(super) fn admitted_stop_record(
    controller: &ControllerImage,
    process: StoppingProcess,
) -> MetadataRecord {
    let mut record = controller_record(controller);
    record.features.push(ControllerFeature {
        name: STOPPING.to_owned(),
        min_supported_version: 0,
        max_supported_version: if process == StoppingProcess::Combined {
            WITH_BROKER
        } else {
            ALONE
        },
    });

    record.into()
}

pub(super) fn balance_run(image: &Image) -> BalanceRun {
    BalanceRun::from_settings(&image.broker_overrides(Some(BALANCE_RUN_BROKER_ID)))
}

pub(super) fn balance_run_records(image: &Image, run: &BalanceRun) -> Vec<MetadataRecord> {
    let stored = image.broker_overrides(Some(BALANCE_RUN_BROKER_ID));
    let wanted = run.to_settings();
    let record = |(name, value): (&String, Option<&String>)| ConfigRecord {
        resource_type: BROKER,
        resource_name: BALANCE_RUN_BROKER_ID.to_string(),
        name: name.clone(),
        value: value.cloned(),
    };

    changes(&stored, &wanted)
        .map(record)
        .map(MetadataRecord::from)
        .collect()
}

impl BalanceRun {
    /// Reads the settings of [`BALANCE_RUN_BROKER_ID`]. Other settings are no part of a run.
    #[must_use]
    pub fn from_settings(settings: &BTreeMap<String, String>) -> Self {
        let mut run = Self::default();
        for (name, value) in settings {
            if name == TRIGGER {
                run.trigger = Trigger::ALL
                    .into_iter()
                    .find(|trigger| trigger.name() == value);
            } else if name == PLANNED {
                run.planned = value.parse().unwrap_or(0);
            } else if name == TOTAL {
                run.preview.total = value.parse().unwrap_or(0);
            } else if let Some((partition, (position, value))) =
                name.strip_prefix(NEXT).zip(value.split_once(':'))
            {
                let parsed = parse_move(partition, value).zip(position.parse().ok());
                run.preview
                    .next
                    .extend(parsed.map(|((key, planned), position)| (key, (position, planned))));
            } else if let Some(partition) = name.strip_prefix(MOVE) {
                run.moves.extend(parse_move(partition, value));
            } else if let Some((broker, property)) = name
                .strip_prefix(RATE)
                .and_then(|rest| rest.split_once('.'))
            {
                let parsed = broker.parse().ok().zip(value.parse().ok());
                run.rates
                    .extend(parsed.map(|(id, rate)| ((BrokerId(id), property.to_owned()), rate)));
            }
        }

        run
    }

    /// The settings of [`BALANCE_RUN_BROKER_ID`]. An empty run has none.
    #[must_use]
    pub fn to_settings(&self) -> BTreeMap<String, String> {
        let list = |brokers: &[BrokerId]| {
            brokers
                .iter()
                .map(ToString::to_string)
                .collect::<Vec<_>>()
                .join(",")
        };

        let partition = |(topic, index): &PartitionKey| {
            format!("{:032x}.{index}", u128::from_be_bytes(topic.0.0))
        };
        let mut settings = BTreeMap::new();
        if let Some(trigger) = self.trigger {
            settings.insert(TRIGGER.to_owned(), trigger.name().to_owned());
        }
        if self.planned > 0 {
            settings.insert(PLANNED.to_owned(), self.planned.to_string());
        }
        if self.preview.total > 0 {
            settings.insert(TOTAL.to_owned(), self.preview.total.to_string());
        }

        for (key, Move { from, to }) in &self.moves {
            settings.insert(
                format!("{MOVE}{}", partition(key)),
                format!("{}>{}", list(from), list(to)),
            );
        }

        for (key, (position, Move { from, to })) in &self.preview.next {
            settings.insert(
                format!("{NEXT}{}", partition(key)),
                format!("{position}:{}>{}", list(from), list(to)),
            );
        }

        for ((broker, property), rate) in &self.rates {
            settings.insert(format!("{RATE}{broker}.{property}"), rate.to_string());
        }

        settings
    }
}

fn parse_move(partition: &str, value: &str) -> Option<(PartitionKey, Move)> {
    let list = |text: &str| {
        text.split(',')
            .map(|id| id.parse().ok().map(BrokerId))
            .collect::<Option<Vec<_>>>()
    };

    let (topic, index) = partition.split_once('.')?;
    let (from, to) = value.split_once('>')?;
    let topic = TopicId(Uuid(u128::from_str_radix(topic, 16).ok()?.to_be_bytes()));
    Some((
        (topic, PartitionIndex(index.parse().ok()?)),
        Move {
            from: list(from)?,
            to: list(to)?,
        },
    ))
}
