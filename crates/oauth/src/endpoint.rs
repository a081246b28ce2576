//! The places that keys and tokens come from: files, and services over HTTP or HTTPS.

use std::fmt;
use std::future::poll_fn;
use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use dohle_network::{ByteStream, Connect, ConnectError, Connector};
use dohle_seams::{Environment, OffloadExt as _};
use dohle_security::jaas::JavaOptions;
use dohle_tls::{ClientTls, TlsOptions};
use http_body_util::Full;
use hyper::header::{ACCEPT, AUTHORIZATION, CONTENT_TYPE, HOST, HeaderValue, LOCATION, USER_AGENT};
use hyper::{HeaderMap, Method, Request, Response, StatusCode, Uri};
use iri_string::types::{UriAbsoluteStr, UriReferenceStr};
use percent_encoding::percent_decode_str;
use serde_json::Value;
use tokio::time::{Instant, timeout, timeout_at};

use crate::error::{FetchError, SettingsError};
use crate::http;
use crate::proxies::Proxy;
use crate::settings::Settings;

/// Kafka would wait forever.
const TIMEOUT_DEFAULT_MS: u64 = 10_000;
/// As many as Java follows.
const REDIRECTIONS_MAX: usize = 20;

/// The network and the environment with which keys and tokens are fetched.
#[derive(Clone, Debug)]
pub struct OAuthContext {
    /// Opens connections.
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

/// How long a request may take.
#[derive(Clone, Copy, Debug)]
pub struct Timeouts {
    /// For the connection, with its TLS handshake.
    pub connect: Duration,
    /// For the whole response.
    pub read: Duration,
}

/// A server for HTTP or HTTPS, and the proxy through which it is reached.
pub struct Service {
    url: Uri,
    tls: Option<TlsOptions>,
    proxy: Option<Proxy>,
    timeouts: Timeouts,
}

/// Leaves out the query, which may have a secret.
impl fmt::Display for Endpoint {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::File(path) => path.display().fmt(f),
            Self::Service(service) => f.write_str(service.url.to_string().split('?').next().unwrap_or_default()),
        }
    }
}

impl Endpoint {
    /// Reads the URL in a property. As in Kafka, the `ssl.*` settings for HTTPS are options of the login module.
    pub(crate) fn new(settings: &Settings<'_>, property: &str) -> Result<Self, SettingsError> {
        Self::with_options(settings, property, JavaOptions(&kafka_opts()))
    }

    /// The same, with the options that name proxies.
    pub(crate) fn with_options(
        settings: &Settings<'_>,
        property: &str,
        options: JavaOptions<'_>,
    ) -> Result<Self, SettingsError> {
        let text = settings.text(property).ok_or_else(|| SettingsError::Missing(property.to_owned()))?;
        if let Some(path) = text.strip_prefix("file:") {
            let path = percent_decode_str(path.strip_prefix("//").unwrap_or(path)).decode_utf8_lossy();
            return Ok(Self::File(path.into_owned().into()));
        }
        let url = text.parse().ok().filter(is_usable);
        let url = url.ok_or_else(|| SettingsError::InvalidUrl(property.to_owned()))?;
        let option = |name: &str| settings.module.options.get(name).map(String::as_str);
        let timeouts = Timeouts {
            connect: settings.milliseconds("sasl.login.connect.timeout.ms", TIMEOUT_DEFAULT_MS)?,
            read: settings.milliseconds("sasl.login.read.timeout.ms", TIMEOUT_DEFAULT_MS)?,
        };
        Ok(Self::Service(Box::new(Service::with_options(url, &option, timeouts, options)?)))
    }

    /// Returns the text without a byte order mark and surrounding white space.
    pub(crate) async fn fetch(&self, oauth: &OAuthContext, form: Option<&Form>) -> Result<String, FetchError> {
        match self {
            Self::File(path) => read_text(&oauth.environment, path).await,
            Self::Service(service) => text_of(&service.ask(oauth, form).await?),
        }
    }
}

/// Returns the text of a file without a byte order mark and surrounding white space.
pub(crate) async fn read_text(environment: &Environment, path: &Path) -> Result<String, FetchError> {
    let (disk, path) = (Arc::clone(&environment.disk), path.to_owned());
    text_of(&environment.offload.run(move || disk.read_to_end(&path)).await?)
}

fn text_of(bytes: &[u8]) -> Result<String, FetchError> {
    let text = str::from_utf8(bytes).map_err(|_| FetchError::NotUtf8)?;
    Ok(text.trim_start_matches('\u{feff}').trim().to_owned())
}

/// The headers of a request whose response is JSON.
fn json_headers(authorization: Option<&str>) -> io::Result<HeaderMap> {
    let mut headers = HeaderMap::new();
    headers.insert(ACCEPT, HeaderValue::from_static("application/json"));
    if let Some(authorization) = authorization {
        headers.insert(AUTHORIZATION, HeaderValue::from_str(authorization).map_err(io::Error::other)?);
    }
    Ok(headers)
}

fn kafka_opts() -> String {
    std::env::var("KAFKA_OPTS").unwrap_or_default()
}

fn is_usable(url: &Uri) -> bool {
    matches!(url.scheme_str(), Some("http" | "https")) && url.authority().is_some_and(|it| !it.as_str().contains('@'))
}

impl Service {
    /// The server at a URL with the scheme `http` or `https`. `tls_setting` looks up Kafka's `ssl.*` settings. This opens nothing.
    ///
    /// # Errors
    /// If the settings for HTTPS or the proxies in `KAFKA_OPTS` cannot be used.
    pub fn new<'a>(
        url: Uri,
        tls_setting: &dyn Fn(&str) -> Option<&'a str>,
        timeouts: Timeouts,
    ) -> Result<Self, SettingsError> {
        Self::with_options(url, tls_setting, timeouts, JavaOptions(&kafka_opts()))
    }

    fn with_options<'a>(
        url: Uri,
        tls_setting: &dyn Fn(&str) -> Option<&'a str>,
        timeouts: Timeouts,
        options: JavaOptions<'_>,
    ) -> Result<Self, SettingsError> {
        let tls = (url.scheme_str() == Some("https")).then(|| TlsOptions::of_client(tls_setting)).transpose()?;
        Ok(Self { tls, proxy: Proxy::of(options, &url)?, url, timeouts })
    }

    /// Gets a path below the URL, and returns the response whatever its status. It follows no redirection, so `authorization` reaches
    /// no other server.
    ///
    /// # Errors
    /// If the server cannot be reached, or its response is late, malformed or longer than 1 MiB.
    pub async fn get(
        &self,
        context: &OAuthContext,
        path: &str,
        authorization: Option<&str>,
    ) -> io::Result<Response<Bytes>> {
        let url = format!("{}/{path}", self.url.to_string().trim_end_matches('/')).parse().map_err(io::Error::other)?;
        self.exchange(context, &url, json_headers(authorization)?, None).await
    }

    /// Posts a body to the URL, and returns the response whatever its status. It follows no redirection.
    ///
    /// # Errors
    /// See [`get`](Self::get).
    pub async fn post(&self, context: &OAuthContext, headers: HeaderMap, body: Bytes) -> io::Result<Response<Bytes>> {
        self.exchange(context, &self.url, headers, Some(body)).await
    }

    /// Follows redirections, and returns the body of the last response.
    async fn ask(&self, oauth: &OAuthContext, form: Option<&Form>) -> io::Result<Vec<u8>> {
        let mut url = self.url.clone();
        let mut headers = json_headers(form.and_then(|form| form.authorization.as_deref()))?;
        let body = form.map(|form| Bytes::from(form.body.clone()));
        if body.is_some() {
            headers.insert(CONTENT_TYPE, HeaderValue::from_static("application/x-www-form-urlencoded"));
        }
        for _ in 0..=REDIRECTIONS_MAX {
            let response = self.exchange(oauth, &url, headers.clone(), body.clone()).await?;
            let status = response.status();
            if status.is_success() {
                return Ok(response.into_body().into());
            }
            if let Some(location) = response.headers().get(LOCATION).filter(|_| status.is_redirection()) {
                url = redirected(&url, status, location.as_bytes(), form.is_some())
                    .map_err(|reason| io::Error::other(format!("the service answers {status}, {reason}")))?;
                continue;
            }
            // Only the code of the error (RFC 6749): its description may repeat the secret.
            let answer: Value = serde_json::from_slice(response.body()).unwrap_or_default();
            let code = answer["error"].as_str().map(|code| format!(" ({code:.64})")).unwrap_or_default();
            return Err(io::Error::other(format!("the service answers {status}{code}")));
        }
        Err(io::Error::other(format!("the service redirects more than {REDIRECTIONS_MAX} times")))
    }

    /// Sends a POST if there is a body, and otherwise a GET.
    async fn exchange(
        &self,
        oauth: &OAuthContext,
        url: &Uri,
        headers: HeaderMap,
        body: Option<Bytes>,
    ) -> io::Result<Response<Bytes>> {
        self.proxy.iter().try_for_each(|proxy| proxy.check_supported(url)).map_err(io::Error::other)?;
        let proxy = self.proxy.as_ref().filter(|proxy| proxy.serves(url));
        // A proxy passes requests in plain text on by their URL. Encrypted ones go through a tunnel.
        let target = match url.path_and_query() {
            _ if proxy.is_some() && self.tls.is_none() => url.to_string(),
            path => path.map_or("/", |path| path.as_str()).to_owned(),
        };
        let mut request = Request::builder()
            .method(if body.is_some() { Method::POST } else { Method::GET })
            .uri(target)
            .header(HOST, url.authority().map_or("", |authority| authority.as_str()))
            .header(USER_AGENT, "dohle")
            .body(Full::new(body.unwrap_or_default()))
            .map_err(io::Error::other)?;
        request.headers_mut().extend(headers);
        let stream = self.connect(oauth, url, proxy).await?;
        timeout(self.timeouts.read, http::exchange(stream, request)).await?
    }

    async fn connect(&self, oauth: &OAuthContext, url: &Uri, proxy: Option<&Proxy>) -> io::Result<Box<dyn ByteStream>> {
        let host = url.host().unwrap_or_default();
        let address =
            proxy.map_or((host.trim_matches(['[', ']']), port(url)), |proxy| (proxy.host.as_str(), proxy.port));
        let deadline = Instant::now() + self.timeouts.connect;
        let handshakes = |stream| async move { timeout_at(deadline, self.secure(oauth, url, proxy, stream)).await? };
        let connected = Connector::new(Arc::clone(&oauth.network)).connect(address, deadline, handshakes).await;
        connected.map_err(|error| match (error, proxy) {
            (error @ ConnectError::Handshake(_), _) | (error, None) => io::Error::from(error),
            (error, Some(Proxy { host, port, .. })) => {
                io::Error::other(format!("cannot reach the proxy {host}:{port}: {error}"))
            }
        })
    }

    /// Encrypts a stream if the service has TLS.
    async fn secure(
        &self,
        oauth: &OAuthContext,
        url: &Uri,
        proxy: Option<&Proxy>,
        mut stream: Box<dyn ByteStream>,
    ) -> io::Result<Box<dyn ByteStream>> {
        let host = url.host().unwrap_or_default();
        if let Some(options) = self.tls.clone() {
            if proxy.is_some() {
                stream = http::tunnel(stream, &format!("{host}:{}", port(url))).await?;
            }
            let tls = oauth.environment.offload.run(move || ClientTls::new(&options)).await;
            stream = tls.and_then(|tls| tls.connect(host, stream)).map_err(io::Error::other)?;
            poll_fn(|context| stream.poll_established(context)).await?;
        }
        Ok(stream)
    }
}

fn port(url: &Uri) -> u16 {
    url.port_u16().unwrap_or(if url.scheme_str() == Some("https") { 443 } else { 80 })
}

/// Why a redirection is not followed. The fields are its target, without the query.
#[derive(Debug, thiserror::Error)]
enum RedirectionError {
    #[error("with a location that is no URL for HTTP or HTTPS")]
    InvalidLocation,
    #[error("with a redirection to {0}, which has another scheme")]
    OtherScheme(String),
    #[error("with a redirection to {0}, another server, which must not get the client's secret")]
    OtherServer(String),
    #[error("with a redirection to {0}, which would not get the form")]
    OtherMethod(String),
}

/// The URL that a redirection leads to. As in Java, the scheme never changes.
fn redirected(from: &Uri, status: StatusCode, location: &[u8], has_form: bool) -> Result<Uri, RedirectionError> {
    let resolve = || {
        // The query of the old URL does not carry over, and may be less strictly formed.
        let base = from.to_string();
        let base = UriAbsoluteStr::new(base.split('?').next()?).ok()?;
        let location = UriReferenceStr::new(str::from_utf8(location).ok()?).ok()?;
        location.resolve_against(base).to_string().parse().ok().filter(is_usable)
    };
    let to: Uri = resolve().ok_or(RedirectionError::InvalidLocation)?;
    let keeps_method = matches!(status, StatusCode::TEMPORARY_REDIRECT | StatusCode::PERMANENT_REDIRECT);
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
    Err(error(shown.split('?').next().unwrap_or_default().to_owned()))
}
