//! The path, the parameters and the body of a request.

use std::str::Utf8Error;

use bytes::Bytes;
use dohle_http::server::form_fields;
use hyper::{HeaderMap, Method, Uri};
use percent_encoding::percent_decode_str;
use serde::de::DeserializeOwned;
use serde_json::Value;

use super::Decided;
use crate::error::{ApiError, Code};
use crate::subject::DEFAULT_CONTEXT;

/// The parameters that are refused. Only a change of the mode takes `force`. Without `onlyVariant` of version 0.4.0, a
/// registration could become the latest version.
const UNSUPPORTED: [&str; 7] = [
    "aliases",
    "deletedAsNegative",
    "findTags",
    "force",
    "onlyVariant",
    "recursive",
    "ruleType",
];

/// The language of the caller. Confluent's clients differ in how they print and count the messages of Protobuf.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum ClientFamily {
    Java,
    JavaScript,
    Go,
    /// Python, and all that are not known.
    Other,
}

#[derive(Debug)]
pub(crate) struct ApiRequest {
    pub(crate) method: Method,
    /// The context of subjects that name none. A path may begin with `/contexts/NAME`.
    pub(super) context: String,
    pub(super) client: ClientFamily,
    /// Whether a new Protobuf schema may have a message after a map.
    pub(crate) allows_ambiguous_indexes: bool,
    segments: Vec<String>,
    parameters: Vec<(String, String)>,
    body: Bytes,
}

impl ApiRequest {
    pub(crate) fn new(method: Method, uri: &Uri, body: Bytes) -> Result<Self, ApiError> {
        let segments = uri.path().trim_matches('/').split('/').map(decode);
        let mut segments = segments.collect::<Result<Vec<_>, _>>()?;
        if segments == [""] {
            segments.clear();
        } else if segments.iter().any(String::is_empty) {
            // Without the empty name, the path of a subject's settings could become another route.
            return Err(Code::NoRoute.because("The path has an empty segment."));
        }

        let mut context = DEFAULT_CONTEXT.to_owned();

        if segments.len() > 2 && segments[0] == "contexts" {
            context = format!(".{}", segments[1].trim_matches(':').trim_start_matches('.'));
            segments.drain(..2);
        }

        let query = uri.query().unwrap_or_default();
        let parameters = form_fields(query.as_bytes()).map_err(not_utf_8)?;

        let method = if method == Method::HEAD {
            Method::GET
        } else {
            method
        };

        Ok(Self {
            method,
            context,
            client: ClientFamily::Other,
            allows_ambiguous_indexes: false,
            segments,
            parameters,
            body,
        })
    }

    /// Notes which client has sent the request. Most only name their HTTP library, at least in early versions.
    pub(crate) fn sent_with(self, headers: &HeaderMap) -> Self {
        let header = |name: &str| {
            let value = headers.get(name).and_then(|it| it.to_str().ok());
            value.unwrap_or_default()
        };
        let client = header("confluent-client-version");
        let agent = header("user-agent");

        let client = if client.starts_with("javascript/") || agent.starts_with("axios/") {
            ClientFamily::JavaScript
        } else if agent.contains("Java/") {
            ClientFamily::Java
        } else if agent.starts_with("Go-http-client/") {
            ClientFamily::Go
        } else {
            ClientFamily::Other
        };

        Self { client, ..self }
    }

    pub(crate) fn segments(&self) -> Vec<&str> {
        self.segments.iter().map(String::as_str).collect()
    }

    /// The values of a parameter that may be repeated.
    pub(super) fn all<'a>(&'a self, name: &'a str) -> impl Iterator<Item = &'a str> {
        self.parameters
            .iter()
            .filter(move |(it, _)| it == name)
            .map(|(_, value)| value.as_str())
    }

    /// The value of a parameter. Java's client sends empty ones for those that it does not set.
    pub(super) fn text<'a>(&'a self, name: &'a str) -> Option<&'a str> {
        self.all(name).find(|value| !value.is_empty())
    }

    /// Whether a parameter is true. Python's client writes `True`.
    pub(super) fn flag(&self, name: &str) -> Result<bool, ApiError> {
        let Some(value) = self.text(name) else {
            return Ok(false);
        };
        let invalid =
            |_| Code::BadRequest.because(format!("The parameter {name} must be true or false."));
        value.to_ascii_lowercase().parse().map_err(invalid)
    }

    /// Refuses the parameters of Confluent's that this route does not serve, unless they are false.
    pub(super) fn check_parameters(&self) -> Result<(), ApiError> {
        let is_served = |name: &str| {
            name == "force"
                && self.method == Method::PUT
                && self.segments.first().is_some_and(|it| it == "mode")
        };
        let is_set = |name: &str| {
            self.text(name)
                .is_some_and(|it| !it.eq_ignore_ascii_case("false"))
        };

        match UNSUPPORTED
            .into_iter()
            .find(|name| is_set(name) && !is_served(name))
        {
            Some(name) => Err(ApiError::unsupported(&format!(
                "the parameter {name} on this route"
            ))),
            None => Ok(()),
        }
    }

    /// The number in a parameter. `None` if it is missing or negative.
    fn count(&self, name: &str) -> Result<Option<usize>, ApiError> {
        let invalid =
            |_| Code::BadRequest.because(format!("The parameter {name} must be an integer."));
        let number: Option<i64> = self
            .text(name)
            .map(str::parse)
            .transpose()
            .map_err(invalid)?;
        Ok(number.and_then(|number| usize::try_from(number).ok()))
    }

    /// The part of a list that `offset` and `limit` select.
    pub(super) fn page<T>(
        &self,
        items: impl Iterator<Item = T>,
        show: impl Fn(T) -> Value,
    ) -> Decided {
        let offset = self.count("offset")?.unwrap_or(0);
        let limit = self.count("limit")?.unwrap_or(usize::MAX);
        Ok(items
            .skip(offset)
            .take(limit)
            .map(show)
            .collect::<Value>()
            .into())
    }

    /// Parses the body. Unknown members are ignored, because newer clients send some with every request.
    pub(super) fn body<T: DeserializeOwned>(&self) -> Result<T, ApiError> {
        let body = self
            .body
            .strip_prefix("\u{feff}".as_bytes())
            .unwrap_or(&self.body);

        // Of a repeated member, the last one counts.
        let parsed = serde_json::from_slice::<Value>(body).and_then(serde_json::from_value);
        parsed.map_err(|error| {
            let code = if error.is_data() {
                Code::Unsupported
            } else {
                Code::BadRequest
            };

            code.because(format!(
                "The body is not the JSON object that this route takes: {:.500}",
                error.to_string()
            ))
        })
    }
}

fn decode(text: &str) -> Result<String, ApiError> {
    let decoded = percent_decode_str(text).decode_utf8();
    decoded.map(String::from).map_err(not_utf_8)
}

fn not_utf_8(_: Utf8Error) -> ApiError {
    Code::BadRequest.because("The address is not UTF-8.")
}
