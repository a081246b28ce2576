//! The form that registers a version.
//!
//! A schema is too long for an address, so the review is the form itself, below the verdict. The schema is registered
//! only if it comes back as it was reviewed.

use std::hash::{DefaultHasher, Hash as _, Hasher as _};

use hyper::StatusCode;
use maud::{Markup, html};
use serde_json::json;

use super::{changing_client, formatted};
use crate::http::{Notice, PageError, PageResult, Parameters, Request, Response};
use crate::registry::{NewVersion, Version};
use crate::ui::{self, Emphasis, Field, Form, Page, Section, Tone};

/// The field that has the [`Draft::digest`] of what was found to be compatible.
const REVIEWED: &str = "reviewed";
const TYPES: [(&str, &str); 3] = [
    ("AVRO", "Avro"),
    ("PROTOBUF", "Protobuf"),
    ("JSON", "JSON Schema"),
];

/// The fields of the form, as they were typed.
#[derive(Default, Hash)]
struct Draft {
    subject: String,
    schema_type: String,
    schema: String,
    references: String,
}

impl Draft {
    fn of(form: &Parameters) -> Self {
        let field = |name| form.get(name).unwrap_or_default().replace("\r\n", "\n");
        Self {
            subject: field("subject").trim().to_owned(),
            schema_type: field("type"),
            schema: field("schema").trim().to_owned(),
            references: field("references").trim().to_owned(),
        }
    }

    fn digest(&self) -> String {
        let mut hasher = DefaultHasher::new();
        self.hash(&mut hasher);
        hasher.finish().to_string()
    }

    fn new_version(&self) -> Result<NewVersion, PageError> {
        let list = if self.references.is_empty() {
            "[]"
        } else {
            &self.references
        };
        let references = serde_json::from_str(list).map_err(|error| {
            PageError::invalid(format!(
                "The references are no JSON list of names, subjects and versions: {error}."
            ))
        })?;

        Ok(NewVersion {
            schema_type: self.schema_type.clone(),
            schema: self.schema.clone(),
            references,
        })
    }
}

/// How far a viewer has come.
enum Step<'a> {
    Editing,
    Failed(&'a str),
    Incompatible(Vec<String>),
    Compatible,
}

/// The form, filled with the latest version if the query names a subject.
pub(super) async fn form(request: Request) -> PageResult {
    if request.is_read_only() {
        return Err(PageError::new(
            StatusCode::FORBIDDEN,
            "This console is read-only.",
        ));
    }

    let client = changing_client(&request)?;
    let mut draft = Draft {
        subject: request
            .query()
            .get("subject")
            .unwrap_or_default()
            .to_owned(),
        ..Draft::default()
    };

    if let Some(latest) = client.version(&draft.subject, Version::Latest).await? {
        latest.type_name().clone_into(&mut draft.schema_type);
        draft.schema = formatted(latest.text());

        if !latest.references.is_empty() {
            draft.references = json!(latest.references).to_string();
        }
    }

    Ok(page(&request, &draft, &Step::Editing).into())
}

pub(super) async fn send(request: Request) -> PageResult {
    let draft = Draft::of(request.form());
    let result = if request.form().get(REVIEWED) == Some(&draft.digest()) {
        register(&request, &draft).await
    } else {
        review(&request, &draft).await
    };

    result.or_else(|error| {
        let form = page(&request, &draft, &Step::Failed(&error.message));
        Ok(Response::Rejected(error.status, form))
    })
}

async fn review(request: &Request, draft: &Draft) -> PageResult {
    let client = changing_client(request)?;
    let problems = client
        .incompatibilities(&draft.subject, &draft.new_version()?)
        .await?;

    Ok(if problems.is_empty() {
        page(request, draft, &Step::Compatible).into()
    } else {
        Response::Rejected(
            StatusCode::CONFLICT,
            page(request, draft, &Step::Incompatible(problems)),
        )
    })
}

async fn register(request: &Request, draft: &Draft) -> PageResult {
    let subject = &draft.subject;
    let registered = changing_client(request)?
        .register(subject, &draft.new_version()?)
        .await?;

    let text = format!(
        "The schema is version {} of the subject \"{subject}\", and has the id {}.",
        registered.version, registered.id
    );
    Ok(Response::Redirect(
        request.url(&["schemas", subject]),
        Some(Notice {
            text,
            command: None,
        }),
    ))
}

fn verdict(draft: &Draft, step: &Step<'_>) -> Markup {
    match step {
        Step::Editing | Step::Failed(_) => html! {},
        Step::Incompatible(problems) => {
            let reasons = html! { @for problem in problems { p { (problem) } } };
            ui::notice(Tone::Bad, "The schema is not compatible", reasons)
        }
        Step::Compatible => html! {
            (ui::notice(Tone::Good, "The schema is compatible", "It is not registered yet. If you edit it, it is checked again."))
            (ui::hidden(REVIEWED, draft.digest()))
        },
    }
}

fn page(request: &Request, draft: &Draft, step: &Step<'_>) -> Page {
    let fields = html! {
        (verdict(draft, step))
        (ui::field_row(html! {
            (Field::text("subject", "Subject").value(&draft.subject).placeholder("orders-value").required())
            (Field::select("type", "Format", TYPES).value(&draft.schema_type))
        }))
        (Field::lines("schema", "Schema", 20).value(&draft.schema).required())
        (Field::lines("references", "References", 2).value(&draft.references).hint(
            r#"If the schema has any: [{"name": "money.proto", "subject": "money", "version": 1}]"#
        ))
    };

    let (error, label) = match step {
        Step::Failed(message) => (Some(*message), "Check compatibility"),
        Step::Editing | Step::Incompatible(_) => (None, "Check compatibility"),
        Step::Compatible => (None, "Register"),
    };

    let subjects = request.url(&["schemas"]);
    let form = Form::post(request.path(), fields)
        .error(error)
        .submit(Emphasis::Primary, label)
        .cancel(&subjects);
    Page::new(Section::Schemas, "Register a schema", html! { (form) }).parent("Schemas", subjects)
}
