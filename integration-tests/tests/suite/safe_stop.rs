//! Safe stops and `/health/caught-up`, with real processes and signals.

use std::collections::BTreeMap;

use anyhow::{Result, ensure};
use dohle_integration_tests::nodes::combined;
use dohle_integration_tests::observer::Observer;
use dohle_integration_tests::ports::free_port;
use dohle_integration_tests::waiting::{PATIENCE, wait_for};
use libtest_mimic::{Completion, Trial};
use rustix::process::Signal;

use crate::monitoring::get;
use crate::stage::trial_with_brokers;

/// The log names only the first partitions that a node waits for, so there must be few.
const SETTINGS: &str = "safe.shutdown.timeout.ms=600000\nbroker.heartbeat.interval.ms=200\nmin.insync.replicas=2\n\
                        offsets.topic.num.partitions=1\n";

pub(crate) fn trials() -> Vec<Trial> {
    vec![trial_with_brokers("safe_stop::nodes_that_get_sigterm_at_once_stop_in_turn", || {
        nodes_stop_in_turn().map(|()| Completion::Completed)
    })]
}

fn nodes_stop_in_turn() -> Result<()> {
    let mut ports = BTreeMap::new();
    let with_monitoring = combined(3)?.settings(SETTINGS).each(|node| {
        let port = *ports.entry(node.id).or_insert_with(free_port);
        node.set(&format!("monitoring.listener=127.0.0.1:{port}"));
    });
    let mut nodes = with_monitoring.start()?;
    let has_caught_up =
        |id: i32| get(ports[&id], "/health/caught-up").is_ok_and(|(status, _)| status.ends_with("200 OK"));
    let observer = Observer::new(&nodes.bootstrap())?;
    observer.create_replicated_topic("orders", 1, 3, &[])?;
    let mut waiting: Vec<i32> = ports.keys().copied().collect();
    for id in &waiting {
        wait_for("a new node to catch up", PATIENCE, || has_caught_up(*id).then_some(()))?;
        nodes[*id].signal(Signal::TERM)?;
    }
    while !waiting.is_empty() {
        let stopped = wait_for("a node to stop", PATIENCE, || waiting.iter().position(|id| !nodes[*id].is_running()))?;
        let stopped = waiting.remove(stopped);
        let (status, log) = nodes[stopped].wait_for_exit()?;
        ensure!(status.success() && log.iter().any(|line| line.contains("has admitted the stop")), "{log:#?}");
        for id in &waiting {
            let obstacle = format!("broker {stopped} is out of sync");
            nodes[*id].wait_for_log(&["waiting until the cluster can do without", "orders-0", &obstacle])?;
            ensure!(has_caught_up(*id), "node {id} does not serve while it waits");
        }
        observer.send_numbered("orders", 0, "order", 3)?;
        nodes.start(stopped)?;
        wait_for("the node to catch up", PATIENCE, || has_caught_up(stopped).then_some(()))?;
    }

    let ids: Vec<i32> = ports.keys().copied().collect();
    nodes[ids[0]].kill();
    let impatient = &mut nodes[ids[1]];
    impatient.signal(Signal::TERM)?;
    impatient.wait_for_log(&["waiting until the cluster can do without"])?;
    // A signal that closely follows the first one counts as the same.
    wait_for("a second signal to end the wait", PATIENCE, || {
        (impatient.signal(Signal::TERM).is_err() || !impatient.is_running()).then_some(())
    })?;
    let (status, log) = impatient.wait_for_exit()?;
    ensure!(!status.success() && log.iter().any(|line| line.contains("by a second signal")), "{log:#?}");
    Ok(())
}
