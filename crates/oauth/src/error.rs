//! Errors in settings, and of attempts to get keys or tokens. No text contains a token or a secret.

use std::io;
use std::path::PathBuf;
use std::sync::Arc;

use dohle_http::HttpError;
use dohle_tls::SigningError;
use hyper::StatusCode;

use crate::endpoint::REDIRECTIONS_MAX;
use crate::plain_urls::ALLOWED_URLS;
use crate::settings::PACKAGE;
use crate::{assertion, token_source, validator};

fn for_each_claim(claims: &[&str], before: &str, after: &str) -> String {
    let settings = claims
        .iter()
        .map(|claim| format!("sasl.oauthbearer.{before}{claim}{after}"));
    Vec::from_iter(settings).join(" and ")
}

/// Why the settings of a listener or a client cannot be used.
#[derive(Debug, thiserror::Error)]
pub enum SettingsError {
    /// A property that is needed is not set.
    #[error("{0} is missing")]
    Missing(String),
    /// A value cannot be parsed, or is out of range.
    #[error("{name} has the invalid value {value}")]
    InvalidValue {
        /// The property or option.
        name: String,
        /// The value of the property or option.
        value: String,
    },
    /// A property names a class that is none of Kafka's own.
    #[error("{name}={class} is not supported: set it to {PACKAGE}{supported}")]
    UnsupportedClass {
        /// The property.
        name: String,
        /// The class that the property names.
        class: String,
        /// The usual class, without its package.
        supported: &'static str,
    },
    /// A listener does not say whether its tokens are signed.
    #[error(
        "{} is missing. Set it to {PACKAGE}{}, together with {}.url. To accept unsigned tokens in a test, set it to {PACKAGE}{}",
        validator::HANDLER,
        validator::SIGNED,
        validator::KEYS,
        validator::UNSIGNED
    )]
    NoValidator,
    /// A listener does not say which `issuer` or `audience` it expects, and the operator has not waived that.
    #[error(
        "the listener would accept tokens that the provider has signed for other tenants or services. Set {}, or \
         accept the risk with {}",
        for_each_claim(.0, "expected.", ""),
        for_each_claim(.0, "allow.unverified.", "=true")
    )]
    UnverifiedClaims(Vec<&'static str>),
    /// The URL in this property leads to another machine without TLS, although Kafka's connections have it.
    #[error(
        "{0} leads to another machine without TLS, so others could read secrets or replace keys. Use https://, or \
         accept the risk with -D{ALLOWED_URLS}=URL in KAFKA_OPTS"
    )]
    PlainUrl(String),
    /// A client has neither a service for tokens nor the claims of an unsigned one.
    #[error(
        "there is no token to log in with: set {} to {PACKAGE}{}, and {}",
        token_source::HANDLER,
        token_source::SIGNED,
        token_source::URL
    )]
    NoTokenSource,
    /// The id or the secret of a client is not set.
    #[error("{property} is missing, and so is {option} in sasl.jaas.config")]
    MissingCredential {
        /// The property.
        property: String,
        /// The option of the login module that can take its place.
        option: &'static str,
    },
    /// A client is to present an assertion, but can neither read nor sign one.
    #[error(
        "there is no assertion: set {} or {}",
        assertion::KEY_FILE,
        assertion::FILE
    )]
    NoAssertion,
    /// A client has a key but no secret, and lacks the setting that makes it use the key.
    #[error(
        "{} is missing, without which {} has no effect",
        assertion::ISSUER,
        assertion::KEY_FILE
    )]
    KeyWithoutIssuer,
    /// The grant for assertions has no service to go to.
    #[error(
        "JwtBearerJwtRetriever needs a {} with https:// or http://",
        token_source::URL
    )]
    AssertionForFile,
    /// The URL in this property cannot be used.
    #[error("{0} must start with https://, http:// or file:, and name no user")]
    InvalidUrl(String),
    /// The time for renewing a token is outside of Kafka's limits.
    #[error(
        "sasl.login.refresh.window.factor must be from 0.5 to 1, and its jitter from 0 to 0.25"
    )]
    InvalidRefreshWindow,
    /// This claim for unsigned tokens cannot be parsed.
    #[error("the claim {0} is not a number")]
    InvalidNumberClaim(String),
    /// The settings for HTTPS or for a proxy cannot be used.
    #[error(transparent)]
    Connection(#[from] dohle_http::SettingsError),
}

/// Why there are no current keys, or no valid token. The task that fetches them keeps trying.
#[derive(Clone, Debug, thiserror::Error)]
pub enum RefreshError {
    /// The keys cannot be fetched.
    #[error("cannot get the keys from {endpoint}: {reason}")]
    Keys {
        /// The path, or the URL without its query.
        endpoint: String,
        /// The problem.
        reason: Arc<FetchError>,
    },
    /// A token cannot be fetched.
    #[error("cannot get a token from {endpoint}: {reason}")]
    Token {
        /// The path, or the URL without its query.
        endpoint: String,
        /// The problem.
        reason: Arc<FetchError>,
    },
    /// There is no assertion to exchange for a token.
    #[error(transparent)]
    Assertion(#[from] Arc<AssertionError>),
    /// The keys did not arrive while a login could wait for them.
    #[error("the service with the keys does not answer")]
    KeysTimeout,
    /// The time at which a token expires cannot be read.
    #[error("the token from {} is no JWT with a claim exp", token_source::URL)]
    MalformedToken,
    /// A token had expired when it arrived.
    #[error("the token from {} has expired", token_source::URL)]
    ExpiredToken,
    /// A token expired between its arrival and the login.
    #[error("the new token has expired already")]
    ExpiredBeforeUse,
    /// The task that fetches has ended.
    #[error("the process is shutting down")]
    ShuttingDown,
}

/// A file that an assertion needs cannot be used.
#[derive(Debug, thiserror::Error)]
#[error("cannot make an assertion with {}: {reason}", path.display())]
pub struct AssertionError {
    /// The file with the assertion, the key or the template.
    pub path: PathBuf,
    /// The problem.
    pub reason: FetchError,
}

/// Why a file or a service has not delivered what was expected.
#[derive(Debug, thiserror::Error)]
pub enum FetchError {
    /// The file cannot be read.
    #[error(transparent)]
    Io(#[from] io::Error),
    /// The request has no complete response.
    #[error(transparent)]
    Http(#[from] HttpError),
    /// The service answers with an error.
    #[error("the service answers {status}{}", code.as_ref().map(|code| format!(" ({code:.64})")).unwrap_or_default())]
    Status {
        /// The status of the response.
        status: StatusCode,
        /// The code of the error (RFC 6749). Its description is left out, because it may repeat the secret.
        code: Option<String>,
    },
    /// The service answers with a redirection that is not followed.
    #[error("the service answers {0}, {1}")]
    Redirection(StatusCode, RedirectionError),
    /// The redirections do not end.
    #[error("the service redirects more than {REDIRECTIONS_MAX} times")]
    TooManyRedirections,
    /// The content is no text.
    #[error("the text is not UTF-8")]
    NotUtf8,
    /// A key set cannot be parsed.
    #[error("the keys are not JSON: {0}")]
    KeysNotJson(serde_json::Error),
    /// The content is JSON, but no key set.
    #[error("the JSON has no list \"keys\"")]
    NoKeys,
    /// The response of a token endpoint cannot be parsed.
    #[error("the response is not JSON")]
    ResponseNotJson,
    /// The response of a token endpoint has no token.
    #[error("the response has no access_token")]
    NoAccessToken,
    /// A file has something else than an assertion.
    #[error("the text is no JWT")]
    NoJwt,
    /// The template of assertions cannot be parsed.
    #[error("the template is no JSON object: {0}")]
    TemplateNotJson(serde_json::Error),
    /// This field of a template is unknown, or no object.
    #[error(
        "a template has only the objects \"header\" and \"payload\"; correct its field \"{0}\""
    )]
    InvalidTemplatePart(String),
    /// A private key cannot sign.
    #[error(transparent)]
    Key(#[from] SigningError),
}

/// Why a redirection is not followed. The fields are its target, without the query.
#[derive(Debug, thiserror::Error)]
pub enum RedirectionError {
    /// The location is malformed, or names a user.
    #[error("with a location that is no URL for HTTP or HTTPS")]
    InvalidLocation,
    /// The redirection leads from HTTPS to HTTP, or the other way.
    #[error("with a redirection to {0}, which has another scheme")]
    OtherScheme(String),
    /// The redirection would take a form to another host or port.
    #[error("with a redirection to {0}, another server, which must not get the client's secret")]
    OtherServer(String),
    /// The redirection would turn the POST of a form into a GET.
    #[error("with a redirection to {0}, which would not get the form")]
    OtherMethod(String),
}
