//! The tokens that clients make for themselves in tests, from the options `unsecuredLogin...` of their login module.

use serde_json::{Map, Value};

use crate::error::SettingsError;
use crate::jwt;
use crate::settings::Settings;

pub(crate) struct ClaimsTemplate {
    claims: Map<String, Value>,
    lifetime_seconds: u32,
}

impl ClaimsTemplate {
    /// Returns `None` if the options name no user.
    pub(crate) fn new(settings: &Settings<'_>) -> Result<Option<Self>, SettingsError> {
        let mut claims = Map::new();
        for (name, text) in settings.options_with("unsecuredLoginStringClaim_") {
            claims.insert(name.to_owned(), text.into());
        }

        for (name, text) in settings.options_with("unsecuredLoginNumberClaim_") {
            let number: f64 = text
                .parse()
                .map_err(|_| SettingsError::InvalidNumberClaim(name.to_owned()))?;
            claims.insert(name.to_owned(), number.into());
        }

        // The first character is the separator.
        for (name, text) in settings.options_with("unsecuredLoginListClaim_") {
            claims.insert(
                name.to_owned(),
                text.chars()
                    .take(1)
                    .flat_map(|first| text.split(first).skip(1))
                    .collect(),
            );
        }

        let user_claim = settings.option("unsecuredLoginPrincipalClaimName");
        let lifetime_seconds = settings.number_option("unsecuredLoginLifetimeSeconds", 3600)?;
        Ok(claims
            .contains_key(user_claim.as_deref().unwrap_or("sub"))
            .then_some(Self {
                claims,
                lifetime_seconds,
            }))
    }

    pub(crate) fn token(&self, now_ms: i64) -> String {
        let mut claims = Value::Object(self.claims.clone());
        let now = now_ms / 1000;
        claims["iat"] = now.into();
        claims["exp"] = (now + i64::from(self.lifetime_seconds)).into();

        format!(
            "{}.{}.",
            jwt::encode(r#"{"alg":"none"}"#),
            jwt::encode(claims.to_string())
        )
    }
}
