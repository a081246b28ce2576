//! The sizes and rates of partitions, as their leaders report them with ReportLoad. A new controller waits for the next reports.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use dohle_metadata::Image;
use dohle_model::{BrokerId, PartitionIndex, TopicId};
use dohle_protocol::messages::report_load_request::PartitionLoad;
use dohle_protocol::messages::{ReportLoadRequest, ReportLoadResponse};

use super::PartitionKey;
use crate::registration::check_epoch;

/// An older report says nothing about the present.
const AGE_MAX: Duration = Duration::from_secs(180);

/// The last report of each broker, with its time. Cheap to clone.
#[derive(Clone, Debug, Default)]
pub struct LoadReports(BTreeMap<BrokerId, (Duration, Arc<[PartitionLoad]>)>);

impl LoadReports {
    pub(crate) fn add(&mut self, image: &Image, request: &ReportLoadRequest, now: Duration) -> ReportLoadResponse {
        match check_epoch(image, BrokerId(request.broker_id), request.broker_epoch) {
            Ok(broker) => {
                self.0.insert(broker.id, (now, request.partitions.as_slice().into()));
                ReportLoadResponse::default()
            }
            Err(error) => ReportLoadResponse { error_code: error.code() },
        }
    }

    /// Those that are recent.
    pub(crate) fn recent(&self, now: Duration) -> Self {
        let recent = self.0.iter().filter(|(_, (at, _))| now < *at + AGE_MAX);
        Self(recent.map(|(broker, report)| (*broker, report.clone())).collect())
    }

    /// The active brokers without a report.
    pub(super) fn missing(&self, image: &Image) -> Vec<i32> {
        let silent = image.brokers().filter(|broker| broker.is_active() && !self.0.contains_key(&broker.id));
        silent.map(|broker| broker.id.0).collect()
    }

    /// The newest values of each partition. Empty unless all active brokers have reported, or the others would seem to have no load.
    pub(super) fn by_partition(&self, image: &Image) -> BTreeMap<PartitionKey, &PartitionLoad> {
        let mut reports: Vec<_> = self.0.values().filter(|_| self.missing(image).is_empty()).collect();
        reports.sort_by_key(|(at, _)| *at);
        let loads = reports.into_iter().flat_map(|(_, loads)| loads.iter());
        loads.map(|load| ((TopicId(load.topic_id), PartitionIndex(load.partition_index)), load)).collect()
    }
}
