//! Forwards the request of a client to a controller of Apache Kafka, which checks it against the client's rights
//! (KIP-590).
//!
//! Handlers pass requests on in their newest version. An older controller gets the version that it has, if that means
//! the same.

use std::net::IpAddr;

use bytes::Bytes;
use dohle_network::{Call, CallError, Client, ClientResponse};
use dohle_protocol::header::{RequestHeader, decode_responder};
use dohle_protocol::messages::{
    AddRaftVoterRequest, AlterPartitionReassignmentsRequest, DeleteTopicsRequest, EnvelopeRequest,
    EnvelopeResponse, UpdateFeaturesRequest, UpdateFeaturesResponse,
};
use dohle_protocol::records::embedded::DefaultPrincipalData;
use dohle_protocol::records::encode_versioned;
use dohle_protocol::{ApiKey, DecodeError, ErrorCode, Message, Reader, VersionRange, Writer};
use dohle_quorum::ControllerCall;
use dohle_security::ClientIdentity;
use tokio::time::Instant;

/// Sends the request of `sender`, and returns the response to it.
///
/// # Errors
/// [`CallError::Redirected`] if the controller is not active. [`CallError::Unsupported`] if its versions cannot express
/// the request, or if it refuses the envelope itself.
pub(super) async fn forward(
    client: &Client,
    call: &ControllerCall,
    sender: &ClientIdentity,
    deadline: Instant,
) -> Result<ClientResponse, CallError> {
    let api_key = call.api_key;
    let newest = if sender.knows_quota_errors {
        call.versions.max
    } else {
        last_without_quota_errors(call)
    };
    let version = client.common_version(api_key, VersionRange::new(0, newest))?;

    let body = body_in(call, version, newest)?;
    let envelope = Call::new(
        &seal(api_key, version, &body, sender),
        client.version_of::<EnvelopeRequest>()?,
    );
    let EnvelopeResponse {
        response_data,
        error_code,
    } = client.call(envelope, deadline).await?.decode()?;
    match (
        ErrorCode::from_code(error_code).unwrap_or(ErrorCode::UnknownServerError),
        response_data,
    ) {
        (ErrorCode::None, Some(frame)) => Ok(open(api_key, version, &frame)?),
        (ErrorCode::NotController, _) => Err(CallError::Redirected(None)),
        (error, _) => Err(CallError::Unsupported(format!(
            "Apache Kafka's controller refuses the envelope with {}. This broker needs ClusterAction on the cluster, and \
             the controller needs the default principal.builder.class",
            error.name()
        ))),
    }
}

/// The last version of a request without errors for quotas. The controller concludes from the version whether it may
/// refuse a request that exceeds the quota of mutations (KIP-599).
fn last_without_quota_errors(call: &ControllerCall) -> i16 {
    match call.api_key {
        ApiKey::CreateTopics => 5,
        ApiKey::DeleteTopics => 4,
        ApiKey::CreatePartitions => 2,
        _ => call.versions.max,
    }
}

fn decoded<Q: Message>(call: &ControllerCall) -> Result<Q, DecodeError> {
    Q::decode(&mut Reader::new(&call.body(Q::MAX_VERSION)), Q::MAX_VERSION)
}

fn encoded(message: &impl Message, version: i16) -> Bytes {
    let mut writer = Writer::new();
    message.encode(&mut writer, version);
    writer.into_bytes()
}

/// The request in `version`. The client has asked for nothing that `newest` lacks.
fn body_in(call: &ControllerCall, version: i16, newest: i16) -> Result<Bytes, CallError> {
    let lost = match (call.api_key, version) {
        (ApiKey::DeleteTopics, ..6) if version == newest => {
            let request: DeleteTopicsRequest = decoded(call)?;
            let topic_names = request
                .topics
                .iter()
                .filter_map(|topic| topic.name.clone())
                .collect();
            return Ok(encoded(
                &DeleteTopicsRequest {
                    topic_names,
                    ..request
                },
                version,
            ));
        }
        _ if version == newest => None,
        (ApiKey::AlterPartitionReassignments, 0) => {
            let request: AlterPartitionReassignmentsRequest = decoded(call)?;
            (!request.allow_replication_factor_change).then_some("keep the replication factor")
        }
        (ApiKey::AddRaftVoter, 0) => {
            let request: AddRaftVoterRequest = decoded(call)?;
            (!request.ack_when_committed).then_some("answer before the change is committed")
        }
        (ApiKey::UpdateFeatures, 1) => {
            let request: UpdateFeaturesRequest = decoded(call)?;
            (request.feature_updates.len() > 1)
                .then_some("change several features as one. Change one at a time")
        }
        _ => Some("carry out this request"),
    };

    match lost {
        None => Ok(call.body(version)),
        Some(lost) => Err(CallError::Unsupported(format!(
            "Apache Kafka's controller has only version {version} of {}, which cannot {lost}",
            call.api_key.name()
        ))),
    }
}

fn seal(
    api_key: ApiKey,
    api_version: i16,
    body: &[u8],
    sender: &ClientIdentity,
) -> EnvelopeRequest {
    let mut header = Writer::new();
    let client_id = sender.client_id.clone();
    RequestHeader {
        api_key: api_key.code(),
        api_version,
        correlation_id: 0,
        client_id,
    }
    .encode(&mut header);

    let principal = DefaultPrincipalData {
        r#type: sender.principal.kind().to_owned(),
        name: sender.principal.name().to_owned(),
        // Only requests about tokens depend on it, and this broker has refused those of a client that has logged in
        // with one.
        token_authenticated: false,
    };

    let client_host_address = match sender.address {
        IpAddr::V4(address) => Bytes::copy_from_slice(&address.octets()),
        IpAddr::V6(address) => Bytes::copy_from_slice(&address.octets()),
    };

    EnvelopeRequest {
        request_data: [&header.into_bytes()[..], body].concat().into(),
        request_principal: Some(encode_versioned(0, &principal, 0)),
        client_host_address,
    }
}

/// Takes the header off the response in an envelope.
fn open(api_key: ApiKey, version: i16, frame: &Bytes) -> Result<ClientResponse, DecodeError> {
    let mut reader = Reader::new(frame);
    reader.int32()?;
    decode_responder(&mut reader, api_key, version)?;

    let mut answer = ClientResponse {
        body: frame.slice(reader.position()..),
        version,
        metadata_offset: None,
    };

    if (api_key, version) == (ApiKey::UpdateFeatures, 1) {
        // Clients of later versions look only at the error of the whole request.
        let mut response: UpdateFeaturesResponse = answer.decode()?;
        if let Some(failed) = response
            .results
            .iter()
            .find(|result| result.error_code != ErrorCode::None.code())
        {
            response.error_code = failed.error_code;
            response.error_message = failed.error_message.clone();
        }

        answer.body = encoded(&response, version);
    }

    Ok(answer)
}

#[cfg(test)]
mod tests {
    use dohle_protocol::Request;
    use dohle_protocol::messages::CreateAclsRequest;
    use dohle_protocol::messages::delete_topics_request::DeleteTopicState;
    use dohle_protocol::messages::update_features_request::FeatureUpdateKey;
    use dohle_protocol::messages::update_features_response::UpdatableFeatureResult;
    use dohle_security::Principal;

    use super::*;

    fn alice() -> ClientIdentity {
        let principal = Principal::new(Principal::USER, "alice");
        let address = IpAddr::from([192, 0, 2, 1]);
        ClientIdentity {
            principal,
            address,
            client_id: Some("c".to_owned()),
            knows_quota_errors: true,
        }
    }

    fn is_expressed<Q: Request>(request: Q, version: i16) -> bool {
        body_in(
            &ControllerCall::new(request, Some(alice())),
            version,
            Q::MAX_VERSION,
        )
        .is_ok()
    }

    #[test]
    fn envelope_has_the_header_principal_and_address_of_the_client() {
        let envelope = seal(ApiKey::CreateAcls, 3, b"body", &alice());
        assert_eq!(
            envelope.request_data,
            &b"\0\x1e\0\x03\0\0\0\0\0\x01c\0body"[..]
        );
        assert_eq!(
            envelope.request_principal.unwrap(),
            &b"\0\0\x05User\x06alice\0\0"[..]
        );
        assert_eq!(envelope.client_host_address, &[192, 0, 2, 1][..]);
    }

    #[test]
    fn older_version_is_used_only_if_it_means_the_same() {
        for is_default in [true, false] {
            let moves = AlterPartitionReassignmentsRequest {
                allow_replication_factor_change: is_default,
                ..Default::default()
            };
            assert_eq!(is_expressed(moves, 0), is_default);

            let voter = AddRaftVoterRequest {
                ack_when_committed: is_default,
                ..Default::default()
            };
            assert_eq!(is_expressed(voter, 0), is_default);
        }

        let updates = |count| UpdateFeaturesRequest {
            feature_updates: vec![FeatureUpdateKey::default(); count],
            ..Default::default()
        };
        assert!(
            is_expressed(updates(1), 1)
                && !is_expressed(updates(2), 1)
                && is_expressed(updates(2), 2)
        );
        assert!(!is_expressed(CreateAclsRequest::default(), 2));
    }

    #[test]
    fn old_client_deletes_topics_by_their_names() {
        let topics = vec![DeleteTopicState {
            name: Some("orders".to_owned()),
            ..Default::default()
        }];
        let call = ControllerCall::new(
            DeleteTopicsRequest {
                topics,
                ..Default::default()
            },
            Some(alice()),
        );

        let version = last_without_quota_errors(&call);
        let sent = DeleteTopicsRequest::decode(
            &mut Reader::new(&body_in(&call, version, version).unwrap()),
            version,
        );
        assert_eq!(sent.unwrap().topic_names, ["orders"]);
    }

    #[test]
    fn failure_of_the_only_feature_is_that_of_the_request() {
        let error_code = ErrorCode::InvalidUpdateVersion.code();
        let results = vec![UpdatableFeatureResult {
            error_code,
            ..Default::default()
        }];
        let body = encoded(
            &UpdateFeaturesResponse {
                results,
                ..Default::default()
            },
            1,
        );

        let answer = open(
            ApiKey::UpdateFeatures,
            1,
            &[&[0; 5][..], &body].concat().into(),
        )
        .unwrap();

        assert_eq!(
            answer
                .decode::<UpdateFeaturesResponse>()
                .unwrap()
                .error_code,
            error_code
        );
    }
}
