//! Records that replicas have had and lack, which only Dohle's brokers report.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;
use std::ops::Range;
use std::time::Duration;

use dohle_protocol::messages::describe_damage_response::DamageEntry;
use dohle_protocol::messages::{
    AcceptLossRequest, CheckReplicasRequest, DescribeDamageRequest, DescribeDamageResponse,
};

use super::findings::NAMED_MAX;
use super::own_apis::time_in;
use super::{Admin, Finding, UnansweredBrokers};
use crate::cluster::Route;
use crate::errors::ClientError;
use crate::fetcher::PartitionName;

/// What brokers know about damaged records, and about their checks.
#[derive(Clone, Debug, Default)]
pub struct ClusterDamage {
    /// The damaged records, ordered by partition, offset and broker.
    pub records: Vec<DamagedRecords>,
    /// The number of further ranges, which did not fit into the responses.
    pub omitted: usize,
    /// The replicas that are offline although their log directories work, each with its broker.
    pub offline: Vec<(PartitionName, i32)>,
    /// The topics of which brokers have partitions that the metadata of a rebuilt quorum lacks.
    pub stray_topics: BTreeSet<String>,
    /// The log directories whose disks are too slow for their load, each with its broker.
    pub slow_log_dirs: Vec<(i32, String)>,
    /// The checks of each broker that has answered, by broker id.
    pub brokers: BTreeMap<i32, BrokerChecks>,
}

/// The checks and repairs of one broker.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct BrokerChecks {
    /// The number of requested checks that have not ended.
    pub pending: usize,
    /// The time since the background check has last read all segments. `None` if it never has.
    pub last_check_age: Option<Duration>,
    /// The number of damaged segments that the broker has replaced since its start.
    pub repaired_segments: u64,
    /// The size of the records that the broker has removed from its logs, and keeps because they may be the last copy.
    pub set_aside_bytes: u64,
    /// By how much the broker's clock is ahead of most others, if that is so far that it is not trusted.
    pub clock_lead: Option<Duration>,
    /// By how much the broker's clock is behind most others, if it uses their time instead.
    pub clock_lag: Option<Duration>,
}

/// Consecutive records that one replica lacks. They are displayed with their place.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct DamagedRecords {
    /// The partition.
    pub partition: PartitionName,
    /// The broker of the replica.
    pub broker: i32,
    /// The records' offsets.
    pub offsets: Range<i64>,
    /// Whether none of the replicas that answer can provide the records.
    pub is_lost: bool,
    /// Whether the records were lost from the end of the log, so that other records get their offsets.
    pub is_reused: bool,
    /// The brokers with a replica that have not answered this one.
    pub absent_brokers: Vec<i32>,
    /// Why the repair has to wait, if it has to.
    pub obstacle: Option<String>,
}

impl DamagedRecords {
    fn new(broker: i32, entry: DamageEntry) -> Self {
        Self {
            partition: (entry.topic_name, entry.partition_index),
            broker,
            offsets: entry.start_offset..entry.end_offset,
            is_lost: entry.is_lost,
            is_reused: entry.is_reused,
            absent_brokers: entry.absent_broker_ids,
            obstacle: entry.obstacle,
        }
    }

    /// Whether all replicas are known to lack the records.
    #[must_use]
    pub fn is_lost_everywhere(&self) -> bool {
        self.is_lost && self.absent_brokers.is_empty()
    }
}

impl fmt::Display for DamagedRecords {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let (topic, index) = &self.partition;
        let last = self.offsets.end.saturating_sub(1);
        if last == self.offsets.start {
            write!(f, "offset {last}")?;
        } else {
            write!(f, "offsets {} to {last}", self.offsets.start)?;
        }

        write!(f, " of {topic}-{index} on broker {}", self.broker)?;

        if self.is_reused {
            return f.write_str(" (lost from the end of the log, which has gone on from there)");
        }

        if !self.absent_brokers.is_empty() {
            let ids: Vec<_> = self.absent_brokers.iter().map(i32::to_string).collect();
            return write!(
                f,
                " (no answer from the replica on broker {})",
                ids.join(", ")
            );
        }

        self.obstacle
            .as_ref()
            .map_or(Ok(()), |obstacle| write!(f, " ({obstacle})"))
    }
}

/// Names the first of many ranges of records.
pub(super) fn some_of(records: &[DamagedRecords]) -> String {
    let named: Vec<_> = records
        .iter()
        .take(NAMED_MAX)
        .map(ToString::to_string)
        .collect();

    let more = if records.len() > NAMED_MAX {
        ", ..."
    } else {
        ""
    };
    format!("{}{more}", named.join(", "))
}

impl ClusterDamage {
    pub(super) fn add(&mut self, broker: i32, response: DescribeDamageResponse) {
        let checks = BrokerChecks {
            pending: usize::try_from(response.pending_checks).unwrap_or(0),
            last_check_age: time_in(response.last_check_age_ms),
            repaired_segments: u64::try_from(response.repaired_segments).unwrap_or(0),
            set_aside_bytes: u64::try_from(response.set_aside_bytes).unwrap_or(0),
            clock_lead: time_in(response.clock_lead_ms),
            clock_lag: time_in(response.clock_lag_ms),
        };

        self.brokers.insert(broker, checks);
        self.offline.extend(
            response
                .offline_replicas
                .into_iter()
                .map(|it| ((it.topic_name, it.partition_index), broker)),
        );

        let slow = response.slow_log_dirs.into_iter();
        self.slow_log_dirs.extend(slow.map(|path| (broker, path)));

        self.stray_topics.extend(response.stray_topic_names);
        self.omitted += usize::try_from(response.omitted_entries).unwrap_or(0);
        self.records.extend(
            response
                .damage
                .into_iter()
                .map(|entry| DamagedRecords::new(broker, entry)),
        );

        self.records
            .sort_by(|a, b| (&a.partition, a.offsets.start).cmp(&(&b.partition, b.offsets.start)));
    }

    /// The time within which all these brokers have checked all their segments. `None` if one of them never has.
    #[must_use]
    pub fn last_check_age(&self) -> Option<Duration> {
        let ages: Option<Vec<_>> = self
            .brokers
            .values()
            .map(|checks| checks.last_check_age)
            .collect();
        ages?.into_iter().max()
    }

    /// The number of damaged segments that these brokers have replaced since their starts.
    #[must_use]
    pub fn repaired_segments(&self) -> u64 {
        self.brokers.values().fold(0, |sum, checks| {
            sum.saturating_add(checks.repaired_segments)
        })
    }

    /// What is wrong: lost records, damaged ones, offline replicas, clocks, slow disks and what was set aside.
    #[must_use]
    pub fn findings(&self) -> Vec<Finding> {
        let (lost, damaged): (Vec<_>, Vec<_>) = self
            .records
            .iter()
            .cloned()
            .partition(DamagedRecords::is_lost_everywhere);

        let mut findings = Vec::new();
        if !lost.is_empty() {
            findings.push(Finding::RecordsLost(lost));
        }
        if !damaged.is_empty() {
            findings.push(Finding::ReplicasDamaged(damaged));
        }
        if !self.offline.is_empty() {
            findings.push(Finding::ReplicasOffline(self.offline.clone()));
        }

        for (broker, checks) in &self.brokers {
            findings.extend(checks.clock_lead.map(|lead| Finding::ClockAhead {
                broker: *broker,
                lead,
            }));
            findings.extend(checks.clock_lag.map(|lag| Finding::ClockBehind {
                broker: *broker,
                lag,
            }));

            if let size_bytes @ 1.. = checks.set_aside_bytes {
                findings.push(Finding::RecordsSetAside {
                    broker: *broker,
                    size_bytes,
                });
            }
        }

        let slow = self.slow_log_dirs.iter().cloned();
        findings.extend(slow.map(|(broker, path)| Finding::DiskTooSlow { broker, path }));

        let strays = Vec::from_iter(self.stray_topics.iter().cloned());
        if !strays.is_empty() {
            findings.push(Finding::StrayTopics(strays));
        }

        findings
    }
}

impl Admin {
    /// Asks all brokers about their replicas of a topic. Also returns those that have not answered.
    pub async fn describe_damage(
        &self,
        topic: &str,
    ) -> Result<(ClusterDamage, UnansweredBrokers), ClientError> {
        let request = DescribeDamageRequest {
            topic_name: Some(topic.to_owned()),
        };
        let (responses, unanswered) = self
            .ask_all_brokers("describeDamage", &request, |it| it.error_code)
            .await?;

        let mut damage = ClusterDamage::default();
        responses
            .into_iter()
            .for_each(|(broker, response)| damage.add(broker, response));

        Ok((damage, unanswered))
    }

    /// Asks one broker about all its replicas. `None` for Apache Kafka and earlier releases, which notice no damage.
    pub(super) async fn damage_of(
        &self,
        broker: i32,
    ) -> Result<Option<DescribeDamageResponse>, ClientError> {
        let request = DescribeDamageRequest { topic_name: None };
        let cluster = self.cluster.operation("describeDamage");
        match cluster
            .ask(Route::Node(broker), &request, |it| {
                ClientError::check(it.error_code, None)
            })
            .await
        {
            Err(ClientError::Unsupported(_)) => Ok(None),
            answer => answer.map(Some),
        }
    }

    /// Has all brokers verify their replicas of a topic, or of one of its partitions. Returns the partitions whose
    /// check each broker has begun. [`Self::describe_damage`] reports when they end.
    pub async fn check_replicas(
        &self,
        topic: &str,
        partition: Option<i32>,
    ) -> Result<BTreeMap<i32, Vec<i32>>, ClientError> {
        let request = CheckReplicasRequest {
            topic_name: topic.to_owned(),
            partition_index: partition.unwrap_or(-1),
        };
        let (responses, _) = self
            .ask_all_brokers("checkReplicas", &request, |it| it.error_code)
            .await?;

        Ok(responses
            .into_iter()
            .map(|(broker, response)| (broker, response.partition_indexes))
            .collect())
    }

    /// Has the broker of a replica give up records that it reports as lost. With `ignores_absent`, it does so although
    /// other replicas have not answered.
    pub async fn accept_loss(
        &self,
        records: &DamagedRecords,
        ignores_absent: bool,
    ) -> Result<(), ClientError> {
        let request = AcceptLossRequest {
            topic_name: records.partition.0.clone(),
            partition_index: records.partition.1,
            start_offset: records.offsets.start,
            end_offset: records.offsets.end,
            ignores_absent,
        };

        let cluster = self.cluster.without_retries().operation("acceptLoss");
        let response = cluster.call(Route::Node(records.broker), &request).await?;
        ClientError::check(response.error_code, response.error_message.as_deref())
    }
}
