//! AlterUserScramCredentials: adds, replaces and removes the credentials of users (KIP-554).

use std::collections::{BTreeMap, BTreeSet};

use dohle_protocol::ErrorCode;
use dohle_protocol::messages::alter_user_scram_credentials_request::{
    ScramCredentialDeletion, ScramCredentialUpsertion,
};
use dohle_protocol::messages::alter_user_scram_credentials_response::AlterUserScramCredentialsResult;
use dohle_protocol::messages::{
    AlterUserScramCredentialsRequest, AlterUserScramCredentialsResponse,
};
use dohle_protocol::records::metadata::{
    MetadataRecord, RemoveUserScramCredentialRecord, UserScramCredentialRecord,
};
use dohle_security::scram::{ITERATIONS_MAX, ITERATIONS_MIN, ScramHash};

use crate::decision::{ApiError, Context, Decision};
use crate::delegation_tokens::DelegationTokens;
use crate::readable_records;

/// Changes the credentials of each user, or of none of them if one has an error of its own. A user that loses
/// its last credential also loses its delegation tokens, with which it could still log in.
pub(crate) fn alter_credentials(
    context: &Context<'_>,
    request: &AlterUserScramCredentialsRequest,
    tokens: &mut DelegationTokens,
) -> Decision<AlterUserScramCredentialsResponse> {
    let readable = readable_records::check(context);

    // As in Kafka, deletions come first, a user appears only once, and the first error counts.
    let mut decided: BTreeMap<&str, Result<MetadataRecord, ApiError>> = BTreeMap::new();
    let twice = || {
        ApiError::new(
            ErrorCode::DuplicateResource,
            "A user credential cannot be altered twice in the same request",
        )
    };

    for deletion in &request.deletions {
        let of_user = decided.entry(&deletion.name);
        of_user
            .and_modify(|known| {
                if known.is_ok() {
                    *known = Err(twice());
                }
            })
            .or_insert_with(|| delete(context, deletion));
    }

    for upsertion in &request.upsertions {
        let of_user = decided.entry(&upsertion.name);
        of_user
            .and_modify(|known| {
                if known.is_ok() {
                    *known = Err(twice());
                }
            })
            .or_insert_with(|| {
                upsert(upsertion).and_then(|record| readable.clone().map(|()| record))
            });
    }

    let mut records = Vec::new();
    let results = decided.into_iter().map(|(user, outcome)| {
        let error = outcome.map(|record| records.push(record)).err();
        let (error_code, error_message) = ApiError::parts(error);
        AlterUserScramCredentialsResult {
            user: user.to_owned(),
            error_code,
            error_message,
        }
    });

    let response = AlterUserScramCredentialsResponse {
        results: results.collect(),
        ..Default::default()
    };

    let deleted = deleted_users(context, &records);
    if !deleted.is_empty() {
        records.extend(tokens.remove_those_of(context.image, &deleted));
    }

    Decision { records, response }
}

/// The users that have no credential after these records, of which each user has one.
fn deleted_users(context: &Context<'_>, records: &[MetadataRecord]) -> BTreeSet<String> {
    let removals = records.iter().filter_map(|record| match record {
        MetadataRecord::RemoveUserScramCredential(removal) => Some(removal),
        _ => None,
    });

    let accounts = context.image.accounts();
    let is_last = |removal: &&RemoveUserScramCredentialRecord| {
        let mut others = ScramHash::ALL
            .into_iter()
            .filter(|hash| hash.code() != removal.mechanism);
        others.all(|hash| accounts.credential(&removal.name, hash.code()).is_none())
    };

    removals
        .filter(is_last)
        .map(|removal| removal.name.clone())
        .collect()
}

fn delete(
    context: &Context<'_>,
    deletion: &ScramCredentialDeletion,
) -> Result<MetadataRecord, ApiError> {
    let ScramCredentialDeletion { name, mechanism } = deletion;
    check(name, *mechanism)?;

    let accounts = context.image.accounts();
    if accounts.credential(name, *mechanism).is_none() {
        let message = "Attempt to delete a user credential that does not exist";
        return Err(ApiError::new(ErrorCode::ResourceNotFound, message));
    }

    Ok(RemoveUserScramCredentialRecord {
        name: name.clone(),
        mechanism: *mechanism,
    }
    .into())
}

fn upsert(upsertion: &ScramCredentialUpsertion) -> Result<MetadataRecord, ApiError> {
    let hash = check(&upsertion.name, upsertion.mechanism)?;

    let unacceptable =
        |message: &str| Err(ApiError::new(ErrorCode::UnacceptableCredential, message));
    let iterations = match u32::try_from(upsertion.iterations) {
        Ok(iterations) if iterations >= ITERATIONS_MIN => iterations,
        _ => return unacceptable("Too few iterations"),
    };
    if iterations > ITERATIONS_MAX {
        return unacceptable("Too many iterations");
    }

    // Everyone could prove to know an empty password.
    if upsertion.salted_password.is_empty() {
        return unacceptable("Password must not be empty");
    }

    let keys = hash.keys(&upsertion.salted_password, &upsertion.salt, iterations);
    Ok(UserScramCredentialRecord {
        name: upsertion.name.clone(),
        mechanism: upsertion.mechanism,
        salt: upsertion.salt.clone(),
        stored_key: keys.stored_key.into(),
        server_key: keys.server_key.into(),
        iterations: upsertion.iterations,
    }
    .into())
}

fn check(user: &str, mechanism: i8) -> Result<ScramHash, ApiError> {
    if user.is_empty() {
        return Err(ApiError::new(
            ErrorCode::UnacceptableCredential,
            "Username must not be empty",
        ));
    }

    ScramHash::from_code(mechanism).ok_or_else(|| {
        ApiError::new(
            ErrorCode::UnsupportedSaslMechanism,
            "Unknown SCRAM mechanism",
        )
    })
}
