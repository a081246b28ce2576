//! A record as a row of the table, and the parts of a record.

use bytes::Bytes;
use dohle_client::TransactionOutcome;
use dohle_record_formats::{Decoded, Format, Part, json};
use maud::{Markup, html};

use super::view::View;
use crate::records::{Content, Entry, Selector, StoredRecord};
use crate::ui::{self, Column, Tone};

pub(super) const COLUMNS: [Column; 5] = [
    Column::short("Time (UTC)"),
    Column::number("Partition"),
    Column::number("Offset"),
    Column::short("Key"),
    Column::wide("Value"),
];

const KEY_CHARACTERS: usize = 36;
const SUMMARY_CHARACTERS: usize = 240;
const HEADER_NAME_CHARACTERS: usize = 200;

/// How much of a record is shown.
#[derive(Clone, Copy, Debug)]
pub(super) struct Detail {
    pub(super) text_bytes: usize,
    pub(super) header_count: usize,
    pub(super) header_bytes: usize,
}

const IN_ROW: Detail = Detail {
    text_bytes: 4000,
    header_count: 12,
    header_bytes: 200,
};

pub(super) async fn cells(entry: &Entry, selector: &mut Selector, view: &View) -> [Markup; 5] {
    let first = entry.offsets.start;
    let last = entry.offsets.end - 1;
    let address = view
        .formats_url()
        .join(entry.partition)
        .join(first)
        .to_string();
    let (key, value) = match &entry.content {
        Content::Record(stored) => record_cells(stored, selector, &address).await,
        Content::Marker {
            is_commit,
            producer_id,
        } => (ui::absent(), marker(*is_commit, *producer_id)),
        Content::ProducerReset => (ui::absent(), producer_reset()),
        Content::Unreadable(reason) => {
            let offsets = if first == last {
                String::new()
            } else {
                format!("Offsets {first} to {last} are left out. ")
            };

            (
                ui::absent(),
                html! { (ui::badge(Tone::Bad, "Unreadable")) " " (offsets) (reason) },
            )
        }
    };

    let offset = html! { a href=(address) { (ui::literal(first)) } };
    [
        ui::precise_time(entry.timestamp_ms),
        html! { (entry.partition) },
        offset,
        key,
        value,
    ]
}

async fn record_cells(
    stored: &StoredRecord,
    selector: &mut Selector,
    address: &str,
) -> (Markup, Markup) {
    let record = &stored.record;
    let key = selector.decode(stored, Part::Key, IN_ROW.text_bytes).await;
    let value = selector
        .decode(stored, Part::Value, IN_ROW.text_bytes)
        .await;
    let headers = headers(stored, selector, IN_ROW).await;

    let summary = html! {
        // Most transactions are committed, and a badge on each of their records would hide the others.
        @if let Some(outcome) = stored.outcome.filter(|it| *it != TransactionOutcome::Committed) { (transaction(outcome)) " " }
        @if value.as_ref().is_some_and(|it| it.problem.is_some()) { (ui::badge(Tone::Warning, "Not decoded")) " " }
        @if value.is_none() && key.is_some() { em { (ui::muted("null (tombstone)")) } }
        @else { (line(value.as_ref(), SUMMARY_CHARACTERS)) }
    };

    let is_key_complete =
        |key: &Decoded| key.problem.is_none() && key.text.chars().nth(KEY_CHARACTERS).is_none();
    let body = html! {
        (ui::facts(html! {
            (ui::fact("Key", description(record.key.as_ref(), key.as_ref())))
            (ui::fact("Value", description(record.value.as_ref(), value.as_ref())))
            @if !record.headers.is_empty() { (ui::fact("Headers", headers)) }
        }))
        @if let Some(key) = key.as_ref().filter(|key| !is_key_complete(key)) { (block(key)) }
        @if let Some(value) = &value { (block(value)) }
        p { a href=(address) { "Open the whole record" } }
    };

    (
        line(key.as_ref(), KEY_CHARACTERS),
        ui::disclosure(summary, body),
    )
}

pub(super) fn marker(is_commit: bool, producer_id: i64) -> Markup {
    let text = if is_commit {
        "Commit marker"
    } else {
        "Abort marker"
    };
    html! { (ui::badge(Tone::Neutral, text)) " of producer " (ui::literal(producer_id)) }
}

pub(super) fn producer_reset() -> Markup {
    html! { (ui::badge(Tone::Neutral, "Producer reset")) " A mirror has stopped here." }
}

pub(super) fn transaction(outcome: TransactionOutcome) -> Markup {
    match outcome {
        TransactionOutcome::Committed => ui::badge(Tone::Good, "Committed"),
        TransactionOutcome::Aborted => ui::badge(Tone::Bad, "Aborted"),
        TransactionOutcome::Unknown => ui::badge(Tone::Warning, "May be uncommitted"),
    }
}

/// The beginning of a text, in one line. Null and empty look unlike any text.
fn line(decoded: Option<&Decoded>, characters_max: usize) -> Markup {
    let Some(decoded) = decoded else {
        return html! { em { (ui::muted("null")) } };
    };

    let text = shortened(&decoded.text, characters_max, decoded.is_truncated);
    html! {
        @if text.trim().is_empty() { (ui::name(&text)) }
        @else if decoded.is_json { bdi { (ui::json(&text)) } }
        @else {
            // The number 5 and the byte ff would otherwise look like the texts "5" and "ff".
            @if !matches!(decoded.format, Format::Text | Format::Json) { (ui::muted(decoded.format.label())) " " }
            bdi { (ui::literal(text)) }
        }
    }
}

fn shortened(text: &str, characters_max: usize, is_truncated: bool) -> String {
    match text.char_indices().nth(characters_max) {
        Some((end, _)) => format!("{}…", &text[..end]),
        None if is_truncated => format!("{text}…"),
        None => text.to_owned(),
    }
}

/// The format and the size of a key or a value.
pub(super) fn description(bytes: Option<&Bytes>, decoded: Option<&Decoded>) -> Markup {
    match bytes.zip(decoded) {
        None => ui::muted("null"),
        Some((bytes, _)) if bytes.is_empty() => ui::muted("empty"),
        Some((bytes, decoded)) => html! { (decoded.label) ", " (ui::bytes(bytes.len())) },
    }
}

/// A text with its line breaks, and with whatever keeps it from being the whole truth.
pub(super) fn block(decoded: &Decoded) -> Markup {
    html! {
        @if let Some(problem) = &decoded.problem { (ui::notice(Tone::Warning, "Not decoded", problem)) }
        @if decoded.is_json { pre { (ui::json(&json::pretty(&decoded.text))) } }
        @else if !decoded.text.is_empty() { (ui::code_block(&decoded.text)) }
        @if decoded.is_truncated { p { (ui::muted(html! { "Only the first " (ui::bytes(decoded.text.len())) " of the text are shown." })) } }
    }
}

/// The headers in their order, one on each line.
pub(super) async fn headers(
    stored: &StoredRecord,
    selector: &mut Selector,
    detail: Detail,
) -> Markup {
    let all = &stored.record.headers;
    let mut lines = Vec::new();
    for (index, (name, _)) in all.iter().enumerate().take(detail.header_count) {
        let value = selector
            .decode(stored, Part::Header(index), detail.header_bytes)
            .await;
        let name = shortened(name, HEADER_NAME_CHARACTERS, false);
        lines.push(html! {
            div {
                (ui::name(&name)) ": " (line(value.as_ref(), detail.header_bytes))
            }
        });
    }

    html! {
        @for line in &lines { (line) }
        @if all.len() > lines.len() { div { (ui::muted(html! { "and " (ui::number(all.len() - lines.len())) " more" })) } }
    }
}
