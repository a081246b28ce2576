//! DescribeUserScramCredentials (API key 50): the users with credentials and their mechanisms (KIP-554).

use std::collections::BTreeMap;

use dohle_protocol::ErrorCode;
use dohle_protocol::messages::describe_user_scram_credentials_request::UserName;
use dohle_protocol::messages::describe_user_scram_credentials_response::{
    CredentialInfo, DescribeUserScramCredentialsResult,
};
use dohle_protocol::messages::{
    DescribeUserScramCredentialsRequest, DescribeUserScramCredentialsResponse,
};
use dohle_security::Operation;
use dohle_security::scram::ScramHash;

use super::{Answer, RequestContext};
use crate::authorization::access::Access;
use crate::authorization::api::{Api, Authorization};

impl Api for DescribeUserScramCredentialsRequest {
    fn authorize(
        &mut self,
        access: &Access,
        _: i16,
    ) -> Authorization<DescribeUserScramCredentialsResponse> {
        let error_code = ErrorCode::ClusterAuthorizationFailed.code();
        // As in Kafka, the results do not name the users.
        let refuse = |_: &UserName| DescribeUserScramCredentialsResult {
            error_code,
            error_message: None,
            ..Default::default()
        };

        Authorization::all_or_nothing(access.cluster(Operation::Describe), || {
            DescribeUserScramCredentialsResponse {
                error_code,
                error_message: None,
                results: self.users.iter().flatten().map(refuse).collect(),
                ..Default::default()
            }
        })
    }
}

/// Returns one result per requested user, or for each user with credentials if none is requested.
pub(crate) async fn handle(
    context: &RequestContext<'_>,
    request: DescribeUserScramCredentialsRequest,
) -> Answer<DescribeUserScramCredentialsResponse> {
    let accounts = context.image.accounts();
    let mut users: BTreeMap<String, usize> = BTreeMap::new();
    match request.users.filter(|users| !users.is_empty()) {
        Some(asked) => {
            for user in asked {
                *users.entry(user.name).or_default() += 1;
            }
        }
        None => users.extend(
            accounts
                .credentials()
                .map(|(user, ..)| (user.to_owned(), 1)),
        ),
    }

    let results = users.into_iter().map(|(user, times)| {
        let known = ScramHash::ALL.into_iter().filter_map(|hash| {
            let iterations = accounts.credential(&user, hash.code())?.iterations;
            Some(CredentialInfo { mechanism: hash.code(), iterations })
        });
        let credential_infos: Vec<CredentialInfo> = known.collect();

        let (error, message) = if times > 1 {
            let message =
                format!("Cannot describe SCRAM credentials for the same user twice in a single request: {user}");
            (ErrorCode::DuplicateResource, Some(message))
        } else if credential_infos.is_empty() {
            let message = format!("Attempt to describe a user credential that does not exist: {user}");
            (ErrorCode::ResourceNotFound, Some(message))
        } else {
            (ErrorCode::None, Some(String::new()))
        };

        DescribeUserScramCredentialsResult {
            user,
            error_code: error.code(),
            error_message: message,
            credential_infos: if times > 1 { Vec::new() } else { credential_infos },
        }
    });

    Answer::Now(DescribeUserScramCredentialsResponse {
        results: results.collect(),
        ..Default::default()
    })
}
