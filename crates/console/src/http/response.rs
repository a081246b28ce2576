//! What a page function returns.

use bytes::Bytes;
use dohle_client::{ClientError, PropertyError};
use dohle_protocol::ErrorCode;
use futures_util::stream::LocalBoxStream;
use hyper::StatusCode;
use maud::Markup;

use super::url::Url;
use crate::ui::Page;

/// The result of a page function.
pub(crate) type PageResult = Result<Response, PageError>;

/// The response to a request.
pub(crate) enum Response {
    /// A page, which the server puts into the frame.
    Page(Page),
    /// A page with another status than 200, such as a form that is shown again with its error.
    Rejected(StatusCode, Page),
    /// A part of a page, for a script. A browser that follows a link to it gets a frame around it.
    Fragment(Markup),
    /// Sends the browser to a page, where the server shows the notice.
    Redirect(Url, Option<Notice>),
    /// Server-sent events. The server drops the stream when the browser disconnects, the viewer's session ends, or the
    /// console stops. It polls the stream only as fast as the browser reads.
    Events(LocalBoxStream<'static, Event>),
    /// A file that the browser saves and never shows. The stream is dropped like one of events. An error in it ends the
    /// connection, so that the browser reports an incomplete download.
    Download {
        /// The proposed name of the file. Unusual characters are replaced.
        file_name: String,
        /// The bytes of the file.
        content: LocalBoxStream<'static, Result<Bytes, PageError>>,
    },
}

impl From<Page> for Response {
    fn from(page: Page) -> Self {
        Self::Page(page)
    }
}

impl From<Markup> for Response {
    fn from(markup: Markup) -> Self {
        Self::Fragment(markup)
    }
}

/// A server-sent event.
#[derive(Clone, Debug)]
pub(crate) struct Event {
    /// The name that scripts listen for.
    pub(crate) name: &'static str,
    /// Any text, usually rendered markup. A script receives each line break as LF.
    pub(crate) data: String,
}

/// The report of a change, for the page that follows it. It stays on the server, so that no link can put text into a
/// page.
#[derive(Clone, Debug)]
pub(crate) struct Notice {
    /// A sentence that says what was done.
    pub(crate) text: String,
    /// The command line that does the same, from [`shell_words`](crate::ui::shell_words). It never contains a
    /// password.
    pub(crate) command: Option<String>,
}

/// Why a page cannot be shown, or a change was not made. The server renders it as a page or as a fragment.
#[derive(Clone, Debug, thiserror::Error)]
#[error("{message}")]
pub(crate) struct PageError {
    /// The status of the response.
    pub(crate) status: StatusCode,
    /// Plain text for the viewer.
    pub(crate) message: String,
}

impl PageError {
    /// An error with any status.
    pub(crate) fn new(status: StatusCode, message: impl Into<String>) -> Self {
        Self {
            status,
            message: message.into(),
        }
    }

    /// The viewer's input cannot be used.
    pub(crate) fn invalid(message: impl Into<String>) -> Self {
        Self::new(StatusCode::BAD_REQUEST, message)
    }

    /// What the address names does not exist.
    pub(crate) fn not_found(message: impl Into<String>) -> Self {
        Self::new(StatusCode::NOT_FOUND, message)
    }

    /// A limit is reached, and the same request may succeed later.
    pub(crate) fn busy(message: impl Into<String>) -> Self {
        Self::new(StatusCode::TOO_MANY_REQUESTS, message)
    }

    /// A part of a change was made, or may have been, and the rest has failed.
    pub(crate) fn partial(message: impl Into<String>) -> Self {
        Self::new(StatusCode::FAILED_DEPENDENCY, message)
    }

    /// Names the permission that the viewer lacks, if this is a denial. Brokers do not.
    pub(crate) fn needing(self, permission: &str) -> Self {
        match self.status {
            StatusCode::FORBIDDEN => Self::new(
                self.status,
                format!("{} This needs {permission}.", self.message),
            ),
            _ => self,
        }
    }
}

impl From<ClientError> for PageError {
    fn from(error: ClientError) -> Self {
        let status = match (&error, error.code()) {
            _ if error.is_authorization_failure() => StatusCode::FORBIDDEN,
            (_, Some(ErrorCode::SaslAuthenticationFailed)) => StatusCode::UNAUTHORIZED,
            (
                _,
                Some(
                    ErrorCode::UnknownTopicOrPartition
                    | ErrorCode::GroupIdNotFound
                    | ErrorCode::TransactionalIdNotFound
                    | ErrorCode::ResourceNotFound,
                ),
            ) => StatusCode::NOT_FOUND,
            _ if error.is_temporary() => StatusCode::SERVICE_UNAVAILABLE,
            (ClientError::Refused { .. }, _) => StatusCode::BAD_REQUEST,
            (ClientError::Unsupported(_) | ClientError::TooOld { .. }, _) => {
                StatusCode::NOT_IMPLEMENTED
            }
            _ => StatusCode::BAD_GATEWAY,
        };

        Self::new(status, error.message())
    }
}

impl From<PropertyError> for PageError {
    fn from(error: PropertyError) -> Self {
        Self::new(StatusCode::INTERNAL_SERVER_ERROR, error.message())
    }
}
