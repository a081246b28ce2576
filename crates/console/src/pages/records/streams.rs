//! The responses that take their time: the events of a search and of the live view, and an export.

use std::time::Duration;

use dohle_client::Cluster;
use futures_util::stream::{self, StreamExt};
use maud::{Markup, html};
use tokio::time::Instant;

use super::PAGE_RECORDS;
use super::report::Report;
use super::rows::{self, COLUMNS};
use super::view::View;
use crate::http::{Event, PageError, PageResult, Request, Response};
use crate::records::{
    self, Advance, Cursor, Direction, EXPORT_LIMITS, Job, JobKind, Limits, Output, Scan, Selector,
    Tail,
};
use crate::ui::{self, Tone};

/// The limits of a search's stream. After either of them, the viewer has to ask for more.
const SEARCH_TIME_MAX: Duration = Duration::from_secs(60);
const SEARCH_BYTES_MAX: usize = 4_000_000_000;
const PROGRESS_INTERVAL: Duration = Duration::from_millis(250);
/// How long a live view runs, so that a forgotten page does not read for ever.
const TAIL_TIME_MAX: Duration = Duration::from_secs(30 * 60);

/// Continues the search of a page until that is full.
pub(super) async fn search(request: Request) -> PageResult {
    let shown = request.query().number("shown")?.unwrap_or(0);
    events(
        &request,
        JobKind::Search,
        move |cluster, selector, view, output| async move {
            let count = Some(PAGE_RECORDS.saturating_sub(shown));
            let limits = Limits {
                count,
                size_bytes: SEARCH_BYTES_MAX,
                time: SEARCH_TIME_MAX,
            };
            let cursor = view.cursor.clone().unwrap_or_default();
            let mut scan =
                Scan::open(&cluster, selector, view.selection.direction, cursor, limits).await?;

            let mut shown = shown;
            let mut rows = Vec::new();
            let mut reported = Instant::now();
            loop {
                let ending = match scan.advance().await? {
                    Advance::Entry(entry) => {
                        rows.push(rows::cells(&entry, &mut scan.selector, &view).await);
                        shown += 1;
                        None
                    }
                    Advance::Working => None,
                    Advance::Ended(ending) => Some(ending),
                };

                if ending.is_some() || reported.elapsed() >= PROGRESS_INTERVAL {
                    output
                        .send(update(
                            &std::mem::take(&mut rows),
                            &Report::of_scan(&view, &scan, ending, shown),
                        ))
                        .await?;

                    reported = Instant::now();
                }

                if ending.is_some() {
                    return Ok(());
                }
            }
        },
    )
    .await
}

/// Sends the records that arrive.
pub(super) async fn tail(request: Request) -> PageResult {
    let omitted: u64 = request.query().number("omitted")?.unwrap_or(0);
    let first_added: Option<i32> = request.query().number("added")?;
    events(
        &request,
        JobKind::Tail,
        move |cluster, selector, view, output| async move {
            let mut tail = Tail::open(
                &cluster,
                selector,
                view.cursor.clone().unwrap_or_default(),
                first_added,
            )
            .await?;

            let started = Instant::now();
            let mut last_update = String::new();
            while started.elapsed() < TAIL_TIME_MAX {
                let mut rows = Vec::new();
                for entry in tail.next().await? {
                    rows.push(rows::cells(&entry, &mut tail.selector, &view).await);
                }

                let omitted = omitted.saturating_add(tail.omitted_count);
                let event = update(&rows, &Report::of_tail(&view, &tail, omitted));
                if event.data != last_update {
                    last_update.clone_from(&event.data);
                    output.send(event).await?;
                }
            }

            let reason = format!(
                "The live view pauses after {} minutes.",
                TAIL_TIME_MAX.as_secs() / 60
            );

            output
                .send(Event {
                    name: "failure",
                    data: ui::notice(Tone::Info, reason, "").into_string(),
                })
                .await
        },
    )
    .await
}

/// The event with new rows. Rows and report travel together, so that a viewer who cancels goes on exactly after the
/// rows that have arrived.
fn update(rows: &[[Markup; 5]], report: &Report) -> Event {
    let markup = html! {
        table { tbody #record-rows { @for cells in rows { (ui::table_row(&COLUMNS, cells)) } } }
        (report.head())
        (report.foot())
    };

    Event {
        name: "update",
        data: markup.into_string(),
    }
}

/// Runs a job whose last event is `end`. An error is an event, too, because a script cannot read the page of a refused
/// stream.
async fn events<F>(
    request: &Request,
    kind: JobKind,
    work: impl FnOnce(Cluster, Selector, View, Output<Event>) -> F,
) -> PageResult
where
    F: Future<Output = Result<(), PageError>> + Send + 'static,
{
    let view = View::parse(request)?;
    let results = match Job::admit(request, kind).await {
        Ok(job) => {
            job.stream(|cluster, output| work(cluster, view.selector(request), view, output))
        }
        Err(error) => stream::iter([Err(error)]).boxed_local(),
    };

    let failure = |error: PageError| Event {
        name: "failure",
        data: ui::notice(Tone::Bad, error.message, "").into_string(),
    };
    let events = results.map(move |result| result.unwrap_or_else(failure));

    Ok(Response::Events(
        events
            .chain(stream::iter([Event {
                name: "end",
                data: String::new(),
            }]))
            .boxed_local(),
    ))
}

pub(super) async fn export(request: Request) -> PageResult {
    let view = View::parse(&request)?;
    let job = Job::admit(&request, JobKind::Search).await?;
    let selector = view.selector(&request);
    let file_name = format!("{}.jsonl", view.selection.topic);

    let mut content = job.stream(|cluster, output| async move {
        let cursor = view.cursor.clone().unwrap_or_default();
        let scan = Scan::open(
            &cluster,
            selector,
            Direction::OldestFirst,
            cursor,
            EXPORT_LIMITS,
        )
        .await?;

        let continuation =
            |cursor: &Cursor| view.url().join("export").with("cursor", cursor).to_string();
        records::export(scan, continuation, output).await
    });

    // The first chunk is empty. It says that the topic can be read.
    content.next().await.transpose()?;
    Ok(Response::Download { file_name, content })
}
