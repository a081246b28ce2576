//! The places that keys and tokens come from: files, and services over HTTP or HTTPS.

use std::fmt;
use std::future::poll_fn;
use std::io;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use dohle_network::{ByteStream, Connect};
use dohle_seams::{Environment, OffloadExt as _};
use dohle_tls::{ClientTls, TlsOptions};
use hyper::header::{ACCEPT, AUTHORIZATION, CONTENT_TYPE, HOST, USER_AGENT};
use hyper::{Method, Request, Uri};
use percent_encoding::percent_decode_str;
use serde_json::Value;
use tokio::time::timeout;

use crate::http;
use crate::settings::Settings;

/// Kafka would wait forever.
const TIMEOUT_DEFAULT_MS: u64 = 10_000;

/// The way to files and services.
#[derive(Clone, Debug)]
pub struct Outside {
    /// Opens connections.
    pub network: Arc<dyn Connect>,
    /// The disk, the clock, and the runtime for fetches.
    pub environment: Environment,
}

/// The content of a POST.
pub(crate) struct Form {
    pub(crate) authorization: String,
    pub(crate) body: String,
}

pub(crate) enum Endpoint {
    File(PathBuf),
    Service(Box<Service>),
}

pub(crate) struct Service {
    url: Uri,
    tls: Option<TlsOptions>,
    connect_timeout: Duration,
    read_timeout: Duration,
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
    pub(crate) fn new(settings: &Settings<'_>, property: &str) -> Result<Self, String> {
        let text = settings.text(property).ok_or_else(|| format!("{property} is missing"))?;
        if let Some(path) = text.strip_prefix("file:") {
            let path = percent_decode_str(path.strip_prefix("//").unwrap_or(path)).decode_utf8_lossy();
            return Ok(Self::File(path.into_owned().into()));
        }
        let is_usable = |url: &Uri| {
            matches!(url.scheme_str(), Some("http" | "https"))
                && url.authority().is_some_and(|it| !it.as_str().contains('@'))
        };
        let url = text.parse().ok().filter(is_usable);
        let url =
            url.ok_or_else(|| format!("{property} must start with https://, http:// or file:, and name no user"))?;
        let option = |name: &str| settings.module.options.get(name).map(String::as_str);
        Ok(Self::Service(Box::new(Service {
            tls: (url.scheme_str() == Some("https")).then(|| TlsOptions::of_client(&option)).transpose()?,
            url,
            connect_timeout: settings.milliseconds("sasl.login.connect.timeout.ms", TIMEOUT_DEFAULT_MS)?,
            read_timeout: settings.milliseconds("sasl.login.read.timeout.ms", TIMEOUT_DEFAULT_MS)?,
        })))
    }

    /// Returns the text without a byte order mark and surrounding white space. Redirections are not followed.
    pub(crate) async fn fetch(&self, outside: &Outside, form: Option<&Form>) -> Result<String, String> {
        let bytes = match self {
            Self::File(path) => {
                let (disk, path) = (Arc::clone(&outside.environment.disk), path.clone());
                outside.environment.offload.run(move || disk.read_to_end(&path)).await
            }
            Self::Service(service) => service.ask(outside, form).await,
        };
        let text = String::from_utf8(bytes.map_err(|error| error.to_string())?).map_err(|_| "the text is not UTF-8")?;
        Ok(text.trim_start_matches('\u{feff}').trim().to_owned())
    }
}

impl Service {
    async fn connect(&self, outside: &Outside) -> io::Result<Box<dyn ByteStream>> {
        let host = self.url.host().unwrap_or_default().trim_matches(['[', ']']);
        let port = self.url.port_u16().unwrap_or(if self.tls.is_some() { 443 } else { 80 });
        let mut stream = outside.network.connect(host, port).await?;
        if let Some(options) = self.tls.clone() {
            let tls = outside.environment.offload.run(move || ClientTls::new(&options)).await;
            stream = tls.and_then(|tls| tls.connect(host, stream)).map_err(io::Error::other)?;
            poll_fn(|context| stream.poll_established(context)).await?;
        }
        Ok(stream)
    }

    async fn ask(&self, outside: &Outside, form: Option<&Form>) -> io::Result<Vec<u8>> {
        let request = Request::get(self.url.path_and_query().map_or("/", |path| path.as_str()))
            .header(HOST, self.url.authority().map_or("", |authority| authority.as_str()))
            .header(USER_AGENT, "dohle")
            .header(ACCEPT, "application/json");
        let request = match form {
            None => request.body(String::new()),
            Some(Form { authorization, body }) => (request.method(Method::POST))
                .header(AUTHORIZATION, authorization)
                .header(CONTENT_TYPE, "application/x-www-form-urlencoded")
                .body(body.clone()),
        };
        let request = request.map_err(io::Error::other)?;
        let stream = timeout(self.connect_timeout, self.connect(outside)).await??;
        let (status, body) = timeout(self.read_timeout, http::exchange(stream, request)).await??;
        if status.is_success() {
            return Ok(body.into());
        }
        // Only the code of the error (RFC 6749): its description may repeat the secret.
        let answer: Value = serde_json::from_slice(&body).unwrap_or_default();
        let code = answer["error"].as_str().map(|code| format!(" ({code:.64})")).unwrap_or_default();
        Err(io::Error::other(format!("the service answers {status}{code}")))
    }
}
