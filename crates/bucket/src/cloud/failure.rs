//! What the errors of the stores mean.

use std::error::Error;
use std::iter::successors;
use std::time::Duration;

use bytes::Bytes;
use hyper::{Response, StatusCode};

use crate::BucketError;

const TEXT_CHARACTERS_MAX: usize = 400;
/// The codes with which stores answer a wrong name or region.
const WRONG_SETTINGS: [&str; 4] = [
    "NoSuchBucket",
    "ContainerNotFound",
    "InvalidBucketName",
    "AuthorizationHeaderMalformed",
];

/// Why a request has failed. It has neither the URL nor the whole answer, since both may contain tokens.
#[derive(Clone, Debug, thiserror::Error)]
pub(super) enum Failure {
    #[error("{server} answers {status}{details}")]
    Refused {
        server: String,
        status: StatusCode,
        code: String,
        details: String,
    },
    #[error("{0}")]
    Connection(String),
    #[error("{0}")]
    Other(String),
}

impl Failure {
    /// The failure for a response with an error. Stores describe errors in XML, and the issuers of tokens mostly in
    /// JSON.
    pub(super) fn refused(server: &str, response: &Response<Bytes>) -> Self {
        let body = String::from_utf8_lossy(response.body());
        let json: serde_json::Value = serde_json::from_str(&body).unwrap_or_default();
        let header = |name| response.headers().get(name)?.to_str().ok();

        let element = |name| {
            Some(
                body.split_once(&format!("<{name}>"))?
                    .1
                    .split_once('<')?
                    .0
                    .trim(),
            )
        };

        let code = element("Code")
            .or(header("x-ms-error-code"))
            .or(json["error"].as_str())
            .unwrap_or_default();
        let message = element("Details")
            .or(element("Message"))
            .or(json["error_description"].as_str());

        let status = response.status();
        let remedy = match (status.as_u16(), code, header("x-amz-bucket-region")) {
            (300..=400, _, Some(region)) => &format!("the bucket is in the region {region}"),
            (_, "NoSuchBucket" | "ContainerNotFound", _) => {
                "create the bucket, or correct its name"
            }
            (_, "RequestTimeTooSkewed", _) => "set the clock of this machine",
            (401 | 403, ..) => "check the credentials and their rights",
            (300..400 | 404, ..) => "check the endpoint and the region",
            _ => "",
        };

        let mut details = String::new();
        for line in [code, message.unwrap_or_default(), remedy]
            .iter()
            .filter_map(|text| text.lines().next())
        {
            details.push_str(": ");
            details.extend(
                line.trim_end_matches('.')
                    .chars()
                    .filter(|it| !it.is_control())
                    .take(TEXT_CHARACTERS_MAX),
            );
        }

        Self::Refused {
            server: server.to_owned(),
            status,
            code: code.to_owned(),
            details,
        }
    }

    fn answer(&self) -> Option<(u16, &str)> {
        let Self::Refused { status, code, .. } = self else {
            return None;
        };
        Some((status.as_u16(), code))
    }

    /// Whether the object is missing. The status alone could also come from a missing bucket, or from a proxy without a
    /// route.
    pub(super) fn is_missing_object(&self) -> bool {
        matches!(self.answer(), Some((404, "NoSuchKey" | "BlobNotFound")))
    }

    /// Whether the condition of a write has failed. Azure uses the same statuses for leased and immutable objects.
    pub(super) fn is_conflict(&self) -> bool {
        match self.answer() {
            Some((412, code)) => !code.starts_with("Lease"),
            Some((304, _) | (409, "BlobAlreadyExists" | "ConditionalRequestConflict")) => true,
            _ => self.is_missing_object(),
        }
    }

    /// The error of the operation that `context` names.
    pub(super) fn into_error(self, context: &str) -> BucketError {
        let text = format!("{context}: {self}");

        match self.answer() {
            _ if self.retry_delay().is_some() => BucketError::Unavailable(text),
            // The next attempt has a new token.
            Some((_, "ExpiredToken" | "TokenRefreshRequired")) => BucketError::Unavailable(text),
            Some((401 | 403, _)) => BucketError::Denied(text),
            // The statuses 307, 400 and 404 alone may pass: they also come from a proxy, or after a broken upload.
            Some((_, code)) if WRONG_SETTINGS.contains(&code) => BucketError::Unsuitable(text),
            Some((301 | 405 | 501, _)) => BucketError::Unsuitable(text),
            _ => BucketError::Unavailable(text),
        }
    }

    /// The delay before the first repetition, if that may help.
    pub(super) fn retry_delay(&self) -> Option<Duration> {
        let short = Duration::from_millis(100);

        match self.answer() {
            // Google allows one write a second to each object.
            Some((429, _) | (503, "SlowDown" | "ServerBusy")) => Some(Duration::from_secs(1)),
            Some(
                (408 | 500 | 502..=504, _) | (_, "RequestTimeout" | "ConditionalRequestConflict"),
            ) => Some(short),
            _ => matches!(self, Self::Connection(_)).then_some(short),
        }
    }
}

impl From<object_store::Error> for Failure {
    fn from(error: object_store::Error) -> Self {
        let mut causes = successors(Some(&error as &(dyn Error + 'static)), |&error| {
            error.source()
        });
        causes
            .find_map(|cause| cause.downcast_ref().cloned())
            .unwrap_or_else(|| {
                Self::Other(
                    error
                        .to_string()
                        .replace(['\r', '\n'], " ")
                        .chars()
                        .take(TEXT_CHARACTERS_MAX)
                        .collect(),
                )
            })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn answers_tell_a_denial_and_a_wrong_setting_from_an_outage() {
        let error = |status: u16, code: &str| {
            let body = Bytes::from(format!("<Code>{code}</Code>"));
            Failure::refused("s", &Response::builder().status(status).body(body).unwrap())
                .into_error("cannot read")
        };
        assert!(matches!(error(403, "AccessDenied"), BucketError::Denied(_)));
        assert!(matches!(
            error(404, "NoSuchBucket"),
            BucketError::Unsuitable(_)
        ));

        let outages = [
            (503, "SlowDown"),
            (500, ""),
            (400, "RequestTimeout"),
            (400, "ExpiredToken"),
        ];

        let mishaps = [
            (400, "IncompleteBody"),
            (307, "TemporaryRedirect"),
            (404, ""),
        ];

        for (status, code) in outages.into_iter().chain(mishaps) {
            assert!(error(status, code).is_transient(), "{status} {code}");
        }
    }
}
