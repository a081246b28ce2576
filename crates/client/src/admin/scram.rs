//! The SCRAM credentials of users.

use dohle_protocol::messages::alter_user_scram_credentials_request::ScramCredentialDeletion;
pub use dohle_protocol::messages::alter_user_scram_credentials_request::ScramCredentialUpsertion;
use dohle_protocol::messages::describe_user_scram_credentials_request::UserName;
use dohle_protocol::messages::{
    AlterUserScramCredentialsRequest, DescribeUserScramCredentialsRequest,
};
use dohle_security::scram::ScramHash;

use super::{Admin, Results};
use crate::cluster::Route;
use crate::errors::ClientError;
use crate::scatter::results_for;

/// What a broker reports about a credential.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct ScramCredentialInfo {
    /// The mechanism. `None` if this release does not know it.
    pub mechanism: Option<ScramHash>,
    /// The number of times that the password is hashed.
    pub iterations: i32,
}

impl Admin {
    /// The credentials of these users, or of all if the list is empty. A user without any fails with
    /// `RESOURCE_NOT_FOUND`.
    pub async fn describe_user_scram_credentials(
        &self,
        users: &[String],
    ) -> Result<Results<String, Vec<ScramCredentialInfo>>, ClientError> {
        let users = Some(
            users
                .iter()
                .map(|name| UserName { name: name.clone() })
                .collect(),
        );

        let cluster = self.cluster.operation("describeUserScramCredentials");
        let described = cluster
            .call(Route::Any, &DescribeUserScramCredentialsRequest { users })
            .await?;
        ClientError::check(described.error_code, described.error_message.as_deref())?;

        let results = described.results.into_iter().map(|user| {
            let infos = user
                .credential_infos
                .iter()
                .map(|info| ScramCredentialInfo {
                    mechanism: ScramHash::from_code(info.mechanism),
                    iterations: info.iterations,
                });

            (
                user.user,
                ClientError::check(user.error_code, user.error_message.as_deref())
                    .map(|()| infos.collect()),
            )
        });

        Ok(results.collect())
    }

    /// Sets credentials, which [`new_credential`](crate::new_credential) makes, and deletes those of users for a
    /// mechanism. The changes of one user succeed or fail together.
    pub async fn alter_user_scram_credentials(
        &self,
        upsertions: Vec<ScramCredentialUpsertion>,
        deletions: &[(String, ScramHash)],
    ) -> Results<String, ()> {
        let users = upsertions
            .iter()
            .map(|it| &it.name)
            .chain(deletions.iter().map(|(user, _)| user));
        let users: Vec<String> = users.cloned().collect();

        let deletions = deletions
            .iter()
            .map(|(user, hash)| ScramCredentialDeletion {
                name: user.clone(),
                mechanism: hash.code(),
            });

        let request = AlterUserScramCredentialsRequest {
            upsertions,
            deletions: deletions.collect(),
        };
        let altered = self
            .cluster
            .operation("alterUserScramCredentials")
            .call(Route::Any, &request)
            .await
            .map(|it| {
                let results = it.results.into_iter();
                results
                    .map(|it| {
                        (
                            it.user,
                            ClientError::check(it.error_code, it.error_message.as_deref()),
                        )
                    })
                    .collect()
            });

        results_for(users, altered)
    }
}
