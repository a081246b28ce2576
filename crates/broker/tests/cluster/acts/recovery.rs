//! The controllers lose their majority for good, and the operator rebuilds the quorum with `dohle recover`. A replica
//! of each partition survives, so no record may disappear. `disasters.rs` has the cases in which some do.

use std::time::Duration;

use dohle_seams::simulated::SeededRandomness;
use tokio::time::sleep;

use crate::recovery::{rebuild_quorum, write_back};
use crate::stage::Stage;

/// The time in which brokers store their copy of the metadata.
const CALM: Duration = Duration::from_secs(3);
const WORK: Duration = Duration::from_secs(2);

pub(super) async fn recover(stage: &Stage<'_>, survivor: u8) {
    let site = stage.main();
    sleep(CALM).await;

    let nodes = site.machines();
    let controllers = &nodes[..site.layout.controllers.into()];
    let lost: Vec<u8> = controllers
        .iter()
        .copied()
        .filter(|node| *node != survivor)
        .collect();

    for &node in &nodes {
        site.kill(node);
        write_back(site.world().disk(node));
    }

    lost.iter()
        .for_each(|node| site.world().replace_disk(*node));

    let randomness = SeededRandomness::new(site.below(1 << 30));
    rebuild_quorum(&site.world(), &nodes, controllers, &lost, &randomness);

    for node in site.shuffled_nodes() {
        site.world().begin(node);
        site.pause(site.pick(&[1, 3000])).await;
    }

    site.wait_until_running().await;

    if stage.scenario.guards_bucket() {
        // The surviving metadata may lack the last token.
        site.count(
            "claims of the bucket",
            usize::from(site.claim_bucket().await),
        );
    }

    stage.has_stale_limits.set(true);
    site.count("rebuilt quorums", 1);
    stage.work_during(site, sleep(WORK)).await;
}
