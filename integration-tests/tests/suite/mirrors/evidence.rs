//! Compares a mirror with its source, without any code of Dohle.

use std::collections::{BTreeMap, BTreeSet};

use anyhow::{Result, ensure};
use dohle_integration_tests::events::Payload;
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

        let original = stored(&source.nodes[1])?;
        let codecs: BTreeSet<&str> = original.iter().map(|(batch, _)| batch.codec).collect();
        let epochs: BTreeSet<i32> = original
            .iter()
            .map(|(batch, _)| batch.leader_epoch)
            .collect();
        ensure!(
            codecs == BTreeSet::from(CODECS) && epochs.len() > 1,
            "the source has only {codecs:?} in {epochs:?}"
        );

        for node in destination.nodes.iter() {
            let what = format!("the batches of orders-{partition} on node {}", node.id);
            eventually(&what, original.len() + 1, || Ok(stored(node)?.len()))?;
            same(&what, &original, &stored(node)?[..original.len()])?;
        }
    }

    Ok(())
}

/// The last committed record of each key of `prices`, which does not depend on how far a side has compacted.
pub(super) fn latest_prices(observer: &Observer) -> Result<Vec<Payload>> {
    let by_key: BTreeMap<_, _> = observer
        .payloads("prices")?
        .into_iter()
        .map(|it| (it.key.clone(), it))
        .collect();

    Ok(by_key
        .into_values()
        .filter(|record| record.value.is_some())
        .collect())
}

/// The values of the committed transactions in `orders`, in sorted order.
pub(super) fn committed_values(observer: &Observer) -> Result<Vec<String>> {
    let values = observer
        .records("orders")?
        .into_iter()
        .map(|record| record.value);
    let mut values: Vec<String> = values.filter(|value| !value.starts_with("early")).collect();
    values.sort();

    Ok(values)
}
