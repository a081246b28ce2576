//! Shows findings, the same on every page.

use dohle_client::admin::{Finding, Problem, Severity, Subject};
use maud::{Markup, html};

use crate::ui::{self, Tone};

/// One notice for a cause, with its remedy and its consequences. `link` leads to a page that says more.
pub(super) fn notice(problem: &Problem, link: Option<Markup>) -> Markup {
    let tone = match problem.severity() {
        Severity::Critical => Tone::Bad,
        Severity::Warning | Severity::Unknown => Tone::Warning,
        Severity::Note => Tone::Info,
    };

    ui::notice(
        tone,
        html! { @for (index, cause) in problem.causes.iter().enumerate() { @if index > 0 { br; } (headline(cause)) } },
        html! {
            (ui::prose(problem.causes[0].remedy())) @if let Some(link) = link { " " (link) }
            @if !problem.consequences.is_empty() { ul { @for it in &problem.consequences { li { (headline(it)) } } } }
        },
    )
}

/// The notices on the page of the findings' own subject.
pub(super) fn notices(findings: Vec<Finding>) -> Markup {
    html! { @for problem in Problem::all_of(findings) { (notice(&problem, None)) } }
}

/// The finding with a capital letter, and its code as a tooltip. Its list of partitions recedes.
fn headline(finding: &Finding) -> Markup {
    // A line about a group may begin with its id, which a client has chosen.
    let text = match finding {
        Finding::ShareGroupBlocked { .. } | Finding::Lag { .. } => finding.to_string(),
        _ => ui::capitalized(finding),
    };
    let has_list = matches!(finding.subject(), Subject::Partitions(_));
    let parts = if has_list {
        text.split_once(": ")
    } else {
        None
    };

    html! {
        span title=(finding.code().name()) {
            @match parts {
                Some((problem, partitions)) => { (problem) ": " (ui::muted(partitions)) },
                None => { (text) },
            }
        }
    }
}
