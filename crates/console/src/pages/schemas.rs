//! The pages of a schema registry: its subjects, their versions, and what has changed between two.

mod deletion;
mod level;
mod list;
mod registration;
mod subject;
mod version;

use dohle_record_formats::json;
use hyper::StatusCode;
use maud::{Markup, html};

use super::changes;
use crate::http::{PageError, PageFunction, PageResult, Request, Response, Route, Url};
use crate::records::{Job, JobKind};
use crate::registry::{ChangeError, LookupError, RegistryClient, SubjectVersion, Version};
use crate::ui::{self, Emphasis, Page, Section, Tone};

pub(super) fn routes() -> Vec<Route> {
    let pages = [
        Route::get("/schemas", list::show),
        Route::get("/schemas/{subject}", subject::show),
        Route::get("/schemas/{subject}/versions/{version}", version::show),
        Route::get("/schemas/{subject}/difference", version::difference),
    ];

    let pages = pages
        .into_iter()
        .map(|route| route.shown_through(with_failure));
    pages
        .chain([
            Route::get("/topics/{topic}/subjects", of_topic),
            Route::get("/register-schema", registration::form),
            Route::post("/register-schema", registration::send),
        ])
        .chain(changes::routes::<level::NewLevel>(
            "/schemas/{subject}/compatibility",
        ))
        .chain(changes::routes::<deletion::SubjectDeletion>(
            "/schemas/{subject}/delete",
        ))
        .collect()
}

/// Shows a failure under a title of its own, because the ordinary one would blame the cluster.
async fn with_failure(request: Request, page: PageFunction) -> PageResult {
    let error = match page(request.clone()).await {
        Err(error) if request.registry().is_some() => error,
        other => return other,
    };
    let is_outage = error.status == StatusCode::BAD_GATEWAY;

    let title = match error.status {
        StatusCode::BAD_GATEWAY => "The schema registry is not available",
        StatusCode::FORBIDDEN => "Not allowed",
        StatusCode::NOT_FOUND => "Not found",
        _ => "That did not work",
    };

    let body =
        html! { (ui::notice(Tone::Bad, &error.message, "")) @if is_outage { (ui::retrying()) } };
    Ok(Response::Rejected(
        error.status,
        Page::new(Section::Schemas, title, body),
    ))
}

/// The viewer's client of the registry, if the console has one.
pub(super) fn client(request: &Request) -> Option<RegistryClient> {
    request
        .registry()
        .map(|registry| registry.client_for(request.viewer()))
}

/// Runs `work` beside the searches, because large schemas and long lists would hold up the pages of other viewers.
pub(super) async fn with_registry<T, F>(
    request: &Request,
    work: impl FnOnce(RegistryClient) -> F,
) -> Result<T, PageError>
where
    T: Send + 'static,
    F: Future<Output = Result<T, PageError>> + Send + 'static,
{
    let client = client(request).ok_or_else(no_registry)?;
    Job::admit(request, JobKind::Page)
        .await?
        .run(|_| work(client))
        .await
}

fn no_registry() -> PageError {
    PageError::not_found(
        "This console has no schema registry. The setting console.schema.registry.url names one.",
    )
}

/// The viewer's client for changes.
fn changing_client(request: &Request) -> Result<RegistryClient, PageError> {
    let registry = request.registry().ok_or_else(no_registry)?;
    registry.check_changeable(request.user().is_some())?;
    Ok(registry.client_for(request.viewer()))
}

/// A button that leads to a change, if the console can make one.
fn change_button(request: &Request, emphasis: Emphasis, label: &str, href: &Url) -> Markup {
    html! { @if changing_client(request).is_ok() { (changes::button(request, emphasis, label, href)) } }
}

/// A page below that of the subject in the address.
fn subject_page(request: &Request, title: impl Into<String>, body: Markup) -> Page {
    Page::new(Section::Schemas, title, body)
        .parent("Schemas", request.url(&["schemas"]))
        .parent(request.name("subject"), subject_url(request))
}

fn subject_url(request: &Request) -> Url {
    request.url(&["schemas", request.name("subject")])
}

impl From<ChangeError> for PageError {
    fn from(error: ChangeError) -> Self {
        let status = match &error {
            ChangeError::OtherRegistry | ChangeError::NoLogins => StatusCode::FORBIDDEN,
            ChangeError::EmptySubject => StatusCode::UNPROCESSABLE_ENTITY,
            ChangeError::Refused { status, .. } if *status == StatusCode::UNAUTHORIZED => {
                StatusCode::FORBIDDEN
            }
            ChangeError::Refused { status, .. } if status.is_client_error() => *status,
            ChangeError::Refused { .. } | ChangeError::Unreachable(_) => StatusCode::BAD_GATEWAY,
        };

        let sentence = ui::capitalized(error);
        Self::new(status, format!("{}.", sentence.trim_end_matches('.')))
    }
}

impl From<LookupError> for PageError {
    fn from(error: LookupError) -> Self {
        let status = match error {
            // The status 401 would end the viewer's session, which the brokers still accept.
            LookupError::Denied(_) | LookupError::LoginRefused | LookupError::ViewerForbidden => {
                StatusCode::FORBIDDEN
            }
            LookupError::Unreachable(_) | LookupError::Status(_) | LookupError::NoSchema => {
                StatusCode::BAD_GATEWAY
            }
            LookupError::Unknown | LookupError::UnknownReference(_) => StatusCode::NOT_FOUND,
            LookupError::UnsupportedType(_)
            | LookupError::TooLarge
            | LookupError::TooManySubjects(_)
            | LookupError::Invalid(_) => StatusCode::UNPROCESSABLE_ENTITY,
        };

        Self::new(status, format!("{}.", ui::capitalized(error)))
    }
}

/// Reads a version that a viewer has named.
pub(super) fn parse_version(text: &str) -> Result<Version, PageError> {
    let invalid = || {
        PageError::invalid(format!(
            "The version \"{text}\" is neither a number from 1 nor \"latest\"."
        ))
    };
    Version::parse(text).ok_or_else(invalid)
}

/// A version that must exist.
pub(super) async fn existing(
    client: &RegistryClient,
    subject: &str,
    version: Version,
) -> Result<SubjectVersion, PageError> {
    client.version(subject, version).await?.ok_or_else(|| match version {
        Version::Latest => no_such_subject(subject),
        Version::Number(number) => PageError::not_found(format!(
            "The schema registry has no version {number} of the subject \"{subject}\", or it is deleted."
        )),
    })
}

fn no_such_subject(subject: &str) -> PageError {
    PageError::not_found(format!("The schema registry has no subject \"{subject}\"."))
}

fn is_json(schema: &str) -> bool {
    schema.trim_start().starts_with(['{', '['])
}

/// The text of a schema in lines. A registry keeps JSON in a single one.
fn formatted(schema: &str) -> String {
    if is_json(schema) {
        json::pretty(schema)
    } else {
        schema.to_owned()
    }
}

/// The formatted text of a schema.
pub(super) fn source(schema: &str) -> Markup {
    let text = formatted(schema);
    if is_json(schema) {
        html! { pre { (ui::json(&text)) } }
    } else {
        ui::code_block(&text)
    }
}

fn version_url(request: &Request, subject: &str, number: i32) -> Url {
    request.url(&["schemas", subject, "versions"]).join(number)
}

fn difference_url(request: &Request, subject: &str, from: i32, to: i32) -> Url {
    request
        .url(&["schemas", subject, "difference"])
        .with("from", from)
        .with("to", to)
}

/// The panel of the topic in the address. It loads later, so that the page does not wait for the registry.
pub(super) fn topic_panel(request: &Request) -> Markup {
    let subjects = request.url(&["topics", request.name("topic"), "subjects"]);
    html! { @if request.registry().is_some() { (ui::panel("Schemas", ui::later(subjects, ui::loading()))) } }
}

async fn of_topic(request: Request) -> PageResult {
    let mut facts = Vec::new();
    for (label, suffix) in [("Key", "key"), ("Value", "value")] {
        let subject = format!("{}-{suffix}", request.name("topic"));
        let asked = subject.clone();
        let latest = with_registry(&request, |client| async move {
            Ok(client.version(&asked, Version::Latest).await?)
        });
        let description = match latest.await {
            Ok(Some(latest)) => html! {
                (ui::link(request.url(&["schemas", &subject]), &subject)) " "
                (ui::muted(html! { (latest.format()) ", version " (latest.number) }))
            },
            Ok(None) => ui::muted(html! { "There is no subject " (ui::name(&subject)) "." }),
            Err(error) if error.status == StatusCode::FORBIDDEN => ui::muted(error.message),
            Err(error) => {
                return Ok(
                    ui::notice(Tone::Warning, "The subjects are unknown", error.message).into(),
                );
            }
        };

        facts.push(ui::fact(label, description));
    }

    Ok(ui::facts(html! { @for fact in &facts { (fact) } }).into())
}
