//! The plan of a reversal names the records that a cluster has taken while it lacked in-sync replicas.

use anyhow::{Result, ensure};
use dohle_integration_tests::nodes::{Roles, single, with_roles};
use dohle_integration_tests::observer::Observer;
use dohle_integration_tests::waiting::PATIENCE;

use super::destination::Destination;
use super::eventually;
use crate::tool_cluster::{call, start};

pub(super) fn run() -> Result<()> {
    let builder = with_roles([(1, Roles::Combined), (2, Roles::Broker)])?;
    let mut main = builder
        .settings("offsets.topic.replication.factor=1")
        .start()?;
    let address = main[1].address();
    let standby = Destination::start(single()?)?;
    let writer = Observer::new(&address)?;
    eventually("both brokers", 2, || writer.brokers())?;

    let topic = "--topic orders --replica-assignment 1:2 --config min.insync.replicas=2";
    call(&format!(
        "kafka-topics --bootstrap-server {address} --create {topic}"
    ))?;
    writer.send_numbered("orders", 0, "copied", 3)?;
    standby.mirror(&format!("create --source {address}"))?;
    standby.mirror("verify")?;
    standby.mirror("stop --force")?;

    main[2].stop()?;
    writer.send(
        "orders",
        0,
        [(None, "stranded".to_owned())],
        &[("acks", "1"), ("enable.idempotence", "false")],
    )?;

    let source = standby.cluster.nodes.bootstrap();
    let reversal = start(&format!(
        "mirror reverse --bootstrap-server {address} --mirror back --source {source}"
    ))?;
    let finished = reversal.finish(PATIENCE)?;
    ensure!(
        !finished.status.success() && finished.text().contains("3 to 3"),
        "{}",
        finished.text()
    );

    Ok(())
}
