//! Delegation tokens. All calls need a connection on which the client has authenticated, and not with a token.

use dohle_protocol::messages::create_delegation_token_request::CreatableRenewers;
use dohle_protocol::messages::describe_delegation_token_request::DescribeDelegationTokenOwner;
use dohle_protocol::messages::{
    CreateDelegationTokenRequest, DescribeDelegationTokenRequest, ExpireDelegationTokenRequest,
    RenewDelegationTokenRequest,
};
use dohle_security::Principal;

use super::Admin;
use crate::cluster::Route;
use crate::errors::ClientError;

/// The first version of CreateDelegationToken that names an owner.
const OWNER_VERSION: i16 = 3;

/// A token to create.
#[derive(Clone, Debug)]
pub struct NewDelegationToken {
    /// The user for whom the token's holders act. `None` for the client.
    pub owner: Option<Principal>,
    /// The users who may renew and expire the token, besides the owner.
    pub renewers: Vec<Principal>,
    /// The time after which the token cannot be renewed. A value that is not positive stands for the cluster's maximum.
    pub max_lifetime_ms: i64,
}

/// A token, with its password. Times are milliseconds since 1970.
#[derive(Clone, PartialEq, Eq)]
pub struct DelegationToken {
    /// The name with which the token's holders log in.
    pub id: String,
    /// The HMAC, which names the token in requests. In base64, it is the password.
    pub hmac: Vec<u8>,
    /// The user for whom the token's holders act.
    pub owner: Principal,
    /// The user who has created the token.
    pub requester: Principal,
    /// The users who may renew and expire the token, besides the owner.
    pub renewers: Vec<Principal>,
    /// When the token was created.
    pub issue_timestamp: i64,
    /// When the token expires unless it is renewed.
    pub expiry_timestamp: i64,
    /// When the token expires at the latest.
    pub max_timestamp: i64,
}

/// Leaves out the password.
impl std::fmt::Debug for DelegationToken {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("DelegationToken")
            .field("id", &self.id)
            .field("owner", &self.owner)
            .finish_non_exhaustive()
    }
}

impl Admin {
    /// Creates a token. One for another owner needs the permission `CreateTokens` on that user.
    pub async fn create_delegation_token(
        &self,
        new: NewDelegationToken,
    ) -> Result<DelegationToken, ClientError> {
        let cluster = self.cluster.operation("createDelegationToken");

        if new.owner.is_some() {
            cluster
                .require::<CreateDelegationTokenRequest>(Route::Any, OWNER_VERSION, "another owner")
                .await?;
        }

        let renewers = new.renewers.iter().map(|renewer| CreatableRenewers {
            principal_type: renewer.kind().to_owned(),
            principal_name: renewer.name().to_owned(),
        });
        let request = CreateDelegationTokenRequest {
            owner_principal_type: new.owner.as_ref().map(|owner| owner.kind().to_owned()),
            owner_principal_name: new.owner.as_ref().map(|owner| owner.name().to_owned()),
            renewers: renewers.collect(),
            max_lifetime_ms: new.max_lifetime_ms,
        };

        let created = cluster.call(Route::Any, &request).await?;
        ClientError::check(created.error_code, None)?;

        let owner = Principal::new(&created.principal_type, &created.principal_name);
        Ok(DelegationToken {
            id: created.token_id,
            hmac: created.hmac.to_vec(),
            requester: requester(
                &created.token_requester_principal_type,
                &created.token_requester_principal_name,
                &owner,
            ),
            owner,
            renewers: new.renewers,
            issue_timestamp: created.issue_timestamp_ms,
            expiry_timestamp: created.expiry_timestamp_ms,
            max_timestamp: created.max_timestamp_ms,
        })
    }

    /// Lets a token last for another period, or for the cluster's maximum if that is not positive. Returns its new time
    /// of expiry.
    pub async fn renew_delegation_token(
        &self,
        hmac: &[u8],
        period_ms: i64,
    ) -> Result<i64, ClientError> {
        let request = RenewDelegationTokenRequest {
            hmac: hmac.to_vec().into(),
            renew_period_ms: period_ms,
        };
        let renewed = self
            .cluster
            .operation("renewDelegationToken")
            .call(Route::Any, &request)
            .await?;
        ClientError::check(renewed.error_code, None).map(|()| renewed.expiry_timestamp_ms)
    }

    /// Lets a token expire after a period, or removes it if that is negative. Returns its new time of expiry.
    pub async fn expire_delegation_token(
        &self,
        hmac: &[u8],
        period_ms: i64,
    ) -> Result<i64, ClientError> {
        let request = ExpireDelegationTokenRequest {
            hmac: hmac.to_vec().into(),
            expiry_time_period_ms: period_ms,
        };
        let expired = self
            .cluster
            .operation("expireDelegationToken")
            .call(Route::Any, &request)
            .await?;
        ClientError::check(expired.error_code, None).map(|()| expired.expiry_timestamp_ms)
    }

    /// The tokens that the client may see. Unless `users` is empty, only those that one of them owns, has created or
    /// may renew.
    pub async fn describe_delegation_tokens(
        &self,
        users: &[Principal],
    ) -> Result<Vec<DelegationToken>, ClientError> {
        let owners = users.iter().map(|user| DescribeDelegationTokenOwner {
            principal_type: user.kind().to_owned(),
            principal_name: user.name().to_owned(),
        });
        let request = DescribeDelegationTokenRequest {
            owners: (!users.is_empty()).then(|| owners.collect()),
        };
        let described = self
            .cluster
            .operation("describeDelegationToken")
            .call(Route::Any, &request)
            .await?;
        ClientError::check(described.error_code, None)?;

        let tokens = described.tokens.into_iter().map(|token| {
            let owner = Principal::new(&token.principal_type, &token.principal_name);
            let renewers = token
                .renewers
                .iter()
                .map(|it| Principal::new(&it.principal_type, &it.principal_name));

            DelegationToken {
                requester: requester(
                    &token.token_requester_principal_type,
                    &token.token_requester_principal_name,
                    &owner,
                ),
                owner,
                renewers: renewers.collect(),
                id: token.token_id,
                hmac: token.hmac.to_vec(),
                issue_timestamp: token.issue_timestamp,
                expiry_timestamp: token.expiry_timestamp,
                max_timestamp: token.max_timestamp,
            }
        });

        Ok(tokens.collect())
    }
}

/// The user who has created a token. Brokers before Kafka 3.3 name no requester, because only owners could create
/// tokens there.
fn requester(kind: &str, name: &str, owner: &Principal) -> Principal {
    if name.is_empty() {
        owner.clone()
    } else {
        Principal::new(kind, name)
    }
}
