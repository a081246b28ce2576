//! A sync holds up only the requests that need it.

use std::time::Duration;

use tokio::time::Instant;

use crate::billing::{JOBS, wait_for_new_job};
use crate::client::Client;
use crate::finding::Role;
use crate::site::{Answer, Layout, Partition, Site, THREE, simulate_one, until, wait_for};
use crate::slow_disks::Pace;

const OFFSETS: Partition = ("__consumer_offsets", 0);
const SHARE_STATE: Partition = ("__share_group_state", 0);
/// Neither the ISR nor a log directory gives up on a slow disk within a story. The controller has a quick one.
const PATIENT: Layout = Layout {
    properties: "replica.lag.time.max.ms=50000\nlog.dir.stall.timeout.ms=600000\n",
    ..THREE
};

/// Starts the queue `earlier`, and lets the second node coordinate all groups.
async fn prepare(site: &Site<'_>) {
    site.create_topic(JOBS, 1, &[]).await;
    wait_for_new_job(site, "earlier").await;

    for partition in [OFFSETS, SHARE_STATE] {
        site.place(partition, &[2, 3, 1]).await;
        site.wait_until_in_sync(partition).await;
    }

    site.place((JOBS, 0), &[1]).await;
    wait_for_new_job(site, "earlier").await;
}

/// All replicas sync the records of a reset.
async fn reset(site: &Site<'_>, group: &'static str) -> Answer<()> {
    let reset = async |client: &mut Client| client.alter_share_offset(group, JOBS, 0).await;
    site.ask(Role::GroupCoordinator(group), reset).await
}

fn slow_down(site: &Site<'_>, node: u8, sync: Duration) {
    site.world().set_pace(
        node,
        Pace {
            sync,
            ..Pace::default()
        },
    );
}

#[test]
fn other_groups_go_on_while_a_queue_waits_for_the_sync_of_a_follower_or_of_the_leader() {
    const SYNC: Duration = Duration::from_secs(30);

    for slow_node in [3, 2] {
        simulate_one(21, PATIENT, async move |site| {
            prepare(site).await;
            slow_down(site, slow_node, SYNC);

            let began = Instant::now();

            assert!(
                reset(site, "printing").await.is_err(),
                "a reset is confirmed only once it is on all disks"
            );

            for offset in 1..5 {
                assert_eq!(site.commit("billing", (JOBS, 0), offset).await, Ok(()));
            }

            wait_for_new_job(site, "earlier").await;

            assert!(
                began.elapsed() < SYNC / 2,
                "the others have waited for the disk of node {slow_node}"
            );
            assert_eq!(
                site.placement(SHARE_STATE).await.unwrap().isr_nodes.len(),
                3
            );
        });
    }
}

#[test]
fn follower_whose_sync_does_not_end_leaves_the_isr_so_that_a_queue_can_start() {
    let layout = Layout {
        properties: "log.dir.stall.timeout.ms=600000\n",
        ..THREE
    };
    simulate_one(22, layout, async |site| {
        prepare(site).await;
        slow_down(site, 3, Duration::from_secs(500));

        until(async || reset(site, "printing").await).await;

        let placement = async || until(async || site.placement(SHARE_STATE).await).await;
        wait_for(placement, |it| !it.isr_nodes.contains(&3)).await;
    });
}

#[test]
fn member_of_a_new_queue_gets_no_job_before_its_group_is_on_all_disks() {
    const SYNC: Duration = Duration::from_secs(20);

    simulate_one(23, PATIENT, async |site| {
        prepare(site).await;
        site.place(SHARE_STATE, &[1]).await;
        slow_down(site, 3, SYNC);

        let began = Instant::now();
        wait_for_new_job(site, "printing").await;

        assert!(began.elapsed() >= SYNC, "{:?}", began.elapsed());
    });
}
