//! Clusters whose nodes are far apart.

use std::time::Duration;

use anyhow::{Context, Result};
use dohle_integration_tests::nodes::{Nodes, combined};
use dohle_integration_tests::observer::Observer;
use dohle_integration_tests::secured_nodes::{admit_clients, secure};
use libtest_mimic::{Completion, Trial};

use crate::stage::{same, trial_with_brokers};

/// The longest round trip that the default settings support.
const ROUND_TRIP: Duration = Duration::from_millis(150);

pub(crate) fn trials() -> Vec<Trial> {
    vec![trial_with_brokers(
        "distance::secured_cluster_elects_a_controller_and_serves_a_write",
        || {
            let nodes = secure(combined(3)?, &[])?.distance(ROUND_TRIP).start()?;
            write_to_all_replicas(&nodes).with_context(|| nodes.last_words())?;
            Ok(Completion::Completed)
        },
    )]
}

/// The ACLs and the topic need an active controller, and the records need both followers.
fn write_to_all_replicas(nodes: &Nodes) -> Result<()> {
    admit_clients(nodes)?;
    let observer = Observer::new(&nodes.bootstrap())?;
    observer.create_replicated_topic("orders", 1, 3, &[("min.insync.replicas", "3")])?;
    let sent = observer.send_numbered("orders", 0, "order", 10)?;
    same("records", &sent, &observer.records("orders")?)
}
