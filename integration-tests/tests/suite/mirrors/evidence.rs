//! Compares a mirror with its source, without any code of Dohle.

use std::collections::BTreeSet;

use anyhow::{Result, ensure};
use dohle_integration_tests::events::Payload;
use dohle_integration_tests::harness::compacted::latest;
use dohle_integration_tests::log_file::{Batch, raw_batches};
use dohle_integration_tests::nodes::Node;
use dohle_integration_tests::observer::Observer;

use super::destination::Destination;
use super::eventually;
use super::load::CODECS;
use super::source::Source;
use crate::stage::same;

/// After the cut-over, each replica of `orders` has the bytes of the source, and then the reset of the producers.
pub(super) fn compare_files(source: &Source<'_>, destination: &Destination) -> Result<()> {
    for partition in 0..3 {
        let (start, end) = source.observer.watermarks("orders", partition)?;
        eventually("equal offsets", (start, end + 1), || {
            destination.observer.watermarks("orders", partition)
        })?;

        let stored = |node: &Node| -> Result<Vec<(Batch, Vec<u8>)>> {
            let all = raw_batches(&node.data().join(format!("orders-{partition}")))?;
            let mut all: Vec<_> = all
                .into_iter()
                .map(|it| Ok((Batch::parse(&it)?, it)))
                .collect::<Result<_>>()?;
            all.retain(|(batch, _)| batch.base_offset + i64::from(batch.records) > start);

            Ok(all)
        };

        let original = stored(&source.cluster.nodes[1])?;
        let codecs: BTreeSet<&str> = original.iter().map(|(batch, _)| batch.codec).collect();
        let epochs: BTreeSet<i32> = original
            .iter()
            .map(|(batch, _)| batch.leader_epoch)
            .collect();
        ensure!(
            codecs == BTreeSet::from(CODECS) && epochs.len() > 1,
            "the source has only {codecs:?} in {epochs:?}"
        );

        for node in destination.cluster.nodes.iter() {
            let what = format!("the batches of orders-{partition} on node {}", node.id);
            eventually(&what, original.len() + 1, || Ok(stored(node)?.len()))?;
            same(&what, &original, &stored(node)?[..original.len()])?;
        }
    }

    Ok(())
}

/// The last committed record of each key of `prices`, which does not depend on how far a side has compacted.
pub(super) fn latest_prices(observer: &Observer) -> Result<Vec<Payload>> {
    let records = observer.payloads("prices")?.into_iter();
    let entries =
        records.map(|record| (record.key.clone(), record.value.is_some().then_some(record)));
    Ok(latest(entries).into_values().collect())
}
