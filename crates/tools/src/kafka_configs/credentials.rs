//! The SCRAM credentials of users.

use std::io::Write;

use dohle_client::admin::{ScramCredentialUpsertion, only};
use dohle_client::{Admin, ClientError, ScramHash, exception_name, new_credential};
use dohle_protocol::ErrorCode;
use dohle_security::scram::ITERATIONS_MIN;

use super::Changes;
use crate::java;
use crate::tool::Failure;

/// The mechanism that a setting of a user stands for.
pub(super) fn hash_of(name: &str) -> Option<ScramHash> {
    ScramHash::from_mechanism(name)
}

/// Reads `iterations=8192,password=secret`. The password is the rest of the text, and may contain commas. No error
/// contains it.
fn upsertion(
    user: &str,
    hash: ScramHash,
    value: &str,
) -> Result<ScramCredentialUpsertion, Failure> {
    let mechanism = hash.mechanism();
    let invalid = || {
        Failure::text(format!(
            "Invalid credential property {mechanism}: it must have the form {mechanism}=[iterations=8192,password=PASSWORD]"
        ))
    };
    let (iterations, rest) = match value.strip_prefix("iterations=") {
        None => (None, value),
        Some(rest) => rest
            .split_once(',')
            .map(|(number, rest)| (Some(number), rest))
            .ok_or_else(invalid)?,
    };

    let password = rest.strip_prefix("password=").ok_or_else(invalid)?;
    if password.is_empty() {
        ClientError::check(
            ErrorCode::UnacceptableCredential.code(),
            Some("Password must not be empty"),
        )?;
    }

    let iterations: i32 = match iterations {
        // Kafka's sign for its default.
        None | Some("-1") => ITERATIONS_MIN.cast_signed(),
        Some(number) => number.parse().map_err(|_| invalid())?,
    };
    let enough = u32::try_from(iterations)
        .ok()
        .filter(|iterations| *iterations >= ITERATIONS_MIN);
    let iterations = enough.ok_or_else(|| {
        Failure::text(format!(
            "Iterations {iterations} is less than the minimum {ITERATIONS_MIN} required for {mechanism}"
        ))
    })?;
    Ok(new_credential(user, hash, iterations, password))
}

/// Sets and deletes credentials of a user.
pub(super) async fn alter(user: &str, changes: &Changes, admin: &Admin) -> Result<(), Failure> {
    let set = changes
        .set
        .iter()
        .filter_map(|(name, value)| Some(upsertion(user, hash_of(name)?, value)));
    let deletions: Vec<_> = changes
        .deleted
        .iter()
        .filter_map(|name| Some((user.to_owned(), hash_of(name)?)))
        .collect();

    Ok(only(
        admin
            .alter_user_scram_credentials(set.collect::<Result<_, _>>()?, &deletions)
            .await,
    )?)
}

/// Shows the credentials of these users, or of all.
pub(super) async fn describe(
    names: &[String],
    admin: &Admin,
    out: &mut dyn Write,
) -> Result<(), Failure> {
    for (user, described) in admin.describe_user_scram_credentials(names).await? {
        match described {
            // A user without credentials has none to show.
            Err(error) if error.code() == Some(ErrorCode::ResourceNotFound) => {}
            Err(error) => {
                let cause = format!("{}: {}", exception_name(error.code()), error.message());
                writeln!(
                    out,
                    "Error retrieving SCRAM credential configs for user-principal '{user}': {cause}"
                )?;
            }
            Ok(infos) => {
                let infos = infos.iter().map(|info| {
                    format!(
                        "{}=iterations={}",
                        info.mechanism.map_or("UNKNOWN", ScramHash::mechanism),
                        info.iterations
                    )
                });

                writeln!(
                    out,
                    "SCRAM credential configs for user-principal '{user}' are {}",
                    java::joined(infos, ", ")
                )?;
            }
        }
    }

    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn credential_is_that_of_the_password() {
        for (value, iterations, password) in [
            ("password=a,b=c", 4096, "a,b=c"),
            ("iterations=8192,password=s3cret", 8192, "s3cret"),
            ("iterations=-1,password=x", 4096, "x"),
        ] {
            let made = upsertion("alice", ScramHash::Sha512, value).unwrap();
            assert_eq!(
                (made.name.as_str(), made.mechanism, made.iterations),
                ("alice", 2, iterations)
            );

            let salted =
                ScramHash::Sha512.salted_password(password, &made.salt, iterations.unsigned_abs());
            assert_eq!(made.salted_password, salted, "{value}");
            assert_ne!(
                made.salt,
                upsertion("alice", ScramHash::Sha512, value).unwrap().salt
            );
        }
    }

    #[test]
    fn mistakes_are_named_without_the_password() {
        for (value, words) in [
            ("s3cret", "Invalid credential property SCRAM-SHA-256"),
            (
                "iterations=x,password=s3cret",
                "Invalid credential property",
            ),
            ("iterations=8192", "Invalid credential property"),
            ("password=", "Password must not be empty"),
            (
                "iterations=100,password=s3cret",
                "Iterations 100 is less than the minimum 4096 required for SCRAM-SHA-256",
            ),
        ] {
            let refused = upsertion("alice", ScramHash::Sha256, value)
                .unwrap_err()
                .to_string();
            assert!(
                refused.contains(words) && !refused.contains("s3cret"),
                "{refused}"
            );
        }
    }
}
