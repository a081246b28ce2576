//! The places that keys and tokens come from: files, and services over HTTP or HTTPS.

use std::fmt;
use std::path::{Path, PathBuf};
use std::sync::{Arc, OnceLock};

use bytes::Bytes;
use dohle_http::{ClientSettings, HttpClient, HttpError, Limits, port};
use dohle_network::Connect;
use dohle_seams::{Environment, OffloadExt as _};
use dohle_security::jaas::JavaOptions;
use hyper::header::{ACCEPT, AUTHORIZATION, CONTENT_TYPE, LOCATION};
use hyper::{Method, Request, StatusCode, Uri};
use iri_string::types::{UriAbsoluteStr, UriReferenceStr};
use percent_encoding::percent_decode_str;
use serde_json::Value;

use crate::error::{FetchError, RedirectionError, SettingsError};
use crate::settings::Settings;

/// The default timeout. Kafka would wait forever.
const TIMEOUT_DEFAULT_MS: u64 = 10_000;
/// The maximum number of redirections, which is as many as Java follows.
pub(crate) const REDIRECTIONS_MAX: usize = 20;
const RESPONSE_BYTES_MAX: usize = 1024 * 1024;

/// The network and the environment with which keys and tokens are fetched.
#[derive(Clone, Debug)]
pub struct OAuthContext {
    /// The network that opens connections.
    pub network: Arc<dyn Connect>,
    /// The disk, the clock, and the runtime for fetches.
    pub environment: Environment,
}

/// The content of a POST.
pub(crate) struct Form {
    pub(crate) authorization: Option<String>,
    pub(crate) body: String,
}

pub(crate) enum Endpoint {
    File(PathBuf),
    Service(Box<Service>),
}

/// A server for HTTP or HTTPS.
pub(crate) struct Service {
    url: Uri,
    settings: ClientSettings,
    limits: Limits,
    /// The client, which is created by the first request, because that brings the network.
    client: OnceLock<HttpClient>,
}

/// Leaves out the query, which may have a secret.
impl fmt::Display for Endpoint {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::File(path) => path.display().fmt(f),
            Self::Service(service) => f.write_str(
                service
                    .url
                    .to_string()
                    .split('?')
                    .next()
                    .unwrap_or_default(),
            ),
        }
    }
}

impl Endpoint {
    /// Reads the URL in a property. As in Kafka, the `ssl.*` settings for HTTPS are options of the login module.
    pub(crate) fn new(settings: &Settings<'_>, property: &str) -> Result<Self, SettingsError> {
        Self::with_options(
            settings,
            property,
            JavaOptions(&std::env::var("KAFKA_OPTS").unwrap_or_default()),
        )
    }

    /// Like [`Self::new`], with the options that name proxies.
    pub(crate) fn with_options(
        settings: &Settings<'_>,
        property: &str,
        options: JavaOptions<'_>,
    ) -> Result<Self, SettingsError> {
        let text = settings
            .text(property)
            .ok_or_else(|| SettingsError::Missing(property.to_owned()))?;
        if let Some(path) = text.strip_prefix("file:") {
            let path =
                percent_decode_str(path.strip_prefix("//").unwrap_or(path)).decode_utf8_lossy();
            return Ok(Self::File(path.into_owned().into()));
        }

        let url = text.parse().ok().filter(is_usable);
        let url = url.ok_or_else(|| SettingsError::InvalidUrl(property.to_owned()))?;
        let option = |name: &str| settings.module.options.get(name).map(String::as_str);
        let connect_timeout =
            settings.milliseconds("sasl.login.connect.timeout.ms", TIMEOUT_DEFAULT_MS)?;

        let time = settings.milliseconds("sasl.login.read.timeout.ms", TIMEOUT_DEFAULT_MS)?;
        Ok(Self::Service(Box::new(Service {
            settings: ClientSettings::with_java_options(&url, &option, connect_timeout, options)?,
            url,
            limits: Limits {
                time,
                size_bytes: RESPONSE_BYTES_MAX,
            },
            client: OnceLock::new(),
        })))
    }

    /// Returns the text without a byte order mark and surrounding white space.
    pub(crate) async fn fetch(
        &self,
        oauth: &OAuthContext,
        form: Option<&Form>,
    ) -> Result<String, FetchError> {
        match self {
            Self::File(path) => read_text(&oauth.environment, path).await,
            Self::Service(service) => text_of(&service.ask(oauth, form).await?),
        }
    }
}

/// Returns the text of a file without a byte order mark and surrounding white space.
pub(crate) async fn read_text(
    environment: &Environment,
    path: &Path,
) -> Result<String, FetchError> {
    let disk = Arc::clone(&environment.disk);
    let path = path.to_owned();
    text_of(
        &environment
            .offload
            .run(move || disk.read_to_end(&path))
            .await
            .map_err(dohle_seams::remove_path)?,
    )
}

fn text_of(bytes: &[u8]) -> Result<String, FetchError> {
    let text = str::from_utf8(bytes).map_err(|_| FetchError::NotUtf8)?;
    Ok(text.trim_start_matches('\u{feff}').trim().to_owned())
}

fn is_usable(url: &Uri) -> bool {
    matches!(url.scheme_str(), Some("http" | "https"))
        && url.authority().is_some_and(|it| !it.as_str().contains('@'))
}

impl Service {
    /// Follows redirections, and returns the body of the last response.
    async fn ask(&self, oauth: &OAuthContext, form: Option<&Form>) -> Result<Bytes, FetchError> {
        let client = self.client.get_or_init(|| {
            HttpClient::new(
                self.settings.clone(),
                Arc::clone(&oauth.network),
                Arc::clone(&oauth.environment.offload),
            )
        });

        let mut url = self.url.clone();
        for _ in 0..=REDIRECTIONS_MAX {
            let response = client.exchange(request(&url, form)?, self.limits).await?;
            let status = response.status();
            if status.is_success() {
                return Ok(response.into_body());
            }

            let location = if status.is_redirection() {
                response.headers().get(LOCATION)
            } else {
                None
            };
            let Some(location) = location else {
                let answer: Value = serde_json::from_slice(response.body()).unwrap_or_default();
                return Err(FetchError::Status {
                    status,
                    code: answer["error"].as_str().map(str::to_owned),
                });
            };

            url = redirected(&url, status, location.as_bytes(), form.is_some())
                .map_err(|reason| FetchError::Redirection(status, reason))?;
        }

        Err(FetchError::TooManyRedirections)
    }
}

/// A POST if there is a form, and otherwise a GET.
fn request(url: &Uri, form: Option<&Form>) -> Result<Request<Bytes>, HttpError> {
    let mut request = Request::get(url).header(ACCEPT, "application/json");
    let Some(form) = form else {
        return Ok(request.body(Bytes::new())?);
    };

    if let Some(authorization) = &form.authorization {
        request = request.header(AUTHORIZATION, authorization);
    }

    let request = request
        .method(Method::POST)
        .header(CONTENT_TYPE, "application/x-www-form-urlencoded");
    Ok(request.body(form.body.clone().into())?)
}

/// The URL that a redirection leads to. As in Java, the scheme never changes.
fn redirected(
    from: &Uri,
    status: StatusCode,
    location: &[u8],
    has_form: bool,
) -> Result<Uri, RedirectionError> {
    let resolve = || {
        // The query of the old URL does not carry over, and may be less strictly formed.
        let base = from.to_string();
        let base = UriAbsoluteStr::new(base.split('?').next()?).ok()?;
        let location = UriReferenceStr::new(str::from_utf8(location).ok()?).ok()?;
        location
            .resolve_against(base)
            .to_string()
            .parse()
            .ok()
            .filter(is_usable)
    };

    let to: Uri = resolve().ok_or(RedirectionError::InvalidLocation)?;
    let keeps_method = matches!(
        status,
        StatusCode::TEMPORARY_REDIRECT | StatusCode::PERMANENT_REDIRECT
    );
    let error: fn(String) -> RedirectionError = if to.scheme() != from.scheme() {
        RedirectionError::OtherScheme
    } else if has_form && (to.host(), port(&to)) != (from.host(), port(from)) {
        RedirectionError::OtherServer
    } else if has_form && !keeps_method {
        RedirectionError::OtherMethod
    } else {
        return Ok(to);
    };

    let shown = to.to_string();
    Err(error(
        shown.split('?').next().unwrap_or_default().to_owned(),
    ))
}
