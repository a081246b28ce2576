//! Everything that the clients of a cluster have observed. A request without a response may have been carried out or
//! not.

use std::collections::BTreeMap;
use std::fmt::{Display, Write as _};
use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;

use crate::model::{Model, Policy};
use crate::site::Partition;

/// The models of the partitions, which panic at the first contradiction. A running mirror shares them with its source.
#[derive(Default)]
pub(crate) struct History {
    models: Mutex<BTreeMap<Partition, Model>>,
    events: Mutex<String>,
}

impl History {
    pub(crate) fn add_topic(&self, topic: &'static str, partitions: i32, policy: Policy) {
        let partitions = (0..partitions).map(|index| (topic, index));
        self.models
            .lock()
            .extend(partitions.map(|partition| (partition, Model::new(partition, policy))));
    }

    pub(crate) fn partitions(&self) -> Vec<Partition> {
        self.models.lock().keys().copied().collect()
    }

    pub(crate) fn model<T>(&self, partition: Partition, act: impl FnOnce(&mut Model) -> T) -> T {
        act(self
            .models
            .lock()
            .get_mut(&partition)
            .unwrap_or_else(|| panic!("{partition:?} has no model")))
    }

    /// The history of a cluster that goes its own way with some of the partitions from now on.
    pub(crate) fn fork(&self, partitions: &[Partition]) -> Arc<Self> {
        let mut models = self.models.lock().clone();
        models.retain(|partition, _| partitions.contains(partition));
        Arc::new(Self {
            models: Mutex::new(models),
            events: Mutex::default(),
        })
    }

    /// Adds a line to the list of events, by which two runs are compared.
    pub(crate) fn note(&self, time: Duration, event: impl Display) {
        tracing::debug!("{event}");
        writeln!(self.events.lock(), "{:>8} ms  {event}", time.as_millis()).unwrap();
    }

    /// All events, one per line.
    pub(crate) fn events(&self) -> String {
        self.events.lock().clone()
    }

    /// The number of acknowledged records.
    pub(crate) fn acknowledged_count(&self) -> usize {
        self.models
            .lock()
            .values()
            .map(|model| model.acknowledged_offsets().count())
            .sum()
    }
}
