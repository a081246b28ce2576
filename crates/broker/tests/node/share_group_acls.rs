//! What a client sees of a share group that reads a topic which is hidden from it.

use std::time::Duration;

use dohle_broker::Node;
use dohle_protocol::messages::create_acls_request::AclCreation;
use dohle_protocol::messages::delete_share_group_offsets_request::DeleteShareGroupOffsetsRequestTopic;
use dohle_protocol::messages::describe_share_group_offsets_request::{
    DescribeShareGroupOffsetsRequestGroup, DescribeShareGroupOffsetsRequestTopic,
};
use dohle_protocol::messages::{
    CreateAclsRequest, CreateAclsResponse, DeleteShareGroupOffsetsRequest,
    DeleteShareGroupOffsetsResponse, DescribeShareGroupOffsetsRequest,
    DescribeShareGroupOffsetsResponse, ShareGroupDescribeRequest, ShareGroupDescribeResponse,
};
use dohle_protocol::{ApiKey, ErrorCode};
use dohle_security::{Operation, PatternType, Permission, ResourceType};
use tokio::time::sleep;

use crate::authorization::AUTHORIZER;
use crate::simulation::{Client, World, simulate};

const GROUP: &str = "workers";
const OPEN: &str = "open";
/// The name of a topic and of a group with which the client may do nothing.
const HIDDEN: &str = "hidden";
const TOPIC_DENIED: i16 = ErrorCode::TopicAuthorizationFailed.code();
const GROUP_DENIED: i16 = ErrorCode::GroupAuthorizationFailed.code();

/// Starts a node whose group is at offset 7 in both topics, and has a member in the hidden one. Then hides that.
async fn start(world: &mut World) -> (Node, Client) {
    world.configure(&format!(
        "{AUTHORIZER}allow.everyone.if.no.acl.found=true\n"
    ));

    let node = world.start().await;
    let mut client = world.connect();
    for topic in [OPEN, HIDDEN] {
        client.create_topic(topic, 1, &[]).await.unwrap();

        while client.find_coordinator(GROUP).await.unwrap().is_err()
            || client
                .alter_share_offset(GROUP, topic, 7)
                .await
                .unwrap()
                .is_err()
        {
            sleep(Duration::from_millis(10)).await;
        }
    }

    client
        .share_heartbeat(GROUP, ("one", 0), HIDDEN)
        .await
        .unwrap()
        .unwrap();

    let deny = |resource: ResourceType| AclCreation {
        resource_type: resource.code(),
        resource_name: HIDDEN.to_owned(),
        resource_pattern_type: PatternType::Literal.code(),
        principal: "User:ANONYMOUS".to_owned(),
        host: "*".to_owned(),
        operation: Operation::All.code(),
        permission_type: Permission::Deny.code(),
    };

    let request = CreateAclsRequest {
        creations: vec![deny(ResourceType::Topic), deny(ResourceType::Group)],
    };
    let created: CreateAclsResponse = client.call(ApiKey::CreateAcls, 3, &request).await.unwrap();
    assert!(created.results.iter().all(|result| result.error_code == 0));

    (node, client)
}

#[test]
fn each_entry_of_a_request_for_offsets_is_restricted_by_itself() {
    simulate(1, |mut world| async move {
        let (_node, mut client) = start(&mut world).await;
        let topic = |name: &&str| DescribeShareGroupOffsetsRequestTopic {
            topic_name: (*name).to_owned(),
            partitions: vec![0],
        };
        let entry = |group: &str, topics: Option<&[&str]>| DescribeShareGroupOffsetsRequestGroup {
            include_untouched: false,
            group_id: group.to_owned(),
            topics: topics.map(|names| names.iter().map(topic).collect()),
        };
        let groups = vec![
            entry(GROUP, Some(&[HIDDEN, OPEN])),
            entry(HIDDEN, None),
            entry(GROUP, None),
            entry(GROUP, None),
        ];

        let response: DescribeShareGroupOffsetsResponse = client
            .call(
                ApiKey::DescribeShareGroupOffsets,
                1,
                &DescribeShareGroupOffsetsRequest { groups },
            )
            .await
            .unwrap();

        let seen = response.groups.iter().map(|group| {
            let topics = group.topics.iter().map(|it| {
                (
                    &*it.topic_name,
                    it.topic_id.is_zero(),
                    it.partitions[0].start_offset,
                    it.partitions[0].error_code,
                )
            });

            (
                &*group.group_id,
                group.error_code,
                topics.collect::<Vec<_>>(),
            )
        });

        let open = (OPEN, false, 7, 0);
        let hidden = (HIDDEN, true, -1, TOPIC_DENIED);
        let expected = [
            (GROUP, 0, vec![open, hidden]),
            (HIDDEN, GROUP_DENIED, Vec::new()),
            (GROUP, 0, vec![open]),
            (GROUP, 0, vec![open]),
        ];

        assert_eq!(seen.collect::<Vec<_>>(), expected);
    });
}

#[test]
fn hidden_topic_can_be_neither_subscribed_to_nor_seen_in_an_assignment_nor_changed() {
    simulate(2, |mut world| async move {
        let (_node, mut client) = start(&mut world).await;
        assert_eq!(
            client
                .share_heartbeat(GROUP, ("two", 0), HIDDEN)
                .await
                .unwrap()
                .err(),
            Some(TOPIC_DENIED)
        );
        assert_eq!(
            client
                .share_heartbeat(HIDDEN, ("two", 0), OPEN)
                .await
                .unwrap()
                .err(),
            Some(GROUP_DENIED)
        );

        let group_ids = [GROUP, HIDDEN, GROUP].map(str::to_owned).to_vec();
        let request = ShareGroupDescribeRequest {
            group_ids,
            include_authorized_operations: true,
        };
        let response: ShareGroupDescribeResponse = client
            .call(ApiKey::ShareGroupDescribe, 1, &request)
            .await
            .unwrap();
        let seen: Vec<_> = response
            .groups
            .iter()
            .map(|group| (group.error_code, group.members.len()))
            .collect();

        assert_eq!(
            seen,
            [(GROUP_DENIED, 0), (TOPIC_DENIED, 0), (TOPIC_DENIED, 0)]
        );

        client
            .share_heartbeat(GROUP, ("one", -1), HIDDEN)
            .await
            .unwrap()
            .unwrap();
        assert_eq!(
            client.alter_share_offset(GROUP, HIDDEN, 0).await.unwrap(),
            Err(TOPIC_DENIED)
        );

        let topics = [OPEN, HIDDEN].map(|name| DeleteShareGroupOffsetsRequestTopic {
            topic_name: name.to_owned(),
        });
        let request = DeleteShareGroupOffsetsRequest {
            group_id: GROUP.to_owned(),
            topics: topics.to_vec(),
        };
        let response: DeleteShareGroupOffsetsResponse = client
            .call(ApiKey::DeleteShareGroupOffsets, 0, &request)
            .await
            .unwrap();
        let seen: Vec<_> = response
            .responses
            .iter()
            .map(|topic| (&*topic.topic_name, topic.error_code))
            .collect();
        assert_eq!(seen, [(HIDDEN, TOPIC_DENIED), (OPEN, 0)]);
    });
}
