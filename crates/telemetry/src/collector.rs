//! Requests to an OTLP/HTTP collector, and what its responses mean.

use std::sync::Arc;
use std::time::{Duration, UNIX_EPOCH};

use bytes::Bytes;
use dohle_http::{ClientSettings, HttpClient};
use dohle_network::Connect;
use dohle_protocol::compression::{Compression, compress};
use dohle_seams::{Environment, OffloadExt as _};
use http_body_util::{BodyExt as _, Collected, Full, Limited};
use hyper::header::{
    ACCEPT, ACCEPT_ENCODING, CONTENT_ENCODING, CONTENT_TYPE, HeaderName, HeaderValue, LOCATION,
    RETRY_AFTER,
};
use hyper::{Request, Response, StatusCode};
use tokio::time::{Instant, timeout_at};

use crate::otlp;
use crate::settings::{Settings, SettingsError};

const CONNECT_TIMEOUT: Duration = Duration::from_secs(10);
/// The time limit for the connection, the request and its response together.
const EXPORT_TIMEOUT: Duration = Duration::from_secs(40);
const RESPONSE_BYTES_MAX: usize = 1024 * 1024;
/// The names of metrics repeat so often that the fastest level is enough.
const GZIP_LEVEL: i32 = 1;

/// Why a collector has not taken all of a request.
#[derive(Debug, PartialEq, Eq)]
pub(crate) enum ExportError {
    /// The collector has taken the request, but objects to some of its metrics. These must not be sent again.
    Partial {
        rejected_data_points: u64,
        reason: String,
    },
    /// The same request may succeed later, but not before `retry_after`. `is_over_limit` stands for the status 429.
    Transient {
        reason: String,
        retry_after: Duration,
        is_over_limit: bool,
    },
    /// The request is too long. It must not be sent again, but later ones should be shorter.
    TooLarge(String),
    /// The request must not be sent again, not even in parts: the collector may have stored some of it.
    Permanent(String),
}

/// The destination of exports.
pub(crate) trait Collector {
    /// Sends an `ExportMetricsServiceRequest`.
    fn export(&self, request: Vec<u8>) -> impl Future<Output = Result<(), ExportError>> + Send;
}

pub(crate) struct HttpCollector {
    client: HttpClient,
    /// The method, URL and headers of every request.
    head: Request<()>,
    environment: Environment,
}

impl HttpCollector {
    pub(crate) fn new(
        settings: &Settings<'_>,
        network: Arc<dyn Connect>,
        environment: &Environment,
    ) -> Result<Self, SettingsError> {
        let mut head = Request::post(&settings.url)
            .body(())
            .expect("the URL has been parsed");
        let headers = head.headers_mut();
        headers.clone_from(&settings.headers);

        let protobuf = HeaderValue::from_static("application/x-protobuf");
        headers.insert(ACCEPT, protobuf.clone());
        headers.insert(CONTENT_TYPE, protobuf);
        headers.insert(ACCEPT_ENCODING, HeaderValue::from_static("identity"));

        // Every server of OTLP must accept it.
        headers.insert(CONTENT_ENCODING, HeaderValue::from_static("gzip"));

        let client =
            ClientSettings::new(&settings.url, &|name| settings.tls(name), CONNECT_TIMEOUT)?;
        let client = HttpClient::new(client, network, Arc::clone(&environment.offload));
        Ok(Self {
            client,
            head,
            environment: environment.clone(),
        })
    }
}

impl Collector for HttpCollector {
    async fn export(&self, request: Vec<u8>) -> Result<(), ExportError> {
        let gzip = move || compress(Compression::Gzip, &request, Some(GZIP_LEVEL));
        let body = Full::new(
            self.environment
                .offload
                .run(gzip)
                .await
                .map_err(transient)?,
        );

        // `exchange` would repeat some requests at once, and some that OTLP forbids to repeat.
        let response = self.client.send(self.head.clone().map(|()| body));
        let deadline = Instant::now() + EXPORT_TIMEOUT;
        let response = timeout_at(deadline, response)
            .await
            .map_err(|_| transient("timed out"))?;
        let (head, body) = response.map_err(transient)?.into_parts();

        // The status has said what has become of the request, even if the body is endless or breaks off.
        let body = timeout_at(deadline, Limited::new(body, RESPONSE_BYTES_MAX).collect()).await;
        let body = body.ok().and_then(Result::ok).map(Collected::to_bytes);
        outcome(
            &Response::from_parts(head, body),
            self.environment.clock.now_ms(),
        )
    }
}

fn transient(error: impl std::fmt::Display) -> ExportError {
    ExportError::Transient {
        reason: error.to_string(),
        retry_after: Duration::ZERO,
        is_over_limit: false,
    }
}

/// OTLP permits a retry after four statuses only. The body is `None` if it could not be read.
fn outcome(response: &Response<Option<Bytes>>, now_ms: i64) -> Result<(), ExportError> {
    let header = |name: HeaderName| {
        response
            .headers()
            .get(name)
            .and_then(|it| it.to_str().ok())
            .unwrap_or_default()
    };

    let status = response.status();
    let kind = header(CONTENT_TYPE).to_ascii_lowercase();
    let body = response.body().as_deref().unwrap_or_default();
    let explanation = if status.is_success() && kind.starts_with("text/html") {
        "a web page, so this is no receiver of OTLP".to_owned()
    } else if status.is_success() {
        let unread = || {
            response
                .body()
                .is_none()
                .then(|| (0, "its response is too long or breaks off".to_owned()))
        };

        let Some((rejected_data_points, reason)) = otlp::partial_success(body).or_else(unread)
        else {
            return Ok(());
        };

        return Err(ExportError::Partial {
            rejected_data_points,
            reason,
        });
    } else if status.is_redirection() {
        // The query may have secrets.
        let target = otlp::excerpt(
            header(LOCATION)
                .split('?')
                .next()
                .unwrap_or_default()
                .as_bytes(),
        );

        format!("if {target} is the collector, name it in telemetry.otlp.endpoint")
    } else if kind.starts_with("text/plain") || kind.starts_with("application/json") {
        // OTLP asks for a `Status` in Protobuf, but Prometheus and many gateways explain their errors in text.
        otlp::excerpt(body.trim_ascii())
    } else {
        otlp::status_message(body)
    };

    let reason = match explanation.as_str() {
        "" => format!("it answers {status}"),
        text if text.contains("temporality") => {
            format!("it answers {status}: {text}; see the property telemetry.otlp.temporality")
        }
        text => format!("it answers {status}: {text}"),
    };

    Err(match status {
        StatusCode::TOO_MANY_REQUESTS
        | StatusCode::BAD_GATEWAY
        | StatusCode::SERVICE_UNAVAILABLE
        | StatusCode::GATEWAY_TIMEOUT => {
            let retry_after = pause(header(RETRY_AFTER), now_ms).unwrap_or_default();
            ExportError::Transient {
                reason,
                retry_after,
                is_over_limit: status == StatusCode::TOO_MANY_REQUESTS,
            }
        }
        StatusCode::PAYLOAD_TOO_LARGE => ExportError::TooLarge(reason),
        _ => ExportError::Permanent(reason),
    })
}

/// `Retry-After` has seconds or a date.
fn pause(retry_after: &str, now_ms: i64) -> Option<Duration> {
    retry_after
        .parse()
        .map(Duration::from_secs)
        .ok()
        .or_else(|| {
            let now = UNIX_EPOCH + Duration::from_millis(now_ms.try_into().ok()?);
            httpdate::parse_http_date(retry_after)
                .ok()?
                .duration_since(now)
                .ok()
        })
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The response arrives one minute after the start of 1970.
    fn answer(
        status: u16,
        header: (&str, &str),
        body: Option<&'static [u8]>,
    ) -> Result<(), ExportError> {
        let response = Response::builder()
            .status(status)
            .header(header.0, header.1);
        outcome(&response.body(body.map(Bytes::from)).unwrap(), 60_000)
    }

    fn permanent(reason: &str) -> Result<(), ExportError> {
        Err(ExportError::Permanent(format!("it answers {reason}")))
    }

    #[test]
    fn status_decides_whether_a_request_is_repeated() {
        for body in [Some(&b"<html>"[..]), None] {
            let is_repeated = |status: &u16| {
                matches!(
                    answer(*status, ("retry-after", "7"), body),
                    Err(ExportError::Transient { .. })
                )
            };

            assert_eq!(
                (200..600).filter(is_repeated).collect::<Vec<_>>(),
                [429, 502, 503, 504]
            );
        }

        assert!(matches!(
            answer(413, ("a", "b"), None),
            Err(ExportError::TooLarge(_))
        ));
    }

    #[test]
    fn success_may_have_reservations() {
        let success = |body| answer(200, ("content-type", "application/x-protobuf"), body);
        assert_eq!(success(Some(b"")), Ok(()));

        let partial = ExportError::Partial {
            rejected_data_points: 3,
            reason: "old".to_owned(),
        };
        assert_eq!(success(Some(b"\x0a\x07\x08\x03\x12\x03old")), Err(partial));
        assert!(matches!(
            success(None),
            Err(ExportError::Partial {
                rejected_data_points: 0,
                ..
            })
        ));

        let page = answer(
            200,
            ("content-type", "text/html; charset=utf-8"),
            Some(b"<html>"),
        );
        assert_eq!(
            page,
            permanent("200 OK: a web page, so this is no receiver of OTLP")
        );
    }

    #[test]
    fn pause_is_given_in_seconds_or_as_a_date() {
        for (text, seconds) in [
            ("7", 7),
            ("Thu, 01 Jan 1970 00:01:09 GMT", 9),
            ("Thu, 01 Jan 1970 00:00:09 GMT", 0),
            ("soon", 0),
        ] {
            let reason = "it answers 429 Too Many Requests".to_owned();
            let retry_after = Duration::from_secs(seconds);
            let expected = ExportError::Transient {
                reason,
                retry_after,
                is_over_limit: true,
            };
            assert_eq!(answer(429, ("retry-after", text), None), Err(expected));
        }
    }

    #[test]
    fn explanation_is_kept() {
        assert_eq!(
            answer(400, ("a", "b"), Some(b"\x12\x03bad")),
            permanent("400 Bad Request: bad")
        );
        assert_eq!(
            answer(
                400,
                ("content-type", "text/plain; charset=utf-8"),
                Some(b"invalid temporality\n")
            ),
            permanent(
                "400 Bad Request: invalid temporality; see the property telemetry.otlp.temporality"
            )
        );
        assert_eq!(
            answer(302, ("location", "https://other/v1?token=secret"), None),
            permanent(
                "302 Found: if https://other/v1 is the collector, name it in telemetry.otlp.endpoint"
            )
        );
    }
}
