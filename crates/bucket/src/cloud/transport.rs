//! Sends the requests of `object_store` with our HTTP client, watches their progress, and repeats them.

use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll, ready};
use std::time::Duration;

use async_trait::async_trait;
use bytes::Bytes;
use dohle_http::{ClientSettings, HttpClient};
use dohle_network::Connect;
use dohle_seams::Offload;
use dohle_security::jaas::JavaOptions;
use http_body_util::BodyExt as _;
use hyper::body::{Body, Frame, SizeHint};
use hyper::header::{CONTENT_LENGTH, HeaderValue};
use hyper::{Response, Uri};
use object_store::ClientOptions;
use object_store::client::{
    self, HttpConnector, HttpError, HttpErrorKind, HttpRequest, HttpRequestBody, HttpResponse,
    HttpService,
};
use tokio::sync::Notify;
use tokio::time::{Instant, sleep, timeout};

use super::azure::SharedKey;
use super::failure::Failure;
use crate::{BucketSettings, SILENCE_MAX, SettingsError};

const CONNECT_TIMEOUT: Duration = Duration::from_secs(10);
const RETRIES_MAX: u32 = 2;
/// A request that fails later than this is left to the caller, which has its own retries.
const RETRY_TIME_MAX: Duration = Duration::from_secs(5);
/// The size of the pieces in which an upload is handed over, so that its progress shows.
const PIECE_BYTES: usize = 64 * 1024;
/// The greatest size of a batch, and so of an object.
const RESPONSE_BYTES_MAX: usize = 1 << 31;
/// No more memory is reserved on the word of a header.
const RESERVED_BYTES_MAX: u64 = 64 << 20;

/// An extension of a request: a header that `object_store` cannot send.
#[derive(Clone)]
pub(super) struct Checksum {
    pub(super) header: &'static str,
    pub(super) value: String,
    /// The key that signs the request again, if the signature has to cover the header.
    pub(super) key: Option<Arc<SharedKey>>,
}

#[derive(Clone, Debug)]
pub(super) struct Transport {
    endpoint: Uri,
    store: Arc<HttpClient>,
    /// The client for the issuers of tokens. A machine without certificates can still use a store without TLS.
    issuers: Result<Arc<HttpClient>, SettingsError>,
    /// The client for the instance metadata service, if it may be asked. A proxy would ask that of its own machine.
    instance: Option<Arc<HttpClient>>,
}

impl Transport {
    pub(super) fn new(
        settings: &BucketSettings,
        endpoint: &str,
        network: &Arc<dyn Connect>,
        offload: &Arc<dyn Offload>,
    ) -> Result<Self, SettingsError> {
        let tls_setting = |name: &str| settings.text(&format!("storage.{name}"));
        let client = |url: &Uri, options| {
            ClientSettings::with_java_options(
                url,
                &tls_setting,
                CONNECT_TIMEOUT,
                JavaOptions(options),
            )
            .map(|settings| {
                Arc::new(HttpClient::new(
                    settings,
                    Arc::clone(network),
                    Arc::clone(offload),
                ))
            })
            .map_err(|error| SettingsError(format!("cannot connect to {settings}: {error}")))
        };

        let proxies = settings.variable("KAFKA_OPTS").unwrap_or_default();
        let endpoint = endpoint
            .parse()
            .map_err(|error| SettingsError(format!("{endpoint} is no URL: {error}")))?;

        // A client serves all hosts of its scheme.
        let any_https = Uri::from_static("https://localhost");
        let any_http = Uri::from_static("http://localhost");
        Ok(Self {
            store: client(&endpoint, proxies)?,
            issuers: client(&any_https, proxies),
            instance: settings
                .asks_instance()
                .then(|| client(&any_http, ""))
                .transpose()?,
            endpoint,
        })
    }

    fn client(&self, url: &Uri) -> Result<&HttpClient, Failure> {
        let server = |url: &Uri| {
            (
                url.scheme().cloned(),
                url.host().map(str::to_lowercase),
                dohle_http::port(url),
            )
        };

        if server(url) == server(&self.endpoint) {
            Ok(&self.store)
        } else if url.scheme_str() == Some("https") {
            self.issuers
                .as_deref()
                .map_err(|error| Failure::Other(error.to_string()))
        } else {
            let host = url.host().unwrap_or_default();
            self.instance
                .as_deref()
                .ok_or_else(|| Failure::Other(format!("{host} needs HTTPS to issue credentials")))
        }
    }

    /// Returns a whole response whose status is a success.
    pub(super) async fn send(&self, mut request: HttpRequest) -> Result<Response<Bytes>, Failure> {
        if let Some(Checksum { header, value, key }) = request.extensions_mut().remove() {
            let value =
                HeaderValue::try_from(value).map_err(|error| Failure::Other(error.to_string()))?;
            request.headers_mut().insert(header, value);
            key.map_or(Ok(()), |key| key.sign(&mut request))?;
        }

        // hyper leaves out the length of an empty body, which some services insist on.
        if !request.method().is_safe() && request.body().content_length() == 0 {
            request.headers_mut().insert(CONTENT_LENGTH, 0.into());
        }

        let started = Instant::now();
        let mut retries = 0;
        loop {
            let result = self.attempt(request.clone()).await;
            retries += 1;

            match result.as_ref().err().and_then(Failure::retry_delay) {
                Some(delay) if retries <= RETRIES_MAX && started.elapsed() < RETRY_TIME_MAX => {
                    sleep(delay * retries).await;
                }
                _ => return result,
            }
        }
    }

    async fn attempt(&self, request: HttpRequest) -> Result<Response<Bytes>, Failure> {
        let client = self.client(request.uri())?;
        let server = format!(
            "{}:{}",
            request.uri().host().unwrap_or_default(),
            dohle_http::port(request.uri())
        );

        let progress = Arc::new(Notify::new());
        let silence = async { while timeout(SILENCE_MAX, progress.notified()).await.is_ok() {} };
        tokio::select! {
            biased;
            response = exchange(client, request, &progress) => match response {
                Ok(response) if response.status().is_success() => Ok(response),
                Ok(response) => Err(Failure::refused(&server, &response)),
                Err(error) => Err(Failure::Connection(format!("no answer from {server}: {error}"))),
            },
            () = silence => Err(Failure::Other(format!("{server} has been silent for {SILENCE_MAX:?}"))),
        }
    }
}

async fn exchange(
    client: &HttpClient,
    request: HttpRequest,
    progress: &Arc<Notify>,
) -> Result<Response<Bytes>, dohle_http::HttpError> {
    let request = request.map(|rest| Upload {
        current: Bytes::new(),
        rest,
        progress: Arc::clone(progress),
    });
    let (mut head, mut body) = client.send(request).await?.into_parts();
    progress.notify_one();

    let mut bytes = Vec::with_capacity(body.size_hint().lower().min(RESERVED_BYTES_MAX) as usize);
    while let Some(frame) = body.frame().await {
        bytes.extend_from_slice(
            &frame
                .map_err(dohle_http::HttpError::Body)?
                .into_data()
                .unwrap_or_default(),
        );

        if bytes.len() > RESPONSE_BYTES_MAX {
            return Err(dohle_http::HttpError::TooLong(RESPONSE_BYTES_MAX));
        }

        progress.notify_one();
    }

    // `object_store` needs the length, which a proxy that sends chunks leaves out.
    head.headers.insert(CONTENT_LENGTH, bytes.len().into());
    Ok(Response::from_parts(head, bytes.into()))
}

impl HttpConnector for Transport {
    fn connect(&self, _: &ClientOptions) -> object_store::Result<client::HttpClient> {
        Ok(client::HttpClient::new(self.clone()))
    }
}

#[async_trait]
impl HttpService for Transport {
    async fn call(&self, request: HttpRequest) -> Result<HttpResponse, HttpError> {
        let response = self
            .send(request)
            .await
            .map_err(|failure| HttpError::new(HttpErrorKind::Unknown, failure))?;
        Ok(response.map(Into::into))
    }
}

/// A body that reports whenever the connection takes a piece.
struct Upload {
    current: Bytes,
    rest: HttpRequestBody,
    progress: Arc<Notify>,
}

impl Body for Upload {
    type Data = Bytes;
    type Error = HttpError;

    fn poll_frame(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
    ) -> Poll<Option<Result<Frame<Bytes>, HttpError>>> {
        self.progress.notify_one();

        while self.current.is_empty() {
            match ready!(Pin::new(&mut self.rest).poll_frame(context)) {
                Some(Ok(frame)) => self.current = frame.into_data().unwrap_or_default(),
                end => return Poll::Ready(end),
            }
        }

        let size_bytes = self.current.len().min(PIECE_BYTES);
        Poll::Ready(Some(Ok(Frame::data(self.current.split_to(size_bytes)))))
    }

    fn is_end_stream(&self) -> bool {
        self.size_hint().lower() == 0
    }

    fn size_hint(&self) -> SizeHint {
        SizeHint::with_exact(self.current.len() as u64 + self.rest.size_hint().lower())
    }
}
