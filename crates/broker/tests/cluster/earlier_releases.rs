//! Brokers beside a controller of an earlier release.

use std::net::SocketAddr;
use std::sync::Arc;

use bytes::Bytes;
use dohle_network::{
    Acceptor, Connection, ConnectionLimits, ListenerOptions, Outcome, Response, Server, Service,
};
use dohle_protocol::header::RequestHeader;
use dohle_protocol::messages::alter_client_quotas_request::{EntityData, EntryData, OpData};
use dohle_protocol::messages::{
    AlterClientQuotasRequest, AlterClientQuotasResponse, ApiVersionsResponse,
};
use dohle_protocol::{ApiKey, ErrorCode, Message, Reader};
use tokio::runtime::Handle;

use crate::world::{Cluster, connect};

/// A controller that advertises no API, and answers nothing but ApiVersions.
struct EarlierController;

impl Service for EarlierController {
    type Turn = ();

    async fn call(&self, _: &Connection, frame: Bytes, (): &mut ()) -> Outcome {
        let header = RequestHeader::decode(&mut Reader::new(&frame)).unwrap();
        if header.api_key != ApiKey::ApiVersions.code() {
            return Outcome::Later(Box::pin(std::future::pending()));
        }

        let mut writer = Response::writer();
        writer.raw(&header.correlation_id.to_be_bytes());
        ApiVersionsResponse::default().encode(&mut writer, header.api_version);
        Outcome::Now(Response::from_writer(writer))
    }

    fn end_turn(&self, (): ()) {}

    fn overlaps(&self, _: i16) -> bool {
        false
    }
}

#[test]
fn request_that_the_controller_does_not_know_is_refused_with_the_cause() {
    let mut cluster = Cluster::new(1, 2);
    for id in [1, 2] {
        let without_logins = "\nlistener.security.protocol.map=PLAINTEXT:PLAINTEXT,NODES:PLAINTEXT,CONTROLLER:PLAINTEXT\n";
        cluster.reconfigure(id, without_logins);
    }

    cluster.start(&[1, 2]);
    cluster.kill(1);

    let network = Arc::clone(&cluster.network);
    let response: AlterClientQuotasResponse = cluster.run(async move {
        let mut acceptor = Box::new(
            network
                .listen("earlier", SocketAddr::from(([10, 0, 1, 1], 9093)))
                .unwrap(),
        );
        acceptor.listen().unwrap();

        let listeners = vec![ListenerOptions {
            name: "CONTROLLER".to_owned(),
            acceptor,
        }];
        let _controller = Server::start(
            listeners,
            Arc::new(EarlierController),
            ConnectionLimits::default(),
            &Handle::current(),
        );

        let entity = vec![EntityData {
            entity_type: "user".to_owned(),
            entity_name: None,
        }];
        let ops = vec![OpData {
            key: "producer_byte_rate".to_owned(),
            value: 1000.0,
            remove: false,
        }];
        let request = AlterClientQuotasRequest {
            entries: vec![EntryData { entity, ops }],
            validate_only: false,
        };

        connect(&network, 2)
            .await
            .unwrap()
            .call(ApiKey::AlterClientQuotas, 1, &request)
            .await
            .unwrap()
    });

    let refusal = &response.entries[0];
    assert_eq!(
        refusal.error_code,
        ErrorCode::UnsupportedVersion.code(),
        "{refusal:?}"
    );

    let message = refusal.error_message.as_deref().unwrap();
    assert!(
        message.contains("earlier release") && message.contains("AlterClientQuotas"),
        "{message}"
    );
}
