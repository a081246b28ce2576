//! The client's side of a login: its token, which is renewed before it expires.

use std::fmt;
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use dohle_seams::Backoff;
use dohle_seams::RandomnessExt as _;
use serde_json::Value;

use crate::endpoint::{Endpoint, OAuthContext};
use crate::error::{FetchError, RefreshError, SettingsError};
use crate::grant::Grant;
use crate::jwt::Jwt;
use crate::refreshed::RefreshedValue;
use crate::sasl;
use crate::settings::Settings;
use crate::unsigned::ClaimsTemplate;

pub(crate) const HANDLER: &str = "sasl.login.callback.handler.class";
pub(crate) const SIGNED: &str = "OAuthBearerLoginCallbackHandler";
const UNSIGNED: &str = "internals.unsecured.OAuthBearerUnsecuredLoginCallbackHandler";
pub(crate) const URL: &str = "sasl.oauthbearer.token.endpoint.url";
const JWT_BEARER: &str = "JwtBearerJwtRetriever";
const RETRIEVERS: [&str; 4] = [
    "DefaultJwtRetriever",
    "ClientCredentialsJwtRetriever",
    "FileJwtRetriever",
    JWT_BEARER,
];

struct Token {
    text: String,
    expires_ms: i64,
}

enum Retriever {
    /// A file needs no grant.
    Endpoint(Endpoint, Option<Box<Grant>>),
    Unsigned(ClaimsTemplate),
}

/// When a token is renewed (`sasl.login.refresh.*`).
#[derive(Clone, Copy)]
struct RefreshSchedule {
    factor: f64,
    jitter: f64,
    period_min: Duration,
    buffer: Duration,
}

/// The tokens of one client or node.
pub struct TokenSource {
    retriever: Arc<Retriever>,
    schedule: RefreshSchedule,
    backoff: Backoff,
    extensions: Vec<(String, String)>,
    /// The current token. The first login starts fetching it.
    current: OnceLock<RefreshedValue<Token>>,
}

impl fmt::Debug for TokenSource {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("TokenSource").finish_non_exhaustive()
    }
}

impl TokenSource {
    /// Reads the settings.
    ///
    /// # Errors
    /// If one is invalid, or they name no way to get a token.
    pub fn new(settings: &Settings<'_>) -> Result<Self, SettingsError> {
        let extensions = settings
            .options_with("extension_")
            .chain(settings.options_with("unsecuredLoginExtension_"));
        let seconds = |name, default: u32| {
            settings
                .number(name, default)
                .map(|it| Duration::from_secs(it.into()))
        };
        let schedule = RefreshSchedule {
            factor: settings.number("sasl.login.refresh.window.factor", 0.8)?,
            jitter: settings.number("sasl.login.refresh.window.jitter", 0.05)?,
            period_min: seconds("sasl.login.refresh.min.period.seconds", 60)?,
            buffer: seconds("sasl.login.refresh.buffer.seconds", 300)?,
        };

        if !(0.5..=1.0).contains(&schedule.factor) || !(0.0..=0.25).contains(&schedule.jitter) {
            return Err(SettingsError::InvalidRefreshWindow);
        }

        Ok(Self {
            retriever: Arc::new(Retriever::new(settings)?),
            schedule,
            backoff: settings.backoff("sasl.login")?,
            extensions: extensions
                .map(|(name, value)| (name.to_owned(), value.to_owned()))
                .collect(),
            current: OnceLock::new(),
        })
    }

    /// The message with which a login starts. Waits for the service only if there is no valid token. The request
    /// continues if the future is dropped.
    ///
    /// # Errors
    /// Why there is no token.
    pub async fn message(&self, oauth: &OAuthContext) -> Result<Vec<u8>, RefreshError> {
        let current = self.current.get_or_init(|| {
            let retriever = Arc::clone(&self.retriever);
            let schedule = self.schedule;
            let own = oauth.clone();
            RefreshedValue::start(
                &oauth.environment.control_runtime,
                self.backoff,
                move || next_token(Arc::clone(&retriever), schedule, own.clone()),
            )
        });

        let token = current
            .get_if(|token| token.expires_ms > oauth.environment.clock.now_ms())
            .await?;
        Ok(sasl::encode(
            &token.ok_or(RefreshError::ExpiredBeforeUse)?.text,
            &self.extensions,
        ))
    }

    /// Asks for a new token soon, because a server has refused this one: its key may have been withdrawn.
    pub fn refused(&self) {
        self.current
            .get()
            .into_iter()
            .for_each(RefreshedValue::request);
    }
}

async fn next_token(
    retriever: Arc<Retriever>,
    schedule: RefreshSchedule,
    oauth: OAuthContext,
) -> Result<(Token, Duration), RefreshError> {
    let clock = &oauth.environment.clock;
    let text = match &*retriever {
        Retriever::Unsigned(template) => template.token(clock.now_ms()),
        Retriever::Endpoint(endpoint, grant) => {
            let form = match grant {
                Some(grant) => Some(grant.form(&oauth.environment).await.map_err(Arc::new)?),
                None => None,
            };
            let text = endpoint.fetch(&oauth, form.as_ref()).await;
            let text = text.and_then(|text| {
                if form.is_some() {
                    token_in(&text)
                } else {
                    Ok(text)
                }
            });

            text.map_err(|error| RefreshError::Token {
                endpoint: endpoint.to_string(),
                reason: Arc::new(error),
            })?
        }
    };

    let expires_ms = Jwt::parse(&text).and_then(|token| token.time_ms("exp"));
    let expires_ms = expires_ms.ok_or(RefreshError::MalformedToken)?;
    let left_ms = u64::try_from(expires_ms.saturating_sub(clock.now_ms()));
    let left = Duration::from_millis(left_ms.map_err(|_| RefreshError::ExpiredToken)?);
    let chance = oauth.environment.randomness.below(1000) as f64 / 1000.0;
    let mut due = left
        .mul_f64(schedule.factor + schedule.jitter * chance)
        .min(left);

    if schedule.period_min + schedule.buffer <= left {
        due = due.clamp(schedule.period_min, left - schedule.buffer);
    }

    Ok((Token { text, expires_ms }, due))
}

fn token_in(response: &str) -> Result<String, FetchError> {
    let response: Value =
        serde_json::from_str(response).map_err(|_| FetchError::ResponseNotJson)?;
    let token = response["access_token"]
        .as_str()
        .or(response["id_token"].as_str());
    Ok(token.ok_or(FetchError::NoAccessToken)?.trim().to_owned())
}

impl Retriever {
    fn new(settings: &Settings<'_>) -> Result<Self, SettingsError> {
        if settings.class(HANDLER, &[SIGNED, UNSIGNED])? != Some(SIGNED) {
            return ClaimsTemplate::new(settings)?
                .map(Self::Unsigned)
                .ok_or(SettingsError::NoTokenSource);
        }

        let is_jwt_bearer = settings.class("sasl.oauthbearer.jwt.retriever.class", &RETRIEVERS)?
            == Some(JWT_BEARER);
        let endpoint = Endpoint::new(settings, URL)?;
        let grant = match (&endpoint, is_jwt_bearer) {
            (Endpoint::Service(_), true) => Some(Grant::jwt_bearer(settings)?),
            (Endpoint::Service(_), false) => Some(Grant::client_credentials(settings)?),
            (Endpoint::File(_), true) => return Err(SettingsError::AssertionForFile),
            (Endpoint::File(_), false) => None,
        };

        Ok(Self::Endpoint(endpoint, grant.map(Box::new)))
    }
}
