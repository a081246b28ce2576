//! Reads subjects, their versions and their settings. These change, so no response is kept.

use std::fmt;
use std::sync::Arc;

use dohle_http::{HttpError, Limits};
use serde::Deserialize;
use serde::de::DeserializeOwned;

use super::schemas::RegisteredSchema;
use super::{LIMITS, LookupError, Reference, RegistryClient, from_json, segment};

/// The limit on the size of the names of all subjects. That is enough for 100,000 names of 160 characters.
const SUBJECTS_BYTES_MAX: usize = 16 * 1024 * 1024;
/// A registry may cut its list at a limit without saying so. Such limits are multiples of this.
const ROUND_COUNT: usize = 100;

/// Which version of a subject is meant.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Version {
    Latest,
    Number(i32),
}

impl Version {
    /// Reads `latest`, or a number from 1.
    pub(crate) fn parse(text: &str) -> Option<Self> {
        if text == "latest" {
            Some(Self::Latest)
        } else {
            text.parse().ok().filter(|it| *it > 0).map(Self::Number)
        }
    }
}

impl fmt::Display for Version {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Latest => f.write_str("latest"),
            Self::Number(number) => write!(f, "{number}"),
        }
    }
}

/// A version of a subject.
pub(crate) struct SubjectVersion {
    pub(crate) number: i32,
    pub(crate) id: u32,
    pub(crate) guid: Option<String>,
    pub(crate) references: Vec<Reference>,
    pub(super) registered: Arc<RegisteredSchema>,
}

impl SubjectVersion {
    /// The schema as the registry has it.
    pub(crate) fn text(&self) -> &str {
        &self.registered.schema
    }

    /// The value of `schemaType`.
    pub(crate) fn type_name(&self) -> &str {
        self.registered.type_name()
    }

    /// The name of the schema's language.
    pub(crate) fn format(&self) -> &str {
        match self.registered.type_name() {
            "AVRO" => "Avro",
            "PROTOBUF" => "Protobuf",
            "JSON" => "JSON Schema",
            other => other,
        }
    }
}

#[derive(Deserialize)]
struct Numbers {
    version: i32,
    id: u32,
    guid: Option<String>,
}

/// The response about a compatibility level or a mode.
#[derive(Deserialize)]
struct Setting {
    #[serde(rename = "compatibilityLevel", alias = "mode")]
    value: Option<String>,
}

impl RegistryClient {
    /// The names of all subjects, sorted.
    ///
    /// # Errors
    /// If the registry does not answer, refuses, or has too many.
    pub(crate) async fn subjects(&self) -> Result<Vec<String>, LookupError> {
        let mut subjects: Vec<String> = Vec::new();
        let mut limits = Limits {
            size_bytes: SUBJECTS_BYTES_MAX,
            ..LIMITS
        };

        let mut path = "subjects".to_owned();
        loop {
            let body = match self.body(&path, limits).await {
                Err(LookupError::Unreachable(HttpError::TooLong(_))) => {
                    return Err(LookupError::TooManySubjects(SUBJECTS_BYTES_MAX));
                }
                answer => answer?.ok_or(LookupError::NoSchema)?,
            };

            let further: Vec<String> = from_json(&body)?;
            // A registry that knows no offset answers with the same list again.
            if further.is_empty() || further.first() == subjects.first() {
                break;
            }

            subjects.extend(further);

            if !subjects.len().is_multiple_of(ROUND_COUNT) {
                break;
            }

            // The same list must fit again, so the limit shrinks only from the second response on.
            if path != "subjects" {
                limits.size_bytes -= body.len();
            }

            path = format!("subjects?offset={}", subjects.len());
        }

        subjects.sort_unstable();
        subjects.dedup();
        Ok(subjects)
    }

    /// The numbers of the versions of a subject that are not deleted, ascending. `None` if there is no such subject.
    ///
    /// # Errors
    /// If the registry does not answer, or refuses.
    pub(crate) async fn versions(&self, subject: &str) -> Result<Option<Vec<i32>>, LookupError> {
        let Some(subject) = segment(subject) else {
            return Ok(None);
        };

        let mut numbers: Option<Vec<i32>> = self
            .current(&format!("subjects/{subject}/versions"))
            .await?;
        numbers
            .iter_mut()
            .for_each(|numbers| numbers.sort_unstable());

        Ok(numbers)
    }

    /// Reads a version of a subject. `None` if there is no such subject or version, or if it is deleted.
    ///
    /// # Errors
    /// If the registry does not answer, or refuses.
    pub(crate) async fn version(
        &self,
        subject: &str,
        version: Version,
    ) -> Result<Option<SubjectVersion>, LookupError> {
        let Some(segment) = segment(subject) else {
            return Ok(None);
        };

        let path = format!("subjects/{segment}/versions/{version}");
        let Some(body) = self.body(&path, LIMITS).await? else {
            return Ok(None);
        };

        let Numbers {
            version: number,
            id,
            guid,
        } = from_json(&body)?;

        let registered: Arc<RegisteredSchema> = Arc::new(from_json(&body)?);
        Ok(Some(SubjectVersion {
            number,
            id,
            guid,
            references: registered.references(subject)?,
            registered,
        }))
    }

    /// The compatibility level that applies to a subject. `None` if the registry names none.
    ///
    /// # Errors
    /// If the registry does not answer, or refuses.
    pub(crate) async fn compatibility(&self, subject: &str) -> Result<Option<String>, LookupError> {
        self.setting("config", subject).await
    }

    /// Like [`compatibility`](Self::compatibility), for the mode.
    pub(crate) async fn mode(&self, subject: &str) -> Result<Option<String>, LookupError> {
        self.setting("mode", subject).await
    }

    async fn setting(&self, route: &str, subject: &str) -> Result<Option<String>, LookupError> {
        let Some(subject) = segment(subject) else {
            return Ok(None);
        };

        // Some registries do not know the parameter.
        for path in [&format!("{route}/{subject}?defaultToGlobal=true"), route] {
            if let Some(Setting { value: Some(value) }) = self.current(path).await? {
                return Ok(Some(value));
            }
        }

        Ok(None)
    }

    pub(super) async fn current<T: DeserializeOwned>(
        &self,
        path: &str,
    ) -> Result<Option<T>, LookupError> {
        self.body(path, LIMITS)
            .await?
            .map(|body| from_json(&body))
            .transpose()
    }
}
