//! One subject: its settings, its versions and its latest schema.

use futures_util::future::join3;
use maud::{Markup, html};

use super::version::{comparison_form, references};
use super::{
    change_button, difference_url, existing, no_such_subject, source, version_url, with_registry,
};
use crate::http::{PageError, PageResult, Request};
use crate::registry::{LookupError, Version};
use crate::ui::{self, Column, Emphasis, Listing, Page, Section, Table};

pub(super) async fn show(request: Request) -> PageResult {
    let subject = request.name("subject");
    let asked = subject.to_owned();
    let reading = with_registry(&request, |client| async move {
        let numbers = client
            .versions(&asked)
            .await?
            .ok_or_else(|| no_such_subject(&asked))?;
        let (latest, compatibility, mode) = join3(
            existing(&client, &asked, Version::Latest),
            client.compatibility(&asked),
            client.mode(&asked),
        )
        .await;

        let latest = latest?;
        let text = source(latest.text());
        Ok((
            numbers,
            latest,
            text,
            html! { (setting("Compatibility", compatibility)) (setting("Mode", mode)) },
        ))
    });

    let (numbers, latest, text, settings) = reading.await?;
    let body = html! {
        (ui::figures(html! {
            (ui::figure("Format", latest.format(), ""))
            (ui::figure("Latest version", latest.number, html! { "with the id " (latest.id) }))
            (settings)
        }))
        (ui::panel("Versions", html! {
            @if let [.., previous, last] = numbers[..] { (comparison_form(&request, previous, last)) }
            (versions(&request, &numbers))
        }))
        (references(&request, &latest))
        (ui::panel("Latest schema", text))
    };

    let register = request.url(&["register-schema"]).with("subject", subject);
    let level = request.url(&["schemas", subject, "compatibility"]);
    let delete = request.url(&["schemas", subject, "delete"]);

    Ok(Page::new(Section::Schemas, subject, body)
        .action(change_button(
            &request,
            Emphasis::Primary,
            "Register a version",
            &register,
        ))
        .action(change_button(
            &request,
            Emphasis::Plain,
            "Change compatibility",
            &level,
        ))
        .action(change_button(
            &request,
            Emphasis::Plain,
            "Delete subject",
            &delete,
        ))
        .parent("Schemas", request.url(&["schemas"]))
        .into())
}

/// Shows a setting of a subject. A viewer may be allowed to read the schemas of a subject, but not its settings.
fn setting(label: &str, value: Result<Option<String>, LookupError>) -> Markup {
    match value {
        Ok(value) => ui::figure(label, ui::or_unknown(value.map(ui::literal)), ""),
        Err(error) => ui::figure(label, ui::unknown(), PageError::from(error).message),
    }
}

/// The table of versions. The highest version is the first row.
fn versions(request: &Request, ascending: &[i32]) -> Markup {
    let subject = request.name("subject");
    let listing = Listing::new(&request.current_url(), "");
    let positions = Vec::from_iter((0..ascending.len()).rev());
    let rows = listing.visible(&positions).iter().map(|position| {
        let number = ascending[*position];
        let changes = ascending[..*position].last().map(|previous| {
            let label = format!("Compare with {previous}");
            ui::button(
                Emphasis::Plain,
                &label,
                difference_url(request, subject, *previous, number),
            )
        });

        [
            ui::link(
                version_url(request, subject, number),
                &format!("Version {number}"),
            ),
            changes.unwrap_or_default(),
        ]
    });

    let table = Table::new("Versions", [Column::short("Version"), Column::actions()]);
    html! { (table.rows(rows).listing(&listing, positions.len())) }
}
