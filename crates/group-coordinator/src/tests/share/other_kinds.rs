//! Requests for the wrong kind of group.

use dohle_coordinator_runtime::{Coordinator as _, Input, Responder};
use dohle_protocol::messages::{ConsumerGroupHeartbeatRequest, OffsetDeleteRequest};

use super::*;
use crate::group::Group;
use crate::inputs::GroupRequest;
use crate::share::heartbeat::{Heartbeat, HeartbeatReply};
use crate::share::manager::{ShareRequest, ShareResponder};
use crate::tests::machine::{commit_of, join_of};

fn consumer_heartbeat(member_epoch: i32) -> ConsumerGroupHeartbeatRequest {
    ConsumerGroupHeartbeatRequest {
        group_id: GROUP.to_owned(),
        member_id: "consumer".to_owned(),
        member_epoch,
        rebalance_timeout_ms: 1000,
        subscribed_topic_names: Some(vec!["jobs".to_owned()]),
        topic_partitions: Some(Vec::new()),
        ..Default::default()
    }
}

async fn send_as_consumer(service: &Service, member_epoch: i32) -> ErrorCode {
    let request = consumer_heartbeat(member_epoch);
    code(
        service
            .groups
            .clone()
            .consumer_group_heartbeat(info(), request, std::future::pending())
            .await
            .error_code,
    )
}

fn share_join(responder: ShareResponder<HeartbeatReply>) -> GroupRequest {
    let request = Worker::new("first").request();
    let RequestInfo {
        client_id,
        client_address,
        ..
    } = info();

    GroupRequest::Share(ShareRequest::Heartbeat(
        Box::new(Heartbeat {
            request,
            client_id,
            client_address,
        }),
        responder,
    ))
}

#[tokio::test(start_paused = true)]
async fn an_empty_share_group_refuses_other_members_and_offsets_and_never_expires() {
    let (service, mut first) = group_of_one().await;
    first.leave(&service).await;
    assert_eq!(
        send_as_consumer(&service, 0).await,
        ErrorCode::GroupIdNotFound
    );

    let mut machine = service.machine();
    let length = machine.log.len();
    let join = machine.join(join_of("", "classic"));
    assert_eq!(
        code(machine.join_reply(join).unwrap().error_code),
        ErrorCode::InconsistentGroupProtocol
    );
    assert_eq!(machine.heartbeat("first", 2), ErrorCode::UnknownMemberId);
    assert_eq!(
        machine.leave("first", None),
        Err(ErrorCode::UnknownMemberId)
    );
    assert_eq!(
        machine.commit(commit_of("", -1, "jobs", 5)),
        Err(ErrorCode::GroupIdNotFound)
    );
    assert_eq!(machine.fetch("jobs"), -1);

    let request = OffsetDeleteRequest {
        group_id: GROUP.to_owned(),
        topics: Vec::new(),
    };
    let response = machine.reply_now(|responder| GroupRequest::DeleteOffsets(request, responder));
    assert_eq!(code(response.error_code), ErrorCode::GroupIdNotFound);

    machine.advance(Duration::from_secs(8 * 24 * 60 * 60));
    assert!(machine.has_group() && machine.log.len() == length);
}

#[tokio::test(start_paused = true)]
async fn an_empty_consumer_group_refuses_all_requests_of_share_groups_until_it_is_deleted() {
    let service = Service::with_jobs().await;
    let mut first = Worker::new("first");

    assert_eq!(
        [
            send_as_consumer(&service, 0).await,
            send_as_consumer(&service, -1).await
        ],
        [ErrorCode::None; 2]
    );

    let described = service.describe().await;
    let codes = [
        first.beat(&service).await,
        code(described.error_code),
        code(service.alter(&[("jobs", 0, 5)]).await.error_code),
        code(service.delete_offsets(&["jobs"]).await.error_code),
    ];

    assert_eq!(codes, [ErrorCode::GroupIdNotFound; 4]);
    assert_eq!(
        described.error_message.as_deref(),
        Some("Group group is not a share group.")
    );
    assert_eq!(service.persister.of(JOBS), []);
    assert_eq!(service.delete_group().await, ErrorCode::None);
    assert_eq!(first.next(&service).await, (2, 2));
}

#[test]
fn a_join_sees_the_simple_group_of_a_commit_before_it() {
    let mut machine = Machine::prompt();
    assert!(
        machine
            .shard
            .needs_settled_state(&Input::Request(share_join(Responder::channel().0)))
    );

    machine.commit(commit_of("", -1, "jobs", 5)).unwrap();
    assert_eq!(
        machine.reply_now(share_join).unwrap_err().code,
        ErrorCode::GroupIdNotFound
    );
}

#[tokio::test(start_paused = true)]
async fn a_load_removes_the_share_group_hidden_by_a_classic_one() {
    let (service, _) = group_of_one().await;
    let mut earlier_release = Machine::prompt();
    earlier_release.stable_group(&["classic"]);

    let mut machine = service.machine();
    machine.log.extend(earlier_release.log);

    let loaded = machine.replayed();
    assert!(matches!(
        loaded.shard.groups().get(GROUP),
        Some(Group::Classic(_))
    ));

    let written: Vec<_> = loaded.log[machine.log.len()..]
        .iter()
        .map(|(key, _)| key[1])
        .collect();
    assert_eq!(written, [2, 14, 13, 12, 10, 15, 11, 2]);
}

#[tokio::test(start_paused = true)]
async fn the_end_of_the_last_session_leaves_nothing_outside_the_log() {
    let mut machine = group_of_one().await.0.machine();
    assert!(machine.shard.share_groups().sessions.has_sessions());
    machine.advance(60 * SECOND);
    assert!(!machine.shard.share_groups().sessions.has_sessions());
}

#[tokio::test(start_paused = true)]
async fn offsets_that_an_earlier_release_has_accepted_keep_the_id_of_a_share_group() {
    let (service, _) = group_of_one().await;
    let mut earlier_release = Machine::prompt();
    earlier_release
        .commit(commit_of("", -1, "jobs", 5))
        .unwrap();

    let mut machine = service.machine();
    *machine.shard.cluster_mut() = Arc::clone(&earlier_release.topics) as _;
    machine.log.extend(earlier_release.log);

    let mut loaded = machine.replayed();
    let written: Vec<_> = loaded.log[machine.log.len()..]
        .iter()
        .map(|(key, _)| key[1])
        .collect();
    assert_eq!(
        (written, loaded.fetch("jobs")),
        (vec![14, 13, 12, 10, 15, 11, 2], 5)
    );

    loaded.commit(commit_of("", -1, "jobs", 6)).unwrap();

    let mut again = loaded.replayed();
    assert_eq!(
        (again.fetch("jobs"), again.log.len()),
        (6, loaded.log.len())
    );
}
