//! Changes the registry of the same process. It gets the viewer's credentials or none, and decides on the rights.

use std::time::Duration;

use dohle_http::{HttpError, Limits};
use hyper::header::CONTENT_TYPE;
use hyper::{Method, StatusCode};
use serde::de::{DeserializeOwned, IgnoredAny};
use serde::{Deserialize, Serialize};
use serde_json::json;

use super::{LIMITS, Reference, Registry, RegistryClient, segment};

/// The limits of a change. The registry answers within this time, even while the brokers fail over.
const CHANGE_LIMITS: Limits = Limits {
    time: Duration::from_secs(45),
    ..LIMITS
};

/// A schema that a viewer wants to register.
#[derive(Clone, Debug, Hash, Serialize)]
#[serde(rename_all = "camelCase")]
pub(crate) struct NewVersion {
    pub(crate) schema_type: String,
    pub(crate) schema: String,
    pub(crate) references: Vec<Reference>,
}

/// The version that a registration has made, or has found.
#[derive(Deserialize)]
pub(crate) struct Registered {
    pub(crate) version: i32,
    pub(crate) id: u32,
}

#[derive(Deserialize)]
struct Verdict {
    messages: Vec<String>,
}

#[derive(Deserialize)]
struct Refusal {
    message: String,
}

/// Why a change has failed.
#[derive(Debug, thiserror::Error)]
pub(crate) enum ChangeError {
    #[error(
        "the console changes only the schema registry of its own process, because another one would get the console's credentials"
    )]
    OtherRegistry,
    #[error(
        "the schema registry has no logins, so it cannot check your rights; let it connect to the brokers with SASL"
    )]
    NoLogins,
    #[error("the name of the subject is empty")]
    EmptySubject,
    #[error("the schema registry does not answer ({0})")]
    Unreachable(#[from] HttpError),
    #[error("the schema registry answers: {message}")]
    Refused { status: StatusCode, message: String },
}

impl Registry {
    /// Refuses changes that would not be made as the viewer. `is_logged_in` says whether the viewer has an account.
    ///
    /// # Errors
    /// If this is not the registry of the same process, or if it would take a viewer with an account for anybody.
    pub(crate) fn check_changeable(&self, is_logged_in: bool) -> Result<(), ChangeError> {
        if !self.is_own {
            return Err(ChangeError::OtherRegistry);
        }
        if is_logged_in && !self.has_viewer_logins {
            return Err(ChangeError::NoLogins);
        }

        Ok(())
    }
}

impl RegistryClient {
    /// The reasons why the subject's level forbids a schema. There are none if it is compatible.
    ///
    /// # Errors
    /// If the schema is invalid, or the registry does not answer or refuses.
    pub(crate) async fn incompatibilities(
        &self,
        subject: &str,
        new: &NewVersion,
    ) -> Result<Vec<String>, ChangeError> {
        let path = format!(
            "compatibility/subjects/{}/versions?verbose=true",
            named(subject)?
        );
        let verdict: Verdict = self
            .send(Method::POST, &path, json!(new).to_string())
            .await?;
        Ok(verdict.messages)
    }

    /// # Errors
    /// If the schema is invalid or incompatible, or the registry does not answer or refuses.
    pub(crate) async fn register(
        &self,
        subject: &str,
        new: &NewVersion,
    ) -> Result<Registered, ChangeError> {
        let path = format!("subjects/{}/versions", named(subject)?);
        self.send(Method::POST, &path, json!(new).to_string()).await
    }

    /// # Errors
    /// If the level is unknown, or the registry does not answer or refuses.
    pub(crate) async fn set_compatibility(
        &self,
        subject: &str,
        level: &str,
    ) -> Result<(), ChangeError> {
        let path = format!("config/{}", named(subject)?);
        let body = json!({"compatibility": level}).to_string();
        self.send::<IgnoredAny>(Method::PUT, &path, body)
            .await
            .map(drop)
    }

    /// Deletes all versions of a subject softly.
    ///
    /// # Errors
    /// If another schema refers to one of them, or the registry does not answer or refuses.
    pub(crate) async fn delete_subject(&self, subject: &str) -> Result<(), ChangeError> {
        let path = format!("subjects/{}", named(subject)?);
        self.send::<IgnoredAny>(Method::DELETE, &path, String::new())
            .await
            .map(drop)
    }

    async fn send<T: DeserializeOwned>(
        &self,
        method: Method,
        path: &str,
        body: String,
    ) -> Result<T, ChangeError> {
        if !self.registry.is_own {
            return Err(ChangeError::OtherRegistry);
        }

        let server = &self.registry.servers[0];
        let authorization = self
            .login
            .as_ref()
            .and_then(|it| it.authorization.as_deref());
        let request = server
            .request(path, authorization)
            .method(method)
            .header(CONTENT_TYPE, "application/json");
        let request = request.body(body.into()).map_err(HttpError::from)?;
        let response = server.client.exchange(request, CHANGE_LIMITS).await?;

        let status = response.status();
        if status.is_success()
            && let Ok(answer) = serde_json::from_slice(response.body())
        {
            return Ok(answer);
        }

        let refusal = serde_json::from_slice::<Refusal>(response.body());
        let message = refusal.map_or_else(|_| status.to_string(), |it| it.message);
        Err(ChangeError::Refused { status, message })
    }
}

fn named(subject: &str) -> Result<String, ChangeError> {
    segment(subject).ok_or(ChangeError::EmptySubject)
}
