//! Requests to a controller of Apache Kafka, and its responses in the form that those of Dohle's controllers have.
//!
//! Only what Kafka's own brokers send is sent. The request of a client always travels in an [`envelope`]: without one,
//! the controller would carry it out with the rights of this broker.

use dohle_network::{Call, CallError, Client, ClientResponse};
use dohle_protocol::messages::{
    AllocateProducerIdsResponse, AlterPartitionResponse, AssignReplicasToDirsResponse,
    BrokerHeartbeatResponse, BrokerRegistrationRequest, BrokerRegistrationResponse,
    CreateTopicsResponse,
};
use dohle_protocol::{ApiKey, DecodeError, ErrorCode, Message, Reader};
use dohle_quorum::ControllerCall;
use tokio::time::Instant;

use crate::outbound::envelope;

/// Finds out whether a response comes from a controller that is not active.
type IsRefusal = fn(&ClientResponse) -> Result<bool, DecodeError>;

/// Sends a request, and waits for its response until `deadline`.
///
/// # Errors
/// [`CallError::Redirected`] if the controller is not active, and [`CallError::Unsupported`] if the request is not for
/// it.
pub(super) async fn call(
    client: &Client,
    call: &ControllerCall,
    deadline: Instant,
) -> Result<ClientResponse, CallError> {
    if let Some(sender) = &call.client {
        return envelope::forward(client, call, sender, deadline).await;
    }

    let api_key = call.api_key;
    let is_refusal: IsRefusal = match api_key {
        // The follower of the metadata reads these.
        ApiKey::Fetch | ApiKey::FetchSnapshot => |_| Ok(false),
        ApiKey::BrokerRegistration => has_not_controller::<BrokerRegistrationResponse>,
        ApiKey::BrokerHeartbeat => has_not_controller::<BrokerHeartbeatResponse>,
        ApiKey::AlterPartition => has_not_controller::<AlterPartitionResponse>,
        ApiKey::AllocateProducerIds => has_not_controller::<AllocateProducerIdsResponse>,
        ApiKey::AssignReplicasToDirs => has_not_controller::<AssignReplicasToDirsResponse>,
        // As in Kafka, a broker creates the topics of coordinators with its own rights.
        ApiKey::CreateTopics => has_not_controller::<CreateTopicsResponse>,
        _ => {
            let name = api_key.name();
            return Err(CallError::Unsupported(format!(
                "Apache Kafka's controllers take no {name} from a broker"
            )));
        }
    };

    let version = client.common_version(api_key, call.versions)?;
    let body = call.body(version);

    if api_key == ApiKey::BrokerRegistration {
        check_hosts(&BrokerRegistrationRequest::decode(
            &mut Reader::new(&body),
            version,
        )?)?;
    }

    let answer = client
        .call(
            Call {
                api_key,
                version,
                body,
                client: None,
                expects_response: true,
            },
            deadline,
        )
        .await?;

    if is_refusal(&answer)? {
        Err(CallError::Redirected(None))
    } else {
        Ok(answer)
    }
}

fn has_not_controller<R: Message>(answer: &ClientResponse) -> Result<bool, DecodeError> {
    let mut is_found = false;
    answer
        .decode::<R>()?
        .visit_errors(&mut |code| is_found |= code == ErrorCode::NotController.code());
    Ok(is_found)
}

/// Checks that each listener of a registration has a host. Dohle's controllers fill in an empty host. Kafka's active
/// controller fails at one and resigns, and so would each successor.
fn check_hosts(registration: &BrokerRegistrationRequest) -> Result<(), CallError> {
    match registration
        .listeners
        .iter()
        .find(|listener| listener.host.is_empty())
    {
        Some(listener) => Err(CallError::Unsupported(format!(
            "Apache Kafka's controllers need a host for the listener {}: name one in advertised.listeners",
            listener.name
        ))),
        None => Ok(()),
    }
}
