//! CreateDelegationToken (API key 38): issues a token for the client (KIP-48) or for another user (KIP-373). Forwarded
//! to the controller.

use dohle_controller::named_owner;
use dohle_protocol::ErrorCode;
use dohle_protocol::messages::{CreateDelegationTokenRequest, CreateDelegationTokenResponse};
use dohle_security::delegation_tokens::{ERROR_TIMESTAMP, SecretKey};
use dohle_security::{Operation, Principal};

use super::delegation_tokens::{TokenChange, forward};
use super::{Answer, RequestContext};
use crate::authorization::access::Access;
use crate::authorization::api::{Api, Authorization};
use crate::metadata::controller_change::{ErrorResponse, Forwarded};

impl Api for CreateDelegationTokenRequest {
    fn authorize(
        &mut self,
        access: &Access,
        _: i16,
    ) -> Authorization<CreateDelegationTokenResponse> {
        let client = access.principal();
        let is_allowed = named_owner(self)
            .is_none_or(|owner| owner == *client || access.user(Operation::CreateTokens, &owner));
        Authorization::all_or_nothing(is_allowed, || {
            self.refusal(client, ErrorCode::DelegationTokenAuthorizationFailed)
        })
    }
}

pub(crate) async fn handle(
    context: &RequestContext<'_>,
    request: CreateDelegationTokenRequest,
) -> Answer<CreateDelegationTokenResponse> {
    let secret = context
        .broker
        .static_config
        .as_started()
        .delegation_token_secret_key()
        .map(SecretKey::new);

    let check_hmac = move |response: &mut CreateDelegationTokenResponse| {
        // Otherwise the only sign of this mistake would be logins that fail.
        if !response.hmac.is_empty()
            && secret.is_some_and(|it| it.hmac(&response.token_id) != response.hmac)
        {
            tracing::error!(
                "no token can log in here: the active controller has another delegation.token.secret.key"
            );
        }
    };

    forward(context, request).completed(Box::new(check_hmac))
}

impl TokenChange for CreateDelegationTokenRequest {
    fn refusal(&self, client: &Principal, error: ErrorCode) -> CreateDelegationTokenResponse {
        let owner = named_owner(self).unwrap_or_else(|| client.clone());
        CreateDelegationTokenResponse {
            error_code: error.code(),
            principal_type: owner.kind().to_owned(),
            principal_name: owner.name().to_owned(),
            token_requester_principal_type: client.kind().to_owned(),
            token_requester_principal_name: client.name().to_owned(),
            issue_timestamp_ms: ERROR_TIMESTAMP,
            expiry_timestamp_ms: ERROR_TIMESTAMP,
            max_timestamp_ms: ERROR_TIMESTAMP,
            ..Default::default()
        }
    }
}

impl Forwarded for CreateDelegationTokenRequest {
    fn needs_registrations(&self) -> bool {
        true
    }

    fn error_response(&self) -> ErrorResponse<CreateDelegationTokenResponse> {
        let request = self.clone();
        Box::new(move |error| request.refusal(&Principal::anonymous(), error.error_code()))
    }
}
