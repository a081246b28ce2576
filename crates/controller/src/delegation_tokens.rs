//! CreateDelegationToken, RenewDelegationToken and ExpireDelegationToken (KIP-48, KIP-373), and the removal of expired
//! tokens. Times are milliseconds since 1970.

use std::collections::{BTreeSet, HashMap};
use std::fmt;

use dohle_config::ServerConfig;
use dohle_metadata::{Image, features};
use dohle_protocol::ErrorCode;
use dohle_protocol::messages::{
    CreateDelegationTokenRequest, CreateDelegationTokenResponse, ExpireDelegationTokenRequest,
    ExpireDelegationTokenResponse, RenewDelegationTokenRequest, RenewDelegationTokenResponse,
};
use dohle_protocol::records::metadata::{
    DelegationTokenRecord, MetadataRecord, RemoveDelegationTokenRecord,
};
use dohle_seams::RandomnessExt as _;
use dohle_security::Principal;
use dohle_security::delegation_tokens::{SecretKey, valid_until_ms};

use crate::decision::{Context, Decision, RECORDS_MAX, Requester};
use crate::readable_records;

/// The most bytes that the owner and the renewers of a token may have together. Every user may create tokens, and each
/// one is in every snapshot.
const PRINCIPALS_BYTES_MAX: usize = 32_000;

/// Decides about the delegation tokens of one leader's term.
pub(crate) struct DelegationTokens {
    /// The key from which the HMACs are made. `None` if tokens are disabled.
    secret: Option<SecretKey>,
    /// The ids of all tokens by their HMACs, with which requests name them. Unlike in a tree, the time of a lookup does
    /// not reveal how much of an HMAC is right.
    ids: HashMap<Vec<u8>, String>,
}

/// The HMACs appear in no log.
impl fmt::Debug for DelegationTokens {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("DelegationTokens")
            .field("count", &self.ids.len())
            .finish_non_exhaustive()
    }
}

impl DelegationTokens {
    pub(crate) fn new(config: &ServerConfig, image: &Image) -> Self {
        let secret = config.delegation_token_secret_key().map(SecretKey::new);
        let entry = |token: &DelegationTokenRecord| {
            Some((
                secret.as_ref()?.hmac(&token.token_id),
                token.token_id.clone(),
            ))
        };

        let ids = image.accounts().tokens().filter_map(entry).collect();
        Self { secret, ids }
    }

    /// Issues a token. The caller has checked that the requester may name its owner.
    pub(crate) fn create(
        &mut self,
        context: &Context<'_>,
        request: &CreateDelegationTokenRequest,
        requester: &Requester,
        now_ms: i64,
    ) -> Decision<CreateDelegationTokenResponse> {
        let client = client_of(requester)
            .cloned()
            .unwrap_or_else(|_| Principal::anonymous());
        let owner = named_owner(request).unwrap_or_else(|| client.clone());
        let mut response = CreateDelegationTokenResponse {
            principal_type: owner.kind().to_owned(),
            principal_name: owner.name().to_owned(),
            token_requester_principal_type: client.kind().to_owned(),
            token_requester_principal_name: client.name().to_owned(),
            ..Default::default()
        };

        let checked =
            client_of(requester).and_then(|_| self.check_creation(context, request, &owner));
        let secret = match checked {
            Ok(secret) => secret,
            Err(error) => {
                response.error_code = error.code();
                return Decision::unchanged(response);
            }
        };

        let config = context.config;
        let max_timestamp = after(
            now_ms,
            request.max_lifetime_ms,
            config.delegation_token_max_lifetime_ms,
        );
        let token = DelegationTokenRecord {
            owner: owner.to_string(),
            requester: client.to_string(),
            renewers: request
                .renewers
                .iter()
                .map(|it| format!("{}:{}", it.principal_type, it.principal_name))
                .collect(),
            issue_timestamp: now_ms,
            max_timestamp,
            expiration_timestamp: now_ms
                .saturating_add(config.delegation_token_expiry_time_ms)
                .min(max_timestamp),
            token_id: context.randomness.uuid().to_string(),
        };

        let hmac = secret.hmac(&token.token_id);
        self.ids.insert(hmac.clone(), token.token_id.clone());
        tracing::info!(token_id = token.token_id, %owner, requester = %client, "creating a delegation token");

        response.issue_timestamp_ms = now_ms;
        response.expiry_timestamp_ms = token.expiration_timestamp;
        response.max_timestamp_ms = max_timestamp;
        response.token_id.clone_from(&token.token_id);
        response.hmac = hmac.into();

        let records = vec![token.into()];
        Decision { records, response }
    }

    fn check_creation(
        &self,
        context: &Context<'_>,
        request: &CreateDelegationTokenRequest,
        owner: &Principal,
    ) -> Result<&SecretKey, ErrorCode> {
        let secret = self.secret(context)?;

        // A login makes a user of the owner's name, so an owner of another kind would act as someone whom no ACL has
        // been checked for.
        let mut renewers = request.renewers.iter();
        if owner.kind() != Principal::USER
            || renewers.any(|it| it.principal_type != Principal::USER)
        {
            return Err(ErrorCode::InvalidPrincipalType);
        }

        let names = request
            .renewers
            .iter()
            .map(|renewer| renewer.principal_name.as_str())
            .chain([owner.name()]);
        let principals_bytes: usize = names
            .map(|name| Principal::USER.len() + 1 + name.len())
            .sum();
        if principals_bytes > PRINCIPALS_BYTES_MAX {
            return Err(ErrorCode::InvalidRequest);
        }

        readable_records::check(context).map_err(|error| {
            // The response has no field for a message.
            tracing::info!(reason = error.message, "cannot create a delegation token");
            error.code
        })?;

        Ok(secret)
    }

    /// Lets a token that has not expired last for another period, but not beyond its maximum lifetime.
    pub(crate) fn renew(
        &self,
        context: &Context<'_>,
        request: &RenewDelegationTokenRequest,
        requester: &Requester,
        now_ms: i64,
    ) -> Decision<RenewDelegationTokenResponse> {
        let renewal = self.find(context, &request.hmac).and_then(|token| {
            check_validity(token, now_ms)?;
            check_renewer(token, requester)?;

            let end = after(
                now_ms,
                request.renew_period_ms,
                context.config.delegation_token_expiry_time_ms,
            );
            Ok(expiring_at(token, end))
        });

        decision(renewal, |error_code, expiry_timestamp_ms| {
            RenewDelegationTokenResponse {
                error_code,
                expiry_timestamp_ms,
                ..Default::default()
            }
        })
    }

    /// Removes a token if the period is negative. Otherwise the token expires after the period, which may be later than
    /// before.
    pub(crate) fn expire(
        &mut self,
        context: &Context<'_>,
        request: &ExpireDelegationTokenRequest,
        requester: &Requester,
        now_ms: i64,
    ) -> Decision<ExpireDelegationTokenResponse> {
        let expiry = self.find(context, &request.hmac).and_then(|token| {
            check_renewer(token, requester)?;

            if request.expiry_time_period_ms < 0 {
                return Ok((self.remove(token), now_ms));
            }

            check_validity(token, now_ms)?;
            Ok(expiring_at(
                token,
                now_ms.saturating_add(request.expiry_time_period_ms),
            ))
        });

        decision(expiry, |error_code, expiry_timestamp_ms| {
            ExpireDelegationTokenResponse {
                error_code,
                expiry_timestamp_ms,
                ..Default::default()
            }
        })
    }

    /// Removes the tokens that have expired, as many as fit into a batch.
    pub(crate) fn remove_expired(&mut self, image: &Image, now_ms: i64) -> Vec<MetadataRecord> {
        expired_tokens(image, now_ms)
            .take(RECORDS_MAX)
            .map(|token| self.remove(token))
            .collect()
    }

    /// Removes the tokens whose passwords these users have got: their own, and those that they have made for others.
    pub(crate) fn remove_those_of(
        &mut self,
        image: &Image,
        users: &BTreeSet<String>,
    ) -> Vec<MetadataRecord> {
        let is_theirs = |principal: &str| {
            let name = principal.strip_prefix("User:");
            name.is_some_and(|name| users.contains(name))
        };

        let tokens = image.accounts().tokens();
        tokens
            .filter(|token| is_theirs(&token.owner) || is_theirs(&token.requester))
            .map(|token| self.remove(token))
            .collect()
    }

    fn remove(&mut self, token: &DelegationTokenRecord) -> MetadataRecord {
        tracing::info!(
            token_id = token.token_id,
            owner = token.owner,
            "removing a delegation token"
        );

        if let Some(secret) = &self.secret {
            self.ids.remove(&secret.hmac(&token.token_id));
        }

        RemoveDelegationTokenRecord {
            token_id: token.token_id.clone(),
        }
        .into()
    }

    fn secret(&self, context: &Context<'_>) -> Result<&SecretKey, ErrorCode> {
        let secret = self
            .secret
            .as_ref()
            .ok_or(ErrorCode::DelegationTokenAuthDisabled)?;

        if !features::has_delegation_tokens(context.image) {
            return Err(ErrorCode::UnsupportedVersion);
        }

        Ok(secret)
    }

    fn find<'a>(
        &self,
        context: &Context<'a>,
        hmac: &[u8],
    ) -> Result<&'a DelegationTokenRecord, ErrorCode> {
        self.secret(context)?;
        let accounts = context.image.accounts();
        self.ids
            .get(hmac)
            .and_then(|id| accounts.token(id))
            .ok_or(ErrorCode::DelegationTokenNotFound)
    }
}

/// The owner that a request names. Without one, the token belongs to the requester.
#[must_use]
pub fn named_owner(request: &CreateDelegationTokenRequest) -> Option<Principal> {
    let name = request
        .owner_principal_name
        .as_deref()
        .filter(|name| !name.is_empty())?;

    Some(Principal::new(
        request.owner_principal_type.as_deref().unwrap_or_default(),
        name,
    ))
}

pub(crate) fn expired_tokens(
    image: &Image,
    now_ms: i64,
) -> impl Iterator<Item = &DelegationTokenRecord> {
    image
        .accounts()
        .tokens()
        .filter(move |token| valid_until_ms(token) < now_ms)
}

/// The principal of the client that asks. Nodes have no tokens of their own.
fn client_of(requester: &Requester) -> Result<&Principal, ErrorCode> {
    match requester {
        Requester::Client { client, .. } => Ok(&client.principal),
        Requester::Node | Requester::ThisProcess => {
            Err(ErrorCode::DelegationTokenRequestNotAllowed)
        }
    }
}

/// Checks that the requester is the owner or a renewer of a token. As in Kafka, neither an ACL nor a super user can
/// take their place.
fn check_renewer(token: &DelegationTokenRecord, requester: &Requester) -> Result<(), ErrorCode> {
    let client = client_of(requester)?.to_string();
    if token.owner != client && !token.renewers.contains(&client) {
        return Err(ErrorCode::DelegationTokenOwnerMismatch);
    }

    Ok(())
}

fn check_validity(token: &DelegationTokenRecord, now_ms: i64) -> Result<(), ErrorCode> {
    if now_ms > valid_until_ms(token) {
        return Err(ErrorCode::DelegationTokenExpired);
    }

    Ok(())
}

/// The end of the period that a client has asked for. One that is not positive stands for the maximum.
fn after(now_ms: i64, requested_ms: i64, max_ms: i64) -> i64 {
    let period_ms = if requested_ms > 0 {
        requested_ms.min(max_ms)
    } else {
        max_ms
    };
    now_ms.saturating_add(period_ms)
}

/// The record that moves the expiry of a token towards `end_ms`, and the new time.
fn expiring_at(token: &DelegationTokenRecord, end_ms: i64) -> (MetadataRecord, i64) {
    let expiration_timestamp = end_ms.min(token.max_timestamp);
    let changed = DelegationTokenRecord {
        expiration_timestamp,
        ..token.clone()
    };

    (changed.into(), expiration_timestamp)
}

/// The decision for a change of a token's expiry. `response` takes the error code and the time of expiry.
fn decision<R>(
    change: Result<(MetadataRecord, i64), ErrorCode>,
    response: impl FnOnce(i16, i64) -> R,
) -> Decision<R> {
    match change {
        Ok((record, time)) => Decision {
            records: vec![record],
            response: response(ErrorCode::None.code(), time),
        },
        Err(error) => Decision::unchanged(response(error.code(), 0)),
    }
}
