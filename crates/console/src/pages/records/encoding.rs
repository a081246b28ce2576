//! The part of the form for a new record that turns JSON into a key or a value with a schema.

use maud::{Markup, html};

use crate::http::{PageError, Request};
use crate::pages::schemas::{existing, parse_version, with_registry};
use crate::records::{Draft, Notation, TypedBytes};
use crate::registry::Version;
use crate::ui::{self, Field, Tone};

/// The fields that choose another schema than the latest one of the topic's subject.
const CHOICES: [&str; 3] = ["subject", "version", "message"];

/// The fields, with the values that a rejected form had. They are missing without a registry.
pub(super) fn fields(request: &Request) -> Markup {
    let row = |part: &str, label: &str| {
        let field = |choice: &str, placeholder: &str| {
            let name = format!("{part}-{choice}");
            let value = request.form().get(&name).unwrap_or_default();
            Field::text(&name, &format!("{label} {choice}"))
                .value(value)
                .placeholder(placeholder)
        };

        ui::field_row(html! {
            (field("subject", &topic_subject(request, part)))
            (field("version", "latest"))
            (field("message", "The first one, in Protobuf"))
        })
    };

    let summary = "Another subject, version or message for JSON with a schema";
    html! {
        @if request.registry().is_some() {
            (ui::disclosure(summary, html! { (row("key", "Key")) (row("value", "Value")) }))
        }
    }
}

fn topic_subject(request: &Request, part: &str) -> String {
    format!("{}-{part}", request.name("topic"))
}

/// The first content of the form, and the notices about it. A part whose subject exists has a sample of its schema.
pub(super) async fn proposal(request: &Request) -> (Draft, Markup) {
    let mut draft = Draft::default();
    let mut notices = Vec::new();

    if request.registry().is_none() {
        return (draft, html! {});
    }

    for (part, typed) in [("key", &mut draft.key), ("value", &mut draft.value)] {
        let subject = topic_subject(request, part);
        match sample(request, subject.clone()).await {
            Ok(None) => {}
            Ok(Some((number, text))) => {
                *typed = TypedBytes {
                    notation: Notation::Schema,
                    text,
                };

                let headline = html! { "The " (part) " is a sample of version " (number) " of " (ui::name(&subject)) };
                notices.push(ui::notice(
                    Tone::Info,
                    headline,
                    "Consumers that expect this schema fail on any other format.",
                ));
            }
            Err(error) => {
                notices.push(ui::notice(
                    Tone::Warning,
                    "It is unknown whether this topic has a schema",
                    error.message,
                ));
                break;
            }
        }
    }

    (draft, html! { @for notice in &notices { (notice) } })
}

/// The number of a subject's latest version, and a value of it. The value is empty if the schema cannot be used.
async fn sample(request: &Request, subject: String) -> Result<Option<(i32, String)>, PageError> {
    let sampling = with_registry(request, |client| async move {
        let Some(version) = client.version(&subject, Version::Latest).await? else {
            return Ok(None);
        };

        let fetched = client.fetch_version(&subject, &version).await;
        let text = fetched.ok().and_then(|it| it.schema.sample());
        Ok(Some((version.number, text.unwrap_or_default())))
    });

    sampling.await
}

/// Replaces JSON with a schema by its bytes. Also returns a sentence about each schema, with a space before it.
pub(super) async fn apply_schemas(
    request: &Request,
    mut draft: Draft,
) -> Result<(Draft, String), PageError> {
    let mut remarks = String::new();
    for (part, typed) in [("key", &mut draft.key), ("value", &mut draft.value)] {
        let choices = CHOICES.map(|choice| request.form().text(&format!("{part}-{choice}")));

        if typed.notation == Notation::Schema {
            let encoding = encode(request, part, choices, std::mem::take(&mut typed.text));
            let (bytes, schema) = encoding.await.map_err(|error| {
                PageError::new(
                    error.status,
                    format!("The record was not written. {}", error.message),
                )
            })?;

            *typed = TypedBytes::hex(&bytes);
            remarks.push_str(&format!(" Its {part} has {schema}."));
        } else if choices.iter().any(Option::is_some) {
            return Err(PageError::invalid(format!(
                "A subject, version or message is chosen for the {part}. Empty these fields, or choose the format \
                 “JSON with a schema”."
            )));
        }
    }

    Ok((draft, remarks))
}

/// Returns the payload, and the words that name its schema.
async fn encode(
    request: &Request,
    part: &'static str,
    [subject, version, message]: [Option<&str>; 3],
    json: String,
) -> Result<(Vec<u8>, String), PageError> {
    let of_topic = topic_subject(request, part);
    let subject = subject.unwrap_or(&of_topic).to_owned();
    let wanted = parse_version(version.unwrap_or("latest"))?;
    let message = message.map(str::to_owned);
    let encoding = with_registry(request, |client| async move {
        let version = existing(&client, &subject, wanted).await?;
        let fetched = client.fetch_version(&subject, &version).await?;
        let name = format!("version {} of the subject \"{subject}\"", version.number);
        let encoded = fetched.schema.encode(version.id, &json, message.as_deref());
        let bytes = encoded.map_err(|error| {
            PageError::invalid(format!("The {part} does not fit {name}: {error}."))
        })?;

        if subject != of_topic && !client.is_found_by_id(&of_topic, &version).await? {
            return Err(PageError::invalid(format!(
                "Consumers of this topic would not take the id {} for {name}, because each context counts its own ids. \
                 Choose a subject in the context of \"{of_topic}\".",
                version.id
            )));
        }

        Ok((bytes, name))
    });

    encoding.await
}
