//! What replicas of a tiered partition do in particular situations.

use std::time::Duration;

use dohle_bucket::simulated::SimulatedBucket;
use dohle_model::{LeaderEpoch, Offset};
use dohle_protocol::ErrorCode;
use dohle_tiering::{RemoteSegment, SegmentId};
use tokio::time::{Instant, sleep};

use crate::archive::{ARCHIVE, Writer, read_on};
use crate::model::Policy;
use crate::site::operator::{PREFERRED, UNCLEAN};
use crate::site::records::LATEST;
use crate::site::{Layout, Partition, Site, simulate_with_bucket, until, wait_for};

pub(crate) const PARTITION: Partition = (ARCHIVE, 0);
const BROKERS: [u8; 3] = [2, 3, 4];
/// Many rounds of the replicas' tasks.
pub(crate) const ROUNDS: Duration = Duration::from_secs(10);
/// Node 1 is the controller and the coordinator, and the only one that keeps its data whatever happens.
pub(crate) const LAYOUT: Layout = Layout {
    nodes: 4,
    controllers: 1,
    properties: "",
};

/// Creates a partition on nodes 2 and 3, with four offsets in each segment.
async fn prepare(site: &Site<'_>, local_bytes: &str) {
    Writer::new(site, true).await;
    site.place(("__transaction_state", 0), &[1]).await;

    let settings = [
        ("remote.storage.enable", "true"),
        ("internal.segment.bytes", "330"),
        ("local.retention.bytes", local_bytes),
    ];
    site.create_topic(ARCHIVE, 1, &settings).await;
    site.place(PARTITION, &[2, 3]).await;
    site.history().add_topic(ARCHIVE, 1, Policy::Unlimited);
}

async fn produce(writer: &mut Writer<'_>, count: usize) {
    for _ in 0..count {
        writer.write(PARTITION, 1).await.unwrap();
    }
}

pub(crate) async fn wait_for_local_start(site: &Site<'_>, node: u8, start: i64) {
    wait_for(
        async || site.first_segment(node, PARTITION),
        |first| *first == start,
    )
    .await;
}

async fn move_to(site: &Site<'_>, replicas: &[i32]) {
    wait_for(
        async || site.assign(PARTITION, replicas).await,
        Option::is_some,
    )
    .await;
    site.make_leader(PARTITION, replicas[0], PREFERRED).await;
}

async fn lose_all_disks(site: &Site<'_>) {
    for node in BROKERS {
        site.kill(node);
        site.world().wipe_disk(node);
    }

    wait_for(
        async || site.placement(PARTITION).await,
        |it| it.as_ref().is_ok_and(|it| it.leader_id < 0),
    )
    .await
    .unwrap();
}

fn known_end(site: &Site<'_>) -> i64 {
    site.model(PARTITION, |model| model.known_end())
}

#[test]
fn only_remote_reads_fail_during_an_outage_of_the_bucket() {
    simulate_with_bucket(1, LAYOUT, async |site| {
        prepare(site, "1").await;

        let mut writer = Writer::new(site, false).await;
        produce(&mut writer, 10).await;
        wait_for_local_start(site, 2, 8).await;
        wait_for_local_start(site, 3, 8).await;
        site.objects().bucket.set_outage(true);

        let started = Instant::now();
        produce(&mut writer, 5).await;
        site.kill(2);
        produce(&mut writer, 5).await;
        move_to(site, &[4, 3]).await;
        produce(&mut writer, 1).await;
        read_on(site, 4, PARTITION, 8).await;

        assert!(
            started.elapsed() < Duration::from_secs(3),
            "{:?}",
            started.elapsed()
        );

        sleep(ROUNDS).await;

        for node in [3, 4] {
            let data = site.fetch(node, -1, PARTITION, 0, false).await.unwrap();
            assert_eq!(data.error_code, ErrorCode::ReplicaNotAvailable.code());
            assert_eq!(site.first_segment(node, PARTITION), 8);
        }

        site.objects().bucket.set_outage(false);
        wait_for_local_start(site, 4, 20).await;
        read_on(site, 4, PARTITION, 0).await;
    });
}

#[test]
fn new_follower_copies_only_local_records_and_leads_with_the_state_of_all_producers() {
    for (properties, first_copied) in [
        ("", 12),
        ("follower.fetch.last.tiered.offset.enable=true\n", 20),
    ] {
        simulate_with_bucket(
            1,
            Layout {
                properties,
                ..LAYOUT
            },
            async |site| {
                prepare(site, "700").await;

                let mut idempotent = Writer::new(site, false).await;
                let mut transactional = Writer::new(site, true).await;
                produce(&mut idempotent, 2).await;
                produce(&mut transactional, 19).await;
                transactional.end(false).await;

                wait_for(
                    async || site.manifest(PARTITION).await.offsets.end.0,
                    |end| *end == 20,
                )
                .await;
                wait_for_local_start(site, 2, 12).await;

                // The follower keeps whatever it copies.
                site.configure(ARCHIVE, &[("local.retention.bytes", "-2")])
                    .await;
                move_to(site, &[4, 2, 3]).await;
                assert_eq!(site.first_segment(4, PARTITION), first_copied);

                idempotent.repeat(PARTITION).await.unwrap();
                assert_eq!(site.check_log(PARTITION).await.end, 22);

                read_on(site, 4, PARTITION, 0).await;
                assert_eq!(
                    site.cases()["aborted remote records hidden"].cast_signed(),
                    first_copied - 2
                );
            },
        );
    }
}

#[test]
fn partition_that_has_lost_all_disks_continues_from_the_bucket() {
    simulate_with_bucket(1, LAYOUT, async |site| {
        prepare(site, "1").await;
        produce(&mut Writer::new(site, false).await, 6).await;

        let mut transactional = Writer::new(site, true).await;
        produce(&mut transactional, 3).await;
        transactional.end(true).await;
        wait_for_local_start(site, 2, 8).await;
        lose_all_disks(site).await;
        site.objects().bucket.set_outage(true);
        site.start(3).await;
        site.make_leader(PARTITION, 3, UNCLEAN).await;
        site.start(2).await;
        sleep(ROUNDS).await;

        // The first request goes to the former leader.
        for _ in 0..2 {
            assert!(
                site.list_offset(PARTITION, LATEST).await.is_err(),
                "it does not know where the partition ends"
            );
        }

        site.objects().bucket.set_outage(false);

        let loss = site.model(PARTITION, |model| model.cut_off(8));
        assert_eq!(loss.transactions.len(), 1, "a transaction has lost its end");

        produce(&mut Writer::new(site, false).await, 1).await;
        assert_eq!(known_end(site), 10);

        for node in site.wait_until_in_sync(PARTITION).await {
            read_on(site, node, PARTITION, 0).await;
        }
    });
}

#[test]
fn follower_with_another_bucket_deletes_nothing() {
    simulate_with_bucket(1, LAYOUT, async |site| {
        prepare(site, "1").await;
        site.kill(3);
        site.world().set_bucket(3, &SimulatedBucket::new(2));
        site.start(3).await;
        site.wait_until_in_sync(PARTITION).await;
        produce(&mut Writer::new(site, false).await, 14).await;
        wait_for_local_start(site, 2, 12).await;
        sleep(ROUNDS).await;
        assert_eq!(site.segment_offsets(3, PARTITION), [0, 4, 8, 12]);

        read_on(site, 3, PARTITION, 0).await;
    });
}

/// The time from the death of a leader with so many remote segments until its successor acknowledges a record.
async fn failover_time(site: &Site<'_>, segment_count: i64) -> Duration {
    prepare(site, "1").await;
    produce(&mut Writer::new(site, false).await, 5).await;
    wait_for_local_start(site, 2, 4).await;
    lose_all_disks(site).await;

    // The partition continues after segments that are made up. It needs only the snapshot of the last one.
    let objects = site.objects();
    let topic_id = site.topic_id(ARCHIVE).await;
    objects.exempt.set(Some(topic_id));

    let key = objects.manifest_key(topic_id, 0).unwrap();
    let mut manifest = objects.manifest(topic_id, 0);
    let real = manifest.segments[0].clone();
    manifest.segments.extend((1..segment_count).map(|number| {
        let offsets = Offset(4 * number)..Offset(4 * number + 4);
        RemoteSegment {
            id: SegmentId {
                base_offset: offsets.start,
                ..real.id
            },
            stored_end: offsets.end,
            offsets,
            ..real
        }
    }));

    manifest.offsets.end = Offset(4 * segment_count);

    let snapshot_key =
        |segment: &RemoteSegment| key.replace("manifest", &format!("{}/snapshot", segment.id));
    let snapshot = objects.bucket.content(&snapshot_key(&real)).unwrap();
    objects
        .bucket
        .insert(&snapshot_key(manifest.segments.last().unwrap()), snapshot);

    objects.bucket.insert(&key, manifest.encode());
    site.model(PARTITION, |model| model.cut_off(4));
    site.start(2).await;
    site.make_leader(PARTITION, 2, UNCLEAN).await;
    site.start(3).await;
    site.wait_until_in_sync(PARTITION).await;

    let mut writer = Writer::new(site, false).await;
    produce(&mut writer, 1).await;

    let started = Instant::now();
    site.kill(2);
    produce(&mut writer, 1).await;

    let taken = started.elapsed();
    assert_eq!(known_end(site), 4 * segment_count + 2);
    assert_eq!(site.log_start(PARTITION).await, Ok(0));

    let epoch = LeaderEpoch(
        until(async || site.placement(PARTITION).await)
            .await
            .leader_epoch,
    );
    wait_for(
        async || objects.manifest(topic_id, 0).leader_epoch,
        |claimed| *claimed == epoch,
    )
    .await;

    assert_eq!(
        objects.manifest(topic_id, 0).segments.len(),
        manifest.segments.len()
    );

    taken
}

#[test]
fn leader_changes_as_quickly_with_100_000_remote_segments() {
    let time =
        |count| simulate_with_bucket(1, LAYOUT, async |site| failover_time(site, count).await);
    let few = time(2);
    let many = time(100_000);
    assert!(
        many <= few && few < Duration::from_millis(500),
        "{few:?} and {many:?}"
    );
}
