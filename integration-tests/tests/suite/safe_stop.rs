//! Safe stops, `/health/caught-up`, and nodes that form a cluster by themselves, with real processes and signals.

use std::collections::BTreeMap;
use std::fs;

use anyhow::{Result, ensure};
use dohle_integration_tests::nodes::{Builder, CLUSTER_ID, Node, Quorum, combined};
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
    vec![
        trial_with_brokers(
            "safe_stop::nodes_that_get_sigterm_at_once_stop_in_turn",
            || nodes_stop_in_turn().map(|()| Completion::Completed),
        ),
        trial_with_brokers(
            "safe_stop::empty_nodes_found_one_cluster_and_a_lost_volume_joins_it",
            || lost_volume_joins().map(|()| Completion::Completed),
        ),
    ]
}

/// Three nodes, and the ports of their health checks.
fn monitored_nodes() -> Result<(Builder, BTreeMap<i32, u16>)> {
    let mut ports = BTreeMap::new();
    let nodes = combined(3)?.settings(SETTINGS).each(|node| {
        let port = *ports.entry(node.id).or_insert_with(free_port);
        node.set(&format!("monitoring.listener=127.0.0.1:{port}"));
    });
    Ok((nodes, ports))
}

fn passes_check(port: u16) -> bool {
    get(port, "/health/caught-up").is_ok_and(|(status, _)| status.ends_with("200 OK"))
}

fn lost_volume_joins() -> Result<()> {
    let (nodes, ports) = monitored_nodes()?;
    let mut nodes = nodes.quorum(Quorum::Dynamic).build();
    let founders = nodes.iter().map(|node| {
        Ok(format!(
            "{}@{}",
            node.id,
            node.listener("CONTROLLER")?.address()
        ))
    });

    let founders = founders.collect::<Result<Vec<_>>>()?.join(",");
    for node in nodes.iter_mut() {
        node.set(&format!(
            "cluster.id={CLUSTER_ID}\ncontroller.quorum.founders={founders}"
        ));
    }

    let catches_up = |id: i32| {
        wait_for("a node to catch up", PATIENCE, || {
            passes_check(ports[&id]).then_some(())
        })
    };
    nodes.start_all()?;
    nodes[1].wait_for_log(&["founded the metadata quorum"])?;

    let observer = Observer::new(&nodes.bootstrap())?;
    observer.create_replicated_topic("orders", 1, 3, &[])?;
    observer.send_numbered("orders", 0, "before", 2)?;
    nodes[1].kill();
    observer.send_numbered("orders", 0, "without", 2)?;
    drop(observer);

    // The first founder returns alone, with an empty volume.
    nodes.iter_mut().for_each(Node::kill);
    fs::remove_dir_all(nodes[1].data())?;
    nodes.spawn(1)?;
    nodes[1].wait_for_log(&["waiting for the other founders", "node 2", "node 3"])?;
    ensure!(
        !passes_check(ports[&1]),
        "a node without a cluster has caught up"
    );

    [2, 3].into_iter().try_for_each(|id| nodes.spawn(id))?;
    [2, 3]
        .into_iter()
        .try_for_each(|id| nodes[id].wait_until_listening())?;

    // The check passes over a partition until that has a leader again.
    Observer::new(&nodes[3].address())?.send_numbered("orders", 0, "meanwhile", 2)?;
    [1, 2, 3].into_iter().try_for_each(catches_up)?;

    ensure!(
        !nodes[1]
            .log()
            .iter()
            .any(|line| line.contains("founded the metadata quorum")),
        "a second cluster"
    );

    // The majority and min.insync.replicas now depend on its vote and on its copy.
    nodes[2].kill();
    let observer = Observer::new(&nodes[1].address())?;
    observer.send_numbered("orders", 0, "after", 2)?;

    let count = observer.records("orders")?.len();
    ensure!(count == 8, "{count} records are left");

    Ok(())
}

fn nodes_stop_in_turn() -> Result<()> {
    let (nodes, ports) = monitored_nodes()?;
    let mut nodes = nodes.start()?;
    let has_caught_up = |id: i32| passes_check(ports[&id]);
    let observer = Observer::new(&nodes.bootstrap())?;
    observer.create_replicated_topic("orders", 1, 3, &[])?;

    let mut waiting: Vec<i32> = ports.keys().copied().collect();
    for id in &waiting {
        wait_for("a new node to catch up", PATIENCE, || {
            has_caught_up(*id).then_some(())
        })?;
        nodes[*id].signal(Signal::TERM)?;
    }

    while !waiting.is_empty() {
        let stopped = wait_for("a node to stop", PATIENCE, || {
            waiting.iter().position(|id| !nodes[*id].is_running())
        })?;
        let stopped = waiting.remove(stopped);
        let (status, log) = nodes[stopped].wait_for_exit()?;
        ensure!(
            status.success()
                && log
                    .iter()
                    .any(|line| line.contains("has admitted the stop")),
            "{log:#?}"
        );

        for id in &waiting {
            // The controller goes on naming the partitions that it has found earlier, which may be either of the two.
            let obstacle =
                format!("-0 has min.insync.replicas=2, and broker {stopped} is out of sync");
            nodes[*id].wait_for_log(&["waiting until the cluster can do without", &obstacle])?;
            ensure!(
                has_caught_up(*id),
                "node {id} does not serve while it waits"
            );
        }

        observer.send_numbered("orders", 0, "order", 3)?;
        nodes.start(stopped)?;
        wait_for("the node to catch up", PATIENCE, || {
            has_caught_up(stopped).then_some(())
        })?;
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
    ensure!(
        !status.success() && log.iter().any(|line| line.contains("by a second signal")),
        "{log:#?}"
    );

    Ok(())
}
