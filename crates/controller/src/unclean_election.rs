//! Ranks the replicas of a partition by their logs, for an unclean election (KIP-966).
//!
//! A controller has no account at brokers, so it cannot ask them. Each broker reports where its logs end for as long as
//! their partitions have no leader. Such a log does not change, so a report holds until the next election. This is soft
//! state of the active controller.

use std::cmp::Reverse;
use std::collections::BTreeMap;
use std::time::Duration;

use dohle_metadata::dohle_state::PartitionKey;
use dohle_metadata::features::REPORTS_LOGS;
use dohle_metadata::{BrokerImage, PartitionImage};
use dohle_model::{BrokerEpoch, BrokerId, LeaderEpoch, PartitionIndex, TopicId};
use dohle_protocol::messages::ReportLogsRequest;

use crate::decision::Context;
use crate::own_settings::duration;
use crate::partition_change::PartitionChange;
use crate::sessions::Sessions;

/// The time without a request for an election after which its wait starts again.
const FORGOTTEN_AFTER: Duration = Duration::from_secs(10);

/// What a replica has. A greater value is a better leader.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
enum ReplicaLog {
    /// The replica's broker cannot read the log.
    Offline,
    Empty,
    /// The replica's broker runs Apache Kafka, or has not reported in time.
    Unknown,
    Records {
        last_epoch: i32,
        end_offset: i64,
    },
}

/// The last report of one broker, with the leader epoch for which each log was reported.
#[derive(Debug)]
struct Report {
    broker_epoch: BrokerEpoch,
    logs: BTreeMap<PartitionKey, (LeaderEpoch, ReplicaLog)>,
}

/// An election that waits for a replica.
#[derive(Debug)]
struct Wait {
    leader_epoch: LeaderEpoch,
    since: Duration,
    last_attempt: Duration,
}

/// Whether a broker sends reports.
pub(crate) fn reports_logs(broker: &BrokerImage) -> bool {
    broker.features.contains_key(REPORTS_LOGS.0)
}

/// The reports of all brokers. Times are measured from a fixed point on a monotonic clock.
#[derive(Debug)]
pub(crate) struct ReplicaLogs {
    reports: BTreeMap<BrokerId, Report>,
    waits: BTreeMap<PartitionKey, Wait>,
    /// When each broker has registered with this controller.
    registered: BTreeMap<BrokerId, Duration>,
    /// When this controller has become active.
    activated: Duration,
}

impl ReplicaLogs {
    pub(crate) fn new(now: Duration) -> Self {
        Self {
            reports: BTreeMap::new(),
            waits: BTreeMap::new(),
            registered: BTreeMap::new(),
            activated: now,
        }
    }

    pub(crate) fn on_registration(&mut self, broker: BrokerId, now: Duration) {
        self.registered.insert(broker, now);
        self.reports.remove(&broker);
    }

    /// Replaces the last report of a broker.
    pub(crate) fn add(&mut self, request: &ReportLogsRequest, now: Duration) {
        self.waits
            .retain(|_, wait| now < wait.last_attempt + FORGOTTEN_AFTER);

        let logs = request.partitions.iter().map(|it| {
            let log = match it.log_end_offset {
                ..0 => ReplicaLog::Offline,
                0 => ReplicaLog::Empty,
                end_offset => ReplicaLog::Records {
                    last_epoch: it.last_record_epoch,
                    end_offset,
                },
            };

            (
                (TopicId(it.topic_id), PartitionIndex(it.partition_index)),
                (LeaderEpoch(it.current_leader_epoch), log),
            )
        });

        let report = Report {
            broker_epoch: BrokerEpoch(request.broker_epoch),
            logs: logs.collect(),
        };
        self.reports.insert(BrokerId(request.broker_id), report);
    }

    /// Returns the running replicas of a partition without a leader, beginning with the one that has the latest epoch
    /// and the most records. `change` is the election that is going to use them.
    ///
    /// # Errors
    /// The broker for which the election has to wait, because its log is not known yet, or is the best one and cannot
    /// lead yet. The wait ends after `unclean.election.wait.ms`.
    pub(crate) fn rank(
        &mut self,
        context: &Context<'_>,
        sessions: &Sessions,
        (key, change): (PartitionKey, &PartitionChange<'_>),
        now: Duration,
    ) -> Result<Vec<BrokerId>, BrokerId> {
        let partition = change.partition();
        let running = change
            .unclean_candidates()
            .filter_map(|id| context.image.broker(id));
        let running = running.filter(|broker| self.is_running(context, sessions, broker, now));
        let logs: Vec<_> = running
            .map(|broker| (broker.id, self.log_of(broker, key, partition)))
            .collect();
        let unreported = logs
            .iter()
            .find(|(_, log)| log.is_none())
            .map(|(id, _)| *id);

        let mut ranked: Vec<_> = logs
            .into_iter()
            .map(|(id, log)| (id, log.unwrap_or(ReplicaLog::Unknown)))
            .collect();

        // The last leader had the most records, so only its own report can show that another log is better.
        let last = ranked
            .iter()
            .find(|(id, _)| change.last_known_leader() == Some(*id))
            .copied();
        if last.is_some_and(|(_, log)| log == ReplicaLog::Offline) && !change.accepts_any_replica()
        {
            return Ok(Vec::new());
        }

        let presumed_best = last
            .filter(|(_, log)| *log == ReplicaLog::Unknown)
            .map(|(id, _)| id);
        ranked.retain(|(_, log)| *log != ReplicaLog::Offline);
        ranked.sort_by_key(|(id, log)| {
            (
                presumed_best != Some(*id),
                Reverse(*log),
                !change.may_lead(*id),
            )
        });

        let unready = ranked
            .first()
            .map(|(id, _)| *id)
            .filter(|id| !change.may_lead(*id));
        match unreported.or(unready) {
            Some(awaited) if self.may_wait(context, key, partition, now) => Err(awaited),
            _ => Ok(ranked.into_iter().map(|(id, _)| id).collect()),
        }
    }

    /// Whether a broker is active or starting. One that has had no time for a heartbeat to this controller may be.
    fn is_running(
        &self,
        context: &Context<'_>,
        sessions: &Sessions,
        broker: &BrokerImage,
        now: Duration,
    ) -> bool {
        let known_since = self
            .registered
            .get(&broker.id)
            .copied()
            .unwrap_or(self.activated);
        let interval = Duration::from_millis(
            context
                .config
                .broker_heartbeat_interval_ms
                .unsigned_abs()
                .into(),
        );

        let may_be_starting = reports_logs(broker) && now < known_since + interval;
        !broker.in_controlled_shutdown
            && (!broker.fenced
                || may_be_starting
                || sessions.is_valid(broker.id, broker.epoch, now))
    }

    /// The log of a replica as its broker has reported it. `None` while the report is due.
    fn log_of(
        &self,
        broker: &BrokerImage,
        key: PartitionKey,
        partition: &PartitionImage,
    ) -> Option<ReplicaLog> {
        if !reports_logs(broker) {
            return Some(ReplicaLog::Unknown);
        }

        let report = self
            .reports
            .get(&broker.id)
            .filter(|report| report.broker_epoch == broker.epoch)?;

        report
            .logs
            .get(&key)
            .filter(|(epoch, _)| *epoch == partition.leader_epoch)
            .map(|(_, log)| *log)
    }

    fn may_wait(
        &mut self,
        context: &Context<'_>,
        key: PartitionKey,
        partition: &PartitionImage,
        now: Duration,
    ) -> bool {
        let leader_epoch = partition.leader_epoch;
        let is_current =
            |it: &Wait| it.leader_epoch == leader_epoch && now < it.last_attempt + FORGOTTEN_AFTER;
        let since = self
            .waits
            .remove(&key)
            .filter(is_current)
            .map_or(now, |wait| wait.since);

        let wait = Wait {
            leader_epoch,
            since,
            last_attempt: now,
        };
        self.waits.insert(key, wait);

        now - since < duration(context.config, "unclean.election.wait.ms").unwrap_or_default()
    }
}
