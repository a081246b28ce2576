//! `kafka-delegation-tokens`: creates, renews, expires and shows delegation tokens.

use std::io::Write;
use std::process::ExitCode;

use chrono::DateTime;
use dohle_client::Admin;
use dohle_client::admin::{DelegationToken, NewDelegationToken};
use dohle_security::Principal;
use dohle_security::delegation_tokens::{hmac_of, parse_principal, password};

use crate::java;
use crate::options::{BOOTSTRAP_SERVER, COMMAND_CONFIG, Options, Spec, Takes};
use crate::tool::{Ended, Failure, Output, admin_of_brokers, block_on};

const PURPOSE: &str = "Creates, renews, expires and shows delegation tokens, with which clients log in on behalf of a user.";
const OWNER: &str = "owner-principal";
const RENEWER: &str = "renewer-principal";
const MAX_LIFETIME: &str = "max-life-time-period";
const RENEW_PERIOD: &str = "renew-time-period";
const EXPIRY_PERIOD: &str = "expiry-time-period";
const HMAC: &str = "hmac";

// Periods are often -1, which must not be mistaken for an option.
pub(crate) const OPTIONS: [Spec; 12] = [
    BOOTSTRAP_SERVER,
    COMMAND_CONFIG,
    ("create", Takes::Nothing, "Create a token"),
    ("renew", Takes::Nothing, "Let a token last longer"),
    ("expire", Takes::Nothing, "End a token, now or later"),
    (
        "describe",
        Takes::Nothing,
        "Show the tokens that you may see",
    ),
    (
        OWNER,
        Takes::MaybeValue("User:NAME"),
        "The owner of the new token; with --describe, only the tokens of these users",
    ),
    (
        RENEWER,
        Takes::MaybeValue("User:NAME"),
        "A user who may renew and expire the new token; can be repeated",
    ),
    (
        MAX_LIFETIME,
        Takes::Value("MS"),
        "How long the new token can be renewed; -1 for the cluster's maximum",
    ),
    (
        RENEW_PERIOD,
        Takes::Value("MS"),
        "How long the token lasts from now on; -1 for the cluster's maximum",
    ),
    (
        EXPIRY_PERIOD,
        Takes::Value("MS"),
        "The time until the token ends; -1 removes it at once",
    ),
    (
        HMAC,
        Takes::Value("BASE64"),
        "The password of the token to renew or expire",
    ),
];

pub(crate) fn run(arguments: &[String], output: &mut Output<'_>) -> Ended {
    let options = Options::parse(PURPOSE, &OPTIONS, arguments)?;
    let Some(action) = options.only(&["create", "renew", "expire", "describe"]) else {
        return Err(options.usage(
            "Command must include exactly one action: --create, --renew, --expire or --describe",
        ));
    };

    options.require(&["bootstrap-server", "command-config"])?;

    let (required, invalid): (&[&str], &[&str]) = match action {
        "create" => (&[MAX_LIFETIME], &[HMAC, RENEW_PERIOD, EXPIRY_PERIOD]),
        "renew" => (
            &[HMAC, RENEW_PERIOD],
            &[RENEWER, MAX_LIFETIME, EXPIRY_PERIOD, OWNER],
        ),
        "expire" => (
            &[HMAC, EXPIRY_PERIOD],
            &[RENEWER, MAX_LIFETIME, RENEW_PERIOD, OWNER],
        ),
        _ => (
            &[],
            &[RENEWER, RENEW_PERIOD, MAX_LIFETIME, HMAC, EXPIRY_PERIOD],
        ),
    };

    options.require(required)?;
    options.exclude(action, invalid)?;

    let admin = admin_of_brokers(&options, "delegation-token-tool")?;
    let out = &mut *output.out;
    match action {
        "create" => block_on(create(&options, &admin, out)),
        "describe" => block_on(describe(&options, &admin, out)),
        _ => block_on(change_expiry(action, &options, &admin, out)),
    }?;

    Ok(ExitCode::SUCCESS)
}

async fn create(options: &Options, admin: &Admin, out: &mut dyn Write) -> Result<(), Failure> {
    let renewers = principals(options, RENEWER)?;
    let max_lifetime_ms: i64 = options.number(MAX_LIFETIME)?.unwrap_or(-1);
    let owner = new_owner(options)?;
    let shown = java::list(&renewers);
    writeln!(
        out,
        "Calling create token operation with renewers :{shown} , max-life-time-period :{max_lifetime_ms}"
    )?;

    let token = admin
        .create_delegation_token(NewDelegationToken {
            owner,
            renewers,
            max_lifetime_ms,
        })
        .await?;

    writeln!(out, "Created delegation token with tokenId : {}", token.id)?;
    print(&[token], out)
}

/// Renews or expires a token. `action` is `renew` or `expire`.
async fn change_expiry(
    action: &str,
    options: &Options,
    admin: &Admin,
    out: &mut dyn Write,
) -> Result<(), Failure> {
    let text = options.text(HMAC)?;
    let is_renewal = action == "renew";
    let period_ms: i64 = options
        .number(if is_renewal {
            RENEW_PERIOD
        } else {
            EXPIRY_PERIOD
        })?
        .unwrap_or(-1);

    writeln!(
        out,
        "Calling {action} token operation with hmac :{text} , {action}-time-period :{period_ms}"
    )?;

    let hmac = hmac_of(text.trim())
        .ok_or_else(|| Failure::text("--hmac takes the HMAC of a token, in base64"))?;
    let expiry = match is_renewal {
        true => admin.renew_delegation_token(&hmac, period_ms).await?,
        false => admin.expire_delegation_token(&hmac, period_ms).await?,
    };

    Ok(writeln!(
        out,
        "Completed {action} operation. New expiry date : {}",
        date(expiry)
    )?)
}

async fn describe(options: &Options, admin: &Admin, out: &mut dyn Write) -> Result<(), Failure> {
    let users = principals(options, OWNER)?;
    if users.is_empty() {
        writeln!(out, "Calling describe token operation for current user.")?;
    } else {
        writeln!(
            out,
            "Calling describe token operation for owners: {}",
            java::list(&users)
        )?;
    }

    let tokens = admin.describe_delegation_tokens(&users).await?;
    write!(out, "Total number of tokens : {}", tokens.len())?;
    print(&tokens, out)
}

/// The owner that the options name for a new token. Kafka's tool passes over an option without a value. An empty
/// variable in a script would then get a job the rights of its scheduler.
fn new_owner(options: &Options) -> Result<Option<Principal>, Failure> {
    match options.value(OWNER)? {
        None if options.has(OWNER) => Err(Failure::text(format!(
            "Option {OWNER} requires an argument"
        ))),
        owner => owner.map(principal).transpose(),
    }
}

fn principals(options: &Options, name: &str) -> Result<Vec<Principal>, Failure> {
    options.values(name).map(principal).collect()
}

fn principal(text: &str) -> Result<Principal, Failure> {
    let text = text.trim();
    // A broker would mistake an owner without a name for the client itself.
    let principal = parse_principal(text).filter(|principal| !principal.name().is_empty());
    principal.ok_or_else(|| {
        Failure::text(format!(
            "expected a string in format principalType:principalName but got {text}"
        ))
    })
}

fn print(tokens: &[DelegationToken], out: &mut dyn Write) -> Result<(), Failure> {
    const WIDTHS: [usize; 8] = [15, 30, 15, 15, 25, 15, 15, 15];

    let titles = [
        "TOKENID",
        "HMAC",
        "OWNER",
        "REQUESTER",
        "RENEWERS",
        "ISSUEDATE",
        "EXPIRYDATE",
        "MAXDATE",
    ];

    let rows = tokens.iter().map(|token| {
        [
            token.id.clone(),
            password(&token.hmac),
            token.owner.to_string(),
            token.requester.to_string(),
            java::list(&token.renewers),
            date(token.issue_timestamp),
            date(token.expiry_timestamp),
            date(token.max_timestamp),
        ]
    });

    for row in std::iter::once(titles.map(str::to_owned)).chain(rows) {
        let cells = row
            .iter()
            .zip(WIDTHS)
            .map(|(cell, width)| format!("{cell:width$}"));
        writeln!(out, "\n{}", java::joined(cells, " "))?;
    }

    Ok(())
}

/// Writes a date in UTC. A token without an end gets the latest date that can be written.
fn date(milliseconds: i64) -> String {
    let time =
        DateTime::from_timestamp_millis(milliseconds).unwrap_or(DateTime::<chrono::Utc>::MAX_UTC);
    time.format("%Y-%m-%dT%H:%M").to_string()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn token_belongs_to_the_client_only_if_no_owner_is_asked_for() {
        let owner = |line: &str| {
            let arguments: Vec<String> = line.split(' ').map(str::to_owned).collect();
            new_owner(&Options::parse(PURPOSE, &OPTIONS, &arguments).unwrap()).ok()
        };
        assert_eq!(owner("--create"), Some(None));
        assert_eq!(
            owner("--create --owner-principal User:a"),
            Some(Some(Principal::new(Principal::USER, "a")))
        );

        for line in [
            "--owner-principal --create",
            "--create --owner-principal=",
            "--create --owner-principal User:",
        ] {
            assert_eq!(owner(line), None, "{line}");
        }
    }
}
