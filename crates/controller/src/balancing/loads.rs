//! The sizes and rates of partitions, as their leaders report them with ReportLoad. A new controller waits for the next
//! reports.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use dohle_metadata::Image;
use dohle_model::{BrokerId, PartitionIndex, TopicId};
use dohle_protocol::messages::report_load_request::PartitionLoad;
use dohle_protocol::messages::{ReportLoadRequest, ReportLoadResponse};

use super::PartitionKey;
use crate::registration::check_epoch;

/// The age from which a report says nothing about the present.
const AGE_MAX: Duration = Duration::from_secs(180);

/// The longest time from a measurement to the arrival of its report. A broker looks at its disks once a second, and
/// the report takes time to arrive.
const MEASURING_MAX: Duration = Duration::from_secs(2);

/// The last report of each broker. Cheap to clone.
#[derive(Clone, Debug, Default)]
pub struct LoadReports(BTreeMap<BrokerId, Report>);

#[derive(Clone, Debug)]
struct Report {
    at: Duration,
    partitions: Arc<[PartitionLoad]>,
    room_bytes: Option<u64>,
}

impl LoadReports {
    pub(crate) fn add(
        &mut self,
        image: &Image,
        request: &ReportLoadRequest,
        now: Duration,
    ) -> ReportLoadResponse {
        match check_epoch(image, BrokerId(request.broker_id), request.broker_epoch) {
            Ok(broker) => {
                let report = Report {
                    at: now,
                    partitions: request.partitions.as_slice().into(),
                    room_bytes: u64::try_from(request.room_bytes).ok(),
                };
                self.0.insert(broker.id, report);

                ReportLoadResponse::default()
            }
            Err(error) => ReportLoadResponse {
                error_code: error.code(),
            },
        }
    }

    /// The reports that are recent.
    pub(crate) fn recent(&self, now: Duration) -> Self {
        let recent = self
            .0
            .iter()
            .filter(|(_, report)| now < report.at + AGE_MAX)
            .map(|(broker, report)| (*broker, report.clone()));

        Self(recent.collect())
    }

    /// How many bytes of further replicas a broker may take, if it has reported that.
    pub(super) fn room_bytes(&self, broker: BrokerId) -> Option<u64> {
        self.0.get(&broker)?.room_bytes
    }

    /// Whether the room that a broker has reported may predate a time.
    pub(super) fn predates(&self, broker: BrokerId, time: Duration) -> bool {
        self.0
            .get(&broker)
            .is_some_and(|report| report.at < time + MEASURING_MAX)
    }

    /// The active brokers without a report.
    pub(super) fn missing(&self, image: &Image) -> Vec<i32> {
        let silent = image
            .brokers()
            .filter(|broker| broker.is_active() && !self.0.contains_key(&broker.id));
        silent.map(|broker| broker.id.0).collect()
    }

    /// The newest load of each partition. The partitions of a leader without a report are missing.
    pub(super) fn by_partition(&self) -> BTreeMap<PartitionKey, &PartitionLoad> {
        let mut reports: Vec<_> = self.0.values().collect();
        reports.sort_by_key(|report| report.at);

        let loads = reports
            .into_iter()
            .flat_map(|report| report.partitions.iter());
        loads
            .map(|load| {
                let key = (TopicId(load.topic_id), PartitionIndex(load.partition_index));
                (key, load)
            })
            .collect()
    }
}
