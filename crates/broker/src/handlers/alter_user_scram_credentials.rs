//! AlterUserScramCredentials (API key 51): adds, replaces and removes the passwords of users (KIP-554). Forwarded to
//! the controller.

use std::collections::BTreeSet;

use dohle_protocol::ErrorCode;
use dohle_protocol::messages::alter_user_scram_credentials_response::AlterUserScramCredentialsResult;
use dohle_protocol::messages::{
    AlterUserScramCredentialsRequest, AlterUserScramCredentialsResponse,
};
use dohle_security::Operation;

use super::{Answer, RequestContext};
use crate::authorization::access::{Access, message};
use crate::authorization::api::{Api, Authorization};
use crate::metadata::controller_change::{ErrorResponse, Forwarded, error_fields};
use crate::request::forwarding::forward;

impl Api for AlterUserScramCredentialsRequest {
    fn authorize(
        &mut self,
        access: &Access,
        _: i16,
    ) -> Authorization<AlterUserScramCredentialsResponse> {
        let error = ErrorCode::ClusterAuthorizationFailed;
        Authorization::all_or_nothing(access.cluster(Operation::Alter), || {
            refuse(self, (error.code(), message(error)))
        })
    }
}

/// Responds once this broker knows the new credentials.
pub(crate) async fn handle(
    context: &RequestContext<'_>,
    request: AlterUserScramCredentialsRequest,
) -> Answer<AlterUserScramCredentialsResponse> {
    forward(context, request)
}

fn refuse(
    request: &AlterUserScramCredentialsRequest,
    (error_code, error_message): (i16, Option<String>),
) -> AlterUserScramCredentialsResponse {
    let names = request
        .deletions
        .iter()
        .map(|it| &it.name)
        .chain(request.upsertions.iter().map(|it| &it.name));
    let users: BTreeSet<&String> = names.collect();

    let refuse = |user: &String| AlterUserScramCredentialsResult {
        user: user.clone(),
        error_code,
        error_message: error_message.clone(),
    };

    AlterUserScramCredentialsResponse {
        results: users.into_iter().map(refuse).collect(),
        ..Default::default()
    }
}

impl Forwarded for AlterUserScramCredentialsRequest {
    fn needs_registrations(&self) -> bool {
        true
    }

    fn error_response(&self) -> ErrorResponse<AlterUserScramCredentialsResponse> {
        let request = self.clone();
        Box::new(move |error| refuse(&request, error_fields(error)))
    }
}
