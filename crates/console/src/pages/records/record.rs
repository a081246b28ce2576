//! The page of one record, and the bytes of its key or value as a file.

use dohle_client::Cluster;
use dohle_record_formats::Part;
use futures_util::stream::{self, StreamExt};
use hyper::StatusCode;
use maud::{Markup, html};

use super::PAGE_LIMITS;
use super::rows::{self, Detail};
use super::view::{self, View};
use crate::http::{PageError, PageResult, Request, Response, Url};
use crate::pages::schemas::{self, source};
use crate::records::{
    Anchor, Content, Cursor, Direction, Ending, Entry, Findings, Job, JobKind, Limits, Scan,
    Selection, Selector, StoredRecord, Visibility,
};
use crate::registry::Fetched;
use crate::ui::{self, Emphasis, Form, Page, Section, Tone};

const ON_PAGE: Detail = Detail {
    text_bytes: 256_000,
    header_count: 500,
    header_bytes: 2000,
};

/// Where a record is.
#[derive(Clone, Copy, Debug)]
pub(super) struct Place {
    pub(super) partition: i32,
    pub(super) offset: i64,
}

impl Place {
    fn of(request: &Request) -> Result<Self, PageError> {
        match (
            request.name("partition").parse(),
            request.name("offset").parse(),
        ) {
            (Ok(partition), Ok(offset @ 0..)) => Ok(Self { partition, offset }),
            _ => Err(PageError::not_found(
                "The address of a record ends with its partition and its offset.",
            )),
        }
    }

    /// Selects whatever is at this place, in the formats of `selection`.
    pub(super) fn selector(self, request: &Request, selection: Selection) -> Selector {
        let selection = Selection {
            partition: Some(self.partition),
            direction: Direction::OldestFirst,
            anchor: Some(Anchor::Offset(self.offset)),
            visibility: Visibility::Markers,
            filter: None,
            ..selection
        };

        Selector::new(selection, schemas::client(request)).within(request.reading_budget())
    }

    /// # Errors
    /// If there is nothing at this place, or the partition cannot be read.
    pub(super) async fn read(
        self,
        cluster: &Cluster,
        selector: Selector,
    ) -> Result<(Entry, Scan), PageError> {
        let offset = self.offset;
        let limits = Limits {
            count: Some(1),
            ..PAGE_LIMITS
        };
        let mut scan = Scan::open(
            cluster,
            selector,
            Direction::OldestFirst,
            Cursor::default(),
            limits,
        )
        .await?;

        let found = scan.next().await?;
        let findings = &scan.selector.findings;
        if let Some(failure) = findings.failures().pop() {
            return Err(PageError::new(StatusCode::SERVICE_UNAVAILABLE, failure));
        }

        match found {
            Ok(entry) if entry.offsets.contains(&offset) => Ok((entry, scan)),
            other => Err(self.absence(other.map(|next| next.offsets.start), findings)),
        }
    }

    /// Explains why a scan has found the entry at another offset, or none.
    fn absence(self, found: Result<i64, Ending>, findings: &Findings) -> PageError {
        let missing = format!(
            "Partition {} has no record at offset {}.",
            self.partition, self.offset
        );

        match (found, findings.notes.first()) {
            (Err(Ending::TimeLimit | Ending::SizeLimit), _) => {
                let reason = if findings.is_throttled {
                    "A quota throttles the reading."
                } else {
                    "Try again."
                };

                PageError::new(
                    StatusCode::SERVICE_UNAVAILABLE,
                    format!("The record was not read in time. {reason}"),
                )
            }
            (_, Some(note)) => PageError::not_found(note),
            (Ok(next), None) => PageError::not_found(format!(
                "{missing} Compaction has removed it. The next one has the offset {next}."
            )),
            (Err(_), None) => PageError::not_found(missing),
        }
    }

    /// Like [`read`](Self::read), for callers that have no use for a marker.
    pub(super) async fn read_record(
        self,
        cluster: &Cluster,
        selector: Selector,
    ) -> Result<(Box<StoredRecord>, Selector), PageError> {
        let (entry, scan) = self.read(cluster, selector).await?;
        match entry.content {
            Content::Record(stored) => Ok((stored, scan.selector)),
            Content::Marker { .. } => Err(PageError::not_found(
                "This offset has the marker of a transaction.",
            )),
            Content::ProducerReset => Err(PageError::not_found(
                "This offset has the marker with which a mirror has stopped.",
            )),
            Content::Unreadable(reason) => Err(PageError::new(StatusCode::BAD_GATEWAY, reason)),
        }
    }
}

pub(super) async fn show(request: Request) -> PageResult {
    let view = View::parse(&request)?;
    let place = Place::of(&request)?;
    let Place { partition, offset } = place;
    let selector = place.selector(&request, view.selection.clone());
    let address = view.path.clone().join(partition).join(offset);
    let formats = Form::get(&address, view::format_fields(request.query()))
        .in_line()
        .submit(Emphasis::Plain, "Decode");

    let job = Job::admit(&request, JobKind::Page).await?;
    let reading = job.run(|cluster| async move {
        let (entry, mut scan) = place.read(&cluster, selector).await?;
        let (facts, parts) = match &entry.content {
            Content::Record(stored) => (
                batch_facts(stored),
                Some(parts(stored, &mut scan.selector, &address).await),
            ),
            Content::Marker {
                is_commit,
                producer_id,
            } => (
                ui::fact("Kind", rows::marker(*is_commit, *producer_id)),
                None,
            ),
            Content::ProducerReset => (ui::fact("Kind", rows::producer_reset()), None),
            Content::Unreadable(reason) => {
                (ui::fact("Unreadable", ui::toned(Tone::Bad, reason)), None)
            }
        };

        Ok((
            html! { (ui::fact("Time (UTC)", ui::precise_time(entry.timestamp_ms))) (facts) },
            parts,
            scan.is_internal(),
        ))
    });

    let (facts, parts, is_internal) = reading.await?;
    let can_send = parts.is_some() && !is_internal && super::can_produce(&request).await;
    let body = html! {
        @if let Some(parts) = &parts { (parts) }
        (ui::panel("Details", ui::facts(facts)))
        @if parts.is_some() { (formats) }
    };

    let topic = request.name("topic");
    let from_here = view
        .formats_url()
        .with("partition", partition)
        .with("offset", offset);
    let page = Page::new(
        Section::Topics,
        format!("Partition {partition}, offset {offset}"),
        body,
    )
    .parent("Topics", request.url(&["topics"]))
    .parent(topic, request.url(&["topics", topic]))
    .parent("Records", view.formats_url())
    .action(ui::button(
        Emphasis::Plain,
        "Older records",
        from_here.clone().with("order", "newest"),
    ))
    .action(ui::button(Emphasis::Plain, "Newer records", from_here));

    let again = request
        .url(&["topics", topic, "produce"])
        .with("partition", partition)
        .with("offset", offset);

    Ok(if can_send {
        page.action(ui::button(Emphasis::Plain, "Send again", again))
    } else {
        page
    }
    .into())
}

async fn parts(stored: &StoredRecord, selector: &mut Selector, address: &Url) -> Markup {
    let record = &stored.record;
    let mut panels = Vec::new();
    for (part, bytes, title) in [
        (Part::Key, &record.key, "Key"),
        (Part::Value, &record.value, "Value"),
    ] {
        let decoded = selector.decode(stored, part, ON_PAGE.text_bytes).await;
        let description = rows::description(bytes.as_ref(), decoded.as_ref());
        let has_bytes = bytes.as_ref().is_some_and(|bytes| !bytes.is_empty());
        panels.push(match decoded {
            Some(decoded) if has_bytes => {
                let name = title.to_lowercase();
                let fetched = selector.schema_of(stored, part);
                let body = html! { (rows::block(&decoded)) @if let Some(it) = fetched { (schema(&name, it)) } };
                let download =
                    ui::button(Emphasis::Plain, &format!("Download the {name}"), address.clone().join(&name));
                ui::panel_with(title, html! { (ui::muted(description)) (download) }, body)
            }
            _ => ui::panel(title, html! { p { (description) } }),
        });
    }

    let headers = rows::headers(stored, selector, ON_PAGE).await;
    html! {
        @for panel in &panels { (panel) }
        @if !record.headers.is_empty() { (ui::panel("Headers", html! { div { (headers) } })) }
    }
}

/// The schema of a key or a value, with its references.
fn schema(part: &str, fetched: &Fetched) -> Markup {
    let body = html! {
        (source(fetched.text()))
        @for (subject, version, text) in fetched.references() {
            (ui::disclosure(html! { "It refers to " (ui::name(subject)) ", version " (version) }, source(text)))
        }
    };

    ui::disclosure(html! { "The schema of the " (part) }, body)
}

fn batch_facts(stored: &StoredRecord) -> Markup {
    let batch = &stored.batch;
    let compression = batch
        .compression()
        .map(|codec| format!("{codec:?}").to_lowercase())
        .ok();
    html! {
        (ui::fact("Timestamp type", if batch.is_log_append_time() { "LogAppendTime" } else { "CreateTime" }))
        @if let Some(outcome) = stored.outcome { (ui::fact("Transaction", rows::transaction(outcome))) }
        @if batch.has_producer_id() {
            (ui::fact("Producer", html! { (ui::literal(batch.producer_id)) ", epoch " (ui::literal(batch.producer_epoch)) }))
        }
        (ui::fact("Leader epoch", ui::literal(batch.partition_leader_epoch)))
        (ui::fact("Batch", html! { (ui::count(batch.record_count, "record")) ", " (ui::bytes(batch.size_bytes())) }))
        (ui::fact("Compression", ui::or_absent(compression)))
    }
}

pub(super) async fn download(request: Request) -> PageResult {
    let view = View::parse(&request)?;
    let place = Place::of(&request)?;
    let part = request.name("part");
    let selector = place.selector(&request, view.selection);
    let job = Job::admit(&request, JobKind::Page).await?;
    let stored = job
        .run(|cluster| async move { Ok(place.read_record(&cluster, selector).await?.0) })
        .await?;
    let bytes = match part {
        "key" => stored.record.key,
        "value" => stored.record.value,
        _ => {
            return Err(PageError::not_found(
                "Only the key and the value of a record can be downloaded.",
            ));
        }
    };

    let bytes =
        bytes.ok_or_else(|| PageError::not_found(format!("The {part} of this record is null.")))?;
    let file_name = format!(
        "{}-{}-{}-{part}.bin",
        request.name("topic"),
        place.partition,
        place.offset
    );

    Ok(Response::Download {
        file_name,
        content: stream::iter([Ok(bytes)]).boxed_local(),
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn record_that_was_not_reached_in_time_is_not_called_missing() {
        let status = |ending| {
            Place {
                partition: 0,
                offset: 5,
            }
            .absence(Err(ending), &Findings::default())
            .status
        };

        assert_eq!(status(Ending::TimeLimit), StatusCode::SERVICE_UNAVAILABLE);
        assert_eq!(status(Ending::Exhausted), StatusCode::NOT_FOUND);
    }
}
