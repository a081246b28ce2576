//! Tiered storage on either side.

use dohle_metadata::features::{BUCKET_GUARDS_FROM, DOHLE_VERSION};

use super::{EVENTS, TOPIC, catch_up, mirror};
use crate::site::operator::Settings;
use crate::site::{Layout, ONE, Site, THREE, simulate, until, wait_for};

const PROPERTIES: &str =
    "remote.log.storage.system.enable=true\nremote.log.manager.task.interval.ms=500\n";
const SMALL_SEGMENTS: Settings<'_> = &[("segment.ms", "1")];
const TIERED: Settings<'_> = &[
    ("remote.storage.enable", "true"),
    ("local.retention.bytes", "1"),
];

async fn wait_until_remote(site: &Site<'_>, node: u8, value: &str) {
    wait_for(
        async || site.read(EVENTS).await,
        |log| log.values().contains(&value),
    )
    .await;

    wait_for(
        async || site.stored(node, EVENTS, 0),
        |log| !log.values().contains(&value),
    )
    .await;
}

#[test]
fn remote_records_of_a_source_are_copied() {
    simulate(
        1,
        [
            Layout {
                properties: PROPERTIES,
                ..ONE
            },
            ONE,
        ],
        async |east, west| {
            east.create_topic(TOPIC, 1, &[SMALL_SEGMENTS, TIERED].concat())
                .await;
            east.write(EVENTS, &["a", "b", "c"]).await;
            wait_until_remote(east, 1, "b").await;
            catch_up(east, west).await;
            assert_eq!(west.read(EVENTS).await.values(), ["a", "b", "c"]);
        },
    );
}

#[test]
fn new_topic_of_a_mirror_does_not_wait_for_the_bucket() {
    let with_bucket = Layout {
        properties: PROPERTIES,
        ..ONE
    };

    simulate(4, [ONE, with_bucket], async |east, west| {
        west.create_mirror(east, &[]).await;
        west.set_feature(DOHLE_VERSION, BUCKET_GUARDS_FROM).await;
        west.objects().bucket.set_outage(true);

        // Its partition begins in a leader epoch above those of the source.
        east.create_topic(TOPIC, 1, &[("cleanup.policy", "compact")])
            .await;
        east.write(EVENTS, &["a"]).await;

        west.wait_for_copy(east, EVENTS).await;
        assert_eq!(west.read(EVENTS).await.values(), ["a"]);
    });
}

#[test]
fn tiered_mirror_uploads_moves_and_stops() {
    simulate(
        2,
        [
            ONE,
            Layout {
                properties: PROPERTIES,
                ..THREE
            },
        ],
        async |east, west| {
            mirror(east, west, SMALL_SEGMENTS, &["a"]).await;
            west.place(EVENTS, &[1]).await;
            west.configure(TOPIC, TIERED).await;

            let producer = Some((east.producer_id().await, 0));
            east.send(EVENTS, producer, &["b"]).await.unwrap();

            for (node, record, sealed) in [(1, "c", "b"), (2, "d", "c")] {
                west.place(EVENTS, &[node.into()]).await;

                // Records that arrive together share a segment.
                wait_for(
                    async || west.read(EVENTS).await,
                    |log| log.values().contains(&sealed),
                )
                .await;
                east.write(EVENTS, &[record]).await;
                wait_until_remote(west, node, sealed).await;
            }

            east.delete_records(EVENTS, 1).await.unwrap();

            let original = east.read(EVENTS).await;
            wait_for(async || west.read(EVENTS).await, |copy| *copy == original).await;
            west.fail_over().await;
            west.write(EVENTS, &["e", "f"]).await;
            wait_until_remote(west, 2, "e").await;

            // The new replica never has the reset on its disk.
            west.place(EVENTS, &[3]).await;
            until(async || west.send(EVENTS, producer, &["g"]).await).await;
            assert_eq!(
                west.read(EVENTS).await.values(),
                ["b", "c", "d", "e", "f", "g"]
            );
        },
    );
}

#[test]
fn former_source_does_not_serve_uploaded_records_that_it_has_given_up() {
    simulate(
        3,
        [
            Layout {
                properties: PROPERTIES,
                ..ONE
            },
            ONE,
        ],
        async |east, west| {
            mirror(
                east,
                west,
                &[SMALL_SEGMENTS, TIERED].concat(),
                &["history", "shared"],
            )
            .await;

            west.fail_over().await;
            east.write(EVENTS, &["x", "y", "z"]).await;
            wait_until_remote(east, 1, "y").await;
            west.write(EVENTS, &["a", "b", "c"]).await;

            // Only the former source has the first record.
            until(async || west.delete_records(EVENTS, 1).await).await;
            east.reverse(west, 1, true).await;
            wait_for(
                async || east.read(EVENTS).await,
                |log| log.values() == ["history", "shared", "a", "b", "c"],
            )
            .await;
        },
    );
}
