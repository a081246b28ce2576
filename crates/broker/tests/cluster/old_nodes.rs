//! Nodes that start beside a broker of a release before the previous one.

use std::net::SocketAddr;
use std::sync::Arc;

use bytes::Bytes;
use dohle_metadata::FeatureRange;
use dohle_metadata::features::{READABLE_RECORDS, SUPPORTED};
use dohle_model::Uuid;
use dohle_network::{
    Acceptor, Connection, ConnectionLimits, ListenerOptions, Outcome, Response, Server, Service,
};
use dohle_protocol::header::RequestHeader;
use dohle_protocol::messages::api_versions_response::ApiVersion;
use dohle_protocol::messages::broker_registration_request::{Feature, Listener};
use dohle_protocol::messages::{
    ApiVersionsResponse, BrokerHeartbeatRequest, BrokerHeartbeatResponse,
    BrokerRegistrationRequest, BrokerRegistrationResponse,
};
use dohle_protocol::{ApiKey, Message, Reader};
use tokio::runtime::Handle;

use crate::node_rights::connect_to_controller;
use crate::world::{CLUSTER_ID, Cluster, address_of};

const OLD_BROKER: u8 = 99;
const REFUSAL: &str = "run a release of Dohle before 0.4.0: node 99 at 10.0.0.99:9092.";

/// A broker that lists one API, and answers nothing but ApiVersions.
struct Listing(ApiKey);

impl Service for Listing {
    type Turn = ();

    async fn call(&self, _: &Connection, frame: Bytes, (): &mut ()) -> Outcome {
        let header = RequestHeader::decode(&mut Reader::new(&frame)).unwrap();
        if header.api_key != ApiKey::ApiVersions.code() {
            return Outcome::Later(Box::pin(std::future::pending()));
        }

        let listed = ApiVersion {
            api_key: self.0.code(),
            ..Default::default()
        };
        let response = ApiVersionsResponse {
            api_keys: vec![listed],
            ..Default::default()
        };

        let mut writer = Response::writer();
        writer.raw(&header.correlation_id.to_be_bytes());
        response.encode(&mut writer, header.api_version);
        Outcome::Now(Response::from_writer(writer))
    }

    fn end_turn(&self, (): ()) {}

    fn overlaps(&self, _: i16) -> bool {
        false
    }
}

fn registration() -> BrokerRegistrationRequest {
    let feature = |(name, range): (&str, FeatureRange)| Feature {
        name: name.to_owned(),
        min_supported_version: range.min,
        max_supported_version: range.max,
    };
    let features = SUPPORTED.into_iter().chain([READABLE_RECORDS]);
    let listener = Listener {
        name: "PLAINTEXT".to_owned(),
        host: address_of(OLD_BROKER).to_string(),
        port: 9092,
        ..Default::default()
    };

    BrokerRegistrationRequest {
        broker_id: OLD_BROKER.into(),
        cluster_id: CLUSTER_ID.to_owned(),
        incarnation_id: Uuid([1; 16]),
        listeners: vec![listener],
        features: features.map(feature).collect(),
        log_dirs: vec![Uuid([2; 16])],
        ..Default::default()
    }
}

/// Starts node 1 as the only controller, and registers an old broker there. The process at its address lists `api`.
fn cluster_with_an_old_registration(api: Option<ApiKey>) -> Cluster {
    let mut cluster = Cluster::with_controllers(1, 2, 1, "");
    for id in [1, 2] {
        let without_logins = "\nlistener.security.protocol.map=PLAINTEXT:PLAINTEXT,NODES:PLAINTEXT,CONTROLLER:PLAINTEXT\n";
        cluster.reconfigure(id, without_logins);
    }
    cluster.start(&[1]);

    if let Some(api) = api {
        let network = Arc::clone(&cluster.network);
        cluster.spawn(async move {
            let address = SocketAddr::new(address_of(OLD_BROKER), 9092);
            let mut acceptor = Box::new(network.listen("old", address).unwrap());
            acceptor.listen().unwrap();

            let name = "PLAINTEXT".to_owned();
            let listeners = vec![ListenerOptions { name, acceptor }];
            let limits = ConnectionLimits::default();
            let service = Arc::new(Listing(api));
            let _server = Server::start(listeners, service, limits, &Handle::current());

            std::future::pending().await
        });
    }

    let network = Arc::clone(&cluster.network);
    cluster.run(async move {
        let mut client = connect_to_controller(&network, [10, 0, 1, 1]).await;
        let request = registration();
        let call = client.call(ApiKey::BrokerRegistration, 4, &request);
        let registered: BrokerRegistrationResponse = call.await.unwrap();

        let heartbeat = BrokerHeartbeatRequest {
            broker_id: OLD_BROKER.into(),
            broker_epoch: registered.broker_epoch,
            current_metadata_offset: 1_000,
            ..Default::default()
        };
        let call = client.call(ApiKey::BrokerHeartbeat, 1, &heartbeat);
        let response: BrokerHeartbeatResponse = call.await.unwrap();
        assert!(!response.is_fenced, "{registered:?} {response:?}");
    });

    cluster
}

#[test]
fn node_refuses_only_a_broker_that_still_runs_its_old_release() {
    for (api, is_refused) in [
        (Some(ApiKey::ClaimBucket), true),
        // The broker has stopped, or has been replaced by 0.4.0 or by Apache Kafka.
        (None, false),
        (Some(ApiKey::DescribeTopicRules), false),
        (Some(ApiKey::Fetch), false),
    ] {
        let refusal = cluster_with_an_old_registration(api).check_releases(2);

        let names_broker = refusal.as_ref().map(|message| message.contains(REFUSAL));
        assert_eq!(names_broker, is_refused.then_some(true), "{refusal:?}");
    }
}

#[test]
fn only_controller_finds_an_old_broker_in_its_own_metadata() {
    let mut cluster = cluster_with_an_old_registration(Some(ApiKey::ClaimBucket));
    cluster.kill(1);
    assert_eq!(cluster.check_releases(1), None);

    cluster.begin(1);
    cluster.wait_until("the start has an end", |cluster| {
        cluster.is_running(1) || cluster.failure(1).is_some()
    });

    assert!(cluster.failure(1).unwrap().contains(REFUSAL));
}
