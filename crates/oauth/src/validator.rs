//! The server's side of a login.

use std::fmt;
use std::sync::Arc;
use std::time::Duration;

use dohle_seams::WallClock;
use tokio::time::timeout;

use crate::claims::{ClaimRules, TokenError, ValidatedToken, ValidationError, invalid};
use crate::endpoint::{Endpoint, OAuthContext};
use crate::error::{RefreshError, SettingsError};
use crate::jwt::Jwt;
use crate::keys::{ALGORITHMS, KeySet};
use crate::refreshed::RefreshedValue;
use crate::sasl;
use crate::settings::Settings;

pub(crate) const HANDLER: &str = "sasl.server.callback.handler.class";
pub(crate) const SIGNED: &str = "OAuthBearerValidatorCallbackHandler";
pub(crate) const UNSIGNED: &str =
    "internals.unsecured.OAuthBearerUnsecuredValidatorCallbackHandler";
pub(crate) const KEYS: &str = "sasl.oauthbearer.jwks.endpoint";

/// How long a login waits for keys that are newer than the known ones.
const KEYS_WAIT_MAX: Duration = Duration::from_secs(5);
/// How often a file is read, so that a key that is removed from it soon becomes invalid.
const FILE_INTERVAL: Duration = Duration::from_secs(5);

/// Validates the tokens of one listener.
pub struct Validator {
    rules: ClaimRules,
    /// The issuer's keys. `None` for unsigned tokens.
    keys: Option<RefreshedValue<KeySet>>,
    clock: Arc<dyn WallClock>,
}

impl fmt::Debug for Validator {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Validator")
            .field("rules", &self.rules)
            .finish_non_exhaustive()
    }
}

impl Validator {
    /// Starts fetching the keys, without waiting for them.
    ///
    /// # Errors
    /// If a setting is invalid, or if signatures would go unchecked although the handler for unsigned tokens is not
    /// named.
    pub fn start(settings: &Settings<'_>, oauth: &OAuthContext) -> Result<Self, SettingsError> {
        let (rules, keys) = match settings.class(HANDLER, &[SIGNED, UNSIGNED])? {
            Some(UNSIGNED) => {
                tracing::warn!(
                    "a listener accepts unsigned tokens: its clients can log in under any name"
                );
                (ClaimRules::for_unsigned(settings)?, None)
            }
            Some(_) => {
                settings.class(
                    "sasl.oauthbearer.jwt.validator.class",
                    &["DefaultJwtValidator", "BrokerJwtValidator"],
                )?;

                (
                    ClaimRules::for_signed(settings)?,
                    Some(follow_keys(settings, oauth)?),
                )
            }
            None => return Err(SettingsError::NoValidator),
        };

        Ok(Self {
            rules,
            keys,
            clock: Arc::clone(&oauth.environment.clock),
        })
    }

    /// Refuses rules for signed tokens that would let strangers in, as [`Self::start`] does, but fetches nothing.
    ///
    /// # Errors
    /// If the issuer or the audience is neither expected nor waived, or the handler or a rule is invalid.
    pub fn check_rules(settings: &Settings<'_>) -> Result<(), SettingsError> {
        match settings.class(HANDLER, &[SIGNED, UNSIGNED])? {
            Some(SIGNED) => ClaimRules::for_signed(settings).map(drop),
            Some(_) => Ok(()),
            None => Err(SettingsError::NoValidator),
        }
    }

    /// Checks a client's first message. If no known key has signed its token, waits up to 5 seconds for the current
    /// keys.
    ///
    /// # Errors
    /// See [`ValidationError`].
    pub async fn validate(&self, message: &[u8]) -> Result<ValidatedToken, ValidationError> {
        let (token, claimed_user) =
            sasl::decode(message).ok_or_else(|| invalid(TokenError::MalformedMessage))?;
        let token = Jwt::parse(token).ok_or_else(|| invalid(TokenError::NoJwt))?;

        // A token that is refused anyway must not cause a fetch.
        self.rules.check(&token, self.clock.now_ms())?;
        self.check_signature(&token).await?;

        let bearer = self.rules.check(&token, self.clock.now_ms())?;
        if !claimed_user.is_empty() && claimed_user != bearer.user {
            return Err(invalid(TokenError::OtherUser));
        }

        Ok(bearer)
    }

    async fn check_signature(&self, token: &Jwt<'_>) -> Result<(), ValidationError> {
        let Some(keys) = &self.keys else {
            let is_unsigned = token.algorithm() == "none" && token.signature.is_empty();
            return if is_unsigned {
                Ok(())
            } else {
                Err(invalid(TokenError::UnexpectedSignature))
            };
        };

        if !ALGORITHMS.contains(&token.algorithm()) {
            return Err(invalid(TokenError::UnsupportedAlgorithm));
        }
        if !token.header["crit"].is_null() {
            return Err(invalid(TokenError::CriticalExtensions));
        }

        match timeout(KEYS_WAIT_MAX, keys.get_if(|keys| keys.has_signed(token))).await {
            Ok(Ok(Some(_))) => Ok(()),
            Ok(Ok(None)) => {
                let current = keys.get_if(|_| true).await.ok().flatten();
                let skipped = current.and_then(|keys| keys.reason_to_skip(token));
                Err(invalid(
                    skipped.map_or(TokenError::UnknownKey, TokenError::SkippedKey),
                ))
            }
            Ok(Err(error)) => Err(ValidationError::KeysUnavailable(error)),
            Err(_) => Err(ValidationError::KeysUnavailable(RefreshError::KeysTimeout)),
        }
    }
}

fn follow_keys(
    settings: &Settings<'_>,
    oauth: &OAuthContext,
) -> Result<RefreshedValue<KeySet>, SettingsError> {
    let endpoint = Endpoint::new(settings, &format!("{KEYS}.url"))?;
    let interval = match endpoint {
        Endpoint::File(_) => FILE_INTERVAL,
        Endpoint::Service(_) => settings.milliseconds(&format!("{KEYS}.refresh.ms"), 3_600_000)?,
    };

    let shared = Arc::new((endpoint, oauth.clone()));
    Ok(RefreshedValue::start(
        &oauth.environment.data_runtime,
        settings.backoff(KEYS)?,
        move || {
            let shared = Arc::clone(&shared);
            async move {
                let (endpoint, oauth) = &*shared;
                let keys = endpoint
                    .fetch(oauth, None)
                    .await
                    .and_then(|text| KeySet::parse(&text));

                let failed = |error| RefreshError::Keys {
                    endpoint: endpoint.to_string(),
                    reason: Arc::new(error),
                };
                Ok((keys.map_err(failed)?, interval))
            }
        },
    ))
}
