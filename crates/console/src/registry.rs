//! The client of a schema registry with Confluent's REST interface.
//!
//! Its addresses and credentials come from the console's settings alone. A record contributes only the id of a schema.
//! As in Confluent's deserializers, a request names the subject of the topic, because each context of a registry counts
//! its own ids.

mod cache;
mod decoder;
mod settings;
#[cfg(test)]
mod tests;

use std::collections::HashSet;
use std::fmt;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;

use bytes::Bytes;
use dohle_http::{HttpClient, HttpError, Limits};
use dohle_network::Connect;
use dohle_record_formats::{Schema, SchemaError, SchemaId, SchemaType};
use dohle_seams::Offload;
use hyper::header::{ACCEPT, AUTHORIZATION};
use hyper::{Request, Response, StatusCode, Uri};
use parking_lot::Mutex;
use percent_encoding::{AsciiSet, NON_ALPHANUMERIC, utf8_percent_encode};
use serde::Deserialize;

use self::cache::Cache;
pub(crate) use self::decoder::Decoder;
pub use self::settings::SettingsError;

/// The characters of a subject that are escaped in a path. Other clients leave the same ones as they are.
const ESCAPED: &AsciiSet = &NON_ALPHANUMERIC.remove(b'-').remove(b'.').remove(b'_').remove(b'~');
/// For one request. A page waits for it, so the time is short.
const LIMITS: Limits = Limits { time: Duration::from_secs(5), size_bytes: 1024 * 1024 };
/// For a schema with all its references.
const LOOKUP_TIMEOUT: Duration = Duration::from_secs(10);
const REFERENCES_MAX: usize = 200;
/// The texts of a schema and all its references.
const SCHEMA_BYTES_MAX: usize = 4 * 1024 * 1024;

/// A schema registry, with the responses that all viewers share.
pub(crate) struct Registry {
    servers: Vec<Server>,
    /// The index of the server that is asked first. It changes when that one fails.
    preferred: AtomicUsize,
    cache: Mutex<Cache>,
    /// Held during a request, so that one connection serves all, and no schema is fetched twice.
    turn: tokio::sync::Mutex<()>,
}

struct Server {
    url: Uri,
    client: HttpClient,
    /// The value of the header.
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
enum LookupError {
    #[error("the schema registry has no such schema")]
    Unknown,
    #[error("the schema registry lacks version {} of the subject {:.200}, which the schema refers to", .0.version, .0.subject)]
    UnknownReference(Reference),
    #[error("the schema registry does not answer ({0})")]
    Unreachable(HttpError),
    #[error("the schema registry answers {0}; check the console's credentials for it")]
    Denied(StatusCode),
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
            Self::Unreachable(_) | Self::NoSchema | Self::Status(_) => true,
            Self::Denied(status) => *status == StatusCode::UNAUTHORIZED,
            Self::Unknown
            | Self::UnknownReference(_)
            | Self::UnsupportedType(_)
            | Self::TooLarge
            | Self::Invalid(_) => false,
        }
    }
}

#[derive(Deserialize)]
#[serde(rename_all = "camelCase")]
struct RegisteredSchema {
    schema: String,
    /// Starts with its context, such as `:.team:`, unless that is the default one.
    subject: Option<String>,
    /// Missing for Avro.
    schema_type: Option<String>,
    references: Option<Vec<Reference>>,
}

#[derive(Clone, Debug, Deserialize, PartialEq, Eq, Hash)]
struct Reference {
    subject: String,
    version: i32,
}

impl RegisteredSchema {
    /// Its references. One that names no context is in that of the schema. `asked` is the subject of the request.
    fn references(&self, asked: &str) -> impl Iterator<Item = Reference> {
        let subject = self.subject.as_deref().unwrap_or(asked);
        let context = subject.strip_prefix(":.").and_then(|rest| rest.split_once(':')).map(|(name, _)| name.to_owned());
        self.references.iter().flatten().map(move |Reference { subject, version }| {
            let subject = match context.as_ref().filter(|name| !name.is_empty() && !subject.starts_with(":.")) {
                Some(name) => format!(":.{name}:{subject}"),
                None => subject.clone(),
            };
            Reference { subject, version: *version }
        })
    }
}

/// A schema, with the texts that it was made from.
pub(crate) struct Fetched {
    schema: Schema,
    root: Arc<RegisteredSchema>,
    references: Vec<(Reference, Arc<RegisteredSchema>)>,
    size_bytes: usize,
}

impl Fetched {
    /// The text of the schema as the registry has it.
    pub(crate) fn text(&self) -> &str {
        &self.root.schema
    }

    /// The subject, the version and the text of each direct or indirect reference.
    pub(crate) fn references(&self) -> impl Iterator<Item = (&str, i32, &str)> {
        self.references.iter().map(|(it, registered)| (it.subject.as_str(), it.version, registered.schema.as_str()))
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
        Ok((!servers.is_empty()).then(|| Self {
            servers,
            preferred: AtomicUsize::new(0),
            cache: Mutex::default(),
            turn: tokio::sync::Mutex::default(),
        }))
    }

    async fn fetch(&self, id: SchemaId, subject: &str) -> Result<Fetched, LookupError> {
        let fetched = tokio::time::timeout(LOOKUP_TIMEOUT, self.fetch_with_references(id, subject)).await;
        fetched.map_err(|_| LookupError::Unreachable(HttpError::TimedOut))?
    }

    async fn fetch_with_references(&self, id: SchemaId, subject: &str) -> Result<Fetched, LookupError> {
        // In the context of a URL, an id is not found under another subject, and its own may be named after a record.
        let has_context = self.servers.iter().all(|server| server.url.path().contains("/contexts/"));
        let path = match id {
            SchemaId::Id(_) if has_context => format!("schemas/ids/{id}"),
            SchemaId::Id(_) => format!("schemas/ids/{id}?subject={}", utf8_percent_encode(subject, ESCAPED)),
            SchemaId::Guid(_) => format!("schemas/guids/{id}"),
        };
        let root = self.get(&path).await?.ok_or(LookupError::Unknown)?;
        let (schema_type, mut pending) = match root.schema_type.as_deref().unwrap_or("AVRO") {
            "AVRO" => (SchemaType::Avro, Vec::from_iter(root.references(subject))),
            "PROTOBUF" => (SchemaType::Protobuf, Vec::from_iter(root.references(subject))),
            // Its payloads are readable as they are.
            "JSON" => (SchemaType::Json, Vec::new()),
            other => return Err(LookupError::UnsupportedType(other.to_owned())),
        };
        let (mut seen, mut references, mut size_bytes) = (HashSet::new(), Vec::new(), root.schema.len());
        while let Some(reference) = pending.pop() {
            if !seen.insert(reference.clone()) {
                continue;
            }
            let subject = utf8_percent_encode(&reference.subject, ESCAPED).to_string();
            // Old records may need a version that has been deleted since.
            let path = format!("subjects/{subject}/versions/{}?deleted=true", reference.version);
            let referenced = self.get(&path).await?.ok_or_else(|| LookupError::UnknownReference(reference.clone()))?;
            size_bytes += referenced.schema.len();
            pending.extend(referenced.references(&reference.subject).filter(|it| !seen.contains(it)));
            references.push((reference, referenced));
            if references.len().max(pending.len()) > REFERENCES_MAX || size_bytes > SCHEMA_BYTES_MAX {
                return Err(LookupError::TooLarge);
            }
        }
        let texts: Vec<String> = references.iter().map(|(_, registered)| registered.schema.clone()).collect();
        Ok(Fetched { schema: Schema::parse(schema_type, &root.schema, &texts)?, root, references, size_bytes })
    }

    /// `None` if the registry has nothing at the path.
    async fn get(&self, path: &str) -> Result<Option<Arc<RegisteredSchema>>, LookupError> {
        let cached = || self.cache.lock().get(path);
        if let Some(schema) = cached() {
            return Ok(Some(schema));
        }
        let _turn = self.turn.lock().await;
        if let Some(schema) = cached() {
            return Ok(Some(schema));
        }
        let response = self.ask_servers(path).await.map_err(LookupError::Unreachable)?;
        match response.status() {
            StatusCode::OK => {
                let schema = Arc::new(serde_json::from_slice(response.body()).map_err(|_| LookupError::NoSchema)?);
                self.cache.lock().insert(path, Arc::clone(&schema), response.body().len());
                Ok(Some(schema))
            }
            StatusCode::NOT_FOUND => Ok(None),
            status @ (StatusCode::UNAUTHORIZED | StatusCode::FORBIDDEN) => Err(LookupError::Denied(status)),
            status => Err(LookupError::Status(status)),
        }
    }

    /// Asks one server after the other until one works. Otherwise the result is that of the last one.
    async fn ask_servers(&self, path: &str) -> Result<Response<Bytes>, HttpError> {
        let first = self.preferred.load(Ordering::Relaxed);
        let mut index = first;
        loop {
            let result = self.servers[index].get(path).await;
            if result.as_ref().is_ok_and(|response| !response.status().is_server_error()) {
                return result;
            }
            index = (index + 1) % self.servers.len();
            self.preferred.store(index, Ordering::Relaxed);
            if index == first {
                return result;
            }
        }
    }
}

impl Server {
    /// Gets a path below the URL. It follows no redirection, so that the credentials reach no other server.
    async fn get(&self, path: &str) -> Result<Response<Bytes>, HttpError> {
        let url = format!("{}/{path}", self.url.to_string().trim_end_matches('/'));
        let mut request = Request::get(url).header(ACCEPT, "application/json");
        if let Some(authorization) = &self.authorization {
            request = request.header(AUTHORIZATION, authorization);
        }
        self.client.exchange(request.body(Bytes::new())?, LIMITS).await
    }
}
