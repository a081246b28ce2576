//! The claims that a token must have.

use std::time::Duration;

use serde_json::Value;

use crate::error::{RefreshError, SettingsError};
use crate::jwt::Jwt;
use crate::keys::{ALGORITHMS, KeyError};
use crate::settings::Settings;

/// The longest lifetime that counts. Clients count the session in nanoseconds, which overflow with a token that is
/// valid for centuries.
const LIFETIME_MAX: Duration = Duration::from_secs(10 * 365 * 24 * 60 * 60);

/// What a valid token says about its bearer.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ValidatedToken {
    /// The name of the principal.
    pub user: String,
    /// The time until the token expires. Never zero.
    pub lifetime: Duration,
}

/// Why a token is not accepted.
#[derive(Clone, Debug, thiserror::Error)]
pub enum ValidationError {
    /// The token is invalid.
    #[error("{reason}")]
    Invalid {
        /// The JSON text for the client.
        status: String,
        /// The details, for the log only.
        reason: TokenError,
    },
    /// The keys cannot be fetched, so the token may be valid. The client should try again.
    #[error(transparent)]
    KeysUnavailable(RefreshError),
}

/// What is wrong with a token.
#[derive(Clone, Debug, thiserror::Error)]
#[expect(
    missing_docs,
    reason = "the messages explain the variants and their fields"
)]
pub enum TokenError {
    #[error("the message is malformed")]
    MalformedMessage,
    #[error("the token is no JWT, or larger than 64 KiB")]
    NoJwt,
    #[error("the token has no claim exp")]
    NoExpiry,
    #[error("the token has expired")]
    Expired,
    #[error("the token is not valid yet")]
    NotValidYet,
    #[error("the token has no claim iat")]
    NoIssueTime,
    #[error("the token was issued in the future")]
    IssuedInFuture,
    #[error("the claim iss differs from sasl.oauthbearer.expected.issuer")]
    OtherIssuer,
    #[error("the claim aud is not in sasl.oauthbearer.expected.audience")]
    OtherAudience,
    #[error("a scope is empty")]
    EmptyScope,
    #[error("the client asks for another name than that in its token")]
    OtherUser,
    #[error("the listener has no keys for a signed token")]
    UnexpectedSignature,
    #[error("the token requires extensions")]
    CriticalExtensions,
    #[error("the token lacks the scope {0}")]
    MissingScope(String),
    #[error("the claim {0} has no name")]
    NoUser(String),
    #[error("the algorithm is none of {}", ALGORITHMS.join(", "))]
    UnsupportedAlgorithm,
    #[error("no key of the issuer has signed the token")]
    UnknownKey,
    #[error("no key of the issuer has signed the token, or one that {0}")]
    SkippedKey(KeyError),
}

pub(crate) fn invalid(reason: TokenError) -> ValidationError {
    ValidationError::Invalid {
        status: r#"{"status":"invalid_token"}"#.to_owned(),
        reason,
    }
}

fn require(holds: bool, reason: TokenError) -> Result<(), ValidationError> {
    if holds { Ok(()) } else { Err(invalid(reason)) }
}

/// The rules of a listener.
#[derive(Debug)]
pub(crate) struct ClaimRules {
    user_claim: String,
    scope_claim: String,
    skew_ms: i64,
    handler_rules: HandlerRules,
}

/// The rules in which Kafka's two handlers differ.
#[derive(Debug)]
enum HandlerRules {
    Signed {
        issuer: Option<String>,
        /// A token must name one of these. Empty if the operator accepts any audience.
        audiences: Vec<String>,
    },
    Unsigned {
        scopes: Vec<String>,
    },
}

fn list(text: Option<String>, separator: char) -> Vec<String> {
    text.unwrap_or_default()
        .split(separator)
        .map(str::trim)
        .filter(|it| !it.is_empty())
        .map(str::to_owned)
        .collect()
}

impl ClaimRules {
    pub(crate) fn for_signed(settings: &Settings<'_>) -> Result<Self, SettingsError> {
        let text = |name: &str| settings.text(&format!("sasl.oauthbearer.{name}"));
        let issuer = text("expected.issuer");
        let audiences = list(text("expected.audience"), ',');

        // A provider signs the tokens of all its tenants and services with the same keys.
        let mut unverified = Vec::new();
        for (claim, is_expected) in [
            ("issuer", issuer.is_some()),
            ("audience", !audiences.is_empty()),
        ] {
            let is_waived = settings.flag(&format!("sasl.oauthbearer.allow.unverified.{claim}"))?;
            if !is_expected && !is_waived {
                unverified.push(claim);
            }
        }

        if !unverified.is_empty() {
            return Err(SettingsError::UnverifiedClaims(unverified));
        }

        Ok(Self {
            user_claim: text("sub.claim.name").unwrap_or_else(|| "sub".to_owned()),
            scope_claim: text("scope.claim.name").unwrap_or_else(|| "scope".to_owned()),
            skew_ms: 1000
                * i64::from(settings.number("sasl.oauthbearer.clock.skew.seconds", 30_u32)?),
            handler_rules: HandlerRules::Signed { issuer, audiences },
        })
    }

    pub(crate) fn for_unsigned(settings: &Settings<'_>) -> Result<Self, SettingsError> {
        let option = |name: &str| settings.option(&format!("unsecuredValidator{name}"));
        Ok(Self {
            user_claim: option("PrincipalClaimName").unwrap_or_else(|| "sub".to_owned()),
            scope_claim: option("ScopeClaimName").unwrap_or_else(|| "scope".to_owned()),
            skew_ms: settings
                .number_option("unsecuredValidatorAllowableClockSkewMs", 0_u32)?
                .into(),
            handler_rules: HandlerRules::Unsigned {
                scopes: list(option("RequiredScope"), ' '),
            },
        })
    }

    pub(crate) fn check(
        &self,
        token: &Jwt<'_>,
        now_ms: i64,
    ) -> Result<ValidatedToken, ValidationError> {
        let has = |name: &str| !token.claims[name].is_null();
        let has_passed = |name| {
            !has(name)
                || token
                    .time_ms(name)
                    .is_some_and(|at| at <= now_ms + self.skew_ms)
        };

        let left_ms = token
            .time_ms("exp")
            .ok_or_else(|| invalid(TokenError::NoExpiry))?
            .saturating_sub(now_ms);

        // The tolerance only extends the session of a token that needs it.
        let left_ms = if left_ms > 0 {
            left_ms
        } else {
            left_ms + self.skew_ms
        };
        require(left_ms > 0, TokenError::Expired)?;
        require(has_passed("nbf"), TokenError::NotValidYet)?;

        match &self.handler_rules {
            HandlerRules::Signed { issuer, audiences } => {
                require(token.time_ms("iat").is_some(), TokenError::NoIssueTime)?;

                let is_of_issuer = issuer
                    .as_ref()
                    .is_none_or(|issuer| token.claims["iss"] == *issuer);
                require(is_of_issuer, TokenError::OtherIssuer)?;

                let is_for_us = audiences.is_empty()
                    || token
                        .texts("aud")
                        .any(|named| audiences.iter().any(|own| own == named));
                require(is_for_us, TokenError::OtherAudience)?;
                require(
                    token
                        .texts(&self.scope_claim)
                        .all(|scope| !scope.trim().is_empty()),
                    TokenError::EmptyScope,
                )?;
            }
            HandlerRules::Unsigned { scopes } => {
                require(has_passed("iat"), TokenError::IssuedInFuture)?;

                if let Some(missing) = scopes
                    .iter()
                    .find(|it| !token.texts(&self.scope_claim).any(|has| has == *it))
                {
                    let scopes = Value::from(format!("[{}]", scopes.join(", ")));
                    let status = format!(r#"{{"status":"insufficient_scope", "scope":{scopes}}}"#);
                    return Err(ValidationError::Invalid {
                        status,
                        reason: TokenError::MissingScope(missing.clone()),
                    });
                }
            }
        }

        let user = token.claims[&self.user_claim]
            .as_str()
            .map(|user| user.trim_ascii())
            .filter(|user| !user.is_empty());

        // Other nodes receive the name as a string of the protocol.
        let user = user.filter(|user| i16::try_from(user.len()).is_ok());
        let user = user.ok_or_else(|| invalid(TokenError::NoUser(self.user_claim.clone())))?;
        Ok(ValidatedToken {
            user: user.to_owned(),
            lifetime: Duration::from_millis(left_ms.unsigned_abs()).min(LIFETIME_MAX),
        })
    }
}
