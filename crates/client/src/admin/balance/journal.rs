//! What a run of `dohle rebalance` or `dohle drain` has changed and must undo, and how far it has come.
//!
//! The journal lives in the cluster, so that a later run finds it from any machine, and the console can show it. It is
//! the list of metrics of a subscription that matches no client (KIP-714): that is the only free text which Apache
//! Kafka stores and returns with the permissions that throttling needs anyway, and without a topic whose replicas would
//! have to move, too.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt::Display;
use std::str::FromStr;

use dohle_config::JOURNAL_SUBSCRIPTION;
use dohle_model::BrokerId;
use dohle_protocol::ErrorCode;

use crate::admin::{Admin, ConfigResourceType, DescribeConfigsOptions, Execution, only};
use crate::errors::ClientError;
use crate::fetcher::PartitionName;

const ENTRIES: &str = "metrics";
/// This selector matches no client, because a port has no letters.
const NO_CLIENT: (&str, &str) = ("match", "client_source_port=none");

/// How much of a run is done.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Progress {
    /// The amount that is finished.
    pub done: u64,
    /// The amount that is planned.
    pub total: u64,
}

/// The throttled rates of a broker in bytes per second. `None` stands for a rate that is not set.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct ThrottleRates {
    /// The limit on sending: `leader.replication.throttled.rate`.
    pub leader: Option<u64>,
    /// The limit on receiving: `follower.replication.throttled.rate`.
    pub follower: Option<u64>,
    /// The limit on moves between disks: `replica.alter.log.dirs.io.max.bytes.per.second`.
    pub disks: Option<u64>,
}

/// The state of a run. A change is entered before it is made.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Journal {
    /// When the run began, in milliseconds since 1970. A run that takes over from another has a higher number.
    pub began_ms: i64,
    /// A random number, which tells runs apart that begin in the same millisecond.
    pub id: u64,
    /// The brokers that the run drains. Empty for `dohle rebalance`.
    pub draining: BTreeSet<BrokerId>,
    /// The number of the run's moves.
    pub moves: Progress,
    /// The bytes that the moves copy.
    pub bytes: Progress,
    /// The limits in bytes per second that the run and the runs before it have set, its own last.
    pub throttles: Vec<u64>,
    /// The rates that each broker had before the run set them.
    pub former_rates: BTreeMap<BrokerId, ThrottleRates>,
    /// The moves that may be under way.
    pub running: BTreeMap<PartitionName, JournalMove>,
}

/// A move that may be under way.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct JournalMove {
    /// The brokers that the partition had, the preferred leader first.
    pub from: Vec<BrokerId>,
    /// The brokers that the partition is to have.
    pub to: Vec<BrokerId>,
    /// The brokers that the run has added to the topic's throttled leaders.
    pub throttled_leaders: Vec<BrokerId>,
    /// The brokers that the run has added to the topic's throttled followers.
    pub throttled_followers: Vec<BrokerId>,
    /// The brokers on which the partition changes its disk.
    pub changing_disks: Vec<BrokerId>,
    /// The size of all copies.
    pub bytes: u64,
}

impl Journal {
    /// The command of the run, such as `dohle drain 4 5`.
    #[must_use]
    pub fn command(&self) -> String {
        match self.draining.is_empty() {
            true => "dohle rebalance".to_owned(),
            false => format!("dohle drain {}", joined(&self.draining).replace('+', " ")),
        }
    }

    /// The journal as text: entries with commas between them, whose fields are separated by slashes. No topic has
    /// either in its name.
    fn to_text(&self) -> String {
        let Self {
            began_ms,
            id,
            moves,
            bytes,
            ..
        } = self;

        let draining = joined(&self.draining);
        let throttles = joined(&self.throttles);
        let mut entries = vec![
            format!("run/{began_ms}/{id}/{draining}/{throttles}"),
            format!(
                "progress/{}/{}/{}/{}",
                moves.done, moves.total, bytes.done, bytes.total
            ),
        ];

        for (broker, rates) in &self.former_rates {
            entries.push(format!(
                "rates/{broker}/{}",
                [rates.leader, rates.follower, rates.disks]
                    .map(joined)
                    .join("/")
            ));
        }

        for ((topic, index), it) in &self.running {
            let brokers = [
                &it.from,
                &it.to,
                &it.throttled_leaders,
                &it.throttled_followers,
                &it.changing_disks,
            ];

            let brokers = brokers.map(joined).join("/");
            entries.push(format!("move/{topic}/{index}/{}/{brokers}", it.bytes));
        }

        entries.join(",")
    }

    fn from_text(text: &str) -> Option<Self> {
        let mut journal = Self::default();
        for entry in text.split(',') {
            match entry.trim().split('/').collect::<Vec<_>>()[..] {
                ["run", began_ms, id, draining, throttles] => {
                    journal.began_ms = began_ms.parse().ok()?;
                    journal.id = id.parse().ok()?;
                    journal.draining = brokers(draining)?.into_iter().collect();
                    journal.throttles = numbers(throttles)?;
                }
                ["progress", moves_done, moves, bytes_done, bytes] => {
                    journal.moves = Progress {
                        done: moves_done.parse().ok()?,
                        total: moves.parse().ok()?,
                    };
                    journal.bytes = Progress {
                        done: bytes_done.parse().ok()?,
                        total: bytes.parse().ok()?,
                    };
                }
                ["rates", broker, leader, follower, disks] => {
                    let rates = ThrottleRates {
                        leader: numbers(leader)?.pop(),
                        follower: numbers(follower)?.pop(),
                        disks: numbers(disks)?.pop(),
                    };
                    journal
                        .former_rates
                        .insert(BrokerId(broker.parse().ok()?), rates);
                }
                [
                    "move",
                    topic,
                    index,
                    bytes,
                    from,
                    to,
                    leaders,
                    followers,
                    disks,
                ] => {
                    let running = JournalMove {
                        from: brokers(from)?,
                        to: brokers(to)?,
                        throttled_leaders: brokers(leaders)?,
                        throttled_followers: brokers(followers)?,
                        changing_disks: brokers(disks)?,
                        bytes: bytes.parse().ok()?,
                    };

                    journal
                        .running
                        .insert((topic.to_owned(), index.parse().ok()?), running);
                }
                _ => return None,
            }
        }

        Some(journal)
    }
}

fn joined(numbers: impl IntoIterator<Item: Display>) -> String {
    numbers
        .into_iter()
        .map(|number| number.to_string())
        .collect::<Vec<_>>()
        .join("+")
}

fn numbers<T: FromStr>(field: &str) -> Option<Vec<T>> {
    field
        .split_terminator('+')
        .map(|number| number.parse().ok())
        .collect()
}

fn brokers(field: &str) -> Option<Vec<BrokerId>> {
    Some(numbers(field)?.into_iter().map(BrokerId).collect())
}

impl Admin {
    /// The journal of the run that is under way, or that has ended without cleaning up. Needs DescribeConfigs on the
    /// cluster. Fails with [`ClientError::Unsupported`] if the cluster cannot keep one, as before Kafka 3.7.
    pub async fn read_journal(&self) -> Result<Option<Journal>, ClientError> {
        let resource = ConfigResourceType::ClientMetrics.named(JOURNAL_SUBSCRIPTION);
        let entries = match only(
            self.describe_configs(&[resource], &DescribeConfigsOptions::default())
                .await,
        ) {
            Err(error)
                if matches!(
                    error.code(),
                    Some(ErrorCode::InvalidRequest | ErrorCode::UnsupportedVersion)
                ) =>
            {
                return Err(ClientError::Unsupported(error.message()));
            }
            described => described?,
        };

        let text = entries
            .into_iter()
            .find(|entry| entry.name == ENTRIES)
            .and_then(|entry| entry.value);
        let Some(text) = text.filter(|text| !text.is_empty()) else {
            return Ok(None);
        };

        let unreadable = format!(
            "The subscription {JOURNAL_SUBSCRIPTION} is no journal that this release can read. Use the release that has written it, or \
             delete it with kafka-client-metrics."
        );
        let journal = Journal::from_text(&text);

        journal
            .map(Some)
            .ok_or_else(|| ClientError::refused(ErrorCode::InvalidConfig.code(), Some(&unreadable)))
    }

    /// Replaces the journal, or deletes it. Needs AlterConfigs on the cluster.
    pub async fn write_journal(&self, journal: Option<&Journal>) -> Result<(), ClientError> {
        let changes = vec![
            (ENTRIES.to_owned(), journal.map(Journal::to_text)),
            (
                NO_CLIENT.0.to_owned(),
                journal.map(|_| NO_CLIENT.1.to_owned()),
            ),
        ];

        let changes = BTreeMap::from([(
            ConfigResourceType::ClientMetrics.named(JOURNAL_SUBSCRIPTION),
            changes,
        )]);

        only(
            self.incremental_alter_configs(&changes, Execution::Apply)
                .await,
        )
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn journal_is_read_as_it_was_written_and_other_text_is_refused() {
        let running = JournalMove {
            from: vec![BrokerId(1), BrokerId(3)],
            to: vec![BrokerId(2), BrokerId(1)],
            throttled_leaders: vec![BrokerId(1), BrokerId(3)],
            throttled_followers: vec![],
            changing_disks: vec![BrokerId(1)],
            bytes: 7,
        };

        let journal = Journal {
            began_ms: 5,
            id: 6,
            draining: [BrokerId(3)].into(),
            moves: Progress { done: 1, total: 2 },
            bytes: Progress { done: 3, total: 4 },
            throttles: vec![10, 20],
            former_rates: [(
                BrokerId(1),
                ThrottleRates {
                    follower: Some(9),
                    ..ThrottleRates::default()
                },
            )]
            .into(),
            running: [(("a.b-c".to_owned(), 0), running)].into(),
        };

        let text = "run/5/6/3/10+20,progress/1/2/3/4,rates/1//9/,move/a.b-c/0/7/1+3/2+1/1+3//1";
        assert_eq!(journal.to_text(), text);
        assert_eq!(Journal::from_text(text), Some(journal));
        assert_eq!(Journal::from_text("org.apache.kafka.producer."), None);
    }
}
