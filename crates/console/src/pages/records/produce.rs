//! The form that produces a record, which may start as a copy of a stored one.

use std::time::Duration;

use dohle_client::{
    ClientError, ProduceError, ProducerRecord, RecordMetadata, TopicReader, produce_record,
};
use dohle_protocol::ErrorCode;
use dohle_record_formats::{Format, Part};
use hyper::StatusCode;
use maud::{Markup, html};

use super::encoding;
use super::record::Place;
use super::view::unknown_value;
use crate::http::{Notice, PageError, PageResult, Parameters, Request, Response};
use crate::records::{
    Draft, Job, JobKind, Notation, Selection, TypedBytes, console_producer_input,
};
use crate::ui::{self, Emphasis, Field, Form, Page, Section, Tone};

const PATIENCE: Duration = Duration::from_secs(10);
/// The largest record that the form copies. Percent-encoding triples a text at worst, and the form must stay within the
/// server's limit.
const COPY_BYTES_MAX: usize = 1_300_000;
/// The longest command that is shown. A longer one is too long to paste.
const COMMAND_BYTES_MAX: usize = 16_000;

/// The choices of a field, each with its name in the form and its label.
fn notations(part: &str) -> Vec<(Notation, &'static str, &'static str)> {
    let formats =
        Format::WRITABLE.map(|format| (Notation::Format(format), format.name(), format.label()));
    let formats = formats
        .into_iter()
        .chain([(Notation::Schema, "schema", "JSON with a schema")]);

    match part {
        "key" => [(Notation::TextOrNull, "optional", "Text, or null if empty")]
            .into_iter()
            .chain(formats)
            .collect(),
        _ => formats
            .chain([(Notation::Null, "null", "Null (tombstone)")])
            .collect(),
    }
}

pub(super) async fn form(request: Request) -> PageResult {
    let topic = request.name("topic");

    if request.is_read_only() {
        return Err(PageError::new(
            StatusCode::FORBIDDEN,
            "This console is read-only.",
        ));
    }

    let original = match (
        request.query().number("partition")?,
        request.query().number("offset")?,
    ) {
        (Some(partition), Some(offset @ 0..)) => Place { partition, offset },
        (None, None) => {
            TopicReader::open(request.admin().cluster(), topic, PATIENCE).await?;

            let (draft, notices) = encoding::proposal(&request).await;
            return Ok(page(&request, &draft, "", notices, None).into());
        }
        _ => {
            return Err(PageError::invalid(
                "The record to send again is named by its partition and its offset.",
            ));
        }
    };

    let selector = original.selector(
        &request,
        Selection {
            topic: topic.to_owned(),
            ..Selection::default()
        },
    );

    let job = Job::admit(&request, JobKind::Page).await?;
    let copying = job.run(|cluster| async move {
        let (stored, mut selector) = original.read_record(&cluster, selector).await?;
        let too_large = || {
            PageError::invalid(
                "This record is too large for a form. Its page offers its bytes as files.",
            )
        };

        let record = &stored.record;
        let mut parts = [Notation::TextOrNull, Notation::Null].map(|notation| TypedBytes {
            notation,
            text: String::new(),
        });
        for (index, part, bytes) in [(0, Part::Key, &record.key), (1, Part::Value, &record.value)] {
            match bytes {
                Some(bytes) if bytes.len() > COPY_BYTES_MAX => return Err(too_large()),
                Some(bytes) => {
                    parts[index] =
                        TypedBytes::of(bytes, selector.decode(&stored, part, COPY_BYTES_MAX).await)
                }
                None => {}
            }
        }

        let [key, value] = parts;
        let headers = Draft::headers_text(&record.headers);
        if headers.len() > COPY_BYTES_MAX {
            Err(too_large())
        } else {
            Ok(Draft {
                key,
                value,
                headers,
            })
        }
    });

    let draft = copying.await?;
    let notice = ui::notice(
        Tone::Info,
        "This is a copy of a stored record",
        "It gets a new offset and the current time.",
    );

    // The original partition keeps the copy in order with the other records of its key, whichever partitioner has
    // chosen it.
    Ok(page(
        &request,
        &draft,
        &original.partition.to_string(),
        notice,
        None,
    )
    .into())
}

fn page(
    request: &Request,
    draft: &Draft,
    partition: &str,
    notices: Markup,
    error: Option<&str>,
) -> Page {
    let topic = request.name("topic");
    let records = request.url(&["topics", topic, "records"]);

    let format_field = |part: &str, label: &str, typed: &TypedBytes| {
        let mut notations = notations(part);
        notations.retain(|it| it.0 != Notation::Schema || request.registry().is_some());

        let chosen = notations
            .iter()
            .find(|it| it.0 == typed.notation)
            .map_or("", |it| it.1);

        Field::select(
            &format!("{part}-format"),
            label,
            notations.into_iter().map(|it| (it.1, it.2)),
        )
        .value(chosen)
    };

    let fields = html! {
        (notices)
        (Field::lines("key", "Key", 1).value(&draft.key.text))
        (Field::lines("value", "Value", 10).value(&draft.value.text))
        (ui::field_row(html! {
            (format_field("key", "Key format", &draft.key))
            (format_field("value", "Value format", &draft.value))
        }))
        (encoding::fields(request))
        (Field::lines("headers", "Headers", 3).value(&draft.headers).placeholder("name: value").hint(
            "One on each line. For null or binary values, write a JSON list as in an export."
        ))
        (Field::integer("partition", "Partition").value(partition).hint(
            "If it is empty, the key chooses the partition as in the Java client."
        ))
    };

    let form = Form::post(request.path(), fields)
        .error(error)
        .submit(Emphasis::Primary, "Produce")
        .cancel(&records);

    Page::new(Section::Topics, "Produce a record", html! { (form) })
        .parent("Topics", request.url(&["topics"]))
        .parent(topic, request.url(&["topics", topic]))
        .parent("Records", records)
}

fn parse_draft(form: &Parameters) -> Result<Draft, PageError> {
    let lines = |name: &str| form.get(name).unwrap_or_default().replace("\r\n", "\n");
    let typed = |part: &str| {
        let field = format!("{part}-format");
        let notations = notations(part);
        let name = form.text(&field).unwrap_or(notations[0].1);
        let found = notations
            .iter()
            .find(|it| it.1 == name)
            .map(|it| TypedBytes {
                notation: it.0,
                text: lines(part),
            });

        found.ok_or_else(|| unknown_value(&field, name, notations.iter().map(|it| it.1)))
    };

    Ok(Draft {
        key: typed("key")?,
        value: typed("value")?,
        headers: lines("headers"),
    })
}

pub(super) async fn send(request: Request) -> PageResult {
    let draft = parse_draft(request.form())?;
    match produce(&request, &draft).await {
        Ok(response) => Ok(response),
        Err(error) => {
            let partition = request.form().get("partition").unwrap_or_default();
            Ok(Response::Rejected(
                error.status,
                page(&request, &draft, partition, html! {}, Some(&error.message)),
            ))
        }
    }
}

async fn produce(request: &Request, draft: &Draft) -> PageResult {
    let topic = request.name("topic");
    let chosen = request.form().number::<i32>("partition")?;
    let (draft, schema_remarks) = encoding::apply_schemas(request, draft.clone()).await?;
    let record = draft
        .record(request.now_ms())
        .map_err(|error| PageError::invalid(error.to_string()))?;
    let produced =
        produce_record(request.admin().cluster(), topic, chosen, &record, PATIENCE).await;
    let RecordMetadata { partition, offset } = produced.map_err(|error| {
        let (outcome, error) = match error {
            ProduceError::NotWritten(error) => ("The record was not written", error),
            ProduceError::OutcomeUnknown(error) => (
                "The record may have been written, so look for it before you send it again",
                error,
            ),
        };

        let reason = refusal(&error);
        PageError::new(
            PageError::from(error).status,
            format!("{outcome}. {reason}"),
        )
    })?;

    let command = command(request, &record);
    let remark = match (&command, chosen) {
        (None, _) => {
            " No command does the same: kafka-console-producer is made for short lines of text."
        }
        (Some(_), Some(_)) => " The command below cannot name the partition.",
        (Some(_), None) => "",
    };

    let text = format!(
        "The record was written to partition {partition} at offset {offset}.{schema_remarks}{remark}"
    );
    Ok(Response::Redirect(
        request.url(&["topics", topic, "records"]),
        Some(Notice { text, command }),
    ))
}

/// Explains the errors for which brokers send no message.
fn refusal(error: &ClientError) -> String {
    let reason = match error.code() {
        Some(ErrorCode::MessageTooLarge) => {
            "It is larger than the topic's max.message.bytes".to_owned()
        }
        Some(ErrorCode::LeaderNotAvailable) => "The partition has no leader".to_owned(),
        Some(ErrorCode::NotEnoughReplicas | ErrorCode::NotEnoughReplicasAfterAppend) => {
            "The partition has fewer in-sync replicas than min.insync.replicas".to_owned()
        }
        Some(ErrorCode::TopicAuthorizationFailed) => {
            "Producing needs the permission Write on the topic".to_owned()
        }
        _ => error.message(),
    };

    format!("{}.", reason.trim_end_matches('.'))
}

fn command(request: &Request, record: &ProducerRecord) -> Option<String> {
    let (line, properties) =
        console_producer_input(record).filter(|(line, _)| line.len() <= COMMAND_BYTES_MAX)?;
    let mut words = request.command("kafka-console-producer");
    words.extend(["--topic".to_owned(), request.name("topic").to_owned()]);
    words.extend(
        properties
            .into_iter()
            .flat_map(|property| ["--reader-property".to_owned(), property]),
    );

    Some(format!(
        "{} | {}",
        ui::shell_words(["printf", r"%s\n", &line]),
        ui::shell_words(words)
    ))
}
