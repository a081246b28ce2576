//! DescribePrograms (API key 10013, ours): tells `dohle status` which nodes run Apache Kafka, and which run Dohle.
//!
//! A client seldom reaches the controllers or has an account there, and a broker always does. The response needs no
//! active controller.

use std::sync::Arc;
use std::time::Duration;

use dohle_metadata::ControllerImage;
use dohle_metadata::features::{READABLE_RECORDS, WAY_BACK};
use dohle_protocol::ErrorCode;
use dohle_protocol::messages::describe_programs_response::ControllerProgram;
use dohle_protocol::messages::{DescribeProgramsRequest, DescribeProgramsResponse};
use dohle_security::Operation;
use futures_util::future::join_all;
use tokio::time::timeout;

use super::{Answer, RequestContext};
use crate::authorization::access::Access;
use crate::authorization::api::{Api, Authorization};
use crate::outbound::dialer::{Destination, controller_address};
use crate::state::BrokerState;

/// How long a controller may take to accept a connection and a login. `dohle status` waits for 5 s.
const ANSWER_MAX: Duration = Duration::from_secs(3);

/// DescribePrograms needs the permission that DescribeQuorum needs.
impl Api for DescribeProgramsRequest {
    fn authorize(&mut self, access: &Access, _: i16) -> Authorization<DescribeProgramsResponse> {
        Authorization::all_or_nothing(access.cluster(Operation::Describe), || {
            DescribeProgramsResponse {
                error_code: ErrorCode::ClusterAuthorizationFailed.code(),
                ..Default::default()
            }
        })
    }
}

/// Describes the controllers in `voter_ids`, or all registered ones if that is empty.
pub(crate) async fn handle(
    context: &RequestContext<'_>,
    request: DescribeProgramsRequest,
) -> Answer<DescribeProgramsResponse> {
    let broker = Arc::clone(context.broker);
    Answer::Later(Box::pin(async move {
        let image = broker.image.load_full();
        let is_wanted = |id: i32| request.voter_ids.is_empty() || request.voter_ids.contains(&id);
        let controllers: Vec<_> = image
            .controllers()
            .filter(|it| is_wanted(it.id))
            .map(|it| examine(&broker, it))
            .collect();

        let dohle_brokers = image
            .brokers()
            .filter(|it| it.features.contains_key(READABLE_RECORDS.0));
        let dohle_broker_ids = dohle_brokers.map(|it| it.id.0).collect();

        DescribeProgramsResponse {
            error_code: ErrorCode::None.code(),
            is_combined: broker.static_config.roles.controller,
            dohle_broker_ids,
            build: broker.environment.build.to_owned(),
            controllers: join_all(controllers).await,
        }
    }))
}

/// Asks the controller itself, because one whose program lacks the majority cannot renew its registration.
async fn examine(broker: &BrokerState, controller: &ControllerImage) -> ControllerProgram {
    let registered = ControllerProgram {
        controller_id: controller.id,
        is_kafka: !controller.features.contains_key(READABLE_RECORDS.0),
        can_go_back: controller.features.contains_key(WAY_BACK.0),
        unreachable: None,
    };

    // Such a controller stays what it is, so a cluster without a past in Apache Kafka opens no connections.
    if !registered.is_kafka && !registered.can_go_back {
        return registered;
    }

    let unreachable = |reason: String| ControllerProgram {
        unreachable: Some(reason),
        ..registered.clone()
    };
    let Some((host, port)) = controller_address(broker.static_config.as_started(), controller)
    else {
        return unreachable(
            "it has registered no address for this broker's controller listener".to_owned(),
        );
    };

    let peers = &broker.peers;
    let destination = Destination::Replica(controller.id);
    let dialing =
        peers
            .routes
            .dialer
            .dial(destination, (host, port), &peers.client_id, &peers.runtime);

    match timeout(ANSWER_MAX, dialing).await {
        Ok(Ok(client)) => {
            // A voter cannot be finalized before it has registered as Dohle's.
            let is_kafka = client.is_kafkas_controller();
            ControllerProgram {
                is_kafka,
                can_go_back: !is_kafka,
                ..registered.clone()
            }
        }
        Ok(Err(error)) => unreachable(error.to_string()),
        Err(_) => unreachable(format!("{host}:{port} does not answer")),
    }
}
