//! Reads the properties `telemetry.otlp.*`.

use std::collections::BTreeMap;

use dohle_config::property::{Scope, properties};
use hyper::header::{HeaderName, HeaderValue};
use hyper::{HeaderMap, Uri};
use percent_encoding::percent_decode_str;

const PREFIX: &str = "telemetry.otlp.";
const DEFAULT_PATH: &str = "/v1/metrics";

/// Why the settings of the collector cannot be used. No message contains a secret.
#[derive(Debug, thiserror::Error)]
pub enum SettingsError {
    /// The URL is malformed.
    #[error(
        "{PREFIX}endpoint must look like http://host:4318 or https://host/path; credentials belong in {PREFIX}headers"
    )]
    InvalidEndpoint,
    /// The entry at this position, counted from 1, is no header.
    #[error("entry {0} of {PREFIX}headers is not NAME=VALUE; write a comma within a value as %2C")]
    InvalidHeader(usize),
    /// This setting for TLS would have no effect.
    #[error("{0} is set, but {PREFIX}endpoint does not start with https://")]
    TlsWithoutHttps(String),
    /// The settings for TLS or for a proxy cannot be used.
    #[error("the collector in {PREFIX}endpoint cannot be used: {0}")]
    Connection(#[from] dohle_http::SettingsError),
}

/// What the values of sums stand for.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Temporality {
    /// The change since the last push.
    Delta,
    /// The total since the client has started.
    Cumulative,
}

/// The settings of a broker with a collector.
pub(crate) struct Settings<'a> {
    pub(crate) url: Uri,
    pub(crate) headers: HeaderMap,
    pub(crate) queue_bytes_max: u32,
    pub(crate) temporality: Temporality,
    /// The properties that are set, without their prefix.
    values: BTreeMap<&'a str, &'a str>,
}

impl<'a> Settings<'a> {
    /// Reads the static settings of a node. Returns `None` if they name no collector.
    pub(crate) fn read(all: &'a BTreeMap<String, String>) -> Result<Option<Self>, SettingsError> {
        let own = all
            .iter()
            .filter_map(|(name, value)| Some((name.strip_prefix(PREFIX)?, value.trim())));
        let values: BTreeMap<_, _> = own.filter(|(_, value)| !value.is_empty()).collect();
        let Some(endpoint) = values.get("endpoint") else {
            for name in values.keys() {
                tracing::warn!("{PREFIX}{name} has no effect without {PREFIX}endpoint");
            }
            return Ok(None);
        };

        let url = parse_url(endpoint).ok_or(SettingsError::InvalidEndpoint)?;
        if url.scheme_str() == Some("http")
            && let Some(name) = values.keys().find(|name| name.starts_with("ssl."))
        {
            return Err(SettingsError::TlsWithoutHttps(format!("{PREFIX}{name}")));
        }

        let headers = parse_headers(values.get("headers").copied().unwrap_or_default())?;

        // The configuration has checked the number.
        let queue_bytes_max = values
            .get("queue.max.bytes")
            .and_then(|text| text.parse().ok());
        let queue_bytes_max = queue_bytes_max
            .or_else(default_queue_bytes)
            .expect("the property has a default");

        let temporality = match values.get("temporality") {
            Some(&"cumulative") => Temporality::Cumulative,
            _ => Temporality::Delta,
        };

        Ok(Some(Self {
            url,
            headers,
            queue_bytes_max,
            temporality,
            values,
        }))
    }

    /// Looks up one of Kafka's `ssl.*` settings. Unknown properties were reported as ignored, and so they are.
    pub(crate) fn tls(&self, name: &str) -> Option<&'a str> {
        properties()
            .find(Scope::Dohle, &format!("{PREFIX}{name}"))
            .and(self.values.get(name).copied())
    }
}

fn default_queue_bytes() -> Option<u32> {
    let property = properties().find(Scope::Dohle, "telemetry.otlp.queue.max.bytes")?;
    property.default_value().as_i64()?.try_into().ok()
}

/// A URL without a path gets the usual one.
fn parse_url(text: &str) -> Option<Uri> {
    let url: Uri = text.parse().ok()?;
    let scheme = url
        .scheme_str()
        .filter(|scheme| matches!(*scheme, "http" | "https"))?;
    let address = url.authority()?.as_str();
    let host = url.host()?;

    // The parser takes a URL with an invalid port for one without a port.
    if host.is_empty() || address.contains('@') || (host != address && url.port().is_none()) {
        return None;
    }

    let path = if url.path() == "/" {
        DEFAULT_PATH
    } else {
        url.path()
    };

    let query = url
        .query()
        .map(|query| format!("?{query}"))
        .unwrap_or_default();
    format!("{scheme}://{address}{path}{query}").parse().ok()
}

/// Reads the format of OpenTelemetry's variable `OTEL_EXPORTER_OTLP_HEADERS`.
fn parse_headers(text: &str) -> Result<HeaderMap, SettingsError> {
    let header = |entry: &str| {
        let (name, value) = entry.split_once('=')?;
        let value =
            HeaderValue::from_bytes(&percent_decode_str(value.trim()).collect::<Vec<_>>()).ok()?;
        Some((name.trim().parse::<HeaderName>().ok()?, value))
    };

    let entries = text
        .split(',')
        .zip(1..)
        .filter(|(entry, _)| !entry.trim().is_empty());

    entries
        .map(|(entry, position)| header(entry).ok_or(SettingsError::InvalidHeader(position)))
        .collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn url_without_a_path_gets_the_usual_one() {
        for (text, expected) in [
            ("http://collector:4318", "http://collector:4318/v1/metrics"),
            ("HTTP://[::1]:4318/", "http://[::1]:4318/v1/metrics"),
            (
                "https://collector/otlp/v1/metrics?tenant=a",
                "https://collector/otlp/v1/metrics?tenant=a",
            ),
        ] {
            assert_eq!(parse_url(text).unwrap().to_string(), expected);
        }

        for text in [
            "collector:4318",
            "grpc://collector:4317",
            "http://a:b@collector:1",
            "http://collector:x",
            "http://:1",
        ] {
            assert_eq!(parse_url(text), None, "{text}");
        }
    }

    #[test]
    fn headers_have_the_format_of_opentelemetry() {
        let headers =
            parse_headers("Authorization=Basic%20YTpi==, X-Scope-OrgID = a%2Cb c,").unwrap();
        assert_eq!(headers["authorization"], "Basic YTpi==");
        assert_eq!(headers["x-scope-orgid"], "a,b c");

        for text in ["a=b,Authorization: secret", "a=b,c=secret%0Aline"] {
            let message = parse_headers(text).unwrap_err().to_string();
            assert!(
                message.starts_with("entry 2 of telemetry.otlp.headers")
                    && !message.contains("secret")
            );
        }
    }

    #[test]
    fn settings_for_tls_are_refused_with_plain_http() {
        let all = [
            ("endpoint", "http://collector"),
            ("ssl.truststore.location", "ca.pem"),
        ];
        let all = all
            .map(|(name, value)| (format!("{PREFIX}{name}"), value.to_owned()))
            .into();
        assert!(matches!(
            Settings::read(&all),
            Err(SettingsError::TlsWithoutHttps(_))
        ));
    }
}
