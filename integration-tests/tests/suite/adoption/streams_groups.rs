//! A streams group (KIP-1071) whose application keeps running while the data directory changes hands.

use anyhow::{Context, Result, ensure};
use dohle_integration_tests::java::JvmPermits;

use super::Node;
use crate::streams_groups::QUICK_STREAMS;
use crate::streams_groups::word_count::WordCount;

/// The member outlives the restarts.
const PROPERTIES: &str =
    "group.streams.session.timeout.ms=600000\ngroup.streams.max.session.timeout.ms=600000
log.cleaner.dedupe.buffer.size=2000000";

pub(super) fn there_and_back() -> Result<()> {
    let mut node = Node::new(&format!("{}\n{PROPERTIES}", QUICK_STREAMS.join("\n")))?;
    let _permit = JvmPermits::acquire(1);
    let address = node.address();

    let storage = |node: &Node, command| {
        let finished = node.storage(&[command])?;
        ensure!(
            finished.status.success() && !finished.text().contains("streams.version"),
            "{finished:?}"
        );

        Ok(())
    };

    let mut started = None;
    node.with_kafka(|_| {
        let mut application = WordCount::new(&address)?;
        application.start("only")?;
        application.settle()?;
        application.advance()?;
        application.flush()?;
        started = Some((application.describe("--members --verbose")?, application));

        Ok(())
    })?;

    let (member, mut application) = started.context("the application has not started")?;
    // The line has the member id and all epochs, so it shows each rebalance.
    let go_on = |application: &mut WordCount| {
        // While Kafka's only broker shuts down, it may name no broker at all. librdkafka never recovers from that.
        application.reconnect()?;
        application.advance()?;
        application.flush()?;

        let found = application.describe("--members --verbose")?;
        ensure!(
            found == member,
            "the group has rebalanced from {member:?} to {found:?}"
        );

        Ok(())
    };

    storage(&node, "adopt")?;
    node.with_dohle(|_| go_on(&mut application))?;
    storage(&node, "release")?;
    node.with_kafka(|_| go_on(&mut application).and_then(|()| application.finish()))
}
