//! Fetches a schema with its references.
//!
//! A record contributes only the id of a schema. As in Confluent's deserializers, a request names the subject of the
//! topic, because each context of a registry counts its own ids.

use std::collections::HashSet;
use std::sync::Arc;
use std::time::Duration;

use dohle_http::HttpError;
use dohle_record_formats::{Schema, SchemaId, SchemaType};
use percent_encoding::utf8_percent_encode;
use serde::{Deserialize, Serialize};

use super::{
    ESCAPED, LIMITS, LookupError, REFERENCES_MAX, RegistryClient, SCHEMA_BYTES_MAX, SubjectVersion,
    from_json, segment,
};

/// The time limit for a schema with all its references.
const LOOKUP_TIMEOUT: Duration = Duration::from_secs(10);

#[derive(Deserialize)]
#[serde(rename_all = "camelCase")]
pub(super) struct RegisteredSchema {
    pub(super) schema: String,
    /// The subject. It starts with its context, such as `:.team:`, unless that is the default one.
    subject: Option<String>,
    /// The type of the schema, which is missing for Avro.
    schema_type: Option<String>,
    references: Option<Vec<Reference>>,
}

/// A version of a subject that a schema uses.
#[derive(Clone, Debug, Deserialize, Serialize, PartialEq, Eq, Hash)]
pub(crate) struct Reference {
    /// What the schema calls the reference.
    #[serde(default)]
    pub(crate) name: String,
    pub(crate) subject: String,
    pub(crate) version: i32,
}

impl RegisteredSchema {
    pub(super) fn type_name(&self) -> &str {
        self.schema_type.as_deref().unwrap_or("AVRO")
    }

    fn schema_type(&self) -> Result<SchemaType, LookupError> {
        match self.type_name() {
            "AVRO" => Ok(SchemaType::Avro),
            "PROTOBUF" => Ok(SchemaType::Protobuf),
            "JSON" => Ok(SchemaType::Json),
            other => Err(LookupError::UnsupportedType(other.to_owned())),
        }
    }

    /// The schema's references. One that names no context is in that of the schema. `asked` is the subject of the
    /// request.
    pub(super) fn references(&self, asked: &str) -> Result<Vec<Reference>, LookupError> {
        let written = self.references.as_deref().unwrap_or_default();
        if written.len() > REFERENCES_MAX {
            return Err(LookupError::TooLarge);
        }

        let subject = self.subject.as_deref().unwrap_or(asked);
        let context = subject
            .strip_prefix(":.")
            .and_then(|rest| rest.split_once(':'))
            .map_or("", |(name, _)| name);

        let mut references = written.to_vec();
        for reference in references
            .iter_mut()
            .filter(|it| !context.is_empty() && !it.subject.starts_with(":."))
        {
            reference.subject = format!(":.{context}:{}", reference.subject);
        }

        Ok(references)
    }
}

/// Direct and indirect references, each after those that it uses.
type Referenced = Vec<(Reference, Arc<RegisteredSchema>)>;

/// A schema, with the texts that it was made from.
pub(crate) struct Fetched {
    pub(crate) schema: Schema,
    root: Arc<RegisteredSchema>,
    references: Referenced,
    pub(super) size_bytes: usize,
}

impl Fetched {
    fn new(root: Arc<RegisteredSchema>, references: Referenced) -> Result<Self, LookupError> {
        let named = references
            .iter()
            .map(|(it, registered)| (it.name.as_str(), registered.schema.as_str()));
        let texts: Vec<_> = named
            .map(|(name, text)| dohle_record_formats::Reference { name, text })
            .collect();
        let size_bytes = root.schema.len() + texts.iter().map(|it| it.text.len()).sum::<usize>();
        let schema = Schema::parse(root.schema_type()?, &root.schema, &texts)?;

        Ok(Self {
            schema,
            root,
            references,
            size_bytes,
        })
    }

    /// The text of the schema as the registry has it.
    pub(crate) fn text(&self) -> &str {
        &self.root.schema
    }

    /// The subject, the version and the text of each direct or indirect reference.
    pub(crate) fn references(&self) -> impl Iterator<Item = (&str, i32, &str)> {
        self.references
            .iter()
            .map(|(it, registered)| (it.subject.as_str(), it.version, registered.schema.as_str()))
    }
}

impl RegistryClient {
    /// Where the deserializers of a topic's `subject` find the schema with an id.
    fn path_of(&self, id: SchemaId, subject: &str) -> String {
        // In the context of a URL, an id is not found under another subject, and its own may be named after a record.
        let has_context = self
            .registry
            .servers
            .iter()
            .all(|server| server.url.path().contains("/contexts/"));

        let route = if matches!(id, SchemaId::Guid(_)) {
            "guids"
        } else {
            "ids"
        };

        if has_context {
            format!("schemas/{route}/{id}")
        } else {
            format!(
                "schemas/{route}/{id}?subject={}",
                utf8_percent_encode(subject, ESCAPED)
            )
        }
    }

    /// Whether the deserializers of a topic's `subject` take the id of a version for its schema.
    ///
    /// # Errors
    /// If the registry does not answer, or refuses.
    pub(crate) async fn is_found_by_id(
        &self,
        subject: &str,
        version: &SubjectVersion,
    ) -> Result<bool, LookupError> {
        let path = self.path_of(SchemaId::Id(version.id), subject);
        let Some(found) = self.current::<RegisteredSchema>(&path).await? else {
            return Ok(false);
        };

        Ok(found.type_name() == version.registered.type_name()
            && found.schema == version.text()
            && found.references(subject)? == version.references)
    }

    /// The schema that decodes the payloads with an id.
    pub(super) async fn fetch(&self, id: SchemaId, subject: &str) -> Result<Fetched, LookupError> {
        let path = self.path_of(id, subject);
        in_time(async {
            let root = self.cached(&path, id).await?.ok_or(LookupError::Unknown)?;
            // Payloads of JSON Schema are readable as they are, so they need no references.
            if root.schema_type()? == SchemaType::Json {
                return Fetched::new(root, Vec::new());
            }

            self.with_references(id, root, subject).await
        })
        .await
    }

    /// The schema that encodes payloads in a version of a subject.
    ///
    /// # Errors
    /// If a reference is not available, or the schema cannot be used.
    pub(crate) async fn fetch_version(
        &self,
        subject: &str,
        version: &SubjectVersion,
    ) -> Result<Fetched, LookupError> {
        in_time(self.with_references(
            SchemaId::Id(version.id),
            Arc::clone(&version.registered),
            subject,
        ))
        .await
    }

    async fn with_references(
        &self,
        id: SchemaId,
        root: Arc<RegisteredSchema>,
        subject: &str,
    ) -> Result<Fetched, LookupError> {
        let mut pending = root.references(subject)?;

        // The references that wait for their own ones, each with the number of pending ones that are not its own.
        let mut waiting = Vec::new();
        let mut complete = Referenced::new();
        let mut seen = HashSet::new();
        let mut size_bytes = root.schema.len();
        while let Some(reference) = pending.pop() {
            if seen.insert(reference.clone()) {
                let referenced = self.referenced(&reference, id).await?;
                size_bytes += referenced.schema.len();

                if seen.len() > REFERENCES_MAX || size_bytes > SCHEMA_BYTES_MAX {
                    return Err(LookupError::TooLarge);
                }

                let own = referenced.references(&reference.subject)?;
                waiting.push((pending.len(), (reference, referenced)));
                pending.extend(own);
            }

            while let Some((_, finished)) = waiting.pop_if(|(others, _)| *others == pending.len()) {
                complete.push(finished);
            }
        }

        Fetched::new(root, complete)
    }

    async fn referenced(
        &self,
        reference: &Reference,
        root: SchemaId,
    ) -> Result<Arc<RegisteredSchema>, LookupError> {
        let unknown = || LookupError::UnknownReference(reference.clone());
        let subject = segment(&reference.subject).ok_or_else(unknown)?;

        // Old records may need a version that has been deleted since.
        let path = format!(
            "subjects/{subject}/versions/{}?deleted=true",
            reference.version
        );
        self.cached(&path, root).await?.ok_or_else(unknown)
    }

    /// Gets a response through the cache. `None` if the registry has nothing at the path. Schemas do not share their
    /// references, because the numbers of a subject's versions begin again after a permanent deletion. `root` is the
    /// schema that needs the response.
    async fn cached(
        &self,
        path: &str,
        root: SchemaId,
    ) -> Result<Option<Arc<RegisteredSchema>>, LookupError> {
        let key = (
            self.login.as_ref().map(|login| login.owner),
            Arc::from(format!("{root} {path}")),
        );
        let cached = || self.registry.cache.lock().get(&key);
        if let Some(schema) = cached() {
            return Ok(Some(schema));
        }

        let _turn = self.registry.turn.lock().await;

        if let Some(schema) = cached() {
            return Ok(Some(schema));
        }

        let Some(body) = self.body(path, LIMITS).await? else {
            return Ok(None);
        };

        let schema = Arc::new(from_json(&body)?);
        self.registry
            .cache
            .lock()
            .insert(key, Arc::clone(&schema), body.len());

        Ok(Some(schema))
    }
}

async fn in_time(
    lookup: impl Future<Output = Result<Fetched, LookupError>>,
) -> Result<Fetched, LookupError> {
    tokio::time::timeout(LOOKUP_TIMEOUT, lookup)
        .await
        .map_err(|_| LookupError::Unreachable(HttpError::TimedOut))?
}
