//! The offsets of groups follow the records, and never run ahead of them.

use dohle_protocol::messages::DeleteGroupsRequest;

use super::{EVENTS, TOPIC, catch_up, mirror};
use crate::finding::Role;
use crate::site::{Layout, ONE, Partition, THREE, simulate, until, wait_for};

const GROUP: &str = "readers";
const OUTPUT: Partition = (TOPIC, 1);

#[test]
fn offset_and_log_start_wait_for_lagging_output() {
    simulate(1, [ONE, Layout { properties: "min.insync.replicas=2\n", ..THREE }], async |east, west| {
        east.create_topic(TOPIC, 2, &[]).await;
        east.write(EVENTS, &["a", "b"]).await;
        east.write(OUTPUT, &["from a"]).await;
        until(async || east.commit(GROUP, EVENTS, 1).await).await;
        catch_up(east, west).await;
        wait_for(async || west.offset(GROUP, EVENTS).await, |offset| *offset == 1).await;
        west.place(OUTPUT, &[2, 3]).await;
        west.kill(3);
        east.write(OUTPUT, &["from b"]).await;
        east.commit(GROUP, EVENTS, 2).await.unwrap();
        east.delete_records(EVENTS, 2).await.unwrap();
        west.wait_for_mirror(|mirror| mirror.offsets_age_ms > 8000).await;
        east.kill(1);
        assert_eq!(west.read(OUTPUT).await.values(), ["from a"]);
        tokio::join!(west.fail_over(), west.start(3));
        assert_eq!(west.offset(GROUP, EVENTS).await, 1);
        assert_eq!(west.read(EVENTS).await.values(), ["a", "b"]);
    });
}

#[test]
fn offset_follows_a_reset_and_a_deletion_but_not_beyond_the_records() {
    simulate(2, [ONE, ONE], async |east, west| {
        mirror(east, west, &[], &["a", "b", "c"]).await;
        for offset in [2, 1] {
            until(async || east.commit(GROUP, EVENTS, offset).await).await;
            wait_for(async || west.offset(GROUP, EVENTS).await, |copy| *copy == offset).await;
        }
        east.commit(GROUP, EVENTS, 100).await.unwrap();
        west.wait_for_offsets().await;
        assert!(west.offset(GROUP, EVENTS).await <= 3);
        west.commit("own", EVENTS, 1).await.unwrap();
        east.call_any(2, &DeleteGroupsRequest { groups_names: vec![GROUP.to_owned()] }).await;
        wait_for(async || west.offset(GROUP, EVENTS).await, |copy| *copy == -1).await;
        assert_eq!(west.offset("own", EVENTS).await, 1);
    });
}

#[test]
fn start_offset_of_a_share_group_follows() {
    simulate(3, [ONE, ONE], async |east, west| {
        mirror(east, west, &[], &["a", "b", "c"]).await;
        let role = Role::GroupCoordinator(GROUP);
        for offset in [1, 2] {
            until(async || east.ask(role, async |it| it.alter_share_offset(GROUP, TOPIC, offset).await).await).await;
            let lag = async || west.ask(role, async |client| client.share_lag(GROUP, TOPIC, 0).await).await.ok();
            wait_for(lag, |lag| *lag == Some(3 - offset)).await;
        }
    });
}
