//! DescribeDelegationToken (API key 41): the tokens that a client may see, with their passwords.

use std::collections::BTreeSet;

use dohle_config::ServerConfig;
use dohle_metadata::Image;
use dohle_network::{Connection, Outcome};
use dohle_protocol::messages::describe_delegation_token_response::{
    DescribedDelegationToken, DescribedDelegationTokenRenewer,
};
use dohle_protocol::messages::{DescribeDelegationTokenRequest, DescribeDelegationTokenResponse};
use dohle_protocol::records::metadata::DelegationTokenRecord;
use dohle_protocol::{DecodeError, Message as _, Reader};
use dohle_security::delegation_tokens::SecretKey;
use dohle_security::{Operation, ResourceType};

use super::delegation_tokens::admit;
use super::{Answer, RequestContext};
use crate::authorization::access::Access;
use crate::authorization::api::{Api, Authorization};
use crate::request::controller_context::ControllerContext;

impl Api for DescribeDelegationTokenRequest {
    /// The handler leaves out the tokens that the client may not see.
    fn authorize(&mut self, _: &Access, _: i16) -> Authorization<DescribeDelegationTokenResponse> {
        Authorization::Allowed
    }
}

pub(crate) async fn handle(
    context: &RequestContext<'_>,
    request: DescribeDelegationTokenRequest,
) -> Answer<DescribeDelegationTokenResponse> {
    Answer::Now(describe(
        context.broker.static_config.as_started(),
        &context.image,
        context.connection,
        context.access.as_ref(),
        request,
    ))
}

/// Handles the request on the listener of a controller. No broker forwards it, so the client is that of the connection.
pub(crate) async fn at_controller(context: ControllerContext<'_>) -> Result<Outcome, DecodeError> {
    let ControllerContext {
        state,
        connection,
        key,
        version,
        ..
    } = context;

    let request = DescribeDelegationTokenRequest::decode(&mut Reader::new(&context.body), version)?;
    let access = state.access(connection, key);
    Ok(context.answer_now(describe(
        &state.config,
        &state.controller.image(),
        connection,
        access.as_ref(),
        request,
    )))
}

fn describe(
    config: &ServerConfig,
    image: &Image,
    connection: &Connection,
    access: Option<&Access>,
    request: DescribeDelegationTokenRequest,
) -> DescribeDelegationTokenResponse {
    let secret = match admit(config, connection) {
        Ok(secret) => secret,
        Err(error) => {
            return DescribeDelegationTokenResponse {
                error_code: error.code(),
                ..Default::default()
            };
        }
    };

    let client = connection.session().principal().to_string();
    let asked: Option<BTreeSet<String>> = request.owners.map(|owners| {
        owners
            .iter()
            .map(|it| format!("{}:{}", it.principal_type, it.principal_name))
            .collect()
    });

    let is_asked_for = |token: &&DelegationTokenRecord| {
        asked
            .as_ref()
            .is_none_or(|asked| principals(token).any(|principal| asked.contains(principal)))
    };

    let is_visible = |token: &&DelegationTokenRecord| {
        principals(token).any(|principal| *principal == client)
            || access.is_none_or(|access| {
                access.permits(
                    Operation::Describe,
                    ResourceType::DelegationToken,
                    &token.token_id,
                ) || access.permits(Operation::DescribeTokens, ResourceType::User, &token.owner)
            })
    };

    let tokens = image
        .accounts()
        .tokens()
        .filter(is_asked_for)
        .filter(is_visible);
    let tokens = tokens.map(|token| described(token, &secret)).collect();

    DescribeDelegationTokenResponse {
        tokens,
        ..Default::default()
    }
}

/// The owner, the requester and the renewers of a token.
fn principals(token: &DelegationTokenRecord) -> impl Iterator<Item = &String> {
    [&token.owner, &token.requester]
        .into_iter()
        .chain(&token.renewers)
}

fn described(token: &DelegationTokenRecord, secret: &SecretKey) -> DescribedDelegationToken {
    let parts = |principal: &str| {
        let (kind, name) = principal.split_once(':').unwrap_or(("", principal));
        (kind.to_owned(), name.to_owned())
    };

    let (principal_type, principal_name) = parts(&token.owner);
    let (token_requester_principal_type, token_requester_principal_name) = parts(&token.requester);

    let renewers = token.renewers.iter().map(|renewer| {
        let (principal_type, principal_name) = parts(renewer);
        DescribedDelegationTokenRenewer {
            principal_type,
            principal_name,
        }
    });

    DescribedDelegationToken {
        principal_type,
        principal_name,
        token_requester_principal_type,
        token_requester_principal_name,
        issue_timestamp: token.issue_timestamp,
        expiry_timestamp: token.expiration_timestamp,
        max_timestamp: token.max_timestamp,
        token_id: token.token_id.clone(),
        hmac: secret.hmac(&token.token_id).into(),
        renewers: renewers.collect(),
    }
}
