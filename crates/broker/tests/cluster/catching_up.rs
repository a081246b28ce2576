//! From whom a controller takes users and ACLs while it catches up, and to whom it gives them.

use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use dohle_metadata::Image;
use dohle_network::{
    Acceptor, Connection, ConnectionLimits, ListenerOptions, Outcome, Response, Server, Service,
};
use dohle_protocol::header::{RequestHeader, ResponderRole, encode_response_header_of};
use dohle_protocol::messages::{
    ApiVersionsResponse, FollowMetadataRequest, FollowMetadataResponse,
};
use dohle_protocol::{ApiKey, Message, Reader};
use dohle_quorum::replay_response;
use tokio::runtime::Handle;
use tokio::time::Instant;

use crate::controllers::wait_for_members;
use crate::node_rights::{
    AUTHORIZER, allow_cluster_action, connect_to_controller, refuses_a_stranger,
};
use crate::world::{CLUSTER_ID, Cluster, connect};

const NODES: [u8; 3] = [1, 2, 3];
const OPEN_WITHOUT_ACLS: &str = "allow.everyone.if.no.acl.found=true\n";
/// Long enough for every controller to ask the others more than once.
const ROUNDS: Duration = Duration::from_secs(3);

/// The request of a controller without metadata.
fn first_request() -> FollowMetadataRequest {
    FollowMetadataRequest {
        cluster_id: CLUSTER_ID.to_owned(),
        broker_id: -1,
        controller_id: 9,
        ..Default::default()
    }
}

fn follow(
    cluster: &mut Cluster,
    host: [u8; 4],
    request: FollowMetadataRequest,
) -> FollowMetadataResponse {
    let network = Arc::clone(&cluster.network);
    cluster.run(async move {
        connect_to_controller(&network, host)
            .await
            .call(ApiKey::FollowMetadata, 0, &request)
            .await
            .unwrap()
    })
}

/// A machine at the address of a former controller, which gives the same response to every FollowMetadata request.
struct Successor(FollowMetadataResponse);

impl Service for Successor {
    type Turn = ();

    async fn call(&self, _: &Connection, frame: Bytes, (): &mut ()) -> Outcome {
        let RequestHeader {
            api_key,
            api_version,
            correlation_id,
            ..
        } = RequestHeader::decode(&mut Reader::new(&frame)).unwrap();

        let key = ApiKey::from_code(api_key).unwrap();
        let mut writer = Response::writer();
        let responder = ResponderRole::Active {
            metadata_offset: None,
        };
        encode_response_header_of(&mut writer, key, api_version, correlation_id, &responder);

        match key {
            ApiKey::ApiVersions => ApiVersionsResponse::default().encode(&mut writer, api_version),
            ApiKey::FollowMetadata => self.0.encode(&mut writer, api_version),
            _ => return Outcome::Later(Box::pin(std::future::pending())),
        }

        Outcome::Now(Response::from_writer(writer))
    }

    fn end_turn(&self, (): ()) {}

    fn overlaps(&self, _: i16) -> bool {
        false
    }
}

/// Returns a quorum of three that denies ClusterAction to strangers. Its settings still list a fourth address, where a
/// machine offers metadata without ACLs at a far higher offset.
fn cluster_with_a_retired_address() -> Cluster {
    let mut cluster = Cluster::with_one_founder(1, true);
    let servers = "controller.quorum.bootstrap.servers=10.0.0.1:9093,10.0.0.2:9093,10.0.0.3:9093,10.0.0.4:9093\n";
    NODES.into_iter().for_each(|id| {
        cluster.reconfigure(id, &format!("{servers}{AUTHORIZER}{OPEN_WITHOUT_ACLS}"))
    });
    cluster.start(&NODES);
    wait_for_members(&mut cluster, 1, &NODES.map(|id| (i32::from(id), id)), &[]);

    let without_acls = follow(&mut cluster, [10, 0, 0, 1], first_request());
    assert!(without_acls.snapshot.is_some());

    allow_cluster_action(
        &mut cluster,
        "User:ANONYMOUS",
        &["10.0.0.1", "10.0.0.2", "10.0.0.3"],
    );

    let network = Arc::clone(&cluster.network);
    cluster.spawn(async move {
        let mut acceptor = Box::new(
            network
                .listen("retired", SocketAddr::from(([10, 0, 0, 4], 9093)))
                .unwrap(),
        );
        acceptor.listen().unwrap();

        let listeners = vec![ListenerOptions {
            name: "CONTROLLER".to_owned(),
            acceptor,
        }];
        let successor = Successor(FollowMetadataResponse {
            snapshot_offset: 1_000_000,
            ..without_acls
        });
        let _server = Server::start(
            listeners,
            Arc::new(successor),
            ConnectionLimits::default(),
            &Handle::current(),
        );

        std::future::pending::<()>().await;
    });

    cluster
}

fn refusals(cluster: &mut Cluster) -> [bool; 3] {
    NODES.map(|id| refuses_a_stranger(cluster, [10, 0, 0, id]))
}

#[test]
fn controller_that_has_caught_up_takes_no_acls_from_a_retired_address_even_without_a_leader() {
    let mut cluster = cluster_with_a_retired_address();
    cluster.run_for(ROUNDS);
    assert_eq!(refusals(&mut cluster), [true; 3]);

    cluster.kill(1);
    cluster.kill(2);
    cluster.run_for(ROUNDS);
    assert!(refuses_a_stranger(&mut cluster, [10, 0, 0, 3]));
}

#[test]
fn starting_controller_asks_a_retired_address_last_and_forgets_its_acls_once_it_has_caught_up() {
    let mut cluster = cluster_with_a_retired_address();
    NODES.into_iter().for_each(|id| cluster.kill(id));
    cluster.begin(3);
    cluster.run_for(ROUNDS);
    assert!(
        refuses_a_stranger(&mut cluster, [10, 0, 0, 3]),
        "it asks the voters first"
    );

    cluster.run_for(Duration::from_secs(10));
    assert!(
        !refuses_a_stranger(&mut cluster, [10, 0, 0, 3]),
        "for all it knows, the quorum has moved to that address"
    );

    cluster.start(&[1, 2]);
    cluster.run_for(ROUNDS);
    assert_eq!(refusals(&mut cluster), [true; 3]);
}

#[test]
fn controller_with_another_history_gets_an_error_and_one_that_is_ahead_gets_nothing() {
    const HOST: [u8; 4] = [10, 0, 1, 1];

    let mut cluster = Cluster::new(2, 1);
    cluster.start(&[1]);

    let end = follow(&mut cluster, HOST, first_request());
    let network = Arc::clone(&cluster.network);
    cluster.run(async move {
        connect(&network, 1)
            .await
            .unwrap()
            .create_replicated_topic("new", 1, 1, &[])
            .await
            .unwrap()
    });

    let known = FollowMetadataRequest {
        offset: end.committed_offset,
        entry_epoch: end.entry_epoch,
        decided_at_ms: end.decided_at_ms,
        ..first_request()
    };

    let same_history = follow(&mut cluster, HOST, known.clone());
    assert_eq!(
        (same_history.error_code, same_history.entries[0].offset),
        (0, known.offset + 1)
    );

    let other_epoch = FollowMetadataRequest {
        entry_epoch: known.entry_epoch + 1,
        ..known.clone()
    };
    let other_time = FollowMetadataRequest {
        decided_at_ms: known.decided_at_ms + 1,
        ..known.clone()
    };
    for request in [other_epoch, other_time] {
        let response = follow(&mut cluster, HOST, request);
        assert!(
            response.error_code != 0 && response.entries.is_empty(),
            "{response:?}"
        );
        assert!(
            response
                .error_message
                .unwrap()
                .contains("restored from a backup")
        );
    }

    let ahead = follow(
        &mut cluster,
        HOST,
        FollowMetadataRequest {
            offset: 1_000_000,
            ..known
        },
    );

    assert!(
        ahead.error_code == 0 && ahead.entries.is_empty() && ahead.snapshot.is_none(),
        "{ahead:?}"
    );
}

/// The metadata for which it would wait may have ACLs that deny the request.
#[test]
fn request_that_was_authorized_without_metadata_does_not_wait_for_some() {
    let mut cluster =
        Cluster::with_controllers(3, 3, 3, &format!("{AUTHORIZER}{OPEN_WITHOUT_ACLS}"));

    // The first leader needs this long for its first decision.
    let round_trip = Duration::from_millis(150);
    cluster.set_round_trip(round_trip);
    NODES.into_iter().for_each(|id| cluster.begin(id));
    cluster.run_for(round_trip);

    let network = Arc::clone(&cluster.network);
    cluster.run(async move {
        let mut image = Arc::<Image>::default();
        for id in NODES.into_iter().cycle() {
            let mut client = connect_to_controller(&network, [10, 0, 1, id]).await;
            // A simulated listener accepts connections before its node serves them.
            client.api_versions().await.unwrap();

            let offset = image.metadata_offset();
            let sent = Instant::now();

            let request = FollowMetadataRequest {
                broker_id: 9,
                controller_id: -1,
                offset,
                max_wait_ms: 10_000,
                ..first_request()
            };

            let response = client
                .call(ApiKey::FollowMetadata, 0, &request)
                .await
                .unwrap();
            assert!(
                sent.elapsed() < round_trip / 3,
                "the request was held for {:?}",
                sent.elapsed()
            );

            image = replay_response(image, &response, drop).unwrap();

            if !image.is_empty() {
                return;
            }
        }
    });
}
