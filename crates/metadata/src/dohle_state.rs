//! The state of a cluster that Apache Kafka does not have: the run of automatic balancing, admitted stops, and the
//! brokers' memory for partitions.
//!
//! From `dohle.version` 1 on, `DohleStateRecord` changes it. Below that level, earlier releases and Apache Kafka may
//! replay the metadata, so the state is stored in Kafka's records (`level_0.rs`). Only this module knows the
//! difference. `docs/decisions/own-state.md` has both formats.

mod balance_run;
mod level_0;

use std::collections::BTreeMap;
use std::sync::Arc;

use dohle_model::BrokerId;
use dohle_protocol::records::metadata::dohle_state_record::{AdmittedStop, PartitionBudget};
use dohle_protocol::records::metadata::{DohleStateRecord, MetadataRecord, RegisterBrokerRecord};

pub use balance_run::{BalanceRun, Move, PartitionKey, PlanPreview, Trigger};
pub use level_0::{BALANCE_RUN_BROKER_ID, PARTITION_BUDGET_FEATURE};

use crate::features::has_dohle_state;
use crate::{ControllerImage, Image, Replay, ReplayError};

/// The process of a controller whose stop has been admitted.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum StoppingProcess {
    /// The process is only a controller.
    Controller,
    /// The process is a broker as well.
    Combined,
}

/// What `DohleStateRecord`s have set. The entry of a node ends with its registration.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct DohleState {
    balance_run: BalanceRun,
    admitted_stops: BTreeMap<i32, StoppingProcess>,
    partition_budgets_mib: BTreeMap<BrokerId, u32>,
}

impl DohleState {
    /// The record that creates this state from an empty one. `None` if it is empty.
    pub(crate) fn to_record(&self) -> Option<MetadataRecord> {
        let record = DohleStateRecord {
            admitted_stops: self
                .admitted_stops
                .iter()
                .map(|(id, process)| admitted_stop(*id, *process))
                .collect(),
            partition_budgets: self
                .partition_budgets_mib
                .iter()
                .map(|(id, mib)| partition_budget(*id, *mib))
                .collect(),
            ..self.balance_run.changes_since(&BalanceRun::default())
        };

        unless_empty(record)
    }
}

fn admitted_stop(controller_id: i32, process: StoppingProcess) -> AdmittedStop {
    AdmittedStop {
        controller_id,
        with_broker: process == StoppingProcess::Combined,
    }
}

fn partition_budget(broker: BrokerId, mib: u32) -> PartitionBudget {
    PartitionBudget {
        broker_id: broker.0,
        mebibytes: mib.cast_signed(),
    }
}

fn unless_empty(record: DohleStateRecord) -> Option<MetadataRecord> {
    (record != DohleStateRecord::default()).then(|| record.into())
}

impl Image {
    /// What automatic balancing is doing.
    #[must_use]
    pub fn balance_run(&self) -> BalanceRun {
        if has_dohle_state(self) {
            self.dohle_state.balance_run.clone()
        } else {
            level_0::balance_run(self)
        }
    }

    /// The process of a controller whose stop has been admitted, until its next process registers.
    #[must_use]
    pub fn admitted_stop(&self, controller_id: i32) -> Option<StoppingProcess> {
        if has_dohle_state(self) {
            self.dohle_state.admitted_stops.get(&controller_id).copied()
        } else {
            level_0::admitted_stop(self.controller(controller_id)?)
        }
    }

    /// The MiB that a registered broker has for topics and partitions. `None` if its memory has no limit.
    #[must_use]
    pub fn partition_budget_mib(&self, broker: BrokerId) -> Option<u32> {
        if has_dohle_state(self) {
            self.dohle_state.partition_budgets_mib.get(&broker).copied()
        } else {
            level_0::partition_budget_mib(self.broker(broker)?)
        }
    }
}

/// The records that replace the run of automatic balancing in `image` by `run`. They contain only the differences.
#[must_use]
pub fn balance_run_records(image: &Image, run: &BalanceRun) -> Vec<MetadataRecord> {
    if has_dohle_state(image) {
        Vec::from_iter(unless_empty(
            run.changes_since(&image.dohle_state.balance_run),
        ))
    } else {
        level_0::balance_run_records(image, run)
    }
}

/// The record that admits the stop of a registered controller.
#[must_use]
pub fn admitted_stop_record(
    image: &Image,
    controller: &ControllerImage,
    process: StoppingProcess,
) -> MetadataRecord {
    if has_dohle_state(image) {
        DohleStateRecord {
            admitted_stops: vec![admitted_stop(controller.id, process)],
            ..Default::default()
        }
        .into()
    } else {
        level_0::admitted_stop_record(controller, process)
    }
}

/// The records that register a broker. At every level, its request names its budget as [`PARTITION_BUDGET_FEATURE`].
#[must_use]
pub fn broker_registration_records(
    image: &Image,
    mut registration: RegisterBrokerRecord,
) -> Vec<MetadataRecord> {
    if !has_dohle_state(image) {
        return vec![registration.into()];
    }

    let broker = BrokerId(registration.broker_id);
    let named = registration
        .features
        .extract_if(.., |feature| feature.name == PARTITION_BUDGET_FEATURE);
    let mib = named
        .last()
        .and_then(|feature| u32::try_from(feature.max_supported_version).ok());
    let partition_budgets = Vec::from_iter(mib.map(|mib| partition_budget(broker, mib)));
    let budget = unless_empty(DohleStateRecord {
        partition_budgets,
        ..Default::default()
    });
    std::iter::once(registration.into()).chain(budget).collect()
}

/// The records that follow the one which raises `dohle.version` of `image` from 0. The marks in registrations stay
/// without effect until each node registers again.
#[must_use]
pub fn migration_records(image: &Image) -> Vec<MetadataRecord> {
    let stops = image
        .controllers()
        .filter_map(|it| Some((it.id, level_0::admitted_stop(it)?)));
    let budgets = image
        .brokers()
        .filter_map(|it| Some((it.id, level_0::partition_budget_mib(it)?)));
    let state = DohleState {
        balance_run: level_0::balance_run(image),
        admitted_stops: stops.collect(),
        partition_budgets_mib: budgets.collect(),
    };

    state
        .to_record()
        .into_iter()
        .chain(level_0::balance_run_records(image, &BalanceRun::default()))
        .collect()
}

impl Replay {
    pub(crate) fn change_dohle_state(
        &mut self,
        record: &DohleStateRecord,
    ) -> Result<(), ReplayError> {
        if !has_dohle_state(&self.to) {
            return Err(ReplayError::DohleVersion);
        }

        for stop in &record.admitted_stops {
            self.to
                .controller(stop.controller_id)
                .ok_or(impossible("AdmittedStops.ControllerId"))?;

            let process = if stop.with_broker {
                StoppingProcess::Combined
            } else {
                StoppingProcess::Controller
            };
            self.dohle_state()
                .admitted_stops
                .insert(stop.controller_id, process);
        }

        for budget in &record.partition_budgets {
            let broker = self
                .to
                .broker(BrokerId(budget.broker_id))
                .ok_or(impossible("PartitionBudgets.BrokerId"))?
                .id;
            let mib = u32::try_from(budget.mebibytes)
                .map_err(|_| impossible("PartitionBudgets.Mebibytes"))?;
            self.dohle_state().partition_budgets_mib.insert(broker, mib);
        }

        self.dohle_state().balance_run.apply(record)
    }

    /// Forgets the partition budget of a broker. To be called when the registration of a broker is replaced or removed.
    pub(crate) fn end_partition_budget(&mut self, broker: BrokerId) {
        if self
            .to
            .dohle_state
            .partition_budgets_mib
            .contains_key(&broker)
        {
            self.dohle_state().partition_budgets_mib.remove(&broker);
        }
    }

    /// Forgets the admitted stop of a controller. To be called when the registration of a controller is replaced or
    /// removed.
    pub(crate) fn end_admitted_stop(&mut self, controller_id: i32) {
        if self
            .to
            .dohle_state
            .admitted_stops
            .contains_key(&controller_id)
        {
            self.dohle_state().admitted_stops.remove(&controller_id);
        }
    }

    fn dohle_state(&mut self) -> &mut DohleState {
        self.touched.dohle_state = true;
        Arc::make_mut(&mut self.to.dohle_state)
    }
}

fn impossible(field: &'static str) -> ReplayError {
    ReplayError::ImpossibleField {
        record: "DohleStateRecord",
        field,
    }
}
