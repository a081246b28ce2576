//! A controller with an authorizer, and the requests that brokers forward to it.

use bytes::Bytes;
use dohle_model::Uuid;
use dohle_protocol::header::{ForwardedClient, RequestHeader, decode_responder};
use dohle_protocol::{ApiKey, Reader, Writer};

use crate::authorization::{AUTHORIZER, DENIALS};
use crate::every_api::{ADVERTISED, prepare};
use crate::requests::{errors, request};
use crate::simulation::{Client, World, simulate};

const FORWARDED: [ApiKey; 17] = [
    ApiKey::CreateTopics,
    ApiKey::DeleteTopics,
    ApiKey::CreatePartitions,
    ApiKey::ElectLeaders,
    ApiKey::AlterPartitionReassignments,
    ApiKey::UpdateFeatures,
    ApiKey::UnregisterBroker,
    ApiKey::UnregisterController,
    ApiKey::AlterConfigs,
    ApiKey::IncrementalAlterConfigs,
    ApiKey::CreateAcls,
    ApiKey::DeleteAcls,
    ApiKey::AlterUserScramCredentials,
    ApiKey::AlterClientQuotas,
    ApiKey::DescribeQuorum,
    ApiKey::AddRaftVoter,
    ApiKey::RemoveRaftVoter,
];

/// Sends a request in the newest version, as a broker does that has allowed it to `user`. Returns the error codes.
async fn forward(broker: &mut Client, user: &str, api: ApiKey, topic_id: Uuid) -> Vec<i16> {
    let (.., version) = ADVERTISED
        .into_iter()
        .find(|(key, ..)| *key == api)
        .unwrap();

    let client = ForwardedClient {
        principal_kind: "User".to_owned(),
        principal_name: user.to_owned(),
        address: "10.0.0.7".to_owned(),
        client_id: None,
        knows_quota_errors: true,
    };

    let header = RequestHeader {
        api_key: api.code(),
        api_version: version,
        correlation_id: 0,
        client_id: None,
    };

    let mut writer = Writer::new();
    header.encode_as_node(Some(&client), &mut writer);
    writer.raw(&request(api, version, topic_id));

    broker
        .send_bytes(
            &i32::try_from(writer.as_slice().len())
                .unwrap()
                .to_be_bytes(),
        )
        .await
        .unwrap();

    broker.send_bytes(writer.as_slice()).await.unwrap();

    let frame: Bytes = broker.read_frame().await.unwrap();
    let mut reader = Reader::new(&frame);
    reader.int32().unwrap();
    decode_responder(&mut reader, api, version).unwrap();

    errors(api, version, &frame.slice(reader.position()..))
}

#[test]
fn controller_decides_by_the_rights_of_the_client_and_not_by_those_of_its_broker() {
    simulate(1, |mut world: World| async move {
        world.configure(&format!(
            "{AUTHORIZER}super.users=User:ANONYMOUS;User:admin\n\
             listeners=PLAINTEXT://localhost:9092,CONTROLLER://localhost:9093\n\
             controller.quorum.voters=1@localhost:9093\n"
        ));

        let node = world.start().await;
        let topic_id = prepare(&mut world.connect()).await;
        let mut broker = Client::new(world.network.connect("CONTROLLER").unwrap());
        let is_denial = |code: &i16| DENIALS.iter().any(|denial| denial.code() == *code);
        let before = world.connect().metadata().await.unwrap().topics;

        for api in FORWARDED {
            let codes = forward(&mut broker, "alice", api, topic_id).await;
            let is_denied = codes.iter().any(is_denial)
                && codes.iter().all(|code| *code == 0 || is_denial(code));
            assert!(is_denied, "{}: {codes:?}", api.name());
        }

        assert_eq!(world.connect().metadata().await.unwrap().topics, before);

        for api in FORWARDED {
            let codes = forward(&mut broker, "admin", api, topic_id).await;
            assert!(!codes.iter().any(is_denial), "{}: {codes:?}", api.name());
        }

        node.shutdown().await;
    });
}
