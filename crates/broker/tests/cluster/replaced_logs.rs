//! What a follower gives up when it returns, and what plans for moves make of it.

use std::path::Path;
use std::sync::Arc;

use dohle_protocol::messages::DescribeLogDirsRequest;
use dohle_seams::Disk;

use crate::site::{Partition, Site, THREE, simulate_one, until, wait_for};

const EVENTS: Partition = ("events", 0);
/// A limit of the size that a log of [`VALUES`] exceeds.
const SIZE_LIMIT: (&str, &str) = ("retention.bytes", "400");
const VALUES: [&str; 10] = ["a", "b", "c", "d", "e", "f", "g", "h", "i", "j"];

/// Writes records, stops the third node, and writes as many again.
async fn leave_behind(site: &Site<'_>, retention: (&str, &str)) {
    site.create_topic(EVENTS.0, 1, &[("internal.segment.bytes", "220"), retention])
        .await;
    site.place(EVENTS, &[2, 3, 1]).await;
    site.write(EVENTS, &VALUES).await;
    site.stop(3).await;
    site.write(EVENTS, &VALUES).await;
}

/// The size of the copies that the third node would give up for a move. Only Dohle's own client asks for it.
async fn disposable_bytes(site: &Site<'_>, wants_room: bool) -> i64 {
    let request = DescribeLogDirsRequest {
        topics: None,
        wants_room,
    };

    until(async || site.call(3, 4, &request).await)
        .await
        .results[0]
        .disposable_bytes
}

#[test]
fn routine_copy_counts_as_free_room_and_causes_no_finding() {
    simulate_one(31, THREE, async |site| {
        leave_behind(site, ("retention.ms", "-1")).await;
        until(async || site.delete_records(EVENTS, 15).await).await;

        site.start(3).await;
        site.wait_until_in_sync(EVENTS).await;

        assert!(disposable_bytes(site, true).await > 0);
        assert_eq!(disposable_bytes(site, false).await, 0);
        assert_eq!(site.damage_of(3).await.set_aside_bytes, 0);

        // An operator may remove the folder, whose room must not count twice then.
        let disk = Arc::clone(site.world().disk(3));
        let entries = disk.list(Path::new("/data")).unwrap();
        let copy = entries
            .iter()
            .find(|entry| entry.name.ends_with("-stray"))
            .unwrap();
        #[expect(clippy::disallowed_methods, reason = "the folder is lost")]
        disk.remove_directory_all(&Path::new("/data").join(&copy.name))
            .unwrap();
        assert_eq!(disposable_bytes(site, true).await, 0);
    });
}

#[test]
fn copy_that_the_size_limit_explains_goes_once_the_follower_has_caught_up() {
    simulate_one(32, THREE, async |site| {
        leave_behind(site, SIZE_LIMIT).await;
        wait_for(async || site.first_segment(2, EVENTS), |first| *first > 10).await;

        site.world()
            .reconfigure(3, "log.initial.task.delay.ms=3600000\n");
        site.start(3).await;
        site.wait_until_in_sync(EVENTS).await;

        wait_for(
            async || disposable_bytes(site, true).await,
            |bytes| *bytes == 0,
        )
        .await;
    });
}
