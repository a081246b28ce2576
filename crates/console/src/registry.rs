//! The client of a schema registry with Confluent's REST interface.
//!
//! Its addresses come from the console's settings alone. So do its credentials, unless it is the registry of the same
//! node, which gets those of the viewer. Only the registry of the same process takes changes.
//!
//! | File | Job |
//! | --- | --- |
//! | `settings` | the addresses and the credentials |
//! | `schemas`, `cache` | a schema with its references, and the responses that are kept |
//! | `subjects` | subjects and their versions, which are never kept |
//! | `changes` | registering, setting a level, and deleting |
//! | `decoder` | the schemas that one reader of records needs |

mod cache;
mod changes;
mod decoder;
mod schemas;
mod settings;
mod subjects;
#[cfg(test)]
mod tests;

use std::fmt;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;

use bytes::Bytes;
use dohle_http::{HttpClient, HttpError, Limits};
use dohle_network::Connect;
use dohle_record_formats::SchemaError;
use dohle_seams::Offload;
use dohle_tls::ClientTls;
use hyper::header::{ACCEPT, AUTHORIZATION};
use hyper::http::request::Builder;
use hyper::{Request, Response, StatusCode, Uri};
use parking_lot::Mutex;
use percent_encoding::{AsciiSet, NON_ALPHANUMERIC, utf8_percent_encode};
use serde::de::DeserializeOwned;

use self::cache::{Cache, Owner};
pub(crate) use self::changes::{ChangeError, NewVersion};
pub(crate) use self::decoder::Decoder;
pub(crate) use self::schemas::{Fetched, Reference};
pub use self::settings::SettingsError;
pub(crate) use self::subjects::{SubjectVersion, Version};
use crate::sessions::Viewer;

/// The characters of a subject that are escaped in a path. Other clients leave the same ones as they are.
const ESCAPED: &AsciiSet = &NON_ALPHANUMERIC
    .remove(b'-')
    .remove(b'.')
    .remove(b'_')
    .remove(b'~');
/// The limits of one request. A page waits for it, so the time is short.
const LIMITS: Limits = Limits {
    time: Duration::from_secs(5),
    size_bytes: SCHEMA_BYTES_MAX,
};
const REFERENCES_MAX: usize = 200;
/// The limit on the size of the texts of a schema and all its references.
const SCHEMA_BYTES_MAX: usize = 4 * 1024 * 1024;

/// A schema registry, with the responses that are kept.
pub(crate) struct Registry {
    servers: Vec<Server>,
    /// The index of the server that is asked first. It changes when that one fails.
    preferred: AtomicUsize,
    cache: Mutex<Cache>,
    /// A lock that is held during a request, so that one connection serves all, and no schema is fetched twice.
    turn: tokio::sync::Mutex<()>,
    has_viewer_logins: bool,
    /// Whether the registry runs in this process.
    is_own: bool,
}

/// A registry as one viewer may use it.
#[derive(Clone)]
pub(crate) struct RegistryClient {
    registry: Arc<Registry>,
    /// The viewer's login. `None` if the credentials of the settings serve all viewers.
    login: Option<Login>,
}

/// A viewer whose own credentials the registry checks.
#[derive(Clone)]
struct Login {
    owner: Owner,
    /// The value of the header `Authorization`.
    authorization: Option<String>,
}

struct Server {
    url: Uri,
    client: HttpClient,
    /// The value of the header `Authorization`.
    authorization: Option<String>,
}

/// Leaves out the credentials.
impl fmt::Debug for Registry {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Registry").finish_non_exhaustive()
    }
}

/// Why a schema is not available. Viewers see these messages, so they quote nothing from the body of an error response.
#[derive(Debug, thiserror::Error)]
pub(crate) enum LookupError {
    #[error("the schema registry has no such schema")]
    Unknown,
    #[error("the schema registry lacks version {} of the subject {:.200}, which the schema refers to", .0.version, .0.subject)]
    UnknownReference(Reference),
    #[error("the schema registry does not answer ({0})")]
    Unreachable(HttpError),
    #[error("the schema registry answers {0}; check the console's credentials for it")]
    Denied(StatusCode),
    #[error("the schema registry does not accept your login (401 Unauthorized)")]
    LoginRefused,
    #[error(
        "the schema registry refuses you this (403 Forbidden); ask for the permission on the subject"
    )]
    ViewerForbidden,
    #[error("the schema registry has more subjects than fit into {0} bytes")]
    TooManySubjects(usize),
    #[error("the schema registry answers {0}")]
    Status(StatusCode),
    #[error("the response of the schema registry is no schema; check its URL")]
    NoSchema,
    #[error("the schema has the unsupported type {0:.50}")]
    UnsupportedType(String),
    #[error("the schema has more than {REFERENCES_MAX} references or {SCHEMA_BYTES_MAX} bytes")]
    TooLarge,
    #[error("the schema is invalid: {0}")]
    Invalid(#[from] SchemaError),
}

impl LookupError {
    /// Whether a request for another schema would fail, too.
    fn is_outage(&self) -> bool {
        match self {
            Self::Unreachable(_) | Self::NoSchema | Self::Status(_) | Self::LoginRefused => true,
            Self::Denied(status) => *status == StatusCode::UNAUTHORIZED,
            Self::Unknown
            | Self::UnknownReference(_)
            | Self::UnsupportedType(_)
            | Self::TooLarge
            | Self::ViewerForbidden
            | Self::TooManySubjects(_)
            | Self::Invalid(_) => false,
        }
    }
}

impl Registry {
    /// Reads the properties that Confluent's clients have, from `schema.registry.url` on. `None` if there is no URL.
    ///
    /// # Errors
    /// If a property cannot be used.
    pub(crate) fn new(
        property: &dyn Fn(&str) -> Option<String>,
        network: &Arc<dyn Connect>,
        offload: &Arc<dyn Offload>,
    ) -> Result<Option<Self>, SettingsError> {
        let servers = settings::servers(property, network, offload)?;
        Ok((!servers.is_empty()).then(|| Self::of(servers)))
    }

    /// The registry of the same process.
    ///
    /// # Errors
    /// If the URL is malformed.
    pub(crate) fn own(
        url: &str,
        tls: Option<ClientTls>,
        network: &Arc<dyn Connect>,
        offload: &Arc<dyn Offload>,
    ) -> Result<Self, SettingsError> {
        let server = settings::own_server(url, tls, network, offload)?;
        Ok(Self {
            is_own: true,
            ..Self::of(vec![server])
        })
    }

    /// Whether the operator's credentials go to another machine without encryption.
    pub(crate) fn exposes_login(&self) -> bool {
        self.servers.iter().any(|server| {
            let host = server.url.host().unwrap_or_default().to_ascii_lowercase();
            let is_protected =
                server.url.scheme_str() == Some("https") || dohle_http::server::is_loopback(&host);

            server.authorization.is_some() && !is_protected
        })
    }

    fn of(servers: Vec<Server>) -> Self {
        Self {
            servers,
            preferred: AtomicUsize::new(0),
            cache: Mutex::default(),
            turn: tokio::sync::Mutex::default(),
            has_viewer_logins: false,
            is_own: false,
        }
    }

    /// Lets each request carry the credentials of its viewer in place of those of the settings, and keeps the responses
    /// of viewers apart.
    ///
    /// This is only for the registry of the same node. One that a property names must never get a viewer's password.
    #[must_use]
    pub(crate) fn with_viewer_logins(self) -> Self {
        Self {
            has_viewer_logins: true,
            ..self
        }
    }

    /// The client for the requests of a viewer.
    pub(crate) fn client_for(self: &Arc<Self>, viewer: &Viewer) -> RegistryClient {
        self.client(*viewer.state::<Owner>(), viewer.authorization())
    }

    fn client(self: &Arc<Self>, owner: Owner, authorization: Option<&str>) -> RegistryClient {
        let login = self.has_viewer_logins.then(|| Login {
            owner,
            authorization: authorization.map(str::to_owned),
        });

        RegistryClient {
            registry: Arc::clone(self),
            login,
        }
    }
}

impl RegistryClient {
    /// The body of the response. `None` if the registry has nothing at the path.
    async fn body(&self, path: &str, limits: Limits) -> Result<Option<Bytes>, LookupError> {
        let response = self
            .ask_servers(path, limits)
            .await
            .map_err(LookupError::Unreachable)?;
        match response.status() {
            StatusCode::OK => Ok(Some(response.into_body())),
            StatusCode::NOT_FOUND => Ok(None),
            StatusCode::UNAUTHORIZED if self.login.is_some() => Err(LookupError::LoginRefused),
            StatusCode::FORBIDDEN if self.login.is_some() => Err(LookupError::ViewerForbidden),
            status @ (StatusCode::UNAUTHORIZED | StatusCode::FORBIDDEN) => {
                Err(LookupError::Denied(status))
            }
            status => Err(LookupError::Status(status)),
        }
    }

    /// Asks one server after the other until one works. Otherwise the result is that of the last one.
    async fn ask_servers(&self, path: &str, limits: Limits) -> Result<Response<Bytes>, HttpError> {
        let Registry {
            servers, preferred, ..
        } = &*self.registry;
        let first = preferred.load(Ordering::Relaxed);
        let mut index = first;
        loop {
            let server = &servers[index];
            let authorization = self
                .login
                .as_ref()
                .map_or(&server.authorization, |login| &login.authorization);
            let result = server.get(path, authorization.as_deref(), limits).await;
            if result
                .as_ref()
                .is_ok_and(|response| !response.status().is_server_error())
            {
                return result;
            }

            index = (index + 1) % servers.len();
            preferred.store(index, Ordering::Relaxed);

            if index == first {
                return result;
            }
        }
    }
}

/// A subject as a segment of a path. `None` for the empty name, with which a viewer would reach another route.
fn segment(subject: &str) -> Option<String> {
    // Servers and proxies resolve these two even if they are escaped. The default context makes them harmless.
    let context = if matches!(subject, "." | "..") {
        ":.:"
    } else {
        ""
    };

    (!subject.is_empty())
        .then(|| utf8_percent_encode(&format!("{context}{subject}"), ESCAPED).to_string())
}

fn from_json<T: DeserializeOwned>(body: &[u8]) -> Result<T, LookupError> {
    serde_json::from_slice(body).map_err(|_| LookupError::NoSchema)
}

impl Server {
    /// Gets a path below the URL. It follows no redirection, so that the credentials reach no other server.
    async fn get(
        &self,
        path: &str,
        authorization: Option<&str>,
        limits: Limits,
    ) -> Result<Response<Bytes>, HttpError> {
        let request = self.request(path, authorization);
        self.client
            .exchange(request.body(Bytes::new())?, limits)
            .await
    }

    fn request(&self, path: &str, authorization: Option<&str>) -> Builder {
        let url = format!("{}/{path}", self.url.to_string().trim_end_matches('/'));
        let request = Request::get(url).header(ACCEPT, "application/json");

        match authorization {
            Some(authorization) => request.header(AUTHORIZATION, authorization),
            None => request,
        }
    }
}
