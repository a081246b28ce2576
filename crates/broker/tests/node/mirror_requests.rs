//! The requests about a mirror whose source cannot be reached. The tests take the place of its coordinator.

use std::time::Duration;

use dohle_metadata::features::{DOHLE_VERSION, MIRRORS_FROM};
use dohle_protocol::messages::alter_mirror_request::AlteredConfig;
use dohle_protocol::messages::sync_mirror_request::{CopiedGroup, CopiedOffset};
use dohle_protocol::messages::update_features_request::FeatureUpdateKey;
use dohle_protocol::messages::update_mirror_request::CopiedTopic;
use dohle_protocol::messages::{
    AlterMirrorRequest, CutOverMirrorRequest, DescribeMirrorsRequest, DescribeMirrorsResponse,
    SyncMirrorRequest, UpdateFeaturesRequest, UpdateMirrorRequest,
};
use dohle_protocol::mirrors::{MirrorOperation, MirrorState};
use dohle_protocol::{ErrorCode, Request};
use dohle_security::{CLUSTER_NAME, Operation, Permission, ResourceType};
use tokio::time::{Instant, sleep};

use crate::authorization::AUTHORIZER;
use crate::clients_and_traffic::add_acl;
use crate::simulation::{Client, World, simulate};

const LISTENERS: &str = "listeners=PLAINTEXT://localhost:9092,CONTROLLER://localhost:9093\ncontroller.quorum.voters=1@localhost:9093\n";
const MIRROR: &str = "east";

async fn ask<Q: Request>(client: &mut Client, request: &Q) -> Q::Response {
    client.call(Q::KEY, Q::MAX_VERSION, request).await.unwrap()
}

async fn describe(client: &mut Client) -> DescribeMirrorsResponse {
    ask(client, &DescribeMirrorsRequest::default()).await
}

/// Fails after half a second.
async fn wait_until(mut is_met: impl AsyncFnMut() -> bool) {
    let started = Instant::now();
    while !is_met().await {
        assert!(started.elapsed() < Duration::from_millis(500));
        sleep(Duration::from_millis(10)).await;
    }
}

fn alteration(operation: MirrorOperation) -> AlterMirrorRequest {
    AlterMirrorRequest {
        name: MIRROR.to_owned(),
        operation: operation.code(),
        ..Default::default()
    }
}

fn cut_over() -> CutOverMirrorRequest {
    CutOverMirrorRequest {
        name: MIRROR.to_owned(),
        topics: None,
        timeout_ms: 10_000,
        ..Default::default()
    }
}

/// Creates the mirror with the topic "orders", and returns the epoch of its coordinator.
async fn create_mirror(world: &World, client: &mut Client) -> i64 {
    let update = FeatureUpdateKey {
        feature: DOHLE_VERSION.to_owned(),
        max_version_level: MIRRORS_FROM,
        ..Default::default()
    };
    assert_eq!(
        ask(
            client,
            &UpdateFeaturesRequest {
                feature_updates: vec![update],
                ..Default::default()
            }
        )
        .await
        .error_code,
        0
    );

    let configs = vec![AlteredConfig {
        name: "bootstrap.servers".to_owned(),
        value: Some("localhost:9192".to_owned()),
    }];
    let creation = AlterMirrorRequest {
        source_cluster_id: "other".to_owned(),
        configs,
        ..alteration(MirrorOperation::Create)
    };
    assert_eq!(ask(client, &creation).await, Default::default());

    let mut controller = Client::new(world.network.connect("CONTROLLER").unwrap());
    let topic = CopiedTopic {
        name: "orders".to_owned(),
        partition_count: 1,
        replication_factor: 1,
        ..Default::default()
    };

    let mut request = UpdateMirrorRequest {
        broker_id: 1,
        name: MIRROR.to_owned(),
        topics: vec![topic],
        ..Default::default()
    };

    // No response to a client has the epoch.
    while ask(&mut controller, &request).await.error_code == ErrorCode::StaleBrokerEpoch.code() {
        request.broker_epoch += 1;
        assert!(request.broker_epoch < 100);
    }

    wait_until(async || describe(client).await.topics.len() == 1).await;
    request.broker_epoch
}

#[test]
fn only_the_newest_offsets_of_the_coordinator_are_taken_and_none_after_a_stop() {
    simulate(1, |mut world| async move {
        world.configure(LISTENERS);

        let _node = world.start().await;
        let mut client = world.connect();
        let epoch = create_mirror(&world, &mut client).await;
        let topic_id = describe(&mut client).await.topics[0].topic_id;
        let copy = |coordinator_epoch, copy_number| {
            let offsets = vec![CopiedOffset {
                topic_id,
                offset: copy_number,
                ..Default::default()
            }];
            let groups = vec![CopiedGroup {
                group_id: "app".to_owned(),
                is_share_group: false,
                offsets,
            }];

            SyncMirrorRequest {
                name: MIRROR.to_owned(),
                coordinator_epoch,
                copy_number,
                groups,
                ..Default::default()
            }
        };

        wait_until(async || client.find_coordinator("app").await.unwrap().is_ok()).await;

        wait_until(async || {
            ask(&mut client, &copy(epoch, 5))
                .await
                .refused_groups
                .is_empty()
        })
        .await;

        assert_eq!(
            ask(&mut client, &copy(epoch, 4)).await.refused_groups.len(),
            1
        );
        assert_eq!(
            ask(&mut client, &copy(epoch + 1, 6)).await.error_code,
            ErrorCode::StaleBrokerEpoch.code()
        );

        let from_the_future = SyncMirrorRequest {
            metadata_offset: i64::MAX,
            ..copy(epoch, 7)
        };
        assert_eq!(
            ask(&mut client, &from_the_future).await.error_code,
            ErrorCode::RequestTimedOut.code()
        );

        ask(&mut client, &alteration(MirrorOperation::ForceStop)).await;
        wait_until(async || {
            describe(&mut client).await.topics[0].state == MirrorState::Stopped.code()
        })
        .await;

        assert_eq!(
            ask(&mut client, &copy(epoch, 8)).await.refused_groups.len(),
            1
        );
        assert_eq!(
            client.stable_offset("app", "orders", 0).await.unwrap(),
            Ok(5)
        );

        let stopped = describe(&mut client).await.mirrors.remove(0);
        assert_eq!(
            (stopped.source_problem, stopped.findings),
            (None, Vec::new())
        );
    });
}

#[test]
fn cut_over_without_the_source_changes_nothing() {
    simulate(1, |mut world| async move {
        world.configure(LISTENERS);

        let _node = world.start().await;
        let mut client = world.connect();
        create_mirror(&world, &mut client).await;

        for (request, error) in [
            (
                CutOverMirrorRequest {
                    name: "west".to_owned(),
                    ..cut_over()
                },
                ErrorCode::ResourceNotFound,
            ),
            (
                CutOverMirrorRequest {
                    topics: Some(vec!["none".to_owned()]),
                    ..cut_over()
                },
                ErrorCode::UnknownTopicOrPartition,
            ),
            (
                CutOverMirrorRequest {
                    topics: Some(Vec::new()),
                    ..cut_over()
                },
                ErrorCode::InvalidRequest,
            ),
            (
                CutOverMirrorRequest {
                    quiet_ms: -1,
                    ..cut_over()
                },
                ErrorCode::InvalidRequest,
            ),
        ] {
            assert_eq!(ask(&mut client, &request).await.error_code, error.code());
        }

        assert!(
            ask(&mut client, &cut_over()).await.obstacles[0]
                .starts_with("The source cannot be asked")
        );

        let DescribeMirrorsResponse {
            mirrors, topics, ..
        } = describe(&mut client).await;
        assert_eq!(
            (topics[0].state, mirrors[0].offsets_age_ms),
            (MirrorState::Mirroring.code(), -1)
        );
        assert!(mirrors[0].source_problem.is_some());
    });
}

#[test]
fn acls_decide_who_sees_and_stops_a_mirror() {
    const DENIED: i16 = ErrorCode::ClusterAuthorizationFailed.code();
    const CLUSTER: (ResourceType, &str) = (ResourceType::Cluster, CLUSTER_NAME);

    simulate(1, |mut world| async move {
        world.configure(&format!(
            "{LISTENERS}{AUTHORIZER}allow.everyone.if.no.acl.found=true\n"
        ));

        let _node = world.start().await;
        let mut client = world.connect();
        create_mirror(&world, &mut client).await;
        assert_eq!(describe(&mut client).await.mirrors[0].configs.len(), 1);

        add_acl(
            &mut client,
            Permission::Deny,
            Operation::All,
            (ResourceType::Topic, "orders"),
        )
        .await;

        add_acl(&mut client, Permission::Allow, Operation::Alter, CLUSTER).await;

        let described = describe(&mut client).await;
        assert!(
            described.topics.is_empty() && described.mirrors[0].configs.is_empty(),
            "{described:?}"
        );
        assert_eq!(
            ask(&mut client, &SyncMirrorRequest::default())
                .await
                .error_code,
            DENIED
        );

        add_acl(&mut client, Permission::Deny, Operation::Describe, CLUSTER).await;

        assert_eq!(
            describe(&mut client).await,
            DescribeMirrorsResponse {
                error_code: DENIED,
                ..Default::default()
            }
        );
        assert_eq!(ask(&mut client, &cut_over()).await.error_code, 0);

        add_acl(&mut client, Permission::Deny, Operation::Alter, CLUSTER).await;
        assert_eq!(ask(&mut client, &cut_over()).await.error_code, DENIED);
    });
}
