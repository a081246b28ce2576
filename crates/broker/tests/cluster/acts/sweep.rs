//! The objects that no manifest lists disappear: those of failed uploads, and those of a deleted topic.

use std::time::Duration;

use dohle_bucket::simulated::LATENESS_MAX;
use tokio::time::{Instant, sleep};

use crate::site::{Partition, wait_for};
use crate::stage::Stage;

const DOOMED: Partition = ("doomed", 0);
/// Leaders sweep two and four minutes after their election or a failure.
const SWEEPING_MAX: Duration = Duration::from_mins(6);

pub(super) async fn sweep(stage: &Stage<'_>) {
    let site = stage.home();
    site.create_topic(
        DOOMED.0,
        1,
        &[
            ("remote.storage.enable", "true"),
            ("internal.segment.bytes", "100"),
        ],
    )
    .await;

    site.write(DOOMED, &["a", "b", "c", "d"]).await;
    wait_for(
        async || site.manifest(DOOMED).await.segments.len(),
        |count| *count > 0,
    )
    .await;

    site.objects()
        .exempt
        .set(Some(site.topic_id(DOOMED.0).await));
    site.delete_topic(DOOMED.0).await;
    site.count("unlisted objects swept", site.objects().check().len());

    let started = Instant::now();
    sleep(LATENESS_MAX).await;

    while let unlisted @ [_, ..] = &site.objects().check()[..] {
        assert!(
            started.elapsed() < SWEEPING_MAX,
            "nobody deletes {unlisted:#?}"
        );
        sleep(Duration::from_secs(5)).await;
    }
}
