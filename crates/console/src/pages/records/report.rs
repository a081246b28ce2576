//! How far the reading of a view has come, what it has missed, and how it goes on.
//!
//! A page and the events of its stream have the same parts, which `assets/records.js` finds by their ids. Each event
//! says what to show if it is the last one, so a stream can end at any moment.

use maud::{Markup, html};

use super::view::View;
use crate::http::Url;
use crate::records::{Direction, Ending, Findings, Scan, Tail};
use crate::ui::{self, Emphasis, Tone};

#[derive(Debug)]
pub(super) struct Report {
    is_live: bool,
    /// The address of the events that continue the reading.
    stream: Option<Url>,
    /// What is shown while they arrive.
    progress: Markup,
    /// What is shown otherwise.
    outcome: Option<Markup>,
    failures: Vec<String>,
    notes: Vec<String>,
    /// The links to other pages.
    pager: Option<Markup>,
}

impl Report {
    /// `ending` is `None` while the scan runs. `shown` counts the rows of the page.
    pub(super) fn of_scan(view: &View, scan: &Scan, ending: Option<Ending>, shown: usize) -> Self {
        let cursor = scan.cursor();
        let (passed, total) = scan.progress();
        let findings = &scan.selector.findings;
        let is_search = view.selection.filter.is_some();
        let mut failures = findings.failures();
        let next_page = view.url().with("cursor", &cursor);
        let is_interrupted = matches!(ending, None | Some(Ending::TimeLimit | Ending::SizeLimit));
        let stream = (is_search && is_interrupted).then(|| {
            let stream = next_page.clone().join("search").with("shown", shown);

            if view.is_later_page {
                stream
            } else {
                stream.with("first", true)
            }
        });

        let found = html! { (ui::count(shown, "record")) " found" @if view.is_later_page { " on this page" } "." };
        let searched = html! { "Searched " (ui::number(passed)) " of " (ui::count(total, "offset")) ". " (found) };
        let go_on = |label: &str| {
            html! { " " a href=(next_page.to_string()) data-stream=[stream.as_ref().map(Url::to_string)] { (label) } }
        };

        let limit = match ending {
            Some(Ending::TimeLimit) => "It has reached its limit on time. ",
            Some(Ending::SizeLimit) => "It has reached its limit on the bytes that it reads. ",
            _ => "",
        };
        let outcome = match ending {
            Some(Ending::Exhausted) if !failures.is_empty() => Some(ui::notice(
                Tone::Warning,
                "These are not all records",
                html! {
                    @for failure in std::mem::take(&mut failures) { p { (failure) } }
                    @if is_search { (searched) } (go_on("Try the missing partitions again"))
                },
            )),
            Some(Ending::Exhausted) => {
                is_search.then(|| html! { p { "The search has reached the end. " (searched) } })
            }
            Some(Ending::Full) => is_search
                .then(|| html! { p { "The page is full. " (searched) (go_on("Search on")) } }),
            _ if is_search => Some(ui::notice(
                Tone::Warning,
                "The search is not complete",
                html! { (limit) (searched) (go_on("Search on")) },
            )),
            _ => Some(ui::notice(
                Tone::Warning,
                "This page has ended early",
                html! { (limit) (go_on("Read on")) },
            )),
        };

        let next = match view.selection.direction {
            Direction::NewestFirst => "Older records",
            Direction::OldestFirst => "Newer records",
        };
        let has_next = ending == Some(Ending::Full);
        let pager = (has_next || view.is_later_page).then(|| {
            html! {
                @if view.is_later_page { (ui::button(Emphasis::Plain, "First page", view.url())) }
                @if has_next { (ui::button(Emphasis::Plain, next, &next_page)) }
            }
        });

        let progress = html! { (ui::meter("Progress of the search", passed, total, Tone::Info)) span { (searched) } };
        Self {
            is_live: false,
            stream,
            progress,
            outcome,
            failures,
            notes: findings.remarks(),
            pager,
        }
    }

    /// A live view that is about to begin where `scan` has found the ends of the partitions.
    pub(super) fn before_tail(view: &View, scan: &Scan) -> Self {
        let stream = view.url().join("tail").with("cursor", scan.end_offsets());
        Self::live(
            view,
            stream.with("added", Tail::first_added_after(scan)),
            &scan.selector.findings,
            0,
            0,
        )
    }

    /// `omitted` counts the records that were not shown, also by the tails that this one resumes.
    pub(super) fn of_tail(view: &View, tail: &Tail, omitted: u64) -> Self {
        let stream = view
            .url()
            .join("tail")
            .with("cursor", tail.cursor())
            .with("added", tail.first_added);

        Self::live(
            view,
            stream.with("omitted", omitted),
            &tail.selector.findings,
            omitted,
            tail.lag,
        )
    }

    /// `omitted` counts the records that were not shown, and `lag` the offsets that were not yet read.
    fn live(view: &View, stream: Url, findings: &Findings, omitted: u64, lag: u64) -> Self {
        let gaps = html! {
            @if omitted > 0 {
                " Records arrive faster than anybody reads, so " (ui::number(omitted)) " were left out. The stored records have all."
            }
        };
        let progress = html! {
            (ui::badge(Tone::Good, "Live"))
            span {
                @if view.selection.filter.is_some() { "Only records that arrive from now on are searched." }
                @else { "New records appear at the top." }
                (gaps)
                @if lag > 0 { " The view is " (ui::count(lag, "offset")) " behind." }
            }
        };

        let resume = html! {
            noscript { "It needs JavaScript. " }
            a href=(view.url().to_string()) data-stream=(stream.to_string()) { "Resume" }
            (gaps)
        };

        Self {
            is_live: true,
            stream: Some(stream),
            progress,
            outcome: Some(ui::notice(Tone::Info, "The live view is paused", resume)),
            failures: findings.failures(),
            notes: findings.remarks(),
            pager: None,
        }
    }

    /// Whether a script can add rows.
    pub(super) fn can_stream(&self) -> bool {
        self.stream.is_some()
    }

    /// The parts above the table.
    pub(super) fn head(&self) -> Markup {
        html! {
            div.inline #reading hidden data-live[self.is_live] {
                button #reading-stop type="button" { @if self.is_live { "Pause" } @else { "Cancel" } }
                span.inline #reading-progress { (self.progress) }
            }
            div #reading-error role="alert" hidden {}
            div #reading-outcome role="status" tabindex="-1" hidden[self.outcome.is_none()] {
                @if let Some(outcome) = &self.outcome { (outcome) }
            }
            div.stack #reading-failures hidden[self.failures.is_empty()] {
                @if !self.failures.is_empty() {
                    (ui::notice(Tone::Bad, "Records are missing", html! { @for it in &self.failures { p { (it) } } }))
                }
            }
            div.stack #reading-notes hidden[self.notes.is_empty()] {
                @for note in &self.notes { (ui::notice(Tone::Info, note, "")) }
            }
        }
    }

    /// The part below the table.
    pub(super) fn foot(&self) -> Markup {
        html! { div.inline #reading-pager hidden[self.pager.is_none()] { @if let Some(pager) = &self.pager { (pager) } } }
    }
}
