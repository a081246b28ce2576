//! The records of a topic: pages of them, searches, the live view, single records, exports, and the form that produces
//! one.

mod encoding;
mod produce;
mod record;
mod report;
mod rows;
mod streams;
mod view;

use std::time::Duration;

use dohle_client::{Admin, Cluster};
use hyper::StatusCode;
use maud::{Markup, html};

use self::report::Report;
use self::rows::COLUMNS;
use self::view::View;
use super::mirrors;
use super::topics::{self, Tab};
use crate::http::{PageError, PageResult, Request, Response, Route};
use crate::records::{EXPORT_LIMITS, Ending, Job, JobKind, Limits, Scan, Selector};
use crate::ui::{self, Emphasis, Page, Table, Tone};

/// The number of records on a page.
const PAGE_RECORDS: usize = 50;
const PAGE_LIMITS: Limits = Limits {
    count: Some(PAGE_RECORDS),
    size_bytes: 256_000_000,
    time: Duration::from_secs(5),
};
/// A search that takes longer appears with its first results, and the script continues it.
const FIRST_SEARCH_TIME: Duration = Duration::from_millis(150);
/// The time for the pages that follow, which are all that a browser without script has.
const LATER_SEARCH_TIME: Duration = Duration::from_secs(2);

pub(crate) fn routes() -> Vec<Route> {
    vec![
        Route::get("/topics/{topic}/records", list),
        Route::stream("/topics/{topic}/records/search", streams::search),
        Route::stream("/topics/{topic}/records/tail", streams::tail),
        Route::stream("/topics/{topic}/records/export", streams::export),
        Route::get("/topics/{topic}/records/{partition}/{offset}", record::show),
        Route::stream(
            "/topics/{topic}/records/{partition}/{offset}/{part}",
            record::download,
        ),
        Route::get("/topics/{topic}/produce", produce::form),
        Route::post("/topics/{topic}/produce", produce::send),
    ]
}

/// What the first scan of a page has found.
struct FirstScan {
    rows: Vec<[Markup; 5]>,
    report: Report,
    /// Whether the scan has read everything that the view selects.
    is_complete: bool,
    is_internal: bool,
}

async fn list(request: Request) -> PageResult {
    let topic = request.name("topic");
    let rejected = |error: PageError| {
        let body = view::form(&request, Some(&error.message));
        Ok(Response::Rejected(
            error.status,
            topics::frame(&request, topic, Tab::Records, body),
        ))
    };

    let view = match View::parse(&request) {
        Ok(view) => view,
        Err(error) => return rejected(error),
    };
    let job = Job::admit(&request, JobKind::Page).await?;
    let selector = view.selector(&request);

    let without_silent = |cluster: Cluster| match request.liveness() {
        Some(liveness) => Admin::new(cluster).in_view_of(liveness).cluster().clone(),
        None => cluster,
    };
    let scanned = match job
        .run(|cluster| first_scan(without_silent(cluster), selector, view.clone()))
        .await
    {
        Err(error)
            if error.status == StatusCode::NOT_FOUND && view.selection.partition.is_some() =>
        {
            return rejected(error);
        }
        // A viewer who may write but not read still needs the way to the form, and the notice that follows it.
        Err(error) if error.status == StatusCode::FORBIDDEN => {
            let body = ui::notice(
                Tone::Bad,
                error.message,
                "Reading records needs the permission Read on the topic.",
            );
            let page = topics::frame(&request, topic, Tab::Records, body);
            return Ok(Response::Rejected(
                error.status,
                with_produce_button(page, &request).await,
            ));
        }
        scanned => scanned?,
    };

    let mut table = Table::new("Records", COLUMNS)
        .rows(scanned.rows)
        .tools(tools(&view));
    table = match (scanned.report.can_stream(), scanned.is_complete) {
        (true, _) => table.body_id("record-rows"),
        (false, false) => table.empty("No records could be read", "The notice above says why."),
        (false, true) if view.is_narrowed() => table.empty(
            "No records here",
            html! { a href=(view.path.to_string()) { "Show the newest records" } },
        ),
        (false, true) => table.empty(
            "This topic has no records",
            "Choose “Live” to see them as they arrive.",
        ),
    };

    let body = html! { (view::form(&request, None)) (scanned.report.head()) (table) (scanned.report.foot()) };
    let page = topics::frame(&request, topic, Tab::Records, body).script("records.js");
    Ok(if scanned.is_internal {
        page
    } else {
        with_produce_button(page, &request).await
    }
    .into())
}

async fn with_produce_button(page: Page, request: &Request) -> Page {
    let form = request.url(&["topics", request.name("topic"), "produce"]);
    if can_produce(request).await {
        page.action(ui::button(Emphasis::Primary, "Produce a record", form))
    } else {
        page
    }
}

async fn can_produce(request: &Request) -> bool {
    !request.is_read_only()
        && !mirrors::topic::states(request)
            .await
            .is_read_only(request.name("topic"))
}

async fn first_scan(
    cluster: Cluster,
    selector: Selector,
    view: View,
) -> Result<FirstScan, PageError> {
    let limits = match (&view.selection.filter, view.is_live, &view.cursor) {
        (None, ..) => PAGE_LIMITS,
        // A few older matches would look like all of them.
        (Some(_), true, _) => Limits {
            count: Some(0),
            ..PAGE_LIMITS
        },
        (Some(_), false, None) => Limits {
            time: FIRST_SEARCH_TIME,
            ..PAGE_LIMITS
        },
        (Some(_), false, Some(_)) => Limits {
            time: LATER_SEARCH_TIME,
            ..PAGE_LIMITS
        },
    };

    let cursor = view.cursor.clone().unwrap_or_default();
    let mut scan = Scan::open(&cluster, selector, view.selection.direction, cursor, limits).await?;
    let mut rows = Vec::new();
    let ending = loop {
        match scan.next().await? {
            Ok(entry) => rows.push(rows::cells(&entry, &mut scan.selector, &view).await),
            Err(ending) => break ending,
        }
    };

    let report = if view.is_live {
        Report::before_tail(&view, &scan)
    } else {
        Report::of_scan(&view, &scan, Some(ending), rows.len())
    };

    let is_complete = ending == Ending::Exhausted && scan.selector.findings.failures().is_empty();
    Ok(FirstScan {
        rows,
        report,
        is_complete,
        is_internal: scan.is_internal(),
    })
}

fn tools(view: &View) -> Markup {
    let stored = view.url().without("live");
    let live = view
        .url()
        .without("order")
        .without("offset")
        .without("time")
        .with("live", true);

    let explanation = format!(
        "The selected records of all pages as JSON lines, oldest first. After {} GB or {} minutes, or if anything else is missing, \
         the last line says so.",
        EXPORT_LIMITS.size_bytes / 1_000_000_000,
        EXPORT_LIMITS.time.as_secs() / 60
    );

    html! {
        (ui::choices("Source", [("Stored", stored, !view.is_live), ("Live", live, view.is_live)]))
        @if !view.is_live {
            span title=(explanation) { (ui::button(Emphasis::Plain, "Export", view.url().join("export"))) }
        }
    }
}
