//! Why replicas are out of sync, which only Dohle's brokers report. The leader knows how far a replica is behind, and
//! the replica's own broker knows what holds it back.

use std::collections::BTreeMap;
use std::fmt;
use std::time::Duration;

pub use dohle_protocol::OutOfSyncCause;
use dohle_protocol::messages::describe_out_of_sync_replicas_response::ReplicaEntry;
use dohle_protocol::messages::{
    DescribeOutOfSyncReplicasRequest, DescribeOutOfSyncReplicasResponse,
};

use super::own_apis::time_in;
use super::{Admin, UnansweredBrokers, counted, rounded_time};
use crate::errors::ClientError;
use crate::fetcher::PartitionName;

/// The replicas that are not in the ISR of their partitions.
#[derive(Clone, Debug, Default)]
pub struct OutOfSyncReplicas {
    /// The replicas, ordered by partition and broker.
    pub replicas: Vec<OutOfSyncReplica>,
    /// The number of further replicas, which did not fit into the responses.
    pub omitted: usize,
    /// The brokers whose knowledge is missing.
    pub unanswered: UnansweredBrokers,
}

/// A replica that is not in the ISR. It is displayed as a sentence with the cause and the distance.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct OutOfSyncReplica {
    /// The partition.
    pub partition: PartitionName,
    /// The broker of the replica.
    pub broker: i32,
    /// The broker that leads the partition.
    pub leader: Option<i32>,
    /// Whether a reassignment is adding the replica, so that it has never been in sync.
    pub is_being_added: bool,
    /// Why the replica is out of sync.
    pub cause: OutOfSyncCause,
    /// The broker's own error message. Needs Describe on the cluster.
    pub detail: Option<String>,
    /// The number of offsets that the replica lacks. `None` if it has not fetched from this leader.
    pub records_behind: Option<u64>,
    /// The time since the replica last had all records. `None` if it never had them under this leader.
    pub since_caught_up: Option<Duration>,
    /// The time since the replica's last fetch. `None` if it has not fetched from this leader.
    pub since_fetch: Option<Duration>,
}

impl OutOfSyncReplica {
    /// The cause in words, such as "broker 3 is down".
    #[must_use]
    pub fn reason(&self) -> String {
        let broker = self.broker;
        let reason = match self.cause {
            OutOfSyncCause::Unknown => "the cause is not known".to_owned(),
            OutOfSyncCause::BrokerDown => format!("broker {broker} is down"),
            OutOfSyncCause::BrokerShuttingDown => format!("broker {broker} is shutting down"),
            OutOfSyncCause::DirectoryOffline => {
                format!("its log directory on broker {broker} has failed")
            }
            OutOfSyncCause::FilesLost => {
                format!("its files on broker {broker} are missing or damaged")
            }
            OutOfSyncCause::DiskFull => format!("the disk of broker {broker} is almost full"),
            OutOfSyncCause::DiskBusy => format!("it waits for the disk of broker {broker}"),
            OutOfSyncCause::NoLeader => "the partition has no leader".to_owned(),
            OutOfSyncCause::LeaderUnreachable => format!("broker {broker} cannot reach the leader"),
            OutOfSyncCause::FetchFails => "its fetches fail".to_owned(),
            OutOfSyncCause::Throttled => "its replication is throttled".to_owned(),
            OutOfSyncCause::NotFetching => match self.since_fetch {
                Some(time) => format!("it has not fetched for {}", rounded_time(time)),
                None => "it has not fetched from this leader".to_owned(),
            },
            OutOfSyncCause::CatchingUp if self.is_being_added => {
                "a reassignment is copying it".to_owned()
            }
            OutOfSyncCause::CatchingUp => "it is catching up".to_owned(),
            OutOfSyncCause::Joining => "it has caught up, and waits for the controller".to_owned(),
        };

        match &self.detail {
            Some(detail) => format!("{reason} ({detail})"),
            None => reason,
        }
    }

    /// What an operator can do, in whole sentences.
    #[must_use]
    pub fn advice(&self) -> &'static str {
        match self.cause {
            OutOfSyncCause::Unknown | OutOfSyncCause::NotFetching | OutOfSyncCause::FetchFails => {
                "Read the log of the replica's broker."
            }
            OutOfSyncCause::BrokerDown => {
                "Start the broker, or move its replicas with kafka-reassign-partitions."
            }
            OutOfSyncCause::BrokerShuttingDown => "Start the broker again once it has stopped.",
            OutOfSyncCause::DirectoryOffline => {
                "Repair or replace the disk, and restart the broker."
            }
            OutOfSyncCause::FilesLost => {
                "Read the log of the replica's broker, which names the file, and restart it."
            }
            OutOfSyncCause::DiskFull => {
                "Enlarge the disk, lower the retention of large topics, or move replicas away."
            }
            OutOfSyncCause::DiskBusy => "If this lasts, check the load and the health of the disk.",
            OutOfSyncCause::NoLeader => "Start a broker that was in sync last.",
            OutOfSyncCause::LeaderUnreachable => {
                "Check the network, the advertised address and the credentials of the inter-broker listener."
            }
            OutOfSyncCause::Throttled => {
                "Wait, or raise leader.replication.throttled.rate and follower.replication.throttled.rate."
            }
            OutOfSyncCause::CatchingUp => {
                "Wait. If the distance does not shrink, raise num.replica.fetchers."
            }
            OutOfSyncCause::Joining => "If this lasts, check that a controller is active.",
        }
    }
}

impl fmt::Display for OutOfSyncReplica {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.reason())?;

        if let Some(records) = self.records_behind {
            write!(f, "; it is {} behind", counted(records, "record"))?;
        }

        match self.since_caught_up {
            Some(time) if self.cause != OutOfSyncCause::Joining => {
                write!(f, "; it was last caught up {} ago", rounded_time(time))
            }
            _ => Ok(()),
        }
    }
}

impl Admin {
    /// The replicas of a topic that are out of sync, or with `None` those of all topics that the client may describe.
    pub async fn describe_out_of_sync_replicas(
        &self,
        topic: Option<&str>,
    ) -> Result<OutOfSyncReplicas, ClientError> {
        let request = DescribeOutOfSyncReplicasRequest {
            topic_name: topic.map(str::to_owned),
        };
        let (responses, unanswered) = self
            .ask_all_brokers("describeOutOfSyncReplicas", &request, |it| it.error_code)
            .await?;
        let omitted = responses
            .iter()
            .map(|(_, it)| usize::try_from(it.omitted_replicas).unwrap_or(0))
            .sum();

        Ok(OutOfSyncReplicas {
            replicas: merge(responses),
            omitted,
            unanswered,
        })
    }
}

/// Joins what leaders say with what the replicas' own brokers say.
fn merge(responses: Vec<(i32, DescribeOutOfSyncReplicasResponse)>) -> Vec<OutOfSyncReplica> {
    let entries = responses
        .into_iter()
        .flat_map(|(id, it)| it.replicas.into_iter().map(move |entry| (id, entry)));
    let (own, of_leaders): (Vec<_>, Vec<_>) =
        entries.partition(|(id, entry)| *id == entry.broker_id);

    let mut replicas = BTreeMap::new();
    for (_, entry) in of_leaders {
        let replica = replica(entry);
        replicas.insert((replica.partition.clone(), replica.broker), replica);
    }

    for (_, entry) in own {
        let own = replica(entry);
        let known = replicas
            .entry((own.partition.clone(), own.broker))
            .or_insert_with(|| own.clone());
        let explains_more = match own.cause {
            OutOfSyncCause::Unknown => false,
            // Every replica waits for its disk at times. That is the cause only if the leader misses its fetches.
            OutOfSyncCause::DiskBusy => known.cause == OutOfSyncCause::NotFetching,
            _ => true,
        };

        if explains_more {
            known.cause = own.cause;
            known.detail = own.detail;
        }
    }

    replicas.into_values().collect()
}

fn replica(entry: ReplicaEntry) -> OutOfSyncReplica {
    OutOfSyncReplica {
        partition: (entry.topic_name, entry.partition_index),
        broker: entry.broker_id,
        leader: Some(entry.leader_id).filter(|id| *id >= 0),
        is_being_added: entry.is_being_added,
        cause: OutOfSyncCause::from_code(entry.cause),
        detail: entry.detail,
        records_behind: u64::try_from(entry.records_behind).ok(),
        since_caught_up: time_in(entry.since_caught_up_ms),
        since_fetch: time_in(entry.since_fetch_ms),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn replica_names_the_cause_and_its_leader_the_distance() {
        let explained = |of_leader: OutOfSyncCause, own: OutOfSyncCause, detail: Option<&str>| {
            let entry = |cause: OutOfSyncCause, detail: Option<&str>| ReplicaEntry {
                broker_id: 1,
                cause: cause.code(),
                detail: detail.map(str::to_owned),
                ..Default::default()
            };

            let response = |entry| DescribeOutOfSyncReplicasResponse {
                replicas: vec![entry],
                ..Default::default()
            };
            let of_leader = ReplicaEntry {
                records_behind: 7,
                since_caught_up_ms: 45_000,
                ..entry(of_leader, None)
            };
            let merged = merge(vec![
                (1, response(entry(own, detail))),
                (2, response(of_leader)),
            ]);

            merged
                .iter()
                .map(ToString::to_string)
                .collect::<Vec<_>>()
                .join("\n")
        };

        assert_eq!(
            explained(
                OutOfSyncCause::NotFetching,
                OutOfSyncCause::LeaderUnreachable,
                Some("refused")
            ),
            "broker 1 cannot reach the leader (refused); it is 7 records behind; it was last caught up 45 s ago"
        );
        assert!(
            explained(OutOfSyncCause::CatchingUp, OutOfSyncCause::Unknown, None)
                .starts_with("it is catching up;")
        );
        assert!(
            explained(OutOfSyncCause::CatchingUp, OutOfSyncCause::DiskBusy, None)
                .starts_with("it is catching")
        );
        assert!(
            explained(OutOfSyncCause::NotFetching, OutOfSyncCause::DiskBusy, None)
                .starts_with("it waits for")
        );
    }
}
